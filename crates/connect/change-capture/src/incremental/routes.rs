//! Which topic the rows of a captured table reach, and whether a new read may remove the other rows of its copies.
//!
//! A copy is a table that a sink builds from the events. A new read emits all rows of the source table again.

use std::collections::{HashMap, HashSet};

use connect_api::{Config, Error, Pattern, Result, Schema, TableKey, TaskHost};

use crate::debezium::keys::{has_short_name, snapshot_query};
use crate::debezium::selection::Selection;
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
    follow(config, table).0
}

/// The route of a table, and the aliases of the transforms that may apply on it.
fn follow<'a>(config: &'a Config, table: &str) -> (Route, Vec<&'a str>) {
    let (schema, name) = table.split_once('.').unwrap_or(("", table));
    // `topic` starts as the name that the connector gives the table's topic, and becomes `None` when the route is
    // unknown. The loop then continues, because a later transform may be an outbox's.
    let mut topic = Some(topic(schema, name, config));
    let mut applied = Vec::new();
    for alias in config.list("transforms") {
        let key = |name: &str| config.text(&format!("transforms.{alias}.{name}")).trim();
        let (class, _) = class_and_side(key("type"));
        // These modes of `ExtractNewRecordState` drop a delete or turn it into an ordinary record. A copy then keeps
        // deleted rows on purpose, and a new read must not remove them.
        let keeps_deleted_rows = ["delete.tombstone.handling.mode", "delete.handling.mode"]
            .iter()
            .any(|mode| key(mode).starts_with("rewrite") || key(mode) == "drop");

        match (class, applies(config, alias, topic.as_deref())) {
            (_, Some(false)) => continue,
            // `EventRouter` is Debezium's transform for outbox tables.
            ("EventRouter", _) => {
                applied.push(alias);
                return (Route::Outbox, applied);
            }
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
        applied.push(alias);
    }
    (topic.map_or(Route::Unknown, Route::Topic), applied)
}

/// Under the short names, fails if the events of an outbox would take their time from a column whose zone is unknown.
/// `row` is the schema of the table's rows.
pub(crate) fn check_outbox(config: &Config, table: &str, row: &Schema) -> Result<()> {
    let (Route::Outbox, transforms) = follow(config, table) else { return Ok(()) };
    let Some(router) = transforms.last().filter(|_| has_short_name(config)) else { return Ok(()) };
    let key = format!("transforms.{router}.table.field.event.timestamp");
    let column = config.text(&key).trim();
    let field = row.fields().iter().find(|field| *field.name == *column);
    let kind = field.and_then(|field| field.schema.name.as_deref()).unwrap_or_default();
    let is_local = kind.ends_with("Timestamp") && !kind.ends_with("ZonedTimestamp");
    if is_local && config.get(&format!("{key}.timezone")).is_none() {
        return Err(Error::fatal(format!(
            "{table}.{column} has no time zone, so the times of its events are unknown; set `{key}.timezone` to the \
             zone that the application writes, such as UTC"
        )));
    }
    Ok(())
}

/// A class's simple name, and the `Key` or `Value` that follows its `$`.
fn class_and_side(class: &str) -> (&str, &str) {
    let name = class.rsplit('.').next().unwrap_or_default();
    name.split_once('$').unwrap_or((name, ""))
}

/// A captured table, as far as the keys of its records depend on it.
pub(crate) struct KeyedBy<'a> {
    /// `SCHEMA.TABLE`.
    pub table: &'a str,
    pub columns: Vec<&'a str>,
    /// The positions of the table's own key in `columns`.
    pub key: Vec<usize>,
}

/// The tables that have reached each topic in this run of the task.
#[derive(Default)]
pub(crate) struct Declarations(HashMap<String, HashSet<String>>);

impl Declarations {
    /// Has the worker keep the current rows in the topics of these tables. Topics under Debezium's class names expire
    /// as Debezium's do. So do those that are not meant to equal a table.
    pub(crate) fn add(
        &mut self,
        host: &dyn TaskHost,
        config: &Config,
        selection: &Selection,
        tables: &[KeyedBy<'_>],
    ) -> Result<()> {
        if !has_short_name(config) || skips_changes(config) {
            return Ok(());
        }
        // All tables are counted first, because the worker may compact a topic as soon as it is declared.
        let mut routed = Vec::new();
        for table in tables {
            if let (Route::Topic(topic), transforms) = follow(config, table.table) {
                self.0.entry(topic.clone()).or_default().insert(table.table.to_owned());
                routed.push((table, topic, transforms));
            }
        }
        for (table, topic, transforms) in routed {
            let key = match self.0[&topic].len() {
                1 => table_key(config, selection, table, &transforms)?,
                _ => TableKey::Unsuitable("several tables share the topic"),
            };
            host.declare_table_topic(&topic, key);
        }
        Ok(())
    }
}

/// The keys of a table that has a topic of its own, after the transforms with these aliases.
fn table_key(config: &Config, selection: &Selection, table: &KeyedBy<'_>, transforms: &[&str]) -> Result<TableKey> {
    if !config.flag("tombstones.on.delete") {
        return Ok(TableKey::Unsuitable("`tombstones.on.delete` is false"));
    }
    let names = Vec::from_iter(table.columns.iter().map(|column| format!("{}.{column}", table.table)));
    let (configured, is_complete) = selection.key_columns(table.table, &names)?;
    // Such a key may only choose the partition. For a table without a key of its own, it is the user's word.
    if !configured.is_empty() && (!is_complete || table.key.iter().any(|index| !configured.contains(index))) {
        return Ok(TableKey::Unsuitable("`message.key.columns` may give several rows one key"));
    }

    let positions = if configured.is_empty() { &table.key } else { &configured };
    let columns = Vec::from_iter(positions.iter().map(|index| table.columns[*index]));
    Ok(match transforms.iter().all(|alias| keeps_key(config, alias, &columns)) {
        false => TableKey::Unsuitable("a transform changes the key"),
        true if columns.is_empty() => TableKey::Missing,
        true => TableKey::Row,
    })
}

/// Whether a transform is known to keep equal keys equal, and different ones different. `columns` are those of the key.
fn keeps_key(config: &Config, alias: &str, columns: &[&str]) -> bool {
    let name = |key: &str| format!("transforms.{alias}.{key}");
    match class_and_side(config.text(&name("type")).trim()) {
        (_, "Value") | ("Flatten" | "HoistField" | "InsertHeader" | "RegexRouter" | "SetSchemaMetadata", _) => true,
        ("ExtractField", _) => columns.iter().all(|column| *column == config.text(&name("field")).trim()),
        ("ExtractNewRecordState", _) => !config.flag(&name("drop.fields.from.key")),
        _ => false,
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

    /// Declares each group of tables in turn, and returns the topics' keys. The tables have the columns `id`, `part` and
    /// `customer`.
    fn declared(keys: &str, groups: &[&[&str]], key: &[usize]) -> Vec<TableKey> {
        let config = config(&format!("connector.class=postgres tombstones.on.delete=true {keys}"));
        let (host, selection) = (connect_api::testing::TestHost::default(), Selection::new(&config, "schema").unwrap());
        let mut declarations = Declarations::default();
        for group in groups {
            let keyed_by = |table| KeyedBy { table, columns: vec!["id", "part", "customer"], key: key.to_vec() };
            let tables = Vec::from_iter(group.iter().copied().map(keyed_by));
            declarations.add(&host, &config, &selection, &tables).unwrap();
        }
        host.stored().table_topics.values().copied().collect()
    }

    #[test]
    fn shared_topic_is_not_compacted() {
        let router =
            "transforms=r transforms.r.type=a.RegexRouter transforms.r.regex=.*[.](.*) transforms.r.replacement=$1";
        let shared = TableKey::Unsuitable("several tables share the topic");
        assert_eq!(declared(router, &[&["a.orders", "b.orders", "b.users"]], &[0]), [shared, TableKey::Row]);
        assert_eq!(declared(router, &[&["a.orders"], &["b.orders"], &["a.orders"]], &[0]), [shared]);
        assert_eq!(declared(router, &[&["a.orders"], &["a.orders"]], &[0]), [TableKey::Row]);
    }

    #[test]
    fn only_a_key_that_identifies_a_row_and_gets_tombstones_is_compacted() {
        let transform = |class: &str| format!("transforms=t transforms.t.type=a.{class}");
        let extract = transform("ExtractField$Key transforms.t.field=id");
        let elsewhere = "transforms.t.predicate=n predicates.n.type=a.TopicNameMatches predicates.n.pattern=other";
        for (keys, key, is_compacted) in [
            (String::new(), &[0][..], true),
            ("tombstones.on.delete=false".to_owned(), &[0], false),
            (transform("ValueToKey transforms.t.fields=customer"), &[0], false),
            (transform(&format!("ValueToKey {elsewhere}")), &[0], true),
            (transform("MaskField$Key"), &[0], false),
            (transform("MaskField$Value"), &[0], true),
            (transform("ReplaceField$Key"), &[0, 1], false),
            (transform("ExtractNewRecordState"), &[0], true),
            (transform("ExtractNewRecordState transforms.t.drop.fields.from.key=true"), &[0], false),
            (extract.clone(), &[0], true),
            (extract, &[0, 1], false),
            ("message.key.columns=s.t:customer".to_owned(), &[0], false),
            ("message.key.columns=s.t:customer,id".to_owned(), &[0], true),
            ("message.key.columns=s.t:customer".to_owned(), &[], true),
        ] {
            assert_eq!(declared(&keys, &[&["s.t"]], key) == [TableKey::Row], is_compacted, "{keys} {key:?}");
        }
        assert_eq!(declared("", &[&["s.t"]], &[]), [TableKey::Missing]);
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
