//! Restarts during snapshots and transactions, and the position of the slot.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{ErrorKind, Record};
use serde_json::json;

use super::{Fixture, TIMEOUT, at, lines};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

/// The rows that a consumer has after these records, as `TABLE|ID|V`. With `is_exact`, no row may be added twice.
fn replay(records: &[Record], is_exact: bool) -> Vec<String> {
    let mut rows = BTreeMap::new();
    for record in records.iter().filter(|record| record.value.schema.is_some()) {
        let key = format!("{}|{}", at(record, "source.table"), record.key.value.get("id").unwrap());
        let op = at(record, "op");
        let earlier = if op == "d" { rows.remove(&key) } else { rows.insert(key.clone(), at(record, "after.v")) };
        assert!(!is_exact || op == "d" || earlier.is_some() == (op == "u"), "{op} {key}");
    }
    let mut rows: Vec<String> = rows.into_iter().map(|(key, value)| format!("{key}|{value}")).collect();
    rows.sort();
    rows
}

#[tokio::test]
async fn snapshot_without_a_stream_warns_when_it_resumes() {
    let sql = format!("{TABLE}; INSERT INTO t SELECT generate_series(1, 100)");
    let keys = [("max.batch.size", "20"), ("snapshot.mode", "initial_only")];
    let Some(mut fixture) = Fixture::new(&sql, &keys).await else { return };
    for is_resumed in [false, true] {
        fixture.start().await.unwrap();
        while fixture.next().await.is_empty() {}
        assert_eq!(fixture.host.warnings().messages().contains_key("public.t (resumed)"), is_resumed);
        fixture.crash().await;
    }
}

/// Crashes after every few batches, and changes rows on both sides of the cursor while the task is down.
async fn interrupted_snapshot(key_type: &str, is_exact: bool) {
    let tables = ["a", "b", "c"];
    let for_all = |sql: String| tables.map(|table| sql.replace("TBL", table)).join(";");
    let create = format!(
        "CREATE TABLE TBL (id {key_type} PRIMARY KEY, v int);
         INSERT INTO TBL SELECT g, 0 FROM generate_series(1, 100) g"
    );
    let Some(mut fixture) = Fixture::new(&for_all(create), &[("max.batch.size", "20")]).await else { return };
    let mut records = Vec::new();
    for round in 1..=4 {
        fixture.start().await.unwrap();
        let reads = |records: &[Record]| records.iter().filter(|record| at(record, "op") == "r").count();
        while reads(&records) < round * 60 {
            records.extend(fixture.next().await);
        }
        if !is_exact {
            records.extend(fixture.poll().await.unwrap().records);
        }
        fixture.crash().await;
        let changes = format!(
            "UPDATE TBL SET v = v + 1 WHERE id::int % 7 = {round}; DELETE FROM TBL WHERE id::int % 19 = {round};
             INSERT INTO TBL VALUES (-{round}, 0), (900 + {round}, 0);
             UPDATE TBL SET id = -10 * id::int WHERE id::int = 90 + {round};
             UPDATE TBL SET id = 990 + {round} WHERE id::int = 10 + {round}"
        );
        fixture.db.execute(&for_all(changes)).await;
    }
    fixture.start().await.unwrap();
    while !records.iter().any(|record| at(record, "source.snapshot") == "last")
        || fixture.host.stored().offsets[0].1.contains_key("snapshot")
    {
        records.extend(fixture.next().await);
    }
    fixture.db.execute("UPDATE c SET v = 50 WHERE id::int < 5").await;
    records.extend(fixture.drain().await);
    let mut expected = fixture.db.rows(&for_all("SELECT 'TBL', id, v FROM TBL".to_owned())).await;
    expected.sort();
    assert_eq!(replay(&records, is_exact), expected);
    fixture.await_only_slot(&fixture.db.name).await;
}

#[tokio::test]
async fn snapshot_resumes_at_an_integer_key_without_duplicates() {
    interrupted_snapshot("int", true).await;
}

#[tokio::test]
async fn snapshot_resumes_at_a_text_key_in_its_collation() {
    interrupted_snapshot("varchar(9) COLLATE \"und-x-icu\"", true).await;
}

#[tokio::test]
async fn rows_beyond_the_stored_offset_get_their_deletes() {
    interrupted_snapshot("int", false).await;
}

#[tokio::test]
async fn table_without_a_key_is_read_again() {
    let sql = "CREATE TABLE t AS SELECT generate_series(1, 5) AS v; ALTER TABLE t REPLICA IDENTITY FULL";
    let Some(mut fixture) = Fixture::new(sql, &[("max.batch.size", "2")]).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.next().await), ["r null null {v=1}", "r null null {v=2}"]);
    fixture.start().await.unwrap();
    let values: Vec<String> = fixture.take(5).await.iter().map(|record| at(record, "after.v")).collect();
    assert_eq!(values, ["1", "2", "3", "4", "5"]);
}

#[tokio::test]
async fn table_that_is_rewritten_during_the_snapshot_loses_no_rows() {
    let sql = "CREATE TABLE a AS SELECT generate_series(1, 9) AS id; ALTER TABLE a ADD PRIMARY KEY (id);
        CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (77)";
    let Some(mut fixture) = Fixture::new(sql, &[("max.batch.size", "1")]).await else { return };
    fixture.start().await.unwrap();
    fixture.next().await;
    fixture.db.execute("ALTER TABLE b ALTER id TYPE bigint").await;
    assert_eq!(fixture.failure().await.kind, ErrorKind::Failed);
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(9).await)[8], "r {id=77} null {id=77}");
}

#[tokio::test]
async fn transaction_resumes_between_rows_with_the_same_position() {
    let config = [("max.batch.size", "70"), ("provide.transaction.metadata", "true")];
    let Some(mut fixture) = Fixture::new(TABLE, &config).await else { return };
    fixture.stream().await;
    // A late START_REPLICATION of this task could take the slot from the next one.
    fixture.crash().await;
    // This transaction has the lower positions but commits later.
    let other = fixture.db.connect().await;
    other.batch_execute("BEGIN; INSERT INTO t VALUES (0)").await.unwrap();
    fixture.db.execute("COPY t FROM PROGRAM 'seq 300'").await;
    other.batch_execute("COMMIT").await.unwrap();
    let mut records = Vec::new();
    while records.len() < 305 {
        fixture.start().await.unwrap();
        records.extend(fixture.take(1).await);
    }
    let summary = |record: &Record| match &*record.topic {
        "p.transaction" => format!("{} {}", at(record, "status"), at(record, "event_count")),
        _ => format!("{} {}", at(record, "after.id"), at(record, "transaction.total_order")),
    };
    let mut expected = vec!["BEGIN null".to_owned()];
    expected.extend((1..=300).map(|id| format!("{id} {id}")));
    expected.extend(["END 300", "BEGIN null", "0 1", "END 1"].map(str::to_owned));
    assert_eq!(records.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(at(&records[1], "source.lsn"), at(&records[2], "source.lsn"));
}

#[tokio::test]
async fn task_continues_at_an_offset_of_debezium() {
    let Some(mut fixture) = Fixture::new(TABLE, &[]).await else { return };
    fixture.db.execute("CREATE PUBLICATION dbz_publication FOR ALL TABLES").await;
    let slot = fixture.db.name.clone();
    fixture.db.execute(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')")).await;
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    fixture.db.execute("INSERT INTO t VALUES (2), (3)").await;
    let peek = format!(
        "SELECT lsn - '0/0', xid FROM pg_logical_slot_peek_binary_changes('{slot}', NULL, NULL, 'proto_version', '1',
         'publication_names', 'dbz_publication') WHERE chr(get_byte(data, 0)) IN ('I', 'C')"
    );
    let events = fixture.db.rows(&peek).await;
    let number = |event: usize, column: usize| events[event].split('|').nth(column).unwrap().parse::<u64>().unwrap();
    let offset = json!({"lsn": number(2, 0), "lsn_proc": number(2, 0), "lsn_commit": number(1, 0), "txId": number(2, 1),
        "messageType": "INSERT", "lsn_events_processed": 1, "ts_usec": 1});
    let object = |value: serde_json::Value| value.as_object().unwrap().clone();
    fixture.host.stored().offsets.push((object(json!({"server": "p"})), object(offset)));
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.drain().await), ["c {id=3} null {id=3}"]);
}

#[tokio::test]
async fn slot_follows_stored_offsets_and_survives_a_pause() {
    let Some(mut fixture) = Fixture::new(TABLE, &[("max.batch.size", "10")]).await else { return };
    let timeout_ms = 4_000 + testkit::stall_allowance_ms();
    fixture.db.execute(&format!("ALTER DATABASE {} SET wal_sender_timeout = '{timeout_ms}ms'", fixture.db.name)).await;
    fixture.stream().await;
    let stored = fixture.host.stored().offsets[0].1["lsn_commit"].to_string();
    fixture.db.execute("INSERT INTO t SELECT generate_series(1, 100)").await;
    // The pause must outlast `wal_sender_timeout`. A longer sleep cannot fail the test.
    tokio::time::sleep(Duration::from_millis(timeout_ms + 1_000)).await;
    assert_eq!(fixture.slot("confirmed_flush_lsn - '0/0', active").await, format!("{stored}|t"));
    let retained = async || fixture.host.stored().details.get("slot").and_then(|it| it["retained_wal_bytes"].as_u64());
    testkit::wait_until("the task reports retained WAL", retained, |bytes: &Option<u64>| *bytes > Some(0)).await;
    assert_eq!(fixture.drain().await.len(), 100);

    fixture.db.execute("CREATE VIEW not_captured AS SELECT 1").await;
    let end = fixture.db.rows("SELECT pg_current_wal_lsn()").await.concat();
    let advance = async {
        while fixture.slot(&format!("confirmed_flush_lsn >= '{end}'")).await != "t" {
            if let Ok(records) = tokio::time::timeout(Duration::from_millis(50), fixture.next()).await {
                assert_eq!(records, []);
            }
        }
    };
    tokio::time::timeout(TIMEOUT, advance).await.expect("the idle slot does not advance");
}

#[tokio::test]
async fn slot_that_is_ahead_or_gone_is_fatal() {
    let Some(mut fixture) = Fixture::new(TABLE, &[]).await else { return };
    fixture.stream().await;
    fixture.crash().await;
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    fixture.slot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())").await;
    let error = fixture.start().await.unwrap_err();
    assert!(error.kind == ErrorKind::Fatal && error.message.contains("ahead of the stored offset"), "{error}");
    assert!(fixture.host.warnings().messages().contains_key("slot (gap)"));
    fixture.slot("pg_drop_replication_slot(slot_name)").await;
    let error = fixture.start().await.unwrap_err();
    assert!(error.kind == ErrorKind::Fatal && error.message.contains("were missed"), "{error}");
    fixture.set(&[("snapshot.mode", "when_needed")]);
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(1).await), ["r {id=1} null {id=1}"]);
}

#[tokio::test]
async fn dropped_publication_names_the_slot_that_cannot_continue() {
    let Some(mut fixture) = Fixture::new(TABLE, &[]).await else { return };
    // From version 18 on, the stream continues, and the next start reports a gap.
    if fixture.db.rows("SELECT current_setting('server_version_num')::int >= 180000").await == ["t"] {
        return;
    }
    fixture.stream().await;
    fixture.drain().await;
    fixture.db.execute("DROP PUBLICATION dbz_publication").await;
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    let remedy = format!("pg_drop_replication_slot('{}')", fixture.db.name);
    let error = fixture.failure().await;
    assert!(error.message.contains(&remedy), "{error}");
}

#[tokio::test]
async fn terminated_connection_fails_the_task_and_loses_nothing() {
    let Some(mut fixture) = Fixture::new(TABLE, &[]).await else { return };
    fixture.stream().await;
    fixture.drain().await;
    fixture.slot("pg_terminate_backend(active_pid)").await;
    assert_eq!(fixture.failure().await.kind, ErrorKind::Failed);
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.drain().await), ["c {id=1} null {id=1}"]);
}

#[tokio::test]
#[ignore = "it reads 4,000,000 rows"]
async fn memory_stays_flat_through_a_large_table_and_transaction() {
    const ROWS: usize = 2_000_000;
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY, v text)", &[]).await else { return };
    let insert = |from| format!("INSERT INTO t SELECT g + {from}, md5(g::text) FROM generate_series(1, {ROWS}) g");
    let peak_kb = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.split("VmHWM:").nth(1).unwrap().split_whitespace().next().unwrap().parse::<usize>().unwrap()
    };
    fixture.db.execute(&insert(0)).await;
    fixture.start().await.unwrap();
    let (mut count, before) = (0, peak_kb());
    while count < 2 * ROWS {
        count += fixture.take(1).await.len();
        if count == ROWS {
            fixture.db.execute(&insert(ROWS)).await;
        }
    }
    println!("peak memory: {before} KB before, {} KB after", peak_kb());
    assert!(peak_kb() - before < 64 * 1024, "the peak grew from {before} to {} KB", peak_kb());
}

#[tokio::test]
async fn ddl_while_the_task_is_stopped_is_reported() {
    let Some(mut fixture) = Fixture::new(TABLE, &[]).await else { return };
    fixture.stream().await;
    for (ddl, is_reported) in [
        ("CREATE TABLE u (id int PRIMARY KEY)", false),
        ("INSERT INTO t (id) VALUES (-1); ALTER TABLE t ADD n int DEFAULT 1", true),
    ] {
        fixture.task = None;
        fixture.db.execute(ddl).await;
        fixture.start().await.unwrap();
        fixture.drain().await;
        assert_eq!(fixture.host.warnings().messages().contains_key("public.t.n (DDL)"), is_reported, "{ddl}");
    }
}

const REWRITTEN: &str = "CREATE TABLE t (id int PRIMARY KEY, n int); ALTER TABLE t ADD d int DEFAULT 1;
    CREATE TABLE p (id int PRIMARY KEY, n int) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF p DEFAULT";

#[tokio::test]
async fn rewrite_with_the_same_type_is_reported_but_maintenance_is_not() {
    let Some(mut fixture) = Fixture::new(REWRITTEN, &[("publish.via.partition.root", "true")]).await else { return };
    let reported = |fixture: &Fixture| {
        Vec::from_iter(fixture.host.warnings().messages().into_keys().filter(|key| key.ends_with("(DDL)")))
    };
    fixture.stream().await;
    for sql in ["VACUUM FULL t, p, pg_attribute", "CLUSTER t USING t_pkey", "TRUNCATE t, p"] {
        fixture.db.execute(sql).await;
    }
    fixture.start().await.unwrap();
    fixture.db.execute("INSERT INTO t VALUES (1, 1); INSERT INTO p VALUES (1, 1)").await;
    fixture.db.execute("ALTER TABLE t ALTER d TYPE int USING d + 1; ALTER TABLE p ALTER n TYPE int USING n + 1").await;
    // The stored offset is from before the rewrite, so the restarted task finds the same.
    fixture.start().await.unwrap();
    fixture.drain().await;
    assert_eq!(reported(&fixture), ["public.p.n (DDL)", "public.t.d (DDL)"]);
}

#[tokio::test]
async fn fingerprint_with_one_hash_is_still_compared() {
    let Some(mut fixture) = Fixture::new(REWRITTEN, &[]).await else { return };
    fixture.start().await.unwrap();
    let mut batch = fixture.poll().await.unwrap();
    let offset = batch.offsets[0].1.as_mut().unwrap();
    offset.remove("vltava_tables").unwrap();
    let stored = offset.get_mut("ddl_fingerprint").unwrap();
    *stored = Vec::from_iter(stored.as_str().unwrap().split(':').take(2)).join(":").into();
    for (sql, is_reported) in [("VACUUM FULL t", false), ("ALTER TABLE t ALTER n TYPE int8", true)] {
        fixture.host.store(&batch);
        fixture.db.execute(sql).await;
        fixture.start().await.unwrap();
        fixture.poll().await.unwrap();
        assert_eq!(fixture.host.warnings().messages().contains_key("database (DDL)"), is_reported, "{sql}");
    }
}

#[tokio::test]
async fn task_fails_when_the_server_stops_responding() {
    // With a heartbeat's query, the capture waits for that instead of the stream.
    for config in [&[][..], &[("heartbeat.interval.ms", "1"), ("heartbeat.action.query", "SELECT 1")]] {
        let Some(mut fixture) = Fixture::new(TABLE, config).await else { return };
        let proxy = testkit::Proxy::start().await;
        proxy.pass_to(([127, 0, 0, 1], fixture.db.port).into());
        fixture.set(&[("database.port", &proxy.address().port().to_string())]);
        fixture.start().await.unwrap();
        fixture.next().await;
        fixture.drain().await;

        // Nothing arrives from now on, so the time can be virtual.
        proxy.pause();
        tokio::time::pause();
        let mut task = fixture.task.take().unwrap();
        let failure = async {
            loop {
                if let Err(error) = task.poll().await {
                    break error;
                }
            }
        };
        let error = tokio::time::timeout(Duration::from_secs(70), failure).await.expect("the task fails");
        tokio::time::resume();
        assert!(error.kind == ErrorKind::Failed && error.message.contains("no response within"), "{error}");
    }
}
