//! Reads the history of changes through the leader of its topic, which applies the caller's ACLs.
//!
//! An *operation*, such as a rebalance, consists of several entries, its *steps*. A *gap* is an entry which marks that
//! changes are or may be missing. The *period* of a query lasts from its `since_ms` to its `until_ms`. A *later gap* is
//! a gap after the period. It is listed too, because it is written after the changes that it marks.

pub mod export;
mod operations;

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::ActivityQuery;
use activity_reports::changes::ChangePage;
pub use activity_reports::changes::{Caller, Change, ChangeQuery, action, kind, outcome};
use config::units::format_duration;
use types::{CHANGE_HISTORY, NodeId, Offset, SharedSort, TimestampMs};
use vltava_client::{Admin, AdminError};

pub use self::operations::operations;
use self::operations::{MOVE_PAUSE_MS, missing_steps};
use crate::Reports;

/// The entries that are read to find a number of operations.
const MAX_STEPS: usize = 100_000;
/// The entries before a limit that are searched at once for earlier steps of its operations.
const SEARCHED_STEPS: usize = 1_000;

/// A part of the history.
#[derive(Debug, Default)]
pub struct ChangeHistory {
    /// The newest first.
    pub changes: Vec<Change>,
    /// The `before_offset` for older changes, if the limit has ended the search.
    pub next_offset: Option<Offset>,
    /// What is not recorded, as sentences.
    pub notes: Vec<String>,
    /// Why the history could not be read, or not to its end.
    pub failure: Option<String>,
}

/// The newest changes that match, up to the query's limit. `on_page` gets the number of records that are left to
/// search.
pub async fn read(
    admin: &Admin,
    query: &ChangeQuery,
    on_page: &(dyn Fn(Offset) + Sync),
) -> Result<ChangeHistory, AdminError> {
    read_until(admin, query, on_page, |changes| changes.len()).await
}

/// The same, but the limit counts [`operations`], of which each can have many entries. It reads to the start of each,
/// and so can find further ones in between.
pub async fn read_operations(
    admin: &Admin,
    query: &ChangeQuery,
    on_page: &(dyn Fn(Offset) + Sync),
) -> Result<ChangeHistory, AdminError> {
    // At `MAX_STEPS` entries, the count exceeds any limit, which ends the search.
    let count = |changes: &[Change]| if changes.len() < MAX_STEPS { operations(changes).len() } else { usize::MAX };
    let mut history = read_until(admin, query, on_page, count).await?;
    // The limit may have cut an operation in two. The loop ends when no older entry belongs to one that was found.
    while history.next_offset.is_some() && history.failure.is_none() && history.changes.len() < MAX_STEPS {
        if !add_missing_steps(admin, query, on_page, &mut history).await? {
            break;
        }
    }
    Ok(history)
}

/// Notes what the brokers hide from a caller without Describe on the cluster.
pub async fn note_if_restricted(admin: &Admin) {
    crate::note_if_restricted(admin, "other users' names and the changes of the cluster, such as its ACLs,").await;
}

/// Adds the next older entries, if an operation has steps among them. Returns whether it has.
async fn add_missing_steps(
    admin: &Admin,
    query: &ChangeQuery,
    on_page: &(dyn Fn(Offset) + Sync),
    history: &mut ChangeHistory,
) -> Result<bool, AdminError> {
    let rest = ChangeQuery { before_offset: history.next_offset, ..query.clone() };
    // No pause within an operation is longer than `MOVE_PAUSE_MS`, so older entries cannot continue one.
    let earliest_ms = history.changes.iter().map(|change| change.at_ms.saturating_sub(MOVE_PAUSE_MS)).min();
    let search = ChangeQuery { since_ms: query.since_ms.max(earliest_ms), limit: SEARCHED_STEPS, ..rest.clone() };
    let mut older = read(admin, &search, on_page).await?;
    older.changes.retain(|change| !query.is_later_gap(change));
    // This is how many of the older entries must be added, up to the oldest step that is needed.
    let missing = missing_steps(&history.changes, &older.changes);
    if missing == 0 {
        history.failure = older.failure;
        return Ok(false);
    }

    // Entries have no offsets, so only a read of exactly these gives the offset of the next page.
    let mut steps = read(admin, &ChangeQuery { limit: missing, ..rest }, on_page).await?;
    // An entry can have been written twice, and this read has found the later gaps and the notes again.
    let known = BTreeSet::from_iter(history.changes.iter().map(|change| change.id.as_str()));
    steps.changes.retain(|change| !known.contains(change.id.as_str()));
    steps.notes.retain(|note| !history.notes.contains(note));

    history.changes.extend(steps.changes);
    history.notes.extend(steps.notes);
    history.next_offset = steps.next_offset;
    history.failure = steps.failure;
    Ok(true)
}

/// Reads pages, the newest first, until `count` of the changes reaches the query's limit, the history ends, or a read
/// fails. The first request goes to all brokers, to find the leader of the history's topic and to learn which brokers
/// do not record. Further ones go only to that leader.
async fn read_until(
    admin: &Admin,
    query: &ChangeQuery,
    on_page: &(dyn Fn(Offset) + Sync),
    count: fn(&[Change]) -> usize,
) -> Result<ChangeHistory, AdminError> {
    let limit = query.limit;
    let mut query = query.clone();
    // The closure recognizes the report of a broker whose version supports this query. Any other broker counts as one
    // that has sent no report.
    let mut reports = crate::ask_all(admin, &as_query(&query), |report| report.changes.is_some()).await?;
    let mut history = ChangeHistory { notes: notes(&reports), ..ChangeHistory::default() };
    history.notes.extend(fenced_note(admin).await);
    // If the history's topic does not exist although a broker records changes, nothing covers the start of the period.
    let exists = pages(&reports).any(|(_, page)| page.exists);
    if !exists && query.since_ms.is_some() && pages(&reports).any(|(_, page)| page.is_enabled) {
        history.notes.push("the history has no entry yet, so changes from before it was on are missing".to_owned());
    }

    let mut seen = BTreeSet::new();
    // Only the first gap of a node or a service after the period can mark a change within it.
    let mut later_gaps = BTreeMap::new();

    loop {
        let Some((leader, page)) = take_leaders_page(&mut reports) else {
            // Without a leader there is no failure if the history's topic does not exist yet.
            history.failure = exists.then(|| {
                format!(
                    "no Vltava broker that responds leads {CHANGE_HISTORY}; see `vltava topics describe {CHANGE_HISTORY}`, \
                     or read it with `vltava consume {CHANGE_HISTORY} --from-beginning`"
                )
            });
            break;
        };

        // A broker of an earlier version ignores some filters.
        // An entry can have been written twice, so `seen` drops repeated ids.
        for change in page.changes.into_iter().filter(|change| query.matches(change) && seen.insert(change.id.clone()))
        {
            if query.is_later_gap(&change) {
                // The key is the gap's source: `Ok` with a service's principal, or `Err` with a node's id. Entries come
                // newest first, so the earliest gap of each source remains.
                later_gaps.insert(change.reported_by.clone().ok_or(change.node), change);
            } else {
                history.changes.push(change);
            }
        }

        let found = count(&history.changes);
        history.failure = page.error;
        history.next_offset = page.next_offset;
        // On the last page, a note says why the history does not reach further back. `start_ms` is the time of its
        // oldest record.
        if page.has_expired && page.next_offset.is_none() {
            history.notes.push("retention has deleted older changes".to_owned());
        } else if let Some(start_ms) =
            page.start_ms.filter(|start_ms| query.since_ms.is_some_and(|since_ms| since_ms < *start_ms))
            && page.next_offset.is_none()
        {
            history.notes.push(late_start(reports.now_ms - start_ms));
        }

        let is_over = found >= limit || history.failure.is_some();
        let Some(offset) = page.next_offset.filter(|_| !is_over) else { break };
        // The search runs towards offset 0, so the offset serves as the number of records that are left.
        on_page(offset);
        query.before_offset = Some(offset);
        // The next page has the number of results that are still wanted, plus half of the entries that added no result.
        // So the pages grow within a long operation, which would otherwise take many small requests.
        query.limit = (limit - found).saturating_add((history.changes.len() - found) / 2);
        reports = crate::brokers::ask(admin, &[leader], &as_query(&query), |report| report.changes.is_some()).await;
    }

    // These gaps are newer than all other entries, so they come first. `shared_sort_by` is a `sort_by` that compiles
    // to less code.
    let mut later_gaps = Vec::from_iter(later_gaps.into_values());
    later_gaps.shared_sort_by(|a, b| b.at_ms.cmp(&a.at_ms));
    history.changes.splice(..0, later_gaps);
    Ok(history)
}

/// The note for a query that starts before the first entry. The cluster may have run without the history until then.
fn late_start(age_ms: TimestampMs) -> String {
    format!("the history began {} ago, so any earlier change is missing", format_duration(age_ms))
}

/// The note that names the fenced brokers, if any. A broker marks the gap of its crash only when it starts again.
async fn fenced_note(admin: &Admin) -> Option<String> {
    let include_fenced = true;
    let cluster = admin.describe_cluster(include_fenced).await.ok()?;
    let fenced: Vec<String> =
        cluster.nodes.iter().filter(|node| node.is_fenced).map(|node| node.node.id.to_string()).collect();
    let note = format!("broker {} is down, so the last changes that it received may be missing", fenced.join(", "));
    (!fenced.is_empty()).then_some(note)
}

fn as_query(changes: &ChangeQuery) -> ActivityQuery {
    ActivityQuery { changes: Some(changes.clone()), ..ActivityQuery::default() }
}

fn pages(reports: &Reports) -> impl Iterator<Item = (NodeId, &ChangePage)> {
    reports.of_brokers.iter().filter_map(|(id, report)| Some((*id, report.changes.as_ref()?)))
}

fn take_leaders_page(reports: &mut Reports) -> Option<(NodeId, ChangePage)> {
    let (leader, _) = pages(reports).find(|(_, page)| page.is_leader)?;
    Some((leader, reports.of_brokers.remove(&leader)?.changes?))
}

/// A sentence for each reason why a broker's changes may be missing: it has sent no report, fails to write, or has the
/// history turned off.
fn notes(reports: &Reports) -> Vec<String> {
    let mut notes = reports.notes("changes that it receives may be missing");
    for (id, _) in pages(reports).filter(|(_, page)| page.is_stalled && page.is_enabled) {
        notes.push(format!("broker {id} cannot write its last changes yet; see `vltava cluster conditions`"));
    }

    // The remedy must change the setting at the level where it is set: on the broker itself, or in the default of all
    // brokers.
    let mut by_scope: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, page) in pages(reports).filter(|(_, page)| !page.is_enabled) {
        let scope = if page.is_overridden { format!("--broker {id}") } else { "--broker-defaults".to_owned() };
        by_scope.entry(scope).or_default().push(id.to_string());
    }

    for (scope, ids) in by_scope {
        notes.push(format!(
            "the history is off on broker {}; turn it on with `vltava configs alter {scope} --set \
             vltava.history.enable=true`",
            ids.join(", ")
        ));
    }
    notes
}
