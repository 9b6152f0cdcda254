//! The rows of manifests and manifest lists, which are Avro files from any writer.

use formats::DataError;
use formats::avro::binary::{Reader, write_long};
use formats::avro::container::{self, Blocks, Compression};
use formats::avro::{AvroSchema, Kind, NodeId};
use formats::schema::{Schema, SchemaType};

use crate::files::MAX_METADATA_BYTES;
use crate::{Error, Result};

/// A decoded value. Manifests need no floats and no maps.
pub(crate) enum Value<'a> {
    Null,
    Long(i64),
    Bytes(&'a [u8]),
    Array(Vec<Value<'a>>),
    Record(Vec<(&'a str, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// The first field with one of these names, or null.
    pub(crate) fn any(&self, names: &[&str]) -> &Value<'a> {
        let Value::Record(fields) = self else { return &Value::Null };
        fields.iter().find(|(name, _)| names.contains(name)).map_or(&Value::Null, |(_, value)| value)
    }

    pub(crate) fn get(&self, name: &str) -> &Value<'a> {
        self.any(&[name])
    }

    pub(crate) fn long(&self) -> Option<i64> {
        if let Value::Long(number) = self { Some(*number) } else { None }
    }

    pub(crate) fn bytes(&self) -> Option<&'a [u8]> {
        if let Value::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    pub(crate) fn text(&self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    pub(crate) fn items(&self) -> &[Value<'a>] {
        if let Value::Array(items) = self { items } else { &[] }
    }
}

/// A file with one block of `count` encoded rows.
/// `entries` are further keys and values of its header, and `marker` is Avro's sync marker, which follows each block.
pub(crate) fn write(
    schema: &str,
    entries: &[(&str, String)],
    count: usize,
    rows: Vec<u8>,
    marker: [u8; 16],
) -> Result<Vec<u8>> {
    let entries: Vec<(&str, &str)> = entries.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let mut file = container::header_with(&entries, schema, Compression::Deflate, &marker);
    if count > 0 {
        file.extend(container::block(count, rows, Compression::Deflate, &marker)?);
    }
    Ok(file)
}

/// Converts each row of a file. `convert` returns `None` for a row that lacks a required field.
pub(crate) fn read<T>(path: &str, file: &[u8], convert: impl FnMut(&Value<'_>) -> Option<T>) -> Result<Vec<T>> {
    read_rows(file, convert).map_err(|cause| Error::Invalid(format!("{path} is corrupt: {cause}")))
}

type Decoded<T> = std::result::Result<T, DataError>;

fn read_rows<T>(file: &[u8], mut convert: impl FnMut(&Value<'_>) -> Option<T>) -> Decoded<Vec<T>> {
    let mut blocks = Blocks::open(file)?;
    // The schema in a file's header is self-contained, so the list of references is empty.
    let Schema::Avro(schema) = Schema::parse(SchemaType::Avro, blocks.schema(), &[]).map_err(DataError::new)? else {
        return Err(DataError::new("its schema is not Avro's"));
    };
    let mut rows = Vec::new();
    while let Some(block) = blocks.next_block(MAX_METADATA_BYTES as usize)? {
        let mut reader = Reader::new(&block.rows);
        for _ in 0..block.count {
            let row = decode(&schema, schema.root(), &mut reader)?;
            rows.push(convert(&row).ok_or_else(|| DataError::new("an entry lacks a field"))?);
        }
        // Bytes that are left over mean that the block does not match its schema.
        reader.finish()?;
    }
    Ok(rows)
}

/// Reads one value of the type that has the id `node` in `schema`. A boolean or an enum becomes its number, a float
/// stays its bytes, and a union becomes the value of the branch that was written.
fn decode<'a>(schema: &'a AvroSchema, node: NodeId, reader: &mut Reader<'a>) -> Decoded<Value<'a>> {
    Ok(match &schema.node(node).kind {
        Kind::Null => Value::Null,
        Kind::Boolean => Value::Long(reader.boolean()?.into()),
        Kind::Int | Kind::Long | Kind::Enum(_) => Value::Long(reader.long()?),
        Kind::Float => Value::Bytes(reader.fixed(4)?),
        Kind::Double => Value::Bytes(reader.fixed(8)?),
        Kind::Bytes | Kind::String => Value::Bytes(reader.bytes()?),
        Kind::Fixed(fixed) => Value::Bytes(reader.fixed(fixed.size)?),
        Kind::Union(branches) => decode(schema, reader.branch(branches)?, reader)?,
        // Iceberg writes its maps, whose keys are field ids, as arrays of records, so no manifest has an Avro map.
        Kind::Map(_) => return Err(DataError::new("it has a map with string keys")),
        Kind::Array(item) => {
            // `enter` enforces the reader's limits on nesting and size. It takes the number of fields, which is 0 for
            // an array.
            reader.enter(0)?;
            let mut items = Vec::new();
            // An array is a series of counted blocks, and the count 0 ends it.
            while let count @ 1.. = reader.block()? {
                for _ in 0..count {
                    items.push(decode(schema, *item, reader)?);
                }
            }
            reader.leave();
            Value::Array(items)
        }
        Kind::Record(record) => {
            reader.enter(record.fields.len())?;
            let fields =
                record.fields.iter().map(|field| Ok((field.name.as_str(), decode(schema, field.node, reader)?)));
            let fields = fields.collect::<Decoded<_>>()?;
            reader.leave();
            Value::Record(fields)
        }
    })
}

/// Appends the union of null and a type.
pub(crate) fn write_optional<T>(out: &mut Vec<u8>, value: Option<T>, write: impl FnOnce(&mut Vec<u8>, T)) {
    // The index of the union's branch: 0 is null, and 1 is the value.
    write_long(out, value.is_some().into());
    if let Some(value) = value {
        write(out, value);
    }
}

/// Appends an optional array. An empty one is null.
pub(crate) fn write_array<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    // The index of the union's branch: 0 is null, and 1 is the array.
    write_long(out, (!items.is_empty()).into());
    if !items.is_empty() {
        write_long(out, items.len() as i64);
        for item in items.iter() {
            write(out, item);
        }
        // An empty block ends the array.
        out.push(0);
    }
}
