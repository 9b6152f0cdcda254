//! The columns that the sink creates hold each key and value of their source.

use connect_api::{Data, Header, SinkRecord};

use super::Database;
use super::sink::{event, keyed, start};
use crate::sinks::{record, rejected, typed};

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
