//! Describes the cluster, its API versions and its features. Updates features and unregisters nodes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use types::NodeId;
use wire::update_features_request::FeatureUpdate as UpdatedFeature;
use wire::{
    Api, DescribeClusterRequest, UnregisterBrokerRequest, UnregisterControllerRequest, UnregisterControllerResponse,
    UpdateFeaturesRequest,
};

use super::collect::CollectMap;
use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, Each, Execution, only};
use crate::cluster::{Cluster, Node, Purpose, error_of};
use crate::connection::{Connection, Features, ServerKind};
use crate::join_all::Boxed;

/// The endpoint types of DescribeCluster.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// The first versions of DescribeCluster that support the endpoint type and fenced brokers.
const ENDPOINT_TYPE_SINCE: i16 = 1;
const FENCED_SINCE: i16 = 2;
/// The first version of UpdateFeatures that supports upgrade types.
const UPGRADE_TYPES_SINCE: i16 = 1;

/// The result of [`Admin::describe_cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster id.
    pub cluster_id: String,
    /// The node that accepts changes: one of the brokers, or the active controller if the client connects to
    /// controllers.
    pub controller: Option<NodeId>,
    /// The brokers, or the controllers if the client connects to controllers.
    pub nodes: Vec<DescribedNode>,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedNode {
    /// The address and rack.
    pub node: Node,
    /// Whether the broker is fenced: registered, but not active.
    pub is_fenced: bool,
}

/// The API versions and features that a node supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeApiVersions {
    /// The node's address.
    pub address: String,
    /// The supported versions, by API key. [`wire::Api`] lists the APIs that this client knows.
    pub versions: BTreeMap<i16, RangeInclusive<i16>>,
    /// The node's supported features and the cluster's finalized features.
    pub features: Features,
}

impl NodeApiVersions {
    /// Returns Kafka's name for an API key, or `None` if this client does not know the key.
    pub fn api_name(api: i16) -> Option<&'static str> {
        Api::from_code(api).map(Api::name)
    }

    /// Returns the highest version of an API that both the node and this client support, if there is one.
    pub fn usable(&self, api: i16) -> Option<i16> {
        let supported = self.versions.get(&api)?;
        let client_versions = Api::from_code(api)?.stable_versions();
        let version = (*supported.end()).min(*client_versions.end());
        (version >= *supported.start() && client_versions.contains(&version)).then_some(version)
    }
}

/// The level changes that a [`FeatureUpdate`] allows. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum UpgradeType {
    /// Allows only an upgrade.
    Upgrade = 1,
    /// Also allows a downgrade that loses no metadata.
    SafeDowngrade = 2,
    /// Also allows a downgrade that may lose metadata.
    UnsafeDowngrade = 3,
}

/// A change of a feature's finalized level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The new level; 0 disables the feature.
    pub level: i16,
    /// Whether a downgrade is allowed.
    pub upgrade_type: UpgradeType,
}

impl Admin {
    /// Returns the cluster id, the controller and the nodes. With `fenced`, includes fenced brokers (KIP-1073).
    ///
    /// Java's equivalent is `Admin.describeCluster`.
    pub async fn describe_cluster(&self, fenced: bool) -> Result<ClusterDescription, AdminError> {
        self.describe_cluster_boxed(fenced).await
    }

    /// Returns the brokers as this one lists them. It uses a connection of its own, so the broker may be fenced.
    #[doc(hidden)]
    pub async fn nodes_listed_by(&self, broker: &Node) -> Result<Vec<Node>, AdminError> {
        let mut client = self.cluster().config().clone();
        // A closed port fails the call at once.
        client.bootstrap_connect_timeout = Duration::from_millis(1);
        // The new client's Metadata requests must not create missing topics.
        let creates_topics = false;
        let cluster = Cluster::new(&client, &[broker.address()], ServerKind::Broker, creates_topics);
        // This broker is the only bootstrap address of the new client, so the Metadata response comes from it.
        Admin::with_cluster(cluster, self.config().clone()).within(self.timeout()).nodes().await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_cluster_boxed(&self, fenced: bool) -> Boxed<'_, Result<ClusterDescription, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_cluster";
            let endpoint_type = match self.config().bootstrap_controllers.as_slice() {
                [] => BROKERS,
                _ => CONTROLLERS,
            };
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], version| {
                let is_unsupported =
                    (version < ENDPOINT_TYPE_SINCE && endpoint_type != BROKERS) || (version < FENCED_SINCE && fenced);
                if is_unsupported {
                    return Err(AdminError::refused(types::ErrorCode::UnsupportedVersion));
                }
                Ok(DescribeClusterRequest {
                    endpoint_type,
                    include_fenced_brokers: fenced,
                    ..DescribeClusterRequest::default()
                })
            };

            // `rounds` sends the request that `build` makes, retries the error codes that `call` selects, and returns a
            // result for each key.
            let call = Call::new(CALL, |code| code.is_retriable());
            let outcome = self.rounds(call, Route::Any, [()], build, |_, response| {
                let nodes = response.brokers.into_iter().map(|broker| DescribedNode {
                    node: Node {
                        id: broker.broker_id,
                        host: broker.host.into(),
                        port: broker.port,
                        rack: broker.rack.map(Into::into),
                    },
                    is_fenced: broker.is_fenced,
                });
                // A controller id of -1 means that the node knows no controller.
                let description = ClusterDescription {
                    cluster_id: response.cluster_id.into(),
                    controller: Some(response.controller_id).filter(|id| *id >= 0),
                    nodes: nodes.collect(),
                };
                // `key_result` gives the description if the error code is 0, and otherwise the error.
                vec![((), key_result(response.error_code, response.error_message.as_ref(), description))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Returns the API versions that each node supports, like `kafka-broker-api-versions.sh`.
    pub async fn api_versions(&self) -> Result<Each<NodeId, NodeApiVersions>, AdminError> {
        self.api_versions_boxed().await
    }

    fn api_versions_boxed(&self) -> Boxed<'_, Result<Each<NodeId, NodeApiVersions>, AdminError>> {
        Box::pin(async move {
            let nodes = self.nodes().await?;
            let deadline = tokio::time::Instant::now() + self.timeout();
            let queries = nodes.iter().map(|node| -> Boxed<'_, _> {
                Box::pin(async move {
                    // `Purpose::Data` selects the ordinary connection, which no long-running request blocks.
                    let broker = self.cluster().broker(node.id, Purpose::Data)?;
                    // `connect` exchanges ApiVersions, so the connection has the result without a further request.
                    let connection = self.cluster().connect(&broker, deadline).await?;
                    Ok(node_api_versions(&connection))
                })
            });
            let results = crate::join_all::join_all(queries.collect()).await;
            Ok(nodes.iter().map(|node| node.id).zip(results).collect_map())
        })
    }

    /// Returns the supported and finalized features as `node` reports them. With `None`, queries any node.
    ///
    /// Java's equivalent is `Admin.describeFeatures`.
    pub async fn describe_features(&self, node: Option<NodeId>) -> Result<Features, AdminError> {
        self.describe_features_boxed(node).await
    }

    fn describe_features_boxed(&self, node: Option<NodeId>) -> Boxed<'_, Result<Features, AdminError>> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + self.timeout();
            // The broker lookups read the cached metadata, so this only waits until there is some.
            self.cluster().known_metadata(deadline).await?;
            let broker = match node {
                Some(node) => self.cluster().broker(node, Purpose::Data)?,
                // This prefers the least-loaded broker, and falls back on another if that one does not respond.
                None => self.cluster().responsive_broker(self.cluster().working_broker(), deadline).await?,
            };
            let connection = self.cluster().connect(&broker, deadline).await?;
            // The ApiVersions response from the connection's handshake may be stale, so the request is sent again.
            let response = connection.request(&crate::connection::api_versions_request()).await?;
            // An ApiVersions response has no error message.
            match error_of(response.error_code, None) {
                Some((code, message)) => Err(AdminError::Refused { code, message }),
                None => Ok(crate::connection::Versions::new(&response).features().clone()),
            }
        })
    }

    /// Changes the finalized levels of features (KIP-584). Either all updates are applied, or none.
    ///
    /// Java's equivalent is `Admin.updateFeatures`.
    pub async fn update_features(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        execution: Execution,
    ) -> Each<String, ()> {
        self.update_features_boxed(updates, execution).await
    }

    /// The body of `update_features`. It returns a result for each feature.
    fn update_features_boxed(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        execution: Execution,
    ) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            // This is the call's timeout, capped at `request.timeout.ms`.
            let timeout_ms = self.broker_timeout_ms();
            let build = |names: &[String], version| {
                let has_upgrade_types = version >= UPGRADE_TYPES_SINCE;
                // Version 0 has no `validate_only` either, so it cannot make a dry run.
                if !has_upgrade_types && execution == Execution::ValidateOnly {
                    return Err(AdminError::refused(types::ErrorCode::UnsupportedVersion));
                }
                let updated = names.iter().filter_map(|name| Some((name, updates.get(name)?)));
                // Version 0 has only `allow_downgrade`, and later versions only `upgrade_type`. The field that the
                // version lacks must keep its default, or the request cannot be encoded.
                let updated = updated.map(|(name, update)| UpdatedFeature {
                    feature: name.into(),
                    max_version_level: update.level,
                    allow_downgrade: !has_upgrade_types && update.upgrade_type != UpgradeType::Upgrade,
                    upgrade_type: if has_upgrade_types {
                        update.upgrade_type as i8
                    } else {
                        UpgradeType::Upgrade as i8
                    },
                    ..UpdatedFeature::default()
                });
                Ok(UpdateFeaturesRequest {
                    timeout_ms,
                    feature_updates: updated.collect(),
                    validate_only: execution == Execution::ValidateOnly,
                    ..UpdateFeaturesRequest::default()
                })
            };

            // `rounds` sends the request that `build` makes from the feature names and the negotiated version. It
            // retries after NOT_CONTROLLER and THROTTLING_QUOTA_EXCEEDED. `key_result` turns an error code of 0 into
            // `Ok`.
            let call = Call::new("update_features", is_controller_retry);
            self.rounds(call, Route::Controller, updates.keys().cloned(), build, |names, response| {
                // From version 2, the response has one result for all features.
                let overall = key_result(response.error_code, response.error_message.as_ref(), ());
                let mut outcomes: BTreeMap<String, _> =
                    names.iter().map(|name| (name.clone(), overall.clone())).collect_map();
                // Older versions also have a result for each feature, which replaces an overall success.
                if overall.is_ok() {
                    outcomes.extend(response.results.into_iter().map(|result| {
                        (result.feature.into(), key_result(result.error_code, result.error_message.as_ref(), ()))
                    }));
                }
                outcomes.into_iter().collect()
            })
            .await
        })
    }

    /// Removes the registration of a broker that has left the cluster permanently.
    ///
    /// Java's equivalent is `Admin.unregisterBroker`.
    pub async fn unregister_broker(&self, broker_id: NodeId) -> Result<(), AdminError> {
        self.unregister_broker_boxed(broker_id).await
    }

    fn unregister_broker_boxed(&self, broker_id: NodeId) -> Boxed<'_, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "unregister_broker";
            let build = |_: &[()], _| Ok(UnregisterBrokerRequest { broker_id, ..UnregisterBrokerRequest::default() });
            let call = Call::new(CALL, is_controller_retry);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                vec![((), key_result(response.error_code, response.error_message.as_ref(), ()))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Removes the registration of a controller that left the cluster. Returns false if it was not registered.
    /// Requires `metadata.version` 4.4-IV2.
    pub async fn unregister_controller(&self, controller_id: NodeId) -> Result<bool, AdminError> {
        self.unregister_controller_boxed(controller_id).await
    }

    fn unregister_controller_boxed(&self, controller_id: NodeId) -> Boxed<'_, Result<bool, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "unregister_controller";
            let build = |_: &[()], _| Ok(UnregisterControllerRequest { controller_id, ..Default::default() });
            let call = Call::new(CALL, is_controller_retry);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| match response.error_code {
                // `ErrorCode` has no variant for this code, so the number is compared.
                UnregisterControllerResponse::CONTROLLER_ID_NOT_REGISTERED => vec![((), Ok(false))],
                code => vec![((), key_result(code, response.error_message.as_ref(), true))],
            });
            only(CALL, outcome.await)
        })
    }

    /// Returns whether this client connects to controllers (`bootstrap.controllers`) instead of brokers.
    pub fn is_for_controllers(&self) -> bool {
        self.cluster().kind() == ServerKind::Controller
    }
}

fn node_api_versions(connection: &Connection) -> NodeApiVersions {
    NodeApiVersions {
        address: connection.peer().address.clone(),
        versions: connection.versions().all().collect_map(),
        features: connection.versions().features().clone(),
    }
}
