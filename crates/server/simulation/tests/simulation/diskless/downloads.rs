//! Followers' downloads that fail halfway.

use std::time::Duration;

use bucket_client::Faults;
use types::ErrorCode;

use super::DISKLESS;
use super::replication::diskless;
use crate::scenarios::{A, B, C, WAIT_MS};
use crate::world::World;

/// The records in an upload interval. A gap of this size does not look like a flipped bit.
const REPEATS: usize = 3;
const VALUES: [&str; 6] = ["first", "second", "third", "fourth", "fifth", "sixth"];

/// Several WAL objects are uploaded during one GET, so the next download has all of them.
fn slow_gets() -> Faults {
    Faults { get_delay: Duration::from_millis(1_200), ..Faults::latency() }
}

/// A WAL object that has this value.
fn object_with(world: &World, value: &str) -> Option<String> {
    let objects = world.bucket.objects();
    let has_value = |name: &String| objects[name].windows(value.len()).any(|bytes| bytes == value.as_bytes());
    world.wal_objects().into_iter().find(has_value)
}

/// Repeats each value in an object of its own, and waits for the acknowledgements. The object of `missing` is removed
/// as soon as it appears, which is before any slow GET of it arrives.
fn write_objects(world: &mut World, values: &[&str], missing: &str) {
    let mut responses = Vec::new();
    for value in values {
        responses.extend((0..REPEATS).map(|_| world.begin(world.send(A, value))));
        world.wait_for("the value is not uploaded", WAIT_MS, |world| object_with(world, value).is_some());
        if *value == missing {
            world.bucket.remove(object_with(world, value).unwrap());
        }
    }
    for response in responses {
        assert_eq!(world.finish(&response), Some(ErrorCode::None));
    }
}

#[test]
fn acknowledged_records_outlive_their_leader_after_a_download_has_failed_halfway() {
    // The followers download several objects together, of which one is missing.
    for missing in &VALUES[2..] {
        let mut world = diskless(DISKLESS);
        world.write(A, VALUES[1]);
        world.run_for(500);
        let direct = world.direct_bytes();

        world.bucket.set_faults(slow_gets());
        write_objects(&mut world, &VALUES[2..], missing);
        world.bucket.set_faults(Faults::latency());
        assert!(world.direct_bytes() > direct, "no download has failed");
        for follower in [B, C] {
            let limits = world.replica(follower).unwrap().log().gap_limits().unwrap();
            assert_eq!(limits.end(), 0, "broker {follower} has taken a gap");
        }

        world.kill(A);
        world.await_leadership(B);
        world.wait_for("the records are not committed again", WAIT_MS, |world| {
            world.replica(B).is_some_and(|it| it.high_watermark() == it.log_end())
        });
        let repeated = VALUES[2..].iter().flat_map(|value| [*value; REPEATS]);
        let expected: Vec<_> = VALUES[..2].iter().copied().chain(repeated).collect();
        assert_eq!(world.values(), expected);
    }
}
