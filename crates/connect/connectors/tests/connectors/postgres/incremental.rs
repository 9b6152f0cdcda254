//! Incremental snapshots and their signals.

use std::collections::BTreeMap;

use runtime::Random;
use serde_json::json;
use vltava_connectors::snapshot_outcome;

use super::*;

const CONFIG: [(&str, &str); 6] = [
    ("signal.data.collection", "public.signals"),
    ("snapshot.mode", "no_data"),
    ("table.include.list", r"public\.t.*"),
    ("skipped.operations", "none"),
    ("incremental.snapshot.chunk.size", "5"),
    ("max.batch.size", "3"),
];
const TABLES: &str = "CREATE TABLE signals (id text, type text, data text, n serial PRIMARY KEY);
    CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 60)";

impl Fixture {
    fn signal(
        &self,
        id: &'static str,
        action: &'static str,
        data: serde_json::Value,
    ) -> impl Future<Output = Result<()>> + use<> {
        let config = Config::parse(&connector().description().keys, &self.config.iter().cloned().collect()).unwrap();
        let context = ConnectorContext::new("test", config, self.host.clone());
        async move { connector().signal(&context, id, &format!("{action}-snapshot"), &data).await }
    }

    fn outcome(&self, id: &str) -> Option<Result<u64>> {
        snapshot_outcome(&self.host.stored().offsets[0].1, id)
    }

    /// The number of records up to the end of a signal's snapshot, or its error.
    async fn finish(&mut self, id: &str) -> Result<usize> {
        let count = async {
            let mut records = 0;
            while self.outcome(id).is_none() {
                records += self.next().await.len();
            }
            self.outcome(id).unwrap().map(|_| records)
        };
        tokio::time::timeout(TIMEOUT, count).await.expect("the snapshot did not end")
    }
}

fn table(name: &str) -> serde_json::Value {
    json!({"data-collections": [name]})
}

/// A consumer's rows as `ID|VERSION|START OF THE LARGE VALUE`. Like the SQL sink, it keeps a value that an update lacks.
fn replay(records: &[Record]) -> Vec<String> {
    let (mut rows, mut deleted) = (BTreeMap::<String, (String, Option<String>)>::new(), None);
    for record in records.iter().filter(|record| record.value.schema.is_some()) {
        let (op, id) = (at(record, "op"), record.key.value.get("id").map(ToString::to_string).unwrap_or_default());
        let old = rows.remove(&id).and_then(|(_, large)| large);
        match &*op {
            "t" => rows.clear(),
            "d" => deleted = old,
            _ => {
                let sent = Some(at(record, "after.large")[..8].to_owned()).filter(|start| !start.starts_with("__"));
                let kept = if op == "c" { deleted.take().or(old) } else { old };
                rows.insert(id, (at(record, "after.v"), sent.or(kept)));
            }
        }
    }
    rows.into_iter().map(|(id, (version, large))| format!("{id}|{version}|{}", large.unwrap_or_default())).collect()
}

/// Changes, DDL, slow transactions and crashes between the batches of a snapshot.
async fn copy_equals_the_source(seed: u64) {
    let random = Random::seeded(seed);
    let below = |end: u64| random.next_u64() % end;
    let key = ["int PRIMARY KEY", "text COLLATE \"und-x-icu\" PRIMARY KEY", "numeric(9), PRIMARY KEY (day, id)"];
    let create = format!(
        "{TABLES}; DROP TABLE t; CREATE TABLE t (v int DEFAULT 0, large text, day date DEFAULT '2024-02-29', id {});
         ALTER TABLE t ALTER large SET STORAGE EXTERNAL; CREATE SEQUENCE fresh START 1000;
         INSERT INTO t (id, large) SELECT g, repeat(md5(g::text), 70) FROM generate_series(1, 80) g",
        key[seed as usize % key.len()]
    );
    let Some(mut fixture) = Fixture::new(&create, &CONFIG).await else { return };
    fixture.stream().await;
    fixture.signal("s", "execute", table("public.t")).await.unwrap();
    let (slow, mut records) = (fixture.db.connect().await, Vec::new());
    for round in 0..40 {
        let some = format!("WHERE abs(id::int) % 29 = {}", below(29));
        let change = match below(12) {
            0 => format!("DELETE FROM t {some}"),
            1 | 2 => format!("UPDATE t SET id = {} * nextval('fresh') {some}", below(2) as i64 * 2 - 1),
            3 => "INSERT INTO t (id, large) VALUES (-nextval('fresh'), 'inserted')".to_owned(),
            4 => format!("ALTER TABLE t ADD c{round} int; UPDATE t SET v = v + 1 {some}"),
            5 if seed % 7 == 6 => "TRUNCATE t".to_owned(),
            _ => format!("UPDATE t SET v = v + 1 {some}"),
        };
        let is_slow = change.starts_with("UPDATE") && below(2) == 0;
        slow.batch_execute(&format!("COMMIT; BEGIN; {change}; {}", if is_slow { "" } else { "COMMIT" })).await.unwrap();
        fixture.db.execute("SELECT pg_logical_emit_message(true, 'tick', '')").await;
        for _ in 0..=below(3) {
            if let Ok(batch) = tokio::time::timeout(Duration::from_millis(50), fixture.next()).await {
                records.extend(batch);
            }
        }
        if below(10) == 0 {
            fixture.start().await.unwrap();
        }
    }
    slow.batch_execute("COMMIT").await.unwrap();
    while fixture.outcome("s").is_none() {
        records.extend(fixture.next().await);
    }
    records.extend(fixture.drain().await);
    records.retain(|record| *record.topic == *"p.public.t");
    let expected = fixture.db.rows("SELECT id, v, left(large, 8) FROM t ORDER BY id::text COLLATE \"C\"").await;
    assert_eq!(replay(&records), expected, "seed {seed}");
    fixture.crash().await;
    fixture.slot("pg_drop_replication_slot(slot_name)").await;
}

#[tokio::test]
async fn copy_equals_the_source_after_changes_during_a_snapshot() {
    futures_util::future::join_all((0..3).map(copy_equals_the_source)).await;
}

#[tokio::test]
#[ignore = "more seeds"]
async fn copy_equals_the_source_for_many_seeds() {
    for seed in 3..42 {
        copy_equals_the_source(seed).await;
    }
}

#[tokio::test]
async fn row_precedes_a_change_that_its_chunk_did_not_see() {
    // The filter holds the read, after its snapshot, for as long as the test has the lock.
    let gate = "ALTER TABLE t ADD v int DEFAULT 0; SELECT pg_advisory_lock(1); CREATE FUNCTION gate() RETURNS bool
        SET lock_timeout = 0 LANGUAGE sql AS 'SELECT true FROM pg_advisory_xact_lock_shared(1)'";
    let Some(mut fixture) = Fixture::new(&format!("{TABLES}; {gate}"), &CONFIG).await else { return };
    fixture.stream().await;
    let data = json!({"data-collections": ["public.t"], "additional-condition": "id < 5 AND gate()"});
    fixture.signal("s", "execute", data).await.unwrap();
    let waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'advisory' AND datname = current_database()";
    while fixture.db.rows(waiting).await.is_empty() {
        let _ = tokio::time::timeout(Duration::from_millis(20), fixture.next()).await;
    }
    fixture.db.execute("UPDATE t SET v = 1 WHERE id = 3; UPDATE t SET id = 0 WHERE id = 2").await;
    fixture.db.execute("SELECT pg_advisory_unlock(1); TRUNCATE t").await;
    let records = fixture.take(9).await;
    for (index, read) in records.iter().enumerate().filter(|(_, record)| at(record, "op") == "r") {
        assert_eq!([at(read, "source.snapshot"), at(read, "after.v")], ["incremental", "0"]);
        assert!(index < 8 && records[..index].iter().all(|it| it.key != read.key), "{:?}", lines(&records));
    }
    assert_eq!(at(&records[8], "op"), "t");
}

#[tokio::test]
async fn invalid_signal_is_reported_and_the_stream_continues() {
    let keyless =
        "CREATE TABLE t2 AS SELECT g AS n, least(g, 5) AS same, nullif(g, 2) AS gap FROM generate_series(1, 6) g;
        ALTER TABLE t2 REPLICA IDENTITY FULL; CREATE TABLE t3 (id int PRIMARY KEY);
        CREATE TABLE t4 (id int PRIMARY KEY, n numeric(5, 2)); INSERT INTO t4 VALUES (1, 'NaN')";
    let Some(mut fixture) = Fixture::new(&format!("{TABLES}; {keyless}"), &CONFIG).await else { return };
    fixture.set(&[("event.converting.failure.handling.mode", "fail"), ("publication.autocreate.mode", "filtered")]);
    fixture.stream().await;
    let by = |column: &str| json!({"data-collections": ["public.t2"], "surrogate-key": column});
    let filtered = |filter: &str| {
        let conditions = [json!({"data-collection": "public.t", "filter": filter})];
        json!({"data-collections": ["public.t3?"], "additional-conditions": conditions})
    };
    let cases = [
        (json!(7), Err("invalid")),
        (json!({"data-collection": "public.t"}), Err("`data-collections`")),
        (json!({"type": "full"}), Err("`incremental`")),
        (table("public.t4"), Err("does not fit")),
        (table("t"), Err("matches no captured table")),
        (table("public.t2"), Err("surrogate-key")),
        (by("same"), Err("two rows")),
        (by("gap"), Err("nulls")),
        (filtered("true) OR (true"), Err("syntax")),
        (filtered("1 / (id - 30) < 9"), Err("division by zero")),
        (filtered("id < 8 OR id = 50"), Ok(8)),
        (by("n"), Ok(6)),
    ];
    for (id, (data, expected)) in cases.into_iter().enumerate() {
        fixture.db.execute(&format!("INSERT INTO signals VALUES ({id}, 'execute-snapshot', '{data}')")).await;
        match (fixture.finish(&id.to_string()).await, expected) {
            (Err(error), Err(part)) => assert!(error.message.contains(part), "{data}: {error}"),
            (outcome, expected) => assert_eq!(outcome, expected.map_err(Error::data), "{data}"),
        }
    }
}

#[tokio::test]
async fn snapshot_pauses_across_a_restart_and_stops() {
    let Some(mut fixture) = Fixture::new(TABLES, &CONFIG).await else { return };
    fixture.stream().await;
    for action in ["resume", "stop"] {
        fixture.signal(action, "execute", table("public.t")).await.unwrap();
        let mut rows = fixture.take(6).await.len();
        fixture.signal("p", "pause", json!({})).await.unwrap();
        rows += fixture.drain().await.len();
        fixture.start().await.unwrap();
        assert_eq!(lines(&fixture.drain().await), [""; 0]);
        assert_eq!(fixture.host.stored().details["incremental_snapshot"]["state"], "paused");
        fixture.signal("a", action, json!({})).await.unwrap();
        assert_eq!(fixture.finish(action).await.ok().map(|rest| rows + rest), (action == "resume").then_some(60));
    }
}

#[tokio::test]
async fn only_the_connector_can_signal_by_message() {
    let Some(mut fixture) = Fixture::new(TABLES, &CONFIG[1..]).await else { return };
    fixture.stream().await;
    let (slot, other) = (&fixture.db.name, json!({"id": "x", "type": "execute-snapshot", "data": table("public.t")}));
    fixture.db.execute(&format!("SELECT pg_logical_emit_message(true, 'vltava.signal.{slot}', '{other}')")).await;
    let sending = fixture.signal("s", "execute", table("public.t"));
    assert_eq!(tokio::join!(sending, fixture.finish("s")), (Ok(()), Ok(60)));
    assert_eq!(fixture.outcome("x"), None);
}

#[tokio::test]
async fn table_starts_again_only_for_many_key_updates() {
    let large = "ALTER TABLE t ADD n serial UNIQUE, ADD large text, ALTER large SET STORAGE EXTERNAL;
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_n_key; UPDATE t SET large = repeat('x', 2200)";
    let Some(mut fixture) = Fixture::new(&format!("{TABLES}; {large}"), &CONFIG).await else { return };
    fixture.stream().await;
    for (change, restarts) in [("n = n", false), ("n = n + 100", true)] {
        fixture.signal(change, "execute", table("public.t")).await.unwrap();
        fixture.take(1).await;
        fixture.db.execute(&format!("UPDATE t SET {change};").repeat(5)).await;
        assert!(fixture.finish(change).await.unwrap() >= 357);
        assert_eq!(fixture.host.warnings().messages().contains_key("public.t (snapshot restart)"), restarts);
    }
}

#[tokio::test]
async fn unfinished_table_of_debezium_starts_again() {
    let Some(mut fixture) = Fixture::new(TABLES, &CONFIG).await else { return };
    fixture.stream().await;
    let key = "incremental_snapshot_collections";
    let tables = json!([{(format!("{key}_id")): "public.t", (format!("{key}_additional_condition")): "id > 50"}]);
    fixture.host.stored().offsets[0].1.insert(key.to_owned(), tables.to_string().into());
    fixture.start().await.unwrap();
    assert_eq!(fixture.finish("debezium").await, Ok(10));
}
