//! The leader lists its partition's objects each hour, because a lifecycle rule or an operator can delete segments that
//! nothing reads before a restore needs them.
//!
//! A lost segment that the disk still has is copied again (`copy`). One that only the store had is reported (`missing`).
//!
//! The *chain* is the remote part of the log, and a *piece* is the range of offsets that it takes from one segment.
//! The *catalog* is the internal topic that lists the segments in the store and the state of each one's upload.

use std::time::Duration;

use conditions::Raiser;
use conditions::table::store::BACKUP_INCOMPLETE;
use replica_manager::partition::Tiered;
use storage::Tiering;
use tiering::State;
use tokio::time::Instant;

use super::copy::REPAIR_INTERVAL;
use super::leader::Leader;
use crate::remote::{Remote, RemoteError};

/// The pause between two audits while segments are missing that cannot be copied again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Each audit costs one LIST request for each thousand objects.
fn interval() -> Duration {
    // A simulation uses a short time, so that short runs reach it.
    Duration::from_secs(if tasks::is_simulated() { 90 } else { 3_600 })
}

pub(super) struct Audit {
    due: Instant,
    /// Holds the condition `backup-incomplete`, which reports lost segments to operators.
    raiser: Raiser,
}

impl Audit {
    /// A new leader has just listed the store (`reconcile`).
    pub(super) fn new(remote: &Remote) -> Audit {
        Audit { due: tasks::now() + interval(), raiser: remote.logs.conditions.raiser() }
    }

    /// Makes the next audit due at once.
    pub(super) fn hasten(&mut self) {
        self.due = tasks::now();
    }
}

impl Leader<'_> {
    /// Looks for lost segments if an audit is due. It always returns false, which means that no further work waits.
    pub(super) async fn audit(&mut self) -> Result<bool, RemoteError> {
        if !self.partition.log().is_tiered() {
            self.audit.raiser.clear();
            return Ok(false);
        }
        if tasks::now() < self.audit.due {
            return Ok(false);
        }

        let remote = self.remote;
        let chain = self.chain()?;
        // A segment with a `location` is from Aiven's Kafka plug-in, and can be outside the listed directory.
        let mut lost: Vec<_> = chain.pieces().iter().filter(|piece| piece.segment.location.is_none()).collect();
        if !lost.is_empty() {
            // `list_paths` returns only the segments that have all their objects in the store.
            let paths = remote.list_paths(&self.id).await?;
            lost.retain(|piece| !paths.contains(&piece.segment.path(&self.id)));
        }
        if !lost.is_empty() {
            // `owner` checks that the store belongs to this cluster. A wrong or an empty store fails here, and has a
            // condition of its own.
            remote.owner().await?;
            // The segments may have been deleted on purpose. Only those that the up-to-date catalog lists as finished
            // are lost.
            remote.catch_up(self.id.key()).await?;
            let state = |segment| remote.catalog.state(self.id.key(), segment);
            lost.retain(|piece| matches!(state(&piece.segment), Ok(Some(State::Finished))));
            // This fails if a later leader exists, whose deletions could explain the result.
            self.check()?;
        }

        // `Tiered` gives access to the partition's tiering state, which the replica's background task acts on.
        let tiered = Tiered::of(self.partition);
        let local_start = self.partition.local_start();
        let (only_remote, on_disk): (Vec<_>, Vec<_>) = lost.into_iter().partition(|piece| piece.start < local_start);
        if let Some(piece) = only_remote.first() {
            // The replica's task reads this offset again, and reports it while that fails.
            tiered.state().missing.lock().get_or_insert(piece.start);
        }
        // Only the losses that the disk still has are reported here. Without any, `set` clears the condition.
        self.audit.raiser.set(on_disk.first().map(|piece| {
            let cause = format!("the objects of {} are missing or incomplete", piece.segment.path(&self.id));
            let condition = BACKUP_INCOMPLETE.because(cause).with("url", remote.store.location());
            condition.partition(self.partition.topic_name(), self.partition.number())
        }));

        // A repair needs copying to be enabled. A local segment must not replace one that compaction has rewritten in
        // the store, whose tombstones may be gone.
        let is_copying = self.tiering() == Tiering::Copying;
        let repairable = on_disk.iter().find(|piece| is_copying && piece.start >= chain.rewritten_end());
        let pause = match repairable {
            Some(piece) => {
                // The next `copy` uploads the segment with this offset again.
                *tiered.state().unreadable.lock() = Some(piece.start);
                REPAIR_INTERVAL
            }
            None if on_disk.is_empty() && only_remote.is_empty() => interval(),
            None => RECHECK_INTERVAL,
        };
        self.audit.due = tasks::now() + pause;
        Ok(false)
    }
}
