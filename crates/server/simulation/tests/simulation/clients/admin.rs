//! An administrator that creates and deletes topics, and deletes records.

use types::{CONSUMER_OFFSETS, ErrorCode, NodeId, Offset, TRANSACTION_STATE};
use wire::create_topics_request::{Config, Topic};
use wire::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    ElectLeadersRequest, FindCoordinatorRequest, MetadataRequest,
    alter_partition_reassignments_request as reassignment, delete_records_request,
};

use super::{Client, Worker, code, operator, reader};
use crate::history::{NamedPartition, violated};
use crate::script::Deed;

/// The topic that is repeatedly created and deleted.
const PASSING: &str = "passing";

/// The administrator.
pub(crate) struct Admin {
    pub(crate) client: Client,
    /// The partition whose records may be deleted.
    pub(crate) scrap: NamedPartition,
    pub(crate) changes_voters: bool,
}

impl Worker for Admin {
    async fn work(&mut self, seed: u64, deed: Deed) {
        self.client.reseed(seed);
        match deed {
            Deed::DeleteRecords => delete_records(&mut self.client, &self.scrap).await,
            Deed::Reassign => reassign_any(&mut self.client).await,
            Deed::ElectLeaders => elect_preferred_leaders(&mut self.client).await,
            Deed::Throttle => operator::change_throttles(&mut self.client).await,
            Deed::ChangeVoters if self.changes_voters => operator::change_voters(&mut self.client).await,
            Deed::ChangeVoters => {}
            _ => change_topics(&mut self.client).await,
        }
    }
}

/// Creates a topic, and returns when it exists.
pub(crate) async fn create(client: &mut Client, name: &str, partitions: i32, configs: &[(&str, &str)]) {
    loop {
        let config = |(name, value): &(&str, &str)| Config {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Config::default()
        };
        let topic = Topic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: -1,
            configs: configs.iter().map(config).collect(),
            ..Topic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 5_000, ..CreateTopicsRequest::default() };
        if let Ok(answer) = client.ask(5, &request).await {
            match code(answer.topics[0].error_code) {
                ErrorCode::None | ErrorCode::TopicAlreadyExists => return client.note(|| format!("{name} is there")),
                code => client.note(|| format!("{name} is not created: {code}")),
            }
        }
        client.back_off().await;
    }
}

/// Looks up the coordinator of a group (0) or a transactional id (1). The first lookup creates the internal topic.
pub(crate) async fn find_coordinator(client: &mut Client, key_type: i8) {
    let request = FindCoordinatorRequest { key: "any".into(), key_type, ..FindCoordinatorRequest::default() };
    while !client.ask(3, &request).await.is_ok_and(|answer| answer.error_code == 0) {
        client.back_off().await;
    }
}

/// Creates the topic if it is missing, and otherwise deletes it. The cluster's metadata must then agree with the
/// response.
async fn change_topics(client: &mut Client) {
    let Some(is_there) = exists(client, PASSING).await else { return };
    if !is_there {
        create(client, PASSING, 2, &[]).await;
    } else {
        let request = DeleteTopicsRequest {
            topic_names: vec![PASSING.into()],
            timeout_ms: 5_000,
            ..DeleteTopicsRequest::default()
        };
        let answer = client.ask(5, &request).await;
        let told = answer.map(|answer| code(answer.responses[0].error_code));
        if told != Ok(ErrorCode::None) {
            return;
        }
        client.note(|| format!("{PASSING} is gone"));
    }
    // After a fault, the next response may come from a broker whose metadata lags.
    let may_lag = |client: &Client| client.network.brokers().len() > 1 && client.history.lock().has_faults();
    if exists(client, PASSING).await == Some(is_there) && !may_lag(client) {
        violated(format!("P1: {PASSING} is there: {is_there}, though its change was acknowledged"));
    }
}

async fn exists(client: &mut Client, name: &str) -> Option<bool> {
    let answer = client.ask(8, &MetadataRequest { topics: None, ..MetadataRequest::default() }).await.ok()?;
    Some(answer.topics.iter().any(|topic| topic.name.as_deref() == Some(name)))
}

/// Moves a partition to three brokers that the seed chooses.
async fn reassign_any(client: &mut Client) {
    let topic = ["orders", "scrap", CONSUMER_OFFSETS, TRANSACTION_STATE][client.below(4) as usize];
    let place = (topic.to_owned(), if topic == "scrap" { 0 } else { client.below(2) as i32 });
    let mut brokers = client.network.brokers();
    let replicas = (0..3).map(|_| brokers.remove(client.below(brokers.len() as u64) as usize)).collect();
    if reassign(client, &place, replicas).await && client.below(3) == 0 {
        tasks::sleep(tasks::millis([0, 5, 500][client.below(3) as usize])).await;
        client.note(|| format!("cancels the reassignment of {place:?}"));
        if alter_reassignment(client, &place, None).await {
            client.history.lock().sometimes("a reassignment was cancelled");
        }
    }
}

/// Starts a reassignment. Returns false if that failed or is not known.
pub(crate) async fn reassign(client: &mut Client, place: &NamedPartition, replicas: Vec<NodeId>) -> bool {
    client.note(|| format!("reassigns {place:?} to {replicas:?}"));
    let is_started = alter_reassignment(client, place, Some(replicas)).await;
    if is_started {
        client.history.lock().sometimes("a partition was reassigned");
    }
    is_started
}

async fn alter_reassignment(client: &mut Client, place: &NamedPartition, replicas: Option<Vec<NodeId>>) -> bool {
    let partition = reassignment::Partition { partition_index: place.1, replicas, ..Default::default() };
    let topic =
        reassignment::Topic { name: place.0.as_str().into(), partitions: vec![partition], ..Default::default() };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    client
        .ask(0, &request)
        .await
        .is_ok_and(|it| it.responses.first().is_some_and(|it| it.partitions[0].error_code == 0))
}

pub(crate) async fn elect_preferred_leaders(client: &mut Client) {
    client.note(|| "elects the preferred leaders".to_owned());
    // The checks hold whether or not the election takes place.
    let _ = client.ask(2, &ElectLeadersRequest { topic_partitions: None, ..Default::default() }).await;
}

/// Deletes the first half of a partition's records.
async fn delete_records(client: &mut Client, place: &NamedPartition) {
    let Some(page) = reader::fetch(client, place, 0, false).await else { return };
    let before: Offset = page.high_watermark / 2;
    client.history.lock().deletes(place, before);
    let partition =
        delete_records_request::Partition { partition_index: place.1, offset: before, ..Default::default() };
    let topic = delete_records_request::Topic {
        name: place.0.as_str().into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 5_000, ..DeleteRecordsRequest::default() };
    let Ok(answer) = client.ask(2, &request).await else { return };
    let told = &answer.topics[0].partitions[0];
    client.note(|| format!("{place:?} begins at {} ({})", told.low_watermark, code(told.error_code)));
}
