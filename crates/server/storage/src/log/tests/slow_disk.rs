//! A slow disk operation does not block the runtime's only worker, and a slow checkpoint does not block appends.

use std::sync::mpsc;

use super::*;

fn filled() -> (SimulatedDisk, LogFixture) {
    let simulated = SimulatedDisk::new(1);
    let fixture = LogFixture::on(simulated.disk(), LogOptions { index_interval_bytes: 0, ..unverified() });
    (0..100).for_each(|_| _ = fixture.append(1, 10));
    (simulated, fixture)
}

fn append(log: &Log) {
    log.append(Append::from_client(plain(1, 10, 1000), 0)).unwrap();
}

/// Runs `blocked` on the only worker until the disk blocks it. Returns true if a task that runs `other` finishes
/// meanwhile.
fn runs_concurrently(simulated: &SimulatedDisk, fixture: &LogFixture, blocked: fn(&Log), other: fn(&Log)) -> bool {
    let workers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let log = fixture.log.clone().unwrap();
    let first = workers.spawn(async move { blocked(&log) });
    while simulated.blocked_threads() == 0 {
        assert!(!first.is_finished(), "the task finished without blocking on the disk");
        std::thread::yield_now();
    }
    let (done, finished) = mpsc::channel();
    let log = fixture.log.clone().unwrap();
    workers.spawn(async move {
        other(&log);
        done.send(())
    });
    let has_run = finished.recv_timeout(Duration::from_secs(60)).is_ok();
    simulated.unblock_reads();
    simulated.unblock_writes();
    workers.block_on(first).unwrap();
    has_run
}

#[test]
fn cold_searches_block_no_other_task() {
    let searches: [fn(&Log); 3] = [
        |log| assert!(log.read(3, 500, true, Isolation::LogEnd).unwrap().slice.is_some()),
        |log| assert!(log.offset_for_timestamp(1, u64::MAX).unwrap().is_some()),
        |log| assert!(log.offset_of_max_timestamp(u64::MAX).unwrap().is_some()),
    ];
    for (number, search) in searches.into_iter().enumerate() {
        for file in [".log", "index"] {
            let (simulated, fixture) = filled();
            if file == "index" {
                fixture.log().roll().unwrap();
            }
            simulated.block_reads_of(file);
            assert!(runs_concurrently(&simulated, &fixture, search, append), "search {number} in {file}");
        }
    }
}

#[test]
fn first_append_and_roll_block_no_other_task() {
    let simulated = SimulatedDisk::new(1);
    let fixture = LogFixture::on(simulated.disk(), LogOptions { segment_bytes: 100, ..unverified() });
    for file in ["/logs", ".index"] {
        simulated.block_writes_to(file);
        assert!(runs_concurrently(&simulated, &fixture, append, |log| assert!(log.is_slow())), "{file}");
        assert!(!fixture.log().is_slow());
    }
}

#[test]
fn append_does_not_wait_for_the_index_writes_of_a_checkpoint() {
    let (simulated, fixture) = filled();
    simulated.block_writes_to(".index");
    assert!(runs_concurrently(
        &simulated,
        &fixture,
        |log| _ = Disk::block_in_place(|| log.checkpoint()).unwrap(),
        append
    ));
}

#[test]
fn fetch_does_not_wait_for_the_leader_epochs_that_a_checkpoint_writes() {
    let (simulated, fixture) = filled();
    fixture.log().begin_epoch(1).unwrap();
    simulated.block_writes_to("leader-epoch-checkpoint");

    let checkpoint = |log: &Log| _ = Disk::block_in_place(|| log.checkpoint()).unwrap();
    let fetch = |log: &Log| assert!(log.read(3, 500, true, Isolation::LogEnd).unwrap().slice.is_some());
    assert!(runs_concurrently(&simulated, &fixture, checkpoint, fetch));
}

/// Linux throttles writers in this way: a few writes sleep, and all others are fast.
#[test]
fn occasional_slow_writes_mark_the_whole_directory_as_slow() {
    let (simulated, fixture) = filled();
    let directory = fixture.directory.as_ref().unwrap();
    let other = directory.create_log(TopicPartition::new("other", 0), Uuid::ZERO, fixture.options.clone());
    fixture.clock.advance(Duration::from_secs(60));
    for _ in 0..2 {
        assert!(!other.is_slow());
        simulated.block_writes_to(".log");
        let pause = |log: &Log| log.clock.advance(Duration::from_millis(20));
        assert!(runs_concurrently(&simulated, &fixture, |log| Disk::block_in_place(|| append(log)), pause));
        (0..100).for_each(|_| append(fixture.log()));
    }
    assert!(other.is_slow());

    simulated.block_writes_to(".log");
    assert!(runs_concurrently(&simulated, &fixture, append, |_| ()));

    fixture.clock.advance(Duration::from_secs(10));
    assert!(!other.is_slow());
}
