//! The recent requests that closed their connection, because their version is not supported or they are malformed.
//!
//! The list of connections misses such a client, whose connections end at once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use activity_reports::RejectedRequest;
use conditions::table::nodes::INCOMPATIBLE_CLIENT;
use parking_lot::Mutex;

use super::ClientName;

/// Different combinations of client, API and version that are kept. A further one replaces the oldest.
const MAX_ENTRIES: usize = 200;

#[derive(Debug)]
struct Entry {
    client: ClientName,
    request: RejectedRequest,
    /// On the monotonic clock.
    at: Duration,
}

/// Recent rejections, newest first. A repetition is counted and moves to the front.
#[derive(Debug, Default)]
pub struct RejectedRequests(Mutex<VecDeque<Entry>>);

impl RejectedRequests {
    /// Records a rejection. `client` is a principal with a client id and a host, and `request.count` is the number of
    /// new rejections. A repetition replaces the earlier entry's details, and only their counts add up.
    pub fn add(&self, client: ClientName, mut request: RejectedRequest, now: Duration) {
        let mut entries = self.0.lock();
        let is_same = |entry: &Entry| {
            entry.client == client && entry.request.api == request.api && entry.request.version == request.version
        };
        if let Some(earlier) = entries.iter().position(is_same).and_then(|index| entries.remove(index)) {
            request.count += earlier.request.count;
        }

        entries.truncate(MAX_ENTRIES - 1);
        entries.push_front(Entry { client, request, at: now });
    }

    /// Forgets the expired rejections, and returns the others of each client, newest first.
    pub fn recent(&self, now: Duration) -> BTreeMap<ClientName, Vec<RejectedRequest>> {
        let mut entries = self.0.lock();
        // `lingers` is how long the health condition that reports these clients stays raised after one event.
        entries.retain(|entry| now.saturating_sub(entry.at) < INCOMPATIBLE_CLIENT.lingers);

        let mut by_client: BTreeMap<ClientName, Vec<RejectedRequest>> = BTreeMap::new();
        for entry in entries.iter() {
            by_client.entry(entry.client.clone()).or_default().push(entry.request.clone());
        }
        by_client
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_counted_and_old_entries_are_dropped() {
        let rejected = RejectedRequests::default();
        let client =
            |id: usize| ClientName { principal: "p".into(), client_id: id.to_string().into(), host: "h".into() };
        let request = RejectedRequest { api: "Produce".to_owned(), count: 1, ..RejectedRequest::default() };
        let later = Duration::from_secs(1);

        for id in 0..MAX_ENTRIES {
            rejected.add(client(id), request.clone(), Duration::ZERO);
        }
        rejected.add(client(0), request.clone(), later);
        rejected.add(client(MAX_ENTRIES), request, later);

        let recent = rejected.recent(later);
        assert_eq!(recent.len(), MAX_ENTRIES);
        assert_eq!(recent[&client(0)][0].count, 2);
        assert!(!recent.contains_key(&client(1)));
        assert_eq!(rejected.recent(INCOMPATIBLE_CLIENT.lingers).len(), 2);
        assert!(rejected.recent(INCOMPATIBLE_CLIENT.lingers + later).is_empty());
    }
}
