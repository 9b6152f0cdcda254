//! The progress of a copy, as the committed offsets of a group on the target's partitions.
//!
//! A copy writes in rounds, each with a limited number of records. Before a round writes to a partition, it is
//! *announced*: the copy commits the target offset of its first record, with the source offsets of its records as the
//! metadata. So the target's end offset names the last record that has arrived, even if either topic is compacted in
//! between. The group is deleted when the copy is complete.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use terminal::exit::Failure;
use types::{ErrorCode, Offset, TopicPartition, Uuid};
use vltava_client::{Admin, CommittedOffset, IsolationLevel, OffsetSpec};

/// With this many ranges, the metadata stays below the default `offset.metadata.max.bytes` of 4096.
const MAX_RANGES: usize = 140;
/// The end offsets are trusted once they stay the same this long. It is also the delay before a commit is retried.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// The group's coordinator may learn of a new target a moment after its leaders.
const MAX_COMMIT_ATTEMPTS: u32 = 10;

/// The source offsets of the records of one round in one partition, ascending.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Round(Vec<Range<Offset>>);

impl Round {
    /// Adds a higher offset. Returns false if the round is full.
    pub(super) fn add(&mut self, offset: Offset) -> bool {
        if let Some(last) = self.0.last_mut().filter(|last| last.end == offset) {
            last.end += 1;
        } else if self.0.len() < MAX_RANGES {
            self.0.push(offset..offset + 1);
        } else {
            return false;
        }
        true
    }

    fn offsets(&self) -> impl Iterator<Item = Offset> {
        self.0.iter().cloned().flatten()
    }

    /// `FIRST+COUNT` for each range.
    fn encode(&self) -> String {
        self.0.iter().map(|range| format!("{}+{}", range.start, range.end - range.start)).collect::<Vec<_>>().join(" ")
    }

    fn decode(text: &str) -> Option<Round> {
        let range = |text: &str| {
            let (first, count) = text.split_once('+')?;
            let first: Offset = first.parse().ok()?;
            // A round has at most the records of one poll, so a count fits 16 bits.
            Some(first..first.checked_add(count.parse::<u16>().ok()?.into())?)
        };
        // A suffix of `@` and a time, which other builds of Vltava may have written, is ignored.
        text.split('@').next()?.split(' ').map(range).collect::<Option<_>>().map(Round)
    }
}

/// Where the copy of one partition continues.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Resumed {
    /// The source offset at which reading starts. The records in `arrived` are read again, to compare them with the
    /// target's.
    pub(super) read_from: Offset,
    /// The source offsets of the last round's records that have arrived. They are the last of the target.
    pub(super) arrived: Vec<Offset>,
    /// The target's end offset.
    pub(super) next_offset: Offset,
}

impl Resumed {
    /// `None` if the target has records that the copy did not write, or has lost some that it did.
    /// `last` is the last announced round with the target offset of its first record, and `end` is the target's end
    /// offset.
    fn of(last: Option<(Offset, Round)>, end: Offset) -> Option<Resumed> {
        // Without an announced round, the copy has written nothing, so the partition must be empty.
        let Some((first_offset, round)) = last else { return (end == 0).then(Resumed::default) };
        let count = usize::try_from(end - first_offset).ok()?;
        let arrived: Vec<Offset> = round.offsets().take(count).collect();
        let read_from = round.offsets().next()?;
        (arrived.len() == count).then_some(Resumed { read_from, arrived, next_offset: end })
    }
}

pub(super) struct Progress<'a> {
    admin: &'a Admin,
    target: &'a str,
    group: String,
    /// The start of each metadata. With the topics' ids, the progress of another copy is never taken for this one's.
    prefix: String,
}

impl<'a> Progress<'a> {
    pub(super) fn new(admin: &'a Admin, target: &'a str, source_id: Uuid, target_id: Uuid) -> Progress<'a> {
        let group = format!("vltava-copy-{target}");
        let prefix = format!("{source_id} {target_id} ");
        Progress { admin, target, group, prefix }
    }

    /// Where each partition continues, by its number.
    /// `partitions` is their count. It fails if a partition of the target does not have exactly what the copy has
    /// written, so a new copy needs a target that has never had records.
    pub(super) async fn load(&self, partitions: i32) -> Result<Vec<Resumed>, Failure> {
        let partitions: Vec<_> = (0..partitions).map(|number| TopicPartition::new(self.target, number)).collect();
        let mut rounds = BTreeMap::new();
        let listed = self.admin.list_group_offsets(&self.group, Some(&partitions)).await;
        for (partition, committed) in listed.map_err(|error| self.failure(error))? {
            // A partition has no committed offset if no round was announced for it.
            let Some(committed) = committed.map_err(|error| self.failure(error))? else { continue };
            // Metadata with another prefix belongs to another copy, and counts as no progress.
            if let Some(round) = committed.metadata.strip_prefix(&self.prefix).and_then(Round::decode) {
                rounds.insert(partition, (committed.offset, round));
            }
        }

        // The last requests of a killed run may still arrive, so the end offsets are read until they stay the same.
        let is_resumed = !rounds.is_empty();
        let mut ends = self.end_offsets(&partitions).await?;
        let mut earlier_ends = BTreeMap::new();
        while is_resumed && earlier_ends != ends && fits(&rounds, &ends) {
            tokio::time::sleep(SETTLE_TIME).await;
            earlier_ends = std::mem::replace(&mut ends, self.end_offsets(&partitions).await?);
        }

        let resumed = ends.into_iter().map(|(partition, end)| Resumed::of(rounds.remove(&partition), end));
        resumed.collect::<Option<_>>().ok_or_else(|| match is_resumed {
            true => diverged(self.target),
            false => Failure::new(format!(
                "{0} already has records or has had some, and no copy from this source to it is unfinished; choose another name, or \
                 delete it with `vltava topics delete {0}`",
                self.target
            )),
        })
    }

    async fn end_offsets(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
        let specs = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest));
        let mut ends = BTreeMap::new();
        for (partition, listed) in self.admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await {
            let end = listed.map_err(|error| Failure::from(error).about(&partition))?.offset.unwrap_or(0);
            ends.insert(partition, end);
        }
        Ok(ends)
    }

    /// Stores, for each partition, the target offset at which a round is about to be written.
    /// Each entry has the partition, that offset and the round.
    pub(super) async fn announce(&self, rounds: &[(i32, Offset, Round)]) -> Result<(), Failure> {
        let commit = |(partition, offset, round): &(i32, Offset, Round)| {
            let metadata = format!("{}{}", self.prefix, round.encode());
            (
                TopicPartition::new(self.target, *partition),
                CommittedOffset { metadata, ..CommittedOffset::new(*offset) },
            )
        };
        let mut attempts = 1;
        loop {
            let outcomes = self.admin.alter_group_offsets(&self.group, rounds.iter().map(commit)).await;
            match outcomes.and_then(|outcomes| outcomes.into_values().collect::<Result<(), _>>()) {
                // The coordinator may not know the new target yet.
                Err(error)
                    if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && attempts < MAX_COMMIT_ATTEMPTS =>
                {
                    attempts += 1;
                    tokio::time::sleep(SETTLE_TIME).await;
                }
                outcome => return outcome.map_err(|error| self.failure(error)),
            }
        }
    }

    /// Deletes the group that stores the progress. The copy is complete by then, so a failure is only a warning.
    pub(super) async fn delete(&self) {
        for error in self.admin.delete_groups([self.group.as_str()]).await.into_values().filter_map(Result::err) {
            // A copy without records has no group.
            if error.code() != Some(ErrorCode::GroupIdNotFound) {
                terminal::warn(&format!("the copy is complete, but its group {} was not deleted: {error}", self.group));
            }
        }
    }

    fn failure(&self, error: vltava_client::AdminError) -> Failure {
        Failure::from(error).about(format_args!("the group {}, which stores the copy's progress", self.group))
    }
}

/// False if an end offset lies outside the announced round. `load` then stops waiting, because the end offsets never
/// settle while another producer writes.
fn fits(rounds: &BTreeMap<TopicPartition, (Offset, Round)>, ends: &BTreeMap<TopicPartition, Offset>) -> bool {
    ends.iter().all(|(partition, end)| Resumed::of(rounds.get(partition).cloned(), *end).is_some())
}

/// The failure of a copy whose target no longer has exactly the records that were written to it.
pub(super) fn diverged(target: &str) -> Failure {
    Failure::new(format!(
        "{target} does not have exactly the records that this copy wrote, so it cannot continue; stop any other \
         producer or copy, run `vltava topics delete {target}`, and copy again. Under a produce quota, an interrupted \
         run can still write for as long as it was throttled, so wait before you continue one"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_offset_names_the_records_that_have_arrived() {
        let mut round = Round::default();
        assert!([10, 11, 15, 40].into_iter().all(|offset| round.add(offset)));
        assert_eq!(Round::decode(&round.encode()), Some(round.clone()));
        assert_eq!(Round::decode("10+2 15+1 40+1@7"), Some(round.clone()));
        let arrived = |end| Resumed::of(Some((100, round.clone())), end).map(|it| (it.read_from, it.arrived));
        assert_eq!(arrived(100), Some((10, vec![])));
        assert_eq!(arrived(103), Some((10, vec![10, 11, 15])));
        assert_eq!([arrived(99), arrived(105)], [None, None]);
        assert_eq!([Resumed::of(None, 0), Resumed::of(None, 1)], [Some(Resumed::default()), None]);
    }

    #[test]
    fn the_longest_round_fits_the_metadata_of_a_commit() {
        let first = |index: i64| i64::MAX / 2 + index * 20_000;
        let mut round = Round((0..MAX_RANGES as i64).map(|index| first(index)..first(index) + 10_000).collect());
        assert!(!round.add(i64::MAX - 1));
        assert!(round.encode().len() + 2 * Uuid::ZERO.to_string().len() + 2 <= 4096);
    }
}
