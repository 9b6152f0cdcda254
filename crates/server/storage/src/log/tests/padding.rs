//! Zero padding after the last batch of a busy log: when it is written and when it is removed.

use super::*;

/// A log with three batches and padding.
fn busy(disk: Disk) -> Bench {
    let bench = Bench::on(disk, LogOptions { padding_writes_per_second: Some(2), ..LogOptions::default() });
    (0..3).for_each(|_| _ = bench.append(1, 100));
    assert!(zeros(&bench) > 0);
    bench
}

/// The number of padding bytes in the first segment. The last batch itself ends in one zero.
fn zeros(bench: &Bench) -> usize {
    let content = bench.disk.read(&bench.path("00000000000000000000.log")).unwrap();
    content.iter().rev().take_while(|&&byte| byte == 0).count() - 1
}

#[test]
fn padding_is_removed_when_the_write_rate_drops() {
    let bench = busy(Disk::memory());
    let is_due = || bench.directory.as_ref().unwrap().take_note_of_padding();
    assert_eq!(read_all(bench.log(), 0, Isolation::LogEnd), [0, 1, 2]);
    assert!(is_due());
    bench.log().trim_if_calm().unwrap();
    assert!(zeros(&bench) > 0 && is_due());
    bench.clock.advance(Duration::from_secs(2));
    bench.log().trim_if_calm().unwrap();
    for _ in 0..5 {
        assert!(zeros(&bench) == 0 && !is_due());
        bench.append(1, 100);
        bench.clock.advance(Duration::from_secs(2));
    }
}

#[test]
fn padding_is_truncated_after_a_kill() {
    let mut bench = busy(Disk::memory());
    assert!(bench.crash().is_empty());
    assert_eq!((zeros(&bench), bench.append(1, 100).base_offset), (0, 3));
}

#[test]
fn zeros_below_the_recovery_point_are_no_padding() {
    let mut bench = busy(Disk::memory());
    bench.checkpoint();
    let last = bench.log().size() as usize / 3 * 2;
    bench.tamper("00000000000000000000.log", |content| content[last..].fill(0));
    assert_eq!(bench.crash().len(), 1);
}

/// Runs `work` on a log with flushed padding and cuts the power. Expects `batches` batches and no padding.
fn survives_power_cut(batches: usize, work: impl Fn(&mut Bench)) {
    for seed in 0..20 {
        let simulated = SimulatedDisk::new(seed);
        let mut bench = busy(simulated.disk());
        bench.log().sync().unwrap();
        work(&mut bench);
        simulated.restore_power();
        assert!(bench.crash().is_empty(), "seed {seed}");
        assert_eq!(zeros(&bench), 0, "seed {seed}");
        assert_eq!(read_all(bench.log(), 0, Isolation::LogEnd).len(), batches, "seed {seed}");
    }
}

#[test]
fn padding_does_not_come_back_in_front_of_a_synced_segment() {
    survives_power_cut(4, |bench| {
        bench.log().roll().unwrap();
        bench.append(1, 100);
        bench.log().sync().unwrap();
    });
}

#[test]
fn padding_does_not_come_back_where_recovery_does_not_look() {
    survives_power_cut(3, |bench| {
        bench.log().roll().unwrap();
        bench.checkpoint();
    });
    survives_power_cut(3, |bench| {
        bench.checkpoint();
        bench.log().roll().unwrap();
    });
    survives_power_cut(3, |bench| {
        bench.log().roll().unwrap();
        bench.stop();
    });
    survives_power_cut(3, Bench::stop);
    survives_power_cut(3, |bench| {
        bench.checkpoint();
        bench.crash();
        bench.stop();
    });
}
