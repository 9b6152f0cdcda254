//! The fields of `--fields` as JSON or CSV, and the warnings of what such a line does not show as it is.
//!
//! A *spread* is a field such as `value.*`, which stands for one column for each member of an object. A column's
//! `source` is its field as the user typed it, and its `name` is the one after `as`, if there is one. `Fields` gives
//! the values of the columns in one record.

use std::collections::{BTreeMap, BTreeSet};

use record_filter::{Cell, Column, Fields, content, csv};
use terminal::exit::Failure;
use vltava_client::ConsumerRecord;

use super::unseen::Unseen;
use crate::produce_consume::cells::{Field, Table, Type, quoted};
use crate::produce_consume::json;

/// The maximum number of CSV columns for one spread. More members than this are data, such as the keys of a map.
const MAX_MEMBERS: usize = 2_000;
/// Each kind of warning is printed for at most this many columns.
const MAX_WARNED_COLUMNS: usize = 5;

pub(super) struct Chosen {
    /// The columns as the user typed them in `--fields`.
    typed: Vec<Column>,
    /// For each typed column that is a spread, the names of its members.
    members: Vec<Vec<String>>,
    /// The typed columns with each spread replaced by its members.
    columns: Vec<Column>,
    /// The spread `value.*`, also if the user has not typed it.
    all_members: Vec<Column>,
    /// The fields that no record has had so far, which may be misspelt.
    unseen: Unseen,
    /// The fields in the schemas of the values, by the sources of their columns.
    declared: BTreeMap<String, Field>,
    /// The latest schema of each topic's values, if it has one. Its defaults apply to older records.
    latest: BTreeMap<String, Option<Table>>,
    /// True once the CSV header is printed. The columns are then fixed.
    has_header: bool,
    /// Whether numbers and booleans from the key or the value get quotes in CSV, which programs rely on. It is false if
    /// any field uses `*`, `as` or `integer`. Only text then has quotes, so that `produce` can tell the two apart.
    quotes_numbers: bool,
    /// Whether the CSV gets a byte-order mark, and apostrophes before formulas. Otherwise it has the exact text.
    is_for_spreadsheet: bool,
    /// The kinds of warning that were printed, each with its column.
    warned: BTreeSet<(&'static str, String)>,
}

impl Chosen {
    /// Parses the value of `--fields`.
    pub(super) fn parse(text: &str, is_for_spreadsheet: bool) -> Result<Chosen, Failure> {
        let typed = Column::list(text).map_err(|error| Failure::usage(error).about("--fields"))?;
        if typed.is_empty() {
            return Err(Failure::usage("--fields: expected fields such as key,value.total,header.source"));
        }
        let mut chosen = Chosen {
            members: vec![Vec::new(); typed.len()],
            columns: Vec::new(),
            all_members: Column::list("value.*").map_err(Failure::new)?,
            // A spread names no single field, and a record may have no timestamp, so neither counts as misspelt.
            unseen: Unseen::new(
                typed.iter().filter(|column| !column.is_spread() && column.source() != "timestamp").cloned().collect(),
            ),
            quotes_numbers: typed.iter().all(|column| {
                !column.is_spread() && column.name() == column.source() && !column.source().starts_with("integer(")
            }),
            typed,
            declared: BTreeMap::new(),
            latest: BTreeMap::new(),
            has_header: false,
            is_for_spreadsheet,
            warned: BTreeSet::new(),
        };
        chosen.expand();
        Ok(chosen)
    }

    /// Whether a column reads the key (`part` 0) or the value (1).
    pub(super) fn reads(&self, part: usize) -> bool {
        self.typed.iter().any(|column| column.reads(part))
    }

    /// Whether a column selects members of the key (`part` 0) or the value (1).
    pub(super) fn has_path(&self, part: usize) -> bool {
        self.typed.iter().any(|column| column.reads(part) && column.source().contains(['.', '[']))
    }

    pub(super) fn has_spread(&self) -> bool {
        self.typed.iter().any(Column::is_spread)
    }

    /// Gives `value.*` the fields of a schema in their order, also those that a Protobuf record leaves out.
    pub(super) fn declare(&mut self, table: &Table) {
        let Some(index) = self.typed.iter().position(|column| column.source() == "value.*") else { return };
        // Names such as `@type` and `@unknown` are not in the schema. The Protobuf decoder adds them to some records.
        for field in table.fields().iter().filter(|field| !field.name.starts_with('@')) {
            let known = &mut self.members[index];
            if !self.has_header && known.len() < MAX_MEMBERS && !known.contains(&field.name) {
                known.push(field.name.clone());
            }
            self.declared.insert(format!("value.{}", field.name), field.clone());
        }
        self.expand();
    }

    /// Whether a column may need the defaults of this topic's latest schema, and that is not known yet.
    pub(super) fn lacks_defaults(&self, topic: &str) -> bool {
        !self.latest.contains_key(topic) && self.has_path(1)
    }

    pub(super) fn set_defaults(&mut self, topic: &str, latest: Option<Table>) {
        self.latest.insert(topic.to_owned(), latest);
    }

    /// Adds a column for each member that is new.
    /// Fails at a new member if the header is already printed, or if the spread has `MAX_MEMBERS` columns.
    pub(super) fn learn(&mut self, record: &ConsumerRecord, fields: &Fields<'_>) -> Result<(), Failure> {
        let mut has_grown = false;
        for (column, known) in self.typed.iter().zip(&mut self.members).filter(|(column, _)| column.is_spread()) {
            let names = fields.member_names(column).unwrap_or_default();
            if names == *known {
                continue;
            }
            for name in names {
                if known.contains(&name) {
                    continue;
                }
                if self.has_header || known.len() >= MAX_MEMBERS {
                    // The message names the member by its whole path.
                    let is_qualified = true;
                    let member = column.member(&name, is_qualified);
                    return Err(Failure::new(terminal::visible(&format!(
                        "offset {} of {} has {}, for which the CSV has no column left; list the fields instead of {}, or \
                         omit --csv",
                        record.offset,
                        record.partition,
                        member.name(),
                        column.name()
                    ))));
                }
                known.push(name);
                has_grown = true;
            }
        }
        if has_grown {
            self.expand();
        }
        Ok(())
    }

    /// Rebuilds `columns` from the typed columns and the known members. A member whose name another column has taken
    /// gets its whole path as its name, such as `value.key`.
    fn expand(&mut self) {
        let mut taken: BTreeSet<&str> = self.typed.iter().map(Column::name).collect();
        self.columns.clear();
        for (column, members) in self.typed.iter().zip(&self.members) {
            match column.is_spread() {
                true => self.columns.extend(members.iter().map(|name| column.member(name, !taken.insert(name)))),
                false => self.columns.push(column.clone()),
            }
        }
    }

    /// The first line of a CSV file, once.
    pub(super) fn header(&mut self) -> String {
        if std::mem::replace(&mut self.has_header, true) {
            return String::new();
        }
        // A spreadsheet needs the mark, and another program would take it as part of the first name.
        let mark = if self.is_for_spreadsheet { csv::BYTE_ORDER_MARK } else { "" };
        let quote = |column: &Column| match self.is_for_spreadsheet {
            true => csv::guarded(column.name()).0,
            false => csv::quoted(column.name()),
        };
        format!("{mark}{}\n", self.columns.iter().map(quote).collect::<Vec<_>>().join(","))
    }

    /// The record as one line of JSON. There is no header to keep to, so a spread has the members of this record.
    pub(super) fn json(&mut self, record: &ConsumerRecord, fields: &Fields<'_>) -> String {
        let names =
            |column: &Column| column.is_spread().then(|| fields.member_names(column)).flatten().unwrap_or_default();
        let members: Vec<Vec<String>> = self.typed.iter().map(names).collect();
        if members != self.members {
            self.members = members;
            self.expand();
        }
        self.observe(record, fields);
        fields.json(&self.columns) + "\n"
    }

    /// A row, after the header if that is still missing. Null is empty.
    pub(super) fn row(&mut self, record: &ConsumerRecord, fields: &Fields<'_>) -> Result<String, Failure> {
        self.learn(record, fields)?;
        self.observe(record, fields);
        let row = self.header();
        // The columns are moved out for a moment, because `cell` needs `self` mutably for its warnings.
        let columns = std::mem::take(&mut self.columns);
        let cells: Vec<String> =
            columns.iter().map(|column| self.cell(record, column, self.unambiguous(record, column, fields))).collect();
        self.columns = columns;
        if cells != [""] {
            return Ok(row + &cells.join(",") + "\n");
        }

        // The only column is null or missing. If its field is optional text, `""` would be loaded as empty text, so the
        // line stays empty, as in PostgreSQL's exports.
        if self
            .declared
            .get(self.columns[0].source())
            .is_some_and(|field| field.text_type().is_some() && field.is_optional())
        {
            self.warn("nulls", &self.columns[0].clone(), record, &|| {
                "has null, which is an empty line that many programs skip; add a field such as offset".to_owned()
            });
            return Ok(row + "\n");
        }
        // Any other null is written as `""`, because programs that read CSV skip an empty line.
        self.warn("nulls", &self.columns[0].clone(), record, &|| {
            "has null, which a single column shows as empty text; add a field such as offset".to_owned()
        });
        Ok(row + "\"\"\n")
    }

    /// The cell of a column, in a form that `produce` does not take for another value of its field.
    fn unambiguous<'f>(&self, record: &ConsumerRecord, column: &Column, fields: &'f Fields<'_>) -> Cell<'f> {
        let cell = fields.typed_cell(column);
        let in_latest = || {
            let table = self.latest.get(&*record.partition.topic)?.as_ref().filter(|_| cell == Cell::Missing)?;
            table.declared(column.source().strip_prefix("value.")?)
        };
        let Some(field) = in_latest().or_else(|| self.declared.get(column.source())) else { return cell };
        // Whether the field is an Avro union with a string branch.
        let is_union =
            field.types.iter().any(|kind| matches!(kind, Type::Branch(all) if all.iter().any(|name| name == "string")));
        // `Cell::Text` also holds the JSON of arrays and objects, so only the JSON form shows a real string.
        let is_string = || {
            let object = fields.json(std::slice::from_ref(column));
            record_filter::members(object.as_bytes())
                .is_some_and(|all| all.iter().all(|(_, json)| json.starts_with(b"\"")))
        };
        // A tombstone has no members, and must not get the defaults.
        let has_members = || self.all_members.iter().any(|column| fields.member_names(column).is_some());
        match (cell, &field.default) {
            // An empty cell would be null, and readers get the default for a record that is older than the field.
            (Cell::Missing, Some(default)) if field.is_optional() && has_members() => {
                match serde_json::from_str::<String>(default) {
                    Ok(text) => Cell::Text(text.into()),
                    Err(_) if default.starts_with(['{', '[']) => Cell::Text(default.clone().into()),
                    Err(_) => Cell::Literal(default.clone().into()),
                }
            }
            // `produce` would read this string as an array or an object, so the cell names the branch of the union.
            (Cell::Text(text), _) if is_union && text.trim_start().starts_with(['{', '[']) && is_string() => {
                Cell::Text(format!(r#"{{"string":{}}}"#, quoted(&text)).into())
            }
            (cell, _) => cell,
        }
    }

    /// The digits of a time's fraction. pandas needs one width for a column.
    /// `None` unless the schema declares the column as a time with a fraction.
    fn time_digits(&self, column: &Column) -> Option<usize> {
        let [Type::Time(kind)] = &self.declared.get(column.source())?.types[..] else { return None };
        kind.digits()
    }

    /// The CSV text of one cell. For a spreadsheet, it warns if that would change the value.
    fn cell(&mut self, record: &ConsumerRecord, column: &Column, cell: Cell<'_>) -> String {
        // Whether the column is a record's whole key or value, and not a field within one.
        let is_whole = ["key", "value"].contains(&column.source());
        // `written` is the cell with its quotes, `text` is its content, and `is_changed` says whether a spreadsheet
        // would show something else.
        let (written, text, is_changed) = match cell {
            Cell::Missing | Cell::Null => return String::new(),
            // Bytes are written as `{"base64": "…"}`.
            Cell::Binary(bytes) => return csv::quoted(&content::as_base64(bytes).to_string()),
            // A time is padded to the digits of its declared type, so that all times of the column have one width.
            Cell::Text(text) if let Some(time) = self.time_digits(column).and_then(|digits| padded(&text, digits)) => {
                return csv::quoted(&time);
            }
            // This text looks like `{"base64": …}`, which `produce` would decode. Encoding it once more preserves it.
            Cell::Text(text) if is_whole && json::base64_bytes(&text).is_some() => {
                return csv::quoted(&content::as_base64(text.as_bytes()).to_string());
            }
            // A literal is a number or a boolean. Only those in the key (0) or the value (1) get quotes.
            Cell::Literal(text) if self.quotes_numbers && (column.reads(0) || column.reads(1)) => {
                (csv::quoted(&text), text.clone(), csv::loses_digits(&text))
            }
            Cell::Literal(text) => (text.to_string(), text.clone(), csv::loses_digits(&text)),
            Cell::Text(text) if !self.is_for_spreadsheet => return csv::quoted(&text),
            Cell::Text(text) => {
                let (cell, has_apostrophe) = csv::guarded(&text);
                (cell, text.clone(), !has_apostrophe && csv::is_changed_by_spreadsheets(&text))
            }
        };
        if is_changed && self.is_for_spreadsheet {
            self.warn("values that a spreadsheet changes", column, record, &|| {
                let text = config::text::excerpt(&*text);
                format!("has values such as '{text}', which a spreadsheet changes unless it imports the column as text")
            });
        }
        written
    }

    /// Notes which fields a record has, and warns of what its line leaves out or hides.
    fn observe(&mut self, record: &ConsumerRecord, fields: &Fields<'_>) {
        self.unseen.observe(fields);

        // The columns are moved out for a moment, because `warn` needs `self` mutably.
        let typed = std::mem::take(&mut self.typed);
        for column in &typed {
            let source = column.source().trim_end_matches(".*");
            // These sources are a whole key, value or header, and not a path within one.
            let is_bytes = ["key", "value"].contains(&source) || source.starts_with("header");
            if column.is_spread() && is_bytes && fields.member_names(column).is_none() {
                self.warn("values without members", column, record, &|| {
                    format!("shows nothing of a tombstone or of what is no JSON object; the field `{source}` shows it")
                });
            } else if is_bytes && matches!(fields.typed_cell(column), Cell::Binary(bytes) if is_integer(bytes)) {
                self.warn("binary integers", column, record, &|| {
                    format!("may hold binary integers; the field 'integer({source})' prints them as numbers")
                });
            }
        }
        self.typed = typed;
    }

    /// Prints a warning once for each kind and column. `message` continues a sentence that starts with the column's
    /// name. Beyond `MAX_WARNED_COLUMNS`, the column is only recorded for `finish`.
    fn warn(&mut self, kind: &'static str, column: &Column, record: &ConsumerRecord, message: &dyn Fn() -> String) {
        if self.warned.insert((kind, column.name().to_owned()))
            && self.warned.iter().filter(|(warned, _)| *warned == kind).count() <= MAX_WARNED_COLUMNS
        {
            let place = format!("first at offset {} of {}", record.offset, record.partition);
            terminal::warn(&terminal::visible(&format!("{} {} ({place})", column.name(), message())));
        }
    }

    /// Warns of the fields that no record had, and names the columns whose warnings were left out.
    pub(super) fn finish(&self) {
        // The argument is the warning's noun for the records that were observed.
        self.unseen.warn("printed record");
        for kind in self.warned.iter().map(|(kind, _)| *kind).collect::<BTreeSet<_>>() {
            let names: Vec<&str> =
                self.warned.iter().filter(|(warned, _)| *warned == kind).map(|(_, name)| name.as_str()).collect();
            if names.len() > MAX_WARNED_COLUMNS {
                terminal::warn(&terminal::visible(&format!("these columns all have {kind}: {}", names.join(", "))));
            }
        }
    }
}

/// A time in ISO 8601 with this many digits in its fraction. `None` for other text.
fn padded(text: &str, digits: usize) -> Option<String> {
    let time = text.trim_end_matches('Z');
    let (whole, fraction) = time.split_once('.').unwrap_or((time, ""));
    let is_time =
        whole.matches(':').count() == 2 && time.bytes().all(|byte| byte.is_ascii_digit() || b"-T:.".contains(&byte));
    (is_time && !time.starts_with('-')).then(|| format!("{whole}.{fraction:0<digits$}{}", &text[time.len()..]))
}

/// Whether the bytes look like those of Kafka's integer serializers. Text in another encoding does not start like this.
pub(super) fn is_integer(bytes: &[u8]) -> bool {
    // Small integers start with a zero or another control byte, and small negative ones with 0xff.
    content::binary_integer(bytes).is_some() && !(b' '..0xff).contains(&bytes[0])
}
