//! One rule under faults: each version of a table equals the records below its offsets, or their last values by key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bucket_client::Faults;
use iceberg::Change;
use runtime::Random;
use serde_json::{Value, json};
use types::Uuid;
use vltava_client::ConsumerRecord;

use super::{ORPHAN_RETENTION_MS, PLACEHOLDER, START_MS, TOPIC, World, append, record, seeds, split};
use crate::error::{Error, Result};
use crate::lake::TableState;
use crate::maintenance::{merge_and_trim, sweep};
use crate::options::Mode;
use crate::progress::{Position, Progress};
use crate::topics::Log;
use crate::writer::{Need, Writer};

const RECORDS: i64 = 45;
const STEPS: usize = 24;
/// In the model: a row whose error says that a value is unknown.
const UNKNOWN: &str = "unknown";

/// The records of each partition. Later ones have further fields.
fn generate(random: &Random, mode: Mode) -> Vec<Vec<ConsumerRecord>> {
    let pick = |count: u64| random.next_u64() % count;
    let generate = |partition: i32, offset: i64| {
        let mut row = json!({"n": offset, "text": format!("{partition}-{offset}"), "list": [{"a": offset}, null]});
        row[format!("f{}", pick(1 + offset as u64 / 15))] = json!(pick(2) == 0);
        row["list"][0][format!("b{}", offset / 30)] = json!(["x"]);
        let envelope = |op: &str, after: Value| Some(json!({"op": op, "source": {}, "after": after}));
        let value = match (mode, pick(40)) {
            (Mode::Append | Mode::UpsertByPartition, 0..6) | (Mode::Changes, 0..2) => None,
            (Mode::Append | Mode::UpsertByPartition, _) => Some(row),
            (Mode::Changes, 2..6) => envelope("d", Value::Null),
            (Mode::Changes, 6) => envelope("t", Value::Null),
            (Mode::Changes, 7..20) => {
                row["text"] = PLACEHOLDER.into();
                envelope("u", row)
            }
            _ => envelope("c", row),
        };
        // A compacted topic can have a key in several partitions.
        let key = if mode == Mode::Changes { format!("{partition}/{}", pick(8)) } else { pick(12).to_string() };
        record(partition, offset, Some(key), value.map(|value| value.to_string().into_bytes()))
    };
    (0..3).map(|partition| (0..RECORDS).map(|offset| generate(partition, offset)).collect()).collect()
}

fn expected(logs: &[Vec<ConsumerRecord>], mode: Mode, positions: &[Position]) -> BTreeMap<(i64, i64), Value> {
    let mut all = BTreeMap::new();
    for (partition, (log, position)) in logs.iter().zip(positions).enumerate() {
        let mut rows: BTreeMap<Vec<u8>, (i64, Value)> = BTreeMap::new();
        for record in &log[..position.0 as usize] {
            let value: Option<Value> = record.value.as_ref().map(|value| serde_json::from_slice(value).unwrap());
            let key = record.key.as_deref().unwrap().to_vec();
            let (key, row) = match (mode, value) {
                (Mode::Append, value) => (record.offset.to_be_bytes().to_vec(), Some(value.unwrap_or(json!({})))),
                (Mode::Changes, Some(event)) if event["op"] == "t" => {
                    rows.clear();
                    continue;
                }
                (Mode::Changes, Some(event)) => (key, Some(event["after"].clone()).filter(|row| !row.is_null())),
                (_, value) => (key, value),
            };
            let previous = rows.remove(&key);
            if let Some(mut row) = row {
                if row["text"] == PLACEHOLDER {
                    row["text"] = previous.map_or(UNKNOWN.into(), |(_, previous)| previous["text"].clone());
                }
                rows.insert(key, (record.offset, row));
            }
        }
        all.extend(rows.into_values().map(|(offset, row)| ((partition as i64, offset), row)));
    }
    all
}

/// Returns the sum of the table's offsets.
async fn check(world: &World, logs: &[Vec<ConsumerRecord>], mode: Mode, seed: u64) -> i64 {
    let Some(table) = world.table().await else { return 0 };
    let positions = Progress::of(&table).unwrap().map(|progress| progress.positions).unwrap_or_default();
    let mut rows = world.rows_of(&table).await;
    for (place, row) in &mut rows {
        let (mut data, kafka) = split(row.take());
        if let Some(error) = kafka["error"].as_str() {
            assert!(error.starts_with("text: the event leaves it unchanged"), "seed {seed}: {error}");
            assert_eq!(
                kafka["value"].as_str().unwrap().as_bytes(),
                logs[place.0 as usize][place.1 as usize].value.as_ref().unwrap()
            );
            data["text"] = UNKNOWN.into();
        }
        *row = data;
    }
    let expected = expected(logs, mode, &positions);
    let difference = expected.iter().find(|(place, row)| rows.get(place) != Some(row));
    assert!(
        rows == expected,
        "seed {seed}, {mode:?}: {difference:?} is {:?}; {:?} for {:?}",
        difference.map(|it| rows.get(it.0)),
        rows.keys(),
        expected.keys()
    );
    positions.iter().map(|position| position.0).sum()
}

/// A process that believes that it owns the table.
struct Process {
    state: Arc<TableState>,
    writer: Option<Writer>,
}

impl Process {
    /// Reads some records, and may flush or commit. An error drops the writer, as in the engine.
    async fn step(&mut self, world: &World, logs: &[Vec<ConsumerRecord>], choice: u64) -> Result<()> {
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => world.open(&self.state).await?,
        };
        for (partition, log) in logs.iter().enumerate() {
            let (next, count) =
                (writer.progress.positions[partition].0 as usize, (choice >> (8 + 4 * partition)) as usize % 16 % 6);
            for record in log[next..].iter().take(count) {
                append(&mut writer, record).await?;
            }
        }
        match choice % 5 {
            0 => {}
            1 => writer.provide(Need::Flush).await?,
            _ => writer.commit().await?,
        }
        self.writer = Some(writer);
        Ok(())
    }
}

/// Returns the numbers of conflicts and of merged files.
async fn run(seed: u64, mode: Mode) -> (u64, u64) {
    let world = World::new(seed, &[("mode", if mode == Mode::UpsertByPartition { mode.name() } else { "auto" })], None);
    let random = Random::seeded(!seed);
    let logs = generate(&random, mode);
    if mode == Mode::Changes {
        // A commit after nothing but tombstones would choose another mode.
        world.open(&world.process()).await.unwrap().provide(Need::Table(mode)).await.unwrap();
    }
    let [mut first, mut second] = [0, 1].map(|_| Process { state: world.process(), writer: None });
    // It shares no lock with the writers, like another engine.
    let foreign = world.process();
    let faults = Faults { corrupt: 0, truncate: 0, ..Faults::all() };
    let mut offsets = 0;
    for _ in 0..STEPS {
        world.store.set_faults(faults);
        let [choice, other, chore] = [0; 3].map(|_| random.next_u64());
        let rival = async {
            // Between its steps, the second process is a paused writer with buffered rows and pending files.
            if other % 4 == 0 {
                let _ = second.step(&world, &logs, other >> 2).await;
            }
        };
        let maintenance = async {
            match chore % 6 {
                0 | 1 => drop(merge_and_trim(&world.lake, &foreign, TOPIC, None).await),
                2 => drop(sweep(&world.lake, &foreign, TOPIC).await),
                3 => {
                    tokio::time::sleep(Duration::from_millis((chore >> 8) % 300)).await;
                    world.lake.clock.advance(Duration::from_millis(ORPHAN_RETENTION_MS as u64 * 2 / 5));
                }
                _ => {}
            }
        };
        // Another engine's snapshots lack the offsets.
        let engine = async {
            for _ in 0..(chore >> 20) % 3 {
                let table = world.lake.catalog.load(TOPIC).await?.ok_or(Error::Dormant)?;
                world.lake.commit(&table, Change { keeps_rows: true, ..Change::default() }, None).await?;
            }
            Ok::<_, Error>(())
        };
        let _ = tokio::join!(first.step(&world, &logs, choice), rival, maintenance, engine);
        world.store.set_faults(Faults::none());
        let now = check(&world, &logs, mode, seed).await;
        assert!(now >= offsets, "seed {seed}: the offsets have gone back");
        offsets = now;
    }
    // Late writes land, and then the table catches up by itself.
    tokio::time::sleep(Duration::from_secs(3600)).await;
    // Each step reads five records of each partition, and commits.
    for _ in 0..RECORDS / 5 + 3 {
        match first.step(&world, &logs, 0x55504).await {
            Ok(()) | Err(Error::Superseded | Error::Unavailable(_)) => {}
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
    assert_eq!(check(&world, &logs, mode, seed).await, 3 * RECORDS, "seed {seed}");
    assert_no_garbage(&world, &foreign).await;
    check(&world, &logs, mode, seed).await;
    (first.state.conflicts.load(Relaxed), foreign.merged_files.load(Relaxed))
}

async fn assert_no_garbage(world: &World, state: &TableState) {
    while !merge_and_trim(&world.lake, state, TOPIC, None).await.unwrap() {}
    world.lake.clock.advance(Duration::from_millis(2 * ORPHAN_RETENTION_MS as u64));
    sweep(&world.lake, state, TOPIC).await.unwrap();
    let live = world.table().await.unwrap().live_files(0).await.unwrap();
    let stored = world.store.objects().into_keys().filter(|name| name.ends_with(".parquet")).count();
    assert_eq!(stored, live.data.len() + live.deletes.len());
}

async fn run_all(mode: Mode) {
    let (mut conflicts, mut merged) = (0, 0);
    for seed in 0..20 {
        // Some seeds have no conflict.
        if !seeds(2).contains(&seed) && conflicts > 0 {
            break;
        }
        let counts = run(seed, mode).await;
        conflicts += counts.0;
        merged += counts.1;
    }
    assert!(conflicts > 0 && merged > 0, "{conflicts} conflicts, {merged} merged files");
}

#[tokio::test(start_paused = true)]
async fn append_table_has_each_record_once_under_faults() {
    run_all(Mode::Append).await;
}

#[tokio::test(start_paused = true)]
async fn upsert_table_has_the_last_record_of_each_key_and_partition_under_faults() {
    run_all(Mode::UpsertByPartition).await;
}

#[tokio::test(start_paused = true)]
async fn table_of_change_events_equals_its_source_under_faults() {
    run_all(Mode::Changes).await;
}

#[tokio::test(start_paused = true)]
async fn writer_that_was_paused_over_many_commits_or_a_drop_changes_nothing() {
    for drops in [false, true] {
        let world = World::new(1, &[], None);
        world.commit_values([r#"{"n":0}"#]).await;
        let stale = world.table().await.unwrap();
        let commit = stale.prepare(Change::default()).await.unwrap();
        for n in 1..25 {
            world.commit_values([format!(r#"{{"n":{n}}}"#)]).await;
        }
        assert!(!drops || world.lake.catalog.drop_table(TOPIC).await.unwrap());
        // Its version has been deleted, so the conditional write succeeds.
        let outcome = world.lake.catalog.commit(&stale, &commit).await;
        assert!(matches!(outcome, Err(iceberg::Error::Catalog(_))));
        match drops {
            true => {
                assert!(world.table().await.is_none() && world.store.objects().keys().all(|it| it.ends_with(".json")))
            }
            false => assert_eq!(world.rows().await.len(), 25),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn table_stops_at_a_gap_and_continues_from_a_mirror() {
    let mut world = World::new(1, &[], None);
    world.commit_values(["{}", "{}", "{}"]).await;
    let (original, progress) = (world.topic.clone(), Progress::of(&world.table().await.unwrap()).unwrap().unwrap());
    let log = |start, end, epoch| Some(Log { start, end, leader_epoch: Some(epoch) });
    let other = Uuid::from_bytes([8; 16]);
    for (id, former, first_log, stop) in [
        (original.id, None, log(3, 9, 0), None),
        (original.id, None, log(4, 9, 0), Some(("offsets 3 to 3 of partition 0 were deleted", 4))),
        (original.id, None, log(1, 2, 0), Some(("from a log that is gone", 1))),
        // The consumer asks the new leader where the log diverges.
        (original.id, None, log(0, 2, 1), None),
        (other, None, log(0, 9, 0), Some(("the topic has the id", 0))),
        (other, Some(original.id.to_string()), log(0, 9, 1000), None),
    ] {
        world.topic.id = id;
        world.topic.former_ids = Vec::from_iter(former);
        world.topic.logs[0] = first_log;
        match (world.open(&world.process()).await, stop) {
            (Ok(writer), None) => assert_eq!(writer.progress.positions[0], Position(3, Some(0))),
            (Err(Error::Stopped(cause)), Some((expected, resumed_at))) => {
                assert!(cause.contains(expected), "{cause}");
                let resumed = progress.resumed(&world.topic, START_MS);
                assert_eq!((resumed.obstacle(&world.topic), resumed.positions[0].0), (None, resumed_at));
            }
            (outcome, _) => panic!("{first_log:?}: {:?}", outcome.err()),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn former_primary_is_recognized_and_a_resumed_table_cannot_be_rebuilt() {
    let mut world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    let former = world.topic.clone();
    world.topic.id = Uuid::from_bytes([8; 16]);
    world.topic.former_ids = vec![former.id.to_string()];
    world.commit_values(["{}"]).await;
    let progress = Progress::of(&world.table().await.unwrap()).unwrap().unwrap();
    assert!(progress.check_not_moved(&former).is_err() && progress.check_not_moved(&world.topic).is_ok());
    let table = world.table().await.unwrap();
    assert_eq!(progress.loss(&table, &world.topic), None);
    assert!(progress.resumed(&world.topic, START_MS).loss(&table, &world.topic).is_some());
}

fn change(partition: i32, offset: i64, key: Option<&str>, time_ms: i64) -> ConsumerRecord {
    let event = json!({"op": "u", "source": {}, "after": {"at": time_ms}}).to_string();
    ConsumerRecord { timestamp_ms: time_ms, ..record(partition, offset, key.map(str::to_owned), Some(event.into())) }
}

#[tokio::test(start_paused = true)]
async fn leading_tombstone_does_not_decide_the_mode() {
    for (second, mode, rows) in
        [(change(0, 1, Some("a"), 0), Mode::Changes, 1), (record(0, 1, None, Some("{}".into())), Mode::Append, 2)]
    {
        let world = World::new(1, &[], None);
        let mut writer = world.open(&world.process()).await.unwrap();
        append(&mut writer, &record(0, 0, Some("gone".into()), None)).await.unwrap();
        append(&mut writer, &second).await.unwrap();
        writer.commit().await.unwrap();
        assert_eq!((Mode::of(&world.table().await.unwrap()), world.rows().await.len()), (Some(mode), rows));
    }
}

#[tokio::test(start_paused = true)]
async fn change_event_without_a_key_is_a_row_with_an_error() {
    let world = World::new(1, &[], None);
    let mut writer = world.open(&world.process()).await.unwrap();
    append(&mut writer, &change(0, 0, None, 1)).await.unwrap();
    writer.commit().await.unwrap();
    let rows = world.rows().await;
    assert!(rows[0].0 == json!({"at": 1}) && rows[0].1.as_ref().is_some_and(|it| it.contains("no key")));
}

#[tokio::test(start_paused = true)]
async fn keys_that_are_large_numbers_are_not_taken_for_one_key_with_two_schema_ids() {
    let keys: [i64; 3] = [5, (1 << 24) + 5, (2 << 24) + 5];
    // The last two are the same bytes as one key of the schemas 1 and 2. Only the event tells them apart.
    for (keys, has_number, rows) in [(&keys[..], true, 3), (&keys[1..], true, 2), (&keys[1..], false, 1)] {
        let world = World::new(1, &[], None);
        for (offset, key) in (0..).zip(keys) {
            let mut writer = world.open(&world.process()).await.unwrap();
            let event = json!({"op": "c", "source": {}, "after": {"id": if has_number { *key } else { 5 }}});
            let mut record = record(0, offset, None, Some(event.to_string().into()));
            record.key = Some(key.to_be_bytes().to_vec().into());
            append(&mut writer, &record).await.unwrap();
            writer.commit().await.unwrap();
        }
        assert_eq!(world.rows().await.len(), rows, "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retention_removes_whole_days() {
    let world = World::new(1, &[], None);
    // Twenty records a day.
    world.commit_values(["{}"; 50]).await;
    world.lake.clock.advance(Duration::from_secs(3 * 86_400));
    merge_and_trim(&world.lake, &world.process(), TOPIC, Some(2 * 86_400_000)).await.unwrap();
    assert_eq!(world.rows().await.len(), 30);
}

#[tokio::test(start_paused = true)]
async fn merge_copies_large_row_groups_and_keeps_their_rows() {
    let world = World::new(1, &[("partition.by", "none")], None);
    let noise = || (0..2000).map(|_| format!("{:016x}", world.lake.random.next_u64())).collect::<String>();
    for _ in 0..3 {
        world.commit_values((0..20).map(|n| json!({"n": n, "list": [n], "noise": noise()}).to_string())).await;
    }
    let before = world.rows().await;
    merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap();
    let table = world.table().await.unwrap();
    let (schema, live) = (table.metadata.schema().unwrap(), table.live_files(0).await.unwrap());
    let reader = iceberg::data_file::DataReader::open(&table.files, &live.data[0].file, &schema).await.unwrap();
    assert_eq!((live.data.len(), reader.groups().len()), (1, 3));
    assert!(world.rows().await == before);
}

#[tokio::test(start_paused = true)]
async fn forged_metadata_reaches_nothing_outside_the_table() {
    let world = World::new(1, &[], None);
    world.commit_values(["{}"]).await;
    let name = "tables/events/metadata/v2.metadata.json";
    let metadata: Value = serde_json::from_slice(&world.store.objects()[name]).unwrap();
    for (pointer, url, cause) in [
        ("/location", "s3://bucket/vltava", "overlaps the cluster's backup"),
        ("/location", "s3://bucket", "overlaps the cluster's backup"),
        ("/location", "s3://bucket/tables/other", "cannot be moved"),
        ("/snapshots/0/manifest-list", "s3://bucket/vltava/1/metadata", "outside the table's location"),
        ("/snapshots/0/manifest-list", "s3://bucket/tables/events/../../vltava/1", "outside the table's location"),
    ] {
        let mut forged = metadata.clone();
        *forged.pointer_mut(pointer).unwrap() = url.into();
        world.store.insert(name, forged.to_string().into());
        let error = merge_and_trim(&world.lake, &world.process(), TOPIC, None).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{url}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_manifests_and_metadata_are_errors_and_no_panics() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"a":[1]}"#]).await;
    let (state, mut errors) = (world.process(), 0);
    for (name, content) in world.store.objects().into_iter().filter(|(name, _)| !name.ends_with(".parquet")) {
        for round in 0..60 {
            let (mut corrupt, position) = (content.to_vec(), world.lake.random.next_u64() as usize % content.len());
            match round % 2 {
                0 => corrupt.truncate(position),
                _ => corrupt[position] ^= 1 << (round % 7),
            }
            world.store.insert(&name, corrupt.into());
            errors += usize::from(merge_and_trim(&world.lake, &state, TOPIC, None).await.is_err());
        }
        world.store.insert(&name, content);
    }
    assert!(errors >= 90, "{errors}");
}

#[tokio::test(start_paused = true)]
async fn corrupt_data_files_are_errors_and_no_panics() {
    let world = World::new(1, &[], None);
    world.commit_values([r#"{"a":[1,2],"b":"x","c":1.5}"#; 3]).await;
    let table = world.table().await.unwrap();
    let (schema, live) = (table.metadata.schema().unwrap(), table.live_files(0).await.unwrap());
    let (name, content) = world.store.objects().into_iter().find(|(name, _)| name.ends_with(".parquet")).unwrap();
    let read = async |file: &iceberg::DataFile| {
        let mut reader = iceberg::data_file::DataReader::open(&table.files, file, &schema).await?;
        while reader.next().await?.is_some() {}
        Ok::<_, iceberg::Error>(())
    };
    let file = &live.data[0].file;
    assert!(read(&iceberg::DataFile { bytes: file.bytes + 1, ..file.clone() }).await.is_err());
    let mut errors = 0;
    for position in (0..content.len()).step_by(3) {
        let mut corrupt = content.to_vec();
        corrupt[position] ^= 1 << (position % 8);
        world.store.insert(&name, corrupt.into());
        errors += usize::from(read(file).await.is_err());
    }
    assert!(errors > 100, "{errors}");
}
