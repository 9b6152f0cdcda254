//! Segments that contain messages of record formats 0 and 1.

use super::*;
use crate::inspect::verify_segment;

const FIRST: &str = "00000000000000000000.log";
const SNAPPY: u8 = 2;

fn message(magic: u8, attributes: u8, offset: Offset, timestamp: i64, key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut covered = vec![magic, attributes];
    if magic == 1 {
        covered.extend(timestamp.to_be_bytes());
    }
    for field in [key, Some(value)] {
        covered.extend(field.map_or(-1, |field| field.len() as i32).to_be_bytes());
        covered.extend(field.unwrap_or_default());
    }
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &covered) as u32;
    [&offset.to_be_bytes()[..], &(covered.len() as i32 + 4).to_be_bytes(), &crc.to_be_bytes(), &covered].concat()
}

/// The record at an offset has timestamp 1000 + offset. Offsets 1 and 6 have the same key, and so do 4 and 9.
fn record(magic: u8, stored_offset: Offset, offset: Offset) -> Vec<u8> {
    let key = if matches!(offset, 6 | 9) { offset - 5 } else { offset };
    message(magic, 0, stored_offset, 1000 + offset, Some(&[key as u8]), &[offset as u8])
}

fn wrapper(magic: u8, offsets: std::ops::Range<Offset>) -> Vec<u8> {
    let base = if magic == 0 { 0 } else { offsets.start };
    let inner: Vec<u8> = offsets.clone().flat_map(|offset| record(magic, offset - base, offset)).collect();
    // Raw snappy: the length, then one literal.
    let length = u8::try_from(inner.len()).ok().filter(|length| *length < 128).unwrap();
    let value = [&[length, 60 << 2, length - 1][..], &inner].concat();
    message(magic, SNAPPY, offsets.end - 1, 999 + offsets.end, None, &value)
}

/// Offsets 0 to 9 in both formats, plain and compressed.
fn old_messages() -> Vec<Vec<u8>> {
    vec![record(0, 0, 0), record(0, 1, 1), wrapper(0, 2..5), record(1, 5, 5), wrapper(1, 6..9), record(1, 9, 9)]
}

/// A log whose first segment was written by an old version of Kafka.
fn with_old_segment(options: LogOptions) -> LogFixture {
    let mut fixture = LogFixture::new(options);
    fixture.disk.create_dir_all(&fixture.path("")).unwrap();
    fixture.disk.write_durably(&fixture.path(FIRST), &old_messages().concat()).unwrap();
    assert!(fixture.crash().is_empty());
    fixture
}

fn bytes_from(log: &Log, mut from: Offset, max_bytes: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let read = log.read(from, max_bytes, true, Isolation::LogEnd).unwrap();
        let Some(slice) = read.slice else { return bytes };
        let batches = slice.read().unwrap();
        assert_eq!(read.next_offset, Batches::stored(&batches).last().unwrap().unwrap().next_offset());
        bytes.extend_from_slice(&batches);
        from = read.next_offset;
    }
}

#[test]
fn old_messages_survive_every_kind_of_start_and_are_served_unchanged() {
    let mut fixture = with_old_segment(LogOptions { index_interval_bytes: 1, ..LogOptions::default() });
    assert_eq!(fixture.append(5, 3).base_offset, 10);
    let content = fixture.disk.read(&fixture.path(FIRST)).unwrap();
    assert!(content.starts_with(&old_messages().concat()));
    for start in ["crash", "clean", "clean stop of Kafka"] {
        if start == "crash" {
            assert!(fixture.crash().is_empty());
        } else {
            fixture.stop();
            if start != "clean" {
                fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
            }
            assert!(fixture.open().is_empty());
        }
        for max_bytes in (1..400).step_by(13) {
            assert_eq!(bytes_from(fixture.log(), 0, max_bytes), content, "{start}, {max_bytes}");
        }
        let from_wrapper = &content[old_messages()[..2].concat().len()..];
        assert_eq!(bytes_from(fixture.log(), 3, u32::MAX), from_wrapper, "{start}");
    }
    let report = verify_segment(&fixture.disk, &fixture.path(FIRST), |_, _| {}).unwrap();
    assert_eq!((report.records, report.offsets, report.corruptions), (15, Some((0, 14)), vec![]));
}

#[test]
fn timestamps_are_found_inside_old_messages() {
    let fixture = with_old_segment(LogOptions::default());
    let found = |time| fixture.log().offset_for_timestamp(time, u64::MAX).unwrap().map(|it| (it.offset, it.timestamp));
    assert_eq!([found(0), found(1007), found(1010)], [Some((5, 1005)), Some((7, 1007)), None]);
    assert_eq!(fixture.log().offset_of_max_timestamp(u64::MAX).unwrap().unwrap().offset, 9);
}

#[test]
fn corrupt_old_message_ends_the_log() {
    let mut fixture = with_old_segment(LogOptions::default());
    fixture.disk.remove_file(&fixture.path("00000000000000000010.snapshot")).unwrap();
    fixture.tamper(FIRST, |content| *content.last_mut().unwrap() ^= 1);
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().log_end_offset(), 9);
}

#[test]
fn follower_appends_and_truncates_old_messages() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 140, ..LogOptions::default() });
    let current = |offset| {
        let mut builder = BatchBuilder::new(offset).leader_epoch(3);
        builder.append(2000, None, Some(b"new"), &[]);
        builder.build().unwrap().to_vec()
    };
    // A topic's format could be lowered again, so an old message may follow a batch that has an epoch.
    let all = [old_messages().concat(), current(10), record(1, 11, 11)].concat();
    let fetched = Bytes::from([&all[..], &record(1, 12, 12)[..30]].concat());
    assert_eq!(fixture.log().append_as_follower(&fetched, 3).unwrap().unwrap().last_offset, 11);
    assert!(fixture.names().contains(&"00000000000000000002.log".to_owned()), "a segment starts at its first record");
    assert!(fixture.log().append_as_follower(&wrapper(1, 6..9).into(), 3).is_err());
    assert_eq!(bytes_from(fixture.log(), 0, u32::MAX), all);
    assert!(fixture.crash().is_empty());
    assert_eq!(bytes_from(fixture.log(), 0, u32::MAX), all);
    assert_eq!(fixture.log().latest_epoch(), Some(3));
    assert_eq!(fixture.log().truncate_to(7).unwrap().log_end, 6);
}

#[test]
fn compaction_removes_superseded_records_from_old_messages() {
    let mut fixture = with_old_segment(LogOptions { compact: true, delete: false, ..LogOptions::default() });
    let log = fixture.log();
    log.roll().unwrap();
    log.advance_high_watermark(10);
    let options = CleanerOptions { dedupe_bytes: 1 << 16, load_factor: 0.9, io_bytes: 1000, fsyncs_first: true };
    let cleanable = log.cleanable(None, 0).unwrap().unwrap();
    log.clean(&cleanable, &options, 0, &|_| true, &|removal| removal.run().unwrap()).unwrap().unwrap();
    assert!(fixture.crash().is_empty());
    let bytes = fixture.log().read(0, u32::MAX, true, Isolation::LogEnd).unwrap().slice.unwrap().read().unwrap();
    let batches: Vec<_> = Batches::stored(&bytes).map(Result::unwrap).collect();
    assert_eq!(batches.iter().map(|batch| batch.magic()).collect::<Vec<_>>(), [0, 2, 1, 1, 1]);
    let records = batches.iter().flat_map(|batch| Records::new(&bytes.slice_ref(batch.bytes())).unwrap());
    let kept: Vec<_> = records.map(Result::unwrap).map(|record| (record.offset, record.value.unwrap()[0])).collect();
    assert_eq!(kept, [0, 2, 3, 5, 6, 7, 8, 9].map(|offset| (i64::from(offset), offset)));
}
