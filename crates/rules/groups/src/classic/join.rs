//! JoinGroup (11), versions 0-9: a member joins a group, or rejoins it in a rebalance.
//!
//! The response waits for the end of the join phase, unless the join changes nothing. From version 4, a dynamic member
//! must first obtain its id (MEMBER_ID_REQUIRED), so that a client that gives up in between leaves no member behind.
//! Version 9 lets a returning static leader keep the current assignment.
//!
//! A rejected join never creates a group.

use std::fmt::Write;

use bytes::Bytes;
use state_machine::{Ticket, for_newcomers, limits};
use types::{ErrorCode, Str};

use super::member::{Member, bytes_of, bytes_with, detached_protocols};
use super::{GroupContext, GroupState};
use crate::coordinator::DecisionContext;
use crate::{Answer, GroupRecord, RebalanceReason};

/// The maximum length of a protocol type. An empty group keeps its type, and no member's memory accounts for it then.
const MAX_PROTOCOL_TYPE_BYTES: usize = 255;

/// A JoinGroup request.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinGroup {
    /// The group.
    pub group_id: Str,
    /// The member id; empty if it has none yet.
    pub member_id: Str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Str>,
    /// What kind of group it expects: "consumer", "connect", "sr", ...
    pub protocol_type: Str,
    /// The protocols that it supports, the preferred one first, with its metadata for each.
    pub protocols: Vec<(Str, Bytes)>,
    /// Its session timeout.
    pub session_timeout_ms: i32,
    /// How long it may take to rejoin; -1 (version 0) stands for the session timeout.
    pub rebalance_timeout_ms: i32,
    /// The client id of the request.
    pub client_id: Str,
    /// "/" and the client's address.
    pub client_host: Str,
    /// The id that it gets if it has none: `new_member_id` of new random bytes.
    pub new_member_id: Str,
    /// Version 4 and later: a dynamic member must join again with its new id.
    pub requires_known_member_id: bool,
    /// Version 9 and later: the response can instruct the leader to skip the assignment.
    pub supports_skipping_assignment: bool,
}

/// The JoinGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinAnswer {
    /// The error code.
    pub error: ErrorCode,
    /// The generation; -1 with an error.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The selected protocol. Responses before version 7 have "" in place of null.
    pub protocol_name: Option<Str>,
    /// The group leader, which computes the assignment.
    pub leader: Str,
    /// The leader skips the assignment, and the group keeps its current one.
    pub skip_assignment: bool,
    /// The member's id from now on.
    pub member_id: Str,
    /// For the leader: all members.
    pub members: Vec<JoinedMember>,
}

/// A member as its leader sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// Its metadata for the selected protocol.
    pub metadata: Bytes,
}

impl JoinAnswer {
    pub(crate) fn refused(error: ErrorCode, member_id: Str) -> JoinAnswer {
        JoinAnswer {
            error,
            generation: -1,
            protocol_type: None,
            protocol_name: None,
            leader: Str::EMPTY,
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// A member id: the instance id of a static member or else the client id, and a random UUID in hexadecimal as Java
/// writes it.
pub fn new_member_id(client_id: &str, instance_id: Option<&str>, random: [u8; 16]) -> Str {
    // The bits that mark a UUID as version 4, variant 1.
    let mut uuid = random;
    uuid[6] = (uuid[6] & 0x0f) | 0x40;
    uuid[8] = (uuid[8] & 0x3f) | 0x80;

    let mut text = String::from(instance_id.unwrap_or(client_id));
    for (index, byte) in uuid.iter().enumerate() {
        // A hyphen follows the prefix, and separates the UUID's groups of 4, 2, 2, 2 and 6 bytes.
        if matches!(index, 0 | 4 | 6 | 8 | 10) {
            text.push('-');
        }
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    Str::from(text)
}

impl DecisionContext<'_> {
    /// Handles a JoinGroup request, and creates the group if necessary. The `Ticket` identifies the request for its
    /// response, which may come later.
    pub(crate) fn join(&mut self, ticket: Ticket, command: JoinGroup) {
        // A consumer group is one that uses the consumer protocol (KIP-848). If it has members, the classic member
        // joins it. An empty consumer or streams group is replaced by a classic one, and `check_join` rejects a streams
        // group with members.
        let joins_consumers = self.has_consumers(&command.group_id);
        let replaces_consumers = !joins_consumers && self.consumer_group(&command.group_id).is_some();
        let replaces_streams = self.streams_group(&command.group_id).is_some();
        let is_new_group = replaces_consumers || replaces_streams || !self.has_group(&command.group_id);

        if let Err(code) = self.check_join(&command, is_new_group) {
            self.answer(ticket, Answer::Join(JoinAnswer::refused(code, command.member_id)));
            return;
        }
        if joins_consumers {
            self.join_consumers(ticket, command);
            return;
        }

        let group_id = command.group_id.clone();
        // `open_group` creates the classic group's in-memory ("soft") state if it has none. An empty group of another
        // type is removed only after the join is accepted.
        let joined = self.open_group(&group_id).join(ticket, command);
        if let Err(refusal) = joined {
            self.answer(ticket, Answer::Join(*refusal));
            if is_new_group {
                self.drop_soft_state(&group_id);
            }
        } else if is_new_group {
            if replaces_consumers {
                self.remove_empty_consumer_group(&group_id);
            } else if replaces_streams {
                // The coordinator appends `out.records` to its log after this call, and applies them only then. Until
                // then, `forget_streams_group` hides the old group.
                let tombstones = self.streams_tombstones(&group_id);
                self.out.records.extend(tombstones);
                self.forget_streams_group(&group_id);
            }
            // This is the in-memory state that `open_group` has created.
            let Some(group) = self.live_group(&group_id) else { return };
            // Written now, so that the group is stored before its first generation.
            let record = group.group.empty_record();
            self.out.records.push(record);
        }
        // If the group has neither members nor pending members, which have an id but have not joined with it yet, this
        // marks its in-memory state for removal.
        self.note_idle(&group_id);
    }

    /// The checks that do not depend on the group's members.
    fn check_join(&self, command: &JoinGroup, is_new_group: bool) -> Result<(), ErrorCode> {
        let options = &self.soft.options;
        let metadata_bytes = command.protocols.iter().map(|(_, metadata)| metadata.len()).max().unwrap_or(0);
        if command.group_id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else if command.session_timeout_ms < options.min_session_timeout_ms
            || command.session_timeout_ms > options.max_session_timeout_ms
        {
            Err(ErrorCode::InvalidSessionTimeout)
        } else if command.member_id.is_empty() && command.new_member_id.len() > i16::MAX as usize {
            // The id comes from a client id of maximal length, and would fit into no response or record.
            Err(ErrorCode::InvalidRequest)
        } else if command.protocol_type.len() > MAX_PROTOCOL_TYPE_BYTES
            || self.has_streams_members(&command.group_id)
            || self.share_group(&command.group_id).is_some()
        {
            Err(ErrorCode::InconsistentGroupProtocol)
        } else if self.soft.is_being_deleted(&command.group_id) {
            // The error is retriable, and the retry finds a new group when the deletion is complete.
            Err(ErrorCode::CoordinatorLoadInProgress)
        } else if is_new_group && !command.member_id.is_empty() {
            Err(ErrorCode::UnknownMemberId)
        } else if is_new_group && !self.has_capacity_for_group() {
            Err(ErrorCode::PolicyViolation)
        } else if metadata_bytes > options.max_uncompressed_bytes() {
            // With this metadata the group's record would be too large. Kafka reports that only when the group syncs.
            let rejections = &self.soft.rejections;
            Err(crate::batch_size::reject_uncompressed(options, rejections, &command.group_id, metadata_bytes))
        } else {
            Ok(())
        }
    }
}

/// The response to a rejected join.
type Refused = Box<JoinAnswer>;

fn refused(error: ErrorCode, member_id: Str) -> Result<(), Refused> {
    Err(Box::new(JoinAnswer::refused(error, member_id)))
}

impl GroupContext<'_> {
    /// With `Ok`, the join has its response or waits for the end of the join phase. The caller responds to an error.
    fn join(&mut self, ticket: Ticket, mut command: JoinGroup) -> Result<(), Refused> {
        if !self.has_capacity_for(&command.member_id) {
            // This counts the rejection for the operator. The zero means that the limit that would suffice is unknown.
            self.rejections.note_for(&limits::CLASSIC_MEMBERS, &self.group.id, 0);
            // If the client is a member, it is excluded from the next generation, so it is removed at once.
            self.drop_member(&command.member_id);
            return refused(ErrorCode::GroupMaxSizeReached, Str::EMPTY);
        }
        if !self.has_memory_for(&command) {
            self.rejections.note(&limits::MEMBER_MEMORY);
            return refused(ErrorCode::GroupMaxSizeReached, Str::EMPTY);
        }
        if !self.group.supports_protocols(&command.protocol_type, command.protocols.iter().map(|(name, _)| name)) {
            return refused(ErrorCode::InconsistentGroupProtocol, command.member_id);
        }

        // The protocols outlive the request, so they are copied out of its buffer.
        command.protocols = detached_protocols(command.protocols);
        if command.rebalance_timeout_ms == -1 {
            command.rebalance_timeout_ms = command.session_timeout_ms;
        }
        if command.member_id.is_empty() { self.join_unknown(ticket, command) } else { self.join_known(ticket, command) }
    }

    /// Whether the member is already in the group, or the group has capacity for it. During the join phase only the
    /// members that have rejoined count, so the last ones to rejoin are excluded after the limit was lowered.
    fn has_capacity_for(&self, member_id: &str) -> bool {
        let member = self.group.members.get(member_id);
        let limit = self.options.max_group_size;
        match self.group.state() {
            GroupState::Empty | GroupState::Dead => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(|member| member.is_awaiting_join()) || self.group.members.awaiting_join() < limit
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.group.members.len() < limit
            }
        }
    }

    /// Whether the member's metadata fits into the memory limit. A member whose metadata does not grow is always
    /// accepted. New members have a lower limit, which reserves memory for the existing ones.
    fn has_memory_for(&self, command: &JoinGroup) -> bool {
        let members = &self.group.members;
        // A returning static member has no member id yet, so it is found by its instance id.
        let known = match &command.instance_id {
            Some(instance_id) => members.of_instance(instance_id).and_then(|id| members.get(id)),
            None => members.get(&command.member_id),
        };
        let protocol_bytes = bytes_of(&command.protocols);
        let growth = match known {
            Some(member) => protocol_bytes.saturating_sub(bytes_of(member.protocols())),
            None => {
                let instance_id = command.instance_id.as_deref();
                protocol_bytes
                    + bytes_with(&command.new_member_id, instance_id, &command.client_id, &command.client_host)
            }
        };

        let limit = self.options.max_member_bytes;
        // `for_newcomers` is seven eighths of the limit. `bytes_of_all` covers the members of all groups on this node.
        let limit = if known.is_some() { limit } else { for_newcomers(limit) };
        growth == 0 || members.bytes_of_all().saturating_add(growth) <= limit
    }

    /// Handles a join without a member id.
    fn join_unknown(&mut self, ticket: Ticket, command: JoinGroup) -> Result<(), Refused> {
        let member_id = command.new_member_id.detached();
        // The broker generates the id at random, so an empty or repeated one is its own fault.
        if member_id.is_empty()
            || self.group.members.contains(&member_id)
            || self.group.pending_joins.contains(member_id.as_str())
        {
            return refused(ErrorCode::UnknownServerError, Str::EMPTY);
        }

        // A static member skips MEMBER_ID_REQUIRED, because its instance id already identifies its retries.
        if let Some(instance_id) = &command.instance_id {
            match self.group.members.of_instance(instance_id).cloned() {
                Some(old_id) => self.replace_static_member(ticket, command, old_id, member_id),
                None => self.add_member(ticket, command, member_id),
            }
            return Ok(());
        }
        if !command.requires_known_member_id {
            self.add_member(ticket, command, member_id);
            return Ok(());
        }

        // The member is pending until it joins again with its new id.
        if self.group.pending_joins.len() >= self.options.max_pending_members {
            self.rejections.note_for(&limits::PENDING_MEMBERS, &self.group.id, 0);
            return refused(ErrorCode::GroupMaxSizeReached, Str::EMPTY);
        }
        self.group.pending_joins.insert(member_id.clone());
        // The id is dropped unless the client uses it within its session timeout.
        self.expect_member(member_id.clone(), command.session_timeout_ms);
        self.answer(ticket, Answer::Join(JoinAnswer::refused(ErrorCode::MemberIdRequired, member_id)));
        Ok(())
    }

    /// Handles the join of a member or a pending member.
    fn join_known(&mut self, ticket: Ticket, command: JoinGroup) -> Result<(), Refused> {
        let member_id = command.member_id.clone();
        if let Some(pending) = self.group.pending_joins.get(member_id.as_str()).cloned() {
            if command.instance_id.is_some() {
                // Static members are never pending, so the client has invented this id.
                return refused(ErrorCode::UnknownServerError, member_id);
            }
            self.add_member(ticket, command, pending);
            return Ok(());
        }

        if let Err(code) = self.group.validate_member(&member_id, command.instance_id.as_deref()) {
            return refused(code, member_id);
        }
        // A heartbeat whose response is being delayed would block this join's response on the connection, so it
        // succeeds now.
        self.complete_held_heartbeat(&member_id, ErrorCode::None);

        let member = self.group.members.get(&member_id);
        let is_changed = member.is_some_and(|member| !member.has_protocols(&command.protocols));
        // The reason is used only if the join starts a rebalance. Without a change, only the leader of a stable group
        // does that.
        let reason = if is_changed { RebalanceReason::SubscriptionChanged } else { RebalanceReason::LeaderRejoined };
        match self.group.state() {
            GroupState::PreparingRebalance => self.update_member(ticket, &member_id, command, reason),
            GroupState::CompletingRebalance if is_changed => self.update_member(ticket, &member_id, command, reason),
            // The leader rejoins when the input of its assignment has changed, such as the number of partitions.
            GroupState::Stable if is_changed || self.group.is_leader(&member_id) => {
                self.update_member(ticket, &member_id, command, reason);
            }
            // Nothing has changed, so the member has probably missed its JoinGroup response, and gets it again.
            GroupState::CompletingRebalance | GroupState::Stable => {
                let answer = self.group.join_response(&member_id);
                self.answer(ticket, Answer::Join(answer));
            }
            GroupState::Empty | GroupState::Dead => return refused(ErrorCode::UnknownMemberId, member_id),
        }
        Ok(())
    }

    /// Adds a new member with its join waiting, and starts or continues a rebalance.
    fn add_member(&mut self, ticket: Ticket, command: JoinGroup, member_id: Str) {
        // The first rebalance extends its delay while members keep joining.
        let is_initial_rebalance =
            self.group.state() == GroupState::PreparingRebalance && self.group.previous_state() == GroupState::Empty;
        if is_initial_rebalance {
            self.group.new_member_added = true;
        }

        self.group.pending_joins.remove(member_id.as_str());
        if self.group.members.is_empty() {
            self.group.protocol_type = Some(command.protocol_type.detached());
        }
        if self.group.leader.is_none() {
            self.group.leader = Some(member_id.clone());
        }
        // `is_unheard` is only for members that were loaded from the log. `is_new` lasts until the first join has its
        // response.
        self.group.members.insert(Member {
            member_id: member_id.clone(),
            instance_id: command.instance_id.as_ref().map(Str::detached),
            client_id: command.client_id.detached(),
            client_host: command.client_host.detached(),
            rebalance_timeout_ms: command.rebalance_timeout_ms,
            session_timeout_ms: command.session_timeout_ms,
            protocols: command.protocols,
            assignment: Bytes::new(),
            awaiting_join: Some(ticket),
            awaiting_sync: None,
            held_heartbeat: None,
            is_unheard: false,
            is_new: true,
        });

        // The member cannot send heartbeats yet. Its join must complete, or be sent again, within this time.
        self.expect_member(member_id.clone(), self.options.new_member_join_timeout_ms);
        self.rebalance_or_complete_join(RebalanceReason::Joined, &member_id);
    }

    fn update_member(&mut self, ticket: Ticket, member_id: &Str, command: JoinGroup, reason: RebalanceReason) {
        self.renew_member(ticket, member_id, command);
        self.rebalance_or_complete_join(reason, member_id);
    }

    /// Updates the member from the request, and parks its join.
    pub(crate) fn renew_member(&mut self, ticket: Ticket, member_id: &Str, command: JoinGroup) {
        self.group.members.set_protocols(member_id, command.protocols);
        if let Some(member) = self.group.members.get_mut(member_id) {
            member.rebalance_timeout_ms = command.rebalance_timeout_ms;
            member.session_timeout_ms = command.session_timeout_ms;
        }
        self.await_join(member_id, ticket);
    }
}

impl super::ClassicGroup {
    /// The record of a new group, which stores only that the group exists.
    fn empty_record(&self) -> GroupRecord {
        let value = internal_records::GroupMetadataValue {
            protocol: None,
            leader: None,
            current_state_timestamp: self.state_timestamp().unwrap_or(types::NO_TIMESTAMP),
            ..Default::default()
        };
        GroupRecord::group(&self.id, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_ids_look_like_kafkas() {
        let id = new_member_id("client", None, [0xff; 16]);
        assert_eq!(id, "client-ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(new_member_id("client", Some("a"), [0; 16]), "a-00000000-0000-4000-8000-000000000000");
    }
}
