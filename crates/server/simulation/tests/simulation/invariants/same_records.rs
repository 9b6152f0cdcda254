//! P14: the members of a settled ISR hold the same records.
//!
//! Each replica compacts by itself, so compacted logs must agree on the last value of each key instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use batch::{BatchView, Batches, DecompressionLimit, walk_records};
use storage::{Isolation, Log};
use types::{NodeId, Offset, Uuid};

use crate::history::violated;
use crate::machine::Machine;

/// What a consumer gets from one replica.
#[derive(Debug, Default, PartialEq, Eq)]
struct Content {
    /// The base offset and the CRC of each batch.
    batches: Vec<(Offset, u32)>,
    /// The offset of each key's last committed record, unless that is a tombstone.
    keys: BTreeMap<Vec<u8>, Offset>,
}

#[derive(Default)]
pub(super) struct SameRecords {
    /// The topics that are or were compacted.
    compacted: BTreeSet<Uuid>,
}

impl SameRecords {
    pub(super) fn check(&mut self, machines: &[Machine], corrupt: &BTreeSet<NodeId>) {
        let mut replicas: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for node in machines.iter().filter_map(Machine::node).filter(|node| !corrupt.contains(&node.id)) {
            for replica in node.all_partitions().into_iter().filter(|it| it.is_in_isr() && !it.is_damaged()) {
                self.compacted.extend(replica.log().options().compact.then_some(replica.topic_id()));
                replicas.entry((replica.topic_id(), replica.number())).or_default().push((node.id, replica));
            }
        }
        for ((topic_id, _), replicas) in replicas.into_iter().filter(|(_, all)| all.len() > 1) {
            // The earlier records of a tiered log are in the store, which all replicas share.
            let start = replicas.iter().map(|(_, it)| it.local_start()).max().unwrap_or(0);
            let end = replicas.iter().map(|(_, it)| it.log().last_stable_offset()).min().unwrap_or(0);
            let is_compacted = self.compacted.contains(&topic_id);
            // Compaction may have removed a record in favour of one that is not stable on all replicas yet.
            if is_compacted && replicas.iter().any(|(_, it)| it.log_end() != end) {
                continue;
            }
            let (first, partition) = &replicas[0];
            let expected = content(partition.log(), start, end, is_compacted);
            for (other, replica) in &replicas[1..] {
                let found = content(replica.log(), start, end, is_compacted);
                if found.is_some() && expected.is_some() && found != expected {
                    violated(format!("P14: {partition} has {expected:?} on broker {first}, but {found:?} on {other}"));
                }
            }
        }
    }
}

/// `None` if the disk fails.
fn content(log: &Log, mut offset: Offset, end: Offset, is_compacted: bool) -> Option<Content> {
    let (mut content, start) = (Content::default(), offset);
    while offset < end {
        let read = log.read(offset, 1 << 20, true, Isolation::LastStable).ok()?;
        let Some(slice) = read.slice else { break };
        let (bytes, mut aborted) = (slice.read().ok()?, read.aborted);
        for batch in Batches::new(&bytes).map_while(Result::ok).take_while(|it| it.base_offset() < end) {
            let is_aborted = |it: &(i64, Offset)| it.0 == batch.producer_id() && it.1 <= batch.last_offset();
            if !is_compacted {
                content.batches.push((batch.base_offset(), batch.crc()));
            } else if batch.is_control() {
                aborted.retain(|it| !is_aborted(it));
            } else if !batch.is_transactional() || !aborted.iter().any(is_aborted) {
                add_keys(&batch, start, &mut content.keys);
            }
        }
        offset = read.next_offset;
    }
    Some(content)
}

fn add_keys(batch: &BatchView<'_>, start: Offset, keys: &mut BTreeMap<Vec<u8>, Offset>) {
    let walked = walk_records(batch, DecompressionLimit::for_stored(batch.size()), |_, record, _| {
        let offset = batch.base_offset() + i64::from(record.offset_delta);
        match record.key.filter(|_| offset >= start) {
            Some(key) if record.value.is_some() => keys.insert(key.to_vec(), offset),
            Some(key) => keys.remove(key),
            None => None,
        };
        ControlFlow::<()>::Continue(())
    });
    walked.expect("a stored batch is valid");
}
