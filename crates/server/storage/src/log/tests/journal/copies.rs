//! Copies of a running node's directory, in which each file was copied at a different time.

use std::collections::{BTreeMap, BTreeSet};

use runtime::Random;

use super::*;
use crate::format::offset_checkpoint;
use crate::{LossState, Run};

type Files = BTreeMap<PathBuf, Vec<u8>>;
/// Batches by their base offsets.
type Served = BTreeMap<Offset, Vec<u8>>;

/// A node's directory after each of its steps, and all batches ever written to each log.
#[derive(Default)]
struct History {
    snapshots: Vec<Files>,
    written: [Served; 2],
    /// The directory after the final clean shutdown. `served` has the batches that each log served at that point.
    closed: Files,
    served: Vec<Served>,
}

fn options(is_compacted: bool) -> Arc<LogOptions> {
    Arc::new(LogOptions {
        segment_bytes: 1500,
        index_interval_bytes: 200,
        compact: is_compacted,
        min_cleanable_dirty_ratio: 0.0,
        retention_ms: -1,
        retention_bytes: 4000,
        ..unverified()
    })
}

/// Partition 0 has retention, and partition 1 is compacted.
fn run_node(random: &Random) -> History {
    let disk = Disk::memory();
    let clock = Clock::manual(1_000_000);
    LogDirectory::format(&disk, Path::new(ROOT), CLUSTER, 1).unwrap();
    let directory = LogDirectory::open(&disk, Path::new(ROOT), CLUSTER, 1, clock.clone()).unwrap();
    directory.enable_journal(16 * 1024);
    let id = Uuid::from_bytes([7; 16]);
    let logs = [0, 1].map(|number| directory.create_log(TopicPartition::new("t", number), id, options(number == 1)));
    directory.record_run(&Run::new(5, true, Vec::new()), &|| logs.to_vec()).unwrap();

    let mut history = History::default();
    for step in 0..60 {
        for (log, written) in logs.iter().zip(&mut history.written) {
            let mut builder = BatchBuilder::new(log.log_end_offset()).leader_epoch(step / 20);
            let value = vec![step as u8; 100 + 50 * (random.next_u64() % 3) as usize];
            builder.append(1000, Some(&[random.next_u64() as u8 % 6]), Some(&value), &[]);
            let batch = trusted(builder);
            written.insert(log.log_end_offset(), batch.to_bytes().to_vec());
            log.append(Append::from_client(batch, step / 20)).unwrap();
            log.record_end();
        }
        let round = sync_through_journal(&logs);
        for (log, is_durable) in logs.iter().zip(round.is_durable) {
            if !is_durable {
                log.sync().unwrap();
            }
            log.advance_high_watermark(Offset::MAX);
        }

        match random.next_u64() % 8 {
            0 => {
                clock.advance(Duration::from_secs(60));
                directory.checkpoint(&logs).unwrap();
            }
            1 => directory.write_high_watermarks(&logs).unwrap(),
            2 => logs[0].retain(0).unwrap().into_iter().for_each(|removal| removal.run().unwrap()),
            3 => compact(&directory, &logs[1]),
            _ => round.flush.into_iter().for_each(|flush| flush.run().unwrap()),
        }
        history.snapshots.push(files_below(&disk, Path::new(ROOT)).into_iter().collect());
    }

    history.served = logs.iter().map(|log| served(log)).collect();
    directory.close(&logs, EPOCH, 1).unwrap();
    history.closed = files_below(&disk, Path::new(ROOT)).into_iter().collect();
    history
}

fn compact(directory: &LogDirectory, log: &Log) {
    let options = CleanerOptions { dedupe_bytes: 4096, load_factor: 0.9, io_bytes: 4096, fsyncs_first: true };
    let Some(cleanable) = log.cleanable(None, 1_000_000).unwrap() else { return };
    log.clean(&cleanable, &options, 1_000_000, &|_| true, &|it| it.run().unwrap()).unwrap().unwrap();
    directory.set_cleaned_to(log, log.state.load().active().unwrap().base_offset).unwrap();
}

/// Copies each file from a randomly chosen snapshot, if it exists there. A growing segment may be copied in the middle
/// of a write.
fn copy(snapshots: &[Files], random: &Random) -> Files {
    let mut files = Files::new();
    for path in snapshots.iter().flat_map(Files::keys).collect::<BTreeSet<_>>() {
        let snapshot = random.next_u64() as usize % snapshots.len();
        let Some(mut content) = snapshots[snapshot].get(path).cloned() else { continue };
        if let Some(next) = snapshots.get(snapshot + 1).and_then(|files| files.get(path))
            && path.extension().is_some_and(|it| it == "log")
            && next.starts_with(&content)
        {
            content = next[..content.len() + random.next_u64() as usize % (next.len() - content.len() + 1)].to_vec();
        }
        files.insert(path.clone(), content);
    }

    // An in-memory disk has no file identities, so write a different identity to mark the directory as a copy.
    files.insert("/logs/vltava-boot".into(), b"memory 1 1\n".to_vec());
    files
}

/// An upper bound on what Apache Kafka would serve: the complete batches in the segments, with increasing offsets.
fn served_by_kafka(files: &Files, partition: &TopicPartition) -> Served {
    let starts = files.get(Path::new("/logs/log-start-offset-checkpoint")).map(|it| offset_checkpoint::decode(it));
    let mut next = starts.and_then(|it| it.unwrap().get(partition).copied()).unwrap_or(0);
    let dir = Path::new(ROOT).join(partition.to_string());

    let mut served = Served::new();
    for (_, content) in files.iter().filter(|(it, _)| it.starts_with(&dir) && it.extension() == Some("log".as_ref())) {
        for batch in Batches::new(content).map_while(Result::ok) {
            if batch.base_offset() >= next {
                next = batch.next_offset();
                served.insert(batch.base_offset(), batch.bytes().to_vec());
            }
        }
    }
    served
}

fn served(log: &Log) -> Served {
    let mut served = Served::new();
    let mut from = log.log_start_offset();
    loop {
        let read = log.read(from, u32::MAX, true, Isolation::LogEnd).unwrap();
        let Some(slice) = read.slice else { return served };
        let bytes = slice.read().unwrap();
        served.extend(Batches::new(&bytes).map(Result::unwrap).map(|it| (it.base_offset(), it.bytes().to_vec())));
        from = read.next_offset;
    }
}

fn open(disk: &Disk, root: &Path) -> (LogDirectory, crate::LoadedLogs) {
    let directory = LogDirectory::open(disk, root, CLUSTER, 1, Clock::manual(2_000_000)).unwrap();
    directory.limit_copies(1 << 20);
    let loaded = directory.load(&|name| options(name.partition == 1), 1).unwrap();
    (directory, loaded)
}

fn disk_with(files: &Files) -> Disk {
    let disk = Disk::memory();
    for (path, content) in files {
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.write_replacing(path, content).unwrap();
    }
    disk
}

/// Compaction leaves the header of the first batch of the epochs 1 and 2.
fn is_as_written(written: &Served, offset: Offset, batch: &[u8]) -> bool {
    let mut emptied = Vec::new();
    batch::write_emptied(&batch::BatchView::parse(&written[&offset]).unwrap(), &mut emptied).unwrap();
    written[&offset] == batch || ([20, 40].contains(&offset) && emptied == batch)
}

fn check_copy(history: &History, files: &Files, name: &str) {
    let disk = disk_with(files);

    // The second start follows a kill, and no longer knows that the directory is a copy.
    let mut earlier = None;
    for _ in 0..2 {
        let (directory, loaded) = open(&disk, Path::new(ROOT));
        directory.record_boot().unwrap();
        assert!(loaded.failed.is_empty(), "{name}: {:?}", loaded.failed);
        assert_eq!((loaded.logs.len(), directory.corrupt_journals()), (2, vec![]), "{name}");

        let found: Vec<Served> = loaded.logs.iter().map(|log| served(log)).collect();
        for ((log, found), written) in loaded.logs.iter().zip(&found).zip(&history.written) {
            let partition = log.partition();
            let mut missing = served_by_kafka(files, partition).into_keys().filter(|it| !found.contains_key(it));
            assert_eq!(missing.next(), None, "{name}: {partition} lacks a batch that Kafka serves");
            assert!(found.iter().all(|(offset, batch)| is_as_written(written, *offset, batch)), "{name}: {partition}");
        }

        // Without compaction, each offset is served or is listed as missing.
        let has_limits = files.keys().any(|path| path.to_string_lossy().starts_with("/logs/t-0/vltava-gaps-"));
        let holes =
            directory.losses().into_iter().filter(|it| it.state == LossState::Hole && it.partition.partition == 0);
        let listed: BTreeSet<Offset> = holes.flat_map(|it| it.first..it.end).collect();
        let offsets = loaded.logs[0].log_start_offset()..loaded.logs[0].log_end_offset();
        let absent: BTreeSet<Offset> = offsets.filter(|offset| !found[0].contains_key(offset)).collect();
        assert!(!has_limits || listed == absent, "{name}: {listed:?} are listed, and {absent:?} are absent");

        assert!(earlier.replace(found.clone()).is_none_or(|earlier| earlier == found), "{name}");
    }
}

/// A second `rsync` pass without `--delete` updates all files to their state after the clean shutdown. Files that the
/// node has deleted since the first pass stay in the copy.
fn check_second_pass(history: &History, mut files: Files, name: &str) {
    files.extend(history.closed.clone());
    let (directory, loaded) = open(&disk_with(&files), Path::new(ROOT));
    assert!(loaded.failed.is_empty(), "{name}: {:?}", loaded.failed);
    assert_eq!((directory.losses(), directory.strays().unwrap()), (vec![], vec![]), "{name}");

    for ((log, expected), written) in loaded.logs.iter().zip(&history.served).zip(&history.written) {
        let found = served(log);
        assert!(expected.keys().all(|offset| found.contains_key(offset)), "{name}: {}", log.partition());
        assert!(
            found.iter().all(|(offset, batch)| is_as_written(written, *offset, batch)),
            "{name}: {}",
            log.partition()
        );
    }
}

#[test]
fn non_atomic_copy_serves_at_least_what_kafka_would() {
    for seed in 0..if types::test_size::is_short() { 4 } else { 100 } {
        let random = Random::seeded(seed);
        let history = run_node(&random);
        for number in 0..30 {
            let length = 1 + random.next_u64() as usize % 30;
            let first = random.next_u64() as usize % (history.snapshots.len() - length + 1);
            let files = copy(&history.snapshots[first..first + length], &random);
            let name = format!("seed {seed}, copy {number}");
            check_copy(&history, &files, &name);
            check_second_pass(&history, files, &name);
        }
    }
}

#[test]
fn incomplete_batch_below_the_recovery_point_is_corrupt_only_in_the_original() {
    let temporary = tempfile::tempdir().unwrap();
    let disk = Disk::os();
    let [original, copy] = ["original", "copy"].map(|name| temporary.path().join(name));
    LogDirectory::format(&disk, &original, CLUSTER, 1).unwrap();
    let (directory, _) = open(&disk, &original);
    let logs = [directory.create_log(partition(), Uuid::from_bytes([7; 16]), options(false))];
    for _ in 0..3 {
        logs[0].append(Append::from_client(plain(1, 10, 1000), 0)).unwrap();
    }
    directory.checkpoint(&logs).unwrap();
    directory.record_boot().unwrap();
    let segment = disk.open(&logs[0].path().join("00000000000000000000.log"), Open::ReadWrite).unwrap();
    segment.set_len(logs[0].size() - 5).unwrap();
    drop((directory, logs));

    // File times have the resolution of a kernel tick, so copy until the copy is newer.
    let changed_ns = |root: &Path| disk.changed_ns(&root.join(names::META)).ok();
    while changed_ns(&copy) <= changed_ns(&original) {
        for (path, content) in files_below(&disk, &original) {
            let path = copy.join(path.strip_prefix(&original).unwrap());
            disk.create_dir_all(path.parent().unwrap()).unwrap();
            disk.write_replacing(&path, &content).unwrap();
        }
    }
    assert_eq!(open(&disk, &original).1.failed.len(), 1);
    assert_eq!(open(&disk, &copy).1.logs[0].log_end_offset(), 2);

    // After a restore over the original files, the operator replaces `meta.properties` with a copy of it.
    let meta = original.join(names::META);
    disk.write_replacing(&meta, &disk.read(&meta).unwrap()).unwrap();
    assert_eq!(open(&disk, &original).1.logs[0].log_end_offset(), 2);
}
