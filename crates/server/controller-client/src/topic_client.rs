//! `TopicClient`: the broker creates topics and produces to them, with its own principal. A partition that it leads
//! itself is written without a connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conditions::Conditions;
use metadata::controller::{CreateTopics, NewTopic};
use metadata::{Answer, Command};
use replica_manager::cluster::MetadataCache;
use replica_manager::memory::WorkScheduler;
use replica_manager::partition::{AppendError, Partitions, Precedence, ProduceFrom, Unacknowledged};
use replica_manager::peers::BrokerClient;
use replica_manager::schemas::{MAX_WAIT, RequestLookups, SchemaError};
use runtime::{Clock, Random};
use types::{ErrorCode, NodeId, Offset, Str, Uuid};
use wire::produce_request::{PartitionData, TopicData};
use wire::{CreateTopicsRequest, CreateTopicsResponse, ProduceRequest, create_topics_request};

use crate::controller_link::{ControllerLink, Routed};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The broker as a client of its own cluster.
#[derive(Debug)]
pub struct TopicClient {
    pub node: NodeId,
    pub clock: Clock,
    pub random: Random,
    pub conditions: Conditions,
    pub cluster: MetadataCache,
    pub controller: Arc<ControllerLink>,
    pub partitions: Arc<Partitions>,
    pub brokers: BrokerClient,
    pub work: Arc<WorkScheduler>,
}

fn check(code: ErrorCode) -> Result<(), ErrorCode> {
    if code.is_none() { Ok(()) } else { Err(code) }
}

impl TopicClient {
    /// Creates a topic unless it exists, and waits until this broker's metadata has it.
    pub async fn create_topic(
        &self,
        name: &str,
        num_partitions: i32,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Result<(), ErrorCode> {
        let configs = configs.iter().map(|&(key, value)| (Str::from(key), Some(Str::from(value)))).collect();
        // Without assignments, the controller places the replicas.
        let topic =
            NewTopic { name: name.into(), num_partitions, replication_factor, assignments: Vec::new(), configs };
        tasks::timeout(TIMEOUT, self.create(topic)).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// Submits the creation to the active controller, and waits without a time limit until this broker knows the topic.
    async fn create(&self, new: NewTopic) -> Result<(), ErrorCode> {
        let config = |(name, value)| create_topics_request::Config { name, value, ..Default::default() };
        let topic = create_topics_request::Topic {
            name: new.name.clone(),
            num_partitions: new.num_partitions,
            replication_factor: new.replication_factor,
            configs: new.configs.iter().cloned().map(config).collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT.as_millis() as i32, ..Default::default() };

        let is_not_controller = |response: &CreateTopicsResponse| {
            response.topics.iter().any(|topic| topic.error_code == ErrorCode::NotController.code())
        };
        let name = new.name.clone();
        // The closure recognizes the response of a controller that is not the active one.
        let code = match self.controller.send(&request, is_not_controller).await? {
            Routed::Response(response) => response.topics.first().map(|topic| ErrorCode::from_code(topic.error_code)),
            // This node is the active controller, so the command needs no request.
            Routed::Here => {
                // The seed is for the topic id and the replica placement, because the controller's state machine has no
                // randomness of its own.
                let seed = u128::from_le_bytes(self.random.next_16());
                let command = Command::CreateTopics(CreateTopics { topics: vec![new], validate_only: false, seed });
                // `None` means that the command is not charged to the memory budget of client requests. `.0` drops the
                // metadata offset that comes with the result.
                match self.controller.ask_here(command, None).await?.0 {
                    Answer::CreateTopics(mut results) => {
                        results.pop().and_then(|result| result.result.err()).map(|refusal| refusal.code)
                    }
                    _ => Some(ErrorCode::UnknownServerError),
                }
            }
        };

        // Both branches give `None` or NONE for success. A topic that exists already counts as created.
        code.filter(|code| *code != ErrorCode::TopicAlreadyExists).map_or(Ok(()), check)?;
        self.cluster.wait_for(|image| image.topic(&name).is_some()).await;
        Ok(())
    }

    /// Writes a batch with `acks=all`, once, and returns its base offset. After an error it may still be written.
    pub async fn produce(&self, topic_id: Uuid, number: i32, batch: Bytes) -> Result<Offset, ErrorCode> {
        let topic = self.cluster.image().topic_by_id(topic_id).cloned().ok_or(ErrorCode::UnknownTopicId)?;
        let leader = topic.partitions.get(&number).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader;
        if leader == self.node {
            return self.append(topic_id, number, &batch).await;
        }

        let data = PartitionData { index: number, records: Some(batch.into()), ..Default::default() };
        let topic = TopicData { name: topic.name.clone(), topic_id, partition_data: vec![data], ..Default::default() };
        let timeout_ms = TIMEOUT.as_millis() as i32;
        let request = ProduceRequest { acks: -1, timeout_ms, topic_data: vec![topic], ..Default::default() };
        let response = self.brokers.ask(leader, &request).await.map_err(|_| ErrorCode::LeaderNotAvailable)?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let result = result.ok_or(ErrorCode::UnknownServerError)?;
        check(ErrorCode::from_code(result.error_code)).map(|()| result.base_offset)
    }

    /// Writes a batch to a partition that this broker leads, and waits for it as for a producer with `acks=all`.
    async fn append(&self, topic_id: Uuid, number: i32, batch: &Bytes) -> Result<Offset, ErrorCode> {
        let topic = self.partitions.topic_by_id(topic_id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let partition = topic.partition(number).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let from = ProduceFrom { acks: -1, allows_zstd: true, now_ms: self.clock.now_ms() };

        // A dead letter topic can have schema validation. If the batch names a schema that is not cached, it is looked
        // up in the registry, and the batch is queued again.
        let no_transaction_guard = None;
        let mut lookups = RequestLookups::until(tasks::now() + MAX_WAIT);
        let queued = loop {
            match partition.queue(batch, &from, &self.work, no_transaction_guard) {
                Err(AppendError::Schema(SchemaError::Unknown(unknown))) => {
                    lookups.look_up(&unknown).await.map_err(|error| error.code())?;
                }
                result => break result.map_err(|error| error.code())?,
            }
        };

        // This writes the partition's queued batches to the log, including those of other producers. A `Precedence`
        // counts the fetches that the write wakes, so that they run before a produce response. None is sent here.
        partition.write_queued(&Precedence::default());
        let appended = queued.written().map_err(|error| error.code())?;
        topic.counts().messages_in.add(appended.records as u64);
        topic.counts().bytes_in.add(batch.len() as u64);

        // `flush.messages` or `flush.ms` can require an fsync, whatever the size of the ISR is.
        let needs_disk = partition.log().needs_sync(from.now_ms);
        // The term identifies this period of leadership, so that the wait fails if the broker loses it.
        let records = Unacknowledged { term: appended.term, end: appended.end_offset, needs_isr: true, needs_disk };
        check(partition.wait_for_isr_and_disk(records, tasks::now() + TIMEOUT).await).map(|()| appended.base_offset)
    }
}
