//! Tiered topics. The general scripts run on them with a faulty store, and `scenarios` has directed runs.
//!
//! | name | what must hold |
//! |---|---|
//! | T1 | every offset from a leader's log start on is on its disk, or in a complete segment of its history |
//! | T2 | so it is for every other replica: none deletes a segment that the store lacks |
//! | T3 | the objects of a segment never change |
//! | T4 | no fault moves a log start, gives OFFSET_OUT_OF_RANGE or makes a reader skip a record |
//! | T5 | a tombstone goes only after every older version of the records before it |
//! | T6 | an empty leader continues after the segments in the store, and deletes none |
//! | T7 | a cluster that does not own the store neither writes nor deletes segments |
//! | T8 | when the store returns, full disks take writes again without a command, and every acknowledged record is there |
//! | T9 | a segment that is uploaded has every acknowledged record at its offsets, while any disk has the record |
//! | T10 | once the disks have deleted their segments, the store has every acknowledged record, whatever it had before |

mod catalog;
mod compaction;
mod full_disks;
mod holes;
mod outages;
pub(super) mod scenarios;

use std::collections::BTreeMap;
use std::sync::Arc;

use bucket_client::Faults;
use bytes::Bytes;
use tiering::{Chain, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, Manifest, PartitionKey, RemoteSegment};

use super::clients::operator;
use super::script::COMPACTED;
use super::shape::Shape;
use super::world::World;

const TIERED: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("local.retention.ms", "500"), ("segment.ms", "1000")];

/// Time for a few rounds of uploads, because the store still fails some requests.
const UPLOAD_MS: u64 = 10_000;

fn with_store(mut shape: Shape) -> Shape {
    shape.settings.extend([
        ("vltava.store.url", "file:///simulated"),
        ("remote.log.manager.task.interval.ms", "2000"),
        ("log.cleaner.backoff.ms", "2000"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
    ]);
    shape
}

fn configure(world: &mut World, topic: Option<&'static str>, set: &'static [(&str, &str)]) {
    let mut client = world.client("admin");
    world.complete(async move {
        while !operator::configure(&mut client, topic, set).await {
            client.back_off().await;
        }
    });
}

/// The objects of all segments.
fn segment_objects(world: &World) -> BTreeMap<String, Bytes> {
    world.bucket.objects().into_iter().filter(|(name, _)| !name.starts_with("vltava/")).collect()
}

/// Compares the replicas with the bucket itself, not with their catalogs.
#[derive(Default)]
struct Auditor {
    objects: BTreeMap<String, Bytes>,
    segments: BTreeMap<String, (PartitionKey, Arc<RemoteSegment>)>,
}

impl Auditor {
    fn check(&mut self, world: &World) {
        let (objects, mut complete) = (segment_objects(world), Vec::new());
        for (name, bytes) in &objects {
            assert!(
                self.objects.entry(name.clone()).or_insert_with(|| bytes.clone()) == bytes,
                "T3: {name} has changed"
            );
            let Some(path) = name.strip_suffix(MANIFEST_SUFFIX) else { continue };
            if [LOG_SUFFIX, INDEXES_SUFFIX].iter().all(|suffix| objects.contains_key(&format!("{path}{suffix}"))) {
                let decode = || Manifest::decode(bytes).map(|it| (it.partition.key(), Arc::new(it.segment))).unwrap();
                complete.push(self.segments.entry(name.clone()).or_insert_with(decode).clone());
            }
        }
        for node in world.nodes() {
            // The scripts delete records of `scrap`.
            for replica in node.all_partitions().iter().filter(|it| it.log().is_tiered() && it.topic_name() != "scrap")
            {
                assert_eq!(replica.log_start(), 0, "T4: the log start of {replica} on broker {}", node.id);
                let Ok(epochs) = replica.log().epoch_starts() else { continue };
                let history: Vec<_> = epochs.iter().map(|it| (it.epoch, it.start_offset)).collect();
                let own = complete.iter().filter(|it| it.0 == replica.key()).map(|it| it.1.clone());
                let end = Chain::new(own, &history, 0..replica.log_end()).covered_from(0);
                let check = if replica.is_leader() { "T1" } else { "T2" };
                assert!(
                    end >= replica.local_start(),
                    "{check}: offset {end} of {replica} is neither on broker {} nor in the store",
                    node.id
                );
            }
        }
    }
}

fn run(shape: Shape) {
    eprintln!("seed {}", shape.seed);
    let (mut world, mut auditor) = (World::new(&with_store(shape.clone())), Auditor::default());
    world.employ();
    for topic in ["orders", "scrap", COMPACTED] {
        configure(&mut world, Some(topic), TIERED);
    }
    world.bucket.set_faults(Faults::all());
    for (index, step) in super::script_of(&shape).iter().enumerate() {
        if index % 10 == 0 {
            world.bucket.set_available(step.seed % 8 > 0);
            shape.nodes().for_each(|id| world.bucket.set_reachable(id, step.seed % 16 != id as u64));
        }
        world.step(step);
        auditor.check(&world);
    }
    world.bucket.set_available(true);
    shape.nodes().for_each(|id| world.bucket.set_reachable(id, true));
    // The final checks read everything, by then mostly from the store, which keeps its other faults.
    world.make_peace();
    // Their last dead letter can roll a segment, which only the next round of uploads copies.
    world.run_until(UPLOAD_MS, |world| unfinished_copy(world).is_none());
    auditor.check(&world);
    assert_eq!(unfinished_copy(&world), None);
}

/// Describes a leader that has not uploaded all its closed segments.
fn unfinished_copy(world: &World) -> Option<String> {
    for node in world.nodes() {
        for replica in node.all_partitions().iter().filter(|it| it.log().is_tiered() && it.is_leader()) {
            let end = node.broker().remote.as_ref().unwrap().tiered_end(replica);
            if end < Some(replica.log().closed_end()) {
                return Some(format!("the copy of {replica} stays at {end:?}"));
            }
        }
    }
    None
}

#[test]
fn tiered_topics_keep_their_invariants_under_faults() {
    run(Shape::single(2));
    for seed in (0..3).filter(|_| !types::test_size::is_short()) {
        run(Shape::single(seed + 3));
        run(Shape::cluster(seed));
    }
}

#[test]
#[ignore = "takes minutes"]
fn balancer_moves_tiered_topics_for_a_long_time() {
    super::seeds_for_minutes().for_each(|seed| run(super::balancer::with_balancer(Shape::cluster(seed))));
}

#[test]
#[ignore = "takes minutes"]
fn tiered_topics_keep_their_invariants_for_a_long_time() {
    super::seeds_for_minutes()
        .for_each(|seed| run(if seed % 4 == 0 { Shape::single(seed) } else { Shape::cluster(seed) }));
}
