//! Share groups after elections: reused offsets, and retry back-offs.

use runtime::Random;
use shares::partition::AcknowledgeType::{Accept, Release};
use wire::write_share_group_state_request as write;

use super::share_consumers::{EARLIEST, Member, queue, queue_in};
use super::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use crate::clients::sharer::GROUP;
use crate::connection::Connection;
use crate::world::World;

#[test]
fn share_group_delivers_the_offsets_that_an_unclean_leader_reuses() {
    for (first_accepted, written, expected) in [(0, 1, "2-2#1"), (0, 3, "2-4#1"), (1, 3, "0-0#2 2-4#1")] {
        let world = &mut queue_in(cluster(&shape(1), &[A, B], &[]), &[EARLIEST]);
        let [mut one, mut two] = [A, B].map(|broker| Member::waiting("one", broker, 3_000));
        world.stop(B);
        (0..2).for_each(|_| world.write(A, "lost"));
        assert_eq!(one.fetch(world, &[]), "0-3#1");
        let accepted: Vec<_> = (first_accepted..4).map(|offset| (offset, Accept)).collect();
        assert_eq!(one.fetch_with(world, &accepted, |it| it.share_session_epoch = -1), "");
        world.run_for(1_000);
        world.elect_unclean(A, B, 2);
        (0..written).for_each(|_| world.write(B, "new"));
        assert_eq!(two.fetch(world, &[]), expected);
        assert_eq!(two.fetch_with(world, &[(2, Accept)], |it| it.share_session_epoch = -1), "");
        world.run_for(1_000);
        // The first log returns. It has more records of the older epoch, and none of the newer one.
        world.elect_unclean(B, A, 2);
        let delivered = Member::waiting("two", A, 3_000).fetch(world, &[]);
        assert!(delivered.ends_with("2-3#1"), "{delivered}");
    }
}

#[test]
fn share_offset_reset_does_not_skip_the_records_of_a_later_unclean_leader() {
    for (start_offset, expected) in [(1, "1-4#1"), (4, "2-4#1")] {
        let world = &mut queue_in(cluster(&shape(1), &[A, B], &[]), &[EARLIEST]);
        world.stop(B);
        (0..2).for_each(|_| world.write(A, "lost"));
        world.run_for(1_000);
        world.reset_share_offset(start_offset);
        world.run_for(1_000);
        world.elect_unclean(A, B, 2);
        (0..3).for_each(|_| world.write(B, "new"));
        assert_eq!(Member::waiting("one", B, 3_000).fetch(world, &[]), expected);
    }
}

#[test]
fn share_offset_reset_does_not_skip_the_records_that_a_second_unclean_election_brings_back() {
    let world = &mut queue_in(cluster(&shape(1), &[A, B], &[]), &[EARLIEST]);
    world.stop(B);
    (0..2).for_each(|_| world.write(A, "first"));
    world.run_for(1_000);
    world.elect_unclean(A, B, 2);
    (0..2).for_each(|_| world.write(B, "second"));
    world.reset_share_offset(4);
    world.run_for(1_000);
    world.elect_unclean(B, A, 2);
    assert_eq!(Member::waiting("one", A, 3_000).fetch(world, &[]), "0-3#1");
}

/// Accepts the offsets 1 to 3 without a log epoch. One of A and C must be the share coordinator.
fn write_state_as_kafka(world: &mut World, start_offset: i64) {
    let topic_id = world.machine(1).node().unwrap().cluster.image().topic_id(TOPIC).unwrap();
    let leader_epoch = world.registration().leader_epoch;
    let (delivery_state, delivery_count) = (shares::DeliveryState::Acknowledged.id(), 1);
    let state_batches = vec![write::StateBatche {
        first_offset: 1,
        last_offset: 3,
        delivery_state,
        delivery_count,
        ..Default::default()
    }];
    let partitions =
        vec![write::Partition { state_epoch: -1, leader_epoch, start_offset, state_batches, ..Default::default() }];
    let topics = vec![write::Topic { topic_id, partitions, ..Default::default() }];
    let request = wire::WriteShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
    let codes = [A, C].map(|broker| {
        let (network, request) = (world.network.clone(), request.clone());
        world.complete(async move {
            let mut connection = Connection::open(&network, broker, "kafka", Random::seeded(1)).unwrap();
            connection.ask(1, &request).await.unwrap().results[0].partitions[0].error_code
        })
    });
    assert!(codes.contains(&0), "{codes:?}");
}

#[test]
fn share_state_from_kafka_moves_back_only_after_an_unclean_election() {
    for (is_clean, start_offset, expected) in [(false, 4, "2-4#1"), (false, 0, "0-0#1 2-4#1"), (true, 4, "4-6#1")] {
        let world = &mut queue_in(cluster(&shape(1), &[A, B], &[]), &[EARLIEST]);
        world.stop(B);
        (0..2).for_each(|_| world.write(A, "accepted"));
        world.run_for(1_000);
        write_state_as_kafka(world, start_offset);
        world.run_for(1_000);
        if is_clean {
            world.restart(B);
            world.settle();
            world.stop(A);
            world.await_leader(B);
        } else {
            world.elect_unclean(A, B, 2);
        }
        (0..3).for_each(|_| world.write(B, "new"));
        assert_eq!(Member::waiting("one", B, 3_000).fetch(world, &[]), expected);
    }
}

#[test]
fn share_backoff_starts_again_at_a_new_leader_but_not_at_a_reload() {
    let world = &mut queue(&[], &[EARLIEST, ("vltava.share.retry.backoff.ms", "6000")]);
    let mut member = Member::waiting("one", A, 0);
    assert_eq!(member.fetch(world, &[]), "0-1#1");
    assert_eq!(member.fetch(world, &[(0, Release), (1, Accept)]), "");
    world.end_process(A);
    world.await_leader(B);
    assert_eq!(Member::waiting("two", B, 3_000).fetch(world, &[]), "");
    world.run_for(6_000);
    world.wait_for("an unused share partition stays loaded", WAIT_MS, |world| world.share_bytes(B) == 0);
    assert_eq!(Member::waiting("two", B, 1_000).fetch(world, &[]), "0-0#2");
}
