//! The metrics of this process's tables.

use std::sync::atomic::Ordering::Relaxed;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use http_server::{Caller, HttpError, Operation, Resource};
use observe::Page;

use super::State;
use crate::Shared;

pub(super) async fn print(shared: State, caller: Caller) -> Result<Response, HttpError> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let registry = observe::Registry::default();
    registry.collect_with(move |page| collect(&shared, page));
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], registry.print()).into_response())
}

/// Adds the metrics to `page`: those of the process, those of each topic whose table it writes, and its conditions, the
/// problems that it reports to operators.
fn collect(shared: &Shared, page: &mut Page) {
    let tables = shared.assigned.lock().clone();
    page.gauge("vltava_tables_assigned", &[], tables.len() as f64);
    page.gauge("vltava_tables_buffered_bytes", &[], shared.buffered_bytes.load(Relaxed) as f64);
    for (topic, state) in &tables {
        let labels = [("topic", topic.as_str())];
        page.counter("vltava_table_records_total", &labels, state.records.load(Relaxed));
        page.counter("vltava_table_error_records_total", &labels, state.error_records.load(Relaxed));
        page.counter("vltava_table_commits_total", &labels, state.commits.load(Relaxed));
        page.counter("vltava_table_commit_conflicts_total", &labels, state.conflicts.load(Relaxed));
        page.counter("vltava_table_merged_files_total", &labels, state.merged_files.load(Relaxed));
        page.gauge("vltava_table_lag_records", &labels, state.lag.load(Relaxed) as f64);
        page.gauge(
            "vltava_table_last_commit_timestamp_seconds",
            &labels,
            state.committed_ms.load(Relaxed) as f64 / 1000.0,
        );
    }
    shared.conditions.print(page);
}
