//! Reads when topics were last used, by whom, and how fast they grow.

use std::collections::BTreeMap;

use activity::topics::{IN_USE_MS, TopicUsage, Use};
use activity_reports::ActivityQuery;
use activity_reports::usage::UsageQuery;
use config::units::format_duration;
use serde::Serialize;

use crate::frame::Context;

/// The most dependents that a list names for one topic. A dependent is something that needs it even without traffic.
const MAX_DEPENDENTS: usize = 5;

/// What the brokers know of the use of topics.
#[derive(Default)]
pub(crate) struct Uses {
    /// The brokers' time.
    pub(crate) now_ms: i64,
    pub(crate) topics: BTreeMap<String, TopicUsage>,
    /// Whether the brokers name only the clients with the user's own principal.
    pub(crate) hides_clients: bool,
}

/// The last use of one topic, and its growth.
#[derive(Default, Serialize)]
pub(crate) struct LastUse {
    pub(crate) used_at_ms: Option<i64>,
    /// For how long the brokers have seen every use. `None` while one of them does not report.
    pub(crate) known_for_ms: Option<i64>,
    /// Why they have not for longer, unless the topic is that young.
    #[serde(skip)]
    limit: Option<String>,
    /// Whether the brokers know that no client has used it for a week, and that nothing depends on it.
    pub(crate) is_unused: bool,
    /// What needs it even without traffic.
    pub(crate) dependents: Vec<String>,
    pub(crate) is_in_use: bool,
    pub(crate) growth_per_day: Option<i64>,
}

impl Uses {
    /// The use of these topics, or of all, without their clients.
    pub(crate) async fn of(context: &Context, topics: Option<Vec<String>>) -> Uses {
        Uses::read(context, UsageQuery { topics, ..UsageQuery::default() }).await
    }

    pub(crate) async fn with_clients(context: &Context, topics: Vec<String>) -> Uses {
        Uses::read(context, UsageQuery { topics: Some(topics), with_users: true, ..UsageQuery::default() }).await
    }

    /// Queries all brokers, and merges their reports. The page's notice about missing information names each broker
    /// that does not report.
    async fn read(context: &Context, query: UsageQuery) -> Uses {
        let query =
            ActivityQuery { usage: Some(UsageQuery { with_dependents: true, ..query }), ..ActivityQuery::default() };
        // A report without the section `usage` comes from a version that does not know this query.
        let reports = activity::ask_all(&context.admin(), &query, |report| report.usage.is_some()).await;
        // `partial` turns an error into a notice on the page, which is then shown without the uses.
        let Some(mut reports) = context.partial("The writers and readers", reports) else { return Uses::default() };
        // Each note says why some brokers have no report, and ends with the given text.
        for note in reports.notes("its writers and readers are unknown") {
            context.missing(note + ".");
        }

        let hides_clients = reports.of_brokers.values().flat_map(|broker| &broker.usage).any(|usage| usage.hides_users);
        let usage = activity::topics::combine(&mut reports);
        Uses { now_ms: usage.now_ms, topics: usage.topics, hides_clients }
    }

    pub(crate) fn last_use(&self, topic: &str) -> LastUse {
        let Some(usage) = self.topics.get(topic) else { return LastUse::default() };
        // A topic is in use if it was written or read within `IN_USE_MS`, which is a week, or if something depends on
        // it. It is neither used nor unused if it is younger than that, or if the brokers cannot tell.
        let used = usage.use_since(self.now_ms - IN_USE_MS);
        LastUse {
            used_at_ms: usage.last.latest_ms(),
            known_for_ms: Some(self.now_ms - usage.known_since_ms).filter(|ms| *ms > 0),
            limit: usage.predates_history.then(|| usage.history_limit(self.now_ms)),
            is_unused: used == Use::Unused,
            dependents: usage.dependent_lines().into_iter().take(MAX_DEPENDENTS).collect(),
            is_in_use: used == Use::Used,
            growth_per_day: usage.growth_per_day,
        }
    }
}

impl LastUse {
    /// What a list shows for a topic without a known use.
    pub(crate) fn absence(&self) -> String {
        match self.known_for_ms.filter(|_| self.is_unused) {
            Some(ms) => format!("unused for {}", format_duration(ms)),
            None if self.is_in_use => "in use".to_owned(),
            None => "unknown".to_owned(),
        }
    }

    /// How far back the brokers can tell.
    pub(crate) fn coverage(&self) -> String {
        let Some(ms) = self.known_for_ms else {
            return "Not every broker reports the use of this topic, so any use may be missing.".to_owned();
        };
        let reason = self.limit.as_ref().map(|limit| format!(": {limit}")).unwrap_or_default();
        format!("The brokers know every use of the last {}. Earlier ones may be missing{reason}.", format_duration(ms))
    }
}

#[cfg(test)]
mod tests {
    use activity_reports::DAY_MS;

    use super::*;

    #[test]
    fn a_topic_without_a_known_use_is_unused_only_after_a_week_of_history() {
        let now_ms = 100 * DAY_MS;
        for (days, expected) in [(0, "unknown"), (6, "unknown"), (7, "unused for 7 days"), (40, "unused for 40 days")] {
            let usage = TopicUsage { known_since_ms: now_ms - days * DAY_MS, ..TopicUsage::default() };
            let uses = Uses { now_ms, topics: [("t".to_owned(), usage)].into(), hides_clients: false };
            assert_eq!(uses.last_use("t").absence(), expected);
            assert_eq!(uses.last_use("unreported").absence(), "unknown");
        }
    }
}
