//! How far groups are behind, and where their offsets could be set: what committed offsets and the ends of partitions say together.

use std::collections::{BTreeMap, BTreeSet};

use types::{Offset, TimestampMs, TopicPartition};

use super::collect::CollectMap;
use super::{Admin, AdminError, Each, GroupDescription, ListedOffset, OffsetSpec};
use crate::together::Boxed;
use crate::{CommittedOffset, IsolationLevel};

/// How far a group has read a partition, and how much is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// What the group has committed, if it has.
    pub committed: Option<CommittedOffset>,
    /// The offset after the last record; `None` where the partition does not answer.
    pub end: Option<Offset>,
    /// The member that reads it: its place in [`GroupDescription::members`].
    pub member: Option<usize>,
}

impl PartitionLag {
    /// Offsets that are left to read; `None` where one of the two ends is not known.
    pub fn lag(&self) -> Option<i64> {
        Some(self.end? - self.committed.as_ref()?.offset)
    }
}

/// Where offsets of a group shall be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetTarget {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// Where they are; after the last record where nothing is committed.
    Current,
    /// At this offset, or the nearest that the partition has.
    Offset(Offset),
    /// So many records on, or back where negative; no further than the partition reaches.
    ShiftBy(i64),
    /// At the first record that is not older, in milliseconds since 1970 UTC; after the last record where there is none.
    Timestamp(TimestampMs),
}

/// Where an offset would be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedOffset {
    /// The offset.
    pub offset: Offset,
    /// What was asked for, where the partition does not reach there.
    pub wanted: Option<Offset>,
    /// A time was asked for, and no record is that young.
    pub no_record: bool,
}

impl Admin {
    /// How far a group is behind, in every partition that it has committed or that one of its members has.
    /// For a share group, use [`Admin::list_share_group_offsets`].
    pub async fn group_lag(&self, group: &GroupDescription) -> Result<Each<TopicPartition, PartitionLag>, AdminError> {
        self.group_lag_boxed(group).await
    }

    fn group_lag_boxed<'a>(
        &'a self,
        group: &'a GroupDescription,
    ) -> Boxed<'a, Result<Each<TopicPartition, PartitionLag>, AdminError>> {
        Box::pin(async move {
            let mut committed = self.list_group_offsets(&group.group_id, None).await?;
            let owners = group.members.iter().enumerate();
            let owners = owners.flat_map(|(place, member)| member.assignment.iter().map(move |it| (it.clone(), place)));
            let owners: BTreeMap<TopicPartition, usize> = owners.collect_map();
            let keys: BTreeSet<TopicPartition> = committed.keys().chain(owners.keys()).cloned().collect();
            let asked = keys.iter().map(|key| (key.clone(), OffsetSpec::Latest));
            let mut ends = self.list_offsets(asked, IsolationLevel::ReadUncommitted).await;
            let lags = keys.into_iter().map(|key| {
                let end = ends.remove(&key).and_then(Result::ok).and_then(|listed| listed.offset);
                let member = owners.get(&key).copied();
                let committed = committed.remove(&key).unwrap_or(Ok(None));
                let lag = committed.map(|committed| PartitionLag { committed, end, member });
                (key, lag)
            });
            Ok(lags.collect())
        })
    }

    /// Where the offsets of a group would be, within what the partitions have. Nothing changes.
    pub async fn plan_group_offsets(
        &self,
        group: &str,
        targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Result<Each<TopicPartition, PlannedOffset>, AdminError> {
        self.plan_group_offsets_boxed(group, targets).await
    }

    fn plan_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Boxed<'a, Result<Each<TopicPartition, PlannedOffset>, AdminError>> {
        Box::pin(async move {
            let ask = |spec: fn(OffsetTarget) -> Option<OffsetSpec>| {
                let asked = targets.iter().filter_map(move |(key, target)| Some((key.clone(), spec(*target)?)));
                self.list_offsets(asked, IsolationLevel::ReadUncommitted)
            };
            let firsts = ask(|_| Some(OffsetSpec::Earliest)).await;
            let ends = ask(|_| Some(OffsetSpec::Latest)).await;
            let times = ask(|target| match target {
                OffsetTarget::Timestamp(timestamp_ms) => Some(OffsetSpec::Timestamp(timestamp_ms)),
                _ => None,
            });
            let times = times.await;
            let relative: Vec<TopicPartition> = targets
                .iter()
                .filter(|(_, target)| matches!(target, OffsetTarget::Current | OffsetTarget::ShiftBy(_)))
                .map(|(key, _)| key.clone())
                .collect();
            let committed = match relative.is_empty() {
                true => BTreeMap::new(),
                false => self.list_group_offsets(group, Some(&relative)).await?,
            };
            let known = |offsets: &Each<TopicPartition, ListedOffset>, key: &TopicPartition| match offsets.get(key) {
                Some(Ok(listed)) => Ok(listed.offset),
                Some(Err(error)) => Err(error.clone()),
                None => Ok(None),
            };
            let plan = |key: &TopicPartition, target| {
                let first = known(&firsts, key)?.unwrap_or(0);
                let end = known(&ends, key)?.unwrap_or(first);
                let committed = match committed.get(key) {
                    Some(Err(error)) => return Err(error.clone()),
                    Some(Ok(committed)) => committed.as_ref().map(|committed| committed.offset),
                    None => None,
                };
                let no_record = matches!(target, OffsetTarget::Timestamp(_)) && known(&times, key)?.is_none();
                let wanted = match target {
                    OffsetTarget::Earliest => first,
                    OffsetTarget::Latest => end,
                    OffsetTarget::Current => {
                        return Ok(PlannedOffset { offset: committed.unwrap_or(end), wanted: None, no_record });
                    }
                    OffsetTarget::Offset(offset) => offset,
                    OffsetTarget::ShiftBy(by) => {
                        let nothing =
                            || AdminError::Invalid("the group has no committed offset to shift from".to_owned());
                        committed.ok_or_else(nothing)?.saturating_add(by)
                    }
                    OffsetTarget::Timestamp(_) => known(&times, key)?.unwrap_or(end),
                };
                let offset = wanted.clamp(first, end.max(first));
                Ok(PlannedOffset { offset, wanted: Some(wanted).filter(|wanted| *wanted != offset), no_record })
            };
            Ok(targets.iter().map(|(key, target)| (key.clone(), plan(key, *target))).collect_map())
        })
    }
}
