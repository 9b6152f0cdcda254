//! Tests of a directory's identity and its checkpoint files.

mod changed_files;
mod free_space;
mod run;

use std::path::Path;
use std::sync::Arc;

use batch::{BatchBuilder, ValidatedBatch};
use runtime::{Clock, Disk};
use types::{TopicPartition, Uuid};

use super::*;
use crate::Append;
use crate::error::StorageError;

fn formatted() -> Disk {
    let disk = Disk::memory();
    LogDirectory::format(&disk, Path::new("/d"), "c", 1).unwrap();
    disk
}

fn open(disk: &Disk, cluster: &str, node: i32) -> Result<LogDirectory, DirectoryError> {
    LogDirectory::open(disk, Path::new("/d"), cluster, node, Clock::manual(0))
}

fn append(log: &Log, count: usize) {
    let mut builder = BatchBuilder::new(0);
    for _ in 0..count {
        builder.append(1, None, Some(b"v"), &[]);
    }
    let batch = ValidatedBatch::trusted(&builder.build().unwrap()).unwrap();
    log.append(Append::from_client(batch, 0)).unwrap();
}

#[test]
fn cleaner_checkpoint_writes_are_batched_and_never_ahead_of_the_logs() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    let stored = || directory.read_offsets(names::CLEANED_TO).unwrap();
    let create =
        |number| directory.create_log(TopicPartition::new("t", number), Uuid::from_bytes([1; 16]), Arc::default());
    let logs: Vec<Arc<Log>> = (0..100).map(create).collect();
    for log in &logs {
        directory.raise_cleaned_to(log, 5).unwrap();
    }
    directory.write_cleaned_offsets().unwrap();
    assert_eq!(stored(), directory.cleaned_to().unwrap());

    let name = logs[0].partition();
    directory.raise_cleaned_to(&logs[0], 9).unwrap();
    assert_eq!((directory.cleaned_offset(name).unwrap(), stored()[name]), (Some(9), 5));

    // The log is empty, as after a truncation.
    directory.lower_recovery_points(&logs[..1]).unwrap();
    assert_eq!((directory.cleaned_offset(name).unwrap(), stored()[name]), (Some(0), 0));
}

#[test]
fn open_errors_name_cause_and_remedy() {
    let disk = formatted();
    let path = Path::new("/d");
    let message = |result: Result<LogDirectory, DirectoryError>| result.err().unwrap().to_string();
    let first_open = open(&disk, "c", 1).unwrap();
    assert!(message(open(&disk, "c", 1)).contains("another process"));
    drop(first_open);
    assert!(message(open(&disk, "other", 1)).contains("belongs to cluster c, not to other"));
    assert!(message(open(&disk, "c", 2)).contains("belongs to node 1, not to 2"));
    let again = LogDirectory::format(&disk, path, "c", 1).unwrap_err();
    assert!(again.to_string().contains("already formatted"));
    disk.write_durably(&path.join("meta.properties"), b"version=9").unwrap();
    assert!(message(open(&disk, "c", 1)).contains("version"));
    disk.remove_file(&path.join("meta.properties")).unwrap();
    assert!(message(open(&disk, "c", 1)).contains("format it first"));
    let missing = LogDirectory::open(&disk, Path::new("/nowhere"), "c", 1, Clock::manual(0)).err().unwrap();
    assert!(missing.to_string().contains("check that the directory exists"));
}

#[test]
fn directory_without_an_id_gets_a_persistent_one() {
    let disk = formatted();
    disk.write_durably(Path::new("/d/meta.properties"), b"version=1\ncluster.id=c\nnode.id=1\n").unwrap();
    let id = open(&disk, "c", 1).unwrap().id();
    assert!(!id.is_reserved());
    assert_eq!(open(&disk, "c", 1).unwrap().id(), id);
}

#[test]
fn checkpoint_files_use_kafkas_format_and_are_written_only_on_change() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let logs: Vec<_> = ["b", "a", "unused"]
        .iter()
        .map(|topic| directory.create_log(TopicPartition::new(*topic, 0), Uuid::ZERO, Arc::default()))
        .collect();
    append(&logs[0], 3);
    append(&logs[1], 5);
    logs[0].advance_high_watermark(2);
    logs[0].delete_records_before(1).unwrap();
    directory.checkpoint(&logs).unwrap();
    directory.write_high_watermarks(&logs).unwrap();
    let read = |name: &str| String::from_utf8(disk.read(&Path::new("/d").join(name)).unwrap()).unwrap();
    assert_eq!(read("recovery-point-offset-checkpoint"), "0\n2\na 0 5\nb 0 3\n");
    assert_eq!(read("log-start-offset-checkpoint"), "0\n1\nb 0 1\n");
    assert_eq!(read("replication-offset-checkpoint"), "0\n1\nb 0 2\n");
    disk.remove_file(Path::new("/d/recovery-point-offset-checkpoint")).unwrap();
    directory.checkpoint(&logs).unwrap();
    assert!(!disk.exists(Path::new("/d/recovery-point-offset-checkpoint")), "the same content is not written again");
}

/// A checkpoint fsyncs all logs, which takes time, so its list of logs can be outdated.
#[test]
fn concurrent_checkpoint_does_not_pass_offsets_of_a_deleted_log_to_its_successor() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let name = TopicPartition::new("t", 0);
    let deleted = [directory.create_log(name.clone(), Uuid::from_bytes([1; 16]), Arc::default())];
    append(&deleted[0], 9);
    deleted[0].advance_high_watermark(9);
    deleted[0].delete_records_before(9).unwrap();
    directory.write_log_starts(&deleted).unwrap();
    deleted[0].delete().unwrap().unwrap().run().unwrap();
    directory.remove_checkpoints(std::slice::from_ref(&name)).unwrap();
    directory.checkpoint(&deleted).unwrap();
    append(&directory.create_log(name, Uuid::from_bytes([2; 16]), Arc::default()), 3);
    drop((deleted, directory));

    let loaded = open(&disk, "c", 1).unwrap().load(&|_| Arc::default(), 1).unwrap();
    assert_eq!((loaded.logs[0].log_start_offset(), loaded.logs[0].log_end_offset()), (0, 3));
}

#[test]
fn concurrent_checkpoint_keeps_the_start_offset_of_a_newer_log() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let new = |topic: &str| directory.create_log(TopicPartition::new(topic, 0), Uuid::ZERO, Arc::default());
    let logs = [new("early"), new("late")];
    logs.iter().for_each(|log| append(log, 5));
    logs[1].advance_high_watermark(5);
    logs[1].delete_records_before(4).unwrap();
    directory.write_log_starts(&logs).unwrap();
    directory.checkpoint(&logs[..1]).unwrap();
    drop((logs, directory));

    let loaded = open(&disk, "c", 1).unwrap().load(&|_| Arc::default(), 1).unwrap();
    assert_eq!(loaded.logs.iter().map(|log| log.log_start_offset()).collect::<Vec<_>>(), [0, 4]);
}

#[test]
fn high_watermarks_survive_clean_and_unclean_restarts() {
    let disk = formatted();
    for clean in [true, false] {
        let directory = open(&disk, "c", 1).unwrap();
        let mut logs = directory.load(&|_| Arc::default(), 1).unwrap().logs;
        if logs.is_empty() {
            logs.push(directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::default()));
        }
        append(&logs[0], 4);
        logs[0].advance_high_watermark(3);
        directory.write_high_watermarks(&logs).unwrap();
        if clean {
            directory.close(&logs, 7, 1).unwrap();
        }
    }
    let directory = open(&disk, "c", 1).unwrap();
    let loaded = directory.load(&|_| Arc::default(), 2).unwrap();
    assert_eq!(loaded.clean_broker_epoch, None);
    assert_eq!((loaded.logs[0].high_watermark(), loaded.logs[0].log_end_offset()), (3, 8));
}

#[test]
fn load_removes_the_clean_shutdown_marker() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.close(&[], 11, 1).unwrap();
    drop(directory);
    let directory = open(&disk, "c", 1).unwrap();
    assert_eq!(directory.load(&|_| Arc::default(), 1).unwrap().clean_broker_epoch, Some(11));
    drop(directory);
    let directory = open(&disk, "c", 1).unwrap();
    assert_eq!(directory.load(&|_| Arc::default(), 1).unwrap().clean_broker_epoch, None);
}

#[test]
fn many_logs_are_recovered_on_several_threads() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    for partition in 0..20 {
        let log = directory.create_log(TopicPartition::new("t", partition), Uuid::ZERO, Arc::default());
        append(&log, partition as usize + 1);
    }
    drop(directory);
    let directory = open(&disk, "c", 1).unwrap();
    let loaded = directory.load(&|_| Arc::default(), 4).unwrap();
    let ends: Vec<_> = loaded.logs.iter().map(|log| (log.partition().partition, log.log_end_offset())).collect();
    assert_eq!(ends, (0..20).map(|n| (n, i64::from(n) + 1)).collect::<Vec<_>>());
}

#[test]
fn new_logs_go_to_the_directory_with_the_fewest_logs() {
    let disk = Disk::memory();
    let open = |path: &str| {
        LogDirectory::format(&disk, Path::new(path), "c", 1).unwrap();
        Arc::new(LogDirectory::open(&disk, Path::new(path), "c", 1, Clock::manual(0)).unwrap())
    };
    let directories = LogDirectories::new(vec![open("/a"), open("/b")]).unwrap();
    let mut logs = Vec::new();
    for partition in 0..5 {
        let directory = directories.choose(&|_| (false, 0)).unwrap();
        logs.push(directory.create_log(TopicPartition::new("t", partition), Uuid::ZERO, Arc::default()));
    }
    assert_eq!(directories.all().iter().map(|directory| directory.log_count()).collect::<Vec<_>>(), [3, 2]);
    let failure = StorageError::io("sync", Path::new("/b/x"), io::Error::other("broken"));
    directories.all()[1].fail(&failure);
    assert_eq!(directories.choose(&|_| (false, 0)).unwrap().path(), Path::new("/a"));
    let copy = vec![directories.all()[0].clone(), directories.all()[0].clone()];
    assert!(LogDirectories::new(copy).unwrap_err().to_string().contains("copy of the other"));
}

#[test]
fn offline_directory_rejects_writes_and_reports_the_first_failure() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::default());
    append(&log, 2);
    let failure = StorageError::io("sync", Path::new("/d/x"), io::Error::other("first"));
    directory.fail(&failure);
    directory.fail(&StorageError::io("sync", Path::new("/d/x"), io::Error::other("second")));
    assert!(directory.failure().unwrap().contains("first"));
    let mut builder = BatchBuilder::new(0);
    builder.append(1, None, None, &[]);
    let batch = ValidatedBatch::trusted(&builder.build().unwrap()).unwrap();
    let rejected = log.append(Append::from_client(batch, 0)).unwrap_err();
    assert_eq!(rejected.code(), types::ErrorCode::KafkaStorageError);
    assert!(log.sync().is_err());
    assert!(log.read(0, 1000, true, crate::Isolation::LogEnd).unwrap().slice.is_some(), "reads continue");
    assert!(directory.close(&[log], 1, 1).is_err());
    assert!(!disk.exists(Path::new("/d/.kafka_cleanshutdown")));
}

#[test]
fn load_error_names_the_unreadable_checkpoint_file() {
    let disk = formatted();
    disk.write_durably(Path::new("/d/recovery-point-offset-checkpoint"), b"garbage").unwrap();
    let error = open(&disk, "c", 1).unwrap().load(&|_| Arc::default(), 1).unwrap_err();
    assert!(error.to_string().contains("recovery-point-offset-checkpoint"));
}

#[test]
fn failure_of_one_directory_does_not_affect_loading_the_others() {
    let disk = Disk::memory();
    let open = |path: &str| Arc::new(LogDirectory::open(&disk, Path::new(path), "c", 1, Clock::manual(0)).unwrap());
    for (path, count) in [("/a", 1), ("/b", 2), ("/c", 3)] {
        LogDirectory::format(&disk, Path::new(path), "c", 1).unwrap();
        let directory = open(path);
        for partition in 0..count {
            append(&directory.create_log(TopicPartition::new("t", partition), Uuid::ZERO, Arc::default()), 1);
        }
    }
    disk.write_durably(Path::new("/b/recovery-point-offset-checkpoint"), b"garbage").unwrap();
    let directories = [open("/a"), open("/b"), open("/c")];
    let loaded = load_all(&directories, &|_| Arc::default(), 2);
    let counts = loaded.iter().map(|loaded| loaded.as_ref().map(|loaded| loaded.logs.len()).ok());
    assert_eq!(counts.collect::<Vec<_>>(), [Some(1), None, Some(3)]);
    assert!(loaded[1].as_ref().is_err_and(DirectoryError::is_failure));
}

#[test]
fn unreadable_directory_is_listed_as_offline_without_an_id() {
    let disk = formatted();
    disk.write_durably(Path::new("/d/meta.properties"), b"garbage").unwrap();
    let reason = open(&disk, "c", 1).unwrap_err();
    assert!(reason.is_failure());
    let offline = || Arc::new(LogDirectory::offline(&disk, Path::new("/d"), Clock::manual(0), &reason));
    let directories = LogDirectories::new(vec![offline(), offline()]).unwrap();
    assert!(directories.all()[0].failure().unwrap().contains("/d/meta.properties"));
    assert!(directories.choose(&|_| (false, 0)).is_none() && directories.by_id(Uuid::DIRECTORY_LOST).is_none());
    LogDirectory::format(&disk, Path::new("/e"), "c", 1).unwrap();
    let missing = LogDirectory::open(&disk, Path::new("/f"), "c", 1, Clock::manual(0)).unwrap_err();
    assert!(missing.is_failure(), "a missing directory counts as a disk failure");
    disk.remove_file(Path::new("/e/meta.properties")).unwrap();
    let unformatted = LogDirectory::open(&disk, Path::new("/e"), "c", 1, Clock::manual(0)).unwrap_err();
    assert!(!unformatted.is_failure(), "the operator must format it, or correct the configuration");
}

#[test]
fn logs_that_were_moved_by_hand_after_a_clean_stop_are_found() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let new = |topic: &str| directory.create_log(TopicPartition::new(topic, 0), Uuid::ZERO, Arc::default());
    let logs = [new("stays"), new("taken"), new("unused")];
    logs.iter().take(2).for_each(|log| append(log, 3));
    directory.close(&logs, 7, 1).unwrap();
    drop((logs, directory));
    disk.rename(Path::new("/d/taken-0"), Path::new("/d/put-0")).unwrap();

    let loaded = open(&disk, "c", 1).unwrap().load(&|_| Arc::default(), 1).unwrap();
    let ends: Vec<_> = loaded.logs.iter().map(|log| (&*log.partition().topic, log.log_end_offset())).collect();
    assert_eq!(ends, [("put", 3), ("stays", 3), ("unused", 0)]);
}

#[test]
fn corrupt_log_stays_failed_after_a_clean_shutdown_until_it_is_removed() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let logs =
        ["bad", "good"].map(|topic| directory.create_log(TopicPartition::new(topic, 0), Uuid::ZERO, Arc::default()));
    logs.iter().for_each(|log| append(log, 3));
    for log in &logs {
        log.sync().unwrap();
    }
    directory.checkpoint(&logs).unwrap();
    drop((logs, directory));
    let file = Path::new("/d/bad-0/00000000000000000000.log");
    disk.write_durably(file, &disk.read(file).unwrap()[..20]).unwrap();

    for _ in 0..2 {
        let directory = open(&disk, "c", 1).unwrap();
        let loaded = directory.load(&|_| Arc::default(), 1).unwrap();
        assert_eq!(loaded.failed.iter().map(|failed| &*failed.partition.topic).collect::<Vec<_>>(), ["bad"]);
        directory.close(&loaded.logs, 7, 1).unwrap();
    }

    disk.remove_dir_all(Path::new("/d/bad-0")).unwrap();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let successor = directory.create_log(TopicPartition::new("bad", 0), Uuid::ZERO, Arc::default());
    append(&successor, 1);
    drop((successor, directory));
    let loaded = open(&disk, "c", 1).unwrap().load(&|_| Arc::default(), 1).unwrap();
    assert!(loaded.failed.is_empty(), "the new log inherited the old log's recovery point: {:?}", loaded.failed);
}

#[test]
fn truncation_lowers_the_recovery_point_of_a_log_that_restarted_at_a_higher_offset() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    let logs = [directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::default())];
    let stored = || String::from_utf8(disk.read(Path::new("/d/recovery-point-offset-checkpoint")).unwrap()).unwrap();
    logs[0].truncate_fully_and_start_at(100).unwrap();
    directory.write_recovery_points(&logs).unwrap();
    assert!(stored().contains("t 0 100\n"), "{}", stored());
    logs[0].truncate_to(40).unwrap();
    directory.lower_recovery_points(&logs).unwrap();
    assert!(stored().contains("t 0 40\n"), "{}", stored());
}

#[test]
fn recovery_keeps_a_copy_of_the_batches_after_a_corrupt_one() {
    for (corrupt, in_length) in (0..5).flat_map(|batch| [(batch, false), (batch, true)]) {
        let disk = formatted();
        let directory = open(&disk, "c", 1).unwrap();
        directory.load(&|_| Arc::default(), 1).unwrap();
        let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::default());
        (0..5).for_each(|_| append(&log, 1));
        drop((log, directory));
        let segment = Path::new("/d/t-0/00000000000000000000.log");
        let mut bytes = disk.read(segment).unwrap();
        let end = bytes.len() / 5 * (corrupt + 1);
        let at = if in_length { end - bytes.len() / 5 + 11 } else { end - 2 };
        // Flip two bits, because recovery would correct a single flipped bit in the length.
        bytes[at] ^= 0x81;
        disk.write_durably(segment, &bytes).unwrap();

        let directory = open(&disk, "c", 1).unwrap();
        directory.limit_copies(1 << 20);
        assert_eq!(directory.load(&|_| Arc::default(), 1).unwrap().logs[0].log_end_offset(), corrupt as i64);
        let read = |stray: Stray| disk.read(&stray.path.join(format!("{:020}.log", corrupt + 1))).unwrap();
        assert_eq!(directory.strays().unwrap().into_iter().flat_map(read).collect::<Vec<_>>(), bytes[end..]);
    }
}

#[test]
fn recovery_keeps_a_copy_of_the_segments_after_a_removed_one() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let options = LogOptions { segment_bytes: 100, ..LogOptions::default() };
    let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, options.into());
    (0..3).for_each(|_| append(&log, 1));
    drop((log, directory));
    let last = disk.read(Path::new("/d/t-0/00000000000000000002.log")).unwrap();
    disk.remove_file(Path::new("/d/t-0/00000000000000000001.log")).unwrap();

    let directory = open(&disk, "c", 1).unwrap();
    directory.limit_copies(1 << 20);
    assert_eq!(directory.load(&|_| Arc::default(), 1).unwrap().logs[0].log_end_offset(), 1);
    let [copy] = &directory.strays().unwrap()[..] else { panic!("the last segment has no copy") };
    assert_eq!(disk.read(&copy.path.join("00000000000000000002.log")).unwrap(), last);
}

#[test]
fn log_start_offset_raised_after_a_clean_shutdown_is_reported_as_missing_records() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::default());
    (0..10).for_each(|_| append(&log, 1));
    log.advance_high_watermark(10);
    log.delete_records_before(1).unwrap();
    directory.close(&[log], 5, 1).unwrap();
    drop(directory);
    disk.write_durably(Path::new("/d/log-start-offset-checkpoint"), b"0\n1\nt 0 9\n").unwrap();
    let directory = open(&disk, "c", 1).unwrap();
    directory.load(&|_| Arc::default(), 1).unwrap();
    assert_eq!(Vec::from_iter(directory.missing_segments().unwrap()), [(TopicPartition::new("t", 0), 1)]);
}
