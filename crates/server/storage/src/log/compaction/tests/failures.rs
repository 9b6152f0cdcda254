//! Compaction with a power cut, an I/O error or a full disk at each disk operation.

use std::cell::Cell;

use runtime::{Fault, SimulatedDisk};

use super::*;

/// A flushed log with plain, committed and aborted records on a simulated disk.
fn on_simulated_disk(seed: u64) -> (SimulatedDisk, LogFixture) {
    let simulated = SimulatedDisk::new(seed);
    let fixture = LogFixture::on(simulated.disk(), options());
    for round in 0..12u8 {
        append(&fixture, trusted(keyed(&[(round % 3, Some(300)), (round, Some(400))], Codec::None)));
        let transactional = keyed(&[(round % 5, Some(50))], Codec::None);
        append(&fixture, trusted(transactional.producer(10, 0, i32::from(round)).transactional()));
        end_transaction(&fixture, 10, round % 2 == 0);
    }
    fixture.checkpoint();
    (simulated, fixture)
}

#[test]
fn power_cut_at_any_operation_of_a_run_loses_nothing() {
    let mut cuts = 0;
    for seed in 0..3 {
        for cut in 0.. {
            let (simulated, mut fixture) = on_simulated_disk(seed);
            let before = values(&fixture);
            let producers = producer_state(&fixture);
            let end = fixture.log().log_end_offset();
            let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
            simulated.fail_after(cut, Fault::PowerCut);
            let replaced = Cell::new(0);
            let count = |_| replaced.set(replaced.get() + 1);
            let cleaned = fixture.log().clean(&cleanable, &OPTIONS, 0, &|_| true, &count);
            if simulated.is_powered() {
                assert!(cleaned.unwrap().is_some() && replaced.get() > 1, "several groups were replaced");
                break;
            }
            cuts += 1;
            simulated.restore_power();
            // Cut the power again during recovery.
            simulated.fail_after(cut % 7, Fault::PowerCut);
            fixture.log = None;
            fixture.directory = None;
            let _ = fixture.try_open();
            simulated.clear_faults();
            simulated.restore_power();
            let failed = fixture.crash();
            assert!(failed.is_empty(), "seed {seed}, cut {cut}: {failed:?}");
            assert!(!fixture.names().iter().any(|name| name.ends_with(".cleaned") || name.ends_with(".swap")));
            assert_eq!(values(&fixture), before, "seed {seed}, cut {cut}");
            assert_eq!(
                (producer_state(&fixture), fixture.log().log_end_offset()),
                (producers.clone(), end),
                "seed {seed}, cut {cut}"
            );
            clean(&fixture, None, 0, &OPTIONS).unwrap();
            assert_eq!((values(&fixture), producer_state(&fixture)), (before, producers), "seed {seed}, cut {cut}");
        }
    }
    assert!(cuts > 100, "{cuts}");
}

#[test]
fn power_cut_after_a_run_brings_no_removed_record_back() {
    for seed in 0..30 {
        let (simulated, mut fixture) = on_simulated_disk(seed);
        clean(&fixture, None, 0, &OPTIONS).unwrap();
        let compacted = batches(&fixture);
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(batches(&fixture), compacted, "seed {seed}");
    }
}

#[test]
fn power_cut_after_a_run_keeps_the_start_of_each_leader_epoch() {
    for seed in 0..30 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), options());
        // The run removes the first record of epoch 1.
        for (key, epoch) in [(0, 0), (1, 1), (1, 1), (2, 1)] {
            let batch = trusted(keyed(&[(key, Some(10))], Codec::None));
            fixture.log().append(Append::from_client(batch, epoch)).unwrap();
            fixture.log().roll().unwrap();
        }
        let epochs = fixture.log().epoch_starts().unwrap();
        clean(&fixture, None, 0, &OPTIONS).unwrap();
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(fixture.log().epoch_starts().unwrap(), epochs, "seed {seed}");
    }
}

/// `vltava-run` records the length of the merged segment, which is longer than the first segment it replaces.
#[test]
fn power_cut_after_a_merge_leaves_no_segment_missing() {
    for seed in 0..30 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), options());
        for key in 0..3 {
            append(&fixture, trusted(keyed(&[(key, Some(10))], Codec::None)));
            fixture.log().roll().unwrap();
        }
        fixture.checkpoint();
        clean(&fixture, None, 0, &OPTIONS).unwrap();
        let run = crate::Run::new(1, false, Vec::new());
        let logs = || fixture.log.iter().cloned().collect();
        fixture.directory.as_ref().unwrap().record_run(&run, &logs).unwrap();
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert!(fixture.directory.as_ref().unwrap().missing_segments().unwrap().is_empty(), "seed {seed}");
    }
}

#[test]
fn failure_at_any_operation_of_a_run_loses_nothing() {
    for operation in 0.. {
        let (simulated, mut fixture) = on_simulated_disk(operation);
        let before = values(&fixture);
        let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
        simulated.fail_after(operation, Fault::Io);
        let cleaned = fixture.log().clean(&cleanable, &OPTIONS, 0, &|_| true, &drop);
        if !simulated.faulted() {
            break;
        }
        assert!(cleaned.is_err() && fixture.directory.as_ref().unwrap().failure().is_some(), "{operation}");
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(values(&fixture), before, "{operation}");
    }
}

#[test]
fn full_disk_at_any_operation_only_aborts_the_run() {
    let mut ended_early = 0;
    for operation in 0.. {
        let (simulated, mut fixture) = on_simulated_disk(operation);
        let before = values(&fixture);
        let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
        simulated.fail_after(operation, Fault::Full);
        let cleaned = fixture.log().clean(&cleanable, &OPTIONS, 0, &|_| true, &remove_now);
        if !simulated.faulted() && simulated.operations() < operation {
            break;
        }
        simulated.clear_faults();
        ended_early += u64::from(cleaned.is_err());
        assert_eq!(values(&fixture), before, "{operation}");
        assert!(fixture.directory.as_ref().unwrap().failure().is_none(), "{operation}");
        if operation % 2 == 0 {
            // The next startup trusts the file list of the clean shutdown.
            fixture.restart();
            assert_eq!(values(&fixture), before, "{operation}");
            let left = |name: &String| [".deleted", ".cleaned", ".swap"].iter().any(|end| name.ends_with(end));
            let stays = |name: &String| crate::log::is_gap_marker(name) || name.ends_with(crate::names::TXN_CHECKSUM);
            assert_eq!(fixture.names().into_iter().filter(|it| !stays(it)).find(left), None, "{operation}");
        }
        // With free space, the next run succeeds.
        clean(&fixture, None, 0, &OPTIONS).unwrap();
        assert_eq!(values(&fixture), before, "{operation}");
        assert!(fixture.crash().is_empty());
        assert_eq!(values(&fixture), before, "{operation}");
    }
    assert!(ended_early > 10, "{ended_early}");
}

#[test]
fn segment_is_skipped_until_its_copy_fits_on_the_disk() {
    let simulated = SimulatedDisk::new(1);
    let fixture =
        LogFixture::on(simulated.disk(), LogOptions { segment_bytes: 100_000, delete_retention_ms: 0, ..options() });
    // The first segment loses only the value of key 0, and the others lose nearly all.
    (0..9).for_each(|key| append(&fixture, trusted(keyed(&[(key, Some(10_000))], Codec::None))));
    fixture.log().roll().unwrap();
    append(&fixture, trusted(keyed(&[(0, None)], Codec::None)));
    (0..60).for_each(|_| append(&fixture, trusted(keyed(&[(20, Some(10_000))], Codec::None))));
    fixture.log().roll().unwrap();
    let before = values(&fixture);
    let leave_free = |bytes| {
        let space = simulated.disk().free_space(&fixture.log().path()).unwrap();
        simulated.set_capacity(space.total - space.available + bytes);
    };

    // The second run would be past the tombstone's horizon.
    for now_ms in [0, DAY] {
        leave_free(60_000);
        assert_eq!(clean(&fixture, None, now_ms, &OPTIONS).unwrap().end, 0);
        assert!(fixture.log().size() < 110_000, "{}", fixture.log().size());
        assert_eq!(values(&fixture), before);
        assert_eq!(fixture.log().gap_limits().unwrap().known, 70);
    }

    leave_free(500_000);
    assert_eq!(clean(&fixture, None, DAY, &OPTIONS).unwrap().end, 70);
    assert!(fixture.log().size() < 95_000, "{}", fixture.log().size());
    assert_eq!(values(&fixture), before);
    assert_eq!(fixture.log().purged_offset().unwrap(), 0, "the tombstone outlives its value");
}

/// The log is unflushed when the run begins. A record must not be removed while a power cut can still lose its
/// successor.
#[test]
fn power_cut_during_a_run_loses_only_the_unflushed_tail() {
    let written: Vec<(u8, usize)> = (0..24).map(|round| (round % 5, 300 + usize::from(round))).collect();
    for seed in types::test_size::seeds(0..4) {
        for cut in 0.. {
            let simulated = SimulatedDisk::new(seed);
            let mut fixture = LogFixture::on(simulated.disk(), options());
            for &(key, length) in &written {
                append(&fixture, trusted(keyed(&[(key, Some(length))], Codec::None)));
            }
            fixture.log().advance_high_watermark(i64::MAX);
            let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
            simulated.fail_after(cut, Fault::PowerCut);
            let cleaned = fixture.log().clean(&cleanable, &OPTIONS, 0, &|_| true, &drop);
            let is_over = simulated.is_powered();
            simulated.clear_faults();
            simulated.restore_power();
            assert!(fixture.crash().is_empty(), "seed {seed}, cut {cut}");
            let end = fixture.log().log_end_offset();
            let value = |&(key, length): &(u8, usize)| (vec![b'k', key], Some(Bytes::from(vec![b'v'; length])));
            let expected: Values = written[..end as usize].iter().map(value).collect();
            assert_eq!(values(&fixture), expected, "seed {seed}, cut {cut}: the log ends at {end}");
            if is_over {
                assert!(cleaned.unwrap().is_some() && end >= cleanable.first_uncleanable);
                break;
            }
        }
    }
}
