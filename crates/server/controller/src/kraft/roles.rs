//! Why this node's role in the metadata quorum changed, for the logger `quorum`. The state machine logs nothing, so the
//! reason is derived from its input and its roles before and after. The *driver* is the loop that runs the state
//! machine.

use std::time::Duration;

use observe::{RateLimitedLog, info_up_to};
use quorum::message::Request;
use quorum::{Alarm, Input, Output, Quorum, RoleName};
use types::{LeaderEpoch, NodeId};

/// Lines per minute at INFO. A node without a quorum changes its role at every election timeout.
const MAX_LINES: u32 = 30;

/// The kind of input that caused a step.
#[derive(Clone, Copy, Debug)]
enum Trigger {
    Timer,
    Vote,
    BeginEpoch,
    EndEpoch,
    Response(NodeId),
    LeaderLost,
    Shutdown,
    Disk,
    Other,
}

/// The role before a step of the state machine, and the step's input.
#[derive(Debug)]
pub(super) struct Step {
    role: RoleName,
    epoch: LeaderEpoch,
    leader: Option<NodeId>,
    trigger: Trigger,
}

impl Step {
    /// Remembers the state before the machine takes this input.
    pub(super) fn before(machine: &Quorum, input: &Input) -> Step {
        let trigger = match input {
            Input::Tick => Trigger::Timer,
            Input::Request { request: Request::Vote(_), .. } => Trigger::Vote,
            Input::Request { request: Request::BeginQuorumEpoch(_), .. } => Trigger::BeginEpoch,
            Input::Request { request: Request::EndQuorumEpoch(_), .. } => Trigger::EndEpoch,
            Input::Response { from, .. } => Trigger::Response(*from),
            Input::LeaderLost { .. } => Trigger::LeaderLost,
            Input::Shutdown => Trigger::Shutdown,
            Input::Writable(_) => Trigger::Disk,
            _ => Trigger::Other,
        };
        Step { role: machine.role(), epoch: machine.epoch(), leader: machine.leader_id(), trigger }
    }

    /// Logs a line if the step changed the role or the epoch. A sole voter has no elections to explain.
    pub(super) fn log(&self, machine: &Quorum, out: &[Output], lines: &RateLimitedLog, now: Duration) {
        let role = machine.role();
        let epoch = machine.epoch();
        if (role, epoch) == (self.role, self.epoch) || (machine.is_voter() && machine.voters().ids().count() == 1) {
            return;
        }

        let has_lost_quorum = out.iter().any(|output| matches!(output, Output::Alarm(Alarm::QuorumLost(_))));
        let reason = self.reason(role, epoch, has_lost_quorum);
        let leader = machine.leader_id();
        // The driver warns of a lost quorum.
        if has_lost_quorum || self.is_routine(role, epoch, leader) {
            tracing::debug!(target: "quorum", from = %self.role, to = %role, epoch, leader, reason, "took a step of an election");
        } else if role == self.role {
            info_up_to!(lines, MAX_LINES, now, target: "quorum", %role, epoch, leader, reason, "entered a new epoch of the metadata quorum");
        } else {
            info_up_to!(lines, MAX_LINES, now, target: "quorum", from = %self.role, to = %role, epoch, leader, reason, "changed its role in the metadata quorum");
        }
    }

    /// Whether a step is logged at DEBUG. INFO is for why an election starts or fails, and why a leader steps down. The
    /// driver logs the result. `self` has the state before the step, and the arguments have the one after it.
    fn is_routine(&self, role: RoleName, epoch: LeaderEpoch, leader: Option<NodeId>) -> bool {
        match role {
            _ if self.role == RoleName::Leader => false,
            RoleName::Candidate | RoleName::Leader => true,
            // A follower that returns to the same leader in the same epoch has ended a failed election.
            RoleName::Follower => (epoch, leader) != (self.epoch, self.leader),
            _ => matches!(self.trigger, Trigger::Vote),
        }
    }

    /// The reason for a change from the role in `self` to `role` and `epoch`. The first pattern that matches wins, so
    /// the specific ones come first. `has_lost_quorum` is true if the leader has resigned for lack of fetches. A
    /// prospective voter is one that requests pre-votes (KIP-996).
    fn reason(&self, role: RoleName, epoch: LeaderEpoch, has_lost_quorum: bool) -> String {
        use RoleName::{Candidate, Follower, Leader, Prospective, Resigned};
        let reason = match (self.role, role, self.trigger) {
            (_, Resigned, _) if has_lost_quorum => "a majority of the voters did not fetch in time",
            (_, Resigned, Trigger::Shutdown) => "the node is shutting down",
            (_, Resigned, Trigger::Disk) => "the metadata log cannot be written",
            (_, Resigned, _) => "the node was removed from the voters, or its controller resigned",
            (_, Leader, _) => "a majority of the voters voted for this node",
            (_, Candidate, _) => "a majority of the voters granted the pre-vote",
            (_, _, Trigger::Vote) => "a candidate requested a vote in a higher epoch",
            (_, _, Trigger::BeginEpoch) => "the leader announced its epoch",
            (_, Follower, Trigger::EndEpoch) => {
                "learned of the epoch's leader from its resignation; an election follows"
            }
            (_, _, Trigger::EndEpoch) => "the leader resigned",
            (_, _, Trigger::LeaderLost) => "the leader refused a connection",
            (Follower, Prospective, _) => {
                "the leader resigned, is unreachable, or did not respond within controller.quorum.fetch.timeout.ms"
            }
            (_, _, Trigger::Response(node)) if epoch > self.epoch => {
                return format!("{} reported a higher epoch", peer(node));
            }
            (_, Follower, Trigger::Response(node)) => return format!("{} reported the leader", peer(node)),
            (Prospective | Candidate, _, Trigger::Response(_)) => {
                "a majority of the voters rejected the vote or is unreachable"
            }
            (_, _, Trigger::Timer | Trigger::Response(_)) => {
                "no leader was elected within controller.quorum.election.timeout.ms"
            }
            (_, _, Trigger::Shutdown | Trigger::Disk | Trigger::Other) => {
                "a request or a log record changed the epoch or the voters"
            }
        };
        reason.to_owned()
    }
}

/// Names a peer in a log line. Bootstrap servers have negative ids, which mean nothing to an operator.
fn peer(id: NodeId) -> String {
    if id < 0 { "a bootstrap server".to_owned() } else { format!("node {id}") }
}
