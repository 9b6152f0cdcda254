//! Records as bytes in reused buffers: the inputs and the output of a task.

use crate::binary::{Reader, put_sized};
use crate::topology::TopicId;

/// The headers of a record, in order. Each is a key and a value that may be null.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headers<'a>(pub(crate) &'a [u8]);

impl Headers<'_> {
    /// Appends a header to encoded headers. The format is that of Java's buffer changelogs, without the count.
    pub(crate) fn append(encoded: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) {
        put_sized(encoded, Some(key));
        put_sized(encoded, value);
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let mut reader = Reader(self.0);
        // `sized` reads a length and that many bytes, or null. A key cannot be null, and the end of the bytes ends the
        // iteration.
        let header = (reader.sized()??, reader.sized()?);
        self.0 = reader.0;
        Some(header)
    }
}

/// A borrowed record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordRef<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub timestamp: i64,
    pub headers: Headers<'a>,
}

/// How the partition of an output record is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The record has no key, so the producer chooses.
    Any,
    Partition(i32),
    /// The partition is this number modulo the partition count.
    Hash(u32),
}

impl Route {
    /// The route that Kafka's default partitioner gives a key.
    #[inline]
    pub fn of_key(key: Option<&[u8]>) -> Route {
        // Kafka clears the sign bit of the hash before it takes the remainder.
        key.map_or(Route::Any, |key| Route::Hash(vltava_client::murmur2(key) & 0x7fff_ffff))
    }

    /// Returns the partition in a topic with `partitions` partitions, or `None` if any will do.
    pub fn partition(self, partitions: i32) -> Option<i32> {
        match self {
            Route::Any => None,
            Route::Partition(partition) => Some(partition),
            Route::Hash(hash) => Some((hash % partitions.max(1).cast_unsigned()).cast_signed()),
        }
    }
}

/// Where an output record goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub topic: TopicId,
    pub route: Route,
}

/// A queue of records, each with a tag of type `T`. It allocates only when it grows.
pub(crate) struct RecordQueue<T> {
    bytes: Vec<u8>,
    entries: Vec<Entry<T>>,
    /// The number of entries that were popped.
    head: usize,
}

struct Entry<T> {
    tag: T,
    timestamp: i64,
    start: usize,
    /// The lengths of the key and the value, or `None` for null.
    key: Option<u32>,
    value: Option<u32>,
    headers: u32,
}

/// The capacity that an emptied queue keeps in each of its buffers. One large record can need more.
const MAX_KEPT_BYTES: usize = 8 << 20;

impl<T> Default for RecordQueue<T> {
    fn default() -> Self {
        RecordQueue { bytes: Vec::new(), entries: Vec::new(), head: 0 }
    }
}

impl<T: Copy> RecordQueue<T> {
    /// Copies a record to the end of the queue.
    #[inline]
    pub fn push(&mut self, tag: T, record: RecordRef<'_>) {
        // `head` counts the popped records, and `len` the others. Reclaim the popped ones once they are at least half
        // of all, so that the cost per record stays constant.
        if self.head > 0 && self.head >= self.len() {
            self.compact();
        }
        let length = |bytes: &[u8]| bytes.len() as u32;
        let RecordRef { key, value, timestamp, headers: Headers(headers) } = record;
        let start = self.bytes.len();
        self.entries.push(Entry {
            tag,
            timestamp,
            start,
            key: key.map(length),
            value: value.map(length),
            headers: length(headers),
        });
        self.bytes.extend_from_slice(key.unwrap_or_default());
        self.bytes.extend_from_slice(value.unwrap_or_default());
        if !headers.is_empty() {
            self.bytes.extend_from_slice(headers);
        }
    }

    /// Moves the remaining records to the front.
    #[cold]
    fn compact(&mut self) {
        let popped_bytes = self.popped_bytes();
        self.bytes.drain(..popped_bytes);
        self.entries.drain(..self.head);
        for entry in self.entries.iter_mut() {
            entry.start -= popped_bytes;
        }
        self.head = 0;
    }

    /// The bytes at the start of the buffer that belong to popped records.
    fn popped_bytes(&self) -> usize {
        self.entries.get(self.head).map_or(self.bytes.len(), |entry| entry.start)
    }

    #[inline]
    pub fn front(&self) -> Option<(T, RecordRef<'_>)> {
        self.entries.get(self.head).map(|entry| self.read(entry))
    }

    pub fn pop(&mut self) {
        self.head = self.entries.len().min(self.head + 1);
    }

    pub fn iter(&self) -> impl Iterator<Item = (T, RecordRef<'_>)> {
        self.entries[self.head..].iter().map(|entry| self.read(entry))
    }

    #[inline(always)]
    fn read(&self, entry: &Entry<T>) -> (T, RecordRef<'_>) {
        // The key, the value and the headers lie one after another in the buffer.
        let mut end = entry.start;
        let mut take = |length: u32| {
            end += length as usize;
            &self.bytes[end - length as usize..end]
        };
        let key = entry.key.map(&mut take);
        let value = entry.value.map(&mut take);
        (entry.tag, RecordRef { key, value, timestamp: entry.timestamp, headers: Headers(take(entry.headers)) })
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.entries.clear();
        self.bytes.shrink_to(MAX_KEPT_BYTES);
        self.entries.shrink_to(MAX_KEPT_BYTES / size_of::<Entry<T>>());
        self.head = 0;
    }

    pub fn len(&self) -> usize {
        self.entries.len() - self.head
    }

    /// The memory of the records in the queue.
    pub fn bytes(&self) -> usize {
        self.bytes.len() - self.popped_bytes() + self.len() * size_of::<Entry<T>>()
    }
}
