//! Deletes the rows of a table that have not been updated for a time (`Materialized::expire_after`).

use std::sync::Arc;

use crate::error::Flow;
use crate::store::{ByteStore, RowWriter};
use crate::task::{Context, RecordContext};
use crate::topology::{Hook, NodeId};
use crate::{Data, Materialized, Topology};

/// A sweep reads the whole store, so it runs at most this often in one time to live.
const MAX_SWEEPS: i64 = 8;

/// Adds the hooks that delete expired rows, if the store has a time to live. A hook is a callback that a task runs for
/// the operator `node` on an event. `writer` updates the table's rows. All times are milliseconds of stream time, the
/// highest record timestamp that the task has seen.
pub(super) fn register<K: Data, V: Data>(
    topology: &Topology,
    node: NodeId,
    options: &Materialized,
    writer: &Arc<RowWriter<K, V>>,
) {
    let Some(time_to_live) = options.time_to_live else { return };
    if options.history.is_some() {
        // `reject` only records the mistake, which the validation of the topology reports later.
        topology.reject(format!(
            "store {} is versioned, so its rows cannot expire; remove one of the options",
            options.name
        ));
    }

    // `writer.expiring` lists the rows that expire as soon as the current record is processed, unless it renews them.
    // The first of these events after that record deletes them: the end of its processing (`StreamTime`), the next
    // record, or a flush of the caches.
    for event in [Hook::BeforeRecord, Hook::StreamTime, Hook::Flush] {
        let writer = writer.clone();
        topology.hook(node, event, move |cx| delete_expiring(cx, &writer, cx.stream_time - time_to_live));
    }

    // A clock is a number that each task saves with its commits, so the schedule survives a restart.
    let next_sweep = topology.clock(node, format!("{}.next-sweep", options.name));
    let writer = writer.clone();
    let interval = (time_to_live / MAX_SWEEPS).max(1);
    // One record can advance the time by any amount, so the sweep comes before that record reads a row.
    topology.hook(node, Hook::BeforeRecord, move |cx| {
        let now = cx.stream_time;
        // The sweep is not due yet. A time beyond one interval was saved under a longer time to live, and is ignored.
        if (now + 1..=now + interval).contains(cx.clock(next_sweep)) {
            return Ok(());
        }
        *cx.clock(next_sweep) = now + interval;
        sweep(cx, &writer, now - time_to_live)
    });
}

/// Deletes the rows whose timestamp is before `limit`. The current record can still renew the rows at `limit`.
fn sweep<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, limit: i64) -> Flow {
    // The scan reads the store, so the cache must write its rows first.
    writer.flush(cx)?;
    // An empty start and no end select all keys.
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
        // The row may have been renewed in the cache, also as a result of the previous deletion.
        writer.flush(cx)?;
        if cx.store(writer.rows.store)?.get(&key)?.is_some_and(|(timestamp, _)| timestamp <= limit) {
            delete(cx, writer, &key)?;
        }
    }
    Ok(())
}

/// Deletes a row, and emits its tombstone.
fn delete<K: Data, V: Data>(cx: &mut Context, writer: &RowWriter<K, V>, key: &[u8]) -> Flow {
    // No input record has caused the deletion, so it runs like a punctuation at the stream time.
    let mut record = RecordContext::punctuation(cx.stream_time);
    // The two `None`s are the new row and its bytes.
    cx.with_record(&mut record, |cx| writer.replace(cx, key, &writer.rows.key.decode(key)?, None, None))
}
