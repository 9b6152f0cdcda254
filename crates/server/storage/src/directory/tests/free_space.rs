//! Tests of a disk that fills up: which writes are rejected at each level, and how the directory recovers.

use runtime::{Fault, Open, SimulatedDisk};
use types::ErrorCode;

use super::*;
use crate::log::{Isolation, Origin};
use crate::segment::SpaceLevel;

const THRESHOLDS: SpaceThresholds = SpaceThresholds { warn: 10_000, reject: 5_000, read_only: 2_000, reserve: 1_000 };
const COORDINATOR: Origin = Origin::Coordinator { transaction_version: 1 };

struct DirectoryFixture {
    simulated: SimulatedDisk,
    directory: LogDirectory,
    logs: Vec<Arc<Log>>,
}

impl DirectoryFixture {
    fn new() -> DirectoryFixture {
        let simulated = SimulatedDisk::new(1);
        simulated.set_capacity(1_000_000);
        LogDirectory::format(&simulated.disk(), Path::new("/d"), "c", 1).unwrap();
        let directory = open(&simulated.disk(), "c", 1).unwrap();
        let options = LogOptions { transaction_verification: false, ..LogOptions::default() };
        let logs = vec![directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::new(options))];
        DirectoryFixture { simulated, directory, logs }
    }

    fn append(&self, builder: BatchBuilder, origin: Origin) -> Result<(), StorageError> {
        let batch = ValidatedBatch::trusted(&builder.build().unwrap()).unwrap();
        self.logs[0].append(Append { batch, leader_epoch: 0, origin, guard: None }).map(|_| ())
    }

    fn write(&self, origin: Origin) -> Result<(), StorageError> {
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(b"v"), &[]);
        self.append(builder, origin)
    }

    /// Resizes a filler file so that `bytes` stay free on the disk.
    fn leave_free(&self, bytes: u64) {
        let file = self.simulated.disk().open(Path::new("/filler"), Open::Create).unwrap();
        let available = self.directory.free_space().unwrap().available + file.len().unwrap();
        file.set_len(available - bytes).unwrap();
    }

    fn check_space(&self) -> SpaceLevel {
        self.directory.update_space_level(&THRESHOLDS).unwrap()
    }
}

#[test]
fn producers_then_coordinators_are_rejected_until_space_is_freed() {
    let fixture = DirectoryFixture::new();
    assert_eq!(fixture.check_space(), SpaceLevel::Enough);
    assert!(fixture.directory.has_reserve());
    for (free_bytes, level, producers, coordinators) in [
        (9_000, SpaceLevel::Little, true, true),
        (4_000, SpaceLevel::Scarce, false, true),
        (5_400, SpaceLevel::Scarce, false, true),
        (1_500, SpaceLevel::Exhausted, false, false),
        (2_100, SpaceLevel::Exhausted, false, false),
        (3_000, SpaceLevel::Scarce, false, true),
        (50_000, SpaceLevel::Enough, true, true),
    ] {
        fixture.leave_free(free_bytes);
        assert_eq!(fixture.check_space(), level, "{free_bytes}");
        let accepts = |origin| match fixture.write(origin) {
            Ok(()) => true,
            Err(error) => {
                assert!(matches!(error, StorageError::NearlyFull { .. }) && error.code().is_retriable(), "{error}");
                false
            }
        };
        assert_eq!((accepts(Origin::Client), accepts(COORDINATOR)), (producers, coordinators), "{free_bytes}");
    }
}

#[test]
fn producer_order_is_preserved_after_a_rejection_on_a_full_disk() {
    // The batch is rejected either before the write or by the write.
    for is_detected_early in [true, false] {
        let fixture = DirectoryFixture::new();
        let send = |sequence| {
            let mut builder = BatchBuilder::new(0).producer(1, 0, sequence);
            builder.append(1, None, Some(b"v"), &[]);
            fixture.append(builder, Origin::Client).map_err(|error| error.code())
        };
        fixture.write(Origin::Client).unwrap();
        fixture.leave_free(0);
        if is_detected_early {
            fixture.check_space();
        }
        assert_eq!(send(0), Err(ErrorCode::KafkaStorageError));
        fixture.leave_free(50_000);
        fixture.check_space();
        assert_eq!(
            (send(1), send(0), send(1)),
            (Err(ErrorCode::KafkaStorageError), Ok(()), Ok(())),
            "{is_detected_early}"
        );
    }
}

#[test]
fn thresholds_are_capped_on_a_small_disk() {
    let large = SpaceThresholds { warn: 1 << 40, reject: 1 << 40, read_only: 1 << 40, reserve: 1 << 40 };
    let small = SpaceThresholds { warn: 100_000, reject: 50_000, read_only: 20_000, reserve: 10_000 };
    assert_eq!(large.on_disk_of(1_000_000), small);
    assert_eq!(THRESHOLDS.on_disk_of(1_000_000), THRESHOLDS);
}

#[test]
fn checkpoint_releases_the_reserve_and_it_is_recreated() {
    let fixture = DirectoryFixture::new();
    fixture.check_space();
    fixture.write(Origin::Client).unwrap();
    fixture.leave_free(0);
    // Free space has not been checked yet, so the write itself fails and is rolled back.
    assert!(matches!(fixture.write(Origin::Client), Err(StorageError::DiskFull { .. })));
    assert!(fixture.directory.has_reserve(), "a producer's write does not release the reserve");
    fixture.directory.checkpoint(&fixture.logs).unwrap();
    assert!(!fixture.directory.has_reserve());
    assert!(
        matches!(fixture.write(COORDINATOR), Err(StorageError::NearlyFull { .. })),
        "coordinators may not use the freed space"
    );
    assert_eq!(fixture.check_space(), SpaceLevel::Exhausted);
    let removal = fixture.logs[0].delete().unwrap().unwrap();
    removal.run().unwrap();
    fixture.leave_free(20_000);
    assert_eq!(fixture.check_space(), SpaceLevel::Enough);
    assert!(fixture.directory.has_reserve() && fixture.directory.failure().is_none());
}

#[test]
fn start_on_a_full_disk_uses_the_reserve_of_the_previous_process() {
    let fixture = DirectoryFixture::new();
    fixture.check_space();
    fixture.write(Origin::Client).unwrap();
    fixture.directory.checkpoint(&fixture.logs).unwrap();
    fixture.write(Origin::Client).unwrap();
    fixture.leave_free(0);
    let DirectoryFixture { simulated, directory, logs } = fixture;
    drop((directory, logs));
    let directory = open(&simulated.disk(), "c", 1).unwrap();
    let loaded = directory.load(&|_| Arc::default(), 1).unwrap();
    assert!(loaded.failed.is_empty() && !directory.has_reserve());
    assert_eq!(loaded.logs[0].log_end_offset(), 2);
}

#[test]
fn space_blocked_by_a_quota_does_not_count_as_free() {
    let fixture = DirectoryFixture::new();
    // The space check first creates the reserve file, and a disk quota makes that write fail.
    fixture.simulated.fail_after(1, Fault::Full);
    assert_eq!(fixture.check_space(), SpaceLevel::Scarce);
    assert!(!fixture.simulated.disk().exists(Path::new("/d/vltava-reserve")));
    assert_eq!(fixture.check_space(), SpaceLevel::Enough);
}

#[test]
fn aborted_transaction_on_a_full_disk_is_indexed_once_space_is_freed() {
    let fixture = DirectoryFixture::new();
    let transactional = |producer| {
        let mut builder = BatchBuilder::new(0).producer(producer, 0, 0).transactional();
        builder.append(1, None, Some(b"v"), &[]);
        fixture.append(builder, Origin::Client).unwrap();
    };
    let abort = |producer| {
        let marker = batch::EndTransactionMarker { committed: false, coordinator_epoch: 0 };
        fixture.append(BatchBuilder::end_transaction(producer, 0, 2, marker), COORDINATOR).unwrap();
    };
    (1..=3).for_each(transactional);
    abort(1);
    // The marker fits on the disk, but the transaction index entry does not.
    fixture.simulated.fail_after(1, Fault::Full);
    abort(2);
    abort(3);
    assert!(fixture.directory.failure().is_none());
    let aborted = |log: &Log| {
        log.advance_high_watermark(i64::MAX);
        log.read(0, u32::MAX, true, Isolation::LastStable).unwrap().aborted
    };
    let all = vec![(1, 0), (2, 1), (3, 2)];
    assert_eq!(aborted(&fixture.logs[0]), all);
    fixture.logs[0].release_files();
    fixture.simulated.set_full(true);
    assert!(fixture.directory.checkpoint(&fixture.logs).is_err(), "recovery would trust the incomplete index");
    assert_eq!(fixture.logs[0].recovery_point(), 0);
    fixture.simulated.set_full(false);
    fixture.directory.checkpoint(&fixture.logs).unwrap();
    assert_eq!(fixture.logs[0].recovery_point(), 6);
    let DirectoryFixture { simulated, directory, logs } = fixture;
    drop((directory, logs));
    let directory = open(&simulated.disk(), "c", 1).unwrap();
    assert_eq!(aborted(&directory.load(&|_| Arc::default(), 1).unwrap().logs[0]), all);
}
