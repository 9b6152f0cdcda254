//! The search sink against OpenSearch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::http::{Method, StatusCode, Uri};
use connect_api::testing::TestHost;
use connect_api::{CommittedOffset, Data, ErrorKind, Header, SinkOffsets, SinkRecord, SinkTask, TopicPartition};
use runtime::Random;
use serde_json::{Value, json};

use crate::servers::opensearch::OpenSearch;
use crate::sinks::{plain, record, records, rejected, sink, start, typed};

const WARN: (&str, &str) = ("inexact.copy.handling.mode", "warn");

/// A task with the configuration of the manual, and further keys.
async fn task(url: &str, extra: &[(&str, &str)]) -> (Arc<TestHost>, Box<dyn SinkTask>) {
    let page = include_str!("../../../../../docs/reference/connectors/elasticsearch.md");
    let example: Value = page.split("```").nth(1).unwrap().trim_start_matches("json").parse().unwrap();
    let mut config =
        Vec::from_iter(example["config"].as_object().unwrap().iter().map(|(key, it)| (&**key, it.as_str().unwrap())));
    config.extend([("connection.url", url), ("read.timeout.ms", "0"), ("connection.timeout.ms", "0")]);
    config.extend(extra);
    let host = Arc::default();
    let task = start(&host, example["config"]["connector.class"].as_str().unwrap(), &config).await;
    (host, sink(task.unwrap()))
}

/// Forwards a bulk request, but rejects some items with 429 and some requests with 413, and loses some responses.
async fn flaky_bulk(server: &OpenSearch, random: &Random, body: &str) -> (StatusCode, String) {
    let (mut lines, mut passed, mut passes) = (body.split_inclusive('\n'), String::new(), Vec::new());
    while let Some(action) = lines.next() {
        let document = if action.starts_with(r#"{"delete""#) { "" } else { lines.next().unwrap() };
        passes.push(random.next_u64() % 8 < 7);
        passed.extend([action, document].into_iter().filter(|_| passes[passes.len() - 1]));
    }
    if passes.len() > 20 {
        return (StatusCode::PAYLOAD_TOO_LARGE, String::new());
    }
    let (_, response) = server.request(Method::POST, "/_bulk", passed).await;
    let mut results = response["items"].as_array().into_iter().flatten().cloned();
    let item = |passes| if passes { results.next().unwrap() } else { json!({"index": {"status": 429}}) };
    let status = if random.next_u64() % 8 < 7 { StatusCode::OK } else { StatusCode::BAD_GATEWAY };
    (status, json!({"items": Vec::from_iter(passes.into_iter().map(item))}).to_string())
}

/// It adds the body of each bulk request to `sent`.
async fn flaky_proxy(server: OpenSearch, random: Random, sent: Arc<Mutex<Vec<String>>>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move |method: Method, uri: Uri, body: String| async move {
        if uri.path() == "/_bulk" {
            sent.lock().unwrap().push(body.clone());
            return flaky_bulk(&server, &random, &body).await;
        }
        let (status, body) = server.request(method, &uri.to_string(), body).await;
        (status, body.to_string())
    });
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

/// Each task gets the records of its partitions, all at the same time.
async fn put_shares(tasks: &mut [(Arc<TestHost>, Box<dyn SinkTask>)], records: &[SinkRecord]) {
    let count = tasks.len();
    let puts = tasks.iter_mut().enumerate().map(async |(number, (_, task))| {
        let own = records.iter().filter(|it| it.origin.partition.partition as usize % count == number);
        let own = Vec::from_iter(own.cloned());
        // Without records, a task would take the replay to be over.
        if !own.is_empty() || records.is_empty() {
            task.put(&own).await.unwrap();
        }
    });
    futures_util::future::join_all(puts).await;
}

/// Writes, deletes and bad documents in three partitions and two tasks, with replays, late requests and a recreated
/// topic. Each key ends with its last valid record.
async fn index_equals_the_topic(seed: u64) {
    let Some(server) = OpenSearch::get().await else { return };
    let (random, topic) = (Random::seeded(seed), format!("Copy-{seed}"));
    let sent = Arc::new(Mutex::new(Vec::new()));
    let url = flaky_proxy(server.clone(), Random::seeded(!seed), sent.clone()).await;
    let method = ["insert", "upsert"][seed as usize % 2];
    let config =
        [("write.method", method), ("max.retries", "99"), ("retry.backoff.ms", "0"), ("max.in.flight.requests", "2")];
    // The server forgets the version of a deleted document after this time.
    server.call(Method::PUT, &format!("/copy-{seed}"), json!({"settings": {"gc_deletes": "1h"}})).await;
    let mut expected = BTreeMap::new();
    for (first_offset, on_conflict) in [(1000, "fail"), (0, "overwrite")] {
        let config = [&config[..], &[("behavior.on.version.conflict", on_conflict)]].concat();
        let (mut batch, mut invalid) = (Vec::new(), Vec::new());
        for offset in first_offset..first_offset + 60 {
            let number = random.next_u64() % 12;
            let (key, document) = (format!("k\"/{number}"), json!({"n": random.next_u64() as i64}));
            let value = match random.next_u64() % 8 {
                0 => {
                    expected.remove(&key);
                    Data::NULL
                }
                1 => {
                    invalid.push(offset);
                    plain(r#"{"n":"text"}"#)
                }
                _ => {
                    expected.insert(key.clone(), document.clone());
                    typed(r#"{"type":"struct","fields":[{"field":"n","type":"int64"}]}"#, &document.to_string())
                }
            };
            let mut record = record(&topic, offset, Data::schemaless(key), value);
            record.origin.partition.partition = number as i32 % 3;
            batch.push(record);
        }
        for replayed in [&batch[..], &batch[40..]] {
            let mut tasks = [task(&url, &config).await, task(&url, &config).await];
            let (first, rest) = replayed.split_at(10);
            put_shares(&mut tasks, first).await;
            if method == "insert" && first[0].origin.offset == 1040 {
                assert_eq!(server.documents(&topic.to_lowercase()).await, expected, "a replay went back, seed {seed}");
            }
            put_shares(&mut tasks, rest).await;
            for (_, task) in &mut tasks {
                assert!(task.flush(BTreeMap::new()).await.unwrap().is_empty(), "seed {seed}");
            }
            put_shares(&mut tasks, &[]).await;
            // Every request arrives once more, the oldest last.
            let late: String = sent.lock().unwrap().drain(..).rev().collect();
            assert!(server.request(Method::POST, "/_bulk", late).await.0.is_success());
            let mut found = Vec::from_iter(tasks.iter().flat_map(|(host, _)| rejected(host)));
            found.sort_unstable();
            invalid.retain(|offset| *offset >= replayed[0].origin.offset);
            assert_eq!((&server.documents(&topic.to_lowercase()).await, &found), (&expected, &invalid), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn index_equals_the_topic_under_faults() {
    for seed in 0..2 {
        index_equals_the_topic(seed).await;
    }
}

#[tokio::test]
#[ignore = "more seeds"]
async fn index_equals_the_topic_for_many_seeds() {
    for seed in 2..20 {
        index_equals_the_topic(seed).await;
    }
}

/// It responds to the first bulk request with 504, and keeps its body in `held`.
async fn delaying_proxy(server: OpenSearch, held: Arc<Mutex<Option<String>>>, may_manage: bool) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move |method: Method, uri: Uri, body: String| async move {
        if (uri.path() == "/_aliases" || method == Method::PUT) && !may_manage {
            return (StatusCode::FORBIDDEN, String::new());
        } else if body.starts_with(r#"{"index""#) && held.lock().unwrap().is_none() {
            *held.lock().unwrap() = Some(body);
            return (StatusCode::GATEWAY_TIMEOUT, String::new());
        }
        let (status, body) = server.request(method, &uri.to_string(), body).await;
        (status, body.to_string())
    });
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

#[tokio::test]
async fn request_delayed_past_gc_deletes_does_not_restore_a_document() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/late", json!({"settings": {"gc_deletes": "0s"}})).await;
    for (key, method, restarts) in [(1, "insert", false), (2, "upsert", false), (3, "insert", true)] {
        let batch = [(0, plain("{}")), (1, Data::NULL)].map(|(at, it)| record("late", at, Data::schemaless(key), it));
        let held = Arc::new(Mutex::new(None));
        let url = delaying_proxy(server.clone(), held.clone(), true).await;
        if restarts {
            task(&url, &[("max.retries", "0")]).await.1.put(&batch[..1]).await.unwrap_err();
        }
        task(&url, &[("write.method", method), ("batch.size", "1")]).await.1.put(&batch).await.unwrap();
        // The server's clock advances in steps of 200 ms.
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let late = held.lock().unwrap().take().unwrap();
        server.request(Method::POST, "/_bulk", late).await;
        assert_eq!(server.documents("late*").await, BTreeMap::new(), "key {key}");
    }
    let aliases = server.call(Method::GET, "/late/_alias", Value::Null).await;
    assert_eq!(aliases["late"]["aliases"].as_object().unwrap().len(), 1);

    let batch = [(0, plain("{}")), (1, Data::NULL)].map(|(at, it)| record("late", at, Data::schemaless(4), it));
    for (gc_deletes, expected) in [("59m", Err(ErrorKind::Fatal)), ("1h", Ok(()))] {
        server.call(Method::PUT, "/late/_settings", json!({"gc_deletes": gc_deletes})).await;
        let (_, mut task) = task(&delaying_proxy(server.clone(), Arc::default(), false).await, &[]).await;
        task.put(&batch[1..]).await.unwrap();
        assert_eq!(task.put(&batch).await.map_err(|error| error.kind), expected);
    }
    server.call(Method::PUT, "/late/_settings", json!({"gc_deletes": "59m"})).await;
    let (host, mut task) = task(&delaying_proxy(server.clone(), Arc::default(), false).await, &[WARN]).await;
    task.put(&batch[1..]).await.unwrap();
    task.put(&batch).await.unwrap();
    assert!(host.warnings().messages().contains_key("late (late request)"));
}

/// A new task cannot know whether the previous one has left a request.
#[tokio::test]
async fn task_without_an_alias_raises_gc_deletes_or_stops() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/behind", json!({"aliases": {"front": {}}})).await;
    let batch = [record("front", 1, Data::schemaless(1), Data::NULL)];
    for (may_manage, expected) in [(false, Err(ErrorKind::Fatal)), (true, Ok(())), (false, Ok(()))] {
        let url = delaying_proxy(server.clone(), Arc::default(), may_manage).await;
        let (_, mut task) = task(&url, &[("inexact.copy.handling.mode", "strict")]).await;
        assert_eq!(task.put(&batch).await.map_err(|error| error.kind), expected);
    }
    let settings = server.call(Method::GET, "/behind/_settings", Value::Null).await;
    assert_eq!(settings["behind"]["settings"]["index"]["gc_deletes"], "3600000ms");
}

/// A bulk request that waits for a refresh stands for the stalled one. The test makes its write just before it ends.
#[tokio::test]
async fn request_stalled_in_the_server_does_not_restore_a_document() {
    let Some(server) = OpenSearch::get().await else { return };
    for (index, restarts) in [("stalled-retry", false), ("stalled-restart", true)] {
        let settings = json!({"settings": {"gc_deletes": "-1", "refresh_interval": "-1"}});
        server.call(Method::PUT, &format!("/{index}"), settings).await;
        let values = [(0, Data::NULL), (1, plain("{}")), (2, Data::NULL)];
        let batch = values.map(|(at, it)| record(index, at, Data::schemaless(1), it));
        let (_, mut writer) = task(&delaying_proxy(server.clone(), Arc::default(), true).await, &[]).await;
        writer.put(&batch[..1]).await.unwrap();
        if restarts {
            writer = task(&server.url, &[]).await.1;
        }
        let (other, path) = (server.clone(), format!("/{index}/_doc/other?refresh=wait_for"));
        tokio::spawn(async move { other.call(Method::PUT, &path, json!({})).await });
        let stats = format!("/{index}/_stats/refresh");
        let refresh = async || server.call(Method::GET, &stats, Value::Null).await["_all"]["total"]["refresh"].clone();
        testkit::wait_until("a request waits for a refresh", refresh, |it: &Value| it["listeners"] == 1).await;
        let (written, _) = tokio::join!(writer.put(&batch[1..]), async {
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            let late = format!("/{index}/_doc/1?version=1&version_type=external_gte&refresh=true");
            server.call(Method::PUT, &late, json!({})).await
        });
        written.unwrap();
        assert_eq!(json!(server.documents(index).await), json!({"other": {}}), "{index}");
    }
}

#[tokio::test]
async fn delete_delayed_past_gc_deletes_does_not_remove_a_newer_document() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/again", json!({"settings": {"gc_deletes": "1h"}})).await;
    let sent = Arc::new(Mutex::new(Vec::new()));
    let url = flaky_proxy(server.clone(), Random::seeded(0), sent.clone()).await;
    let (_, mut task) =
        task(&url, &[("write.method", "upsert"), ("max.retries", "99"), ("retry.backoff.ms", "0")]).await;
    let values = [plain("{}"), Data::NULL, Data::NULL, plain(r#"{"n":1}"#)];
    let batch = Vec::from_iter((0..).zip(values).map(|(at, it)| record("again", at, Data::schemaless(1), it)));
    task.put(&batch[..3]).await.unwrap();
    // With a negative time, the server forgets a delete at once.
    server.call(Method::PUT, "/again/_settings", json!({"gc_deletes": "-1"})).await;
    task.put(&batch[3..]).await.unwrap();
    let late: String = sent.lock().unwrap().drain(..).filter(|it| it.starts_with(r#"{"delete""#)).collect();
    assert!(server.request(Method::POST, "/_bulk", late).await.0.is_success());
    assert_eq!(json!(server.documents("again").await), json!({"1": {"n": 1}}));
}

#[tokio::test]
async fn unexplained_conflict_fails_the_task_and_changes_nothing() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/replay", json!({"settings": {"gc_deletes": "1h"}})).await;
    let values = [(1, plain(r#"{"n":0}"#)), (2, plain("{}")), (1, plain(r#"{"n":2}"#)), (2, Data::NULL)];
    let batch =
        Vec::from_iter((0..).zip(values).map(|(at, (key, it))| record("replay", at, Data::schemaless(key), it)));
    task(&server.url, &[]).await.1.put(&batch).await.unwrap();

    let (host, mut ignoring) = task(&server.url, &[("behavior.on.version.conflict", "ignore")]).await;
    ignoring.put(&batch[..2]).await.unwrap();
    ignoring.put(&[]).await.unwrap();
    assert_eq!(host.skipped().len(), 2);

    let (_, mut task) = task(&server.url, &[]).await;
    task.put(&batch[..2]).await.unwrap();
    // Records of another partition do not prove a replay.
    let mut moved = batch[2..].to_vec();
    moved.iter_mut().for_each(|it| it.origin.partition.partition = 1);
    task.put(&moved).await.unwrap();
    assert!(task.put(&[]).await.unwrap_err().message.contains("behavior.on.version.conflict"));
    assert_eq!(task.flush(BTreeMap::new()).await.unwrap()[&batch[0].origin.partition].offset, 0);
    assert_eq!(json!(server.documents("replay").await), json!({"1": {"n": 2}}));
    task.put(&batch[2..]).await.unwrap();
    assert!(task.flush(BTreeMap::new()).await.unwrap().is_empty());
}

#[tokio::test]
async fn upserts_merge_and_recreate_without_retries() {
    let Some(server) = OpenSearch::get().await else { return };
    let values = [plain(r#"{"a":1}"#), Data::NULL, plain(r#"{"b":2}"#), plain(r#"{"c":3}"#)];
    let batch = Vec::from_iter((5..).zip(values).map(|(at, it)| record("merged", at, Data::schemaless(1), it)));
    let (host, mut task) = task(&server.url, &[("write.method", "upsert"), ("max.retries", "0")]).await;
    task.put(&batch).await.unwrap();
    assert_eq!(json!(server.documents("merged").await), json!({"1": {"b": 2, "c": 3}}));
    assert_eq!(host.stored().committed[&batch[0].origin.partition].offset, 5);
}

#[tokio::test]
async fn schema_becomes_the_mapping_and_bad_records_are_reported() {
    let Some(server) = OpenSearch::get().await else { return };
    let schema = r#"{"type":"struct","fields":[{"field":"small","type":"int8","optional":true,"default":3},
        {"field":"price","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
        {"field":"at","type":"int64","name":"org.apache.kafka.connect.data.Timestamp"},
        {"field":"map","type":"map","keys":{"type":"int32"},"values":{"type":"string"}}]}"#;
    let valid = typed(schema, r#"{"small":null,"price":12.25,"at":1000,"map":[[1,"a\n😀"]]}"#);
    let batch = records("typed", [valid, plain(r#"{"small":300}"#), plain("7"), Data::NULL]);
    let config =
        [("key.ignore", "true"), ("connection.compression", "true"), ("behavior.on.malformed.documents", "warn")];
    let (host, mut task) = task(&server.url, &config).await;
    task.put(&batch).await.unwrap();
    let expected = json!({"small": null, "price": 12.25, "at": 1000, "map": [{"key": 1, "value": "a\n😀"}]});
    assert_eq!(json!(server.documents("typed").await), json!({"typed+0+0": expected}));
    assert_eq!((rejected(&host), host.skipped().len()), (vec![2], 2));
    let mapping = server.call(Method::GET, "/typed/_mapping", Value::Null).await;
    let types = ["small", "price", "at"].map(|name| mapping["typed"]["mappings"]["properties"][name]["type"].as_str());
    assert_eq!(types, ["byte", "double", "date"].map(Some));
    server.call(Method::PUT, "/typed/_settings", json!({"index.blocks.write": true})).await;
    assert_eq!(task.put(&batch[..1]).await.unwrap_err().kind, ErrorKind::Failed);
}

#[tokio::test]
#[ignore = "more indices"]
async fn data_streams_aliases_and_version_headers() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/_index_template/logs", json!({"index_patterns": ["logs-*"], "data_stream": {}})).await;
    server.call(Method::PUT, "/real", json!({"aliases": {"alias": {}}})).await;
    let versioned = |(offset, version): (i64, i64)| -> SinkRecord {
        let mut it = record("App", offset, Data::schemaless(1), plain(&format!(r#"{{"n":{version}}}"#)));
        it.record.headers.push(Header { key: "v".into(), data: Data::schemaless(version) });
        it
    };
    let stream = [("data.stream.type", "LOGS"), ("data.stream.dataset", "web"), ("behavior.on.null.values", "fail")];
    let alias = [
        ("external.resource.usage", "ALIAS_INDEX"),
        ("topic.to.external.resource.mapping", "App:alias"),
        ("external.version.header", "v"),
    ];
    let timed = json!({"n": 5, "@timestamp": 1_704_067_200_000_i64});
    for (config, index, expected) in [(stream, "logs-web-app", timed), (alias, "real", json!({"n": 5}))] {
        let (host, mut task) = task(&server.url, &[&config[..], &[WARN]].concat()).await;
        task.put(&[(0, 5), (1, 4)].map(versioned)).await.unwrap();
        assert_eq!((json!(server.documents(index).await), host.skipped().len()), (json!({"1": expected}), 1));
    }
}

#[tokio::test]
async fn reused_offset_replaces_no_document() {
    let Some(server) = OpenSearch::get().await else { return };
    let day = |day: i64| records("reused", (0..3).map(|line| plain(&format!(r#"{{"day":{day},"line":{line}}}"#))));
    let keyless = ("key.ignore", "true");
    for (records, on_reuse, fails, stored) in
        [(1, "fail", false, 1), (1, "fail", false, 1), (2, "fail", true, 1), (2, "overwrite", false, 2)]
    {
        let (host, mut task) = task(&server.url, &[keyless, ("behavior.on.reused.offset", on_reuse)]).await;
        assert_eq!(task.put(&day(records)).await.err().map(|it| it.kind), fails.then_some(ErrorKind::Fatal));
        assert_eq!(
            Vec::from_iter(server.documents("reused").await.into_values().map(|it| it["day"].clone())),
            [stored; 3]
        );
        assert!(host.skipped().is_empty());
    }
}

#[tokio::test]
async fn index_that_changes_its_documents_hides_no_reused_offset() {
    let Some(server) = OpenSearch::get().await else { return };
    // The test server has no ingest processors. This mapping removes a field as a pipeline would.
    server.call(Method::PUT, "/piped", json!({"mappings": {"_source": {"excludes": ["raw"]}}})).await;
    server.call(Method::PUT, "/piped/_doc/piped%2B0%2B0", json!({"n": 1, "added": 1})).await;
    let partition = TopicPartition::new("piped", 0);
    let put = async |committed: Option<CommittedOffset>, offset: i64, document: &str| {
        let (host, mut task) = task(&server.url, &[("key.ignore", "true")]).await;
        task.open(&[(partition.clone(), committed)]).await.unwrap();
        let outcome = task.put(&[record("piped", offset, Data::NULL, plain(document))]).await;
        let committed = host.stored().committed.remove(&partition);
        (outcome.is_ok(), Vec::from_iter(host.warnings().messages().into_keys()), committed)
    };
    // A document with added fields is still the same record, as after a crash before the first commit.
    assert_eq!(put(None, 0, r#"{"n":1}"#).await, (true, vec![], None));
    assert_eq!(server.documents("piped").await.len(), 1);
    assert!(put(None, 1, r#"{"raw":1}"#).await.0);
    let (is_ok, warnings, _) = put(Some(CommittedOffset::new(1)), 1, r#"{"raw":1}"#).await;
    assert_eq!((is_ok, warnings), (true, vec!["piped (replay)".to_owned()]));
    // A task that has stopped at another record stops again after its restart.
    let (is_ok, _, committed) = put(None, 1, r#"{"raw":2}"#).await;
    assert!(!is_ok && committed.as_ref().is_some_and(|it| it.offset == 1));
    assert!(!put(committed, 1, r#"{"raw":2}"#).await.0);
}

#[tokio::test]
async fn rolled_over_alias_moved_key_and_replaced_index_are_reported() {
    let Some(server) = OpenSearch::get().await else { return };
    let keyed = |topic| [record(topic, 0, Data::schemaless(1), plain("{}"))];
    let end = |topic| SinkOffsets::from([(TopicPartition::new(topic, 0), CommittedOffset::new(1))]);
    let keeps = ("behavior.on.null.values", "ignore");
    server.call(Method::PUT, "/rolled-000001", json!({"aliases": {"rolled": {"is_write_index": true}}})).await;
    let (_, mut exact) = task(&server.url, &[keeps]).await;
    exact.put(&keyed("rolled")).await.unwrap();
    server.call(Method::POST, "/rolled/_rollover", Value::Null).await;
    assert!(exact.flush(end("rolled")).await.unwrap_err().message.contains("several indices"));

    let (_, mut first) = task(&server.url, &[keeps]).await;
    first.put(&keyed("gone")).await.unwrap();
    let committed = Vec::from_iter(first.flush(end("gone")).await.unwrap().into_iter().map(|(at, it)| (at, Some(it))));
    for (index, is_deleted, expected) in [
        ("gone", false, None),
        ("gone", true, Some("gone (replaced)")),
        ("rolled-000001", false, Some("gone (several indices)")),
    ] {
        if is_deleted {
            server.call(Method::DELETE, "/gone", Value::Null).await;
        }
        let (host, mut next) = task(&server.url, &[keeps, WARN]).await;
        let mut batch = keyed("gone");
        batch[0].record.topic = index.into();
        next.open(&committed).await.unwrap();
        next.put(&batch).await.unwrap();
        assert_eq!(Vec::from_iter(host.warnings().messages().into_keys()), Vec::from_iter(expected));
        assert_eq!(host.warnings().messages().values().any(|it| it.ends_with("(needs a dismissal)")), is_deleted);
    }

    let (_, mut moved) = task(&server.url, &[keeps]).await;
    let mut batch = keyed("gone");
    batch[0].record.topic = "rolled-000001".into();
    moved.open(&committed).await.unwrap();
    assert!(moved.put(&batch).await.unwrap_err().message.contains("several indices"));
}

#[tokio::test]
async fn limit_of_the_index_is_no_bad_record() {
    let Some(server) = OpenSearch::get().await else { return };
    server.call(Method::PUT, "/full", json!({"settings": {"mapping.total_fields.limit": 1}})).await;
    let (host, mut task) = task(&server.url, &[("key.ignore", "true")]).await;
    let error = task.put(&records("full", [plain(r#"{"a":1,"b":2}"#)])).await.unwrap_err();
    assert_eq!((error.kind, rejected(&host)), (ErrorKind::Failed, vec![]), "{error}");
}

/// It accepts the user `u` with the password `p`, and its responses have no results.
async fn empty_server() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = listener.local_addr().unwrap().to_string();
    let router = axum::Router::new().fallback(|headers: axum::http::HeaderMap, _: String| async move {
        (
            if headers["authorization"] == "Basic dTpw" { StatusCode::OK } else { StatusCode::UNAUTHORIZED },
            r#"{"items":[]}"#,
        )
    });
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

#[tokio::test]
async fn wrong_password_is_invalid_and_an_incomplete_response_fails_the_task() {
    let url = empty_server().await;
    let wrong = [("connection.url", &*url), ("connection.username", "u"), ("connection.password", "wrong")];
    let error = start(&Arc::default(), "elasticsearch-sink", &wrong).await.err().unwrap();
    assert!(error.message.starts_with("`connection.password`"), "{error}");
    let (_, mut task) = task(&url, &[("connection.username", "u"), ("connection.password", "p")]).await;
    let error = task.put(&[record("t", 0, Data::schemaless(1), plain("{}"))]).await.unwrap_err();
    assert!(error.kind == ErrorKind::Failed && error.message.contains("lacks the results"), "{error}");
}

#[tokio::test]
async fn index_map_may_name_only_the_default_index() {
    let url = empty_server().await;
    for (map, is_valid) in [("A:a, b:b", true), ("A:a,b:c", false), ("a", false)] {
        let config = [
            ("connection.url", &*url),
            ("connection.username", "u"),
            ("connection.password", "p"),
            ("topic.index.map", map),
        ];
        assert_eq!(start(&Arc::default(), "elasticsearch-sink", &config).await.is_ok(), is_valid, "{map}");
    }
}
