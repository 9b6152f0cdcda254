//! The controller quorum: failover, snapshots and changes of the voters.

use testkit::{ClusterBuilder, FIRST_CONTROLLER, Role, TestCluster, eventually, eventually_eq};
use types::{CLUSTER_METADATA, NodeId};
use vltava_client::{Admin, AdminConfig, ConfigChange, ConfigResource, Execution, QuorumDescription, VoterEndpoint};

use crate::cluster::support::*;

async fn describe(cluster: &TestCluster) -> QuorumDescription {
    admin(cluster).describe_quorum().await.expect("the quorum is described")
}

async fn voters(cluster: &TestCluster) -> Vec<NodeId> {
    sorted(describe(cluster).await.voters.iter().map(|voter| voter.id))
}

/// Waits until a controller has applied the creation of this many topics.
async fn wait_for_topics(cluster: &TestCluster, controller: NodeId, count: usize) {
    let known = || cluster.metric(controller, "kafka_controller_kafkacontroller_globaltopiccount");
    eventually_eq(&format!("controller {controller} has {count} topics"), async || known(), Some(count as f64)).await;
}

fn metadata_files(cluster: &TestCluster, id: NodeId) -> Vec<String> {
    let entries = cluster.disk(id).list(&cluster.data(id).join(format!("{CLUSTER_METADATA}-0")));
    entries.expect("the metadata log").into_iter().map(|entry| entry.name).collect()
}

/// Kills the active controller as often as the quorum tolerates, and changes the metadata after each kill.
async fn survives_a_minority(builder: ClusterBuilder, kills: usize) {
    let mut cluster = builder.start().await;
    let all = cluster.controllers();
    let mut killed = Vec::new();
    create(&cluster, "first", &[1], &[]).await;
    for round in 0..kills {
        let active = active_controller(&cluster).await;
        cluster.kill(active).await;
        killed.push(active);
        create(&cluster, &format!("after-{round}"), &[1], &[]).await;
        write(&cluster, 1, "first", &["a"]).await;
    }
    cluster.start(&killed).await;
    for controller in &all {
        wait_for_topics(&cluster, *controller, kills + 1).await;
    }
    assert_eq!(voters(&cluster).await, all);
    assert_eq!(describe(&cluster).await.observers.iter().map(|observer| observer.id).collect::<Vec<_>>(), [1]);
}

#[tokio::test(start_paused = true)]
async fn three_static_voters_survive_one_kill() {
    testkit::simulate();
    survives_a_minority(separate(3, 1), 1).await;
}

#[tokio::test(start_paused = true)]
async fn five_dynamic_voters_survive_two_kills() {
    testkit::simulate();
    survives_a_minority(separate(5, 1).dynamic(), 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_controller_hands_over_without_a_timeout() {
    testkit::simulate();
    let mut cluster = separate(3, 1).format().await;
    let controllers = [FIRST_CONTROLLER, FIRST_CONTROLLER + 1, FIRST_CONTROLLER + 2];
    controllers.iter().for_each(|id| cluster.set(*id, "controller.quorum.fetch.timeout.ms", "600000"));
    cluster.start(&[&controllers[..], &[1]].concat()).await;
    let old = active_controller(&cluster).await;
    cluster.stop(old).await;
    let new = active_controller(&cluster).await;
    create(&cluster, "t", &[1], &[]).await;
    assert_eq!(describe(&cluster).await.leader, new);
}

#[tokio::test(start_paused = true)]
async fn an_admin_that_starts_at_a_standby_reaches_the_active_controller() {
    testkit::simulate();
    let cluster = separate(3, 0).start().await;
    let active = active_controller(&cluster).await;
    for id in cluster.controllers().into_iter().cycle().take(6) {
        let admin =
            Admin::new(AdminConfig::for_controllers(&cluster.controller_address(id).to_string())).expect("valid");
        assert_eq!(admin.describe_cluster(false).await.expect("described").controller, Some(active), "from {id}");
        assert_eq!(admin.describe_quorum().await.expect("described").leader, active, "from {id}");
        let change = [(ConfigResource::brokers(), vec![ConfigChange::set("log.retention.ms", format!("{id}000"))])];
        assert_eq!(
            admin.alter_configs(change, Execution::Apply).await[&ConfigResource::brokers()],
            Ok(()),
            "from {id}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_serve_records_while_no_controller_runs() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.kill(FIRST_CONTROLLER).await;
    write(&cluster, 1, "t", &["b"]).await;
    assert_eq!(read(&cluster, "t", 2).await, ["a", "b"]);
    cluster.start(&[FIRST_CONTROLLER]).await;
    create(&cluster, "later", &[2, 1], &[]).await;
    let state = wait_for_isr(&cluster, "t", &[1, 2]).await;
    assert_eq!((state.leader, state.epoch), (1, 0), "the restart of the controller fenced no broker");
}

#[tokio::test(start_paused = true)]
async fn late_nodes_download_a_snapshot() {
    testkit::simulate();
    const TOPICS: usize = 20;
    let mut cluster = separate(3, 1)
        .set("metadata.log.max.record.bytes.between.snapshots", "1000")
        .set("internal.metadata.log.segment.bytes", "1000")
        .set("metadata.max.retention.bytes", "1")
        .set("log.retention.check.interval.ms", "100")
        .set("controller.quorum.fetch.snapshot.max.bytes", "500")
        .set(UNANIMOUS_BOOTSTRAP, "false")
        .format()
        .await;
    let (early, late) = ([FIRST_CONTROLLER, FIRST_CONTROLLER + 1], FIRST_CONTROLLER + 2);
    cluster.start(&[early[0], early[1], 1]).await;
    for number in 0..TOPICS {
        create(&cluster, &format!("t{number}"), &[1], &[]).await;
    }
    for id in early {
        let is_trimmed = async || !metadata_files(&cluster, id).contains(&format!("{:020}.log", 0));
        eventually("the first metadata segment is deleted", is_trimmed).await;
    }

    cluster.add_node(2, Role::Broker).await;
    cluster.start(&[late, 2]).await;
    wait_for_topics(&cluster, late, TOPICS).await;
    for id in [late, 2] {
        let files = metadata_files(&cluster, id);
        assert!(files.iter().any(|name| name.ends_with(".checkpoint")), "node {id}: {files:?}");
    }
    assert!(state(&cluster, 2, "t0").await.is_some());

    // Both restart from the download, and the late voter is now needed for a majority.
    cluster.restart(late).await;
    cluster.restart(2).await;
    cluster.stop(early[0]).await;
    create(&cluster, "last", &[2, 1], &[]).await;
    wait_for_topics(&cluster, late, TOPICS + 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_standalone_voter_is_replaced_by_added_voters() {
    testkit::simulate();
    let mut cluster = brokers(1).dynamic().start().await;
    create(&cluster, "before", &[1], &[]).await;
    let added = [FIRST_CONTROLLER + 1, FIRST_CONTROLLER + 2];
    for id in added {
        cluster.add_node(id, Role::Controller).await;
        cluster.start(&[id]).await;
        let mut observer = None;
        eventually("the new controller observes the quorum", async || {
            observer = describe(&cluster).await.observers.into_iter().find(|observer| observer.id == id);
            observer.is_some()
        })
        .await;
        let directory = observer.expect("found").directory_id;
        let port = cluster.controller_address(id).port();
        let endpoint = [VoterEndpoint { name: "CONTROLLER".to_owned(), host: "127.0.0.1".to_owned(), port }];
        // The leader rejects the change while the observer is behind.
        eventually("the voter is added", async || {
            let outcome = admin(&cluster).add_raft_voter(id, directory, &endpoint).await;
            outcome
                .inspect_err(|error| assert!(error.code().is_some_and(|code| code.is_retriable()), "{error}"))
                .is_ok()
        })
        .await;
    }
    let quorum = describe(&cluster).await;
    assert_eq!(voters(&cluster).await, [FIRST_CONTROLLER, added[0], added[1]]);

    let first = quorum.voters.iter().find(|voter| voter.id == FIRST_CONTROLLER).expect("a voter");
    admin(&cluster).remove_raft_voter(first.id, first.directory_id).await.expect("the voter is removed");
    eventually("an added voter leads", async || added.contains(&describe(&cluster).await.leader)).await;
    cluster.stop(FIRST_CONTROLLER).await;
    assert_eq!(voters(&cluster).await, added);
    create(&cluster, "after", &[1], &[]).await;
    wait_for_topics(&cluster, added[1], 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_formatted_as_standalone_stops_instead_of_joining() {
    testkit::simulate();
    let mut cluster = TestCluster::combined(3).dynamic().start().await;
    cluster.stop(3).await;
    create(&cluster, "before", &[1], &[]).await;
    cluster.replace_disk_as_standalone(3);
    cluster.begin_start(3);
    // The start may complete before the cluster's leader contacts the node.
    if cluster.finish_start(3).await.is_ok() {
        let is_marked = async || metadata_files(&cluster, 3).iter().any(|name| name == "vltava-foreign-quorum");
        eventually("node 3 detects the other quorum", is_marked).await;
        cluster.kill(3).await;
    }
    cluster.begin_start(3);
    let error = cluster.finish_start(3).await.expect_err("the node does not start again").to_string();
    assert!(error.contains("leads another quorum") && error.contains("--no-initial-controllers"), "{error}");

    // The remedy works.
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(3, &cluster_id);
    cluster.start(&[3]).await;
    create(&cluster, "after", &[3], &[]).await;
}
