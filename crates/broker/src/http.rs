//! Metrics and health over HTTP, on a listener of their own: `/metrics` (Prometheus text) and `/health`.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::node::Node;

/// Prometheus' text format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Each connection may hold a page. For one more the oldest is closed: who connects and says nothing keeps nobody out.
const CONNECTIONS: usize = 8;
/// The longest head of a request.
const BUFFER_BYTES: usize = 16 * 1024;

/// Serves until `stop`.
pub(crate) async fn serve(mut listener: TcpListener, node: Arc<Node>, stop: CancellationToken) {
    let pages = Router::new().route("/metrics", get(metrics)).route("/health", get(health)).with_state(node);
    let mut open: VecDeque<AbortOnDropHandle<_>> = VecDeque::new();
    while let Some((stream, _)) = stop.run_until_cancelled(Listener::accept(&mut listener)).await {
        open.retain(|connection| !connection.is_finished());
        if open.len() == CONNECTIONS {
            open.pop_front();
        }
        let pages = TowerToHyperService::new(pages.clone());
        let connection = http1::Builder::new().max_buf_size(BUFFER_BYTES).serve_connection(TokioIo::new(stream), pages);
        open.push_back(AbortOnDropHandle::new(tokio::spawn(connection)));
    }
}

async fn metrics(State(node): State<Arc<Node>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, TEXT)], node.metrics.registry.print())
}

/// 200 while the node serves. A broker gets 503 while it starts, is fenced or has all its directories offline,
/// and a node that is only a controller while it cannot reach the active controller.
async fn health(State(node): State<Arc<Node>>) -> impl IntoResponse {
    let serving = match node.broker {
        Some(_) => {
            node.cluster
                .image()
                .broker(node.id)
                .is_some_and(|it| it.is_active() && it.incarnation_id == node.incarnation_id)
                && node.directories.iter().any(|it| !it.is_offline())
        }
        None => node.kraft.reaches_controller(),
    };
    let (code, word) = if serving { (StatusCode::OK, "ok") } else { (StatusCode::SERVICE_UNAVAILABLE, "not serving") };
    (code, format!("{word}\n"))
}
