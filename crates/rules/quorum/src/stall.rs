//! Explains why a replica has no leader: what keeps it from standing for election, and what each voter has answered.
//! Nothing here affects the protocol.

use std::fmt;

use types::{ErrorCode, NodeId};

use crate::eligibility::Abstention;
use crate::endpoints::{Destination, Endpoint};
use crate::io::Input;
use crate::log_view::EpochEnd;
use crate::message::{LogSummary, Response, VoteResponse};
use crate::origin::UNRELATED;
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;

/// Why a replica has no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// Whether this replica stands for election.
    pub standing: Standing,
    /// The other voters, at the addresses that this replica uses, with their last answers.
    pub voters: Vec<(Destination, Verdict)>,
    /// Whether the voters and their addresses come from the metadata log, and not from the configuration.
    pub is_dynamic: bool,
    /// Whether this replica's log is empty, and it therefore needs the votes of all voters.
    pub needs_all_votes: bool,
}

/// Whether a replica stands for election, and if not, why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It requests votes.
    Stands,
    /// It is a broker, or a controller that the voters of its log do not include.
    Observes,
    /// Its node is a voter only under this earlier identity, whose log is lost.
    Succeeds(ReplicaKey),
    /// It is a voter that must not lead.
    Abstains(Abstention),
}

/// A voter's last answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The last request has failed, or none has completed.
    Silent,
    /// It has answered a fetch, and has not been asked for its vote.
    Leaderless,
    /// It has granted its vote.
    Grants,
    /// The node has another directory id than the voter.
    OtherDirectory,
    /// Another node answers at the voter's address.
    OtherNode(NodeId),
    /// Its log is ahead of this replica's, and ends here.
    Ahead(EpochEnd),
    /// It has rejected the vote, and names this leader.
    Follows(NodeId),
    /// Its log is unrelated to this replica's (`origin.rs`).
    Unrelated,
    /// It has rejected the vote for a reason that only it knows, such as a rule of `eligibility.rs`.
    Rejects,
}

impl Quorum {
    /// Why this replica has no leader; `None` if it leads, or has fetched from a leader within the fetch timeout.
    pub fn stall(&self) -> Option<Stall> {
        if self.has_working_leader() {
            return None;
        }
        let local = self.options.local;
        let standing = match self.voters().get(local.id) {
            _ if self.starts_elections() => self.abstention().map_or(Standing::Stands, Standing::Abstains),
            Some(earlier) if self.options.can_become_voter => Standing::Succeeds(earlier.key),
            _ => Standing::Observes,
        };
        let others = self.voters().ids().filter(|id| *id != local.id).filter_map(|id| self.voter_destination(id));
        let verdict_of = |id| self.verdicts.get(&id).copied().unwrap_or(Verdict::Silent);
        let responds = |id| id == local.id || !matches!(verdict_of(id), Verdict::Silent | Verdict::OtherNode(_));
        let with_verdict = |voter: Destination| match verdict_of(voter.id) {
            // An observer names its last leader until it finds another. That is no cause if the node is known not to lead.
            Verdict::Follows(leader) if responds(leader) && verdict_of(leader) != Verdict::Follows(leader) => {
                (voter, Verdict::Rejects)
            }
            verdict => (voter, verdict),
        };
        Some(Stall {
            standing,
            voters: others.map(with_verdict).collect(),
            is_dynamic: self.membership.is_dynamic(),
            needs_all_votes: self.needs_all_votes(),
        })
    }

    /// Returns true if this replica leads, or its leader has responded within the fetch timeout. An observer keeps the
    /// id of a dead leader until it learns of another.
    pub(crate) fn has_working_leader(&self) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) => follower.has_fetched,
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Resigned(_) => false,
        }
    }

    /// Notes what a response says about a voter. That includes a response which arrives after its round has ended.
    pub(crate) fn record_verdict(&mut self, sender: Option<&LogSummary>, input: &Input) {
        let Input::Response { from, result, .. } = input else { return };
        // A bootstrap server's summary says which node it is.
        let id = if *from < 0 { sender.map_or(*from, LogSummary::node_id) } else { *from };
        let Some(voter) = self.voter_destination(id) else { return };
        // An answer at another address says nothing about the one to which this replica sends its vote requests.
        let is_same_address = |server: &Destination| (&server.host, server.port) == (&voter.host, voter.port);
        let servers = &self.options.bootstrap_servers;
        if *from < 0 && !servers.iter().any(|server| server.id == *from && is_same_address(server)) {
            return;
        }

        let verdict = match (sender, result) {
            (Some(sender), _) if sender.node_id != id => Verdict::OtherNode(sender.node_id),
            (Some(sender), _) if self.is_unrelated(sender) => Verdict::Unrelated,
            (_, Err(UNRELATED)) => Verdict::Unrelated,
            (_, Err(ErrorCode::BrokerNotAvailable)) => Verdict::Silent,
            (_, Ok(Response::Vote(vote))) => self.verdict_of_vote(sender, vote),
            // The answer to a vote request says more than any other.
            _ => self.verdicts.get(&id).copied().filter(|last| *last != Verdict::Silent).unwrap_or(Verdict::Leaderless),
        };
        self.verdicts.insert(id, verdict);
    }

    fn verdict_of_vote(&self, sender: Option<&LogSummary>, vote: &VoteResponse) -> Verdict {
        let later_end = sender.map(|sender| sender.end).filter(|end| *end > self.log.end());
        match (later_end, vote.leader.leader_id) {
            _ if vote.granted => Verdict::Grants,
            _ if vote.error == ErrorCode::InvalidVoterKey => Verdict::OtherDirectory,
            (Some(end), _) => Verdict::Ahead(end),
            (None, Some(leader_id)) => Verdict::Follows(leader_id),
            (None, None) => Verdict::Rejects,
        }
    }
}

impl Stall {
    /// The explanation as text. `problem` returns why the connection to a silent voter fails, if that is known.
    pub fn explain(&self, problem: impl Fn(&Destination) -> Option<String>) -> String {
        let mut parts = Vec::new();
        for (voter, verdict) in &self.voters {
            let problem = problem(voter).filter(|_| *verdict == Verdict::Silent);
            let address = Endpoint::new("", &voter.host, voter.port).address();
            parts.push(format!("voter {} at {address}: {}", voter.id, problem.unwrap_or_else(|| verdict.to_string())));
        }
        let misses_voter = |(_, verdict): &(_, Verdict)| matches!(verdict, Verdict::Silent | Verdict::OtherNode(_));
        if self.is_dynamic && self.voters.iter().any(misses_voter) {
            parts.push("these addresses come from the metadata log, not from the configuration".to_owned());
        }
        match &self.standing {
            Standing::Stands if self.needs_all_votes => parts.push(
                "this voter's metadata log is empty, and a new cluster begins only when all its voters run \
                 (vltava.quorum.unanimous.bootstrap)"
                    .to_owned(),
            ),
            Standing::Stands => {}
            Standing::Observes if self.voters.is_empty() => {
                parts.push("this node's metadata log names no voters yet, and it does not vote".to_owned());
            }
            Standing::Observes => parts.push("this node is not a voter".to_owned()),
            Standing::Succeeds(earlier) => parts.push(format!(
                "this node has lost the metadata log of voter {earlier}, and votes only after a leader has added it again"
            )),
            Standing::Abstains(reason) => parts.push(format!("this voter does not stand: {reason}")),
        }
        parts.join("; ")
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.explain(|_| None))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Silent => f.write_str("does not respond"),
            Verdict::Leaderless => f.write_str("runs, and does not lead"),
            Verdict::Grants => f.write_str("votes for this node"),
            Verdict::OtherDirectory => f.write_str("has lost its metadata log, and its new directory id has no vote"),
            Verdict::OtherNode(id) => write!(f, "node {id} answers at this address"),
            Verdict::Ahead(end) => write!(f, "rejects this node, because its own log is ahead, at {end}"),
            Verdict::Follows(id) => write!(f, "rejects this node, and names node {id} as the leader"),
            Verdict::Unrelated => f.write_str("has a metadata log with another origin or other committed records"),
            Verdict::Rejects => f.write_str(
                "rejects this node, because it has voted for another, or knows of records that this node may lack",
            ),
        }
    }
}
