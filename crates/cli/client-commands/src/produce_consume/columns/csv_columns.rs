//! Applies a [`Mapping`] to one CSV file: checks its header, and turns each row into a record.
//!
//! The parent module explains `Table`, `Field`, `Notes` and the term *export*.

use config::text::excerpt;

use super::{Mapping, partition};
use crate::csv::Cell;
use crate::produce_consume::cells::{Absence, Field, Notes, Null, Table, Type, is_number, quoted};
use crate::produce_consume::json;
use crate::produce_consume::line_format::Outgoing;

/// The name of a first column that has none, which is how pandas and R write the names of rows.
/// The second is for a file that has a column of the first name, as in pandas.
const INDEX_NAMES: [&str; 2] = ["index", "level_0"];
/// The header of `consume --csv` without `--fields`.
const USUAL_EXPORT: [&str; 5] = ["partition", "offset", "timestamp", "key", "value"];

/// A [`Mapping`] for the header of one file.
pub(in crate::produce_consume) struct Columns {
    mapping: Mapping,
    columns: Vec<Column>,
    quoting: Quoting,
    has_quoted_header: bool,
    /// The markers of null that were warned of. Their remedy is the same for all columns.
    warned_nulls: Vec<&'static str>,
}

/// What the quotes of a file mean, as far as its header and its rows have shown that.
#[derive(Clone, Copy, PartialEq)]
enum Quoting {
    Unknown,
    /// Every name of the header has them, as in the files of R and `consume --csv`.
    Header,
    /// They tell text from null. That is so in an export, whose header has names such as `value.total`.
    Text,
    /// Even numbers have them, so they mean nothing.
    All,
}

struct Column {
    name: String,
    is_key: bool,
    is_timestamp: bool,
    is_partition: bool,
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
    /// A whole key or value. Without a schema it is the cell's text, or the bytes of `{"base64": "…"}`.
    /// `table` is the schema of that key or value. `None` is a null key or a tombstone.
    fn whole(&self, table: Option<&Table>, column: &mut Column, cell: &Cell<'_>) -> Result<Option<Vec<u8>>, String> {
        let notation = &self.flags.notation;
        if !cell.is_quoted && (cell.text.is_empty() || notation.null.as_deref() == Some(&*cell.text)) {
            return Ok(None);
        }
        let Some(table) = table else {
            // A key must agree with its member of the value, which has `130` for `130.0`.
            // This applies only to numbers, booleans and null. `text_type` is the branch of a field that takes any
            // text.
            if let Role::Member(_, field) | Role::Index(_, field) = &column.role
                && field.text_type().is_none()
                && let Ok(json) = field.json(cell, notation, &mut column.notes)
                && !json.as_ref().is_some_and(|json| json.starts_with(['"', '{', '[']))
            {
                return Ok(json.filter(|json| json != "null").map(|json| json.into_owned().into_bytes()));
            }
            if column.is_key {
                // This warns if a word such as `NA` or `NULL` is sent as text.
                column.notes.add_if_not_available(cell, notation);
            }
            return Ok(Some(json::base64_bytes(&cell.text).unwrap_or_else(|| cell.text.as_bytes().to_vec())));
        };
        // A key is often a record with the one field that the column is named after.
        let field = table.declared(&column.name).or_else(|| table.in_other_case(&column.name));
        // A cell that is a JSON object is already the whole record.
        let field = field.filter(|_| !cell.text.starts_with('{'));
        // `table.whole` is the type of the whole key or value, for a cell that is not one of its fields.
        let json = field.unwrap_or(&table.whole).json(cell, notation, &mut column.notes)?;
        Ok(json.map(|json| match field {
            Some(field) => format!("{{{}:{json}}}", quoted(&field.name)).into_bytes(),
            None => json.into_owned().into_bytes(),
        }))
    }

    /// The field for a property that has no type in its JSON Schema, if the file or a flag tells text from other values.
    /// It takes the type from each cell, as `--infer-types` does. `None` leaves `field` in use.
    fn inferred(&self, field: &Field) -> Option<Field> {
        let has_types = self.flags.notation.quotes_text || self.flags.infer_types;
        // A required property cannot be left out, so its empty cell becomes null.
        let null = if field.absence == Absence::Invalid { Null::Allowed } else { Null::Omitted };
        // Only a field without a type has `Null::Marked`, for which an empty cell is empty text.
        (has_types && self.value.is_some() && field.null == Null::Marked).then(|| Field { null, ..Field::inferred() })
    }

    /// Fails for an export of fields such as `value.age`. It quotes its numbers, so only a schema restores its values.
    /// It only warns if the header may be from another program. `names` are the header's columns.
    fn check_paths(&self, names: &[&str], warn: &dyn Fn(&str)) -> Result<(), String> {
        if self.value.is_some() || self.flags.value_column.is_some() {
            return Ok(());
        }
        // A path is a column that would become a member with `value.` still in its name.
        let is_path = |name: &&str| name.starts_with("value.") && self.member_name(name, &|_| false) == Some(*name);
        let Some(path) = names.iter().copied().find(is_path) else { return Ok(()) };
        let remedy = "for the original names and numbers, add a schema, or export with --fields 'value.*' or \
                      'value.NAME as NAME'";

        // R also writes such names, as `value.x`, but beside others. `value.*` writes one if the short name is taken.
        let is_export_field = |name: &&str| {
            let root = name.split(['.', '[']).next().unwrap_or_default();
            USUAL_EXPORT.contains(&root) || ["topic", "header"].contains(&root)
        };
        let is_taken = path.strip_prefix("value.").is_some_and(|short| names.contains(&short));
        let path = excerpt(path);
        if names.iter().all(is_export_field) && !is_taken {
            return Err(format!(
                "the column '{path}' would become a member of that name; {remedy}. To keep the name, remove its quotes"
            ));
        }
        warn(&format!("the column '{path}' becomes a member of that name; {remedy}"));
        Ok(())
    }

    /// Decides what the column `name` contributes to the value. `is_index` is true for a first column that had no name,
    /// and `names` is the whole header. Fails if the schema has no field for the column.
    fn role(&self, name: &str, is_index: bool, names: &[&str]) -> Result<Role, String> {
        let flags = &self.flags;
        if let Some(value) = &flags.value_column {
            // With `--value-column`, all other columns are left out. Those that a flag uses, or that give a record's
            // position in an export, need no warning.
            let is_known = flags.named().any(|named| named == name) || ["topic", "partition", "offset"].contains(&name);
            return Ok(match () {
                () if value == name => Role::Value,
                () if is_known => Role::Skipped,
                () => Role::Dropped,
            });
        }
        let Some(member) = self.member_name(name, &|name| names.contains(&name)) else { return Ok(Role::Skipped) };
        let (member, field) = match &self.value {
            Some(table) => match table.declared(member) {
                // A field whose name differs only in case takes the column, unless it has a column of its own.
                None if let Some(field) =
                    table.in_other_case(member).filter(|field| !names.contains(&&*field.name)) =>
                {
                    (field.name.as_str(), Some(field.clone()))
                }
                field => (member, field.or(table.other.as_ref()).cloned()),
            },
            None if flags.infer_types => (member, Some(Field::inferred())),
            None => (member, Some(Field::untyped())),
        };

        match (field, is_index) {
            (Some(field), false) => Ok(Role::Member(quoted(member), field)),
            (Some(field), true) => Ok(Role::Index(quoted(member), field)),
            (None, true) => Ok(Role::Dropped),
            (None, false) => {
                let declared = self.value.iter().flat_map(Table::fields).map(|field| field.name.as_str());
                let unused = declared.filter(|field| !names.contains(field));
                // The message suggests the most similar field that has no column yet.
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
    /// `is_quoted` is true if every name in the header has quotes.
    pub(in crate::produce_consume) fn new(
        mut mapping: Mapping,
        header: &[&str],
        is_quoted: bool,
        warn: &dyn Fn(&str),
    ) -> Result<Columns, Vec<String>> {
        // `quotes_text` means that all text has quotes and nothing else does, which a quoted header suggests.
        // `learn_quoting` corrects this if the rows show otherwise.
        mapping.flags.notation.quotes_text = is_quoted;
        // A first column without a name gets one. Its role is `Index`.
        let index_name =
            INDEX_NAMES.into_iter().find(|name| header.len() > 1 && header[0].is_empty() && !header.contains(name));
        let has_index = index_name.is_some();
        let names: Vec<&str> =
            (0..).zip(header).map(|(at, name)| index_name.filter(|_| at == 0).unwrap_or(name)).collect();
        let flags = &mapping.flags;
        if names == USUAL_EXPORT && !flags.names_columns() {
            warn(
                "each row of this export becomes a JSON object. To restore its records instead, load it into an empty \
                 topic with --key-column key --timestamp-column timestamp --value-column value, and with --subject if \
                 they had a schema",
            );
        }

        let absent = flags.named().filter(|name| !names.contains(&name.as_str()));
        let mut errors: Vec<String> = absent
            .map(|name| format!("the header has no column '{name}', only {}", excerpt(names.join(", "))))
            .collect();
        // An export quotes its header, so only a quoted header can have an export's paths, such as `value.age`.
        if is_quoted {
            errors.extend(mapping.check_paths(&names, warn).err());
        }
        // The web console's CSV export has these two columns, which say how each key and value is encoded. They are
        // not applied here, so `--value-column` would send the encoded text.
        if flags.value_column.is_some() && ["key_encoding", "value_encoding"].iter().all(|name| names.contains(name)) {
            errors
                .push("the console's CSV has encodings of its own; export JSON lines, and use --json-lines".to_owned());
        }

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
                // Messages call a column without a name by its number.
                name: if name.is_empty() { (at + 1).to_string() } else { name.to_owned() },
                is_key: flags.key_column.as_deref() == Some(name),
                is_timestamp: flags.timestamp_column.as_deref() == Some(name),
                is_partition: flags.partition_column.as_deref() == Some(name),
                role: role.map_err(|error| errors.push(error)).unwrap_or(Role::Skipped),
                notes: Notes::default(),
            });
        }

        if mapping.value.as_ref().is_some_and(|table| !table.fields().is_empty()) {
            // The field that stands for undeclared members has an empty name.
            let is_extra = |column: &&Column| matches!(&column.role, Role::Member(_, field) if field.name.is_empty());
            for column in columns.iter().filter(is_extra) {
                warn(&format!("the schema does not declare the column '{}', but allows it", excerpt(&column.name)));
            }
        }

        // `absence` is what a consumer gets for a field that a record leaves out. With `--value-column`, one cell has
        // all fields, so none needs a column.
        let fields = mapping.value.iter().flat_map(Table::fields).filter(|_| flags.value_column.is_none());
        let is_given = |field: &Field| {
            columns.iter().any(
                |column| matches!(&column.role, Role::Member(_, own) | Role::Index(_, own) if own.name == field.name),
            )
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
        if !errors.is_empty() {
            return Err(errors);
        }

        let quoting = match is_quoted {
            true if names.iter().any(|name| name.starts_with("value.")) => Quoting::Text,
            true => Quoting::Header,
            false => Quoting::Unknown,
        };
        let columns = Columns { mapping, columns, quoting, has_quoted_header: is_quoted, warned_nulls: Vec::new() };
        columns.warn_of_unused_flags(warn);
        Ok(columns)
    }

    /// Warns of `--decimal-comma` and `--date-format` if no column has a type that they apply to.
    fn warn_of_unused_flags(&self, warn: &dyn Fn(&str)) {
        let mapping = &self.mapping;
        let members = self.columns.iter().filter_map(|column| match &column.role {
            Role::Member(_, field) | Role::Index(_, field) => Some(field),
            _ => None,
        });
        // A cell that is a whole key or value gets its type from the schema, and not from its column's role.
        let wholes =
            mapping.key.iter().chain(&mapping.value).flat_map(|table| table.fields().iter().chain([&table.whole]));
        let types: Vec<&Type> = members.chain(wholes).flat_map(|field| &field.types).collect();
        let notation = &mapping.flags.notation;
        if notation.decimal_comma
            && !types.iter().any(|kind| matches!(kind, Type::Integer(_) | Type::Number | Type::Float))
        {
            warn("--decimal-comma has no effect, because no column is a number; add a schema, or --infer-types");
        }
        let has_times = types.iter().any(|kind| matches!(kind, Type::Time(_) | Type::TimeText(_) | Type::TimeParts(_)));
        if !notation.date_format.is_empty() && !has_times && mapping.flags.timestamp_column.is_none() {
            warn("--date-format has no effect, because no schema and no --timestamp-column makes a column a time");
        }
    }

    pub(in crate::produce_consume) fn len(&self) -> usize {
        self.columns.len()
    }

    /// Whether an empty line is a row. An export writes one for null in its only column, if a schema makes that text.
    pub(in crate::produce_consume) fn takes_empty_line(&self) -> bool {
        let is_nullable_text = |field: &Field| field.text_type().is_some() && field.is_optional();
        self.mapping.flags.notation.quotes_text
            && self.mapping.value.is_some()
            && matches!(&self.columns[..], [Column { role: Role::Member(_, field), .. }] if is_nullable_text(field))
    }

    /// Infers from one more row what the file's quotes mean, and warns if they give cells a type that the user may not
    /// expect.
    fn learn_quoting(&mut self, cells: &[Cell<'_>], warn: &dyn Fn(&str)) {
        let Mapping { flags, value, .. } = &self.mapping;
        // Whether the row has a number in a member that `is_meant` selects.
        let has_number = |is_meant: &dyn Fn(&Field, &Cell<'_>) -> bool| {
            self.columns.iter().zip(cells).any(|(column, cell)| {
                matches!(&column.role, Role::Member(_, field) if is_meant(field, cell))
                    && is_number(&cell.text, &flags.notation)
            })
        };
        let is_undecided = matches!(self.quoting, Quoting::Unknown | Quoting::Header);
        if is_undecided
            && cells.iter().all(|cell| cell.is_quoted || cell.text.is_empty())
            && has_number(&|field, _| field.text_type().is_none())
        {
            // A number has quotes although its field takes no text, so the file quotes everything.
            self.quoting = Quoting::All;
            self.mapping.flags.notation.quotes_text = false;
        } else if is_undecided && value.is_none() && cells.iter().all(|cell| cell.is_quoted) {
            // Without a schema, nothing shows whether the quotes mean text, so the file stays undecided.
            let is_null = |cell: &Cell<'_>| flags.notation.null.as_deref() == Some(&*cell.text);
            if (flags.infer_types && has_number(&|_, _| true)) || cells.iter().any(is_null) {
                warn("cells in quotes stay text, also with --infer-types and --null; a schema gives them types");
            }
        } else if self.quoting == Quoting::Header
            && value.is_none()
            && !flags.infer_types
            && cells.iter().any(|cell| cell.is_quoted)
            && has_number(&|_, cell| !cell.is_quoted)
        {
            // The row quotes some cells, but not a number. Deciding here also limits the warning to one.
            self.quoting = Quoting::Text;
            warn("numbers are sent as text; --infer-types or a schema keeps them numbers");
        }
    }

    /// The record of a row. Its key and its value are JSON if they have a schema.
    pub(in crate::produce_consume) fn record(
        &mut self,
        cells: &[Cell<'_>],
        warn: &dyn Fn(&str),
    ) -> Result<Outgoing, String> {
        self.learn_quoting(cells, warn);
        let mapping = &self.mapping;
        let mut record = Outgoing::default();
        // The 16 bytes are an estimate for a member's name and punctuation.
        let mut object = String::with_capacity(cells.iter().map(|cell| cell.text.len() + 16).sum());
        let mut errors = Vec::new();

        for (column, cell) in self.columns.iter_mut().zip(cells) {
            let unquoted = (self.quoting == Quoting::All)
                .then(|| column.unquoted(mapping, cell, self.has_quoted_header))
                .flatten();
            if let Err(why) = column.read(mapping, unquoted.as_ref().unwrap_or(cell), &mut record, &mut object) {
                errors.push(format!("column {}: {why}", column.name));
            }
            for note in column.notes.take_new() {
                if self.warned_nulls.contains(&note.text) {
                    continue;
                }
                if note.is_about_null {
                    self.warned_nulls.push(note.text);
                }
                warn(&format!("column {}: {}", column.name, note.text));
            }
        }

        // `Column::read` has appended the members to `object`, which only lacks its closing brace.
        if mapping.flags.value_column.is_none() {
            let mut members = self
                .columns
                .iter()
                .zip(cells)
                .filter(|(column, _)| matches!(column.role, Role::Member(..)) && !column.is_key && !column.is_timestamp)
                .peekable();
            // Such a row may be meant as a tombstone.
            if record.key.is_some()
                && members.peek().is_some()
                && members.all(|(_, cell)| !cell.is_quoted && cell.text.is_empty())
            {
                warn("a row with a key and empty cells is sent as a value; only --value-column gives a tombstone");
            }
            object.push_str(if object.is_empty() { "{}" } else { "}" });
            record.value = Some(object.into_bytes());
        }

        if errors.is_empty() { Ok(record) } else { Err(errors.join(". Also ")) }
    }
}

impl Column {
    /// Removes the quotes of a cell in a file that quotes everything, so that the cell can be a number or null.
    /// `None` for a `""` that must keep its quotes, because it is empty text.
    fn unquoted<'c>(&mut self, mapping: &Mapping, cell: &'c Cell<'_>, has_quoted_header: bool) -> Option<Cell<'c>> {
        if cell.is_quoted && cell.text.is_empty() {
            let notation = &mapping.flags.notation;
            // PostgreSQL's FORCE_QUOTE leaves the header and null without quotes.
            // In that case `""` is empty text. So it is with `--null ''`, and if `--null` names the null marker of a
            // database (`marks_every_null`).
            if !has_quoted_header || notation.null.as_deref() == Some("") || notation.marks_every_null() {
                return None;
            }
            if matches!(&self.role, Role::Member(_, field) if field.text_type().is_some() && field.is_optional()) {
                let note = "the file quotes its numbers, so \"\" is sent as null; --null '' keeps it empty text";
                self.notes.add_about_null(note);
            }
        }
        Some(Cell { text: (*cell.text).into(), is_quoted: false })
    }

    /// Puts one cell into the record. A member of the value is appended to `object`, the JSON text so far.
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
        if self.is_timestamp {
            record.timestamp_ms = mapping.timestamp_ms(&cell.text, &mut self.notes)?;
        }

        if self.is_partition {
            record.partition = partition(cell.text.trim())?;
        }

        match &self.role {
            Role::Index(..) | Role::Dropped | Role::Unnamed if is_blank => {}
            Role::Member(name, field) | Role::Index(name, field) => {
                if let Role::Index(..) = self.role {
                    self.notes
                        .add("the first column has no name in the file; --skip-column with this name leaves it out");
                }
                let inferred = mapping.inferred(field);
                if let Some(json) =
                    inferred.as_ref().unwrap_or(field).json(cell, &mapping.flags.notation, &mut self.notes)?
                {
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
