//! Detecting and rebuilding a lost or corrupt `.txnindex` file.

use super::*;

/// Overlapping transactions of two producers, some across segment boundaries. Every key is the same.
fn with_aborts() -> LogFixture {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 400, compact: true, ..unverified() });
    for round in 0..4 {
        for producer in [1, 2] {
            let mut builder = BatchBuilder::new(0).producer(producer, 0, round).transactional();
            builder.append(1000, Some(b"key"), Some(b"value"), &[]);
            fixture.log().append(Append::from_client(trusted(builder), 0)).unwrap();
        }
        end_transaction(fixture.log(), 1, 0, round % 2 == 0).unwrap();
        end_transaction(fixture.log(), 2, 0, false).unwrap();
    }
    fixture.log().advance_high_watermark(Offset::MAX);
    fixture.checkpoint();
    fixture
}

fn indexes(fixture: &LogFixture) -> Vec<(String, Vec<u8>)> {
    let names = fixture.names().into_iter().filter(|name| name.ends_with(".txnindex"));
    names.map(|name| (name.clone(), fixture.disk.read(&fixture.path(&name)).unwrap())).collect()
}

/// Removes, empties or shortens the file, or flips a bit in one of the fields of its first entry.
fn corrupt(fixture: &LogFixture, name: &str, how: usize) {
    match how {
        0 => fixture.disk.remove_file(&fixture.path(name)).unwrap(),
        1 => fixture.tamper(name, Vec::clear),
        2 => fixture.tamper(name, |bytes| bytes.truncate(bytes.len() - 1)),
        _ => fixture.tamper(name, |bytes| bytes[[1, 9, 17, 25, 33][how - 3]] ^= 0x20),
    }
}

fn rebuilt_by_scan(fixture: &LogFixture) -> bool {
    (0..fixture.log().log_end_offset()).filter(|offset| fixture.log().check_txn_index(*offset).unwrap()).count() > 0
}

#[test]
fn lost_or_corrupt_index_is_rebuilt_at_startup_or_by_the_scan_if_it_has_no_checksum() {
    let intact = indexes(&with_aborts());
    assert!(intact.len() > 2);
    for ((name, _), how) in intact.iter().flat_map(|index| (0..8).map(move |how| (index, how))) {
        for stop in ["clean", "kill", "no snapshots", "no checksum"] {
            let mut fixture = with_aborts();
            if stop == "clean" {
                fixture.stop();
            }
            corrupt(&fixture, name, how);
            let is_lost = |it: &&String| match stop {
                "no snapshots" => it.ends_with(names::SNAPSHOT),
                _ => stop == "no checksum" && it.ends_with(names::TXN_CHECKSUM),
            };
            fixture.names().iter().filter(is_lost).for_each(|it| fixture.disk.remove_file(&fixture.path(it)).unwrap());
            assert!(fixture.crash().is_empty());
            assert!(!rebuilt_by_scan(&fixture) || stop == "no checksum", "{name} {how} {stop}");
            assert_eq!(indexes(&fixture), intact, "{name} {how} {stop}");
        }
    }
}

#[test]
fn compaction_rebuilds_a_lost_index_first_and_leaves_valid_indexes() {
    let [intact, rebuilt] = [false, true].map(|is_lost| {
        let mut fixture = with_aborts();
        fixture.restart();
        if is_lost {
            indexes(&fixture).iter().for_each(|(name, _)| corrupt(&fixture, name, 0));
        }
        fixture.log().advance_high_watermark(Offset::MAX);
        for _ in 0..3 {
            fixture.compact();
            assert!(!rebuilt_by_scan(&fixture));
        }
        (read_all(fixture.log(), 0, Isolation::LogEnd), indexes(&fixture))
    });
    assert_eq!(intact, rebuilt);
}

#[test]
fn offline_verification_reports_a_lost_index() {
    let fixture = with_aborts();
    let corruption_count = || {
        let log = fixture.path(&names::file_name(0, names::LOG));
        crate::inspect::verify_segment(&fixture.disk, &log, |_, _| {}).unwrap().corruptions.len()
    };
    assert_eq!(corruption_count(), 0);
    corrupt(&fixture, &names::file_name(0, names::TXN_INDEX), 0);
    assert_eq!(corruption_count(), 1);
}
