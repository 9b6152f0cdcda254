//! Deletes the rows of a table that have not been updated for a time (`Materialized::expire_after`).

use std::sync::Arc;

use crate::error::Flow;
use crate::store::{ByteStore, RowWriter};
use crate::task::{Context, RecordContext};
use crate::topology::{Hook, NodeId};
use crate::{Data, Materialized, Topology};

/// A sweep reads the whole store, so it runs at most this often in one time to live.
const MAX_SWEEPS: i64 = 8;

pub(super) fn register<K: Data, V: Data>(
    topology: &Topology,
    node: NodeId,
    options: &Materialized,
    writer: &Arc<RowWriter<K, V>>,
) {
    let Some(time_to_live) = options.time_to_live else { return };
    if options.history.is_some() {
        topology.reject(format!(
            "store {} is versioned, so its rows cannot expire; remove one of the options",
            options.name
        ));
    }
    let (next_sweep, writer) = (topology.clock(node, format!("{}.next-sweep", options.name)), writer.clone());
    topology.hook(node, Hook::StreamTime, move |cx| {
        let now = cx.stream_time;
        if now >= *cx.clock(next_sweep) {
            *cx.clock(next_sweep) = now + (time_to_live / MAX_SWEEPS).max(1);
            let mut record = RecordContext::punctuation(now);
            cx.with_record(&mut record, |cx| sweep(cx, &writer, now - time_to_live))?;
        }
        Ok(())
    });
}

/// Deletes the rows whose timestamp is at most `limit`.
fn sweep<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, limit: i64) -> Flow {
    writer.flush(cx)?;
    let mut cursor = ByteStore::keys(&[], None);
    while let Some(page) = cx.store(writer.rows.store)?.next_entries(&mut cursor)? {
        for row in page.iter().filter(|row| row.timestamp <= limit) {
            writer.replace(cx, &row.key, &writer.rows.key.decode(&row.key)?, None, None)?;
        }
    }
    Ok(())
}
