//! The steps that the exploration tries in each state, their bounds, and the properties of every state.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};

use quorum::message::{AddVoterRequest, RemoveVoterRequest, Request};
use quorum::{Completeness, Input, RoleName, VoterSet};
use stateright::{Model, Property};
use types::{LeaderEpoch, NodeId};

use super::cluster::{ADMINISTRATOR, Cluster};
use crate::script::{LISTENER, endpoints};
use crate::simulation::disk::Disk;
use crate::simulation::fault_free;
use crate::simulation::plan::Plan;
use crate::simulation::world::World;

pub const INVARIANTS: &str = "the invariants hold";
pub const PROGRESS: &str = "the cluster commits, or explains its stall and can be repaired";

/// How often each step may still be taken. Messages have no limit.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Budget {
    /// `None` is no limit.
    pub timeouts: Option<u8>,
    pub records: u8,
    pub restarts: u8,
    pub voter_changes: u8,
    pub lost_logs: u8,
    pub wrong_formats: u8,
}

/// The first state.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Start {
    /// No election has begun.
    Formatted,
    /// A majority may begin the cluster. Node 2 has elected node 1, whose first batch no other node has yet.
    FirstBatch,
    /// Node 1 leads, and all nodes have caught up.
    CaughtUp,
    /// After that, nodes 1 and 2 have committed a further record.
    ThirdLags,
}

#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub nodes: NodeId,
    /// The number of initial voters.
    pub voters: NodeId,
    pub is_dynamic: bool,
    pub start: Start,
    pub last_epoch: LeaderEpoch,
    pub loses_responses: bool,
    pub has_slow_fsyncs: bool,
    pub budget: Budget,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    /// `peer` is the id under which the sender knows the request.
    Exchange {
        from: NodeId,
        peer: NodeId,
        to: NodeId,
        is_answered: bool,
    },
    Timeout(NodeId),
    Fsync(NodeId),
    Append(NodeId),
    PowerCut(NodeId),
    AddVoter {
        leader: NodeId,
        id: NodeId,
    },
    RemoveVoter {
        leader: NodeId,
        id: NodeId,
    },
    /// The log's directory is removed, and the directory id stays.
    RemoveLog(NodeId),
    /// A new disk is formatted with the initial voters and their directory ids.
    FormatAgain(NodeId),
    FormatStandalone(NodeId),
}

#[derive(Clone)]
pub struct State {
    cluster: Cluster,
    budget: Budget,
    /// The message of the invariant that the last step has violated.
    pub violation: Option<String>,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.cluster, self.budget, &self.violation).hash(hasher);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        hash_with(|hasher| self.hash(hasher)) == hash_with(|hasher| other.hash(hasher))
    }
}

fn hash_with(feed: impl FnOnce(&mut DefaultHasher)) -> u64 {
    let mut hasher = DefaultHasher::new();
    feed(&mut hasher);
    hasher.finish()
}

pub struct Exploration {
    bounds: Bounds,
    /// For each combination of disks, whether its fair run has needed a repair; `None` if it has failed.
    pub fair_runs: Mutex<HashMap<u64, Option<bool>>>,
}

impl Exploration {
    pub fn new(bounds: Bounds) -> Exploration {
        Exploration { bounds, fair_runs: Mutex::default() }
    }

    fn plan(&self) -> Plan {
        let Bounds { nodes, voters, is_dynamic, .. } = self.bounds;
        // A long backoff makes a fair run cheap.
        Plan {
            others: nodes - voters,
            dynamic: is_dynamic,
            unanimous_bootstrap: self.bounds.start != Start::FirstBatch,
            retry_backoff_ms: 400,
            ..fault_free(voters)
        }
    }

    /// Restarts all nodes on their disks, and runs them in the timed simulation without faults.
    fn makes_progress(&self, state: &State) -> bool {
        let nodes = &state.cluster.nodes;
        if state.violation.is_some() || nodes.values().any(|node| node.is_foreign) {
            return true;
        }
        let key = hash_with(|hasher| state.cluster.hash_disks(hasher));
        let mut runs = self.fair_runs.lock().unwrap_or_else(PoisonError::into_inner);
        let run = || {
            let disks = nodes.iter().map(|(id, node)| (*id, Disk::clone(&node.disk))).collect();
            World::with_disks(key, self.plan(), disks, (*state.cluster.checker).clone()).commit_or_repair()
        };
        runs.entry(key).or_insert_with(|| catch_unwind(AssertUnwindSafe(run)).ok()).is_some()
    }

    fn exchanges(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        for (&from, node) in &cluster.nodes {
            for sent in node.sent.iter().filter(|sent| !sent.is_parked) {
                let receives = |to: &NodeId| if node.is_search(sent) { *to != from } else { *to == sent.to.id };
                for to in cluster.nodes.keys().copied().filter(receives) {
                    steps.push(Step::Exchange { from, peer: sent.to.id, to, is_answered: true });
                    if self.bounds.loses_responses {
                        steps.push(Step::Exchange { from, peer: sent.to.id, to, is_answered: false });
                    }
                }
            }
        }
    }

    /// Whether the guarantee covers the loss of this node's log now.
    fn may_lose_log(&self, cluster: &Cluster, id: NodeId) -> bool {
        let mut others = cluster.nodes.iter().filter(|(other, _)| **other != id).map(|(_, node)| node);
        if self.bounds.is_dynamic {
            return others.any(|node| node.disk.synced_end > 0);
        }
        // A static quorum cannot tell a voter's new log from its old one. So one voter at a time may lose it, and the
        // replacement takes longer than a deposed leader or a candidate relies on the old one.
        let epoch = cluster.nodes.values().map(|node| node.quorum.epoch()).max();
        others.all(|node| {
            let is_deposed = node.quorum.role() == RoleName::Leader && Some(node.quorum.epoch()) < epoch;
            let is_complete = node.quorum.log_identity().completeness == Completeness::Complete;
            is_complete && !is_deposed && node.quorum.role() != RoleName::Candidate
        })
    }

    fn take(&self, state: &mut State, step: Step) {
        let State { cluster, budget, .. } = state;
        let mut replace_disk = |id: NodeId, disk: Disk, is_foreign: bool| {
            let lost = Disk::clone(&cluster.nodes[&id].disk);
            cluster.checker().lost_disk(id, lost);
            cluster.checker().expects_unrelated_logs |= is_foreign;
            cluster.start(id, disk, is_foreign);
        };
        let administer = |request| Input::Request { ticket: ADMINISTRATOR, listener: LISTENER.into(), request };
        match step {
            Step::Exchange { from, peer, to, is_answered } => cluster.deliver(from, peer, to, is_answered),
            Step::Timeout(id) => {
                budget.timeouts = budget.timeouts.map(|timeouts| timeouts - 1);
                cluster.expire_timers(id);
            }
            Step::Fsync(id) => cluster.complete_fsync(id),
            Step::Append(id) => {
                budget.records -= 1;
                cluster.append_record(id);
            }
            Step::PowerCut(id) => {
                budget.restarts -= 1;
                let mut disk = Disk::clone(&cluster.nodes[&id].disk);
                disk.truncate(disk.synced_end);
                cluster.start(id, disk, cluster.nodes[&id].is_foreign);
            }
            Step::AddVoter { leader, id } => {
                budget.voter_changes -= 1;
                let request = AddVoterRequest {
                    cluster_id: None,
                    voter: cluster.nodes[&id].quorum.local(),
                    endpoints: endpoints(id),
                    ack_when_committed: true,
                    timeout_ms: 1_000,
                };
                cluster.step(leader, administer(Request::AddVoter(request)));
            }
            Step::RemoveVoter { leader, id } => {
                budget.voter_changes -= 1;
                let voter = cluster.nodes[&leader].quorum.voters().get(id).expect("a voter").key;
                cluster.step(leader, administer(Request::RemoveVoter(RemoveVoterRequest { cluster_id: None, voter })));
            }
            Step::RemoveLog(id) => {
                budget.lost_logs -= 1;
                let lost = Disk::clone(&cluster.nodes[&id].disk);
                let disk = Disk { directory: lost.directory, ..Disk::default() };
                cluster.checker().lost_disk(id, lost);
                cluster.start(id, disk, false);
            }
            Step::FormatAgain(id) => {
                budget.lost_logs -= 1;
                replace_disk(id, self.plan().formatted_disk(id), false);
            }
            Step::FormatStandalone(id) => {
                budget.wrong_formats -= 1;
                let mut disk = Disk { directory: crate::script::key(100).directory_id, ..Disk::default() };
                let voter = self.plan().options(id, &self.plan().hosts(), &disk).local_voter();
                disk.bootstrap = VoterSet::new([voter]).ok();
                replace_disk(id, disk, true);
            }
        }
    }
}

impl Model for Exploration {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let cluster = Cluster::new(self.plan(), self.bounds.has_slow_fsyncs);
        let mut state = State { cluster, budget: self.bounds.budget, violation: None };
        if matches!(self.bounds.start, Start::CaughtUp | Start::ThirdLags) {
            if self.bounds.voters > 1 {
                state.cluster.expire_timers(1);
            }
            state.cluster.exchange_with_first(&Vec::from_iter(self.plan().ids()));
            assert!(state.cluster.nodes.values().all(|node| node.quorum.high_watermark() > Some(0)));
        }
        if self.bounds.start == Start::FirstBatch {
            state.cluster.expire_timers(1);
            // The pre-vote, and then the vote.
            state.cluster.deliver(1, 2, 2, true);
            state.cluster.deliver(1, 2, 2, true);
        }
        if self.bounds.start == Start::ThirdLags {
            state.cluster.append_record(1);
            state.cluster.exchange_with_first(&[1, 2]);
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if state.violation.is_some() {
            return;
        }
        let State { cluster, budget, .. } = state;
        self.exchanges(cluster, steps);
        for (&id, node) in &cluster.nodes {
            let leads = node.quorum.append_epoch().is_some();
            let may_lose_log = budget.lost_logs > 0 && self.may_lose_log(cluster, id);
            let is_initial_voter = self.bounds.is_dynamic && self.bounds.voters > 1 && id <= self.bounds.voters;
            steps.extend((budget.timeouts != Some(0)).then_some(Step::Timeout(id)));
            steps.extend(node.fsync.map(|_| Step::Fsync(id)));
            steps.extend((leads && budget.records > 0).then_some(Step::Append(id)));
            steps.extend((budget.restarts > 0).then_some(Step::PowerCut(id)));
            steps.extend(may_lose_log.then_some(Step::RemoveLog(id)));
            steps.extend((may_lose_log && is_initial_voter).then_some(Step::FormatAgain(id)));
            steps.extend((budget.wrong_formats > 0).then_some(Step::FormatStandalone(id)));
            if leads && budget.voter_changes > 0 {
                steps.extend(cluster.nodes.keys().map(|&other| match node.quorum.voters().get(other) {
                    Some(_) => Step::RemoveVoter { leader: id, id: other },
                    None => Step::AddVoter { leader: id, id: other },
                }));
            }
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.take(&mut state, step))) {
            let message = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "an assertion".to_owned());
            return Some(State { violation: Some(message), ..last.clone() });
        }
        // A rejected voter change has changed nothing, and leads to no state that has not been reached with more
        // budget.
        if let Step::AddVoter { leader, .. } | Step::RemoveVoter { leader, .. } = step {
            let end = |state: &State| state.cluster.nodes[&leader].quorum.log_end_offset();
            return (end(&state) > end(last)).then_some(state);
        }
        Some(state)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.cluster.nodes.values().all(|node| node.quorum.epoch() <= self.bounds.last_epoch)
    }

    fn properties(&self) -> Vec<Property<Exploration>> {
        vec![
            Property::always(INVARIANTS, |_, state: &State| state.violation.is_none()),
            Property::always(PROGRESS, Exploration::makes_progress),
        ]
    }
}
