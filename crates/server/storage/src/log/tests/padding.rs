//! Zero padding after the last batch of a busy log: when it is written and when it is removed.

use super::*;

/// A log with three batches and padding.
fn busy(disk: Disk) -> LogFixture {
    let fixture = LogFixture::on(disk, LogOptions { padding_writes_per_second: Some(2), ..LogOptions::default() });
    (0..3).for_each(|_| _ = fixture.append(1, 100));
    assert!(zeros(&fixture) > 0);
    fixture
}

/// The number of padding bytes in the first segment. The last batch itself ends in one zero.
fn zeros(fixture: &LogFixture) -> usize {
    let content = fixture.disk.read(&fixture.path("00000000000000000000.log")).unwrap();
    content.iter().rev().take_while(|&&byte| byte == 0).count() - 1
}

#[test]
fn padding_is_removed_when_the_write_rate_drops() {
    let fixture = busy(Disk::memory());
    let is_due = || fixture.directory.as_ref().unwrap().take_padding_flag();
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 1, 2]);
    assert!(is_due());
    fixture.log().trim_padding_if_quiet().unwrap();
    assert!(zeros(&fixture) > 0 && is_due());
    fixture.clock.advance(Duration::from_secs(2));
    fixture.log().trim_padding_if_quiet().unwrap();
    for _ in 0..5 {
        assert!(zeros(&fixture) == 0 && !is_due());
        fixture.append(1, 100);
        fixture.clock.advance(Duration::from_secs(2));
    }
}

#[test]
fn padding_is_truncated_after_a_kill() {
    let mut fixture = busy(Disk::memory());
    assert!(fixture.crash().is_empty());
    assert_eq!((zeros(&fixture), fixture.append(1, 100).base_offset), (0, 3));
}

#[test]
fn zeros_below_the_recovery_point_are_not_padding() {
    let mut fixture = busy(Disk::memory());
    fixture.checkpoint();
    let last = fixture.log().size() as usize / 3 * 2;
    fixture.tamper("00000000000000000000.log", |content| content[last..].fill(0));
    assert_eq!(fixture.crash().len(), 1);
}

/// Runs `work` on a log with flushed padding and cuts the power. Expects `batches` batches and no padding.
fn survives_power_cut(batches: usize, work: impl Fn(&mut LogFixture)) {
    for seed in 0..20 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = busy(simulated.disk());
        fixture.log().sync().unwrap();
        work(&mut fixture);
        simulated.restore_power();
        assert!(fixture.crash().is_empty(), "seed {seed}");
        assert_eq!(zeros(&fixture), 0, "seed {seed}");
        assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd).len(), batches, "seed {seed}");
    }
}

#[test]
fn padding_does_not_reappear_before_a_flushed_segment() {
    survives_power_cut(4, |fixture| {
        fixture.log().roll().unwrap();
        fixture.append(1, 100);
        fixture.log().sync().unwrap();
    });
}

#[test]
fn padding_does_not_reappear_in_segments_that_recovery_skips() {
    survives_power_cut(3, |fixture| {
        fixture.log().roll().unwrap();
        fixture.checkpoint();
    });
    survives_power_cut(3, |fixture| {
        fixture.checkpoint();
        fixture.log().roll().unwrap();
    });
    survives_power_cut(3, |fixture| {
        fixture.log().roll().unwrap();
        fixture.stop();
    });
    survives_power_cut(3, LogFixture::stop);
    survives_power_cut(3, |fixture| {
        fixture.checkpoint();
        fixture.crash();
        fixture.stop();
    });
}
