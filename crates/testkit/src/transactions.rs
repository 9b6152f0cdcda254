//! A transactional producer for both versions of the transaction protocol. It sends one request at a time.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use batch::BatchBuilder;
use tokio::time::Instant;
use types::ErrorCode;
use wire::produce_request::{PartitionData, TopicData};
use wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ProduceRequest, Request, TxnOffsetCommitRequest, add_partitions_to_txn_request, txn_offset_commit_request,
};

use crate::Client;

const LOAD_TIMEOUT: Duration = crate::DEADLINE;
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The coordinator delays a request for 100 ms while the markers of the previous transaction are written. Only then
/// may it return CONCURRENT_TRANSACTIONS.
pub const MARKER_WAIT: Duration = Duration::from_millis(90);

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The connection was lost, so the outcome is unknown.
    Lost,
    /// The broker returned an error.
    Refused(ErrorCode),
}

impl Trouble {
    fn of(code: i16) -> Result<(), Trouble> {
        match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(()),
            code => Err(Trouble::Refused(code)),
        }
    }
}

/// The versions of the requests that a producer sends.
#[derive(Clone, Copy, Debug)]
pub struct Versions {
    /// InitProducerId.
    pub init: i16,
    /// AddPartitionsToTxn, if the client adds partitions explicitly.
    pub add: i16,
    /// AddOffsetsToTxn, if the client adds offsets explicitly.
    pub add_offsets: i16,
    /// Produce; from 12 on it adds partitions.
    pub produce: i16,
    /// TxnOffsetCommit; from 5 on it adds the group's partition.
    pub commit_offsets: i16,
    /// EndTxn; from 5 on it bumps the epoch.
    pub end: i16,
}

impl Versions {
    /// The newest versions for a client without transaction version 2.
    pub const ONE: Versions = Versions { init: 5, add: 3, add_offsets: 4, produce: 11, commit_offsets: 4, end: 4 };
    /// The newest versions for a client with transaction version 2.
    pub const TWO: Versions = Versions { produce: 12, commit_offsets: 5, end: 5, ..Versions::ONE };
}

/// A producer.
#[derive(Debug)]
pub struct TransactionalProducer {
    address: SocketAddr,
    client: Client,
    id: String,
    /// The versions it uses.
    pub versions: Versions,
    /// How long its transactions may stay open.
    pub timeout_ms: i32,
    /// Its producer id and epoch; -1 before it has them.
    pub producer: (i64, i16),
    sequences: HashMap<(String, i32), i32>,
}

impl TransactionalProducer {
    /// Connects. The caller must find the coordinator next.
    pub async fn connect(address: SocketAddr, id: &str, versions: Versions) -> TransactionalProducer {
        TransactionalProducer {
            address,
            client: Client::connect(address).await,
            id: id.to_owned(),
            versions,
            timeout_ms: 60_000,
            producer: (-1, -1),
            sequences: HashMap::new(),
        }
    }

    /// Finds the coordinator and initializes the transactional id.
    pub async fn start(address: SocketAddr, id: &str, versions: Versions) -> TransactionalProducer {
        let mut producer = TransactionalProducer::connect(address, id, versions).await;
        producer.find().await.expect("a coordinator");
        // A broker that has just started may still be loading the coordinator's partition.
        // With the async closure of `eventually`, callers could not spawn this future.
        let initialized = tokio::time::timeout(LOAD_TIMEOUT, async {
            loop {
                match producer.init().await {
                    Err(Trouble::Refused(ErrorCode::CoordinatorLoadInProgress)) => {
                        tokio::time::sleep(LOAD_POLL_INTERVAL).await
                    }
                    result => return result,
                }
            }
        });
        initialized.await.expect("a loaded coordinator").expect("a producer id");
        producer
    }

    /// Takes over the state of another connection of the same producer.
    pub fn take_from(&mut self, other: &TransactionalProducer) {
        self.producer = other.producer;
        self.sequences = other.sequences.clone();
    }

    /// Connects again. Returns false if that fails.
    pub async fn reconnect(&mut self) -> bool {
        match Client::try_connect(self.address).await {
            Some(client) => {
                self.client = client;
                true
            }
            None => false,
        }
    }

    async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, Trouble> {
        self.client.try_ask(version, request).await.map_err(|_| Trouble::Lost)
    }

    /// Sends a request that may wait for markers, and repeats it if they took longer than [`MARKER_WAIT`].
    async fn ask_after_markers<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, Trouble> {
        let deadline = Instant::now() + LOAD_TIMEOUT;
        loop {
            let sent = Instant::now();
            let response = self.ask(version, request).await?;
            let result = Trouble::of(error_code(&response));
            let is_concurrent = result == Err(Trouble::Refused(ErrorCode::ConcurrentTransactions));
            if !is_concurrent || sent.elapsed() < MARKER_WAIT || sent > deadline {
                return result.map(|()| response);
            }
        }
    }

    /// Sends FindCoordinator.
    pub async fn find(&mut self) -> Result<(), Trouble> {
        let request = FindCoordinatorRequest { key: self.id.as_str().into(), key_type: 1, ..Default::default() };
        Trouble::of(self.ask(3, &request).await?.error_code)
    }

    /// Sends InitProducerId as a new producer.
    pub async fn init(&mut self) -> Result<(), Trouble> {
        self.init_as((-1, -1)).await
    }

    /// The same with the current producer id and epoch (version 3 and later).
    pub async fn init_as(&mut self, (producer_id, producer_epoch): (i64, i16)) -> Result<(), Trouble> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.as_str().into()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let answer = self.ask_after_markers(self.versions.init, &request, |it| it.error_code).await?;
        self.take_over((answer.producer_id, answer.producer_epoch));
        Ok(())
    }

    fn take_over(&mut self, producer: (i64, i16)) {
        if self.producer != producer {
            self.producer = producer;
            self.sequences.clear();
        }
    }

    /// Adds a partition, as clients of version 1 do before they write to it.
    pub async fn add(&mut self, topic: &str, partition: i32) -> Result<(), Trouble> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: self.producer.0,
            v3_and_below_producer_epoch: self.producer.1,
            v3_and_below_topics: vec![add_partitions_to_txn_request::V3AndBelowTopic {
                name: topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.ask_after_markers(self.versions.add, &request, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        })
        .await
        .map(drop)
    }

    /// Writes values to a partition in the open transaction, and returns the base offset.
    pub async fn write(&mut self, topic: &str, partition: i32, values: &[&str]) -> Result<i64, Trouble> {
        let sequence = self.sequences.get(&(topic.to_owned(), partition)).copied().unwrap_or(0);
        let (id, epoch) = self.producer;
        let mut builder = BatchBuilder::new(0).producer(id, epoch, sequence).transactional();
        // Use the current time, because a producer with old records counts as expired.
        let now_ms = crate::now_ms();
        for value in values {
            builder.append(now_ms, None, Some(value.as_bytes()), &[]);
        }
        let records = builder.build().expect("a batch of a few records");
        let data = PartitionData { index: partition, records: Some(records.into()), ..Default::default() };
        let topic_data = TopicData { name: topic.into(), partition_data: vec![data], ..Default::default() };
        let request = ProduceRequest {
            transactional_id: Some(self.id.as_str().into()),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic_data],
            ..Default::default()
        };
        let answer = self
            .ask_after_markers(self.versions.produce, &request, |it| it.responses[0].partition_responses[0].error_code)
            .await?;
        let told = &answer.responses[0].partition_responses[0];
        self.sequences.insert((topic.to_owned(), partition), sequence + values.len() as i32);
        Ok(told.base_offset)
    }

    /// Adds the partition if the version requires that, and writes.
    pub async fn send(&mut self, topic: &str, partition: i32, values: &[&str]) -> Result<i64, Trouble> {
        if self.versions.produce < 12 {
            self.add(topic, partition).await?;
        }
        self.write(topic, partition, values).await
    }

    /// Adds the offsets of a group, as clients of version 1 do before they commit them.
    pub async fn add_offsets(&mut self, group: &str) -> Result<(), Trouble> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            group_id: group.into(),
            ..Default::default()
        };
        self.ask_after_markers(self.versions.add_offsets, &request, |it| it.error_code).await.map(drop)
    }

    /// Commits an offset in the open transaction.
    pub async fn write_offset(
        &mut self,
        group: &str,
        (topic, partition): (&str, i32),
        offset: i64,
    ) -> Result<(), Trouble> {
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: group.into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            generation_id: -1,
            topics: vec![txn_offset_commit_request::Topic {
                name: topic.into(),
                partitions: vec![txn_offset_commit_request::Partition {
                    partition_index: partition,
                    committed_offset: offset,
                    committed_leader_epoch: -1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.ask_after_markers(self.versions.commit_offsets, &request, |it| it.topics[0].partitions[0].error_code)
            .await
            .map(drop)
    }

    /// Adds the group if the version requires that, and commits.
    pub async fn send_offset(&mut self, group: &str, place: (&str, i32), offset: i64) -> Result<(), Trouble> {
        if self.versions.commit_offsets < 5 {
            self.add_offsets(group).await?;
        }
        self.write_offset(group, place, offset).await
    }

    /// Ends the open transaction.
    pub async fn end(&mut self, committed: bool) -> Result<(), Trouble> {
        let request = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed,
            ..Default::default()
        };
        let answer = self.ask_after_markers(self.versions.end, &request, |it| it.error_code).await?;
        if self.versions.end >= 5 {
            self.take_over((answer.producer_id, answer.producer_epoch));
        }
        Ok(())
    }
}
