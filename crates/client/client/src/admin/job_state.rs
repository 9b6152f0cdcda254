//! The states in Kafka Connect's REST API.
//!
//! The client does not call that API. The type is here because the worker and all its callers depend on this crate.

/// The state of a job, which is a connector or a task.
///
/// A status keeps the state as text, because another worker can report others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// No worker runs the job.
    Unassigned,
    /// A worker runs the job.
    Running,
    /// The job is assigned to a worker, but copies no records.
    Paused,
    /// The connector has ended its tasks and keeps its offsets.
    Stopped,
    /// The job has ended with an error.
    Failed,
    /// The job is about to start again.
    Restarting,
}

impl JobState {
    const ALL: [JobState; 6] = [
        JobState::Unassigned,
        JobState::Running,
        JobState::Paused,
        JobState::Stopped,
        JobState::Failed,
        JobState::Restarting,
    ];

    /// The text in the REST API and in the status topic.
    pub const fn as_str(self) -> &'static str {
        match self {
            JobState::Unassigned => "UNASSIGNED",
            JobState::Running => "RUNNING",
            JobState::Paused => "PAUSED",
            JobState::Stopped => "STOPPED",
            JobState::Failed => "FAILED",
            JobState::Restarting => "RESTARTING",
        }
    }

    /// The state with exactly this text. `None` for any other text.
    pub fn parse(text: &str) -> Option<JobState> {
        JobState::ALL.into_iter().find(|known| known.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_connects_text_and_other_texts_are_unknown() {
        let texts = ["UNASSIGNED", "RUNNING", "PAUSED", "STOPPED", "FAILED", "RESTARTING"];
        assert_eq!(JobState::ALL.map(JobState::as_str), texts);
        assert_eq!(texts.map(JobState::parse), JobState::ALL.map(Some));

        assert_eq!(JobState::parse("running"), None);
        assert_eq!(JobState::parse(""), None);
    }
}
