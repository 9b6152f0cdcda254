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
/// The other producers that are named for a topic.
const MAX_OTHERS: usize = 10;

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
    /// The recent producers with the time of their last rejection. The last producer comes first.
    producers: Vec<(String, Instant)>,
    last: Instant,
}

impl RejectedRecords {
    /// The producers besides the last one, so that a busy one does not hide them.
    pub fn other_producers(&self) -> Vec<&str> {
        let recent = self.producers.iter().skip(1).filter(|(_, at)| tasks::now() < *at + REPORTED_FOR);
        recent.map(|(producer, _)| producer.as_str()).collect()
    }
}

impl Problems {
    /// Records that a lookup which started at `began` has failed.
    pub(super) fn note_failure(&mut self, key: &(Subject, SchemaRef), began: Instant, cause: String) {
        let now = tasks::now();
        self.forget_old(now);
        // If all earlier failures have expired, a new outage begins with this lookup.
        let silent_since = self.silent_since.filter(|_| !self.outages.is_empty()).unwrap_or(began);
        self.silent_since = Some(silent_since);

        if self.outages.len() < MAX_OUTAGES || self.outages.contains_key(key) {
            // A lookup that was failing before keeps its own start, even if the registry has responded to others since.
            let since = self.outages.get(key).map_or(silent_since, |outage| outage.since);
            self.outages.insert(key.clone(), Outage { since, last: now, cause });
        }
    }

    pub(super) fn note_response(&mut self, key: &(Subject, SchemaRef)) {
        self.outages.remove(key);
        self.silent_since = None;
    }

    /// Whether the last lookup has failed, and did so lately.
    pub(super) fn is_silent(&mut self) -> bool {
        self.forget_old(tasks::now());
        self.silent_since.is_some() && !self.outages.is_empty()
    }

    pub(super) fn failing_since(&self, key: &(Subject, SchemaRef)) -> Option<Instant> {
        let outage = self.outages.get(key)?;
        (tasks::now() < outage.last + MAX_FAILURE_GAP).then_some(outage.since)
    }

    /// Records a batch that schema validation has rejected, for the topic's report. `part` says whether a key or a
    /// value has failed, and `producer` describes the client. Above `MAX_TOPICS`, further topics are not reported.
    pub(super) fn note_rejection(&mut self, topic: &str, part: RecordPart, producer: &str, error: String) {
        if self.rejections.len() < MAX_TOPICS || self.rejections.contains_key(topic) {
            let last = tasks::now();
            let earlier = self.rejections.remove(topic);
            let batches = earlier.as_ref().map_or(0, |earlier| earlier.batches) + 1;

            let mut producers = earlier.map(|earlier| earlier.producers).unwrap_or_default();
            // The producer moves to the front of the list.
            producers.retain(|(other, _)| other != producer);
            producers.truncate(MAX_OTHERS);
            producers.insert(0, (producer.to_owned(), last));

            let example = format!("{producer}: {error}");
            let rejected = RejectedRecords { topic: topic.to_owned(), batches, part, example, producers, last };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn busy_producer_does_not_hide_a_quiet_one() {
        let mut problems = Problems::default();
        let mut reject = |producer| {
            problems.note_rejection("t", RecordPart::Value, producer, "no id".to_owned());
            problems.rejections().remove(0)
        };
        reject("quiet");
        for _ in 0..2 * MAX_OTHERS {
            assert_eq!(reject("busy").other_producers(), ["quiet"]);
        }

        tokio::time::sleep(REPORTED_FOR).await;
        assert_eq!(reject("busy").other_producers(), [""; 0]);
    }
}
