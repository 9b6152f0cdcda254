//! The metadata log on a disk that loses power at any operation, including during recovery.
//!
//! Every fsynced record survives, in the log or in a snapshot. `quorum-state` has the last completed write or the one
//! in progress, so a vote is never undone.

use std::path::Path;
use std::sync::Arc;

use internal_records::{MetadataRecord, TopicRecord};
use metadata_files::checkpoint::MetadataSnapshot;
use quorum::{QuorumState, ReplicaKey, SnapshotId};
use runtime::{Clock, Random, SimulatedDisk};
use storage::{Log, LogDirectory, LogOptions};
use tasks::power_cuts::{self, Crashing};
use types::{CLUSTER_METADATA, LeaderEpoch, Offset, TimestampMs, TopicPartition, Uuid};

use super::log::MetadataLog;

const PATH: &str = "/data";
const CLUSTER: &str = "c";
const NOW_MS: TimestampMs = 1_000_000;
/// A metadata.version.
const LEVEL: i16 = 30;
/// If the log is larger than this, a snapshot deletes the records that it covers.
const KEEP_BYTES: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
enum Step {
    Append { records: usize },
    Sync,
    Vote,
    Snapshot,
}

fn script(seed: u64) -> Vec<Step> {
    let random = Random::seeded(seed ^ 0x3e7a);
    let below = |limit: u64| random.next_u64() % limit;
    let step = |_| match below(8) {
        0..=3 => Step::Append { records: 1 + below(20) as usize },
        4 => Step::Sync,
        5 => Step::Vote,
        _ => Step::Snapshot,
    };
    [Step::Vote, Step::Append { records: 3 }].into_iter().chain((0..10).map(step)).collect()
}

/// The topics that are known, in the order of their records, and the state of the quorum.
#[derive(Clone, Debug, PartialEq)]
struct Found {
    topics: Vec<String>,
    state: Option<QuorumState>,
}

struct World {
    simulated: SimulatedDisk,
    steps: Vec<Step>,
    log: Option<(MetadataLog, Arc<Log>)>,
    /// By offset, everything that was written or was about to be.
    written: Vec<String>,
    /// The number of those records that must survive.
    durable: usize,
    promised: Option<QuorumState>,
    /// The state whose write was in progress.
    attempted: Option<QuorumState>,
    /// The number of topic names used so far.
    named: usize,
    found: Option<Found>,
}

fn topic(name: &str) -> MetadataRecord {
    MetadataRecord::Topic(TopicRecord { name: name.into(), ..TopicRecord::default() })
}

fn name_of(record: &MetadataRecord) -> String {
    match record {
        MetadataRecord::Topic(topic) => topic.name.to_string(),
        other => panic!("nobody wrote {other:?}"),
    }
}

impl World {
    fn start(&mut self) -> Result<(), String> {
        let disk = self.simulated.disk();
        let opened = LogDirectory::open(&disk, Path::new(PATH), CLUSTER, 1, Clock::manual(NOW_MS));
        let directory = Arc::new(opened.map_err(|error| error.to_string())?);
        let options = LogOptions {
            segment_bytes: 2_500,
            delete: false,
            transaction_verification: false,
            ..LogOptions::default()
        };
        let options = Arc::new(options);
        let loaded = directory.load(&|_| options.clone(), 1).map_err(|error| error.to_string())?;
        if let Some(failed) = loaded.failed.first() {
            return Err(failed.error.to_string());
        }
        let log = loaded.logs.into_iter().next().unwrap_or_else(|| {
            directory.create_log(TopicPartition::new(CLUSTER_METADATA, 0), Uuid::METADATA_TOPIC, options.clone())
        });
        let metadata = MetadataLog::new(disk, directory, log.clone());
        let mut topics: Vec<String> = Vec::new();
        let replayed = metadata.replay(&mut |record| {
            topics.push(name_of(&record));
            Ok(())
        })?;
        assert_eq!(topics.len() as Offset, replayed.snapshot_end, "a snapshot has everything before its end");
        metadata.read_records(replayed.snapshot_end..metadata.end(), &mut |offset, record| {
            assert_eq!(offset, topics.len() as Offset, "nothing is missing between two records");
            topics.push(name_of(&record));
            Ok(())
        })?;
        self.found = Some(Found { topics, state: metadata.quorum_state()? });
        self.log = Some((metadata, log));
        Ok(())
    }

    fn epoch(&self) -> LeaderEpoch {
        self.promised.as_ref().map_or(0, |state| state.epoch)
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        let epoch = self.epoch();
        let (metadata, log) = self.log.as_ref().expect("it has started");
        match step {
            Step::Append { records } => {
                let names: Vec<String> = (0..records).map(|index| format!("topic-{}", self.named + index)).collect();
                let versioned = |name: &String| (topic(name), topic(name).highest_version(LEVEL));
                let records: Vec<_> = names.iter().map(versioned).collect();
                self.named += names.len();
                self.written.extend(names);
                let appended = metadata.append_records(&[records], epoch, NOW_MS);
                appended.map(|_| ()).map_err(|failure| format!("{failure:?}"))
            }
            Step::Sync => {
                metadata.sync()?;
                self.durable = self.written.len();
                Ok(())
            }
            Step::Vote => {
                let voted = Some(ReplicaKey::new(epoch % 3, Uuid::from_bytes([7; 16])));
                let state = QuorumState { epoch: epoch + 1, voted, data_version: 1, ..QuorumState::default() };
                self.attempted = Some(state.clone());
                metadata.persist(&state)?;
                self.promised = Some(state);
                Ok(())
            }
            Step::Snapshot => {
                metadata.sync()?;
                self.durable = self.written.len();
                let end_offset = self.written.len() as Offset;
                metadata.committed(end_offset);
                let mut records = self.written.iter().map(|name| topic(name));
                let id = SnapshotId { end_offset, epoch };
                metadata.write_snapshot(id, &MetadataSnapshot::default(), &mut records, LEVEL, NOW_MS)?;
                metadata.trim_to(id, KEEP_BYTES)?;
                // A node does this periodically.
                let removal = log.retain(NOW_MS).map_err(|error| error.to_string())?;
                removal.map_or(Ok(()), |removal| removal.run()).map_err(|error| error.to_string())
            }
        }
    }
}

impl Crashing for World {
    type Found = Found;

    fn new(seed: u64) -> World {
        let simulated = SimulatedDisk::new(seed);
        LogDirectory::format(&simulated.disk(), Path::new(PATH), CLUSTER, 1).unwrap();
        let mut world = World {
            simulated,
            steps: script(seed),
            log: None,
            written: Vec::new(),
            durable: 0,
            promised: None,
            attempted: None,
            named: 0,
            found: None,
        };
        world.recover();
        world
    }

    fn disk(&self) -> &SimulatedDisk {
        &self.simulated
    }

    fn work(&mut self) {
        let had_fault = self.simulated.faulted();
        for step in self.steps.clone() {
            let done = self.step(step);
            if !self.simulated.is_powered() || done.is_err() && self.simulated.faulted() != had_fault {
                return;
            }
            done.unwrap_or_else(|error| panic!("{step:?}: {error}"));
        }
    }

    fn recover(&mut self) {
        (self.log, self.found) = (None, None);
        let started = self.start();
        assert!(started.is_ok() || !self.simulated.is_powered(), "{started:?}");
    }

    fn look(&mut self) -> Found {
        let found = self.found.clone().expect("it has started");
        let count = found.topics.len();
        assert!(count >= self.durable, "{count} records are there, {} were promised", self.durable);
        assert_eq!(self.written.get(..count), Some(&found.topics[..]), "the log has records that were never written");
        assert!(
            found.state == self.promised || found.state == self.attempted,
            "{:?}, and not {:?} or {:?}",
            found.state,
            self.promised,
            self.attempted
        );
        // All recovered records are on disk.
        self.written.truncate(count);
        self.durable = count;
        self.promised.clone_from(&found.state);
        self.attempted.clone_from(&found.state);
        found
    }
}

#[test]
fn metadata_and_votes_survive_a_power_cut_at_any_operation_and_another_in_the_recovery() {
    power_cuts::cut_power_everywhere::<World>(0..2, 3);
}

#[test]
#[ignore = "takes minutes"]
fn metadata_and_votes_survive_power_cuts_under_many_seeds() {
    power_cuts::cut_power_everywhere::<World>(100..130, 1);
    power_cuts::fail_everywhere::<World>(100..130);
}

#[test]
fn metadata_and_votes_survive_the_failure_of_any_operation() {
    power_cuts::fail_everywhere::<World>(types::test_size::seeds(0..2));
}

#[test]
fn same_seed_gives_the_same_metadata_log() {
    power_cuts::same_seed_does_the_same::<World>(3);
}
