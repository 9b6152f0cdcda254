//! Sorts the unread records of a repartition topic by their [`Stamp`]s, for a *rollback*. After a restore or a
//! failover, the committed offsets are older than the topics, and the rollback removes the effects of the *later*
//! commits, which those offsets lack. The tasks will send the records of the later commits again, but not those of the
//! *earlier* ones. The two kinds are interleaved if several threads write to the partition.
//!
//! A stamp is a header that names a task and the number of its commit. Only the first record of a run has one, and it
//! applies to that producer's following records too.

use std::collections::BTreeMap;

use vltava_client::CommittedOffset;

use super::log::{Budget, Entry, Log, Record, header};
use super::{Obstacle, saved_offset};
use crate::task::Stamp;

/// Returns the unread records of the earlier commits, or `None` if there are no later ones to skip. The caller appends
/// them again, and moves the reader to the first copy. `Obstacle::Impossible` says why no exact rollback exists.
///
/// `commit` is the reader's committed offset in this partition. `committed` maps each task to the number of its last
/// commit in the restored offsets. `latest` rises to the highest commit number in the log, which the rollback's own
/// stamp must exceed. The returned records count against `budget`, which limits the rollback's memory.
pub(super) async fn unread(
    log: &Log<'_>,
    commit: &CommittedOffset,
    committed: &BTreeMap<i64, i64>,
    latest: &mut i64,
    budget: &mut Budget,
) -> Result<Option<Vec<Record>>, Obstacle> {
    let impossible = |event: &str| Obstacle::Impossible(format!("repartition topic {} {event}", log.partition));
    let offset = commit.offset;
    // The metadata has the offset that the task itself committed. A restore or a mirror may have lowered the group's.
    if saved_offset(&commit.metadata) > Some(offset.min(log.range.end)) {
        return Err(impossible("ends before the committed offset"));
    }
    if offset < log.range.start {
        return Err(impossible("was purged beyond the committed offset"));
    }

    // The epoch and the last stamp of each producer id.
    let mut last_stamps = BTreeMap::new();
    let mut earlier = Vec::new();
    let mut has_later = false;
    // The scan includes the processed records, because an unread record's stamp may be on one of them.
    log.scan(log.range.clone(), |entry| {
        let (record, (id, epoch)) = match entry {
            Entry::Record(record, producer) => (record, producer),
            // A gap is a range of missing offsets below `end`. One among the processed records does no harm, and
            // neither does a transaction marker.
            Entry::Gap(end) if end > offset => return Err(impossible("has lost unread records")),
            _ => return Ok(()),
        };
        if let Some(stamp) = header(record, Stamp::HEADER).and_then(Stamp::parse) {
            last_stamps.insert(id, (epoch, stamp));
            *latest = stamp.commit.max(*latest);
        }

        // A stamp from another epoch belongs to an earlier producer with the same id.
        let stamp = last_stamps.get(&id).filter(|(known, _)| *known == epoch).map(|(_, stamp)| stamp);
        // Whether the record is from a commit after its writer's restored one. It is `None` without a stamp of a known
        // task.
        let is_later = stamp.and_then(|stamp| Some(stamp.commit > *committed.get(&stamp.task)?));
        // The first element says whether the reader has processed the record.
        match (record.offset < offset, is_later) {
            // This can happen because a transaction's markers arrive one by one. The reader has committed a record
            // before the writer's offsets from the same transaction were visible.
            (true, Some(true)) => return Err(impossible("was read beyond the offsets of its writer")),
            (true, _) => {}
            (false, None) => return Err(impossible("has records that do not show their commit")),
            (false, Some(true)) => has_later = true,
            (false, Some(false)) => {
                let copy = Record::copy(record);
                budget.add(&copy)?;
                earlier.push(copy);
            }
        }
        Ok(())
    })
    .await?;

    // Nothing has to be skipped, so the copies are not needed.
    if !has_later {
        for record in earlier.iter() {
            budget.remove(record);
        }
    }
    Ok(has_later.then_some(earlier))
}
