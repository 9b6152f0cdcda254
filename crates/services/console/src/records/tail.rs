//! The live tail: new records as server-sent events, at a rate that a person can follow.
//!
//! Each round scans what has arrived since the last one, from the newest record backwards. What does not fit the round
//! is counted and skipped, so the tail never falls behind.

use std::time::Duration;

use askama::Template;
use axum::response::sse::Event;
use serde_json::json;

use super::cursor::{self, Cursor};
use super::query::Query;
use super::results::MAX_CURSOR_BYTES;
use super::row::Row;
use super::scan::{Direction, Matcher, Scan};
use super::search;
use super::slots::{self, Job, Kind, Output};
use super::source::{Scope, Source};
use super::view::View;
use crate::frame::{Context, Error, Link, Outcome, fmt};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ROUND_DURATION: Duration = Duration::from_secs(1);
const MAX_RECORDS_PER_ROUND: usize = 25;

/// The rows of one round, newest first.
#[derive(Template)]
#[template(path = "records/tail.html")]
struct Round<'a> {
    view: &'a View,
    rows: Vec<Row>,
    skipped_offsets: u64,
}

/// The event stream for a query. A tail has no start, end or order to choose.
pub(super) fn link(query: &Query) -> Link {
    // An empty value removes a parameter.
    ["offset", "since", "until", "order"].into_iter().fold(query.link_to("tail"), |link, name| link.with(name, ""))
}

/// Sends a `records` event at the start and whenever something has changed. Its `after` resumes a paused tail.
pub(super) async fn events(context: Context) -> Outcome {
    let (query, source, _) = Query::resolve(&context).await?;
    let job: Job<Event> = Box::new(move |source, output| Box::pin(follow(source, query, output)));
    // The job runs on a thread of its own. It is dropped with the stream, or when the session ends.
    let events = slots::spawn(&context, Kind::Tail, source, job).await;
    Ok(search::respond(&context, events))
}

/// Runs the rounds until an error occurs or the job is dropped. `source` is the topic with the user's clients, and
/// `query` has the parameters of the URL.
async fn follow(source: Source, mut query: Query, output: &Output<Event>) -> Result<(), Error> {
    // A tail keeps the query's partition, but not its time range.
    let scope = Scope { partition: query.scope.partition, ..Scope::default() };
    // `seen` has the offset in each partition up to which the tail has come. A resumed tail gets it from the URL.
    let mut seen = query.paging.take().map(|(_, cursor)| cursor).unwrap_or_default();
    // The matcher decodes the records, and decides which of them pass the filter.
    let mut matcher = Matcher::new(&source, query.filter.clone(), scope);
    let mut initial_partition_count = None;
    let mut reported_warnings = None;

    loop {
        // `extent` looks up the current offset range of each partition, and has the failures of single partitions.
        let extent = source.extent(scope).await?;
        let first_added_partition = *initial_partition_count.get_or_insert(extent.partition_count);
        let ranges = extent.ranges.iter().map(|(partition, offsets)| {
            // A partition that was added during the tail is read from its start.
            let default_start = if *partition as usize >= first_added_partition { offsets.start } else { offsets.end };
            let start = seen.get(partition).map_or(default_start, |seen| (*seen).clamp(offsets.start, offsets.end));
            (*partition, start..offsets.end)
        });

        let mut scan = Scan::new(source.clone(), matcher, ranges.collect(), Direction::Older, MAX_RECORDS_PER_ROUND);
        scan.failures = extent.failures;
        let has_news = scan.unread() > 0;
        // `run` returns false if its time has ended before the round is complete.
        if !scan.run(MAX_ROUND_DURATION).await {
            // The time may have ended during a fetch. Its records are here now, and must not count as skipped.
            scan.run(Duration::ZERO).await;
        }

        let mut rows = scan.rows().await;
        // A dead letter links to the record that has failed, unless that one is deleted.
        super::original::mark_gone(&source.admin, &mut rows).await;
        // `remaining` counts the offsets that this round has not covered. The next round starts after them.
        let round = Round { view: &query.view, rows, skipped_offsets: scan.remaining() };
        // A missing ACL on the topic ends the tail. The failures of single partitions do not.
        scan.failures.check_access()?;
        seen.extend(extent.ranges.iter().map(|(partition, offsets)| (*partition, offsets.end)));

        // Nothing is reported before the first round, so that round always sends an event.
        let warnings = Some(scan.warnings().join(" "));
        if has_news || warnings != reported_warnings {
            output.send(event(&round, &seen, warnings.as_deref())?).await;
        }
        // The matcher is kept for its cached schemas and its counts.
        matcher = scan.matcher;
        reported_warnings = warnings;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// The event of one round. Its cursor `after` is null if it is too long for a URL.
fn event(round: &Round<'_>, seen: &Cursor, warning: Option<&str>) -> Result<Event, Error> {
    let after = Some(cursor::format(seen)).filter(|text| text.len() <= MAX_CURSOR_BYTES);
    let data = json!({"html": round.render()?, "after": after, "warning": warning});
    Ok(Event::default().event("records").data(data.to_string()))
}
