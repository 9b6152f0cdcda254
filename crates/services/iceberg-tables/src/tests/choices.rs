//! What users choose: types, names, partitions and tables of their own. And the remedies that make those choices for them.

use conditions::Active;
use iceberg::metadata::NewTable;
use iceberg::{Field, Kind, PartitionValue, Schema};
use runtime::Random;
use serde_json::{Value, json};

use super::{PLACEHOLDER, START_MS, TOPIC, World, append, options, record, seeds};
use crate::maintenance::merge_and_trim;
use crate::progress::Progress;
use crate::service_topics::{has_state, has_usual_name};
use crate::writer::Need;

#[tokio::test(start_paused = true)]
async fn declared_columns_take_each_value_that_they_can_hold() {
    let columns = "price decimal(10, 2), at timestamptz, local timestamp, day date, address.zip string, any string";
    let world = World::new(1, &[("columns", columns)], None);
    let first =
        json!({"price": 10, "at": "1970-01-01T01:00:01+01:00", "local": "1970-01-01 00:00:02", "day": "1970-01-03"});
    let second =
        json!({"price": "1.50", "at": "1970-01-01T00:00:00.000001999Z", "address": {"zip": 602}, "any": {"a": [1]}});
    world.commit_values([first, second, json!({"price": 1.234})].map(|it| it.to_string())).await;

    let rows = world.rows().await;
    assert_eq!(rows[0], (json!({"price": "10.00", "at": 1_000_000, "local": 2_000_000, "day": 2}), None));
    assert_eq!(rows[1], (json!({"price": "1.50", "at": 1, "address": {"zip": "602"}, "any": r#"{"a":[1]}"#}), None));
    assert!(rows[2].1.as_ref().is_some_and(|error| error.starts_with("price (decimal(10, 2))")), "{rows:?}");
}

#[tokio::test(start_paused = true)]
async fn table_that_was_created_in_advance_keeps_its_types_also_in_a_rebuild() {
    let world = World::new(1, &[("name", "raw_{topic}")], None);
    let id = Field { id: 1, is_required: true, ..Field::new("id", Kind::Int) };
    let schema = Schema::new(vec![id, Field { id: 2, ..Field::new("price", Kind::Double) }]).to_json(0);
    let spec = json!({"fields": [{"source-id": 1, "name": "id_bucket", "transform": "bucket[4]"}]});
    let new: NewTable =
        serde_json::from_value(json!({"name": "raw_events", "schema": schema, "partition-spec": spec})).unwrap();
    world.lake.catalog.create(new).await.unwrap();
    // It waits for a record, which decides the mode.
    world.open(&world.process()).await.unwrap().commit().await.unwrap();

    let log = [r#"{"id":1,"price":10}"#, r#"{"more":true}"#].map(Vec::from);
    let expected = [(json!({"id": 1, "price": 10.0}), None), (json!({"more": true}), None)];
    world.commit_values(log.clone()).await;
    assert_eq!(world.rows().await, expected);
    world.rebuild(&log).await;
    assert_eq!(world.rows().await, expected);
    assert!(!world.lake.catalog.exists(TOPIC).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn partition_column_needs_a_type() {
    let mut world = World::new(1, &[("partition.by", "day(at)")], None);
    for value in ["{}", r#"{"at":"1970-01-02T00:00:00Z"}"#] {
        let mut writer = world.open(&world.process()).await.unwrap();
        let error = append(&mut writer, &record(0, 0, None, Some(value.into()))).await.unwrap_err().to_string();
        assert!(error.contains("declare the column's type in `vltava.table.columns`"), "{error}");
    }

    world.topic.options = options(&[("partition.by", "day(at)"), ("columns", "at timestamptz")]);
    world.commit_values([r#"{"at":"1970-01-02T00:00:00Z"}"#]).await;
    let live = world.table().await.unwrap().live_files(0).await.unwrap();
    assert_eq!(live.data[0].file.partition.values, [PartitionValue::Long(1)]);
}

#[tokio::test(start_paused = true)]
async fn upserts_move_rows_between_partitions_and_each_file_has_only_its_own() {
    for seed in seeds(2) {
        let (world, random) = (World::new(seed, &[("partition.by", "identity(region)")], None), Random::seeded(!seed));
        let pick = |count: u64| random.next_u64() % count;
        let mut source = std::collections::BTreeMap::new();
        let mut writer = world.open(&world.process()).await.unwrap();
        for offset in 0..150 {
            let id = pick(20);
            let row = json!({"id": id, "region": format!("r{}", pick(4)), "text": offset.to_string()});
            let mut after = row.clone();
            let stored: &mut Value = source.entry(id).or_insert_with(|| row.clone());
            if *stored != row && pick(2) == 0 {
                after["text"] = PLACEHOLDER.into();
                stored["region"] = row["region"].clone();
            } else {
                *stored = row;
            }
            let event = json!({"op": "u", "source": {}, "after": after}).to_string();
            append(&mut writer, &record(0, offset, Some(id.to_string()), Some(event.into()))).await.unwrap();
            if let step @ 0..2 = pick(20) {
                writer.provide([Need::Flush, Need::Commit][step as usize]).await.unwrap();
            }
        }
        writer.commit().await.unwrap();
        merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();

        let mut rows: Vec<Value> = world.rows().await.into_iter().map(|(row, _)| row).collect();
        rows.sort_by_key(|row| row["id"].as_u64());
        assert_eq!(rows, Vec::from_iter(source.into_values()), "seed {seed}");
        for data in world.table().await.unwrap().live_files(0).await.unwrap().data {
            let (_, file) = world.store.objects().into_iter().find(|(name, _)| data.file.path.ends_with(name)).unwrap();
            for row in super::file_rows(file) {
                let region = PartitionValue::Bytes(row["region"].as_str().unwrap().as_bytes().into());
                assert_eq!(data.file.partition.values, [region]);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn scattered_timestamps_give_one_file_for_each_day() {
    let world = World::new(1, &[], None);
    let mut writer = world.open(&world.process()).await.unwrap();
    for offset in 0..600 {
        let mut record = record(0, offset, None, Some("{}".into()));
        record.timestamp_ms = START_MS - offset % 100 * 86_400_000;
        append(&mut writer, &record).await.unwrap();
    }
    writer.commit().await.unwrap();
    assert_eq!(world.table().await.unwrap().live_files(0).await.unwrap().data.len(), 100);
}

async fn conditions(world: &World) -> Vec<Active> {
    let progress = Progress::of(&world.table().await.unwrap()).unwrap().unwrap();
    progress.errors.iter().map(|report| report.condition(&world.topic).describe("", None, 0)).collect()
}

#[tokio::test(start_paused = true)]
async fn declaration_in_a_remedy_ends_the_errors() {
    let texts = vec![json!({"a": {"n": "n/a"}}); 10];
    let members = |n: i32| serde_json::Map::from_iter((0..100).map(|it| (format!("user{n}-{it}"), json!(1))));
    let map_keys = (0..11).map(|n| json!({"id": n, "scores": members(n)}));
    let in_list = |wrap: fn(Value) -> Value| Vec::from_iter((0..11).map(|n| json!({"l": [wrap(members(n).into())]})));
    let prices = vec![json!({"l": [{"n": "n/a"}]}); 10];
    for (log, before, name, declared) in [
        (in_list(|map| json!({"a": 1, "m": map})), "id int", "table-full", "id int, l.m map<string, long>"),
        (in_list(|map| map), "id int", "table-full", "id int, l list<map<string, long>>"),
        (prices, "id int, l.n long", "table-column-errors", "id int, l.n string"),
        (vec![json!({"id": 0.5}); 10], "id int", "table-column-errors", "id double"),
        (texts, "id int, a.n long", "table-column-errors", "id int, a.n string"),
        (Vec::from_iter(map_keys), "id int", "table-full", "id int, scores map<string, long>"),
    ] {
        let mut world = World::new(1, &[("columns", before)], None);
        let log: Vec<Vec<u8>> = log.iter().map(|value| value.to_string().into()).collect();
        world.commit_values(log.clone()).await;
        let [condition] = &conditions(&world).await[..] else { panic!("{name} is not the only condition") };
        assert_eq!(condition.name, name);
        assert!(
            condition.command.ends_with(&format!("--set 'vltava.table.columns={declared}'")),
            "{}",
            condition.command
        );

        world.topic.options = options(&[("columns", declared)]);
        world.rebuild(&log).await;
        assert!(world.rows().await.iter().all(|(_, error)| error.is_none()));
        assert_eq!(conditions(&world).await.len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn errors_are_reported_only_while_they_keep_coming() {
    let world = World::new(1, &[("partition.by", "none"), ("columns", "n long")], None);
    let rare = (0..1500).map(|n| if n % 120 == 1 { r#"{"n":"n/a"}"# } else { r#"{"n":1}"# });
    world.commit_values(rare).await;
    assert_eq!(conditions(&world).await.len(), 0);

    // Each commit has a new writer.
    for (values, names) in [(vec!["{"; 10], 1), (vec!["{}"; 10], 1), (vec!["{}"; 100], 0)] {
        world.commit_values(values).await;
        assert_eq!(
            Vec::from_iter(conditions(&world).await.into_iter().map(|it| it.name)),
            vec!["table-record-errors"; names]
        );
    }
}

#[test]
fn topics_of_services_are_known_by_their_names_or_their_records() {
    for name in
        ["connect-configs", "docker-connect-status", "mm2-offsets.a.internal", "_schemas", "__remote_log_metadata"]
    {
        assert!(has_usual_name(name, true), "{name}");
    }
    for (name, is_compacted) in
        [("connect-status", false), ("connect-events", true), ("schemas", true), ("_orders", true)]
    {
        assert!(!has_usual_name(name, is_compacted), "{name}");
    }
    let with = |key: &str, value: &str| has_state(&record(0, 0, Some(key.into()), Some(value.into())));
    assert!(with("connector-hook", r#"{"properties":{"password":"x"}}"#));
    assert!(!with("connector-7", r#"{"pins":4}"#));
}
