//! Reports a sink's topics that do not exist, or that were recreated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Error, Pattern, Result, SinkRecord, TopicPartition, Warnings};
use tokio::time::Instant;
use vltava_client::{Admin, TopicListing};

use super::control::Control;
use super::missing_topics::MissingTopics;
use crate::offsets::topic_ids::{TopicId, TopicIds};

/// The time between checks while a topic is missing, and before the first warning.
const MISSING_INTERVAL: Duration = Duration::from_secs(3);
const PRESENT_INTERVAL: Duration = Duration::from_secs(60);
/// `Progress::was_committed` is cleared when it has this many partitions.
const MAX_KNOWN_PARTITIONS: usize = 100_000;

/// Checks the subscribed topics for the whole connector.
pub(super) struct Watch {
    pub admin: Admin,
    /// The keys that all connectors have, such as `topics` and `topics.regex`.
    pub common: Config,
    pub warnings: Warnings,
    /// The stored id of each topic, with the id of its cluster.
    pub ids: TopicIds,
    pub control: Arc<Control>,
}

impl Watch {
    /// Lists the cluster's topics periodically, and reports the subscribed ones that are missing or were recreated.
    /// It never returns. A check that fails is repeated after `MISSING_INTERVAL`.
    pub async fn run(self) {
        // The configuration has been validated: it has either `topics` or a valid `topics.regex`.
        let pattern = self.common.get("topics.regex").and_then(|text| Pattern::new(text).ok());
        let names = self.common.list("topics");
        let is_subscribed = |name: &str| match &pattern {
            // Matching fails if it exceeds the limit on backtracking.
            Some(pattern) => pattern.matches(name) == Ok(true),
            None => names.contains(&name),
        };
        let started = Instant::now();
        // The missing topics that were last passed to `report_missing`. The warning changes only when they do.
        let mut reported = None;
        // The names and ids of the subscribed topics at the last check.
        let mut known = Vec::new();
        let mut missing_topics = MissingTopics::new(&self.admin, &self.control, pattern.is_some());
        loop {
            // No topic is missing and all ids are stored, so the next check can wait longer.
            let mut is_complete = false;
            if let Ok(mut listed) = self.admin.list_topics().await {
                listed.retain(|topic| is_subscribed(&topic.name));
                let current = Vec::from_iter(listed.iter().map(|topic| (topic.name.clone(), topic.id)));
                if current != known {
                    // The consumer would notice the change only after `metadata.max.age.ms`. This call refreshes the
                    // metadata that both share, and the client repeats a refresh that fails.
                    let _ = self.admin.nodes().await;
                    known = current;
                }

                let mut missing = names.clone();
                missing.retain(|name| listed.iter().all(|topic| topic.name != *name));
                // A pattern has no list of names, so the pattern itself counts as missing if it matches no topic.
                if pattern.is_some() && listed.is_empty() {
                    missing.push(self.common.text("topics.regex"));
                }
                // If topics stay missing, this reports the task as degraded or stalled in the cluster's health.
                missing_topics.update(&missing).await;
                is_complete = self.compare_ids(listed).await.is_ok() && missing.is_empty();
                // A source that was created with the sink needs a moment to create its topics.
                let is_due = missing.is_empty() || started.elapsed() >= MISSING_INTERVAL;
                if is_due && reported.as_ref() != Some(&missing) {
                    self.report_missing(if pattern.is_some() { "topics.regex" } else { "topics" }, &missing);
                    reported = Some(missing);
                }
            }
            // A task that notices a recreated topic by its offsets stops. The new id is then stored at once, because a
            // later comparison could stop the task again after the dismissal.
            let mut stopped_by = self.control.stopped_by.subscribe();
            let interval = if is_complete { PRESENT_INTERVAL } else { MISSING_INTERVAL };
            let _ = tokio::time::timeout(interval, stopped_by.changed()).await;
        }
    }

    /// Replaces the warning about missing topics. A consumer waits for a missing topic without an error, so a
    /// misspelled name would look like an idle topic.
    fn report_missing(&self, key: &str, missing: &[&str]) {
        let key = format!("{key} (missing)");
        self.warnings.withdraw(&key);
        if !missing.is_empty() {
            let remedy = "create it, correct the name, or grant Describe and Read on it";
            self.warnings.warn(&key, format_args!("the sink finds no topic for {}; {remedy}", missing.join(", ")));
        }
    }

    /// Reports each topic whose id differs from the stored one as recreated, and stores the new ids.
    async fn compare_ids(&self, mut listed: Vec<TopicListing>) -> Result<()> {
        let known = self.ids.all();
        // A broker that predates topic ids returns the id zero.
        listed.retain(|topic| {
            !topic.id.is_zero() && known.get(&topic.name).is_none_or(|old| old.topic != topic.id.to_string())
        });
        if listed.is_empty() {
            return Ok(());
        }
        let include_fenced = false;
        let cluster = self.admin.describe_cluster(include_fenced).await.map_err(Error::failed)?.cluster_id;
        // A new id counts only within the same cluster. A mirror on another cluster has another id, but the same
        // records.
        for topic in listed.iter().filter(|topic| known.get(&topic.name).is_some_and(|old| old.cluster == cluster)) {
            report(&topic.name, &self.warnings);
        }
        // The report is stored first. With the new ids, no later run would notice the change.
        self.control.monitor.store_differences().await?;
        let ids = listed
            .into_iter()
            .map(|topic| (topic.name, TopicId { cluster: cluster.clone(), topic: topic.id.to_string() }));
        self.ids.set(ids.collect()).await
    }
}

/// How far a task has read its partitions.
#[derive(Default)]
pub(super) struct Progress {
    /// The offset after the last record that the task has read, for each open partition.
    next: BTreeMap<TopicPartition, i64>,
    /// Whether a partition had a committed offset when the task closed it.
    was_committed: BTreeMap<TopicPartition, bool>,
}

impl Progress {
    /// Notes an opened partition. Its topic was recreated if the committed offset has disappeared since it was closed.
    pub fn opened(&mut self, partition: &TopicPartition, committed: Option<&CommittedOffset>, warnings: &Warnings) {
        // The coordinator deletes the offsets of a deleted topic. A user can do so only while the task is stopped.
        if self.was_committed.remove(partition) == Some(true) && committed.is_none() {
            report(&partition.topic, warnings);
        }
        self.next.insert(partition.clone(), committed.map_or(0, |committed| committed.offset));
    }

    pub fn closed(&mut self, partition: &TopicPartition, is_committed: bool) {
        if self.was_committed.len() >= MAX_KNOWN_PARTITIONS {
            self.was_committed.clear();
        }
        self.next.remove(partition);
        self.was_committed.insert(partition.clone(), is_committed);
    }

    /// Notes the records that were read. An offset that goes backwards means a recreated or truncated topic.
    pub fn read(&mut self, records: &[SinkRecord], warnings: &Warnings) {
        for run in records.chunk_by(|one, next| one.origin.partition == next.origin.partition) {
            let first = &run[0].origin;
            let last = &run[run.len() - 1].origin;
            let Some(next) = self.next.get_mut(&first.partition) else { continue };
            if first.offset < std::mem::replace(next, last.offset + 1) {
                report(&first.partition.topic, warnings);
            }
        }
    }
}

/// Stores a reason why the sink's copy differs from the topic.
fn report(topic: &str, warnings: &Warnings) {
    let message = "the topic was recreated or truncated, so the sink reads it again from a lower offset. The target keeps \
        the old records, and lacks any that the sink had not written; compare it with the topic";
    warnings.stop_at_difference(&format!("{topic} (recreated)"), message);
}
