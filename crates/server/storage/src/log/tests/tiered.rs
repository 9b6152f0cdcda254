//! Tiered logs, where the log start offset is below the first local segment.

use super::*;

/// Five segments of one batch each, in five leader epochs.
fn filled(disk: Disk) -> LogFixture {
    let fixture = LogFixture::on(disk, LogOptions { retention_ms: 1, ..unverified() });
    fixture.log().set_tiering(Tiering::Copying);
    for index in 0..5 {
        fixture.log().roll().unwrap();
        fixture.log().append(Append::from_client(from_producer(index.into(), 0, 0, 1, false), index)).unwrap();
    }
    fixture.log().advance_high_watermark(5);
    fixture
}

/// Reopens the log, and returns whether the last shutdown counts as clean.
fn reopen(fixture: &mut LogFixture) -> bool {
    fixture.log = None;
    fixture.directory = None;
    let directory = LogDirectory::open(&fixture.disk, Path::new("/logs"), CLUSTER, 1, fixture.clock.clone()).unwrap();
    directory.expect_tiered_logs();
    let loaded = directory.load(&|_| fixture.options.clone(), 1).unwrap();
    assert!(loaded.failed.is_empty() && directory.missing_segments().unwrap().is_empty());
    fixture.log = loaded.logs.first().cloned();
    fixture.directory = Some(directory);
    fixture.log().set_tiering(Tiering::Copying);
    loaded.clean_broker_epoch.is_some()
}

/// Checks that the log has no gap and that it tracks the epoch and the producer of every offset.
fn check(log: &Log) {
    let start = log.local_start_offset();
    let end = log.log_end_offset();
    assert_eq!(read_all(log, start, Isolation::LogEnd), Vec::from_iter(start..end));
    assert_eq!((log.log_start_offset(), log.active_producers().unwrap().len()), (0, end as usize));
    assert!((0..end).all(|offset| log.epoch_of(offset).unwrap() == Some(offset as i32)));
    assert!(log.read(start - 1, 100, true, Isolation::LogEnd).is_err());
}

#[test]
fn remote_range_survives_retention_moves_and_restarts() {
    let mut fixture = filled(Disk::memory());
    fixture.log().delete_local_before(2, 0).unwrap().unwrap().run().unwrap();
    assert!(fixture.log().retain(i64::MAX).unwrap().is_none());
    let state = fixture.log().start_state(4).unwrap();
    moves::move_and_move_back(&fixture);
    fixture.stop();
    for is_clean in [true, false] {
        assert_eq!(reopen(&mut fixture), is_clean);
        check(fixture.log());
    }
    fixture.tamper(&names::file_name(4, names::SNAPSHOT), Vec::clear);
    assert_eq!(fixture.log().start_state(4).unwrap().producers.len(), state.producers.len());
    fixture.log().set_tiering(Tiering::Off);
    assert_eq!(fixture.log().log_start_offset(), 2);
}

#[test]
fn truncation_into_the_remote_range_keeps_the_log_start() {
    let fixture = filled(Disk::memory());
    drop(fixture.log().delete_local_before(3, 0).unwrap());
    assert_eq!(fixture.log().truncate_to(2).unwrap().log_end, 0);
    check(fixture.log());
}

#[test]
fn power_cut_at_any_step_leaves_a_consistent_log() {
    let state = filled(Disk::memory()).log().start_state(4).unwrap();
    for seed in 0..6 {
        for operations in 0.. {
            let disk = SimulatedDisk::new(seed * 1_000 + operations);
            let mut fixture = filled(disk.disk());
            fixture.log().truncate_to(3 + 2 * (seed as i64 % 2)).unwrap();
            fixture.log().sync().unwrap();
            disk.fail_after(operations, Fault::PowerCut);
            let result = if seed % 2 == 0 {
                fixture.log().start_from(0, &state)
            } else {
                fixture.log().delete_local_before(4, 0).map(drop)
            };
            fixture.log = None;
            fixture.directory = None;
            disk.clear_faults();
            disk.restore_power();
            reopen(&mut fixture);
            check(fixture.log());
            if result.is_ok() {
                assert_eq!(fixture.log().log_end_offset(), 4 + seed as i64 % 2);
                break;
            }
        }
    }
}

#[test]
fn epochs_of_remote_records_survive_a_power_cut_after_an_election() {
    for seed in 0..20 {
        let disk = SimulatedDisk::new(seed);
        let mut fixture = filled(disk.disk());
        drop(fixture.log().delete_local_before(3, 0).unwrap());
        fixture.log().append(Append::from_client(from_producer(5, 0, 0, 1, false), 5)).unwrap();
        fixture.log().roll().unwrap();
        fixture.log().sync().unwrap();
        fixture.log = None;
        fixture.directory = None;
        disk.restore_power();
        reopen(&mut fixture);
        check(fixture.log());
    }
}
