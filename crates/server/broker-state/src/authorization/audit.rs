//! `Audit`: logs the operations that a request was allowed and denied, with the format and logger name of Kafka's
//! authorizer.
//!
//! A resource that a request names several times gets one line with a count. So the lines are written when the request
//! is complete.
//!
//! `Asked::ToDo` marks a check whose permission the request needs. `Asked::ToFilter` marks one that only filters a
//! list, or for which another permission would also suffice.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use security::{Decision, Operation, ResourceType};
use tracing::Level;

use crate::authorization::{Asked, Question};

/// The name under which Kafka's authorizer writes its audit lines. Existing log filters match it.
const AUDIT: &str = "kafka.authorizer.logger";
/// The maximum number of lines for one request. Otherwise every few bytes of a request could cause a long line.
const MAX_LINES: usize = 1_000;

/// The audit lines of one request, written when this is dropped. Most requests have none.
#[derive(Debug, Default)]
pub struct Audit(Mutex<Option<Box<Notes>>>);

#[derive(Debug, Default)]
struct Notes {
    lines: BTreeMap<Key, Line>,
    /// The number of checks that got no line because of `MAX_LINES`.
    left_out: usize,
}

/// Identifies an authorization check.
type Key = (Asked, Operation, ResourceType, Box<str>);

/// An audit line, word for word as Kafka's authorizer writes it.
#[derive(Debug)]
struct Line {
    question: String,
    times: usize,
    rule: String,
    allowed: bool,
}

impl Audit {
    /// Returns true if allowed operations are logged too.
    #[inline]
    pub fn logs_allowed() -> bool {
        let allowed = true;
        is_logged(allowed, Asked::ToDo)
    }

    /// Records an authorization check. The deciding rule is looked up only if the line will be logged.
    pub fn note<'d>(
        &self,
        question: &Question<'_>,
        asked: Asked,
        allowed: bool,
        decision: impl FnOnce() -> Decision<'d>,
    ) {
        if is_logged(allowed, asked) {
            self.0.lock().get_or_insert_default().add(question, asked, decision);
        }
    }
}

/// Returns true if this result is logged. Denials are logged at INFO and allowed operations at DEBUG. A denial in a
/// check that only filters is routine, and is logged at TRACE.
#[inline]
fn is_logged(allowed: bool, asked: Asked) -> bool {
    match (allowed, asked) {
        (false, Asked::ToDo) => tracing::enabled!(target: AUDIT, Level::INFO),
        (true, _) => tracing::enabled!(target: AUDIT, Level::DEBUG),
        (false, Asked::ToFilter) => tracing::enabled!(target: AUDIT, Level::TRACE),
    }
}

impl Drop for Audit {
    #[inline]
    fn drop(&mut self) {
        if let Some(notes) = self.0.get_mut() {
            notes.write();
        }
    }
}

impl Notes {
    /// Logs each line at the level that `is_logged` has tested for it.
    fn write(&self) {
        let Notes { lines, left_out } = self;
        for ((asked, ..), line) in lines {
            match (line.allowed, asked) {
                (false, Asked::ToDo) => tracing::info!(target: AUDIT, "{line}"),
                (true, _) => tracing::debug!(target: AUDIT, "{line}"),
                (false, Asked::ToFilter) => tracing::trace!(target: AUDIT, "{line}"),
            }
        }
        if *left_out > 0 {
            tracing::info!(target: AUDIT, left_out, "omitted further audit lines for the previous request: it has too many resources");
        }
    }

    /// Counts the check in the line for its operation and resource. Beyond `MAX_LINES`, a new line is omitted.
    fn add<'d>(&mut self, question: &Question<'_>, asked: Asked, decision: impl FnOnce() -> Decision<'d>) {
        let key = (asked, question.operation, question.resource.kind, question.resource.name.into());
        if let Some(line) = self.lines.get_mut(&key) {
            // `question.times` is how often the request names the resource.
            line.times += question.times;
        } else if self.lines.len() < MAX_LINES {
            self.lines.insert(key, Line::of(question, &decision()));
        } else {
            self.left_out += 1;
        }
    }
}

impl Line {
    fn of(question: &Question<'_>, decision: &Decision<'_>) -> Line {
        let words = format!(
            "Principal = {} is {} operation = {} from host = {} on resource = {}:LITERAL:{} for request = {}",
            Escaped(question.principal),
            if decision.allowed { "Allowed" } else { "Denied" },
            question.operation.name(),
            question.host.to_canonical(),
            question.resource.kind.name(),
            Escaped(question.resource.name),
            question.api.name(),
        );
        Line { question: words, times: question.times, rule: Escaped(decision).to_string(), allowed: decision.allowed }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with resourceRefCount = {} based on rule {}", self.question, self.times, self.rule)
    }
}

/// Displays untrusted text with its control characters escaped, so that a client cannot forge log lines.
struct Escaped<T>(T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.to_string().chars() {
            match character.is_control() {
                true => write!(f, "{}", character.escape_default())?,
                false => fmt::Write::write_char(f, character)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use security::{Principal, Reason, Resource};
    use wire::Api;

    use super::*;

    const DENIED: Decision<'static> = Decision { allowed: false, reason: Reason::Default };

    fn question<'a>(principal: &'a Principal, topic: &'a str) -> Question<'a> {
        Question {
            principal,
            host: "::ffff:127.0.0.1".parse().unwrap(),
            operation: Operation::Write,
            resource: Resource::topic(topic),
            times: 1,
            api: Api::Produce,
        }
    }

    #[test]
    fn audit_line_has_kafkas_format_and_stays_one_line() {
        let principal = Principal::user("alice\nPrincipal = User:root");
        let line = Line::of(&question(&principal, "orders"), &DENIED).to_string();
        assert_eq!(
            line,
            "Principal = User:alice\\nPrincipal = User:root is Denied operation = WRITE from host = 127.0.0.1 on resource = Topic:LITERAL:orders for request = Produce with resourceRefCount = 1 based on rule DefaultDeny"
        );
    }

    #[test]
    fn repeated_resources_are_counted_and_lines_per_request_are_limited() {
        let (alice, mut notes) = (Principal::user("alice"), Notes::default());
        let orders = question(&alice, "orders");
        notes.add(&orders, Asked::ToDo, || DENIED);
        notes.add(&Question { times: 4, ..orders }, Asked::ToDo, || DENIED);
        let logged: Vec<String> = notes.lines.values().map(Line::to_string).collect();
        assert!(logged.len() == 1 && logged[0].contains("resourceRefCount = 5 "), "{logged:?}");
        for number in 0..MAX_LINES {
            notes.add(&question(&alice, &number.to_string()), Asked::ToDo, || DENIED);
        }
        assert_eq!((notes.lines.len(), notes.left_out), (MAX_LINES, 1));
    }
}
