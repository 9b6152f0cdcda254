//! The simulated consumer. It has the methods of the client's that the runtime uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::{
    CommitError, CommittedOffset, ConfigError, ConsumerConfig, ConsumerError, ConsumerRecord, OffsetReset, OffsetSpec,
    TopicPartition,
};

use super::admin::Admin;
use super::process::{Lane, Process};

/// The maximum number of offsets that one poll reads from a partition.
const MAX_FETCH: usize = 24;

pub type ConsumerRecords = Vec<ConsumerRecord>;

#[derive(Default)]
struct Reading {
    position: Option<i64>,
    starts_at_beginning: bool,
    /// The end of the log at the last fetch.
    end: Option<i64>,
    is_paused: bool,
}

pub struct Consumer {
    config: ConsumerConfig,
    process: Arc<Process>,
    admin: Admin,
    readings: BTreeMap<TopicPartition, Reading>,
}

impl Consumer {
    pub fn new(config: ConsumerConfig) -> Result<Consumer, ConfigError> {
        let process = Process::of(&config.client);
        Ok(Consumer { config, admin: Admin(process.clone()), process, readings: BTreeMap::new() })
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        let mut before = std::mem::take(&mut self.readings);
        self.readings.extend(
            partitions.into_iter().map(|partition| (partition.clone(), before.remove(&partition).unwrap_or_default())),
        );
        Ok(())
    }

    fn change(&mut self, partitions: &[TopicPartition], change: impl Fn(&mut Reading)) -> Result<(), ConsumerError> {
        partitions
            .iter()
            .for_each(|partition| change(self.readings.get_mut(partition).expect("the partition is assigned")));
        Ok(())
    }

    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<(), ConsumerError> {
        self.change(std::slice::from_ref(partition), |reading| reading.position = Some(offset))
    }

    pub fn seek_to_beginning(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        self.change(partitions, |reading| (reading.position, reading.starts_at_beginning) = (None, true))
    }

    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        self.change(partitions, |reading| reading.is_paused = true)
    }

    pub fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        self.change(partitions, |reading| reading.is_paused = false)
    }

    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let known = self.readings.iter().filter_map(|(partition, reading)| Some((partition, reading.position?)));
        known.map(|(partition, offset)| (partition.clone(), CommittedOffset::new(offset))).collect()
    }

    pub fn current_lag(&self, partition: &TopicPartition) -> Option<i64> {
        let reading = self.readings.get(partition)?;
        Some((reading.end? - reading.position?).max(0))
    }

    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError> {
        Ok(self.process.retry(|cluster| cluster.stable_offsets(partitions)).await)
    }

    pub async fn beginning_offsets(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ConsumerError> {
        self.list(partitions, OffsetSpec::Earliest).await
    }

    pub async fn end_offsets(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ConsumerError> {
        self.list(partitions, OffsetSpec::Latest).await
    }

    async fn list(
        &self,
        partitions: Vec<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, i64>, ConsumerError> {
        let listed = self
            .admin
            .list_offsets(partitions.into_iter().map(|partition| (partition, spec)), self.config.isolation_level);
        listed.await.into_iter().map(|(partition, found)| Ok((partition, found?.offset.unwrap_or(0)))).collect()
    }

    /// Like the client's, it does not return when only a position or a lag has changed.
    pub async fn poll(&mut self, timeout: Duration) -> Result<ConsumerRecords, ConsumerError> {
        let started = Instant::now();
        loop {
            sleep(self.process.world.dice.millis(30)).await;
            self.process.unblocked(Lane::Data).await;
            let records = if self.process.world.is_down() { Vec::new() } else { self.fetch()? };
            if !records.is_empty() || started.elapsed() >= timeout {
                return Ok(records);
            }
        }
    }

    /// Reads a little from some of the partitions.
    fn fetch(&mut self) -> Result<ConsumerRecords, ConsumerError> {
        let world = &self.process.world;
        let isolation = self.config.isolation_level;
        let mut records = Vec::new();
        let cluster = world.cluster.lock();
        for (partition, reading) in
            self.readings.iter_mut().filter(|(_, reading)| !reading.is_paused && world.dice.below(3) > 0)
        {
            let log = &cluster.logs[partition];
            let is_new = reading.position.is_none() && self.config.group_id.is_some();
            let committed = cluster.offsets.get(partition).filter(|_| is_new);
            let position = match (reading.position, committed, self.config.offset_reset) {
                // The new owner of a task purges what a zombie has not read.
                (Some(offset), ..) if offset >= log.start => offset,
                _ if reading.starts_at_beginning => log.start,
                (_, Some(committed), _) => committed.offset,
                (_, _, OffsetReset::Earliest) => log.start,
                (_, _, OffsetReset::Latest) => log.end(isolation),
                _ if !records.is_empty() => break,
                (Some(offset), ..) => {
                    return Err(ConsumerError::OffsetOutOfRange { partition: partition.clone(), offset });
                }
                _ => return Err(ConsumerError::NoOffset { partition: partition.clone() }),
            };
            let (fetched, next) = cluster.read(partition, position, 1 + world.dice.below(MAX_FETCH) as i64, isolation);
            reading.position = Some(next);
            reading.end = Some(log.end(isolation));
            records.extend(fetched);
        }
        Ok(records)
    }
}
