//! `Member`: one member of a classic group, and its waiting requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use state_machine::Ticket;
use types::Str;

use crate::stored::StoredMember;

/// A member's protocols with its metadata for each, in the order of its preference.
pub(crate) type Protocols = Vec<(Str, Bytes)>;

/// The approximate memory of a member, including its timers and excluding its strings.
pub(super) const MEMBER_BYTES: usize = 512;
/// The approximate memory of a protocol, including its member count and excluding its name and metadata.
const PROTOCOL_BYTES: usize = 160;

/// The approximate memory of these protocols.
pub(super) fn bytes_of(protocols: &Protocols) -> usize {
    protocols.iter().map(|(name, metadata)| PROTOCOL_BYTES + name.len() + metadata.len()).sum()
}

/// The approximate memory of a member with these strings, excluding its protocols.
pub(super) fn bytes_with(member_id: &str, instance_id: Option<&str>, client_id: &str, client_host: &str) -> usize {
    MEMBER_BYTES + member_id.len() + instance_id.map_or(0, str::len) + client_id.len() + client_host.len()
}

/// One member.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) member_id: Str,
    pub(crate) instance_id: Option<Str>,
    pub(crate) client_id: Str,
    pub(crate) client_host: Str,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    /// `Members` counts this, so only `Members` may change it.
    pub(super) protocols: Protocols,
    /// `Members` counts this, so only `Members` may change it.
    pub(crate) assignment: Bytes,
    /// Its JoinGroup request that waits for a response. `Members` counts this, so only `Members` may change it.
    pub(super) awaiting_join: Option<Ticket>,
    /// Its SyncGroup request that waits for the leader's assignment.
    pub(crate) awaiting_sync: Option<Ticket>,
    /// Its heartbeat whose response is delayed until a rebalance begins or its time is up.
    pub(crate) held_heartbeat: Option<Ticket>,
    /// It was loaded from the log, and has sent this coordinator no heartbeat yet. Its first one is never delayed.
    pub(crate) is_unheard: bool,
    /// Its first join has had no response yet, so it does not know that it is a member.
    pub(crate) is_new: bool,
}

impl Member {
    /// Restores a member from its group's record in `__consumer_offsets`. That has only the protocol that the group has
    /// selected, if any, and `stored.subscription` is the member's metadata for it.
    pub(crate) fn from_stored(stored: &StoredMember, protocol_name: Option<&Str>) -> Member {
        let protocols = match protocol_name {
            Some(name) => vec![(name.clone(), stored.subscription.clone())],
            None => Vec::new(),
        };
        Member {
            member_id: stored.member_id.clone(),
            instance_id: stored.instance_id.clone(),
            client_id: stored.client_id.clone(),
            client_host: stored.client_host.clone(),
            rebalance_timeout_ms: stored.rebalance_timeout_ms,
            session_timeout_ms: stored.session_timeout_ms,
            protocols,
            assignment: stored.assignment.clone(),
            awaiting_join: None,
            awaiting_sync: None,
            held_heartbeat: None,
            is_unheard: true,
            is_new: false,
        }
    }

    /// Its approximate memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let texts = bytes_with(&self.member_id, self.instance_id.as_deref(), &self.client_id, &self.client_host);
        texts + bytes_of(&self.protocols) + self.assignment.len()
    }

    /// A static member stays in the group while it is absent, up to its session timeout.
    pub(crate) fn is_static(&self) -> bool {
        self.instance_id.is_some()
    }

    /// Does its join wait for the end of the join phase?
    pub(crate) fn is_awaiting_join(&self) -> bool {
        self.awaiting_join.is_some()
    }

    /// Whether the member's session stays alive because its join or sync is waiting. That does not apply to a new
    /// member, which may have given up unnoticed.
    pub(crate) fn is_excused(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    /// Its metadata for this protocol; empty if it does not support the protocol.
    pub(crate) fn metadata(&self, protocol_name: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name.as_str() == protocol_name);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// Its protocols, the preferred one first.
    pub(crate) fn protocols(&self) -> &Protocols {
        &self.protocols
    }

    /// Whether its protocols and their metadata equal these.
    pub(crate) fn has_protocols(&self, protocols: &Protocols) -> bool {
        self.protocols == *protocols
    }
}

/// Copies the protocols out of the request's buffer, because they outlive the request. A repeated name counts once.
pub(crate) fn detached_protocols(protocols: Protocols) -> Protocols {
    let mut seen = BTreeSet::new();
    let mut detached: Protocols = Vec::with_capacity(protocols.len());
    for (name, metadata) in protocols {
        if seen.insert(name.clone()) {
            detached.push((name.detached(), Bytes::copy_from_slice(&metadata)));
        }
    }
    detached.shrink_to_fit();
    detached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_protocol_is_charged_once() {
        assert_eq!(detached_protocols(vec![(Str::EMPTY, Bytes::new()); 1_000]).capacity(), 1);
    }
}
