//! `vltava bench`: each subcommand measures something, reports it as text and as JSON, and leaves no topic behind.
#![allow(clippy::disallowed_methods, reason = "tests touch real processes")]

use std::process::{Command, Output};

use serde_json::Value;
use testkit::TestBroker;

fn run(broker: &TestBroker, words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(words).args(["--bootstrap-server", &broker.address().to_string()]).output().expect("the program runs")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_subcommand_measures_and_cleans_up() {
    let set = [("group.initial.rebalance.delay.ms", "0"), ("auto.create.topics.enable", "false")];
    let broker = TestBroker::in_memory_with(&set).await;
    let verbs: [(&[&str], &[&str]); 6] = [
        (&["produce", "--records", "100", "--producers", "2"], &["records_per_second", "acknowledged_after_ms"]),
        (&["consume", "--records", "100", "--readers", "2"], &["records_per_second", "megabytes_per_second"]),
        (&["latency", "--rate", "100", "--seconds", "0.5"], &["latency_ms"]),
        (&["connections", "--count", "10"], &["connect_seconds", "ask_ms"]),
        (&["partitions", "--count", "20"], &["created_seconds", "usable_seconds"]),
        (&["groups", "--members", "2"], &["join_seconds", "one_more_seconds", "one_less_seconds"]),
    ];
    for (verb, told) in verbs {
        let output = run(&broker, &[&["bench"][..], verb, &["--json"]].concat());
        assert!(output.status.success(), "{verb:?}: {}", String::from_utf8_lossy(&output.stderr));
        let document: Value = serde_json::from_slice(&output.stdout).expect("one document");
        for key in told {
            let value = document[key].as_f64().or_else(|| document[key]["p50"].as_f64());
            assert!(value.is_some_and(|value| value > 0.0), "{verb:?} {key}: {document}");
        }
    }
    let topics = run(&broker, &["topics", "list", "--exclude-internal"]);
    assert_eq!(String::from_utf8_lossy(&topics.stdout), "");
    let absent =
        run(&broker, &["bench", "produce", "--topic", "absent", "--records", "1", "--client", "max.block.ms=300"]);
    assert_eq!(absent.status.code(), Some(1), "a topic that was named is not made");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_fetch_is_not_taken_for_the_end_of_the_topic() {
    let broker = TestBroker::in_memory().await;
    let written = run(&broker, &["bench", "produce", "--topic", "t", "--records", "10"]);
    assert!(written.status.success(), "{written:?}");

    let slow = ["--client", "fetch.min.bytes=1000000", "--client", "fetch.max.wait.ms=5500"];
    let output =
        run(&broker, &[&["bench", "consume", "--topic", "t", "--records", "11", "--json"][..], &slow].concat());
    let document: Value = serde_json::from_slice(&output.stdout).expect("one document");
    assert_eq!(document["records"], 10, "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("fewer than the 11 records"), "{output:?}");
}
