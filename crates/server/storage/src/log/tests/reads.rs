//! Reads, isolation levels and lookups by timestamp.

use super::*;

#[test]
fn reads_return_whole_batches_within_max_bytes() {
    let fixture = LogFixture::new(LogOptions { index_interval_bytes: 300, ..LogOptions::default() });
    let sizes: Vec<u64> = (0..50)
        .map(|n| {
            let before = fixture.log().size();
            fixture.append(2, 50 + n * 7);
            fixture.log().size() - before
        })
        .collect();
    let log = fixture.log();
    for from in 0..100i64 {
        let first = (from / 2) as usize;
        for max_bytes in [0u32, 1, 200, 1000, 3000, 100_000] {
            let fitting = sizes[first..]
                .iter()
                .scan(0, |sum, size| {
                    *sum += size;
                    Some(*sum)
                })
                .take_while(|&sum| sum <= u64::from(max_bytes))
                .last()
                .unwrap_or(0);
            let read = log.read(from, max_bytes, false, Isolation::LogEnd).unwrap();
            assert_eq!(read.slice.as_ref().map_or(0, |slice| u64::from(slice.length)), fitting, "{from} {max_bytes}");
            let read = log.read(from, max_bytes, true, Isolation::LogEnd).unwrap();
            let slice = read.slice.unwrap();
            assert_eq!(u64::from(slice.length), fitting.max(sizes[first]), "{from} {max_bytes} at least one");
            let bytes = slice.read().unwrap();
            let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
            assert_eq!(batches[0].base_offset(), from / 2 * 2);
            assert_eq!(batches.last().unwrap().next_offset(), read.next_offset);
        }
    }
    assert!(log.read(100, 1000, true, Isolation::LogEnd).unwrap().slice.is_none());
    assert_eq!(log.read(101, 1000, true, Isolation::LogEnd).unwrap_err().code(), ErrorCode::OffsetOutOfRange);
    assert_eq!(log.read(-1, 1000, true, Isolation::LogEnd).unwrap_err().code(), ErrorCode::OffsetOutOfRange);
}

#[test]
fn consumers_see_up_to_the_high_watermark() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    for _ in 0..30 {
        fixture.append(1, 200);
    }
    let log = fixture.log();
    assert_eq!(read_all(log, 0, Isolation::HighWatermark), [0i64; 0]);
    for high_watermark in [1, 2, 5, 17, 30] {
        assert!(log.advance_high_watermark(high_watermark));
        assert_eq!(read_all(log, 0, Isolation::HighWatermark), (0..high_watermark).collect::<Vec<_>>());
    }
    assert!(!log.advance_high_watermark(3), "the high watermark never decreases");
    assert!(!log.advance_high_watermark(99), "the high watermark never passes the log end");
    assert_eq!(log.high_watermark(), 30);
}

#[test]
fn read_committed_stops_at_the_first_open_transaction_and_lists_aborted_ones() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 200, ..unverified() });
    let log = fixture.log();
    let append = |batch| log.append(Append::from_client(batch, 0)).unwrap().base_offset;
    assert_eq!(append(from_producer(1, 0, 0, 2, true)), 0);
    assert_eq!(append(from_producer(2, 0, 0, 1, true)), 2);
    assert_eq!(append(from_producer(3, 0, 0, 1, false)), 3);
    log.advance_high_watermark(4);
    assert_eq!(log.last_stable_offset(), 0);
    assert_eq!(end_transaction(log, 1, 0, false).unwrap().base_offset, 4);
    assert_eq!(log.last_stable_offset(), 0, "the marker is not replicated yet");
    log.advance_high_watermark(5);
    assert_eq!(log.last_stable_offset(), 2);
    end_transaction(log, 2, 0, true).unwrap();
    log.advance_high_watermark(6);
    assert_eq!(log.last_stable_offset(), 6);
    assert!(log.segment_count() > 1);
    let read = log.read(0, u32::MAX, true, Isolation::LastStable).unwrap();
    assert_eq!(read.aborted, [(1, 0)]);
    assert_eq!(log.read(3, u32::MAX, true, Isolation::LastStable).unwrap().aborted, [(1, 0)]);
    assert_eq!(log.read(5, u32::MAX, true, Isolation::LastStable).unwrap().aborted, []);
    assert_eq!(log.read(0, u32::MAX, true, Isolation::HighWatermark).unwrap().aborted, []);
}

#[test]
fn timestamp_lookup_finds_offsets_inside_compressed_batches() {
    let options = LogOptions { segment_bytes: 2000, index_interval_bytes: 200, ..LogOptions::default() };
    let mut fixture = LogFixture::new(options);
    for base in 0..40i64 {
        let codec = Codec::ALL[(base % 5) as usize];
        let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
        for record in 0..5 {
            // The timestamps within a batch are out of order: 4 0 1 2 3.
            builder.append(base * 100 + (record + 4) % 5, None, Some(&[base as u8; 40]), &[]);
        }
        fixture.log().append(Append::from_client(trusted(builder), 7)).unwrap();
    }
    for _ in 0..2 {
        let log = fixture.log();
        assert!(log.segment_count() > 2);
        let offset = |timestamp| {
            log.offset_for_timestamp(timestamp, u64::MAX).unwrap().map(|found| (found.offset, found.timestamp))
        };
        assert_eq!(offset(0), Some((0, 4)), "the first record that is not older");
        assert_eq!(offset(5), Some((5, 104)));
        assert_eq!(offset(1700), Some((85, 1704)));
        assert_eq!(offset(3904), Some((195, 3904)));
        assert_eq!(offset(3905), None);
        let last = log.offset_of_max_timestamp(u64::MAX).unwrap().unwrap();
        assert_eq!((last.offset, last.timestamp, last.leader_epoch), (195, 3904, 7));
        fixture.restart();
    }
    fixture.log().advance_high_watermark(200);
    fixture.log().delete_records_before(87).unwrap();
    assert_eq!(
        fixture.log().offset_for_timestamp(0, u64::MAX).unwrap().unwrap().offset,
        87,
        "deleted records are not found"
    );
}

#[test]
fn batch_is_never_altered_between_append_and_read() {
    let fixture = LogFixture::new(LogOptions::default());
    let mut builder = BatchBuilder::new(0).compression(Compression::new(Codec::Zstd));
    builder.append(17, Some(b"key"), Some(b"value"), &[(b"header", Some(b"x"))]);
    let bytes = builder.build().unwrap();
    fixture.append(4, 1);
    fixture.log().append(Append::from_client(ValidatedBatch::trusted(&bytes).unwrap(), 3)).unwrap();
    let slice = fixture.log().read(4, 1000, true, Isolation::LogEnd).unwrap().slice.unwrap();
    let read = slice.read().unwrap();
    assert_eq!(read[16..], bytes[16..], "only the offset and the epoch may change");
    let record = Records::new(&read).unwrap().next().unwrap().unwrap();
    assert_eq!((record.offset, record.value.as_deref()), (4, Some(&b"value"[..])));
}

/// The CRC does not cover a batch's base offset, and startup does not scan flushed data.
#[test]
fn corrupt_base_offset_never_moves_a_reader_backwards() {
    let mut fixture = LogFixture::new(LogOptions::default());
    for _ in 0..4 {
        fixture.append(2, 10);
    }
    let size = fixture.log().size() as u32 / 4;
    fixture.stop();
    // Write in place, like bit rot, so that startup does not detect a changed file.
    let file = fixture.disk.open(&fixture.path("00000000000000000000.log"), Open::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&(1i64 << 40).to_be_bytes())], 0).unwrap();
    fixture.open();
    let read = fixture.log().read(2, 2 * size, true, Isolation::LogEnd).unwrap();
    assert_eq!((read.slice.unwrap().position, read.next_offset), (size.into(), 6), "the other batches are intact");
    let error = fixture.log().read(0, 2 * size, true, Isolation::LogEnd).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
}

#[test]
fn aborts_written_together_are_both_reported() {
    let fixture = LogFixture::new(unverified());
    let log = fixture.log();
    for (id, sequence) in [(1, 0), (2, 0), (2, 1), (2, 2)] {
        log.append(Append::from_client(from_producer(id, 0, sequence, 1, true), 0)).unwrap();
    }
    let queued: Vec<_> = [1, 2]
        .map(|id| {
            let marker = EndTransactionMarker { committed: false, coordinator_epoch: 0 };
            let batch = trusted(BatchBuilder::end_transaction(id, 0, 2000, marker));
            let origin = Origin::Coordinator { transaction_version: 1 };
            log.queue(&Append { batch, leader_epoch: 0, origin, guard: None }).unwrap()
        })
        .into();
    log.write_queued();
    queued.into_iter().for_each(|queued| assert!(queued.written().is_ok()));
    log.advance_high_watermark(log.log_end_offset());
    // The read covers only the first records of both transactions, and must report both as aborted.
    let size = log.read(0, u32::MAX, true, Isolation::LastStable).unwrap().slice.unwrap().length;
    let half = size / 2;
    let mut aborted = log.read(0, half, true, Isolation::LastStable).unwrap().aborted;
    aborted.sort_unstable();
    assert_eq!(aborted, [(1, 0), (2, 1)]);
}

/// Ten indexed batches, with one corrupt byte in the sixth. Also returns the size of a batch.
fn corrupt_at(byte: usize) -> (LogFixture, u32) {
    let mut fixture = LogFixture::new(LogOptions { index_interval_bytes: 1, ..LogOptions::default() });
    (0..10).for_each(|_| _ = fixture.append(1, 100));
    let size = fixture.log().size() as usize / 10;
    fixture.restart();
    fixture.tamper("00000000000000000000.log", |content| content[5 * size + byte] ^= 0x40);
    (fixture, size as u32)
}

#[test]
fn read_returns_the_batches_before_a_corrupt_header() {
    const MAGIC: usize = 16;
    let (fixture, size) = corrupt_at(MAGIC);
    let read = |from| fixture.log().read(from, 5 * size + 1, true, Isolation::LogEnd);
    assert_eq!(read(0).unwrap().next_offset, 5);
    assert_eq!(read(5).unwrap_err().code(), ErrorCode::CorruptMessage);
}

#[test]
fn crc_mismatch_is_reported_on_a_first_or_repeated_read() {
    let (fixture, size) = corrupt_at(100);
    let read = |from| fixture.log().read(from, size, true, Isolation::LogEnd).map(drop).map_err(|error| error.code());
    let corrupt = Err(ErrorCode::CorruptMessage);
    assert_eq!([5, 4, 5, 5, 6].map(read), [corrupt, Ok(()), Ok(()), corrupt, Ok(())]);
}
