//! Input that is valid but probably not meant, commands that delete, and commands that wait.

use std::process::Stdio;

use testkit::TestBroker;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::terminal::user::User;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_number_in_the_wrong_unit_gets_a_warning() {
    let user = User::with_orders(&[]).await;
    user.write("line", "a");
    assert_eq!(user.run("topics create short --config retention.ms=5s").succeeded().err, "");
    for (line, warning) in [
        ("topics create week --config retention.ms=7", "retention.ms=7 is in milliseconds"),
        ("topics create safe --config min.insync.replicas=2", "exceeds the replication factor"),
        ("topics alter orders --partitions 5000 --validate-only", "unusually many"),
        ("configs alter --topic orders --set retention.bytes=100 --validate-only", "is in bytes"),
        ("quotas alter --user alice --set request_percentage=0.5", "less than one percent"),
        ("produce orders line --timestamp 1800000000", "a time in 1970"),
        ("produce short line --timestamp 2d", "older than the topic's `retention.ms`"),
        ("consume orders --count 0", "prints nothing"),
        ("topics list --timeout-ms 30", "30 is in milliseconds"),
    ] {
        let outcome = user.run(line);
        assert!(outcome.err.starts_with("warning: ") && outcome.err.contains(warning), "{line}: {outcome:?}");
    }
    assert!(user.run("consume orders --from 5m --to 1h").err.contains("which is before --from"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_after_the_last_record_is_named_and_a_future_one_skips_nothing() {
    let user = User::with_orders(&[]).await;
    user.write("line", "a");
    user.run("produce orders line --timestamp 1h").succeeded();
    assert_eq!(user.run("consume orders --from yesterday").succeeded().out, "a\n");
    let consumed = user.run("consume orders --from 2999-01-01T12:00").succeeded();
    assert!(consumed.err.contains("without a zone is UTC") && consumed.err.contains("no record is as recent"));

    let reset = |flags: &str| user.run(&format!("groups reset-offsets billing --topic orders --to-datetime {flags}"));
    assert!(reset("5m").succeeded().err.contains("in 2 partitions, so the new offset there is the end"));
    assert_eq!(reset("2999-01-01T12:00 --execute").code, 2);
    assert_eq!(user.run("consume orders --group billing").succeeded().out, "a\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_names_the_current_profile_and_a_pattern_needs_execute() {
    let user = User::with_orders(&[]).await;
    user.write("lines", "a\nb");
    user.run_bare(&format!("profile create prod -b {}", user.broker.address())).succeeded();
    user.run_bare("topics create test-a test-b _test-state").succeeded();
    user.run_bare("produce orders lines --partition 1").succeeded();

    let listed = user.run_bare("topics delete ^.*test").succeeded();
    assert!(listed.out.starts_with("test-a: would be deleted\ntest-b: would be deleted\nnothing"), "{listed:?}");
    assert_eq!(listed.err, format!("using the current profile prod: {}\n", user.broker.address()));
    assert_eq!(user.run_bare("topics delete ^.*test --execute --profile prod").succeeded().err, "");
    assert_eq!(user.run_bare("topics list").succeeded().out, "_test-state\norders\n");
    user.run_bare("topics delete ^test --execute").failed_with("no topic matches");

    user.run_bare("topics delete-records --all orders").succeeded();
    assert_eq!(user.run_bare("consume orders").succeeded().out, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_and_consume_say_why_they_wait_for_a_stopped_broker() {
    let mut user = User::with_orders(&[]).await;
    let start = |line: &str| {
        let mut command = tokio::process::Command::from(user.command(line));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command.spawn().unwrap()
    };
    let mut producer = start("produce orders");
    let mut consumer = start("consume orders --from earliest --follow");
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"before\n").await.unwrap();
    let mut records = BufReader::new(consumer.stdout.take().unwrap()).lines();
    assert_eq!(testkit::in_time("the first record", records.next_line()).await.unwrap().unwrap(), "before");

    std::mem::replace(&mut user.broker, TestBroker::in_memory().await).stop().await;
    input.write_all(b"after\n").await.unwrap();
    for child in [&mut producer, &mut consumer] {
        let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut line = String::new();
        // After a stall, a line without the cause may come first.
        while !line.starts_with("warning: cannot ") {
            line = testkit::in_time("the cause", errors.next_line()).await.unwrap().unwrap();
        }
        assert!(line.ends_with("(still trying)"), "{line}");
    }
}
