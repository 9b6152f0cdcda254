//! Whole nodes and clusters with their clients, on one thread, in virtual time, under a seed.
//!
//! ```text
//!  script ─▶ world ─▶ clients ─▶ network ─▶ router ─▶ … everything that a node is ─▶ simulated disk
//!              │         │    (late, lost, partitioned)          (kills, power cuts, pauses, clock jumps)
//!              │         └─▶ history: do the clients' observations fit together?
//!              ├─ invariants: do the nodes' logs and roles fit together?
//!              └─ executor: which task goes on follows from the seed
//! ```
//!
//! A run is a script of a hundred steps. Then the faults end, and the cluster and all clients must recover. `history`
//! and `invariants` list the checks by name. A failure prints its seed and the smallest script that still fails.
#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod aftermath;
mod applications;
mod balancer;
mod clients;
mod connection;
mod damage;
mod disasters;
mod diskless;
mod faults;
mod history;
mod integrity;
mod invariants;
mod machine;
mod mirrors;
mod network;
mod operations;
mod reconfiguration;
mod scenarios;
mod script;
mod shape;
mod shrink;
mod tiered;
mod timing_faults;
mod trace;
mod transport;
mod unfit;
mod verdicts;
mod workload;
mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Clock;
use script::{Step, cluster_script, script};
use shape::Shape;
use shrink::{Failure, play, shrink};
use timing_faults::TimingFaults;

/// Steps of a script.
const LENGTH: usize = 100;

/// How many of the last disk operations a failure prints.
const DISK_LINES: usize = 500;

/// Situations that must occur in some seeds. If one never does, the runs test less than they seem to.
const SOMETIMES: &[&str] = &[
    "a zombie was fenced",
    "a producer recovered",
    "nobody knew how a transaction ended",
    "a request came when its client had given up",
    "the power went between a decision and its markers",
    "the power went during a recovery",
    "a rebalance met a restart",
    "a consumer was fenced",
    "a partition was revoked",
    "a commit of the past was refused",
    "a static member was replaced",
    "a log was compacted",
    "a record got a dead letter",
];

/// The same for a cluster.
const SOMETIMES_IN_A_CLUSTER: &[&str] = &[
    "a zombie was fenced",
    "a producer followed a leader hint",
    "a follower truncated its log",
    "a partition was reassigned",
    "the quorum changed its leader",
    "a metadata snapshot was downloaded",
    "replication was throttled",
    "a voter was removed",
    "a record got a dead letter",
    "a new leader delivered a record again",
];

/// The same for a cluster of large nodes.
const SOMETIMES_ON_LARGE_NODES: &[&str] =
    &["a process ended whose fetchers had handed over partitions", "a follower truncated its log"];

fn script_of(shape: &Shape) -> Vec<Step> {
    match shape.is_cluster() {
        true => TimingFaults::new(shape.seed).add_to(cluster_script(shape.seed, LENGTH)),
        false => script(shape.seed, LENGTH),
    }
}

/// Runs a script, and returns how often each situation occurred.
fn run(shape: &Shape, steps: Vec<Step>) -> BTreeMap<&'static str, u64> {
    let mut failure = match play(shape, &steps) {
        Ok(world) => return world.history.lock().seen().clone(),
        Err(failure) => failure,
    };
    eprintln!("{shape:?}");
    // Do not shrink for a planted bug, which needs no diagnosis, or with a trace, which has shown everything.
    let is_wanted = given("VLTAVA_SIMULATION_SHRINK").is_none_or(|value| value != "false");
    if is_wanted && given("VLTAVA_CANARY").is_none() && !trace::is_on() {
        eprintln!("seed {} fails, and its script is being shrunk: {}", shape.seed, failure.what);
        let smallest;
        (smallest, failure) = shrink(shape, steps, failure);
        report(shape.seed, &smallest, &failure);
    }
    panic!("seed {}: {}", shape.seed, failure.what);
}

fn report(seed: u64, steps: &[Step], failure: &Failure) {
    for (node, disk) in (1..).zip(&failure.disks) {
        eprintln!("the last operations of the disk of node {node}:");
        let skipped = disk.len().saturating_sub(DISK_LINES / failure.disks.len());
        disk.iter().skip(skipped).for_each(|line| eprintln!("  {line}"));
    }
    eprintln!("what clients were told:\n{}", failure.trace.join("\n"));
    eprintln!("the smallest script of seed {seed} that fails:");
    steps.iter().for_each(|step| eprintln!("  {step:?}"));
}

/// Runs `least` shapes, and further ones until every required situation has occurred.
fn run_all(shapes: impl Iterator<Item = Shape>, least: usize, sometimes: &[&'static str]) {
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for (index, shape) in shapes.enumerate() {
        if index >= least && sometimes.iter().all(|what| seen.contains_key(what)) {
            break;
        }
        run(&shape, script_of(&shape)).into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
    }
    println!("{seen:#?}");
    let never: Vec<_> = sometimes.iter().filter(|what| !seen.contains_key(*what)).collect();
    assert!(never.is_empty(), "this has never happened: {never:?}");
}

#[test]
fn clients_see_what_they_were_promised() {
    run_all((0..64).map(Shape::single), if types::test_size::is_short() { 4 } else { 16 }, SOMETIMES);
}

#[test]
fn cluster_keeps_its_invariants_under_faults() {
    run_all((0..32).map(Shape::cluster), if types::test_size::is_short() { 2 } else { 4 }, SOMETIMES_IN_A_CLUSTER);
}

#[test]
fn cluster_keeps_its_invariants_while_the_number_of_fetchers_changes() {
    let least = if types::test_size::is_short() { 1 } else { 4 };
    run_all((100..132).map(Shape::large_nodes), least, SOMETIMES_ON_LARGE_NODES);
}

#[test]
fn pipelined_batches_stay_in_order_without_faults() {
    for shape in [Shape::single(0), Shape::cluster(0)] {
        let steps = script(0, LENGTH / 2).into_iter().filter(|step| !step.deed.is_fault());
        run(&Shape { breaks: 0, ..shape }, steps.collect());
    }
}

#[test]
fn same_seed_gives_the_same_run() {
    for shape in [Shape::single(3), Shape::cluster(3)] {
        let mut steps = script_of(&shape);
        if types::test_size::is_short() {
            steps.truncate(LENGTH / 3);
        }
        let runs = [(); 2].map(|()| play(&shape, &steps).ok().expect("it holds, or the other tests say why not"));
        let [once, again] = &runs;
        let (first, second) = (once.history.lock(), again.history.lock());
        for (one, other) in first.trace().iter().zip(second.trace()) {
            assert_eq!(one, other, "{shape:?}");
        }
        assert_eq!(first.trace().len(), second.trace().len(), "{shape:?}");
        let operations = |world: &world::World| world.disk_traces().iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(operations(once), operations(again), "{shape:?}");
    }
}

/// The value of an environment variable.
#[allow(clippy::disallowed_methods, reason = "whoever runs the tests says how long")]
fn given(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The seeds from `VLTAVA_SIMULATION_SEED` on for `VLTAVA_SIMULATION_MINUTES`, or for five. With 0, it is one seed.
fn seeds_for_minutes() -> impl Iterator<Item = u64> {
    let number = |name: &str| given(name).and_then(|number| number.parse::<u64>().ok());
    let clock = Clock::system();
    let until = Duration::from_secs(60 * number("VLTAVA_SIMULATION_MINUTES").unwrap_or(5));
    let first = number("VLTAVA_SIMULATION_SEED").unwrap_or(clock.now_ms() as u64);
    (first..).take_while(move |&seed| seed == first || clock.monotonic() < until)
}

/// The runs with fixed seeds require the rare situations. A short search need not reach them.
fn run_for_minutes(shape: fn(u64) -> Shape) {
    run_all(seeds_for_minutes().map(shape), usize::MAX, &[]);
}

#[test]
#[ignore = "takes minutes"]
fn clients_see_what_they_were_promised_for_a_long_time() {
    run_for_minutes(Shape::single);
}

#[test]
#[ignore = "takes minutes"]
fn cluster_keeps_its_invariants_for_a_long_time() {
    run_for_minutes(Shape::cluster);
}

#[test]
#[ignore = "takes minutes"]
fn large_nodes_keep_their_invariants_for_a_long_time() {
    run_for_minutes(Shape::large_nodes);
}
