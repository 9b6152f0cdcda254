//! Starts proxies and calls them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_server::Properties;
use http_server::access::{HttpSettings, Service};
use rest_proxy::{Proxy, ProxyConfig};
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use vltava_client::{Admin, AdminConfig, ConfigChange, ConfigResource, Execution, NewTopic};

pub const BROKER_KEYS: [(&str, &str); 3] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

/// A broker with the topic `t`.
pub async fn broker(partitions: i32, set: &[(&str, &str)]) -> TestBroker {
    let broker = TestBroker::in_memory_with(&[&BROKER_KEYS, set].concat()).await;
    let created = admin(&broker).create_topics([NewTopic::new("t", partitions, 1)], Execution::Apply).await;
    assert!(created["t"].is_ok(), "{created:?}");
    broker
}

pub fn admin(broker: &TestBroker) -> Admin {
    Admin::new(AdminConfig::new(broker.address().to_string())).unwrap()
}

/// Makes the share group `q` start at the first record.
pub async fn configure_queue(admin: &Admin, more: &[(&str, &str)]) {
    let keys = [("share.auto.offset.reset", "earliest")];
    let changes = keys.iter().chain(more).map(|(key, value)| ConfigChange::set(*key, *value)).collect();
    let altered = admin.alter_configs([(ConfigResource::group("q"), changes)], Execution::Apply).await;
    altered.into_values().for_each(Result::unwrap);
}

pub async fn start(broker: &TestBroker, set: &[(&str, &str)]) -> (Proxy, Api) {
    let servers = broker.address().to_string();
    // The first record waits for the producer's connection and metadata. The default is 5 s.
    let max_block_ms = (testkit::DEADLINE / 2).as_millis().to_string();
    let usual = [
        ("listeners", "http://127.0.0.1:0"),
        ("bootstrap.servers", &servers),
        ("consumer.auto.offset.reset", "earliest"),
        ("consumer.heartbeat.interval.ms", "50"),
        ("consumer.fetch.max.wait.ms", "20"),
        ("producer.max.block.ms", &max_block_ms),
    ];
    // An empty value removes a usual key.
    let keys = usual.iter().chain(set).copied().filter(|(key, _)| !set.contains(&(key, "")));
    let (config, warnings) = ProxyConfig::from_properties(keys).unwrap();
    assert_eq!(warnings, [""; 0]);
    let proxy = Proxy::start(config).await.unwrap();
    let api = Api::new(&proxy.urls()[0], &[]);
    (proxy, api)
}

#[derive(Clone)]
pub struct Api {
    client: reqwest::Client,
    pub url: String,
    headers: Vec<(&'static str, String)>,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    pub text: String,
    /// Null unless the body is one JSON value.
    pub json: Value,
}

impl Api {
    pub fn new(url: &str, tls_keys: &[(&str, &str)]) -> Api {
        let keys: Properties = tls_keys.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let own_url = if keys.is_empty() { "http://localhost:0" } else { url };
        let client = HttpSettings::from_properties(Service::Proxy, &keys, own_url, &"unused:1".into())
            .unwrap()
            .peer_client_within(testkit::DEADLINE)
            .unwrap();
        Api { client, url: url.to_owned(), headers: vec![("content-type", "application/json".to_owned())] }
    }

    pub fn with(&self, name: &'static str, value: &str) -> Api {
        let mut api = self.clone();
        api.headers.retain(|(known, _)| *known != name);
        api.headers.push((name, value.to_owned()));
        api
    }

    pub fn user(&self, name: &str) -> Api {
        self.password(name, &format!("{name}-secret"))
    }

    pub fn password(&self, name: &str, password: &str) -> Api {
        self.with("authorization", &format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))))
    }

    /// `request` is a method and a path.
    pub async fn open(&self, request: &str, body: &str) -> reqwest::Response {
        let (method, path) = request.split_once(' ').unwrap();
        let mut request = self.client.request(method.parse().unwrap(), format!("{}{path}", self.url));
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request.body(body.to_owned()).timeout(testkit::DEADLINE).send().await.unwrap()
    }

    pub async fn call(&self, request: &str, body: &str) -> Reply {
        let response = self.open(request, body).await;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let text = response.text().await.unwrap();
        Reply { status, headers, json: serde_json::from_str(&text).unwrap_or_default(), text }
    }

    pub async fn ok(&self, request: &str, body: Value) -> Value {
        let reply = self.call(request, &if body.is_null() { String::new() } else { body.to_string() }).await;
        assert!(reply.status < 300, "{request}: {reply:?}");
        reply.json
    }

    pub async fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), Value::Null).await
    }

    /// Asserts the error code, and returns the message.
    pub async fn fails(&self, request: &str, body: &str, code: u32) -> String {
        let reply = self.call(request, body).await;
        assert_eq!(reply.json["error_code"], code, "{request} {body:.200}: {reply:?}");
        assert!(code.to_string().starts_with(&reply.status.to_string()), "{request}: {reply:?}");
        assert_eq!(reply.headers.contains_key("retry-after"), code == 429);
        reply.json["message"].as_str().unwrap().to_owned()
    }

    /// Writes the numbers as values to `t`, spread over this many partitions.
    pub async fn produce(&self, numbers: std::ops::Range<i64>, partitions: i64) {
        let records: Value = numbers.map(|it| json!({"value": it, "partition": it % partitions})).collect();
        let response = self.ok("POST /topics/t", json!({"records": records})).await;
        assert!(list(&response["offsets"]).iter().all(|it| it["error"].is_null()), "{response}");
    }

    /// Creates a JSON instance that subscribes to `t`, and returns its path.
    pub async fn subscriber(&self, group: &str, name: &str, commits: bool) -> String {
        let body = json!({"name": name, "format": "json", "auto.commit.enable": commits.to_string()});
        self.ok(&format!("POST /consumers/{group}"), body).await;
        let path = format!("/consumers/{group}/instances/{name}");
        self.ok(&format!("POST {path}/subscription"), json!({"topics": ["t"]})).await;
        path
    }

    /// Waits until this proxy has found an instance of another proxy, whose location it then caches. A lookup fails
    /// with 40403 if the other proxy does not respond within 2 s.
    pub async fn locate(&self, instance: &str) {
        let request = format!("GET {instance}/subscription");
        let query = async || self.call(&request, "").await;
        wait_until("the proxy finds the instance", query, |reply: &Reply| reply.status == 200).await;
    }

    /// The values of one read, which waits until there is a record.
    pub async fn read(&self, instance: &str, max_bytes: usize) -> Vec<i64> {
        let records = self.get(&format!("{instance}/records?timeout=60000&max_bytes={max_bytes}")).await;
        list(&records).iter().map(|record| record["value"].as_i64().unwrap()).collect()
    }

    pub async fn metric(&self, name: &str) -> f64 {
        let text = self.call("GET /metrics", "").await.text;
        let line = text.lines().find_map(|line| line.strip_prefix("vltava_proxy_")?.strip_prefix(name));
        line.unwrap_or_else(|| panic!("{name}: {text}")).trim().parse().unwrap()
    }

    pub async fn until_metric(&self, name: &str, value: f64) {
        eventually_eq(name, async || self.metric(name).await, value).await;
    }

    /// Opens a connection and sends the start of a request. `rest` follows the usual headers.
    pub async fn raw(&self, request: &str, rest: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.url.trim_start_matches("http://")).await.unwrap();
        let headers: String = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        socket.write_all(format!("{request} HTTP/1.1\r\nhost: localhost\r\n{headers}{rest}").as_bytes()).await.unwrap();
        socket
    }

    /// Sends a read, and closes the connection when the response has arrived, without reading it.
    pub async fn lose_response(&self, request: &str) {
        self.raw(request, "\r\n").await.peek(&mut [0]).await.unwrap();
    }
}

pub fn list(value: &Value) -> &Vec<Value> {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

/// Reads until the text contains `wanted`.
pub async fn read_until(socket: &mut TcpStream, wanted: &str) -> String {
    let mut text = Vec::with_capacity(64 << 10);
    while !String::from_utf8_lossy(&text).contains(wanted) {
        let read = tokio::time::timeout(testkit::DEADLINE, socket.read_buf(&mut text)).await;
        assert!(matches!(read, Ok(Ok(1..))), "no {wanted} in {}", String::from_utf8_lossy(&text));
    }
    String::from_utf8_lossy(&text).into_owned()
}

pub async fn write_chunk(socket: &mut TcpStream, text: &str) {
    socket.write_all(format!("{:x}\r\n{text}\r\n", text.len()).as_bytes()).await.unwrap();
}
