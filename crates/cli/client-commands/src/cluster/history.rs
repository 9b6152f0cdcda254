//! `vltava cluster history`: who changed what, and who tried to.

use activity::history::{self, Change, ChangeQuery, export, kind};
use activity_reports::changes::{HIDDEN, Outcome};
use clap::Args;
use record_filter::csv;
use terminal::exit::Failure;
use terminal::output::{Report, time};
use types::{CHANGE_HISTORY, SharedSort};
use vltava_client::Admin;

use super::snapshot::require_brokers;

const DEFAULT_LIMIT: usize = 50;
/// The keys of one operation that the text shows.
const MAX_SHOWN_KEYS: usize = 20;
const ROWS_PER_WRITE: usize = 1_000;

/// Show the latest administrative changes and denied attempts, with their users.
#[derive(Debug, Args)]
#[command(after_help = "The brokers record changes while vltava.history.enable is true. You see those of the \
resources that you may describe. A line with GAP stands where changes may be missing. The text combines \
the entries of one operation, and --csv and --json have each entry.

Examples:
  vltava cluster history
  vltava cluster history --topic orders
  vltava cluster history --user alice --since 7d
  vltava cluster history --since 2026-01-01 --until 2026-04-01 --csv --spreadsheet > q1.csv
  vltava cluster history --kind acl --name billing --json")]
pub(super) struct History {
    /// Only this topic, its ACLs, and the offsets of groups in it.
    #[arg(long, conflicts_with_all = ["group", "kind", "name"])]
    topic: Option<String>,
    /// Only this group.
    #[arg(long, conflicts_with_all = ["kind", "name"])]
    group: Option<String>,
    /// Only resources of this kind.
    #[arg(long, value_parser = kind::ALL)]
    kind: Option<String>,
    /// Only resources with this name. That of an ACL is its principal.
    #[arg(long)]
    name: Option<String>,
    /// Only what this user did, tried or reported.
    #[arg(long)]
    user: Option<String>,
    /// Only denied attempts.
    #[arg(long)]
    denied: bool,
    /// Only from this time on: a date, a time, or an age such as 7d.
    #[arg(long, value_name = "TIME", value_parser = terminal::parse::timestamp)]
    since: Option<i64>,
    /// Only before this time. Each node's next gap is still listed, because a gap stands after what it marks.
    #[arg(long, value_name = "TIME", value_parser = terminal::parse::timestamp)]
    until: Option<i64>,
    /// The number of changes [default: 50, and all with --csv].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Print CSV, with one row for each entry. Text that a spreadsheet would run as a formula gets an apostrophe.
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Start the CSV with the byte-order mark that Excel needs.
    #[arg(long, requires = "csv")]
    spreadsheet: bool,
}

impl History {
    /// Reads the matching entries from the history topic, and reports them with the oldest first.
    pub(super) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        // This rejects `--bootstrap-controller`, because only brokers serve topics.
        require_brokers(admin)?;
        // A caller without Describe on the cluster gets a note that some changes and names are hidden.
        history::note_if_restricted(admin).await;
        if self.since.zip(self.until).is_some_and(|(since, until)| since >= until) {
            return Err(Failure::usage("--since must be before --until"));
        }
        let as_csv = self.csv;
        let is_for_spreadsheet = self.spreadsheet;
        let query = self.query();

        let show_progress = |offset| terminal::progress(&format!("searching the history, now at offset {offset}"));
        // An operation, such as a rebalance, can have many entries. For the text, the limit counts operations instead
        // of entries.
        let mut history = match as_csv || as_json {
            true => history::read(admin, &query, &show_progress).await?,
            false => history::read_operations(admin, &query, &show_progress).await?,
        };
        terminal::end_progress();
        if as_csv {
            return print_csv(history, is_for_spreadsheet);
        }
        // Only the text shows operations. The JSON document gets the single entries, through `report.set`.
        let operations = if as_json { Vec::new() } else { history::operations(&history.changes) };
        // Each node writes its own changes, so the order of the topic is not quite that of time. The search returns
        // the newest first, so the reversal restores the topic's order. `shared_sort_by` keeps it for equal times: it
        // is a stable `sort_by` that generates less code.
        history.changes.reverse();
        history.changes.shared_sort_by(|a, b| a.at_ms.cmp(&b.at_ms));

        let mut report = Report::new();
        // `next_offset` is set if the search has ended before the start of the history.
        if history.next_offset.is_some() && history.failure.is_none() {
            report.line("(a higher --limit shows older changes)");
        }
        // The operations are ordered with the newest first, and are printed with the oldest first.
        for operation in operations.iter().rev() {
            print(&mut report, operation);
        }
        match history.failure {
            // `refuse` records a failure of the command. The changes that were read are still printed.
            Some(failure) => report.refuse("topic", CHANGE_HISTORY, failure),
            None if history.changes.is_empty() => report.line("no matching changes"),
            None => {}
        }

        report.set("changes", serde_json::to_value(&history.changes).unwrap_or_default());
        report.set("has_more", history.next_offset.is_some());
        // The notes go to standard error as warnings, and into the JSON document.
        crate::usage::print_unknown(&mut report, history.notes);
        Ok(report)
    }

    fn query(self) -> ChangeQuery {
        let (kind, name) = match (self.topic, self.group) {
            (Some(topic), _) => (Some(kind::TOPIC.to_owned()), Some(topic)),
            (_, Some(group)) => (Some(kind::GROUP.to_owned()), Some(group)),
            _ => (self.kind, self.name),
        };
        let limit = self.limit.map_or(if self.csv { usize::MAX } else { DEFAULT_LIMIT }, |limit| limit as usize);
        // Routine entries stand for requests that applications repeat all the time, so only CSV has them. Without
        // `before_offset`, the search starts at the newest entry.
        ChangeQuery {
            kind,
            name,
            user: self.user,
            only_denied: self.denied,
            with_routine: self.csv,
            since_ms: self.since,
            until_ms: self.until,
            before_offset: None,
            limit,
        }
    }
}

/// Prints the rows as they are formatted, because the history has no limit. Returns the warnings.
fn print_csv(mut history: history::ChangeHistory, is_for_spreadsheet: bool) -> Result<Report, Failure> {
    const LIMIT_NOTE: &str = "--limit has left out older changes";
    // The entries come oldest first, with a gap entry at the end for each thing that the file lacks.
    let entries = export::take_entries(&mut history, LIMIT_NOTE, runtime::Clock::system().now_ms());

    let mark = if is_for_spreadsheet { csv::BYTE_ORDER_MARK } else { "" };
    terminal::print(&format!("{mark}{}\n", export::COLUMNS.join(",")))?;
    for entries in entries.chunks(ROWS_PER_WRITE) {
        let mut rows = Report::new();
        for change in entries {
            // Any client can choose a name, and auditors open the file in a spreadsheet. `--json` has the exact text.
            let cells = export::row(change, time::format(change.at_ms)).map(|text| csv::cell(&text).0);
            // On a terminal, `terminal::data` escapes control characters.
            rows.data(terminal::data(&cells.join(",")));
        }
        // `false` prints text instead of JSON.
        rows.print(false)?;
    }

    let mut report = Report::new();
    match history.failure {
        Some(failure) => report.refuse("topic", CHANGE_HISTORY, failure),
        None => history.notes.extend(history.next_offset.map(|_| LIMIT_NOTE.to_owned())),
    }
    crate::usage::print_unknown(&mut report, history.notes);
    Ok(report)
}

/// Adds one line for a change, and one for each key that it has set, changed or removed.
fn print(report: &mut Report, change: &Change) {
    let at = time::format(change.at_ms);
    if change.is_gap() {
        return report.line(format!("{at}  GAP: {}", change.action));
    }

    let mut line = format!("{at}  ");
    if change.known_outcome() != Some(Outcome::Done) {
        line += &format!("{}: ", change.outcome.to_uppercase());
    }
    line += &format!("{} {} {}", change.action, change.kind, change.name);
    if let Some(topic) = &change.topic {
        line += &format!(" in topic {topic}");
    }
    line += &format!("  by {}", change.user);
    if !change.address.is_empty() {
        line += &format!(" from {}", change.address);
    }
    if !change.client.is_empty() {
        line += &format!(" ({})", change.client);
    }
    if let Some(user) = &change.claimed_user {
        line += &format!(", which claims to act for {user}");
    }
    if let Some(service) = change.reported_by.as_ref().filter(|service| **service != change.user) {
        line += &format!(", reported by {service}");
    }
    report.line(line);

    for (key, before, after) in change.differences().take(MAX_SHOWN_KEYS) {
        report.line(match (before, after) {
            // `HIDDEN` replaces a secret, so two hidden values that look equal may still differ.
            (Some(before), Some(after)) if before == after && !after.contains(HIDDEN) => format!("    {key}: {after}"),
            (Some(before), Some(after)) => format!("    {key}: {before} -> {after}"),
            (Some(before), None) => format!("  - {key}: {before}"),
            (None, after) => format!("  + {key}: {}", after.unwrap_or_default()),
        });
    }
    if let more @ 1.. = change.differences().count().saturating_sub(MAX_SHOWN_KEYS) {
        report.line(format!("    and {more} more, which --csv and --json have"));
    }
}
