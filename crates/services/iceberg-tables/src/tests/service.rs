//! The whole service beside a broker: many tables in little memory, an external catalog, and the ACLs.

use std::time::Duration;

use security::{Operation, ResourceType};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{TestBroker, eventually_eq, wait_until};
use types::TopicPartition;
use vltava_client::{
    Admin, AdminConfig, ClientConfig, ConfigChange, ConfigResource, Consumer, ConsumerConfig, Execution, NewTopic,
    Producer, ProducerConfig, ProducerRecord,
};

use crate::{Tables, TablesConfig};

const QUICK_GROUPS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "0")];

fn pairs(keys: &[(&str, &str)]) -> Vec<(String, String)> {
    keys.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

async fn start(directory: &TempDir, keys: &[(&str, &str)]) -> Tables {
    let url = format!("file://{}", directory.path().display());
    let usual = [("listeners", "http://127.0.0.1:0"), ("store.url", &url), ("table.commit.interval.ms", "1000")];
    let (config, warnings) = TablesConfig::from_properties(pairs(&[&usual, keys].concat()), Vec::new()).unwrap();
    assert_eq!(warnings, [""; 0]);
    Tables::start(config).await.unwrap()
}

/// The status and the body.
async fn call(tables: &Tables, user: Option<&str>, request: &str, body: &str) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let client = http_client::Builder::new(None).build().unwrap();
    let mut request =
        client.request(method.parse().unwrap(), format!("{}{path}", tables.urls()[0])).body(body.to_owned());
    request = user.into_iter().fold(request, |request, user| request.basic_auth(user, Some(format!("{user}-secret"))));
    let response = request.send().await.unwrap();
    (response.status().as_u16(), serde_json::from_slice(&response.bytes().await.unwrap()).unwrap_or_default())
}

async fn fill(client: ClientConfig, topics: &[String], records: usize) {
    let new = topics.iter().map(|name| NewTopic::new(name, 2, 1));
    let admin = Admin::new(AdminConfig::new(client.clone())).unwrap();
    admin.create_topics(new, Execution::Apply).await.into_values().for_each(|created| drop(created.unwrap()));
    let producer = Producer::new(ProducerConfig::new(client)).unwrap();
    for (n, topic) in (0..records).flat_map(|n| topics.iter().map(move |topic| (n, topic))) {
        drop(
            producer
                .send(ProducerRecord::to(topic.as_str()).value(&json!({"n": n, "pad": "x".repeat(200)}).to_string()))
                .await
                .unwrap(),
        );
    }
    producer.close().await;
}

async fn wait_for_rows(tables: &Tables, user: Option<&str>, count: usize, rows: usize) {
    let list = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        call(tables, user, "GET /tables", "").await.1
    };
    wait_until("the tables have all rows", list, |listed| {
        listed
            .as_array()
            .is_some_and(|all| all.iter().filter(|it| it["rows"] == rows && it["lag"] == 0).count() == count)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_processes_write_more_tables_than_their_memory_holds() {
    let (broker, directory) = (TestBroker::in_memory_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let (servers, topics) = (broker.address().to_string(), Vec::from_iter((0..12).map(|n| format!("t{n}"))));
    fill(servers.as_str().into(), &topics, 300).await;
    let keys = [
        ("bootstrap.servers", servers.as_str()),
        ("topics", "t.*"),
        ("buffer.memory", "65536"),
        ("maintenance.enable", "false"),
    ];
    let (first, second) = (start(&directory, &keys).await, start(&directory, &keys).await);
    wait_for_rows(&first, None, 12, 300).await;
    // The interval alone would have given each table a file or two.
    let (_, table) = call(&second, None, "GET /tables/t0", "").await;
    assert!(table["files"].as_i64() > Some(2), "{table}");
    first.stop().await;
    let producer = Producer::new(ProducerConfig::new(servers)).unwrap();
    for topic in &topics {
        drop(producer.send(ProducerRecord::to(topic.as_str()).value("{}")).await.unwrap());
    }
    wait_for_rows(&second, None, 12, 301).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_that_is_dropped_right_after_it_was_disabled_stays_dropped() {
    let broker = TestBroker::in_memory_with(&QUICK_GROUPS).await;
    let directory = tempfile::tempdir().unwrap();
    let servers = broker.address().to_string();
    let topics = ["orders".to_owned()];
    fill(servers.as_str().into(), &topics, 5).await;
    // Each topic lengthens the pause between two listings, in which the service takes `orders` for enabled.
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    admin.create_topics((0..50).map(|n| NewTopic::new(format!("other-{n}"), 1, 1)), Execution::Apply).await;
    let tables = start(&directory, &[("bootstrap.servers", servers.as_str()), ("topics", "orders")]).await;
    wait_for_rows(&tables, None, 1, 5).await;

    let disable = [(ConfigResource::topic("orders"), vec![ConfigChange::set("vltava.table.enable", "false")])];
    admin.alter_configs(disable, Execution::Apply).await.into_values().for_each(|changed| changed.unwrap());
    assert_eq!(call(&tables, None, "DELETE /tables/orders", "").await.0, 200);
    let client = http_client::Builder::new(None).build().unwrap();
    wait_until(
        "the writer has ended",
        async || {
            let metrics = client.get(format!("{}/metrics", tables.urls()[0])).send().await.unwrap();
            metrics.text().await.unwrap()
        },
        |it| !it.contains("\"orders\""),
    )
    .await;
    assert_eq!(call(&tables, None, "GET /v1/namespaces/kafka/tables/orders", "").await.0, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_is_deleted_although_its_tombstone_expired_while_no_service_ran() {
    let broker = TestBroker::in_memory_with(&[QUICK_GROUPS[0], ("log.cleaner.backoff.ms", "50")]).await;
    let (servers, directory) = (broker.address().to_string(), tempfile::tempdir().unwrap());
    let configs = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let topic = NewTopic { configs: pairs(&configs).into_iter().collect(), ..NewTopic::new("users", 1, 1) };
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    admin.create_topics([topic], Execution::Apply).await.remove("users").unwrap().unwrap();
    let producer = Producer::new(ProducerConfig::new(servers.as_str())).unwrap();
    let send = async |record: ProducerRecord<'_>| drop(producer.send(record).await.unwrap().await.unwrap());
    for key in ["deleted", "kept", "busy"] {
        send(ProducerRecord::to("users").key(key).value("{}")).await;
    }
    let keys = [("bootstrap.servers", servers.as_str()), ("topics", "users")];
    let tables = start(&directory, &keys).await;
    wait_for_rows(&tables, None, 1, 3).await;
    tables.stop().await;

    send(ProducerRecord::to("users").key("deleted")).await;
    let mut consumer = Consumer::new(ConsumerConfig::new(servers.as_str())).unwrap();
    let partition = TopicPartition::new("users", 0);
    consumer.assign([partition.clone()]).unwrap();
    wait_until(
        "the tombstone expires",
        async || {
            tokio::time::sleep(Duration::from_millis(50)).await;
            send(ProducerRecord::to("users").key("busy").value("{}")).await;
            consumer.seek(&partition, 3).unwrap();
            consumer.stream().next().await.unwrap().offset
        },
        |it| *it > 3,
    )
    .await;
    wait_for_rows(&start(&directory, &keys).await, None, 1, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_scan_raises_a_condition_until_it_succeeds_or_its_table_stops() {
    let (broker, directory) = (TestBroker::in_memory_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let (servers, topics) = (broker.address().to_string(), ["kept", "recreated"].map(str::to_owned));
    fill(servers.as_str().into(), &topics, 0).await;
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let producer = Producer::new(ProducerConfig::new(servers.as_str())).unwrap();
    let send = async |partition, key: &str, has_value: bool, time_ms| {
        for topic in &topics {
            let record = ProducerRecord::to(topic).partition(partition).key(key).timestamp_ms(time_ms);
            producer.send(if has_value { record.value("{}") } else { record }).await.unwrap().await.unwrap();
        }
    };
    let wait_for_conditions = async |expected: &[&str]| {
        let names = async || -> Vec<String> {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let found = health::conditions::read(&admin, &Default::default()).await;
            found.iter().map(|it| it.name.as_str()).filter(|it| it.starts_with("table-")).map(str::to_owned).collect()
        };
        eventually_eq("the conditions", names, expected).await;
    };
    let state_dir = directory.path().join("state");
    let keys = [
        ("bootstrap.servers", servers.as_str()),
        ("topics", "kept|recreated"),
        ("table.mode", "upsert"),
        ("state.dir", state_dir.to_str().unwrap()),
        ("session.timeout.ms", "60000"),
        ("maintenance.enable", "false"),
    ];
    send(1, "first", true, 1).await;
    let tables = start(&directory, &keys).await;
    wait_for_rows(&tables, None, 2, 1).await;
    send(1, "moved", false, 3).await;
    send(1, "second", true, 3).await;
    wait_for_rows(&tables, None, 2, 2).await;

    // The key indexes are open by now, but a scan needs new files.
    std::fs::remove_dir(&state_dir).unwrap();
    send(0, "moved", true, 2).await;
    wait_for_conditions(&["table-unmaintained"; 2]).await;
    admin.delete_topics(["recreated"]).await.remove("recreated").unwrap().unwrap();
    fill(servers.as_str().into(), &topics[1..], 0).await;
    std::fs::create_dir(&state_dir).unwrap();
    wait_for_conditions(&["table-stopped"]).await;
    let describe = async || call(&tables, None, "GET /tables/kept", "").await.1;
    wait_until("the stale row is removed", describe, |it| it["rows"] == 2 && it["lag"] == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catalog_applies_the_topics_acls_and_serves_another_writer() {
    let (broker, directory) = (TestBroker::secured_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let servers = broker.sasl_address().to_string();
    let login = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "admin"),
        ("sasl.password", "admin-secret"),
    ];
    fill(AdminConfig::from_properties(login).unwrap().0.client, &["orders".to_owned()], 5).await;
    let catalog = start(&directory, &[&login[..], &[("http.authorization.refresh.ms", "10")]].concat()).await;
    let url = catalog.urls().remove(0);
    let external = [("topics", "orders"), ("catalog.uri", url.as_str()), ("catalog.credential", "admin:admin-secret")];
    let writer = start(&directory, &[login.as_slice(), &external].concat()).await;
    wait_for_rows(&writer, Some("admin"), 1, 5).await;
    assert_eq!(call(&writer, Some("admin"), "GET /v1/config", "").await.0, 404);

    let foreign = json!({"name": "foreign", "schema": crate::rows::initial_schema().to_json(0)}).to_string();
    assert_eq!(call(&catalog, Some("admin"), "POST /v1/namespaces/kafka/tables", &foreign).await.0, 200);
    assert_eq!(call(&writer, Some("admin"), "GET /tables/foreign", "").await.0, 404);
    assert_eq!(call(&writer, Some("admin"), "DELETE /tables/foreign", "").await.0, 409);
    // After a rename, two tables of an external catalog have one location. Each deletes only its own files.
    let (config, _) = TablesConfig::from_properties(pairs(&external), Vec::new()).unwrap();
    let lake = crate::open_lake(&config, &runtime::Clock::system(), &runtime::Random::system()).unwrap();
    let orders = lake.catalog.load("orders").await.unwrap().unwrap();
    let other = lake.catalog.load("foreign").await.unwrap().unwrap();
    let path = orders.live_files(0).await.unwrap().data.remove(0).file.path;
    assert!(orders.files.creation_time(&path).is_some() && other.files.creation_time(&path).is_none());

    let table = "/v1/namespaces/kafka/tables/orders";
    let body = json!({"name": "orders", "schema": {}, "requirements": [], "updates": []}).to_string();
    let reads = [format!("GET {table}"), format!("HEAD {table}"), "GET /tables/orders".to_owned()];
    let changes = [
        "POST /v1/namespaces/kafka/tables",
        "POST /tables/orders/resume",
        "POST /tables/orders/empty",
        "POST /tables/orders/rebuild",
        "DELETE /tables/orders",
        "GET /metrics",
    ];
    let changes =
        [Vec::from(changes.map(str::to_owned)), vec![format!("POST {table}"), format!("DELETE {table}")]].concat();
    let listings = ["GET /tables", "GET /v1/namespaces/kafka/tables"];
    for request in reads.iter().chain(&changes) {
        assert_eq!(call(&catalog, None, request, &body).await.0, 401, "{request}");
        assert_eq!(call(&catalog, Some("bob"), request, &body).await.0, 403, "{request}");
    }
    for request in listings {
        assert_eq!(call(&catalog, None, request, "").await.0, 401, "{request}");
        assert!(!call(&catalog, Some("bob"), request, "").await.1.to_string().contains("orders"), "{request}");
    }
    let form = "grant_type=client_credentials&client_id=bob&client_secret=wrong";
    assert_eq!(call(&catalog, None, "POST /v1/oauth/tokens", form).await.0, 401);
    // Java's client renews its token so, and adds the password when that fails.
    let form = "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token=old";
    assert_eq!(call(&catalog, None, "POST /v1/oauth/tokens", form).await.0, 401);
    assert_eq!(call(&catalog, Some("bob"), "POST /v1/oauth/tokens", form).await.1["expires_in"], 3600);
    // An engine gets 401 for an expired token, and may still send that token with its request for a new one.
    let client = http_client::Builder::new(None).build().unwrap();
    let list = async |token: &str| client.get(format!("{url}/tables")).bearer_auth(token).send().await.unwrap();
    assert_eq!(list("vltava-token.AA").await.status(), 401);
    let form = "grant_type=client_credentials&client_id=bob&client_secret=bob-secret";
    let renewal = client.post(format!("{url}/v1/oauth/tokens")).bearer_auth("vltava-token.AA").body(form);
    let renewed: Value = serde_json::from_slice(&renewal.send().await.unwrap().bytes().await.unwrap()).unwrap();
    assert_eq!(list(renewed["access_token"].as_str().unwrap()).await.status(), 200);

    broker.allow("bob", Operation::Read, ResourceType::Topic, "orders").await;
    eventually_eq("the ACL takes effect", async || call(&catalog, Some("bob"), &reads[0], "").await.0, 200).await;
    for request in &changes {
        assert_eq!(call(&catalog, Some("bob"), request, &body).await.0, 403, "{request}");
    }
    assert!(call(&catalog, Some("bob"), listings[1], "").await.1.to_string().contains("orders"));
    assert_eq!(call(&catalog, Some("admin"), "GET /tables/..%2Fx", "").await.0, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_with_another_name_has_the_acls_of_its_topic_and_no_other_topic_reaches_it() {
    let (broker, directory) = (TestBroker::secured_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let servers = broker.sasl_address().to_string();
    let login = [
        ("bootstrap.servers", servers.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "admin"),
        ("sasl.password", "admin-secret"),
    ];
    let client = AdminConfig::from_properties(login).unwrap().0.client;
    // The table of the first topic has the name of the second.
    fill(client.clone(), &["a-b", "a_b"].map(str::to_owned), 5).await;
    for operation in [Operation::Read, Operation::Delete] {
        broker.allow("bob", operation, ResourceType::Topic, "a_b").await;
    }
    let own = [("topics", "a-b"), ("table.name", "{topic}"), ("http.authorization.refresh.ms", "10")];
    let tables = start(&directory, &[login.as_slice(), &own].concat()).await;
    wait_for_rows(&tables, Some("admin"), 1, 5).await;

    let table = "/v1/namespaces/kafka/tables/a_b";
    for (request, status) in [
        (format!("GET {table}"), 403),
        (format!("DELETE {table}"), 403),
        ("GET /tables/a_b".to_owned(), 404),
        ("POST /tables/a_b/empty".to_owned(), 409),
        ("DELETE /tables/a_b?discard-rows=true".to_owned(), 409),
    ] {
        assert_eq!(call(&tables, Some("bob"), &request, "").await.0, status, "{request}");
    }
    broker.allow("bob", Operation::Read, ResourceType::Topic, "a-b").await;
    eventually_eq(
        "the ACL takes effect",
        async || call(&tables, Some("bob"), &format!("GET {table}"), "").await.0,
        200,
    )
    .await;

    // The table outlives its topic, and is still found by that name.
    Admin::new(AdminConfig::new(client)).unwrap().delete_topics(["a-b"]).await.remove("a-b").unwrap().unwrap();
    assert_eq!(call(&tables, Some("bob"), "GET /tables/a-b", "").await.1["table"], "kafka.a_b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn emptied_table_continues_at_the_end_and_a_rebuild_starts_there() {
    let (broker, directory) = (TestBroker::in_memory_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let servers = broker.address().to_string();
    fill(servers.as_str().into(), &["orders".to_owned()], 5).await;
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let compacted = NewTopic {
        configs: pairs(&[("cleanup.policy", "compact")]).into_iter().collect(),
        ..NewTopic::new("cfg", 1, 1)
    };
    admin.create_topics([compacted], Execution::Apply).await.remove("cfg").unwrap().unwrap();
    let producer = Producer::new(ProducerConfig::new(servers.as_str())).unwrap();
    let send = async |record: ProducerRecord<'_>| drop(producer.send(record).await.unwrap().await.unwrap());
    send(ProducerRecord::to("cfg").key("connector-a").value(r#"{"properties":{"password":"x"}}"#)).await;
    let tables = start(&directory, &[("bootstrap.servers", servers.as_str()), ("topics", ".*")]).await;
    wait_for_rows(&tables, None, 1, 5).await;

    assert_eq!(call(&tables, None, "POST /tables/orders/empty", "").await.0, 200);
    send(ProducerRecord::to("orders").value(r#"{"n":"text"}"#)).await;
    wait_for_rows(&tables, None, 1, 1).await;
    assert_eq!(call(&tables, None, "POST /tables/orders/rebuild", "").await.0, 200);
    wait_for_rows(&tables, None, 1, 1).await;
    let (_, described) = call(&tables, None, "GET /tables/orders", "").await;
    assert_eq!(described["columns"][0], json!({"name": "n", "type": "string"}));

    // The pattern also matches a Connect cluster's topic, whose name does not show that.
    eventually_eq("the service's topic is left out", async || call(&tables, None, "GET /tables/cfg", "").await.0, 404)
        .await;
    assert!(!directory.path().join("kafka/cfg/data").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabled_table_is_not_rebuilt_and_continues_although_its_name_is_like_a_services() {
    let broker = TestBroker::in_memory_with(&QUICK_GROUPS).await;
    let directory = tempfile::tempdir().unwrap();
    let servers = broker.address().to_string();
    fill(servers.as_str().into(), &["__old", "__new"].map(str::to_owned), 5).await;
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let alter = async |change: ConfigChange| {
        let changes = [(ConfigResource::topic("__old"), vec![change])];
        admin.alter_configs(changes, Execution::Apply).await.into_values().for_each(|changed| changed.unwrap());
    };
    alter(ConfigChange::set("vltava.table.enable", "true")).await;
    let tables = start(&directory, &[("bootstrap.servers", servers.as_str()), ("topics", ".*")]).await;
    wait_for_rows(&tables, None, 1, 5).await;

    alter(ConfigChange::set("vltava.table.enable", "false")).await;
    let describe = async || call(&tables, None, "GET /tables/__old", "").await.1;
    wait_until("the table is disabled", describe, |it| it["state"] == "disabled").await;
    let (status, body) = call(&tables, None, "POST /tables/__old/rebuild", "").await;
    assert_eq!(status, 409);
    assert!(body.to_string().contains("--topic __old --set vltava.table.enable=true"), "{body}");

    // Now only the pattern selects it, as after an upgrade.
    alter(ConfigChange::delete("vltava.table.enable")).await;
    let producer = Producer::new(ProducerConfig::new(servers.as_str())).unwrap();
    producer.send(ProducerRecord::to("__old").value("{}")).await.unwrap().await.unwrap();
    wait_for_rows(&tables, None, 1, 6).await;
    assert_eq!(call(&tables, None, "GET /tables/__new", "").await.0, 404);
}

#[test]
fn misspelt_keys_and_a_registry_url_without_a_scheme_are_reported() {
    let read = |key, value| {
        let keys = pairs(&[("store.url", "file:///lake"), (key, value)]);
        TablesConfig::from_properties(keys, Vec::new()).map_or_else(|error| error.0, |(_, warnings)| warnings.concat())
    };
    assert_eq!(read("schema.registry.ulr", "x"), "the key `schema.registry.ulr` is unknown");
    assert!(read("schema.registry.url", "http://a,junk").contains("must have http or https URLs"));
    assert_eq!(read("schema.registry.url", "http://a:8081, https://b"), "");
    assert_eq!(read("schema.registry.ssl.truststore.type", "PEM"), "");
    assert_eq!(read("table.comit.interval.ms", "1000"), "the key `table.comit.interval.ms` is unknown");
    assert!(read("table.enable", "true").contains("`topics` selects"));
}

#[test]
fn tables_do_not_share_the_bucket_of_the_backup_by_default() {
    let error = |own: &[(&str, &str)], cluster_url: &str| {
        TablesConfig::from_properties(pairs(own), pairs(&[("url", cluster_url)])).err().map(|error| error.0)
    };
    assert!(error(&[], "s3://b/c").is_some_and(|it| it.contains("vltava.tables.store.url") && it.contains("c/tables")));
    assert_eq!(error(&[("store.url", "s3://lake")], "s3://b/c"), None);
    assert_eq!(error(&[("catalog.uri", "https://lake.example")], "s3://b/c"), None);
    assert_eq!(error(&[], "file:///store"), None);
}

#[tokio::test]
async fn location_that_overlaps_the_backup_is_rejected() {
    for (url, is_rejected) in
        [("s3://b/c", true), ("s3://b", true), ("s3://b/c/vltava/x", true), ("s3://b/c/lake", false)]
    {
        let cluster = [
            ("url", "s3://b/c"),
            ("endpoint", "http://127.0.0.1:1"),
            ("access.key.id", "a"),
            ("secret.access.key", "s"),
        ];
        let own = [("listeners", "http://127.0.0.1:0"), ("bootstrap.servers", "127.0.0.1:1"), ("store.url", url)];
        let (config, _) = TablesConfig::from_properties(pairs(&own), pairs(&cluster)).unwrap();
        let error = Tables::start(config).await.err().map(|error| error.to_string());
        assert_eq!(
            error.as_ref().is_some_and(|it| it.contains("overlaps the cluster's backup")),
            is_rejected,
            "{url}: {error:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "the test breaks the store from outside")]
async fn table_whose_store_fails_has_no_figures_and_waits_for_the_store() {
    let (broker, directory) = (TestBroker::in_memory_with(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let servers = broker.address().to_string();
    fill(servers.as_str().into(), &["orders".to_owned()], 5).await;
    let lake = directory.path().join("lake");
    std::fs::create_dir(&lake).unwrap();
    let url = format!("file://{}", lake.display());
    let tables = start(&directory, &[("bootstrap.servers", &servers), ("topics", "orders"), ("store.url", &url)]).await;
    wait_for_rows(&tables, None, 1, 5).await;

    std::fs::rename(&lake, directory.path().join("away")).unwrap();
    std::fs::write(&lake, "").unwrap();
    let listed = call(&tables, None, "GET /tables", "").await.1;
    for table in [&listed[0], &call(&tables, None, "GET /tables/orders", "").await.1] {
        assert!(
            ["rows", "files", "delete_files", "bytes", "snapshots"].iter().all(|it| table[it].is_null()),
            "{table}"
        );
        assert!(table["unknown"][0].as_str().is_some_and(|it| it.contains("could not be read")), "{table}");
    }

    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let read = async || health::conditions::read(&admin, &conditions::Subject::default()).await;
    wait_until("the table waits for the store", read, |all| {
        all.iter().any(|it| it.name == "table-stalled" && it.values.contains_key("waits_for_store"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_without_a_leader_is_named_and_stalls_a_table_whose_other_partition_moves() {
    let mut cluster = testkit::TestCluster::separate(1, 2).set(QUICK_GROUPS[0].0, QUICK_GROUPS[0].1);
    cluster = cluster.set("offsets.topic.replication.factor", "2").set("offsets.topic.num.partitions", "1");
    let (mut cluster, directory) = (cluster.start().await, tempfile::tempdir().unwrap());
    let [first, second] = cluster.brokers()[..] else { panic!("there are two brokers") };
    let servers = cluster.address(first).to_string();
    fill(servers.as_str().into(), &["orders".to_owned()], 5).await;
    let tables = start(&directory, &[("bootstrap.servers", servers.as_str()), ("topics", "orders")]).await;
    wait_for_rows(&tables, None, 1, 5).await;
    cluster.stop(second).await;

    // The request for the offsets ends at the caller's timeout, and not at the service's own.
    let list = async || call(&tables, None, "GET /tables?timeout-ms=3000", "").await.1;
    let listed = wait_until("the rows are listed", list, |listed| listed[0]["rows"] == 5).await;
    let unknown = listed[0]["unknown"].to_string();
    assert!(listed[0]["lag"].is_null() && unknown.contains("timed out") && !unknown.contains("10s"), "{listed}");

    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let read = async || health::conditions::read(&admin, &conditions::Subject::default()).await;
    wait_until("the table reports its partition", read, |all| {
        all.iter().any(|it| it.name == "table-stalled" && it.subject.key.as_deref() == Some("partitions"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_whose_topic_the_service_may_not_describe_is_unknown_and_not_disabled() {
    let broker = TestBroker::secured_with(&QUICK_GROUPS).await;
    let directory = tempfile::tempdir().unwrap();
    let servers = broker.sasl_address().to_string();
    let login = |user, password| {
        [
            ("bootstrap.servers", servers.as_str()),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", user),
            ("sasl.password", password),
            ("topics", "orders"),
        ]
    };
    let client = AdminConfig::from_properties(login("admin", "admin-secret")).unwrap().0.client;
    fill(client, &["orders".to_owned()], 5).await;
    let allowed = start(&directory, &login("admin", "admin-secret")).await;
    wait_for_rows(&allowed, Some("admin"), 1, 5).await;

    broker.allow("bob", Operation::Describe, ResourceType::Cluster, "kafka-cluster").await;
    broker.allow("admin", Operation::Read, ResourceType::Topic, "orders").await;
    let denied = start(&directory, &login("bob", "bob-secret")).await;
    let (status, listed) = call(&denied, Some("admin"), "GET /tables", "").await;
    assert_eq!((status, &listed[0]["state"]), (200, &json!("unknown")), "{listed}");
    assert!(listed[0]["unknown"].to_string().contains("the table service's own principal"), "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_of_a_topic_that_is_created_again_without_its_key_is_reported_until_the_operator_decides() {
    let broker = TestBroker::in_memory_with(&QUICK_GROUPS).await;
    let directory = tempfile::tempdir().unwrap();
    let servers = broker.address().to_string();
    let admin = Admin::new(AdminConfig::new(servers.as_str())).unwrap();
    let enable = async |value: &str| {
        let changes = [(ConfigResource::topic("users"), vec![ConfigChange::set("vltava.table.enable", value)])];
        admin.alter_configs(changes, Execution::Apply).await.into_values().for_each(|changed| changed.unwrap());
    };
    fill(servers.as_str().into(), &["users".to_owned()], 5).await;
    enable("true").await;
    let tables = start(&directory, &[("bootstrap.servers", servers.as_str())]).await;
    wait_for_rows(&tables, None, 1, 5).await;

    admin.delete_topics(["users"]).await.remove("users").unwrap().unwrap();
    fill(servers.as_str().into(), &["users".to_owned()], 1).await;
    let is_reported = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let raised = health::conditions::read(&admin, &Default::default()).await;
        raised
            .iter()
            .any(|condition| condition.name == "table-stopped" && condition.cause.contains("created again without"))
    };
    eventually_eq("the table is reported", is_reported, true).await;
    enable("false").await;
    eventually_eq("the report ends", is_reported, false).await;
}
