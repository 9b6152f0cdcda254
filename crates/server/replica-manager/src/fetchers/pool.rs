//! `Pool`: what the fetchers of one leader share to change their number.
//!
//! The `Scaler` decides whether the partitions are *merged* on one fetcher, or *spread* over all. One is the cheapest.
//! Several are faster if the work exceeds one core, or if round trips to the leader are slow.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use types::NodeId;

use super::scaling::{Change, Round, Scaler, Thresholds};

#[derive(Debug, Default)]
pub(super) struct Pool {
    /// `None` if the number of fetchers is fixed.
    scaler: Mutex<Option<Scaler>>,
    /// There is a scaler. A fixed number of fetchers takes no lock for a fetch.
    is_adaptive: AtomicBool,
    /// Increases whenever a fetcher may have partitions to hand over.
    version: AtomicU64,
}

impl Pool {
    /// With `is_adaptive`, starts again with all partitions on one fetcher. Otherwise the number of fetchers is fixed.
    pub(super) fn reset(&self, is_adaptive: bool) {
        let thresholds = if tasks::is_simulated() { Thresholds::SIMULATED } else { Thresholds::REAL };
        *self.scaler.lock() = is_adaptive.then(|| Scaler::new(thresholds));
        self.is_adaptive.store(is_adaptive, Ordering::Relaxed);
    }

    pub(super) fn is_adaptive(&self) -> bool {
        self.is_adaptive.load(Ordering::Relaxed)
    }

    /// Whether all partitions belong to the leader's first fetcher.
    pub(super) fn is_merged(&self) -> bool {
        self.scaler.lock().as_ref().is_some_and(|scaler| !scaler.is_spread())
    }

    /// Passes the measurements of a fetch to the scaler, which may change the number of fetchers. Returns true if the
    /// next fetch should be a probe: one that the leader does not park, so that it shows the round trip time.
    pub(super) fn note_round(&self, leader: NodeId, round: &Round, now: Duration) -> bool {
        let mut guard = self.scaler.lock();
        let Some(scaler) = guard.as_mut() else { return false };
        let change = scaler.note_round(round, now);
        let is_probe = scaler.take_probe(round, now);
        drop(guard);

        if let Some(change) = change {
            log_change(leader, change);
            self.request_handovers();
        }
        is_probe
    }

    /// Makes each fetcher check before its next fetch whether it has partitions of another one.
    pub(super) fn request_handovers(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }
}

#[cold]
fn log_change(leader: NodeId, change: Change) {
    match change {
        Change::Spread(need) => {
            tracing::info!(target: "replication", leader, reason = need.as_str(), "using all replica fetchers");
        }
        Change::Merge => tracing::info!(target: "replication", leader, "using one replica fetcher again"),
    }
}
