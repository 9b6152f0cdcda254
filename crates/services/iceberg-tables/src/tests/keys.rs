//! An upsert table has the last value of each key, also when keys move and compaction overtakes the writer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bucket_client::Faults;
use runtime::Random;
use serde_json::{Value, json};
use types::Uuid;
use vltava_client::ConsumerRecord;

use super::{PLACEHOLDER, TOPIC, World, append, record, seeds};
use crate::error::{Error, Result};
use crate::lake::TableState;
use crate::maintenance::merge_and_trim;
use crate::options::Mode;
use crate::progress::{Position, Progress};
use crate::topics::Log;
use crate::writer::{LogKeys, MAX_RUN_ENTRIES, Need, Writer};

const RETENTION_MS: i64 = 100;
const DAY_MS: i64 = 86_400_000;

/// A compacted topic and its table.
struct Compacted {
    world: World,
    mode: Mode,
    state: Arc<TableState>,
    logs: Vec<Vec<ConsumerRecord>>,
}

impl Compacted {
    async fn new(seed: u64, mode: Mode, partitions: usize) -> Compacted {
        let mut world = World::new(seed, &[], None);
        world.topic.tombstone_retention_ms = Some(RETENTION_MS);
        world.topic.logs.clear();
        let mut topic = Compacted { state: world.process(), world, mode, logs: Vec::new() };
        topic.grow(partitions);
        topic.open().await.unwrap().provide(Need::Table(mode)).await.unwrap();
        topic
    }

    fn grow(&mut self, partitions: usize) {
        self.logs.resize(partitions, Vec::new());
        self.world.topic.logs.resize(partitions, Some(Log { start: 0, end: 0, leader_epoch: None }));
    }

    fn bounds(&mut self, partition: usize) -> &mut Log {
        self.world.topic.logs[partition].as_mut().unwrap()
    }

    fn wait(&mut self, ms: u64) {
        self.world.lake.clock.advance(Duration::from_millis(ms));
        self.world.topic.described_ms = self.world.lake.clock.now_ms();
    }

    /// Without a value, the key is deleted.
    fn produce(&mut self, partition: usize, key: &str, value: Option<Value>) {
        self.wait(1);
        let value = match (self.mode, value.map(|value| json!({"v": value}))) {
            (Mode::Changes, Some(row)) => Some(json!({"op": "u", "source": {}, "after": row})),
            // Debezium's tombstone after a delete is optional.
            (Mode::Changes, None) if self.bounds(partition).end % 2 == 1 => Some(json!({"op": "d", "source": {}})),
            (_, row) => row,
        };
        let value = value.map(|value| value.to_string().into_bytes());
        let record = record(partition as i32, self.bounds(partition).end, Some(key.to_owned()), value);
        self.logs[partition].push(ConsumerRecord { timestamp_ms: self.world.lake.clock.now_ms(), ..record });
        self.bounds(partition).end += 1;
        self.wait(1);
    }

    fn compact(&mut self) {
        let now_ms = self.world.lake.clock.now_ms();
        for log in &mut self.logs {
            let last: BTreeMap<_, _> = log.iter().map(|record| (record.key.clone(), record.offset)).collect();
            log.retain(|it| {
                last[&it.key] == it.offset && (it.value.is_some() || now_ms - it.timestamp_ms <= RETENTION_MS)
            });
        }
    }

    fn expire_tombstones(&mut self) {
        self.wait(RETENTION_MS as u64);
        self.compact();
    }

    /// The service describes the topic again, with this `delete.retention.ms`.
    fn describe_after(&mut self, ms: u64, retention_ms: Option<i64>) {
        let previous = self.world.topic.clone();
        self.wait(ms);
        self.world.topic.tombstone_retention_ms = retention_ms;
        self.world.topic.follow(&previous, Duration::from_secs(1));
    }

    /// Replaces the topic with an empty one, and resumes the table.
    async fn recreate(&mut self, id: u8) {
        let partitions = self.logs.len();
        self.grow(0);
        self.grow(partitions);
        self.world.topic.id = Uuid::from_bytes([id; 16]);
        self.resume().await;
    }

    async fn resume(&self) {
        let table = self.world.table().await.unwrap();
        let progress = Progress::of(&table).unwrap().unwrap();
        let mut resumed = progress.resumed(&self.world.topic, self.world.lake.clock.now_ms());
        resumed.date_lost_rows(&table).await.unwrap();
        self.world.lake.commit(&table, iceberg::Change::default(), Some(&resumed)).await.unwrap();
    }

    async fn open(&self) -> Result<Writer> {
        self.world.open(&self.state).await
    }

    async fn read(&self, writer: &mut Writer, partition: usize, count: usize) -> Result<()> {
        writer.observe(Arc::new(self.world.topic.clone()));
        let next = writer.progress.positions[partition].0;
        let unread: Vec<_> = self.logs[partition].iter().filter(|record| record.offset >= next).collect();
        for record in unread.iter().take(count) {
            append(writer, record).await?;
        }
        if count > unread.len() {
            writer.skip_to(partition as i32, Position(self.world.topic.logs[partition].unwrap().end, Some(0)));
        }
        Ok(())
    }

    async fn scan(&self, writer: &mut Writer) -> Option<LogKeys> {
        let mut scan = writer.begin_scan()?;
        for (partition, since_ms, _) in scan.ranges() {
            scan.begin_at(partition, self.world.topic.logs[partition as usize].unwrap().start);
            for record in self.logs[partition as usize].iter().skip_while(|it| Some(it.timestamp_ms) < since_ms) {
                scan.add(record).await.unwrap();
            }
        }
        Some(scan.finish(&self.world.topic).unwrap())
    }

    /// Each step has a new writer, so all that it needs must be in the table.
    async fn catch_up(&self) -> Progress {
        for partition in (0..self.logs.len()).rev() {
            let mut writer = self.open().await.unwrap();
            self.read(&mut writer, partition, usize::MAX).await.unwrap();
            writer.commit().await.unwrap();
        }
        let mut writer = self.open().await.unwrap();
        self.scan(&mut writer).await.into_iter().for_each(|keys| writer.end_scan(keys));
        writer.commit().await.unwrap();
        assert!(writer.committed.doubts.is_empty());
        writer.committed
    }

    async fn values(&self) -> BTreeMap<String, Value> {
        let mut values = BTreeMap::new();
        for row in self.world.rows_of(&self.world.table().await.unwrap()).await.into_values() {
            let key = row["_kafka"]["key"].as_str().unwrap().to_owned();
            assert!(values.insert(key, row["v"].clone()).is_none(), "{row} is its key's second row");
        }
        values
    }

    fn has_value(&self, value: &Value) -> bool {
        let texts = self.logs.iter().flatten().filter_map(|record| record.value.as_deref());
        texts
            .map(|text| serde_json::from_slice::<Value>(text).unwrap())
            .any(|it| it["v"] == *value || it["after"]["v"] == *value)
    }
}

/// Returns the number of scans.
async fn run(seed: u64, mode: Mode) -> usize {
    let mut topic = Compacted::new(seed, mode, 1).await;
    if seed % 2 == 1 {
        // The keys that the writer sees never let a tombstone expire.
        topic.world.topic.tombstone_retention_ms = (mode == Mode::Upsert).then_some(DAY_MS);
    }
    let random = Random::seeded(!seed);
    let pick = |count: usize| random.next_u64() as usize % count;
    // By key, the last value and its time.
    let mut truth: BTreeMap<String, (Option<Value>, i64)> = BTreeMap::new();
    let (mut running, mut scanned, mut scans): (Option<Writer>, Option<LogKeys>, usize) = (None, None, 0);
    for step in 0..30 {
        topic.grow(1 + step / 10);
        for index in 0..pick(8) {
            // Old keys are written no more, so that a wrong row stays.
            let number = step + pick(8);
            let value = (pick(3) > 0).then(|| json!(10 * step + index));
            topic.produce(number % topic.logs.len(), &number.to_string(), value.clone());
            truth.insert(number.to_string(), (value, topic.world.lake.clock.now_ms() - 1));
        }
        if pick(6) == 0 {
            let shown_ms = topic.world.topic.tombstone_retention_ms;
            topic.world.topic.tombstone_retention_ms = Some(RETENTION_MS);
            topic.expire_tombstones();
            topic.describe_after(1, shown_ms);
        }
        topic.world.store.set_faults(Faults { corrupt: 0, truncate: 0, ..Faults::all() });
        let work = async {
            let mut writer = match running.take().filter(|_| pick(6) > 0) {
                Some(writer) => writer,
                None => {
                    scanned = None;
                    topic.open().await?
                }
            };
            for _ in 0..2 {
                topic.read(&mut writer, pick(topic.logs.len()), pick(10)).await?;
                if pick(3) == 0 {
                    writer.provide(Need::Flush).await?;
                }
            }
            match scanned.take() {
                Some(keys) => writer.end_scan(keys),
                None => scanned = topic.scan(&mut writer).await,
            }
            scans += usize::from(scanned.is_some());
            if pick(3) > 0 {
                writer.commit().await?;
            }
            Result::Ok(writer)
        };
        running = work.await.ok();
        if step % 8 == 7 {
            let _ = merge_and_trim(&topic.world.lake, &topic.state, TOPIC, None).await;
        }
        topic.world.store.set_faults(Faults::none());
        // No version has a key twice.
        topic.values().await;
    }
    // Late writes land.
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(topic.catch_up().await.difference, None, "seed {seed}");
    let values = topic.values().await;
    for (key, (last, time_ms)) in truth {
        let has_expired = topic.logs.iter().flatten().all(|record| record.timestamp_ms != time_ms);
        // The topic itself brings a moved key back when its tombstone has expired.
        let is_back = has_expired && values.get(&key).is_some_and(|value| topic.has_value(value));
        assert!(values.get(&key) == last.as_ref() || is_back, "seed {seed}, {mode:?}: {key} is {:?}", values.get(&key));
    }
    scans
}

#[tokio::test(start_paused = true)]
async fn table_has_the_last_value_of_each_key_under_compaction_new_partitions_and_faults() {
    for mode in [Mode::Upsert, Mode::Changes] {
        let mut scans = 0;
        for seed in seeds(2) {
            scans += run(seed, mode).await;
        }
        assert!(scans > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn expired_tombstone_removes_its_row_but_rows_of_lost_records_stay() {
    for loss in ["none", "retention", "truncation", "recreation"] {
        let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
        topic.produce(0, "old", Some(json!(1)));
        let progress = topic.catch_up().await;
        if loss != "none" {
            topic.logs[0].clear();
        }
        match loss {
            "retention" => topic.bounds(0).start = 1,
            "truncation" => {
                let mut writer = topic.open().await.unwrap();
                writer.rewind(0, 0);
                writer.progress.difference = None;
                writer.commit().await.unwrap();
            }
            "recreation" => {
                topic.world.topic.id = Uuid::from_bytes([8; 16]);
                let resumed = progress.resumed(&topic.world.topic, topic.world.lake.clock.now_ms());
                let table = topic.world.table().await.unwrap();
                topic.world.lake.commit(&table, iceberg::Change::default(), Some(&resumed)).await.unwrap();
            }
            _ => {}
        }
        topic.produce(0, "kept", Some(json!(2)));
        topic.produce(0, "deleted", Some(json!(3)));
        topic.catch_up().await;
        topic.produce(0, "deleted", None);
        topic.expire_tombstones();
        // Nothing tells whether the missing tombstone was that of `old`.
        let difference = topic.catch_up().await.difference;
        assert_eq!(difference.is_some_and(|cause| cause.contains("missed tombstones")), loss != "none", "{loss}");
        assert_eq!(json!(topic.values().await), json!({"old": 1, "kept": 2}), "{loss}");
    }
}

#[tokio::test(start_paused = true)]
async fn tombstone_that_expired_under_earlier_settings_removes_its_row() {
    for (retention_ms, is_trimmed) in [(Some(DAY_MS), false), (None, false), (Some(DAY_MS), true), (None, true)] {
        let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
        topic.world.topic.tombstone_retention_ms = retention_ms;
        topic.produce(0, "old", Some(json!(1)));
        topic.produce(0, "deleted", Some(json!(2)));
        topic.catch_up().await;
        if is_trimmed {
            topic.logs[0].remove(0);
            topic.bounds(0).start = 1;
        }
        // A transaction marker during a restart is no reason for a condition.
        topic.bounds(0).end += 1;
        topic.describe_after(10_000, retention_ms);
        assert_eq!(topic.catch_up().await.difference, None);
        topic.produce(0, "deleted", None);
        topic.expire_tombstones();
        topic.describe_after(10_000, retention_ms);
        assert_eq!(topic.catch_up().await.difference.is_some(), is_trimmed);
        assert_eq!(json!(topic.values().await), json!({"old": 1}), "{retention_ms:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn suspended_writer_doubts_a_gap_that_it_reads_before_the_next_description() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    topic.world.topic.tombstone_retention_ms = Some(DAY_MS);
    topic.produce(0, "deleted", Some(json!(1)));
    topic.catch_up().await;
    let mut writer = topic.open().await.unwrap();
    topic.produce(0, "deleted", None);
    topic.expire_tombstones();
    topic.describe_after(10_000, Some(DAY_MS));
    writer.skip_to(0, Position(2, Some(0)));
    writer.commit().await.unwrap();
    writer.observe(Arc::new(topic.world.topic.clone()));
    writer.commit().await.unwrap();
    topic.catch_up().await;
    assert_eq!(json!(topic.values().await), json!({}));
}

#[tokio::test(start_paused = true)]
async fn transaction_markers_cause_no_scan_in_a_new_table_and_one_after_a_restart() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    topic.world.topic.tombstone_retention_ms = Some(DAY_MS);
    for (downtime_ms, expected) in [(0, 0), (10_000, 1)] {
        topic.bounds(0).end += 1;
        topic.describe_after(downtime_ms, Some(DAY_MS));
        let mut writer = topic.open().await.unwrap();
        let mut scans = 0;
        for round in 0..5 {
            topic.read(&mut writer, 0, usize::MAX).await.unwrap();
            writer.commit().await.unwrap();
            if let Some(keys) = topic.scan(&mut writer).await {
                scans += 1;
                writer.end_scan(keys);
            }
            topic.produce(0, "a", Some(json!(round)));
            topic.bounds(0).end += 1;
            topic.describe_after(1000, Some(DAY_MS));
        }
        assert_eq!(scans, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_key_of_a_recreated_topic_is_removed_below_the_old_end() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    let mut kept = BTreeMap::new();
    for id in [8, 9] {
        // The tests' reader needs each kept row at an offset of its own.
        topic.bounds(0).end = 10 * i64::from(id);
        for key in ["a", "b", "c"].map(|name| format!("{name}{id}")) {
            topic.produce(0, &key, Some(json!(1)));
            kept.insert(key, json!(1));
        }
        topic.catch_up().await;
        topic.recreate(id).await;
        topic.produce(0, "deleted", Some(json!(2)));
        topic.catch_up().await;
        // Accepting a difference does not make the new rows look like old ones.
        topic.resume().await;
        topic.produce(0, "deleted", None);
        topic.expire_tombstones();
        topic.catch_up().await;
        assert_eq!(topic.values().await, kept);
    }
}

#[tokio::test(start_paused = true)]
async fn gap_needs_a_scan_only_after_a_delay_in_which_a_tombstone_can_expire() {
    for (retention_ms, delay_ms, scans) in [(100, 90, false), (100, 110, true), (86_400_000, 700_000, true)] {
        let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
        topic.world.topic.tombstone_retention_ms = Some(retention_ms);
        let mut writer = topic.open().await.unwrap();
        topic.wait(delay_ms);
        writer.skip_to(0, Position(1, None));
        assert_eq!(writer.begin_scan().is_some(), scans, "{delay_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn row_stays_until_the_record_that_has_replaced_it_in_the_log_is_read() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    topic.produce(0, "a", Some(json!(1)));
    topic.catch_up().await;
    topic.produce(0, "other", None);
    topic.expire_tombstones();
    let mut writer = topic.open().await.unwrap();
    topic.read(&mut writer, 0, 1).await.unwrap();
    topic.produce(0, "a", Some(json!(2)));
    topic.compact();
    let keys = topic.scan(&mut writer).await.unwrap();
    writer.end_scan(keys);
    for _ in 0..2 {
        writer.commit().await.unwrap();
    }
    assert_eq!(json!(topic.values().await), json!({"a": 1}));
}

#[tokio::test(start_paused = true)]
async fn row_below_the_start_of_a_scan_stays_when_a_new_leader_has_a_lower_log_start() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    topic.produce(0, "a", Some(json!(1)));
    topic.catch_up().await;
    topic.produce(0, "other", None);
    topic.expire_tombstones();
    let mut writer = topic.open().await.unwrap();
    topic.read(&mut writer, 0, 1).await.unwrap();
    writer.commit().await.unwrap();
    let mut scan = writer.begin_scan().unwrap();
    scan.begin_at(0, 1);
    writer.end_scan(scan.finish(&topic.world.topic).unwrap());
    writer.commit().await.unwrap();
    assert!(writer.committed.doubts.is_empty());
    assert_eq!(json!(topic.values().await), json!({"a": 1}));
}

#[tokio::test(start_paused = true)]
async fn last_record_of_a_key_decides_in_a_scan_of_several_runs() {
    let mut topic = Compacted::new(1, Mode::Upsert, 1).await;
    topic.produce(0, "early", Some(json!(1)));
    topic.produce(0, "deleted", Some(json!(2)));
    topic.produce(0, "recreated", None);
    let fillers = topic.bounds(0).end..topic.bounds(0).end + MAX_RUN_ENTRIES as i64;
    topic.bounds(0).end = fillers.end;
    topic.produce(0, "recreated", Some(json!(3)));
    topic.catch_up().await;
    topic.produce(0, "deleted", None);
    // The scan reads from a replica that has not compacted yet.
    let replica = topic.logs[0].clone();
    topic.expire_tombstones();
    let mut writer = topic.open().await.unwrap();
    topic.read(&mut writer, 0, 1).await.unwrap();
    writer.commit().await.unwrap();
    let mut scan = writer.begin_scan().unwrap();
    let mut filler = record(0, 0, Some("filler".to_owned()), Some(Vec::new()));
    for record in &replica {
        for offset in fillers.clone().take_while(|_| record.offset == fillers.end) {
            filler.offset = offset;
            scan.add(&filler).await.unwrap();
        }
        scan.add(record).await.unwrap();
    }
    writer.end_scan(scan.finish(&topic.world.topic).unwrap());
    writer.commit().await.unwrap();
    assert_eq!(json!(topic.values().await), json!({"early": 1, "recreated": 3}));
}

#[tokio::test(start_paused = true)]
async fn delete_that_a_later_record_of_its_partition_replaces_removes_no_row_of_another() {
    let mut topic = Compacted::new(1, Mode::Upsert, 2).await;
    // The values have event times, and the tombstone has the time at which it was sent.
    for (partition, value, time_ms) in [(1, None, 50), (1, Some(1), 20), (0, Some(2), 30)] {
        topic.produce(partition, "a", value.map(Value::from));
        topic.logs[partition].last_mut().unwrap().timestamp_ms = time_ms;
    }
    topic.catch_up().await;
    assert_eq!(json!(topic.values().await), json!({"a": 2}));
}

#[tokio::test(start_paused = true)]
async fn replaced_row_does_not_return_when_the_timestamps_of_a_partition_go_back() {
    for last in [None, Some(3)] {
        let mut topic = Compacted::new(1, Mode::Upsert, 2).await;
        for (partition, value, time_ms) in [(0, Some(1), 20), (1, Some(2), 30), (1, last, 10)] {
            topic.produce(partition, "a", value.map(Value::from));
            topic.logs[partition].last_mut().unwrap().timestamp_ms = time_ms;
            topic.catch_up().await;
        }
        assert_eq!(topic.values().await.remove("a"), last.map(Value::from));
    }
}

#[tokio::test(start_paused = true)]
async fn null_payload_deletes_a_moved_key_whose_older_record_is_read_later() {
    let mut topic = Compacted::new(1, Mode::Upsert, 2).await;
    topic.produce(0, "a", Some(json!(1)));
    topic.produce(1, "a", None);
    topic.logs[1][0].value = Some(r#"{"schema":{"type":"struct","optional":true,"fields":[]},"payload":null}"#.into());
    topic.catch_up().await;
    assert_eq!(json!(topic.values().await), json!({}));
}

#[tokio::test(start_paused = true)]
async fn scan_leaves_out_the_partitions_that_a_restored_topic_lacks() {
    let mut topic = Compacted::new(1, Mode::Upsert, 2).await;
    topic.produce(1, "a", Some(json!(1)));
    topic.catch_up().await;
    topic.produce(1, "other", None);
    topic.expire_tombstones();
    let mut writer = topic.open().await.unwrap();
    topic.read(&mut writer, 1, 2).await.unwrap();
    writer.commit().await.unwrap();
    assert!(!writer.committed.doubts.is_empty());
    topic.grow(1);
    topic.catch_up().await;
    assert_eq!(json!(topic.values().await), json!({"a": 1}));
}

#[tokio::test(start_paused = true)]
async fn moved_key_has_its_newest_value_in_any_order_of_reading() {
    for mode in [Mode::Upsert, Mode::Changes] {
        for (old, new) in [(Some(1), Some(2)), (Some(1), None), (None, Some(2))] {
            for (order, between) in [[0, 1], [1, 0]]
                .into_iter()
                .flat_map(|it| [None, Some(Need::Flush), Some(Need::Commit)].map(|need| (it, need)))
            {
                let mut topic = Compacted::new(1, mode, 2).await;
                topic.produce(0, "a", old.map(Value::from));
                topic.produce(1, "a", new.map(Value::from));
                let mut writer = topic.open().await.unwrap();
                for partition in order {
                    topic.read(&mut writer, partition, 1).await.unwrap();
                    if let Some(need) = between {
                        writer.provide(need).await.unwrap();
                    }
                }
                writer.commit().await.unwrap();
                assert_eq!(topic.catch_up().await.difference, None);
                assert_eq!(topic.values().await.remove("a"), new.map(Value::from), "{mode:?} {order:?} {between:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn placeholder_whose_value_may_have_been_missed_is_reported() {
    for (partition, compacts, cause) in
        [(0, false, None), (1, false, Some("out of order")), (0, true, Some("compaction"))]
    {
        let mut topic = Compacted::new(1, Mode::Changes, 2).await;
        topic.produce(0, "a", Some(json!("first")));
        topic.catch_up().await;
        topic.produce(0, "a", Some(json!("second")));
        topic.produce(partition, "a", Some(json!(PLACEHOLDER)));
        topic.wait(60_000);
        if compacts {
            topic.compact();
            assert!(matches!(topic.world.try_commit(&topic.logs[0]).await, Err(Error::Stopped(_))));
            topic.resume().await;
        }
        match (topic.catch_up().await.difference, cause) {
            (None, None) => assert_eq!(topic.values().await["a"], "second"),
            (Some(found), Some(cause)) => assert!(found.contains(cause), "{found}"),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rebuild_needs_consent_once_a_key_has_moved_and_keys_are_deleted() {
    for (partition, commits_between) in [(0, true), (1, true), (1, false)] {
        let mut topic = Compacted::new(1, Mode::Upsert, 2).await;
        topic.produce(0, "a", Some(json!(1)));
        if commits_between {
            topic.catch_up().await;
        }
        topic.produce(partition, "a", None);
        let progress = topic.catch_up().await;
        assert!(topic.values().await.is_empty());
        assert_eq!(progress.edits(&topic.world.topic).is_some(), partition == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn new_table_with_a_row_for_each_key_stops_if_the_log_has_lost_records() {
    for (mode, stops) in [("append", false), ("upsert", true)] {
        let mut world = World::new(1, &[("mode", mode)], None);
        world.topic.logs[1].as_mut().unwrap().start = 5;
        let mut writer = world.open(&world.process()).await.unwrap();
        let outcome = append(&mut writer, &record(0, 0, Some("a".into()), Some("{}".into()))).await;
        let errors = [outcome.err(), world.open(&world.process()).await.err()];
        let has_remedy = |error: &Error| error.to_string().contains("`vltava tables resume events` is enough");
        assert_eq!(errors.map(|error| error.as_ref().map(has_remedy)), [stops.then_some(true); 2]);
    }
}
