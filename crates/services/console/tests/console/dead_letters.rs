//! Dead letters of share groups and of connectors: their pages, the redrive, and the masking that follows them.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use serde_json::json;
use testkit::{TestBroker, eventually, eventually_eq, wait_until};
use vltava_client::{
    ConfigChange, ConfigResource, Execution, NewTopic, ShareConsumer, ShareConsumerConfig, TopicPartition,
};

use crate::support::{self, Browser, admin, create_topic};

const CARD: &str = "4111111111111111";
const PAYMENT: &str = r#"{"card": {"number": "4111111111111111"}}"#;
const RULE: [(&str, &str); 2] = [("masking.cards.topics", "payments"), ("masking.cards.fields", "value.card.number")];

/// Lets a share group reject the first record of a topic.
async fn reject_first(broker: &TestBroker, group: &str, topic: &str, letters: &str, copies: bool) {
    let admin = admin(broker);
    let new = NewTopic::new(letters, 1, 1).config("errors.deadletterqueue.group.enable", "true");
    admin.create_topics([new], Execution::Apply).await;
    let changes = vec![
        ConfigChange::set("errors.deadletterqueue.topic.name", letters),
        ConfigChange::set("errors.deadletterqueue.copy.record.enable", copies.to_string()),
    ];
    let altered = admin.alter_configs([(ConfigResource::group(group), changes)], Execution::Apply).await;
    assert!(altered.values().all(Result::is_ok), "{altered:?}");
    let start = [(TopicPartition::new(topic, 0), 0)].into();
    assert!(admin.alter_share_group_offsets(group, &start).await.unwrap().values().all(Result::is_ok));
    let mut consumer = ShareConsumer::new(ShareConsumerConfig::new(broker.address().to_string(), group)).unwrap();
    consumer.subscribe([topic]);
    consumer.poll(testkit::DEADLINE).await.unwrap().remove(0).reject();
    consumer.close().await.unwrap();
}

async fn until_exists(browser: &Browser, path: &str) {
    eventually_eq(path, async || browser.get(path).await.status, 200).await;
}

async fn delete_topic(broker: &TestBroker, browser: &Browser, topic: &str) {
    assert!(admin(broker).delete_topics([topic]).await.values().all(Result::is_ok));
    eventually_eq("the topic is gone", async || browser.get(&format!("/topics/{topic}")).await.status, 404).await;
}

async fn shows_card(browser: &Browser, topic: &str, offset: i64) -> Vec<bool> {
    until_exists(browser, &format!("/records/{topic}/0/{offset}")).await;
    let mut shown = Vec::new();
    let search = "?value=41111&wait=true&as=json".to_owned();
    for path in
        [format!("/0/{offset}"), format!("/0/{offset}/bytes"), String::new(), "/export?format=csv".into(), search]
    {
        shown.push(browser.html(&format!("/records/{topic}{path}")).await.contains(CARD));
    }
    shown.dedup();
    shown
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_links_to_its_original_and_is_redriven_once() {
    let (broker, browser) = support::open().await;
    create_topic(&admin(&broker), "jobs", 1).await;
    browser.submit("/records/jobs/produce", &[("value", "resize a.png")]).await;
    reject_first(&broker, "workers", "jobs", "dlq.jobs", false).await;
    reject_first(&broker, "workers-eu", "jobs", "dlq.jobs", false).await;
    until_exists(&browser, "/records/dlq.jobs/0/1").await;
    for path in ["/records/dlq.jobs", "/records/dlq.jobs/0/0", "/groups/workers/dead-letters"] {
        let html = browser.html(path).await;
        assert!(html.contains("\"records/jobs/0/0\"") && !html.contains("tombstone"), "{path}: {html}");
    }
    assert!(browser.html("/groups/workers").await.contains("dlq.jobs"));
    let is_linked = async || {
        let flow = browser.html("/flow").await;
        flow.contains("dead letters to dlq.jobs") && flow.contains("\"groups/workers/dead-letters\"")
    };
    eventually_eq("the flow links the group to its dead letters", is_linked, true).await;
    assert_eq!(browser.json("/groups/workers/dead-letters").await["letters"].as_array().unwrap().len(), 1);
    assert_eq!(browser.post("/records/dlq.jobs/0/0/resend", &[("topic", "jobs")]).await.status, 400);

    assert!(browser.post("/groups/workers/count-redrive", &[]).await.text.contains("1 record would be sent back."));
    assert_eq!(browser.post("/groups/workers/redrive", &[]).await.status, 422);
    for message in ["1 record was sent back.", "0 records were sent back."] {
        let html = browser.submit("/groups/workers/redrive", &[("confirm", "workers")]).await;
        assert!(html.contains(message) && html.contains(">handled<"), "{html}");
    }
    let rows = browser.json("/records/jobs").await["rows"].as_array().unwrap().clone();
    assert_eq!(
        json!(Vec::from_iter(rows.iter().map(|it| &it["value"]["text"]))),
        json!(["resize a.png", "resize a.png"])
    );
    assert!(browser.html("/groups/workers-eu/dead-letters").await.contains(">waiting<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn masking_follows_a_record_through_the_dead_letters_of_share_groups() {
    let broker = TestBroker::in_memory_with(&[("errors.deadletterqueue.topic.name.prefix", "")]).await;
    let browser = support::start(&broker.address().to_string(), &RULE).await;
    for topic in ["payments", "samples"] {
        create_topic(&admin(&broker), topic, 1).await;
        browser.submit(&format!("/records/{topic}/produce"), &[("value", PAYMENT)]).await;
        reject_first(&broker, topic, topic, &format!("failed-{topic}"), true).await;
    }
    assert_eq!(shows_card(&browser, "failed-payments", 0).await, [false]);
    assert_eq!(shows_card(&browser, "failed-samples", 0).await, [true]);
    assert_eq!(browser.post("/records/failed-payments/0/0/resend", &[("topic", "samples")]).await.status, 400);
    reject_first(&broker, "triage", "failed-payments", "failed-again", true).await;
    assert_eq!(shows_card(&browser, "failed-again", 0).await, [false]);
    delete_topic(&broker, &browser, "failed-payments").await;
    assert_eq!(shows_card(&browser, "failed-again", 0).await, [false]);
    create_topic(&admin(&broker), "failed-payments", 1).await;
    assert_eq!(shows_card(&browser, "failed-again", 0).await, [false]);
    // Apache Kafka does not mark the dead letter of a dead letter.
    browser.submit("/records/samples/produce", &[("value", PAYMENT), ("headers", "__dlq.errors.topic=gone")]).await;
    assert!(!browser.html("/records/samples/0/1").await.contains(CARD));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_masked_key_is_hidden_in_the_header_of_a_compacted_dead_letter_topic() {
    let broker = TestBroker::in_memory().await;
    let browser = support::start(&broker.address().to_string(), &[RULE[0], ("masking.cards.fields", "key")]).await;
    for (topic, is_shown) in [("payments", false), ("samples", true)] {
        let letters = format!("dlq.{topic}");
        let new = NewTopic::new(&letters, 1, 1).config("errors.deadletterqueue.group.enable", "true");
        admin(&broker).create_topics([new.config("cleanup.policy", "compact")], Execution::Apply).await;
        create_topic(&admin(&broker), topic, 1).await;
        browser.submit(&format!("/records/{topic}/produce"), &[("key", CARD), ("value", "v")]).await;
        reject_first(&broker, topic, topic, &letters, true).await;
        until_exists(&browser, &format!("/records/{letters}/0/0")).await;
        for path in ["/0/0", "/0/0?as=json", "/export", "/export?format=csv"] {
            assert_eq!(browser.html(&format!("/records/{letters}{path}")).await.contains(CARD), is_shown, "{path}");
        }
        for path in ["", "/0/0/bytes?part=key"] {
            assert!(is_shown || !browser.html(&format!("/records/{letters}{path}")).await.contains(CARD), "{path}");
        }
        let found = browser.html(&format!("/records/{letters}?header=vltava.dlq.key%3D41111&wait=true&as=json")).await;
        let found: serde_json::Value = serde_json::from_str(&found).unwrap();
        assert_eq!(found["rows"].as_array().unwrap().len(), usize::from(is_shown));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_does_not_link_to_another_record_at_its_offset() {
    let (broker, browser) = support::open().await;
    create_topic(&admin(&broker), "jobs", 1).await;
    browser.submit("/records/jobs/produce", &[("value", "old")]).await;
    reject_first(&broker, "workers", "jobs", "dlq.jobs", true).await;
    until_exists(&browser, "/records/dlq.jobs/0/0").await;
    let shows = async |path: &str, text: &str| {
        let html = browser.html(path).await;
        (html.contains("\"records/jobs/0/0\""), html.contains(text))
    };
    assert_eq!(shows("/groups/workers/dead-letters", ">replaced<").await, (true, false));
    // A restore keeps the topic's id, so only the leader epoch or the copy differs.
    let source = "__dlq.errors.topic=jobs\n__dlq.errors.partition=0\n__dlq.errors.offset=0\n__dlq.errors.group=workers";
    for (offset, value, epoch, text) in [(1, "old", 7, "the log was truncated"), (2, "other", 0, "differs from")] {
        let headers = format!("{source}\nvltava.dlq.leader.epoch={epoch}");
        browser.submit("/records/dlq.jobs/produce", &[("value", value), ("headers", &headers)]).await;
        assert_eq!(shows(&format!("/records/dlq.jobs/0/{offset}"), text).await, (false, true), "{text}");
        assert_eq!(shows("/groups/workers/dead-letters", text).await, (true, true), "{text}");
    }
    assert_eq!(shows("/records/dlq.jobs", ">deleted<").await, (true, false));
    delete_topic(&broker, &browser, "jobs").await;
    // A page skips its check of a link if the broker does not respond within 1 s.
    eventually_eq("the original is marked", async || shows("/records/dlq.jobs", ">deleted<").await, (false, true))
        .await;
    create_topic(&admin(&broker), "jobs", 1).await;
    browser.submit("/records/jobs/produce", &[("value", "old")]).await;
    assert_eq!(shows("/records/dlq.jobs/0/0", "the topic was recreated").await, (false, true));

    eventually("the topic is linked", async || shows("/groups/workers/dead-letters", "All records of").await.1).await;
    delete_topic(&broker, &browser, "dlq.jobs").await;
    assert!(!shows("/groups/workers/dead-letters", "All records of").await.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_keeps_the_case_of_a_topic_that_starts_a_problem() {
    let broker = TestBroker::in_memory_with(&[("errors.deadletterqueue.topic.name.prefix", "")]).await;
    let browser = support::start(&broker.address().to_string(), &[]).await;
    let new = NewTopic::new("failed", 1, 1).config("errors.deadletterqueue.group.enable", "true");
    admin(&broker).create_topics([new.config("max.message.bytes", "70")], Execution::Apply).await;
    create_topic(&admin(&broker), "jobs", 1).await;
    browser.submit("/records/jobs/produce", &[("value", "v")]).await;
    reject_first(&broker, "workers", "jobs", "failed", false).await;
    wait_until("the condition", async || browser.html("/").await, |it| it.contains("rejects the dead letters")).await;
    let html = browser.html("/").await;
    assert!(html.contains("failed rejects the dead letters") && !html.contains("Failed rejects"), "{html}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sinks_failure_leads_the_overview_and_masking_follows_into_its_errors_and_dead_letters() {
    let directory = tempfile::tempdir().unwrap();
    let (broker, worker, plain) = crate::connect::start(directory.path()).await;
    let masked =
        support::start(&broker.address().to_string(), &[RULE[0], RULE[1], ("connect.url", worker.url())]).await;
    create_topic(&admin(&broker), "payments", 1).await;
    plain.submit("/records/payments/produce", &[("value", PAYMENT)]).await;
    let tolerant = "errors.tolerance=all\nerrors.deadletterqueue.topic.name=";
    for (name, extra) in [
        ("strict", String::new()),
        ("bare", format!("{tolerant}bare")),
        ("named", format!("{tolerant}named\nerrors.deadletterqueue.context.headers.enable=true")),
    ] {
        // The default converter rejects JSON without a schema.
        let extra = format!("file={}\n{extra}", directory.path().join(name).display());
        let class = "org.apache.kafka.connect.file.FileStreamSinkConnector";
        let fields = [("class", class), ("name", name), ("config.topics", "payments"), ("extra", &extra)];
        plain.submit("/create-connector", &fields).await;
    }
    let strict = async || plain.json("/connect/strict").await;
    wait_until("the task fails", strict, |it| it["connector"]["tasks"][0]["state"] == "FAILED").await;
    let overview = plain.json("/").await;
    let rows = overview["health"]["findings"].as_array().unwrap();
    let commands =
        Vec::from_iter(rows.iter().filter_map(|it| it["command"].as_str()).filter(|it| it.contains("strict")));
    assert_eq!((&overview["health"]["tone"], commands.len()), (&json!("bad"), 1), "{overview}");
    assert!(commands[0].ends_with(worker.url()), "{commands:?}");
    let page = plain.html("/connect/strict").await;
    assert!(page.contains("\"records/payments/0/0\"") && page.matches("value.converter:").count() <= 1, "{page}");
    let lag = &plain.json("/connect/strict").await["lag"];
    assert!(lag["records"] == 1 || lag["uncommitted"] == 1, "{lag}");
    assert!(plain.html("/flow").await.contains("failed"));

    let trace = plain.json("/connect/strict").await["connector"]["tasks"][0]["trace"].as_str().unwrap().to_owned();
    let quote = trace.split(['"', '\'', '`', '\n', '\\', '<', '>']).max_by_key(|it| it.len()).unwrap();
    let quote = &quote[quote.len().saturating_sub(25)..];
    assert!(plain.html("/records/connect-status/export").await.contains(quote), "{quote}");
    for path in ["/", "/connect", "/connect/strict", "/connect/strict?as=json", "/records/connect-status/export"] {
        assert!(!masked.html(path).await.contains(quote), "{path}: {quote}");
    }
    for topic in ["bare", "named"] {
        assert_eq!([shows_card(&plain, topic, 0).await, shows_card(&masked, topic, 0).await], [[true], [false]]);
    }
    // This console knows no connector, as after their deletion and a restart.
    let unaware = support::start(&broker.address().to_string(), &[RULE[0], RULE[1]]).await;
    assert_eq!(shows_card(&unaware, "bare", 0).await, [false]);
    let letter = masked.json("/records/named/0/0").await["dead_letter"].clone();
    assert_eq!((&letter["connector"], &letter["cause"]), (&json!("named"), &json!("[hidden]")));
}
