//! Which column of a CSV row, or which member of a JSON object, becomes the key, the timestamp or a part of the value.

use clap::Args;
use config::text::excerpt;
use serde_json::value::RawValue;

use super::cells::{Absence, Field, Notation, Notes, Table, quoted, times};
use super::json;
use super::line_format::Outgoing;
use crate::csv::Cell;

/// The name of a first column that has none, which is how pandas and R write the names of rows.
const INDEX: &str = "index";
/// The header of `consume --csv` without `--fields`.
const USUAL_EXPORT: [&str; 5] = ["partition", "offset", "timestamp", "key", "value"];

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
    /// Take the whole value from this column of CSV. An empty cell without quotes is a tombstone.
    #[arg(long, value_name = "NAME", requires = "csv")]
    value_column: Option<String>,
    /// Leave this column out of the value; may be repeated.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["json_lines", "whole_files"])]
    skip_column: Vec<String>,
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

    fn named(&self) -> impl Iterator<Item = &String> {
        self.key_column.iter().chain(&self.timestamp_column).chain(&self.value_column).chain(&self.skip_column)
    }
}

/// The flags with the types of the key and the value.
#[derive(Clone, Debug, Default)]
pub(super) struct Mapping {
    pub(super) flags: ColumnFlags,
    pub(super) key: Option<Table>,
    pub(super) value: Option<Table>,
}

/// A [`Mapping`] for the header of one file.
pub(super) struct Columns {
    mapping: Mapping,
    columns: Vec<Column>,
}

struct Column {
    name: String,
    is_key: bool,
    is_timestamp: bool,
    role: Role,
    notes: Notes,
}

enum Role {
    /// A member of the value, with its name in JSON.
    Member(String, Field),
    /// The same for an unnamed first column. Spreadsheets often have an empty one.
    Index(String, Field),
    Value,
    Skipped,
    /// Skipped, with a warning if it has a value.
    Dropped,
    /// It has no name, and must stay empty.
    Unnamed,
}

impl Mapping {
    /// The name of a column in the value, or `None` if it is left out.
    fn member_name<'n>(&self, name: &'n str, has_column: &dyn Fn(&str) -> bool) -> Option<&'n str> {
        let flags = &self.flags;
        let is_declared = |name: &str| self.value.as_ref().is_some_and(|table| table.declared(name).is_some());
        if flags.skip_column.iter().any(|it| it == name) {
            return None;
        }
        // `consume` writes `value.key` for a field whose name another column has.
        if let Some(field) = name.strip_prefix("value.").filter(|_| !is_declared(name))
            && (is_declared(field) || flags.named().any(|it| it == field))
        {
            return Some(field);
        }

        let sources = [(&flags.key_column, "key"), (&flags.timestamp_column, "timestamp")];
        let Some((_, usual)) = sources.iter().find(|(column, _)| column.as_deref() == Some(name)) else {
            return Some(name);
        };
        let takes_any = self.value.as_ref().is_none_or(|table| table.other.is_some());
        let stays = is_declared(name) || (takes_any && name != *usual);
        (stays && !has_column(&format!("value.{name}"))).then_some(name)
    }

    /// Moves the members of a JSON value that the flags name.
    pub(super) fn apply_to_object(&self, record: &mut Outgoing, notes: &mut Notes) -> Result<(), String> {
        let value = record.value.as_deref().unwrap_or_default();
        let members = serde_json::from_slice::<&RawValue>(value).ok().and(selection::members(value));
        let members = members.ok_or("the value is not a JSON object, so it has no columns; for CSV, add --csv")?;
        let members: Vec<_> =
            members.iter().map(|(name, json)| (String::from_utf8_lossy(name), String::from_utf8_lossy(json))).collect();
        let member = |name: &str| members.iter().find(|it| it.0 == name).map(|(_, json)| &**json);
        let required = |name: &str| member(name).ok_or_else(|| format!("the value has no member '{name}'"));

        if let Some(name) = &self.flags.key_column {
            let json = required(name)?;
            record.key = match &self.key {
                _ if json == "null" => None,
                Some(table) if table.declared(name).is_some() => Some(format!("{{{}:{json}}}", quoted(name)).into()),
                Some(_) => Some(json.into()),
                None => json::to_bytes(serde_json::from_str(json).map_err(|error| error.to_string())?)?,
            };
        }
        if let Some(name) = &self.flags.timestamp_column {
            let json = required(name)?;
            let text = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
            record.timestamp_ms = Some(self.timestamp_ms(&text, notes).map_err(|why| format!("{name}: {why}"))?);
        }

        let names: Vec<_> = members.iter().map(|it| self.member_name(&it.0, &|name| member(name).is_some())).collect();
        if names.iter().zip(&members).any(|(new, (old, _))| *new != Some(&**old)) {
            let kept =
                names.iter().zip(&members).filter_map(|(name, it)| Some(format!("{}:{}", quoted((*name)?), it.1)));
            record.value = Some(format!("{{{}}}", kept.collect::<Vec<_>>().join(",")).into());
        }
        Ok(())
    }

    fn timestamp_ms(&self, text: &str, notes: &mut Notes) -> Result<i64, String> {
        times::timestamp_ms(text.trim(), &self.flags.notation, notes)
            .map_err(|why| format!("'{}' {why}", excerpt(text)))
    }

    /// A whole key or value. Without a schema it is the cell's text, or the bytes of `{"base64": "…"}`.
    fn whole(&self, table: Option<&Table>, column: &mut Column, cell: &Cell<'_>) -> Result<Option<Vec<u8>>, String> {
        let notation = &self.flags.notation;
        if !cell.is_quoted && notation.null.as_deref().unwrap_or_default() == cell.text {
            return Ok(None);
        }
        let Some(table) = table else {
            return Ok(Some(json::base64_bytes(&cell.text).unwrap_or_else(|| cell.text.as_bytes().to_vec())));
        };
        // A key is often a record with the one field that the column is named after.
        let field = table.declared(&column.name).filter(|_| !cell.text.starts_with('{'));
        let json = field.unwrap_or(&table.whole).json(cell, notation, &mut column.notes)?;
        Ok(json.map(|json| match field {
            Some(_) => format!("{{{}:{json}}}", quoted(&column.name)).into_bytes(),
            None => json.into_owned().into_bytes(),
        }))
    }

    fn role(&self, name: &str, is_index: bool, names: &[&str]) -> Result<Role, String> {
        let flags = &self.flags;
        if let Some(value) = &flags.value_column {
            let is_known = flags.named().any(|it| it == name) || ["topic", "partition", "offset"].contains(&name);
            return Ok(match () {
                () if value == name => Role::Value,
                () if is_known => Role::Skipped,
                () => Role::Dropped,
            });
        }
        let Some(member) = self.member_name(name, &|name| names.contains(&name)) else { return Ok(Role::Skipped) };
        let (member, field) = match &self.value {
            Some(table) => match table.declared(member).or(table.other.as_ref()) {
                None if let Some(field) = table.in_other_case(member) => (field.name.as_str(), Some(field.clone())),
                field => (member, field.cloned()),
            },
            None => (member, Some(Field::untyped())),
        };
        match (field, is_index) {
            (Some(field), false) => Ok(Role::Member(quoted(member), field)),
            (Some(field), true) => Ok(Role::Index(quoted(member), field)),
            (None, true) => Ok(Role::Dropped),
            (None, false) => {
                let declared = self.value.iter().flat_map(Table::fields).map(|field| field.name.as_str());
                let unused = declared.filter(|field| !names.contains(field));
                let remedy = config::nearest_of(unused, name).map(|field| format!("rename it to '{field}', or "));
                let name = excerpt(name);
                Err(format!(
                    "the schema has no field '{name}'; {}add --skip-column '{name}'",
                    remedy.unwrap_or_default()
                ))
            }
        }
    }
}

impl Columns {
    /// Checks the header against the flags and the schema. The error has every mistake in it.
    pub(super) fn new(mapping: Mapping, header: &[&str], warn: &dyn Fn(&str)) -> Result<Columns, Vec<String>> {
        let has_index = header.len() > 1 && header[0].is_empty() && !header.contains(&INDEX);
        let names: Vec<&str> =
            (0..).zip(header).map(|(at, name)| if at == 0 && has_index { INDEX } else { name }).collect();
        let flags = &mapping.flags;
        if names == USUAL_EXPORT && !flags.names_columns() {
            warn(
                "to restore the records of this export, add --key-column key --timestamp-column timestamp --value-column value",
            );
        }

        let absent = flags.named().filter(|name| !names.contains(&name.as_str()));
        let mut errors: Vec<String> = absent
            .map(|name| format!("the header has no column '{name}', only {}", excerpt(names.join(", "))))
            .collect();
        let mut columns = Vec::new();
        let mut seen = std::collections::BTreeSet::new();
        for (at, &name) in names.iter().enumerate() {
            let role = match name {
                "" => Ok(Role::Unnamed),
                _ if !seen.insert(name) => {
                    Err(format!("the header has the column '{}' twice; rename one", excerpt(name)))
                }
                _ => mapping.role(name, at == 0 && has_index, &names),
            };
            columns.push(Column {
                name: if name.is_empty() { (at + 1).to_string() } else { name.to_owned() },
                is_key: flags.key_column.as_deref() == Some(name),
                is_timestamp: flags.timestamp_column.as_deref() == Some(name),
                role: role.map_err(|error| errors.push(error)).unwrap_or(Role::Skipped),
                notes: Notes::default(),
            });
        }

        let fields = mapping.value.iter().flat_map(Table::fields).filter(|_| flags.value_column.is_none());
        let is_given = |field: &Field| {
            columns
                .iter()
                .any(|it| matches!(&it.role, Role::Member(_, own) | Role::Index(_, own) if own.name == field.name))
        };
        for field in fields.filter(|field| !is_given(field)) {
            let start = format!("the header has no column for the field '{}'", field.name);
            match field.absence {
                Absence::Nothing => {}
                Absence::Default => warn(&format!("{start}, which gets its default")),
                Absence::Zero => warn(&format!("{start}, which will be read as 0, false or empty")),
                Absence::Invalid => errors.push(format!("{start}, which the schema requires")),
            }
        }
        if errors.is_empty() { Ok(Columns { mapping, columns }) } else { Err(errors) }
    }

    pub(super) fn len(&self) -> usize {
        self.columns.len()
    }

    /// The record of a row. Its key and its value are JSON if they have a schema.
    pub(super) fn record(&mut self, cells: &[Cell<'_>], warn: &dyn Fn(&str)) -> Result<Outgoing, String> {
        // A program that quotes even numbers does not tell text from null by quotes.
        let is_number = |(column, cell): (&Column, &Cell<'_>)| {
            matches!(&column.role, Role::Member(_, field) if field.text_type().is_none())
                && cell.text.parse::<f64>().is_ok_and(f64::is_finite)
        };
        if cells.iter().all(|cell| cell.is_quoted) && self.columns.iter().zip(cells).any(is_number) {
            let unquoted: Vec<Cell<'_>> =
                cells.iter().map(|it| Cell { text: it.text.clone(), is_quoted: false }).collect();
            return self.record(&unquoted, warn);
        }

        let mapping = &self.mapping;
        let mut record = Outgoing::default();
        let mut object = String::with_capacity(cells.iter().map(|cell| cell.text.len() + 16).sum());
        let mut errors = Vec::new();
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            if let Err(why) = column.read(mapping, cell, &mut record, &mut object) {
                errors.push(format!("column {}: {why}", column.name));
            }
            for note in column.notes.take_new() {
                warn(&format!("column {}: {note}", column.name));
            }
        }
        if mapping.flags.value_column.is_none() {
            object.push_str(if object.is_empty() { "{}" } else { "}" });
            record.value = Some(object.into_bytes());
        }
        if errors.is_empty() { Ok(record) } else { Err(errors.join(". Also ")) }
    }
}

impl Column {
    fn read(
        &mut self,
        mapping: &Mapping,
        cell: &Cell<'_>,
        record: &mut Outgoing,
        object: &mut String,
    ) -> Result<(), String> {
        let is_blank = cell.text.trim().is_empty();
        if self.is_key {
            record.key = mapping.whole(mapping.key.as_ref(), self, cell)?;
        }
        if self.is_timestamp && is_blank {
            self.notes.add("a row without a time gets that of --timestamp, or the current one");
        } else if self.is_timestamp {
            record.timestamp_ms = Some(mapping.timestamp_ms(&cell.text, &mut self.notes)?);
        }

        match &self.role {
            Role::Index(..) | Role::Dropped | Role::Unnamed if is_blank => {}
            Role::Member(name, field) | Role::Index(name, field) => {
                if let Role::Index(..) = self.role {
                    self.notes
                        .add("the first column has no name, and gets this one; --skip-column index leaves it out");
                }
                if let Some(json) = field.json(cell, &mapping.flags.notation, &mut self.notes)? {
                    object.extend([if object.is_empty() { "{" } else { "," }, name, ":", &json]);
                }
            }
            Role::Value => record.value = mapping.whole(mapping.value.as_ref(), self, cell)?,
            Role::Skipped => {}
            Role::Dropped => self.notes.add("it is left out, because the value has no such field"),
            Role::Unnamed => return Err("it has a value; give it a name in the header".to_owned()),
        }
        Ok(())
    }
}
