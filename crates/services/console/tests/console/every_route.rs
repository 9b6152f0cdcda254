//! Walks the table of routes, so that a new page is covered without a test of its own.

use console::RouteKind;
use formats::client::{Client, ClientOptions, Credentials, Definition};
use formats::schema::SchemaType;
use reqwest::{Method, RequestBuilder};
use schema_registry::{Registry, RegistryConfig};
use testkit::{TestBroker, wait_until};
use vltava_client::{Admin, AdminConfig, CommittedOffset, TopicPartition};
use vltava_connect::{Mode, Plugins, Worker, WorkerConfig};

use crate::support::{Browser, client_of, open, secured};

/// The name of the topic, group, subject, connector and user that the requests address.
const TARGET: &str = "target";
/// A part of the records, schemas, configurations and names that a user without permissions must not see.
const SECRET: &str = "classified";
const FILE_SINK: &str = "org.apache.kafka.connect.file.FileStreamSinkConnector";

/// The values of all forms, so that the requests get as far as the cluster.
const FIELDS: &[(&str, &str)] = &[
    ("confirm", TARGET),
    ("name", "created"),
    ("topic", TARGET),
    ("partitions", "5"),
    ("key", "retention.ms"),
    ("value", "1"),
    ("plan", "target:0:0:1"),
    ("schema", "\"int\""),
    ("type", "AVRO"),
    ("level", "NONE"),
    ("version", "1"),
    ("class", FILE_SINK),
    ("config.topics", TARGET),
    ("password", "password"),
    ("repeat", "password"),
    ("SCRAM-SHA-256", "true"),
    ("user", TARGET),
    ("producer_byte_rate", "1000"),
    ("principal", "User:bob"),
    ("permission", "Allow"),
    ("operation", "READ"),
    ("READ", "true"),
    ("resource_type", "Topic"),
    ("pattern", "Literal"),
    ("resource", TARGET),
    ("host", "*"),
];

/// A request for each route, with the route's description.
fn requests(browser: &Browser) -> Vec<(RouteKind, String, RequestBuilder)> {
    let request = |(kind, pattern): (RouteKind, &str)| {
        let segments = pattern.split('/').map(|segment| match segment {
            "{partition}" | "{offset}" | "{task}" => "0",
            "{version}" | "{node}" | "{id}" => "1",
            "{page}" => "full-disk",
            "{entity}" => "user=target",
            _ if segment.starts_with('{') => TARGET,
            _ => segment,
        });
        let path = segments.collect::<Vec<_>>().join("/");
        let request =
            if kind == RouteKind::Get { browser.request(Method::GET, &path) } else { browser.form(&path, FIELDS) };
        (kind, format!("{kind:?} {path}"), request)
    };
    console::routes().into_iter().map(request).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_needs_a_login() {
    let broker = TestBroker::secured_with(&[]).await;
    let browser = secured(&broker, &[]).await;
    for (_, route, request) in requests(&browser) {
        let page = browser.send(request).await;
        assert!(page.status == 303 && page.header("location").starts_with("/login"), "{route}: {page:?}");
        assert!(page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
        assert_eq!([page.header("x-content-type-options"), page.header("cache-control")], ["nosniff", "no-store"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_mode_rejects_every_change_of_a_super_user() {
    let broker = TestBroker::secured_with(&[]).await;
    let admin = secured(&broker, &[("read.only", "true")]).await.login("admin").await;
    for (_, route, request) in requests(&admin).into_iter().filter(|(kind, ..)| *kind == RouteKind::Change) {
        let page = admin.send(request).await;
        assert!(page.status == 403 && page.text.contains("read-only"), "{route}: {page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_rejects_other_sites() {
    let (_broker, browser) = open().await;
    for (name, value) in [
        ("origin", "http://other.invalid"),
        ("origin", "null"),
        ("host", "rebound.invalid"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        for (_, route, request) in requests(&browser) {
            let page = browser.send(request.header(name, value)).await;
            assert!(page.status == 403 && page.header("access-control-allow-origin").is_empty(), "{route}: {name}");
        }
    }
}

/// A registry and a Connect worker that authenticate their callers.
pub async fn services(broker: &TestBroker) -> (Registry, Worker) {
    let servers = broker.sasl_address().to_string();
    let jaas =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret";"#;
    let client = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", jaas),
    ];
    let http = [("listeners", "http://127.0.0.1:0"), ("super.users", "User:admin")];
    let of_registry = client.map(|(key, value)| (format!("kafkastore.{key}"), value));
    let of_registry = of_registry.into_iter().chain(http.map(|(key, value)| (key.to_owned(), value)));
    let registry = Registry::start(RegistryConfig::from_properties(of_registry).expect("valid keys").0);
    let own = [("offset.storage.partitions", "1"), ("status.storage.partitions", "1"), crate::connect::LONG_SESSION];
    let of_worker = WorkerConfig::from_properties(Mode::Distributed, client.into_iter().chain(http).chain(own));
    let worker = Worker::start(of_worker.expect("valid keys").0, Plugins::new(connectors::all()));
    (registry.await.expect("the registry starts"), worker.await.expect("the worker starts"))
}

/// Creates one resource of each kind with [`SECRET`] in it.
async fn fill(broker: &TestBroker, registry: &Registry, admin: &Browser) {
    admin.submit("/create-topic", &[("name", SECRET)]).await;
    admin.submit("/create-topic", &[("name", TARGET)]).await;
    admin.submit("/records/target/produce", &[("value", SECRET)]).await;
    admin.submit("/create-connector", &[("class", FILE_SINK), ("name", TARGET), ("config.topics", SECRET)]).await;
    admin.submit("/security/create-user", &[&[("name", TARGET)], FIELDS].concat()).await;
    admin.submit("/security/create-quota", &[&[("client-id", SECRET)], FIELDS].concat()).await;
    admin.submit("/security/create-acl", &[&[("principal", "User:classified")], FIELDS].concat()).await;
    let client = Admin::new(AdminConfig::new(client_of(broker, "admin"))).expect("valid settings");
    for group in [TARGET, SECRET] {
        let offsets = [TARGET, SECRET].map(|topic| (TopicPartition::new(topic, 0), CommittedOffset::new(0)));
        let committed = client.alter_group_offsets(group, offsets).await.expect("a coordinator");
        assert!(committed.values().all(Result::is_ok), "{committed:?}");
    }
    let mut options = ClientOptions::new(&registry.urls()[0]);
    options.credentials = Some(Credentials::Basic { user: "admin".into(), password: "admin-secret".into() });
    let schema = Definition::new(SchemaType::Avro, format!(r#"{{"type": "fixed", "name": "{SECRET}", "size": 1}}"#));
    Client::new(options).expect("a client").register(TARGET, &schema, false).await.expect("registered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_without_permissions_sees_and_changes_nothing_on_any_route() {
    let quick = [("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")];
    let broker = TestBroker::secured_with(&[quick[0], quick[1], ("vltava.history.enable", "true")]).await;
    let (registry, worker) = services(&broker).await;
    let console = secured(&broker, &[("registry.url", &registry.urls()[0]), ("connect.url", worker.url())]).await;
    let (admin, bob) = (console.login("admin").await, console.login("bob").await);
    fill(&broker, &registry, &admin).await;
    for path in [
        "/topics",
        "/records/target",
        "/groups/target",
        "/schemas/target",
        "/connect/target",
        "/security/acls",
        "/history",
    ] {
        wait_until(path, async || admin.get(path).await.text, |it| it.contains(SECRET)).await;
    }
    for (kind, route, request) in requests(&bob) {
        let page = bob.send(request).await;
        assert!(!page.text.contains(SECRET) && page.status < 500, "{route}: {page:?}");
        // The registry hides what a caller may not describe, and some forms need the name of what the user cannot see.
        assert!(kind == RouteKind::Get || matches!(page.status, 403 | 404 | 422), "{route}: {page:?}");
    }
}
