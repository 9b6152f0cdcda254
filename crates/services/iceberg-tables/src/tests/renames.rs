//! Each value of a change event stays with its field when names pass from one field to another.

use serde_json::{Map, Value, json};
use vltava_client::{ConsumerRecord, Header};

use super::{PLACEHOLDER, START_MS, TOPIC, World, record};
use crate::maintenance::merge_and_trim;

/// An update of a key. The offset also orders the events of different partitions in time.
fn event(partition: i32, offset: i64, key: &str, after: &Value, renames: &str) -> ConsumerRecord {
    let value = json!({"op": "u", "source": {}, "after": after}).to_string();
    let mut record = record(partition, offset, Some(key.to_owned()), Some(value.into()));
    record.timestamp_ms = START_MS + offset;
    if !renames.is_empty() {
        record.headers.push(Header { key: "__vltava.former.names".into(), value: Some(renames.to_owned().into()) });
    }
    record
}

/// The same event with Connect's schema. All its fields are strings.
pub(super) fn with_schema(record: &ConsumerRecord) -> ConsumerRecord {
    let payload: Value = serde_json::from_slice(record.value.as_ref().unwrap()).unwrap();
    let text = |name: &str| json!({"field": name, "type": "string", "optional": true});
    let structure = |name: &str, fields: Vec<Value>| json!({"field": name, "type": "struct", "fields": fields});
    let row = payload["after"].as_object().map(Map::keys).unwrap().map(|name| text(name)).collect();
    let source = structure("source", vec![json!({"field": "ts_ms", "type": "int64", "optional": true})]);
    let schema = structure("", vec![structure("after", row), source, text("op")]);
    ConsumerRecord { value: Some(format!(r#"{{"schema":{schema},"payload":{payload}}}"#).into()), ..record.clone() }
}

/// Checks the rows after the events, each of which has a new writer, and after a rebuild.
async fn check(log: &[ConsumerRecord], expected: &[Value]) {
    let expected: Vec<_> = expected.iter().map(|row| (row.clone(), None)).collect();
    for mut log in [log.to_vec(), log.iter().map(with_schema).collect()] {
        let world = World::new(1, &[], None);
        for record in log.chunks(1) {
            world.commit_records(record).await;
        }
        // The merged file has the present names.
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
        assert_eq!(world.rows().await, expected);
        assert_eq!(world.progress().await.difference, None);

        log.sort_by_key(|record| record.timestamp_ms);
        world.rebuild_from(&log).await;
        assert_eq!(world.rows().await, expected, "after the rebuild");
        assert_eq!(world.progress().await.difference, None);
    }
}

#[tokio::test(start_paused = true)]
async fn rename_onto_a_dropped_column_moves_that_column_aside() {
    let renames = r#"{"body":["body2"]}"#;
    let log = [
        event(0, 0, "1", &json!({"body": "old", "n": "1"}), ""),
        event(0, 1, "1", &json!({"body": PLACEHOLDER, "n": "1", "body2": "new"}), ""),
        event(0, 2, "1", &json!({"n": "2", "body": PLACEHOLDER}), renames),
        event(0, 3, "1", &json!({"n": "3", "body": PLACEHOLDER}), renames),
    ];
    check(&log, &[json!({"n": "3", "body": "new"})]).await;
}

#[tokio::test(start_paused = true)]
async fn renames_of_one_migration_apply_at_once() {
    for (renames, first, second) in [
        (r#"{"price":["price_new"],"price_old":["price"]}"#, "price_old", "price"),
        (r#"{"price":["price_new"],"price_new":["price","other"]}"#, "price_new", "price"),
    ] {
        let log = [
            event(0, 0, "1", &json!({"price": "a1", "price_new": "b1"}), ""),
            event(0, 2, "2", &json!({first: "a2", second: "b2"}), renames),
            event(0, 3, "1", &json!({first: PLACEHOLDER, second: PLACEHOLDER}), renames),
            // This partition is behind, and the task has been restarted before its second event.
            event(1, 1, "3", &json!({"price": "a3", "price_new": "b3"}), ""),
            event(1, 4, "4", &json!({first: "a4", second: "b4"}), ""),
        ];
        check(&log, &[2, 1, 3, 4].map(|key| json!({first: format!("a{key}"), second: format!("b{key}")}))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn events_from_before_a_rename_do_not_fill_the_field_that_reuses_the_name() {
    let log = [
        event(0, 0, "1", &json!({"price": "a1"}), ""),
        event(0, 1, "2", &json!({"price_old": "a2", "price": "b2"}), r#"{"price_old":["price"]}"#),
        event(0, 2, "3", &json!({"cost": "a3", "price": "b3"}), r#"{"cost":["price","price_old"]}"#),
    ];
    let rows = [json!({"cost": "a1"}), json!({"cost": "a2", "price": "b2"}), json!({"cost": "a3", "price": "b3"})];
    check(&log, &rows).await;
}

#[tokio::test(start_paused = true)]
async fn rename_that_is_read_after_newer_events_is_reported_until_a_rebuild() {
    let log = [
        event(0, 0, "1", &json!({"price": "a1"}), ""),
        event(1, 1, "2", &json!({"price_old": "a2", "price": "b2"}), r#"{"price_old":["price"]}"#),
        event(0, 2, "3", &json!({"price_old": "a3", "price": "b3"}), ""),
    ];
    let world = World::new(1, &[], None);
    world.commit_records(&[0, 2, 1].map(|index| log[index].clone())).await;
    assert!(world.progress().await.difference.is_some_and(|cause| cause.contains("`vltava tables rebuild events`")));

    world.rebuild_from(&log).await;
    assert_eq!(world.progress().await.difference, None);
    assert_eq!(world.rows().await[0].0, json!({"price_old": "a1"}));
}
