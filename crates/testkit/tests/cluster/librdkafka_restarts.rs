//! Transactional librdkafka producers keep committing offsets when their group coordinator stops or is killed.

use std::process::Stdio;

use testkit::skipped;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use types::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use crate::cluster::support::*;

const INTEROP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../interop");
const TOPICS: [&str; 3] = ["t", CONSUMER_OFFSETS, TRANSACTION_STATE];

/// Alternates between a controlled shutdown and a kill.
async fn restart_the_coordinator(times: u32) {
    let python = || Command::new(format!("{INTEROP}/.cache/python/bin/python"));
    if !python().args(["-c", "import confluent_kafka"]).output().await.is_ok_and(|it| it.status.success()) {
        return skipped("confluent-kafka is not installed: run interop/run --prepare");
    }
    let mut cluster = combined(3).set("min.insync.replicas", "2").start().await;
    for topic in TOPICS {
        create(&cluster, topic, &[1, 2, 3], &[]).await;
    }
    let mut command = python();
    command.arg(format!("{INTEROP}/histories/transactional_producers.py")).args([&cluster.bootstrap_servers(), "t"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it runs");
    let mut input = child.stdin.take().expect("piped");
    let mut output = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut commit = async || {
        input.write_all(b"commit\n").await.expect("it reads");
        assert_eq!(output.next_line().await.expect("text").as_deref(), Some("commit"), "a producer hangs");
    };
    commit().await;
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
        commit().await;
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
