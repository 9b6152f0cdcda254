//! The keys of config resources and credentials.

use std::collections::BTreeMap;
use std::fmt;

use internal_records::{DelegationTokenRecord, UserScramCredentialRecord};
use security::sasl;
use types::{Str, TimestampMs};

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

/// The password that a rotation has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldPassword {
    /// Its keys, with the salt and the iteration count of the current password.
    pub credential: sasl::ScramCredential,
    /// The time from which it is invalid.
    pub end_ms: TimestampMs,
}

impl ScramCredential {
    /// The current password.
    pub fn current(&self) -> sasl::ScramCredential {
        self.with_keys(&self.0.stored_key, &self.0.server_key)
    }

    /// The old password, even after its end: it stays in the record until the next change, so that brokers can still
    /// tell which connections have used it.
    pub fn old(&self) -> Option<OldPassword> {
        let credential = self.with_keys(self.0.old_stored_key()?, self.0.old_server_key()?);
        Some(OldPassword { credential, end_ms: self.0.old_password_end_ms()? })
    }

    /// The old password, if it is valid at this time.
    pub fn valid_old(&self, now_ms: TimestampMs) -> Option<OldPassword> {
        self.old().filter(|old| now_ms < old.end_ms)
    }

    fn with_keys(&self, stored_key: &[u8], server_key: &[u8]) -> sasl::ScramCredential {
        sasl::ScramCredential {
            salt: self.0.salt.to_vec(),
            stored_key: stored_key.to_vec(),
            server_key: server_key.to_vec(),
            iterations: u32::try_from(self.0.iterations).unwrap_or(0),
        }
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScramCredential({:?}, {} iterations, keys hidden)", self.0.name, self.0.iterations)
    }
}

/// A delegation token as the log holds it: its secret is derived elsewhere.
#[derive(Clone, Debug, PartialEq)]
pub struct DelegationToken(pub DelegationTokenRecord);
