//! `vltava-logs-checkpoint`: a summary of each partition directory, written at a clean shutdown. With it, the next
//! startup only lists the directories and opens none of their files. Kafka ignores it.
//!
//! ```text
//! 1
//! <broker epoch of the clean-shutdown mark> <number of lines> <crc-32c of the lines, hex>
//! <topic> <partition> <topic id> <log start> <log end> <recovery point> <first open transaction or -1> <last epoch or -1> <base:size,base:size…> <fingerprint, hex>
//! ```
//!
//! The file is valid only with the clean-shutdown marker of the same shutdown. A line is valid only while its
//! fingerprint matches the partition's files. Version 0 has no fingerprints: its lines are used only to detect lost
//! records. A fingerprint covers the name, length, inode number and modification time of every file.

use std::fmt::Write;

use types::{LeaderEpoch, Offset, TopicPartition, Uuid};

const VERSION: &str = "1";
const VERSION_WITHOUT_FINGERPRINTS: &str = "0";

/// The state of a log that is available without opening it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub topic_id: Uuid,
    pub log_start: Offset,
    pub log_end: Offset,
    pub recovery_point: Offset,
    /// First offset of the oldest transaction that is neither committed nor aborted.
    pub first_open_transaction: Option<Offset>,
    pub latest_epoch: Option<LeaderEpoch>,
    /// The base offset and size of each segment, in order.
    pub segments: Vec<(Offset, u64)>,
}

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClosedLog {
    pub partition: TopicPartition,
    pub summary: Summary,
    /// The fingerprint of the partition's files at shutdown. `None` in version 0.
    pub fingerprint: Option<u64>,
}

/// `logs` must be sorted by partition, and each must have a fingerprint.
pub(crate) fn encode(broker_epoch: i64, logs: &[ClosedLog]) -> Vec<u8> {
    let count = logs.len();
    let mut lines = String::new();
    for ClosedLog { partition, summary: log, fingerprint } in logs {
        let _ = write!(
            lines,
            "{} {} {} {} {} {} {} {} ",
            partition.topic,
            partition.partition,
            log.topic_id,
            log.log_start,
            log.log_end,
            log.recovery_point,
            log.first_open_transaction.unwrap_or(-1),
            log.latest_epoch.unwrap_or(-1)
        );
        for (index, (base, size)) in log.segments.iter().enumerate() {
            let _ = write!(lines, "{}{base}:{size}", if index == 0 { "" } else { "," });
        }
        let _ = writeln!(lines, " {:x}", fingerprint.unwrap_or(0));
    }
    let crc = crc_fast::crc32_iscsi(lines.as_bytes());
    format!("{VERSION}\n{broker_epoch} {count} {crc:08x}\n{lines}").into_bytes()
}

/// Returns the logs if the file is intact and was written in `broker_epoch`.
pub(crate) fn decode(content: &[u8], broker_epoch: i64) -> Option<Vec<ClosedLog>> {
    let text = std::str::from_utf8(content).ok()?;
    let (version, rest) = text.split_once('\n')?;
    let (head, lines) = rest.split_once('\n')?;
    let mut head = head.split(' ');
    let epoch: i64 = head.next()?.parse().ok()?;
    let count: usize = head.next()?.parse().ok()?;
    let crc = u32::from_str_radix(head.next()?, 16).ok()?;
    if ![VERSION, VERSION_WITHOUT_FINGERPRINTS].contains(&version)
        || epoch != broker_epoch
        || crc != crc_fast::crc32_iscsi(lines.as_bytes())
    {
        return None;
    }
    let logs: Vec<_> = lines.lines().map(decode_line).collect::<Option<_>>()?;
    // Every line of version 1 has a fingerprint, and no line of version 0 does.
    let matches_version = logs.iter().all(|log| log.fingerprint.is_some() == (version == VERSION));
    (logs.len() == count && matches_version).then_some(logs)
}

/// Parses a partition's line, in the format that the module shows. `None` if it is malformed or inconsistent.
fn decode_line(line: &str) -> Option<ClosedLog> {
    let mut words = line.split(' ');
    let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
    let topic_id = words.next()?.parse().ok()?;

    let mut number = || words.next()?.parse::<i64>().ok();
    let log_start = number()?;
    let log_end = number()?;
    let recovery_point = number()?;
    // The file has -1 for an absent value.
    let first_open_transaction = Some(number()?).filter(|&offset| offset >= 0);
    let latest_epoch = Some(number()? as LeaderEpoch).filter(|&epoch| epoch >= 0);

    // The field is empty if the log has no segments.
    let segments = words
        .next()?
        .split(',')
        .filter(|segment| !segment.is_empty())
        .map(|segment| {
            let (base, size) = segment.split_once(':')?;
            Some((base.parse().ok()?, size.parse().ok()?))
        })
        .collect::<Option<Vec<_>>>()?;

    let summary =
        Summary { topic_id, log_start, log_end, recovery_point, first_open_transaction, latest_epoch, segments };
    // A line of version 0 ends before the fingerprint.
    let fingerprint = words.next().map(|word| u64::from_str_radix(word, 16)).transpose().ok()?;
    is_consistent(&summary).then_some(ClosedLog { partition, summary, fingerprint })
}

/// Checks that the offsets are consistent. No other code validates them before use.
fn is_consistent(log: &Summary) -> bool {
    let first = log.segments.first().map_or(log.log_start, |&(base, _)| base);
    let last = log.segments.last().map_or(log.log_start, |&(base, _)| base);
    first.min(log.log_start) >= 0
        && log.log_start <= log.log_end
        && log.recovery_point <= log.log_end
        && log.segments.is_sorted_by(|before, after| before.0 < after.0)
        && last <= log.log_end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logs() -> Vec<ClosedLog> {
        let used = Summary {
            topic_id: Uuid::from_bytes([9; 16]),
            log_start: 3,
            log_end: 1000,
            recovery_point: 1000,
            first_open_transaction: Some(990),
            latest_epoch: Some(4),
            segments: vec![(0, 1 << 30), (700, 12345)],
        };
        let unused = Summary {
            topic_id: Uuid::ZERO,
            log_start: 0,
            log_end: 0,
            recovery_point: 0,
            first_open_transaction: None,
            latest_epoch: None,
            segments: Vec::new(),
        };
        vec![
            ClosedLog { partition: TopicPartition::new("used", 0), summary: used, fingerprint: Some(u64::MAX) },
            ClosedLog { partition: TopicPartition::new("un-used", 11), summary: unused, fingerprint: Some(0) },
        ]
    }

    #[test]
    fn version_0_is_read_without_fingerprints() {
        let lines = "used 0 CQkJCQkJCQkJCQkJCQkJCQ 3 1000 1000 990 4 0:1073741824,700:12345\n\
                     un-used 11 AAAAAAAAAAAAAAAAAAAAAA 0 0 0 -1 -1 \n";
        let content = format!("0\n7 2 {:08x}\n{lines}", crc_fast::crc32_iscsi(lines.as_bytes()));
        let expected = logs().into_iter().map(|log| ClosedLog { fingerprint: None, ..log }).collect();
        assert_eq!(decode(content.as_bytes(), 7), Some(expected));
    }

    #[test]
    fn logs_round_trip_and_corruption_is_detected() {
        let logs = logs();
        let content = encode(7, &logs);
        assert_eq!(decode(&content, 7), Some(logs));
        assert_eq!(decode(&content, 8), None, "the marker of another shutdown");
        for position in 0..content.len() {
            let mut corrupt = content.clone();
            corrupt[position] ^= 1;
            assert_eq!(decode(&corrupt, 7), None, "byte {position}");
            assert_eq!(decode(&content[..position], 7), None, "truncated at {position}");
        }
    }

    #[test]
    fn inconsistent_summary_is_rejected() {
        let good = logs().remove(0);
        type Change = fn(&mut Summary);
        let changes: [(&str, Change); 7] = [
            ("start after the end", |log| log.log_start = 1001),
            ("negative start", |log| log.log_start = -1),
            ("negative segment", |log| log.segments[0].0 = -1),
            ("segment after the end", |log| log.segments[1].0 = 1001),
            ("decreasing base offsets", |log| log.segments.push((699, 1))),
            ("duplicate segment", |log| log.segments.push((700, 1))),
            ("recovery point after the end", |log| log.recovery_point = 1001),
        ];
        for (name, change) in changes {
            let mut log = good.clone();
            change(&mut log.summary);
            assert_eq!(decode(&encode(7, &[log]), 7), None, "{name}");
        }
    }
}
