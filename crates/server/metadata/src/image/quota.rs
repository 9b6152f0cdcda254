//! Quotas: whom they limit, and in what.

use std::collections::BTreeMap;
use std::fmt;

use types::Str;

/// The type of an entity that is a user.
pub const USER: &str = "user";
/// The type of an entity that is a client by the name it gives itself.
pub const CLIENT_ID: &str = "client-id";
/// The type of an entity that is an address.
pub const IP: &str = "ip";

/// Whom a quota limits: types ("user", "client-id", "ip") with names, or no name for the default of the type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity(pub BTreeMap<Str, Option<Str>>);

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (kind, name)) in self.0.iter().enumerate() {
            let gap = if place == 0 { "" } else { ", " };
            match name {
                Some(name) => write!(f, "{gap}{kind} '{name}'")?,
                None => write!(f, "{gap}the default {kind}")?,
            }
        }
        Ok(())
    }
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaKey {
    /// Bytes a second that clients produce.
    ProducerByteRate,
    /// Bytes a second that clients fetch.
    ConsumerByteRate,
    /// Time in which the node works for clients, in percent of one processor.
    RequestPercentage,
    /// Partitions a second that clients create and delete.
    ControllerMutationRate,
    /// Connections a second from an address.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// Every one of them.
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

    /// Is it set for addresses, or for users and clients?
    pub fn is_of_addresses(self) -> bool {
        self == QuotaKey::ConnectionCreationRate
    }
}
