//! Turns the text of a cell into JSON, by the type of its column. A cell that does not have that type is an error.
//!
//! `registry/types.rs` derives the types from a schema. Without a schema, every cell is text.
#![cfg_attr(not(feature = "registry"), allow(dead_code, reason = "only a schema gives a cell a type"))]

mod lists;
mod numbers;
#[cfg(test)]
mod tests;
pub(super) mod times;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, ValueEnum};
use config::text::excerpt;
use serde_json::value::RawValue;

use self::numbers::Number;
use self::times::TimeType;
use super::json_values::compact;
use crate::csv::Cell;

/// What R writes for a missing value.
pub(super) const NOT_AVAILABLE: &str = "NA";
/// What PostgreSQL's and MySQL's dumps write for null.
pub(super) const DUMPED_NULL: &str = "\\N";
const SQL_NULL: &str = "NULL";
const OTHER_NULLS: [&str; 8] = ["null", "none", "n/a", "#n/a", "\\n", "<na>", "nan", "nat"];
const NO_STRUCTURE: &str = "is not an array or an object in JSON; export it with to_json() or json.dumps()";

/// How a file writes its values.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Notation {
    /// Numbers in CSV have a decimal comma, as in 1.234,50.
    #[arg(long, requires = "csv")]
    pub(super) decimal_comma: bool,
    /// Numbers in CSV have a decimal point, so a comma separates thousands.
    #[arg(long, requires = "csv", conflicts_with = "decimal_comma")]
    pub(super) decimal_point: bool,
    /// The form of dates and times that are not ISO 8601, such as '%d.%m.%Y %H:%M', or %s for seconds since 1970; may
    /// be repeated.
    #[arg(long, value_name = "FORMAT", value_parser = times::format)]
    pub(super) date_format: Vec<String>,
    /// How the CSV protects special characters in a cell [default: quotes].
    #[arg(long, value_name = "STYLE", requires = "csv")]
    pub(super) escape: Option<Escape>,
    // The text of `--null`.
    #[arg(skip)]
    pub(super) null: Option<String>,
    /// Spreadsheets save semicolons where the comma is the decimal mark.
    #[arg(skip)]
    pub(super) has_semicolons: bool,
    /// True if all text has quotes and nothing else does, as in the files of `consume --csv` and R.
    #[arg(skip)]
    pub(super) quotes_text: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Escape {
    Quotes,
    Backslash,
    None,
}

impl Notation {
    /// Whether a cell is this JSON number, written with the marks that a flag has declared. A cell with quotes counts
    /// only if it has a comma, which explains them, and if the file does not reserve quotes for text.
    fn is_marked_number(&self, cell: &Cell<'_>, json: &str) -> bool {
        let plain = match (self.decimal_comma, self.decimal_point) {
            (true, _) => cell.text.replace('.', "").replace(',', "."),
            (_, true) => cell.text.replace(',', ""),
            _ => return false,
        };
        plain == json && (!cell.is_quoted || (cell.text.contains(',') && !self.quotes_text))
    }

    /// Whether null has the marker of a database. An empty cell is then empty text.
    pub(super) fn marks_every_null(&self) -> bool {
        matches!(self.null.as_deref(), Some(DUMPED_NULL | SQL_NULL))
    }
}

/// The types of a key or a value, and of its fields.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub(super) whole: Field,
    /// The type of the fields that the schema does not declare, if it allows them.
    pub(super) other: Option<Field>,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(super) name: String,
    /// Protobuf's name in camel case.
    pub(super) alias: Option<String>,
    /// A union has several. Null is not among them.
    pub(super) types: Vec<Type>,
    pub(super) null: Null,
    pub(super) absence: Absence,
    /// The JSON of [`Absence::Default`].
    pub(super) default: Option<String>,
}

/// What becomes of a cell without a value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Null {
    Allowed,
    /// The field is left out.
    Omitted,
    /// Only the text of `--null` is null. An empty cell is empty text.
    Marked,
    /// With the change of the schema that would allow it.
    Invalid(&'static str),
}

/// What a reader gets for a field that a record leaves out.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Absence {
    Nothing,
    Default,
    /// Protobuf's 0, false or empty text.
    Zero,
    Invalid,
}

#[derive(Clone, Debug)]
pub(crate) enum Type {
    Text,
    Bytes {
        is_base64: bool,
    },
    Symbol(Vec<String>),
    Uuid,
    Boolean,
    Integer(std::ops::RangeInclusive<i128>),
    /// A decimal, or a number in JSON.
    Number,
    Float,
    Time(TimeType),
    /// A string with JSON Schema's format `date` or `date-time`. One that has this form stays as it is.
    TimeText(TimeType),
    /// Protobuf's `google.type.Date` or `google.type.TimeOfDay`.
    TimeParts(TimeType),
    Record(Vec<Field>),
    Array(Box<Field>),
    Map(Box<Field>),
    /// An array or an object whose content only the encoder checks.
    Structure,
    /// `{"long": 5}`, which names the branch of an Avro union.
    Branch(Vec<String>),
}

/// One assumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) text: &'static str,
    /// It is about a marker of null, so its remedy is the same for all columns.
    pub(super) is_about_null: bool,
}

/// The assumptions that were made about a column, each of which gets one warning.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    all: Vec<Note>,
    reported: usize,
}

impl Notes {
    pub(super) fn add(&mut self, text: &'static str) {
        self.insert(Note { text, is_about_null: false });
    }

    /// Adds a note about a marker of null.
    pub(super) fn add_about_null(&mut self, text: &'static str) {
        self.insert(Note { text, is_about_null: true });
    }

    fn insert(&mut self, note: Note) {
        if !self.all.contains(&note) {
            self.all.push(note);
        }
    }

    /// For a cell that is sent as text.
    /// If it looks like another program's marker for null, this adds a note that suggests the flag for it.
    pub(super) fn add_if_not_available(&mut self, cell: &Cell<'_>, notation: &Notation) {
        match (&*cell.text, &notation.null) {
            _ if cell.is_quoted => {}
            (NOT_AVAILABLE, None) => {
                self.add_about_null("NA is sent as text; if it stands for a missing value, add --null NA");
            }
            (SQL_NULL, None) => {
                self.add_about_null("NULL is sent as text; if it stands for a missing value, add --null NULL");
            }
            (DUMPED_NULL, _) if notation.escape != Some(Escape::Backslash) => {
                self.add_about_null(
                    "\\N is sent as text; add --null '\\N', or for a tab-separated dump --escape backslash",
                );
            }
            _ => {}
        }
    }

    /// The notes that were added since the last call.
    pub(super) fn take_new(&mut self) -> &[Note] {
        &self.all[std::mem::replace(&mut self.reported, self.all.len())..]
    }
}

impl Table {
    pub(super) fn fields(&self) -> &[Field] {
        let record =
            self.whole.types.iter().find_map(|kind| if let Type::Record(fields) = kind { Some(fields) } else { None });
        record.map_or(&[], Vec::as_slice)
    }

    pub(super) fn declared(&self, name: &str) -> Option<&Field> {
        self.fields().iter().find(|field| field.is_called(name))
    }

    /// The only field whose name differs from this one in its case.
    pub(super) fn in_other_case(&self, name: &str) -> Option<&Field> {
        let mut similar = self.fields().iter().filter(|field| field.name.eq_ignore_ascii_case(name));
        similar.next().filter(|_| similar.next().is_none())
    }
}

impl Field {
    pub(super) fn new(name: &str, types: Vec<Type>, null: Null, absence: Absence) -> Field {
        Field { name: name.to_owned(), alias: None, types, null, absence, default: None }
    }

    /// A field without a schema.
    pub(super) fn untyped() -> Field {
        Field::new("", vec![Type::Text], Null::Marked, Absence::Nothing)
    }

    /// A field of `--infer-types`.
    pub(super) fn inferred() -> Field {
        Field::new("", vec![Type::Number, Type::Boolean, Type::Structure, Type::Text], Null::Allowed, Absence::Nothing)
    }

    pub(super) fn is_called(&self, name: &str) -> bool {
        self.name == name || self.alias.as_deref() == Some(name)
    }

    pub(super) fn is_optional(&self) -> bool {
        matches!(self.null, Null::Allowed | Null::Omitted)
    }

    /// The branch that takes any text.
    pub(super) fn text_type(&self) -> Option<&Type> {
        self.types.iter().find(|kind| matches!(kind, Type::Text | Type::Bytes { .. }))
    }

    /// The JSON of a cell, or `None` to leave the field out.
    pub(super) fn json<'c>(
        &self,
        cell: &'c Cell<'_>,
        notation: &Notation,
        notes: &mut Notes,
    ) -> Result<Option<Cow<'c, str>>, String> {
        let text_type = self.text_type();
        // If all text has quotes, an empty cell without them has no value at all. `consume --csv` writes such a cell
        // for a record that is older than the field. The field is then left out, so that it gets the schema's default.
        // An optional field takes the cell as null below.
        let is_missing = notation.quotes_text && !cell.is_quoted && cell.text.is_empty();
        if is_missing && self.absence == Absence::Default && !self.is_optional() {
            notes.add("an empty cell without quotes gets the field's default");
            return Ok(None);
        }

        if self.is_null(cell, text_type.is_some(), notation) {
            return match self.null {
                Null::Allowed | Null::Marked => Ok(Some("null".into())),
                Null::Omitted => Ok(None),
                Null::Invalid(remedy) => {
                    Err(format!("the cell has no value, and the field needs one; fill it, or {remedy}"))
                }
            };
        }

        // Of a union's branches, the first one that takes the cell as it is written wins. If the field also takes text,
        // a branch that would change the cell, such as `007` to `7`, loses to the text. The exception is a number with
        // the separators that `--decimal-comma` or `--decimal-point` has declared.
        let is_as_written =
            |json: &str| json == cell.text || (notation.decimal_comma && json == cell.text.replace(',', "."));
        // The first result that differs from the cell's text, and the first error. They count only if the field takes
        // no text.
        let mut converted = None;
        let mut first_error = None;
        for kind in self.types.iter().filter(|kind| !matches!(kind, Type::Text | Type::Bytes { .. })) {
            match kind.json(cell.text.trim(), notation, notes) {
                // If the field also takes text, only a cell that is written in JSON becomes an array or an object.
                Ok(json) if json.starts_with(['{', '[']) && text_type.is_some() => {
                    if structure(cell.text.trim()).is_ok_and(|written| written == json) {
                        notes.add("a cell with a JSON array or object is sent as one, and not as text");
                        return Ok(Some(json));
                    }
                }
                Ok(json) if json.starts_with(['{', '[']) => return Ok(Some(json)),
                // Where text is allowed too, quotes mark the cell as text.
                Ok(json) if is_as_written(&json) && (text_type.is_none() || !cell.is_quoted) => return Ok(Some(json)),
                Ok(json) if text_type.is_some() && notation.is_marked_number(cell, &json) => {
                    // With a decimal comma, dots separate thousands, so `192.168.100.200` would pass as a number.
                    if cell.text.parse::<std::net::Ipv4Addr>().is_ok() {
                        let remedy = "quote an address, or remove the dots from a number";
                        return Err(format!("'{}' may be an IP address or a number; {remedy}", cell.text));
                    }
                    notes.add("a cell with the separators of a number is sent as a number");
                    return Ok(Some(json));
                }
                Ok(json) => converted = converted.or(Some(json)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        if let Some(kind) = text_type {
            notes.add_if_not_available(cell, notation);
            return Ok(Some(kind.text_json(cell).into()));
        }
        converted.map(Some).ok_or_else(|| self.rejection(cell.text.trim(), first_error))
    }

    /// As in PostgreSQL's and R's files, quotes tell text from null.
    /// `takes_text` is true if the field accepts any text. Then only an unquoted cell can be null.
    fn is_null(&self, cell: &Cell<'_>, takes_text: bool, notation: &Notation) -> bool {
        let marker = notation.null.as_deref();
        if takes_text {
            return !cell.is_quoted && (marker == Some(&*cell.text) || (cell.text.is_empty() && self.is_optional()));
        }
        let text = cell.text.trim();
        let is_symbol = || {
            self.types.iter().any(|kind| matches!(kind, Type::Symbol(all) if all.iter().any(|symbol| symbol == text)))
        };
        // An enum's symbol may be spelt like the marker for null. It is the symbol if it has quotes, and `NA` is null
        // by default only if it is no symbol.
        match marker {
            _ if text.is_empty() => true,
            Some(marker) if marker == text => !cell.is_quoted || !is_symbol(),
            _ => text == NOT_AVAILABLE && !is_symbol(),
        }
    }

    /// The message for a cell that no type accepts. `error` is that of the first type, and `None` if the field has only
    /// null.
    fn rejection(&self, text: &str, error: Option<String>) -> String {
        let error = error.unwrap_or_else(|| "is a value, and the schema allows none".to_owned());
        let may_be_null = !matches!(self.null, Null::Invalid(_)) && OTHER_NULLS.contains(&&*text.to_lowercase());
        let advice = if may_be_null {
            format!("; if it stands for a missing value, add --null '{text}'")
        } else {
            String::new()
        };
        format!("'{}' {error}{advice}", excerpt(text))
    }
}

impl Type {
    /// The error continues a sentence about the cell.
    fn json<'c>(&self, text: &'c str, notation: &Notation, notes: &mut Notes) -> Result<Cow<'c, str>, String> {
        match self {
            Type::Boolean => boolean(text).map(Cow::Borrowed).ok_or_else(|| "is neither true nor false".to_owned()),
            Type::Integer(range) => {
                let number = Number::parse(text, notation)?;
                let integer = number.to_integer()?;
                if !range.contains(&integer) {
                    return Err(format!("is outside the field's range, {} to {}", range.start(), range.end()));
                }
                // The text is reused if it is already a JSON integer. Zero is not, because it may be written `-0`.
                Ok(if number.is_json && number.is_whole() && integer != 0 {
                    text.into()
                } else {
                    integer.to_string().into()
                })
            }
            Type::Float if let Some(name) = numbers::non_finite(text) => Ok(quoted(name).into()),
            Type::Float | Type::Number => {
                let number = Number::parse(text, notation)?;
                Ok(if number.is_json { text.into() } else { number.to_json().into() })
            }
            Type::TimeText(kind) if kind.is_rfc_3339(text) => Ok(quoted(text).into()),
            // The smallest and the largest number stand for never and always, and have no date. `digits` is `None` for
            // a date field.
            Type::Time(kind) if kind.digits().is_some() && matches!(text.parse(), Ok(i64::MIN | i64::MAX)) => {
                Ok(text.into())
            }
            Type::Time(kind) | Type::TimeText(kind) => {
                Ok(format!("\"{}\"", kind.to_iso(text, notation, notes)?).into())
            }
            Type::TimeParts(kind) if !text.starts_with('{') => kind.to_parts(text, notation, notes).map(Cow::Owned),
            Type::Uuid if is_uuid(text) => Ok(quoted(text).into()),
            Type::Uuid => Err("is not a UUID".to_owned()),
            Type::Symbol(symbols) if symbols.iter().any(|symbol| symbol == text) => Ok(quoted(text).into()),
            Type::Symbol(symbols) => Err(format!("is none of {}", excerpt(symbols.join(", ")))),
            Type::Branch(labels) => {
                // The cell must be an object whose only member is one of the branches. The empty text makes `structure`
                // fail.
                let members = record_filter::members(text.as_bytes()).unwrap_or_default();
                let names_branch =
                    matches!(&members[..], [(name, _)] if labels.iter().any(|label| label.as_bytes() == &**name));
                structure(if names_branch { text } else { "" })
            }
            Type::Array(item) => match structure(text) {
                Ok(json) if json.starts_with('[') => Ok(json),
                _ => list(item, text, notation, notes).map(Cow::Owned),
            },
            Type::Record(_) | Type::Map(_) | Type::TimeParts(_) | Type::Structure => structure(text),
            Type::Text | Type::Bytes { .. } => Ok(quoted(text).into()),
        }
    }

    /// The JSON string for a field of text or bytes. A bytes field decodes PostgreSQL's hexadecimal notation.
    fn text_json(&self, cell: &Cell<'_>) -> String {
        match (self, postgres_bytes(cell)) {
            (Type::Bytes { is_base64: true }, Some(bytes)) => quoted(&STANDARD.encode(bytes)),
            // In Avro's JSON, each byte is the character with its code.
            (Type::Bytes { .. }, Some(bytes)) => quoted(&bytes.into_iter().map(char::from).collect::<String>()),
            _ => quoted(&cell.text),
        }
    }
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::to_string(text).unwrap_or_default()
}

pub(super) fn is_number(text: &str, notation: &Notation) -> bool {
    Number::parse(text, notation).is_ok()
}

/// The JSON of an array that is written in another notation.
fn list(item: &Field, text: &str, notation: &Notation, notes: &mut Notes) -> Result<String, String> {
    let cells = lists::items(text).ok_or(NO_STRUCTURE)?;
    // A comma separates the items here, so it cannot be a decimal mark. The array has its own word for null.
    let notation = Notation { decimal_point: true, decimal_comma: false, null: None, ..notation.clone() };
    let mut items = Vec::new();
    for cell in &cells {
        // An item that is `None` is the array's null. It becomes `null`, as does an item that `json` leaves out.
        let json = cell.as_ref().map(|cell| item.json(cell, &notation, notes)).transpose();
        items.push(json.map_err(|why| format!("has a wrong item: {why}"))?.flatten().unwrap_or("null".into()));
    }
    Ok(format!("[{}]", items.join(",")))
}

pub(super) fn is_uuid(text: &str) -> bool {
    let mut digits = text.bytes().filter(|byte| *byte != b'-');
    digits.clone().count() == 32 && digits.all(|byte| byte.is_ascii_hexdigit())
}

fn boolean(text: &str) -> Option<&'static str> {
    let spellings = [["true", "t", "yes", "y", "1", "1.0"], ["false", "f", "no", "n", "0", "0.0"]];
    spellings.into_iter().find(|words| words.iter().any(|word| word.eq_ignore_ascii_case(text))).map(|words| words[0])
}

/// The compact JSON of an array or an object.
fn structure(text: &str) -> Result<Cow<'static, str>, String> {
    let is_json = text.starts_with(['[', '{']) && serde_json::from_str::<&RawValue>(text).is_ok();
    if is_json { Ok(compact(text).into()) } else { Err(NO_STRUCTURE.to_owned()) }
}

/// The bytes of `\x01ff`.
fn postgres_bytes(cell: &Cell<'_>) -> Option<Vec<u8>> {
    let digits = cell.text.strip_prefix("\\x").filter(|_| !cell.is_quoted)?;
    data_encoding::HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}
