//! The simulated admin client and the link to the group coordinator, with the methods that the runtime uses.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_client::{
    AdminConfig, AdminError, ClientConfig, CommittedOffset, ConfigChange, ConfigError, ConfigResource, ConsumerError,
    ConsumerRecord, CoordinatorError, ErrorCode, Execution, FetchedBatch, IsolationLevel, NewTopic, OffsetSpec,
    TopicPartition, Uuid,
};
use wire::offset_commit_response::{Partition, Topic};
use wire::{OffsetCommitRequest, OffsetCommitResponse, Request, StreamsGroupDescribeRequest};

use super::cluster::Cluster;
use super::process::{Lane, Process};

type Each<K, V> = BTreeMap<K, Result<V, AdminError>>;

pub struct TopicDescription {
    pub id: Uuid,
    pub partitions: Vec<()>,
}

pub struct ListedOffset {
    pub offset: Option<i64>,
}

/// The maximum number of offsets in a response of `fetch_records`.
const MAX_FETCH: i64 = 200;

pub struct FetchedRecords(Vec<FetchedBatch>, std::vec::IntoIter<ConsumerRecord>);

impl FetchedRecords {
    pub fn batches(&self) -> Vec<FetchedBatch> {
        self.0.clone()
    }
}

impl Iterator for FetchedRecords {
    type Item = Result<ConsumerRecord, ConsumerError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.1.next().map(Ok)
    }
}

#[derive(Clone)]
pub struct Admin(pub Arc<Process>);

impl Admin {
    pub fn new(config: AdminConfig) -> Result<Admin, ConfigError> {
        Ok(Admin(Process::of(&config.client)))
    }

    pub async fn describe_topics(&self, names: Vec<String>) -> Each<String, TopicDescription> {
        let describe = |cluster: &Cluster, name: &str| TopicDescription {
            id: Uuid::from_random([1; 16]),
            partitions: vec![(); cluster.partition_count(name)],
        };
        self.0
            .retry(|cluster| Some(names.iter().map(|name| (name.clone(), Ok(describe(cluster, name)))).collect()))
            .await
    }

    pub async fn list_offsets(
        &self,
        requests: impl IntoIterator<Item = (TopicPartition, OffsetSpec)>,
        isolation: IsolationLevel,
    ) -> Each<TopicPartition, ListedOffset> {
        let requests = Vec::from_iter(requests);
        let list = |cluster: &Cluster, (partition, spec): &(TopicPartition, OffsetSpec)| {
            let log = &cluster.logs[partition];
            let offset = if matches!(spec, OffsetSpec::Earliest) { log.start } else { log.end(isolation) };
            (partition.clone(), Ok(ListedOffset { offset: Some(offset) }))
        };
        self.0.retry(|cluster| Some(requests.iter().map(|request| list(cluster, request)).collect())).await
    }

    pub async fn fetch_records(
        &self,
        offsets: &[(TopicPartition, i64)],
        _: usize,
        isolation: IsolationLevel,
    ) -> Each<TopicPartition, FetchedRecords> {
        let fetch = |cluster: &Cluster, (partition, from): &(TopicPartition, i64)| {
            let (records, to) = cluster.read(partition, *from, MAX_FETCH, isolation);
            (partition.clone(), Ok(FetchedRecords(cluster.logs[partition].batches(*from..to), records.into_iter())))
        };
        self.0.retry(|cluster| Some(offsets.iter().map(|request| fetch(cluster, request)).collect())).await
    }

    pub async fn delete_records(&self, before: BTreeMap<TopicPartition, i64>) -> Each<TopicPartition, ()> {
        let delete = |cluster: &mut Cluster| {
            self.0.world.dice.note("a repartition topic was purged");
            for (partition, log) in &mut cluster.logs {
                log.start = log.start.max(before.get(partition).copied().unwrap_or(0));
            }
            Some(())
        };
        self.0.retry(delete).await;
        before.into_keys().map(|partition| (partition, Ok(()))).collect()
    }

    pub async fn create_topics(&self, _: Vec<NewTopic>, _: Execution) -> Each<String, ()> {
        unreachable!("only the leader of a classic group creates topics")
    }

    pub async fn alter_configs(&self, _: [(ConfigResource, Vec<ConfigChange>); 1], _: Execution) -> Each<(), ()> {
        unreachable!("the simulated coordinator has its own number of standbys")
    }
}

#[derive(Clone)]
pub struct CoordinatorLink(Arc<Process>);

impl CoordinatorLink {
    pub fn new(config: ClientConfig, _: String) -> Result<CoordinatorLink, ConfigError> {
        Ok(CoordinatorLink(Process::of(&config)))
    }

    #[allow(clippy::extra_unused_type_parameters, reason = "the client's method has it")]
    pub async fn version<R: Request>(&self, at_most: i16) -> Result<i16, CoordinatorError> {
        Ok(at_most)
    }

    pub fn forget(&self) {}

    pub fn classic_member(&self, _: &str, _: Duration, _: Duration) -> vltava_client::ClassicMember {
        unreachable!("the group is a streams group")
    }

    pub async fn send<R: Request>(&self, request: &R, _: i16, _: Duration) -> Result<R::Response, CoordinatorError> {
        let respond = |cluster: &mut Cluster| *respond(cluster, request).downcast::<R::Response>().unwrap();
        let group = String::new();
        let code = ErrorCode::CoordinatorNotAvailable;
        self.0.request(Lane::Group, respond).await.ok_or(CoordinatorError::NotFound { group, code, message: None })
    }
}

fn respond(cluster: &mut Cluster, request: &dyn Any) -> Box<dyn Any> {
    if let Some(request) = request.downcast_ref() {
        Box::new(commit(cluster, request))
    } else if request.is::<StreamsGroupDescribeRequest>() {
        Box::new(cluster.coordinator.describe())
    } else {
        Box::new(cluster.coordinator.heartbeat(request.downcast_ref().expect("the group is a streams group")))
    }
}

fn commit(cluster: &mut Cluster, request: &OffsetCommitRequest) -> OffsetCommitResponse {
    let checked = cluster.coordinator.check_commit(&request.member_id, request.generation_id_or_member_epoch);
    for topic in request.topics.iter().filter(|_| checked.is_ok()) {
        for partition in &topic.partitions {
            let metadata = partition.committed_metadata.as_deref().unwrap_or_default().to_owned();
            let committed = CommittedOffset { metadata, ..CommittedOffset::new(partition.committed_offset) };
            cluster.offsets.insert(TopicPartition::new(&*topic.name, partition.partition_index), committed);
        }
    }
    let partitions = vec![Partition { error_code: checked.err().map_or(0, ErrorCode::code), ..Default::default() }];
    OffsetCommitResponse { topics: vec![Topic { partitions, ..Default::default() }], ..Default::default() }
}
