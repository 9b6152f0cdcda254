//! Counts the records of a selection by the value of one column.

use std::collections::BTreeMap;
use std::time::Duration;

use askama::Template;
use futures_util::StreamExt;
use record_filter::{Column, Fields};
use serde::Serialize;
use tokio::time::Instant;
use types::SharedSort;

use super::decode::Decoded;
use super::query::Query;
use super::reader::Event;
use super::row::{Detail, Shown};
use super::scan::Matcher;
use super::slots::{self, Job, Kind};
use super::source::{Extent, Source};
use crate::frame::{Context, Error, Link, Outcome, fmt};

/// The page waits for the counts.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Records with further values, or with longer ones, are counted together.
const MAX_VALUES: usize = 10_000;
const MAX_VALUE_BYTES: usize = 300;
const MAX_ROWS: usize = 100;
/// The unreadable batches and partitions that the page names.
const MAX_WARNINGS: usize = 8;

#[derive(Serialize, Template)]
#[template(path = "records/counts.html")]
struct Page {
    topic: String,
    column: String,
    #[serde(skip)]
    list: Link,
    #[serde(flatten)]
    counts: Counts,
}

#[derive(Default, Serialize)]
struct Counts {
    /// The most frequent values.
    rows: Vec<Count>,
    /// The number of records that match the selection, and of those that are in no row.
    records: u64,
    others: u64,
    /// False if the time limit has ended the scan.
    is_complete: bool,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Count {
    value: Shown,
    records: u64,
}

impl Counts {
    fn share(&self, records: &u64) -> String {
        format!("{:.1} %", *records as f64 * 100.0 / self.records as f64)
    }
}

/// Counts by the column in the parameter `by`, or by the key.
pub(super) async fn show(context: Context) -> Outcome {
    // The source reads the topic, and the extent has the selected offsets of its partitions, with the partitions that
    // have failed.
    let (query, source, extent) = Query::resolve(&context).await?;
    let typed = Some(context.query("by")).filter(|typed| !typed.is_empty()).unwrap_or("key");
    let Ok(Ok([column])) = Column::list(typed).map(<[Column; 1]>::try_from) else {
        return Err(Error::invalid("Count by one field, such as key, value.status or header.source."));
    };
    let topic = source.topic.to_string();
    let name = column.name().to_owned();
    let list = query.link.clone();

    // The job runs on a thread of its own, takes one of the slots for searches, and sends a single result.
    let job: Job<Counts> = Box::new(move |source, output| {
        Box::pin(async move {
            output.send(count(source, query, extent, column).await?).await;
            Ok(())
        })
    });
    let mut results = slots::spawn(&context, Kind::Search, source, job).await?;
    let counts = results.next().await.transpose()?.unwrap_or_default();
    context.page(&format!("Counts in {topic}"), &Page { topic, column: name, list, counts })
}

/// Reads the selected records until the time limit, and returns the most frequent values of `column`.
/// `source` reads the topic, `query` has the user's filter, and `extent` has the offsets to read in each partition,
/// with the partitions that have failed already.
async fn count(source: Source, query: Query, extent: Extent, column: Column) -> Result<Counts, Error> {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut reader = query.reader_of_all(&source, &extent);
    // The matcher applies the filter and the selected time range, and decodes keys and values.
    let mut matcher = Matcher::new(&source, query.filter, query.scope);
    let mut failures = extent.failures;
    // Doubts are warnings about times in the query that are probably mistakes.
    let mut counts = Counts { is_complete: true, warnings: query.doubts, ..Counts::default() };
    // The key `None` counts the records that lack the field.
    let mut by_value: BTreeMap<Option<Vec<u8>>, u64> = BTreeMap::new();
    let mut undecoded: Option<String> = None;

    while let Some(event) = reader.next().await {
        match event {
            Event::Record(record) => {
                if !matcher.accepts(&record).await {
                    continue;
                }
                // Only the part that the column reads is decoded: the key (0) or the value (1).
                let [key, value] = matcher.decoding.decode(&record, [0, 1].map(|part| column.reads(part))).await;
                for part in [key, value] {
                    if let Some(Err(reason)) = &part.outcome {
                        undecoded.get_or_insert_with(|| reason.to_string());
                    }
                }

                // `or` gives the decoded JSON, or else the record's own bytes.
                let parts = [key.or(record.key.as_deref()), value.or(record.value.as_deref())];
                // `text` joins the column's values, and stops once they exceed the limit. A longer result may thus be
                // incomplete, so it gets no row and counts among `others`.
                let found = Fields::new(&record, parts).text(&column, MAX_VALUE_BYTES);
                let is_short = found.as_ref().is_none_or(|found| found.len() <= MAX_VALUE_BYTES);
                counts.records += 1;
                if is_short && (by_value.len() < MAX_VALUES || by_value.contains_key(&found)) {
                    *by_value.entry(found).or_default() += 1;
                }
            }
            Event::Failed(partition, error) => _ = failures.0.insert(partition, error),
            // The reader has skipped a batch that it cannot read.
            Event::Skipped(sentence) if counts.warnings.len() < MAX_WARNINGS => counts.warnings.push(sentence),
            // The reader sends `Progress` from time to time, so that the deadline can be checked.
            Event::Progress if Instant::now() >= deadline => {
                counts.is_complete = false;
                break;
            }
            Event::Progress | Event::Finished(_) | Event::Skipped(_) => {}
        }
    }
    // A missing Read permission fails the page. Other failures are warnings.
    failures.check_access()?;

    // `matcher.warning` reports that the filter has seen keys or values that it could not decode.
    counts.warnings.extend(failures.sentences().into_iter().chain(matcher.warning()));
    if let Some(reason) = undecoded {
        counts.warnings.push(format!("Some records were counted without being decoded: {reason}."));
    }
    if by_value.len() >= MAX_VALUES {
        counts.warnings.push(format!("Only the first {} different values were counted.", fmt::count(MAX_VALUES)));
    }

    let mut values: Vec<_> = by_value.into_iter().collect();
    // The most frequent values come first. `shared_sort_by_key` works like `sort_by_key`.
    values.shared_sort_by_key(|(_, records)| u64::MAX - records);
    for (value, records) in values.into_iter().take(MAX_ROWS) {
        // The value is decoded already, so it is shown as it is, within the size of a table cell.
        counts.rows.push(Count { value: Shown::new(value.as_deref(), &Decoded::default(), Detail::CELL), records });
    }
    counts.others = counts.records - counts.rows.iter().map(|row| row.records).sum::<u64>();
    Ok(counts)
}
