//! Permissions, secrets and config providers.

use http_server::{Operation, Resource};
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq};
use vltava_connect::Mode;

use crate::harness::{Api, QUICK_GROUPS, broker, config, counter};

pub const JAAS: &str =
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin-secret";"#;
const CONNECTOR_READS: [&str; 7] = ["", "/config", "/status", "/tasks", "/tasks/0/status", "/topics", "/offsets"];
const WRITES: [&str; 19] = [
    "POST /connectors",
    "POST /connectors/try",
    "PUT /connectors/c/config",
    "PATCH /connectors/c/config",
    "POST /connectors/c/config/compare",
    "DELETE /connectors/c",
    "PUT /connectors/c/pause",
    "PUT /connectors/c/resume",
    "PUT /connectors/c/stop",
    "POST /connectors/c/restart",
    "POST /connectors/c/signals",
    "POST /connectors/c/tasks/0/restart",
    "PUT /connectors/c/topics/reset",
    "PATCH /connectors/c/offsets",
    "DELETE /connectors/c/offsets",
    "DELETE /connectors/c/differences",
    "PUT /connector-plugins/Counter/config/validate",
    "PUT /admin/loggers/root",
    "PUT /admin/loggers/root?scope=cluster",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_route_checks_the_callers_permission() {
    let broker = TestBroker::secured_with(&QUICK_GROUPS).await;
    let set = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", JAAS),
        ("super.users", "User:admin"),
        ("http.authorization.refresh.ms", "10"),
    ];
    let _leader = Api::joined(broker.sasl_address(), &set).await;
    let mut api = Api::joined(broker.sasl_address(), &set).await;
    api.user = Some("admin");
    api.expect(201, "POST /connectors", json!({"name": "c", "config": counter(json!({})), "initial_state": "STOPPED"}))
        .await;
    for line in ["POST /connectors/c/tasks", "PUT /connectors/c/fence", "PUT /connectors/c/declare"] {
        api.expect(403, line, json!([])).await;
    }

    let reads = CONNECTOR_READS.map(|path| format!("GET /connectors/c{path}"));
    let cluster_reads = ["GET /metrics", "GET /admin/loggers", "GET /admin/loggers/root"];
    for (user, denied, open) in [(None, 401, 401), (Some("alice"), 403, 200)] {
        api.user = user;
        for line in reads.iter().map(String::as_str).chain(cluster_reads).chain(WRITES) {
            api.send(denied, line).await;
        }
        for line in ["GET /", "GET /connectors", "GET /connector-plugins", "GET /connector-plugins/Counter/config"] {
            api.send(open, line).await;
        }
    }
    assert_eq!(api.send(200, "GET /connectors?expand=info").await, json!({}));

    let group = Resource::group("connect-c");
    broker.allow("alice", Operation::Describe, group.kind, group.name).await;
    api.until("/connectors", |names| *names == json!(["c"])).await;
    for line in WRITES {
        api.send(403, line).await;
    }
    broker.allow("alice", Operation::Read, group.kind, group.name).await;
    eventually_eq("alice may pause", async || api.call("PUT /connectors/c/pause", Value::Null).await.0, 202).await;
    api.expect(403, "PATCH /connectors/c/config", json!({})).await;
    api.send(403, "DELETE /connectors/c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_masked_and_survive_a_round_trip() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    let secret = counter(json!({"pin": "fatal-pin", "url": "db://me:url-password@host/x"}));
    let mut bodies = vec![api.expect(201, "PUT /connectors/c/config", secret.clone()).await];
    api.until_tasks(1, "FAILED").await;
    bodies.push(api.expect(200, "PUT /connector-plugins/Counter/config/validate", secret).await);
    bodies.push(api.send(200, "GET /connectors?expand=info&expand=status").await);
    for path in CONNECTOR_READS {
        bodies.push(api.send(200, &format!("GET /connectors/c{path}")).await);
    }
    let text = json!(bodies).to_string();
    assert!(!text.contains("fatal-pin") && !text.contains("url-password"), "{text}");

    let guess = json!({"pin": "fatal-pin", "url": "db://me:other@host/x"});
    assert_eq!(api.expect(200, "POST /connectors/c/config/compare", guess).await, json!({"differing": ["url"]}));

    // Only the stored secret makes both new tasks fail.
    let mut masked = api.send(200, "GET /connectors/c/config").await;
    masked["tasks.max"] = "2".into();
    api.expect(200, "PUT /connectors/c/config", masked.clone()).await;
    api.until_tasks(2, "FAILED").await;
    masked["name"] = "copy".into();
    api.expect(400, "PUT /connectors/copy/config", masked).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn providers_read_only_allowed_files_and_never_show_their_values() {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    tokio::fs::create_dir(path("allowed")).await.unwrap();
    for file in ["allowed/values", "allowed/denied", "outside"] {
        tokio::fs::write(path(file), "two=2\nwrong=wrong-pin\n").await.unwrap();
    }
    let set = [
        ("config.providers", "file"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.file.param.allowed.paths", &path("allowed")),
    ];
    let mut config = config(Mode::Distributed, broker.address(), &set);
    config.denied_paths.push(path("allowed/denied").into());
    let api = Api::start(config).await;
    api.until("/health", |health| health["status"] == "healthy").await;
    let placeholder = |file: &str, key: &str| format!("${{file:{}:{key}}}", path(file));
    for (key, value) in [
        ("count", placeholder("outside", "two")),
        ("count", placeholder("allowed/denied", "two")),
        ("count", placeholder("allowed/values", "wrong")),
        ("pin", placeholder("allowed/values", "wrong")),
    ] {
        let error = api.expect(400, "PUT /connectors/c/config", counter(json!({key: value}))).await.to_string();
        assert!(error.contains(key) && !error.contains("wrong-pin"), "{error}");
    }
    let count = placeholder("allowed/values", "two");
    api.expect(201, "PUT /connectors/c/config", counter(json!({"count": count}))).await;
    api.until_offsets(1, 2).await;
    assert_eq!(api.send(200, "GET /connectors/c/tasks").await[0]["config"]["count"], count);
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_without_an_allow_list_serves_only_the_operators_placeholders() {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("values");
    tokio::fs::write(&file, "one=1\ntwo=2\n").await.unwrap();
    let placeholder = |key: &str| format!("${{file:{}:{key}}}", file.display());
    let set = [
        ("config.providers", "file,env"),
        ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ];
    let mut config = config(Mode::Distributed, broker.address(), &set);
    config.trusted_connectors.push(json!({"count": placeholder("one")}).to_string());
    let api = Api::start(config).await;
    api.until("/health", |health| health["status"] == "healthy").await;
    for (value, key) in
        [(placeholder("two"), "file.param.allowed.paths"), ("${env:PATH}".to_owned(), "env.param.allowlist.pattern")]
    {
        let error = api.expect(400, "PUT /connectors/c/config", counter(json!({"pin": value}))).await.to_string();
        assert!(error.contains(&format!("set `config.providers.{key}`")), "{error}");
    }
    api.expect(201, "PUT /connectors/c/config", counter(json!({"count": placeholder("one")}))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_in_a_login_module_follow_the_rules_for_files() {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let api = Api::joined(broker.address(), &[]).await;
    let login = format!(r#"Module required ssl.truststore.location="{}/ca.pem";"#, directory.path().display());
    let config = counter(json!({"producer.override.sasl.jaas.config": login}));
    let error = api.expect(400, "PUT /connectors/c/config", config).await.to_string();
    assert!(
        error.contains("producer.override.sasl.jaas.config") && error.contains("outside the directories"),
        "{error}"
    );
}
