//! Starts registries and calls them.

use http_server::Properties;
use http_server::access::{HttpSettings, Service};
use schema_registry::{Registry, RegistryConfig};
use serde_json::{Value, json};
use testkit::TestBroker;
use vltava_client::{Admin, AdminConfig, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};

pub async fn start(broker: &TestBroker, set: &[(&str, &str)]) -> Registry {
    let servers = broker.address().to_string();
    let usual = [("listeners", "http://127.0.0.1:0"), ("kafkastore.bootstrap.servers", &servers)];
    let (config, warnings) = RegistryConfig::from_properties(usual.iter().chain(set).copied()).expect("valid keys");
    assert_eq!(warnings, [""; 0]);
    Registry::start(config).await.expect("the registry starts")
}

pub fn admin(broker: &TestBroker) -> Admin {
    Admin::new(AdminConfig::new(broker.address().to_string())).expect("valid settings")
}

/// Creates `_schemas` with these records, as another registry would have left it.
pub async fn fill_topic(broker: &TestBroker, topic: NewTopic, records: &[(String, String)]) {
    admin(broker)
        .create_topics([topic], Execution::Apply)
        .await
        .into_values()
        .for_each(|it| drop(it.expect("created")));
    let producer = Producer::new(ProducerConfig::new(broker.address().to_string())).expect("valid settings");
    for (key, value) in records {
        drop(producer.send(ProducerRecord::to("_schemas").key(key).value(value)).await.expect("sent"));
    }
    producer.close().await;
}

pub fn compacted() -> NewTopic {
    NewTopic::new("_schemas", 1, 1).config("cleanup.policy", "compact")
}

/// A request with an Avro record of `int` fields without defaults.
pub fn record(fields: &[&str]) -> Value {
    let fields: Vec<Value> = fields.iter().map(|name| json!({"name": name, "type": "int"})).collect();
    json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()})
}

#[derive(Clone)]
pub struct Api {
    client: reqwest::Client,
    url: String,
    pub authorization: Option<String>,
}

impl Api {
    pub fn of(registry: &Registry) -> Api {
        Api::with_keys(&registry.urls()[0], &[])
    }

    pub fn with_keys(url: &str, keys: &[(&str, &str)]) -> Api {
        let keys: Properties = keys.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let settings =
            HttpSettings::from_properties(Service::Registry, &keys, url, &"unused:1".into()).expect("valid keys");
        Api {
            client: settings.peer_client_within(testkit::DEADLINE).expect("a client"),
            url: url.to_owned(),
            authorization: None,
        }
    }

    /// The body, or the `error_code` and the message. The code is 0 if there is no response.
    pub async fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value, (u64, String)> {
        let mut request = self.client.request(method.parse().expect("a method"), format!("{}{path}", self.url));
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        let response = request.send().await.map_err(|error| (0, format!("{error:?}")))?;
        let status = response.status();
        let text = response.text().await.map_err(|error| (0, format!("{error:?}")))?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        if status.is_success() {
            return Ok(body);
        }
        assert!(body["error_code"].to_string().starts_with(status.as_str()), "{status} {body}");
        Err((body["error_code"].as_u64().expect("a code"), body["message"].as_str().expect("a message").to_owned()))
    }

    /// `request` is a method and a path.
    pub async fn ok(&self, request: &str, body: Value) -> Value {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        self.call(method, path, &body).await.unwrap_or_else(|error| panic!("{request}: {error:?}"))
    }

    pub async fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), Value::Null).await
    }

    pub async fn delete(&self, path: &str) -> Value {
        self.ok(&format!("DELETE {path}"), Value::Null).await
    }

    pub async fn register(&self, subject: &str, body: Value) -> i64 {
        self.ok(&format!("POST /subjects/{subject}/versions"), body).await["id"].as_i64().expect("an id")
    }

    /// Asserts the error code, and returns the message.
    pub async fn fails(&self, request: &str, body: Value, code: u64) -> String {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        match self.call(method, path, &body).await {
            Err((actual, message)) if actual == code => message,
            other => panic!("{request}: expected {code}, got {other:?}"),
        }
    }
}

/// Asserts that a read sees all acknowledged writes. A registry responds from its cache if it cannot read the end of the
/// topic within 1 s, so under injected stalls this waits for the result.
pub async fn assert_fresh<T: std::fmt::Debug + PartialEq>(mut read: impl AsyncFnMut() -> T, expected: &T) {
    if testkit::stall_allowance_ms() == 0 {
        assert_eq!(read().await, *expected);
    } else {
        testkit::wait_until("the registry has all writes", read, |found| found == expected).await;
    }
}
