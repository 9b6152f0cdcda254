//! What a producer with `acks=1` loses when its leader is paused or cut off, and what it does not notice.

use parking_lot::Mutex;

use super::detection::{DETECTION, combined, separate, with};
use super::*;

/// The time between two records.
const PERIOD_MS: u64 = 20;

/// The records that were sent to one broker: when each was sent, and the response. The time is also the value.
#[derive(Clone, Default)]
struct Traffic(Arc<Mutex<Vec<(u128, ErrorCode)>>>);

impl Traffic {
    fn run(&self, world: &mut World, broker: NodeId, ms: u64) {
        for _ in 0..ms / PERIOD_MS {
            let (sent, network, results) = (world.clock.monotonic().as_millis(), world.network.clone(), self.clone());
            let request = wire::ProduceRequest { acks: 1, ..produce(&place(), batch(&sent.to_string()), None) };
            world.begin(async move {
                let mut connection = Connection::open(&network, broker, "producer", Random::seeded(0)).unwrap();
                if let Ok(response) = connection.ask(11, &request).await {
                    results.0.lock().push((sent, code(response.responses[0].partition_responses[0].error_code)));
                }
            });
            world.run_for(PERIOD_MS);
        }
    }

    /// When the acknowledged records were sent that the cluster does not have after its recovery.
    fn lost(&self, world: &mut World) -> Vec<u128> {
        world.network.heal();
        world.run_for(1_000);
        world.settle();
        let (values, results) = (world.values(), self.0.lock());
        let acknowledged = results.iter().filter(|it| it.1.is_none()).map(|it| it.0);
        acknowledged.filter(|sent| !values.contains(&sent.to_string())).collect()
    }
}

fn reported_loss(world: &World, broker: NodeId) -> usize {
    world.machine(broker).node().unwrap().detector.lease.acks.lost_records.value() as usize
}

fn assert_bounded_loss(world: &mut World, leader: NodeId, ms: u64, what: &str) {
    let (traffic, cut) = (Traffic::default(), world.clock.monotonic().as_millis());
    traffic.run(world, leader, ms);
    let lost = traffic.lost(world);
    assert!(!world.replica(leader).unwrap().is_leader(), "{what}: the leader stays");
    assert!(lost.iter().all(|sent| *sent <= cut + 250), "{what}: cut at {cut}, lost {lost:?}");
    assert!(reported_loss(world, leader) >= lost.len(), "{what}");
}

#[test]
fn leader_that_is_cut_off_loses_at_most_250_ms_and_reports_them() {
    for seed in 0..6 {
        let (mut world, leader, _) = combined(separate(), seed, seed < 3);
        let cut = [Cut::Isolate, Cut::Outgoing, Cut::Incoming][seed as usize % 3];
        world.partition(leader, cut, FOREVER_MS);
        assert_bounded_loss(&mut world, leader, 2_000, &format!("seed {seed}"));
    }
}

#[test]
fn leader_that_only_its_followers_cannot_reach_loses_at_most_250_ms() {
    for is_outgoing in [false, true] {
        let mut world = cluster(&separate(), &[A, B, C], &[]);
        for follower in [B, C] {
            let (from, to) = if is_outgoing { (A, follower) } else { (follower, A) };
            world.network.cut(from, to, Duration::from_millis(FOREVER_MS));
        }
        assert_bounded_loss(&mut world, A, 5_600, &format!("outgoing: {is_outgoing}"));
        assert!(reported_loss(&world, A) > 0);
    }
}

#[test]
fn paused_leader_loses_nothing_that_was_sent_after_the_pause_began() {
    for seed in types::test_size::seeds(0..24) {
        let (mut world, leader, _) = combined(separate(), seed, seed & 1 == 0);
        let (traffic, owner) = (Traffic::default(), world.machine(leader).owner);
        world.executor.pause(owner);
        traffic.run(&mut world, leader, if seed < 2 { 1_500 } else { 700 + seed * 180 % 400 });
        world.executor.resume(owner);
        traffic.run(&mut world, leader, 300);
        assert_eq!(traffic.lost(&mut world), [], "seed {seed}");
        assert_eq!(reported_loss(&world, leader), 0, "seed {seed}");
    }
}

#[test]
fn late_probes_and_a_controller_failover_cause_no_errors() {
    let (mut world, leader, _) = combined(separate(), 0, false);
    let (traffic, controller) = (Traffic::default(), world.active_controller().unwrap());
    let owners: Vec<_> = world.machines.iter().map(|it| it.owner).collect();
    owners.iter().for_each(|&owner| world.executor.pause(owner));
    traffic.run(&mut world, leader, 1_000);
    owners.iter().for_each(|&owner| world.executor.resume(owner));
    traffic.run(&mut world, leader, 1_000);
    world.partition(controller, Cut::Isolate, FOREVER_MS);
    traffic.run(&mut world, leader, 2_000);
    assert_eq!(traffic.lost(&mut world), []);
    assert_eq!(traffic.0.lock().iter().filter(|it| it.1.is_none()).count() as u64, 4_000 / PERIOD_MS);
}

/// Pauses these nodes for three seconds, and expects that the leader acknowledges and keeps every record.
fn assert_pause_fails_no_write(world: &mut World, leader: NodeId, paused: &[NodeId], what: &str) {
    let traffic = Traffic::default();
    let owners: Vec<_> = paused.iter().map(|&id| world.machine(id).owner).collect();
    for &owner in &owners {
        world.executor.pause(owner);
    }
    traffic.run(world, leader, 3_000);
    for &owner in &owners {
        world.executor.resume(owner);
    }
    traffic.run(world, leader, 3_000);

    assert_eq!(traffic.lost(world), [], "{what}");
    let mut results = traffic.0.lock();
    assert_eq!(results.len() as u64, 6_000 / PERIOD_MS, "{what}");
    results.retain(|(_, code)| !code.is_none());
    assert_eq!(*results, [], "{what}");
}

#[test]
fn pause_of_three_seconds_that_replaces_no_leader_fails_no_write() {
    for seed in types::test_size::seeds(0..8) {
        let (mut world, leader, _) = combined(separate(), seed, seed & 2 == 0);
        assert_pause_fails_no_write(&mut world, leader, &[1, 2, 3], &format!("seed {seed}"));
    }
}

/// The manual recommends these two values for producers that do not retry.
#[test]
fn longer_detection_timeout_lets_no_pause_of_three_seconds_fail_a_write() {
    for timeout in ["5000", "0"] {
        for seed in types::test_size::seeds(0..4) {
            let (mut world, leader, other) = combined(with(separate(), DETECTION, timeout), seed, seed & 1 == 0);
            let controller = world.active_controller().unwrap();
            for paused in [controller, leader, other] {
                let what = format!("timeout {timeout}, seed {seed}, node {paused}");
                assert_pause_fails_no_write(&mut world, leader, &[paused], &what);
            }
        }
    }
}

#[test]
fn longer_detection_timeout_does_not_delay_the_failover_after_a_kill() {
    for (timeout, is_controller) in [("5000", false), ("5000", true), ("0", false), ("0", true)] {
        let (mut world, leader, next) = combined(with(separate(), DETECTION, timeout), 0, is_controller);
        world.kill(leader);
        world.run_for(1_000);
        assert!(world.replica(next).unwrap().is_leader(), "timeout {timeout}, controller: {is_controller}");
    }
}

#[test]
fn one_silent_follower_of_two_delays_nothing() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.network.cut(C, A, Duration::from_millis(FOREVER_MS));
    let traffic = Traffic::default();
    traffic.run(&mut world, A, 1_000);
    assert!(traffic.0.lock().iter().filter(|it| it.1.is_none()).count() as u64 >= 800 / PERIOD_MS);
    assert_eq!(world.registration().isr.len(), 3);
}

#[test]
fn two_replicas_that_cannot_reach_each_other_take_writes_long_before_the_lag_limit() {
    let mut shape = separate();
    shape.settings.push(("replica.lag.time.max.ms", "30000"));
    let mut world = cluster(&shape, &[A, B], &[]);
    world.write(A, "before");
    for (from, to) in [(A, B), (B, A)] {
        world.network.cut(from, to, Duration::from_millis(FOREVER_MS));
    }
    world.run_for(9_000);
    let (traffic, leader) = (Traffic::default(), world.registration().leader);
    traffic.run(&mut world, leader, 600);
    assert!(traffic.0.lock().iter().filter(|it| it.1.is_none()).count() as u64 >= 400 / PERIOD_MS);
    assert_eq!(traffic.lost(&mut world), []);
}

#[test]
fn steps_of_the_wall_clock_change_no_leader_and_no_isr() {
    let (mut world, ..) = combined(separate(), 0, false);
    let state = |world: &World| (world.active_controller(), world.registration().partition_epoch);
    let before = state(&world);
    for days in [30, -60] {
        for id in 1..=3 {
            let clock = &world.machine(id).clock;
            clock.set(clock.now_ms() + days * 86_400_000 + 37 * i64::from(id));
            world.run_for(2_000);
            let holds = |it: &Arc<broker_state::node::Node>| it.detector.lease.acks.holds(it.clock.monotonic());
            assert!(world.nodes().all(holds));
        }
    }
    assert_eq!(state(&world), before);
}
