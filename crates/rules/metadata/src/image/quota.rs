//! Client quotas: their entities and keys.

use std::collections::BTreeMap;
use std::fmt;

use types::Str;

/// The entity type of a user.
pub const USER: &str = "user";
/// The entity type of a client id.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of an IP address.
pub const IP: &str = "ip";

/// The entity to which a quota applies: types ("user", "client-id", "ip"), each with a name or `None` for the type's
/// default.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity(pub BTreeMap<Str, Option<Str>>);

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (kind, name)) in self.0.iter().enumerate() {
            let gap = if index == 0 { "" } else { ", " };
            match name {
                Some(name) => write!(f, "{gap}{kind} '{name}'")?,
                None => write!(f, "{gap}the default {kind}")?,
            }
        }
        Ok(())
    }
}

/// The kind of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKey {
    /// Bytes a second that clients produce.
    ProducerByteRate,
    /// Bytes a second that clients fetch.
    ConsumerByteRate,
    /// The time that the node spends on the clients' requests, in percent of one core.
    RequestPercentage,
    /// Partitions a second that clients create and delete.
    ControllerMutationRate,
    /// Connections a second from an address.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Kafka's name for it.
    pub const fn name(self) -> &'static str {
        match self {
            QuotaKey::ProducerByteRate => "producer_byte_rate",
            QuotaKey::ConsumerByteRate => "consumer_byte_rate",
            QuotaKey::RequestPercentage => "request_percentage",
            QuotaKey::ControllerMutationRate => "controller_mutation_rate",
            QuotaKey::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// The key of this name.
    pub fn named(name: &str) -> Option<QuotaKey> {
        QuotaKey::ALL.into_iter().find(|key| key.name() == name)
    }

    /// Whether the key applies to IP addresses rather than to users and client ids.
    pub fn is_of_addresses(self) -> bool {
        self == QuotaKey::ConnectionCreationRate
    }
}
