//! The columns that the sink creates hold each key and value of their source.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Data, Header, SinkRecord};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;

use super::Database;
use super::sink::{event, keyed, start};
use crate::sinks::{self, record, rejected, typed};

const EVOLVING: [(&str, &str); 5] = [
    ("insert.mode", "upsert"),
    ("pk.mode", "record_key"),
    ("delete.enabled", "true"),
    ("auto.create", "true"),
    ("auto.evolve", "true"),
];

fn read_header(value: &'static str) -> vltava_client::Header {
    vltava_client::Header { key: "__vltava.read".into(), value: Some(value.into()) }
}

/// A captured row whose only field `v` is its key. `kind` has the members of that field's schema.
fn captured(offset: i64, kind: &str, value: &str) -> SinkRecord {
    let row =
        typed(&format!(r#"{{"type":"struct","fields":[{{"field":"v",{kind}}}]}}"#), &format!(r#"{{"v":{value}}}"#));
    let mut next = record("t", offset, row.clone(), row);
    next.record.headers.push(Header { key: "__debezium.context.taskId".into(), data: Data::schemaless("0") });
    next
}

#[tokio::test]
async fn strings_of_a_key_share_its_bytes_and_differ_by_trailing_spaces() {
    let Some(mut database) = Database::mariadb().await else { return };
    let (host, mut task) = start(&database, &EVOLVING).await;
    let rows = ["a", "a ", &"a".repeat(700)].map(|text| format!(r#"{{"a":"{text}"}}"#));
    task.put(&keyed(&rows.each_ref().map(|row| (&**row, &**row)))).await.unwrap();
    assert_eq!(database.rows("SELECT length(a) FROM t ORDER BY 1").await, ["1", "2", "700"]);

    // A migration gives the key further columns.
    database.execute("DELETE FROM t").await;
    let row = format!(r#"{{"a":"{0}","b":"{0}","c":"{0}","n":1}}"#, "a".repeat(250));
    let mut batch = keyed(&[(&row, &event("c", &row))]);
    batch[0].origin.headers.push(read_header("reported"));
    for _ in ["altered", "created"] {
        start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
        assert_eq!(database.rows("SELECT length(concat(a, b, c)), n FROM t").await, ["750|1"]);
        database.execute("DROP TABLE t").await;
    }
    assert_eq!(rejected(&host), [0; 0]);
}

#[tokio::test]
async fn new_key_is_followed_although_stale_rows_share_it() {
    const NUMBER: &str = r#"{"field":"n","type":"int32"}"#;
    const TEXT: &str = r#"{"field":"s","type":"string"}"#;
    const BYTES: &str = r#"{"field":"u","type":"bytes"}"#;
    let row = |key: &[&str], number: usize, length: usize| {
        let payload = format!(r#"{{"n":{number},"s":"{}","u":"AQ=="}}"#, "x".repeat(length));
        let data =
            |fields: &[&str]| typed(&format!(r#"{{"type":"struct","fields":[{}]}}"#, fields.join(",")), &payload);
        let mut next = captured(number as i64, r#""type":"int32""#, "0");
        (next.record.key, next.record.value) = (data(key), data(&[NUMBER, TEXT, BYTES]));
        next.origin.key = Some(Default::default());
        next
    };
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        let (_, mut task) = start(&database, &EVOLVING).await;
        task.put(&[row(&[NUMBER, TEXT], 0, 1), row(&[NUMBER, TEXT], 1, 1)]).await.unwrap();
        let mut changed = row(&[BYTES], 2, 900);
        changed.origin.headers.push(read_header("due"));
        task.put(&[changed]).await.unwrap();
        assert_eq!(database.rows("SELECT n, length(s) FROM t").await, ["2|900"]);
    }
}

#[tokio::test]
async fn time_outside_of_a_day_makes_its_column_an_interval() {
    const TIME: &str = r#""type":"int64","name":"io.debezium.time.MicroTime""#;
    let Some(mut database) = Database::postgres().await else { return };
    let (_, mut task) = start(&database, &EVOLVING).await;
    task.put(&[captured(0, TIME, "3600000000")]).await.unwrap();
    assert_eq!(database.rows("SELECT pg_typeof(v) FROM t").await, ["time without time zone"]);

    task.put(&[captured(1, TIME, "90000000000"), captured(2, TIME, "-5400000000")]).await.unwrap();
    assert_eq!(database.rows("SELECT v FROM t ORDER BY v").await, ["-01:30:00", "01:00:00", "25:00:00"]);
}

#[tokio::test]
async fn bits_keep_their_order() {
    const BITS: &str = r#""type":"bytes","name":"io.debezium.data.Bits","parameters":{"length":"16"}"#;
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        let mut batch =
            [captured(0, BITS, r#""AQA=""#), captured(1, BITS, r#""AgA=""#), captured(2, BITS, r#""AgA=""#)];
        batch[2].record.value = Data::NULL;
        start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
        let number = if matches!(database, Database::Postgres(_)) { "v::int" } else { "v + 0" };
        assert_eq!(database.rows(&format!("SELECT {number} FROM t")).await, ["1"]);
    }
}

#[tokio::test]
async fn varbit_with_a_maximum_length_is_not_padded() {
    const VARBIT: &str = r#""type":"bytes","name":"io.debezium.data.Bits",
        "parameters":{"length":"9","__debezium.source.column.type":"VARBIT"}"#;
    let Some(mut database) = Database::postgres().await else { return };
    start(&database, &EVOLVING).await.1.put(&[captured(0, VARBIT, r#""BQ==""#)]).await.unwrap();
    assert_eq!(database.rows("SELECT v::text FROM t").await, ["101"]);
}

/// As in a captured table, only the row's schema shows that the key is a `varbit(9)`.
fn with_varbit_key(offset: i64, value: &str) -> SinkRecord {
    const BITS: &str = r#""type":"bytes","name":"io.debezium.data.Bits","parameters":{"length":"9"}"#;
    let varying = BITS.replace('}', r#","__debezium.source.column.type":"VARBIT"}"#);
    let mut next = captured(offset, &varying, value);
    next.record.key = captured(offset, BITS, value).record.key;
    next.origin.key = Some(Default::default());
    next
}

#[tokio::test]
async fn varbit_key_is_not_padded_even_when_a_read_is_due() {
    let Some(mut database) = Database::postgres().await else { return };
    let (_, mut task) = start(&database, &EVOLVING).await;
    task.put(&[with_varbit_key(0, r#""BQ==""#)]).await.unwrap();

    let mut batch = [with_varbit_key(1, r#""Ag==""#), with_varbit_key(2, r#""Aw==""#), with_varbit_key(3, r#""Aw==""#)];
    batch[0].origin.headers.push(read_header("due"));
    batch[2].record.value = Data::NULL;
    task.put(&batch).await.unwrap();
    assert_eq!(database.rows("SELECT v::text FROM t ORDER BY 1").await, ["10", "101"]);
}

#[tokio::test]
async fn column_that_would_pad_a_varbit_key_fails_the_task() {
    let batch = [with_varbit_key(0, r#""BQ==""#)];
    for mut database in Database::each().await {
        let padding = if matches!(database, Database::Postgres(_)) { "BIT(9)" } else { "VARCHAR(9)" };
        database.execute(&format!("CREATE TABLE t (v {padding} PRIMARY KEY)")).await;
        let error = start(&database, &EVOLVING).await.1.put(&batch).await.unwrap_err();
        assert!(error.message.contains("would pad a `varbit` key"), "{error}");

        database.execute("DROP TABLE t").await;
        database.execute("CREATE TABLE t (v DECIMAL PRIMARY KEY)").await;
        start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
        assert_eq!(database.rows("SELECT v FROM t").await, ["5"]);
    }
}

fn name_varbit_key(batch: &mut [SinkRecord]) {
    let header = Header { key: "__vltava.varbit.keys".into(), data: Data::schemaless(r#"["v"]"#) };
    batch.iter_mut().for_each(|it| it.record.headers.push(header.clone()));
}

#[tokio::test]
async fn varbit_key_that_the_rows_lack_is_not_padded() {
    let Some(mut database) = Database::postgres().await else { return };
    let mut batch = [with_varbit_key(0, r#""BQ==""#)];
    batch[0].record.value = typed(r#"{"type":"struct","fields":[{"field":"n","type":"int32"}]}"#, r#"{"n":1}"#);
    name_varbit_key(&mut batch);
    start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
    assert_eq!(database.rows("SELECT v::text, n FROM t").await, ["101|1"]);
}

#[tokio::test]
async fn varbit_key_without_a_schema_is_not_padded() {
    let Some(mut database) = Database::postgres().await else { return };
    let (kept, deleted) = (r#"{"v":"0A=="}"#, r#"{"v":"BQ=="}"#);
    let mut batch = keyed(&[(kept, &event("c", kept)), (deleted, &event("c", deleted)), (deleted, "null")]);
    name_varbit_key(&mut batch);
    start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
    assert_eq!(database.rows("SELECT v FROM t").await, ["0A=="]);

    database.execute("DROP TABLE t; CREATE TABLE t (v BIT(9) PRIMARY KEY)").await;
    let error = start(&database, &EVOLVING).await.1.put(&batch).await.unwrap_err();
    assert!(error.message.contains("would pad a `varbit` key"), "{error}");

    database.execute("ALTER TABLE t ALTER v TYPE varbit").await;
    start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
    assert_eq!(database.rows("SELECT v::text FROM t").await, ["11010000"]);
}

#[tokio::test]
async fn two_tasks_follow_a_new_key_at_the_same_time() {
    let batch = |row: &str| {
        let mut batch = keyed(&[(row, &event("c", row))]);
        batch[0].origin.headers.push(read_header("reported"));
        batch
    };
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        let (_, mut first) = start(&database, &EVOLVING).await;
        let (_, mut second) = start(&database, &EVOLVING).await;
        first.put(&batch(r#"{"a":1}"#)).await.unwrap();

        let batches = [batch(r#"{"a":2,"n":1}"#), batch(r#"{"a":2,"n":2}"#)];
        tokio::try_join!(first.put(&batches[0]), second.put(&batches[1])).unwrap();
        assert_eq!(database.rows("SELECT n FROM t WHERE a = 2 ORDER BY n").await, ["1", "2"]);
    }
}

#[tokio::test]
async fn bit_string_without_a_bit_type_becomes_its_digits() {
    let long = format!("{:070b}", 258);
    let cases = [
        (r#""length":"2147483647""#, "100000010"),
        (r#""length":"70","__debezium.source.column.type":"VARBIT""#, "100000010"),
        (r#""length":"70""#, &*long),
    ];
    for mut database in Database::each().await {
        for (parameters, wanted) in cases {
            let kind = format!(r#""type":"bytes","name":"io.debezium.data.Bits","parameters":{{{parameters}}}"#);
            let mut batch =
                [(0, "AgE="), (1, "AQI="), (2, "AQI=")].map(|(at, it)| captured(at, &kind, &format!("{it:?}")));
            batch[2].record.value = Data::NULL;
            start(&database, &EVOLVING).await.1.put(&batch).await.unwrap();
            assert_eq!(database.rows("SELECT v FROM t").await, [wanted]);
            database.execute("DROP TABLE t").await;
        }
    }
}

#[tokio::test]
async fn bit_string_is_a_number_in_a_numeric_column_and_is_reported_in_a_binary_one() {
    const BITS: &str = r#""type":"bytes","name":"io.debezium.data.Bits","parameters":{"length":"70"}"#;
    let Some(mut database) = Database::mariadb().await else { return };
    for (kind, shown, wanted) in [("BIGINT", "v", "12594"), ("VARBINARY(9)", "hex(v)", "3231")] {
        database.execute(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (v {kind} PRIMARY KEY)")).await;
        let (host, mut task) = start(&database, &EVOLVING).await;
        task.put(&[captured(0, BITS, r#""MjE=""#)]).await.unwrap();
        assert_eq!(database.rows(&format!("SELECT {shown} FROM t")).await, [wanted]);
        assert_eq!(host.warnings().messages().contains_key("t.v (reversed)"), kind != "BIGINT");
    }
}

/// The URL of a relay to MariaDB. Before it passes on the first request with `text`, it waits twice at the barrier.
async fn relay(url: &str, text: &'static str, barrier: Arc<Barrier>) -> String {
    let server = url.split('/').nth(2).unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url.replace(&server, &listener.local_addr().unwrap().to_string()) + "&sslMode=DISABLED";
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_server) = TcpStream::connect(&server).await.unwrap().into_split();
            let mut barrier = Some(barrier.clone());
            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = requests.read(&mut buffer).await {
                    let is_match = String::from_utf8_lossy(&buffer[..length]).contains(text);
                    if let Some(barrier) = barrier.take_if(|_| is_match) {
                        barrier.wait().await;
                        barrier.wait().await;
                    }
                    to_server.write_all(&buffer[..length]).await.unwrap();
                }
            });
        }
    });
    url
}

#[tokio::test]
async fn slow_task_keeps_the_primary_key_that_another_adds_after_an_empty_read() {
    let Some(mut database) = Database::mariadb().await else { return };
    let mut due = captured(0, r#""type":"int32""#, "1");
    due.origin.key = Some(Default::default());
    due.origin.headers.push(read_header("due"));
    start(&database, &EVOLVING).await.1.put(&[due]).await.unwrap();
    // This is what a read without rows leaves.
    database.execute("DELETE FROM t; UPDATE vltava_reads SET read_id = 1, end_offset = 1").await;

    let barrier = Arc::new(Barrier::new(2));
    let url = relay(&database.url(), "DROP INDEX", barrier.clone()).await;
    let keys = [&EVOLVING[..], &[("connection.url", &*url)]].concat();
    let mut slow = sinks::sink(sinks::start(&Arc::default(), "sql-sink", &keys).await.unwrap());
    let (_, mut quick) = start(&database, &EVOLVING).await;
    let batches = [1, 2].map(|n| {
        let row = format!(r#"{{"n":{n}}}"#);
        let mut batch = keyed(&[(&row, &event("c", &row))]);
        batch[0].origin.key = Some(Default::default());
        batch
    });

    let overtake = async {
        const WAITING: &str =
            "SELECT 1 FROM information_schema.processlist WHERE db = database() AND state = 'User lock'";
        barrier.wait().await;
        let mut put = quick.put(&batches[1]);
        let is_waiting = async {
            while database.rows(WAITING).await.is_empty() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let early = tokio::select! {
            outcome = &mut put => Some(outcome),
            () = is_waiting => None,
        };
        barrier.wait().await;
        if let Some(outcome) = early { outcome } else { put.await }
    };
    tokio::try_join!(slow.put(&batches[0]), overtake).unwrap();

    let indexes = "SELECT index_name, column_name FROM information_schema.statistics \
        WHERE table_schema = database() AND table_name = 't'";
    assert_eq!(database.rows(indexes).await, ["PRIMARY|n"]);
    assert_eq!(database.rows("SELECT n FROM t ORDER BY n").await, ["1", "2"]);
}

#[tokio::test]
async fn key_is_replaced_although_other_ddl_locks_the_table() {
    const WAITING: &str = "SELECT 1 FROM information_schema.processlist \
        WHERE db = database() AND state = 'Waiting for table metadata lock'";
    let (Some(mut database), Some(mut other)) = (Database::mariadb().await, Database::mariadb().await) else { return };
    database.execute("CREATE TABLE t (v INT PRIMARY KEY, n INT); CREATE TABLE u (v INT)").await;
    other.execute(&format!("USE {}", database.rows("SELECT database()").await[0])).await;

    let barrier = Arc::new(Barrier::new(2));
    let url = relay(&database.url(), "GET_LOCK", barrier.clone()).await;
    let keys = [&EVOLVING[..], &[("connection.url", &*url)]].concat();
    let mut task = sinks::sink(sinks::start(&Arc::default(), "sql-sink", &keys).await.unwrap());
    let mut batch = keyed(&[(r#"{"n":1}"#, &event("c", r#"{"v":1,"n":1}"#))]);
    batch[0].origin.headers.push(read_header("reported"));

    let interfere = async {
        barrier.wait().await;
        database.execute("LOCK TABLES u WRITE").await;
        // This has the exclusive lock on `t` while it waits for `u`.
        let rename = other.execute("RENAME TABLE t TO x, x TO t, u TO y");
        let release = async {
            testkit::eventually_eq("the rename waits", async || database.rows(WAITING).await.len(), 1).await;
            barrier.wait().await;
            testkit::eventually_eq("the task waits too", async || database.rows(WAITING).await.len(), 2).await;
            database.execute("UNLOCK TABLES").await;
        };
        tokio::join!(rename, release);
        Ok(())
    };
    tokio::try_join!(task.put(&batch), interfere).unwrap();

    let indexed = "SELECT column_name FROM information_schema.statistics WHERE table_schema = database()";
    assert_eq!(database.rows(indexed).await, ["n"]);
}
