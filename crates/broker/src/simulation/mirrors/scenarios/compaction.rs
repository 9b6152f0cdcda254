//! The source removes tombstones and markers while the target is down, and restores its configs before it returns.

use std::collections::BTreeMap;

use super::*;
use crate::simulation::clients::reader::{self, What};

impl World {
    /// Writes a segment with one record, in a transaction if it has a producer.
    fn put(&mut self, key: &str, value: Option<&str>, producer: Option<i64>) {
        self.run_for(150);
        let mut batch = producer.into_iter().fold(BatchBuilder::new(0), |it, id| it.producer(id, 0, 0).transactional());
        batch.append(self.clock.now_ms(), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        self.append_batch(batch);
    }

    fn end_transaction(&mut self, producer: i64, committed: bool) {
        let marker = batch::EndTransactionMarker { committed, coordinator_epoch: 0 };
        self.append_batch(BatchBuilder::end_transaction(producer, 0, self.clock.now_ms(), marker));
    }

    fn put_random(&mut self, random: &Random, count: usize) {
        for _ in 0..count {
            let producer = random.next_u64().is_multiple_of(3).then(|| 100 + self.leader(TOPIC, 0).log_end());
            let value = (!random.next_u64().is_multiple_of(4)).then_some("value");
            self.put(&(random.next_u64() % 5).to_string(), value, producer);
            if let Some(producer) = producer {
                self.end_transaction(producer, random.next_u64().is_multiple_of(2));
            }
        }
    }

    fn purge_tombstones(&mut self) {
        self.set_topic_config("delete.retention.ms", "0");
        for _ in 0..4 {
            self.append_each(&["filler"]);
            self.machine(1).compact();
        }
        self.set_topic_config("delete.retention.ms", "86400000");
    }

    /// The offset of each key's value.
    fn table(&mut self) -> BTreeMap<Option<String>, Offset> {
        let (mut client, mut table) = (self.client("reader"), BTreeMap::new());
        for it in self.complete(async move { reader::read_all(&mut client, &(TOPIC.to_owned(), 0), true).await }) {
            match it.what {
                What::Record { key, value: Some(_) } => table.insert(key, it.offset),
                What::Record { key, value: None } => table.remove(&key),
                _ => None,
            };
        }
        table
    }
}

/// Runs `before`, copies its records, and runs `during` while the target is down.
fn outage(before: impl FnOnce(&mut World), during: impl FnOnce(&mut World)) -> Pair {
    let pair = pair_of(&single(), &single(), &COMPACT[..3]).copy(&[]);
    before(&mut pair.source());
    let end = pair.source().leader(TOPIC, 0).log_end();
    pair.target().until_topic(FORTH, TOPIC, |it| it.partitions[0].end_offset == end);
    pair.target().stop(1);
    during(&mut pair.source());
    pair.source().purge_tombstones();
    pair.target().restart(1);
    let end = pair.source().leader(TOPIC, 0).log_end();
    pair.target().run_until(WAIT_MS, |world| world.replicas(TOPIC, 0).iter().any(|it| it.log_end() == end));
    pair
}

/// Returns the error of the promotion, which is empty after a success.
fn promote(pair: &Pair) -> types::Str {
    let has_ended =
        |it: &MirrorResponse| it.error_message.contains("has failed") || (it.error_code == 0 && it.blockers.is_empty());
    pair.target().until(&action(FORTH, "promote"), has_ended).error_message
}

#[test]
fn promotion_fails_exactly_if_the_copy_has_a_key_that_the_source_has_deleted() {
    let outcomes = (0..if is_short() { 6 } else { 12 }).map(|seed| {
        let random = Random::seeded(seed);
        let pair = outage(|it| it.put_random(&random, 8), |it| it.put_random(&random, 5));
        let error = promote(&pair);
        let original = pair.source().table();
        assert_eq!(error.is_empty(), pair.target().table() == original, "seed {seed}: {error}");
        error.is_empty()
    });
    assert_eq!(outcomes.collect::<std::collections::BTreeSet<_>>().len(), 2, "the seeds cover both outcomes");
}

#[test]
fn missed_tombstone_is_reported_after_a_restart_and_by_a_failover() {
    for is_planned in [true, false] {
        let pair = outage(|it| it.put("gone", Some("value"), None), |it| it.put("gone", None, None));
        pair.source().stop(1);
        pair.target().stop(1);
        pair.target().restart(1);
        if is_planned {
            pair.source().restart(1);
            assert!(promote(&pair).contains("the record at offset 3"));
            pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("compaction.gaps.allowed", "true")]));
            pair.run("resume");
            pair.run("promote");
        } else {
            assert!(pair.run("failover").notes.iter().any(|it| it.contains("missed tombstones")));
        }
    }
}

#[test]
fn missed_abort_marker_fails_the_topic_although_a_later_commit_ends_the_transaction() {
    let abort_and_commit = |source: &mut World| {
        source.end_transaction(8, false);
        let mut batch = BatchBuilder::new(0).producer(8, 0, 1).transactional();
        batch.append(source.clock.now_ms(), Some(b"committed"), Some(b"value"), &[]);
        source.append_batch(batch);
        source.end_transaction(8, true);
    };
    let pair = outage(|it| it.put("aborted", Some("value"), Some(8)), abort_and_commit);
    assert!(promote(&pair).contains("at offset 3"));
}
