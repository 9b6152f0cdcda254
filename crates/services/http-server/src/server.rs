//! Listeners: binding, accepting within the connection limit, and the graceful stop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use runtime::Port;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::{self, Connection};
use crate::{Access, Listener, ServerConfig};

const BACKLOG: u32 = 1024;
/// The pause after a failed `accept`, which usually means that the process has no file descriptor left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A listener cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {url}: {cause}")]
pub struct BindError {
    /// The listener.
    pub url: String,
    /// The system's error.
    pub cause: io::Error,
}

/// What all connections of a server share.
pub(crate) struct Shared {
    pub(crate) config: ServerConfig,
    pub(crate) router: Router,
    pub(crate) access: Arc<dyn Access>,
    /// One permit for each byte that the request bodies of all connections may have in memory.
    pub(crate) body_memory: Arc<Semaphore>,
    /// Idle times count from here, on the same clock as their timers.
    pub(crate) started: Instant,
    pub(crate) stopping: CancellationToken,
}

/// Open listeners that are not served yet.
#[derive(Debug)]
pub struct Bound {
    config: ServerConfig,
    ports: Vec<(Port, SocketAddr)>,
}

impl Bound {
    /// The listeners, with the ports that they got.
    pub fn listeners(&self) -> &[Listener] {
        &self.config.listeners
    }

    /// Starts to serve. `access` authenticates the requests whose handlers take a [`Caller`](crate::Caller).
    pub fn serve(self, router: Router, access: Arc<dyn Access>) -> Server {
        let Bound { config, ports } = self;
        let addresses = ports.iter().map(|(_, address)| *address).collect();
        let body_memory = Arc::new(Semaphore::new(config.limits.max_buffered_bytes));
        let stopping = CancellationToken::new();
        let shared = Arc::new(Shared { config, router, access, body_memory, started: Instant::now(), stopping });
        let task = AbortOnDropHandle::new(tokio::spawn(accept(ports, shared.clone())));
        Server { shared, addresses, task }
    }
}

/// A running server. Dropping it closes its listeners and connections at once.
pub struct Server {
    shared: Arc<Shared>,
    addresses: Vec<SocketAddr>,
    task: AbortOnDropHandle<()>,
}

impl Server {
    /// Opens the listeners.
    pub async fn bind(mut config: ServerConfig) -> Result<Bound, BindError> {
        let invalid = |url, text: &str| BindError { url, cause: io::Error::new(io::ErrorKind::InvalidInput, text) };
        if config.listeners.is_empty() {
            return Err(invalid("any address".to_owned(), "no listener is configured"));
        }
        let mut ports = Vec::new();
        for listener in &mut config.listeners {
            if listener.is_https && config.tls.is_none() {
                return Err(invalid(listener.url(), "no key store is configured"));
            }
            let failed = |cause| BindError { url: listener.url(), cause };
            let port = Port::open(&listener.host, listener.port, BACKLOG).await.map_err(failed)?;
            let address = port.address().map_err(failed)?;
            // The configuration may have port 0, for which the system has chosen a free one.
            listener.port = address.port();
            ports.push((port, address));
        }
        Ok(Bound { config, ports })
    }

    /// The address of the first listener.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// The listeners, with the ports that they got.
    pub fn listeners(&self) -> &[Listener] {
        &self.shared.config.listeners
    }

    /// Closes the listeners, and waits up to the stop timeout for running requests.
    pub async fn stop(self) {
        self.shared.stopping.cancel();
        // The task only fails if the runtime shuts down.
        let _ = self.task.await;
    }
}

/// Accepts connections on all listeners until the server stops, and then waits for the running requests.
async fn accept(ports: Vec<(Port, SocketAddr)>, shared: Arc<Shared>) {
    let mut open: Vec<(Arc<Connection>, AbortOnDropHandle<()>)> = Vec::new();
    loop {
        let next = futures_util::future::select_all(ports.iter().map(|(port, _)| Box::pin(port.accept())));
        let Some((accepted, index, _)) = shared.stopping.run_until_cancelled(next).await else { break };
        let Ok((stream, peer)) = accepted else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };

        open.retain(|(_, task)| !task.is_finished());
        // At the limit, the connection that has been idle longest makes way. It is idle while it runs no handler.
        if open.len() >= shared.config.limits.max_connections {
            let idle =
                open.iter().enumerate().filter_map(|(index, (connection, _))| Some((connection.idle_since()?, index)));
            // If every connection runs a handler, the new one is closed instead.
            let Some((_, longest_idle)) = idle.min() else { continue };
            // Dropping the handle aborts the connection's task, which closes its socket.
            drop(open.remove(longest_idle));
        }

        // A web page can reach a loopback listener by DNS rebinding: its own host name comes to resolve to the loopback
        // address. Without authentication, only a check of the `Host` header stops that. With `leaves_host_to_service`,
        // the service behind the router makes that check itself.
        let is_open_loopback = ports[index].1.ip().is_loopback() && !shared.access.requires_authentication();
        let checks_host = is_open_loopback && !shared.config.leaves_host_to_service;
        // `to_canonical` turns an IPv4-mapped IPv6 address into the IPv4 address, as the host of an ACL has it.
        let connection = Arc::new(Connection::new(shared.clone(), peer.ip().to_canonical(), checks_host));
        let task = tokio::spawn(connection::serve(connection.clone(), stream, shared.config.listeners[index].is_https));
        open.push((connection, AbortOnDropHandle::new(task)));
    }

    // Closing the listeners first rejects new clients while the running requests finish.
    drop(ports);
    let finished = futures_util::future::join_all(open.into_iter().map(|(_, task)| task));
    if tokio::time::timeout(shared.config.limits.stop_timeout, finished).await.is_err() {
        tracing::warn!("the HTTP server stopped before all requests were complete");
    }
}
