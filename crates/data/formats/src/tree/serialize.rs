//! Builds a [`Tree`] from serde's types. Unlike `serde_json`, it keeps bytes, NaN and the infinities.

use serde::ser::{self, Serialize};

use super::{Members, Tree, Value, non_finite_name};
use crate::DataError;

type Built<T = Tree> = Result<T, DataError>;

pub(crate) fn to_tree<T: Serialize + ?Sized>(value: &T) -> Built {
    value.serialize(Builder)
}

struct Builder;

/// An array or an object that is being built.
#[derive(Default)]
struct Compound {
    /// The name of the enum variant that has this content.
    variant: Option<&'static str>,
    /// The struct's name, or `map`. The Avro encoder selects the branch of a union by it.
    origin: Option<&'static str>,
    items: Vec<Tree>,
    /// `None` for an array.
    members: Option<Box<Members>>,
    /// The key of a map whose value comes next.
    key: String,
}

impl Compound {
    fn array(variant: Option<&'static str>) -> Built<Self> {
        Ok(Self { variant, ..Self::default() })
    }

    fn object(variant: Option<&'static str>, origin: &'static str, length: usize) -> Built<Self> {
        Ok(Self {
            variant,
            origin: Some(origin),
            members: Some(Box::new(Members::with_capacity(length))),
            ..Self::default()
        })
    }

    /// Adds a member to an object, or an item to an array, which ignores the key.
    fn add(&mut self, key: impl Into<String>, value: Tree) -> Built<()> {
        match &mut self.members {
            Some(members) => _ = members.insert(key.into(), value),
            None => self.items.push(value),
        }
        Ok(())
    }

    fn build(self) -> Built {
        let tree =
            Tree { origin: self.origin, ..Tree::new(self.members.map_or(Value::Array(self.items), Value::Object)) };
        Ok(match self.variant {
            Some(variant) => wrap(variant, tree),
            None => tree,
        })
    }
}

/// An enum variant with data, as an object whose only key is the variant's name.
fn wrap(variant: &str, tree: Tree) -> Tree {
    Tree { origin: Some("variant"), ..Tree::new(Value::Object(Box::new(Members::from([(variant.to_owned(), tree)])))) }
}

/// A float, or the string that names it if JSON has no number for it. `origin` is its Rust type.
fn float(value: f64, digits: String, origin: &'static str) -> Built {
    let value = non_finite_name(value).map_or(Value::Number(digits), |name| Value::String(name.to_owned()));
    Ok(Tree { origin: Some(origin), ..Tree::new(value) })
}

macro_rules! integers {
    ($($method:ident $type:ty),*) => {$(
        fn $method(self, value: $type) -> Built {
            Ok(Tree::new(Value::Number(itoa::Buffer::new().format(value).to_owned())))
        }
    )*};
}

impl ser::Serializer for Builder {
    type Ok = Tree;
    type Error = DataError;
    type SerializeSeq = Compound;
    type SerializeTuple = Compound;
    type SerializeTupleStruct = Compound;
    type SerializeTupleVariant = Compound;
    type SerializeMap = Compound;
    type SerializeStruct = Compound;
    type SerializeStructVariant = Compound;

    integers!(serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    integers!(serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);

    fn serialize_bool(self, value: bool) -> Built {
        Ok(Tree::new(Value::Bool(value)))
    }

    fn serialize_f32(self, value: f32) -> Built {
        float(value.into(), format!("{value:?}"), "f32")
    }

    fn serialize_f64(self, value: f64) -> Built {
        float(value, format!("{value:?}"), "f64")
    }

    fn serialize_char(self, value: char) -> Built {
        Ok(Tree::new(Value::String(value.into())))
    }

    fn serialize_str(self, value: &str) -> Built {
        // The origin keeps a string such as `NaN` from being taken for a float.
        Ok(Tree { origin: Some("str"), ..Tree::new(Value::String(value.to_owned())) })
    }

    fn serialize_bytes(self, value: &[u8]) -> Built {
        Ok(Tree::new(Value::Bytes(value.to_vec())))
    }

    fn serialize_none(self) -> Built {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Built {
        to_tree(value)
    }

    fn serialize_unit(self) -> Built {
        Ok(Tree::new(Value::Null))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Built {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Built {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Built {
        to_tree(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Built {
        Ok(wrap(variant, to_tree(value)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Built<Compound> {
        Compound::array(None)
    }

    fn serialize_tuple(self, _: usize) -> Built<Compound> {
        Compound::array(None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Built<Compound> {
        Compound::array(None)
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Built<Compound> {
        Compound::array(Some(variant))
    }

    fn serialize_map(self, length: Option<usize>) -> Built<Compound> {
        Compound::object(None, "map", length.unwrap_or(0))
    }

    fn serialize_struct(self, name: &'static str, length: usize) -> Built<Compound> {
        Compound::object(None, name, length)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Built<Compound> {
        Compound::object(Some(variant), variant, length)
    }
}

macro_rules! compounds {
    ($($name:ident $method:ident($($key:ident)?)),*) => {$(
        impl ser::$name for Compound {
            type Ok = Tree;
            type Error = DataError;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Built<()> {
                self.add(String::new() $(+ $key)?, to_tree(value)?)
            }

            fn end(self) -> Built {
                self.build()
            }
        }
    )*};
}

compounds!(
    SerializeSeq serialize_element(),
    SerializeTuple serialize_element(),
    SerializeTupleStruct serialize_field(),
    SerializeTupleVariant serialize_field(),
    SerializeStruct serialize_field(key),
    SerializeStructVariant serialize_field(key)
);

impl ser::SerializeMap for Compound {
    type Ok = Tree;
    type Error = DataError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Built<()> {
        self.key = match to_tree(key)?.value {
            Value::String(key) | Value::Number(key) => key,
            Value::Bool(key) => key.to_string(),
            _ => return Err(DataError::new("the key of a map must be a string, a number or a boolean")),
        };
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Built<()> {
        let key = std::mem::take(&mut self.key);
        self.add(key, to_tree(value)?)
    }

    fn end(self) -> Built {
        self.build()
    }
}
