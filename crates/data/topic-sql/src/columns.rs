//! The columns of a table: those that every record has, and the fields of its values.
//!
//! The fields and their types come from a *sample* of the topic's records. A field is in one of two *layers*: the outer
//! one has the members of the value, and the inner one the columns of a row in a change event. A *standing* query runs
//! again after each step of time, and stores the fields that it uses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::declared::Declared;
use crate::fields::Layer;
use crate::functions::TIME_COLLATION;
use crate::operand::Sort;
use crate::quirks::Quirk;
use crate::units::Unit;

/// The positions of the columns that every table has. The fields follow them.
pub(crate) const PARTITION: usize = 0;
pub(crate) const OFFSET: usize = 1;
pub(crate) const TIMESTAMP: usize = 2;
pub(crate) const KEY: usize = 3;
pub(crate) const VALUE: usize = 4;
pub(crate) const HEADERS: usize = 5;
/// `_new` is true for the records of the newest step in a standing query's window.
pub(crate) const NEW: usize = 6;
pub(crate) const FIRST_FIELD: usize = 7;

/// SQLite's collation that ignores spaces at the end of a text, as a database does for `char(n)`.
pub(crate) const PADDED_COLLATION: &str = "RTRIM";

/// Starts the stored name of a field in the inner layer.
const INNER_PREFIX: &str = "@inner.";

const COMMON: [(&str, Type); FIRST_FIELD] = [
    ("_partition", Type::Integer),
    ("_offset", Type::Integer),
    ("_timestamp", Type::Integer),
    ("_key", Type::Text),
    ("_value", Type::Text),
    ("_headers", Type::Json),
    ("_new", Type::Boolean),
];

/// The type of a column's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Type {
    /// The sample has only nulls.
    Unknown,
    /// Numbers, of which the sample has only integers.
    Integer,
    /// Numbers with fractions. An integer among them becomes one too, so that all divide in the same way.
    Real,
    /// True and false.
    Boolean,
    /// Objects and arrays.
    Json,
    /// Text.
    Text,
}

impl Type {
    const ALL: [Type; 6] = [Type::Unknown, Type::Integer, Type::Real, Type::Boolean, Type::Json, Type::Text];

    /// Its name, which a connector also stores.
    pub fn name(self) -> &'static str {
        match self {
            Type::Unknown => "unknown",
            Type::Integer => "integer",
            Type::Real => "real",
            Type::Boolean => "boolean",
            Type::Json => "json",
            Type::Text => "text",
        }
    }

    /// The type with this name.
    pub fn named(name: &str) -> Option<Type> {
        Type::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The type of a valid JSON value.
    pub(crate) fn of_json(json: &str) -> Type {
        match json.as_bytes().first() {
            Some(b'"') => Type::Text,
            Some(b'{' | b'[') => Type::Json,
            Some(b't' | b'f') => Type::Boolean,
            Some(b'n') | None => Type::Unknown,
            _ if json.contains(['.', 'e', 'E']) => Type::Real,
            _ => Type::Integer,
        }
    }

    /// The type as SQLite gets it. It decides how SQLite compares the column with a value of another type.
    pub(crate) fn declared(self) -> &'static str {
        match self {
            Type::Unknown => "BLOB",
            Type::Integer => "INTEGER",
            Type::Real => "REAL",
            Type::Boolean => "BOOLEAN",
            Type::Json => "JSON TEXT",
            Type::Text => "TEXT",
        }
    }

    /// For messages.
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Type::Unknown => "null",
            Type::Integer | Type::Real => "a number",
            Type::Boolean => "a boolean",
            Type::Json => "an object or an array",
            Type::Text => "text",
        }
    }
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Its name in SQL.
    pub name: String,
    /// Its type.
    pub kind: Type,
    /// Whether `*` leaves it out.
    pub is_hidden: bool,
    /// The member of the values that it reads. `None` for the columns that every table has.
    pub field: Option<String>,
    /// Whether the user has asked for its values as text.
    pub(crate) is_forced_to_text: bool,
    /// What the sample's texts stand for, such as times or durations.
    pub(crate) texts: Option<Sort>,
    /// The unit in which all of the sample's integers are times.
    pub(crate) unit: Option<Unit>,
    /// Whether only an earlier run of a standing query has seen its field.
    pub(crate) is_absent: bool,
    /// Whether it may be a captured `char(n)`, because all of the sample's texts have one length.
    pub(crate) may_be_padded: bool,
    pub(crate) layer: Layer,
    /// What the newest schema with its field says.
    pub(crate) declared: Option<Declared>,
    /// Why comparing its values as text may mislead, as for an enum or a UUID.
    pub(crate) quirk: Option<Arc<Quirk>>,
}

impl Column {
    /// A column whose name is still that of its field, and whose values are not known yet.
    pub(crate) fn of_field(layer: Layer, name: &str) -> Column {
        Column {
            name: name.to_owned(),
            kind: Type::Unknown,
            is_hidden: true,
            field: Some(name.to_owned()),
            is_forced_to_text: false,
            texts: None,
            unit: None,
            is_absent: false,
            may_be_padded: false,
            layer,
            declared: None,
            quirk: None,
        }
    }

    /// What its values stand for, if its type does not say that.
    pub fn meaning(&self) -> Option<&'static str> {
        match (self.kind, &self.texts) {
            (Type::Text, Some(Sort::Time(_))) => Some("date or time"),
            (Type::Text, Some(Sort::TimeOfDay)) => Some("time of day"),
            (Type::Text, Some(Sort::Duration)) => Some("duration"),
            (Type::Text, _) if self.declared.as_ref().is_some_and(|declared| declared.bytes.is_some()) => Some("bytes"),
            (Type::Real, _) if self.declared.as_ref().is_some_and(|declared| declared.is_decimal) => Some("decimal"),
            _ => None,
        }
    }

    /// Its type as people read it, such as `text (duration)`.
    pub fn described_type(&self) -> String {
        let kind = self.kind.name();
        self.meaning().map_or_else(|| kind.to_owned(), |meaning| format!("{kind} ({meaning})"))
    }

    /// The name of the collation with which SQLite compares the column's texts.
    fn collation(&self) -> &'static str {
        match self.kind {
            _ if self.is_ordered_by_time() => TIME_COLLATION,
            Type::Text if self.may_be_padded => PADDED_COLLATION,
            _ => "BINARY",
        }
    }

    /// Whether its texts are compared by the times or the durations that they stand for.
    pub(crate) fn is_ordered_by_time(&self) -> bool {
        self.kind == Type::Text && self.texts.as_ref().is_some_and(Sort::is_ordered_by_time)
    }

    /// How a standing query stores the column's field.
    pub(crate) fn stored_field(&self) -> Option<String> {
        let prefix = if self.layer == Layer::Inner { INNER_PREFIX } else { "" };
        Some(format!("{prefix}{}", self.field.as_ref()?))
    }
}

/// The inverse of [`Column::stored_field`].
pub(crate) fn parse_stored_field(stored: &str) -> (Layer, &str) {
    stored.strip_prefix(INNER_PREFIX).map_or((Layer::Outer, stored), |name| (Layer::Inner, name))
}

/// The columns of a table: first those in `COMMON`, then the `fields` that `SELECT *` shows, and then the hidden ones.
///
/// `part_types` are the types of the whole key and value. `text_columns` names the columns that the user wants to read
/// as text. Of the common columns, that is possible only for `_key` and `_value`, because the others have fixed types.
pub(crate) fn of_fields(part_types: [Type; 2], mut fields: Vec<Column>, text_columns: &[String]) -> Vec<Column> {
    let has_fields = fields.iter().any(|field| !field.is_hidden);
    let common = COMMON.into_iter().enumerate().map(|(index, (name, kind))| {
        let kind = if matches!(index, KEY | VALUE) { part_types[index - KEY] } else { kind };
        // `*` shows the whole value only if there are no fields to show instead.
        let is_shown = matches!(index, TIMESTAMP | KEY) || (index == VALUE && !has_fields);
        Column { kind, is_hidden: !is_shown, field: None, ..Column::of_field(Layer::Outer, name) }
    });

    // SQLite ignores case, so names that differ only in case collide, and the later one gets a suffix. Which one keeps
    // its name must not depend on the order in the sample. So the common columns take their names first, then the outer
    // layer, and then the inner one. Within a layer, `Reverse` puts lower case before upper case.
    let mut unique = UniqueNames::default();
    for (name, _) in COMMON.iter() {
        unique.add(name);
    }
    let sorted: BTreeMap<_, _> =
        fields.iter_mut().map(|field| ((field.layer, Reverse(field.name.clone())), field)).collect();
    for field in sorted.into_values() {
        field.name = unique.add(&field.name);
    }

    let (hidden, shown): (Vec<_>, Vec<_>) = fields.into_iter().partition(|field| field.is_hidden);
    let mut columns: Vec<Column> = common.chain(shown).chain(hidden).collect();
    for (index, column) in columns.iter_mut().enumerate() {
        let may_be_forced = column.field.is_some() || matches!(index, KEY | VALUE);
        if may_be_forced && text_columns.iter().any(|name| name.eq_ignore_ascii_case(&column.name)) {
            column.is_forced_to_text = true;
            column.kind = Type::Text;
        }
    }
    columns
}

/// The statement that tells SQLite the columns.
pub(crate) fn declaration(columns: &[Column]) -> String {
    let declare = |column: &Column| {
        let hidden = if column.is_hidden { " HIDDEN" } else { "" };
        let collation = column.collation();
        format!("{} {}{hidden} COLLATE {collation}", quoted(&column.name), column.kind.declared())
    };
    // SQLite ignores the name in the declaration of a virtual table.
    format!("CREATE TABLE x({})", columns.iter().map(declare).collect::<Vec<_>>().join(","))
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// SQLite ignores the case of names, and JSON needs unique ones. So a repeated name gets `_2`, `_3` and so on.
#[derive(Default)]
pub(crate) struct UniqueNames(BTreeSet<String>);

impl UniqueNames {
    /// Reserves a name, and returns it with a suffix if it was taken.
    pub(crate) fn add(&mut self, name: &str) -> String {
        // A NUL would end the statement for SQLite.
        let name = name.replace('\0', "_");
        let mut candidate = name.clone();
        let mut number = 1;
        while !self.0.insert(candidate.to_ascii_lowercase()) {
            number += 1;
            candidate = format!("{name}_{number}");
        }
        candidate
    }
}
