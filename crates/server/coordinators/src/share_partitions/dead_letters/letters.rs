//! Encodes a batch of dead letters, in a form that their topic accepts.
//!
//! A *letter* is the record in a dead letter topic that reports one record which a share group has failed to process.

use batch::{BatchBuilder, Codec, Compression, Record, RecordPart};
use bytes::Bytes;
use shares::partition::DeadLetter;
use types::{ErrorCode, NO_TIMESTAMP};

use super::DeadLetterError;
use super::originals::{Original, Originals};
use super::target::Target;
use crate::share_partitions::{LedPartition, truncation};

/// The size of a batch. Its first letter may be larger.
const MAX_BATCH_BYTES: usize = 256 * 1024;
/// A letter that has passed through this many dead letter topics counts as looping.
const MAX_PATH_TOPICS: usize = 16;
const MAX_PATH_BYTES: usize = MAX_PATH_TOPICS * 250;

const GROUP_HEADER: &str = "__dlq.errors.group";
/// The copy of the record's key, in a compacted topic.
const KEY_HEADER: &str = "vltava.dlq.key";
/// The dead letter topics that the record has come through, separated by commas.
const PATH_HEADER: &str = "vltava.dlq.path";

/// How the next batch is encoded.
pub(super) struct Form {
    copies: bool,
    /// The records come from a dead letter topic, so they may be letters themselves.
    may_loop: bool,
    max_letters: usize,
    /// The first letter does not fit with its copy.
    is_too_large: bool,
    has_timestamps: bool,
}

/// The batch for the first letters that are due.
pub(super) struct Letters {
    /// `None` if all of them would loop.
    pub(super) batch: Option<Bytes>,
    /// The records that are done when the batch is stored, including those whose letter would loop.
    pub(super) handled: usize,
    /// The letters in the batch.
    pub(super) written: usize,
    /// The letters that lack their copy because the record was deleted.
    pub(super) missing: i64,
}

impl Form {
    /// With `copies`, a letter holds the key and the value of its record.
    pub(super) fn new(copies: bool, may_loop: bool, max_letters: usize) -> Form {
        Form { copies, may_loop, max_letters, is_too_large: false, has_timestamps: true }
    }

    /// Whether the failed records must be read from the log: to copy them, or to detect a loop.
    pub(super) fn reads(&self) -> bool {
        self.copies || self.may_loop
    }

    /// Changes the form after the topic has rejected these letters. Returns false if no form can help.
    /// A batch that is too large is halved, and a single letter then loses its copy.
    pub(super) fn simplify(&mut self, code: ErrorCode, rejected: &Letters) -> bool {
        let is_too_large = matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge);
        if is_too_large && rejected.handled > 1 {
            self.max_letters = rejected.handled / 2;
        } else if is_too_large && self.copies && !self.is_too_large {
            self.max_letters = 1;
            self.is_too_large = true;
        } else if code == ErrorCode::InvalidTimestamp && self.has_timestamps {
            // The topic's limits do not apply to a record without a timestamp.
            self.has_timestamps = false;
        } else {
            return false;
        }
        true
    }
}

/// The last header of this name, if its value is text.
fn header<'r>(record: &'r Record, name: &str) -> Option<&'r str> {
    let found = record.headers.iter().rfind(|header| header.key[..] == *name.as_bytes())?;
    str::from_utf8(found.value.as_deref()?).ok()
}

/// The header that names the schema of a key or a value. A copy cannot be decoded without it.
fn schema_header(record: &Record, part: RecordPart) -> Option<(&[u8], Option<&[u8]>)> {
    let found = record.headers.iter().rfind(|header| header.key[..] == *part.header())?;
    Some((&found.key[..], found.value.as_deref()))
}

/// The dead letter topics that a record of `topic` has been in, if it is a dead letter.
fn path_of(record: &Record, topic: &str) -> Option<String> {
    // Only a dead letter has this header.
    header(record, GROUP_HEADER)?;
    let earlier = header(record, PATH_HEADER).filter(|path| path.len() <= MAX_PATH_BYTES);
    Some(earlier.map_or_else(|| topic.to_owned(), |earlier| format!("{earlier},{topic}")))
}

/// Whether a letter with this path would return to a topic that it has been in, or has passed through too many.
fn is_loop(path: &str, target: &str) -> bool {
    path.split(',').any(|topic| topic == target) || path.split(',').count() >= MAX_PATH_TOPICS
}

impl LedPartition {
    /// Builds one batch with as many of the letters in `due` as fit, in their order. Each names a failed record of this
    /// partition by its offset. `target` is the partition of the dead letter topic, and `self.key` names the share
    /// partition: the group, topic id and partition.
    pub(super) fn build(&self, due: &[DeadLetter], form: &Form, target: &Target) -> Result<Letters, DeadLetterError> {
        let timestamp = if form.has_timestamps { self.shares.parts.clock.now_ms() } else { NO_TIMESTAMP };
        let topic = self.partition.topic_name();
        let number = self.key.partition.to_string();
        let topic_id = self.key.topic_id.to_string();
        // These are the log's leader epochs with their start offsets. The call fails if this broker has ceased to lead.
        let epochs = truncation::epochs_of(&self.partition).map_err(DeadLetterError::Epochs)?;

        // This reads the failed records from the log. One is `Deleted` if retention or compaction has removed it, and
        // `Unreadable` if its batch cannot be decoded within the broker's limits.
        let mut originals = Originals::of(&self.partition);
        let mut builder = BatchBuilder::new(0);
        let mut handled = 0;
        let mut missing = 0;

        for letter in due.iter().take(form.max_letters) {
            let original = match form.reads().then(|| originals.find(letter.offset)).transpose() {
                // Without copies, the record is read only to detect a loop. If the read fails, the letter is written
                // anyway, because a loop would be detected on its next pass.
                Err(_) if !form.copies => None,
                // The letters so far are written, and the error comes up again at the start of the next batch.
                Err(_) if handled > 0 => break,
                found => found?,
            };
            let record = if let Some(Original::Found(record)) = &original { Some(record) } else { None };
            let path = record.filter(|_| form.may_loop).and_then(|record| path_of(record, topic));
            // The record is a dead letter already, and another letter would loop. It is done without one, and stays in
            // its topic.
            if path.as_ref().is_some_and(|path| is_loop(path, &target.name)) {
                handled += 1;
                continue;
            }

            let offset = letter.offset.to_string();
            let count = letter.delivery_count.to_string();
            let epoch = truncation::epoch_at(&epochs, letter.offset).to_string();
            let mut headers = vec![
                ("__dlq.errors.topic", topic),
                ("__dlq.errors.partition", number.as_str()),
                ("__dlq.errors.offset", offset.as_str()),
                (GROUP_HEADER, self.key.group.as_str()),
                ("__dlq.errors.delivery.count", count.as_str()),
                ("__dlq.errors.message", letter.cause.message()),
                // A recreated topic and an unclean leader reuse offsets, so these two identify the record.
                ("vltava.dlq.topic.id", topic_id.as_str()),
                ("vltava.dlq.leader.epoch", epoch.as_str()),
            ];
            headers.extend(path.as_deref().map(|path| (PATH_HEADER, path)));

            let mut key = None;
            let mut value = None;
            let mut schema_headers = Vec::new();
            // A letter that should have a copy but has none says why in a header.
            match original.as_ref().filter(|_| form.copies) {
                None => {}
                Some(Original::Deleted) => headers.push(("vltava.dlq.missing", "true")),
                Some(Original::Unreadable) => headers.push(("vltava.dlq.omitted", "unreadable")),
                Some(Original::Found(_)) if form.is_too_large => headers.push(("vltava.dlq.omitted", "too-large")),
                Some(Original::Found(record)) => {
                    key = record.key.as_deref();
                    value = record.value.as_deref();
                    // In a compacted topic, the letter has a key of its own, which has no schema.
                    if key.is_some() && !target.is_compacted {
                        schema_headers.extend(schema_header(record, RecordPart::Key));
                    }
                    if value.is_some() {
                        schema_headers.extend(schema_header(record, RecordPart::Value));
                    }
                }
            }

            let unique_key;
            let mut copied_key = None;
            if target.is_compacted {
                // Compaction must keep the letter, so it has a key of its own and is no tombstone.
                unique_key = format!("{}:{offset}:{epoch}", self.key);
                // This header names the parts of the letter that are placeholders instead of copies.
                headers.push(("vltava.dlq.placeholder", if value.is_some() { "key" } else { "key,value" }));
                // The record's own key moves into a header.
                copied_key = key.replace(unique_key.as_bytes());
                value = value.or(Some(&[]));
            }

            let headers = headers.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
            let headers = headers.chain(copied_key.map(|key| (KEY_HEADER.as_bytes(), Some(key))));
            let headers = headers.chain(schema_headers);
            let size = builder.size() + builder.size_of_record(timestamp, key, value, headers.clone());
            // The first letter is always taken. If the topic rejects it as too large, the next attempt omits its copy
            // (`Form::simplify`).
            if size > target.max_bytes.min(MAX_BATCH_BYTES) && !builder.is_empty() {
                break;
            }
            builder.append_record(timestamp, key, value, headers);
            missing += i64::from(form.copies && matches!(original, Some(Original::Deleted)));
            handled += 1;
        }

        // The record may have fitted into its own topic only because it was compressed.
        let codec = if builder.size() > target.max_bytes { Codec::Zstd } else { Codec::None };
        let written = builder.count() as usize;
        let batch = (written > 0).then(|| builder.compression(Compression::new(codec)).build()).transpose()?;
        Ok(Letters { batch, handled, written, missing })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_loops_if_it_has_been_in_the_target_or_in_too_many_topics() {
        let path = |headers: &[(&str, &str)]| {
            let mut builder = BatchBuilder::new(0);
            builder.append_record(0, None, None, headers.iter().map(|it| (it.0.as_bytes(), Some(it.1.as_bytes()))));
            let record = batch::Records::new(&builder.build().unwrap()).unwrap().next().unwrap().unwrap();
            path_of(&record, "dlq.b")
        };
        assert_eq!(path(&[]), None);
        let second = path(&[(GROUP_HEADER, "g"), (PATH_HEADER, "dlq.a")]).unwrap();
        assert_eq!(
            ["dlq.a", "dlq.b", "dlq.c", "dlq"].map(|target| is_loop(&second, target)),
            [true, true, false, false]
        );
        assert!(is_loop(&["dlq.a"; MAX_PATH_TOPICS].join(","), "dlq.c"));
    }
}
