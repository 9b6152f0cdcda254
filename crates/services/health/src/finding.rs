//! What a check has found.

use conditions::Active;
pub use conditions::Severity;
use types::{NodeId, SharedSort, TimestampMs, TopicPartition};

/// A text names this many items of a list.
const MAX_NAMED: usize = 5;

/// One problem, with its cause and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// A stable name for scripts.
    pub check: &'static str,
    /// What is wrong.
    pub problem: String,
    /// Why.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// The nodes that cause it.
    pub nodes: Vec<NodeId>,
    /// The affected partitions.
    pub partitions: Vec<TopicPartition>,
    /// The conditions that it summarizes, the oldest first. A check of the whole cluster has none.
    pub conditions: Vec<Active>,
}

impl Finding {
    /// A finding without cause and remedy.
    pub fn new(severity: Severity, check: &'static str, problem: impl Into<String>) -> Finding {
        let (cause, remedy) = (String::new(), String::new());
        let (nodes, partitions, conditions) = (Vec::new(), Vec::new(), Vec::new());
        Finding { severity, check, problem: problem.into(), cause, remedy, nodes, partitions, conditions }
    }

    /// When it began, if a part has raised it.
    pub fn since_ms(&self) -> Option<TimestampMs> {
        self.conditions.first().map(|it| it.since_ms).filter(|since_ms| *since_ms > 0)
    }

    /// The commands in its remedy.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.remedy.split('`').skip(1).step_by(2).filter(|it| it.starts_with("vltava "))
    }

    /// The same for an error.
    pub fn error(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Error, check, problem)
    }

    /// The same for a warning.
    pub fn warning(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Warning, check, problem)
    }

    /// Adds the cause.
    pub fn cause(self, cause: impl Into<String>) -> Finding {
        Finding { cause: cause.into(), ..self }
    }

    /// Adds the remedy.
    pub fn remedy(self, remedy: impl Into<String>) -> Finding {
        Finding { remedy: remedy.into(), ..self }
    }

    /// Adds the nodes.
    pub fn nodes(self, nodes: impl IntoIterator<Item = NodeId>) -> Finding {
        Finding { nodes: nodes.into_iter().collect(), ..self }
    }

    /// Adds the affected partitions. Without any there is no finding.
    pub fn affecting(self, partitions: impl IntoIterator<Item = TopicPartition>) -> Option<Finding> {
        let mut partitions: Vec<TopicPartition> = partitions.into_iter().collect();
        // A text names only the first few, and users look for their own topics.
        partitions.shared_sort_by_key(|it| it.topic.starts_with('_'));
        (!partitions.is_empty()).then_some(Finding { partitions, ..self })
    }
}

/// `a, b, c, d, e and 3 more`.
pub fn some_of<T: ToString>(items: &[T]) -> String {
    let named = items.iter().take(MAX_NAMED).map(T::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// `broker 4`, `brokers 4, 5`.
pub fn named(noun: &str, ids: &[NodeId]) -> String {
    format!("{noun}{} {}", if ids.len() == 1 { "" } else { "s" }, some_of(ids))
}

/// `broker 4 is`, `brokers 4, 5 are`.
pub fn named_are(noun: &str, ids: &[NodeId]) -> String {
    format!("{} {}", named(noun, ids), if ids.len() == 1 { "is" } else { "are" })
}
