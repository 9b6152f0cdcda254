//! Conditions in statuses and metrics, and the differences that outlast a restart.

use serde_json::{Value, json};
use vltava_connect::Mode;

use crate::harness::{Api, broker, config, counter};

const STATUS: &str = "/connectors/c/status";

fn names(part: &Value) -> Vec<&str> {
    part["conditions"].as_array().into_iter().flatten().map(|it| it["name"].as_str().unwrap()).collect()
}

async fn until_metric(api: &Api, name: &str, count: u32) {
    let is_line = |line: &str| line.contains(&format!("{{name=\"{name}\"")) && line.ends_with(&format!(" {count}"));
    api.until("/metrics", |page| page.as_str().unwrap().lines().any(is_line)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn difference_outlasts_a_restart_until_it_is_dismissed() {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("offsets");
    let set = [("offset.storage.file.filename", file.to_str().unwrap())];
    for mode in [Mode::Distributed, Mode::Standalone] {
        let start = async || {
            let api = Api::start(config(mode, broker.address(), &set)).await;
            api.until("/health", |health| health["status"] == "healthy").await;
            api.call("PUT /connectors/c/config", counter(json!({"pin": "differing-pin"}))).await;
            api
        };
        let api = start().await;
        api.until_offsets(1, 3).await;
        api.worker.stop().await;

        let api = start().await;
        let status = api.until(STATUS, |status| status["tasks"][0]["details"]["first"] == 3).await;
        assert_eq!(status["tasks"][0]["details"]["warnings"]["a.t (truncate)"], "a TRUNCATE was skipped");
        assert_eq!(names(&status["connector"]), ["copy-differs", "copy-unverified"]);
        let command = format!("vltava connect snapshot c a.t --replace --wait --url {}", api.worker.url());
        assert_eq!(status["connector"]["conditions"][0]["command"], command);
        until_metric(&api, "copy-differs", 1).await;

        api.send(404, "DELETE /connectors/c/differences?key=other").await;
        api.send(200, "DELETE /connectors/c/differences?key=log%20(gap)").await;
        assert_eq!(api.send(200, "DELETE /connectors/c/differences").await, json!({"dismissed": ["a.t (truncate)"]}));
        assert!(!api.send(200, &format!("GET {STATUS}")).await.to_string().contains("truncate"));
        until_metric(&api, "copy-differs", 0).await;
        api.worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_worker_shows_a_failure_also_between_automatic_restarts() {
    let broker = broker().await;
    let set = [("vltava.task.restart.backoff.ms", "300"), ("vltava.task.restart.backoff.max.ms", "300")];
    let workers = [Api::joined(broker.address(), &set).await, Api::joined(broker.address(), &set).await];
    let put = async |pin: &str| workers[0].call("PUT /connectors/c/config", counter(json!({"pin": pin}))).await;
    put("crashing-pin").await;
    for api in &workers {
        api.until(STATUS, |status| names(&status["tasks"][0]) == ["task-failed"]).await;
    }
    put("indivisible-pin").await;
    let status = workers[1].until(STATUS, |status| names(&status["connector"]) == ["connector-failed"]).await;
    assert_eq!(
        status["connector"]["conditions"][0]["cause"],
        "it cannot divide its work into tasks (permission denied)"
    );
    put("good-pin").await;
    workers[1].until_offsets(1, 3).await;
    workers[1].until(STATUS, |status| !status.to_string().contains("conditions")).await;
}
