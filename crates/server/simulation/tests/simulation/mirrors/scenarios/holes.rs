//! The source deletes records before they are copied.

use super::*;

impl World {
    pub(super) fn begin_transaction(&mut self, producer: i64, value: &str) {
        let mut batch = BatchBuilder::new(0).producer(producer, 0, 0).transactional();
        batch.append(self.clock.now_ms(), Some(b"key"), Some(value.as_bytes()), &[]);
        self.append_batch(batch);
    }

    pub(super) fn commit_transaction(&mut self, producer: i64) {
        let marker = batch::EndTransactionMarker { committed: true, coordinator_epoch: 0 };
        self.append_batch(BatchBuilder::end_transaction(producer, 0, self.clock.now_ms(), marker));
    }

    fn until_skipped(&mut self, count: &str) {
        self.until_topic(FORTH, TOPIC, |it| it.skipped_offsets() == Some(count));
    }
}

impl Pair {
    /// Pauses the mirror when it has all records, while the source writes and then deletes up to `start`.
    fn miss(&self, start: Offset, write: impl FnOnce(&mut World)) {
        let end = self.source().leader(TOPIC, 0).log_end();
        self.target().until_topic(FORTH, TOPIC, |it| it.partitions[0].end_offset == end);
        self.run("pause");
        write(&mut self.source());
        self.source().delete_before(start);
        self.run("resume");
    }
}

#[test]
fn copy_continues_after_a_hole_on_every_replica_and_counts_it_until_it_is_dismissed() {
    let pair = pair_of(&single(), &shape(1), &[]).copy(&[]);
    pair.miss(4, |source| source.append_each(&["d", "e"]));
    pair.target().until_copied(FORTH, 5);
    pair.assert_same(TOPIC, 0, 5);
    assert_eq!(pair.target().values(), ["e"]);
    // The source is empty, as after a purge by Streams.
    pair.miss(7, |source| source.append_each(&["f", "g"]));
    pair.target().until_copied(FORTH, 7);
    pair.target().until_skipped("3");
    let leader = pair.target().registration().leader;
    pair.target().stop(leader);
    pair.target().restart(leader);
    pair.source().append_each(&["h"]);
    pair.target().until_copied(FORTH, 8);
    pair.assert_same(TOPIC, 0, 8);
    pair.target().until_conditions(5_000, &["mirror-records-skipped"]);
    pair.run("dismiss");
    pair.run("promote");
    assert_eq!(pair.target().values(), ["h"]);
    pair.target().until_conditions(0, &[]);
}

#[test]
fn first_copy_that_loses_against_retention_continues_and_raises_nothing() {
    let pair = pair_of(&single(), &single(), &[]);
    pair.source().append_each(&["x".repeat(1_000).as_str(); 20]);
    pair.create(&[("bytes.per.second", "2000")]);
    pair.target().run_for(2_000);
    pair.source().delete_before(20);
    pair.target().until_copied(FORTH, 23);
    pair.assert_same(TOPIC, 0, 23);
    pair.target().until_topic(FORTH, TOPIC, |it| it.skipped_offsets().is_some());
    pair.target().until_conditions(0, &[]);
}

#[test]
fn hole_in_a_partition_that_was_empty_is_counted_also_after_a_restart() {
    let pair = Pair::new(&single(), &single());
    pair.source().create_topic(TOPIC, &[]);
    pair.create(&[("sync.interval.ms", "500")]);
    pair.target().until_copied(FORTH, 0);
    pair.target().run_for(2_000);
    pair.run("pause");
    pair.target().kill(1);
    pair.source().append_each(&["a", "b"]);
    pair.source().delete_before(1);
    pair.run("resume");
    pair.target().until_skipped("1");
    pair.target().until_copied(FORTH, 2);
}

#[test]
fn source_may_start_inside_a_batch() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.miss(5, |source| {
        source.append_each(&["d"]);
        let mut batch = BatchBuilder::new(0);
        for value in [b"e", b"f"] {
            batch.append(source.clock.now_ms(), None, Some(&value[..]), &[]);
        }
        source.append_batch(batch);
    });
    pair.target().until_copied(FORTH, 6);
    pair.target().until_skipped("1");
    assert_eq!(pair.target().leader(TOPIC, 0).log_start(), 5);
}

#[test]
fn transactions_whose_markers_were_deleted_do_not_stay_open() {
    // The second hole is too small for two markers.
    for deleted in [2, 1] {
        let pair = pair_of(&single(), &shape(1), &[]).copy(&[]);
        [8, 9].into_iter().for_each(|producer| pair.source().begin_transaction(producer, "deleted"));
        pair.miss(5 + deleted, |source| {
            [8, 9].into_iter().for_each(|producer| source.commit_transaction(producer));
            source.append_each(&["kept"]);
        });
        pair.target().until_copied(FORTH, 8);
        pair.assert_same(TOPIC, 0, 8);
        // A follower learns the high watermark with its next fetch.
        pair.target().run_for(1_000);
        let stable: Vec<_> = pair.target().replicas(TOPIC, 0).iter().map(|it| it.log().last_stable_offset()).collect();
        assert_eq!(stable, [8; 3], "{deleted} deleted");
        pair.run("promote");
        assert_eq!(pair.target().values(), ["kept"]);
    }
}

#[test]
fn copy_that_keeps_old_records_has_a_gap_unless_they_could_be_wrong() {
    let keeping = [("log.start.follow", "false")];
    let pair = pair_of(&single(), &single(), &[]).copy(&keeping);
    pair.miss(4, |source| source.append_each(&["d", "e"]));
    pair.target().until_copied(FORTH, 5);
    assert_eq!(pair.target().values(), ["a", "b", "c", "e"]);
    pair.source().begin_transaction(8, "open");
    pair.miss(7, |source| source.commit_transaction(8));
    pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains("transaction"));
    pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("log.start.follow", "true")]));
    pair.run("resume");
    pair.target().until_copied(FORTH, 7);
    drop(pair);

    let pair = pair_of(&single(), &single(), &[("cleanup.policy", "compact,delete")]).copy(&keeping);
    pair.miss(4, |source| source.append_each(&["d", "e"]));
    pair.assert_fails("tombstones");
}
