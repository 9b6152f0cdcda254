//! What a broker checks in the bucket even while it writes nothing: that the cluster still owns it, that no restore is
//! testing whether the owner runs, that the backup is still there, and that no records wait for too long.
//!
//! A *condition* is a problem that the broker reports to operators. The *incarnation* rises with each restore or claim
//! of the bucket. A *challenge* is an empty object with which a restore tests the owner, which responds by deleting it.
//! A *rebuild* recovers a log from the bucket, and writes a `keep` object if records are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bucket_client::StoreError;
use conditions::Condition;
use conditions::table::store::{BACKUP_BEHIND, DISKLESS_BACKLOG, STORE_RECORDS_LOST};
use config::DirectMode;
use parking_lot::Mutex;
use replica_manager::partition::{Diskless, Partition};
use tiering::PartitionKey;
use tokio::sync::Notify;

use super::takeover::CHALLENGE_INTERVAL;
use super::{BACKGROUND_BACKOFF, Failure, OWNER_LEASE, Wal, objects};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A lifecycle rule or an operator can delete a backup that has no reason to be written again.
const AUDIT_INTERVAL: Duration = Duration::from_secs(60);
/// The limit for `vltava.diskless.direct=never`, with which acknowledgements wait for the upload.
const MAX_LAG_OF_WAITING_WRITES: Duration = Duration::from_secs(5);
/// The limit for the other modes, whose followers can fetch ahead of the upload. Uploads are then five seconds apart.
const MAX_LAG_OF_BACKUP: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Watched {
    /// The incarnation has changed.
    pub(super) is_claimed: Notify,
    /// A rebuild has written a `keep` object.
    pub(super) has_loss: Notify,
    /// Why the last upload of records failed, unless one has succeeded since.
    pub(super) upload_error: Mutex<Option<String>>,
    /// The partitions whose last read for an upload has failed, with the cause.
    pub(super) read_errors: Mutex<BTreeMap<PartitionKey, String>>,
}

pub(super) fn start(wal: &Arc<Wal>) {
    wal.background.spawn(wal.clone().respond_to_challenges());
    wal.background.spawn(wal.clone().keep_backup_present());
    wal.background.spawn(wal.clone().report_backlogs());
    wal.background.spawn(wal.clone().report_losses());
}

impl Wal {
    /// Checks the bucket's owner whenever the last check is older than `OWNER_LEASE`. The result is ignored, because
    /// the check raises its own conditions.
    pub(super) async fn keep_owner_checked(self: Arc<Self>) {
        loop {
            let _ = self.incarnation(OWNER_LEASE).await;
            tasks::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Deletes each challenge. It does so even after a takeover, so that a restore which took this cluster for stopped
    /// returns the bucket.
    ///
    /// New WAL objects also show a restore that the cluster runs, so each one postpones the next GET.
    async fn respond_to_challenges(self: Arc<Self>) {
        let mut retry = self.logs.conditions.retry(BACKGROUND_BACKOFF);
        loop {
            tasks::sleep(CHALLENGE_INTERVAL).await;
            while let Some(due) = self.downloads.last_upload().map(|at| at + CHALLENGE_INTERVAL)
                && due > tasks::now()
            {
                tasks::sleep_until(due).await;
            }
            // A restore may have missed the uploads during an outage, so they postpone no retry. The store reports
            // its own failures.
            while self.delete_challenge().await.is_err() {
                tasks::sleep(retry.expected()).await;
            }
            retry.succeeded();
        }
    }

    async fn delete_challenge(&self) -> Result<(), StoreError> {
        // Before the first check of the owner, the incarnation and so the challenge's name are unknown.
        let Some(owner) = self.remote.last_owner() else { return Ok(()) };
        let name = objects::challenge(owner.incarnation);
        // The object is empty, so the size limit is 0.
        match self.store.get(&name, 0).await {
            Err(error) if error.is_not_found() => Ok(()),
            Err(error) => Err(error),
            Ok(_) => self.store.delete(&name).await,
        }
    }

    /// Writes the whole backup again after a claim, and otherwise audits it in each interval.
    async fn keep_backup_present(self: Arc<Self>) {
        loop {
            let is_claimed = tasks::timeout(AUDIT_INTERVAL, self.watched.is_claimed.notified()).await.is_some();
            if is_claimed {
                self.renew_metadata().await;
                self.renew_offsets(|_| true).await;
            } else if let Err(error) = self.audit().await {
                tracing::debug!(%error, "cannot check the backup");
                continue;
            }
            // The marks (the leaders' offsets) and the receipt (the list of uploads) are read back, and written if they
            // differ.
            self.renew_marks().await;
            self.renew_receipt().await;
        }
    }

    /// Writes the missing parts of the backup again.
    async fn audit(&self) -> Result<(), Failure> {
        let incarnation = self.incarnation(OWNER_LEASE).await?;
        // The lineage identifies the cluster's metadata log. The check writes it again if it is missing.
        self.remote.check_lineage(incarnation).await?;
        // These are the backups that this process has written.
        let written = self.receipt.backups();
        if let Some(offset) = written.metadata_offset
            && self.is_missing(&objects::version(&objects::metadata(incarnation), offset)).await?
        {
            self.renew_metadata().await;
        }
        let mut lost = BTreeSet::new();
        for (number, epoch) in written.offsets {
            if self.is_missing(&objects::version(&objects::offsets(incarnation, number), epoch.into())).await? {
                lost.insert(number);
            }
        }
        if !lost.is_empty() {
            self.renew_offsets(|number| lost.contains(&number)).await;
        }
        Ok(())
    }

    /// An empty object counts as missing too.
    async fn is_missing(&self, name: &str) -> Result<bool, Failure> {
        Ok(objects::if_readable(self.store.size(name).await)?.is_none_or(|size| size == 0))
    }

    async fn report_backlogs(self: Arc<Self>) {
        let raiser = self.logs.conditions.raiser();
        loop {
            tasks::sleep(CHECK_INTERVAL).await;
            let mut found = Vec::new();
            // Spares a broker without diskless topics the visit of each partition.
            if self.uploads().has_diskless.load(std::sync::atomic::Ordering::Relaxed) {
                found.extend(self.logs.partitions.all().iter().filter_map(|replica| self.backlog_of(replica)));
            }
            raiser.set(found);
        }
    }

    /// The condition for a diskless partition whose records have waited too long for their upload to the object store.
    /// `None` if no record has, or if this replica uploads nothing.
    fn backlog_of(&self, partition: &Partition) -> Option<Condition> {
        let diskless = Diskless::of(partition);
        // The lag is how long the oldest record has waited. The mode is the topic's `vltava.diskless.direct`.
        let lag = diskless.upload_lag()?;
        let (kind, limit) = match diskless.mode()? {
            DirectMode::Never => (&DISKLESS_BACKLOG, MAX_LAG_OF_WAITING_WRITES),
            _ => (&BACKUP_BEHIND, MAX_LAG_OF_BACKUP),
        };
        if lag <= limit {
            return None;
        }

        // The most specific cause wins: a read error of this log, a problem with the store, and then the last failed
        // upload.
        let error = self
            .remote
            .problem()
            .map(|problem| problem.to_string())
            .or_else(|| self.watched.upload_error.lock().clone());
        let error = self.watched.read_errors.lock().get(&partition.key()).cloned().or(error);
        // Without a known error, the message gives the likely cause. A partition's uploads may still wait for the
        // backup of the cluster's metadata.
        let usual = match diskless.awaits_backup() {
            true => "the metadata backup must be written first",
            false => "the store or the link to it is slower than the producers",
        };
        let cause =
            format!("records of {partition} have waited {} s: {}", lag.as_secs(), error.as_deref().unwrap_or(usual));
        Some(kind.because(cause).topic(partition.topic_name()))
    }

    /// Reports each partition that has a `keep` object, until `vltava store dismiss` deletes that object.
    async fn report_losses(self: Arc<Self>) {
        let raiser = self.logs.conditions.raiser();
        loop {
            // Any earlier check of the owner suffices. After a failure the list is `None`, and no condition changes.
            let listed = match self.incarnation(Duration::MAX).await {
                Ok(_) => objects::list_kept(&self.store).await.ok(),
                Err(_) => None,
            };
            if let Some(kept) = &listed {
                let image = self.logs.cluster.image();
                raiser.set(kept.iter().map(|((id, number), epoch)| {
                    let topic = image.topic_by_id(*id).map_or_else(|| id.to_string(), |topic| topic.name.to_string());
                    let condition =
                        STORE_RECORDS_LOST.because(STORE_RECORDS_LOST.usual_cause).partition(topic, *number);
                    condition
                        .path(objects::keep((*id, *number), *epoch))
                        .with("id", id)
                        .with("url", self.store.location())
                }));
            }
            // Without a loss, only a rebuild can add one. Otherwise the listing is repeated, to notice a dismissal.
            match listed {
                Some(kept) if kept.is_empty() => self.watched.has_loss.notified().await,
                _ => tasks::sleep(2 * CHECK_INTERVAL).await,
            }
        }
    }
}
