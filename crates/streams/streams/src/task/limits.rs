//! Finds the records that the producer or the broker would reject, while their input record is still known. After a
//! rejection, the error handler could no longer skip them: the whole batch and its transaction would have failed.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use batch::{BatchBuilder, HEADER_LENGTH};

use super::{Context, RecordRef, Stamp};
use crate::codec::CodecError;
use crate::topology::TopicId;

/// More than the lengths and deltas of one record take, with a [`Stamp`].
const MAX_RECORD_OVERHEAD: usize = 64;

/// What the output topics accept. The supervisor keeps it up to date.
#[derive(Debug)]
pub(crate) struct OutputLimits {
    /// The producer's limit for a record, and the key that sets it.
    producer: (usize, &'static str),
    /// By [`TopicId`]: `max.message.bytes`, and whether the topic is compacted.
    topics: Vec<(AtomicUsize, AtomicBool)>,
}

impl OutputLimits {
    /// The `topics` topics start without a limit and as not compacted, until their configurations are read.
    pub fn new(producer: (usize, &'static str), topics: usize) -> OutputLimits {
        OutputLimits { producer, topics: (0..topics).map(|_| (usize::MAX.into(), false.into())).collect() }
    }

    pub fn set(&self, topic: TopicId, max_bytes: usize, is_compacted: bool) {
        self.topics[topic.0].0.store(max_bytes, Relaxed);
        self.topics[topic.0].1.store(is_compacted, Relaxed);
    }
}

impl Context {
    /// Fails if `topic` is known to reject the record: for a null key if it is compacted, or for a size above the
    /// producer's or the topic's limit.
    #[inline]
    pub(super) fn check_output(&self, topic: TopicId, record: RecordRef<'_>) -> Result<(), CodecError> {
        // Only the test driver has no limits.
        let Some(limits) = &self.config.limits else { return Ok(()) };
        // This is the lowest limit so far, in bytes, with the name of the configuration key that sets it.
        let mut limit = limits.producer;
        // A topic that is chosen at run time has no entry, so only the producer's limit applies.
        if let Some((max_bytes, is_compacted)) = limits.topics.get(topic.0) {
            if record.key.is_none() && is_compacted.load(Relaxed) {
                return Err(self.missing_key(topic));
            }
            let max_bytes = max_bytes.load(Relaxed);
            if max_bytes < limit.0 {
                limit = (max_bytes, "max.message.bytes");
            }
        }

        // A cheap upper bound for a batch with only this record. The exact size is computed only near the limit.
        // `headers.0` has the encoded headers.
        let bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + record.headers.0.len();
        if bytes + HEADER_LENGTH + MAX_RECORD_OVERHEAD <= limit.0 {
            Ok(())
        } else {
            self.check_size(topic, record, limit)
        }
    }

    #[cold]
    fn missing_key(&self, topic: TopicId) -> CodecError {
        let topic = self.topic_name(topic);
        CodecError::invalid(format!("compacted topic {topic} rejects a null key (INVALID_RECORD); set a key"))
    }

    /// Fails if a batch with only this record exceeds `limit`. `key` is the configuration key to name in the error.
    #[cold]
    fn check_size(&self, topic: TopicId, record: RecordRef<'_>, (limit, key): (usize, &str)) -> Result<(), CodecError> {
        let headers: Vec<_> = record.headers.collect();
        // The zeros are timestamps. As the first record of its batch, the record has a timestamp delta of 0.
        let size =
            HEADER_LENGTH + BatchBuilder::new(0).size_of_record(0, record.key, record.value, headers.iter().copied());
        // The record may get a stamp, the header that names its commit. That can also lengthen the record's length
        // field by a byte.
        let size = size + self.stamp(topic).map_or(0, |_| Stamp::BYTES + 1);
        if size <= limit {
            return Ok(());
        }
        Err(CodecError::invalid(format!(
            "a record of {size} bytes for topic {} exceeds the limit of {limit} (MESSAGE_TOO_LARGE); raise `{key}`",
            self.topic_name(topic)
        )))
    }
}
