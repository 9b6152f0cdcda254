//! Directed runs in which a leader learns late that `min.insync.replicas` was raised. If it commits alone, the
//! controller elects a follower that it wrongly takes for eligible, and P1 fails.

use metadata::ConfigResource;
use runtime::Random;

use super::Run;
use super::settings::MIN_IN_SYNC;
use crate::scenarios::{A, B, FOREVER_MS, TOPIC, cluster, shape};
use crate::script::Cut;
use crate::shape::Shape;
use crate::world::World;

/// Shorter than the time after which a broker is unfit for its stale metadata.
const STALL_MS: u64 = 2_800;

/// `A` leads and `B` follows. The setting has gone from 1 to 2, and `A` has not applied that yet.
fn after_unnoticed_raise(shape: &Shape) -> World {
    let mut run = Run::new(cluster(shape, &[A, B], &[]), Random::seeded(0));
    run.world.write(A, "one");
    run.world.stall_publisher(A, STALL_MS);
    run.configure(ConfigResource::topic(TOPIC), MIN_IN_SYNC, Some("2"));
    run.world
}

fn write_and_fail_over(mut world: World) {
    // The leader may still complete a parked fetch with the first record.
    for value in ["two", "three"] {
        world.begin(world.send(A, value));
        world.run_for(100);
    }
    world.run_for(STALL_MS + 500);
    assert_eq!(world.registration().leader, A);

    world.kill(A);
    world.network.heal();
    world.run_for(15_000);
    assert_eq!(world.registration().leader, B);
    world.restart(A);
    world.settle();
}

#[test]
fn leader_cannot_shrink_the_isr_before_it_knows_the_new_minimum() {
    let settings = vec![("replica.lag.time.max.ms", "1000"), ("replica.fetch.wait.max.ms", "500")];
    let world = after_unnoticed_raise(&Shape { settings, ..shape(1) });
    world.network.cut(B, A, std::time::Duration::from_millis(FOREVER_MS));
    write_and_fail_over(world);
}

#[test]
fn leader_applies_the_new_minimum_before_a_smaller_isr_of_the_same_image() {
    let world = after_unnoticed_raise(&shape(1));
    world.partition(B, Cut::Isolate, FOREVER_MS);
    write_and_fail_over(world);
}
