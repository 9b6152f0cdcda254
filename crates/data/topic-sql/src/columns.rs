//! The columns of a table: those that every record has, and the fields of its values.

use std::collections::{BTreeMap, BTreeSet};

use crate::functions::TIME_COLLATION;
use crate::operand::Sort;

/// The positions of the columns that every table has. The fields follow them.
pub(crate) const PARTITION: usize = 0;
pub(crate) const OFFSET: usize = 1;
pub(crate) const TIMESTAMP: usize = 2;
pub(crate) const KEY: usize = 3;
pub(crate) const VALUE: usize = 4;
pub(crate) const HEADERS: usize = 5;
pub(crate) const NEW: usize = 6;
pub(crate) const FIRST_FIELD: usize = 7;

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
        Type::ALL.into_iter().find(|it| it.name() == name)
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
    /// What the sample's texts are.
    pub(crate) texts: Option<Sort>,
}

/// The columns for these fields. `part_types` are the types of the whole key and value.
pub(crate) fn of_fields(part_types: [Type; 2], fields: Vec<(String, Type)>, text_columns: &[String]) -> Vec<Column> {
    let has_fields = !fields.is_empty();
    let common = COMMON.into_iter().enumerate().map(|(index, (name, kind))| {
        let kind = if matches!(index, KEY | VALUE) { part_types[index - KEY] } else { kind };
        let is_shown = matches!(index, TIMESTAMP | KEY) || (index == VALUE && !has_fields);
        (name.to_owned(), kind, !is_shown, None)
    });

    // Which of two similar fields keeps its name must not depend on the order in the sample.
    let mut unique = UniqueNames::default();
    COMMON.iter().for_each(|(name, _)| _ = unique.add(name));
    let sorted: BTreeSet<String> = fields.iter().map(|(field, _)| field.clone()).collect();
    let names: BTreeMap<String, String> =
        sorted.into_iter().rev().map(|field| (field.clone(), unique.add(&field))).collect();
    let fields = fields.into_iter().map(|(field, kind)| (names[&field].clone(), kind, false, Some(field)));

    let column = |(index, (name, kind, is_hidden, field)): (usize, (String, Type, bool, Option<String>))| {
        let may_be_forced = field.is_some() || matches!(index, KEY | VALUE);
        let is_forced_to_text = may_be_forced && text_columns.iter().any(|it| it.eq_ignore_ascii_case(&name));
        let kind = if is_forced_to_text { Type::Text } else { kind };
        Column { name, kind, is_hidden, field, is_forced_to_text, texts: None }
    };
    common.chain(fields).enumerate().map(column).collect()
}

/// The statement that tells SQLite the columns.
pub(crate) fn declaration(columns: &[Column]) -> String {
    let declare = |column: &Column| {
        let hidden = if column.is_hidden { " HIDDEN" } else { "" };
        let is_time = column.kind == Type::Text && matches!(column.texts, Some(Sort::Time(_)));
        let collation = if is_time { TIME_COLLATION } else { "BINARY" };
        format!("{} {}{hidden} COLLATE {collation}", quoted(&column.name), column.kind.declared())
    };
    format!("CREATE TABLE x({})", columns.iter().map(declare).collect::<Vec<_>>().join(","))
}

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// SQLite ignores the case of names, and JSON needs unique ones. So a repeated name gets `_2`, `_3` and so on.
#[derive(Default)]
pub(crate) struct UniqueNames(BTreeSet<String>);

impl UniqueNames {
    pub(crate) fn add(&mut self, name: &str) -> String {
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
