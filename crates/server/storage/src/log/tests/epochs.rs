//! Decreasing leader epochs, as in a partition that was copied into a recreated topic.

use super::*;

const FIRST: &str = "00000000000000000000.log";

#[test]
fn recovery_keeps_batches_with_a_decreasing_epoch() {
    for is_flushed in [false, true] {
        let mut fixture = LogFixture::new(LogOptions::default());
        fixture.log().append(Append::from_client(plain(2, 10, 1000), 5)).unwrap();
        let mut builder = BatchBuilder::new(2).leader_epoch(0);
        builder.append(1000, None, Some(b"appended by Kafka"), &[]);
        if is_flushed {
            fixture.stop();
        }
        fixture.tamper(FIRST, |content| content.extend_from_slice(&builder.build().unwrap()));
        assert!(fixture.crash().is_empty());
        assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 2]);
        assert_eq!(fixture.log().latest_epoch(), Some(0));
        assert_eq!(fixture.append(1, 10).base_offset, 3);
        assert!(fixture.crash().is_empty());
        assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 2, 3]);
    }
}

#[test]
fn truncated_batches_do_not_reappear_after_new_ones_on_power_loss() {
    for seed in 0..40 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), LogOptions::default());
        let append = |epoch| fixture.log().append(Append::from_client(plain(1, 5000, 1000), epoch)).unwrap();
        for _ in 0..4 {
            append(1);
        }
        fixture.checkpoint();
        fixture.log().truncate_to(1).unwrap();
        fixture.directory.as_ref().unwrap().lower_recovery_points(&[fixture.log.clone().unwrap()]).unwrap();
        append(2);
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        let end = fixture.log().log_end_offset();
        assert!((1..=2).contains(&end), "seed {seed}: the log ends at {end}");
    }
}
