//! Which column of a CSV row, or which member of a JSON object, becomes the key, the timestamp or a part of the value.
//! `columns/csv_columns.rs` applies this mapping to a CSV file.
//!
//! A `Table` has the types that a schema gives to a key or a value, and a `Field` is one of them. `Field::json` turns a
//! cell into JSON of that type, and returns `None` to leave the field out. `Notes` collects the assumptions that were
//! made about a column, each of which gets one warning. An *export* is the output of `consume --csv`.

mod csv_columns;

use clap::Args;
use config::text::excerpt;
use serde_json::value::RawValue;

pub(super) use self::csv_columns::Columns;
use super::cells::{NOT_AVAILABLE, Notation, Notes, Table, Type, quoted, times};
use super::json;
use super::line_format::Outgoing;
use crate::csv::Cell;

/// The flags about the columns of a file.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Columns of CSV, and members of JSON objects")]
pub(super) struct ColumnFlags {
    /// Take the key from this column. It also stays in the value, unless the schema lacks it or it is named `key`.
    #[arg(long, value_name = "NAME", alias = "key-field", conflicts_with_all = ["key", "key_separator", "json_lines", "whole_files"])]
    key_column: Option<String>,
    /// Take the timestamp from this column. It also stays in the value, unless the schema lacks it or it is named
    /// `timestamp`.
    #[arg(long, value_name = "NAME", alias = "timestamp-field", conflicts_with_all = ["json_lines", "whole_files"])]
    timestamp_column: Option<String>,
    /// Take the partition from this column. It also stays in the value, unless the schema lacks it or it is named
    /// `partition`.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["json_lines", "whole_files"])]
    partition_column: Option<String>,
    /// Take the whole value from this column of CSV. An empty cell without quotes is a tombstone.
    #[arg(long, value_name = "NAME", requires = "csv")]
    value_column: Option<String>,
    /// Leave this column out of the value; may be repeated.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["json_lines", "whole_files"])]
    pub(super) skip_column: Vec<String>,
    /// Without a schema, send JSON's numbers, true and false without quotes, arrays and objects as such, and empty cells
    /// as null.
    #[arg(long, requires = "csv")]
    infer_types: bool,
    /// The header of the CSV is this line. The lines above it are skipped.
    #[arg(long, value_name = "LINE", requires = "csv", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) header_line: Option<u64>,
    #[command(flatten)]
    pub(super) notation: Notation,
}

impl ColumnFlags {
    /// Whether the values must be objects.
    pub(super) fn names_columns(&self) -> bool {
        self.named().next().is_some()
    }

    /// Every column that a flag names, including those of `--skip-column`.
    fn named(&self) -> impl Iterator<Item = &String> {
        let sources = [&self.key_column, &self.timestamp_column, &self.partition_column, &self.value_column];
        sources.into_iter().flatten().chain(&self.skip_column)
    }
}

/// The flags with the types of the key and the value.
#[derive(Clone, Debug, Default)]
pub(super) struct Mapping {
    pub(super) flags: ColumnFlags,
    /// `None` if the key has no schema. The same holds for `value`.
    pub(super) key: Option<Table>,
    pub(super) value: Option<Table>,
}

impl Mapping {
    /// The name of a column in the value, or `None` if it is left out.
    /// `has_column` tells whether the input has a column of the given name.
    fn member_name<'n>(&self, name: &'n str, has_column: &dyn Fn(&str) -> bool) -> Option<&'n str> {
        let flags = &self.flags;
        let is_declared = |name: &str| self.value.as_ref().is_some_and(|table| table.declared(name).is_some());
        if flags.skip_column.iter().any(|skipped| skipped == name) {
            return None;
        }
        // `consume` writes `value.key` for a field whose name another column has.
        if let Some(field) = name.strip_prefix("value.").filter(|_| !is_declared(name))
            && (is_declared(field) || flags.named().any(|named| named == field))
        {
            return Some(field);
        }

        // The column of the key, the timestamp or the partition also stays in the value if the schema has it, or if the
        // value takes any member and the column does not have an export's name for that source.
        let sources = [
            (&flags.key_column, "key"),
            (&flags.timestamp_column, "timestamp"),
            (&flags.partition_column, "partition"),
        ];
        let Some((_, export_name)) = sources.iter().find(|(column, _)| column.as_deref() == Some(name)) else {
            return Some(name);
        };
        // `other` is the type of undeclared fields, if the schema allows them.
        let takes_any = self.value.as_ref().is_none_or(|table| table.other.is_some());
        let has_other_case = self.value.as_ref().is_some_and(|table| table.in_other_case(name).is_some());
        let stays = is_declared(name) || has_other_case || (takes_any && name != *export_name);
        // If the input also has `value.NAME`, that column becomes the member instead.
        (stays && !has_column(&format!("value.{name}"))).then_some(name)
    }

    /// Moves the members of a JSON value that the flags name, and removes those that it has from `unseen`.
    /// `unseen` lists the names of `--skip-column` that no value has had so far.
    pub(super) fn apply_to_object(
        &self,
        record: &mut Outgoing,
        unseen: &mut Vec<String>,
        notes: &mut Notes,
    ) -> Result<(), String> {
        let value = record.value.as_deref().unwrap_or_default();
        // The first parse only checks that the value is valid JSON. `members` splits an object into names and JSON
        // texts.
        let members = serde_json::from_slice::<&RawValue>(value).ok().and(record_filter::members(value));
        let members = members.ok_or("the value is not a JSON object, so it has no columns; for CSV, add --csv")?;
        let members: Vec<_> =
            members.iter().map(|(name, json)| (String::from_utf8_lossy(name), String::from_utf8_lossy(json))).collect();
        let member = |name: &str| members.iter().find(|(other, _)| other == name).map(|(_, json)| &**json);
        let required = |name: &str| member(name).ok_or_else(|| format!("the value has no member '{name}'"));
        unseen.retain(|name| member(name).is_none());

        if let Some(name) = &self.flags.key_column {
            let json = required(name)?;
            record.key = match &self.key {
                _ if json == "null" => None,
                // The key's schema is a record with a field of this name, so the member is wrapped in an object.
                Some(table) if table.declared(name).is_some() => Some(format!("{{{}:{json}}}", quoted(name)).into()),
                Some(_) => Some(json.into()),
                None if let Some(typed) = self.typed_key(name, json) => Some(typed.into()),
                // Without a schema, a string loses its quotes, and `{"base64": …}` becomes its bytes.
                None => json::to_bytes(serde_json::from_str(json).map_err(|error| error.to_string())?)?,
            };
        }
        if let Some(name) = &self.flags.timestamp_column {
            let json = required(name)?;
            // A string gives its content, null gives empty text, and a number stays as it is written.
            let text = serde_json::from_str::<Option<String>>(json).map_or(json.to_owned(), Option::unwrap_or_default);
            record.timestamp_ms = self.timestamp_ms(&text, notes).map_err(|why| format!("{name}: {why}"))?;
        }
        if let Some(name) = &self.flags.partition_column {
            record.partition = partition(required(name)?.trim_matches('"')).map_err(|why| format!("{name}: {why}"))?;
        }

        // The value is rewritten only if a member is renamed or left out. Otherwise it keeps its exact bytes.
        let new_names: Vec<_> =
            members.iter().map(|(written, _)| self.member_name(written, &|name| member(name).is_some())).collect();
        if new_names.iter().zip(&members).any(|(new, (old, _))| *new != Some(&**old)) {
            let kept = new_names
                .iter()
                .zip(&members)
                .filter_map(|(name, (_, json))| Some(format!("{}:{json}", quoted((*name)?))));
            record.value = Some(format!("{{{}}}", kept.collect::<Vec<_>>().join(",")).into());
        }
        Ok(())
    }

    /// A key must agree with its member of the value, which has `130` for `130.0`.
    /// Returns the key as the value's schema writes it, or `None` unless that field is an integer or a boolean.
    fn typed_key(&self, name: &str, json: &str) -> Option<String> {
        let field = self
            .value
            .as_ref()?
            .declared(name)
            .filter(|field| matches!(field.types[..], [Type::Integer(_) | Type::Boolean]))?;
        let cell = Cell { text: json.into(), is_quoted: false };
        // JSON numbers always have a decimal point, whatever the flags say.
        let notation = Notation { decimal_point: true, ..Notation::default() };
        field.json(&cell, &notation, &mut Notes::default()).ok().flatten().map(String::from)
    }

    /// Parses a timestamp cell. `None` if it is empty, R's `NA` or the text of `--null`.
    fn timestamp_ms(&self, text: &str, notes: &mut Notes) -> Result<Option<i64>, String> {
        let notation = &self.flags.notation;
        let text = text.trim();
        if ["", NOT_AVAILABLE].contains(&text) || notation.null.as_deref() == Some(text) {
            notes.add("a row without a time gets that of --timestamp, or the current one");
            return Ok(None);
        }
        times::timestamp_ms(text, notation, notes).map(Some).map_err(|why| format!("'{}' {why}", excerpt(text)))
    }
}

/// Without a number, the producer chooses the partition.
fn partition(text: &str) -> Result<Option<i32>, String> {
    match text.parse::<i32>() {
        Ok(number @ 0..) => Ok(Some(number)),
        _ if ["", "null"].contains(&text) => Ok(None),
        _ => Err(format!("'{}' is not the number of a partition", excerpt(text))),
    }
}
