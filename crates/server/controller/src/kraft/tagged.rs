//! Adds this node's `LogSummary` to the quorum's requests, and reads the peer's from the responses.

use quorum::message::LogSummary;
use replica_manager::peers::{Connection, PeerError};
use wire::{Api, Request};

/// A message that can carry a summary.
pub trait Tagged {
    /// The first version with tagged fields.
    const FLEXIBLE_FROM: i16;

    fn summary(&self) -> Option<LogSummary>;

    fn set_summary(&mut self, summary: &LogSummary);
}

macro_rules! tagged {
    ($($version:literal: $($message:ident)+;)+) => {$($(
        impl Tagged for wire::$message {
            const FLEXIBLE_FROM: i16 = $version;

            fn summary(&self) -> Option<LogSummary> {
                self.log_summary().and_then(LogSummary::decode)
            }

            fn set_summary(&mut self, summary: &LogSummary) {
                self.set_log_summary(summary.encode());
            }
        }
    )+)+};
}

tagged! {
    0: VoteRequest VoteResponse FetchSnapshotRequest FetchSnapshotResponse;
    0: UpdateRaftVoterRequest UpdateRaftVoterResponse;
    1: BeginQuorumEpochRequest BeginQuorumEpochResponse EndQuorumEpochRequest EndQuorumEpochResponse;
    12: FetchRequest FetchResponse;
}

/// A connection on which summaries are exchanged.
pub(super) struct TaggedConnection<'a> {
    pub(super) plain: &'a mut Connection,
    pub(super) own: LogSummary,
    /// Gets the peer's summary from each response, or `None` if that has none.
    pub(super) received: &'a mut Option<LogSummary>,
}

impl TaggedConnection<'_> {
    pub(super) fn version(&self, api: Api) -> Result<i16, PeerError> {
        self.plain.version(api)
    }

    /// Sends a request in the highest common version, and stores the response's summary in `received`.
    /// The request's summary describes this node's metadata log, so that the peer can tell whether both logs began with
    /// the same batch. A version without tagged fields carries none.
    pub(super) async fn ask<R>(&mut self, mut request: R) -> Result<R::Response, PeerError>
    where
        R: Request<Response: Tagged> + Tagged,
    {
        if self.version(Api::of::<R>())? >= R::FLEXIBLE_FROM {
            request.set_summary(&self.own);
        }
        let response = self.plain.ask(&request).await?;
        *self.received = response.summary();
        Ok(response)
    }
}
