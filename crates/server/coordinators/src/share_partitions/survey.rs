//! The conditions that follow from the state of share partitions. A condition is a problem that is reported to
//! operators, with a cause and a remedy.

use std::time::Duration;

use conditions::Condition;
use conditions::table::nodes::LIMIT_REACHED;
use conditions::table::queues::{
    DEAD_LETTERS_DISABLED, SHARE_RECORDS_DELETED, SHARE_RECORDS_SKIPPED, SHARE_STATE_COMPACTED, SHARE_WINDOW_BLOCKED,
};
use metadata::ConfigResource;
use shares::coordinator::SkippedRecords;
use types::SHARE_GROUP_STATE;

use super::group_config::{GroupConfig, dismissed_ms};
use super::{LedPartition, SharePartitions};

/// The window of a worker that has crashed moves when its locks time out. That is routine, so the condition waits
/// longer.
const AFTER_LOCK: Duration = Duration::from_secs(3);
const MAX_SESSIONS_KEY: &str = "group.share.max.share.sessions";

impl SharePartitions {
    /// The problems that `vltava cluster health` shows for share groups. `with` fills a placeholder in a condition's
    /// remedy.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let now = self.parts.clock.monotonic();
        let mut found = self.lost_records();
        found.extend(self.compacted_state());
        let all: Vec<_> = self.led.lock().values().cloned().collect();
        found.extend(all.iter().flat_map(|led| [led.blocked_window(now), led.disabled_letters()]).flatten());
        let mut loops = self.loops.lock();
        // A loop means that letters keep passing from one dead letter topic to another. It is reported until it
        // expires, or until the group gets another dead letter topic.
        loops.retain(|group, found_loop| {
            now < found_loop.until && GroupConfig::of(&self.parts, group).dead_letter_topic == found_loop.topic
        });
        found.extend(loops.values().map(|found_loop| found_loop.condition.clone()));
        let limit = self.parts.settings.get_int(MAX_SESSIONS_KEY) as usize;
        if self.sessions.lock().len() >= limit {
            let condition = LIMIT_REACHED.because(format_args!("all {limit} share sessions are in use"));
            found
                .push(condition.key(MAX_SESSIONS_KEY).with("flags", format!("--set {MAX_SESSIONS_KEY}={}", 2 * limit)));
        }
        found
    }

    /// Reports that the state topic is compacted, which it must not be. Only the leader of its first partition does, so
    /// that the cluster has one such condition.
    fn compacted_state(&self) -> Option<Condition> {
        let image = self.parts.cluster.image();
        image.leader_of(SHARE_GROUP_STATE, 0).filter(|leader| *leader == self.parts.client.node)?;
        image
            .config(&ConfigResource::topic(SHARE_GROUP_STATE), "cleanup.policy")
            .filter(|policy| policy.contains("compact"))?;
        Some(SHARE_STATE_COMPACTED.because(SHARE_STATE_COMPACTED.usual_cause).topic(SHARE_GROUP_STATE))
    }

    /// Reports records that were deleted or skipped before their group had processed them, unless an operator has
    /// dismissed that. The share coordinator raises these, because it has the state whether or not the group has
    /// workers.
    fn lost_records(&self) -> Vec<Condition> {
        let image = self.parts.cluster.image();
        let mut found = Vec::new();
        self.parts.persister.coordinators.for_each_state(|key, state| {
            let deleted = state.deleted.map(|deleted| {
                let cause = format!("retention or DeleteRecords has removed {} unfinished offsets", deleted.count);
                (deleted, SHARE_RECORDS_DELETED.because(cause))
            });
            let skipped = state.skipped.map(|SkippedRecords { tally, lowest, highest }| {
                let records = match tally.count {
                    1 => format!("the record at offset {lowest} has"),
                    count => format!("{count} records from offset {lowest} to {highest} have"),
                };
                let cause = format!("{records} reached share.delivery.count.limit without a dead letter topic");
                (tally, SHARE_RECORDS_SKIPPED.because(cause))
            });
            for (tally, condition) in deleted.into_iter().chain(skipped) {
                if tally.last_ms > dismissed_ms(&image, &key.group)
                    && let Some(topic) = image.topic_by_id(key.topic_id)
                {
                    found.push((key.clone(), tally, condition.group(&key.group).partition(&topic.name, key.partition)));
                }
            }
        });
        // One command dismisses all of a group's losses that this broker knows, so each remedy has the latest time.
        found.sort_by(|one, other| one.0.cmp(&other.0));
        let mut conditions = Vec::new();
        for of_group in found.chunk_by(|one, next| one.0.group == next.0.group) {
            let last_ms = of_group.iter().map(|(_, tally, _)| tally.last_ms).max().unwrap_or_default();
            conditions.extend(of_group.iter().map(|(_, tally, condition)| {
                condition.clone().with("records", tally.count).with("time", last_ms).since(tally.first_ms)
            }));
        }
        conditions
    }
}

impl LedPartition {
    /// Adds this share partition to a condition's subject.
    pub(super) fn about(&self, condition: Condition) -> Condition {
        condition.group(&self.key.group).partition(self.partition.topic_name(), self.key.partition)
    }

    /// Reports a group that names a dead letter topic while the cluster's `share.version` is too low for dead letters.
    fn disabled_letters(&self) -> Option<Condition> {
        let config = &self.state.lock().config;
        let is_disabled = !config.dead_letter_topic.is_empty() && !config.options.has_dead_letters;
        is_disabled.then(|| DEAD_LETTERS_DISABLED.because(DEAD_LETTERS_DISABLED.usual_cause).group(&self.key.group))
    }

    /// Reports a window that has stayed full at the same offset for longer than a lock lasts, while share sessions
    /// include the partition and the log has more records. The window is the in-flight records, from the start offset
    /// to the last delivered one. While it is full, no new record is delivered.
    fn blocked_window(&self, now: Duration) -> Option<Condition> {
        let state = &mut *self.state.lock();
        // `blocked` has the end of the full window, and when a call first found it there. Each `?` below leaves it
        // empty, which restarts the time.
        let earlier = state.blocked.take();
        // `machine` has the delivery state, and is `None` unless that is loaded.
        let machine = state.machine.as_ref().filter(|_| state.attachments > 0)?;
        // `blocked_at` is the first offset after the window, if that is full and has no record to deliver again.
        let end = machine.blocked_at().filter(|end| *end < self.partition.readable_end(state.config.isolation))?;
        let since = earlier.filter(|(offset, _)| *offset == end).map_or(now, |(_, since)| since);
        state.blocked = Some((end, since));
        let options = state.config.options;
        if now < since + Duration::from_millis(options.lock_ms as u64) + AFTER_LOCK {
            return None;
        }
        let start = machine.start_offset();
        // `finished` counts the in-flight records that are in a final state, and `archiving` those that are not yet
        // written to the dead letter topic.
        let usage = machine.usage();
        let cause = format!(
            "the window from offset {start} is full: {} records are unfinished, and {} of these wait for a dead letter",
            usage.in_flight - usage.finished,
            usage.archiving
        );
        // With any retry back-off, finished records do not count toward the window. So the smallest back-off is the
        // remedy if there are such records, and otherwise the largest window that the broker allows.
        let setting = if options.backoff_ms == 0 && usage.finished > 0 {
            "vltava.share.retry.backoff.ms=1".to_owned()
        } else {
            let max_locks = self.shares.parts.settings.get_int("group.share.max.partition.max.record.locks");
            format!("share.partition.max.record.locks={max_locks}")
        };
        Some(self.about(SHARE_WINDOW_BLOCKED.because(cause)).with("setting", setting))
    }
}
