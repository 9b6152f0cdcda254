//! Starts brokers and workers, and calls the REST API.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use testkit::{Client, TestBroker, committed_values, eventually};
use vltava_client::ClientConfig;
use vltava_connect::{Mode, Plugins, Worker, WorkerConfig};

use crate::counter::Counter;

pub const QUICK_GROUPS: [(&str, &str); 2] =
    [("group.min.session.timeout.ms", "100"), ("group.initial.rebalance.delay.ms", "0")];

pub async fn broker() -> TestBroker {
    TestBroker::in_memory_with(&QUICK_GROUPS).await
}

pub fn config(mode: Mode, broker: SocketAddr, set: &[(&str, &str)]) -> WorkerConfig {
    let address = broker.to_string();
    // A worker that loses its session aborts its tasks, which then repeat records.
    let session_timeout_ms = (6_000 + testkit::stall_allowance_ms()).to_string();
    let base = [
        ("bootstrap.servers", address.as_str()),
        ("listeners", "http://127.0.0.1:0"),
        ("value.converter", "StringConverter"),
        ("offset.storage.partitions", "1"),
        ("status.storage.partitions", "1"),
        ("offset.flush.interval.ms", "20"),
        ("heartbeat.interval.ms", "50"),
        ("session.timeout.ms", session_timeout_ms.as_str()),
    ];
    let (config, warnings) = WorkerConfig::from_properties(mode, base.iter().chain(set).copied()).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    config
}

/// The configuration of a counter that writes the topic `out`.
pub fn counter(set: Value) -> Value {
    let mut config = json!({"connector.class": "Counter", "topic": "out"});
    config.as_object_mut().unwrap().extend(set.as_object().unwrap().clone());
    config
}

/// The committed values of the topic `out`, sorted.
pub async fn output(broker: &TestBroker) -> Vec<String> {
    let mut values = committed_values(&mut Client::connect(broker.address()).await, "out", 0).await;
    values.sort();
    values
}

/// A worker with a client of its REST API.
pub struct Api {
    pub worker: Worker,
    /// The user of the next requests, whose password is `USER-secret`.
    pub user: Option<&'static str>,
    pub client: reqwest::Client,
}

impl Api {
    pub async fn start(config: WorkerConfig) -> Api {
        let worker = Worker::start(config, Plugins::new(vec![Arc::new(Counter)])).await.unwrap();
        let settings = http_server::access::HttpSettings::from_properties(
            http_server::access::Service::Connect,
            &[].into(),
            "localhost:0",
            &ClientConfig::default(),
        );
        Api { worker, user: None, client: settings.unwrap().peer_client_within(testkit::DEADLINE).unwrap() }
    }

    /// A distributed worker that has joined its group.
    pub async fn joined(broker: SocketAddr, set: &[(&str, &str)]) -> Api {
        let api = Api::start(config(Mode::Distributed, broker, set)).await;
        api.until("/health", |health| health["status"] == "healthy").await;
        api
    }

    pub fn id(&self) -> String {
        self.worker.address().to_string()
    }

    /// Sends `METHOD PATH` with a body unless that is null. A response that is not JSON is returned as a string.
    pub async fn call(&self, line: &str, body: Value) -> (u16, Value) {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = self.client.request(method.parse().unwrap(), format!("http://{}{path}", self.id()));
        if let Some(user) = self.user {
            request = request.basic_auth(user, Some(format!("{user}-secret")));
        }
        if !body.is_null() {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        let response = request.send().await.unwrap();
        let (status, text) = (response.status().as_u16(), response.text().await.unwrap());
        (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }

    /// Sends a request that must get this status, and returns the response's body.
    pub async fn expect(&self, status: u16, line: &str, body: Value) -> Value {
        let (actual, body) = self.call(line, body).await;
        assert_eq!(actual, status, "{line}: {body}");
        body
    }

    pub async fn send(&self, status: u16, line: &str) -> Value {
        self.expect(status, line, Value::Null).await
    }

    /// Waits until a resource meets a condition, and returns it.
    pub async fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        eventually(path, async || {
            let body = self.call(&format!("GET {path}"), Value::Null).await.1;
            if body != last {
                println!("{path}: {body}");
            }
            last = body;
            holds(&last)
        })
        .await;
        last
    }

    /// Waits until the connector `c` has this number of tasks, all in this state, and returns its status.
    pub async fn until_tasks(&self, count: usize, state: &str) -> Value {
        let holds = |tasks: &Vec<Value>| tasks.len() == count && tasks.iter().all(|task| task["state"] == state);
        self.until("/connectors/c/status", |status| status["tasks"].as_array().is_some_and(holds)).await
    }

    /// Waits until this number of tasks of the connector `c` have stored this offset.
    pub async fn until_offsets(&self, tasks: usize, next: u32) {
        let holds = |all: &Vec<Value>| all.len() == tasks && all.iter().all(|it| it["offset"]["next"] == next);
        self.until("/connectors/c/offsets", |body| body["offsets"].as_array().is_some_and(holds)).await;
    }
}
