//! Which saved batches of one partition and leader epoch are sent, in a bounded form that any copy can be checked with.
//!
//! A leader epoch, an offset and a timestamp do not identify a record: another cluster, or another topic of the same
//! name, can have all three. So only digests prove that a batch is sent. A span has the sum of its batches' digests,
//! which a copy with the same batches reproduces. Replicas differ at their ends, so it also lists its last digests.
//!
//! A copy has the records that a broker saved before it truncated its log, and `vltava log resend` produces them again.
//! A batch is due if the cluster has lost it and it is committed. A digest is a hash of all bytes of a batch.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use batch::Header;
use types::Offset;

use super::saved::{Digest, Summary, digest_of};

/// The first word of the stored text.
const FORMAT: &str = "resent2";
/// The first word of an earlier format, whose spans have no digests.
const FORMAT_WITHOUT_DIGESTS: &str = "resent1";
/// The digests that one span lists.
const MAX_LISTED_DIGESTS: usize = 64;
/// Spans list fewer digests to fit this. With the id of a run, it fits the default `offset.metadata.max.bytes`.
const MAX_TEXT_BYTES: usize = 4_000;

/// The batches that are finished once a copy has been sent. For the others, the copy does not decide whether they are
/// sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scope {
    /// The scope has only these transactions. Otherwise it has everything else.
    pub(super) is_only: bool,
    /// Each is a producer id and a first offset.
    pub(super) transactions: Vec<(i64, Offset)>,
}

impl Scope {
    pub(super) fn has(&self, header: &Header) -> bool {
        // A listed transaction has its producer's batches from its first offset on.
        let contains_batch =
            |(producer, first): &(i64, Offset)| *producer == header.producer_id() && *first <= header.base_offset();
        (header.is_transactional() && self.transactions.iter().any(contains_batch)) == self.is_only
    }
}

/// The due batches in a part of one copy. All of them are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    /// The bounds of the batches' base offsets and maximum timestamps, all inclusive.
    first: Offset,
    last: Offset,
    oldest_ms: i64,
    newest_ms: i64,
    scope: Scope,
    /// The sum of all batches' digests.
    sum: Digest,
    /// The digests of the last batches.
    tail: VecDeque<Digest>,
}

fn sum<'a>(digests: impl IntoIterator<Item = &'a Digest>) -> Digest {
    digests.into_iter().copied().fold(0, Digest::wrapping_add)
}

impl Span {
    /// A span without batches.
    pub(super) fn new(scope: Scope) -> Span {
        // The bounds start inverted, so that the first batch sets them and an empty span contains nothing.
        let first = Offset::MAX;
        let last = Offset::MIN;
        Span { first, last, oldest_ms: i64::MAX, newest_ms: i64::MIN, scope, sum: 0, tail: VecDeque::new() }
    }

    /// Adds a batch to the span.
    pub(super) fn extend(&mut self, header: &Header, digest: Digest) {
        self.first = self.first.min(header.base_offset());
        self.last = self.last.max(header.base_offset());
        self.oldest_ms = self.oldest_ms.min(header.max_timestamp());
        self.newest_ms = self.newest_ms.max(header.max_timestamp());
        self.sum = self.sum.wrapping_add(digest);
        self.tail.push_back(digest);
        self.shorten_tail(MAX_LISTED_DIGESTS);
    }

    fn shorten_tail(&mut self, length: usize) {
        let excess = self.tail.len().saturating_sub(length);
        self.tail.drain(..excess);
    }

    /// False proves that the span lacks the batch. True proves nothing.
    fn may_have(&self, header: &Header) -> bool {
        (self.first..=self.last).contains(&header.base_offset())
            && (self.oldest_ms..=self.newest_ms).contains(&header.max_timestamp())
            && self.scope.has(header)
    }

    /// Parses one span in the format that `Progress` describes. `None` if it is malformed.
    fn parse(text: &str) -> Option<Span> {
        let fields: Vec<&str> = text.split(':').collect();
        let [first, last, oldest_ms, newest_ms, kind @ ("only" | "except"), transactions, sum, tail] = fields[..]
        else {
            return None;
        };

        let transaction = |text: &str| -> Option<(i64, Offset)> {
            let (producer, offset) = text.split_once('@')?;
            Some((producer.parse().ok()?, offset.parse().ok()?))
        };
        let digest = |text: &str| Digest::from_str_radix(text, 16).ok();
        let transactions = transactions.split_terminator(',').map(transaction).collect::<Option<_>>()?;

        Some(Span {
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            oldest_ms: oldest_ms.parse().ok()?,
            newest_ms: newest_ms.parse().ok()?,
            scope: Scope { is_only: kind == "only", transactions },
            sum: digest(sum)?,
            tail: tail.split_terminator(',').map(digest).collect::<Option<_>>()?,
        })
    }
}

/// The sent spans. Their text is `resent2 FIRST:LAST:OLDEST:NEWEST:except:PRODUCER@OFFSET,…:SUM:DIGEST,… …`, or has
/// `only`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress(Vec<Span>);

impl Progress {
    /// `None` for an unknown format. An operator's reset of the offset leaves an empty text, which is no progress.
    pub(super) fn parse(text: &str) -> Option<Progress> {
        if let Some(spans) = text.strip_prefix(FORMAT_WITHOUT_DIGESTS) {
            // Each span gets a sum that no copy reproduces, so its batches are in doubt.
            let upgrade = |span: &str| Span::parse(&format!("{span}:{:x}:", digest_of(span.as_bytes())));
            return spans.split_whitespace().map(upgrade).collect::<Option<Vec<_>>>().map(Progress);
        }

        let mut words = text.split_whitespace();
        if words.next().is_some_and(|word| word != FORMAT) {
            return None;
        }
        words.map(Span::parse).collect::<Option<Vec<_>>>().map(Progress)
    }

    /// Compares the spans with the witnesses. Each of these has the due batches of one copy, or of several.
    /// A witness proves a span if the digests of its batches in the span's bounds add up to the span's sum.
    pub(super) fn verify(&self, witnesses: &[Vec<&Summary>]) -> Verified {
        let mut verified = Verified::default();
        for span in &self.0 {
            // A short span lists all of its digests in its tail, and needs no witness.
            let mut is_known = sum(&span.tail) == span.sum;
            let mut holders = Vec::new();
            verified.sent.extend(&span.tail);

            for (index, batches) in witnesses.iter().enumerate() {
                let inside = batches.iter().filter(|batch| span.may_have(&batch.header));
                let mut digests: BTreeSet<Digest> = inside.map(|batch| batch.digest).collect();
                if sum(&digests) == span.sum {
                    holders.push(index);
                }

                // The tail makes up for the end that a shorter copy lacks.
                digests.extend(&span.tail);
                if sum(&digests) == span.sum {
                    is_known = true;
                    verified.sent.extend(digests);
                }
            }
            verified.spans.push(StoredSpan { span: span.clone(), is_known, holders });
        }
        verified
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FORMAT)?;
        for Span { first, last, oldest_ms, newest_ms, scope, sum, tail } in &self.0 {
            let kind = if scope.is_only { "only" } else { "except" };
            let transactions: Vec<String> =
                scope.transactions.iter().map(|(producer, first)| format!("{producer}@{first}")).collect();
            let tail: Vec<String> = tail.iter().map(|digest| format!("{digest:x}")).collect();
            write!(f, " {first}:{last}:{oldest_ms}:{newest_ms}:{kind}:{}", transactions.join(","))?;
            write!(f, ":{sum:x}:{}", tail.join(","))?;
        }
        Ok(())
    }
}

struct StoredSpan {
    span: Span,
    /// Every one of its batches is in [`Verified::sent`].
    is_known: bool,
    /// The indexes of the witnesses that have all its batches.
    holders: Vec<usize>,
}

/// What the stored progress proves about the copies of one run.
#[derive(Default)]
pub(super) struct Verified {
    /// The batches that are certainly sent.
    pub(super) sent: BTreeSet<Digest>,
    spans: Vec<StoredSpan>,
}

impl Verified {
    /// Whether there is no proof that the batch is sent, and none that it is not.
    pub(super) fn is_in_doubt(&self, batch: &Summary) -> bool {
        !self.sent.contains(&batch.digest)
            && self.spans.iter().any(|span| !span.is_known && span.span.may_have(&batch.header))
    }

    /// The progress to store. `current` has what this run has sent of each copy so far, in the order of the witnesses
    /// that `Progress::verify` got. A stored span is dropped once a copy with all its batches has been sent across its
    /// offsets, so the number of spans does not grow with batches or runs.
    pub(super) fn progress_with(&self, current: &[&Span]) -> Progress {
        // `current` has one span for each copy, so `get` skips the witnesses that combine several copies.
        let is_replaced = |stored: &StoredSpan| {
            let mut holders = stored.holders.iter().filter_map(|index| current.get(*index));
            holders.any(|holder| holder.first <= stored.span.first && stored.span.last <= holder.last)
        };
        let kept = self.spans.iter().filter(|&span| !is_replaced(span)).map(|span| &span.span);

        let mut spans: Vec<Span> = Vec::new();
        for span in kept.chain(current.iter().copied()) {
            // Leave out empty spans, whose bounds are inverted, and duplicates, which have the same sum.
            if span.first <= span.last && spans.iter().all(|other| other.sum != span.sum) {
                spans.push(span.clone());
            }
        }

        let mut progress = Progress(spans);
        // The text must fit in the metadata of an offset commit. Only the tails can shrink without forgetting a span,
        // so a text that is too long even without them is returned as it is.
        let mut length = MAX_LISTED_DIGESTS;
        while length > 0 && progress.to_string().len() > MAX_TEXT_BYTES {
            length = length * 3 / 4;
            for span in progress.0.iter_mut() {
                span.shorten_tail(length);
            }
        }
        progress
    }
}
