//! Fast failure detection between Vltava nodes: the driver of `machine.rs`.
//!
//! ```text
//!  every node ── a probe each interval ──▶ active controller ── "check this late broker" ──▶ three brokers
//!      │ silence: pre-vote, lease ends            │ silence and a failing check: fence          │ probe its
//!      ▼                                          ▼ failing checks alone: move leaders          ▼ advertised address
//! ```
//!
//! Probes are sent from a thread of their own, which starts when the cluster has a second node.
//!
//! The probes also carry two leases of a leader: one for taking writes (`machine.rs`), and a shorter one for
//! acknowledging them on its own (`grants.rs`).

mod grants;
mod machine;
mod prober;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use metadata::controller::BrokenLinks;
use metadata::{ClusterImage, Command};
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use replica_manager::fetchers::Reachability;
use replica_manager::partition::Lease;
use replica_manager::peers::{Peers, Role};
use runtime::Clock;
use state_machine::{Machine, Now};
use tasks::{Ticker, Watched};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset, Str};
use wire::{ProbeRequest, ProbeResponse};

use self::grants::Grants;
use self::machine::{Detector, Input, Output, TIMEOUT, Target, UNREACHABLE, View};
use crate::kraft::{ActiveController, Kraft};

/// The shortest probe interval, whatever the timeout is.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// A follower that lacks records and has not fetched for this many intervals may be cut off from its leader.
const FOLLOWER_TIMEOUT: u32 = 2;

/// This node's part in failure detection.
#[derive(Debug)]
pub struct FailureDetector {
    pub lease: Arc<Lease>,
    id: NodeId,
    settings: Arc<Settings>,
    cluster_id: Str,
    clock: Clock,
    cluster: MetadataCache,
    kraft: Kraft,
    peers: Peers,
    is_enabled: bool,
    interval: Duration,
    machine: Mutex<Detector>,
    /// Locked after `machine`.
    grants: Arc<Mutex<Grants>>,
    /// Probes go out at a tick, so that an idle node wakes once for both.
    ticked: Notify,
    /// Since when the serving threads have had a liveness check pending.
    challenged: Watched<Option<Duration>>,
    /// The links to report to the controller of this epoch. Each pair of brokers has a flag for a lasting failure.
    broken_links: Watched<(Option<LeaderEpoch>, BrokenLinks)>,
    /// A broker has reached this one, or has turned out to take no part.
    contacted: Notify,
    is_introduced: Watched<bool>,
}

impl Reachability for FailureDetector {
    fn check(&self, broker: NodeId) {
        self.step(Input::Check(broker));
    }

    fn reached(&self, broker: NodeId) {
        self.step(Input::Reached(broker));
    }

    fn introduced(&self) -> tasks::BoxFuture<'_, ()> {
        Box::pin(async {
            self.is_introduced.wait_for(|&is_introduced| is_introduced).await;
        })
    }
}

impl FailureDetector {
    pub fn new(
        settings: &Arc<Settings>,
        cluster_id: &str,
        clock: &Clock,
        cluster: &MetadataCache,
        kraft: &Kraft,
        peers: &Peers,
    ) -> FailureDetector {
        let timeout = tasks::millis(settings.get_int("vltava.failure.detection.timeout.ms"));
        let id = settings.node_id();
        // `TIMEOUT`, like `UNREACHABLE`, is a number of probe intervals.
        let interval = (timeout / TIMEOUT).max(MIN_INTERVAL);
        FailureDetector {
            lease: Arc::new(Lease::new(interval * FOLLOWER_TIMEOUT)),
            id,
            settings: settings.clone(),
            cluster_id: cluster_id.into(),
            clock: clock.clone(),
            cluster: cluster.clone(),
            kraft: kraft.clone(),
            peers: peers.clone(),
            is_enabled: !timeout.is_zero(),
            interval,
            machine: Mutex::new(Detector::new(id, settings.is_broker(), interval)),
            grants: Arc::new(Mutex::new(Grants::new(interval))),
            ticked: Notify::new(),
            challenged: Watched::default(),
            broken_links: Watched::default(),
            contacted: Notify::new(),
            // With detection disabled, there is nothing to wait for.
            is_introduced: Watched::new(timeout.is_zero()),
        }
    }

    /// Handles a probe that arrived on a listener of this role.
    pub fn probed(&self, role: Role, request: &ProbeRequest) -> Result<ProbeResponse, ErrorCode> {
        if !self.is_enabled {
            // The sender then treats this node as one that takes no part.
            return Err(ErrorCode::UnsupportedVersion);
        }
        self.step(Input::Probed(role, request.clone()));
        self.contacted.notify_one();
        let mut response = self.machine.lock().response(request.node_id);
        // The active controller adds a lease to its response. A voter's probe may also confirm it, which renews its own
        // lease.
        if role == Role::Controller {
            self.renew_ack_lease(|grants| {
                let now = self.clock.monotonic();
                let decided = self.decided_offset();
                grants.probed(now, request.node_id, request.lease_stamp_ms(), decided, &mut response);
                grants.grant_own(now, decided, self.cluster.published_offset())
            });
        }
        Ok(response)
    }

    /// The last offset of this node's metadata log, committed or not. An election there may be about to take effect.
    fn decided_offset(&self) -> Offset {
        (self.kraft.status().report().log_end - 1).max(self.cluster.published_offset())
    }

    /// Changes the grants, and stores the end of the acknowledgement lease if `change` returns one.
    fn renew_ack_lease(&self, change: impl FnOnce(&mut Grants) -> Option<Duration>) {
        let mut grants = self.grants.lock();
        if let Some(until) = change(&mut grants) {
            self.lease.acks.renew(until);
        }
    }

    /// The nodes that have not reached this process at its advertised address yet.
    pub fn not_reached_by(&self) -> Vec<NodeId> {
        let brokers = unfenced(&self.cluster.image()).collect();
        if self.is_enabled { self.machine.lock().not_reached_by(&brokers) } else { Vec::new() }
    }

    /// The pairs of unfenced brokers of which the first has long failed to reach the second.
    ///
    /// The active controller returns all of them if it is a broker too. Clients cannot query a dedicated controller for
    /// its conditions, so each broker then returns its own pairs.
    pub fn lasting_broken_links(&self) -> Vec<(NodeId, NodeId)> {
        if !self.settings.is_broker() {
            return Vec::new();
        }
        let (_, links) = self.broken_links.get();
        let reported = links.0.iter().filter(|(_, lasts)| **lasts).map(|(link, _)| *link);
        let own = self.machine.lock().unreached_under_dedicated_controller();
        reported.chain(own.into_iter().map(|to| (self.id, to))).collect()
    }

    /// Runs as long as the node does, unless detection is disabled.
    pub async fn run(self: Arc<Self>) {
        if !self.is_enabled {
            return;
        }

        let has_others =
            |image: &ClusterImage| image.brokers().keys().chain(image.controllers().keys()).any(|&id| id != self.id);
        self.cluster.wait_for(has_others).await;
        // A node without others has had an endless lease. From now on it needs a grant.
        self.lease.acks.renew(Duration::ZERO);
        let ticks = async {
            if let Err(error) = tasks::run_isolated("detector", Box::pin(self.clone().tick_forever())).await {
                // Without the detector nothing would renew the leases, so both are made endless.
                self.lease.set_by_probe(true);
                self.lease.acks.renew(Duration::MAX);
                tracing::error!(%error, "fast failure detection has stopped; restart this node");
            }
        };
        tokio::join!(biased; ticks, self.introduce(), self.answer_challenges(), self.report_broken_links());
    }

    /// Marks this broker as introduced when the other brokers have reached it, or have had the time to report that they
    /// cannot. Its replicas join no ISR before that.
    async fn introduce(&self) {
        let is_unfenced =
            |image: &ClusterImage| unfenced(image).any(|broker| broker == (self.id, self.cluster.broker_epoch()));
        self.cluster.wait_for(is_unfenced).await;
        let reached = async {
            while !self.not_reached_by().is_empty() {
                self.contacted.notified().await;
            }
        };
        tasks::timeout(self.interval * TIMEOUT, reached).await;
        self.is_introduced.set(true);
    }

    /// Shows that the threads which receive probes still run. `tick` sets a *challenge* when a member is late, and
    /// takes those threads for blocked if this does not clear it in time.
    async fn answer_challenges(&self) {
        loop {
            self.challenged.wait_for(Option::is_some).await;
            // Probes arrive on all runtimes, and this task already runs on the first.
            // An empty task completes only if its runtime has a worker that runs.
            for other in runtime::all_runtimes().iter().skip(1) {
                drop(other.spawn(async {}).await);
            }
            self.challenged.set(None);
        }
    }

    /// Reports the broken links to this node's controller while that is active. A link is broken if one broker cannot
    /// reach another. If that *lasts* for `UNREACHABLE` probe intervals, the controller may replace a leader that is
    /// alive. The links are reported again at that period, because a new partition can start on an unreachable leader.
    async fn report_broken_links(&self) {
        // This is the last handled value of `broken_links`: the controller's epoch, and a map from each link `(from,
        // to)` to whether it lasts.
        let mut reported = (None, BrokenLinks::default());
        loop {
            let is_clear = reported.1.0.is_empty();
            tokio::select! {
                biased;
                _ = self.broken_links.wait_for(|now| *now != reported) => {}
                () = tasks::sleep(self.interval * UNREACHABLE), if !is_clear => {}
            }

            // The epoch is `None` unless this node is the active controller. A link that `lasts` is logged once.
            let (epoch, links) = self.broken_links.get();
            for ((from, to), _) in
                links.0.iter().filter(|(link, lasts)| **lasts && reported.1.0.get(link) != Some(&true))
            {
                tracing::warn!(
                    "broker {from} cannot reach broker {to}: unless broker {to} is down or paused, check the network and its advertised.listeners"
                );
            }

            // An empty set needs to be reported only to replace one that had links.
            let is_due = epoch.is_some() && !(is_clear && links.0.is_empty());
            // The command comes from no request, so it holds no part of the memory budget.
            let no_memory_permit = None;
            // After a failure, `reported` stays as it is, so the next iteration tries again.
            if is_due
                && self.kraft.ask_controller(Command::SetBrokenLinks(links.clone()), no_memory_permit).await.is_err()
            {
                tasks::sleep(self.interval).await;
            } else {
                reported = (epoch, links);
            }
        }
    }

    /// Ticks at each interval, and at once when the controller or the unfenced brokers change. It keeps one task
    /// running for each listener to probe.
    async fn tick_forever(self: Arc<Self>) {
        let mut probers = BTreeMap::<Target, DropGuard>::new();
        let mut controller = None;
        let mut ticker = Ticker::default();

        loop {
            let active = self.kraft.active().get();
            controller = match active {
                ActiveController::Here(epoch) => Some((self.id, epoch)),
                ActiveController::At { id, epoch, .. } => Some((id, epoch)),
                // During an election, the last known controller stays the target.
                ActiveController::Unknown | ActiveController::Stopped => controller,
            };

            let brokers: Vec<_> = unfenced(&self.cluster.image()).collect();
            self.tick(controller, matches!(active, ActiveController::Here(_)), &brokers);

            let targets = self.machine.lock().targets();
            probers.retain(|target, _| targets.contains(target));
            self.ticked.notify_waiters();
            for target in targets {
                probers.entry(target).or_insert_with(|| self.clone().spawn_prober(target));
            }

            let next = self.machine.lock().deadline().unwrap_or_default();
            tokio::select! {
                biased;
                () = ticker.sleep(next.saturating_sub(self.clock.monotonic())) => {}
                _ = self.kraft.active().wait_for(|now| *now != active) => {}
                () = self.cluster.wait_for(|image| !unfenced(image).eq(brokers.iter().copied())) => {}
            }
        }
    }

    /// Probes the target until the guard is dropped.
    fn spawn_prober(self: Arc<Self>, target: Target) -> DropGuard {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        tasks::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = self.probe_forever(target) => {}
            }
        });
        guard
    }

    /// Gives the present view of the cluster to the grants and to the machine.
    fn tick(&self, controller: Option<(NodeId, LeaderEpoch)>, is_active: bool, brokers: &[(NodeId, i64)]) {
        let now = self.clock.monotonic();
        let report = self.kraft.status().report();
        let challenged = self.challenged.get();
        let view = View {
            controller,
            is_active,
            is_voter: report.is_voter,
            voters: report.voters,
            brokers: brokers.iter().copied().collect(),
            broker_epoch: self.cluster.broker_epoch(),
            published_offset: self.cluster.published_offset(),
            has_session_expired: !self.lease.has_session(now),
        };

        self.renew_ack_lease(|grants| grants.tick(now, &view, self.decided_offset()));
        // The threads that receive probes count as blocked if they have not cleared a challenge within half an
        // interval.
        self.step(Input::Tick { view, is_blocked: challenged.is_some_and(|since| now >= since + self.interval / 2) });
        let machine = self.machine.lock();
        // A member is a node that probes the active controller. It may only seem late because this node does not
        // receive its probes.
        if challenged.is_none() && machine.has_late_member() {
            self.challenged.set(Some(now));
        }
        self.broken_links.set((controller.filter(|_| is_active).map(|(_, epoch)| epoch), machine.broken_links()));
    }

    /// Passes an input to the machine, and carries out its outputs.
    fn step(&self, input: Input) {
        let mut machine = self.machine.lock();
        let mut out = Vec::new();
        machine.step(Now { monotonic: self.clock.monotonic(), wall_ms: self.clock.now_ms() }, input, &mut out);
        for output in out {
            match output {
                Output::ControllerLost(id, epoch) => {
                    self.grants.lock().suspect_controller(self.clock.monotonic());
                    // A voter starts the pre-vote, and an observer looks for a successor.
                    self.kraft.leader_lost(id, epoch);
                }
                Output::Lease { holds } => self.lease.set_by_probe(holds),
                Output::Fence(hint) => {
                    let kraft = self.kraft.clone();
                    let grants = self.grants.clone();
                    // The broker gets no acknowledgement lease while its fencing is being decided.
                    grants.lock().begin_fencing(hint.broker_id);
                    tasks::spawn(async move {
                        // If this fails, the broker's session timeout applies.
                        let no_memory_permit = None;
                        drop(kraft.ask_controller(Command::FenceBroker(hint), no_memory_permit).await);
                        grants.lock().end_fencing(hint.broker_id);
                    });
                }
            }
        }
    }
}

/// The unfenced brokers and their epochs.
fn unfenced(image: &ClusterImage) -> impl Iterator<Item = (NodeId, i64)> {
    image.brokers().values().filter(|broker| !broker.fenced).map(|broker| (broker.id, broker.epoch))
}
