//! `vltava cluster health`, `safe-to-stop`, `rebalance`, `drain` and `check-migration` against real clusters.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use security::{Operation, ResourceType};
use serde_json::{Value, json};
use testkit::{ClosedPort, Proxy, Role, TestBroker, TestCluster, eventually_eq, wait_until};
use vltava_client::{
    Admin, AdminConfig, ConfigChange, ConfigResource, ConfigSource, DescribeConfigs, Execution, IsolationLevel,
    NewTopic, OffsetSpec, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

use crate::interrupted::VLTAVA;
use crate::retrying::until_warning;

const TOPIC: &str = "orders";
const RATE: &str = "leader.replication.throttled.rate";
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// The command line and an admin client for one cluster.
struct Operator {
    servers: String,
    admin: Admin,
}

impl Operator {
    /// Creates the topic with these replicas, and writes one record to each partition.
    async fn with_topic(cluster: &TestCluster, replicas: &[&[i32]]) -> Operator {
        let servers = cluster.bootstrap_servers();
        let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
        let assignments = (0..).zip(replicas.iter().map(|it| it.to_vec())).collect();
        let created = admin.create_topics([NewTopic::assigned(TOPIC, assignments)], Execution::Apply).await;
        assert!(created[TOPIC].is_ok(), "{created:?}");
        let producer = Producer::new(ProducerConfig::new(servers.as_str())).unwrap();
        for partition in 0..replicas.len() as i32 {
            let record = ProducerRecord::to(TOPIC).partition(partition).value("record");
            producer.send(record).await.unwrap().await.unwrap();
        }
        producer.close().await;
        cluster.await_metadata().await;
        Operator { servers, admin }
    }

    fn spawn(&self, words: &str) -> Child {
        let mut command = Command::new(VLTAVA);
        command.arg("cluster").args(words.split(' ')).args(["--bootstrap-server", &self.servers]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    async fn text(&self, words: &str, code: i32) -> String {
        finish(self.spawn(words), code).await
    }

    async fn json(&self, words: &str, code: i32) -> Value {
        serde_json::from_str(&self.text(&format!("{words} --json"), code).await).unwrap()
    }

    /// The number of replicas and of leaderships of each broker that has any.
    async fn loads(&self) -> BTreeMap<i32, (usize, usize)> {
        let mut loads: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
        for partition in self.admin.describe_topics([TOPIC]).await.remove(TOPIC).unwrap().unwrap().partitions {
            partition.replicas.iter().for_each(|id| loads.entry(*id).or_default().0 += 1);
            partition.leader.into_iter().for_each(|id| loads.entry(id).or_default().1 += 1);
        }
        loads
    }

    async fn moving(&self) -> usize {
        self.admin.list_partition_reassignments(None).await.unwrap().len()
    }

    /// The throttle settings of the topic and of broker 1.
    async fn throttles(&self) -> BTreeMap<String, String> {
        let resources = [ConfigResource::topic(TOPIC), ConfigResource::broker(1)];
        let entries = self.admin.describe_configs(resources, DescribeConfigs::default()).await;
        let entries = entries.into_values().flat_map(Result::unwrap).filter(|it| it.name.contains(".throttled."));
        let set = entries.filter(|it| matches!(it.source, ConfigSource::DynamicTopic | ConfigSource::DynamicBroker));
        set.map(|it| (it.name, it.value.unwrap())).collect()
    }

    /// Returns when every broker has the change.
    async fn alter(&self, cluster: &TestCluster, resource: ConfigResource, change: ConfigChange) {
        let altered = self.admin.alter_configs([(resource, vec![change])], Execution::Apply).await;
        assert!(altered.values().all(Result::is_ok), "{altered:?}");
        cluster.await_metadata().await;
    }

    /// Starts a command whose first move cannot finish, and ends it with SIGINT.
    async fn interrupt(&self, words: &str) {
        let child = self.spawn(words);
        wait_until("a move has started", async || self.moving().await, |it| *it > 0).await;
        assert!(testkit::send_signal("-INT", child.id()));
        assert!(finish(child, 130).await.contains("repeat the command to resume"));
    }
}

/// Checks the exit code, and returns the standard output.
async fn finish(child: Child, code: i32) -> String {
    let output = tokio::task::spawn_blocking(|| child.wait_with_output()).await.unwrap().unwrap();
    let (out, err) = (String::from_utf8(output.stdout).unwrap(), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{out}{err}");
    out
}

fn errors(document: &Value) -> Vec<&str> {
    let findings = document["findings"].as_array().unwrap().iter();
    findings.filter(|it| it["severity"] == "error").map(|it| it["check"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_and_safe_to_stop_follow_a_restart() {
    let mut cluster = TestCluster::combined(3).set("min.insync.replicas", "2").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]).await;
    assert_eq!(operator.text("health --strict --wait 120", 0).await, "the cluster is healthy\n");
    assert_eq!(operator.json("safe-to-stop 3 --dry-run --wait 120", 0).await["safe"], true);
    assert_eq!(errors(&operator.json("safe-to-stop 9", 3).await), ["unknown-node"]);
    assert_eq!(errors(&operator.json("drain 3", 3).await), ["too-few-brokers", "needed-voter"]);
    let migration = operator.json("check-migration --strict --wait 120", 0).await;
    assert_eq!(migration["ready"], true);
    assert_eq!(migration["memory_budget"]["bytes"], 256 << 20);
    assert_eq!(migration["memory_budget"]["not_counted"], json!(["connections", "producers", "segments"]));

    cluster.stop(3).await;
    cluster.await_metadata().await;
    // A running voter is also behind while the machine stalls it.
    let check = async || operator.json("health", 3).await;
    let health = wait_until("only voter 3 is behind", check, |it| it["findings"][0]["nodes"] == json!([3])).await;
    assert_eq!(errors(&health), ["voter-behind", "broker-down", "under-replicated"]);
    assert_eq!((&health["healthy"], &health["findings"][2]["nodes"]), (&json!(false), &json!([3])));
    let problem = &health["problems"][0];
    assert_eq!((&problem["finding"], &problem["effects"]), (&json!(1), &json!([0, 2])));
    let check = async || operator.text("health", 3).await;
    let text = wait_until("only voter 3 is behind", check, |it| it.contains("voter 3 is not caught up")).await;
    assert!(text.starts_with("error: broker 3 is down\n  clients  not affected\n"), "{text}");
    assert!(text.matches("error: ").count() == 1, "{text}");
    assert!(text.contains("  runbook  docs/how-to/replace-a-machine.md\n  effect   voter 3 is not"), "{text}");
    assert!(text.contains("`vltava format --cluster-id=") && !text.contains("drain"), "{text}");
    operator.json("health --ignore voter-behind,broker-down", 3).await;
    let counted =
        operator.json("health --ignore voter-behind,broker-down,under-replicated --expect-brokers 3", 3).await;
    assert!(errors(&counted).contains(&"too-few-brokers"), "{counted}");
    let ignored = operator.json("health --ignore voter-behind,broker-down,under-replicated", 0).await;
    assert_eq!(errors(&ignored), errors(&health));
    operator.text("safe-to-stop 1 --ignore quorum-majority,under-min-isr", 2).await;
    assert_eq!(errors(&operator.json("safe-to-stop 1", 3).await), ["quorum-majority", "under-min-isr"]);
    assert_eq!(errors(&operator.json("rebalance", 3).await), ["broker-down"]);

    let waiting = operator.spawn("safe-to-stop 1 --wait 120");
    cluster.start(&[3]).await;
    assert_eq!(finish(waiting, 0).await, "node 1 is safe to stop\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebalance_spreads_over_racks_and_drain_removes_the_voter() {
    let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "c")].into_iter();
    let builder = racks.fold(TestCluster::combined(4).dynamic(), |it, (id, rack)| it.set_for(id, "broker.rack", rack));
    let cluster = builder.start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 2][..]; 8]).await;

    let planned = operator.json("rebalance --dry-run --throttle 1M", 0).await;
    assert_eq!((&planned["status"], planned["moves"].as_array().unwrap().len()), (&json!("planned"), 8));
    assert_eq!((operator.loads().await.len(), operator.throttles().await.len()), (2, 0));
    let done = operator.json("rebalance --max-moves 5", 0).await;
    assert_eq!((&done["status"], &done["moves"]), (&json!("done"), &planned["moves"]));
    let even: BTreeMap<i32, (usize, usize)> = (1..=4).map(|id| (id, (4, 2))).collect();
    eventually_eq("the load is even", async || operator.loads().await, even).await;
    cluster.await_metadata().await;
    assert!(operator.text("rebalance", 0).await.ends_with("no replica needs to move\n"));

    assert_eq!(errors(&operator.json("drain 4 --exclude 3", 3).await), ["too-few-racks"]);
    operator.text("drain 4 --exclude 9", 2).await;
    let drained = operator.text("drain 4", 0).await;
    assert!(
        drained.contains("removed node 4 from the voters") && drained.contains("cluster unregister 4"),
        "{drained}"
    );
    wait_until("node 4 is empty", async || operator.loads().await, |it| !it.contains_key(&4)).await;
    let voters = operator.admin.describe_quorum().await.unwrap().voters;
    assert!(voters.len() == 3 && voters.iter().all(|voter| voter.id != 4), "{voters:?}");
    let latest = (0..8).map(|partition| (TopicPartition::new(TOPIC, partition), OffsetSpec::Latest));
    let ends = operator.admin.list_offsets(latest, IsolationLevel::ReadCommitted).await;
    assert!(ends.values().all(|end| end.as_ref().unwrap().offset == Some(1)), "{ends:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_drain_is_cancelled_or_resumed_and_its_throttle_removed() {
    let cluster = TestCluster::separate(1, 2).proxied().start().await;
    let operator = Operator::with_topic(&cluster, &[&[1][..]; 3]).await;
    operator.alter(&cluster, ConfigResource::broker(1), ConfigChange::set(RATE, "5000")).await;
    assert_eq!(operator.throttles().await.len(), 1);
    assert_eq!(errors(&operator.json("drain 1 --throttle 1M", 3).await), ["own-throttle"]);
    operator.alter(&cluster, ConfigResource::broker(1), ConfigChange::delete(RATE)).await;
    assert!(operator.throttles().await.is_empty());

    cluster.replication_proxy(1).pause();
    operator.interrupt("drain 1 --throttle 1M --max-moves 1").await;
    eventually_eq("the throttle is set", async || operator.throttles().await.len(), 4).await;
    cluster.await_metadata().await;
    let throttles = operator.throttles().await;
    assert_eq!([RATE, LEADERS, FOLLOWERS].map(|key| throttles[key].as_str()), ["1048576", "0:1", "0:2"]);
    assert_eq!(operator.text("drain 1 --cancel --dry-run", 0).await.lines().last(), Some("would cancel 1 move"));
    assert_eq!(operator.text("drain 1 --cancel", 0).await, "cancelled 1 move\n");
    let state = async || (operator.throttles().await, operator.loads().await);
    wait_until("the replicas are back and the throttle is removed", state, |(throttles, loads)| {
        throttles.is_empty() && loads.keys().eq([&1])
    })
    .await;

    // A list of all replicas is the operator's own.
    operator.alter(&cluster, ConfigResource::topic(TOPIC), ConfigChange::set(LEADERS, "*")).await;
    assert_eq!(operator.throttles().await.len(), 1);
    operator.interrupt("drain 1 --throttle 2M --max-moves 1").await;
    cluster.await_metadata().await;
    let planned = operator.json("drain 1 --dry-run", 0).await;
    let lengths = ["resumed", "moves"].map(|field| planned[field].as_array().unwrap().len());
    assert_eq!((lengths, &planned["throttle"]), ([1, 2], &json!(2 << 20)));
    let resumed = operator.spawn("drain 1");
    // If the move ended earlier, the command could plan from a broker that still has its old and new replicas.
    wait_until("the command has made its plan", async || operator.moving().await, |it| *it > 1).await;
    cluster.replication_proxy(1).resume();
    assert!(finish(resumed, 0).await.contains("node 1 is drained"));
    let own: BTreeMap<String, String> = [(LEADERS.to_owned(), "*".to_owned())].into();
    let state = async || (operator.throttles().await, operator.loads().await);
    wait_until("broker 2 has all replicas and the throttle is removed", state, |(throttles, loads)| {
        *throttles == own && loads.keys().eq([&2])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_broker_is_drained_from_the_remaining_replicas() {
    let mut cluster = TestCluster::separate(1, 3).start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 2], &[2, 1]]).await;
    cluster.stop(1).await;
    cluster.await_metadata().await;
    assert_eq!(errors(&operator.json("drain 101", 3).await), ["needed-voter"]);
    let drained = operator.json("drain 1 --throttle 1M", 0).await;
    assert_eq!(drained["next_steps"][1], "run `vltava cluster unregister 1`");
    operator.text("unregister 1", 0).await;
    assert_eq!(operator.text("health --strict --wait 120", 0).await, "the cluster is healthy\n");
    cluster.await_metadata().await;
    assert_eq!(operator.loads().await, BTreeMap::from([(2, (2, 1)), (3, (2, 1))]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_tool_throttles_a_move_off_a_dead_broker() {
    let mut cluster = TestCluster::separate(1, 3).start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 3]]).await;
    cluster.kill(3).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let plan = json!({"version": 1, "partitions": [{"topic": TOPIC, "partition": 0, "replicas": [1, 2]}]});
    serde_json::to_writer(file.as_file(), &plan).unwrap();
    let tool = format!("kafka-reassign-partitions --reassignment-json-file {}", file.path().display());
    let warning = stderr(&operator.servers, &format!("{tool} --execute --throttle 1000000"), 0).await;
    assert!(warning.contains("broker 3 is down"), "{warning}");
    eventually_eq("the throttle is set", async || operator.throttles().await.len(), 4).await;
    wait_until("the replica has moved", async || operator.loads().await, |it| it.keys().eq(&[1, 2])).await;
    cluster.await_metadata().await;

    cluster.kill(2).await;
    let warning = stderr(&operator.servers, &format!("{tool} --verify"), 0).await;
    assert!(warning.contains("broker 2 is down"), "{warning}");
    wait_until("the throttle is removed", async || operator.throttles().await, |it| it.is_empty()).await;
}

fn command(servers: &str, words: &str) -> Command {
    let mut command = Command::new(VLTAVA);
    command.args(words.split(' ')).args(["--bootstrap-server", servers]).stdin(Stdio::null());
    command
}

/// Runs any subcommand, checks the exit code, and returns the standard error.
async fn stderr(servers: &str, words: &str, code: i32) -> String {
    let mut command = command(servers, words);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{words}: {err}");
    err
}

fn finding<'a>(document: &'a Value, check: &str) -> Option<&'a Value> {
    document["findings"].as_array().unwrap().iter().find(|it| it["check"] == check)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_calls_avoid_a_frozen_broker() {
    let mut cluster = TestCluster::separate(1, 2).proxied().format().await;
    let proxy = Proxy::start().await;
    proxy.pass_to(cluster.address(2));
    let (live, frozen) = (cluster.address(1).to_string(), proxy.address().to_string());
    let listeners = format!("CLIENT://{frozen},REPLICATION://{}", cluster.replication_proxy(2).address());
    cluster.set(2, "advertised.listeners", &listeners);
    cluster.start(&[101, 1, 2]).await;
    let admin = Admin::new(AdminConfig::new(frozen.as_str())).unwrap().within(Duration::from_secs(20));
    admin.list_topics().await.unwrap();

    proxy.pause();
    assert_eq!(admin.nodes().await.unwrap().len(), 2);
    admin.describe_quorum().await.unwrap();
    admin.list_partition_reassignments(None).await.unwrap();
    stderr(&format!("{frozen},{live}"), "topics list", 0).await;
    let fresh = Admin::new(AdminConfig::new(live.as_str())).unwrap();
    fresh.list_topics().await.unwrap();
    let mut directories = fresh.within(Duration::from_millis(200)).describe_log_dirs([2]).await;
    let error = directories.remove(&2).unwrap().unwrap_err().to_string();
    assert!(error.contains("timed out after 200ms") && !error.contains("30s") && !error.contains('_'), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_that_another_client_cancels_starts_no_further_move() {
    let cluster = TestCluster::separate(1, 2).proxied().start().await;
    let operator = Operator::with_topic(&cluster, &[&[1][..]; 2]).await;
    cluster.replication_proxy(1).pause();
    let drain = operator.spawn("drain 1 --max-moves 1");
    wait_until("a move has started", async || operator.moving().await, |it| *it > 0).await;
    cluster.await_metadata().await;

    assert_eq!(operator.text("drain 1 --cancel", 0).await, "cancelled 1 move\n");
    finish(drain, 1).await;
    assert_eq!(operator.moving().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttle_on_a_stopped_broker_is_reported_and_removed_later() {
    let mut cluster = TestCluster::separate(1, 2).proxied().start().await;
    let operator = Operator::with_topic(&cluster, &[&[1]]).await;
    cluster.replication_proxy(1).pause();
    let mut drain = operator.spawn("drain 1 --throttle 30K");
    wait_until("a move has started", async || operator.moving().await, |it| *it > 0).await;
    cluster.stop(2).await;
    let mut lines = BufReader::new(drain.stderr.take().unwrap()).lines();
    let warning = tokio::task::spawn_blocking(move || lines.next()).await.unwrap();
    drain.kill().unwrap();
    drain.wait().unwrap();
    assert!(warning.unwrap().unwrap().contains("broker 2 does not respond"));
    let warning = stderr(&operator.servers, "cluster drain 1 --cancel", 0).await;
    assert!(warning.contains("broker 2 is down and may keep the throttle"), "{warning}");

    cluster.replication_proxy(1).resume();
    cluster.start(&[2]).await;
    assert!(finding(&operator.json("health --wait 120", 0).await, "throttle-left").is_some());
    operator.text("drain 1 --throttle 1M --dry-run", 0).await;
    assert_eq!(stderr(&operator.servers, "cluster rebalance --cancel", 0).await, "");
    let overrides = async || -> Vec<_> {
        let described = operator.admin.describe_configs([ConfigResource::broker(2)], DescribeConfigs::default()).await;
        described.into_values().flat_map(Result::unwrap).filter(|it| it.source == ConfigSource::DynamicBroker).collect()
    };
    wait_until("broker 2 has no throttle", overrides, Vec::is_empty).await;
    wait_until("no throttle is left", async || operator.throttles().await, |it| it.is_empty()).await;

    operator.alter(&cluster, ConfigResource::broker(1), ConfigChange::set(RATE, "5000")).await;
    assert_eq!(operator.throttles().await.len(), 1);
    let rejected = operator.text("drain 1 --throttle 1M", 3).await;
    stderr(&operator.servers, rejected.split('`').nth(1).unwrap().trim_start_matches("vltava "), 0).await;
    wait_until("the suggested command removes the rate", async || operator.throttles().await, |it| it.is_empty()).await;
}

/// Runs `quorum add` for a controller with this id, directory id and address.
async fn add_voter(servers: &str, (id, directory, address): (i32, &str, &str), flags: &str, code: i32) -> String {
    let data = tempfile::tempdir().unwrap();
    let meta = format!("version=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qk\nnode.id={id}\ndirectory.id={directory}\n");
    std::fs::write(data.path().join("meta.properties"), meta).unwrap();
    let properties = format!(
        "process.roles=controller\nnode.id={id}\nlisteners=CONTROLLER://{address}\nlog.dirs={}\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers={address}\n",
        data.path().display()
    );
    let file = data.path().join("controller.properties");
    std::fs::write(&file, properties).unwrap();
    stderr(servers, &format!("quorum add {}{flags}", file.display()), code).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_voter_is_not_reported_as_removed() {
    let cluster = TestCluster::combined(1).dynamic().start().await;
    let error = stderr(&cluster.bootstrap_servers(), "quorum remove 1", 1).await;
    assert!(error.contains("node 1 is the last voter; add another one first"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassignment_from_a_replaced_only_disk_waits_for_an_unclean_election() {
    let mut cluster = TestCluster::separate(1, 2).set("min.insync.replicas", "2").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1]]).await;
    let (servers, cluster_id) = (&operator.servers, cluster.cluster_id().to_owned());
    let unclean = NewTopic::assigned("u", [(0, vec![1])].into()).config("unclean.leader.election.enable", "true");
    assert!(operator.admin.create_topics([unclean], Execution::Apply).await["u"].is_ok());
    cluster.await_metadata().await;
    cluster.stop(1).await;
    cluster.replace_disk(1, &cluster_id);
    cluster.start(&[1]).await;
    cluster.await_metadata().await;

    let warning = stderr(servers, "partitions reassign orders:0=2 u:0=2", 0).await;
    assert!(warning.contains("orders-0") && warning.contains("vltava cluster health"), "{warning}");
    cluster.await_metadata().await;
    // `u` gets its leader once both brokers have reported their logs.
    let leader = async || operator.admin.describe_topics(["u"]).await.remove("u")?.ok()?.partitions[0].leader;
    eventually_eq("the unclean election", leader, Some(2)).await;
    cluster.await_metadata().await;
    assert_eq!(operator.loads().await, BTreeMap::from([(1, (1, 0)), (2, (1, 0))]));

    stderr(servers, "partitions elect --unclean orders:0", 0).await;
    eventually_eq("broker 2 leads alone", async || operator.loads().await, BTreeMap::from([(2, (1, 1))])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_with_a_replaced_disk_returns_by_itself_and_can_be_removed_and_added() {
    let mut cluster = TestCluster::separate(3, 1).dynamic().start().await;
    let operator = Operator::with_topic(&cluster, &[&[1]]).await;
    let id = if operator.admin.describe_quorum().await.unwrap().leader == 103 { 102 } else { 103 };
    let (servers, cluster_id) = (&operator.servers, cluster.cluster_id().to_owned());
    let directory_of_voter = async || {
        let voters = operator.admin.describe_quorum().await.unwrap().voters;
        voters.into_iter().find(|it| it.id == id).map(|it| it.directory_id)
    };
    let old = directory_of_voter().await.unwrap();
    cluster.stop(id).await;
    cluster.replace_disk(id, &cluster_id);
    cluster.start(&[id]).await;
    let is_replaced = |now: &Option<_>| now.is_some() && *now != Some(old);
    let directory = wait_until("the new disk is a voter", directory_of_voter, is_replaced).await.unwrap().to_string();
    let address = cluster.controller_address(id).to_string();
    operator.text("health --wait 60", 0).await;

    let unknown = "AAAAAAAAAAEAAAAAAAAAAQ";
    let error = add_voter(servers, (id, unknown, &address), "", 1).await;
    assert!(error.contains("has changed from") && error.contains("a voter again by itself"), "{error}");
    stderr(servers, &format!("quorum remove {id}"), 0).await;
    let remedy = format!("run `vltava quorum add /etc/vltava/server.properties` on node {id}");
    // A newly elected leader knows the observer only after its next fetch.
    wait_until("two voters are reported", async || operator.text("health", 0).await, |it| it.contains(&remedy)).await;

    // The timeout also limits each request, so it must outlast a stall of the machine.
    let seconds = 10 + testkit::stall_allowance_ms() / 1_000;
    let timeout = &format!(" --timeout-ms {seconds}000");
    let error = add_voter(servers, (id, unknown, &address), timeout, 1).await;
    assert!(error.contains(&format!("has not caught up with the leader within {seconds}s")), "{error}");
    add_voter(servers, (id, &directory, &address), "", 0).await;
    let closed = ClosedPort::bind();
    let error = add_voter(servers, (104, unknown, &closed.to_string()), timeout, 1).await;
    assert!(error.contains(&format!("controller 104 is unreachable at {closed}")), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_still_needed_is_not_removed_silently() {
    let mut cluster = TestCluster::combined(3).start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 3]]).await;
    let error = stderr(&operator.servers, "quorum remove 3", 1).await;
    assert!(error.contains("the quorum is static") && error.contains("kraft.version=1"), "{error}");
    let error = stderr(&operator.servers, "cluster unregister 9", 1).await;
    assert!(error.starts_with("error: broker 9 is not registered"), "{error}");
    cluster.stop(3).await;
    let warnings = stderr(&operator.servers, "cluster unregister 3", 0).await;
    assert!(warnings.contains("still has 1 replica:") && warnings.contains("is still a voter"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_security_protocol_is_reported_before_the_timeout() {
    let (secured, plain) = (TestBroker::secured_with(&[]).await, TestBroker::in_memory().await);
    let (authority, directory) = (testkit::Authority::default(), tempfile::tempdir().unwrap());
    let roots = directory.path().join("ca.pem");
    std::fs::write(&roots, authority.certificate()).unwrap();
    let tls = format!("-X security.protocol=SSL -X ssl.ca.location={}", roots.display());
    let cases = [
        (secured.sasl_address(), "-X sasl.usrname=x", &["may require SASL", "did you mean `sasl.username`"][..]),
        (plain.address(), tls.as_str(), &["may not use TLS"][..]),
    ];
    for (address, flags, causes) in cases {
        let servers = address.to_string();
        // With a timeout of its own, a command keeps trying and reports the cause as a warning.
        let warning = until_warning(command(&servers, &format!("topics list {flags}"))).await;
        assert!(warning.contains(causes[0]), "{warning}");
        stderr(&servers, &format!("topics list {flags} --timeout-ms 200"), 1).await;
        let error = stderr(&servers, &format!("produce orders {} {flags}", roots.display()), 1).await;
        assert!(causes.iter().all(|cause| error.contains(cause)), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn balancer_grows_heals_and_drains_a_cluster_under_load() {
    let builder = TestCluster::separate(1, 3).set("vltava.balancer.broker.timeout.ms", "3000");
    let mut cluster = builder.set("vltava.balancer.enable", "true").set("min.insync.replicas", "2").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1, 2, 3][..]; 10]).await;
    let producer = Producer::new(ProducerConfig::new(operator.servers.as_str())).unwrap();
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let writer = tokio::spawn(async move {
        let mut acknowledged: i64 = 0;
        while stopped.try_recv().is_err() {
            let value = format!("{acknowledged}");
            let record = ProducerRecord::to(TOPIC).partition((acknowledged % 10) as i32).value(value.as_str());
            producer.send(record).await.unwrap().await.unwrap();
            acknowledged += 1;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        acknowledged
    });

    for id in [4, 5] {
        cluster.add_node(id, Role::Broker).await;
    }
    cluster.start(&[4, 5]).await;
    let even: BTreeMap<i32, (usize, usize)> = (1..=5).map(|id| (id, (6, 2))).collect();
    eventually_eq("the new brokers have their share", async || operator.loads().await, even).await;
    assert_eq!(operator.json("describe", 0).await["load"].as_array().unwrap().len(), 5);

    cluster.kill(4).await;
    wait_until("the lost replicas are replaced", async || operator.loads().await, |it| !it.contains_key(&4)).await;
    let drained = operator.text("drain 5", 0).await;
    assert!(drained.contains("node 5 is drained") && !drained.contains("stop it soon"), "{drained}");
    wait_until("broker 5 is empty", async || operator.loads().await, |it| it.keys().eq([&1, &2, &3])).await;
    assert_eq!(operator.json("balancer", 0).await["draining"], json!([5]));
    assert!(operator.throttles().await.is_empty());

    stop.send(()).unwrap();
    let acknowledged: i64 = writer.await.unwrap();
    // Only a leader serves consumers, so the leaders must stay in place.
    operator.alter(&cluster, ConfigResource::brokers(), ConfigChange::set("vltava.balancer.enable", "false")).await;
    let topic = operator.admin.describe_topics([TOPIC]).await.remove(TOPIC).unwrap().unwrap();
    assert_eq!(topic.partitions.len(), 10);
    for described in topic.partitions {
        let (partition, leader) = (described.partition, described.leader.unwrap());
        let mut expected = vec!["record".to_owned()];
        expected.extend((i64::from(partition)..acknowledged).step_by(10).map(|it| it.to_string()));
        let read = async || {
            let mut client = testkit::Client::connect(cluster.address(leader)).await;
            testkit::committed_values(&mut client, TOPIC, partition).await
        };
        eventually_eq("each acknowledged record is there once", read, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_of_the_balancer_rejects_a_throttle_and_can_be_cancelled_while_it_is_off() {
    let cluster = TestCluster::separate(1, 2).set("vltava.balancer.enable", "true").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1], &[1]]).await;
    assert!(finding(&operator.json("health --wait 120", 0).await, "uneven").is_some());
    operator.text("drain 2 --throttle 1M", 0).await;
    cluster.await_metadata().await;
    assert_eq!(finding(&operator.json("health --wait 120", 0).await, "uneven"), None);
    assert_eq!(operator.json("balancer", 0).await["draining"], json!([2]));
    operator.text("drain 2 --throttle 1M", 2).await;

    operator.alter(&cluster, ConfigResource::brokers(), ConfigChange::set("vltava.balancer.enable", "false")).await;
    assert_eq!(operator.json("balancer", 0).await["draining"], json!([2]));
    operator.text("drain 2 --cancel", 0).await;
    cluster.await_metadata().await;
    assert_eq!(operator.json("balancer", 0).await["draining"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_of_the_balancer_is_not_under_replicated_and_cancelling_says_how_to_stop_it() {
    let builder = TestCluster::separate(1, 2).proxied().set("vltava.balancer.enable", "true");
    let cluster = builder.set("vltava.balancer.broker.timeout.ms", "90000").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1]]).await;
    cluster.replication_proxy(1).pause();
    operator.alter(&cluster, ConfigResource::brokers(), ConfigChange::set("vltava.balancer.drain", "1")).await;
    eventually_eq("a move has started", async || operator.json("balancer", 0).await["state"].take(), "moving").await;
    cluster.await_metadata().await;
    let gauge = |name: &str| cluster.metric(1, &format!("kafka_server_replicamanager_{name}partitions"));
    assert_eq!(["reassigning", "underreplicated"].map(gauge), [Some(1.0), Some(0.0)]);

    let warning = stderr(&operator.servers, "cluster rebalance --cancel", 0).await;
    assert!(warning.contains("vltava.balancer.enable=false"), "{warning}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_drain_counts_the_moves_that_the_balancer_cancels() {
    let builder = TestCluster::separate(1, 2).proxied().set("vltava.balancer.enable", "true");
    let cluster = builder.set("vltava.balancer.broker.timeout.ms", "90000").start().await;
    let operator = Operator::with_topic(&cluster, &[&[1]]).await;
    cluster.replication_proxy(1).pause();
    operator.alter(&cluster, ConfigResource::brokers(), ConfigChange::set("vltava.balancer.drain", "1")).await;
    eventually_eq("a move has started", async || operator.moving().await, 1).await;
    cluster.await_metadata().await;

    assert_eq!(operator.text("drain 1 --cancel", 0).await, "cancelled 1 move\nbroker 1 is no longer drained\n");

    operator.alter(&cluster, ConfigResource::brokers(), ConfigChange::set("vltava.balancer.drain", "66")).await;
    assert!(operator.text("drain 66 --cancel", 0).await.ends_with("broker 66 is no longer drained\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_is_rejected_if_acls_hide_partitions() {
    let broker = TestBroker::secured_with(&[("super.users", "User:admin;User:ANONYMOUS")]).await;
    let admin = Admin::new(AdminConfig::new(broker.address().to_string())).unwrap();
    let created = admin.create_topics([NewTopic::new(TOPIC, 1, 1)], Execution::Apply).await;
    assert!(created[TOPIC].is_ok(), "{created:?}");
    for operation in [Operation::Describe, Operation::DescribeConfigs, Operation::Alter] {
        broker.allow("alice", operation, ResourceType::Cluster, "kafka-cluster").await;
    }

    let operator = Operator { servers: broker.sasl_address().to_string(), admin };
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=alice \
                 -X sasl.password=alice-secret";
    let rejected = operator.json(&format!("drain 1 --keep-voter {login}"), 3).await;
    assert!(errors(&rejected).contains(&"hidden-partitions"), "{rejected}");
}
