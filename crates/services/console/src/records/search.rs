//! A search: a scan with a filter on a thread of its own, which reports its progress as server-sent events.

use std::time::Duration;

use askama::Template;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use serde_json::json;
use tokio::time::Instant;

use super::query::Query;
use super::results::{Pager, Results};
use super::slots::{self, Job, Kind};
use super::source::{Extent, Source};
use crate::frame::{Context, Error, Outcome};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// How the results get to the browser. After its time limit, a search stops with a link that continues it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// As events, with progress.
    Streaming,
    /// In the page itself, which waits for them.
    Waiting,
}

impl Mode {
    fn time_limit(self) -> Duration {
        if self == Mode::Streaming { Duration::from_mins(10) } else { Duration::from_secs(10) }
    }
}

/// The results so far, and whether the search has ended.
type Snapshot = (Results, bool);

/// Starts the search on one of the slots that limit how many searches run at once. `source` is the topic with the
/// user's clients, and `extent` has the offsets that the search may read. The stream has a snapshot after each
/// interval, or with `Mode::Waiting` only the last. Dropping the stream stops the search.
pub(super) async fn start(
    context: &Context,
    source: Source,
    query: Query,
    extent: Extent,
    mode: Mode,
) -> Result<BoxStream<'static, Result<Snapshot, Error>>, Error> {
    // `slots::spawn` passes `source` to the job, and turns what the job sends to `output` into the stream.
    let job: Job<Snapshot> = Box::new(move |source, output| {
        Box::pin(async move {
            let mut pager = Pager::new(source, query, extent);
            let deadline = Instant::now() + mode.time_limit();
            loop {
                // The scan runs for one interval, and continues where it has stopped. It is complete when it has found
                // one page of matching records or nothing is left to read.
                let is_complete = pager.scan.run(PROGRESS_INTERVAL).await;
                let is_last = is_complete || Instant::now() >= deadline;
                if is_last || mode == Mode::Streaming {
                    output.send((pager.results(is_complete).await?, is_last)).await;
                }
                if is_last {
                    return Ok(());
                }
            }
        })
    });
    slots::spawn(context, Kind::Search, source, job).await
}

/// Sends `progress` events, then `done` or `failed`.
pub(super) async fn events(context: Context) -> Outcome {
    let (query, source, extent) = Query::resolve(&context).await?;
    let event = |snapshot: Result<Snapshot, Error>| -> Result<Event, Error> {
        let (results, is_last) = snapshot?;
        let data = json!({"html": results.render()?, "scanned": results.scanned_records});
        Ok(Event::default().event(if is_last { "done" } else { "progress" }).data(data.to_string()))
    };
    let snapshots = start(&context, source, query, extent, Mode::Streaming).await;
    Ok(respond(&context, snapshots.map(|snapshots| snapshots.map(event).boxed())))
}

/// Turns errors into `failed` events, because a page's script cannot read the body of a rejected event stream.
pub(super) fn respond(context: &Context, events: Result<BoxStream<'static, Result<Event, Error>>, Error>) -> Response {
    let events = events.unwrap_or_else(|error| stream::iter([Err(error)]).boxed());
    let failed = |error: Error| Event::default().event("failed").data(json!({"message": error.message}).to_string());
    context.events(events.map(move |event| event.unwrap_or_else(failed)).boxed())
}
