//! Reads the lag of groups, as [`health::lag`] defines it. The number of requests does not depend on the number of groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use health::lag::offsets_behind;
use serde::Serialize;
use vltava_client::{AdminError, ErrorCode, GroupDescription, IsolationLevel, OffsetSpec, TopicPartition};

use crate::frame::{Context, fmt};

/// The most records that one page fetches for their timestamps.
const MAX_SEARCHES: usize = 200;

/// A group's position in one partition.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Position {
    /// For a share group, the start offset.
    pub(super) committed: Option<i64>,
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    /// The lag that pages show.
    pub(super) lag_records: Option<i64>,
    /// The offsets from the committed one on, without those that `markers` has found to hold nothing.
    pub(super) lag: Option<i64>,
    /// Whether those may include transaction markers or other gaps. Otherwise they are exact.
    pub(super) is_upper_bound: bool,
    pub(super) lag_ms: Option<i64>,
    #[serde(skip)]
    measured: Option<health::lag::Lag>,
    /// The end of the markers and other gaps that follow the committed offset.
    #[serde(skip)]
    pub(super) after_gaps: i64,
    #[serde(skip)]
    is_assigned: bool,
    /// Records after the start offset may be finished, so the lag is the one that the broker reports.
    #[serde(skip)]
    is_share: bool,
}

impl Position {
    /// The number of records that were deleted before the group read them.
    pub(super) fn missed(&self) -> Option<i64> {
        Some(self.start? - self.committed?).filter(|missed| *missed > 0 && !self.is_share)
    }

    /// The number of offsets in the log, if the group has no committed offset in this partition.
    fn uncommitted(&self) -> Option<i64> {
        Some(self.end? - self.start?).filter(|_| self.committed.is_none())
    }

    /// Like `uncommitted`, if those offsets count as no lag because the partition is assigned to no consumer either.
    pub(super) fn uncounted(&self) -> Option<i64> {
        self.uncommitted().filter(|offsets| *offsets > 0 && self.lag_records.is_none())
    }

    /// The offset of the record that a consumer group reads next, if it is behind.
    pub(super) fn next_record(&self) -> Option<i64> {
        let next = self.committed?.max(self.start?).max(self.after_gaps);
        (!self.is_share && self.lag_records? > 0 && next < self.end?).then_some(next)
    }

    /// For an offset without a link to the next record: where a list of the records around it starts, newest first.
    pub(super) fn nearby_record(&self) -> Option<i64> {
        let log = self.start?..self.end?;
        let offset = self.committed?.min(log.end - 1);
        log.contains(&offset).then_some(offset)
    }

    /// Lowers the measured lag to the offsets from `offset` on, because nothing before it can be read any more.
    pub(super) fn skip_to(&mut self, offset: i64) {
        self.set_measured(self.measured.zip(self.end).map(|(lag, end)| lag.at_most(offsets_behind(offset, end))));
    }

    /// Stores a measurement, and derives the lag that pages show from it. An empty partition without a commit may have
    /// no measurement, but its lag is known to be 0.
    fn set_measured(&mut self, measured: Option<health::lag::Lag>) {
        let is_empty = self.uncommitted() == Some(0);
        self.measured = measured;
        self.lag_records = measured.map(|lag| lag.records).or(is_empty.then_some(0));
        self.lag_ms = measured.and_then(|measured| measured.ms).or(is_empty.then_some(0));
    }
}

pub(crate) type Positions = BTreeMap<TopicPartition, Position>;

/// A group's lag over all its partitions.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Lag {
    /// The sum that pages show.
    pub(crate) lag_records: Option<i64>,
    /// Whether a partition is missing from it.
    #[serde(skip)]
    pub(super) lacks_a_partition: bool,
    #[serde(skip)]
    uncounted: i64,
    /// The sum of [`Position::lag`].
    pub(crate) records: Option<i64>,
    /// Whether that is unknown in a partition, so that its sum may be too low.
    is_partial: bool,
    /// The offsets in the partitions without a committed offset. `auto.offset.reset` decides whether the group reads them.
    uncommitted: i64,
    is_upper_bound: bool,
    /// The maximum.
    pub(crate) ms: Option<i64>,
    /// Whether a timestamp is interpolated or unknown.
    pub(super) is_estimate: bool,
}

impl Lag {
    pub(crate) fn of(positions: &Positions) -> Lag {
        let all = || positions.values();
        // An unknown time makes the maximum an estimate too, because that partition may have waited longer.
        let is_estimate = all().any(|position| {
            position.lag_ms.is_none() || position.measured.is_some_and(|measured| measured.is_estimate)
        });
        Lag {
            lag_records: all().filter_map(|position| position.lag_records).reduce(i64::saturating_add),
            lacks_a_partition: all().any(|position| position.lag_records.is_none()),
            uncounted: all().filter_map(Position::uncounted).fold(0, i64::saturating_add),
            records: all().filter_map(|position| position.lag).reduce(i64::saturating_add),
            is_partial: all().any(|position| position.lag.is_none()),
            uncommitted: all().filter_map(Position::uncommitted).fold(0, i64::saturating_add),
            is_upper_bound: all().any(|position| position.is_upper_bound),
            // The partitions without lag say nothing about those whose timestamps are unknown, so a maximum of 0 is
            // then unknown too.
            ms: all().filter_map(|position| position.lag_ms).max().filter(|ms| *ms > 0 || !is_estimate),
            is_estimate,
        }
    }

    /// Whether a record has waited for too long.
    pub(crate) fn is_behind(&self) -> bool {
        self.ms >= Some(activity_reports::GroupLag::BEHIND_MS)
    }

    pub(crate) fn records_text(&self) -> String {
        let sign = if self.lacks_a_partition && self.lag_records.is_some() { "≥ " } else { "" };
        format!("{sign}{}", fmt::count(self.lag_records))
    }

    /// Explains the sign of `records_text`, or says how many of its offsets hold a record.
    pub(crate) fn records_note(&self) -> String {
        match self.records {
            // `uncounted` offsets are in partitions without a commit and without an owner, and are not part of the sum.
            _ if self.uncounted > 0 => format!("and up to {} without a commit", fmt::count(self.uncounted)),
            _ if self.lacks_a_partition => "a partition is missing".to_owned(),
            _ if self.uncommitted > 0 => format!("of which {} are without a commit", fmt::count(self.uncommitted)),
            Some(records) if !self.is_upper_bound && Some(records) < self.lag_records => {
                format!("offsets, of which {} hold a record", fmt::count(records))
            }
            _ => "records".to_owned(),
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
    group.members.iter().flat_map(|member| &member.assignment).cloned().collect()
}

/// A group that has not been described.
pub(crate) struct Listed<'a> {
    pub(crate) id: &'a str,
    pub(crate) is_share: bool,
    pub(crate) has_members: bool,
}

/// [`in_records`] for such groups.
pub(crate) async fn of_listed(context: &Context, groups: &[Listed<'_>]) -> Vec<Positions> {
    // Only groups with members have an assignment, so the others are not described.
    let active: Vec<String> =
        groups.iter().filter(|group| group.has_members).map(|group| group.id.to_owned()).collect();
    let described = context.admin().describe_groups(active).await;
    let errors = described.values().filter_map(|result| result.as_ref().err());
    // A group that was deleted since it was listed needs no notice.
    report(
        context,
        "The assignments of",
        "group",
        errors.filter(|error| error.code() != Some(ErrorCode::GroupIdNotFound)),
    );
    let assigned = described.iter().filter_map(|(id, group)| Some((id.as_str(), assignment(group.as_ref().ok()?))));
    let ids: Vec<(&str, bool)> = groups.iter().map(|group| (group.id, group.is_share)).collect();
    in_records(context, &ids, &assigned.collect()).await
}

/// The positions of each group in the order of `ids`, with the lag in records. They cover all partitions of the topics
/// in which the group has an offset or an assignment. Each id comes with whether it is a share group, and `assigned`
/// has the partitions of each group's members. A failed request leaves values unknown, and adds a notice to the page.
pub(crate) async fn in_records(
    context: &Context,
    ids: &[(&str, bool)],
    assigned: &BTreeMap<&str, Vec<TopicPartition>>,
) -> Vec<Positions> {
    // Consumer groups have committed offsets and share groups have start offsets, and each kind has its own API.
    let [consumers, shares]: [Vec<String>; 2] = [false, true].map(|is_share| {
        ids.iter().filter(|(_, is_share_group)| *is_share_group == is_share).map(|(id, _)| (*id).to_owned()).collect()
    });
    let mut committed = context.admin().list_offsets_of_groups(&consumers).await;
    let mut started = context.admin().list_offsets_of_share_groups(&shares).await;

    report(context, "The start offsets of", "group", started.values().filter_map(|result| result.as_ref().err()));
    let partitions = started.values().flatten().flat_map(BTreeMap::values);
    report(context, "The start offsets of", "partition", partitions.filter_map(|partition| partition.as_ref().err()));
    report(context, "The committed offsets of", "group", committed.values().filter_map(|result| result.as_ref().err()));

    let positions_of = |&(id, is_share): &(&str, bool)| {
        let assigned = assigned.get(id).into_iter().flatten();
        // A partition that is assigned to a consumer counts from its log start even without a commit.
        let owned = Position { is_assigned: !is_share, ..Position::default() };
        let mut positions: Positions = assigned.map(|key| (key.clone(), owned)).collect();
        for (partition, offset) in committed.remove(id).and_then(Result::ok).unwrap_or_default() {
            positions.entry(partition).or_default().committed = Some(offset);
        }
        for (partition, offset) in started.remove(id).and_then(Result::ok).unwrap_or_default() {
            // A partition with an error gets no start offset and no lag. The error was reported above.
            let offset = offset.unwrap_or_default();
            positions.insert(
                partition,
                Position { committed: offset.start_offset, lag: offset.lag, is_share: true, ..Position::default() },
            );
        }
        // The page of a topic shows only that topic's positions. `name` returns the topic in the request's path, and is
        // empty on other pages.
        positions.retain(|key, _| ["", &*key.topic].contains(&context.name("topic")));
        positions
    };

    let mut groups: Vec<Positions> = ids.iter().map(positions_of).collect();
    add_other_partitions(context, &mut groups).await;
    add_log_offsets(context, &mut groups).await;
    // Offsets that hold nothing to read, such as transaction markers, are no lag.
    super::markers::subtract(&context.admin(), &mut groups).await;
    groups
}

/// Adds the remaining partitions of each topic in which a group has a position. A member may have left before its first
/// commit in a partition, or the partition may be new.
async fn add_other_partitions(context: &Context, groups: &mut [Positions]) {
    let topics_of =
        |positions: &Positions| BTreeSet::from_iter(positions.keys().map(|partition| partition.topic.to_string()));
    let topics: BTreeSet<String> = groups.iter().flat_map(topics_of).collect();
    let described = context.admin().describe_topics(topics).await;
    // A sink's configuration may name a topic that does not exist yet. Its partitions stay only with a commit.
    let is_absent =
        |name: &str| described.get(name).is_some_and(|result| result.as_ref().is_err_and(health::snapshot::is_deleted));
    for positions in groups {
        positions.retain(|partition, position| position.committed.is_some() || !is_absent(&partition.topic));
        for topic in topics_of(positions).iter().filter_map(|name| described.get(name)?.as_ref().ok()) {
            for partition in &topic.partitions {
                positions.entry(TopicPartition::new(topic.name.as_str(), partition.partition)).or_default();
            }
        }
    }
}

/// Reads the log start offset and the high watermark of each partition, and computes the lag in records from them.
async fn add_log_offsets(context: &Context, groups: &mut [Positions]) {
    let partitions: BTreeSet<TopicPartition> = groups.iter().flat_map(Positions::keys).cloned().collect();
    let admin = context.admin();
    let list = |spec| {
        let specs: Vec<(TopicPartition, OffsetSpec)> = partitions.iter().map(|key| (key.clone(), spec)).collect();
        admin.list_offsets(specs, IsolationLevel::ReadUncommitted)
    };
    let (starts, ends) = join(list(OffsetSpec::Earliest), list(OffsetSpec::Latest)).await;
    report(context, "The end offsets of", "partition", ends.values().filter_map(|end| end.as_ref().err()));

    for (partition, position) in groups.iter_mut().flatten() {
        position.start = starts.get(partition).and_then(|start| start.as_ref().ok()?.offset);
        position.end = ends.get(partition).and_then(|end| end.as_ref().ok()?.offset);
        if !position.is_share {
            position.lag = position.end.zip(position.committed).map(|(end, committed)| offsets_behind(committed, end));
        }
        // An empty partition has no lag, even without a commit.
        if position.uncommitted() == Some(0) {
            position.lag = Some(0);
        }

        let log = position.start.zip(position.end);
        // A partition with neither a committed offset nor an assigned consumer gets no measurement.
        let measured =
            log.and_then(|(start, end)| health::lag::Lag::new(position.committed, position.is_assigned, start..end));
        // A share group finishes records out of order, so the lag that its broker reports is an upper limit. A consumer
        // group has no such limit.
        let unfinished = if position.is_share { position.lag } else { Some(i64::MAX) };
        position.set_measured(measured.zip(unfinished).map(|(lag, records)| lag.at_most(records)));
    }
}

/// Adds the lag in time to the positions that have unread records.
pub(crate) async fn add_time(context: &Context, groups: &mut [Positions]) {
    let mut lags = Vec::new();
    for positions in groups.iter_mut() {
        lags.push(
            positions.iter_mut().filter_map(|(key, position)| Some((key, position.measured.as_mut()?))).collect(),
        );
    }
    // `measure` fills in the lags in place. It fails only if the user may not read a topic, and still measures the
    // others.
    if health::lag::measure(&context.admin(), lags, MAX_SEARCHES, context.now_ms()).await.is_err() {
        context.missing("The lag in time needs the permission Read on the group's topics.");
    }
    // This copies the new measurements to the fields that pages show.
    for (_, position) in groups.iter_mut().flatten() {
        position.set_measured(position.measured);
    }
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

    #[test]
    fn a_partition_without_an_end_offset_marks_the_sum() {
        let positions = [(0, Some(7)), (1, None)].map(|(number, lag_records)| {
            (TopicPartition::new("orders", number), Position { lag_records, ..Position::default() })
        });
        let lag = Lag::of(&positions.into());
        assert_eq!([lag.records_text(), lag.time_text()], ["≥ 7", "–"]);
    }
}
