//! How far a node's metadata log is behind, as the console, `vltava quorum` and Kafka's tool show it.

use vltava_client::{QuorumDescription, QuorumReplica};

/// The end of the leader's log.
pub fn leader_end(quorum: &QuorumDescription) -> Option<i64> {
    quorum.voters.iter().find(|voter| voter.id == quorum.leader).and_then(|leader| leader.log_end_offset)
}

/// The leader's records that a replica lacks. Uncommitted ones count, or a quorum that cannot commit would show no lag.
pub fn of(quorum: &QuorumDescription, replica: &QuorumReplica) -> Option<i64> {
    Some((leader_end(quorum)? - replica.log_end_offset?).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_lags_by_the_records_that_cannot_be_committed_without_it() {
        let voters = [(1, Some(12)), (2, Some(10)), (3, None)].map(|(id, log_end_offset)| QuorumReplica {
            id,
            directory_id: types::Uuid::default(),
            log_end_offset,
            last_fetch_ms: None,
            last_caught_up_ms: None,
        });
        let quorum = QuorumDescription {
            leader: 1,
            leader_epoch: 1,
            high_watermark: 10,
            voters: voters.to_vec(),
            observers: Vec::new(),
            nodes: Vec::new(),
        };
        assert_eq!(voters.map(|it| of(&quorum, &it)), [Some(0), Some(2), None]);
    }
}
