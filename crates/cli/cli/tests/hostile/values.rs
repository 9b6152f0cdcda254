//! Fields: wrong counts and lengths, overlong varints, nulls in non-nullable fields, and invalid names.

use types::Uuid;
use wire::{
    AlterClientQuotasRequest, CreateTopicsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest,
    OffsetCommitRequest, ProduceRequest, alter_client_quotas_request as quotas, create_topics_request as topics,
    list_offsets_request as offsets, metadata_request as metadata,
};

use crate::hostile::batches::good;
use crate::hostile::stage::{Row, Stage, TOPIC, code, reaction, row};

const FETCH: i16 = 1;
const METADATA: i16 = 3;
const CREATE_TOPICS: i16 = 19;

pub const ROWS: &[Row] = &[
    row!("an array of 2^31-1 topics in ten bytes", "closed", async |it: &Stage| it
        .request(METADATA, 1, &[0x7f, 0xff, 0xff, 0xff])
        .await),
    row!("an array of -2 topics", "closed", kafka("answered"), async |it: &Stage| it
        .request(METADATA, 1, &[0xff, 0xff, 0xff, 0xfe])
        .await),
    row!("an array with one topic more than there is", "closed", async |it: &Stage| it
        .request(METADATA, 1, &[0, 0, 0, 2, 0, 1, b't'])
        .await),
    row!("a compact array of 2^32-2 topics", "closed", kafka("answered"), async |it: &Stage| it
        .compact_request(METADATA, 12, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0])
        .await),
    row!("a number that goes on for ten bytes", "closed", async |it: &Stage| it
        .compact_request(METADATA, 12, &[[0xff; 10].as_slice(), &[0; 3]].concat())
        .await),
    row!("a number that is written longer than it need be", "answered", async |it: &Stage| it
        .compact_request(METADATA, 12, &[0x81, 0, 0, 0, 0])
        .await),
    row!("null where there must be an array", "closed", async |it: &Stage| it
        .compact_request(CREATE_TOPICS, 5, &[0, 0, 0, 0, 0, 0, 0])
        .await),
    row!("a tagged field that goes beyond the frame", "closed", async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0, 0, 1, 7, 0x7f])
        .await),
    row!("2^32-1 tagged fields", "closed", async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f])
        .await),
    row!("a tagged field that nobody knows", "answered", async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0, 0, 1, 99, 1, 1])
        .await),
    row!("a tagged field that nobody knows, twice", "closed", kafka("answered"), async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0, 0, 2, 99, 1, 1, 99, 1, 1])
        .await),
    row!("tagged fields that do not rise", "closed", kafka("answered"), async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0, 0, 2, 99, 1, 1, 98, 1, 1])
        .await),
    row!("a tagged field that is longer than what it holds", "closed", kafka("answered"), async |it: &Stage| {
        // A fetch of nothing; the field with number 0 is the cluster's id.
        let tagged = [1, 0, 3, 2, b'c', 0];
        it.compact_request(FETCH, 12, &[&[0; 25][..], &[1, 1, 1], &tagged].concat()).await
    }),
    row!("a boolean that is 255", "answered", async |it: &Stage| it
        .compact_request(METADATA, 12, &[1, 0xff, 2, 0])
        .await),
    row!("a topic by an id that nobody has", "UNKNOWN_TOPIC_ID", async |it: &Stage| topic(
        it,
        Uuid::from_bytes([7; 16]),
        None
    )
    .await),
    row!("a topic by the id of the metadata log", "UNKNOWN_TOPIC_ID", async |it: &Stage| topic(
        it,
        Uuid::METADATA_TOPIC,
        None
    )
    .await),
    row!("a topic without id and name", "UNKNOWN_TOPIC_ID", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| topic(
        it,
        Uuid::ZERO,
        None
    )
    .await),
    row!(
        "records, a fetch and an offset for a topic by an id that nobody has",
        "UNKNOWN_TOPIC_ID",
        async |it: &Stage| {
            let topic_id = Uuid::from_bytes([7; 16]);
            let data = wire::produce_request::PartitionData { records: Some(good().into()), ..Default::default() };
            let written =
                wire::produce_request::TopicData { topic_id, partition_data: vec![data], ..Default::default() };
            let write =
                ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![written], ..Default::default() };
            let partition = wire::fetch_request::Partition { partition_max_bytes: 1 << 20, ..Default::default() };
            let read = wire::fetch_request::Topic { topic_id, partitions: vec![partition], ..Default::default() };
            let read = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![read], ..Default::default() };
            let partitions = vec![wire::offset_commit_request::Partition::default()];
            let committed = wire::offset_commit_request::Topic { topic_id, partitions, ..Default::default() };
            let commit = OffsetCommitRequest {
                group_id: "hostile-ids".into(),
                generation_id_or_member_epoch: -1,
                topics: vec![committed],
                ..Default::default()
            };
            let mut seen = vec![
                it.ask(13, &write, |answer| answer.responses[0].partition_responses[0].error_code).await,
                it.ask(13, &read, |answer| answer.responses[0].partitions[0].error_code).await,
                it.ask(10, &commit, |answer| answer.topics[0].partitions[0].error_code).await,
            ];
            seen.dedup();
            seen.join(", ")
        }
    ),
    row!("a million topics without a name", "others are served", async |it: &Stage| {
        let body = [&1_000_000i32.to_be_bytes()[..], &[0; 2_000_000]].concat();
        it.request(METADATA, 1, &body).await;
        it.others().await
    }),
    row!("two million times the same partition", "others are served", async |it: &Stage| {
        let partition = offsets::Partition { timestamp: -1, ..Default::default() };
        let topic = offsets::Topic { name: TOPIC.into(), partitions: vec![partition; 2_000_000], ..Default::default() };
        it.ask(7, &ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }, |_| 0).await;
        it.others().await
    }),
    row!("Produce with the same partition twice", "NONE, NONE", kafka("NONE"), writes("t"), async |it: &Stage| {
        let data = wire::produce_request::PartitionData { records: Some(good().into()), ..Default::default() };
        let topic = wire::produce_request::TopicData {
            name: TOPIC.into(),
            partition_data: vec![data.clone(), data],
            ..Default::default()
        };
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() };
        let answer = it.connect().await.ask(9, &request).await;
        let codes: Vec<String> = answer.responses[0].partition_responses.iter().map(|it| code(it.error_code)).collect();
        codes.join(", ")
    }),
    row!("records for partition -1", "UNKNOWN_TOPIC_OR_PARTITION", async |it: &Stage| it
        .produce_to(TOPIC, -1, good())
        .await),
    row!("records for partition 2^31-1", "UNKNOWN_TOPIC_OR_PARTITION", async |it: &Stage| it
        .produce_to(TOPIC, i32::MAX, good())
        .await),
    row!("a quota that is no number", "INVALID_REQUEST", async |it: &Stage| quota(it, f64::NAN).await),
    row!("a quota without end", "INVALID_REQUEST", async |it: &Stage| quota(it, f64::INFINITY).await),
    row!("a quota below nothing", "INVALID_REQUEST", async |it: &Stage| quota(it, -1.0).await),
    row!("a topic called `..`", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| create(it, "..").await),
    row!("a topic called `../../etc/passwd`", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| create(
        it,
        "../../etc/passwd"
    )
    .await),
    row!("a topic with an empty name", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| create(it, "").await),
    row!("a topic called `ä`", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| create(it, "ä").await),
    row!("a topic with a name of 250 letters", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| create(
        it,
        &"a".repeat(250)
    )
    .await),
    row!(
        "a topic with a name of 32 KiB",
        "INVALID_TOPIC_EXCEPTION",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| create(it, &"a".repeat(32_767)).await
    ),
    row!(
        "a topic whose metrics would have the name of another's",
        "INVALID_TOPIC_EXCEPTION",
        writes("__cluster_metadata"),
        async |it: &Stage| {
            create(it, "a.b").await;
            create(it, "a_b").await
        }
    ),
    row!("Metadata for a name that is none", "INVALID_TOPIC_EXCEPTION", async |it: &Stage| topic(
        it,
        Uuid::ZERO,
        Some("a/../b")
    )
    .await),
    row!("a request that asks for 100,000 topics that are not there", "answered", async |it: &Stage| {
        let body = [&100_000i32.to_be_bytes()[..], &[0, 1, b'x'].repeat(100_000)].concat();
        reaction(
            &mut it.connect().await,
            &crate::hostile::stage::frame(METADATA, 1, &[&[0xff, 0xff], &body[..]].concat()),
        )
        .await
    }),
];

async fn topic(it: &Stage, topic_id: Uuid, name: Option<&str>) -> String {
    let topic = metadata::Topic { topic_id, name: name.map(Into::into), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    it.ask(12, &request, |answer| answer.topics[0].error_code).await
}

async fn create(it: &Stage, name: &str) -> String {
    let topic = topics::Topic { name: name.into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    it.ask(7, &request, |answer| answer.topics[0].error_code).await
}

async fn quota(it: &Stage, value: f64) -> String {
    let entity = quotas::Entity { entity_type: "user".into(), entity_name: Some("x".into()), ..Default::default() };
    let op = quotas::Op { key: "producer_byte_rate".into(), value, ..Default::default() };
    let entry = quotas::Entry { entity: vec![entity], ops: vec![op], ..Default::default() };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    it.ask(1, &request, |answer| answer.entries[0].error_code).await
}
