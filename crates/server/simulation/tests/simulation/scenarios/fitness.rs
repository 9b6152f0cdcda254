//! Nodes that step aside: hung and full disks and stale metadata, on one node and on all.

use wire::fitness::Cause;

use super::*;
use crate::unfit::{Blocked, STEP_ASIDE_MS};

const BOTH: [Blocked; 2] = [Blocked::DiskThreads, Blocked::AllWorkers];

/// The default timeouts, and a preferred election every second.
fn separate() -> Shape {
    let settings = vec![
        ("replica.lag.time.max.ms", "30000"),
        ("replica.fetch.wait.max.ms", "500"),
        ("broker.session.timeout.ms", "9000"),
        ("leader.imbalance.check.interval.seconds", "1"),
        ("vltava.disk.reserve.bytes", "0"),
    ];
    Shape { settings, ..shape(2) }
}

impl World {
    pub(crate) fn causes(&self, node: NodeId) -> Vec<Cause> {
        self.machine(node).node().unwrap().fitness.problems().iter().map(|it| it.cause).collect()
    }

    /// The leader, its epoch and the size of the ISR.
    pub(crate) fn leadership(&self) -> (NodeId, i32, usize) {
        let registration = self.registration();
        (registration.leader, registration.leader_epoch, registration.isr.len())
    }

    /// Leaves this fraction of a broker's disk free. The metadata log can still be written.
    pub(crate) fn leave_free(&self, broker: NodeId, divisor: u64) {
        let simulated = &self.machine(broker).simulated;
        let (disk, directory) = (simulated.disk(), Path::new(LOG_DIR));
        disk.write_durably(&directory.join("filler"), &vec![1; 1 << 20]).unwrap();
        let used = disk.free_space(directory).map(|space| space.total - space.available).unwrap();
        simulated.set_capacity(used + used / divisor);
    }

    fn change_metadata(&mut self) {
        let controller = self.machine(1).node().unwrap().kraft.clone();
        self.complete(async move { controller.ask_controller(metadata::Command::NoOp, None).await.unwrap() });
    }

    fn expect_return_of(&mut self, leader: NodeId) {
        self.wait_for("the node does not return", WAIT_MS, |world| world.registration().leader == leader);
        self.settle();
        assert_eq!(self.causes(leader), []);
        assert_eq!(self.conditions(leader), [""; 0]);
    }
}

#[test]
fn leader_with_a_hung_disk_steps_aside_and_returns() {
    for blocked in BOTH {
        let mut world = cluster(&separate(), &[A, B, C], &[]);
        world.write(A, "before");
        let epoch = world.registration().leader_epoch;
        world.hang_disk(A, blocked, 12_000);
        world.run_for(STEP_ASIDE_MS);
        assert_eq!((world.leadership(), world.causes(A)), ((B, epoch + 1, 2), vec![Cause::HungDisk]), "{blocked:?}");
        assert!(world.machine(A).node().unwrap().fitness.misleads_clients());
        world.write(B, "after");
        assert!(world.conditions(A).contains(&"hung-disk".to_owned()));
        // The disk works again, and the node waits before it returns.
        world.run_for(9_000);
        assert_eq!(world.leadership(), (B, epoch + 1, 2), "{blocked:?}");
        world.expect_return_of(A);
        assert_eq!(world.values(), ["before", "after"]);
    }
}

#[test]
fn follower_that_cannot_write_names_its_replica_until_it_has_space() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.write(A, "before");
    world.leave_free(B, u64::MAX);
    world.write(A, &"v".repeat(100_000));
    let is_raised = |world: &World, name: &str| world.conditions(B).iter().any(|it| it == name);
    world.wait_for("nothing is raised", WAIT_MS, |it| is_raised(it, "replica-stuck") && is_raised(it, "full-disk"));
    world.machine(B).simulated.set_capacity(1 << 40);
    world.wait_for("a condition stays", WAIT_MS, |world| world.conditions(B).is_empty());
    world.settle();
}

#[test]
fn follower_with_a_hung_disk_leaves_the_isr_only_down_to_min_isr() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.hang_disk(C, Blocked::DiskThreads, FOREVER_MS);
    world.run_for(STEP_ASIDE_MS);
    assert_eq!(world.registration().isr.len(), 2);
    world.write(A, "without C");
    let before = world.registration();
    world.hang_disk(B, Blocked::DiskThreads, FOREVER_MS);
    world.run_for(STEP_ASIDE_MS);
    assert_eq!(world.registration(), before);
}

#[test]
fn active_controller_with_a_hung_disk_steps_aside() {
    for (seed, blocked) in (0..).zip(BOTH) {
        let nodes = vec![1, 2, 3];
        let shape =
            Shape { seed, controllers: nodes.clone(), brokers: nodes, has_dynamic_quorum: seed == 0, ..separate() };
        let mut world = cluster(&shape, &[1, 2, 3], &[]);
        let (active, mut replicas) = (world.active_controller().unwrap(), [1, 2, 3]);
        replicas.sort_by_key(|&id| id != active);
        world.reassign(&replicas);
        world.await_leader(active);
        world.write(active, "before");
        world.hang_disk(active, blocked, 8_000);
        world.run_for(STEP_ASIDE_MS);
        assert_ne!(world.active_controller(), Some(active), "{blocked:?}");
        assert_eq!(world.replica(replicas[1]).unwrap().replicas().map(|it| it.in_sync), Some(2), "{blocked:?}");
        world.write(replicas[1], "after");
        world.settle();
        assert_eq!(world.values(), ["before", "after"]);
    }
}

#[test]
fn short_stalls_move_nothing() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    let before = world.registration();
    for round in 0..8 {
        world.hang_disk(A, BOTH[round % 2], 1_500);
        world.write(A, "stalled");
        world.run_for(1_600 + 170 * round as u64);
        assert_eq!((world.registration(), world.causes(A)), (before.clone(), vec![]));
    }
}

#[test]
fn hang_of_all_disks_moves_nothing() {
    for blocked in BOTH {
        let mut world = cluster(&separate(), &[A, B, C], &[]);
        let before = world.registration();
        // The leader's is the first to hang and the last to recover.
        for (broker, ms) in [(A, 13_000), (B, 12_000), (C, 11_000)] {
            world.hang_disk(broker, blocked, ms);
            world.run_for(300);
        }
        world.run_for(STEP_ASIDE_MS);
        assert!([A, B, C].iter().all(|&id| world.causes(id) == [Cause::HungDisk]));
        assert!(world.nodes().all(|node| !node.fitness.has_fit_peer()));
        world.run_for(15_000);
        assert_eq!((world.registration(), world.causes(A)), (before, vec![]), "{blocked:?}");
    }
}

#[test]
fn leader_with_a_full_disk_steps_aside_unless_the_others_are_nearly_full() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.write(A, "before");
    let before = world.leadership();
    [(A, 30), (B, 14), (C, 14)].into_iter().for_each(|(broker, divisor)| world.leave_free(broker, divisor));
    world.run_for(STEP_ASIDE_MS + 1_000);
    assert_eq!((world.leadership(), world.causes(A)), (before, vec![Cause::FullDisk]));
    world.machine(C).simulated.set_capacity(1 << 40);
    world.run_for(STEP_ASIDE_MS);
    assert_eq!(world.registration().leader, C);
    world.write(C, "after");
    world.machine(A).simulated.set_capacity(1 << 40);
    world.expect_return_of(A);
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn full_disk_leaves_the_clients_time_to_retry_within_the_bound() {
    for phase in [0, 250, 500, 750] {
        let mut world = cluster(&separate(), &[A, B, C], &[]);
        world.run_for(1_000 + phase);
        world.leave_free(A, 30);
        // A producer's backoff is up to a second.
        world.run_for(STEP_ASIDE_MS - 2_000);
        assert_ne!(world.registration().leader, A, "{phase}");
    }
}

#[test]
fn broker_that_applies_a_large_change_is_stale_only_much_later() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    let before = world.registration();
    world.stall_publisher(A, 40_000);
    world.change_metadata();
    let cluster = world.machine(A).node().unwrap().cluster.clone();
    cluster.begin_applying(cluster.announced().1, cluster.published_offset() + 1, cluster.origin());
    world.run_for(2 * STEP_ASIDE_MS);
    assert_eq!((world.registration(), world.causes(A)), (before, vec![]));
    world.run_for(26_000);
    assert_eq!((world.registration().leader, world.causes(A)), (B, vec![Cause::StaleMetadata]));
}

#[test]
fn leader_with_stale_metadata_steps_aside_unless_the_isr_needs_it() {
    for (replicas, leader) in [(&[A, B, C][..], B), (&[A, B], A)] {
        let mut world = cluster(&separate(), replicas, &[]);
        world.stall_publisher(A, 8_000);
        world.change_metadata();
        world.run_for(STEP_ASIDE_MS);
        assert_eq!((world.registration().leader, world.causes(A)), (leader, vec![Cause::StaleMetadata]));
        world.write(leader, "meanwhile");
        world.run_for(8_000);
        world.expect_return_of(A);
    }
}

/// It gets no lease from another controller, which would require current metadata.
#[test]
fn active_controller_with_stale_metadata_rejects_writes_once_another_broker_leads() {
    let mut world = cluster(&Shape { brokers: vec![1, A, B], ..separate() }, &[1, A, B], &[]);
    world.stall_publisher(1, 40_000);
    world.change_metadata();
    world.await_leader(A);
    world.run_for(2 * STEP_ASIDE_MS);

    let stale = world.replica(1).unwrap();
    let needs_isr = false;
    assert!(stale.is_leader());
    assert!(stale.term_to_append(None, needs_isr).is_err(), "P12: the replaced leader takes writes");
}

#[test]
fn leader_that_steps_aside_loses_no_acks_1_record() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    // In the simulation the appends continue, as they do if only the metadata disk hangs.
    world.hang_disk(A, Blocked::DiskThreads, 8_000);
    let began = world.clock.monotonic();
    world.run_for(2_000);
    let mut responses = Vec::new();
    while world.clock.monotonic() < began + Duration::from_millis(4_000) {
        let value = responses.len().to_string();
        let (network, mut request) = (world.network.clone(), produce(&place(), batch(&value), None));
        request.acks = 1;
        responses.push(world.begin(async move {
            let mut connection = Connection::open(&network, A, "producer", Random::seeded(0))?;
            let response = connection.ask(11, &request).await.ok()?;
            (response.responses[0].partition_responses[0].error_code == 0).then_some(value)
        }));
        world.run_for(40);
    }
    assert_eq!(world.registration().leader, B);
    world.settle();
    let acknowledged: Vec<String> = responses.iter().filter_map(|it| world.finish(it)).collect();
    let values = world.values();
    assert!(
        !acknowledged.is_empty() && acknowledged.iter().all(|it| values.contains(it)),
        "{acknowledged:?} {values:?}"
    );
}

#[test]
fn broker_without_reports_counts_as_fit() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    for broker in [B, C] {
        world.stop(broker);
        world.machines[broker as usize - 1].set("vltava.fitness.timeout.ms", "0", &world.shape);
        world.restart(broker);
        world.settle();
    }
    world.hang_disk(A, Blocked::DiskThreads, FOREVER_MS);
    world.run_for(STEP_ASIDE_MS);
    world.write(B, "after");
}

#[test]
fn broker_that_cannot_write_its_metadata_log_steps_aside_and_returns() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.write(A, "before");
    world.machine(A).simulated.set_full(true);
    world.change_metadata();
    world.run_for(3 * STEP_ASIDE_MS);
    assert_eq!((world.registration().leader, world.causes(A)), (B, vec![Cause::FullDisk, Cause::StaleMetadata]));
    assert!(world.machine(A).node().unwrap().fitness.has_fit_peer(), "the reports have stopped");
    world.write(B, "after");
    world.machine(A).simulated.set_full(false);
    world.expect_return_of(A);
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn full_metadata_logs_of_all_brokers_move_nothing() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    let before = world.registration();
    [A, B, C].into_iter().for_each(|broker| world.machine(broker).simulated.set_full(true));
    world.change_metadata();
    world.run_for(3 * STEP_ASIDE_MS);
    assert_eq!(world.registration(), before);
    [A, B, C].into_iter().for_each(|broker| world.machine(broker).simulated.set_full(false));
    world.run_for(2 * STEP_ASIDE_MS);
    assert_eq!((world.registration(), world.causes(A)), (before, vec![]));
    world.write(A, "after");
}
