//! Tests of writers and maintenance over a simulated store, and of the whole service over a broker.
//!
//! Tables are read back with the `parquet` crate's own row reader, which shares no code with the writer.

mod bits;
mod choices;
mod formats;
mod histories;
mod identity;
mod json;
mod keys;
mod lag;
mod limits;
mod migrations;
mod neighbors;
mod reads;
mod renames;
mod repairs;
mod resets;
mod rewrites;
mod service;
mod signing;
mod stops;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bucket_client::Simulated;
use bytes::Bytes;
use iceberg::catalog::{BuiltIn, Catalog};
use iceberg::{Expiry, PartitionValue, Table, Warehouse};
use parquet::file::serialized_reader::SerializedFileReader;
use parquet::record::Field;
use parquet::record::reader::RowIter;
use runtime::{Clock, Random};
use serde_json::{Value, json};
use types::{TopicPartition, Uuid};
use vltava_client::{ConsumerRecord, TimestampType};

use crate::api::start_over;
use crate::error::{Error, Result};
use crate::lake::{Lake, Maintenance, TableState};
use crate::options::Options;
use crate::progress::Progress;
use crate::topics::{Log, Topic};
use crate::values::debezium::Placeholder;
use crate::writer::Writer;

const TOPIC: &str = "events";
const BUCKET: &str = "s3://bucket";
const START_MS: i64 = 1_800_000_000_000;
const ORPHAN_RETENTION_MS: i64 = 1_000_000;
const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// One table in a simulated store.
struct World {
    store: Simulated,
    lake: Arc<Lake>,
    topic: Topic,
}

impl World {
    fn new(seed: u64, keys: &[(&str, &str)], registry: Option<::formats::Decoder>) -> World {
        let (store, clock, random) =
            (Simulated::new(seed, tokio::time::sleep), Clock::manual(START_MS), Random::seeded(seed));
        let (client, state_dir) = (store.store(), std::env::temp_dir());
        let reserved = vec![format!("{BUCKET}/vltava")];
        let warehouse = Warehouse::new(
            move |_| Ok(client.clone()),
            None,
            reserved,
            state_dir.clone(),
            clock.clone(),
            random.clone(),
        );
        let maintenance = Maintenance {
            is_enabled: true,
            interval: Duration::from_secs(1),
            min_files: 3,
            target_bytes: 1 << 30,
            expiry: Expiry { retention_ms: ORPHAN_RETENTION_MS, max_count: 4 },
            orphan_retention_ms: ORPHAN_RETENTION_MS,
        };
        let root = warehouse.files(&format!("{BUCKET}/root")).ok();
        let catalog = Catalog::BuiltIn(BuiltIn::new(Arc::new(warehouse), format!("{BUCKET}/tables")).unwrap());
        let lake = Lake {
            catalog,
            root,
            registry,
            maintenance,
            placeholder: Placeholder::new(PLACEHOLDER),
            state_dir,
            clock,
            random,
        };
        let topic = Topic {
            name: TOPIC.to_owned(),
            id: Uuid::from_bytes([7; 16]),
            former_ids: Vec::new(),
            is_enabled: true,
            is_matched: false,
            is_turned_off: false,
            has_service_name: false,
            options: options(keys),
            tombstone_retention_ms: None,
            watched_ms: START_MS,
            logs: vec![Some(Log { start: 0, end: 1 << 40, leader_epoch: None }); 3],
            high_watermarks: Vec::new(),
            log_failure: None,
            described_ms: START_MS,
        };
        World { store, lake: Arc::new(lake), topic }
    }

    fn process(&self) -> Arc<TableState> {
        Arc::new(TableState::new(&self.lake))
    }

    async fn open(&self, state: &Arc<TableState>) -> Result<Writer> {
        Writer::open(self.lake.clone(), state.clone(), Arc::new(self.topic.clone())).await
    }

    /// Commits these values as the next records of partition 0.
    async fn commit_values(&self, values: impl IntoIterator<Item = impl Into<Vec<u8>>>) {
        let mut writer = self.open(&self.process()).await.unwrap();
        for value in values {
            let record = record(0, writer.progress.positions[0].0, None, Some(value.into()));
            append(&mut writer, &record).await.unwrap();
        }
        writer.commit().await.unwrap();
    }

    /// Rebuilds the table from these values, which are the whole log of partition 0.
    async fn rebuild(&self, values: &[Vec<u8>]) {
        self.rebuild_from(&records_of(values)).await;
    }

    /// The same with the records of all partitions, the oldest first.
    async fn rebuild_from(&self, log: &[ConsumerRecord]) {
        let mut topic = self.topic.clone();
        for record in log {
            let end = record.offset + 1;
            topic.logs[record.partition.partition as usize] = Some(Log { start: 0, end, leader_epoch: None });
        }
        let newest: Vec<ConsumerRecord> = log.iter().rev().cloned().collect();

        let table = self.table().await.unwrap();
        let progress = Progress::of(&table).unwrap().unwrap().rebuilding(&topic, START_MS);
        start_over(&self.lake, &table, &topic, progress, &newest).await.unwrap();
        assert_eq!(self.rows().await, []);
        self.commit_records(log).await;
    }

    async fn commit_records(&self, records: &[ConsumerRecord]) {
        let mut writer = self.open(&self.process()).await.unwrap();
        for record in records {
            append(&mut writer, record).await.unwrap();
        }
        writer.commit().await.unwrap();
    }

    /// Commits those of the records that the table has not read.
    async fn try_commit(&self, records: &[ConsumerRecord]) -> Result<()> {
        let mut writer = self.open(&self.process()).await?;
        for record in records {
            if record.offset >= writer.progress.positions[record.partition.partition as usize].0 {
                append(&mut writer, record).await?;
            }
        }
        writer.commit().await
    }

    /// Commits the records, after a `resume` if the table stops. Returns the cause of that stop.
    async fn commit_despite_stop(&self, records: &[ConsumerRecord]) -> Option<String> {
        let cause = match self.try_commit(records).await {
            Ok(()) => return None,
            Err(Error::Stopped(cause)) => cause,
            Err(error) => panic!("{error}"),
        };
        self.resume().await;
        self.try_commit(records).await.unwrap();
        Some(cause)
    }

    async fn resume(&self) {
        let resumed = self.progress().await.resumed(&self.topic, START_MS);
        let resumed = Progress { commit: self.lake.new_commit_id(), ..resumed };
        self.lake.commit(&self.table().await.unwrap(), iceberg::Change::default(), Some(&resumed)).await.unwrap();
    }

    async fn progress(&self) -> Progress {
        Progress::of(&self.table().await.unwrap()).unwrap().unwrap()
    }

    async fn table(&self) -> Option<Table> {
        self.lake.catalog.load(&self.topic.table_name()).await.unwrap()
    }

    /// The live rows of a table, by partition and offset. Nulls are left out.
    async fn rows_of(&self, table: &Table) -> BTreeMap<(i64, i64), Value> {
        let (live, objects) = (table.live_files(0).await.unwrap(), self.store.objects());
        let read = |path: &str| file_rows(objects[&path[BUCKET.len() + 1..]].clone());
        let mut rows = BTreeMap::new();
        for data in &live.data {
            let deletes: Vec<Value> = live.all_deletes_of(data).flat_map(|it| read(&it.file.path)).collect();
            let all = read(&data.file.path);
            assert_eq!(all.len() as i64, data.file.rows);
            for (position, row) in all.into_iter().enumerate() {
                if !deletes.contains(&json!({"file_path": data.file.path, "pos": position})) {
                    let place = ["partition", "offset"].map(|name| row["_kafka"][name].as_i64().unwrap());
                    if table.metadata.spec().unwrap().fields.first().is_some_and(|it| it.name == "_kafka_day") {
                        let day = row["_kafka"]["timestamp"].as_i64().map(|micros| micros / 86_400_000_000);
                        assert_eq!(
                            data.file.partition.values[0],
                            day.map_or(PartitionValue::Null, PartitionValue::Long)
                        );
                    }
                    assert!(rows.insert(place.into(), row).is_none(), "{place:?} has two rows");
                }
            }
        }
        let count = |name| table.metadata.snapshot().map_or(0, |snapshot| snapshot.count(name).unwrap());
        assert_eq!(count("total-records") - count("total-position-deletes"), rows.len() as i64);
        rows
    }

    /// Each row's data columns, and its error.
    async fn rows(&self) -> Vec<(Value, Option<String>)> {
        let rows = self.rows_of(&self.table().await.unwrap()).await.into_values();
        rows.map(split).map(|(data, kafka)| (data, kafka["error"].as_str().map(str::to_owned))).collect()
    }

    /// The names and types of the data columns.
    async fn columns(&self) -> String {
        let schema = self.table().await.unwrap().metadata.schema().unwrap();
        schema.root().type_name()["struct<".len()..].split(", _kafka:").next().unwrap().to_owned()
    }
}

fn options(keys: &[(&str, &str)]) -> Options {
    Options::new(&keys.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect())
}

/// The data columns and `_kafka`.
fn split(mut row: Value) -> (Value, Value) {
    let kafka = row.as_object_mut().unwrap().remove("_kafka").unwrap();
    (row, kafka)
}

fn record(partition: i32, offset: i64, key: Option<String>, value: Option<Vec<u8>>) -> ConsumerRecord {
    ConsumerRecord {
        partition: TopicPartition::new(TOPIC, partition),
        offset,
        timestamp_ms: START_MS + offset / 20 * 86_400_000,
        timestamp_type: TimestampType::CreateTime,
        leader_epoch: Some(0),
        key: key.map(Bytes::from),
        value: value.map(Bytes::from),
        headers: Vec::new(),
    }
}

/// The values as the whole log of partition 0.
fn records_of(values: &[Vec<u8>]) -> Vec<ConsumerRecord> {
    (0..).zip(values).map(|(offset, value)| record(0, offset, None, Some(value.clone()))).collect()
}

async fn append(writer: &mut Writer, record: &ConsumerRecord) -> Result<()> {
    while let Err(need) = writer.append(record) {
        writer.provide(need).await?;
    }
    Ok(())
}

fn file_rows(file: Bytes) -> Vec<Value> {
    let rows = RowIter::from_file_into(Box::new(SerializedFileReader::new(file).unwrap()));
    rows.map(|row| to_json(&Field::Group(row.unwrap()))).collect()
}

/// Bytes become text, decimals their digits, and times their numbers.
fn to_json(field: &Field) -> Value {
    match field {
        Field::Null => Value::Null,
        Field::Bool(flag) => json!(flag),
        Field::Int(number) | Field::Date(number) => json!(number),
        Field::Long(number) | Field::TimestampMicros(number) | Field::TimeMicros(number) => json!(number),
        Field::Float(number) => json!(number),
        Field::Double(number) => json!(number),
        Field::Str(text) => json!(text),
        Field::Bytes(bytes) => json!(String::from_utf8_lossy(bytes.data())),
        Field::Decimal(decimal) => {
            let mut text = Vec::new();
            data::decimal::write_plain(decimal.data(), decimal.scale(), &mut text);
            json!(String::from_utf8(text).unwrap())
        }
        Field::Group(row) => {
            let fields = row.get_column_iter().filter(|(_, field)| **field != Field::Null);
            Value::Object(fields.map(|(name, field)| (name.clone(), to_json(field))).collect())
        }
        Field::ListInternal(list) => list.elements().iter().map(to_json).collect(),
        Field::MapInternal(map) => {
            map.entries().iter().map(|(key, value)| json!([to_json(key), to_json(value)])).collect()
        }
        other => panic!("no table has {other:?}"),
    }
}

/// More with `./test --long`.
#[expect(clippy::disallowed_methods, reason = "the test's own setting")]
fn seeds(short: u64) -> std::ops::Range<u64> {
    0..if std::env::var("VLTAVA_SHORT").is_ok_and(|value| value == "true") { short } else { 5 * short }
}
