//! The cost of checkpoints, and recovery after light checkpoints, which write no producer snapshot and no indexes.

use runtime::Random;

use super::*;

#[test]
fn checkpoint_takes_one_fsync_per_quiet_log_and_under_two_per_busy_log() {
    const LOGS: usize = 16;
    for (bytes, fsyncs) in [(1_000, LOGS..=LOGS), (70_000, LOGS..=2 * LOGS)] {
        let simulated = SimulatedDisk::new(1);
        let fixture = LogFixture::on(simulated.disk(), unverified());
        let directory = fixture.directory.as_ref().unwrap();
        let create = |n| directory.create_log(TopicPartition::new("t", n as i32), Uuid::ZERO, fixture.options.clone());
        let logs: Vec<_> = (0..LOGS).map(create).collect();
        for round in 0..14 {
            for log in &logs {
                log.append(Append::from_client(plain(1, bytes, round), 0)).unwrap();
            }
            let before = simulated.trace().len();
            directory.checkpoint(&logs).unwrap();
            let count = simulated.trace()[before..].iter().filter(|it| it.contains("sync /logs/t-")).count();
            // The first round also makes the new files durable.
            assert!(round == 0 || fsyncs.contains(&count), "{bytes} bytes, round {round}: {count}");
            assert!(logs.iter().all(|log| log.recovery_point() == round + 1));
        }
        for log in &logs {
            let has_snapshot = fixture.disk.list(&log.path()).unwrap().iter().any(|it| it.name.ends_with(".snapshot"));
            assert_eq!(has_snapshot, bytes > 1_000);
        }
    }
}

#[test]
fn clean_stop_after_a_recovery_leaves_a_snapshot_at_the_log_end() {
    let mut fixture = LogFixture::new(unverified());
    fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
    fixture.checkpoint();
    assert!(fixture.crash().is_empty());
    fixture.stop();
    let snapshot = fixture.disk.read(&fixture.path("00000000000000000002.snapshot")).unwrap();
    assert!(crate::producers::Producers::from_snapshot(&snapshot, 2, 10).unwrap().has_open_transaction(1, 0));
}

/// Checks that no checkpointed record is lost, and that a lookup by timestamp agrees with a scan.
fn check_indexes_under_power_cuts(seed: u64) {
    let simulated = SimulatedDisk::new(seed);
    let random = Random::seeded(seed);
    let below = |limit: usize| (random.next_u64() % limit as u64) as usize;
    let mut fixture = LogFixture::on(simulated.disk(), LogOptions { index_interval_bytes: 0, ..unverified() });
    let mut timestamps = vec![1000];
    let mut durable = 1;
    fixture.append(1, 10);
    fixture.checkpoint();
    for step in 0..40 {
        let log = fixture.log.clone().unwrap();
        let action = below(12);
        let directory = fixture.directory.as_ref().unwrap();
        let logs = std::slice::from_ref(&log);
        let cuts_power = action < 8 && below(3) == 0;
        if cuts_power {
            simulated.fail_after(below(16) as u64, Fault::PowerCut);
        }
        let result = match action {
            0..=2 => directory.checkpoint(logs).map(|()| durable = timestamps.len()),
            3 => log.checkpoint().map(drop),
            4 => log.roll(),
            5 => log.close_if_idle().map(drop),
            6 => log.evict_index(),
            7 => directory.close(logs, EPOCH, 1),
            8 => {
                timestamps.truncate(timestamps.len().saturating_sub(below(30)).max(1));
                durable = durable.min(timestamps.len());
                log.truncate_to(timestamps.len() as Offset).and_then(|_| directory.lower_recovery_points(logs))
            }
            _ => (0..below(50)).try_for_each(|_| {
                let time = 1000 + (timestamps.len() * 5 + below(40)) as i64;
                timestamps.push(time);
                log.append(Append::from_client(plain(1, 10, time), 0)).map(drop)
            }),
        };
        assert!(cuts_power || result.is_ok(), "seed {seed}, step {step}: {result:?}");
        if cuts_power {
            simulated.clear_faults();
            simulated.restore_power();
        }
        if cuts_power || action == 7 || below(8) == 0 {
            assert!(fixture.crash().is_empty(), "seed {seed}, step {step}");
        }
        let end = fixture.log().log_end_offset() as usize;
        assert!((durable..=timestamps.len()).contains(&end), "seed {seed}, step {step}");
        timestamps.truncate(end);
        for time in (0..8).map(|_| timestamps[below(end)]).chain(timestamps.iter().copied().max()) {
            let found = fixture.log().offset_for_timestamp(time, u64::MAX).unwrap().map(|it| it.offset as usize);
            assert_eq!(found, timestamps.iter().position(|&it| it >= time), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn indexes_are_correct_after_checkpoints_evictions_and_power_cuts() {
    types::test_size::seeds(0..100).for_each(check_indexes_under_power_cuts);
}

#[test]
#[ignore = "repeats a test with more seeds"]
fn indexes_are_correct_under_many_seeds() {
    (100..3_000).for_each(check_indexes_under_power_cuts);
}

#[test]
fn eviction_frees_memory_and_changes_no_index_file() {
    let files = [false, true].map(|evicts| {
        let mut fixture = LogFixture::new(LogOptions { index_interval_bytes: 0, ..unverified() });
        for time in 1..=600 {
            fixture.log().append(Append::from_client(plain(1, 10, time), 0)).unwrap();
            if evicts && time % 100 == 0 {
                fixture.log().evict_index().unwrap();
                assert!(fixture.options.memory.index_bytes() < 400);
            }
            match time {
                210 => moves::move_and_move_back(&fixture),
                410 => assert!(fixture.log().truncate_to(250).unwrap().changed),
                _ => {}
            }
        }
        assert_eq!((fixture.log().segment_count(), read_all(fixture.log(), 7, Isolation::LogEnd).len()), (1, 433));
        fixture.stop();
        [names::OFFSET_INDEX, names::TIME_INDEX]
            .map(|it| fixture.disk.read(&fixture.path(&names::file_name(0, it))).unwrap())
    });
    assert!(files[0] == files[1]);
}
