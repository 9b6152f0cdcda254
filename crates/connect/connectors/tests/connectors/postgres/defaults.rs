//! The defaults under the short name `postgres`, with which a table's topic and its copies equal the table.

use std::collections::BTreeMap;

use connect_api::read::{END_HEADER, PART_HEADER};
use connect_api::{TableKey, Warnings};

use super::*;

pub(super) const SHORT_NAME: (&str, &str) = ("connector.class", "postgres");
const ROOT_ONLY: (&str, &str) = ("table.include.list", "public.t");
const PARTITIONED: &str = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (9); INSERT INTO t VALUES (1);";

fn header(record: &Record, key: &str) -> Option<String> {
    record.headers.iter().find(|header| *header.key == *key).map(|header| header.data.value.to_string())
}

/// The records up to the ends of this many reads.
pub(super) async fn until_reads(fixture: &mut Fixture, count: usize) -> Vec<Record> {
    let mut records = Vec::new();
    while records.iter().filter(|record| header(record, END_HEADER).is_some()).count() < count {
        records.extend(fixture.take(1).await);
    }
    records
}

/// Starts a task as a worker does for a connector that exists, and returns the task's own warnings.
async fn start_unvalidated(fixture: &mut Fixture) -> Warnings {
    let mut warnings = Warnings::default();
    fixture.start_with(|context| warnings = context.connector.config.warnings().clone()).await;
    warnings
}

async fn await_warning(warnings: &Warnings, key: &str, is_present: bool) {
    let messages = async || warnings.messages();
    let what = format!("the warning {key} changes");
    testkit::wait_until(&what, messages, |messages: &BTreeMap<_, _>| messages.contains_key(key) == is_present).await;
}

#[tokio::test]
async fn only_the_short_name_declares_topics_and_also_those_of_idle_tables() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (n int); ALTER TABLE log REPLICA IDENTITY FULL";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.stream().await;
    assert_eq!(fixture.host.stored().table_topics, BTreeMap::new());

    fixture.crash().await;
    fixture.set(&[SHORT_NAME]);
    fixture.stream().await;
    let expected = [("p.public.log".to_owned(), TableKey::Missing), ("p.public.t".to_owned(), TableKey::Row)];
    assert_eq!(fixture.host.stored().table_topics, expected.into());
}

#[tokio::test]
async fn truncate_arrives_and_a_read_follows_it_and_an_update_without_a_key() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (n int)";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.stream().await;
    fixture.db.execute("TRUNCATE t; INSERT INTO log VALUES (1); UPDATE log SET n = 2").await;

    let records = until_reads(&mut fixture, 2).await;
    assert_eq!((at(&records[0], "op"), header(&records[0], PART_HEADER)), ("t".into(), Some("due".into())));
    assert!(lines(&records).contains(&"r null null {n=2}".to_owned()), "{:?}", lines(&records));
    assert_eq!(fixture.host.warnings().messages(), BTreeMap::new());
}

#[tokio::test]
async fn update_without_its_large_value_plans_a_read() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, n int, big text); ALTER TABLE t ALTER big SET STORAGE EXTERNAL";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    fixture.stream().await;
    for (sql, is_planned) in [("INSERT INTO t VALUES (1, 0, repeat('x', 9000))", false), ("UPDATE t SET n = 1", true)] {
        fixture.db.execute(sql).await;
        fixture.drain().await;
        assert_eq!(format!("{:?}", fixture.host.stored().offsets).contains("large value"), is_planned);
    }
}

#[tokio::test]
async fn value_that_would_become_null_and_a_hidden_key_stop_the_task() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, n numeric(5, 2)); INSERT INTO t VALUES (1, 'NaN')";
    let hidden = [("column.exclude.list", "public.t.id"), ("auto.repair", "false")];
    for (keys, expected) in [(&[][..], "public.t.n does not fit"), (&hidden[..], "public.t.id")] {
        let Some(mut fixture) = Fixture::new(sql, &[&[SHORT_NAME], keys].concat()).await else { return };
        fixture.start().await.unwrap();
        let error = fixture.failure().await;
        assert!(error.message.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn misspelt_exclusion_or_mask_stops_a_new_capture_before_its_first_row() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, ssn text); INSERT INTO t VALUES (1, 'secret')";
    let Some(mut fixture) = Fixture::new(sql, &[SHORT_NAME]).await else { return };
    let (exclusions, mask) = ("column.exclude.list", "column.mask.hash.SHA-256.with.salt.pepper");
    for (key, name) in [(mask, r"public\.t\.sn"), (exclusions, "t.ssn"), (exclusions, "public.ts.ssn")] {
        fixture.set(&[(key, name)]);
        fixture.start().await.unwrap();
        let error = fixture.failure().await;
        assert!(error.message.contains(&format!("`({name})`")) && !error.message.contains("pepper"), "{error}");
        fixture.crash().await;
        fixture.set(&[(key, &format!("({name})"))]);
    }

    fixture.set(&[(exclusions, "public.t.ssn")]);
    fixture.start().await.unwrap();
    assert!(!format!("{:?}", fixture.take(1).await).contains("secret"));
    fixture.drain().await;
    fixture.crash().await;

    // The exclusion of a dropped column does not stop a restart.
    fixture.db.execute("ALTER TABLE t DROP COLUMN ssn; INSERT INTO t VALUES (2)").await;
    fixture.start().await.unwrap();
    assert!(fixture.drain().await.iter().any(|record| record.key.value.to_string() == "Struct{id=2}"));
}

#[tokio::test]
async fn partitioned_table_is_followed_under_its_own_name() {
    let Some(mut fixture) = Fixture::new(PARTITIONED, &[SHORT_NAME, ("table.include.list", "public.low")]).await else {
        return;
    };
    let error = fixture.start().await.unwrap_err();
    assert!(error.message.contains("public.low") && error.message.ends_with("set this key to false"), "{error}");

    fixture.set(&[ROOT_ONLY]);
    fixture.start().await.unwrap();
    let mut records = fixture.take(1).await;
    fixture.db.execute("INSERT INTO t VALUES (2)").await;
    records.extend(fixture.drain().await);
    assert_eq!(lines(&records), ["r {id=1} null {id=1}", "c {id=2} null {id=2}"]);
    assert!(records.iter().all(|record| *record.topic == *"p.public.t"));
}

#[tokio::test]
async fn earlier_publication_that_names_the_partitions_is_reported_and_its_remedy_causes_a_read() {
    let sql = format!("{PARTITIONED} CREATE PUBLICATION dbz_publication FOR ALL TABLES");
    let Some(mut fixture) = Fixture::new(&sql, &[SHORT_NAME, ROOT_ONLY]).await else { return };
    let remedy = r#"ALTER PUBLICATION "dbz_publication" SET (publish_via_partition_root = true)"#;
    assert!(fixture.start().await.unwrap_err().message.ends_with(remedy));

    let warnings = start_unvalidated(&mut fixture).await;
    fixture.take(1).await;
    await_warning(&warnings, "public.t (unpublished)", true).await;
    fixture.db.execute("INSERT INTO t VALUES (2)").await;
    fixture.db.execute(remedy).await;
    let records = until_reads(&mut fixture, 1).await;
    assert!(lines(&records).contains(&"r {id=2} null {id=2}".to_owned()));
}

#[tokio::test]
async fn warning_of_a_blocked_table_ends_when_it_gets_a_key() {
    let Some(mut fixture) = Fixture::new("", &[("replica.identity.guard", "never")]).await else { return };
    let warnings = start_unvalidated(&mut fixture).await;
    fixture.next().await;
    for (sql, is_blocked) in [("CREATE TABLE t (id int)", true), ("ALTER TABLE t ADD PRIMARY KEY (id)", false)] {
        fixture.db.execute(sql).await;
        await_warning(&warnings, "public.t (blocked)", is_blocked).await;
    }
}
