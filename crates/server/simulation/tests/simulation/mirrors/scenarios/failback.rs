//! The offsets of groups after a failover, a failback with truncation, and a promotion.

use wire::{
    AddOffsetsToTxnRequest, EndTxnRequest, InitProducerIdRequest, JoinGroupRequest, Message, TxnOffsetCommitRequest,
    join_group_request, txn_offset_commit_request,
};

use super::*;
use crate::clients::Routed;
use crate::seeds_for_minutes;

/// The offset of the first record that only the old primary has.
const COMMON_END: Offset = 3;
/// The end of the old primary's log.
const LOST_END: Offset = 6;

impl World {
    fn ask_until_ok<R>(&mut self, version: i16, request: R) -> R::Response
    where
        R: Routed + Request<Response: Send> + Send + Sync + 'static,
    {
        let mut client = self.client("job");
        self.complete(async move {
            loop {
                if let Ok(response) = client.ask(version, &request).await {
                    let mut has_error = false;
                    response.each_error(&mut |_| has_error = true);
                    if !has_error {
                        return response;
                    }
                }
                client.back_off().await;
            }
        })
    }

    /// Returns the request that commits the transaction.
    fn begin_offset_commit(&mut self, group: &str, committed_offset: Offset) -> EndTxnRequest {
        let id = types::Str::from(group);
        let transactional_id = Some(id.clone());
        let init = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 600_000, ..Default::default() };
        let producer = self.ask_until_ok(4, init);
        let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);

        let add = AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            group_id: id.clone(),
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        self.ask_until_ok(3, add);

        let partitions = vec![txn_offset_commit_request::Partition { committed_offset, ..Default::default() }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: id.clone(),
            group_id: id.clone(),
            producer_id,
            producer_epoch,
            generation_id: -1,
            topics: vec![txn_offset_commit_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        self.ask_until_ok(3, commit);
        EndTxnRequest { transactional_id: id, producer_id, producer_epoch, committed: true, ..Default::default() }
    }

    fn commit_exactly_once(&mut self, group: &str, offset: Offset) {
        let end = self.begin_offset_commit(group, offset);
        self.ask_until_ok(3, end);
    }

    fn until_failback_waits_for(&mut self, problem: &str) {
        self.until(&action(BACK, "describe"), |it| it.mirrors[0].problems.iter().any(|it| it.contains(problem)));
    }
}

impl Pair {
    /// The primary accepts records that the standby does not get, and `consume` reads them there. Then the standby
    /// takes over, and gets more records than were lost.
    pub(super) fn fail_over<T>(&self, consume: impl FnOnce(&mut World) -> T) -> T {
        self.run("pause");
        self.source().append_each(&["lost 1", "lost 2", "lost 3"]);
        let result = consume(&mut self.source());
        self.run("failover");
        self.run("delete");
        self.target().append_each(&["new 1", "new 2", "new 3", "new 4"]);
        result
    }

    pub(super) fn start_failback(&self) {
        let request = MirrorRequest { truncate: true, ..self.target().creation(BACK, &[("sync.interval.ms", "500")]) };
        let mut old = self.source();
        // The truncation of committed records is intended here.
        let brokers = old.shape.brokers.clone();
        old.misformatted.extend(brokers);
        old.until_done(&request);
    }

    /// Returns the offset of the next record at the standby, which is that of the promotion's marker at the primary.
    fn finish_failback(&self) -> Offset {
        let end = self.target().leader(TOPIC, 0).log_end();
        self.source().until_copied(BACK, end);
        self.source().until_done(&action(BACK, "promote"));
        end
    }
}

fn kill_some(world: &mut World, random: &Random) {
    for _ in 0..random.next_u64() % 3 {
        world.run_for(random.next_u64() % 300);
        let broker = [A, B, C][random.next_u64() as usize % 3];
        world.kill(broker);
        world.run_for(random.next_u64() % 2_000);
        world.restart(broker);
    }
}

fn fail_back_with_kills(seed: u64) {
    println!("seed {seed}");
    let random = Random::seeded(seed);
    let pair = pair_of(&Shape { seed, ..shape(2) }, &single(), &[]);
    pair.source().commit_exactly_once("job", 1);
    pair.source().commit_offset("idle", 2);
    pair.source().commit_offset("late", 1);
    let pair = pair.copy(&[]);
    pair.target().run_for(3_000);

    pair.fail_over(|primary| {
        primary.commit_exactly_once("job", LOST_END);
        primary.commit_offset("idle", LOST_END);
        primary.commit_offset("unknown", LOST_END);
    });
    let end = pair.target().leader(TOPIC, 0).log_end();
    pair.target().commit_exactly_once("job", end);

    pair.start_failback();
    kill_some(&mut pair.source(), &random);
    pair.source().until_copied(BACK, end);
    let mut old = pair.source();
    old.commit_offset("late", LOST_END);
    old.begin(old.mirror_call(&action(BACK, "promote")));
    kill_some(&mut old, &random);
    old.until_done(&action(BACK, "promote"));
    old.settle();

    assert_eq!(old.append(TOPIC, None, "home"), Ok(end + 1));
    let offsets = ["job", "idle", "unknown", "late"].map(|group| old.offset_at_any_broker(group));
    assert_eq!(offsets, [end, 2, COMMON_END, 1], "M5: seed {seed}");
}

#[test]
fn groups_skip_nothing_whether_or_not_they_ran_on_the_standby() {
    fail_back_with_kills(1);
}

#[test]
#[ignore = "takes minutes"]
fn many_failbacks_for_a_long_time() {
    seeds_for_minutes().for_each(fail_back_with_kills);
}

#[test]
fn transaction_that_commits_an_offset_during_the_failback_skips_nothing() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let commit = pair.fail_over(|primary| primary.begin_offset_commit("job", LOST_END));

    pair.start_failback();
    pair.source().run_for(5_000);
    pair.source().until_failback_waits_for("an open transaction has offsets of group job");
    pair.source().ask_until_ok(3, commit);

    pair.finish_failback();
    assert_eq!(pair.source().offset_at_any_broker("job"), COMMON_END, "M5");
}

#[test]
fn failback_waits_for_a_member_that_has_not_committed_its_position() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.fail_over(|primary| primary.commit_offset("slow", 1));
    let join = JoinGroupRequest {
        group_id: "slow".into(),
        session_timeout_ms: 20_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: vec![join_group_request::Protocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    pair.source().ask_until_ok(3, join);

    pair.start_failback();
    pair.source().until_failback_waits_for("group slow may have read truncated records");
    pair.finish_failback();
    assert_eq!(pair.source().offset_at_any_broker("slow"), 1, "M5");
}

/// A consumer that assigns its own partitions is no member, so the truncation cannot wait for it.
#[test]
fn position_from_before_the_outage_that_is_committed_after_the_truncation_skips_nothing() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let groups = ["with-epoch", "without-epoch"];
    groups.into_iter().for_each(|group| pair.source().commit_offset(group, 2));
    pair.source().run_for(3_000);
    pair.fail_over(|_| ());
    let end = pair.target().leader(TOPIC, 0).log_end();
    pair.start_failback();

    let mut old = pair.source();
    old.until_copied(BACK, end);
    old.commit_in_epoch("with-epoch", LOST_END, 0);
    old.commit_in_epoch("without-epoch", LOST_END, -1);
    old.until_done(&MirrorRequest { dry_run: true, ..action(BACK, "promote") });
    assert_eq!(groups.map(|group| old.offset_at_any_broker(group)), [LOST_END; 2], "a dry run changes nothing");

    let notes = old.until_done(&action(BACK, "promote")).notes;
    assert_eq!(groups.map(|group| old.offset_at_any_broker(group)), [2; 2], "M5");
    assert!(
        notes.iter().any(|it| it.starts_with("the failback has moved group with-epoch, for example from 6 to 2")),
        "{notes:?}"
    );
}

#[test]
fn promotion_waits_for_a_transaction_that_would_replace_the_offsets_of_the_standby() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    pair.fail_over(|_| ());
    pair.target().commit_offset("job", 4);
    let end = pair.target().leader(TOPIC, 0).log_end();
    pair.start_failback();

    let mut old = pair.source();
    old.until_copied(BACK, end);
    let commit = old.begin_offset_commit("job", LOST_END);
    old.until_blocked(&action(BACK, "promote"), "an open transaction has offsets of group job");
    old.ask_until_ok(3, commit);
    old.until_done(&action(BACK, "promote"));
    assert_eq!(old.offset_at_any_broker("job"), 4, "M5");
}

#[test]
fn late_commit_in_a_partition_without_an_offset_at_the_standby_skips_nothing() {
    let pair = pair_of(&single(), &single(), &[]);
    pair.source().create_topic("other", &[]);
    let pair = pair.copy(&[]);
    pair.fail_over(|_| ());
    let partitions = vec![offset_commit_request::Partition::default()];
    let topics = vec![offset_commit_request::Topic { name: "other".into(), partitions, ..Default::default() }];
    pair.target().ask_until_ok(8, OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() });
    let end = pair.target().leader(TOPIC, 0).log_end();
    pair.start_failback();

    let mut old = pair.source();
    old.until_copied(BACK, end);
    old.commit_offset("g", LOST_END);
    old.until_done(&action(BACK, "promote"));
    let fetch = wire::OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    let topics = old.call(5, fetch).topics;
    let offsets: Vec<_> = topics.iter().map(|it| (it.name.as_str(), it.partitions[0].committed_offset)).collect();
    assert_eq!(offsets, [("other", 0), (TOPIC, COMMON_END)], "M5");
}
