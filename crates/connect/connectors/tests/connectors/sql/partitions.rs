//! The copy equals the source although partitions and tasks run at different speeds, and restart.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use connect_api::read::{END_HEADER, END_KEY, End, PART_HEADER, Part};
use connect_api::testing::TestHost;
use connect_api::{
    CommittedOffset, Config, ConnectorContext, Data, Error, ErrorKind, Header, Record, Result, SinkOffsets, SinkRecord,
    SinkTask, SourceOffset, SourcePartition, TaskContext, TaskHost, TopicPartition, async_trait,
};

use super::Database;
use super::sink::{UPSERT, event};
use crate::sinks::{self, plain, record, typed};

const PARTITIONS: usize = 3;
const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, code INT UNIQUE, big VARCHAR(40))";

/// The host of one sink's tasks.
#[derive(Default)]
struct Group {
    host: Arc<TestHost>,
    /// The offsets of other sinks.
    others: Vec<(String, SinkOffsets)>,
    /// Further keys of the sink's configuration.
    keys: Vec<(&'static str, &'static str)>,
    is_compacted: bool,
    is_trimmed: bool,
}

impl Group {
    fn evolving() -> Arc<Group> {
        Arc::new(Group { keys: vec![("auto.evolve", "true")], ..Group::default() })
    }
}

#[async_trait]
impl TaskHost for Group {
    async fn offset(&self, _: &SourcePartition) -> Result<Option<SourceOffset>> {
        Ok(None)
    }

    async fn interrupted(&self) {}

    async fn reject(&self, _: &SinkRecord, error: Error) -> Result<()> {
        Err(error)
    }

    async fn commit(&self, offsets: SinkOffsets) -> Result<()> {
        self.host.commit(offsets).await
    }

    async fn committed(&self, _: &str) -> Result<Vec<Option<CommittedOffset>>> {
        Ok((0..PARTITIONS).map(|index| self.host.stored().committed.get(&partition(index)).cloned()).collect())
    }

    async fn committed_by_other_sinks(&self) -> Result<Vec<(String, SinkOffsets)>> {
        Ok(self.others.clone())
    }

    async fn is_compacted(&self, _: &str) -> bool {
        self.is_compacted
    }

    async fn is_trimmed(&self, _: &str) -> Result<bool> {
        Ok(self.is_trimmed)
    }

    fn set_detail(&self, _: &str, _: serde_json::Value) {}
}

fn partition(index: usize) -> TopicPartition {
    TopicPartition::new("t", index as i32)
}

fn raw_header(key: &'static str, value: &impl ToString) -> vltava_client::Header {
    vltava_client::Header { key: key.into(), value: Some(value.to_string().into()) }
}

fn random(mut seed: u64) -> impl FnMut(usize) -> usize {
    move |bound| {
        seed += 1;
        BuildHasherDefault::<DefaultHasher>::default().hash_one(seed) as usize % bound
    }
}

/// A source table, and the records of its topic.
#[derive(Default)]
struct Topic {
    rows: BTreeMap<usize, (usize, String)>,
    logs: [Vec<SinkRecord>; PARTITIONS],
    truncates: i64,
    /// The header of the next records.
    part: Option<Part>,
    may_drop_rows: bool,
}

impl Topic {
    fn push(&mut self, index: usize, key: Data, value: &str) -> &mut Record {
        let mut next = record("t", self.logs[index].len() as i64, key, plain(value));
        next.origin.partition = partition(index);
        next.origin.key = (!next.record.key.value.is_null()).then(Default::default);
        next.origin.headers.extend(self.part.map(|part| raw_header(PART_HEADER, &part)));
        self.logs[index].push(next);
        &mut self.logs[index].last_mut().unwrap().record
    }

    /// Without `big`, the update has the placeholder of a TOAST value.
    fn set(&mut self, id: usize, code: usize, big: Option<String>) {
        let shown = big.as_deref().unwrap_or("__debezium_unavailable_value");
        let value = event("u", &format!(r#"{{"id":{id},"code":{code},"big":"{shown}"}}"#));
        self.push(id % PARTITIONS, plain(&id.to_string()), &value);
        self.rows.insert(id, (code, big.unwrap_or_else(|| self.rows[&id].1.clone())));
    }

    fn delete(&mut self, id: usize) {
        self.push(id % PARTITIONS, plain(&id.to_string()), &event("d", "null"));
        self.rows.remove(&id);
    }

    /// Writes a truncate to the first `reached` partitions.
    fn truncate(&mut self, reached: usize) {
        self.truncates += 1;
        let numbers = [(Record::BROADCAST_ID, self.truncates), (Record::BROADCAST_PARTITIONS, PARTITIONS as i64)];
        for index in 0..reached {
            let headers = numbers.map(|(key, number)| Header { key: key.into(), data: Data::schemaless(number) });
            self.push(index, Data::NULL, &event("t", "null")).headers.extend(headers);
        }
        self.rows.clear();
    }

    /// A migration removes and changes rows without events. The connector then reads the table while it changes.
    fn migrate_and_read(&mut self, id: i64, below: &mut impl FnMut(usize) -> usize) {
        self.rows.retain(|_, _| below(4) > 0);
        self.rows.values_mut().for_each(|(_, big)| *big = format!("m{}", below(2)));

        let mut rows = 0;
        for key in 0..12 {
            if let Some((code, big)) = self.rows.get(&key).cloned() {
                self.part = Some(Part::Row(id));
                self.set(key, code, Some(big));
                rows += 1;
            }
            self.part = Some(Part::Change(id));
            match (below(4), below(12)) {
                (0, changed) => self.set(changed, changed, Some(format!("c{key}"))),
                (1, changed) => self.delete(changed),
                _ => {}
            }
        }

        self.end(id, rows);
    }

    fn end(&mut self, id: i64, rows: u64) {
        self.part = None;
        let count = if self.may_drop_rows { "upper bound" } else { "exact" };
        let source = [("count", count), ("absent", r#"["gone"]"#)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let end = End { id, rows, has_key: true, source, ..End::default() };
        let numbers = [(Record::BROADCAST_ID, id), (Record::BROADCAST_PARTITIONS, PARTITIONS as i64)];
        for index in 0..PARTITIONS {
            let headers = numbers.map(|(key, number)| Header { key: key.into(), data: Data::schemaless(number) });
            self.push(index, Data::schemaless(END_KEY), "null").headers.extend(headers);
            self.logs[index].last_mut().unwrap().origin.headers.push(raw_header(END_HEADER, &end));
        }
    }

    fn generate(below: &mut impl FnMut(usize) -> usize) -> Topic {
        let mut topic = Topic::default();
        for step in 0..60 {
            let (id, other, code) = (below(9), below(9), below(12));
            let is_free = topic.rows.values().all(|row| row.0 != code);
            match (below(20), topic.rows.get(&id).cloned(), topic.rows.get(&other).cloned()) {
                (0, ..) => topic.truncate(PARTITIONS),
                // The source crashes within a truncate, and writes it again.
                (1, ..) => [1 + below(2), PARTITIONS].into_iter().for_each(|reached| topic.truncate(reached)),
                (2..5, Some(_), _) => topic.delete(id),
                (5..12, Some((own, _)), Some((its, _))) if id != other => {
                    topic.set(id, 100 + step, None);
                    topic.set(other, own, None);
                    topic.set(id, its, None);
                }
                _ if is_free => topic.set(id, code, Some(format!("v{step}"))),
                _ => {}
            }
        }
        topic
    }
}

/// A task with its partitions, as a worker runs it.
struct Member {
    task: Box<dyn SinkTask>,
    /// The next offset of each of its partitions.
    positions: BTreeMap<usize, usize>,
}

impl Member {
    async fn start(group: &Arc<Group>, database: &Database, own: &[usize]) -> Member {
        let (connector, url) = (crate::connector("sql-sink"), database.url());
        let pairs = UPSERT.into_iter().chain([
            ("connection.url", &*url),
            ("truncate.enabled", "true"),
            ("auto.create", "true"),
        ]);
        let pairs = pairs.chain(group.keys.iter().copied());
        let pairs = pairs.filter(|(key, _)| *key != "pk.fields" || !group.keys.contains(&("auto.evolve", "true")));
        let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let config = Config::parse(&connector.description().keys, &properties).unwrap();
        config.warnings().pass_to(group.host.warnings());
        let context = TaskContext::new(ConnectorContext::new("c", config, group.host.clone()), 0, group.clone());
        let (mut task, committed) =
            (sinks::sink(connector.start(context).await.unwrap()), group.committed("t").await.unwrap());
        task.open(&Vec::from_iter(own.iter().map(|index| (partition(*index), committed[*index].clone()))))
            .await
            .unwrap();
        let position = |index: &usize| (*index, committed[*index].as_ref().map_or(0, |it| it.offset as usize));
        Member { task, positions: own.iter().map(position).collect() }
    }

    /// Passes up to `count` records of a partition, and commits.
    async fn step(&mut self, group: &Group, topic: &Topic, index: usize, count: usize) {
        self.try_step(group, topic, index, count).await.unwrap();
    }

    async fn try_step(&mut self, group: &Group, topic: &Topic, index: usize, count: usize) -> Result<()> {
        let rest = &topic.logs[index][self.positions[&index]..];
        let batch = &rest[..if self.task.paused().contains(&partition(index)) { 0 } else { count.min(rest.len()) }];
        self.task.put(batch).await?;
        *self.positions.get_mut(&index).unwrap() += batch.len();
        let consumed =
            self.positions.iter().map(|(index, next)| (partition(*index), CommittedOffset::new(*next as i64)));
        group.commit(self.task.flush(consumed.collect()).await?).await
    }
}

/// One task has the partitions 0 and 2, and the other has 1.
async fn consume(group: Arc<Group>, database: &Database, topic: &Topic, below: &mut impl FnMut(usize) -> usize) {
    const ASSIGNMENT: [&[usize]; 2] = [&[0, 2], &[1]];
    let mut members =
        [Member::start(&group, database, ASSIGNMENT[0]).await, Member::start(&group, database, ASSIGNMENT[1]).await];
    let ends = Vec::from_iter(topic.logs.iter().map(|log| log.len() as i64));
    for round in 0.. {
        let committed = group.committed("t").await.unwrap();
        if committed.iter().map(|it| it.as_ref().map_or(0, |it| it.offset)).eq(ends.iter().copied()) {
            break;
        }
        assert!(round < 600, "no progress after {committed:?} of {ends:?}");
        let index = below(PARTITIONS);
        if round < 40 && below(8) == 0 {
            members[index % 2] = Member::start(&group, database, ASSIGNMENT[index % 2]).await;
        }
        members[index % 2].step(&group, topic, index, below(12)).await;
        if round > 80 {
            // Only time ends a cycle of exchanged values.
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(1)).await;
            tokio::time::resume();
        }
    }
}

async fn copy(database: &mut Database, topic: &Topic, below: &mut impl FnMut(usize) -> usize) {
    consume(Arc::default(), database, topic, below).await;
    let expected = Vec::from_iter(topic.rows.iter().map(|(id, (code, big))| format!("{id}|{code}|{big}")));
    assert_eq!(database.rows("SELECT * FROM t ORDER BY id").await, expected);
}

#[tokio::test]
async fn generated_truncates_and_exchanged_values_give_the_sources_rows() {
    for mut database in Database::each().await {
        for seed in 0..if matches!(database, Database::Sqlite(..)) { 25 } else { 5 } {
            database.execute(TABLE).await;
            let mut below = random(seed << 32);
            copy(&mut database, &Topic::generate(&mut below), &mut below).await;
        }
    }
}

#[tokio::test]
async fn new_reads_give_the_sources_rows_and_leave_no_side_table() {
    for mut database in Database::each().await {
        for seed in 0..if matches!(database, Database::Sqlite(..)) { 20 } else { 4 } {
            database.execute(TABLE).await;
            let (mut below, mut topic) = (random(seed << 32), Topic::default());
            for round in 1..=2 {
                (0..12).filter(|id| id % 3 != round).for_each(|id| topic.set(id, id, Some("old".to_owned())));
                topic.migrate_and_read(10 * seed as i64 + round as i64, &mut below);
            }
            topic.set(20, 20, Some("later".to_owned()));
            copy(&mut database, &topic, &mut below).await;
        }
        let tables = match database {
            Database::Sqlite(..) => "(SELECT name FROM sqlite_master)",
            Database::Postgres(_) => "(SELECT tablename AS name FROM pg_tables)",
            Database::MariaDb(_) => {
                "(SELECT table_name AS name FROM information_schema.tables WHERE table_schema = database())"
            }
        };
        let sides = format!("SELECT name FROM {tables} q WHERE name LIKE 'vltava!_read!_%' ESCAPE '!'");
        assert_eq!(database.rows(&sides).await, [""; 0]);
    }
}

/// A type in Connect's JSON, and a value of it.
const TYPES: [(&str, &str); 7] = [
    (r#""type":"boolean""#, "true"),
    (r#""type":"int16""#, "2"),
    (r#""type":"int64""#, "5000000000"),
    (r#""type":"string","name":"io.debezium.data.Uuid""#, r#""00000000-0000-4000-8000-000000000001""#),
    (r#""type":"string""#, r#""a text that is longer than the 36 characters of a UUID""#),
    (r#""type":"bytes""#, r#""AP+A""#),
    (r#""type":"array","items":{"type":"int32"}"#, "[1]"),
];

impl Topic {
    /// A captured row with each of the [`TYPES`], from the one at `shift` on. Its key is text if `shift` is odd.
    fn set_typed(&mut self, id: usize, shift: usize, has_values: bool) {
        let (key_type, key) =
            if shift % 2 == 1 { ("string", format!(r#""k{id}""#)) } else { ("int32", id.to_string()) };
        let mut fields = vec![format!(r#"{{"field":"id","type":"{key_type}"}}"#)];
        let mut values = vec![format!(r#""id":{key}"#)];
        let data = |fields: &[String], values: &[String]| {
            typed(
                &format!(r#"{{"type":"struct","fields":[{}]}}"#, fields.join(",")),
                &format!("{{{}}}", values.join(",")),
            )
        };
        let key = data(&fields, &values);
        for (index, (kind, value)) in TYPES.iter().cycle().skip(shift).take(TYPES.len()).enumerate() {
            fields.push(format!(r#"{{"field":"c{index}","optional":true,{kind}}}"#));
            values.push(format!(r#""c{index}":{}"#, if has_values { value } else { "null" }));
        }
        let record = self.push(id % PARTITIONS, key, "null");
        record.value = data(&fields, &values);
        record.headers.push(Header { key: "__debezium.context.taskId".into(), data: Data::schemaless("0") });
    }
}

/// The types and the rows that a new sink has after a topic.
async fn typed_copy(database: &mut Database, topic: &Topic, seed: u64) -> Vec<String> {
    database.execute("DROP TABLE IF EXISTS t; DROP TABLE IF EXISTS vltava_reads").await;
    let group = Group::evolving();
    consume(group.clone(), database, topic, &mut random(seed << 32)).await;
    // A change that the sink skips before the read is a difference until its end, which another task may apply.
    let mut warnings = group.host.warnings().messages();
    warnings.remove("t (skipped)");
    assert_eq!(warnings, BTreeMap::new());
    contents(database).await
}

/// The types, the primary key and the rows of a table with the [`TYPES`].
async fn contents(database: &mut Database) -> Vec<String> {
    let (kind, schema) = match database {
        Database::Postgres(_) => ("udt_name", "'public'"),
        _ => ("column_type", "database()"),
    };
    let types = format!(
        "SELECT column_name, {kind} FROM information_schema.columns WHERE table_name = 't' AND table_schema = {schema} ORDER BY 1"
    );
    let cell = |index: usize| match database {
        Database::Postgres(_) => format!("c{index}"),
        _ => format!("hex(c{index})"),
    };
    let rows = format!("SELECT id, {} FROM t ORDER BY id", Vec::from_iter((0..TYPES.len()).map(cell)).join(", "));
    let key = format!(
        "SELECT constraint_type FROM information_schema.table_constraints WHERE table_name = 't' AND table_schema = {schema}
         AND constraint_type = 'PRIMARY KEY'"
    );
    [database.rows(&types).await, database.rows(&key).await, database.rows(&rows).await].concat()
}

#[tokio::test]
async fn columns_have_their_new_types_after_a_read_with_values_with_nulls_or_without_rows() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        for shift in 1..TYPES.len() {
            let (mut topic, mut fresh) = (Topic::default(), Topic::default());
            let (rows, has_values) = [(5, true), (5, false), (0, false)][shift % 3];
            (0..6).for_each(|id| topic.set_typed(id, 0, true));
            topic.part = Some(Part::Due);
            topic.set_typed(7, shift, true);
            topic.set_typed(8, shift + 1, true);
            topic.part = Some(Part::Row(1));
            (0..rows).for_each(|id| topic.set_typed(id, shift, has_values));
            topic.end(1, rows as u64);

            (0..rows).for_each(|id| fresh.set_typed(id, shift, has_values));
            for id in 9..12 {
                topic.set_typed(id, shift, true);
                fresh.set_typed(id, shift, true);
            }
            let wanted = typed_copy(&mut database, &fresh, 0).await;
            assert_eq!(typed_copy(&mut database, &topic, shift as u64).await, wanted, "shift {shift}");
        }
    }
}

#[tokio::test]
async fn replacement_of_columns_continues_after_a_failure_between_two() {
    let Some(mut database) = Database::postgres().await else { return };
    let (mut topic, mut fresh) = (Topic::default(), Topic::default());
    (0..3).for_each(|id| fresh.set_typed(id, 1, true));
    let wanted = typed_copy(&mut database, &fresh, 0).await;

    database.execute("DROP TABLE t").await;
    let group = Group::evolving();
    (0..6).for_each(|id| topic.set_typed(id, 0, true));
    consume(group.clone(), &database, &topic, &mut random(1)).await;
    database.execute("CREATE VIEW v AS SELECT c4 FROM t; CREATE INDEX own ON t (c0, id)").await;
    topic.part = Some(Part::Row(1));
    (0..3).for_each(|id| topic.set_typed(id, 1, true));
    topic.end(1, 3);

    let mut member = Member::start(&group, &database, &[0, 1, 2]).await;
    let mut outcome = Ok(());
    for round in 0..4 * PARTITIONS {
        if outcome.is_ok() {
            outcome = member.try_step(&group, &topic, round % PARTITIONS, 9).await;
        }
    }
    let message = outcome.unwrap_err().message;
    assert!(message.contains("the column c4 of t") && message.contains("view v depends"), "{message}");
    database.execute("DROP VIEW v").await;
    consume(group, &database, &topic, &mut random(2)).await;
    assert_eq!(contents(&mut database).await, wanted);
    assert_eq!(database.rows("SELECT 1 FROM pg_indexes WHERE indexname = 'own'").await, ["1"]);
}

impl Topic {
    /// A captured row with the key `id`, and with these fields' types and values.
    fn set_fields(&mut self, id: usize, fields: &[(&str, &str, &str)]) {
        let number = id.to_string();
        let data = |fields: &[(&str, &str, &str)]| {
            let types = fields.iter().map(|(name, kind, _)| format!(r#"{{"field":"{name}","type":"{kind}"}}"#));
            let values = fields.iter().map(|(name, _, value)| format!(r#""{name}":{value}"#));
            let schema = format!(r#"{{"type":"struct","fields":[{}]}}"#, Vec::from_iter(types).join(","));
            typed(&schema, &format!("{{{}}}", Vec::from_iter(values).join(",")))
        };
        let all = [&[("id", "int32", &*number)], fields].concat();
        let record = self.push(id % PARTITIONS, data(&all[..1]), "null");
        record.value = data(&all);
        record.headers.push(Header { key: "__debezium.context.taskId".into(), data: Data::schemaless("0") });
    }
}

#[tokio::test]
async fn read_keeps_chosen_types_and_indexes_and_changes_only_the_column_of_a_changed_field() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database
            .execute(
                "CREATE TABLE t (id INT PRIMARY KEY, day DATE, wide BIGINT DEFAULT 7, a INT, b INT, UNIQUE (a, b))",
            )
            .await;
        let (group, mut topic) = (Group::evolving(), Topic::default());
        let set = |topic: &mut Topic, id: usize, kind: &str| {
            let (day, number) = (r#""2026-01-31""#, id.to_string());
            topic.set_fields(
                id,
                &[("day", "string", day), ("wide", "int32", "1"), ("a", kind, &number), ("b", "int32", "0")],
            );
        };
        (0..3).for_each(|id| set(&mut topic, id, "int32"));
        consume(group.clone(), &database, &topic, &mut random(1)).await;
        topic.part = Some(Part::Row(1));
        (1..3).for_each(|id| set(&mut topic, id, "double"));
        topic.end(1, 2);
        set(&mut topic, 3, "double");
        consume(group.clone(), &database, &topic, &mut random(2)).await;

        assert_eq!(database.rows("SELECT id, a, b FROM t ORDER BY id").await, ["1|1|0", "2|2|0", "3|3|0"]);
        let schema = if matches!(database, Database::Postgres(_)) { "'public'" } else { "database()" };
        let own = format!("table_name = 't' AND table_schema = {schema}");
        let types = format!(
            "SELECT left(data_type, 6) FROM information_schema.columns WHERE {own} AND column_name NOT IN ('id', 'b') ORDER BY column_name"
        );
        assert_eq!(database.rows(&types).await, ["double", "date", "bigint"]);
        let keys = format!("SELECT column_name FROM information_schema.key_column_usage WHERE {own} ORDER BY 1");
        assert_eq!(database.rows(&keys).await, ["a", "b", "id"]);
        assert_eq!(group.host.warnings().messages(), BTreeMap::new());
    }
}

#[tokio::test]
async fn old_type_is_no_choice_while_a_condition_requests_the_read() {
    let Some(mut database) = Database::postgres().await else { return };
    database.execute("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)").await;
    let (group, mut topic) = (Group::evolving(), Topic { part: Some(Part::Reported), ..Topic::default() });
    topic.set_fields(0, &[("v", "int32", "1")]);
    consume(group.clone(), &database, &topic, &mut random(1)).await;
    topic.part = Some(Part::Row(1));
    topic.set_fields(0, &[("v", "int32", "1")]);
    topic.end(1, 1);
    consume(group, &database, &topic, &mut random(1)).await;
    assert_eq!(database.rows("SELECT v, pg_typeof(v) FROM t").await, ["1|integer"]);
}

#[tokio::test]
async fn read_follows_a_rename_in_case_but_keeps_a_chosen_spelling() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, userid INT, own INT)").await;
        let mut topic = Topic::default();
        (0..6).for_each(|id| topic.set_fields(id, &[("userid", "int32", "1"), ("Own", "int32", "1")]));
        topic.part = Some(Part::Row(1));
        for id in 0..3 {
            topic.set_fields(id, &[("userId", "int32", "2"), ("Own", "int32", "2")]);
            let header =
                Header { key: "__vltava.former.names".into(), data: Data::schemaless(r#"{"userId":["userid"]}"#) };
            topic.logs[id].last_mut().unwrap().record.headers.push(header);
        }
        topic.end(1, 3);
        consume(Group::evolving(), &database, &topic, &mut random(1)).await;

        let schema = if matches!(database, Database::Postgres(_)) { "'public'" } else { "database()" };
        let names = format!(
            "SELECT column_name FROM information_schema.columns WHERE table_name = 't' AND table_schema = {schema} ORDER BY 1"
        );
        assert_eq!(database.rows(&names).await, ["id", "own", "userId"]);
        assert_eq!(database.rows("SELECT * FROM t ORDER BY id").await, ["0|2|2", "1|2|2", "2|2|2"]);
    }
}

#[tokio::test]
async fn read_clears_a_column_that_the_source_has_lost_but_not_that_of_an_application() {
    for mut database in Database::each().await {
        database
            .execute("CREATE TABLE t (id INT PRIMARY KEY, gone INT, own INT); INSERT INTO t VALUES (0, 1, 2)")
            .await;
        let mut topic = Topic { part: Some(Part::Row(1)), ..Topic::default() };
        topic.set_fields(0, &[]);
        topic.end(1, 1);
        consume(Group::evolving(), &database, &topic, &mut random(1)).await;
        assert_eq!(database.rows("SELECT * FROM t").await, ["0||2"]);
    }
}

#[tokio::test]
async fn read_removes_rows_only_from_a_table_that_the_sink_has_created_or_may_empty() {
    for (exists, is_exclusive, removes) in [(false, false, true), (true, false, false), (true, true, true)] {
        for mut database in Database::each().await {
            if exists {
                database.execute("CREATE TABLE t (id INT PRIMARY KEY)").await;
            }
            let mut keys = vec![("connector.class", "sql-sink"), ("auto.evolve", "true")];
            keys.extend(is_exclusive.then_some(("table.exclusive", "true")));
            let (group, mut topic) = (Arc::new(Group { keys, ..Group::default() }), Topic::default());
            topic.set_fields(0, &[]);
            consume(group.clone(), &database, &topic, &mut random(1)).await;
            database.execute("INSERT INTO t VALUES (9)").await;
            topic.part = Some(Part::Row(1));
            topic.set_fields(0, &[]);
            topic.end(1, 1);
            consume(group.clone(), &database, &topic, &mut random(1)).await;

            assert_eq!(database.rows("SELECT id FROM t WHERE id = 9").await.is_empty(), removes);
            let report = group.host.warnings().messages().remove("t (read)");
            assert_eq!(report.is_some_and(|it| it.contains("table.exclusive") && it.ends_with("dismissal)")), !removes);
        }
    }
}

#[tokio::test]
async fn table_that_is_created_from_a_trimmed_topic_is_a_difference() {
    let group = Arc::new(Group { keys: vec![("auto.evolve", "true")], is_trimmed: true, ..Group::default() });
    let mut topic = Topic::default();
    topic.set_fields(0, &[]);
    consume(group.clone(), &Database::sqlite(), &topic, &mut random(1)).await;
    assert!(group.host.warnings().messages()["t (created)"].contains("--replace"));
}

#[tokio::test]
async fn rows_without_a_key_are_skipped_only_if_the_connector_repairs() {
    let Some(database) = Database::postgres().await else { return };
    let (group, mut topic) = (Group::evolving(), Topic::default());
    topic.push(0, Data::NULL, &event("c", r#"{"id":1}"#));
    let mut member = Member::start(&group, &database, &[0]).await;
    assert!(member.task.put(&topic.logs[0]).await.unwrap_err().message.contains("has no key"));

    topic.logs[0][0].origin.headers.push(raw_header("__vltava.auto.repair", &true));
    member.step(&group, &topic, 0, 1).await;
    assert_eq!(Vec::from_iter(group.host.warnings().messages().into_keys()), ["t (no key)"]);
}

#[tokio::test]
async fn skipped_truncate_is_reported_unless_a_read_follows() {
    for (part, expected) in [(None, &["t (truncate)"][..]), (Some(Part::Due), &[])] {
        let (group, mut topic) =
            (Arc::new(Group { keys: vec![("truncate.enabled", "false")], ..Group::default() }), Topic::default());
        topic.set(0, 0, Some("v".to_owned()));
        topic.part = part;
        topic.truncate(PARTITIONS);
        let database = Database::sqlite();
        Member::start(&group, &database, &[0]).await.step(&group, &topic, 0, 2).await;
        assert_eq!(Vec::from_iter(group.host.warnings().messages().into_keys()), expected);
    }
}

#[tokio::test]
async fn read_that_is_not_applied_names_the_further_column() {
    let Some(database) = Database::postgres().await else { return };
    let (group, mut topic) = (Group::evolving(), Topic::default());
    topic.set_fields(0, &[("v", "int32", "1")]);
    consume(group.clone(), &database, &topic, &mut random(1)).await;
    topic.part = Some(Part::Row(1));
    topic.set_fields(0, &[("v", "boolean", "true")]);
    topic.end(1, 2);
    consume(group.clone(), &database, &topic, &mut random(1)).await;
    assert!(group.host.warnings().messages()["t (read)"].contains("values of v go to the column v_vltava_"));
}

#[tokio::test]
async fn change_that_is_skipped_before_a_read_is_a_difference() {
    let (mut database, group, mut topic) = (Database::sqlite(), Arc::<Group>::default(), Topic::default());
    database.execute("CREATE TABLE t (id INT PRIMARY KEY, code INT CHECK (code < 5), big TEXT)").await;
    topic.part = Some(Part::Due);
    topic.set(0, 5, Some("due".to_owned()));
    consume(group.clone(), &database, &topic, &mut random(1)).await;
    assert_eq!(Vec::from_iter(group.host.warnings().messages().into_keys()), ["t (skipped)"]);
}

#[tokio::test]
async fn short_read_removes_rows_only_if_nothing_but_compaction_can_have_taken_its_own() {
    for cause in ["compaction", "no compaction", "retention", "the source", "tolerance", "a transform", "moved offsets"]
    {
        let mut database = Database::sqlite();
        database.execute(&format!("{TABLE}; INSERT INTO t VALUES (9, 9, 'old')")).await;
        let mut topic = Topic { may_drop_rows: cause == "the source", ..Topic::default() };
        topic.set(0, 0, Some("old".to_owned()));
        topic.end(1, 1);
        topic.set(7, 7, Some("later".to_owned()));

        let keys = match cause {
            "tolerance" => vec![("errors.tolerance", "all")],
            "a transform" => vec![("transforms", "f"), ("transforms.f.type", "Filter")],
            _ => Vec::new(),
        };
        let group = Arc::new(Group {
            keys,
            is_compacted: cause != "no compaction",
            is_trimmed: cause == "retention",
            ..Group::default()
        });
        if cause == "moved offsets" {
            group.commit([(partition(0), CommittedOffset::new(1))].into()).await.unwrap();
        }
        let mut member = Member::start(&group, &database, &[0, 1, 2]).await;
        for round in 0..4 * PARTITIONS {
            member.step(&group, &topic, round % PARTITIONS, 9).await;
        }

        let expected: &[&str] = if cause == "compaction" { &["7"] } else { &["7", "9"] };
        assert_eq!(database.rows("SELECT id FROM t WHERE id > 0 ORDER BY id").await, expected, "{cause}");
        assert_eq!(group.host.warnings().messages().contains_key("t (read)"), cause != "compaction", "{cause}");
    }
}

#[tokio::test]
async fn read_removes_nothing_from_a_table_that_another_sink_writes() {
    let mut database = Database::sqlite();
    database.execute(TABLE).await;
    let (other, mut topic) = (Arc::<Group>::default(), Topic::default());
    topic.set(21, 21, Some("of another shard".to_owned()));
    Member::start(&other, &database, &[0]).await.step(&other, &topic, 0, 1).await;
    let offsets = [(TopicPartition::new("other", 0), other.host.stored().committed[&partition(0)].clone())];

    let group = Arc::new(Group { others: vec![("connect-other".to_owned(), offsets.into())], ..Group::default() });
    let mut topic = Topic::default();
    topic.migrate_and_read(1, &mut |bound| bound - 1);
    let mut member = Member::start(&group, &database, &[0, 1, 2]).await;
    for round in 0..2 * PARTITIONS {
        member.step(&group, &topic, round % PARTITIONS, 2).await;
    }
    assert_eq!(database.rows("SELECT id FROM t").await, ["21"]);
    assert!(group.host.warnings().messages()["t (read)"].contains("connect-other"));
}

#[tokio::test]
async fn first_row_after_the_read_of_an_empty_table_is_no_sign_of_a_lost_table() {
    let (mut database, group, mut topic) = (Database::sqlite(), Arc::<Group>::default(), Topic::default());
    for _ in 0..2 {
        topic.migrate_and_read(topic.logs[0].len() as i64 + 1, &mut |bound| bound - 1);
        let mut member = Member::start(&group, &database, &[0, 1, 2]).await;
        for round in 0..2 * PARTITIONS {
            member.step(&group, &topic, round % PARTITIONS, 9).await;
        }
        // A restarted task commits the same offsets again.
        Member::start(&group, &database, &[0, 1, 2]).await.step(&group, &topic, 0, 9).await;
        topic.set(0, 0, Some("first".to_owned()));
    }
    assert_eq!(database.rows("SELECT big FROM t").await, ["m1"]);
    assert_eq!(group.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn values_that_one_statement_has_exchanged_arrive() {
    for mut database in Database::each().await {
        database.execute(&format!("{TABLE}; INSERT INTO t VALUES (0, 0, 'a'), (1, 1, 'b'), (2, 2, 'c')")).await;
        let mut topic = Topic::default();
        (0..3).for_each(|id| topic.set(id, (id + 1) % 3, Some("new".to_owned())));
        copy(&mut database, &topic, &mut random(1)).await;
    }
}

#[tokio::test]
async fn truncate_waits_for_the_truncate_of_a_referencing_table() {
    let Some(mut database) = Database::postgres().await else { return };
    let child = "CREATE TABLE child (id INT REFERENCES t); INSERT INTO child VALUES (1)";
    database.execute(&format!("{TABLE}; INSERT INTO t VALUES (1, 1, 'old'); {child}")).await;
    let (group, mut topic) = (Arc::default(), Topic::default());
    topic.truncate(PARTITIONS);
    topic.set(1, 2, Some("new".to_owned()));
    let mut member = Member::start(&group, &database, &[0, 1, 2]).await;
    for expected in ["old", "new"] {
        for round in 0..2 * PARTITIONS {
            member.step(&group, &topic, round % PARTITIONS, 2).await;
        }
        assert_eq!(database.rows("SELECT big FROM t").await, [expected]);
        database.execute("DELETE FROM child").await;
    }
}

#[tokio::test]
async fn truncate_in_only_one_partition_stops_the_task() {
    let mut database = Database::sqlite();
    database.execute(&format!("{TABLE}; INSERT INTO t VALUES (1, 1, 'newer')")).await;
    let mut member = Member::start(&Arc::default(), &database, &[0]).await;
    let error = member.task.put(&[record("t", 0, Data::NULL, plain(&event("t", "null")))]).await.unwrap_err();
    assert!(error.kind == ErrorKind::Fatal && error.message.contains("truncate.enabled=false"), "{error}");
    assert_eq!(database.rows("SELECT big FROM t").await, ["newer"]);
}
