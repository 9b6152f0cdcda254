//! One copy: its batches, and which of them are lost and committed.
//!
//! A failback saves the end of a log. If the failover split a transaction, it also saves a second copy from that
//! transaction's start. The cluster still has that copy's other records, and the first copy has the marker. So the two
//! are always sent together.
//!
//! A copy is a directory with records that a broker saved before it truncated its log. A failback is the return from a
//! standby cluster to the original one. The copy from a split transaction's start is called split, and any other is
//! whole. A batch is due if the cluster has lost it and it is committed. A run is one execution of the command, and it
//! "passes" a batch if it moves the copy's own progress beyond the batch without sending it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use batch::{BatchView, EndTransactionMarker, Header, Record, Records};
use bytes::Bytes;
use siphasher::sip128::SipHasher24;
use storage::CopyPosition;
use terminal::exit::Failure;
use types::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::progress::Scope;

/// What is known about a copy before it is read. See [`storage::SavedCopy`] for the fields.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    /// `None` for a directory of this machine.
    pub(super) broker: Option<NodeId>,
    pub(super) path: PathBuf,
    pub(super) partition: TopicPartition,
    pub(super) is_unconfirmed: bool,
    pub(super) is_split: bool,
    /// The broker's note about the truncation, as lines `KEY=VALUE`.
    pub(super) note: String,
    /// How far the copy has been sent to each topic, as lines `TOPIC=OFFSET`.
    pub(super) progress: String,
    /// The operator has not named it. It is sent only if it shares a transaction with a named copy.
    pub(super) is_neighbour: bool,
}

fn value<'t>(lines: &'t str, key: &str) -> Option<&'t str> {
    lines.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

impl Listed {
    /// A number in the note, or -1.
    pub(super) fn noted(&self, key: &str) -> i64 {
        value(&self.note, key).and_then(|text| text.parse().ok()).unwrap_or(-1)
    }

    /// The offset before which this copy says that its records were sent to the topic.
    pub(super) fn sent_before(&self, topic: &str) -> Offset {
        value(&self.progress, topic).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// The id of the topic that had the records.
    pub(super) fn topic_id(&self) -> Option<&str> {
        value(&self.note, "topic.id")
    }

    /// Whether `next` starts where this copy ends.
    pub(super) fn precedes(&self, next: &Listed) -> bool {
        // A copy has the offsets from `truncated.to` to `log.end.offset`, unless the broker has omitted bytes at its
        // end.
        (self.broker, &self.partition) == (next.broker, &next.partition)
            && self.topic_id() == next.topic_id()
            && self.path != next.path
            && self.noted("omitted.bytes") <= 0
            && self.noted("log.end.offset") == next.noted("truncated.to")
    }

    /// Earlier versions did not mark the copy of a split transaction, so any of their copies can be one.
    fn may_be_split(&self) -> bool {
        // The key `marks.split` says that the broker would have marked a split copy.
        self.is_split || value(&self.note, "marks.split").is_none()
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        self.broker.map_or(Ok(()), |id| write!(f, " on broker {id}"))
    }
}

/// Where the copies are.
pub(super) trait Source {
    /// Returns whole batches and the position after them, or no bytes at the end.
    async fn read(&self, copy: &Listed, from: CopyPosition) -> Result<(Bytes, CopyPosition), Failure>;
}

/// A hash of all bytes of a batch. The progress stores it, so the function must not change.
pub(super) type Digest = u128;

pub(super) fn digest_of(bytes: &[u8]) -> Digest {
    Digest::from(SipHasher24::new().hash(bytes))
}

pub(super) struct Batch {
    pub(super) header: Header,
    pub(super) digest: Digest,
    pub(super) records: Vec<Record>,
}

/// What a scan keeps of a batch with data records.
pub(super) struct Summary {
    pub(super) header: Header,
    pub(super) digest: Digest,
    /// The offset of its last record.
    pub(super) last: Offset,
}

/// The batches of a copy.
pub(super) struct Reader<'a, S> {
    source: &'a S,
    copy: &'a Listed,
    buffer: Bytes,
    position: CopyPosition,
}

impl<'a, S: Source> Reader<'a, S> {
    pub(super) fn new(source: &'a S, copy: &'a Listed) -> Reader<'a, S> {
        Reader { source, copy, buffer: Bytes::new(), position: CopyPosition::default() }
    }

    /// The next batch, or `None` at the end of the copy.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Batch>, Failure> {
        if self.buffer.is_empty() {
            (self.buffer, self.position) = self.source.read(self.copy, self.position).await?;
        }
        if self.buffer.is_empty() {
            return Ok(None);
        }

        // In every format, a length of 4 bytes follows the offset of 8, and does not count these 12 bytes.
        let length =
            self.buffer.get(8..).and_then(|rest| rest.first_chunk::<4>()).map(|bytes| u32::from_be_bytes(*bytes));
        let size = length.map(|length| length as usize + 12).filter(|size| *size <= self.buffer.len());
        let bytes = self.buffer.split_to(size.ok_or_else(|| corrupt("a batch is incomplete"))?);
        decode(&bytes).map(Some).map_err(corrupt)
    }
}

/// Decodes a batch after checking its CRC.
fn decode(bytes: &Bytes) -> Result<Batch, batch::BatchError> {
    BatchView::parse_stored(bytes)?.check_crc()?;
    let records = Records::new(bytes)?;
    let header = *records.header();
    let digest = digest_of(bytes);
    Ok(Batch { header, digest, records: records.collect::<Result<_, _>>()? })
}

pub(super) fn corrupt(reason: impl fmt::Display) -> Failure {
    Failure::new(format!(
        "{reason}: use another replica's copy, or read the rest with `vltava log dump --records --base64`"
    ))
}

/// A copy that has been read once.
pub(super) struct Saved {
    pub(super) listed: Listed,
    /// The leader epochs of its first and last batch.
    pub(super) epochs: Option<(LeaderEpoch, LeaderEpoch)>,
    batches: Vec<Summary>,
    /// By producer: the offsets of its markers, and whether each commits.
    markers: BTreeMap<i64, Vec<(Offset, bool)>>,
    /// By producer: the first offset of its transaction without a marker in this copy.
    open: BTreeMap<i64, Offset>,
    /// By producer: whether the next copy commits that transaction.
    later_outcomes: BTreeMap<i64, bool>,
    /// The cluster still has all records but those of the open transactions.
    is_split: bool,
}

impl Saved {
    /// Reads the whole copy, and keeps a summary of each data batch and the outcome of each transaction.
    pub(super) async fn scan(source: &impl Source, listed: &Listed) -> Result<Saved, Failure> {
        let mut markers: BTreeMap<i64, Vec<(Offset, bool)>> = BTreeMap::new();
        let mut open = BTreeMap::new();
        let mut batches = Vec::new();
        let mut epochs: Option<(LeaderEpoch, LeaderEpoch)> = None;
        let mut reader = Reader::new(source, listed);
        while let Some(Batch { header, digest, records }) = reader.next_batch().await? {
            epochs = Some((epochs.map_or(header.leader_epoch(), |(first, _)| first), header.leader_epoch()));
            // Control batches and batches without records have nothing to send.
            if let Some(last) = records.last().filter(|_| !header.is_control()) {
                batches.push(Summary { header, digest, last: last.offset });
            }

            // A producer's first transactional batch opens a transaction, and its next marker ends it.
            let producer = header.producer_id();
            if header.is_transactional() && !header.is_control() {
                open.entry(producer).or_insert(header.base_offset());
            }
            for record in records.iter().filter(|_| header.is_control()) {
                let marker = EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref());
                // A control record of another type gives `None`.
                if let Some(marker) = marker.map_err(corrupt)? {
                    markers.entry(producer).or_default().push((record.offset, marker.committed));
                    open.remove(&producer);
                }
            }
        }
        // `link` fills in `later_outcomes` once all copies have been scanned.
        Ok(Saved {
            listed: listed.clone(),
            epochs,
            batches,
            markers,
            open,
            later_outcomes: BTreeMap::new(),
            is_split: listed.is_split,
        })
    }

    /// Whether the producer's first marker at or after this offset commits.
    fn outcome(&self, producer: i64, offset: Offset) -> Option<bool> {
        let markers = self.markers.get(&producer)?;
        markers.get(markers.partition_point(|(at, _)| *at < offset)).map(|(_, is_commit)| *is_commit)
    }

    /// Whether `other` has the end of a transaction that this copy leaves open.
    pub(super) fn is_continued_by(&self, other: &Saved) -> bool {
        // A log is truncated from its end, so the copy with the next offsets was saved first, or else it has records
        // that were written since. `time.ms` is when a copy was saved. A copy that may be split is exempt.
        let is_same_log = self.listed.may_be_split() || other.listed.noted("time.ms") <= self.listed.noted("time.ms");
        // Leader epochs never decrease within a log, so the next copy cannot start with a lower one than this one ends
        // with.
        let is_in_order = self.epochs.zip(other.epochs).is_some_and(|(own, next)| own.1 <= next.0);
        !self.open.is_empty() && self.listed.precedes(&other.listed) && is_same_log && is_in_order
    }

    /// Whether a batch is lost and committed. `None` if its transaction has no marker.
    pub(super) fn is_due(&self, header: &Header) -> Option<bool> {
        if header.is_control() {
            return Some(false);
        }
        // Of a split copy, only the transactions that it leaves open are lost.
        if !header.is_transactional() {
            return Some(!self.is_split);
        }
        match self.outcome(header.producer_id(), header.base_offset()) {
            Some(is_committed) => Some(is_committed && !self.is_split),
            None => self.later_outcomes.get(&header.producer_id()).copied(),
        }
    }

    /// The lost and committed batches of a leader epoch.
    pub(super) fn due(&self, epoch: LeaderEpoch) -> Vec<&Summary> {
        let of_epoch = self.batches.iter().filter(|batch| batch.header.leader_epoch() == epoch);
        of_epoch.filter(|batch| self.is_due(&batch.header) == Some(true)).collect()
    }

    /// The offset before which the copy's own progress proves that its due records were sent to the topic.
    pub(super) fn sent_before(&self, topic: &str) -> Offset {
        let next = self.listed.sent_before(topic);

        // The batch at which the progress ends shows how the earlier run has read the copy. `outcome` is `None` if
        // there is no such batch, and otherwise the result of `is_due` for it.
        let ends_there = |batch: &Summary| batch.header.base_offset() < next && next <= batch.header.next_offset();
        let outcome = self.batches.iter().find(|&batch| ends_there(batch)).map(|batch| self.is_due(&batch.header));

        let is_valid = if self.is_split {
            // A run without the next copy may have taken a split copy for a whole one, and passed its transactions.
            // So the progress counts only if it ends at a batch that is due.
            outcome == Some(Some(true))
        } else {
            // A run with the next copy may have taken a whole copy for a split one, and passed its other records.
            // So the progress does not count if it ends in a transaction whose outcome is unknown.
            !self.listed.may_be_split() || outcome != Some(None)
        };
        // A progress that cannot be trusted proves nothing, so it counts as 0.
        if is_valid { next } else { 0 }
    }

    /// Whether committed records are left out on a guess: the copy is taken for a split one, and does not say so.
    pub(super) fn skips_on_a_guess(&self) -> bool {
        let is_committed = |header: &Header| {
            !header.is_transactional() || self.outcome(header.producer_id(), header.base_offset()) == Some(true)
        };
        self.is_split && !self.listed.is_split && self.batches.iter().any(|batch| is_committed(&batch.header))
    }

    /// Makes the records due that `skips_on_a_guess` reports. The copy's own progress may have passed them, so it is
    /// discarded.
    pub(super) fn drop_guess(&mut self) {
        if self.skips_on_a_guess() {
            self.is_split = false;
            self.listed.progress.clear();
        }
    }

    /// Whether the copy's own progress counts for a batch. A run without the next copy passes an open transaction.
    pub(super) fn is_tracked(&self, header: &Header) -> bool {
        self.is_split
            || !header.is_transactional()
            || self.outcome(header.producer_id(), header.base_offset()).is_some()
    }

    /// The batches that are finished once this copy has been sent.
    /// For a split copy these are only the open transactions whose outcome is known. For a whole copy they are
    /// everything except the open transactions whose outcome is unknown.
    pub(super) fn scope(&self) -> Scope {
        let named_transactions =
            self.open.iter().filter(|(producer, _)| self.later_outcomes.contains_key(*producer) == self.is_split);
        // With `is_only`, the scope has only the named transactions. Otherwise it has everything but them.
        Scope {
            is_only: self.is_split,
            transactions: named_transactions.map(|(producer, offset)| (*producer, *offset)).collect(),
        }
    }
}

/// Gives each copy the outcomes of its open transactions, where another copy continues it.
pub(super) fn link(copies: &mut [Saved]) {
    let outcomes_for = |copy: &Saved| {
        // If several copies could continue this one, the one that was saved closest in time does.
        let distance = |other: &&Saved| other.listed.noted("time.ms").abs_diff(copy.listed.noted("time.ms"));
        let continuation = copies.iter().filter(|other| copy.is_continued_by(other)).min_by_key(distance)?;
        // The producer's first marker in the continuation, searched from offset 0, ends the open transaction.
        let outcomes = copy.open.keys().filter_map(|producer| Some((*producer, continuation.outcome(*producer, 0)?)));
        Some(outcomes.collect::<BTreeMap<i64, bool>>())
    };
    let found: Vec<_> = copies.iter().map(outcomes_for).collect();

    for (copy, outcomes) in copies.iter_mut().zip(found) {
        if let Some(outcomes) = outcomes {
            copy.later_outcomes = outcomes;
            // For a copy of an earlier version this is a guess, which `skips_on_a_guess` reports.
            copy.is_split = copy.listed.may_be_split();
        }
    }
}
