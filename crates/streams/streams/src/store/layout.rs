//! The local keys of each kind of store.
//!
//! Changelog keys are Java's. They end with the time, so they sort neither by time nor reliably by key. Locally, a
//! store with a time keeps each entry under its key, and keeps an index by time for expiry and for closing windows:
//!
//! ```text
//! plain entry   0x00 key                              -> timestamp value
//! timed entry   0x00 length key time discriminator    -> timestamp value (empty for a deleted version)
//! time index    0x01 time discriminator key           -> empty
//! store time    0x02                                  -> the largest time that was put
//! ```

use crate::Headers;
use crate::binary::{Reader, put_i64, put_sized, split_last_i32, split_last_i64};
use crate::codec::{put_session_suffix, put_window_suffix};

pub(super) const ENTRY: u8 = 0;
pub(super) const INDEX: u8 = 1;
pub(super) const STORE_TIME_KEY: &[u8] = &[2];
/// The cluster whose changelog the store has followed.
pub(crate) const CLUSTER_KEY: &[u8] = &[3];
/// What the store was built for. It stands in for the group's record if the offsets have expired or were reset.
pub(crate) const DEFINITION_KEY: &[u8] = &[4];

/// The header of a changelog record that undoes a write to a timed store. It has the store's time before that write.
pub(crate) const REWIND_HEADER: &str = "vltava.store.time";

/// The kind of a store, which decides its changelog keys and topic configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    KeyValue,
    /// A key-value store whose changelog records have the version header of Java's suppression buffer.
    Suppress,
    /// The time is the window's start.
    Window {
        size: i64,
    },
    /// The time is the record's, and the discriminator is a sequence number.
    Join,
    /// The time is the session's end, and the discriminator is its start.
    Session,
    /// The time is the version's timestamp.
    Versioned,
}

/// The parts of the key of an entry with a time.
#[derive(Clone, Copy)]
pub(super) struct TimedKey<'a> {
    pub key: &'a [u8],
    pub time: i64,
    pub discriminator: i64,
}

/// Commits save this text, so it must not change.
impl std::fmt::Display for Layout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Layout::KeyValue => "key-value",
            Layout::Suppress => "suppression",
            Layout::Window { .. } => "window",
            Layout::Join => "join",
            Layout::Session => "session",
            Layout::Versioned => "versioned",
        })
    }
}

impl Layout {
    pub fn is_timed(self) -> bool {
        !matches!(self, Layout::KeyValue | Layout::Suppress)
    }

    /// The headers of a changelog record with a value. Java recognizes a suppression buffer's format by `v` = 3.
    pub fn changelog_headers(self) -> Headers<'static> {
        // This is one encoded header. Its key `v` and its value 3 each follow a length of four bytes.
        Headers(if self == Layout::Suppress { b"\0\0\0\x01v\0\0\0\x01\x03" } else { &[] })
    }

    /// The time in the changelog key of a timed store.
    pub fn time_of(self, key: &[u8], timestamp: i64) -> Option<i64> {
        self.split(key, timestamp).filter(|_| self.is_timed()).map(|key| key.time)
    }

    /// Builds the changelog key, as the inverse of [`Layout::split`]. The discriminator distinguishes the entries of
    /// one key and time.
    pub(super) fn join(self, parts: TimedKey<'_>) -> Vec<u8> {
        let mut key = parts.key.to_vec();
        match self {
            // Java's key ends with the time and a sequence number of four bytes.
            Layout::Window { .. } | Layout::Join => put_window_suffix(&mut key, parts.time, parts.discriminator as i32),
            // The arguments are the session's start and end. The key gets the end first.
            Layout::Session => put_session_suffix(&mut key, parts.discriminator, parts.time),
            // A versioned store has its time in the record's timestamp, and the other layouts have none.
            _ => {}
        }
        key
    }

    /// Splits the changelog key of a timed store. Returns `None` if it is too short.
    /// `timestamp` is the record's, and is used only by a layout that has no time in its key.
    pub(super) fn split(self, key: &[u8], timestamp: i64) -> Option<TimedKey<'_>> {
        let (rest, discriminator) = match self {
            Layout::Window { .. } | Layout::Join => split_last_i32(key).map(|(rest, number)| (rest, number.into()))?,
            Layout::Session => split_last_i64(key)?,
            _ => return Some(TimedKey { key, time: timestamp, discriminator: 0 }),
        };
        split_last_i64(rest).map(|(key, time)| TimedKey { key, time, discriminator })
    }
}

impl<'a> TimedKey<'a> {
    /// The lowest position of `key` at `time`.
    /// Times are compared as big-endian bytes, where a negative one would sort last, so it counts as 0.
    pub fn first(key: &'a [u8], time: i64) -> TimedKey<'a> {
        TimedKey { key, time: time.max(0), discriminator: 0 }
    }

    pub fn entry_key(self) -> Vec<u8> {
        // The kind, the key's length, the time and the discriminator take 1 + 4 + 8 + 8 bytes.
        let mut out = Vec::with_capacity(self.key.len() + 21);
        out.push(ENTRY);
        put_sized(&mut out, Some(self.key));
        put_i64(&mut out, self.time);
        put_i64(&mut out, self.discriminator);
        out
    }

    pub fn index_key(self) -> Vec<u8> {
        [&[INDEX][..], &self.time.to_be_bytes(), &self.discriminator.to_be_bytes(), self.key].concat()
    }

    pub fn from_entry_key(local: &'a [u8]) -> Option<TimedKey<'a>> {
        let mut reader = Reader(local.get(1..)?);
        // `sized` reads a length and that many bytes. Its outer `None` is a short input, and its inner one is null.
        Some(TimedKey { key: reader.sized()??, time: reader.i64()?, discriminator: reader.i64()? })
    }

    pub fn from_index_key(local: &'a [u8]) -> Option<TimedKey<'a>> {
        let mut reader = Reader(local.get(1..)?);
        Some(TimedKey { time: reader.i64()?, discriminator: reader.i64()?, key: reader.0 })
    }
}

pub(super) fn plain_key(key: &[u8]) -> Vec<u8> {
    [&[ENTRY], key].concat()
}
