//! A transactional producer for either version of the protocol. Two producers share a transactional id. The one that
//! initializes it fences the other, which may be inside a transaction and notice late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use batch::BatchBuilder;
use types::ErrorCode;
use wire::add_partitions_to_txn_request::V3AndBelowTopic;
use wire::txn_offset_commit_request::{Partition as OffsetPartition, Topic as OffsetTopic};
use wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
};

use super::writer::produce;
use super::{Client, DELIVERY, Worker, code, is_passing};
use crate::history::NamedPartition;
use crate::script::Deed;

/// The transaction timeout.
pub(crate) const TIMEOUT_MS: i32 = 15_000;
/// Produce requests in flight.
const IN_FLIGHT: u64 = 3;

/// The producer.
pub(crate) struct Transactor {
    client: Client,
    id: String,
    /// It uses transaction version 2: a write adds its partition, and each transaction has its own epoch.
    bumps: bool,
    places: Vec<NamedPartition>,
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<NamedPartition, i32>,
    written: u64,
}

/// The parameters of one transaction.
#[derive(Clone, Copy, Debug)]
struct Plan {
    seed: u64,
    writes: u8,
    offsets: bool,
    /// How long the producer waits before it ends the transaction.
    pause_ms: u64,
    commits: bool,
}

/// Why a transaction cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// Another producer has taken over.
    Fenced,
    /// It can only be aborted.
    Abort,
}

/// Classifies an error inside a transaction. `None` means that the producer retries.
fn judge(code: ErrorCode) -> Option<Stop> {
    match code {
        code if is_passing(code) => None,
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch | ErrorCode::InvalidProducerIdMapping => {
            Some(Stop::Fenced)
        }
        _ => Some(Stop::Abort),
    }
}

impl Worker for Transactor {
    async fn work(&mut self, seed: u64, deed: Deed) {
        if let Deed::Transact { writes, offsets, pause_ms, commits, .. } = deed {
            self.transact(Plan { seed, writes, offsets, pause_ms, commits }).await;
        }
    }
}

impl Transactor {
    pub(crate) fn new(client: Client, id: &str, bumps: bool, places: Vec<NamedPartition>) -> Transactor {
        let (id, sequences) = (id.to_owned(), BTreeMap::new());
        Transactor { client, id, bumps, places, producer: None, sequences, written: 0 }
    }

    /// Runs one transaction.
    async fn transact(&mut self, plan: Plan) {
        self.client.reseed(plan.seed);
        let producer = match self.producer {
            Some(producer) => producer,
            None => match self.begin(None).await {
                Some(producer) => producer,
                None => return,
            },
        };
        let number = self.client.history.lock().transaction_begins(&self.client.name, &self.id, producer);
        let mut result = self.fill(number, producer, &plan).await;
        if plan.pause_ms > 0 {
            tasks::sleep(Duration::from_millis(plan.pause_ms)).await;
        }
        if result.is_ok() {
            let commits = plan.commits && plan.writes > 0;
            result = self.end(number, producer, commits).await;
        }
        match result {
            Ok(()) => {
                // In version 1, a late copy of this EndTxn would end the next transaction (KIP-890), so that one needs
                // a new epoch.
                if self.client.take_loose_ends() && !self.bumps {
                    self.producer = None;
                }
                return;
            }
            Err(Stop::Fenced) => {
                self.client.history.lock().sometimes("a zombie was fenced");
                self.producer = None;
            }
            Err(Stop::Abort) => {
                // A request without a response may still arrive, so the next transaction needs a new epoch (KIP-360).
                let _ = self.end(number, producer, false).await;
                self.client.history.lock().sometimes("a producer recovered");
                let present = self.producer.unwrap_or(producer);
                self.producer = None;
                self.begin(Some(present)).await;
            }
        }
        self.client.history.lock().transaction_given_up(number);
    }

    /// Gets a producer id and an epoch, which fences the previous producer.
    async fn begin(&mut self, expected: Option<(i64, i16)>) -> Option<(i64, i16)> {
        let (id, epoch) = expected.unwrap_or((-1, -1));
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.as_str().into()),
            transaction_timeout_ms: TIMEOUT_MS,
            producer_id: id,
            producer_epoch: epoch,
            ..InitProducerIdRequest::default()
        };
        let until = tasks::now() + DELIVERY;
        while tasks::now() < until {
            if let Ok(answer) = self.client.ask(4, &request).await {
                match code(answer.error_code) {
                    ErrorCode::None => {
                        let producer = (answer.producer_id, answer.producer_epoch);
                        self.client.history.lock().takes_over(&self.client.name, &self.id, producer);
                        self.sequences.clear();
                        return Some(*self.producer.insert(producer));
                    }
                    code if is_passing(code) => {}
                    code => {
                        self.client.note(|| format!("cannot begin: {code}"));
                        return None;
                    }
                }
            }
            self.client.back_off().await;
        }
        None
    }

    /// Writes the content of the transaction.
    async fn fill(&mut self, number: u64, producer: (i64, i16), plan: &Plan) -> Result<(), Stop> {
        let mut added = BTreeSet::new();
        for _ in 0..plan.writes {
            let place = self.places[self.client.below(self.places.len() as u64) as usize].clone();
            if !self.bumps && added.insert(place.clone()) {
                self.add(producer, &place).await?;
            }
            self.write(number, producer, &place).await?;
        }
        if plan.offsets && plan.writes > 0 {
            self.commit_offsets(number, producer).await?;
        }
        Ok(())
    }

    async fn add(&mut self, producer: (i64, i16), place: &NamedPartition) -> Result<(), Stop> {
        let topic =
            V3AndBelowTopic { name: place.0.as_str().into(), partitions: vec![place.1], ..V3AndBelowTopic::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: producer.0,
            v3_and_below_producer_epoch: producer.1,
            v3_and_below_topics: vec![topic],
            ..AddPartitionsToTxnRequest::default()
        };
        let until = tasks::now() + DELIVERY;
        while tasks::now() < until {
            if let Ok(answer) = self.client.ask(3, &request).await {
                let told = answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
                match code(told) {
                    ErrorCode::None => return Ok(()),
                    code => judge(code).map_or(Ok(()), Err)?,
                }
            }
            self.client.back_off().await;
        }
        Err(Stop::Abort)
    }

    /// Writes batches to a partition with all of them in flight, also while the broker verifies the first.
    async fn write(&mut self, number: u64, producer: (i64, i16), place: &NamedPartition) -> Result<(), Stop> {
        let (mut values, mut requests) = (Vec::new(), Vec::new());
        for _ in 0..=self.client.below(IN_FLIGHT) {
            self.written += 1;
            let value = format!("{}:{}", self.client.name, self.written);
            let sequence = self.sequences.entry(place.clone()).or_default();
            let mut builder = BatchBuilder::new(0).producer(producer.0, producer.1, *sequence).transactional();
            *sequence += 1;
            builder.append(self.client.now_ms(), None, Some(value.as_bytes()), &[]);
            requests.push(produce(place, builder.build().expect("a small batch"), Some(&self.id)));
            values.push(value);
        }
        self.client.history.lock().attempted(&values, place, Some(number));
        let version = if self.bumps { 12 } else { 11 };
        let (mut done, until) = (0, tasks::now() + DELIVERY);
        while tasks::now() < until {
            for answer in self.client.pipeline(version, &requests[done..]).await {
                let told = &answer.responses[0].partition_responses[0];
                let code = code(told.error_code);
                if !matches!(code, ErrorCode::None | ErrorCode::DuplicateSequenceNumber) {
                    self.client.note(|| format!("{}: {code}", values[done]));
                    self.client.history.lock().rejected(&self.client.name, code);
                    judge(code).map_or(Ok(()), Err)?;
                    // The later batches fail because of this one.
                    break;
                }
                let offset = code.is_none().then_some(told.base_offset);
                self.client.history.lock().acknowledged(&self.client.name, &values[done..=done], offset);
                done += 1;
            }
            if done == requests.len() {
                return Ok(());
            }
            self.client.back_off().await;
        }
        Err(Stop::Abort)
    }

    /// Commits the transaction's number as an offset of the producer's own group.
    async fn commit_offsets(&mut self, number: u64, producer: (i64, i16)) -> Result<(), Stop> {
        let group = format!("copies-{}", self.id);
        self.client.history.lock().transaction_has_offsets(number);
        let partition = OffsetPartition { committed_offset: number as i64, ..OffsetPartition::default() };
        let topic = OffsetTopic { name: "orders".into(), partitions: vec![partition], ..OffsetTopic::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: group.as_str().into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            generation_id: -1,
            topics: vec![topic],
            ..TxnOffsetCommitRequest::default()
        };
        let adding = AddOffsetsToTxnRequest {
            transactional_id: self.id.as_str().into(),
            group_id: group.as_str().into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            ..AddOffsetsToTxnRequest::default()
        };
        let (mut is_added, until) = (self.bumps, tasks::now() + DELIVERY);
        while tasks::now() < until {
            let told = match is_added {
                false => self.client.ask(3, &adding).await.map(|answer| answer.error_code),
                true => {
                    let version = if self.bumps { 5 } else { 4 };
                    let answer = self.client.ask(version, &request).await;
                    answer.map(|answer| answer.topics[0].partitions[0].error_code)
                }
            };
            match told.map(code) {
                Ok(ErrorCode::None) if is_added => return Ok(()),
                Ok(ErrorCode::None) => {
                    is_added = true;
                    continue;
                }
                Ok(code) => {
                    self.client.note(|| format!("offsets of {number}: {code}"));
                    judge(code).map_or(Ok(()), Err)?;
                }
                Err(_) => {}
            }
            self.client.back_off().await;
        }
        Err(Stop::Abort)
    }

    /// Ends the transaction.
    async fn end(&mut self, number: u64, producer: (i64, i16), commits: bool) -> Result<(), Stop> {
        let request = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            committed: commits,
            ..EndTxnRequest::default()
        };
        if commits {
            self.client.history.lock().commit_asked(number);
        }
        let until = tasks::now() + DELIVERY;
        while tasks::now() < until {
            if let Ok(answer) = self.client.ask(if self.bumps { 5 } else { 3 }, &request).await {
                match code(answer.error_code) {
                    ErrorCode::None => {
                        if self.bumps {
                            let next = (answer.producer_id, answer.producer_epoch);
                            self.client.history.lock().goes_on(&self.client.name, next);
                            self.producer = Some(next);
                            self.sequences.clear();
                        }
                        self.client.history.lock().transaction_ended(&self.client.name, number, commits);
                        return Ok(());
                    }
                    code => {
                        self.client.note(|| format!("end of {number}: {code}"));
                        judge(code).map_or(Ok(()), Err)?;
                    }
                }
            }
            self.client.back_off().await;
        }
        Err(Stop::Abort)
    }
}
