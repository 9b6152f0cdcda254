//! The lag of a group, for `groups describe` and `groups list`. [`health::lag`] defines it.
//!
//! The JSON field `lag` is what Kafka's tools print: the end offset minus the committed offset.

use std::collections::BTreeSet;
use std::fmt;

use health::lag::{self, Lag};
use runtime::Clock;
use types::TopicPartition;
use vltava_client::{
    Admin, AdminError, CommittedOffset, Each, GroupDescription, GroupKind, IsolationLevel, ListedOffset, OffsetSpec,
};

/// The most partitions of one group in which the oldest unread record is looked up for its time.
const MAX_SEARCHES: usize = 1_000;

/// The progress of a group in one partition.
pub(super) struct Position {
    /// For a share group, the start offset.
    pub(super) committed: Option<CommittedOffset>,
    pub(super) end: Option<i64>,
    /// The lag as Kafka's tools compute it. For a share group, the broker reports it.
    pub(super) kafka_lag: Option<i64>,
    /// The lag in the records that are still in the log, and in time. `None` if it is unknown.
    lag: Option<Lag>,
    /// The offsets from the committed one to the log start, which the group can no longer read.
    pub(super) deleted: i64,
    /// The index of the member that owns the partition. Share groups have no owners.
    pub(super) member: Option<usize>,
}

impl Position {
    pub(super) fn records(&self) -> Option<i64> {
        Some(self.lag?.records)
    }

    pub(super) fn seconds(&self) -> Option<i64> {
        Some(self.lag?.ms? / 1_000)
    }
}

/// The group's position and lag in each partition for which it has an offset or an assignment.
/// A partition that could not be read has its error instead.
pub(super) async fn positions(
    admin: &Admin,
    group: &GroupDescription,
) -> Result<Each<TopicPartition, Position>, AdminError> {
    let is_share = group.kind == GroupKind::Share;
    let mut positions = if is_share { of_share_group(admin, group).await? } else { of_consumers(admin, group).await? };
    // A partition has no end offset if that lookup has failed. Skip it, because this lookup would wait for the same
    // leader.
    let reachable =
        positions.iter().filter(|(_, outcome)| outcome.as_ref().is_ok_and(|position| position.end.is_some()));
    let starts = list(admin, reachable.map(|(key, _)| key), OffsetSpec::Earliest).await;

    let mut lags = Vec::new();
    for (key, position) in &mut positions {
        let Ok(position) = position else { continue };
        let Some((start, end)) = offset(&starts, key).zip(position.end) else { continue };
        let committed = position.committed.as_ref().map(|committed| committed.offset);
        position.deleted = committed.map_or(0, |committed| start.saturating_sub(committed).max(0));
        // Without a committed offset, an assigned partition counts from the log start, and any other gets `None`.
        let lag = Lag::new(committed, position.member.is_some(), start..end);
        // A share group may have finished records after its start offset, so the broker's count limits the lag.
        position.lag = if is_share { lag.zip(position.kafka_lag).map(|(lag, left)| lag.at_most(left)) } else { lag };
        lags.extend(position.lag.as_mut().map(|lag| (key, lag)));
    }
    // `measure` reads the oldest unread record of each partition to fill in the time of its lag. It takes one list of
    // lags per group. Its error means that the caller lacks Read on a topic, whose times then stay unknown.
    let _ = lag::measure(admin, vec![lags], MAX_SEARCHES, Clock::system().now_ms()).await;
    Ok(positions)
}

/// The positions of a group that commits offsets. `positions` fills in `lag` and `deleted`.
async fn of_consumers(admin: &Admin, group: &GroupDescription) -> Result<Each<TopicPartition, Position>, AdminError> {
    let mut positions = Each::new();
    for (key, lag) in admin.group_lag(group).await? {
        let position = lag.map(|lag| Position {
            kafka_lag: lag.lag(),
            committed: lag.committed,
            end: lag.end,
            lag: None,
            deleted: 0,
            member: lag.member,
        });
        positions.insert(key, position);
    }
    Ok(positions)
}

/// The positions of a share group. `positions` fills in `lag` and `deleted`.
async fn of_share_group(admin: &Admin, group: &GroupDescription) -> Result<Each<TopicPartition, Position>, AdminError> {
    let offsets = admin.list_share_group_offsets(&group.group_id).await?;
    let ends = list(admin, offsets.keys(), OffsetSpec::Latest).await;
    let mut positions = Each::new();
    for (key, outcome) in offsets {
        let position = outcome.map(|share| Position {
            committed: share.start_offset.map(CommittedOffset::new),
            end: offset(&ends, &key),
            kafka_lag: share.lag,
            lag: None,
            deleted: 0,
            member: None,
        });
        positions.insert(key, position);
    }
    Ok(positions)
}

fn list<'a>(
    admin: &Admin,
    keys: impl Iterator<Item = &'a TopicPartition>,
    spec: OffsetSpec,
) -> impl Future<Output = Each<TopicPartition, ListedOffset>> {
    let specs: Vec<(TopicPartition, OffsetSpec)> = keys.map(|key| (key.clone(), spec)).collect();
    admin.list_offsets(specs, IsolationLevel::ReadUncommitted)
}

fn offset(listed: &Each<TopicPartition, ListedOffset>, key: &TopicPartition) -> Option<i64> {
    listed.get(key)?.as_ref().ok()?.offset
}

/// A group's lag in all partitions of its topics.
#[derive(Default)]
pub(super) struct Total {
    pub(super) records: i64,
    /// The longest known time.
    pub(super) seconds: Option<i64>,
    pub(super) kafka_lag: i64,
    pub(super) is_kafka_lag_partial: bool,
    /// The partitions whose lag is unknown, so that the sum may be too low.
    unknown: Vec<TopicPartition>,
    /// The offsets in those of them without a committed offset.
    uncommitted: i64,
}

impl Total {
    pub(super) async fn of(admin: &Admin, positions: &Each<TopicPartition, Position>) -> Total {
        let mut total = Total::default();
        for position in positions.values().flatten() {
            total.records = total.records.saturating_add(position.records().unwrap_or(0));
            total.seconds = total.seconds.max(position.seconds());
            total.kafka_lag = total.kafka_lag.saturating_add(position.kafka_lag.unwrap_or(0).max(0));
            // Kafka's lag needs a committed offset, so its sum misses a partition that has records to read but no such
            // offset.
            total.is_kafka_lag_partial |= position.kafka_lag.is_none() && position.records() > Some(0);
        }
        // A time of 0 comes from the partitions without lag, and says nothing about those whose time is unknown.
        let lacks_a_time =
            positions.values().flatten().any(|position| position.records() > Some(0) && position.seconds().is_none());
        total.seconds = total.seconds.filter(|seconds| *seconds > 0 || !lacks_a_time);

        total.add_unknown(admin, positions).await;
        total.is_kafka_lag_partial |= total.is_partial();
        total
    }

    /// A member may have left before its first commit in a partition, or the partition may be new.
    /// So this adds every partition of the group's topics whose lag is unknown to `unknown`, unless it is known to be
    /// empty.
    async fn add_unknown(&mut self, admin: &Admin, positions: &Each<TopicPartition, Position>) {
        let topics: BTreeSet<String> = positions.keys().map(|key| key.topic.to_string()).collect();
        let mut without_lag: BTreeSet<TopicPartition> = positions.keys().cloned().collect();
        for topic in admin.describe_topics(topics).await.into_values().flatten() {
            without_lag.extend(
                topic.partitions.iter().map(|partition| TopicPartition::new(topic.name.as_str(), partition.partition)),
            );
        }
        without_lag.retain(|key| {
            !positions.get(key).is_some_and(|outcome| outcome.as_ref().is_ok_and(|position| position.lag.is_some()))
        });

        let is_uncommitted = |key: &&TopicPartition| {
            positions
                .get(key)
                .is_none_or(|position| position.as_ref().is_ok_and(|position| position.committed.is_none()))
        };
        let uncommitted = |spec| list(admin, without_lag.iter().filter(is_uncommitted), spec);
        let (starts, ends) = tokio::join!(uncommitted(OffsetSpec::Earliest), uncommitted(OffsetSpec::Latest));
        for key in without_lag {
            let offsets = offset(&starts, &key).zip(offset(&ends, &key)).map(|(start, end)| end - start);
            self.uncommitted = self.uncommitted.saturating_add(offsets.unwrap_or(0));
            if offsets != Some(0) {
                self.unknown.push(key);
            }
        }
    }

    pub(super) fn is_partial(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// The line that explains a partial lag. `None` if the lag is complete.
    pub(super) fn note(&self) -> Option<String> {
        self.unknown.first()?;
        let note = format!("the lag is partial: it is not known for {}", health::finding::some_of(&self.unknown));
        Some(match self.uncommitted {
            0 => note,
            offsets => format!("{note}; up to {offsets} more records are in partitions without a committed offset"),
        })
    }
}

impl fmt::Display for Total {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", if self.is_partial() { "at least " } else { "" }, self.records)
    }
}

/// `None` if the group has no offsets and no assignment.
pub(super) async fn total(admin: &Admin, group: &GroupDescription) -> Result<Option<Total>, AdminError> {
    let positions = positions(admin, group).await?;
    Ok(if positions.is_empty() { None } else { Some(Total::of(admin, &positions).await) })
}
