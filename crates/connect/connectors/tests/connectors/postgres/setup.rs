//! Validation, publications, snapshot modes and TLS.

use super::{Fixture, lines};

const ONE_ROW: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";

#[tokio::test]
async fn publication_that_would_break_updates_is_not_created() {
    let sql = "CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE bare (id int);
        CREATE TABLE parted (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parted DEFAULT";
    let Some(mut fixture) = Fixture::new(sql, &[("table.include.list", "public.keyed,public.parted")]).await else {
        return;
    };
    let error = fixture.start().await.unwrap_err().message;
    assert!(error.contains(": public.bare, public.part. ") && error.contains("REPLICA IDENTITY FULL"), "{error}");
    fixture.set(&[("publication.autocreate.mode", "filtered")]);
    assert!(fixture.start().await.unwrap_err().message.contains(": public.part. "));
    assert_eq!(fixture.db.rows("SELECT count(*) FROM pg_publication").await, ["0"]);
    fixture.set(&[("table.include.list", "public.keyed")]);
    fixture.stream().await;
    fixture.db.execute("DELETE FROM bare; DELETE FROM parted").await;
    fixture.set(&[("table.include.list", "public.bare"), ("replica.identity.autoset.values", "public.b.*:FULL")]);
    fixture.stream().await;
    fixture.db.execute("INSERT INTO keyed VALUES (1); INSERT INTO bare VALUES (1); UPDATE bare SET id = 2").await;
    assert_eq!(lines(&fixture.drain().await), ["c null null {id=1}", "u null {id=1} {id=2}"]);
    // Another connector may still need the first table.
    assert_eq!(fixture.db.rows("SELECT tablename FROM pg_publication_tables ORDER BY 1").await, ["bare", "keyed"]);
}

#[tokio::test]
async fn invalid_settings_name_their_key() {
    let Some(mut fixture) = Fixture::new("", &[]).await else { return };
    let cases = [
        ("post.processors", "reselect", "`post.processors`: this setting"),
        ("plugin.name", "decoderbufs", "`plugin.name`"),
        ("slot.name", "a'b", "`slot.name`"),
        ("table.include.list", "(", "`table.include.list`"),
        ("column.mask.with.x.chars", "a", "`column.mask.with.x.chars`"),
        ("database.password", "wrong", "password authentication failed"),
        ("database.password", "wrong", "`database.password`"),
        ("database.dbname", "password authentication", "`database.dbname`"),
        ("publication.autocreate.mode", "disabled", "does not exist"),
    ];
    for (key, value, expected) in cases {
        fixture.set(&[(key, value)]);
        let error = fixture.start().await.unwrap_err();
        assert!(error.message.contains(expected), "{error}");
        fixture.config.pop();
    }
}

#[tokio::test]
async fn trial_and_initial_only_create_no_slot_or_publication() {
    let Some(mut fixture) = Fixture::new(ONE_ROW, &[]).await else { return };
    fixture.start_with(|context| context.is_trial = true).await;
    assert_eq!(lines(&fixture.poll().await.unwrap().records), ["r {id=1} null {id=1}"]);
    fixture.set(&[("snapshot.mode", "initial_only")]);
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.next().await), ["r {id=1} null {id=1}"]);
    assert_eq!(fixture.slot("slot_name").await, "");
    assert_eq!(fixture.db.rows("SELECT count(*) FROM pg_publication").await, ["0"]);
}

#[tokio::test]
async fn always_streams_the_backlog_before_a_snapshot_with_the_users_query() {
    let Some(mut fixture) = Fixture::new(ONE_ROW, &[("snapshot.mode", "no_data")]).await else { return };
    fixture.stream().await;
    fixture.crash().await;
    fixture.db.execute("INSERT INTO t VALUES (2)").await;
    fixture.set(&[
        ("snapshot.mode", "always"),
        ("snapshot.select.statement.overrides", "public.t"),
        ("snapshot.select.statement.overrides.public.t", "SELECT * FROM t WHERE id < 2;"),
        ("slot.drop.on.stop", "true"),
    ]);
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(2).await), ["c {id=2} null {id=2}", "r {id=1} null {id=1}"]);
    fixture.drain().await;
    fixture.task.take().unwrap().stop().await;
    fixture.await_only_slot("").await;
}

#[tokio::test]
async fn sslmode_decides_what_is_verified() {
    let Some(mut fixture) = Fixture::new("", &[("snapshot.mode", "initial_only")]).await else { return };
    let directory = tempfile::tempdir().unwrap();
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem();
    std::fs::write(directory.path().join("own"), fixture.db.certificate).unwrap();
    std::fs::write(directory.path().join("other"), other).unwrap();
    let cases = [
        ("disable", "127.0.0.1", "other", true),
        ("prefer", "127.0.0.1", "other", true),
        ("require", "127.0.0.1", "other", false),
        ("verify-ca", "127.0.0.1", "own", true),
        ("verify-full", "127.0.0.1", "own", false),
        ("verify-full", "localhost", "own", true),
    ];
    for (mode, host, roots, connects) in cases {
        let roots = directory.path().join(roots).display().to_string();
        fixture.set(&[("database.sslmode", mode), ("database.hostname", host), ("database.sslrootcert", &roots)]);
        let outcome = fixture.start().await;
        assert_eq!(outcome.is_ok(), connects, "{mode} {host}: {outcome:?}");
    }
}

#[tokio::test]
async fn user_without_superuser_rights_authenticates_with_scram_or_md5() {
    for method in ["scram-sha-256", "md5"] {
        let user = method.replace('-', "_");
        let sql = format!(
            "{ONE_ROW}; ALTER TABLE t ADD secret text; CREATE PUBLICATION dbz_publication FOR TABLE t;
             SET password_encryption = '{method}'; CREATE USER {user} REPLICATION PASSWORD 'own';
             GRANT SELECT (id) ON t TO {user}"
        );
        let config = [("database.user", &*user), ("database.password", "own"), ("column.exclude.list", ".*secret")];
        let Some(mut fixture) = Fixture::new(&sql, &config).await else { return };
        fixture.start().await.unwrap();
        assert_eq!(lines(&fixture.take(1).await), ["r {id=1} null {id=1}"]);
        assert_eq!(fixture.drain().await, []);
    }
}

#[tokio::test]
async fn slot_of_another_connector_is_rejected_and_an_empty_selection_is_reported() {
    let Some(mut fixture) = Fixture::new(ONE_ROW, &[("table.include.list", "t")]).await else { return };
    fixture.stream().await;
    assert!(fixture.host.stored().details["warning"].to_string().contains("public.orders"));
    let connector = super::connector();
    let config = connect_api::Config::parse(&connector.description().keys, &fixture.config.iter().cloned().collect());
    let context = |name| connect_api::ConnectorContext::new(name, config.clone().unwrap(), fixture.host.clone());
    let is_taken = async || connector.validate(&context("second")).await.iter().any(|it| it.key == "slot.name");
    testkit::eventually("the slot is in use", is_taken).await;
    assert_eq!(connector.validate(&context("test")).await, []);
}

#[test]
fn slot_is_exclusive_within_a_server() {
    let resource = |key: &str, value: &str| {
        let keys = ["database.hostname", "database.user", "database.dbname", "topic.prefix"];
        let pairs = keys.map(|key| (key, "a")).into_iter().chain([(key, value)]);
        let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let config = connect_api::Config::parse(&super::connector().description().keys, &properties).unwrap();
        super::connector().exclusive_resource(&config)
    };
    let usual = resource("slot.name", "debezium");
    assert_eq!(resource("database.dbname", "b"), usual);
    assert_ne!(resource("slot.name", "b"), usual);
    assert_ne!(resource("database.port", "5433"), usual);
    assert_eq!(resource("snapshot.mode", "initial_only"), None);
}

#[tokio::test]
async fn snapshot_has_only_the_rows_and_columns_that_the_publication_reports() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, secret text, n int); CREATE TABLE u (id int PRIMARY KEY, n int);
        INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2); INSERT INTO u VALUES (1, 1);
        CREATE PUBLICATION dbz_publication FOR TABLE t (id, n) WHERE (id > 1 OR id < 0), u";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(2).await), ["r {id=2} null {id=2,n=2}", "r {id=1} null {id=1,n=1}"]);
    fixture.db.execute("UPDATE t SET n = 3").await;
    assert_eq!(lines(&fixture.drain().await), ["u {id=2} null {id=2,n=3}"]);
}

#[tokio::test]
async fn connector_with_a_missing_signal_table_runs_and_warns() {
    let Some(mut fixture) = Fixture::new(ONE_ROW, &[("signal.data.collection", "public.signals")]).await else {
        return;
    };
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(1).await), ["r {id=1} null {id=1}"]);
    assert!(fixture.host.warnings().messages()["signal.data.collection"].contains("CREATE TABLE"));
}

#[tokio::test]
async fn batches_are_larger_where_each_costs_a_transaction() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 2000)";
    let Some(mut fixture) = Fixture::new(sql, &[("snapshot.mode", "initial_only")]).await else { return };
    for (is_transactional, count) in [(false, 256), (true, 1024)] {
        fixture.start_with(|context| context.is_transactional = is_transactional).await;
        assert_eq!(fixture.poll().await.unwrap().records.len(), count);
    }
}

#[tokio::test]
async fn snapshot_without_the_primary_key_has_the_key_of_the_stream() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL, n int); CREATE UNIQUE INDEX t_code ON t (code);
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_code; INSERT INTO t VALUES (1, 7, 1);
        CREATE PUBLICATION dbz_publication FOR TABLE t (code, n)";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(1).await), ["r {code=7} null {code=7,n=1}"]);
    fixture.db.execute("UPDATE t SET n = 3").await;
    assert_eq!(lines(&fixture.drain().await), ["u {code=7} null {code=7,n=3}"]);
}

#[tokio::test]
async fn snapshot_takes_no_key_from_an_index_that_is_not_the_replica_identity() {
    let sql = "CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL UNIQUE); INSERT INTO t VALUES (1, 7);
        CREATE PUBLICATION dbz_publication FOR TABLE t (code) WITH (publish = 'insert')";
    let Some(mut fixture) = Fixture::new(sql, &[]).await else { return };
    fixture.start().await.unwrap();
    assert_eq!(lines(&fixture.take(1).await), ["r null null {code=7}"]);
    fixture.db.execute("INSERT INTO t VALUES (2, 8)").await;
    assert_eq!(lines(&fixture.drain().await), ["c null null {code=8}"]);
}
