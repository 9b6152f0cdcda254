//! Metrics and health over HTTP, on a listener of their own: `/metrics` (Prometheus text), `/health`, and the probes
//! `/live` and `/ready`.

mod in_sync;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use runtime::Port;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::node::Node;
use crate::tasks::Group;

/// Prometheus' text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Each connection may hold a page. For one more the oldest is closed: who connects and says nothing keeps nobody out.
const CONNECTIONS: usize = 8;
/// The longest head of a request.
const BUFFER_BYTES: usize = 16 * 1024;

/// What the HTTP handlers know of the node.
#[derive(Default)]
pub(crate) struct Probes {
    /// Absent while the logs are loaded.
    node: OnceLock<Arc<Node>>,
    has_started: AtomicBool,
    was_ready: AtomicBool,
    was_reached: AtomicBool,
}

impl Probes {
    /// Fails until the other nodes have reached this one's advertised address once, and while it is not in sync.
    async fn availability(&self, node: &Node) -> Result<(), String> {
        let unreached = node.detector.not_reached_by();
        if !self.was_reached.load(Ordering::Acquire) && !unreached.is_empty() {
            return Err(format!("nodes {unreached:?} have not reached this node: check DNS and advertised.listeners"));
        }
        self.was_reached.store(true, Ordering::Release);
        in_sync::check(node).await.map_err(str::to_owned)
    }

    /// Notes that the node has joined its cluster and serves all listeners.
    pub(crate) fn set_started(&self) {
        self.has_started.store(true, Ordering::Release);
    }

    /// Why the node is not ready yet. Once it has been ready it stays so, because otherwise the failure of one node
    /// would take all others out of service.
    fn readiness(&self) -> Result<(), String> {
        if self.was_ready.load(Ordering::Acquire) {
            return Ok(());
        }
        let node = self.node.get().ok_or("loading the logs")?;
        let has_caught_up = node.kraft.reaches_controller() && node.kraft.status().report().has_caught_up;
        if !self.has_started.load(Ordering::Acquire) || !has_caught_up || !is_serving(node) {
            return Err("waiting for the controller quorum".to_owned());
        }
        match replicas_out_of_sync(node) {
            0 => self.was_ready.store(true, Ordering::Release),
            count => return Err(format!("replicas outside the ISR: {count}")),
        }
        Ok(())
    }
}

/// The tasks that serve HTTP. They end when this is dropped.
pub(crate) struct Endpoint {
    probes: Arc<Probes>,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Endpoint {
    /// Starts to serve on the port, if there is one.
    pub(crate) fn start(port: Option<Port>) -> Endpoint {
        let probes = Arc::new(Probes::default());
        let sockets = port.into_iter().flat_map(Port::into_sockets);
        let tasks = sockets.map(|socket| AbortOnDropHandle::new(tokio::spawn(serve(socket, probes.clone())))).collect();
        Endpoint { probes, tasks }
    }

    pub(crate) fn probes(&self) -> Arc<Probes> {
        self.probes.clone()
    }

    /// Reports on this node from now on, until its background work stops.
    pub(crate) fn attach(self, node: &Arc<Node>, background: &Group) {
        let Endpoint { probes, tasks } = self;
        probes.node.get_or_init(|| node.clone());
        let stop = background.token().clone();
        background.spawn_to_end(async move {
            stop.cancelled().await;
            for task in tasks {
                task.abort();
                // The result is the cancellation. Waiting for it ensures that the port is closed.
                let _ = task.await;
            }
        });
    }
}

async fn serve(mut listener: TcpListener, probes: Arc<Probes>) {
    let pages = Router::new()
        .route("/metrics", get(metrics))
        .route("/health", get(health))
        .route("/live", get(live))
        .route("/ready", get(ready))
        .with_state(probes);
    let mut open: VecDeque<AbortOnDropHandle<_>> = VecDeque::new();
    loop {
        let (stream, _) = Listener::accept(&mut listener).await;
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS {
            open.pop_front();
        }
        let pages = TowerToHyperService::new(pages.clone());
        let connection = http1::Builder::new().max_buf_size(BUFFER_BYTES).serve_connection(TokioIo::new(stream), pages);
        open.push_back(AbortOnDropHandle::new(tokio::spawn(connection)));
    }
}

async fn metrics(State(probes): State<Arc<Probes>>) -> impl IntoResponse {
    let page = probes.node.get().map(|node| ([(header::CONTENT_TYPE, TEXT)], node.metrics.registry.print()));
    page.ok_or((StatusCode::SERVICE_UNAVAILABLE, "loading the logs\n"))
}

async fn health(State(probes): State<Arc<Probes>>) -> (StatusCode, &'static str) {
    match probes.node.get().is_some_and(|node| is_serving(node) && !lacks_token_keys(node)) {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "not serving\n"),
    }
}

/// 200 whenever the process responds. A restart would not help a node that recovers logs or waits for its quorum.
async fn live() -> &'static str {
    "ok\n"
}

/// 200 from the moment at which the next node of a rolling restart may stop. With `?in-sync`, only while that
/// holds. It is a parameter and not a route, so that a probe also works with an image that does not know it.
async fn ready(State(probes): State<Arc<Probes>>, uri: Uri) -> (StatusCode, String) {
    let readiness = match (probes.readiness(), probes.node.get()) {
        (Ok(()), Some(node)) if uri.query() == Some("in-sync") => probes.availability(node).await,
        (readiness, _) => readiness,
    };
    match readiness {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}

/// False for a broker that starts, is fenced or has all its directories offline, and for a node that is only a
/// controller while it cannot reach the active controller.
fn is_serving(node: &Node) -> bool {
    match node.broker {
        Some(_) => {
            node.cluster
                .image()
                .broker(node.id)
                .is_some_and(|it| it.is_active() && it.incarnation_id == node.incarnation_id)
                && node.directories.iter().any(|it| !it.is_offline())
        }
        None => node.kraft.reaches_controller(),
    }
}

/// Does an OAUTHBEARER listener reject every token because it has no key?
fn lacks_token_keys(node: &Node) -> bool {
    node.doors.iter().filter_map(|door| door.bearer()?.keys()).any(|keys| keys.now().is_empty())
}

/// Counts this node's replicas outside the ISR. A replica that a reassignment is adding was never in it.
fn replicas_out_of_sync(node: &Node) -> usize {
    let image = node.cluster.image();
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    let own = partitions.filter(|it| it.replicas.contains(&node.id) && !it.adding_replicas.contains(&node.id));
    own.filter(|it| !it.isr.contains(&node.id)).count()
}
