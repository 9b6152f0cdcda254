//! Describes the changes of each administrative request for the history of changes (`vltava.history.enable`).
//!
//! The values before a change are those in this node's metadata when the request arrives, and the values after it are
//! the request's. So a denied attempt shows what it wanted. The metadata may be out of date, so a value is recorded
//! even if it looks unchanged.

mod cluster;
mod configs;
mod groups;
mod security;
mod tokens;
mod topics;
mod transactions;

pub(crate) use topics::{begin_auto_creation, settle_creation};

use request_path::request::{Context, Outcome, PendingChanges};

/// A request that changes the cluster.
pub(super) trait Administrative: wire::Request {
    /// Whether the request may turn the history on, and so must be described while it is off.
    const MAY_ENABLE: bool = false;

    /// Adds the changes that the request wants. A request that only validates has none.
    fn describe(&self, context: &Context, pending: &mut PendingChanges);

    /// Records the outcome of each change, given its error code in the response.
    fn settle(response: &Self::Response, pending: &mut PendingChanges);
}

/// Runs a handler, and records in the history what it has changed or denied. If the handler sends no response, or this
/// future is cancelled, the changes may still take effect, so dropping `pending` records them as unconfirmed.
pub(super) async fn record<R, O, F>(
    context: Context,
    request: R,
    handler: impl FnOnce(Context, R) -> F,
) -> Outcome<R::Response>
where
    R: Administrative,
    O: Into<Outcome<R::Response>>,
    F: Future<Output = O>,
{
    // `begin_changes` returns `None` for a request that another broker has forwarded, because that broker records it.
    // It also does so for a node's own request to a controller, and for a client that has not authenticated.
    let mut pending = (R::MAY_ENABLE || context.keeps_history()).then(|| context.begin_changes()).flatten();
    if let Some(pending) = &mut pending {
        request.describe(&context, pending);
    }

    let outcome = handler(context, request).await.into();
    if let (Some(pending), Some(response)) = (&mut pending, outcome.response()) {
        R::settle(response, pending);
    }
    outcome
}

/// Formats the numbers as `1,2,3`.
fn list(numbers: &[i32]) -> String {
    numbers.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}
