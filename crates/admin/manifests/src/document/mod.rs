//! Strimzi's resources as typed documents. Files and the Kubernetes API both become a `tree::Node` first.

pub(crate) mod acl;
mod connector;
mod fields;
mod input;
mod json;
mod number;
mod password;
mod resource;
#[cfg(test)]
mod tests;
mod topic;
mod tree;
mod user;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use input::{Input, Loaded};
pub use password::Password;
use security::Acl;
pub(crate) use user::QUOTAS;
pub use write::to_yaml;

use crate::Origin;

/// The kind of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// `KafkaTopic`.
    Topic,
    /// `KafkaUser`.
    User,
    /// `KafkaConnector`.
    Connector,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Topic, Kind::User, Kind::Connector];

    /// Its name in messages and in the ownership records.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Topic => "topic",
            Kind::User => "user",
            Kind::Connector => "connector",
        }
    }

    /// The `kind` of its resources.
    pub fn resource_kind(self) -> &'static str {
        match self {
            Kind::Topic => "KafkaTopic",
            Kind::User => "KafkaUser",
            Kind::Connector => "KafkaConnector",
        }
    }
}

/// An object of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// What it is.
    pub kind: Kind,
    /// The topic's or the connector's name, or the user's principal, such as `User:alice`.
    pub name: String,
}

impl ObjectId {
    /// The object of this kind with this name.
    pub fn new(kind: Kind, name: &str) -> ObjectId {
        ObjectId { kind, name: name.to_owned() }
    }

    /// The name under which a user has credentials and quotas. Other principals, such as groups, have none.
    pub fn user_name(&self) -> Option<&str> {
        self.name.strip_prefix("User:").filter(|_| self.kind == Kind::User)
    }

    /// For `User:CN=a`, the user `User:a` to which the brokers' usual mapping rules turn its certificate.
    pub(crate) fn without_cn(&self) -> Option<ObjectId> {
        let name = self.user_name()?.strip_prefix("CN=")?;
        Some(ObjectId::new(Kind::User, &format!("User:{name}")))
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.user_name().unwrap_or(&self.name))
    }
}

/// One resource.
#[derive(Clone)]
pub struct Document {
    /// The object that it describes.
    pub id: ObjectId,
    /// `metadata.name`.
    pub name: String,
    /// `metadata.namespace`.
    pub namespace: Option<String>,
    /// The label `strimzi.io/cluster`. For a connector, it names a Connect cluster.
    pub cluster: Option<String>,
    /// Whether an annotation exempts it.
    pub mode: Mode,
    /// Where it starts.
    pub origin: Origin,
    /// The desired state.
    pub spec: Spec,
    /// Remarks for the author, such as fields without an effect.
    pub notes: Vec<String>,
    /// The line of each field and configuration key that a server's error may name.
    pub(crate) lines: Vec<(String, usize)>,
}

/// How a document's object is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It is made equal to the document.
    Managed,
    /// `strimzi.io/pause-reconciliation`: it is left as it is, and keeps its owner.
    Paused,
    /// `strimzi.io/managed: "false"`: it is left as it is, and its owner releases it.
    Unmanaged,
}

/// The desired state of an object.
#[derive(Clone)]
#[allow(missing_docs, reason = "the types have the descriptions")]
pub enum Spec {
    Topic(Topic),
    User(User),
    Connector(Connector),
}

/// The `spec` of a `KafkaTopic`.
#[derive(Clone, Default)]
pub struct Topic {
    /// Without it, a new topic gets the brokers' default, and an existing one stays as it is.
    pub partitions: Option<i32>,
    /// The replication factor. It is optional in the same way.
    pub replicas: Option<i16>,
    /// The overrides.
    pub config: BTreeMap<String, String>,
}

/// The `spec` of a `KafkaUser`.
#[derive(Clone, Default)]
pub struct User {
    /// `authentication.type`.
    pub authentication: Option<Authentication>,
    /// `authentication.password.valueFrom.secretKeyRef`.
    pub password_from: Option<SecretKey>,
    /// The SCRAM password. Without it, an existing credential stays.
    pub password: Option<Password>,
    /// One ACL for each operation of each rule.
    pub acls: BTreeSet<Acl>,
    /// By Kafka's names, such as `producer_byte_rate`.
    pub quotas: BTreeMap<String, f64>,
    /// `authentication.validityDays`.
    pub validity_days: Option<u32>,
    /// `authentication.renewalDays`.
    pub renewal_days: Option<u32>,
    /// `template.secret.metadata.labels`.
    pub secret_labels: BTreeMap<String, String>,
    /// `template.secret.metadata.annotations`.
    pub secret_annotations: BTreeMap<String, String>,
}

/// How a user authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// `scram-sha-512`.
    Scram,
    /// `tls`: with a certificate from the operator.
    Tls,
    /// `tls-external`: with a certificate from elsewhere.
    TlsExternal,
}

/// A key of a Kubernetes Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretKey {
    /// The Secret's name.
    pub name: String,
    /// The key.
    pub key: String,
    /// Whether the Secret may be absent.
    pub is_optional: bool,
}

/// The `spec` of a `KafkaConnector`.
#[derive(Clone)]
pub struct Connector {
    /// The whole configuration, with `name`, `connector.class` and `tasks.max`.
    pub config: BTreeMap<String, String>,
    /// `state`.
    pub state: ConnectorState,
    /// `autoRestart`, if it is enabled.
    pub auto_restart: Option<AutoRestart>,
}

/// How often a failed connector is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoRestart {
    /// `maxRestarts`. Without it, there is no limit.
    pub max_restarts: Option<u32>,
}

/// A connector's target state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "these are Connect's states")]
pub enum ConnectorState {
    Running,
    Paused,
    Stopped,
}

impl ConnectorState {
    pub(crate) const ALL: [ConnectorState; 3] =
        [ConnectorState::Running, ConnectorState::Paused, ConnectorState::Stopped];
    const NAMES: [&str; 3] = ["running", "paused", "stopped"];

    /// Its name in a document.
    pub fn name(self) -> &'static str {
        ConnectorState::NAMES[self as usize]
    }
}
