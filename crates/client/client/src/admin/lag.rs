//! Computes consumer lag and plans offset resets from committed offsets and partition offsets.

use std::collections::{BTreeMap, BTreeSet};

use types::{Offset, TimestampMs, TopicPartition};

use super::collect::CollectMap;
use super::{Admin, AdminError, Each, GroupDescription, ListedOffset, OffsetSpec};
use crate::join_all::Boxed;
use crate::{CommittedOffset, IsolationLevel};

/// The committed offset and the end offset of a group's partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// The committed offset, if there is one.
    pub committed: Option<CommittedOffset>,
    /// The end offset; `None` if it could not be queried.
    pub end: Option<Offset>,
    /// The member that owns the partition, as an index into [`GroupDescription::members`].
    pub member: Option<usize>,
}

impl PartitionLag {
    /// Returns the end offset minus the committed offset, or `None` if either is unknown.
    pub fn lag(&self) -> Option<i64> {
        Some(self.end? - self.committed.as_ref()?.offset)
    }
}

/// The target of an offset reset, as in `kafka-consumer-groups.sh --reset-offsets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetTarget {
    /// The log start offset.
    Earliest,
    /// The end offset.
    Latest,
    /// The committed offset, or the end offset if there is none.
    Current,
    /// This offset, clamped to the partition's offset range.
    Offset(Offset),
    /// The committed offset plus this number, which may be negative, clamped to the partition's offset range.
    ShiftBy(i64),
    /// The first offset at or after this timestamp, in milliseconds since the Unix epoch, or the end offset if there is
    /// none.
    Timestamp(TimestampMs),
}

/// The offset that an [`OffsetTarget`] resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedOffset {
    /// The offset to commit.
    pub offset: Offset,
    /// The requested offset, if it was out of range and has been clamped.
    pub wanted: Option<Offset>,
    /// Whether the target is a timestamp, and no record is at or after it.
    pub no_record: bool,
}

impl Admin {
    /// Returns the lag of a group in each partition that has a committed offset or is assigned to a member. For a share
    /// group, use [`Admin::list_share_group_offsets`].
    pub async fn group_lag(&self, group: &GroupDescription) -> Result<Each<TopicPartition, PartitionLag>, AdminError> {
        self.group_lag_boxed(group).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn group_lag_boxed<'a>(
        &'a self,
        group: &'a GroupDescription,
    ) -> Boxed<'a, Result<Each<TopicPartition, PartitionLag>, AdminError>> {
        Box::pin(async move {
            let all_partitions = None;
            let mut committed = self.list_group_offsets(&group.group_id, all_partitions).await?;

            // The owner of a partition is the member that it is assigned to, by its index in the group.
            let members = group.members.iter().enumerate();
            let owners = members
                .flat_map(|(index, member)| member.assignment.iter().map(move |partition| (partition.clone(), index)));
            let owners: BTreeMap<TopicPartition, usize> = owners.collect_map();

            let keys: BTreeSet<TopicPartition> = committed.keys().chain(owners.keys()).cloned().collect();
            // With `ReadUncommitted`, the latest offset is the high watermark instead of the last stable offset.
            let specs = keys.iter().map(|key| (key.clone(), OffsetSpec::Latest));
            let mut ends = self.list_offsets(specs, IsolationLevel::ReadUncommitted).await;

            let lags = keys.into_iter().map(|key| {
                // A failed query leaves only the end offset unknown. An error of the committed offset fails the
                // partition.
                let end = ends.remove(&key).and_then(Result::ok).and_then(|listed| listed.offset);
                let member = owners.get(&key).copied();
                let committed = committed.remove(&key).unwrap_or(Ok(None));
                let lag = committed.map(|committed| PartitionLag { committed, end, member });
                (key, lag)
            });
            Ok(lags.collect())
        })
    }

    /// Resolves reset targets to offsets, as a dry run. Commit the result with [`Admin::alter_group_offsets`].
    pub async fn plan_group_offsets(
        &self,
        group: &str,
        targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Result<Each<TopicPartition, PlannedOffset>, AdminError> {
        self.plan_group_offsets_boxed(group, targets).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate. Only a failure to read the
    /// group's offsets fails the whole call. Any other error fails one partition.
    fn plan_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Boxed<'a, Result<Each<TopicPartition, PlannedOffset>, AdminError>> {
        Box::pin(async move {
            // Runs ListOffsets for the partitions for whose target `spec` returns a query. With `ReadUncommitted`, the
            // latest offset is the high watermark instead of the last stable offset.
            let list = |spec: fn(OffsetTarget) -> Option<OffsetSpec>| {
                let specs = targets.iter().filter_map(move |(key, target)| Some((key.clone(), spec(*target)?)));
                self.list_offsets(specs, IsolationLevel::ReadUncommitted)
            };
            let starts = list(|_| Some(OffsetSpec::Earliest)).await;
            let ends = list(|_| Some(OffsetSpec::Latest)).await;
            let times = list(|target| match target {
                OffsetTarget::Timestamp(timestamp_ms) => Some(OffsetSpec::Timestamp(timestamp_ms)),
                _ => None,
            });
            let times = times.await;

            // Only these targets depend on the committed offset.
            let relative: Vec<TopicPartition> = targets
                .iter()
                .filter(|(_, target)| matches!(target, OffsetTarget::Current | OffsetTarget::ShiftBy(_)))
                .map(|(key, _)| key.clone())
                .collect();
            let committed = match relative.is_empty() {
                true => BTreeMap::new(),
                false => self.list_group_offsets(group, Some(&relative)).await?,
            };

            // The listed offset of a partition. `Ok(None)` if it was not queried, or if the broker found no such
            // offset.
            let listed_offset =
                |offsets: &Each<TopicPartition, ListedOffset>, key: &TopicPartition| match offsets.get(key) {
                    Some(Ok(listed)) => Ok(listed.offset),
                    Some(Err(error)) => Err(error.clone()),
                    None => Ok(None),
                };

            let plan = |key: &TopicPartition, target| {
                // These are the bounds of a valid offset. If the broker has returned no end, the log counts as empty.
                let first = listed_offset(&starts, key)?.unwrap_or(0);
                let end = listed_offset(&ends, key)?.unwrap_or(first);
                let committed = match committed.get(key) {
                    Some(Err(error)) => return Err(error.clone()),
                    Some(Ok(committed)) => committed.as_ref().map(|committed| committed.offset),
                    None => None,
                };
                let no_record = matches!(target, OffsetTarget::Timestamp(_)) && listed_offset(&times, key)?.is_none();
                let wanted = match target {
                    OffsetTarget::Earliest => first,
                    OffsetTarget::Latest => end,
                    // The committed offset stays as it is, even if it is out of range.
                    OffsetTarget::Current => {
                        return Ok(PlannedOffset { offset: committed.unwrap_or(end), wanted: None, no_record });
                    }
                    OffsetTarget::Offset(offset) => offset,
                    OffsetTarget::ShiftBy(by) => {
                        let no_commit =
                            || AdminError::Invalid("the group has no committed offset to shift from".to_owned());
                        committed.ok_or_else(no_commit)?.saturating_add(by)
                    }
                    OffsetTarget::Timestamp(_) => listed_offset(&times, key)?.unwrap_or(end),
                };
                // The two bounds come from separate requests, and `clamp` would panic if they were in the wrong order.
                let offset = wanted.clamp(first, end.max(first));
                Ok(PlannedOffset { offset, wanted: Some(wanted).filter(|wanted| *wanted != offset), no_record })
            };
            Ok(targets.iter().map(|(key, target)| (key.clone(), plan(key, *target))).collect_map())
        })
    }
}
