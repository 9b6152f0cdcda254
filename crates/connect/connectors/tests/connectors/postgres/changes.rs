//! The records for each kind of change.

use super::{Fixture, at, lines};

#[tokio::test]
async fn snapshot_marks_the_first_and_last_rows() {
    let sql = "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL);
        CREATE TABLE c (LIKE a INCLUDING ALL); INSERT INTO a VALUES (3), (2), (1); INSERT INTO b VALUES (1), (2)";
    let Some(mut fixture) = Fixture::new(sql, &[("max.batch.size", "1")]).await else { return };
    fixture.start().await.unwrap();
    let records = fixture.take(5).await;
    let markers: Vec<String> = records.iter().map(|record| at(record, "source.snapshot")).collect();
    assert_eq!(markers, ["first", "true", "last_in_data_collection", "first_in_data_collection", "last"]);
    assert_eq!((&*records[0].topic, &*lines(&records)[0]), ("p.public.a", "r {id=1} null {id=1}"));
    assert_eq!(records[0].value.schema.as_ref().unwrap().name.as_deref(), Some("p.public.a.Envelope"));
    assert!(!fixture.host.stored().offsets[0].1.contains_key("snapshot"));
}

#[tokio::test]
async fn updates_deletes_key_changes_and_truncates() {
    let sql = "CREATE TABLE t (v text, id int PRIMARY KEY)";
    let Some(mut fixture) = Fixture::new(sql, &[("skipped.operations", "none")]).await else { return };
    fixture.stream().await;
    let sql = "INSERT INTO t VALUES ('a', 1); UPDATE t SET v = 'b'; UPDATE t SET id = 2;
        ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET v = 'c'; DELETE FROM t; TRUNCATE t";
    fixture.db.execute(sql).await;
    let records = fixture.drain().await;
    let expected = [
        "c {id=1} null {v=a,id=1}",
        "u {id=1} null {v=b,id=1}",
        "d {id=1} {id=1} null",
        "tombstone {id=1}",
        "c {id=2} null {v=b,id=2}",
        "u {id=2} {v=b,id=2} {v=c,id=2}",
        "d {id=2} {v=c,id=2} null",
        "tombstone {id=2}",
        "t null null null",
    ];
    assert_eq!(lines(&records), expected);
    let header = |index: usize| format!("{}={}", records[index].headers[0].key, records[index].headers[0].data.value);
    let expected = [
        "__debezium.context.connectorLogicalName=p",
        "__debezium.newkey=Struct{id=2}",
        "__debezium.oldkey=Struct{id=1}",
    ];
    assert_eq!([0, 2, 4].map(header), expected);
}

#[tokio::test]
async fn unchanged_toast_value_is_a_placeholder_unless_the_old_row_has_it() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, n int, big text, cut text);
        ALTER TABLE t ALTER big SET STORAGE EXTERNAL, ALTER cut SET STORAGE EXTERNAL";
    let Some(mut fixture) = Fixture::new(sql, &[("column.truncate.to.2.chars", ".*cut")]).await else { return };
    fixture.stream().await;
    let sql = "INSERT INTO t VALUES (1, 0, repeat('x', 700000), repeat('y', 9000)); UPDATE t SET n = 1;
        ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET n = 2";
    fixture.db.execute(sql).await;
    let records = fixture.drain().await;
    assert_eq!([0, 1].map(|index| at(&records[index], "after.cut")), ["yy", "__debezium_unavailable_value"]);
    let values: Vec<String> = records.iter().map(|record| at(record, "after.big")).collect();
    assert!(values == [&"x".repeat(700_000), "__debezium_unavailable_value", &"x".repeat(700_000)]);
}

#[tokio::test]
async fn changes_keep_their_schema_when_the_catalog_is_newer() {
    let sql = "CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE t (id int PRIMARY KEY, a text, m mood);
        CREATE TABLE gone (id int PRIMARY KEY)";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.stream().await;
    fixture.crash().await;
    let sql = "INSERT INTO t VALUES (1, NULL, 'ok'); DELETE FROM t; ALTER TABLE t ALTER a SET NOT NULL, ADD b int;
        INSERT INTO t VALUES (2, 'x', 'ok', 3); INSERT INTO gone VALUES (9); DROP TABLE gone";
    fixture.db.execute(sql).await;
    fixture.start().await.unwrap();
    let records = lines(&fixture.drain().await);
    assert_eq!(records[0], "c {id=1} null {id=1,m=ok}");
    assert_eq!(records[3..], ["c {id=2} null {id=2,a=x,m=ok,b=3}", "c {id=9} null {id=9}"]);
    fixture.db.execute("ALTER TYPE mood ADD VALUE 'sad'").await;
    fixture.db.execute("UPDATE t SET m = 'sad'").await;
    let schema = fixture.drain().await.remove(0).value.schema.unwrap();
    assert_eq!(schema.fields()[1].schema.fields()[2].schema.parameter("allowed"), Some("ok,sad"));
}

#[tokio::test]
async fn lists_masks_and_key_columns_apply_to_names_with_quotes() {
    let table = r#""a'; b"."T""x""#;
    let sql = format!(
        r#"CREATE SCHEMA "a'; b"; CREATE TABLE other (id int);
        CREATE TABLE {table} ("i""d" int PRIMARY KEY, code text, secret text, pin text, note text, mail varchar(8));
        ALTER TABLE {table} REPLICA IDENTITY FULL; INSERT INTO {table} VALUES (1, 'k', 's', '1234', 'žluť', 'c')"#
    );
    let config = [
        ("publication.name", "P'\"x"),
        ("publication.autocreate.mode", "filtered"),
        ("table.include.list", r#"a.{1,4}\.t"x"#),
        ("column.exclude.list", r".*\.secret"),
        ("column.mask.with.2.chars", r".*\.pin"),
        ("column.truncate.to.3.chars", r".*\.note"),
        ("column.mask.hash.v2.SHA-256.with.salt.ab", r".*\.mail"),
        ("message.key.columns", ".*:code"),
    ];
    let Some(mut fixture) = Fixture::new(&sql, &config).await else { return };
    fixture.start().await.unwrap();
    let mut records = fixture.take(1).await;
    fixture.db.execute(&format!("INSERT INTO other VALUES (1); UPDATE other SET id = 2; DELETE FROM {table}")).await;
    records.extend(fixture.drain().await);
    let row = r#"{i"d=1,code=k,pin=**,note=žlu,mail=ba7816bf}"#;
    let expected = [&format!("r {{code=k}} null {row}"), &format!("d {{code=k}} {row} null"), "tombstone {code=k}"];
    assert_eq!(lines(&records), expected);
    assert_eq!(&*records[0].topic, "p.a___b.T_x");
}

#[tokio::test]
async fn snapshot_and_stream_agree_on_the_topics_of_partitions() {
    for (via_root, topic) in [("false", "p.public.low"), ("true", "p.public.t")] {
        let sql = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (9); INSERT INTO t VALUES (1)";
        let Some(mut fixture) = Fixture::new(sql, &[("publish.via.partition.root", via_root)]).await else { return };
        fixture.start().await.unwrap();
        let mut records = fixture.take(1).await;
        fixture.db.execute("INSERT INTO t VALUES (2)").await;
        records.extend(fixture.drain().await);
        assert_eq!(lines(&records), ["r {id=1} null {id=1}", "c {id=2} null {id=2}"]);
        assert!(records.iter().all(|record| *record.topic == *topic));
    }
}

#[tokio::test]
async fn heartbeat_runs_the_action_query() {
    let config = [("heartbeat.interval.ms", "600000"), ("heartbeat.action.query", "INSERT INTO t VALUES (1)")];
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY)", &config).await else { return };
    fixture.stream().await;
    let records = fixture.take(2).await;
    assert_eq!(
        (&*records[0].topic, &*records[0].key.value.to_string()),
        ("__debezium-heartbeat.p", "Struct{serverName=p}")
    );
    assert_eq!(lines(&records[1..]), ["c {id=1} null {id=1}"]);
}

#[tokio::test]
async fn unchanged_toast_value_without_a_placeholder_is_a_conversion_failure() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, n int, big float8[]); ALTER TABLE t ALTER big SET STORAGE EXTERNAL";
    let Some(mut fixture) = Fixture::new(sql, &[("event.converting.failure.handling.mode", "fail")]).await else {
        return;
    };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1, 0, array_fill(0.5, ARRAY[2000])); UPDATE t SET n = 1").await;
    let error = fixture.failure().await;
    assert!(error.message.contains("public.t.big is an unchanged TOAST value"), "{error}");
}

#[tokio::test]
async fn later_table_that_would_merge_rows_or_columns_fails_the_task() {
    let cases = [
        (r#"(n int PRIMARY KEY, "a b" int, "a-b" int)"#, "t", "share the field `a_b`"),
        ("(n int PRIMARY KEY)", r#""a b""#, "share the topic p.public.a_b"),
    ];
    for (columns, table, expected) in cases {
        let config = [("field.name.adjustment.mode", "avro")];
        let Some(mut fixture) = Fixture::new("CREATE TABLE a_b (n int PRIMARY KEY)", &config).await else { return };
        fixture.stream().await;
        fixture.db.execute(&format!("CREATE TABLE {table} {columns}; INSERT INTO {table} VALUES (1)")).await;
        let error = fixture.failure().await;
        assert!(error.message.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn keys_are_not_taken_from_a_partial_index_or_invented_for_a_partition() {
    let sql = "CREATE TABLE a (n int NOT NULL); CREATE UNIQUE INDEX ON a (n) WHERE n > 5;
        ALTER TABLE a REPLICA IDENTITY FULL; CREATE TABLE t (id int PRIMARY KEY, u int NOT NULL) PARTITION BY LIST (id);
        CREATE TABLE p PARTITION OF t (UNIQUE (u)) DEFAULT; ALTER TABLE p REPLICA IDENTITY USING INDEX p_u_key";
    let Some(mut fixture) = Fixture::new(sql, &[("publish.via.partition.root", "true")]).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO a VALUES (1); INSERT INTO t VALUES (1, 2); DELETE FROM t").await;
    let keys: Vec<String> = fixture.drain().await.iter().map(|record| record.key.value.to_string()).collect();
    assert_eq!(keys, ["null", "Struct{id=1}", "null", "null"]);
    assert!(fixture.host.warnings().messages().contains_key("public.t (identity)"));
}

#[tokio::test]
async fn snapshot_releases_the_lock_of_a_finished_table() {
    let sql = "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY);
        INSERT INTO b SELECT generate_series(1, 20)";
    let Some(mut fixture) = Fixture::new(sql, &[("max.batch.size", "1")]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.db.execute("INSERT INTO b VALUES (21); LOCK a NOWAIT").await;
    assert_eq!(fixture.drain().await.len(), 20);
}

#[tokio::test]
async fn snapshot_query_that_fails_at_a_row_is_not_restarted() {
    let config = [
        ("snapshot.select.statement.overrides", "public.t"),
        ("snapshot.select.statement.overrides.public.t", "SELECT 1 / id AS id FROM t"),
    ];
    let sql = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (0)";
    let Some(mut fixture) = Fixture::new(sql, &config).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(fixture.failure().await.kind, connect_api::ErrorKind::Fatal);
}

#[tokio::test]
async fn key_update_that_is_unsafe_to_repeat_is_reported() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, big text); ALTER TABLE t ALTER big SET STORAGE EXTERNAL";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1, repeat('x', 9000))").await;
    for identity in ["FULL", "DEFAULT"] {
        fixture.db.execute(&format!("ALTER TABLE t REPLICA IDENTITY {identity}; UPDATE t SET id = id + 1")).await;
        fixture.drain().await;
        assert_eq!(fixture.host.warnings().messages().contains_key("public.t (key update)"), identity == "DEFAULT");
    }
}
