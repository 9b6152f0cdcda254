//! Decodes Avro binary into serde's types. Fields are matched by name, so the type may be older or newer than the
//! writer's schema: unknown fields are skipped, and `#[serde(default)]` and `#[serde(alias)]` apply.

use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, Visitor};

use super::binary::Reader;
use super::{AvroSchema, Field, Kind, Logical, Node, NodeId, logical};
use crate::DataError;
use crate::wire::Guid;

type Decoded<T> = Result<T, DataError>;

impl AvroSchema {
    /// Decodes a whole payload. Fails if bytes are left after the value.
    pub(crate) fn deserialize<'de, T: de::Deserialize<'de>>(&self, payload: &'de [u8]) -> Decoded<T> {
        let mut reader = Reader::new(payload);
        let value = T::deserialize(Datum::new(self, self.root, &mut reader)?)?;
        reader.finish().map(|()| value)
    }
}

/// The next value of a payload. A union's index has been read, so `node` is never a union.
struct Datum<'a, 'de> {
    schema: &'a AvroSchema,
    node: &'a Node,
    reader: &'a mut Reader<'de>,
}

impl<'a, 'de> Datum<'a, 'de> {
    /// Starts a value of the type `id`. For a union, it reads the index and takes that branch.
    fn new(schema: &'a AvroSchema, id: NodeId, reader: &'a mut Reader<'de>) -> Decoded<Self> {
        let mut node = schema.node(id);
        if let Kind::Union(branches) = &node.kind {
            node = schema.node(reader.branch(branches)?);
        }
        Ok(Self { schema, node, reader })
    }

    fn is_binary(&self) -> bool {
        matches!(self.node.kind, Kind::Bytes | Kind::Fixed(_))
    }

    fn binary(&mut self) -> Decoded<&'de [u8]> {
        if let Kind::Fixed(fixed) = &self.node.kind { self.reader.fixed(fixed.size) } else { self.reader.bytes() }
    }

    /// Reads a value of a logical type as text. Reads nothing if the value is a string or has no logical type.
    fn logical_text(&mut self) -> Decoded<Option<String>> {
        let mut text = Vec::new();
        match self.node.logical {
            None => return Ok(None),
            Some(Logical::Uuid) if !self.is_binary() => return Ok(None),
            Some(Logical::Uuid) => {
                return Ok(Some(Guid(self.binary()?.try_into().map_err(DataError::new)?).to_string()));
            }
            Some(Logical::Decimal { scale, .. }) => logical::write_decimal(self.binary()?, scale, &mut text)?,
            // The other logical types are dates and times. An int has the same encoding as a long.
            Some(_) => self
                .node
                .temporal()
                .zip(Some(self.reader.long()?))
                .and_then(|(kind, number)| data::time::write(kind, number, &mut text))
                .ok_or_else(|| DataError::new("the date or time is out of range"))?,
        }
        String::from_utf8(text).map(Some).map_err(DataError::new)
    }

    /// Starts an array or a map with items of the type `inner`, or a record with `fields`.
    fn contents(self, inner: Option<NodeId>, fields: &'a [Field]) -> Decoded<Contents<'a, 'de>> {
        // The reader counts the nesting and the fields against its limits. `Contents::finish` leaves the level.
        self.reader.enter(fields.len())?;
        Ok(Contents { schema: self.schema, reader: self.reader, inner, fields, left_in_block: 0, is_done: false })
    }
}

impl<'de> Deserializer<'de> for Datum<'_, 'de> {
    type Error = DataError;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Decoded<V::Value> {
        // Scalars return at once. A container continues with its item type, or with its fields.
        let (inner, fields) = match &self.node.kind {
            // `new` has resolved unions, so only null occurs here.
            Kind::Null | Kind::Union(_) => return visitor.visit_unit(),
            Kind::Boolean => return visitor.visit_bool(self.reader.boolean()?),
            // A date or a time stays a number here. `deserialize_str` gives it as text.
            Kind::Int => return visitor.visit_i32(self.reader.int()?),
            Kind::Long => return visitor.visit_i64(self.reader.long()?),
            Kind::Float => return visitor.visit_f32(self.reader.float()?),
            Kind::Double => return visitor.visit_f64(self.reader.double()?),
            Kind::String => return visitor.visit_borrowed_str(self.reader.string()?),
            Kind::Enum(enumeration) => return visitor.visit_str(self.reader.symbol(enumeration)?),
            // A string suits more visitors than bytes do, `serde_json::Value` among them. A decimal or a UUID gets its
            // usual text.
            Kind::Bytes | Kind::Fixed(_) => {
                return match self.logical_text()? {
                    Some(text) => visitor.visit_string(text),
                    // As in Avro's JSON encoding, each byte becomes the character with its code.
                    None => visitor.visit_string(self.binary()?.iter().copied().map(char::from).collect()),
                };
            }
            Kind::Array(inner) | Kind::Map(inner) => (Some(*inner), &[][..]),
            Kind::Record(record) => (None, &record.fields[..]),
        };

        let is_array = matches!(self.node.kind, Kind::Array(_));
        let mut contents = self.contents(inner, fields)?;
        let value = if is_array { visitor.visit_seq(&mut contents) } else { visitor.visit_map(&mut contents) }?;
        contents.finish().map(|()| value)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        if matches!(self.node.kind, Kind::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Decoded<V::Value> {
        match self.logical_text()? {
            Some(text) => visitor.visit_string(text),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        self.deserialize_f64(visitor)
    }

    /// A decimal is converted through its text, so that it can be read into a float.
    fn deserialize_f64<V: Visitor<'de>>(mut self, visitor: V) -> Decoded<V::Value> {
        if !matches!(self.node.logical, Some(Logical::Decimal { .. })) {
            return self.deserialize_any(visitor);
        }
        visitor.visit_f64(self.logical_text()?.unwrap_or_default().parse().map_err(DataError::new)?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(mut self, visitor: V) -> Decoded<V::Value> {
        if self.is_binary() { visitor.visit_borrowed_bytes(self.binary()?) } else { self.deserialize_any(visitor) }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        self.deserialize_bytes(visitor)
    }

    /// Bytes are presented as a sequence, which is what `Vec<u8>` and `[u8; N]` request.
    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Decoded<V::Value> {
        if !self.is_binary() {
            return self.deserialize_any(visitor);
        }
        SeqDeserializer::new(self.binary()?.iter().copied()).deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Decoded<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Decoded<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    /// A variant with data stands for the branch of a union that has its name. A unit variant stands for a symbol.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Decoded<V::Value> {
        // The label is the type's full name, or a word such as `long`. `is_called` is the looser match, which ignores
        // the namespace and case.
        let by_label = variants.iter().find(|variant| self.node.label() == **variant);
        match (by_label.or_else(|| variants.iter().find(|variant| self.node.is_called(variant))), &self.node.kind) {
            (Some(name), _) => visitor.visit_enum(Variant { name, datum: self }),
            (None, Kind::Enum(enumeration)) => {
                visitor.visit_enum(StrDeserializer::new(self.reader.symbol(enumeration)?))
            }
            (None, Kind::String) => visitor.visit_enum(StrDeserializer::new(self.reader.string()?)),
            (None, _) => Err(de::Error::unknown_variant(self.node.label(), variants)),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Decoded<V::Value> {
        // The value must still be consumed. As bytes, a binary value is skipped without a conversion to text.
        self.deserialize_bytes(IgnoredAny)?;
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 char unit unit_struct tuple_struct map struct identifier
    }
}

/// The rest of an array, a map or a record.
struct Contents<'a, 'de> {
    schema: &'a AvroSchema,
    reader: &'a mut Reader<'de>,
    /// The type of the items. `None` for a record.
    inner: Option<NodeId>,
    /// The fields of a record that are not yet read. Empty for an array or a map.
    fields: &'a [Field],
    left_in_block: usize,
    is_done: bool,
}

impl Contents<'_, '_> {
    /// Advances to the next item of an array or a map, and returns whether there is one.
    fn has_next_item(&mut self) -> Decoded<bool> {
        // Items come in blocks, each after its count. The count 0 ends the value.
        if self.left_in_block == 0 && !self.is_done {
            self.left_in_block = self.reader.block()?;
            self.is_done = self.left_in_block == 0;
        }
        self.left_in_block = self.left_in_block.saturating_sub(1);
        Ok(!self.is_done)
    }

    /// Ends the value. Fails if the visitor has stopped early, as that of a short tuple does.
    fn finish(mut self) -> Decoded<()> {
        if !self.fields.is_empty() || (self.inner.is_some() && self.has_next_item()?) {
            return Err(DataError::new("the value has more items than the type takes"));
        }
        self.reader.leave();
        Ok(())
    }
}

impl<'de> de::SeqAccess<'de> for Contents<'_, 'de> {
    type Error = DataError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Decoded<Option<T::Value>> {
        if self.has_next_item()? { de::MapAccess::next_value_seed(self, seed).map(Some) } else { Ok(None) }
    }
}

impl<'de> de::MapAccess<'de> for Contents<'_, 'de> {
    type Error = DataError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Decoded<Option<K::Value>> {
        // A record's keys come from the schema, and a map's from the payload.
        let key = match self.fields.first() {
            Some(field) => &field.name,
            None if self.inner.is_some() && self.has_next_item()? => self.reader.string()?,
            None => return Ok(None),
        };
        // `MapKey` parses the string if the Rust map has numbers or booleans as its keys.
        seed.deserialize(crate::tree::MapKey(key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Decoded<V::Value> {
        // `segment` is this value's part of the path in an error.
        let (id, segment) = match (self.fields.split_off_first(), self.inner) {
            (Some(field), _) => (field.node, field.name.as_str()),
            (None, Some(inner)) => (inner, "[]"),
            (None, None) => return Err(DataError::new("the record has no further field")),
        };
        Datum::new(self.schema, id, self.reader)
            .and_then(|datum| seed.deserialize(datum))
            .map_err(|error| error.within(segment))
    }
}

/// A branch of a union, presented as the variant `name` of a Rust enum.
struct Variant<'a, 'de> {
    name: &'static str,
    datum: Datum<'a, 'de>,
}

impl<'a, 'de> de::EnumAccess<'de> for Variant<'a, 'de> {
    type Error = DataError;
    type Variant = Datum<'a, 'de>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Decoded<(V::Value, Self::Variant)> {
        Ok((seed.deserialize(StrDeserializer::<DataError>::new(self.name))?, self.datum))
    }
}

impl<'de> de::VariantAccess<'de> for Datum<'_, 'de> {
    type Error = DataError;

    fn unit_variant(self) -> Decoded<()> {
        de::Deserialize::deserialize(self)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Decoded<T::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Decoded<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Decoded<V::Value> {
        self.deserialize_any(visitor)
    }
}
