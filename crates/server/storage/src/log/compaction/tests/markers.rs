//! The producer state that a new replica derives from a compacted log.

use super::*;
use crate::RESET_PRODUCER_ID;

/// Compacts until all markers have expired, and copies the log as a follower does.
fn compacted_copy(leader: &LogFixture) -> LogFixture {
    for day in 1..=4 {
        (0..3).for_each(|_| append(leader, trusted(keyed(&[(0, Some(900))], Codec::None))));
        clean(leader, None, day * 2 * DAY, &OPTIONS).unwrap();
    }
    let follower = LogFixture::new(options());
    follower.log().append_as_follower(&batches(leader).concat().into(), 0).unwrap();
    follower.log().advance_high_watermark(i64::MAX);
    follower
}

#[test]
fn emptied_marker_starts_no_transaction() {
    let leader = LogFixture::new(options());
    end_transaction(&leader, 7, false);
    let follower = compacted_copy(&leader);
    assert!(batch::BatchView::parse(&batches(&follower)[0]).is_ok_and(|it| it.is_control() && it.count() == 0));
    assert_eq!(follower.log().last_stable_offset(), follower.log().log_end_offset());
}

#[test]
fn reset_marker_outlives_compaction() {
    let leader = LogFixture::new(options());
    append(&leader, trusted(keyed(&[(1, Some(1))], Codec::None).producer(7, 3, 0)));
    end_transaction(&leader, RESET_PRODUCER_ID, false);
    assert_eq!(compacted_copy(&leader).log().active_producers().unwrap(), []);
}
