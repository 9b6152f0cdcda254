//! The voters of the controller quorum, and which of them are caught up with its leader.

use std::collections::BTreeSet;
use std::time::Duration;

use conditions::table::cluster::FEW_VOTERS;
use conditions::table::nodes::CONTROLLER_UNREACHABLE;
use conditions::{Active, Listing};
use types::{NodeId, TimestampMs};
use vltava_client::{Admin, AdminError, ConfigResource, DescribeConfigs, QuorumDescription, QuorumReplica};
use wire::QuorumLeaderReport;

use crate::Style;
use crate::finding::{Finding, named, named_are};
use crate::remedies::NODE_FILE;
use crate::snapshot::Snapshot;

/// A voter that has not had the leader's whole log for this long is behind. This is the default of
/// `controller.quorum.fetch.timeout.ms`. A running voter fetches at least every 500 ms.
const MAX_LAG_MS: i64 = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLLS: u32 = 20;
/// The smallest quorum that tolerates a failure.
const FAULT_TOLERANT_VOTERS: usize = 3;

/// The controller quorum.
#[derive(Clone, Debug, Default)]
pub struct Voters {
    /// The active controller.
    pub leader: NodeId,
    /// The voters with their state. A node appears twice while its replaced disk is still a voter.
    pub members: Vec<Voter>,
    /// The nodes that fetch the metadata log and do not vote.
    pub observers: BTreeSet<NodeId>,
    /// The running controllers that are no voters. Only a leader that runs Vltava tells them from brokers.
    pub spare_controllers: Vec<NodeId>,
    /// The leader's conditions about other nodes.
    pub conditions: Vec<Active>,
}

/// A voter.
#[derive(Clone, Debug)]
pub struct Voter {
    /// Its node id.
    pub id: NodeId,
    /// The id of its metadata directory.
    pub directory_id: types::Uuid,
    /// Whether it has the leader's whole log.
    pub is_caught_up: bool,
    /// The node runs as an observer with another directory id, as it does after a disk replacement.
    pub is_replaced: bool,
}

impl Voters {
    /// A voter counts as caught up only if it fetches during this call, so one that has just stopped does not.
    pub async fn read(admin: &Admin, style: Style) -> Result<Voters, AdminError> {
        // `progress` shows the caller's progress line. It takes the steps done, the total, and the next step's name.
        (style.progress)(0, 1, "reading the quorum");
        let (mut quorum, report) = admin.describe_quorum_with_report().await?;
        let mut epoch = quorum.leader_epoch;
        let mut began = leader_time(&quorum);
        // A voter that was caught up recently, but has not fetched since `began`, may be between two fetches or may
        // have stopped. The loop waits for it, and it counts as behind if it has not fetched by the last poll.
        for _ in 0..MAX_POLLS {
            let is_undecided =
                |replica: &QuorumReplica| is_recent(&quorum, replica) && !has_fetched(&quorum, replica, began);
            if !quorum.voters.iter().any(is_undecided) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            quorum = admin.describe_quorum().await?;
            // `began` is a time on the leader's clock, so a new leader needs a new one.
            if quorum.leader_epoch != epoch {
                epoch = quorum.leader_epoch;
                began = leader_time(&quorum);
            }
        }
        Ok(Voters::fetching_since(&quorum, began).with_report(&quorum, &report))
    }

    /// Adds what only the leader knows.
    fn with_report(mut self, quorum: &QuorumDescription, report: &QuorumLeaderReport) -> Voters {
        let running = quorum.observers.iter().filter(|observer| is_recent(quorum, observer));
        let controllers = running.map(|observer| observer.id).filter(|id| report.controller_ids.contains(id));
        self.spare_controllers = controllers.filter(|&id| !self.contains(id)).collect();
        self.conditions = serde_json::from_slice::<Listing>(&report.conditions).unwrap_or_default().conditions;
        self
    }

    /// Whether the leader has found that the node's controller listener does not respond. Such a voter fetches, but
    /// cannot be asked for its vote.
    pub fn is_unreachable(&self, id: NodeId) -> bool {
        self.conditions.iter().any(|it| it.name == CONTROLLER_UNREACHABLE.name && it.subject.node == Some(id))
    }

    /// The voters without a wait. One that has stopped within the last two seconds still counts as caught up.
    pub fn of(quorum: &QuorumDescription) -> Voters {
        Voters::fetching_since(quorum, TimestampMs::MIN)
    }

    /// A voter is caught up if it had the whole log recently, and has fetched at or after `began` on the leader's
    /// clock.
    fn fetching_since(quorum: &QuorumDescription, began: TimestampMs) -> Voters {
        let members = quorum.voters.iter().map(|voter| Voter {
            id: voter.id,
            directory_id: voter.directory_id,
            is_caught_up: is_recent(quorum, voter) && has_fetched(quorum, voter, began),
            is_replaced: is_replaced(quorum, voter),
        });
        let observers = quorum.observers.iter().map(|observer| observer.id).collect();
        Voters { leader: quorum.leader, members: members.collect(), observers, ..Voters::default() }
    }

    /// Whether the node is a voter.
    pub fn contains(&self, id: NodeId) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    /// Whether voters can be added and removed. Those of a static quorum have no directory id.
    pub fn is_dynamic(&self) -> bool {
        self.members.iter().any(|member| member.directory_id != types::Uuid::ZERO)
    }

    /// The voters that are not caught up.
    pub fn behind(&self) -> Vec<NodeId> {
        self.members.iter().filter(|member| !member.is_caught_up).map(|member| member.id).collect()
    }

    /// The voters that are behind because their directory id has changed.
    pub fn replaced(&self) -> Vec<NodeId> {
        self.members
            .iter()
            .filter(|member| !member.is_caught_up && member.is_replaced)
            .map(|member| member.id)
            .collect()
    }

    /// The number of voters on other nodes, and how many of them are caught up.
    pub fn others(&self, id: NodeId) -> (usize, usize) {
        let others = || self.members.iter().filter(|member| member.id != id);
        (others().count(), others().filter(|voter| voter.is_caught_up).count())
    }
}

/// The smallest majority of this many voters.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The warning for a quorum of `count` voters, if that tolerates no failure. The caller words the problem.
pub fn few_voters(count: usize, problem: String) -> Option<Finding> {
    let finding = Finding::warning(FEW_VOTERS.name, problem)
        .cause(format!("a majority needs all of its voters, because there are fewer than {FAULT_TOLERANT_VOTERS}"))
        .remedy(format!("start a further controller and run `vltava quorum add {NODE_FILE}` on it"));
    (count < FAULT_TOLERANT_VOTERS).then_some(finding)
}

/// Reads the voters. A cluster whose brokers respond while its quorum does not is a finding instead of an error.
pub async fn read_or_finding(admin: &Admin, style: Style) -> Result<Result<Voters, Finding>, AdminError> {
    // This fails if no broker responds, which must not be reported as a lost quorum.
    admin.nodes().await?;
    match Voters::read(admin, style).await {
        Ok(voters) => Ok(Ok(voters)),
        // A rejection, such as for a missing permission, shows nothing about the quorum.
        Err(error @ AdminError::Refused { .. }) => Err(error),
        Err(error) => Ok(Err(no_quorum(&error, style))),
    }
}

/// The finding for a DescribeQuorum request that has failed with this error.
pub fn no_quorum(error: &AdminError, style: Style) -> Finding {
    Finding::error("no-quorum", "the controller quorum has no reachable leader")
        .cause((style.error)(error))
        .remedy("start a majority of the voters; until then no leader is elected and no ISR changes")
}

/// Adds the voters that are down to the finding of [`no_quorum`]. Without a leader, only a running broker's
/// configuration shows which nodes vote.
pub async fn with_stopped_voters(admin: &Admin, snapshot: &Snapshot, finding: Finding) -> Finding {
    let down: Vec<NodeId> = snapshot.brokers.keys().copied().filter(|id| !snapshot.is_alive(*id)).collect();
    let Some(running) = snapshot.alive().first().copied().filter(|_| !down.is_empty()) else { return finding };
    let described = admin.describe_configs([ConfigResource::broker(running)], DescribeConfigs::default()).await;
    let configs = described.into_values().next().and_then(Result::ok).unwrap_or_default();
    let value = |key: &str| {
        configs.iter().find(|config| config.name == key).and_then(|config| config.value.clone()).unwrap_or_default()
    };

    let stopped = voters_among(down, &value("controller.quorum.voters"), &value("process.roles"));
    if stopped.is_empty() {
        return finding;
    }
    let remedy = format!(
        "start {}; until a majority of the voters runs, no leader is elected and no ISR changes; if their disks are \
         lost for good, format nothing before you have read the runbook",
        named("node", &stopped)
    );
    finding.cause(format!("{} down", named_are("node", &stopped))).remedy(remedy).nodes(stopped)
}

/// Keeps the brokers that are in `list`, the value of `controller.quorum.voters`. A dynamic quorum has no list. The
/// brokers then count as voters if the running one, whose `process.roles` are `roles`, is also a controller.
fn voters_among(mut brokers: Vec<NodeId>, list: &str, roles: &str) -> Vec<NodeId> {
    let listed: Vec<NodeId> =
        list.split(',').filter_map(|entry| entry.split_once('@')?.0.trim().parse().ok()).collect();
    brokers.retain(|id| if listed.is_empty() { roles.contains("controller") } else { listed.contains(id) });
    brokers
}

/// What makes a controller with a new directory id a voter again.
pub fn replacement_steps(id: NodeId) -> String {
    format!(
        "wait: controller {id} becomes a voter again by itself once it has caught up, or logs why it cannot; only a \
         controller that runs Apache Kafka must be removed and added"
    )
}

/// The present on the leader's clock. The leader reports that as the time at which it was itself caught up.
fn leader_time(quorum: &QuorumDescription) -> TimestampMs {
    quorum.voters.iter().filter_map(|voter| voter.last_caught_up_ms).max().unwrap_or(0)
}

/// Whether the voter has had the leader's whole log within `MAX_LAG_MS`.
fn is_recent(quorum: &QuorumDescription, voter: &QuorumReplica) -> bool {
    voter.id == quorum.leader || voter.last_caught_up_ms.is_some_and(|time| leader_time(quorum) - time <= MAX_LAG_MS)
}

/// Whether the same node has fetched more recently as an observer with another directory id, as it does with a new
/// disk.
fn is_replaced(quorum: &QuorumDescription, voter: &QuorumReplica) -> bool {
    let mut same_node = quorum.observers.iter().filter(|observer| observer.id == voter.id);
    same_node.any(|other| other.directory_id != voter.directory_id && other.last_fetch_ms > voter.last_fetch_ms)
}

fn has_fetched(quorum: &QuorumDescription, voter: &QuorumReplica, since: TimestampMs) -> bool {
    voter.id == quorum.leader || voter.last_fetch_ms.is_some_and(|time| time >= since)
}

#[cfg(any(test, feature = "examples"))]
impl Voters {
    /// Voters 1, 2, … in these states. Voter 1 leads.
    pub fn example(caught_up: &[bool]) -> Voters {
        let voter = |(&is_caught_up, id): (&bool, NodeId)| Voter {
            id,
            directory_id: types::Uuid::default(),
            is_caught_up,
            is_replaced: false,
        };
        Voters { leader: 1, members: caught_up.iter().zip(1..).map(voter).collect(), ..Voters::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_brokers_are_voters_by_the_list_or_else_by_the_roles() {
        assert_eq!(voters_among(vec![2, 4], "1@a:9093, 2@b:9093", "broker"), [2]);
        assert_eq!(voters_among(vec![2, 3], "", "broker,controller"), [2, 3]);
        assert!(voters_among(vec![2, 3], "", "broker").is_empty());
    }
}
