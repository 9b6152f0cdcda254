//! A closed segment that is removed from a log whose offsets cannot show the loss.

use super::*;

#[test]
fn segment_that_is_removed_just_after_a_compaction_is_missed_after_a_kill() {
    for (is_removed, has_failed) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut bench = Bench::new(LogOptions { segment_bytes: 200, compact: true, ..LogOptions::default() });
        for key in 0..5 {
            let mut builder = BatchBuilder::new(0);
            (0..2).for_each(|_| _ = builder.append(1000, Some(&[key]), Some(&[7; 50]), &[]));
            bench.log().append(Append::from_client(trusted(builder), 0)).unwrap();
        }
        bench.log().advance_high_watermark(Offset::MAX);
        let (run, logs) = (crate::Run::new(EPOCH, false, Vec::new()), || bench.log.iter().cloned().collect());
        bench.directory.as_ref().unwrap().record_run(&run, &logs).unwrap();
        let size = bench.log().size();
        bench.compact();
        assert!(bench.log().size() < size);
        if is_removed {
            bench.disk.remove_file(&bench.path(&names::file_name(2, names::LOG))).unwrap();
        }
        if has_failed {
            bench.directory.as_ref().unwrap().fail(&"a file is not found");
        }
        assert!(bench.crash().is_empty());
        let missing = bench.directory.as_ref().unwrap().missing_segments().unwrap();
        assert_eq!(missing.get(&partition()), is_removed.then_some(&2));
    }
}
