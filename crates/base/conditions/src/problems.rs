//! The metric `vltava_condition_problem`, from which an alert takes its subject.

use std::collections::BTreeMap;

use observe::Page;
use types::NodeId;

use crate::{Kind, Subject, template};

/// The series for one name. `vltava_condition` counts all subjects.
const MAX_SERIES: usize = 10;
/// Clients choose the names in a problem, and a group's can have 32 KiB.
const MAX_TEXT_BYTES: usize = 400;

/// The subjects of one kind, counted by their problem and by the other broker that it is about.
#[derive(Debug, Default)]
pub(crate) struct Problems(BTreeMap<(String, Option<NodeId>), usize>);

impl Problems {
    pub(crate) fn add(&mut self, kind: &Kind, subject: &Subject, mut problem: String) {
        // A problem without placeholders does not identify its subject.
        if template::placeholders(kind.problem).next().is_none()
            && let Some(topic) = &subject.topic
        {
            problem += &format!(" (topic {topic})");
        }
        problem.truncate(problem.floor_char_boundary(MAX_TEXT_BYTES));

        *self.0.entry((problem, subject.node)).or_default() += 1;
        // The first ones in this order stay, so an alert keeps its series from one scrape to the next.
        if self.0.len() > MAX_SERIES {
            self.0.pop_last();
        }
    }

    pub(crate) fn print(&self, kind: &Kind, page: &mut Page) {
        for ((problem, broker), count) in &self.0 {
            let broker = broker.map(|id| id.to_string());
            let mut labels =
                vec![("name", kind.name), ("severity", kind.severity.name()), ("problem", problem.as_str())];
            labels.extend(broker.as_deref().map(|id| ("broker", id)));
            page.gauge("vltava_condition_problem", &labels, *count as f64);
        }
    }
}
