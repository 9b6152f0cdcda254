//! The table of APIs. Each API has one row and one file. An API without a row is neither supported nor advertised. The
//! rows of Produce, Fetch, offset commits and the other APIs of a steady load are in `request-path/api/mod.rs`.
//!
//! A handler is `async fn handle(context: Context, request: XRequest) -> XResponse`. Each begins with authorization.
//!
//! The requests of one connection take effect in the order in which they were sent. The row says how:
//! - `local`: no later request of the connection starts before this one is complete.
//! - `forwarded`: the same, and a broker sends the request to the active controller.
//! - `forwarded_if`: like `forwarded`, but only if a check passes. Otherwise the local handler gets the request.
//! - `local_or_removed`: like `local`, with a second handler for the version that Kafka 4 has removed.
//! - `pipelined`: later requests start while this one waits. So the handler takes effect before its first wait, or
//!   holds `Session::postpone` until it has.
//!
//! A row that is `recorded` adds its changes to the history (`changes/`).

mod answer_bytes;
mod changes;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod controller;
pub(crate) mod groups;
mod once;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod security;
pub(crate) mod share_groups;
mod telemetry;
mod together;
pub(crate) mod topics;
pub(crate) mod transactions;
mod unless_stale;

use std::sync::{Arc, LazyLock};

use broker_state::authentication::ListenerSecurity;
use broker_state::node::Node;
use request_path::api::serve::Row;
use request_path::request::{Context, Outcome};
use request_path::router::Router;
use wire::{Api, Message};

use self::answer_bytes::answer_bytes;

/// Declares the rows: the API and its handler. `answer_bytes` estimates the memory of a row's responses.
macro_rules! rows {
    ($($api:ident => $route:ident($($handler:path),+) $(+ $recorded:ident)?),* $(,)?) => {
        static ROWS: &[Row] =
            &[$(rows!(@$route [$($recorded)?] Api::$api, $($handler),+).with_response_bytes(answer_bytes)),*];
    };
    (@forwarded $recorded:tt $api:expr, $handler:path) => {
        rows!(@forwarded_if $recorded $api, |_, _| true, $handler)
    };
    (@forwarded_if $recorded:tt $api:expr, $is_admitted:expr, $handler:path) => {
        rows!(@local $recorded $api, |context, request| forward(context, request, $is_admitted, $handler))
    };
    (@local_or_removed [] $api:expr, $handler:path, $of_removed:path) => {
        Row::local($api, |request| {
            if request.is_removed_version() { request.start($of_removed) } else { request.start($handler) }
        })
    };
    (@$route:ident [recorded] $api:expr, $handler:expr) => {
        rows!(@$route [] $api, |context, request| changes::record(context, request, $handler))
    };
    (@$route:ident [] $api:expr, $handler:expr) => {
        Row::$route($api, |request| request.start($handler))
    };
}

rows! {
    // Only controllers use this row.
    Fetch => pipelined(quorum::fetch::handle),
    ListOffsets => local_or_removed(records::list_offsets::handle, records::list_offsets_v0::handle),
    Metadata => local(unless_stale::metadata),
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
    CreateTopics => forwarded(topics::create_topics::handle) + recorded,
    DeleteTopics => forwarded(topics::delete_topics::handle) + recorded,
    DeleteRecords => local(records::delete_records::handle) + recorded,
    InitProducerId => local(transactions::init_producer_id::handle) + recorded,
    OffsetForLeaderEpoch => local(records::offset_for_leader_epoch::handle),
    AddOffsetsToTxn => local(transactions::add_offsets_to_txn::handle),
    DescribeAcls => local(security::describe_acls::handle),
    CreateAcls => forwarded_if(security::create_acls::is_admitted, security::create_acls::handle) + recorded,
    DeleteAcls => forwarded(security::delete_acls::handle) + recorded,
    DescribeConfigs => local(configs::describe_configs::handle),
    AlterConfigs => local(configs::alter_configs::handle) + recorded,
    AlterReplicaLogDirs => local(cluster::alter_replica_log_dirs::handle) + recorded,
    DescribeLogDirs => local(cluster::describe_log_dirs::handle),
    SaslAuthenticate => local(security::sasl_authenticate::handle),
    CreatePartitions => forwarded(topics::create_partitions::handle) + recorded,
    CreateDelegationToken => forwarded_if(security::create_delegation_token::is_admitted, security::create_delegation_token::handle) + recorded,
    RenewDelegationToken => forwarded_if(security::may_ask_for_tokens, security::renew_delegation_token::handle) + recorded,
    ExpireDelegationToken => forwarded_if(security::may_ask_for_tokens, security::expire_delegation_token::handle) + recorded,
    DescribeDelegationToken => local(security::describe_delegation_token::handle),
    DeleteGroups => local(groups::delete_groups::handle) + recorded,
    ElectLeaders => forwarded(cluster::elect_leaders::handle) + recorded,
    IncrementalAlterConfigs => local(configs::incremental_alter_configs::handle) + recorded,
    AlterPartitionReassignments => forwarded(cluster::alter_partition_reassignments::handle) + recorded,
    ListPartitionReassignments => forwarded(cluster::list_partition_reassignments::handle),
    OffsetDelete => local(groups::offset_delete::handle) + recorded,
    DescribeClientQuotas => local(security::describe_client_quotas::handle),
    AlterClientQuotas => forwarded(security::alter_client_quotas::handle) + recorded,
    DescribeUserScramCredentials => local(security::describe_user_scram_credentials::handle),
    AlterUserScramCredentials => forwarded_if(security::alter_user_scram_credentials::is_admitted, security::alter_user_scram_credentials::handle) + recorded,
    Vote => local(quorum::elections::vote),
    BeginQuorumEpoch => local(quorum::elections::begin_epoch),
    EndQuorumEpoch => local(quorum::elections::end_epoch),
    DescribeQuorum => forwarded_if(quorum::describe_quorum::is_for_leader, quorum::describe_quorum::handle),
    AlterPartition => local(controller::alter_partition::handle),
    UpdateFeatures => forwarded(cluster::update_features::handle) + recorded,
    Envelope => local(controller::envelope::handle),
    FetchSnapshot => local(quorum::fetch::snapshot),
    DescribeCluster => local(cluster::describe_cluster::handle),
    DescribeProducers => local(records::describe_producers::handle),
    BrokerRegistration => local(controller::broker_registration::handle),
    BrokerHeartbeat => local(controller::broker_heartbeat::handle),
    UnregisterBroker => forwarded(cluster::unregister_broker::handle) + recorded,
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
    AddRaftVoter => forwarded(quorum::voters::add) + recorded,
    RemoveRaftVoter => forwarded(quorum::voters::remove) + recorded,
    UpdateRaftVoter => local(quorum::voters::update),
    InitializeShareGroupState => local(share_groups::state::initialize),
    ReadShareGroupState => local(share_groups::state::read),
    WriteShareGroupState => local(share_groups::state::write),
    DeleteShareGroupState => local(share_groups::state::delete),
    ReadShareGroupStateSummary => local(share_groups::state::read_summary),
    StreamsGroupHeartbeat => local(groups::streams_group_heartbeat::handle),
    StreamsGroupDescribe => local(groups::streams_group_describe::handle),
    DescribeShareGroupOffsets => local(share_groups::describe_offsets::handle),
    AlterShareGroupOffsets => local(share_groups::alter_offsets::handle) + recorded,
    DeleteShareGroupOffsets => local(share_groups::delete_offsets::handle) + recorded,
    StreamsGroupTopologyDescriptionUpdate => local(groups::streams_topology_update::handle),
    UnregisterController => forwarded(cluster::unregister_controller::handle) + recorded,
    DescribeActivity => local(cluster::describe_activity::handle),
}

/// Sends a request to the active controller and returns its response, or else runs `handler` on this node.
///
/// `is_admitted` is a check that the client's broker must make, such as that a client does not request a delegation
/// token after authenticating with one. A request that fails it is not forwarded, and `handler` rejects it.
async fn forward<R, O, F>(
    mut context: Context,
    request: R,
    is_admitted: fn(&Context, &R) -> bool,
    handler: impl FnOnce(Context, R) -> F,
) -> Outcome<R::Response>
where
    R: wire::Request,
    O: Into<Outcome<R::Response>>,
    F: Future<Output = O>,
{
    if is_admitted(&context, &request)
        && let Some(response) = context.forward(&request).await
    {
        // A remote controller only reports the throttle time. This broker has the client's connection, so it applies
        // it.
        let throttle_time = tasks::millis(response.throttle_time_ms());
        return Outcome::Respond(response).and_pause(throttle_time);
    }
    // The check has failed, or `context.forward` has returned `None`. Then either this node is the active controller,
    // or forwarding has failed: `context` keeps that error, and the handler gets it when it calls the controller.
    handler(context, request).await.into()
}

/// The row of an API in this crate's table.
fn own_row(api: Api) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.api == api)
}

/// The row of an API, if the kind of listener supports it. A broker listener prefers the row in `request-path`.
fn row(api: Api, for_controllers: bool) -> Option<&'static Row> {
    if for_controllers {
        return own_row(api).filter(|_| api.on_controller());
    }
    let of_request_path = request_path::api::ROWS.iter().find(|row| row.api == api);
    of_request_path.or_else(|| own_row(api)).filter(|_| api.on_broker())
}

/// The rows that a listener supports, in the order of their keys. They are cached, because each new connection lists
/// them with ApiVersions, and the search for all rows would be half of that request's work.
fn supported_rows(for_controllers: bool) -> &'static [&'static Row] {
    fn search(for_controllers: bool) -> Vec<&'static Row> {
        Api::ALL.iter().filter_map(|api| row(*api, for_controllers)).collect()
    }
    static OF_BROKERS: LazyLock<Vec<&Row>> = LazyLock::new(|| search(false));
    static OF_CONTROLLERS: LazyLock<Vec<&Row>> = LazyLock::new(|| search(true));

    if for_controllers { &OF_CONTROLLERS } else { &OF_BROKERS }
}

/// The service behind the listener with this name.
/// Its `bare_token` handles the SASL tokens that arrive without a request header.
pub fn router(node: &Arc<Node>, listener: &str, security: Arc<ListenerSecurity>, for_controllers: bool) -> Router {
    Router {
        node: node.clone().into(),
        for_controllers,
        security,
        traffic: node.metrics.traffic(listener),
        rows: supported_rows(for_controllers).to_vec(),
        bare_token: security::sasl_authenticate::bare_token,
    }
}
