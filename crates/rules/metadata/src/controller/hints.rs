//! Hints: reports that a broker is down before its session has expired, because its connections closed or it is silent.
//!
//! A hint may be false. It fences the broker at once, but it never causes an unclean election. Until its session would
//! have expired the broker is a *suspect*, and a partition that it could lead without data loss waits for it. Only an
//! explicit unclean election or unregistration overrides that. A heartbeat unfences a suspect like any other fenced
//! broker.
//!
//! A hint is ignored:
//!
//! - for another broker epoch, or for a fenced broker;
//! - if more than half of the unfenced brokers, and at least two, were hinted within `BURST_WINDOW`, because the
//!   controller's own network is then the likelier cause;
//! - for `FALSE_HINT_PENALTY` after a heartbeat proved an earlier hint about that incarnation false.
//!
//! The log does not record why a broker was fenced. A new active controller therefore treats every fenced broker that a
//! leaderless partition waits for as a suspect, for one session timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::Now;
use types::NodeId;

use super::draft::Draft;
use super::elections::elect_for_leaderless_partitions;
use super::fencing::{FenceBroker, fence};
use super::fitness::FitnessReports;
use super::reachability::BrokenLinks;
use super::soft::Soft;
use crate::image::{BrokerRegistration, ClusterImage, PartitionRegistration};

/// Hints within this time count as simultaneous.
const BURST_WINDOW: Duration = Duration::from_secs(1);
/// How long hints about a broker are ignored after a false one.
const FALSE_HINT_PENALTY: Duration = Duration::from_secs(60);

/// The controller's in-memory state about hints. Each map has at most one entry per registered broker or pair.
#[derive(Clone, Debug, Default)]
pub(super) struct Hints {
    /// The suspects, each with the moment at which its session would have expired.
    suspects: BTreeMap<NodeId, Duration>,
    latest: BTreeMap<NodeId, Hinted>,
    /// The pairs of brokers that cannot reach each other (`reachability.rs`).
    pub broken_links: BrokenLinks,
    /// The problems that the nodes report about themselves (`fitness.rs`).
    pub fitness: FitnessReports,
}

/// The latest hint about one incarnation of a broker.
#[derive(Clone, Copy, Debug)]
struct Hinted {
    broker_epoch: i64,
    at: Duration,
    /// A hint fenced the broker, and no heartbeat has arrived since.
    fenced: bool,
    ignored_until: Duration,
}

impl Hints {
    /// The state of a controller that has just become active. Sessions that it grants expire at `session_end`.
    pub fn after_failover(image: &ClusterImage, session_end: Duration) -> Hints {
        let partitions = image.topics().flat_map(|topic| topic.partitions.values());
        let awaited =
            partitions.filter(|partition| !partition.has_leader()).flat_map(|partition| best_replicas(partition));
        let fenced = awaited.filter(|id| image.broker(*id).is_some_and(|broker| broker.fenced));
        Hints { suspects: fenced.map(|id| (id, session_end)).collect(), ..Hints::default() }
    }

    pub fn suspects(&self) -> Vec<NodeId> {
        self.suspects.keys().copied().collect()
    }

    /// Would the session of this suspect still be alive?
    pub fn is_suspect(&self, broker: NodeId, now: Now) -> bool {
        self.suspects.get(&broker).is_some_and(|session_end| now.monotonic < *session_end)
    }

    /// When the next suspect's session would have expired.
    pub fn deadline(&self) -> Option<Duration> {
        self.suspects.values().copied().min()
    }

    /// A broker sent a heartbeat. If a hint fenced this incarnation, the hint was false.
    pub fn on_heartbeat(&mut self, broker: &BrokerRegistration, now: Now) {
        if let Some(hinted) = self.latest.get_mut(&broker.id)
            && hinted.broker_epoch == broker.epoch
            && hinted.fenced
        {
            hinted.fenced = false;
            hinted.ignored_until = now.monotonic + FALSE_HINT_PENALTY;
        }
    }

    /// Ends the wait for this suspect, also in the current decision's `draft`, which has its own copy of the suspects.
    pub fn release(&mut self, draft: &mut Draft<'_>, broker: NodeId) {
        self.suspects.remove(&broker);
        draft.set_suspects(self.suspects());
    }

    /// Records a hint about an unfenced broker. Returns whether the broker is to be fenced.
    fn admit(&mut self, image: &ClusterImage, broker: &BrokerRegistration, now: Now) -> bool {
        // Drops the hints about incarnations that are no longer registered.
        self.latest
            .retain(|id, hinted| image.broker(*id).is_some_and(|registered| registered.epoch == hinted.broker_epoch));

        let ignored_until = self.latest.get(&broker.id).map_or(Duration::ZERO, |hinted| hinted.ignored_until);
        let hinted = Hinted { broker_epoch: broker.epoch, at: now.monotonic, fenced: false, ignored_until };
        // This hint also counts towards a burst, so it is stored before that check.
        self.latest.insert(broker.id, hinted);
        let fenced = ignored_until <= now.monotonic && !self.is_burst(image, now);
        self.latest.insert(broker.id, Hinted { fenced, ..hinted });
        fenced
    }

    /// Were most brokers hinted just now? Those that these hints have fenced still count as unfenced.
    fn is_burst(&self, image: &ClusterImage, now: Now) -> bool {
        let is_recent =
            |id: NodeId| self.latest.get(&id).is_some_and(|hinted| now.monotonic < hinted.at + BURST_WINDOW);
        let brokers = || image.brokers().values();
        let hinted = brokers().filter(|broker| is_recent(broker.id)).count();
        let unfenced = brokers().filter(|broker| !broker.fenced || is_recent(broker.id)).count();
        hinted >= 2 && hinted * 2 > unfenced
    }
}

/// The replicas that have the most of a partition's records: ISR, eligible leader replicas and the last known leader.
/// If all three are empty, any replica may be the one.
pub(super) fn best_replicas(partition: &PartitionRegistration) -> impl Iterator<Item = NodeId> + '_ {
    let known = [&partition.isr, &partition.eligible_leader_replicas, &partition.last_known_elr];
    let fallback = known.iter().all(|replicas| replicas.is_empty()).then_some(&partition.replicas);
    known.into_iter().chain(fallback).flatten().copied()
}

/// Handles a hint, which arrives as `Command::FenceBroker`. Returns whether it has fenced the broker.
/// `draft` collects the metadata records of this decision, and `soft` is the controller's in-memory state.
pub(super) fn fence_on_hint(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, command: FenceBroker) -> bool {
    // The hint is ignored if the broker is not registered with this epoch.
    let Ok(broker) = draft.broker_with_epoch(command.broker_id, command.broker_epoch) else { return false };
    if broker.fenced || !soft.hints.admit(draft.image(), broker, now) {
        return false;
    }

    // This is when the broker's session expires without a further heartbeat. The broker is a suspect until then.
    let session_end = soft.session_end(broker, draft.options(), now);
    // The broker becomes a suspect before it is fenced, so that the elections which follow already wait for it. The
    // draft has its own copy of the suspects. A canary is a deliberate bug that only tests turn on.
    if !types::canary::planted("hint-elects-uncleanly") {
        soft.hints.suspects.insert(command.broker_id, session_end);
        draft.set_suspects(soft.hints.suspects());
    }
    // This also removes the broker from its ISRs, and elects new leaders for its partitions.
    fence(draft, command.broker_id);
    true
}

/// Ends the wait for suspects whose sessions would have expired, and holds the elections that were delayed.
pub(super) fn release_expired_suspects(draft: &mut Draft<'_>, soft: &mut Soft, now: Now) {
    if soft.hints.deadline().is_some_and(|deadline| deadline <= now.monotonic) {
        soft.hints.suspects.retain(|_, session_end| now.monotonic < *session_end);
        draft.set_suspects(soft.hints.suspects());
        elect_for_leaderless_partitions(draft);
    }
}
