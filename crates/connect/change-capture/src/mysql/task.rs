//! The task as the worker sees it. The capture runs beside it, and is at most two batches ahead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{Error, Result, SourceBatch, SourceTask, TaskContext, TaskHost, async_trait};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::capture::Capture;
use super::offset::Offset;
use super::server::Server;
use super::{partition, retention};
use crate::incremental::{Queue, topic};

pub(super) struct MySqlTask {
    host: Arc<dyn TaskHost>,
    batches: mpsc::Receiver<Result<SourceBatch>>,
    /// Tells the check of the binlog's retention that the worker still takes batches.
    was_polled: Arc<AtomicBool>,
    /// Passes the number of the last batch whose offset is stored to the capture.
    stored: watch::Sender<u64>,
    /// Dropping them closes the connections.
    background: JoinSet<()>,
}

impl MySqlTask {
    /// Spawns the capture, which reads the database, and its background jobs.
    pub(super) async fn start(server: Arc<Server>, context: TaskContext) -> Result<MySqlTask> {
        // The capture sends its batches through `sender`, and learns from `confirmed` up to which batch the worker has
        // stored the offset.
        let (stored, confirmed) = watch::channel(0);
        let (sender, batches) = mpsc::channel(1);
        let mut capture = Capture::new(server, &context, confirmed, sender).await?;
        let mut background = JoinSet::new();
        let TaskContext { connector, host, is_trial, .. } = context;

        // `previous` is the offset that Connect has stored for this connector's source partition. A trial only shows
        // sample records, so it uses no offset, reads no signals and does not stream.
        let previous = if is_trial { None } else { host.offset(&partition(&connector.config)).await? };
        // The offset also holds the queue: the tables that wait for an incremental snapshot, and the position in the
        // signal topic, through which users request such snapshots.
        capture.queue =
            previous.as_ref().map(|offset| Queue::resume(offset, &connector.config)).transpose()?.unwrap_or_default();
        // There is a position only if signals from Kafka are enabled.
        if let Some(position) = topic::start(&connector, capture.queue.topic.clone()).filter(|_| !is_trial) {
            let (sender, signals) = mpsc::channel(1);
            capture.queue.topic = Some(position.clone());
            capture.signals = Some(signals);
            background.spawn(topic::read(connector, host.clone(), position, sender));
        }

        // An invalid offset fails the start. The capture parses the offset again for its own use.
        previous.as_ref().map(Offset::read).transpose()?;
        let was_polled = Arc::new(AtomicBool::new(false));
        if capture.settings.streams() && !is_trial {
            // This job warns if MySQL purges the binlog at the stored offset while the worker takes no batches. It uses
            // the sender only to see whether the channel is full. A weak one lets the channel close when the capture
            // ends.
            let waiting = capture.batches.downgrade();
            background.spawn(retention::watch(capture.server.clone(), host.clone(), waiting, was_polled.clone()));
        }

        background.spawn(capture.run(previous, is_trial));
        Ok(MySqlTask { host, batches, was_polled, stored, background })
    }
}

#[async_trait]
impl SourceTask for MySqlTask {
    /// Waits for the next batch. It returns an empty one if the worker interrupts the wait.
    async fn poll(&mut self) -> Result<SourceBatch> {
        tokio::select! {
            biased;
            batch = self.batches.recv() => {
                self.was_polled.store(true, Ordering::Relaxed);
                batch.unwrap_or_else(|| Err(Error::failed("change capture has ended")))
            }
            () = self.host.interrupted() => Ok(SourceBatch::default()),
        }
    }

    async fn stored(&mut self, ticket: u64) -> Result<()> {
        self.stored.send_replace(ticket);
        Ok(())
    }

    async fn stop(&mut self) {
        self.background.shutdown().await;
    }
}
