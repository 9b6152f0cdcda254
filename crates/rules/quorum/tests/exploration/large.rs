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

/// A process has one canary, so each search runs in a process of its own.
#[test]
fn every_canary_is_found() {
    for (canary, search) in [
        ("second-vote", "two_voters_stand_at_once"),
        ("other-origin-followed", "voter_is_formatted_as_a_cluster_of_its_own"),
        ("directory-id-kept", "voter_change_meets_a_lost_log"),
        ("directory-id-kept", "growth_from_one_voter_meets_a_lost_log"),
        ("empty-voter-votes", "large::static_voter_loses_its_log"),
        ("catching-up-forgotten", "large::static_voter_loses_its_log"),
        ("origin-before-commit", "large::new_cluster_forms_with_a_majority"),
    ] {
        let mut test = std::process::Command::new(std::env::current_exe().expect("this program has a path"));
        test.args(["--exact", &format!("exploration::{search}"), "--nocapture"]).env("VLTAVA_CANARY", canary);
        let errors = test.output().expect("the search runs").stderr;
        let errors = String::from_utf8_lossy(&errors);

        let violation = errors.lines().find(|line| line.starts_with("not always: "));
        println!("{canary:32} {}", violation.unwrap_or_else(|| panic!("{search} misses {canary}: {errors}")));
    }
}
