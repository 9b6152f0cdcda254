//! The configuration and limits of a quorum replica.

use types::{NodeId, Str};

use crate::endpoints::{Destination, Endpoints};
use crate::replica::ReplicaKey;
use crate::voters::{VersionRange, Voter, VoterSet};

/// The maximum number of parked fetches on a leader. Further fetches get an immediate response.
pub const MAX_WAITING_FETCHES: usize = 10_000;
/// The maximum number of tracked observers. A new one evicts the observer with the oldest fetch.
pub const MAX_OBSERVERS: usize = 10_000;
/// The leader drops an observer that has not fetched for this long.
pub const OBSERVER_SESSION_MS: i64 = 300_000;
/// A new voter must have fetched within this time to be added.
pub const CAUGHT_UP_WITHIN_MS: i64 = 3_600_000;

/// The settings of a replica. The names are those of `controller.quorum.*`.
#[derive(Clone, Debug)]
pub struct QuorumOptions {
    /// The cluster id. Requests with another id are rejected.
    pub cluster_id: Str,
    /// The key of this replica. The directory id is required.
    pub local: ReplicaKey,
    /// The first of `controller.listener.names`: the listener that requests are sent to.
    pub listener: Str,
    /// This replica's advertised endpoints. They must include `listener` if the replica can become a voter.
    pub endpoints: Endpoints,
    /// The kraft.version levels that this replica supports.
    pub kraft_version: VersionRange,
    /// True for a controller, which may become a voter and so must fsync its log before each fetch. False for a broker.
    pub can_become_voter: bool,
    /// Whether an observer controller adds itself as a voter (`controller.quorum.auto.join.enable`).
    pub auto_join: bool,
    /// With an empty log, this replica needs the votes of all voters (`vltava.quorum.unanimous.bootstrap`). A voter
    /// with records rejects such a candidate, so voters that lost their disks cannot start a new log.
    pub unanimous_bootstrap: bool,
    /// This replica is known to have lost its log. It does not vote for any candidate with an empty log, including
    /// itself.
    pub has_lost_log: bool,
    /// `controller.quorum.voters`; used while the log has no Voters record.
    pub static_voters: VoterSet,
    /// `controller.quorum.bootstrap.servers`. The known voters are asked for the leader too.
    pub bootstrap_servers: Vec<Destination>,
    /// Without a leader, an election starts after one to two times this timeout.
    pub election_timeout_ms: i64,
    /// A voter that could not fetch for this long starts an election.
    pub fetch_timeout_ms: i64,
    /// The maximum time that a voter waits to start an election after the leader has resigned.
    pub election_backoff_max_ms: i64,
    /// The timeout of a request to a peer.
    pub request_timeout_ms: i64,
    /// The backoff after a failed request to a peer.
    pub retry_backoff_ms: i64,
    /// How long the leader may park a fetch of this replica.
    pub fetch_max_wait_ms: i32,
    /// The size limit of a Fetch response.
    pub fetch_max_bytes: i32,
    /// The size limit of a FetchSnapshot response.
    pub fetch_snapshot_max_bytes: i32,
    /// The seed for the election timeout jitter. In production it comes from the operating system.
    pub seed: u64,
}

impl QuorumOptions {
    /// Creates the options of a controller with Kafka's defaults, and with no voters or bootstrap servers.
    pub fn new(cluster_id: impl Into<Str>, local: ReplicaKey, listener: impl Into<Str>, endpoints: Endpoints) -> Self {
        QuorumOptions {
            cluster_id: cluster_id.into(),
            local,
            listener: listener.into(),
            endpoints,
            kraft_version: VersionRange::SUPPORTED,
            can_become_voter: true,
            auto_join: false,
            unanimous_bootstrap: false,
            has_lost_log: false,
            static_voters: VoterSet::default(),
            bootstrap_servers: Vec::new(),
            election_timeout_ms: 1_000,
            fetch_timeout_ms: 2_000,
            election_backoff_max_ms: 1_000,
            request_timeout_ms: 2_000,
            retry_backoff_ms: 20,
            fetch_max_wait_ms: 500,
            fetch_max_bytes: 1024 * 1024,
            fetch_snapshot_max_bytes: 1024 * 1024,
            seed: 0,
        }
    }

    /// This replica's node id.
    pub fn local_id(&self) -> NodeId {
        self.local.id
    }

    /// This replica's entry for a voter set.
    pub fn local_voter(&self) -> Voter {
        Voter { key: self.local, endpoints: self.endpoints.clone(), kraft_version: self.kraft_version }
    }

    /// The check-quorum timeout, 1.5 fetch timeouts. A leader resigns if a majority has not fetched for this long.
    pub(crate) fn check_quorum_ms(&self) -> i64 {
        self.fetch_timeout_ms + self.fetch_timeout_ms / 2
    }

    /// How often the leader resends BeginQuorumEpoch to voters that do not fetch.
    pub(crate) fn begin_quorum_ms(&self) -> i64 {
        self.fetch_timeout_ms / 2
    }

    /// How often a follower compares its listeners with its entry in the voter set.
    pub(crate) fn update_voter_ms(&self) -> i64 {
        2 * self.fetch_timeout_ms
    }
}
