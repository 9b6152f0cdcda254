//! Small requests whose responses would repeat one of their values until they exceed the budget.

use testkit::Client;
use types::{ErrorCode, Str};
use wire::{
    CreateTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest, MetadataRequest, UpdateFeaturesRequest,
    elect_leaders_request, incremental_alter_configs_request, metadata_request, update_features_request,
};

use crate::memory::{REPACKED, creation};

const TIMES: usize = 20_000;

fn long(text: &str) -> Str {
    format!("{text:32000}").into()
}

pub async fn topic_id(client: &mut Client) {
    let asking = |topics| MetadataRequest { topics: Some(topics), ..Default::default() };
    let named = |name: String| metadata_request::Topic { name: Some(name.into()), ..Default::default() };
    let topic_id = client.ask(12, &asking(vec![named(REPACKED.into())])).await.topics[0].topic_id;
    let topics = (0..TIMES).map(|number| metadata_request::Topic { topic_id, ..named(number.to_string()) });
    assert_eq!(client.ask(12, &asking(topics.collect())).await.topics.len(), 1);
}

pub async fn topic_name(client: &mut Client) {
    let partitions = (0..TIMES as i32).collect();
    let topic = elect_leaders_request::TopicPartition { topic: long("t"), partitions, ..Default::default() };
    let request = ElectLeadersRequest { topic_partitions: Some(vec![topic]), timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.ask(2, &request).await.replica_election_results[0].partition_result.len(), TIMES);
}

pub async fn feature_name(client: &mut Client) {
    let names = [long("f")].into_iter().chain((1..TIMES).map(|number| number.to_string().into()));
    let update =
        |feature| update_features_request::FeatureUpdate { feature, max_version_level: 1, ..Default::default() };
    let request = UpdateFeaturesRequest { feature_updates: names.map(update).collect(), ..Default::default() };
    assert_eq!(client.ask(1, &request).await.results.len(), TIMES);
}

pub async fn padded_default(client: &mut Client) {
    const BROKER: i8 = 4;
    let defaults = [("log.cleanup.policy", "delete"), ("compression.type", "producer"), ("log.retention.bytes", "-1")];
    let configs = defaults.map(|(name, value)| incremental_alter_configs_request::Config {
        name: name.into(),
        value: Some(long(value)),
        ..Default::default()
    });
    let cluster = incremental_alter_configs_request::Resource {
        resource_type: BROKER,
        configs: configs.into(),
        ..Default::default()
    };
    let altered =
        client.ask(1, &IncrementalAlterConfigsRequest { resources: vec![cluster], ..Default::default() }).await;
    assert_eq!(altered.responses[0].error_code, ErrorCode::None.code());
    let request =
        CreateTopicsRequest { validate_only: true, ..creation((0..1_800).map(|number| (number.to_string(), 1))) };
    assert_eq!(client.ask(5, &request).await.topics[0].error_code, ErrorCode::None.code());
}
