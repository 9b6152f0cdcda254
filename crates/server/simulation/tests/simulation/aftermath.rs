//! Generated runs in which a fault leaves a trace in a broker's small files, and a later, ordinary step relies on them.
//!
//! The *small files* are all files beside the segments: the topic id, the leader epochs, producer snapshots, indexes,
//! checkpoints and markers. A run is a series of outages, each of one broker, and the cluster settles between them.
//! While a broker is down, the others take writes, and an operator deletes records and recreates topics. No outage
//! may destroy a record. The invariants are checked as in every run, and also:
//!
//! | name | what must hold |
//! |---|---|
//! | D12 | a consumer gets the acknowledged records of the topic that has the name now, each once, and no others |

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use batch::BatchBuilder;
use runtime::{Disk, Open, Random};
use types::{ErrorCode, NodeId, Offset};
use wire::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ProduceRequest, create_topics_request,
    delete_records_request,
};

use super::clients::reader::{self, What};
use super::clients::{code, is_passing, produce};
use super::history::violated;
use super::scenarios::WAIT_MS;
use super::shape::{LOG_DIR, METADATA_DIR, Shape};
use super::world::World;

/// Each has one partition.
const TOPICS: [&str; 2] = ["first", "second"];
/// Three batches fill a segment.
const SEGMENT_BYTES: &str = "260";
const OUTAGES: usize = 6;
/// Longer than the interval of the high watermarks' checkpoint.
const CHECKPOINT_MS: u64 = 6_000;

/// What was acknowledged for the topic that has a name now.
#[derive(Default)]
struct Acknowledged {
    /// The value at each offset.
    values: Vec<String>,
    log_start: usize,
    /// The request of each value. Each has a producer of its own, which may repeat it at any time.
    requests: Vec<ProduceRequest>,
}

struct Run {
    world: World,
    random: Random,
    topics: BTreeMap<&'static str, Acknowledged>,
    /// Counts the records of all topics. It gives each a value and a producer id of its own.
    written: i64,
}

impl Run {
    fn play(shape: &Shape) {
        let mut world = World::new(shape);
        world.outages.is_directed = true;
        world.settle();
        let random = Random::seeded(shape.seed ^ 0xaf7e);
        let mut run = Run { world, random, topics: BTreeMap::new(), written: 0 };
        TOPICS.into_iter().for_each(|topic| run.create(topic));

        for _ in 0..OUTAGES {
            run.operate();
            run.outage();
            run.world.settle();
            run.check();
        }
    }

    fn below(&self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }

    /// Takes a few ordinary steps for each topic.
    fn operate(&mut self) {
        for topic in TOPICS {
            match self.below(6) {
                0 | 1 => self.recreate(topic),
                2 => self.delete_records(topic),
                _ => self.repeat_a_request(topic),
            }
            for _ in 0..self.below(8) {
                self.write(topic);
            }
        }

        if self.below(3) == 0 {
            self.world.machines.iter().for_each(|machine| machine.maintain());
        }
    }

    /// Assigns the replicas itself, because the controller would not choose a broker that has shut down.
    fn create(&mut self, topic: &'static str) {
        let mut broker_ids = self.world.shape.brokers.clone();
        broker_ids.sort_by_cached_key(|_| self.random.next_u64());
        broker_ids.truncate(3);
        let small_segments = create_topics_request::Config {
            name: "internal.segment.bytes".into(),
            value: Some(SEGMENT_BYTES.into()),
            ..Default::default()
        };
        let new_topic = create_topics_request::Topic {
            name: topic.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![create_topics_request::Assignment { broker_ids, ..Default::default() }],
            configs: vec![small_segments],
            ..Default::default()
        };

        let request = CreateTopicsRequest { topics: vec![new_topic], timeout_ms: 5_000, ..Default::default() };
        let mut client = self.world.client("operator");
        self.world.complete(async move {
            loop {
                let error = client.ask(5, &request).await.map(|response| code(response.topics[0].error_code));
                if matches!(error, Ok(ErrorCode::None | ErrorCode::TopicAlreadyExists)) {
                    return client.note(|| format!("{topic} is created"));
                }
                client.back_off().await;
            }
        });
        self.topics.insert(topic, Acknowledged::default());
        self.await_metadata();
    }

    fn recreate(&mut self, topic: &'static str) {
        let mut client = self.world.client("operator");
        let request = DeleteTopicsRequest { topic_names: vec![topic.into()], timeout_ms: 5_000, ..Default::default() };
        self.world.complete(async move {
            loop {
                let error = client.ask(5, &request).await.map(|response| code(response.responses[0].error_code));
                if matches!(error, Ok(ErrorCode::None | ErrorCode::UnknownTopicOrPartition)) {
                    return client.note(|| format!("{topic} is deleted"));
                }
                client.back_off().await;
            }
        });
        self.create(topic);
    }

    /// A request names its topic, so it must not reach a broker that still has the deleted one.
    fn await_metadata(&mut self) {
        self.world.wait_for("R15: the nodes do not agree on the topics", WAIT_MS, |world| {
            let Some(controller) = world.active_controller().and_then(|id| world.machine(id).node()) else {
                return false;
            };
            let end = controller.kraft.status().report().log_end;
            world.nodes().all(|node| node.cluster.published_offset() + 1 == end)
        });
    }

    fn write(&mut self, topic: &'static str) {
        self.written += 1;
        let value = self.written.to_string();
        let mut batch = BatchBuilder::new(0).producer(self.written, 0, 0);
        batch.append(self.world.clock.now_ms(), None, Some(value.as_bytes()), &[]);
        let request = produce(&(topic.to_owned(), 0), batch.build().unwrap(), None);
        self.send(request.clone());

        let acknowledged = self.topics.entry(topic).or_default();
        acknowledged.values.push(value);
        acknowledged.requests.push(request);
    }

    /// The leader must recognize the duplicate. A replica that was fetched again does not know the producers of deleted
    /// records, so their requests are not repeated.
    fn repeat_a_request(&mut self, topic: &'static str) {
        let acknowledged = &self.topics[topic];
        let retained = &acknowledged.requests[acknowledged.log_start..];
        if !retained.is_empty() {
            self.send(retained[self.below(retained.len())].clone());
        }
    }

    /// Retries the request until it is acknowledged.
    fn send(&mut self, request: ProduceRequest) {
        let mut client = self.world.client("producer");
        client.reseed(self.random.next_u64());
        self.world.complete(async move {
            loop {
                let response = client.ask(11, &request).await;
                match response.map(|response| code(response.responses[0].partition_responses[0].error_code)) {
                    Ok(ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => return,
                    Ok(error) if !is_passing(error) => violated(format!("D12: a producer gets {error}")),
                    _ => client.back_off().await,
                }
            }
        });
    }

    /// Deletes the first half of the remaining records.
    fn delete_records(&mut self, topic: &'static str) {
        let acknowledged = self.topics.entry(topic).or_default();
        acknowledged.log_start = acknowledged.log_start.midpoint(acknowledged.values.len());
        let offset = acknowledged.log_start as Offset;

        let partitions = vec![delete_records_request::Partition { offset, ..Default::default() }];
        let topics = vec![delete_records_request::Topic { name: topic.into(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() };
        let mut client = self.world.client("operator");
        self.world.complete(async move {
            while !client.ask(2, &request).await.is_ok_and(|response| response.topics[0].partitions[0].error_code == 0)
            {
                client.back_off().await;
            }
            client.note(|| format!("{topic} starts at {offset}"));
        });
    }

    /// Takes one broker down, and brings it back after the others have gone on without it.
    fn outage(&mut self) {
        let brokers = &self.world.shape.brokers;
        let id = brokers[self.below(brokers.len())];
        match self.below(6) {
            0 | 1 => self.cut_power(id),
            2 => {
                // The next process finds files that are only in the page cache, and must not take them for durable.
                self.end_process(id);
                self.world.restart(id);
                self.world.settle();
                self.end_process(id);
                self.cut_power(id);
            }
            3 => {
                self.world.run_for(CHECKPOINT_MS);
                self.end_process(id);
                self.lose_small_files(id);
            }
            _ => self.end_process(id),
        }

        if self.world.shape.is_cluster() {
            self.operate();
        }
        self.world.end_faults();
        self.world.restart(id);
    }

    fn end_process(&mut self, id: NodeId) {
        let is_clean = self.below(2) == 0;
        self.world.note(format!("node {id} ends; clean: {is_clean}"));
        if is_clean { self.world.stop(id) } else { self.world.kill(id) }
    }

    /// Cuts the power after the kernel has written back some files, which it may do at any time. File systems commit
    /// their directories much sooner than the files' contents, so that a new file is often left empty.
    fn cut_power(&mut self, id: NodeId) {
        let disk = self.world.machine(id).simulated.disk();
        let keeps_segments = self.below(4) > 0;
        let keeps_directories = keeps_segments || self.below(2) == 0;

        for directory in partition_directories(&disk) {
            if keeps_directories {
                disk.sync_dir(&directory).unwrap();
            }
            for file in disk.list(&directory).unwrap() {
                let is_written_back = if file.name.ends_with(".log") { keeps_segments } else { self.below(4) == 0 };
                if is_written_back {
                    disk.open(&directory.join(file.name), Open::ReadWrite).unwrap().sync_data().unwrap();
                }
            }
        }
        self.world.lose_power(id);
    }

    /// Removes, empties or zeroes small files, even if they were fsynced. Operators remove such files, and earlier
    /// versions and Apache Kafka fsync fewer of them.
    fn lose_small_files(&mut self, id: NodeId) {
        let disk = self.world.machine(id).simulated.disk();
        for directory in partition_directories(&disk) {
            let files = disk.list(&directory).unwrap();
            for file in files.iter().filter(|file| !file.name.ends_with(".log")) {
                let path = directory.join(&file.name);
                let length = match self.below(6) {
                    0 => None,
                    1 => Some(0),
                    2 => Some(file.length as usize),
                    _ => continue,
                };
                self.world.note(format!("node {id}: {} is left with {length:?} zeros", path.display()));
                match length {
                    Some(length) => disk.write_durably(&path, &vec![0; length]).unwrap(),
                    None => disk.remove_file(&path).unwrap(),
                }
            }
            disk.sync_dir(&directory).unwrap();
        }
    }

    fn check(&mut self) {
        for topic in TOPICS {
            let mut client = self.world.client("consumer");
            let place = (topic.to_owned(), 0);
            let found = self.world.complete(async move { reader::read_all(&mut client, &place, false).await });
            let values = found.into_iter().filter_map(|found| match found.what {
                What::Record { value, .. } => value,
                What::End { .. } => None,
            });
            let values: Vec<String> = values.collect();

            let acknowledged = &self.topics[topic];
            let expected = &acknowledged.values[acknowledged.log_start..];
            if values != expected {
                violated(format!("D12: {topic} has {values:?}, but {expected:?} were acknowledged"));
            }
        }
    }
}

fn partition_directories(disk: &Disk) -> Vec<PathBuf> {
    let entries = disk.list(Path::new(LOG_DIR)).unwrap();
    let partitions = entries.into_iter().filter(|entry| entry.name.ends_with("-0") && entry.name != METADATA_DIR);
    partitions.filter(|entry| entry.is_dir).map(|entry| Path::new(LOG_DIR).join(entry.name)).collect()
}

/// One seed in four has a single node. In the others, two brokers have each record, so that one may lose its power.
fn shape(seed: u64) -> Shape {
    let mut shape = if seed % 4 == 3 { Shape::single(seed) } else { Shape { min_in_sync: 2, ..Shape::cluster(seed) } };
    shape.breaks = 0;
    shape.settings.push(("vltava.disk.reserve.bytes", "0"));
    shape
}

fn run_all(seeds: impl Iterator<Item = u64>) {
    let mut runs = 0;
    let mut failed = Vec::new();
    for seed in seeds {
        runs += 1;
        if catch_unwind(AssertUnwindSafe(|| Run::play(&shape(seed)))).is_err() {
            eprintln!("seed {seed} fails: {:?}", shape(seed));
            failed.push(seed);
        }
    }
    println!("{runs} seeds have run");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn lost_small_files_change_no_record() {
    run_all(types::test_size::seeds(0..8));
}

#[test]
#[ignore = "takes minutes"]
fn lost_small_files_change_no_record_for_a_long_time() {
    run_all(super::seeds_for_minutes());
}
