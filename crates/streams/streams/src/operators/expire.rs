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
    for event in [Hook::BeforeRecord, Hook::StreamTime, Hook::Flush] {
        let writer = writer.clone();
        topology.hook(node, event, move |cx| delete_expiring(cx, &writer, cx.stream_time - time_to_live));
    }
    let next_sweep = topology.clock(node, format!("{}.next-sweep", options.name));
    let writer = writer.clone();
    let interval = (time_to_live / MAX_SWEEPS).max(1);
    // One record can advance the time by any amount, so the sweep comes before that record reads a row.
    topology.hook(node, Hook::BeforeRecord, move |cx| {
        let now = cx.stream_time;
        // A later time was saved under a longer time to live.
        if (now + 1..=now + interval).contains(cx.clock(next_sweep)) {
            return Ok(());
        }
        *cx.clock(next_sweep) = now + interval;
        sweep(cx, &writer, now - time_to_live)
    });
}

/// Deletes the rows whose timestamp is before `limit`. The current record can still renew the rows at `limit`.
fn sweep<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, limit: i64) -> Flow {
    writer.flush(cx)?;
    let mut cursor = ByteStore::keys(&[], None);
    while let Some(page) = cx.store(writer.rows.store)?.next_entries(&mut cursor)? {
        for row in page {
            if row.timestamp < limit {
                delete(cx, writer, &row.key)?;
            } else if row.timestamp == limit {
                cx.state(writer.expiring).push(row.key);
            }
        }
    }
    Ok(())
}

/// Deletes the rows of [`RowWriter::expiring`] whose timestamp is still at most `limit`.
fn delete_expiring<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, limit: i64) -> Flow {
    for key in std::mem::take(cx.state(writer.expiring)) {
        writer.flush(cx)?;
        if cx.store(writer.rows.store)?.get(&key)?.is_some_and(|(timestamp, _)| timestamp <= limit) {
            delete(cx, writer, &key)?;
        }
    }
    Ok(())
}

fn delete<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, key: &[u8]) -> Flow {
    let mut record = RecordContext::punctuation(cx.stream_time);
    cx.with_record(&mut record, |cx| writer.replace(cx, key, &writer.rows.key.decode(key)?, None, None))
}
