//! `Problems`: the lookups that keep failing, and the topics whose records were rejected lately.

use std::collections::BTreeMap;
use std::time::Duration;

use batch::{RecordPart, SchemaRef};
use foldhash::HashMap;
use tokio::time::Instant;

use super::Subject;

/// Failures that are further apart belong to separate outages. It exceeds a lookup's timeout plus a retry's pause.
const MAX_FAILURE_GAP: Duration = Duration::from_secs(15);
/// A shorter outage is not reported. A restart of the registry takes less.
const MIN_REPORTED_OUTAGE: Duration = Duration::from_secs(5);
/// How long a rejection is reported. It is shorter than an alert's wait, so a single one triggers no alert.
const REPORTED_FOR: Duration = Duration::from_secs(60);
const MAX_OUTAGES: usize = 1024;
const MAX_TOPICS: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Problems {
    /// Each lookup has its own, because the registry can deny one subject and serve the others.
    outages: HashMap<(Subject, SchemaRef), Outage>,
    /// The start of the failures since the registry's last response. A further lookup that fails joins that outage.
    silent_since: Option<Instant>,
    rejections: BTreeMap<String, RejectedRecords>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    last: Instant,
    cause: String,
}

/// The recent rejections in one topic.
#[derive(Clone, Debug)]
pub struct RejectedRecords {
    pub topic: String,
    pub batches: u64,
    /// The part that has failed last.
    pub part: RecordPart,
    /// The last producer and its error.
    pub example: String,
    last: Instant,
}

impl Problems {
    pub(super) fn note_failure(&mut self, key: &(Subject, SchemaRef), began: Instant, cause: String) {
        let now = tasks::now();
        self.forget_old(now);
        let silent_since = self.silent_since.filter(|_| !self.outages.is_empty()).unwrap_or(began);
        self.silent_since = Some(silent_since);

        if self.outages.len() < MAX_OUTAGES || self.outages.contains_key(key) {
            let since = self.outages.get(key).map_or(silent_since, |outage| outage.since);
            self.outages.insert(key.clone(), Outage { since, last: now, cause });
        }
    }

    pub(super) fn note_response(&mut self, key: &(Subject, SchemaRef)) {
        self.outages.remove(key);
        self.silent_since = None;
    }

    pub(super) fn failing_since(&self, key: &(Subject, SchemaRef)) -> Option<Instant> {
        let outage = self.outages.get(key)?;
        (tasks::now() < outage.last + MAX_FAILURE_GAP).then_some(outage.since)
    }

    pub(super) fn note_rejection(&mut self, topic: &str, part: RecordPart, example: String) {
        if self.rejections.len() < MAX_TOPICS || self.rejections.contains_key(topic) {
            let batches = self.rejections.get(topic).map_or(0, |earlier| earlier.batches) + 1;
            let rejected = RejectedRecords { topic: topic.to_owned(), batches, part, example, last: tasks::now() };
            self.rejections.insert(topic.to_owned(), rejected);
        }
    }

    /// The cause of the longest outage that is worth a report.
    pub(super) fn outage(&mut self) -> Option<String> {
        self.forget_old(tasks::now());
        let lasting = self.outages.iter().filter(|(_, outage)| outage.last >= outage.since + MIN_REPORTED_OUTAGE);
        let ((subject, schema), outage) = lasting.min_by_key(|(_, outage)| outage.since)?;
        Some(format!("the lookup of {schema} for topic {} fails: {}", subject.topic, outage.cause))
    }

    pub(super) fn rejections(&mut self) -> Vec<RejectedRecords> {
        self.forget_old(tasks::now());
        self.rejections.values().cloned().collect()
    }

    fn forget_old(&mut self, now: Instant) {
        self.outages.retain(|_, outage| now < outage.last + MAX_FAILURE_GAP);
        self.rejections.retain(|_, rejected| now < rejected.last + REPORTED_FOR);
    }
}
