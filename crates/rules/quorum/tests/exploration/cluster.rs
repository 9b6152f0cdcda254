//! One state of the exploration: real replicas with their disks, and the requests that they have sent.
//!
//! A request and its response are one step. Each node has its own clock, which only jumps past all of its timers.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use quorum::message::{ApiVersionsResponse, FetchedRecords, LogSummary, Request, Response};
use quorum::{ControlRecord, Destination, Input, Output, Quorum, QuorumOptions, RoleName, VersionRange};
use state_machine::{Now, Ticket};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use crate::script::LISTENER;
use crate::simulation::checker::Checker;
use crate::simulation::disk::{Batch, Disk, decode_batches, encode_batches};
use crate::simulation::plan::Plan;

/// Longer than every timeout.
const JUMP_MS: u64 = 10_000;
/// The ticket of an administrator's request. Any other ticket is the id of the requesting node.
pub const ADMINISTRATOR: Ticket = 0;

/// A request that its sender still awaits.
#[derive(Clone)]
pub struct Sent {
    correlation: u64,
    pub to: Destination,
    pub request: Request,
    /// The receiver has it, and will respond later.
    pub is_parked: bool,
}

#[derive(Clone)]
pub struct Node {
    pub quorum: Quorum,
    pub disk: Arc<Disk>,
    clock_ms: u64,
    pub sent: Vec<Sent>,
    /// The end offset and epoch of a leader's fsync that has not completed.
    pub fsync: Option<(Offset, LeaderEpoch)>,
    /// It was formatted as a cluster of its own, so the checker ignores its outputs.
    pub is_foreign: bool,
    fingerprint: Option<u64>,
}

/// States share the nodes that a step has not changed.
#[derive(Clone)]
pub struct Cluster {
    plan: Arc<Plan>,
    /// Whether a leader's fsync is a step of its own.
    has_slow_fsyncs: bool,
    pub nodes: BTreeMap<NodeId, Arc<Node>>,
    pub checker: Arc<Checker>,
}

/// The inputs that follow from a step at once, with their senders' summaries.
type Results = VecDeque<(NodeId, Option<LogSummary>, Input)>;

impl Cluster {
    pub fn new(plan: Plan, has_slow_fsyncs: bool) -> Cluster {
        let plan = Arc::new(plan);
        let mut cluster =
            Cluster { plan: plan.clone(), has_slow_fsyncs, nodes: BTreeMap::new(), checker: Arc::default() };
        plan.ids().for_each(|id| cluster.start(id, plan.formatted_disk(id), false));
        cluster
    }

    pub fn checker(&mut self) -> &mut Checker {
        Arc::make_mut(&mut self.checker)
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        let node = Arc::make_mut(self.nodes.get_mut(&id).expect("a node"));
        node.fingerprint = None;
        node
    }

    fn disk(&mut self, id: NodeId) -> &mut Disk {
        Arc::make_mut(&mut self.node(id).disk)
    }

    /// Starts a new process on this disk.
    pub fn start(&mut self, id: NodeId, mut disk: Disk, is_foreign: bool) {
        let options = self.plan.options(id, &self.plan.hosts(), &disk);
        let options = QuorumOptions { retry_backoff_ms: 0, fetch_max_wait_ms: 0, ..options };
        let log = disk.open(true);
        let mut out = Vec::new();
        let mut quorum = Quorum::start(options, disk.state.clone(), &log, Now::at_ms(0), &mut out);
        quorum.read_checksums(|offset| disk.checksum(offset));
        let disk = Arc::new(disk);
        let node = Node { quorum, disk, clock_ms: 0, sent: Vec::new(), fsync: None, is_foreign, fingerprint: None };
        self.nodes.insert(id, Arc::new(node));
        self.checker().started(id);
        let mut results = Results::new();
        self.execute(id, out, true, &mut results);
        self.finish(results);
    }

    pub fn step(&mut self, id: NodeId, input: Input) {
        self.finish(Results::from([(id, None, input)]));
    }

    pub fn expire_timers(&mut self, id: NodeId) {
        let node = self.node(id);
        node.clock_ms += JUMP_MS;
        // The driver gives up a request when it times out.
        node.sent.clear();
        self.step(id, Input::Tick);
    }

    pub fn complete_fsync(&mut self, id: NodeId) {
        let (end_offset, epoch) = self.node(id).fsync.take().expect("an fsync");
        let disk = self.disk(id);
        disk.synced_end = end_offset.min(disk.end_offset()).max(disk.synced_end);
        self.step(id, Input::LogSynced { end_offset, epoch });
    }

    pub fn append_record(&mut self, id: NodeId) {
        let epoch = self.nodes[&id].quorum.append_epoch().expect("it leads");
        let disk = self.disk(id);
        let data = vec![id as u64];
        disk.append(Batch { base_offset: disk.end_offset(), epoch, control: Vec::new(), data, written_at: 0 });
        let end_offset = disk.end_offset();
        self.check(id, |checker, node| checker.appended(id, &node.disk));
        self.step(id, Input::Appended { epoch, end_offset });
    }

    /// Delivers the request that `from` has sent to `peer` to the node `to`. If its response is lost, it can be
    /// delivered again.
    pub fn deliver(&mut self, from: NodeId, peer: NodeId, to: NodeId, is_answered: bool) {
        let sender = &self.nodes[&from];
        let index = sender.sent.iter().position(|sent| sent.to.id == peer).expect("a request");
        let request = sender.sent[index].request.clone();
        let summary = sender.quorum.log_summary();
        let vote = match &request {
            Request::Vote(vote) if !vote.pre_vote => Some(vote.epoch),
            _ => None,
        };
        if is_answered {
            self.node(from).sent[index].is_parked = true;
        }

        let input = Input::Request { ticket: from as Ticket, listener: LISTENER.into(), request };
        let out = self.run(to, Some(&summary), input);
        let is_granted = |output: &Output| matches!(output, Output::Respond { response: Ok(Response::Vote(vote)), .. } if vote.granted);
        let granted = vote.filter(|_| out.iter().any(is_granted));
        let mut results = Results::new();
        self.execute(to, out, is_answered, &mut results);
        if let Some(epoch) = granted {
            self.check(to, |checker, node| checker.granted(to, &node.disk, epoch, from));
        }
        self.finish(results);
    }

    /// Delivers the requests between node 1 and these nodes, until it leads and they know what it has committed.
    pub fn exchange_with_first(&mut self, nodes: &[NodeId]) {
        const ROUNDS: usize = 8;
        for &id in nodes.iter().cycle().take(ROUNDS * nodes.len()) {
            for peer in Vec::from_iter(self.nodes[&id].sent.iter().map(|sent| sent.to.id)) {
                // An earlier response may have ended the round of votes.
                if self.nodes[&id].sent.iter().any(|sent| sent.to.id == peer) {
                    self.deliver(id, peer, if id == 1 { peer } else { 1 }, true);
                }
            }
            if self.nodes[&id].fsync.is_some() {
                self.complete_fsync(id);
            }
        }
    }

    fn run(&mut self, id: NodeId, sender: Option<&LogSummary>, input: Input) -> Vec<Output> {
        let node = self.node(id);
        let mut out = Vec::new();
        node.quorum.step_from(Now::at_ms(node.clock_ms), sender, input, &mut out);
        out
    }

    fn finish(&mut self, mut results: Results) {
        while let Some((id, sender, input)) = results.pop_front() {
            let out = self.run(id, sender.as_ref(), input);
            self.execute(id, out, true, &mut results);
        }
        for node in self.nodes.values_mut().filter(|node| node.fingerprint.is_none()) {
            let fingerprint = node.compute_fingerprint();
            Arc::make_mut(node).fingerprint = Some(fingerprint);
        }
    }

    fn check(&mut self, id: NodeId, check: impl FnOnce(&mut Checker, &Node)) {
        let node = &self.nodes[&id];
        if !node.is_foreign {
            check(Arc::make_mut(&mut self.checker), node);
        }
    }

    fn execute(&mut self, id: NodeId, out: Vec<Output>, is_answered: bool, results: &mut Results) {
        let node = self.node(id);
        if (node.disk.directory, node.disk.identity)
            != (node.quorum.local().directory_id, Some(node.quorum.log_identity()))
        {
            Arc::make_mut(&mut node.disk).store_identity(&node.quorum);
        }
        for output in out {
            if !self.nodes[&id].is_foreign {
                self.checker.output(id, &output);
            }
            match output {
                Output::Respond { ticket, response } if is_answered => self.respond(id, ticket, response, results),
                output => self.execute_one(id, output, results),
            }
        }
        let Node { quorum, disk, sent, .. } = self.node(id);
        sent.retain(|sent| quorum.awaits(sent.to.id, sent.correlation));
        if disk.committed != quorum.committed_position() {
            Arc::make_mut(disk).committed = quorum.committed_position();
        }
    }

    fn execute_one(&mut self, id: NodeId, output: Output, results: &mut Results) {
        match output {
            Output::Persist(state) => {
                self.check(id, |checker, node| checker.persisted(id, node.disk.state.as_ref(), &state));
                self.disk(id).state = Some(state);
            }
            Output::AppendControl { base_offset, epoch, records } => {
                // The time only serves as a checksum, which differs between any two leaders' batches.
                let written_at = epoch as u64 * 100 + id as u64 * 10 + u64::from(self.nodes[&id].is_foreign);
                self.disk(id).append(Batch { base_offset, epoch, control: records, data: Vec::new(), written_at });
                self.check(id, |checker, node| checker.appended(id, &node.disk));
            }
            Output::Append(batches) => {
                for batch in decode_batches(&batches) {
                    self.disk(id).append(batch);
                    self.check(id, |checker, node| checker.appended(id, &node.disk));
                }
            }
            Output::Truncate { end_offset } => {
                self.check(id, |checker, _| checker.truncated(id, end_offset));
                self.disk(id).truncate(end_offset);
            }
            Output::Sync { end_offset, epoch } => {
                let is_slow = self.has_slow_fsyncs && self.nodes[&id].quorum.role() == RoleName::Leader;
                self.node(id).fsync = is_slow.then_some((end_offset, epoch));
                if !is_slow {
                    self.disk(id).synced_end = end_offset;
                    results.push_back((id, None, Input::LogSynced { end_offset, epoch }));
                }
            }
            Output::Send { correlation, to, request: Request::ApiVersions } => {
                let responder = Some(self.nodes[&to.id].quorum.local());
                let response = ApiVersionsResponse { kraft_version: Some(VersionRange::SUPPORTED), responder };
                let result = Ok(Response::ApiVersions(response));
                results.push_back((id, None, Input::Response { from: to.id, correlation, result }));
            }
            Output::Send { correlation, to, request } => {
                self.node(id).sent.push(Sent { correlation, to, request, is_parked: false });
            }
            Output::Commit { high_watermark } => {
                let Node { quorum, disk, .. } = self.node(id);
                quorum.read_checksums(|offset| disk.checksum(offset));
                let node = &self.nodes[&id];
                let has_led = matches!(node.quorum.role(), RoleName::Leader | RoleName::Resigned);
                let leads = has_led.then(|| (node.quorum.epoch(), node.quorum.voters()));
                if !node.is_foreign {
                    Arc::make_mut(&mut self.checker).committed(id, high_watermark, leads, |id| &self.nodes[&id].disk);
                }
            }
            Output::BecameLeader { epoch, epoch_start_offset } => {
                self.check(id, |checker, node| checker.became_leader(id, epoch, epoch_start_offset, &node.disk));
            }
            _ => {}
        }
    }

    fn respond(&mut self, id: NodeId, ticket: Ticket, mut result: Result<Response, ErrorCode>, results: &mut Results) {
        let requester = ticket as NodeId;
        let is_answer = |sent: &&Sent| {
            let is_change = matches!(sent.request, Request::AddVoter(_) | Request::RemoveVoter(_));
            sent.is_parked && is_change == matches!(result, Ok(Response::AddVoter(_) | Response::RemoveVoter(_)))
        };
        let Some(sent) = self.nodes.get(&requester).and_then(|node| node.sent.iter().find(is_answer)) else { return };
        let node = &self.nodes[&id];
        if let Ok(Response::Fetch(fetch)) = &mut result
            && let FetchedRecords::ReadFrom { offset, .. } = fetch.records
        {
            fetch.records = FetchedRecords::Received(encode_batches(&node.disk.read(offset, 1)));
        }
        let response = Input::Response { from: sent.to.id, correlation: sent.correlation, result };
        results.push_back((requester, Some(node.quorum.log_summary()), response));
    }

    /// Hashes what is left after a power cut of all nodes.
    pub fn hash_disks(&self, hasher: &mut impl Hasher) {
        self.nodes.values().for_each(|node| hash_disk(&node.disk, hasher));
        self.checker.committed_end().hash(hasher);
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.nodes.values().for_each(|node| node.fingerprint.hash(hasher));
        let committed = self.checker.committed.last().map(|batch| (batch.epoch, batch.end_offset()));
        (&self.checker.leaders, committed).hash(hasher);
    }
}

impl Node {
    /// Returns true if this fetch looks for the leader. The replica has chosen its server at random.
    pub fn is_search(&self, sent: &Sent) -> bool {
        matches!(sent.request, Request::Fetch(_)) && Some(sent.to.id) != self.quorum.leader_id()
    }

    fn compute_fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.quorum.fingerprint(&mut hasher);
        hash_disk(&self.disk, &mut hasher);
        (self.fsync, self.is_foreign, self.sent.iter().any(|sent| sent.is_parked)).hash(&mut hasher);
        hasher.finish()
    }
}

fn hash_disk(disk: &Disk, hasher: &mut impl Hasher) {
    (disk.directory, &disk.state, disk.identity, disk.committed, disk.synced_end).hash(hasher);
    disk.bootstrap.is_some().hash(hasher);
    for batch in &disk.log {
        (batch.epoch, batch.written_at, &batch.data).hash(hasher);
        for record in &batch.control {
            if let ControlRecord::Voters(voters) = record {
                voters.hash(hasher);
            }
        }
    }
}
