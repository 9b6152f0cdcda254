//! What a follower's truncation leaves behind, and the copy of a compacted log across elections.

use storage::{LogOptions, Truncation};

use super::*;
use crate::clients::operator;
use crate::integrity::{COMPACTED, busy_shape, bytes, churn, contains, put, strays};

/// Lets a new replica copy about one record a second.
fn throttle(world: &mut World) {
    let mut client = world.client("operator");
    world.complete(async move {
        operator::configure(&mut client, None, &[("follower.replication.throttled.rate", "100")]).await;
        operator::configure(&mut client, Some(TOPIC), &[("follower.replication.throttled.replicas", "*")]).await;
    });
    world.settle();
}

fn keep_tombstones(world: &World, broker: NodeId) {
    let log = world.replica(broker).unwrap().log().clone();
    log.update_options(LogOptions { delete_retention_ms: FOREVER_MS as i64, ..(*log.options()).clone() }.into());
}

#[test]
fn killed_leader_drops_its_uncommitted_records_without_a_copy() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    world.write(A, "committed");
    world.partition(A, Cut::Isolate, FOREVER_MS);
    let _response = world.begin(world.send(A, "uncommitted"));
    world.wait_for("no append", WAIT_MS, |world| world.replica(A).unwrap().log_end() == 2);
    world.kill(A);
    world.await_leader(B);
    world.write(B, "next");
    world.network.heal();
    world.restart(A);
    world.settle();
    assert_eq!((world.values(), strays(&world, A)), (vec!["committed".to_owned(), "next".to_owned()], Vec::new()));
}

#[test]
fn records_that_an_election_after_an_outage_passes_over_are_reported() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.write(A, "committed");
    world.network.cut(B, A, Duration::from_millis(FOREVER_MS));
    world.network.cut(A, B, Duration::from_millis(FOREVER_MS));
    // The two logs now look as they would if B had been restored from a snapshot.
    let _response = world.begin(world.send(A, "perhaps acknowledged"));
    world.wait_for("no append", WAIT_MS, |world| world.replica(A).unwrap().log_end() == 2);
    [1, A, B].into_iter().for_each(|node| world.kill(node));
    world.network.heal();
    [1, B].into_iter().for_each(|node| world.restart(node));
    world.await_leader(B);
    world.restart(A);
    world.settle();
    assert_eq!(strays(&world, A).iter().map(|it| it.truncation).collect::<Vec<_>>(), [Some(Truncation::AfterOutage)]);
}

#[test]
fn copy_of_a_compacted_log_continues_under_the_next_leader() {
    for keeps_tombstone in [None, Some(A), Some(B)] {
        let mut world = cluster(&busy_shape(), &[A, B], COMPACTED);
        throttle(&mut world);
        (0..20).for_each(|number| put(&mut world, &format!("key-{number}"), Some("value")));
        for key in ["doomed", "later"] {
            if let Some(broker) = keeps_tombstone.filter(|_| key == "later") {
                keep_tombstones(&world, broker);
            }
            put(&mut world, key, Some("old-value"));
            put(&mut world, key, None);
            churn(&mut world);
        }
        let purged = [A, B].map(|broker| world.replica(broker).unwrap().log().purged_offset().unwrap());
        assert!(purged[0] > 20 && (purged[1] > purged[0]) == (keeps_tombstone == Some(A)), "{purged:?}");
        let mut client = world.client("admin");
        world.complete(async move { admin::reassign(&mut client, &place(), vec![A, B, C]).await });
        world.wait_for("the copy does not start", WAIT_MS, |world| world.replica(C).is_some_and(|it| it.log_end() > 2));
        world.stop(C);
        world.stop(A);
        world.restart(C);
        let copy = world.replica(C).unwrap();
        assert!(copy.log_end() < 20);
        world.wait_for("the copy does not continue", WAIT_MS, |_| copy.log_end() >= 20);
        assert_eq!(copy.log().purged_offset().unwrap(), purged[1]);
        world.wait_for("the copy does not end", WAIT_MS, |world| world.registration().isr.contains(&C));
        assert_eq!((copy.log().truncation_count(), strays(&world, C)), (0, Vec::new()));
        assert!(!contains(&bytes(&world, C), "old-value"), "a deleted key has returned");
    }
}

#[test]
fn copy_that_continued_from_an_uncompacted_log_does_not_miss_a_tombstone() {
    const D: NodeId = 5;
    let mut world = cluster(&Shape { brokers: vec![A, B, C, D], ..busy_shape() }, &[A, B, D], COMPACTED);
    throttle(&mut world);
    let log = world.replica(B).unwrap().log().clone();
    log.update_options(LogOptions { min_compaction_lag_ms: FOREVER_MS as i64, ..(*log.options()).clone() }.into());
    put(&mut world, "early", None);
    churn(&mut world);
    keep_tombstones(&world, A);
    (0..20).for_each(|number| put(&mut world, &format!("before-{number}"), Some("value")));
    put(&mut world, "doomed", Some("old-value"));
    let value_end = log.log_end_offset();
    (0..20).for_each(|number| put(&mut world, &format!("after-{number}"), Some("value")));
    put(&mut world, "doomed", None);
    churn(&mut world);
    let purged = [A, B, D].map(|broker| world.replica(broker).unwrap().log().purged_offset().unwrap());
    assert!((1..10).contains(&purged[0]) && purged[1] == 0 && purged[2] > value_end + 20, "{purged:?}");
    let mut client = world.client("admin");
    world.complete(async move { admin::reassign(&mut client, &place(), vec![A, B, D, C]).await });
    for (leader, end) in [(A, 10), (B, value_end)] {
        world
            .wait_for("the copy stands still", WAIT_MS, |world| world.replica(C).is_some_and(|it| it.log_end() >= end));
        world.stop(C);
        world.stop(leader);
        assert_eq!(contains(&bytes(&world, C), "old-value"), leader == B);
        world.restart(C);
    }
    world.wait_for("the copy does not end", 3 * WAIT_MS, |world| world.registration().isr.contains(&C));
    assert!(!contains(&bytes(&world, C), "old-value"), "a deleted key has returned");
}
