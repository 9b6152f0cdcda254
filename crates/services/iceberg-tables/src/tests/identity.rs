//! With column ids, a table equals its source under any sequence of renames, drops and additions.

use std::collections::BTreeMap;

use iceberg::metadata::Update;
use parquet::file::reader::{FileReader, SerializedFileReader};
use runtime::Random;
use serde_json::{Map, Value, json};
use vltava_client::{ConsumerRecord, Header};

use super::neighbors::update;
use super::renames::with_schema;
use super::{BUCKET, START_MS, World, append, file_rows, record, seeds};
use crate::error::Error;
use crate::progress::Progress;
use crate::rows::Renames;
use crate::topics::Log;

const NAMES: [&str; 5] = ["id", "a", "b", "c", "d"];

/// A source table, and its connector. The first column is the key.
#[derive(Default)]
struct Source {
    columns: Vec<&'static str>,
    rows: BTreeMap<u64, Vec<Value>>,
    lineage: i64,
    version: i64,
    ids: BTreeMap<&'static str, (&'static str, i64)>,
    /// The time of the last migration that the connector has missed.
    doubt: Option<usize>,
    log: Vec<ConsumerRecord>,
}

impl Source {
    fn new() -> Source {
        Source { columns: NAMES[..3].to_vec(), ..Source::default() }
    }

    /// Each change has a column's position, and its new name unless it is dropped.
    fn alter(&mut self, changes: &[(usize, Option<&'static str>)]) {
        self.version += 1;
        let before = (self.columns.clone(), self.ids.clone());
        for old in changes.iter().map(|(position, _)| before.0[*position]) {
            self.ids.insert(old, (old, self.version));
        }
        for (position, new) in changes.iter().copied() {
            let old = before.0[position];
            if let Some(new) = new {
                self.ids.insert(new, before.1.get(old).copied().unwrap_or((old, 0)));
                self.columns[position] = new;
            } else {
                self.columns.remove(position);
                self.rows.values_mut().for_each(|row| _ = row.remove(position));
            }
        }
    }

    fn add(&mut self, name: &'static str) {
        self.columns.push(name);
        self.rows.values_mut().for_each(|row| row.push(Value::Null));
    }

    fn object(&self, row: &[Value]) -> Map<String, Value> {
        self.columns.iter().map(|name| (*name).to_owned()).zip(row.iter().cloned()).collect()
    }

    fn write(&mut self, key: u64, is_delete: bool) {
        let time = self.log.len() as i64;
        let values = (1..self.columns.len()).map(|position| json!(format!("{time}.{position}")));
        let row = Vec::from_iter([json!(key.to_string())].into_iter().chain(values));
        let operation = if is_delete { "d" } else { "u" };
        let value = json!({"op": operation, "source": {"ts_ms": START_MS + time}, "after": self.object(&row)});
        self.rows.insert(key, row);
        self.rows.retain(|other, _| !is_delete || *other != key);

        // A renamed key goes to another partition.
        let partition = (key + u64::from(self.columns[0].as_bytes()[0])) % 2;
        let key = json!({self.columns[0]: key.to_string()}).to_string();
        let mut record = record(partition as i32, time, Some(key), Some(value.to_string().into()));
        record.timestamp_ms = START_MS + time;
        if self.version > 0 || self.doubt.is_some() {
            let ids = BTreeMap::from_iter(self.ids.iter().filter(|(name, _)| self.columns.contains(name)));
            let mut header = json!({"lineage": self.lineage, "version": self.version, "ids": ids});
            if let Some(time) = self.doubt {
                header["doubt"] = json!({"time_us": time, "connector": "shop", "table": "public.my items"});
            }
            let header = header.to_string();
            record.headers.push(Header { key: "__vltava.column.ids".into(), value: Some(header.into()) });
        }
        self.log.push(record);
    }

    fn migrate(&mut self, random: &Random) {
        let below = |count: usize| random.next_u64() as usize % count;
        let free = Vec::from_iter(NAMES.into_iter().filter(|name| !self.columns.contains(name)));
        let first = below(self.columns.len());
        let second = below(self.columns.len());
        match below(4) {
            0 if first != second => {
                self.alter(&[(first, Some(self.columns[second])), (second, Some(self.columns[first]))])
            }
            1 if !free.is_empty() => self.alter(&[(first, Some(free[below(free.len())]))]),
            2 if first > 0 => self.alter(&[(first, None)]),
            _ if !free.is_empty() => self.add(free[below(free.len())]),
            _ => {}
        }
    }

    /// Reverses the names of all columns but the key. The connector knows only that its ids may be wrong.
    fn migrate_unproven(&mut self) {
        self.columns[1..].reverse();
        self.doubt = Some(self.log.len());
    }

    /// Writes all rows again, as a snapshot does.
    fn snapshot(&mut self) {
        for key in Vec::from_iter(self.rows.keys().copied()) {
            self.write(key, false);
        }
    }

    async fn check(&self, world: &World, context: &str) {
        let text = |mut row: Map<String, Value>| {
            row.retain(|name, value| self.columns.contains(&name.as_str()) && !value.is_null());
            row.sort_keys();
            Value::Object(row).to_string()
        };
        let mut expected = Vec::from_iter(self.rows.values().map(|row| text(self.object(row))));
        let mut found = Vec::new();
        for row in rows_by_id(world).await {
            found.push(text(row));
        }
        expected.sort();
        found.sort();
        assert_eq!(found, expected, "{context}");
        assert_eq!(world.progress().await.difference, None, "{context}");
    }
}

/// The live rows under the table's present names. An engine finds a file's columns by their field ids.
async fn rows_by_id(world: &World) -> Vec<Map<String, Value>> {
    let table = world.table().await.unwrap();
    let schema = table.metadata.schema().unwrap();
    let live = table.live_files(0).await.unwrap();

    let mut rows = Vec::new();
    for data in &live.data {
        let file = world.store.objects()[&data.file.path[BUCKET.len() + 1..]].clone();
        let reader = SerializedFileReader::new(file.clone()).unwrap();
        let present = |name: &str| {
            let stored = reader.metadata().file_metadata().schema().get_fields().iter().find(|it| it.name() == name);
            Some(schema.root().find(stored?.get_basic_info().id())?.name.clone())
        };
        let deleted = live.deleted_positions(&table.files, data).await.unwrap();
        for (_, row) in (0..).zip(file_rows(file)).filter(|(position, _)| !deleted.contains(position)) {
            assert_eq!(row["_kafka"].get("error"), None);
            let fields = row.as_object().unwrap().iter();
            rows.push(fields.map(|(name, value)| (present(name).unwrap(), value.clone())).collect());
        }
    }
    rows
}

#[tokio::test(start_paused = true)]
async fn table_equals_its_source_under_random_migrations() {
    for seed in seeds(12) {
        let random = Random::seeded(seed);
        let mut source = Source::new();
        for key in 0..25 {
            for _ in 0..random.next_u64() % 3 {
                source.migrate(&random);
            }
            source.write(if key % 2 == 0 { key } else { random.next_u64() % 25 }, false);
        }
        // The last event shows all present names.
        source.write(0, false);
        let log = if seed % 2 == 0 { source.log.clone() } else { source.log.iter().map(with_schema).collect() };

        // One partition can be far behind the other.
        let mut read = log.clone();
        read.sort_by_key(|it| it.offset + i64::from(it.partition.partition) * (seed % 3 * 12) as i64);
        let world = World::new(seed, &[], None);
        for records in read.chunks(5) {
            world.commit_records(records).await;
        }
        source.check(&world, &format!("seed {seed}")).await;

        world.rebuild_from(&log).await;
        source.check(&world, &format!("seed {seed}, rebuilt")).await;
    }
}

/// Renames columns at once, as another engine.
async fn rename_by_hand(world: &World, names: &[(&str, &str)]) {
    let metadata = world.table().await.unwrap().metadata;
    let mut columns = metadata.schema().unwrap().root().children.clone();
    for column in &mut columns {
        if let Some((_, new)) = names.iter().find(|(old, _)| *old == column.name) {
            column.name = (*new).to_owned();
        }
    }
    let schema = iceberg::Schema::new(columns).to_json(metadata.next_schema_id());
    update(world, [Update::AddSchema { schema, last_column_id: None }, Update::SetCurrentSchema { schema_id: -1 }])
        .await;
}

/// Appends records until the table stops, and returns the cause.
async fn stop_within(world: &World, records: &[ConsumerRecord]) -> String {
    let mut writer = world.open(&world.process()).await.unwrap();
    for record in records {
        match append(&mut writer, record).await {
            Err(Error::Stopped(cause)) => return cause,
            other => other.unwrap(),
        }
    }
    panic!("the table has not stopped")
}

/// Does what `vltava tables empty` does at the end of this log.
async fn empty(world: &World, log: &[ConsumerRecord]) {
    let mut topic = world.topic.clone();
    for record in log {
        let end = record.offset + 1;
        topic.logs[record.partition.partition as usize] = Some(Log { start: 0, end, leader_epoch: None });
    }
    let table = world.table().await.unwrap();
    super::start_over(&world.lake, &table, &topic, Progress::emptied(&topic, START_MS), &[]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn table_equals_its_source_or_stops_under_unproven_migrations_and_swaps_by_hand() {
    for seed in seeds(8) {
        let random = Random::seeded(seed);
        let world = World::new(seed, &[], None);
        let mut source = Source::new();
        (0..3).for_each(|key| source.write(key, false));
        world.commit_records(&source.log).await;

        for round in 0..8 {
            let mut read = source.log.len();
            match (random.next_u64() % 4, &source.columns.clone()[..]) {
                (0, _) => {
                    source.migrate_unproven();
                    source.write(3, false);
                    let cause = stop_within(&world, &source.log[read..]).await;
                    let snapshot = "`vltava connect snapshot shop 'public.my items'`";
                    assert!(cause.contains("`vltava tables empty events`") && cause.contains(snapshot), "{cause}");
                    assert_eq!(world.progress().await.obstacle(&world.topic), Some(cause));

                    empty(&world, &source.log).await;
                    read = source.log.len();
                    source.snapshot();
                }
                (1, &[_, first, second, ..]) => {
                    rename_by_hand(&world, &[(first, second), (second, first)]).await;
                    // The table may still have to read an event from before the swap.
                    if round % 2 == 0 {
                        source.write(1, false);
                    }
                    source.alter(&[(1, Some(second)), (2, Some(first))]);
                }
                _ => source.migrate(&random),
            }

            source.write(round % 3, false);
            for record in source.log[read..].chunks(1) {
                world.commit_records(record).await;
            }
            source.check(&world, &format!("seed {seed}, round {round}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unproven_migration_stops_a_new_table_until_it_is_resumed() {
    let mut source = Source::new();
    source.migrate_unproven();
    source.write(1, false);
    let world = World::new(1, &[], None);
    stop_within(&world, &source.log).await;
    assert!(matches!(world.open(&world.process()).await, Err(Error::Stopped(_))));

    let resumed = world.progress().await.resumed(&world.topic, START_MS);
    let resumed = Progress { commit: world.lake.new_commit_id(), ..resumed };
    world.lake.commit(&world.table().await.unwrap(), iceberg::Change::default(), Some(&resumed)).await.unwrap();
    world.commit_records(&source.log).await;
    source.check(&world, "").await;
}

#[tokio::test(start_paused = true)]
async fn new_table_of_a_renamed_source_table_does_not_stop() {
    let mut source = Source::new();
    source.write(1, false);
    let doubt = json!({"time_us": 1, "connector": "shop", "table": "shop.items", "is_replacement": true});
    let header = json!({"lineage": 1, "version": 0, "ids": {}, "doubt": doubt}).to_string();
    source.log[0].headers.push(Header { key: "__vltava.column.ids".into(), value: Some(header.into()) });

    let world = World::new(1, &[], None);
    world.commit_records(&source.log).await;
    source.check(&world, "").await;
}

#[tokio::test(start_paused = true)]
async fn names_that_an_engine_has_passed_on_keep_their_columns_also_after_an_upgrade() {
    for (new, is_upgraded) in [("a", false), ("a", true), ("c", false), ("c", true)] {
        let mut source = Source::new();
        source.write(1, false);
        let world = World::new(1, &[], None);
        world.commit_records(&source.log).await;
        if is_upgraded {
            let earlier = Progress { renames: Renames::default(), ..world.progress().await };
            world.lake.commit(&world.table().await.unwrap(), iceberg::Change::default(), Some(&earlier)).await.unwrap();
        }

        rename_by_hand(&world, &[("a", "b"), ("b", new)]).await;
        source.alter(&[(1, Some("b")), (2, Some(new))]);
        source.write(2, false);
        world.commit_records(&source.log[1..]).await;
        source.check(&world, &format!("{new} {is_upgraded}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn renamed_key_updates_and_deletes_the_earlier_rows() {
    let mut source = Source::new();
    (1..4).for_each(|key| source.write(key, false));
    source.alter(&[(0, Some("c"))]);
    source.write(1, true);
    source.write(2, false);

    let mut world = World::new(1, &[], None);
    world.commit_records(&source.log).await;
    source.check(&world, "").await;

    // Compaction would keep the first record of key 1.
    world.topic.tombstone_retention_ms = Some(1);
    assert!(world.progress().await.edits(&world.topic).is_some());
}

#[tokio::test(start_paused = true)]
async fn event_without_ids_is_a_repeated_old_one_or_from_a_connector_that_has_lost_its_offset() {
    let mut source = Source::new();
    let swap = |source: &mut Source| source.alter(&[(1, Some(source.columns[2])), (2, Some(source.columns[1]))]);
    source.write(1, false);
    swap(&mut source);
    source.write(2, false);
    source.log.push(ConsumerRecord { offset: 2, timestamp_ms: START_MS + 2, ..source.log[0].clone() });

    source = Source { lineage: 1, version: 0, ids: BTreeMap::new(), ..source };
    source.write(3, false);
    swap(&mut source);
    source.write(4, false);

    for log in [source.log.clone(), source.log.iter().map(with_schema).collect()] {
        let world = World::new(1, &[], None);
        for record in log.chunks(1) {
            world.commit_records(record).await;
        }
        source.check(&world, "").await;
        world.rebuild_from(&log).await;
        source.check(&world, "rebuilt").await;
    }
}

#[tokio::test(start_paused = true)]
async fn ids_continue_the_renames_of_the_earlier_header() {
    let mut source = Source::new();
    source.write(1, false);
    source.columns[1] = "c";
    source.write(2, false);
    source.log[1].headers.push(Header { key: "__vltava.former.names".into(), value: Some(r#"{"c":["a"]}"#.into()) });
    source.alter(&[(1, Some("b")), (2, Some("c"))]);
    source.write(3, false);

    let world = World::new(1, &[], None);
    world.commit_records(&source.log).await;
    source.check(&world, "").await;
    world.rebuild_from(&source.log).await;
    source.check(&world, "rebuilt").await;
}

#[tokio::test(start_paused = true)]
async fn rename_that_an_engine_has_repeated_keeps_the_column() {
    let mut source = Source::new();
    source.write(1, false);
    let world = World::new(1, &[], None);
    world.commit_records(&source.log).await;

    rename_by_hand(&world, &[("a", "c")]).await;
    source.alter(&[(1, Some("c"))]);
    source.write(2, false);
    world.commit_records(&source.log[1..]).await;
    source.check(&world, "").await;
}

#[tokio::test(start_paused = true)]
async fn former_name_is_free_for_a_connector_that_has_forgotten_the_rename() {
    // The connector's next event has no header, or that of a new lineage.
    for version in [0, 2] {
        let mut source = Source::new();
        source.write(1, false);
        source.alter(&[(1, Some("c"))]);
        source.write(2, false);

        source.alter(&[(1, None)]);
        source.add("a");
        source = Source { lineage: 1, version, ids: BTreeMap::new(), ..source };
        source.write(3, false);

        let world = World::new(1, &[], None);
        world.commit_records(&source.log).await;
        source.check(&world, &format!("version {version}")).await;
    }
}
