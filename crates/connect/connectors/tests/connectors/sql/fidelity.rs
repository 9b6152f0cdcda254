//! Values and rows arrive unchanged, or the task reports that they did not.

use std::sync::Arc;

use connect_api::{CommittedOffset, ErrorKind, Header, SinkRecord, Task, TopicPartition};

use super::Database;
use super::sink::{UPSERT, keyed, start};
use crate::sinks::{plain, record, records, rejected, typed};

const TOASTED: &str = "CREATE TABLE t (id INT PRIMARY KEY, big TEXT); INSERT INTO t VALUES (1, 'large')";

/// An update of the key from 1 to 2, after `ExtractNewRecordState`.
fn key_update() -> Vec<SinkRecord> {
    let (old, new) = (r#"{"id":1}"#, r#"{"id":2}"#);
    let mut batch = keyed(&[(old, "null"), (old, "null"), (new, r#"{"big":"__debezium_unavailable_value"}"#)]);
    for (record, (name, key)) in batch.iter_mut().zip([("newkey", new), ("newkey", new), ("oldkey", old)]) {
        record.record.headers.push(Header { key: format!("__debezium.{name}").into(), data: plain(key) });
    }
    batch
}

#[tokio::test]
async fn key_update_keeps_a_toast_value_across_batches_and_repeats() {
    for mut database in Database::each().await {
        database.execute(TOASTED).await;
        let ((host, mut task), batch) = (start(&database, &UPSERT).await, key_update());
        task.put(&batch[..1]).await.unwrap();
        task.put(&batch[1..2]).await.unwrap();
        let partition = TopicPartition::new("t", 0);
        let safe = task.flush([(partition.clone(), CommittedOffset::new(2))].into()).await.unwrap();
        assert_eq!(safe[&partition].offset, 0);
        for records in [&batch[2..], &batch[..]] {
            task.put(records).await.unwrap();
            assert_eq!(database.rows("SELECT * FROM t").await, ["2|large"]);
        }
        assert_eq!(host.stored().committed[&partition].offset, 3);
        assert!(rejected(&host).is_empty() && host.warnings().messages().is_empty());
    }
}

#[tokio::test]
async fn update_mode_moves_a_row_when_only_its_key_is_set() {
    for mut database in Database::each().await {
        database.execute(TOASTED).await;
        let (_host, mut task) = start(&database, &[&UPSERT[..], &[("insert.mode", "update")]].concat()).await;
        task.put(&key_update()).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t").await, ["2|large"]);
    }
}

#[tokio::test]
async fn offset_that_an_earlier_build_left_in_doubt_is_reported() {
    let database = Database::sqlite();
    let (host, mut task) = start(&database, &UPSERT).await;
    let mut committed = CommittedOffset::new(0);
    committed.metadata.push_str("vltava:key-updates-in-doubt");
    task.open(&[(TopicPartition::new("t", 0), Some(committed))]).await.unwrap();
    assert!(host.warnings().messages().contains_key("t-0 (replayed)"));
}

#[tokio::test]
async fn values_that_mysql_trims_or_pads_are_reported() {
    let Some(mut database) = Database::mariadb().await else { return };
    let long = [" ", "  "].map(|spaces| "ž".repeat(127) + spaces);
    for (kind, exact, changed) in [
        ("CHAR(5)", " a", "a "),
        ("VARCHAR(3) CHARSET utf8mb4", "až ", "až  "),
        ("VARCHAR(3) CHARSET latin1", "ab ", "abc\n"),
        ("TINYTEXT CHARSET utf8mb4", long[0].as_str(), long[1].as_str()),
        ("ENUM('a','long')", "a", "a "),
        ("BINARY(3)", "eHl6", "eHk="),
        ("DOUBLE(5,1)", "1.5", "1.25"),
    ] {
        database.execute(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (c {kind})")).await;
        let (host, mut task) = start(&database, &[]).await;
        for value in [exact, changed] {
            task.put(&records("t", [plain(&format!(r#"{{"c":{value:?}}}"#))])).await.unwrap();
            assert_eq!(host.warnings().messages().contains_key("t.c (rounded)"), value == changed, "{kind} {value}");
        }
        assert!(rejected(&host).is_empty(), "{kind}");
    }
}

#[tokio::test]
async fn toast_value_without_an_old_row_is_reported() {
    let mut database = Database::sqlite();
    database.execute(TOASTED).await;
    let ((host, mut task), mut batch) = (start(&database, &UPSERT).await, key_update());
    batch[2].origin.partition = TopicPartition::new("t", 1);
    task.put(&batch).await.unwrap();
    assert!(task.wake_after().is_some());
    task.put(&[]).await.unwrap();
    assert_eq!((rejected(&host), database.rows("SELECT * FROM t").await.len()), (vec![2], 0));
    batch[2].record.headers.clear();
    task.put(&batch[2..]).await.unwrap();
    assert!(host.warnings().messages()[r#""t" (incomplete)"#].contains("t-1 at offset 2"));
}

#[tokio::test]
async fn part_of_the_primary_key_changes_at_most_one_row() {
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT, code INT, n INT, PRIMARY KEY (id, code))").await;
        database.execute("INSERT INTO t VALUES (1, 1, 0), (1, 2, 0), (2, 1, 0)").await;
        let (host, mut task) = start(&database, &[&UPSERT[..], &[("insert.mode", "update")]].concat()).await;
        task.put(&keyed(&[("1", "null"), ("2", "null"), ("1", r#"{"n":1}"#), ("3", r#"{"n":1}"#)])).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t ORDER BY code").await, ["1|1|0", "1|2|0"]);
        assert_eq!(rejected(&host), [0, 2]);
        assert!(host.skipped().concat().starts_with("t-0@3: no row"));
    }
}

#[tokio::test]
async fn rounded_values_are_reported() {
    let names = [63, 64].map(|length| format!("{:?}", "x".repeat(length)));
    let cases = [
        ("NAME", names[0].as_str(), names[1].as_str()),
        (r#""char""#, r#""a""#, r#""ab""#),
        ("VARCHAR(3)", r#""až ""#, r#""až  ""#),
        ("VARCHAR(3)[]", r#"["ab "]"#, r#"["ab  "]"#),
        ("MONEY", "1.25", "1.255"),
        ("TIMETZ(0)", r#""01:02:03.0Z""#, r#""01:02:03.5Z""#),
        ("INTERVAL(1)", "1500000000", "1550000000"),
        ("INTERVAL DAY", r#""P0Y0M3DT0H0M0S""#, "259200000000000"),
        ("INTERVAL HOUR TO MINUTE", "60000000000", "61000000000"),
        ("NUMERIC(5,1)", "1.50", "1.55"),
        ("NUMERIC(5,1)[]", "[1.5]", "[1.55]"),
        ("REAL", "0.1", "0.123456789"),
        ("FLOAT8", "9007199254740992", "9007199254740993"),
        ("TIMESTAMP(3)", r#""2024-01-01T00:00:00.1230Z""#, r#""2024-01-01T00:00:00.1234Z""#),
        ("TIME", "1000", "1001"),
        ("MONEY[]", "[1.25,2]", "[2,0.00001]"),
        ("INTERVAL(2)[]", "[10000000]", "[10000000,11000000]"),
        ("INTERVAL YEAR", r#""P1Y0M0DT0H0M0S""#, r#""P1Y2M0DT0H0M0S""#),
        ("INTERVAL MONTH", r#""1 year 2 mons""#, r#""P1Y2M3DT0H0M0S""#),
        ("DATE", "86400000000000", "86401000000000"),
        ("DECIMAL", r#""0.10""#, r#""0.10000000000000000001""#),
    ];
    let Some(postgres) = Database::postgres().await else { return };
    let mut databases = [postgres, Database::sqlite()];
    for (kind, exact, rounded) in cases {
        let database = &mut databases[usize::from(kind == "DECIMAL")];
        database.execute(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (c {kind})")).await;
        let (host, mut task) = start(database, &[("integer.time.unit", "nanoseconds")]).await;
        for value in [exact, rounded] {
            task.put(&records("t", [plain(&format!(r#"{{"c":{value}}}"#))])).await.unwrap();
            assert_eq!(host.warnings().messages().contains_key("t.c (rounded)"), value == rounded, "{kind} {value}");
        }
    }
}

#[tokio::test]
async fn default_in_place_of_null_is_reported() {
    let database = Database::sqlite();
    let (host, mut task) = start(&database, &[("auto.create", "true")]).await;
    let schema = r#"{"type":"struct","fields":[{"field":"n","type":"int8","optional":true,"default":7}]}"#;
    task.put(&records("t", [typed(schema, r#"{"n":null}"#)])).await.unwrap();
    assert!(host.warnings().messages()["replace.null.with.default"].contains("`n`"));
}

#[tokio::test]
async fn adjusted_names_do_not_merge_tables() {
    let mut database = Database::sqlite();
    let own = [("auto.create", "true"), ("table.name.normalize", "true"), ("topics", "a.b,a-b")];
    let error = database.start(&Arc::default(), "sql-sink", &own).await.err().unwrap();
    assert!(error.message.contains("share the table a_b"), "{error}");
    let (host, mut task) = start(&database, &own[..2]).await;
    let row = |(offset, topic)| record(topic, offset, plain("null"), plain(r#"{"n":1}"#));
    task.put(&[(0, "a.b")].map(row)).await.unwrap();
    for topic in ["a-b", "A_B"] {
        assert!(task.put(&[(1, topic)].map(row)).await.unwrap_err().message.contains("share the table"));
    }
    assert!(rejected(&host).is_empty());
    database.execute(r#"CREATE TABLE "a b" (n INT)"#).await;
    let error = database.start(&host, "sql-source", &[("mode", "bulk")]).await.err().unwrap();
    assert!(error.message.contains("share the topic a_b"), "{error}");
}

#[tokio::test]
async fn source_keeps_floats_and_reports_lost_digits() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (f FLOAT4, a TIME(6), b TIME(6), c DECIMAL(18,1), d DECIMAL(18,1))").await;
        database
            .execute("INSERT INTO t VALUES (1234567, '1:00:00.001', '1:00:00.0001', 0.1, 9007199254740993.1)")
            .await;
        let (host, own) = (Arc::default(), [("mode", "bulk"), ("numeric.mapping", "best_fit")]);
        let Task::Source(mut task) = database.start(&host, "sql-source", &own).await.unwrap() else { panic!("a sink") };
        assert_eq!(task.poll().await.unwrap().records[0].value.value.get("f"), Some(&1_234_567_f32.into()));
        assert_eq!(Vec::from_iter(host.warnings().messages().into_keys()), ["t.b (changed)", "t.d (changed)"]);
    }
}

#[tokio::test]
async fn bulk_query_that_fails_after_a_batch_is_not_restarted() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (n INT); INSERT INTO t VALUES (1), ('text')").await;
    let task = database.start(&Arc::default(), "sql-source", &[("mode", "bulk"), ("batch.max.rows", "1")]).await;
    let Task::Source(mut task) = task.unwrap() else { panic!("a sink") };
    assert_eq!(task.poll().await.unwrap().records.len(), 1);
    assert_eq!(task.poll().await.unwrap_err().kind, ErrorKind::Fatal);
}

#[test]
fn ignored_driver_parameters_are_reported() {
    let connector = crate::connector("sql-sink");
    let pairs = [
        ("connection.url", "jdbc:postgresql://h/d?sslmod=require"),
        ("connection.pasword", "x"),
        ("connection.currentSchema", "s"),
        ("connector.class", "io.debezium.connector.jdbc.JdbcSinkConnector"),
    ];
    let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let config = connect_api::Config::parse(&connector.description().keys, &properties).unwrap();
    let keys: Vec<String> = connector.ineffective_keys(&config).into_iter().map(|error| error.key).collect();
    assert_eq!(keys, ["connection.pasword", "connection.url"]);
}
