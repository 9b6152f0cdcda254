//! The REST proxy: Confluent's APIs v2 and v3, share groups as queues, and topics as server-sent events.
//!
//! ```text
//!  request ─▶ routes ─▶ produce ──▶ the caller's producer
//!               ├─────▶ consume ──▶ an instance's task, or the peer that has it
//!               ├─────▶ queues ───▶ a share group member's task, or the peer that has it
//!               └─────▶ events, metadata, v3
//! ```
//!
//! | question | file |
//! |---|---|
//! | Which routes are there? | `routes.rs`; their bodies in `openapi.rs` |
//! | Whose credentials reach the brokers? | `callers.rs`; a consumer's in `login.rs` |
//! | When is a request rejected with 429? | `budget.rs` |
//! | What does a reader hold between requests? | `prefetch.rs` |
//! | How does JSON become a record, and back? | `format.rs`, `avro.rs`, `protobuf.rs`, `schemas.rs` |
//! | Which offsets may be committed? | `consume/ledger.rs` |
//! | How do proxies find and trust each other? | `peers.rs` |

mod avro;
mod budget;
mod call;
mod callers;
mod config;
mod consume;
mod dispatch;
mod error;
mod events;
mod format;
mod json;
mod login;
mod metadata;
mod monitor;
mod openapi;
mod peers;
mod prefetch;
mod produce;
mod protobuf;
mod queues;
mod routes;
mod schemas;
mod shared;
mod v3;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use http_server::{BindError, ConfigError, Listener, Server};
use tokio_util::sync::DropGuard;

pub use config::ProxyConfig;
use shared::Shared;

/// How long consumer instances and queues get to commit and to leave their groups.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A proxy cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A listener cannot be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// A running proxy. Dropping it ends it at once, as killing its process would.
pub struct Proxy {
    server: Server,
    shared: Arc<Shared>,
    _ends_tasks: DropGuard,
}

impl Proxy {
    /// Opens the listeners. The proxy connects to the cluster for its first request.
    pub async fn start(config: ProxyConfig) -> Result<Proxy, StartError> {
        // `access` authenticates the requests, if authentication is configured.
        let access = config.http.access()?;
        let bound = Server::bind(config.http.server.clone()).await?;
        let shared = Arc::new(Shared::new(config, bound.listeners(), access.clone()));
        let served = shared.clone();
        let router = Router::new().fallback(move |request: Request| dispatch::respond(served.clone(), request));
        // Dropping the guard cancels `ended`, which aborts all tasks.
        Ok(Proxy { server: bound.serve(router, access), _ends_tasks: shared.ended.clone().drop_guard(), shared })
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// The URLs of the listeners.
    pub fn urls(&self) -> Vec<String> {
        self.server.listeners().iter().map(Listener::url).collect()
    }

    /// Completes the running requests, closes the instances and queues, and stops.
    pub async fn stop(self) {
        // The event streams, consumer instances and queues watch this token, and begin to finish.
        self.shared.stopping.cancel();
        self.server.stop().await;
        // The tracker has the tasks that must still finish. `wait` returns only for a closed tracker.
        self.shared.tasks.close();
        // After the timeout, the groups notice the missing members by themselves.
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.shared.tasks.wait()).await;
        // The reporter sends the changes that the proxy has denied to the cluster's history of changes, and may have
        // some left. It exists only after the first denial.
        if let Some(reporter) = self.shared.reporter.get() {
            reporter.flush().await;
        }
    }
}
