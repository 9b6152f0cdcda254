//! The backup takes a group's offsets only when the bucket has what was written before them to the group's changelogs,
//! repartition topics or dead letter topic. After a restore, the group would otherwise skip input whose results are
//! lost.

use std::collections::BTreeSet;
use std::time::Duration;

use groups::GroupRecord;
use metadata::state::topics_of_group;
use replica_manager::partition::{Diskless, Partition};
use tokio::time::Instant;
use types::{NO_OFFSET, Offset, Str, TimestampMs};
use wire::list_offsets_request;
use wire::tags::StoredEndField;

use super::{Failure, OWNER_LEASE, Wal, is_diskless, objects};

/// The timestamp with which ListOffsets requests the end of a log.
const LATEST: TimestampMs = -1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The offsets of a partition's leader.
#[derive(Clone, Copy)]
struct Ends {
    /// The log end offset.
    log: Offset,
    /// The last stable offset.
    stable: Offset,
    /// The bucket has all records below this offset; -1 if the leader knows none.
    stored: Offset,
}

impl Ends {
    /// For a leader that does not upload, or that runs an earlier version.
    const NOTHING_TO_AWAIT: Ends = Ends { log: 0, stable: Offset::MAX, stored: Offset::MAX };

    /// `None` unless the topic is diskless, which means that its newest records are uploaded too.
    fn of(partition: &Partition) -> Option<Ends> {
        let diskless = Diskless::of(partition);
        diskless.is_on().then(|| Ends {
            stable: partition.log().last_stable_offset(),
            stored: diskless.stored_end().unwrap_or(NO_OFFSET),
            log: partition.log_end(),
        })
    }
}

/// How far the bucket reaches, for a leader's response to ListOffsets.
pub fn stored_end(partition: &Partition) -> Option<StoredEndField> {
    Ends::of(partition).map(|ends| StoredEndField { stable: ends.stable, stored: ends.stored })
}

fn group_of(record: &GroupRecord) -> Option<&Str> {
    match record {
        GroupRecord::OffsetCommit { key, .. } => Some(&key.group),
        GroupRecord::Share(share) => Some(share.group_id()),
        _ => None,
    }
}

impl Wal {
    /// Prepares `records`, which are those of partition `number` of `__consumer_offsets`, for the backup in the object
    /// store (the bucket). For each group, it waits until the bucket has what the group's topics have now.
    ///
    /// A group that misses the deadline is *held*: its records are replaced by those of its last backup. The result is
    /// then `Ok(Some(..))` with an error that names such a group. The records can still be written, but the backup must
    /// be repeated. `Err` means that the last backup could not be read.
    pub(super) async fn hold_offsets(
        &self,
        number: i32,
        records: &mut Vec<GroupRecord>,
        deadline: Instant,
    ) -> Result<Option<Failure>, Failure> {
        // `announced` returns the offset and the image of the last published metadata.
        let image = self.logs.cluster.announced().1;
        let ids: BTreeSet<Str> = records.iter().filter_map(group_of).cloned().collect();
        let mut held = BTreeSet::new();
        let mut failure = None;

        for id in ids {
            // These are the group's changelogs, repartition topics and dead letter topic. Only a diskless topic uploads
            // its newest records, so a wait for any other would not end. `is_diskless` takes a partition, and every
            // topic has a partition 0.
            let names = topics_of_group(&image, &id);
            let topics =
                names.iter().filter_map(|name| image.topic(name)).filter(|topic| is_diskless(&image, (topic.id, 0)));
            let keys: Vec<(Str, i32)> =
                topics.flat_map(|topic| topic.partitions.keys().map(|number| (topic.name.clone(), *number))).collect();
            let waits: Vec<_> = keys.iter().map(|key| self.await_stored(key, deadline)).collect();
            if let Some(index) = tasks::join_all(waits).await.iter().position(|is_stored| !is_stored) {
                let (topic, partition) = &keys[index];
                failure = Some(Failure::Local(format!(
                    "the offsets of group {id} wait for the upload of {topic}-{partition}, or for a transaction in it"
                )));
                held.insert(id);
            }
        }

        if !held.is_empty() {
            let is_held = |record: &GroupRecord| group_of(record).is_some_and(|id| held.contains(id));
            // The backup's objects are named after the incarnation, a number that rises whenever a cluster is restored
            // from the bucket or claims it. The call fails unless this cluster was seen to own the bucket within the
            // last `OWNER_LEASE`.
            let stored = objects::read_offsets(&self.store, self.incarnation(OWNER_LEASE).await?, number).await?;
            // A share group without an earlier backup keeps its new records. Without any start offsets, it would skip
            // its backlog.
            let known: BTreeSet<Str> = stored.iter().filter_map(group_of).cloned().collect();
            let is_new_share =
                |record: &GroupRecord| matches!(record, GroupRecord::Share(share) if !known.contains(share.group_id()));
            records.retain(|record| !is_held(record) || is_new_share(record));
            records.extend(stored.into_iter().filter(is_held));
        }
        Ok(failure)
    }

    /// Waits until the bucket has what a partition has now. Returns false at the deadline.
    /// The marker of a committed transaction can follow its offsets, so the open transactions must end first.
    async fn await_stored(&self, key: &(Str, i32), deadline: Instant) -> bool {
        // `written` is the first log end that is seen. `decided` is the log end when all transactions before `written`
        // have ended, so it includes their markers. Both are capped at the present log end, because a new leader's log
        // can be shorter.
        let mut written = None;
        let mut decided = None;
        loop {
            if let Some(ends) = self.ends_of(key).await {
                if ends.stable >= ends.log.min(*written.get_or_insert(ends.log)) {
                    decided.get_or_insert(ends.log);
                }
                if decided.is_some_and(|end: Offset| ends.stored >= end.min(ends.log)) {
                    return true;
                }
            }
            if tasks::now() >= deadline {
                return false;
            }
            tasks::sleep(POLL_INTERVAL).await;
        }
    }

    /// The offsets of the partition's leader; `None` if it has none, or the request fails.
    async fn ends_of(&self, (topic, number): &(Str, i32)) -> Option<Ends> {
        let leader = self.logs.cluster.image().leader_of(topic, *number)?;
        if leader == self.logs.node {
            let partition =
                self.logs.partitions.topic(topic)?.partition(*number).filter(|replica| replica.is_leader())?;
            return Some(Ends::of(&partition).unwrap_or(Ends::NOTHING_TO_AWAIT));
        }
        let mut wanted =
            list_offsets_request::Partition { partition_index: *number, timestamp: LATEST, ..Default::default() };
        // This tagged field makes a Vltava leader of a diskless topic add its last stable offset and its stored end.
        wanted.set_wants_stored_end(true);
        let found = self.remote.list_offset(leader, self.logs.node, topic, wanted).await.ok()?;
        if !found.has_stored_end() {
            return Some(Ends::NOTHING_TO_AWAIT);
        }
        found.stored_end().map(|ends| Ends { stable: ends.stable, stored: ends.stored, log: found.offset })
    }
}
