//! The stages between a task and Kafka: converters, transforms and predicates. Each task has its own instances.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Data, Record, Result};

/// A header as it is stored in Kafka.
pub type RawHeader = vltava_client::Header;

/// The part of a record that a converter handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The key.
    Key,
    /// The value.
    Value,
    /// The value of each header.
    Header,
}

/// The outcome of a conversion.
#[derive(Clone, Debug, PartialEq)]
pub enum Step<T> {
    /// The conversion is complete.
    Done(T),
    /// The converter lacks something, such as a schema. The worker calls [`Converter::fetch`] and tries again.
    Fetch,
}

/// The output of a converter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoded<'a> {
    /// Kafka's null.
    Null,
    /// Bytes that are taken from the data without encoding.
    Borrowed(&'a [u8]),
    /// The bytes in the output buffer.
    Written,
}

/// Converts between data and bytes.
#[async_trait]
pub trait Converter: Send {
    /// Encodes a key, a value or a header's value for `topic`. `out` is empty, and holds the result if that is
    /// `Encoded::Written`. The converter may add to the record's `headers`.
    fn encode<'a>(
        &mut self,
        topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>>;

    /// Decodes a key, a value or a header's value of a record with these `headers`.
    fn decode(&mut self, topic: &str, bytes: Option<&Bytes>, headers: &[RawHeader]) -> Result<Step<Data>>;

    /// Fetches the data that the last conversion needed, such as a schema.
    async fn fetch(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Whether a transform keeps or drops a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The record continues to the next stage.
    Keep,
    /// The record is filtered out.
    Drop,
}

/// Changes single records.
pub trait Transform: Send {
    /// Changes the record in place. After an error, the worker discards the record.
    fn apply(&mut self, record: &mut Record) -> Result<Verdict>;
}

/// Selects the records that a transform applies to.
pub trait Predicate: Send {
    /// Whether the record is selected.
    fn test(&mut self, record: &Record) -> Result<bool>;
}
