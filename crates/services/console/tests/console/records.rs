//! The Records pages: paging, search, tail, export and produce.

use std::collections::BTreeSet;

use reqwest::{Method, Response};
use security::{Operation, ResourceType};
use serde_json::{Value, json};
use testkit::{TestBroker, eventually_eq, wait_until};
use vltava_client::{Admin, AdminConfig, Producer, ProducerConfig, ProducerRecord, TopicPartition};

use crate::support::{Browser, MARKUP, admin, client_of, create_topic, secured, start};

const LIST: &str = "/records/orders";

async fn with_topic(partitions: i32) -> (TestBroker, Browser, Producer) {
    // The records have timestamps of 1970, which retention would delete.
    let broker = TestBroker::in_memory_with(&[("log.retention.ms", "-1")]).await;
    let browser = start(&broker.address().to_string(), &[]).await;
    create_topic(&admin(&broker), "orders", partitions).await;
    let producer = Producer::new(ProducerConfig::new(broker.address().to_string())).expect("valid settings");
    (broker, browser, producer)
}

fn order(partition: i32) -> ProducerRecord<'static> {
    ProducerRecord::to("orders").partition(partition)
}

async fn send(producer: &Producer, record: ProducerRecord<'_>) {
    producer.send(record).await.expect("the record is written").await.expect("the record is written");
}

/// Sends the records `{"n": 0}` and so on, to three partitions in turn.
async fn fill(producer: &Producer, count: i64, timestamp_ms: fn(i64) -> i64) {
    for n in 0..count {
        let (key, value) = (format!("key-{n}"), json!({"n": n}).to_string());
        let headers = [("parity", Some(if n % 2 == 0 { &b"even"[..] } else { b"odd" }))];
        let record = order(n as i32 % 3).key(&key).value(&value).headers(&headers).timestamp_ms(timestamp_ms(n));
        drop(producer.send(record).await.expect("the record is queued"));
    }
    producer.flush().await;
}

fn numbers(page: &Value) -> Vec<i64> {
    let number = |row: &Value| {
        row["key"]["text"].as_str().expect("a key with a number")["key-".len()..].parse().expect("a key with a number")
    };
    page["rows"].as_array().expect("rows").iter().map(number).collect()
}

/// The pages from `first` on, following the link with this name.
async fn walk(browser: &Browser, first: Value, link: &str) -> Vec<Value> {
    let mut pages = vec![first];
    while let Some(next) = pages.last().expect("a page")[link].as_str() {
        pages.push(browser.json(&format!("/{next}")).await);
    }
    pages
}

async fn all(browser: &Browser, query: &str, link: &str) -> Vec<i64> {
    walk(browser, browser.json(&format!("{LIST}?{query}")).await, link).await.iter().flat_map(numbers).collect()
}

fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// A stream of server-sent events.
struct Events(Response, Vec<u8>);

impl Events {
    async fn open(browser: &Browser, path: &str) -> Events {
        let response = browser.request(Method::GET, path).send().await.expect("a response");
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Events(response, Vec::new())
    }

    async fn next(&mut self) -> (String, Value) {
        loop {
            let Some(end) = self.1.windows(2).position(|it| it == b"\n\n") else {
                self.1.extend(self.0.chunk().await.expect("a chunk").expect("another event"));
                continue;
            };
            let event = String::from_utf8(self.1.drain(..end + 2).collect()).expect("UTF-8");
            if let Some((name, data)) = event.strip_prefix("event: ").and_then(|it| it.split_once("\ndata: ")) {
                return (name.to_owned(), serde_json::from_str(data).expect("JSON"));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_merge_partitions_by_time_in_both_directions() {
    let (broker, browser, producer) = with_topic(4).await;
    fill(&producer, 130, |n| 1000 + n).await;
    let pages = walk(&browser, browser.json(LIST).await, "older").await;
    assert_eq!(pages.iter().flat_map(numbers).collect::<Vec<_>>(), (0..130).rev().collect::<Vec<_>>());
    let back = walk(&browser, pages[2].clone(), "newer").await;
    assert!(back.iter().rev().map(numbers).eq(pages.iter().map(numbers)));

    assert_eq!(all(&browser, "order=oldest", "newer").await, (0..130).collect::<Vec<_>>());
    assert_eq!(all(&browser, "partition=1&offset=2", "older").await, [7, 4, 1]);
    assert_eq!(all(&browser, "partition=1&offset=41&order=oldest", "newer").await, [124, 127]);
    assert_eq!(all(&browser, "since=1010&until=1970-01-01T00:00:01.013", "older").await, [12, 11, 10]);
    assert_eq!(all(&browser, "since=15m", "older").await, [0; 0]);

    // A link outlives the records that it points at.
    admin(&broker).delete_records((0..3).map(|partition| (TopicPartition::new("orders", partition), 9))).await;
    let page = browser.json(&format!("/{}", pages[1]["older"].as_str().unwrap())).await;
    assert_eq!(numbers(&page), [29, 28, 27], "{page}");
    assert!(browser.get(&format!("{LIST}/0/3")).await.text.contains("its log starts at offset 9"));
}

#[tokio::test(flavor = "multi_thread")]
async fn paging_neither_skips_nor_repeats_with_unordered_timestamps() {
    let (_broker, browser, producer) = with_topic(3).await;
    fill(&producer, 400, |n| n * 7919 % 13).await;
    for (query, link, step) in [("", "older", 1), ("order=oldest", "newer", 1), ("header=parity=even", "older", 2)] {
        let mut found = all(&browser, query, link).await;
        found.sort_unstable();
        assert_eq!(found, (0..400).step_by(step).collect::<Vec<_>>(), "{query}");
    }
    for (query, link) in [("since=2&until=5", "older"), ("since=2&until=5&order=oldest", "newer")] {
        let mut found = all(&browser, query, link).await;
        found.sort_unstable();
        assert_eq!(found, (0..400).filter(|n| (2..5).contains(&(n * 7919 % 13))).collect::<Vec<_>>(), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_larger_than_a_fetch_are_read_from_every_partition() {
    let (_broker, browser, producer) = with_topic(6).await;
    let large = "x".repeat(700_000);
    for n in 0..6 {
        send(&producer, order(n).key(&format!("key-{n}")).value(&large).timestamp_ms(n.into())).await;
    }
    let page = browser.json(LIST).await;
    assert_eq!(numbers(&page), [5, 4, 3, 2, 1, 0]);
    assert_eq!(page["rows"][0]["value"]["is_truncated"], true);
    let html = browser.html(&format!("{LIST}/0/0")).await;
    assert!(html.contains("too large to show completely") && html.len() < 300_000);
    assert_eq!(browser.get(&format!("{LIST}/0/0/bytes?part=value")).await.text, large);
}

#[tokio::test(flavor = "multi_thread")]
async fn scan_ends_at_an_empty_log_and_at_transaction_markers() {
    let (broker, browser, _) = with_topic(1).await;
    assert!(browser.html(LIST).await.contains("Nothing has been written"));
    let mut config = ProducerConfig::new(broker.address().to_string());
    config.transactional_id = Some("writer".to_owned());
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    for (key, commits) in [("key-0", true), ("key-1", false)] {
        producer.begin_transaction().unwrap();
        send(&producer, order(0).key(key)).await;
        if commits { producer.commit_transaction().await } else { producer.abort_transaction().await }.unwrap();
    }
    wait_until("the last marker", async || browser.get(&format!("{LIST}/0/3")).await.text, |it| it.contains("marker"))
        .await;
    for (query, expected) in [("", &[1, 0][..]), ("order=oldest", &[0, 1]), ("committed=true", &[0])] {
        let page = browser.json(&format!("{LIST}?{query}")).await;
        assert_eq!((&numbers(&page)[..], &page["is_complete"]), (expected, &json!(true)), "{query}");
        assert!(page["older"].is_null() && page["newer"].is_null() && page["warnings"] == json!([]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_records_with_and_without_events() {
    let (_broker, browser, producer) = with_topic(3).await;
    fill(&producer, 6000, |n| n).await;
    let expression = encode("value.n < 3 or key matches '^key-599[89]$'");
    assert_eq!(all(&browser, &format!("filter={expression}"), "older").await, [5999, 5998, 2, 1, 0]);
    assert_eq!(all(&browser, "key=key-420&value=4201&header=parity", "older").await, [4201]);
    assert!(browser.html(&format!("{LIST}?key=key-4201&wait=true")).await.contains("records/orders/1/1400"));
    let first = browser.json(&format!("{LIST}?header=parity=odd&order=oldest")).await;
    assert!(numbers(&first).into_iter().eq((1..100).step_by(2)));
    assert!(first["scanned_records"].as_u64().unwrap() < 6000, "a full page ends the scan");

    assert!(browser.html(&format!("{LIST}?key=key-4201")).await.contains("records/orders/search?key=key-4201"));
    let mut events = Events::open(&browser, &format!("{LIST}/search?key=key-4201")).await;
    let (name, done) = loop {
        match events.next().await {
            (name, _) if name == "progress" => {}
            last => break last,
        }
    };
    assert_eq!((name.as_str(), &done["scanned"]), ("done", &json!(6000)));
    assert!(done["html"].as_str().unwrap().contains("records/orders/1/1400"));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_selections_keep_the_form_and_name_the_mistake() {
    let (_broker, browser, _) = with_topic(2).await;
    for (query, message) in [
        ("filter=value.a+is+1", "At character 9 (is): expected =="),
        ("partition=2", "partitions 0 to 1"),
        ("offset=-1", "cannot be negative"),
        ("since=soon", "Enter a time"),
        ("since=5&until=4", "before the start"),
        ("before=x", "is invalid"),
    ] {
        let page = browser.get(&format!("{LIST}?key=typed&{query}")).await;
        assert!(page.status == 422 && page.text.contains(message) && page.text.contains("\"typed\""), "{page:?}");
        for end_point in ["search", "tail", "export"] {
            let page = browser.get(&format!("{LIST}/{end_point}?{query}")).await;
            assert!(page.status == 400 && page.text.contains(message), "{page:?}");
        }
    }
    for path in ["/records/absent", "/records/orders/2/0", "/records/orders/0/0", "/records/orders/0/x"] {
        assert_eq!(browser.get(path).await.status, 404, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_sends_new_records_at_a_bounded_rate_and_resumes() {
    let (_broker, browser, producer) = with_topic(3).await;
    send(&producer, order(0).value("old")).await;
    let mut events = Events::open(&browser, &format!("{LIST}/tail")).await;
    assert_eq!(events.next().await.1["html"].as_str().unwrap().trim(), "");
    send(&producer, order(1).value(MARKUP)).await;
    let (_, event) = events.next().await;
    let html = event["html"].as_str().unwrap();
    assert!(html.contains("records/orders/1/0") && !html.contains("<img"), "{html}");

    drop(events);
    fill(&producer, 100, |n| n).await;
    let resumed = format!("{LIST}/tail?after={}", event["after"].as_str().unwrap());
    let (_, event) = Events::open(&browser, &resumed).await.next().await;
    let html = event["html"].as_str().unwrap();
    assert!(html.contains("key-99<") && html.contains("75 offsets skipped"), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_are_limited_and_end_when_the_browser_leaves() {
    let (_broker, browser, _) = with_topic(1).await;
    let (path, mut tails) = (format!("{LIST}/tail"), Vec::new());
    for _ in 0..8 {
        tails.push(Events::open(&browser, &path).await);
    }
    let (name, event) = Events::open(&browser, &path).await.next().await;
    assert!(name == "failed" && event["message"].as_str().unwrap().contains("8 live tails"), "{event}");
    tails.pop();
    eventually_eq("a free slot", async || Events::open(&browser, &path).await.next().await.0, "records").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn markup_and_binary_data_stay_text() {
    let (_broker, browser, producer) = with_topic(1).await;
    send(&producer, order(0).key(MARKUP).value(MARKUP).headers(&[(MARKUP, Some(MARKUP.as_bytes()))])).await;
    send(&producer, order(0).key(b"\xff<img").value(b"\0\0\0\0\x07<img")).await;
    let markup = encode(MARKUP);
    let searches = [format!("?key={markup}&wait=true"), format!("/search?value={markup}"), format!("?filter={markup}")];
    for path in ["", "/0/0", "/0/1"].into_iter().chain(searches.iter().map(String::as_str)) {
        let html = browser.get(&format!("{LIST}{path}")).await.text;
        assert!(html.contains("&#60;img") && !html.contains("<img"), "{path}: {html}");
    }
    let record = browser.json(&format!("{LIST}/0/1")).await;
    assert_eq!(record["key"]["reason"], "Shown as hex: byte 0 is not valid UTF-8.");
    assert!(record["value"]["reason"].as_str().unwrap().contains("the console has no registry"));
    let download = browser.get(&format!("{LIST}/0/0/bytes?part=key")).await;
    assert_eq!((download.header("content-type"), download.text.as_str()), ("application/octet-stream", MARKUP));
    assert!(download.header("content-disposition").starts_with("attachment"));
}

#[tokio::test(flavor = "multi_thread")]
async fn export_streams_the_whole_selection() {
    let (_broker, browser, producer) = with_topic(4).await;
    fill(&producer, 2000, |n| n).await;
    let export = browser.get(&format!("{LIST}/export?header=parity=odd")).await;
    assert_eq!(export.header("content-disposition"), "attachment; filename=\"orders.jsonl\"");
    let lines: Vec<Value> = export.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let keys: BTreeSet<&str> = lines.iter().map(|line| line["key"].as_str().unwrap()).collect();
    assert_eq!((lines.len(), keys.len()), (1000, 1000));

    send(&producer, order(3).key(b"\xff").value("=HYPERLINK(\"x\")").timestamp_ms(0)).await;
    let csv = browser.get(&format!("{LIST}/export?partition=3&format=csv")).await.text;
    let expected = r#"3,0,1970-01-01T00:00:00.000Z,"/w==",base64,"'=HYPERLINK(""x"")",text-escaped,"[]","#;
    assert_eq!(csv.lines().skip(1).collect::<Vec<_>>(), [expected]);
}

#[tokio::test(flavor = "multi_thread")]
async fn produced_and_resent_records_have_the_exact_bytes() {
    let (broker, browser, _) = with_topic(2).await;
    let produce = format!("{LIST}/produce");
    let record = [("key", "ff 00"), ("key_encoding", "hex"), ("value", " a\r\nb"), ("headers", "h=1=2\r\nh=")];
    assert!(browser.submit(&produce, &[&record[..], &[("partition", "1")]].concat()).await.contains("offset 0"));
    browser.submit(&format!("{LIST}/1/0/resend"), &[("topic", "orders"), ("partition", "1")]).await;
    let export = browser.get(&format!("{LIST}/export")).await.text;
    assert_eq!(export.lines().count(), 2);
    for line in export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        assert_eq!([&line["key"], &line["value"]], [&json!({"base64": "/wA="}), &json!(" a\nb")]);
        assert_eq!(line["headers"], json!([{"key": "h", "value": "1=2"}, {"key": "h", "value": ""}]));
    }
    assert!(browser.submit(&produce, &[("key", "k"), ("tombstone", "true")]).await.contains("is a tombstone"));

    let huge = "x".repeat(1_100_000);
    for (field, value, message) in [
        ("key_encoding", "hex", "two hex digits"),
        ("headers", "a=1\nb", "Line 2"),
        ("partition", "2", "partitions 0 to 1"),
        ("tombstone", "true", "has no value"),
        ("value", &huge, "MESSAGE_TOO_LARGE"),
    ] {
        let page = browser.post(&produce, &[(field, value), ("key", "typed"), ("value", "v")]).await;
        assert!(page.status == 422 && page.text.contains(message) && page.text.contains("\ntyped<"), "{field}");
    }
    assert_eq!(browser.post(&format!("{LIST}/1/0/resend"), &[("topic", "absent")]).await.status, 422);
    assert_eq!(admin(&broker).list_topics().await.unwrap().len(), 1, "sending creates no topic");
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_and_writing_need_their_acls() {
    let broker = TestBroker::secured_with(&[]).await;
    create_topic(&Admin::new(AdminConfig::new(client_of(&broker, "admin"))).unwrap(), "orders", 1).await;
    let console = secured(&broker, &[]).await;
    console.login("admin").await.submit(&format!("{LIST}/produce"), &[("value", "confidential")]).await;
    broker.allow("bob", Operation::Describe, ResourceType::Topic, "orders").await;
    let bob = console.login("bob").await;
    for path in ["", "?value=c&wait=true", "/search?value=c", "/tail?after=0", "/export", "/0/0", "/0/0/bytes"] {
        let page = bob.get(&format!("{LIST}{path}")).await;
        assert!(page.text.contains("TOPIC_AUTHORIZATION_FAILED") && !page.text.contains("confidential"), "{page:?}");
    }
    broker.allow("bob", Operation::Read, ResourceType::Topic, "orders").await;
    assert!(bob.html(LIST).await.contains("confidential"));
    for path in ["/produce", "/0/0/resend"] {
        let page = bob.post(&format!("{LIST}{path}"), &[("topic", "orders")]).await;
        assert!(page.status == 403 && page.text.contains("TOPIC_AUTHORIZATION_FAILED"), "{page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_with_too_many_headers_hides_no_other_batch() {
    let (_broker, browser, producer) = with_topic(1).await;
    let headers = vec![("", None); 10_001];
    for record in [order(0).key("key-0"), order(0).key("key-1").headers(&headers), order(0).key("key-2")] {
        send(&producer, record).await;
    }
    for query in ["", "?key=key&wait=true"] {
        assert_eq!(numbers(&browser.json(&format!("{LIST}{query}")).await), [2, 0]);
    }
    for path in ["", "/0/1"] {
        assert!(browser.get(&format!("{LIST}{path}")).await.text.contains("offsets 1 to 1 of partition 0"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_sent_to_another_topic_gets_the_partition_of_its_key() {
    let (broker, browser, producer) = with_topic(4).await;
    create_topic(&admin(&broker), "other", 4).await;
    let by_key = vltava_client::partition_for_key(b"k", 4);
    let own = (by_key + 1) % 4;
    send(&producer, order(own).key("k")).await;
    assert!(browser.html(&format!("{LIST}/{own}/0")).await.contains(r#"name="partition" value="""#));
    for (topic, partition) in [("orders", own), ("other", by_key)] {
        let page = browser.submit(&format!("{LIST}/{own}/0/resend"), &[("topic", topic)]).await;
        assert!(page.contains(&format!("partition {partition} of {topic}")), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_user_cannot_take_all_tails() {
    let broker = TestBroker::secured_with(&[]).await;
    create_topic(&Admin::new(AdminConfig::new(client_of(&broker, "admin"))).unwrap(), "orders", 1).await;
    broker.allow("bob", Operation::Read, ResourceType::Topic, "orders").await;
    let (console, path, mut tails) = (secured(&broker, &[]).await, format!("{LIST}/tail"), Vec::new());
    for _ in 0..4 {
        tails.push(Events::open(&console.login("bob").await, &path).await);
    }
    assert_eq!(Events::open(&console.login("bob").await, &path).await.next().await.0, "failed");
    assert_eq!(Events::open(&console.login("admin").await, &path).await.next().await.0, "records");
}
