//! Injects faults into a workload on a simulated disk. It either cuts the power at every operation, and again during
//! the recovery, or makes each operation fail.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use runtime::{Fault, SimulatedDisk};

/// The number of disk operations that are printed after a failure.
const DISK_LINES: usize = 80;

/// A workload that uses a disk, and recovers from the state that a power failure leaves.
pub trait Crashing {
    /// The state that a recovery produces.
    type Found: Debug + PartialEq;

    /// Starts the workload on a new disk.
    fn new(seed: u64) -> Self;

    fn disk(&self) -> &SimulatedDisk;

    /// Runs until the work is complete, or a disk fault stops it.
    fn work(&mut self);

    /// Stops abruptly, and restarts from the disk's content. It must finish unless the power fails.
    fn recover(&mut self);

    /// Checks that all acknowledged data is present, and nothing that was never written.
    fn look(&mut self) -> Self::Found;
}

/// The result of one power failure.
struct Run {
    /// The disk's operations.
    trace: Vec<String>,
    /// The power failed again before the recovery had finished.
    was_cut_twice: bool,
}

/// The number of disk operations in a run without faults.
fn operations<W: Crashing>(seed: u64) -> u64 {
    let mut world = W::new(seed);
    let before = world.disk().operations();
    world.work();
    world.disk().operations() - before
}

/// Cuts the power if it is still on, restarts the workload, and returns its checked state.
fn lose_power<W: Crashing>(world: &mut W) -> W::Found {
    world.disk().restore_power();
    world.recover();
    world.look()
}

/// Cuts the power at one operation of the work, then at one of the recovery.
/// `cut` and `inside` are the numbers of disk operations before the first and the second cut.
fn cut_power<W: Crashing>(seed: u64, cut: u64, inside: u64) -> Run {
    let mut world = W::new(seed);
    let disk = world.disk().clone();
    let what = format!("seed {seed}: power cuts at operation {cut} of the work and {inside} of the recovery");
    let was_cut_twice = traced(&disk, &what, || {
        disk.fail_after(cut, Fault::PowerCut);
        world.work();
        // `cut` is below the number of operations of a run without faults, so a deterministic workload reaches it.
        assert!(!disk.is_powered(), "the same work takes as many operations");
        disk.restore_power();

        disk.fail_after(inside, Fault::PowerCut);
        world.recover();
        let was_cut_twice = !disk.is_powered();
        // If the recovery had fewer operations, the second cut is still pending.
        disk.clear_faults();

        let found = if was_cut_twice { lose_power(&mut world) } else { world.look() };
        // Recovery must be idempotent.
        assert_eq!(lose_power(&mut world), found, "another recovery comes to something else");
        // The recovered state must accept further work.
        world.work();
        lose_power(&mut world);
        was_cut_twice
    });
    Run { trace: disk.trace(), was_cut_twice }
}

/// If the run fails, reports which run it was and the disk's last operations.
fn traced<T>(disk: &SimulatedDisk, what: &str, run: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let trace = disk.trace();
        eprintln!("{}\n{what}", trace[trace.len().saturating_sub(DISK_LINES)..].join("\n"));
        resume_unwind(panic)
    })
}

/// Lets each operation of the work fail, with EIO and with ENOSPC. All acknowledged data must survive the next power
/// failure, including data written after the error.
pub fn fail_everywhere<W: Crashing>(seeds: Range<u64>) {
    for seed in seeds {
        for (operation, fault) in
            (0..operations::<W>(seed)).flat_map(|operation| [(operation, Fault::Io), (operation, Fault::Full)])
        {
            let mut world = W::new(seed);
            let disk = world.disk().clone();
            traced(&disk, &format!("seed {seed}: {fault:?} at operation {operation}"), || {
                disk.fail_after(operation, fault);
                world.work();
                disk.clear_faults();
                lose_power(&mut world);
                world.work();
                lose_power(&mut world);
            });
        }
    }
}

/// Cuts the power at each operation of the work, and for each at every `stride`-th of the recovery.
pub fn cut_power_everywhere<W: Crashing>(seeds: Range<u64>, stride: u64) {
    let mut cut_twice = 0;
    for seed in seeds {
        for cut in 0..operations::<W>(seed) {
            // Vary the start with the cut, so that every operation of the recovery is covered.
            let mut inside = cut % stride;
            // Stop when the cut comes after the last operation of the recovery.
            while cut_power::<W>(seed, cut, inside).was_cut_twice {
                inside += stride;
                cut_twice += 1;
            }
        }
    }
    assert!(cut_twice > 0, "no recovery changes anything");
}

/// The same cuts under the same seed leave the same trace.
pub fn same_seed_does_the_same<W: Crashing>(seed: u64) {
    let cut = operations::<W>(seed) / 2;
    let first_recovery_operation = 0;
    let [once, again] = [(); 2].map(|()| cut_power::<W>(seed, cut, first_recovery_operation));
    assert!(once.was_cut_twice);
    assert_eq!(once.trace, again.trace);
}
