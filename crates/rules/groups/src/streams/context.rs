//! Drafts of streams groups within a decision, their memory limit, and the in-memory state of a group with members.
//!
//! A decision is the handling of one command or timer, and its output is records and responses. `durable` is the state
//! that the log describes. `soft` is the state that exists only in memory, such as timers and `LiveStreamsGroup`.

use std::sync::Arc;
use std::time::Duration;

use state_machine::SharedMap;
use types::{ErrorCode, Str};

use super::group::{Basis, StreamsGroup};
use super::member::Progress;
use super::record::{Entry, StreamsRecord};
use super::topology::Planned;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::holding::RecentChange;
use crate::timers::Timer;
use crate::{EventKind, GroupRecord, RebalanceReason};

/// The in-memory state of a group with members.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveStreamsGroup {
    /// The task counts and internal topics that follow from the topology and the current topics. It is dropped when one
    /// of these topics changes.
    pub(super) planned: Option<Arc<Planned>>,
    /// The member that requested the shutdown of the application.
    pub(super) shutdown_by: Option<Str>,
    /// The end of the initial rebalance delay.
    pub(super) delayed_until: Duration,
    /// Whether the group has changed recently, which shortens its heartbeat interval.
    pub(super) recent_change: RecentChange,
    /// By member, the epoch that came in one response with its current tasks. A member that sends this epoch cannot
    /// have missed them.
    pub(super) delivered_with: SharedMap<Str, i32>,
}

/// A copy of a group to which the records of the current decision are applied at once.
pub(super) struct Draft {
    pub(super) id: Str,
    pub(super) group: StreamsGroup,
    pub(super) records: Vec<GroupRecord>,
    /// Why the epoch was raised, and by which member.
    rebalance: Option<(RebalanceReason, Str)>,
}

impl Draft {
    pub(super) fn new(id: Str, group: StreamsGroup) -> Draft {
        Draft { id, group, records: Vec::new(), rebalance: None }
    }

    /// Adds the record of this entry to the draft, and applies it to the draft's copy of the group.
    pub(super) fn write(&mut self, entry: Entry) {
        let record = StreamsRecord { group: self.id.clone(), entry };
        self.group.apply(&record);
        self.records.push(GroupRecord::Streams(record));
    }

    /// Starts a rebalance with a group epoch above the target's, so that a new target assignment is due. `basis` is
    /// what the epoch depends on besides the members: the topics, the topology and the number of standbys.
    pub(super) fn bump_epoch(&mut self, basis: Basis, reason: RebalanceReason, member_id: &Str) {
        let epoch = self.group.epoch.max(self.group.target_epoch).saturating_add(1);
        debug_assert!(epoch > self.group.epoch || epoch == i32::MAX, "the group epoch does not rise");
        debug_assert!(epoch > self.group.target_epoch || epoch == i32::MAX, "no new target is due");
        self.write(basis.to_entry(epoch));
        self.rebalance = Some((reason, member_id.clone()));
    }
}

impl DecisionContext<'_> {
    /// A streams group, with the changes of this decision.
    pub(crate) fn streams_group(&self, group_id: &str) -> Option<&StreamsGroup> {
        match self.streams_drafts.get(group_id) {
            // `None` means that this decision has deleted the group.
            Some(changed) => changed.as_ref(),
            None => self.durable.streams.get(group_id),
        }
    }

    pub(crate) fn has_streams_members(&self, group_id: &str) -> bool {
        self.streams_group(group_id).is_some_and(|group| !group.is_empty())
    }

    /// A draft of an existing group.
    pub(super) fn streams_draft(&self, group_id: &str) -> Result<Draft, Refusal> {
        // The draft takes the stored id, which is cheap to clone, because `group_id` is only borrowed.
        let stored = self.durable.streams.get_key_value(group_id);
        match stored.zip(self.streams_group(group_id)) {
            Some(((id, _), group)) => Ok(Draft::new(id.clone(), group.clone())),
            // `has_group` looks at groups of every kind.
            None if self.has_group(group_id) => {
                Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a streams group.")))
            }
            None => Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Streams group {group_id} not found."))),
        }
    }

    /// Adds a draft's records to the decision, and makes its group the one that the rest of the decision sees.
    /// Fails without a change if they exceed the batch size or the memory limit of members. With `is_join` that limit
    /// is lower, which leaves a reserve for the existing members.
    pub(super) fn commit_streams(&mut self, mut draft: Draft, is_join: bool) -> Result<(), Refusal> {
        if draft.records.is_empty() {
            return Ok(());
        }

        // `bytes` is the memory that a group is charged for. A group that is new in this draft had none.
        let growth = draft.group.bytes().saturating_sub(self.streams_group(&draft.id).map_or(0, StreamsGroup::bytes));
        self.check_limits(&draft.id, &draft.records, growth, is_join)?;

        // The coordinator does no I/O, so it collects an event, which the broker logs. `identify` adds the client that
        // caused the rebalance to that event.
        if let Some((reason, member_id)) = &draft.rebalance {
            let event = EventKind::StreamsRebalance { epoch: draft.group.epoch, reason: *reason };
            self.soft.events.push(&draft.id, Some(member_id), event);
            // A member that has just been removed is only in the group as it was before the draft.
            let previous_member = self.streams_group(&draft.id).and_then(|group| group.members.get(member_id));
            let member = draft.group.members.get(member_id).or(previous_member).map(|member| &member.metadata);
            let client = member.map(|member| {
                crate::MemberClient::new(&member.client_id, &member.client_host, Some(member.rebalance_timeout_ms))
            });
            self.soft.events.identify(member_id, client);
        }

        self.out.records.append(&mut draft.records);
        self.streams_drafts.insert(draft.id, Some(draft.group));
        Ok(())
    }

    /// Starts the timers of a group that was loaded from the log.
    pub(crate) fn resume_streams(&mut self, group_id: &Str, group: &StreamsGroup) {
        for (id, member) in &group.members {
            self.restart_streams_session(group_id, id);
            // The member was revoking tasks under the previous coordinator, and gets a full rebalance timeout again.
            if member.assignment.progress == Progress::UnrevokedTasks {
                let timer = Timer::StreamsRevocation { group: group_id.clone(), member: id.clone() };
                self.soft.timers.schedule(timer, self.now.after_ms(member.metadata.rebalance_timeout_ms.into()));
            }
        }
    }

    /// Gives the member a full session timeout from now. The timer replaces its earlier one.
    pub(super) fn restart_streams_session(&mut self, group_id: &Str, member_id: &Str) {
        let timeout_ms = self.soft.options.of_streams_group(group_id).session_timeout_ms;
        let timer = Timer::StreamsSession { group: group_id.clone(), member: member_id.clone() };
        self.soft.timers.schedule(timer, self.now.after_ms(timeout_ms.into()));
    }

    /// Drops the plans that depend on these topics. The next heartbeat makes a new one.
    pub(crate) fn streams_topics_changed(&mut self, names: &[Str]) {
        for (group_id, live) in &mut self.soft.streams {
            let topics = self.durable.streams.get(group_id).map(|group| &group.topology.topics);
            if topics.is_some_and(|topics| names.iter().any(|name| topics.contains(name))) {
                live.planned = None;
            }
        }
    }

    /// The records that delete an empty streams group.
    pub(crate) fn streams_tombstones(&self, group_id: &Str) -> Vec<GroupRecord> {
        let entries = self.streams_group(group_id).into_iter().flat_map(StreamsGroup::tombstones);
        entries.map(|entry| GroupRecord::Streams(StreamsRecord { group: group_id.clone(), entry })).collect()
    }

    /// Hides a deleted group from the rest of this decision.
    pub(crate) fn forget_streams_group(&mut self, group_id: &Str) {
        self.streams_drafts.insert(group_id.clone(), None);
    }
}
