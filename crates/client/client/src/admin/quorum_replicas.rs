//! Asks single nodes for their replica of the metadata log. This needs neither a leader of the quorum nor the cluster's
//! metadata, so each node is named by its address and gets a connection of its own. Only Vltava supports it.

use std::sync::Arc;
use std::time::Duration;

use types::NodeId;
use wire::{DescribeQuorumResponse, QuorumReplicaReport};

use super::quorum::metadata_log_request;
use super::{Admin, AdminError};
use crate::cluster::error_of;
use crate::config::{ClientConfig, without_scheme};
use crate::connection::{Dialer, Peer, RequestError, ServerKind};
use crate::join_all::{Boxed, join_all};

/// A listener of a node.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaAddress {
    /// `host:port` of a controller listener.
    Controller(String),
    /// `host:port` of a broker listener.
    Broker(String),
}

/// Why a node has not described its replica.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoReplicaReport {
    /// The request has failed.
    #[error(transparent)]
    Failed(#[from] AdminError),
    /// The connection or the response took too long.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    /// The node has ignored the request for its replica.
    #[error("it runs Apache Kafka or an earlier Vltava, which does not describe its metadata log")]
    Unsupported {
        /// The leader, if the node has described the whole quorum instead.
        leader: Option<NodeId>,
    },
}

impl ReplicaAddress {
    /// `host:port`.
    pub fn as_str(&self) -> &str {
        let (ReplicaAddress::Controller(address) | ReplicaAddress::Broker(address)) = self;
        address
    }
}

/// Asks the nodes at these addresses at once, each with its configuration and in one attempt. The results have the
/// order of the addresses.
#[doc(hidden)]
pub fn describe_replicas<'a>(
    nodes: &'a [(ReplicaAddress, &ClientConfig)],
    timeout: Duration,
) -> Boxed<'a, Vec<Result<QuorumReplicaReport, NoReplicaReport>>> {
    let attempts = nodes.iter().map(move |(address, config)| -> Boxed<'a, _> {
        Box::pin(async move {
            let response = tokio::time::timeout(timeout, ask(address, config, timeout)).await;
            report_in(&response.map_err(|_| NoReplicaReport::TimedOut(timeout))?.map_err(AdminError::from)?)
        })
    });
    Box::pin(join_all(attempts.collect()))
}

async fn ask(
    address: &ReplicaAddress,
    config: &ClientConfig,
    timeout: Duration,
) -> Result<DescribeQuorumResponse, RequestError> {
    let kind = match address {
        ReplicaAddress::Controller(_) => ServerKind::Controller,
        ReplicaAddress::Broker(_) => ServerKind::Broker,
    };
    let peer = Peer { node: None, address: address.as_str().to_owned() };
    let connection = Dialer::new(Arc::new(config.clone()), kind).connect(peer, timeout).await?;
    let mut request = metadata_log_request();
    request.set_wants_replica(true);
    connection.request(&request).await
}

fn report_in(response: &DescribeQuorumResponse) -> Result<QuorumReplicaReport, NoReplicaReport> {
    if response.has_replica() {
        let report = response.replica().ok().filter(|report| !report.logs.is_empty());
        return Ok(report.ok_or_else(|| AdminError::Invalid("its report is malformed".to_owned()))?);
    }
    if let Some((code, message)) = error_of(response.error_code, response.error_message.as_ref()) {
        return Err(AdminError::Refused { code, message }.into());
    }
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let leader = partitions.find(|partition| partition.error_code == 0).map(|partition| partition.leader_id);
    Err(NoReplicaReport::Unsupported { leader })
}

impl Admin {
    /// The bootstrap addresses, and those of the nodes in the cached metadata.
    #[doc(hidden)]
    pub fn replica_addresses(&self) -> Vec<ReplicaAddress> {
        let config = self.config();
        let (bootstrap, listener): (_, fn(String) -> ReplicaAddress) = match self.cluster().kind() {
            ServerKind::Controller => (&config.bootstrap_controllers, ReplicaAddress::Controller),
            ServerKind::Broker => (&config.client.bootstrap_servers, ReplicaAddress::Broker),
        };
        let metadata = self.cluster().metadata();
        let bootstrap = bootstrap.iter().map(|address| without_scheme(address).to_owned());
        bootstrap.chain(metadata.nodes.values().map(|node| node.address())).map(listener).collect()
    }

    /// [`describe_replicas`] with this client's credentials and timeout.
    #[doc(hidden)]
    pub async fn describe_replicas(
        &self,
        addresses: &[ReplicaAddress],
    ) -> Vec<Result<QuorumReplicaReport, NoReplicaReport>> {
        let nodes: Vec<_> = addresses.iter().map(|address| (address.clone(), self.cluster().config())).collect();
        describe_replicas(&nodes, self.timeout()).await
    }
}
