//! A `.txnindex` that is lost or corrupt.

use super::*;

/// Overlapping transactions of two producers, some across segment boundaries. Every key is the same.
fn with_aborts() -> Bench {
    let bench = Bench::new(LogOptions { segment_bytes: 400, compact: true, ..unverified() });
    for round in 0..4 {
        for producer in [1, 2] {
            let mut builder = BatchBuilder::new(0).producer(producer, 0, round).transactional();
            builder.append(1000, Some(b"key"), Some(b"value"), &[]);
            bench.log().append(Append::from_client(trusted(builder), 0)).unwrap();
        }
        end_transaction(bench.log(), 1, 0, round % 2 == 0).unwrap();
        end_transaction(bench.log(), 2, 0, false).unwrap();
    }
    bench.log().advance_high_watermark(Offset::MAX);
    bench.checkpoint();
    bench
}

fn indexes(bench: &Bench) -> Vec<(String, Vec<u8>)> {
    let names = bench.names().into_iter().filter(|name| name.ends_with(".txnindex"));
    names.map(|name| (name.clone(), bench.disk.read(&bench.path(&name)).unwrap())).collect()
}

/// Removes, empties or shortens the file, or flips a bit in one of the fields of its first entry.
fn corrupt(bench: &Bench, name: &str, how: usize) {
    match how {
        0 => bench.disk.remove_file(&bench.path(name)).unwrap(),
        1 => bench.tamper(name, Vec::clear),
        2 => bench.tamper(name, |bytes| bytes.truncate(bytes.len() - 1)),
        _ => bench.tamper(name, |bytes| bytes[[1, 9, 17, 25, 33][how - 3]] ^= 0x20),
    }
}

fn rebuilt_by_scan(bench: &Bench) -> bool {
    (0..bench.log().log_end_offset()).filter(|offset| bench.log().check_txn_index(*offset).unwrap()).count() > 0
}

#[test]
fn lost_or_corrupt_index_is_rebuilt_by_the_start_or_without_a_checksum_by_the_scan() {
    let intact = indexes(&with_aborts());
    assert!(intact.len() > 2);
    for ((name, _), how) in intact.iter().flat_map(|index| (0..8).map(move |how| (index, how))) {
        for stop in ["clean", "kill", "no snapshots", "no checksum"] {
            let mut bench = with_aborts();
            if stop == "clean" {
                bench.stop();
            }
            corrupt(&bench, name, how);
            let is_lost = |it: &&String| match stop {
                "no snapshots" => it.ends_with(names::SNAPSHOT),
                _ => stop == "no checksum" && it.ends_with(names::TXN_CHECKSUM),
            };
            bench.names().iter().filter(is_lost).for_each(|it| bench.disk.remove_file(&bench.path(it)).unwrap());
            assert!(bench.crash().is_empty());
            assert!(!rebuilt_by_scan(&bench) || stop == "no checksum", "{name} {how} {stop}");
            assert_eq!(indexes(&bench), intact, "{name} {how} {stop}");
        }
    }
}

#[test]
fn compaction_rebuilds_a_lost_index_first_and_leaves_none_that_looks_corrupt() {
    let [intact, rebuilt] = [false, true].map(|is_lost| {
        let mut bench = with_aborts();
        bench.restart();
        if is_lost {
            indexes(&bench).iter().for_each(|(name, _)| corrupt(&bench, name, 0));
        }
        bench.log().advance_high_watermark(Offset::MAX);
        for _ in 0..3 {
            bench.compact();
            assert!(!rebuilt_by_scan(&bench));
        }
        (read_all(bench.log(), 0, Isolation::LogEnd), indexes(&bench))
    });
    assert_eq!(intact, rebuilt);
}

#[test]
fn offline_verification_reports_a_lost_index() {
    let bench = with_aborts();
    let damages = || {
        let log = bench.path(&names::file_name(0, names::LOG));
        crate::inspect::verify_segment(&bench.disk, &log, |_, _| {}).unwrap().damages.len()
    };
    assert_eq!(damages(), 0);
    corrupt(&bench, &names::file_name(0, names::TXN_INDEX), 0);
    assert_eq!(damages(), 1);
}
