//! Groups and transactions: unknown members, invalid offsets, patterns that would never terminate, and other clients'
//! ids.

use bytes::Bytes;
use testkit::Client;
use wire::{
    AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest, EndTxnRequest, HeartbeatRequest, InitProducerIdRequest,
    JoinGroupRequest, OffsetCommitRequest, ShareAcknowledgeRequest, ShareFetchRequest, SyncGroupRequest,
    add_partitions_to_txn_request as added, consumer_group_heartbeat_request as owned, join_group_request::Protocol,
    offset_commit_request as commits, share_acknowledge_request as acknowledged, sync_group_request::Assignment,
};

use crate::hostile::stage::{Row, Stage, TOPIC, ask, code, row};

/// The id of a member that chooses its own.
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAA";

pub const ROWS: &[Row] = &[
    row!("a group without a name", "INVALID_GROUP_ID", async |it: &Stage| join(
        it,
        JoinGroupRequest { group_id: "".into(), ..member("") }
    )
    .await),
    row!("a member without a protocol", "INCONSISTENT_GROUP_PROTOCOL", async |it: &Stage| join(
        it,
        JoinGroupRequest { protocols: vec![], ..member("a") }
    )
    .await),
    row!("a member with an id that it was not given", "UNKNOWN_MEMBER_ID", async |it: &Stage| {
        join(it, JoinGroupRequest { member_id: "somebody-else".into(), ..member("b") }).await
    }),
    row!("a member that may be silent for weeks", "INVALID_SESSION_TIMEOUT", async |it: &Stage| {
        join(it, JoinGroupRequest { session_timeout_ms: i32::MAX, ..member("c") }).await
    }),
    row!("a member that may be silent for -1 ms", "INVALID_SESSION_TIMEOUT", async |it: &Stage| {
        join(it, JoinGroupRequest { session_timeout_ms: -1, ..member("d") }).await
    }),
    row!(
        "a member with a thousand protocols of 32 KiB",
        "others are served",
        writes("__consumer_offsets"),
        async |it: &Stage| {
            let metadata = Bytes::from(vec![7; 32 << 10]);
            let protocols = (0..1_000).map(|number| Protocol {
                name: format!("{number}").into(),
                metadata: metadata.clone(),
                ..Default::default()
            });
            join(it, JoinGroupRequest { protocols: protocols.collect(), ..member("e") }).await;
            it.others().await
        }
    ),
    row!(
        "a leader that assigns garbage to itself and to unknown members",
        "NONE, as it was sent",
        writes("__consumer_offsets"),
        async |it: &Stage| {
            let mut client = it.connect().await;
            let joined = client.ask(3, &JoinGroupRequest { ..member("f") }).await;
            let garbage = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 1]);
            let assign = |member_id: &str| Assignment {
                member_id: member_id.into(),
                assignment: garbage.clone(),
                ..Default::default()
            };
            let request = SyncGroupRequest {
                group_id: "hostile-f".into(),
                generation_id: joined.generation_id,
                member_id: joined.member_id.clone(),
                assignments: vec![assign(&joined.member_id), assign("a-stranger")],
                ..Default::default()
            };
            let synced = client.ask(3, &request).await;
            let is_same = if synced.assignment == garbage { "as it was sent" } else { "changed" };
            format!("{}, {is_same}", code(synced.error_code))
        }
    ),
    row!("a heartbeat of a generation to come", "UNKNOWN_MEMBER_ID", async |it: &Stage| {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id: i32::MAX,
            member_id: "x".into(),
            ..Default::default()
        };
        it.ask(4, &request, |answer| answer.error_code).await
    }),
    row!("an offset with 5,000 letters of metadata", "OFFSET_METADATA_TOO_LARGE", async |it: &Stage| commit(
        it,
        TOPIC,
        1,
        &"m".repeat(5_000)
    )
    .await),
    row!("offset -5", "NONE", writes("__consumer_offsets"), async |it: &Stage| commit(it, TOPIC, -5, "").await),
    row!("offset 2^63-1", "NONE", writes("__consumer_offsets"), async |it: &Stage| commit(it, TOPIC, i64::MAX, "")
        .await),
    row!("an offset of a topic that is not there", "UNKNOWN_TOPIC_OR_PARTITION", async |it: &Stage| commit(
        it, "nowhere", 1, ""
    )
    .await),
    row!("a pattern that takes others forever", "NONE", writes("__consumer_offsets"), async |it: &Stage| subscribe(
        it, "(a+)+$"
    )
    .await),
    row!("a pattern that is none", "INVALID_REGULAR_EXPRESSION", async |it: &Stage| subscribe(it, "(").await),
    row!(
        "a pattern that is multiplied a million times",
        "INVALID_REGULAR_EXPRESSION",
        kafka("out of memory"),
        async |it: &Stage| subscribe(it, "((a{1000}){1000}){1000}").await
    ),
    row!("a pattern of 32,767 letters", "INVALID_REGULAR_EXPRESSION", kafka("NONE"), async |it: &Stage| subscribe(
        it,
        &"a".repeat(32_767)
    )
    .await),
    row!("a member that owns what it was not given", "INVALID_REQUEST", async |it: &Stage| {
        let owned = owned::TopicPartition {
            topic_id: types::Uuid::from_bytes([7; 16]),
            partitions: vec![0, -1],
            ..Default::default()
        };
        heartbeat(it, ConsumerGroupHeartbeatRequest { topic_partitions: Some(vec![owned]), ..consumer("i") }).await
    }),
    row!("a transaction of -1 ms", "INVALID_TRANSACTION_TIMEOUT", async |it: &Stage| begin(it, "a", -1).await),
    row!("a transaction of weeks", "INVALID_TRANSACTION_TIMEOUT", async |it: &Stage| begin(it, "a", i32::MAX).await),
    row!("a transactional id without a letter", "INVALID_REQUEST", async |it: &Stage| begin(it, "", 1_000).await),
    row!(
        "the end of a transaction that is another's",
        "INVALID_PRODUCER_ID_MAPPING",
        writes("__transaction_state"),
        async |it: &Stage| {
            begin(it, "mine", 60_000).await;
            let request = EndTxnRequest {
                transactional_id: "mine".into(),
                producer_id: 5_000_001,
                committed: true,
                ..Default::default()
            };
            it.ask(3, &request, |answer| answer.error_code).await
        }
    ),
    row!(
        "an epoch that the producer never had",
        "PRODUCER_FENCED",
        writes("__transaction_state"),
        async |it: &Stage| {
            let mut client = it.connect().await;
            let producer_id = producer(&mut client, "own").await;
            let request = EndTxnRequest {
                transactional_id: "own".into(),
                producer_id,
                producer_epoch: i16::MAX,
                ..Default::default()
            };
            ask(&mut client, 3, &request, |answer| answer.error_code).await
        }
    ),
    row!("an epoch that is the last of all", "PRODUCER_FENCED", writes("__transaction_state"), async |it: &Stage| {
        let mut client = it.connect().await;
        let producer_id = producer(&mut client, "last").await;
        let request = InitProducerIdRequest { producer_id, producer_epoch: i16::MAX, ..starting("last", 60_000) };
        ask(&mut client, 4, &request, |answer| answer.error_code).await
    }),
    row!("an epoch without a producer", "INVALID_REQUEST", async |it: &Stage| {
        let request = InitProducerIdRequest { producer_epoch: 5, ..starting("half", 60_000) };
        it.ask(4, &request, |answer| answer.error_code).await
    }),
    row!(
        "ten thousand transactional ids",
        "others are served",
        writes("__cluster_metadata, __transaction_state"),
        async |it: &Stage| {
            let mut client = it.connect().await;
            let mut sent = Vec::new();
            for number in 0..10_000 {
                sent.push(client.send(4, &starting(&format!("many-{number}"), 60_000)).await);
            }
            for correlation in sent {
                client.receive::<InitProducerIdRequest>(4, correlation).await.expect("an answer");
            }
            it.others().await
        }
    ),
    row!("a question about a hundred thousand transactions", "others are served", async |it: &Stage| {
        let topic = added::Topic { name: TOPIC.into(), partitions: vec![0], ..Default::default() };
        let transactions = (0..100_000).map(|number| added::Transaction {
            transactional_id: format!("{number}").into(),
            producer_id: number,
            verify_only: true,
            topics: vec![topic.clone()],
            ..Default::default()
        });
        let request = AddPartitionsToTxnRequest { transactions: transactions.collect(), ..Default::default() };
        it.ask(4, &request, |answer| answer.error_code).await;
        it.others().await
    }),
    row!("records of a share group that were never given out", "SHARE_SESSION_NOT_FOUND", async |it: &Stage| {
        // They overlap, go back, and leave 2^40 out.
        let ranges = [(0, 10), (5, 7), (3, 1), (1 << 40, 1 << 41)];
        let batches = ranges.map(|(first_offset, last_offset)| acknowledged::AcknowledgementBatche {
            first_offset,
            last_offset,
            acknowledge_types: vec![1],
            ..Default::default()
        });
        let partition = acknowledged::Partition { acknowledgement_batches: batches.to_vec(), ..Default::default() };
        let topic = acknowledged::Topic { partitions: vec![partition], ..Default::default() };
        let request = ShareAcknowledgeRequest {
            group_id: Some("hostile-share".into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: 5,
            topics: vec![topic],
            ..Default::default()
        };
        it.ask(1, &request, |answer| answer.error_code).await
    }),
    row!("a session of a share group that never was", "SHARE_SESSION_NOT_FOUND", async |it: &Stage| {
        let request = ShareFetchRequest {
            group_id: Some("hostile-share".into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: i32::MAX,
            ..Default::default()
        };
        it.ask(1, &request, |answer| answer.error_code).await
    }),
    row!("a question about another's transaction", "CLUSTER_AUTHORIZATION_FAILED", async |it: &Stage| {
        let topic = added::Topic { name: TOPIC.into(), partitions: vec![0], ..Default::default() };
        let transaction = added::Transaction {
            transactional_id: "mine".into(),
            producer_id: 1,
            verify_only: true,
            topics: vec![topic],
            ..Default::default()
        };
        let mut alice = it.connect_sasl().await.authenticated("alice").await;
        let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        ask(&mut alice, 4, &request, |answer| answer.error_code).await
    }),
];

fn member(group: &str) -> JoinGroupRequest {
    // A consumer's metadata in a future version.
    let metadata = Bytes::from_static(&[0x7f, 0xff, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff]);
    JoinGroupRequest {
        group_id: format!("hostile-{group}").into(),
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_800_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata, ..Default::default() }],
        ..Default::default()
    }
}

/// Uses a version in which a new member is admitted at once.
async fn join(it: &Stage, request: JoinGroupRequest) -> String {
    it.ask(3, &request, |answer| answer.error_code).await
}

async fn commit(it: &Stage, topic: &str, committed_offset: i64, metadata: &str) -> String {
    let partition =
        commits::Partition { committed_offset, committed_metadata: Some(metadata.into()), ..Default::default() };
    let topic = commits::Topic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "hostile-commits".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    it.ask(8, &request, |answer| answer.topics[0].partitions[0].error_code).await
}

fn consumer(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: format!("hostile-consumer-{group}").into(),
        member_id: MEMBER.into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(vec![]),
        ..Default::default()
    }
}

async fn heartbeat(it: &Stage, request: ConsumerGroupHeartbeatRequest) -> String {
    it.ask(1, &request, |answer| answer.error_code).await
}

async fn subscribe(it: &Stage, pattern: &str) -> String {
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(pattern.into()),
        ..consumer(&format!("{}-{}", pattern.len(), pattern.chars().take(2).count()))
    };
    heartbeat(it, request).await
}

/// The request of a producer that starts.
fn starting(transactional_id: &str, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: Some(transactional_id.into()),
        transaction_timeout_ms,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    }
}

async fn begin(it: &Stage, transactional_id: &str, transaction_timeout_ms: i32) -> String {
    it.ask(4, &starting(transactional_id, transaction_timeout_ms), |answer| answer.error_code).await
}

/// The producer id and epoch that a transactional id gets.
async fn producer(client: &mut Client, transactional_id: &str) -> i64 {
    let request = starting(transactional_id, 60_000);
    let mut given = client.ask(4, &request).await;
    // The coordinator may still be loading.
    while given.error_code != 0 {
        given = client.ask(4, &request).await;
    }
    given.producer_id
}
