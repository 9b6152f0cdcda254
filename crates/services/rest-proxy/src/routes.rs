//! All routes. The server and its OpenAPI description both use this table.

use std::pin::Pin;
use std::sync::LazyLock;

use axum::body::Body;
use axum::response::Response;

use crate::call::Call;
use crate::error::Result;
use crate::{consume, dispatch, events, metadata, produce, queues, v3};

pub(crate) type Pending = Pin<Box<dyn Future<Output = Result<Response>> + Send>>;

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Constant JSON, for every caller.
    Public(fn() -> &'static str),
    Plain(fn(Call) -> Pending),
    /// Its body has records, so it may be large.
    Records(fn(Call) -> Pending),
    /// It reads its body itself.
    Stream(fn(Call, Body) -> Pending),
    /// It is about an instance or a job that one proxy holds, so peers may forward it.
    Held(fn(Call) -> Pending),
}

pub(crate) struct Route {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    /// The name in `api.endpoints.*`. `FORMAT` stands for the format of the records.
    pub(crate) name: &'static str,
    pub(crate) handler: Handler,
    /// `?parameter:type ... Body -> status Body, ...`, with the types of `openapi.rs`.
    pub(crate) signature: &'static str,
    pub(crate) summary: &'static str,
}

impl Route {
    /// Whether a request's path fits this route. A segment in braces, such as `{topic}`, fits any segment that is not
    /// empty.
    pub(crate) fn matches(&self, path: &str) -> bool {
        let mut segments = path.split('/');
        let fits = |pattern: &str, given: &str| pattern == given || (pattern.starts_with('{') && !given.is_empty());
        self.path.split('/').all(|pattern| segments.next().is_some_and(|given| fits(pattern, given)))
            && segments.next().is_none()
    }
}

// Wraps a function in a `Handler`. A `Cluster` function takes a `v3::Cluster`, whose creation checks the cluster id in
// the path.
macro_rules! handler {
    (Public $function:path) => {
        Handler::Public($function)
    };
    (Stream $function:path) => {
        Handler::Stream(|call, body| Box::pin($function(call, body)))
    };
    (Cluster $function:path) => {
        Handler::Plain(|call| Box::pin(async { $function(v3::Cluster::of(call).await?).await }))
    };
    ($kind:ident $function:path) => {
        Handler::$kind(|call| Box::pin($function(call)))
    };
}

macro_rules! routes {
    ($($method:ident $path:literal $name:literal $kind:ident($function:path) $signature:literal $summary:literal;)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            name: $name,
            handler: handler!($kind $function),
            signature: $signature,
            summary: $summary,
        }),*]
    };
}

fn empty() -> &'static str {
    "{}"
}

fn description() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| crate::openapi::describe(ROUTES).to_string());
    &TEXT
}

/// The first match counts, so the frequent routes come first, and `-` comes before a parameter.
pub(crate) static ROUTES: &[Route] = routes! {
    POST "/topics/{topic}" "api.v2.produce-to-topic.FORMAT" Records(produce::v2::produce)
        "ProduceRequest -> 200 ProduceResponse" "Writes records.";
    POST "/topics/{topic}/partitions/{partition}" "api.v2.produce-to-partition.FORMAT" Records(produce::v2::produce)
        "ProduceRequest -> 200 ProduceResponse" "Writes records to one partition.";
    POST "/v3/clusters/{cluster_id}/topics/{topic}/records"
        "api.v3.produce.produce-to-topic" Stream(produce::stream::produce) "Record -> 200 RecordResult"
        "Writes records that follow each other in the body. Each gets one line with its result.";
    POST "/v3/clusters/{cluster_id}/topics/{topic}/records:batch"
        "api.v3.batch-produce.produce-to-topic" Records(produce::v3::batch) "RecordBatch -> 207 BatchResult"
        "Writes a few records with ids.";
    GET "/consumers/{group}/instances/{instance}/records" "api.v2.consumers.consume-FORMAT" Held(consume::records)
        "?timeout:long ?max_bytes:long ?cursor:cursor -> 200 [ConsumedRecord]"
        "Reads records. It confirms the previous response, or with a cursor only the response that had that cursor.";
    POST "/queues/{group}/receive" "api.v2.consumers.receive" Plain(queues::receive) "Receive -> 200 Jobs"
        "Locks and returns jobs of a share group.";
    POST "/queues/{group}/acknowledge" "api.v2.consumers.acknowledge" Held(queues::acknowledge)
        "Receipts -> 200 ReceiptResults" "Marks jobs as done.";
    POST "/queues/{group}/release" "api.v2.consumers.release" Held(queues::release) "Receipts -> 200 ReceiptResults"
        "Returns jobs for another attempt.";
    POST "/queues/{group}/reject" "api.v2.consumers.reject" Held(queues::reject) "Receipts -> 200 ReceiptResults"
        "Ends jobs without success.";
    POST "/queues/{group}/renew" "api.v2.consumers.renew" Held(queues::renew) "Receipts -> 200 ReceiptResults"
        "Restarts the locks of jobs.";
    GET "/topics/{topic}/events" "api.v2.consumers.events" Plain(events::follow)
        "?format:Format ?from:latest|earliest ?partition:int ?last_event_id:string -> 200 events"
        "Follows a topic as server-sent events, from Last-Event-ID if it is given.";
    POST "/consumers/{group}" "api.v2.consumers.create" Plain(consume::create) "NewInstance? -> 200 Instance"
        "Creates a consumer instance.";
    DELETE "/consumers/{group}/instances/{instance}" "api.v2.consumers.delete" Held(consume::delete)
        "?cursor:cursor -> 204" "Closes the instance. It confirms like a read, and commits if commits are automatic.";
    POST "/consumers/{group}/instances/{instance}/subscription" "api.v2.consumers.subscribe" Held(consume::subscribe)
        "?cursor:cursor Subscription -> 204" "Subscribes to topics or to a pattern.";
    GET "/consumers/{group}/instances/{instance}/subscription"
        "api.v2.consumers.get-subscription" Held(consume::subscription) "-> 200 Subscription"
        "Lists the subscribed topics.";
    DELETE "/consumers/{group}/instances/{instance}/subscription"
        "api.v2.consumers.unsubscribe" Held(consume::unsubscribe) "?cursor:cursor -> 204"
        "Ends the subscription or the assignment.";
    POST "/consumers/{group}/instances/{instance}/assignments" "api.v2.consumers.assign" Held(consume::assign)
        "?cursor:cursor Partitions -> 204" "Reads exactly these partitions.";
    GET "/consumers/{group}/instances/{instance}/assignments"
        "api.v2.consumers.get-assignments" Held(consume::assignment) "-> 200 Partitions"
        "Lists the assigned partitions.";
    POST "/consumers/{group}/instances/{instance}/offsets" "api.v2.consumers.commit-offsets" Held(consume::commit)
        "?cursor:cursor Offsets? -> 200 [any]"
        "Commits each offset plus one. Without offsets, it confirms like a read, and commits what is confirmed.";
    GET "/consumers/{group}/instances/{instance}/offsets"
        "api.v2.consumers.get-committed-offsets" Held(consume::committed) "Partitions -> 200 Offsets"
        "Returns committed offsets.";
    POST "/consumers/{group}/instances/{instance}/positions" "api.v2.consumers.seek-to-offset" Held(consume::seek)
        "Positions -> 204" "Seeks to offsets or times.";
    POST "/consumers/{group}/instances/{instance}/positions/beginning"
        "api.v2.consumers.seek-to-beginning" Held(consume::seek_to_beginning) "Partitions -> 204"
        "Seeks to the first records.";
    POST "/consumers/{group}/instances/{instance}/positions/end"
        "api.v2.consumers.seek-to-end" Held(consume::seek_to_end) "Partitions -> 204" "Seeks past the last records.";
    GET "/brokers" "api.v2.brokers.list" Plain(metadata::brokers) "-> 200 BrokerIds" "Lists the broker ids.";
    GET "/topics" "api.v2.topics.list" Plain(metadata::topics) "-> 200 [string]" "Lists the topic names.";
    GET "/topics/{topic}" "api.v2.topics.get" Plain(metadata::topic) "-> 200 TopicV2" "Describes a topic.";
    GET "/topics/{topic}/partitions" "api.v2.partitions.list" Plain(metadata::partitions) "-> 200 [PartitionV2]"
        "Lists the partitions.";
    GET "/topics/{topic}/partitions/{partition}" "api.v2.partitions.get" Plain(metadata::partition) "-> 200 PartitionV2"
        "Describes a partition.";
    GET "/topics/{topic}/partitions/{partition}/offsets"
        "api.v2.partitions.get-offsets" Plain(metadata::partition_offsets) "-> 200 OffsetRange"
        "Returns the first and the next offset.";
    GET "/" "root" Public(empty) "-> 200 {any}" "Shows that the proxy is running.";
    POST "/" "root" Public(empty) "-> 200 {any}" "Shows that the proxy is running.";
    GET "/openapi.json" "openapi" Public(description) "-> 200 {any}" "Returns this description.";
    GET "/metrics" "metrics" Plain(dispatch::metrics) "-> 200 text" "Returns metrics for Prometheus.";
    GET "/vltava/instances/{group}/{instance}" "peer" Held(consume::forward::internal) "-> 204" "Finds an instance.";
    POST "/vltava/instances/{group}/{instance}" "peer" Held(consume::forward::internal) "-> 204"
        "Waits until the outcome of a read is needed, or reports it.";
    GET "/v3/clusters" "api.v3.clusters.list" Cluster(v3::clusters) "-> 200 ClusterList" "Lists the one cluster.";
    GET "/v3/clusters/{cluster_id}" "api.v3.clusters.get" Cluster(v3::cluster) "-> 200 Cluster"
        "Describes the cluster.";
    GET "/v3/clusters/{cluster_id}/brokers" "api.v3.brokers.list" Cluster(v3::brokers) "-> 200 BrokerList"
        "Lists the brokers.";
    GET "/v3/clusters/{cluster_id}/brokers/-/configs"
        "api.v3.brokers-configs.list" Cluster(v3::configs::list_of_all_brokers) "-> 200 ConfigList"
        "Lists the keys of all brokers.";
    GET "/v3/clusters/{cluster_id}/brokers/{broker}" "api.v3.brokers.get" Cluster(v3::broker) "-> 200 Broker"
        "Describes a broker.";
    GET "/v3/clusters/{cluster_id}/brokers/{broker}/partition-replicas"
        "api.v3.replicas.search-by-broker" Cluster(v3::partitions::replicas_of_broker) "-> 200 ReplicaList"
        "Lists a broker's replicas.";
    GET "/v3/clusters/{cluster_id}/topics" "api.v3.topics.list" Cluster(v3::topics::list)
        "?includeAuthorizedOperations:bool -> 200 TopicList" "Lists the topics.";
    POST "/v3/clusters/{cluster_id}/topics" "api.v3.topics.create" Cluster(v3::topics::create)
        "NewTopic -> 201 Topic, 200 Topic" "Creates a topic, or validates the request.";
    GET "/v3/clusters/{cluster_id}/topics/-/configs"
        "api.v3.topic-configs.list" Cluster(v3::configs::list_of_all_topics) "-> 200 ConfigList"
        "Lists the keys of all topics.";
    POST "/v3/clusters/{cluster_id}/topics/-/configs:alter"
        "api.v3.topic-configs.alter-multi" Cluster(v3::configs::alter_topics) "TopicsChanges -> 204, 207 TopicFailures"
        "Changes keys of several topics.";
    GET "/v3/clusters/{cluster_id}/topics/-/partitions/-/reassignment"
        "api.v3.partition-reassignments.list" Cluster(v3::partitions::reassignments) "-> 200 ReassignmentList"
        "Lists all reassignments.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}" "api.v3.topics.get" Cluster(v3::topics::get)
        "?include_authorized_operations:bool -> 200 Topic" "Describes a topic.";
    PATCH "/v3/clusters/{cluster_id}/topics/{topic}" "api.v3.topics.partitions" Cluster(v3::topics::add_partitions)
        "PartitionCount -> 200 Topic" "Adds partitions.";
    DELETE "/v3/clusters/{cluster_id}/topics/{topic}" "api.v3.topics.delete" Cluster(v3::topics::delete) "-> 204"
        "Deletes a topic.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/configs" "api.v3.topic-configs.list" Cluster(v3::configs::list)
        "-> 200 ConfigList" "Lists the keys of a topic.";
    POST "/v3/clusters/{cluster_id}/topics/{topic}/configs:alter"
        "api.v3.topic-configs.alter" Cluster(v3::configs::alter) "Changes -> 204" "Changes keys of a topic.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/configs/{key}" "api.v3.topic-configs.get" Cluster(v3::configs::get)
        "-> 200 Config" "Describes a key of a topic.";
    PUT "/v3/clusters/{cluster_id}/topics/{topic}/configs/{key}" "api.v3.topic-configs.update" Cluster(v3::configs::set)
        "NewValue -> 204" "Sets a key of a topic.";
    DELETE "/v3/clusters/{cluster_id}/topics/{topic}/configs/{key}"
        "api.v3.topic-configs.delete" Cluster(v3::configs::reset) "-> 204" "Resets a key of a topic.";
    GET "/v3/clusters/{cluster_id}/brokers/{broker}/configs" "api.v3.broker-configs.list" Cluster(v3::configs::list)
        "-> 200 ConfigList" "Lists the keys of a broker.";
    POST "/v3/clusters/{cluster_id}/brokers/{broker}/configs:alter"
        "api.v3.broker-configs.alter" Cluster(v3::configs::alter) "Changes -> 204" "Changes keys of a broker.";
    GET "/v3/clusters/{cluster_id}/brokers/{broker}/configs/{key}" "api.v3.broker-configs.get" Cluster(v3::configs::get)
        "-> 200 Config" "Describes a key of a broker.";
    PUT "/v3/clusters/{cluster_id}/brokers/{broker}/configs/{key}"
        "api.v3.broker-configs.update" Cluster(v3::configs::set) "NewValue -> 204" "Sets a key of a broker.";
    DELETE "/v3/clusters/{cluster_id}/brokers/{broker}/configs/{key}"
        "api.v3.broker-configs.delete" Cluster(v3::configs::reset) "-> 204" "Resets a key of a broker.";
    GET "/v3/clusters/{cluster_id}/broker-configs" "api.v3.cluster-configs.list" Cluster(v3::configs::list)
        "-> 200 ConfigList" "Lists the keys of the cluster.";
    POST "/v3/clusters/{cluster_id}/broker-configs:alter" "api.v3.cluster-configs.alter" Cluster(v3::configs::alter)
        "Changes -> 204" "Changes keys of the cluster.";
    GET "/v3/clusters/{cluster_id}/broker-configs/{key}" "api.v3.cluster-configs.get" Cluster(v3::configs::get)
        "-> 200 Config" "Describes a key of the cluster.";
    PUT "/v3/clusters/{cluster_id}/broker-configs/{key}" "api.v3.cluster-configs.update" Cluster(v3::configs::set)
        "NewValue -> 204" "Sets a key of the cluster.";
    DELETE "/v3/clusters/{cluster_id}/broker-configs/{key}" "api.v3.cluster-configs.delete" Cluster(v3::configs::reset)
        "-> 204" "Resets a key of the cluster.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions" "api.v3.partitions.list" Cluster(v3::partitions::list)
        "-> 200 PartitionList" "Lists the partitions.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/-/reassignment"
        "api.v3.partition-reassignments.search-by-topic" Cluster(v3::partitions::reassignments)
        "-> 200 ReassignmentList" "Lists a topic's reassignments.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}"
        "api.v3.partitions.get" Cluster(v3::partitions::get) "-> 200 Partition" "Describes a partition.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/offset"
        "api.v3.partitions.list.offsets" Cluster(v3::partitions::offsets) "-> 200 PartitionOffsets"
        "Returns the first and the next offset.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/reassignment"
        "api.v3.partition-reassignments.get" Cluster(v3::partitions::reassignment) "-> 200 Reassignment"
        "Describes a reassignment.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/replicas"
        "api.v3.replicas.list" Cluster(v3::partitions::replicas) "-> 200 ReplicaList" "Lists the replicas.";
    GET "/v3/clusters/{cluster_id}/topics/{topic}/partitions/{partition}/replicas/{broker}"
        "api.v3.replicas.get" Cluster(v3::partitions::replica) "-> 200 Replica" "Describes a replica.";
    GET "/v3/clusters/{cluster_id}/acls" "api.v3.acls.list" Cluster(v3::acls::list) "?AclFilter -> 200 AclList"
        "Lists matching ACLs.";
    POST "/v3/clusters/{cluster_id}/acls" "api.v3.acls.create" Cluster(v3::acls::create) "NewAcl -> 201"
        "Creates an ACL.";
    DELETE "/v3/clusters/{cluster_id}/acls" "api.v3.acls.delete" Cluster(v3::acls::delete)
        "?AclFilter -> 200 DeletedAcls"
        "Deletes matching ACLs. Both types, the operation and the permission are required.";
    POST "/v3/clusters/{cluster_id}/acls:batch" "api.v3.acls.batch-create" Cluster(v3::acls::create_batch)
        "NewAcls -> 204" "Creates several ACLs.";
    GET "/v3/clusters/{cluster_id}/consumer-groups" "api.v3.consumer-groups.list" Cluster(v3::groups::list)
        "-> 200 GroupList" "Lists the consumer groups.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}" "api.v3.consumer-groups.get" Cluster(v3::groups::get)
        "-> 200 Group" "Describes a group.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/lag-summary"
        "api.v3.consumer-group-lag-summary.get" Cluster(v3::groups::lag_summary) "-> 200 LagSummary"
        "Returns the total and the largest lag.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/lags" "api.v3.consumer-lags.list" Cluster(v3::groups::lags)
        "-> 200 LagList" "Lists the lags.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/lags/{topic}/partitions/{partition}"
        "api.v3.consumer-lags.get" Cluster(v3::groups::lag) "-> 200 Lag" "Returns one lag.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/consumers"
        "api.v3.consumers.list" Cluster(v3::groups::consumers) "-> 200 ConsumerList" "Lists the members.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/consumers/{consumer}"
        "api.v3.consumers.get" Cluster(v3::groups::consumer) "-> 200 Consumer" "Describes a member.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/consumers/{consumer}/assignments"
        "api.v3.consumer-assignments.list" Cluster(v3::groups::assignments) "-> 200 AssignmentList"
        "Lists a member's partitions.";
    GET "/v3/clusters/{cluster_id}/consumer-groups/{group}/consumers/{consumer}/assignments/{topic}/partitions/{partition}"
        "api.v3.consumer-assignments.get" Cluster(v3::groups::assignment) "-> 200 Assignment" "Describes one of them.";
};
