//! The task as the worker sees it. The capture runs beside it, and is at most two batches ahead.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Error, Result, SourceBatch, SourceOffset, SourceTask, TaskContext, TaskHost, async_trait};
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::capture::{Capture, Start};
use super::catalog::Catalog;
use super::config::Settings;
use super::drift::{self, Watcher};
use super::incarnation::{self, Incarnation};
use super::offset::{self, Lsn, Offset, Progress};
use super::{liveness, slot};
use crate::incremental::{Queue, topic};

/// The time between updates of the slot's details in the task's status.
const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct PostgresTask {
    settings: Arc<Settings>,
    catalog: Catalog,
    host: Arc<dyn TaskHost>,
    batches: mpsc::Receiver<Result<SourceBatch>>,
    /// Passes the position of the last stored offset to the stream, which confirms it to the slot.
    stored: watch::Sender<Lsn>,
    drops_slot: bool,
    /// Dropping them closes the snapshot and replication connections.
    background: JoinSet<()>,
}

impl PostgresTask {
    /// Decides how to start, and spawns the capture, which reads the database, and its background jobs.
    pub(super) async fn start(context: TaskContext) -> Result<PostgresTask> {
        let mut settings = Settings::load(&context.connector).await?;
        // The catalog is a shared connection for queries about the database's tables and slots.
        let catalog = Catalog::connect(&settings.endpoint).await?;
        // The text of a money value has as many digits after the point as the server's locale gives it.
        settings.modes.server_money_digits = catalog.value("SELECT scale(1::money::numeric)").await?;
        let settings = Arc::new(settings);

        let host = context.host;
        let mut details = SourceOffset::new();
        // A trial only shows sample records, so it uses no slot and no offset.
        let start = if context.is_trial {
            Start::SnapshotOnly(Progress::default())
        } else {
            plan(&settings, &catalog, &*host, &mut details).await?
        };
        // The other starts, a snapshot alone and one with nothing left to do, stream no changes and so need no
        // replication slot.
        let has_slot = matches!(start, Start::NewSlot(_) | Start::Continue(..));

        let (stored, confirmed) = watch::channel(Lsn::default());
        let (sender, batches) = mpsc::channel(1);
        // The monitor gets a weak sender, because the channel must close when the capture ends.
        let failures = sender.downgrade();
        let mut background = JoinSet::new();
        let mut capture =
            Capture::new(settings.clone(), catalog.clone(), host.clone(), confirmed, sender, context.is_transactional)?;
        capture.details = details;
        if !context.is_trial {
            // This is the offset that an earlier run has stored, if there is one.
            capture.previous = host.offset(&offset::partition(settings.prefix())).await?;
        }

        if has_slot {
            // The watcher checks the catalog for DDL, and keeps the publication complete.
            let mut watcher = Watcher::new(settings.clone(), catalog.clone());
            // The queue has the tables that wait for an incremental snapshot.
            if let Some(previous) = capture.previous.clone() {
                *capture.queue_mut() = Queue::resume(&previous, &settings.config)?;
            }
            if let (Some(previous), Start::Continue(..)) = (&capture.previous, &start) {
                // The position of the last streamed commit serves to detect a restore of the database.
                capture.last_commit =
                    previous.get(incarnation::COMMIT_KEY).and_then(serde_json::Value::as_u64).map(Lsn);
                // An offset stores fingerprints of the table definitions under this key. Without them, the capture
                // would add missing tables to the publication and not notice that they were missing, so they are
                // reported here.
                if !previous.contains_key(drift::OFFSET_KEY) {
                    watcher.check_published(&catalog.tables().await?).await?;
                }
            }
            // Signals, such as a request for an incremental snapshot, can come from a Kafka topic. `position` is where
            // to read it from, and there is none if that channel is disabled.
            if let Some(position) = topic::start(&context.connector, capture.queue().topic.clone()) {
                let (sender, signals) = mpsc::channel(1);
                capture.queue_mut().topic = Some(position.clone());
                capture.signals = Some(signals);
                background.spawn(topic::read(context.connector, host.clone(), position, sender));
            }
            // `drift` uses what the watcher sends to find DDL that changes rows without change events.
            background.spawn(watcher.run(capture.drift.sender()));
            background.spawn(monitor(settings.clone(), catalog.clone(), host.clone(), failures));
        }

        background.spawn(capture.run(start));
        let drops_slot = has_slot && settings.config.flag("slot.drop.on.stop");
        Ok(PostgresTask { settings, catalog, host, batches, stored, drops_slot, background })
    }
}

/// Decides from the stored offset and the slot how the task starts. It adds the server's incarnation, which is its
/// system id, timeline and start time, to the `details` that each offset stores.
async fn plan(
    settings: &Settings,
    catalog: &Catalog,
    host: &dyn TaskHost,
    details: &mut SourceOffset,
) -> Result<Start> {
    let partition = offset::partition(settings.prefix());
    if !settings.streams() {
        let stored = host.offset(&partition).await?.as_ref().map(Offset::read).transpose()?;
        // An offset without a snapshot's progress means that the snapshot is complete.
        let progress = stored.map_or_else(|| Some(Progress::default()), |offset| offset.snapshot);
        return Ok(progress.map_or(Start::Finished, Start::SnapshotOnly));
    }

    let server = Incarnation::current(settings, catalog).await?;
    details.insert(incarnation::OFFSET_KEY.to_owned(), json!(server).to_string().into());
    // The offset is read last: until the previous task releases the slot, it can store offsets and confirm them.
    let slot = slot::find_released(catalog, settings.slot()).await?;
    let stored = host.offset(&partition).await?;
    let divergence = match &stored {
        Some(stored) => server.divergence(stored, settings, catalog).await?,
        None => None,
    };
    let queue = stored.as_ref().map(Queue::read).transpose()?;
    // A new loss id means that the Kafka cluster was restored or has failed over since the offset was stored.
    let follows_loss = queue.zip(host.loss_id()).is_some_and(|(queue, loss_id)| queue.is_older_than(&loss_id));
    let stored = stored.as_ref().map(Offset::read).transpose()?;
    slot::continuation(slot, stored, slot::wal_end(catalog).await?, divergence, follows_loss, settings)
}

/// Shows the WAL that the slot retains, also while the task is paused. It fails the task if the server is gone, because
/// the capture may then wait in any of its queries.
async fn monitor(
    settings: Arc<Settings>,
    catalog: Catalog,
    host: Arc<dyn TaskHost>,
    failures: mpsc::WeakSender<Result<SourceBatch>>,
) {
    // Each `failed` reports that the task is stalled, until the next `succeeded`.
    let mut keeping_slot = settings.config.warnings().retrying("keep its position in the WAL");
    loop {
        let query = async { (slot::find(&catalog, settings.slot()).await, slot::wal_end(&catalog).await) };
        let outage = async {
            tokio::time::sleep(liveness::QUERY_TIMEOUT).await;
            host.set_detail("slot", serde_json::Value::Null);
            liveness::until_unreachable(&settings.endpoint).await
        };
        let outcome = tokio::select! {
            biased;
            outcome = query => outcome,
            error = outage => {
                if let Some(failures) = failures.upgrade() {
                    // The task may be gone.
                    let _ = failures.send(Err(error)).await;
                }
                return;
            }
        };
        // The capture shares this connection, and reports its failure.
        let (Ok(slot), Ok(end)) = outcome else { break };

        // A paused task does not read the stream, so it would fail only when it is resumed.
        if slot.is_some_and(|slot| slot.is_invalidated) {
            keeping_slot.failed("the replication slot was invalidated, for example by `max_slot_wal_keep_size`");
        } else {
            keeping_slot.succeeded();
        }

        let behind = |position: Option<Lsn>| position.map(|position| end.0.saturating_sub(position.0));
        let detail = slot.map(|slot| {
            json!({
                "name": settings.slot(),
                "retained_wal_bytes": behind(slot.restart),
                "unconfirmed_wal_bytes": behind(slot.confirmed),
            })
        });
        host.set_detail("slot", detail.into());
        tokio::time::sleep(MONITOR_INTERVAL).await;
    }
    host.set_detail("slot", serde_json::Value::Null);
}

#[async_trait]
impl SourceTask for PostgresTask {
    /// Waits for the next batch. It returns an empty one if the worker interrupts the wait.
    async fn poll(&mut self) -> Result<SourceBatch> {
        let batch = tokio::select! {
            biased;
            batch = self.batches.recv() => batch.unwrap_or_else(|| Err(Error::failed("change capture has ended"))),
            () = self.host.interrupted() => Ok(SourceBatch::default()),
        };
        // A task that failed is restarted, and needs its slot then.
        self.drops_slot &= batch.is_ok();
        batch
    }

    /// `ticket` is the WAL position of a batch whose offset is stored.
    async fn stored(&mut self, ticket: u64) -> Result<()> {
        // The position only rises, and the stream is woken only if it has.
        self.stored.send_if_modified(|stored| std::mem::replace(stored, Lsn(ticket.max(stored.0))) < Lsn(ticket));
        Ok(())
    }

    async fn stop(&mut self) {
        self.background.shutdown().await;
        if self.drops_slot
            && let Err(error) = slot::remove(&self.catalog, self.settings.slot()).await
        {
            tracing::warn!(slot = self.settings.slot(), %error, "cannot drop the replication slot");
        }
    }
}
