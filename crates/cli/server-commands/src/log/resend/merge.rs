//! Sends the copies of one partition as one log, in the order of leader epochs and offsets.
//!
//! The copies' batches at one offset are compared record by record, so equal records are sent once and others are all
//! sent. A record counts as sent earlier only if the progress has its batch's digest, or an equal record is marked.
//!
//! A copy has the records that a broker saved before it truncated its log. A batch is due if the cluster has lost it
//! and it is committed. The cluster stores the progress as spans: ranges of sent batches, with their digests. A record
//! is marked if its copy's own progress file says that it is sent.

use std::collections::BTreeMap;

use batch::{Header, Record};
use terminal::exit::Failure;
use types::{LeaderEpoch, NodeId, Offset};

use super::progress::{Progress, Span, Verified};
use super::saved::{Batch, Listed, Reader, Saved, Source, Summary};

/// A round is the records that one `Destination::commit` stores. It ends with the batch that reaches one of these
/// limits.
const ROUND_RECORDS: usize = 1_000;
const ROUND_BYTES: usize = 1 << 20;

/// The cluster, for one partition's records.
pub(super) trait Destination {
    /// The stored progress in the records of a leader epoch.
    async fn progress(&self, epoch: LeaderEpoch) -> Result<Progress, Failure>;

    /// Stores the records together with the progress that includes them.
    async fn commit(&self, epoch: LeaderEpoch, progress: &Progress, records: &[Record]) -> Result<(), Failure>;

    /// Called after each full round: the copy's records before `next` are committed.
    async fn checkpoint(&self, _copy: &Listed, _next: Offset) -> Result<(), Failure> {
        Ok(())
    }
}

/// What became of one copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    /// The records that were sent from this copy.
    pub(super) sent: u64,
    /// The records of transactions without a marker.
    pub(super) undecided: u64,
    /// The offset after its last lost and committed record.
    pub(super) next: Offset,
}

/// One copy while it is being merged.
struct Stream<'a, S> {
    copy: &'a Saved,
    reader: Reader<'a, S>,
    /// The next batch, or `None` at the end of the copy.
    head: Option<Batch>,
    /// The due batches that have been read of the current epoch.
    span: Span,
    /// The progress in the copy itself.
    sent_before: Offset,
    counts: Counts,
}

impl<S> Stream<'_, S> {
    fn epoch(&self) -> Option<LeaderEpoch> {
        self.head.as_ref().map(|batch| batch.header.leader_epoch())
    }

    /// The offset of the next batch, if that has this epoch.
    fn offset_in(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.head.as_ref().filter(|batch| batch.header.leader_epoch() == epoch).map(|batch| batch.header.base_offset())
    }

    /// The offset before which the copy's own progress says that the records of this batch are sent.
    /// It is 0, which covers no record, if the batch is not due or is not tracked. A batch is not tracked if an earlier
    /// run may have passed it unsent, because its transaction was still open at the end of the copy.
    fn sent_before_in(&self, header: &Header) -> Offset {
        if self.copy.is_due(header) == Some(true) && self.copy.is_tracked(header) { self.sent_before } else { 0 }
    }
}

/// Records of batches with the same epoch and base offset, by producer and offset.
#[derive(Default)]
struct RecordSet<'a>(BTreeMap<(i64, Offset), Vec<&'a Record>>);

impl<'a> RecordSet<'a> {
    fn has(&self, header: &Header, record: &Record) -> bool {
        self.0.get(&(header.producer_id(), record.offset)).is_some_and(|found| found.contains(&record))
    }

    /// Returns true if the record is new.
    fn insert(&mut self, header: &Header, record: &'a Record) -> bool {
        let is_new = !self.has(header, record);
        if is_new {
            self.0.entry((header.producer_id(), record.offset)).or_default().push(record);
        }
        is_new
    }
}

/// Returns the counts of each copy. `topic` is the destination's name. Records of which it is unknown whether they are
/// sent are an error, unless duplicates are allowed.
pub(super) async fn send(
    source: &impl Source,
    destination: &impl Destination,
    topic: &str,
    copies: &[Saved],
    allows_duplicates: bool,
) -> Result<Vec<Counts>, Failure> {
    let mut streams = Vec::new();
    for copy in copies {
        let mut reader = Reader::new(source, &copy.listed);
        let head = reader.next_batch().await?;
        let sent_before = copy.sent_before(topic);
        streams.push(Stream {
            copy,
            reader,
            head,
            // The scope is the set of batches of which this copy decides whether they are sent.
            span: Span::new(copy.scope()),
            sent_before,
            counts: Counts::default(),
        });
    }

    // Each epoch's progress is read once, because a committed transaction takes effect a little later.
    let mut known: BTreeMap<LeaderEpoch, Progress> = BTreeMap::new();
    while let Some(epoch) = streams.iter().filter_map(|stream| stream.epoch()).min() {
        let stored = match known.remove(&epoch) {
            Some(stored) => stored,
            None => destination.progress(epoch).await?,
        };
        let verified = verify(&streams, epoch, &stored);
        if !allows_duplicates {
            check_no_doubt(copies, epoch, &verified)?;
        }
        // The new progress is kept in case a copy has further batches of this epoch after those of a later one.
        known.insert(epoch, send_epoch(&mut streams, destination, epoch, stored, &verified).await?);
    }
    Ok(streams.into_iter().map(|stream| stream.counts).collect())
}

/// Finds the batches that the stored progress, or a copy's own, proves to be sent.
fn verify<S>(streams: &[Stream<'_, S>], epoch: LeaderEpoch, stored: &Progress) -> Verified {
    // A witness is a list of due batches. If their digests add up to a stored span's sum, they are the span's batches.
    let mut witnesses: Vec<Vec<&Summary>> = streams.iter().map(|stream| stream.copy.due(epoch)).collect();

    // A broker that has truncated in steps has several copies where another broker has one.
    let mut by_broker: BTreeMap<Option<NodeId>, Vec<&Summary>> = BTreeMap::new();
    for (stream, batches) in streams.iter().zip(&witnesses) {
        by_broker.entry(stream.copy.listed.broker).or_default().extend(batches.iter().copied());
    }
    witnesses.extend(by_broker.into_values());

    let mut verified = stored.verify(&witnesses);
    // `zip` ends with the streams, so it leaves out the brokers' combined witnesses.
    for (stream, batches) in streams.iter().zip(&witnesses) {
        let marked = batches.iter().filter(|batch| batch.last < stream.sent_before_in(&batch.header));
        verified.sent.extend(marked.map(|batch| batch.digest));
    }
    verified
}

/// Fails if a due batch of the epoch may have been sent by an earlier run, and no digest can prove or disprove that.
fn check_no_doubt(copies: &[Saved], epoch: LeaderEpoch, verified: &Verified) -> Result<(), Failure> {
    for copy in copies {
        if let Some(batch) = copy.due(epoch).into_iter().find(|batch| verified.is_in_doubt(batch)) {
            return Err(Failure::new(format!(
                "cannot tell whether the records of {} from offset {} are sent: an earlier run has sent records with \
                 these offsets and times from a copy that this run does not have. If a broker still has that copy, run \
                 the command without a path while that broker runs; otherwise add --allow-duplicates",
                copy.listed,
                batch.header.base_offset()
            )));
        }
    }
    Ok(())
}

/// Sends the unsent records of one leader epoch in rounds, and returns the new progress. `stored` is the progress that
/// the cluster has, and `verified` is what that proves about these copies.
async fn send_epoch<S: Source>(
    streams: &mut [Stream<'_, S>],
    destination: &impl Destination,
    epoch: LeaderEpoch,
    mut stored: Progress,
    verified: &Verified,
) -> Result<Progress, Failure> {
    for stream in streams.iter_mut() {
        stream.span = Span::new(stream.copy.scope());
    }
    let mut round = Vec::new();
    let mut bytes = 0;

    while let Some(offset) = streams.iter().filter_map(|stream| stream.offset_in(epoch)).min() {
        // Take the batch at this offset from every copy that has one, each with the index of its stream.
        let mut batches = Vec::new();
        for (index, stream) in
            streams.iter_mut().enumerate().filter(|(_, stream)| stream.offset_in(epoch) == Some(offset))
        {
            let next = stream.reader.next_batch().await?;
            batches.extend(std::mem::replace(&mut stream.head, next).map(|batch| (index, batch)));
        }
        let records = take(streams, &batches, verified);
        bytes += records.iter().map(record_bytes).sum::<usize>();
        round.extend(records);

        if round.len() >= ROUND_RECORDS || bytes >= ROUND_BYTES {
            stored = progress_of(streams, verified);
            destination.commit(epoch, &stored, &round).await?;
            // Only a copy that has advanced beyond its own progress needs a new mark.
            for stream in streams.iter().filter(|stream| stream.counts.next > stream.sent_before) {
                destination.checkpoint(&stream.copy.listed, stream.counts.next).await?;
            }
            round.clear();
            bytes = 0;
        }
    }

    // Without records, this can still tell the cluster what only a copy knew.
    let progress = progress_of(streams, verified);
    if progress != stored || !round.is_empty() {
        destination.commit(epoch, &progress, &round).await?;
    }
    Ok(progress)
}

/// The progress to store: the streams' current spans, and those stored spans that they do not include.
fn progress_of<S>(streams: &[Stream<'_, S>], verified: &Verified) -> Progress {
    let spans: Vec<&Span> = streams.iter().map(|stream| &stream.span).collect();
    verified.progress_with(&spans)
}

/// Adds the batches of one offset to the spans and counts of their streams, and returns the records to be sent.
/// Records are compared, not digests, because compaction can leave the replicas with different parts of a batch.
/// Each batch comes with the index of its stream. `verified.sent` has the digests of the batches that an earlier run is
/// proven to have sent.
fn take<S>(streams: &mut [Stream<'_, S>], batches: &[(usize, Batch)], verified: &Verified) -> Vec<Record> {
    // `finished` has the records that need no more sending. It starts with those that an earlier run has sent.
    let mut finished = RecordSet::default();
    for (index, Batch { header, digest, records }) in batches {
        let is_sent = verified.sent.contains(digest);
        let sent_before = streams[*index].sent_before_in(header);
        for record in records.iter().filter(|record| is_sent || record.offset < sent_before) {
            finished.insert(header, record);
        }
    }

    // Each other due record is sent once, and counts for the first copy that has it.
    let mut unsent = Vec::new();
    for (index, Batch { header, digest, records }) in batches {
        let stream = &mut streams[*index];
        // `is_due` is `Some(false)` for a batch that is not to be sent, and `None` if its transaction has no marker.
        let (Some(true), Some(last)) = (stream.copy.is_due(header), records.last()) else { continue };
        stream.span.extend(header, *digest);
        stream.counts.next = last.offset + 1;
        for record in records {
            if finished.insert(header, record) {
                stream.counts.sent += 1;
                unsent.push(record.clone());
            }
        }
    }

    // Records that are known not to be due, such as aborted ones, must not count as undecided below. They are added
    // only after the sending, because a copy from another cluster may have committed an equal batch.
    for (index, Batch { header, records, .. }) in batches {
        let copy = streams[*index].copy;
        // The scope has the batches whose outcome this copy decides. Outside it, "not due" says nothing about whether
        // the records of another copy must be sent.
        if copy.is_due(header) == Some(false) && copy.scope().has(header) {
            for record in records {
                finished.insert(header, record);
            }
        }
    }

    // The records that are left have no known outcome in any copy.
    for (index, Batch { header, records, .. }) in batches {
        let stream = &mut streams[*index];
        if stream.copy.is_due(header).is_none() {
            stream.counts.undecided += records.iter().filter(|record| !finished.has(header, record)).count() as u64;
        }
    }
    unsent
}

/// The bytes of a record's key, value and headers, for the size limit of a round.
fn record_bytes(record: &Record) -> usize {
    let headers = record.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
    headers.chain([record.key.as_ref(), record.value.as_ref()]).flatten().map(|bytes| bytes.len()).sum()
}
