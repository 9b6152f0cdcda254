//! The metrics and the probes. Like a node's, they need no authentication, so they show counts and no names.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::routing::get;
use http_server::{BindError, Listener, OpenAccess, Server, ServerConfig};
use manifests::Kind;
use observe::Registry;

/// Prometheus' text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Default)]
pub(crate) struct Metrics {
    registry: Registry,
    is_ready: AtomicBool,
}

/// The resources of one kind.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) all: usize,
    pub(crate) failed: usize,
    pub(crate) removals: usize,
}

impl Metrics {
    /// A replica is ready if it stands by, or holds the Lease and has listed all kinds.
    pub(crate) fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Relaxed);
    }

    /// Also clears the readiness, and resets the gauges, which describe only this replica's present term as leader.
    pub(crate) fn set_leader(&self, is_leader: bool) {
        self.registry.gauge("vltava_operator_leader", &[]).set(is_leader.into());
        self.set_ready(false);
        self.set_orphaned(0);
        for kind in Kind::ALL {
            self.set_counts(kind, Counts::default());
        }
    }

    pub(crate) fn set_counts(&self, kind: Kind, counts: Counts) {
        for (name, count) in [
            ("vltava_operator_resources", counts.all),
            ("vltava_operator_failed_resources", counts.failed),
            ("vltava_operator_pending_removals", counts.removals),
        ] {
            self.registry.gauge(name, &[("kind", kind.resource_kind())]).set(count as i64);
        }
    }

    /// Sets the number of topics that are kept without a resource.
    pub(crate) fn set_orphaned(&self, topics: usize) {
        self.registry.gauge("vltava_operator_orphaned_topics", &[]).set(topics as i64);
    }

    pub(crate) fn count_reconciliation(&self, kind: Kind, has_failed: bool) {
        let labels = [("kind", kind.resource_kind()), ("result", if has_failed { "failure" } else { "success" })];
        self.registry.counter("vltava_operator_reconciliations_total", &labels).add(1);
    }

    pub(crate) fn count_change(&self, kind: Kind) {
        self.registry.counter("vltava_operator_changes_total", &[("kind", kind.resource_kind())]).add(1);
    }
}

/// Starts the HTTP server for the metrics and Kubernetes' probes. It runs until the result is dropped.
/// The server shares the operator's thread, so `/live` fails if that is stuck.
pub(crate) async fn serve(metrics: Arc<Metrics>, listener: Listener) -> Result<Server, BindError> {
    type Shared = State<Arc<Metrics>>;
    let router = Router::new()
        .route("/metrics", get(async |shared: Shared| ([(header::CONTENT_TYPE, TEXT)], shared.registry.print())))
        .route("/live", get(async || "live\n"))
        .route("/ready", get(async |shared: Shared| readiness(&shared)));
    let bound = Server::bind(ServerConfig { listeners: vec![listener], ..ServerConfig::default() }).await?;
    // `OpenAccess` admits every caller without authentication.
    Ok(bound.serve(router.with_state(metrics), Arc::new(OpenAccess::default())))
}

fn readiness(metrics: &Metrics) -> (StatusCode, &'static str) {
    match metrics.is_ready.load(Relaxed) {
        true => (StatusCode::OK, "ready\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "the Lease or the resources cannot be read yet; see the log\n"),
    }
}
