//! Copies records in rounds: read, announce the round, write it, and wait until all of it is acknowledged.
//!
//! To announce a round is to store its source and target offsets in the cluster, so that a later run can continue an
//! interrupted copy.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use terminal::exit::Failure;
use terminal::waiting;
use types::{Offset, TopicPartition};
use vltava_client::{
    Admin, ConsumerRecord, Delivery, IsolationLevel, OffsetSpec, Producer, ProducerConfig, ProducerRecord,
};

use super::progress::{Progress, Resumed, Round, diverged};
use super::reader::Reader;
use super::target::Target;

/// An upper bound on what a batch adds to the bytes of one record, apart from its headers.
const BATCH_OVERHEAD: usize = 1_024;
const HEADER_OVERHEAD: usize = 10;

pub(super) struct Transfer<'a> {
    pub(super) source: &'a str,
    pub(super) target: &'a Target,
    pub(super) progress: &'a Progress<'a>,
    pub(super) config: ProducerConfig,
}

/// What one run has written.
#[derive(Default)]
pub(super) struct Copied {
    pub(super) count: u64,
    /// Whether a key, and whether a value, seemed to be in the Schema Registry's wire format.
    pub(super) has_schemas: [bool; 2],
    /// True if retention has deleted records during the run, before it read them.
    pub(super) has_skipped: bool,
}

/// The copy of one partition.
struct Lane {
    /// The source offset of the last record that an earlier run has written.
    written_through: Option<Offset>,
    /// The first source offset that an earlier run has not written. `None` if it has written nothing.
    unread_from: Option<Offset>,
    /// The hashes of that run's last records, as the target has them, by their source offsets.
    expected: BTreeMap<Offset, u64>,
    /// The target offset of the next record.
    next_offset: Offset,
    /// The records that are read and not yet part of a round.
    queue: VecDeque<ConsumerRecord>,
}

impl Transfer<'_> {
    /// Copies the records that exist at its start. `resumed` has, by partition number, where an earlier run has
    /// stopped.
    pub(super) async fn run(&self, resumed: Vec<Resumed>) -> Result<Copied, Failure> {
        let mut lanes = self.lanes(&resumed).await?;
        let partitions: Vec<_> =
            (0..resumed.len() as i32).map(|index| TopicPartition::new(self.source, index)).collect();
        let starts = partitions.iter().cloned().zip(resumed.iter().map(|partition| partition.read_from));
        // The reader ends at the offsets that the partitions have now.
        let mut reader = Reader::new(self.config.client.clone(), starts.collect()).await?;
        let producer = Producer::new(self.config.clone())?;
        warn_of_deleted(&producer.admin(), partitions.iter().zip(&lanes)).await;

        // The minimum of 1 keeps the percentage from a division by zero.
        let total = reader.remaining().max(1) as f64;
        let mut copied = Copied::default();
        while let Some(records) = reader.next().await? {
            for record in records {
                for (has_schema, bytes) in copied.has_schemas.iter_mut().zip([&record.key, &record.value]) {
                    *has_schema |= bytes.as_deref().is_some_and(seems_to_have_schema);
                }
                self.enqueue(&mut lanes, record)?;
            }
            // A round holds a limited number of offset ranges, so the records of one poll may need several.
            while lanes.iter().any(|lane| !lane.queue.is_empty()) {
                copied.count += self.round(&producer, &mut lanes).await?;
            }
            let percent = 100.0 - 100.0 * reader.remaining() as f64 / total;
            terminal::progress(&format!("{} records copied, {percent:.0} %", copied.count));
        }
        Ok(Copied { has_skipped: reader.has_skipped, ..copied })
    }

    /// Reads the records that the last round of an earlier run has left in the target.
    /// Returns a lane for each partition, with the hashes of those records, which `enqueue` compares with the source's.
    async fn lanes(&self, resumed: &[Resumed]) -> Result<Vec<Lane>, Failure> {
        // `arrived` has the source offsets of those records, and `next_offset` is the target's end offset. They are the
        // target's last records, so this is the target offset of the first of them.
        let first_arrived = |partition: &Resumed| partition.next_offset - partition.arrived.len() as i64;
        let mut lanes = Vec::new();
        let mut starts = BTreeMap::new();
        for (number, partition) in (0..).zip(resumed) {
            lanes.push(Lane {
                written_through: partition.arrived.last().copied(),
                // An empty target partition has had no write. If no record of the last round has arrived, the first
                // unwritten offset is `read_from`, where that round starts.
                unread_from: (partition.next_offset > 0)
                    .then(|| partition.arrived.last().map_or(partition.read_from, |last| last + 1)),
                expected: BTreeMap::new(),
                next_offset: partition.next_offset,
                queue: VecDeque::new(),
            });
            if !partition.arrived.is_empty() {
                starts.insert(TopicPartition::new(self.target.name.as_str(), number), first_arrived(partition));
            }
        }
        if starts.is_empty() {
            return Ok(lanes);
        }

        // The reader ends at the target's current end offsets.
        let mut reader = Reader::new(self.config.client.clone(), starts).await?;
        while let Some(records) = reader.next().await? {
            for record in records {
                let number = record.partition.partition as usize;
                let index = (record.offset - first_arrived(&resumed[number])) as usize;
                // A record beyond `arrived` was written after the progress was loaded, so the copy cannot continue.
                let source_offset = resumed[number].arrived.get(index).ok_or_else(|| diverged(&self.target.name))?;
                lanes[number].expected.insert(*source_offset, hash(&record));
            }
        }
        Ok(lanes)
    }

    /// Queues a record, or compares it with the target's if an earlier run has written it.
    fn enqueue(&self, lanes: &mut [Lane], record: ConsumerRecord) -> Result<(), Failure> {
        let lane = &mut lanes[record.partition.partition as usize];
        // `None` is less than any offset, so a partition without arrived records queues every record.
        if Some(record.offset) > lane.written_through {
            self.check(&record)?;
            lane.queue.push_back(record);
        // A record without an expected hash has been removed from the target since, and cannot be compared.
        } else if lane.expected.remove(&record.offset).is_some_and(|expected| expected != hash(&record)) {
            return Err(diverged(&self.target.name));
        }
        Ok(())
    }

    /// Fails for a record that cannot be written. A record that the broker rejected could be overtaken by later ones,
    /// so the known causes are found before it is sent.
    fn check(&self, record: &ConsumerRecord) -> Result<(), Failure> {
        let cause = if record.key.is_none() && self.target.is_compacted {
            let target = &self.target.name;
            format!("it has no key, and {target} is compacted; set its `cleanup.policy` to delete, and copy again")
        } else if record.headers.iter().any(|header| str::from_utf8(&header.key).is_err()) {
            "the name of a header is not UTF-8, which Kafka's producers cannot write".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::new(format!("cannot copy offset {} of {}: {cause}", record.offset, record.partition)))
    }

    /// Writes the first queued records of each partition, and returns their number.
    async fn round(&self, producer: &Producer, lanes: &mut [Lane]) -> Result<u64, Failure> {
        let mut rounds = Vec::new();
        let mut records = Vec::new();
        for (number, lane) in (0..).zip(lanes).filter(|(_, lane)| !lane.queue.is_empty()) {
            let mut round = Round::default();
            // `add` returns false when the round is full. The other records stay queued for the next one.
            let count = lane.queue.iter().take_while(|record| round.add(record.offset)).count();
            rounds.push((number, lane.next_offset, round));
            records.extend(lane.queue.drain(..count).zip(lane.next_offset..));
            lane.next_offset += count as i64;
        }
        // The round is stored before it is written, so that a later run can tell which of its records have arrived.
        self.progress.announce(&rounds).await?;

        let mut pending = Vec::new();
        for (record, target_offset) in &records {
            // The broker may reject a large record. Nothing is sent behind it until that is known.
            let may_be_too_large = size(record) > self.target.max_message_bytes;
            if may_be_too_large {
                self.settle(&mut pending).await?;
            }
            pending.push((self.send(producer, record).await?, *target_offset));
            if may_be_too_large {
                let place = format!("offset {} of {}", record.offset, record.partition);
                self.settle(&mut pending).await.map_err(|failure| failure.about(place))?;
            }
        }
        self.settle(&mut pending).await?;
        Ok(records.len() as u64)
    }

    /// Passes a record to the producer, with its own partition and timestamp. The result completes when it is
    /// acknowledged.
    async fn send(&self, producer: &Producer, record: &ConsumerRecord) -> Result<Delivery, Failure> {
        let headers = record.headers.iter();
        // `check` has rejected header names that are not UTF-8, so the default never applies.
        let headers: Vec<_> =
            headers.map(|header| (str::from_utf8(&header.key).unwrap_or_default(), header.value.as_deref())).collect();
        let copy = ProducerRecord {
            topic: &self.target.name,
            partition: Some(record.partition.partition),
            timestamp_ms: Some(record.timestamp_ms),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        };
        Ok(producer.send(copy).await?)
    }

    /// Waits for the acknowledgements, and checks that each record has the offset that its round has announced.
    async fn settle(&self, pending: &mut Vec<(Delivery, Offset)>) -> Result<(), Failure> {
        let all = async {
            for (delivery, announced) in pending.drain(..) {
                let written = delivery.await.map_err(|error| {
                    Failure::new(format!("{error}; when that is fixed, the same command continues the copy"))
                })?;
                // Another offset means that the target has records that this copy did not write. The offset is `None`
                // if the broker has reported the batch as a duplicate without one.
                if written.offset.is_some_and(|offset| offset != announced) {
                    return Err(diverged(&self.target.name));
                }
            }
            Ok(())
        };
        // `explained` shows this message only if the wait is long.
        waiting::explained("the brokers have not acknowledged the last records", all).await
    }
}

/// Warns of the records that the source has deleted since an earlier run stopped before them.
async fn warn_of_deleted<'a>(admin: &Admin, lanes: impl Iterator<Item = (&'a TopicPartition, &'a Lane)>) {
    let begun: BTreeMap<_, _> = lanes.filter_map(|(partition, lane)| Some((partition, lane.unread_from?))).collect();
    let specs = begun.keys().map(|partition| ((*partition).clone(), OffsetSpec::Earliest));
    for (partition, listed) in admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await {
        let unread = begun[&partition];
        if let Some(start) = listed.ok().and_then(|listed| listed.offset).filter(|start| *start > unread) {
            let last = start - 1;
            terminal::warn(&format!(
                "the offsets {unread} to {last} of {partition} were deleted before they were copied"
            ));
        }
    }
}

/// Whether the bytes start like the Schema Registry's wire format: a zero, and a schema id whose first byte is zero
/// too. It decides only about a warning. A big-endian `long` starts the same way, so eight bytes do not count.
fn seems_to_have_schema(bytes: &[u8]) -> bool {
    matches!(bytes, [0, 0, _, _, _, _, ..]) && bytes.len() != size_of::<i64>()
}

/// An upper bound on the size of a batch with only this record.
fn size(record: &ConsumerRecord) -> usize {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value) + HEADER_OVERHEAD);
    let bytes = length(&record.key) + length(&record.value) + headers.sum::<usize>();
    // Compression makes random data slightly larger.
    bytes + bytes / 100 + BATCH_OVERHEAD
}

/// A hash of what a copy keeps of a record, for the comparison of the source's record with the target's.
fn hash(record: &ConsumerRecord) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.timestamp_ms, &record.key, &record.value).hash(&mut hasher);
    for header in record.headers.iter() {
        (&header.key, &header.value).hash(&mut hasher);
    }
    hasher.finish()
}
