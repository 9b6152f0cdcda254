//! `Conditions`: the conditions that one process has raised. It writes their log lines and metrics.
//!
//! Each kind of condition is a row of `table`, with a name and text templates. A component holds a condition through
//! its `Raiser`. The condition is announced, that is, logged and listed, once it has lasted for its kind's grace
//! period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use observe::{Page, RateLimitedLog};
use parking_lot::Mutex;
use runtime::{Clock, Random};
use serde::{Deserialize, Serialize};
use types::{Backoff, NodeId, TimestampMs};

use crate::finding::{self, Finding};
use crate::problems::Problems;
use crate::reports::Reports;
use crate::{Active, Condition, Kind, Raiser, Rejected, Report, Retry, Severity, Source, Subject, judgement, table};

/// A process lists this many conditions with one name, and only counts further ones.
pub const MAX_PER_NAME: usize = 1_000;
/// The log lines for one name in a minute.
const LINES_PER_MINUTE: u32 = 20;
/// The same for repairs. It is low because each eviction from a disk that caches remote segments counts as a repair.
const REPAIR_LINES_PER_MINUTE: u32 = 3;

/// The conditions of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct Conditions(Arc<Board>);

#[derive(Debug)]
struct Board {
    clock: Clock,
    random: Random,
    /// The process's own conditions.
    state: Mutex<State>,
    /// The conditions that services have reported to this process. A report expires unless the service repeats it.
    reports: Mutex<Reports>,
    /// The log lines that the next tick writes.
    deferred: Mutex<Vec<Line>>,
}

#[derive(Debug, Default)]
struct State {
    reporter: String,
    node: Option<NodeId>,
    /// The values of placeholders that are the same for all conditions.
    values: BTreeMap<&'static str, String>,
    names: BTreeMap<&'static str, OfName>,
    /// How often each kind has been repaired, and the limit of its log lines.
    repairs: BTreeMap<&'static str, (u64, Arc<RateLimitedLog>)>,
}

#[derive(Debug, Default)]
struct OfName {
    entries: BTreeMap<Subject, Entry>,
    /// The number of conditions that are only counted, because `entries` has reached `MAX_PER_NAME`.
    unlisted: usize,
    lines: Arc<RateLimitedLog>,
}

#[derive(Debug)]
struct Entry {
    condition: Condition,
    /// The number of raisers that hold it.
    holders: usize,
    since_ms: TimestampMs,
    /// The time at which to announce it. `None` once it has been announced.
    due: Option<Duration>,
}

/// The conditions that hold now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// Errors first, then by name and subject.
    pub conditions: Vec<Active>,
    /// The conditions beyond the limit.
    pub unlisted: Vec<Unlisted>,
    /// The value of `{file}` on the node that sends this listing, for the remedies of checks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// The log directories of the broker that sends this listing, for the checks of free space.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<crate::DiskUse>,
}

/// The number of further conditions with one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unlisted {
    /// The name of the row.
    pub name: String,
    /// How many are not listed.
    pub count: usize,
}

/// Whether a raiser's condition is listed, or only counted because of the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    Listed,
    Counted,
}

/// A log line. It is written after the locks are released, because the log may be on a disk that hangs.
#[derive(Debug)]
pub(crate) struct Line {
    active: Active,
    has_ended: bool,
    limit: Arc<RateLimitedLog>,
}

impl Conditions {
    /// The conditions of a node. `role` is `broker` or `controller`.
    pub fn of_node(role: &str, id: NodeId, clock: Clock, random: Random) -> Conditions {
        let conditions = Conditions::new(&format!("{role} {id}"), clock, random);
        conditions.0.state.lock().node = Some(id);
        // `{file}` needs a value in every remedy that uses it. It stays empty until `set_value` replaces it.
        conditions.set_value("file", "");
        conditions
    }

    /// The conditions of a service. `reporter` names the process for an operator.
    pub fn new(reporter: &str, clock: Clock, random: Random) -> Conditions {
        let state = State { reporter: reporter.to_owned(), ..State::default() };
        let state = Mutex::new(state);
        let reports = Mutex::default();
        let deferred = Mutex::default();
        Conditions(Arc::new(Board { clock, random, state, reports, deferred }))
    }

    /// Gives a placeholder its value in all conditions that are raised from now on. On a node, `{file}` is the argument
    /// with which commands find its configuration.
    pub fn set_value(&self, name: &'static str, value: &str) {
        self.0.state.lock().values.insert(name, value.to_owned());
    }

    /// The value that [`Conditions::set_value`] has given a placeholder.
    pub fn value(&self, name: &str) -> Option<String> {
        self.0.state.lock().values.get(name).cloned()
    }

    /// Counts and logs an automatic repair. It may block on the log's disk.
    pub fn repaired(&self, kind: &'static Kind, what: impl std::fmt::Display) {
        debug_assert!(!kind.repair.is_empty(), "the row of {} names no repair", kind.name);
        let limit = {
            let mut state = self.0.state.lock();
            let (count, limit) = state.repairs.entry(kind.name).or_default();
            *count += 1;
            limit.clone()
        };
        // `left_out` is the number of lines that the rate limit has suppressed before this one.
        limit.log_up_to(REPAIR_LINES_PER_MINUTE, self.0.clock.monotonic(), |left_out| {
            tracing::info!(target: "conditions", repair = kind.name, left_out, "{what}");
        });
    }

    /// The number of conditions that this process holds, announced or not.
    pub fn count(&self) -> usize {
        let own: usize = self.0.state.lock().names.values().map(|name| name.entries.len()).sum();
        own + self.0.reports.lock().conditions().count()
    }

    /// The name of the process.
    pub fn reporter(&self) -> String {
        self.0.state.lock().reporter.clone()
    }

    /// A handle with which one part raises and clears its conditions.
    pub fn raiser(&self) -> Raiser {
        Raiser::new(self.clone(), Conditions::write)
    }

    /// A raiser for a thread that must never wait for a disk. The next tick writes its log lines.
    pub fn non_blocking_raiser(&self) -> Raiser {
        Raiser::new(self.clone(), |conditions, lines| {
            let mut deferred = conditions.0.deferred.lock();
            deferred.extend(lines);
            // This bounds the memory if no tick can write the lines.
            deferred.truncate(MAX_PER_NAME);
        })
    }

    /// The retries of one operation.
    pub fn retry(&self, backoff: Backoff) -> Retry {
        Retry::new(self.raiser(), backoff, self.0.random.clone())
    }

    /// Announces the conditions that have lasted for their [`Kind::patience`], and drops expired reports. Call it every
    /// second.
    pub fn tick(&self) {
        self.announce();
        self.write_deferred();
    }

    /// Whether log lines of a non-blocking raiser wait to be written.
    pub fn has_deferred(&self) -> bool {
        !self.0.deferred.lock().is_empty()
    }

    /// Writes those lines without waiting for the next tick.
    pub fn write_deferred(&self) {
        let deferred = std::mem::take(&mut *self.0.deferred.lock());
        self.write(deferred);
    }

    /// Logs the conditions whose grace period has ended, and drops the reports of services that have expired.
    fn announce(&self) {
        let now = self.0.clock.monotonic();
        let mut lines = Vec::new();
        let mut state = self.0.state.lock();
        let State { reporter, node, names, .. } = &mut *state;
        for of_name in names.values_mut() {
            for entry in of_name.entries.values_mut() {
                if entry.due.take_if(|due| *due <= now).is_some() {
                    let has_ended = false;
                    lines.push(entry.line(reporter, *node, has_ended, &of_name.lines));
                }
            }
        }

        drop(state);
        self.0.reports.lock().expire(now);
        self.write(lines);
    }

    /// The conditions of this process, and those that services have reported to it.
    pub fn list(&self) -> Listing {
        self.announce();
        self.announced()
    }

    /// Lists the announced conditions and those that services have reported, without announcing further ones.
    fn announced(&self) -> Listing {
        let mut listing = Listing::default();
        let state = self.0.state.lock();
        for (name, of_name) in &state.names {
            let described =
                of_name.announced().map(|entry| entry.condition.describe(&state.reporter, state.node, entry.since_ms));
            listing.conditions.extend(described);
            let count = of_name.announced_unlisted();
            if count > 0 {
                listing.unlisted.push(Unlisted { name: (*name).to_owned(), count });
            }
        }
        drop(state);
        listing.conditions.extend(self.0.reports.lock().conditions().cloned());
        // The sort is stable, so conditions of one severity keep their order.
        listing.conditions.sort_by_key(|condition| condition.severity);
        listing
    }

    /// Keeps a service's report until its next one, or until it expires. The caller has checked the owner's ACLs.
    pub fn accept(&self, report: Report) -> Result<(), Rejected> {
        self.0.reports.lock().accept(report, self.0.clock.monotonic())
    }

    /// Prints the metrics: a count for each kind of condition that this process can raise, and for each kind that is
    /// raised, its start time and its problems.
    pub fn print(&self, page: &mut Page) {
        let no_cluster_findings = Vec::new();
        self.print_with(no_cluster_findings, page);
    }

    /// Prints the same metrics for a node, together with `findings`, the results of its health checks. A finding
    /// describes one problem: `check` is the name of its kind, and `nodes` are the nodes that cause it. The module
    /// `judgement` groups all findings by cause, so that the metrics can tell a problem from its effects.
    pub fn print_with(&self, mut findings: Vec<Finding>, page: &mut Page) {
        // The announced conditions become findings too. A check knows more about the impact on clients than the row in
        // `table` does, so its finding replaces the raised one.
        let mut raised = finding::findings(self.announced());
        raised.retain(|own| !findings.iter().any(|check| check.check == own.check && check.nodes == own.nodes));
        findings.extend(raised);
        // This prints a gauge for each check that has found a cause, and marks the checks that have found only effects.
        judgement::print(&findings, page);
        // For each finding that is an effect, by its name and problem text, this has the names of the checks that
        // explain it.
        let causes = judgement::causes_by_problem(&findings);
        let causes_of = |name: &str, problem: &str| causes.get(&(name, problem)).cloned().unwrap_or_default();

        // For each name: the number of conditions and the earliest start. This process's own come first, and then those
        // that services have reported.
        let mut totals: BTreeMap<&str, (usize, TimestampMs)> = BTreeMap::new();
        let mut add = |name, count: usize, since_ms: TimestampMs| {
            let (sum, first_ms) = totals.entry(name).or_insert((0, since_ms));
            *sum += count;
            *first_ms = since_ms.min(*first_ms);
        };
        // For each name, `Problems` counts the conditions by their problem text, and prints a gauge for each text.
        let mut problems: BTreeMap<&str, Problems> = BTreeMap::new();
        let state = self.0.state.lock();
        for (name, of_name) in &state.names {
            for Entry { condition, .. } in of_name.announced() {
                let problem = condition.problem(&state.reporter, state.node);
                let causes = causes_of(name, &problem);
                problems.entry(*name).or_default().add(condition.kind, &condition.subject, problem, causes);
            }
            if let Some(since_ms) = of_name.announced().map(|entry| entry.since_ms).min() {
                add(*name, of_name.announced().count() + of_name.unlisted, since_ms);
            }
        }

        let is_node = state.node.is_some();
        // A counter for each kind that has an automatic repair. A kind's `source` says whether nodes or services raise
        // it. A service prints only the kinds of services.
        for kind in table::all().filter(|kind| (is_node || kind.source == Source::Service) && !kind.repair.is_empty()) {
            let count = state.repairs.get(kind.name).map_or(0, |(count, _)| *count);
            page.counter("vltava_repairs_total", &[("name", kind.name)], count);
        }
        drop(state);

        for active in self.0.reports.lock().conditions() {
            let Some(kind) = table::kind(&active.name) else { continue };
            add(kind.name, 1, active.since_ms);
            let causes = causes_of(kind.name, &active.problem);
            problems.entry(kind.name).or_default().add(kind, &active.subject, active.problem.clone(), causes);
        }

        // A kind has its series even while the count is 0. A node also prints the kinds of services, which report to
        // it.
        for kind in table::all().filter(|kind| kind.source == Source::Service || kind.source == Source::Node && is_node)
        {
            let labels = [("name", kind.name), ("severity", kind.severity.name())];
            page.gauge("vltava_condition", &labels, totals.get(kind.name).map_or(0.0, |(count, _)| *count as f64));
            if let Some((_, since_ms)) = totals.get(kind.name) {
                page.gauge("vltava_condition_start_time_seconds", &labels, *since_ms as f64 / 1_000.0);
            }
            if let Some(problems) = problems.get(kind.name) {
                problems.print(kind, page);
            }
        }
    }

    /// Adds or updates a condition. `held` is the result of this raiser's previous call for it, if any.
    /// With `is_urgent`, the condition is announced without its grace period. Returns how it is held now, and the log
    /// line to write if this call has announced it.
    pub(crate) fn hold(&self, mut condition: Condition, held: Option<Held>, is_urgent: bool) -> (Held, Option<Line>) {
        let now = self.0.clock.monotonic();
        let mut state = self.0.state.lock();
        // Placeholders that the raiser has not filled take the values of `set_value`.
        for name in condition.missing_values() {
            debug_assert!(state.values.contains_key(name), "{} has no value for {name}", condition.kind.name);
            condition.values.extend(state.values.get(name).map(|value| (name.to_owned(), value.clone())));
        }

        let State { reporter, node, names, .. } = &mut *state;
        let of_name = names.entry(condition.kind.name).or_default();
        // A condition that was only counted is placed again, because there may be room for it now.
        if held == Some(Held::Counted) {
            of_name.unlisted -= 1;
        }
        if of_name.entries.len() >= MAX_PER_NAME && !of_name.entries.contains_key(&condition.subject) {
            of_name.unlisted += 1;
            return (Held::Counted, None);
        }

        let entry = of_name.entries.entry(condition.subject.clone()).or_insert_with(|| Entry {
            condition: condition.clone(),
            holders: 0,
            since_ms: self.0.clock.now_ms(),
            due: Some(now + condition.kind.patience),
        });
        // A raiser counts as one holder, however often it updates the condition.
        entry.holders += usize::from(held != Some(Held::Listed));
        // The raiser sets `since_ms` if the condition began before it was raised.
        entry.since_ms = condition.since_ms.unwrap_or(entry.since_ms);
        entry.condition = condition;
        let begins = entry.due.take_if(|due| is_urgent || *due <= now).is_some();
        let has_ended = false;
        (Held::Listed, begins.then(|| entry.line(reporter, *node, has_ended, &of_name.lines)))
    }

    /// Ends one raiser's hold on a condition.
    /// Returns the log line for its end if this was the last holder, and if its start was announced.
    pub(crate) fn release(&self, name: &str, subject: &Subject, held: Held) -> Option<Line> {
        let mut state = self.0.state.lock();
        let State { reporter, node, names, .. } = &mut *state;
        let of_name = names.get_mut(name)?;
        if held == Held::Counted {
            of_name.unlisted -= 1;
            return None;
        }

        let entry = of_name.entries.get_mut(subject)?;
        entry.holders -= 1;
        if entry.holders > 0 {
            return None;
        }

        let entry = of_name.entries.remove(subject)?;
        let has_ended = true;
        entry.due.is_none().then(|| entry.line(reporter, *node, has_ended, &of_name.lines))
    }

    /// Writes log lines within the rate limit of each name. `left_out` counts the lines that the limit has suppressed.
    fn write(&self, lines: Vec<Line>) {
        for Line { active, has_ended, limit } in lines {
            let Active { name, severity, subject, problem, cause, remedy, .. } = &active;
            let condition = name.as_str();
            let subject = Some(subject.to_string()).filter(|text| !text.is_empty());
            limit.log_up_to(LINES_PER_MINUTE, self.0.clock.monotonic(), |left_out| match severity {
                _ if has_ended => tracing::info!(target: "conditions", condition, subject, left_out, "cleared"),
                Severity::Error => {
                    tracing::error!(target: "conditions", condition, subject, cause, left_out, "{problem}; {remedy}");
                }
                Severity::Warning => {
                    tracing::warn!(target: "conditions", condition, subject, cause, left_out, "{problem}; {remedy}");
                }
            });
        }
    }
}

impl OfName {
    fn announced(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(|entry| entry.due.is_none())
    }

    /// Those beyond the limit have no timer of their own, so they count only beside an announced one.
    fn announced_unlisted(&self) -> usize {
        self.announced().next().map_or(0, |_| self.unlisted)
    }
}

impl Entry {
    fn line(&self, reporter: &str, node: Option<NodeId>, has_ended: bool, limit: &Arc<RateLimitedLog>) -> Line {
        Line { active: self.condition.describe(reporter, node, self.since_ms), has_ended, limit: limit.clone() }
    }
}
