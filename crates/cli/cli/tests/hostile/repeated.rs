//! Requests that name one resource many times. Each mention takes a few bytes, but its response could be large.

use wire::{
    ConsumerGroupDescribeRequest, DescribeConfigsRequest, DescribeGroupsRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, DescribeTransactionsRequest, FetchRequest, ListConfigResourcesRequest, ListGroupsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, describe_configs_request as configs,
    describe_log_dirs_request as dirs, describe_producers_request as producers, fetch_request as fetch,
    metadata_request as metadata, offset_commit_request as commits, offset_fetch_request as offsets,
};

use crate::hostile::stage::{Row, Stage, TOPIC, code, row};

/// How often the resource is named.
const TIMES: usize = 1_000;
const TOPICS: i8 = 2;
const BROKERS: i8 = 4;
const GROUPS: i8 = 32;

pub const ROWS: &[Row] = &[
    row!("Metadata of one topic", "told once", async |it: &Stage| {
        let topic = metadata::Topic { name: Some(TOPIC.into()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic; TIMES]), ..Default::default() };
        times(it.connect().await.ask(9, &request).await.topics.len())
    }),
    row!("the settings of one topic", "told once", kafka("told 1000 times"), async |it: &Stage| {
        times(settings(it, vec![resource(TOPICS, TOPIC); TIMES]).await.len())
    }),
    row!("one node under other names", "INVALID_REQUEST", kafka("NONE"), async |it: &Stage| {
        let names = ["+1", "01", "001"].map(|name| resource(BROKERS, name));
        let mut seen = settings(it, names.to_vec()).await;
        seen.dedup();
        seen.join(", ")
    }),
    row!(
        "the settings of 20,000 groups that nobody has",
        "NONE, POLICY_VIOLATION",
        kafka("NONE"),
        async |it: &Stage| {
            let groups = (0..20_000).map(|number| resource(GROUPS, &number.to_string())).collect();
            let mut seen = settings(it, groups).await;
            seen.dedup();
            seen.join(", ")
        }
    ),
    row!("one kind of resource", "told once", async |it: &Stage| {
        let mut client = it.connect().await;
        let mut list = async |resource_types: Vec<i8>| {
            let request = ListConfigResourcesRequest { resource_types, ..Default::default() };
            client.ask(1, &request).await.config_resources.len()
        };
        let once = list(vec![BROKERS]).await;
        times(list(vec![BROKERS; TIMES]).await / once)
    }),
    row!("the partitions in a directory", "told once", async |it: &Stage| {
        let topic = dirs::Topic { topic: TOPIC.into(), partitions: vec![0; TIMES], ..Default::default() };
        let request = DescribeLogDirsRequest { topics: Some(vec![topic]), ..Default::default() };
        let answer = it.connect().await.ask(4, &request).await;
        times(answer.results.iter().flat_map(|it| &it.topics).map(|it| it.partitions.len()).sum())
    }),
    row!("the producers of one partition", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let topic = producers::Topic { name: TOPIC.into(), partition_indexes: vec![0; TIMES], ..Default::default() };
        let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
        times(it.connect().await.ask(0, &request).await.topics[0].partitions.len())
    }),
    row!("one transactional id", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let request = DescribeTransactionsRequest { transactional_ids: vec!["x".into(); TIMES], ..Default::default() };
        times(it.connect().await.ask(0, &request).await.transaction_states.len())
    }),
    row!("one group", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let request = DescribeGroupsRequest { groups: vec!["x".into(); TIMES], ..Default::default() };
        times(it.connect().await.ask(5, &request).await.groups.len())
    }),
    row!("the groups in one state", "as many as once", async |it: &Stage| {
        let mut client = it.connect().await;
        let mut list = async |times: usize| {
            let request = ListGroupsRequest { states_filter: vec!["Empty".into(); times], ..Default::default() };
            client.ask(4, &request).await.groups.len()
        };
        let once = list(1).await;
        if list(TIMES).await == once { "as many as once" } else { "more" }
    }),
    row!("one group of the consumer protocol", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let request = ConsumerGroupDescribeRequest { group_ids: vec!["x".into(); TIMES], ..Default::default() };
        times(it.connect().await.ask(0, &request).await.groups.len())
    }),
    row!("one streams group", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let request = wire::StreamsGroupDescribeRequest { group_ids: vec!["x".into(); TIMES], ..Default::default() };
        times(it.connect().await.ask(0, &request).await.groups.len())
    }),
    row!("the offsets of one group", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let group = offsets::Group { group_id: "x".into(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group; TIMES], ..Default::default() };
        times(it.connect().await.ask(8, &request).await.groups.len())
    }),
    row!("the offset of one partition", "told once", kafka("told 1000 times"), async |it: &Stage| {
        let topic = offsets::GroupTopic { name: TOPIC.into(), partition_indexes: vec![0; TIMES], ..Default::default() };
        let group = offsets::Group { group_id: "x".into(), topics: Some(vec![topic]), ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        times(it.connect().await.ask(8, &request).await.groups[0].topics[0].partitions.len())
    }),
    row!("the records of one partition", "told once", async |it: &Stage| {
        let partition = fetch::Partition { partition_max_bytes: 1 << 20, ..Default::default() };
        let topic = fetch::Topic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { session_epoch: -1, topics: vec![topic; TIMES], ..Default::default() };
        let answer = it.connect().await.ask(11, &request).await;
        times(answer.responses.iter().map(|topic| topic.partitions.len()).sum())
    }),
    row!("two offsets for one partition", "NONE, NONE", writes("__consumer_offsets"), async |it: &Stage| {
        let partition = |committed_offset| commits::Partition { committed_offset, ..Default::default() };
        let topic =
            |offset| commits::Topic { name: TOPIC.into(), partitions: vec![partition(offset)], ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: "hostile-twice".into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic(1), topic(2)],
            ..Default::default()
        };
        let answer = it.connect().await.ask(8, &request).await;
        let codes =
            answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| code(partition.error_code));
        codes.collect::<Vec<_>>().join(", ")
    }),
];

fn times(count: usize) -> String {
    if count == 1 { "told once".to_owned() } else { format!("told {count} times") }
}

fn resource(resource_type: i8, name: &str) -> configs::Resource {
    configs::Resource { resource_type, resource_name: name.into(), configuration_keys: None, ..Default::default() }
}

/// The error code of each resource in the response.
async fn settings(it: &Stage, resources: Vec<configs::Resource>) -> Vec<String> {
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    it.connect().await.ask(4, &request).await.results.iter().map(|result| code(result.error_code)).collect()
}
