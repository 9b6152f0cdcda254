//! What the Records pages show of Connect's secrets, transactions, binary numbers and JSON escapes.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use reqwest::Method;
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq};
use vltava_client::{CommittedOffset, Producer, ProducerConfig, ProducerRecord, TopicPartition};

use crate::support::{self, Browser, admin, create_topic};

async fn producer(broker: &TestBroker, transactional_id: Option<&str>) -> Producer {
    create_topic(&admin(broker), "t", 1).await;
    let mut config = ProducerConfig::new(broker.address().to_string());
    config.transactional_id = transactional_id.map(str::to_owned);
    Producer::new(config).unwrap()
}

async fn send(producer: &Producer, key: &[u8], value: &str) {
    producer.send(ProducerRecord::to("t").key(key).value(value)).await.unwrap().await.unwrap();
}

/// One member of each exported record.
async fn exported(browser: &Browser, filter: &str, member: &str) -> Value {
    let filter: String = form_urlencoded::byte_serialize(filter.as_bytes()).collect();
    let text = browser.html(&format!("/records/t/export?filter={filter}")).await;
    text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[member].take()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_view_or_search_reveals_a_secret_of_connect() {
    let directory = tempfile::tempdir().unwrap();
    let (broker, _worker, browser) = crate::connect::start(directory.path()).await;
    let producer = producer(&broker, None).await;
    let mut tail = browser.request(Method::GET, "/records/t/tail").send().await.unwrap();
    while !tail.chunk().await.unwrap().unwrap().starts_with(b"event: records") {}
    let known = json!({"connector.class": "http-sink", "headers": "a:s3cret", "http.url": "http://me:s3cret@shown"});
    for (key, value) in [
        ("connector-a", json!({"properties": known})),
        ("task-b-0", json!({"properties": {"task.class": "Unknown", "pin": "s3cret"}})),
        ("session-key", json!({"key": "s3cret", "creation-timestamp": 1})),
        ("task-last", json!({"properties": {"password": "shown"}})),
    ] {
        send(&producer, key.as_bytes(), &value.to_string()).await;
    }
    let mut views = vec![String::new()];
    while !(views[0].contains("task-last") && views[0].contains("connector-a")) {
        views[0] += &String::from_utf8_lossy(&tail.chunk().await.unwrap().unwrap());
    }
    for path in ["", "?as=json", "/export", "/export?format=csv", "/search?key=-", "/0/0", "/0/1/bytes", "/0/2"] {
        views.push(browser.html(&format!("/records/t{path}")).await);
    }
    views.iter().for_each(|view| assert!(view.contains("[hidden]") && !view.contains("s3cret"), "{view}"));
    assert_eq!(exported(&browser, "value contains 's3c' or value.properties.pin > 's'", "offset").await, json!([]));
    assert_eq!(exported(&browser, "value contains 'shown'", "offset").await, json!([0, 3]));
    assert!(browser.post("/records/t/0/0/resend", &[("topic", "t")]).await.text.contains("hidden secrets"));
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_and_pending_records_are_marked_and_markers_are_no_lag() {
    let (broker, browser) = support::open().await;
    let producer = producer(&broker, Some("writer")).await;
    producer.init_transactions().await.unwrap();
    for commits in [false, true, false] {
        producer.begin_transaction().unwrap();
        send(&producer, b"k", "v").await;
        if commits { producer.commit_transaction().await } else { producer.abort_transaction().await }.unwrap();
    }
    for (group, offset) in [("a", 2), ("b", 3), ("c", 5)] {
        let offsets = [(TopicPartition::new("t", 0), CommittedOffset::new(offset))];
        assert!(admin(&broker).alter_group_offsets(group, offsets).await.unwrap().values().all(Result::is_ok));
    }
    let lags = async || {
        let page = browser.json("/groups").await;
        [0, 1, 2].map(|index| page["groups"][index]["lag"]["records"].clone())
    };
    eventually_eq("only the group with an unread record lags", async || lags().await, [1, 0, 0]).await;
    producer.begin_transaction().unwrap();
    send(&producer, b"k", "v").await;
    assert_eq!(lags().await, [2, 1, 1]);

    let expected = json!(["aborted", null, "aborted", "pending"]);
    assert_eq!(exported(&browser, "", "transaction").await, expected);
    let list = browser.json("/records/t?order=oldest").await;
    assert_eq!(json!([0, 1, 2, 3].map(|index| &list["rows"][index]["transaction"])), expected);
    for (path, mark) in [("", ">aborted<"), ("/0/4", "transaction aborted"), ("/export?format=csv", ",aborted\r")] {
        assert!(browser.html(&format!("/records/t{path}")).await.contains(mark), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_numbers_and_escaped_json_are_found() {
    let (broker, browser) = support::open().await;
    let producer = producer(&broker, None).await;
    send(&producer, &123_456_i64.to_be_bytes(), r#"{"a": ["Dvo\u0159\u00e1k \ud83d\ude00", "a\/b"]}"#).await;
    send(&producer, &(-7_i32).to_be_bytes(), r#"{"a": "Dvo\\u0159"}"#).await;
    send(&producer, &1.5_f64.to_be_bytes(), r"a\/b").await;
    let list = browser.html("/records/t").await;
    assert!(["int64 123456 ", "int32 -7 ", "float64 1.5 "].iter().all(|number| list.contains(number)), "{list}");
    for filter in [
        "value contains 'Dvoř'",
        "value contains 'a/b'",
        "value.a matches 'ák 😀'",
        "value contains 'u00e1k'",
        "key == 123456",
        "key != -7 and key < 200000",
    ] {
        assert_eq!(exported(&browser, filter, "offset").await, json!([0]), "{filter}");
    }
}
