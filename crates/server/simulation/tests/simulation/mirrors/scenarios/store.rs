//! A failback and a rejoin truncate diskless and tiered topics, on the disks and in the bucket.

use replica_manager::partition::Diskless;

use super::rehearsals::rejoin;
use super::*;
use crate::diskless::with_store;

impl World {
    /// Moves all records of the topic to the bucket.
    fn tier_all(&mut self) {
        let brokers = self.shape.brokers.clone();
        brokers.into_iter().for_each(|broker| self.roll(broker));
        self.wait_for("the records stay on the disks", WAIT_MS, |world| {
            world.replicas(TOPIC, 0).iter().all(|it| it.local_start() == it.log_end())
        });
    }

    /// The content of the segments that one broker has saved.
    fn saved_text(&self, broker: NodeId) -> String {
        let directory = self.machine(broker).node().unwrap().directories.at(0).unwrap().clone();
        let mut bytes = Vec::new();
        for copy in directory.strays().unwrap() {
            for file in directory.disk().list(&copy.path).unwrap().iter().filter(|it| it.name.ends_with(".log")) {
                bytes.extend(directory.disk().read(&copy.path.join(&file.name)).unwrap());
            }
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// Ends both clusters, and returns the values that a restore from one's bucket has.
fn restored_values(pair: Pair, index: usize) -> Vec<String> {
    let world = pair.0[index].clone();
    drop(pair);
    let world = world.borrow();
    let mut restored = world.restored_as(&Shape { seed: world.shape.seed + 1, ..world.shape.clone() }, "second", false);
    restored.settle();
    restored.values()
}

#[test]
fn failback_saves_what_only_the_bucket_has_and_ends_with_a_diskless_topic() {
    let diskless = &[("diskless.enable", "true"), ("local.retention.ms", "500")][..];
    let compacted = &[("diskless.enable", "true"), ("local.retention.ms", "500"), ("cleanup.policy", "compact")][..];
    for (shape, configs) in variants([(shape(1), diskless), (single(), compacted)]) {
        let mut shape = with_store(shape);
        shape.settings.push(("log.cleaner.enable", "false"));
        let pair = pair_of(&shape, &single(), configs).copy(&[]);
        pair.source().tier_all();
        pair.source().begin_transaction(8, "split");
        pair.source().append_each(&["d"]);
        pair.source().run_for(1_000);
        pair.target().until_copied(FORTH, 5);
        pair.run("pause");
        pair.source().commit_transaction(8);
        pair.source().append_each(&["lost in a segment"]);
        pair.source().tier_all();
        pair.source().append_each(&["lost in the WAL"]);
        pair.run("failover");
        pair.run("delete");
        pair.target().append_each(&["new"]);

        let request = MirrorRequest { truncate: true, ..pair.target().creation(BACK, &[]) };
        let mut old = pair.source();
        old.misformatted.extend(shape.brokers.clone());
        assert_eq!(old.until_done(&request).mirrors[0].topics[0].truncated_records, 3);
        old.until_copied(BACK, 8);
        for broker in &shape.brokers {
            let saved = old.saved_text(*broker);
            assert!(["split", "lost in a segment", "lost in the WAL"].iter().all(|it| saved.contains(it)), "{saved}");
        }
        old.until_done(&action(BACK, "promote"));
        assert!(Diskless::of(&old.leader(TOPIC, 0)).is_on());
        old.append_each(&["home"]);
        let expected = ["a", "b", "c", "split", "d", "new", "home"];
        assert_eq!(old.values(), expected);
        drop(old);
        assert_eq!(restored_values(pair, 0), expected);
    }
}

#[test]
fn rehearsal_of_a_diskless_topic_leaves_nothing_that_a_restore_would_find() {
    let pair = pair_of(&single(), &with_store(single()), &[]);
    pair.target().create_topic(TOPIC, &[("diskless.enable", "true"), ("local.retention.ms", "500")]);
    let pair = pair.copy(&[]);
    pair.source().append_each(&["x".repeat(50_000).as_str(), "d"]);
    pair.target().until_copied(FORTH, 5);
    pair.run("rehearse");
    pair.target().append_each(&["drill in a segment"]);
    pair.target().tier_all();
    pair.target().append_each(&["drill in the WAL"]);
    pair.source().append_each(&["e"]);

    let sent = pair.source().bytes_out();
    pair.allow_truncation();
    pair.target().until_done(&rejoin());
    pair.target().until_copied(FORTH, 6);
    assert!(pair.source().bytes_out() - sent < 50_000);
    assert_eq!(pair.target().saved_copies(), 0);
    pair.target().run_for(12_000);
    let expected = pair.source().values();
    assert_eq!(pair.target().values(), expected);
    pair.run("pause");
    pair.target().run_for(12_000);
    // The last record may not be tiered yet.
    let restored = restored_values(pair, 1);
    assert!(restored.len() >= 5 && expected.starts_with(&restored), "{:?}", &restored[4..]);
}

#[test]
fn idle_mirrored_topic_reaches_the_backup() {
    let mut shape = with_store(single());
    shape.settings.push(("vltava.backup.all.topics", "true"));
    let pair = pair_of(&single(), &shape, &[]).copy(&[]);
    let segment_count = |world: &World| {
        let manifests = world.bucket.objects().into_keys().filter(|name| name.ends_with(tiering::MANIFEST_SUFFIX));
        manifests.count()
    };
    assert!(pair.target().run_until(15_000, |world| segment_count(world) == 1));

    // Later records wait as long as those of a diskless topic wait for their segment.
    pair.source().append_each(&["d"]);
    pair.target().until_copied(FORTH, 4);
    assert!(pair.target().run_until(110_000, |world| segment_count(world) == 2));
    pair.target().run_for(15_000);
    assert_eq!(restored_values(pair, 1), ["a", "b", "c", "d"]);
}
