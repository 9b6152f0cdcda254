//! A codec with its type erased, and one that is bound to the place where it is used.

use std::sync::Arc;

use super::{Codec, CodecError, Fetch, Field};

/// A codec behind a pointer, so that operators are generic over the data types only.
pub(crate) struct SharedCodec<T>(Arc<dyn Codec<T>>);

impl<T> SharedCodec<T> {
    pub fn new(codec: impl Codec<T>) -> SharedCodec<T> {
        SharedCodec(Arc::new(codec))
    }

    pub fn bound(&self, field: Field) -> Serde<T> {
        Serde { codec: self.clone(), field }
    }
}

impl<T> Clone for SharedCodec<T> {
    fn clone(&self) -> Self {
        SharedCodec(self.0.clone())
    }
}

impl<T: 'static> Codec<T> for SharedCodec<T> {
    fn encode(&self, field: &Field, value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.0.encode(field, value, out)
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<T, CodecError> {
        self.0.decode(field, bytes)
    }

    fn decode_into(&self, field: &Field, bytes: &[u8], target: &mut T) -> Result<(), CodecError> {
        self.0.decode_into(field, bytes, target)
    }

    fn null(&self) -> Option<T> {
        self.0.null()
    }

    fn is_null(&self, value: &T) -> bool {
        self.0.is_null(value)
    }

    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        self.0.partition_key(encoded)
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        self.0.prepare(field)
    }
}

/// A codec together with its [`Field`].
#[derive(Clone)]
pub(crate) struct Serde<T> {
    pub codec: SharedCodec<T>,
    pub field: Field,
}

impl<T: 'static> Serde<T> {
    /// Replaces the content of `buffer` with the bytes of `value`, and returns them. Returns `None` for null.
    #[inline]
    pub fn encode<'a>(&self, value: &T, buffer: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>, CodecError> {
        buffer.clear();
        if self.codec.is_null(value) {
            return Ok(None);
        }
        self.codec.encode(&self.field, value, buffer)?;
        Ok(Some(buffer))
    }

    /// Like [`Serde::encode`], where `None` is null too.
    pub fn encode_option<'a>(
        &self,
        value: Option<&T>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, CodecError> {
        value.map_or(Ok(None), |value| self.encode(value, buffer))
    }

    /// Encodes into a new vector.
    pub fn to_vec(&self, value: Option<&T>) -> Result<Option<Vec<u8>>, CodecError> {
        let mut bytes = Vec::new();
        let is_present = self.encode_option(value, &mut bytes)?.is_some();
        Ok(is_present.then_some(bytes))
    }

    pub fn decode(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.codec.decode(&self.field, bytes)
    }

    pub fn decode_option(&self, bytes: Option<&[u8]>) -> Result<Option<T>, CodecError> {
        bytes.map(|bytes| self.decode(bytes)).transpose()
    }

    /// Decodes bytes that may be null.
    pub fn decode_nullable(&self, bytes: Option<&[u8]>) -> Result<T, CodecError> {
        match bytes {
            Some(bytes) => self.decode(bytes),
            None => self.codec.null().ok_or_else(|| unexpected_null(&self.field)),
        }
    }

    /// Decodes into `target`, and reuses the memory of the value that is there.
    #[inline]
    pub fn decode_into(&self, bytes: Option<&[u8]>, target: &mut Option<T>) -> Result<(), CodecError> {
        match (bytes, target) {
            (Some(bytes), Some(previous)) => self.codec.decode_into(&self.field, bytes, previous),
            (bytes, target) => self.decode_nullable(bytes).map(|value| *target = Some(value)),
        }
    }
}

fn unexpected_null(field: &Field) -> CodecError {
    let part = if field.is_key { "key" } else { "value" };
    CodecError::invalid(format!("the {part} is null; use the codec `Opt(..)` or `Ignore` to accept null"))
}
