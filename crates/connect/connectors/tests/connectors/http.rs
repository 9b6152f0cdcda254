//! The HTTP sink against a server in the test's process.

use std::sync::{Arc, Mutex};

use axum::http::{HeaderMap, StatusCode, Uri};
use connect_api::testing::TestHost;
use connect_api::{ConsumerRecord, Data, ErrorKind, Record, SinkRecord, SinkTask, Task, TopicPartition, Value};
use vltava_client::TimestampType;

type Seen = Arc<Mutex<Vec<String>>>;

/// A server that notes `URI AUTHORIZATION BODY` of each request. `respond` gets that line and the number of the request.
async fn server(respond: fn(&str, usize) -> (u16, &'static str)) -> (String, Seen) {
    let (listener, seen) = (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), Seen::default());
    let (url, noted) = (format!("http://{}", listener.local_addr().unwrap()), seen.clone());
    let router = axum::Router::new().fallback(move |uri: Uri, headers: HeaderMap, body: String| {
        let login = headers.get("authorization").map_or("-", |value| value.to_str().unwrap());
        let mut seen = noted.lock().unwrap();
        seen.push(format!("{uri} {login} {body}"));
        let (status, body) = respond(seen.last().unwrap(), seen.len());
        std::future::ready((StatusCode::from_u16(status).unwrap(), [("retry-after", "0")], body))
    });
    tokio::spawn(async { axum::serve(listener, router).await });
    (url, seen)
}

async fn start(host: &Arc<TestHost>, config: &[(&str, &str)]) -> connect_api::Result<Box<dyn SinkTask>> {
    match host.start(&*crate::connector("http-sink"), config).await? {
        Task::Sink(task) => Ok(task),
        Task::Source(_) => panic!("a source"),
    }
}

fn record(key: &str, value: impl Into<Value>) -> SinkRecord {
    let origin = ConsumerRecord {
        partition: TopicPartition::new("t", 0),
        offset: 0,
        timestamp_ms: 0,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: None,
        key: Some(key.to_owned().into()),
        value: None,
        headers: Vec::new(),
    };
    SinkRecord {
        record: Record { key: Data::schemaless(key), ..Record::new("t".into(), Data::schemaless(value)) },
        origin,
    }
}

#[tokio::test]
async fn a_batch_is_retried_and_its_bad_record_is_rejected_alone() {
    let (url, seen) = server(|line, number| {
        (
            if number == 1 {
                503
            } else if line.contains("bad") {
                422
            } else {
                200
            },
            "",
        )
    })
    .await;
    let host = Arc::default();
    let config = [("http.api.url", &*url), ("batch.max.size", "2"), ("batch.json.as.array", "true")];
    let object = Value::Map(vec![("n".into(), Value::Int64(1))]);
    let records = [record("a", object), record("b", "bad"), record("c", Value::Null), record("d", "3")];
    start(&host, &config).await.unwrap().put(&records).await.unwrap();
    let expected =
        [r#"/ - [{"n":1},"bad"]"#, r#"/ - [{"n":1},"bad"]"#, r#"/ - [{"n":1}]"#, r#"/ - ["bad"]"#, "/ - [3]"];
    assert_eq!(*seen.lock().unwrap(), expected);
    assert_eq!(
        Vec::from_iter(host.stored().rejected.iter().map(|(it, _)| it.record.key.value.to_string())),
        ["c", "b"]
    );
}

#[tokio::test]
async fn keys_stay_data_in_the_url_and_keep_their_order() {
    let (url, seen) = server(|_, _| (200, "")).await;
    let (host, template) = (Arc::default(), format!("{url}/${{topic}}/${{key}}"));
    let mut task = start(&host, &[("http.url", &template), ("http.max.in.flight.requests", "4")]).await.unwrap();
    let records = (0..30).map(|number| record(["../a?b", "k", ".."][number % 3], format!("{number:02}")));
    task.put(&records.collect::<Vec<_>>()).await.unwrap();
    for prefix in ["/t/..%2Fa%3Fb ", "/t/k "] {
        let lines: Vec<String> = seen.lock().unwrap().iter().filter(|line| line.starts_with(prefix)).cloned().collect();
        assert!(lines.len() == 10 && lines.is_sorted(), "{lines:?}");
    }
    assert_eq!(host.stored().rejected.len(), 10);
    let error = start(&host, &[("http.url", "http://${key}.localhost/")]).await.err().unwrap();
    assert!(error.message.contains("only the path"), "{error}");
}

#[tokio::test]
async fn a_rejected_token_is_renewed_once() {
    let (url, seen) = server(|_, number| match number {
        1 => (200, r#"{"access_token":"old"}"#),
        3 | 6 => (200, r#"{"access_token":"new"}"#),
        4 => (204, ""),
        _ => (401, ""),
    })
    .await;
    let login = [("oauth2.client.id", "id"), ("oauth2.client.secret", "secret"), ("oauth2.access.token.url", &url)];
    let config = [&login[..], &[("http.url", &url), ("http.authorization.type", "oauth2")]].concat();
    let mut task = start(&Arc::default(), &config).await.unwrap();
    task.put(&[record("k", "v")]).await.unwrap();
    let token = "/ Basic aWQ6c2VjcmV0 grant_type=client_credentials";
    assert_eq!(*seen.lock().unwrap(), [token, "/ Bearer old v", token, "/ Bearer new v"]);
    assert_eq!(task.put(&[record("k", "v")]).await.unwrap_err().kind, ErrorKind::Failed);
}

#[tokio::test]
async fn line_break_as_separator_is_kept() {
    let (url, seen) = server(|_, _| (200, "")).await;
    let config = [("http.url", &*url), ("batching.enabled", "true"), ("batch.separator", "\n"), ("batch.suffix", "\n")];
    start(&Arc::default(), &config).await.unwrap().put(&[record("a", "1"), record("b", "2")]).await.unwrap();
    assert_eq!(*seen.lock().unwrap(), ["/ - 1\n2\n"]);
}

#[tokio::test]
async fn keys_that_would_change_the_requests_are_rejected() {
    let (url, _) = server(|_, _| (200, "")).await;
    for key in ["regex.patterns", "http.proxy.host"] {
        let error = start(&Arc::default(), &[("http.url", &url), (key, "localhost")]).await.err().unwrap();
        assert!(error.message.starts_with(&format!("`{key}`")), "{error}");
    }
}

#[tokio::test]
async fn failed_put_commits_what_the_server_has_accepted() {
    let (url, _) = server(|line, _| (if line.contains("bad") { 500 } else { 200 }, "")).await;
    let host = Arc::default();
    let mut task = start(&host, &[("http.url", &url)]).await.unwrap();
    task.put(&crate::sinks::records("s", [Data::schemaless("a")])).await.unwrap();
    task.put(&crate::sinks::records("t", ["a", "b", "bad", "c"].map(Data::schemaless))).await.unwrap_err();
    assert_eq!(Vec::from_iter(host.stored().committed.values().map(|it| it.offset)), [1, 2]);
}

#[tokio::test]
async fn confluent_class_has_confluent_defaults() {
    let (json, pairs) = (("request.body.format", "json"), ("batch.max.size", "2"));
    for (keys, expected) in [
        (vec![], "1 | a\""),
        (vec![pairs], "1,a\""),
        (vec![json], r#"["1"] | ["a\""]"#),
        (vec![json, pairs], r#"["1","a\""]"#),
        (vec![json, ("batch.json.as.array", "false")], r#""1" | "a\"""#),
    ] {
        let ((url, seen), host) = (server(|_, _| (200, "")).await, Arc::default());
        let class = ("connector.class", "io.confluent.connect.http.HttpSinkConnector");
        let mut task = start(&host, &[&keys[..], &[class, ("http.api.url", &url)]].concat()).await.unwrap();
        task.put(&[record("k", "1"), record("k", Value::Null), record("k", "a\"")]).await.unwrap();
        assert_eq!(seen.lock().unwrap().join(" | ").replace("/ - ", ""), expected);
        assert_eq!(host.skipped().len(), 1);
    }
}

#[tokio::test]
async fn null_field_stays_null_and_a_rejected_record_can_be_skipped() {
    let ((url, seen), host) = (server(|_, _| (400, "")).await, Arc::default());
    let schema = r#"{"type":"struct","fields":[{"field":"a","type":"int32","optional":true,"default":7}]}"#;
    let records = crate::sinks::records("t", [crate::sinks::typed(schema, r#"{"a":null}"#)]);
    start(&host, &[("http.url", &url), ("behavior.on.error", "log")]).await.unwrap().put(&records).await.unwrap();
    assert_eq!(*seen.lock().unwrap(), [r#"/ - {"a":null}"#]);
    assert!(host.skipped()[0].starts_with("t-0@0: the server responds with 400"));
}

#[tokio::test]
async fn error_about_the_endpoint_is_no_bad_record() {
    let (url, _) = server(|line, _| (if line.starts_with("/type") { 415 } else { 404 }, "")).await;
    for (path, is_about_record) in [("type/${key}", false), ("${topic}", false), ("${key}", true)] {
        let host = Arc::default();
        let mut task = start(&host, &[("http.url", &format!("{url}/{path}"))]).await.unwrap();
        assert_eq!(task.put(&[record("k", "v")]).await.is_ok(), is_about_record, "{path}");
        assert_eq!(host.stored().rejected.len(), usize::from(is_about_record), "{path}");
    }
}
