//! Cuts the power at every operation of some work on a simulated disk, and once more inside the recovery from that; or lets each
//! operation fail.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use runtime::{Fault, SimulatedDisk};

/// So much is printed of what the disk did before something failed.
const DISK_LINES: usize = 80;

/// Something that works on a disk, and recovers from what a loss of power leaves there.
pub trait Crashing {
    /// What a recovery comes to.
    type Found: Debug + PartialEq;

    /// It has started on a new disk.
    fn new(seed: u64) -> Self;

    fn disk(&self) -> &SimulatedDisk;

    /// Works until everything is done, or the disk's fault keeps it from going on.
    fn work(&mut self);

    /// Ends as it stands, and starts with what is on the disk. As long as there is power it must come to an end.
    fn recover(&mut self);

    /// What was promised must be there, and nothing that nobody wrote.
    fn look(&mut self) -> Self::Found;
}

/// What a loss of power came to.
struct Run {
    /// What the disk did.
    trace: Vec<String>,
    /// The recovery had not ended when it lost its power as well.
    was_cut_twice: bool,
}

/// Operations that the work takes when nothing happens to it.
fn operations<W: Crashing>(seed: u64) -> u64 {
    let mut world = W::new(seed);
    let before = world.disk().operations();
    world.work();
    world.disk().operations() - before
}

fn lose_power<W: Crashing>(world: &mut W) -> W::Found {
    world.disk().restore_power();
    world.recover();
    world.look()
}

/// Cuts the power at one operation of the work, then at one of the recovery.
fn cut_power<W: Crashing>(seed: u64, cut: u64, inside: u64) -> Run {
    let mut world = W::new(seed);
    let disk = world.disk().clone();
    let what = format!("seed {seed}: power cuts at operation {cut} of the work and {inside} of the recovery");
    let was_cut_twice = traced(&disk, &what, || {
        disk.fail_after(cut, Fault::PowerCut);
        world.work();
        assert!(!disk.is_powered(), "the same work takes as many operations");
        disk.restore_power();
        disk.fail_after(inside, Fault::PowerCut);
        world.recover();
        let was_cut_twice = !disk.is_powered();
        disk.clear_faults();
        let found = if was_cut_twice { lose_power(&mut world) } else { world.look() };
        assert_eq!(lose_power(&mut world), found, "another recovery comes to something else");
        // It can be worked with as if nothing had been.
        world.work();
        lose_power(&mut world);
        was_cut_twice
    });
    Run { trace: disk.trace(), was_cut_twice }
}

/// Where the run fails, says which one it was and what the disk did last.
fn traced<T>(disk: &SimulatedDisk, what: &str, run: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let trace = disk.trace();
        eprintln!("{}\n{what}", trace[trace.len().saturating_sub(DISK_LINES)..].join("\n"));
        resume_unwind(panic)
    })
}

/// Lets each operation of the work fail, with EIO and with ENOSPC. What was promised, also after that, survives the next loss of power.
pub fn fail_everywhere<W: Crashing>(seeds: Range<u64>) {
    for seed in seeds {
        for (operation, fault) in (0..operations::<W>(seed)).flat_map(|it| [(it, Fault::Io), (it, Fault::Full)]) {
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
            // From one to the next each operation of the recovery has its turn.
            let mut inside = cut % stride;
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
    let [once, again] = [(); 2].map(|()| cut_power::<W>(seed, cut, 0));
    assert!(once.was_cut_twice);
    assert_eq!(once.trace, again.trace);
}
