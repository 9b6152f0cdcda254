//! Keys without effect, defaults by class name, and warnings about changed values.

use std::sync::Arc;

use connect_api::{Config, Data, SourceBatch, Task, Value};
use serde_json::json;

use crate::sinks::{records, sink, start};

fn config(class: &str, pairs: &[(&str, &str)]) -> Config {
    let properties = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Config::parse(&crate::connector(class).description().keys, &properties).unwrap()
}

#[test]
fn keys_without_effect_are_found() {
    let check = |class, pairs: &[(&str, &str)]| {
        let mut found = crate::connector(class).ineffective_keys(&config(class, pairs));
        found.retain(|it| pairs.iter().any(|(key, _)| *key == it.key));
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it.key)), [pairs[0].0]);
    };
    check("http-sink", &[("connection.user", "u"), ("http.url", "http://localhost"), ("batch.max.size", "1")]);
    let known = [("source.cluster.alias", "A"), ("source.cluster.isolation.level", "x"), ("producer.linger.ms", "1")];
    check("mirror-source", &[&[("source.cluster.security.protocl", "SSL")], &known[..]].concat());
    #[cfg(feature = "s3")]
    check(
        "s3-sink",
        &[("path.format", "YYYY"), ("s3.bucket.name", "b"), ("format.class", "avro"), ("avro.codec", "snappy")],
    );
}

#[test]
fn apache_class_has_apache_intervals() {
    let seconds =
        |class| config("mirror-source", &[("connector.class", class)]).count("refresh.topics.interval.seconds");
    assert_eq!(["mirror-source", "org.apache.kafka.connect.mirror.MirrorSourceConnector"].map(seconds), [30, 600]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_names_the_patterns_without_a_topic() {
    let broker = testkit::TestBroker::in_memory().await;
    let servers = broker.address().to_string();
    let config = config("mirror-source", &[("source.cluster.bootstrap.servers", &servers), ("topics", "order.*")]);
    let context = connect_api::ConnectorContext::new("m", config, Arc::new(connect_api::testing::TestHost::default()));
    assert!(crate::connector("mirror-source").tasks(&context, 1).await.unwrap().is_empty());
    assert!(context.config.warnings().messages()["topics (missing)"].contains("order.*"));
}

#[tokio::test]
async fn file_connectors_report_changed_values_and_a_position_inside_a_line() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lines").display().to_string();
    for (value, warnings) in [("abc".into(), 0), ("a\nb".into(), 1), (Value::Timestamp(1001), 1)] {
        let host = Arc::default();
        let mut task = sink(start(&host, "file-sink", &[("file", &path)]).await.unwrap());
        task.put(&records("t", [Data::schemaless(value)])).await.unwrap();
        assert_eq!(host.warnings().messages().len(), warnings);
    }
    for (position, warnings) in [(4, 0), (2, 1)] {
        let host = Arc::new(connect_api::testing::TestHost::default());
        let [partition, offset] =
            [json!({"filename": path}), json!({"position": position})].map(|it| it.as_object().cloned());
        host.store(&SourceBatch { offsets: vec![(partition.unwrap(), offset)], ..SourceBatch::default() });
        let task = start(&host, "file-source", &[("file", &path), ("topic", "t")]).await.unwrap();
        let Task::Source(mut task) = task else { panic!("a sink") };
        task.poll().await.unwrap();
        assert_eq!(host.warnings().messages().len(), warnings);
    }
}

#[cfg(feature = "s3")]
#[tokio::test]
async fn s3_upload_has_a_checksum_on_request() {
    use axum::http::{HeaderMap, Method, StatusCode, Uri};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let locked_bucket =
        axum::Router::new().fallback(|method: Method, uri: Uri, headers: HeaderMap, _: String| async move {
            let (status, body) = match method {
                Method::GET if uri.query().is_none() => {
                    (StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>")
                }
                Method::PUT if !headers.contains_key("x-amz-checksum-sha256") => (StatusCode::BAD_REQUEST, ""),
                _ => (StatusCode::OK, "<ListBucketResult/>"),
            };
            (status, [("etag", "1")], body)
        });
    tokio::spawn(async { axum::serve(listener, locked_bucket).await });
    for digest in ["false", "true"] {
        let config = [
            ("store.url", &*url),
            ("s3.bucket.name", "b"),
            ("aws.access.key.id", "k"),
            ("aws.secret.access.key", "s"),
            ("format.class", "json"),
            ("flush.size", "1"),
            ("behavior.on.null.values", "ignore"),
            ("s3.send.digest", digest),
        ];
        let host = Arc::default();
        let mut task = sink(start(&host, "s3-sink", &config).await.unwrap());
        assert_eq!(task.put(&records("t", [Data::NULL, Data::schemaless("a")])).await.is_ok(), digest == "true");
        assert_eq!(host.skipped().len(), 1);
    }
}
