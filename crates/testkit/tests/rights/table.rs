//! The table: the permissions that each supported API needs, and Apache Kafka's response if one is missing.
//!
//! A line has the permission, any alternatives after a `|`, and the result without it. `Refused(2, …)` is a response
//! with this code in two fields, those of the two partitions that most requests name. Permissions are listed in the
//! order in which the broker checks them. The requests are in `requests`, and the checks of each row in `checks`.

use security::Operation::{self, *};
use security::ResourceType::{self, *};
use types::ErrorCode::{
    self, ClusterAuthorizationFailed, DelegationTokenAuthorizationFailed, GroupAuthorizationFailed,
    TopicAuthorizationFailed, TransactionalIdAuthorizationFailed,
};
use wire::Api;

use super::question::Question;
use super::requests::{access, cluster, configs, groups, records, share_groups, share_records, topics, transactions};
use super::things::Things;

/// A request, and the permissions that it needs.
pub struct Row {
    pub api: Api,
    pub name: &'static str,
    pub request: fn(&Things) -> Question,
    pub needs: &'static [Need],
}

/// A permission: an operation on a type of resource.
pub type Right = (Operation, ResourceType);

/// A required permission, and the result if it is missing.
pub struct Need {
    pub right: Right,
    /// Alternative permissions.
    pub or: &'static [Right],
    pub denied: Denied,
}

/// The result without a permission.
#[derive(Clone, Copy)]
pub enum Denied {
    /// This code in this many fields.
    Refused(usize, ErrorCode),
    /// The same, but UNKNOWN_TOPIC_ID for an id that does not exist. Topic ids are not secret, but their names are.
    RefusedById(usize, ErrorCode),
    /// A response that has no error and omits the resource.
    LeftOut,
}

use Denied::{LeftOut, Refused, RefusedById};

/// Declares the rows.
macro_rules! rows {
    ($($api:ident ($family:ident::$request:ident) {
        $($operation:ident $on:ident $(| $or:ident $other:ident)* => $denied:expr,)*
    })*) => {
        /// Every request and its permissions.
        pub const ROWS: &[Row] = &[$(Row {
            api: Api::$api,
            name: concat!(stringify!($family), "::", stringify!($request)),
            request: $family::$request,
            needs: &[$(Need { right: ($operation, $on), or: &[$(($or, $other)),*], denied: $denied }),*],
        }),*];
    };
}

rows! {
    Produce (records::produce) {
        Write Topic => Refused(2, TopicAuthorizationFailed),
    }
    Produce (records::produce_by_id) {
        Write Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    Produce (records::produce_with_wrong_acks) {
        Write Topic => Refused(2, TopicAuthorizationFailed),
    }
    Produce (records::produce_in_transaction) {
        Write TransactionalId => Refused(2, TransactionalIdAuthorizationFailed),
        Write Topic => Refused(2, TopicAuthorizationFailed),
    }
    Fetch (records::fetch) {
        Read Topic => Refused(2, TopicAuthorizationFailed),
    }
    Fetch (records::fetch_by_id) {
        Read Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    Fetch (records::fetch_as_replica) {
        ClusterAction Cluster => Refused(2, TopicAuthorizationFailed),
    }
    Fetch (records::fetch_as_replica_by_id) {
        ClusterAction Cluster => Refused(2, TopicAuthorizationFailed),
    }
    ShareFetch (share_records::fetch) {
        Read Group => Refused(1, GroupAuthorizationFailed),
        Read Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    ShareAcknowledge (share_records::acknowledge) {
        Read Group => Refused(1, GroupAuthorizationFailed),
        Read Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    ListOffsets (records::list_offsets) {
        Describe Topic => Refused(2, TopicAuthorizationFailed),
    }
    ListOffsets (records::list_offsets_twice) {
        Describe Topic => Refused(2, TopicAuthorizationFailed),
    }
    OffsetForLeaderEpoch (records::offset_for_leader_epoch) {
        Describe Topic | ClusterAction Cluster => Refused(2, TopicAuthorizationFailed),
    }
    DeleteRecords (records::delete_records) {
        Delete Topic => Refused(2, TopicAuthorizationFailed),
    }
    DescribeProducers (records::describe_producers) {
        Read Topic => Refused(2, TopicAuthorizationFailed),
    }

    Metadata (topics::metadata) {
        Describe Topic => Refused(1, TopicAuthorizationFailed),
    }
    Metadata (topics::metadata_by_id) {
        Describe Topic => RefusedById(1, TopicAuthorizationFailed),
    }
    Metadata (topics::metadata_of_all) {
        Describe Topic => LeftOut,
    }
    DescribeTopicPartitions (topics::describe_partitions) {
        Describe Topic => Refused(1, TopicAuthorizationFailed),
    }
    DescribeTopicPartitions (topics::describe_partitions_of_all) {
        Describe Topic => LeftOut,
    }
    CreateTopics (topics::create) {
        Create Topic | Create Cluster => Refused(1, TopicAuthorizationFailed),
    }
    CreatePartitions (topics::create_partitions) {
        Alter Topic => Refused(1, TopicAuthorizationFailed),
    }
    DeleteTopics (topics::delete) {
        Delete Topic | Delete Cluster => Refused(1, TopicAuthorizationFailed),
    }
    DeleteTopics (topics::delete_by_id) {
        Delete Topic | Delete Cluster => RefusedById(1, TopicAuthorizationFailed),
    }

    FindCoordinator (groups::find_coordinator) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
    }
    JoinGroup (groups::join) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    SyncGroup (groups::sync) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    Heartbeat (groups::heartbeat) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    LeaveGroup (groups::leave) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    ConsumerGroupHeartbeat (groups::consumer_heartbeat) {
        Read Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => Refused(1, TopicAuthorizationFailed),
    }
    OffsetCommit (groups::commit_offsets) {
        Read Group => Refused(2, GroupAuthorizationFailed),
        Read Topic => Refused(2, TopicAuthorizationFailed),
    }
    OffsetCommit (groups::commit_offsets_by_id) {
        Read Group => Refused(2, GroupAuthorizationFailed),
        Read Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    OffsetFetch (groups::fetch_offsets) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => Refused(2, TopicAuthorizationFailed),
    }
    OffsetFetch (groups::fetch_offsets_by_id) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => RefusedById(2, TopicAuthorizationFailed),
    }
    OffsetFetch (groups::fetch_all_offsets) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => LeftOut,
    }
    OffsetDelete (groups::delete_offsets) {
        Delete Group => Refused(1, GroupAuthorizationFailed),
        Read Topic => Refused(2, TopicAuthorizationFailed),
    }
    DescribeGroups (groups::describe) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
    }
    ConsumerGroupDescribe (groups::consumer_describe) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
    }
    StreamsGroupHeartbeat (groups::streams_heartbeat) {
        Read Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => Refused(1, TopicAuthorizationFailed),
    }
    StreamsGroupDescribe (groups::streams_describe) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
    }
    ListGroups (groups::list) {
        Describe Group | Describe Cluster => LeftOut,
    }
    DeleteGroups (groups::delete) {
        Delete Group => Refused(1, GroupAuthorizationFailed),
    }

    ShareGroupHeartbeat (share_groups::heartbeat) {
        Read Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => Refused(1, TopicAuthorizationFailed),
    }
    ShareGroupDescribe (share_groups::describe) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
    }
    DescribeShareGroupOffsets (share_groups::describe_offsets) {
        Describe Group => Refused(1, GroupAuthorizationFailed),
        Describe Topic => Refused(2, TopicAuthorizationFailed),
    }
    AlterShareGroupOffsets (share_groups::alter_offsets) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    DeleteShareGroupOffsets (share_groups::delete_offsets) {
        Delete Group => Refused(1, GroupAuthorizationFailed),
    }
    InitializeShareGroupState (share_groups::initialize_state) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    ReadShareGroupState (share_groups::read_state) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    WriteShareGroupState (share_groups::write_state) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    DeleteShareGroupState (share_groups::delete_state) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    ReadShareGroupStateSummary (share_groups::read_summary) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    FindCoordinator (share_groups::find_coordinator) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }

    FindCoordinator (transactions::find_coordinator) {
        Describe TransactionalId => Refused(1, TransactionalIdAuthorizationFailed),
    }
    InitProducerId (transactions::init_producer_id) {
        Write TransactionalId => Refused(1, TransactionalIdAuthorizationFailed),
    }
    InitProducerId (transactions::init_idempotent_producer) {
        IdempotentWrite Cluster | Write Topic => Refused(1, ClusterAuthorizationFailed),
    }
    AddPartitionsToTxn (transactions::add_partitions) {
        Write TransactionalId => Refused(2, TransactionalIdAuthorizationFailed),
        Write Topic => Refused(2, TopicAuthorizationFailed),
    }
    AddPartitionsToTxn (transactions::verify_partitions) {
        ClusterAction Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AddOffsetsToTxn (transactions::add_offsets) {
        Write TransactionalId => Refused(1, TransactionalIdAuthorizationFailed),
        Read Group => Refused(1, GroupAuthorizationFailed),
    }
    TxnOffsetCommit (transactions::commit_offsets) {
        Write TransactionalId => Refused(2, TransactionalIdAuthorizationFailed),
        Read Group => Refused(2, GroupAuthorizationFailed),
        Read Topic => Refused(2, TopicAuthorizationFailed),
    }
    EndTxn (transactions::end) {
        Write TransactionalId => Refused(1, TransactionalIdAuthorizationFailed),
    }
    WriteTxnMarkers (transactions::write_markers) {
        ClusterAction Cluster | Alter Cluster => Refused(2, ClusterAuthorizationFailed),
    }
    DescribeTransactions (transactions::describe) {
        Describe TransactionalId => Refused(1, TransactionalIdAuthorizationFailed),
        Describe Topic => LeftOut,
    }
    ListTransactions (transactions::list) {
        Describe TransactionalId => LeftOut,
    }

    DescribeConfigs (configs::describe_of_topic) {
        DescribeConfigs Topic => Refused(1, TopicAuthorizationFailed),
    }
    DescribeConfigs (configs::describe_of_group) {
        DescribeConfigs Group => Refused(1, GroupAuthorizationFailed),
    }
    DescribeConfigs (configs::describe_of_broker) {
        DescribeConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    DescribeConfigs (configs::describe_of_loggers) {
        DescribeConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AlterConfigs (configs::alter_of_topic) {
        AlterConfigs Topic => Refused(1, TopicAuthorizationFailed),
    }
    AlterConfigs (configs::alter_of_group) {
        AlterConfigs Group => Refused(1, GroupAuthorizationFailed),
    }
    AlterConfigs (configs::alter_of_broker) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AlterConfigs (configs::alter_of_client_metrics) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    IncrementalAlterConfigs (configs::incrementally_alter_of_topic) {
        AlterConfigs Topic => Refused(1, TopicAuthorizationFailed),
    }
    IncrementalAlterConfigs (configs::incrementally_alter_of_group) {
        AlterConfigs Group => Refused(1, GroupAuthorizationFailed),
    }
    IncrementalAlterConfigs (configs::incrementally_alter_of_broker) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    IncrementalAlterConfigs (configs::incrementally_alter_of_client_metrics) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    IncrementalAlterConfigs (configs::incrementally_alter_of_loggers) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    ListConfigResources (configs::list) {
        DescribeConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }

    DescribeLogDirs (cluster::describe_log_dirs) {
        Describe Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AlterReplicaLogDirs (cluster::alter_replica_log_dirs) {
        Alter Cluster => Refused(2, ClusterAuthorizationFailed),
    }
    ElectLeaders (cluster::elect_leaders) {
        Alter Cluster => Refused(3, ClusterAuthorizationFailed),
    }
    AlterPartitionReassignments (cluster::reassign) {
        Alter Cluster => Refused(3, ClusterAuthorizationFailed),
    }
    ListPartitionReassignments (cluster::list_reassignments) {
        Describe Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    DescribeQuorum (cluster::describe_quorum) {
        Describe Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    UpdateFeatures (cluster::update_features) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AddRaftVoter (cluster::add_voter) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    RemoveRaftVoter (cluster::remove_voter) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    UnregisterBroker (cluster::unregister_broker) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    UnregisterController (cluster::unregister_controller) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    StreamsGroupTopologyDescriptionUpdate (groups::streams_topology_update) {
        Read Group => Refused(1, GroupAuthorizationFailed),
    }

    DescribeAcls (access::describe_acls) {
        Describe Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    CreateAcls (access::create_acls) {
        Alter Cluster => Refused(2, ClusterAuthorizationFailed),
    }
    DeleteAcls (access::delete_acls) {
        Alter Cluster => Refused(2, ClusterAuthorizationFailed),
    }
    DescribeClientQuotas (access::describe_quotas) {
        DescribeConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AlterClientQuotas (access::alter_quotas) {
        AlterConfigs Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    DescribeUserScramCredentials (access::describe_credentials) {
        Describe Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    AlterUserScramCredentials (access::alter_credentials) {
        Alter Cluster => Refused(1, ClusterAuthorizationFailed),
    }
    CreateDelegationToken (access::create_token) {
        CreateTokens User => Refused(1, DelegationTokenAuthorizationFailed),
    }
    DescribeDelegationToken (access::describe_tokens) {
        Describe DelegationToken | DescribeTokens User => LeftOut,
    }
}

/// The supported APIs that need no permission, each with the reason.
pub const WITHOUT_RIGHTS: &[(Api, &str)] = &[
    (Api::ApiVersions, "comes before it is known who asks"),
    (Api::SaslHandshake, "comes before it is known who asks"),
    (Api::SaslAuthenticate, "comes before it is known who asks"),
    (Api::DescribeCluster, "everybody must find the brokers; what may be done to the cluster has a test of its own"),
    (
        Api::RenewDelegationToken,
        "for a token's owner and its renewers, whatever the rules say (`delegation_tokens.rs`)",
    ),
    (
        Api::ExpireDelegationToken,
        "for a token's owner and its renewers, whatever the rules say (`delegation_tokens.rs`)",
    ),
];

/// The operations that imply a permission. In Kafka, a user who may use or change a resource may also describe it.
pub fn implying((operation, on): Right) -> &'static [Operation] {
    match (operation, on) {
        (Describe, Topic) => &[Read, Write, Delete, Alter],
        (Describe, Group) => &[Read, Delete],
        (Describe, TransactionalId) => &[Write],
        (Describe, Cluster) => &[Alter],
        (DescribeConfigs, Topic | Group | Cluster) => &[AlterConfigs],
        _ => &[],
    }
}
