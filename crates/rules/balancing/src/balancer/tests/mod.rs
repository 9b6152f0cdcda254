//! The balancer in a model of a cluster: seeded faults, weeks of traffic, and situations in which other balancers have
//! failed. `model.rs` asserts the safety rules throughout.
//!
//! | Failure of another balancer | Scenario |
//! |---|---|
//! | A dead target stalls everything | `dead_target_stalls_no_other_move` |
//! | Throttling a dead broker fails its repair | simulation: `repair_of_a_dead_broker_is_throttled_without_it` |
//! | Healing waits for metrics | `healing_needs_no_traffic_figures_and_no_report_of_every_broker` |
//! | A long rebalance fills a disk | `copy_is_cancelled_when_its_disk_fills_meanwhile` |
//! | A broker that is added again stays empty | `broker_that_is_added_again_gets_replicas` |
//! | A new controller takes all nodes for dead | `new_controller_takes_no_broker_for_lost_at_once` |
//! | Old reports cause oscillation | `old_report_of_a_full_disk_moves_nothing_twice` |
//! | A drain stalls under load | simulation: `copy_keeps_to_its_throttle_and_ends_although_producers_write_faster` |
//! | A slow broker looks idle, and gets more | `slow_or_silent_broker_gets_nothing_although_it_looks_idle` |
//! | New partitions land on a leaving broker | metadata: `drained_broker_gets_no_new_partitions_until_it_is_unregistered` |
//! | Stale loads bounce leaders | `leaders_do_not_follow_loads_that_are_out_of_date` |

mod model;
mod month;

use std::time::Duration;

use runtime::Random;
use types::NodeId;

use self::model::{DISK_BYTES, Directories, GIB, HOUR, MINUTE, Model};
use crate::plan::{Move, Reason, Traffic};

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn busiest_to_mean(model: &Model) -> f64 {
    let traffic = model.traffic();
    (*traffic.iter().max().unwrap() * traffic.len() as u64) as f64 / traffic.iter().sum::<u64>() as f64
}

fn is_settled(model: &Model) -> bool {
    model.partitions.iter().all(|it| it.is_in_sync() && !it.is_reassigning()) && model.last.starts.is_empty()
}

/// A cluster that has been calm for a while.
fn settled(brokers: NodeId, racks: NodeId, topics: usize) -> Model {
    let mut model = Model::new(brokers, racks, topics);
    model.run_for(10 * MINUTE);
    assert_eq!(model.started, []);
    model
}

fn inject_fault(model: &mut Model, random: &Random) {
    let below = |limit: usize| (random.next_u64() % limit as u64) as usize;
    let (id, index) = (below(model.machines.len()) as NodeId + 1, below(model.partitions.len()));
    match below(16) {
        0..=2 => model.set_running(id, false),
        3..=6 => model.set_running(id, true),
        7 => model.fail_over(),
        8 => model.settings.draining = if below(2) == 0 { vec![id] } else { Vec::new() },
        9 => model.settings.is_enabled = below(4) > 0,
        10 => model.machine(id).other_bytes = [0, 0, 600, 700, 850][below(5)] * GIB,
        11 => {
            let machine = model.machine(id);
            (machine.state.is_unfit, machine.state.is_cordoned) = (below(4) == 0, below(4) == 0);
            (machine.is_silent, machine.state.is_foreign) = (below(4) == 0, below(8) == 0);
        }
        12 if model.machines.len() < 9 => {
            let id = model.machines.len() as NodeId + 1;
            let rack = model.machines[&(id - 3)].state.rack.clone();
            model.add(id, rack);
        }
        13 if model.partitions[index].isr.len() == 3 => {
            let failed = model.partitions[index].isr[below(3)];
            model.partitions[index].offline = vec![failed];
        }
        14 if model.partitions[index].isr.len() == 3 && !model.partitions[index].is_reassigning() => {
            let mut target = model.partitions[index].replicas.clone();
            if !target.contains(&id) {
                target[0] = id;
                model.reassign(index, &target, None);
            }
        }
        _ => model.partitions[index].traffic = Traffic { written: [0, 1 << 20, 8 << 20][below(3)], served: 0 },
    }
}

/// Changes a machine's disks, or whether it crashes or catches up.
fn change_machine(model: &mut Model, random: &Random) {
    let id = (random.next_u64() % model.machines.len() as u64) as NodeId + 1;
    let machine = model.machine(id);
    match random.next_u64() % 20 {
        0 => (machine.is_crashing, machine.is_lagging) = (true, true),
        1 => machine.is_lagging = true,
        2..=4 => machine.directories = Directories::OnEqualDisks,
        5..=7 => machine.directories = Directories::OnSharedDisk,
        _ => (machine.is_crashing, machine.is_lagging) = (false, false),
    }
}

#[test]
fn safety_rules_hold_under_faults_and_the_cluster_recovers() {
    let mut reasons = std::collections::BTreeSet::new();
    for seed in 0..if types::test_size::is_short() { 18 } else { 400 } {
        let random = Random::seeded(seed);
        let for_machines = Random::seeded(!seed);
        let mut model = Model::new(6, [0, 3][seed as usize % 2], 4);
        (model.tick, model.bytes_per_tick) = (2 * MINUTE, [GIB, 5 * GIB][seed as usize / 2 % 2]);
        model.partitions[0].is_pinned = true;
        for _ in 0..40 {
            inject_fault(&mut model, &random);
            // Such machines rarely leave the cluster calm for long enough to reach the later phases.
            if seed >= 12 {
                change_machine(&mut model, &for_machines);
            }
            model.run_for(MINUTE * [2, 2, 10, 40][random.next_u64() as usize % 4]);
        }

        (model.settings.is_enabled, model.settings.draining) = (true, vec![1]);
        for id in 1..=model.machines.len() as NodeId {
            let rack = model.machine(id).state.rack.clone();
            model.add(id, rack);
        }
        // A directory that has failed stays so, unless another client's move waits for it.
        model
            .partitions
            .iter_mut()
            .filter(|it| it.leader.is_none() || it.is_reassigning())
            .for_each(|it| it.offline.clear());
        model.run_for(5 * HOUR);
        assert!(is_settled(&model) && model.count(1) == 0, "seed {seed}: {:?}, {:?}", model.counts(), model.last);
        reasons.extend(model.started.iter().map(|it| it.reason));
    }
    let expected = [Reason::Lost, Reason::Drain, Reason::Disk, Reason::Racks, Reason::Replicas, Reason::Leaders];
    assert!(expected.iter().all(|it| reasons.contains(it)), "the runs had only {reasons:?}");
}

#[test]
fn growth_copies_little_more_than_the_share_of_the_new_brokers() {
    for racks in [0, 3] {
        let mut model = settled(3, racks, 6);
        // One after the other, as pods or machines start.
        for id in 4..=6 {
            model.add(id, (racks > 0).then(|| (id % racks).to_string()));
            model.run_for(MINUTE);
        }
        model.run_for(3 * HOUR);
        assert_eq!(model.counts(), [36; 6]);
        assert!(model.copies() * 10 <= 3 * 36 * 12, "{} copies", model.copies());
        let leaders: Vec<usize> =
            (1..=6).map(|id| model.partitions.iter().filter(|it| it.leader == Some(id)).count()).collect();
        assert_eq!(leaders, [12; 6]);
    }
}

#[test]
fn rolling_restart_moves_nothing() {
    let mut model = settled(6, 3, 4);
    for id in 1..=6 {
        model.set_running(id, false);
        model.run_for(20 * MINUTE);
        model.set_running(id, true);
        model.fail_over();
        model.run_for(10 * MINUTE);
    }
    assert_eq!(model.started, []);
}

/// The means of a day vary by a few percent. Two of the six brokers start as the leaders of all busy partitions.
#[test]
fn uneven_traffic_is_corrected_and_then_a_week_moves_nothing() {
    for seed in 0..if types::test_size::is_short() { 2 } else { 8 } {
        let (random, mut model) = (Random::seeded(seed), Model::new(6, 0, 4));
        model.tick = 20 * MINUTE;
        let mut settled_after = 0;
        for hour in 0..7 * 24 {
            for (index, it) in model.partitions.iter_mut().enumerate() {
                let mean = if index % 3 == 0 { 4 << 20 } else { 1 << 18 };
                let written = mean / 100 * (96 + random.next_u64() % 9);
                it.traffic = Traffic { written, served: 2 * written };
            }
            let started = model.started.len();
            model.run_for(HOUR);
            if model.started.len() > started {
                settled_after = hour;
            }
        }
        assert!((1..48).contains(&settled_after), "seed {seed}: the last move was in hour {settled_after}");
        assert!(busiest_to_mean(&model) <= 1.15, "seed {seed}: {:?}", model.traffic());
        assert_eq!(model.counts(), [24; 6]);
    }
}

#[test]
fn lost_broker_is_replaced_after_the_timeout_with_the_smallest_isr_first() {
    let mut model = settled(6, 0, 6);
    model.set_running(1, false);
    model.set_running(2, false);
    model.run_for(30 * MINUTE);
    assert!(model.started.is_empty() && model.waits_for("counts as lost in 60 s"), "{:?}", model.last);
    model.run_for(MINUTE);
    assert_eq!(model.started[0].added().count(), 2, "one move replaces both");
    model.run_for(HOUR);
    assert_eq!(model.counts(), [0, 0, 54, 54, 54, 54]);
}

#[test]
fn broker_in_a_crash_loop_is_replaced_and_gets_nothing_until_it_stays_up() {
    let mut model = settled(4, 0, 2);
    model.machine(4).is_crashing = true;
    model.machine(4).is_lagging = true;
    model.run_for(21 * MINUTE);
    assert!(model.started.is_empty() && model.waits_for("counts as lost in 10 min"), "{:?}", model.last);
    model.run_for(3 * HOUR);
    assert_eq!((model.counts(), model.copies()), (vec![24, 24, 24, 0], 18));
    assert!(model.waits_for("broker 4 keeps restarting"), "{:?}", model.last);

    model.add(4, None);
    model.run_for(25 * MINUTE);
    assert_eq!(model.count(4), 0);
    model.run_for(HOUR);
    assert_eq!(model.counts(), [18; 4]);
}

#[test]
fn broker_that_catches_up_between_its_crashes_is_replaced() {
    let mut model = settled(4, 0, 2);
    for _ in 0..12 {
        model.set_running(4, false);
        model.run_for(8 * MINUTE);
        model.set_running(4, true);
        model.run_for(2 * MINUTE);
    }
    assert!(model.waits_for("broker 4 keeps restarting"), "{:?}", model.last);
    assert_eq!(model.count(4), 0);
}

#[test]
fn two_restarts_after_maintenance_are_no_crash_loop() {
    let mut model = settled(4, 0, 2);
    for outage in [27 * MINUTE, 3 * MINUTE, 3 * MINUTE] {
        model.set_running(4, false);
        model.run_for(outage);
        model.set_running(4, true);
        model.run_for(10 * MINUTE);
    }
    assert!(model.started.is_empty(), "{:?}", model.started);
}

#[test]
fn broker_that_returns_has_three_timeouts_to_catch_up() {
    let mut model = settled(4, 0, 2);
    model.set_running(4, false);
    model.run_for(20 * MINUTE);
    model.set_running(4, true);
    model.machine(4).is_lagging = true;
    model.run_for(86 * MINUTE);
    assert!(model.started.is_empty() && model.waits_for("catch up; it counts as lost in 5 min"), "{:?}", model.last);
    model.run_for(5 * MINUTE);
    assert!(!model.started.is_empty() && model.started.iter().all(|it| it.reason == Reason::Lost));
}

#[test]
fn copies_without_progress_block_the_balancer_until_their_target_is_drained() {
    let mut model = settled(4, 0, 2);
    model.add(5, None);
    model.machine(5).is_lagging = true;
    model.run_for(HOUR);
    assert!(model.last.is_blocked && model.waits_for("copies to broker 5 make no progress"), "{:?}", model.last);

    // The repairs of a lost broker do not queue behind those copies.
    model.set_running(1, false);
    let started = model.started.len();
    model.run_for(2 * HOUR);
    let is_repair_elsewhere = |it: &Move| it.reason == Reason::Lost && it.added().any(|id| id != 5);
    assert!(model.started[started..].iter().any(is_repair_elsewhere) && model.last.queued == 0, "{:?}", model.last);

    model.settings.draining = vec![5];
    model.run_for(2 * HOUR);
    assert_eq!((model.counts(), model.last.is_blocked), (vec![0, 24, 24, 24, 0], false));
}

#[test]
fn restarts_during_a_long_copy_are_no_crash_loop() {
    let mut model = settled(4, 0, 2);
    model.bytes_per_tick = 1;
    model.add(5, None);
    model.run_for(10 * MINUTE);
    let running = model.last.running.clone();
    assert!(!running.is_empty());

    for uptime in [[HOUR; 4], [15 * MINUTE; 4]].concat() {
        model.set_running(5, false);
        model.run_for(2 * MINUTE);
        model.set_running(5, true);
        model.run_for(uptime);
        assert!(model.last.running == running && !model.last.is_blocked, "{:?}", model.last);
    }
}

#[test]
fn replicas_that_fall_behind_on_many_brokers_are_not_replaced() {
    let mut model = settled(5, 0, 2);
    for id in [1, 3] {
        model.set_running(id, false);
        model.run_for(MINUTE);
        model.set_running(id, true);
        model.machine(id).is_lagging = true;
    }
    model.fail_over();
    model.run_for(3 * HOUR);
    assert!(model.started.is_empty() && model.last.is_blocked, "{:?}", model.last);
}

#[test]
fn equal_empty_disks_take_all_replicas_of_a_drained_broker() {
    let mut model = settled(3, 0, 8);
    model.add(4, None);
    model.machine(4).directories = Directories::OnEqualDisks;
    model.settings.draining = vec![3];
    model.run_for(2 * HOUR);
    assert_eq!(model.counts(), [96, 96, 0, 96]);
}

#[test]
fn copies_that_run_together_fit_one_disk_of_their_target() {
    let mut model = settled(3, 0, 1);
    model.add(4, None);
    model.machine(4).directories = Directories::OnEqualDisks;
    // Each of its disks takes 19 GiB, which is three replicas.
    model.machine(4).disk_bytes = 90 * GIB;
    model.settings.draining = vec![3];
    model.run_for(model.tick);
    assert_eq!(model.started.len(), 3);
    model.run_for(2 * HOUR);
    assert_eq!(model.counts(), [12, 12, 0, 12]);
}

#[test]
fn full_directory_that_its_broker_does_not_relieve_blocks_the_balancer() {
    let mut model = settled(3, 0, 1);
    model.machine(1).directories = Directories::OneOfTwoUsed;
    model.machine(1).other_bytes = 415 * GIB;
    model.run_for(10 * MINUTE);
    assert!(model.last.is_blocked && model.waits_for("directory of broker 1 is 95 % full"), "{:?}", model.last);
}

#[test]
fn brokers_that_were_full_once_relieve_one_that_is_about_to_fill() {
    let mut model = settled(4, 0, 2);
    for other_bytes in [800 * GIB, 0] {
        (1..=3).for_each(|id| model.machine(id).other_bytes = other_bytes);
        model.run_for(HOUR);
    }
    model.machine(4).other_bytes = 745 * GIB;
    model.run_for(2 * HOUR);
    assert!(model.bytes(4).0 < 850 * GIB && model.count(4) < 18, "{:?}, {:?}", model.counts(), model.last);
}

#[test]
fn disk_that_stays_full_names_its_obstacle() {
    let assert_named = |racks, brokers, other_gib: [u64; 2], is_pinned, cause: &str| {
        let mut model = settled(brokers, racks, 1);
        model.partitions.iter_mut().for_each(|it| it.is_pinned = is_pinned);
        (2..=brokers).for_each(|id| model.machine(id).other_bytes = other_gib[1] * GIB);
        model.machine(1).other_bytes = other_gib[0] * GIB;
        model.run_for(2 * HOUR);
        assert!(model.last.is_blocked && model.waits_for(cause), "{cause}: {:?}", model.last);
    };
    assert_named(0, 4, [850, 0], false, "look for other files");
    assert_named(0, 4, [780, 0], true, "they are pinned");
    assert_named(3, 3, [780, 0], false, "has those partitions already; add a broker in rack 1");
    assert_named(0, 4, [780, 720], false, "the others lack space");
}

#[test]
fn full_disk_of_a_cordoned_broker_is_relieved() {
    let mut model = settled(6, 0, 6);
    model.machine(1).state.is_cordoned = true;
    model.machine(1).other_bytes = 640 * GIB;
    model.run_for(HOUR);
    assert!((730..=750).contains(&(model.bytes(1).0 / GIB)), "{:?}", model.counts());
}

#[test]
fn full_disk_is_not_judged_again_until_its_files_are_deleted() {
    let mut model = settled(6, 0, 6);
    model.machine(1).delete_delay = 20 * MINUTE;
    model.machine(1).other_bytes = 640 * GIB;
    model.run_for(2 * HOUR);
    assert!((730..=750).contains(&(model.bytes(1).0 / GIB)), "{:?}", model.counts());
}

#[test]
fn full_disk_that_waits_long_for_deletions_blocks_the_balancer() {
    let mut model = settled(6, 0, 6);
    model.machine(1).delete_delay = 24 * HOUR;
    model.machine(1).other_bytes = 640 * GIB;
    model.run_for(2 * HOUR);
    assert!(model.last.is_blocked && model.waits_for("file.delete.delay.ms"), "{:?}", model.last);
}

#[test]
fn disk_that_fills_each_day_is_not_refilled_each_night() {
    let mut model = settled(6, 0, 6);
    model.tick = 30 * MINUTE;
    for _ in 0..4 {
        for other_bytes in [700 * GIB, 400 * GIB] {
            model.machine(1).other_bytes = other_bytes;
            model.run_for(12 * HOUR);
        }
    }
    assert!(
        model.count(1) <= 10 && model.started.iter().all(|it| !it.added().any(|id| id == 1)),
        "{:?}",
        model.started
    );
}

#[test]
fn new_controller_watches_the_fullest_disk_for_a_day_before_it_refills_it() {
    let mut model = settled(6, 0, 6);
    model.machine(1).other_bytes = 700 * GIB;
    model.run_for(HOUR);
    let relieved = model.count(1);

    model.tick = 30 * MINUTE;
    model.machine(1).other_bytes = 500 * GIB;
    model.fail_over();
    model.run_for(23 * HOUR);
    assert!(model.count(1) == relieved && model.waits_for("broker 1 has fewer replicas"), "{:?}", model.last);
    model.run_for(12 * HOUR);
    assert!(model.count(1) > relieved, "{:?}", model.last);
}

#[test]
fn obstacle_names_its_partitions_and_blocks_the_balancer_after_five_minutes() {
    let mut model = settled(3, 0, 1);
    model.settings.draining = vec![3];
    model.run_for(5 * MINUTE);
    assert!(!model.last.is_blocked);
    model.run_for(MINUTE);
    assert!(model.last.is_blocked);
    assert_eq!(model.last.waits[0].partitions, Vec::from_iter(model.partitions.iter().map(|it| it.key.clone())));

    model.add(4, None);
    model.run_for(HOUR);
    let replicas = Vec::from_iter(model.last.figures.values().map(|figures| figures.replicas));
    assert_eq!((model.last.is_blocked, replicas), (false, vec![12, 12, 0, 12]));
}

#[test]
fn reads_from_followers_count_for_the_broker_that_serves_them() {
    let mut model = settled(3, 0, 1);
    model.machine(2).state.rack_reads = 3 << 20;
    model.run_for(10 * MINUTE);
    assert!(model.waits_for("broker 2 has 300 % of the mean traffic"), "{:?}", model.last);
    assert_eq!(model.last.figures[&2].traffic_percent, Some(300));
}

#[test]
fn traffic_that_no_leader_change_evens_out_is_reported_with_its_figure() {
    let mut model = settled(3, 0, 1);
    model.partitions[0].traffic = Traffic { written: 0, served: 3 << 20 };
    model.run_for(10 * MINUTE);
    assert!(model.waits_for("broker 1 has 300 % of the mean traffic; if that lasts"), "{:?}", model.last);
    assert_eq!(model.last.figures[&1].traffic_percent, Some(300));
    model.run_for(90 * MINUTE);
    assert!(model.started.is_empty() && model.waits_for("no change of leaders evens") && !model.last.is_blocked);
}

#[test]
fn nothing_heals_while_over_a_third_is_down_but_a_drain_does() {
    let mut model = settled(5, 0, 5);
    model.set_running(1, false);
    model.set_running(3, false);
    model.run_for(2 * HOUR);
    assert!(model.started.is_empty() && model.waits_for("2 of the 5 brokers with replicas are down"));
    model.settings.draining = vec![1, 3];
    model.run_for(HOUR);
    assert_eq!(model.counts(), [0, 60, 0, 60, 60]);
}

#[test]
fn last_brokers_to_return_from_a_large_outage_keep_their_replicas_for_a_while() {
    let mut model = settled(6, 0, 2);
    [1, 3, 5].into_iter().for_each(|id| model.set_running(id, false));
    model.run_for(2 * HOUR);
    model.set_running(5, true);
    model.run_for(3 * MINUTE);
    assert!(model.started.is_empty() && model.waits_for("the rest have 2 min to return"), "{:?}", model.last);

    model.set_running(3, true);
    model.run_for(HOUR);
    assert_eq!(model.count(1), 0);
    assert!(model.started.iter().all(|it| it.reason != Reason::Lost || it.from.contains(&1)), "{:?}", model.started);
}

#[test]
fn lost_rack_is_not_replaced_by_another() {
    let mut model = settled(6, 3, 2);
    model.set_running(1, false);
    model.set_running(4, false);
    model.run_for(2 * HOUR);
    assert!(model.started.is_empty() && model.waits_for("24 partitions cannot move: a move would leave fewer racks"));
}

#[test]
fn partition_that_has_lost_all_replicas_keeps_no_broker_empty() {
    let mut model = settled(3, 0, 2);
    model.partitions[0].offline = vec![1, 2, 3];
    model.add(4, None);
    model.run_for(20 * MINUTE);
    assert!(model.partitions[0].leader.is_none() && spread(&model.counts()) <= 1, "{:?}", model.counts());
    assert!(model.waits_for("has failed or was replaced"), "{:?}", model.last);
}

#[test]
fn waits_name_the_brokers_whose_replicas_they_hold_up() {
    let brokers = |model: &Model, part: &str| {
        let wait = model.last.waits.iter().find(|it| it.text.contains(part));
        wait.unwrap_or_else(|| panic!("{:?}", model.last)).brokers.clone()
    };
    let mut model = settled(6, 3, 2);
    model.bytes_per_tick = 1;
    model.set_running(4, false);
    model.run_for(40 * MINUTE);
    model.set_running(1, false);
    model.run_for(MINUTE);
    assert_eq!(brokers(&model, "the copies to broker 1 wait"), [4]);
    assert_eq!(brokers(&model, "broker 1 is down, and counts as lost in"), [1]);
    assert_eq!(brokers(&model, "fewer racks"), [4]);
}

#[test]
fn drain_whose_only_target_is_down_names_that_broker() {
    let mut model = settled(3, 0, 2);
    model.add(4, None);
    model.set_running(4, false);
    model.settings.draining = vec![1];
    model.run_for(MINUTE);
    assert!(model.waits_for("start broker 4, or add one"), "{:?}", model.last);
}

#[test]
fn partition_that_rejects_writes_for_lack_of_a_rack_names_the_rack_and_the_command() {
    let mut model = settled(6, 3, 1);
    model.machine(3).state.is_cordoned = true;
    model.set_running(5, false);
    model.set_running(6, false);
    model.run_for(HOUR);
    let expected = "add a broker in rack 0, or run `vltava cluster drain 5 6 --ignore-racks --throttle 1000`; until then, acks=all";
    assert!(model.waits_for(expected), "{:?}", model.last);
}

#[test]
fn moves_without_a_leader_take_no_slot_and_are_reported_also_when_it_is_off() {
    let mut model = settled(4, 0, 2);
    model.bytes_per_tick = 1;
    let stuck: Vec<usize> = (0..24).filter(|it| model.partitions[*it].replicas == [1, 2, 3]).collect();
    for &index in &stuck {
        model.reassign(index, &[4, 2, 3], Some(Reason::Drain));
        model.partitions[index].offline = vec![1, 2, 3];
    }
    model.settings.draining = vec![1];
    model.bytes_per_tick = 5 * GIB;
    // Only broker 4 can take this one.
    let healthy = &mut model.partitions[1];
    (healthy.replicas, healthy.isr) = (vec![2, 3, 1], vec![2, 3, 1]);
    model.run_for(20 * MINUTE);
    assert!(stuck.len() > 5 && model.count(1) == stuck.len(), "{:?}", model.counts());

    model.settings.is_enabled = false;
    model.run_for(MINUTE);
    assert!(model.last.running.len() == stuck.len() && model.waits_for("lost their leader"), "{:?}", model.last);
}

#[test]
fn healing_is_cancelled_when_the_replica_returns() {
    let mut model = settled(4, 0, 1);
    model.bytes_per_tick = 1;
    model.set_running(1, false);
    model.run_for(40 * MINUTE);
    model.set_running(1, true);
    model.run_for(MINUTE);
    assert_eq!((model.cancelled.len(), model.counts()), (9, vec![9; 4]));
}

#[test]
fn turning_it_off_cancels_its_moves_and_leaves_those_of_others() {
    let mut model = settled(4, 0, 2);
    model.bytes_per_tick = 1;
    model.reassign(0, &[4, 2, 3], None);
    model.settings.draining = vec![2];
    model.run_for(2 * MINUTE);
    assert!(model.waits_for("another client's reassignments"));
    model.settings.is_enabled = false;
    model.run_for(MINUTE);
    assert_eq!(model.cancelled, vec!["the balancer is off"; model.started.len()]);
    assert_eq!(model.partitions.iter().filter(|it| it.is_reassigning()).count(), 1);
}

#[test]
fn dead_target_stalls_no_other_move() {
    let mut model = settled(6, 0, 6);
    model.settings.draining = vec![1];
    model.run_for(MINUTE);
    let target = model.started[0].added().next().unwrap();
    model.set_running(target, false);
    model.run_for(2 * HOUR);
    assert!(model.cancelled.contains(&"its target is lost"));
    assert!(is_settled(&model) && model.count(1) + model.count(target) == 0, "{:?}", model.counts());
}

#[test]
fn move_that_waits_for_a_replica_that_stays_names_its_broker() {
    let mut model = settled(9, 0, 3);
    model.partitions[0].min_isr = 3;
    model.settings.draining = vec![1];
    model.reassign(0, &[4, 2, 3], Some(Reason::Drain));
    model.set_running(2, false);
    model.run_for(5 * MINUTE);
    assert!(model.waits_for("moves cannot end until broker 2"), "{:?}", model.last.waits);
}

#[test]
fn drain_keeps_a_replica_that_a_running_move_was_going_to_remove() {
    let mut model = settled(3, 0, 1);
    model.bytes_per_tick = 1;
    model.add(4, None);
    model.reassign(0, &[4, 2, 3], Some(Reason::Replicas));
    // Broker 1 has no space for a further replica.
    model.machine(1).disk_bytes = 72 * GIB;
    model.settings.draining = vec![3];
    model.run_for(MINUTE);
    assert!(!model.waits_for("cannot move"), "{:?}", model.last.waits);
    model.machine(1).disk_bytes = DISK_BYTES;

    model.bytes_per_tick = 5 * GIB;
    model.run_for(HOUR);
    assert_eq!((model.count(3), model.copies()), (0, 12), "{:?}", model.started);
}

#[test]
fn broker_that_is_lost_during_a_move_is_replaced() {
    let mut model = settled(3, 0, 1);
    model.add(4, None);
    model.reassign(0, &[4, 2, 3], Some(Reason::Replicas));
    model.partitions[0].min_isr = 3;
    model.set_running(3, false);
    model.run_for(2 * HOUR);
    assert!(is_settled(&model) && model.count(3) == 0, "{:?}", model.last);
}

#[test]
fn full_disk_is_relieved_during_a_long_drain() {
    // Without racks, the new broker is the emptiest target for both.
    for (brokers, racks) in [(6, 3), (5, 0)] {
        let mut model = settled(brokers, racks, 4);
        model.bytes_per_tick = 1;
        model.add(7, (racks > 0).then(|| "1".to_owned()));
        model.settings.draining = vec![1];
        model.machine(2).other_bytes = 750 * GIB;
        model.run_for(20 * MINUTE);
        assert!(model.last.queued > 0 && model.started.iter().any(|it| it.reason == Reason::Disk), "{:?}", model.last);
    }
}

#[test]
fn counts_wait_while_a_full_disk_is_relieved() {
    let mut model = settled(3, 0, 5);
    model.machine(1).other_bytes = 600 * GIB;
    model.machine(1).delete_delay = MINUTE;
    model.run_for(HOUR);
    model.add(4, None);
    model.run_for(6 * HOUR);
    let last_relief = model.started.iter().rposition(|it| it.reason == Reason::Disk).unwrap();
    assert!(model.started[..last_relief].iter().all(|it| it.reason == Reason::Disk), "{:?}", model.started);
}

#[test]
fn move_that_cannot_be_cancelled_gets_another_target() {
    let mut model = settled(9, 0, 3);
    model.bytes_per_tick = 1;
    // Of two new replicas, one is in the ISR and keeps the partition writable.
    model.reassign(0, &[4, 5, 3], Some(Reason::Lost));
    model.finish_copy(0, 4);
    [1, 2, 5].into_iter().for_each(|id| model.set_running(id, false));
    model.run_for(31 * MINUTE);
    let it = &model.partitions[0];
    assert!(it.isr.contains(&4) && it.removing.contains(&5), "{it:?}");
    model.bytes_per_tick = 5 * GIB;
    model.run_for(HOUR);
    assert!(is_settled(&model));
}

#[test]
fn healing_needs_no_traffic_figures_and_no_report_of_every_broker() {
    let mut model = settled(6, 0, 2);
    model.machine(6).is_silent = true;
    model.set_running(1, false);
    model.run_for(HOUR);
    assert!(model.count(1) == 0 && model.count(6) == 12 && model.waits_for("broker 6 has not reported"));
}

#[test]
fn missing_reports_are_no_reason_to_add_a_broker() {
    let mut model = settled(4, 0, 2);
    (1..=4).for_each(|id| model.machine(id).is_silent = true);
    model.run_for(10 * MINUTE);
    model.settings.draining = vec![4];
    model.run_for(MINUTE);
    assert!(model.waits_for("broker 1 has not reported") && !model.waits_for("cannot move"), "{:?}", model.last);
}

#[test]
fn copy_is_cancelled_when_its_disk_fills_meanwhile() {
    let mut model = settled(3, 0, 4);
    model.bytes_per_tick = 1;
    model.add(4, None);
    model.run_for(2 * MINUTE);
    model.machine(4).other_bytes = 900 * GIB;
    model.run_for(HOUR);
    assert_eq!((model.count(4), model.cancelled.len(), model.started.len()), (0, 5, 5));
    assert!(model.waits_for("broker 4 has fewer replicas"), "{:?}", model.last);
}

#[test]
fn full_disk_is_relieved_once() {
    let mut model = settled(6, 0, 6);
    model.machine(1).other_bytes = 640 * GIB;
    model.run_for(6 * HOUR);
    assert!((730..=750).contains(&(model.bytes(1).0 * 1_000 / DISK_BYTES)), "{:?}", model.counts());
    assert!(model.started.iter().all(|it| !it.added().any(|id| id == 1)));
}

/// Until a broker has read the catalog of the object store, it reports its evictable segments as used space.
#[test]
fn disk_that_looks_full_after_a_restart_loses_no_replica() {
    let mut model = settled(6, 0, 6);
    for _ in 0..3 {
        model.set_running(1, false);
        model.run_for(MINUTE);
        model.set_running(1, true);
        model.machine(1).other_bytes = 700 * GIB;
        model.run_for(3 * MINUTE);
        assert!(model.waits_for("% full; replicas leave it in"), "{:?}", model.last);
        model.machine(1).other_bytes = 600 * GIB;
        model.run_for(10 * MINUTE);
    }
    assert_eq!(model.started, []);
}

#[test]
fn rejected_election_is_repeated() {
    let mut model = settled(4, 0, 1);
    model.rejects_elections = true;
    model.bytes_per_tick = GIB;
    model.reassign(0, &[4, 1, 2], Some(Reason::Replicas));
    model.run_for(10 * MINUTE);
    assert_eq!((&model.partitions[0].replicas[..], model.partitions[0].leader), (&[4, 1, 2][..], Some(1)));

    model.rejects_elections = false;
    model.run_for(MINUTE);
    assert_eq!(model.partitions[0].leader, Some(4));
}

#[test]
fn old_report_of_a_full_disk_moves_nothing_twice() {
    let mut model = settled(6, 0, 6);
    model.machine(1).other_bytes = 640 * GIB;
    model.run_for(6 * MINUTE);
    assert!(!model.started.is_empty());

    for is_silent in [true, false] {
        model.machine(1).is_silent = is_silent;
        model.run_for(HOUR);
        assert!(model.bytes(1).0 >= 730 * GIB, "{:?}", model.counts());
    }
    assert!(model.started.iter().all(|it| !it.added().any(|id| id == 1)));
}

/// Each half hour, the partitions of another leader look busy.
#[test]
fn leaders_do_not_follow_loads_that_are_out_of_date() {
    let mut model = settled(4, 0, 4);
    for period in 0..12 {
        for it in &mut model.partitions {
            let written = if it.leader == Some(period % 2 + 1) { 4 << 20 } else { 1 << 18 };
            it.traffic = Traffic { written, served: 2 * written };
        }
        model.run_for(30 * MINUTE);
        assert!(period >= 2 || model.started.is_empty(), "{:?}", model.started);
    }

    let swapped: Vec<_> = model.started.iter().filter(|it| it.reason == Reason::Traffic).map(|it| &it.key).collect();
    let distinct: std::collections::BTreeSet<_> = swapped.iter().collect();
    assert!(!swapped.is_empty() && distinct.len() == swapped.len(), "{swapped:?}");
}

#[test]
fn nothing_starts_between_the_batches_of_another_client() {
    let mut model = settled(4, 0, 2);
    model.bytes_per_tick = 5 * GIB;
    // Each move ends before the next round, so the balancer never sees it running.
    for index in 0..model.partitions.len() {
        let replicas = model.partitions[index].replicas.clone();
        let spare = (1..=4).find(|id| !replicas.contains(id)).unwrap();
        let target: Vec<NodeId> = replicas.iter().map(|&id| if id == 4 { spare } else { id }).collect();
        model.reassign(index, &target, None);
        model.run_for(MINUTE);
    }
    assert!(model.started.is_empty() && model.count(4) == 0, "{:?}", model.started);

    model.run_for(HOUR);
    assert!(spread(&model.counts()) <= 1, "{:?}", model.counts());
}

#[test]
fn move_is_not_cancelled_while_a_new_replica_is_in_the_elr() {
    let mut model = settled(6, 0, 1);
    model.bytes_per_tick = 1;
    model.reassign(0, &[1, 4, 5], Some(Reason::Replicas));
    [2, 3, 4].into_iter().for_each(|id| model.set_running(id, false));
    model.partitions[0].elr = vec![4];
    model.settings.is_enabled = false;
    model.run_for(MINUTE);
    assert!(model.cancelled.is_empty());

    model.partitions[0].elr.clear();
    model.run_for(MINUTE);
    assert_eq!(model.cancelled, ["the balancer is off"]);
}

#[test]
fn broker_that_is_added_again_gets_replicas() {
    let mut model = settled(4, 0, 4);
    model.settings.draining = vec![4];
    model.run_for(HOUR);
    assert_eq!(model.count(4), 0);
    model.settings.draining.clear();
    model.run_for(HOUR);
    assert!(spread(&model.counts()) <= 1, "{:?}", model.counts());
}

#[test]
fn new_controller_takes_no_broker_for_lost_at_once() {
    let mut model = settled(4, 0, 2);
    model.now += Duration::from_secs(1 << 20);
    model.set_running(1, false);
    model.fail_over();
    model.run_for(29 * MINUTE);
    assert_eq!(model.started, []);
}

#[test]
fn slow_or_silent_broker_gets_nothing_although_it_looks_idle() {
    for is_unfit in [true, false] {
        let mut model = settled(3, 0, 2);
        model.add(4, None);
        model.machine(4).state.is_unfit = true;
        model.run_for(MINUTE);
        model.machine(4).is_silent = !is_unfit;
        model.run_for(5 * MINUTE);
        model.machine(4).state.is_unfit = is_unfit;
        model.run_for(2 * HOUR);
        assert!(model.started.is_empty() && model.waits_for("until broker 4 is fit"));
    }
}

#[test]
fn it_rests_while_a_broker_runs_apache_kafka() {
    let mut model = settled(3, 0, 2);
    model.add(4, None);
    model.machine(2).state.is_foreign = true;
    model.run_for(HOUR);
    assert!(model.started.is_empty() && model.last.is_resting && model.waits_for("node 2 runs Apache Kafka"));
}

#[test]
fn codes_of_reasons_never_change() {
    let names: Vec<&str> = (-1..10).map(|code| Reason::from_code(code).name()).collect();
    let expected = "requested requested lost drain full-disk racks replica-count leader-count traffic size requested";
    assert_eq!(names.join(" "), expected);
    assert!((0..9).all(|code| Reason::from_code(code).code() == code));
}
