//! Puts conditions into statuses, so that every worker can show them, and raises the stored differences.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use conditions::table::services::{COPY_DIFFERS, COPY_UNVERIFIED};
use conditions::{Active, Condition};
use connect_api::{Pattern, Properties};
use serde_json::{Value, json};

use super::Herder;
use crate::job::Job;
use crate::offsets::differences::{Difference, Differences};

const INTERVAL: Duration = Duration::from_secs(1);

impl Herder {
    pub(crate) fn differences(&self, connector: &str) -> Differences {
        Differences::of(&self.environment.offsets, connector)
    }

    /// The worker that runs a connector raises its differences, also while it is stopped.
    pub(crate) async fn keep_conditions_published(&self) -> Infallible {
        let conditions = &self.environment.conditions;
        let raiser = conditions.raiser();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let connectors = self.jobs.owned().into_iter().filter(|job| job.task.is_none());
            raiser.set(connectors.flat_map(|job| self.difference_conditions(&job.connector)));
            let mut by_job: BTreeMap<Job, Vec<Value>> = BTreeMap::new();
            for active in conditions.list().conditions.iter().filter(|active| !is_difference(active)) {
                if let Some(connector) = active.subject.connector.clone() {
                    let job = Job { connector, task: active.subject.task.map(|task| task as u32) };
                    by_job.entry(job).or_default().push(json!(active));
                }
            }
            self.statuses.set_conditions(by_job);
        }
    }

    /// What a connector's status shows beyond its stored conditions: its differences, and this worker's own conditions.
    pub(crate) fn further_conditions(&self, connector: &str, of_worker: &[Active]) -> Vec<Active> {
        let reporter = self.environment.conditions.reporter();
        let differences = self.difference_conditions(connector).into_iter();
        let differences = differences.map(|it| it.describe(&reporter, None, it.since_ms.unwrap_or_default()));
        of_worker.iter().cloned().chain(differences).collect()
    }

    /// The conditions that concern all connectors.
    pub(crate) fn worker_conditions(&self) -> Vec<Active> {
        let mut all = self.environment.conditions.list().conditions;
        all.retain(|active| active.subject.connector.is_none());
        all
    }

    fn difference_conditions(&self, connector: &str) -> Vec<Condition> {
        let condition = |(key, it): (String, Difference)| {
            let cause = format!("{key}: {}", it.message);
            let condition = match it.table {
                Some(table) => {
                    COPY_DIFFERS.because(cause).with("copies", self.copies_of(connector, &table)).with("table", table)
                }
                None => COPY_UNVERIFIED.because(cause),
            };
            condition.connector(connector).key(key).with("url", &self.url).since(it.since_ms)
        };
        self.differences(connector).all().into_iter().map(condition).collect()
    }

    /// Names the copies of a captured table in a remedy. A worker does not know the table service's URL.
    fn copies_of(&self, connector: &str, table: &str) -> String {
        let config = self.configs.read(|state| state.connectors.get(connector).map(|it| it.config.clone()));
        match topic_of(table, &config.unwrap_or_default(), self.statuses.topics(connector)) {
            Some(topic) => {
                format!("the copies (an Iceberg table with `vltava tables empty {topic}` and its service's --url)")
            }
            None => "the copies (an Iceberg table with the command vltava tables empty)".to_owned(),
        }
    }
}

/// The topic of a captured table among those that its connector has written. `None` if a router has removed the table's
/// name from it, because it may then have the rows of other tables too.
fn topic_of(table: &str, config: &Properties, topics: Vec<String>) -> Option<String> {
    let mut routed = format!("{}.{table}", config.get("topic.prefix").map_or("", String::as_str));
    for alias in config.get("transforms").into_iter().flat_map(|aliases| aliases.split(',')) {
        let key = |name: &str| config.get(&format!("transforms.{}.{name}", alias.trim()));
        if key("type").is_some_and(|class| class.ends_with("RegexRouter")) {
            routed = Pattern::new(key("regex")?).ok()?.replace(&routed, key("replacement")?).ok()?.unwrap_or(routed);
        }
    }
    if topics.contains(&routed) {
        return routed.contains(table.rsplit('.').next()?).then_some(routed);
    }

    // A topic's name has no special characters, and can have another delimiter.
    let simplify = |name: &str| name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    let ending = format!("_{}", simplify(table));
    topics.into_iter().filter(|topic| simplify(topic).ends_with(&ending)).min_by_key(String::len)
}

fn is_difference(active: &Active) -> bool {
    active.name == COPY_DIFFERS.name || active.name == COPY_UNVERIFIED.name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_names_a_routed_topic_only_if_it_is_the_tables_own() {
        for (replacement, topic, is_named) in [("cdc_$1", "cdc_orders", true), ("all", "all", false)] {
            let keys = [
                ("topic.prefix", "shop"),
                ("transforms", "route"),
                ("transforms.route.type", "org.apache.kafka.connect.transforms.RegexRouter"),
                ("transforms.route.regex", "shop.public.(.*)"),
                ("transforms.route.replacement", replacement),
            ];
            let config = Properties::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let found = topic_of("public.orders", &config, vec!["cdc_items".to_owned(), topic.to_owned()]);
            assert_eq!(found.as_deref(), is_named.then_some(topic));
        }
    }
}
