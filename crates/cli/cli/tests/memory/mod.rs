//! The program stays within `vltava.memory.bytes`, whatever clients send. The test first fills each kind of state until
//! the node rejects more, and then adds one flood after the other. After each step it checks the process's peak memory,
//! and a client that has been connected throughout writes a record.

mod echoes;
mod floods;
mod remembered;

use std::path::Path;

use testkit::{BrokerProcess, Client, eventually_eq, produce_request};
use wire::create_topics_request::{Config, Topic};
use wire::{CreateTopicsRequest, FindCoordinatorRequest};

/// The smallest allowed budget.
const BUDGET: u64 = 256 << 20;
/// The maximum code size of a release build. That of a test build is several times as large.
const CODE: u64 = 20 << 20;
/// Twice as many as a node with so little memory has: each can take memory at the same moment.
const THREADS: usize = 4;

/// The topic that is attacked.
const TOPIC: &str = "t";
const PARTITIONS: i32 = 100;
/// A topic with a compression of its own.
const REPACKED: &str = "repacked";
const REPACKED_PARTITIONS: i32 = 1_000;
/// The topic of the well-behaved client.
const OTHERS: &str = "others";

struct Watched {
    process: BrokerProcess,
    bystander: Client,
}

impl Watched {
    async fn start() -> Watched {
        let set = [("vltava.memory.bytes", &*BUDGET.to_string()), ("group.initial.rebalance.delay.ms", "0")];
        let mut process =
            BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &set).with_threads(THREADS).keeping_log();
        process.format();
        process.start().await;
        let mut bystander = Client::connect(process.address()).await;
        let mut topics = creation([
            (REPACKED.to_owned(), REPACKED_PARTITIONS),
            (TOPIC.to_owned(), PARTITIONS),
            (OTHERS.to_owned(), 1),
        ]);
        let compression =
            Config { name: "compression.type".into(), value: Some("uncompressed".into()), ..Config::default() };
        topics.topics[0].configs.push(compression);
        bystander.ask(5, &topics).await;
        for key_type in [0, 1] {
            let request = FindCoordinatorRequest { key: "x".into(), key_type, ..Default::default() };
            eventually_eq("there is a coordinator", async || bystander.ask(2, &request).await.error_code, 0).await;
        }
        Watched { process, bystander }
    }

    /// Checks the node while whatever the step has opened is still open.
    async fn after<T>(&mut self, step: &str, work: impl Future<Output = T>) {
        let _open = work.await;
        let answer = self.bystander.try_ask(9, &produce_request(OTHERS, 0, &["well"])).await;
        let code = answer.map(|answer| answer.responses[0].partition_responses[0].error_code);
        assert!(matches!(code, Ok(0)), "after {step} others get {code:?}");
        let most = self.process.most_resident_data_bytes().expect("the system has told it before") + CODE;
        println!("{:>4} MiB at the most after {step}", most >> 20);
        assert!(most <= BUDGET, "with {step} the node has had {} MiB", most >> 20);
    }
}

fn creation(topics: impl IntoIterator<Item = (String, i32)>) -> CreateTopicsRequest {
    let topic = |(name, num_partitions): (String, i32)| Topic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Topic::default()
    };
    CreateTopicsRequest { topics: topics.into_iter().map(topic).collect(), timeout_ms: 60_000, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_stays_within_its_memory_whatever_is_sent() {
    fill_and_flood(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn the_node_stays_within_its_memory_under_the_slow_floods_too() {
    fill_and_flood(true).await;
}

/// A decoded record takes many times its bytes in the log, so a start must not hold them all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_takes_no_memory_for_the_history_of_the_metadata_log() {
    let mut process = BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]).with_threads(THREADS);
    process.format();
    process.start().await;
    let Some(fresh) = process.most_resident_data_bytes() else {
        return testkit::skipped("this system does not tell the memory of a process");
    };

    let mut client = Client::connect(process.address()).await;
    for round in 0..100 {
        let entry = |number: i32| {
            let name = Some(number.to_string().into());
            let user = wire::alter_client_quotas_request::Entity {
                entity_type: "user".into(),
                entity_name: name,
                ..Default::default()
            };
            let rate = wire::alter_client_quotas_request::Op {
                key: "producer_byte_rate".into(),
                value: f64::from(1 + round),
                ..Default::default()
            };
            wire::alter_client_quotas_request::Entry { entity: vec![user], ops: vec![rate], ..Default::default() }
        };
        let request = wire::AlterClientQuotasRequest { entries: (0..1_000).map(entry).collect(), ..Default::default() };
        assert!(client.ask(1, &request).await.entries.iter().all(|it| it.error_code == 0));
    }
    process.kill();
    process.start().await;

    // Together, the 100,000 decoded records would take more than 40 MiB.
    let growth = process.most_resident_data_bytes().unwrap().saturating_sub(fresh);
    assert!(growth < 16 << 20, "the restart took {} MiB more than the first start", growth >> 20);
}

async fn fill_and_flood(with_slow_steps: bool) {
    let mut node = Watched::start().await;
    if node.process.most_resident_data_bytes().is_none()
        || runtime::raise_open_file_limit() < 2 * floods::MAX_CONNECTIONS as u64
    {
        return testkit::skipped("this system does not tell the memory of a process, or allows too few connections");
    }
    // The short form keeps other floods of large responses, fetches, unread responses and batches.
    let with_variants = with_slow_steps || !types::test_size::is_short();
    let address = node.process.address();
    let mut client = Client::connect(address).await;
    if with_variants {
        node.after("topics that are only tried out", floods::trial_topics(address)).await;
    }
    node.after("a topic's id under many names", echoes::topic_id(&mut client)).await;
    node.after("a long name of many partitions", echoes::topic_name(&mut client)).await;
    node.after("a long name among many features", echoes::feature_name(&mut client)).await;
    if with_slow_steps {
        node.after("long defaults of many topics", echoes::padded_default(&mut client)).await;
    }
    node.after("partitions", remembered::partitions(&mut client)).await;
    node.after("producers", remembered::producers(&mut client)).await;
    node.after("offsets", remembered::offsets(&mut client)).await;
    node.after("members", remembered::members(&mut client)).await;
    node.after("transactional ids", remembered::transactional_ids(&mut client)).await;
    if with_slow_steps {
        node.after("quotas", remembered::quotas(&mut client)).await;
    }
    node.after("short frames that never end", floods::short_frames(address)).await;
    node.after("long frames that never end", floods::long_frames(address)).await;
    node.after("fetches that wait", floods::waiting_fetches(address)).await;
    if with_variants {
        node.after("fetches that repeat themselves", floods::repeating_fetches(address)).await;
    }
    if with_slow_steps {
        node.after("settings that nobody reads", floods::unread_settings(address)).await;
    }
    node.after("offsets that nobody reads", floods::unread_offsets(address)).await;
    if with_variants {
        node.after("producers that nobody reads", floods::unread_producers(address)).await;
    }
    if with_slow_steps {
        node.after("batches of headers", floods::headers(address)).await;
    }
    node.after("batches that grow", floods::growing_batches(address)).await;
    node.after("batches of zeros", floods::zeros(address)).await;
    if with_variants {
        node.after("batches of wrong records", floods::wrong_records(address)).await;
    }
    if with_slow_steps {
        node.after("questions to the controller", floods::questions(address)).await;
    }
    node.process.stop();
    let log = node.process.log();
    assert!(log.contains("vltava.connection.memory.bytes") && !log.contains("panicked"), "{log}");
}
