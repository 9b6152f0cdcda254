//! ShareFetch and ShareAcknowledge: invalid ids, session epochs and acknowledgements.

use wire::share_acknowledge_request::{AcknowledgementBatche, Partition, Topic};
use wire::{MetadataRequest, ShareAcknowledgeRequest, ShareFetchRequest, metadata_request, share_fetch_request};

use crate::hostile::stage::{Row, Stage, TOPIC, ask, row};

pub const ROWS: &[Row] = &[
    row!("a share fetch without a group", "INVALID_REQUEST", async |it: &Stage| {
        fetch(it, ShareFetchRequest { group_id: None, ..opening() }).await
    }),
    row!("a share fetch with a member id of 30,000 bytes", "INVALID_REQUEST", async |it: &Stage| {
        fetch(it, ShareFetchRequest { member_id: Some("m".repeat(30_000).into()), ..opening() }).await
    }),
    row!("a share fetch that renews locks and fetches", "INVALID_REQUEST", async |it: &Stage| {
        fetch(it, ShareFetchRequest { is_renew_ack: true, ..opening() }).await
    }),
    row!("a share fetch of 200,000 unknown partitions", "others are served", async |it: &Stage| {
        let partition = |partition_index| share_fetch_request::Partition { partition_index, ..Default::default() };
        let topic =
            share_fetch_request::Topic { partitions: (0..200_000).map(partition).collect(), ..Default::default() };
        fetch(it, ShareFetchRequest { topics: vec![topic], ..opening() }).await;
        it.others().await
    }),
    row!("an acknowledgement that opens a share session", "INVALID_SHARE_SESSION_EPOCH", async |it: &Stage| {
        acknowledge(it, 0, &[(0, 0, &[1])]).await
    }),
    row!("an acknowledgement with a wrong session epoch", "INVALID_SHARE_SESSION_EPOCH", async |it: &Stage| {
        acknowledge(it, i32::MIN, &[(0, 0, &[1])]).await
    }),
    row!("overlapping acknowledgements", "INVALID_REQUEST", async |it: &Stage| {
        acknowledge(it, 1, &[(0, 10, &[1]), (5, 7, &[1])]).await
    }),
    row!("an acknowledgement that ends before it begins", "INVALID_REQUEST", async |it: &Stage| {
        acknowledge(it, 1, &[(i64::MAX, i64::MIN, &[1])]).await
    }),
    row!("two acknowledgement types for 2^40 offsets", "INVALID_REQUEST", async |it: &Stage| {
        acknowledge(it, 1, &[(0, 1 << 40, &[1, 2])]).await
    }),
    row!("an unknown acknowledgement type", "INVALID_REQUEST", async |it: &Stage| {
        acknowledge(it, 1, &[(0, 0, &[99])]).await
    }),
    row!("an acknowledgement of 2^40 offsets without a fetch", "UNKNOWN_TOPIC_OR_PARTITION", async |it: &Stage| {
        acknowledge(it, 1, &[(0, 1 << 40, &[1])]).await
    }),
];

fn opening() -> ShareFetchRequest {
    let (group_id, member_id) = (Some("hostile-queue".into()), Some("AAAAAAAAAAAAAAAAAAAAAQ".into()));
    ShareFetchRequest { group_id, member_id, max_records: 1, batch_size: 1, ..Default::default() }
}

async fn fetch(stage: &Stage, request: ShareFetchRequest) -> String {
    stage.ask(2, &request, |response| response.error_code).await
}

/// Sends acknowledgements in a new session.
async fn acknowledge(stage: &Stage, share_session_epoch: i32, batches: &[(i64, i64, &[i8])]) -> String {
    let mut client = stage.connect().await;
    let topics = Some(vec![metadata_request::Topic { name: Some(TOPIC.into()), ..Default::default() }]);
    let topic_id = client.ask(12, &MetadataRequest { topics, ..Default::default() }).await.topics[0].topic_id;
    client.ask(2, &opening()).await;
    let batches = batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatche {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
        ..Default::default()
    });
    let partition = Partition { acknowledgement_batches: batches.collect(), ..Default::default() };
    let topics = vec![Topic { topic_id, partitions: vec![partition], ..Default::default() }];
    let ShareFetchRequest { group_id, member_id, .. } = opening();
    let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, topics, ..Default::default() };
    ask(&mut client, 2, &request, |it| it.responses.first().map_or(it.error_code, |it| it.partitions[0].error_code))
        .await
}
