//! The file of `--from-file`: its offsets by group, and a warning for the rows that are not used.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use config::text::excerpt;
use terminal::exit::Failure;
use terminal::input;
use types::{SharedSort, TopicPartition};
use vltava_client::OffsetTarget;

use super::csv::{self, Row};

/// The number of unused rows that are named one by one.
const MAX_NAMED_ROWS: usize = 10;

/// The rows of a file, by the group that they name.
pub struct OffsetsFile {
    path: PathBuf,
    rows: BTreeMap<Option<String>, Vec<Row>>,
}

impl OffsetsFile {
    /// Reads and parses the file.
    pub fn read(path: &Path) -> Result<OffsetsFile, Failure> {
        let mut rows: BTreeMap<Option<String>, Vec<Row>> = BTreeMap::new();
        for row in input::parsed(path, csv::offsets)? {
            rows.entry(row.group.clone()).or_default().push(row);
        }
        if rows.is_empty() {
            terminal::warn(&format!("{} has no offsets", path.display()));
        }
        Ok(OffsetsFile { path: path.to_owned(), rows })
    }

    /// True if a row lacks the group column.
    pub fn has_rows_without_group(&self) -> bool {
        self.rows.contains_key(&None)
    }

    /// The rows that apply to a group, in the order of the file.
    fn rows_of(&self, group: &str) -> Vec<&Row> {
        let lists = [self.rows.get(&None), self.rows.get(&Some(group.to_owned()))];
        let mut rows: Vec<&Row> = lists.into_iter().flatten().flatten().collect();
        rows.shared_sort_by_key(|row| row.line);
        rows
    }

    /// The offsets for a group. The last row of a partition counts.
    pub fn targets(&self, group: &str) -> BTreeMap<TopicPartition, OffsetTarget> {
        self.rows_of(group).into_iter().map(|row| (row.partition.clone(), OffsetTarget::Offset(row.offset))).collect()
    }

    /// Warns of the rows that have no effect on these groups. Fails if the file has rows and none is used.
    pub fn check_use(&self, groups: &[String]) -> Result<(), Failure> {
        // The reason for each unused row, by its line. First come the rows that a later one for the same partition
        // overrides with a different offset.
        let mut unused: BTreeMap<usize, String> = BTreeMap::new();
        for group in groups {
            let mut last: BTreeMap<&TopicPartition, &Row> = BTreeMap::new();
            for row in self.rows_of(group) {
                if let Some(earlier) = last.insert(&row.partition, row).filter(|earlier| earlier.offset != row.offset) {
                    unused.insert(earlier.line, format!("line {} sets {} again", row.line, row.partition));
                }
            }
        }

        // Then come the rows for other groups. A row without a group applies to every selected group.
        let groups: BTreeSet<&String> = groups.iter().collect();
        let mut is_used = self.rows.is_empty();
        for (group, rows) in &self.rows {
            let Some(group) = group.as_ref().filter(|group| !groups.contains(group)) else {
                is_used = true;
                continue;
            };
            // The name comes from the file, so `excerpt` shortens it and `visible` escapes its control characters.
            let reason = format!("it is for the group '{}'", terminal::visible(&excerpt(group)));
            for row in rows {
                // A thousands separator in the offset adds a field, so that the row's topic is taken for a group.
                // `may_be_split` marks a row that can be read that way.
                unused.insert(row.line, if row.may_be_split { csv::SPLIT_OFFSET.to_owned() } else { reason.clone() });
            }
        }

        let file = self.path.display();
        for (line, reason) in unused.iter().take(MAX_NAMED_ROWS) {
            terminal::warn(&format!("{file}: line {line} is not used: {reason}"));
        }
        if unused.len() > MAX_NAMED_ROWS {
            terminal::warn(&format!("{file}: {} more lines are not used", unused.len() - MAX_NAMED_ROWS));
        }

        let advice = "a row with four fields is GROUP,TOPIC,PARTITION,OFFSET";
        if is_used { Ok(()) } else { Err(Failure::new(format!("{file}: no row is for a selected group; {advice}"))) }
    }
}
