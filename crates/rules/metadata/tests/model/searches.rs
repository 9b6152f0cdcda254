//! The bounds of each search. `docs/contributing/model-checking.md` lists them with their numbers of states.

use types::NodeId;

use super::checker::check;
use super::{Bounds, Budget, Crash};

const ALL_CRASHES: &[Crash] = &[Crash::Shutdown, Crash::Kill, Crash::PowerCut, Crash::NewDisk];

/// Bounds in which a crash is a power cut, and a change of `min.insync.replicas` sets it to 2.
fn bounds(replicas: &'static [NodeId], min_in_sync: usize, budget: Budget) -> Bounds {
    let crashes = &[Crash::PowerCut];
    Bounds { replicas, min_in_sync, allows_unclean_election: false, budget, crashes, minimums: &[2], targets: &[] }
}

fn records(records: u8) -> Budget {
    Budget { records, ..Budget::default() }
}

#[test]
fn isr_changes() {
    check(bounds(&[1, 2], 1, Budget { suspicions: 2, network_faults: 1, ..records(2) }));
}

#[test]
fn truncation() {
    check(bounds(&[1, 2, 3], 2, Budget { suspicions: 1, ..records(2) }));
}

#[test]
fn false_hints() {
    check(Bounds { allows_unclean_election: true, ..bounds(&[1, 2], 1, Budget { suspicions: 2, ..records(1) }) });
}

#[test]
fn raised_minimum() {
    let budget = Budget { crashes: 1, suspicions: 1, minimum_changes: 1, ..records(1) };
    check(Bounds { crashes: &[Crash::NewDisk], ..bounds(&[1, 2], 1, budget) });
}

#[test]
fn two_power_cuts() {
    check(bounds(&[1, 2], 2, Budget { crashes: 2, ..records(1) }));
}

#[test]
fn one_crash() {
    check(Bounds { crashes: ALL_CRASHES, ..bounds(&[1, 2, 3], 2, Budget { crashes: 1, ..records(1) }) });
}

#[test]
fn one_move() {
    check(Bounds { targets: &[&[3, 2]], ..bounds(&[1, 2], 2, Budget { suspicions: 1, moves: 1, ..records(1) }) });
}

#[cfg(feature = "large-models")]
mod large {
    use super::*;

    #[test]
    #[ignore = "needs the profile `search`"]
    fn all_together() {
        let budget = Budget { crashes: 2, minimum_changes: 1, moves: 1, ..records(2) };
        check(Bounds { targets: &[&[3, 2]], ..bounds(&[1, 2], 1, budget) });
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn two_crashes() {
        check(Bounds { crashes: ALL_CRASHES, ..bounds(&[1, 2, 3], 2, Budget { crashes: 2, ..records(1) }) });
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn three_logs() {
        check(bounds(&[1, 2, 3], 2, Budget { crashes: 2, ..records(2) }));
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn three_crashes() {
        let crashes = &[Crash::PowerCut, Crash::NewDisk];
        check(Bounds { crashes, ..bounds(&[1, 2], 2, Budget { crashes: 3, ..records(1) }) });
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn diverging_logs() {
        check(bounds(&[1, 2], 1, Budget { crashes: 2, suspicions: 1, ..records(2) }));
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn changed_minimum() {
        let budget = Budget { suspicions: 2, network_faults: 1, minimum_changes: 1, ..records(1) };
        check(Bounds { minimums: &[1, 3], ..bounds(&[1, 2, 3], 2, budget) });
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn cancelled_moves() {
        let budget = Budget { suspicions: 1, minimum_changes: 1, moves: 1, cancellations: 1, ..records(1) };
        let targets: &[&[NodeId]] = &[&[3, 2], &[1, 3], &[1, 2, 3], &[3]];
        check(Bounds { minimums: &[1, 3], targets, ..bounds(&[1, 2], 2, budget) });
    }

    #[test]
    #[ignore = "needs the profile `search`"]
    fn sole_replica() {
        let budget = Budget { crashes: 1, suspicions: 1, moves: 1, cancellations: 1, elections: 1, ..records(1) };
        check(Bounds { crashes: ALL_CRASHES, targets: &[&[2], &[1, 2]], ..bounds(&[1], 2, budget) });
    }
}

/// A process has one canary, so each search runs in a process of its own.
#[test]
#[cfg(feature = "large-models")]
fn every_canary_is_found() {
    for (canary, search) in [
        ("proposed-follower-not-awaited", "isr_changes"),
        ("follower-joins-isr-early", "isr_changes"),
        ("rejection-not-final", "isr_changes"),
        ("hint-elects-uncleanly", "false_hints"),
        ("raise-not-announced", "raised_minimum"),
        ("election-forgets-holders", "raised_minimum"),
        ("elects-without-comparing", "two_power_cuts"),
    ] {
        let mut test = std::process::Command::new(std::env::current_exe().expect("this program has a path"));
        test.args(["--exact", &format!("model::searches::{search}"), "--nocapture"]).env("VLTAVA_CANARY", canary);
        let errors = test.output().expect("the search runs").stderr;
        let errors = String::from_utf8_lossy(&errors);

        let violation = errors.lines().find(|line| line.starts_with("violated: "));
        println!("{canary:32} {}", violation.unwrap_or_else(|| panic!("{search} misses {canary}: {errors}")));
    }
}
