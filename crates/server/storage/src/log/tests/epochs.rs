//! Decreasing leader epochs, as in a partition that was copied into a recreated topic.

use super::*;

const FIRST: &str = "00000000000000000000.log";

#[test]
fn recovery_keeps_batches_whose_epoch_falls() {
    for is_flushed in [false, true] {
        let mut bench = Bench::new(LogOptions::default());
        bench.log().append(Append::from_client(plain(2, 10, 1000), 5)).unwrap();
        let mut builder = BatchBuilder::new(2).leader_epoch(0);
        builder.append(1000, None, Some(b"appended by Kafka"), &[]);
        if is_flushed {
            bench.stop();
        }
        bench.tamper(FIRST, |content| content.extend_from_slice(&builder.build().unwrap()));
        assert!(bench.crash().is_empty());
        assert_eq!(read_all(bench.log(), 0, Isolation::LogEnd), [0, 2]);
        assert_eq!(bench.log().latest_epoch(), Some(0));
        assert_eq!(bench.append(1, 10).base_offset, 3);
        assert!(bench.crash().is_empty());
        assert_eq!(read_all(bench.log(), 0, Isolation::LogEnd), [0, 2, 3]);
    }
}

#[test]
fn power_loss_does_not_bring_truncated_batches_back_behind_new_ones() {
    for seed in 0..40 {
        let simulated = SimulatedDisk::new(seed);
        let mut bench = Bench::on(simulated.disk(), LogOptions::default());
        let append = |epoch| bench.log().append(Append::from_client(plain(1, 5000, 1000), epoch)).unwrap();
        for _ in 0..4 {
            append(1);
        }
        bench.checkpoint();
        bench.log().truncate_to(1).unwrap();
        bench.directory.as_ref().unwrap().lower_recovery_points(&[bench.log.clone().unwrap()]).unwrap();
        append(2);
        simulated.restore_power();
        assert!(bench.crash().is_empty());
        let end = bench.log().log_end_offset();
        assert!((1..=2).contains(&end), "seed {seed}: the log ends at {end}");
    }
}
