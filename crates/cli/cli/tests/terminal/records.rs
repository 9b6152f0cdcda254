//! Which records `consume` prints, and what becomes of control characters in records and names.

use std::process::Stdio;
use std::time::Duration;

use testkit::on_terminal;
use tokio::io::{AsyncBufReadExt, BufReader};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::terminal::user::User;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_records_are_counted_without_transaction_markers() {
    let user = User::with_orders(&[]).await;
    let config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).expect("a valid configuration");
    producer.init_transactions().await.expect("initialized");
    for value in ["a", "b", "c", "d"] {
        producer.begin_transaction().expect("begun");
        let delivery = producer.send(ProducerRecord::to("orders").partition(0).value(value)).await.expect("accepted");
        delivery.await.expect("written");
        producer.commit_transaction().await.expect("committed");
    }
    for (count, expected) in [(0, ""), (3, "b\nc\nd\n"), (100, "a\nb\nc\nd\n")] {
        assert_eq!(user.run(&format!("consume orders --last {count}")).succeeded().out, expected);
    }
    assert_eq!(user.run("consume orders --last 2 --follow -n 1").succeeded().out, "c\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_isolation_level_of_a_file_shows_aborted_records() {
    let user = User::with_orders(&[]).await;
    let config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).expect("a valid configuration");
    producer.init_transactions().await.expect("initialized");
    producer.begin_transaction().expect("begun");
    let delivery = producer.send(ProducerRecord::to("orders").value("aborted")).await.expect("accepted");
    delivery.await.expect("written");
    producer.abort_transaction().await.expect("aborted");
    user.write("client", "isolation.level=read_uncommitted");
    assert_eq!(user.run("consume orders").succeeded().out, "");
    assert_eq!(user.run("consume orders --command-config client").succeeded().out, "aborted\n");
    assert_eq!(user.run("consume orders --command-config client --committed").succeeded().out, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_and_exports_leave_out_aborted_records() {
    let user = User::with_orders(&[]).await;
    user.write("line", "kept");
    user.run("produce orders line -k ada -p 0").succeeded();
    let config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to("orders").partition(0).key("ada").value("aborted")).await.unwrap().await.unwrap();
    producer.abort_transaction().await.unwrap();
    for flags in [
        "--key ada --last 1",
        "--csv",
        "--long",
        "--fields value",
        "--filter offset>=0",
        "--current",
        "--sort",
        "--json",
        "--format %s",
        "--last 1",
    ] {
        let out = user.run(&format!("consume orders {flags}")).succeeded().out;
        assert!(out.contains("kept") && !out.contains("aborted"), "{flags}: {out}");
    }
    assert_eq!(user.run("consume orders").succeeded().out, "kept\n");
    assert!(user.run("consume orders --json --set isolation.level=read_uncommitted").out.contains("aborted"));

    user.write("export", "{\"value\":\"a\",\"transaction\":\"aborted\"}\n{\"value\":\"b\"}\n");
    assert!(user.run("produce copy export --json-lines").succeeded().err.contains("marked as aborted"));
    assert_eq!(user.run("consume copy").succeeded().out, "b\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_waits_for_an_open_transaction_that_hides_selected_records() {
    let user = User::with_orders(&[]).await;
    user.write("old", "old");
    user.write("new", "new");
    user.run("produce orders old -k ada -p 0").succeeded();
    let mut config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    config.transaction_timeout = Duration::from_mins(15);
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to("orders").partition(0).key("bob").value("open")).await.unwrap().await.unwrap();
    user.run("produce orders new -k ada -p 0").succeeded();

    for flags in ["--count 1", "--to 1", "--no-wait", "--current --no-wait", "--last 1 --no-wait"] {
        assert_eq!(user.run(&format!("consume orders {flags}")).succeeded().out, "old\n", "{flags}");
    }
    for (flags, printed) in [("--group g", "old\n"), ("--current", ""), ("--last 1", "")] {
        let outcome = user.run(&format!("consume orders {flags} --timeout-ms {}", testkit::short_timeout_ms()));
        assert_eq!(outcome.failed_with("hides the records of orders-0 from offset 1").out, printed, "{flags}");
    }

    let mut command = tokio::process::Command::from(user.command("consume orders"));
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = async || testkit::in_time("a record or the end", lines.next_line()).await.unwrap();
    assert_eq!(next().await.unwrap(), "old");
    producer.abort_transaction().await.unwrap();
    assert_eq!([next().await, next().await], [Some("new".to_owned()), None]);
    assert!(child.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_does_not_respond_does_not_end_the_wait_for_a_transaction() {
    let user = User::with_orders(&[]).await;
    let mut config = ProducerConfig::new(user.broker.address().to_string()).transactional_id(Some("t".to_owned()));
    config.transaction_timeout = Duration::from_mins(15);
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to("orders").value("open")).await.unwrap().await.unwrap();

    let line = format!("consume orders --last 1 -X default.api.timeout.ms={}", testkit::short_timeout_ms());
    let mut command = tokio::process::Command::from(user.command(&line));
    let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut wait_for = async |text: &str| {
        while !testkit::in_time(text, lines.next_line()).await.unwrap().expect(text).contains(text) {}
    };
    wait_for("an open transaction hides the records").await;
    user.broker.stop().await;
    wait_for("cannot tell whether the open transactions have ended").await;
    assert!(!child.wait().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_seems_to_have_a_schema_is_not_searched_or_split_into_fields_as_bytes() {
    let user = User::with_orders(&[]).await;
    // The key is a time as a `long`, which also looks like the wire format.
    user.write("record", r#"{"key": {"base64": "AAABjwAAAAA="}, "value": {"base64": "AAAAAAEC"}}"#);
    user.run("produce orders record --json-lines -p 0").succeeded();
    for flags in ["--filter value.id==1", "--fields value.id", "--csv --fields value.*"] {
        user.run(&format!("consume orders {flags}")).failed_with("cannot decode the value at offset 0 of orders-0");
        user.run(&format!("consume orders {flags} --keep-undecoded")).succeeded();
    }
    for flags in ["--filter key==1", "--csv", "--json", "--long", "--format %s"] {
        user.run(&format!("consume orders {flags}")).succeeded();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_group_of_a_file_gets_commits_with_the_leader_epoch() {
    let user = User::with_orders(&[]).await;
    user.write("lines", "a\nb\n");
    user.write("client", "group.id=billing");
    user.run("produce orders lines --partition 0").succeeded();
    assert_eq!(user.run("consume orders --command-config client -n 1").succeeded().out, "a\n");
    let described: serde_json::Value =
        serde_json::from_str(&user.run("groups describe billing --json").out).expect("JSON");
    let committed = &described["groups"][0]["offsets"][0];
    assert_eq!((committed["offset"].as_i64(), committed["leader_epoch"].as_i64()), (Some(1), Some(0)));
    assert_eq!(user.run("consume orders --command-config client").succeeded().out, "b\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lag_that_lacks_a_partition_is_marked() {
    let user = User::with_orders(&[]).await;
    user.write("lines", "a\nb\n");
    user.run("topics create clicks --partitions 2").succeeded();
    user.run("produce clicks lines --partition 0").succeeded();
    user.run("groups reset-offsets slow --topic clicks:0 --to-earliest --execute").succeeded();
    assert!(user.run("groups describe slow").succeeded().out.contains("lag 2)"));
    user.run("produce clicks lines --partition 1").succeeded();
    let described = user.run("groups describe slow");
    let out = &described.succeeded().out;
    assert!(out.contains("lag at least 2)") && out.contains("clicks-1; up to 2 more records"), "{out}");

    // Deleted records are no lag, but the field `lag` stays what Kafka's tools print.
    user.run("topics delete-records clicks:0=1").succeeded();
    let described: serde_json::Value =
        serde_json::from_str(&user.run("groups describe slow --json").succeeded().out).unwrap();
    let offset = &described["groups"][0]["offsets"][0];
    assert!(offset["lag"] == 2 && offset["lag_records"] == 1 && offset["lag_seconds"].is_i64(), "{offset}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_characters_reach_a_pipe_but_not_a_terminal() {
    let (raw, escaped) = ("=a\nerror:\x1b[2J\u{202e}", r"=a\nerror:\u{1b}[2J\u{202e}");
    let user = User::with_orders(&[]).await;
    user.write("record", raw);
    user.run("produce orders record --whole-files").succeeded();
    assert_eq!(user.run("consume orders").succeeded().out, format!("{raw}\n"));
    assert!(user.run(&format!("groups describe {raw}")).failed_with(escaped).err.lines().count() == 1);
    user.run(&format!("groups reset-offsets {raw} --topic orders --to-earliest --execute")).succeeded();
    for line in [
        "consume orders",
        "kafka-console-consumer --topic orders --from-beginning --max-messages 1",
        "groups describe",
        "kafka-consumer-groups --list",
        "kafka-consumer-groups --describe --all-groups",
    ] {
        let shown = on_terminal(user.command(line), 200);
        assert!(shown.contains(escaped) && !shown.contains(['\x1b', '\u{202e}']), "{line}: {shown:?}");
    }
    assert!(on_terminal(user.command("consume orders --json"), 200).contains(r"\u001b[2J\u202e"));

    let export = user.run("groups reset-offsets --all-groups --all-topics --to-latest --export").succeeded().out;
    assert!(export.starts_with("\"=a\n"), "{export:?}");
    user.write("export", &export);
    assert_eq!(user.run("groups reset-offsets --all-groups --from-file export --export").succeeded().out, export);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sizes_have_units_only_on_a_terminal() {
    let user = User::with_orders(&[]).await;
    user.run("configs alter --topic orders --set retention.bytes=1.5GiB").succeeded();
    assert!(on_terminal(user.command("configs describe --topic orders"), 200).contains("1610612736 (1.5 GiB)"));
    assert!(on_terminal(user.command("logdirs describe"), 200).contains("1 TiB"));
    assert!(user.run("logdirs describe").succeeded().out.contains("1099511627776"));
    for flag in ["--bytes", "--json"] {
        assert!(on_terminal(user.command(&format!("logdirs describe {flag}")), 200).contains("1099511627776"));
    }
}
