//! A leader that cannot write to the store.

use types::ErrorCode;
use wire::fitness::Cause;

use super::DISKLESS;
use super::replication::diskless;
use crate::clients::{code, produce};
use crate::connection::Connection;
use crate::scenarios::{A, B, TOPIC, WAIT_MS, batch};
use crate::unfit::STEP_ASIDE_MS;
use crate::world::World;

fn write_with_acks_1(world: &mut World, value: &str) -> ErrorCode {
    let (network, mut request) = (world.network.clone(), produce(&(TOPIC.to_owned(), 0), batch(value), None));
    request.acks = 1;
    world.complete(async move {
        let mut connection = Connection::open(&network, A, "producer", runtime::Random::seeded(0)).unwrap();
        code(connection.ask(11, &request).await.unwrap().responses[0].partition_responses[0].error_code)
    })
}

#[test]
fn leader_without_the_store_hands_over_with_all_acknowledged_records() {
    let mut world = diskless(DISKLESS);
    world.bucket.set_reachable(A, false);
    let mut acknowledged = vec!["first".to_owned()];
    for value in (0..STEP_ASIDE_MS / 100).map(|it| it.to_string()) {
        acknowledged.extend((write_with_acks_1(&mut world, &value) == ErrorCode::None).then_some(value));
        world.run_for(80);
    }
    assert!(acknowledged.len() > 5);
    assert_eq!((world.registration().leader, world.leadership().2, world.causes(A)), (B, 3, vec![Cause::DeniedStore]));
    world.write(B, "last");
    acknowledged.push("last".to_owned());
    assert_eq!(world.values(), acknowledged);
    world.check_bucket();
    world.bucket.set_reachable(A, true);
    world.wait_for("the broker does not return", WAIT_MS, |world| world.causes(A).is_empty());
}

#[test]
fn outage_of_the_store_moves_nothing() {
    let mut world = diskless(DISKLESS);
    let before = world.leadership();
    world.bucket.set_available(false);
    world.begin(world.send(A, "waits"));
    world.run_for(2 * STEP_ASIDE_MS);
    assert_eq!((world.causes(A), world.causes(B)), (vec![Cause::DeniedStore], vec![Cause::DeniedStore]));
    world.check_bucket();
    world.bucket.set_available(true);
    world.run_for(2 * STEP_ASIDE_MS);
    assert_eq!((world.leadership(), world.causes(A)), (before, vec![]));
    assert_eq!(world.values(), ["first", "waits"]);
}

#[test]
fn leader_whose_uploads_alone_are_denied_stays_aside_until_they_succeed() {
    let rules: [fn(i32, &str, usize) -> bool; 3] = [
        |broker, _, bytes| broker == A && bytes > 0,
        |broker, name, _| broker == A && name.contains("/wal/"),
        // No test object has such a name.
        |broker, name, _| broker == A && tiering::wal::ObjectId::parse(name).is_some(),
    ];
    for rule in rules {
        let mut world = diskless(DISKLESS);
        world.bucket.deny_writes(rule);
        world.begin(world.send(A, "waits"));
        world.run_for(STEP_ASIDE_MS);
        assert_eq!(world.registration().leader, B);
        world.write(B, "last");
        for _ in 0..10 {
            assert_eq!(world.causes(A), [Cause::DeniedStore]);
            world.run_for(1_000);
        }
        world.bucket.deny_writes(|_, _, _| false);
        world.wait_for("the broker does not return", WAIT_MS, |world| world.causes(A).is_empty());
        world.check_bucket();
    }
}

#[test]
fn uploads_that_are_denied_to_all_brokers_move_nothing() {
    let rules: [fn(i32, &str, usize) -> bool; 2] = [|_, _, bytes| bytes > 0, |_, name, _| name.contains("/wal/")];
    for rule in rules {
        let mut world = diskless(DISKLESS);
        let before = world.leadership();
        world.bucket.deny_writes(rule);
        world.begin(world.send(A, "waits"));
        world.run_for(2 * STEP_ASIDE_MS);
        assert_eq!((world.causes(A), world.causes(B)), (vec![Cause::DeniedStore], vec![Cause::DeniedStore]));
        world.bucket.deny_writes(|_, _, _| false);
        world.run_for(2 * STEP_ASIDE_MS);
        assert_eq!((world.leadership(), world.causes(A), world.causes(B)), (before, vec![], vec![]));
        assert_eq!(world.values(), ["first", "waits"]);
    }
}
