//! `vltava-run`: the broker process that uses a log directory, and a lower bound for the end of each log. After an
//! unclean shutdown, startup checks the logs against it (`directory/run.rs`). Kafka ignores it.
//!
//! ```text
//! <version: 1, or 2 if synced>
//! <broker epoch> <boot id[/mount] or -> <synced: true or false> <ctime of meta.properties> [<broker id>:<broker epoch> …]
//! <topic> <partition> [<end offset> <base offset>:<bytes> …]
//! <topic> <partition> first=<base offset>
//! <topic> <partition> more=<end offset> <base offset>:<bytes> …
//! ```
//!
//! Lines of the last three kinds are appended. A partition's last line takes precedence, and end offset 0 means that
//! its log is gone. A line without offsets is written before a segment is removed: it keeps the end offset, and marks
//! the segments as unknown. The `first=` line that follows gives the highest base offset that the first segment can
//! have after the removal. A `more=` line continues a long list, from a segment that is already listed. Earlier
//! versions skip it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::str::FromStr;

use types::{NodeId, Offset, TopicPartition};

use super::offset_checkpoint::Offsets;

const VERSION: &str = "1";
/// The same format, written when the logs count as fsynced. Their records may be durable only in the journal, so a
/// version that does not replay the journal must not trust the file.
const SYNCED_VERSION: &str = "2";
const NO_BOOT_ID: &str = "-";
const FIRST: &str = "first=";
const MORE: &str = "more=";

/// The second line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub broker_epoch: i64,
    /// Identifies the page cache. `None` if the logs must not count as intact even within the same boot.
    pub boot_id: Option<String>,
    /// Every acknowledged record was fsynced.
    pub is_synced: bool,
    /// The ctime of `meta.properties`.
    pub meta_changed_ns: i64,
    /// Fenced brokers, with their epochs, that hold no committed record above this directory's recovery points.
    pub covered: Vec<(NodeId, i64)>,
}

/// The state that results from applying the remaining lines.
#[derive(Debug, Default)]
pub(crate) struct Logs {
    pub ends: Offsets,
    /// The base offset and the size in bytes of each known segment.
    pub segments: BTreeMap<TopicPartition, Vec<(Offset, u64)>>,
    /// The highest base offset that a log's first segment can have. It is 0 for a log without a line.
    pub max_first_segments: Offsets,
}

pub(crate) fn encode_header(header: &Header) -> String {
    let Header { broker_epoch, is_synced, meta_changed_ns, .. } = header;
    let boot_id = header.boot_id.as_deref().unwrap_or(NO_BOOT_ID);
    let version = if *is_synced { SYNCED_VERSION } else { VERSION };
    let mut text = format!("{version}\n{broker_epoch} {boot_id} {is_synced} {meta_changed_ns}");
    for (broker, epoch) in &header.covered {
        let _ = write!(text, " {broker}:{epoch}");
    }
    text + "\n"
}

pub(crate) fn encode_log(
    partition: &TopicPartition,
    end: Offset,
    segments: impl IntoIterator<Item = (Offset, u64)>,
) -> String {
    with_segments(format!("{} {} {end}", partition.topic, partition.partition), segments)
}

pub(crate) fn encode_more_segments(
    partition: &TopicPartition,
    end: Offset,
    segments: impl IntoIterator<Item = (Offset, u64)>,
) -> String {
    with_segments(format!("{} {} {MORE}{end}", partition.topic, partition.partition), segments)
}

fn with_segments(mut line: String, segments: impl IntoIterator<Item = (Offset, u64)>) -> String {
    for (base_offset, bytes) in segments {
        let _ = write!(line, " {base_offset}:{bytes}");
    }
    line + "\n"
}

/// The two lines that precede the removal of a segment.
pub(crate) fn encode_changing_segments(partition: &TopicPartition, max_first_segment: Offset) -> String {
    let TopicPartition { topic, partition } = partition;
    format!("{topic} {partition}\n{topic} {partition} {FIRST}{max_first_segment}\n")
}

/// Returns `None` if the header is invalid. Lines torn by a power failure are skipped.
pub(crate) fn decode(content: &[u8]) -> Option<(Header, Logs)> {
    let text = String::from_utf8_lossy(content);
    // A last line without a line break is torn.
    let mut lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.next().filter(|version| [VERSION, SYNCED_VERSION].contains(version))?;
    let mut words = lines.next()?.split(' ');
    let header = Header {
        broker_epoch: words.next()?.parse().ok()?,
        boot_id: Some(words.next()?).filter(|id| *id != NO_BOOT_ID).map(str::to_owned),
        is_synced: words.next()?.parse().ok()?,
        meta_changed_ns: words.next()?.parse().ok()?,
        covered: words.map(pair).collect::<Option<_>>()?,
    };
    let mut logs = Logs::default();
    for line in lines {
        apply_line(line, &mut logs);
    }
    Some((header, logs))
}

/// Applies one line to `logs`. `None` if it is invalid, or could be applied only in part.
fn apply_line(line: &str, logs: &mut Logs) -> Option<()> {
    let mut words = line.split(' ');
    // A power failure can leave zeros in place of earlier bytes.
    let topic = words.next().filter(|topic| topic.bytes().all(|byte| byte.is_ascii_graphic()))?;
    let partition = TopicPartition::new(topic, words.next()?.parse().ok()?);
    let third = words.next();

    if let Some(first) = third.and_then(|word| word.strip_prefix(FIRST)) {
        logs.max_first_segments.insert(partition, first.parse().ok()?);
        return Some(());
    }

    if let Some(end) = third.and_then(|word| word.strip_prefix(MORE)) {
        let more: Vec<(Offset, u64)> = words.map(pair).collect::<Option<_>>()?;
        logs.ends.insert(partition.clone(), end.parse().ok()?);
        // If an earlier line was torn, the segment that this one continues from may not be listed. The list then stays
        // as it was: incomplete, but correct.
        let segments = logs.segments.get_mut(&partition)?;
        let first = more.first()?.0;
        // The line repeats a listed segment, whose length may have grown, and replaces the list from there on.
        segments.truncate(segments.binary_search_by_key(&first, |(base, _)| *base).ok()?);
        segments.extend(more);
        return Some(());
    }

    let end: Option<Offset> = third.map(str::parse).transpose().ok()?;
    let segments: Vec<(Offset, u64)> = words.map(pair).collect::<Option<_>>()?;
    // The first listed segment is the log's first. A line without segments still limits its base offset to the end
    // offset. A line without any offsets precedes a removal, and allows any base offset until a `first=` line follows.
    let first = segments.first().map(|(base, _)| *base).or(end);
    logs.max_first_segments.insert(partition.clone(), first.unwrap_or(Offset::MAX));
    logs.ends.extend(end.map(|end| (partition.clone(), end)));
    logs.segments.insert(partition, segments);
    Some(())
}

fn pair<A: FromStr, B: FromStr>(word: &str) -> Option<(A, B)> {
    let (first, second) = word.split_once(':')?;
    first.parse().ok().zip(second.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_line_is_applied_only_if_its_first_segment_is_listed() {
        let partition = TopicPartition::new("t", 0);
        let read = |lines: &str| {
            let (_, logs) = decode(format!("1\n1 - false 0\nt 0 9 0:50 5:40\n{lines}").as_bytes()).unwrap();
            (logs.ends[&partition], logs.segments[&partition].clone())
        };

        let next = encode_more_segments(&partition, 12, [(5, 60), (11, 10)]);
        assert_eq!(read(&next), (12, vec![(0, 50), (5, 60), (11, 10)]));
        assert_eq!(read("t 0 more=20 11:70 19:10\n"), (20, vec![(0, 50), (5, 40)]));
        assert_eq!(read(&(encode_changing_segments(&partition, 5) + &next)), (12, vec![]));
    }

    #[test]
    fn truncated_file_keeps_its_complete_lines() {
        let header = Header {
            broker_epoch: 17,
            boot_id: Some("boot".to_owned()),
            is_synced: true,
            meta_changed_ns: 99,
            covered: vec![(3, 12)],
        };
        let partition = TopicPartition::new("t", 0);
        let parts =
            [encode_header(&header), encode_log(&partition, 120, [(0, 900), (80, 70)]), encode_log(&partition, 0, [])];
        let content = parts.concat();
        assert_eq!(content, "2\n17 boot true 99 3:12\nt 0 120 0:900 80:70\nt 0 0\n");
        assert_eq!(decode(content.replacen('2', "1", 1).as_bytes()).unwrap().0, header, "as version 0.1.0 wrote it");
        for length in 0..=content.len() {
            let complete = (1..=3).filter(|&count| parts[..count].concat().len() <= length).count();
            let expected = [None, Some(None), Some(Some(120)), Some(Some(0))][complete];
            let decoded = decode(&content.as_bytes()[..length]);
            assert!(decoded.iter().all(|(found, _)| *found == header));
            assert_eq!(decoded.map(|(_, logs)| logs.ends.get(&partition).copied()), expected, "truncated at {length}");
        }
    }
}
