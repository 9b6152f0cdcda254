//! Classic members in a group of the consumer protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! To such a member the group looks like a classic group with short rebalances. The generation is its member epoch,
//! joins and syncs get an immediate response, and there is no leader. A heartbeat response requests a rejoin when there
//! is a new target, when the member must revoke partitions, or when a partition that it waits for is free. It does not
//! while the target is delayed, because the member would rejoin repeatedly in vain (KAFKA-20272).
//!
//! The *target* is the assignment that the coordinator has computed for the group's epoch. A new one is *delayed* until
//! the assignment interval has passed since the last. A `Draft` is a working copy of the group, whose changes take
//! effect only with `commit_draft`. `self.durable` is the state that the log stores, and `self.soft` is the state that
//! exists only in memory. A `Ticket` identifies the request that gets a response.

use std::collections::BTreeMap;

use bytes::Bytes;
use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::consumer_protocol::{self, Subscription};
use super::draft::Draft;
use super::group::ConsumerGroup;
use super::heartbeat::{Change, Refusal, check_instance};
use super::member::{ClassicMember, ConsumerMember, MemberState};
use super::partitions::{Partitions, collect, holds};
use super::regex::Viewer;
use super::topics::Topics;
use crate::classic::CONSUMER;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{
    Answer, Heartbeat, JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup, LeavingMember, LeftMember, RebalanceReason,
    SyncAnswer, SyncGroup,
};

impl DecisionContext<'_> {
    /// Whether this is a group of the consumer protocol with members. A classic group can replace an empty one.
    pub(crate) fn has_consumers(&self, group_id: &str) -> bool {
        self.consumer_group(group_id).is_some_and(|group| !group.is_empty())
    }

    pub(crate) fn join_consumers(&mut self, ticket: Ticket, command: JoinGroup) {
        let member_id = command.member_id.clone();
        match self.classic_join(&command) {
            Ok(answer) => self.answer(ticket, Answer::Join(answer)),
            Err(refusal) => self.answer(ticket, Answer::Join(JoinAnswer::refused(refusal.code, member_id))),
        }
    }

    /// Adds or updates the member, and moves it one step toward its target. MEMBER_ID_REQUIRED is returned as `Ok`,
    /// because that response carries the new id.
    fn classic_join(&mut self, command: &JoinGroup) -> Result<JoinAnswer, Refusal> {
        let options = self.soft.options.of_group(&command.group_id).clone();
        let mut draft = self.draft(&command.group_id);
        let has_no_id = command.member_id.is_empty();
        let member_id = if has_no_id { &command.new_member_id } else { &command.member_id };
        let is_member = draft.group().member(member_id).is_some();
        if !is_member && draft.group().len() >= options.max_group_size {
            // This counts the rejection for the operator. The 0 means that no sufficient limit is known.
            self.soft.rejections.note_for(&state_machine::limits::CONSUMER_MEMBERS, &draft.id, 0);
            return Err(ErrorCode::GroupMaxSizeReached.into());
        }

        let names = command.protocols.iter().map(|(name, _)| name);
        if command.protocol_type.as_str() != CONSUMER || !draft.group().supports_protocols(names) {
            return Err(ErrorCode::InconsistentGroupProtocol.into());
        }
        // From JoinGroup version 4 on, a dynamic member must join again with its new id. Unlike a classic group, this
        // one does not remember the id: the next join with it creates the member.
        if has_no_id && command.instance_id.is_none() && command.requires_known_member_id {
            return Ok(JoinAnswer::refused(ErrorCode::MemberIdRequired, member_id.detached()));
        }

        // The subscription is read from the member's preferred protocol.
        let (_, metadata) = command.protocols.first().ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let subscription =
            consumer_protocol::subscription(metadata).map_err(|_| ErrorCode::InconsistentGroupProtocol)?;

        // A `Change` has the member before and after this request, and the id of the static member that it replaces.
        let mut change = find_classic_member(&mut draft, command, member_id, has_no_id)?;
        apply_join(&mut change.after, command, &subscription);
        // The replaced static member may have been the last one that used the consumer protocol.
        // The group is then downgraded: it becomes a classic group again.
        let may_downgrade = change.replaced.is_some() && self.may_downgrade_with(draft.group(), &change.id);

        // `note_subscription` writes the member's metadata to the draft. The `Viewer` limits the topics that a pattern
        // may match, and a classic member has no pattern.
        let has_subscription_changed =
            self.note_subscription(&mut draft, &change, &Viewer::of_everything(), &options)?;
        let topics = self.soft.topics.clone();
        if has_subscription_changed {
            draft.bump_epoch(&topics, change.rebalance_reason(is_member), Some(&change.id));
        }

        let owned = owned_partitions(&subscription, &topics);
        if may_downgrade {
            return self.downgrade_with(draft, &change, has_subscription_changed, &owned, command);
        }

        // `retarget` computes a new target if one is due, and `reconcile` returns the member after its step toward it.
        let target = self.retarget(&mut draft)?;
        let after = self.reconcile(&mut draft, &change, has_subscription_changed, Some(&owned))?;

        let group_id = draft.id.clone();
        let is_unchanged = !draft.has_changed();
        self.commit_draft(draft)?;
        if let Some(replaced) = &change.replaced {
            // This drops the timers of the old member id, and fails its waiting heartbeat, if any.
            self.forget_consumer(&group_id, replaced, ErrorCode::FencedInstanceId);
        }

        // The member has rejoined, and must now sync within its rebalance timeout.
        self.soft.timers.cancel(Timer::ClassicJoin { group: group_id.clone(), member: change.id.clone() });
        // For a classic member, this only cancels the timer for revoking partitions. The sync timer below and the join
        // timer of `expect_classic_join` apply instead.
        self.time_revocation(&group_id, &change.id, &change.before, &after);
        self.restart_consumer_session(&group_id, &change.id, command.session_timeout_ms);
        let sync = Timer::ClassicSync { group: group_id.clone(), member: change.id.clone() };
        self.soft.timers.schedule(sync, self.now.after_ms(after.rebalance_timeout_ms.into()));
        // This sets the timer that computes a delayed target. If the group has changed, the timer fires at once for
        // other members whose heartbeats are parked until a change.
        self.expect_target(&group_id, target, !is_unchanged);

        // `refused` only supplies the member id and the empty fields. Without a leader's id, the client acts as a
        // follower and computes no assignment.
        Ok(JoinAnswer {
            error: ErrorCode::None,
            generation: after.epoch,
            protocol_type: Some(Str::from_static(CONSUMER)),
            protocol_name: after.classic_protocol().map(|(name, _)| name.clone()),
            ..JoinAnswer::refused(ErrorCode::None, change.id)
        })
    }

    pub(crate) fn sync_consumers(&mut self, ticket: Ticket, command: &SyncGroup) {
        let answer = self.classic_sync(command).unwrap_or_else(|refusal| SyncAnswer::refused(refusal.code));
        self.answer(ticket, Answer::Sync(answer));
    }

    /// Returns the member's current assignment, unless a newer target requires it to rejoin first.
    fn classic_sync(&mut self, command: &SyncGroup) -> Result<SyncAnswer, Refusal> {
        let (id, member) = self.classic_member(&command.group_id, &command.member_id, command.instance_id.as_ref())?;
        let target_epoch = self.consumer_group(&command.group_id).map_or(0, |group| group.target_epoch);
        if member.epoch != command.generation {
            return Err(ErrorCode::IllegalGeneration.into());
        }
        let (protocol, metadata) = member.classic_protocol().cloned().unwrap_or_default();
        if command.protocol_type.as_ref().is_some_and(|requested| requested.as_str() != CONSUMER)
            || command.protocol_name.as_ref().is_some_and(|requested| *requested != protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol.into());
        }
        // A member that is revoking partitions has already rejoined, and rejoins again when it has revoked them.
        if target_epoch > member.epoch && member.state != MemberState::UnrevokedPartitions {
            self.expect_classic_join(&command.group_id, &id, &member);
            return Err(ErrorCode::RebalanceInProgress.into());
        }

        // The timers outlive the request, so they get the stored id, or a copy that is detached from the request's
        // buffer.
        let group = self.durable.consumers.get_key_value(command.group_id.as_str());
        let group_id = group.map_or_else(|| command.group_id.detached(), |(id, _)| id.clone());
        self.soft.timers.cancel(Timer::ClassicSync { group: group_id.clone(), member: id.clone() });
        let session_ms = member.classic.as_ref().map_or(0, |classic| classic.session_timeout_ms);
        self.restart_consumer_session(&group_id, &id, session_ms);

        // The assignment is encoded in the version of the member's subscription.
        let version = consumer_protocol::subscription(&metadata).map_or(0, |subscription| subscription.version);
        Ok(SyncAnswer {
            error: ErrorCode::None,
            protocol_type: command.protocol_type.clone(),
            protocol_name: command.protocol_name.clone(),
            assignment: named_assignment(&super::member::partitions_of(&member.assigned), version, &self.soft.topics),
        })
    }

    pub(crate) fn heartbeat_consumers(&mut self, ticket: Ticket, command: &Heartbeat) {
        let code = match self.classic_heartbeat(command) {
            Ok(()) => ErrorCode::None,
            Err(refusal) => refusal.code,
        };
        self.answer(ticket, Answer::Heartbeat(code));
    }

    /// Restarts the member's session. Fails with REBALANCE_IN_PROGRESS to request a rejoin.
    fn classic_heartbeat(&mut self, command: &Heartbeat) -> Result<(), Refusal> {
        let (id, member) = self.classic_member(&command.group_id, &command.member_id, command.instance_id.as_ref())?;
        if member.epoch != command.generation {
            return Err(ErrorCode::IllegalGeneration.into());
        }

        let group_id = command.group_id.detached();
        let session_ms = member.classic.as_ref().map_or(0, |classic| classic.session_timeout_ms);
        self.restart_consumer_session(&group_id, &id, session_ms);

        let Some(group) = self.consumer_group(&group_id) else { return Ok(()) };
        // In `UnrevokedPartitions` the member must give partitions up. In `UnreleasedPartitions` it waits for those of
        // other members, and can take them when none has an owner any more.
        let must_rejoin = member.epoch < group.target_epoch
            || member.state == MemberState::UnrevokedPartitions
            || (member.state == MemberState::UnreleasedPartitions && !waits_for_others(group, &id, &member));
        if must_rejoin {
            self.expect_classic_join(&group_id, &id, &member);
            return Err(ErrorCode::RebalanceInProgress.into());
        }
        Ok(())
    }

    /// Removes the members that the request names. Each gets its own error code, unless the removal fails as a whole.
    pub(crate) fn leave_consumers(&mut self, ticket: Ticket, command: LeaveGroup) {
        let draft = self.draft(&command.group_id);
        let found = command.members.iter().map(|leaving| leaving_member(draft.group(), leaving));
        let found: Vec<Result<Str, ErrorCode>> = found.collect();
        let mut leaving: Vec<Str> = found.iter().filter_map(|found| found.as_ref().ok().cloned()).collect();
        // A request may name a member twice.
        leaving.sort();
        leaving.dedup();

        let removed =
            if leaving.is_empty() { Ok(()) } else { self.remove_consumers(draft, &leaving, RebalanceReason::Left) };
        let answer = match removed {
            Ok(()) => {
                let members = command.members.into_iter().zip(found).map(|(leaving, found)| LeftMember {
                    error: found.as_ref().err().copied().unwrap_or(ErrorCode::None),
                    member_id: leaving.member_id,
                    instance_id: leaving.instance_id,
                });
                LeaveAnswer { error: ErrorCode::None, members: members.collect() }
            }
            Err(refusal) => LeaveAnswer { error: refusal.code, members: Vec::new() },
        };
        self.answer(ticket, Answer::Leave(answer));
    }

    /// The id and a copy of a member that uses the classic protocol. Any other member gives UNKNOWN_MEMBER_ID.
    fn classic_member(
        &self,
        group_id: &str,
        member_id: &Str,
        instance_id: Option<&Str>,
    ) -> Result<(Str, ConsumerMember), Refusal> {
        let group = self.consumer_group(group_id).ok_or(ErrorCode::UnknownMemberId)?;
        let id = match instance_id {
            None => group.member_id(member_id).ok_or(ErrorCode::UnknownMemberId)?,
            Some(instance_id) => {
                let current = group.of_instance(instance_id).ok_or(ErrorCode::UnknownMemberId)?;
                // This fails with FENCED_INSTANCE_ID if the instance has another member id than the request.
                check_instance(current, instance_id, member_id)?;
                current
            }
        };
        let member = group.member(id).filter(|member| member.is_classic()).ok_or(ErrorCode::UnknownMemberId)?;
        Ok((id.clone(), member.clone()))
    }

    pub(super) fn restart_consumer_session(&mut self, group_id: &Str, member_id: &Str, session_ms: i32) {
        let timer = Timer::Session { group: group_id.clone(), member: member_id.clone() };
        self.soft.timers.schedule(timer, self.now.after_ms(session_ms.into()));
    }

    /// The member must rejoin within its rebalance timeout, counted from the first response that requested it.
    fn expect_classic_join(&mut self, group_id: &Str, member_id: &Str, member: &ConsumerMember) {
        let timer = Timer::ClassicJoin { group: group_id.detached(), member: member_id.clone() };
        self.soft.timers.schedule_once(timer, self.now.after_ms(member.rebalance_timeout_ms.into()));
    }

    pub(super) fn cancel_classic_timers(&mut self, group_id: &Str, member_id: &Str) {
        self.soft.timers.cancel(Timer::ClassicJoin { group: group_id.clone(), member: member_id.clone() });
        self.soft.timers.cancel(Timer::ClassicSync { group: group_id.clone(), member: member_id.clone() });
    }
}

/// The member that joins, or a new one. A static member that joins without a member id replaces its predecessor.
/// `given` is the request's member id, or a newly generated one if the request has none (`is_unknown`).
fn find_classic_member(
    draft: &mut Draft<'_>,
    command: &JoinGroup,
    given: &Str,
    is_unknown: bool,
) -> Result<Change, Refusal> {
    let group = draft.group();
    let id = group.member_id(given).cloned().unwrap_or_else(|| given.detached());
    let known = group.member(&id).cloned().unwrap_or_else(ConsumerMember::new);
    let Some(instance_id) = &command.instance_id else { return Ok(Change::begin(id, known)) };

    match group.of_instance(instance_id).cloned() {
        None if is_unknown => Ok(Change::begin(id, known)),
        None => Err(ErrorCode::UnknownMemberId.into()),
        Some(current_id) if !is_unknown => {
            check_instance(&current_id, instance_id, &id)?;
            let current = group.member(&current_id).cloned().unwrap_or_else(ConsumerMember::new);
            Ok(Change::begin(current_id, current))
        }
        Some(current_id) => {
            let current = group.member(&current_id).cloned().unwrap_or_else(ConsumerMember::new);
            // The new id inherits the assignment and the target, and starts again at the member epoch of a join.
            let member = draft.replace_static(&current_id, &id, current);
            Ok(Change { replaced: Some(current_id), ..Change::begin(id, member) })
        }
    }
}

/// Updates the member's metadata from the join. The member uses the classic protocol from now on.
fn apply_join(member: &mut ConsumerMember, command: &JoinGroup, subscription: &Subscription) {
    member.instance_id = command.instance_id.as_ref().map(Str::detached).or_else(|| member.instance_id.clone());
    member.rack_id = subscription.rack_id.clone().or_else(|| member.rack_id.clone());
    member.rebalance_timeout_ms = match command.rebalance_timeout_ms {
        // Version 0 of JoinGroup has no rebalance timeout.
        -1 => command.session_timeout_ms,
        given => given,
    };
    member.topics = subscription.topics.clone();
    // Classic members subscribe to names only.
    member.regex = Some(Str::EMPTY);
    member.client_id = command.client_id.detached();
    member.client_host = command.client_host.detached();
    let protocols = command.protocols.iter();
    member.classic = Some(ClassicMember {
        session_timeout_ms: command.session_timeout_ms,
        protocols: protocols.map(|(name, metadata)| (name.detached(), Bytes::copy_from_slice(metadata))).collect(),
    });
}

/// The partitions that the member reports as its own, without those of deleted topics.
pub(super) fn owned_partitions(subscription: &Subscription, topics: &Topics) -> Partitions {
    collect(subscription.owned.iter().filter_map(|(name, numbers)| Some((topics.topic(name)?.id, numbers.clone()))))
}

/// Whether another member still owns a partition of this member's target.
fn waits_for_others(group: &ConsumerGroup, id: &Str, member: &ConsumerMember) -> bool {
    let Some(target) = group.target(id) else { return false };
    for (&topic, partitions) in target {
        for &partition in partitions {
            let is_own = holds(&member.assigned, topic, partition) || holds(&member.revoking, topic, partition);
            if !is_own && group.is_held(topic, partition) {
                return true;
            }
        }
    }
    false
}

/// The id of the member that an entry of a LeaveGroup request refers to.
fn leaving_member(group: &ConsumerGroup, leaving: &LeavingMember) -> Result<Str, ErrorCode> {
    let id = match &leaving.instance_id {
        None => group.member_id(&leaving.member_id).ok_or(ErrorCode::UnknownMemberId)?,
        Some(instance_id) => {
            let current = group.of_instance(instance_id).ok_or(ErrorCode::UnknownMemberId)?;
            // An administrator names the instance alone.
            if !leaving.member_id.is_empty() && *current != leaving.member_id {
                return Err(ErrorCode::FencedInstanceId);
            }
            current
        }
    };
    Ok(id.clone())
}

/// An assignment by topic name, as classic members expect it. Deleted topics are omitted.
pub(super) fn named_assignment(partitions: &Partitions, version: i16, topics: &Topics) -> Bytes {
    let named = partitions
        .iter()
        .filter_map(|(topic, numbers)| Some((topics.name(*topic)?, numbers.iter().copied().collect())));
    let named: BTreeMap<Str, Vec<i32>> = named.collect();
    consumer_protocol::assignment_bytes(version, &named)
}
