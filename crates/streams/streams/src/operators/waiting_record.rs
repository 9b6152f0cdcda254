//! The value of a record that waits in a suppression buffer or a join's grace buffer, in Java's changelog format.

use crate::binary::{Reader, put_i64, put_sized};
use crate::task::{Context, Headers, RecordContext};

/// The length that marks an old value that equals the prior value.
const SAME_AS_PRIOR: i32 = -2;

pub(super) struct WaitingRecord<'a> {
    /// The topic, offset, timestamp and headers of the input record.
    pub record: RecordContext,
    /// The value that downstream operators last saw.
    pub prior: Option<&'a [u8]>,
    /// The value before the last update. Only Java uses it.
    pub old: Option<&'a [u8]>,
    pub new: Option<&'a [u8]>,
    /// The time at which a key's wait in a suppression buffer starts. A grace buffer does not use it.
    pub buffer_time: i64,
}

impl<'a> WaitingRecord<'a> {
    /// Writes the record's context, the prior, old and new values, and the buffer time. `put_sized` writes a length and
    /// the bytes, or -1 for null.
    pub fn encode(&self, cx: &Context) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        let record = &self.record;
        put_i64(&mut out, record.timestamp);
        put_i64(&mut out, record.offset);
        // A record that a timer (a punctuation) has emitted has no topic. The partition is that of the task.
        put_sized(&mut out, Some(record.topic.map_or("", |topic| cx.topic_name(topic)).as_bytes()));
        out.extend_from_slice(&cx.partition.to_be_bytes());
        out.extend_from_slice(&(Headers(&record.headers).count() as i32).to_be_bytes());
        // The headers are already in this format.
        out.extend_from_slice(&record.headers);
        put_sized(&mut out, self.prior);
        if self.old.is_some() && self.old == self.prior {
            out.extend_from_slice(&SAME_AS_PRIOR.to_be_bytes());
        } else {
            put_sized(&mut out, self.old);
        }
        put_sized(&mut out, self.new);
        put_i64(&mut out, self.buffer_time);
        out
    }

    /// Returns `None` if the bytes are corrupt. The old value is not read.
    pub fn decode(cx: &Context, bytes: &'a [u8]) -> Option<WaitingRecord<'a>> {
        let mut reader = Reader(bytes);
        let timestamp = reader.i64()?;
        let offset = reader.i64()?;
        // An empty or unknown name gives a record without a topic.
        let topic = cx.find_topic(str::from_utf8(reader.sized()??).ok()?);
        let _partition = reader.i32()?;
        let header_count = reader.i32()?;
        let mut headers = Vec::new();
        for _ in 0..header_count {
            Headers::append(&mut headers, reader.sized()??, reader.sized()?);
        }
        let prior = reader.sized()?;
        // `SAME_AS_PRIOR` is negative, so it is skipped like null.
        let _old = reader.sized()?;
        let new = reader.sized()?;
        let record = RecordContext { topic, offset, timestamp, headers };
        Some(WaitingRecord { record, prior, old: None, new, buffer_time: reader.i64()? })
    }
}
