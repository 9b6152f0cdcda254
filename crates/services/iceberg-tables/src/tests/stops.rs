//! A table stops instead of a commit that would make it wrong, and each remedy continues it.

use formats::schema::SchemaType;
use serde_json::json;

use super::formats::{encode, world};
use super::migrations::envelope;
use super::{World, options, record, records_of};
use crate::error::Error;

/// The cause of the stop, which the next writer must find too.
async fn stop_at(world: &World, log: &[Vec<u8>]) -> String {
    let Err(Error::Stopped(cause)) = world.try_commit(&records_of(log)).await else { panic!("it has not stopped") };
    assert!(matches!(world.open(&world.process()).await, Err(Error::Stopped(again)) if again == cause));
    cause
}

#[tokio::test(start_paused = true)]
async fn changed_key_stops_the_table_before_a_duplicate_and_again_after_it_was_accepted() {
    let world = World::new(1, &[("mode", "upsert")], None);
    let keyed = |offset, kind: &str, key| {
        record(0, offset, String::from_utf8(envelope(&json!({"type": kind}), &key)).ok(), Some("{}".into()))
    };
    let log = [keyed(0, "int32", json!(1)), keyed(1, "double", json!(1.0)), keyed(2, "boolean", json!(true))];
    world.commit_records(&log[..1]).await;
    assert!(matches!(world.try_commit(&log[..2]).await, Err(Error::Stopped(_))));
    let stopped = world.progress().await;
    assert_eq!((world.rows().await.len(), stopped.positions[0].0, &stopped.difference), (1, 1, &None));
    assert_eq!(stopped.loss(&world.table().await.unwrap(), &world.topic), None);

    world.resume().await;
    world.try_commit(&log[..2]).await.unwrap();
    assert!(world.progress().await.difference.is_some_and(|cause| cause.contains("schema of the keys")));

    world.resume().await;
    assert!(matches!(world.try_commit(&log).await, Err(Error::Stopped(_))));
}

#[tokio::test(start_paused = true)]
async fn partition_column_that_cannot_hold_a_value_stops_the_table_until_its_type_is_declared() {
    let mut world = World::new(1, &[("partition.by", "identity(n)")], None);
    let log = [r#"{"n":1}"#, r#"{"n":"n/a"}"#].map(Vec::from);
    world.commit_values([log[0].clone()]).await;
    assert!(stop_at(&world, &log).await.contains("the columns n, n_string"));
    assert_eq!(world.columns().await, "n: long");

    world.topic.options = options(&[("columns", "n long")]);
    world.rebuild(&log).await;
    assert_eq!(Vec::from_iter(world.rows().await.iter().map(|(_, error)| error.is_some())), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn accepted_split_stays_accepted() {
    let world = World::new(1, &[("partition.by", "identity(n)")], None);
    let log = records_of(&[r#"{"n":1}"#, r#"{"n":"a"}"#, r#"{"n":"b"}"#].map(Vec::from));
    assert!(world.commit_despite_stop(&log[..2]).await.is_some());
    assert!(world.progress().await.difference.is_some());
    world.resume().await;
    assert_eq!(world.commit_despite_stop(&log).await, None);
    assert_eq!((world.rows().await.len(), world.progress().await.difference), (3, None));
}

#[tokio::test]
async fn changed_default_stops_only_a_table_whose_rows_have_the_former_one() {
    let id = json!({"name": "id", "type": "int"});
    let with = |default: i32| json!([id, {"name": "c", "type": "int", "default": default}]);
    let schemas = [json!([id]), with(7), with(8)]
        .map(|fields| json!({"type": "record", "name": "R", "fields": fields}).to_string());
    let value = |schema: usize| match schema {
        1 => encode(SchemaType::Avro, &schemas, 1, json!({"id": 1})),
        _ => encode(SchemaType::Avro, &schemas, schema, json!({"id": schema, "c": 0})),
    };
    world(SchemaType::Avro, &schemas).await.commit_values([2, 3].map(value)).await;

    for order in [[1, 2, 3, 2], [2, 1, 3, 2]] {
        let world = world(SchemaType::Avro, &schemas).await;
        let log = order.map(value);
        assert!(stop_at(&world, &log).await.contains("a former default of the field c"));
        // The last record does not show the newest schema.
        world.rebuild(&log).await;
        let defaults = Vec::from_iter(world.rows().await.into_iter().map(|(row, _)| row["c"].clone()));
        assert_eq!(defaults, order.map(|schema| if schema == 1 { 8 } else { 0 }));
    }
}
