//! The cluster: its nodes, what they speak, its features.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use types::NodeId;
use wire::update_features_request::FeatureUpdate as UpdatedFeature;
use wire::{
    Api, DescribeClusterRequest, UnregisterBrokerRequest, UnregisterControllerRequest, UnregisterControllerResponse,
    UpdateFeaturesRequest,
};

use super::collect::CollectMap;
use super::rounds::{Call, Route, answer, controller_moves};
use super::{Admin, AdminError, Each, Execution, only};
use crate::cluster::{Node, Purpose, refusal_of};
use crate::connection::{Connection, Features, ServerKind};
use crate::together::Boxed;

/// In DescribeCluster: brokers, or controllers.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// The first version of DescribeCluster that knows of kinds of nodes, and the first that tells of fenced brokers.
const KINDS_SINCE: i16 = 1;
const FENCED_SINCE: i16 = 2;
/// The first version of UpdateFeatures with types of upgrades.
const UPGRADE_TYPES_SINCE: i16 = 1;

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    /// Its id.
    pub cluster_id: String,
    /// Whom to send changes to: with brokers one of them, with controllers the active one.
    pub controller: Option<NodeId>,
    /// Its brokers, or its controllers if this admin was made for controllers.
    pub nodes: Vec<DescribedNode>,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedNode {
    /// Its address and rack.
    pub node: Node,
    /// Is it registered, but not alive?
    pub is_fenced: bool,
}

/// What a node speaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeApiVersions {
    /// Where it is.
    pub address: String,
    /// By API number, the versions it has. [`wire::Api`] names those that this client knows.
    pub versions: BTreeMap<i16, RangeInclusive<i16>>,
    /// Its features.
    pub features: Features,
}

impl NodeApiVersions {
    /// Kafka's name of an API, where this client knows it.
    pub fn api_name(api: i16) -> Option<&'static str> {
        Api::from_code(api).map(Api::name)
    }

    /// The version of an API that this client would use.
    pub fn usable(&self, api: i16) -> Option<i16> {
        let served = self.versions.get(&api)?;
        let ours = Api::from_code(api)?.stable_versions();
        let version = (*served.end()).min(*ours.end());
        (version >= *served.start() && ours.contains(&version)).then_some(version)
    }
}

/// How a feature may change. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum UpgradeType {
    /// To a higher level only.
    Upgrade = 1,
    /// Also to a lower level, where nothing is lost by it.
    SafeDowngrade = 2,
    /// Also to a lower level that loses something.
    UnsafeDowngrade = 3,
}

/// The level that a feature shall have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The level; 0 turns the feature off.
    pub level: i16,
    /// How it may change.
    pub upgrade_type: UpgradeType,
}

impl Admin {
    /// The cluster and its nodes; with `fenced` also the brokers that are registered and not alive (KIP-1073).
    pub async fn describe_cluster(&self, fenced: bool) -> Result<ClusterDescription, AdminError> {
        self.describe_cluster_boxed(fenced).await
    }

    fn describe_cluster_boxed(&self, fenced: bool) -> Boxed<'_, Result<ClusterDescription, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_cluster";
            let endpoint_type = match self.config().bootstrap_controllers.as_slice() {
                [] => BROKERS,
                _ => CONTROLLERS,
            };
            let build = |_: &[()], version| {
                let unknown = (version < KINDS_SINCE && endpoint_type != BROKERS) || (version < FENCED_SINCE && fenced);
                if unknown {
                    return Err(AdminError::refused(types::ErrorCode::UnsupportedVersion));
                }
                Ok(DescribeClusterRequest {
                    endpoint_type,
                    include_fenced_brokers: fenced,
                    ..DescribeClusterRequest::default()
                })
            };
            let call = Call::new(CALL, |code| code.is_retriable());
            let outcome = self.rounds(call, Route::Any, [()], build, |_, response| {
                let nodes = response.brokers.into_iter().map(|it| DescribedNode {
                    node: Node { id: it.broker_id, host: it.host.into(), port: it.port, rack: it.rack.map(Into::into) },
                    is_fenced: it.is_fenced,
                });
                let description = ClusterDescription {
                    cluster_id: response.cluster_id.into(),
                    controller: Some(response.controller_id).filter(|id| *id >= 0),
                    nodes: nodes.collect(),
                };
                vec![((), answer(response.error_code, response.error_message.as_ref(), description))]
            });
            only(CALL, outcome.await)
        })
    }

    /// What each node speaks.
    pub async fn api_versions(&self) -> Result<Each<NodeId, NodeApiVersions>, AdminError> {
        self.api_versions_boxed().await
    }

    fn api_versions_boxed(&self) -> Boxed<'_, Result<Each<NodeId, NodeApiVersions>, AdminError>> {
        Box::pin(async move {
            let nodes = self.nodes().await?;
            let deadline = tokio::time::Instant::now() + self.timeout();
            let asked = nodes.iter().map(|node| -> Boxed<'_, _> {
                Box::pin(async move {
                    let broker = self.cluster().broker(node.id, Purpose::Data)?;
                    let connection = self.cluster().connect(&broker, deadline).await?;
                    Ok(spoken(&connection))
                })
            });
            let answers = crate::together::together(asked.collect()).await;
            Ok(nodes.iter().map(|node| node.id).zip(answers).collect_map())
        })
    }

    /// The features of the cluster, as one node tells them: `None` asks any.
    pub async fn describe_features(&self, node: Option<NodeId>) -> Result<Features, AdminError> {
        self.describe_features_boxed(node).await
    }

    fn describe_features_boxed(&self, node: Option<NodeId>) -> Boxed<'_, Result<Features, AdminError>> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + self.timeout();
            self.cluster().known_metadata(deadline).await?;
            let broker = match node {
                Some(node) => self.cluster().broker(node, Purpose::Data)?,
                None => self.cluster().responsive_broker(self.cluster().working_broker(), deadline).await?,
            };
            let connection = self.cluster().connect(&broker, deadline).await?;
            // What the connection heard when it was made may be old.
            let answer = connection.ask(&crate::connection::api_versions_request()).await?;
            match refusal_of(answer.error_code, None) {
                Some((code, message)) => Err(AdminError::Refused { code, message }),
                None => Ok(crate::connection::Versions::new(&answer).features().clone()),
            }
        })
    }

    /// Changes the levels of features (KIP-584). All of them or none.
    pub async fn update_features(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        execution: Execution,
    ) -> Each<String, ()> {
        self.update_features_boxed(updates, execution).await
    }

    fn update_features_boxed(
        &self,
        updates: BTreeMap<String, FeatureUpdate>,
        execution: Execution,
    ) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let timeout_ms = self.broker_timeout_ms();
            let build = |names: &[String], version| {
                let typed = version >= UPGRADE_TYPES_SINCE;
                if !typed && execution == Execution::ValidateOnly {
                    return Err(AdminError::refused(types::ErrorCode::UnsupportedVersion));
                }
                let updated = names.iter().filter_map(|name| Some((name, updates.get(name)?)));
                let updated = updated.map(|(name, update)| UpdatedFeature {
                    feature: name.into(),
                    max_version_level: update.level,
                    allow_downgrade: !typed && update.upgrade_type != UpgradeType::Upgrade,
                    upgrade_type: if typed { update.upgrade_type as i8 } else { UpgradeType::Upgrade as i8 },
                    ..UpdatedFeature::default()
                });
                Ok(UpdateFeaturesRequest {
                    timeout_ms,
                    feature_updates: updated.collect(),
                    validate_only: execution == Execution::ValidateOnly,
                    ..UpdateFeaturesRequest::default()
                })
            };
            let call = Call::new("update_features", controller_moves);
            self.rounds(call, Route::Controller, updates.keys().cloned(), build, |names, response| {
                // From version 2 on there is one outcome for all of them.
                let all = answer(response.error_code, response.error_message.as_ref(), ());
                let mut outcomes: BTreeMap<String, _> =
                    names.iter().map(|name| (name.clone(), all.clone())).collect_map();
                if all.is_ok() {
                    outcomes.extend(
                        response
                            .results
                            .into_iter()
                            .map(|it| (it.feature.into(), answer(it.error_code, it.error_message.as_ref(), ()))),
                    );
                }
                outcomes.into_iter().collect()
            })
            .await
        })
    }

    /// Forgets a broker that will not come back.
    pub async fn unregister_broker(&self, broker_id: NodeId) -> Result<(), AdminError> {
        self.unregister_broker_boxed(broker_id).await
    }

    fn unregister_broker_boxed(&self, broker_id: NodeId) -> Boxed<'_, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "unregister_broker";
            let build = |_: &[()], _| Ok(UnregisterBrokerRequest { broker_id, ..UnregisterBrokerRequest::default() });
            let call = Call::new(CALL, controller_moves);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                vec![((), answer(response.error_code, response.error_message.as_ref(), ()))]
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
            let call = Call::new(CALL, controller_moves);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| match response.error_code {
                UnregisterControllerResponse::CONTROLLER_ID_NOT_REGISTERED => vec![((), Ok(false))],
                code => vec![((), answer(code, response.error_message.as_ref(), true))],
            });
            only(CALL, outcome.await)
        })
    }

    /// Was this admin made for controllers?
    pub fn is_for_controllers(&self) -> bool {
        self.cluster().kind() == ServerKind::Controller
    }
}

fn spoken(connection: &Connection) -> NodeApiVersions {
    NodeApiVersions {
        address: connection.peer().address.clone(),
        versions: connection.versions().all().collect_map(),
        features: connection.versions().features().clone(),
    }
}
