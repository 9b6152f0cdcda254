//! DDL that changes rows without events: `auto.repair` reads the table again, and otherwise a warning names it.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::read::{END_HEADER, End, PART_HEADER};

use super::*;

/// For each table: its definition beyond the key, and a migration after which its copies differ.
const MIGRATIONS: [(&str, &str, &str); 10] = [
    ("filled", "", "ALTER TABLE filled ADD v int DEFAULT 1; ALTER TABLE filled ALTER v DROP DEFAULT"),
    ("volatile", "", "ALTER TABLE volatile ADD v float8 DEFAULT random(); ALTER TABLE volatile ALTER v DROP DEFAULT"),
    ("rewritten", ", v int DEFAULT 1", "ALTER TABLE rewritten ALTER v TYPE int USING v + 1"),
    ("labeled", ", v mood DEFAULT 'sad'", "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'"),
    ("rekeyed", ", v serial", "ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD PRIMARY KEY (v, id)"),
    ("numbered", "", "ALTER TABLE numbered ALTER id SET DEFAULT 0"),
    ("truncated", "", "TRUNCATE truncated"),
    ("parted", ") PARTITION BY RANGE (id", "TRUNCATE parted_low"),
    ("renamed", "", "DROP TABLE renamed; ALTER TABLE other RENAME TO renamed"),
    (
        "logged",
        "",
        "DROP TABLE logged; CREATE UNLOGGED TABLE logged (id int PRIMARY KEY); INSERT INTO logged VALUES (5);
         ALTER TABLE logged SET LOGGED",
    ),
];
const HARMLESS: &str =
    "ALTER TABLE calm ADD empty int, DROP dropped; ALTER TABLE calm ALTER text TYPE text; ANALYZE calm";

/// A connector that has read all tables, each with two rows.
async fn capture(config: &[(&str, &str)]) -> Option<Fixture> {
    let mut sql = "CREATE TYPE mood AS ENUM ('sad');".to_owned();
    let others = [("calm", ", dropped int, text varchar(5)", ""), ("other", "", "")];
    for (table, columns, _) in MIGRATIONS.iter().chain(&others) {
        sql += &format!("CREATE TABLE {table} (id int PRIMARY KEY{columns});");
        if *table == "parted" {
            sql += "CREATE TABLE parted_low PARTITION OF parted FOR VALUES FROM (0) TO (2);
                CREATE TABLE parted_high PARTITION OF parted DEFAULT;";
        }
        sql += &format!("INSERT INTO {table} VALUES (1), (2);");
    }

    let own = [("publish.via.partition.root", "true"), ("table.exclude.list", "public.other")];
    let mut fixture = Fixture::new(&sql, &[&own, config].concat()).await?;
    fixture.start().await.unwrap();
    fixture.take(2 * MIGRATIONS.len() + 2).await;
    fixture.drain().await;
    Some(fixture)
}

async fn migrate(fixture: &mut Fixture, is_stopped: bool) {
    if is_stopped {
        fixture.crash().await;
    }
    for sql in MIGRATIONS.iter().map(|(.., sql)| *sql).chain([HARMLESS]) {
        fixture.db.execute(sql).await;
    }
    if is_stopped {
        fixture.start().await.unwrap();
    }
}

fn migrated_tables() -> BTreeSet<String> {
    MIGRATIONS.iter().map(|(table, ..)| (*table).to_owned()).collect()
}

fn end_of(record: &Record) -> Option<End> {
    let header = record.headers.iter().find(|header| *header.key == *END_HEADER)?;
    End::parse(header.data.value.as_str()?.as_bytes())
}

async fn each_table_is_read_once(is_stopped: bool) {
    let Some(mut fixture) = capture(&[("auto.repair", "true")]).await else { return };
    migrate(&mut fixture, is_stopped).await;

    let mut records = Vec::new();
    while records.iter().filter_map(end_of).count() < MIGRATIONS.len() {
        records.extend(fixture.take(1).await);
    }
    records.extend(fixture.drain().await);

    let mut read = BTreeMap::new();
    for (record, end) in records.iter().filter_map(|record| Some((record, end_of(record)?))) {
        let table = record.topic.trim_start_matches("p.public.").to_owned();
        let rows = fixture.db.rows(&format!("SELECT count(*) FROM {table}")).await.concat();
        assert_eq!(end.rows.to_string(), rows, "{table}");
        assert!(read.insert(table, end).is_none(), "{} was read twice", record.topic);
    }
    assert_eq!(BTreeSet::from_iter(read.into_keys()), migrated_tables());
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn running_connector_reads_each_migrated_table_once() {
    each_table_is_read_once(false).await;
}

#[tokio::test]
async fn stopped_connector_reads_each_migrated_table_once() {
    each_table_is_read_once(true).await;
}

#[tokio::test]
async fn without_the_key_each_migrated_table_is_named_and_none_is_read() {
    let Some(mut fixture) = capture(&[]).await else { return };
    fixture.db.execute("ALTER TABLE calm RENAME id TO number").await;
    migrate(&mut fixture, true).await;
    assert_eq!(fixture.drain().await.len(), 0);

    let table = |key: String| key.split(['.', ' ']).nth(1).unwrap().to_owned();
    let named = BTreeSet::from_iter(fixture.host.warnings().messages().into_keys().map(table));
    assert_eq!(named, migrated_tables());
}

/// A connector whose cluster has lost the record of an insert. With `keeps_offset`, the offset has outlived that record.
async fn after_a_restore(config: &[(&str, &str)], keeps_offset: bool) -> Option<Fixture> {
    let mut fixture = Fixture::new("CREATE TABLE t (id int PRIMARY KEY)", config).await?;
    fixture.stream().await;
    let backup = fixture.host.stored().offsets.clone();
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    assert_eq!(fixture.drain().await.len(), 1);
    fixture.crash().await;
    if !keeps_offset {
        fixture.slot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())").await;
        fixture.host.stored().offsets = backup;
    }
    fixture.host.set_loss_id("restored");
    fixture.start().await.unwrap();
    Some(fixture)
}

#[tokio::test]
async fn table_is_read_again_after_a_restore_of_the_cluster() {
    let reads_again = async |keeps_offset| {
        let Some(mut fixture) = after_a_restore(&[("auto.repair", "true")], keeps_offset).await else { return };
        let mut records = Vec::new();
        while !records.iter().any(|record| end_of(record).is_some()) {
            records.extend(fixture.take(1).await);
        }
        assert_eq!(lines(&records[..1]), ["r {id=1} null {id=1}"]);
        assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
    };
    tokio::join!(reads_again(true), reads_again(false));
}

#[tokio::test]
async fn without_the_key_a_restore_of_the_cluster_names_the_table() {
    for keeps_offset in [true, false] {
        let Some(mut fixture) = after_a_restore(&[], keeps_offset).await else { return };
        assert_eq!(fixture.drain().await.len(), 0);
        assert_eq!(Vec::from_iter(fixture.host.warnings().messages().into_keys()), ["public.t (loss)"]);
    }
}

#[tokio::test]
async fn restore_that_loses_the_offset_names_the_table_but_a_new_connector_names_none() {
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY)", &[]).await else { return };
    fixture.host.set_loss_id("before the connector");
    fixture.stream().await;
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());

    fixture.crash().await;
    fixture.host.stored().offsets.clear();
    fixture.host.set_loss_id("restored");
    fixture.start().await.unwrap();
    assert_eq!(fixture.drain().await.len(), 0);
    assert_eq!(Vec::from_iter(fixture.host.warnings().messages().into_keys()), ["public.t (loss)"]);
}

#[tokio::test]
async fn user_decides_about_a_large_table() {
    let Some(mut fixture) = capture(&[("auto.repair", "true"), ("auto.repair.max.bytes", "1")]).await else { return };
    fixture.db.execute(MIGRATIONS[0].2).await;
    while !fixture.host.warnings().messages().values().any(|message| message.contains("auto.repair.max.bytes")) {
        assert_eq!(fixture.next().await.len(), 0);
    }
}

#[tokio::test]
async fn read_starts_again_after_a_full_snapshot() {
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 40)";
    let config = [("auto.repair", "true"), ("snapshot.mode", "always"), ("incremental.snapshot.chunk.size", "2")];
    let Some(mut fixture) = Fixture::new(table, &config).await else { return };
    fixture.start().await.unwrap();
    fixture.take(40).await;
    fixture.drain().await;
    fixture.db.execute("ALTER TABLE t ADD v int DEFAULT 1").await;
    fixture.take(4).await;

    fixture.crash().await;
    fixture.start().await.unwrap();
    let mut records = Vec::new();
    while !records.iter().any(|record| end_of(record).is_some()) {
        records.extend(fixture.take(1).await);
    }
    // Copies remove each row whose last record has no mark.
    let is_marked = |record: &Record| record.headers.iter().any(|header| *header.key == *PART_HEADER);
    let rows = records.iter().filter(|record| end_of(record).is_none());
    let last = BTreeMap::from_iter(rows.map(|record| (at(record, "after.id"), is_marked(record))));
    assert_eq!(Vec::from_iter(last.into_values()), [true; 40]);
}

#[tokio::test]
async fn only_debeziums_class_name_gives_a_nullable_field_its_default() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text DEFAULT 'new'); INSERT INTO t VALUES (1, NULL)";
    for (class, has_default) in [("postgres", false), ("io.debezium.connector.postgresql.PostgresConnector", true)] {
        let Some(mut fixture) = Fixture::new(table, &[("connector.class", class)]).await else { return };
        fixture.start().await.unwrap();
        let records = fixture.take(1).await;
        let Value::Struct(row) = field(&records[0], "after") else { panic!("no row") };
        assert_eq!(row.schema.fields()[1].schema.default.is_some(), has_default, "{class}");
    }
}

#[tokio::test]
async fn column_with_the_name_of_a_long_dropped_one_causes_a_read() {
    let Some(mut fixture) = capture(&[("auto.repair", "true")]).await else { return };
    fixture.db.execute("ALTER TABLE calm DROP dropped; INSERT INTO calm VALUES (3)").await;
    fixture.crash().await;
    fixture.start().await.unwrap();
    fixture.take(1).await;
    assert!(fixture.drain().await.iter().all(|record| end_of(record).is_none()));

    fixture.crash().await;
    fixture.db.execute("ALTER TABLE calm ADD dropped int").await;
    fixture.start().await.unwrap();
    while fixture.take(1).await.iter().all(|record| end_of(record).is_none_or(|end| end.rows != 3)) {}
}

/// The tables of the reads up to the end of that of `last`.
async fn reads_until(fixture: &mut Fixture, last: &str) -> BTreeSet<String> {
    let mut tables = BTreeSet::new();
    while !tables.contains(last) {
        let ends = fixture.take(1).await.into_iter().filter(|record| end_of(record).is_some());
        tables.extend(ends.map(|record| record.topic.trim_start_matches("p.public.").to_owned()));
    }
    tables
}

#[tokio::test]
async fn routine_maintenance_causes_no_read_but_any_other_change_does() {
    let sql = "CREATE TYPE pair AS (a int); CREATE TABLE calm (id int PRIMARY KEY, v text);
        CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
        CREATE TABLE digits (id int PRIMARY KEY, v timestamp(3)); CREATE TABLE nested (id int PRIMARY KEY, v pair);
        CREATE TYPE wrapper AS (pairs pair[]); CREATE TABLE deep (id int PRIMARY KEY, v wrapper);
        CREATE TABLE compact (id int PRIMARY KEY, v text); CREATE TABLE unlogged (id int PRIMARY KEY, v text);
        CREATE TABLE stored (id int PRIMARY KEY, v int GENERATED ALWAYS AS (id) STORED);
        CREATE TABLE without_rows (id int PRIMARY KEY, v int); INSERT INTO calm VALUES (1); INSERT INTO parted VALUES (1)";
    let Some(mut fixture) = Fixture::new(sql, &[("auto.repair", "true"), ("publish.via.partition.root", "true")]).await
    else {
        return;
    };
    fixture.start().await.unwrap();
    fixture.take(2).await;
    fixture.drain().await;
    fixture.crash().await;
    for sql in [
        "VACUUM (ANALYZE, FREEZE) calm",
        "VACUUM FULL compact",
        "ALTER TABLE unlogged SET UNLOGGED; ALTER TABLE unlogged SET LOGGED",
        "REINDEX TABLE calm; CREATE INDEX ON calm (v); GRANT SELECT (v) ON calm TO PUBLIC; COMMENT ON TABLE calm IS 'a'",
        "ALTER TABLE calm SET (fillfactor = 80), ALTER v SET STATISTICS 5, ALTER v SET DEFAULT 'a', ADD CHECK (id > 0)",
        "CREATE TABLE tomorrow (LIKE parted INCLUDING ALL); ALTER TABLE parted ATTACH PARTITION tomorrow FOR VALUES IN (2)",
        "ALTER TABLE digits ALTER v TYPE timestamp(6); ALTER TYPE pair ADD ATTRIBUTE b int",
        "ALTER TABLE stored ALTER v DROP EXPRESSION; ALTER TABLE without_rows ALTER v TYPE text",
    ] {
        fixture.db.execute(sql).await;
    }
    fixture.start().await.unwrap();
    assert_eq!(
        Vec::from_iter(reads_until(&mut fixture, "without_rows").await),
        ["deep", "digits", "nested", "stored", "unlogged", "without_rows"]
    );
}

const WITH_LOG: &str =
    "CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE log (n int); INSERT INTO keyed VALUES (1)";

#[tokio::test]
async fn key_that_changes_values_causes_reads_of_its_tables() {
    let sql = "CREATE TABLE a (id int PRIMARY KEY, old int); CREATE TABLE b (id int PRIMARY KEY, ssn text); INSERT INTO b VALUES (1)";
    let Some(mut fixture) = Fixture::new(sql, &[("auto.repair", "true")]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.drain().await;
    fixture.set(&[("column.exclude.list", "public.b.ssn")]);
    fixture.start().await.unwrap();
    let records = fixture.take(2).await;
    assert!(end_of(&records[1]).unwrap().source.contains(&("absent".to_owned(), r#"["ssn"]"#.to_owned())));

    fixture.drain().await;
    fixture.set(&[("decimal.handling.mode", "string")]);
    fixture.start().await.unwrap();
    assert_eq!(Vec::from_iter(reads_until(&mut fixture, "b").await), ["a", "b"]);
}

#[tokio::test]
async fn lost_slot_causes_reads_in_place_of_the_snapshot() {
    let config = [("auto.repair", "true"), ("auto.repair.max.bytes", "1"), ("snapshot.mode", "when_needed")];
    let Some(mut fixture) = Fixture::new(WITH_LOG, &config).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.drain().await;
    fixture.crash().await;
    fixture.db.execute(&format!("SELECT pg_drop_replication_slot('{}')", fixture.db.name)).await;
    fixture.start().await.unwrap();
    assert_eq!(Vec::from_iter(reads_until(&mut fixture, "log").await), ["keyed", "log"]);
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn rows_without_a_key_that_a_crash_may_have_repeated_cause_a_read() {
    let Some(mut fixture) = Fixture::new(WITH_LOG, &[("auto.repair", "true")]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    fixture.drain().await;
    // The table has got a replica identity, so PostgreSQL accepts the delete.
    fixture.db.execute("DELETE FROM log; INSERT INTO keyed VALUES (2); INSERT INTO log VALUES (1)").await;
    fixture.crash().await;
    fixture.start().await.unwrap();
    assert_eq!(Vec::from_iter(reads_until(&mut fixture, "log").await), ["log"]);
}
