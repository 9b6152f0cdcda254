//! A codec with its type erased, and one that is bound to the place where it is used.

use std::sync::Arc;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;

use super::{Codec, CodecError, Fetch, Field};

/// The number of keys with which a store tests that its key codec is deterministic.
const KEY_TESTS: isize = 64;

/// A codec behind a pointer, so that operators are generic over the data types only.
pub(crate) struct SharedCodec<T>(Arc<dyn Codec<T>>);

impl<T: 'static> SharedCodec<T> {
    pub fn new(codec: impl Codec<T>) -> SharedCodec<T> {
        SharedCodec(Arc::new(codec))
    }

    /// Binds the codec to the place where it is used. A store's codec also gets a check of what it encodes.
    pub fn bound(&self, field: Field) -> Serde<T> {
        let check = match field.store {
            Some(_) if field.is_key => Check::Key(Arc::new(KEY_TESTS.into())),
            // `reads_back` is true if the codec is certain to decode all that it encodes, so that it needs no check.
            Some(_) if !self.0.reads_back() => Check::Value,
            _ => Check::None,
        };
        Serde { codec: self.clone(), field, check }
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

/// A codec together with its [`Field`].
#[derive(Clone)]
pub(crate) struct Serde<T> {
    pub codec: SharedCodec<T>,
    pub field: Field,
    check: Check,
}

/// What a store tests after encoding.
#[derive(Clone)]
enum Check {
    None,
    /// The value can be decoded.
    Value,
    /// Equal keys have equal bytes. The number counts the remaining tests.
    Key(Arc<AtomicIsize>),
}

impl<T: 'static> Serde<T> {
    /// Replaces the content of `buffer` with the bytes of `value`, and returns them. Returns `None` for null.
    #[inline]
    pub fn encode<'a>(&self, value: &T, buffer: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>, CodecError> {
        buffer.clear();
        if self.codec.is_null(value) {
            return Ok(None);
        }
        let checked = self.codec.encode(&self.field, value, buffer).and_then(|()| match &self.check {
            Check::Value => self.check_value(buffer),
            Check::Key(remaining) if remaining.load(Relaxed) > 0 => self.check_key(buffer, remaining),
            _ => Ok(()),
        });
        checked.map_err(|error| self.unwritable(error))?;
        Ok(Some(buffer))
    }

    /// Fails if the codec cannot decode the bytes that it has written, so that no unreadable value enters a store.
    fn check_value(&self, bytes: &[u8]) -> Result<(), CodecError> {
        match self.codec.decode(&self.field, bytes) {
            // A codec that must first fetch something cannot be tested, and is trusted.
            Ok(_) | Err(CodecError::NotReady(_)) => Ok(()),
            Err(error) => Err(error.reword(|cause| format!("the codec cannot read back what it wrote: {cause}"))),
        }
    }

    /// Decodes and encodes the key in `bytes` twice, and fails if the two results differ, as they can for hash maps
    /// with random seeds. A store looks keys up by their bytes, and could not find such a key again.
    ///
    /// A key that cannot be decoded or encoded again passes. Each pass counts `remaining` down, and the caller stops
    /// testing at zero, so that only the first keys pay for the test.
    #[cold]
    fn check_key(&self, bytes: &[u8], remaining: &AtomicIsize) -> Result<(), CodecError> {
        let copy = || {
            let key = self.codec.decode(&self.field, bytes).ok()?;
            let mut out = Vec::new();
            self.codec.encode(&self.field, &key, &mut out).ok().map(|()| out)
        };
        if copy().zip(copy()).is_none_or(|(first, second)| first == second) {
            remaining.fetch_sub(1, Relaxed);
            return Ok(());
        }
        let store = self.field.store.as_deref().unwrap_or_default();
        let problem = format!(
            "the key codec of store {store} gives equal keys different bytes; use a `BTreeMap` or a `BTreeSet`"
        );
        // The codec is at fault and not the record. `Unavailable` stops the task, whereas the application's error
        // handler could skip the record after an ordinary error.
        Err(CodecError::Unavailable(problem.into()))
    }

    /// Adds the store's name to an encoding error, if the codec belongs to a store.
    #[cold]
    fn unwritable(&self, error: CodecError) -> CodecError {
        let Some(store) = &self.field.store else { return error };
        error.reword(|cause| format!("cannot write to store {store}: {cause}"))
    }

    /// Adds the store's name and a remedy to a decoding error, if the codec belongs to a store.
    #[cold]
    fn unreadable(&self, error: CodecError) -> CodecError {
        let Field { store: Some(store), topic, .. } = &self.field else { return error };
        error.reword(|cause| {
            format!(
                "cannot decode an entry of store {store}: {cause}; use a codec that reads it, or produce a valid value \
                 or a tombstone for its key to the same partition of {topic}"
            )
        })
    }

    /// The same codec for bytes that are not stored, and so need not be read back.
    pub fn unstored(&self) -> Serde<T> {
        self.codec.bound(Field { store: None, ..self.field.clone() })
    }

    /// Like [`Serde::encode_option`], with the row's key in an error.
    pub fn encode_row<'a>(
        &self,
        key: &[u8],
        value: Option<&T>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>, CodecError> {
        self.encode_option(value, buffer).map_err(|error| error.of_key(key))
    }

    /// Like [`Serde::decode`], with the row's key in an error.
    pub fn decode_row(&self, key: &[u8], bytes: &[u8]) -> Result<T, CodecError> {
        self.decode(bytes).map_err(|error| error.of_key(key))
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
        self.codec.decode(&self.field, bytes).map_err(|error| self.unreadable(error))
    }

    /// Like `decode_row`, where absent bytes are an absent row. `key` is only for the error.
    pub fn decode_option(&self, key: &[u8], bytes: Option<&[u8]>) -> Result<Option<T>, CodecError> {
        bytes.map(|bytes| self.decode_row(key, bytes)).transpose()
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
