//! The Schema Registry: Confluent's REST API, with its state in the topic `_schemas`.
//!
//! ```text
//!  request ─▶ api ──read──▶ State (immutable snapshot) ◀── apply ── store/reader ◀── _schemas
//!              └──write──▶ decide(State, Command) ─▶ records ─▶ store/writer ─▶ one transaction ─┘
//! ```
//!
//! | question | file |
//! |---|---|
//! | Which routes are there, and which permission does each need? | `api/routes.rs`, `permissions.rs` |
//! | What is in the topic? | `records.rs`, `model.rs` |
//! | What does a record change? | `state.rs` |
//! | When is a schema registered or deleted? | `decide/` |
//! | Against which versions is a schema checked? | `parse.rs` |
//! | Which node writes? | `store/writer.rs` |
//! | What does the cluster's history get? | `changes.rs` |

mod api;
mod changes;
mod config;
mod decide;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod model;
mod parse;
mod permissions;
mod records;
mod schema_text;
mod sorted_map;
mod state;
mod store;
mod subject;

use std::net::SocketAddr;
use std::sync::Arc;

use http_server::{BindError, ConfigError, Listener, Server};

pub use config::RegistryConfig;

/// A registry cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A listener cannot be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The topic cannot be read.
    #[error("{0}")]
    Load(String),
}

/// A running registry. Dropping it ends it at once, as killing its process would.
pub struct Registry {
    server: Server,
    store: Arc<store::Store>,
}

impl Registry {
    /// Opens the listeners. The registry connects to the cluster for its first request, and creates its topic for the
    /// first write.
    pub async fn start(config: RegistryConfig) -> Result<Registry, StartError> {
        let access = config.http.access()?;
        let bound = Server::bind(config.http.server.clone()).await?;
        let store = Arc::new(store::Store::new(config.advertised_url(bound.listeners()), config)?);
        Ok(Registry { server: bound.serve(api::router(store.clone()), access), store })
    }

    /// Reads the topic now, if it exists, so that the first request does not wait for that.
    pub async fn load(&self) -> Result<(), StartError> {
        self.store.reader.load().await.map_err(|error| StartError::Load(error.message))
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    /// The URLs of the listeners.
    pub fn urls(&self) -> Vec<String> {
        self.server.listeners().iter().map(Listener::url).collect()
    }

    /// Completes the running requests and stops.
    pub async fn stop(self) {
        self.server.stop().await;
        // The reporter may still have changes to send to the cluster's history.
        self.store.reporter.flush().await;
    }
}
