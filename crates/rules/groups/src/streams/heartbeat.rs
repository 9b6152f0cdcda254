//! StreamsGroupHeartbeat (88): a member joins, reports its tasks, and gets its next assignment.
//!
//! A member that joins with the id of an existing member continues it, with its epoch and tasks. A process that keeps
//! its member ids therefore gets its tasks back right after a crash.
//!
//! A draft is a copy of the group with the records of this heartbeat applied. `self.soft` is the coordinator's
//! in-memory state. The target is the assignment toward which all members move.

use std::sync::Arc;

use state_machine::Ticket;
use state_machine::limits::{self, Rejections};
use streams_plan::PlanError;
use types::{ErrorCode, Str};

use super::context::{Draft, LiveStreamsGroup};
use super::group::{Basis, StreamsGroup};
use super::member::{Assignment, Member, Progress};
use super::record::Entry;
use super::request::{JOINS, LEAVES, LEAVES_TEMPORARILY, StreamsHeartbeat};
use super::response::{Outcome, StreamsHeartbeatAnswer};
use super::topology::{Planned, Topology};
use super::{StreamsOptions, reconcile, static_member};
use crate::classic::GroupState;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, GroupRecord, RebalanceReason};

/// The epoch of members that wait for the group's first assignment.
const INITIAL_EPOCH: i32 = 1;

impl DecisionContext<'_> {
    /// Handles a heartbeat or a leave, and responds to the request that `ticket` identifies.
    pub(crate) fn streams_heartbeat(&mut self, ticket: Ticket, request: &StreamsHeartbeat) {
        let max_bytes = self.soft.options.max_uncompressed_bytes();
        let topology_bytes = request.topology.as_ref().map_or(0, super::topology::value_bytes);
        if topology_bytes > max_bytes {
            // This only notes the exceeded limit for the operator. Its error code is discarded, because `validate`
            // rejects the request below with a more specific one.
            crate::batch_size::reject_uncompressed(
                &self.soft.options,
                &self.soft.rejections,
                &request.group_id,
                topology_bytes,
            );
        }

        let result = request.validate(max_bytes).and_then(|()| match request.member_epoch {
            LEAVES | LEAVES_TEMPORARILY => self.leave_streams(request),
            _ => self.streams_beat(request),
        });
        self.answer(ticket, Answer::StreamsHeartbeat(Box::new(result.unwrap_or_else(Into::into))));
    }

    /// Handles a join or an ordinary heartbeat: updates the member and the target, and moves the member one step toward
    /// its target.
    fn streams_beat(&mut self, request: &StreamsHeartbeat) -> Result<StreamsHeartbeatAnswer, Refusal> {
        let joins = request.member_epoch == JOINS;
        let mut draft = self.open_streams(&request.group_id, joins)?;
        let options = *self.soft.options.of_streams_group(&draft.id);
        // The id is stored, so it is copied out of the request's buffer.
        let member_id = request.member_id.detached();

        // The predecessor is an absent static member with the same instance id, whose tasks this join takes over.
        let predecessor = static_member::check_instance(&draft.group, request)?;
        if let Some(old) = &predecessor {
            draft.replace_member(old, &member_id);
        }
        // A join with a changed topology can remove the old members of its process.
        let removed_members = accept_topology(&mut draft, request)?;

        // `live` is a copy of the group's in-memory state, which is stored at the end. It caches the plan: the task
        // counts and internal topics that follow from the topology and the cluster's topics.
        let mut live = self.live_streams_group(&draft, &options);
        if !draft.records.is_empty() {
            // The records so far may have changed the topology, so the cached plan may be outdated.
            live.planned = None;
        }
        let planned =
            live.planned.get_or_insert_with(|| Arc::new(draft.group.topology.plan(&self.soft.topics))).clone();
        // Other plan errors, such as a missing topic, do not fail the heartbeat. The response reports them as a status.
        if let Err(PlanError::InvalidTopology(message)) = &planned.result {
            return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, message));
        }

        // `before` is the member as it was, or a default one if it is new.
        let before = update_member(&mut draft, &member_id, request, &planned, &options, &self.soft.rejections)?;
        // During the initial rebalance delay, the group waits for more members before it computes a target.
        let is_delayed = self.now.monotonic < live.delayed_until;
        if !is_delayed {
            draft.update_target(&planned, &options, self.now.wall_ms);
        }
        // `owned` are the tasks that the member reports. `None` as the result means that its assignment stays as it is.
        let next = reconcile::next(&draft.group, &member_id, request.owned.as_ref())?;
        if let Some(next) = next {
            draft.write(Entry::Assignment(member_id.clone(), Some(next.to_value())));
        }

        let group_id = draft.id.clone();
        let group = draft.group.clone();
        // A group that has just changed gets short heartbeat intervals for a while.
        if !draft.records.is_empty() {
            live.recent_change.note(self.now);
        }
        if request.shutdown_application {
            live.shutdown_by.get_or_insert_with(|| member_id.clone());
        }

        // The commit can fail at a size or memory limit, so the timers and the in-memory state change only after it.
        // A join has a lower memory limit, which leaves a reserve for the existing members.
        self.commit_streams(draft, joins)?;
        // If the join has converted an empty classic group of this id, this drops that group's state and timers.
        self.drop_soft_state(&group_id);
        for gone in removed_members.iter().chain(&predecessor) {
            self.cancel_streams_timers(&group_id, gone);
        }
        let member = group.members.get(&member_id).cloned().unwrap_or_default();
        self.restart_streams_timers(&group_id, &member_id, &before.assignment, &member);

        // `holding` is set if this client may get a shorter heartbeat interval than the configured one. `vltava-client`
        // (`is_own_client`) always may, and other clients depend on the configuration.
        let outcome = Outcome {
            request,
            group: &group,
            member: &member,
            planned: &planned,
            live: &live,
            topics: &self.soft.topics,
            is_delayed,
            holding: self.soft.options.holding(&group_id, request.is_own_client),
        };
        let response = outcome.response(&before.assignment, &options, self.now);

        for gone in removed_members.iter().chain(&predecessor) {
            live.delivered_with.remove(gone);
        }
        // `delivered_with` has the epoch that came in one response with a member's tasks. A member that later sends it
        // must have received them, and need not get them again. An unchanged epoch proves nothing, so the entry is then
        // removed.
        if response.tasks.is_some() && response.member_epoch != request.member_epoch {
            live.delivered_with.insert(member_id, response.member_epoch);
        } else if response.tasks.is_some() {
            live.delivered_with.remove(&member_id);
        }
        self.soft.streams.insert(group_id, live);
        Ok(response)
    }

    /// A draft of the group. A join creates it, or converts an empty classic group and keeps its offsets.
    fn open_streams(&self, group_id: &Str, joins: bool) -> Result<Draft, Refusal> {
        // A large group is deleted in several steps. The client retries after this error, and by then the group is
        // gone.
        if self.soft.is_being_deleted(group_id) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }

        let is_other_type = self.consumer_group(group_id).is_some() || self.share_group(group_id).is_some();
        // This returns the existing streams group, or else GROUP_ID_NOT_FOUND.
        if !joins || self.streams_group(group_id).is_some() || is_other_type {
            return self.streams_draft(group_id);
        }

        let mut draft = Draft::new(group_id.detached(), StreamsGroup::default());
        if self.soft.groups.get(group_id).is_some_and(|classic| classic.state() != GroupState::Empty) {
            let message = format!("Group {group_id} is a classic group with members. Stop them before you convert it.");
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, message));
        } else if self.has_group(group_id) {
            // The empty classic group's record is deleted. Its offsets have their own records, and stay.
            draft.records.push(GroupRecord::group_tombstone(&draft.id));
        } else if !self.has_capacity_for_group() {
            return Err(ErrorCode::PolicyViolation.into());
        }
        // The group starts with an empty target. Its epoch is the one that members get until the first assignment.
        let never_computed_ms = 0;
        draft.write(Entry::target_epoch(INITIAL_EPOCH, never_computed_ms));
        Ok(draft)
    }

    /// The group's in-memory state. The first member of an empty group starts the initial delay.
    fn live_streams_group(&self, draft: &Draft, options: &StreamsOptions) -> LiveStreamsGroup {
        if draft.group.is_empty() {
            let delayed_until = self.now.after_ms(options.initial_rebalance_delay_ms.into());
            return LiveStreamsGroup { delayed_until, ..LiveStreamsGroup::default() };
        }
        self.soft.streams.get(&draft.id).cloned().unwrap_or_default()
    }

    /// Restarts the member's session, and keeps the revocation timer running while the member must revoke tasks.
    /// `before` is its assignment before this heartbeat.
    fn restart_streams_timers(&mut self, group_id: &Str, member_id: &Str, before: &Assignment, member: &Member) {
        self.restart_streams_session(group_id, member_id);
        let timer = Timer::StreamsRevocation { group: group_id.clone(), member: member_id.clone() };
        if member.assignment.progress != Progress::UnrevokedTasks {
            self.soft.timers.cancel(timer);
        } else if before.revoking != member.assignment.revoking {
            // Only another set of tasks restarts the timer, so that heartbeats alone cannot extend the rebalance
            // timeout.
            self.soft.timers.schedule(timer, self.now.after_ms(member.metadata.rebalance_timeout_ms.into()));
        }
    }
}

/// Stores the topology of a join, if no running member uses another one. When the only process of a group restarts with
/// a new topology, its old members are removed; their ids are returned. New topic settings remove no member.
fn accept_topology(draft: &mut Draft, request: &StreamsHeartbeat) -> Result<Vec<Str>, Refusal> {
    let Some(value) = &request.topology else { return Ok(Vec::new()) };
    let group = &draft.group;
    let is_stale = !group.is_empty() && value.epoch < group.topology.epoch;
    let topology = Topology::from_value(value);
    // A member with an older topology joins without storing it, and gets the status STALE_TOPOLOGY. A new group, which
    // has epoch 0, stores even a topology that equals its default.
    if is_stale || (group.epoch > 0 && topology == *group.topology) {
        return Ok(Vec::new());
    }

    // Only the settings of internal topics differ, so the members can keep their tasks.
    if topology.has_same_tasks(&group.topology) {
        draft.write(Entry::Topology(Some(value.clone())));
        return Ok(Vec::new());
    }

    // The join is a restart if its member id is known and all members belong to its process.
    let is_restart = group.members.contains_key(&request.member_id)
        && group.members.values().all(|member| Some(&member.metadata.process_id) == request.process_id.as_ref());
    if !group.is_empty() && !is_restart {
        let message = "The topology differs from that of the group's members. Stop all instances of the application \
                       before you start it with a changed topology.";
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }

    // The joining member is removed too, and `update_member` then adds it as a new one.
    let replaced: Vec<Str> = group.members.keys().cloned().collect();
    for entry in replaced.iter().flat_map(Entry::member_tombstones) {
        draft.write(entry);
    }
    draft.write(Entry::Topology(Some(value.clone())));
    Ok(replaced)
}

/// Stores the member's metadata, and raises the group epoch if the assignment must change. Returns the member as it
/// was.
fn update_member(
    draft: &mut Draft,
    member_id: &Str,
    request: &StreamsHeartbeat,
    planned: &Planned,
    options: &StreamsOptions,
    rejections: &Rejections,
) -> Result<Arc<Member>, Refusal> {
    let known = draft.group.members.get(member_id).cloned();
    match &known {
        Some(member) => check_epoch(&member.assignment, request)?,
        None if request.member_epoch != JOINS => return Err(unknown_member(request)),
        None if draft.group.len() >= options.max_group_size => {
            // Notes the exceeded limit for the operator. The 0 means that the size which the group needs is unknown.
            rejections.note_for(&limits::STREAMS_MEMBERS, &draft.id, 0);
            let message = format!("The streams group has reached its maximum of {} members.", options.max_group_size);
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
        }
        None => {}
    }

    let is_new = known.is_none();
    let before = known.unwrap_or_default();
    // A join replaces all metadata. Any other heartbeat keeps the values that it omits.
    let metadata = request.metadata(&before.metadata);
    // Members of one process share their local state, so the assignor must know about another process id.
    let has_new_process = metadata.process_id != before.metadata.process_id;
    if is_new || metadata != before.metadata {
        draft.write(Entry::Member(member_id.clone(), Some(metadata)));
    }

    // The basis is what a group epoch depends on besides the members. `ready` is `None` while a topic is missing or has
    // the wrong partition count.
    let basis = Basis {
        metadata_hash: planned.metadata_hash,
        validated_epoch: planned.ready().map(|_| draft.group.topology.epoch),
        standby_replicas: options.standby_replicas,
    };
    if is_new || has_new_process {
        draft.bump_epoch(basis, RebalanceReason::Joined, member_id);
    } else if basis.standby_replicas != draft.group.basis.standby_replicas {
        draft.bump_epoch(basis, RebalanceReason::StandbysChanged, member_id);
    } else if basis != draft.group.basis {
        draft.bump_epoch(basis, RebalanceReason::TopicsChanged, member_id);
    }

    Ok(before)
}

pub(super) fn unknown_member(request: &StreamsHeartbeat) -> Refusal {
    let message = format!("Member {} is not a member of group {}.", request.member_id, request.group_id);
    Refusal::new(ErrorCode::UnknownMemberId, message)
}

/// The previous epoch is accepted from a member that owns only assigned tasks: it probably missed the last response.
/// Any other epoch than the current one or that of a join fences the member.
fn check_epoch(assignment: &Assignment, request: &StreamsHeartbeat) -> Result<(), Refusal> {
    let received = request.member_epoch;
    let tasks = &assignment.tasks;
    // A standby that is active in the assignment counts as assigned, because the missed response may have promoted it.
    let owns_no_more = request.owned.as_ref().is_some_and(|owned| {
        owned.active.is_subset(&tasks.active)
            && owned.standby.iter().all(|task| tasks.standby.contains(task) || tasks.active.contains(task))
    });
    if received == JOINS || received == assignment.epoch || (received == assignment.previous_epoch && owns_no_more) {
        return Ok(());
    }
    let message = format!(
        "The member sent epoch {received}, but its epoch is {}. It must abandon all its tasks and rejoin.",
        assignment.epoch
    );
    Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
}
