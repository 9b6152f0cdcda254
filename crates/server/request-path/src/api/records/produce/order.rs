//! `RequestOrder`: keeps a connection's later requests from overtaking one that waits before it has queued its batches.
//!
//! Such a request waits for a transaction coordinator, or during a controlled shutdown. It then writes its own batches.

use crate::request::{Context, Postponed, Session};

/// A request's position among those of its connection.
pub(super) struct RequestOrder<'s> {
    session: &'s Session,
    postponed: Option<Postponed<'s>>,
}

impl<'s> RequestOrder<'s> {
    pub(super) fn of(session: &'s Session) -> RequestOrder<'s> {
        RequestOrder { session, postponed: None }
    }

    /// The connection starts no further request until `self` is dropped. Every wait before the write needs this.
    pub(super) fn block_later_requests(&mut self) {
        self.postponed.get_or_insert_with(|| self.session.postpone());
    }

    /// Has the request waited? The connection has then written the batches of its other requests without it.
    pub(super) fn has_waited(&self) -> bool {
        self.postponed.is_some()
    }

    /// A broker in a controlled shutdown appends nothing while it hands over its leaderships, so that its followers catch up.
    pub(super) async fn wait_for_leader_handover(&mut self, context: &Context) {
        let handing_over = &context.node.broker().handing_over;
        if handing_over.get() {
            self.block_later_requests();
            // Rare waits are boxed. Their state would otherwise be allocated and copied for every request.
            Box::pin(handing_over.wait_for(|is_handing_over| !is_handing_over)).await;
        }
    }
}
