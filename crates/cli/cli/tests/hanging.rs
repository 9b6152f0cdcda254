//! The program's commands find and abort a hanging transaction, and leave a live one alone.
#![allow(clippy::disallowed_methods, reason = "tests run the program")]

use std::process::Command;

use testkit::{Client, TestBroker, TransactionalProducer, Versions, committed_values, eventually_eq, produce_request};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");

/// Runs a command, with `SERVER` replaced by the broker's address. Returns its output.
async fn run(broker: &TestBroker, command: &str) -> String {
    let words: Vec<String> =
        command.split(' ').map(|word| word.replace("SERVER", &broker.address().to_string())).collect();
    let running = tokio::task::spawn_blocking(move || Command::new(VLTAVA).args(words).output());
    let output = running.await.expect("it ends").expect("the program runs");
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The commands of one tool.
struct Tool {
    /// Finds the topic's hanging transactions, however recent.
    find: &'static str,
    abort: &'static str,
}

const TOOLS: [Tool; 2] = [
    Tool {
        find: "transactions find-hanging t --longer-than-ms=-1 --bootstrap-server SERVER",
        abort: "transactions abort t:0 --start-offset START --bootstrap-server SERVER",
    },
    Tool {
        find: "kafka-transactions --bootstrap-server SERVER find-hanging --topic t --max-transaction-timeout=-1",
        abort: "kafka-transactions --bootstrap-server SERVER abort --topic t --partition 0 --start-offset START",
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_hangs_is_found_and_aborted() {
    let broker = TestBroker::in_memory_with(&[("transaction.partition.verification.enable", "false")]).await;
    run(&broker, "topics create t --partitions 2 --bootstrap-server SERVER").await;
    let mut client = Client::connect(broker.address()).await;
    let mut alive = TransactionalProducer::start(broker.address(), "alive", Versions::ONE).await;
    alive.send("t", 1, &["alive"]).await.expect("a write");
    let mut read = Vec::new();
    for (Tool { find, abort }, id) in TOOLS.into_iter().zip(["x", "y"]) {
        let mut producer = TransactionalProducer::start(broker.address(), id, Versions::ONE).await;
        // The partition was never added, so the coordinator has no transaction to end there.
        let start = producer.write("t", 0, &["stray"]).await.expect("nobody asks");
        client.ask(9, &produce_request("t", 0, &[id])).await;
        assert_eq!(committed_values(&mut client, "t", 0).await, read, "nobody reads past what hangs");
        let found = run(&broker, find).await;
        let rows: Vec<Vec<&str>> = found.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows.len(), 1, "{found}");
        assert_eq!(rows[0][..2], ["t", "0"], "{found}");
        assert!(rows[0].contains(&producer.producer.0.to_string().as_str()), "{found}");
        run(&broker, &abort.replace("START", &start.to_string())).await;
        read.push(id.to_owned());
        eventually_eq(
            "the records behind it are read",
            async || committed_values(&mut client, "t", 0).await,
            read.clone(),
        )
        .await;
        let found = run(&broker, find).await;
        assert!(!found.lines().any(|line| line.starts_with("t ")), "{found}");
    }
    alive.end(true).await.expect("nobody has touched it");
    eventually_eq("it is read", async || committed_values(&mut client, "t", 1).await, ["alive"]).await;
}
