//! The rules of failure detection as a pure machine. All times are multiples of the probe interval, an eighth of the
//! timeout.
//!
//! A *member* is a node that this one hears from at every interval: on the active controller each node that takes part,
//! and elsewhere the active controller. A *check* probes a broker's advertised address until that broker responds.
//! Silence is measured on a clock that stands still while this node is paused or its serving threads are blocked.
//!
//! A *witness* is a broker that checks a late member for the controller. The *lease* here is the one under which a
//! leader takes writes: it ends when the node has been without the active controller for so long that it may have been
//! replaced. A node *takes part* if it responds to probes, which Apache Kafka does not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use metadata::controller::{BrokenLinks, FenceBroker, MAX_BROKERS};
use replica_manager::peers::Role;
use state_machine::{Machine, Now};
use tasks::until_multiple;
use types::{LeaderEpoch, NO_OFFSET, NodeId, Offset};
use wire::probe_request::SilentBroker;
use wire::{ProbeRequest, ProbeResponse};

/// After this many intervals of silence the controller asks witnesses to check a member.
const LATE: u32 = 2;
/// A longer gap between two ticks is a pause of this node.
pub(super) const PAUSE: u32 = 3;
/// A check without a response for this long is reported. A node suspects no peer for as long after a pause.
const REPORTED: u32 = 4;
pub(super) const TIMEOUT: u32 = 8;
/// The lease for taking writes outlasts an election of the controller. `grants.rs` has the one for acknowledging them.
pub(super) const LEASE: u32 = 2 * TIMEOUT;
/// A check without a response for this long can replace a leader that is alive.
pub(super) const UNREACHABLE: u32 = 4 * TIMEOUT;
/// A member that is silent for this long is dropped.
const FORGOTTEN: u32 = 10 * TIMEOUT;
/// The brokers that check one late member.
const WITNESSES: usize = 3;
/// A controller that was replaced for its silence gets twice the timeout for this long.
const DAMPING_PERIOD: Duration = Duration::from_secs(60);

/// This node's view of the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// The last known active controller.
    pub(super) controller: Option<(NodeId, LeaderEpoch)>,
    /// This node is the active controller now.
    pub(super) is_active: bool,
    pub(super) is_voter: bool,
    pub(super) voters: usize,
    /// The unfenced brokers and their epochs.
    pub(super) brokers: BTreeMap<NodeId, i64>,
    /// This node's broker epoch.
    pub(super) broker_epoch: i64,
    /// The offset up to which this node has applied the metadata.
    pub(super) published_offset: Offset,
    /// The session that this broker's last heartbeat has renewed is over.
    pub(super) has_session_expired: bool,
}

/// A listener to probe. The epoch is the broker's, or the quorum's for a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) role: Role,
    pub(super) node: NodeId,
    pub(super) epoch: i64,
}

#[derive(Debug)]
pub(super) enum Input {
    /// `is_blocked` means that the threads which receive probes do not run.
    Tick {
        view: View,
        is_blocked: bool,
    },
    /// A probe arrived on a listener of this role.
    Probed(Role, ProbeRequest),
    Responded {
        target: Target,
        sent: Duration,
        response: ProbeResponse,
    },
    /// The target is alive and takes no part in failure detection.
    Unsupported(Target),
    /// A request to this broker failed or is late.
    Check(NodeId),
    /// The late response has arrived.
    Reached(NodeId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    ControllerLost(NodeId, LeaderEpoch),
    Fence(FenceBroker),
    /// The leader's lease for taking writes has begun or ended.
    Lease {
        holds: bool,
    },
}

#[derive(Debug, Default)]
struct Member {
    /// When it was last heard, on the clock `awake`, which stands still during pauses.
    heard: Duration,
    broker_epoch: i64,
    /// The longer of its interval and this node's.
    interval: Duration,
    /// Its failing checks: the epoch and the silence of each broker.
    reports: BTreeMap<NodeId, (i64, Duration)>,
    /// It is a dedicated voter that no node has reached yet, and has requested a probe.
    wants_probe: bool,
    is_suspected: bool,
}

/// One node's failure detector.
#[derive(Debug, Default)]
pub(super) struct Detector {
    id: NodeId,
    is_broker: bool,
    interval: Duration,
    view: View,
    last_tick: Duration,
    /// All nodes tick at the same wall-clock times, so that the controller wakes once for their probes.
    next_tick: Duration,
    /// The time for which this node had been running at the last tick.
    awake: Duration,
    suspects_nobody_until: Duration,
    is_blocked: bool,
    members: BTreeMap<NodeId, Member>,
    /// When each check began, on the clock `awake`.
    checks: BTreeMap<NodeId, Duration>,
    /// The brokers that have responded to no probe since they were unfenced. Their replicas wait for one to join an
    /// ISR.
    unprobed: BTreeSet<NodeId>,
    /// The listeners that take no part.
    unsupported: BTreeSet<Target>,
    /// The nodes that have reached this process at its advertised address.
    reached_by: BTreeSet<NodeId>,
    /// Until when each former controller gets twice the timeout, if it becomes the controller again.
    damped_until: BTreeMap<NodeId, Duration>,
    /// A lease that starts when this node has published the controller's metadata offset.
    offered_lease: Option<(Offset, Duration)>,
    /// `None` while no controller can replace this node for its silence.
    lease_end: Option<Duration>,
    /// After a pause, the lease does not end before this moment, unless the broker's session has expired.
    lease_kept_until: Duration,
    has_lost_lease: bool,
}

impl Machine for Detector {
    type Input = Input;
    type Output = Output;

    fn step(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        let Now { monotonic: now, wall_ms } = now;
        match input {
            Input::Tick { view, is_blocked } => {
                self.next_tick = now + until_multiple(wall_ms, self.interval);
                self.tick(now, view, is_blocked, out);
            }
            Input::Probed(role, request) => self.probed(now, role, &request, out),
            Input::Responded { target, sent, response } => self.responded(now, target, sent, &response),
            Input::Unsupported(target) => {
                self.unsupported.insert(target);
                self.end_check(target);
                // Such a controller replaces no node for its silence, so the lease has no end.
                if Some(target) == self.controller_target() {
                    self.members.clear();
                    self.offered_lease = None;
                    self.lease_end = None;
                }
            }
            Input::Check(broker) => self.begin_check(broker, self.awake_at(now)),
            // A late response shows only that an open connection works. A newly unfenced broker must respond to a
            // probe.
            Input::Reached(broker) if self.unprobed.contains(&broker) => {}
            Input::Reached(broker) => drop(self.checks.remove(&broker)),
        }
        self.judge_lease(now, out);
    }

    fn deadline(&self) -> Option<Duration> {
        Some(self.next_tick)
    }
}

impl Detector {
    pub(super) fn new(id: NodeId, is_broker: bool, interval: Duration) -> Detector {
        Detector { id, is_broker, interval, ..Detector::default() }
    }

    fn was_paused(&self, now: Duration) -> bool {
        self.is_blocked || now.saturating_sub(self.last_tick) > self.interval * PAUSE
    }

    /// The time for which this node has been running, without its pauses.
    fn awake_at(&self, now: Duration) -> Duration {
        if self.was_paused(now) { self.awake } else { self.awake + now.saturating_sub(self.last_tick) }
    }

    /// After a pause, what this node knows and what waits in its sockets may be old.
    fn is_recovering(&self, now: Duration) -> bool {
        self.was_paused(now) || now < self.suspects_nobody_until
    }

    /// Whether the member has not been heard for this number of its own intervals.
    fn is_silent(&self, member: &Member, intervals: u32) -> bool {
        self.awake.saturating_sub(member.heard) >= member.interval * intervals
    }

    /// Advances the clock, applies the new view, and suspects the members that have been silent for the timeout.
    fn tick(&mut self, now: Duration, view: View, is_blocked: bool, out: &mut Vec<Output>) {
        self.is_blocked = is_blocked;
        if self.was_paused(now) {
            self.suspects_nobody_until = now + self.interval * REPORTED;
            self.lease_kept_until = now + self.interval * LEASE;
        }

        self.awake = self.awake_at(now);
        self.last_tick = now;
        self.apply(now, view);

        self.members.retain(|_, member| self.awake.saturating_sub(member.heard) < member.interval * FORGOTTEN);
        self.damped_until.retain(|_, until| now < *until);
        // Without another voter, or without any node that takes part, nothing replaces this controller for its silence.
        if self.view.is_active && (self.view.voters <= 1 || self.members.is_empty()) {
            self.lease_end = None;
        }

        self.take_lease();
        self.suspect(now, out);
    }

    /// Takes over a new view. A newly unfenced broker gets a check, and a change of the controller resets the members.
    fn apply(&mut self, now: Duration, view: View) {
        let before = std::mem::replace(&mut self.view, view);
        if before.brokers != self.view.brokers {
            // What is known about a broker ends with its epoch.
            self.checks.retain(|id, _| before.brokers.get(id) == self.view.brokers.get(id));
            self.unsupported.retain(|target| {
                target.role != Role::Broker || self.view.brokers.get(&target.node) == Some(&target.epoch)
            });
            self.unprobed.retain(|id| self.checks.contains_key(id));
            for (id, epoch) in self.view.brokers.clone() {
                if before.brokers.get(&id) != Some(&epoch) {
                    self.begin_check(id, self.awake);
                    self.unprobed.insert(id);
                }
            }
        }

        if before.controller == self.view.controller {
            return;
        }

        self.unsupported.retain(|target| target.role == Role::Broker);
        let previous = before.controller.and_then(|(id, _)| self.members.remove_entry(&id));
        self.members.clear();
        // The previous controller may be a broker too. Its silence so far counts for its successor and the witnesses.
        let Some((id, member)) = previous.filter(|(_, member)| self.is_silent(member, REPORTED)) else { return };
        // If it becomes the controller again soon, it gets a longer timeout.
        self.damped_until.insert(id, now + DAMPING_PERIOD);
        if self.view.is_active {
            self.members.insert(id, Member { is_suspected: false, ..member });
        } else {
            // The check is backdated, so that it is reported at once.
            self.checks.remove(&id);
            self.begin_check(id, self.awake.saturating_sub(self.interval * REPORTED));
        }
    }

    /// Reports each member that has been silent for the timeout, once until it is heard again.
    fn suspect(&mut self, now: Duration, out: &mut Vec<Output>) {
        if self.is_recovering(now) {
            return;
        }
        let silent = self.members.iter().filter(|(_, member)| !member.is_suspected && self.is_silent(member, TIMEOUT));
        let due: Vec<_> = silent.filter_map(|(&id, member)| Some((id, self.suspicion(id, member)?))).collect();
        for (id, output) in due {
            self.members.entry(id).and_modify(|member| member.is_suspected = true);
            out.push(output);
        }
    }

    /// What to do about a silent member. The active controller fences it if a witness that is not late itself fails to
    /// reach it too. Any other node reports the loss of the controller. `None` means to wait.
    fn suspicion(&self, id: NodeId, member: &Member) -> Option<Output> {
        if self.view.is_active {
            let confirms = |witness: &Member| {
                !self.is_silent(witness, LATE)
                    && witness.reports.get(&id).is_some_and(|(epoch, _)| *epoch == member.broker_epoch)
            };
            let fence = FenceBroker { broker_id: id, broker_epoch: member.broker_epoch };
            return self.members.values().any(confirms).then_some(Output::Fence(fence));
        }
        // This node needs no witness, because the pre-vote succeeds only if other voters have lost the controller too.
        let (_, epoch) = self.view.controller.filter(|(controller, _)| *controller == id)?;
        let is_damped = self.damped_until.contains_key(&id) && !self.is_silent(member, 2 * TIMEOUT);
        (!is_damped).then_some(Output::ControllerLost(id, epoch))
    }

    /// Handles a probe that arrived on a listener of this role.
    fn probed(&mut self, now: Duration, role: Role, request: &ProbeRequest, out: &mut Vec<Output>) {
        let from = request.node_id;
        let heard = self.awake_at(now);

        // `reached_by` records who can reach this node's advertised address. For a broker, that is its broker listener,
        // and for any other node its controller listener. `MAX_BROKERS`, the most that a cluster can have, bounds the
        // memory of this set and of `members`.
        if (role == Role::Broker) == self.is_broker && self.reached_by.len() < MAX_BROKERS {
            self.reached_by.insert(from);
        }
        // A probe on a broker listener is only a check, and does not make its sender a member.
        if role == Role::Broker {
            return;
        }

        // A node that is not the active controller has that controller as its only member. A probe from it counts as a
        // sign of life, like a response. The active controller makes each sender a member.
        if !self.view.is_active {
            self.members.entry(from).and_modify(|member| (member.heard, member.is_suspected) = (heard, false));
        } else if self.members.len() < MAX_BROKERS || self.members.contains_key(&from) {
            // `silent_brokers` is the sender's failing checks. They count only for brokers that are still unfenced in
            // the same epoch.
            let known =
                request.silent_brokers.iter().filter(|broker| self.is_unfenced(broker.broker_id, broker.broker_epoch));
            let member = Member {
                heard,
                broker_epoch: request.broker_epoch,
                interval: self.interval.max(duration(request.interval_ms)),
                reports: known
                    .map(|silent| (silent.broker_id, (silent.broker_epoch, duration(silent.silence_ms))))
                    .collect(),
                wants_probe: request.wants_probe,
                is_suspected: false,
            };
            // A probe shows that the active controller is not cut off, which renews its own lease. After a pause, the
            // probe may be old.
            if self.view.voters > 1 && !self.is_recovering(now) {
                self.lease_end = Some(now + member.interval * LEASE);
            }
            self.members.insert(from, member);
            // This report may be the confirmation for which a fencing has waited.
            if !request.silent_brokers.is_empty() {
                self.suspect(now, out);
            }
        }
    }

    /// Handles the response to a probe that was sent at `sent`. One from the active controller can name brokers to
    /// check, and offers a lease.
    fn responded(&mut self, now: Duration, from: Target, sent: Duration, response: &ProbeResponse) {
        self.end_check(from);
        if Some(from) != self.controller_target() {
            return;
        }
        let heard = self.awake_at(now);
        let broker_epoch = response.broker_epoch;
        self.members.insert(from.node, Member { heard, broker_epoch, interval: self.interval, ..Member::default() });
        for &id in response.brokers_to_check.iter() {
            self.begin_check(id, heard);
        }
        if response.metadata_offset != NO_OFFSET {
            // The lease counts from the sending, so a delayed response does not extend it. An earlier offer stays, so
            // that a node which is always a little behind still gets a lease.
            self.offered_lease.get_or_insert((response.metadata_offset, sent + self.interval * LEASE));
            self.take_lease();
        }
    }

    /// Starts the offered lease once this node has published the controller's metadata offset.
    fn take_lease(&mut self) {
        let reached = self.offered_lease.take_if(|(offset, _)| *offset <= self.view.published_offset);
        if let Some((_, end)) = reached {
            self.lease_end = Some(end);
        }
    }

    /// Reports when the lease has ended or begun again. A node that wakes from a pause may still lead, so it gets the
    /// time to renew its lease. Otherwise it would reject the writes that wait in its sockets. The lease of `grants.rs`
    /// delays their acknowledgement until that is known.
    ///
    /// A broker whose session has expired gets no such time. Its next heartbeat renews the session even if its metadata
    /// is stale, so only a probe shows that it still leads.
    fn judge_lease(&mut self, now: Duration, out: &mut Vec<Output>) {
        let holds = self.lease_end.is_none_or(|end| now < end);
        let is_waking = self.was_paused(now) || now < self.lease_kept_until;
        let may_still_lead = is_waking && !self.view.has_session_expired;
        let has_lost_lease = !holds && (self.has_lost_lease || !may_still_lead);

        if has_lost_lease != self.has_lost_lease {
            self.has_lost_lease = has_lost_lease;
            out.push(Output::Lease { holds });
        }
    }

    fn is_unfenced(&self, broker: NodeId, epoch: i64) -> bool {
        self.view.brokers.get(&broker) == Some(&epoch)
    }

    /// Starts to check a broker, unless a check runs already. Only a broker checks others, because only it has the
    /// settings for the inter-broker listener.
    fn begin_check(&mut self, broker: NodeId, since: Duration) {
        if self.is_broker && broker != self.id && self.broker_target(broker).is_some() {
            self.checks.entry(broker).or_insert(since);
        }
    }

    fn end_check(&mut self, target: Target) {
        if target.role == Role::Broker && self.is_unfenced(target.node, target.epoch) {
            self.checks.remove(&target.node);
            self.unprobed.remove(&target.node);
        }
    }

    /// The listener of an unfenced broker; `None` if it is fenced or takes no part.
    fn broker_target(&self, node: NodeId) -> Option<Target> {
        let target = Target { role: Role::Broker, node, epoch: *self.view.brokers.get(&node)? };
        (!self.unsupported.contains(&target)).then_some(target)
    }

    /// The listener of the active controller; `None` if that is unknown, or is this node.
    fn controller_target(&self) -> Option<Target> {
        let (node, epoch) = self.view.controller.filter(|(controller, _)| *controller != self.id)?;
        Some(Target { role: Role::Controller, node, epoch: epoch.into() })
    }

    /// The listeners to probe. An active controller whose threads are blocked cannot respond, so it shows with probes
    /// of its own that it is alive.
    pub(super) fn targets(&self) -> BTreeSet<Target> {
        let members =
            self.members.iter().filter(|(_, member)| self.view.is_active && (self.is_blocked || member.wants_probe));
        // A member is not the quorum's leader, so its target has no epoch.
        let members = members.map(|(&node, _)| Target { role: Role::Controller, node, epoch: -1 });
        let checks = self.checks.keys().filter_map(|&id| self.broker_target(id));
        checks
            .chain(members)
            .chain(self.controller_target().filter(|target| !self.unsupported.contains(target)))
            .collect()
    }

    /// Whether a member is overdue at the active controller. The cause may be on this node.
    pub(super) fn has_late_member(&self) -> bool {
        self.view.is_active && self.members.values().any(|member| self.is_silent(member, LATE))
    }

    /// The checks that have failed for long enough to be reported, each with the broker's epoch and its silence.
    fn reports(&self) -> impl Iterator<Item = (NodeId, (i64, Duration))> {
        self.checks.iter().filter_map(|(&id, &since)| {
            let epoch = *self.view.brokers.get(&id)?;
            let silence = self.awake.saturating_sub(since);
            (silence >= self.interval * REPORTED).then_some((id, (epoch, silence)))
        })
    }

    /// The next probe, without the cluster id.
    pub(super) fn request(&self, target: Target) -> ProbeRequest {
        let report = |(broker_id, (broker_epoch, silence))| SilentBroker {
            broker_id,
            broker_epoch,
            silence_ms: millis(silence),
            ..Default::default()
        };
        ProbeRequest {
            node_id: self.id,
            target_id: target.node,
            broker_epoch: self.view.broker_epoch,
            interval_ms: millis(self.interval),
            wants_probe: self.wants_probe(),
            silent_brokers: self.reports().filter(|_| target.role == Role::Controller).map(report).collect(),
            ..Default::default()
        }
    }

    /// The response to a probe from the node `to`. It names the late brokers for which that node is a witness.
    pub(super) fn response(&self, to: NodeId) -> ProbeResponse {
        let is_broker = |(id, member): &(&NodeId, &Member)| self.is_unfenced(**id, member.broker_epoch);
        // The witnesses of a late broker are the next brokers after it, in a ring by id, that are not late themselves.
        let is_witness = |late: &NodeId| {
            let ring = self.members.range(*late..).chain(self.members.range(..*late)).filter(is_broker);
            ring.filter(|(_, member)| !self.is_silent(member, LATE)).take(WITNESSES).any(|(&id, _)| id == to)
        };
        let late = self.members.iter().filter(|(_, member)| self.is_silent(member, LATE)).filter(is_broker);
        ProbeResponse {
            broker_epoch: self.view.broker_epoch,
            metadata_offset: if self.view.is_active { self.view.published_offset } else { NO_OFFSET },
            brokers_to_check: late.map(|(&id, _)| id).filter(is_witness).collect(),
            ..Default::default()
        }
    }

    /// On the active controller, the failing checks between the brokers that take part.
    /// Each says whether it has lasted long enough to replace a leader.
    pub(super) fn broken_links(&self) -> BrokenLinks {
        let heard = self.members.iter().filter(|(_, member)| !self.is_silent(member, TIMEOUT));
        let reported =
            heard.flat_map(|(&from, member)| member.reports.iter().map(move |(&to, &report)| (from, (to, report))));
        let all = reported.chain(self.reports().map(|report| (self.id, report))).filter(|_| self.view.is_active);
        let links = all.filter_map(|(from, (to, (epoch, silence)))| {
            let interval = if to == self.id { self.interval } else { self.members.get(&to)?.interval };
            self.is_unfenced(to, epoch).then_some(((from, to), silence >= interval * UNREACHABLE))
        });
        BrokenLinks(Arc::new(links.collect()))
    }

    /// The brokers that this one has long failed to reach, if the active controller is no broker.
    pub(super) fn unreached_under_dedicated_controller(&self) -> Vec<NodeId> {
        let is_dedicated = self.view.controller.is_some_and(|(id, _)| !self.view.brokers.contains_key(&id));
        let lasting =
            self.reports().filter(|(_, (_, silence))| is_dedicated && *silence >= self.interval * UNREACHABLE);
        lasting.map(|(id, _)| id).collect()
    }

    /// Whether this is a dedicated voter that no node has reached yet. No broker checks it, so the active controller
    /// must probe it.
    fn wants_probe(&self) -> bool {
        !self.is_broker && self.view.is_voter && self.reached_by.is_empty()
    }

    /// The nodes that must still reach this one: for a broker those of `brokers` that take part, and for a voter that
    /// is no broker the active controller.
    pub(super) fn not_reached_by(&self, brokers: &BTreeMap<NodeId, i64>) -> Vec<NodeId> {
        let brokers = brokers.iter().map(|(&node, &epoch)| Target { role: Role::Broker, node, epoch });
        let all = brokers.filter(|_| self.is_broker).chain(self.controller_target().filter(|_| self.wants_probe()));
        let expected = all.filter(|target| target.node != self.id && !self.unsupported.contains(target));
        expected.map(|target| target.node).filter(|id| !self.reached_by.contains(id)).collect()
    }
}

fn duration(ms: i32) -> Duration {
    Duration::from_millis(ms.max(0) as u64)
}

fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
