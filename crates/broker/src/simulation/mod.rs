//! A whole node with its clients, on one thread, in virtual time, under a seed.
//!
//! ```text
//!  script ─▶ world ─▶ clients ─▶ network ─▶ router ─▶ … everything that a node is ─▶ simulated disk
//!              │         │    (late, lost, repeated)                  (kills, power cuts, clocks that are set)
//!              │         └─▶ history: does what was told fit together?
//!              └─ executor: which task goes on follows from the seed
//! ```
//!
//! A run is a script of a hundred steps, then peace, in which everybody must come to an end. `history` lists what is checked, by name. Where
//! something does not hold, the smallest script that still shows it is printed with its seed.

mod clients;
pub(crate) mod executor;
mod history;
mod machine;
mod network;
pub(crate) mod power_cuts;
mod script;
mod shrink;
mod world;

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Clock;
use script::{Step, script};
use shrink::{Failure, play, shrink};

/// Steps of a script.
const LENGTH: usize = 100;

/// So much is printed of what the disk did before something failed.
const DISK_LINES: usize = 500;

/// What must happen now and then: a run of many seeds in which it never does tests less than it seems to.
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
];

/// Runs a seed; what has happened in it.
fn run(seed: u64) -> BTreeMap<&'static str, u64> {
    let steps = script(seed, LENGTH);
    let mut failure = match play(seed, &steps) {
        Ok(world) => return world.history().lock().seen().clone(),
        Err(failure) => failure,
    };
    // A planted bug need not be understood.
    if given("VLTAVA_CANARY").is_none() {
        let smallest;
        (smallest, failure) = shrink(seed, steps, failure);
        report(seed, &smallest, &failure);
    }
    panic!("seed {seed}: {}", failure.what);
}

fn report(seed: u64, steps: &[Step], failure: &Failure) {
    eprintln!("what the disk did in the end:");
    failure.disk.iter().skip(failure.disk.len().saturating_sub(DISK_LINES)).for_each(|line| eprintln!("  {line}"));
    eprintln!("what clients were told:\n{}", failure.trace.join("\n"));
    eprintln!("the smallest script of seed {seed} that fails:");
    steps.iter().for_each(|step| eprintln!("  {step:?}"));
}

fn run_all(seeds: impl Iterator<Item = u64>) {
    let mut seen: BTreeMap<&str, u64> = SOMETIMES.iter().map(|&what| (what, 0)).collect();
    for seed in seeds {
        run(seed).into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
    }
    println!("{seen:#?}");
    let never: Vec<_> = seen.iter().filter(|(_, count)| **count == 0).collect();
    assert!(never.is_empty(), "this has never happened: {never:?}");
}

#[test]
fn clients_see_what_they_were_promised() {
    run_all(0..40);
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in [3, 4] {
        let steps = script(seed, LENGTH);
        let runs = [(); 2].map(|()| play(seed, &steps).ok().expect("it holds, or the other test says why not"));
        let [once, again] = &runs;
        let (first, second) = (once.history().lock(), again.history().lock());
        for (one, other) in first.trace().iter().zip(second.trace()) {
            assert_eq!(one, other, "seed {seed}");
        }
        assert_eq!(first.trace().len(), second.trace().len(), "seed {seed}");
        assert_eq!(once.disk_trace().len(), again.disk_trace().len(), "seed {seed}");
    }
}

/// What the environment says.
#[allow(clippy::disallowed_methods, reason = "whoever runs the tests says how long")]
fn given(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// As long as `VLTAVA_SIMULATION_MINUTES` says, or five minutes; the first seed can be given as `VLTAVA_SIMULATION_SEED`.
#[test]
#[ignore = "takes minutes"]
fn clients_see_what_they_were_promised_for_a_long_time() {
    let number = |name: &str| given(name).and_then(|number| number.parse::<u64>().ok());
    let clock = Clock::system();
    let until = Duration::from_secs(60 * number("VLTAVA_SIMULATION_MINUTES").unwrap_or(5));
    let first = number("VLTAVA_SIMULATION_SEED").unwrap_or(clock.now_ms() as u64);
    run_all((first..).take_while(|_| clock.monotonic() < until));
}
