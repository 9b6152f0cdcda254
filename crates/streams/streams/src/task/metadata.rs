//! The metadata of a committed offset, in Kafka Streams' format: Base64 of a version, the partition's time, and
//! optionally named numbers. Java saves the last emitted close time of each window store there. This library also
//! saves each operator's stream time, which Java ignores.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::binary::{Reader, put_i64, put_sized};

/// The default of `offset.metadata.max.bytes`.
const MAX_BYTES: usize = 4096;
/// The longest entry of a `TopicMark`, in Base64.
const MAX_MARK_CHARS: usize = 60;
const VERSION: u8 = 2;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CommitMetadata {
    pub partition_time: i64,
    pub clocks: Vec<(String, i64)>,
}

impl CommitMetadata {
    /// The Base64 text. `partition_time` is the largest timestamp that was processed in the partition, and `clocks` has
    /// the named numbers. Integers are big-endian, and each name follows its 32-bit length.
    pub fn encode(&self) -> String {
        let mut bytes = vec![VERSION];
        put_i64(&mut bytes, self.partition_time);
        // Without named numbers, their count is omitted too.
        if !self.clocks.is_empty() {
            bytes.extend_from_slice(&(self.clocks.len() as i32).to_be_bytes());
        }
        for (name, time) in &self.clocks {
            put_sized(&mut bytes, Some(name.as_bytes()));
            put_i64(&mut bytes, *time);
        }
        STANDARD.encode(bytes)
    }

    /// Also encodes as many of the `optional` numbers as a broker accepts.
    pub fn encode_with(mut self, optional: impl Iterator<Item = (String, i64)>) -> String {
        // An entry has the name's length, the name and the number. The version, the time and the count precede the
        // entries.
        let size = |(name, _): &(String, i64)| 4 + name.len() + 8;
        let mut bytes = 1 + 8 + 4 + self.clocks.iter().map(size).sum::<usize>();
        // The broker's limit applies to the Base64 text, which takes 4 characters for 3 bytes.
        self.clocks.extend(optional.take_while(|entry| {
            bytes += size(entry);
            bytes <= MAX_BYTES / 4 * 3
        }));
        self.encode()
    }

    /// Whether [`encode_with`](CommitMetadata::encode_with) may have left out the mark of a topic.
    pub fn may_lack_marks(text: &str) -> bool {
        text.len() + MAX_MARK_CHARS > MAX_BYTES
    }

    /// The named numbers in the metadata of a committed offset.
    pub fn entries(text: &str) -> impl Iterator<Item = (String, i64)> + use<> {
        CommitMetadata::decode(text).into_iter().flat_map(|metadata| metadata.clocks)
    }

    /// The number with this name.
    pub fn number(text: &str, name: &str) -> Option<i64> {
        CommitMetadata::entries(text).find_map(|(saved, number)| (saved == name).then_some(number))
    }

    /// Returns the metadata with `entry` in place of the number whose name starts with `prefix`.
    /// Metadata that cannot be decoded is returned unchanged. If the result is too long for a broker, its last numbers
    /// are dropped.
    pub fn replace(text: &str, prefix: &str, entry: &(String, i64)) -> String {
        let Some(mut metadata) = CommitMetadata::decode(text) else { return text.to_owned() };
        let entries = std::mem::take(&mut metadata.clocks).into_iter();
        metadata.encode_with(entries.map(|old| if old.0.starts_with(prefix) { entry.clone() } else { old }))
    }

    /// Returns `None` for metadata that another tool wrote, such as an offset reset.
    pub fn decode(text: &str) -> Option<CommitMetadata> {
        let bytes = STANDARD.decode(text).ok()?;
        let mut reader = Reader(&bytes);
        reader.u8().filter(|version| (1..=VERSION).contains(version))?;
        let partition_time = reader.i64()?;
        let mut clocks = Vec::new();
        // The metadata may end before the count, and then has no named numbers.
        for _ in 0..reader.i32().unwrap_or(0) {
            // `sized` reads a 32-bit length and that many bytes. It fails both for missing bytes and for a null name.
            clocks.push((String::from_utf8(reader.sized()??.to_vec()).ok()?, reader.i64()?));
        }
        Some(CommitMetadata { partition_time, clocks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_numbers_stay_within_the_limit() {
        let optional = (0..1000).map(|number| (number.to_string(), number));
        let encoded = CommitMetadata { partition_time: 10, clocks: Vec::new() }.encode_with(optional);
        assert!((MAX_BYTES - 20..=MAX_BYTES).contains(&encoded.len()), "{}", encoded.len());
    }

    #[test]
    fn metadata_has_javas_bytes_and_foreign_text_is_ignored() {
        let plain = CommitMetadata { partition_time: 10, clocks: Vec::new() };
        assert_eq!(plain.encode(), "AgAAAAAAAAAK");
        let with_clock = CommitMetadata { partition_time: 10, clocks: vec![("counts".to_owned(), 7)] };
        assert_eq!(CommitMetadata::decode(&with_clock.encode()), Some(with_clock));
        for foreign in ["", "reset by an operator", "AgAA"] {
            assert_eq!(CommitMetadata::decode(foreign), None);
        }
    }
}
