//! `StoredGroup`: the content of a group's last GroupMetadata record, from which a new coordinator restores the group.

use bytes::Bytes;
use internal_records::GroupMetadataValue;
use types::{Str, TimestampMs};

/// A group as it was last persisted. The default is a group that only commits offsets and never had members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredGroup {
    /// The generation of the last completed rebalance.
    pub generation: i32,
    /// The protocol type, "consumer" for consumers; `None` for a group that only commits offsets.
    pub protocol_type: Option<Str>,
    /// The selected protocol; `None` while the group is empty.
    pub protocol_name: Option<Str>,
    /// The group leader; `None` while the group is empty.
    pub leader: Option<Str>,
    /// When the group entered the persisted state; `None` in old record versions.
    pub state_timestamp: Option<TimestampMs>,
    /// The members of the generation. A group without members is empty, and any other was stable.
    pub members: Vec<StoredMember>,
}

/// A member as it was last persisted.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredMember {
    /// The id that the coordinator gave it.
    pub member_id: Str,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Str>,
    /// The client id of the request that made it a member.
    pub client_id: Str,
    /// The client address of that request.
    pub client_host: Str,
    /// How long the group waits for it in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// Its session timeout.
    pub session_timeout_ms: i32,
    /// Its metadata for the selected protocol.
    pub subscription: Bytes,
    /// Its assignment from the leader.
    pub assignment: Bytes,
}

impl StoredGroup {
    pub(crate) fn from_value(value: &GroupMetadataValue) -> StoredGroup {
        // The record has no null for these: an empty protocol type and a negative timestamp mean that there is none.
        StoredGroup {
            generation: value.generation,
            protocol_type: (!value.protocol_type.is_empty()).then(|| value.protocol_type.clone()),
            protocol_name: value.protocol.clone(),
            leader: value.leader.clone(),
            state_timestamp: (value.current_state_timestamp >= 0).then_some(value.current_state_timestamp),
            members: value.members.iter().map(StoredMember::from_value).collect(),
        }
    }
}

impl StoredMember {
    fn from_value(value: &internal_records::group_metadata_value::Member) -> StoredMember {
        StoredMember {
            member_id: value.member_id.clone(),
            instance_id: value.group_instance_id.clone(),
            client_id: value.client_id.clone(),
            client_host: value.client_host.clone(),
            // Version 0 of the record has no rebalance timeout, which decodes as -1. The session timeout serves for
            // both.
            rebalance_timeout_ms: match value.rebalance_timeout {
                -1 => value.session_timeout,
                given => given,
            },
            session_timeout_ms: value.session_timeout,
            subscription: value.subscription.clone(),
            assignment: value.assignment.clone(),
        }
    }
}
