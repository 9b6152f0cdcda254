//! V1: `vltava log verify` fails on the files of a stopped broker exactly if that broker then reports corrupt or lost
//! records. The seed chooses the topic's past, and what happens to its files.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use batch::Batches;
use runtime::{Open, Random};
use storage::GapVerdict;
use storage::inspect::{LogOutline, verify_segment};
use types::{NodeId, Offset};

use super::gaps::forget_gaps;
use super::{COMPACTED, ROLLING, busy_shape, put, segments};
use crate::clients::operator;
use crate::damage::Damage;
use crate::scenarios::{A, TOPIC, cluster};
use crate::shape::{LOG_DIR, Shape};
use crate::world::World;

pub(crate) fn directory() -> PathBuf {
    Path::new(LOG_DIR).join("t-0")
}

/// Takes a few adjacent batches out of one of a stopped broker's segments, but never its last batch. `may_remove` gets
/// their base offsets, and must allow all of them. Returns false if nothing is removed.
pub(crate) fn remove_batches(
    world: &World,
    broker: NodeId,
    (path, content): &(PathBuf, Vec<u8>),
    random: &Random,
    may_remove: impl Fn(Offset) -> bool,
) -> bool {
    let below = |limit: usize| random.next_u64() as usize % limit;
    let mut batches: Vec<_> = Batches::new(content).map_while(Result::ok).collect();
    if batches.len() < 2 {
        return false;
    }
    let first = below(batches.len() - 1);
    let removed = first..(first + 1 + below(3)).min(batches.len() - 1);
    if !batches.drain(removed).all(|batch| may_remove(batch.base_offset())) {
        return false;
    }

    let disk = world.machine(broker).simulated.disk();
    let kept: Vec<u8> = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
    let file = disk.open(path, Open::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&kept)], 0).unwrap();
    file.set_len(kept.len() as u64).unwrap();
    file.sync_data().unwrap();
    for index in ["index", "timeindex"].map(|kind| path.with_extension(kind)) {
        if disk.exists(&index) {
            disk.remove_file(&index).unwrap();
        }
    }
    true
}

/// What the command reports as errors.
fn verify(world: &World) -> Vec<String> {
    let disk = world.machine(A).simulated.disk();
    let outline = LogOutline::read(&disk, &directory()).unwrap();
    let mut errors = Vec::new();
    for (path, _) in segments(world, A) {
        let report = verify_segment(&disk, &path, |_, _| {}).unwrap();
        let lost = outline.gaps(&path, &report).into_iter().filter(|gap| gap.verdict == GapVerdict::Lost);
        errors.extend(lost.map(|gap| format!("{gap:?}")));
        errors.extend(report.corruptions.into_iter().map(|(_, corruption)| corruption.reason));
    }
    errors
}

fn run(seed: u64) {
    let random = Random::seeded(seed);
    let below = |limit: u64| random.next_u64() % limit;
    let was_compacted = below(3) == 0;
    let mut world = cluster(&Shape { seed, ..busy_shape() }, &[A], if was_compacted { COMPACTED } else { ROLLING });
    for _ in 0..5 {
        world.run_for(300);
        (0..2 + below(4)).for_each(|_| put(&mut world, &format!("key-{}", below(8)), Some("value")));
    }
    if was_compacted && below(2) == 0 {
        let mut client = world.client("operator");
        let set = &[("cleanup.policy", "delete")];
        world.complete(async move { operator::configure(&mut client, Some(TOPIC), set).await });
    }
    world.stop(A);
    assert_eq!(verify(&world), [""; 0], "V1: seed {seed}: an intact log fails");

    world.invariants.corrupt_brokers().insert(A);
    let disk = world.machine(A).simulated.disk();
    let all = segments(&world, A);
    let done = match below(5) {
        0 | 1 if all.len() > 2 => {
            let (path, _) = &all[below(all.len() as u64 - 1) as usize];
            disk.remove_file(path).unwrap();
            Some(format!("{} is removed", path.display()))
        }
        2 => {
            let segment = &all[below(all.len() as u64) as usize];
            remove_batches(&world, A, segment, &random, |_| true).then(|| "batches are removed".to_owned())
        }
        3 => Damage::RemoveLastSegment.apply(&disk, &directory(), &random),
        _ => None,
    };
    if below(4) == 0 {
        forget_gaps(&world, A);
    }

    let errors = verify(&world);
    world.invariants.forget_records(TOPIC, 0);
    world.restart(A);
    world.run_for(15_000);
    let conditions = world.conditions(A);
    let is_reported = conditions.iter().any(|name| ["corrupt-log", "records-lost"].contains(&name.as_str()));
    assert_eq!(!errors.is_empty(), is_reported, "V1: seed {seed}: after {done:?}: {errors:?}, but {conditions:?}");
}

#[test]
fn verify_and_the_broker_agree_on_whether_a_log_is_whole() {
    types::test_size::seeds(0..24).for_each(run);
}

#[test]
fn verify_finds_that_the_first_segment_was_removed() {
    for end in [World::stop, World::kill] {
        let mut world = cluster(&busy_shape(), &[A], ROLLING);
        for _ in 0..4 {
            world.run_for(300);
            put(&mut world, "key", Some("value"));
        }
        end(&mut world, A);
        assert_eq!(verify(&world), [""; 0]);

        world.machine(A).simulated.disk().remove_file(&segments(&world, A)[0].0).unwrap();
        assert_eq!(verify(&world).len(), 1);
    }
}

#[test]
#[ignore = "takes minutes"]
fn verify_and_the_broker_agree_for_a_long_time() {
    crate::seeds_for_minutes().for_each(run);
}
