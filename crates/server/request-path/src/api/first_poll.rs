//! `FirstPoll`: a request's right to have its batches written together with those of the requests that arrived with it.
//!
//! A request's first poll is always followed by two things, without a wake-up: [`Session::flush_appends`], and a second
//! poll. The connection does both when it has started all requests that it has read ([`net::Service::flush_appends`]).
//! For a large request, `in_turns` in `serve.rs` does them. No later poll has this guarantee.
//!
//! [`SharedWrite`] relies on it, and only a [`FirstPoll`] can create one. A handler receives that token when the
//! connection starts it, and can neither create nor copy one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use net::Reply;
use replicas::partition::Partition;

use super::serve::{NotStarted, Undecoded};
use crate::request::{Context, Outcome, Session};

/// The request has not waited yet. Its handler must give this token up before it waits for anything else, which
/// `RequestOrder` does for Produce.
pub(crate) struct FirstPoll(());

impl FirstPoll {
    /// Leaves the write queues of these partitions to the connection. The future completes when they are written.
    #[inline]
    pub(super) fn join_shared_write<'p>(
        self,
        session: &Session,
        partitions: impl Iterator<Item = &'p Arc<Partition>>,
    ) -> SharedWrite {
        session.add_pending_writes(partitions);
        SharedWrite { has_yielded: false }
    }
}

/// Returns `Pending` once. It checks nothing and registers no waker, because the second poll always follows the write.
#[must_use = "the batches are not written before this is awaited"]
pub(super) struct SharedWrite {
    has_yielded: bool,
}

impl Future for SharedWrite {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, _: &mut std::task::Context<'_>) -> Poll<()> {
        if self.has_yielded {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        Poll::Pending
    }
}

impl Undecoded {
    /// Like [`Undecoded::start`], and gives the handler its request's only [`FirstPoll`].
    #[inline]
    pub(super) fn start_with_first_poll<R, O, F>(
        self,
        handler: impl FnOnce(Context, R, FirstPoll) -> F,
    ) -> Result<Reply, Box<NotStarted>>
    where
        R: wire::Request,
        O: Into<Outcome<R::Response>>,
        F: Future<Output = O> + Send + 'static,
    {
        self.start(move |context: Context, request: R| handler(context, request, FirstPoll(())))
    }
}
