//! `StreamsHeartbeat`, and the checks that need no group.

use internal_records::streams_group_member_metadata_value::{ClientTag, UserEndpoint};
use internal_records::{StreamsGroupMemberMetadataValue, StreamsGroupTopologyValue};
use types::{ErrorCode, Str};

use super::member::TaskSets;
use super::topology;
use crate::consumer::Refusal;

/// The member epoch of a join.
pub(super) const JOINS: i32 = 0;
/// The member epoch of a leave.
pub(super) const LEAVES: i32 = -1;
/// The member epoch of a static member that will return.
pub(super) const LEAVES_TEMPORARILY: i32 = -2;
/// Clients allow 249 characters, so this limit rejects no valid instance id.
const MAX_INSTANCE_ID_BYTES: usize = 1024;

/// StreamsGroupHeartbeat (88). `None` means unchanged since the last heartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeat {
    /// The group, which is the application id.
    pub group_id: Str,
    /// The id that the member generated.
    pub member_id: Str,
    /// The member's epoch; 0 joins, -1 leaves, and -2 leaves temporarily.
    pub member_epoch: i32,
    /// The version of the endpoint information that the member has.
    pub endpoint_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<Str>,
    /// The member's rack.
    pub rack_id: Option<Str>,
    /// How long the member may take to revoke tasks.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topology, only in a join.
    pub topology: Option<StreamsGroupTopologyValue>,
    /// The tasks that the member owns.
    pub owned: Option<TaskSets>,
    /// Members of one process share their local state.
    pub process_id: Option<Str>,
    /// The host and port at which the process serves interactive queries.
    pub endpoint: Option<(Str, u16)>,
    /// The member's client tags.
    pub client_tags: Option<Vec<(Str, Str)>>,
    /// The member requests that all members stop.
    pub shutdown_application: bool,
    /// The client id of the request.
    pub client_id: Str,
    /// "/" and the client's address.
    pub client_host: Str,
    /// The client is `vltava-client`.
    pub is_own_client: bool,
}

impl StreamsHeartbeat {
    /// Fails with INVALID_REQUEST for the first rule that the request violates, or else with STREAMS_INVALID_TOPOLOGY
    /// if its topology is invalid. The topology is stored in one record, so `max_topology_bytes` is the
    /// `max.message.bytes` of `__consumer_offsets`.
    pub(super) fn validate(&self, max_topology_bytes: usize) -> Result<(), Refusal> {
        let joins = self.member_epoch == JOINS;
        // The ids are part of record keys, whose strings have an int16 length.
        let is_too_long = |id: &Str| id.len() > i16::MAX as usize;
        // Only a static member, which has an instance id, can leave temporarily. A joining member owns no tasks, and
        // must say so with empty lists, because `None` means unchanged.
        let violations = [
            (self.member_id.trim().is_empty(), "MemberId can't be empty."),
            (self.group_id.trim().is_empty(), "GroupId can't be empty."),
            (is_too_long(&self.member_id) || is_too_long(&self.group_id), "GroupId or MemberId is too long."),
            (self.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()), "RackId can't be empty."),
            (self.instance_id.as_ref().is_some_and(|id| id.trim().is_empty()), "InstanceId can't be empty."),
            (self.instance_id.as_ref().is_some_and(|id| id.len() > MAX_INSTANCE_ID_BYTES), "InstanceId is too long."),
            (self.member_epoch < LEAVES_TEMPORARILY, "MemberEpoch must be -2 or more."),
            (self.member_epoch == LEAVES_TEMPORARILY && self.instance_id.is_none(), "InstanceId can't be null."),
            (joins && self.rebalance_timeout_ms.is_none(), "RebalanceTimeoutMs must be provided in first request."),
            (
                joins && !self.owned.as_ref().is_some_and(TaskSets::is_empty),
                "Task lists must be empty when (re-)joining.",
            ),
            (joins && self.topology.is_none(), "Topology must be non-null when (re-)joining."),
            (!joins && self.topology.is_some(), "Topology can only be provided when (re-)joining."),
            (
                self.topology.as_ref().is_some_and(|topology| topology.epoch < 0),
                "The topology epoch can't be negative.",
            ),
        ];
        if let Some((_, message)) = violations.into_iter().find(|(is_violated, _)| *is_violated) {
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }

        let checked = self.topology.as_ref().map_or(Ok(()), |value| topology::validate(value, max_topology_bytes));
        checked.map_err(|message| Refusal::new(ErrorCode::StreamsInvalidTopology, message))
    }

    /// The member's metadata after this heartbeat. A join replaces all of it.
    pub(super) fn metadata(&self, before: &StreamsGroupMemberMetadataValue) -> StreamsGroupMemberMetadataValue {
        let before = if self.member_epoch == JOINS { Default::default() } else { before.clone() };
        let endpoint = self.endpoint.clone().map(|(host, port)| UserEndpoint { host, port, ..Default::default() });
        let tag = |(key, value)| ClientTag { key, value, ..Default::default() };
        StreamsGroupMemberMetadataValue {
            instance_id: self.instance_id.clone().or(before.instance_id),
            rack_id: self.rack_id.clone().or(before.rack_id),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
            topology_epoch: self.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
            process_id: self.process_id.clone().unwrap_or(before.process_id),
            user_endpoint: endpoint.or(before.user_endpoint),
            client_tags: self
                .client_tags
                .clone()
                .map_or(before.client_tags, |tags| tags.into_iter().map(tag).collect()),
            ..Default::default()
        }
    }
}
