//! Reads topics as a stream.

use std::sync::Arc;

use super::stream::{Extractor, Partitioning, StreamPort};
use crate::codec::{Codec, CodecError, Field, SharedCodec};
use crate::data::MAX_TIMESTAMP;
use crate::error::Flow;
use crate::store::Codecs;
use crate::task::{Context, RecordRef, Slot};
use crate::topology::{Source, TopicId};
use crate::{BoxError, Data, FailureKind, Stream, Topology};

/// One or more topic names. A name, an array of names and a `Vec<String>` convert to it.
#[derive(Clone, Debug)]
pub struct Topics(Vec<String>);

impl From<&str> for Topics {
    fn from(name: &str) -> Topics {
        Topics(vec![name.to_owned()])
    }
}

impl From<String> for Topics {
    fn from(name: String) -> Topics {
        Topics(vec![name])
    }
}

impl<const N: usize> From<[&str; N]> for Topics {
    fn from(names: [&str; N]) -> Topics {
        Topics(names.map(str::to_owned).into())
    }
}

impl From<Vec<String>> for Topics {
    fn from(names: Vec<String>) -> Topics {
        Topics(names)
    }
}

/// The decoded key and value of the record at the head of an input. The next record reuses their memory.
pub(super) type Decoded<K, V> = Slot<(Option<K>, Option<V>)>;

struct StreamSource<K, V> {
    codecs: Codecs<K, V>,
    decoded: Decoded<K, V>,
    extractor: Extractor<K, V>,
    next: StreamPort<K, V>,
}

impl<K: Data, V: Data> StreamSource<K, V> {
    /// Checks that the record is in the partition to which the default partitioner sends its key, or a join would miss
    /// it. `bytes` is the key as it was read.
    #[inline(never)]
    fn check_partition(&self, cx: &mut Context, key: &K, bytes: &[u8]) -> Flow {
        let serde = &self.codecs.key;
        cx.with_buffer(|cx, buffer| {
            // Equal JSON keys can differ in spaces, escapes and order, so such a key is encoded again. Other keys keep
            // their bytes, because encoding them could register a schema.
            let may_be_json = matches!(bytes.first(), Some(b'{' | b'[' | b'"'));
            let encoded = if may_be_json { serde.encode(key, buffer).ok().flatten() } else { None };
            // `partition_key` is the part of the key that chooses the partition. It leaves out the times of a windowed
            // key.
            cx.check_partition(serde.codec.partition_key(encoded.unwrap_or(bytes)))
        })
    }
}

impl<K: Data, V: Data> Source for StreamSource<K, V> {
    /// Decodes the record into the task's slot, and returns its timestamp. `in_part` notes for the error handler
    /// whether the key or the value has failed.
    fn decode(&self, cx: &mut Context, record: &RecordRef<'_>) -> Result<i64, CodecError> {
        let (key, value) = cx.state(self.decoded);
        if let Err(error) = self.codecs.key.decode_into(record.key, key) {
            return Err(cx.in_part(crate::RecordPart::Key, error));
        }
        if let Err(error) = self.codecs.value.decode_into(record.value, value) {
            return Err(cx.in_part(crate::RecordPart::Value, error));
        }
        Ok(match (self.extractor.get(), key, value) {
            (Some(extract), Some(key), Some(value)) => extract(key, value).map_err(CodecError::Invalid)?,
            _ => record.timestamp,
        })
    }

    /// Passes the record that `decode` has left in the slot to the operators.
    fn forward(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow {
        cx.with_state(self.decoded, |cx, decoded| match decoded {
            (Some(key), Some(value)) => {
                // `hashed_inputs` are the inputs whose keys must have been partitioned with murmur2.
                if !cx.config.hashed_inputs.is_empty()
                    && let Some(bytes) = record.key
                {
                    self.check_partition(cx, key, bytes)?;
                }
                if !cx.config.grouped_inputs.is_empty()
                    && let Some(bytes) = record.key
                {
                    cx.check_grouping(self.codecs.key.codec.partition_key(bytes))?;
                }
                self.next.send(cx, key, value)
            }
            // This does not occur, because a successful `decode` sets both.
            _ => Ok(()),
        })
    }
}

impl Topology {
    /// Reads one or more topics as a stream. A topology can read each topic once.
    pub fn stream<K: Data, V: Data>(
        &self,
        topics: impl Into<Topics>,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> Stream<K, V> {
        self.external_stream(topics.into(), SharedCodec::new(key), SharedCodec::new(value))
    }

    /// The body of `stream`. The topics are *external*: the user manages them, unlike changelogs and repartition
    /// topics.
    fn external_stream<K: Data, V: Data>(
        &self,
        topics: Topics,
        key: SharedCodec<K>,
        value: SharedCodec<V>,
    ) -> Stream<K, V> {
        // The empty list means that the node has no parents.
        let mut stream = Stream::of(self, self.add_node("source", &[]));
        // All topics share one timestamp extractor. It stays empty, so that the records' own timestamps apply, unless
        // `with_timestamps` sets it later.
        let extractor = Extractor::default();
        if topics.0.is_empty() {
            // This only records the mistake, which the topology's validation reports.
            self.reject("a stream has an empty list of topics; name at least one".to_owned());
        }
        for name in &topics.0 {
            let codecs = self.read_codecs(name, key.clone(), value.clone());
            self.read_into(&stream, self.external_topic(name), codecs, extractor.clone());
        }
        // Later operators use the value codec to recognize values that were read as null.
        stream.value_codec = Some(value);
        stream.extractor = Some(extractor);
        stream
    }

    /// Binds codecs to a topic that is only read.
    pub(super) fn read_codecs<K: Data, V: Data>(
        &self,
        topic: &str,
        key: SharedCodec<K>,
        value: SharedCodec<V>,
    ) -> Codecs<K, V> {
        Codecs { key: self.bind(key, Field::key(topic)), value: self.bind(value, Field::value(topic)) }
    }

    /// Makes `topic` a source of `stream`.
    pub(super) fn read_into<K: Data, V: Data>(
        &self,
        stream: &Stream<K, V>,
        topic: TopicId,
        codecs: Codecs<K, V>,
        extractor: Extractor<K, V>,
    ) {
        let source = StreamSource { codecs, decoded: self.slot(), extractor, next: stream.port.clone() };
        self.add_source(stream.node, topic, Arc::new(source));
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Sets the timestamp of each record, in milliseconds. A negative timestamp goes to the error handler.
    ///
    /// Directly after [`Topology::stream`], this is Java's timestamp extractor. It then applies to every use of that
    /// stream, and also decides the order among the task's inputs and the task's stream time.
    pub fn with_timestamps(&self, extract: impl Fn(&K, &V) -> i64 + Send + Sync + 'static) -> Stream<K, V, P> {
        self.try_with_timestamps(move |key, value| Ok(extract(key, value)))
    }

    /// Like [`with_timestamps`](Stream::with_timestamps). An error goes to the error handler.
    pub fn try_with_timestamps(
        &self,
        extract: impl Fn(&K, &V) -> Result<i64, BoxError> + Send + Sync + 'static,
    ) -> Stream<K, V, P> {
        // Only a stream that comes directly from a topic has an extractor.
        if let Some(extractor) = &self.extractor {
            if extractor.set(Box::new(extract)).is_err() {
                self.topology.reject("a source has two timestamp extractors; call `with_timestamps` once".to_owned());
            }
            return self.clone();
        }
        // `check_timestamp` fails if a timestamp does not seem to be in milliseconds. `cx.at` forwards the
        // record with the new timestamp.
        self.pipe(self.child_with_values("timestamps"), move |cx, key, value, next| match extract(key, value) {
            Ok(timestamp @ 0..=MAX_TIMESTAMP) => match cx.check_timestamp(timestamp) {
                Ok(()) => cx.at(timestamp, |cx| next.send(cx, key, value)),
                Err(error) => cx.fail(FailureKind::Process, error),
            },
            Err(error) => cx.fail(FailureKind::Process, error),
            Ok(timestamp) => cx.fail(FailureKind::Process, format!("the timestamp {timestamp} is out of range").into()),
        })
    }
}
