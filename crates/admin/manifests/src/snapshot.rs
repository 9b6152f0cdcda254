//! The state of the objects that a request is about. A plan is computed from it.
//!
//! A *claim* is an owner's record for an object in `_vltava_owners`. Its `identity` is a topic's id, the id of a user's
//! cluster, or a connector's Connect clusters.

use std::collections::{BTreeMap, BTreeSet};

use config::secrets::Masker;
use security::{Acl, Principal};
use types::Uuid;
use vltava_client::{ConfigValueKind, ScramMechanism, Secret};

use crate::{Claim, ConnectorState, Kind, ObjectId, Presence, Problem, Transfer};

pub(crate) const RETENTION_MS: &str = "retention.ms";
pub(crate) const RETENTION_BYTES: &str = "retention.bytes";
pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const MIN_ISR: &str = "min.insync.replicas";
pub(crate) const TABLE_RETENTION_MS: &str = "vltava.table.retention.ms";
pub(crate) const TOMBSTONE_RETENTION_MS: &str = "delete.retention.ms";
pub(crate) const COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub(crate) const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub(crate) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
/// A read-only entry that only the copies of mirrors have.
pub(crate) const FORMER_IDS: &str = "vltava.former.topic.ids";
pub(crate) const PROTECTION: &str = "vltava.deletion.protection.enable";
/// The topic keys whose inherited values a plan needs.
pub(crate) const WATCHED_KEYS: [&str; 9] = [
    RETENTION_MS,
    RETENTION_BYTES,
    CLEANUP_POLICY,
    MIN_ISR,
    TABLE_RETENTION_MS,
    TOMBSTONE_RETENTION_MS,
    COMPACTION_LAG_MS,
    MAX_MESSAGE_BYTES,
    TIMESTAMP_TYPE,
];

/// What [`Cluster::snapshot`](crate::Cluster::snapshot) has read. An object that is neither in its map nor among the
/// failures does not exist.
#[derive(Default)]
pub struct Snapshot {
    pub(crate) topics: BTreeMap<String, TopicState>,
    /// By principal.
    pub(crate) users: BTreeMap<String, UserState>,
    pub(crate) connectors: BTreeMap<String, ConnectorStatus>,
    /// The objects whose state is unknown.
    pub(crate) failures: BTreeMap<ObjectId, Problem>,
    pub(crate) claims: BTreeMap<ObjectId, Claim>,
    /// The brokers' values of the watched keys, if the plan needs them and the caller may read them.
    pub(crate) topic_defaults: BTreeMap<String, String>,
    pub(crate) lacks_authorizer: bool,
    /// The principals in `super.users`, if the plan needs them and the brokers show them.
    pub(crate) super_users: Vec<String>,
    /// Whether the brokers have rules that may map `CN=admin` to `admin`.
    pub(crate) maps_certificates: bool,
    pub(crate) caller: Option<Caller>,
    /// Read only for users.
    pub(crate) cluster_id: String,
    /// What a mirror has seen of the passwords that were set in its source. It may know nothing of a user.
    pub(crate) at_source: BTreeMap<ObjectId, AtSource>,
    /// Whether a restore or a mirror has left out the claims of the former cluster. Read only for passwords.
    pub(crate) may_lack_claims: bool,
    /// Whether the request's owner has a claim on any user.
    pub(crate) owner_has_users: bool,
    pub(crate) connect_url: Option<String>,
    /// The URLs under which the owner has first recorded that worker's cluster.
    pub(crate) first_connect_urls: BTreeSet<String>,
    /// Knows the password keys of the connectors' classes.
    pub(crate) masker: Masker,
}

impl Snapshot {
    /// Whether a run for an object is an adoption: no owner has applied a document to this very object. A claim alone
    /// does not show that, because a transfer writes one and a mirror copies them.
    pub(crate) fn is_adoption(&self, id: &ObjectId) -> bool {
        let Some(claim) = self.claims.get(id).filter(|claim| self.is_about(claim, id)) else { return true };
        match claim.transfer {
            // A forced transfer has waived the checks of an adoption.
            Some(transfer) => transfer == Transfer::Checked,
            // The new document of an orphaned topic may be another team's.
            None => id.kind == Kind::Topic && claim.presence == Presence::Orphaned,
        }
    }

    /// Whether a claim is about the present object, and not about a former one or one in another cluster.
    pub(crate) fn is_about(&self, claim: &Claim, id: &ObjectId) -> bool {
        match id.kind {
            Kind::Topic => self.topics.get(&id.name).is_some_and(|state| claim.identity == state.id.to_string()),
            // A claim of an earlier version, or from a transfer, may have no identity. It then counts for any cluster.
            Kind::User => claim.identity.is_empty() || cluster_id_of(claim) == self.cluster_id,
            Kind::Connector => claim.identity.is_empty() || self.is_in_this_cluster(claim),
        }
    }
}

/// The last known state of a password that an owner has set in the source of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AtSource {
    /// The source still had it, and nobody has changed the user's password in this cluster since.
    Intact,
    /// The source had one that was set by hand.
    Replaced,
    Deleted,
}

/// Follows the cluster's id in a user's claim if the password came from a Secret that the operator does not write.
pub(crate) const PROVIDED: &str = " provided";

/// The cluster in which a user's claim was written.
pub(crate) fn cluster_id_of(claim: &Claim) -> &str {
    claim.identity.strip_suffix(PROVIDED).unwrap_or(&claim.identity)
}

#[derive(Clone, Default)]
pub(crate) struct TopicState {
    pub(crate) id: Uuid,
    pub(crate) partitions: i32,
    /// The lowest and the highest replication factor of its partitions, after the reassignments in progress.
    pub(crate) replicas: (i16, i16),
    /// The overrides, and the inherited values of the watched keys.
    pub(crate) settings: Vec<Setting>,
    /// The mirror that still copies it.
    pub(crate) mirror: Option<String>,
    /// An earlier run has started to change the replication factor.
    pub(crate) is_moving: bool,
    /// Whether it is known never to have had a record. Read only for an adoption.
    pub(crate) is_unused: bool,
}

#[derive(Clone)]
pub(crate) struct Setting {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) kind: ConfigValueKind,
    pub(crate) is_override: bool,
}

impl TopicState {
    pub(crate) fn setting(&self, key: &str) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.key == key)
    }

    /// Whether a mirror has copied it from the topic that the claim is about.
    pub(crate) fn is_copy_of(&self, claim: &Claim) -> bool {
        !claim.identity.is_empty() && self.value(FORMER_IDS).is_some_and(|ids| ids.contains(&claim.identity))
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.setting(key).map(|setting| setting.value.as_str())
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct UserState {
    pub(crate) acls: BTreeSet<Acl>,
    pub(crate) quotas: BTreeMap<String, f64>,
    pub(crate) mechanisms: Vec<ScramMechanism>,
    /// The iteration count of each credential.
    pub(crate) iterations: Vec<u32>,
    /// Whether all credentials have the document's password, or `None` if no broker has compared them.
    pub(crate) has_same_password: Option<bool>,
    /// Whether the comparison has found the valid old password of a rotation.
    pub(crate) has_old_password: bool,
}

#[derive(Default)]
pub(crate) struct ConnectorStatus {
    pub(crate) config: BTreeMap<String, String>,
    /// `None` while it is failed, unassigned or restarting, because Connect does not report the target state.
    pub(crate) state: Option<ConnectorState>,
    pub(crate) has_failed: bool,
    /// Whether the document's value is the stored one, for the masked keys that the worker has compared.
    pub(crate) is_same: BTreeMap<String, bool>,
}

/// The identity as which the admin client authenticates.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    pub(crate) scram: Option<(ScramMechanism, Secret)>,
}

impl Caller {
    /// The principals whose ACLs apply to the caller.
    pub(crate) fn principals(&self) -> Vec<String> {
        let mut names = vec![self.principal.to_string(), "User:*".to_owned()];
        for group in self.principal.groups() {
            names.extend([group.to_string(), "Group:*".to_owned()]);
        }
        names
    }
}
