//! Which topic the rows of a captured table reach, and whether a new read may remove the other rows of its copies.
//!
//! A copy is a table that a sink builds from the events. A new read emits all rows of the source table again.

use std::collections::HashMap;

use connect_api::{Config, Pattern, TaskHost};

use crate::debezium::keys::{has_short_name, snapshot_query};
use crate::debezium::topics::topic;

/// The transforms that keep each record in its topic, with its headers.
const ROW_TRANSFORMS: [&str; 12] = [
    "Cast",
    "ExtractField",
    "ExtractNewRecordState",
    "Flatten",
    "HoistField",
    "InsertField",
    "InsertHeader",
    "MaskField",
    "ReplaceField",
    "SetSchemaMetadata",
    "TimestampConverter",
    "ValueToKey",
];

#[derive(Debug, PartialEq)]
pub(crate) enum Route {
    Topic(String),
    /// Each row is an event for applications, which must not get it again.
    Outbox,
    /// A transform may drop records, keep deleted rows, or choose a topic for each record.
    Unknown,
}

/// Follows the topic of `SCHEMA.TABLE` through the connector's transforms.
pub(crate) fn route(config: &Config, table: &str) -> Route {
    let (schema, name) = table.split_once('.').unwrap_or(("", table));
    // `topic` starts as the name that the connector gives the table's topic, and becomes `None` when the route is
    // unknown. The loop then continues, because a later transform may be an outbox's.
    let mut topic = Some(topic(schema, name, config));
    for alias in config.list("transforms") {
        let key = |name: &str| config.text(&format!("transforms.{alias}.{name}")).trim();
        // The class's simple name, without its package and without `$Key` or `$Value`.
        let class = key("type").rsplit('.').next().unwrap_or_default().split('$').next().unwrap_or_default();
        // These modes of `ExtractNewRecordState` drop a delete or turn it into an ordinary record. A copy then keeps
        // deleted rows on purpose, and a new read must not remove them.
        let keeps_deleted_rows = ["delete.tombstone.handling.mode", "delete.handling.mode"]
            .iter()
            .any(|mode| key(mode).starts_with("rewrite") || key(mode) == "drop");

        match (class, applies(config, alias, topic.as_deref())) {
            (_, Some(false)) => {}
            // `EventRouter` is Debezium's transform for outbox tables.
            ("EventRouter", _) => return Route::Outbox,
            ("RegexRouter", Some(true)) => {
                // A topic that the pattern does not match keeps its name. An invalid pattern makes the route unknown.
                let rename = |old: String| {
                    Some(Pattern::new(key("regex")).ok()?.replace(&old, key("replacement")).ok()?.unwrap_or(old))
                };
                topic = topic.and_then(rename);
            }
            // `route.by.field` takes the topic from each record.
            _ if ROW_TRANSFORMS.contains(&class) && key("route.by.field").is_empty() && !keeps_deleted_rows => {}
            // Any other transform may drop or route records. So may a `RegexRouter` whose predicate cannot be decided
            // here.
            _ => topic = None,
        }
    }
    topic.map_or(Route::Unknown, Route::Topic)
}

/// Has the worker keep the current rows in the topic of `SCHEMA.TABLE`. Topics under Debezium's class names expire as
/// Debezium's do. So do those that are not meant to equal a table, where compaction would keep deleted rows for ever.
pub(crate) fn declare_topic(host: &dyn TaskHost, config: &Config, table: &str, has_key: bool) {
    if has_short_name(config)
        && !skips_changes(config)
        && let Route::Topic(topic) = route(config, table)
    {
        host.declare_table_topic(&topic, has_key);
    }
}

/// Whether a transform applies to the records of a topic. `None` if that depends on more than the topic's name.
fn applies(config: &Config, alias: &str, topic: Option<&str>) -> Option<bool> {
    let Some(predicate) = config.get(&format!("transforms.{alias}.predicate")) else { return Some(true) };
    let key = |name: &str| config.text(&format!("predicates.{}.{name}", predicate.trim())).trim();
    let is_negated = config.text(&format!("transforms.{alias}.negate")).trim().eq_ignore_ascii_case("true");

    let pattern = key("type").ends_with("TopicNameMatches").then(|| Pattern::new(key("pattern")))?.ok()?;
    Some(pattern.matches(topic?).ok()? != is_negated)
}

/// The routes of all captured tables.
pub(super) struct Routes<'a> {
    config: &'a Config,
    /// The number of tables that reach each topic.
    tables: HashMap<String, usize>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(config: &'a Config, captured: &[String]) -> Routes<'a> {
        let mut tables = HashMap::new();
        for table in captured {
            if let Route::Topic(topic) = route(config, table) {
                *tables.entry(topic).or_default() += 1;
            }
        }
        Routes { config, tables }
    }

    /// Why the copies of a table may have rows that a read of it lacks, and that must stay. `None` if a new read may
    /// remove the rows that it lacks.
    pub(super) fn obstacle(&self, table: &str) -> Option<&'static str> {
        match route(self.config, table) {
            Route::Outbox => Some("the table is an outbox, whose events a read would publish again"),
            Route::Unknown => Some("a transform may filter or route its records"),
            Route::Topic(topic) if self.tables.get(&topic) > Some(&1) => Some("its topic has other tables too"),
            _ if skips_changes(self.config) => Some("`skipped.operations` leaves out changes"),
            _ => snapshot_query(self.config, table).map(|_| "the table has its own snapshot query"),
        }
    }
}

/// Whether copies differ from their source on purpose. `c`, `u` and `d` are the operations create, update and delete.
pub(super) fn skips_changes(config: &Config) -> bool {
    config.list("skipped.operations").iter().any(|operation| matches!(*operation, "c" | "u" | "d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(keys: &str) -> Config {
        let pairs = keys.split(' ').chain(["topic.prefix=p", "topic.delimiter=."]).filter_map(|it| it.split_once('='));
        Config::parse(&[], &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()).unwrap()
    }

    #[test]
    fn read_replaces_rows_only_in_a_topic_of_its_own() {
        let router =
            "transforms=r transforms.r.type=a.RegexRouter transforms.r.regex=p.s.(.*) transforms.r.replacement=";
        let outbox = "transforms=o transforms.o.type=io.EventRouter transforms.o.predicate=n predicates.n.pattern=.*[.]b \
            predicates.n.type=a.TopicNameMatches";
        let unwrap = "transforms=u transforms.u.type=io.ExtractNewRecordState";
        for (keys, expected) in [
            (String::new(), [true, true]),
            (format!("{router}cdc_$1"), [true, true]),
            (format!("{router}all"), [false, false]),
            (outbox.to_owned(), [true, false]),
            (format!("{outbox} transforms.o.negate=true"), [false, true]),
            (unwrap.to_owned(), [true, true]),
            (format!("{unwrap} transforms.u.delete.tombstone.handling.mode=rewrite"), [false, false]),
            ("transforms=f transforms.f.type=a.Filter".to_owned(), [false, false]),
            ("skipped.operations=d".to_owned(), [false, false]),
        ] {
            let (config, tables) = (config(&keys), ["s.a".to_owned(), "s.b".to_owned()]);
            let routes = Routes::new(&config, &tables);
            assert_eq!(tables.map(|table| routes.obstacle(&table).is_none()), expected, "{keys}");
        }
        assert_eq!(route(&config(&format!("{router}cdc_$1")), "s.a"), Route::Topic("cdc_a".to_owned()));
    }
}
