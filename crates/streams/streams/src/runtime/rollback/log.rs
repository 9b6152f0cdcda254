//! Reads a partition with its producers, its markers and the offsets that compaction has removed, and appends to it.
//!
//! A *rollback* returns an application's internal topics to its committed offsets, after a restore or a failover.
//! An `Obstacle` is a reason why no rollback can be planned. It can wrap a `Fault`, the runtime's general error.

use std::ops::Range;

use tokio::time::{Instant, sleep};
use vltava_client::{ConsumerRecord, IsolationLevel, ProducerRecord, TopicPartition};

use super::Obstacle;
use crate::runtime::clients::{Admin, Producer};
use crate::runtime::error::Fault;
use crate::runtime::hosted::POSITION_TICK;
use crate::runtime::instance::Instance;
use crate::runtime::topics;
use crate::store::REWIND_HEADER;
use crate::task::Stamp;

const FETCH_BYTES: usize = 4 << 20;
/// The memory of the records that a rollback writes.
const MAX_BYTES: usize = 512 << 20;
/// The estimated memory of a record without its bytes.
const RECORD_OVERHEAD: usize = 192;

/// A record that owns its bytes. A [`ConsumerRecord`] would keep its whole fetch response in memory.
pub(super) struct Record {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub timestamp: i64,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Record {
    /// Leaves out the headers that describe the original's place in the log.
    /// Those are the stamp, which names the commit that wrote it, and the store's time from an earlier rollback.
    pub fn copy(record: &ConsumerRecord) -> Record {
        let headers = record.headers.iter().filter(|header| header.key != Stamp::HEADER && header.key != REWIND_HEADER);
        let headers = headers
            .map(|header| (String::from_utf8_lossy(&header.key).into_owned(), header.value.as_deref().map(Vec::from)));
        Record {
            key: record.key.as_deref().map(Vec::from),
            value: record.value.as_deref().map(Vec::from),
            timestamp: record.timestamp_ms,
            headers: headers.collect(),
        }
    }

    /// The estimated memory. The key counts twice, because the rows of a changelog are also indexed by a copy of it.
    fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize =
            self.headers.iter().map(|(name, value)| RECORD_OVERHEAD + name.len() + length(value)).sum();
        RECORD_OVERHEAD + 2 * length(&self.key) + length(&self.value) + headers
    }
}

/// The value of the last header with this name.
pub(super) fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// Counts a record that the rollback keeps in memory, and fails if all of them exceed `MAX_BYTES`.
    pub fn add(&mut self, record: &Record) -> Result<(), Obstacle> {
        self.0 += record.bytes();
        if self.0 > MAX_BYTES {
            return Err(Obstacle::Impossible(format!("the records to write need more than {} MiB", MAX_BYTES >> 20)));
        }
        Ok(())
    }

    pub fn remove(&mut self, record: &Record) {
        self.0 -= record.bytes();
    }
}

pub(super) enum Entry<'a> {
    /// A committed record, with the id and the epoch of its producer.
    Record(&'a ConsumerRecord, (i64, i16)),
    /// The offset of a transaction marker.
    Marker(i64),
    /// Records or markers are missing, all of them before this offset.
    Gap(i64),
}

pub(super) struct Log<'a> {
    instance: &'a Instance,
    admin: &'a Admin,
    pub partition: TopicPartition,
    pub range: Range<i64>,
}

impl<'a> Log<'a> {
    /// Notes the partition's current log start offset and high watermark.
    pub async fn open(instance: &'a Instance, admin: &'a Admin, partition: &TopicPartition) -> Result<Log<'a>, Fault> {
        let range = topics::ranges(admin, vec![partition.clone()]).await?[partition].clone();
        Ok(Log { instance, admin, partition: partition.clone(), range })
    }

    /// Waits for the transactions that were open when the log was opened.
    pub async fn await_markers(&self) -> Result<(), Fault> {
        // A `read_committed` fetch returns the last offset only when every transaction before it has ended.
        match self.scan(self.range.start.max(self.range.end - 1)..self.range.end, |_| Ok(())).await {
            Err(Obstacle::Fault(fault)) => Err(fault),
            // The visitor never fails, so the scan returns no other obstacle.
            _ => Ok(()),
        }
    }

    /// Visits the entries in `range`. It waits for the transactions that are open there.
    /// The scan ends at the first error of `visit`, and fails after `task.timeout.ms` without progress.
    pub async fn scan(
        &self,
        range: Range<i64>,
        mut visit: impl FnMut(Entry<'_>) -> Result<(), Obstacle>,
    ) -> Result<(), Obstacle> {
        let mut next = range.start;
        let mut progressed = Instant::now();
        while next < range.end {
            let request = [(self.partition.clone(), next)];
            let mut response = self.admin.fetch_records(&request, FETCH_BYTES, IsolationLevel::ReadCommitted).await;
            let timed_out = || Fault::Retry(format!("cannot read {} within `task.timeout.ms`", self.partition));
            let fetched = response.remove(&self.partition).ok_or_else(timed_out)?.map_err(Fault::from)?;

            // The batches show gaps, markers and producers. The records are only those of committed transactions.
            let batches = fetched.batches();
            let mut records = fetched.peekable();
            let fetch_offset = next;
            // `next` is the first offset that has not been visited. A batch that starts after it shows that whole
            // batches are missing.
            for batch in batches.iter().filter(|batch| batch.offsets.end > fetch_offset) {
                if batch.offsets.start > next {
                    visit(Entry::Gap(batch.offsets.start.min(range.end)))?;
                }
                next = batch.offsets.end;
                if batch.offsets.start >= range.end {
                    break;
                }
                // Compaction has removed records from within this batch. The gap is reported at the batch's end.
                if i64::from(batch.record_count) < next - batch.offsets.start {
                    visit(Entry::Gap(next))?;
                }
                if batch.is_control {
                    visit(Entry::Marker(batch.offsets.start))?;
                }
                // Take the records of this batch. An error is taken too, so that it ends the scan.
                while let Some(record) =
                    records.next_if(|next_record| !next_record.as_ref().is_ok_and(|record| record.offset >= next))
                {
                    let record = record.map_err(Fault::from)?;
                    if record.offset < range.end {
                        visit(Entry::Record(&record, batch.producer))?;
                    }
                }
            }

            // A fetch without progress has met an open transaction. `fetch_records` does not wait for records, so this
            // sleeps before the next attempt.
            if next > fetch_offset {
                progressed = Instant::now();
            } else if progressed.elapsed() < self.instance.config.task_timeout {
                sleep(POSITION_TICK).await;
            } else {
                return Err(timed_out().into());
            }
        }
        Ok(())
    }
}

/// Appends records, waits for their acknowledgement, and returns the offset of the first one. No other producer writes
/// to the partition meanwhile, so that offset follows from the last one.
pub(super) async fn append(producer: &Producer, partition: &TopicPartition, records: &[Record]) -> Result<i64, Fault> {
    let mut headers = Vec::new();
    for record in records {
        headers.push(Vec::from_iter(record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()))));
    }
    let borrowed = records.iter().zip(&headers).map(|(record, headers)| ProducerRecord {
        topic: &partition.topic,
        partition: Some(partition.partition),
        timestamp_ms: Some(record.timestamp),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers,
    });
    let borrowed: Vec<_> = borrowed.collect();
    let last = producer.send_all(&borrowed).await?.written().await?.and_then(|metadata| metadata.offset);
    let last = last.ok_or_else(|| Fault::Retry(format!("the response for {partition} has no offset")))?;
    Ok(last + 1 - records.len() as i64)
}
