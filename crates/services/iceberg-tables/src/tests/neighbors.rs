//! A table beside other tables and other engines.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use iceberg::metadata::{MAIN, Reference, Update};
use iceberg::{Change, Field, Kind, Schema};
use serde_json::{Value, json};
use types::Uuid;

use super::{ORPHAN_RETENTION_MS, START_MS, TOPIC, World, append, record};
use crate::TablesConfig;
use crate::error::Error;
use crate::maintenance::{merge_and_trim, sweep};
use crate::options::{Mode, TOPIC_PROPERTY};

pub(super) async fn update(world: &World, updates: impl IntoIterator<Item = Update>) {
    let table = world.table().await.unwrap();
    let mut commit = table.conditional_commit();
    commit.updates.extend(updates);
    world.lake.catalog.commit(&table, &commit).await.unwrap();
}

fn set(key: &str, value: &str) -> Update {
    Update::SetProperties { updates: [(key.to_owned(), value.to_owned())].into() }
}

#[tokio::test(start_paused = true)]
async fn table_of_another_topic_or_writer_is_neither_written_nor_maintained() {
    // A catalog that ignores case returns the table of `Events` for `events`.
    for mark in [set(TOPIC_PROPERTY, "Events"), Update::RemoveProperties { removals: vec![Mode::PROPERTY.into()] }] {
        let mut world = World::new(1, &[], None);
        for _ in 0..3 {
            world.commit_values(["{}"]).await;
        }
        assert_eq!(world.table().await.unwrap().metadata.properties[TOPIC_PROPERTY], TOPIC);
        update(&world, [mark]).await;
        world.topic.id = Uuid::from_bytes([8; 16]);
        let before = world.store.objects();
        world.lake.clock.advance(Duration::from_millis(2 * ORPHAN_RETENTION_MS as u64));
        let error = world.open(&world.process()).await.err().unwrap().to_string();
        assert!(error.contains("was not created from this topic"), "{error}");
        merge_and_trim(&world.lake, &world.process(), TOPIC, Some(0)).await.unwrap();
        sweep(&world.lake, &world.process(), TOPIC).await.unwrap();
        assert!(world.store.objects() == before);
    }
}

#[tokio::test]
async fn name_that_a_view_has_taken_is_a_failure_and_no_silent_retry() {
    let routes = Router::new()
        .route("/v1/config", get(async || "{}"))
        .route("/v1/namespaces/kafka/tables", post(async |_: String| StatusCode::CONFLICT));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let keys = vec![("catalog.uri".to_owned(), format!("http://{}", listener.local_addr().unwrap()))];
    tokio::spawn(axum::serve(listener, routes).into_future());
    let (config, _) = TablesConfig::from_properties(keys, Vec::new()).unwrap();
    let mut world = World::new(1, &[], None);
    world.lake = Arc::new(crate::open_lake(&config, &world.lake.clock, &world.lake.random).unwrap());
    let mut writer = world.open(&world.process()).await.unwrap();
    let outcome = append(&mut writer, &record(0, 0, None, Some("{}".into()))).await;
    assert!(matches!(outcome, Err(Error::Unavailable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn drop_keeps_a_table_whose_name_differs_only_in_case() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    // A file system that ignores case shows the same files under both names.
    for (name, content) in world.store.objects() {
        world.store.insert(name.replace(TOPIC, "Events"), content);
    }
    let before = world.store.objects();
    assert!(world.lake.catalog.drop_table("Events").await.is_err() && world.store.objects() == before);
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_no_file_while_garbage_collection_is_disabled() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    let orphan = format!("tables/{TOPIC}/data/vltava-{START_MS}-0.parquet");
    world.store.insert(&orphan, "in another branch of the catalog".into());
    world.lake.clock.advance(Duration::from_millis(2 * ORPHAN_RETENTION_MS as u64));
    for is_enabled in [false, true] {
        update(&world, [set("gc.enabled", &is_enabled.to_string())]).await;
        sweep(&world.lake, &world.process(), TOPIC).await.unwrap();
        assert_eq!(world.store.objects().contains_key(&orphan), !is_enabled);
    }
}

#[tokio::test(start_paused = true)]
async fn new_column_does_not_get_the_id_of_one_that_another_engine_has_added_and_dropped() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"a":1}"#]).await;
    let mut writer = world.open(&world.process()).await.unwrap();
    append(&mut writer, &record(0, 1, None, Some(r#"{"b":1}"#.into()))).await.unwrap();
    let metadata = world.table().await.unwrap().metadata;
    let dropped = Field { id: metadata.last_column_id + 1, ..Field::new("secret", Kind::Long) };
    let schema: Value = Schema::new(vec![dropped]).to_json(0);
    update(&world, [Update::AddSchema { schema, last_column_id: None }]).await;
    assert!(matches!(writer.commit().await, Err(Error::Superseded)));
}

#[tokio::test(start_paused = true)]
async fn rollback_to_a_snapshot_without_offsets_is_reported() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    let first = world.table().await.unwrap();
    let compacted = world.lake.commit(&first, Change { keeps_rows: true, ..Change::default() }, None).await.unwrap();
    world.commit_values(["{}"]).await;
    let mut writer = world.open(&world.process()).await.unwrap();
    let reference: Reference = compacted.metadata.refs[MAIN].clone();
    let snapshot_ids = Vec::from_iter(first.metadata.current_snapshot_id);
    let rollback = Update::SetSnapshotRef { ref_name: MAIN.to_owned(), reference };
    update(&world, [Update::RemoveSnapshots { snapshot_ids }, rollback]).await;
    append(&mut writer, &record(0, 2, None, Some("{}".into()))).await.unwrap();
    assert!(matches!(writer.commit().await, Err(Error::Superseded)));
    world.commit_values(["{}"]).await;
    let difference = world.open(&world.process()).await.unwrap().committed.difference;
    assert!(difference.is_some_and(|cause| cause.contains("rolled back")));
}

async fn update_from_json(world: &World, updates: Value) {
    update(world, serde_json::from_value::<Vec<Update>>(updates).unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn retention_of_the_table_and_of_its_references_replaces_the_services() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    let first = world.table().await.unwrap().metadata.current_snapshot_id;
    let tag = json!({"action": "set-snapshot-ref", "ref-name": "t", "type": "tag", "snapshot-id": first, "max-ref-age-ms": 5000});
    update_from_json(&world, json!([tag])).await;
    update(
        &world,
        [set("history.expire.max-snapshot-age-ms", "60000"), set("history.expire.min-snapshots-to-keep", "6")],
    )
    .await;

    // The service alone would keep four.
    for (seconds, commits, snapshots, has_tag) in [(1, 7, 8, true), (10, 1, 9, false), (100, 1, 6, false)] {
        world.lake.clock.advance(Duration::from_secs(seconds));
        for _ in 0..commits {
            world.commit_values(["{}"]).await;
        }
        let metadata = world.table().await.unwrap().metadata;
        assert_eq!((metadata.snapshots.len(), metadata.refs.contains_key("t")), (snapshots, has_tag));
        // A query as of a snapshot's own time finds that snapshot.
        for snapshot in &metadata.snapshots {
            let entry = metadata.snapshot_log.iter().rfind(|entry| entry.timestamp_ms <= snapshot.timestamp_ms);
            assert_eq!(entry.map(|entry| entry.snapshot_id), Some(snapshot.snapshot_id));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn table_continues_after_a_new_partition_spec_a_sort_order_and_a_required_column() {
    let world = World::new(1, &[("mode", "upsert")], None);
    let send = async |keys: &[&str], value: &str| {
        let mut writer = world.open(&world.process()).await.unwrap();
        for key in keys {
            let record = record(0, writer.progress.positions[0].0, Some(key.to_string()), Some(value.into()));
            append(&mut writer, &record).await.unwrap();
        }
        writer.commit().await.unwrap();
    };
    send(&["a", "b", "c"], r#"{"n":1}"#).await;

    let metadata = world.table().await.unwrap().metadata;
    let mut fields = metadata.schema().unwrap().root().children.clone();
    fields[0].is_required = true;
    let order =
        json!({"source-id": fields[0].id, "transform": "identity", "direction": "asc", "null-order": "nulls-first"});
    let updates = json!([
        {"action": "add-spec", "spec": {"fields": [{"source-id": fields[0].id, "name": "n", "transform": "identity"}]}},
        {"action": "set-default-spec", "spec-id": -1},
        {"action": "add-sort-order", "sort-order": {"order-id": 1, "fields": [order]}},
        {"action": "set-default-sort-order", "sort-order-id": -1},
        {"action": "set-statistics", "statistics": {"snapshot-id": metadata.current_snapshot_id, "statistics-path": "s"}},
        {"action": "add-schema", "schema": Schema::new(fields).to_json(0)},
        {"action": "set-current-schema", "schema-id": -1},
    ]);
    update_from_json(&world, updates).await;
    let others = world.table().await.unwrap().metadata.others;
    assert_eq!(
        (&others["default-sort-order-id"], &others["statistics"][0]["statistics-path"]),
        (&json!(1), &json!("s"))
    );

    send(&["a"], r#"{"n":2}"#).await;
    send(&["d"], "{}").await;
    merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
    let expected = [json!({"n": 1}), json!({"n": 1}), json!({"n": 2}), json!({})];
    assert_eq!(world.rows().await, expected.map(|row| (row, None)));
}
