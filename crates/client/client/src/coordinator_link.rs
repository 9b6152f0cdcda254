//! Requests to a group's coordinator, for programs that implement a group protocol of their own.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use types::ErrorCode;
use wire::Request;

use crate::cluster::{Cluster, CoordinatorKind, NoCoordinator, Purpose};
use crate::config::{AdminConfig, ClientConfig, ConfigError};
use crate::connection::{Connection, RequestError, ServerKind, Traffic};

/// Why a request got no response from the coordinator.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CoordinatorError {
    /// The request or the coordinator lookup failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A broker rejected FindCoordinator.
    #[error("cannot find the coordinator of the group `{group}`: {}", message.clone().unwrap_or_else(|| code.to_string()))]
    NotFound {
        /// The group.
        group: String,
        /// The broker's error code.
        code: ErrorCode,
        /// The broker's message.
        message: Option<String>,
    },
}

/// A connection to the coordinator of one group. Clones share it.
///
/// It finds the coordinator with the first request, and again after a request has failed. It does not retry, and it
/// does not inspect responses: call [`forget`](CoordinatorLink::forget) after `NOT_COORDINATOR` or
/// `COORDINATOR_NOT_AVAILABLE`.
#[derive(Clone, Debug)]
pub struct CoordinatorLink {
    pub(crate) cluster: Cluster,
    pub(crate) group: Arc<str>,
}

impl CoordinatorLink {
    /// A link to the coordinator of `group`. Call this within a tokio runtime.
    pub fn new(config: ClientConfig, group: impl Into<String>) -> Result<CoordinatorLink, ConfigError> {
        // `AdminConfig` serves only to validate the settings.
        let config = AdminConfig::new(config);
        config.check()?;
        // The link's metadata requests must not create missing topics.
        let creates_topics = false;
        let cluster =
            Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, creates_topics);
        Ok(CoordinatorLink { cluster, group: Arc::from(group.into()) })
    }

    /// The highest version of `R`, up to `at_most`, that the coordinator supports.
    pub async fn version<R: Request>(&self, at_most: i16) -> Result<i16, CoordinatorError> {
        Ok(self.connection(Purpose::Coordination).await?.version::<R>(at_most)?)
    }

    /// Sends a request in the highest common version up to `at_most`, and waits up to `timeout` for the response.
    pub async fn send<R: Request>(
        &self,
        request: &R,
        at_most: i16,
        timeout: Duration,
    ) -> Result<R::Response, CoordinatorError> {
        self.send_on(Purpose::Coordination, request, at_most, timeout).await
    }

    /// Like `send`, on the connection for `purpose`. The client has one connection to a node for each purpose, so that
    /// a heartbeat, for example, does not wait behind a JoinGroup that the broker delays.
    pub(crate) async fn send_on<R: Request>(
        &self,
        purpose: Purpose,
        request: &R,
        at_most: i16,
        timeout: Duration,
    ) -> Result<R::Response, CoordinatorError> {
        let connection = self.connection(purpose).await?;
        // This fails if the client and the coordinator have no common version up to `at_most`.
        let version = connection.version::<R>(at_most)?;
        // A request without a response may mean that the coordinator has moved. Error codes are left to the caller.
        Ok(connection.request_version(version, request, timeout).await.inspect_err(|_| self.forget())?)
    }

    /// Makes the next request find the coordinator again.
    pub fn forget(&self) {
        self.cluster.invalidate_coordinator(CoordinatorKind::Group, &self.group);
        // The coordinator's broker may have failed or moved, which fresh metadata would show.
        self.cluster.refresh();
    }

    /// The traffic counters of this link's connections.
    #[doc(hidden)]
    pub fn traffic(&self) -> Arc<Traffic> {
        self.cluster.traffic()
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.cluster.config().request_timeout
    }

    /// Like `connect`, with the public error type.
    async fn connection(&self, purpose: Purpose) -> Result<Connection, CoordinatorError> {
        self.connect(purpose).await.map_err(|error| match error {
            Ok(error) => error.into(),
            Err((code, message)) => CoordinatorError::NotFound { group: self.group.to_string(), code, message },
        })
    }

    /// Finds the coordinator and connects to it. In the error, `Ok` has a request error, and `Err` has the code and
    /// message with which a broker rejected FindCoordinator.
    pub(crate) async fn connect(&self, purpose: Purpose) -> Result<Connection, NoCoordinator> {
        let deadline = Instant::now() + self.request_timeout();
        let node = self.cluster.coordinator(CoordinatorKind::Group, &self.group, deadline).await?;
        let broker = self.cluster.broker(node, purpose).inspect_err(|_| self.forget()).map_err(Ok)?;
        self.cluster.connect(&broker, deadline).await.inspect_err(|_| self.forget()).map_err(Ok)
    }
}
