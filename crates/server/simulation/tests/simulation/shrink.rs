//! Shrinks a failing script to the smallest one that still fails.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::script::Step;
use super::shape::Shape;
use super::world::World;

/// The maximum number of scripts to try, on one node and on a cluster.
const TRIES: usize = 250;
const CLUSTER_TRIES: usize = 30;

/// A violated check, and the events that led to it.
pub(super) struct Failure {
    pub(super) what: String,
    pub(super) trace: Vec<String>,
    /// What each node's disk did.
    pub(super) disks: Vec<Vec<String>>,
}

/// Plays a script to its end. Returns the world if all checks held.
pub(super) fn play(shape: &Shape, steps: &[Step]) -> Result<World, Failure> {
    let mut world = World::new(shape);
    let played = catch_unwind(AssertUnwindSafe(|| {
        world.employ();
        steps.iter().for_each(|step| world.step(step));
        world.make_peace();
    }));
    match played {
        Ok(()) => Ok(world),
        Err(panic) => {
            let what = match (panic.downcast_ref::<String>(), panic.downcast_ref::<&str>()) {
                (Some(what), _) => what.clone(),
                (_, Some(what)) => (*what).to_owned(),
                _ => "a panic without words".to_owned(),
            };
            let trace = world.history.lock().trace().to_vec();
            Err(Failure { what, trace, disks: world.disk_traces() })
        }
    }
}

/// Removes steps while the script still fails: halves, then quarters and so on (Zeller's ddmin).
pub(super) fn shrink(shape: &Shape, mut steps: Vec<Step>, mut failure: Failure) -> (Vec<Step>, Failure) {
    let (mut size, mut tries) = (steps.len().div_ceil(2), 0);
    let most = if shape.is_cluster() { CLUSTER_TRIES } else { TRIES };
    while size > 0 && tries < most {
        let (mut start, before) = (0, steps.len());
        while start < steps.len() && tries < most {
            let mut fewer = steps.clone();
            fewer.drain(start..(start + size).min(steps.len()));
            tries += 1;
            match play(shape, &fewer) {
                Err(smaller) => (steps, failure) = (fewer, smaller),
                Ok(_) => start += size,
            }
        }
        if size > 1 || steps.len() == before {
            size /= 2;
        }
    }
    (steps, failure)
}
