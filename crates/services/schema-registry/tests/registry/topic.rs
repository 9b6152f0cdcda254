//! The topic: one that another registry has written, compaction, and settings that would lose schemas.

use std::time::Duration;

use serde_json::Value::Null;
use serde_json::json;
use testkit::{TestBroker, wait_until};
use vltava_client::{Consumer, ConsumerConfig, NewTopic, OffsetReset, TopicPartition};

use crate::harness::{Api, admin, compacted, fill_topic, record, start};

fn old_records() -> Vec<(String, String)> {
    let records = [
        (
            r#"{"subject":"old","version":1,"magic":0,"keytype":"SCHEMA"}"#,
            r#"{"subject":"old","version":1,"id":41,"schema":"\"int\""}"#,
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"bad","version":1,"magic":1}"#,
            r#"{"subject":"bad","version":1,"id":7,"schema":"{oops","deleted":false}"#,
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"gone","version":1,"magic":1}"#,
            r#"{"subject":"gone","version":1,"id":8,"schema":"\"long\""}"#,
        ),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"gone","magic":0}"#, r#"{"subject":"gone","version":1}"#),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, r#"{"compatibilityLevel":"FULL"}"#),
        (r#"{"keytype":"ASSOC","magic":0}"#, "{}"),
        ("not JSON", "at all"),
    ];
    records.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// The values in the topic, as one text.
async fn values(broker: &TestBroker) -> String {
    let config = ConsumerConfig::new(broker.address().to_string()).offset_reset(OffsetReset::Earliest);
    let (mut consumer, partition) = (Consumer::new(config).expect("valid"), TopicPartition::new("_schemas", 0));
    consumer.assign([partition.clone()]).expect("assigned");
    let end = consumer.end_offsets([partition.clone()]).await.expect("offsets")[&partition];
    let mut text = String::new();
    while consumer.position(&partition).await.expect("a position") < end {
        for record in &consumer.poll(Duration::from_millis(10)).await.expect("records") {
            text += &String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        }
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_topic_opens_with_the_same_ids() {
    let broker = TestBroker::in_memory().await;
    let mut records = old_records();
    let custom = r#"{"subject":"x","version":1,"id":50,"schemaType":"XSD","schema":"<a/>"}"#;
    records.push((r#"{"keytype":"SCHEMA","subject":"x","version":1,"magic":1}"#.to_owned(), custom.to_owned()));
    fill_topic(&broker, compacted(), &records).await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    assert_eq!(api.get("/schemas/ids/7").await["schema"], "{oops");
    assert_eq!(api.get("/subjects").await, json!(["bad", "old"]));
    assert_eq!(api.get("/config").await["compatibilityLevel"], "FULL");
    assert_eq!(api.register("new", json!({"schema": "\"int\""})).await, 41);
    assert_eq!(api.register("newer", record(&[])).await, 51);
    let written = r#"{"subject":"new","version":1,"id":41,"schemaType":"AVRO","schema":"\"int\"","deleted":false}"#;
    assert!(values(&broker).await.contains(written));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_compaction_deleted_schemas_stay_deleted_and_their_ids_unused() {
    let broker = TestBroker::in_memory_with(&[("log.cleaner.backoff.ms", "20")]).await;
    let eager = compacted()
        .config("segment.ms", "1")
        .config("min.cleanable.dirty.ratio", "0")
        .config("delete.retention.ms", "0");
    fill_topic(&broker, eager, &old_records()).await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    api.delete("/subjects/old").await;
    api.delete("/subjects/old?permanent=true").await;
    api.delete("/config").await;
    let roll_and_read = async || {
        api.ok("PUT /config/filler", json!({"normalize": true})).await;
        values(&broker).await
    };
    wait_until("the deleted records are compacted away", roll_and_read, |it| {
        !it.contains(r#""subject":"old""#) && !it.contains("FULL")
    })
    .await;
    registry.stop().await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    api.fails("GET /schemas/ids/41", Null, 40403).await;
    assert_eq!(api.get("/config").await["compatibilityLevel"], "BACKWARD");
    assert_eq!(api.register("new", record(&[])).await, 42);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_retention_is_rejected() {
    let broker = TestBroker::in_memory().await;
    fill_topic(&broker, NewTopic::new("_schemas", 1, 1), &[]).await;
    let registry = start(&broker, &[]).await;
    assert!(registry.load().await.unwrap_err().to_string().contains("cleanup.policy=compact"));
    Api::of(&registry).fails("POST /subjects/s/versions", record(&[]), 50001).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn known_schemas_are_served_while_the_cluster_is_down() {
    let broker = TestBroker::in_memory().await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    api.register("s", record(&[])).await;
    broker.stop().await;
    assert_eq!(api.get("/schemas/ids/1").await["subject"], "s");
    assert_eq!(api.get("/subjects/s/versions/latest").await["id"], 1);
    assert_eq!(api.register("s", record(&[])).await, 1);
}

fn schema_record(subject: &str, id: i32, schema: &str) -> (String, String) {
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    (key, json!({"subject": subject, "version": 1, "id": id, "schema": schema}).to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_the_topic_has_twice_needs_a_subject_until_one_schema_is_deleted() {
    let broker = TestBroker::in_memory().await;
    fill_topic(&broker, compacted(), &[schema_record("b", 1, "\"int\""), schema_record("a", 1, "\"long\"")]).await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    for path in ["/schemas/ids/1", "/schemas/ids/1/schema", "/schemas/ids/1?subject=other"] {
        assert!(api.fails(&format!("GET {path}"), Null, 409).await.contains("/schemas/ids/1/versions"));
    }
    assert_eq!(api.get("/schemas/ids/1/schema?subject=a").await, "long");
    assert_eq!(api.get("/schemas/ids/1/schema?subject=b").await, "int");
    assert_eq!(api.get("/schemas/ids/1/subjects").await, json!(["a", "b"]));
    assert_eq!(api.register("new", json!({"schema": "\"long\""})).await, 2);

    api.delete("/subjects/a").await;
    api.delete("/subjects/a?permanent=true").await;
    assert_eq!(api.get("/schemas/ids/1/schema").await, "int");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sensitive_property_never_reaches_the_topic() {
    let broker = TestBroker::in_memory().await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    let metadata = json!({"properties": {"token": "hunter2"}, "sensitive": ["token"]});
    api.fails("POST /subjects/s/versions", json!({"schema": "\"int\"", "metadata": metadata}), 42201).await;
    api.fails("PUT /config/s", json!({"defaultMetadata": metadata}), 42201).await;

    api.ok("PUT /config/s", json!({"defaultMetadata": {"sensitive": ["token"]}})).await;
    let with = |properties| json!({"schema": "\"int\"", "metadata": {"properties": properties}});
    api.fails("POST /subjects/s/versions", with(json!({"token": "hunter2"})), 42201).await;
    assert_eq!(api.register("s", with(json!({"owner": "shop"}))).await, 1);
    assert!(!values(&broker).await.contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_schema_with_an_invalid_default_is_found_imported_and_evolved() {
    let stored = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":null}]}"#;
    let broker = TestBroker::in_memory().await;
    fill_topic(&broker, compacted(), &[schema_record("s", 1, stored)]).await;
    let registry = start(&broker, &[]).await;
    let (api, spaced) = (Api::of(&registry), json!({"schema": stored.replace(',', ", ")}));
    assert_eq!(api.ok("POST /subjects/s", spaced.clone()).await["id"], 1);
    assert_eq!(api.register("s", spaced.clone()).await, 1);
    assert_eq!(api.register("s", record(&["a"])).await, 2);
    api.ok("PUT /mode/copy", json!({"mode": "IMPORT"})).await;
    assert_eq!(api.register("copy", json!({"schema": stored, "id": 1})).await, 1);

    api.fails("POST /compatibility/subjects/new/versions", spaced.clone(), 42201).await;
    api.fails("POST /subjects/new/versions", spaced.clone(), 42201).await;
    api.ok("PUT /config/new", json!({"validateNewSchemas": false})).await;
    assert_eq!(api.register("new", spaced).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_by_id_follow_a_replaced_topic() {
    let broker = TestBroker::in_memory().await;
    fill_topic(&broker, compacted(), &[schema_record("a", 1, "\"int\"")]).await;
    let registry = start(&broker, &[]).await;
    let api = Api::of(&registry);
    assert_eq!(api.get("/schemas/ids/1/schema").await, "int");
    // The first new log is longer than the one before it, and the second is shorter.
    for (kind, count) in [("long", 3), ("string", 1)] {
        assert!(admin(&broker).delete_topics(["_schemas"]).await.into_values().all(|it| it.is_ok()));
        fill_topic(&broker, compacted(), &vec![schema_record(kind, 1, &format!("\"{kind}\"")); count]).await;
        let schema = async || api.call("GET", "/schemas/ids/1/schema", &Null).await;
        wait_until("the id has the new schema", schema, |it| it.as_ref().is_ok_and(|schema| *schema == kind))
            .await
            .expect("a schema");
    }
}
