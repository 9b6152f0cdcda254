//! Reads a partition with its producers, its markers and the offsets that compaction has removed, and appends to it.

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

    fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize =
            self.headers.iter().map(|(name, value)| RECORD_OVERHEAD + name.len() + length(value)).sum();
        RECORD_OVERHEAD + 2 * length(&self.key) + length(&self.value) + headers
    }
}

pub(super) fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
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
    pub async fn open(instance: &'a Instance, admin: &'a Admin, partition: &TopicPartition) -> Result<Log<'a>, Fault> {
        let range = topics::ranges(admin, vec![partition.clone()]).await?[partition].clone();
        Ok(Log { instance, admin, partition: partition.clone(), range })
    }

    /// Waits for the transactions that were open when the log was opened.
    pub async fn await_markers(&self) -> Result<(), Fault> {
        match self.scan(self.range.start.max(self.range.end - 1)..self.range.end, |_| Ok(())).await {
            Err(Obstacle::Fault(fault)) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Visits the entries in `range`. It waits for the transactions that are open there.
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
            let late = || Fault::Retry(format!("cannot read {} within `task.timeout.ms`", self.partition));
            let fetched = response.remove(&self.partition).ok_or_else(late)?.map_err(Fault::from)?;

            let batches = fetched.batches();
            let mut records = fetched.peekable();
            let first = next;
            for batch in batches.iter().filter(|batch| batch.offsets.end > first) {
                if batch.offsets.start > next {
                    visit(Entry::Gap(batch.offsets.start.min(range.end)))?;
                }
                next = batch.offsets.end;
                if batch.offsets.start >= range.end {
                    break;
                }
                if i64::from(batch.record_count) < next - batch.offsets.start {
                    visit(Entry::Gap(next))?;
                }
                if batch.is_control {
                    visit(Entry::Marker(batch.offsets.start))?;
                }
                while let Some(record) =
                    records.next_if(|next_record| !next_record.as_ref().is_ok_and(|record| record.offset >= next))
                {
                    let record = record.map_err(Fault::from)?;
                    if record.offset < range.end {
                        visit(Entry::Record(&record, batch.producer))?;
                    }
                }
            }

            if next > first {
                progressed = Instant::now();
            } else if progressed.elapsed() < self.instance.config.task_timeout {
                sleep(POSITION_TICK).await;
            } else {
                return Err(late().into());
            }
        }
        Ok(())
    }
}

/// Returns the offset of the first record. No other producer writes to the partition meanwhile.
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
