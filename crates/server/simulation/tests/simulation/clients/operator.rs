//! An operator's changes to a cluster: replication throttles, feature levels and the voters.

use types::{CLUSTER_METADATA, NodeId};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{
    AddRaftVoterRequest, DescribeQuorumRequest, IncrementalAlterConfigsRequest, RemoveRaftVoterRequest,
    UpdateFeaturesRequest, add_raft_voter_request, describe_quorum_request, update_features_request,
};

use super::{Client, code};
use crate::network::CONTROLLER_PORT;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Sets keys of a topic, or of all brokers. Returns false if that failed or is not known.
pub(crate) async fn configure(client: &mut Client, topic: Option<&str>, set: &[(&str, &str)]) -> bool {
    client.note(|| format!("sets {set:?} for {topic:?}"));
    let config =
        |&(name, value): &(&str, &str)| Config { name: name.into(), value: Some(value.into()), ..Config::default() };
    let resource = Resource {
        resource_type: if topic.is_some() { TOPIC } else { BROKER },
        resource_name: topic.unwrap_or_default().into(),
        configs: set.iter().map(config).collect(),
        ..Resource::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.ask(1, &request).await.is_ok_and(|response| response.responses[0].error_code == 0)
}

/// Throttles the replicas of one topic, and changes the number of fetchers.
pub(super) async fn change_throttles(client: &mut Client) {
    let rate = || ["1000", "5000", "9223372036854775807"][client.below(3) as usize];
    let of_brokers = [
        ("leader.replication.throttled.rate", rate()),
        ("follower.replication.throttled.rate", rate()),
        ("num.replica.fetchers", ["1", "2", "3"][client.below(3) as usize]),
    ];
    let of_topic = [("leader.replication.throttled.replicas", "*"), ("follower.replication.throttled.replicas", "*")];
    if configure(client, None, &of_brokers).await && configure(client, Some("orders"), &of_topic).await {
        client.history.lock().sometimes("replication was throttled");
    }
}

/// Raises the level of a feature. Returns false if that failed or is not known.
pub(crate) async fn upgrade(client: &mut Client, feature: &str, level: i16) -> bool {
    let update = update_features_request::FeatureUpdate {
        feature: feature.into(),
        max_version_level: level,
        upgrade_type: 1,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let result = client.ask(1, &request).await.map(|response| code(response.error_code));
    client.note(|| format!("upgrades {feature} to {level}: {result:?}"));
    result.is_ok_and(|code| code.is_none())
}

/// Upgrades a static quorum, and then changes its voters up to three times.
pub(super) async fn change_voters(client: &mut Client) {
    if !upgrade(client, "kraft.version", 1).await {
        return;
    }
    for _ in 0..=client.below(3) {
        change_one_voter(client).await;
        tasks::sleep(tasks::millis(client.below(2_000) as i64)).await;
    }
}

/// Adds a controller that is no voter, or removes one that is.
async fn change_one_voter(client: &mut Client) {
    let partitions = vec![describe_quorum_request::Partition::default()];
    let topic =
        describe_quorum_request::Topic { topic_name: CLUSTER_METADATA.into(), partitions, ..Default::default() };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let Ok(response) = client.ask(2, &request).await else { return };
    let Some(quorum) = response.topics.first().and_then(|topic| topic.partitions.first()) else { return };
    let voter_id = 1 + client.below(3) as NodeId;
    let observer = quorum.observers.iter().find(|it| it.replica_id <= 3).filter(|_| client.below(3) > 0);
    let (what, error_code) = if let Some(observer) = observer {
        let (voter_id, voter_directory_id) = (observer.replica_id, observer.replica_directory_id);
        let (name, host) = ("CONTROLLER".into(), format!("node-{voter_id}").into());
        let listener = add_raft_voter_request::Listener { name, host, port: CONTROLLER_PORT, ..Default::default() };
        let request = AddRaftVoterRequest {
            voter_id,
            voter_directory_id,
            listeners: vec![listener],
            cluster_id: None,
            ..Default::default()
        };
        ("a voter was added", client.ask(0, &request).await.map(|it| it.error_code))
    } else {
        let Some(voter) = quorum.current_voters.iter().find(|it| it.replica_id == voter_id) else { return };
        let request = RemoveRaftVoterRequest {
            voter_id,
            voter_directory_id: voter.replica_directory_id,
            cluster_id: None,
            ..Default::default()
        };
        ("a voter was removed", client.ask(0, &request).await.map(|it| it.error_code))
    };
    client.note(|| format!("{what}: {error_code:?}"));
    if error_code == Ok(0) {
        client.history.lock().sometimes(what);
    }
}
