//! Makes an alert of a standing query: it reports a row only in the step in which its condition begins.
//!
//! The column `_key` says what a row is about. A key *fires* for as long as each step has a row with it. The position
//! has the keys that fire, so a restart neither repeats an alert nor misses one.
//!
//! A *standing* query runs again after each *step* of time. Its *position* is what the caller stores to resume it.

use std::collections::{BTreeSet, VecDeque};

use twox_hash::XxHash3_64;

use crate::error::Result;
use crate::{Error, Event, Position};

/// The position must fit into one record.
const MAX_FIRING_KEYS: usize = 10_000;

pub(crate) struct Alerts {
    /// The position of `_key` in a row.
    key_column: usize,
    /// The hashes of the keys of the last step, and of the step that is running.
    firing: BTreeSet<u64>,
    current: BTreeSet<u64>,
    has_warned: bool,
}

impl Alerts {
    pub(crate) fn new(position: Option<&Position>) -> Alerts {
        let firing = position.map(|position| position.firing.clone()).unwrap_or_default();
        // The column's real position comes with `Event::Columns`, before the first row.
        Alerts { key_column: 0, firing, current: BTreeSet::new(), has_warned: false }
    }

    /// Returns the event, unless it is a row whose key fires already. `ready` is the queue of events for the caller, to
    /// which this may add a warning. The event that ends a step gets the firing keys in its position.
    pub(crate) fn filter(&mut self, mut event: Event, ready: &mut VecDeque<Event>) -> Result<Option<Event>> {
        match &mut event {
            Event::Columns(names) => {
                let missing = || {
                    Error::invalid(
                        "an alert needs a column _key that says what each row is about; select, for example, \
                         host AS _key, or 'all' AS _key for a single condition",
                    )
                };
                self.key_column = names.iter().position(|name| name == "_key").ok_or_else(missing)?;
            }
            // After an outage the query starts the same step again, so the keys of an earlier attempt are forgotten.
            Event::StepStart(_) => self.current.clear(),
            Event::Row(values) => {
                // A null has no text, and counts as the key 0.
                let key = values[self.key_column].text().map_or(0, |text| XxHash3_64::oneshot(text.as_bytes()));
                if self.current.len() < MAX_FIRING_KEYS {
                    self.current.insert(key);
                } else if !self.current.contains(&key) && !std::mem::replace(&mut self.has_warned, true) {
                    ready.push_back(Event::Warning(format!(
                        "more than {MAX_FIRING_KEYS} keys of the alert fire at once, so the further ones are reported \
                         again in later steps"
                    )));
                }
                if self.firing.contains(&key) {
                    return Ok(None);
                }
            }
            Event::Step(step) => {
                // `window_ms` is the range of time for which the statement has run. Without one, the step has only
                // moved the position, so the same keys still fire.
                if step.window_ms.is_some() {
                    self.firing = std::mem::take(&mut self.current);
                }
                step.position.firing.clone_from(&self.firing);
            }
            _ => {}
        }
        Ok(Some(event))
    }
}
