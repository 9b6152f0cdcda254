//! The table of APIs: one row each, one file each. What has no row is not served and not advertised.
//!
//! A handler is `async fn handle(context: Context, request: XRequest) -> XResponse`. Each begins with authorization.
//!
//! The requests of one connection take effect in the order in which they were sent. The row says how:
//! - `local`: no later request of the connection starts before this one is complete.
//! - `forwarded`: the same, and a broker sends the request to the active controller.
//! - `pipelined`: later requests start while this one waits. So the handler takes effect before its first wait, or
//!   holds `Session::postpone` until it has.

mod answer_bytes;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod controller;
pub(crate) mod groups;
mod once;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod security;
mod serve;
pub(crate) mod share_groups;
pub(crate) mod share_records;
mod telemetry;
mod together;
pub(crate) mod topics;
pub(crate) mod transactions;
mod unless_stale;

use std::ops::RangeInclusive;

use net::Reply;
use wire::{Api, Reader};

use crate::request::Context;

/// One served API.
pub(crate) struct Row {
    pub(crate) api: Api,
    call: fn(Context, Reader) -> Reply,
}

impl Row {
    /// The versions that are told to clients. Produce is told from 0, as Kafka does (KAFKA-18659): librdkafka reads features
    /// from the range; versions below 3 are not served.
    pub(crate) fn advertised(&self) -> RangeInclusive<i16> {
        let served = self.api.stable_versions();
        if self.api == Api::Produce { 0..=*served.end() } else { served }
    }

    /// Is it served on listeners for controllers, or on those for clients?
    pub(crate) fn is_served_on(&self, for_controllers: bool) -> bool {
        if for_controllers { self.api.on_controller() } else { self.api.on_broker() }
    }

    /// Starts the handler.
    pub(crate) fn call(&self, context: Context, body: Reader) -> Reply {
        (self.call)(context, body)
    }
}

/// Declares the rows: the API and its handler.
macro_rules! rows {
    ($($api:ident => $route:ident($($handler:path),+)),* $(,)?) => {
        /// Every served API, by its number.
        pub(crate) static ROWS: &[Row] = &[$(Row {
            api: Api::$api,
            call: |context, body| serve::$route(context, body, $($handler),+),
        }),*];
    };
}

rows! {
    Produce => pipelined(records::produce::handle),
    Fetch => pipelined(records::fetch::handle),
    ListOffsets => local(records::list_offsets::handle),
    Metadata => local(unless_stale::metadata),
    OffsetCommit => pipelined(groups::offset_commit::handle),
    OffsetFetch => local(groups::offset_fetch::handle),
    FindCoordinator => local(unless_stale::find_coordinator),
    JoinGroup => pipelined(groups::join_group::handle),
    Heartbeat => pipelined(groups::heartbeat::handle),
    LeaveGroup => local(groups::leave_group::handle),
    SyncGroup => pipelined(groups::sync_group::handle),
    DescribeGroups => local(groups::describe_groups::handle),
    ListGroups => local(groups::list_groups::handle),
    SaslHandshake => local(security::sasl_handshake::handle),
    ApiVersions => local(cluster::api_versions::handle),
    CreateTopics => forwarded(topics::create_topics::handle),
    DeleteTopics => forwarded(topics::delete_topics::handle),
    DeleteRecords => local(records::delete_records::handle),
    InitProducerId => local(transactions::init_producer_id::handle),
    OffsetForLeaderEpoch => local(records::offset_for_leader_epoch::handle),
    AddPartitionsToTxn => local(transactions::add_partitions_to_txn::handle),
    AddOffsetsToTxn => local(transactions::add_offsets_to_txn::handle),
    EndTxn => local(transactions::end_txn::handle),
    WriteTxnMarkers => pipelined(transactions::write_txn_markers::handle),
    TxnOffsetCommit => local(transactions::txn_offset_commit::handle),
    DescribeAcls => local(security::describe_acls::handle),
    CreateAcls => forwarded_if(security::create_acls::is_admitted, security::create_acls::handle),
    DeleteAcls => forwarded(security::delete_acls::handle),
    DescribeConfigs => local(configs::describe_configs::handle),
    AlterConfigs => local(configs::alter_configs::handle),
    AlterReplicaLogDirs => local(cluster::alter_replica_log_dirs::handle),
    DescribeLogDirs => local(cluster::describe_log_dirs::handle),
    SaslAuthenticate => local(security::sasl_authenticate::handle),
    CreatePartitions => forwarded(topics::create_partitions::handle),
    CreateDelegationToken => forwarded_if(security::create_delegation_token::is_admitted, security::create_delegation_token::handle),
    RenewDelegationToken => forwarded_if(security::may_ask_for_tokens, security::renew_delegation_token::handle),
    ExpireDelegationToken => forwarded_if(security::may_ask_for_tokens, security::expire_delegation_token::handle),
    DescribeDelegationToken => local(security::describe_delegation_token::handle),
    DeleteGroups => local(groups::delete_groups::handle),
    ElectLeaders => forwarded(cluster::elect_leaders::handle),
    IncrementalAlterConfigs => local(configs::incremental_alter_configs::handle),
    AlterPartitionReassignments => forwarded(cluster::alter_partition_reassignments::handle),
    ListPartitionReassignments => forwarded(cluster::list_partition_reassignments::handle),
    OffsetDelete => local(groups::offset_delete::handle),
    DescribeClientQuotas => local(security::describe_client_quotas::handle),
    AlterClientQuotas => forwarded(security::alter_client_quotas::handle),
    DescribeUserScramCredentials => local(security::describe_user_scram_credentials::handle),
    AlterUserScramCredentials => forwarded(security::alter_user_scram_credentials::handle),
    Vote => local(quorum::elections::vote),
    BeginQuorumEpoch => local(quorum::elections::begin_epoch),
    EndQuorumEpoch => local(quorum::elections::end_epoch),
    DescribeQuorum => forwarded(quorum::describe_quorum::handle),
    AlterPartition => local(controller::alter_partition::handle),
    UpdateFeatures => forwarded(cluster::update_features::handle),
    Envelope => local(controller::envelope::handle),
    FetchSnapshot => local(quorum::fetch::snapshot),
    DescribeCluster => local(cluster::describe_cluster::handle),
    DescribeProducers => local(records::describe_producers::handle),
    BrokerRegistration => local(controller::broker_registration::handle),
    BrokerHeartbeat => local(controller::broker_heartbeat::handle),
    UnregisterBroker => forwarded(cluster::unregister_broker::handle),
    DescribeTransactions => local(transactions::describe_transactions::handle),
    ListTransactions => local(transactions::list_transactions::handle),
    AllocateProducerIds => local(controller::allocate_producer_ids::handle),
    ControllerRegistration => local(controller::controller_registration::handle),
    GetTelemetrySubscriptions => local(telemetry::get_subscriptions),
    PushTelemetry => local(telemetry::push),
    AssignReplicasToDirs => local(controller::assign_replicas_to_dirs::handle),
    ListConfigResources => local(configs::list_config_resources::handle),
    ConsumerGroupHeartbeat => pipelined(groups::consumer_group_heartbeat::handle),
    ConsumerGroupDescribe => local(groups::consumer_group_describe::handle),
    DescribeTopicPartitions => local(topics::describe_topic_partitions::handle),
    ShareGroupHeartbeat => local(share_groups::heartbeat::handle),
    ShareGroupDescribe => local(share_groups::describe::handle),
    ShareFetch => pipelined(share_records::share_fetch::handle),
    ShareAcknowledge => pipelined(share_records::share_acknowledge::handle),
    AddRaftVoter => forwarded(quorum::voters::add),
    RemoveRaftVoter => forwarded(quorum::voters::remove),
    UpdateRaftVoter => local(quorum::voters::update),
    InitializeShareGroupState => local(share_groups::state::initialize),
    ReadShareGroupState => local(share_groups::state::read),
    WriteShareGroupState => local(share_groups::state::write),
    DeleteShareGroupState => local(share_groups::state::delete),
    ReadShareGroupStateSummary => local(share_groups::state::read_summary),
    StreamsGroupHeartbeat => local(groups::streams_group_heartbeat::handle),
    StreamsGroupDescribe => local(groups::streams_group_describe::handle),
    DescribeShareGroupOffsets => local(share_groups::describe_offsets::handle),
    AlterShareGroupOffsets => local(share_groups::alter_offsets::handle),
    DeleteShareGroupOffsets => local(share_groups::delete_offsets::handle),
    StreamsGroupTopologyDescriptionUpdate => local(groups::streams_topology_update::handle),
    UnregisterController => forwarded(cluster::unregister_controller::handle),
    DescribeActivity => local(cluster::describe_activity::handle),
}

/// The row of an API, if it is served.
pub(crate) fn row(api: Api) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.api == api)
}
