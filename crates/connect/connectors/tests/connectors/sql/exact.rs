//! Under its short name, the sink lets the database change neither a value nor other rows.

use super::Database;
use super::sink::{UPSERT, event, keyed, start};
use crate::sinks::{records, rejected, typed};

const SHORT_NAME: (&str, &str) = ("connector.class", "sql-sink");

#[tokio::test]
async fn value_that_its_column_would_round_is_a_bad_record() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY, price DECIMAL(5, 1))").await;
        let (host, mut task) = start(&database, &[&UPSERT[..], &[SHORT_NAME]].concat()).await;
        task.put(&keyed(&[("1", r#"{"price":1.5}"#), ("2", r#"{"price":1.55}"#)])).await.unwrap();
        assert_eq!(database.rows("SELECT * FROM t").await, ["1|1.5"]);
        assert_eq!(rejected(&host), [1]);
    }
}

#[tokio::test]
async fn null_stays_null_and_bits_are_not_reversed() {
    const SCHEMA: &str = r#"{"type":"struct","fields":[{"field":"n","type":"int32","optional":true,"default":7},
        {"field":"b","type":"bytes","name":"io.debezium.data.Bits","parameters":{"length":"16"}}]}"#;
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (n INT, b BLOB)").await;
    let (host, mut task) = start(&database, &[SHORT_NAME]).await;
    let values = [r#"{"n":null,"b":"MTE="}"#, r#"{"n":1,"b":"MjE="}"#].map(|payload| typed(SCHEMA, payload));
    task.put(&records("t", values)).await.unwrap();
    assert_eq!(database.rows("SELECT * FROM t").await, ["|11"]);
    assert_eq!(rejected(&host), [1]);
}

#[tokio::test]
async fn cascade_stops_only_a_copy_of_captured_rows() {
    let mut database = Database::sqlite();
    database
        .execute("CREATE TABLE t (id INT PRIMARY KEY); CREATE TABLE u (id INT REFERENCES t ON DELETE CASCADE)")
        .await;
    for (value, stops) in [(event("c", r#"{"id":1}"#), true), (r#"{"id":1}"#.to_owned(), false)] {
        let (_host, mut task) = start(&database, &[&UPSERT[..], &[SHORT_NAME]].concat()).await;
        let outcome = task.put(&keyed(&[("1", &value)])).await;
        assert_eq!(outcome.is_err_and(|error| error.message.contains("ON DELETE CASCADE")), stops);
    }
}

#[tokio::test]
async fn skipped_truncate_needs_a_dismissal_unless_the_sink_keeps_deleted_rows() {
    for deletes in ["true", "false"] {
        let mut database = Database::sqlite();
        database.execute("CREATE TABLE t (id INT PRIMARY KEY)").await;
        let (host, mut task) =
            start(&database, &[&UPSERT[..], &[SHORT_NAME, ("delete.enabled", deletes)]].concat()).await;
        task.put(&keyed(&[("null", &event("t", "null"))])).await.unwrap();
        assert_eq!(host.warnings().messages()["t (truncate)"].ends_with("(needs a dismissal)"), deletes == "true");
    }
}

#[tokio::test]
async fn interval_as_text_gets_an_interval_column_in_postgres() {
    const SCHEMA: &str =
        r#"{"type":"struct","fields":[{"field":"i","type":"string","name":"io.debezium.time.Interval"}]}"#;
    let Some(mut database) = Database::postgres().await else { return };
    let (_host, mut task) = start(&database, &[SHORT_NAME, ("auto.create", "true")]).await;
    task.put(&records("t", [typed(SCHEMA, r#"{"i":"P0Y1M2DT0H0M0.5S"}"#)])).await.unwrap();
    assert_eq!(database.rows("SELECT (i * 2)::text FROM t").await, ["2 mons 4 days 00:00:01"]);
}
