//! `kill -9` in a loop under transactions. `read_committed` consumers see each committed transaction whole and once,
//! and nothing else. A consume-transform-produce copy has every record exactly once.
#![allow(clippy::disallowed_methods, reason = "the producers live in real time")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use testkit::{
    BrokerProcess, Client, TransactionalProducer, Trouble, Versions, committed_values, eventually, produce_request,
};
use types::ErrorCode;
use wire::offset_fetch_request::{Group, GroupTopic};
use wire::{CreateTopicsRequest, FindCoordinatorRequest, OffsetFetchRequest};

const KILLS: u64 = 6;
const PARTITIONS: i32 = 3;
const GROUP: &str = "copiers";

async fn connect(address: SocketAddr) -> Client {
    loop {
        if let Some(client) = Client::try_connect(address).await {
            return client;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Reconnects and initializes the transactional id again, which aborts its open transaction.
async fn recover(producer: &mut TransactionalProducer) {
    loop {
        if producer.reconnect().await && producer.find().await.is_ok() && producer.init().await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The running load, and its progress.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    ended: AtomicUsize,
    copied: AtomicUsize,
}

impl Load {
    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Waits until there is something to check, however slow the machine is, and ends the load.
    async fn finish(&self) {
        let enough = async {
            while self.ended.load(Ordering::Relaxed) < 60 || self.copied.load(Ordering::Relaxed) < 20 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        testkit::in_time("the load gets on", enough).await;
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The outcome of a transaction, as far as the producer knows.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Known {
    Committed,
    Aborted,
    /// The response was lost.
    Nothing,
}

/// Each transaction writes one value to each partition. Two of three commit, and the third aborts. After a lost EndTxn
/// response, the producer first repeats that request, as client libraries do.
async fn transact(mut producer: TransactionalProducer, name: &'static str, load: Arc<Load>) -> Vec<(String, Known)> {
    recover(&mut producer).await;
    let mut history = Vec::new();
    while !load.is_over() {
        let number = history.len();
        let value = format!("{name}-{number}");
        let mut written = Ok(0);
        for partition in 0..PARTITIONS {
            if written.is_ok() {
                written = producer.send("t", partition, &[&value]).await;
            }
        }
        if written.is_err() {
            history.push((value, Known::Aborted));
            recover(&mut producer).await;
            continue;
        }
        let commits = number % 3 != 2;
        let known = end(&mut producer, commits).await;
        history.push((value, known));
        load.ended.fetch_add(1, Ordering::Relaxed);
        if known == Known::Nothing {
            recover(&mut producer).await;
        }
    }
    history
}

async fn end(producer: &mut TransactionalProducer, commits: bool) -> Known {
    let known = if commits { Known::Committed } else { Known::Aborted };
    for _ in 0..10_000 {
        match producer.end(commits).await {
            Ok(()) => return known,
            Err(Trouble::Lost) => while !producer.reconnect().await {},
            // Starting up, or still busy with the same end.
            Err(Trouble::Refused(
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
                | ErrorCode::ConcurrentTransactions,
            )) => {}
            Err(Trouble::Refused(code)) => panic!("an end was refused with {code}"),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Known::Nothing
}

/// Copies "in" to "out", one record a transaction, the offset with it.
async fn copy(mut producer: TransactionalProducer, address: SocketAddr, input: Vec<String>, load: Arc<Load>) {
    recover(&mut producer).await;
    'again: while !load.is_over() {
        let Some(mut next) = committed_offset(address).await else { continue };
        while let Some(value) = input.get(next as usize) {
            if load.is_over() {
                break;
            }
            let sent = async {
                producer.send("out", 0, &[value]).await?;
                producer.send_offset(GROUP, ("in", 0), next + 1).await?;
                producer.end(true).await
            };
            if sent.await.is_err() {
                // The outcome is unknown, so restart from the committed offset.
                recover(&mut producer).await;
                continue 'again;
            }
            next += 1;
            load.copied.fetch_add(1, Ordering::Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The group's committed offset; `None` while it is unavailable.
async fn committed_offset(address: SocketAddr) -> Option<i64> {
    let mut client = connect(address).await;
    let topic = GroupTopic { name: "in".into(), partition_indexes: vec![0], ..Default::default() };
    let group = Group { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
    let answer = client.try_ask(8, &request).await.ok()?;
    let group = answer.groups.first().filter(|group| group.error_code == 0)?;
    let told = group.topics.first()?.partitions.first()?;
    (told.error_code == 0).then_some(told.committed_offset.max(0))
}

async fn prepare(address: SocketAddr) -> Vec<String> {
    let mut client = connect(address).await;
    for (name, num_partitions) in [("t", PARTITIONS), ("in", 1), ("out", 1)] {
        let topic = wire::create_topics_request::Topic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
        assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
    }
    let find = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
    assert_eq!(client.ask(3, &find).await.error_code, 0);
    let input: Vec<String> = (0..2_000).map(|number| number.to_string()).collect();
    for values in input.chunks(500) {
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        assert_eq!(
            client.ask(9, &produce_request("in", 0, &values)).await.responses[0].partition_responses[0].error_code,
            0
        );
    }
    input
}

/// Waits until no transaction is open, and returns the values that a `read_committed` consumer sees.
async fn settled(address: SocketAddr, topic: &str, partition: i32) -> Vec<String> {
    let mut client = connect(address).await;
    let asked = |isolation_level| {
        let partition =
            wire::list_offsets_request::Partition { partition_index: partition, timestamp: -1, ..Default::default() };
        let topic =
            wire::list_offsets_request::Topic { name: topic.into(), partitions: vec![partition], ..Default::default() };
        wire::ListOffsetsRequest { replica_id: -1, isolation_level, topics: vec![topic], ..Default::default() }
    };
    let settling = async {
        loop {
            let stable = client.ask(5, &asked(1)).await.topics[0].partitions[0].offset;
            let end = client.ask(5, &asked(0)).await.topics[0].partitions[0].offset;
            if stable == end {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    testkit::in_time("no transaction hangs", settling).await;
    committed_values(&mut client, topic, partition).await
}

async fn survive(durability: &str) {
    let mut process = BrokerProcess::prepare(
        Path::new(env!("CARGO_BIN_EXE_vltava")),
        &[("vltava.durability", durability), ("log.segment.bytes", "1048576")],
    );
    process.format();
    process.start().await;
    let address = process.address();
    let input = prepare(address).await;
    let load = Arc::new(Load::default());
    // The first connections are made before the first kill, because `connect` does not retry.
    let mut producers = Vec::new();
    for (name, versions) in [("one", Versions::ONE), ("two", Versions::TWO)] {
        let producer = TransactionalProducer::connect(address, name, versions).await;
        producers.push(tokio::spawn(transact(producer, name, load.clone())));
    }
    let producer = TransactionalProducer::connect(address, "copier", Versions::TWO).await;
    let copier = tokio::spawn(copy(producer, address, input.clone(), load.clone()));
    for round in 0..KILLS {
        // Different moments of the work are hit; the first rounds hit the start itself.
        tokio::time::sleep(Duration::from_millis(30 + 110 * round)).await;
        process.kill();
        process.start().await;
    }
    load.finish().await;
    let mut history: BTreeMap<String, Known> = BTreeMap::new();
    for producer in producers {
        history.extend(producer.await.expect("the producer ends well"));
    }
    copier.await.expect("the copier ends well");
    process.kill();
    process.start().await;
    // The last producers may have left transactions open. New producers with the same ids end them.
    for (name, versions) in [("one", Versions::ONE), ("two", Versions::TWO), ("copier", Versions::TWO)] {
        recover(&mut TransactionalProducer::connect(address, name, versions).await).await;
    }

    let first = settled(address, "t", 0).await;
    for partition in 1..PARTITIONS {
        let values = settled(address, "t", partition).await;
        let (mut one, mut other) = (first.clone(), values);
        one.sort_unstable();
        other.sort_unstable();
        assert_eq!(one, other, "a transaction is in all partitions or in none");
    }
    let seen: BTreeMap<&str, usize> = first.iter().fold(BTreeMap::new(), |mut seen, value| {
        *seen.entry(value.as_str()).or_default() += 1;
        seen
    });
    assert!(seen.values().all(|count| *count == 1), "each once");
    for (value, known) in &history {
        match known {
            Known::Committed => assert!(seen.contains_key(value.as_str()), "{value} was committed and is gone"),
            Known::Aborted => assert!(!seen.contains_key(value.as_str()), "{value} was aborted and is seen"),
            Known::Nothing => {}
        }
    }
    let copied = settled(address, "out", 0).await;
    let mut offset = None;
    eventually("the group coordinator has loaded", async || {
        offset = committed_offset(address).await;
        offset.is_some()
    })
    .await;
    assert_eq!(copied, input[..copied.len()], "every record of the input once, in order");
    assert_eq!(offset, Some(copied.len() as i64), "offsets and records went together");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_survive_kill_9() {
    survive("kafka").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synced_transactions_survive_kill_9() {
    survive("replicated-or-synced").await;
}
