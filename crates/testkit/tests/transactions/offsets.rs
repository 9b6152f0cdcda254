//! Offsets of a group, committed in a transaction.

use testkit::{Client, TransactionalProducer, Trouble, Versions};
use types::ErrorCode;
use wire::offset_fetch_request::{Group, GroupTopic};
use wire::{FindCoordinatorRequest, OffsetFetchRequest};

use super::support::{broker_with_topic, eventually, refused};

/// The committed offset of t-0, or the error code.
async fn offset(client: &mut Client, require_stable: bool) -> Result<i64, ErrorCode> {
    let topic = GroupTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let group = Group { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
    let answer = client.ask(8, &request).await;
    let told = &answer.groups[0].topics[0].partitions[0];
    match ErrorCode::from_code(told.error_code) {
        ErrorCode::None => Ok(told.committed_offset),
        code => Err(code),
    }
}

async fn find_group(client: &mut Client) {
    let request = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    assert_eq!(client.ask(3, &request).await.error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn offsets_take_effect_with_their_transaction() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(1).await;
    find_group(&mut client).await;
    let mut standing = -1;
    for step in 0..=5 {
        let versions = match step {
            5 => Versions::TWO,
            step => Versions { add_offsets: step, commit_offsets: step, ..Versions::ONE },
        };
        let mut producer = TransactionalProducer::start(broker.address(), &format!("id-{step}"), versions).await;
        for committed in [false, true] {
            let next = i64::from(step) * 10 + 5;
            producer.send_offset("g", ("t", 0), next).await.expect("a commit of an offset");
            assert_eq!(offset(&mut client, false).await, Ok(standing), "the one before stands");
            assert_eq!(offset(&mut client, true).await, Err(ErrorCode::UnstableOffsetCommit));
            producer.end(committed).await.expect("an end");
            if committed {
                standing = next;
            }
            eventually(Ok(standing), async || offset(&mut client, true).await).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_outside_of_a_transaction_are_rejected() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(1).await;
    find_group(&mut client).await;
    for (version, code) in [(3, ErrorCode::InvalidTxnState), (4, ErrorCode::TransactionAbortable)] {
        let versions = Versions { commit_offsets: version, ..Versions::ONE };
        let mut producer = TransactionalProducer::start(broker.address(), "x", versions).await;
        assert_eq!(producer.write_offset("g", ("t", 0), 5).await, refused(code));
        assert_eq!(producer.write_offset("g", ("missing", 0), 5).await, refused(ErrorCode::UnknownTopicOrPartition));
    }
    assert_eq!(offset(&mut client, true).await, Ok(-1));
}

#[tokio::test(start_paused = true)]
async fn a_fenced_producer_commits_no_offsets_and_groups_continue() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(1).await;
    find_group(&mut client).await;
    let mut old = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    old.send_offset("g", ("t", 0), 5).await.expect("a commit of an offset");
    let mut new = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    // The first error comes from the offsets log, which has the newer epoch.
    for _ in 0..3 {
        let code = Trouble::Refused(ErrorCode::InvalidProducerEpoch);
        assert_eq!(old.write_offset("g", ("t", 0), 6).await, Err(code));
    }
    assert_eq!(offset(&mut client, true).await, Ok(-1), "the abort was waited for");
    new.send_offset("g", ("t", 0), 7).await.expect("a commit of an offset");
    new.end(true).await.expect("a commit");
    eventually(Ok(7), async || offset(&mut client, true).await).await;
}

#[tokio::test(start_paused = true)]
async fn add_offsets_succeeds_before_any_group_was_used() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    assert_eq!(producer.add_offsets("g").await, Ok(()));
    find_group(&mut client).await;
    producer.write_offset("g", ("t", 0), 5).await.expect("a commit of an offset");
    producer.end(true).await.expect("a commit");
    eventually(Ok(5), async || offset(&mut client, true).await).await;
}

#[tokio::test(start_paused = true)]
async fn add_offsets_succeeds_when_the_offsets_topic_cannot_be_created() {
    testkit::simulate();
    let broker = testkit::TestBroker::in_memory_with(&[("offsets.topic.replication.factor", "3")]).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    assert_eq!(producer.add_offsets("g").await, Ok(()));
    producer.end(false).await.expect("an abort");
    eventually(Ok(()), async || producer.init().await).await;
}

#[tokio::test(start_paused = true)]
async fn version_6_commits_by_topic_id() {
    testkit::simulate();
    use wire::txn_offset_commit_request::{Partition, Topic};

    let (broker, mut client) = broker_with_topic(1).await;
    let listed = client.ask(12, &wire::MetadataRequest { topics: None, ..Default::default() }).await.topics;
    let ids = [listed.iter().find(|it| it.name.as_deref() == Some("t")).unwrap().topic_id, types::Uuid::ZERO];
    find_group(&mut client).await;
    let mut producer = TransactionalProducer::start(broker.address(), "id", Versions::TWO).await;
    for (generation_id, code) in [(3, ErrorCode::GroupIdNotFound), (-1, ErrorCode::None)] {
        let partition = Partition { committed_offset: 7, ..Default::default() };
        let request = wire::TxnOffsetCommitRequest {
            transactional_id: "id".into(),
            group_id: "g".into(),
            producer_id: producer.producer.0,
            producer_epoch: producer.producer.1,
            generation_id,
            topics: ids
                .map(|topic_id| Topic { topic_id, partitions: vec![partition.clone()], ..Default::default() })
                .into(),
            ..Default::default()
        };
        let topics = client.ask(6, &request).await.topics;
        let results: Vec<_> = topics.iter().map(|it| (it.topic_id, it.partitions[0].error_code)).collect();
        assert_eq!(results, [(ids[0], code.code()), (ids[1], ErrorCode::UnknownTopicId.code())]);
    }
    producer.end(true).await.unwrap();
    eventually(Ok(7), async || offset(&mut client, true).await).await;
}
