//! Codecs for strings, bytes, numbers, JSON and null.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Codec, CodecError, Fetch, Field, long_numbers, round_trip};

/// A `String` as UTF-8.
#[derive(Clone, Copy, Debug, Default)]
pub struct Str;

impl Codec<String> for Str {
    fn reads_back(&self) -> bool {
        true
    }

    fn encode(&self, _: &Field, value: &String, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(value.as_bytes());
        Ok(())
    }

    fn decode(&self, _: &Field, bytes: &[u8]) -> Result<String, CodecError> {
        str::from_utf8(bytes).map(str::to_owned).map_err(CodecError::invalid)
    }

    #[inline]
    fn decode_into(&self, _: &Field, bytes: &[u8], target: &mut String) -> Result<(), CodecError> {
        str::from_utf8(bytes).map_err(CodecError::invalid)?.clone_into(target);
        Ok(())
    }
}

/// A `Vec<u8>`, unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

impl Codec<Vec<u8>> for Raw {
    fn reads_back(&self) -> bool {
        true
    }

    fn encode(&self, _: &Field, value: &Vec<u8>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend_from_slice(value);
        Ok(())
    }

    fn decode(&self, _: &Field, bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
        Ok(bytes.to_vec())
    }

    fn decode_into(&self, _: &Field, bytes: &[u8], target: &mut Vec<u8>) -> Result<(), CodecError> {
        bytes.clone_into(target);
        Ok(())
    }
}

macro_rules! number_codecs {
    ($($codec:ident $number:ident,)*) => {$(
        #[doc = concat!("An `", stringify!($number), "` in big-endian byte order.")]
        #[derive(Clone, Copy, Debug, Default)]
        pub struct $codec;

        impl Codec<$number> for $codec {
            fn reads_back(&self) -> bool {
                true
            }

            fn encode(&self, _: &Field, value: &$number, out: &mut Vec<u8>) -> Result<(), CodecError> {
                out.extend_from_slice(&value.to_be_bytes());
                Ok(())
            }

            fn decode(&self, _: &Field, bytes: &[u8]) -> Result<$number, CodecError> {
                bytes.try_into().map($number::from_be_bytes).map_err(|_| {
let name = stringify!($number);
let size = size_of::<$number>();
                    CodecError::invalid(format!("an {name} has {size} bytes, not {}", bytes.len()))
                })
            }
        }
    )*};
}

number_codecs! { I16 i16, I32 i32, I64 i64, F32 f32, F64 f64, }

/// A `bool` as one byte.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bool;

impl Codec<bool> for Bool {
    fn encode(&self, _: &Field, value: &bool, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.push(u8::from(*value));
        Ok(())
    }

    fn decode(&self, _: &Field, bytes: &[u8]) -> Result<bool, CodecError> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(CodecError::invalid("a bool is the byte 0 or 1")),
        }
    }
}

/// Any serde type as JSON.
///
/// Name the type where it is read: `topology.stream::<String, Order>("orders", Str, Json)`. `Json` writes `None` as the
/// text `null`; `Opt(Json)` writes it as a tombstone.
///
/// It rejects what JSON would change or could not read back, such as NaN, infinities and `Some(None)`. It writes
/// `HashMap` and `HashSet` in sorted order, so they can be part of a key. It rejects input with a number that has too
/// many digits for a `serde_json::Value`. A field of type `f64` gets the nearest float.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

impl<T: Serialize + DeserializeOwned> Codec<T> for Json {
    fn reads_back(&self) -> bool {
        true
    }

    fn encode(&self, field: &Field, value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        // `reads_back` promises that `decode` accepts all that is written here, so a store does not test that itself.
        // Each stored value is therefore read back here, and any other only if JSON may lose a part of it.
        let is_stored_value = field.store.is_some() && !field.is_key;
        round_trip::encode(
            value,
            out,
            is_stored_value,
            |value, out| serde_json::to_writer(out, value).map_err(CodecError::invalid),
            |bytes| self.decode(field, bytes),
        )
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<T, CodecError> {
        let value: T = serde_json::from_slice(bytes).map_err(CodecError::invalid)?;
        // The check for numbers that were rounded or have become zero applies to the records of topics, not to what a
        // store has already accepted.
        if field.store.is_none() {
            long_numbers::check(bytes, &value)?;
        }
        Ok(value)
    }
}

/// Reads anything as `()`, and writes null. Use it for keys that the application does not need.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ignore;

impl Codec<()> for Ignore {
    fn encode(&self, _: &Field, (): &(), _: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(())
    }

    fn decode(&self, _: &Field, _: &[u8]) -> Result<(), CodecError> {
        Ok(())
    }

    fn null(&self) -> Option<()> {
        Some(())
    }

    fn is_null(&self, (): &()) -> bool {
        true
    }
}

/// Reads anything but null as `()`, and writes zero bytes. Use it for values that are only counted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Empty;

impl Codec<()> for Empty {
    fn encode(&self, _: &Field, (): &(), _: &mut Vec<u8>) -> Result<(), CodecError> {
        Ok(())
    }

    fn decode(&self, _: &Field, _: &[u8]) -> Result<(), CodecError> {
        Ok(())
    }
}

/// Encodes a part of a value, where null has no representation. A type without data, as with [`Ignore`], needs none.
pub(super) fn encode_nested<T>(
    codec: &impl Codec<T>,
    field: &Field,
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), CodecError> {
    if size_of::<T>() > 0 && codec.is_null(value) {
        return Err(CodecError::invalid(
            "a null inside `Some` or a windowed key cannot be read back; replace it first",
        ));
    }
    codec.encode(field, value, out)
}

/// An `Option`: `None` is null, and the inner codec converts everything else.
///
/// `Opt(Opt(..))` rejects `Some(None)`, which would be read back as `None`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opt<C>(pub C);

impl<T, C: Codec<T>> Codec<Option<T>> for Opt<C> {
    fn encode(&self, field: &Field, value: &Option<T>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        value.as_ref().map_or(Ok(()), |value| encode_nested(&self.0, field, value, out))
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Option<T>, CodecError> {
        self.0.decode(field, bytes).map(Some)
    }

    fn decode_into(&self, field: &Field, bytes: &[u8], target: &mut Option<T>) -> Result<(), CodecError> {
        match target {
            Some(previous) => self.0.decode_into(field, bytes, previous),
            None => self.decode(field, bytes).map(|value| *target = value),
        }
    }

    fn null(&self) -> Option<Option<T>> {
        Some(None)
    }

    fn is_null(&self, value: &Option<T>) -> bool {
        // `Some` of a type without data, as with `Opt(Ignore)`, loses nothing as null. `encode` rejects any other null
        // inside `Some`.
        value.as_ref().is_none_or(|value| size_of::<T>() == 0 && self.0.is_null(value))
    }

    fn reads_back(&self) -> bool {
        self.0.reads_back()
    }

    fn format_name(&self) -> String {
        self.0.format_name()
    }

    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        self.0.partition_key(encoded)
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        self.0.prepare(field)
    }
}
