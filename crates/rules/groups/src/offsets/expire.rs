//! Removes expired offsets, and groups that have neither members nor offsets (KIP-211).
//!
//! | group | an offset expires the retention after |
//! |---|---|
//! | a redrive's progress | never, because the next redrive would send finished jobs again |
//! | only commits, never had members | it was committed |
//! | empty, of any protocol | the group became empty, or it was committed, whichever came later (an administrator may have set it) |
//! | stable classic group of consumers | it was committed, if no member reads its topic now |
//! | consumer or streams group with members | it was committed, if no member reads its topic now |
//! | all others | never |
//!
//! For an offset that was committed with an expiry time, that time replaces the end of the retention. An offset with a
//! pending transactional commit (`durable.pending`) does not expire, and its group stays.
//!
//! A *decision* is the handling of one request or timeout. Its records are appended as one batch, which a `WriteBudget`
//! limits. `durable` is the state that the log describes, without the records of the current decision. A classic group
//! is *live* while it has in-memory (`soft`) state, which a group with members always has.

use std::collections::BTreeMap;

use types::{REDRIVE_GROUP_PREFIX, Str, TimestampMs};

use super::OffsetAndMetadata;
use crate::budget::WriteBudget;
use crate::classic::{ClassicGroup, GroupState};
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{GroupRecord, StoredGroup};

/// The time at which the retention of a group's offsets starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    Commit,
    Moment(TimestampMs),
    Never,
}

/// The kinds of groups, in the order in which a search for expired offsets visits them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Classic,
    Consumer,
    Streams,
}

/// The group at which an unfinished search continues.
pub(crate) type ExpiryCursor = (Stage, Str);

/// The groups of one kind that the search has not finished.
fn remaining<'a, T>(
    groups: &'a BTreeMap<Str, T>,
    stage: Stage,
    cursor: Option<&ExpiryCursor>,
) -> impl Iterator<Item = (&'a Str, &'a T)> + use<'a, T> {
    // The search has finished an earlier stage, continues this one at the cursor, or has not begun it.
    let first = match cursor {
        Some((cursor_stage, _)) if *cursor_stage > stage => None,
        Some((cursor_stage, group_id)) if *cursor_stage == stage => Some(group_id.clone()),
        _ => Some(Str::EMPTY),
    };
    first.into_iter().flat_map(move |first| groups.range(first..))
}

impl DecisionContext<'_> {
    /// Searches all groups. If the tombstones do not fit into one decision, the next one follows at once.
    pub(crate) fn remove_expired(&mut self) {
        let mut budget = WriteBudget::new(&self.soft.options);
        let resumed = self.soft.expiry_cursor.take();
        let is_done = self.expire_classic(&mut budget, resumed.as_ref())
            && self.expire_consumers(&mut budget, resumed.as_ref())
            && self.expire_streams(&mut budget, resumed.as_ref());

        let interval_ms = if is_done { self.soft.options.retention_check_interval_ms } else { 0 };
        self.soft.timers.schedule(Timer::Cleanup, self.now.after_ms(interval_ms));
    }

    /// Searches the classic groups. Returns false if the decision is full before the end.
    fn expire_classic(&mut self, budget: &mut WriteBudget, resumed: Option<&ExpiryCursor>) -> bool {
        let durable = self.durable;
        for (group_id, stored) in remaining(&durable.groups, Stage::Classic, resumed) {
            let records = self.expired_records(group_id, stored);
            let removes_group = matches!(records.last(), Some(GroupRecord::GroupMetadata { value: None, .. }));

            if !self.write_tombstones(records, budget, Stage::Classic, group_id) {
                return false;
            }
            if removes_group {
                self.drop_soft_state(group_id);
            }
        }
        true
    }

    /// Searches the groups of the consumer protocol (KIP-848). Returns false if the decision is full before the end.
    fn expire_consumers(&mut self, budget: &mut WriteBudget, resumed: Option<&ExpiryCursor>) -> bool {
        let durable = self.durable;
        for (group_id, group) in remaining(&durable.consumers, Stage::Consumer, resumed) {
            let is_read = |topic: &str| group.is_subscribed_to(topic);
            // An empty group's last target assignment was computed when its last member left.
            let since = if group.is_empty() { Since::Moment(group.target_timestamp) } else { Since::Commit };
            let (mut records, all_expired) = self.expired_offsets(group_id, since, is_read);
            // The group must be empty both before this decision (`group`) and with the changes made in it
            // (`has_consumers`).
            let removes_group = all_expired
                && !durable.pending.has_group(group_id)
                && !self.has_consumers(group_id)
                && group.is_empty();
            if removes_group {
                records.extend(self.consumer_tombstones(group_id));
            }

            if !self.write_tombstones(records, budget, Stage::Consumer, group_id) {
                return false;
            }
            if removes_group {
                // Drops the group's in-memory state, and hides the group from the rest of this decision.
                self.forget_consumer_group(group_id);
            }
        }
        true
    }

    /// The same for streams groups.
    fn expire_streams(&mut self, budget: &mut WriteBudget, resumed: Option<&ExpiryCursor>) -> bool {
        let durable = self.durable;
        for (group_id, _) in remaining(&durable.streams, Stage::Streams, resumed) {
            // The current decision may have changed or removed the group.
            let Some(group) = self.streams_group(group_id) else { continue };
            let is_read = |topic: &str| group.is_subscribed_to(topic);
            // An empty group's last target assignment was computed when its last member left.
            let since = if group.is_empty() { Since::Moment(group.target_timestamp) } else { Since::Commit };
            let (mut records, all_expired) = self.expired_offsets(group_id, since, is_read);
            let removes_group = all_expired && group.is_empty() && !durable.pending.has_group(group_id);
            if removes_group {
                records.extend(self.streams_tombstones(group_id));
            }

            if !self.write_tombstones(records, budget, Stage::Streams, group_id) {
                return false;
            }
            if removes_group {
                self.forget_streams_group(group_id);
            }
        }
        true
    }

    /// Writes as many of a group's tombstones as the budget admits. If some remain, it returns false, and the next
    /// search continues at this group.
    fn write_tombstones(
        &mut self,
        records: Vec<GroupRecord>,
        budget: &mut WriteBudget,
        stage: Stage,
        group_id: &Str,
    ) -> bool {
        for record in records {
            if !budget.admits(&record) {
                self.soft.expiry_cursor = Some((stage, group_id.clone()));
                return false;
            }
            self.out.records.push(record);
        }
        true
    }

    /// The tombstones for a group's expired offsets, followed by the group's own if nothing remains.
    fn expired_records(&self, group_id: &Str, stored: &StoredGroup) -> Vec<GroupRecord> {
        let live = self.soft.groups.get(group_id.as_str());
        let since = match live {
            Some(group) => since_of_live(group),
            None => since_of_stored(stored),
        };
        let committed = self.durable.offsets.group(group_id).into_iter().flatten().map(|(topic, _)| topic);
        // The topics with offsets to which a member subscribes. If a subscription cannot be parsed, that is all of
        // them.
        let read = live.map(|group| group.read_among(committed)).unwrap_or_default();
        let is_read = |topic: &str| read.contains(topic.as_bytes());

        let (mut records, all_expired) = self.expired_offsets(group_id, since, is_read);
        // An idle group has no members, and no client that has received an id and is about to join.
        if all_expired && !self.durable.pending.has_group(group_id) && live.is_none_or(ClassicGroup::is_idle) {
            records.push(GroupRecord::group_tombstone(group_id));
        }
        records
    }

    /// The tombstones for a group's expired offsets, and whether those are all its offsets.
    fn expired_offsets(
        &self,
        group_id: &Str,
        since: Since,
        is_read: impl Fn(&str) -> bool,
    ) -> (Vec<GroupRecord>, bool) {
        let since = if group_id.starts_with(REDRIVE_GROUP_PREFIX) { Since::Never } else { since };
        let mut records = Vec::new();
        let mut all_expired = true;
        for (topic, partitions) in self.durable.offsets.group(group_id).into_iter().flatten() {
            let is_read = is_read(topic);
            for (&partition, offset) in partitions {
                if !is_read
                    && self.is_expired(offset, since)
                    && !self.durable.pending.is_open(group_id, topic, partition)
                {
                    records.push(GroupRecord::offset_tombstone(group_id, topic, partition));
                } else {
                    all_expired = false;
                }
            }
        }
        (records, all_expired)
    }

    fn is_expired(&self, offset: &OffsetAndMetadata, since: Since) -> bool {
        let now_ms = self.now.wall_ms;
        let start_ms = match since {
            Since::Never => return false,
            Since::Commit => offset.commit_timestamp,
            Since::Moment(at) => at.max(offset.commit_timestamp),
        };
        match offset.expire_timestamp {
            Some(at) => now_ms >= at,
            None => now_ms.saturating_sub(start_ms) >= self.soft.options.offsets_retention_ms,
        }
    }
}

/// When the retention starts for a classic group with in-memory state.
fn since_of_live(group: &ClassicGroup) -> Since {
    // A group without a protocol type has never had members.
    if group.protocol_type.is_none() {
        return Since::Commit;
    }
    match group.state() {
        GroupState::Empty => group.state_timestamp().map_or(Since::Commit, Since::Moment),
        GroupState::Stable if group.uses_consumer_protocol() => Since::Commit,
        // During a rebalance, or with another protocol type, it is not known which topics the group reads.
        _ => Since::Never,
    }
}

/// The same for a classic group without in-memory state, which is empty.
fn since_of_stored(stored: &StoredGroup) -> Since {
    match (&stored.protocol_type, stored.state_timestamp) {
        (Some(_), Some(at)) => Since::Moment(at),
        // The group has never had members, or its record is too old to have a timestamp.
        _ => Since::Commit,
    }
}
