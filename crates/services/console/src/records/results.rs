//! One page of the list of records, with the links to its neighbours and the progress of its scan.

use std::sync::Arc;

use askama::Template;
use serde::Serialize;
use vltava_client::Admin;

use super::cursor::{self, Cursor};
use super::query::Query;
use super::row::Row;
use super::scan::{Direction, Matcher, Scan};
use super::source::{Extent, Source};
use super::view::View;
use crate::frame::{Error, Link, fmt};

const PAGE_SIZE: usize = 50;
/// With more partitions, a link leaves out those that are still where the first page starts.
const MAX_COMPLETE_CURSOR: usize = 100;
/// The HTTP server accepts 64 KiB of request headers.
pub(super) const MAX_CURSOR_BYTES: usize = 40_000;

#[derive(Template, Serialize)]
#[template(path = "records/results.html")]
pub(super) struct Results {
    #[serde(skip)]
    view: Arc<View>,
    rows: Vec<Row>,
    older: Option<Link>,
    newer: Option<Link>,
    /// False if the scan has stopped, or is still running, before it has filled the page or reached the end.
    is_complete: bool,
    /// Whether offsets follow in the direction of the scan.
    #[serde(skip)]
    has_more: bool,
    /// Where an incomplete scan continues.
    resume: Option<Link>,
    #[serde(skip)]
    is_search: bool,
    #[serde(skip)]
    is_oldest_first: bool,
    /// Whether the selected partitions have no records at all.
    #[serde(skip)]
    is_unused: bool,
    pub(super) scanned_records: u64,
    scanned_bytes: u64,
    /// The number of offsets in the direction of the scan, and how many of them it has covered.
    total_offsets: u64,
    covered_offsets: u64,
    /// What could not be read or decoded.
    warnings: Vec<String>,
}

/// The scan for the page that a query selects.
pub(super) struct Pager {
    admin: Admin,
    query: Query,
    extent: Extent,
    direction: Direction,
    /// Where the scan starts. A cursor has an offset for each partition: the boundary between older and newer records.
    start: Cursor,
    total_offsets: u64,
    pub(super) scan: Scan,
}

impl Pager {
    /// Prepares the scan from the query's cursor, or from its origin for the first page. `extent` has each partition's
    /// offsets.
    pub(super) fn new(source: Source, mut query: Query, extent: Extent) -> Pager {
        let (direction, mut start) = query.paging.take().unwrap_or((query.order, Cursor::new()));
        // An unavailable partition keeps its position for later pages.
        start.retain(|partition, _| extent.ranges.contains_key(partition) || extent.failures.0.contains_key(partition));
        // A partition that the cursor lacks starts at its origin, where the first page starts. A cursor from an old
        // link may lie outside the log, so it is clamped.
        let ranges = extent.ranges.iter().map(|(partition, offsets)| {
            let at = start.entry(*partition).or_insert_with(|| query.origin(offsets));
            *at = (*at).clamp(offsets.start, offsets.end);
            (*partition, if direction == Direction::Older { offsets.start..*at } else { *at..offsets.end })
        });
        let matcher = Matcher::new(&source, query.filter.clone(), query.scope);
        let admin = source.admin.clone();
        let mut scan = Scan::new(source, matcher, ranges.collect(), direction, PAGE_SIZE);
        scan.failures = extent.failures.clone();
        Pager { admin, query, extent, direction, start, total_offsets: scan.unread(), scan }
    }

    /// Builds the page from what the scan has found so far.
    /// `is_complete` says whether the scan has filled the page or reached the end.
    pub(super) async fn results(&mut self, is_complete: bool) -> Result<Results, Error> {
        let mut rows = self.scan.rows().await;
        // A missing Read permission fails the page. Other failures are warnings.
        self.scan.failures.check_access()?;
        // A row can be a dead letter: a copy of a record that could not be processed, which names its original. If that
        // is deleted, the row gets no link to it.
        super::original::mark_gone(&self.admin, &mut rows).await;
        // The scan for a previous page runs against the order of the list.
        if self.direction != self.query.order {
            rows.reverse();
        }

        // The cursor at which the scan has stopped. A partition that it could not read stays at its start.
        let mut end = self.start.clone();
        end.extend(self.scan.cursor());
        let mut warnings = self.scan.warnings();
        // The doubts are warnings about times in the query that the user has probably not meant.
        warnings.extend_from_slice(&self.query.doubts);

        // The page lies between these two cursors, and each link continues beyond one of them.
        let [lower, upper] = if self.direction == Direction::Older { [&end, &self.start] } else { [&self.start, &end] };
        let older = self.link(Direction::Older, lower, &mut warnings);
        let newer = self.link(Direction::Newer, upper, &mut warnings);
        let onward = if self.direction == Direction::Older { &older } else { &newer };
        // With a time range, empty offset ranges do not show that the partitions have no records.
        let has_time = self.query.scope.since_ms.or(self.query.scope.until_ms).is_some();
        Ok(Results {
            view: self.query.view.clone(),
            rows,
            resume: onward.clone().filter(|_| !is_complete),
            has_more: onward.is_some(),
            older,
            newer,
            is_complete,
            is_search: self.query.is_search(),
            is_oldest_first: self.query.order == Direction::Newer,
            is_unused: !has_time && warnings.is_empty() && self.extent.ranges.values().all(|range| range.is_empty()),
            scanned_records: self.scan.matcher.records,
            scanned_bytes: self.scan.matcher.bytes,
            total_offsets: self.total_offsets,
            covered_offsets: self.total_offsets - self.scan.unread(),
            warnings,
        })
    }

    /// The link to the records beyond a cursor, if there are any.
    fn link(&self, direction: Direction, cursor: &Cursor, warnings: &mut Vec<String>) -> Option<Link> {
        let ranges = &self.extent.ranges;
        // This returns `None` if every partition's cursor is at its edge.
        ranges.iter().find(|(partition, offsets)| {
            let edge = if direction == Direction::Older { offsets.start } else { offsets.end };
            cursor.get(partition) != Some(&edge)
        })?;
        let mut cursor = cursor.clone();
        if cursor.len() > MAX_COMPLETE_CURSOR {
            cursor.retain(|partition, at| ranges.get(partition).is_none_or(|range| self.query.origin(range) != *at));
        }
        let text = cursor::format(&cursor);
        if text.len() > MAX_CURSOR_BYTES {
            let advice = "Select one partition or a time range to see more";
            warnings.push(format!("A link cannot hold the offsets of {} partitions. {advice}.", cursor.len()));
            return None;
        }
        Some(self.query.link.with(if direction == Direction::Older { "before" } else { "after" }, text))
    }
}

impl Results {
    /// The links to the previous and the next page, with their `rel` and their label.
    fn neighbours(&self) -> Vec<(&'static str, &'static str, &Link)> {
        let mut links = [("Newer", &self.newer), ("Older", &self.older)];
        if self.is_oldest_first {
            links.reverse();
        }
        let links = ["prev", "next"].into_iter().zip(links);
        links.filter_map(|(rel, (label, link))| Some((rel, label, link.as_ref()?))).collect()
    }
}
