//! Generated key updates without their TOAST values give the source's rows, whichever offset commits fail.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use connect_api::testing::TestHost;
use connect_api::{
    CommittedOffset, Config, ConnectorContext, Error, Header, Result, SinkOffsets, SinkRecord, SinkTask, SourceOffset,
    SourcePartition, TaskContext, TaskHost, TopicPartition, async_trait,
};

use super::Database;
use super::sink::UPSERT;
use crate::sinks::{self, plain, record};

/// A worker that loses a third of the offset commits, or all if it is fenced.
#[derive(Default)]
struct Unreliable {
    inner: Arc<TestHost>,
    seed: AtomicU64,
    is_fenced: bool,
}

impl Unreliable {
    fn below(&self, bound: usize) -> usize {
        let next = self.seed.fetch_add(1, Ordering::Relaxed);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(next) as usize % bound
    }

    fn is_committed(&self, record: &SinkRecord) -> bool {
        self.inner.stored().committed.get(&record.origin.partition).is_some_and(|it| record.origin.offset < it.offset)
    }
}

#[async_trait]
impl TaskHost for Unreliable {
    async fn offset(&self, _: &SourcePartition) -> Result<Option<SourceOffset>> {
        Ok(None)
    }

    async fn interrupted(&self) {}

    async fn reject(&self, _: &SinkRecord, error: Error) -> Result<()> {
        panic!("{error}")
    }

    async fn commit(&self, offsets: SinkOffsets) -> Result<()> {
        if self.is_fenced || self.below(3) == 0 {
            Err(Error::retriable("lost"))
        } else {
            self.inner.commit(offsets).await
        }
    }

    fn set_detail(&self, _: &str, _: serde_json::Value) {}
}

/// The interleaved records of two partitions with four keys each, and the rows that result.
fn history(host: &Unreliable) -> (Vec<SinkRecord>, Vec<String>) {
    let (mut rows, mut logs) = (BTreeMap::new(), [Vec::new(), Vec::new()]);
    for step in 0..40 {
        let partition = host.below(2);
        let [old, new] = [(); 2].map(|()| 4 * partition + host.below(4));
        let mut push = |id: usize, value: &str, header: Option<(&str, usize)>| {
            let key = |id: usize| plain(&format!(r#"{{"id":{id}}}"#));
            let mut next = record("t", logs[partition].len() as i64, key(id), plain(value));
            next.origin.partition = TopicPartition::new("t", partition as i32);
            next.record.headers.extend(header.map(|(name, id)| Header { key: name.into(), data: key(id) }));
            logs[partition].push(next);
        };
        match rows.remove(&old) {
            None => {
                push(old, &format!(r#"{{"big":"v{step}"}}"#), None);
                rows.insert(old, step);
            }
            Some(_) if old == new || rows.contains_key(&new) => push(old, "null", None),
            Some(value) => {
                (0..2).for_each(|_| push(old, "null", Some(("__debezium.newkey", new))));
                push(new, r#"{"big":"__debezium_unavailable_value"}"#, Some(("__debezium.oldkey", old)));
                rows.insert(new, value);
            }
        }
    }
    let mut records = logs.concat();
    records.sort_by_key(|record| record.origin.offset);
    (records, rows.iter().map(|(id, step)| format!("{id}|v{step}")).collect())
}

async fn start_task(host: &Arc<Unreliable>, url: &str) -> Box<dyn SinkTask> {
    let (connector, pairs) = (crate::connector("sql-sink"), UPSERT.into_iter().chain([("connection.url", url)]));
    let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let config = Config::parse(&connector.description().keys, &properties).unwrap();
    let context = TaskContext::new(ConnectorContext::new("c", config, host.inner.clone()), 0, host.clone());
    sinks::sink(connector.start(context).await.unwrap())
}

#[tokio::test]
async fn former_owner_does_not_replace_or_delete_a_newer_row() {
    let host = Arc::new(Unreliable { is_fenced: true, ..Unreliable::default() });
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, big TEXT); INSERT INTO t VALUES (1, 'new')").await;
        for value in [r#"{"big":"old"}"#, "null"] {
            let batch = [record("t", 0, plain(r#"{"id":1}"#), plain(value))];
            let outcome = start_task(&host, &database.url()).await.put(&batch).await;
            assert_eq!(database.rows("SELECT * FROM t").await, ["1|new"]);
            assert_eq!(outcome.unwrap_err().message, "lost");
        }
    }
}

async fn check(database: &mut Database, seed: u64) {
    database.execute("DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, big TEXT)").await;
    let host = Arc::new(Unreliable { seed: (seed << 32).into(), ..Unreliable::default() });
    let (mut records, expected) = history(&host);
    'restart: loop {
        let mut task = start_task(&host, &database.url()).await;
        records.retain(|record| !host.is_committed(record));
        for batch in records.chunks(1 + host.below(40)) {
            while let Err(error) = task.put(batch).await {
                assert_eq!(error.message, "lost");
                if host.below(2) == 0 {
                    let start = |it: &SinkRecord| (it.origin.partition.clone(), CommittedOffset::new(it.origin.offset));
                    let consumed = batch.iter().rev().map(start).collect();
                    host.inner.commit(task.flush(consumed).await.unwrap()).await.unwrap();
                }
                if host.below(2) == 0 {
                    continue 'restart;
                }
            }
        }
        if host.below(2) == 0 {
            break;
        }
    }
    assert_eq!(database.rows("SELECT * FROM t ORDER BY id").await, expected, "seed {seed}");
}

#[tokio::test]
async fn retries_and_restarts_keep_each_toast_value_in_its_row() {
    let mut database = Database::sqlite();
    for seed in 0..20 {
        check(&mut database, seed).await;
    }
}

#[tokio::test]
#[ignore = "more seeds, on each database"]
async fn retries_and_restarts_keep_toast_values_in_each_database() {
    for mut database in Database::each().await {
        for seed in 20..70 {
            check(&mut database, seed).await;
        }
    }
}
