//! Elections that compare the replicas' logs.

use internal_records::MetadataRecord;
use metadata::MetadataVersion;
use metadata::controller::Completeness::{Complete, Doubtful, Intact, JustStarted};
use metadata::controller::*;
use metadata::image::{ConfigResource, LeaderRecoveryState};
use types::NodeId;

use crate::support::*;

/// Three brokers that report their logs, and one partition.
fn cluster(min_in_sync: &str) -> Cluster {
    cluster_with(&[1, 2, 3], min_in_sync)
}

fn cluster_with(replicas: &[NodeId], min_in_sync: &str) -> Cluster {
    let mut cluster = with_topic(Cluster::empty(MetadataVersion::LATEST), replicas);
    set_min_in_sync(&mut cluster, min_in_sync);
    cluster
}

fn with_topic(mut cluster: Cluster, replicas: &[NodeId]) -> Cluster {
    for broker in 1..=3 {
        let mut registration = cluster.registration(broker, 0);
        registration.features.push(LogReport::feature());
        cluster.ask(Command::RegisterBroker(registration));
        cluster.heartbeat(broker);
    }
    cluster.create_assigned("t", &[replicas]);
    cluster
}

/// `log` is the last epoch, its start, the high watermark and the end offset.
fn report(cluster: &mut Cluster, broker: NodeId, completeness: Completeness, log: [i64; 4], covered: &[NodeId]) {
    let mut report = report_of(cluster, completeness, log);
    report.covered = covered.iter().map(|id| (*id, cluster.epoch(*id))).collect();
    cluster.ask(Command::HeartbeatWithLogs(cluster.heartbeat_of(broker), report));
}

fn report_of(cluster: &Cluster, completeness: Completeness, log: [i64; 4]) -> LogReport {
    let log = ReportedLog {
        leader_epoch: cluster.partition("t", 0).leader_epoch,
        last_epoch: log[0] as i32,
        last_epoch_start: log[1],
        high_watermark: log[2],
        start_offset: 0,
        end_offset: log[3],
        completeness,
    };
    let mut report = LogReport::default();
    report.logs.insert((cluster.image().topic_id("t").expect("the topic exists"), 0), log);
    report
}

/// Leaves brokers 2 and 3 eligible.
fn after_outage() -> Cluster {
    let mut cluster = cluster("2");
    (1..=3).for_each(|broker| drop(cluster.fence(broker)));
    assert_eq!(cluster.told("t", 0), "leader -1 isr [] elr [2, 3]");
    cluster
}

#[test]
fn replicas_that_failed_together_stay_eligible_only_until_a_leader_can_commit() {
    let mut cluster = cluster("1");
    cluster.pass(10_000);
    assert_eq!(cluster.told("t", 0), "leader -1 isr [] elr [1, 2, 3]");
    report(&mut cluster, 2, Complete, [0, 0, 10, 10], &[]);
    assert_eq!(cluster.told("t", 0), "leader 2 isr [2] elr []");
}

#[test]
fn a_later_epoch_does_not_replace_records_that_may_be_committed() {
    for (completeness, high_watermark, leader) in [(Intact, 10, 2), (Doubtful, 11, 2), (Doubtful, 10, -1)] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, Doubtful, [1, 10, 10, 12], &[]);
        report(&mut cluster, 3, Doubtful, [0, 0, 5, 5], &[]);
        report(&mut cluster, 2, completeness, [0, 0, high_watermark, 11], &[]);
        assert_eq!(cluster.partition("t", 0).leader, leader, "{completeness:?} {high_watermark}");
    }
}

#[test]
fn a_later_epoch_wins_if_it_is_the_last_or_committed_or_continues_the_other_logs() {
    for log in [[2, 10, 10, 12], [1, 10, 11, 12], [1, 11, 10, 12]] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, Doubtful, log, &[]);
        report(&mut cluster, 3, Doubtful, [0, 0, 5, 5], &[]);
        report(&mut cluster, 2, Doubtful, [0, 0, 10, 11], &[]);
        assert_eq!(cluster.partition("t", 0).leader, 1, "{log:?}");
    }
}

#[test]
fn one_intact_log_of_three_waits_for_a_second_one() {
    let mut cluster = after_outage();
    report(&mut cluster, 3, Intact, [0, 0, 5, 5], &[]);
    assert_eq!(cluster.partition("t", 0).leader, -1);
    report(&mut cluster, 2, Doubtful, [0, 0, 5, 9], &[]);
    assert_eq!(cluster.partition("t", 0).leader, 2);
}

#[test]
fn an_absent_replica_is_awaited_unless_all_others_have_covered_it() {
    for (covered, leader) in [(&[][..], -1), (&[1], 2)] {
        let mut cluster = after_outage();
        report(&mut cluster, 2, Doubtful, [0, 0, 10, 10], &[1]);
        report(&mut cluster, 3, Doubtful, [0, 0, 5, 5], covered);
        assert_eq!(cluster.partition("t", 0).leader, leader);
    }
}

#[test]
fn a_later_epoch_without_committed_records_loses_to_the_last_leader() {
    for (high_watermark, leader) in [(0, 3), (12, 1)] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, Doubtful, [1, 10, high_watermark, 13], &[]);
        report(&mut cluster, 2, Doubtful, [0, 0, 0, 5], &[]);
        report(&mut cluster, 3, Doubtful, [0, 0, 0, 11], &[]);
        assert_eq!(cluster.partition("t", 0).leader, leader);
    }
}

#[test]
fn one_intact_log_does_not_outweigh_an_unreadable_one() {
    for (second, leader) in [(Doubtful, -1), (Intact, 2)] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, second, [0, 0, 5, 5], &[]);
        report(&mut cluster, 3, Completeness::Unreadable, [-1, 0, 0, 0], &[]);
        report(&mut cluster, 2, Intact, [0, 0, 8, 8], &[]);
        assert_eq!(cluster.partition("t", 0).leader, leader);
    }
}

#[test]
fn a_partial_copy_takes_part_only_in_an_unclean_election() {
    for (is_unclean, leader) in [("false", -1), ("true", 1)] {
        let mut cluster = after_outage();
        cluster.set_config(ConfigResource::topic("t"), "unclean.leader.election.enable", Some(is_unclean)).unwrap();
        report(&mut cluster, 1, Completeness::Partial, [0, 0, 7, 7], &[]);
        (2..=3).for_each(|broker| report(&mut cluster, broker, Doubtful, [-1, 0, 0, 0], &[]));
        assert_eq!(cluster.partition("t", 0).leader, leader);
    }
}

#[test]
fn snapshots_do_not_outvote_an_unreadable_log_that_has_committed_more() {
    for (high_watermark, leader) in [(8, 2), (17, -1)] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, Completeness::Unreadable, [0, 0, high_watermark, 17], &[]);
        (2..=3).for_each(|broker| report(&mut cluster, broker, Intact, [0, 0, 8, 8], &[]));
        assert_eq!(cluster.partition("t", 0).leader, leader);
    }
}

#[test]
fn new_replica_is_not_elected_when_the_only_log_was_lost_and_its_disk_replaced() {
    let mut cluster = cluster_with(&[1], "2");
    let topic_id = cluster.image().topic_id("t").unwrap();
    cluster.reassign("t", 0, Some(&[2])).unwrap();
    let topics = vec![TopicAssignment { topic_id, partitions: vec![0] }];
    let directories = vec![DirectoryAssignment { directory: types::Uuid::DIRECTORY_LOST, topics }];
    let lost = AssignReplicasToDirs { broker_id: 1, broker_epoch: cluster.epoch(1), directories };
    cluster.ask(Command::AssignReplicasToDirs(lost));

    (1..=2).for_each(|broker| report(&mut cluster, broker, Doubtful, [-1, 0, 0, 0], &[]));
    assert_eq!(cluster.partition("t", 0).leader, -1);
    cluster.elect(ElectionType::Unclean, "t", 0).unwrap();
    assert_eq!(cluster.partition("t", 0).leader, 2);
}

/// The leader and the sets, and whether the election was unclean.
fn outcome(cluster: &Cluster) -> (String, bool) {
    (cluster.told("t", 0), cluster.partition("t", 0).leader_recovery_state == LeaderRecoveryState::Recovering)
}

#[test]
fn a_log_that_continues_an_eligible_one_is_elected_cleanly_only_if_both_are_intact() {
    for (longest, eligible, high_watermark, is_unclean) in [
        (JustStarted, JustStarted, 10, false),
        (Complete, Intact, 10, false),
        (Doubtful, Intact, 10, true),
        (Intact, Doubtful, 10, true),
        (Doubtful, Doubtful, 10, true),
        // The eligible logs lack a committed record, so they are old snapshots.
        (Intact, Intact, 11, true),
    ] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, longest, [0, 0, high_watermark, 12], &[]);
        (2..=3).for_each(|broker| report(&mut cluster, broker, eligible, [0, 0, 10, 10], &[]));
        let (sets, was_unclean) = outcome(&cluster);
        assert!(sets.starts_with("leader 1 isr [1]"), "{sets}");
        assert_eq!(was_unclean, is_unclean, "{longest:?} {eligible:?} {high_watermark}");
    }
}

#[test]
fn an_eligible_log_wins_against_an_equal_one_or_an_uncommitted_epoch_if_all_are_intact() {
    for log in [[0, 0, 10, 10], [1, 10, 10, 12]] {
        let mut cluster = after_outage();
        report(&mut cluster, 1, JustStarted, log, &[]);
        (2..=3).for_each(|broker| report(&mut cluster, broker, JustStarted, [0, 0, 10, 10], &[]));
        assert_eq!(outcome(&cluster), ("leader 2 isr [2] elr [3]".to_owned(), false), "{log:?}");
    }
}

#[test]
fn brokers_that_have_just_started_wait_for_the_last_replica() {
    let mut cluster = after_outage();
    (2..=3).for_each(|broker| report(&mut cluster, broker, JustStarted, [0, 0, 10, 10], &[]));
    assert_eq!(cluster.partition("t", 0).leader, -1);
}

#[test]
fn a_longer_log_that_has_missed_a_deletion_is_elected_uncleanly() {
    let mut cluster = after_outage();
    report(&mut cluster, 1, Intact, [0, 0, 10, 12], &[]);
    for broker in 2..=3 {
        let mut report = report_of(&cluster, Intact, [0, 0, 10, 10]);
        for (key, log) in &mut report.logs {
            log.start_offset = 5;
            report.deletions.insert(*key, 0);
        }
        cluster.ask(Command::HeartbeatWithLogs(cluster.heartbeat_of(broker), report));
    }
    assert_eq!(outcome(&cluster), ("leader 1 isr [1] elr []".to_owned(), true));
}

fn set_min_in_sync(cluster: &mut Cluster, value: &str) {
    cluster.set_config(ConfigResource::topic("t"), "min.insync.replicas", Some(value)).expect("a valid value");
}

fn set_elr_level(cluster: &mut Cluster, level: i16) {
    let upgrade_type = if level > 0 { UpgradeType::Upgrade } else { UpgradeType::SafeDowngrade };
    let feature = metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION.into();
    let updates = vec![FeatureUpdate { feature, level, upgrade_type }];
    let answer =
        cluster.ask(Command::UpdateFeatures(UpdateFeatures { updates, validate_only: false, voters: Vec::new() }));
    assert_eq!(answer, Answer::UpdateFeatures(Ok(())));
}

/// Registers another process of a fenced broker after an unclean shutdown.
fn restart(cluster: &mut Cluster, broker: NodeId, has_new_disk: bool) {
    cluster.pass(10_000);
    let mut registration = cluster.registration(broker, 1);
    registration.features.push(LogReport::feature());
    if has_new_disk {
        registration.log_dirs = vec![directory(broker, 7)];
    }
    let answer = cluster.ask(Command::RegisterBroker(registration));
    assert!(matches!(answer, Answer::RegisterBroker(Ok(_))), "{answer:?}");
}

/// The leader after broker 1 has returned with a new disk, and the others with logs that may have lost records.
fn leader_without_first_disk(mut cluster: Cluster) -> NodeId {
    cluster.fail_over();
    restart(&mut cluster, 1, true);
    report(&mut cluster, 1, Doubtful, [-1, 0, 0, 0], &[]);
    (2..=3).for_each(|broker| report(&mut cluster, broker, Doubtful, [0, 0, 5, 5], &[]));
    cluster.partition("t", 0).leader
}

/// Broker 1 leads alone. Broker 2 was the last to leave the ISR.
fn with_lone_leader(min_in_sync: &str) -> Cluster {
    let mut cluster = cluster(min_in_sync);
    assign_first_directory(&mut cluster);
    [3, 2].into_iter().for_each(|broker| drop(cluster.fence(broker)));
    cluster
}

/// Broker 1 has two directories, so the controller has assigned none.
fn assign_first_directory(cluster: &mut Cluster) {
    let topics =
        vec![TopicAssignment { topic_id: cluster.image().topic_id("t").expect("the topic"), partitions: vec![0] }];
    let directories = vec![DirectoryAssignment { directory: directory(1, 0), topics }];
    let assignment = AssignReplicasToDirs { broker_id: 1, broker_epoch: cluster.epoch(1), directories };
    cluster.ask(Command::AssignReplicasToDirs(assignment));
}

#[test]
fn election_waits_for_a_disk_that_could_commit_alone_whatever_the_setting_is_now() {
    for (values, leader) in [(&["1", "2"][..], -1), (&["2", "1", "2"], -1), (&["2", "3"], 2), (&["2"], 2)] {
        for has_elr in [true, false] {
            let mut cluster = with_lone_leader(values[0]);
            set_elr_level(&mut cluster, has_elr.into());
            values.iter().for_each(|value| set_min_in_sync(&mut cluster, value));
            cluster.fence(1);
            restart(&mut cluster, 2, false);
            assert_eq!(leader_without_first_disk(cluster), leader, "{values:?} {has_elr}");
        }
    }
}

#[test]
fn replica_that_fetches_to_a_new_disk_is_no_holder() {
    let mut cluster = with_lone_leader("2");
    let mut registration = cluster.registration(2, 1);
    registration.features.push(LogReport::feature());
    cluster.ask(Command::RegisterBroker(registration.clone()));
    assert_eq!(cluster.partition("t", 0).ineligible_holders, [2]);

    registration.log_dirs = vec![directory(2, 7)];
    cluster.ask(Command::RegisterBroker(registration));
    assert!(cluster.partition("t", 0).ineligible_holders.is_empty());
}

#[test]
fn unregistering_the_only_holder_elects_no_other_replica() {
    let mut cluster = with_lone_leader("1");
    cluster.ask(Command::UnregisterBroker(1));
    (2..=3).for_each(|broker| report(&mut cluster, broker, Doubtful, [0, 0, 5, 5], &[]));
    assert_eq!(cluster.partition("t", 0).leader, -1);
    cluster.elect(ElectionType::Unclean, "t", 0).unwrap();
    assert_eq!(cluster.partition("t", 0).leader, 2);
}

#[test]
fn partition_without_a_leader_keeps_its_eligible_replicas() {
    let mut cluster = after_outage();
    for value in ["3", "1"] {
        set_min_in_sync(&mut cluster, value);
        assert_eq!(cluster.told("t", 0), "leader -1 isr [] elr [2, 3]");
    }
}

#[test]
fn replica_does_not_stay_eligible_while_the_feature_is_off() {
    let mut cluster = with_lone_leader("2");
    set_elr_level(&mut cluster, 0);
    set_min_in_sync(&mut cluster, "1");
    set_elr_level(&mut cluster, 1);
    cluster.fence(1);
    assert_eq!(cluster.told("t", 0), "leader -1 isr [] elr [1]");
}

#[test]
fn cancellation_without_a_leader_removes_no_holder() {
    let mut cluster = cluster_with(&[1], "2");
    cluster.reassign("t", 0, Some(&[2, 3])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    (1..=2).for_each(|broker| drop(cluster.fence(broker)));
    assert_eq!(code(cluster.reassign("t", 0, None)), types::ErrorCode::InvalidReplicaAssignment);
}

/// All brokers have lost power at once, and leader 1 has returned without its disk.
fn after_power_failure(min_in_sync: &str) -> Cluster {
    let mut cluster = cluster(min_in_sync);
    assign_first_directory(&mut cluster);
    cluster.pass(10_000);
    (1..=3).for_each(|broker| restart(&mut cluster, broker, broker == 1));
    cluster
}

fn leader_after_reports(cluster: &mut Cluster) -> NodeId {
    report(cluster, 1, Doubtful, [-1, 0, 0, 0], &[]);
    (2..=3).for_each(|broker| report(cluster, broker, Doubtful, [0, 0, 5, 5], &[]));
    cluster.partition("t", 0).leader
}

#[test]
fn one_replaced_disk_needs_no_operator_if_writes_needed_two() {
    assert_eq!(leader_after_reports(&mut after_power_failure("2")), 2);
}

#[test]
fn raising_the_minimum_does_not_end_the_wait_for_the_last_leaders_disk() {
    let mut cluster = after_power_failure("1");
    assert_eq!(leader_after_reports(&mut cluster), -1);
    set_min_in_sync(&mut cluster, "2");
    cluster.fail_over();
    assert_eq!(leader_after_reports(&mut cluster), -1);
}

#[test]
fn disabling_elr_does_not_end_the_wait_for_the_last_leaders_disk() {
    let mut cluster = after_power_failure("1");
    assert_eq!(leader_after_reports(&mut cluster), -1);
    set_elr_level(&mut cluster, 0);
    assert_eq!(leader_after_reports(&mut cluster), -1);
}

#[test]
fn lowering_the_minimum_does_not_end_the_wait_for_a_second_log() {
    let mut cluster = after_outage();
    set_min_in_sync(&mut cluster, "1");
    report(&mut cluster, 3, Intact, [0, 0, 5, 5], &[]);
    assert_eq!(cluster.partition("t", 0).leader, -1);
}

#[test]
fn snapshot_keeps_the_minimum_of_an_outage() {
    let cluster = after_outage();
    let mut restored = metadata::ClusterImage::default();
    for record in cluster.image().records() {
        restored.apply(&record).unwrap();
    }
    assert_eq!(*restored.topic("t").unwrap().partitions.get(&0).unwrap().as_ref(), cluster.partition("t", 0));
}

#[test]
fn without_elr_only_a_minimum_in_the_metadata_makes_a_follower_a_holder() {
    for (cluster_config, leader) in [(None, -1), (Some("2"), 2)] {
        let empty = Cluster::with_options(MetadataVersion::LATEST, |options| options.min_in_sync_replicas = 2);
        let mut cluster = with_topic(empty, &[1, 2, 3]);
        set_elr_level(&mut cluster, 0);
        cluster.set_config(ConfigResource::cluster(), "min.insync.replicas", None).unwrap();
        cluster.set_config(ConfigResource::cluster(), "min.insync.replicas", cluster_config).unwrap();
        assign_first_directory(&mut cluster);

        [3, 2, 1].into_iter().for_each(|broker| drop(cluster.fence(broker)));
        assert_eq!(leader_without_first_disk(cluster), leader, "{cluster_config:?}");
    }
}

#[test]
fn no_prefix_of_a_change_of_the_minimum_shows_the_setting_without_its_partitions() {
    for value in ["1", "3"] {
        let mut cluster = with_lone_leader("2");
        let mut image = cluster.image().clone();
        let topic = ConfigResource::topic("t");
        let state = |image: &metadata::ClusterImage| {
            let partition = image.topic("t").unwrap().partitions.get(&0).cloned();
            (image.config(&topic, "min.insync.replicas").cloned(), partition)
        };
        let before = state(&image);

        let name = "min.insync.replicas".into();
        let changes = vec![ConfigChange { name, operation: ConfigOperation::Set, value: Some(value.into()) }];
        let resources = vec![ResourceChanges { resource: topic.clone(), changes }];
        let command = IncrementalAlterConfigs { resources, validate_only: false };
        let (_, records) = cluster.wrote(Command::IncrementalAlterConfigs(command));
        let after = state(cluster.image());

        for record in &records {
            image.apply(record).unwrap();
            // The next controller aborts an open transaction.
            let mut inherited = image.clone();
            if inherited.in_transaction() {
                inherited.apply(&MetadataRecord::AbortTransaction(Default::default())).unwrap();
            }
            assert!([&before, &after].contains(&&state(&inherited)), "{value}: after {record:?}");
        }
    }
}

#[test]
fn unclean_election_that_only_changes_the_holders_fails() {
    let mut cluster = with_lone_leader("2");
    cluster.fence(1);
    restart(&mut cluster, 2, false);
    // A broker that does not report its log ends the comparison, and so the list of holders.
    cluster.register(3, 1).unwrap();
    assert_eq!(cluster.partition("t", 0).ineligible_holders, [2]);
    assert_eq!(code(cluster.elect(ElectionType::Unclean, "t", 0)), types::ErrorCode::EligibleLeadersNotAvailable);
}

/// Kafka's controller would elect one eligible replica and keep the other eligible, although the leader commits alone.
#[test]
fn lowering_the_minimum_to_one_leaves_a_kafka_controller_only_the_last_leader() {
    for (features, expected) in [(vec![balancer_feature()], "elr [2, 3]"), (vec![], "elr [3]")] {
        let mut cluster = after_outage();
        let incarnation_id = types::Uuid::from_bytes([1; 16]);
        let registration = RegisterController { controller_id: 7, incarnation_id, endpoints: vec![], features };
        cluster.ask(Command::RegisterController(registration));

        set_min_in_sync(&mut cluster, "1");
        assert_eq!(cluster.told("t", 0), format!("leader -1 isr [] {expected}"));
        let partition = cluster.partition("t", 0);
        assert!(partition.eligible_leader_replicas.contains(&2) || partition.ineligible_holders == [2]);
    }
}

/// Otherwise a follower would truncate what the lost controllers' leader has committed, and save no copy.
#[test]
fn repair_of_the_quorum_makes_every_leader_doubtful() {
    let mut cluster = cluster("2");
    cluster.fence(1);
    let before = cluster.partition("t", 0);
    assert!(before.clean_since < before.leader_epoch && !before.has_doubtful_election);

    let mut image = cluster.image().clone();
    records_after_repair(cluster.image()).iter().for_each(|record| image.apply(record).unwrap());
    let after = image.partition("t", 0).unwrap();
    assert_eq!((after.clean_since, after.has_doubtful_election), (after.leader_epoch, true));
}
