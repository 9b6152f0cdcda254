//! A model of a cluster: logs, transactions and committed offsets. Each method is one atomic step of a broker.
//!
//! A transaction ends in steps. After its decision, each partition and the offsets get their markers separately.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{
    CommittedOffset, ConsumerGroupMetadata, ConsumerRecord, ErrorCode, FetchedBatch, IsolationLevel, TopicPartition,
};

use super::coordinator::Coordinator;
use super::process::Dice;

pub const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);

/// A transactional id and its epoch.
pub type ProducerId = (String, i32);
pub type Offsets = Vec<(TopicPartition, CommittedOffset)>;

#[derive(Default)]
pub struct Log {
    pub start: i64,
    /// Records with the numbers of their transactions. `None` is a marker, or what compaction has removed.
    entries: Vec<Option<(ConsumerRecord, Option<usize>)>>,
    /// The first offset of each transaction without a marker.
    open: BTreeMap<usize, i64>,
    /// The offset of each transaction's marker.
    markers: BTreeMap<usize, i64>,
    compacted: BTreeSet<i64>,
}

impl Log {
    pub fn end(&self, isolation: IsolationLevel) -> i64 {
        let first_open = self.open.values().min().filter(|_| isolation == IsolationLevel::ReadCommitted);
        first_open.copied().unwrap_or(self.entries.len() as i64)
    }

    /// Each entry is a batch, and each transaction has its own producer id. A last batch is never removed.
    pub fn batches(&self, range: Range<i64>) -> Vec<FetchedBatch> {
        let last = range.end - 1;
        let batch = |offset: i64| {
            let entry = &self.entries[offset as usize];
            let number = entry.as_ref().and_then(|(_, number)| *number);
            let is_removed = self.compacted.contains(&offset);
            FetchedBatch {
                offsets: offset..offset + 1,
                record_count: (!is_removed).into(),
                producer: (number.map_or(-1, |number| number as i64), 0),
                is_control: entry.is_none() && !is_removed,
            }
        };
        range.filter(|offset| *offset == last || !self.compacted.contains(offset)).map(batch).collect()
    }
}

/// What a backup or a mirror has read at one moment.
pub struct Backup {
    offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ends: BTreeMap<TopicPartition, i64>,
    /// The transactions whose offsets it has.
    included: BTreeSet<usize>,
}

struct Transaction {
    producer: String,
    started: Instant,
    /// The decision.
    commits: Option<bool>,
    unmarked: BTreeSet<TopicPartition>,
    pending_offsets: Offsets,
}

pub struct Cluster {
    pub logs: BTreeMap<TopicPartition, Log>,
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
    pub coordinator: Coordinator,
    dice: Dice,
    epochs: BTreeMap<String, i32>,
    transactions: Vec<Transaction>,
    /// The transactions that are undecided or lack a marker.
    unfinished: BTreeSet<usize>,
}

impl Cluster {
    pub fn new(topics: &BTreeMap<String, i32>, coordinator: Coordinator, dice: Dice) -> Cluster {
        let partitions =
            topics.iter().flat_map(|(name, count)| (0..*count).map(move |number| TopicPartition::new(&**name, number)));
        let logs = partitions.map(|partition| (partition, Log::default())).collect();
        let (offsets, epochs, transactions, unfinished) = Default::default();
        Cluster { logs, offsets, coordinator, dice, epochs, transactions, unfinished }
    }

    pub fn partition_count(&self, topic: &str) -> usize {
        self.logs.keys().filter(|partition| *partition.topic == *topic).count()
    }

    /// Appends records of one partition. Returns the offset of the last one.
    pub fn append(&mut self, records: &[ConsumerRecord], producer: Option<&ProducerId>) -> Result<i64, ErrorCode> {
        let number = producer.map(|producer| self.begin(producer)).transpose()?;
        let partition = &records[0].partition;
        let log = self.logs.get_mut(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if let Some(number) = number {
            log.open.entry(number).or_insert(log.entries.len() as i64);
            self.transactions[number].unmarked.insert(partition.clone());
        }
        for record in records {
            log.entries.push(Some((ConsumerRecord { offset: log.entries.len() as i64, ..record.clone() }, number)));
        }
        Ok(log.entries.len() as i64 - 1)
    }

    /// Returns the records among the `limit` offsets from `from` on, and the next offset. It ignores the log start.
    pub fn read(
        &self,
        partition: &TopicPartition,
        from: i64,
        limit: i64,
        isolation: IsolationLevel,
    ) -> (Vec<ConsumerRecord>, i64) {
        let log = &self.logs[partition];
        let to = log.end(isolation).min(from.saturating_add(limit)).max(from);
        let is_visible = |number: usize| {
            isolation == IsolationLevel::ReadUncommitted || self.transactions[number].commits == Some(true)
        };
        let records = log.entries[from as usize..to as usize].iter().flatten();
        (records.filter(|(_, number)| number.is_none_or(is_visible)).map(|(record, _)| record.clone()).collect(), to)
    }

    /// Returns `None` while a transaction has one of the offsets pending.
    pub fn stable_offsets(&self, partitions: &[TopicPartition]) -> Option<BTreeMap<TopicPartition, CommittedOffset>> {
        let mut pending = self.unfinished.iter().flat_map(|number| &self.transactions[*number].pending_offsets);
        if pending.any(|(partition, _)| partitions.contains(partition)) {
            self.dice.note("a new owner waited for a pending transaction");
            return None;
        }
        Some(
            partitions
                .iter()
                .filter_map(|partition| Some((partition.clone(), self.offsets.get(partition)?.clone())))
                .collect(),
        )
    }

    /// Whether the group has committed all records of a partition, including those of unfinished transactions.
    pub fn is_consumed(&self, partition: &TopicPartition) -> bool {
        let committed = self.offsets.get(partition).map_or(0, |committed| committed.offset);
        self.logs[partition].open.is_empty()
            && self.read(partition, committed, i64::MAX, IsolationLevel::ReadCommitted).0.is_empty()
    }

    /// Fences the earlier producers with this id, and ends their transaction.
    pub fn init_producer(&mut self, id: &str) -> i32 {
        if let Some(number) = self.unfinished_of(id) {
            self.transactions[number].commits.get_or_insert(false);
            self.finish(number);
        }
        self.bump_epoch(id)
    }

    pub fn add_offsets(
        &mut self,
        producer: &ProducerId,
        offsets: &Offsets,
        member: &ConsumerGroupMetadata,
    ) -> Result<(), ErrorCode> {
        let number = self.begin(producer)?;
        if member.generation_id >= 0 {
            self.coordinator.check_commit(&member.member_id, member.generation_id)?;
        }
        self.transactions[number].pending_offsets.extend(offsets.iter().cloned());
        Ok(())
    }

    pub fn end_transaction(&mut self, producer: &ProducerId, commits: bool) -> Result<(), ErrorCode> {
        let number = self.begin(producer)?;
        let transaction = &mut self.transactions[number];
        // Only the offsets make the coordinator check the member.
        let is_unfenced = commits && transaction.pending_offsets.is_empty() && !transaction.unmarked.is_empty();
        assert!(!is_unfenced, "{} commits records without offsets, as a zombie could", producer.0);
        transaction.commits = Some(commits);
        Ok(())
    }

    /// Expires members and transactions, and writes some markers.
    pub fn tick(&mut self) {
        self.coordinator.expire_members();
        for number in self.unfinished.clone() {
            let transaction = &mut self.transactions[number];
            if transaction.commits.is_some() {
                while self.dice.below(3) > 0 && self.write_marker(number) {}
            } else if transaction.started.elapsed() > TRANSACTION_TIMEOUT {
                self.dice.note("a transaction timed out");
                transaction.commits = Some(false);
                let producer = transaction.producer.clone();
                self.bump_epoch(&producer);
            }
        }
    }

    pub fn back_up(&self) -> Backup {
        let is_included =
            |transaction: &Transaction| transaction.commits == Some(true) && transaction.pending_offsets.is_empty();
        Backup {
            offsets: self.offsets.clone(),
            ends: self.logs.iter().map(|(partition, log)| (partition.clone(), log.entries.len() as i64)).collect(),
            included: (0..self.transactions.len()).filter(|number| is_included(&self.transactions[*number])).collect(),
        }
    }

    /// Becomes the copy that a restore or a failover leaves: the backup's offsets, and topics that end anywhere
    /// after the transactions that the backup has seen. The input stays whole. The `outputs` lose exactly the later
    /// transactions, so that results which are written again can be compared with those of an undisturbed run.
    pub fn fail_over(&mut self, backup: Backup, outputs: &[&str]) {
        for id in Vec::from_iter(self.epochs.keys().cloned()) {
            self.init_producer(&id);
        }

        let aborted = self.transactions.len();
        let (unmarked, pending_offsets) = Default::default();
        let producer = String::new();
        self.transactions.push(Transaction {
            producer,
            started: Instant::now(),
            commits: Some(false),
            unmarked,
            pending_offsets,
        });

        self.offsets = backup.offsets;
        for (partition, log) in self.logs.iter_mut().filter(|(_, log)| !log.markers.is_empty()) {
            let seen =
                log.entries[..backup.ends[partition] as usize].iter().flatten().filter_map(|(_, number)| *number);
            let stable = seen.filter_map(|number| log.markers.get(&number)).max().map_or(0, |marker| marker + 1);
            let least = stable.max(backup.ends[partition]).max(log.start) as usize;
            let end = least + self.dice.below(log.entries.len() - least + 1);
            log.entries.truncate(end);
            log.markers.retain(|_, marker| *marker < end as i64);
            let is_output = outputs.contains(&&*partition.topic);
            for number in log.entries.iter_mut().flatten().filter_map(|(_, number)| number.as_mut()) {
                if !log.markers.contains_key(number) || (is_output && !backup.included.contains(number)) {
                    *number = aborted;
                }
            }
        }

        // A switch appends a marker. Earlier versions also moved idle groups past it, as the odd partitions do here.
        for (partition, log) in &mut self.logs {
            if let Some(commit) =
                self.offsets.get_mut(partition).filter(|offset| offset.offset == log.entries.len() as i64)
            {
                commit.offset += i64::from(partition.partition % 2);
            }
            log.entries.push(None);
        }
    }

    /// Runs the log cleaner with the keys up to a random offset, and interrupts it at a random offset before that.
    pub fn compact(&mut self, partition: &TopicPartition) {
        let length = self.logs[partition].entries.len();
        let end = length - self.dice.below(length + 1) * self.dice.below(2);
        let reached = self.dice.below(end + 1) as i64;
        let records = self.read(partition, 0, end as i64, IsolationLevel::ReadCommitted).0;
        let latest: BTreeMap<_, _> = records.iter().map(|record| (&record.key, record.offset)).collect();
        let log = self.logs.get_mut(partition).unwrap();
        for record in records.iter().filter(|record| record.offset < reached.min(latest[&record.key])) {
            log.entries[record.offset as usize] = None;
            log.compacted.insert(record.offset);
        }
    }

    /// Appends what the log cleaner leaves of an old tombstone and its marker.
    pub fn append_removed_tombstone(&mut self, partition: &TopicPartition) {
        let log = self.logs.get_mut(partition).unwrap();
        for _ in 0..2 {
            log.compacted.insert(log.entries.len() as i64);
            log.entries.push(None);
        }
    }

    fn bump_epoch(&mut self, id: &str) -> i32 {
        *self.epochs.entry(id.to_owned()).and_modify(|epoch| *epoch += 1).or_default()
    }

    fn unfinished_of(&self, id: &str) -> Option<usize> {
        self.unfinished.iter().copied().find(|number| self.transactions[*number].producer == id)
    }

    /// Returns the producer's undecided transaction. A new one starts when the previous one has all its markers.
    fn begin(&mut self, (id, epoch): &ProducerId) -> Result<usize, ErrorCode> {
        if self.epochs.get(id) != Some(epoch) {
            self.dice.note("a producer was fenced");
            return Err(ErrorCode::ProducerFenced);
        }
        match self.unfinished_of(id) {
            Some(number) if self.transactions[number].commits.is_none() => return Ok(number),
            Some(number) => self.finish(number),
            None => {}
        }
        let producer = id.clone();
        let started = Instant::now();
        let (unmarked, pending_offsets) = Default::default();
        self.transactions.push(Transaction { producer, started, commits: None, unmarked, pending_offsets });
        self.unfinished.insert(self.transactions.len() - 1);
        Ok(self.transactions.len() - 1)
    }

    fn finish(&mut self, number: usize) {
        while self.write_marker(number) {}
    }

    /// Writes one marker of a decided transaction. Returns false if it has all.
    fn write_marker(&mut self, number: usize) -> bool {
        let transaction = &mut self.transactions[number];
        let missing = transaction.unmarked.len() + usize::from(!transaction.pending_offsets.is_empty());
        if missing == 0 {
            self.unfinished.remove(&number);
            return false;
        }
        if let Some(partition) = transaction.unmarked.iter().nth(self.dice.below(missing)).cloned() {
            transaction.unmarked.remove(&partition);
            let log = self.logs.get_mut(&partition).unwrap();
            log.open.remove(&number);
            log.markers.insert(number, log.entries.len() as i64);
            log.entries.push(None);
        } else {
            let commits = transaction.commits == Some(true);
            self.offsets.extend(transaction.pending_offsets.drain(..).filter(|_| commits));
        }
        true
    }
}
