//! The SQL source.

use std::sync::Arc;
use std::time::Duration;

use connect_api::testing::TestHost;
use connect_api::{Config, ConnectorContext, ErrorKind, Result, SourceBatch, SourceTask, Task, json};

use super::Database;

struct Source {
    task: Box<dyn SourceTask>,
    host: Arc<TestHost>,
}

impl Source {
    async fn start(database: &Database, host: &Arc<TestHost>, own: &[(&str, &str)]) -> Source {
        let Task::Source(task) = database.start(host, "sql-source", own).await.unwrap() else { panic!("not a source") };
        Source { task, host: host.clone() }
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        loop {
            let batch = self.poll_once().await?;
            if !batch.records.is_empty() {
                return Ok(batch);
            }
        }
    }

    /// The batch may have only the table's identity.
    async fn poll_once(&mut self) -> Result<SourceBatch> {
        let batch = tokio::time::timeout(testkit::DEADLINE, self.task.poll()).await.unwrap()?;
        self.host.store(&batch);
        Ok(batch)
    }

    /// The ids in the next batch.
    async fn ids(&mut self) -> Vec<i64> {
        let records = self.poll().await.unwrap().records;
        records.iter().map(|record| record.value.value.get("id").unwrap().as_i64().unwrap()).collect()
    }

    /// The first value of the next batch.
    async fn json(&mut self) -> String {
        let (data, mut text) = (self.poll().await.unwrap().records.remove(0).value, Vec::new());
        let options = json::Options { numeric_decimals: true, ..json::Options::default() };
        json::write_payload(&mut text, data.schema.as_ref(), &data.value, options).unwrap();
        String::from_utf8(text).unwrap()
    }

    fn offset(&self) -> serde_json::Value {
        self.host.stored().offsets[0].1.clone().into()
    }
}

const EVENTS: &str = "CREATE TABLE events (id INT PRIMARY KEY, at TIMESTAMP(3) NOT NULL);
    INSERT INTO events VALUES (4, '2024-01-01 00:00:00.5'), (1, '2024-01-01 00:00:01'), (2, '2024-01-01 00:00:01'),
        (3, '2024-01-01 00:00:02'), (9, '2037-01-01 00:00:00')";

#[tokio::test]
async fn incrementing_mode_resumes_and_follows_new_columns() {
    for mut database in Database::each().await {
        database
            .execute(r#"CREATE TABLE "a ""b`" (id INT PRIMARY KEY); INSERT INTO "a ""b`" VALUES (3), (-5), (2)"#)
            .await;
        let (host, own) =
            (Arc::default(), [("mode", "incrementing"), ("batch.max.rows", "2"), ("topic.prefix", "db.")]);
        let mut source = Source::start(&database, &host, &own).await;
        assert_eq!(source.ids().await, [-5, 2]);
        assert_eq!(source.offset(), serde_json::json!({"incrementing": 2}));
        source = Source::start(&database, &host, &own).await;
        let batch = source.poll().await.unwrap();
        assert_eq!((batch.records.len(), &*batch.records[0].topic), (1, "db.a__b_"));
        database.execute(r#"ALTER TABLE "a ""b`" ADD COLUMN note TEXT"#).await;
        source = Source::start(&database, &host, &own).await;
        database.execute(r#"INSERT INTO "a ""b`" VALUES (7, 'é')"#).await;
        assert_eq!(source.json().await, r#"{"id":7,"note":"é"}"#);
    }
}

#[tokio::test]
async fn timestamp_offset_waits_for_the_last_row_of_its_time() {
    for mut database in Database::each().await {
        database.execute(EVENTS).await;
        let own = [("mode", "timestamp"), ("timestamp.column.name", "at"), ("batch.max.rows", "2")];
        let host = Arc::default();
        let mut source = Source::start(&database, &host, &own).await;
        assert_eq!(source.ids().await[0], 4);
        assert_eq!(
            source.offset(),
            serde_json::json!({"timestamp": 1_704_067_200_500i64, "timestamp_nanos": 500_000_000})
        );
        source = Source::start(&database, &host, &own).await;
        assert_eq!((source.ids().await.iter().sum::<i64>(), source.ids().await), (3, vec![3]));
    }
}

#[tokio::test]
async fn combined_mode_resumes_within_a_timestamp_and_sees_updates_of_a_query() {
    for mut database in Database::each().await {
        database.execute(EVENTS).await;
        let own = [
            ("mode", "timestamp+incrementing"),
            ("query", "SELECT * FROM events WHERE id > 0;"),
            ("topic.prefix", "events"),
            ("timestamp.column.name", "at"),
            ("incrementing.column.name", "ID"),
            ("batch.max.rows", "2"),
        ];
        let host = Arc::default();
        assert_eq!(Source::start(&database, &host, &own).await.ids().await, [4, 1]);
        let mut source = Source::start(&database, &host, &own).await;
        assert_eq!(source.ids().await, [2, 3]);
        database.execute("UPDATE events SET at = '2024-02-01 00:00:00' WHERE id = 1").await;
        assert_eq!(source.ids().await, [1]);
    }
}

#[tokio::test]
async fn open_transaction_holds_the_timestamp_mode_back_in_postgres() {
    let Some(Database::Postgres(server)) = Database::postgres().await else { return };
    server.execute("CREATE TABLE t (id INT, at TIMESTAMPTZ NOT NULL DEFAULT now()); INSERT INTO t VALUES (1)").await;
    let late = server.connect().await;
    late.batch_execute("BEGIN; INSERT INTO t VALUES (2)").await.unwrap();
    server.execute("INSERT INTO t VALUES (3)").await;
    let own = [("mode", "timestamp"), ("timestamp.column.name", "at")];
    let mut source = Source::start(&Database::Postgres(server), &Arc::default(), &own).await;
    assert_eq!(source.ids().await, [1]);
    late.batch_execute("COMMIT").await.unwrap();
    assert_eq!(source.ids().await, [2, 3]);
}

#[tokio::test]
async fn awaited_transaction_is_still_awaited_after_its_first_write_in_postgres() {
    let Some(Database::Postgres(server)) = Database::postgres().await else { return };
    let columns = "id INT, at TIMESTAMPTZ NOT NULL DEFAULT now()";
    server.execute(&format!("CREATE TABLE t ({columns}); CREATE TABLE u ({columns})")).await;
    let late = server.connect().await;
    // It has the table's lock, but no transaction id yet.
    late.batch_execute("BEGIN; UPDATE t SET id = 0").await.unwrap();
    server.execute("INSERT INTO t VALUES (2); INSERT INTO u VALUES (100, '2024-01-01')").await;

    let mut database = Database::Postgres(server);
    let own = [("mode", "timestamp"), ("timestamp.column.name", "at")];
    let mut source = Source::start(&database, &Arc::default(), &own).await;
    assert_eq!(source.ids().await, [100]);
    late.batch_execute("INSERT INTO t VALUES (1)").await.unwrap();
    // Between two rows of `u`, the task has polled `t`.
    for day in [2, 3] {
        database.execute(&format!("INSERT INTO u VALUES (10{day}, '2024-01-0{day}')")).await;
        assert_eq!(source.ids().await, [100 + day]);
    }
    late.batch_execute("COMMIT").await.unwrap();
    assert_eq!(source.ids().await, [1, 2]);
}

#[tokio::test]
async fn row_that_commits_after_a_later_one_is_read() {
    use mysql_async::prelude::Queryable;

    let by_time = [("mode", "timestamp+incrementing"), ("timestamp.column.name", "at")];
    for own in [&[("mode", "incrementing")][..], &by_time] {
        for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
            let columns = match database {
                Database::Postgres(_) => "id SERIAL PRIMARY KEY, at TIMESTAMPTZ NOT NULL DEFAULT now(), n INT",
                _ => "id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP(6) NOT NULL DEFAULT NOW(6), n INT",
            };
            database.execute(&format!("CREATE TABLE t ({columns}); CREATE TABLE u ({columns})")).await;
            // This row of `u` precedes the open transaction, and its table is polled after `t`.
            database.execute("INSERT INTO u (id) VALUES (100)").await;
            database.execute("BEGIN; INSERT INTO t (n) VALUES (0)").await;
            const LATER: &str = "INSERT INTO t (n) VALUES (0)";
            match &database {
                Database::Postgres(server) => server.connect().await.batch_execute(LATER).await.unwrap(),
                Database::MariaDb(server) => {
                    let mut other = mysql_async::Conn::new(server.connection.opts().clone()).await.unwrap();
                    let schema = server.url.rsplit('/').next().unwrap().split('?').next().unwrap();
                    other.query_drop(format!("USE {schema}")).await.unwrap();
                    other.query_drop(LATER).await.unwrap();
                }
                Database::Sqlite(..) => unreachable!(),
            }

            let mut source = Source::start(&database, &Arc::default(), own).await;
            assert_eq!(source.ids().await, [100], "{own:?}");
            database.execute("COMMIT").await;
            assert_eq!(source.ids().await, [1, 2], "{own:?}");
        }
    }
}

#[tokio::test]
async fn columns_have_connects_types() {
    for mut database in Database::each().await {
        let (timestamp, binary, bytes) = match database {
            Database::Postgres(_) => ("TIMESTAMP", "BYTEA", r"'\x00ff'"),
            _ => ("DATETIME(6)", "BLOB", "x'00ff'"),
        };
        let columns =
            format!("d DECIMAL(10,2), f DOUBLE PRECISION, day DATE, t TIME, ts {timestamp}, b {binary}, n TEXT");
        let values = format!("-1.5, 0.25, '1970-01-03', '00:01:01', '1969-12-31 23:59:59.9985', {bytes}, NULL");
        database.execute(&format!("CREATE TABLE t ({columns}); INSERT INTO t VALUES ({values})")).await;
        let mut source = Source::start(&database, &Arc::default(), &[("mode", "bulk")]).await;
        let expected = r#"{"d":-1.50,"f":0.25,"day":2,"t":61000,"ts":-2,"b":"AP8=","n":null}"#;
        assert_eq!([source.json().await, source.json().await], [expected; 2]);
        if !matches!(database, Database::Sqlite(..)) {
            let own = [("mode", "bulk"), ("numeric.mapping", "best_fit"), ("db.timezone", "Asia/Tokyo")];
            let mapped = expected.replace("-1.50", "-1.5").replace(":-2,", ":-32400002,");
            assert_eq!(Source::start(&database, &Arc::default(), &own).await.json().await, mapped);
        }
    }
}

#[tokio::test]
async fn tables_are_filtered_and_divided_among_tasks() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE a (x); CREATE TABLE b (x); CREATE TABLE c (x); CREATE TABLE c2 (x); CREATE VIEW v AS SELECT 1").await;
    let source = crate::connector("sql-source");
    let pairs = [("connection.url", &*database.url()), ("mode", "bulk"), ("table.exclude.list", r".\d")];
    let properties = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let config = Config::parse(&source.description().keys, &properties).unwrap();
    let tasks = source.tasks(&ConnectorContext::new("test", config, Arc::new(TestHost::default())), 2).await.unwrap();
    let tables: Vec<&str> = tasks.iter().map(|task| &*task["task.tables"]).collect();
    assert_eq!(tables, [r#"[[null,"a"],[null,"c"]]"#, r#"[[null,"b"]]"#]);
}

#[tokio::test]
async fn lost_connection_is_retriable() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)").await;
        let mut source = Source::start(&database, &Arc::default(), &[("mode", "incrementing")]).await;
        assert_eq!(source.ids().await, [1]);
        database.disconnect_others().await;
        assert_eq!(source.poll().await.unwrap_err().kind, ErrorKind::Retriable);
        database.execute("INSERT INTO t VALUES (2)").await;
        assert_eq!(source.ids().await, [2]);
    }
}

#[tokio::test]
async fn query_cannot_write_or_reach_another_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("other").display().to_string();
    let queries = [
        "DELETE FROM t RETURNING id".to_owned(),
        "SELECT 1; DELETE FROM t".to_owned(),
        format!("ATTACH '{file}' AS other"),
        format!("VACUUM INTO '{file}'"),
        format!("SELECT * FROM t INTO OUTFILE '{file}'"),
        format!("LOAD DATA LOCAL INFILE '{file}' INTO TABLE t"),
    ];
    for mut database in Database::each().await {
        database.execute("CREATE TABLE t (id INT); INSERT INTO t VALUES (1)").await;
        for query in &queries {
            let own = [("mode", "bulk"), ("topic.prefix", "t"), ("query", query)];
            let error = database.start(&Arc::default(), "sql-source", &own).await.err().expect(query);
            assert!(error.message.starts_with("`query`"), "{error}");
        }
        let mut failing = vec![("query.suffix", "; COMMIT; DELETE FROM t")];
        if let Database::Postgres(server) = &database {
            server.execute("CREATE SEQUENCE counter").await;
            failing.push(("query", "SELECT nextval('counter')"));
        }
        for pair in failing {
            let mut source =
                Source::start(&database, &Arc::default(), &[("mode", "bulk"), ("topic.prefix", "t"), pair]).await;
            assert_eq!(source.poll().await.unwrap_err().kind, ErrorKind::Failed);
        }
        assert_eq!(database.rows("SELECT id FROM t").await, ["1"]);
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn validation_names_the_wrong_key() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (id INT PRIMARY KEY, loose INT)").await;
    let cases = [
        ("incrementing.column.name", "missing"),
        ("incrementing.column.name", "loose"),
        ("timestamp.granularity", "nanos_long"),
        ("connection.url", "jdbc:oracle:thin:@db"),
        ("connection.url", "jdbc:sqlite:file:other.db?mode=rw"),
    ];
    for case in cases {
        let error =
            database.start(&Arc::default(), "sql-source", &[("mode", "incrementing"), case]).await.err().unwrap();
        assert!(error.message.starts_with(&format!("`{}`", case.0)), "{error}");
    }
}

#[tokio::test]
async fn last_day_of_the_calendar_is_read() {
    for mut database in Database::each().await {
        let timestamp = if matches!(database, Database::Postgres(_)) { "TIMESTAMP" } else { "DATETIME" };
        let row = "INSERT INTO t VALUES ('9999-12-31', '9999-12-31 23:59:59')";
        database.execute(&format!("CREATE TABLE t (day DATE, at {timestamp}); {row}")).await;
        let mut source = Source::start(&database, &Arc::default(), &[("mode", "bulk")]).await;
        assert_eq!(source.json().await, r#"{"day":2932896,"at":253402300799000}"#);
    }
}

#[tokio::test]
async fn limit_is_rejected_where_it_would_lose_rows() {
    let mut database = Database::sqlite();
    database.execute(EVENTS).await;
    let own = |mode| [("mode", mode), ("timestamp.column.name", "at"), ("query.suffix", "limit 2")];
    let error = database.start(&Arc::default(), "sql-source", &own("timestamp")).await.err().unwrap();
    assert!(error.message.starts_with("`query.suffix`"), "{error}");
    let mut source = Source::start(&database, &Arc::default(), &own("timestamp+incrementing")).await;
    assert_eq!([source.ids().await, source.ids().await], [[4, 1], [2, 3]]);
}

#[tokio::test]
async fn name_without_a_table_and_a_recreated_table_are_reported() {
    const TABLE: &str =
        r#"DROP TABLE IF EXISTS "订单"; CREATE TABLE "订单" (id INT PRIMARY KEY); INSERT INTO "订单" VALUES"#;
    for mut database in Database::each().await {
        let own =
            [("mode", "incrementing"), ("table.whitelist", "订单,typo"), ("topic.name.adjustment.mode", "unicode")];
        let host = Arc::default();
        database.execute(&format!("{TABLE} (9)")).await;
        let batch = Source::start(&database, &host, &own).await.poll().await.unwrap();
        assert_eq!(&*batch.records[0].topic, "_u8ba2_u5355");
        assert_eq!(Vec::from_iter(host.warnings().messages().into_keys()), ["typo (table.whitelist)"]);
        database.execute(&format!("{TABLE} (1)")).await;
        let _source = Source::start(&database, &host, &own).await;
        let is_reported = async {
            while !host.warnings().messages().values().any(|message| message.contains("ends at 1, below the offset 9"))
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(testkit::DEADLINE, is_reported).await.unwrap();
    }
}

#[tokio::test]
async fn query_that_waits_for_the_worker_releases_its_table() {
    let Some(mut database) = Database::postgres().await else { return };
    database.execute("CREATE TABLE t AS SELECT generate_series(1, 500) id; ALTER TABLE t ADD PRIMARY KEY (id)").await;
    let mut source =
        Source::start(&database, &Arc::default(), &[("mode", "incrementing"), ("batch.max.rows", "10")]).await;
    let mut ids = source.ids().await;
    database.execute("SET lock_timeout = '60s'; ALTER TABLE t ADD n INT").await;
    while ids.len() < 500 {
        ids.extend(source.ids().await);
    }
    assert_eq!(ids, Vec::from_iter(1..=500));
}

#[tokio::test]
async fn recreated_table_that_has_passed_the_offset_is_reported() {
    const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)";
    let Some(mut database) = Database::postgres().await else { return };
    let host = Arc::default();
    for (sql, id, is_reported) in [(TABLE, 1, false), ("VACUUM FULL t", 2, false), (TABLE, 3, true)] {
        database.execute(sql).await;
        database.execute(&format!("INSERT INTO t VALUES ({id}) ON CONFLICT DO NOTHING")).await;
        assert_eq!(Source::start(&database, &host, &[("mode", "incrementing")]).await.ids().await, [id]);
        assert_eq!(host.warnings().messages().contains_key("public.t (recreated)"), is_reported);
    }
}

#[tokio::test]
async fn recreated_table_without_an_oid_is_distinguished_from_an_altered_one() {
    const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (id INT PRIMARY KEY, v TEXT)";
    let is_reported = |host: &TestHost| host.warnings().messages().keys().any(|key| key.ends_with("t (recreated)"));
    for mut database in [Database::mariadb().await, Some(Database::sqlite())].into_iter().flatten() {
        let host = Arc::default();
        let steps = [
            (format!("{TABLE}; INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')"), false),
            ("ALTER TABLE t ADD n INT DEFAULT 7; UPDATE t SET v = 'x' WHERE id = 3".to_owned(), false),
            (format!("{TABLE}; INSERT INTO t VALUES (1, 'd'), (2, 'e'), (3, 'f'), (4, 'g'), (5, 'h')"), true),
        ];
        for (id, (sql, is_expected)) in (4..).zip(steps) {
            database.execute(&format!("{sql}; INSERT INTO t (id) VALUES ({id})")).await;
            let ids = Source::start(&database, &host, &[("mode", "incrementing")]).await.ids().await;
            assert_eq!((ids.last(), is_reported(&host)), (Some(&id), is_expected), "{sql}");
        }
    }
}

#[tokio::test]
async fn updates_before_a_migration_are_not_reported_but_a_replaced_file_is() {
    const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t VALUES";
    let Database::Sqlite(connection, directory) = Database::sqlite() else { unreachable!() };
    // A replaced database must not find the old one's WAL.
    connection.execute_batch("PRAGMA journal_mode = DELETE").unwrap();
    let path = directory.path().join("test.db");
    let other = directory.path().join("other.db");
    let mut database = Database::Sqlite(connection, directory);
    let host = Arc::default();
    let own = [("mode", "incrementing")];
    database.execute(&format!("{TABLE} (1, 'a')")).await;
    let mut source = Source::start(&database, &host, &own).await;
    assert_eq!(source.ids().await, [1]);
    database.execute("UPDATE t SET v = 'b'").await;
    assert!(source.poll_once().await.unwrap().records.is_empty());
    drop(source);
    database.execute("CREATE INDEX i ON t (v); INSERT INTO t VALUES (2, 'c')").await;
    let mut source = Source::start(&database, &host, &own).await;
    assert_eq!((source.ids().await, host.warnings().messages().len()), (vec![2], 0));

    // It has the same schema version.
    let sql = format!("{TABLE} (1, 'x'), (2, 'y'), (3, 'z'); CREATE INDEX i ON t (v)");
    rusqlite::Connection::open(&other).unwrap().execute_batch(&sql).unwrap();
    std::fs::rename(other, path).unwrap();
    assert_eq!(source.poll().await.unwrap_err().kind, ErrorKind::Retriable);
    assert_eq!(source.ids().await, [3]);
    assert!(host.warnings().messages()["t (recreated)"].contains("only updated or deleted, dismiss this"));
}

#[tokio::test]
async fn deleted_newest_row_and_recreated_view_are_not_reported() {
    for mut database in Database::each().await {
        let key = match database {
            Database::Postgres(_) => "SERIAL PRIMARY KEY",
            Database::MariaDb(_) => "INT PRIMARY KEY AUTO_INCREMENT",
            Database::Sqlite(..) => "INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT",
        };
        let view = "DROP VIEW IF EXISTS v; CREATE VIEW v AS SELECT * FROM z";
        let rows = "INSERT INTO t (n) VALUES (0), (0); INSERT INTO z VALUES (1)";
        database.execute(&format!("CREATE TABLE t (id {key}, n INT); CREATE TABLE z (id INT); {view}; {rows}")).await;
        let host = Arc::default();
        let own = [("mode", "incrementing"), ("table.types", "TABLE,VIEW"), ("validate.non.null", "false")];
        let own = [&own[..], &[("incrementing.column.name", "id"), ("table.whitelist", "t,v")]].concat();
        let mut source = Source::start(&database, &host, &own).await;
        assert_eq!([source.ids().await, source.ids().await], [vec![1, 2], vec![1]]);
        drop(source);
        database.execute(&format!("DELETE FROM t WHERE id = 2; {view}; INSERT INTO z VALUES (2)")).await;
        // The view is read after the check of the table's end.
        assert_eq!(Source::start(&database, &host, &own).await.ids().await, [2]);
        assert!(host.warnings().messages().is_empty(), "{:?}", host.warnings().messages());
    }
}

const SHORT_NAME: (&str, &str) = ("connector.class", "sql-source");

#[tokio::test]
async fn short_name_keeps_microseconds() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        let (civil, zoned) = match database {
            Database::Postgres(_) => ("TIMESTAMP", "TIMESTAMPTZ"),
            _ => ("DATETIME", "TIMESTAMP"),
        };
        let sql = format!(
            "SET time_zone = '+00:00'; CREATE TABLE t (a {civil}(6), b {zoned}(6), c TIME(6), d {civil}(3), e {civil}(6));
            INSERT INTO t VALUES ('1969-12-31 23:59:59.99975', '2024-01-01 00:00:00.123456', '00:00:01.000002',
                '1970-01-01 00:00:01.5', '9999-12-31 23:59:59.999999')"
        );
        let is_postgres = matches!(database, Database::Postgres(_));
        database.execute(&if is_postgres { sql.replace("time_zone = '+00:00'", "TIME ZONE 'UTC'") } else { sql }).await;
        let mut source = Source::start(&database, &Arc::default(), &[SHORT_NAME, ("mode", "bulk")]).await;
        let expected = r#"{"a":-250,"b":"2024-01-01T00:00:00.123456Z","c":1000002,"d":1500,"e":253402300799999999}"#;
        assert_eq!(source.json().await, expected);
        assert!(source.host.warnings().messages().is_empty());
    }
}

#[tokio::test]
async fn short_name_fails_at_a_changed_value_unless_a_key_asks_for_the_change() {
    let mut database = Database::sqlite();
    database.execute("CREATE TABLE t (b BOOLEAN); INSERT INTO t VALUES (2)").await;
    database.execute("CREATE TABLE u (at TIMESTAMP); INSERT INTO u VALUES ('2024-01-01 00:00:00.123456')").await;
    for (table, granularity, fails) in
        [("t", "connect_logical", true), ("u", "adaptive", true), ("u", "connect_logical", false)]
    {
        let own = [SHORT_NAME, ("mode", "bulk"), ("table.whitelist", table), ("timestamp.granularity", granularity)];
        let outcome = Source::start(&database, &Arc::default(), &own).await.poll().await;
        assert_eq!(outcome.is_err_and(|error| error.message.contains("(changed)")), fails, "{table} {granularity}");
    }
}

#[tokio::test]
async fn short_name_waits_for_a_transaction_that_has_not_written_yet_in_postgres() {
    let Some(Database::Postgres(server)) = Database::postgres().await else { return };
    server.execute("CREATE TABLE t (id INT, at TIMESTAMPTZ NOT NULL DEFAULT now())").await;
    let late = server.connect().await;
    late.batch_execute("BEGIN; SELECT 1").await.unwrap();
    server.execute("INSERT INTO t VALUES (2)").await;

    let mut database = Database::Postgres(server);
    let own = [SHORT_NAME, ("mode", "timestamp"), ("timestamp.column.name", "at")];
    let mut source = Source::start(&database, &Arc::default(), &own).await;
    // The source ends each read with a rollback.
    let has_read = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND query = 'ROLLBACK'";
    tokio::time::timeout(testkit::DEADLINE, async { while database.rows(has_read).await.is_empty() {} }).await.unwrap();
    late.batch_execute("INSERT INTO t VALUES (1); COMMIT").await.unwrap();
    assert_eq!(source.ids().await, [1, 2]);
}

#[tokio::test]
async fn short_name_rejects_a_sequence_with_a_cache() {
    let Some(mut database) = Database::postgres().await else { return };
    database.execute("CREATE TABLE t (id INT GENERATED ALWAYS AS IDENTITY (CACHE 10) PRIMARY KEY)").await;
    let mut source = Source::start(&database, &Arc::default(), &[SHORT_NAME, ("mode", "incrementing")]).await;
    assert!(source.poll().await.unwrap_err().message.contains("CACHE 1"));
}

#[tokio::test]
async fn short_name_takes_no_primary_for_a_replica() {
    for mut database in [Database::postgres().await, Database::mariadb().await].into_iter().flatten() {
        database.execute("CREATE TABLE t (id INT PRIMARY KEY)").await;
        database.execute("INSERT INTO t VALUES (1)").await;
        let own = [SHORT_NAME, ("mode", "incrementing"), ("incrementing.column.name", "id")];
        assert_eq!(Source::start(&database, &Arc::default(), &own).await.ids().await, [1]);
    }
}
