//! The keys of config resources and credentials.

use std::collections::BTreeMap;
use std::fmt;

use internal_records::{DelegationTokenRecord, UserScramCredentialRecord};
use types::Str;

/// The type of a config resource, as Kafka's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResourceType(pub i8);

impl ConfigResourceType {
    /// A topic.
    pub const TOPIC: ConfigResourceType = ConfigResourceType(2);
    /// A broker by its id, or, with an empty name, all of them.
    pub const BROKER: ConfigResourceType = ConfigResourceType(4);
    /// The log levels of a broker; never in the metadata log.
    pub const BROKER_LOGGER: ConfigResourceType = ConfigResourceType(8);
    /// A subscription to clients' metrics.
    pub const CLIENT_METRICS: ConfigResourceType = ConfigResourceType(16);
    /// A group.
    pub const GROUP: ConfigResourceType = ConfigResourceType(32);
}

/// A resource that can have configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    /// Its kind.
    pub kind: ConfigResourceType,
    /// Its name.
    pub name: Str,
}

impl ConfigResource {
    /// The configuration of a topic.
    pub fn topic(name: impl Into<Str>) -> ConfigResource {
        ConfigResource { kind: ConfigResourceType::TOPIC, name: name.into() }
    }

    /// The configuration of a group.
    pub fn group(name: impl Into<Str>) -> ConfigResource {
        ConfigResource { kind: ConfigResourceType::GROUP, name: name.into() }
    }

    /// The configuration of a broker.
    pub fn broker(id: types::NodeId) -> ConfigResource {
        ConfigResource { kind: ConfigResourceType::BROKER, name: Str::from(id.to_string()) }
    }

    /// The resource with the defaults for all brokers.
    pub fn cluster() -> ConfigResource {
        ConfigResource { kind: ConfigResourceType::BROKER, name: Str::EMPTY }
    }
}

/// Names and values that were set for one resource.
pub type Configs = BTreeMap<Str, Str>;

/// Names a SCRAM credential: a user, and 1 for SCRAM-SHA-256 or 2 for SCRAM-SHA-512.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ScramKey {
    /// The user.
    pub user: Str,
    /// Kafka's code for the mechanism.
    pub mechanism: i8,
}

/// A SCRAM credential. Its keys are not shown when it is printed.
#[derive(Clone, PartialEq)]
pub struct ScramCredential(pub UserScramCredentialRecord);

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScramCredential({:?}, {} iterations, keys hidden)", self.0.name, self.0.iterations)
    }
}

/// A delegation token as the log holds it: its secret is derived elsewhere.
#[derive(Clone, Debug, PartialEq)]
pub struct DelegationToken(pub DelegationTokenRecord);
