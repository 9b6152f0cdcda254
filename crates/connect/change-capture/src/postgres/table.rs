//! The schemas of one table, and the conversion of its rows to keys and values.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{Data, Error, Field, Header, Result, Schema, Struct, Text, Type, Value};
use connector_support::inexact;

use super::catalog::{Column, Definition};
use super::config::Settings;
use super::pgoutput::Cell;
use super::publication::PARTIAL_KEY;
use super::types::{self, Codec, SqlType};
use crate::debezium::column_ids::ColumnIds;
use crate::debezium::envelopes::{Envelopes, field_name, has_optional_defaults, row_schema, schema_name, text_header};
use crate::debezium::keys::has_short_name;
use crate::debezium::selection::{Mask, report_incomplete_key};
use crate::debezium::topics::topic;
use crate::incremental::{check_outbox, repairs_itself};

const UNFIT: &str = "does not fit its schema, as with NaN in a decimal or an array of several dimensions; change the \
    type's handling mode, or exclude the column";
const UNAVAILABLE: &str = "is an unchanged TOAST value, and its type has no placeholder; set REPLICA IDENTITY FULL on \
    the table, or exclude the column";
const MISSING: &str = "is null although its column is required; correct the row or the snapshot's query";
const NULL_KEY: &str = "a row has a null in its key, so it can share that key with other rows, and copies would keep \
    only one; give the table a primary key, or name columns that identify a row in `message.key.columns`";
pub(super) const NO_OLD_KEY: &str = "the replica identity lacks a column of the key, so deletes have no key and key updates delete \
    nothing; set REPLICA IDENTITY FULL, or name the identity's columns in `message.key.columns`";
const VARBIT_KEY: &str = "the rows lack a `varbit(n)` column of the key, so sinks other than the SQL sink take it for \
    `bit(n)` and pad it with zeros; include the column, or create it as `varbit` in the copy";
/// A JSON array of the key's `varbit(n)` fields.
const VARBIT_HEADER: &str = "__vltava.varbit.keys";

/// How a column becomes a field.
struct Conversion {
    /// The position of the column in a row.
    index: usize,
    field: Field,
    codec: Codec,
    mask: Option<Mask>,
    /// The declared length of a string.
    length: usize,
    /// What a null becomes. A required column, which can be null in an old row, gets its default or its type's zero.
    absent: Value,
    /// Like `absent`, in the row before a change.
    absent_before: Value,
    /// The value of an unchanged TOAST value, if the schema can hold one.
    placeholder: Option<Value>,
    has_warned: AtomicBool,
    /// Whether the codec can change a value, and has not yet been reported for that.
    checks_loss: AtomicBool,
    is_required: bool,
}

/// The fields of a key or a row.
struct Fields {
    schema: Schema,
    conversions: Vec<Conversion>,
}

/// A captured table. It is built once for each definition.
pub(super) struct Table {
    pub definition: Definition,
    /// `SCHEMA.TABLE`.
    pub id: Text,
    pub schema_name: Text,
    pub name: Text,
    pub topic: Text,
    pub envelope: Schema,
    /// The headers of its events, if a column was renamed or has taken the name of another.
    pub column_headers: [Option<Header>; 2],
    /// The header of its events, if the key has a `varbit(n)` column.
    pub varbit_header: Option<Header>,
    /// Whether old rows contain all columns of the key.
    pub has_old_key: bool,
    /// Whether a new row with a null in its key fails the task.
    rejects_null_key: bool,
    key: Option<Fields>,
    row: Fields,
    /// Whether a value that does not fit its schema fails the task.
    is_strict: bool,
    settings: Arc<Settings>,
}

impl Table {
    /// Builds the schemas of the key, the row and the envelope, which is Debezium's change event around the rows.
    /// `definition` is the table as the database describes it. `ids` has the renames of its columns, if there were any.
    /// `schemas` supplies the envelope's fields that all tables share.
    pub(super) fn new(
        definition: Definition,
        ids: Option<&ColumnIds>,
        settings: &Arc<Settings>,
        schemas: &Envelopes,
    ) -> Result<Table> {
        let config = &settings.config;
        let selection = &settings.selection;
        let id = format!("{}.{}", definition.schema, definition.name);
        let topic = topic(&definition.schema, &definition.name, config);
        let schema_name = |suffix: &str| schema_name(config, &topic, suffix);
        let names: Vec<String> = definition.columns.iter().map(|column| format!("{id}.{}", column.name)).collect();
        let convert =
            |index: usize, mask| Conversion::new(index, &names[index], &definition.columns[index], mask, settings);

        let mut row: Vec<Conversion> = Vec::new();
        // The lists are `column.include.list` and `column.exclude.list`, and a mask replaces, hashes or truncates a
        // column's values. A column's rule is the `SCHEMA.TABLE.COLUMN` with which these are matched. That can be an
        // earlier name, or the name in a table of which this one is a partition.
        let rule = |column: &Column| {
            let Definition { schema, name, ancestors, .. } = &definition;
            selection.rule_name(schema, name, ancestors, &column.name, ids, config.warnings())
        };
        let rules = definition.columns.iter().map(rule).collect::<Result<Vec<_>>>()?;
        selection.check_copy(&definition.schema, &definition.name, &names, &rules, config)?;
        // The row has the columns that the lists allow and whose types have a mapping. Masks apply only to strings, so
        // `admits` may leave out a masked column of another type.
        for (index, rule) in rules.iter().enumerate() {
            if selection.columns.allows(rule)?
                && let Some(conversion) = convert(index, selection.mask(rule)?)
                && selection.admits(&names[index], rule, &conversion.field.schema, config.warnings())?
            {
                row.push(conversion);
            }
        }

        // A schema parameter tells sinks that a field is `varbit(n)`, so that they do not pad it like `bit(n)`. Keys do
        // not get it, because their bytes decide the partition and what compaction removes. For a key's field, sinks
        // find it in the row's field of the same name, or read `VARBIT_HEADER`.
        for Conversion { field, .. } in row.iter_mut().filter(|conversion| conversion.looks_like_fixed_bits()) {
            field.schema = field.schema.clone().with_parameter("__debezium.source.column.type", "VARBIT");
        }
        let is_optional = true;
        let row = Fields::new(schema_name("Value"), is_optional, row)?;
        check_outbox(config, &id, &row.schema)?;

        let configured = configured_key(&id, &definition, &names, settings)?;
        let key_columns = if configured.is_empty() { &definition.key } else { &configured };
        // Keys are never masked.
        let key: Vec<Conversion> = key_columns.iter().filter_map(|index| convert(*index, None)).collect();
        if key.len() < key_columns.len() {
            let message =
                format!("the key of {id} has a column of an unknown type; set `include.unknown.datatypes=true`");
            return Err(Error::fatal(message));
        }
        // The table's own key can expose an excluded or masked column.
        for Conversion { index, field, .. } in key.iter().filter(|_| configured.is_empty()) {
            selection.check_key(&names[*index], &rules[*index], &field.schema, config)?;
        }

        let is_in_row = |index: usize| row.conversions.iter().any(|conversion| conversion.index == index);
        if key.iter().any(|conversion| conversion.looks_like_fixed_bits() && !is_in_row(conversion.index)) {
            settings.warn(&id, "varbit", VARBIT_KEY);
        }
        let varbits = Vec::from_iter(
            key.iter()
                .filter(|conversion| conversion.looks_like_fixed_bits())
                .map(|conversion| &*conversion.field.name),
        );
        let varbit_header =
            (!varbits.is_empty()).then(|| text_header(VARBIT_HEADER, serde_json::json!(varbits).to_string()));

        // The old row of an update or delete has only the columns of the table's replica identity.
        let has_old_key = key_columns.iter().all(|index| definition.columns[*index].is_identity);
        // A task that stops instead does so only at an update or a delete.
        if !has_old_key && !inexact::stops(config) {
            settings.warn(&id, "identity", NO_OLD_KEY);
        }

        // `set_ids` fills in the column headers. Unlike a row's schema, that of a key is not optional.
        Ok(Table {
            column_headers: [None, None],
            varbit_header,
            envelope: schemas.envelope(&row.schema).named(schema_name("Envelope")),
            has_old_key,
            rejects_null_key: definition.has_nullable_key && configured.is_empty() && inexact::stops(config),
            settings: settings.clone(),
            key: (!key.is_empty()).then(|| Fields::new(schema_name("Key"), false, key)).transpose()?,
            row,
            is_strict: config.text("event.converting.failure.handling.mode") == "fail",
            id: id.into(),
            schema_name: definition.schema.as_str().into(),
            name: definition.name.as_str().into(),
            topic: topic.into(),
            definition,
        })
    }

    /// Sets the headers with which consumers follow renamed columns.
    pub(super) fn set_ids(&mut self, ids: &ColumnIds) {
        self.column_headers = ids.headers(&self.row.schema, &self.settings.config);
    }

    pub(super) fn row_schema(&self) -> &Schema {
        &self.row.schema
    }

    /// Whether a key or value contains the column at `index`.
    pub(super) fn uses(&self, index: usize) -> bool {
        self.key
            .iter()
            .chain([&self.row])
            .flat_map(|fields| &fields.conversions)
            .any(|conversion| conversion.index == index)
    }

    /// Whether its records have keys.
    pub(super) fn is_keyed(&self) -> bool {
        self.key.is_some()
    }

    pub(super) fn key_columns(&self) -> Vec<&str> {
        let conversions = self.key.iter().flat_map(|key| &key.conversions);
        conversions.map(|conversion| &*self.definition.columns[conversion.index].name).collect()
    }

    /// The record's key, which is null for a table without one.
    pub(super) fn key(&self, cells: &[Cell]) -> Result<Data> {
        let Some(key) = &self.key else { return Ok(Data::NULL) };
        if key.conversions.iter().any(|conversion| cells.get(conversion.index) == Some(&Cell::Unchanged)) {
            let problem = "has an unchanged TOAST value; remove that column from `message.key.columns`";
            return Err(Error::fatal(format!("a key of {} {problem}", self.id)));
        }
        // A key is always strict, because a replaced value could make two rows share it.
        let is_strict = true;
        let is_old = false;
        Ok(Data::new(key.schema.clone(), self.convert(key, cells, is_strict, is_old)?))
    }

    pub(super) fn row(&self, cells: &[Cell]) -> Result<Value> {
        if self.rejects_null_key && self.definition.key.iter().any(|index| cells.get(*index) == Some(&Cell::Null)) {
            return Err(inexact::failure(&self.id, NULL_KEY));
        }
        let is_old = false;
        self.convert(&self.row, cells, self.is_strict, is_old)
    }

    /// The row before an update or delete, which has nulls outside the replica identity.
    pub(super) fn old_row(&self, cells: &[Cell]) -> Result<Value> {
        let is_old = true;
        self.convert(&self.row, cells, self.is_strict, is_old)
    }

    /// Whether an old row has the whole key. A partition's identity can be smaller than that of its published root.
    pub(super) fn has_key(&self, old: &[Cell]) -> bool {
        let is_missing =
            |conversion: &Conversion| conversion.is_required && old.get(conversion.index) == Some(&Cell::Null);
        if self.has_old_key && self.key.iter().flat_map(|key| &key.conversions).any(is_missing) {
            self.warn("identity", NO_OLD_KEY);
            return false;
        }
        self.has_old_key
    }

    /// Warns once for each `kind` of problem of this table.
    pub(super) fn warn(&self, kind: &str, message: &str) {
        self.settings.warn(&self.id, kind, message);
    }

    /// Stores a warning that the copies of this table in sinks differ from it, until a snapshot repairs them.
    pub(super) fn copy_differs(&self, kind: &str, message: &str) {
        self.settings.copy_differs(&self.id, kind, Some(&self.id), message);
    }

    /// Stores that a value was not copied exactly. The stored difference outlasts the task, as the value does.
    #[cold]
    fn report_value(&self, conversion: &Conversion, kind: &str, message: impl Display) {
        self.settings.copy_differs(&format!("{}.{}", self.id, conversion.field.name), kind, Some(&self.id), message);
    }

    #[cold]
    fn warn_of(&self, conversion: &Conversion, kind: &str, message: impl Display) {
        self.settings.warn(&format!("{}.{}", self.id, conversion.field.name), kind, message);
    }

    /// Whether an update has changed the key.
    pub(super) fn changes_key(&self, old: &[Cell], new: &[Cell]) -> Result<bool> {
        let differs = |conversion: &Conversion| old.get(conversion.index) != new.get(conversion.index);
        // Different text can be the same value, such as 1.0 and 1.00.
        let text_differs = self.key.as_ref().is_some_and(|key| key.conversions.iter().any(differs));
        Ok(text_differs && self.has_key(old) && self.key(old)? != self.key(new)?)
    }

    /// Converts and masks the cells of `fields`. With `is_strict`, a value that does not fit is an error, and otherwise
    /// it is replaced. `is_old` is for the row before a change, in which a required column can be null.
    fn convert(&self, fields: &Fields, cells: &[Cell], is_strict: bool, is_old: bool) -> Result<Value> {
        let mut values = Vec::with_capacity(fields.conversions.len());
        for conversion in &fields.conversions {
            let schema = &conversion.field.schema;
            let value = match cells.get(conversion.index) {
                Some(Cell::Text(text)) => match conversion.codec.decode(text, schema) {
                    Some(value) => {
                        self.check(conversion, text, &value, is_old)?;
                        value
                    }
                    None => self.report(conversion, UNFIT, is_strict).map(|()| Value::Null)?,
                },
                Some(Cell::Null) if conversion.is_required && !is_old => {
                    self.report(conversion, MISSING, is_strict).map(|()| conversion.absent.clone())?
                }
                Some(Cell::Null) if is_old => conversion.absent_before.clone(),
                Some(Cell::Null) => conversion.absent.clone(),
                Some(Cell::Unchanged) => match &conversion.placeholder {
                    // This mask hides every value in the same way, so it applies to the placeholder too.
                    Some(placeholder) if matches!(conversion.mask, Some(Mask::Replace(_))) => placeholder.clone(),
                    // A sink must still recognize the placeholder, so it is not truncated or hashed.
                    Some(placeholder) => {
                        values.push(placeholder.clone());
                        continue;
                    }
                    None => self.report(conversion, UNAVAILABLE, is_strict).map(|()| conversion.absent.clone())?,
                },
                // After a `failed` error the worker restarts the task. After a `fatal` one, only a user does.
                None => return Err(Error::failed(format!("a row of {} has fewer columns than the table", self.id))),
            };
            values.push(match &conversion.mask {
                Some(mask) => mask.apply(value, schema, conversion.length),
                None => value,
            });
        }
        Ok(Struct::new(fields.schema.clone(), values).into())
    }

    /// Fails or warns if a reader cannot restore `text` from its converted value. Each column warns only of its first
    /// loss.
    fn check(&self, conversion: &Conversion, text: &str, value: &Value, is_old: bool) -> Result<()> {
        if conversion.checks_loss.load(Ordering::Relaxed)
            && let Some(loss) = conversion.codec.loss(text)
        {
            if inexact::stops(&self.settings.config) && !conversion.codec.is_loss_requested(text) {
                // No copy keeps an old row, and the update that corrects such a value must pass.
                if is_old {
                    return Ok(());
                }
                let subject = format_args!("{}.{}", self.id, conversion.field.name);
                return Err(inexact::failure(
                    subject,
                    format_args!("a value would lose {loss}, or exclude the column"),
                ));
            }
            conversion.checks_loss.store(false, Ordering::Relaxed);
            self.report_value(conversion, "changed", format_args!("a value has lost {loss}"));
        }
        // A copy is still equal to its source, so this raises no condition.
        if conversion.checks_loss.load(Ordering::Relaxed)
            && matches!(&conversion.codec, Codec::Numeric(numeric) if numeric.drops_zeros(text))
        {
            conversion.checks_loss.store(false, Ordering::Relaxed);
            let message = "a value has lost its trailing zeros; declare a scale, or set `decimal.handling.mode=string`";
            self.warn_of(conversion, "zeros", message);
        }
        if conversion.placeholder.as_ref() == Some(value) {
            let message = "a value equals `unavailable.value.placeholder`, so sinks ignore it; choose another one";
            self.warn_of(conversion, "placeholder", message);
        }
        Ok(())
    }

    /// Fails, or warns once for each column, because a value cannot be written as it is.
    #[cold]
    fn report(&self, conversion: &Conversion, problem: &str, is_strict: bool) -> Result<()> {
        let message = format!("a value of {}.{} {problem}", self.id, conversion.field.name);
        if is_strict {
            let way_on = "Outside a key, `event.converting.failure.handling.mode=warn` writes null in its place";
            return Err(Error::fatal(format!("{message}. {way_on}")));
        }
        if !conversion.has_warned.swap(true, Ordering::Relaxed) {
            let outcome = "Such values become null, or the default of a required column, unless \
                `event.converting.failure.handling.mode` is `fail`";
            self.report_value(conversion, "replaced", format_args!("{message}. {outcome}"));
        }
        Ok(())
    }
}

/// The positions of the columns in `message.key.columns`. Without any, it checks the table's own key.
fn configured_key(id: &str, definition: &Definition, names: &[String], settings: &Settings) -> Result<Vec<usize>> {
    let (configured, is_complete) = settings.selection.key_columns(id, names)?;
    // A partial key has a generated column that the stream lacks, so only a complete configured key can replace it.
    if definition.has_partial_key && (configured.is_empty() || !is_complete) {
        return Err(Error::fatal(format!("{id}: {PARTIAL_KEY}. Then reset the offsets for a new snapshot")));
    }
    // A read repairs what a deferrable key does to copies, and a task that stops does so at a null.
    let flaw = (definition.has_deferrable_key && !repairs_itself(&settings.config))
        .then_some("is deferrable")
        .or((definition.has_nullable_key && !inexact::stops(&settings.config)).then_some("allows nulls"));
    if !is_complete {
        report_incomplete_key(id, &configured, &definition.key, &settings.config)?;
    } else if let Some(flaw) = flaw.filter(|_| configured.is_empty()) {
        let outcome = "so two rows can share it, and a copy then loses one; set `message.key.columns`";
        settings.warn(id, "key", format_args!("the key {flaw}, {outcome}"));
    }
    Ok(configured)
}

impl Fields {
    fn new(name: String, is_optional: bool, conversions: Vec<Conversion>) -> Result<Fields> {
        let schema = row_schema(name, conversions.iter().map(|conversion| conversion.field.clone()))?;
        Ok(Fields { schema: schema.with_optional(is_optional), conversions })
    }
}

impl Conversion {
    /// Returns `None` for a column whose type has no mapping.
    fn new(index: usize, id: &str, column: &Column, mask: Option<Mask>, settings: &Settings) -> Option<Conversion> {
        let Some((codec, mut schema)) = types::map(&column.sql, column.modifier, &settings.modes) else {
            settings.warn(
                id,
                "left out",
                "records lack this column of an unknown type; set `include.unknown.datatypes`",
            );
            return None;
        };
        let has_length = schema.kind == Type::String
            && matches!(&column.sql, SqlType::Named(name) if name == "varchar" || name == "bpchar");
        // The modifier of these types is the declared length plus 4, or -1. Without a length, the column counts as
        // unlimited.
        let length = usize::try_from(column.modifier - 4).ok().filter(|_| has_length).unwrap_or(usize::MAX);
        if let Some(mask) = &mask {
            // This adds the schema parameter that marks the column as masked or truncated.
            schema = mask.describe(schema, length);
        }

        // Converters replace a null by its field's default. So a nullable column has one only under Debezium's class
        // names.
        let default =
            column.default.as_ref().filter(|_| !column.is_optional || has_optional_defaults(&settings.config));
        let default = default.and_then(|text| codec.default_value(&column.sql, text, &schema));
        let schema = schema.with(|parts| {
            parts.optional |= column.is_optional;
            parts.default = default.clone();
        });

        let absent = if column.is_optional { Value::Null } else { default.unwrap_or_else(|| codec.zero(&schema)) };
        // An old row has only the replica identity, so its other nulls mean nothing. Protobuf could hold no null list.
        let is_unsent_list = !column.is_identity && matches!(schema.kind, Type::Array(_) | Type::Map(..));
        let absent_before =
            if is_unsent_list && has_short_name(&settings.config) { codec.zero(&schema) } else { absent.clone() };
        let placeholder = codec.placeholder(&schema, &settings.modes);
        let field = Field::new(field_name(&settings.config, &column.name), schema);
        Some(Conversion {
            checks_loss: AtomicBool::new(codec.may_lose()),
            is_required: !column.is_optional,
            index,
            field,
            codec,
            mask,
            length,
            absent,
            absent_before,
            placeholder,
            has_warned: AtomicBool::new(false),
        })
    }

    /// Debezium gives `varbit(n)` the schema of `bit(n)`. That of `varbit` has the largest length.
    fn looks_like_fixed_bits(&self) -> bool {
        matches!(self.codec, Codec::Bits { is_varying: true })
            && self.field.schema.parameter("length") != Some("2147483647")
    }
}
