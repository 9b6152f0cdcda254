//! The counters of an instance, and the progress of its tasks.

use std::fmt;

/// What a task is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskState {
    /// It is active, and reads its changelogs before it processes.
    Restoring,
    /// It processes records.
    Running,
    /// It follows the changelogs of a task that runs on another instance.
    Standby,
}

/// The progress of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskMetrics {
    /// The number of its sub-topology.
    pub subtopology: usize,
    /// Its partition.
    pub partition: i32,
    /// What it is doing.
    pub state: TaskState,
    /// The lag in offsets: of its inputs if it is running, and otherwise of its changelogs. `None` if it is unknown.
    pub lag: Option<i64>,
    /// The largest timestamp that it has processed, or -1.
    pub stream_time: i64,
}

/// The counters of an instance since its start, and its tasks. `Display` prints Prometheus' text format.
///
/// Records that are processed again after a failure count again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// Records read from source, repartition and global topics.
    pub processed: u64,
    /// Records that an operator dropped for a null key or value.
    pub dropped: u64,
    /// Records that an operator dropped because they were late.
    pub late: u64,
    /// Records that the error handler skipped or wrote to a dead letter topic.
    pub failed: u64,
    /// Input offsets that were skipped because their records were deleted before they were read.
    pub missed: u64,
    /// Records written to output, repartition and changelog topics.
    pub produced: u64,
    /// Records read from changelogs, by active and by standby tasks.
    pub restored: u64,
    /// Commits of offsets or transactions.
    pub commits: u64,
    /// How many times a thread dropped its uncommitted work after an error or a lost membership.
    pub recoveries: u64,
    /// The tasks of this instance.
    pub tasks: Vec<TaskMetrics>,
}

impl Metrics {
    /// Adds the counters of `other`, and appends its tasks.
    pub(super) fn add(&mut self, other: &Metrics) {
        self.processed += other.processed;
        self.dropped += other.dropped;
        self.late += other.late;
        self.failed += other.failed;
        self.missed += other.missed;
        self.produced += other.produced;
        self.restored += other.restored;
        self.commits += other.commits;
        self.recoveries += other.recoveries;
        self.tasks.extend(&other.tasks);
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in [
            ("processed_records", self.processed),
            ("dropped_records", self.dropped),
            ("late_records", self.late),
            ("failed_records", self.failed),
            ("missed_records", self.missed),
            ("produced_records", self.produced),
            ("restored_records", self.restored),
            ("commits", self.commits),
            ("recoveries", self.recoveries),
        ] {
            writeln!(f, "# TYPE vltava_streams_{name}_total counter\nvltava_streams_{name}_total {value}")?;
        }
        writeln!(f, "# TYPE vltava_streams_task_lag gauge")?;
        for TaskMetrics { subtopology, partition, state, lag, .. } in &self.tasks {
            // A task whose lag is unknown has no series.
            let (Some(lag), state) = (lag, format!("{state:?}").to_lowercase()) else { continue };
            writeln!(f, "vltava_streams_task_lag{{task=\"{subtopology}_{partition}\",state=\"{state}\"}} {lag}")?;
        }
        Ok(())
    }
}
