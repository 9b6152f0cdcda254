//! The journal: fsyncs per round, crash recovery, and the events that remove a log from it.

mod copies;
mod leftovers;
mod losses;

use super::*;
use crate::{JournalRound, Truncation, sync_through_journal};

const ROOT: &str = "/logs";
const SEGMENT: &str = "/logs/t-0/00000000000000000000.log";

/// A directory with several logs, all of them in the journal.
struct Node {
    simulated: SimulatedDisk,
    clock: Clock,
    options: Arc<LogOptions>,
    directory: Option<LogDirectory>,
    logs: Vec<Arc<Log>>,
}

impl Node {
    fn new(seed: u64, logs: i32, journal_bytes: u64) -> Node {
        let simulated = SimulatedDisk::new(seed);
        LogDirectory::format(&simulated.disk(), Path::new(ROOT), CLUSTER, 1).unwrap();
        let options = Arc::new(LogOptions { compact: true, min_cleanable_dirty_ratio: 0.0, ..unverified() });
        let mut node = Node { simulated, clock: Clock::manual(1_000_000), options, directory: None, logs: Vec::new() };
        node.start();
        node.directory().enable_journal(journal_bytes);
        let id = Uuid::from_bytes([7; 16]);
        let create = |number| node.directory().create_log(TopicPartition::new("t", number), id, node.options.clone());
        node.logs = (0..logs).map(create).collect();
        node.append(10);
        assert!(
            !sync_through_journal(&node.logs).is_durable.contains(&true),
            "a log needs a direct fsync to join the journal"
        );
        node.logs.iter().for_each(|log| assert_eq!(log.sync().unwrap(), 1));
        node
    }

    fn directory(&self) -> &LogDirectory {
        self.directory.as_ref().unwrap()
    }

    fn try_start(&mut self) -> Option<()> {
        self.logs.clear();
        self.directory = None;
        let directory = LogDirectory::open(&self.simulated.disk(), Path::new(ROOT), CLUSTER, 1, self.clock.clone());
        let directory = directory.ok()?;
        directory.limit_copies(1 << 20);
        let loaded = directory.load(&|_| self.options.clone(), 1).ok()?;
        self.logs = loaded.logs;
        self.directory = Some(directory);
        loaded.failed.is_empty().then_some(())
    }

    fn start(&mut self) {
        self.try_start().expect("all logs are loaded");
    }

    /// Changes a byte of the journal's second frame.
    fn corrupt_journal(&self) {
        let journal = self.simulated.disk().open(Path::new("/logs/vltava-journal-0"), Open::ReadWrite).unwrap();
        journal.write_all_at(&[IoSlice::new(b"?")], 512 + 100).and_then(|()| journal.sync_data()).unwrap();
    }

    fn cut_power(&mut self) {
        self.simulated.restore_power();
        self.start();
    }

    /// Appends one record to each log, always with the same key.
    fn append(&self, bytes: usize) {
        for log in &self.logs {
            let mut builder = BatchBuilder::new(0);
            builder.append(1000, Some(b"key"), Some(&vec![b'x'; bytes]), &[]);
            log.append(Append::from_client(trusted(builder), 0)).unwrap();
        }
    }

    fn round(&self, bytes: usize) -> JournalRound {
        self.append(bytes);
        sync_through_journal(&self.logs)
    }

    fn commit(&self, bytes: usize) {
        assert!(!self.round(bytes).is_durable.contains(&false));
    }

    fn ends(&self) -> Vec<Offset> {
        self.logs.iter().map(|log| log.log_end_offset()).collect()
    }

    fn fsyncs(&self) -> usize {
        self.simulated.trace().iter().filter(|line| line.contains("sync ")).count()
    }

    /// The paths and lengths of the files with "journal" in their names.
    fn journal_files(&self, directory: &str) -> Vec<(PathBuf, u64)> {
        let entries = self.simulated.disk().list(Path::new(directory)).unwrap().into_iter();
        let found = entries.filter(|entry| entry.name.contains("journal"));
        found.map(|entry| (Path::new(directory).join(entry.name), entry.length)).collect()
    }

    /// Durably removes the files that `find -name '*PATTERN*' -delete` would remove.
    fn remove_matching(&self, pattern: &str) {
        let disk = self.simulated.disk();
        for (path, _) in files_below(&disk, Path::new(ROOT)) {
            if path.to_string_lossy().contains(pattern) {
                disk.remove_file(&path).unwrap();
                disk.sync_dir(path.parent().unwrap()).unwrap();
            }
        }
    }

    /// Changes a file durably.
    fn edit(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut content = self.simulated.disk().read(Path::new(path)).unwrap();
        change(&mut content);
        self.simulated.disk().write_durably(Path::new(path), &content).unwrap();
    }

    /// The base offsets of the journaled batches that startup could not replay and saved in stray directories instead.
    fn unreplayed_offsets(&self) -> Vec<Offset> {
        let mut offsets = Vec::new();
        for stray in self.directory().strays().unwrap().iter().filter(|it| it.truncation == Some(Truncation::Unapplied))
        {
            for (path, content) in files_below(&self.simulated.disk(), &stray.path) {
                if path.extension().is_some_and(|it| it == "log") {
                    offsets.extend(Batches::new(&content).map(|batch| batch.unwrap().base_offset()));
                }
            }
        }
        offsets
    }

    fn journal_bytes(&self) -> u64 {
        self.journal_files(ROOT).iter().map(|(_, length)| length).sum()
    }
}

/// The path and the content of each file in a directory and its subdirectories.
fn files_below(disk: &Disk, directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in disk.list(directory).unwrap() {
        let path = directory.join(&entry.name);
        if entry.is_dir {
            files.extend(files_below(disk, &path));
        } else {
            files.push((path.clone(), disk.read(&path).unwrap()));
        }
    }
    files
}

#[test]
fn one_fsync_makes_all_logs_survive_a_power_cut() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 40, 1 << 20);
        node.commit(100);
        let before = node.fsyncs();
        node.commit(700);
        assert_eq!(node.fsyncs(), before + 1);
        assert!(node.logs.iter().all(|log| (log.synced_offset(), log.flushed_offset()) == (3, 1)));
        node.cut_power();
        assert_eq!(node.ends(), [3; 40], "seed {seed}");
        assert_eq!((node.journal_files(ROOT), node.journal_files("/logs/t-0")), (vec![], vec![]));
        node.cut_power();
        assert_eq!(node.ends(), [3; 40], "seed {seed}: the segments have the records now");
    }
}

#[test]
fn start_after_a_kill_fsyncs_the_segments_before_it_removes_the_journal() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 8, 1 << 20);
        node.directory().record_boot().unwrap();
        node.commit(700);
        node.start();
        node.cut_power();
        assert_eq!(node.ends(), [2; 8], "seed {seed}");
    }
}

#[test]
fn journal_is_replayed_if_the_page_cache_was_lost_without_a_reboot() {
    let mut node = Node::new(1, 1, 1 << 20);
    node.directory().record_boot().unwrap();
    let size = node.logs[0].size();
    node.commit(700);
    let segment = node.simulated.disk().open(Path::new("/logs/t-0/00000000000000000000.log"), Open::ReadWrite);
    segment.unwrap().set_len(size).unwrap();
    node.start();
    assert_eq!(node.ends(), [2]);
}

#[test]
fn offline_readers_can_tell_that_a_log_relies_on_the_journal() {
    let root = tempfile::tempdir().unwrap();
    let disk = Disk::os();
    let clock = Clock::manual(1_000_000);
    LogDirectory::format(&disk, root.path(), CLUSTER, 1).unwrap();
    let directory = LogDirectory::open(&disk, root.path(), CLUSTER, 1, clock).unwrap();
    directory.enable_journal(1 << 20);
    let logs = [directory.create_log(partition(), Uuid::from_bytes([7; 16]), Arc::default())];
    for is_journaled in [false, true] {
        logs[0].append(Append::from_client(plain(1, 10, 1000), 0)).unwrap();
        assert_eq!(sync_through_journal(&logs).is_durable, [is_journaled]);
        logs[0].sync().unwrap();
        assert_eq!(crate::inspect::relies_on_journal(&disk, &logs[0].path()), is_journaled);
    }
    directory.close(&logs, EPOCH, 1).unwrap();
    assert!(!crate::inspect::relies_on_journal(&disk, &logs[0].path()));
}

#[test]
fn large_batches_and_new_segments_need_a_direct_fsync() {
    let node = Node::new(1, 2, 1 << 22);
    assert_eq!(node.round(200_000).is_durable, [false, false]);
    assert!(node.journal_bytes() == 0 && node.logs[0].bypasses_journal());
    node.logs.iter().for_each(|log| assert_eq!(log.sync().unwrap(), 2));
    assert!(!node.logs[0].bypasses_journal());
    node.logs[0].roll().unwrap();
    assert_eq!(node.round(10).is_durable, [false, true]);
}

#[test]
fn only_large_writes_need_a_direct_fsync_once_a_round_has_filled_a_frame() {
    let mut node = Node::new(1, 72, 1 << 26);
    let (small, large) = node.logs.split_last().unwrap();
    for log in large {
        log.append(Append::from_client(plain(1, 120_000, 1000), 0)).unwrap();
    }
    small.append(Append::from_client(plain(1, 10, 1000), 0)).unwrap();

    // 69 of the large batches fit into 8 MiB.
    let round = sync_through_journal(&node.logs);
    let left_out: Vec<usize> = (0..72).filter(|index| !round.is_durable[*index]).collect();
    assert_eq!(left_out, [69, 70]);

    left_out.iter().for_each(|index| assert_eq!(node.logs[*index].sync().unwrap(), 2));
    node.cut_power();
    assert_eq!(node.ends(), [2; 72]);
}

#[test]
fn journal_stays_within_its_limit_and_a_flush_frees_it() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 4, 8192);
        let mut flushes = Vec::new();
        let mut durable = 1;
        loop {
            let round = node.round(300);
            flushes.extend(round.flush);
            if round.is_durable.contains(&false) {
                break;
            }
            durable += 1;
        }
        assert_eq!((durable, flushes.len(), node.journal_bytes()), (5, 1, 8192));
        flushes.remove(0).run().unwrap();
        node.commit(10);
        assert!(node.journal_bytes() <= 8192);
        node.cut_power();
        assert_eq!(node.ends(), [7; 4], "seed {seed}");
    }
}

#[test]
fn checkpoints_shrink_an_unused_journal_and_a_clean_stop_removes_it() {
    let node = Node::new(1, 3, 1 << 20);
    node.commit(100);
    let checkpoint = || {
        node.clock.advance(Duration::from_secs(60));
        node.directory().checkpoint(&node.logs).unwrap();
    };
    (0..4).for_each(|_| checkpoint());
    assert_eq!(node.journal_bytes(), 0);
    let operations = node.simulated.operations();
    checkpoint();
    assert_eq!(node.simulated.operations(), operations, "an idle node writes nothing");
    node.commit(100);
    node.directory().close(&node.logs, EPOCH, 1).unwrap();
    assert_eq!((node.journal_files(ROOT), node.journal_files("/logs/t-0")), (vec![], vec![]));
}

#[test]
fn truncated_records_are_not_replayed_over_their_successors() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 1, 1 << 20);
        node.commit(100);
        node.commit(600);
        node.logs[0].truncate_to(2).unwrap();
        assert!(node.logs[0].synced_offset() <= 2);
        node.append(20);
        node.logs[0].sync().unwrap();
        let size = node.logs[0].size();
        node.cut_power();
        assert_eq!((node.ends(), node.logs[0].size()), (vec![3], size), "seed {seed}");
    }
}

#[test]
fn compacted_segment_is_not_overwritten() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 1, 1 << 20);
        (0..3).for_each(|round| node.commit(100 + round));
        let log = node.logs[0].clone();
        log.roll().unwrap();
        log.advance_high_watermark(4);
        // The cleaner does not fsync first, so only the segment replacement removes the log from the journal.
        let options = CleanerOptions { dedupe_bytes: 4096, load_factor: 0.9, io_bytes: 4096, fsyncs_first: false };
        let cleanable = log.cleanable(None, 1_000_000).unwrap().unwrap();
        log.clean(&cleanable, &options, 1_000_000, &|_| true, &|it| it.run().unwrap()).unwrap().unwrap();
        log.dir.sync_directory().unwrap();
        drop(log);
        node.cut_power();
        assert_eq!(read_all(&node.logs[0], 0, Isolation::LogEnd), [3], "seed {seed}");
    }
}

#[test]
fn withdrawn_entries_are_not_replayed_after_an_interrupted_startup() {
    // The withdrawal and the entries are in different journal files. The loop covers both orders of the two files.
    for rotations in [1, 2] {
        for cut in 0.. {
            let mut node = Node::new(cut, 1, 1 << 20);
            for _ in 0..rotations {
                node.commit(100);
                node.clock.advance(Duration::from_secs(60));
                node.directory().write_checkpoint(&node.logs).unwrap();
            }
            node.logs[0].truncate_to(rotations).unwrap();

            node.simulated.restore_power();
            node.simulated.fail_after(cut, Fault::PowerCut);
            node.try_start();
            let is_interrupted = !node.simulated.is_powered();
            node.simulated.clear_faults();
            node.cut_power();
            assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![rotations], vec![]), "cut {cut}");
            if !is_interrupted {
                break;
            }
        }
    }
}

#[test]
fn entries_are_replayed_across_both_files_in_either_order() {
    for seed in 0..8 {
        let mut node = Node::new(seed, 2, 1 << 20);
        let rotations = 1 + seed as i64 % 2;
        for _ in 0..rotations {
            node.commit(700);
            node.clock.advance(Duration::from_secs(60));
            node.directory().write_checkpoint(&node.logs).unwrap();
        }
        node.commit(700);
        node.cut_power();
        assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![rotations + 2; 2], vec![]), "seed {seed}");
    }
}

#[test]
fn removing_deleted_files_loses_no_records_and_restores_no_truncated_ones() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 3, 1 << 20);
        node.commit(700);
        if seed % 2 == 0 {
            node.remove_matching(".deleted");
        }
        node.commit(700);
        node.logs[2].truncate_to(2).unwrap();
        node.simulated.restore_power();
        node.remove_matching(".deleted");
        node.start();
        assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![3, 3, 2], vec![]), "seed {seed}");
    }
}

#[test]
fn checkpoint_takes_a_log_without_its_marker_out_of_the_journal() {
    let node = Node::new(1, 1, 1 << 20);
    node.commit(100);
    node.remove_matching(".deleted");
    node.directory().checkpoint(&node.logs).unwrap();
    assert_eq!(node.round(100).is_durable, [false]);

    node.logs[0].sync().unwrap();
    node.commit(100);
    assert_eq!(node.journal_files("/logs/t-0").len(), 1, "the log has rejoined the journal");
}

#[test]
fn running_node_detects_a_removed_or_emptied_journal() {
    for seed in 0..6 {
        let mut node = Node::new(seed, 3, 1 << 20);
        node.commit(700);
        let operations = node.simulated.operations();
        node.directory().check_journal().unwrap();
        assert_eq!(node.simulated.operations(), operations, "an intact journal costs no write");

        if seed % 2 == 0 {
            node.remove_matching("vltava-journal-");
        } else {
            let journal = node.simulated.disk().open(Path::new("/logs/vltava-journal-0"), Open::ReadWrite).unwrap();
            journal.set_len(0).and_then(|()| journal.sync_data()).unwrap();
        }
        node.directory().check_journal().unwrap();
        node.commit(700);
        node.cut_power();
        assert_eq!((node.ends(), node.directory().corrupt_journals()), (vec![3; 3], vec![]), "seed {seed}");
    }
}

#[test]
fn journal_that_is_removed_after_a_power_cut_is_reported() {
    let mut node = Node::new(1, 1, 1 << 20);
    node.commit(700);
    assert!(node.simulated.disk().exists(Path::new("/logs/vltava-must-replay-its-journal")));
    node.simulated.restore_power();
    node.remove_matching("vltava-journal-");
    node.start();
    assert_eq!(node.directory().corrupt_journals().len(), 1);
}

#[test]
fn entries_that_do_not_continue_their_segment_are_kept_and_change_nothing() {
    fn other_batch(offset: Offset, bytes: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(offset).leader_epoch(1);
        builder.append(1000, Some(b"key"), Some(&vec![b'y'; bytes]), &[]);
        builder.build().unwrap().to_vec()
    }
    type Change = fn(&mut Vec<u8>);
    let changes: [Change; 4] = [
        // The segment is an older copy, so replaying the entries would leave a hole.
        Vec::clear,
        // Another program has appended a batch of the same size or of a different size.
        |segment| segment.extend(other_batch(1, 100)),
        |segment| segment.extend(other_batch(1, 5)),
        // Another program has replaced the preceding batch.
        |segment| *segment = other_batch(0, 10),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut node = Node::new(1, 1, 1 << 20);
        let size = node.logs[0].size() as usize;
        (0..2).for_each(|_| node.commit(100));
        node.simulated.restore_power();
        node.edit(SEGMENT, |segment| segment.truncate(size));
        node.edit(SEGMENT, change);

        let before = node.simulated.disk().read(Path::new(SEGMENT)).unwrap();
        node.start();
        assert_eq!(node.simulated.disk().read(Path::new(SEGMENT)).unwrap(), before, "change {number}");
        assert_eq!(node.unreplayed_offsets(), [1, 2], "change {number}");
    }
}

#[test]
fn entries_of_a_removed_partition_are_kept_and_those_of_a_deleted_one_are_not() {
    let mut node = Node::new(1, 2, 1 << 20);
    node.commit(100);
    drop(node.logs[1].delete().unwrap());
    node.simulated.disk().remove_dir_all(Path::new("/logs/t-0")).unwrap();
    node.start();
    assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![], vec![1]));
}

#[test]
fn removing_a_deleted_log_also_removes_its_records_from_the_journal() {
    let mut node = Node::new(1, 3, 1 << 20);
    node.commit(100);
    let removals: Vec<_> = node.logs.drain(1..).map(|log| log.delete().unwrap().unwrap()).collect();
    for (number, removal) in removals.into_iter().enumerate() {
        removal.run().unwrap();
        assert_eq!(node.journal_bytes() == 0, number == 0, "one journal drain covers both deleted logs");
        node.commit(100);
    }
    node.cut_power();
    assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![4], vec![]));
}

#[test]
fn journal_of_an_earlier_copy_is_not_replayed_over_a_clean_shutdown() {
    let mut node = Node::new(1, 1, 1 << 20);
    (0..2).for_each(|_| node.commit(100));
    let first_pass = files_below(&node.simulated.disk(), Path::new(ROOT));
    node.logs[0].truncate_to(2).unwrap();
    node.directory().close(&node.logs, EPOCH, 1).unwrap();

    let disk = node.simulated.disk();
    for (path, content) in first_pass.iter().filter(|(path, _)| !disk.exists(path)) {
        disk.write_durably(path, content).unwrap();
    }
    node.start();
    assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![2], vec![2]));
}

/// An earlier build wrote these files. It acknowledged `value-0` to `value-7` in four partitions before a power cut.
/// The segment of `t-0` had three records.
#[test]
fn journal_of_format_version_1_is_replayed_unless_it_would_leave_a_hole() {
    let segment = include_bytes!("data/journal-version-1-segment.bin");
    for length in [segment.len(), 0] {
        let mut node = Node::new(1, 0, 1 << 20);
        let disk = node.simulated.disk();
        disk.create_dir_all(Path::new("/logs/t-0")).unwrap();
        for (path, content) in [
            ("/logs/vltava-journal-0", &include_bytes!("data/journal-version-1.bin")[..]),
            ("/logs/t-0/00000000000000000000.journal-997056d765ba710c.deleted", &[]),
            (SEGMENT, &segment[..length]),
        ] {
            disk.write_durably(Path::new(path), content).unwrap();
        }
        node.start();
        assert_eq!(node.journal_files(ROOT), []);

        if length == 0 {
            assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![0], vec![3, 4, 5, 6, 7]));
            continue;
        }
        assert_eq!(read_all(&node.logs[0], 0, Isolation::LogEnd), Vec::from_iter(0..8));
        let content = disk.read(Path::new(SEGMENT)).unwrap();
        for (number, batch) in Batches::new(&content).map(Result::unwrap).enumerate() {
            assert!(batch.crc_is_valid());
            assert!(String::from_utf8_lossy(batch.body()).contains(&format!("value-{number}")));
        }
    }
}

#[test]
fn corrupt_journal_marks_the_previous_run_as_not_intact() {
    for is_corrupt in [false, true] {
        let mut node = Node::new(1, 1, 1 << 20);
        node.directory().record_run(&crate::Run::new(5, true, Vec::new()), &|| node.logs.clone()).unwrap();
        (0..3).for_each(|_| node.commit(100));
        node.logs[0].sync().unwrap();
        if is_corrupt {
            node.corrupt_journal();
        }
        node.cut_power();
        assert_eq!((node.ends(), node.directory().previous_run().unwrap().is_intact), (vec![4], !is_corrupt));
    }
}

#[test]
fn corrupt_journal_is_kept_and_reported_after_an_interrupted_startup() {
    for cut in 0.. {
        let mut node = Node::new(cut, 1, 1 << 20);
        node.directory().record_run(&crate::Run::new(5, true, Vec::new()), &|| node.logs.clone()).unwrap();
        (0..3).for_each(|_| node.commit(100));
        node.logs[0].sync().unwrap();
        node.corrupt_journal();
        node.simulated.restore_power();
        node.simulated.fail_after(cut, Fault::PowerCut);
        node.try_start();
        let is_interrupted = !node.simulated.is_powered();
        node.simulated.clear_faults();
        node.cut_power();
        assert_eq!(node.directory().corrupt_journals(), [Path::new("/logs/vltava-journal-0.corrupt")], "cut {cut}");
        assert!(!node.directory().previous_run().is_some_and(|run| run.is_intact), "cut {cut}");
        if !is_interrupted {
            break;
        }
    }
}

#[test]
fn only_the_latest_corrupt_journal_is_kept() {
    let mut node = Node::new(1, 1, 1 << 20);
    for _ in 0..3 {
        (0..3).for_each(|_| node.commit(100));
        node.corrupt_journal();
        node.cut_power();
        assert_eq!((node.directory().corrupt_journals().len(), node.journal_files(ROOT).len()), (1, 1));
        node.directory().enable_journal(1 << 20);
        assert_eq!(node.round(10).is_durable, [false]);
        node.logs[0].sync().unwrap();
    }
}

#[test]
fn round_of_a_thousand_logs_takes_at_most_two_fsyncs() {
    // The simulated disk takes quadratic time for many files.
    let logs = if types::test_size::is_short() { 100 } else { 1000 };
    let node = Node::new(1, logs, 64 << 20);
    // The first round also fsyncs the directory, because it creates the file.
    for expected in [2, 1] {
        let before = node.fsyncs();
        node.commit(1000);
        assert_eq!(node.fsyncs() - before, expected);
    }
}

#[test]
fn journaled_records_survive_a_power_cut_at_any_operation_of_a_compaction() {
    for cut in 0.. {
        let mut node = Node::new(cut, 1, 1 << 20);
        (0..3).for_each(|round| node.commit(100 + round));
        let log = node.logs[0].clone();
        log.roll().unwrap();
        log.advance_high_watermark(4);
        let options = CleanerOptions { dedupe_bytes: 4096, load_factor: 0.9, io_bytes: 4096, fsyncs_first: false };
        let cleanable = log.cleanable(None, 1_000_000).unwrap().unwrap();
        node.simulated.fail_after(cut, Fault::PowerCut);
        let _ = log.clean(&cleanable, &options, 1_000_000, &|_| true, &|it| drop(it.run()));
        let is_interrupted = !node.simulated.is_powered();
        node.simulated.clear_faults();
        drop(log);
        node.cut_power();
        let offsets = read_all(&node.logs[0], 0, Isolation::LogEnd);
        assert!(offsets == [0, 1, 2, 3] || offsets == [3], "cut {cut}: {offsets:?}");
        if !is_interrupted {
            assert!(cut > 5, "{cut}");
            break;
        }
    }
}

#[test]
fn full_disk_bypasses_the_journal_and_a_failed_one_takes_the_directory_offline() {
    let node = Node::new(1, 2, 1 << 20);
    node.commit(100);
    node.simulated.fail_next_on("vltava-journal", Fault::Full);
    assert_eq!((node.round(100).is_durable, node.directory().failure()), (vec![false, false], None));
    node.commit(100);
    node.simulated.fail_next_on("vltava-journal", Fault::Io);
    assert_eq!(node.round(100).is_durable, [false, false]);
    assert!(node.directory().failure().is_some_and(|reason| reason.contains("vltava-journal")));
    assert!(node.logs.iter().all(|log| log.sync().is_err() && log.synced_offset() == 4));
}
