//! `GroupCoordinator`, the ledger of one partition of `__consumer_offsets`, and `DecisionContext`, the context of one
//! decision.
//!
//! A *decision* handles one command or the timers that are due. It reads the durable state, changes the *soft* state,
//! which is only in memory, and returns records and responses. The durable state changes only when `apply` gets those
//! records. A `Ticket` identifies a request for its response, which may come in a later decision.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::{Ledger, Now, Ticket};
use types::{ErrorCode, Str};

use crate::budget::WriteBudget;
use crate::classic::{ClassicGroup, GroupContext};
use crate::consumer::{ConsumerEntry, ConsumerGroup, ConsumerRecord};
use crate::offsets::{OffsetAndMetadata, Offsets, PendingOffsets};
use crate::share::{ShareGroup, ShareRecord};
use crate::streams::{StreamsGroup, StreamsRecord};
use crate::timers::Timer;
use crate::{Answer, Command, Decision, GroupOptions, GroupRecord, Soft, StoredGroup, Timeout};

/// The approximate memory of a group that has only a name.
const GROUP_BYTES: usize = 512;

/// The ledger of one partition of the offsets topic: a replicated state machine with the groups and offsets in its log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupCoordinator {
    /// Classic groups, including those that only commit offsets.
    pub(crate) groups: BTreeMap<Str, StoredGroup>,
    /// Groups of the consumer protocol. No id is in both maps.
    pub(crate) consumers: BTreeMap<Str, ConsumerGroup>,
    /// Streams groups. Their ids are in neither of the other maps.
    pub(crate) streams: BTreeMap<Str, StreamsGroup>,
    /// Share groups. Their ids are in none of the other maps.
    pub(crate) shares: BTreeMap<Str, ShareGroup>,
    pub(crate) offsets: Offsets,
    /// The offsets of open transactions.
    pub(crate) pending: PendingOffsets,
    /// The approximate memory of the groups' names.
    name_bytes: usize,
    /// The approximate memory of the consumer, streams and share groups.
    consumer_bytes: usize,
    /// The number of records applied so far. It shows which of two offsets came later in the log.
    applied: u64,
}

impl GroupCoordinator {
    /// The soft state of a coordinator that starts now. Stored members get a new session, and a group with more members
    /// than `group.max.size` rebalances.
    pub fn resume(&self, options: GroupOptions, now: Now) -> Soft {
        let mut soft = Soft::new(options, now);
        // The steps below write no records, and no request waits yet, so the context's output is not needed.
        let mut context = DecisionContext::begin(self, &mut soft, now);
        for (id, stored) in &self.groups {
            if !stored.members.is_empty() {
                context.open_group(id).resume();
            }
        }
        for (id, group) in &self.consumers {
            context.resume_consumers(id, group);
        }
        for (id, group) in &self.streams {
            context.resume_streams(id, group);
        }
        for (id, group) in &self.shares {
            context.resume_share(id, group);
        }
        soft
    }

    /// A group as it was last persisted.
    pub fn group(&self, group_id: &str) -> Option<&StoredGroup> {
        self.groups.get(group_id)
    }

    /// A group of the consumer protocol.
    pub fn consumer_group(&self, group_id: &str) -> Option<&ConsumerGroup> {
        self.consumers.get(group_id)
    }

    /// A streams group.
    pub fn streams_group(&self, group_id: &str) -> Option<&StreamsGroup> {
        self.streams.get(group_id)
    }

    /// A share group.
    pub fn share_group(&self, group_id: &str) -> Option<&ShareGroup> {
        self.shares.get(group_id)
    }

    /// How many groups there are.
    pub fn group_count(&self) -> usize {
        self.groups.len() + self.consumers.len() + self.streams.len() + self.shares.len()
    }

    /// The approximate memory of the offsets and of all group names.
    fn offset_bytes(&self) -> usize {
        self.name_bytes + self.offsets.bytes() + self.pending.bytes()
    }

    /// Publishes this coordinator's group count and memory use to the node's other coordinators. Its next decision does
    /// so too, but may be far away.
    pub fn share_usage(&self, soft: &mut Soft) {
        soft.own_groups.set(self.group_count());
        soft.consumer_bytes.set(self.consumer_bytes);
        soft.offset_bytes.set(self.offset_bytes());
    }

    /// The committed offset of a partition.
    pub fn offset(&self, group_id: &str, topic: &str, partition: i32) -> Option<&OffsetAndMetadata> {
        self.offsets.get(group_id, topic, partition)
    }

    /// All committed offsets, as the records that set them.
    pub fn offset_records(&self) -> Vec<GroupRecord> {
        let offsets = self.offsets.iter();
        offsets.map(|(group, topic, partition, offset)| GroupRecord::offset(group, topic, partition, offset)).collect()
    }
}

impl Ledger for GroupCoordinator {
    type Record = GroupRecord;
    type Command = Command;
    type Answer = Answer;
    type Soft = Soft;

    fn decide(&self, soft: &mut Soft, now: Now, ticket: Ticket, command: Command) -> Decision {
        let mut context = DecisionContext::begin(self, soft, now);
        match command {
            Command::Join(command) => context.join(ticket, command),
            Command::Sync(command) => context.sync(ticket, command),
            Command::Heartbeat(command) => context.heartbeat(ticket, command),
            // Another request waits on the connection behind the delayed heartbeat whose ticket is `held`. The member's
            // protocol is not known here, so both are tried. Each call does nothing unless it finds that heartbeat.
            Command::ReleaseHeartbeat { group_id, member_id, held } => {
                context.release_heartbeat(&group_id, &member_id, held);
                context.release_held_consumer(&group_id, &member_id, held);
                context.answer(ticket, Answer::Done(ErrorCode::None));
            }
            Command::Leave(command) => context.leave(ticket, command),
            Command::ConsumerHeartbeat(command) => context.consumer_heartbeat(ticket, command),
            Command::DescribeConsumers(command) => context.describe_consumers(ticket, command),
            Command::StreamsHeartbeat(command) => context.streams_heartbeat(ticket, &command),
            Command::DescribeStreams(group_id) => context.describe_streams(ticket, &group_id),
            Command::Share(group_id, command) => context.share_command(ticket, &group_id, command),
            Command::TopicsChanged(names) => {
                context.share_topics_changed(&names);
                context.streams_topics_changed(&names);
                // This one handles the groups of the consumer protocol, and responds.
                context.topics_changed(ticket, &names);
            }
            Command::Describe(command) => context.describe(ticket, command),
            Command::List(command) => context.list(ticket, &command),
            Command::DeleteGroups(command) => context.delete_groups(ticket, command),
            Command::CommitOffsets(command) => context.commit_offsets(ticket, command),
            Command::FetchOffsets(command) => context.fetch_offsets(ticket, command),
            Command::DeleteOffsets(command) => context.delete_offsets(ticket, command),
            Command::TopicsDeleted(topics) => {
                // This schedules a timer for each affected share group, which forgets the topics in a decision of its
                // own.
                context.find_deleted_share_topics();
                context.topics_deleted(ticket, topics);
            }
            Command::EndTransaction { producer, coordinator_epoch, committed } => {
                // This record is the transaction's marker. The offsets are committed or discarded when `apply` gets it.
                context.out.records.push(GroupRecord::EndTransaction { producer, coordinator_epoch, committed });
                context.answer(ticket, Answer::Done(ErrorCode::None));
            }
        }

        // The tally has the counts for the metrics. The offsets that a command removes count as deleted, not as
        // expired.
        let is_expiry = false;
        context.soft.tally.note(&context.out.records, is_expiry);
        context.out
    }

    fn apply(&mut self, record: &GroupRecord) {
        self.applied += 1;
        let groups_before = self.group_count();

        match record {
            GroupRecord::GroupMetadata { key, value: Some(value) } => {
                // An id belongs to one group at a time, so a classic group replaces a group of any other type.
                self.remove_consumer(&key.group);
                self.remove_streams(&key.group);
                self.remove_share(&key.group);
                self.groups.insert(key.group.clone(), StoredGroup::from_value(value));
            }
            GroupRecord::GroupMetadata { key, value: None } => {
                self.groups.remove(key.group.as_str());
            }
            GroupRecord::Consumer(record) => self.apply_consumer(record),
            GroupRecord::Streams(record) => self.apply_streams(record),
            GroupRecord::Share(record) => self.apply_share(record),
            GroupRecord::OffsetCommit { key, value: Some(value) } => {
                self.ensure_group(&key.group);
                let offset = OffsetAndMetadata::from_value(value, self.applied);
                self.offsets.insert(&key.group, &key.topic, key.partition, offset);
            }
            GroupRecord::OffsetCommit { key, value: None } => {
                self.offsets.remove(&key.group, &key.topic, key.partition);
                // A tombstone also removes the partition's offsets in open transactions.
                self.pending.forget(&key.group, &key.topic, key.partition);
            }
            GroupRecord::TransactionalOffsetCommit { producer, key, value } => {
                self.ensure_group(&key.group);
                let offset = OffsetAndMetadata::from_value(value, self.applied);
                self.pending.insert(producer.id, &key.group, &key.topic, key.partition, offset);
            }
            GroupRecord::EndTransaction { producer, committed, .. } => {
                let ended = self.pending.end(producer.id);
                if *committed {
                    // An offset of the transaction takes effect unless a later record has set that partition's offset.
                    self.offsets.merge_later(ended);
                }
            }
            GroupRecord::Unknown { .. } => {}
        }

        self.count_name(record, groups_before);
    }

    fn deadline(&self, soft: &Soft) -> Option<Duration> {
        soft.timers.first_due()
    }

    /// Fires the timers that are due, until their records fill the budget for one batch.
    fn expire(&self, soft: &mut Soft, now: Now) -> Decision {
        let mut context = DecisionContext::begin(self, soft, now);
        let mut budget = WriteBudget::new(&context.soft.options);
        // A timer that is rescheduled for this same moment waits for the next call, so that this call terminates.
        for _ in 0..context.soft.timers.count_due(now.monotonic) {
            let Some(timer) = context.soft.timers.pop_due(now.monotonic) else { break };
            let first_new_record = context.out.records.len();
            let is_cleanup = matches!(timer, Timer::Cleanup);
            context.fire(timer);
            let written = &context.out.records[first_new_record..];
            context.soft.tally.note(written, is_cleanup);

            // The timer's records are kept in any case; the budget only decides whether further timers fire. For
            // example, all groups that read a changed topic write, and the remaining ones follow in the next call.
            if !written.iter().all(|record| budget.admits(record)) {
                break;
            }
        }
        context.out
    }

    fn refuse(answer: Answer, code: ErrorCode) -> Answer {
        answer.refused(code)
    }
}

impl GroupCoordinator {
    /// Updates the memory of the names after a record has created or removed a group. A record affects at most one.
    fn count_name(&mut self, record: &GroupRecord, groups_before: usize) {
        let Some(group_id) = record.group_id() else { return };
        match self.group_count().cmp(&groups_before) {
            Ordering::Greater => self.name_bytes += GROUP_BYTES + group_id.len(),
            Ordering::Less => self.name_bytes -= GROUP_BYTES + group_id.len(),
            Ordering::Equal => {}
        }
    }

    /// Creates the group of an offset if it does not exist, as for a consumer that only commits offsets.
    fn ensure_group(&mut self, group_id: &Str) {
        if !(self.groups.contains_key(group_id)
            || self.consumers.contains_key(group_id)
            || self.streams.contains_key(group_id)
            || self.shares.contains_key(group_id))
        {
            self.groups.insert(group_id.detached(), StoredGroup::default());
        }
    }

    /// Applies a record of a consumer group. Any entry except a tombstone (`removes`) creates the group, because any of
    /// its entries can come first.
    fn apply_consumer(&mut self, record: &ConsumerRecord) {
        let group_id = record.group.as_str();
        if matches!(record.entry, ConsumerEntry::Group(None)) {
            // Offsets that remain need a group. The default `StoredGroup` is one that only commits offsets.
            if self.remove_consumer(group_id) && self.has_offsets(group_id) {
                self.groups.insert(record.group.clone(), StoredGroup::default());
            }
            return;
        }

        if !self.consumers.contains_key(group_id) {
            if record.entry.removes() {
                return;
            }
            // This group replaces one that has only committed offsets so far.
            // A group of any other type goes too, because an id belongs to one group at a time.
            self.groups.remove(group_id);
            self.remove_streams(group_id);
            self.remove_share(group_id);
        }

        let group = self.consumers.entry(record.group.clone()).or_default();
        self.consumer_bytes -= group.bytes();
        group.apply(&record.entry);
        self.consumer_bytes += group.bytes();
    }

    /// The same for a streams group.
    fn apply_streams(&mut self, record: &StreamsRecord) {
        let group_id = record.group.as_str();
        if record.removes_group() {
            if self.remove_streams(group_id) && self.has_offsets(group_id) {
                self.groups.insert(record.group.clone(), StoredGroup::default());
            }
            return;
        }

        if !self.streams.contains_key(group_id) {
            if record.is_tombstone() {
                return;
            }
            self.groups.remove(group_id);
            self.remove_share(group_id);
            self.remove_consumer(group_id);
        }

        let group = self.streams.entry(record.group.clone()).or_default();
        self.consumer_bytes -= group.bytes();
        group.apply(record);
        self.consumer_bytes += group.bytes();
    }

    /// The same for a share group.
    fn apply_share(&mut self, record: &ShareRecord) {
        let group_id = record.group.as_str();
        if record.removes_group() {
            if self.remove_share(group_id) && self.has_offsets(group_id) {
                self.groups.insert(record.group.clone(), StoredGroup::default());
            }
            return;
        }

        if !self.shares.contains_key(group_id) {
            if record.is_tombstone() {
                return;
            }
            self.groups.remove(group_id);
            self.remove_streams(group_id);
            self.remove_consumer(group_id);
        }

        let group = self.shares.entry(record.group.clone()).or_default();
        self.consumer_bytes -= group.bytes();
        record.apply_to(group);
        self.consumer_bytes += group.bytes();
    }

    /// Removes a group of the consumer protocol. Returns whether it existed.
    fn remove_consumer(&mut self, group_id: &str) -> bool {
        let removed = self.consumers.remove(group_id);
        self.consumer_bytes -= removed.as_ref().map_or(0, ConsumerGroup::bytes);
        removed.is_some()
    }

    /// Removes a share group. Returns whether it existed.
    fn remove_share(&mut self, group_id: &str) -> bool {
        let removed = self.shares.remove(group_id);
        self.consumer_bytes -= removed.as_ref().map_or(0, ShareGroup::bytes);
        removed.is_some()
    }

    /// Removes a streams group. Returns whether it existed.
    fn remove_streams(&mut self, group_id: &str) -> bool {
        let removed = self.streams.remove(group_id);
        self.consumer_bytes -= removed.as_ref().map_or(0, StreamsGroup::bytes);
        removed.is_some()
    }

    /// Whether a group of this id has offsets, committed or in an open transaction.
    fn has_offsets(&self, group_id: &str) -> bool {
        self.offsets.group(group_id).is_some() || self.pending.has_group(group_id)
    }
}

/// The context of one decision, with the durable state to read, the soft state to change, and the output so far.
pub(crate) struct DecisionContext<'a> {
    pub(crate) durable: &'a GroupCoordinator,
    pub(crate) soft: &'a mut Soft,
    pub(crate) now: Now,
    pub(crate) out: Decision,
    /// The groups of the consumer protocol that this decision has changed; `None` for removed ones.
    pub(crate) drafts: BTreeMap<Str, Option<ConsumerGroup>>,
    /// The same for streams groups.
    pub(crate) streams_drafts: BTreeMap<Str, Option<StreamsGroup>>,
    /// The same for share groups.
    pub(crate) share_drafts: BTreeMap<Str, Option<ShareGroup>>,
}

impl<'a> DecisionContext<'a> {
    /// Starts a decision, and first cleans up after the previous one, whose records are applied by now.
    fn begin(durable: &'a GroupCoordinator, soft: &'a mut Soft, now: Now) -> DecisionContext<'a> {
        // `note_idle` has marked these classic groups.
        while let Some(id) = soft.idle.pop_first() {
            // The group's record is applied by now, and describes it fully.
            if soft.groups.get(id.as_str()).is_some_and(ClassicGroup::is_idle) {
                soft.groups.remove(id.as_str());
            }
        }

        // The removals of the last decision are in the log, so the offsets of these deleted topics need no retry.
        soft.cleared_topics.clear();
        durable.share_usage(soft);
        DecisionContext {
            durable,
            soft,
            now,
            out: Decision::default(),
            drafts: BTreeMap::new(),
            streams_drafts: BTreeMap::new(),
            share_drafts: BTreeMap::new(),
        }
    }

    /// Runs the action of a timer that is due. To fence a member is to remove it for a missed deadline.
    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Join(group_id) => self.with_live_group(&group_id, |mut group| group.join_phase_ended()),
            Timer::Sync(group_id) => self.with_live_group(&group_id, |mut group| group.sync_phase_ended()),
            // Classic groups and those of the consumer protocol share this timer.
            Timer::Session { group, member } if self.consumer_group(&group).is_some() => {
                self.fence_consumer(&group, &member, Timeout::Session);
            }
            Timer::Revocation { group, member } => self.fence_consumer(&group, &member, Timeout::Revocation),
            // These two are the deadlines of a classic member in a group of the consumer protocol.
            Timer::ClassicJoin { group, member } => self.fence_consumer(&group, &member, Timeout::Join),
            Timer::ClassicSync { group, member } => self.fence_consumer(&group, &member, Timeout::Sync),
            Timer::Consumers(group_id) => self.reconcile_consumers(&group_id),
            Timer::Session { group, member } => {
                self.with_live_group(&group, |mut group| group.session_ended(&member));
            }
            // The delay of a heartbeat's response has ended. Only the call for the group's protocol has an effect.
            Timer::HeldHeartbeat { group, member } => {
                self.release_consumer(&group, &member);
                self.with_live_group(&group, |mut group| group.complete_held_heartbeat(&member, ErrorCode::None));
            }
            Timer::StreamsSession { group, member } => self.fence_streams_member(&group, &member, Timeout::Session),
            Timer::StreamsRevocation { group, member } => {
                self.fence_streams_member(&group, &member, Timeout::Revocation)
            }
            Timer::ShareSession { group, member } => self.fence_share_member(&group, &member),
            Timer::ShareState(group_id) => self.reconcile_share_state(&group_id),
            Timer::ShareTopicsDeleted(group_id) => self.forget_deleted_share_topics(&group_id),
            Timer::Cleanup => {
                self.find_deleted_share_topics();
                self.remove_expired();
            }
            // These two continue removals, of groups and of the offsets of deleted topics, that did not fit into one
            // decision.
            Timer::Deletions => self.continue_deletions(),
            Timer::DeletedTopics => self.remove_deleted_topics(),
        }
    }

    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Answer) {
        self.out.answers.push((ticket, answer));
    }

    /// Whether the group exists, in memory or in the log.
    pub(crate) fn has_group(&self, group_id: &str) -> bool {
        self.soft.groups.contains_key(group_id)
            || self.durable.groups.contains_key(group_id)
            || self.consumer_group(group_id).is_some()
            || self.streams_group(group_id).is_some()
            || self.share_group(group_id).is_some()
    }

    /// Whether one more group may be created. If not, the rejection is counted under the limit that was reached.
    pub(crate) fn has_capacity_for_group(&self) -> bool {
        let Soft { options, usage, rejections, .. } = &*self.soft;
        let reached = if self.durable.group_count() >= options.max_groups {
            &state_machine::limits::GROUPS_OF_PARTITION
        } else if usage.groups() >= options.max_groups_of_node {
            &state_machine::limits::GROUPS_OF_NODE
        // `for_newcomers` is seven eighths of the limit. The rest is reserved for existing groups.
        } else if usage.offset_bytes() >= state_machine::for_newcomers(options.max_offset_bytes) {
            &state_machine::limits::OFFSET_MEMORY
        } else {
            return true;
        };
        rejections.note(reached);
        false
    }

    /// The in-memory state of a classic group, which exists while it has members or pending members. A pending member
    /// has received an id, but has not joined with it yet.
    pub(crate) fn live_group(&mut self, group_id: &str) -> Option<GroupContext<'_>> {
        let group = self.soft.groups.get_mut(group_id)?;
        Some(GroupContext {
            group,
            timers: &mut self.soft.timers,
            options: &self.soft.options,
            now: self.now,
            out: &mut self.out,
            tally: &mut self.soft.tally,
            events: &mut self.soft.events,
            rejections: &self.soft.rejections,
        })
    }

    /// The group's in-memory state, which is created from its record or as a new group if necessary.
    pub(crate) fn open_group(&mut self, group_id: &Str) -> GroupContext<'_> {
        let stored = self.durable.groups.get(group_id.as_str());
        // The id outlives the request, so a new one is copied out of the request's buffer.
        let key = match self.soft.groups.get_key_value(group_id.as_str()) {
            Some((key, _)) => key.clone(),
            None => group_id.detached(),
        };
        let wall_ms = self.now.wall_ms;
        let usage = &self.soft.usage;
        let group = self.soft.groups.entry(key.clone()).or_insert_with(|| {
            let mut group = match stored {
                Some(stored) => ClassicGroup::from_stored(key, stored),
                None => ClassicGroup::new(key, wall_ms),
            };
            // The group's memory is charged to the totals of the node.
            group.count_in(usage);
            group
        });
        GroupContext {
            group,
            timers: &mut self.soft.timers,
            options: &self.soft.options,
            now: self.now,
            out: &mut self.out,
            tally: &mut self.soft.tally,
            events: &mut self.soft.events,
            rejections: &self.soft.rejections,
        }
    }

    /// Runs `act` on a group that has in-memory state, and marks the group for release if it is idle afterwards.
    /// Returns the default value if the group has no such state.
    pub(crate) fn with_live_group<R: Default>(&mut self, group_id: &str, act: impl FnOnce(GroupContext<'_>) -> R) -> R {
        let Some(group) = self.live_group(group_id) else { return R::default() };
        let result = act(group);
        self.note_idle(group_id);
        result
    }

    /// Marks a group without members and pending members, to be dropped once its record is applied.
    pub(crate) fn note_idle(&mut self, group_id: &str) {
        if let Some((id, group)) = self.soft.groups.get_key_value(group_id)
            && group.is_idle()
        {
            self.soft.idle.insert(id.clone());
        }
    }

    /// Forgets the soft state of a group that is removed.
    pub(crate) fn drop_soft_state(&mut self, group_id: &str) {
        self.soft.consumers.remove(group_id);
        if let Some(group) = self.soft.groups.remove(group_id) {
            group.cancel_timers(&mut self.soft.timers);
        }
    }
}
