//! Tests a log against a power cut or a failure at every disk operation.
//!
//! A script of log operations runs once per disk operation, with a power cut at that operation and further cuts during
//! recovery. All durable records must survive, and no unwritten record may appear. The same is repeated with I/O errors
//! and a full disk.

mod model;
mod script;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use runtime::{Fault, Random};

use super::Append;
use super::tests::plain;
use crate::error::StorageError;
use script::{Step, script, with_journal, with_moves, with_retention};
use world::World;

/// Runs a test and prints its seed if it fails.
fn with_seed(seed: u64, what: &str, test: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(test)) {
        eprintln!("seed {seed}, {what}");
        resume_unwind(panic);
    }
}

/// The number of disk operations of the setup, and of the script without faults.
fn operations(seed: u64, steps: &[Step]) -> (u64, u64) {
    let mut world = World::new(seed);
    let before = world.simulated.operations();
    steps.iter().for_each(|&step| world.step(step).unwrap());
    (before, world.simulated.operations() - before)
}

/// Recovers after a power cut, with further cuts during recovery, and checks the result against the model.
fn recover(world: &mut World, random: &Random, deep: bool) {
    world.simulated.restore_power();
    let mut cuts_left = if deep { 3 } else { random.next_u64() % 2 };
    while cuts_left > 0 {
        world.simulated.fail_after(random.next_u64() % 12, Fault::PowerCut);
        if world.start().is_ok() {
            break;
        }
        cuts_left -= 1;
        world.simulated.restore_power();
    }
    world.simulated.clear_faults();
    if !world.simulated.is_powered() {
        world.simulated.restore_power();
    }
    world.start().unwrap();
    let found = world.found();
    world.adopt(&found);
    world.check_derived(&found);
    // After a process kill, a second recovery gives the same result.
    world.start().unwrap();
    assert_eq!(world.found(), found);
    // Another power cut may lose only the work of the recovery itself.
    world.simulated.restore_power();
    world.start().unwrap();
    let again = world.found();
    assert_eq!(again, found);
}

fn cut_power_at(seed: u64, steps: &[Step], cut: u64, deep: bool) -> Vec<String> {
    let mut world = World::new(seed);
    let random = Random::seeded(seed ^ cut.wrapping_mul(0x9e37_79b9));
    world.simulated.fail_after(cut, Fault::PowerCut);
    let mut steps = steps.iter();
    let interrupted = steps.by_ref().find(|&&step| world.step(step).is_err() || !world.simulated.is_powered());
    assert!(interrupted.is_some() && !world.simulated.is_powered());
    recover(&mut world, &random, deep);
    // The recovered log runs the rest of the script, until another power cut.
    world.simulated.fail_after(5 + random.next_u64() % 30, Fault::PowerCut);
    for &step in steps {
        if world.step(step).is_err() || !world.simulated.is_powered() {
            break;
        }
    }
    world.simulated.clear_faults();
    recover(&mut world, &random, deep);
    world.step(Step::Append { count: 1, bytes: 10 }).unwrap();
    world.simulated.trace()
}

fn cut_power_everywhere(scripts: impl Iterator<Item = (u64, Vec<Step>)>, deep: bool) {
    for (seed, steps) in scripts {
        let (_, count) = operations(seed, &steps);
        for cut in 0..count {
            with_seed(seed, &format!("power cut at operation {cut} of {steps:?}"), || {
                cut_power_at(seed, &steps, cut, deep);
            });
        }
    }
}

#[test]
fn synced_records_survive_a_power_cut_at_any_operation() {
    cut_power_everywhere(types::test_size::seeds(0..4).map(|seed| (seed, script(seed, 20))), false);
}

#[test]
#[ignore = "takes minutes"]
fn synced_records_survive_a_power_cut_at_any_operation_of_many_scripts() {
    cut_power_everywhere((1000..1400).map(|seed| (seed, script(seed, 40))), true);
}

#[test]
fn same_seed_gives_the_same_trace() {
    let steps = script(3, 30);
    let redacted = |trace: Vec<String>| -> Vec<String> {
        // The names of deleted directories are unique.
        trace.into_iter().map(|line| line.split("orders-3.").next().unwrap_or_default().to_owned()).collect()
    };
    let cut = operations(3, &steps).1 / 2;
    assert_eq!(redacted(cut_power_at(3, &steps, cut, true)), redacted(cut_power_at(3, &steps, cut, true)));
}

/// Runs a script with one failing operation. A full disk fails only that step; any other error takes the directory
/// offline.
fn fail_at(seed: u64, steps: &[Step], operation: u64, fault: Fault) {
    let mut world = World::new(seed);
    world.simulated.fail_after(operation, fault);
    let mut steps = steps.iter();
    for &step in steps.by_ref() {
        let before = world.simulated.operations();
        let Err(error) = world.step(step) else { continue };
        if !world.is_running() {
            break;
        }
        if world.directory().failure().is_none() && world.has_failed() {
            // The other directory failed. The log stays usable, but moves and a clean shutdown fail.
            assert!(matches!(step, Step::Move { .. } | Step::Restart), "{step:?}: {error}");
            if matches!(step, Step::Move { .. }) {
                continue;
            }
            break;
        }
        if world.directory().failure().is_none() {
            assert!(matches!(error, StorageError::DiskFull { .. }) && fault == Fault::Full, "{error}");
            // Space is free again, so this step and the following ones succeed.
            world.step(step).unwrap();
            continue;
        }
        assert!(before <= world.simulated.operations());
        break;
    }
    if fault == Fault::Io && world.simulated.faulted() && world.is_running() {
        assert!(world.has_failed(), "the directory is still online after a failure");
        if world.directory().failure().is_some() {
            assert_no_more_writes(&mut world);
        }
    }
    let random = Random::seeded(seed ^ operation);
    recover(&mut world, &random, false);
    for &step in steps {
        world.step(step).unwrap();
    }
    recover(&mut world, &random, false);
}

fn assert_no_more_writes(world: &mut World) {
    let operations = world.simulated.operations();
    let log = world.log().clone();
    let append = Append::from_client(plain(1, 10, 1000), world.model.epoch);
    assert!(log.append(append).is_err());
    assert!(log.roll().is_err());
    // A checkpoint with nothing to write succeeds.
    let _ = log.checkpoint();
    assert!(world.directory().write_log_starts(std::slice::from_ref(&log)).is_err());
    assert!(world.directory().close(&[log], 1, 1).is_err());
    assert_eq!(world.simulated.operations(), operations, "{:?}", world.simulated.trace().last());
}

fn fail_everywhere(scripts: impl Iterator<Item = (u64, Vec<Step>)>) {
    for (seed, steps) in scripts {
        let (_, count) = operations(seed, &steps);
        for operation in 0..count {
            for fault in [Fault::Io, Fault::Full] {
                with_seed(seed, &format!("{fault:?} at operation {operation} of {steps:?}"), || {
                    fail_at(seed, &steps, operation, fault);
                });
            }
        }
    }
}

#[test]
fn nothing_acknowledged_is_lost_when_any_operation_fails() {
    fail_everywhere(types::test_size::seeds(100..103).map(|seed| (seed, script(seed, 20))));
}

#[test]
fn moving_log_survives_a_power_cut_at_any_operation() {
    cut_power_everywhere(types::test_size::seeds(300..302).map(|seed| (seed, with_moves(seed, 8))), false);
}

#[test]
fn retention_deletes_only_committed_records_at_any_power_cut() {
    cut_power_everywhere(types::test_size::seeds(500..502).map(|seed| (seed, with_retention(seed, 10))), false);
}

#[test]
fn journaled_records_survive_a_power_cut_or_a_failure_of_any_operation() {
    cut_power_everywhere(types::test_size::seeds(600..604).map(|seed| (seed, with_journal(seed, 8))), false);
    fail_everywhere(types::test_size::seeds(700..702).map(|seed| (seed, with_journal(seed, 8))));
}

#[test]
#[ignore = "takes minutes"]
fn journaled_records_survive_in_many_scripts() {
    cut_power_everywhere((5000..5150).map(|seed| (seed, with_journal(seed, 14))), true);
    fail_everywhere((6000..6100).map(|seed| (seed, with_journal(seed, 14))));
}

#[test]
fn moving_log_loses_nothing_when_any_operation_fails() {
    fail_everywhere(types::test_size::seeds(400..402).map(|seed| (seed, with_moves(seed, 8))));
}

#[test]
#[ignore = "takes minutes"]
fn moving_log_survives_a_power_cut_at_any_operation_of_many_scripts() {
    cut_power_everywhere((3000..3200).map(|seed| (seed, with_moves(seed, 16))), true);
    fail_everywhere((4000..4200).map(|seed| (seed, with_moves(seed, 16))));
}

#[test]
#[ignore = "takes minutes"]
fn nothing_acknowledged_is_lost_when_any_operation_of_many_scripts_fails() {
    fail_everywhere((2000..2200).map(|seed| (seed, script(seed, 40))));
}
