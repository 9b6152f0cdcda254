//! `Finding`: the result of a health check, or a summary of several conditions with the same problem.
//!
//! A *condition* is a problem that a node or a service has raised itself. `table` describes each kind of condition.

use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, SharedSort, TimestampMs, TopicPartition};

pub use crate::Severity;
use crate::{Active, ClientImpact, Listing, table};

/// A text names this many items of a list.
const MAX_NAMED: usize = 5;

/// One problem, with its cause and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// A stable name for scripts.
    pub check: &'static str,
    /// The description of the problem.
    pub problem: String,
    /// Why the problem has arisen.
    pub cause: String,
    /// What the operator should do. Commands stand between backticks.
    pub remedy: String,
    /// The impact on clients. It starts as the value in `table`, which a check that knows more replaces.
    pub clients: ClientImpact,
    /// The nodes that cause it.
    pub nodes: Vec<NodeId>,
    /// The affected partitions.
    pub partitions: Vec<TopicPartition>,
    /// The conditions that it summarizes, the oldest first. A check of the whole cluster has none.
    pub conditions: Vec<Active>,
}

impl Finding {
    /// A finding without cause and remedy.
    pub fn new(severity: Severity, check: &'static str, problem: impl Into<String>) -> Finding {
        let cause = String::new();
        let remedy = String::new();
        let nodes = Vec::new();
        let partitions = Vec::new();
        let conditions = Vec::new();
        // Each kind of condition has a row in the table. For a check without one, the impact is not known.
        let clients =
            table::kind(check).map_or(ClientImpact::AffectedIf("its cause stops partitions"), |kind| kind.clients);
        Finding { severity, check, problem: problem.into(), cause, remedy, clients, nodes, partitions, conditions }
    }

    /// When its oldest condition began.
    /// It is `None` for a check of the whole cluster, and for a condition whose start time is 0, which means unset.
    pub fn since_ms(&self) -> Option<TimestampMs> {
        self.conditions.first().map(|condition| condition.since_ms).filter(|since_ms| *since_ms > 0)
    }

    /// The commands in its remedy.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        // Commands stand between backticks, so they are every second piece.
        self.remedy.split('`').skip(1).step_by(2).filter(|command| command.starts_with("vltava "))
    }

    /// An error without cause and remedy.
    pub fn error(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Error, check, problem)
    }

    /// The same for a warning.
    pub fn warning(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Warning, check, problem)
    }

    /// Adds the cause.
    pub fn cause(self, cause: impl Into<String>) -> Finding {
        Finding { cause: cause.into(), ..self }
    }

    /// Adds the remedy.
    pub fn remedy(self, remedy: impl Into<String>) -> Finding {
        Finding { remedy: remedy.into(), ..self }
    }

    /// Adds the nodes.
    pub fn nodes(self, nodes: impl IntoIterator<Item = NodeId>) -> Finding {
        Finding { nodes: nodes.into_iter().collect(), ..self }
    }

    /// Adds the affected partitions. Without any there is no finding.
    pub fn affecting(self, partitions: impl IntoIterator<Item = TopicPartition>) -> Option<Finding> {
        let mut partitions: Vec<TopicPartition> = partitions.into_iter().collect();
        // A text names only the first few, and users look for their own topics. So internal topics, whose names start
        // with an underscore, go last.
        partitions.shared_sort_by_key(|partition| partition.topic.starts_with('_'));
        (!partitions.is_empty()).then_some(Finding { partitions, ..self })
    }
}

/// One finding for the conditions with the same name and problem. It has the cause and the remedy of the oldest.
/// The conditions in `listing` must be ordered with the oldest first.
pub fn findings(listing: Listing) -> Vec<Finding> {
    // For each name, the number of conditions that the brokers only count, because these exceed the size limit of a
    // listing or the ACLs hide them. The first finding with that name takes them.
    let mut unlisted: BTreeMap<String, usize> =
        listing.unlisted.into_iter().map(|entry| (entry.name, entry.count)).collect();
    let mut groups: BTreeMap<(String, String), Vec<Active>> = BTreeMap::new();
    for active in listing.conditions {
        groups.entry((active.name.clone(), active.problem.clone())).or_default().push(active);
    }

    let findings =
        groups.into_iter().filter_map(|((name, _), group)| finding(group, unlisted.remove(&name).unwrap_or(0)));
    let mut findings: Vec<Finding> = findings.collect();

    // The remaining names have no listed condition at all, which is attributed to the ACLs. A subject is what a
    // condition concerns, such as a topic or a group. `UNKNOWN` stands in for a kind that a later version has added.
    findings.extend(unlisted.into_iter().map(|(name, count)| {
        let kind = table::kind(&name).unwrap_or(&table::cluster::UNKNOWN);
        Finding::new(kind.severity, kind.name, format!("brokers report {name} for {count} subjects"))
            .cause("the ACLs hide these subjects from this principal")
            .remedy("run `vltava cluster conditions` with a principal that may describe all topics and groups")
    }));
    findings
}

/// Summarizes conditions with the same name and problem, the oldest first. `unlisted` is the number of further ones
/// that are only counted. Returns `None` if there is no condition.
fn finding(conditions: Vec<Active>, unlisted: usize) -> Option<Finding> {
    let oldest = conditions.first()?;
    let check = table::kind(&oldest.name).unwrap_or(&table::cluster::UNKNOWN).name;
    let mut remedy = oldest.remedy.clone();
    // The finding shows one remedy, so it points to the command that lists the others.
    if unlisted > 0 || conditions.iter().any(|condition| condition.remedy != oldest.remedy) {
        let more = conditions.len() - 1 + unlisted;
        remedy += &format!("; `vltava cluster conditions --name {}` has the commands for {more} more", oldest.name);
    }

    // A condition whose subject is no node counts for the node that has reported it.
    let nodes: BTreeSet<NodeId> =
        conditions.iter().filter_map(|condition| condition.subject.node.or(condition.reporting_node)).collect();
    let partition =
        |active: &Active| Some(TopicPartition::new(active.subject.topic.as_deref()?, active.subject.partition?));
    let partitions: BTreeSet<TopicPartition> = conditions.iter().filter_map(partition).collect();
    let finding =
        Finding::new(oldest.severity, check, &oldest.problem).cause(&oldest.cause).remedy(remedy).nodes(nodes);
    // `affecting` returns `None` without partitions, but a condition is a finding even then.
    let finding = finding.clone().affecting(partitions).unwrap_or(finding);
    Some(Finding { conditions, ..finding })
}

/// `a, b, c, d, e and 3 more`.
pub fn some_of<T: ToString>(items: &[T]) -> String {
    let named = items.iter().take(MAX_NAMED).map(T::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// `broker 4`, `brokers 4, 5`.
pub fn named(noun: &str, ids: &[NodeId]) -> String {
    format!("{noun}{} {}", if ids.len() == 1 { "" } else { "s" }, some_of(ids))
}

/// `broker 4 is`, `brokers 4, 5 are`.
pub fn named_are(noun: &str, ids: &[NodeId]) -> String {
    format!("{} {}", named(noun, ids), if ids.len() == 1 { "is" } else { "are" })
}
