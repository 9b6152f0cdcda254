//! Chooses the next leader of a partition.
//!
//! A replica *can* lead if its broker is registered, unfenced, not shutting down, and has the replica's directory
//! online. It *may* lead if it is in the ISR or, when the ISR is empty, among the eligible leader replicas. Then no
//! acknowledged record is lost. The order of preference:
//!
//! | election  | 1st | then | then | at last |
//! |-----------|-----|------|------|---------|
//! | preferred | the first replica | the current leader | the first that can and may | the last known leader |
//! | online    | the current leader | the first that can and may | | the last known leader |
//! | unclean   | the current leader | the first that can and may | the last known leader | the first that can |
//!
//! The last known leader and the first replica that merely can lead are *unclean* choices: records may be lost, the ISR
//! shrinks to the leader, and the leader is marked as recovering. The last known leader is considered only if eligible
//! replicas are enabled, both sets are empty, and exactly one is known.
//!
//! A hint is a report that a broker is down before its session has expired (`hints.rs`). Unclean choices wait while a
//! broker that only a hint has fenced could lead without data loss.
//!
//! If a partition has no leader or an empty ISR, and the brokers of all its replicas report their logs, `best_log.rs`
//! compares the logs and chooses instead.

use state_machine::Now;
use types::{NO_NODE, NodeId};

use super::best_log::are_compared;
use super::draft::Draft;
use super::soft::Soft;
use crate::image::{ClusterImage, PartitionRegistration};

/// The maximum number of preferred elections in one periodic pass. The next pass handles the rest.
pub(super) const MAX_ELECTIONS_PER_PASS: usize = 1_000;

/// Which replicas an election considers, and in which order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// The first replica if it can, otherwise as `Online`.
    Preferred,
    /// Keep the leader, otherwise the first that can and may.
    Online,
    /// As `Online`, otherwise the first that can.
    Unclean,
    /// An unclean election that an operator has requested. It does not wait for a broker that a hint has fenced.
    Forced,
}

/// The replicas from which a leader is chosen.
pub(super) struct Candidates<'e> {
    pub image: &'e ClusterImage,
    pub partition: &'e PartitionRegistration,
    pub replicas: &'e [NodeId],
    /// Replicas that are the last clean choice, because followers cannot reach them or their broker reports a problem.
    pub unreachable: &'e [NodeId],
    pub isr: &'e [NodeId],
    /// The eligible leader replicas: they have all committed records although they left the ISR.
    pub eligible: &'e [NodeId],
    /// The broker that departs in this change, and the one that may have lost records. They must not be elected,
    /// although they may still be registered as active.
    pub never: [Option<NodeId>; 2],
    /// False if eligible replicas are disabled, or while the election waits for a broker that a hint has fenced.
    pub may_elect_last_known_leader: bool,
}

/// The chosen leader, or -1 for none, and whether its election may lose records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Elected {
    pub leader: NodeId,
    pub unclean: bool,
}

impl Candidates<'_> {
    /// Whether the replica *can* lead, as the module's documentation defines it.
    pub fn can(&self, replica: NodeId) -> bool {
        if self.never.contains(&Some(replica)) {
            return false;
        }
        let Some(broker) = self.image.broker(replica) else { return false };
        // A replica that the partition does not have yet is in no lost directory.
        let online = self.partition.directory_of(replica).is_none_or(|dir| broker.has_online_directory(dir));
        broker.is_active() && online
    }

    /// Whether the replica *may* lead, as the module's documentation defines it.
    fn is_clean_candidate(&self, replica: NodeId) -> bool {
        self.isr.contains(&replica) || (self.isr.is_empty() && self.eligible.contains(&replica))
    }

    fn is_electable(&self, replica: &NodeId) -> bool {
        self.is_clean_candidate(*replica) && self.can(*replica)
    }

    /// The last leader, if it can lead and no replica is known to have all committed records.
    fn last_known_leader(&self) -> Option<NodeId> {
        // Despite its name, `last_known_elr` holds the leader that the partition had when it became leaderless.
        match self.partition.last_known_elr[..] {
            [leader] if self.may_elect_last_known_leader && self.isr.is_empty() && self.eligible.is_empty() => {
                self.can(leader).then_some(leader)
            }
            _ => None,
        }
    }
}

/// Chooses a leader by the table above.
pub(super) fn elect(election: Election, candidates: &Candidates<'_>) -> Elected {
    let preferred = match election {
        Election::Preferred => candidates.replicas.first(),
        Election::Online | Election::Unclean | Election::Forced => None,
    };
    // The order of preference of the table. A replica can appear several times, and its first place counts.
    let clean = preferred.into_iter().chain(std::iter::once(&candidates.partition.leader)).chain(candidates.replicas);
    let clean = clean.copied().filter(|replica| candidates.is_electable(replica));
    // Of equal entries `min_by_key` returns the first, so this is the first reachable one, or else the first.
    if let Some(leader) = clean.min_by_key(|replica| candidates.unreachable.contains(replica)) {
        return Elected { leader, unclean: false };
    }

    let mut unclean = candidates.last_known_leader();
    if unclean.is_none() && matches!(election, Election::Unclean | Election::Forced) {
        unclean = candidates.replicas.iter().copied().find(|replica| candidates.can(*replica));
    }
    match unclean {
        Some(leader) => Elected { leader, unclean: true },
        None => Elected { leader: NO_NODE, unclean: false },
    }
}

/// How the broker that is being removed from its partitions has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// It keeps all its records.
    Clean,
    /// It did not shut down cleanly, but its files pass their checks. This counts as `Clean` where elections compare
    /// the replicas' logs, and as `Unclean` elsewhere.
    Intact,
    /// It may have lost records that were not flushed to disk.
    Unclean,
}

/// Removes a broker from every ISR, and from the eligible replicas if it may have lost data. Elects new leaders for the
/// partitions that it led.
pub(super) fn remove_from_isrs(draft: &mut Draft<'_>, broker: NodeId, departure: Departure) {
    let unclean = departure != Departure::Clean;
    let concerned = draft.partitions_where(|partition| {
        partition.isr.contains(&broker) || (unclean && partition.eligible_leader_replicas.contains(&broker))
    });
    remove_from_partitions(draft, broker, departure, &concerned);
}

/// Does what `remove_from_isrs` does, but only in the `concerned` partitions, each a topic id and a number.
/// `draft` has the metadata records of the current decision, and an image with them applied.
pub(super) fn remove_from_partitions(
    draft: &mut Draft<'_>,
    broker: NodeId,
    departure: Departure,
    concerned: &[(types::Uuid, i32)],
) {
    // `draft.change` starts from the partition's current state. Building its record elects a new leader if needed, and
    // updates the eligible replicas.
    for (topic_id, number) in concerned {
        let Some(topic) = draft.image().topic_by_id(*topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(number) else { continue };
        let mut change = draft.change(&topic, *number, partition);
        change.isr.retain(|replica| *replica != broker);
        // The broker may still be registered as active, so the election must exclude it explicitly.
        change.never = Some(broker);

        // The departing replica stays eligible only if it is trusted to have kept its records. `are_compared` is true
        // if there are several replicas and their brokers report their logs, so that an election can choose the best.
        let is_compared = || are_compared(draft.image(), &partition.replicas);
        let is_trusted = match departure {
            Departure::Clean => true,
            Departure::Intact => is_compared(),
            Departure::Unclean => false,
        };
        if !is_trusted {
            // This keeps the broker out of the eligible replicas.
            change.unclean_shutdown = Some(broker);
        }

        // If the remaining members are silent (no recent heartbeat), they are probably down too. If the brokers failed
        // together, all of them have every committed record. Removing them one by one could leave only the last ones
        // eligible, so the ISR is emptied at once and all stay eligible. That needs the feature of eligible leader
        // replicas (KIP-966), and an election that chooses among them by their logs.
        let are_silent = change.isr.iter().all(|id| draft.silent.contains(id));
        if are_silent && draft.keeps_eligible_replicas() && is_compared() {
            change.isr.clear();
        }

        let record = change.into_record();
        draft.push_partition_change(record);
    }
}

/// Elects leaders for the partitions that have none, after a broker has become available.
pub(super) fn elect_for_leaderless_partitions(draft: &mut Draft<'_>) {
    let leaderless = draft.partitions_where(|partition| !partition.has_leader());
    elect_where_leaderless(draft, &leaderless);
}

/// The same among the partitions named.
pub(super) fn elect_where_leaderless(draft: &mut Draft<'_>, concerned: &[(types::Uuid, i32)]) {
    for (topic_id, number) in concerned {
        let Some(topic) = draft.image().topic_by_id(*topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(number).filter(|partition| !partition.has_leader()) else {
            continue;
        };
        // A change without any edits still runs the election, which may be unclean if the topic allows that. There is
        // no record if nothing changes.
        let record = draft.change(&topic, *number, partition).into_record();
        draft.push_partition_change(record);
    }
}

/// The periodic elections: first unclean ones for leaderless partitions that allow them, then preferred ones.
/// `soft` is the controller's in-memory state, which has the time of the next run.
pub(super) fn run_periodic_elections(draft: &mut Draft<'_>, soft: &mut Soft, now: Now) {
    let interval = draft.options().election_interval_ms;
    if !soft.elections_due(now, interval) {
        return;
    }

    elect_for_leaderless_partitions(draft);
    if !draft.options().leader_rebalance {
        return;
    }

    let unbalanced = |partition: &PartitionRegistration| {
        partition.has_leader() && Some(partition.leader) != partition.preferred_leader()
    };
    let mut elected = 0;
    for (topic_id, number) in draft.partitions_where(unbalanced) {
        if elected == MAX_ELECTIONS_PER_PASS {
            // The next pass is due at once, and handles the rest.
            soft.reschedule_elections(now);
            return;
        }
        let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(&number) else { continue };
        let mut change = draft.change(&topic, number, partition);
        change.election = Election::Preferred;
        let record = change.into_record();
        // There is no record if the preferred replica cannot take over, and that does not count toward the limit.
        if draft.push_partition_change(record) {
            elected += 1;
        }
    }
}
