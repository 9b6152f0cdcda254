//! Tests timestamp lookups against a model: they find exactly the records that remain after deletion and compaction.

use super::*;

/// Offset and timestamp of every record that a consumer can read.
fn remaining(fixture: &LogFixture) -> Vec<(Offset, i64)> {
    let records = batches(fixture).into_iter().flat_map(|batch| Records::new(&batch).unwrap().map(Result::unwrap));
    records.map(|it| (it.offset, it.timestamp)).filter(|it| it.0 >= fixture.log().log_start_offset()).collect()
}

fn check_lookups(fixture: &LogFixture) {
    let log = fixture.log();
    let records = remaining(fixture);
    let first_from = |timestamp: i64| records.iter().copied().find(|record| record.1 >= timestamp);
    for timestamp in 0..31 {
        let found = log.offset_for_timestamp(timestamp, u64::MAX).unwrap();
        assert_eq!(found.map(|it| (it.offset, it.timestamp)), first_from(timestamp), "timestamp {timestamp}");
    }
    let highest = records.iter().map(|record| record.1).max().filter(|timestamp| *timestamp >= 0);
    let found = log.offset_of_max_timestamp(u64::MAX).unwrap();
    assert_eq!(found.map(|it| (it.offset, it.timestamp)), highest.and_then(first_from), "max timestamp");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn lookups_by_time_see_only_the_remaining_records(
        written in prop::collection::vec(prop::collection::vec((0u8..8, -1i64..30), 1..4), 1..25),
        deleted in 0.0..1.1f64,
    ) {
        let mut fixture = LogFixture::new(options());
        for (number, records) in written.iter().enumerate() {
            // The last batch of a producer stays as an empty batch, with its old timestamps.
            let mut builder = BatchBuilder::new(0).producer(number as i64, 0, 0);
            for (key, timestamp) in records {
                builder.append(*timestamp, Some(&[*key]), Some(&[b'v'; 150]), &[]);
            }
            append(&fixture, trusted(builder));
        }
        clean(&fixture, None, 0, &OPTIONS);
        check_lookups(&fixture);
        let end = fixture.log().log_end_offset();
        fixture.log().delete_records_before(end.min((end as f64 * deleted) as Offset)).unwrap();
        check_lookups(&fixture);
        fixture.restart();
        check_lookups(&fixture);
    }
}
