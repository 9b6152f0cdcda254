//! The REST API of one worker, in both modes.

use serde_json::{Value, json};
use vltava_connect::Mode;

use crate::harness::{Api, broker, config, counter, output};

async fn connector_goes_through_its_life_cycle(mode: Mode) {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("offsets");
    let api =
        Api::start(config(mode, broker.address(), &[("offset.storage.file.filename", file.to_str().unwrap())])).await;
    api.until("/health", |health| health["status"] == "healthy").await;
    let request = json!({"name": " c ", "config": counter(json!({"count": 2}))});
    let info = api.expect(201, "POST /connectors/", request.clone()).await;
    assert_eq!((&info["config"], &info["type"]), (&counter(json!({"count": "2", "name": "c"})), &json!("source")));
    let error = api.expect(409, "POST /connectors", request).await;
    assert_eq!(error, json!({"error_code": 409, "message": "Connector c already exists"}));
    let status = api.until_tasks(1, "RUNNING").await;
    assert_eq!(
        status["connector"],
        json!({"state": "RUNNING", "worker_id": api.id(), "version": env!("CARGO_PKG_VERSION")})
    );
    api.until_offsets(1, 2).await;
    api.until("/connectors/c/topics", |body| *body == json!({"c": {"topics": ["out"]}})).await;
    let all = api.send(200, "GET /connectors?expand=info&expand=status").await;
    assert_eq!(
        (&all["c"]["info"]["tasks"], &all["c"]["status"]["name"]),
        (&json!([{"connector": "c", "task": 0}]), &json!("c"))
    );

    api.send(204, "POST /connectors/c/tasks/0/restart").await;
    api.until("/connectors/c/tasks/0/status", |task| task["details"]["first"] == 2).await;
    api.send(202, "PUT /connectors/c/pause").await;
    api.until_tasks(1, "PAUSED").await;
    api.send(400, "DELETE /connectors/c/offsets").await;
    api.send(204, "PUT /connectors/c/stop").await;
    api.until("/connectors/c/status", |it| it["connector"]["state"] == "STOPPED" && it["tasks"] == json!([])).await;
    let offsets = json!({"offsets": [{"partition": {"task": 0}, "offset": {"next": 7}}]});
    api.expect(200, "PATCH /connectors/c/offsets", offsets.clone()).await;
    assert_eq!(api.send(200, "GET /connectors/c/offsets").await, offsets);
    api.send(202, "PUT /connectors/c/topics/reset").await;
    assert_eq!(api.send(200, "GET /connectors/c/topics").await, json!({"c": {"topics": []}}));
    api.expect(200, "PATCH /connectors/c/config", json!({"count": 8})).await;
    api.send(202, "PUT /connectors/c/resume").await;
    api.until_offsets(1, 8).await;
    assert_eq!(output(&broker).await, ["0:0", "0:1", "0:7"]);

    assert!(api.send(200, "GET /metrics").await.as_str().unwrap().contains("connector=\"c\""));
    api.send(204, "DELETE /connectors/c").await;
    for line in ["GET /connectors/c", "GET /connectors/c/status", "DELETE /connectors/c", "PUT /connectors/c/pause"] {
        api.send(404, line).await;
    }
    assert_eq!(api.send(200, "GET /connectors").await, json!([]));
    api.worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn distributed_connector_goes_through_its_life_cycle() {
    connector_goes_through_its_life_cycle(Mode::Distributed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_connector_goes_through_its_life_cycle() {
    connector_goes_through_its_life_cycle(Mode::Standalone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_requests_name_the_key_and_store_nothing() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[("connector.client.config.override.policy", "None")]).await;
    for (set, expected) in [
        (json!({"connector.class": "com.example.Java"}), "test.CounterConnector"),
        (json!({"topic": null}), "`topic`"),
        (json!({"topic": ["a"]}), "`topic`"),
        (json!({"name": "other"}), "doesn't match"),
        (json!({"tasks.max": 0}), "`tasks.max`"),
        (json!({"errors.tolerance": "some"}), "`errors.tolerance`"),
        (json!({"value.converter": "Nothing"}), "`value.converter`"),
        (json!({"value.converter": "avro"}), "`value.converter.schema.registry.url`"),
        (
            json!({"key.converter": "avro", "key.converter.schema.registry.url": "https://127.0.0.1:1", "key.converter.schema.registry.ssl.truststore.location": "/missing/ca.pem"}),
            "outside the directories",
        ),
        (json!({"transforms": "a", "transforms.a.type": "RegexRouter"}), "`transforms.a.regex`"),
        (json!({"producer.override.acks": "1"}), "`producer.override.acks`"),
        (json!({"exactly.once.support": "required"}), "`exactly.once.support`"),
    ] {
        let error = api.expect(400, "PUT /connectors/c/config", counter(set)).await;
        assert!(error["message"].as_str().unwrap().contains(expected), "{error}");
    }
    api.expect(400, "POST /connectors", json!({"config": counter(json!({}))})).await;
    api.expect(400, "POST /connectors", json!([])).await;
    api.send(405, "DELETE /connectors").await;
    api.send(404, "GET /nothing").await;
    for (media_type, status) in [("text/plain", 415), ("application/json; charset=utf-8", 400)] {
        let request = api.client.post(format!("http://{}/connectors", api.id())).header("content-type", media_type);
        assert_eq!(request.body("{").send().await.unwrap().status(), status);
    }

    let config = counter(json!({"name": "c", "transforms": "a", "transforms.a.type": "RegexRouter"}));
    let report = api.expect(200, "PUT /connector-plugins/CounterConnector/config/validate", config).await;
    let has_errors = |entry: &&Value| entry["value"]["errors"] != json!([]);
    let wrong: Vec<&Value> = report["configs"].as_array().unwrap().iter().filter(has_errors).collect();
    assert_eq!(report["error_count"], wrong.len());
    assert_eq!(wrong[0]["definition"]["name"], "transforms.a.regex");
    assert_eq!(wrong[0]["definition"]["group"], "Transforms: a");
    assert_eq!(api.send(200, "GET /connector-plugins").await.as_array().unwrap().len(), 1);
    let keys = api.send(200, "GET /connector-plugins/Counter/config").await;
    assert_eq!(keys[2]["type"], "PASSWORD");
    assert!(keys.as_array().unwrap().iter().any(|key| key["name"] == "tasks.max" && key["order_in_group"] == 3));
    let converter = report["configs"].as_array().unwrap().iter().find(|it| it["value"]["name"] == "header.converter");
    assert_eq!(converter.unwrap()["value"]["value"], "org.apache.kafka.connect.storage.SimpleHeaderConverter");

    let trial =
        api.expect(200, "POST /connectors/try?records=2", json!({"name": "c", "config": counter(json!({}))})).await;
    assert_eq!(trial["records"][1][0]["record"]["value"], "0:1", "{trial}");
    assert_eq!(api.send(200, "GET /connectors").await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_task_shows_its_reason_and_its_restarts() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[("vltava.task.restart.backoff.ms", "10")]).await;
    api.expect(201, "PUT /connectors/c/config", counter(json!({"pin": "failing-pin"}))).await;
    let is_restarted = |task: &Value| task["restart_count"].as_u64() >= Some(2) && task["next_restart_ms"].is_i64();
    assert_eq!(api.until("/connectors/c/tasks/0/status", is_restarted).await["state"], "FAILED");

    api.expect(200, "PUT /connectors/c/config", counter(json!({"pin": "fatal-pin"}))).await;
    let is_fatal = |task: &Value| task["trace"].as_str().is_some_and(|trace| trace.contains("[hidden] is fatal"));
    assert!(api.until("/connectors/c/tasks/0/status", is_fatal).await["next_restart_ms"].is_null());
    let plan = api.send(202, "POST /connectors/c/restart?includeTasks=true&onlyFailed=true").await;
    assert_eq!([&plan["connector"]["state"], &plan["tasks"][0]["state"]], ["RUNNING", "RESTARTING"]);
    api.send(404, "POST /connectors/c/tasks/1/restart").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_lists_the_connectors_of_its_manifests() {
    let (broker, manifests) = (broker().await, concat!(env!("CARGO_MANIFEST_DIR"), "/examples/python"));
    let api =
        Api::start(config(Mode::Distributed, broker.address(), &[("vltava.connector.manifests", manifests)])).await;
    assert_eq!(api.send(200, "GET /connector-plugins/sum/config").await[0]["name"], "field");
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_whose_task_configurations_exceed_the_limit_fails() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    api.expect(201, "PUT /connectors/c/config", counter(json!({"tasks.max": 100, "note": "x".repeat(100_000)}))).await;
    let status = api.until("/connectors/c/status", |status| status["connector"]["state"] == "FAILED").await;
    assert!(status["connector"]["trace"].as_str().unwrap().contains("`tasks.max`"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_connector_keeps_its_exclusive_resource_until_it_is_deleted() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    let config = counter(json!({"lease": "one"}));
    api.expect(201, "POST /connectors", json!({"name": "c", "config": config, "initial_state": "STOPPED"})).await;
    api.expect(200, "PATCH /connectors/c/config", json!({"count": 1})).await;
    let error = api.expect(400, "PUT /connectors/d/config", config.clone()).await.to_string();
    assert!(error.contains("`lease`: the connector c "), "{error}");
    api.expect(201, "PUT /connectors/d/config", counter(json!({"lease": "two"}))).await;
    api.send(204, "DELETE /connectors/c").await;
    api.expect(200, "PUT /connectors/d/config", config).await;
}
