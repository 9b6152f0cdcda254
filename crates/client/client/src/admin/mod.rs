//! The admin client: topics, partitions, configurations, groups, offsets, users, rights, quotas, the cluster itself.
//!
//! Every call finds the broker that is responsible, tries again what may pass, and gives an outcome for each thing it was about
//! (`rounds.rs`). One file per family of calls.
//!
//! The compiler generates an `async fn` again in each crate that awaits it, and a generic one for each type of argument. So a
//! public method only collects its arguments. Its work is in a private method `…_boxed`, which is compiled once, in this crate.

mod acls;
mod activity;
mod client_quotas;
mod cluster;
pub(crate) mod collect;
mod configs;
mod epochs;
mod error;
mod group_offsets;
mod groups;
mod hanging;
mod lag;
mod log_dirs;
mod proposal;
mod quorum;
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
pub use groups::{GroupDescription, GroupFilter, GroupKind, GroupListing, GroupMember};
pub use hanging::{AbortTransaction, OpenTransaction};
pub use lag::{OffsetTarget, PartitionLag, PlannedOffset};
pub use log_dirs::{LogDir, LogDirReplica, TopicPartitionReplica};
pub use proposal::propose_reassignment;
pub use quorum::{QuorumDescription, QuorumNode, QuorumReplica};
pub use raft_voters::VoterEndpoint;
pub use reassignments::{ElectionType, Reassignment};
pub use records::{ListedOffset, OffsetSpec};
pub use scram::{ScramChange, ScramMechanism};
pub use share_groups::ShareOffset;
pub use streams_groups::{StreamsGroupDescription, StreamsGroupMember, StreamsSubtopology, StreamsTasks};
pub use tokens::{DelegationToken, NewDelegationToken};
pub use topics::{CreatedTopic, NewPartitions, NewTopic, PartitionDescription, TopicDescription, TopicListing};
pub use transactions::{ActiveProducer, TransactionDescription, TransactionFilter, TransactionListing};

use crate::cluster::Cluster;
use crate::config::{AdminConfig, ConfigError};
use crate::connection::{RequestError, ServerKind, Traffic};

/// For each thing a call was about, what it came to.
pub type Each<K, V> = BTreeMap<K, Result<V, AdminError>>;

/// What several brokers know of together: what was found, and which brokers could not be asked.
#[derive(Clone, Debug, PartialEq)]
pub struct Gathered<T> {
    /// What the brokers told.
    pub found: Vec<T>,
    /// By the broker's id, why it told nothing.
    pub failed: BTreeMap<i32, AdminError>,
}

/// Is a change made, or only looked at?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Execution {
    /// The change is made.
    #[default]
    Apply,
    /// The cluster says what would happen; nothing changes.
    ValidateOnly,
}

/// Administers a cluster. Cheap to clone; clones share their connections, which close with the last one.
///
/// Must be made and used within a tokio runtime.
///
/// ```
/// # async fn example(servers: &str) -> Result<(), Box<dyn std::error::Error>> {
/// use vltava_client::{Admin, AdminConfig, Execution, NewTopic};
///
/// let admin = Admin::new(AdminConfig::new(servers))?;
/// let topic = NewTopic::new("orders", 3, 1).config("retention.ms", "86400000");
/// for (name, outcome) in admin.create_topics([topic], Execution::Apply).await {
///     println!("{name}: {:?}", outcome?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    shared: Arc<Shared>,
    timeout: Duration,
}

#[derive(Debug)]
struct Shared {
    config: AdminConfig,
    cluster: Cluster,
}

impl Admin {
    /// An admin for the cluster of this configuration. Connects with the first call.
    pub fn new(config: AdminConfig) -> Result<Admin, ConfigError> {
        config.check()?;
        let (bootstrap, kind) = match config.bootstrap_controllers.as_slice() {
            [] => (&config.client.bootstrap_servers, ServerKind::Broker),
            _ => (&config.bootstrap_controllers, ServerKind::Controller),
        };
        let cluster = Cluster::new(&config.client, bootstrap, kind, false);
        let timeout = config.api_timeout;
        Ok(Admin { shared: Arc::new(Shared { config, cluster }), timeout })
    }

    /// An admin that shares the connections of another client.
    pub(crate) fn over(cluster: Cluster, config: AdminConfig) -> Admin {
        let timeout = config.api_timeout;
        Admin { shared: Arc::new(Shared { config, cluster }), timeout }
    }

    /// The same admin with another limit on the time of each call.
    #[must_use]
    pub fn within(&self, timeout: Duration) -> Admin {
        Admin { shared: self.shared.clone(), timeout }
    }

    /// Completes with the cause when no bootstrap address accepts connections while calls are still retrying, so that a
    /// program can report it early. Completes with `None` when the client is dropped. It starts no connection itself.
    pub fn bootstrap_failure(&self) -> impl Future<Output = Option<RequestError>> + use<> {
        self.cluster().bootstrap_failure()
    }

    /// What passes through its connections, also for the producer or consumer that shares them.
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

    /// The limit on the time of each call.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The time that a broker has for a change: that of the call, but no longer than an answer may take.
    fn broker_timeout_ms(&self) -> i32 {
        let timeout = self.timeout.min(self.cluster().config().request_timeout);
        i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
    }
}

/// The only outcome of a call that was about one thing.
fn only<V>(call: &'static str, outcomes: Each<(), V>) -> Result<V, AdminError> {
    outcomes.into_values().next().unwrap_or(Err(AdminError::Unanswered(call)))
}
