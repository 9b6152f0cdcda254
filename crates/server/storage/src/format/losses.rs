//! The two files that a broker uses to detect lost records. Each starts with the version, 0, and the number of lines.
//! Kafka ignores them.
//!
//! ```text
//! vltava-epoch-checkpoint   <topic> <partition> <topic id> <leader epoch>
//! vltava-lost-offsets       <topic> <partition> <topic id> <first offset> <end offset> <state>
//! state                     short <leader epoch> | hole 0 | start 0 | lost <time in milliseconds>
//! ```

use std::collections::BTreeMap;
use std::str::Split;

use types::{LeaderEpoch, Offset, TimestampMs, TopicPartition, Uuid};

use super::checkpoint_lines;

const VERSION: &str = "0";

/// For each log: its topic id, and an upper bound for the leader epochs of the records below its checkpointed high
/// watermark.
pub(crate) type CommittedEpochs = BTreeMap<TopicPartition, (Uuid, LeaderEpoch)>;

/// Committed records that a replica lacked at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id, or zero if it is unknown.
    pub topic_id: Uuid,
    /// The offset of the first missing record.
    pub first: Offset,
    /// The offset after the last missing record.
    pub end: Offset,
    /// Whether the partition has lost them too.
    pub state: LossState,
}

/// What is known about a [`Loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossState {
    /// The log ended before the records, and another replica may have them. The value is their highest possible leader
    /// epoch.
    Short(LeaderEpoch),
    /// The records were missing between two segments of a copy, and another replica may have them.
    Hole,
    /// The records were in the first segments, which were removed. Another replica or remote storage may have some of
    /// them.
    Start,
    /// The partition continues without the records. The value is the time at which the broker detected this.
    Lost(TimestampMs),
}

pub(crate) fn encode_epochs(epochs: &CommittedEpochs) -> Vec<u8> {
    encode(epochs.iter().map(|(key, (id, epoch))| format!("{} {} {id} {epoch}\n", key.topic, key.partition)))
}

pub(crate) fn decode_epochs(content: &[u8]) -> Result<CommittedEpochs, String> {
    decode(content, |partition, id, words| Some((partition, (id, words.next()?.parse().ok()?))))
}

pub(crate) fn encode_losses(losses: &[Loss]) -> Vec<u8> {
    encode(losses.iter().map(|Loss { partition, topic_id, first, end, state }| {
        let (state, value) = match *state {
            LossState::Short(epoch) => ("short", epoch.into()),
            LossState::Hole => ("hole", 0),
            LossState::Start => ("start", 0),
            LossState::Lost(time_ms) => ("lost", time_ms),
        };
        format!("{} {} {topic_id} {first} {end} {state} {value}\n", partition.topic, partition.partition)
    }))
}

/// Parses `vltava-lost-offsets`. Fails for a wrong version or line count, and for the first invalid line.
pub(crate) fn decode_losses(content: &[u8]) -> Result<Vec<Loss>, String> {
    decode(content, |partition, topic_id, words| {
        let first = words.next()?.parse().ok()?;
        let end = words.next()?.parse().ok()?;
        let state = match (words.next()?, words.next()?) {
            ("short", epoch) => LossState::Short(epoch.parse().ok()?),
            ("hole", _) => LossState::Hole,
            ("start", _) => LossState::Start,
            ("lost", time_ms) => LossState::Lost(time_ms.parse().ok()?),
            _ => return None,
        };
        // The range of lost offsets must not be empty or start below 0.
        (0..end).contains(&first).then_some(Loss { partition, topic_id, first, end, state })
    })
}

fn encode(lines: impl ExactSizeIterator<Item = String>) -> Vec<u8> {
    let mut text = format!("{VERSION}\n{}\n", lines.len());
    text.extend(lines);
    text.into_bytes()
}

/// `rest` parses the words after the topic id.
fn decode<T, All: FromIterator<T>>(
    content: &[u8],
    rest: impl Fn(TopicPartition, Uuid, &mut Split<'_, char>) -> Option<T>,
) -> Result<All, String> {
    let parse = |line: &str| {
        let mut words = line.split(' ');
        let partition = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
        let topic_id = words.next()?.parse().ok()?;
        rest(partition, topic_id, &mut words)
    };
    let lines = checkpoint_lines(content, VERSION)?;
    lines.into_iter().map(|line| parse(line).ok_or_else(|| format!("invalid line {line:?}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_files_round_trip_and_an_invalid_line_is_an_error() {
        let partition = TopicPartition::new("t", 3);
        let epochs = CommittedEpochs::from([(partition.clone(), (Uuid::ZERO, 4))]);
        assert_eq!(encode_epochs(&epochs), b"0\n1\nt 3 AAAAAAAAAAAAAAAAAAAAAA 4\n");
        assert_eq!(decode_epochs(&encode_epochs(&epochs)), Ok(epochs));

        let loss =
            |state| Loss { partition: partition.clone(), topic_id: Uuid::METADATA_TOPIC, first: 5, end: 9, state };
        let losses = [LossState::Short(-1), LossState::Hole, LossState::Start, LossState::Lost(1234)].map(loss);
        assert_eq!(decode_losses(&encode_losses(&losses)).unwrap(), losses);
        assert!(decode_losses(b"0\n1\nt 3 AAAAAAAAAAAAAAAAAAAAAA 9 5 lost 1\n").is_err());
    }
}
