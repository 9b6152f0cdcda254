//! The clients that have lately used API versions that Apache Kafka 4 has removed.
//!
//! The list of connections misses a short job, and the operator must find it before a move to Apache Kafka.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use wire::Api;

use super::ClientName;

/// Different combinations of client, API and version that are kept. A further one replaces the oldest.
const MAX_ENTRIES: usize = 1_000;
/// As long as a client's topics are listed.
const KEPT_FOR: Duration = Duration::from_hours(1);

/// A client, an API's key, and its version.
type VersionUse = (ClientName, i16, i16);

/// The time of each last use, on the monotonic clock.
#[derive(Debug, Default)]
pub struct RemovedVersions(Mutex<BTreeMap<VersionUse, Duration>>);

impl RemovedVersions {
    pub fn add(&self, client: ClientName, api: Api, version: i16, now: Duration) {
        let mut uses = self.0.lock();
        uses.insert((client, api.code(), version), now);
        if uses.len() > MAX_ENTRIES
            && let Some(oldest) = uses.iter().min_by_key(|(_, at)| **at).map(|(used, _)| used.clone())
        {
            uses.remove(&oldest);
        }
    }

    /// Forgets the uses that are older than `KEPT_FOR`, and returns the others.
    pub fn recent(&self, now: Duration) -> Vec<VersionUse> {
        let mut uses = self.0.lock();
        uses.retain(|_, at| now.saturating_sub(*at) < KEPT_FOR);
        uses.keys().cloned().collect()
    }
}
