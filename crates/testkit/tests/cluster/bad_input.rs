//! Misconfigured nodes. Each gets one message with the cause and the remedy, and its existing files do not change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::Disk;
use testkit::{Authority, FIRST_CONTROLLER, Role, TestCluster, eventually};
use types::NodeId;
use vltava_client::{Admin, AdminConfig};

use crate::cluster::logs;
use crate::cluster::secured::{node_login, secured};
use crate::cluster::support::*;

/// Every file below a directory that has content.
fn files(disk: &Disk, directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in disk.list(directory).expect("a directory") {
        let path = directory.join(&entry.name);
        match disk.read(&path) {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => drop(found.insert(path, bytes)),
            Err(_) => found.extend(files(disk, &path)),
        }
    }
    found
}

/// Starts a node that must fail with one line that contains all these parts. Its files must keep their content.
/// Returns the names of the files that it has added.
async fn fails_to_start(cluster: &mut TestCluster, id: NodeId, parts: &[&str]) -> Vec<String> {
    let before = files(cluster.disk(id), cluster.data(id));
    cluster.begin_start(id);
    let message = cluster.finish_start(id).await.expect_err("the start fails").to_string();
    assert!(parts.iter().all(|part| message.contains(part)) && !message.contains('\n'), "{parts:?}: {message}");
    let mut after = files(cluster.disk(id), cluster.data(id));
    for (path, content) in before {
        let now = after.remove(&path).unwrap_or_default();
        let [was, is] = [&content, &now].map(|bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(500)]));
        // These hold no data. They record that the leader is unknown, and how much of its log the node has fetched.
        let is_state = path.ends_with("quorum-state") || path.ends_with("vltava-log-identity");
        assert!(now == content || is_state, "{} changed from {was:?} to {is:?}", path.display());
    }
    let added: Vec<String> = after.keys().map(|path| path.display().to_string()).collect();
    eprintln!("node {id} failed: {message}\nIt added {added:?}");
    added
}

/// The same for a node that no controller accepts: it must not store any record.
async fn is_turned_away(cluster: &mut TestCluster, id: NodeId, parts: &[&str]) {
    let added = fails_to_start(cluster, id, parts).await;
    assert!(!added.iter().any(|name| name.ends_with(".log") || name.ends_with(".checkpoint")), "{added:?}");
}

#[tokio::test]
async fn a_node_of_another_cluster_is_rejected() {
    let mut cluster = brokers(1).start().await;
    cluster.add_node(2, Role::Broker).await;
    cluster.replace_disk(2, "another-cluster");
    is_turned_away(&mut cluster, 2, &["belongs to another cluster", "format all nodes with the same cluster id"]).await;
    assert_eq!(admin(&cluster).describe_cluster(true).await.expect("described").nodes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_node_id_is_rejected_and_the_first_broker_continues() {
    testkit::simulate();
    let mut cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    cluster.add_node(2, Role::Broker).await;
    cluster.set(2, "node.id", "1");
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(2, &cluster_id);
    fails_to_start(&mut cluster, 2, &["another running broker has node.id 1", "give each node its own node.id"]).await;
    write(&cluster, 1, "t", &["a"]).await;
    let nodes = admin(&cluster).nodes().await.expect("listed");
    assert_eq!(nodes.iter().map(|node| node.address()).collect::<Vec<_>>(), [cluster.address(1).to_string()]);
}

#[tokio::test]
async fn a_node_logs_the_unreachable_voters_it_waits_for() {
    let mut cluster = combined(3).set(UNANIMOUS_BOOTSTRAP, "false").format().await;
    cluster.add_node(4, Role::Broker).await;
    let missing = [2, 3].map(|id| cluster.controller_address(id).to_string());
    for id in [1, 4] {
        cluster.begin_start(id);
    }
    for id in [1, 4] {
        let parts = [&cluster.thread_name(id), "waiting", &missing[0], &missing[1]];
        eventually("the node logs whom it waits for", async || logs::has_line(&parts)).await;
    }
    cluster.start(&[2]).await;
    for id in [1, 4] {
        cluster.finish_start(id).await.expect("a majority is enough");
    }
}

#[tokio::test]
async fn a_mismatched_voter_list_stops_a_controller_and_warns_a_broker() {
    let mut cluster = separate(3, 1).set(UNANIMOUS_BOOTSTRAP, "false").format().await;
    let [first, second, third] = [0, 1, 2].map(|index| FIRST_CONTROLLER + index);
    let voters = [first, third].map(|id| format!("{id}@{}", cluster.controller_address(id))).join(",");
    for id in [third, 1] {
        cluster.set(id, "controller.quorum.voters", &voters);
    }
    cluster.start(&[first, second, 1]).await;
    let parts = ["lists the voters {101, 103}", "has {101, 102, 103}", "use the same controller.quorum.voters"];
    assert!(logs::has_line(&[&cluster.thread_name(1), parts[0], parts[1], parts[2]]));
    fails_to_start(&mut cluster, third, &parts).await;
}

#[tokio::test]
async fn a_broker_port_given_as_a_voter_is_reported() {
    let mut cluster = brokers(1).start().await;
    cluster.add_node(2, Role::Broker).await;
    let address = cluster.address(1).to_string();
    cluster.set(2, "controller.quorum.voters", &format!("{FIRST_CONTROLLER}@{address}"));
    is_turned_away(&mut cluster, 2, &[&address, "is a broker listener", "controller.quorum.voters"]).await;
}

#[tokio::test]
async fn own_broker_port_in_the_voter_list_is_reported() {
    let mut cluster = TestCluster::combined(3).format().await;
    let voters: Vec<_> = (1..=3).map(|id| format!("{id}@{}", cluster.address(id))).collect();
    cluster.set(1, "controller.quorum.voters", &voters.join(","));
    fails_to_start(&mut cluster, 1, &["is a broker listener", "controller.quorum.voters"]).await;
}

#[tokio::test]
async fn a_rejected_start_leaves_a_used_directory_as_it_was() {
    let mut cluster = brokers(2).on_disk().start().await;
    create(&cluster, "t", &[2, 1], &[]).await;
    write(&cluster, 2, "t", &["a", "b"]).await;
    assert_eq!(admin(&cluster).delete_records([(partition("t"), 1)]).await[&partition("t")], Ok(1));
    cluster.stop(2).await;
    cluster.set(2, "controller.quorum.voters", &format!("{FIRST_CONTROLLER}@{}", cluster.address(1)));
    assert_eq!(fails_to_start(&mut cluster, 2, &["is a broker listener"]).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_controller_port_given_as_a_broker_is_reported() {
    let cluster = separate(1, 0).start().await;
    let config = AdminConfig::new(cluster.bootstrap_controllers().as_str()).api_timeout(Duration::from_secs(30));
    let message = Admin::new(config).expect("valid").list_topics().await.expect_err("no broker").to_string();
    let parts = [&cluster.bootstrap_controllers(), "controller", "broker"];
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[tokio::test]
async fn wrong_credentials_between_nodes_are_reported() {
    let mut cluster = secured(brokers(1), "SASL_SSL", &Authority::default()).format().await;
    cluster.start(&[FIRST_CONTROLLER]).await;
    let (key, address) = ("listener.name.controller.plain.sasl.jaas.config", cluster.bootstrap_controllers());
    cluster.set(1, key, &node_login("wrong"));
    is_turned_away(&mut cluster, 1, &[&address, "authentication failed", "sasl.jaas.config"]).await;

    // An ACL can be added while the node waits, so a missing permission is logged and does not end the start.
    cluster.set(1, key, &node_login("node-secret").replace("\"node\" password=\"node-", "\"bob\" password=\"bob-"));
    cluster.begin_start(1);
    eventually("the node logs the cause", async || logs::has_line(&[&address, "ClusterAction", "super.users"])).await;
    cluster.kill(1).await;
    assert!(!logs::has_line(&["unexpected event", "CLUSTER_AUTHORIZATION_FAILED"]), "no line for each retry");

    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(1, &cluster_id);
    cluster.set(1, key, &node_login("node-secret"));
    cluster.set(1, "ssl.truststore.certificates", &Authority::default().certificate());
    is_turned_away(&mut cluster, 1, &[&address, "certificate", "trust store"]).await;
}
