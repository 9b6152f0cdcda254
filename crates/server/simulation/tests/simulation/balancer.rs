//! The balancer in a simulated cluster: under the random faults, and in directed runs. The crate `balancing` tests its
//! decisions over days; here its moves copy real records, and all other invariants hold meanwhile.

use std::path::Path;
use std::time::Duration;

use types::NodeId;

use super::clients::operator;
use super::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use super::shape::Shape;
use super::world::World;

const D: NodeId = 5;
const MOVED: &str = "the balancer moved a replica";

/// Five brokers, and a broker timeout that many faults outlast.
pub(super) fn with_balancer(mut shape: Shape) -> Shape {
    shape.brokers = (shape.brokers[0]..).take(5).collect();
    shape.settings.extend([("vltava.balancer.enable", "true"), ("vltava.balancer.broker.timeout.ms", "2000")]);
    shape
}

#[test]
fn balancer_keeps_the_invariants_under_faults() {
    let shapes = (0..16).map(Shape::cluster).map(with_balancer);
    super::run_all(shapes, if types::test_size::is_short() { 1 } else { 4 }, &[MOVED]);
}

#[test]
#[ignore = "takes minutes"]
fn balancer_keeps_the_invariants_for_a_long_time() {
    super::run_for_minutes(|seed| with_balancer(Shape::cluster(seed)));
}

/// Four brokers, and one partition on the first three. The balancer is off.
fn four_brokers(settings: &[(&'static str, &'static str)]) -> World {
    let mut settings = settings.to_vec();
    settings.extend([("vltava.balancer.broker.timeout.ms", "20000"), ("replica.fetch.max.bytes", "5000")]);
    cluster(&Shape { brokers: vec![A, B, C, D], settings, ..shape(2) }, &[A, B, C], &[])
}

impl World {
    fn set_balancer(&mut self, set: &'static [(&str, &str)]) {
        let mut client = self.client("operator");
        assert!(self.complete(async move { operator::configure(&mut client, None, set).await }));
    }

    fn has_replicas(&self, expected: [NodeId; 3]) -> bool {
        let mut replicas = self.registration().replicas.clone();
        replicas.sort_unstable();
        replicas == expected
    }

    fn await_move(&mut self) {
        self.wait_for("the balancer starts no move", WAIT_MS, |it| it.registration().balancer_reason.is_some());
    }
}

const DRAIN_C: &[(&str, &str)] = &[("vltava.balancer.enable", "true"), ("vltava.balancer.drain", "4")];

#[test]
fn lost_broker_is_replaced_only_while_the_balancer_is_on_and_after_the_timeout() {
    let mut world = four_brokers(&[]);
    world.write(A, "before");
    world.kill(C);
    world.run_for(40_000);
    assert!(world.has_replicas([A, B, C]));

    // It has timed the outage while it was off.
    world.set_balancer(&[("vltava.balancer.enable", "true")]);
    world.wait_for("the lost replica is not replaced", 5_000, |world| world.has_replicas([A, B, D]));
    world.write(world.registration().leader, "after");
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn outage_is_timed_from_its_own_start_whether_the_balancer_is_on_or_off() {
    let mut world = four_brokers(&[]);
    world.write(A, "before");
    world.kill(C);
    world.run_for(30_000);
    world.restart(C);
    world.settle();
    world.kill(C);
    world.run_for(5_000);

    world.set_balancer(&[("vltava.balancer.enable", "true")]);
    world.run_for(5_000);
    world.set_balancer(&[("vltava.balancer.enable", "false")]);
    world.run_for(4_000);
    world.set_balancer(&[("vltava.balancer.enable", "true")]);
    world.run_for(5_000);
    assert!(world.has_replicas([A, B, C]));
    let status = world.machine(1).node().unwrap().balancer.status();
    assert!(status.waits.iter().any(|it| it.text.starts_with("broker 4 is down")), "{status:?}");

    world.wait_for("the lost replica is not replaced", 8_000, |world| world.has_replicas([A, B, D]));
}

#[test]
fn election_does_not_restart_the_timeout_of_a_lost_broker() {
    let settings = vec![("vltava.balancer.enable", "true"), ("vltava.balancer.broker.timeout.ms", "180000")];
    let separate = Shape { controllers: vec![1, 2, 3], brokers: vec![4, 5, 6, 7], settings, ..shape(2) };
    let mut world = cluster(&separate, &[4, 5, 6], &[]);
    let has_lost_replica = |world: &World| {
        let image = world.machine(4).node().unwrap().cluster.image();
        image.partition(TOPIC, 0).unwrap().replicas.contains(&6)
    };
    world.kill(6);
    world.run_for(150_000);
    assert!(has_lost_replica(&world));

    let active = world.active_controller().unwrap();
    world.kill(active);
    world.wait_for("the lost replica is not replaced", 90_000, |world| !has_lost_replica(world));
}

#[test]
fn copy_keeps_to_its_throttle_and_ends_although_producers_write_faster() {
    for writes_per_second in [0, 8] {
        let mut world = four_brokers(&[("vltava.balancer.bytes.per.second", "10000")]);
        let value = "x".repeat(4_900);
        (0..21).for_each(|_| world.write(A, &value));
        world.set_balancer(DRAIN_C);
        world.await_move();

        let began = world.clock.monotonic();
        while world.registration().is_reassigning() {
            assert!(world.clock.monotonic() < began + Duration::from_secs(15), "{writes_per_second} writes");
            (0..writes_per_second / 4).for_each(|_| drop(world.begin(world.send(A, &value))));
            world.run_for(250);
        }
        let took = world.clock.monotonic() - began;
        assert!((8..13).contains(&took.as_secs()), "104 kB at 10 kB/s took {took:?} with {writes_per_second} writes");
        assert!(world.has_replicas([A, B, D]));
    }
}

#[test]
fn partition_with_one_replica_accepts_writes_while_it_moves() {
    let settings = vec![("vltava.balancer.bytes.per.second", "10000"), ("replica.fetch.max.bytes", "5000")];
    let mut world = cluster(&Shape { brokers: vec![A, B, C, D], settings, ..shape(2) }, &[C], &[]);
    let value = "x".repeat(4_900);
    for _ in 0..21 {
        world.write(C, &value);
    }
    world.set_balancer(DRAIN_C);
    world.await_move();
    world.run_for(1_000);

    world.write(C, "during");
    assert!(world.registration().is_reassigning());
    world.wait_for("the move does not end", WAIT_MS, |world| !world.registration().is_reassigning());
    assert_eq!(world.values().last().map(String::as_str), Some("during"));
}

/// With several leaders, only the new replica's own throttle limits their sum. Here one leader has a higher rate.
#[test]
fn small_new_records_do_not_lift_the_throttle_for_large_old_ones() {
    let mut world = four_brokers(&[("vltava.balancer.bytes.per.second", "10000")]);
    (0..21).for_each(|_| world.write(A, &"x".repeat(4_900)));
    world.set_balancer(DRAIN_C);
    world.await_move();

    let began = world.clock.monotonic();
    while world.registration().is_reassigning() {
        assert!(world.clock.monotonic() < began + Duration::from_secs(15));
        world.machine(A).node().unwrap().broker().throttles.reconfigure(&config::Settings::zero_configuration());
        (0..2).for_each(|_| drop(world.begin(world.send(A, "y"))));
        world.run_for(250);
    }
    let took = world.clock.monotonic() - began;
    assert!((8..13).contains(&took.as_secs()), "104 kB at 10 kB/s took {took:?}");
}

#[test]
fn repair_of_a_dead_broker_is_throttled_without_it() {
    let mut world = four_brokers(&[("vltava.balancer.bytes.per.second", "10000")]);
    (0..21).for_each(|_| world.write(A, &"x".repeat(4_900)));
    world.kill(C);
    world.set_balancer(&[("vltava.balancer.enable", "true")]);
    world.await_move();

    world.run_for(5_000);
    assert!(world.registration().is_reassigning(), "104 kB at 10 kB/s take longer");
    world.wait_for("the lost replica is not replaced", 10_000, |world| world.has_replicas([A, B, D]));
    assert_eq!(world.values().len(), 21);
}

#[test]
fn move_outlives_its_controller_and_is_cancelled_when_the_balancer_is_turned_off() {
    let mut world = four_brokers(&[("vltava.balancer.bytes.per.second", "1024")]);
    (0..40).for_each(|_| world.write(A, &"x".repeat(4_900)));
    world.set_balancer(DRAIN_C);
    world.await_move();
    world.kill(1);
    world.restart(1);
    world.run_for(5_000);
    assert!(world.registration().balancer_reason.is_some());

    world.set_balancer(&[("vltava.balancer.enable", "false")]);
    world.wait_for("the move is not cancelled", 2_000, |world| world.has_replicas([A, B, C]));
    world.settle();
    assert_eq!(world.values().len(), 40);
}

#[test]
fn cordoned_directory_is_reported_and_gets_no_replica() {
    let broker_settings =
        vec![("log.dirs", "/first,/second"), ("metadata.log.dir", "/metadata"), ("cordoned.log.dirs", "/first")];
    let mut world = cluster(&Shape { broker_settings, ..shape(2) }, &[A, B, C], &[]);
    world.write(A, "record");
    for id in [A, B, C] {
        let has_log =
            |path: &str| world.machine(id).simulated.disk().exists(&Path::new(path).join(format!("{TOPIC}-0")));
        assert_eq!([has_log("/first"), has_log("/second")], [false, true]);
        let registered = world.machine(1).node().unwrap().cluster.image().broker(id).unwrap().clone();
        assert_eq!(registered.cordoned_log_dirs, world.machine(id).node().unwrap().directories.ids_where(false)[..1]);
    }
}

#[test]
fn starting_broker_keeps_its_cordons() {
    let broker_settings =
        vec![("log.dirs", "/first,/second"), ("metadata.log.dir", "/metadata"), ("cordoned.log.dirs", "/first")];
    let mut world = cluster(&Shape { broker_settings, ..shape(2) }, &[A, B, C], &[]);
    world.kill(C);
    world.plan_start(C, 0);
    world.wait_for("R15: a broker does not start", WAIT_MS, |world| {
        let registered = world.machine(1).node().unwrap().cluster.image().broker(C).unwrap().clone();
        // A new process registers without cordons, and is fenced until a heartbeat has brought them.
        assert!(!registered.is_active() || registered.cordoned_log_dirs.len() == 1);
        let cordoned = world.machine(C).node().and_then(|node| node.directories.cordoned());
        assert!(cordoned.is_none_or(|ids| ids.len() == 1));
        world.machine(C).is_serving()
    });
}
