//! The source compacts records before they are copied. The topic fails only if the copy may be wrong.

use std::collections::BTreeMap;

use super::*;
use crate::clients::reader::{self, What};

impl World {
    /// Writes a segment with one record, in a transaction if it has a producer.
    fn put(&mut self, key: &str, value: Option<&str>, producer: Option<i64>) {
        self.run_for(150);
        let mut batch = producer.into_iter().fold(BatchBuilder::new(0), |it, id| it.producer(id, 0, 0).transactional());
        batch.append(self.clock.now_ms(), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        self.append_batch(batch);
    }

    /// Writes 1 kB with a new key.
    fn put_large(&mut self) {
        self.put(&self.leader(TOPIC, 0).log_end().to_string(), Some(&"x".repeat(1_000)), None);
    }

    pub(super) fn bytes_out(&self) -> u64 {
        self.nodes()
            .filter_map(|node| Some(node.broker.as_ref()?.partitions.topic(TOPIC)?.counts().bytes_out.value()))
            .sum()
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
            // Only the leader compacts, and like Apache Kafka it does not wait for the followers.
            let (log, now_ms) = (self.leader(TOPIC, 0).log().clone(), self.clock.now_ms());
            let options = storage::CleanerOptions {
                dedupe_bytes: 1 << 16,
                load_factor: 0.9,
                io_bytes: 1 << 16,
                fsyncs_first: true,
            };
            let cleanable = log.cleanable(None, now_ms).unwrap().unwrap();
            self.complete(
                async move { log.clean(&cleanable, &options, now_ms, &|_| true, &|_| ()).map(drop).unwrap() },
            );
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
    outage_with(&single(), before, during)
}

fn outage_with(source: &Shape, before: impl FnOnce(&mut World), during: impl FnOnce(&mut World)) -> Pair {
    let pair = pair_of(source, &single(), &COMPACT[..3]).copy(&[]);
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

fn abort_and_commit(source: &mut World) {
    source.end_transaction(8, false);
    let mut batch = BatchBuilder::new(0).producer(8, 0, 1).transactional();
    batch.append(source.clock.now_ms(), Some(b"committed"), Some(b"value"), &[]);
    source.append_batch(batch);
    source.end_transaction(8, true);
}

#[test]
fn missed_abort_marker_fails_the_topic_although_a_later_commit_ends_the_transaction() {
    let pair = outage(|it| it.put("aborted", Some("value"), Some(8)), abort_and_commit);
    assert!(promote(&pair).contains("at offset 3"));
}

#[test]
fn aborted_tombstone_that_a_later_commit_applies_fails_the_topic() {
    let delete = |source: &mut World| {
        source.put("kept", Some("value"), None);
        source.put("kept", None, Some(8));
    };
    assert!(
        promote(&outage(delete, abort_and_commit))
            .contains("only the copy has deleted the key of the record at offset 3")
    );
}

#[test]
fn missed_tombstone_is_found_at_a_source_replica_that_has_not_compacted() {
    let pair = outage_with(&shape(1), |it| it.put("gone", Some("value"), None), |it| it.put("gone", None, None));
    pair.target().stop(1);
    let leader = pair.source().registration().leader;
    pair.source().stop(leader);
    pair.target().restart(1);
    assert!(promote(&pair).contains("the record at offset 3"));
}

const RATE: u64 = 2_000;

/// Starts a slow first copy of a topic with gaps and 30 kB of values. They are in one segment, or each in its own.
fn slow_copy(configs: &'static [(&str, &str)], is_one_segment: bool) -> Pair {
    let pair = pair_of(&single(), &single(), configs);
    for number in 0..30 {
        pair.source().put_large();
        pair.source().put("hot", Some("value"), Some(100 + number));
        pair.source().end_transaction(100 + number, true);
        if number == if is_one_segment { 29 } else { 3 } {
            assert!(pair.source().machine(1).compact());
        }
    }
    pair.create(&[("bytes.per.second", &RATE.to_string())]);
    pair
}

fn until_caught_up(pair: &Pair) {
    let end = pair.source().leader(TOPIC, 0).log_end();
    pair.target().until_topic(FORTH, TOPIC, |it| it.partitions[0].end_offset == end);
}

fn assert_promotes(pair: &Pair) {
    assert_eq!(promote(pair), "");
    let original = pair.source().table();
    assert_eq!(pair.target().table(), original);
}

#[test]
fn first_copy_may_take_longer_than_delete_retention() {
    let pair = slow_copy(COMPACT, true);
    pair.target().run_for(8_000);
    pair.target().stop(1);
    pair.target().restart(1);
    assert_promotes(&pair);
}

#[test]
fn first_copy_fails_if_a_transaction_stays_open_for_longer_than_delete_retention() {
    let pair = pair_of(&single(), &single(), COMPACT);
    pair.source().put("key", Some("aborted"), Some(8));
    (0..30).for_each(|_| pair.source().put_large());
    pair.create(&[("bytes.per.second", &RATE.to_string())]);
    pair.target().run_for(3_000);
    abort_and_commit(&mut pair.source());
    pair.source().purge_tombstones();
    assert!(promote(&pair).contains("delete.retention.ms"));
}

#[test]
fn copy_and_check_stay_within_the_byte_rate() {
    let pair = slow_copy(&COMPACT[..3], true);
    for _ in 0..10 {
        let before = pair.source().bytes_out();
        pair.target().run_for(5_000);
        let sent = pair.source().bytes_out() - before;
        assert!(sent <= 7 * RATE, "{sent} bytes in 5 s");
    }
    assert_promotes(&pair);
}

#[test]
fn check_continues_after_restarts_and_retention_of_the_source() {
    let pair = slow_copy(&COMPACT[..3], false);
    pair.source().set_topic_config("min.compaction.lag.ms", "9000000");
    pair.source().set_topic_config("cleanup.policy", "compact,delete");
    until_caught_up(&pair);
    pair.target().run_for(1_500);
    pair.source().delete_before(24);
    for _ in 0..8 {
        pair.source().stop(1);
        pair.source().run_for(2_000);
        pair.source().restart(1);
        pair.source().run_for(5_000);
    }
    let notes = pair.target().until_done(&MirrorRequest { dry_run: true, ..action(FORTH, "failover") }).notes;
    assert!(notes.is_empty(), "{notes:?}");
}

#[test]
fn key_that_is_overwritten_faster_than_it_is_copied_is_not_taken_for_deleted() {
    let pair = slow_copy(&COMPACT[..3], false);
    // The check has almost reached the last value of the key.
    let size = pair.source().leader(TOPIC, 0).log().size();
    assert!(pair.source().run_until(100_000, |it| it.bytes_out() > 2 * size - 3_000));
    let mut compactions = 0;
    for round in 0..30 {
        let mut source = pair.source();
        (0..if round == 0 { 10 } else { 2 }).for_each(|_| source.put_large());
        source.put("hot", Some("value"), None);
        source.put_large();
        compactions += usize::from(source.machine(1).compact());
        source.run_for(600);
    }
    // The broker's own cleaner can come first.
    assert!(compactions >= 25, "{compactions}");
    assert_promotes(&pair);
}
