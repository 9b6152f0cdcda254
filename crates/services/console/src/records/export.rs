//! Streams the records that a query selects as a file. The records of each partition are in the order of their offsets.

use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};

use super::export_format::Format;
use super::query::Query;
use super::reader::Event;
use super::scan::Matcher;
use super::slots::{self, Job, Kind, Output};
use super::source::{Extent, Source};
use super::transactions::Transactions;
use crate::frame::{Context, Error, Outcome, url};

const CHUNK_BYTES: usize = 64 << 10;
/// Only a limited number of searches and exports run at once, and a slow download would hold its slot without end.
const TIME_LIMIT: Duration = Duration::from_hours(1);

/// Responds with the file, which a job on a thread of its own writes in chunks.
pub(super) async fn download(context: Context) -> Outcome {
    let (format, extension) = match context.query("format") {
        "jsonl" | "" => (Format::JsonLines, "jsonl"),
        "csv" => (Format::Csv, "csv"),
        _ => return Err(Error::invalid("The format must be jsonl or csv.")),
    };
    // `source` is the topic with the way to show its records, and `extent` has the offsets to read in each partition.
    let (query, source, extent) = Query::resolve(&context).await?;
    // A file cannot say that it lacks a partition, so one that cannot be read fails the export.
    if let Some(failure) = extent.failures.sentences().first() {
        return Err(Error::unavailable(format!(
            "{failure} Export the other partitions one at a time, or try again later."
        )));
    }

    let disposition = format!("attachment; filename=\"{}.{extension}\"", url::segment(&source.topic));
    let job: Job<String> = Box::new(move |source, output| {
        Box::pin(async move {
            let written = tokio::time::timeout(TIME_LIMIT, write(source, query, extent, format, output)).await;
            written.unwrap_or_else(|_| Err(Error::unavailable("The export took over an hour. Select fewer records.")))
        })
    });
    let mut chunks = slots::spawn(&context, Kind::Search, source, job).await?;

    // An early error still gets a page. A later one aborts the response, so the browser reports a failed download.
    let first = chunks.next().await.transpose()?;
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(chunks));
    Ok(([(header::CONTENT_TYPE, format.content_type()), (header::CONTENT_DISPOSITION, &disposition)], body)
        .into_response())
}

/// Sends the lines of all matching records to `output`. `source` is the topic with the way to show its records, and
/// `extent` has the offsets to read in each partition. A partition or a batch that cannot be read fails the export.
async fn write(
    source: Source,
    query: Query,
    extent: Extent,
    format: Format,
    output: &Output<String>,
) -> Result<(), Error> {
    let mut reader = query.reader_of_all(&source, &extent);
    let columns = &source.view.columns;
    let mut matcher = Matcher::new(&source, query.filter, query.scope);
    let mut transactions = Transactions::default();
    // A CSV file starts with a header line. For JSON lines, this is empty.
    let mut chunk = format.first_line(columns);
    while let Some(event) = reader.next().await {
        // `is_due` says whether to send the chunk now.
        let is_due = match event {
            Event::Record(record) => {
                if matcher.accepts(&record).await {
                    // The mark says whether the record's transaction is aborted or still open. `[true; 2]` decodes both
                    // the key and the value.
                    let mark = transactions.mark(&source, &record).await;
                    chunk += &format.line(&record, mark, matcher.decoding.decode(&record, [true; 2]).await, columns);
                }
                chunk.len() >= CHUNK_BYTES
            }
            Event::Failed(_, error) => return Err(error.into()),
            // A batch is corrupt or exceeds the reader's limits.
            Event::Skipped(sentence) => return Err(Error::invalid(sentence)),
            // A partition has ended, or some time has passed. Even an empty chunk keeps the connection from timing out.
            // `matcher.records` counts all records read, matching or not. The first chunk starts the response, so it
            // waits until one of them has shown that the user may read the topic.
            Event::Finished(_) | Event::Progress => matcher.records > 0,
        };
        if is_due {
            output.send(std::mem::take(&mut chunk)).await;
        }
    }
    output.send(chunk).await;
    Ok(())
}
