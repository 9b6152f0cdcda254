//! Groups findings by their cause, so that one dead node is one problem.
//!
//! A finding is the result of one check, which is a row of the table of conditions. It summarizes the conditions that
//! nodes or services have raised under that name, or comes from the state of the whole cluster.
//!
//! A finding says that some parts of the cluster are broken, and it may follow from other broken parts. It is an effect
//! if earlier findings have broken *all* parts that it follows from. So partitions that lack a replica on a dead broker
//! and another on a running one remain a problem of their own.
//!
//! `cluster health` and the console pass the findings of the whole cluster to [`group`]. Each node passes what it knows,
//! and [`print`] shows the result as metrics. The alert rules omit what those metrics call an effect.

use std::collections::{BTreeMap, BTreeSet};

use observe::Page;
use types::{NodeId, SharedSort, TopicPartition};

use crate::condition::{INPUT, WAITS_FOR_STORE};
use crate::finding::Finding;
use crate::table::cluster::{NO_QUORUM, UNDER_REPLICATED};
use crate::{Active, ClientImpact, Severity, Source, table};

/// One cause with its effects. The numbers are indexes into the findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The finding that no other explains.
    pub cause: usize,
    /// The findings that follow from it, directly or through each other.
    pub effects: Vec<usize>,
    /// The worst severity of the cause and the effects.
    pub severity: Severity,
    /// The worst client impact of the cause and the effects.
    pub clients: ClientImpact,
}

/// Selects the parts of the cluster, relative to a finding, that a rule refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Quorum,
    /// Some broker is missing.
    AnyBroker,
    /// Its nodes as a whole.
    Nodes,
    /// The replicas on its nodes.
    Replicas,
    /// The replicas on the nodes that report it.
    ReporterReplicas,
    /// The network paths from the other brokers to the broker that each of its conditions is about.
    Links,
    /// The free disk space of its nodes.
    Space,
    /// The access of its nodes to the object store.
    Store,
    /// The object store, for all nodes. Each node notices an outage in its own way, and at its own time.
    Bucket,
    /// The same, if each of its conditions waits for the store.
    BucketIfAwaited,
    /// The speed of the metadata log on its nodes.
    MetadataLogs,
    /// The speed of metadata commits, for all nodes.
    Commits,
    /// The same, unless it names nodes that are down.
    CommitsIfAllRun,
    /// A replica of each of its partitions.
    Logs,
    /// The availability of its partitions.
    Partitions,
    /// The availability of its topics.
    Topics,
    /// The availability of the topics for which its tasks wait, if each of them waits for one.
    Inputs,
    /// The availability of this topic.
    Topic(&'static str),
    /// The processes that report it.
    Reporters,
    /// The connectors that its conditions are about.
    Connectors,
    Mirrors,
    /// Its check. Each node reports the failure of something shared, and the first report represents all of them.
    Check,
}

impl Scope {
    /// Whether one node's report represents those of all others.
    fn is_shared(self) -> bool {
        matches!(self, Scope::Check | Scope::Bucket | Scope::Commits)
    }
}

/// Something that can be broken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Quorum,
    AnyBroker,
    Node(NodeId),
    Replicas(NodeId),
    Links(NodeId),
    Space(NodeId),
    Store(NodeId),
    Bucket,
    MetadataLog(NodeId),
    Commits,
    Log(&'a TopicPartition),
    Partition(&'a TopicPartition),
    Topic(&'a str),
    Reporter(&'a str),
    Connector(&'a str),
    Mirror(&'a str),
    Check(&'a str),
}

/// Checks, the scopes of which any one explains them, and the scopes that they break.
type Rule = (&'static [&'static str], &'static [Scope], &'static [Scope]);

/// Causes precede their effects, so there are no cycles. A check without a rule is always a problem of its own.
const RULES: &[Rule] = {
    use Scope::*;
    &[
        (&["hung-disk"], &[], &[Nodes, Replicas]),
        (&["slow-metadata-fsync"], &[Nodes, Check], &[MetadataLogs, Commits, Check]),
        // Its nodes are the voters that are down. They have one remedy, which differs from that of a single node.
        (&["no-quorum"], &[CommitsIfAllRun], &[Quorum, Nodes]),
        (&["stale-metadata"], &[Nodes, Quorum, MetadataLogs], &[Nodes, Replicas]),
        (&["broker-down", "broker-unreachable"], &[Nodes], &[Nodes, Replicas, AnyBroker]),
        (&["too-few-brokers"], &[Nodes], &[AnyBroker]),
        (&["controller-failing"], &[Quorum, Nodes, Commits, Check], &[Check]),
        (&["internal-topic-missing"], &[AnyBroker, Quorum], &[]),
        (&["balancer-blocked"], &[AnyBroker], &[]),
        (&["disk-failed"], &[], &[Replicas]),
        (&["full-disk"], &[], &[Replicas, Space]),
        (&["disk-full"], &[Space], &[Replicas]),
        (&["disk-low", "compaction-failed"], &[Space], &[]),
        (&["voter-behind"], &[Nodes, Space, MetadataLogs], &[]),
        (&["store-wrong-url", "store-foreign", "store-taken", "store-lost"], &[Check], &[Store, Check]),
        (&["store-failing"], &[Store, Bucket], &[Store, Bucket]),
        (&["denied-store"], &[Store, Bucket], &[Store, Bucket]),
        (&["tiering-stalled", "diskless-backlog", "backup-behind", "store-cleanup-failing"], &[Store, Bucket], &[]),
        (&["rebuild-stalled"], &[Store, Bucket], &[Logs]),
        (&["corrupt-log", "missing-records"], &[], &[Logs]),
        (&["replica-stuck"], &[Replicas, Logs], &[Logs]),
        (&["leader-unreachable"], &[Nodes, Quorum], &[ReporterReplicas, Links]),
        (&["offline", "under-min-isr"], &[Replicas, Logs], &[Partitions, Topics]),
        (&["under-replicated", "compaction-waits"], &[Replicas, Logs], &[]),
        (&["coordinator-failing", "transaction-markers-failing"], &[Partitions, Links, Quorum], &[]),
        (&["share-state-failing"], &[Topic("__share_group_state")], &[]),
        (&["store-catalog-unavailable"], &[Topic("__remote_log_metadata"), Quorum, Space], &[]),
        (&["history-stalled"], &[Topic("__vltava_history"), Quorum, Space, AnyBroker], &[]),
        (&["dead-letter-copy-failing"], &[Topics], &[]),
        (&["registry-failing"], &[Topics, Check], &[Check]),
        (&["worker-stalled", "table-writer-stalled"], &[Topics, Quorum], &[Reporters]),
        (&["table-stalled"], &[Reporters, Topics, BucketIfAwaited], &[]),
        (&["table-unmaintained"], &[BucketIfAwaited], &[]),
        (&["connector-failed"], &[Reporters], &[Connectors]),
        // It stays raised while the restarted task stalls.
        (&["task-failed"], &[Reporters, Connectors], &[Connectors]),
        (&["task-stalled"], &[Reporters, Connectors, Inputs], &[Connectors]),
        (&["task-degraded"], &[Reporters, Connectors, Inputs], &[]),
        (&["mirror-paused", "mirror-stalled"], &[], &[Mirrors]),
        (&["mirror-lag", "mirror-sync", "mirror-waiting"], &[Mirrors], &[]),
    ]
};

/// The parts of the cluster that `scope` selects for this finding. A scope without parts explains and breaks nothing.
fn parts(finding: &Finding, scope: Scope) -> Vec<Part<'_>> {
    let nodes = finding.nodes.iter().copied();
    let conditions = finding.conditions.iter();
    let subjects = finding.conditions.iter().map(|active: &Active| &active.subject);
    match scope {
        Scope::Quorum => vec![Part::Quorum],
        Scope::AnyBroker => vec![Part::AnyBroker],
        Scope::Nodes => nodes.map(Part::Node).collect(),
        Scope::Replicas => nodes.map(Part::Replicas).collect(),
        Scope::ReporterReplicas => {
            conditions.filter_map(|condition| condition.reporting_node).map(Part::Replicas).collect()
        }
        // If any condition names no broker, the scope has no parts, because broken links cannot explain the whole
        // finding.
        Scope::Links => {
            let links: Option<Vec<Part<'_>>> = subjects.map(|subject| subject.node.map(Part::Links)).collect();
            links.unwrap_or_default()
        }
        Scope::Space => nodes.map(Part::Space).collect(),
        Scope::Store => nodes.map(Part::Store).collect(),
        Scope::BucketIfAwaited if !awaits_store(finding) => Vec::new(),
        Scope::Bucket | Scope::BucketIfAwaited => vec![Part::Bucket],
        Scope::MetadataLogs => nodes.map(Part::MetadataLog).collect(),
        Scope::CommitsIfAllRun if !finding.nodes.is_empty() => Vec::new(),
        Scope::Commits | Scope::CommitsIfAllRun => vec![Part::Commits],
        Scope::Logs => finding.partitions.iter().map(Part::Log).collect(),
        Scope::Partitions => finding.partitions.iter().map(Part::Partition).collect(),
        Scope::Topics => {
            let of_partitions = finding.partitions.iter().map(|partition| &*partition.topic);
            subjects.filter_map(|subject| subject.topic.as_deref()).chain(of_partitions).map(Part::Topic).collect()
        }
        // The value `INPUT` names the topic for which a connector's task waits.
        Scope::Inputs => {
            let inputs: Option<Vec<Part<'_>>> =
                conditions.map(|condition| Some(Part::Topic(condition.values.get(INPUT)?))).collect();
            inputs.unwrap_or_default()
        }
        Scope::Topic(name) => vec![Part::Topic(name)],
        Scope::Reporters => conditions.map(|condition| Part::Reporter(&condition.reporter)).collect(),
        Scope::Connectors => subjects.filter_map(|subject| subject.connector.as_deref()).map(Part::Connector).collect(),
        Scope::Mirrors => subjects.filter_map(|subject| subject.mirror.as_deref()).map(Part::Mirror).collect(),
        Scope::Check => vec![Part::Check(finding.check)],
    }
}

/// Whether the finding has conditions, and a failed request to the object store is the cause of each.
fn awaits_store(finding: &Finding) -> bool {
    !finding.conditions.is_empty()
        && finding.conditions.iter().all(|condition| condition.values.contains_key(WAITS_FOR_STORE))
}

/// Puts each finding of a health check into exactly one problem. Errors come first, and otherwise the order stays.
pub fn group(findings: &[Finding]) -> Vec<Problem> {
    // For each finding, the index of the finding that is its root cause. Without one, that is its own index.
    let mut cause_of: Vec<usize> = (0..findings.len()).collect();
    // For each broken part, the cause behind it.
    let mut broken: BTreeMap<Part<'_>, usize> = BTreeMap::new();
    // Several causes can share an effect. It is listed only under the first, but its client impact counts for each.
    let mut impact_by_cause: Vec<(usize, ClientImpact)> = Vec::new();

    // The rules list causes before effects, so one pass is enough.
    for (checks, follows, breaks) in RULES {
        for (index, finding) in findings.iter().enumerate().filter(|(_, finding)| checks.contains(&finding.check)) {
            // The causes behind the first scope whose parts are all broken already, one for each part.
            let causes = follows.iter().find_map(|scope| {
                let causes: Option<Vec<usize>> =
                    parts(finding, *scope).iter().map(|part| broken.get(part).copied()).collect();
                causes.filter(|cause| !cause.is_empty())
            });
            let first_cause = causes.as_ref().map(|cause| cause[0]);
            impact_by_cause.extend(causes.into_iter().flatten().map(|cause| (cause, finding.clients)));
            cause_of[index] = first_cause.unwrap_or(index);

            // A finding that another one explains says nothing about the reports of other nodes, so it breaks no
            // shared scope.
            let scopes = breaks.iter().filter(|scope| !scope.is_shared() || first_cause.is_none());
            for part in scopes.flat_map(|scope| parts(finding, *scope)) {
                broken.entry(part).or_insert(cause_of[index]);
            }
        }
    }

    // Create one problem for each root cause. `positions` maps the cause's index to its place in `problems`.
    let mut problems: Vec<Problem> = Vec::new();
    let mut positions: BTreeMap<usize, usize> = BTreeMap::new();
    for (index, cause) in cause_of.into_iter().enumerate() {
        let position = *positions.entry(cause).or_insert_with(|| {
            let Finding { severity, clients, .. } = findings[cause];
            problems.push(Problem { cause, effects: Vec::new(), severity, clients });
            problems.len() - 1
        });
        let problem = &mut problems[position];
        // Both enums list the worst variant first, so `min` selects the worse one.
        problem.severity = problem.severity.min(findings[index].severity);
        problem.clients = problem.clients.min(findings[index].clients);
        if index != cause {
            problem.effects.push(index);
        }
    }

    for (cause, clients) in impact_by_cause {
        let problem = &mut problems[positions[&cause]];
        problem.clients = problem.clients.min(clients);
    }

    for problem in &mut problems {
        // `AffectedIf` has the text of the only case in which clients are affected. The cause's case includes those of
        // its effects, so it is the one to show, unless an effect affects clients unconditionally.
        if let own @ ClientImpact::AffectedIf(_) = findings[problem.cause].clients
            && problem.clients != ClientImpact::Affected
        {
            problem.clients = own;
        }
    }

    // This is the stable `sort_by_key` with less generated code. `Severity::Error` sorts first.
    problems.shared_sort_by_key(|problem| problem.severity);
    problems
}

impl Problem {
    /// The effects whose cause adds to that of the problem. A service sees only symptoms, so one of its parts may know
    /// more than another: a failed task has an error code, and its stall names the topic or the broker.
    pub fn effects_with_own_cause(&self, findings: &[Finding]) -> Vec<usize> {
        let cause = &findings[self.cause];
        // `table::kind` returns the check's row in the table of conditions, whose `source` says what detects it.
        if table::kind(cause.check).is_none_or(|kind| kind.source != Source::Service) {
            return Vec::new();
        }

        // `Finding::cause` is the text that describes the cause. Each distinct text is selected once.
        let mut known = BTreeSet::from([cause.cause.as_str()]);
        self.effects.iter().copied().filter(|index| known.insert(&findings[*index].cause)).collect()
    }

    /// The effects whose remedy offers a way to continue without the cause's repair. The remedy of any other effect
    /// assumes that it has a cause of its own, and could contradict the problem's.
    pub fn effects_with_own_remedy(&self, findings: &[Finding]) -> Vec<usize> {
        let cause = &findings[self.cause];
        // Each command of such a remedy needs the controller, so none works without a quorum.
        if cause.check == NO_QUORUM.name {
            return Vec::new();
        }

        let mut known: Vec<&str> = cause.commands().collect();
        let mut selected = Vec::new();
        for index in &self.effects {
            let effect = &findings[*index];
            // A stopgap is a way to continue before the cause is repaired. It is selected only if it adds a `vltava`
            // command that has not been shown.
            let has_stopgap = table::kind(effect.check).is_some_and(|kind| kind.has_stopgap);
            if has_stopgap && effect.commands().any(|command| !known.contains(&command)) {
                selected.push(*index);
                known.extend(effect.commands());
            }
        }
        selected
    }
}

/// Prints the problems among the findings of one node, and the checks of which it has only effects.
pub fn print(findings: &[Finding], page: &mut Page) {
    // For each check, the number of problems that it causes, and their worst severity and client impact.
    let mut causes: BTreeMap<&str, (usize, Severity, ClientImpact)> = BTreeMap::new();
    // Each pair is the check of an effect and the check of its cause.
    let mut effects: BTreeSet<(&str, &str)> = BTreeSet::new();
    for problem in group(findings) {
        let name = findings[problem.cause].check;
        let (count, severity, clients) = causes.entry(name).or_insert((0, problem.severity, problem.clients));
        *count += 1;
        *severity = problem.severity.min(*severity);
        *clients = problem.clients.min(*clients);
        effects.extend(problem.effects.iter().map(|index| (findings[*index].check, name)));
    }

    for (name, (count, severity, clients)) in &causes {
        let labels = [("name", *name), ("severity", severity.name()), ("clients", clients.name())];
        page.gauge("vltava_problem", &labels, *count as f64);
    }

    // The alert rules omit a check that is printed as an effect, so a check that also causes a problem is left out.
    for (name, cause) in effects.into_iter().filter(|(name, _)| !causes.contains_key(name)) {
        page.gauge("vltava_problem_effect", &[("name", name), ("cause", cause)], 1.0);
    }
}

/// Maps each finding that is an effect to the checks whose alerts cover it. The key is the finding's check and its
/// description, `Finding::problem`.
pub(crate) fn causes_by_problem(findings: &[Finding]) -> BTreeMap<(&str, &str), BTreeSet<&'static str>> {
    let mut causes: BTreeMap<(&str, &str), BTreeSet<&'static str>> = BTreeMap::new();
    for problem in group(findings) {
        for effect in problem.effects.iter().map(|index| &findings[*index]) {
            causes.entry((effect.check, &effect.problem)).or_default().insert(findings[problem.cause].check);
        }
    }

    // A service reports to one broker, which may not be the one that has noticed the outage. So a finding that waits
    // for the object store counts as covered by every check for an outage, even if this node has no such finding.
    let of_bucket = RULES.iter().filter(|(.., breaks)| breaks.contains(&Scope::Bucket));
    let of_bucket = of_bucket.flat_map(|(checks, ..)| checks.iter().copied());
    for finding in findings.iter().filter(|finding| awaits_store(finding)) {
        causes.entry((finding.check, &finding.problem)).or_default().extend(of_bucket.clone());
    }
    causes
}

/// The position in `RULES` and the rule of a check, if it has one.
fn rule_of(check: &str) -> Option<(usize, &'static Rule)> {
    RULES.iter().enumerate().find(|(_, (checks, ..))| checks.contains(&check))
}

/// Whether the reports of all nodes are one problem.
pub(crate) fn is_shared(check: &str) -> bool {
    rule_of(check).is_some_and(|(_, (_, follows, _))| follows.iter().any(|scope| scope.is_shared()))
}

/// The checks that explain this one although another node reports them, so that no single node can judge it.
pub(crate) fn causes_on_other_nodes(check: &str) -> Vec<&'static str> {
    let Some((position, (_, follows, _))) = rule_of(check) else { return Vec::new() };
    let is_elsewhere = |scope: &Scope| match scope {
        // Another node's report of a lost quorum or a store outage explains any check that follows from that scope.
        Scope::Quorum | Scope::Bucket => follows.contains(scope),
        // A leader sees that a replica is missing, and only the follower knows why.
        Scope::ReporterReplicas => check == UNDER_REPLICATED.name,
        _ => false,
    };
    let causes = RULES[..position].iter().filter(|(.., breaks)| breaks.iter().any(is_elsewhere));
    causes.flat_map(|(checks, ..)| checks.iter().copied()).collect()
}

/// Like `causes_on_other_nodes`, for causes that each explain only the partitions which they name. Only
/// `under-replicated` has such causes.
pub(crate) fn causes_in_single_logs(check: &str) -> Vec<&'static str> {
    let causes = RULES.iter().filter(|(.., breaks)| check == UNDER_REPLICATED.name && breaks.contains(&Scope::Logs));
    causes.flat_map(|(checks, ..)| checks.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_name_known_checks_once() {
        let checks: Vec<&str> = RULES.iter().flat_map(|(checks, ..)| checks.iter().copied()).collect();
        for (index, check) in checks.iter().enumerate() {
            assert!(table::kind(check).is_some() && !checks[..index].contains(check), "{check}");
        }
    }

    #[test]
    fn alert_of_a_shared_failure_yields_to_the_earlier_reports_of_any_node() {
        assert_eq!(causes_on_other_nodes("store-failing"), [""; 0]);
        assert_eq!(causes_on_other_nodes("backup-behind"), ["store-failing", "denied-store"]);
        assert_eq!(causes_on_other_nodes("coordinator-failing"), ["no-quorum"]);
        assert!(is_shared("denied-store") && !is_shared("full-disk"));
    }
}
