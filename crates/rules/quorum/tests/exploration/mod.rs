//! Explores every state of real replicas within bounds. `docs/contributing/model-checking.md` has the method and the
//! numbers of states.

mod cluster;
#[cfg(feature = "large-models")]
mod large;
mod model;

use model::{Bounds, Budget, Exploration, Start};
use stateright::{Checker, HasDiscoveries, Model};

const NOTHING: Budget =
    Budget { timeouts: None, records: 0, restarts: 0, voter_changes: 0, lost_logs: 0, wrong_formats: 0 };
const THREE_VOTERS: Bounds = Bounds {
    nodes: 3,
    voters: 3,
    is_dynamic: true,
    start: Start::CaughtUp,
    last_epoch: 2,
    loses_responses: false,
    has_slow_fsyncs: false,
    budget: NOTHING,
};

/// Fails with the shortest sequence of steps that violates a property. Returns how many fair runs needed a repair.
fn explore(bounds: Bounds) -> usize {
    let search = Exploration::new(bounds).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    if let Some((property, path)) = search.discoveries().into_iter().next() {
        let violation = path.last_state().violation.clone().unwrap_or_default();
        let steps = Vec::from_iter(path.into_actions().iter().map(|step| format!("  {step:?}")));
        panic!("not always: {property}. {violation}\n{}", steps.join("\n"));
    }
    let runs = search.model().fair_runs.lock().expect("no run holds the lock");
    let repairs = runs.values().filter(|run| **run == Some(true)).count();
    let states = search.unique_state_count();
    println!("{states} states, {} fair runs, {repairs} repairs within {bounds:?}", runs.len());
    repairs
}

/// An emptied voter must not elect one that was removed. The removal and the loss together can need a repair.
#[test]
fn voter_change_meets_a_lost_log() {
    let budget = Budget { timeouts: Some(2), voter_changes: 1, lost_logs: 1, ..NOTHING };
    assert!(explore(Bounds { nodes: 2, voters: 2, last_epoch: 3, budget, ..THREE_VOTERS }) > 0);
}

/// The first voter must not elect itself from the start of a log that it fetches again.
#[test]
fn growth_from_one_voter_meets_a_lost_log() {
    let budget = Budget { timeouts: Some(2), voter_changes: 1, lost_logs: 1, ..NOTHING };
    explore(Bounds { nodes: 2, voters: 1, last_epoch: 3, budget, ..THREE_VOTERS });
}

#[test]
fn two_voters_stand_at_once() {
    explore(Bounds { budget: Budget { timeouts: Some(2), ..NOTHING }, ..THREE_VOTERS });
}

#[test]
fn voter_is_formatted_as_a_cluster_of_its_own() {
    let budget = Budget { timeouts: Some(0), records: 1, wrong_formats: 1, ..NOTHING };
    explore(Bounds { last_epoch: 1, budget, ..THREE_VOTERS });
}

#[test]
fn new_cluster_forms_with_all_votes() {
    let budget = Budget { timeouts: Some(1), ..NOTHING };
    explore(Bounds { start: Start::Formatted, budget, ..THREE_VOTERS });
}
