//! Transactional librdkafka producers keep committing offsets when their group coordinator stops or is killed.

use std::process::Stdio;

use testkit::skipped;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use types::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use crate::cluster::support::*;

const INTEROP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../interop");
const TOPICS: [&str; 3] = ["t", CONSUMER_OFFSETS, TRANSACTION_STATE];

/// A process of `transactional_producers.py`.
struct Producers {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Producers {
    async fn start(servers: &str) -> Option<Producers> {
        let Some(python) = testkit::librdkafka_python() else {
            skipped("confluent-kafka is not installed: run interop/run --prepare");
            return None;
        };
        let mut command = Command::new(python);
        command.arg(format!("{INTEROP}/histories/transactional_producers.py")).args([servers, "t"]);
        command.env("DEADLINE_SECONDS", testkit::DEADLINE.as_secs().to_string());
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it runs");
        let output = BufReader::new(child.stdout.take().expect("piped")).lines();
        Some(Producers { child, output })
    }

    async fn run(&mut self, command: &str) {
        let input = self.child.stdin.as_mut().expect("piped");
        input.write_all(format!("{command}\n").as_bytes()).await.expect("it reads");
        assert_eq!(self.output.next_line().await.expect("text").as_deref(), Some(command), "a producer hangs");
    }
}

/// Alternates between a controlled shutdown and a kill.
async fn restart_the_coordinator(times: u32) {
    let mut cluster = combined(3).set("min.insync.replicas", "2").start().await;
    let Some(mut producers) = Producers::start(&cluster.bootstrap_servers()).await else { return };
    for topic in TOPICS {
        create(&cluster, topic, &[1, 2, 3], &[]).await;
    }
    producers.run("commit").await;
    for restart in 0..times {
        for topic in TOPICS {
            wait_for_isr(&cluster, topic, &[1, 2, 3]).await;
        }
        let coordinator = wait_for_isr(&cluster, CONSUMER_OFFSETS, &[1, 2, 3]).await.leader;
        match restart % 2 {
            0 => cluster.stop(coordinator).await,
            _ => cluster.kill(coordinator).await,
        }
        wait_for_successor(&cluster, CONSUMER_OFFSETS, coordinator).await;
        producers.run("commit").await;
        cluster.start(&[coordinator]).await;
    }
}

#[tokio::test]
async fn transactional_producers_survive_a_stop_and_a_kill() {
    restart_the_coordinator(2).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn transactional_producers_survive_forty_restarts() {
    restart_the_coordinator(40).await;
}

#[tokio::test]
async fn producers_that_wait_for_a_destroyed_handle_survive_a_kill() {
    let mut cluster = combined(3).set("min.insync.replicas", "2").start().await;
    let Some(mut producers) = Producers::start(&cluster.bootstrap_servers()).await else { return };
    create(&cluster, CONSUMER_OFFSETS, &[1, 3, 2], &[]).await;
    for topic in ["t", TRANSACTION_STATE] {
        create(&cluster, topic, &[2, 3, 1], &[]).await;
    }
    producers.run("commit").await;
    cluster.stop(1).await;
    wait_for_successor(&cluster, CONSUMER_OFFSETS, 1).await;
    producers.run("list").await;
    cluster.start(&[1]).await;
    for topic in TOPICS {
        wait_for_isr(&cluster, topic, &[1, 2, 3]).await;
    }
    // The kill comes after AddOffsetsToTxn, and before broker 2 closes the idle connections.
    tokio::join!(producers.run("commit"), async {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        cluster.kill(2).await;
    });
}
