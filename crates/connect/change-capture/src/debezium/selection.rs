//! Which tables and columns are captured, which columns form the key, and which are masked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::digest;
use connect_api::{Config, ConfigError, Error, Pattern, Result, Schema, Type, Value, Warnings};
use connector_support::hex::hex;
use connector_support::inexact;

use super::column_ids::ColumnIds;
use super::keys::{EXPOSED, has_short_name};
use crate::incremental::repairs_itself;

const MAX_MASK_CHARS: usize = 1 << 20;
const MAX_LOGGED_TABLES: usize = 1024;
const MAX_HIDDEN_NAMES: usize = 4096;
const HIDDEN_KEY: &str = "this column is excluded or masked, but the records' keys have it in the clear; name the \
    table's key in `message.key.columns`, with this column to accept that, or leave the table out";

/// Whether a tool fills a table with this name while it rebuilds another one. Applications use a leading `_` too.
pub(crate) fn is_work_table(schema: &str, table: &str) -> bool {
    // A name with a leading `_` has an empty first part.
    let (first, rest) = table.split_once('_').unwrap_or_default();
    match first {
        // pg_repack.
        "table" | "log" => schema == "repack" && rest.parse::<u32>().is_ok(),
        // LHM and pg-osc.
        "lhmn" | "lhma" | "pgosc" => true,
        // pt-online-schema-change, gh-ost, Spirit and Vitess.
        // The first word after the `_` is skipped, because it belongs to the original's name.
        "" => {
            rest.split('_').skip(1).any(|word| ["new", "old", "gho", "ghc", "del", "chkpnt", "vrepl"].contains(&word))
        }
        _ => false,
    }
}

/// The names of which a table's name may be derived: each shorter run of its words, the longest first.
fn original_names(schema: &str, table: &str) -> Vec<String> {
    let words = Vec::from_iter(table.split('_'));
    let runs = (1..words.len()).rev().flat_map(|count| words.windows(count));
    runs.map(|run| format!("{schema}.{}", run.join("_"))).collect()
}

/// Reports a table that lacks a column of `message.key.columns`. `configured` has the positions of those that it has,
/// and `own` those of its own key.
pub(crate) fn report_incomplete_key(table: &str, configured: &[usize], own: &[usize], config: &Config) -> Result<()> {
    let subject = format!("{table} (key)");
    let message = "the table lacks a column of `message.key.columns`, so rows may share a key";
    // Without any of the columns, the records have the table's own key.
    if configured.is_empty() || !own.is_empty() && own.iter().all(|index| configured.contains(index)) {
        config.warnings().warn(&subject, message);
        return Ok(());
    }
    inexact::report(config, &subject, message)
}

/// Patterns that match whole names and ignore case.
pub(crate) struct Patterns(pub Vec<(String, Pattern)>);

impl Patterns {
    pub(crate) fn of(config: &Config, key: &str) -> Result<Patterns, ConfigError> {
        Patterns::parse(key, config.text(key))
    }

    /// Commas separate the patterns, except after a backslash and within brackets.
    pub(super) fn parse(key: &str, list: &str) -> Result<Patterns, ConfigError> {
        let mut depth = 0;
        let mut is_escaped = false;
        let items = list.split(move |letter| {
            match letter {
                _ if std::mem::take(&mut is_escaped) => return false,
                '\\' => is_escaped = true,
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth -= 1,
                _ => {}
            }
            letter == ',' && depth == 0
        });
        let compile = |item: &str| {
            let pattern = Pattern::new(&format!("(?i){item}")).map_err(|why| ConfigError::new(key, why))?;
            Ok((item.to_owned(), pattern))
        };
        items.map(str::trim).filter(|item| !item.is_empty()).map(compile).collect::<Result<_, _>>().map(Patterns)
    }

    pub(crate) fn matches(&self, name: &str) -> Result<bool> {
        self.0.iter().try_fold(false, |found, (_, pattern)| Ok(found || pattern.matches(name)?))
    }

    /// Like `matches`, but an empty list includes every name.
    pub(crate) fn includes(&self, name: &str) -> Result<bool> {
        Ok(self.0.is_empty() || self.matches(name)?)
    }
}

/// A pattern without its anchors, and with plain dots.
fn unescaped(pattern: &str) -> String {
    pattern.trim_matches(['^', '$']).replace(r"\.", ".").replace("[.]", ".")
}

/// Whether a pattern spells out one name, without wildcards or groups.
pub(super) fn is_one_name(pattern: &str) -> bool {
    !unescaped(pattern).contains(['*', '+', '?', '|', '(', '[', '{', '\\'])
}

/// An include list or an exclude list.
pub(crate) struct Filter {
    include: Patterns,
    exclude: Patterns,
}

impl Filter {
    fn new(config: &Config, kind: &str) -> Result<Filter, ConfigError> {
        Filter::of(config, &format!("{kind}.include.list"), &format!("{kind}.exclude.list"))
    }

    pub(crate) fn of(config: &Config, include: &str, exclude: &str) -> Result<Filter, ConfigError> {
        if config.get(include).is_some() && config.get(exclude).is_some() {
            return Err(ConfigError::new(exclude, format!("`{include}` is set too; use only one of them")));
        }
        Ok(Filter { include: Patterns::of(config, include)?, exclude: Patterns::of(config, exclude)? })
    }

    pub(crate) fn allows(&self, name: &str) -> Result<bool> {
        Ok(self.include.includes(name)? && !self.exclude.matches(name)?)
    }

    /// Whether the include list has this very name, and not only a pattern for it.
    fn names_exactly(&self, name: &str) -> bool {
        self.include.0.iter().any(|(text, _)| unescaped(text).eq_ignore_ascii_case(name))
    }
}

pub(crate) struct Selection {
    pub schemas: Filter,
    /// A table that is never captured.
    builtin: Option<&'static str>,
    tables: Filter,
    pub columns: Filter,
    /// Selects logical decoding messages by their prefix.
    pub messages: Filter,
    snapshots: Patterns,
    /// The tables that are to get PostgreSQL's `REPLICA IDENTITY FULL`.
    full_identities: Patterns,
    /// For each column of `message.key.columns`, the patterns of its table and of itself.
    keys: Vec<(Patterns, Patterns)>,
    masks: Vec<(Patterns, Mask)>,
    /// The first excluded or masked column of a captured table with each name, by that name in lower case.
    hidden: Mutex<BTreeMap<String, String>>,
    /// The column names of each captured table that has an excluded or masked column.
    originals: Mutex<BTreeMap<String, Vec<String>>>,
    /// The columns that the user has declared to be no copies of hidden ones.
    exposed: Patterns,
    /// Whether a mask for all columns of a table hides those that are no strings too. Debezium publishes them.
    hides_any_type: bool,
    /// The work tables that have been logged.
    skipped: Mutex<BTreeSet<String>>,
}

impl Selection {
    /// `namespace` is the term that the configuration keys use for a container of tables: `schema` or `database`.
    pub(crate) fn new(config: &Config, namespace: &str) -> Result<Selection, ConfigError> {
        let mut masks = Vec::new();
        for key in config.properties().keys() {
            if let Some(mask) = Mask::parse(key)? {
                masks.push((Patterns::of(config, key)?, mask));
            }
        }
        Ok(Selection {
            hidden: Mutex::default(),
            originals: Mutex::default(),
            exposed: Patterns::of(config, EXPOSED)?,
            hides_any_type: has_short_name(config),
            skipped: Mutex::default(),
            schemas: Filter::new(config, namespace)?,
            // PostGIS installs this table in the user's schema.
            builtin: (namespace == "schema").then_some("spatial_ref_sys"),
            tables: Filter::new(config, "table")?,
            columns: Filter::new(config, "column")?,
            messages: Filter::new(config, "message.prefix")?,
            snapshots: Patterns::of(config, "snapshot.include.collection.list")?,
            full_identities: identity_patterns(config)?,
            keys: key_patterns(config)?,
            masks,
        })
    }

    /// Whether the lists select a table. A work table, which a migration tool fills while it rebuilds another table,
    /// has the excluded and masked values of its original, so no wildcard captures it.
    pub(crate) fn captures(&self, schema: &str, table: &str) -> Result<bool> {
        let id = format!("{schema}.{table}");
        if self.builtin == Some(table) || !self.schemas.allows(schema)? || !self.tables.allows(&id)? {
            return Ok(false);
        } else if !is_work_table(schema, table) || self.tables.names_exactly(&id) {
            return Ok(true);
        }

        let mut skipped = self.skipped.lock().unwrap_or_else(PoisonError::into_inner);
        if skipped.len() < MAX_LOGGED_TABLES && skipped.insert(id.clone()) {
            tracing::info!(table = id, "skipping a tool's work table; to capture it, name it in `table.include.list`");
        }
        Ok(false)
    }

    /// Whether `snapshot.include.collection.list` allows a snapshot of this table.
    pub(crate) fn snapshots(&self, table: &str) -> Result<bool> {
        self.snapshots.includes(table)
    }

    pub(crate) fn wants_full_identity(&self, table: &str) -> Result<bool> {
        self.full_identities.matches(table)
    }

    pub(crate) fn has_key_columns(&self, table: &str) -> Result<bool> {
        self.keys.iter().try_fold(false, |found, (tables, _)| Ok(found || tables.matches(table)?))
    }

    /// The positions of the configured key columns among `columns`, which are `SCHEMA.TABLE.COLUMN`, and whether the
    /// table has all of them.
    pub(crate) fn key_columns(&self, table: &str, columns: &[String]) -> Result<(Vec<usize>, bool)> {
        let mut key = Vec::new();
        let mut is_complete = true;
        for (tables, patterns) in &self.keys {
            let mut is_found = false;
            for (index, name) in columns.iter().enumerate() {
                if patterns.matches(name)? {
                    is_found = true;
                    if !key.contains(&index) {
                        key.push(index);
                    }
                }
            }
            // An entry for another table does not make this key incomplete.
            is_complete &= is_found || !tables.matches(table)?;
        }
        Ok((key, is_complete))
    }

    /// Whether the configuration has a `column.exclude.list`, a mask or a truncation.
    pub(crate) fn has_rules(&self) -> bool {
        !self.columns.exclude.0.is_empty() || !self.masks.is_empty()
    }

    /// Whether a pattern excludes, masks or truncates this `SCHEMA.TABLE.COLUMN`.
    fn has_rule(&self, column: &str) -> Result<bool> {
        Ok(self.columns.exclude.matches(column)? || self.mask(column)?.is_some())
    }

    /// Whether a pattern excludes or masks a column. Under Debezium's class names, a mask whose pattern matches every
    /// column of the table hides only the string columns.
    fn hides(&self, name: &str, is_string: bool) -> Result<bool> {
        let is_masked =
            |name: &str| Ok::<_, Error>(self.mask(name)?.is_some_and(|mask| !matches!(mask, Mask::Truncate(_))));
        let table = name.rsplit_once('.').map_or(name, |(table, _)| table);
        // `?` stands for an arbitrary column. A mask that matches it is one for any column of the table.
        Ok(self.columns.exclude.matches(name)?
            || (is_masked(name)? && (is_string || self.hides_any_type || !is_masked(&format!("{table}.?"))?)))
    }

    /// Whether rows may have the column `own`, whose [rule](Selection::rule_name) has a mask for strings only.
    /// `own` is the column's `SCHEMA.TABLE.COLUMN`, and `rule` the name by which the lists and masks apply to it. A
    /// masked column that is no string gets a warning. It is left out if the mask [hides](Selection::hides) it.
    pub(crate) fn admits(&self, own: &str, rule: &str, schema: &Schema, warnings: &Warnings) -> Result<bool> {
        if schema.kind == Type::String || self.mask(rule)?.is_none_or(|mask| matches!(mask, Mask::Truncate(_))) {
            return Ok(true);
        }
        let is_string = false;
        let is_hidden = self.hides(rule, is_string)?;
        let (kind, message) = match is_hidden {
            true => ("left out", "records lack this column, because masks apply only to strings; exclude it instead"),
            false => ("not masked", "masks apply only to strings; exclude the column instead"),
        };
        warnings.warn(&format!("{own} ({kind})"), message);
        Ok(!is_hidden)
    }

    /// Fails if a key that the user has not chosen would publish an excluded or masked column. Under Debezium's class
    /// names that is only a warning, unless `auto.repair` could publish all the column's values by itself.
    pub(crate) fn check_key(&self, own: &str, rule: &str, schema: &Schema, config: &Config) -> Result<()> {
        if !self.hides(rule, schema.kind == Type::String)? {
            return Ok(());
        } else if has_short_name(config) || repairs_itself(config) {
            return Err(Error::fatal(format!("{own}: {HIDDEN_KEY}")));
        }
        config.warnings().warn(&format!("{own} (in key)"), HIDDEN_KEY);
        Ok(())
    }

    /// The name of a column in the table with the strictest rule for it, among those that contain its own.
    /// `ancestors` are those tables, such as the parents of a partition. `ids` supplies the column's former names.
    /// `None` if no rule exists. A pattern that fails at the backtracking limit counts as a rule.
    fn inherited_rule(&self, ancestors: &[String], column: &str, ids: Option<&ColumnIds>) -> Option<String> {
        let names_in = |table: &String| {
            let earlier = ids.map(|ids| ids.earlier_columns(table, column)).unwrap_or_default();
            let prefix = format!("{table}.");
            [format!("{prefix}{column}")]
                .into_iter()
                .chain(earlier.into_iter().filter(move |former| former.starts_with(&prefix)))
        };
        let names = ancestors.iter().flat_map(names_in).filter(|name| self.has_rule(name) != Ok(false));
        names.min_by_key(|name| self.laxness(name))
    }

    /// An exclusion is stricter than a mask, and that is stricter than anything else.
    /// The result is 0 for an excluded column, 1 for a masked one, and 2 otherwise.
    fn laxness(&self, name: &str) -> u8 {
        let is_string = true;
        u8::from(self.columns.allows(name) == Ok(true)) + u8::from(self.hides(name, is_string) == Ok(false))
    }

    /// Remembers the name of a column of a captured `SCHEMA.TABLE` if its values are hidden.
    pub(super) fn note_column(&self, table: &str, column: &str) -> Result<()> {
        let own = format!("{table}.{column}");
        let is_masked = self.mask(&own)?.is_some_and(|mask| !matches!(mask, Mask::Truncate(_)));
        // A rule for any column of the table, which matches even the name `?`, says nothing about this name.
        if (is_masked || !self.columns.allows(&own)?) && !self.has_rule(&format!("{table}.?"))? {
            let mut hidden = self.hidden.lock().unwrap_or_else(PoisonError::into_inner);
            if hidden.len() < MAX_HIDDEN_NAMES {
                hidden.entry(column.to_lowercase()).or_insert(own);
            }
        }
        Ok(())
    }

    /// The `SCHEMA.TABLE.COLUMN` under which the caller must look up a column in the column lists and the masks. It is
    /// the column's own name, unless the column takes over the *rule* of another name: an exclusion, a mask or a
    /// truncation.
    ///
    /// A renamed column or table keeps its rules, a partition gets those of its `ancestors`, and a work table such as
    /// `_users_new` gets those of `users`. Any other table gets a warning if it looks like a copy: by its name, such as
    /// `users_backup`, or by that of the column. `ancestors` has the `SCHEMA.TABLE` of each table that contains this
    /// one. `ids` supplies the former names, which are not considered without it.
    pub(crate) fn rule_name(
        &self,
        schema: &str,
        table: &str,
        ancestors: &[String],
        column: &str,
        ids: Option<&ColumnIds>,
        warnings: &Warnings,
    ) -> Result<String> {
        let id = format!("{schema}.{table}");
        let own = format!("{id}.{column}");
        // This fills `self.hidden`, in which later calls for other tables look up their columns at the end of this
        // function.
        self.note_column(&id, column)?;
        // Nothing is stricter than the column's own exclusion.
        if !self.columns.allows(&own)? {
            return Ok(own);
        }
        // An ancestor's rule applies if the column has none of its own, or a less strict one.
        match (self.inherited_rule(ancestors, column, ids), self.has_rule(&own)?) {
            (Some(name), has_own) if !has_own || self.laxness(&name) < self.laxness(&own) => return Ok(name),
            (_, true) => return Ok(own),
            _ => {}
        }

        // A rule for a former name of the column or of the table still applies. Here and below, a pattern that fails to
        // evaluate counts as a rule. The "key" in the warnings is the configuration key that has the rule.
        let mut earlier = ids.into_iter().flat_map(|ids| ids.earlier_columns(&id, column));
        if let Some(name) = earlier.find(|name| self.has_rule(name) != Ok(false)) {
            let message = format_args!(
                "this column may have been {name}, so it stays excluded or masked until the offsets are reset; put its new \
                 name into that key, or remove the old name to capture it"
            );
            warnings.warn(&format!("{own} (renamed)"), message);
            return Ok(name);
        }

        let mut names = original_names(schema, table).into_iter().map(|original| format!("{original}.{column}"));
        // If an include list has this very table or column, a hidden column of the same name in an unrelated table is
        // no reason for a warning.
        let is_named = self.tables.names_exactly(&id) || self.columns.names_exactly(&own);
        // `hidden` is an excluded or masked column whose data this one may have.
        let hidden = match names.find(|name| self.has_rule(name) != Ok(false)) {
            Some(name) if is_work_table(schema, table) => return Ok(name),
            None if !is_named => {
                self.hidden.lock().unwrap_or_else(PoisonError::into_inner).get(&column.to_lowercase()).cloned()
            }
            found => found,
        };
        if let Some(name) = hidden
            && !self.exposed.matches(&own)?
        {
            let message = format_args!(
                "this column is captured as it is, although {name} is excluded or masked; if it has the same data, add it \
                 to the same key"
            );
            warnings.warn(&format!("{own} (exposed)"), message);
        }
        Ok(own)
    }

    /// Whether the lists leave out a column of this table, or of one of its `ancestors`.
    pub(crate) fn excludes(&self, schema: &str, table: &str, ancestors: &[String], column: &str) -> Result<bool> {
        let inherited = self.inherited_rule(ancestors, column, None);
        Ok(!self.columns.allows(&format!("{schema}.{table}.{column}"))?
            || inherited.is_some_and(|name| self.columns.allows(&name) == Ok(false)))
    }

    /// Remembers the `SCHEMA.TABLE.COLUMN`s of a captured table if one is hidden, so that its copies are recognized.
    pub(super) fn note_table(&self, table: &str, columns: &[String]) -> Result<()> {
        let is_string = true;
        if columns.iter().try_fold(false, |found, column| Ok::<_, Error>(found || self.hides(column, is_string)?))? {
            let names = columns.iter().map(|column| column[table.len() + 1..].to_owned()).collect();
            self.originals.lock().unwrap_or_else(PoisonError::into_inner).insert(table.to_owned(), names);
        }
        Ok(())
    }

    /// Under the short names, fails if a table looks like a copy of another and would publish a column that is hidden
    /// there. A copy has the original's name within its own, or all its columns. `names` has each
    /// `SCHEMA.TABLE.COLUMN` of the table, and `rules` its [rule](Selection::rule_name).
    pub(crate) fn check_copy(
        &self,
        schema: &str,
        table: &str,
        names: &[String],
        rules: &[String],
        config: &Config,
    ) -> Result<()> {
        if !has_short_name(config) || !self.has_rules() {
            return Ok(());
        }
        let columns = Vec::from_iter(names.iter().map(|name| &name[schema.len() + table.len() + 2..]));
        let mut originals = original_names(schema, table);
        for (original, its_columns) in self.originals.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if its_columns.iter().all(|column| columns.contains(&column.as_str())) {
                originals.push(original.clone());
            }
        }

        let is_string = true;
        for ((own, rule), column) in names.iter().zip(rules).zip(columns) {
            if !self.columns.allows(rule)? || self.has_rule(rule)? || self.exposed.matches(own)? {
                continue;
            }
            for hidden in originals.iter().map(|original| format!("{original}.{column}")) {
                if self.hides(&hidden, is_string)? {
                    return Err(Error::fatal(format!(
                        "{own} may be a copy of {hidden}, which is excluded or masked; exclude or mask it too, leave \
                         its table out, or add it to `{EXPOSED}` to publish it"
                    )));
                }
            }
        }
        Ok(())
    }

    /// The first mask of the column in the order of the keys, so a mask takes precedence over a truncation.
    pub(crate) fn mask(&self, column: &str) -> Result<Option<Mask>> {
        for (patterns, mask) in &self.masks {
            if patterns.matches(column)? {
                return Ok(Some(mask.clone()));
            }
        }
        Ok(None)
    }
}

/// The table patterns of `replica.identity.autoset.values`, whose entries are `PATTERN:FULL`.
fn identity_patterns(config: &Config) -> Result<Patterns, ConfigError> {
    const KEY: &str = "replica.identity.autoset.values";
    let table = |entry| match str::rsplit_once(entry, ':') {
        Some((table, identity)) if identity.trim().eq_ignore_ascii_case("FULL") => Ok(table),
        _ => Err(ConfigError::new(KEY, "only SCHEMA.TABLE:FULL is supported; set other identities with ALTER TABLE")),
    };
    Patterns::parse(KEY, &config.list(KEY).into_iter().map(table).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// Parses `message.key.columns`. For each column, it returns the pattern of its table and that of
/// `SCHEMA.TABLE.COLUMN`.
fn key_patterns(config: &Config) -> Result<Vec<(Patterns, Patterns)>, ConfigError> {
    const KEY: &str = "message.key.columns";
    let mut keys = Vec::new();
    for entry in config.text(KEY).split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
        let malformed = || ConfigError::new(KEY, format!("`{entry}` is not of the form SCHEMA.TABLE:COLUMN,COLUMN"));
        let (table, columns) = entry.split_once(':').ok_or_else(malformed)?;
        for column in columns.split(',') {
            let column = Patterns::parse(KEY, &format!(r"(?:{table})\.(?:{})", column.trim()))?;
            keys.push((Patterns::parse(KEY, &format!("(?:{table})"))?, column));
        }
    }
    Ok(keys)
}

/// A change to the values of a column.
#[derive(Clone)]
pub(crate) enum Mask {
    Truncate(usize),
    Replace(Value),
    /// Version 1 hashes the string as Java serializes it.
    Hash {
        algorithm: &'static digest::Algorithm,
        salt: String,
        is_serialized: bool,
    },
}

impl Mask {
    /// The mask that a configuration key defines. Its parameters are part of the key. `None` for any other key.
    fn parse(key: &str) -> Result<Option<Mask>, ConfigError> {
        let length = |rest: &str| {
            let length = rest.strip_suffix(".chars").and_then(|number| number.parse().ok());
            let invalid =
                || ConfigError::new(key, format!("the key must end in N.chars, with N up to {MAX_MASK_CHARS}"));
            length.filter(|length| *length <= MAX_MASK_CHARS).ok_or_else(invalid)
        };
        if let Some(rest) = key.strip_prefix("column.truncate.to.") {
            return Ok(Some(Mask::Truncate(length(rest)?)));
        }
        if let Some(rest) = key.strip_prefix("column.mask.with.") {
            return Ok(Some(Mask::Replace("*".repeat(length(rest)?).into())));
        }

        let Some(rest) = key.strip_prefix("column.mask.hash.") else { return Ok(None) };
        let (name, salt) = rest.strip_prefix("v2.").unwrap_or(rest).split_once(".with.salt.").unwrap_or_default();
        let algorithm = match name.to_ascii_uppercase().as_str() {
            "SHA-1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            "SHA-256" => &digest::SHA256,
            "SHA-384" => &digest::SHA384,
            "SHA-512" => &digest::SHA512,
            _ => {
                let form = "use column.mask.hash.ALGORITHM.with.salt.SALT with SHA-1, SHA-256, SHA-384 or SHA-512";
                return Err(ConfigError::new(key, form));
            }
        };
        Ok(Some(Mask::Hash { algorithm, salt: salt.to_owned(), is_serialized: !rest.starts_with("v2.") }))
    }

    /// The column's schema with the mask's parameter. `length` is the column's declared length.
    pub(crate) fn describe(&self, schema: Schema, length: usize) -> Schema {
        match self {
            Mask::Truncate(limit) if length <= *limit => schema,
            Mask::Truncate(limit) => schema.with_parameter("truncateLength", limit.to_string()),
            _ => schema.with_parameter("masked", "true"),
        }
    }

    /// Masks one value. `length` is the column's declared length, to which a hash is cut. A value of a type that the
    /// mask does not apply to stays as it is.
    pub(crate) fn apply(&self, value: Value, schema: &Schema, length: usize) -> Value {
        match (self, value) {
            (Mask::Replace(mask), _) if schema.kind == Type::String => mask.clone(),
            (Mask::Truncate(limit), Value::String(text)) => match text.char_indices().nth(*limit) {
                Some((end, _)) => text.slice_ref(&text[..end]).into(),
                None => text.into(),
            },
            (Mask::Truncate(limit), Value::Bytes(bytes)) => bytes.slice(..bytes.len().min(*limit)).into(),
            (Mask::Hash { algorithm, salt, is_serialized }, Value::String(text)) => {
                let mut hash = digest::Context::new(algorithm);
                hash.update(salt.as_bytes());
                if *is_serialized {
                    hash.update(&java_serialized(&text));
                } else {
                    hash.update(text.as_bytes());
                }
                let mut digits = hex(hash.finish().as_ref());
                digits.truncate(length);
                digits.into()
            }
            (_, value) => value,
        }
    }
}

/// What Java's `ObjectOutputStream` writes for a string: a header, the length, and modified UTF-8.
fn java_serialized(text: &str) -> Vec<u8> {
    let mut body = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        let tail = |shift: u16| 0x80 | (unit >> shift & 0x3f) as u8;
        // Modified UTF-8 encodes each UTF-16 unit separately, and NUL in two bytes.
        match unit {
            1..0x80 => body.push(unit as u8),
            ..0x800 => body.extend([0xc0 | (unit >> 6) as u8, tail(0)]),
            _ => body.extend([0xe0 | (unit >> 12) as u8, tail(6), tail(0)]),
        }
    }
    // The header is the stream's magic number, its version 5, and the tag of a string (0x74) or a long string (0x7c).
    match u16::try_from(body.len()) {
        Ok(length) => [&[0xac, 0xed, 0, 5, 0x74][..], &length.to_be_bytes(), &body].concat(),
        Err(_) => [&[0xac, 0xed, 0, 5, 0x7c][..], &(body.len() as u64).to_be_bytes(), &body].concat(),
    }
}
