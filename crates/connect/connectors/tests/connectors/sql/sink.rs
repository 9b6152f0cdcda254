//! The SQL sink.

use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{Data, ErrorKind, SinkRecord, SinkTask};

use super::Database;
use crate::sinks::{self, plain, record, records, rejected, typed};

pub(super) const UPSERT: [(&str, &str); 4] =
    [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("pk.fields", "id"), ("delete.enabled", "true")];

pub(super) async fn start(database: &Database, own: &[(&str, &str)]) -> (Arc<TestHost>, Box<dyn SinkTask>) {
    let host = Arc::default();
    let task = database.start(&host, "sql-sink", own).await.unwrap();
    (host, sinks::sink(task))
}

/// Records of the topic `t`, from keys and values in JSON.
pub(super) fn keyed(pairs: &[(&str, &str)]) -> Vec<SinkRecord> {
    (0..).zip(pairs).map(|(offset, (key, value))| record("t", offset, plain(key), plain(value))).collect()
}

pub(super) fn event(operation: &str, after: &str) -> String {
    format!(r#"{{"before":null,"after":{after},"source":{{"table":"t"}},"op":"{operation}"}}"#)
}

#[tokio::test]
async fn upserts_and_deletes_keep_their_order_while_the_table_evolves() {
    for mut database in Database::each().await {
        let (host, mut task) = start(&database, &[&UPSERT[..], &[("schema.evolution", "basic")]].concat()).await;
        let changes = [
            (r#""gone""#, "null"),
            (r#""a""#, r#"{"n":1,"later":null}"#),
            (r#""a""#, r#"{"n":2}"#),
            (r#""A""#, r#"{"n":3}"#),
            (r#""b""#, r#"{"n":4}"#),
            (r#""b""#, "null"),
            (r#""c""#, "null"),
            (r#""c""#, r#"{"n":5,"later":"x"}"#),
        ];
        task.put(&keyed(&changes)).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t ORDER BY n").await, ["a|2|", "A|3|", "c|5|x"]);
        assert_eq!(host.stored().rejected.len(), 0);
    }
}

#[tokio::test]
async fn captured_row_with_a_dropped_or_relaxed_column_does_not_stop_the_task() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, dropped INT NOT NULL, relaxed INT NOT NULL)").await;
        let (host, mut task) = start(&database, &[&UPSERT[..], &[("auto.evolve", "true")]].concat()).await;
        let rows = [r#"{"id":1,"dropped":1,"relaxed":1}"#, r#"{"id":2,"relaxed":null}"#].map(|row| event("c", row));
        task.put(&keyed(&[("1", &rows[0]), ("2", &rows[1])])).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t ORDER BY id").await, ["1|1|1", "2||"]);
        assert_eq!(host.stored().rejected.len(), 0);
    }
}

#[tokio::test]
async fn renamed_key_is_reported_and_does_not_stop_the_task() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY)").await;
        let own = [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("auto.evolve", "true")];
        let (host, mut task) = start(&database, &own).await;
        let mut records = keyed(&[(r#"{"n":1}"#, &event("c", r#"{"n":1}"#))]);
        let header = connect_api::Header { key: "__vltava.former.names".into(), data: plain(r#"{"n":["id"]}"#) };
        records[0].record.headers.push(header);
        task.put(&records).await.unwrap();
        assert_eq!(database.rows("SELECT n FROM t").await, ["1"]);
        assert!(host.warnings().messages().contains_key("t (renamed)"));
    }
}

#[tokio::test]
async fn single_bad_rows_are_rejected_and_the_others_written_once() {
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, n INT NOT NULL CHECK (n < 100))").await;
        let (host, mut task) = start(&database, &[]).await;
        let value = |id| match id {
            3 => r#"{"id":3,"n":null}"#.to_owned(),
            7 => r#"{"id":0,"n":1}"#.to_owned(),
            8 => r#"{"id":8,"n":500}"#.to_owned(),
            20 => r#"{"id":20,"n":1.5}"#.to_owned(),
            21 => r#"{"id":21,"n":1,"unknown":1}"#.to_owned(),
            22 => "null".to_owned(),
            23 => "[1]".to_owned(),
            24 => r#"{"id":24,"n":"text"}"#.to_owned(),
            _ => format!(r#"{{"id":{id},"n":1}}"#),
        };
        task.put(&records("t", (0..40).map(|id| plain(&value(id))))).await.unwrap();
        assert_eq!(rejected(&host), [3, 7, 8, 20, 21, 22, 23, 24]);
        assert_eq!(database.rows("SELECT count(*) FROM t").await, ["32"]);
    }
}

#[tokio::test]
async fn deferred_constraint_rejects_only_its_row() {
    let Some(mut database) = Database::postgres().await else { return };
    database.execute("CREATE TABLE t (id INT UNIQUE DEFERRABLE INITIALLY DEFERRED)").await;
    let (host, mut task) = start(&database, &[]).await;
    task.put(&records("t", [r#"{"id":1}"#, r#"{"id":1}"#, r#"{"id":2}"#].map(plain))).await.unwrap();
    assert_eq!((rejected(&host), database.rows("SELECT * FROM t").await.len()), (vec![1], 2));
}

#[tokio::test]
async fn change_events_leave_toast_placeholders_alone() {
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, body TEXT NOT NULL, price DECIMAL(8,2), day DATE)").await;
        let own = [
            ("table.name.format", "${source.table}"),
            ("truncate.enabled", "true"),
            ("string.decimal.format", "base64"),
        ];
        let (host, mut task) = start(&database, &[&UPSERT[..], &own].concat()).await;
        let changes = [
            (r#"{"id":9}"#, &*event("r", r#"{"id":9,"body":"old"}"#)),
            ("null", &event("t", "null")),
            (r#"{"id":1}"#, &event("c", r#"{"id":1,"body":"large","price":"1.25","day":null}"#)),
            (r#"{"id":2}"#, &event("c", r#"{"id":2,"body":"small"}"#)),
            (r#"{"id":1}"#, &event("u", r#"{"id":1,"body":"__debezium_unavailable_value","price":"BNI=","day":2}"#)),
            (r#"{"id":2}"#, &event("d", "null")),
            (r#"{"id":2}"#, "null"),
        ];
        task.put(&keyed(&changes)).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t").await, ["1|large|12.34|1970-01-03"]);
        assert_eq!(host.stored().rejected.len(), 0);
    }
}

#[tokio::test]
async fn logical_types_get_matching_columns() {
    const SCHEMA: &str = r#"{"type":"struct","fields":[
        {"field":"op","type":"string"},
        {"field":"source","type":"struct","fields":[]},
        {"field":"after","type":"struct","fields":[
            {"field":"ts","type":"int64","name":"io.debezium.time.MicroTimestamp"},
            {"field":"day","type":"int32","name":"org.apache.kafka.connect.data.Date"},
            {"field":"clock","type":"int64","name":"io.debezium.time.MicroTime"},
            {"field":"d","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
            {"field":"j","type":"string","name":"io.debezium.data.Json"},
            {"field":"f","type":"float"},
            {"field":"n","type":"int8","optional":true,"default":7},
            {"field":"zoned","type":"string","name":"io.debezium.time.ZonedTimestamp"},
            {"field":"tags","type":"array","items":{"type":"string","optional":true}},
            {"field":"b","type":"bytes"},
            {"field":"ok","type":"boolean"}]}]}"#;
    const PAYLOAD: &str = r#"{"op":"c","source":{},"after":{"ts":1000001,"day":-1,"clock":61000001,"d":-1.25,"j":"[1]",
        "f":0.1,"n":null,"zoned":"2024-01-01T02:00:00.000001+02:00","tags":["a\"b",null],"b":"aGk=","ok":true}}"#;
    for mut database in Database::each().await {
        start(&database, &[("auto.create", "true")])
            .await
            .1
            .put(&records("t", [typed(SCHEMA, PAYLOAD)]))
            .await
            .unwrap();
        let rest = match &database {
            Database::Postgres(server) => {
                server.execute("SET TimeZone = 'UTC'").await;
                r#"+00|{"a\"b",NULL}|\x6869|t"#
            }
            _ => r#"|["a\"b",null]|hi|1"#,
        };
        let common = "1970-01-01 00:00:01.000001|1969-12-31|00:01:01.000001|-1.25|[1]|0.1||2024-01-01 00:00:00.000001";
        assert_eq!(database.rows("SELECT * FROM t").await, [format!("{common}{rest}")]);
    }
}

#[tokio::test]
async fn plain_json_is_converted_by_the_columns_type() {
    let Some(mut database) = Database::postgres().await else { return };
    let table = "CREATE TYPE mood AS ENUM ('ok');
        CREATE TABLE t (u UUID, j JSONB, s JSONB, a TIMESTAMP, b TIMESTAMP, m mood, l INT[], text TEXT)";
    database.execute(table).await;
    let value = r#"{"u":"00000000-0000-0000-0000-00000000000a","j":{"k":[1]},"s":"word","a":"2024-01-01T00:00:00Z",
        "b":1704067200000,"m":"ok","l":[[1,2],[3,4]],"TEXT":true}"#;
    start(&database, &[("db.timezone", "Asia/Tokyo"), ("integer.time.unit", "milliseconds")])
        .await
        .1
        .put(&records("t", [plain(value)]))
        .await
        .unwrap();
    let expected = r#"00000000-0000-0000-0000-00000000000a|{"k": [1]}|"word"|2024-01-01 09:00:00|2024-01-01 09:00:00|ok|{{1,2},{3,4}}|true"#;
    assert_eq!(database.rows("SELECT * FROM t").await, [expected]);
}

#[tokio::test]
async fn change_events_fill_bit_point_and_hstore_columns() {
    let Some(mut database) = Database::postgres().await else { return };
    let table = "CREATE TABLE t (id INT PRIMARY KEY, b BIT(12), p POINT, h hstore, u UUID[])";
    database.execute(&format!("CREATE EXTENSION hstore; {table}")).await;
    let first = event("c", r#"{"id":1,"b":"CgE=","p":{"x":1.5,"y":2.0},"h":"{\"a\":\"b\",\"c\":null}","u":[]}"#);
    let unchanged = event("u", r#"{"id":1,"u":["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]}"#);
    start(&database, &UPSERT).await.1.put(&keyed(&[("1", &first), ("1", &unchanged)])).await.unwrap();
    assert_eq!(database.rows("SELECT * FROM t").await, [r#"1|000100001010|(1.5,2)|"a"=>"b", "c"=>NULL|{}"#]);
}

#[tokio::test]
async fn names_stay_data() {
    for mut database in Database::each().await {
        let (host, mut task) = start(&database, &[("schema.evolution", "basic"), ("pk.mode", "kafka")]).await;
        let long = format!(r#"{{"{}":1}}"#, "x".repeat(1001));
        let values = [r#"{"a\"`'); DROP TABLE x; -- :b ? \\":1,":c":2}"#, &long, r#"{"a\u0000":1}"#];
        task.put(&records("other.t", values.map(plain))).await.unwrap();
        assert_eq!(database.rows(r#"SELECT * FROM "other.t""#).await, ["other.t|0|0|1|2"]);
        assert_eq!(rejected(&host), [1, 2]);
    }
}

#[tokio::test]
async fn update_mode_changes_only_existing_rows_and_listed_fields() {
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT); INSERT INTO t VALUES (1, 0, 0)").await;
        let own =
            [("insert.mode", "update"), ("pk.mode", "record_value"), ("pk.fields", "id"), ("fields.whitelist", "a")];
        let (host, mut task) = start(&database, &[&own[..], &[("delete.enabled", "false")]].concat()).await;
        task.put(&records("t", [plain(r#"{"a":5,"b":6,"id":1}"#), plain(r#"{"a":5,"id":2}"#), Data::NULL]))
            .await
            .unwrap();
        assert_eq!(database.rows("SELECT * FROM t").await, ["1|5|0"]);
        assert_eq!(host.stored().details["skipped_events"], 1);
    }
}

#[tokio::test]
async fn lost_connection_is_retriable_and_a_missing_table_is_not() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        let (_, mut task) = start(&database, &[]).await;
        let batch = records("t", (0..5000).map(|id| plain(&format!(r#"{{"id":{id}}}"#))));
        assert_eq!(task.put(&batch).await.unwrap_err().kind, ErrorKind::Failed);
        database.execute("CREATE TABLE t (id INT)").await;
        task.put(&batch).await.unwrap();
        database.disconnect_others().await;
        assert_eq!(task.put(&batch).await.unwrap_err().kind, ErrorKind::Retriable);
        task.put(&batch).await.unwrap();
        assert_eq!(database.rows("SELECT count(*) FROM t").await, ["10000"]);
    }
}

#[tokio::test]
async fn base64_decimal_is_rejected_unless_its_format_is_configured() {
    let cases: [(&str, &[i64], &[&str]); 3] = [
        ("", &[0, 1, 2], &["3|1234", "4|1.5"]),
        ("base64", &[], &["0|1.234", "1|-2658.824", "2|1.234", "3|-2658.824", "4|1.5"]),
        ("number", &[], &["0|BNI=", "1|1234", "2|BNI=", "3|1234", "4|1.5"]),
    ];
    for (format, invalid, rows) in cases {
        let mut database = Database::sqlite();
        database.execute("CREATE TABLE t (id INT, price DECIMAL(12,3))").await;
        let own = [("string.decimal.format", format)];
        let (host, mut task) = start(&database, if format.is_empty() { &[] } else { &own }).await;
        let row = |id, price| format!(r#"{{"id":{id},"price":"{price}"}}"#);
        let change = |id, price| event("c", &row(id, price));
        let values = [change(0, "BNI="), change(1, "1234"), row(2, "BNI="), row(3, "1234"), change(4, "1.5")];
        task.put(&records("t", values.iter().map(|value| plain(value)))).await.unwrap();
        assert_eq!(rejected(&host), invalid);
        assert!(host.stored().rejected.iter().all(|(_, error)| error.message.contains("string.decimal.format")));
        assert_eq!(database.rows("SELECT * FROM t").await, rows);
    }
}

#[tokio::test]
async fn integer_time_is_rejected_unless_its_unit_is_configured() {
    let cases: [(&str, &[&str]); 4] = [
        ("", &[]),
        ("seconds", &["2024-01-01 00:00:00|01:00:00|1970-01-03"]),
        ("microseconds", &["1970-01-01 00:28:24.0672|00:00:00.0036|1970-01-03"]),
        ("guess", &["1970-01-20 17:21:07.2|00:00:00.0036|1970-01-03"]),
    ];
    for (unit, rows) in cases {
        let mut database = Database::sqlite();
        database.execute("CREATE TABLE t (at TIMESTAMP, clock TIME, day DATE)").await;
        let own = [("integer.time.unit", unit)];
        let (host, mut task) = start(&database, if unit.is_empty() { &[] } else { &own }).await;
        task.put(&records("t", [plain(&event("c", r#"{"at":1704067200,"clock":3600,"day":2}"#))])).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t").await, rows);
        let has_remedy = host.stored().rejected.iter().any(|(_, error)| error.message.contains("integer.time.unit"));
        assert_eq!(has_remedy, unit.is_empty());
    }
}

#[tokio::test]
async fn text_that_may_be_hex_is_rejected_unless_its_format_is_configured() {
    let cases: [(&str, &[i64], &[&str]); 3] =
        [("", &[0], &["6869"]), ("hex", &[1], &["CAFE"]), ("base64", &[], &["71A7DE", "6869"])];
    for (format, invalid, rows) in cases {
        let mut database = Database::sqlite();
        database.execute("CREATE TABLE t (b BLOB)").await;
        let own = [("string.binary.format", format)];
        let (host, mut task) = start(&database, if format.is_empty() { &[] } else { &own }).await;
        let values = [r#"{"b":"cafe"}"#, r#"{"b":"aGk="}"#].map(|row| plain(&event("c", row)));
        task.put(&records("t", values)).await.unwrap();
        assert_eq!(rejected(&host), invalid);
        assert_eq!(database.rows("SELECT hex(b) FROM t").await, rows);
    }
}

#[tokio::test]
async fn delete_by_a_value_outside_the_replica_identity_is_rejected() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (code INT PRIMARY KEY); INSERT INTO t VALUES (0), (5), (6)").await;
    let own = [("pk.mode", "record_value"), ("pk.fields", "code"), ("delete.enabled", "true")];
    let (host, mut task) = start(&database, &own).await;
    let delete =
        |code| format!(r#"{{"before":{{"id":1,"code":{code}}},"source":{{"connector":"postgresql"}},"op":"d"}}"#);
    task.put(&keyed(&[(r#"{"id":1}"#, &delete(0)), ("null", &delete(0)), (r#"{"id":1}"#, &delete(5))])).await.unwrap();
    assert_eq!(rejected(&host), [0, 1]);
    assert_eq!(database.rows("SELECT * FROM t").await, ["0", "6"]);
    // The message key shows that this zero is real.
    task.put(&keyed(&[(r#"{"code":0}"#, &delete(0))])).await.unwrap();
    assert_eq!(database.rows("SELECT * FROM t").await, ["6"]);
}

#[tokio::test]
async fn delete_by_a_zero_of_a_full_row_is_applied() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (code INT PRIMARY KEY); INSERT INTO t VALUES (0), (5)").await;
    let own =
        [("pk.mode", "record_value"), ("pk.fields", "code"), ("delete.enabled", "true"), ("delete.full.row", "true")];
    let (_host, mut task) = start(&database, &own).await;
    let delete = r#"{"before":{"id":1,"code":0},"source":{"connector":"postgresql"},"op":"d"}"#;
    task.put(&keyed(&[(r#"{"id":1}"#, delete)])).await.unwrap();
    assert_eq!(database.rows("SELECT * FROM t").await, ["5"]);
}

#[tokio::test]
async fn avros_microseconds_fill_a_timestamp_column() {
    use connect_api::{Data, Field, Schema, Struct, Type};
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (at TIMESTAMP)").await;
    let (_host, mut task) = start(&database, &[]).await;
    let micros = Schema::of(Type::Int64).with_parameter("logicalType", "timestamp-micros");
    let schema = Schema::of(Type::Struct(vec![Field::new("at", micros)]));
    let row = Struct { schema: schema.clone(), values: vec![1_704_067_200_123_456_i64.into()] };
    task.put(&records("t", [Data::new(schema, row)])).await.unwrap();
    assert_eq!(database.rows("SELECT * FROM t").await, ["2024-01-01 00:00:00.123456"]);
}
