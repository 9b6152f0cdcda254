//! `vltava-deleted-offsets`: the furthest [`Deletion`] of each log in a directory. Kafka ignores it.
//!
//! ```text
//! 1
//! <topic> <partition> <topic id> <offset> <leader epoch> <CRC-32C of the preceding fields, in hexadecimal>
//! ```
//!
//! Other replicas delete records based on these lines, so a line with a wrong CRC is skipped.

use std::collections::BTreeMap;
use std::fmt::Write;

use types::{TopicPartition, Uuid};

use crate::log::Deletion;

const VERSION: &str = "1";

/// The topic id and the deletion of each partition.
/// A deletion is the offset and leader epoch up to which a leader has deleted records that retention would keep.
pub(crate) type Deletions = BTreeMap<TopicPartition, (Uuid, Deletion)>;

pub(crate) fn encode(deletions: &Deletions) -> Vec<u8> {
    let mut text = format!("{VERSION}\n");
    for (TopicPartition { topic, partition }, (topic_id, Deletion { offset, epoch })) in deletions {
        let line = format!("{topic} {partition} {topic_id} {offset} {epoch}");
        let _ = writeln!(text, "{line} {:08x}", crc_fast::crc32_iscsi(line.as_bytes()));
    }
    text.into_bytes()
}

/// Returns the valid lines. A file of another version has none.
pub(crate) fn decode(content: &[u8]) -> Deletions {
    let text = String::from_utf8_lossy(content);
    let mut lines = text.lines();
    if lines.next() == Some(VERSION) { lines.filter_map(decode_line).collect() } else { Deletions::new() }
}

fn decode_line(line: &str) -> Option<(TopicPartition, (Uuid, Deletion))> {
    let (line, crc) = line.rsplit_once(' ')?;
    u32::from_str_radix(crc, 16).ok().filter(|crc| *crc == crc_fast::crc32_iscsi(line.as_bytes()))?;
    let mut words = line.split(' ');
    let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    let topic_id = words.next()?.parse().ok()?;
    Some((partition, (topic_id, Deletion { offset: words.next()?.parse().ok()?, epoch: words.next()?.parse().ok()? })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_flip_or_truncation_never_yields_a_wrong_deletion() {
        let entry = |number, offset| {
            (TopicPartition::new("t", number), (Uuid::from_bytes([7; 16]), Deletion { offset, epoch: 3 }))
        };
        let deletions = Deletions::from([entry(0, 50), entry(1, 1_234)]);
        let content = encode(&deletions);
        assert_eq!(decode(&content), deletions);
        for bit in 0..content.len() * 8 {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let mut decoded = decode(&flipped).into_iter().chain(decode(&content[..bit / 8]));
            assert!(decoded.all(|(name, found)| deletions.get(&name) == Some(&found)), "bit {bit}");
        }
    }
}
