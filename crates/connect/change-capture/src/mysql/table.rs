//! The schemas of one table, and the conversion of its rows to keys and values.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use connect_api::{Data, Error, Field, Header, Result, Schema, Struct, Text, Value};

use super::catalog::{Column, Definition};
use super::config::Settings;
use super::rows::Cell;
use super::source_type::SourceType;
use super::types::Codec;
use crate::debezium::column_ids::ColumnIds;
use crate::debezium::envelopes::{Envelopes, field_name, row_schema, schema_name};
use crate::debezium::selection::{Mask, report_incomplete_key};
use crate::debezium::topics::topic;
use crate::incremental::check_outbox;

const UNFIT: &str = "does not fit its schema, as with a zero date, or text that is invalid in its character set; \
    correct the row, change the type's handling mode, or exclude the column";

/// How a column becomes a field.
struct Conversion {
    /// The position of the column in a row.
    index: usize,
    /// Converts the column's cells to values, and has the schema of those values.
    codec: Codec,
    mask: Option<Mask>,
    /// A bit for each kind of warning that it has had.
    warned: AtomicU8,
}

/// The fields of a key or a row.
struct Fields {
    schema: Schema,
    conversions: Vec<Conversion>,
    is_key: bool,
}

/// A captured table. It is built once for each definition.
pub(super) struct Table {
    pub definition: Definition,
    /// `DATABASE.TABLE`.
    pub id: Text,
    pub database: Text,
    pub name: Text,
    pub topic: Text,
    /// The schema of its change events, which have the row before and after the change.
    pub envelope: Schema,
    /// The event headers with the columns' ids and former names, if a column was renamed or has taken another's name.
    pub column_headers: [Option<Header>; 2],
    key: Fields,
    row: Fields,
    /// Whether a value that does not fit its schema fails the task.
    is_strict: bool,
    settings: Arc<Settings>,
}

impl Table {
    /// Builds the schemas of the key and the row from the table's columns and key in `definition`. `ids` has the
    /// renames of the columns, and is `None` if there were none. `envelopes` supplies the schema of a change event
    /// around the row.
    pub(super) fn new(
        definition: Definition,
        ids: Option<&ColumnIds>,
        settings: &Arc<Settings>,
        envelopes: &Envelopes,
    ) -> Result<Table> {
        let config = &settings.config;
        let selection = &settings.selection;
        let columns = &definition.columns;
        let id = definition.name.to_string();
        let topic = topic(&definition.name.database, &definition.name.table, config);
        let names: Vec<String> = columns.iter().map(|column| format!("{id}.{}", column.name)).collect();
        // A column's rule is the name by which the include and exclude lists and the masks select it. After a rename,
        // that can be an earlier name. The argument `&[]` stands for the parents of a partition, which only PostgreSQL
        // has.
        let rule = |column: &Column| {
            selection.rule_name(
                &definition.name.database,
                &definition.name.table,
                &[],
                &column.name,
                ids,
                config.warnings(),
            )
        };
        let rules = columns.iter().map(rule).collect::<Result<Vec<_>>>()?;
        selection.check_copy(&definition.name.database, &definition.name.table, &names, &rules, config)?;

        // Builds the fields of the key or the row from the columns at `indexes`. Keys are never masked.
        let fields = |indexes: &[usize], is_key: bool| -> Result<Fields> {
            let mut conversions = Vec::new();
            for &index in indexes {
                let column = &columns[index];
                let name = &names[index];
                // `is_boolean` is true if a configured converter turns this TINYINT column into a boolean.
                let mut codec = Codec::new(column, settings.is_boolean(name, column)?, config);
                let mask = selection.mask(&rules[index])?.filter(|_| !is_key);
                if let Some(mask) = &mask {
                    // Masks apply only to strings, so a masked column of another type may be left out.
                    if !selection.admits(name, &rules[index], &codec.schema, config.warnings())? {
                        continue;
                    }
                    // This notes the mask in the schema's parameters. A column without a declared length counts as
                    // unlimited.
                    codec.schema = mask.describe(codec.schema, column.length.unwrap_or(usize::MAX));
                }
                // The source type is the column's type in MySQL. It is added to the schema's parameters if
                // `column.propagate.source.type` selects the column, or `datatype.propagate.source.type` its type. As
                // in Debezium, a key and a column that is replaced or truncated do not get it.
                let source = SourceType::of(column);
                if !is_key
                    && matches!(mask, None | Some(Mask::Hash { .. }))
                    && (settings.propagated_columns.matches(name)?
                        || settings.propagated_types.matches(&format!("{id}.{}", source.name))?)
                {
                    codec.schema = source.describe(codec.schema, &column.name);
                }
                conversions.push(Conversion { index, codec, mask, warned: AtomicU8::new(0) });
            }
            let field = |conversion: &Conversion| {
                Field::new(field_name(config, &columns[conversion.index].name), conversion.codec.schema.clone())
            };
            let name = schema_name(config, &topic, if is_key { "Key" } else { "Value" });

            // The row is optional, because an event lacks it before an insert and after a delete.
            Ok(Fields {
                schema: row_schema(name, conversions.iter().map(field))?.with_optional(!is_key),
                conversions,
                is_key,
            })
        };

        let mut captured = Vec::new();
        for (index, column) in columns.iter().enumerate() {
            // The server adds hidden columns for some indexes. They appear in the binlog, but are not the user's data.
            // A column that only the binlog describes has no `declared` type.
            let is_hidden = column.declared.is_empty()
                && ["DB_ROW_HASH_", "!hidden!"].iter().any(|prefix| column.name.starts_with(prefix));
            if !is_hidden && selection.columns.allows(&rules[index])? {
                captured.push(index);
            }
        }

        // `configured` has the columns of `message.key.columns`, which replace the table's own key.
        let (configured, is_complete) = selection.key_columns(&id, &names)?;
        if !is_complete {
            report_incomplete_key(&id, &configured, &definition.key, config)?;
        }
        let key = fields(if configured.is_empty() { &definition.key } else { &configured }, true)?;
        let row = fields(&captured, false)?;
        check_outbox(config, &id, &row.schema)?;
        // The table's own key can expose an excluded or masked column.
        for Conversion { index, codec, .. } in key.conversions.iter().filter(|_| configured.is_empty()) {
            selection.check_key(&names[*index], &rules[*index], &codec.schema, config)?;
        }

        Ok(Table {
            column_headers: ids.map(|ids| ids.headers(&row.schema, config)).unwrap_or_default(),
            envelope: envelopes.envelope(&row.schema).named(schema_name(config, &topic, "Envelope")),
            database: definition.name.database.as_str().into(),
            name: definition.name.table.as_str().into(),
            settings: settings.clone(),
            is_strict: config.text("event.converting.failure.handling.mode") == "fail",
            id: id.into(),
            topic: topic.into(),
            key,
            row,
            definition,
        })
    }

    pub(super) fn row_schema(&self) -> &Schema {
        &self.row.schema
    }

    /// Whether a key or value contains the column at `index`.
    pub(super) fn uses(&self, index: usize) -> bool {
        self.key.conversions.iter().chain(&self.row.conversions).any(|conversion| conversion.index == index)
    }

    pub(super) fn has_key(&self) -> bool {
        !self.key.conversions.is_empty()
    }

    pub(super) fn key(&self, cells: &[Cell]) -> Result<Data> {
        if !self.has_key() {
            return Ok(Data::NULL);
        }
        Ok(Data::new(self.key.schema.clone(), self.convert(&self.key, cells)?))
    }

    pub(super) fn row(&self, cells: &[Cell]) -> Result<Value> {
        self.convert(&self.row, cells)
    }

    pub(super) fn changes_key(&self, old: &[Cell], new: &[Cell]) -> bool {
        self.key.conversions.iter().any(|conversion| old.get(conversion.index) != new.get(conversion.index))
    }

    pub(super) fn warn(&self, kind: &str, message: &str) {
        self.settings.warn(&self.id, kind, message);
    }

    /// Converts and masks the cells of `fields`. A value that changes or does not fit causes a warning or an error.
    fn convert(&self, fields: &Fields, cells: &[Cell]) -> Result<Value> {
        let mut values = Vec::with_capacity(fields.conversions.len());
        for conversion in &fields.conversions {
            let codec = &conversion.codec;
            let cell = cells.get(conversion.index).unwrap_or(&Cell::Null);
            // `convert` returns `None` if the schema cannot hold the value. If it changes the value, `loss` describes
            // how.
            let mut loss = None;
            let value = match codec.convert(cell, &mut loss) {
                Some(value) => value,
                None if matches!(cell, Cell::Null) && codec.schema.optional => Value::Null,
                None => self.replace(conversion, fields.is_key)?,
            };
            if let Some(loss) = loss {
                // An unsigned number that becomes negative stays unique.
                let is_wrapped = matches!((cell, &value), (Cell::Integer(_), Value::Int64(_)));
                // `is_exact` means that the task must fail rather than copy inexactly, which `inexact` then does. In a
                // key, any other loss can make two rows share that key.
                if is_wrapped && self.settings.is_exact {
                    let column = &self.definition.columns[conversion.index].name;
                    self.settings.inexact(&self.id, "changed", format_args!("a value of {column} has {loss}"))?;
                } else if fields.is_key && !is_wrapped {
                    self.check_key(conversion, &format!("has {loss}"))?;
                }
                let changed_bit = 1;
                self.warn_once(conversion, changed_bit, "changed", format_args!("a value has {loss}"));
            }
            values.push(match &conversion.mask {
                Some(mask) => mask.apply(
                    value,
                    &codec.schema,
                    self.definition.columns[conversion.index].length.unwrap_or(usize::MAX),
                ),
                None => value,
            });
        }
        Ok(Struct::new(fields.schema.clone(), values).into())
    }

    /// The substitute for a value that its schema cannot hold, unless the configuration makes that an error.
    #[cold]
    fn replace(&self, conversion: &Conversion, is_key: bool) -> Result<Value> {
        if is_key {
            self.check_key(conversion, UNFIT)?;
        } else if self.is_strict {
            let column = &self.definition.columns[conversion.index].name;
            let remedy = "To replace such values, set `event.converting.failure.handling.mode=warn`";
            return Err(Error::fatal(format!("a value of {}.{column} {UNFIT}. {remedy}", self.id)));
        }
        let outcome = "Such values become null, or the default of a required column, unless \
            `event.converting.failure.handling.mode` is `fail`";
        let replaced_bit = 2;
        self.warn_once(conversion, replaced_bit, "replaced", format_args!("a value {UNFIT}. {outcome}"));
        let schema = &conversion.codec.schema;
        Ok(if schema.optional {
            Value::Null
        } else {
            schema.default.clone().unwrap_or_else(|| conversion.codec.zero())
        })
    }

    /// Fails or warns because the conversion has changed a value of the key, so that rows may share a key. By default,
    /// that is an error, except under Debezium's class name.
    #[cold]
    fn check_key(&self, conversion: &Conversion, problem: &str) -> Result<()> {
        let column = &self.definition.columns[conversion.index].name;
        let message = format!("rows of {} may share a key, because a value of {column} {problem}", self.id);
        if self.is_strict || self.settings.is_exact {
            return Err(Error::fatal(message));
        }
        let key_bit = 4;
        self.warn_once(conversion, key_bit, "key", message);
        Ok(())
    }

    /// Reports that the copies of this table differ from it, because a value was not converted exactly. `bit`
    /// identifies the kind in `warned`, so each column reports each kind once.
    #[cold]
    fn warn_once(&self, conversion: &Conversion, bit: u8, kind: &str, message: impl Display) {
        if conversion.warned.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
            self.settings.copy_differs(
                format_args!("{}.{}", self.id, self.definition.columns[conversion.index].name),
                kind,
                Some(&self.id),
                message,
            );
        }
    }
}
