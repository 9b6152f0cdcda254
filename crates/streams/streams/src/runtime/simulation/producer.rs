//! The simulated producer. It has the methods of the client's that the runtime uses.
//!
//! It gives up at the first timeout. A request of a transaction may then still arrive later.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;
use vltava_client::{
    CommittedOffset, ConfigError, ConsumerGroupMetadata, ConsumerRecord, ErrorCode, Header, ProducerConfig,
    ProducerRecord, RecordMetadata, SendError, TimestampType, TopicPartition, TransactionError,
};

use super::cluster::{Cluster, ProducerId};
use super::process::{Lane, Process};

type Written = Result<Option<RecordMetadata>, SendError>;

pub struct Deliveries(oneshot::Receiver<Written>);

impl Deliveries {
    pub async fn written(self) -> Written {
        self.0.await.unwrap_or(Err(SendError::Closed))
    }
}

#[derive(Default)]
struct State {
    id: Option<ProducerId>,
    /// For each partition: the records, and for each call of `send_all` the number of records up to its last one.
    queues: BTreeMap<TopicPartition, Queue>,
    /// The first error. The runtime replaces the producer after it.
    failure: Option<TransactionError>,
}

type Queue = (Vec<ConsumerRecord>, Vec<(usize, oneshot::Sender<Written>)>);

#[derive(Clone)]
pub struct Producer {
    process: Arc<Process>,
    state: Arc<Mutex<State>>,
    is_sending: watch::Sender<bool>,
}

/// Converts a record whose partition is set.
pub fn stored(record: &ProducerRecord<'_>) -> ConsumerRecord {
    let header = |(key, value): &(&str, Option<&[u8]>)| Header {
        key: key.as_bytes().to_vec().into(),
        value: value.map(|value| value.to_vec().into()),
    };
    ConsumerRecord {
        partition: TopicPartition::new(record.topic, record.partition.unwrap()),
        offset: 0,
        timestamp_ms: record.timestamp_ms.unwrap(),
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: None,
        key: record.key.map(|key| key.to_vec().into()),
        value: record.value.map(|value| value.to_vec().into()),
        headers: record.headers.iter().map(header).collect(),
    }
}

impl Producer {
    pub fn new(config: ProducerConfig) -> Result<Producer, ConfigError> {
        let state = State { id: config.transactional_id.map(|id| (id, -1)), ..State::default() };
        let process = Process::of(&config.client);
        let is_sending = watch::Sender::new(false);
        Ok(Producer { process, state: Arc::new(Mutex::new(state)), is_sending })
    }

    pub async fn partitions_for(&self, topic: &str) -> Result<usize, SendError> {
        Ok(self.process.world.cluster.lock().partition_count(topic))
    }

    /// Queues records of one partition. It makes no random choice, because the order of the calls is not seeded.
    pub async fn send_all(&self, records: &[ProducerRecord<'_>]) -> Result<Deliveries, SendError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let (queued, senders) = state.queues.entry(stored(&records[0]).partition).or_default();
        queued.extend(records.iter().map(stored));
        senders.push((queued.len(), sender));
        if !self.is_sending.send_replace(true) {
            tokio::spawn(self.clone().send_queued());
        }
        Ok(Deliveries(receiver))
    }

    /// Writes the queued partitions in a random order, and then reports all their results.
    async fn send_queued(self) {
        while !self.state.lock().queues.is_empty() {
            let mut queues = Vec::from_iter(std::mem::take(&mut self.state.lock().queues));
            let mut results = Vec::new();
            while !queues.is_empty() {
                let (partition, (records, senders)) = queues.swap_remove(self.process.world.dice.below(queues.len()));
                let count = records.len();
                let last = self.request(move |cluster, id| cluster.append(&records, id)).await;
                for (end, sender) in senders {
                    let offset = last.clone().map(|last| Some(last - (count - end) as i64));
                    let partition = partition.clone();
                    let written =
                        offset.map(|offset| Some(RecordMetadata { partition, offset, log_append_time_ms: None }));
                    results.push((sender, written.map_err(SendError::Transaction)));
                }
            }
            for (sender, written) in results {
                drop(sender.send(written));
            }
        }
        self.is_sending.send_replace(false);
    }

    pub async fn flush(&self) {
        let _ = self.is_sending.subscribe().wait_for(|is_sending| !is_sending).await;
    }

    async fn request<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut Cluster, Option<&ProducerId>) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, TransactionError> {
        self.state.lock().failure.clone().map_or(Ok(()), Err)?;
        let id = self.state.lock().id.clone();
        let world = self.process.world.clone();
        let mut apply = Some(apply);
        let response = self.process.request(Lane::Data, |cluster| apply.take().unwrap()(cluster, id.as_ref())).await;
        if let Some((apply, id)) = apply.zip(id) {
            tokio::spawn(async move {
                sleep(world.dice.millis(1500)).await;
                if apply(&mut world.cluster.lock(), Some(&id)).is_ok() {
                    world.dice.note("a request took effect after its timeout");
                }
            });
        }
        let result = response.unwrap_or(Err(ErrorCode::RequestTimedOut));
        let result = result.map_err(|code| TransactionError::Fatal { code, message: None });
        result.inspect_err(|error| self.state.lock().failure = Some(error.clone()))
    }

    pub async fn init_transactions(&self) -> Result<(), TransactionError> {
        let (id, _) = self.state.lock().id.clone().unwrap();
        let epoch = self.process.retry(|cluster| Some(cluster.init_producer(&id))).await;
        self.state.lock().id = Some((id, epoch));
        Ok(())
    }

    pub fn begin_transaction(&self) -> Result<(), TransactionError> {
        self.state.lock().failure.clone().map_or(Ok(()), Err)
    }

    pub async fn send_offsets_to_transaction(
        &self,
        offsets: Vec<(TopicPartition, CommittedOffset)>,
        member: &ConsumerGroupMetadata,
    ) -> Result<(), TransactionError> {
        let member = member.clone();
        if offsets.is_empty() {
            return Ok(());
        }
        self.request(move |cluster, id| cluster.add_offsets(id.unwrap(), &offsets, &member)).await
    }

    pub async fn commit_transaction(&self) -> Result<(), TransactionError> {
        self.flush().await;
        let result = self.request(|cluster, id| cluster.end_transaction(id.unwrap(), true)).await;
        if result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::RequestTimedOut)) {
            self.process.world.dice.note("the outcome of a commit was unknown");
        }
        result
    }

    pub async fn abort_transaction(&self) -> Result<(), TransactionError> {
        self.flush().await;
        self.request(|cluster, id| cluster.end_transaction(id.unwrap(), false)).await
    }
}
