//! Appends a record to the buffered rows, and repeats the attempt after each change of the schema that it needs.

use std::sync::Arc;

use iceberg::Kind;
use vltava_client::ConsumerRecord;

use super::binding::{Binder, Binding, Terms};
use super::evolve::{MAX_COLUMNS, SchemaChange};
use super::json::{self, NO_COLUMN, OTHER_TYPE};
use super::json_type::JsonType;
use super::renames::PresentNames;
use super::row::{Misfit, Row};
use super::{ENTRY_BYTES, Full, Problem, Rows, names, sources};
use crate::values::{MAX_CACHED_SHAPES, Shape, Value};

/// Lists can need one round to add a column, and another to widen it. Each column that fails to hold a value needs one.
const MAX_SCHEMA_ROUNDS: usize = 6;
/// A rename comes first, and a union adds its first column before the others.
const MAX_BINDING_ROUNDS: usize = 3;

const NOT_FINITE: &str = "NaN and Infinity are no JSON numbers, so they are null";

/// The result of writing a value.
enum Outcome {
    /// It is in the data columns, apart from the field that this error names. The flag says that the row needs the raw
    /// value even without an error.
    Columns(Option<(Problem, String)>, bool),
    /// Its row has no data columns, with the error if that is one.
    NoColumns(Option<String>),
}

impl Rows {
    /// Appends a record's row. Returns false if the row has an error. Fails with `Full` if new columns would make the
    /// buffered rows too large, so that these must be flushed first.
    pub(crate) fn append(&mut self, record: &ConsumerRecord, value: &Value<'_>) -> Result<bool, Full> {
        self.append_with(record, value, None)
    }

    /// Like [`Rows::append`], with an error that does not concern the value.
    pub(crate) fn append_with(
        &mut self,
        record: &ConsumerRecord,
        value: &Value<'_>,
        other: Option<&str>,
    ) -> Result<bool, Full> {
        let is_change = self.has_valid_types && matches!(value, Value::Json(..) | Value::Typed(..));
        // A change event can show that its source has renamed columns. An older event's names are translated.
        let present_names = if is_change { self.follow_columns(record, value) } else { Vec::new() };

        // The format `bytes`, and a value that is neither framed nor a JSON object, get no data columns.
        let mut keeps_raw = matches!(value, Value::Bytes | Value::Unrecognized);
        let error = match self.append_value(value, present_names)? {
            Outcome::Columns(misfit, is_partial) => {
                keeps_raw |= is_partial;
                misfit
            }
            Outcome::NoColumns(cause) => {
                // Each data column gets a null at the top level.
                self.batch.discard_incomplete_row();
                let kafka = &self.schema.root().children[self.kafka].columns;
                let columns = self.batch.columns.iter_mut().enumerate().filter(|(index, _)| !kafka.contains(index));
                for (_, column) in columns {
                    column.push_levels(0, 0);
                }
                self.bytes += ENTRY_BYTES * self.batch.columns.len();
                cause.map(|cause| (Problem::Record, cause))
            }
        };

        self.errors.count_row();
        let error = other.map(|cause| (Problem::Record, cause.to_owned())).or(error).map(|(problem, cause)| {
            self.errors.note(problem, &cause);
            cause
        });
        let is_exact = self.append_kafka(record, error, keeps_raw);
        self.partitions.insert(self.partitioner.hash_of_last(&self.batch));
        Ok(is_exact)
    }

    /// Writes a value to the data columns. If it needs changes of the schema, it discards the row, applies them and
    /// writes it again, for up to `MAX_SCHEMA_ROUNDS` rounds. `present_names` has the old and the new name of each
    /// field that its source has renamed since the record was written. It fails with `Full` as `append` does.
    fn append_value(&mut self, value: &Value<'_>, present_names: PresentNames) -> Result<Outcome, Full> {
        self.last_binding = None;
        let shape = match value {
            Value::Tombstone | Value::Bytes => return Ok(Outcome::NoColumns(None)),
            // A topic of plain text is no error, but one such record among objects is.
            Value::Unrecognized => {
                let error = self.data_fields().next().map(|_| "the value is no JSON object".to_owned());
                return Ok(Outcome::NoColumns(error));
            }
            Value::Invalid(cause) => return Ok(Outcome::NoColumns(Some(cause.clone()))),
            // JSON has a shape only if it has a JSON Schema. `Typed` is a decoded value, which always has one.
            Value::Json(_, shape) => shape.as_ref(),
            Value::Typed(_, shape) => Some(shape),
        };

        let is_json = matches!(value, Value::Json(..));
        // `Terms` is what a binding depends on besides the shape and the table's schema. `is_json` says that the shape
        // only declares columns, because the row is written from the JSON text.
        let mut terms = Terms {
            is_replayed: self.is_replayed,
            is_in_read: self.is_in_read,
            is_json,
            present_names,
            excluded: Vec::new(),
        };

        let mut rounds_left = MAX_SCHEMA_ROUNDS;
        loop {
            let binding = shape.map(|shape| self.binding(shape, &terms)).transpose()?;
            let root = self.schema.root();
            self.seen.clear();
            let mut row = Row {
                present_names: &terms.present_names,
                is_replayed: self.is_replayed,
                needs_exact_types: self.is_in_read || !self.empty_columns.is_empty(),
                has_schema: shape.is_some(),
                union_ids: binding.as_ref().map_or(&[], |binding| &binding.union_ids[..]),
                ..Row::new(&mut self.batch.columns, &mut self.seen, &self.layout, root.children[self.kafka].id)
            };

            let written = match (value, &binding) {
                (Value::Typed(datum, shape), Some(binding)) => row.typed_root(root, shape, binding, datum),
                (Value::Json(text, _), _) => row.json_root(root, text),
                // The other kinds of value have returned above.
                _ => Ok(()),
            };
            if let Err(error) = written {
                return self.append_without_nan(value, terms.present_names, error.to_string());
            }

            let Row { entries, misfit, found, keeps_raw, mut changes, further, excluded, .. } = row;
            for (id, new) in further {
                if self.deserves_column(id, &new, shape.map(|shape| &**shape)) {
                    changes.push(SchemaChange::Split(id, new));
                }
            }

            if (changes.is_empty() && excluded.is_empty()) || rounds_left == 0 {
                self.bytes += ENTRY_BYTES * (entries + self.batch.columns.len());
                // The binding tells later which columns this row's schema fills. It does not tell that for JSON text.
                self.last_binding = binding.filter(|_| !is_json);
                let misfit = misfit.map(|misfit| self.describe_misfit(misfit, found, is_json));
                return Ok(Outcome::Columns(misfit, keeps_raw));
            }

            self.batch.discard_incomplete_row();
            // `evolve` applies the changes that the table allows, and returns whether there was one. If nothing has
            // changed, the next round is the last: it writes the row with its error.
            rounds_left = if self.evolve(changes)? || !excluded.is_empty() { rounds_left - 1 } else { 0 };
            // The next binding avoids the leaves that could not hold a value.
            terms.excluded.extend(excluded);
        }
    }

    /// Python and others write `NaN` and `Infinity` into JSON. The other values of such a record keep their columns.
    /// `error` is why the first attempt has failed. It stays the row's error if replacing these words does not help.
    #[cold]
    fn append_without_nan(&mut self, value: &Value<'_>, names: PresentNames, error: String) -> Result<Outcome, Full> {
        let Value::Json(text, shape) = value else { return Ok(Outcome::NoColumns(Some(error))) };
        let Some(text) = json::without_nan(text) else { return Ok(Outcome::NoColumns(Some(error))) };

        self.batch.discard_incomplete_row();
        Ok(match self.append_value(&Value::Json(&text, shape.clone()), names)? {
            Outcome::Columns(misfit, _) => {
                Outcome::Columns(misfit.or_else(|| Some((Problem::Record, NOT_FINITE.to_owned()))), true)
            }
            Outcome::NoColumns(_) => Outcome::NoColumns(Some(error)),
        })
    }

    /// The text of a row's error, and the problem under which repeated errors are counted. The problem decides which
    /// declaration is suggested.
    #[cold]
    fn describe_misfit(
        &self,
        (id, member, cause): Misfit,
        found: Option<(JsonType, Option<Kind>)>,
        is_json: bool,
    ) -> (Problem, String) {
        let root = self.schema.root();
        let path = sources::path_to(root, id);
        let member = member.as_deref().map(|name| &name[..name.floor_char_boundary(names::MAX_NAME_BYTES)]);
        let names: Vec<&str> = path.iter().map(|field| field.name.as_str()).chain(member).collect();
        let mut text = match path.last().filter(|_| member.is_none()) {
            Some(field) => format!("{} ({}): {cause}", names.join("."), field.kind.name()),
            None if names.is_empty() => format!("the value: {cause}"),
            None => format!("{}: {cause}", names.join(".")),
        };
        text.extend(found.map(|(found, _)| format!("; it is {}", found.description())));

        let is_full = root.columns.len() >= MAX_COLUMNS;
        // `Column` has the path of a JSON field that a string column could hold. For a nested member without a column,
        // that is its top-level field.
        let problem = match (cause, member) {
            (NO_COLUMN, _) if is_full => Problem::full(root),
            (NO_COLUMN, Some(name)) if is_json && path.is_empty() => Problem::Column(vec![name.to_owned()]),
            (NO_COLUMN, _) if is_json => Problem::in_column(&path[..1], None),
            (OTHER_TYPE, _) if is_json => Problem::in_column(&path, found.and_then(|(_, number)| number)),
            _ => Problem::Record,
        };
        (problem, text)
    }

    /// The columns of a shape. The first call adds those that are missing.
    pub(super) fn binding(&mut self, shape: &Arc<Shape>, terms: &Terms) -> Result<Arc<Binding>, Full> {
        if let Some((.., binding)) =
            self.bindings.iter().find(|cached| Arc::ptr_eq(&cached.0, shape) && cached.1 == *terms)
        {
            return Ok(binding.clone());
        }

        let mut rounds_left = MAX_BINDING_ROUNDS;
        let binding = loop {
            let mut binder = Binder {
                layout: &self.layout,
                terms,
                empty_columns: &self.empty_columns,
                changes: Vec::new(),
                union_ids: Vec::new(),
            };
            let binding = binder.bind_root(self.schema.root(), shape);
            let Binder { changes, union_ids, .. } = binder;
            if rounds_left == 0 || !self.evolve(changes)? {
                break Arc::new(Binding { union_ids, ..binding });
            }
            rounds_left -= 1;
        };
        // The cache has the newest binding first, and drops the oldest.
        self.bindings.truncate(MAX_CACHED_SHAPES - 1);
        self.bindings.push_front((shape.clone(), terms.clone(), binding.clone()));
        Ok(binding)
    }
}
