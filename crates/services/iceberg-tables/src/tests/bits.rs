//! Bit strings have the bytes that their database has, and no table has both byte orders.

use base64::prelude::{BASE64_STANDARD, Engine};
use formats::schema::SchemaType;
use iceberg::Change;
use serde_json::{Value, json};

use super::formats::{framed, world};
use super::migrations::envelope;
use super::{PLACEHOLDER, START_MS, World, record};
use crate::progress::Progress;

const NAME: &str = "io.debezium.data.Bits";

fn bits(parameters: &Value, bytes: &[u8]) -> Vec<u8> {
    envelope(&json!({"type": "bytes", "name": NAME, "parameters": parameters}), &json!(BASE64_STANDARD.encode(bytes)))
}

async fn values(world: &World) -> Vec<Value> {
    world.rows().await.into_iter().map(|(row, _)| row["v"].clone()).collect()
}

#[tokio::test]
async fn highest_byte_is_first_in_each_format() {
    let fixed = json!({"length": "17"});
    let avro = json!({"type": "bytes", "connect.name": NAME, "connect.parameters": fixed});
    let avro = json!({"type": "record", "name": "R", "fields": [{"name": "v", "type": avro}]}).to_string();
    let protobuf = format!(
        r#"syntax = "proto3"; message R {{ bytes v = 1 [(confluent.field_meta) = {{
            params: [{{ key: "connect.name", value: "{NAME}" }}, {{ key: "length", value: "17" }}] }}]; }}"#
    );
    for (kind, schema, payload) in
        [(SchemaType::Avro, avro, &[4, 2, 1][..]), (SchemaType::Protobuf, protobuf, &[0, 10, 2, 2, 1][..])]
    {
        let world = world(kind, &[schema]).await;
        world.commit_values([framed(1, payload)]).await;
        assert_eq!(values(&world).await, ["\0\x01\x02"]);
    }

    let world = World::new(1, &[], None);
    let varying = json!({"length": "17", "__debezium.source.column.type": "VARBIT"});
    world.commit_values([fixed, varying, json!({"length": "2147483647"})].map(|it| bits(&it, &[2, 1]))).await;
    assert_eq!(values(&world).await, ["\0\x01\x02", "\x01\x02", "\x01\x02"]);
}

#[tokio::test(start_paused = true)]
async fn unchanged_bit_string_keeps_its_value() {
    let world = World::new(1, &[("mode", "upsert")], None);
    for (offset, bytes) in [(0, &[2, 1][..]), (1, PLACEHOLDER.as_bytes())] {
        world.commit_records(&[record(0, offset, Some("k".to_owned()), Some(bits(&json!({}), bytes)))]).await;
    }
    assert_eq!(values(&world).await, ["\x01\x02"]);
}

#[tokio::test(start_paused = true)]
async fn bit_string_is_not_read_as_the_text_of_a_number() {
    let world = World::new(1, &[("columns", "v long")], None);
    let value = bits(&json!({"length": "8"}), b"1");
    assert!(world.commit_despite_stop(&[record(0, 0, None, Some(value))]).await.is_some());
    assert_eq!(world.rows().await, [(json!({"v_binary": "1"}), None)]);
}

#[tokio::test(start_paused = true)]
async fn table_of_an_earlier_release_keeps_its_order_until_a_rebuild() {
    let world = World::new(1, &[], None);
    let log = [bits(&json!({"length": "16"}), &[1, 1]), bits(&json!({"length": "16"}), &[2, 1])];
    world.commit_values([log[0].clone()]).await;

    let mut stored = json!(world.progress().await);
    stored.as_object_mut().unwrap().remove("reorders_bits").unwrap();
    let resumed = serde_json::from_value::<Progress>(stored).unwrap().resumed(&world.topic, START_MS);
    let earlier = Progress { commit: world.lake.new_commit_id(), ..resumed };
    world.lake.commit(&world.table().await.unwrap(), Change::default(), Some(&earlier)).await.unwrap();
    world.commit_values([log[1].clone()]).await;
    assert_eq!(values(&world).await, ["\x01\x01", "\x02\x01"]);

    world.rebuild(&log).await;
    assert_eq!(values(&world).await, ["\x01\x01", "\x01\x02"]);
}
