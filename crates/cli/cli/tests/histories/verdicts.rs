//! Compares `vltava cluster health` with what clients experience: while a fault lasts, either writes and reads succeed,
//! or health reports that clients are affected. The simulation checks how soon it does.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::{in_time, wait_until};
use vltava_client::{Execution, NewTopic, ProducerRecord};

use crate::histories::PARTITIONS;
use crate::histories::clients::{Clients, POLL, everywhere};
use crate::histories::nodes::{NODES, Nodes};

/// Its records are not part of the history.
const PROBE: &str = "probe";
/// Health is not asked if the requests succeed within this time.
const HEAD_START: Duration = Duration::from_secs(2);
/// After this time, new clients repeat the requests, because the old ones may wait for a silent broker.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// What has happened first.
#[derive(Debug, PartialEq, Eq)]
pub enum Agreement {
    RequestsSucceed,
    OutageIsReported,
}

pub async fn create_topic(clients: &Clients) {
    let topic = NewTopic::new(PROBE, PARTITIONS, NODES as i16);
    clients.admin().create_topics([topic], Execution::Apply).await[PROBE].as_ref().expect("the topic is created");
}

/// Fails if the requests keep failing and health never says so. The caller keeps the fault until this returns.
pub async fn compare(clients: &Clients) -> Agreement {
    let reported = async {
        tokio::time::sleep(HEAD_START).await;
        let check = async || cluster_command(clients, "health").await;
        wait_until("writes and reads succeed, or health reports the outage", check, reports_outage).await;
    };
    tokio::select! {
        () = await_success(clients) => Agreement::RequestsSucceed,
        () = reported => Agreement::OutageIsReported,
    }
}

/// Stops a node that is safe to stop, and then one that is not.
pub async fn stop_two_nodes(nodes: &mut Nodes) {
    let clients = Clients::new(nodes.servers());
    let safety = async |id: usize| cluster_command(&clients, &format!("safe-to-stop {id}")).await;

    wait_until("node 3 is safe to stop", async || safety(3).await, |report| report["safe"] == true).await;
    nodes.processes[2].stop();
    in_time("writes and reads after a safe stop", await_success(&clients)).await;

    let report = wait_until("node 2 is checked", async || safety(2).await, Value::is_object).await;
    assert_eq!(report["safe"], false, "{report}");
    nodes.processes[1].kill();
    assert_eq!(compare(&clients).await, Agreement::OutageIsReported);
}

fn reports_outage(health: &Value) -> bool {
    let mut problems = health["problems"].as_array().into_iter().flatten();
    problems.any(|problem| problem["severity"] == "error" && problem["clients"] != "not affected")
}

/// The JSON of a `vltava cluster` command, or its error as a string.
async fn cluster_command(clients: &Clients, arguments: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.arg("cluster").args(arguments.split(' '));
    command.args(["--json", "--timeout-ms", "3000", "--bootstrap-server", clients.servers()]);
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let output = output.expect("the thread ends").expect("the command starts");
    match output.status.code() {
        Some(0 | 3) => serde_json::from_slice(&output.stdout).expect("the command prints JSON"),
        _ => Value::from(String::from_utf8_lossy(&output.stderr)),
    }
}

async fn await_success(clients: &Clients) {
    while tokio::time::timeout(ATTEMPT_TIMEOUT, write_and_read(clients)).await != Ok(Some(())) {
        tokio::time::sleep(POLL).await;
    }
}

/// Writes to each partition with `acks=all`, and reads from each.
async fn write_and_read(clients: &Clients) -> Option<()> {
    let producer = clients.producer();
    for partition in 0..PARTITIONS {
        let record = ProducerRecord::to(PROBE).partition(partition).value("1");
        producer.send(record).await.ok()?.await.ok()?;
    }

    let (mut consumer, _) = clients.consumer(None);
    consumer.assign(everywhere(&[PROBE])).expect("it reads nothing else");
    let mut read = BTreeSet::new();
    while read.len() < PARTITIONS as usize {
        let records = consumer.poll(POLL).await.ok()?;
        read.extend(records.iter().map(|record| record.partition.partition));
    }
    Some(())
}
