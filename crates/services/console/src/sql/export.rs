//! Streams all rows of a query as a file.

use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use topic_sql::{Event, Task};

use super::run::{self, Running};
use crate::frame::{Context, Error, Outcome};

/// The parameter with which warnings do not fail the export.
pub(super) const ACCEPTS_WARNINGS: &str = "accept_warnings";
const CHUNK_BYTES: usize = 64 << 10;
/// A slow download would otherwise hold its slot without end.
const TIME_LIMIT: Duration = Duration::from_hours(1);
/// Until the first chunk, an error still gets a page. A later one aborts the response, and the download fails.
const FIRST_CHUNK_WAIT: Duration = Duration::from_secs(10);

/// Runs the query, and responds with its rows as CSV or JSON lines.
pub(super) async fn download(context: Context) -> Outcome {
    let (is_csv, name, content_type) = match context.query("format") {
        "jsonl" | "" => (false, "result.jsonl", "application/x-ndjson"),
        "csv" => (true, "result.csv", "text/csv; charset=utf-8"),
        _ => return Err(Error::invalid("The format must be jsonl or csv.")),
    };
    let mut form = context.form();
    // `options` records the errors of the query's fields in the form.
    let options = run::options(&mut form, TIME_LIMIT);
    if let Some(message) = run::FIELDS.into_iter().find_map(|field| form.error(field)) {
        return Err(Error::invalid(message));
    }

    // This takes one of the limited slots for queries. The text names the work to other users who wait for a slot.
    let mut running =
        Running::start(&context, options, Task::Once(form.raw("q").to_owned()), "an export of a query").await?;
    // `skip_errors` is the option to skip records that cannot be read. It also accepts warnings.
    let accepts_warnings = form.is_checked(ACCEPTS_WARNINGS) || form.is_checked("skip_errors");
    // The response starts only when the columns are known, so an error in the statement gets an error page.
    let columns = loop {
        match running.next().await? {
            // This adds the user's read of the topic to the cluster's history.
            Some(Event::Table { topic, .. }) => context.report_read(&topic),
            Some(Event::Columns(names)) => break names,
            Some(event) => check(&event, accepts_warnings)?,
            None => return Err(Error::invalid("The query has no result.")),
        }
    };

    // The channel holds one chunk, so the writing task waits for a slow download. It stops when the browser leaves,
    // which drops the receiver.
    let (sender, mut chunks) = mpsc::channel(1);
    tokio::spawn(async move {
        let writing = tokio::time::timeout(TIME_LIMIT, write(running, &columns, is_csv, accepts_warnings, &sender));
        let too_long = |_| Err(Error::unavailable("The export took over an hour. Select fewer records."));
        let outcome = tokio::select! {
            written = writing => written.unwrap_or_else(too_long),
            () = sender.closed() => Ok(()),
        };
        if let Err(error) = outcome {
            tracing::warn!(error = error.message, "an export of a query has failed");
            // The browser may have left.
            let _ = sender.send(Err(error)).await;
        }
    });

    // The status and the headers wait for the first chunk, so that an early failure still gets an error page.
    let first = chunks.recv().await.transpose()?;
    let body =
        Body::from_stream(stream::iter(first.map(Ok)).chain(stream::poll_fn(move |task| chunks.poll_recv(task))));
    let disposition = format!("attachment; filename=\"{name}\"");
    Ok(([(header::CONTENT_TYPE, content_type), (header::CONTENT_DISPOSITION, &disposition)], body).into_response())
}

/// A file cannot show a warning, and would look complete.
/// So a warning fails the export, unless the user has accepted warnings.
fn check(event: &Event, accepts_warnings: bool) -> Result<(), Error> {
    match event {
        Event::Warning(text) if !accepts_warnings => Err(Error::invalid(format!(
            "The export stopped at a warning: {text}. To export anyway, choose to skip records under Options."
        ))),
        _ => Ok(()),
    }
}

/// Sends the rows of the query to `sender` in chunks.
async fn write(
    mut running: Running,
    columns: &[String],
    is_csv: bool,
    accepts_warnings: bool,
    sender: &mpsc::Sender<Result<String, Error>>,
) -> Result<(), Error> {
    let started = tokio::time::Instant::now();
    let mut chunk = String::new();
    if is_csv {
        // Text that a spreadsheet would run as a formula gets an apostrophe, here and with `csv(true)` below. The
        // second value, which says so, is not needed.
        let names: Vec<String> = columns.iter().map(|name| record_filter::csv::guarded(name).0).collect();
        chunk = format!("{}{}\r\n", record_filter::csv::BYTE_ORDER_MARK, names.join(","));
    }
    while let Some(event) = running.next().await? {
        match &event {
            Event::Row(values) if is_csv => {
                chunk += &(values.iter().map(|value| value.csv(true).0).collect::<Vec<_>>().join(",") + "\r\n")
            }
            Event::Row(values) => chunk += &(topic_sql::json_object(columns.iter().zip(values)) + "\n"),
            _ => check(&event, accepts_warnings)?,
        }
        // Even an empty chunk keeps the connection from timing out.
        let is_waiting = matches!(event, Event::Progress { .. }) && started.elapsed() >= FIRST_CHUNK_WAIT;
        if chunk.len() >= CHUNK_BYTES || is_waiting {
            // If the browser has left, this future is about to be dropped.
            let _ = sender.send(Ok(std::mem::take(&mut chunk))).await;
        }
    }
    let _ = sender.send(Ok(chunk)).await;
    Ok(())
}
