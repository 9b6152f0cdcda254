//! The unread records behind the offsets of groups, for the lag in the console and on the command line.
//!
//! The leader searches as it does for the lag metrics, and a coordinator adds the time from which those metrics count
//! the record's age.
//!
//! Authorization: Read on each topic. Other queries get no report.

use std::ops::Range;

use activity_reports::backlog::{BacklogQuery, BacklogReport, MAX_QUERIES};
use batch::{BatchView, Batches, Records};
use broker_state::node::Node;
use bytes::Bytes;
use replica_manager::partition::{Isolation, Partition};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{Offset, Uuid};

use crate::lag::logs;

/// About the memory of the largest report, and of the work on it.
pub(super) const MAX_BYTES: usize = 6 << 20;
/// The bytes of logs that one request, and one query in it, may read to find gaps.
const MAX_GAP_BYTES: usize = 4 << 20;
const MAX_GAP_BYTES_PER_QUERY: usize = 256 << 10;
/// The gaps in one response.
const MAX_GAPS: usize = 50_000;

/// The limits that remain for the other queries of a request.
struct Budget {
    /// The batches without readable records that the searches may still skip.
    skipped_batches: usize,
    /// The bytes of logs that may still be read to find gaps.
    bytes: usize,
    /// The gaps that may still be reported. A gap is a range of offsets without a record for consumers, such as a
    /// transaction marker.
    gaps: usize,
}

/// Returns a report for each query about which this broker knows something. A report names its query by the index.
pub(super) async fn report(context: &Context, queries: &[BacklogQuery]) -> Vec<BacklogReport> {
    let image = context.node.cluster.image();
    let mut allowed: Vec<(usize, Uuid, BacklogQuery)> = Vec::new();
    for (index, query) in queries.iter().enumerate().take(MAX_QUERIES) {
        let topic = image
            .topic(&query.topic)
            .filter(|topic| context.would_allow(Operation::Read, Resource::topic(&topic.name)));
        allowed.extend(topic.map(|topic| (index, topic.id, query.clone())));
    }
    if allowed.is_empty() {
        return Vec::new();
    }

    let node = context.node.clone();
    let search = move || {
        let mut budget = Budget { skipped_batches: logs::MAX_SKIPPED_PER_QUERY, bytes: MAX_GAP_BYTES, gaps: MAX_GAPS };
        let reports = allowed.iter().map(|(index, topic, query)| evaluate(&node, *index, *topic, query, &mut budget));
        reports
            .filter(|report| report.unread.is_some() || report.waiting.is_some() || report.absent_ms.is_some())
            .collect()
    };
    tasks::blocking(search).await.unwrap_or_default()
}

/// Evaluates one query, whose `from` is the first offset that a group has not read. The broker adds what it knows as a
/// group coordinator and what it knows as the partition's leader. `index` is the query's position in the request.
fn evaluate(node: &Node, index: usize, topic: Uuid, query: &BacklogQuery, budget: &mut Budget) -> BacklogReport {
    let id = (topic, query.partition);
    // `gaps_end` is the offset up to which the report's list of gaps is complete.
    let mut report = BacklogReport { index, gaps_end: query.from, ..BacklogReport::default() };
    // The coordinator's part comes from the lag metrics' samples. `waiting` is the offset of the oldest unread record
    // and since when it has waited, or `None` unless a group of this broker was at `from` in the last sample.
    // `absent_ms` is the last known time at which the log did not have the offset `from` yet.
    {
        let backlogs = node.activity.lags.backlogs.lock();
        report.waiting = backlogs.waiting(id, query.from);
        report.absent_ms = backlogs.absent_at(id, query.from);
    }

    // Only the leader searches the log. `unread` is the offset before which there is nothing to read, and
    // `timestamp_ms` is that of the record there. The search returns `None` if the log cannot be read.
    let Some(partition) = logs::led(node, id) else { return report };
    let Some((unread, timestamp_ms)) = logs::search(node, &partition, query.from, &mut budget.skipped_batches) else {
        return report;
    };
    report.unread = Some(unread);
    report.timestamp_ms = timestamp_ms;

    // `gap_bytes` is how much of the log the caller wants searched for gaps. Only the local disk is searched, not the
    // object store. If the search ends early, `gaps_end` shows how far it has come.
    let bytes = query.gap_bytes.min(MAX_GAP_BYTES_PER_QUERY).min(budget.bytes);
    if bytes > 0 && query.from >= partition.local_start() {
        find_gaps(&partition, bytes, &mut report, budget);
    }
    report
}

/// Advances `gaps_end` as far as the bytes allow, and not into an open transaction.
/// Adds the gaps that it passes to the report. `None` means that a read failed or a limit was reached; the report is
/// then still complete up to `gaps_end`.
fn find_gaps(partition: &Partition, max_bytes: usize, report: &mut BacklogReport, budget: &mut Budget) -> Option<()> {
    let last_stable_offset = partition.readable_end(Isolation::Committed);
    // `read_own` reads up to the log end, so the loop must stop at the last stable offset itself.
    let slice = partition.read_own(report.gaps_end, max_bytes as u32).ok()??;
    let bytes = slice.read().ok()?;
    budget.bytes = budget.bytes.saturating_sub(bytes.len());

    // The last batch of a read can be incomplete.
    for batch in Batches::stored(&bytes)
        .map_while(Result::ok)
        .take_while(|batch| batch.header().base_offset() < last_stable_offset)
    {
        let end = batch.header().next_offset();
        // The empty range at the end turns the offsets after the batch's last readable record into a gap too.
        for records in readable_offsets(partition, &bytes, &batch)?.into_iter().chain(std::iter::once(end..end)) {
            if records.start > report.gaps_end {
                budget.gaps = budget.gaps.checked_sub(1)?;
                report.gaps.push(report.gaps_end..records.start);
            }
            report.gaps_end = report.gaps_end.max(records.end);
        }
    }
    Some(())
}

/// The offsets of a batch that a consumer gets, in order. `None` if they cannot be read within the limits.
fn readable_offsets(partition: &Partition, bytes: &Bytes, batch: &BatchView<'_>) -> Option<Vec<Range<Offset>>> {
    // Messages of the legacy formats 0 and 1 are not examined, so they end the search.
    let header = Some(batch.header()).filter(|header| !header.is_legacy())?;
    let offsets = header.base_offset()..header.next_offset();
    if header.is_control() || header.count() == 0 {
        return Some(Vec::new());
    }
    // The search for a readable record skips aborted batches. With a limit of 0 it ends at such a batch, and returns
    // no timestamp (`.1`).
    let first = offsets.start.max(partition.log_start());
    if header.is_transactional() && partition.log().first_unread(first, &mut 0).ok()?.1.is_none() {
        return Some(Vec::new());
    }
    // The batch has a record for each of its offsets, so the records need not be decoded.
    if i64::from(header.count()) == offsets.end - offsets.start {
        return Some(Vec::from([offsets]));
    }

    // Compaction has removed some records.
    let records = Records::new(&bytes.slice_ref(batch.bytes())).ok()?;
    records.map(|record| record.ok().map(|record| record.offset..record.offset + 1)).collect()
}
