//! Warnings of a running plug-in, which the worker writes to its log and to the task's status.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use std::sync::{Arc, Mutex, PoisonError};

use crate::{Observer, Retrying};

/// The limit on keys with a warning. Beyond it, all keys of the form `SUBJECT (KIND)` with one kind share a warning,
/// so that many tables with one problem do not hide another problem.
const MAX_KEYS: usize = 256;
/// The keys that may follow `MAX_KEYS`, such as the shared ones. Further warnings are dropped.
const MAX_FURTHER_KEYS: usize = 64;

type Listener = Box<dyn Fn(&str, &str) + Send>;

/// Collects the first warning for each configuration key. Clones share their warnings.
///
/// A task, converter, transform or predicate gets it from [`Config::warnings`](crate::Config::warnings).
#[derive(Clone, Default)]
pub struct Warnings(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    messages: BTreeMap<String, String>,
    listener: Option<Listener>,
    /// The worker's side, which receives retries, repairs and the differences between a copy and its source.
    observer: Option<Arc<dyn Observer>>,
}

impl State {
    /// Stores a warning and passes it to the listener, unless its key has one or the limit is reached.
    fn add(&mut self, key: &str, message: impl Display) {
        if self.messages.len() < MAX_KEYS + MAX_FURTHER_KEYS && !self.messages.contains_key(key) {
            let message = message.to_string();
            if let Some(listener) = &self.listener {
                listener(key, &message);
            }
            self.messages.insert(key.to_owned(), message);
        }
    }
}

impl Warnings {
    /// Reports that the setting `key` has changed a value or has no effect. Only the first call for a key counts, and
    /// only that call formats `message`, so pass `format_args!`. The message must not contain the values of records.
    #[cold]
    pub fn warn(&self, key: &str, message: impl Display) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.messages.contains_key(key) {
            return;
        }
        // From `MAX_KEYS` on, a key of the form `SUBJECT (KIND)` becomes `others (KIND)`, and its subject moves into
        // the message. So only the first further subject of each kind is reported.
        match key.rsplit_once(" (").filter(|_| state.messages.len() >= MAX_KEYS) {
            // `kind` still ends with its closing parenthesis.
            Some((subject, kind)) => state.add(&format!("others ({kind}"), format_args!("{subject}: {message}")),
            None => state.add(key, message),
        }
    }

    /// Removes a warning whose cause has ended, such as one about a table that exists now.
    pub fn withdraw(&self, key: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).messages.remove(key);
        // The status also has the warnings from before the task's last restart.
        self.observer().inspect(|observer| observer.withdraw(key));
    }

    /// Reports that an event has made the copy differ from its source, such as a skipped TRUNCATE. The worker stores this
    /// before the task's next offsets, and shows it as a warning and a condition until a user dismisses it.
    ///
    /// `table` names what a snapshot must read to repair the copy, if one can. The message must not contain the values of
    /// records. Without an [`Observer`], this is a [warning](Warnings::warn).
    #[cold]
    pub fn copy_differs(&self, key: &str, table: Option<&str>, message: impl Display) {
        match self.observer() {
            Some(observer) => observer.copy_differs(key, table, &message.to_string()),
            None => self.warn(key, message),
        }
    }

    /// Like [`copy_differs`](Warnings::copy_differs), for a difference that nothing repairs automatically. If the
    /// connector's [`INEXACT_MODE`](crate::Config::INEXACT_MODE) is set and not `warn`, the worker also pauses all its
    /// tasks after their current calls, until a user dismisses the difference. So report each event only once.
    ///
    /// Without an [`Observer`], this is a warning that ends with `(needs a dismissal)`.
    #[cold]
    pub fn stop_at_difference(&self, key: &str, message: impl Display) {
        match self.observer() {
            Some(observer) => observer.stop_at_difference(key, &message.to_string()),
            None => self.warn(key, format_args!("{message} (needs a dismissal)")),
        }
    }

    /// Reports that a snapshot has read all rows of `table`. It ends the differences from before its request, whose time
    /// is in milliseconds since 1970.
    pub fn copied_again(&self, table: &str, requested_ms: i64) {
        self.observer().inspect(|observer| observer.copied_again(table, requested_ms));
    }

    /// Ends the difference with this key, because the copy has been repaired.
    pub fn resolve(&self, key: &str) {
        match self.observer() {
            Some(observer) => observer.resolve(key),
            None => self.withdraw(key),
        }
    }

    /// Logs and counts a repair that the task has made automatically.
    pub fn repaired(&self, what: impl Display) {
        self.observer().inspect(|observer| observer.repaired(&what.to_string()));
    }

    /// Tracks a retry loop that blocks the task's records. `operation` follows "cannot", as in "send a request".
    pub fn retrying(&self, operation: &'static str) -> Retrying {
        Retrying { observer: self.observer(), operation, is_background: false, listener: None }
    }

    /// Like [`retrying`](Warnings::retrying), for background work whose failure does not stop the task.
    pub fn retrying_in_background(&self, operation: &'static str) -> Retrying {
        Retrying { is_background: true, ..self.retrying(operation) }
    }

    /// Passes future retries and differences to `observer`.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).observer = Some(observer);
    }

    /// Passes future warnings, retries and differences on, as from a configuration that is derived from `other`'s.
    pub fn pass_to(&self, other: &Warnings) {
        if let Some(observer) = other.observer() {
            self.observe(observer);
        }
        let other = other.clone();
        self.forward(move |key, message| other.warn(key, message));
    }

    fn observer(&self) -> Option<Arc<dyn Observer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).observer.clone()
    }

    /// The warnings so far, by key.
    pub fn messages(&self) -> BTreeMap<String, String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).messages.clone()
    }

    /// Passes the key and the message of each past and future warning to `listener`, which must not call this value.
    pub fn forward(&self, listener: impl Fn(&str, &str) + Send + 'static) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (key, message) in state.messages.iter() {
            listener(key, message);
        }
        state.listener = Some(Box::new(listener));
    }
}

impl Debug for Warnings {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        Debug::fmt(&self.messages(), out)
    }
}
