//! Sends the copies of one partition as one log, in the order of leader epochs and offsets.
//!
//! The first copy that reaches a record sends it. For the others, and for later runs, it is then in the progress.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use batch::{Header, Record};
use terminal::exit::Failure;
use types::{LeaderEpoch, Offset};

use super::progress::{Progress, Span};
use super::saved::{Batch, Listed, Reader, Saved, Source};

/// A round ends with the batch that reaches one of these limits.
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

struct Stream<'a, S> {
    copy: &'a Saved,
    reader: Reader<'a, S>,
    head: Option<Batch>,
    /// What has been read of the current epoch.
    span: Span,
    /// The progress in the copy itself.
    sent_before: Offset,
    counts: Counts,
}

impl<S> Stream<'_, S> {
    fn epoch(&self) -> Option<LeaderEpoch> {
        self.head.as_ref().map(|(header, _)| header.leader_epoch())
    }

    /// Of the copies with the same batch, those that know most come first: its outcome, and then that it was sent.
    fn order(&self) -> Option<(Offset, bool, Reverse<Offset>)> {
        let (header, _) = self.head.as_ref()?;
        Some((header.base_offset(), self.copy.is_due(header) != Some(true), Reverse(self.sent_before_in(header))))
    }

    fn sent_before_in(&self, header: &Header) -> Offset {
        if self.copy.is_tracked(header) { self.sent_before } else { 0 }
    }

    /// Adds a batch to the progress, and returns its records that are still to be sent.
    fn take(&mut self, (header, mut records): Batch, progress: &mut Progress) -> Vec<Record> {
        let is_due = self.copy.is_due(&header);
        if let (Some(true), Some(last)) = (is_due, records.last()) {
            self.counts.next = last.offset + 1;
        }

        records.iter().for_each(|record| self.span.extend(record));
        records.retain(|record| !progress.has(&header, record));
        progress.add(&self.span);

        if is_due.is_none() {
            self.counts.undecided += records.len() as u64;
        }
        let sent_before = self.sent_before_in(&header);
        records.retain(|record| is_due == Some(true) && record.offset >= sent_before);
        self.counts.sent += records.len() as u64;
        records
    }
}

/// Returns the counts of each copy. `topic` is the destination's name.
pub(super) async fn send(
    source: &impl Source,
    destination: &impl Destination,
    topic: &str,
    copies: &[Saved],
) -> Result<Vec<Counts>, Failure> {
    let mut streams = Vec::new();
    for copy in copies {
        let mut reader = Reader::new(source, &copy.listed);
        let head = reader.next_batch().await?;
        let sent_before = copy.listed.sent_before(topic);
        streams.push(Stream {
            copy,
            reader,
            head,
            span: Span::new(copy.scope()),
            sent_before,
            counts: Counts::default(),
        });
    }

    // Each epoch's progress is read once, because a committed transaction takes effect a little later.
    let mut known: BTreeMap<LeaderEpoch, Progress> = BTreeMap::new();
    while let Some(epoch) = streams.iter().filter_map(|it| it.epoch()).min() {
        let stored = match known.remove(&epoch) {
            Some(stored) => stored,
            None => destination.progress(epoch).await?,
        };
        known.insert(epoch, send_epoch(&mut streams, destination, epoch, stored).await?);
    }
    Ok(streams.into_iter().map(|it| it.counts).collect())
}

/// Returns the new progress.
async fn send_epoch<S: Source>(
    streams: &mut [Stream<'_, S>],
    destination: &impl Destination,
    epoch: LeaderEpoch,
    mut stored: Progress,
) -> Result<Progress, Failure> {
    streams.iter_mut().for_each(|it| it.span = Span::new(it.copy.scope()));
    let mut progress = stored.clone();
    let mut round = Vec::new();
    let mut bytes = 0;

    while let Some(stream) = streams.iter_mut().filter(|it| it.epoch() == Some(epoch)).min_by_key(|it| it.order()) {
        let next = stream.reader.next_batch().await?;
        let Some(batch) = std::mem::replace(&mut stream.head, next) else { break };
        let records = stream.take(batch, &mut progress);
        bytes += records.iter().map(record_bytes).sum::<usize>();
        round.extend(records);

        if round.len() >= ROUND_RECORDS || bytes >= ROUND_BYTES {
            destination.commit(epoch, &progress, &round).await?;
            for stream in streams.iter().filter(|it| it.counts.next > it.sent_before) {
                destination.checkpoint(&stream.copy.listed, stream.counts.next).await?;
            }
            stored = progress.clone();
            round.clear();
            bytes = 0;
        }
    }

    // Without records, this can still tell the cluster what only a copy knew.
    if progress != stored || !round.is_empty() {
        destination.commit(epoch, &progress, &round).await?;
    }
    Ok(progress)
}

fn record_bytes(record: &Record) -> usize {
    let headers = record.headers.iter().flat_map(|it| [Some(&it.key), it.value.as_ref()]);
    headers.chain([record.key.as_ref(), record.value.as_ref()]).flatten().map(|it| it.len()).sum()
}
