//! Controllers whose disks are slow, full, replaced or without the files of this version.

use std::path::{Path, PathBuf};
use std::time::Duration;

use types::{LeaderEpoch, NodeId};

use crate::clients::admin;
use crate::scenarios::{FOREVER_MS, WAIT_MS, cluster, shape};
use crate::shape::{LOG_DIR, Shape};
use crate::world::World;

const VOTERS: [NodeId; 3] = [1, 2, 3];
const BROKERS: [NodeId; 3] = [4, 5, 6];
const FREQUENT_SNAPSHOTS: &[(&str, &str)] =
    &[("metadata.log.max.record.bytes.between.snapshots", "100"), ("metadata.max.retention.bytes", "1")];

/// A cluster with a static quorum, and its active controller.
fn start(settings: &[(&'static str, &'static str)]) -> (World, NodeId) {
    let (controllers, brokers, settings) = (VOTERS.to_vec(), BROKERS.to_vec(), settings.to_vec());
    let world =
        cluster(&Shape { controllers, brokers, settings, has_dynamic_quorum: false, ..shape(2) }, &BROKERS, &[]);
    let active = world.active_controller().unwrap();
    (world, active)
}

fn create(world: &mut World, name: &'static str) {
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, name, 1, &[]).await });
}

fn has_topic(world: &World, node: NodeId, name: &str) -> bool {
    world.machine(node).node().is_some_and(|node| node.cluster.image().partition(name, 0).is_some())
}

fn epoch(world: &World, node: NodeId) -> LeaderEpoch {
    world.machine(node).node().unwrap().kraft.status().report().epoch
}

fn stall(world: &World, node: NodeId, thread: &str, ms: u64) {
    world.executor.stall(world.machine(node).owner, thread, Duration::from_millis(ms));
}

fn file(name: &str) -> PathBuf {
    Path::new(LOG_DIR).join("__cluster_metadata-0").join(name)
}

fn identity(world: &World, node: NodeId) -> String {
    String::from_utf8(world.machine(node).simulated.disk().read(&file("vltava-log-identity")).unwrap()).unwrap()
}

#[test]
fn controller_with_a_full_disk_resigns_and_catches_up_when_space_is_free() {
    let (mut world, full) = start(&[]);
    world.machine(full).simulated.set_full(true);
    create(&mut world, "while-full");
    world.run_for(5_000);
    assert!(world.active_controller().is_some_and(|id| id != full));
    assert!(!has_topic(&world, full, "while-full"));
    world.machine(full).simulated.set_full(false);
    world.wait_for("R15: it does not catch up", WAIT_MS, |world| has_topic(world, full, "while-full"));

    // The same as a follower, whose append fails.
    world.machine(full).simulated.set_full(true);
    create(&mut world, "again");
    world.machine(full).simulated.set_full(false);
    world.wait_for("R15: it does not catch up", WAIT_MS, |world| has_topic(world, full, "again"));
}

#[test]
fn controller_whose_fsync_hangs_resigns() {
    let (mut world, active) = start(&[]);
    stall(&world, active, "metadata-fsync", FOREVER_MS);
    create(&mut world, "committed-by-the-followers");
    world.wait_for("it keeps leading", WAIT_MS, |world| world.active_controller().is_some_and(|id| id != active));
    create(&mut world, "after");
}

#[test]
fn slow_fsyncs_on_all_voters_cost_no_election_and_raise_a_condition() {
    let (mut world, active) = start(&[]);
    let before = epoch(&world, active);
    let is_reported = |world: &World, node| world.conditions(node).contains(&"slow-metadata-fsync".to_owned());
    // The last write stands for two fsyncs: of a segment, and of its directory.
    for (name, ms) in [("first", 5_000), ("second", 5_000), ("third", 10_500)] {
        VOTERS.into_iter().for_each(|voter| stall(&world, voter, "metadata-fsync", ms));
        create(&mut world, name);
    }
    assert_eq!((world.active_controller(), epoch(&world, active)), (Some(active), before));
    // `cluster health` reads the conditions from the brokers.
    for node in VOTERS.into_iter().chain(BROKERS) {
        assert!(is_reported(&world, node), "node {node}");
    }
    let image = world.machine(active).node().unwrap().cluster.image().clone();
    assert!(BROKERS.iter().all(|broker| image.is_active(*broker)));
    world.wait_for("the condition stays", WAIT_MS, |world| world.nodes().all(|node| !is_reported(world, node.id)));
}

#[test]
fn brokers_report_the_slow_fsyncs_of_followers() {
    let (mut world, active) = start(&[]);
    VOTERS.into_iter().filter(|id| *id != active).for_each(|id| stall(&world, id, "metadata-fsync", 5_000));
    create(&mut world, "slow");
    assert!(world.conditions(BROKERS[0]).contains(&"slow-metadata-fsync".to_owned()));
}

#[test]
fn controller_resigns_if_the_fsyncs_of_its_followers_hang() {
    let (mut world, active) = start(&[]);
    VOTERS.into_iter().filter(|id| *id != active).for_each(|id| stall(&world, id, "metadata-fsync", FOREVER_MS));
    let mut client = world.client("admin");
    world.begin(async move { admin::create(&mut client, "never-committed", 1, &[]).await });
    world.wait_for("it keeps leading", 15_000, |world| world.active_controller().is_none());
}

#[test]
fn slow_fsync_snapshot_and_publisher_cost_no_election() {
    let (mut world, active) = start(FREQUENT_SNAPSHOTS);
    let before = epoch(&world, active);
    stall(&world, active, "metadata-fsync", 7_000);
    stall(&world, active, "metadata-snapshot", 7_000);
    world.stall_publisher(active, 7_000);
    let mut client = world.client("admin");
    world.begin(async move { admin::create(&mut client, "meanwhile", 3, &[]).await });
    world.wait_for("a commit waits for the slow disk", 2_000, |world| has_topic(world, BROKERS[0], "meanwhile"));
    world.run_for(12_000);
    assert_eq!((world.active_controller(), epoch(&world, active)), (Some(active), before));
}

#[test]
fn wiped_voter_waits_for_the_voter_with_the_log_and_gets_the_origin_with_a_snapshot() {
    let (mut world, _) = start(FREQUENT_SNAPSHOTS);
    let before = identity(&world, 1);
    world.stop(3);
    create(&mut world, "kept");
    BROKERS.into_iter().chain([2, 1]).for_each(|node| world.stop(node));
    world.replace_disk(2, &world.shape.format_of_replacement(2));
    [2, 3].into_iter().for_each(|node| world.start(node));
    world.run_for(10_000);
    assert_eq!(world.active_controller(), None, "R5: the lagging voter leads");
    world.restart(1);
    world.wait_for("R15: no leader", WAIT_MS, |world| VOTERS.iter().all(|&id| has_topic(world, id, "kept")));
    world.run_for(1_000);
    assert_eq!(VOTERS.map(|node| identity(&world, node)), [before.as_str(); 3]);
}

#[test]
fn log_of_an_older_version_shows_its_origin_before_any_election() {
    let (mut world, _) = start(&[]);
    let before = identity(&world, 1);
    assert!(!before.starts_with("0 0 "), "{before}");
    BROKERS.into_iter().chain(VOTERS).for_each(|node| world.stop(node));
    for name in ["vltava-log-identity", "vltava-committed"] {
        world.machine(1).simulated.disk().remove_file(&file(name)).unwrap();
    }
    world.start(1);
    assert_eq!(identity(&world, 1), before);
}
