//! Makes the codecs of serde types reject the values that they would not read back unchanged.
//!
//! An adapter sits between the value and the format's serializer. It sorts `HashMap` and `HashSet`, so that equal
//! values have equal bytes. It also computes a checksum, and notes the constructs that a format may lose. A value with
//! such a construct is decoded again, and the checksums are compared.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;

use serde::ser::{self, Serialize, Serializer};

use super::CodecError;

/// serde_json reads 127 levels, and an enum variant takes up to two.
const SAFE_DEPTH: u32 = 60;

/// Appends the bytes of `value` to `out`, and fails if they would not be read back as the same value. That is tested
/// only for a value with a risk, which is a construct that a format may lose, such as NaN. With `always_reads` it is
/// tested for every value, which a codec uses to guarantee that a store can decode its values. `write` and `read` are
/// the format's serializer and deserializer.
pub(super) fn encode<T: Serialize>(
    value: &T,
    out: &mut Vec<u8>,
    always_reads: bool,
    write: impl Fn(&Observed<'_, &T>, &mut Vec<u8>) -> Result<(), CodecError>,
    read: impl FnOnce(&[u8]) -> Result<T, CodecError>,
) -> Result<(), CodecError> {
    let start = out.len();
    let original = Summary::default();
    let copy = Summary::default();
    // The adapter fills in the checksum and the risk of `original` while the value is written.
    write(&original.root().observe(value), out)?;
    if !always_reads && original.risk.get().is_none() {
        return Ok(());
    }

    // The decoded copy is written after the original only to compute its checksum, and its bytes are removed again.
    let end = out.len();
    let problem = match read(&out[start..]).and_then(|value| write(&copy.root().observe(&value), out)) {
        Ok(()) if original.checksum == copy.checksum => {
            out.truncate(end);
            return Ok(());
        }
        Ok(()) => "would be read back as another value".to_owned(),
        Err(CodecError::Invalid(error)) => format!("could not be read back ({error})"),
        // Other errors say nothing about the value.
        Err(error) => return Err(error),
    };
    out.truncate(start);
    let risk = original.risk.get().map(|risk| format!(" contains {risk} and")).unwrap_or_default();
    Err(CodecError::invalid(format!("the value{risk} {problem}; change the value, its type or the codec")))
}

/// The floats of a value.
#[derive(Default)]
pub(super) struct Floats {
    /// The bits of those in a `serde_json::Value` or a `serde_json::Number`.
    pub untyped: BTreeSet<u64>,
    /// The bits of those whose type a wrapper hides, such as an untagged enum.
    pub wrapped: BTreeSet<u64>,
    /// The number of floats that are zero, which are in neither set. It reveals tiny numbers that were rounded to zero.
    pub zeros: usize,
}

/// Collects the floats of a value by serializing it, and discards the output.
pub(super) fn floats<T: Serialize>(value: &T) -> Floats {
    let summary = Summary { floats: Some(RefCell::default()), ..Summary::default() };
    // A type that is only read may fail to serialize, so the error is ignored. The floats up to that point count.
    let _ = serde_json::to_writer(std::io::sink(), &summary.root().observe(value));
    summary.floats.unwrap_or_default().into_inner()
}

/// What the adapter has noted about one value.
#[derive(Default)]
struct Summary {
    /// Covers the types, the numbers and the lengths of strings, in any order.
    checksum: Cell<u64>,
    /// Describes the last construct that a format may lose, if there was one.
    risk: Cell<Option<&'static str>>,
    /// `None` unless [`floats`] collects them.
    floats: Option<RefCell<Floats>>,
}

impl Summary {
    fn root(&self) -> Position<'_> {
        Position { summary: self, depth: 0, parent: Parent::Other }
    }
}

/// What directly contains a position. `JsonValue` and `Float` instead name the type at the position, and are set only
/// while floats are collected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Some,
    MapKey,
    JsonValue,
    Float,
    Other,
}

/// A position in the value that is being written.
#[derive(Clone, Copy)]
struct Position<'a> {
    summary: &'a Summary,
    depth: u32,
    parent: Parent,
}

impl<'a> Position<'a> {
    fn observe<T>(self, inner: T) -> Observed<'a, T> {
        Observed { inner, at: self }
    }

    /// Adds an item to the checksum. `kind` is a number that is unique for each type of serde's data model.
    #[inline]
    fn add(self, kind: u8, content: u64) {
        // The multiplier, 2^64 divided by the golden ratio, and the shifts spread the bits. The items are summed, so
        // that their order does not matter.
        let mixed = (content ^ u64::from(kind) << 40).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.summary.checksum.set(self.summary.checksum.get().wrapping_add(mixed ^ mixed >> 29));
    }

    /// Notes a construct that a format may lose, if `applies` is true.
    #[inline]
    fn flag(self, applies: bool, risk: &'static str) {
        if applies {
            self.summary.risk.set(Some(risk));
        }
    }

    #[inline]
    fn integer(self, kind: u8, bits: u64) {
        self.flag(self.parent == Parent::MapKey, "a map key that is not a string");
        self.add(kind, bits);
    }

    #[inline]
    fn wide_integer(self, kind: u8, bits: u128) {
        self.flag(true, "a 128-bit number");
        self.add(kind, bits as u64 ^ (bits >> 64) as u64);
    }

    #[inline]
    fn float(self, kind: u8, number: f64) {
        self.flag(!number.is_finite(), "NaN or an infinity");
        if let Some(floats) = &self.summary.floats {
            let mut floats = floats.borrow_mut();
            match self.parent {
                _ if number == 0.0 => floats.zeros += 1,
                // A declared float type is meant to round.
                Parent::Float => {}
                Parent::JsonValue => _ = floats.untyped.insert(number.to_bits()),
                _ => _ = floats.wrapped.insert(number.to_bits()),
            }
        }
        // NaN has many bit patterns, which all count as the same.
        self.add(kind, if number.is_nan() { u64::MAX } else { number.to_bits() });
    }

    #[inline]
    fn null(self, kind: u8) {
        self.flag(self.parent == Parent::Some, "a null inside `Some`");
        self.add(kind, 0);
    }

    /// Returns the position of a container's elements.
    #[inline]
    fn enter(self, kind: u8, variant: u32) -> Position<'a> {
        self.flag(self.depth == SAFE_DEPTH, "deep nesting");
        self.add(kind, variant.into());
        Position { depth: self.depth + 1, parent: Parent::Other, ..self }
    }
}

/// Wraps a value, a serializer, or the serializer of a container.
pub(super) struct Observed<'a, T> {
    inner: T,
    at: Position<'a>,
}

impl<T: Serialize> Serialize for Observed<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut at = self.at;
        if at.summary.floats.is_some() {
            at.parent = match std::any::type_name::<T>().trim_start_matches('&') {
                "f32" | "f64" => Parent::Float,
                name if is_json_value(name) => Parent::JsonValue,
                _ => Parent::Other,
            };
        }
        self.inner.serialize(at.observe(serializer))
    }
}

/// Also matches a pointer to such a value.
fn is_json_value(type_name: &str) -> bool {
    let names = [std::any::type_name::<serde_json::Value>(), std::any::type_name::<serde_json::Number>()];
    names.into_iter().any(|name| type_name.trim_end_matches('>').ends_with(name))
}

/// serde does not say whether a collection is ordered, so the type's name decides. All other collections keep their
/// order, because it can have a meaning and because stored keys have it.
fn is_hashed<I>() -> bool {
    let name = std::any::type_name::<I>();
    (name.starts_with("&std::collections::hash::") || name.starts_with("&hashbrown::")) && !has_fixed_hasher(name)
}

/// A hasher without a random seed repeats its order in each run, so stored keys have that order.
/// The hasher is the last type argument in `type_name`.
fn has_fixed_hasher(type_name: &str) -> bool {
    // The search goes backwards, and finds the last comma directly inside the outermost angle brackets.
    let mut depth = 0;
    let last_comma = type_name.bytes().rposition(|byte| {
        depth += i32::from(byte == b'>') - i32::from(byte == b'<');
        depth == 1 && byte == b','
    });
    let last_argument = last_comma.and_then(|at| type_name[at..].split(['<', '>']).next()).unwrap_or_default();
    ["::BuildHasherDefault", "::FxBuildHasher", "::FixedState"].into_iter().any(|name| last_argument.ends_with(name))
}

/// Sorts entries by the JSON text of their keys.
fn sorted<K: Serialize, V>(entries: impl Iterator<Item = (K, V)>) -> impl Iterator<Item = (K, V)> {
    let mut texts = Vec::new();
    // A key passes through the adapter, so that hashed collections inside it are sorted too. Its summary is not needed.
    let unused = Summary::default();
    let with_text = |(key, value): (K, V)| {
        let start = texts.len();
        // The format's own serializer reports a key that it cannot write.
        let _ = serde_json::to_writer(&mut texts, &unused.root().observe(&key));
        (start..texts.len(), key, value)
    };
    let mut entries: Vec<_> = entries.map(with_text).collect();
    entries.sort_unstable_by_key(|(text, ..)| &texts[text.clone()]);
    entries.into_iter().map(|(_, key, value)| (key, value))
}

type Name = &'static str;

macro_rules! scalars {
    ($($method:ident($($argument:ident: $type:ty),*) => $note:ident $details:tt;)*) => {$(
        fn $method(self, $($argument: $type),*) -> Result<S::Ok, S::Error> {
            self.at.$note $details;
            self.inner.$method($($argument),*)
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($argument:ident: $type:ty),*) => $container:ident $details:tt;)*) => {$(
        type $container = Observed<'a, S::$container>;

        fn $method(self, $($argument: $type),*) -> Result<Self::$container, S::Error> {
            Ok(self.at.enter $details.observe(self.inner.$method($($argument),*)?))
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Observed<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    scalars! {
        serialize_bool(value: bool) => integer(1, value.into());
        serialize_i8(value: i8) => integer(2, value as u64);
        serialize_i16(value: i16) => integer(3, value as u64);
        serialize_i32(value: i32) => integer(4, value as u64);
        serialize_i64(value: i64) => integer(5, value as u64);
        serialize_i128(value: i128) => wide_integer(6, value as u128);
        serialize_u8(value: u8) => integer(7, value.into());
        serialize_u16(value: u16) => integer(8, value.into());
        serialize_u32(value: u32) => integer(9, value.into());
        serialize_u64(value: u64) => integer(10, value);
        serialize_u128(value: u128) => wide_integer(11, value);
        serialize_f32(value: f32) => float(12, value.into());
        serialize_f64(value: f64) => float(13, value);
        serialize_char(value: char) => add(14, value.into());
        serialize_str(value: &str) => add(15, value.len() as u64);
        serialize_bytes(value: &[u8]) => add(16, value.len() as u64);
        serialize_none() => null(17);
        serialize_unit() => null(18);
        serialize_unit_struct(name: Name) => null(19);
        serialize_unit_variant(name: Name, index: u32, variant: Name) => add(20, index.into());
    }

    containers! {
        serialize_seq(len: Option<usize>) => SerializeSeq(21, 0);
        serialize_map(len: Option<usize>) => SerializeMap(22, 0);
        serialize_tuple(len: usize) => SerializeTuple(23, 0);
        serialize_tuple_struct(name: Name, len: usize) => SerializeTupleStruct(24, 0);
        serialize_struct(name: Name, len: usize) => SerializeStruct(25, 0);
        serialize_tuple_variant(name: Name, index: u32, tag: Name, len: usize) => SerializeTupleVariant(26, index);
        serialize_struct_variant(name: Name, index: u32, tag: Name, len: usize) => SerializeStructVariant(27, index);
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        // The kinds 28 to 30 continue the numbers in the two tables above. Only a variant has content, its index.
        self.at.add(28, 0);
        self.inner.serialize_some(&Position { parent: Parent::Some, ..self.at }.observe(value))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_newtype_struct(name, &self.at.observe(value))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner.serialize_newtype_variant(name, index, variant, &self.at.enter(29, index).observe(value))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        // 21 is the kind of `serialize_seq`, so both ways to write a sequence have the same checksum.
        let at = self.at.enter(21, 0);
        let items = items.into_iter();
        if is_hashed::<I>() {
            self.inner.collect_seq(sorted(items.map(|item| (item, ()))).map(|(item, ())| at.observe(item)))
        } else {
            self.inner.collect_seq(items.map(|item| at.observe(item)))
        }
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        entries: I,
    ) -> Result<S::Ok, S::Error> {
        // 22 is the kind of `serialize_map`.
        let at = self.at.enter(22, 0);
        let entries = entries.into_iter();
        let observe = |(key, value)| (Position { parent: Parent::MapKey, ..at }.observe(key), at.observe(value));
        if is_hashed::<I>() {
            self.inner.collect_map(sorted(entries).map(observe))
        } else {
            self.inner.collect_map(entries.map(observe))
        }
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        // The text is not available without formatting it, so only its kind counts.
        self.at.add(30, 0);
        self.inner.collect_str(value)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! elements {
    ($($container:ident { $($method:ident($($name:ident)?) $parent:ident),* })*) => {$(
        impl<S: ser::$container> ser::$container for Observed<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), S::Error> {
                self.inner.$method($($name,)? &Position { parent: Parent::$parent, ..self.at }.observe(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    )*};
}

elements! {
    SerializeSeq { serialize_element() Other }
    SerializeTuple { serialize_element() Other }
    SerializeTupleStruct { serialize_field() Other }
    SerializeTupleVariant { serialize_field() Other }
    SerializeStruct { serialize_field(name) Other }
    SerializeStructVariant { serialize_field(name) Other }
    SerializeMap { serialize_key() MapKey, serialize_value() Other }
}
