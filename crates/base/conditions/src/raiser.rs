//! `Raiser`: the conditions of one component. They end when it is dropped, so a task that stops or a leader that moves
//! leaves none behind.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::board::{Held, Line};
use crate::{Condition, Conditions, Kind, Subject};

/// Identifies a condition: the name of its kind, and what it is about, such as a topic or a node.
type Key = (&'static str, Subject);

/// Raises and clears conditions. Dropping it clears them.
///
/// Raising a condition again updates its cause and keeps its start time. One that several raisers hold ends with the last.
#[derive(Debug)]
pub struct Raiser {
    /// The conditions of the whole process, which all raisers share.
    conditions: Conditions,
    /// This raiser's conditions. `Held` says whether each is listed, or only counted because the list is full.
    held: Mutex<BTreeMap<Key, Held>>,
    /// Logs that conditions have begun or ended. For a thread that must not wait for a disk, it only queues the lines.
    write: fn(&Conditions, Vec<Line>),
}

impl Raiser {
    pub(crate) fn new(conditions: Conditions, write: fn(&Conditions, Vec<Line>)) -> Raiser {
        Raiser { conditions, held: Mutex::default(), write }
    }

    /// Raises a condition that may be transient. It is announced once it has lasted for its [`Kind::patience`].
    ///
    /// Raise it before an operation that can hang, and clear it afterwards.
    pub fn raise(&self, condition: Condition) {
        self.hold(condition, false);
    }

    /// Raises a condition that only an operator can resolve. It is announced at once.
    pub fn raise_now(&self, condition: Condition) {
        self.hold(condition, true);
    }

    /// Raises these conditions, and clears all others of this raiser.
    pub fn set(&self, conditions: impl IntoIterator<Item = Condition>) {
        let conditions: Vec<Condition> = conditions.into_iter().collect();
        let kept: BTreeSet<(&str, &Subject)> =
            conditions.iter().map(|condition| (condition.kind.name, &condition.subject)).collect();
        self.release(|name, subject| !kept.contains(&(name, subject)));
        for condition in conditions {
            self.raise(condition);
        }
    }

    /// Clears the conditions of this kind whose subject matches.
    pub fn clear_where(&self, kind: &Kind, matches: impl Fn(&Subject) -> bool) {
        self.release(|name, subject| name == kind.name && matches(subject));
    }

    /// Whether this raiser holds no condition.
    pub fn is_empty(&self) -> bool {
        self.held.lock().is_empty()
    }

    /// Clears all conditions of this raiser.
    pub fn clear(&self) {
        self.release(|_, _| true);
    }

    /// Clears all conditions of this raiser but the one with this name and subject.
    pub(crate) fn clear_except(&self, kept: &Condition) {
        self.release(|name, subject| name != kept.kind.name || *subject != kept.subject);
    }

    /// Adds or updates a condition, which is a problem that the component reports about itself. It is announced (logged
    /// and shown to operators) once it has lasted for the grace period of its kind, `Kind::patience`, or at once if
    /// `is_urgent`.
    fn hold(&self, condition: Condition, is_urgent: bool) {
        let key = (condition.kind.name, condition.subject.clone());
        let mut own = self.held.lock();
        // The second argument is `None` unless this raiser holds the condition already. There is a log line only if
        // this call announces the condition.
        let (held, line) = self.conditions.hold(condition, own.get(&key).copied(), is_urgent);
        own.insert(key, held);
        // Unlock before logging, because the log may be on a disk that hangs.
        drop(own);
        (self.write)(&self.conditions, Vec::from_iter(line));
    }

    /// Gives up this raiser's conditions that `has_ended` selects, and logs those that end as a result.
    fn release(&self, has_ended: impl Fn(&'static str, &Subject) -> bool) {
        let mut own = self.held.lock();
        let ended = own.extract_if(.., |(name, subject), _| has_ended(name, subject));
        let lines: Vec<_> =
            ended.filter_map(|((name, subject), held)| self.conditions.release(name, &subject, held)).collect();
        // Unlock before logging, because the log may be on a disk that hangs.
        drop(own);
        (self.write)(&self.conditions, lines);
    }
}

impl Drop for Raiser {
    fn drop(&mut self) {
        self.clear();
    }
}
