//! Holds back the rows of a step until its end, for a query that waits through outages. Such a query runs an
//! interrupted step again, and its caller must not get the same rows twice. A step is one run of a standing query, for
//! one time window.

use std::collections::VecDeque;

use crate::error::Result;
use crate::{Error, ErrorKind, Event, Value};

/// The rows of a larger step are passed on early, so that step cannot be repeated.
const MAX_HELD_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct HeldRows {
    rows: Vec<Vec<Value>>,
    /// The size of all rows of the step that is running.
    step_bytes: usize,
}

impl HeldRows {
    /// Appends to `ready` what the caller may have after this event. A step sends `StepStart`, its rows, and then a
    /// `Step` with its window, which releases the rows. All events but rows are passed on at once.
    /// A query that takes more than one attempt for a step starts it again with another `StepStart`. That drops the
    /// held rows, or fails if some were passed on already.
    pub(crate) fn take(&mut self, event: Event, ready: &mut VecDeque<Event>) -> Result<()> {
        match event {
            Event::Row(values) => {
                self.step_bytes += values.iter().map(Value::size).sum::<usize>();
                self.rows.push(values);
                if self.step_bytes > MAX_HELD_BYTES {
                    ready.extend(self.rows.drain(..).map(Event::Row));
                }
                return Ok(());
            }
            Event::StepStart(_) if self.step_bytes > MAX_HELD_BYTES => {
                let message = "an outage has interrupted a step after some of its rows, which would repeat; run the \
                               query again, from the start of that step";
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            Event::StepStart(_) => *self = HeldRows::default(),
            // A `Step` without a window only reports a position, and ends no run of the statement.
            Event::Step(ref step) if step.window_ms.is_some() => {
                ready.extend(std::mem::take(self).rows.into_iter().map(Event::Row));
            }
            _ => {}
        }
        ready.push_back(event);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Step};

    fn step(has_run: bool) -> Event {
        let window_ms = has_run.then_some(0..1);
        Event::Step(Step {
            window_ms,
            behind_ms: 0,
            is_held_back: false,
            lacks_input: false,
            position: Position::default(),
        })
    }

    #[test]
    fn the_rows_of_an_interrupted_step_come_once() {
        let row = |number| Event::Row(vec![Value::Integer(number)]);
        let mut held = HeldRows::default();
        let mut ready = VecDeque::new();
        for event in [Event::StepStart(1), row(1), step(false), Event::StepStart(1), row(1), row(2), step(true)] {
            held.take(event, &mut ready).unwrap();
        }
        let rows =
            ready.into_iter().filter_map(|event| if let Event::Row(values) = event { Some(values) } else { None });
        assert_eq!(rows.flatten().collect::<Vec<_>>(), [Value::Integer(1), Value::Integer(2)]);
    }

    #[test]
    fn a_step_that_is_too_large_to_hold_is_not_repeated() {
        let mut held = HeldRows::default();
        let mut ready = VecDeque::new();
        held.take(Event::Row(vec![Value::Bytes(vec![0; MAX_HELD_BYTES])]), &mut ready).unwrap();
        assert_eq!(ready.len(), 1);
        assert!(held.take(Event::StepStart(1), &mut ready).is_err());
    }
}
