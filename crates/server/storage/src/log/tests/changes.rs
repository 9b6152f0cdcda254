//! Truncation, retention, deletion, and fsyncs.

use super::*;

#[test]
fn truncation_removes_whole_batches_with_their_epochs_and_producers() {
    let options = LogOptions { segment_bytes: 1000, index_interval_bytes: 100, ..unverified() };
    for target in 0..=40 {
        let fixture = LogFixture::new(options.clone());
        let log = fixture.log();
        for round in 0..20 {
            log.append(Append::from_client(from_producer(1, 0, round * 2, 2, false), round / 5)).unwrap();
        }
        log.advance_high_watermark(40);
        let truncated = log.truncate_to(target).unwrap();
        let end = target / 2 * 2;
        assert_eq!((truncated.log_end, truncated.changed), (end, target < 40));
        assert_eq!((log.log_end_offset(), log.high_watermark()), (end, end));
        assert_eq!(read_all(log, 0, Isolation::LogEnd), (0..end / 2).map(|n| n * 2).collect::<Vec<_>>());
        let epochs: Vec<_> =
            log.epoch_starts().unwrap().iter().map(|start| (start.epoch, start.start_offset)).collect();
        let expected: Vec<_> =
            (0..4).map(|epoch| (epoch, i64::from(epoch) * 10)).filter(|&(_, start)| start < end).collect();
        assert_eq!(epochs, expected, "{target}");
        let last = log.active_producers().unwrap().first().map_or(-1, |producer| producer.last_sequence);
        assert_eq!(i64::from(last), end - 1);
        let next = log.append(Append::from_client(from_producer(1, 0, end as i32, 2, false), 9)).unwrap();
        assert_eq!(next.base_offset, end);
        assert_eq!(read_all(log, end, Isolation::LogEnd), [end]);
    }
}

#[test]
fn full_truncation_restarts_the_log_at_the_given_offset() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    for _ in 0..10 {
        fixture.append(1, 300);
    }
    fixture.checkpoint();
    fixture.log().truncate_fully_and_start_at(500).unwrap();
    let log = fixture.log();
    assert_eq!((log.log_start_offset(), log.log_end_offset(), log.high_watermark()), (500, 500, 500));
    assert_eq!((log.size(), log.segment_count(), log.latest_epoch()), (0, 1, None));
    assert_eq!(fixture.append(1, 10).base_offset, 500);
    fixture.directory.as_ref().unwrap().lower_recovery_points(&[fixture.log.clone().unwrap()]).unwrap();
    assert!(fixture.crash().is_empty());
    assert_eq!((fixture.log().log_start_offset(), fixture.log().log_end_offset()), (500, 501));
}

#[test]
fn epoch_without_records_does_not_outlive_a_truncation() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    log.append(Append::from_client(plain(5, 1, 1), 1)).unwrap();
    log.append(Append::from_client(plain(5, 1, 1), 4)).unwrap();
    let end = |epoch| log.epoch_end_offset(epoch).map(|end| (end.epoch, end.end_offset)).unwrap();
    assert_eq!([end(0), end(1), end(3), end(4), end(5)], [(0, 0), (1, 5), (1, 5), (4, 10), (-1, -1)]);
    log.truncate_to(5).unwrap();
    assert_eq!([end(1), end(4)], [(1, 5), (-1, -1)]);
    assert_eq!(log.epoch_of(4).unwrap(), Some(1));
}

#[test]
fn retention_deletes_only_eligible_segments() {
    let options = LogOptions { segment_bytes: 1000, retention_ms: 5000, ..LogOptions::default() };
    let mut fixture = LogFixture::new(options.clone());
    for n in 0..10 {
        fixture.log().append(Append::from_client(plain(1, 600, n * 1000), 0)).unwrap();
    }
    let log = fixture.log();
    log.sync().unwrap();
    assert!(log.retain(7_500).unwrap().is_none(), "nothing is deleted above the high watermark");
    log.advance_high_watermark(10);
    assert!(log.retain(5_000).unwrap().is_none(), "a segment exactly at retention.ms is kept");
    let removal = log.retain(7_500).unwrap().unwrap();
    assert_eq!(removal.delay(), Duration::from_secs(60));
    assert_eq!((log.log_start_offset(), log.segment_count()), (3, 7));
    assert_eq!(read_all(log, 3, Isolation::LogEnd), (3..10).collect::<Vec<_>>());
    let pending_deletions = |fixture: &LogFixture| {
        fixture.names().iter().filter(|name| name.ends_with(".deleted") && !is_gap_marker(name)).count()
    };
    assert!(pending_deletions(&fixture) >= 3);
    removal.run().unwrap();
    assert_eq!(pending_deletions(&fixture), 0);

    fixture.log().update_options(Arc::new(LogOptions { retention_bytes: 1500, retention_ms: -1, ..options.clone() }));
    fixture.log().retain(0).unwrap().unwrap().run().unwrap();
    assert_eq!(
        fixture.log().log_start_offset(),
        7,
        "retention keeps the fewest segments that total at least 1500 bytes"
    );

    fixture.log().update_options(Arc::new(LogOptions { delete: false, ..options.clone() }));
    assert!(fixture.log().retain(i64::MAX).unwrap().is_none(), "cleanup.policy=compact");
    fixture.log().delete_records_before(9).unwrap();
    fixture.log().retain(0).unwrap().unwrap().run().unwrap();
    assert_eq!((fixture.log().log_start_offset(), fixture.log().segment_count()), (9, 1));

    fixture.log().update_options(Arc::new(options));
    fixture.log().retain(i64::MAX).unwrap().unwrap().run().unwrap();
    let log = fixture.log();
    assert_eq!(
        (log.log_start_offset(), log.log_end_offset(), log.size()),
        (10, 10, 0),
        "the active segment is deleted too"
    );
    fixture.restart();
    assert_eq!((fixture.log().log_start_offset(), fixture.append(1, 1).base_offset), (10, 10));
}

#[test]
fn retention_uses_the_file_time_for_records_without_timestamps() {
    const HOUR: i64 = 3_600_000;
    let root = tempfile::tempdir().unwrap();
    let disk = Disk::os();
    let clock = Clock::system();
    LogDirectory::format(&disk, root.path(), CLUSTER, 1).unwrap();
    let directory = LogDirectory::open(&disk, root.path(), CLUSTER, 1, clock.clone()).unwrap();
    let options = LogOptions { retention_ms: HOUR, ..LogOptions::default() };
    let log = directory.create_log(partition(), Uuid::from_bytes([7; 16]), Arc::new(options));
    log.append(Append::from_client(plain(3, 10, types::NO_TIMESTAMP), 0)).unwrap();
    log.advance_high_watermark(3);
    assert!(log.retain(clock.now_ms()).unwrap().is_none());
    assert!(log.retain(clock.now_ms() + 2 * HOUR).unwrap().is_some());
    assert_eq!(log.log_start_offset(), 3);
}

#[test]
fn min_compaction_lag_uses_the_file_time_for_records_without_timestamps() {
    const HOUR: i64 = 3_600_000;
    let root = tempfile::tempdir().unwrap();
    let disk = Disk::os();
    let clock = Clock::system();
    LogDirectory::format(&disk, root.path(), CLUSTER, 1).unwrap();
    let directory = LogDirectory::open(&disk, root.path(), CLUSTER, 1, clock.clone()).unwrap();
    let options = LogOptions { compact: true, min_compaction_lag_ms: HOUR, ..LogOptions::default() };
    let log = directory.create_log(partition(), Uuid::from_bytes([7; 16]), Arc::new(options));
    log.append(Append::from_client(plain(3, 10, types::NO_TIMESTAMP), 0)).unwrap();
    log.roll().unwrap();
    log.advance_high_watermark(3);
    let first_uncleanable = |now_ms| log.cleanable(None, now_ms).unwrap().unwrap().first_uncleanable;
    assert_eq!(first_uncleanable(clock.now_ms()), 0);
    assert_eq!(first_uncleanable(clock.now_ms() + 2 * HOUR), 3);
}

#[test]
fn records_are_deleted_up_to_the_high_watermark_only() {
    let mut fixture = LogFixture::new(LogOptions::default());
    fixture.append(10, 10);
    fixture.log().advance_high_watermark(8);
    assert_eq!(fixture.log().delete_records_before(9).unwrap_err().code(), ErrorCode::OffsetOutOfRange);
    assert_eq!(fixture.log().delete_records_before(5).unwrap(), 5);
    assert_eq!(fixture.log().delete_records_before(2).unwrap(), 5, "the log start offset never decreases");
    assert_eq!(fixture.log().read(4, 1, true, Isolation::LogEnd).unwrap_err().code(), ErrorCode::OffsetOutOfRange);
    assert_eq!(read_all(fixture.log(), 5, Isolation::LogEnd), [0], "the read returns the whole batch");
    fixture.restart();
    assert_eq!(fixture.log().log_start_offset(), 5);
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().log_start_offset(), 5);
}

#[test]
fn deleted_log_frees_its_directory_name_immediately() {
    let fixture = LogFixture::new(LogOptions::default());
    fixture.append(1, 10);
    let slice = fixture.log().read(0, 1000, true, Isolation::LogEnd).unwrap().slice.unwrap();
    let removal = fixture.log().delete().unwrap().unwrap();
    assert!(!fixture.disk.exists(Path::new("/logs/orders-3")));
    assert!(slice.read().is_ok(), "a read in flight continues");
    let rejected = fixture.log().append(Append::from_client(plain(1, 1, 1), 0)).unwrap_err();
    assert_eq!(rejected.code(), ErrorCode::NotLeaderOrFollower);
    let directory = fixture.directory.as_ref().unwrap();
    assert_eq!(directory.log_count(), 0);
    let recreated = directory.create_log(partition(), Uuid::from_bytes([8; 16]), fixture.options.clone());
    recreated.append(Append::from_client(plain(1, 1, 1), 0)).unwrap();
    removal.run().unwrap();
    assert!(directory.leftovers().unwrap().removal.is_none());
    assert!(fixture.disk.exists(Path::new("/logs/orders-3")), "the new log is untouched");
}

#[test]
fn flushed_offset_and_flush_intervals_are_tracked() {
    let fixture = LogFixture::new(LogOptions { flush_messages: 5, flush_ms: 1000, ..LogOptions::default() });
    let log = fixture.log();
    fixture.append(3, 10);
    assert_eq!(log.synced_offset(), 0);
    assert!(!log.needs_sync(fixture.clock.now_ms()));
    assert!(log.needs_sync(fixture.clock.now_ms() + 1000), "flush.ms");
    fixture.append(2, 10);
    assert!(log.needs_sync(fixture.clock.now_ms()), "flush.messages");
    assert_eq!(log.sync_up_to(2).unwrap(), 5);
    assert_eq!((log.synced_offset(), log.recovery_point()), (5, 0));
    assert!(!log.needs_sync(i64::MAX));
    assert_eq!(log.checkpoint().unwrap().recovery_point, 5);
    log.truncate_to(3).unwrap();
    assert_eq!((log.synced_offset(), log.recovery_point()), (2, 2), "the truncation is not durable yet");
}

#[test]
fn new_epoch_starts_at_the_log_end_before_it_has_records() {
    let mut fixture = LogFixture::new(LogOptions::default());
    let end = |fixture: &LogFixture, epoch| {
        fixture.log().epoch_end_offset(epoch).map(|end| (end.epoch, end.end_offset)).unwrap()
    };
    fixture.log().begin_epoch(3).unwrap();
    assert_eq!((fixture.log().latest_epoch(), end(&fixture, 3)), (Some(3), (3, 0)));
    fixture.log().append(Append::from_client(plain(5, 1, 1), 3)).unwrap();
    fixture.log().begin_epoch(7).unwrap();
    assert_eq!((end(&fixture, 3), end(&fixture, 7)), ((3, 5), (7, 5)));
    fixture.restart();
    assert_eq!((fixture.log().latest_epoch(), end(&fixture, 3)), (Some(3), (3, 5)));
    fixture.log().begin_epoch(9).unwrap();
    fixture.log().append(Append::from_client(plain(5, 1, 1), 9)).unwrap();
    assert!(fixture.crash().is_empty());
    assert_eq!((end(&fixture, 3), end(&fixture, 9)), ((3, 5), (9, 10)));
}
