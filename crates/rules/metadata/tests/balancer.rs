//! The balancer's command: its mark on a reassignment, and the rules that the controller checks again.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use metadata::controller::{BALANCER_DRAIN, BALANCER_ENABLE, Balance, BalanceStep};
use metadata::{Answer, ClusterImage, Command, ConfigResource};
use types::{ErrorCode, NodeId};

use crate::support::{Cluster, topic, version};

const REASON: i8 = 2;

/// Five brokers, and `t-0` on the first three.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(version("4.3"), 5);
    cluster.create_assigned("t", &[&[1, 2, 3]]);
    cluster.set_config(ConfigResource::cluster(), BALANCER_ENABLE, Some("true")).unwrap();
    cluster
}

fn planned(cluster: &Cluster, step: BalanceStep) -> Balance {
    let topic_id = cluster.image().topic_id("t").unwrap();
    Balance { topic_id, partition: 0, partition_epoch: cluster.partition("t", 0).partition_epoch, step }
}

fn submit(cluster: &mut Cluster, change: Balance) -> ErrorCode {
    let Answer::Balance(mut results) = cluster.ask(Command::Balance(vec![change])) else { panic!() };
    results.remove(0).map_or_else(|refusal| refusal.code, |()| ErrorCode::None)
}

fn step(cluster: &mut Cluster, step: BalanceStep) -> ErrorCode {
    let change = planned(cluster, step);
    submit(cluster, change)
}

fn start(cluster: &mut Cluster, target: &[NodeId]) -> ErrorCode {
    step(cluster, BalanceStep::Start(target.to_vec(), REASON))
}

#[test]
fn mark_lasts_through_isr_changes_and_snapshots_until_the_move_ends() {
    let mut cluster = cluster();
    assert_eq!(start(&mut cluster, &[1, 2, 4]), ErrorCode::None);
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(cluster.partition("t", 0).balancer_reason, Some(REASON));

    let mut restored = ClusterImage::new();
    cluster.image().to_records().iter().for_each(|record| restored.apply(record).unwrap());
    assert_eq!(restored.partition("t", 0).unwrap().balancer_reason, Some(REASON));

    cluster.alter_isr("t", 0, &[1, 2, 4]).unwrap();
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.replicas, partition.balancer_reason), (vec![1, 2, 4], None));
}

#[test]
fn own_move_ends_without_a_replica_that_stays_if_two_others_are_in_the_isr() {
    let replicas_after = |is_balancers: bool, isr: &[NodeId]| {
        let mut cluster = cluster();
        if is_balancers {
            start(&mut cluster, &[1, 2, 4]);
        } else {
            cluster.reassign("t", 0, Some(&[1, 2, 4])).unwrap();
        }
        cluster.alter_isr("t", 0, isr).unwrap();
        cluster.partition("t", 0).replicas
    };
    assert_eq!(replicas_after(true, &[1, 4]), [1, 2, 4]);
    assert_eq!(replicas_after(true, &[1, 3, 4]), [1, 2, 4]);
    assert_eq!(replicas_after(true, &[1, 2, 3]), [1, 2, 4, 3]);
    assert_eq!(replicas_after(false, &[1, 3, 4]), [1, 2, 4, 3]);
}

#[test]
fn own_move_does_not_end_below_the_minimum_of_the_isr() {
    let mut cluster = cluster();
    cluster.set_config(ConfigResource::topic("t"), "min.insync.replicas", Some("3")).unwrap();
    start(&mut cluster, &[1, 2, 4]);
    cluster.alter_isr("t", 0, &[1, 3, 4]).unwrap();
    assert!(cluster.partition("t", 0).is_reassigning());

    cluster.set_config(ConfigResource::topic("t"), "min.insync.replicas", Some("2")).unwrap();
    assert_eq!(cluster.partition("t", 0).replicas, [1, 2, 4]);
}

#[test]
fn own_move_ends_at_once_if_its_new_target_has_enough_replicas_in_the_isr() {
    let mut cluster = cluster();
    start(&mut cluster, &[4, 2, 3]);
    cluster.alter_isr("t", 0, &[1, 4]).unwrap();
    assert!(cluster.partition("t", 0).is_reassigning());

    assert_eq!(start(&mut cluster, &[4, 2, 1]), ErrorCode::None);
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.replicas, partition.balancer_reason), (vec![4, 2, 1], None));
}

#[test]
fn client_takes_a_move_over_and_the_balancer_leaves_it_alone() {
    let mut cluster = cluster();
    start(&mut cluster, &[1, 2, 4]);
    cluster.reassign("t", 0, Some(&[1, 2, 5])).unwrap();
    assert_eq!(cluster.partition("t", 0).balancer_reason, None);
    assert_eq!(step(&mut cluster, BalanceStep::Cancel), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(start(&mut cluster, &[1, 2, 4]), ErrorCode::InvalidReplicaAssignment);
}

#[test]
fn outdated_or_unsafe_moves_are_rejected() {
    let mut cluster = cluster();
    let outdated = planned(&cluster, BalanceStep::Start(vec![1, 2, 4], REASON));
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(submit(&mut cluster, outdated), ErrorCode::InvalidUpdateVersion);

    cluster.fence(5);
    cluster.set_config(ConfigResource::cluster(), BALANCER_DRAIN, Some("4")).unwrap();
    for target in [&[1, 2][..], &[1, 2, 2], &[1, 2, 4], &[1, 2, 5], &[1, 2, 9]] {
        assert_eq!(start(&mut cluster, target), ErrorCode::InvalidReplicaAssignment, "{target:?}");
    }
    cluster.set_config(ConfigResource::cluster(), BALANCER_ENABLE, Some("false")).unwrap();
    assert_eq!(start(&mut cluster, &[2, 1, 3]), ErrorCode::InvalidReplicaAssignment);
}

#[test]
fn cancellation_never_loses_records_even_if_unclean_elections_are_allowed() {
    let mut cluster = cluster();
    cluster.set_config(ConfigResource::topic("t"), "unclean.leader.election.enable", Some("true")).unwrap();
    start(&mut cluster, &[4, 5, 3]);
    cluster.alter_isr("t", 0, &[1, 4]).unwrap();
    cluster.fence(1);
    assert_eq!(cluster.partition("t", 0).isr, [4]);
    assert_eq!(step(&mut cluster, BalanceStep::Cancel), ErrorCode::InvalidReplicaAssignment);
}

#[test]
fn cancellation_keeps_a_new_replica_that_is_eligible_to_lead() {
    let mut cluster = cluster();
    cluster.set_config(ConfigResource::topic("t"), "min.insync.replicas", Some("2")).unwrap();
    start(&mut cluster, &[4, 5, 3]);
    cluster.alter_isr("t", 0, &[1, 4]).unwrap();
    cluster.fence(4);
    assert_eq!(cluster.partition("t", 0).eligible_leader_replicas, [4]);
    assert_eq!(step(&mut cluster, BalanceStep::Cancel), ErrorCode::InvalidReplicaAssignment);

    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(step(&mut cluster, BalanceStep::Cancel), ErrorCode::None);
}

#[test]
fn reordering_elects_the_new_first_replica() {
    let mut cluster = cluster();
    start(&mut cluster, &[2, 1, 3]);
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.leader, partition.balancer_reason), (2, None));
}

#[test]
fn drained_broker_gets_no_new_partitions_until_it_is_unregistered() {
    let mut cluster = cluster();
    cluster.set_config(ConfigResource::cluster(), BALANCER_DRAIN, Some("4,5")).unwrap();
    cluster.create(vec![topic("new", 20, 3)]);
    assert!((0..20).all(|number| cluster.partition("new", number).replicas.iter().all(|id| *id < 4)));

    let drained = |cluster: &Cluster| cluster.image().config(&ConfigResource::cluster(), BALANCER_DRAIN).cloned();
    cluster.ask(Command::UnregisterBroker(4));
    assert_eq!(drained(&cluster).as_deref(), Some("5"));
    cluster.ask(Command::UnregisterBroker(5));
    assert_eq!(drained(&cluster), None);
}
