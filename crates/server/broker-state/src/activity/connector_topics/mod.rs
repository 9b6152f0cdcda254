//! The topics that connectors use, from the partitions of Connect's status and config topics that this broker leads.
//!
//! Those topics can have any name. So each compacted partition is read, until its first records show that it is not
//! Connect's.

mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::{Batches, Records};
use metadata::ClusterImage;
use metadata::state::StateTopic;
use parking_lot::Mutex;
use replica_manager::partition::Partition;
use types::{Offset, TimestampMs, Uuid};

use self::state::{ConnectState, is_of_connect, state_of};
use super::PartitionId;

/// The size of a read in a partition that is known to be Connect's.
const READ_BYTES: u32 = 1 << 20;
/// The size of a read in any other partition.
const PROBE_BYTES: u32 = 4 << 10;
/// What one call reads. The next call continues from there.
const MAX_READ_BYTES: usize = 64 << 20;
/// The memory of all partitions.
const MAX_STATE_BYTES: usize = 16 << 20;
/// A partition that starts with this many other values is not Connect's.
const MAX_FOREIGN_VALUES: usize = 64;
/// Compaction removes tombstones after a while, so a partition is read from its start again after such a pause.
const MAX_PAUSE_MS: TimestampMs = 3_600_000;

#[derive(Debug, Default)]
pub struct ConnectorTopics(Mutex<BTreeMap<PartitionId, Scan>>);

/// What one call has found, beside the topics.
#[derive(Debug, Default)]
pub struct Scanned {
    /// Whether each partition has been read to its high watermark, or has turned out not to be Connect's.
    pub is_complete: bool,
    /// The status topics that have a connector's status, each with whether a worker has recorded a topic in it.
    pub status_topics: BTreeMap<Uuid, bool>,
    /// Whether a connector may use topics that its configuration does not name.
    pub needs_tracking: bool,
}

#[derive(Debug, Default)]
struct Scan {
    /// `None` until one of Connect's records has been read.
    state: Option<ConnectState>,
    /// The other values before that record.
    foreign_values: usize,
    /// Whether its records have shown the topic to hold Connect's configs or offsets.
    holds: Option<StateTopic>,
    next_offset: Offset,
    read_ms: TimestampMs,
}

impl ConnectorTopics {
    /// Reads what is new in `led`, the compacted partitions that this broker leads, and calls `visit` with each topic
    /// and a connector that uses it. Waits for the disk.
    pub fn for_each(
        &self,
        led: &[Arc<Partition>],
        image: &ClusterImage,
        now_ms: TimestampMs,
        visit: &mut dyn FnMut(&str, &str),
    ) -> Scanned {
        let mut scans = self.0.lock();
        // Only the scans of `led` are put back, so those of other partitions are dropped.
        let mut earlier = std::mem::take(&mut *scans);
        let mut read_bytes = 0;
        // The partitions share this memory. A scan whose state exceeds the rest stays incomplete.
        let mut bytes_left = MAX_STATE_BYTES;
        let mut scanned = Scanned { is_complete: true, ..Scanned::default() };

        for partition in led {
            let id = (partition.topic_id(), partition.number());
            // A new leader's high watermark may be too low at first (KIP-207), so reaching it does not complete a scan.
            let knows_end = partition.knows_high_watermark();
            let end = partition.high_watermark();

            // A scan starts again after a long pause, or if the high watermark is below its position. A partition that
            // has turned out not to be Connect's is not read again.
            let is_current =
                |scan: &Scan| scan.is_foreign() || (now_ms - scan.read_ms < MAX_PAUSE_MS && scan.next_offset <= end);
            let mut scan = earlier.remove(&id).filter(is_current).unwrap_or_default();
            // `local_start` is the first offset on this replica's disk.
            scan.next_offset = scan.next_offset.max(partition.local_start());
            scan.read_ms = now_ms;

            while !scan.is_foreign() && scan.next_offset < end && read_bytes < MAX_READ_BYTES {
                // After a failed read the scan stays incomplete, and the next call continues it.
                let Some(bytes) = scan.read(partition, end, bytes_left) else { break };
                // A read counts at least as a probe, so that the limit also bounds the number of reads.
                read_bytes += bytes.max(PROBE_BYTES as usize);
            }
            scanned.is_complete &= scan.is_foreign() || (knows_end && scan.next_offset >= end);

            if let Some(state) = &scan.state {
                // The cluster's topic names are needed for connectors that select their topics by a prefix or a
                // pattern.
                state.for_each(&mut image.topic_names().map(|name| name.as_str()), visit);
                // `is_tracked` says whether a worker has recorded a topic that a connector uses (KIP-558). It is `None`
                // if the partition has no connector's status.
                if let Some(is_tracked) = state.is_tracked() {
                    *scanned.status_topics.entry(id.0).or_default() |= is_tracked;
                }
                scanned.needs_tracking |= state.needs_tracking();
                bytes_left = bytes_left.saturating_sub(state.bytes());
            }
            scans.insert(id, scan);
        }
        scanned
    }

    /// Reads the start of a compacted partition, and returns which of Connect's state it holds. `Some(None)` means that
    /// it holds neither Connect's configs nor its offsets. `None` means that it cannot be read, or has no value that
    /// decides this yet. Waits for the disk.
    pub fn recognize(partition: &Partition) -> Option<Option<StateTopic>> {
        let mut scan = Scan { next_offset: partition.local_start(), ..Scan::default() };
        let end = partition.high_watermark();
        for _ in 0..MAX_FOREIGN_VALUES {
            if scan.next_offset >= end {
                break;
            }
            scan.read(partition, end, MAX_STATE_BYTES)?;
            if scan.state.is_some() || scan.foreign_values > 0 {
                return Some(scan.holds);
            }
        }
        // If records remain, all reads have found only tombstones. So many in a row are taken as not Connect's.
        (scan.next_offset < end).then_some(None)
    }

    /// The connectors in a config topic that are neither paused nor stopped, as of the last [`Self::for_each`].
    pub fn started_connectors(&self, topic: Uuid) -> Vec<String> {
        let scans = self.0.lock();
        // Connect's config topic has a single partition.
        let state = scans.get(&(topic, 0)).and_then(|scan| scan.state.as_ref());
        state.map(ConnectState::started_connectors).unwrap_or_default()
    }
}

impl Scan {
    /// Whether the partition has turned out not to be Connect's.
    fn is_foreign(&self) -> bool {
        self.foreign_values >= MAX_FOREIGN_VALUES
    }

    /// Reads once from `next_offset` and applies the records. Returns the number of bytes read, or `None` if the log
    /// cannot be read, the read makes no progress, or the state exceeds `max_state_bytes`.
    fn read(&mut self, partition: &Partition, end: Offset, max_state_bytes: usize) -> Option<usize> {
        let max_bytes = if self.state.is_some() { READ_BYTES } else { PROBE_BYTES };
        // `read_own` also returns records beyond the high watermark, so the loop below stops at `end`.
        let Some(slice) = partition.read_own(self.next_offset, max_bytes).ok()? else {
            // Compaction has removed the rest.
            self.next_offset = end;
            return Some(0);
        };
        let bytes = slice.read().ok()?;
        let start = self.next_offset;

        // The last batch of a read can be incomplete.
        for batch in
            Batches::stored(&bytes).map_while(Result::ok).take_while(|batch| batch.header().base_offset() < end)
        {
            for record in Records::new(&bytes.slice_ref(batch.bytes())).ok()? {
                let record = record.ok()?;
                let key = str::from_utf8(record.key.as_deref().unwrap_or_default()).unwrap_or_default();
                self.apply(key, record.value.as_deref());

                if self.is_foreign() {
                    return Some(bytes.len());
                }
                if self.state.as_ref().is_some_and(|state| state.bytes() > max_state_bytes) {
                    return None;
                }
            }
            self.next_offset = batch.header().next_offset();
        }
        (self.next_offset > start).then_some(bytes.len())
    }

    /// Applies one record, whose value is `None` for a tombstone. The first record of a Connect worker creates the
    /// state. A record of an offset topic sets `holds`, but counts as foreign, because it names no topic in use.
    fn apply(&mut self, key: &str, value: Option<&[u8]>) {
        if self.holds.is_none() && self.state.is_none() {
            self.holds = value.and_then(|value| state_of(key, value));
        }
        match (&mut self.state, value) {
            (Some(state), _) => state.apply(key, value),
            (None, Some(json)) if is_of_connect(key, json) => {
                self.state.insert(ConnectState::default()).apply(key, value)
            }
            // A tombstone does not show who has written it, so it does not count.
            (None, _) => self.foreign_values += usize::from(value.is_some()),
        }
    }
}
