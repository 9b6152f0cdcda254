//! What the configuration names is captured or reported, and a snapshot that waits holds no lock.

use connect_api::{ErrorKind, Record};

use super::{Fixture, at};

const TABLES: &str = "CREATE TABLE a (id int PRIMARY KEY, ssn text); CREATE TABLE b (id int PRIMARY KEY);
    CREATE TABLE empty (id int PRIMARY KEY); INSERT INTO a VALUES (1, 'secret'); INSERT INTO b VALUES (1)";

fn warnings(fixture: &Fixture) -> Vec<String> {
    fixture.host.warnings().messages().into_keys().collect()
}

#[tokio::test]
async fn added_table_and_pattern_without_a_match_are_reported() {
    let own = [("table.include.list", "public.a,typo"), ("column.mask.hash.SHA-256.with.salt.pepper", "public.a.sn")];
    let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    assert_eq!(warnings(&fixture), ["public.a.sn (column.mask.hash.SHA-256)", "typo (table.include.list)"]);
    fixture.set(&[("table.include.list", "public.a,public.b,public.empty")]);
    fixture.start().await.unwrap();
    fixture.drain().await;
    assert_eq!(
        Vec::from_iter(warnings(&fixture).into_iter().filter(|key| key.contains("(added)"))),
        ["public.b (added)"]
    );
}

#[tokio::test]
async fn table_that_had_rows_before_it_was_published_is_reported() {
    let Some(mut fixture) = Fixture::new(TABLES, &[("publication.autocreate.mode", "filtered")]).await else { return };
    fixture.start().await.unwrap();
    fixture.take(2).await;
    fixture.crash().await;
    fixture.db.execute("CREATE TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)").await;
    fixture.start().await.unwrap();
    fixture.drain().await;
    assert!(warnings(&fixture).contains(&"public.late (unpublished)".to_owned()));
}

#[tokio::test]
async fn work_tables_are_skipped_and_other_tables_with_a_protected_name_get_a_warning() {
    let own =
        [("column.exclude.list", r"public\.(a\.ssn|cards\.pan)"), ("column.mask.with.4.chars", "public[.]b[.].*")];
    let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
    fixture.start().await.unwrap();
    fixture.take(2).await;
    fixture.db.execute("CREATE SCHEMA repack").await;
    for table in ["repack.table_16400", "repack.log_16400", "_a_gho", "__a_new", "pgosc_st_a_1f", "export"] {
        fixture.db.execute(&format!("CREATE TABLE {table} AS TABLE a")).await;
    }
    let records = fixture.drain().await;
    assert_eq!(Vec::from_iter(records.iter().map(|record| &*record.topic)), ["p.public.export"]);
    let exposed = warnings(&fixture).into_iter().filter(|key| key.ends_with("(exposed)"));
    assert_eq!(Vec::from_iter(exposed), ["public.export.ssn (exposed)"]);
}

#[tokio::test]
async fn renamed_column_stays_excluded_also_in_a_new_read() {
    for is_stopped in [false, true] {
        let own = [("column.exclude.list", "public.a.ssn"), ("auto.repair", "true")];
        let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
        fixture.start().await.unwrap();
        fixture.take(2).await;
        fixture.drain().await;
        if is_stopped {
            fixture.crash().await;
        }
        fixture.db.execute("ALTER TABLE a RENAME ssn TO tax_id; INSERT INTO a VALUES (2, 'secret')").await;
        if is_stopped {
            fixture.start().await.unwrap();
        }
        // The insert, and the two rows of the read.
        assert!(fixture.take(3).await.iter().all(|record| !at(record, "after").contains("secret")));
        assert!(warnings(&fixture).contains(&"public.a.tax_id (renamed)".to_owned()));
    }
}

#[tokio::test]
async fn renamed_table_keeps_its_exclusions() {
    for is_stopped in [false, true] {
        let own = [("column.exclude.list", "public.a.ssn"), ("auto.repair", "true")];
        let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
        fixture.start().await.unwrap();
        fixture.take(2).await;
        fixture.drain().await;
        if is_stopped {
            fixture.crash().await;
        }
        fixture.db.execute("ALTER TABLE a RENAME TO c; INSERT INTO c VALUES (2, 'secret')").await;
        if is_stopped {
            fixture.start().await.unwrap();
        }
        assert!(fixture.take(3).await.iter().all(|record| !at(record, "after").contains("secret")));
        assert!(warnings(&fixture).contains(&"public.c.ssn (renamed)".to_owned()));
    }
}

#[tokio::test]
async fn table_that_replaces_another_while_the_connector_is_stopped_keeps_its_exclusions() {
    let own = [("column.exclude.list", "public.a.ssn"), ("auto.repair", "true")];
    let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
    fixture.start().await.unwrap();
    fixture.take(2).await;
    fixture.drain().await;
    fixture.crash().await;

    fixture.db.execute("DROP TABLE b; ALTER TABLE a RENAME TO b; INSERT INTO b VALUES (2, 'secret')").await;
    fixture.start().await.unwrap();
    assert!(fixture.take(3).await.iter().all(|record| !at(record, "after").contains("secret")));
    assert!(warnings(&fixture).contains(&"public.b.ssn (renamed)".to_owned()));
}

#[tokio::test]
async fn partitions_have_the_rules_of_their_root_and_a_mask_hides_any_type() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, ip text, mail text, phone bigint) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (9); INSERT INTO t VALUES (1, 'a', 'b', 7)";
    let own = [
        ("column.exclude.list", "public.t.ip"),
        ("column.mask.with.2.chars", "public.t.mail,public.t.phone"),
        ("column.truncate.to.9.chars", "public.low.ip"),
    ];
    let Some(mut fixture) = Fixture::new(sql, &own).await else { return };
    fixture.start().await.unwrap();
    let mut records = fixture.take(1).await;
    fixture.db.execute("CREATE TABLE high PARTITION OF t DEFAULT; INSERT INTO t VALUES (10, 'a', 'b', 7)").await;
    records.extend(fixture.take(1).await);
    assert_eq!(
        Vec::from_iter(records.iter().map(|it| at(it, "after"))),
        ["Struct{id=1,mail=**}", "Struct{id=10,mail=**}"]
    );
    assert!(warnings(&fixture).contains(&"public.low.phone (left out)".to_owned()));

    fixture.db.execute("ALTER TABLE t DETACH PARTITION high; INSERT INTO high VALUES (11, 'a', 'b', 7)").await;
    assert_eq!(at(&fixture.take(1).await[0], "after"), "Struct{id=11,mail=**}");
}

#[tokio::test]
async fn hidden_column_is_in_keys_only_with_a_warning_or_by_the_users_choice() {
    let own = [("column.exclude.list", "public.a.id"), ("table.include.list", "public.a")];
    let Some(mut fixture) = Fixture::new(TABLES, &own).await else { return };
    fixture.start().await.unwrap();
    fixture.take(1).await;
    assert_eq!(warnings(&fixture), ["public.a.id (in key)"]);
    fixture.drain().await;
    fixture.crash().await;

    fixture.db.execute("INSERT INTO a VALUES (2)").await;
    fixture.set(&[("auto.repair", "true")]);
    fixture.start().await.unwrap();
    let error = fixture.failure().await;
    assert!(error.kind == ErrorKind::Fatal && error.message.contains("message.key.columns"), "{error}");
    fixture.crash().await;

    fixture.set(&[("message.key.columns", "public.a:id")]);
    fixture.start().await.unwrap();
    assert_eq!(fixture.take(1).await[0].key.value.to_string(), "Struct{id=2}");
}

#[tokio::test]
async fn named_work_table_has_the_exclusions_of_its_original() {
    let sql = format!(
        "{TABLES}; CREATE TABLE _a_new AS TABLE a; CREATE TABLE a_backup AS TABLE a; CREATE TABLE 订单 AS TABLE b"
    );
    let own = [
        ("column.exclude.list", "public.a.ssn"),
        ("table.include.list", r"public\._a_new,public.*"),
        ("snapshot.mode", "initial_only"),
        ("topic.naming.strategy", "io.debezium.schema.SchemaUnicodeTopicNamingStrategy"),
    ];
    let Some(mut fixture) = Fixture::new(&sql, &own).await else { return };
    fixture.start().await.unwrap();
    let records = fixture.take(5).await;
    let exposed = records.iter().filter(|record| at(record, "after").contains("secret")).map(|record| &*record.topic);
    assert_eq!(Vec::from_iter(exposed), ["p.public.a_u005fbackup"]);
    assert!(records.iter().any(|record| &*record.topic == "p.public._u8ba2_u5355"));
    assert_eq!(warnings(&fixture), ["public.a_backup.ssn (exposed)"]);
}

#[tokio::test]
async fn table_that_only_begins_like_a_shadow_table_keeps_its_columns() {
    let sql = format!("{TABLES}; CREATE TABLE _a_versions AS TABLE a");
    let own = [("column.exclude.list", "public.a.ssn"), ("snapshot.mode", "initial_only")];
    let Some(mut fixture) = Fixture::new(&sql, &own).await else { return };
    fixture.start().await.unwrap();
    assert!(fixture.take(3).await.iter().any(|record| at(record, "after").contains("secret")));
    assert_eq!(warnings(&fixture), ["public._a_versions.ssn (exposed)"]);
}

#[tokio::test]
async fn slot_of_another_server_is_not_continued() {
    let Some(mut fixture) = Fixture::new("CREATE TABLE t (id int PRIMARY KEY)", &[]).await else { return };
    fixture.stream().await;
    // The slot stays before this commit, which then looks like one after a restore.
    fixture.db.execute("INSERT INTO t VALUES (1)").await;
    let mut batch = fixture.poll().await.unwrap();
    while batch.records.is_empty() || batch.offsets[0].1.as_ref().unwrap()["messageType"] != "COMMIT" {
        let next = fixture.poll().await.unwrap();
        batch.records.extend(next.records);
        batch.offsets = next.offsets;
    }
    fixture.crash().await;
    let offset = batch.offsets[0].1.as_mut().unwrap();
    let server: serde_json::Value = serde_json::from_str(offset["vltava_server"].as_str().unwrap()).unwrap();
    offset["ts_usec"] = 1.into();
    for (key, value, reason) in
        [("system", "\"1\"", "database system"), ("timeline", "2", "timeline"), ("started_us", "1", "has new changes")]
    {
        let mut other = server.clone();
        other[key] = serde_json::from_str(value).unwrap();
        batch.offsets[0].1.as_mut().unwrap()["vltava_server"] = other.to_string().into();
        fixture.host.store(&batch);
        let error = fixture.start().await.unwrap_err();
        assert!(error.kind == ErrorKind::Fatal && error.message.contains(reason), "{error}");
    }
    let commit = &mut batch.offsets[0].1.as_mut().unwrap()["vltava_last_commit"];
    *commit = (commit.as_u64().unwrap() + 1).into();
    fixture.host.store(&batch);
    let error = fixture.start().await.unwrap_err();
    assert!(error.message.contains("lacks the last transaction"), "{error}");
    fixture.set(&[("offset.mismatch.strategy", "trust_slot")]);
    fixture.start().await.unwrap();
    assert_eq!(
        (at(&fixture.take(1).await[0], "after.id"), warnings(&fixture)),
        ("1".to_owned(), vec!["slot (gap)".to_owned()])
    );
}

#[tokio::test]
async fn waiting_snapshot_releases_its_table_and_repeats_no_row() {
    for key in ["ADD PRIMARY KEY (id)", "REPLICA IDENTITY FULL"] {
        let sql =
            format!("CREATE TABLE t AS SELECT generate_series(1, 300) id, repeat('x', 50000) big; ALTER TABLE t {key}");
        let Some(mut fixture) = Fixture::new(&sql, &[("max.batch.size", "10")]).await else { return };
        fixture.start().await.unwrap();
        let mut records = fixture.take(1).await;
        fixture.db.execute("SET lock_timeout = '60s'; ALTER TABLE t ADD n int").await;
        records.extend(fixture.take(300 - records.len()).await);
        let id = |record: &Record| at(record, "after.id").parse::<i32>().unwrap();
        assert_eq!(Vec::from_iter(records.iter().map(id)), Vec::from_iter(1..=300));
    }
}
