//! Changes of the voters (KIP-853): rejected removals, lost logs, automatic joining, and the upgrade of a static quorum.

use std::collections::BTreeMap;

use testkit::{FIRST_CONTROLLER, Role, TestCluster, eventually, wait_until};
use types::{NodeId, Uuid};
use vltava_client::{Execution, FeatureUpdate, QuorumReplica, UpgradeType, VoterEndpoint};

use crate::cluster::support::*;

/// Voters describe themselves, and observers ask to join, after twice this time.
const FETCH_TIMEOUT: (&str, &str) = ("controller.quorum.fetch.timeout.ms", "1000");

async fn voters(cluster: &TestCluster) -> BTreeMap<NodeId, QuorumReplica> {
    let quorum = admin(cluster).describe_quorum().await.expect("the quorum is described");
    quorum.voters.into_iter().map(|voter| (voter.id, voter)).collect()
}

async fn remove(cluster: &TestCluster, id: NodeId, directory: Uuid) -> Result<(), String> {
    admin(cluster).remove_raft_voter(id, directory).await.map_err(|error| error.to_string())
}

async fn set_kraft_version(cluster: &TestCluster, level: i16, upgrade_type: UpgradeType) -> Result<(), String> {
    let updates = BTreeMap::from([("kraft.version".to_owned(), FeatureUpdate { level, upgrade_type })]);
    let results = admin(cluster).update_features(updates, Execution::Apply).await;
    results["kraft.version"].as_ref().copied().map_err(ToString::to_string)
}

#[track_caller]
fn assert_rejected(result: Result<(), String>, reason: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(reason)), "{result:?} should say: {reason}");
}

#[tokio::test(start_paused = true)]
async fn rejected_removal_of_a_voter_gives_the_reason() {
    testkit::simulate();
    let mut cluster = separate(3, 1).dynamic().set(UNANIMOUS_BOOTSTRAP, "false").format().await;
    let (running, absent) = ([FIRST_CONTROLLER, FIRST_CONTROLLER + 1], FIRST_CONTROLLER + 2);
    cluster.start(&[running[0], running[1], 1]).await;
    let all = voters(&cluster).await;
    let [first, second, third] = [running[0], running[1], absent].map(|id| all[&id].directory_id);
    assert_rejected(remove(&cluster, running[0], first).await, "because the voters [103] do not fetch");
    assert_rejected(remove(&cluster, absent, first).await, &format!("has the directory id {third}"));
    assert_rejected(remove(&cluster, 7, first).await, "the voters are [101, 102, 103]");
    assert_eq!(remove(&cluster, absent, third).await, Ok(()));
    assert_eq!(remove(&cluster, running[1], second).await, Ok(()));
    assert_rejected(remove(&cluster, running[0], first).await, "is the last voter");
}

#[tokio::test(start_paused = true)]
async fn static_quorum_is_upgraded_while_it_runs_and_a_controller_joins_by_itself() {
    testkit::simulate();
    let mut cluster =
        combined(3).set(FETCH_TIMEOUT.0, FETCH_TIMEOUT.1).set(UNANIMOUS_BOOTSTRAP, "false").format().await;
    cluster.start(&[1, 2]).await;
    assert_rejected(set_kraft_version(&cluster, 1, UpgradeType::Upgrade).await, "start all voters");
    assert_rejected(set_kraft_version(&cluster, 2, UpgradeType::Upgrade).await, "does not support that level");
    cluster.start(&[3]).await;
    eventually("the quorum is upgraded", async || {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        set_kraft_version(&cluster, 1, UpgradeType::Upgrade).await.is_ok()
    })
    .await;
    assert!(voters(&cluster).await.values().all(|voter| !voter.directory_id.is_zero()));
    assert_rejected(set_kraft_version(&cluster, 0, UpgradeType::SafeDowngrade).await, "can only be upgraded");

    // The nodes still have `controller.quorum.voters`, which no longer counts.
    cluster.restart(1).await;
    cluster.use_dynamic_quorum();
    cluster.add_node(FIRST_CONTROLLER, Role::Controller).await;
    cluster.set(FIRST_CONTROLLER, "controller.quorum.auto.join.enable", "true");
    cluster.start(&[FIRST_CONTROLLER]).await;
    wait_until("the controller joins", async || voters(&cluster).await, |it| it.contains_key(&FIRST_CONTROLLER)).await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn controllers_that_lose_their_logs_in_turn_become_voters_again_and_keep_their_partitions() {
    testkit::simulate();
    let mut cluster = combined(3).dynamic().start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    // A log without records has no files, so only the directory's id shows that it is not lost.
    create(&cluster, "empty", &[1], &[]).await;
    let cluster_id = cluster.cluster_id().to_owned();
    for id in [1, 2, 3] {
        let earlier = voters(&cluster).await[&id].directory_id;
        cluster.kill(id).await;
        if id == 2 {
            cluster.replace_disk(id, &cluster_id);
        } else {
            cluster.disk(id).remove_dir_all(&cluster.data(id).join("__cluster_metadata-0")).expect("it is removed");
        }
        cluster.start(&[id]).await;
        let is_replaced = |voters: &BTreeMap<NodeId, QuorumReplica>| {
            voters.get(&id).is_some_and(|voter| voter.directory_id != earlier)
        };
        wait_until("the new identity is a voter", async || voters(&cluster).await, is_replaced).await;

        // The node has stored the id, so a restart changes nothing.
        let current = voters(&cluster).await[&id].directory_id;
        let meta = cluster.disk(id).read(&cluster.data(id).join("meta.properties")).expect("it is formatted");
        assert!(String::from_utf8_lossy(&meta).contains(&current.to_string()));
    }
    wait_for_isr(&cluster, "t", &[1]).await;
    assert_eq!(read(&cluster, "t", 1).await, ["a"]);
    wait_for_isr(&cluster, "empty", &[1]).await;
    write(&cluster, 1, "empty", &["b"]).await;
}

#[tokio::test(start_paused = true)]
async fn controller_is_not_added_with_the_address_of_another() {
    testkit::simulate();
    let mut cluster = separate(1, 1).dynamic().start().await;
    let added = FIRST_CONTROLLER + 1;
    cluster.add_node(added, Role::Controller).await;
    cluster.start(&[added]).await;
    let quorum = admin(&cluster).describe_quorum().await.expect("the quorum is described");
    let directory = quorum.observers.iter().find(|observer| observer.id == added).expect("it fetches").directory_id;
    let add_at = async |id| {
        let address = cluster.controller_address(id);
        let endpoint =
            VoterEndpoint { name: "CONTROLLER".into(), host: address.ip().to_string(), port: address.port() };
        admin(&cluster).add_raft_voter(added, directory, &[endpoint]).await.map_err(|error| error.to_string())
    };
    assert_rejected(add_at(FIRST_CONTROLLER).await, "another node answers");
    assert_eq!(add_at(added).await, Ok(()));
}
