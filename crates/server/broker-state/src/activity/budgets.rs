//! How much of the history each user may fill, and the sums of the entries beyond that. It does no I/O.
//!
//! The history's topic has no limit on its size, because that would let one user push out the entries of all. These
//! budgets bound its growth instead.

use std::collections::BTreeMap;

use traffic::DAY_MS;
use traffic::changes::{Change, action, kind, outcome};
use types::TimestampMs;

/// For each [`Class`].
pub(super) const USER_BYTES_PER_DAY: usize = 2 << 20;
/// An administrator's single command can change every topic.
const ADMINISTRATOR_BYTES_PER_DAY: usize = 32 << 20;
/// Further users share their budgets and their sum.
const MAX_USERS: usize = 4_096;
/// The keys of a sum that name a resource, and all its keys.
const MAX_NAMED_KEYS: usize = 20;
const MAX_KEYS: usize = 50;
/// A sum is written after as long as its user has been over a budget, within these bounds.
const MIN_SUM_DELAY_MS: TimestampMs = 10_000;
const MAX_SUM_DELAY_MS: TimestampMs = 3_600_000;

/// Each class has its own budget, so a flood of harmless entries does not hide a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Denied,
    Access,
    Offsets,
    Deletions,
    Other,
}

impl Class {
    fn of(change: &Change) -> Class {
        match change.action.as_str() {
            _ if change.outcome == outcome::DENIED => Class::Denied,
            action::LOG_IN | action::READ_RECORDS => Class::Access,
            _ if change.topic.is_some() => Class::Offsets,
            "delete" => Class::Deletions,
            _ => Class::Other,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Budgets {
    day: TimestampMs,
    users: BTreeMap<String, Spent>,
    sums: BTreeMap<String, Sum>,
}

/// One user's day.
#[derive(Debug, Default)]
struct Spent {
    bytes: BTreeMap<Class, usize>,
    first_omitted_ms: Option<TimestampMs>,
}

#[derive(Debug)]
struct Sum {
    due_ms: TimestampMs,
    counts: BTreeMap<String, u64>,
}

impl Budgets {
    /// Adds an entry of this size to its user's budget. Returns whether it fits.
    pub(super) fn spend(&mut self, change: &Change, bytes: usize, is_administrator: bool, now_ms: TimestampMs) -> bool {
        let class = Class::of(change);
        let has_more = is_administrator && matches!(class, Class::Deletions | Class::Other);
        let limit = if has_more { ADMINISTRATOR_BYTES_PER_DAY } else { USER_BYTES_PER_DAY };

        let spent = self.spent(change, now_ms).bytes.entry(class).or_default();
        *spent = spent.saturating_add(bytes);
        *spent <= limit
    }

    fn spent(&mut self, change: &Change, now_ms: TimestampMs) -> &mut Spent {
        if self.day != now_ms / DAY_MS {
            self.day = now_ms / DAY_MS;
            self.users.clear();
        }
        let user = key_in(&self.users, change);
        self.users.entry(user).or_default()
    }

    /// Counts an entry that is not written. Returns whether it is its user's first of this day.
    pub(super) fn omit(&mut self, change: &Change, now_ms: TimestampMs) -> bool {
        let spent = self.spent(change, now_ms);
        let is_first = spent.first_omitted_ms.is_none();
        let first_ms = *spent.first_omitted_ms.get_or_insert(now_ms);

        let due_ms = now_ms + (now_ms - first_ms).clamp(MIN_SUM_DELAY_MS, MAX_SUM_DELAY_MS);
        let user = key_in(&self.sums, change);
        let counts = &mut self.sums.entry(user).or_insert(Sum { due_ms, counts: BTreeMap::new() }).counts;

        let verb = if change.outcome == outcome::DENIED { "denied" } else { &change.action };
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
        is_first
    }

    pub(super) fn next_due_ms(&self) -> Option<TimestampMs> {
        self.sums.values().map(|sum| sum.due_ms).min()
    }

    /// The sums that are due by `due_ms`, as entries.
    pub(super) fn take_sums(&mut self, due_ms: TimestampMs, now_ms: TimestampMs) -> Vec<Change> {
        let mut entries = Vec::new();
        for (user, sum) in self.sums.extract_if(.., |_, sum| sum.due_ms <= due_ms) {
            let after = sum.counts.into_iter().map(|(key, count)| (key, count.to_string())).collect();
            let entry = Change::new(action::SUM_UP, kind::USER, &user);
            entries.push(Change { at_ms: now_ms, user, outcome: outcome::DONE.to_owned(), after, ..entry });
        }
        entries
    }
}

/// The user whose budget an entry counts towards. Empty for those beyond the limit.
fn key_in<T>(users: &BTreeMap<String, T>, change: &Change) -> String {
    let user = change.reported_by.as_ref().filter(|_| change.user.is_empty()).unwrap_or(&change.user);
    if users.len() < MAX_USERS || users.contains_key(user) { user.clone() } else { String::new() }
}
