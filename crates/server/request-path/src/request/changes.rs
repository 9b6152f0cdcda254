//! `PendingChanges`: the changes that a request attempts, until its response gives their outcome.
//!
//! The node that the client is connected to records a change. It knows the client, whichever software the controller
//! runs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use activity_reports::changes::{Action, Change, Kind, Outcome};
use broker_state::node::Node;
use config::key;
use parking_lot::Mutex;
use security::{Operation, Resource};
use types::{CHANGE_HISTORY, ErrorCode};
use wire::Api;

use super::{Context, Session};

/// The most changes that one request records. A gap, which is an entry that marks the history as incomplete, stands for
/// further ones.
const MAX_CHANGES: usize = 20_000;
/// A connection that has used one of these APIs counts as a tool's.
const APIS_OF_TOOLS: [Api; 4] =
    [Api::DescribeGroups, Api::ConsumerGroupDescribe, Api::StreamsGroupDescribe, Api::ListGroups];

/// The most resources in one connection's `Routines`. Each request for a further one gets an entry in the history,
/// within the user's budget of entries.
const MAX_ROUTINES: usize = 1_024;

/// The resources for which a connection has sent a request that applications repeat all the time, and with which a tool
/// makes a change: a commit from outside a group, or DeleteRecords on a repartition topic of Kafka Streams.
///
/// It keeps hashes, because the client chooses the length of a name.
#[derive(Debug, Default)]
pub(super) struct Routines(Mutex<BTreeSet<u64>>);

impl Routines {
    /// Notes such a request, and returns whether it is the first for its resource.
    fn note(&self, kind: &str, name: &str) -> bool {
        let hash = hash_of(kind, name);
        let mut seen = self.0.lock();
        // Once the set is full, every request for another resource counts as a first one.
        if seen.len() < MAX_ROUTINES { seen.insert(hash) } else { !seen.contains(&hash) }
    }

    /// Makes the next request for this resource count as a first one, so that it gets an entry in the history.
    fn forget(&self, kind: &str, name: &str) {
        self.0.lock().remove(&hash_of(kind, name));
    }
}

fn hash_of(kind: &str, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (kind, broker_state::activity::shortened(name)).hash(&mut hasher);
    hasher.finish()
}

/// The changes of one request, each under a key by which the response names it.
///
/// Dropping it records the rest as unconfirmed: a client that disconnects does not take its request back.
pub struct PendingChanges {
    node: Arc<Node>,
    session: Arc<Session>,
    /// The caller and the time.
    caller: Change,
    /// Whether the author is an administrator, who has a larger budget of entries in the history.
    is_administrator: bool,
    /// [`Session::repeated_requests`] when the request arrived.
    repeated_before: usize,
    was_enabled: bool,
    changes: BTreeMap<String, Change>,
    is_truncated: bool,
}

impl Context {
    /// Whether the history is on.
    pub fn keeps_history(&self) -> bool {
        self.node.is_on(key!("vltava.history.enable"))
    }

    /// Whether the caller may alter the cluster, and so could grant itself any permission.
    pub fn is_administrator(&self) -> bool {
        self.would_allow(Operation::Alter, Resource::CLUSTER)
    }

    /// Whether the history trusts the caller when it names another user. An ACL for all topics is not enough.
    /// Such a caller is a service that acts for its own users. It needs Write on the history's topic by name, or is an
    /// administrator.
    pub fn is_service(&self) -> bool {
        let Some(principal) = self.principal() else { return false };
        let authorizer = self.node.authorization.now();
        let topic = Resource::topic(CHANGE_HISTORY);
        self.is_administrator() || authorizer.allows_by_name(principal, self.host(), Operation::Write, topic)
    }

    /// False for the history's topic, unless the caller is an administrator or a node. Permissions on topics are not
    /// enough to create, alter or delete it.
    pub fn may_administer_topic(&self, name: &str) -> bool {
        // Only `allows` writes a denial to the audit log, so it makes the last check.
        name != CHANGE_HISTORY
            || self.would_allow(Operation::ClusterAction, Resource::CLUSTER)
            || self.allows(Operation::Alter, Resource::CLUSTER)
    }

    /// Whether a request that applications repeat is only counted. It has an entry if it is its connection's first for
    /// this resource, or the connection has shown itself to be a tool's.
    pub fn is_routine(&self, kind: &str, name: &str) -> bool {
        let is_first = self.session.routines().note(kind, name);
        let has_looked_at_groups = APIS_OF_TOOLS.iter().any(|api| self.session.usage().has_used(*api));
        // A connection that names a caller belongs to a service that acts for a user, so its requests get entries too.
        !is_first && !has_looked_at_groups && self.session.caller().is_none()
    }

    /// Counts a routine request for its user.
    pub fn count_routine(&self, action: &str, kind: &str, name: &str) {
        let user = self.principal().map(ToString::to_string).unwrap_or_default();
        let change = Change { user, ..Change::new(action, kind, broker_state::activity::shortened(name)) };
        self.node.activity.changes.count_routine(&change, self.node.clock.now_ms());
    }

    /// Fills in the connection's own user and address. Those that `change` has are then shown as claims.
    pub fn attribute(&self, change: &mut Change) {
        let user = self.principal().map(ToString::to_string).unwrap_or_default();
        let claimed = std::mem::replace(&mut change.user, user);
        change.claimed_user = Some(claimed).filter(|claimed| !claimed.is_empty() && *claimed != change.user);
        change.at_ms = self.node.clock.now_ms();

        // The canonical form of an IPv4-mapped IPv6 address is the IPv4 address.
        let host = self.host().to_canonical();
        let claimed = change.address.parse::<IpAddr>().map(|address| address.to_canonical());
        change.address = match claimed {
            Ok(claimed) if claimed != host => format!("{claimed} via {host}"),
            _ => host.to_string(),
        };
    }

    /// Starts to record a request. `None` if another node does that, or the cluster sends the request itself.
    ///
    /// The changes count if the history is on before or after the request, so turning it on or off is recorded.
    pub fn begin_changes(&self) -> Option<PendingChanges> {
        // The node that has forwarded a request records it. A node's own request on a controller listener is internal.
        if self.is_forwarded() || (self.session.is_for_controllers() && self.is_from_node()) {
            return None;
        }
        // A client that has not authenticated changes nothing.
        self.principal()?;
        // A service names the user for whom it acts when it opens the connection.
        let claim = self.session.caller().cloned().unwrap_or_default();
        let client = broker_state::activity::shortened(self.client_id()).to_owned();
        let mut caller = Change { user: claim.user, address: claim.address, client, ..Change::default() };
        self.attribute(&mut caller);
        // Only a service's claim is trusted. The claimed user then becomes the author, and the service the reporter.
        if let Some(user) = caller.claimed_user.take_if(|_| self.is_service()) {
            caller.reported_by = Some(std::mem::replace(&mut caller.user, user));
        }

        let was_enabled = self.keeps_history();
        Some(PendingChanges {
            node: self.node.clone(),
            session: self.session.clone(),
            // A user for whom a service reports does not inherit the service's standing.
            is_administrator: self.is_administrator() && caller.reported_by.is_none(),
            caller,
            repeated_before: self.session.repeated_requests(),
            was_enabled,
            changes: BTreeMap::new(),
            is_truncated: false,
        })
    }
}

/// The key of a partition's value in a change.
pub fn partition_key(partition: i32) -> String {
    format!("partition {partition}")
}

impl PendingChanges {
    /// The change under this key, which is added if it is new. `None` beyond the limit.
    pub fn change(&mut self, key: &str, action: &str, kind: &str, name: &str) -> Option<&mut Change> {
        if self.changes.len() >= MAX_CHANGES && !self.changes.contains_key(key) {
            self.is_truncated = true;
            return None;
        }
        let name = broker_state::activity::shortened(name);
        Some(self.changes.entry(key.to_owned()).or_insert_with(|| Change::new(action, kind, name)))
    }

    /// The change under this key, if there is one.
    pub fn get(&mut self, key: &str) -> Option<&mut Change> {
        self.changes.get_mut(key)
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Whether an attempt before the last may have reached a controller. The response says nothing about that one.
    pub fn is_repeated(&self) -> bool {
        self.session.repeated_requests() != self.repeated_before
    }

    /// Records the change under this key, unless the error code says that it was not applied for an ordinary reason.
    pub fn settle(&mut self, key: &str, code: i16) {
        if let Some(change) = self.changes.remove(key) {
            self.record(change, code);
        }
    }

    /// Like `settle`, for a change with a value for each partition, and an error code for each.
    pub fn settle_partitions(&mut self, key: &str, codes: &mut dyn Iterator<Item = (i32, i16)>) {
        let Some(mut all) = self.changes.remove(key) else { return };
        let mut before = std::mem::take(&mut all.before);
        let mut after = std::mem::take(&mut all.after);

        // The change is split into one part for each error code, because an entry has only one outcome.
        let mut by_code: BTreeMap<i16, Change> = BTreeMap::new();
        for (partition, code) in codes {
            let key = partition_key(partition);
            let part = by_code.entry(code).or_insert_with(|| all.clone());
            part.before.extend(before.remove_entry(&key));
            part.after.extend(after.remove_entry(&key));
        }
        for (code, part) in by_code {
            // Partitions that already had their values have not changed.
            if code != 0 || !part.before.is_empty() || !part.after.is_empty() {
                self.record(part, code);
            }
        }
    }

    /// Settles all remaining changes with one error code.
    pub fn settle_all(&mut self, code: i16) {
        for change in std::mem::take(&mut self.changes).into_values() {
            self.record(change, code);
        }
    }

    /// Records a change at once.
    pub fn record(&self, change: Change, code: i16) {
        // A tool repeats its commit when the coordinator has loaded, or the group's members have left. That attempt
        // must get an entry, although it is not the connection's first.
        if matches!(ErrorCode::from_code(code), ErrorCode::CoordinatorLoadInProgress | ErrorCode::UnknownMemberId) {
            self.session.routines().forget(&change.kind, &change.name);
        }

        // An earlier attempt may have applied the change, whatever error the last one got.
        let outcome = if code != 0 && self.is_repeated() {
            Some(Outcome::Unconfirmed)
        } else {
            outcome_of(ErrorCode::from_code(code))
        };
        let Some(outcome) = outcome else { return };
        // An alteration without keys changes nothing, unless it replaces the whole configuration.
        let is_empty =
            change.known_action() == Some(Action::Alter) && change.before.is_empty() && change.after.is_empty();
        if outcome == Outcome::Done && is_empty && !change.replaces_all {
            return;
        }

        let Change { at_ms, user, address, client, reported_by, claimed_user, .. } = self.caller.clone();
        // A change that may have taken effect, and that affects the history itself, is followed by an entry that says
        // so.
        let gap = gap_of(&change).filter(|_| outcome != Outcome::Denied);
        let outcome = outcome.as_str().to_owned();
        self.add(Change { at_ms, user, address, client, reported_by, claimed_user, outcome, ..change });
        if let Some(cause) = gap {
            self.add(Change::gap(cause, at_ms));
        }
    }

    fn add(&self, change: Change) {
        if self.was_enabled || self.node.is_on(key!("vltava.history.enable")) {
            self.node.activity.changes.add(change, self.is_administrator, self.node.clock.now_ms());
        }
    }
}

impl Drop for PendingChanges {
    fn drop(&mut self) {
        // A timeout has the outcome "unconfirmed".
        self.settle_all(ErrorCode::RequestTimedOut.code());
        if self.is_truncated {
            self.add(Change::gap(&format!("a request had more than {MAX_CHANGES} changes"), self.caller.at_ms));
        }
    }
}

/// Why a change leaves the history itself incomplete.
fn gap_of(change: &Change) -> Option<&'static str> {
    let key = key!("vltava.history.enable");
    match change.after.get(key) {
        _ if change.known_kind() == Some(Kind::Topic)
            && change.name == CHANGE_HISTORY
            && change.known_action() == Some(Action::Delete) =>
        {
            Some("the earlier history was deleted")
        }
        _ if change.known_kind() == Some(Kind::Broker) && change.known_action() == Some(Action::Unregister) => {
            Some("a node was removed; if it had crashed, its last changes may be missing")
        }
        _ if !matches!(change.known_kind(), Some(Kind::Broker | Kind::Cluster)) => None,
        // The value before may be out of date, so it decides nothing.
        Some(value) if value.trim().eq_ignore_ascii_case("true") => {
            Some("the history may have been off before this time")
        }
        Some(_) => Some("the history was turned off"),
        // The key was removed, so its new value comes from a source that this change does not show.
        None => change
            .before
            .contains_key(key)
            .then_some("the history may have been off before this time, or may be off after it"),
    }
}

/// The outcome that the history of changes shows for a change with this error code. `None` means that it gets no
/// entry: the error is an ordinary one that is known to come before any change.
fn outcome_of(code: ErrorCode) -> Option<Outcome> {
    use ErrorCode as E;
    match code {
        E::None => Some(Outcome::Done),
        E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed
        | E::TransactionalIdAuthorizationFailed
        | E::DelegationTokenAuthorizationFailed
        | E::DelegationTokenOwnerMismatch
        | E::DelegationTokenRequestNotAllowed
        | E::PolicyViolation => Some(Outcome::Denied),

        // The request is invalid.
        E::InvalidRequest
        | E::InvalidConfig
        | E::InvalidTopicException
        | E::InvalidPartitions
        | E::InvalidReplicationFactor
        | E::InvalidReplicaAssignment
        | E::InvalidGroupId
        | E::InvalidPrincipalType
        | E::InvalidUpdateVersion
        | E::InvalidCommitOffsetSize
        | E::InvalidTransactionTimeout
        | E::OffsetMetadataTooLarge
        | E::OffsetOutOfRange
        | E::UnacceptableCredential
        | E::UnsupportedVersion
        // Its resource does not exist, or does already.
        | E::UnknownTopicOrPartition
        | E::UnknownTopicId
        | E::GroupIdNotFound
        | E::ResourceNotFound
        | E::LogDirNotFound
        | E::BrokerIdNotRegistered
        | E::UnknownControllerId
        | E::VoterNotFound
        | E::DelegationTokenNotFound
        | E::DelegationTokenExpired
        | E::TopicAlreadyExists
        | E::DuplicateResource
        | E::DuplicateVoter
        // The cluster's state does not allow it.
        | E::SecurityDisabled
        | E::TopicDeletionDisabled
        | E::DelegationTokenAuthDisabled
        | E::ThrottlingQuotaExceeded
        | E::CoordinatorLoadInProgress
        | E::NonEmptyGroup
        | E::GroupSubscribedToTopic
        | E::UnknownMemberId
        | E::IllegalGeneration
        | E::StaleMemberEpoch
        | E::RebalanceInProgress
        | E::ReplicaNotAvailable
        | E::ElectionNotNeeded
        | E::PreferredLeaderNotAvailable
        | E::EligibleLeadersNotAvailable
        | E::NoReassignmentInProgress => None,

        // The change may have taken effect. For example, a controller, a coordinator or a leader that loses its role
        // may have appended it before.
        _ => Some(Outcome::Unconfirmed),
    }
}

#[cfg(test)]
mod tests {
    use activity_reports::changes::kind;

    use super::*;

    #[test]
    fn a_request_is_the_first_again_after_a_rejection_and_always_beyond_the_limit() {
        let routines = Routines::default();
        assert!((0..MAX_ROUTINES).all(|number| routines.note(kind::GROUP, &number.to_string())));
        assert_eq!(["0", "more", "more"].map(|name| routines.note(kind::GROUP, name)), [false, true, true]);

        routines.forget(kind::GROUP, "0");
        assert_eq!(["0", "0"].map(|name| routines.note(kind::GROUP, name)), [true, false]);
    }
}
