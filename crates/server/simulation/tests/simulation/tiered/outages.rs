//! When the winner of an election after an outage needs the bucket. Its first leader `A` has left the ISR by then, and
//! has one unacknowledged batch more than `B` and `C`.

use std::path::Path;
use std::time::Duration;

use runtime::Open;
use types::{NO_EPOCH, NodeId};

use crate::diskless::with_store;
use crate::scenarios::{A, B, C, FOREVER_MS, TOPIC, WAIT_MS, cluster, shape};
use crate::shape::{LOG_DIR, Shape};
use crate::world::World;

const CONTROLLER: NodeId = 1;
const BROKERS: [NodeId; 3] = [A, B, C];
const TIERED: &[(&str, &str)] = &[("remote.storage.enable", "true")];
const DISKLESS: &[(&str, &str)] = &[("diskless.enable", "true")];

/// Ends `A`, and after the failover all other nodes. Only the controller runs afterwards, and the bucket is down.
fn staggered_outage(world: &mut World, end: fn(&mut World, NodeId)) {
    world.bucket.set_available(false);
    for follower in [B, C] {
        world.network.cut(A, follower, Duration::from_millis(FOREVER_MS));
    }
    drop(world.begin(world.send(A, "unacknowledged")));
    world.run_for(200);
    let leader = world.replica(A).unwrap();
    assert_eq!(leader.log_end(), world.replica(B).unwrap().log_end() + 1);
    if world.shape.is_synced {
        leader.log().sync().unwrap();
    }
    drop(leader);
    end(world, A);
    world.wait_for("P11: no failover", WAIT_MS, |world| !world.registration().isr.contains(&A));

    assert_eq!(world.registration().isr.len(), 2);
    [CONTROLLER, B, C].into_iter().for_each(|node| end(world, node));
    world.network.heal();
    world.restart(CONTROLLER);
}

fn has_unclean_election(world: &World) -> bool {
    let image = world.machine(CONTROLLER).node().unwrap().cluster.image();
    image.unclean_elections(image.topic_id(TOPIC).unwrap(), 0) != [NO_EPOCH; 2]
}

fn reports_unclean_election(world: &World) -> bool {
    let status = world.machine(CONTROLLER).node().unwrap().kraft.status();
    let events = status.history.list();
    let mut unclean = events.iter().filter(|it| it.kind == "unclean-election");
    unclean.any(|event| event.event_partitions.iter().any(|it| it.topic == TOPIC))
}

/// A kill keeps the page cache, and in the mode `synced` no acknowledged record is only there.
#[test]
fn longest_intact_log_leads_without_the_bucket_or_an_unclean_election() {
    for is_synced in [false, true] {
        let mut world = cluster(&with_store(Shape { is_synced, ..shape(2) }), &BROKERS, TIERED);
        world.write(A, "before");
        staggered_outage(&mut world, if is_synced { World::lose_power } else { World::kill });
        BROKERS.into_iter().for_each(|broker| world.restart(broker));

        world.wait_for("P11: the leader waits for the bucket", WAIT_MS, |world| world.registration().isr.len() == 3);
        world.write(A, "after");
        assert_eq!(world.values(), ["before", "unacknowledged", "after"]);
        assert!(!has_unclean_election(&world) && !reports_unclean_election(&world), "synced: {is_synced}");
    }
}

/// A comparison of all replicas is not enough here: the best log would give out an acknowledged offset again.
#[test]
fn best_log_waits_for_the_bucket_if_all_replicas_have_lost_their_page_caches() {
    let mut world = cluster(&with_store(shape(2)), &BROKERS, DISKLESS);
    world.write(A, "flushed");
    let flushed_bytes = world.replica(A).unwrap().log().size();
    for broker in BROKERS {
        world.replica(broker).unwrap().log().sync().unwrap();
    }
    world.write(A, "cached");
    staggered_outage(&mut world, World::lose_power);

    // The seed decides how much a power cut takes. Here it takes all that it may.
    let segment = Path::new(LOG_DIR).join("t-0/00000000000000000000.log");
    for broker in BROKERS {
        let file = world.machine(broker).simulated.disk().open(&segment, Open::ReadWrite).unwrap();
        file.set_len(flushed_bytes).unwrap();
        world.restart(broker);
    }
    world.wait_for("P11: no election", WAIT_MS, |world| world.registration().has_leader());
    world.run_for(10_000);
    for replica in BROKERS.map(|broker| world.replica(broker).unwrap()) {
        assert_eq!(replica.log_end(), 1, "only the bucket has the second acknowledged record");
        assert!(!replica.is_leader(), "P1: the leader lacks an acknowledged record");
    }
    assert!(has_unclean_election(&world) && reports_unclean_election(&world));

    world.bucket.set_available(true);
    world.settle();
    assert_eq!(world.values(), ["flushed", "cached"], "P1");
}
