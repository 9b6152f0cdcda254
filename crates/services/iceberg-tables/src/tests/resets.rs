//! What a rebuild, a drop and an upgrade must not lose.

use iceberg::metadata::{MAIN, Update};
use serde_json::json;

use super::neighbors::update;
use super::{PLACEHOLDER, START_MS, TOPIC, World, append, record};
use crate::maintenance::merge_and_trim;
use crate::options::Mode;
use crate::progress;

async fn loss(world: &World) -> Option<String> {
    world.progress().await.loss(&world.table().await.unwrap(), &world.topic)
}

#[tokio::test(start_paused = true)]
async fn rows_of_an_adopted_table_are_its_only_copy_until_they_are_discarded() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    assert_eq!(loss(&world).await, None);

    // Without the service's marks, it is another engine's table that names the topic.
    let table = world.table().await.unwrap();
    world.lake.commit(&table, iceberg::Change::default(), None).await.unwrap();
    let snapshot_ids = Vec::from_iter(table.metadata.current_snapshot_id);
    let removals = vec![Mode::PROPERTY.to_owned(), progress::KEY.to_owned()];
    update(&world, [Update::RemoveSnapshots { snapshot_ids }, Update::RemoveProperties { removals }]).await;
    world.commit_values(["{}"]).await;
    assert!(loss(&world).await.is_some_and(|cause| cause.contains("had rows before")));

    world.rebuild(&["{}".into()]).await;
    assert_eq!(loss(&world).await, None);
}

#[tokio::test(start_paused = true)]
async fn adopted_upsert_table_with_rows_needs_no_whole_log() {
    let mut world = World::new(1, &[("mode", "upsert")], None);
    let keyed = |partition, offset, key: &str| record(partition, offset, Some(key.into()), Some("{}".into()));
    world.commit_records(&[keyed(0, 0, "old")]).await;
    let table = world.table().await.unwrap();
    world.lake.commit(&table, iceberg::Change::default(), None).await.unwrap();
    let snapshot_ids = Vec::from_iter(table.metadata.current_snapshot_id);
    let removals = vec![Mode::PROPERTY.to_owned(), progress::KEY.to_owned()];
    update(&world, [Update::RemoveSnapshots { snapshot_ids }, Update::RemoveProperties { removals }]).await;

    world.topic.logs[1].as_mut().unwrap().start = 5;
    let mut writer = world.open(&world.process()).await.unwrap();
    append(&mut writer, &keyed(1, 5, "new")).await.unwrap();
    // A restart between the adoption and the first commit does not stop the table either.
    world.commit_records(&[keyed(1, 5, "new")]).await;
    assert_eq!(world.rows().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn edit_of_another_engine_is_remembered_until_a_rebuild() {
    let world = World::new(1, &[], None);
    let log = [r#"{"n":1}"#, r#"{"n":2}"#].map(Vec::from);
    world.commit_values(log.clone()).await;
    let is_edited = async || world.progress().await.edits(&world.topic).is_some();

    let compaction = iceberg::Change { keeps_rows: true, ..iceberg::Change::default() };
    world.lake.commit(&world.table().await.unwrap(), compaction, None).await.unwrap();
    assert!(!is_edited().await);

    // The writer is open during the delete, and its later commits expire that snapshot.
    let mut writer = world.open(&world.process()).await.unwrap();
    let delete = iceberg::Change { removes_all: true, ..iceberg::Change::default() };
    world.lake.commit(&world.table().await.unwrap(), delete, None).await.unwrap();
    for offset in 2..9 {
        assert!(is_edited().await);
        append(&mut writer, &record(0, offset, None, Some("{}".into()))).await.unwrap();
        writer.commit().await.unwrap();
    }
    assert!(world.table().await.unwrap().metadata.snapshots.iter().all(|it| it.summary.contains_key(progress::KEY)));
    assert!(is_edited().await);

    world.rebuild(&log).await;
    assert!(!is_edited().await);
}

#[tokio::test(start_paused = true)]
async fn compacted_topic_cannot_bring_back_unchanged_values() {
    let mut world = World::new(1, &[], None);
    world.topic.tombstone_retention_ms = Some(86_400_000);
    for (offset, body, is_lossy) in [(0, "large", false), (1, PLACEHOLDER, true)] {
        let event = json!({"op": "u", "source": {}, "after": {"body": body}}).to_string();
        world.commit_records(&[record(0, offset, Some("1".into()), Some(event.into()))]).await;
        assert_eq!(loss(&world).await.is_some(), is_lossy);
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_to_before_a_rebuild_is_reported_and_stops_merges_until_it_is_accepted() {
    let world = World::new(1, &[], None);
    let log = [r#"{"n":1}"#, r#"{"n":2}"#].map(Vec::from);
    world.commit_values(log.clone()).await;
    let reference = world.table().await.unwrap().metadata.refs[MAIN].clone();
    world.rebuild(&log).await;
    update(&world, [Update::SetSnapshotRef { ref_name: MAIN.to_owned(), reference }]).await;
    for value in log {
        world.commit_values([value]).await;
    }

    let merge = async || {
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
        world.table().await.unwrap().live_files(0).await.unwrap().data.len()
    };
    assert!(world.progress().await.difference.is_some_and(|cause| cause.contains("rolled back to before")));
    assert_eq!(merge().await, 3);

    let resumed = world.progress().await.resumed(&world.topic, START_MS);
    world.lake.commit(&world.table().await.unwrap(), iceberg::Change::default(), Some(&resumed)).await.unwrap();
    assert_eq!(merge().await, 1);
}

#[tokio::test(start_paused = true)]
async fn declaration_and_a_rebuild_give_a_text_column_its_numbers_back() {
    let mut world = World::new(1, &[], None);
    let log = [r#"{"n":1}"#, r#"{"n":"n/a"}"#].map(Vec::from);
    world.commit_values(log.clone()).await;
    assert_eq!(world.columns().await, "n: string");

    world.topic.options = super::options(&[("columns", "n long")]);
    assert!(world.try_commit(&[]).await.unwrap_err().to_string().contains("`vltava tables rebuild events`"));
    assert_eq!(loss(&world).await, None);
    world.rebuild(&log).await;
    assert_eq!(world.columns().await, "n: long");
    let rows = Vec::from_iter(world.rows_of(&world.table().await.unwrap()).await.into_values());
    assert_eq!((&rows[0]["n"], &rows[1]["_kafka"]["value"]), (&json!(1), &json!(r#"{"n":"n/a"}"#)));
}

#[tokio::test(start_paused = true)]
async fn existing_table_takes_no_secrets_of_a_service_unless_its_topic_enables_it() {
    let mut world = World::new(1, &[], None);
    world.topic.tombstone_retention_ms = Some(86_400_000);
    let config = |offset| record(0, offset, Some("connector-a".into()), Some(r#"{"properties":{"a":"b"}}"#.into()));
    world.commit_records(&[config(0)]).await;

    world.topic.is_matched = true;
    let mut writer = world.open(&world.process()).await.unwrap();
    let error = append(&mut writer, &config(1)).await.unwrap_err().to_string();
    assert!(error.contains("`vltava tables drop events --discard-rows`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn resumed_table_remembers_that_its_rows_may_have_values_from_placeholders() {
    let world = World::new(1, &[], None);
    let mut before = progress::Progress::initial(&world.topic, START_MS);
    before.newest_placeholder_ms = Some(START_MS);
    assert_eq!(before.resumed(&world.topic, START_MS).newest_placeholder_ms, Some(START_MS));
}
