//! Finds the tables that a source reads.

use std::collections::HashMap;

use connect_api::{Config, ConfigError, Pattern, Result};

use super::config::Settings;
use crate::sql::address::Address;
use crate::sql::database::{Database, TableName, all_rows};
use crate::sql::dialect::Dialect;

pub(super) struct TableFilter {
    /// The accepted kinds of table, such as `TABLE` or `VIEW`.
    types: Vec<String>,
    schemas: Option<Pattern>,
    /// Without any, all tables are included.
    included: Vec<Pattern>,
    /// The configuration key and the text of each pattern in `included`, in the same order.
    entries: Vec<(&'static str, String)>,
    excluded: Vec<Pattern>,
}

impl TableFilter {
    /// Compiles the keys that select tables. `address` is the parsed connection URL.
    pub(super) fn new(config: &Config, address: &Address) -> Result<TableFilter, ConfigError> {
        let compile = |key: &str, regex: String| Pattern::new(&regex).map_err(|why| ConfigError::new(key, why));
        // `table.whitelist` and `table.blacklist` have plain names, which may be quoted. `table.include.list` and
        // `table.exclude.list` have regular expressions.
        let patterns = |names_key, patterns_key| -> Result<Vec<Pattern>, ConfigError> {
            let unquoted = config.list(names_key).into_iter().map(|name| name.replace(['"', '`'], ""));
            let names = unquoted.map(|name| compile(names_key, name.chars().map(literal).collect()));
            names.chain(config.patterns(patterns_key)?.into_iter().map(Ok)).collect()
        };

        // MySQL's databases take the place of schemas, and JDBC calls them catalogs.
        let key = if address.dialect == Dialect::MySql { "catalog.pattern" } else { "schema.pattern" };
        // These are the wildcards of SQL's LIKE.
        let wildcard = |letter| match letter {
            '%' => ".*".to_owned(),
            '_' => ".".to_owned(),
            _ => literal(letter),
        };
        let schemas = match config.get(key) {
            Some(like) => Some(like.chars().map(wildcard).collect()),
            // MySQL lists the tables of all databases, so the URL's database is the default.
            None if address.dialect == Dialect::MySql && !address.database.is_empty() => {
                Some(address.database.chars().map(literal).collect())
            }
            None => None,
        };

        let entries = |key: &'static str| config.list(key).into_iter().map(move |entry| (key, entry.to_owned()));
        Ok(TableFilter {
            entries: entries("table.whitelist").chain(entries("table.include.list")).collect(),
            types: config.list("table.types").into_iter().map(Into::into).collect(),
            schemas: schemas.map(|regex| compile(key, regex)).transpose()?,
            included: patterns("table.whitelist", "table.include.list")?,
            excluded: patterns("table.blacklist", "table.exclude.list")?,
        })
    }

    fn accepts(&self, table: &TableName, table_type: &str, database: &str) -> bool {
        let is_in = |patterns: &[Pattern]| patterns.iter().any(|pattern| matches(pattern, table, database));
        let schema = self.schemas.as_ref().zip(table.schema.as_ref());
        self.types.iter().any(|wanted| wanted == table_type)
            // A match that fails at the limit on backtracking counts as none.
            && schema.is_none_or(|(pattern, schema)| pattern.matches(schema) == Ok(true))
            && (self.included.is_empty() || is_in(&self.included))
            && !is_in(&self.excluded)
    }
}

/// The regular expression for one character.
fn literal(letter: char) -> String {
    if r"\.+*?()|[]{}^$".contains(letter) { format!("\\{letter}") } else { letter.into() }
}

/// Whether the pattern matches the table's name alone, with its schema, or with its database and schema.
pub(super) fn matches(pattern: &Pattern, table: &TableName, database: &str) -> bool {
    let names = [table.name.clone(), table.to_string(), format!("{database}.{table}")];
    names.iter().any(|name| pattern.matches(name) == Ok(true))
}

/// The tables to read, in order.
pub(super) async fn list(database: &mut dyn Database, settings: &Settings) -> Result<Vec<TableName>> {
    let rows = all_rows(database, settings.dialect.list_tables()).await?;
    let accepted = rows.iter().filter_map(|row| {
        let [schema, name, table_type] = &row[..] else { return None };
        let table = TableName { schema: schema.as_str().map(Into::into), name: name.as_str()?.to_owned() };
        settings.tables.accepts(&table, table_type.as_str()?, &settings.database).then_some(table)
    });
    let mut tables: Vec<TableName> = accepted.collect();
    tables.sort();
    Ok(tables)
}

/// Warns of each name or pattern that selects no table. The tasks restart when the tables change, so a check at their
/// start is enough.
pub(super) async fn report_unmatched(database: &mut dyn Database, settings: &Settings) -> Result<()> {
    let tables = if settings.tables.included.is_empty() { Vec::new() } else { list(database, settings).await? };
    for (pattern, (key, entry)) in settings.tables.included.iter().zip(&settings.tables.entries) {
        if !tables.iter().any(|table| matches(pattern, table, &settings.database)) {
            let message = format_args!("`{entry}` selects no table; check it, `table.types` and the user's privileges");
            settings.warnings.warn(&format!("{entry} ({key})"), message);
        }
    }
    Ok(())
}

/// The topic of a table, or of the query.
pub(super) fn topic(table: Option<&TableName>, settings: &Settings) -> String {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let suffix = table.map(|table| match settings.escapes_topics {
        // `_` starts an escape, so it is escaped too. Different names then stay different.
        true => connector_support::hex::escape_unicode(&table.name, |letter| letter != '_' && is_legal(letter)),
        false => table.name.replace(|letter| !is_legal(letter), "_"),
    });
    format!("{}{}", settings.topic_prefix, suffix.unwrap_or_default())
}

/// Fails if two tables have the same topic.
pub(super) fn check_topics(tables: &[TableName], settings: &Settings) -> Result<(), ConfigError> {
    let mut owners = HashMap::new();
    for table in tables {
        let topic = topic(Some(table), settings);
        if let Some(other) = owners.insert(topic.clone(), table) {
            let message = format!(
                "the tables {other} and {table} would share the topic {topic}; select one as SCHEMA.NAME, and read the \
                 other with another connector and `topic.prefix`. For names that differ in letters outside ASCII, set \
                 `topic.name.adjustment.mode=unicode`"
            );
            return Err(ConfigError::new("table.whitelist", message));
        }
    }
    Ok(())
}
