//! Reads the history of changes through the leader of its topic, which applies the caller's ACLs.

use std::collections::BTreeSet;

use traffic::Query;
use traffic::changes::ChangePage;
pub use traffic::changes::{Change, ChangeQuery, kind, outcome};
use types::{CHANGE_HISTORY, NodeId, Offset};
use vltava_client::{Admin, AdminError};

use crate::Reports;

/// A part of the history.
#[derive(Debug, Default)]
pub struct History {
    /// The newest first.
    pub changes: Vec<Change>,
    /// The `before_offset` for older changes, if the limit has ended the search.
    pub next_offset: Option<Offset>,
    /// What is not recorded, as sentences.
    pub notes: Vec<String>,
    /// Why the history could not be read, or not to its end.
    pub failure: Option<String>,
}

/// The newest changes that match, up to the query's limit. `on_page` gets the number of records that are left to search.
pub async fn read(
    admin: &Admin,
    query: &ChangeQuery,
    on_page: &(dyn Fn(Offset) + Sync),
) -> Result<History, AdminError> {
    let mut query = query.clone();
    let mut reports = crate::ask_all(admin, &as_query(&query), |report| report.changes.is_some()).await?;
    let mut history = History { notes: notes(&reports), ..History::default() };
    let exists = pages(&reports).any(|(_, page)| page.exists);
    let mut seen = BTreeSet::new();

    loop {
        let Some((leader, page)) = take_leaders_page(&mut reports) else {
            history.failure = exists.then(|| {
                format!(
                    "no Vltava broker that responds leads {CHANGE_HISTORY}; see `vltava topics describe {CHANGE_HISTORY}`, \
                     or read it with `vltava consume {CHANGE_HISTORY} --from-beginning`"
                )
            });
            return Ok(history);
        };

        for change in page.changes.into_iter().filter(|change| seen.insert(change.id.clone())) {
            history.changes.push(change);
            query.limit = query.limit.saturating_sub(1);
        }
        history.failure = page.error;
        history.next_offset = page.next_offset;
        if page.has_expired && page.next_offset.is_none() {
            history.notes.push("retention has deleted older changes".to_owned());
        }

        let is_over = query.limit == 0 || history.failure.is_some();
        let Some(offset) = page.next_offset.filter(|_| !is_over) else { return Ok(history) };
        on_page(offset);
        query.before_offset = Some(offset);
        reports = crate::brokers::ask(admin, &[leader], &as_query(&query), |report| report.changes.is_some()).await;
    }
}

fn as_query(changes: &ChangeQuery) -> Query {
    Query { changes: Some(changes.clone()), ..Query::default() }
}

fn pages(reports: &Reports) -> impl Iterator<Item = (NodeId, &ChangePage)> {
    reports.of_brokers.iter().filter_map(|(id, report)| Some((*id, report.changes.as_ref()?)))
}

fn take_leaders_page(reports: &mut Reports) -> Option<(NodeId, ChangePage)> {
    let (leader, _) = pages(reports).find(|(_, page)| page.is_leader)?;
    Some((leader, reports.of_brokers.remove(&leader)?.changes?))
}

fn notes(reports: &Reports) -> Vec<String> {
    let mut notes = reports.notes("changes that it receives may be missing");
    let disabled: Vec<String> =
        pages(reports).filter(|(_, page)| !page.is_enabled).map(|(id, _)| id.to_string()).collect();
    if !disabled.is_empty() {
        notes.push(format!(
            "the history is off on broker {}; turn it on with `vltava configs alter --broker-defaults --set \
             vltava.history.enable=true`",
            disabled.join(", ")
        ));
    }
    notes
}
