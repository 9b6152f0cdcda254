//! The checks and leader hints that ShareFetch and ShareAcknowledge have in common.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinators::share_partitions::PartitionId;
use metadata::features::SHARE_VERSION;
use replica_manager::partition::Partition;
use security::{Operation, Resource};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_NODE, NodeId, Str};

use crate::api::records::leader_hints;
use crate::request::Context;

/// The length of a UUID with hyphens, which is Kafka's limit.
const MAX_MEMBER_ID_BYTES: usize = 36;

/// An error code, with a message if the code does not explain itself.
#[derive(Clone, Debug)]
pub(super) struct Failure(pub(super) ErrorCode, pub(super) Option<Str>);

impl Failure {
    pub(super) const NONE: Failure = Failure(ErrorCode::None, None);

    pub(super) fn new(code: ErrorCode, message: &'static str) -> Failure {
        Failure(code, Some(Str::from_static(message)))
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Failure {
        Failure(code, None)
    }
}

/// Checks that share groups are enabled, that the ids are valid, and that the principal may read the group. Returns the
/// group id and the member id, which together identify the share session.
pub(super) fn member(context: &Context, group: Option<Str>, member: Option<Str>) -> Result<(Str, Str), Failure> {
    if context.node.cluster.image().feature_level(SHARE_VERSION) < 1 {
        return Err(Failure::new(ErrorCode::UnsupportedVersion, "share groups are disabled; upgrade share.version"));
    }
    let invalid = |message| Failure::new(ErrorCode::InvalidRequest, message);
    let group = group.filter(|id| !id.is_empty()).ok_or_else(|| invalid("the group id must not be empty"))?;
    if !context.allows(Operation::Read, Resource::group(&group)) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    }
    let member = member.filter(|id| (1..=MAX_MEMBER_ID_BYTES).contains(&id.len()));
    Ok((group, member.ok_or_else(|| invalid("the member id must have 1 to 36 characters"))?))
}

/// The partition, if the client may read it and this broker leads it.
pub(super) fn leader(context: &Context, (topic_id, number): PartitionId) -> Result<Arc<Partition>, ErrorCode> {
    let topic = context.node.broker().partitions.topic_by_id(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
    if !context.allows(Operation::Read, Resource::topic(topic.name())) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    // Without a local replica, the metadata or a corrupt log decides which error the client gets.
    let partition = topic.partition(number).ok_or_else(|| context.node.why_unreadable(topic.name(), number))?;
    // Share requests carry no leader epoch.
    partition.check_leader(NO_EPOCH)?;
    Ok(partition)
}

/// The leaders that a response names.
#[derive(Default)]
pub(super) struct LeaderHints(BTreeSet<NodeId>);

impl LeaderHints {
    /// The `CurrentLeader` of a partition with these errors.
    pub(super) fn of(&mut self, context: &Context, id: PartitionId, codes: &[ErrorCode]) -> (NodeId, LeaderEpoch) {
        // Only this error calls for a hint at another leader.
        if !codes.contains(&ErrorCode::NotLeaderOrFollower) {
            return (NO_NODE, NO_EPOCH);
        }
        let local = context.node.broker().partitions.topic_by_id(id.0).and_then(|topic| topic.partition(id.1));
        let local = local.map_or((NO_NODE, NO_EPOCH), |partition| partition.current_leader());
        // The local replica and the metadata can each be behind the other, so the hint is the newer leader of the two.
        let hint = leader_hints::newest(local, context.node.cluster.newest_image().topic_by_id(id.0), id.1);
        self.0.insert(hint.0);
        hint
    }

    /// The id, host, port and rack of each leader that `of` has returned.
    pub(super) fn endpoints(self, context: &Context) -> impl Iterator<Item = (NodeId, Str, i32, Option<Str>)> {
        self.0.into_iter().filter_map(|id| leader_hints::endpoint_of(context, id))
    }
}
