//! Several workers in one group.

use serde_json::{Value, json};
use testkit::{Proxy, TestBroker, eventually_eq, wait_until};
use vltava_client::{Admin, AdminConfig, ErrorCode, Producer, ProducerConfig, ProducerRecord};
use vltava_connect::Mode;

use crate::harness::{Api, QUICK_GROUPS, broker, config, counter, output};

/// The number of running tasks that a status shows on a worker.
fn running_on(status: &Value, worker: &str) -> usize {
    let tasks = status["tasks"].as_array().into_iter().flatten();
    tasks.filter(|task| task["state"] == "RUNNING" && task["worker_id"] == worker).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_share_tasks_and_take_over_from_a_killed_leader() {
    let broker = broker().await;
    let session_timeout_ms = testkit::short_timeout_ms().to_string();
    let set = [("exactly.once.source.support", "enabled"), ("session.timeout.ms", session_timeout_ms.as_str())];
    let leader = Api::joined(broker.address(), &set).await;
    let follower = Api::joined(broker.address(), &set).await;
    // The follower forwards its writes, and runs the second connector, whose tasks it sends to the leader.
    follower.worker.create_connector(counter(json!({"name": "a/b ü", "count": 0, "tasks.max": 2}))).await.unwrap();
    follower.expect(201, "PUT /connectors/c/config", counter(json!({"tasks.max": 4, "count": 1}))).await;
    let (first, second) = (leader.id(), follower.id());
    let is_shared = |all: &Value| {
        let count = |worker| ["a/b ü", "c"].iter().map(|name| running_on(&all[name]["status"], worker)).sum::<usize>();
        count(&first) == 3 && count(&second) == 3
    };
    leader.until("/connectors?expand=status", is_shared).await;
    follower.until_offsets(4, 1).await;

    follower.expect(204, "PUT /admin/loggers/vltava_connect?scope=cluster", json!({"level": "debug"})).await;
    leader.until("/admin/loggers/vltava_connect", |it| it["level"] == "DEBUG" && it["last_modified"].is_i64()).await;

    drop(leader);
    follower.until("/connectors/c/status", |status| running_on(status, &second) == 4).await;
    follower.expect(200, "PATCH /connectors/c/config", json!({"count": 2})).await;
    follower.until_offsets(4, 2).await;
    // A transaction's marker may reach the offsets topic before it reaches the output.
    let is_complete = |values: &Vec<String>| values.len() >= 8;
    let values = wait_until("the output is committed", async || output(&broker).await, is_complete).await;
    assert_eq!(values, ["0:0", "0:1", "1:0", "1:1", "2:0", "2:1", "3:0", "3:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_worker_gets_tasks_and_returns_them_when_it_stops() {
    // Only a LeaveGroup request moves the tasks within the test's time.
    let (broker, set) = (broker().await, [("session.timeout.ms", "600000")]);
    let first = Api::joined(broker.address(), &set).await;
    first.expect(201, "PUT /connectors/c/config", counter(json!({"tasks.max": 2, "count": 1}))).await;
    first.until_tasks(2, "RUNNING").await;
    let second = Api::joined(broker.address(), &set).await;
    second.until("/connectors/c/status", |status| running_on(status, &second.id()) == 1).await;
    second.worker.stop().await;
    first.until("/connectors/c/status", |status| running_on(status, &first.id()) == 2).await;
    first.until_offsets(2, 1).await;
    assert_eq!(output(&broker).await, ["0:0", "1:0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn task_that_waits_for_a_lost_worker_is_reported_until_it_runs_again() {
    let broker = broker().await;
    let address = format!("http://127.0.0.1:{}", testkit::free_port());
    let set = [("session.timeout.ms", "600000"), ("scheduled.rebalance.max.delay.ms", "600000")];
    let at_one_address = [set[0], set[1], ("listeners", address.as_str())];
    let leader = Api::joined(broker.address(), &set).await;
    let second = Api::joined(broker.address(), &at_one_address).await;
    leader.expect(201, "PUT /connectors/c/config", counter(json!({"tasks.max": 2, "count": 1}))).await;
    leader.until("/connectors/c/status", |status| running_on(status, &second.id()) == 1).await;
    let has_stalled = |page: &Value, count: &str| {
        page.as_str().unwrap().lines().any(|line| line.contains("{name=\"task-stalled\"") && line.ends_with(count))
    };

    second.worker.stop().await;
    leader.until("/metrics", |page| has_stalled(page, " 1")).await;
    let _returned = Api::joined(broker.address(), &at_one_address).await;
    leader.until_tasks(2, "RUNNING").await;
    leader.until("/metrics", |page| !has_stalled(page, " 1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fewer_tasks_start_only_after_the_previous_ones_are_fenced() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[("exactly.once.source.support", "enabled")]).await;
    api.expect(201, "PUT /connectors/c/config", counter(json!({"tasks.max": 2, "count": 1}))).await;
    api.until_offsets(2, 1).await;
    // This producer simulates a second task that is still running elsewhere, with an open transaction.
    let address = broker.address().to_string();
    let zombie =
        Producer::new(ProducerConfig::new(address.as_str()).transactional_id("connect-cluster-c-1".to_owned()))
            .unwrap();
    zombie.init_transactions().await.unwrap();
    zombie.begin_transaction().unwrap();
    zombie.send(ProducerRecord::to("out").value("zombie")).await.unwrap().await.unwrap();

    api.expect(200, "PATCH /connectors/c/config", json!({"tasks.max": 1, "count": 2})).await;
    wait_until("the new task writes", async || output(&broker).await.len(), |it| *it > 2).await;
    let code = zombie.commit_transaction().await.unwrap_err().code();
    assert!(matches!(code, Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)), "{code:?}");
    assert_eq!(output(&broker).await, ["0:0", "0:1", "1:0"]);

    // A leader that has been fenced fails its write, and becomes the writer again through a rebalance.
    let admin = Admin::new(AdminConfig::new(address.as_str())).unwrap();
    assert!(admin.fence_producers(["connect-cluster-connect-cluster"]).await.values().all(Result::is_ok));
    api.send(500, "PUT /connectors/c/pause").await;
    eventually_eq("the leader writes", async || api.call("PUT /connectors/c/pause", Value::Null).await.0, 202).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_waits_for_its_cluster_and_stops_its_tasks_without_it() {
    let proxy = Proxy::start().await;
    let session_timeout_ms = testkit::short_timeout_ms().to_string();
    // A graceful stop would wait for the cluster, to store the task's offsets.
    let set = [
        ("session.timeout.ms", session_timeout_ms.as_str()),
        ("task.shutdown.graceful.timeout.ms", "600000"),
        ("offset.flush.interval.ms", "600000"),
    ];
    let api = Api::start(config(Mode::Distributed, proxy.address(), &set)).await;
    let names_the_key = |health: &Value| health["message"].as_str().unwrap().contains("bootstrap.servers");
    assert_eq!(api.until("/health", names_the_key).await["status"], "starting");
    api.send(200, "GET /connector-plugins").await;

    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let broker =
        TestBroker::in_memory_with(&[QUICK_GROUPS[0], QUICK_GROUPS[1], ("advertised.listeners", &advertised)]).await;
    proxy.pass_to(broker.address());
    api.worker.create_connector(counter(json!({"name": "c"}))).await.unwrap();
    api.until_tasks(1, "RUNNING").await;
    let has_sent =
        |metrics: &Value| metrics.as_str().unwrap().contains(r#"record_write_total{connector="c",task="0"} 3"#);
    api.until("/metrics", has_sent).await;
    proxy.pause();
    api.until_tasks(1, "UNASSIGNED").await;
    assert_eq!(api.send(500, "GET /health").await["status"], "unhealthy");
    proxy.resume();
    api.until_tasks(1, "RUNNING").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_request_names_the_connector_that_was_authorized() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let broker = broker().await;
    let leader = Api::joined(broker.address(), &[]).await;
    let follower = Api::joined(broker.address(), &[]).await;
    leader.expect(201, "PUT /connectors/c/config", counter(json!({"count": 0}))).await;
    // An HTTP client would normalize these paths.
    for (path, status) in [(r"mine\..\c", "404"), ("%2e/offsets", "400"), ("c", "204")] {
        let mut stream = tokio::net::TcpStream::connect(follower.worker.address()).await.unwrap();
        let request = format!("DELETE /connectors/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.split(' ').nth(1), Some(status), "{path}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_with_the_leaders_url_reports_the_remedy() {
    let broker = broker().await;
    let leader = Api::joined(broker.address(), &[]).await;
    let port = leader.worker.address().port().to_string();
    let follower = Api::joined(broker.address(), &[("rest.advertised.port", &port)]).await;
    // On a machine of its own, the follower would forward the request to itself until it has this parameter.
    let error = follower.send(409, "PUT /connectors/c/pause?forward=false").await;
    assert!(error["message"].as_str().unwrap().contains("`listeners`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_workers_see_a_failure_whose_message_exceeds_a_record() {
    let broker = broker().await;
    let workers = [Api::joined(broker.address(), &[]).await, Api::joined(broker.address(), &[]).await];
    workers[0].expect(201, "PUT /connectors/c/config", counter(json!({"pin": "wordy-pin"}))).await;
    for worker in &workers {
        let state = async || worker.call("GET /connectors/c/status", Value::Null).await.1["tasks"][0]["state"].clone();
        wait_until("the worker shows the failure", state, |state| *state == "FAILED").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_change_that_waits_for_another_cluster_blocks_no_other_connector() {
    let (broker, silent) = (broker().await, tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let api = Api::joined(broker.address(), &[]).await;
    let address = silent.local_addr().unwrap().to_string();
    let config = counter(json!({"offsets.storage.topic": "own", "producer.override.bootstrap.servers": address}));
    api.expect(201, "POST /connectors", json!({"name": "c", "config": config, "initial_state": "STOPPED"})).await;
    let other_write = async {
        let _connection = silent.accept().await.unwrap();
        api.expect(201, "PUT /connectors/other/config", counter(json!({"count": 0}))).await;
    };
    tokio::select! {
        biased;
        response = api.call("DELETE /connectors/c/offsets", Value::Null) => panic!("ended first: {response:?}"),
        () = other_write => {}
    }
}
