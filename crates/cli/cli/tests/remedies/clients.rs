//! Clients that are too old or send malformed requests.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use testkit::{Client, TestCluster, wait_until};
use wire::{FindCoordinatorRequest, JoinGroupRequest, LeaveGroupRequest, join_group_request};

use super::{Operator, start_node};

/// Sends a request with this client id, and expects the broker to close the connection.
async fn send_rejected(address: SocketAddr, client_id: &str, key: i16, version: i16, body: &[u8]) {
    let id_length = (client_id.len() as i16).to_be_bytes();
    let frame =
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &id_length, client_id.as_bytes(), body].concat();
    let mut client = Client::connect(address).await;
    client.send_raw(&[&(frame.len() as i32).to_be_bytes()[..], &frame].concat()).await;
    assert_eq!(client.receive_raw().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejected_client_is_named_by_the_condition_the_list_of_clients_and_the_log() {
    let node = start_node(&[]).await;
    let operator = Operator::of(node.address());
    // Metadata 1 whose second topic has a null name.
    let malformed = [0, 0, 0, 2, 0, 1, b't', 0xff, 0xff];
    let cases = [
        ("ancient", 0, 2, &[0; 12][..], ["Produce v2 is rejected: the version is too old", "Config.Version in Sarama"]),
        ("broken", 3, 1, &malformed[..], ["Metadata v1 is rejected: it is malformed at Topics[1].Name", "upgrade"]),
        ("future", 3, 99, &[0; 8][..], ["Metadata v99 is rejected: the version is too new", "lower the Kafka version"]),
    ];
    for (client_id, key, version, body, _) in cases {
        send_rejected(node.address(), client_id, key, version, body).await;
    }

    let conditions = operator.wait_for_count("incompatible-client", cases.len()).await;
    for ((client_id, .., [reason, advice]), condition) in cases.into_iter().zip(&conditions) {
        assert_eq!(condition["subject"]["key"], format!("\"{client_id}\" at 127.0.0.1"));
        let cause = condition["cause"].as_str().unwrap();
        assert!(cause.starts_with(reason) && cause.contains(advice), "{cause}");
        let listed = operator.run_command(condition);
        assert!(listed.contains(&format!("client '{client_id}' at 127.0.0.1: {cause}")), "{listed}");
    }

    let document: Value = serde_json::from_str(&operator.run("vltava clients --search ancient --json")).unwrap();
    let rejected = &document["clients"][0]["rejected"][0];
    assert_eq!((&rejected["api"], &rejected["version"], &rejected["count"]), (&"Produce".into(), &2.into(), &1.into()));

    let log = node.log();
    for words in [["ancient", "Produce", "Sarama"], ["broken", "Metadata", "Topics[1].Name"]] {
        let is_its_line = |line: &str| {
            ["closed a connection", "127.0.0.1", "User:ANONYMOUS"].iter().chain(&words).all(|word| line.contains(word))
        };
        assert!(log.lines().any(is_its_line), "{words:?} in {log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn client_of_a_removed_version_stays_listed_after_its_connection() {
    let cluster = TestCluster::combined(1).start().await;
    let operator = Operator::of(cluster.address(1));
    // ListOffsets 0 from a consumer, without topics.
    let frame = [&[0, 0, 0, 21, 0, 2, 0, 0, 0, 0, 0, 1, 0, 3][..], b"job", &[0xff; 4], &[0; 4]].concat();
    let mut client = Client::connect(cluster.address(1)).await;
    client.send_raw(&frame).await;
    assert!(client.receive_raw().await.is_some());
    drop(client);

    let list = async || serde_json::from_str::<Value>(&operator.run("vltava clients --search job --json")).unwrap();
    wait_until("the connection is closed", list, |listed| listed["clients"][0]["connections"] == 0).await;
    let listed = operator.run("vltava clients");
    assert!(
        listed.contains("'job' at 127.0.0.1 uses versions that Apache Kafka 4 has removed: ListOffsets v0"),
        "{listed}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn client_that_expects_its_offsets_in_zookeeper_keeps_them_at_any_broker() {
    let cluster = TestCluster::combined(2).start().await;
    let operator = Operator::of(cluster.address(1));
    operator.run("vltava topics create t --replication-factor 2");
    // Version 0 for the group g and partition 0 of t. Returns the response after the partition's number.
    let send = async |broker: i32, key: u8, rest: &[u8]| {
        let partition = [0, 1, b'g', 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];
        let frame = [&[0, key, 0, 0, 0, 0, 0, 1, 0, 3][..], b"job", &partition, rest].concat();
        let mut client = Client::connect(cluster.address(broker)).await;
        client.send_raw(&[&(frame.len() as i32).to_be_bytes()[..], &frame].concat()).await;
        let response = client.receive_raw().await.unwrap();
        let topic = response.iter().position(|byte| *byte == b't').unwrap();
        response[topic + 9..].to_vec()
    };

    // At first, nobody has looked for a coordinator, so there is none.
    for (writer, reader, offset) in [(1, 2, 5i64), (2, 1, 6), (1, 2, 7)] {
        let offset_and_metadata = [&offset.to_be_bytes()[..], &[0, 1, b'm']].concat();
        assert_eq!(send(writer, 8, &offset_and_metadata).await, [0, 0]);
        assert_eq!(send(reader, 9, &[]).await, [&offset_and_metadata[..], &[0, 0]].concat());
    }
}

/// The broker that rejects the member's requests is not the group's coordinator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebalances_of_a_rejected_client_are_not_blamed_on_restarts() {
    let cluster = TestCluster::combined(2).start().await;
    let operator = Operator::of(cluster.address(1));
    let find = async || {
        let request = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
        Client::connect(cluster.address(1)).await.ask(1, &request).await
    };
    let coordinator = wait_until("the group has a coordinator", find, |found| found.error_code == 0).await.node_id;

    let protocol = join_group_request::Protocol { name: "range".into(), ..Default::default() };
    let request = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "test".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let join = async || Client::connect(cluster.address(coordinator)).await.ask(1, &request).await;
    let mut member_id = wait_until("the member joins", join, |joined| joined.error_code == 0).await.member_id;
    for _ in 0..3 {
        // Rebalances within two seconds count as one.
        tokio::time::sleep(Duration::from_millis(2_100)).await;
        let leave = LeaveGroupRequest { group_id: "g".into(), member_id, ..Default::default() };
        Client::connect(cluster.address(coordinator)).await.ask(0, &leave).await;
        member_id = join().await.member_id;
    }
    operator.wait_for_output("vltava groups describe g", "group.instance.id").await;

    let other = cluster.brokers().into_iter().find(|broker| *broker != coordinator).unwrap();
    send_rejected(cluster.address(other), "testkit", 0, 1, &[0; 12]).await;
    let cause = "likely cause: client 'testkit' at 127.0.0.1: Produce v1 is rejected";
    operator.wait_for_output("vltava groups describe g", cause).await;
}
