//! How much of the history each user may fill, and the sums of the entries beyond that. It does no I/O.
//!
//! The history's topic has no limit on its size, because that would let one user push out the entries of all. These
//! budgets bound its growth instead.
//!
//! The *history* is the cluster's record of administrative changes. A *gap* is an entry that marks missing changes. A
//! *service* is a process beside the brokers, such as the Schema Registry, that reports its callers' changes. A *sum*
//! is one entry that counts the entries of a user which were not written.

use std::collections::BTreeMap;

use activity_reports::DAY_MS;
use activity_reports::changes::{Action, Change, Outcome, action, kind, outcome};
use types::TimestampMs;

/// One user's daily budget in each `Class` but the gaps.
pub(super) const USER_BYTES_PER_DAY: usize = 2 << 20;
/// An administrator's single command can change every topic.
const ADMINISTRATOR_BYTES_PER_DAY: usize = 32 << 20;
/// Every reader sees each gap, whatever its filter, so this allows only about 50 gaps.
const GAP_BYTES_PER_DAY: usize = 16 << 10;
/// One service's daily budget for all its users together. Further entries are summed up under its own name.
pub(super) const SERVICE_BYTES_PER_DAY: usize = 64 << 20;
/// Further users share their budgets and their sum.
const MAX_USERS: usize = 4_096;
/// A sum gets new keys that name a resource only while it has fewer keys than this.
const MAX_NAMED_KEYS: usize = 20;
/// With this many keys, a sum counts all further kinds of change as `other`.
const MAX_KEYS: usize = 50;
/// A sum is delayed by the time for which its user has been over a budget, within these bounds.
const MIN_SUM_DELAY_MS: TimestampMs = 10_000;
const MAX_SUM_DELAY_MS: TimestampMs = 3_600_000;

/// Each class has its own budget, so a flood of harmless entries does not hide a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// Those that a service causes.
    Gaps,
    Denied,
    Access,
    Offsets,
    Deletions,
    Other,
}

impl Class {
    fn of(change: &Change) -> Class {
        match change.known_action() {
            _ if change.is_gap() && change.reported_by.is_some() => Class::Gaps,
            _ if change.known_outcome() == Some(Outcome::Denied) => Class::Denied,
            Some(Action::LogIn | Action::ReadRecords) => Class::Access,
            // Only the change of a group's offsets has a `topic`.
            _ if change.topic.is_some() => Class::Offsets,
            Some(Action::Delete) => Class::Deletions,
            _ => Class::Other,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Budgets {
    day: TimestampMs,
    users: BTreeMap<String, Spent>,
    /// The sums of omitted entries and those of routine requests, by user.
    omitted: BTreeMap<String, Sum>,
    routine: BTreeMap<String, Sum>,
}

/// One user's day.
#[derive(Debug, Default)]
struct Spent {
    bytes: BTreeMap<Class, usize>,
    /// The entries that it has reported as a service.
    reported_bytes: usize,
    first_omitted_ms: Option<TimestampMs>,
    /// When a rejected report of it last left a gap.
    rejected_ms: Option<TimestampMs>,
}

#[derive(Debug)]
struct Sum {
    due_ms: TimestampMs,
    counts: BTreeMap<String, u64>,
}

impl Budgets {
    /// Adds an entry of this size to its user's budget. Returns whether it fits. An administrator has a larger budget
    /// for deletions and for the class `Other`.
    pub(super) fn spend(&mut self, change: &Change, bytes: usize, is_administrator: bool, now_ms: TimestampMs) -> bool {
        if self.is_service_exhausted(change, now_ms) {
            return false;
        }
        let class = Class::of(change);
        let limit = match class {
            Class::Gaps => GAP_BYTES_PER_DAY,
            Class::Deletions | Class::Other if is_administrator => ADMINISTRATOR_BYTES_PER_DAY,
            _ => USER_BYTES_PER_DAY,
        };

        let user = self.payer(change, now_ms);
        // An entry that does not fit is charged too, so the budget stays exhausted for smaller entries.
        let spent = self.spent(user, now_ms).bytes.entry(class).or_default();
        *spent = spent.saturating_add(bytes);
        let fits = *spent <= limit;

        if let Some(service) = change.reported_by.as_ref().filter(|_| fits) {
            self.spent(service, now_ms).reported_bytes += bytes;
        }
        fits
    }

    /// Whether a service has reported this change, and has used up its daily budget for all its users.
    fn is_service_exhausted(&mut self, change: &Change, now_ms: TimestampMs) -> bool {
        change
            .reported_by
            .as_ref()
            .is_some_and(|reporter| self.spent(reporter, now_ms).reported_bytes >= SERVICE_BYTES_PER_DAY)
    }

    /// The user whose budget and sum an entry counts towards.
    fn payer<'c>(&mut self, change: &'c Change, now_ms: TimestampMs) -> &'c str {
        // An entry without a user, such as a gap, counts towards the service that reported it.
        let is_of_service = change.user.is_empty() || self.is_service_exhausted(change, now_ms);
        change.reported_by.as_ref().filter(|_| is_of_service).unwrap_or(&change.user)
    }

    /// What a user has spent today. All budgets start again when the day changes, in UTC.
    fn spent(&mut self, user: &str, now_ms: TimestampMs) -> &mut Spent {
        if self.day != now_ms / DAY_MS {
            self.day = now_ms / DAY_MS;
            self.users.clear();
        }
        let key = key_in(&self.users, user);
        self.users.entry(key).or_default()
    }

    /// Counts an entry that is not written. Returns whether it is its user's first of this day.
    pub(super) fn omit(&mut self, change: &Change, now_ms: TimestampMs) -> bool {
        let user = self.payer(change, now_ms);
        let spent = self.spent(user, now_ms);
        let is_first = spent.first_omitted_ms.is_none();
        let first_ms = *spent.first_omitted_ms.get_or_insert(now_ms);

        // The delay grows while the user stays over its budget, so a lasting flood causes few sums.
        let due_ms = now_ms + (now_ms - first_ms).clamp(MIN_SUM_DELAY_MS, MAX_SUM_DELAY_MS);
        count(&mut self.omitted, user, change, due_ms);
        is_first
    }

    /// Counts a request that its application repeats all the time, such as a commit from outside a group. Returns
    /// whether it starts a sum.
    pub(super) fn count_routine(&mut self, change: &Change, now_ms: TimestampMs) -> bool {
        let sums_before = self.routine.len();
        count(&mut self.routine, &change.user, change, now_ms + MAX_SUM_DELAY_MS);
        self.routine.len() > sums_before
    }

    /// Notes that a service's report was rejected. Returns true if that should leave a gap, which is once an hour.
    pub(super) fn reject_report(&mut self, service: &str, now_ms: TimestampMs) -> bool {
        let rejected_ms = &mut self.spent(service, now_ms).rejected_ms;
        let is_due = rejected_ms.is_none_or(|at_ms| now_ms - at_ms >= MAX_SUM_DELAY_MS);
        if is_due {
            *rejected_ms = Some(now_ms);
        }
        is_due
    }

    pub(super) fn next_due_ms(&self) -> Option<TimestampMs> {
        self.omitted.values().chain(self.routine.values()).map(|sum| sum.due_ms).min()
    }

    /// The sums that are due by `due_ms`, as entries. Those of omitted entries come first.
    pub(super) fn take_sums(&mut self, due_ms: TimestampMs, now_ms: TimestampMs) -> Vec<Change> {
        let mut entries = Vec::new();
        for (action, sums) in [(action::SUM_UP, &mut self.omitted), (action::ROUTINE, &mut self.routine)] {
            for (user, sum) in sums.extract_if(.., |_, sum| sum.due_ms <= due_ms) {
                // The entry lists the counts in `after`, which in other entries has the values after the change.
                let after = sum.counts.into_iter().map(|(key, count)| (key, count.to_string())).collect();
                let entry = Change::new(action, kind::USER, &user);
                entries.push(Change { at_ms: now_ms, user, outcome: outcome::DONE.to_owned(), after, ..entry });
            }
        }
        entries
    }
}

/// Adds a change to its user's sum, under a key such as `delete topic orders`: the verb, the kind of resource, and its
/// name. `due_ms` is when the sum is to be written. It applies only if this change starts the sum.
fn count(sums: &mut BTreeMap<String, Sum>, user: &str, change: &Change, due_ms: TimestampMs) {
    let user = key_in(sums, user);
    let counts = &mut sums.entry(user).or_insert(Sum { due_ms, counts: BTreeMap::new() }).counts;

    // The action of a gap is its cause, which is free text, so all gaps get one verb.
    let verb = match change.action.as_str() {
        _ if change.is_gap() => "mark",
        _ if change.known_outcome() == Some(Outcome::Denied) => "denied",
        action => action,
    };

    // The keys get coarser as the sum fills up, which bounds its size.
    let general = format!("{verb} {}", change.kind);
    let named = format!("{general} {}", change.name);
    let key = if counts.len() < MAX_NAMED_KEYS || counts.contains_key(&named) {
        named
    } else if counts.len() < MAX_KEYS || counts.contains_key(&general) {
        general
    } else {
        "other".to_owned()
    };
    *counts.entry(key).or_default() += 1;
}

/// The key of a user in a map of at most `MAX_USERS`. Further users share the empty key.
fn key_in<T>(users: &BTreeMap<String, T>, user: &str) -> String {
    if users.len() < MAX_USERS || users.contains_key(user) { user.to_owned() } else { String::new() }
}
