//! The searches that need the profile `search`.

use super::model::{Bounds, Budget, Start};
use super::{NOTHING, THREE_VOTERS, explore};

#[test]
fn new_cluster_forms_with_a_majority() {
    let budget = Budget { timeouts: Some(1), ..NOTHING };
    explore(Bounds { is_dynamic: false, start: Start::FirstBatch, budget, ..THREE_VOTERS });
}

#[test]
fn static_voter_loses_its_log() {
    let budget = Budget { timeouts: Some(1), restarts: 1, lost_logs: 1, ..NOTHING };
    explore(Bounds { is_dynamic: false, start: Start::ThirdLags, budget, ..THREE_VOTERS });
}

#[test]
fn three_voters_change_and_one_loses_its_log() {
    let budget = Budget { timeouts: Some(1), voter_changes: 1, lost_logs: 1, ..NOTHING };
    assert!(explore(Bounds { budget, ..THREE_VOTERS }) > 0);
}

#[test]
fn elections_meet_lost_responses_and_a_power_cut() {
    let budget = Budget { timeouts: Some(2), restarts: 1, ..NOTHING };
    explore(Bounds { loses_responses: true, has_slow_fsyncs: true, budget, ..THREE_VOTERS });
}

#[test]
fn two_nodes_change_the_voters_three_times() {
    let budget = Budget { voter_changes: 3, lost_logs: 1, ..NOTHING };
    explore(Bounds { nodes: 2, voters: 1, last_epoch: 4, budget, ..THREE_VOTERS });
}
