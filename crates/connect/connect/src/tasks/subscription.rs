//! Warns of a sink's topics that do not exist, or that were recreated while the task was reading them.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Pattern, SinkRecord, TopicPartition, Warnings};
use vltava_client::Admin;

/// The time between checks while a topic is missing, and before the first one.
const MISSING_INTERVAL: Duration = Duration::from_secs(3);
const PRESENT_INTERVAL: Duration = Duration::from_secs(60);
/// A full list is emptied.
const MAX_KNOWN_PARTITIONS: usize = 100_000;

/// A consumer waits for a missing topic without an error, so a misspelled name would look like an idle topic.
pub(super) async fn watch_names(admin: Admin, common: Config, warnings: Warnings) {
    let pattern = common.get("topics.regex").and_then(|it| Pattern::new(it).ok());
    let key = if pattern.is_some() { "topics.regex (missing)" } else { "topics (missing)" };
    let mut reported = None;
    loop {
        let is_complete = reported.as_ref().is_some_and(String::is_empty);
        tokio::time::sleep(if is_complete { PRESENT_INTERVAL } else { MISSING_INTERVAL }).await;
        let Ok(listed) = admin.list_topics().await else { continue };
        let mut missing = common.list("topics");
        missing.retain(|name| listed.iter().all(|topic| topic.name != *name));
        if pattern.as_ref().is_some_and(|pattern| !listed.iter().any(|it| pattern.matches(&it.name) == Ok(true))) {
            missing.push(common.text("topics.regex"));
        }
        let missing = missing.join(", ");
        if reported.as_ref() != Some(&missing) {
            warnings.withdraw(key);
            if !missing.is_empty() {
                let remedy = "create it, correct the name, or grant Describe and Read on it";
                warnings.warn(key, format_args!("the sink finds no topic for {missing}; {remedy}"));
            }
        }
        reported = Some(missing);
    }
}

/// How far a task has read its partitions.
#[derive(Default)]
pub(super) struct Progress {
    /// The offset after the last record that the task has taken, for each open partition.
    next: BTreeMap<TopicPartition, i64>,
    /// Whether a partition had a committed offset when the task closed it.
    was_committed: BTreeMap<TopicPartition, bool>,
}

impl Progress {
    pub fn opened(&mut self, partition: &TopicPartition, committed: Option<&CommittedOffset>, warnings: &Warnings) {
        // The coordinator deletes the offsets of a deleted topic. A user can do so only while the task is stopped.
        if self.was_committed.remove(partition) == Some(true) && committed.is_none() {
            report(partition, warnings);
        }
        self.next.insert(partition.clone(), committed.map_or(0, |it| it.offset));
    }

    pub fn closed(&mut self, partition: &TopicPartition, is_committed: bool) {
        if self.was_committed.len() >= MAX_KNOWN_PARTITIONS {
            self.was_committed.clear();
        }
        self.next.remove(partition);
        self.was_committed.insert(partition.clone(), is_committed);
    }

    pub fn taken(&mut self, records: &[SinkRecord], warnings: &Warnings) {
        for run in records.chunk_by(|one, next| one.origin.partition == next.origin.partition) {
            let (first, last) = (&run[0].origin, &run[run.len() - 1].origin);
            let Some(next) = self.next.get_mut(&first.partition) else { continue };
            if first.offset < std::mem::replace(next, last.offset + 1) {
                report(&first.partition, warnings);
            }
        }
    }
}

fn report(partition: &TopicPartition, warnings: &Warnings) {
    let message = "the topic was recreated or truncated, so the sink reads it again from a lower offset. The target keeps \
        the old records, and lacks any that the sink had not written; compare it with the topic";
    warnings.warn(&format!("{} (recreated)", partition.topic), message);
}
