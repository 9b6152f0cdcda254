//! The metric `vltava_condition_problem`, from which an alert takes its subject, and `vltava_explained_problem`, which
//! marks those of its series that are effects.
//!
//! A *condition* is a fault that a node or a service raises. Its *kind* gives its name and severity, its *subject* is
//! what it is about, such as a topic or a broker, and its *problem* is the text that describes it. An *effect* is a
//! problem that another finding of the health check explains.

use std::collections::{BTreeMap, BTreeSet};

use observe::Page;
use types::NodeId;

use crate::{Kind, Subject, template};

/// The maximum number of series for one kind. `vltava_condition` still counts all subjects.
const MAX_SERIES: usize = 10;
/// Clients choose the names in a problem, and a group's can have 32 KiB.
const MAX_TEXT_BYTES: usize = 400;

/// The subjects of one kind, counted by their problem and by the other broker that it is about.
#[derive(Debug, Default)]
pub(crate) struct Problems(BTreeMap<(String, Option<NodeId>), Series>);

#[derive(Debug, Default)]
struct Series {
    count: usize,
    /// The names of the findings that explain the problem. Empty unless it is an effect.
    causes: BTreeSet<&'static str>,
}

impl Problems {
    /// Counts one condition in the series of its problem, and keeps at most `MAX_SERIES` series. `problem` is the
    /// template `kind.problem` with its placeholders filled. `causes` depends only on the kind and the problem, so an
    /// existing series keeps those that it has.
    pub(crate) fn add(&mut self, kind: &Kind, subject: &Subject, mut problem: String, causes: BTreeSet<&'static str>) {
        // A problem without placeholders does not identify its subject.
        if template::placeholders(kind.problem).next().is_none()
            && let Some(topic) = &subject.topic
        {
            problem += &format!(" (topic {topic})");
        }
        problem.truncate(problem.floor_char_boundary(MAX_TEXT_BYTES));

        self.0.entry((problem, subject.node)).or_insert(Series { count: 0, causes }).count += 1;
        // The series with the lowest keys stay, so an alert keeps its series from scrape to scrape. Effects have no
        // alert, so they must not take the place of a problem that has one.
        // `max_by_key` returns the last of equal items: the last effect, or the last series if there is no effect.
        if self.0.len() > MAX_SERIES
            && let Some((last, _)) = self.0.iter().max_by_key(|(_, series)| !series.causes.is_empty())
        {
            self.0.remove(&last.clone());
        }
    }

    /// Prints one gauge for each series, and one for each pair of a problem and a check that explains it.
    pub(crate) fn print(&self, kind: &Kind, page: &mut Page) {
        // Series that differ only in their broker give the same pair, which must be printed once.
        let mut effects = BTreeSet::new();
        for ((problem, broker), series) in &self.0 {
            let broker = broker.map(|id| id.to_string());
            let mut labels =
                vec![("name", kind.name), ("severity", kind.severity.name()), ("problem", problem.as_str())];
            labels.extend(broker.as_deref().map(|id| ("broker", id)));
            page.gauge("vltava_condition_problem", &labels, series.count as f64);
            effects.extend(series.causes.iter().map(|cause| (problem.as_str(), *cause)));
        }

        for (problem, cause) in effects {
            page.gauge("vltava_explained_problem", &[("name", kind.name), ("problem", problem), ("cause", cause)], 1.0);
        }
    }
}
