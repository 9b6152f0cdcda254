//! Gaps between offsets, and flipped bits in the header fields that the CRC does not cover.

use batch::Batches;

use super::*;

/// The bits of the base offset, the length, the leader epoch and the magic byte.
const HEADER_BITS: usize = 17 * 8;
const BATCHES: usize = 12;
const PER_SEGMENT: usize = 6;
const CLEANER: CleanerOptions =
    CleanerOptions { dedupe_bytes: 1 << 12, load_factor: 0.9, io_bytes: 1000, fsyncs_first: true };

/// Returns a log with two segments of committed two-record batches, and the size of one batch.
fn filled() -> (LogFixture, usize) {
    let size = plain(2, 20, 1000).size();
    let segment_bytes = (PER_SEGMENT * size) as u32;
    let fixture =
        LogFixture::new(LogOptions { segment_bytes, index_interval_bytes: 2 * size as u32, ..LogOptions::default() });
    for number in 0..BATCHES {
        fixture.log().append(Append::from_client(plain(2, 20, 1000 + number as i64), number as i32 / 4)).unwrap();
    }
    fixture.log().advance_high_watermark(Offset::MAX);
    (fixture, size)
}

fn flip(fixture: &LogFixture, size: usize, batch: usize, bit: usize) {
    let path = fixture.path(&names::file_name((batch / PER_SEGMENT * PER_SEGMENT * 2) as Offset, names::LOG));
    let position = batch % PER_SEGMENT * size + bit / 8;
    let byte = fixture.disk.read(&path).unwrap()[position] ^ 1 << (bit % 8);
    fixture.disk.open(&path, Open::ReadWrite).unwrap().write_all_at(&[IoSlice::new(&[byte])], position as u64).unwrap();
}

/// Returns the bytes that a consumer reads starting at `from`, and whether it then gets CORRUPT_MESSAGE.
fn consume(log: &Log, mut from: Offset, max_bytes: usize) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    loop {
        match log.read(from, max_bytes as u32, true, Isolation::HighWatermark) {
            Ok(ReadResult { slice: Some(slice), next_offset, .. }) => {
                bytes.extend(slice.read().unwrap());
                from = next_offset;
            }
            result => return (bytes, result.is_err_and(|error| error.code() == ErrorCode::CorruptMessage)),
        }
    }
}

fn remove_marker(fixture: &LogFixture) {
    let [marker] = &Vec::from_iter(fixture.names().into_iter().filter(|it| is_gap_marker(it)))[..] else {
        panic!("{:?}", fixture.names())
    };
    fixture.disk.remove_file(&fixture.path(marker)).unwrap();
}

fn batch_at(offset: Offset) -> Bytes {
    let mut builder = BatchBuilder::new(offset).leader_epoch(5);
    builder.append(1000, Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap()
}

#[test]
fn no_read_returns_or_skips_a_batch_with_a_flipped_header_bit() {
    for is_inherited in [false, true] {
        let (mut fixture, size) = filled();
        let intact = consume(fixture.log(), 0, usize::MAX).0;
        if is_inherited {
            fixture.stop();
            remove_marker(&fixture);
            fixture.open();
        }
        for (batch, bit) in (0..BATCHES).flat_map(|batch| (0..HEADER_BITS).map(move |bit| (batch, bit))) {
            flip(&fixture, size, batch, bit);
            let log = fixture.log();
            let case = format!("bit {bit} of batch {batch}, inherited: {is_inherited}");
            for max_bytes in [1, 3 * size, usize::MAX] {
                assert!(consume(log, 0, max_bytes) == (intact[..batch * size].to_vec(), true), "{case}");
            }
            assert!(consume(log, batch as Offset * 2 + 1, usize::MAX) == (Vec::new(), true), "{case}");
            let rest = consume(log, batch as Offset * 2 + 2, usize::MAX);
            assert!(rest == (intact[(batch + 1) * size..].to_vec(), false), "{case}");
            let found = log.offset_for_timestamp(1000 + batch as i64, u64::MAX).ok().flatten();
            assert!(bit >= 64 || found.is_none_or(|it| it.offset == batch as Offset * 2), "{case}");
            let restored = log.restore_header(batch as Offset * 2..batch as Offset * 2 + 2, size).unwrap();
            assert!(restored.as_deref() == Some(&intact[batch * size..][..size]), "{case}");
            flip(&fixture, size, batch, bit);
        }
    }
}

#[test]
fn recovery_corrects_a_flipped_base_offset() {
    // The sign bit makes the header unreadable, like any other corruption.
    for (batch, bit) in
        [0, 5, 6, 9, 11].into_iter().flat_map(|batch| [0, 33, 56, 57, 58, 59, 63].map(|bit| (batch, bit)))
    {
        for is_clean in [false, true] {
            let (mut fixture, size) = filled();
            let intact = consume(fixture.log(), 0, usize::MAX).0;
            if is_clean {
                fixture.stop();
            }
            flip(&fixture, size, batch, bit);
            assert!(fixture.crash().is_empty());
            fixture.log().advance_high_watermark(Offset::MAX);
            // After a clean stop, recovery reads at most the end of the log, so a read detects any earlier corruption.
            let found = consume(fixture.log(), 0, usize::MAX);
            let is_reported = is_clean && found == (intact[..batch * size].to_vec(), true);
            assert!(found == (intact, false) || is_reported, "bit {bit} of batch {batch}, clean: {is_clean}");
            assert_eq!(fixture.log().log_end_offset(), 2 * BATCHES as Offset);
        }
    }
}

#[test]
fn recovery_that_starts_at_a_flipped_base_offset_does_not_rewrite_the_next_batch() {
    for bit in 0..5 {
        let mut fixture = LogFixture::new(LogOptions { index_interval_bytes: 0, ..LogOptions::default() });
        (0..12).for_each(|_| _ = fixture.append(2, 20));
        fixture.restart();
        fixture.append(2, 20);
        let name = names::file_name(0, names::LOG);
        let size = plain(2, 20, 1000).size();
        let intact = fixture.disk.read(&fixture.path(&name)).unwrap();
        fixture.tamper(&name, |bytes| bytes[11 * size + 7] ^= 1 << bit);
        assert!(fixture.crash().is_empty(), "bit {bit}");
        assert!(fixture.disk.read(&fixture.path(&name)).unwrap()[..13 * size] == intact[..13 * size], "bit {bit}");
    }
}

#[test]
fn recovery_keeps_a_base_offset_that_is_consistent_with_the_next_segment() {
    let mut fixture = LogFixture::new(LogOptions::default());
    fixture.log().append_as_follower(&[batch_at(0), batch_at(3)].concat().into(), 5).unwrap();
    fixture.log().roll().unwrap();
    remove_marker(&fixture);
    fixture.disk.write_durably(&fixture.path("vltava-gaps-0-0.deleted"), b"").unwrap();
    fixture.crash();
    let stored = fixture.disk.read(&fixture.path(&names::file_name(0, names::LOG))).unwrap();
    assert!(Batches::stored(&stored).all(|batch| batch.unwrap().base_offset() != 1));
}

#[test]
fn compacted_segment_copied_into_a_stopped_log_keeps_all_batches() {
    let mut fixture = LogFixture::new(LogOptions::default());
    fixture.log().append_as_follower(&batch_at(0), 5).unwrap();
    fixture.stop();
    fixture.tamper(&names::file_name(0, names::LOG), |bytes| *bytes = [0, 3, 9, 11].map(batch_at).concat());
    assert!(fixture.open().is_empty());
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 3, 9, 11]);
}

#[test]
fn epoch_reset_at_a_segment_boundary_of_a_recreated_topic_is_not_corruption() {
    let size = plain(2, 20, 1000).size();
    let fixture = LogFixture::new(LogOptions { segment_bytes: size as u32, ..LogOptions::default() });
    for epoch in [0, 3, 4, 4, 0] {
        fixture.log().begin_epoch(epoch).unwrap();
        fixture.log().append(Append::from_client(plain(2, 20, 1000), epoch)).unwrap();
    }
    fixture.log().advance_high_watermark(Offset::MAX);
    let (bytes, is_corrupt) = consume(fixture.log(), 0, usize::MAX);
    assert_eq!((bytes.len(), is_corrupt), (5 * size, false));
}

#[test]
fn recovery_keeps_the_leader_epochs_despite_a_flipped_one() {
    for (batch, bit) in (0..BATCHES - 1).flat_map(|batch| [120, 121, 126].map(|bit| (batch, bit))) {
        let (mut fixture, size) = filled();
        let epochs = fixture.log().epoch_starts().unwrap();
        flip(&fixture, size, batch, bit);
        assert!(fixture.crash().is_empty());
        assert_eq!(fixture.log().epoch_starts().unwrap(), epochs, "bit {bit} of batch {batch}");
    }
}

#[test]
fn follower_accepts_only_gaps_within_the_gap_limits_and_persists_the_limits() {
    let mut fixture = LogFixture::new(LogOptions::default());
    let append = |offset, limits| fixture.log().append_with_gaps(&batch_at(offset), 5, |_| limits).is_ok();
    let limits = GapLimits { known: 4, inherited: 7 };
    assert_eq!(
        [append(0, None), append(7, None), append(8, Some(limits)), append(7, Some(limits))],
        [true, false, false, true]
    );
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().gap_limits().unwrap(), limits);
    assert_eq!(read_all(fixture.log(), 1, Isolation::LogEnd), [7]);
}

#[test]
fn log_without_a_valid_marker_may_have_gaps_up_to_its_end() {
    for other in [
        "vltava-gaps-",
        "vltava-gaps-1.deleted",
        "vltava-gaps--1-0.deleted",
        "vltava-gaps-0-99999999999999999999.deleted",
    ] {
        let mut fixture = LogFixture::new(LogOptions::default());
        fixture.log().append_as_follower(&[batch_at(0), batch_at(7)].concat().into(), 5).unwrap();
        fixture.stop();
        remove_marker(&fixture);
        fixture.disk.write_durably(&fixture.path(other), b"").unwrap();
        assert!(fixture.open().is_empty());
        assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 7]);
        fixture.log().append_as_follower(&batch_at(8), 5).unwrap();
        fixture.restart();
        assert_eq!(fixture.log().gap_limits().unwrap(), GapLimits { known: 0, inherited: 8 }, "{other}");
    }
}

#[test]
fn compaction_gaps_stay_valid_after_the_cleanup_policy_changes() {
    let mut fixture = LogFixture::new(LogOptions { segment_bytes: 200, ..LogOptions::default() });
    (0..7).for_each(|offset| _ = fixture.log().append_as_follower(&batch_at(offset), 5).unwrap());
    fixture.log().advance_high_watermark(Offset::MAX);
    fixture.log().update_options(Arc::new(LogOptions { compact: true, ..LogOptions::default() }));
    let cleanable = fixture.log().cleanable(None, 2000).unwrap().unwrap();
    fixture.log().clean(&cleanable, &CLEANER, 2000, &|_| true, &drop).unwrap();
    assert!(fixture.crash().is_empty());
    assert_eq!(fixture.log().gap_limits().unwrap(), GapLimits { known: 6, inherited: 0 });
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [5, 6]);
}

#[test]
fn removed_segment_is_neither_skipped_nor_hidden_by_compaction() {
    let (mut fixture, size) = filled();
    fixture.log().roll().unwrap();
    fixture.log().append(Append::from_client(plain(2, 20, 1000), 9)).unwrap();
    fixture.log().advance_high_watermark(Offset::MAX);
    fixture.stop();
    fixture.disk.remove_file(&fixture.path(&names::file_name(12, names::LOG))).unwrap();
    assert!(fixture.open().is_empty());
    let (bytes, is_corrupt) = consume(fixture.log(), 0, usize::MAX);
    assert_eq!((bytes.len(), is_corrupt), (PER_SEGMENT * size, true));
    fixture.log().update_options(Arc::new(LogOptions { compact: true, ..LogOptions::default() }));
    let cleaned =
        fixture.log().clean(&fixture.log().cleanable(None, 0).unwrap().unwrap(), &CLEANER, 0, &|_| true, &drop);
    assert!(matches!(cleaned, Err(StorageError::Corrupt { .. })), "{cleaned:?}");
}
