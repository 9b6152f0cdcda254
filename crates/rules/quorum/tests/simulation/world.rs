//! A cluster in virtual time: nodes with their drivers, a network that drops, delays and duplicates messages, and a
//! nemesis that injects partitions and power failures.
//!
//! All events run in the order of one queue. A node's outputs are executed immediately and in order, as in the real
//! driver. Only fsyncs and messages take time. On a slow disk `Persist` does too, and blocks its node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorum::message::{ApiVersionsResponse, FetchedRecords, LogSummary, Request, Response, SnapshotBytes};
use quorum::{ControlRecord, Input, Output, Quorum, RoleName, SnapshotId, SnapshotInfo, VersionRange, VoterSet};
use state_machine::{Machine, Ticket};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset, Str};

use crate::script::LISTENER;
use crate::simulation::checker::Checker;
use crate::simulation::disk::{Batch, Disk, SNAPSHOT_BYTES, decode_batches, encode_batches};
use crate::simulation::plan::{Host, Plan};
use crate::simulation::random::Random;

/// When the driver reports that a request has got no response.
const REQUEST_TIMEOUT_MS: u64 = 2_000;
/// The sender id of admin requests. Responses to it are discarded.
pub const ADMINISTRATOR: NodeId = -100;

pub enum Event {
    Timer {
        node: NodeId,
        at: u64,
    },
    Request {
        from: NodeId,
        incarnation: u64,
        correlation: u64,
        to: NodeId,
        destination_id: NodeId,
        request: Request,
        summary: Option<LogSummary>,
    },
    Response {
        to: NodeId,
        incarnation: u64,
        from: NodeId,
        sender: NodeId,
        correlation: u64,
        result: Result<Response, ErrorCode>,
        summary: Option<LogSummary>,
    },
    Synced {
        node: NodeId,
        incarnation: u64,
        truncations: u64,
        end_offset: Offset,
        epoch: LeaderEpoch,
    },
    Persisted {
        node: NodeId,
        incarnation: u64,
    },
    /// `peer` refused a connection of `node`.
    Refused {
        node: NodeId,
        peer: NodeId,
    },
    Restart(NodeId),
    Heal,
    Client,
    Nemesis,
    Administrator,
}

#[derive(Default)]
pub struct Node {
    /// The port of the running controller's listener.
    port: Option<u16>,
    quorum: Option<Quorum>,
    incarnation: u64,
    timer_at: Option<u64>,
    write: Option<BlockingWrite>,
}

/// A `Persist` in progress.
struct BlockingWrite {
    takes_ms: u64,
    voters_before: Option<VoterSet>,
    /// The `Persist` and the outputs after it.
    outputs: Vec<Output>,
    /// The inputs that have arrived meanwhile, with their senders.
    inputs: Vec<(Option<LogSummary>, Input)>,
}

/// A request that awaits its response.
struct Waiting {
    node: NodeId,
    requester: NodeId,
    incarnation: u64,
    correlation: u64,
    destination_id: NodeId,
    vote: Option<(LeaderEpoch, NodeId)>,
}

pub struct World {
    pub now: u64,
    pub checker: Checker,
    /// A digest of everything that happened.
    pub digest: u64,
    pub plan: Plan,
    pub random: Random,
    pub nodes: BTreeMap<NodeId, Node>,
    pub disks: BTreeMap<NodeId, Disk>,
    /// A change takes effect when a node starts.
    pub hosts: BTreeMap<NodeId, Host>,
    queue: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    pub blocked: BTreeSet<(NodeId, NodeId)>,
    waiting: BTreeMap<Ticket, Waiting>,
    last_ticket: Ticket,
    pub last_number: u64,
    pub clients: bool,
    /// Nodes that were killed. Their hosts are still up, so connections to them are refused.
    killed: BTreeSet<NodeId>,
    /// Nodes with a log that is unrelated to the cluster's. The checker ignores their outputs.
    pub unrelated: BTreeSet<NodeId>,
    /// How long an fsync takes on each slow disk.
    pub slow_fsync_ms: BTreeMap<NodeId, RangeInclusive<u64>>,
}

impl World {
    pub fn new(seed: u64, plan: Plan) -> World {
        let disks = plan.ids().map(|id| (id, plan.formatted_disk(id))).collect();
        World::with_disks(seed, plan, disks, Checker::default())
    }

    /// Starts all nodes on these disks, whose history is in `checker`.
    pub fn with_disks(seed: u64, plan: Plan, disks: BTreeMap<NodeId, Disk>, checker: Checker) -> World {
        let mut world = World {
            now: 0,
            checker,
            digest: 0xcbf2_9ce4_8422_2325,
            random: Random::new(seed),
            nodes: plan.ids().map(|id| (id, Node::default())).collect(),
            disks,
            hosts: plan.hosts(),
            queue: BTreeMap::new(),
            scheduled: 0,
            blocked: BTreeSet::new(),
            waiting: BTreeMap::new(),
            last_ticket: 0,
            last_number: 0,
            clients: true,
            killed: BTreeSet::new(),
            unrelated: BTreeSet::new(),
            slow_fsync_ms: BTreeMap::new(),
            plan,
        };

        for id in world.ids() {
            world.start(id);
        }

        world.schedule(10, Event::Client);
        world.schedule(500, Event::Nemesis);
        world.schedule(3_000, Event::Administrator);
        world
    }

    /// Starts a node from the state on its disk.
    pub fn start(&mut self, id: NodeId) {
        self.killed.remove(&id);
        let sync_first = self.random.chance(50);
        let seed = self.random.next();
        let disk = self.disks.get_mut(&id).expect("every node has a disk");
        let recovered = disk.open(sync_first);
        let options = quorum::QuorumOptions { seed, ..self.plan.options(id, &self.hosts, disk) };
        let host = &self.hosts[&id];
        let node = self.nodes.get_mut(&id).expect("a node");
        node.incarnation += 1;
        node.timer_at = None;
        node.write = None;
        node.port = host.is_controller.then_some(host.port);
        self.checker.started(id);
        let mut out = Vec::new();
        node.quorum = Some(Quorum::start(options, disk.state.clone(), &recovered, host.clock(self.now), &mut out));
        node.quorum.as_mut().expect("it runs").read_checksums(|offset| disk.checksum(offset));
        self.execute(id, None, out);
    }

    pub fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a node");
        if node.quorum.take().is_none() {
            return;
        }
        node.timer_at = None;
        self.disks.get_mut(&id).expect("a disk").lose_power(&mut self.random);
        self.waiting.retain(|_, waiting| waiting.node != id);
        let downtime = self.random.between(20, 2_500);
        self.schedule(downtime, Event::Restart(id));
    }

    /// Kills a node without scheduling a restart. Its connections close, so its parked requests fail.
    pub fn kill(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).expect("a node").quorum = None;
        self.killed.insert(id);
        let parked = self.waiting.iter().filter(|(_, waiting)| waiting.node == id).map(|(ticket, _)| *ticket);
        for ticket in parked.collect::<Vec<Ticket>>() {
            self.respond(id, ticket, Err(ErrorCode::BrokerNotAvailable));
        }
        for node in self.ids() {
            let delay = self.random.between(1, self.plan.delay_ms + 1);
            self.schedule(delay, Event::Refused { node, peer: id });
        }
    }

    pub fn schedule(&mut self, in_ms: u64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now + in_ms, self.scheduled), event);
    }

    /// Runs all events up to the time `end`.
    pub fn run_until(&mut self, end: u64) {
        while let Some((&(at, number), _)) = self.queue.first_key_value() {
            if at > end {
                break;
            }
            self.now = at;
            let event = self.queue.remove(&(at, number)).expect("it was there");
            self.handle_event(event);
        }
        self.now = end;
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Timer { node, at } => self.timer(node, at),
            Event::Request { from, incarnation, correlation, to, destination_id, request, summary } => {
                self.deliver_request(from, incarnation, correlation, to, destination_id, request, summary);
            }
            Event::Response { to, incarnation, from, sender, correlation, result, summary } => {
                let reachable = !self.blocked.contains(&(sender, to));
                if reachable && self.is_up(to, incarnation) {
                    self.step_from(to, summary, Input::Response { from, correlation, result });
                }
            }
            Event::Synced { node, incarnation, truncations, end_offset, epoch } => {
                if self.is_up(node, incarnation) {
                    let disk = self.disks.get_mut(&node).expect("a disk");
                    if disk.truncations == truncations {
                        disk.synced_end = disk.synced_end.max(end_offset.min(disk.end_offset()));
                    }
                    self.step(node, Input::LogSynced { end_offset, epoch });
                }
            }
            Event::Persisted { node, incarnation } => {
                if self.is_up(node, incarnation) {
                    self.end_write(node);
                }
            }
            Event::Restart(id) => {
                if self.nodes[&id].quorum.is_none() && !self.killed.contains(&id) {
                    self.start(id);
                }
            }
            Event::Refused { node, peer } => self.on_connection_refused(node, peer),
            Event::Heal if self.plan.partitions => self.blocked.clear(),
            Event::Heal => {}
            Event::Client => self.client(),
            Event::Nemesis => self.nemesis(),
            Event::Administrator => self.administrator(),
        }
    }

    fn is_up(&self, id: NodeId, incarnation: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.quorum.is_some() && node.incarnation == incarnation)
    }

    fn timer(&mut self, id: NodeId, at: u64) {
        let node = self.nodes.get_mut(&id).expect("a node");
        if node.timer_at != Some(at) || node.quorum.is_none() {
            return;
        }
        node.timer_at = None;
        self.step(id, Input::Tick);
        if self.is_blocked(id) {
            return;
        }
        let deadline = self.quorum(id).and_then(Quorum::deadline);
        assert!(deadline.is_none_or(|next| self.hosts[&id].time_of(next) > self.now), "node {id} would spin");
    }

    /// Delivers a request to node `to`.
    pub fn deliver_request(
        &mut self,
        from: NodeId,
        incarnation: u64,
        correlation: u64,
        to: NodeId,
        destination_id: NodeId,
        request: Request,
        summary: Option<LogSummary>,
    ) {
        let response_event = |result| Event::Response {
            to: from,
            incarnation,
            from: destination_id,
            sender: to,
            correlation,
            result,
            summary: None,
        };

        if self.blocked.contains(&(from, to)) {
            return;
        }
        let Some(responder) = self.quorum(to).map(Quorum::local) else {
            // The connection is refused, or the request is silently dropped.
            if self.killed.contains(&to) || self.random.chance(50) {
                self.schedule(1, response_event(Err(ErrorCode::BrokerNotAvailable)));
                self.schedule(1, Event::Refused { node: from, peer: to });
            }
            return;
        };
        if request == Request::ApiVersions {
            let versions =
                ApiVersionsResponse { kraft_version: Some(VersionRange::SUPPORTED), responder: Some(responder) };
            self.schedule(1, response_event(Ok(Response::ApiVersions(versions))));
            return;
        }

        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let vote = match &request {
            Request::Vote(vote) if !vote.pre_vote => Some((vote.epoch, vote.candidate.id)),
            _ => None,
        };

        let waiting = Waiting { node: to, requester: from, incarnation, correlation, destination_id, vote };
        self.waiting.insert(ticket, waiting);
        self.step_from(to, summary, Input::Request { ticket, listener: Str::from(LISTENER), request });
    }

    /// Gives a node an administrator's input, whose response is discarded.
    pub fn administer(&mut self, node: NodeId, input: impl FnOnce(Ticket) -> Input) {
        self.last_ticket += 1;
        let waiting = Waiting {
            node,
            requester: ADMINISTRATOR,
            incarnation: 0,
            correlation: 0,
            destination_id: node,
            vote: None,
        };
        self.waiting.insert(self.last_ticket, waiting);
        self.step(node, input(self.last_ticket));
    }

    /// The node whose controller listener has this port, or had it last.
    pub fn listener(&self, port: u16) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.port == Some(port)).map(|(id, _)| *id)
    }

    pub fn quorum(&self, id: NodeId) -> Option<&Quorum> {
        self.nodes.get(&id).and_then(|node| node.quorum.as_ref())
    }

    pub fn step(&mut self, id: NodeId, input: Input) {
        self.step_from(id, None, input);
    }

    fn step_from(&mut self, id: NodeId, sender: Option<LogSummary>, input: Input) {
        let now = self.hosts[&id].clock(self.now);
        let node = self.nodes.get_mut(&id).expect("a node");
        let Some(quorum) = &mut node.quorum else { return };
        if let Some(write) = &mut node.write {
            return write.inputs.push((sender, input));
        }
        let before = (quorum.role(), quorum.epoch(), quorum.voters().clone());
        let is_tick = matches!(input, Input::Tick);
        let mut out = Vec::new();
        quorum.step_from(now, sender.as_ref(), input, &mut out);
        if is_tick && before.0 == RoleName::Prospective && before.2.len() > 1 {
            assert_eq!(quorum.epoch(), before.1, "R14: prospective node {id} raised its epoch by itself");
        }
        self.execute(id, Some(&before.2), out);
    }

    /// Returns true while the node waits for a `Persist`.
    pub fn is_blocked(&self, id: NodeId) -> bool {
        self.nodes[&id].write.is_some()
    }

    /// The duration of one fsync, if the node's disk is slow.
    fn slow_fsync(&mut self, id: NodeId) -> Option<u64> {
        let range = self.slow_fsync_ms.get(&id)?;
        Some(self.random.between(*range.start(), range.end() + 1))
    }

    fn begin_write(&mut self, id: NodeId, write: BlockingWrite) {
        self.schedule(write.takes_ms, Event::Persisted { node: id, incarnation: self.nodes[&id].incarnation });
        self.nodes.get_mut(&id).expect("a node").write = Some(write);
    }

    fn end_write(&mut self, id: NodeId) {
        let write = self.nodes.get_mut(&id).expect("a node").write.take();
        let BlockingWrite { takes_ms, voters_before, mut outputs, inputs } = write.expect("a write is in progress");
        self.execute_one(id, voters_before.as_ref(), outputs.remove(0), takes_ms);
        self.execute(id, voters_before.as_ref(), outputs);
        inputs.into_iter().for_each(|(sender, input)| self.step_from(id, sender, input));
    }

    /// Executes a node's outputs, up to a `Persist` that blocks it.
    fn execute(&mut self, id: NodeId, voters_before: Option<&VoterSet>, out: Vec<Output>) {
        if let Some((quorum, disk)) = self.nodes[&id].quorum.as_ref().zip(self.disks.get_mut(&id)) {
            disk.store_identity(quorum);
        }
        let mut downloaded = None;
        let mut out = out.into_iter();
        while let Some(output) = out.next() {
            if !self.unrelated.contains(&id) {
                self.checker.output(id, &output);
            }
            self.update_digest(id, &output);
            if matches!(output, Output::Persist(_))
                && let Some((file_ms, directory_ms)) = self.slow_fsync(id).zip(self.slow_fsync(id))
            {
                let write = BlockingWrite {
                    takes_ms: file_ms + directory_ms,
                    voters_before: voters_before.cloned(),
                    outputs: std::iter::once(output).chain(out).collect(),
                    inputs: Vec::new(),
                };
                return self.begin_write(id, write);
            }
            if let Output::InstallSnapshot(snapshot) = output {
                downloaded = Some(snapshot);
            }
            self.execute_one(id, voters_before, output, 0);
        }

        let now = self.now;
        let node = self.nodes.get_mut(&id).expect("a node");
        if let Some((quorum, disk)) = node.quorum.as_ref().zip(self.disks.get_mut(&id)) {
            disk.committed = quorum.committed_position();
        }

        let deadline = node.quorum.as_ref().and_then(Quorum::deadline).map(|at| self.hosts[&id].time_of(at));
        if let Some(at) = deadline
            && node.timer_at != Some(at)
        {
            node.timer_at = Some(at);
            self.schedule(at.saturating_sub(now), Event::Timer { node: id, at });
        }

        let end_offset = self.quorum(id).map(Quorum::log_end_offset);
        assert_eq!(end_offset, Some(self.disks[&id].end_offset()), "node {id}: machine and disk see the same log");
        if let Some(snapshot) = downloaded {
            self.install_snapshot(id, snapshot);
        }
    }

    fn install_snapshot(&mut self, id: NodeId, snapshot: SnapshotId) {
        let disk = self.disks.get_mut(&id).expect("a disk");
        disk.install(snapshot, &self.checker.committed);
        let mut content = disk.open(false);
        let installed = Input::SnapshotInstalled {
            snapshot: SnapshotInfo { id: snapshot, size_bytes: SNAPSHOT_BYTES },
            kraft_version: content.kraft_versions.pop().map_or(0, |(_, level)| level),
            voters: content.voters.pop().map(|(_, voters)| voters),
        };
        self.step(id, installed);
    }

    fn execute_one(&mut self, id: NodeId, voters_before: Option<&VoterSet>, output: Output, took_ms: u64) {
        let disk = self.disks.get_mut(&id).expect("a disk");
        if let (Output::Commit { .. }, Some(quorum)) = (&output, &mut self.nodes.get_mut(&id).expect("a node").quorum) {
            quorum.read_checksums(|offset| disk.checksum(offset));
        }

        let mut unchecked = Checker::default();
        let is_unrelated = self.unrelated.contains(&id);
        let checker = if is_unrelated { &mut unchecked } else { &mut self.checker };
        match output {
            Output::Persist(state) => {
                checker.persisted(id, disk.state.as_ref(), &state);
                disk.state = Some(state);
                let quorum = self.nodes.get_mut(&id).and_then(|node| node.quorum.as_mut());
                quorum.expect("it runs").write_returned(Duration::from_millis(took_ms));
            }
            Output::AppendControl { base_offset, epoch, records } => {
                for record in &records {
                    if let (ControlRecord::Voters(after), Some(before)) = (record, voters_before) {
                        checker.voters_changed(before, after);
                    }
                }
                disk.append(Batch { base_offset, epoch, control: records, data: Vec::new(), written_at: self.now });
                checker.appended(id, disk);
            }
            Output::Append(batches) => {
                for batch in decode_batches(&batches) {
                    disk.append(batch);
                    checker.appended(id, disk);
                }
            }
            Output::Truncate { end_offset } => {
                checker.truncated(id, end_offset);
                disk.truncate(end_offset);
            }
            Output::Sync { end_offset, epoch } => {
                let truncations = disk.truncations;
                let incarnation = self.nodes[&id].incarnation;
                let duration = self.slow_fsync(id).unwrap_or_else(|| self.random.between(0, 15));
                self.schedule(duration, Event::Synced { node: id, incarnation, truncations, end_offset, epoch });
            }
            Output::Send { correlation, to, request } => {
                let incarnation = self.nodes[&id].incarnation;
                let summary = self.quorum(id).map(Quorum::log_summary);
                let failure = || Event::Response {
                    to: id,
                    incarnation,
                    from: to.id,
                    sender: id,
                    correlation,
                    result: Err(ErrorCode::BrokerNotAvailable),
                    summary: None,
                };
                let Some(receiver) = self.listener(to.port) else { return self.schedule(1, failure()) };
                // The state machine's own timers repeat all other requests.
                if request == Request::ApiVersions {
                    self.schedule(REQUEST_TIMEOUT_MS, failure());
                }
                self.transmit(|| Event::Request {
                    from: id,
                    incarnation,
                    correlation,
                    to: receiver,
                    destination_id: to.id,
                    request: request.clone(),
                    summary: summary.clone(),
                });
            }
            Output::Respond { ticket, response } => self.respond(id, ticket, response),
            Output::Commit { .. } if is_unrelated => {}
            Output::Commit { high_watermark } => {
                let quorum = self.nodes[&id].quorum.as_ref();
                let leads =
                    quorum.filter(|quorum| quorum.role() == RoleName::Leader || quorum.role() == RoleName::Resigned);
                let leads = leads.map(|quorum| (quorum.epoch(), quorum.voters()));
                checker.committed(id, high_watermark, leads, |id| &self.disks[&id]);
            }
            Output::BecameLeader { epoch, epoch_start_offset } => {
                checker.became_leader(id, epoch, epoch_start_offset, disk);
            }
            Output::BeginSnapshot(_)
            | Output::AppendSnapshot { .. }
            | Output::InstallSnapshot(_)
            | Output::AbandonSnapshot(_) => {}
            Output::LostLeadership { .. } | Output::LeaderChanged { .. } | Output::Alarm(_) => {}
        }
    }

    fn respond(&mut self, id: NodeId, ticket: Ticket, response: Result<Response, ErrorCode>) {
        let Some(waiting) = self.waiting.remove(&ticket) else { panic!("node {id} responds to {ticket} twice") };
        let result = response.map(|response| match response {
            Response::Vote(vote) => {
                if let Some((epoch, candidate)) = waiting.vote.filter(|_| vote.granted) {
                    self.checker.granted(id, &self.disks[&id], epoch, candidate);
                }
                Response::Vote(vote)
            }
            Response::Fetch(mut fetch) => {
                if let FetchedRecords::ReadFrom { offset, .. } = fetch.records {
                    let batches = self.random.between(1, self.plan.max_fetched_batches + 1) as usize;
                    fetch.records = FetchedRecords::Received(encode_batches(&self.disks[&id].read(offset, batches)));
                }
                Response::Fetch(fetch)
            }
            Response::FetchSnapshot(mut piece) => {
                if matches!(piece.bytes, SnapshotBytes::Read { .. }) {
                    piece.bytes = SnapshotBytes::Received(Bytes::from_static(&[0]));
                }
                Response::FetchSnapshot(piece)
            }
            other => other,
        });
        let Waiting { requester, incarnation, correlation, destination_id, .. } = waiting;
        if requester != ADMINISTRATOR {
            let summary = self.quorum(id).map(Quorum::log_summary);
            self.transmit(|| Event::Response {
                to: requester,
                incarnation,
                from: destination_id,
                sender: id,
                correlation,
                result: result.clone(),
                summary: summary.clone(),
            });
        }
    }

    /// Sends a message, which the network may drop, delay or duplicate.
    fn transmit(&mut self, message: impl Fn() -> Event) {
        let copies = if self.random.chance(self.plan.repeat_percent) { 2 } else { 1 };
        for _ in 0..copies {
            if !self.random.chance(self.plan.loss_percent) {
                let delay = self.random.between(1, self.plan.delay_ms + 1);
                self.schedule(delay, message());
            }
        }
    }

    pub fn run_for(&mut self, ms: u64) {
        self.run_until(self.now + ms);
    }

    /// Runs until the condition holds, or for `limit_ms`. Returns whether it holds.
    pub fn reaches(&mut self, limit_ms: u64, condition: impl Fn(&World) -> bool) -> bool {
        let end = self.now + limit_ms;
        while !condition(self) {
            match self.queue.first_key_value() {
                Some((&(at, _), _)) if at <= end => self.run_until(at),
                _ => return false,
            }
        }
        true
    }

    pub fn replace_disk(&mut self, id: NodeId, disk: Disk) {
        let lost = self.disks.insert(id, disk).expect("a disk");
        self.checker.lost_disk(id, lost);
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The log end offset on a node's disk.
    pub fn end_offset(&self, id: NodeId) -> Offset {
        self.disks[&id].end_offset()
    }

    fn update_digest(&mut self, id: NodeId, output: &Output) {
        let mut hasher = DefaultHasher::new();
        (self.digest, self.now, id, std::mem::discriminant(output), digest_of(output)).hash(&mut hasher);
        self.digest = hasher.finish();
    }
}

/// The fields of an output that the digest includes besides its kind.
fn digest_of(output: &Output) -> i64 {
    match output {
        Output::Send { correlation, to, .. } => *correlation as i64 * 1_000 + i64::from(to.id),
        Output::Respond { ticket, .. } => *ticket as i64,
        Output::Commit { high_watermark } => *high_watermark,
        Output::Truncate { end_offset } | Output::Sync { end_offset, .. } => *end_offset,
        Output::LeaderChanged { epoch, .. } => i64::from(*epoch),
        _ => 0,
    }
}
