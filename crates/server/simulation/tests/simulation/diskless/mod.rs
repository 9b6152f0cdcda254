//! Diskless topics and restores. The general scripts run on diskless topics and a faulty store, and each run ends
//! with a restore that must return the same records. The names D1 to D11 are taken, so the checks are W1 to W5.
//!
//! | name | what must hold |
//! |---|---|
//! | W1 | in mode `never`, a rebuild from the bucket reaches every leader's high watermark |
//! | W2 | the committed bytes are the same in the bucket and on every replica, whatever their route |
//! | W3 | a leader refers only to objects that are in the bucket |
//! | W4 | deleting every WAL object loses nothing while an in-sync replica lives |
//! | W5 | classic partitions never wait for the store |

mod conditions;
mod denied;
mod downloads;
mod losses;
mod ownership;
mod replication;
mod restore;
mod windows;

use std::collections::BTreeMap;
use std::ops::Range;

use bucket_client::Faults;
use bytes::Bytes;
use metadata_files::format::Format;
use remote_storage::wal::{Claim, Restore, RestoreError, Restored};
use replica_manager::partition::{Diskless, Partition};
use tiering::rebuild::{Plan, Span, plan};
use tiering::wal::{Directory, Key, Mark, ObjectId, Section, batches_in, decode_marks};
use tiering::{MANIFEST_SUFFIX, Manifest};
use types::{NodeId, Offset};

use super::clients::reader::{self, Found};
use super::clients::{admin, operator};
use super::script::{COMPACTED, cluster_script};
use super::shape::Shape;
use super::world::World;

const DISKLESS: &[(&str, &str)] = &[("diskless.enable", "true")];
const TOPICS: [(&str, i32); 3] = [("orders", 3), ("scrap", 1), (COMPACTED, 1)];

pub(super) fn with_store(mut shape: Shape) -> Shape {
    shape.settings.extend([
        ("vltava.store.url", "file:///simulated"),
        ("vltava.backup.offsets.interval.ms", "5000"),
        ("remote.log.manager.task.interval.ms", "5000"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ]);
    shape
}

/// The bucket at one moment, read without faults.
#[derive(Default)]
struct Contents {
    objects: BTreeMap<String, Bytes>,
    partitions: BTreeMap<Key, (Vec<Span>, Vec<Section>, Mark)>,
}

impl Contents {
    fn of(world: &World) -> Contents {
        let mut contents = Contents { objects: world.bucket.objects(), ..Contents::default() };
        let all = &mut contents.partitions;
        for (name, bytes) in &contents.objects {
            if let Some(id) = ObjectId::parse(name) {
                let sections = Directory::decode(id, bytes.len() as u64, bytes).unwrap().sections;
                sections.into_iter().for_each(|it| all.entry(it.key).or_default().1.push(it));
            } else if name.ends_with(MANIFEST_SUFFIX) {
                let Manifest { partition, segment, .. } = Manifest::decode(bytes).unwrap();
                let span = Span { offsets: segment.start..segment.end, last_epoch: segment.epochs.last().unwrap().0 };
                all.entry(partition.key()).or_default().0.push(span);
            } else if name.starts_with("vltava/marks/") {
                for (key, mark) in decode_marks(bytes).unwrap() {
                    let known = &mut all.entry(key).or_default().2;
                    *known = mark.max(*known);
                }
            }
        }
        contents
    }

    fn plan(&self, replica: &Partition) -> Plan {
        self.partitions.get(&replica.key()).map(|it| plan(&it.0, &it.1, it.2)).unwrap_or_default()
    }

    fn check(&self, replica: &Partition) {
        let plan = self.plan(replica);
        // A dead letter topic replicates directly, so it commits records before they are in the bucket.
        let is_direct = Diskless::of(replica).mode() == Some(config::DirectMode::Always);
        let committed = replica.high_watermark().min(if is_direct { plan.offsets.end } else { i64::MAX });
        // A late PUT or a new leader can put back an older log start offset.
        let is_deleted = |gap: &Range<Offset>| gap.end <= plan.offsets.start && replica.topic_name() == "scrap";
        // A later PUT can overtake one with committed records. The restore at the end of a run accepts no such gap.
        let is_in_flight = |gap: &Range<Offset>| is_direct && gap.start >= plan.offsets.end;
        let has_gap = plan.gaps.iter().any(|gap| !is_deleted(gap) && !is_in_flight(gap));
        assert!(plan.offsets.end >= committed && !has_gap, "W1: {replica} has committed {committed}: {plan:?}");
        for piece in plan.pieces.iter().filter(|it| (replica.local_start()..committed).contains(&it.offsets.start)) {
            let (reference, offsets) = (piece.section.reference, piece.offsets.start..piece.offsets.end.min(committed));
            let stored = self.objects[&reference.object.to_string()]
                .slice(reference.position as usize..reference.range().end as usize);
            let Ok(Some(Ok(own))) = replica.read_own(offsets.start, reference.length).map(|it| it.map(|it| it.read()))
            else {
                continue;
            };
            assert!(
                batches_in(&stored, offsets.clone()).starts_with(&batches_in(&own, offsets)),
                "W2: {replica} differs from {piece:?}"
            );
        }
        // A deposed leader's objects may have been swept.
        if replica.leader_epoch() >= plan.highest_epoch {
            for reference in
                Diskless::of(replica).refer(committed, Some(&mut (1 << 30))).into_iter().flat_map(|it| it.0.references)
            {
                assert!(
                    self.objects.contains_key(&reference.object.to_string()),
                    "W3: {replica} refers to {reference:?}"
                );
            }
        }
    }
}

impl World {
    fn check_bucket(&mut self) {
        let contents = Contents::of(self);
        for id in self.shape.nodes() {
            let all = self.machine(id).node().map(|node| node.all_partitions()).unwrap_or_default();
            all.into_iter().filter(|it| Diskless::of(it).is_on()).for_each(|it| contents.check(&it));
        }
    }

    fn wal_objects(&self) -> Vec<String> {
        self.bucket.objects().into_keys().filter(|name| ObjectId::parse(name).is_some()).collect()
    }

    fn alter_topic(&mut self, topic: &'static str, set: &[(&'static str, &'static str)]) {
        let (mut client, set) = (self.client("admin"), set.to_vec());
        self.complete(async move {
            while !operator::configure(&mut client, Some(topic), &set).await {
                client.back_off().await;
            }
        });
    }

    fn prepare_restore(&mut self, restore: Restore) -> Result<(Restored, Option<Format>), RestoreError> {
        let (store, now_ms) = (self.bucket.store(), self.clock.now_ms());
        self.complete(async move { restore.prepare(&store, now_ms).await })
    }

    /// New nodes that are restored from the bucket as it is now. They are about to start.
    pub(super) fn restored_as(&self, shape: &Shape, cluster_id: &str, accept_loss: bool) -> World {
        let mut restore = Restore::default();
        restore.accept_loss = accept_loss;
        self.restored_by(shape, cluster_id, &restore)
    }

    fn restored_by(&self, shape: &Shape, cluster_id: &str, flags: &Restore) -> World {
        let mut world = World::new(shape);
        world.outages.is_directed = true;
        self.bucket.objects().into_iter().for_each(|(name, bytes)| world.bucket.insert(&name, bytes));
        shape.nodes().for_each(|id| world.plan_start(id, u64::from(u32::MAX)));
        let brokers: Vec<NodeId> = if shape.brokers == self.shape.brokers { Vec::new() } else { shape.brokers.clone() };
        for id in shape.nodes() {
            let mut restore = flags.clone();
            restore.format = Format { cluster_id: cluster_id.to_owned(), ..shape.format_of(id) };
            restore.brokers = brokers.clone();
            let (report, format) = world.prepare_restore(restore).unwrap();
            world.replace_disk(id, &format.unwrap_or_else(|| panic!("W1: {report:?}")));
        }
        shape.nodes().for_each(|id| world.plan_start(id, 0));
        world
    }

    fn committed_records(&mut self, topic: &str, partition: i32) -> Vec<Found> {
        let (mut client, place) = (self.client("reader"), (topic.to_owned(), partition));
        let mut found = self.complete(async move { reader::read_all(&mut client, &place, true).await });
        found.retain(|it| matches!(it.what, reader::What::Record { .. }));
        if topic == COMPACTED {
            let key = |it: &Found| if let reader::What::Record { key, .. } = &it.what { key.clone() } else { None };
            found = found.into_iter().map(|it| (key(&it), it)).collect::<BTreeMap<_, _>>().into_values().collect();
        }
        found
    }
}

/// With an odd seed, the topics change their modes during the run.
fn run(shape: Shape, steps: usize) {
    let (seed, shape) = (shape.seed, with_store(shape));
    eprintln!("seed {seed}");
    let mut world = World::new(&shape);
    world.settle();
    let mut client = world.client("founder");
    world.complete(async move {
        for (topic, partitions) in TOPICS {
            let policy = if topic == COMPACTED { "compact" } else { "delete" };
            let configs = [
                DISKLESS[0],
                ("segment.ms", "8000"),
                ("cleanup.policy", policy),
                ("min.cleanable.dirty.ratio", "0.01"),
            ];
            admin::create(&mut client, topic, partitions, &configs).await;
        }
    });
    world.employ();
    world.history.lock().fault();
    world.bucket.set_faults(Faults::all());
    for (index, step) in cluster_script(seed, steps).into_iter().enumerate() {
        world.step(&step);
        // A claim changes the incarnation under the brokers, unless a fault of the store interrupts it.
        let cluster_id = world.nodes().next().map(|it| it.cluster_id.to_string());
        if let Some(cluster_id) = cluster_id.filter(|_| index == steps / 2) {
            let (mut claim, store) = (Claim::default(), world.bucket.store());
            claim.cluster_id = cluster_id;
            claim.accept_loss = true;
            world.begin(async move { claim.run(&store).await.is_ok() });
        }
        let below = |limit: u64| (world.random.next_u64() % limit) as usize;
        if seed.is_multiple_of(2) {
            world.check_bucket();
        } else if below(4) == 0 {
            let set = [
                ("diskless.enable", ["true", "true", "false"][below(3)]),
                ("vltava.diskless.direct", ["never", "auto", "always"][below(3)]),
            ];
            let (mut client, topic) = (world.client("switcher"), TOPICS[below(3)].0);
            world.begin(async move { operator::configure(&mut client, Some(topic), &set).await });
        }
    }
    world.bucket.set_faults(Faults::latency());
    world.make_peace();
    TOPICS.iter().for_each(|(topic, _)| world.alter_topic(topic, DISKLESS));
    world.run_for(10_000);
    world.check_bucket();
    let read = |world: &mut World| -> Vec<Vec<Found>> {
        let places = TOPICS.into_iter().flat_map(|(topic, count)| (0..count).map(move |number| (topic, number)));
        places.map(|(topic, number)| world.committed_records(topic, number)).collect()
    };
    let (before, mut restored) = (read(&mut world), world.restored_as(&shape, "second", false));
    restored.bucket.set_faults(Faults::all());
    restored.settle();
    restored.bucket.set_faults(Faults::latency());
    assert_eq!(read(&mut restored), before, "W1: the restored records differ");
}

#[test]
fn diskless_topics_keep_their_invariants_under_faults() {
    run(Shape::cluster(0), super::LENGTH / 2);
}

#[test]
#[ignore = "takes minutes"]
fn diskless_topics_keep_their_invariants_for_a_long_time() {
    super::seeds_for_minutes().for_each(|seed| run(Shape::cluster(seed), super::LENGTH));
}

#[test]
#[ignore = "takes minutes"]
fn balancer_moves_diskless_topics_for_a_long_time() {
    super::seeds_for_minutes()
        .for_each(|seed| run(super::balancer::with_balancer(Shape::cluster(seed)), super::LENGTH));
}
