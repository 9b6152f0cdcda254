//! A repair on a disk that loses power at any operation. The log still opens, and a second repair completes the first.

use std::path::Path;
use std::sync::Arc;

use internal_records::{MetadataRecord, TopicRecord};
use metadata_files::checkpoint::MetadataSnapshot;
use quorum::{Completeness, SnapshotId, VoterSet};
use runtime::{Clock, Disk, Fault, SimulatedDisk};
use storage::{Log, LogDirectory, LogOptions};
use types::{CLUSTER_METADATA, Offset, TopicPartition, Uuid};

use super::log::MetadataLog;
use super::{NewEpoch, StoredLog};

/// A metadata.version.
const LEVEL: i16 = 30;

fn topic(number: Offset) -> MetadataRecord {
    let topic_id = Uuid::from_random([number as u8; 16]);
    MetadataRecord::Topic(TopicRecord { name: format!("topic-{number}").into(), topic_id, ..TopicRecord::default() })
}

fn directory(disk: &Disk, path: &str) -> Result<LogDirectory, String> {
    LogDirectory::open(disk, Path::new(path), "c", 1, Clock::manual(0)).map_err(|error| error.to_string())
}

/// Recovers the log as a start does.
fn open(disk: &Disk, path: &str) -> (Arc<LogDirectory>, Arc<Log>, MetadataLog) {
    let directory = Arc::new(directory(disk, path).unwrap());
    let options = Arc::new(LogOptions { segment_bytes: 1_024, delete: false, ..LogOptions::default() });
    let loaded = directory.load(&|_| options.clone(), 1).unwrap();
    assert!(loaded.failed.is_empty(), "{:?}", loaded.failed);
    let create = || directory.create_log(TopicPartition::new(CLUSTER_METADATA, 0), Uuid::METADATA_TOPIC, options);
    let log = loaded.logs.into_iter().next().unwrap_or_else(create);
    (directory.clone(), log.clone(), MetadataLog::new(disk.clone(), directory, log))
}

/// Writes a log with one topic at each offset, which a snapshot has replaced up to `start`.
fn fill(disk: &Disk, path: &str, start: Offset, end: Offset, is_clean: bool) {
    LogDirectory::format(disk, Path::new(path), "c", 1).unwrap();
    let (directory, log, metadata) = open(disk, path);
    for number in 0..end {
        metadata.append_records(&[vec![(topic(number), 0)]], 1, 0).unwrap();
    }
    metadata.sync().unwrap();
    metadata.committed(start);
    let id = SnapshotId { end_offset: start, epoch: 1 };
    metadata.write_snapshot(id, &MetadataSnapshot::default(), &mut (0..start).map(topic), LEVEL, 0).unwrap();
    metadata.trim_to(id, 0).unwrap();
    if is_clean {
        directory.close(&[log], 7, 1).unwrap();
    } else {
        directory.checkpoint(&[log]).unwrap();
    }
}

fn repair(disk: &Disk, source: &str) -> Result<NewEpoch, String> {
    let directory = directory(disk, "/own")?;
    let read = |path: &str| StoredLog::read(disk, &Path::new(path).join("__cluster_metadata-0"), 1);
    let voters = VoterSet::parse("1@a:1", "C").unwrap();
    let new_epoch = NewEpoch { epoch: read("/own")?.epoch + 10, node_id: 1, voters, is_static: false };
    new_epoch.write(&directory, &read(source)?, 0)?;
    Ok(new_epoch)
}

/// Starts from the log, and returns its number of topics.
fn count_topics(disk: &Disk, repaired: Option<&NewEpoch>) -> Offset {
    let (_directory, _log, metadata) = open(disk, "/own");
    let mut count = 0;
    let mut visit = |record| {
        assert_eq!(record, topic(count));
        count += 1;
        Ok(())
    };
    let replayed = metadata.replay(&mut visit).unwrap();
    metadata.read_records(replayed.snapshot_end..metadata.end(), &mut |_, record| visit(record)).unwrap();
    if let Some(repaired) = repaired {
        let facts = replayed.facts;
        assert_eq!(facts.epochs.last().map(|start| start.epoch), Some(repaired.epoch));
        assert_eq!(facts.voters.last().map(|(_, voters)| voters), Some(&repaired.voters));
        assert_eq!(facts.identity.map(|identity| identity.completeness), Some(Completeness::Complete));
    }
    count
}

#[test]
fn repair_survives_a_power_cut_at_any_operation() {
    for (source, topics) in [("/own", 25), ("/copy", 30)] {
        for cut in 0.. {
            let simulated = SimulatedDisk::new(cut);
            let disk = simulated.disk();
            // The copy starts before the log that it replaces.
            fill(&disk, "/own", 20, 25, cut % 4 < 2);
            fill(&disk, "/copy", 3, 30, true);

            simulated.fail_after(cut, Fault::PowerCut);
            let is_done = repair(&disk, source).is_ok() && simulated.is_powered();
            simulated.clear_faults();
            simulated.restore_power();
            // The operator may start the node before the second attempt.
            if cut % 2 == 0 {
                let count = count_topics(&disk, None);
                assert!(count == topics || source == "/copy", "{count} topics after a cut at {cut}");
            }

            let repaired = repair(&disk, source).unwrap_or_else(|error| panic!("{source}, cut at {cut}: {error}"));
            assert_eq!(count_topics(&disk, Some(&repaired)), topics, "{source}, cut at {cut}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn incomplete_last_write_is_kept_apart_and_other_corruption_is_rejected() {
    let disk = Disk::memory();
    fill(&disk, "/own", 3, 8, false);
    let log = Path::new("/own/__cluster_metadata-0");
    let segment = log.join("00000000000000000000.log");
    let intact = disk.read(&segment).unwrap();

    let mut corrupt = intact.clone();
    corrupt[intact.len() / 2 + 70] ^= 1;
    disk.write_durably(&segment, &corrupt).unwrap();
    let error = repair(&disk, "/own").unwrap_err();
    let remedy = error.split_once("`truncate -s ").and_then(|(_, rest)| rest.split_once(' '));
    let length: usize = remedy.unwrap_or_else(|| panic!("{error}")).0.parse().unwrap();
    disk.write_durably(&segment, &corrupt[..length]).unwrap();
    assert!(StoredLog::read(&disk, log, 1).unwrap().outline.end.end_offset > 3, "the remedy keeps earlier records");

    let torn = [&intact[..], &intact[..70]].concat();
    disk.write_durably(&segment, &torn).unwrap();
    let repaired = repair(&disk, "/own").unwrap();
    assert_eq!(disk.read(&repaired.kept_directory(log).join("00000000000000000000.log")).unwrap(), torn);
    assert_eq!(count_topics(&disk, Some(&repaired)), 8);
}

#[test]
fn remedy_for_corruption_below_the_snapshot_keeps_the_later_records() {
    let disk = Disk::memory();
    fill(&disk, "/own", 3, 40, true);
    let (directory, own, metadata) = open(&disk, "/own");
    metadata.committed(30);
    let id = SnapshotId { end_offset: 30, epoch: 1 };
    metadata.write_snapshot(id, &MetadataSnapshot::default(), &mut (0..30).map(topic), LEVEL, 0).unwrap();
    directory.close(&[own], 7, 1).unwrap();
    drop((directory, metadata));

    let log = Path::new("/own/__cluster_metadata-0");
    let segment = log.join("00000000000000000000.log");
    let mut corrupt = disk.read(&segment).unwrap();
    corrupt[70] ^= 1;
    disk.write_durably(&segment, &corrupt).unwrap();
    let error = repair(&disk, "/own").unwrap_err();
    let remedy = error.split_once("move the segments before ").and_then(|(_, rest)| rest.split_once(' '));
    let intact = Path::new(remedy.unwrap_or_else(|| panic!("{error}")).0);
    let (_, segments) = super::stored::list_files(&disk, log).unwrap();
    segments.values().filter(|path| *path < intact).for_each(|path| disk.remove_file(path).unwrap());

    let repaired = repair(&disk, "/own").unwrap();
    assert_eq!(count_topics(&disk, Some(&repaired)), 40);
}
