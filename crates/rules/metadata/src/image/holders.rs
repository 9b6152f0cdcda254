//! The *holders* of a partition: the replicas that were given every committed record.
//!
//! The ISR and the eligible leader replicas (ELR) are holders. A replica leaves both after an unclean shutdown, but its
//! disk may still have the only copy. So a tagged field lists the other holders, in each PartitionChangeRecord and in
//! the PartitionRecord of a snapshot. Kafka skips the field.
//!
//! A record without the field empties the list. A controller that does not keep it therefore leaves too few holders,
//! never too many, and an election waits where it would not have had to.
//!
//! While a partition has no leader, the field ends with two more bytes: the `min.insync.replicas` of its last leader.
//! A build that does not know them ignores them, because they make up no whole id.

use bytes::Bytes;
use types::NodeId;

use super::PartitionRegistration;

impl PartitionRegistration {
    /// The number of replicas that the leader does not count when it caps `min.insync.replicas` at the replica count.
    /// They are those that a reassignment adds, so that it does not raise the minimum. The number is 0 while a holder
    /// is outside the ISR, because the leader would otherwise commit without it.
    pub fn uncounted_replicas(&self) -> usize {
        if self.holders().any(|id| !self.isr.contains(&id)) {
            return 0;
        }
        // At least one replica counts, even if an operator has replaced all others.
        self.adding_replicas.len().min(self.replicas.len().saturating_sub(1))
    }

    /// The replicas that were given every committed record. One can appear twice.
    pub(crate) fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        // The last leader is a holder while there is no leader. Kafka's controller can keep other replicas in this
        // field, but then it lists several, so only a single entry counts.
        let last_leader = self.last_known_elr.iter().filter(|_| !self.has_leader() && self.last_known_elr.len() == 1);
        let eligible = self.isr.iter().chain(&self.eligible_leader_replicas);
        eligible.chain(&self.ineligible_holders).chain(last_leader).copied()
    }
}

/// The broker ids in the field, as big-endian int32 values. The two trailing bytes, if any, are ignored.
pub(super) fn decode(field: Option<&Bytes>) -> Vec<NodeId> {
    let (ids, _) = field.map_or(&[][..], |bytes| &bytes[..]).as_chunks();
    ids.iter().copied().map(NodeId::from_be_bytes).collect()
}

/// The `min.insync.replicas` of the last leader, if two bytes follow the ids.
pub(super) fn decode_min_in_sync(field: Option<&Bytes>) -> Option<u16> {
    let (_, rest) = field?.as_chunks::<{ size_of::<NodeId>() }>();
    rest.try_into().ok().map(u16::from_be_bytes)
}

/// The field for these holders and the last leader's `min.insync.replicas`. `None` if it is empty, and so is omitted.
pub(crate) fn encode(holders: &[NodeId], outage_min_in_sync: Option<u16>) -> Option<Bytes> {
    let ids = holders.iter().flat_map(|id| id.to_be_bytes());
    let field: Bytes = ids.chain(outage_min_in_sync.into_iter().flat_map(u16::to_be_bytes)).collect();
    (!field.is_empty()).then_some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_has_the_bytes_of_released_builds() {
        let field = encode(&[1, 258], None);
        assert_eq!(field.as_deref(), Some(&[0, 0, 0, 1, 0, 0, 1, 2][..]));
        assert_eq!(decode(field.as_ref()), [1, 258]);
        assert_eq!(decode_min_in_sync(field.as_ref()), None);
        assert_eq!(encode(&[], None), None);
    }

    #[test]
    fn minimum_follows_the_ids() {
        let field = encode(&[1], Some(2));
        assert_eq!(field.as_deref(), Some(&[0, 0, 0, 1, 0, 2][..]));
        assert_eq!(decode(field.as_ref()), [1]);
        assert_eq!(decode_min_in_sync(field.as_ref()), Some(2));
    }
}
