//! The SQL sink tells a fault of its table from a bad record, and notices a table or topic that was replaced.

use connect_api::{CommittedOffset, ErrorKind, TopicPartition};

use super::Database;
use super::sink::{UPSERT, event, keyed, start};
use crate::sinks::{plain, records, rejected};

#[tokio::test]
async fn table_that_does_not_fit_the_records_stops_the_task() {
    for mut database in Database::each().await {
        for (columns, reason) in [("", "no column `n`"), (", n INT, own INT NOT NULL", "give it a default")] {
            database.execute(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY{columns})")).await;
            let (host, mut task) = start(&database, &UPSERT).await;
            let error = task.put(&keyed(&[("1", &event("c", r#"{"id":1,"n":1}"#))])).await.unwrap_err();
            assert!(error.kind == ErrorKind::Failed && error.message.contains(reason), "{error}");
            let error = task.put(&keyed(&[("1", r#"{"new":1}"#); 3])).await.unwrap_err();
            assert!(error.kind == ErrorKind::Fatal && rejected(&host).is_empty(), "{error}");
        }
    }
}

#[tokio::test]
async fn foreign_key_that_cascades_deletes_is_reported() {
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY)").await;
        for (child, action, is_reported) in [("a", "RESTRICT", false), ("b", "CASCADE", true)] {
            let key = format!("FOREIGN KEY (id) REFERENCES t (id) ON DELETE {action}");
            database.execute(&format!("CREATE TABLE {child} (id INT, {key})")).await;
            let (host, mut task) = start(&database, &UPSERT).await;
            task.put(&keyed(&[("1", &event("c", r#"{"id":1}"#))])).await.unwrap();
            assert_eq!(host.warnings().messages().contains_key("t (cascade)"), is_reported, "{action}");
        }
    }
}

#[tokio::test]
async fn missing_partition_stops_the_task() {
    let Some(mut database) = Database::postgres().await else { return };
    database.execute("CREATE TABLE t (id INT) PARTITION BY LIST (id)").await;
    let outcome = start(&database, &[]).await.1.put(&records("t", [plain(r#"{"id":1}"#)])).await;
    assert_eq!(outcome.unwrap_err().kind, ErrorKind::Failed);
}

#[tokio::test]
async fn upsert_does_not_change_the_row_of_another_key() {
    for mut database in Database::each().await {
        database
            .execute("CREATE TABLE t (id INT PRIMARY KEY, code INT UNIQUE, n INT); INSERT INTO t VALUES (1, 7, 0)")
            .await;
        let (host, mut task) = start(&database, &UPSERT).await;
        task.put(&keyed(&[("2", r#"{"code":7,"n":1}"#)])).await.unwrap();
        assert_eq!((database.rows("SELECT * FROM t").await, rejected(&host)), (vec!["1|7|0".to_owned()], vec![0]));
    }
}

#[tokio::test]
async fn table_that_is_created_again_and_a_skipped_truncate_are_reported() {
    let database = Database::sqlite();
    for (topic, offset) in [("new", 0), ("t", 5)] {
        let (host, mut task) = start(&database, &[("auto.create", "true")]).await;
        task.open(&[(TopicPartition::new(topic, 0), Some(CommittedOffset::new(offset)))]).await.unwrap();
        task.put(&records(topic, [plain(r#"{"id":1}"#), plain(&event("t", "null"))])).await.unwrap();
        let messages = host.warnings().messages();
        assert_eq!(messages.contains_key(&format!("{topic} (created)")), offset > 0);
        assert!(messages.contains_key(&format!("{topic} (truncate)")));
    }
}

#[tokio::test]
async fn table_that_someone_has_replaced_is_reported_after_a_restart() {
    const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT)";
    let Some(mut database) = Database::postgres().await else { return };
    let (partition, mut committed) = (TopicPartition::new("t", 0), None);
    for (sql, is_reported) in
        [(TABLE, false), ("VACUUM FULL t", false), (TABLE, true), ("ALTER TABLE t ADD n INT", false)]
    {
        database.execute(sql).await;
        let (host, mut task) = start(&database, &[]).await;
        task.open(&[(partition.clone(), committed)]).await.unwrap();
        task.put(&records("t", [plain(r#"{"id":1}"#)])).await.unwrap();
        committed = task.flush([(partition.clone(), CommittedOffset::new(1))].into()).await.unwrap().remove(&partition);
        assert_eq!(host.warnings().messages().contains_key("t (replaced)"), is_reported, "{sql}");
    }
}

#[tokio::test]
async fn replaced_table_without_an_oid_is_distinguished_from_an_altered_one() {
    const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY)";
    let restored = format!("{TABLE}; INSERT INTO t VALUES (-3), (-2), (-1)");
    let steps = [(TABLE, false), ("ALTER TABLE t ADD n INT", false), (&*restored, true), (TABLE, true)];
    for mut database in [Database::mariadb().await, Some(Database::sqlite())].into_iter().flatten() {
        let partition = TopicPartition::new("t", 0);
        let mut committed = None;
        for (id, (sql, is_reported)) in (1..).zip(steps) {
            database.execute(sql).await;
            let (host, mut task) = start(&database, &[]).await;
            task.open(&[(partition.clone(), committed)]).await.unwrap();
            task.put(&records("t", [plain(&format!(r#"{{"id":{id}}}"#))])).await.unwrap();
            committed =
                task.flush([(partition.clone(), CommittedOffset::new(1))].into()).await.unwrap().remove(&partition);
            assert_eq!(host.warnings().messages().contains_key("t (replaced)"), is_reported, "{sql}");
        }
        let (host, mut task) = start(&database, &[]).await;
        for is_reported in [false, true] {
            task.put(&records("t", [plain(r#"{"id":9}"#)])).await.unwrap();
            assert_eq!(host.warnings().messages().contains_key("t (replaced)"), is_reported, "while the task runs");
            database.execute(TABLE).await;
        }
    }
}

#[tokio::test]
async fn offsets_that_start_again_replace_no_rows() {
    for mut database in Database::each().await {
        let own = [
            ("pk.mode", "kafka"),
            ("insert.mode", "upsert"),
            ("auto.create", "true"),
            ("behavior.on.reused.offset", "overwrite"),
        ];
        let mut write = async |keys: usize, text: &str| {
            let batch = records("t", [plain(&format!(r#"{{"text":"{text}"}}"#))]);
            let outcome = start(&database, &own[..keys]).await.1.put(&batch).await;
            (outcome.err().map(|error| error.kind), database.rows(r#"SELECT "text" FROM t"#).await.concat())
        };
        for _replay in 0..2 {
            assert_eq!(write(3, "old").await, (None, "old".to_owned()));
        }
        assert_eq!(write(3, "new").await, (Some(ErrorKind::Fatal), "old".to_owned()));
        assert_eq!(write(4, "new").await, (None, "new".to_owned()));
    }
}

#[tokio::test]
async fn geometry_fills_a_spatial_column() {
    let Some(mut database) = Database::mariadb().await else { return };
    database.execute("CREATE TABLE t (id INT PRIMARY KEY, p POINT)").await;
    let row = r#"{"id":1,"p":{"x":1.0,"y":2.0,"wkb":"AQEAAAAAAAAAAADwPwAAAAAAAABA","srid":4326}}"#;
    start(&database, &UPSERT).await.1.put(&keyed(&[("1", &event("c", row))])).await.unwrap();
    assert_eq!(database.rows("SELECT ST_AsText(p), ST_SRID(p) FROM t").await, ["POINT(1 2)|4326"]);
}

#[tokio::test]
async fn key_that_changes_only_in_case_across_partitions_is_reported() {
    let Some(mut database) = Database::mariadb().await else { return };
    database.execute("CREATE TABLE t (id VARCHAR(9) PRIMARY KEY)").await;
    for (old, is_reported) in [("b", false), ("a", true)] {
        let ((host, mut task), mut batch) = (start(&database, &UPSERT).await, keyed(&[(r#"{"id":"A"}"#, "{}")]));
        let data = plain(&format!(r#"{{"id":"{old}"}}"#));
        batch[0].record.headers.push(connect_api::Header { key: "__debezium.oldkey".into(), data });
        task.put(&batch).await.unwrap();
        assert_eq!(host.warnings().messages().contains_key("t (key update)"), is_reported);
    }
}
