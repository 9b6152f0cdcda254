//! The problems of a health check. [`conditions::judgement`] has the rules, which the metrics and the alerts share.

pub use conditions::judgement::{Problem, group};
use conditions::table;

/// The page of the manual that handles a check: its runbook, or else its entry in the list of conditions.
pub fn runbook(check: &str) -> Option<String> {
    let entry = || table::kind(check).map(|kind| format!("reference/conditions.md#{}", kind.name));
    conditions::runbook(check).or_else(entry).map(|page| format!("docs/{page}"))
}

#[cfg(test)]
mod tests {
    use conditions::{ClientImpact, Listing};
    use runtime::Random;
    use types::NodeId;
    use vltava_client::{AdminError, ErrorCode};

    use super::*;
    use crate::Style;
    use crate::checks::{faults, quorum_findings};
    use crate::finding::Finding;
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
    fn slow_metadata_fsyncs_explain_failed_requests_and_a_long_election_but_no_stopped_voter() {
        let slow = [raised("slow-metadata-fsync", 1), raised("slow-metadata-fsync", 2)];
        let with_slow = |others: &[Finding]| outline(&[&slow, others].concat());
        let behind = |id: NodeId| Finding::error("voter-behind", "").nodes([id]);
        let no_quorum = Finding::error("no-quorum", "");

        let effects = [raised("controller-failing", 3), raised("stale-metadata", 2), behind(2), no_quorum.clone()];
        let expected =
            "slow-metadata-fsync slow-metadata-fsync controller-failing stale-metadata voter-behind no-quorum";
        assert_eq!(with_slow(&effects), [expected]);
        assert_eq!(with_slow(&[behind(3)]), ["voter-behind", "slow-metadata-fsync slow-metadata-fsync"]);
        assert_eq!(with_slow(&[no_quorum.nodes([3])]), ["no-quorum", "slow-metadata-fsync slow-metadata-fsync"]);
        assert_eq!(with_slow(&[raised("hung-disk", 1)]), ["hung-disk slow-metadata-fsync", "slow-metadata-fsync"]);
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
    fn failed_task_explains_the_stall_of_its_connector_but_no_other_failure() {
        let of_connector = |name: &str, connector: &str| {
            let mut finding = raised(name, 1);
            finding.conditions[0].subject.connector = Some(connector.to_owned());
            finding
        };
        let mut findings = vec![of_connector("task-stalled", "a"), of_connector("task-failed", "a")];
        findings.extend([of_connector("task-stalled", "b"), of_connector("task-failed", "c")]);
        let mut problems = outline(&findings);
        problems.sort();
        assert_eq!(problems, ["task-failed", "task-failed task-stalled", "task-stalled"]);
    }

    fn reported(conditions: Vec<conditions::Condition>) -> Vec<Finding> {
        let conditions = conditions.iter().map(|it| it.describe("a service", None, 1)).collect();
        crate::conditions::findings(Listing { conditions, ..Listing::default() })
    }

    #[test]
    fn outage_of_the_store_explains_only_the_tables_that_wait_for_it() {
        let stalled = |topic, waits| table::tables::TABLE_STALLED.because("").topic(topic).waiting_for_store(waits);
        let mut findings = vec![raised("store-failing", 1)];
        findings.extend(reported(vec![stalled("a", true), stalled("b", true), stalled("denied", false)]));
        assert_eq!(outline(&findings), ["store-failing table-stalled table-stalled", "table-stalled"]);
        assert_eq!(group(&findings)[0].clients, findings[0].clients);
    }

    #[test]
    fn dead_broker_explains_the_tasks_that_wait_for_its_topic() {
        use table::services::{TASK_DEGRADED, TASK_STALLED};
        let mut snapshot = Snapshot::example(3, &[(&[3], &[], 1)]);
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        let stalled = |connector, task| TASK_STALLED.because("").connector(connector).task(task);
        let mut findings = examine(&snapshot);
        findings.extend(reported(vec![
            stalled("query", 0).with("input", "t"),
            TASK_DEGRADED.because("").connector("query").key("run its steps on time"),
            // Its other task has a cause of its own.
            stalled("sink", 0).with("input", "t"),
            stalled("sink", 1),
        ]));
        assert_eq!(outline(&findings), ["broker-down offline task-degraded task-stalled", "task-stalled"]);
    }

    #[test]
    fn effect_keeps_a_remedy_that_adds_a_way_on() {
        let findings = [raised("store-failing", 1), raised("backup-behind", 1), raised("diskless-backlog", 1)];
        assert_eq!(group(&findings)[0].effects_with_own_remedy(&findings), [2]);
    }

    #[test]
    fn effect_offers_nothing_that_contradicts_its_problem() {
        let mut findings = vec![Finding::error("no-quorum", "").nodes([2, 3]), raised("store-catalog-unavailable", 1)];
        findings.extend([raised("leader-unreachable", 2), raised("coordinator-failing", 1)]);
        assert_eq!(group(&findings)[0].effects.len(), 3);
        assert_eq!(group(&findings)[0].effects_with_own_remedy(&findings), [0; 0]);

        let findings = [raised("full-disk", 1), raised("store-catalog-unavailable", 1)];
        assert_eq!(outline(&findings), ["full-disk store-catalog-unavailable"]);
        assert_eq!(group(&findings)[0].effects_with_own_remedy(&findings), [0; 0]);
    }

    #[test]
    fn outage_of_the_store_is_one_problem_whatever_each_broker_has_noticed() {
        let findings = [raised("store-failing", 1), raised("denied-store", 2), raised("backup-behind", 3)];
        assert_eq!(outline(&findings), ["store-failing denied-store backup-behind"]);
    }

    #[test]
    fn clients_are_affected_by_a_dead_broker_only_through_its_effects() {
        let mut snapshot = Snapshot::example(3, &[(ALL, &[1, 2], 2)]);
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        assert_eq!(group(&examine(&snapshot))[0].clients, ClientImpact::Unaffected);
        snapshot.partitions.extend(Snapshot::example(3, &[(&[3], &[], 1)]).partitions);
        assert_eq!(group(&examine(&snapshot))[0].clients, ClientImpact::Affected);
    }

    #[test]
    fn clients_are_affected_by_each_cause_of_a_shared_effect() {
        let mut snapshot = Snapshot::example(3, &[(ALL, &[1], 2)]);
        for id in [2, 3] {
            snapshot.brokers.get_mut(&id).unwrap().liveness = Liveness::Fenced;
        }
        let clients: Vec<ClientImpact> = group(&examine(&snapshot)).iter().map(|it| it.clients).collect();
        assert_eq!(clients, [ClientImpact::Affected; 2]);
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

    #[test]
    fn effect_of_a_service_keeps_a_cause_that_adds_something() {
        use table::services::{TASK_FAILED, TASK_STALLED, WORKER_STALLED};
        let stall = TASK_STALLED.because("the topic t does not exist").connector("db");
        for cause in [TASK_FAILED.because("an error code").connector("db"), WORKER_STALLED.because("no response")] {
            let findings = reported(vec![cause, stall.clone()]);
            let [problem] = &group(&findings)[..] else { panic!("{findings:?}") };
            let [effect] = problem.effects_with_own_cause(&findings)[..] else { panic!("{findings:?}") };
            assert_eq!(findings[effect].cause, stall.cause);
        }

        // One repeats its problem's cause, and the other follows from a broker's own finding.
        let repeated = [raised("worker-stalled", 1), raised("task-stalled", 1)];
        let of_quorum = [Finding::error("no-quorum", ""), raised("worker-stalled", 1)];
        for findings in [repeated, of_quorum] {
            assert_eq!(group(&findings)[0].effects_with_own_cause(&findings), [0; 0]);
        }
    }

    #[test]
    fn failed_reads_and_writes_of_all_registries_are_one_problem() {
        let failing = |url: &str, key: &str| {
            table::services::REGISTRY_FAILING.because("").topic("_schemas").key(key).describe(url, None, 1)
        };
        let conditions = vec![failing("a", "read"), failing("a", "write"), failing("b", "read"), failing("b", "write")];
        let findings = crate::conditions::findings(Listing { conditions, ..Listing::default() });
        assert_eq!((findings.len(), group(&findings).len()), (4, 1));
    }

    #[test]
    fn unreachable_leader_explains_only_the_markers_that_wait_for_it() {
        let markers = |topic| table::queues::TRANSACTION_MARKERS_FAILING.because("").partition(topic, 0);
        let unreachable = table::logs::LEADER_UNREACHABLE.because("").node(3);
        let findings = reported(vec![unreachable, markers("a").node(3), markers("b").node(1), markers("c")]);
        let expected = [
            "leader-unreachable transaction-markers-failing",
            "transaction-markers-failing",
            "transaction-markers-failing",
        ];
        assert_eq!(outline(&findings), expected);
        assert_eq!(group(&findings)[0].clients, ClientImpact::Affected);
    }
}
