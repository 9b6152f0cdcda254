//! A new read of the source makes a table equal to it, and never takes a row that the source still has.

use std::collections::BTreeMap;
use std::time::Duration;

use data::read::{END_HEADER, END_KEY, End, PART_HEADER, Part};
use runtime::Random;
use serde_json::{Value, json};
use vltava_client::{ConsumerRecord, Header};

use super::migrations::{envelope, typed_values};
use super::{World, append, record, seeds};

const UPSERT: &[(&str, &str)] = &[("mode", "upsert"), ("partition.by", "none")];
const PARTITIONS: i32 = 3;
const ID: i64 = 1_800_000_000_000_007;

/// The records of a connector, in the order in which it has written them.
#[derive(Default)]
struct Topic {
    records: Vec<ConsumerRecord>,
    has_keys: bool,
    may_drop_rows: bool,
}

impl Topic {
    fn push(&mut self, partition: i32, key: Option<String>, value: Option<Value>, headers: &[(&'static str, String)]) {
        let offset = self.records.iter().filter(|it| it.partition.partition == partition).count() as i64;
        let mut record = record(partition, offset, key, value.map(|it| it.to_string().into()));
        let header =
            |(key, value): &(&'static str, String)| Header { key: (*key).into(), value: Some(value.clone().into()) };
        record.headers.extend(headers.iter().map(header));
        self.records.push(record);
    }

    /// Without a value, it is a delete.
    fn change(&mut self, id: i32, value: Option<Value>, part: Option<Part>) {
        let op = if matches!(part, Some(Part::Row(_))) { "r" } else { "c" };
        let event = value.map(|value| json!({"op": op, "source": {}, "after": {"id": id, "v": value}}));
        let headers = Vec::from_iter(part.map(|part| (PART_HEADER, part.to_string())));
        self.push(id % PARTITIONS, self.has_keys.then(|| id.to_string()), event, &headers);
    }

    fn end(&mut self, rows: usize) {
        let count = if self.may_drop_rows { "upper bound" } else { "exact" };
        let source = vec![("name".to_owned(), "own".to_owned()), ("count".to_owned(), count.to_owned())];
        let end = End { id: ID, rows: rows as u64, has_key: self.has_keys, source, ..End::default() };
        let headers = [(END_HEADER, end.to_string()), ("__vltava.broadcast.partitions", PARTITIONS.to_string())];
        for partition in 0..PARTITIONS {
            self.push(partition, Some(END_KEY.to_owned()), Some(json!(END_KEY)), &headers);
        }
    }
}

async fn sorted_rows(world: &World) -> Vec<Value> {
    let mut rows = Vec::from_iter(world.rows().await.into_iter().map(|(row, _)| row));
    rows.sort_by_key(|row| row["id"].as_i64());
    rows
}

async fn report(world: &World) -> Value {
    json!(world.progress().await.last_read)
}

/// Reads the partitions in a random order, with commits and kills. Each commit must keep the rows with these ids.
async fn follow(world: &World, topic: &Topic, kept: &[i32], random: &Random) {
    let mut writer = world.open(&world.process()).await.unwrap();
    loop {
        let is_next = |it: &&ConsumerRecord| writer.progress.positions[it.partition.partition as usize].0 == it.offset;
        let next = Vec::from_iter(topic.records.iter().filter(is_next));
        if next.is_empty() {
            return writer.commit().await.map(drop).unwrap();
        }
        append(&mut writer, next[random.next_u64() as usize % next.len()]).await.unwrap();

        match random.next_u64() % 12 {
            0 | 1 => {
                writer.commit().await.unwrap();
                let rows = sorted_rows(world).await;
                assert!(kept.iter().all(|id| rows.iter().any(|row| row["id"] == *id)), "{rows:?}");
            }
            2 => writer = world.open(&world.process()).await.unwrap(),
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn table_equals_its_source_after_a_read_with_changes_and_kills() {
    for seed in seeds(16) {
        let (world, random) = (World::new(seed, UPSERT, None), Random::seeded(seed));
        let below = |count: u64| (random.next_u64() % count) as i32;
        let mut topic = Topic { has_keys: seed % 4 > 0, ..Topic::default() };

        // A migration has removed some of the copy's rows and changed others.
        let mut source = BTreeMap::new();
        for id in 0..20 {
            topic.change(id, Some(json!(0)), None);
            source.extend((below(4) > 0).then(|| (id, below(2))));
        }
        world.commit_records(&topic.records).await;

        let mut kept = Vec::from_iter(source.keys().copied());
        let mut rows = 0;
        for id in 0..20 {
            if let Some(value) = source.get(&id) {
                topic.change(id, Some(json!(value)), Some(Part::Row(ID)));
                rows += 1;
            }
            let changed = if topic.has_keys { below(30) } else { 100 + id };
            let value = (!topic.has_keys || below(3) > 0).then(|| 2 + below(9));
            if below(2) == 0 {
                source.remove(&changed);
                source.extend(value.map(|value| (changed, value)));
                kept.retain(|id| *id != changed || value.is_some());
                topic.change(changed, value.map(Value::from), Some(Part::Change(ID)));
            }
        }
        topic.end(rows);
        // This row has no mark, because it follows the end.
        topic.change(50, Some(json!(1)), None);
        source.insert(50, 1);

        follow(&world, &topic, &kept, &random).await;
        let wanted = Vec::from_iter(source.iter().map(|(id, value)| json!({"id": id, "v": value})));
        assert_eq!(sorted_rows(&world).await, wanted, "seed {seed}");
        assert_eq!(world.progress().await.difference, None, "seed {seed}");
    }
}

/// The rows 0 to 3 with the value 0, and then a read with these values. Its end claims this number of rows.
async fn read(has_keys: bool, values: &[Value], rows: usize) -> World {
    let world = World::new(1, UPSERT, None);
    let mut topic = Topic { has_keys, ..Topic::default() };
    (0..4).for_each(|id| topic.change(id, Some(json!(0)), None));
    (0..).zip(values).for_each(|(id, value)| topic.change(id, Some(value.clone()), Some(Part::Row(ID))));
    topic.end(rows);
    world.commit_records(&topic.records).await;
    world
}

#[tokio::test(start_paused = true)]
async fn read_counts_the_rows_that_it_corrects_and_removes() {
    // Without a key, a corrected row is another row.
    for (has_keys, removed) in [(true, 1), (false, 2)] {
        let world = read(has_keys, &[json!(0), json!(7), json!(0)], 3).await;
        let report = report(&world).await;
        assert_eq!([&report["rows"], &report["corrected"], &report["removed"]], [3, 1, removed]);
    }
}

#[tokio::test(start_paused = true)]
async fn read_with_missing_rows_removes_none() {
    let world = read(true, &[json!(0), json!(7)], 3).await;
    assert_eq!(sorted_rows(&world).await.len(), 4);
    assert!(world.progress().await.difference.is_some_and(|cause| cause.contains("only 2 of the 3 rows")));
}

#[tokio::test(start_paused = true)]
async fn read_keeps_the_rows_of_another_connector() {
    let world = World::new(1, UPSERT, None);
    let mut topic = Topic { has_keys: true, ..Topic::default() };
    for (id, connector) in [(1, "own"), (2, "other")] {
        let headers = [("__debezium.context.connectorLogicalName", connector.to_owned())];
        topic.push(0, Some(id.to_string()), Some(json!({"id": id})), &headers);
    }
    topic.end(0);
    world.commit_records(&topic.records).await;
    assert_eq!(sorted_rows(&world).await, [json!({"id": 2})]);
}

#[tokio::test(start_paused = true)]
async fn read_of_an_empty_source_removes_all_rows() {
    let world = read(true, &[], 0).await;
    assert_eq!(world.rows().await, []);
}

#[tokio::test(start_paused = true)]
async fn column_with_the_new_type_takes_the_plain_name() {
    let world = read(true, &[json!("a")], 1).await;
    assert_eq!(world.columns().await, "id: long, v: string, v_long: long");
    world.commit_records(&[]).await;
    assert_eq!(world.columns().await, "id: long, v: string");
}

#[tokio::test(start_paused = true)]
async fn short_read_removes_rows_only_if_nothing_but_compaction_can_have_taken_its_own() {
    for (is_compacted, may_drop_rows) in [(true, false), (true, true), (false, false)] {
        let mut world = World::new(1, UPSERT, None);
        world.topic.tombstone_retention_ms = is_compacted.then_some(86_400_000);
        let mut topic = Topic { has_keys: true, may_drop_rows, ..Topic::default() };
        (0..4).for_each(|id| topic.change(id, Some(json!(0)), None));
        topic.end(1);
        topic.change(7, Some(json!(1)), None);
        world.commit_records(&topic.records).await;

        let is_swept = is_compacted && !may_drop_rows;
        assert_eq!(sorted_rows(&world).await.len(), if is_swept { 1 } else { 5 });
        assert_eq!(world.progress().await.difference.is_none(), is_swept);
    }
}

#[tokio::test(start_paused = true)]
async fn values_of_a_lost_log_move_to_the_column_of_a_read() {
    let world = World::new(1, UPSERT, None);
    let mut lost = Topic { has_keys: true, ..Topic::default() };
    (0..4).for_each(|index| lost.change(index * PARTITIONS, Some(json!(5)), None));
    world.commit_records(&lost.records).await;

    let mut topic = Topic { has_keys: true, ..Topic::default() };
    topic.change(1, Some(json!("a")), Some(Part::Row(ID)));
    topic.end(1);
    let mut writer = world.open(&world.process()).await.unwrap();
    writer.progress.keep_rows_below(0, 4);
    writer.progress.positions[0] = Default::default();
    for record in &topic.records {
        append(&mut writer, record).await.unwrap();
    }
    writer.commit().await.unwrap();
    world.commit_records(&[]).await;
    assert_eq!(world.columns().await, "id: long, v: string");
    assert!(sorted_rows(&world).await.iter().any(|row| row["v"] == "5"));
}

#[tokio::test(start_paused = true)]
async fn read_gives_its_type_to_a_table_that_an_engine_has_edited() {
    let world = World::new(1, UPSERT, None);
    let mut topic = Topic { has_keys: true, ..Topic::default() };
    topic.change(0, Some(json!("a")), None);
    world.commit_records(&topic.records).await;
    world.lake.commit(&world.table().await.unwrap(), iceberg::Change::default(), None).await.unwrap();
    topic.change(0, Some(json!(1)), Some(Part::Row(ID)));
    topic.end(1);
    world.try_commit(&topic.records).await.unwrap();
    world.commit_records(&[]).await;
    assert_eq!(world.columns().await, "id: long, v: long");
}

#[tokio::test(start_paused = true)]
async fn commit_waits_for_a_read_that_would_show_rows_twice_or_split_a_field_while_its_rows_come() {
    for (has_keys, value, defers) in [(false, json!(1), true), (true, json!("a"), true), (true, json!(1), false)] {
        let world = World::new(1, UPSERT, None);
        let mut topic = Topic { has_keys, ..Topic::default() };
        topic.change(0, Some(json!(0)), None);
        world.commit_records(&topic.records).await;

        let mut writer = world.open(&world.process()).await.unwrap();
        for id in 0..10 {
            topic.change(id, Some(value.clone()), Some(Part::Row(ID)));
            append(&mut writer, topic.records.last().unwrap()).await.unwrap();
            world.lake.clock.advance(Duration::from_secs(200));
            assert_eq!(writer.defers_commit(), defers);
        }
        world.lake.clock.advance(Duration::from_secs(100));
        assert!(!writer.defers_commit());
    }
}

/// The columns and rows after these values of one key, each with its schema. A read has the second, unless that is `None`.
async fn copy_of(old: Option<Vec<u8>>, read: Option<Vec<u8>>, later: Vec<u8>) -> (String, Vec<Value>) {
    let world = World::new(1, UPSERT, None);
    let mut topic = Topic { has_keys: true, ..Topic::default() };
    let push = |topic: &mut Topic, value: Vec<u8>, headers: &[(&'static str, String)]| {
        topic.push(0, Some("k".to_owned()), None, headers);
        topic.records.last_mut().unwrap().value = Some(value.into());
    };
    if let Some(old) = old {
        push(&mut topic, old, &[]);
        let rows = usize::from(read.is_some());
        read.into_iter().for_each(|value| push(&mut topic, value, &[(PART_HEADER, Part::Row(ID).to_string())]));
        topic.end(rows);
    }
    push(&mut topic, later, &[]);
    world.commit_records(&topic.records).await;
    // A later commit removes the replaced columns.
    world.commit_records(&[]).await;
    (world.columns().await, values(&world).await)
}

/// The values of all rows. A file has its columns under the names that they had when it was written.
async fn values(world: &World) -> Vec<Value> {
    sorted_rows(world).await.iter().flat_map(|row| row.as_object().unwrap().values().cloned()).collect()
}

#[tokio::test(start_paused = true)]
async fn column_has_its_new_type_after_a_read_with_values_with_nulls_or_without_rows() {
    let mut types = typed_values();
    // This value is beyond its type, so it has a column for text.
    types.retain(|(.., shown)| shown != "25:00:00");
    types.iter_mut().for_each(|(kind, ..)| kind["optional"] = true.into());
    for (index, (new, value, _)) in types.iter().enumerate() {
        let wanted = copy_of(None, None, envelope(new, value)).await;
        for (turn, (old, earlier, _)) in (index..).zip(&types) {
            let read = [Some(value), Some(&Value::Null), None][turn % 3].map(|value| envelope(new, value));
            let found = copy_of(Some(envelope(old, earlier)), read, envelope(new, value)).await;
            assert_eq!(found, wanted, "{old} to {new}, read {}", turn % 3);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn values_of_another_connector_move_to_the_column_of_a_read() {
    let world = World::new(1, UPSERT, None);
    let mut topic = Topic { has_keys: true, ..Topic::default() };
    let other = [("__debezium.context.connectorLogicalName", "other".to_owned())];
    topic.push(0, Some("1".to_owned()), Some(json!({"op": "c", "source": {}, "after": {"id": 1, "v": 5}})), &other);
    topic.change(2, Some(json!("a")), Some(Part::Row(ID)));
    topic.end(1);
    world.commit_records(&topic.records).await;
    world.commit_records(&[]).await;
    assert_eq!(world.columns().await, "id: long, v: string");
    assert_eq!(values(&world).await, [json!(1), json!("5"), json!(2), json!("a")]);
}

#[tokio::test(start_paused = true)]
async fn new_key_is_no_difference_if_compaction_has_taken_all_rows_of_its_read() {
    for seed in seeds(16) {
        let mut world = World::new(seed, UPSERT, None);
        world.topic.tombstone_retention_ms = Some(86_400_000);
        let mut topic = Topic { has_keys: true, ..Topic::default() };
        let write = |topic: &mut Topic, id: i32, kind: &str, key: Value| {
            let key = String::from_utf8(envelope(&json!({"type": kind}), &key)).ok();
            topic.push(id % PARTITIONS, key, Some(json!({"id": id})), &[]);
        };
        (0..3).for_each(|id| write(&mut topic, id, "int32", json!(id)));
        topic.end(3);
        (3..6).for_each(|id| write(&mut topic, id, "bytes", json!(format!("AAA{id}"))));
        follow(&world, &topic, &[], &Random::seeded(seed)).await;
        assert_eq!((sorted_rows(&world).await.len(), world.progress().await.difference), (3, None), "seed {seed}");

        // A later change is still reported.
        write(&mut topic, 6, "boolean", json!(true));
        assert!(world.commit_despite_stop(&topic.records).await.is_some(), "seed {seed}");
        assert!(world.progress().await.difference.is_some(), "seed {seed}");
    }
}
