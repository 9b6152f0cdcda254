//! `RequestOrder`: keeps a connection's later requests from overtaking one that waits before it has queued its batches.
//!
//! Such a request waits for a transaction coordinator or the Schema Registry, or during a controlled shutdown. It then
//! writes its own batches.

use crate::api::first_poll::FirstPoll;
use crate::request::{Context, Postponed, Session};

/// A request's position among those of its connection.
pub(super) struct RequestOrder<'s> {
    session: &'s Session,
    progress: Progress<'s>,
}

/// Whether a request has waited, which decides who writes its batches.
pub(super) enum Progress<'s> {
    /// It has not, so the connection writes its batches with those of the other requests.
    FirstPoll(FirstPoll),
    /// It has, and the connection has written the batches of the other requests without it.
    Waited(Postponed<'s>),
}

impl<'s> RequestOrder<'s> {
    pub(super) fn of(session: &'s Session, first_poll: FirstPoll) -> RequestOrder<'s> {
        RequestOrder { session, progress: Progress::FirstPoll(first_poll) }
    }

    /// Gives up the shared write, and keeps the connection from starting further requests until this one has written
    /// its batches. Every wait before the write needs this.
    pub(super) fn block_later_requests(&mut self) {
        if matches!(self.progress, Progress::FirstPoll(_)) {
            // The connection starts no further request while this guard lives.
            self.progress = Progress::Waited(self.session.postpone());
        }
    }

    pub(super) fn into_progress(self) -> Progress<'s> {
        self.progress
    }

    /// A broker in a controlled shutdown appends nothing while it hands over its leaderships, so that its followers
    /// catch up.
    pub(super) async fn wait_for_leader_handover(&mut self, context: &Context) {
        let handing_over = &context.node.broker().handing_over;
        if handing_over.get() {
            self.block_later_requests();
            // Rare waits are boxed. Their state would otherwise be allocated and copied for every request.
            Box::pin(handing_over.wait_for(|is_handing_over| !is_handing_over)).await;
        }
    }
}
