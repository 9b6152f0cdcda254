//! Keys that are unknown, have no effect, or do not fit the cluster.

use serde_json::json;
use vltava_connect::{Mode, WorkerConfig};

use crate::harness::{Api, broker, counter};

#[tokio::test(flavor = "multi_thread")]
async fn validation_creation_and_status_report_each_key_without_effect() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    let mut config = counter(json!({
        "name": "c", "value.converter": "json", "value.converter.schemas.enable": false,
        "transforms": "a", "transforms.a.type": "ReplaceField$Key", "transforms.a.exclude": "x",
        "transforms.a.predicate": "p", "predicates": "p", "predicates.p.type": "HasHeaderKey", "predicates.p.name": "h",
        "producer.override.linger.ms": 1, "errors.log.include.messages": false,
        "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1,
    }));
    let validate = "PUT /connector-plugins/Counter/config/validate";
    assert_eq!(api.expect(200, validate, config.clone()).await.get("warnings"), None);
    let expected = [
        ("cuont", "`count`"),
        ("task.max", "`tasks.max`"),
        ("value.converter.schema.enable", "`value.converter.schemas.enable`"),
        ("key.converter.schemas.enable", "sets `key.converter`"),
        ("transforms.a.rename", "`transforms.a.renames`"),
        ("transforms.a.negated", "`transforms.a.negate`"),
        ("transforms.a.blacklist", "`transforms.a.exclude` is set"),
        ("transforms.b.type", "lists `b`"),
        ("predicates.p.nme", "`predicates.p.name`"),
        ("producer.override.lingr.ms", "`linger.ms`"),
        ("producer.override.interceptor.classes", "no effect"),
        ("producer.acks", "`producer.override.acks`"),
        ("consumer.override.client.id", "offsets topic"),
        ("topic.creation.other.partitions", "unknown"),
        ("errors.deadletterqueue.topic.name", "`errors.tolerance`"),
    ];
    expected.iter().for_each(|(key, _)| config[key] = "v".into());
    let warnings = api.expect(200, validate, config.clone()).await["warnings"].take();
    assert_eq!(warnings.as_object().unwrap().len(), expected.len(), "{warnings:#}");
    for (key, hint) in expected {
        assert!(warnings[key].as_str().is_some_and(|it| it.contains(hint)), "{key}: {warnings:#}");
    }
    assert_eq!(api.expect(201, "PUT /connectors/c/config", config).await["warnings"], warnings);
    api.until("/connectors/c/status", |status| status["connector"]["details"]["warnings"] == warnings).await;
    api.expect(200, "PUT /connectors/c/config", counter(json!({}))).await;
    api.until("/connectors/c/status", |status| status["connector"]["details"].is_null()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_whose_file_ends_with_a_line_break_gets_a_warning() {
    let (broker, directory) = (broker().await, tempfile::tempdir().unwrap());
    let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let allowed = ("config.providers.dir.param.allowed.paths", directory.path().to_str().unwrap());
    let set = [("config.providers", "dir"), ("config.providers.dir.class", class), allowed];
    let api = Api::joined(broker.address(), &set).await;
    let config = counter(json!({"name": "c", "pin": format!("${{dir:{}:pin}}", directory.path().display())}));
    for (content, is_warning) in [("4711\n", true), ("4711", false), ("two\nlines\n", false)] {
        tokio::fs::write(directory.path().join("pin"), content).await.unwrap();
        let response = api.expect(200, "PUT /connector-plugins/Counter/config/validate", config.clone()).await;
        let warning = response["warnings"]["pin"].as_str();
        assert_eq!(warning.is_some_and(|it| it.contains("line break")), is_warning, "{content:?}: {warning:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_password_for_another_server_is_an_error_unless_that_is_listed() {
    let broker = broker().await;
    let (key, other) = ("producer.override.bootstrap.servers", format!("localhost:{}", broker.address().port()));
    let login = [
        ("producer.security.protocol", "SASL_PLAINTEXT"),
        ("producer.sasl.mechanism", "PLAIN"),
        ("producer.sasl.jaas.config", "PlainLoginModule required username=worker password=hunter2;"),
    ];
    for (list, errors) in [(None, 1), (Some("localhost"), 0)] {
        let set: Vec<_> = login.into_iter().chain(list.map(|it| ("vltava.allowed.login.servers", it))).collect();
        let api = Api::joined(broker.address(), &set).await;
        let config = counter(json!({"name": "c", key: other}));
        let report = api.expect(200, "PUT /connector-plugins/Counter/config/validate", config).await;
        assert_eq!((report["warnings"][key].is_string(), &report["error_count"]), (false, &json!(errors)));
        let names_remedy = report.to_string().contains("set `producer.override.sasl.jaas.config`, or add that address");
        assert_eq!(names_remedy, errors > 0, "{report:#}");
        api.worker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_replicas_than_brokers_get_a_warning() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    let (own, queue) = ("topic.creation.default.replication.factor", "errors.deadletterqueue.topic.replication.factor");
    let config = |key: &str, factor: i32| {
        let mut config = counter(json!({
            "topic.creation.default.partitions": 1, own: 1, "errors.deadletterqueue.topic.name": "bad", "count": 1,
        }));
        config[key] = factor.into();
        config
    };
    assert!(api.expect(201, "PUT /connectors/c/config", config(own, 1)).await["warnings"][own].is_null());
    for key in [own, queue] {
        let mut config = config(key, 3);
        // A topic that an earlier task has created needs no warning.
        config["topic"] = format!("records.{key}").into();
        config["errors.deadletterqueue.topic.name"] = format!("bad.{key}").into();
        let warning = api.expect(200, "PUT /connectors/c/config", config).await["warnings"][key].to_string();
        assert!(warning.contains("the cluster has 1"), "{warning}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_listeners_move_or_remove_the_routes_of_loggers() {
    let broker = broker().await;
    for urls in ["", "http://127.0.0.1:0"] {
        let api = Api::joined(broker.address(), &[("admin.listeners", urls)]).await;
        api.send(404, "GET /admin/loggers").await;
        assert_eq!(api.worker.admin_address().is_none(), urls.is_empty());
        if let Some(address) = api.worker.admin_address() {
            let status = async |path| api.client.get(format!("http://{address}{path}")).send().await.unwrap().status();
            assert_eq!([status("/admin/loggers").await, status("/connectors").await], [200, 404]);
        }
        api.worker.stop().await;
    }
}

fn configured(keys: &[(&str, &str)]) -> (WorkerConfig, Vec<String>) {
    WorkerConfig::from_properties(Mode::Distributed, keys.iter().copied()).unwrap()
}

#[test]
fn open_admin_listener_counts_as_open_by_accident() {
    let (config, _) = configured(&[("listeners", "http://localhost:8083"), ("admin.listeners", "http://0.0.0.0:8084")]);
    assert_eq!(config.http().accidental_listener().map(|listener| listener.port), Some(8084));
}

#[test]
fn admin_listener_without_stores_of_its_own_does_not_stop_the_start() {
    let (key, chain) = testkit::Authority::default().issue("localhost");
    let keys = [
        ("admin.listeners", "https://localhost:8084"),
        ("listeners", "https://localhost:8083"),
        ("listeners.https.ssl.keystore.key", &key),
        ("listeners.https.ssl.keystore.certificate.chain", &chain),
    ];
    assert_eq!(configured(&keys).1, [""; 0]);

    let (_, warnings) = configured(&keys[..1]);
    assert!(matches!(&warnings[..], [warning] if warning.contains("/admin is not served")), "{warnings:?}");
}
