//! Moving a log to another log directory while the log is in use.

use std::cell::RefCell;
use std::sync::atomic::AtomicBool;

use super::*;
use crate::{CleanerOptions, Move, MoveControl, MoveProgress, resolve_duplicates};

/// Opens a second log directory on the fixture's disk, and formats it first if necessary.
fn open_other_directory(fixture: &LogFixture) -> LogDirectory {
    if !fixture.disk.exists(Path::new("/others")) {
        LogDirectory::format(&fixture.disk, Path::new("/others"), CLUSTER, 1).unwrap();
    }
    LogDirectory::open(&fixture.disk, Path::new("/others"), CLUSTER, 1, fixture.clock.clone()).unwrap()
}

fn small() -> LogOptions {
    LogOptions { segment_bytes: 2000, retention_ms: -1, ..unverified() }
}

fn fill(fixture: &LogFixture, batches: usize) {
    for _ in 0..batches {
        fixture.append(3, 100);
    }
}

/// Moves the log, and calls `before_chunk` before each chunk is copied.
fn run_move(
    log: &Log,
    from: &LogDirectory,
    to: &LogDirectory,
    before_chunk: impl Fn() -> MoveControl,
) -> Result<Result<Option<Removal>, MoveControl>, StorageError> {
    let progress = MoveProgress::default();
    let throttle = |_| before_chunk();
    let on_moved = || {};
    to.move_log(
        log,
        from,
        Move { chunk_bytes: 500, final_round_bytes: 300, ..Move::new(&progress, &throttle, &on_moved) },
    )
}

/// Moves the log to the second directory and back.
pub(in crate::log) fn move_and_move_back(fixture: &LogFixture) {
    let source = fixture.directory.as_ref().unwrap();
    let target = open_other_directory(fixture);
    for (from, to) in [(source, &target), (&target, source)] {
        let removal = run_move(fixture.log(), from, to, || MoveControl::Continue).unwrap().unwrap();
        removal.map_or(Ok(()), Removal::run).unwrap();
    }
}

fn read_all(log: &Log) -> Vec<u8> {
    let mut read = Vec::new();
    let mut from = log.log_start_offset();
    while let Some(slice) = log.read(from, 700, true, Isolation::LogEnd).unwrap().slice {
        let bytes = slice.read().unwrap();
        from = Batches::new(&Bytes::from(bytes.to_vec())).last().unwrap().unwrap().next_offset();
        read.extend_from_slice(&bytes);
    }
    read
}

fn names(fixture: &LogFixture, directory: &str) -> Vec<String> {
    fixture.disk.list(Path::new(directory)).unwrap().into_iter().filter(|it| it.is_dir).map(|it| it.name).collect()
}

fn content(fixture: &LogFixture, path: &str) -> String {
    String::from_utf8(fixture.disk.read(Path::new(path)).unwrap()).unwrap()
}

#[test]
fn moved_log_is_unchanged_and_accepts_appends() {
    let fixture = LogFixture::new(small());
    let source = fixture.directory.as_ref().unwrap();
    let target = open_other_directory(&fixture);
    fill(&fixture, 20);
    fixture.log().advance_high_watermark(50);
    fixture.log().delete_records_before(10).unwrap();
    source.set_cleaned_to(fixture.log(), 7).unwrap();
    let before = read_all(fixture.log());
    let reading = fixture.log().read(12, 700, true, Isolation::LogEnd).unwrap();
    let removal = run_move(fixture.log(), source, &target, || MoveControl::Continue).unwrap().unwrap().unwrap();
    assert!(read_all(fixture.log()) == before);
    assert!(!reading.slice.unwrap().read().unwrap().is_empty(), "an in-flight read keeps its files open");
    assert_eq!(
        (names(&fixture, "/others"), fixture.log().path()),
        (vec!["orders-3".to_owned()], "/others/orders-3".into())
    );
    assert_eq!((source.log_count(), target.log_count()), (0, 1));
    assert_eq!((fixture.log().recovery_point(), fixture.log().synced_offset()), (60, 60));
    for (file, line) in [
        ("recovery-point-offset-checkpoint", "60"),
        ("log-start-offset-checkpoint", "10"),
        ("replication-offset-checkpoint", "50"),
        ("cleaner-offset-checkpoint", "7"),
    ] {
        assert_eq!(content(&fixture, &format!("/others/{file}")), format!("0\n1\norders 3 {line}\n"));
        assert!(!fixture.disk.read(&Path::new("/logs").join(file)).is_ok_and(|file| file.len() > 4), "{file}");
    }
    removal.run().unwrap();
    assert!(names(&fixture, "/logs").is_empty());
    assert_eq!(fixture.append(1, 10).base_offset, 60);
    // A checkpoint of the old directory that still lists the log does not corrupt either directory's files.
    let log = fixture.log.clone().unwrap();
    source.checkpoint(std::slice::from_ref(&log)).unwrap();
    target.write_log_starts(&[]).unwrap();
    assert!(!fixture.disk.read(Path::new("/logs/recovery-point-offset-checkpoint")).is_ok_and(|file| file.len() > 4));
    assert_eq!(content(&fixture, "/others/log-start-offset-checkpoint"), "0\n1\norders 3 10\n");
    target.checkpoint(&[log]).unwrap();
    assert_eq!(content(&fixture, "/others/recovery-point-offset-checkpoint"), "0\n1\norders 3 61\n");
}

#[test]
fn moving_a_log_without_files_creates_no_files() {
    let fixture = LogFixture::new(small());
    let target = open_other_directory(&fixture);
    let moved =
        run_move(fixture.log(), fixture.directory.as_ref().unwrap(), &target, || MoveControl::Continue).unwrap();
    assert!(moved.unwrap().is_none() && names(&fixture, "/others").is_empty());
    fixture.append(1, 10);
    assert_eq!((names(&fixture, "/others"), names(&fixture, "/logs")), (vec!["orders-3".to_owned()], vec![]));
}

#[test]
fn changes_during_a_move_reach_the_copy() {
    for truncates in [false, true] {
        let fixture = LogFixture::new(small());
        fill(&fixture, 10);
        let round = RefCell::new(0);
        let before_chunk = || {
            *round.borrow_mut() += 1;
            match *round.borrow() {
                2 => fill(&fixture, 1),
                3 if truncates => {
                    assert!(fixture.log().truncate_to(4).unwrap().changed);
                    fill(&fixture, 10);
                }
                4 => fixture.log().roll().unwrap(),
                5 => {
                    fixture.log().advance_high_watermark(fixture.log().log_end_offset());
                    fixture.log().delete_records_before(fixture.log().log_end_offset()).unwrap();
                    let removal = fixture.log().retain(0).unwrap();
                    removal.map_or(Ok(()), Removal::run).unwrap();
                    fixture.append(2, 100);
                }
                _ => {}
            }
            MoveControl::Continue
        };
        let source = fixture.directory.as_ref().unwrap();
        let target = open_other_directory(&fixture);
        let removal = run_move(fixture.log(), source, &target, before_chunk).unwrap().unwrap().unwrap();
        assert!(*round.borrow() >= 5, "every change was applied");
        let end = fixture.log().log_end_offset();
        let read = read_all(fixture.log());
        let start = fixture.log().log_start_offset();
        drop((fixture.log(), removal));
        // A restart finds the same log.
        let options = fixture.options.clone();
        drop(target);
        let loaded = open_other_directory(&fixture).load(&|_| options.clone(), 1).unwrap();
        let log = &loaded.logs[0];
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (start, end));
        assert!(read_all(log) == read);
    }
}

#[test]
fn cancelled_move_leaves_no_files_and_stopped_move_leaves_a_removable_copy() {
    let fixture = LogFixture::new(small());
    fill(&fixture, 10);
    let source = fixture.directory.as_ref().unwrap();
    let target = open_other_directory(&fixture);
    assert_eq!(
        run_move(fixture.log(), source, &target, || MoveControl::Cancel).unwrap().unwrap_err(),
        MoveControl::Cancel
    );
    assert!(names(&fixture, "/others").is_empty() && fixture.log().path() == Path::new("/logs/orders-3"));
    let check_and_stop = || {
        assert!(target.leftovers().unwrap().removal.is_none(), "a copy in progress is not a leftover");
        MoveControl::Stop
    };
    assert_eq!(run_move(fixture.log(), source, &target, check_and_stop).unwrap().unwrap_err(), MoveControl::Stop);
    let leftovers = target.leftovers().unwrap();
    assert_eq!(leftovers.moving, [partition()]);
    leftovers.removal.unwrap().run().unwrap();
    assert!(names(&fixture, "/others").is_empty());
    fixture.append(1, 10);
}

#[test]
fn deletion_aborts_a_move() {
    let fixture = LogFixture::new(small());
    fill(&fixture, 10);
    let target = open_other_directory(&fixture);
    let delete = || {
        let _ = fixture.log().delete().unwrap();
        MoveControl::Continue
    };
    let error = run_move(fixture.log(), fixture.directory.as_ref().unwrap(), &target, delete).unwrap_err();
    assert!(matches!(error, StorageError::Deleted { .. }), "{error}");
    assert!(names(&fixture, "/others").is_empty() && target.failure().is_none());
}

#[test]
fn move_fails_if_the_target_directory_exists() {
    let fixture = LogFixture::new(small());
    fixture.append(1, 10);
    let target = open_other_directory(&fixture);
    fixture.disk.create_dir_all(Path::new("/others/orders-3")).unwrap();
    let error =
        run_move(fixture.log(), fixture.directory.as_ref().unwrap(), &target, || MoveControl::Continue).unwrap_err();
    assert!(matches!(error, StorageError::Occupied { .. }) && error.code() == ErrorCode::KafkaStorageError);
    assert!(target.failure().is_none() && fixture.directory.as_ref().unwrap().failure().is_none());
    fixture.append(1, 10);
}

#[test]
fn compaction_waits_while_a_log_moves() {
    let fixture =
        LogFixture::new(LogOptions { compact: true, delete: false, min_cleanable_dirty_ratio: 0.0, ..small() });
    fill(&fixture, 10);
    fixture.log().advance_high_watermark(30);
    let clean = || {
        let cleanable = fixture.log().cleanable(None, 1 << 40).unwrap().unwrap();
        let options = CleanerOptions { dedupe_bytes: 1 << 16, load_factor: 0.9, io_bytes: 1000, fsyncs_first: true };
        assert!(fixture.log().clean(&cleanable, &options, 0, &|_| true, &drop).unwrap().is_none());
        MoveControl::Continue
    };
    run_move(fixture.log(), fixture.directory.as_ref().unwrap(), &open_other_directory(&fixture), clean)
        .unwrap()
        .unwrap()
        .unwrap()
        .run()
        .unwrap();
}

#[test]
fn longer_of_two_copies_is_used_and_the_other_is_kept() {
    for longer in ["/logs", "/others"] {
        let fixture = LogFixture::new(small());
        drop(open_other_directory(&fixture));
        fixture.append(3, 100);
        let LogFixture { disk, clock, options, directory, log } = fixture;
        let shorter = if longer == "/logs" { "/others" } else { "/logs" };
        drop((log, directory));
        let open = |root: &str| LogDirectory::open(&disk, Path::new(root), CLUSTER, 1, clock.clone()).unwrap();
        for (root, count) in [(longer, 5), (shorter, 4)] {
            let directory = open(root);
            let mut logs = directory.load(&|_| options.clone(), 1).unwrap().logs;
            let id = Uuid::from_bytes([7; 16]);
            let log = logs.pop().unwrap_or_else(|| directory.create_log(partition(), id, options.clone()));
            log.truncate_to(0).unwrap();
            for _ in 0..count {
                log.append(Append::from_client(plain(1, 10, 1), 0)).unwrap();
            }
        }
        let mut loaded: Vec<_> = ["/logs", "/others"]
            .map(|root| Arc::new(open(root)))
            .into_iter()
            .map(|directory| (directory.clone(), directory.load(&|_| options.clone(), 1).unwrap()))
            .collect();
        resolve_duplicates(&mut loaded).unwrap();
        let logs: Vec<_> = loaded.iter().flat_map(|(_, found)| &found.logs).collect();
        assert_eq!(logs.len(), 1);
        assert_eq!((logs[0].log_end_offset(), logs[0].path()), (5, Path::new(longer).join("orders-3")));
        let kept = disk.list(Path::new(shorter)).unwrap();
        assert_eq!(kept.iter().filter(|entry| entry.name.ends_with("-stray")).count(), 1);
    }
}

/// Sets a flag when a thread ends, also after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn moves_are_transparent_to_writers_and_readers() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 20_000, ..small() });
    let source = fixture.directory.as_ref().unwrap();
    let target = open_other_directory(&fixture);
    let log = fixture.log();
    let done = AtomicBool::new(false);
    fixture.append(1, 10);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _guard = SetOnDrop(&done);
            for offset in 1..3000 {
                let info = log.append(Append::from_client(plain(1, 40, 1000), 0)).unwrap();
                assert_eq!(info.base_offset, offset);
                if offset % 50 == 0 {
                    log.sync().unwrap();
                    log.release_files();
                }
            }
        });
        let reader = scope.spawn(|| {
            let mut next = 0;
            while next < 3000 {
                let Some(slice) = log.read(next, 5000, true, Isolation::LogEnd).unwrap().slice else {
                    assert!(!done.load(Ordering::Acquire) || next < log.log_end_offset(), "the writer failed");
                    std::thread::yield_now();
                    continue;
                };
                let bytes = Bytes::from(slice.read().unwrap().to_vec());
                for batch in Batches::new(&bytes) {
                    let batch = batch.unwrap();
                    assert!(batch.base_offset() == next || next == 0);
                    next = batch.next_offset();
                }
            }
        });
        let mut moves = 0;
        while !done.load(Ordering::Acquire) || moves < 4 {
            let (from, to) = if moves % 2 == 0 { (source, &target) } else { (&target, source) };
            run_move(log, from, to, || MoveControl::Continue).unwrap().unwrap().unwrap().run().unwrap();
            moves += 1;
        }
        reader.join().unwrap();
    });
    assert_eq!(log.log_end_offset(), 3000);
    assert!(source.failure().is_none() && target.failure().is_none());
}
