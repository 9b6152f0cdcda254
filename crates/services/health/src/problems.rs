//! Groups findings by their cause, so that one dead node is one problem.
//!
//! A finding says that some parts of the cluster are broken, and it may follow from other broken parts. It is an effect
//! if earlier findings have broken *all* parts that it follows from. So partitions that lack a replica on a dead broker
//! and another on a running one remain a problem of their own.

use std::collections::BTreeMap;

use conditions::{Active, table};
use types::{NodeId, SharedSort, TopicPartition};

use crate::finding::{Finding, Severity};

/// One cause with its effects. The numbers are indexes into the findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The finding that no other explains.
    pub cause: usize,
    /// The findings that follow from it, directly or through each other.
    pub effects: Vec<usize>,
    /// The worst severity of the cause and the effects.
    pub severity: Severity,
}

/// Which parts of a finding a rule means.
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
    /// The free disk space of its nodes.
    Space,
    /// The access of its nodes to the object store.
    Store,
    /// A replica of each of its partitions.
    Logs,
    /// The availability of its partitions.
    Partitions,
    /// The availability of its topics.
    Topics,
    /// The availability of this topic.
    Topic(&'static str),
    /// The processes that report it.
    Reporters,
    Connectors,
    Mirrors,
    /// Its check. Each node reports the failure of something shared, and the first report stands for all.
    Check,
}

/// Something that can be broken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Quorum,
    AnyBroker,
    Node(NodeId),
    Replicas(NodeId),
    Space(NodeId),
    Store(NodeId),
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
        // Its nodes are the voters that are down. They have one remedy, which differs from that of a single node.
        (&["no-quorum"], &[], &[Quorum, Nodes]),
        (&["hung-disk"], &[], &[Nodes, Replicas]),
        (&["stale-metadata"], &[Nodes, Quorum], &[Nodes, Replicas]),
        (&["broker-down", "broker-unreachable"], &[Nodes], &[Nodes, Replicas, AnyBroker]),
        (&["controller-failing"], &[Quorum, Nodes, Check], &[Check]),
        (&["internal-topic-missing"], &[AnyBroker, Quorum], &[]),
        (&["disk-failed"], &[], &[Replicas]),
        (&["full-disk"], &[], &[Replicas, Space]),
        (&["disk-full"], &[Space], &[Replicas]),
        (&["disk-low", "compaction-failed"], &[Space], &[]),
        (&["voter-behind"], &[Nodes, Space], &[]),
        (&["store-wrong-url", "store-foreign", "store-taken", "store-lost"], &[Check], &[Store, Check]),
        (&["store-failing"], &[Store, Check], &[Store, Check]),
        (&["denied-store"], &[Store, Check], &[Store, Check]),
        (&["tiering-stalled", "diskless-backlog", "backup-behind", "store-cleanup-failing"], &[Store], &[]),
        (&["rebuild-stalled"], &[Store], &[Logs]),
        (&["corrupt-log", "missing-records"], &[], &[Logs]),
        (&["replica-stuck"], &[Replicas, Logs], &[Logs]),
        (&["leader-unreachable"], &[Nodes], &[ReporterReplicas]),
        (&["offline", "under-min-isr"], &[Replicas, Logs], &[Partitions, Topics]),
        (&["under-replicated", "compaction-waits"], &[Replicas, Logs], &[]),
        (&["coordinator-failing", "transaction-markers-failing"], &[Partitions, Quorum], &[]),
        (&["share-state-failing"], &[Topic("__share_group_state")], &[]),
        (&["store-catalog-unavailable"], &[Topic("__remote_log_metadata"), Quorum], &[]),
        (&["dead-letter-copy-failing", "registry-failing"], &[Topics], &[]),
        (&["worker-stalled", "table-writer-stalled"], &[Topics, Quorum], &[Reporters]),
        (&["table-stalled"], &[Reporters, Topics], &[]),
        (&["connector-failed"], &[Reporters], &[Connectors]),
        (&["task-failed", "task-stalled", "task-degraded"], &[Reporters, Connectors], &[]),
        (&["mirror-paused", "mirror-stalled"], &[], &[Mirrors]),
        (&["mirror-lag", "mirror-sync", "mirror-waiting"], &[Mirrors], &[]),
    ]
};

fn parts(finding: &Finding, scope: Scope) -> Vec<Part<'_>> {
    let nodes = finding.nodes.iter().copied();
    let conditions = finding.conditions.iter();
    let subjects = finding.conditions.iter().map(|it: &Active| &it.subject);
    match scope {
        Scope::Quorum => vec![Part::Quorum],
        Scope::AnyBroker => vec![Part::AnyBroker],
        Scope::Nodes => nodes.map(Part::Node).collect(),
        Scope::Replicas => nodes.map(Part::Replicas).collect(),
        Scope::ReporterReplicas => conditions.filter_map(|it| it.reporting_node).map(Part::Replicas).collect(),
        Scope::Space => nodes.map(Part::Space).collect(),
        Scope::Store => nodes.map(Part::Store).collect(),
        Scope::Logs => finding.partitions.iter().map(Part::Log).collect(),
        Scope::Partitions => finding.partitions.iter().map(Part::Partition).collect(),
        Scope::Topics => {
            let of_partitions = finding.partitions.iter().map(|it| &*it.topic);
            subjects.filter_map(|it| it.topic.as_deref()).chain(of_partitions).map(Part::Topic).collect()
        }
        Scope::Topic(name) => vec![Part::Topic(name)],
        Scope::Reporters => conditions.map(|it| Part::Reporter(&it.reporter)).collect(),
        Scope::Connectors => subjects.filter_map(|it| it.connector.as_deref()).map(Part::Connector).collect(),
        Scope::Mirrors => subjects.filter_map(|it| it.mirror.as_deref()).map(Part::Mirror).collect(),
        Scope::Check => vec![Part::Check(finding.check)],
    }
}

/// Puts each finding of a health check into exactly one problem. Errors come first, and otherwise the order stays.
pub fn group(findings: &[Finding]) -> Vec<Problem> {
    let mut cause_of: Vec<usize> = (0..findings.len()).collect();
    // For each broken part, the cause behind it.
    let mut broken: BTreeMap<Part<'_>, usize> = BTreeMap::new();
    for (checks, follows, breaks) in RULES {
        for (index, finding) in findings.iter().enumerate().filter(|(_, it)| checks.contains(&it.check)) {
            let explained = follows.iter().find_map(|scope| {
                let causes: Option<Vec<usize>> =
                    parts(finding, *scope).iter().map(|part| broken.get(part).copied()).collect();
                causes?.first().copied()
            });
            cause_of[index] = explained.unwrap_or(index);

            // A report with a cause of its own says nothing about the reports of other nodes.
            let scopes = breaks.iter().filter(|scope| **scope != Scope::Check || explained.is_none());
            for part in scopes.flat_map(|scope| parts(finding, *scope)) {
                broken.entry(part).or_insert(cause_of[index]);
            }
        }
    }

    let mut problems: Vec<Problem> = Vec::new();
    let mut positions: BTreeMap<usize, usize> = BTreeMap::new();
    for (index, cause) in cause_of.into_iter().enumerate() {
        let position = *positions.entry(cause).or_insert_with(|| {
            problems.push(Problem { cause, effects: Vec::new(), severity: findings[cause].severity });
            problems.len() - 1
        });
        let problem = &mut problems[position];
        problem.severity = problem.severity.min(findings[index].severity);
        problem.effects.extend((index != cause).then_some(index));
    }
    problems.shared_sort_by_key(|it| it.severity);
    problems
}

impl Problem {
    /// The effects whose remedy has a command that no remedy before it has, such as a way to continue without the
    /// cause's repair. The others only repeat the cause's remedy.
    pub fn effects_with_own_remedy(&self, findings: &[Finding]) -> Vec<usize> {
        let mut known: Vec<&str> = findings[self.cause].commands().collect();
        let mut selected = Vec::new();
        for index in &self.effects {
            let commands = findings[*index].commands().filter(|it| changes_something(it));
            let new: Vec<&str> = commands.filter(|it| !known.contains(it)).collect();
            selected.extend((!new.is_empty()).then_some(*index));
            known.extend(new);
        }
        selected
    }
}

fn changes_something(command: &str) -> bool {
    !command.split(' ').any(|word| ["health", "describe", "list", "status", "check"].contains(&word))
}

/// The page of the manual that handles a check: its runbook, or else its entry in the list of conditions.
pub fn runbook(check: &str) -> Option<String> {
    let entry = || table::kind(check).map(|kind| format!("reference/conditions.md#{}", kind.name));
    conditions::runbook(check).or_else(entry).map(|page| format!("docs/{page}"))
}

#[cfg(test)]
mod tests {
    use conditions::Listing;
    use runtime::Random;
    use vltava_client::{AdminError, ErrorCode};

    use super::*;
    use crate::Style;
    use crate::checks::{faults, quorum_findings};
    use crate::snapshot::{Liveness, Snapshot};
    use crate::voters::Voters;

    const ALL: &[NodeId] = &[1, 2, 3];
    const STYLE: Style = Style { error: AdminError::to_string, size: |it| it.to_string(), progress: |_, _, _| () };

    /// Each problem as its checks, the cause first.
    fn outline(findings: &[Finding]) -> Vec<String> {
        let line = |problem: Problem| {
            let indexes = std::iter::once(problem.cause).chain(problem.effects);
            indexes.map(|index| findings[index].check).collect::<Vec<_>>().join(" ")
        };
        group(findings).into_iter().map(line).collect()
    }

    fn examine(snapshot: &Snapshot) -> Vec<Finding> {
        [quorum_findings(snapshot), faults(snapshot, STYLE)].concat()
    }

    fn raised(name: &str, node: NodeId) -> Finding {
        let kind = table::kind(name).expect("a condition");
        let active = kind.because("a cause").describe(&format!("broker {node}"), Some(node), 1);
        crate::conditions::findings(Listing { conditions: vec![active], ..Listing::default() }).remove(0)
    }

    #[test]
    fn dead_node_is_one_problem_and_a_lagging_replica_elsewhere_is_another() {
        let mut snapshot = Snapshot::example(3, &[(ALL, &[1, 2], 2), (&[3], &[], 1)]);
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        snapshot.voters = Some(Voters::example(&[true, true, false]));
        assert_eq!(outline(&examine(&snapshot)), ["broker-down voter-behind offline under-replicated"]);

        snapshot.partitions.extend(Snapshot::example(3, &[(&[1, 2], &[1], 2)]).partitions);
        let expected = ["broker-down voter-behind offline under-replicated", "under-min-isr"];
        assert_eq!(outline(&examine(&snapshot)), expected);
    }

    #[test]
    fn failed_disk_explains_only_the_replicas_of_its_broker() {
        let mut snapshot = Snapshot::example(3, &[(ALL, &[1, 3], 2)]);
        let failed = AdminError::Refused { code: ErrorCode::KafkaStorageError, message: None };
        snapshot.brokers.get_mut(&2).unwrap().directories.insert("/a".to_owned(), Err(failed));
        assert_eq!(outline(&examine(&snapshot)), ["disk-failed under-replicated"]);
        snapshot.partitions[0].isr = vec![1, 2];
        assert_eq!(outline(&examine(&snapshot)), ["disk-failed", "under-replicated"]);
    }

    #[test]
    fn lost_quorum_includes_its_dead_voters_but_no_other_broker() {
        let down = |id: NodeId| Finding::error("broker-down", "").nodes([id]);
        let findings = [down(2), down(3), down(7), Finding::error("no-quorum", "").nodes([2, 3])];
        assert_eq!(outline(&findings), ["no-quorum broker-down broker-down", "broker-down"]);
    }

    #[test]
    fn lost_quorum_explains_the_unavailable_catalog() {
        let findings = [raised("store-catalog-unavailable", 1), Finding::error("no-quorum", "").nodes([2, 3])];
        assert_eq!(outline(&findings), ["no-quorum store-catalog-unavailable"]);
    }

    #[test]
    fn store_that_fails_for_all_brokers_is_one_problem_and_a_wrong_url_explains_only_its_broker() {
        let names = ["backup-behind", "store-failing"];
        let outage: Vec<Finding> = names.iter().flat_map(|name| [1, 2].map(|id| raised(name, id))).collect();
        assert_eq!(outline(&outage), ["store-failing backup-behind backup-behind store-failing"]);

        let findings = [raised("store-wrong-url", 1), raised("store-failing", 1), raised("store-failing", 2)];
        assert_eq!(outline(&findings), ["store-wrong-url store-failing", "store-failing"]);
    }

    #[test]
    fn stalled_worker_explains_only_its_own_tasks() {
        let findings = [raised("task-stalled", 1), raised("task-stalled", 2), raised("worker-stalled", 1)];
        assert_eq!(outline(&findings), ["worker-stalled task-stalled", "task-stalled"]);
    }

    #[test]
    fn effect_keeps_a_remedy_that_adds_a_way_on() {
        let findings = [raised("store-failing", 1), raised("backup-behind", 1), raised("diskless-backlog", 1)];
        assert_eq!(group(&findings)[0].effects_with_own_remedy(&findings), [2]);
    }

    #[test]
    fn rules_name_known_checks_once() {
        let checks: Vec<&str> = RULES.iter().flat_map(|(checks, ..)| checks.iter().copied()).collect();
        for (index, check) in checks.iter().enumerate() {
            assert!(runbook(check).is_some() && !checks[..index].contains(check), "{check}");
        }
    }

    #[test]
    fn every_generated_finding_appears_exactly_once() {
        let names: Vec<&str> = table::all().map(|kind| kind.name).collect();
        for seed in 0..500 {
            let random = Random::seeded(seed);
            let below = |limit: usize| (random.next_u64() % limit as u64) as usize;
            let isrs: Vec<Vec<NodeId>> =
                (0..4).map(|_| ALL.iter().copied().filter(|_| below(4) > 0).collect()).collect();
            let rows: Vec<(&[NodeId], &[NodeId], usize)> = isrs.iter().map(|isr| (ALL, &isr[..], 2)).collect();
            let mut snapshot = Snapshot::example(3, &rows);
            snapshot.voters = Some(Voters::example(&[true, below(3) > 0, below(3) > 0]));
            for id in ALL {
                match below(4) {
                    0 => snapshot.brokers.get_mut(id).unwrap().liveness = Liveness::Fenced,
                    1 => snapshot.add_disk(*id, "/a", below(12) as u64),
                    _ => {}
                }
            }
            let mut findings = examine(&snapshot);
            findings.extend((0..below(12)).map(|_| raised(names[below(names.len())], ALL[below(3)])));

            let problems = group(&findings);
            let mut seen = Vec::new();
            for problem in &problems {
                let members = [&[problem.cause][..], &problem.effects[..]].concat();
                assert_eq!(members.iter().map(|it| findings[*it].severity).min(), Some(problem.severity));
                seen.extend(members);
            }
            seen.sort_unstable();
            assert_eq!(seen, Vec::from_iter(0..findings.len()), "seed {seed}");
            assert!(problems.is_sorted_by_key(|it| it.severity), "seed {seed}");
        }
    }
}
