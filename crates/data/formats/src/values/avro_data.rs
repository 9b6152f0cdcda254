//! Connect's values in Avro's binary encoding, without a tree in between. Strings and bytes share the record's buffer.

use bytes::Bytes;
use data::time::{Temporal, TimeUnit};
use data::{Decimal, Error, Logical, Loss, Result, Schema, Struct, Text, Type, Value};

use super::avro_schema::{LOGICAL_TYPE, UNION};
use super::from_avro::{has_one_type, is_null};
use super::{Options, integer, mismatch, or_default, scrub};
use crate::DataError;
use crate::avro::binary::{Reader, write_bytes, write_long};
use crate::avro::{self, AvroSchema, Kind, NodeId, Record};

/// The record `Anything` has the optional fields boolean, bytes, double, float, int, long, string, array and map.
/// It holds data without a schema.
const ANYTHING_FIELDS: usize = 9;

type Read<T> = std::result::Result<T, DataError>;

/// Writes values with an Avro schema.
pub struct AvroWriter<'a> {
    avro: &'a AvroSchema,
    options: Options,
}

impl<'a> AvroWriter<'a> {
    /// A writer for this schema.
    pub fn new(avro: &'a AvroSchema, options: Options) -> Self {
        Self { avro, options }
    }

    /// Appends a value. Without a `schema`, a record may be given as the array of its fields.
    pub fn append(&self, schema: Option<&Schema>, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        if !omits_length(self.avro, self.options) {
            return self.write(self.avro.root(), schema, value, out);
        }
        let mut datum = Vec::new();
        self.write(self.avro.root(), schema, value, &mut datum)?;
        // Reading the value back strips its length.
        out.extend_from_slice(Reader::new(&datum).bytes().map_err(Error::data)?);
        Ok(())
    }

    /// Appends `value` as the Avro type `id`. `schema` is the value's Connect schema, if it has one. A change to the
    /// value is noted as a `Loss`, which the caller can collect to warn or to reject the record.
    fn write(&self, id: NodeId, schema: Option<&Schema>, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        let node = self.avro.node(id);
        // A null becomes the schema's default, unless the schema is optional and `ignore.default.for.nullables` is set.
        let value = schema.map_or(value, |schema| or_default(schema, value, self.options));
        // The Connect schemas of a map's keys, and of its values or an array's items.
        let (keys, values) = match schema.map(|schema| &schema.kind) {
            Some(Type::Array(items)) => (None, Some(items)),
            Some(Type::Map(keys, values)) => (Some(keys), Some(values)),
            _ => (None, None),
        };

        match (&node.kind, value) {
            (Kind::Union(branches), _) => return self.union(branches, schema, value, out),
            (Kind::Null, Value::Null) => {}
            (Kind::Boolean, Value::Boolean(flag)) => out.push((*flag).into()),
            (Kind::String | Kind::Bytes, Value::String(text)) => write_bytes(out, text.as_bytes()),
            (Kind::Float, Value::Float32(number)) => out.extend(number.to_le_bytes()),
            (Kind::Double, Value::Float32(number)) => out.extend(f64::from(*number).to_le_bytes()),
            (Kind::Double, Value::Float64(number)) => out.extend(number.to_le_bytes()),
            (Kind::Bytes, Value::Bytes(bytes)) => write_bytes(out, bytes),
            (Kind::Fixed(fixed), Value::Bytes(bytes)) if bytes.len() == fixed.size => out.extend_from_slice(bytes),
            (Kind::Bytes | Kind::Fixed(_), Value::Decimal(decimal)) => match schema.and_then(Schema::logical) {
                // The Avro type is not a decimal, so the bytes carry no scale. A reader can restore it only if the Avro
                // schema was generated from this one (`is_derived`) with `connect.meta.data` (`has_metadata`).
                Some(Logical::Decimal(scale)) if node.logical.is_none() => {
                    Loss::DecimalScale.note_if(scale != 0 && !(self.options.is_derived && self.options.has_metadata));
                    node.encode_decimal(&decimal.with_scale(scale)?, out)?
                }
                // An Avro decimal gives the number its own scale, and fails if that would round it or exceed the
                // precision.
                _ => node.encode_decimal(decimal, out)?,
            },
            (Kind::Enum(choice), Value::String(symbol)) => {
                let index = choice.symbols.iter().position(|known| **known == **symbol);
                write_long(out, index.ok_or_else(|| Error::data("the string is not a symbol of the enum"))? as i64);
            }
            (Kind::Array(item), Value::Array(items)) => {
                write_block(items, out, |value, out| self.write(*item, values, value, out))?;
            }
            (Kind::Map(item), Value::Map(entries)) => write_block(entries, out, |entry, out| {
                write_bytes(out, entry.0.as_str().ok_or_else(|| mismatch("string", &entry.0))?.as_bytes());
                self.write(*item, values, &entry.1, out)
            })?,
            // A map whose keys are not plain strings is an array of records with a key and a value.
            (Kind::Array(item), Value::Map(entries)) => {
                let (key, item) = entry_types(self.avro, *item).ok_or_else(|| mismatch("array", value))?;
                write_block(entries, out, |entry, out| {
                    self.write(key, keys, &entry.0, out)?;
                    self.write(item, values, &entry.1, out)
                })?;
            }
            (Kind::Record(record), Value::Struct(row)) => self.record(record, schema, row, out)?,
            (Kind::Record(record), Value::Array(items)) if schema.is_none() && items.len() == record.fields.len() => {
                for (field, item) in record.fields.iter().zip(items) {
                    self.write(field.node, None, item, out)
                        .map_err(|error| error.context(format_args!("the field {}", field.name)))?;
                }
            }
            // Only integers, dates and times are left. A float or a double takes one only if it holds it exactly.
            (kind, _) => match (kind, integer(value).map(|number| in_unit(node, schema, value, number)).transpose()?) {
                (Kind::Int, Some(number)) if i32::try_from(number).is_ok() => write_long(out, number),
                (Kind::Long, Some(number)) => write_long(out, number),
                (Kind::Float, Some(number)) if number as f32 as i128 == i128::from(number) => {
                    out.extend((number as f32).to_le_bytes())
                }
                (Kind::Double, Some(number)) if number as f64 as i128 == i128::from(number) => {
                    out.extend((number as f64).to_le_bytes())
                }
                _ => return Err(mismatch(kind.type_name(), value)),
            },
        }
        Ok(())
    }

    /// Appends a struct as a record. A field that the struct lacks gets its Avro default.
    fn record(&self, record: &Record, schema: Option<&Schema>, row: &Struct, out: &mut Vec<u8>) -> Result<()> {
        let fields = row.schema.fields();
        let mut written_values = 0;
        // A record that was derived from this struct's schema has its fields in the same order. Otherwise names decide.
        let is_positional = self.options.is_derived
            && schema.is_some_and(|schema| row.schema.is(schema) || row.schema.kind == schema.kind);
        for (position, target) in record.fields.iter().enumerate() {
            let is_named = |name: &str| target.name == name || target.aliases.iter().any(|alias| alias == name);
            let index = match fields.get(position) {
                Some(field) if is_positional || is_named(&field.name) => Some(position),
                // `scrub` replaces the characters that an Avro name may not have.
                _ => fields.iter().position(|field| {
                    is_named(&field.name) || (self.options.scrubs_names && is_named(&scrub(&field.name)))
                }),
            };
            let written = match index.and_then(|index| fields.get(index).zip(row.values.get(index))) {
                Some((field, value)) => {
                    written_values += usize::from(!value.is_null());
                    self.write(target.node, Some(&field.schema), value, out)
                }
                None => self.avro.encode_default(target, out).map_err(Error::data),
            };
            written.map_err(|error| error.context(format_args!("the field {}", target.name)))?;
        }
        // Values that were not written belong to fields that the record lacks.
        Loss::DroppedField
            .note_if(!is_positional && written_values < row.values.iter().filter(|value| !value.is_null()).count());
        Ok(())
    }

    /// The struct of a union selects its branch by position or by name. Another value prefers the branch of its type.
    fn union(&self, branches: &[NodeId], schema: Option<&Schema>, value: &Value, out: &mut Vec<u8>) -> Result<()> {
        let nodes = || branches.iter().map(|id| self.avro.node(*id));
        let non_null = || (0..branches.len()).filter(|index| !is_null(self.avro, branches[*index]));
        // Finds a branch by its label (its full name, or a word such as `long`), or else by its short name in any case.
        let called = |name: &str| {
            let short = name.rsplit('.').next().unwrap_or(name);
            nodes().position(|node| node.label() == name).or_else(|| nodes().position(|node| node.is_called(short)))
        };

        let start = out.len();
        let mut write = |index: usize, schema, value| {
            out.truncate(start);
            write_long(out, index as i64);
            self.write(branches[index], schema, value, out)
        };

        let mut schema = schema;
        let mut value = value;
        // Connect represents a union as a struct named `UNION` with at most one field set. Continue with that field's
        // value, or with null, unless the Avro schema has a record for the struct itself.
        if let (Value::Struct(row), Some(UNION)) = (value, schema.and_then(|schema| schema.name.as_deref()))
            && !nodes().any(|node| node.label().starts_with(UNION))
        {
            schema = None;
            value = &Value::Null;
            // `member` is the one field that is set, with its position.
            if let Some((position, member)) = row.member()?
                && let Some(field) = row.schema.fields().get(position)
            {
                schema = Some(&field.schema);
                value = member;
                // A derived Avro schema was made from the Connect schema, so its branches are in the order of the
                // fields.
                match if self.options.is_derived { non_null().nth(position) } else { called(&field.name) } {
                    Some(index) => return write(index, schema, value),
                    // No branch has the field's name, so the search below picks one by type.
                    None => Loss::OtherBranch.note(),
                }
            }
        }

        if value.is_null() {
            let index = nodes().position(|node| matches!(node.kind, Kind::Null));
            return write(index.ok_or_else(|| mismatch("union", value))?, None, value);
        }

        // Among several branches, prefer the one with the name of the Connect schema, or else with the value's type.
        let preferred = non_null()
            .nth(1)
            .and_then(|_| schema?.name.as_deref().and_then(called).or_else(|| called(own_type(value))));
        let mut failure = None;
        for index in preferred.into_iter().chain(non_null().filter(|index| Some(*index) != preferred)) {
            match write(index, schema, value) {
                // A struct that fails in its preferred branch is an error. Other values try the remaining branches.
                Err(error) if preferred.is_none() || !matches!(value, Value::Struct(_)) => {
                    failure = failure.or(Some(error))
                }
                written => return written,
            }
        }
        Err(failure.unwrap_or_else(|| mismatch("union", value)))
    }
}

/// The Avro type that a value has in a derived schema.
fn own_type(value: &Value) -> &'static str {
    match value {
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Date(_) | Value::Time(_) => "int",
        Value::Int64(_) | Value::Timestamp(_) => "long",
        Value::Float32(_) => "float",
        Value::Float64(_) => "double",
        other => other.type_name(),
    }
}

/// Converts the number of a date or a time to the unit of `node`, which may be that of a registered schema.
fn in_unit(node: &avro::Node, schema: Option<&Schema>, value: &Value, number: i64) -> Result<i64> {
    let Some(target) = node.temporal() else { return Ok(number) };
    // Connect has no types for microseconds and nanoseconds, so a parameter or Debezium's type name gives the unit.
    let name = schema.and_then(|schema| {
        schema.parameter(LOGICAL_TYPE).or_else(|| schema.name.as_deref()?.strip_prefix("io.debezium.time."))
    });
    // Only the unit of `source` matters, so a timestamp also stands for a time. A plain number keeps its value.
    let source = match (value, name.unwrap_or_default()) {
        (Value::Date(_), _) | (_, "Date") => Temporal::Date,
        (Value::Time(_), _) | (_, "Time") => Temporal::Time(TimeUnit::Millis),
        (Value::Timestamp(_), _) | (_, "Timestamp" | "local-timestamp-millis") => Temporal::Timestamp(TimeUnit::Millis),
        (_, name) if name.starts_with("Micro") || name.ends_with("micros") => Temporal::Timestamp(TimeUnit::Micros),
        (_, name) if name.starts_with("Nano") || name.ends_with("nanos") => Temporal::Timestamp(TimeUnit::Nanos),
        _ => target,
    };
    source.convert(number, target).ok_or_else(|| Error::data("the time does not fit the schema's unit"))
}

/// Confluent's serializers omit the length if the whole schema is `bytes`. `avro.bytes.length.prefix`
/// (`prefixes_bytes`) keeps it.
fn omits_length(avro: &AvroSchema, options: Options) -> bool {
    !options.prefixes_bytes && matches!(avro.node(avro.root()).kind, Kind::Bytes)
}

/// The types of the key and the value, if `entry` is a record with two fields.
fn entry_types(avro: &AvroSchema, entry: NodeId) -> Option<(NodeId, NodeId)> {
    let Kind::Record(record) = &avro.node(entry).kind else { return None };
    if let [key, value] = &record.fields[..] { Some((key.node, value.node)) } else { None }
}

/// Appends the items of an array or a map as one block, and then the count 0 that ends the value.
fn write_block<T>(items: &[T], out: &mut Vec<u8>, write: impl Fn(&T, &mut Vec<u8>) -> Result<()>) -> Result<()> {
    if !items.is_empty() {
        write_long(out, items.len() as i64);
        items.iter().try_for_each(|item| write(item, out))?;
    }
    out.push(0);
    Ok(())
}

/// Reads a payload. `schema` must be the result of [`super::from_avro::schema`].
pub(super) fn read(avro: &AvroSchema, schema: &Schema, payload: &Bytes, options: Options) -> Result<Value> {
    if omits_length(avro, options) {
        return binary(payload.clone(), schema).map_err(|error| Error::data(crate::Error::CorruptPayload(error)));
    }
    Input::new(payload).whole(|input| input.value(avro, avro.root(), schema))
}

/// Reads the record that [`write_anything`] writes.
pub(super) fn read_anything(payload: &Bytes) -> Result<Value> {
    Input::new(payload).whole(Input::anything)
}

struct Input<'a> {
    payload: &'a Bytes,
    reader: Reader<'a>,
}

impl<'a> Input<'a> {
    fn new(payload: &'a Bytes) -> Self {
        Input { payload, reader: Reader::new(payload) }
    }

    /// Runs `read`, and fails unless it has consumed the whole payload.
    fn whole(mut self, read: impl FnOnce(&mut Self) -> Read<Value>) -> Result<Value> {
        let value = read(&mut self).and_then(|value| self.reader.finish().map(|()| value));
        value.map_err(|error| Error::data(crate::Error::CorruptPayload(error)))
    }

    /// Reads a value of the Avro type `id`. `schema` is the Connect schema that this type maps to.
    fn value(&mut self, avro: &AvroSchema, id: NodeId, schema: &Schema) -> Read<Value> {
        let narrow = |_| DataError::new(format_args!("the number does not fit the type {}", schema.kind.name()));
        Ok(match (&avro.node(id).kind, &schema.kind) {
            (Kind::Union(branches), _) => self.union(avro, branches, schema)?,
            (Kind::Null, _) => Value::Null,
            (Kind::Boolean, _) => self.reader.boolean()?.into(),
            (Kind::Int, Type::Int8) => Value::Int8(self.reader.int()?.try_into().map_err(narrow)?),
            (Kind::Int, Type::Int16) => Value::Int16(self.reader.int()?.try_into().map_err(narrow)?),
            (Kind::Int, _) => match schema.logical() {
                Some(Logical::Date) => Value::Date(self.reader.int()?),
                Some(Logical::Time) => Value::Time(self.reader.int()?),
                _ => Value::Int32(self.reader.int()?),
            },
            // The only logical type of Connect in a long is the timestamp.
            (Kind::Long, _) if schema.logical().is_some() => Value::Timestamp(self.reader.long()?),
            (Kind::Long, _) => Value::Int64(self.reader.long()?),
            (Kind::Float, _) => self.reader.float()?.into(),
            (Kind::Double, _) => self.reader.double()?.into(),
            (Kind::String, _) => self.string()?,
            (Kind::Enum(choice), _) => self.reader.symbol(choice)?.into(),
            (Kind::Bytes, _) => binary(self.payload.slice_ref(self.reader.bytes()?), schema)?,
            (Kind::Fixed(fixed), _) => binary(self.payload.slice_ref(self.reader.fixed(fixed.size)?), schema)?,
            (Kind::Array(item), Type::Array(schema)) => {
                Value::Array(self.blocks(|reader| reader.value(avro, *item, schema))?)
            }
            (Kind::Array(entry), Type::Map(keys, values)) => {
                let (key, value) = entry_types(avro, *entry).ok_or_else(|| DataError::new("the map has no entries"))?;
                Value::Map(
                    self.blocks(|reader| Ok((reader.value(avro, key, keys)?, reader.value(avro, value, values)?)))?,
                )
            }
            (Kind::Map(value), Type::Map(_, schema)) => {
                Value::Map(self.blocks(|reader| Ok((reader.string()?, reader.value(avro, *value, schema)?)))?)
            }
            (Kind::Record(record), Type::Struct(fields)) => {
                // `enter` counts the nesting and the fields against the reader's limits.
                self.reader.enter(fields.len())?;
                let mut values = Vec::with_capacity(fields.len());
                for (source, field) in record.fields.iter().zip(fields) {
                    values.push(
                        self.value(avro, source.node, &field.schema).map_err(|error| error.within(&source.name))?,
                    );
                }
                self.reader.leave();
                Struct::new(schema.clone(), values).into()
            }
            (kind, _) => return Err(DataError::new(format_args!("Connect has no type for this {}", kind.type_name()))),
        })
    }

    /// Reads a union. With one branch besides null, it is that branch's value. With more, it is a struct that has a
    /// field for each of them, of which one is set.
    fn union(&mut self, avro: &AvroSchema, branches: &[NodeId], schema: &Schema) -> Read<Value> {
        let branch = self.reader.branch(branches)?;
        if is_null(avro, branch) || has_one_type(avro, branches) {
            return self.value(avro, branch, schema);
        }
        self.reader.enter(branches.len())?;
        let others = branches.iter().filter(|id| !is_null(avro, **id)).zip(schema.fields());
        let member = |(id, field): (&NodeId, &data::Field)| {
            if *id == branch { self.value(avro, branch, &field.schema) } else { Ok(Value::Null) }
        };
        let values = others.map(member).collect::<Read<_>>()?;
        self.reader.leave();
        Ok(Struct::new(schema.clone(), values).into())
    }

    fn string(&mut self) -> Read<Value> {
        let text = Text::try_from(self.payload.slice_ref(self.reader.bytes()?));
        text.map(Value::String).map_err(|_| DataError::new("a string is not UTF-8"))
    }

    /// Reads the items of an array or a map. They come in blocks, and the count 0 ends the value.
    fn blocks<T>(&mut self, mut item: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        // This counts a level of nesting without fields.
        self.reader.enter(0)?;
        let mut items = Vec::new();
        while let count @ 1.. = self.reader.block()? {
            for _ in 0..count {
                items.push(item(self)?);
            }
        }
        self.reader.leave();
        Ok(items)
    }

    /// Reads an `Anything`, whose fields are in the order that `ANYTHING_FIELDS` lists. At most one is set.
    fn anything(&mut self) -> Read<Value> {
        let mut value = Value::Null;
        for field in 0..ANYTHING_FIELDS {
            // Each field is a union, and its branch 0 is null.
            if self.reader.long()? == 0 {
                continue;
            }
            value = match field {
                0 => self.reader.boolean()?.into(),
                1 => self.payload.slice_ref(self.reader.bytes()?).into(),
                2 => self.reader.double()?.into(),
                3 => self.reader.float()?.into(),
                4 => self.reader.int()?.into(),
                5 => self.reader.long()?.into(),
                6 => self.string()?,
                7 => Value::Array(self.blocks(Self::anything)?),
                _ => Value::Map(self.blocks(|input| Ok((input.anything()?, input.anything()?)))?),
            };
        }
        Ok(value)
    }
}

/// The value of a bytes or a fixed: a decimal if the schema says so, and otherwise the bytes.
fn binary(bytes: Bytes, schema: &Schema) -> Read<Value> {
    match schema.logical() {
        Some(Logical::Decimal(scale)) => Decimal::from_bytes(bytes, scale).map(Value::Decimal).map_err(DataError::new),
        _ => Ok(Value::Bytes(bytes)),
    }
}

/// Writes a value without a schema. A struct becomes a map, a decimal a string, and a date or a time its number.
pub(super) fn write_anything(value: &Value, out: &mut Vec<u8>) -> Result<()> {
    // The position of the field of `Anything` that holds the value.
    let field = match value {
        Value::Null => {
            out.extend([0; ANYTHING_FIELDS]);
            return Ok(());
        }
        Value::Struct(row) => {
            let entries =
                row.schema.fields().iter().map(|field| field.name.clone().into()).zip(row.values.iter().cloned());
            return write_anything(&Value::Map(entries.collect()), out);
        }
        Value::Decimal(decimal) => return write_anything(&decimal.to_string().into(), out),
        Value::Boolean(_) => 0,
        Value::Bytes(_) => 1,
        Value::Float64(_) => 2,
        Value::Float32(_) => 3,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Date(_) | Value::Time(_) => 4,
        Value::Int64(_) | Value::Timestamp(_) => 5,
        Value::String(_) => 6,
        Value::Array(_) => 7,
        Value::Map(_) => 8,
    };

    // Each field is a union. The fields before and after this one take branch 0, which is null, and this one takes 1.
    out.resize(out.len() + field, 0);
    write_long(out, 1);
    match value {
        Value::Boolean(flag) => out.push((*flag).into()),
        Value::Bytes(bytes) => write_bytes(out, bytes),
        Value::Float64(number) => out.extend(number.to_le_bytes()),
        Value::Float32(number) => out.extend(number.to_le_bytes()),
        Value::String(text) => write_bytes(out, text.as_bytes()),
        Value::Array(items) => write_block(items, out, write_anything)?,
        Value::Map(entries) => {
            write_block(entries, out, |(key, value), out| write_anything(key, out).and(write_anything(value, out)))?;
        }
        _ => write_long(out, integer(value).unwrap_or(0)),
    }
    out.resize(out.len() + ANYTHING_FIELDS - 1 - field, 0);
    Ok(())
}
