//! Builds the leader's DescribeQuorum response.

use state_machine::Now;
use types::ErrorCode;

use super::Progress;
use crate::message::{DescribeQuorumResponse, ReplicaStatus};
use crate::quorum::Quorum;
use crate::role::Role;

impl Quorum {
    /// Describes the quorum. The leader's own entry has its current log end offset and the current time.
    pub(crate) fn describe(&mut self, now: Now) -> DescribeQuorumResponse {
        let Role::Leader(leader) = &mut self.role else {
            return DescribeQuorumResponse::error(ErrorCode::NotLeaderOrFollower);
        };

        // Observers that have stopped fetching are not listed.
        leader.expire_observers(now);
        // `leader.local` is this replica's key: its node id and its directory id.
        let own = ReplicaStatus {
            key: leader.local,
            end_offset: Some(self.log.end_offset()),
            last_fetch_ms: now.wall_ms,
            last_caught_up_ms: now.wall_ms,
        };

        // `Progress` is what the leader knows of a replica from its fetches. Its end offset is `None` until the first
        // one.
        let status = |progress: &Progress| ReplicaStatus {
            key: progress.key,
            end_offset: progress.end_offset,
            last_fetch_ms: progress.last_fetch_ms(now),
            last_caught_up_ms: progress.last_caught_up_ms(now),
        };

        // The leader does not fetch, so its own progress entry has no offsets or times. The entry keeps the voter set's
        // key, which may lack a directory id, and then `matches` by the node id alone.
        let voter = |progress: &Progress| {
            if progress.key.matches(&leader.local) {
                ReplicaStatus { key: progress.key, ..own.clone() }
            } else {
                status(progress)
            }
        };

        let mut observers: Vec<ReplicaStatus> = leader.observers.values().map(status).collect();
        // A leader that was removed from the voter set leads until the removal is committed, and is an observer
        // meanwhile.
        if !leader.is_local_voter() {
            observers.push(own.clone());
        }

        let voters = self.membership.voters();
        // The high watermark is `None` until a record of this leader's epoch is committed.
        DescribeQuorumResponse {
            error: ErrorCode::None,
            leader_id: leader.local.id,
            epoch: leader.epoch,
            high_watermark: leader.high_watermark,
            voters: leader.voters.values().map(voter).collect(),
            observers,
            nodes: voters.iter().map(|voter| (voter.key.id, voter.endpoints.clone())).collect(),
        }
    }
}
