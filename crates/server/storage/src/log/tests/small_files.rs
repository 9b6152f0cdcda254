//! The small files beside the segments: a fault leaves one of them lost or stale, and a later step relies on it.

use super::*;

const SEEDS: std::ops::Range<u64> = 0..24;

/// Loads the directory again as a broker does, without a shutdown.
fn reload(fixture: &mut LogFixture) {
    fixture.log = None;
    fixture.directory = None;
    let directory = LogDirectory::open(&fixture.disk, Path::new("/logs"), CLUSTER, 1, fixture.clock.clone()).unwrap();
    directory.expect_tiered_logs();
    let loaded = directory.load(&|_| fixture.options.clone(), 1).unwrap();
    assert!(loaded.failed.is_empty());
    fixture.log = loaded.logs.first().cloned();
    fixture.directory = Some(directory);
}

/// Four segments of one batch each. The batch at offset N has the producer N and the leader epoch N.
fn four_segments(disk: Disk) -> LogFixture {
    let fixture = LogFixture::on(disk, unverified());
    for index in 0..4 {
        fixture.log().roll().unwrap();
        fixture.log().append(Append::from_client(from_producer(index.into(), 0, 0, 1, false), index)).unwrap();
    }
    fixture
}

fn producer_ids(log: &Log) -> Vec<i64> {
    let mut ids: Vec<i64> = log.active_producers().unwrap().iter().map(|producer| producer.producer_id).collect();
    ids.sort_unstable();
    ids
}

/// Deletes the first two segments, which are in an object store, and then cuts the power.
fn check_remote_epochs_after_a_power_cut(fixture: &mut LogFixture, simulated: &SimulatedDisk, seed: u64) {
    fixture.log().set_tiering(Tiering::Copying);
    fixture.log().advance_high_watermark(4);
    fixture.log().delete_local_before(2, 0).unwrap().unwrap().run().unwrap();

    simulated.restore_power();
    reload(fixture);
    assert_eq!(fixture.log().epoch_of(0).unwrap(), Some(0), "seed {seed}");
    assert_eq!(fixture.log().epoch_of(1).unwrap(), Some(1), "seed {seed}");
}

#[test]
fn segment_never_survives_a_power_cut_without_its_topic_id() {
    for seed in SEEDS {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), unverified());
        fixture.append(1, 10);
        fixture.disk.sync_dir(&fixture.path("")).unwrap();

        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(fixture.log().topic_id(), Uuid::from_bytes([7; 16]), "seed {seed}");
    }
}

#[test]
fn epochs_that_a_killed_process_wrote_are_fsynced_before_their_segments_are_deleted() {
    for seed in SEEDS {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = four_segments(simulated.disk());
        reload(&mut fixture);
        check_remote_epochs_after_a_power_cut(&mut fixture, &simulated, seed);
    }
}

#[test]
fn zeroed_epoch_file_is_rewritten_before_its_segments_are_deleted() {
    let simulated = SimulatedDisk::new(0);
    let mut fixture = four_segments(simulated.disk());
    fixture.stop();
    // Zeros in place change neither the file's length nor its inode, so the start trusts its summary.
    let file = fixture.disk.open(&fixture.path(names::EPOCHS), Open::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&vec![0; file.len().unwrap() as usize])], 0).unwrap();
    file.sync_data().unwrap();

    reload(&mut fixture);
    check_remote_epochs_after_a_power_cut(&mut fixture, &simulated, 0);
}

#[test]
fn lost_producer_snapshot_is_rebuilt_before_the_earlier_segments_are_deleted() {
    for is_tiered in [false, true] {
        let mut fixture = four_segments(Disk::memory());
        fixture.stop();
        fixture.tamper(&names::file_name(2, names::SNAPSHOT), |content| content.fill(0));
        reload(&mut fixture);

        let log = fixture.log();
        log.advance_high_watermark(4);
        let removal = if is_tiered {
            log.set_tiering(Tiering::Copying);
            log.delete_local_before(2, 0)
        } else {
            log.delete_records_before(2).unwrap();
            log.retain(0)
        };
        removal.unwrap().unwrap().run().unwrap();

        // The truncation removes the later snapshots, so the producer state comes from the one at offset 2.
        log.truncate_to(2).unwrap();
        assert_eq!(producer_ids(log), [0, 1], "tiered: {is_tiered}");
    }
}

#[test]
fn snapshot_of_truncated_records_is_not_used_after_a_power_cut_has_restored_it() {
    let mut fixture = LogFixture::new(unverified());
    let append = |fixture: &LogFixture, producer| {
        fixture.log().append(Append::from_client(from_producer(producer, 0, 0, 1, false), 0)).unwrap();
    };
    append(&fixture, 0);
    append(&fixture, 1);
    fixture.log().checkpoint().unwrap();
    let path = fixture.path(&names::file_name(2, names::SNAPSHOT));
    let stale = fixture.disk.read(&path).unwrap();

    fixture.log().truncate_to(1).unwrap();
    (2..5).for_each(|producer| append(&fixture, producer));
    // The appends have reached the disk, but the snapshot's removal has not.
    fixture.disk.write_durably(&path, &stale).unwrap();
    assert!(fixture.crash().is_empty());

    fixture.log().truncate_to(3).unwrap();
    assert_eq!(producer_ids(fixture.log()), [0, 2, 3]);
}

#[test]
fn new_log_inherits_no_checkpoint_line_of_an_interrupted_deletion() {
    let mut fixture = LogFixture::new(unverified());
    fixture.append(5, 10);
    fixture.log().advance_high_watermark(5);
    let directory = fixture.directory.as_ref().unwrap();
    directory.write_high_watermarks(&[fixture.log.clone().unwrap()]).unwrap();
    directory.set_cleaned_to(fixture.log(), 5).unwrap();
    drop(fixture.log().delete().unwrap());
    assert!(fixture.crash().is_empty());

    let directory = fixture.directory.as_ref().unwrap();
    fixture.log = Some(directory.create_log(partition(), Uuid::from_bytes([8; 16]), fixture.options.clone()));
    fixture.append(3, 10);
    assert!(fixture.crash().is_empty());

    let directory = fixture.directory.as_ref().unwrap();
    assert_eq!(fixture.log().high_watermark(), 0);
    assert_eq!(directory.cleaned_offset(&partition()).unwrap(), None);
    assert_eq!(directory.losses(), []);
}
