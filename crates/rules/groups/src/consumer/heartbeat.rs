//! ConsumerGroupHeartbeat (68), versions 0-1: a member joins, reports its subscription and owned partitions, and
//! receives its assignment.
//!
//! ```text
//!  check the request ─▶ the group ─▶ the member ─▶ its new metadata ─▶ epoch ─▶ target ─▶ the member's next step ─▶ response
//!                       (upgraded,                 (patterns are      (if any of it
//!                        or new)                    resolved)          is new)
//! ```
//!
//! The previous member epoch is accepted if the member owns only assigned partitions, because the response with the new
//! epoch was probably lost. A response without changes can be held (`holding.rs`) until there is one (`refresh.rs`).
//! The heartbeat of a member that must revoke partitions, or confirm its assignment, is never held.
//!
//! The *target* is the assignment that the coordinator has computed for the group's epoch. A `Draft` is a working copy
//! of the group, whose changes take effect only with `commit_draft`. `self.soft` has the state that is kept only in
//! memory. A string is *detached* by copying it out of the request's buffer.

use std::collections::BTreeSet;

use state_machine::Ticket;
use types::{ErrorCode, Str, Uuid};

use super::draft::Draft;
use super::member::{AWAY, ConsumerMember, JOINS, LEAVES, MemberState, partitions_of};
use super::partitions::{Partitions, collect, contains};
use super::record::ConsumerEntry;
use super::regex::{ResolvedRegex, Viewer, compile, resolve};
use super::target::INITIAL_EPOCH;
use super::{Assignor, ConsumerOptions};
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, RebalanceReason};

/// A member's heartbeat. `None` means unchanged.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeat {
    /// The group.
    pub group_id: Str,
    /// The member id; empty only when a client of version 0 joins.
    pub member_id: Str,
    /// The member epoch; 0 joins, -1 leaves, and -2 leaves temporarily.
    pub member_epoch: i32,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// Its rack.
    pub rack_id: Option<Str>,
    /// Its rebalance timeout: how long it may take to revoke partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<Vec<Str>>,
    /// The pattern it subscribes to.
    pub regex: Option<Str>,
    /// Its preferred assignor.
    pub assignor: Option<Str>,
    /// The partitions that it owns.
    pub owned: Option<Vec<(Uuid, Vec<i32>)>>,
    /// The client id of the request.
    pub client_id: Str,
    /// "/" and the client's address.
    pub client_host: Str,
    /// The id it gets if it has none.
    pub new_member_id: Str,
    /// Version 1 and later: the member generates its own id.
    pub requires_member_id: bool,
    /// The client is `vltava-client`.
    pub is_own_client: bool,
    /// Which topics it may describe.
    pub viewer: Viewer,
}

/// The ConsumerGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerHeartbeatAnswer {
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub message: Option<Str>,
    /// The member id.
    pub member_id: Option<Str>,
    /// The member's epoch from now on.
    pub member_epoch: i32,
    /// The time until its next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// Its assignment; `None` if that is unchanged.
    pub assignment: Option<Partitions>,
}

/// The error with which a request is rejected.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal { code, message: None }
    }
}

impl ConsumerHeartbeatAnswer {
    pub(crate) fn refused(refusal: Refusal) -> ConsumerHeartbeatAnswer {
        ConsumerHeartbeatAnswer {
            error: refusal.code,
            message: refusal.message.map(Str::from),
            member_id: None,
            member_epoch: 0,
            heartbeat_interval_ms: 0,
            assignment: None,
        }
    }

    pub(crate) fn for_member(
        member_id: &Str,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<Partitions>,
    ) -> ConsumerHeartbeatAnswer {
        ConsumerHeartbeatAnswer {
            error: ErrorCode::None,
            message: None,
            member_id: Some(member_id.clone()),
            member_epoch,
            heartbeat_interval_ms,
            assignment,
        }
    }
}

/// A member before and after its heartbeat.
pub(super) struct Change {
    pub(super) id: Str,
    pub(super) before: ConsumerMember,
    pub(super) after: ConsumerMember,
    /// The static member that it replaces.
    pub(super) replaced: Option<Str>,
}

impl Change {
    /// A member to which the request has not been applied yet.
    pub(super) fn begin(id: Str, member: ConsumerMember) -> Change {
        Change { id, after: member.clone(), before: member, replaced: None }
    }

    /// Why the member's topics are different now.
    /// `is_known` means that it was a member before this request.
    pub(super) fn rebalance_reason(&self, is_known: bool) -> RebalanceReason {
        if !is_known && self.replaced.is_none() {
            RebalanceReason::Joined
        } else if self.before.topics == self.after.topics && self.before.pattern() == self.after.pattern() {
            // The subscription is the same, so its pattern must match other topics.
            RebalanceReason::TopicsChanged
        } else {
            RebalanceReason::SubscriptionChanged
        }
    }
}

impl DecisionContext<'_> {
    pub(crate) fn consumer_heartbeat(&mut self, ticket: Ticket, command: ConsumerHeartbeat) {
        let checked = check_request(&command, self.soft.options.of_group(&command.group_id));
        let result = checked.and_then(|()| match command.member_epoch {
            // `AWAY` is the epoch with which a static member leaves temporarily.
            LEAVES | AWAY => self.consumer_leave(ticket, &command),
            _ => self.consumer_beat(ticket, command),
        });
        if let Err(refusal) = result {
            self.answer(ticket, Answer::ConsumerHeartbeat(ConsumerHeartbeatAnswer::refused(refusal)));
        }
    }

    /// Handles the heartbeat of a member that joins or stays.
    /// With `Ok`, the heartbeat has its response or is held. The caller responds to an error. `ticket` identifies the
    /// request for its response.
    fn consumer_beat(&mut self, ticket: Ticket, command: ConsumerHeartbeat) -> Result<(), Refusal> {
        // A deletion can take several writes. The error is retriable, and the retry finds no group after the last one.
        if self.soft.is_being_deleted(&command.group_id) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }

        let joins = command.member_epoch == JOINS;
        // Only a join may create the group. `is_upgraded` means that the draft converts a classic group of this id.
        let (mut draft, is_upgraded) = self.open_consumers(&command.group_id, joins)?;
        let options = self.soft.options.of_group(&draft.id).clone();
        let is_known = draft.group().member(&command.member_id).is_some();
        if !is_known && draft.group().len() >= options.max_group_size {
            // This counts the rejection for the operator. The zero means that the limit that would suffice is unknown.
            self.soft.rejections.note_for(&state_machine::limits::CONSUMER_MEMBERS, &draft.id, 0);
            let message =
                format!("The consumer group has reached its maximum capacity of {} members.", options.max_group_size);
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
        }

        let mut change = find_member(&mut draft, &command)?;
        apply_heartbeat(&mut change.after, &command);
        let has_subscription_changed = self.note_subscription(&mut draft, &change, &command.viewer, &options)?;
        let topics = self.soft.topics.clone();
        if has_subscription_changed {
            // The new epoch starts a rebalance. The reason and the member are only for the broker's log.
            draft.bump_epoch(&topics, change.rebalance_reason(is_known), Some(&change.id));
        } else if draft.group().epoch == 0 {
            // A new group needs its first epoch even if its first member subscribes to nothing.
            let hash = topics.hash_of(&draft.group().subscribed_topics());
            draft.write(ConsumerEntry::epoch(INITIAL_EPOCH, hash));
        }

        // `retarget` computes a new target if one is due. If it must wait, its result has the delay. `reconcile`
        // returns the member after its next step toward the target.
        let target = self.retarget(&mut draft)?;
        let owned = command.owned.clone().map(collect);
        let after = self.reconcile(&mut draft, &change, has_subscription_changed, owned.as_ref())?;

        let group_id = draft.id.clone();
        let is_group_unchanged = !draft.has_changed();
        // This fails, and changes nothing, if the records exceed the batch size or the memory limit.
        self.commit_draft(draft)?;
        if is_upgraded {
            self.remove_upgraded_group(&group_id);
        }
        if let Some(replaced) = &change.replaced {
            // This cancels the replaced member's timers, and fails its held heartbeat with this code.
            self.forget_consumer(&group_id, replaced, ErrorCode::FencedInstanceId);
        }

        self.update_member_timers(&group_id, &change, &after, &options);
        // This schedules a delayed target, and the responses to the held heartbeats that the change may affect.
        self.expect_target(&group_id, target, !is_group_unchanged);
        // A member has at most one held heartbeat, so an earlier one gets its response now.
        self.release_consumer(&group_id, &change.id);

        // A client sends all fields when it joins and after an error, and then needs its assignment again.
        let is_full = command.rebalance_timeout_ms.is_some()
            && (command.topics.is_some() || command.regex.is_some())
            && command.owned.is_some();
        let assigned = partitions_of(&after.assigned);
        // A full heartbeat alone is no change, because every member sends one to a new coordinator.
        let is_new_assignment = joins || assigned != partitions_of(&change.before.assigned);

        // `live` is the member's in-memory state.
        let live = self.soft.consumers.entry(group_id.clone()).or_default().entry(change.id.clone()).or_default();
        // The viewer has the member's permissions, with which its pattern is resolved again when the topics change.
        live.viewer = after.pattern().is_some().then_some(command.viewer);
        live.is_own_client = command.is_own_client;
        if is_new_assignment || !is_group_unchanged {
            // A client that supports it gets a short heartbeat interval for a while, and so learns of further changes
            // sooner.
            live.recent_change.note(self.now);
        }

        // A member confirms its assignment by reporting exactly those partitions. A heartbeat that omits them changes
        // nothing.
        let is_confirmed = match &owned {
            Some(owned) => *owned == assigned,
            None => live.unconfirmed_since.is_none() && !is_new_assignment,
        };
        let unconfirmed_since = match live.unconfirmed_since {
            Some(unconfirmed_since) if !is_new_assignment => unconfirmed_since,
            _ => self.now.monotonic,
        };
        live.unconfirmed_since = if is_confirmed { None } else { Some(unconfirmed_since) };
        // A client may drop a response that takes longer than the interval, and then never requests the assignment
        // again. So the assignment is sent again if it stays unconfirmed for an interval.
        let unconfirmed_ms = self.now.monotonic.saturating_sub(unconfirmed_since).as_millis();
        let is_overdue = !is_confirmed && unconfirmed_ms >= options.heartbeat_interval_ms as u128;
        let sends_assignment = is_new_assignment || is_full || is_overdue;

        // A heartbeat is held only if the member has nothing to learn or to do. In `UnreleasedPartitions` it only waits
        // for other members to revoke partitions.
        let may_hold = is_confirmed
            && is_group_unchanged
            && !sends_assignment
            && command.member_epoch == after.epoch
            && matches!(after.state, MemberState::Stable | MemberState::UnreleasedPartitions);
        if may_hold && self.hold_consumer(ticket, &group_id, &change.id, &options) {
            return Ok(());
        }

        let assignment = sends_assignment.then_some(assigned);
        let interval_ms = self.next_interval_ms(&group_id, &change.id);
        let answer = ConsumerHeartbeatAnswer::for_member(&change.id, after.epoch, interval_ms, assignment);
        self.answer(ticket, Answer::ConsumerHeartbeat(answer));
        Ok(())
    }

    /// Writes the member's current metadata. Returns whether its subscription changed: its topic names, its pattern or the
    /// pattern's matches.
    /// `viewer` limits the pattern's matches to the topics that the member may describe.
    pub(super) fn note_subscription(
        &mut self,
        draft: &mut Draft<'_>,
        change: &Change,
        viewer: &Viewer,
        options: &ConsumerOptions,
    ) -> Result<bool, Refusal> {
        let is_new = draft.group().member(&change.id).is_none();
        if is_new || change.after.metadata_value() != change.before.metadata_value() {
            draft.write(ConsumerEntry::member(&change.id, &change.after));
        }

        let names_changed = change.before.topics != change.after.topics;
        let old_pattern = change.before.pattern();
        let new_pattern = change.after.pattern();
        let pattern_changed = old_pattern != new_pattern;
        // The stored matches of a pattern are deleted with its last subscriber.
        if let Some(pattern) = old_pattern
            && pattern_changed
            && draft.group().subscribers_of(pattern) == 0
        {
            draft.write(ConsumerEntry::Regex(pattern.clone(), None));
        }
        let Some(pattern) = new_pattern else { return Ok(names_changed || pattern_changed) };

        let resolved_ms = draft.group().regex(pattern).map(|resolved| resolved.timestamp);
        let is_new_to_group = resolved_ms.is_none();
        if is_new_to_group && let Err(reason) = compile(pattern) {
            let message = format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.");
            return Err(Refusal::new(ErrorCode::InvalidRegularExpression, message));
        }

        // A pattern is resolved again at intervals, to follow changes of permissions. A timestamp in the future is
        // stale too.
        let refresh_ms = i64::from(options.regex_refresh_interval_ms);
        let is_fresh = resolved_ms.is_some_and(|at| (0..refresh_ms).contains(&self.now.wall_ms.saturating_sub(at)));
        // Since the coordinator started, it may have had no subscriber with whose permissions it could match new
        // topics. So a known member's first heartbeat resolves the pattern again.
        let live = self.soft.consumers.get(draft.id.as_str()).and_then(|members| members.get(change.id.as_str()));
        let lacked_viewer = !is_new && !change.after.is_classic() && live.is_none_or(|live| live.viewer.is_none());
        let mut matches_changed = false;
        if !is_fresh || lacked_viewer {
            let mut resolved_draft = draft.clone();
            let has_other_matches = self.resolve_pattern(&mut resolved_draft, pattern, viewer);
            // If more topics do not fit into memory, the pattern keeps its previous ones. A new pattern has none to
            // keep, so the later checks of the draft decide.
            if is_new_to_group || self.check_memory(&resolved_draft).is_ok() {
                *draft = resolved_draft;
                matches_changed = has_other_matches;
            }
        }

        // As in Kafka, a member's first pattern starts no rebalance if it is new to the group and matches no topic.
        let matches_nothing = || draft.group().regex(pattern).is_some_and(|resolved| resolved.topics.is_empty());
        if old_pattern.is_none() && is_new_to_group && matches_nothing() {
            return Ok(names_changed);
        }
        Ok(names_changed || pattern_changed || matches_changed)
    }

    /// Resolves a pattern against the current topics and writes the result. Returns whether the matches changed.
    pub(super) fn resolve_pattern(&self, draft: &mut Draft<'_>, pattern: &Str, viewer: &Viewer) -> bool {
        let topics = resolve(pattern, &self.soft.topics, viewer);
        let matches_changed = draft.group().regex(pattern).is_none_or(|resolved| resolved.topics != topics);
        // The record's version increases with each resolution of any pattern in the group.
        let version = draft.group().regexes().map(|(_, resolved)| resolved.version).max().unwrap_or(0) + 1;
        let resolved = ResolvedRegex { topics, version, timestamp: self.now.wall_ms };
        draft.write(ConsumerEntry::regex(pattern, &resolved));
        matches_changed
    }

    /// Restarts the member's session, and sets or cancels its other timers.
    fn update_member_timers(
        &mut self,
        group_id: &Str,
        change: &Change,
        after: &ConsumerMember,
        options: &ConsumerOptions,
    ) {
        let session = Timer::Session { group: group_id.clone(), member: change.id.clone() };
        self.soft.timers.schedule(session, self.now.after_ms(options.session_timeout_ms.into()));
        // The member has switched to the consumer protocol, so its deadlines for JoinGroup and SyncGroup end.
        if change.before.is_classic() {
            self.cancel_classic_timers(group_id, &change.id);
        }
        // This sets the deadline of a new revocation, or cancels it if the member has nothing to revoke.
        self.time_revocation(group_id, &change.id, &change.before, after);
    }

    /// Holds a heartbeat. Returns false if holding is off, or the interval leaves no time for it.
    /// The response is sent when the member's assignment changes, or when the timer fires.
    fn hold_consumer(&mut self, ticket: Ticket, group_id: &Str, member_id: &Str, options: &ConsumerOptions) -> bool {
        let Some(members) = self.soft.consumers.get_mut(group_id.as_str()) else { return false };
        let Some(member) = members.get_mut(member_id.as_str()) else { return false };
        let Some(holding) = self.soft.options.holding(group_id, member.is_own_client) else { return false };
        // The response must arrive within the interval that the member was given (`ms_within` leaves a margin for
        // that), and long before its session expires.
        let hold_ms = holding.ms_within(member.interval_ms).min(options.session_timeout_ms / 3);
        if hold_ms <= 0 {
            return false;
        }

        member.held = Some(ticket);
        let timer = Timer::HeldHeartbeat { group: group_id.clone(), member: member_id.clone() };
        self.soft.timers.schedule(timer, self.now.after_ms(hold_ms.into()));
        true
    }
}

/// The checks of a request that do not depend on the group.
fn check_request(command: &ConsumerHeartbeat, options: &ConsumerOptions) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let is_blank = |text: &Option<Str>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    let epoch = command.member_epoch;
    // In version 0, a member may join without an id, and the coordinator generates one.
    if (command.requires_member_id || epoch > JOINS || epoch == LEAVES) && command.member_id.trim().is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if command.group_id.trim().is_empty() {
        return invalid("GroupId can't be empty.");
    }
    if is_blank(&command.instance_id) {
        return invalid("InstanceId can't be empty.");
    }
    if is_blank(&command.rack_id) {
        return invalid("RackId can't be empty.");
    }

    if epoch == JOINS {
        if command.rebalance_timeout_ms.is_none() {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if command.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if command.topics.is_none() && command.regex.is_none() {
            return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.");
        }
    } else if epoch == AWAY {
        if command.instance_id.is_none() {
            return invalid("InstanceId can't be null.");
        }
    } else if epoch < AWAY {
        return invalid("MemberEpoch is invalid.");
    }

    match &command.assignor {
        Some(name) if !Assignor::named(name).is_some_and(|assignor| options.assignors.contains(&assignor)) => {
            let known: Vec<&str> = options.assignors.iter().map(|assignor| assignor.name()).collect();
            let message = format!("ServerAssignor {name} is not supported. Supported assignors: {}.", known.join(", "));
            Err(Refusal::new(ErrorCode::UnsupportedAssignor, message))
        }
        _ => Ok(()),
    }
}

/// The member that sent the heartbeat, or a new one. A static member is found by its instance id. If the instance
/// joins with a new member id, the draft replaces its previous member.
fn find_member(draft: &mut Draft<'_>, command: &ConsumerHeartbeat) -> Result<Change, Refusal> {
    let group = draft.group();
    let joins = command.member_epoch == JOINS;
    let member_id = if command.member_id.is_empty() { &command.new_member_id } else { &command.member_id };
    let id = group.member_id(member_id).cloned().unwrap_or_else(|| member_id.detached());

    let Some(instance_id) = &command.instance_id else {
        let member = match group.member(&id) {
            Some(member) => member.clone(),
            None if joins => ConsumerMember::new(),
            None => return Err(unknown_member(&draft.id, &id)),
        };
        check_epoch(&member, command)?;
        return Ok(Change::begin(id, member));
    };

    let Some(current_id) = group.of_instance(instance_id).cloned() else {
        if !joins {
            let message = format!("Instance id {instance_id} is unknown.");
            return Err(Refusal::new(ErrorCode::UnknownMemberId, message));
        }
        let member = group.member(&id).cloned().unwrap_or_else(ConsumerMember::new);
        return Ok(Change::begin(id, member));
    };

    let current = group.member(&current_id).cloned().unwrap_or_else(ConsumerMember::new);
    if !joins {
        check_instance(&current_id, instance_id, &id)?;
        check_epoch(&current, command)?;
        return Ok(Change::begin(id, current));
    }
    if current_id == id {
        return Ok(Change::begin(id, current));
    }

    // The instance joins with a new member id. Its previous member must have left temporarily, unless it uses the
    // classic protocol, in which a static member does not announce that.
    if current.epoch != AWAY && !current.is_classic() {
        let message = format!(
            "Static member {id} with instance id {instance_id} cannot join the group because the instance id is owned by \
             {current_id} member."
        );
        return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message));
    }
    let member = draft.replace_static(&current_id, &id, current);
    Ok(Change { replaced: Some(current_id), ..Change::begin(id, member) })
}

impl Draft<'_> {
    /// Replaces a static member with the new id, which inherits its assignment and its target.
    /// Returns the member, which starts again at the epoch of a join.
    pub(super) fn replace_static(&mut self, old_id: &Str, new_id: &Str, mut member: ConsumerMember) -> ConsumerMember {
        member.epoch = JOINS;
        member.previous_epoch = JOINS;
        let target = self.group().target(old_id).cloned().unwrap_or_default();
        self.write_all(ConsumerEntry::member_tombstones(old_id));
        self.write(ConsumerEntry::member(new_id, &member));
        self.write(ConsumerEntry::target(new_id, &target));
        self.write(ConsumerEntry::assignment(new_id, &member));
        member
    }
}

pub(super) fn unknown_member(group_id: &Str, member_id: &Str) -> Refusal {
    Refusal::new(ErrorCode::UnknownMemberId, format!("Member {member_id} is not a member of group {group_id}."))
}

/// Checks that the request comes from the current member for its instance id.
pub(super) fn check_instance(current_id: &Str, instance_id: &Str, member_id: &Str) -> Result<(), Refusal> {
    if current_id == member_id {
        return Ok(());
    }
    let message =
        format!("Static member {member_id} with instance id {instance_id} was fenced by member {current_id}.");
    Err(Refusal::new(ErrorCode::FencedInstanceId, message))
}

/// Accepts a join, the member's epoch, or its previous one if it has only missed a response. Otherwise it is fenced.
fn check_epoch(member: &ConsumerMember, command: &ConsumerHeartbeat) -> Result<(), Refusal> {
    let received = command.member_epoch;
    let ours = member.epoch;
    let fenced = |word: &str| {
        let message = format!(
            "The consumer group member has a {word} member epoch ({received}) than the one known by the group coordinator \
             ({ours}). The member must abandon all its partitions and rejoin."
        );
        Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
    };
    if received == JOINS || received == ours {
        Ok(())
    } else if received > ours {
        fenced("greater")
    } else if received == member.previous_epoch && owns_no_more(command, member) {
        Ok(())
    } else {
        fenced("smaller")
    }
}

/// Whether the member reports its partitions, and all of them are assigned to it.
fn owns_no_more(command: &ConsumerHeartbeat, member: &ConsumerMember) -> bool {
    let assigned = partitions_of(&member.assigned);
    command.owned.as_ref().is_some_and(|owned| {
        owned.iter().all(|(topic, numbers)| {
            assigned.contains_key(topic) && numbers.iter().all(|number| contains(&assigned, *topic, *number))
        })
    })
}

/// Updates the member's metadata from the heartbeat. The member uses the consumer protocol from now on.
fn apply_heartbeat(member: &mut ConsumerMember, command: &ConsumerHeartbeat) {
    let update = |field: &mut Option<Str>, sent: &Option<Str>| {
        if let Some(text) = sent {
            *field = Some(text.detached());
        }
    };

    update(&mut member.instance_id, &command.instance_id);
    update(&mut member.rack_id, &command.rack_id);
    update(&mut member.assignor, &command.assignor);
    update(&mut member.regex, &command.regex);
    member.rebalance_timeout_ms = command.rebalance_timeout_ms.unwrap_or(member.rebalance_timeout_ms);

    // The names and the client's strings are copied only if they have changed.
    if let Some(topics) = &command.topics {
        let names: BTreeSet<&str> = topics.iter().map(Str::as_str).collect();
        if !names.iter().copied().eq(member.topics.iter().map(Str::as_str)) {
            member.topics = names.into_iter().map(Str::from).collect();
        }
    }

    if member.client_id != command.client_id {
        member.client_id = command.client_id.detached();
    }
    if member.client_host != command.client_host {
        member.client_host = command.client_host.detached();
    }

    member.classic = None;
}
