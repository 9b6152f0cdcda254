//! Downgrades a group of the consumer protocol to a classic one when the last member with that protocol is gone.
//!
//! The other members keep their target assignments, and rebalance as classic members. A static member that returns with
//! the classic protocol replaces its old member. No other member then has to rejoin, unless its subscription has
//! changed.
//!
//! A `Draft` is a working copy of the group, whose changes take effect only with `commit_draft`.

use std::collections::BTreeMap;

use types::{ErrorCode, Str};

use super::classic_members::named_assignment;
use super::consumer_protocol;
use super::draft::Draft;
use super::group::ConsumerGroup;
use super::heartbeat::{Change, Refusal};
use super::member::ConsumerMember;
use super::partitions::Partitions;
use crate::classic::{CONSUMER, ClassicGroup};
use crate::coordinator::DecisionContext;
use crate::stored::{StoredGroup, StoredMember};
use crate::{GroupRecord, JoinAnswer, JoinGroup, RebalanceReason};

impl DecisionContext<'_> {
    /// Whether the group is downgraded when this member is removed.
    pub(super) fn may_downgrade_without(&self, group: &ConsumerGroup, member_id: &Str) -> bool {
        // At least one member must remain, and the rest must fit `group.max.size`, the limit for classic groups.
        group.len() > 1 && group.len() - 1 <= self.soft.options.max_group_size && self.is_left_classic(group, member_id)
    }

    /// Whether the group is downgraded when this member, which joins with the classic protocol, has replaced its
    /// predecessor.
    pub(super) fn may_downgrade_with(&self, group: &ConsumerGroup, member_id: &Str) -> bool {
        group.len() <= self.soft.options.max_group_size
            // The group still shows the predecessor's protocol under the new id, so this checks that it was not
            // classic.
            && group.member(member_id).is_some_and(|member| !member.is_classic())
            && self.is_left_classic(group, member_id)
    }

    /// Whether all other members use the classic protocol, and the migration policy allows a downgrade.
    fn is_left_classic(&self, group: &ConsumerGroup, member_id: &Str) -> bool {
        group.is_classic_but_for(member_id) && self.soft.options.consumer.migration.allows_downgrade()
    }

    /// Removes the member, and continues with the others as a classic group.
    pub(super) fn downgrade_without(
        &mut self,
        draft: Draft<'_>,
        member_id: &Str,
        reason: RebalanceReason,
    ) -> Result<(), Refusal> {
        let group_id = draft.id.clone();
        self.become_classic(draft, Some(member_id))?;
        // `open_group` gives the in-memory state of the classic group that was just created.
        self.open_group(&group_id).prepare_rebalance(reason, Some(member_id));
        Ok(())
    }

    /// Lets the member replace its predecessor, and continues as a classic group.
    /// `has_changed` means that its subscription differs from its predecessor's. `owned` has the partitions that it
    /// reports as its own.
    pub(super) fn downgrade_with(
        &mut self,
        mut draft: Draft<'_>,
        change: &Change,
        has_changed: bool,
        owned: &Partitions,
        command: &JoinGroup,
    ) -> Result<JoinAnswer, Refusal> {
        let group_id = draft.id.clone();
        // No rebalance may be necessary, so the member takes its step toward the target now. That affects `is_settled`.
        if !has_changed {
            let has_subscription_changed = false;
            self.reconcile(&mut draft, change, has_subscription_changed, Some(owned))?;
        }

        // Targets become assignments, although members may not have reached them yet. Such a group must rebalance.
        let is_settled = draft.group().state() == super::state::ConsumerGroupState::Stable;
        let no_leaving_member = None;
        self.become_classic(draft, no_leaving_member)?;
        if let Some(replaced) = &change.replaced {
            self.forget_consumer(&group_id, replaced, ErrorCode::FencedInstanceId);
        }

        let mut group = self.open_group(&group_id);
        if has_changed || !is_settled {
            group.prepare_rebalance(RebalanceReason::StaticMemberReplaced, Some(&change.id));
        }
        // The join gets its response at once. If a rebalance has just begun, the member learns that from its SyncGroup.
        let mut answer = group.group.join_response(&change.id);
        let is_leader = answer.leader == change.id;
        // The leader skips the assignment, because the group already has one.
        if command.supports_skipping_assignment {
            answer.skip_assignment = is_leader;
        } else if is_leader {
            // A client before version 9 cannot skip it. Without a leader's id, it acts as a follower.
            answer.leader = Str::EMPTY;
            answer.members.clear();
        }
        Ok(answer)
    }

    /// Rewrites the group as a classic one without this member, and creates its in-memory state.
    fn become_classic(&mut self, mut draft: Draft<'_>, without: Option<&Str>) -> Result<(), Refusal> {
        let group_id = draft.id.clone();
        let group = draft.group().clone();
        let (stored, protocols) = self.classic_form(&group, without)?;
        draft.write_all(draft.group().tombstones());
        let mut classic = ClassicGroup::from_stored(group_id.clone(), &stored);
        for (id, protocols) in protocols {
            classic.members.set_protocols(&id, protocols);
        }
        // The classic group's record goes into the same batch as the tombstones, so the change is atomic.
        draft.write_beside(classic.record());
        // The classic group reports its own rebalance.
        draft.rebalance = None;
        self.commit_draft(draft)?;

        // `None` hides the group of the consumer protocol from the rest of this request's handling.
        self.drafts.insert(group_id.clone(), None);
        for id in group.member_ids() {
            // A heartbeat whose response was being delayed gets this code.
            let code = if Some(&id) == without { ErrorCode::UnknownMemberId } else { ErrorCode::RebalanceInProgress };
            self.forget_consumer(&group_id, &id, code);
        }
        // From here on, the classic group is charged for its members' memory.
        classic.count_in(&self.soft.usage);
        self.soft.groups.insert(group_id.clone(), classic);
        self.open_group(&group_id).restart_sessions();
        Ok(())
    }

    /// Converts the group to a classic one, leaving out the member `without`. A `StoredGroup` is the form that the log
    /// stores, which has only each member's metadata for the elected protocol. So this also returns all protocols of
    /// the members, which later elections need.
    fn classic_form(
        &self,
        group: &ConsumerGroup,
        without: Option<&Str>,
    ) -> Result<(StoredGroup, MemberProtocols), Refusal> {
        let members: Vec<(&Str, &ConsumerMember)> = group.members().filter(|(id, _)| Some(*id) != without).collect();
        let mut supported = MemberProtocols::new();
        for (id, member) in &members {
            // The callers have checked that all these members are classic.
            let Some(classic) = &member.classic else { return Err(ErrorCode::UnknownServerError.into()) };
            supported.insert((*id).clone(), classic.protocols.clone());
        }
        let protocol_name = elected(&supported).ok_or(ErrorCode::InconsistentGroupProtocol)?;

        let nothing = Partitions::new();
        let stored = members.iter().map(|(id, member)| {
            let protocols = &supported[*id];
            let metadata = protocols.iter().find(|(name, _)| *name == protocol_name);
            let metadata = metadata.map(|(_, metadata)| metadata.clone()).unwrap_or_default();
            // The assignment is encoded in the version of the member's subscription, or in 0 if that cannot be parsed.
            let version = consumer_protocol::subscription(&metadata).map_or(0, |subscription| subscription.version);
            // The member's target assignment has topic ids. `named_assignment` encodes it with the topic names that
            // classic members expect, and omits deleted topics.
            let target = group.target(id).unwrap_or(&nothing);
            StoredMember {
                member_id: (*id).clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.classic.as_ref().map_or(0, |classic| classic.session_timeout_ms),
                subscription: metadata,
                assignment: named_assignment(target, version, &self.soft.topics),
            }
        });
        // A consumer group has no leader, so the first member becomes it.
        let stored = StoredGroup {
            generation: group.epoch,
            protocol_type: Some(Str::from_static(CONSUMER)),
            protocol_name: Some(protocol_name.clone()),
            leader: members.first().map(|(id, _)| (*id).clone()),
            state_timestamp: Some(self.now.wall_ms),
            members: stored.collect(),
        };
        Ok((stored, supported))
    }
}

/// The protocols of each member.
type MemberProtocols = BTreeMap<Str, Vec<(Str, bytes::Bytes)>>;

/// The protocol that all members support and most prefer.
fn elected(supported: &MemberProtocols) -> Option<Str> {
    let all_support = |name: &Str| supported.values().all(|protocols| protocols.iter().any(|(other, _)| other == name));
    let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
    for protocols in supported.values() {
        if let Some((name, _)) = protocols.iter().find(|(name, _)| all_support(name)) {
            *votes.entry(name).or_default() += 1;
        }
    }
    votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
}

impl DecisionContext<'_> {
    /// Removes an empty group of the consumer protocol, so that a classic group can take its id.
    pub(crate) fn remove_empty_consumer_group(&mut self, group_id: &Str) {
        let mut records = self.consumer_tombstones(group_id);
        self.out.records.append(&mut records);
        self.forget_consumer_group(group_id);
    }

    /// Hides the group from the rest of this decision.
    /// A decision is the handling of one request or timeout. Its records are applied only when it ends.
    pub(crate) fn forget_consumer_group(&mut self, group_id: &Str) {
        self.drafts.insert(group_id.clone(), None);
        self.soft.consumers.remove(group_id.as_str());
    }

    /// The records that remove a group of the consumer protocol.
    pub(crate) fn consumer_tombstones(&self, group_id: &Str) -> Vec<GroupRecord> {
        let mut draft = self.draft(group_id);
        draft.write_all(draft.group().tombstones());
        draft.records
    }
}
