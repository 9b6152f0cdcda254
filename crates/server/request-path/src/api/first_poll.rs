//! `FirstPoll`: a request's right to have its batches written together with those of the requests that arrived with it.
//!
//! A request's first poll is always followed by two things, without a wake-up: [`Session::flush_appends`], and a second
//! poll. The connection does both when it has started all requests that it has read ([`net::Service::flush_appends`]).
//! For a large request, `in_turns` in `serve.rs` does them. No later poll has this guarantee.
//!
//! [`SharedWrite`] relies on it, and only a [`FirstPoll`] can create one. A handler receives that token when the
//! connection starts it, and can neither create nor copy one. The compiler cannot see a token that is kept across a
//! wait, so debug builds assert that it is used in the first poll.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use net::Reply;
use pin_project_lite::pin_project;
use replica_manager::partition::Partition;

use super::serve::{NotStarted, Undecoded};
use crate::request::{Context, Outcome, Session};

thread_local! {
    /// In debug builds: this thread is in the first poll of a handler that has a token.
    static IS_FIRST_POLL: Cell<bool> = const { Cell::new(false) };
}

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
        debug_assert!(IS_FIRST_POLL.get(), "the request has waited, so no shared write follows this poll");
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

pin_project! {
    /// A handler that keeps `IS_FIRST_POLL` up to date.
    struct Tracked<F> {
        #[pin]
        handler: F,
        is_first_poll: bool,
    }
}

impl<F: Future> Future for Tracked<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, task: &mut std::task::Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if cfg!(debug_assertions) {
            // Taking the flag makes it false for all later polls.
            IS_FIRST_POLL.set(std::mem::take(this.is_first_poll));
        }
        this.handler.poll(task)
    }
}

impl Undecoded {
    /// Decodes the request's body and starts its handler, like [`Undecoded::start`], and also gives the handler the
    /// request's only [`FirstPoll`]. It fails if the body is malformed, or may need more memory than its limit.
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
        self.start(move |context: Context, request: R| Tracked {
            handler: handler(context, request, FirstPoll(())),
            is_first_poll: true,
        })
    }
}
