//! Clients write, read and copy while the broker is killed, paused, disconnected and out of disk space. A checker
//! modelled on Jepsen's Kafka workload (`testkit::history`) must find no anomaly. `cluster.rs` runs the same clients on
//! three nodes.
#![allow(clippy::disallowed_methods, reason = "the clients live in real time")]

mod clients;
mod cluster;
mod disks;
mod faults;
mod librdkafka;
mod load;
mod migration;
mod named_tests;
mod nodes;
mod state;
mod verdicts;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clients::{Clients, Seen};
use faults::{Fault, Faults};
use load::Load;
use testkit::history::{Outcome, check};
use testkit::{BrokerProcess, Proxy, SmallDisk};

/// The topic that is written and read, and the one it is copied to.
const TOPIC: &str = "t";
const COPY: &str = "copy";
const PARTITIONS: i32 = 3;
/// After the last fault, no client may stall for this long.
const PROGRESS_TIMEOUT: Duration = testkit::DEADLINE;

async fn survive(durability: &str, seed: u64, time: Duration, python: Option<&Path>) {
    // Only root can mount a file system; others go without this fault.
    let disk = SmallDisk::mount(64 + 4 * time.as_secs() as u32);
    survive_on(disk, durability, seed, time, python).await;
}

/// With a `disk`, the faults include filling it.
async fn survive_on(disk: Option<SmallDisk>, durability: &str, seed: u64, time: Duration, python: Option<&Path>) {
    let proxy = Proxy::start().await;
    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let set = [
        ("advertised.listeners", advertised.as_str()),
        ("vltava.durability", durability),
        ("log.segment.bytes", "1048576"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let mut process = match &disk {
        Some(disk) => BrokerProcess::prepare_at(program, &disk.path().join("data"), &set),
        None => BrokerProcess::prepare(program, &set),
    };
    process.format();
    process.start().await;
    proxy.pass_to(process.address());
    let clients = Clients::new(proxy.address().to_string());
    clients.create_topics(1).await;

    let load = Load::start(&clients, seed, python);
    let done = Faults::new(seed).run(&mut process, &proxy, disk.as_ref(), time).await;
    // On a busy machine, the faults can end before the first transaction is aborted.
    let has_abort = async || clients.recorder.history().0.iter().any(|it| it.outcome == Outcome::Failed);
    testkit::wait_until("a transaction is aborted", has_abort, |it| *it).await;
    load.finish().await;
    let seen = clients.read_everything().await;
    println!("seed {seed}: {done:?}");
    assert_no_anomaly(&clients, &seen, seed);
    assert!([Fault::Kill, Fault::Pause, Fault::Cut].iter().all(|fault| done.contains_key(fault)), "{done:?}");
}

/// Checks the clients' history, and the records that the final read has `seen`.
fn assert_no_anomaly(clients: &Clients, seen: &[Seen], seed: u64) {
    let history = clients.recorder.history();
    let count = |outcome| history.0.iter().filter(|operation| operation.outcome == outcome).count();
    let counts = [Outcome::Done, Outcome::Failed, Outcome::Unknown].map(count);
    println!("seed {seed}: operations done, failed, unknown: {counts:?}");
    let mut wrong = clients.recorder.complaints();
    wrong.extend(check(&history).iter().map(ToString::to_string));
    wrong.extend(check_copies(seen));
    assert!(wrong.is_empty(), "seed {seed}, {} findings:\n{}", wrong.len(), wrong[..wrong.len().min(20)].join("\n"));
    // A run in which nothing happened proves nothing.
    assert!(counts[0] > 200 && counts[1] > 0, "{counts:?}");
}

/// consume-counts: each record has exactly one copy.
fn check_copies(seen: &[Seen]) -> Vec<String> {
    let mut copies: BTreeMap<u64, usize> = BTreeMap::new();
    seen.iter()
        .filter(|it| it.topic == COPY)
        .for_each(|it| *copies.entry(it.source.unwrap_or(u64::MAX)).or_default() += 1);
    let originals: BTreeSet<u64> = seen.iter().filter(|it| it.topic == TOPIC).map(|it| it.value).collect();
    let missing = originals.iter().filter(|value| !copies.contains_key(value));
    let missing = missing.map(|value| format!("consume-counts: the value {value} was not copied"));
    let strange = copies.iter().filter(|(value, times)| **times != 1 || !originals.contains(value));
    let strange = strange.map(|(value, times)| format!("consume-counts: the value {value} was copied {times} times"));
    missing.chain(strange).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_see_nothing_wrong_under_faults() {
    survive("replicated-or-synced", 1, Duration::from_secs(10), None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn librdkafka_sees_nothing_wrong_under_faults_either() {
    let Some(python) = testkit::librdkafka_python() else {
        testkit::skipped("librdkafka is not installed: run `interop/run --prepare histories`");
        return;
    };
    survive("replicated-or-synced", 1, Duration::from_secs(10), Some(&python)).await;
}

/// It needs no root, so the short run of `./test` includes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_clients_see_no_anomaly_under_kills_pauses_and_cut_connections() {
    let Some(python) = testkit::librdkafka_python() else {
        testkit::skipped("librdkafka is not installed: run `interop/run --prepare histories`");
        return;
    };
    survive_on(None, "replicated-or-synced", 30, Duration::from_secs(25), Some(&python)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half an hour"]
async fn clients_see_nothing_wrong_under_faults_for_long() {
    let python = testkit::librdkafka_python();
    for seed in 2..12 {
        let durability = if seed % 2 == 0 { "kafka" } else { "replicated-or-synced" };
        survive(durability, seed, Duration::from_secs(170), python.as_deref()).await;
    }
}

/// The clock can be set only with this feature. With it, the clock also jumps in the tests above.
#[cfg(feature = "canaries")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes five minutes"]
async fn clients_see_nothing_wrong_while_the_clock_jumps() {
    for seed in 20..23 {
        survive("replicated-or-synced", seed, Duration::from_secs(90), testkit::librdkafka_python().as_deref()).await;
    }
}
