//! Partition leaders: failover, eligible leader replicas, preferred and unclean elections.

use testkit::eventually_eq;
use vltava_client::ElectionType;

use crate::cluster::support::*;

#[tokio::test]
async fn every_leader_in_turn_is_killed_and_nothing_is_lost() {
    let mut cluster = combined(3).on_disk().set("min.insync.replicas", "2").start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    let (mut leader, mut written) = (1, Vec::new());
    for round in 0..3 {
        let values = [format!("{round} with three"), format!("{round} with two")];
        write(&cluster, leader, "t", &[&values[0]]).await;
        let killed = leader;
        cluster.kill(killed).await;
        leader = wait_for_successor(&cluster, "t", killed).await.leader;
        write(&cluster, leader, "t", &[&values[1]]).await;
        cluster.start(&[killed]).await;
        wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
        written.extend(values);
    }
    assert_eq!(read(&cluster, "t", written.len()).await, written);
    for broker in 1..=3 {
        assert_eq!(stored(&cluster, broker, "t"), written, "broker {broker}");
    }
}

#[tokio::test(start_paused = true)]
async fn controlled_shutdown_moves_leadership_and_a_preferred_election_returns_it() {
    testkit::simulate();
    // With this session timeout only the controlled shutdown can move the leader.
    let mut cluster = brokers(3).set("broker.session.timeout.ms", "600000").start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.stop(1).await;
    let state = wait_for_successor(&cluster, "t", 1).await;
    assert_eq!((state.leader, state.isr), (2, vec![2, 3]));
    write(&cluster, 2, "t", &["b"]).await;

    cluster.start(&[1]).await;
    assert_eq!(wait_for_isr(&cluster, "t", &[1, 2, 3]).await.leader, 2);
    move_leader(&cluster, "t", &[1, 2, 3]).await;
    write(&cluster, 1, "t", &["c"]).await;
    assert_eq!(read(&cluster, "t", 3).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn the_controller_restores_preferred_leaders_periodically() {
    testkit::simulate();
    let mut cluster = brokers(2).set("leader.imbalance.check.interval.seconds", "1").start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    cluster.stop(1).await;
    let epoch = wait_for_successor(&cluster, "t", 1).await.epoch;
    cluster.start(&[1]).await;
    wait_for(&cluster, "t", "the preferred replica leads again", |state| state.leader == 1 && state.epoch > epoch)
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_eligible_leader_replica_is_elected_when_the_isr_is_empty() {
    testkit::simulate();
    let mut cluster = brokers(4).start().await;
    create(&cluster, "t", &[1, 2, 3], &[("min.insync.replicas", "2")]).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.stop(3).await;
    write(&cluster, 1, "t", &["b"]).await;
    cluster.stop(2).await;
    assert_eq!(wait_for_isr(&cluster, "t", &[1]).await.elr, [2]);
    cluster.kill(1).await;
    wait_for(&cluster, "t", "the partition is offline", |state| state.leader == -1).await;

    cluster.start(&[3]).await;
    let state = state(&cluster, 3, "t").await.expect("the topic is known");
    assert_eq!(state.leader, -1, "broker 3 lacks a committed record");
    cluster.start(&[2]).await;
    assert_eq!(wait_for_isr(&cluster, "t", &[2, 3]).await.leader, 2);
    assert_eq!(read(&cluster, "t", 2).await, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn an_unclean_election_happens_only_on_request_or_by_configuration() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "strict", &[1, 2], &[]).await;
    create(&cluster, "lax", &[1, 2], &[("unclean.leader.election.enable", "true")]).await;
    let topics = ["strict", "lax"];
    for topic in topics {
        write(&cluster, 1, topic, &["a"]).await;
    }
    cluster.stop(2).await;
    for topic in topics {
        write(&cluster, 1, topic, &["lost 1", "lost 2"]).await;
    }
    cluster.stop(1).await;
    cluster.start(&[2]).await;
    wait_for_successor(&cluster, "lax", 1).await;
    assert_eq!(state(&cluster, 2, "strict").await.expect("the topic is known").leader, -1);

    let elected = admin(&cluster).elect_leaders(ElectionType::Unclean, Some(&[partition("strict")])).await;
    assert_eq!(elected.expect("the election runs")[&partition("strict")], Ok(()));
    for topic in topics {
        write(&cluster, 2, topic, &["b"]).await;
    }
    cluster.start(&[1]).await;
    for topic in topics {
        wait_for_isr(&cluster, topic, &[1, 2]).await;
        assert_eq!(stored(&cluster, 1, topic), ["a", "b"], "{topic}");
    }
    let counter = "kafka_controller_controllerstats_uncleanleaderelections_total";
    eventually_eq(counter, async || cluster.metric(testkit::FIRST_CONTROLLER, counter), Some(2.0)).await;
}

#[tokio::test]
async fn a_cluster_restarts_after_all_nodes_were_killed() {
    let mut cluster = combined(3).on_disk().set("min.insync.replicas", "2").start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "t", &["a", "b"]).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    cluster.start(&[1, 2, 3]).await;
    assert_eq!(read(&cluster, "t", 2).await, ["a", "b"]);
    wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
}
