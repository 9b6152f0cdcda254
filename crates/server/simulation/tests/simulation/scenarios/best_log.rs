//! Elections after all replicas of a partition were down.

use runtime::Open;

use super::*;
use crate::clients::operator;
use crate::damage::Backup;

const ALL: [NodeId; 3] = [A, B, C];

/// What happens to a replica's files while its broker is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    None,
    Power,
    Tail,
    Segment,
    Partition,
    Disk,
}

fn inflict(world: &mut World, broker: NodeId, loss: Loss) {
    let (disk, directory) = (world.machine(broker).simulated.disk(), Path::new(LOG_DIR).join("t-0"));
    let segment = directory.join("00000000000000000000.log");
    match loss {
        Loss::None => {}
        Loss::Power => world.lose_power(broker),
        Loss::Tail => disk.open(&segment, Open::ReadWrite).unwrap().set_len(100).unwrap(),
        Loss::Segment => disk.remove_file(&segment).unwrap(),
        Loss::Partition => disk.remove_dir_all(&directory).unwrap(),
        Loss::Disk => world.replace_disk(broker, &world.shape.format_of_replacement(broker)),
    }
}

fn with_records(shape: &Shape) -> World {
    let mut world = cluster(shape, &ALL, &[]);
    ["one", "two", "three"].into_iter().for_each(|value| world.write(A, value));
    world
}

fn assert_all_records(world: &mut World) {
    assert_eq!(world.values(), ["one", "two", "three"], "P1: acknowledged records");
}

/// Kills the controller and the brokers at one instant, and starts the controller.
fn kill_all(world: &mut World) {
    [1, A, B, C].into_iter().for_each(|node| world.kill(node));
    world.restart(1);
}

fn shuffled(random: &Random) -> [NodeId; 3] {
    let mut brokers = ALL;
    brokers.sort_by_cached_key(|_| random.next_u64());
    brokers
}

fn run_outages(seed: u64) {
    let random = Random::seeded(seed);
    let below = |limit: usize| (random.next_u64() % limit as u64) as usize;
    let mut world = with_records(&Shape { seed, is_synced: below(3) == 0, ..shape(1 + below(2)) });
    if below(4) == 0 {
        let mut client = world.client("admin");
        let update = wire::update_features_request::FeatureUpdate {
            feature: metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION.into(),
            upgrade_type: 2,
            ..Default::default()
        };
        let request = wire::UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        assert_eq!(world.complete(async move { client.ask(2, &request).await.unwrap().error_code }), 0);
    }
    if below(3) == 0 {
        kill_all(&mut world);
    } else {
        for broker in shuffled(&random) {
            if below(3) == 0 {
                world.stop(broker)
            } else {
                world.kill(broker)
            }
            world.run_for([0, 200, 8_000][below(3)]);
        }
    }
    let mut new_disks = 0;
    let mut intact_logs = ALL.len();
    for broker in &shuffled(&random)[1..] {
        let loss = [Loss::None, Loss::Power, Loss::Tail, Loss::Segment, Loss::Partition, Loss::Disk][below(6)];
        println!("seed {seed}: broker {broker} loses {loss:?}");
        inflict(&mut world, *broker, loss);
        new_disks += usize::from(loss == Loss::Disk);
        intact_logs -= usize::from(loss != Loss::None);
    }
    for broker in shuffled(&random) {
        world.restart(broker);
        // A second start must not make a replica look complete, and a new controller has no reports.
        let again = [broker, 1][below(2)];
        if below(2) == 0 {
            if below(2) == 0 {
                world.stop(again)
            } else {
                world.kill(again)
            }
            world.restart(again);
        }
        world.run_for([0, 15_000][below(2)]);
    }
    // A last leader that could commit alone may have had more records than the others, so its corrupt log is awaited.
    let registration = world.registration();
    let mut last_leader = registration.last_known_elr.iter().chain(&registration.isr);
    let is_corrupt = |broker: &NodeId| world.machine(*broker).node().unwrap().directories.is_damaged(TOPIC, 0);
    let lacks_last_leader = world.shape.min_in_sync == 1 && last_leader.any(is_corrupt);
    // One intact log may be a restored snapshot, so it takes two to outweigh a corrupt one.
    let lacks_second_log = intact_logs < 2 && ALL.iter().any(is_corrupt);
    let awaits_corrupt_log = !registration.has_leader() && (lacks_last_leader || lacks_second_log);
    if new_disks >= world.shape.min_in_sync || awaits_corrupt_log {
        world.run_for(15_000);
        world.force_elections();
    }
    world.settle();
    assert_all_records(&mut world);
}

#[test]
fn no_mix_of_outages_loses_a_record_that_one_disk_holds() {
    // In the last two seeds, the last leader's log is corrupt: as the only ISR member, and beside one intact log.
    types::test_size::seeds(0..12).chain([8_254_345_492_840, 6_180_066_803_302]).for_each(run_outages);
}

#[test]
#[ignore = "takes minutes"]
fn many_mixes_of_outages_lose_no_record_that_one_disk_holds_for_a_long_time() {
    crate::seeds_for_minutes().for_each(run_outages);
}

#[test]
fn two_of_three_resume_after_a_kill_or_a_synced_power_cut() {
    for (min_in_sync, losses, is_synced) in
        [(1, [Loss::None; 2], false), (2, [Loss::None, Loss::Tail], false), (2, [Loss::Power; 2], true)]
    {
        let mut world = with_records(&Shape { is_synced, ..shape(min_in_sync) });
        kill_all(&mut world);
        for (broker, loss) in [A, B].into_iter().zip(losses) {
            inflict(&mut world, broker, loss);
            world.restart(broker);
        }
        world.wait_for("P11: two replicas do not resume", WAIT_MS, |world| world.registration().isr.len() == 2);
        assert_all_records(&mut world);
    }
}

#[test]
fn logs_are_compared_when_a_loss_passes_the_checks_of_the_files() {
    let mut world = with_records(&shape(2));
    kill_all(&mut world);
    let segment = Path::new(LOG_DIR).join("t-0/00000000000000000000.log");
    let file = world.machine(A).simulated.disk().open(&segment, Open::ReadWrite).unwrap();
    file.set_len(batch("one").len() as u64).unwrap();
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    assert!(world.machine(A).node().unwrap().directories.at(0).unwrap().previous_run().unwrap().is_intact);
    world.await_leader(B);
    world.restart(C);
    world.settle();
    assert_all_records(&mut world);
}

#[test]
fn election_waits_for_an_absent_replica_until_an_unclean_one_takes_the_best_log() {
    for is_configured in [false, true] {
        let mut world = with_records(&shape(2));
        world.machine(B).maintain();
        kill_all(&mut world);
        for (broker, loss) in [(A, Loss::Tail), (B, Loss::Power)] {
            inflict(&mut world, broker, loss);
            world.restart(broker);
        }
        world.run_for(20_000);
        assert!(!world.registration().has_leader(), "P1: the absent replica could hold more");
        let mut client = world.client("admin");
        world.complete(async move {
            let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
            match is_configured {
                true => {
                    while !operator::configure(&mut client, Some(TOPIC), &[("unclean.leader.election.enable", "true")])
                        .await
                    {}
                }
                false => while client.ask(2, &request).await.is_err() {},
            }
        });
        world.await_leader(B);
        assert_all_records(&mut world);
    }
}

#[test]
fn election_does_not_wait_for_a_broker_that_was_down_before_the_power_cut() {
    let mut world = with_records(&shape(2));
    world.stop(C);
    world.run_for(15_000);
    [A, B].into_iter().for_each(|broker| world.lose_power(broker));
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    world.wait_for("P11: two replicas do not resume", WAIT_MS, |world| world.registration().isr.len() == 2);
    assert_all_records(&mut world);
}

/// Cuts the power of these brokers, and starts `A` and `B`.
fn resume_without_c(world: &mut World, victims: &[NodeId]) {
    victims.iter().for_each(|&broker| world.lose_power(broker));
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    let have_resumed = |world: &World| {
        let registration = world.registration();
        let is_current = |id| world.machine(1).node().unwrap().cluster.image().is_active(id);
        registration.has_leader() && registration.isr.len() == 2 && is_current(A) && is_current(B)
    };
    world.wait_for("P11: two replicas do not resume", WAIT_MS, have_resumed);
}

#[test]
fn long_dead_broker_is_not_awaited_after_a_clean_stop_or_a_second_power_cut() {
    let mut world = with_records(&shape(1));
    world.kill(C);
    world.run_for(15_000);
    world.stop(B);
    resume_without_c(&mut world, &[A]);
    resume_without_c(&mut world, &[A, B]);
    resume_without_c(&mut world, &[A, B]);
    assert_all_records(&mut world);
}

#[test]
fn long_dead_broker_is_not_awaited_when_one_that_stopped_earlier_returns() {
    let mut world = with_records(&shape(1));
    world.stop(B);
    world.kill(C);
    world.run_for(15_000);
    resume_without_c(&mut world, &[A]);
    assert_all_records(&mut world);
}

#[test]
fn lagging_replica_is_not_elected_when_the_last_leader_registers_after_a_long_absence() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.write(A, "one");
    world.stop(B);
    ["two", "three"].into_iter().for_each(|value| world.write(A, value));
    world.lose_power(A);
    world.restart(B);
    world.run_for(25_000);
    world.restart(A);
    world.settle();
    assert_all_records(&mut world);
}

#[test]
fn one_synced_log_waits_for_a_second_after_a_power_cut_and_further_restarts() {
    let mut world = with_records(&Shape { is_synced: true, ..shape(1) });
    kill_all(&mut world);
    let ends: [fn(&mut World, NodeId); 3] = [World::lose_power, World::kill, World::stop];
    for end in ends {
        end(&mut world, A);
        world.restart(A);
        world.run_for(15_000);
        assert!(!world.registration().has_leader(), "P1: the disk could be a restored snapshot");
    }
    world.lose_power(B);
    world.restart(B);
    world.wait_for("P11: two replicas do not resume", WAIT_MS, |world| world.registration().isr.len() == 2);
    assert_all_records(&mut world);
}

#[test]
fn restored_snapshot_of_one_of_two_replicas_waits_for_the_other() {
    let mut world = cluster(&Shape { is_synced: true, ..shape(1) }, &[A, B], &[]);
    world.write(A, "one");
    let (disk, directory) = (world.machine(A).simulated.disk(), Path::new(LOG_DIR));
    let snapshot = Backup::of(&disk, directory);
    ["two", "three"].into_iter().for_each(|value| world.write(A, value));
    kill_all(&mut world);
    world.lose_power(A);
    // The files of a simulated disk have no identity, so a copy of them looks like a block-level snapshot.
    snapshot.restore(&disk, directory, &[]);
    world.forget_disk(A);

    world.restart(A);
    assert!(world.machine(A).node().unwrap().directories.at(0).unwrap().previous_run().unwrap().is_intact);
    world.run_for(20_000);
    assert!(!world.registration().has_leader(), "P1: the snapshot leads");
    [B, C].into_iter().for_each(|broker| world.restart(broker));
    world.settle();
    assert_all_records(&mut world);
}

#[test]
fn replica_that_lacks_a_closed_segment_is_fetched_again() {
    for (base_offset, is_killed, is_emptied) in
        [(0, false, false), (1, false, true), (0, true, true), (1, true, false), (0, true, false)]
    {
        let mut world = cluster(&shape(1 + base_offset), &ALL, &[]);
        for value in ["one", "two", "three"] {
            world.write(A, value);
            world.replica(A).unwrap().log().roll().unwrap();
        }
        if is_killed && !is_emptied {
            // The segments are on disk, but above the checkpointed recovery point.
            world.replica(A).unwrap().log().sync().unwrap();
            let disk = world.machine(A).simulated.disk();
            disk.open(&Path::new(LOG_DIR).join("vltava-run"), Open::ReadWrite).unwrap().sync_data().unwrap();
            world.lose_power(A);
        }
        if is_killed {
            kill_all(&mut world)
        } else {
            [C, B, A].into_iter().for_each(|broker| world.stop(broker))
        }
        let segment = Path::new(LOG_DIR).join(format!("t-0/{base_offset:020}.log"));
        let disk = world.machine(A).simulated.disk();
        if is_emptied {
            disk.write_durably(&segment, &[]).unwrap()
        } else {
            disk.remove_file(&segment).unwrap()
        }
        world.restart(A);
        world.stop(A);
        ALL.into_iter().for_each(|broker| world.restart(broker));
        world.settle();
        [B, C].into_iter().for_each(|broker| world.stop(broker));
        assert_all_records(&mut world);
        assert!(world.machine(A).node().unwrap().directories.at(0).unwrap().missing_segments().unwrap().is_empty());
    }
}

#[test]
fn wiped_replica_does_not_confirm_a_killed_one_against_a_corrupt_log() {
    let mut world = with_records(&shape(2));
    // Below the recovery point, an incomplete batch is corruption.
    world.machine(C).maintain();
    kill_all(&mut world);
    for (broker, loss) in [(A, Loss::Partition), (C, Loss::Tail), (B, Loss::None)] {
        inflict(&mut world, broker, loss);
        world.restart(broker);
    }
    assert!(world.machine(C).node().unwrap().directories.is_damaged(TOPIC, 0));
    world.run_for(20_000);
    assert!(!world.registration().has_leader(), "P1: the corrupt log could hold more");
}

#[test]
fn formatting_the_unmounted_disk_of_the_last_isr_member_elects_no_lagging_replica() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    world.write(A, "one");
    world.stop(B);
    ["two", "three"].into_iter().for_each(|value| world.write(A, value));
    world.stop(A);
    let unmounted = Backup::of(&world.machine(A).simulated.disk(), Path::new(LOG_DIR));
    inflict(&mut world, A, Loss::Disk);
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    world.run_for(20_000);
    assert!(!world.registration().has_leader(), "P1: the old disk holds more");
    world.stop(A);
    unmounted.restore(&world.machine(A).simulated.disk(), Path::new(LOG_DIR), &[]);
    world.forget_disk(A);
    world.restart(A);
    world.settle();
    assert_all_records(&mut world);
}

#[test]
fn corrupt_log_that_was_set_aside_still_counts_after_a_restart() {
    let mut world = cluster(&shape(1), &[A, B], &[]);
    ["one", "two", "three"].into_iter().for_each(|value| world.write(A, value));
    world.machine(B).maintain();
    world.kill(B);
    inflict(&mut world, B, Loss::Tail);
    world.network.cut(B, A, Duration::from_millis(FOREVER_MS));
    world.restart(B);
    world.wait_for("P11: the corrupt log is not replaced", WAIT_MS, |world| world.replica(B).is_some());
    kill_all(&mut world);
    inflict(&mut world, A, Loss::Partition);
    world.network.heal();
    ALL.into_iter().for_each(|broker| world.restart(broker));
    world.run_for(20_000);
    assert!(!world.registration().has_leader(), "P1: only the corrupt log has records");
}

/// Stops all brokers with one record in each segment, removes the listed segments of each, and starts them.
fn without_segments(removed: [&[i64]; 3]) -> World {
    let mut world = cluster(&shape(2), &ALL, &[]);
    for value in ["one", "two", "three"] {
        world.write(A, value);
        for broker in ALL {
            world.replica(broker).unwrap().log().roll().unwrap();
        }
    }
    [C, B, A].into_iter().for_each(|broker| world.stop(broker));
    for (broker, base_offsets) in ALL.into_iter().zip(removed) {
        for base_offset in base_offsets {
            let segment = Path::new(LOG_DIR).join(format!("t-0/{base_offset:020}.log"));
            world.machine(broker).simulated.disk().remove_file(&segment).unwrap();
        }
    }
    ALL.into_iter().for_each(|broker| world.restart(broker));
    world
}

fn reports(world: &World, condition: &str) -> bool {
    ALL.into_iter().any(|broker| world.conditions(broker).iter().any(|name| name == condition))
}

#[test]
fn partition_serves_the_rest_and_reports_the_loss_if_all_replicas_lack_the_first_segment() {
    let cases: [[&[i64]; 3]; 2] = [[&[0], &[0], &[0]], [&[0, 1], &[0, 1], &[0]]];
    for removed in cases {
        let mut world = without_segments(removed);
        world.wait_for("P11: the partition stays offline", WAIT_MS, |world| world.registration().isr.len() == 3);
        assert_eq!(world.replica(world.registration().leader).unwrap().log_start(), 1);
        world.wait_for("the loss is not reported", WAIT_MS, |world| reports(world, "records-lost"));
    }
}

#[test]
fn old_files_of_an_incomplete_replica_are_deleted_once_it_has_the_same_batches() {
    let mut world = without_segments([&[0], &[0], &[]]);
    world.settle();
    assert_all_records(&mut world);
    let has_no_strays = |world: &World| ALL.into_iter().all(|it| crate::integrity::strays(world, it).is_empty());
    world.wait_for("the old files stay", 2 * WAIT_MS, has_no_strays);
    assert!(!reports(&world, "records-lost"));
}

#[test]
fn deleting_a_topic_removes_its_corrupt_logs() {
    let mut world = without_segments([&[1], &[1], &[1]]);
    world.wait_for("the holes are not reported", WAIT_MS, |world| reports(world, "corrupt-log"));

    let mut client = world.client("admin");
    let request =
        wire::DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 5_000, ..Default::default() };
    world.complete(async move { while client.ask(5, &request).await.is_err() {} });

    let has_files =
        |world: &World, broker| world.machine(broker).simulated.disk().exists(&Path::new(LOG_DIR).join("t-0"));
    world.wait_for("the corrupt logs stay", WAIT_MS, |world| {
        !reports(world, "corrupt-log") && !ALL.into_iter().any(|broker| has_files(world, broker))
    });
}
