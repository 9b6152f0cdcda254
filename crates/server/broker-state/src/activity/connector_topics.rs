//! The topics that connectors use, from the partitions of Connect's status topics that this broker leads.
//!
//! A worker, also one of Apache Kafka, writes the key `status-topic-TOPIC:connector-NAME` when a connector first writes or
//! reads a topic, and a tombstone when the connector is deleted (KIP-558). The key stays while the connector is stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use batch::{Batches, Records};
use parking_lot::Mutex;
use replicas::partition::Partition;
use types::{Offset, TimestampMs};

use super::PartitionId;

const READ_BYTES: u32 = 1 << 20;
/// The reads of one call. The next call continues from there.
const MAX_READS: usize = 64;
/// The names of all partitions.
const MAX_NAME_BYTES: usize = 16 << 20;
/// About the memory of a pair without its names.
const PAIR_BYTES: usize = 96;
/// Compaction removes tombstones after a while, so a partition is read from its start again after such a pause.
const MAX_PAUSE_MS: TimestampMs = 3_600_000;

/// Whether a compacted topic with this name is usually Connect's status topic.
pub fn is_status_topic(name: &str) -> bool {
    let has = |wanted: &[&str]| name.split(['-', '_', '.']).any(|word| wanted.contains(&word));
    has(&["connect"]) && has(&["status", "statuses"])
}

#[derive(Debug, Default)]
pub struct ConnectorTopics(Mutex<BTreeMap<PartitionId, Scan>>);

#[derive(Debug, Default)]
struct Scan {
    next_offset: Offset,
    read_ms: TimestampMs,
    /// Topics with their connectors.
    pairs: BTreeSet<(String, String)>,
    bytes: usize,
}

impl ConnectorTopics {
    /// Reads what is new in these partitions, and visits each topic with a connector. Returns whether these are all. Waits
    /// for the disk.
    pub fn for_each(&self, led: &[Arc<Partition>], now_ms: TimestampMs, visit: &mut dyn FnMut(&str, &str)) -> bool {
        let mut scans = self.0.lock();
        let mut earlier = std::mem::take(&mut *scans);
        let mut reads_left = MAX_READS;
        let mut bytes_left = MAX_NAME_BYTES;
        let mut is_complete = true;

        for partition in led {
            let id = (partition.topic_id(), partition.number());
            let end = partition.high_watermark();
            let kept = earlier.remove(&id).filter(|it| now_ms - it.read_ms < MAX_PAUSE_MS && it.next_offset <= end);
            let mut scan = kept.unwrap_or_default();
            scan.next_offset = scan.next_offset.max(partition.log_start());
            scan.read_ms = now_ms;

            while scan.next_offset < end && reads_left > 0 && scan.bytes < bytes_left {
                reads_left -= 1;
                if scan.read(partition, end).is_none() {
                    break;
                }
            }
            is_complete &= scan.next_offset >= end;
            bytes_left = bytes_left.saturating_sub(scan.bytes);
            scan.pairs.iter().for_each(|(topic, connector)| visit(topic, connector));
            scans.insert(id, scan);
        }
        is_complete
    }
}

impl Scan {
    /// `None` if the log cannot be read.
    fn read(&mut self, partition: &Partition, end: Offset) -> Option<()> {
        let Some(slice) = partition.read_own(self.next_offset, READ_BYTES).ok()? else {
            // Compaction has removed the rest.
            self.next_offset = end;
            return Some(());
        };
        let bytes = slice.read().ok()?;
        let start = self.next_offset;

        // The last batch of a read can be incomplete.
        for batch in Batches::stored(&bytes).map_while(Result::ok).take_while(|it| it.header().base_offset() < end) {
            for record in Records::new(&bytes.slice_ref(batch.bytes())).ok()? {
                let record = record.ok()?;
                self.apply(record.key.as_deref().unwrap_or_default(), record.value.is_some());
            }
            self.next_offset = batch.header().next_offset();
        }
        (self.next_offset > start).then_some(())
    }

    fn apply(&mut self, key: &[u8], is_present: bool) {
        let names = str::from_utf8(key).ok().and_then(|key| key.strip_prefix("status-topic-"));
        let Some((topic, connector)) = names.and_then(|names| names.split_once(":connector-")) else { return };
        let pair = (topic.to_owned(), connector.to_owned());
        let bytes = PAIR_BYTES + key.len();

        if is_present {
            self.bytes += if self.pairs.insert(pair) { bytes } else { 0 };
        } else if self.pairs.remove(&pair) {
            self.bytes -= bytes;
        }
    }
}
