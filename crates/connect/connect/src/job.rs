//! The unit of work that the group assigns to a worker: a connector, or one of its tasks.

use std::fmt::{self, Display, Formatter};

/// A connector or a task. A connector sorts before its tasks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Job {
    pub(crate) connector: String,
    /// The task's number, or `None` for the connector itself.
    pub(crate) task: Option<u32>,
}

impl Job {
    pub(crate) fn connector(name: &str) -> Job {
        Job { connector: name.to_owned(), task: None }
    }

    pub(crate) fn task(name: &str, task: u32) -> Job {
        Job { connector: name.to_owned(), task: Some(task) }
    }

    /// Reads `NAME-TASK`, as the keys of the internal topics have it.
    pub(crate) fn parse_task(text: &str) -> Option<Job> {
        let (name, task) = text.rsplit_once('-')?;
        Some(Job::task(name, task.parse().ok()?))
    }
}

impl Display for Job {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.task {
            Some(task) => write!(out, "{}-{task}", self.connector),
            None => out.write_str(&self.connector),
        }
    }
}

/// The state of a task on this worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TaskState {
    /// It has not started yet.
    #[default]
    Unassigned,
    Running,
    Paused,
    Failed,
}
