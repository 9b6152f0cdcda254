//! Checks that the server keeps the binlog of a task that does not read it, as while its connector is paused.
//!
//! Such a task would find the gap only when it is resumed, and its status would show no backlog until then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::{Error, ErrorKind, Result, SourceBatch, TaskHost};
use serde_json::json;
use tokio::sync::mpsc;

use super::capture::NEW_SNAPSHOT;
use super::offset::Offset;
use super::partition;
use super::server::Server;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the task as stalled while the binlog at its stored offset is lost. It never returns.
///
/// `batches` is the channel to the worker, and is weak so that it closes when the capture ends. The task sets
/// `was_polled` whenever the worker has taken a batch. `host` provides the stored offset.
pub(super) async fn watch(
    server: Arc<Server>,
    host: Arc<dyn TaskHost>,
    batches: mpsc::WeakSender<Result<SourceBatch>>,
    was_polled: Arc<AtomicBool>,
) {
    let settings = &server.settings;
    // Each `failed` reports that the task is stalled, until the next `succeeded`.
    let mut keeping = settings.config.warnings().retrying("keep its position in the binlog");
    // Unless `snapshot.mode` lets the task start again by itself, the message tells the operator how to do that.
    let remedy = if settings.starts_again_after_gap() { "The task will take a new snapshot" } else { NEW_SNAPSHOT };
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A full channel means that the capture, which reads the binlog, waits for the worker. Without a sender, the
        // capture has ended and left its error in the channel. In both cases, the check runs only if the worker has
        // taken no batch for a whole interval.
        let is_waiting = batches.upgrade().is_none_or(|sender| sender.capacity() == 0);
        if was_polled.swap(false, Ordering::Relaxed) || !is_waiting {
            keeping.succeeded();
            continue;
        }

        match Box::pin(find_gap(&server, &*host)).await {
            Ok(Some(gap)) => keeping.failed(format_args!("the stored offset is lost: {gap}. {remedy}")),
            Ok(None) => keeping.succeeded(),
            // The database may be down for the maintenance that the connector is paused for. The last result stays.
            Err(_) => {}
        }
    }
}

/// Returns the error with which a restarted task would fail because the binlog after its stored offset is lost for
/// good, or `None` if there is no such loss. It also updates the backlog in the status.
async fn find_gap(server: &Server, host: &dyn TaskHost) -> Result<Option<Error>> {
    let Some(stored) = host.offset(&partition(&server.settings.config)).await? else { return Ok(None) };
    let mut offset = Offset::read(&stored)?;
    let mut wire = server.connect().await?;
    let end = server.end(&mut wire).await?;
    host.set_detail("binlog", json!({"position": offset.position.to_string(), "end": end.to_string()}));
    // Only a fatal gap is permanent. With another kind, the server may still catch up.
    Ok(server.gap(&mut wire, &mut offset).await?.filter(|gap| gap.kind == ErrorKind::Fatal))
}
