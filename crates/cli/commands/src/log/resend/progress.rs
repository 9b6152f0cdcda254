//! Which saved records of one partition and leader epoch are finished, in a form that fits any replica's copy.
//!
//! An offset alone does not identify a record, because new records reuse the offsets after a truncation. With the
//! leader epoch it does, within one cluster. A failback mixes the epochs of two clusters, so timestamps count too.

use std::fmt;

use batch::{Header, Record};
use types::Offset;

/// The first word of the stored text.
const FORMAT: &str = "resent1";

/// The batches for which a copy decides whether they are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    /// The scope has only these transactions. Otherwise it has everything else.
    pub(super) is_only: bool,
    /// Each is a producer id and a first offset.
    pub(super) transactions: Vec<(i64, Offset)>,
}

impl Scope {
    fn has(&self, header: &Header) -> bool {
        let is_its = |it: &(i64, Offset)| it.0 == header.producer_id() && it.1 <= header.base_offset();
        (header.is_transactional() && self.transactions.iter().any(is_its)) == self.is_only
    }
}

/// A part of one copy. Its records within the scope are sent or aborted. All bounds are inclusive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    first: Offset,
    last: Offset,
    oldest_ms: i64,
    newest_ms: i64,
    scope: Scope,
}

impl Span {
    /// A span without records.
    pub(super) fn new(scope: Scope) -> Span {
        Span { first: Offset::MAX, last: Offset::MIN, oldest_ms: i64::MAX, newest_ms: i64::MIN, scope }
    }

    pub(super) fn extend(&mut self, record: &Record) {
        self.first = self.first.min(record.offset);
        self.last = self.last.max(record.offset);
        self.oldest_ms = self.oldest_ms.min(record.timestamp);
        self.newest_ms = self.newest_ms.max(record.timestamp);
    }

    fn has(&self, header: &Header, record: &Record) -> bool {
        (self.first..=self.last).contains(&record.offset)
            && (self.oldest_ms..=self.newest_ms).contains(&record.timestamp)
            && self.scope.has(header)
    }

    fn includes(&self, other: &Span) -> bool {
        (self.first <= other.first && other.last <= self.last)
            && (self.oldest_ms <= other.oldest_ms && other.newest_ms <= self.newest_ms)
            && (self.scope == other.scope || self.scope == Scope::default())
    }

    fn parse(text: &str) -> Option<Span> {
        let fields: Vec<&str> = text.split(':').collect();
        let [first, last, oldest_ms, newest_ms, kind @ ("only" | "except"), transactions] = fields[..] else {
            return None;
        };
        let transaction = |text: &str| -> Option<(i64, Offset)> {
            let (producer, offset) = text.split_once('@')?;
            Some((producer.parse().ok()?, offset.parse().ok()?))
        };
        let transactions = transactions.split_terminator(',').map(transaction).collect::<Option<_>>()?;
        Some(Span {
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            oldest_ms: oldest_ms.parse().ok()?,
            newest_ms: newest_ms.parse().ok()?,
            scope: Scope { is_only: kind == "only", transactions },
        })
    }
}

/// The finished spans. Their text is `resent1 FIRST:LAST:OLDEST:NEWEST:except:PRODUCER@OFFSET,… …`, or has `only`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress(Vec<Span>);

impl Progress {
    /// `None` for an unknown format. An operator's reset of the offset leaves an empty text, which is no progress.
    pub(super) fn parse(text: &str) -> Option<Progress> {
        let mut words = text.split_whitespace();
        if words.next().is_some_and(|it| it != FORMAT) {
            return None;
        }
        words.map(Span::parse).collect::<Option<Vec<_>>>().map(Progress)
    }

    pub(super) fn has(&self, header: &Header, record: &Record) -> bool {
        self.0.iter().any(|span| span.has(header, record))
    }

    /// Replaces the spans that the new one includes, so that their number does not grow with batches or runs.
    pub(super) fn add(&mut self, span: &Span) {
        if span.first <= span.last && !self.0.iter().any(|it| it.includes(span)) {
            self.0.retain(|it| !span.includes(it));
            self.0.push(span.clone());
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FORMAT)?;
        for Span { first, last, oldest_ms, newest_ms, scope } in &self.0 {
            let kind = if scope.is_only { "only" } else { "except" };
            let transactions: Vec<String> = scope.transactions.iter().map(|it| format!("{}@{}", it.0, it.1)).collect();
            write!(f, " {first}:{last}:{oldest_ms}:{newest_ms}:{kind}:{}", transactions.join(","))?;
        }
        Ok(())
    }
}
