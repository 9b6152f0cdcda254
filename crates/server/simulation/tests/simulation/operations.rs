//! Directed runs of an operator's work on a simulated cluster: throttles, full and replaced disks, upgrades, and reads
//! from followers. Virtual time lets them check how long something takes.

mod controller_disks;
mod producer_state;

use std::path::Path;
use std::time::Duration;

use metadata::MetadataVersion;
use metadata_files::format::Format;
use runtime::{Fault, Random};
use types::{ErrorCode, NodeId};
use wire::{FetchRequest, fetch_request, fetch_response};

use super::clients::{admin, code, operator};
use super::connection::Connection;
use super::scenarios::{A, B, C, FOREVER_MS, TOPIC, WAIT_MS, cluster, shape};
use super::shape::{LOG_DIR, Shape};
use super::world::World;

impl World {
    fn configure(&mut self, topic: Option<&'static str>, key: String, value: &'static str) {
        let mut client = self.client("operator");
        assert!(self.complete(async move { operator::configure(&mut client, topic, &[(&key, value)]).await }));
        self.settle();
    }

    /// How long the work takes in virtual time.
    fn time(&mut self, work: impl FnOnce(&mut World)) -> Duration {
        let began = self.clock.monotonic();
        work(self);
        self.clock.monotonic() - began
    }

    /// One fetch from offset 0 by a consumer in this rack.
    fn fetch_in(&mut self, rack: &str, broker: NodeId) -> fetch_response::Partition {
        let partitions = vec![fetch_request::Partition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![fetch_request::Topic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let (request, network) =
            (FetchRequest { topics, rack_id: rack.into(), ..Default::default() }, self.network.clone());
        let mut response = self.complete(async move {
            Connection::open(&network, broker, "consumer", Random::seeded(0)).unwrap().ask(11, &request).await.unwrap()
        });
        response.responses.remove(0).partitions.remove(0)
    }
}

fn record_bytes(fetched: &fetch_response::Partition) -> usize {
    fetched.records.as_ref().and_then(|records| records.as_bytes()).map_or(0, |bytes| bytes.len())
}

#[test]
fn reassignment_keeps_to_the_throttle_of_either_side() {
    for side in ["leader", "follower"] {
        let settings = vec![("replica.fetch.max.bytes", "5000")];
        let mut world = cluster(&Shape { settings, ..shape(1) }, &[A], &[]);
        (0..21).for_each(|_| world.write(A, &"x".repeat(4_900)));
        world.configure(None, format!("{side}.replication.throttled.rate"), "10000");
        world.configure(Some(TOPIC), format!("{side}.replication.throttled.replicas"), "*");
        let took = world.time(|world| world.reassign(&[B]));
        assert!((8..12).contains(&took.as_secs()), "{side}: 104 kB at 10 kB/s took {took:?}");
    }
}

#[test]
fn follower_with_a_full_disk_leaves_the_isr_at_once_and_returns() {
    // With a second partition, the follower's fetch connection stays open.
    for has_empty_partitions in [false, true] {
        let settings = vec![("vltava.disk.reserve.bytes", "0")];
        let mut world = cluster(&Shape { settings, ..shape(2) }, &[A, B, C], &[]);
        if has_empty_partitions {
            let mut client = world.client("admin");
            world.complete(async move { admin::create(&mut client, "empty", 3, &[]).await });
        }
        world.write(A, "before");
        let simulated = world.machine(C).simulated.clone();
        let (disk, directory) = (simulated.disk(), Path::new(LOG_DIR));
        disk.write_durably(&directory.join("filler"), &vec![1; 3 << 20]).unwrap();
        let used = disk.free_space(directory).map(|space| space.total - space.available).unwrap();
        // A thirtieth is free, which is between the thresholds for producers and for coordinators.
        simulated.set_capacity(used + used / 30);
        world.run_for(2_000);

        let took = world.time(|world| world.write(A, "while full"));
        assert!(took < Duration::from_secs(2), "the producer waited for {took:?}");
        assert!(!world.registration().isr.contains(&C));
        assert_eq!(world.replica(C).unwrap().log_end(), 1);
        disk.remove_file(&directory.join("filler")).unwrap();
        world.settle();
    }
}

#[test]
fn leader_with_a_failed_disk_is_replaced_and_returns_after_a_restart() {
    let broker_settings = vec![("log.dirs", "/first,/second"), ("metadata.log.dir", "/metadata")];
    let mut world = cluster(&Shape { broker_settings, ..shape(2) }, &[A, B, C], &[]);
    world.write(A, "before");
    world.machine(A).simulated.fail_next_on("t-0", Fault::Io);
    assert_eq!(world.complete(world.send(A, "failed")), Some(ErrorCode::KafkaStorageError));
    world.wait_for("P11: no election", WAIT_MS, |world| world.replica(B).is_some_and(|it| it.is_leader()));
    world.write(B, "after");
    assert!(world.machine(A).is_serving() && !world.registration().isr.contains(&A));
    world.kill(A);
    world.restart(A);
    world.settle();
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn follower_serves_committed_records_only_and_only_in_the_isr() {
    let settings = vec![("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")];
    let broker_settings = vec![("broker.rack", "{host}")];
    let mut world = cluster(&Shape { settings, broker_settings, ..shape(2) }, &[A, B, C], &[]);
    let (rack_of_b, rack_of_c) = (format!("node-{B}"), format!("node-{C}"));
    world.write(A, "committed");
    world.run_for(100);
    let redirection = world.fetch_in(&rack_of_b, A);
    assert_eq!((redirection.preferred_read_replica, record_bytes(&redirection)), (B, 0));
    for rack in ["", "elsewhere", &format!("node-{A}")] {
        assert_eq!(world.fetch_in(rack, A).preferred_read_replica, -1, "rack {rack}");
    }
    let committed = world.fetch_in(&rack_of_b, B);
    assert_eq!(committed.high_watermark, 1, "the follower learns it without waiting for replica.fetch.wait.max.ms");

    world.network.cut(C, A, Duration::from_millis(FOREVER_MS));
    let responses = ["second", "third"].map(|value| world.begin(world.send(A, value)));
    world.run_for(500);
    assert_eq!(world.replica(B).unwrap().log_end(), 3);
    assert_eq!(record_bytes(&world.fetch_in(&rack_of_b, B)), record_bytes(&committed));

    responses.iter().for_each(|response| assert_eq!(world.finish(response), Some(ErrorCode::None)));
    world.run_for(100);
    assert_eq!(world.fetch_in(&rack_of_c, A).preferred_read_replica, -1);
    assert_eq!(code(world.fetch_in(&rack_of_c, C).error_code), ErrorCode::NotLeaderOrFollower);
}

#[test]
#[ignore = "takes seconds, and the random scripts replace disks too"]
fn all_nodes_get_new_disks_one_after_the_other() {
    let combined = Shape { controllers: vec![1, 2, 3], brokers: vec![1, 2, 3], has_auto_join: true, ..shape(2) };
    let mut world = cluster(&combined, &[1, 2, 3], &[]);
    world.write(1, "kept");
    for node in 1..=3 {
        world.lose_disk(node);
        world.restart(node);
        world.wait_for("R15: a controller does not rejoin the quorum", WAIT_MS, World::are_all_voters);
        world.settle();
    }
    assert_eq!(world.values(), ["kept"]);
}

#[test]
fn voters_that_lost_their_metadata_logs_wait_for_one_that_has_it() {
    let combined = Shape { controllers: vec![1, 2, 3], brokers: vec![1, 2, 3], has_dynamic_quorum: false, ..shape(2) };
    let mut world = cluster(&combined, &[1, 2, 3], &[]);
    world.write(1, "kept");
    (1..=3).for_each(|node| world.stop(node));
    for node in [1, 2] {
        let log = Path::new(LOG_DIR).join("__cluster_metadata-0");
        world.machine(node).simulated.disk().remove_dir_all(&log).unwrap();
        world.forget_disk(node);
        world.start(node);
    }
    world.run_for(10_000);
    assert_eq!(world.active_controller(), None, "R5: a majority without the log has started another one");
    world.restart(3);
    world.settle();
    assert_eq!(world.values(), ["kept"]);
}

#[test]
fn brokers_report_their_directories_after_an_upgrade_of_the_metadata_version() {
    let shape = Shape { has_dynamic_quorum: false, ..shape(1) };
    let mut world = World::new(&shape);
    for node in shape.nodes() {
        world.replace_disk(node, &Format { release_version: Some("3.6".to_owned()), ..shape.format_of(node) });
    }
    world.settle();
    let mut client = world.client("operator");
    world.complete(async move {
        admin::create(&mut client, TOPIC, 1, &[]).await;
        assert!(operator::upgrade(&mut client, "metadata.version", MetadataVersion::LATEST.level()).await);
    });
    world.wait_for("C5: the controller does not know the directories", WAIT_MS, |world| {
        let image = world.machine(1).node().unwrap().cluster.image();
        let is_known = |broker: &NodeId| {
            let assigned = world.registration().directory_of(*broker);
            assigned.is_some_and(|id| image.broker(*broker).unwrap().log_dirs == [id])
        };
        [A, B, C].iter().all(is_known)
    });
}

#[test]
fn idle_broker_visits_no_partition_for_lag_high_watermarks_or_flush_rules() {
    let mut world = cluster(&shape(2), &[A, B, C], &[]);
    world.write(A, "last");
    world.run_for(15_000);
    // Only an append, a fetch or a scan that finds work raises a flag, so it would stay up until the next scan.
    for _ in 0..50 {
        world.run_for(200);
        for broker in [A, B, C] {
            let activity = world.machine(broker).node().unwrap().broker().partitions.activity();
            let raised = [&activity.lag, &activity.high_watermarks, &activity.flush_rules].map(|flag| flag.take());
            assert_eq!(raised, [false; 3], "broker {broker}");
        }
    }
}
