//! Under the short name `postgres`, a column or a row arrives exactly, or the task stops with a remedy.

use std::collections::BTreeMap;

use super::defaults::{SHORT_NAME, until_reads};
use super::*;

const ACCEPT: (&str, &str) = ("inexact.copy.handling.mode", "warn");

/// Runs the task until it fails with `expected`, which must precede any record. It stores no offset.
async fn expect_failure(fixture: &mut Fixture, expected: &str) {
    let error = loop {
        match fixture.poll().await {
            Ok(batch) => assert_eq!(lines(&batch.records), [""; 0], "{expected}"),
            Err(error) => break error,
        }
    };
    assert!(error.message.contains(expected), "{error}");
    fixture.crash().await;
}

/// Expects a new capture to fail, and returns the rows of its snapshot after the keys in `remedy` are set.
async fn stops_until(sql: &str, keys: &[(&str, &str)], expected: &str, remedy: &[(&str, &str)]) -> Option<Vec<String>> {
    let mut fixture = Fixture::new(sql, &[&[SHORT_NAME], keys].concat()).await?;
    fixture.start().await.unwrap();
    expect_failure(&mut fixture, expected).await;
    fixture.set(remedy);
    fixture.start().await.unwrap();
    Some(fixture.take(1).await.iter().map(|record| at(record, "after").replace("Struct", "")).collect())
}

#[tokio::test]
async fn unknown_types_intervals_and_offsets_arrive_exactly() {
    let insert = |id| format!("INSERT INTO t VALUES ({id}, '(1,a)', 'a & b', '1 mon 2 days', '01:02:03+02')");
    let sql = "CREATE TYPE pair AS (a int, b text);
        CREATE TABLE t (id int PRIMARY KEY, p pair, q tsquery, i interval, z timetz);";
    let Some(mut fixture) = Fixture::new(&format!("{sql} {}", insert(1)), &[SHORT_NAME]).await else { return };
    fixture.start().await.unwrap();
    let mut records = fixture.take(1).await;
    fixture.db.execute(&insert(2)).await;
    records.extend(fixture.take(1).await);
    let row = |id| format!("Struct{{id={id},p=(1,a),q='a' & 'b',i=P0Y1M2DT0H0M0S,z=01:02:03+02:00}}");
    assert_eq!(Vec::from_iter(records.iter().map(|record| at(record, "after"))), [row(1), row(2)]);
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn value_that_the_format_would_change_stops_the_task_unless_a_mode_asks_for_that() {
    for (kind, value) in [("varbit", "0010"), ("int[]", "[0:0]={1}"), ("float8[]", "[2:2]={1}")] {
        let sql = format!("CREATE TABLE t (id int PRIMARY KEY, v {kind}); INSERT INTO t VALUES (1, '{value}')");
        stops_until(&sql, &[], "public.t.v: a value would lose", &[ACCEPT]).await;
    }

    let sql = "CREATE TABLE t (id int PRIMARY KEY, n numeric, i interval);
        INSERT INTO t VALUES (1, 9007199254740993, '1 mon')";
    let keys = [SHORT_NAME, ("decimal.handling.mode", "double"), ("interval.handling.mode", "numeric")];
    let Some(mut fixture) = Fixture::new(sql, &keys).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(at(&fixture.take(1).await[0], "after.i"), "2629800000000");
}

#[tokio::test]
async fn generated_column_that_is_not_streamed_stops_the_task_until_it_is_excluded() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) STORED) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF t DEFAULT; INSERT INTO t VALUES (1);
        CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let Some(rows) = stops_until(sql, &[], "public.part.g", &[("column.exclude.list", "public.t.g")]).await else {
        return;
    };
    assert_eq!(rows, ["{id=1}"]);

    let sql = "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.stream().await;
    fixture.db.execute("ALTER TABLE t ADD g int GENERATED ALWAYS AS (id) STORED; INSERT INTO t VALUES (1)").await;
    expect_failure(&mut fixture, "public.t.g").await;
}

#[tokio::test]
async fn copy_of_a_table_with_a_hidden_column_stops_the_task_before_its_first_row() {
    let users = "CREATE TABLE users (id int PRIMARY KEY, name text, password text);";
    let hidden = [("column.exclude.list", "public.users.password")];
    for (table, columns) in [("users_backup", ""), ("archive", ", name text, removed date")] {
        let sql = format!(
            "{users} CREATE TABLE {table} (id int PRIMARY KEY, password text{columns});
            INSERT INTO {table} VALUES (1, 'secret')"
        );
        let column = format!("public.{table}.password");
        let expected = format!("{column} may be a copy of public.users.password");
        let Some(rows) = stops_until(&sql, &hidden, &expected, &[("column.exposed.list", &column)]).await else {
            return;
        };
        assert!(rows[0].contains("secret"));
    }

    // An equal name alone is too common to stop for.
    let sql = format!("{users} CREATE TABLE tags (id int PRIMARY KEY, name text); INSERT INTO tags VALUES (1, 'a')");
    let keys = [SHORT_NAME, ("column.mask.with.3.chars", "public.users.name")];
    let Some(mut fixture) = Fixture::new(&sql, &keys).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(at(&fixture.take(1).await[0], "after.name"), "a");
}

#[tokio::test]
async fn mask_for_all_columns_hides_those_that_are_no_strings() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, name text, salary int); INSERT INTO t VALUES (1, 'a', 7)";
    let mask = [("column.mask.with.2.chars", "public[.]t[.].*")];
    let Some(rows) = stops_until(sql, &mask, "public.t.id", &[("message.key.columns", "public.t:id")]).await else {
        return;
    };
    assert_eq!(rows, ["{name=**}"]);
}

#[tokio::test]
async fn key_that_rows_can_share_stops_the_task() {
    let sql = "CREATE TABLE t (code int UNIQUE, n int); INSERT INTO t VALUES (1, 1)";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.drain().await;
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
    fixture.db.execute("INSERT INTO t VALUES (NULL, 2), (NULL, 3)").await;
    expect_failure(&mut fixture, "a null in its key").await;

    fixture.db.execute("ALTER TABLE t ADD PRIMARY KEY (n)").await;
    fixture.start().await.unwrap();
    let records = lines(&until_reads(&mut fixture, 1).await);
    assert!([2, 3].iter().all(|n| records.contains(&format!("r {{n={n}}} null {{n={n}}}"))), "{records:?}");

    let sql = "CREATE TABLE t (a int, b int, PRIMARY KEY (a, b)); INSERT INTO t VALUES (1, 1)";
    let key = "message.key.columns";
    stops_until(sql, &[(key, "public.t:a,bb")], "lacks a column", &[(key, "public.t:a,b")]).await;
}

#[tokio::test]
async fn key_outside_the_identity_stops_an_update_and_its_remedy_causes_a_read() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, u int NOT NULL UNIQUE);
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_u_key";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1, 1)").await;
    assert_eq!(fixture.drain().await.len(), 1);
    fixture.db.execute("UPDATE t SET id = 2").await;
    expect_failure(&mut fixture, "REPLICA IDENTITY FULL").await;

    fixture.db.execute("ALTER TABLE t REPLICA IDENTITY FULL").await;
    fixture.start().await.unwrap();
    assert!(lines(&until_reads(&mut fixture, 1).await).contains(&"r {id=2} null {id=2,u=1}".to_owned()));
}

#[tokio::test]
async fn skipped_delete_needs_no_old_key() {
    let keys = [SHORT_NAME, ("message.key.columns", "public.t:owner"), ("skipped.operations", "u,d,t")];
    let sql = "CREATE TABLE t (id int PRIMARY KEY, owner int NOT NULL)";
    let Some(mut fixture) = Fixture::new(sql, &[&keys[..], &[("auto.repair", "false")]].concat()).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1, 7); DELETE FROM t; INSERT INTO t VALUES (2, 7)").await;
    assert_eq!(Vec::from_iter(fixture.take(2).await.iter().map(|record| at(record, "after.id"))), ["1", "2"]);
}

#[tokio::test]
async fn old_row_has_no_null_for_a_list_that_was_not_sent() {
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY, tags text[])", &[SHORT_NAME]).await
    else {
        return;
    };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1, '{a}'); DELETE FROM t").await;
    assert_eq!(at(&fixture.take(2).await[1], "before"), "Struct{id=1,tags=[]}");
}

#[tokio::test]
async fn only_a_shared_deferrable_key_causes_a_read() {
    let sql =
        "CREATE TABLE t (id int PRIMARY KEY DEFERRABLE, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(3).await;
    fixture.db.execute("INSERT INTO t VALUES (4, 'd'); UPDATE t SET id = 5 WHERE id = 3").await;
    fixture.db.execute("DELETE FROM t WHERE id > 2").await;
    fixture.drain().await;
    assert!(!format!("{:?}", fixture.host.stored().offsets).contains("deferrable"));

    fixture.db.execute("UPDATE t SET id = 3 - id").await;
    let records = lines(&until_reads(&mut fixture, 1).await);
    let read = Vec::from_iter(records.iter().filter(|line| line.starts_with("r ")));
    assert_eq!(read, ["r {id=1} null {id=1,v=b}", "r {id=2} null {id=2,v=a}"]);
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn key_update_without_its_large_value_causes_a_read_if_a_crash_may_have_repeated_it() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, big text); ALTER TABLE t ALTER big SET STORAGE EXTERNAL;
        INSERT INTO t VALUES (1, repeat('x', 9000))";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.drain().await;
    fixture.db.execute("UPDATE t SET id = 2").await;
    fixture.crash().await;
    fixture.start().await.unwrap();
    let records = until_reads(&mut fixture, 1).await;
    assert!(records.iter().any(|record| at(record, "op") == "r" && at(record, "after.big").len() == 9000));
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn table_whose_changes_would_not_arrive_stops_a_new_capture() {
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);";
    for rest in [
        "CREATE UNLOGGED TABLE other (id int PRIMARY KEY)",
        "CREATE TABLE other (id int PRIMARY KEY); CREATE PUBLICATION dbz_publication FOR TABLE t",
    ] {
        let remedy = [("table.exclude.list", "public.other")];
        stops_until(&format!("{table} {rest}"), &[], "public.other: the publication lacks", &remedy).await;
    }
}

#[tokio::test]
async fn table_whose_rows_a_policy_hides_stops_the_snapshot() {
    let sql = "CREATE ROLE restricted LOGIN REPLICATION PASSWORD 'secret'; CREATE TABLE t (id int PRIMARY KEY);
        INSERT INTO t VALUES (1); GRANT SELECT ON t TO restricted; ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE PUBLICATION dbz_publication FOR ALL TABLES";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME, ("database.user", "restricted")]).await else { return };
    fixture.start().await.unwrap();
    expect_failure(&mut fixture, "BYPASSRLS").await;
    fixture.db.execute("ALTER ROLE restricted BYPASSRLS").await;
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(1).await), ["r {id=1} null {id=1}"]);
}

#[tokio::test]
async fn outbox_needs_the_zone_of_a_local_timestamp() {
    let sql = "CREATE TABLE outbox (id int PRIMARY KEY, local timestamp, zoned timestamptz);
        INSERT INTO outbox VALUES (1)";
    let column = "transforms.o.table.field.event.timestamp";
    let keys = [("transforms", "o"), ("transforms.o.type", "EventRouter"), (column, "local")];
    let zone = format!("{column}.timezone");
    for remedy in [(&*zone, "UTC"), (column, "zoned")] {
        stops_until(sql, &keys, &zone, &[remedy]).await;
    }
}

#[tokio::test]
async fn begin_record_has_no_null_list_that_protobuf_would_reject() {
    let keys = [SHORT_NAME, ("provide.transaction.metadata", "true")];
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY)", &keys).await else { return };
    fixture.stream().await;
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    let begin = fixture.take(1).await.remove(0);
    assert_eq!((at(&begin, "status"), field(&begin, "data_collections")), ("BEGIN".into(), &Value::Array(Vec::new())));
}
