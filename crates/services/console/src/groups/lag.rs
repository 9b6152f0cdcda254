//! Measures the lag of groups, in records and in time. The number of requests does not depend on the number of groups.
//!
//! The lag in time is the age of the oldest record that a group has not read. To get it, the console fetches the record
//! at the committed offset.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use serde::Serialize;
use types::SharedSort;
use vltava_client::{AdminError, ErrorCode, GroupDescription, IsolationLevel, OffsetSpec, TopicPartition};

use crate::frame::{Context, fmt};

/// The most records that one page fetches for their timestamps. Each group gets an equal part, for its partitions with
/// the largest lag.
const MAX_PROBES: usize = 200;
/// A Fetch request has one offset for each partition. If groups are at more offsets of a partition than this, the
/// timestamps between the fetched ones are interpolated.
const FETCHES_PER_PARTITION: usize = 3;

/// A group's position in one partition.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Position {
    /// For a share group, the start offset.
    pub(super) committed: Option<i64>,
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) lag: Option<i64>,
    /// Whether the lag may include transaction markers or other gaps. Otherwise it is exact.
    pub(super) is_upper_bound: bool,
    pub(super) lag_ms: Option<i64>,
    #[serde(skip)]
    is_interpolated: bool,
    /// Records after the start offset may be finished, so the lag is the one that the broker reports.
    #[serde(skip)]
    is_share: bool,
}

impl Position {
    /// The number of records that were deleted before the group read them.
    pub(super) fn missed(&self) -> Option<i64> {
        Some(self.start? - self.committed?).filter(|missed| *missed > 0 && !self.is_share)
    }

    /// The offsets of a partition in which the group has no offset.
    pub(super) fn uncommitted(&self) -> Option<i64> {
        Some(self.end? - self.start?).filter(|_| self.committed.is_none())
    }

    /// The offset of the oldest unread record, if there is one.
    fn oldest_unread(&self) -> Option<i64> {
        let (offset, end) = (self.committed?.max(self.start.unwrap_or(0)), self.end?);
        (offset < end && self.lag != Some(0)).then_some(offset)
    }
}

pub(crate) type Positions = BTreeMap<TopicPartition, Position>;

/// A group's lag over all its partitions.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Lag {
    /// The sum.
    pub(crate) records: Option<i64>,
    /// Whether the lag of a partition is unknown, so that the sum may be too low.
    pub(super) is_partial: bool,
    /// The offsets in the partitions without a committed offset. `auto.offset.reset` decides whether the group reads them.
    pub(super) uncommitted: i64,
    pub(super) is_upper_bound: bool,
    /// The maximum.
    pub(crate) ms: Option<i64>,
    /// Whether a timestamp is interpolated or unknown.
    pub(super) is_estimate: bool,
}

impl Lag {
    pub(crate) fn of(positions: &Positions) -> Lag {
        let all = || positions.values();
        let is_estimate = all().any(|position| position.lag_ms.is_none() || position.is_interpolated);
        Lag {
            records: all().filter_map(|position| position.lag).reduce(i64::saturating_add),
            is_partial: all().any(|position| position.lag.is_none()),
            uncommitted: all().filter_map(Position::uncommitted).fold(0, i64::saturating_add),
            is_upper_bound: all().any(|position| position.is_upper_bound),
            // The partitions without lag say nothing about those whose timestamps are unknown.
            ms: all().filter_map(|position| position.lag_ms).max().filter(|ms| *ms > 0 || !is_estimate),
            is_estimate,
        }
    }

    /// Whether a record has waited for too long.
    pub(crate) fn is_behind(&self) -> bool {
        self.ms >= Some(traffic::GroupLag::BEHIND_MS)
    }

    pub(crate) fn records_text(&self) -> String {
        let sign = match (self.is_partial && self.records.is_some(), self.is_upper_bound) {
            (true, true) => "≈ ",
            (true, false) => "≥ ",
            (false, true) => "≤ ",
            (false, false) => "",
        };
        format!("{sign}{}", fmt::count(self.records))
    }

    /// Explains the sign of `records_text`.
    pub(crate) fn records_note(&self) -> String {
        match (self.is_partial, self.is_upper_bound) {
            _ if self.uncommitted > 0 => format!("and up to {} without a commit", fmt::count(self.uncommitted)),
            (true, _) => "a partition is missing".to_owned(),
            (false, true) => "offsets, with any transaction markers".to_owned(),
            (false, false) => "records".to_owned(),
        }
    }

    pub(crate) fn time_text(&self) -> String {
        format!("{}{}", if self.is_estimate && self.ms.is_some() { "≈ " } else { "" }, time_text(self.ms))
    }
}

pub(super) fn time_text(lag_ms: Option<i64>) -> String {
    if lag_ms == Some(0) { "0 s".to_owned() } else { fmt::duration(lag_ms) }
}

/// The partitions of a group's members.
pub(super) fn assignment(group: &GroupDescription) -> Vec<TopicPartition> {
    group.members.iter().flat_map(|it| &it.assignment).cloned().collect()
}

/// A group that has not been described.
pub(crate) struct Listed<'a> {
    pub(crate) id: &'a str,
    pub(crate) is_share: bool,
    pub(crate) has_members: bool,
}

/// [`in_records`] for such groups.
pub(crate) async fn of_listed(context: &Context, groups: &[Listed<'_>]) -> Vec<Positions> {
    let active: Vec<String> = groups.iter().filter(|it| it.has_members).map(|it| it.id.to_owned()).collect();
    let described = context.admin().describe_groups(active).await;
    let errors = described.values().filter_map(|it| it.as_ref().err());
    report(context, "The assignments of", "group", errors.filter(|it| it.code() != Some(ErrorCode::GroupIdNotFound)));
    let assigned = described.iter().filter_map(|(id, group)| Some((id.as_str(), assignment(group.as_ref().ok()?))));
    let ids: Vec<(&str, bool)> = groups.iter().map(|it| (it.id, it.is_share)).collect();
    in_records(context, &ids, &assigned.collect()).await
}

/// The positions of each group, with the lag in records. They cover all partitions of the topics in which the group has
/// an offset or an assignment. Each id comes with whether it is a share group. The page of a topic gets only that topic's
/// positions.
pub(crate) async fn in_records(
    context: &Context,
    ids: &[(&str, bool)],
    assigned: &BTreeMap<&str, Vec<TopicPartition>>,
) -> Vec<Positions> {
    let [consumers, shares]: [Vec<String>; 2] =
        [false, true].map(|is_share| ids.iter().filter(|it| it.1 == is_share).map(|it| it.0.to_owned()).collect());
    let mut committed = context.admin().list_offsets_of_groups(&consumers).await;
    let mut started = context.admin().list_offsets_of_share_groups(&shares).await;
    report(context, "The start offsets of", "group", started.values().filter_map(|it| it.as_ref().err()));
    let partitions = started.values().flatten().flat_map(BTreeMap::values);
    report(context, "The start offsets of", "partition", partitions.filter_map(|it| it.as_ref().err()));
    report(context, "The committed offsets of", "group", committed.values().filter_map(|it| it.as_ref().err()));
    let positions_of = |&(id, _): &(&str, bool)| {
        let assigned = assigned.get(id).into_iter().flatten();
        let mut positions: Positions = assigned.map(|key| (key.clone(), Position::default())).collect();
        for (partition, offset) in committed.remove(id).and_then(Result::ok).unwrap_or_default() {
            positions.entry(partition).or_default().committed = Some(offset);
        }
        for (partition, offset) in started.remove(id).and_then(Result::ok).unwrap_or_default() {
            let offset = offset.unwrap_or_default();
            positions.insert(
                partition,
                Position { committed: offset.start_offset, lag: offset.lag, is_share: true, ..Position::default() },
            );
        }
        positions.retain(|key, _| ["", &*key.topic].contains(&context.name("topic")));
        positions
    };
    let mut groups: Vec<Positions> = ids.iter().map(positions_of).collect();
    add_other_partitions(context, &mut groups).await;
    add_log_offsets(context, &mut groups).await;
    super::markers::subtract(&context.admin(), &mut groups).await;
    groups
}

/// A member may have left before its first commit in a partition, or the partition may be new.
async fn add_other_partitions(context: &Context, groups: &mut [Positions]) {
    let topics_of = |positions: &Positions| BTreeSet::from_iter(positions.keys().map(|it| it.topic.to_string()));
    let topics: BTreeSet<String> = groups.iter().flat_map(topics_of).collect();
    let described = context.admin().describe_topics(topics).await;
    // A sink's configuration may name a topic that does not exist yet.
    let is_absent =
        |name: &str| described.get(name).is_some_and(|it| it.as_ref().is_err_and(health::snapshot::is_deleted));
    for positions in groups {
        positions.retain(|partition, position| position.committed.is_some() || !is_absent(&partition.topic));
        for topic in topics_of(positions).iter().filter_map(|name| described.get(name)?.as_ref().ok()) {
            for partition in &topic.partitions {
                positions.entry(TopicPartition::new(topic.name.as_str(), partition.partition)).or_default();
            }
        }
    }
}

async fn add_log_offsets(context: &Context, groups: &mut [Positions]) {
    let partitions: BTreeSet<TopicPartition> = groups.iter().flat_map(Positions::keys).cloned().collect();
    let admin = context.admin();
    let list = |spec| {
        let specs: Vec<(TopicPartition, OffsetSpec)> = partitions.iter().map(|key| (key.clone(), spec)).collect();
        admin.list_offsets(specs, IsolationLevel::ReadUncommitted)
    };
    let (starts, ends) = join(list(OffsetSpec::Earliest), list(OffsetSpec::Latest)).await;
    report(context, "The end offsets of", "partition", ends.values().filter_map(|it| it.as_ref().err()));
    for (partition, position) in groups.iter_mut().flatten() {
        position.start = starts.get(partition).and_then(|it| it.as_ref().ok()?.offset);
        position.end = ends.get(partition).and_then(|it| it.as_ref().ok()?.offset);
        if !position.is_share {
            position.lag = position.end.zip(position.committed).map(|(end, committed)| (end - committed).max(0));
        }
        if position.uncommitted() == Some(0) {
            position.lag = Some(0);
        }
        position.lag_ms = position.lag.filter(|_| position.oldest_unread().is_none()).map(|_| 0);
    }
}

/// Adds the lag in time to the positions that have unread records.
pub(crate) async fn add_time(context: &Context, groups: &mut [Positions]) {
    let (admin, now_ms) = (context.admin(), context.now_ms());
    let fetches = plan_fetches(groups);
    let fetched = join_all(fetches.iter().map(|offsets| admin.record_timestamps(offsets.clone()))).await;
    let mut known: BTreeMap<&TopicPartition, BTreeMap<i64, i64>> = BTreeMap::new();
    for (offsets, timestamps) in fetches.iter().zip(&fetched) {
        for (partition, offset) in offsets {
            match timestamps.get(partition) {
                Some(Ok(timestamp)) if timestamp.is_none_or(|it| it >= 0) => {
                    // Without a timestamp, only transaction markers are left to read.
                    known.entry(partition).or_default().insert(*offset, timestamp.unwrap_or(now_ms));
                }
                Some(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    context.missing("The lag in time needs the permission Read on the group's topics.");
                }
                _ => {}
            }
        }
    }
    for (partition, position) in groups.iter_mut().flatten() {
        if let (Some(offset), Some(known)) = (position.oldest_unread(), known.get(partition)) {
            position.lag_ms = timestamp_at(known, offset).map(|timestamp| now_ms.saturating_sub(timestamp).max(0));
            position.is_interpolated = !known.contains_key(&offset);
        }
    }
}

/// The offsets of each Fetch request. They include the lowest and the highest wanted offset of each partition.
fn plan_fetches(groups: &[Positions]) -> Vec<BTreeMap<TopicPartition, i64>> {
    let is_behind = |positions: &&Positions| positions.values().any(|it| it.oldest_unread().is_some());
    let probes_per_group = MAX_PROBES.div_ceil(groups.iter().filter(is_behind).count().max(1));
    let mut wanted: BTreeMap<&TopicPartition, BTreeSet<i64>> = BTreeMap::new();
    for positions in groups {
        let mut behind: Vec<_> = positions.iter().filter(|(_, it)| it.oldest_unread().is_some()).collect();
        behind.shared_sort_by_key(|(_, position)| Reverse(position.lag));
        for (partition, position) in behind.into_iter().take(probes_per_group) {
            wanted.entry(partition).or_default().extend(position.oldest_unread());
        }
    }
    let mut fetches = vec![BTreeMap::new(); FETCHES_PER_PARTITION];
    for (partition, offsets) in wanted {
        let offsets = Vec::from_iter(offsets);
        let spread = |fetch: usize| offsets[fetch * (offsets.len() - 1) / (FETCHES_PER_PARTITION - 1)];
        let chosen: BTreeSet<i64> = (0..FETCHES_PER_PARTITION).map(spread).collect();
        for (fetch, offset) in fetches.iter_mut().zip(chosen) {
            fetch.insert(partition.clone(), offset);
        }
    }
    fetches
}

/// The known timestamp of an offset, or a linear interpolation between its neighbours.
fn timestamp_at(known: &BTreeMap<i64, i64>, offset: i64) -> Option<i64> {
    let (&low, &low_ms) = known.range(..=offset).next_back()?;
    let (&high, &high_ms) = known.range(offset..).next()?;
    let fraction = (offset - low) as f64 / (high - low).max(1) as f64;
    Some(low_ms.saturating_add(((high_ms - low_ms) as f64 * fraction) as i64))
}

/// Adds one notice for all errors of a call.
fn report<'a>(context: &Context, what: &str, noun: &str, mut errors: impl Iterator<Item = &'a AdminError>) {
    if let Some(first) = errors.next() {
        context.missing(format!("{what} {}: {first}", fmt::plural(errors.count() + 1, noun)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(committed: i64, end: Option<i64>) -> Position {
        Position { committed: Some(committed), end, lag: end.map(|end| end - committed), ..Position::default() }
    }

    #[test]
    fn fifty_groups_in_one_partition_need_three_fetches() {
        let partition = TopicPartition::new("orders", 0);
        let groups: Vec<Positions> = (0..50).map(|it| [(partition.clone(), at(it, Some(100)))].into()).collect();
        assert_eq!(plan_fetches(&groups).iter().map(|fetch| fetch[&partition]).collect::<Vec<_>>(), [0, 24, 49]);
        let known = BTreeMap::from([(0, 1000), (24, 3400)]);
        assert_eq!([0, 12, 24, 25].map(|it| timestamp_at(&known, it)), [Some(1000), Some(2200), Some(3400), None]);
    }

    #[test]
    fn a_partition_without_an_end_offset_marks_the_sum() {
        let positions = [(0, at(3, Some(10))), (1, at(3, None))];
        let lag = Lag::of(&positions.map(|(number, it)| (TopicPartition::new("orders", number), it)).into());
        assert_eq!([lag.records_text(), lag.time_text()], ["≥ 7", "–"]);
    }
}
