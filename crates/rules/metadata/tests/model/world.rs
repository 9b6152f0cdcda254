//! The state of the whole model, and the steps that can follow it.

use std::sync::Arc;
use std::time::Duration;

use metadata::controller::Completeness;
use types::{NodeId, Offset};

use super::broker::{Broker, NOW, Role};
use super::controller::{Graph, Request, Response, State};
use super::log::Log;
use super::{BROKERS, Bounds, Budget, Crash, index};

#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    pub controller: Arc<State>,
    pub brokers: [Broker; 3],
    /// An AlterPartition request that is still in the network, although its sender has stopped waiting for it.
    delayed: Option<Arc<Request>>,
    /// What is left of the bounds.
    pub budget: Budget,
    /// The records that a leader has committed, except those that the guarantee no longer covers.
    pub committed: Log,
    /// A power cut has removed a record.
    has_lost_unflushed: bool,
    /// A leader has lowered its high watermark, or has committed a record in place of a committed one.
    pub has_revoked_commit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    /// A new process registers, and applies the metadata.
    Start(NodeId),
    /// The broker catches up with the metadata.
    Apply(NodeId),
    Heartbeat {
        id: NodeId,
        has_just_started: bool,
    },
    AssignDirectory(NodeId),
    /// The controller decides on the leader's pending change.
    AlterPartition(NodeId),
    /// Its response arrives.
    Respond(NodeId),
    Fetch(NodeId),
    Produce(NodeId),
    Crash {
        id: NodeId,
        crash: Crash,
        end: Offset,
        checkpoint: Offset,
    },
    Hint(NodeId),
    /// The sessions of the brokers that are down expire, and so does that of this running one.
    Timeout(Option<NodeId>),
    /// The leader finds that its followers lag if they lack a record.
    CheckLag(NodeId),
    Disconnect {
        leader: NodeId,
        follower: NodeId,
    },
    /// The leader's request times out in the network. The leader will send it again.
    Delay(NodeId),
    DeliverDelayed,
    /// The leader counts a fetch of this follower, which gets no response.
    LoseResponse(NodeId),
    SetMinimum(usize),
    Move(&'static [NodeId]),
    CancelMove,
    ElectPreferred,
    Failover,
}

impl World {
    pub fn new(controller: Arc<State>, budget: Budget) -> World {
        World {
            brokers: BROKERS.map(|id| Broker::new(id, &controller)),
            controller,
            delayed: None,
            budget,
            committed: Log::default(),
            has_lost_unflushed: false,
            has_revoked_commit: false,
        }
    }

    pub fn broker(&self, id: NodeId) -> &Broker {
        &self.brokers[index(id)]
    }

    /// The steps that the brokers take by themselves. Fetches come last, because a follower that the controller has
    /// rejected is proposed again after each of them.
    pub fn normal_steps(&self, steps: &mut Vec<Step>) {
        for id in BROKERS {
            let broker = self.broker(id);
            if !broker.is_running() {
                steps.push(Step::Start(id));
                continue;
            }
            steps.extend([Step::Apply(id), Step::Heartbeat { id, has_just_started: false }]);
            if broker.has_replica && !self.controller.has_directory(id) {
                steps.push(Step::AssignDirectory(id));
            }
            if let Some(leading) = broker.leading().filter(|leading| leading.leader.pending_change().is_some()) {
                steps.push(if leading.response.is_some() { Step::Respond(id) } else { Step::AlterPartition(id) });
            }
        }
        let followers = BROKERS.into_iter().filter(|id| matches!(self.broker(*id).role, Role::Follower { .. }));
        steps.extend(followers.map(Step::Fetch));
    }

    /// The writes, faults and changes that the bounds still allow.
    pub fn other_steps(&self, bounds: &Bounds, steps: &mut Vec<Step>) {
        let budget = self.budget;
        let is_unfenced = |id| !self.controller.broker(id).is_fenced;
        for id in BROKERS {
            if self.broker(id).is_running() {
                self.steps_of_running(id, bounds, steps);
            }
            if is_unfenced(id) && (budget.suspicions > 0 || !self.broker(id).is_running()) {
                steps.push(Step::Hint(id));
            }
        }

        // The end of a session is what permits an unclean election, which may lose any record.
        if !bounds.allows_unclean_election {
            if BROKERS.into_iter().any(|id| is_unfenced(id) && !self.broker(id).is_running()) {
                steps.push(Step::Timeout(None));
            }
            let suspects = BROKERS.into_iter().filter(|id| is_unfenced(*id) && self.broker(*id).is_running());
            steps.extend(suspects.filter(|_| budget.suspicions > 0).map(|id| Step::Timeout(Some(id))));
        }
        if self.delayed.is_some() {
            steps.push(Step::DeliverDelayed);
        }
        if budget.minimum_changes > 0 {
            steps.extend(bounds.minimums.iter().copied().map(Step::SetMinimum));
        }
        if budget.moves > 0 {
            steps.extend(bounds.targets.iter().copied().map(Step::Move));
        }
        if budget.cancellations > 0 {
            steps.push(Step::CancelMove);
        }
        if budget.elections > 0 {
            steps.extend([Step::ElectPreferred, Step::Failover]);
        }
    }

    fn steps_of_running(&self, id: NodeId, bounds: &Bounds, steps: &mut Vec<Step>) {
        let budget = self.budget;
        let broker = self.broker(id);
        if let Role::Leaderless { completeness: Completeness::Intact, .. } = broker.role {
            steps.push(Step::Heartbeat { id, has_just_started: true });
        }

        if budget.network_faults > 0 && matches!(broker.role, Role::Follower { .. }) {
            steps.push(Step::LoseResponse(id));
        }

        for &crash in bounds.crashes.iter().filter(|_| budget.crashes > 0) {
            let ends = match crash {
                Crash::Shutdown | Crash::Kill => broker.log.end()..=broker.log.end(),
                Crash::PowerCut => 0..=broker.log.end(),
                Crash::NewDisk => 0..=0,
            };
            for end in ends {
                let checkpoint = broker.high_watermark.min(end);
                steps.push(Step::Crash { id, crash, end, checkpoint });
                if checkpoint > 0 && crash != Crash::Shutdown {
                    steps.push(Step::Crash { id, crash, end, checkpoint: 0 });
                }
            }
        }

        let Some(leading) = broker.leading() else { return };
        if budget.records > 0 {
            steps.push(Step::Produce(id));
        }
        if budget.suspicions > 0 {
            steps.push(Step::CheckLag(id));
            let followers = leading.leader.followers().iter();
            steps.extend(followers.map(|follower| Step::Disconnect { leader: id, follower: follower.node }));
        }
        if budget.network_faults > 0 && self.delayed.is_none() && leading.response.is_none() {
            steps.push(Step::Delay(id));
        }
    }

    /// The state after a step; `None` if the step changes nothing.
    pub fn after(&self, graph: &Graph, step: Step) -> Option<World> {
        let mut next = self.clone();
        next.take(graph, step)?;
        if next == *self {
            return None;
        }
        next.charge(self, step);
        next.note_commits(self);

        // The request can only be rejected from now on, as those of leaders with late metadata are.
        let partition_epoch = next.controller.partition.partition_epoch;
        next.delayed.take_if(
            |request| matches!(&**request, Request::AlterPartition(.., change) if change.partition_epoch < partition_epoch),
        );
        Some(next)
    }

    fn ask(&mut self, graph: &Graph, request: &Request) -> Option<Response> {
        let (controller, response) = graph.decide(&self.controller, request);
        self.controller = controller;
        response
    }

    fn take(&mut self, graph: &Graph, step: Step) -> Option<()> {
        let request = match step {
            Step::Heartbeat { id, has_just_started } => {
                // The controller has no choice for a sole replica, which therefore does not report.
                let is_compared = self.controller.partition.replicas.len() > 1;
                Request::Heartbeat(id, self.broker(id).report(has_just_started).filter(|_| is_compared))
            }
            Step::AssignDirectory(id) => Request::AssignDirectory(id),
            Step::Hint(id) => Request::Hint(id),
            Step::Timeout(running) => self.timeout(running),
            Step::DeliverDelayed => Request::clone(&*self.delayed.take()?),
            Step::SetMinimum(minimum) => Request::SetMinimum(minimum),
            Step::Move(target) => Request::Move(Some(target)),
            Step::CancelMove => Request::Move(None),
            Step::ElectPreferred => Request::ElectPreferred,
            Step::Failover => Request::Failover,
            _ => return self.take_on_broker(graph, step),
        };
        self.ask(graph, &request);
        Some(())
    }

    fn take_on_broker(&mut self, graph: &Graph, step: Step) -> Option<()> {
        match step {
            Step::Start(id) => self.start(graph, id),
            Step::Apply(id) => self.brokers[index(id)].apply(id, &self.controller),
            Step::AlterPartition(id) => {
                let response = self.ask(graph, &self.proposal(id)?);
                self.brokers[index(id)].leading_mut().response = response;
            }
            Step::Delay(id) => self.delayed = Some(Arc::new(self.proposal(id)?)),
            Step::Respond(id) => {
                let broker = &mut self.brokers[index(id)];
                let response = broker.leading_mut().response.take()?;
                broker.lead(|leader| {
                    let change = leader.pending_change()?.clone();
                    match response {
                        Response::Accepted(partition_epoch) => leader.change_accepted(&change, partition_epoch, NOW),
                        Response::Rejected => leader.change_rejected(&change),
                    }
                });
            }
            Step::Fetch(id) => {
                let Role::Follower { leader, .. } = self.broker(id).role else { return None };
                let [follower, source] = self.brokers.get_disjoint_mut([index(id), index(leader)]).ok()?;
                follower.fetch(id, self.controller.broker(id).epoch, source)?;
            }
            Step::LoseResponse(id) => {
                let follower = self.broker(id).clone();
                self.take_on_broker(graph, Step::Fetch(id))?;
                self.brokers[index(id)] = follower;
            }
            Step::Produce(id) => {
                let broker = &mut self.brokers[index(id)];
                let epoch = broker.leading()?.leader.epoch();
                broker.log.append(epoch);
                let end = broker.log.end();
                broker.lead(|leader| leader.local_end(end, || NOW));
            }
            Step::Crash { id, crash, end, checkpoint } => {
                self.has_lost_unflushed |= crash == Crash::PowerCut && end < self.broker(id).log.end();
                self.brokers[index(id)].crash(crash, end, checkpoint);
            }
            Step::CheckLag(id) => {
                self.brokers[index(id)].lead(|leader| leader.check_lag(Duration::ZERO, NOW + Duration::from_secs(1)));
            }
            Step::Disconnect { leader, follower } => {
                self.brokers[index(leader)].lead(|leader| leader.disconnected(follower, 0));
            }
            _ => unreachable!("{step:?} is a request to the controller"),
        }
        Some(())
    }

    fn start(&mut self, graph: &Graph, id: NodeId) {
        let registration = Request::Register(id, self.broker(id).disk, self.broker(id).inherited);
        // A process with a new disk must wait until its predecessor's session has expired.
        if self.ask(graph, &registration) == Some(Response::Rejected) {
            self.ask(graph, &self.timeout(None));
            assert_eq!(self.ask(graph, &registration), None, "broker {id} cannot register");
        }
        self.brokers[index(id)].apply(id, &self.controller);
    }

    fn timeout(&self, running: Option<NodeId>) -> Request {
        Request::Timeout(BROKERS.map(|id| running == Some(id) || !self.broker(id).is_running()))
    }

    fn proposal(&self, id: NodeId) -> Option<Request> {
        let change = self.broker(id).leading()?.leader.pending_change()?;
        Some(Request::AlterPartition(id, self.controller.broker(id).epoch, change.clone()))
    }

    /// Takes a step from the budget. Noticing a broker that is down is free.
    fn charge(&mut self, before: &World, step: Step) {
        let budget = &mut self.budget;
        match step {
            Step::Produce(_) => budget.records -= 1,
            Step::Crash { .. } => budget.crashes -= 1,
            Step::Hint(id) if before.broker(id).is_running() => budget.suspicions -= 1,
            Step::Timeout(Some(_)) | Step::CheckLag(_) | Step::Disconnect { .. } => budget.suspicions -= 1,
            Step::Delay(_) | Step::LoseResponse(_) => budget.network_faults -= 1,
            Step::SetMinimum(_) => budget.minimum_changes -= 1,
            Step::Move(_) => budget.moves -= 1,
            Step::CancelMove => budget.cancellations -= 1,
            Step::ElectPreferred | Step::Failover => budget.elections -= 1,
            _ => {}
        }
    }

    /// Updates the committed records. A leader that was replaced without knowing it commits too.
    fn note_commits(&mut self, before: &World) {
        for (broker, earlier) in self.brokers.iter().zip(&before.brokers) {
            let Some(leading) = broker.leading() else { continue };
            let high_watermark = leading.leader.high_watermark();
            self.has_revoked_commit |= high_watermark < earlier.high_watermark;
            if high_watermark > earlier.high_watermark {
                let committed = broker.log.up_to(high_watermark);
                self.has_revoked_commit |= committed.diverges_from(&self.committed);
                if committed.starts_with(&self.committed) {
                    self.committed = committed;
                }
            }
        }

        // The guarantee lasts while any replica has the record. New disks alone do not end it, because the old ones may
        // only be unmounted.
        if self.has_lost_unflushed {
            let replicas = &self.controller.partition.replicas;
            while !replicas.iter().any(|id| self.brokers[index(*id)].log.starts_with(&self.committed)) {
                self.committed = self.committed.up_to(self.committed.end() - 1);
            }
        }
    }
}
