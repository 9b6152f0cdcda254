//! Recovery after a crash, a torn write, bit rot, or use of the directory by Kafka.

use super::*;

const ACTIVE: &str = "00000000000000000000.log";

/// A log with small segments, producers, increasing leader epochs, and committed and aborted transactions.
fn populated_log() -> LogFixture {
    let options = LogOptions { segment_bytes: 1200, index_interval_bytes: 300, ..unverified() };
    let fixture = LogFixture::new(options);
    fill(&fixture, 0..30);
    fixture
}

fn fill(fixture: &LogFixture, rounds: std::ops::Range<i32>) {
    for round in rounds {
        let log = fixture.log();
        log.append(Append::from_client(from_producer(1, 0, round * 2, 2, false), round / 10)).unwrap();
        log.append(Append::from_client(from_producer(2, 0, round, 1, true), round / 10)).unwrap();
        let marker = EndTransactionMarker { committed: round % 2 == 0, coordinator_epoch: 0 };
        let batch = trusted(BatchBuilder::end_transaction(2, 0, 2000, marker));
        let origin = Origin::Coordinator { transaction_version: 1 };
        log.append(Append { batch, leader_epoch: round / 10, origin, guard: None }).unwrap();
        log.append(Append::from_client(plain(1, 100, i64::from(round)), round / 10)).unwrap();
    }
}

/// The results of all queries on a log.
fn query_all(log: &Log) -> impl PartialEq + std::fmt::Debug {
    log.advance_high_watermark(i64::MAX);
    let aborted: Vec<_> = (log.log_start_offset()..log.log_end_offset())
        .map(|offset| log.read(offset, u32::MAX, true, Isolation::LastStable).unwrap().aborted)
        .collect();
    let times: Vec<_> = (0..40).map(|time| log.offset_for_timestamp(time, u64::MAX).unwrap()).collect();
    (
        (log.log_start_offset(), log.log_end_offset(), log.last_stable_offset(), log.size(), log.topic_id()),
        read_all(log, log.log_start_offset(), Isolation::LogEnd),
        log.epoch_starts().unwrap(),
        log.active_producers().unwrap(),
        aborted,
        times,
    )
}

#[test]
fn segment_whose_swap_was_not_completed_is_not_missing() {
    let mut fixture = populated_log();
    let run = crate::Run::new(EPOCH, false, Vec::new());
    let logs = || fixture.log.iter().cloned().collect();
    fixture.directory.as_ref().unwrap().record_run(&run, &logs).unwrap();
    fixture.disk.rename(&fixture.path(ACTIVE), &fixture.path(&format!("{ACTIVE}.swap"))).unwrap();
    assert!(fixture.crash().is_empty());
    assert!(fixture.directory.as_ref().unwrap().missing_segments().unwrap().is_empty());
    assert_eq!(fixture.log().log_start_offset(), 0);
}

#[test]
fn corrupt_closed_segment_above_the_recovery_point_is_not_truncated_after_a_kill() {
    let mut fixture = populated_log();
    let run = crate::Run::new(EPOCH, false, Vec::new());
    let logs = || fixture.log.iter().cloned().collect();
    fixture.directory.as_ref().unwrap().record_run(&run, &logs).unwrap();
    fixture.tamper(ACTIVE, |bytes| bytes[30] ^= 1);
    let segments = |fixture: &LogFixture| fixture.names().iter().filter(|name| name.ends_with(".log")).count();
    let before = segments(&fixture);
    for _ in 0..2 {
        assert_eq!(fixture.crash().len(), 1);
        assert_eq!(segments(&fixture), before);
    }
}

#[test]
fn epochs_cover_the_log_when_a_crash_reverts_its_start_offset() {
    let mut fixture = populated_log();
    let before = fixture.log().epoch_starts().unwrap();
    fixture.checkpoint();
    fixture.log().advance_high_watermark(i64::MAX);
    fixture.log().advance_log_start(120).unwrap();
    fixture.log().write_epochs(true).unwrap();
    fixture.crash();
    assert_eq!((fixture.log().log_start_offset(), fixture.log().epoch_starts().unwrap()), (0, before));
}

#[test]
fn every_kind_of_restart_gives_the_same_log() {
    let mut fixture = populated_log();
    let before = format!("{:?}", query_all(fixture.log()));
    fixture.restart();
    assert_eq!(format!("{:?}", query_all(fixture.log())), before, "clean");
    fixture.stop();
    fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
    fixture.open();
    assert_eq!(format!("{:?}", query_all(fixture.log())), before, "clean shutdown by Kafka");
    assert!(fixture.crash().is_empty());
    assert_eq!(format!("{:?}", query_all(fixture.log())), before, "crashed");
    assert!(fixture.crash().is_empty());
    assert_eq!(format!("{:?}", query_all(fixture.log())), before, "crashed again");
    fill(&fixture, 30..40);
    fixture.checkpoint();
    fill(&fixture, 40..50);
    let before = format!("{:?}", query_all(fixture.log()));
    assert!(fixture.crash().is_empty());
    assert_eq!(format!("{:?}", query_all(fixture.log())), before, "crashed after a checkpoint");
}

#[test]
fn clean_start_reads_no_file_of_an_unchanged_partition() {
    let mut fixture = populated_log();
    let end = fixture.log().log_end_offset();
    fixture.stop();
    // An in-memory disk has no modification times, so startup detects these writes only if it reads the files.
    for entry in fixture.disk.list(&fixture.path("")).unwrap() {
        let file = fixture.disk.open(&fixture.path(&entry.name), Open::ReadWrite).unwrap();
        file.write_all_at(&[IoSlice::new(&vec![0xab; entry.length as usize])], 0).unwrap();
    }
    assert!(fixture.open().is_empty());
    assert_eq!(fixture.log().log_end_offset(), end);
    assert_eq!(fixture.log().latest_epoch(), Some(2));
    assert!(!fixture.disk.exists(Path::new("/logs/.kafka_cleanshutdown")), "startup removes the marker");
}

#[test]
fn logs_checkpoint_is_ignored_if_the_shutdown_marker_differs() {
    let mut fixture = populated_log();
    fixture.stop();
    let marker_path = Path::new("/logs/.kafka_cleanshutdown");
    fixture.disk.write_durably(marker_path, br#"{"version":0,"brokerEpoch":43}"#).unwrap();
    // Kafka appends a batch in the meantime.
    let mut builder = BatchBuilder::new(150).leader_epoch(2);
    builder.append(1, None, Some(b"x"), &[]);
    let last = fixture.names().into_iter().rfind(|name| name.ends_with(".log")).unwrap();
    fixture.tamper(&last, |content| content.extend_from_slice(&builder.build().unwrap()));
    fixture.open();
    assert_eq!(fixture.log().log_end_offset(), 151);
}

#[test]
fn torn_tail_is_truncated_to_the_last_whole_batch() {
    let build = || {
        let fixture = LogFixture::new(LogOptions::default());
        let ends: Vec<usize> = (0..4)
            .map(|n| {
                fixture.append(2, 40 + n);
                if n == 1 {
                    fixture.checkpoint();
                }
                fixture.log().size() as usize
            })
            .collect();
        (fixture, ends)
    };
    let (fixture, ends) = build();
    let good = fixture.disk.read(&fixture.path(ACTIVE)).unwrap();
    for cut in ends[1]..=ends[3] {
        for zeros in [0, 1, 60, 500] {
            let (mut fixture, _) = build();
            let mut torn = good[..cut].to_vec();
            torn.resize(cut + zeros, 0);
            // A batch may end in zeros, in which case the added zeros complete it.
            let whole = ends.iter().filter(|&&end| torn.starts_with(&good[..end])).count() as i64;
            fixture.tamper(ACTIVE, |content| *content = torn);
            assert!(fixture.crash().is_empty());
            assert_eq!(fixture.log().log_end_offset(), whole * 2, "cut at {cut}, {zeros} zeros");
            assert_eq!(fixture.disk.read(&fixture.path(ACTIVE)).unwrap().len(), ends[whole as usize - 1]);
            assert_eq!(fixture.append(1, 10).base_offset, whole * 2);
            assert!(fixture.crash().is_empty());
            assert_eq!(fixture.log().log_end_offset(), whole * 2 + 1, "after a second crash");
        }
    }
}

#[test]
fn flipped_bit_above_the_recovery_point_truncates_the_log() {
    let build = || {
        let fixture = LogFixture::new(LogOptions::default());
        fixture.append(2, 30);
        fixture.checkpoint();
        let start = fixture.log().size() as usize;
        fixture.append(2, 30);
        let end = fixture.log().size() as usize;
        fixture.append(2, 30);
        (fixture, start, end)
    };
    let (_, start, end) = build();
    for at in start..end {
        let (mut fixture, ..) = build();
        fixture.tamper(ACTIVE, |content| content[at] ^= 0x40);
        assert!(fixture.crash().is_empty());
        // The CRC does not cover the base offset or the epoch. Kafka also accepts a log in which one of them is too
        // high.
        let log_end = fixture.log().log_end_offset();
        let uncovered = at < start + 8 || (start + 12..start + 16).contains(&at);
        let is_restored = (start + 8..start + 12).contains(&at) || at == start + 16;
        assert!(log_end == if is_restored { 6 } else { 2 } || uncovered, "byte {}: {log_end}", at - start);
        assert!(log_end >= 2, "flushed records survive");
    }
}

/// Returns a log with three batches above the recovery point, and the size of one batch. The log directory has
/// recorded the boot id.
fn running() -> (LogFixture, usize) {
    let fixture = LogFixture::new(LogOptions::default());
    fixture.directory.as_ref().unwrap().record_boot().unwrap();
    (0..3).for_each(|_| _ = fixture.append(2, 30));
    let size = fixture.log().size() as usize / 3;
    (fixture, size)
}

#[test]
fn flipped_length_or_magic_byte_is_corrected_after_a_kill() {
    for (batch, bit) in (0..3).flat_map(|batch| (64..96).chain(128..136).map(move |bit| (batch, bit))) {
        let (mut fixture, size) = running();
        let intact = fixture.disk.read(&fixture.path(ACTIVE)).unwrap();
        fixture.tamper(ACTIVE, |bytes| bytes[batch * size + bit / 8] ^= 1 << (bit % 8));
        assert!(fixture.crash().is_empty(), "batch {batch}, bit {bit}");
        assert!(fixture.disk.read(&fixture.path(ACTIVE)).unwrap() == intact, "batch {batch}, bit {bit}");
        assert_eq!(fixture.log().log_end_offset(), 6);
    }
}

#[test]
fn corrupt_batch_is_not_truncated_after_a_kill_or_a_later_reboot() {
    for (batch, at) in [(0, 70), (1, 9), (1, 16), (1, 30), (2, 70)] {
        let (mut fixture, size) = running();
        fixture.tamper(ACTIVE, |bytes| bytes[batch * size + at] ^= 0x30);
        assert_eq!(fixture.crash().len(), 1, "batch {batch}, byte {at}");
        fixture.disk.remove_file(Path::new("/logs/vltava-boot")).unwrap();
        assert_eq!(fixture.crash().len(), 1, "batch {batch}, byte {at}");
        assert_eq!(fixture.disk.read(&fixture.path(ACTIVE)).unwrap().len(), 3 * size);
        // The operator discards the records.
        fixture.tamper(ACTIVE, |bytes| bytes.truncate(batch * size));
        assert!(fixture.crash().is_empty());
        assert_eq!(fixture.append(1, 10).base_offset, 2 * batch as i64);
    }
}

#[test]
fn write_interrupted_by_a_kill_is_truncated_even_if_its_records_contain_batches() {
    let inner = BatchBuilder::end_transaction(1, 0, 0, EndTransactionMarker { committed: true, coordinator_epoch: 0 });
    let mut outer = BatchBuilder::new(6);
    outer.append(1000, Some(&inner.build().unwrap()), Some(b"value"), &[]);
    let last = outer.build().unwrap();
    for (cut, zeros) in (0..last.len() - 1).flat_map(|cut| [(cut, 0), (cut, 500)]) {
        let (mut fixture, _) = running();
        fixture.tamper(ACTIVE, |bytes| bytes.extend([&last[..cut], &vec![0; zeros]].concat()));
        assert!(fixture.crash().is_empty(), "cut at {cut}, {zeros} zeros");
        assert_eq!(fixture.log().log_end_offset(), 6);
    }
}

#[test]
fn corruption_below_the_recovery_point_is_reported_and_not_truncated() {
    let options = LogOptions { segment_bytes: 1200, ..LogOptions::default() };
    let mut fixture = LogFixture::new(options);
    for _ in 0..6 {
        fixture.append(1, 300);
    }
    fixture.checkpoint();
    fixture.append(1, 300);
    let before = fixture.disk.read(&fixture.path("00000000000000000003.log")).unwrap();
    fixture.tamper("00000000000000000003.log", |content| content[100] ^= 1);
    // Without the snapshots, recovery must read from the beginning.
    for name in fixture.names() {
        if name.ends_with(".snapshot") {
            fixture.disk.remove_file(&fixture.path(&name)).unwrap();
        }
    }
    let failed = fixture.crash();
    assert_eq!((failed.len(), failed[0].error.code()), (1, ErrorCode::CorruptMessage));
    assert_eq!(fixture.disk.read(&fixture.path("00000000000000000003.log")).unwrap().len(), before.len());
    fixture.tamper("00000000000000000003.log", |content| content[100] ^= 1);
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().log_end_offset(), 7, "all records are readable after the repair");
}

#[test]
fn corruption_at_a_segment_boundary_is_reported_at_every_start() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 500, ..LogOptions::default() });
    for _ in 0..2 {
        fixture.append(3, 100);
    }
    fixture.checkpoint();
    // No checksum covers the base offset: the second segment's batch seems to repeat the first one's offset.
    fixture.tamper("00000000000000000003.log", |content| content[7] = 0);
    for name in fixture.names().iter().filter(|name| name.ends_with(".snapshot")) {
        fixture.disk.remove_file(&fixture.path(name)).unwrap();
    }
    for start in 0..2 {
        let codes: Vec<_> = fixture.crash().iter().map(|failed| failed.error.code()).collect();
        assert_eq!(codes, [ErrorCode::CorruptMessage], "start {start}");
    }
}

#[test]
fn recovery_reads_only_what_was_written_since_the_checkpoint() {
    let mut fixture = LogFixture::new(LogOptions { index_interval_bytes: 100, ..LogOptions::default() });
    for _ in 0..20 {
        fixture.append(1, 300);
    }
    fixture.log().checkpoint().unwrap();
    fixture.checkpoint();
    fixture.append(1, 300);
    // Recovery does not see a flipped bit below the checkpoint: it checks CRCs only where a write may be torn.
    fixture.tamper(ACTIVE, |content| content[100] ^= 1);
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().log_end_offset(), 21);
}

#[test]
fn lost_or_corrupt_indexes_snapshots_and_epochs_are_rebuilt() {
    for kind in ["index", "timeindex", "txnindex", "snapshot", "leader-epoch-checkpoint"] {
        for how in ["lost", "empty", "garbage", "zeros"] {
            let mut fixture = populated_log();
            fixture.checkpoint();
            fill(&fixture, 30..33);
            let before = format!("{:?}", query_all(fixture.log()));
            let active = fixture.names().into_iter().rfind(|name| name.ends_with(".log")).unwrap();
            for name in fixture.names() {
                // A segment without aborted transactions has no such file, so its loss in a closed segment is not
                // tested here.
                let rebuilt = kind != "txnindex" || name.starts_with(&active[..20]);
                if name.rsplit('.').next() == Some(kind) && rebuilt {
                    match how {
                        "lost" => fixture.disk.remove_file(&fixture.path(&name)).unwrap(),
                        "empty" => fixture.tamper(&name, Vec::clear),
                        "garbage" => fixture.tamper(&name, |content| content.fill(0xab)),
                        _ => fixture.tamper(&name, |content| content.fill(0)),
                    }
                }
            }
            let failed = fixture.crash();
            assert!(failed.is_empty(), "{kind} {how}: {failed:?}");
            // An index whose entries do not increase is unusable, but reads still find the records.
            let after = format!("{:?}", query_all(fixture.log()));
            let exact = kind != "timeindex";
            assert!(!exact || after == before, "{kind} {how}");
            assert_eq!(fixture.log().log_end_offset(), 165, "{kind} {how}");
        }
    }
}

#[test]
fn flipped_offset_in_an_interrupted_compaction_removes_no_later_segment() {
    let mut fixture = populated_log();
    fixture.stop();
    let segments = |fixture: &LogFixture| Vec::from_iter(fixture.names().into_iter().filter(|it| it.ends_with(".log")));
    let before = segments(&fixture);
    assert!(before.len() > 2, "{before:?}");

    let mut swap = fixture.disk.read(&fixture.path(ACTIVE)).unwrap().to_vec();
    let last = swap.len() - Batches::new(&swap).last().unwrap().unwrap().bytes().len();
    // The base offset grows by 65,536.
    swap[last + 5] ^= 1;
    fixture.disk.write_durably(&fixture.path(&format!("{ACTIVE}.swap")), &swap).unwrap();
    fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
    fixture.open();
    assert_eq!(segments(&fixture), before);
    assert_eq!(fixture.log().log_end_offset(), 150);
}

#[test]
fn interrupted_removals_and_compactions_are_finished_or_undone() {
    let mut fixture = populated_log();
    fixture.log().allow_gaps(GapLimits { known: 150, inherited: 0 }).unwrap();
    fixture.stop();
    let first = fixture.disk.read(&fixture.path(ACTIVE)).unwrap();
    let put = |fixture: &LogFixture, name: &str, content: &[u8]| {
        fixture.disk.write_durably(&fixture.path(name), content).unwrap()
    };
    put(&fixture, "00000000000000000900.log.deleted", b"x");
    put(&fixture, "00000000000000000900.index.cleaned", b"x");
    put(&fixture, "00000000000000000950.log.swap", b"x");
    put(&fixture, "leader-epoch-checkpoint.tmp", b"x");
    put(&fixture, "00000000000000000777.index", b"x");
    put(&fixture, "00000000000000000000-0000000001.checkpoint.deleted", b"x");
    // A finished compaction whose first segment has not been renamed yet.
    let kept = Batches::new(&first).last().unwrap().unwrap();
    put(&fixture, "00000000000000000000.log.swap", kept.bytes());
    put(&fixture, "00000000000000000000.index.swap", b"");
    let expected = kept.base_offset();
    fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
    assert!(fixture.open().is_empty());
    let names = fixture.names();
    for suffix in [".cleaned", ".swap", ".tmp", ".log.deleted"] {
        assert!(!names.iter().any(|name| name.ends_with(suffix)), "{suffix}: {names:?}");
    }
    assert!(!names.contains(&"00000000000000000777.index".to_owned()), "an index without a segment");
    assert!(
        names.contains(&"00000000000000000000-0000000001.checkpoint.deleted".to_owned()),
        "the file belongs to another crate"
    );
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd)[0], expected);
    assert_eq!(fixture.log().log_end_offset(), 150);
}

#[test]
fn torn_tail_after_a_clean_shutdown_is_reported() {
    let mut fixture = populated_log();
    fixture.stop();
    fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
    let last = fixture.names().into_iter().rfind(|name| name.ends_with(".log")).unwrap();
    fixture.tamper(&last, |content| content.truncate(content.len() - 1));
    let failed = fixture.open();
    assert_eq!(failed.len(), 1, "the truncated batch was flushed, so this is corruption");
}

#[test]
fn log_that_ends_before_its_start_offset_is_reset() {
    let mut fixture = populated_log();
    fixture.log().advance_high_watermark(i64::MAX);
    fixture.log().delete_records_before(140).unwrap();
    fixture.stop();
    fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
    for name in fixture.names() {
        if name.ends_with(".log") && names::parse_file_name(&name).is_some_and(|(offset, _)| offset > 50) {
            fixture.disk.remove_file(&fixture.path(&name)).unwrap();
        }
    }
    assert!(fixture.open().is_empty());
    let log = fixture.log();
    assert_eq!((log.log_start_offset(), log.log_end_offset(), log.segment_count()), (140, 140, 0));
    assert_eq!(fixture.append(1, 1).base_offset, 140);
}

#[test]
fn snapshots_beyond_the_end_are_removed() {
    let mut fixture = populated_log();
    fixture.checkpoint();
    let content = fixture.disk.read(&fixture.path("00000000000000000150.snapshot")).unwrap();
    fixture.disk.write_durably(&fixture.path("00000000000000009999.snapshot"), &content).unwrap();
    assert!(fixture.crash().is_empty());
    assert!(!fixture.names().contains(&"00000000000000009999.snapshot".to_owned()));
    assert!(fixture.names().contains(&"00000000000000000150.snapshot".to_owned()));
}

#[test]
fn producer_state_from_deleted_segments_survives_a_crash() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 1000, retention_bytes: 2000, ..unverified() });
    fixture.log().append(Append::from_client(from_producer(7, 0, 0, 3, false), 0)).unwrap();
    for n in 0..10 {
        fixture.log().append(Append::from_client(plain(1, 600, n), 0)).unwrap();
    }
    fixture.log().advance_high_watermark(13);
    // There was no checkpoint yet, so the recovery point is below the log start offset.
    fixture.log().retain(0).unwrap().unwrap().run().unwrap();
    assert!(fixture.log().log_start_offset() > 3);
    let before = fixture.log().active_producers().unwrap();
    assert_eq!(before.len(), 1);
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().active_producers().unwrap(), before);
}

#[test]
fn torn_txn_index_entry_loses_no_flushed_entry() {
    let mut fixture = LogFixture::new(unverified());
    fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
    end_transaction(fixture.log(), 1, 0, false).unwrap();
    fixture.checkpoint();
    fixture.append(1, 10);
    // The file length includes the next entry, but its content did not reach the disk.
    fixture.tamper("00000000000000000000.txnindex", |content| content.resize(2 * content.len(), 0));
    assert!(fixture.crash().is_empty());
    fixture.log().advance_high_watermark(4);
    let read = fixture.log().read(0, 10_000, true, Isolation::LastStable).unwrap();
    assert_eq!(read.aborted, [(1, 0)]);
}

/// The broker stopped before it acknowledged the last batches, so the producer retries all of them.
#[test]
fn retried_batches_are_duplicates_after_a_restart() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 400, ..unverified() });
    let batch = |sequence| Append::from_client(from_producer(1, 0, sequence, 1, false), 0);
    let offsets: Vec<_> = (0..7).map(|sequence| fixture.log().append(batch(sequence)).unwrap().base_offset).collect();
    assert!(fixture.log().segment_count() > 1);
    for clean in [false, true, false] {
        if clean {
            fixture.restart()
        } else {
            assert!(fixture.crash().is_empty())
        }
        for sequence in 2..7 {
            let again = fixture.log().append(batch(sequence)).unwrap();
            assert_eq!((again.base_offset, again.duplicate), (offsets[sequence as usize], true), "clean: {clean}");
        }
        assert_eq!(fixture.log().append(batch(1)).unwrap_err().code(), ErrorCode::OutOfOrderSequenceNumber);
        fixture.checkpoint();
    }
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), offsets);
}

/// The writes of a killed process are only in the page cache. The next process must fsync them before it reports them
/// as durable.
#[test]
fn writes_of_a_killed_process_are_fsynced_by_the_next() {
    for seed in 0..16 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), unverified());
        fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
        end_transaction(fixture.log(), 1, 0, false).unwrap();
        assert!(fixture.crash().is_empty());
        match seed % 3 {
            0 => fixture.checkpoint(),
            1 => fixture.restart(),
            _ => assert_eq!(fixture.log().sync().unwrap(), 3),
        }
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(fixture.log.as_ref().map(|log| log.log_end_offset()), Some(3), "seed {seed}");
        fixture.log().advance_high_watermark(3);
        let read = fixture.log().read(0, 10_000, true, Isolation::LastStable).unwrap();
        assert_eq!(read.aborted, [(1, 0)], "seed {seed}");
    }
}

/// An interrupted recovery keeps all flushed data, here an aborted transaction.
#[test]
fn power_cut_during_recovery_loses_no_flushed_data() {
    for (seed, cut) in (0..8).flat_map(|seed| (0..16).map(move |cut| (seed, cut))) {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), unverified());
        fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
        end_transaction(fixture.log(), 1, 0, false).unwrap();
        fixture.checkpoint();
        fixture.log().append(Append::from_client(plain(1, 10, 3000), 0)).unwrap();
        fixture.log = None;
        fixture.directory = None;
        simulated.fail_after(cut, Fault::PowerCut);
        // Recovery may finish before the power cut.
        let _ = fixture.try_open();
        simulated.clear_faults();
        simulated.restore_power();
        assert!(fixture.crash().is_empty(), "seed {seed}, cut {cut}");
        fixture.log().advance_high_watermark(3);
        let read = fixture.log().read(0, 10_000, true, Isolation::LastStable).unwrap();
        assert_eq!(read.aborted, [(1, 0)], "seed {seed}, cut {cut}");
    }
}

/// A power cut can shorten one segment and leave the next one intact, because unflushed files reach the disk
/// independently. Compaction leaves the same kind of gap in a flushed log.
#[test]
fn power_cut_gap_truncates_the_log_but_compaction_gap_does_not() {
    let is_marker = |name: &String| name.ends_with(".unsynced.deleted");
    for (how, remaining) in
        [("lost", vec![0]), ("synced", vec![0, 2, 3, 4, 5]), ("opened by Kafka", vec![0, 2, 3, 4, 5])]
    {
        let mut fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
        for _ in 0..6 {
            fixture.append(1, 300);
        }
        assert_eq!(
            fixture.names().iter().filter(|name| is_marker(name)).count(),
            2,
            "one for each segment but the first"
        );
        match how {
            "synced" => {
                fixture.log().sync().unwrap();
                fixture.log().allow_gaps(GapLimits { known: 2, inherited: 0 }).unwrap();
            }
            // Kafka removes all `.deleted` files when it opens a log, before it compacts.
            "opened by Kafka" => {
                for name in fixture.names().iter().filter(|name| name.ends_with(".deleted")) {
                    fixture.disk.remove_file(&fixture.path(name)).unwrap();
                }
            }
            _ => {}
        }
        fixture.tamper(ACTIVE, |content| content.truncate(content.len() / 2));
        for _ in 0..2 {
            assert!(fixture.crash().is_empty());
            assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), remaining, "{how}");
            assert_eq!(fixture.log().log_end_offset(), remaining.last().unwrap() + 1, "{how}");
            assert!(!fixture.names().iter().any(is_marker), "{how}: recovery removes the markers");
        }
    }
}

#[test]
fn replicated_gap_between_two_segments_is_not_data_loss() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    let offsets = [0, 1, 7, 8, 20];
    for offset in offsets {
        let mut builder = BatchBuilder::new(offset).leader_epoch(0);
        builder.append(1000, None, Some(&[b'x'; 300]), &[]);
        fixture.log().append_as_follower(&builder.build().unwrap(), 0).unwrap();
    }
    assert_eq!(fixture.log().segment_count(), 3);
    assert!(fixture.crash().is_empty());
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), offsets);
}

/// One fsync per log would make a startup with ten thousand logs slow.
#[test]
fn recovery_of_an_intact_log_fsyncs_none_of_its_files() {
    for checkpoint_after in [None, Some(1), Some(8), Some(9), Some(10)] {
        let simulated = SimulatedDisk::new(0);
        let mut fixture =
            LogFixture::on(simulated.disk(), LogOptions { index_interval_bytes: 400, ..LogOptions::default() });
        for time in 1..20 {
            fixture.log().append(Append::from_client(plain(1, 100, time), 0)).unwrap();
            if checkpoint_after == Some(time) {
                fixture.checkpoint();
            }
        }
        let before = format!("{:?}", query_all(fixture.log()));
        let operations = simulated.trace().len();
        assert!(fixture.crash().is_empty());
        let recovery = simulated.trace().split_off(operations);
        let syncs_a_file = |line: &String| line.contains("sync ") && !line.ends_with('/');
        assert!(!recovery.iter().any(syncs_a_file), "{checkpoint_after:?}: {recovery:#?}");
        assert_eq!(format!("{:?}", query_all(fixture.log())), before);
    }
}

#[test]
fn five_large_retried_batches_are_duplicates_after_a_crash() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 1 << 24, ..unverified() });
    let send = |fixture: &LogFixture, sequence| {
        let mut builder = BatchBuilder::new(0).producer(7, 0, sequence);
        builder.append(1000, None, Some(&vec![b'v'; 900_000]), &[]);
        fixture.log().append(Append::from_client(trusted(builder), 0)).unwrap()
    };
    assert!((0..5).all(|sequence| !send(&fixture, sequence).duplicate));
    assert!(fixture.crash().is_empty());
    assert!((0..5).all(|sequence| send(&fixture, sequence).duplicate));
}
