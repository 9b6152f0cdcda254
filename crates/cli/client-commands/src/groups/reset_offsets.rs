//! `vltava groups reset-offsets GROUP …`: moves a group's offsets. Without `--execute`, it only prints a preview.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use runtime::Clock;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash, time};
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, CommittedOffset, GroupState, OffsetTarget, PlannedOffset};

use super::offsets_file::OffsetsFile;
use super::{csv, is_share_group, named_or_all, partitions_of};

/// Reset a group's offsets, to reprocess or skip records.
#[derive(Debug, Args)]
#[command(
    after_help = "Without --execute, the command only shows the new and the current offsets. The group must have no active members.

Examples:
  vltava groups reset-offsets billing --topic orders --to-earliest
  vltava groups reset-offsets billing --all-topics --to-datetime 2026-01-31T12:00:00 --execute
  vltava groups reset-offsets billing --topic orders:0,1 --shift-by -100 --execute
  vltava groups reset-offsets billing --topic orders --to-current --export > offsets.csv
  vltava groups reset-offsets billing --from-file offsets.csv --execute       lines of TOPIC,PARTITION,OFFSET"
)]
pub(crate) struct ResetOffsets {
    /// The group id.
    #[arg(required_unless_present = "all_groups", conflicts_with = "all_groups")]
    group: Option<String>,
    /// All groups.
    #[arg(long)]
    all_groups: bool,
    /// Create the group as a share group if it does not exist.
    #[arg(long, conflicts_with = "all_groups")]
    share: bool,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    target: Target,
    /// Apply the new offsets.
    #[arg(long)]
    execute: bool,
    /// Show the new offsets without applying them. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print the offsets in the CSV format that --from-file reads.
    #[arg(long)]
    export: bool,
}

/// The partitions to reset.
#[derive(Clone, Debug, Args)]
#[group(required = false, multiple = true)]
pub(crate) struct Scope {
    /// A topic, with an optional list of partitions; may be repeated.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]", value_parser = parse::topic_and_partitions)]
    pub(crate) topics: Vec<(String, Option<Vec<i32>>)>,
    /// All topics for which the group has committed offsets.
    #[arg(long, conflicts_with = "topics")]
    pub(crate) all_topics: bool,
}

/// The reset target, selected with Kafka's flags.
#[derive(Clone, Debug, Default, Args)]
#[group(required = true, multiple = false)]
pub struct Target {
    /// Reset to the earliest offset.
    #[arg(long)]
    pub to_earliest: bool,
    /// Reset to the latest offset, after the last record.
    #[arg(long)]
    pub to_latest: bool,
    /// Reset to the group's current offset.
    #[arg(long)]
    pub to_current: bool,
    /// Reset to this offset.
    #[arg(long, value_name = "OFFSET")]
    pub to_offset: Option<i64>,
    /// Reset to the first record at or after this time, or age such as 15m.
    #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
    pub to_datetime: Option<i64>,
    /// Reset to the first record no older than this duration, such as 1h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    pub by_duration: Option<i64>,
    /// Shift the offsets by this number; a negative number moves them back.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    pub shift_by: Option<i64>,
    /// Reset to the offsets in a CSV file, with one line per partition: TOPIC,PARTITION,OFFSET.
    #[arg(long, value_name = "FILE")]
    pub from_file: Option<PathBuf>,
}

impl Target {
    /// The target that all partitions share; `None` if a file gives one for each.
    pub fn shared(&self, now_ms: i64) -> Option<OffsetTarget> {
        let offset = self.to_offset.map(OffsetTarget::Offset);
        let time = self.to_datetime.or(self.by_duration.map(|ms| now_ms - ms)).map(OffsetTarget::Timestamp);
        let shift = self.shift_by.map(OffsetTarget::ShiftBy);
        let word = match (self.to_earliest, self.to_latest, self.to_current) {
            (true, ..) => Some(OffsetTarget::Earliest),
            (_, true, _) => Some(OffsetTarget::Latest),
            (.., true) => Some(OffsetTarget::Current),
            _ => None,
        };
        word.or(offset).or(time).or(shift)
    }
}

/// One offset of the plan or of the result.
struct Row {
    group: String,
    key: TopicPartition,
    planned: PlannedOffset,
    /// The group's offset, in a preview.
    current: Option<i64>,
}

impl ResetOffsets {
    /// Resets the named group, or all groups with `--all-groups`, and reports the new offsets.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let time_ms = self.checked_time()?;
        let mut report = Report::new();
        let mut rows = Vec::new();
        let file = self.target.from_file.as_deref().map(OffsetsFile::read).transpose()?;
        let file = file.as_ref();

        match &self.group {
            Some(group) => {
                // `check_use` warns of rows that are for other groups or that a later row overrides. It fails if the
                // file has rows and none is used.
                file.map_or(Ok(()), |file| file.check_use(std::slice::from_ref(group)))?;
                // This must be read before the reset, which would create the group.
                let is_new = is_unknown(admin, group).await;
                rows = self.reset(admin, group, file, &mut report).await?;
                // Without any offset to set, the reset creates no group.
                self.note_new_group(&mut report, group, is_new && !rows.is_empty());
            }
            None if file.is_some_and(OffsetsFile::has_rows_without_group) => {
                return Err(Failure::usage(
                    "with --all-groups, each line must include the group: GROUP,TOPIC,PARTITION,OFFSET",
                ));
            }
            None => {
                // Without names, this lists all groups, and adds the brokers that do not respond to the report.
                let groups = named_or_all(admin, &[], &mut report).await?;
                file.map_or(Ok(()), |file| file.check_use(&groups))?;
                for group in groups {
                    match self.reset(admin, &group, file, &mut report).await {
                        Ok(reset) => rows.extend(reset),
                        // One group's failure is recorded, and the other groups are still reset.
                        Err(failure) => report.refuse("group", group, failure),
                    }
                }
            }
        }

        // `no_record` means that no record is as recent as the target time.
        let at_end = rows.iter().filter(|row| row.planned.no_record).count();
        if let Some(time_ms) = time_ms.filter(|_| at_end > 0) {
            terminal::warn(&format!(
                "no record is as recent as {} in {}, so the new offset there is the end",
                time::format(time_ms),
                counted(at_end, "partition")
            ));
        }

        self.add_to_report(&mut report, &rows);
        Ok(report)
    }

    /// The target, if it is a time. With `--execute`, one more than a minute in the future is an error: it is usually a
    /// local time, and would skip all unread records.
    fn checked_time(&self) -> Result<Option<i64>, Failure> {
        let now_ms = Clock::system().now_ms();
        let Some(OffsetTarget::Timestamp(time_ms)) = self.target.shared(now_ms) else { return Ok(None) };
        if self.execute && health::doubts::is_in_future(time_ms, now_ms) {
            return Err(Failure::usage(format!(
                "nothing was changed: {} is in the future, so the group would skip all unread records; to do that, \
                 use --to-latest",
                time::format(time_ms)
            )));
        }
        Ok(Some(time_ms))
    }

    /// Plans the new offsets of one group, and sets them with `--execute`. Returns the partitions that succeeded, and
    /// adds the others to the report.
    async fn reset(
        &self,
        admin: &Admin,
        group: &str,
        file: Option<&OffsetsFile>,
        report: &mut Report,
    ) -> Result<Vec<Row>, Failure> {
        let is_share = self.share || is_share_group(admin, group).await?;
        let targets = self.targets(admin, group, is_share, file, report).await?;
        let planned = match is_share {
            true => admin.plan_share_group_offsets(group, targets).await?,
            false => admin.plan_group_offsets(group, targets).await?,
        };
        let offsets = planned.iter().filter_map(|(key, outcome)| Some((key.clone(), outcome.as_ref().ok()?.offset)));
        let offsets: BTreeMap<TopicPartition, i64> = offsets.collect();
        let mut outcomes = match self.execute && !offsets.is_empty() {
            true if is_share => admin.alter_share_group_offsets(group, &offsets).await?,
            true => admin.alter_group_offsets(group, committed(offsets)).await?,
            false => BTreeMap::new(),
        };
        let current = if self.execute { BTreeMap::new() } else { current_offsets(admin, group, is_share).await };

        let mut rows = Vec::new();
        for (key, outcome) in planned {
            let current = current.get(&key).copied();
            // A preview has no outcomes, so each planned partition counts as a success.
            match outcome.and_then(|planned| outcomes.remove(&key).unwrap_or(Ok(())).map(|()| planned)) {
                Ok(planned) => rows.push(Row { group: group.to_owned(), key, planned, current }),
                Err(error) => report.fail("offset of", key, &error),
            }
        }
        Ok(rows)
    }

    /// A mistyped name would create a group, so the report points out a new one.
    fn note_new_group(&self, report: &mut Report, group: &str, is_new: bool) {
        report.set("new_group", is_new);
        let group = terminal::visible(group);
        match (is_new, self.execute) {
            (true, true) => terminal::warn(&format!("the group {group} did not exist; a new group was created")),
            (true, false) => terminal::warn(&format!("the group {group} does not exist; --execute would create it")),
            (false, _) => {}
        }
    }

    fn add_to_report(&self, report: &mut Report, rows: &[Row]) {
        if self.export {
            let group = |row: &Row| self.all_groups.then(|| row.group.clone());
            let line = |row: &Row| csv::line(group(row).as_deref(), &row.key, row.planned.offset);
            for row in rows.iter() {
                // `terminal::name` escapes the line on a terminal, and leaves it unchanged for a script.
                report.data(terminal::name(&line(row)));
            }
        } else {
            // After failures, "no offsets to reset" would mislead.
            if !rows.is_empty() || !report.has_failures() {
                report.table(&self.table(rows), "no offsets to reset");
            }
            if !self.execute && !self.dry_run {
                report.line("nothing was changed: add --execute to set these offsets");
            }
        }

        let rows = rows.iter().map(|Row { group, key, planned, current }| {
            let mut row = json!({
                "topic": *key.topic, "partition": key.partition, "offset": planned.offset, "asked_for": planned.wanted,
            });
            if !self.execute {
                row["current_offset"] = (*current).into();
            }
            if self.all_groups {
                row["group"] = group.as_str().into();
            }
            row
        });

        report.set("offsets", rows.collect::<Vec<Value>>());
        report.set("executed", self.execute);
        if let Some(group) = &self.group {
            report.set("group", group.as_str());
        }
    }

    fn table(&self, rows: &[Row]) -> Table {
        // The current offset comes last, because scripts read the other columns by their position.
        const COLUMNS: [&str; 6] = ["GROUP", "TOPIC", "PARTITION", "NEW OFFSET", "ASKED FOR", "CURRENT OFFSET"];
        // The GROUP column is shown only with `--all-groups`.
        let first = usize::from(!self.all_groups);
        // Only a preview has the current offset. "ASKED FOR" is the requested offset, if it was out of range and was
        // clamped.
        let end = COLUMNS.len() - usize::from(self.execute);

        let mut table = Table::new(&COLUMNS[first..end]);
        for Row { group, key, planned, current } in rows {
            let names = [group.clone(), key.topic.to_string(), key.partition.to_string()];
            let cells = names.into_iter().chain([planned.offset.to_string(), dash(planned.wanted), dash(*current)]);
            table.row(cells.take(end).skip(first));
        }
        table
    }

    /// The partitions to reset, each with its target: from the file, or from the flags.
    async fn targets(
        &self,
        admin: &Admin,
        group: &str,
        is_share: bool,
        file: Option<&OffsetsFile>,
        report: &mut Report,
    ) -> Result<BTreeMap<TopicPartition, OffsetTarget>, Failure> {
        let Some(target) = self.target.shared(Clock::system().now_ms()) else {
            if !self.scope.topics.is_empty() {
                return Err(Failure::usage("--from-file already selects the partitions: remove --topic"));
            }
            return Ok(file.map(|file| file.targets(group)).unwrap_or_default());
        };
        let partitions = if self.scope.all_topics && is_share {
            admin.list_share_group_offsets(group).await?.into_keys().collect()
        } else if self.scope.all_topics {
            // `None` lists the offsets of all partitions.
            admin.list_group_offsets(group, None).await?.into_keys().collect()
        } else if self.scope.topics.is_empty() {
            return Err(Failure::usage("no partitions were selected: use --topic, --all-topics or --from-file"));
        } else {
            partitions_of(admin, &self.scope.topics, &mut |topic, error| report.fail("topic", topic, &error)).await
        };
        Ok(partitions.into_iter().map(|key| (key, target)).collect())
    }
}

/// The committed offsets, or a share group's start offsets. Those that cannot be read are missing.
async fn current_offsets(admin: &Admin, group: &str, is_share: bool) -> BTreeMap<TopicPartition, i64> {
    if is_share {
        let listed = admin.list_share_group_offsets(group).await.unwrap_or_default();
        return listed.into_iter().filter_map(|(key, outcome)| Some((key, outcome.ok()?.start_offset?))).collect();
    }
    let listed = admin.list_group_offsets(group, None).await.unwrap_or_default();
    listed.into_iter().filter_map(|(key, outcome)| Some((key, outcome.ok()??.offset))).collect()
}

/// True if the coordinator does not know the group. Older brokers describe such a group as dead.
async fn is_unknown(admin: &Admin, group: &str) -> bool {
    admin.describe_groups([group]).await.into_values().any(|outcome| match outcome {
        Ok(described) => described.state == GroupState::Dead.as_str(),
        Err(error) => error.code() == Some(ErrorCode::GroupIdNotFound),
    })
}

/// Offsets to commit.
pub fn committed(offsets: BTreeMap<TopicPartition, i64>) -> impl Iterator<Item = (TopicPartition, CommittedOffset)> {
    offsets.into_iter().map(|(key, offset)| (key, CommittedOffset::new(offset)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_one_of_kafkas() {
        let earliest = Target { to_earliest: true, ..Target::default() };
        assert_eq!(earliest.shared(0), Some(OffsetTarget::Earliest));
        let ago = Target { by_duration: Some(10), ..Target::default() };
        assert_eq!(ago.shared(100), Some(OffsetTarget::Timestamp(90)));
        assert_eq!(Target::default().shared(0), None);
    }
}
