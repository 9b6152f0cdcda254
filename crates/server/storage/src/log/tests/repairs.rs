//! Seeded corruption, repairs and copies of truncated records, with power cuts.

use runtime::Random;

use super::*;
use crate::Truncation;

const CLEANER: CleanerOptions =
    CleanerOptions { dedupe_bytes: 1 << 12, load_factor: 0.9, io_bytes: 1000, fsyncs_first: true };

/// A flushed log with several epochs and segments. The seed determines its batches.
fn filled(disk: Disk, seed: u64) -> LogFixture {
    let options = LogOptions { segment_bytes: 1500, index_interval_bytes: 300, ..LogOptions::default() };
    let fixture = LogFixture::on(disk, options);
    let random = Random::seeded(seed);
    for number in 0..30 {
        let batch = plain(1 + random.next_u64() as usize % 3, random.next_u64() as usize % 80, 1000);
        fixture.log().append(Append::from_client(batch, number / 7)).unwrap();
    }
    fixture.checkpoint();
    fixture
}

fn bytes_in(disk: &Disk, directory: &Path) -> Vec<u8> {
    let segments = disk.list(directory).unwrap().into_iter().filter(|it| it.name.ends_with(".log"));
    segments.flat_map(|it| disk.read(&directory.join(it.name)).unwrap()).collect()
}

fn bytes_of(fixture: &LogFixture) -> Vec<u8> {
    bytes_in(&fixture.disk, Path::new("/logs/orders-3"))
}

/// Changes the first segment in place.
fn corrupt(fixture: &LogFixture, change: impl FnOnce(&mut Vec<u8>)) {
    let path = fixture.path(&names::file_name(0, names::LOG));
    let mut bytes = fixture.disk.read(&path).unwrap();
    let file = fixture.disk.open(&path, Open::ReadWrite).unwrap();
    change(&mut bytes);
    file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
    file.set_len(bytes.len() as u64).unwrap();
    file.sync_data().unwrap();
}

/// Builds the patches that repair the first segment of `log`. Returns `None` if `other` lacks an intact copy of a
/// required batch.
fn patches(log: &Log, other: &Log, gaps: Gaps) -> Option<Patches> {
    let mut range = log.segment_range(0).unwrap();
    let mut patches = Patches::new();
    while !range.is_empty() {
        let checked = log.check_batches(range.clone(), 400, gaps).unwrap();
        range.start = match log.read_verified(range.clone(), 400, gaps).unwrap() {
            Verified::Intact { records, next_offset } => {
                assert_eq!(
                    (checked.corruption, checked.bytes, checked.next_offset),
                    (None, records.len(), next_offset)
                );
                next_offset
            }
            Verified::Corrupt { reason, next_offset: end } => {
                assert_eq!((checked.corruption, checked.next_offset), (Some(reason), end));
                let mut offset = range.start;
                while offset < end {
                    let read = other.read_verified(offset..end, 400, gaps).unwrap();
                    let Verified::Intact { records, next_offset } = read else { return None };
                    patches.entry(range.start).or_default().extend(records);
                    offset = next_offset;
                }
                end
            }
        };
    }
    Some(patches)
}

fn repair(fixture: &LogFixture, other: &LogFixture, gaps: Gaps) -> Result<(), StorageError> {
    let patches = patches(fixture.log(), other.log(), gaps).expect("the other log has the batches");
    assert!(!patches.is_empty(), "the corruption was not found");
    fixture.log().repair(0, &patches, gaps)?.unwrap().run()
}

#[test]
fn every_flipped_bit_of_a_segment_is_found_and_repaired() {
    let fixture = filled(Disk::memory(), 1);
    let other = filled(Disk::memory(), 1);
    let intact = bytes_of(&other);
    let mut position = 0;
    assert_eq!(patches(fixture.log(), other.log(), Gaps::Rejected), Some(Patches::new()));
    let end = fixture.log().segment_range(0).unwrap().end;
    for batch in Batches::new(&intact).map(Result::unwrap).take_while(|it| it.base_offset() < end) {
        // Every bit outside the CRC, and one bit of each byte inside.
        for bit in (0..17 * 8).chain((17 * 8..batch.size() * 8).step_by(7)) {
            corrupt(&fixture, |bytes| bytes[position + bit / 8] ^= 1 << (bit % 8));
            println!("bit {bit} of the batch at {position}");
            repair(&fixture, &other, Gaps::Allowed).unwrap();
            assert!(bytes_of(&fixture) == intact);
        }
        position += batch.size();
    }
}

#[test]
fn two_corrupt_replicas_are_restored_exactly_or_left_unchanged() {
    let mut repaired = 0;
    for seed in 0..300 {
        let replicas = [0, 1].map(|_| filled(Disk::memory(), seed));
        let random = Random::seeded(!seed);
        let intact = bytes_of(&replicas[0]);
        let below = |limit: usize| random.next_u64() as usize % limit;
        for fixture in &replicas {
            corrupt(fixture, |bytes| match (below(4), below(bytes.len())) {
                (0, at) => bytes.truncate(at),
                (1, at) => bytes.iter_mut().skip(at).take(below(300)).for_each(|byte| *byte = 0),
                (_, at) => bytes[at] ^= 1 << below(8),
            });
        }
        let Some(patches) = patches(replicas[0].log(), replicas[1].log(), Gaps::Rejected) else { continue };
        let before = bytes_of(&replicas[0]);
        let is_repaired = replicas[0].log().repair(0, &patches, Gaps::Rejected).is_ok();
        assert!(bytes_of(&replicas[0]) == if is_repaired { intact } else { before }, "seed {seed}");
        repaired += usize::from(is_repaired);
    }
    assert!(repaired > 100, "{repaired}");
}

#[test]
fn repair_completes_the_epochs_that_were_rebuilt_around_the_corruption() {
    let mut fixture = filled(Disk::memory(), 2);
    let other = filled(Disk::memory(), 2);
    fixture.stop();
    // The length of the first batch.
    corrupt(&fixture, |bytes| bytes[9] ^= 4);
    fixture.disk.remove_file(&fixture.path(names::EPOCHS)).unwrap();
    fixture.open();
    assert_eq!(fixture.log().epoch_of(0).unwrap(), None);
    repair(&fixture, &other, Gaps::Rejected).unwrap();
    assert_eq!(fixture.log().epoch_starts().unwrap(), other.log().epoch_starts().unwrap());
}

#[test]
fn patch_with_a_missing_batch_or_a_wrong_epoch_is_rejected() {
    let fixture = filled(Disk::memory(), 2);
    let other = filled(Disk::memory(), 2);
    corrupt(&fixture, |bytes| bytes[30] ^= 1);
    let before = bytes_of(&fixture);
    let mut wrong_epoch = patches(fixture.log(), other.log(), Gaps::Allowed).unwrap();
    batch::set_leader_epoch(wrong_epoch.get_mut(&0).unwrap(), 9);
    for patches in [Patches::new(), Patches::from([(0, Vec::new())]), wrong_epoch] {
        for gaps in [Gaps::Allowed, Gaps::Rejected] {
            assert!(matches!(fixture.log().repair(0, &patches, gaps), Err(StorageError::Corrupt { .. })));
            assert!(bytes_of(&fixture) == before);
        }
    }
}

#[test]
fn compaction_stops_at_a_corrupt_base_offset() {
    let fixture = filled(Disk::memory(), 4);
    fixture.log().update_options(Arc::new(LogOptions { compact: true, ..LogOptions::default() }));
    fixture.log().advance_high_watermark(Offset::MAX);
    corrupt(&fixture, |bytes| bytes[7] ^= 4);
    let cleaned =
        fixture.log().clean(&fixture.log().cleanable(None, 0).unwrap().unwrap(), &CLEANER, 0, &|_| true, &drop);
    assert!(matches!(cleaned, Err(StorageError::Corrupt { .. })), "{cleaned:?}");
}

/// Runs `work` with a power cut at each of its disk operations and after the last, and checks the recovered log.
fn cut_power_at_each_operation(
    prepare: impl Fn(&LogFixture),
    work: impl Fn(&LogFixture, u64) -> Result<(), StorageError>,
    check: impl Fn(&LogFixture, u64, bool),
) {
    for seed in types::test_size::seeds(0..6) {
        for operation in 0.. {
            println!("seed {seed}, operation {operation}");
            let simulated = SimulatedDisk::new(seed << 16 | operation);
            let mut fixture = filled(simulated.disk(), seed);
            prepare(&fixture);
            simulated.fail_after(operation, Fault::PowerCut);
            let is_done = work(&fixture, seed).is_ok();
            fixture.log = None;
            fixture.directory = None;
            simulated.clear_faults();
            simulated.restore_power();
            assert!(fixture.open().is_empty());
            check(&fixture, seed, is_done);
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn repair_survives_a_power_cut_at_any_operation() {
    let others: Vec<_> = (0..6).map(|seed| filled(Disk::memory(), seed)).collect();
    let patch = |seed: u64| {
        let intact = bytes_of(&others[seed as usize]);
        Patches::from([(0, Batches::new(&intact).next().unwrap().unwrap().bytes().to_vec())])
    };
    cut_power_at_each_operation(
        |fixture| corrupt(fixture, |bytes| bytes[62] ^= 1),
        |fixture, seed| fixture.log().repair(0, &patch(seed), Gaps::Rejected).map(drop),
        |fixture, seed, is_done| {
            let other = &others[seed as usize];
            let mut found = bytes_of(fixture);
            let intact = bytes_of(other);
            if !is_done {
                found[62] = intact[62];
            }
            assert!(found == intact);
            assert_eq!(read_all(fixture.log(), 9, Isolation::LogEnd), read_all(other.log(), 9, Isolation::LogEnd));
        },
    );
}

#[test]
fn truncated_records_are_in_the_log_or_in_a_copy_after_a_power_cut_at_any_operation() {
    let truncate = |fixture: &LogFixture, seed: u64| {
        let directory = fixture.directory.as_ref().unwrap();
        let offset = seed as Offset * 7;
        directory.limit_copies(1 << 20);
        directory.keep_copy(fixture.log(), offset, Truncation::Committed)?;
        fixture.log().truncate_to(offset).map(drop)
    };
    cut_power_at_each_operation(
        |_| {},
        truncate,
        |fixture, seed, _| {
            if fixture.log().log_end_offset() > seed as Offset * 7 {
                truncate(fixture, seed).unwrap();
            }
            let strays = fixture.directory.as_ref().unwrap().strays().unwrap();
            let copy = strays.iter().max_by_key(|it| it.bytes).unwrap();
            assert_eq!((copy.truncation, &copy.partition), (Some(Truncation::Committed), &partition()));
            let all = [bytes_of(fixture), bytes_in(&fixture.disk, &copy.path)].concat();
            assert!(all == bytes_of(&filled(Disk::memory(), seed)));
        },
    );
}

#[test]
fn copies_stay_within_their_limit_and_report_omitted_bytes() {
    let fixture = filled(Disk::memory(), 3);
    let directory = fixture.directory.as_ref().unwrap();
    let all = bytes_of(&fixture);
    directory.limit_copies(2000);
    let (path, omitted) = directory.keep_copy(fixture.log(), 0, Truncation::Committed).unwrap();
    let kept = bytes_in(&fixture.disk, &path);
    assert!((1600..=2000).contains(&kept.len()) && all.starts_with(&kept) && Batches::new(&kept).all(|it| it.is_ok()));
    assert_eq!(kept.len() + omitted as usize, all.len());
    for offset in 1..5 {
        directory.keep_copy(fixture.log(), offset, Truncation::Committed).unwrap();
    }
    let sizes: Vec<_> = directory.strays().unwrap().iter().map(|it| it.bytes as usize).collect();
    assert_eq!(sizes, [0, kept.len()]);
    directory.strays().unwrap().iter().for_each(|it| fixture.disk.remove_dir_all(&it.path).unwrap());
    fixture.clock.advance(Duration::from_secs(60));
    assert_eq!(directory.keep_copy(fixture.log(), 0, Truncation::Committed).unwrap().1, omitted);
}

#[test]
fn truncating_an_empty_log_creates_no_directory() {
    let fixture = LogFixture::new(LogOptions::default());
    assert!(!fixture.log().truncate_to(0).unwrap().changed);
    assert!(!fixture.disk.exists(&fixture.log().path()));
}

#[test]
fn purged_offset_covers_a_removed_tombstone_after_a_power_cut() {
    let clean = |log: &Log, cleaned_to, now_ms| {
        let cleanable = log.cleanable(cleaned_to, now_ms)?.unwrap();
        log.clean_replica(&cleanable, Some(log.log_end_offset()), &CLEANER, now_ms, &|_| true, &drop).map(drop)
    };
    let append = |fixture: &LogFixture, key: &[u8], value| {
        let mut builder = BatchBuilder::new(0);
        builder.append(1000, Some(key), value, &[]);
        fixture.log().append(Append::from_client(trusted(builder), 9)).unwrap();
        fixture.log().roll().unwrap();
        fixture.log().advance_high_watermark(Offset::MAX);
    };
    cut_power_at_each_operation(
        |fixture| {
            fixture.log().update_options(Arc::new(LogOptions { compact: true, ..LogOptions::default() }));
            append(fixture, b"deleted", None);
            clean(fixture.log(), None, 0).unwrap();
            append(fixture, b"other", Some(&b"value"[..]));
            fixture.checkpoint();
        },
        |fixture, _| clean(fixture.log(), Some(fixture.log().log_end_offset() - 1), 1 << 40),
        |fixture, _, is_done| {
            let tombstone = fixture.log().log_end_offset() - 2;
            let is_present = read_all(fixture.log(), 0, Isolation::LogEnd).contains(&tombstone);
            assert!((is_present && !is_done) || fixture.log().purged_offset().unwrap() == tombstone + 1);
        },
    );
}
