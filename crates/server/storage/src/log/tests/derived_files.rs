//! Indexes and checkpoint files: losing or corrupting one of them loses no other data.

use runtime::SimulatedDisk;

use super::*;

#[test]
fn segment_that_ends_at_a_checkpoint_keeps_its_time_index() {
    for seed in 0..32 {
        let simulated = SimulatedDisk::new(seed);
        let mut fixture = LogFixture::on(simulated.disk(), unverified());
        fixture.append(1, 10);
        fixture.checkpoint();
        fixture.log().roll().unwrap();
        fixture.append(1, 10);
        fixture.checkpoint();
        simulated.restore_power();
        assert!(fixture.crash().is_empty());
        assert_eq!(
            fixture.log().offset_for_timestamp(1000, u64::MAX).unwrap().map(|it| it.offset),
            Some(0),
            "seed {seed}"
        );
    }
}

#[test]
fn invalid_offset_index_loses_no_aborted_transaction() {
    let mut fixture = LogFixture::new(unverified());
    fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
    end_transaction(fixture.log(), 1, 0, false).unwrap();
    fixture.log().checkpoint().unwrap();
    fixture.checkpoint();
    fixture.tamper("00000000000000000000.index", |content| *content = vec![0, 0, 0, 1, 0, 0, 0, 7]);
    assert!(fixture.crash().is_empty());
    fixture.log().advance_high_watermark(3);
    assert_eq!(fixture.log().read(0, 10_000, true, Isolation::LastStable).unwrap().aborted, [(1, 0)]);
}

#[test]
fn corrupt_cleaner_checkpoint_is_rewritten() {
    let fixture = LogFixture::new(unverified());
    fixture.disk.write_durably(Path::new("/logs/cleaner-offset-checkpoint"), b"garbage").unwrap();
    let directory = fixture.directory.as_ref().unwrap();
    directory.set_cleaned_to(fixture.log(), 5).unwrap();
    assert_eq!(directory.cleaned_to().unwrap().get(&partition()), Some(&5));
}
