//! The copied offsets of a Streams application never overtake its changelogs, in a mirror or in the backup.

use super::*;

const CHANGELOG: &str = "app-counts-changelog";

impl World {
    fn append_to(&mut self, topic: &str, builder: BatchBuilder) {
        let (leader, batch) = (self.leader(topic, 0), builder.build().unwrap());
        self.complete(
            async move { leader.append_own(None, &batch, storage::Origin::Replication, None).map(drop).unwrap() },
        );
    }

    pub(super) fn open_transaction_in(&mut self, topic: &str, producer: i64) {
        let mut batch = BatchBuilder::new(0).producer(producer, 0, 0).transactional();
        batch.append(self.clock.now_ms(), Some(b"key"), Some(b"count"), &[]);
        self.append_to(topic, batch);
    }

    /// Commits the input offset, while the changelog still lacks the transaction's marker.
    fn process(&mut self, producer: i64, offset: Offset) {
        self.open_transaction_in(CHANGELOG, producer);
        ["app", "plain"].into_iter().for_each(|group| self.commit_offset(group, offset));
    }

    pub(super) fn mark_committed(&mut self, topic: &str, producer: i64) {
        let marker = batch::EndTransactionMarker { committed: true, coordinator_epoch: 0 };
        self.append_to(topic, BatchBuilder::end_transaction(producer, 0, self.clock.now_ms(), marker));
    }
}

#[test]
fn offsets_wait_for_the_changelog_and_advance_although_a_transaction_is_always_open() {
    let pair = pair_of(&single(), &single(), &[]);
    pair.source().create_topic(CHANGELOG, &COMPACT[..1]);
    let pair = pair.copy(&[]);
    let copied = || {
        pair.source().run_for(3_000);
        ["app", "plain"].map(|group| pair.target().group_offset(group, TOPIC))
    };
    pair.source().process(8, 1);
    assert_eq!(copied(), [-1, 1]);
    pair.source().process(9, 2);
    pair.source().mark_committed(CHANGELOG, 8);
    assert_eq!(copied(), [1, 2]);
    pair.source().kill(1);
    pair.run("failover");
    assert_eq!(pair.target().group_offset("app", TOPIC), 1, "the failover has aborted the state of offset 2");
}

#[test]
fn backup_keeps_the_earlier_offsets_until_the_bucket_has_the_changelog() {
    let mut world = World::new(&crate::diskless::with_store(shape(1)));
    world.outages.is_directed = true;
    world.settle();
    world.create_topic(TOPIC, &[("diskless.enable", "true")]);
    world.create_topic(CHANGELOG, &COMPACT[..1]);
    world.append_each(&["a", "b", "c"]);
    world.process(8, 1);
    world.mark_committed(CHANGELOG, 8);
    world.run_for(8_000);
    world.process(9, 2);
    world.run_for(30_000);
    assert!(world.shape.brokers.iter().any(|id| world.conditions(*id).iter().any(|it| it == "backup-behind")));
    let mut restored = world.restored_as(&Shape { seed: 2, ..world.shape.clone() }, "second", false);
    restored.settle();
    assert_eq!(["app", "plain"].map(|group| restored.group_offset(group, TOPIC)), [1, 2]);
    assert!(restored.leader(CHANGELOG, 0).log_end() >= 3, "a changelog is diskless by default");
}

#[test]
fn copied_changelog_stays_on_the_disks_whatever_the_retention() {
    let mut target = crate::diskless::with_store(single());
    target.settings.extend([("log.local.retention.bytes", "1"), ("log.cleaner.enable", "false")]);
    let pair = pair_of(&single(), &target, &[]);
    pair.source().create_topic(CHANGELOG, &[("cleanup.policy", "compact"), ("retention.ms", "500")]);
    pair.source().append(CHANGELOG, None, "state").unwrap();
    let pair = pair.copy(&[]);
    pair.run("promote");
    let mut target = pair.target();
    let changelog = target.leader(CHANGELOG, 0);
    let log = changelog.log().clone();
    target.complete(async move { log.roll().map(drop).unwrap() });
    target.append(CHANGELOG, None, "more").unwrap();
    target.run_for(20_000);
    assert!(target.bucket.objects().keys().any(|it| it.starts_with(CHANGELOG)), "it is in the backup");
    assert_eq!(changelog.local_start(), 0);
}
