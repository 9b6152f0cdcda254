//! Records that keep adding columns stay within the limits on memory and on metadata.

use std::sync::Arc;

use iceberg::data_file::DataReader;
use iceberg::metadata::Update;
use iceberg::{Change, Field, Kind, Schema};
use serde_json::{Map, Value, json};

use super::{TOPIC, World, append, record};
use crate::maintenance::merge_and_trim;

#[tokio::test(start_paused = true)]
async fn wide_record_after_many_narrow_ones_takes_little_memory() {
    let wide = Value::Object(Map::from_iter((0..500).map(|index| (format!("c{index}"), json!(index)))));
    let narrow = json!({"a": 1});
    // The new columns would get a null for each row, or for each element of a list.
    for (mode, count, first, last) in [
        ("append", 4000, narrow.clone(), wide.clone()),
        ("upsert", 40, json!({"list": vec![narrow; 100]}), json!({"list": [wide]})),
    ] {
        let world = World::new(1, &[("mode", mode), ("partition.by", "none")], None);
        let mut writer = world.open(&world.process()).await.unwrap();
        for offset in 0..=count {
            let value = if offset < count { &first } else { &last };
            let record = record(0, offset, Some(offset.to_string()), Some(value.to_string().into()));
            append(&mut writer, &record).await.unwrap();
        }
        assert!(writer.memory() < 2 << 20, "{mode}: {}", writer.memory());
        writer.commit().await.unwrap();
        let table = world.table().await.unwrap();
        let (schema, live) = (table.metadata.schema().unwrap(), table.live_files(0).await.unwrap());
        assert_eq!(Vec::from_iter(live.data.iter().map(|data| data.file.rows)), [count, 1]);
        assert!(live.deletes.is_empty());
        // So does a merge, which reads the narrow file with the wide schema.
        let mut reader = DataReader::open(&table.files, &live.data[0].file, &schema).await.unwrap();
        assert!(reader.next().await.unwrap().unwrap().bytes() < 2 << 20, "{mode}");
    }
}

#[tokio::test(start_paused = true)]
async fn merge_does_not_give_a_long_list_the_columns_that_were_added_later() {
    let world = World::new(1, &[("mode", "upsert")], None);
    let long = json!({"list": vec![json!({"a": 1}); 8000]});
    let wide = json!({"list": [Map::from_iter((0..300).map(|index| (format!("c{index}"), json!(index))))]});
    let short = json!({"list": [{"a": 2}]});
    // The third commit replaces half of the first file, which is then rewritten alone.
    let commits =
        [vec![("long", &long), ("x", &short)], vec![("wide", &wide)], vec![("x", &short)], vec![("y", &short)]];
    for records in commits {
        let mut writer = world.open(&world.process()).await.unwrap();
        for (key, value) in records {
            let record = record(0, writer.progress.positions[0].0, Some(key.into()), Some(value.to_string().into()));
            append(&mut writer, &record).await.unwrap();
        }
        writer.commit().await.unwrap();
    }
    assert!(merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap());
    let table = world.table().await.unwrap();
    let (schema, live) = (table.metadata.schema().unwrap(), table.live_files(0).await.unwrap());
    let mut files = Vec::new();
    for data in &live.data {
        let reader = DataReader::open(&table.files, &data.file, &schema).await.unwrap();
        files.push((data.file.rows, *reader.present_schema() == schema));
    }
    assert_eq!((files, live.deletes.len()), (vec![(3, true), (1, false)], 0));
    assert!(world.rows().await[0].0 == long);
}

#[tokio::test(start_paused = true)]
async fn metadata_keeps_few_large_schemas_and_never_becomes_unreadable() {
    let mut world = World::new(1, &[], None);
    Arc::get_mut(&mut world.lake).unwrap().maintenance.expiry.max_count = 1000;
    world.commit_values([r#"{"n":1}"#]).await;
    let mut table = world.table().await.unwrap();
    for round in 0..8 {
        let (mut fields, id) = (table.metadata.schema().unwrap().root().children.clone(), 100 + round);
        let doc = (round == 0).then(|| "x".repeat(500_000));
        fields.push(Field { id, doc, ..Field::new(format!("c{round}"), Kind::Long) });
        let change = Change { schema: Some((&Schema::new(fields), id)), ..Change::default() };
        table = world.lake.commit(&table, change, None).await.unwrap();
    }
    assert_eq!((table.metadata.snapshots.len(), table.metadata.schemas.len()), (4, 4));

    let mut commit = table.conditional_commit();
    commit.updates.push(Update::SetProperties { updates: [("large".to_owned(), "x".repeat(64 << 20))].into() });
    assert!(matches!(world.lake.catalog.commit(&table, &commit).await, Err(iceberg::Error::Invalid(_))));
    assert_eq!(world.rows().await, [(json!({"n": 1}), None)]);
}
