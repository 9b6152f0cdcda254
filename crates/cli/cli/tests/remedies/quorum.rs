//! The quorum's problems: no leader, too few voters, and unrelated metadata logs.

use std::path::Path;

use serde_json::Value;
use testkit::{BrokerProcess, TestCluster, wait_until};

use super::{LOOK_INTERVAL, Operator, VLTAVA};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_with_a_lost_voter_and_an_empty_one_is_described_and_repaired() {
    let mut nodes = BrokerProcess::prepare_cluster(Path::new(VLTAVA), 3, &[]);
    for node in &mut nodes {
        node.format();
        node.start().await;
    }
    let operator = Operator::of(nodes[0].address());
    operator.wait_for_output("vltava cluster health --expect-brokers 3 --wait 60", "healthy").await;
    operator.run("vltava topics create orders --partitions 1 --replication-factor 3 && echo a | vltava produce orders");
    nodes.iter_mut().for_each(BrokerProcess::kill);
    std::fs::remove_dir_all(nodes[1].data()).unwrap();
    nodes[1].format();
    nodes[1].start().await;

    let [empty, lost] = [1, 2].map(|index| nodes[index].address_of("CONTROLLER"));
    let describe = async || {
        let output =
            operator.try_run(&format!("vltava quorum describe --bootstrap-controller {empty} --timeout-ms 1s"));
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stdout).unwrap()
    };
    let text = wait_until("node 1 describes itself", describe, |text| text.contains("voters of node 1: 0@")).await;
    assert!(text.contains(&format!("could not ask voter 2 at {lost}")), "{text}");

    let repair = format!("vltava quorum repair {}", nodes[0].configuration().display());
    operator.wait_for_error(&format!("{repair} --yes"), "pass `--without 2`").await;
    let preview = operator.try_run(&format!("{repair} --without 2"));
    let text = String::from_utf8_lossy(&preview.stdout);
    assert!(!preview.status.success() && text.contains("the quorum becomes dynamic"), "{preview:?}");
    let mut plan = text.lines().skip_while(|line| !line.starts_with("the quorum continues"));
    assert!(plan.all(|line| line.len() <= 80), "{text}");
    let help = operator.run("vltava quorum repair --help");
    assert!(help.contains("--bootstrap-controller") && !help.contains("--bootstrap-server"), "{help}");
    operator.wait_for_error(&format!("{repair} -b {empty}"), "takes no client's").await;
    let repaired: Value = serde_json::from_str(&operator.run(&format!("{repair} --without 2 --yes --json"))).unwrap();
    assert_eq!((&repaired["repaired"], &repaired["removed_voters"][0]), (&true.into(), &2.into()), "{repaired}");

    nodes[0].start().await;
    assert!(operator.run("vltava quorum describe --timeout-ms 60s").contains(&empty.to_string()));
    operator.wait_for_output("vltava topics list", "orders").await;
    operator.wait_for_output("vltava cluster health || true", "the controller quorum tolerates no failure").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_names_a_controller_with_an_unrelated_log() {
    let mut cluster = TestCluster::separate(3, 1).dynamic().start().await;
    let operator = Operator::of(cluster.address(1));
    cluster.stop(103).await;
    let servers = [101, 102].map(|id| cluster.controller_address(id).to_string()).join(",");
    // With only its own address, the node does not stop when the leader contacts it.
    cluster.set(103, "controller.quorum.bootstrap.servers", &cluster.controller_address(103).to_string());
    cluster.replace_disk_as_standalone(103);
    cluster.start(&[103]).await;
    operator.wait_for_output("vltava cluster health || true", "and node 103 have different histories").await;

    cluster.stop(103).await;
    cluster.set(103, "controller.quorum.bootstrap.servers", &servers);
    cluster.disk(103).remove_dir_all(&cluster.data(103).join("__cluster_metadata-0")).unwrap();
    cluster.start(&[103]).await;
    let health = async || {
        tokio::time::sleep(LOOK_INTERVAL).await;
        operator.run("vltava cluster health || true")
    };
    wait_until("the mismatch has ended", health, |text| text.contains("healthy") && !text.contains("histories")).await;
}
