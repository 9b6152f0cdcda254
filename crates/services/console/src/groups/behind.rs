//! The groups that are behind, for the overview. The coordinators name the candidates, so the cost does not depend on the
//! number of groups. The console then measures those as it does on their own pages.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use activity_reports::{ActivityQuery, GroupLag};
use serde::Serialize;
use types::SharedSort;

use super::lag::{self, Lag, Listed};
use crate::frame::Context;
use crate::history::{self, Reports};

const MAX_CANDIDATES: usize = 20;
/// A group has a row for each of its topics.
const MAX_ROWS: usize = 200;

#[derive(Serialize)]
pub(crate) struct Behind {
    id: String,
    pub(crate) members: usize,
    pub(crate) topics: String,
    pub(crate) lag: Lag,
}

impl Behind {
    pub(crate) fn link(&self) -> String {
        super::link(&self.id)
    }

    pub(crate) fn label(&self) -> &str {
        super::label(&self.id)
    }

    pub(crate) fn sentence(&self) -> String {
        let members = if self.members == 0 { ", and has no members" } else { "" };
        format!("Group {} is {} behind{members}.", self.label(), self.lag.time_text())
    }
}

/// Finds the groups in which a record has waited for a minute or longer. Those with the longest lag in time come first.
pub(crate) async fn find(context: &Context) -> Vec<Behind> {
    // Each coordinator reports up to `MAX_ROWS` rows, those that need attention most first.
    let reports =
        Reports::read(context, &ActivityQuery { lags: Some(history::first(MAX_ROWS)), ..ActivityQuery::default() })
            .await;

    // This merges the rows of all brokers in that order, so the truncation below drops the least urgent groups.
    let mut candidates = reports.lags();
    let mut seen = BTreeSet::new();
    // A redrive, which sends a share group's dead letters back, keeps its progress as the offsets of a group. No
    // consumer follows those. With an empty id, `progress_group` returns the prefix of all such groups.
    let is_redrive = |id: &str| id.starts_with(&redrive::progress_group(""));
    // This keeps the first row of each group with lag, which `offsets` counts. `predates_assignment` marks a group that
    // lacks only records from before it got their partition, and has no commit there.
    candidates.retain(|candidate| {
        candidate.offsets > 0
            && !candidate.predates_assignment
            && !is_redrive(&candidate.group)
            && seen.insert(&candidate.group)
    });
    candidates.truncate(MAX_CANDIDATES);
    if candidates.is_empty() {
        return Vec::new();
    }

    let listed: Vec<Listed<'_>> = candidates.iter().copied().map(Listed::from).collect();
    let measure = async {
        // A position is a group's lag in one partition. `of_listed` counts it in records, with one entry for each
        // group, and `add_time` adds the lag in time from the timestamps of unread records.
        let mut positions = lag::of_listed(context, &listed).await;
        lag::add_time(context, &mut positions).await;
        positions
    };
    let Ok(positions) = tokio::time::timeout(context.config().timeout, measure).await else {
        // `missing` adds a sentence to the page's notice about missing information.
        context.missing("The lag of groups: their coordinators or their partitions' leaders do not respond.");
        return Vec::new();
    };

    let mut behind = Vec::new();
    for (candidate, positions) in candidates.iter().zip(positions) {
        let mut lag = Lag::of(&positions);
        // Without Read on the topic there are no timestamps, so the coordinator's own lag in time stands in.
        lag.ms = lag.ms.or(candidate.age_ms.filter(|_| lag.lag_records > Some(0)));
        // A partition whose lag is unknown counts as unread.
        let unread = positions.iter().filter(|(_, position)| position.lag_records != Some(0));
        let topics = Vec::from_iter(BTreeSet::from_iter(unread.map(|(partition, _)| &*partition.topic)));
        // `some_of` names the first few, and counts the others.
        let topics = health::finding::some_of(&topics);
        if lag.is_behind() {
            behind.push(Behind { id: candidate.group.clone(), members: candidate.members, topics, lag });
        }
    }

    if behind.len() == MAX_CANDIDATES {
        context.missing(format!("The overview examines {MAX_CANDIDATES} groups. More may be behind."));
    }
    // This sorts as `sort_by_key` does, with less generated code.
    behind.shared_sort_by_key(|group| Reverse(group.lag.ms));
    behind
}

impl<'a> From<&'a GroupLag> for Listed<'a> {
    fn from(row: &'a GroupLag) -> Listed<'a> {
        Listed { id: &row.group, is_share: row.is_share, has_members: row.members > 0 }
    }
}
