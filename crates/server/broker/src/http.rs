//! Metrics and health over HTTP, on a listener of their own: `/metrics` (Prometheus text), `/health`, and the probes
//! `/live` and `/ready`. They have a thread of their own, so they respond while a disk blocks the worker threads.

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
use broker_state::node::Node;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use runtime::Port;
use tasks::TaskGroup;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wire::fitness::Cause;

/// Prometheus' text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The maximum number of connections of one listening socket, each of which may keep a response in memory. A further
/// one closes the oldest, so idle connections cannot lock out a scraper.
const CONNECTIONS: usize = 8;
/// The size limit of a request's head.
const BUFFER_BYTES: usize = 16 * 1024;

/// What the HTTP handlers know of the node.
pub(crate) struct Probes {
    /// Absent while the logs are loaded.
    node: OnceLock<Arc<Node>>,
    has_started: AtomicBool,
    /// Whether `/ready` has passed once.
    was_ready: AtomicBool,
    /// Whether the other nodes have reached this one's advertised address once.
    was_reached: AtomicBool,
    /// Printing the metrics can wait for a disk, so only one thread does it at a time.
    printer: Arc<Semaphore>,
}

impl Probes {
    /// Fails until the other nodes have reached this one's advertised address once, and while `in_sync::check` does not
    /// count the node as available.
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
        // The report's `has_caught_up` means that this node has reached the high watermark of the metadata log once.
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

/// The thread that serves HTTP. It ends when this is dropped.
pub(crate) struct Endpoint {
    probes: Arc<Probes>,
    stop: CancellationToken,
    thread: Option<AbortOnDropHandle<()>>,
}

impl Endpoint {
    /// Starts to serve on the port, if there is one.
    pub(crate) fn start(port: Option<Port>) -> Endpoint {
        let (node, has_started, was_ready, was_reached) = Default::default();
        let probes =
            Arc::new(Probes { node, has_started, was_ready, was_reached, printer: Arc::new(Semaphore::new(1)) });
        let stop = CancellationToken::new();
        let thread =
            port.map(|port| AbortOnDropHandle::new(tokio::spawn(serve_port(port, probes.clone(), stop.clone()))));
        Endpoint { probes, stop, thread }
    }

    pub(crate) fn probes(&self) -> Arc<Probes> {
        self.probes.clone()
    }

    /// Reports on this node from now on, until its background work stops.
    pub(crate) fn attach(self, node: &Arc<Node>, background: &TaskGroup) {
        let Endpoint { probes, stop, thread } = self;
        probes.node.get_or_init(|| node.clone());
        let stopping = background.token().clone();
        background.spawn_to_end(async move {
            stopping.cancelled().await;
            stop.cancel();
            if let Some(thread) = thread {
                // Waiting for it ensures that the port is closed.
                // The result is ignored, because the node is stopping anyway.
                let _ = thread.await;
            }
        });
    }
}

/// Serves HTTP on all sockets of the port, on a thread and a runtime of its own, until `stop` is cancelled.
async fn serve_port(port: Port, probes: Arc<Probes>, stop: CancellationToken) {
    // A socket belongs to the runtime that polls it, so it is detached here and registered again on the new thread.
    let sockets: Vec<_> = port.into_sockets().map(TcpListener::into_std).collect();
    let work = async move {
        let listeners = sockets.into_iter().filter_map(|socket| {
            let listener = socket.and_then(TcpListener::from_std);
            listener.inspect_err(|error| tracing::error!(%error, "cannot serve the metrics listener")).ok()
        });
        stop.run_until_cancelled(tasks::join_all(listeners.map(|listener| serve(listener, probes.clone())).collect()))
            .await;
    };
    if let Err(error) = tasks::run_isolated("http", Box::pin(work)).await {
        tracing::error!(%error, "cannot serve the metrics listener");
    }
}

/// Accepts connections forever, and serves each in a task.
async fn serve(mut listener: TcpListener, probes: Arc<Probes>) {
    let pages = Router::new()
        .route("/metrics", get(metrics))
        .route("/health", get(health))
        .route("/live", get(live))
        .route("/ready", get(ready))
        .with_state(probes);
    let mut open: VecDeque<AbortOnDropHandle<_>> = VecDeque::new();
    loop {
        // Unlike tokio's `accept`, that of axum's `Listener` retries after an error.
        let (stream, _) = Listener::accept(&mut listener).await;
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS {
            // Dropping the handle aborts the task of the oldest connection.
            open.pop_front();
        }
        let pages = TowerToHyperService::new(pages.clone());
        let connection = http1::Builder::new().max_buf_size(BUFFER_BYTES).serve_connection(TokioIo::new(stream), pages);
        open.push_back(AbortOnDropHandle::new(tokio::spawn(connection)));
    }
}

async fn metrics(State(probes): State<Arc<Probes>>) -> impl IntoResponse {
    let node = probes.node.get().cloned().ok_or((StatusCode::SERVICE_UNAVAILABLE, "loading the logs\n"))?;
    let permit = probes.printer.clone().acquire_owned().await;
    // The permit moves to the blocking thread, so that it is held even if the client disconnects.
    let page = tasks::blocking(move || {
        let _permit = permit;
        crate::metric_names::print(&node)
    });
    let failed = (StatusCode::INTERNAL_SERVER_ERROR, "cannot print the metrics\n");
    page.await.map(|page| ([(header::CONTENT_TYPE, TEXT)], page)).map_err(|_| failed)
}

/// 200 while the node serves and is fit, which means that it has no problem that keeps it from working.
async fn health(State(probes): State<Arc<Probes>>) -> (StatusCode, String) {
    let not_serving = (StatusCode::SERVICE_UNAVAILABLE, "not serving\n".to_owned());
    let Some(node) = probes.node.get() else { return not_serving };
    // An outage of the object store means that this node's only problem is denied writes to it, and that no other
    // broker is free of that problem. The brokers still serve all other topics, so a load balancer must keep them.
    let is_outage = !node.fitness.has_fit_peer()
        && node.fitness.problems().iter().all(|problem| problem.cause == Cause::DeniedStore);
    match health_problems(node) {
        Some(reason) if !is_outage => (StatusCode::SERVICE_UNAVAILABLE, format!("not serving: {reason}\n")),
        _ if !is_serving(node) || lacks_token_keys(node) => not_serving,
        reason => ok(reason),
    }
}

/// The cause and the remedy of each problem; `None` for a fit node.
fn health_problems(node: &Node) -> Option<String> {
    let problems = node.fitness.problems();
    let texts = problems
        .iter()
        .map(|problem| format!("{}: {}; {}", problem.cause.name(), problem.describe(), problem.cause.remedy()));
    (!problems.is_empty()).then(|| texts.collect::<Vec<_>>().join("\n"))
}

/// A problem that does not fail the check follows in a second line.
fn ok(problem: Option<String>) -> (StatusCode, String) {
    (StatusCode::OK, problem.map_or_else(|| "ok\n".to_owned(), |problem| format!("ok\n{problem}\n")))
}

/// 200 whenever the process responds. A restart would not help a node that recovers logs or waits for its quorum.
async fn live() -> &'static str {
    "ok\n"
}

/// 200 from the moment at which the next node of a rolling restart may stop. With `?in-sync`, 200 only while that still
/// holds. That is a parameter and not a route, so that a probe also works with a container image that does not know it.
async fn ready(State(probes): State<Arc<Probes>>, uri: Uri) -> (StatusCode, String) {
    // Only with `?in-sync` is `node` set, so that the plain probe ignores problems and availability.
    let node = probes.node.get().filter(|_| uri.query() == Some("in-sync"));
    let problem = node.and_then(|node| health_problems(node));
    let readiness = match (probes.readiness(), node) {
        // The problem fails the probe only if another broker is free of it: a fault that all brokers share must not
        // take all of them out of service. The reason stays empty, because the response shows the problem instead.
        (Ok(()), Some(node)) if problem.is_some() && node.fitness.has_fit_peer() => Err(String::new()),
        (Ok(()), Some(node)) => probes.availability(node).await,
        (readiness, _) => readiness,
    };
    match readiness {
        Ok(()) => ok(problem),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {}\n", problem.unwrap_or(reason))),
    }
}

/// False for a broker that starts, is fenced, is in controlled shutdown or has all its directories offline, and for a
/// node that is only a controller while it cannot reach the active controller.
fn is_serving(node: &Node) -> bool {
    match node.broker {
        Some(_) => {
            // The incarnation id shows that the registration is this process's, and not that of its predecessor.
            node.cluster
                .image()
                .broker(node.id)
                .is_some_and(|broker| broker.is_active() && broker.incarnation_id == node.incarnation_id)
                && node.directories.iter().any(|directory| !directory.is_offline())
        }
        None => node.kraft.reaches_controller(),
    }
}

/// Does an OAUTHBEARER listener reject every token because it has no key?
fn lacks_token_keys(node: &Node) -> bool {
    node.listener_security.iter().filter_map(|security| security.bearer()?.keys()).any(|keys| keys.now().is_empty())
}

/// Counts this node's replicas outside the ISR. A replica that a reassignment is adding was never in it.
fn replicas_out_of_sync(node: &Node) -> usize {
    let image = node.cluster.image();
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    let own = partitions
        .filter(|partition| partition.replicas.contains(&node.id) && !partition.adding_replicas.contains(&node.id));
    own.filter(|partition| !partition.isr.contains(&node.id)).count()
}
