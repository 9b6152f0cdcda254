//! A record's key and value as documents.

use connect_api::{Error, Loss, Result, SinkRecord, Value};
use mongodb::bson::{Binary, Bson, DateTime, Document, RawBsonRef, RawDocument};

use crate::mongo::json::{self, MAX_DEPTH, too_deep};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    Key,
    Value,
}

impl Side {
    /// The side that a strategy or a projector works on, by its class name, such as `PartialKeyStrategy`.
    pub(super) fn of_class(class: &str) -> Side {
        if class.contains("Key") { Side::Key } else { Side::Value }
    }

    pub(super) fn name(self) -> &'static str {
        if self == Side::Key { "key" } else { "value" }
    }
}

/// Each side is converted at its first use, so an unused key need not be a document.
pub(super) struct Documents<'a> {
    pub record: &'a SinkRecord,
    sides: [Option<Document>; 2],
}

impl<'a> Documents<'a> {
    pub(super) fn new(record: &'a SinkRecord) -> Documents<'a> {
        Documents { record, sides: [None, None] }
    }

    /// `None` for a null.
    pub(super) fn get(&mut self, side: Side) -> Result<Option<&mut Document>> {
        let value = &[&self.record.record.key, &self.record.record.value][side as usize].value;
        let slot = &mut self.sides[side as usize];
        if slot.is_none() && !value.is_null() {
            let context = |error: Error| {
                error.context(format_args!("the {0} is no document; check `{0}.converter`", side.name()))
            };
            *slot = Some(document(value).map_err(context)?);
        }
        Ok(slot.as_mut())
    }

    pub(super) fn require(&mut self, side: Side) -> Result<&mut Document> {
        self.get(side)?.ok_or_else(|| Error::data(format!("the {} is null, but the strategy needs it", side.name())))
    }
}

/// A string is read as Extended JSON, and bytes as BSON. Structs and maps are converted field by field.
fn document(value: &Value) -> Result<Document> {
    let converted = match value {
        Value::String(text) => json::parse(text)?,
        Value::Bytes(bytes) => decode(RawDocument::from_bytes(bytes).map_err(Error::data)?.into(), 0)?,
        _ => convert(value)?,
    };
    match converted {
        Bson::Document(document) => Ok(document),
        other => Err(Error::data(format!("its type is {:?}", other.element_type()))),
    }
}

fn collect(members: impl Iterator<Item = Result<(String, Bson)>>) -> Result<Bson> {
    let mut document = Document::new();
    for member in members {
        let (name, value) = member?;
        // The last of several fields with one name counts. The note lets the caller warn of the loss.
        Loss::DuplicateKey.note_if(document.insert(name, value).is_some());
    }
    Ok(document.into())
}

/// Unlike the driver's decoder, it limits the depth.
fn decode(value: RawBsonRef<'_>, depth: usize) -> Result<Bson> {
    match value {
        _ if depth > MAX_DEPTH => Err(too_deep()),
        RawBsonRef::Document(members) => collect(members.iter().map(|member| {
            let (name, value) = member.map_err(Error::data)?;
            Ok((name.to_string(), decode(value, depth + 1)?))
        })),
        RawBsonRef::Array(items) => {
            items.into_iter().map(|item| decode(item.map_err(Error::data)?, depth + 1)).collect()
        }
        _ => {
            // The scope of a script is a document too. It is decoded here only to check its depth.
            value.as_javascript_with_scope().map(|code| decode(code.scope.into(), depth + 1)).transpose()?;
            value.try_into().map_err(Error::data)
        }
    }
}

/// The BSON for a value of Connect. A date or a time of day becomes a BSON date, counted from 1970.
fn convert(value: &Value) -> Result<Bson> {
    Ok(match value {
        Value::Null => Bson::Null,
        Value::Int8(number) => Bson::Int32((*number).into()),
        Value::Int16(number) => Bson::Int32((*number).into()),
        Value::Int32(number) => Bson::Int32(*number),
        Value::Int64(number) => Bson::Int64(*number),
        Value::Float32(number) => Bson::Double((*number).into()),
        Value::Float64(number) => Bson::Double(*number),
        Value::Boolean(flag) => Bson::Boolean(*flag),
        Value::String(text) => Bson::String(text.to_string()),
        // The subtype 0 is generic binary data.
        Value::Bytes(bytes) => Binary { subtype: 0.into(), bytes: bytes.to_vec() }.into(),
        Value::Decimal(decimal) => {
            // A `Decimal128` has 34 significant digits. `to_java_string` gives the text of Java's `BigDecimal`, which
            // may have an exponent.
            let too_long = |_| Error::data("a decimal does not fit into 34 digits; cast it to a string");
            Bson::Decimal128(decimal.to_java_string().parse().map_err(too_long)?)
        }
        Value::Date(days) => DateTime::from_millis(i64::from(*days) * 86_400_000).into(),
        Value::Time(ms) => DateTime::from_millis((*ms).into()).into(),
        Value::Timestamp(ms) => DateTime::from_millis(*ms).into(),
        Value::Array(items) => Bson::Array(items.iter().map(convert).collect::<Result<_>>()?),
        Value::Struct(row) => collect(
            row.schema
                .fields()
                .iter()
                .zip(&row.values)
                .map(|(field, value)| Ok((field.name.to_string(), convert(value)?))),
        )?,
        Value::Map(entries) => {
            let named: Option<Vec<_>> = entries.iter().map(|(key, value)| Some((key.as_str()?, value))).collect();
            let mut named = named.ok_or_else(|| Error::data("a map has a key that is no string"))?;
            named.sort_by_cached_key(|(name, _)| java_bucket(name, entries.len()));
            collect(named.into_iter().map(|(name, value)| Ok((name.to_owned(), convert(value)?))))?
        }
    })
}

/// The position in Java's `HashMap`, in whose order MongoDB's Java connector writes a map. An `_id` with another order
/// of fields would not match the documents that the Java connector has written.
fn java_bucket(name: &str, entries: usize) -> usize {
    let hash = types::java_hash(name).cast_unsigned();
    // The table has at least 16 buckets, and doubles when it is more than three quarters full.
    (hash ^ (hash >> 16)) as usize % (entries * 4).div_ceil(3).next_power_of_two().max(16)
}

/// The value of a name, or of a path with dots.
pub(super) fn lookup<'a>(document: &'a Document, path: &str) -> Option<&'a Bson> {
    let nested = || path.split_once('.').and_then(|(first, rest)| lookup(document.get(first)?.as_document()?, rest));
    document.get(path).or_else(nested)
}

/// Keeps the fields for which `keeps` is true.
pub(super) fn retain(document: &mut Document, keeps: &dyn Fn(&str, &mut Bson) -> bool) {
    let members = std::mem::take(document).into_iter();
    document.extend(members.filter_map(|(name, mut value)| keeps(&name, &mut value).then_some((name, value))));
}

/// A document itself, or the documents in an array.
pub(super) fn children(value: &mut Bson) -> impl Iterator<Item = &mut Document> {
    let items = match value {
        Bson::Array(items) => &mut items[..],
        other => std::slice::from_mut(other),
    };
    items.iter_mut().filter_map(Bson::as_document_mut)
}
