//! Files that an operator, a backup tool or Apache Kafka changed while the node was stopped.

use std::io::IoSlice;
use std::path::PathBuf;

use batch::{BatchView, Batches};
use proptest::prelude::*;
use runtime::Open;
use types::{CLUSTER_METADATA, Offset};

use super::*;
use crate::Isolation;

const EPOCH: i64 = 7;
const NOW: i64 = 1_700_000_000_000;

/// The files of a partition directory, sorted by name.
type Backup = Vec<(String, Vec<u8>)>;

/// A log directory with one partition. Each segment holds five batches of one record.
struct Node {
    disk: Disk,
    root: PathBuf,
    partition: TopicPartition,
    running: Option<(LogDirectory, Vec<Arc<Log>>)>,
}

impl Node {
    fn new(topic: &str) -> Node {
        Node::on(Disk::memory(), Path::new("/d"), topic)
    }

    fn on(disk: Disk, root: &Path, topic: &str) -> Node {
        LogDirectory::format(&disk, root, "c", 1).unwrap();
        let mut node = Node { disk, root: root.to_owned(), partition: TopicPartition::new(topic, 0), running: None };
        node.start();
        let (directory, logs) = node.running.as_mut().unwrap();
        logs.push(directory.create_log(node.partition.clone(), Uuid::from_bytes([1; 16]), options()));
        node
    }

    /// A node that was stopped cleanly with `count` records.
    fn stopped_with(count: usize) -> Node {
        let mut node = Node::new("t");
        node.append(count);
        node.stop();
        node
    }

    /// Starts the node. If the node is already running, this simulates a crash and a restart.
    fn start(&mut self) -> LoadedLogs {
        self.running = None;
        let directory = LogDirectory::open(&self.disk, &self.root, "c", 1, Clock::manual(NOW)).unwrap();
        let loaded = directory.load(&|_| options(), 1).unwrap();
        self.running = Some((directory, loaded.logs.clone()));
        loaded
    }

    fn stop(&mut self) {
        let (directory, logs) = self.running.take().unwrap();
        directory.close(&logs, EPOCH, 1).unwrap();
    }

    fn log(&self) -> &Log {
        &self.running.as_ref().unwrap().1[0]
    }

    fn range(&self) -> (Offset, Offset) {
        (self.log().log_start_offset(), self.log().log_end_offset())
    }

    fn append(&self, count: usize) {
        for _ in 0..count {
            let batch = ValidatedBatch::trusted(&batch_at(self.log().log_end_offset())).unwrap();
            self.log().append(Append::from_client(batch, 0)).unwrap();
        }
        self.log().advance_high_watermark(Offset::MAX);
    }

    fn served(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut from = self.log().log_start_offset();
        loop {
            let read = self.log().read(from, 500, true, Isolation::LogEnd).unwrap();
            let Some(slice) = read.slice else { return bytes };
            bytes.extend_from_slice(&slice.read().unwrap());
            from = read.next_offset;
        }
    }

    fn partition_path(&self) -> PathBuf {
        self.root.join(self.partition.to_string())
    }

    fn file(&self, base_offset: Offset, kind: &str) -> PathBuf {
        self.partition_path().join(names::file_name(base_offset, kind))
    }

    fn backup(&self) -> Backup {
        let names = self.disk.list(&self.partition_path()).unwrap().into_iter().map(|entry| entry.name);
        names.map(|name| (name.clone(), self.disk.read(&self.partition_path().join(name)).unwrap())).collect()
    }

    fn restore(&self, backup: &Backup) {
        self.disk.remove_dir_all(&self.partition_path()).unwrap();
        self.disk.create_dir_all(&self.partition_path()).unwrap();
        for (name, content) in backup {
            self.disk.write_replacing(&self.partition_path().join(name), content).unwrap();
        }
    }

    fn remove(&self, selects: impl Fn(&str) -> bool) {
        for (name, _) in self.backup().iter().filter(|(name, _)| selects(name)) {
            self.disk.remove_file(&self.partition_path().join(name)).unwrap();
        }
    }

    fn remove_segment(&self, base_offset: Offset) {
        self.remove(|name| name.starts_with(&format!("{base_offset:020}.")));
    }

    fn edit(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut content = self.disk.read(path).unwrap();
        change(&mut content);
        self.disk.write_replacing(path, &content).unwrap();
    }

    /// Base offset and content of each segment file.
    fn segments(&self) -> Vec<(Offset, Vec<u8>)> {
        let segment = |(name, content): (String, _)| Some((name.strip_suffix(".log")?.parse().unwrap(), content));
        self.backup().into_iter().filter_map(segment).collect()
    }

    /// Removes the gap markers, as Kafka does when it opens the log and as an operator does to accept the gaps.
    fn accept_gaps(&self) {
        self.remove(crate::log::is_gap_marker);
    }

    /// Makes the directory look as if Kafka had used it last.
    fn remove_logs_checkpoint(&self) {
        self.disk.remove_file(&self.root.join(names::LOGS)).unwrap();
    }
}

fn options() -> Arc<LogOptions> {
    let segment_bytes = 5 * batch_at(0).len() as u32;
    Arc::new(LogOptions { segment_bytes, index_interval_bytes: 200, retention_ms: 60_000, ..LogOptions::default() })
}

/// The record at an offset has timestamp `NOW + offset`.
fn batch_at(offset: Offset) -> bytes::Bytes {
    let mut builder = BatchBuilder::new(offset).leader_epoch(0);
    builder.append(NOW + offset, None, Some(&[offset as u8; 100]), &[]);
    builder.build().unwrap()
}

fn batches(offsets: std::ops::Range<Offset>) -> Vec<u8> {
    offsets.flat_map(batch_at).collect()
}

#[test]
fn missing_partition_is_reported_and_makes_the_shutdown_unclean() {
    for written_by_kafka in [false, true] {
        let mut node = Node::stopped_with(3);
        node.disk.remove_dir_all(&node.partition_path()).unwrap();
        if written_by_kafka {
            node.remove_logs_checkpoint();
        }
        let loaded = node.start();
        assert_eq!((loaded.missing, loaded.clean_broker_epoch), (vec![node.partition.clone()], None));
        assert!(loaded.logs.is_empty());
        node.stop();
        let loaded = node.start();
        assert_eq!((loaded.missing, loaded.clean_broker_epoch), (vec![], Some(EPOCH)), "it is reported once");
    }
}

#[test]
fn partition_that_was_never_written_or_was_deleted_is_not_missing() {
    for is_deleted in [false, true] {
        let mut node = Node::new("t");
        if is_deleted {
            node.append(3);
            node.log().delete().unwrap().unwrap().run().unwrap();
        }
        node.stop();
        let loaded = node.start();
        assert_eq!((loaded.missing, loaded.clean_broker_epoch), (vec![], Some(EPOCH)));
    }
}

#[test]
fn shortened_partition_makes_the_shutdown_unclean() {
    for (segment, written_by_kafka, end) in [(10, false, 10), (10, true, 10), (5, false, 13)] {
        let mut node = Node::stopped_with(13);
        node.remove_segment(segment);
        if written_by_kafka {
            node.remove_logs_checkpoint();
        }
        let loaded = node.start();
        assert_eq!((loaded.shortened, loaded.clean_broker_epoch), (vec![node.partition.clone()], None));
        assert_eq!(node.range(), (0, end));
        let appended = ValidatedBatch::trusted(&batch_at(end)).unwrap();
        node.log().append(Append::from_client(appended, 0)).unwrap();
        node.start();
        assert_eq!(node.log().high_watermark(), end, "the new record is not committed");
    }
}

#[test]
fn corrupt_partition_makes_the_shutdown_unclean_and_is_not_truncated() {
    for appended in [Vec::new(), batches(13..14)] {
        let mut node = Node::stopped_with(13);
        node.edit(&node.file(10, names::LOG), |content| {
            content[2 * batch_at(0).len() + 100] ^= 1;
            content.extend(appended);
        });
        let before = node.segments();
        for _ in 0..2 {
            let loaded = node.start();
            assert_eq!((loaded.failed.len(), loaded.clean_broker_epoch), (1, None));
            assert_eq!(node.segments(), before);
            node.stop();
        }
    }
}

/// A broker that stops before it has registered closes its logs with the broker epoch that it loaded at startup.
#[test]
fn clean_epoch_survives_a_start_that_writes_only_to_the_metadata_log() {
    for written_by_kafka in [false, true] {
        let mut node = Node::stopped_with(13);
        if written_by_kafka {
            node.remove_logs_checkpoint();
        }
        for round in 0..3 {
            let loaded = node.start();
            assert_eq!(loaded.clean_broker_epoch, Some(EPOCH), "round {round}");
            let (directory, mut logs) = node.running.take().unwrap();
            let topic = logs.last().unwrap();
            assert_eq!((topic.log_end_offset(), topic.high_watermark(), topic.recovery_point()), (13, 13, 13));
            if round == 0 {
                let name = TopicPartition::new(CLUSTER_METADATA, 0);
                logs.insert(0, directory.create_log(name, Uuid::METADATA_TOPIC, options()));
            }
            logs[0].append_metadata(&batch_at(round), 0).unwrap();
            directory.close(&logs, loaded.clean_broker_epoch.unwrap(), 1).unwrap();
        }
    }
}

#[test]
fn log_ends_where_a_restored_copy_ends() {
    let mut node = Node::stopped_with(17);
    let shorter = node.backup();
    node.start();
    node.append(3);
    node.stop();
    let longer = node.backup();
    for (backup, end, epoch) in [(&shorter, 17, None), (&longer, 20, Some(EPOCH))] {
        node.restore(backup);
        assert_eq!(node.start().clean_broker_epoch, epoch);
        node.append(1);
        assert_eq!(node.served(), batches(0..end + 1));
        node.stop();
    }
}

#[test]
fn replaced_segment_of_the_same_size_is_detected() {
    let mut node = Node::stopped_with(3);
    node.edit(&node.file(0, names::LOG), |content| *content = [batches(0..2), batches(8..9)].concat());
    assert_eq!(node.start().failed.len(), 1, "the log has recorded no gap");
    node.accept_gaps();
    node.start();
    assert_eq!(node.range(), (0, 9));
}

#[test]
fn file_modified_in_place_is_detected_on_a_real_disk() {
    let root = tempfile::tempdir().unwrap();
    let mut node = Node::on(Disk::os(), root.path(), "t");
    node.append(3);
    node.stop();
    let stamps = || node.disk.list_with_stamps(&node.partition_path()).unwrap();
    let before = stamps();
    let file = node.disk.open(&node.file(0, names::LOG), Open::ReadWrite).unwrap();
    // Modification times have the resolution of a kernel tick, so write until the time changes.
    while stamps() == before {
        file.write_all_at(&[IoSlice::new(&batch_at(8))], batches(0..2).len() as u64).unwrap();
    }
    assert_eq!(node.start().failed.len(), 1, "the log has recorded no gap");
}

#[test]
fn log_starts_at_the_first_remaining_segment() {
    let mut node = Node::stopped_with(20);
    node.remove_segment(0);
    node.remove_segment(5);
    assert_eq!(node.start().clean_broker_epoch, Some(EPOCH));
    assert!(node.log().retain(NOW).unwrap().is_none());
    assert_eq!(node.served(), batches(10..20));
}

#[test]
fn restored_segments_are_served_although_retention_had_deleted_them() {
    let mut node = Node::stopped_with(7);
    let backup = node.backup();
    node.start();
    node.append(5);
    node.log().retain(NOW + 100_000).unwrap().unwrap().run().unwrap();
    assert_eq!(node.range(), (12, 12));
    node.stop();
    node.restore(&backup);
    for _ in 0..2 {
        node.start();
        assert_eq!(node.served(), batches(0..7));
    }
}

#[test]
fn edited_log_start_checkpoint_takes_effect() {
    let mut node = Node::stopped_with(7);
    node.edit(&node.root.join(names::LOG_STARTS), |content| *content = b"0\n1\nt 0 4\n".to_vec());
    node.start();
    assert_eq!(node.range(), (4, 7));
}

/// Kafka's KRaft controller leaves the clean-shutdown marker in place.
#[test]
fn records_that_kafka_appended_to_the_metadata_log_are_kept() {
    let mut node = Node::new(CLUSTER_METADATA);
    node.append(3);
    node.stop();
    node.edit(&node.file(0, names::LOG), |content| content.extend(batches(3..5)));
    node.disk.write_replacing(&node.file(5, names::LOG), &batches(5..8)[..400]).unwrap();
    node.start();
    node.append(1);
    assert_eq!(node.served(), batches(0..8));
}

#[test]
fn kafkas_empty_checkpoint_files_have_no_entries() {
    let mut node = Node::stopped_with(7);
    node.remove_logs_checkpoint();
    for name in [names::RECOVERY_POINTS, names::LOG_STARTS, names::HIGH_WATERMARKS, names::CLEANED_TO] {
        node.disk.write_replacing(&node.root.join(name), b"").unwrap();
    }
    node.edit(&node.partition_path().join(names::EPOCHS), Vec::clear);
    assert_eq!(node.start().clean_broker_epoch, Some(EPOCH));
    assert_eq!((node.range(), node.log().latest_epoch()), ((0, 7), Some(0)));
}

#[test]
fn invalid_time_index_is_rebuilt_and_retention_keeps_recent_records() {
    type Change = fn(&mut Vec<u8>);
    let changes: [Change; 5] = [
        |content| content.extend([0; 1200]),
        |content| content.extend([0; 7]),
        |content| content.fill(0),
        |content| *content = vec![0; 12],
        Vec::clear,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        for written_by_kafka in [false, true] {
            let mut node = Node::stopped_with(13);
            let before = node.backup();
            [0, 5, 10].iter().for_each(|&segment| node.edit(&node.file(segment, names::TIME_INDEX), change));
            if written_by_kafka {
                node.remove_logs_checkpoint();
            }
            node.start();
            assert!(node.log().retain(NOW + 1000).unwrap().is_none(), "change {number}");
            assert_eq!(node.backup(), before, "change {number}");
        }
    }
}

/// A change to the partition of a stopped node.
#[derive(Clone, Debug)]
enum Change {
    /// Restores one of the earlier backups. Some were taken while the node ran.
    Restore(prop::sample::Index),
    RemoveSegment(prop::sample::Index),
    RemoveAll(&'static str),
    PadAll(&'static str),
    /// Removes bytes from the end of the last segment.
    Shorten(usize),
    PadLastSegment(usize),
    /// Appends batches as Kafka would, in a new segment or in the last one.
    Append(Offset, bool),
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => any::<prop::sample::Index>().prop_map(Change::Restore),
        2 => any::<prop::sample::Index>().prop_map(Change::RemoveSegment),
        1 => prop::sample::select(&[".index", ".timeindex", ".snapshot", names::EPOCHS]).prop_map(Change::RemoveAll),
        1 => prop::sample::select(&[".index", ".timeindex"]).prop_map(Change::PadAll),
        1 => (1..400usize).prop_map(Change::Shorten),
        1 => (1..5000usize).prop_map(Change::PadLastSegment),
        1 => (1..4i64, any::<bool>()).prop_map(|(count, rolls)| Change::Append(count, rolls)),
    ]
}

/// The intact batches of the segment files, read without the code under test.
fn batches_on_disk(node: &Node) -> Vec<(Offset, Vec<u8>)> {
    let mut found = Vec::new();
    for (_, content) in node.segments() {
        let intact = Batches::new(&content).map_while(Result::ok).take_while(BatchView::crc_is_valid);
        found.extend(intact.map(|batch| (batch.base_offset(), batch.bytes().to_vec())));
    }
    found
}

fn end_offset_on_disk(node: &Node) -> Offset {
    let last_segment = node.segments().last().map_or(0, |(base_offset, _)| *base_offset);
    batches_on_disk(node).last().map_or(0, |(offset, _)| offset + 1).max(last_segment)
}

fn apply(node: &Node, change: &Change, backups: &[Backup]) {
    let segments = node.segments();
    let last = node.file(segments[segments.len() - 1].0, names::LOG);
    match *change {
        Change::Restore(index) => node.restore(index.get(backups)),
        Change::RemoveSegment(index) if segments.len() > 1 => {
            node.remove_segment(index.get(&segments).0);
            node.accept_gaps();
        }
        Change::RemoveSegment(_) => {}
        Change::RemoveAll(suffix) => node.remove(|name| name.ends_with(suffix)),
        Change::PadAll(suffix) => {
            for (name, _) in node.backup().iter().filter(|(name, _)| name.ends_with(suffix)) {
                node.edit(&node.partition_path().join(name), |content| content.extend([0; 1200]));
            }
        }
        Change::Shorten(bytes) => node.edit(&last, |content| content.truncate(content.len().saturating_sub(bytes))),
        Change::PadLastSegment(bytes) => node.edit(&last, |content| content.extend(vec![0; bytes])),
        Change::Append(count, rolls) => {
            let end = end_offset_on_disk(node);
            let size = batch_at(0).len();
            let keep_intact = |content: &mut Vec<u8>| {
                let intact = Batches::new(content).map_while(Result::ok).take_while(BatchView::crc_is_valid).count();
                content.truncate(intact * size);
            };
            node.edit(&last, keep_intact);
            if rolls {
                node.disk.write_replacing(&node.file(end, names::LOG), &batches(end..end + count)).unwrap();
            } else {
                node.edit(&last, |content| content.extend(batches(end..end + count)));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn loaded_log_matches_its_files(runs in prop::collection::vec((1..9usize, prop::collection::vec(change(), 0..3)), 1..6)) {
        let mut node = Node::new("t");
        let mut backups = Vec::new();
        for (count, changes) in runs {
            node.append(count);
            backups.push(node.backup());
            node.stop();
            backups.push(node.backup());
            let before = batches_on_disk(&node);
            let end_before = end_offset_on_disk(&node);
            changes.iter().for_each(|change| apply(&node, change, &backups));
            let expected = batches_on_disk(&node);
            let range = (node.segments()[0].0, end_offset_on_disk(&node));

            let loaded = node.start();
            prop_assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
            prop_assert_eq!(node.range(), range);
            prop_assert_eq!(node.served(), expected.iter().flat_map(|(_, batch)| batch.clone()).collect::<Vec<_>>());
            for (offset, _) in &expected {
                let found = node.log().offset_for_timestamp(NOW + offset, u64::MAX).unwrap();
                prop_assert_eq!(found.map(|found| found.offset), Some(*offset));
            }
            if range.1 < end_before || before.iter().any(|batch| batch.0 >= range.0 && !expected.contains(batch)) {
                prop_assert_eq!(loaded.clean_broker_epoch, None);
            } else if changes.is_empty() {
                prop_assert_eq!(loaded.clean_broker_epoch, Some(EPOCH));
            }

            let served = [node.served(), batches(range.1..range.1 + 1)].concat();
            node.append(1);
            prop_assert!(node.start().failed.is_empty());
            prop_assert_eq!(node.served(), served);
        }
    }
}

#[test]
fn copy_of_an_unwritten_partition_in_another_directory_is_used() {
    let mut unwritten = Node::new("t");
    unwritten.stop();
    let mut copy = Node::on(unwritten.disk.clone(), Path::new("/e"), "t");
    copy.append(3);
    copy.stop();
    let mut found = [unwritten, copy].map(|mut node| {
        let loaded = node.start();
        (Arc::new(node.running.take().unwrap().0), loaded)
    });
    resolve_duplicates(&mut found).unwrap();
    assert_eq!(found.map(|(directory, loaded)| (directory.failure(), loaded.logs.len())), [(None, 0), (None, 1)]);
}
