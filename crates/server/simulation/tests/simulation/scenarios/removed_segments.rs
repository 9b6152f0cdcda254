//! Replicas from which an operator has removed different segments.

use std::ops::Range;

use storage::Truncation;

use super::*;
use crate::integrity::{bytes, contains, strays};

const ALL: [NodeId; 3] = [A, B, C];
const RECORDS: i64 = 6;

fn value(offset: i64) -> String {
    format!("record-{offset}")
}

fn values(offsets: impl Iterator<Item = i64>) -> Vec<String> {
    offsets.map(value).collect()
}

/// One record in each segment. Each broker is stopped when its log has reached its end; one must have all records.
fn stopped_at(seed: u64, ends: [i64; 3]) -> World {
    let mut world = cluster(&Shape { seed, ..shape(1) }, &ALL, &[("retention.ms", "-1")]);
    for offset in 0..RECORDS {
        let has_leader = |world: &World| world.replica(world.registration().leader).is_some_and(|it| it.is_leader());
        world.wait_for("P11: no election", WAIT_MS, |world| world.registration().has_leader() && has_leader(world));
        let leader = world.registration().leader;
        world.write(leader, &value(offset));

        let running: Vec<_> = ALL.into_iter().zip(ends).filter(|(_, end)| *end > offset).collect();
        world.wait_for("a follower lacks the high watermark", WAIT_MS, |world| {
            running.iter().all(|(broker, _)| world.replica(*broker).unwrap().high_watermark() > offset)
        });
        for (broker, _) in &running {
            world.replica(*broker).unwrap().log().roll().unwrap();
        }
        for (broker, _) in running.iter().rev().filter(|(_, end)| *end == offset + 1) {
            world.stop(*broker);
        }
    }
    world
}

fn remove(world: &World, broker: NodeId, offsets: Range<i64>) {
    for offset in offsets {
        let segment = Path::new(LOG_DIR).join(format!("t-0/{offset:020}.log"));
        world.machine(broker).simulated.disk().remove_file(&segment).unwrap();
    }
}

/// Stopped brokers whose replicas have these offsets.
fn with_offsets(seed: u64, offsets: &[Range<i64>; 3]) -> World {
    let world = stopped_at(seed, offsets.each_ref().map(|it| it.end));
    ALL.into_iter().zip(offsets).for_each(|(broker, kept)| remove(&world, broker, 0..kept.start));
    world
}

fn start_all(world: &mut World) {
    ALL.into_iter().for_each(|broker| world.restart(broker));
}

fn await_full_isr(world: &mut World) {
    world.wait_for("P11: the ISR stays incomplete", 2 * WAIT_MS, |world| world.registration().isr.len() == 3);
    world.settle();
}

fn assert_waits(world: &mut World) {
    world.run_for(20_000);
    assert!(!world.registration().has_leader(), "D11: no replica has all records that are left");
}

fn await_condition(world: &mut World, broker: NodeId, name: &str, text: &str) {
    world.wait_for(&format!("broker {broker} does not report {name}: {text}"), WAIT_MS, |world| {
        let conditions = world.machine(broker).node().unwrap().conditions.list().conditions;
        conditions.iter().any(|it| it.name == name && it.cause.contains(text))
    });
}

/// The offsets that the leader's log has.
fn served(world: &World) -> Vec<i64> {
    let leader = world.registration().leader;
    let (log, start) = (bytes(world, leader), world.replica(leader).unwrap().log_start());
    (start..RECORDS).filter(|offset| contains(&log, &value(*offset))).collect()
}

/// The offsets in a broker's copies of committed records.
fn saved(world: &World, broker: NodeId) -> Vec<i64> {
    let disk = world.machine(broker).simulated.disk();
    let mut all = Vec::new();
    for stray in strays(world, broker).into_iter().filter(|it| it.truncation == Some(Truncation::Committed)) {
        for file in disk.list(&stray.path).unwrap().into_iter().filter(|it| it.name.ends_with(".log")) {
            all.extend(disk.read(&stray.path.join(file.name)).unwrap());
        }
    }
    (0..RECORDS).filter(|offset| contains(&all, &value(*offset))).collect()
}

#[test]
fn replica_with_the_earliest_start_leads_by_itself_although_it_was_down() {
    let mut world = with_offsets(1, &[3..RECORDS, 2..RECORDS, 1..RECORDS]);
    world.restart(C);
    world.run_for(5_000);
    world.stop(C);
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    assert_waits(&mut world);

    world.restart(C);
    await_full_isr(&mut world);
    assert_eq!(served(&world), [1, 2, 3, 4, 5]);
    await_condition(&mut world, C, "records-lost", "offsets 0 to 0");
}

#[test]
fn election_waits_if_no_replica_has_all_records_and_followers_then_save_their_first_ones() {
    let mut world = with_offsets(1, &[3..RECORDS, 1..4, 2..5]);
    start_all(&mut world);
    assert_waits(&mut world);
    await_condition(&mut world, A, "corrupt-log", "broker 2 has offsets 3 to 5");
    await_condition(&mut world, B, "corrupt-log", "broker 3 has offsets 1 to 3");
    await_condition(&mut world, C, "corrupt-log", "`vltava partitions elect --unclean t:0`");

    // The wait outlasts a restart, after which the logs no longer show that segments were removed.
    ALL.into_iter().for_each(|broker| world.stop(broker));
    start_all(&mut world);
    assert_waits(&mut world);

    world.force_elections();
    await_full_isr(&mut world);
    assert_eq!(served(&world), [3, 4, 5]);
    assert_eq!(saved(&world, B), [1, 2]);
    assert_eq!(saved(&world, C), [2]);
}

#[test]
fn whole_replica_that_was_down_during_the_election_saves_its_first_records() {
    for end in [2, RECORDS] {
        let mut world = with_offsets(1, &[3..RECORDS, 3..RECORDS, 0..end]);
        [A, B].into_iter().for_each(|broker| world.restart(broker));
        assert_waits(&mut world);
        world.force_elections();
        world.await_leader(A);

        world.restart(C);
        await_full_isr(&mut world);
        assert_eq!(saved(&world, C), Vec::from_iter(0..end.min(3)));
    }
}

#[test]
fn whole_replica_that_returns_while_there_is_no_leader_saves_its_first_records() {
    let mut world = with_offsets(1, &[3..RECORDS, 3..RECORDS, 0..2]);
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    assert_waits(&mut world);
    world.force_elections();
    world.wait_for("P11: the ISR stays incomplete", WAIT_MS, |world| world.registration().isr.len() == 2);
    [B, A].into_iter().for_each(|broker| world.stop(broker));

    world.restart(C);
    assert_waits(&mut world);
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    await_full_isr(&mut world);
    assert_eq!(saved(&world, C), [0, 1]);
}

#[test]
fn restart_after_a_sweep_of_running_replicas_keeps_what_a_stopped_one_has() {
    let mut world = with_offsets(1, &[0..RECORDS, 0..RECORDS, 0..RECORDS]);
    start_all(&mut world);
    world.settle();
    world.stop(C);
    world.run_for(1_000);
    for (broker, start) in [(A, 3), (B, 3), (C, 1)] {
        remove(&world, broker, 0..start);
    }
    [B, A].into_iter().for_each(|broker| world.stop(broker));

    start_all(&mut world);
    await_full_isr(&mut world);
    assert_eq!(served(&world), [1, 2, 3, 4, 5]);
}

#[test]
fn hole_in_every_replica_is_reported_and_an_unclean_election_serves_the_rest() {
    let mut world = stopped_at(1, [RECORDS; 3]);
    for broker in ALL {
        remove(&world, broker, 1..2);
        remove(&world, broker, 3..5);
    }
    start_all(&mut world);
    assert_waits(&mut world);
    await_condition(&mut world, A, "corrupt-log", "has offsets 0 to 5 except 1 to 1, 3 to 4");

    world.force_elections();
    await_full_isr(&mut world);
    assert_eq!(world.values(), values([0, 2, 5].into_iter()));
    await_condition(&mut world, A, "records-lost", "offsets 1 to 1, 3 to 4");
}

fn run_sweep(seed: u64) {
    let random = Random::seeded(seed);
    let below = |limit: i64| (random.next_u64() % limit as u64) as i64;
    let longest = below(3) as usize;
    let offsets: [Range<i64>; 3] = std::array::from_fn(|index| {
        let end = if index == longest { RECORDS } else { RECORDS - below(4) };
        1 + below(end - 1)..end
    });
    println!("seed {seed}: the replicas have {offsets:?}");
    let first = offsets.iter().map(|it| it.start).min().unwrap();

    let mut world = with_offsets(seed, &offsets);
    let mut brokers = ALL;
    brokers.sort_by_cached_key(|_| random.next_u64());
    for broker in brokers {
        world.restart(broker);
        world.run_for(5_000 * below(2) as u64);
    }
    let is_covered = offsets.contains(&(first..RECORDS));
    if !is_covered {
        assert_waits(&mut world);
        world.force_elections();
    }
    await_full_isr(&mut world);

    let mut kept = served(&world);
    if !is_covered {
        kept.extend(ALL.into_iter().flat_map(|broker| saved(&world, broker)));
    }
    for offset in offsets.into_iter().flatten() {
        assert!(kept.contains(&offset), "D11: seed {seed}: offset {offset} is neither served nor saved");
    }
}

#[test]
fn every_record_that_a_disk_held_is_served_or_saved() {
    // In the last seed, the followers find their loss before they have reported their directories.
    types::test_size::seeds(0..6).chain([7_443_541_981_606]).for_each(run_sweep);
}

#[test]
#[ignore = "takes minutes"]
fn every_record_that_a_disk_held_is_served_or_saved_for_a_long_time() {
    crate::seeds_for_minutes().for_each(run_sweep);
}
