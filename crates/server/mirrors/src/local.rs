//! The tasks that a broker does for a mirror's coordinator, and its metrics.
//!
//! A switch ends the copying and makes a topic writable, and a promotion is a planned switch. In a failback, a topic
//! that exists here is first rewound: truncated to the records that the source has too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metadata::Refusal;
use metadata::image::mirror::TopicState;
use observe::Page;
use replica_manager::mirror_state::StoreStep;
use replica_manager::partition::{AppendError, Mirrored, Partition, Unacknowledged};
use types::{ErrorCode, NO_OFFSET, Offset, Str};
use wire::mirror_report::Replica;
use wire::{MirrorReport, MirrorTask};

use super::discard::DISCARD;
use super::reach::REACH;
use super::resets::RESETS;
use super::share_groups::{CARRY, CARRY_FINAL, DELETE_SHARES, LIST_SHARES};
use super::view::MirrorState;
use super::{METADATA_TIMEOUT, Mirrors, Result, Running, gaps, invalid, unavailable, uncopied};

/// Report the replicas of the topics. `committed_end` is the offset at which a failed one has diverged.
pub(super) const STATUS: &str = "status";
/// The same, after the leaders have made their logs as durable as acknowledged records.
pub(super) const FLUSH: &str = "flush";
/// The same, after the leaders have ended the copy.
pub(super) const SEAL: &str = "seal";
/// Commit the source's group offsets.
pub(super) const COMMIT: &str = "commit";
/// The same for a promotion, and report the offsets that are not taken. The task's topics are those that fail back,
/// sorted. In them, the source's offsets replace all others.
pub(super) const COMMIT_FINAL: &str = "commit-final";
/// List the groups that have offsets in the topics.
pub(super) const GROUPS: &str = "groups";
/// Report the groups that have offsets in the topics which the source lacks.
pub(super) const COMPARE: &str = "compare";
/// Delete the copied offsets in the topics which the source lacks.
pub(super) const DELETE: &str = "delete";
/// Move the offsets of the groups without members into the task's ranges.
pub(super) const CLAMP: &str = "clamp";
/// The same, and fail if a group can still commit an offset beyond them. The task's topics have lost records.
pub(super) const REWIND: &str = "rewind";

/// The error of a replica that has not completed its part of a failback.
pub(super) const NOT_REWOUND: &str = "not rewound";
/// In place of an error: a replica of a tiered topic has done the failback's current step in the object store.
pub(super) const DOWNLOADED: &str = "downloaded";
pub(super) const DELETED: &str = "deleted from the store";

/// How long one task waits for disks and followers.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The offset after a partition's last mirrored record, and what must be replicated and fsynced before that is safe.
type Written = std::result::Result<(Offset, Unacknowledged), AppendError>;

impl Mirrors {
    /// Does a task on this broker, once its metadata has the version of the mirror on which the task was decided. The
    /// large futures are boxed to keep this one small.
    pub async fn perform(&self, task: &MirrorTask) -> Result<MirrorReport> {
        let logs = &self.parts.logs;
        let is_known = logs.cluster.wait_for(|image| image.mirror_version(&task.mirror) >= task.version);
        let behind = || unavailable(format!("the metadata of broker {} is behind", logs.node));
        tasks::timeout(METADATA_TIMEOUT, is_known).await.ok_or_else(behind)?;

        // This broker may not run the mirror yet, and then reports no progress.
        let running = self.running.lock().get(&task.mirror).cloned().unwrap_or_default();
        let partitions: Vec<_> = task
            .topics
            .iter()
            .filter_map(|name| logs.partitions.topic(name))
            .flat_map(|topic| topic.partitions())
            .collect();
        let mut report = MirrorReport::default();
        match task.kind.as_str() {
            STATUS => {
                report.replicas = partitions.iter().map(|partition| self.replica(&running, partition)).collect();
                running.sync.lock().add_to(&mut report);
                report.problems.extend(gaps::problem(&running));
                report.problems.extend(running.local_problems.lock().values().map(|problem| problem.text.clone()));
                // This updates the mirror's conditions. Every command ends with this task, so its effect on them is
                // visible when it returns.
                self.review(&running);
                // The flag distinguishes this broker from one of an earlier version.
                report.set_raises_conditions(true);
            }
            FLUSH | SEAL => report.replicas = self.commit_logs(task, &running, partitions).await?,
            COMMIT | COMMIT_FINAL => report = self.commit_copied(task).await?,
            // To carry is to copy the start offsets of share groups.
            CARRY | CARRY_FINAL => report = Box::pin(self.carry_share_offsets(task)).await?,
            LIST_SHARES => report.group_ids = self.share_group_ids()?,
            DELETE_SHARES => report = Box::pin(self.delete_copied_shares(task)).await?,
            // This tests whether this broker reaches the source, with a Metadata request.
            REACH => Box::pin(self.reach_source(&task.mirror)).await?,
            // The notes name the groups whose offsets were reset in these topics.
            RESETS => report.notes = self.describe_resets(&task.topics),
            COMPARE => report = self.find_deleted_offsets(task)?,
            GROUPS => report.group_ids = self.groups_with_offsets(&task.topics)?,
            DELETE => report = self.delete_copied(task).await?,
            // This discards the progress that groups have made in a trial failover.
            DISCARD => Box::pin(self.discard_local(task)).await?,
            CLAMP | REWIND => self.clamp_local(task).await?,
            _ => return Err(invalid("unknown mirror task: upgrade all nodes to the same Vltava")),
        }
        Ok(report)
    }

    /// Rejects a task that was decided on an earlier state of the mirror.
    pub(super) fn check_current(&self, task: &MirrorTask) -> Result<()> {
        if self.image().mirror_version(&task.mirror) == task.version {
            return Ok(());
        }
        Err(Refusal::new(ErrorCode::InvalidUpdateVersion, "the mirror was changed at the same time; try again"))
    }

    /// The report of one replica: its offsets and, on a leader, the progress of its copy.
    fn replica(&self, running: &Running, partition: &Partition) -> Replica {
        let mut replica = Replica {
            topic: partition.topic_name().into(),
            partition: partition.number(),
            is_leader: partition.is_leader(),
            log_start_offset: partition.log_start(),
            high_watermark: partition.high_watermark(),
            last_stable_offset: partition.log().last_stable_offset(),
            log_end_offset: partition.log_end(),
            ..Replica::default()
        };

        let found = running.progress.lock().get(&(replica.topic.clone(), replica.partition)).cloned();
        if let Some((_, progress)) = found.filter(|(topic_id, _)| *topic_id == partition.topic_id()) {
            let progress = progress.lock();
            replica.source_end_offset = progress.source_end;
            replica.complete_ms = progress.complete_ms;
            let is_resumed = || {
                self.image().mirrored_topic(partition.topic_name()).is_some_and(|stored| progress.is_outdated(&stored))
            };
            // An operator has resumed the topic, so the old failure is not reported. The unknown source end offset
            // shows that the copy has yet to be compared with the source again.
            if progress.has_failed && is_resumed() {
                return Replica { source_end_offset: NO_OFFSET, ..replica };
            }
            replica.error = progress.error.clone();
            replica.has_failed = progress.has_failed;
            replica.committed_end = progress.diverged_at;
            replica.lag_ms = progress.lag_ms(replica.log_end_offset, self.now_ms());
            replica.idle_ms = (tasks::now() - progress.moved_at).as_millis() as i64;
        }

        // During a failback, the field `error` carries the replica's step.
        if super::rewind::awaits_rewind(partition) {
            replica.error = NOT_REWOUND.into();
        } else if let Some(step) = super::rewind::finished_store_step(partition) {
            replica.error = if matches!(step, StoreStep::Download(_)) { DOWNLOADED } else { DELETED }.into();
        }
        replica
    }

    /// Does `FLUSH` or `SEAL` for those of the task's partitions (`led`) that this broker leads, and waits for their
    /// ISRs and disks. Returns a report for each, with the progress from `running`. If the whole log is safe,
    /// `committed_end` is the offset after the last mirrored record. Otherwise it is -1, and `error` has the reason.
    async fn commit_logs(
        &self,
        task: &MirrorTask,
        running: &Running,
        mut led: Vec<Arc<Partition>>,
    ) -> Result<Vec<Replica>> {
        self.check_current(task)?;
        // This covers the followers too, so it comes before they are filtered out.
        if task.kind == SEAL {
            self.checkpoint_log_starts(&led)?;
        }

        led.retain(|partition| partition.is_leader());
        let seals = task.kind == SEAL;
        let now_ms = self.now_ms();
        let write = move || {
            let write_one = |partition: Arc<Partition>| {
                // `seal` ends the copy. It aborts the open transactions, and appends a marker at which replicas forget
                // the source's producers.
                let written = if seals { Mirrored::of(&partition).seal() } else { whole_log(&partition, now_ms) };
                (written, partition)
            };
            led.into_iter().map(write_one).collect()
        };
        let written: Vec<(Written, Arc<Partition>)> =
            self.parts.background.blocking(write).await.map_err(|_| unavailable("a broker is stopping"))?;

        // All fsyncs begin before the first wait, so that they run together.
        for (written, partition) in &written {
            if let Ok((_, records)) = written
                && records.needs_disk
            {
                partition.begin_sync_up_to(records.end);
            }
        }

        let deadline = tasks::now() + COMMIT_TIMEOUT;
        let mut replicas = Vec::new();
        for (written, partition) in written {
            // `records.end` is the log end to wait for. After a seal, it is beyond `end` by the appended markers.
            let (committed_end, error) = match written {
                Err(error) => (NO_OFFSET, error.to_string()),
                Ok((end, records)) => match partition.wait_for_isr_and_disk(records, deadline).await {
                    ErrorCode::None if has_equal_isr(&partition, records.end) => (end, String::new()),
                    ErrorCode::None | ErrorCode::RequestTimedOut => (NO_OFFSET, "waiting for the ISR".to_owned()),
                    code => (NO_OFFSET, code.to_string()),
                },
            };
            replicas.push(Replica { committed_end, error: error.into(), ..self.replica(running, &partition) });
        }
        Ok(replicas)
    }

    /// Writes the log start offsets to the checkpoint files.
    /// After a switch, no fetch restores a log start offset that a crash has lost.
    fn checkpoint_log_starts(&self, replicas: &[Arc<Partition>]) -> Result<()> {
        let logs = &self.parts.logs;
        if replicas.iter().any(|replica| replica.log_start() > 0) {
            // This wakes the task that backs up the offsets in the object store.
            logs.partitions.store().uploads.log_start_moved.notify_one();
            // A checkpoint file lists all logs of its directory, so it is written for all of them.
            for (directory, all) in logs.directories.grouped(&logs.partitions.all()) {
                // The replicas in a failed directory are offline, and must not stop the others.
                if let Err(error) = tasks::block_in_place(|| directory.write_log_starts(&all))
                    && directory.failure().is_none()
                {
                    return Err(unavailable(format!(
                        "broker {} cannot store its log start offsets: {error}",
                        logs.node
                    )));
                }
            }
        }
        Ok(())
    }

    /// Prints the metrics of the partitions that this broker leads.
    pub fn print(&self, page: &mut Page) {
        let all: Vec<_> = self.running.lock().values().cloned().collect();
        for running in all {
            let view = self.view(&running.name);
            let mirror = ("mirror", running.name.as_str());
            page.counter("vltava_mirror_bytes_total", &[mirror], running.bytes.load(Ordering::Relaxed));
            // Topics that the mirror selects but could not add count as failed.
            let uncopied = if view.state() == MirrorState::Stopped { 0 } else { uncopied::count(&view) };
            let failed = view.topics_in(TopicState::Failed).len() + uncopied;
            page.gauge("vltava_mirror_failed_topics", &[mirror], failed as f64);
            if let Some(age) = running.sync.lock().age() {
                page.gauge("vltava_mirror_sync_age_seconds", &[mirror], age.as_secs_f64());
            }

            // By topic: the lag in records, the largest lag in time, and the number of stalled partitions.
            let mut by_topic: BTreeMap<Str, (i64, i64, u32)> = BTreeMap::new();
            for ((topic, number), (id, progress)) in running.progress.lock().iter() {
                let Some(partition) =
                    self.parts.logs.partitions.topic_by_id(*id).and_then(|local| local.partition(*number))
                else {
                    continue;
                };
                let progress = progress.lock();
                let (lag_records, lag_ms, stalled) = by_topic.entry(topic.clone()).or_default();
                *lag_records = lag_records.saturating_add((progress.source_end - partition.high_watermark()).max(0));
                *lag_ms = progress.lag_ms(partition.log_end(), self.now_ms()).max(*lag_ms);
                *stalled += u32::from(!progress.error.is_empty());
            }
            for (topic, (lag_records, lag_ms, stalled)) in &by_topic {
                let labels = [mirror, ("topic", topic.as_str())];
                page.gauge("vltava_mirror_lag_records", &labels, *lag_records as f64);
                page.gauge("vltava_mirror_lag_seconds", &labels, *lag_ms as f64 / 1_000.0);
                page.gauge("vltava_mirror_stalled_partitions", &labels, f64::from(*stalled));
            }
        }
    }
}

/// The result of an empty append with `acks=all`. Waiting for it makes the whole log as durable as an acknowledged
/// record.
fn whole_log(partition: &Partition, now_ms: i64) -> Written {
    let any_term = None;
    let needs_isr = true;
    // A term is an unbroken period in which this broker leads. `None` accepts the current one, whichever it is, and
    // `needs_isr` stands for `acks=all`.
    let (term, _) = partition.term_to_append(any_term, needs_isr)?;
    let end = partition.log_end();
    Ok((end, Unacknowledged { term, end, needs_isr, needs_disk: partition.awaits_disk(needs_isr, now_ms) }))
}

/// Whether this broker leads, and every follower in the ISR has reported a log that reaches `end`.
/// A follower that has not fetched from this leader yet may still have further mirrored batches.
fn has_equal_isr(partition: &Partition, end: Offset) -> bool {
    let is_equal = partition.as_leader(|leader| {
        leader.followers().iter().all(|follower| follower.log_end >= end || !leader.in_sync().contains(&follower.node))
    });
    is_equal.unwrap_or(false)
}
