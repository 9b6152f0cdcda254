//! The conditions of a node: its limits, its listeners and its membership.

use std::path::Path;
use std::time::SystemTime;

use serde_json::Value;
use testkit::{
    Authority, BrokerProcess, Client, IdentityProvider, Role, TestCluster, eventually, eventually_eq, free_port,
    produce_request, wait_until,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wire::{ApiVersionsRequest, FetchRequest, FindCoordinatorRequest, fetch_request};

use super::{Operator, VLTAVA, start_node};

async fn metrics(port: u16) -> String {
    let (mut socket, mut page) = (TcpStream::connect(("127.0.0.1", port)).await.unwrap(), String::new());
    socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await.unwrap();
    socket.read_to_string(&mut page).await.unwrap();
    page
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_internal_topic_appears_everywhere_and_its_command_starts_the_coordinator() {
    const NAME: &str = "internal-topic-missing";
    let port = free_port();
    let listener = format!("127.0.0.1:{port}");
    let node = start_node(&[("offsets.topic.replication.factor", "3"), ("vltava.metrics.listener", &listener)]).await;
    let (operator, mut client) = (Operator::of(node.address()), Client::connect(node.address()).await);
    let find = FindCoordinatorRequest { key: "g".into(), ..FindCoordinatorRequest::default() };
    assert_ne!(client.ask(2, &find).await.error_code, 0);

    let condition = operator.wait_for(NAME).await;
    let series = format!("vltava_condition{{name=\"{NAME}\",severity=\"error\"}}");
    assert!(metrics(port).await.contains(&format!("{series} 1\n")));
    let health = operator.try_run("vltava cluster health --json");
    assert_eq!(health.status.code(), Some(3));
    let health: Value = serde_json::from_slice(&health.stdout).unwrap();
    let finding = health["findings"].as_array().unwrap().iter().find(|it| it["check"] == NAME).unwrap();
    assert_eq!((&finding["since_ms"], &finding["remedy"]), (&condition["since_ms"], &condition["remedy"]));
    operator.wait_for_output("vltava cluster describe", condition["command"].as_str().unwrap()).await;

    operator.run_command(&condition);
    eventually_eq("the group has a coordinator", async || client.ask(2, &find).await.error_code, 0).await;
    operator.wait_until_cleared(NAME).await;
    assert!(metrics(port).await.contains(&format!("{series} 0\n")));
    assert!(operator.run("vltava topics describe __consumer_offsets").contains("cleanup.policy=compact"));
    eventually("the end is logged", async || node.log().contains("cleared")).await;
    assert_eq!(node.log().lines().filter(|line| line.contains(NAME)).count(), 2, "{}", node.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_at_a_limit_restarts_with_a_higher_one() {
    let mut node = start_node(&[("vltava.max.partitions", "8")]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create first --partitions 8");
    assert!(!operator.try_run("vltava topics create second").status.success());
    let condition = operator.wait_for("limit-reached").await;
    node.stop();
    let _restarted = operator.spawn(condition["command"].as_str().unwrap());
    operator.wait_until_cleared("limit-reached").await;
    operator.run("vltava topics create second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_work_names_its_key_and_passes_after_the_command() {
    let mut node = start_node(&[("vltava.max.partitions", "100"), ("offsets.topic.num.partitions", "1")]).await;
    let operator = Operator::of(node.address());
    let group = "g".repeat(300);
    operator.run("vltava topics create small --partitions 1 --config max.message.bytes=200");
    operator.run("vltava groups reset-offsets first --topic small --to-earliest --execute");
    operator.run("vltava configs alter --topic __consumer_offsets --set max.message.bytes=200");

    let attempts = [
        ("batch-too-large", format!("echo {group} | vltava produce small -X compression.type=none")),
        ("state-too-large", format!("vltava groups reset-offsets {group} --topic small --to-earliest --execute")),
    ];
    for (name, attempt) in attempts {
        wait_until("the attempt fails", async || operator.try_run(&attempt), |it| !it.status.success()).await;
        let condition = operator.wait_for(name).await;
        assert_eq!(condition["subject"]["key"], "max.message.bytes");
        operator.run_command(&condition);
        operator.wait_until_cleared(name).await;
        operator.run(&attempt);
    }

    // The node is far from this limit.
    assert!(!operator.try_run("vltava topics create wide --partitions 150").status.success());
    let condition = operator.wait_for("limit-reached").await;
    assert_eq!(condition["subject"]["key"], "vltava.max.partitions");
    assert!(condition["remedy"].as_str().unwrap().contains("on every node"), "{condition}");
    node.stop();
    let _restarted = operator.spawn(condition["command"].as_str().unwrap());
    operator.wait_until_cleared("limit-reached").await;
    operator.run("vltava topics create wide --partitions 150");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejection_at_a_fixed_limit_is_reported_with_its_name() {
    // With a small budget, the memory for decoding would reject the request first.
    let node = start_node(&[("vltava.memory.bytes", "2147483648")]).await;
    let partitions = vec![fetch_request::Partition::default(); 101_000];
    let topic = fetch_request::Topic { topic: "t".into(), partitions, ..Default::default() };
    let request = FetchRequest { topics: vec![topic], ..FetchRequest::default() };
    assert!(Client::connect(node.address()).await.try_ask(4, &request).await.is_err());

    let condition = Operator::of(node.address()).wait_for("fixed-limit-reached").await;
    assert_eq!(condition["subject"]["key"], "fetch-partitions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_connections_are_accepted_after_the_command() {
    let node = start_node(&[("max.connections.per.ip", "12")]).await;
    let accepted = async || {
        let mut clients = Vec::new();
        for _ in 0..16 {
            let mut client = Client::connect(node.address()).await;
            clients.extend(client.try_ask(0, &ApiVersionsRequest::default()).await.is_ok().then_some(client));
        }
        clients.len()
    };
    let operator = Operator::of(node.address());
    let mut found = None;
    eventually("the rejection is reported", async || {
        assert!(accepted().await < 16);
        tokio::time::sleep(super::LOOK_INTERVAL).await;
        found = operator.conditions("connections-rejected").and_then(|all| all.into_iter().next());
        found.is_some()
    })
    .await;
    operator.run_command(&found.unwrap());
    eventually_eq("all are accepted", async || accepted().await, 16).await;
    operator.wait_until_cleared("connections-rejected").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_file_descriptors_restarts_with_more() {
    const LIMIT: usize = 128;
    let mut node = BrokerProcess::prepare(Path::new(VLTAVA), &[("vltava.durability", "kafka")]).with_open_files(LIMIT);
    node.format();
    node.start().await;
    let operator = Operator::of(node.address());
    operator.run(&format!("vltava topics create t --partitions {LIMIT}"));
    let written = async |address| {
        let (mut client, mut count) = (Client::connect(address).await, 0);
        for partition in 0..LIMIT as i32 {
            let response = client.ask(9, &produce_request("t", partition, &["v"])).await;
            count += usize::from(response.responses[0].partition_responses[0].error_code == 0);
        }
        count
    };
    let mut found = None;
    eventually("the shortage is reported", async || {
        written(node.address()).await;
        found = operator.conditions("open-files-low").and_then(|all| all.into_iter().next());
        found.is_some()
    })
    .await;
    node.stop();
    let _restarted = operator.spawn(found.unwrap()["command"].as_str().unwrap());
    operator.wait_until_cleared("open-files-low").await;
    eventually_eq("all partitions are written", async || written(node.address()).await, LIMIT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiring_certificate_is_cleared_by_a_new_file() {
    let (authority, directory) = (Authority::default(), tempfile::tempdir().unwrap());
    let file = directory.path().join("server.pem").display().to_string();
    let write = |(key, certificate): (String, String)| std::fs::write(&file, key + &certificate).unwrap();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    write(authority.issue_until("localhost", now + 86_400));
    let set = [("ssl.keystore.type", "PEM"), ("ssl.keystore.location", &file)];
    let mut node = BrokerProcess::prepare_with(Path::new(VLTAVA), &["PLAINTEXT", "SSL", "CONTROLLER"], &set);
    node.format();
    node.start().await;
    let operator = Operator::of(node.address());
    let condition = operator.wait_for("certificate-expiring").await;
    assert!(
        condition["problem"].as_str().unwrap().starts_with("a certificate of broker 1 expires on 20"),
        "{condition}"
    );
    assert!(condition["cause"].as_str().unwrap().contains(&file), "{condition}");
    write(authority.issue_until("localhost", now + 365 * 86_400));
    operator.wait_until_check_passes(&condition).await;
    operator.wait_until_cleared("certificate-expiring").await;
    Client::connect_tls(node.address_of("SSL"), authority.client(None)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_keys_that_cannot_be_loaded_are_reported_until_the_provider_responds() {
    let provider = IdentityProvider::start().await;
    provider.answer_instead(Some("not a key set"));
    let set =
        [("allow.everyone.if.no.acl.found", "true"), ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "200")];
    let broker = provider.broker(&set).await;
    let operator = Operator::of(broker.address());
    let condition = operator.wait_for("token-keys-failing").await;
    assert!(operator.run_command(&condition).contains(&provider.keys_url()));
    provider.answer_instead(None);
    operator.wait_until_cleared("token-keys-failing").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_show_that_the_balancer_of_a_dedicated_controller_is_blocked() {
    let builder = TestCluster::separate(1, 1).set("vltava.balancer.enable", "true");
    let cluster = builder.set("vltava.balancer.broker.timeout.ms", "3000").start().await;
    let operator = Operator::of(cluster.address(1));
    operator.change(&cluster, "vltava topics create orders --partitions 1 --replication-factor 1").await;
    operator.change(&cluster, "vltava configs alter --broker-defaults --set vltava.balancer.drain=1").await;

    let condition = operator.wait_for("balancer-blocked").await;
    operator.wait_for_output(condition["command"].as_str().unwrap(), "blocked: 1 partition cannot move").await;
    operator.change(&cluster, "vltava cluster drain 1 --cancel").await;
    operator.wait_until_cleared("balancer-blocked").await;
}

/// Only the controller's file has the balancer's keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_balancer_names_its_partitions_and_continues_when_a_broker_is_added() {
    let builder = TestCluster::combined(1).set_for(1, "vltava.balancer.enable", "true");
    let mut cluster = builder.set_for(1, "vltava.balancer.broker.timeout.ms", "3000").start().await;
    let operator = Operator::of(cluster.address(1));
    operator.change(&cluster, "vltava topics create orders --partitions 1 --replication-factor 1").await;
    operator.change(&cluster, "vltava configs alter --broker-defaults --set vltava.balancer.drain=1").await;

    let condition = operator.wait_for("balancer-blocked").await;
    assert_eq!(cluster.metric(1, "vltava_balancer_blocked"), Some(1.0));
    let command = condition["command"].as_str().unwrap();
    operator.wait_for_output(command, "no other broker can take a replica; add one (orders-0)").await;
    operator.wait_for_output(command, "draining: 1").await;

    cluster.add_node(2, Role::Broker).await;
    cluster.start(&[2]).await;
    operator.wait_until_cleared("balancer-blocked").await;
    operator.wait_for_output(command, "drained, and kept empty: 1").await;
    assert_eq!(cluster.metric(1, "vltava_balancer_started_moves_total"), Some(1.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_ignores_group_denials_is_reported_until_it_has_the_claim() {
    const CLAIM: &str = "vltava.acl.groups.claim";
    const DENY: &str = "vltava acls add --principal Group:guests --operation read --deny --topic";
    let cluster = TestCluster::separate(1, 2)
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS");
    let mut cluster = cluster.start().await;
    let operator = Operator::of(cluster.address(1));
    assert!(operator.run(&format!("{DENY} orders")).contains("Warning: Groups do not apply"));
    assert_eq!(operator.wait_for("group-denials-ignored").await["cause"], "no running broker has a groups claim");
    cluster.set(1, CLAIM, "groups");
    cluster.restart(1).await;
    let look = async || {
        tokio::time::sleep(super::LOOK_INTERVAL).await;
        operator.conditions("group-denials-ignored").unwrap_or_default()
    };
    wait_until(
        "only broker 2 is reported",
        look,
        |found| matches!(&found[..], [only] if only["cause"].to_string().contains("older Vltava")),
    )
    .await;

    let condition = operator.wait_for("group-denials-ignored").await;
    assert!(operator.run_command(&condition).contains("Group:guests"));
    let rejected = operator.try_run(&format!("{DENY} payments"));
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("broker 2 would ignore"), "{rejected:?}");
    let checked = operator.try_run("vltava cluster check-migration");
    assert_eq!(checked.status.code(), Some(3), "{checked:?}");
    assert!(String::from_utf8_lossy(&checked.stdout).contains("broker 2 would ignore"), "{checked:?}");

    cluster.set(2, CLAIM, "groups");
    cluster.restart(2).await;
    operator.wait_until_cleared("group-denials-ignored").await;
    operator.change(&cluster, &format!("{DENY} payments")).await;
    assert!(operator.run("vltava cluster check-migration --wait 120").contains("Apache Kafka would ignore"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_its_absent_controller_and_its_unregistration() {
    let mut cluster = TestCluster::separate(1, 1).set("broker.heartbeat.interval.ms", "200");
    cluster = cluster.set("broker.session.timeout.ms", &(3_000 + testkit::stall_allowance_ms()).to_string());
    let mut cluster = cluster.start().await;
    let (controller, operator) = (cluster.controllers()[0], Operator::of(cluster.bootstrap_servers()));
    cluster.stop(controller).await;
    let condition = operator.wait_for("controller-failing").await;
    cluster.start(&[controller]).await;
    operator.run_command(&condition);
    operator.wait_until_cleared("controller-failing").await;

    operator.run("vltava cluster unregister 1");
    let series = "vltava_condition{name=\"broker-unregistered\",severity=\"error\"}";
    eventually_eq("the broker knows", async || cluster.metric(1, series), Some(1.0)).await;
    cluster.restart(1).await;
    operator.run("vltava topics create t");
    assert_eq!(cluster.metric(1, series), Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn descriptions_name_the_dead_voters_of_a_lost_quorum() {
    let mut cluster = TestCluster::combined(3).start().await;
    let operator = Operator::of(cluster.address(3));
    operator.change(&cluster, "vltava topics create orders --replication-factor 3").await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    // If node 3 was the quorum's leader, it still describes the quorum until it has resigned.
    operator.wait_for_error("vltava quorum describe --timeout-ms 5000", "nodes 1, 2 are down").await;

    let described = operator.run("vltava cluster describe --timeout-ms 5000 2>&1");
    assert_eq!(described.lines().filter(|line| line.ends_with(" unreachable")).count(), 2, "{described}");
    assert!(described.contains("nodes 1, 2 are down") && !described.contains("format a new one"), "{described}");
    let topic = operator.run("vltava topics describe orders --timeout-ms 5000 2>&1");
    assert!(topic.contains("PARTITION") && topic.contains("the reassignments could not be read"), "{topic}");
}
