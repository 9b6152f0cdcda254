//! The admin client, which manages topics, configurations, groups, offsets, users, ACLs, quotas and the cluster.
//!
//! Every call routes its requests to the responsible brokers, retries retriable errors, and returns a result for each
//! key (`rounds.rs`). Each family of calls has its own file.
//!
//! The compiler generates an `async fn` again in each crate that awaits it, and a generic one again for each argument
//! type. A public method therefore only collects its arguments and calls a private method `…_boxed`, which is compiled
//! once, in this crate.

mod acls;
mod activity;
mod client_quotas;
mod cluster;
pub(crate) mod collect;
mod configs;
mod epochs;
mod error;
mod group_offsets;
mod group_state;
mod groups;
mod hanging;
mod job_state;
mod lag;
mod log_dirs;
mod proposal;
mod quorum;
mod quorum_replicas;
mod raft_voters;
mod reassignments;
mod records;
pub(crate) mod rounds;
mod scram;
mod share_groups;
mod streams_groups;
mod streams_topology;
mod timestamps;
mod tokens;
mod topics;
mod transactions;
mod unknowns;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use acls::{Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Granted, PatternFilter, PatternType};
pub use client_quotas::{QuotaEntity, QuotaEntityKind, QuotaFilter, QuotaMatch, Quotas};
pub use cluster::{ClusterDescription, DescribedNode, FeatureUpdate, NodeApiVersions, UpgradeType};
pub use configs::{
    ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ConfigResourceKind, ConfigSource, ConfigSynonym,
    ConfigValueKind, DescribeConfigs,
};
pub(crate) use epochs::EpochEnd;
pub use error::AdminError;
pub use group_state::GroupState;
pub use groups::{GroupDescription, GroupFilter, GroupKind, GroupListing, GroupMember};
pub use hanging::{AbortTransaction, OpenTransaction};
#[doc(hidden)]
pub use job_state::JobState;
pub use lag::{OffsetTarget, PartitionLag, PlannedOffset};
pub use log_dirs::{LogDir, LogDirReplica, TopicPartitionReplica};
pub use proposal::propose_reassignment;
pub use quorum::{QuorumDescription, QuorumNode, QuorumReplica};
#[doc(hidden)]
pub use quorum_replicas::{NoReplicaReport, ReplicaAddress, describe_replicas};
pub use raft_voters::VoterEndpoint;
pub use reassignments::{ElectionType, Reassignment};
pub use records::{ListedOffset, OffsetSpec};
pub use scram::{ScramChange, ScramMechanism, ScramRotation};
pub use share_groups::ShareOffset;
pub use streams_groups::{StreamsGroupDescription, StreamsGroupMember, StreamsSubtopology, StreamsTasks};
pub use tokens::{DelegationToken, NewDelegationToken};
pub use topics::{CreatedTopic, NewPartitions, NewTopic, PartitionDescription, TopicDescription, TopicListing};
pub use transactions::{ActiveProducer, TransactionDescription, TransactionFilter, TransactionListing};
pub use unknowns::Unknowns;

use crate::cluster::Cluster;
use crate::config::{AdminConfig, ConfigError};
use crate::connection::{RequestError, ServerKind, Traffic};

/// The result of an admin call for each topic, partition or other key. Keys succeed or fail independently.
///
/// It corresponds to the map of futures in the result of a Java `Admin` call.
pub type Each<K, V> = BTreeMap<K, Result<V, AdminError>>;

/// The merged result of a call that queries every broker.
#[derive(Clone, Debug, PartialEq)]
pub struct Gathered<T> {
    /// The items from the brokers that responded.
    pub found: Vec<T>,
    /// The error of each broker that failed, by broker id. If there is one, `found` may be incomplete.
    pub failed: BTreeMap<i32, AdminError>,
}

/// Whether a call applies a change or only validates it, like Java's `validateOnly` option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Execution {
    /// Applies the change.
    #[default]
    Apply,
    /// Validates the change and returns the results without applying it.
    ValidateOnly,
}

/// The admin client, like Java's `Admin`.
///
/// Each call retries retriable errors until its [timeout](Admin::timeout). A call for several topics, partitions or
/// groups returns a result for [`Each`] of them.
///
/// Cloning is cheap. Clones share their connections, which close when the last clone is dropped.
///
/// The client must be created and used within a Tokio runtime.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = testkit::TestBroker::in_memory_with(&[("group.initial.rebalance.delay.ms", "0")]).await;
/// # let servers = broker.address().to_string();
/// # let servers = servers.as_str();
/// use vltava_client::{Admin, AdminConfig, ErrorCode, Execution, NewTopic};
///
/// let admin = Admin::new(AdminConfig::new(servers))?;
/// let orders = || NewTopic::new("orders", 3, 1).config("retention.ms", "86400000");
/// for outcome in admin.create_topics([orders()], Execution::Apply).await.into_values() {
///     assert_eq!(outcome?.partitions, Some(3));
/// }
///
/// // Each topic of a call succeeds or fails independently.
/// let outcomes = admin.create_topics([orders(), NewTopic::new("invoices", 1, 1)], Execution::Apply).await;
/// assert_eq!(outcomes["orders"].as_ref().unwrap_err().code(), Some(ErrorCode::TopicAlreadyExists));
/// assert!(outcomes["invoices"].is_ok());
///
/// # let is_known = async || admin.describe_topics(["orders"]).await["orders"].is_ok();
/// # testkit::eventually("the broker knows the topic", is_known).await;
/// let described = admin.describe_topics(["orders"]).await;
/// assert_eq!(described["orders"].as_ref().map(|topic| topic.partitions.len()).ok(), Some(3));
///
/// assert!(admin.delete_topics(["invoices"]).await["invoices"].is_ok());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    shared: Arc<Shared>,
    timeout: Duration,
    /// Where calls record the parts of a result that they could not read. `None` if this client records nothing.
    unknowns: Option<Unknowns>,
}

#[derive(Debug)]
struct Shared {
    config: AdminConfig,
    cluster: Cluster,
}

impl Admin {
    /// Creates an admin client, which connects on its first call. Fails if the configuration is invalid.
    pub fn new(config: AdminConfig) -> Result<Admin, ConfigError> {
        config.check()?;
        // With `bootstrap.controllers`, the client connects to the controllers instead of the brokers (KIP-919).
        let (bootstrap, kind) = match config.bootstrap_controllers.as_slice() {
            [] => (&config.client.bootstrap_servers, ServerKind::Broker),
            _ => (&config.bootstrap_controllers, ServerKind::Controller),
        };
        // The metadata requests of an admin client must not auto-create topics.
        let creates_topics = false;
        // `Cluster` owns the connections, the cached metadata and the task that refreshes it.
        let cluster = Cluster::new(&config.client, bootstrap, kind, creates_topics);
        let timeout = config.api_timeout;
        Ok(Admin { shared: Arc::new(Shared { config, cluster }), timeout, unknowns: None })
    }

    /// Creates an admin client that shares the connections of another client.
    pub(crate) fn with_cluster(cluster: Cluster, config: AdminConfig) -> Admin {
        let timeout = config.api_timeout;
        Admin { shared: Arc::new(Shared { config, cluster }), timeout, unknowns: None }
    }

    /// Returns a clone whose calls have this timeout, like Java's `timeoutMs` option.
    #[must_use]
    pub fn within(&self, timeout: Duration) -> Admin {
        Admin { timeout, ..self.clone() }
    }

    /// Returns a client with the same credentials and its own connections. They tell the broker on whose behalf a
    /// service makes the requests. Vltava records that `caller`, a JSON text, in its history of changes, and Apache
    /// Kafka ignores it.
    #[doc(hidden)]
    #[must_use]
    pub fn for_caller(&self, caller: &str) -> Admin {
        Admin::with_cluster(self.cluster().for_caller(caller), self.config().clone()).within(self.timeout)
    }

    /// Completes with the cause when no bootstrap address accepts connections while calls are still retrying, so that a
    /// program can report it early. Completes with `None` when the client is dropped. It starts no connection itself.
    pub fn bootstrap_failure(&self) -> impl Future<Output = Option<RequestError>> + use<> {
        self.cluster().bootstrap_failure()
    }

    /// The traffic counters of the connections, including the traffic of a producer or consumer that shares them.
    #[doc(hidden)]
    pub fn traffic(&self) -> Arc<Traffic> {
        self.cluster().traffic()
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    fn config(&self) -> &AdminConfig {
        &self.shared.config
    }

    /// Returns the timeout of each call: `default.api.timeout.ms`, unless [`Admin::within`] has set another.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The timeout to send in a request: the call's timeout, capped at `request.timeout.ms`.
    fn broker_timeout_ms(&self) -> i32 {
        let timeout = self.timeout.min(self.cluster().config().request_timeout);
        i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

/// Extracts the result of a call that has a single key.
fn only<V>(call: &'static str, outcomes: Each<(), V>) -> Result<V, AdminError> {
    outcomes.into_values().next().unwrap_or(Err(AdminError::Unanswered(call)))
}
