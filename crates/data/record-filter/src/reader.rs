//! Reads ranges of offsets from the partitions of a topic, one round of Fetch requests at a time.
//!
//! The reader knows where each range ends, so it never waits for records. It does not prefetch: its memory is one
//! round of responses and one decompressed batch.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::{Admin, AdminError, ConsumerError, ConsumerRecord, FetchedRecords, IsolationLevel, OffsetSpec};

/// The bytes that one round requests. Each broker may exceed this by one batch.
const ROUND_BYTES: usize = 1 << 20;
const MAX_PARTITIONS_PER_ROUND: usize = 128;
/// A larger batch is skipped.
pub const MAX_DECOMPRESSED_BYTES: u64 = 32 << 20;
/// A batch with a record that has more headers is skipped.
pub const MAX_HEADERS: i32 = 10_000;
/// The reader yields to other tasks after this many bytes of records, so that a slow filter can be cancelled.
const YIELD_BYTES: usize = 64 << 10;
/// A partition fails after this many consecutive responses that had nothing although it was fetched alone.
pub const MAX_EMPTY_RESPONSES: u32 = 20;
/// The wait after such a response.
pub const EMPTY_RESPONSE_BACKOFF: Duration = Duration::from_millis(100);

/// What the reader reports next.
pub enum Event {
    /// A record within the ranges.
    Record(ConsumerRecord),
    /// All ranges of this partition have been read.
    Finished(i32),
    /// The rest of this partition's ranges cannot be read.
    Failed(i32, AdminError),
    /// A batch exceeds the limits or is corrupt. The text is like `offsets 1 to 9 of partition 0: REASON`.
    Skipped(String),
    /// Some time has passed. The caller can check its deadline or report progress.
    Progress,
}

/// The unread ranges of one partition, in ascending order.
struct Pending {
    partition: TopicPartition,
    ranges: VecDeque<Range<Offset>>,
    /// The position at the last fetch.
    fetched_at: Option<Offset>,
    /// The number of consecutive fetches of this partition alone that did not advance it.
    empty_responses: u32,
}

impl Pending {
    /// The next offset to read. `None` once all ranges have been read.
    fn position(&self) -> Option<Offset> {
        self.ranges.front().map(|range| range.start)
    }

    /// Drops the offsets before `offset`.
    fn advance(&mut self, offset: Offset) {
        while let Some(range) = self.ranges.front_mut() {
            range.start = range.start.max(offset);
            if !range.is_empty() {
                return;
            }
            self.ranges.pop_front();
        }
    }
}

/// What one round of Fetch requests has asked for and received.
#[derive(Default)]
struct Round {
    partitions: usize,
    bytes: usize,
    /// Whether a partition did not advance.
    has_stalled: bool,
    is_throttled: bool,
}

/// Reads one topic.
pub struct Reader {
    admin: Admin,
    topic: Arc<str>,
    isolation: IsolationLevel,
    /// Whether it continues at the log start offset when retention has deleted the next records.
    skips_deleted: bool,
    /// The partitions that wait for a round, and those of the last round whose responses are not used up.
    queue: VecDeque<Pending>,
    responses: Vec<(Pending, Result<FetchedRecords, AdminError>)>,
    /// How many partitions share a round. It shrinks when their batches do not fit their shares.
    width: usize,
    last_round: Round,
    bytes_since_yield: usize,
}

impl Reader {
    /// A reader without ranges. It leaves out the records that retention deletes before it reaches them.
    pub fn new(admin: Admin, topic: Arc<str>, isolation: IsolationLevel) -> Reader {
        Reader {
            admin,
            topic,
            isolation,
            skips_deleted: true,
            queue: VecDeque::new(),
            responses: Vec::new(),
            width: 16,
            last_round: Round::default(),
            bytes_since_yield: 0,
        }
    }

    /// Makes a partition fail with OFFSET_OUT_OF_RANGE if retention has deleted records of its ranges.
    #[must_use]
    pub fn without_gaps(self) -> Reader {
        Reader { skips_deleted: false, ..self }
    }

    /// Queues ascending ranges of a partition that is not being read already. Empty ranges are ignored.
    pub fn add(&mut self, partition: i32, ranges: &[Range<Offset>]) {
        let ranges: VecDeque<_> = ranges.iter().filter(|range| !range.is_empty()).cloned().collect();
        if !ranges.is_empty() {
            let partition = TopicPartition::new(self.topic.clone(), partition);
            self.queue.push_back(Pending { partition, ranges, fetched_at: None, empty_responses: 0 });
        }
    }

    /// Whether a broker has throttled the last round, because the client has exceeded a quota.
    pub fn is_throttled(&self) -> bool {
        self.last_round.is_throttled
    }

    /// Returns `None` when every partition has finished or failed.
    pub async fn next(&mut self) -> Option<Event> {
        if self.bytes_since_yield >= YIELD_BYTES {
            self.bytes_since_yield = 0;
            tokio::task::yield_now().await;
            return Some(Event::Progress);
        }
        if let Some(event) = self.next_buffered() {
            return Some(event);
        }
        // With no response and no queued partition left, the reader is done.
        self.queue.front()?;
        // Boxed because this future is large, and `next` is called for every record.
        Box::pin(self.fetch()).await;
        Some(Event::Progress)
    }

    /// The next event from the responses of the last round. `None` once they are used up, and their unfinished
    /// partitions are queued again.
    fn next_buffered(&mut self) -> Option<Event> {
        loop {
            let (pending, response) = self.responses.last_mut()?;
            // The match returns a record or a skipped batch. It completes only when the response is finished, with the
            // partition's error if it has one.
            let failure = match (pending.position(), response) {
                // All ranges have been read, so the rest of the response, even an error, does not matter.
                (None, _) => None,
                (_, Err(error)) => Some(error.clone()),
                (_, Ok(records)) => match records.next() {
                    Some(Ok(record)) => {
                        self.bytes_since_yield += size(&record);
                        // A response can have records before a range or between two ranges. The position is then beyond
                        // them.
                        pending.advance(record.offset);
                        if pending.position() != Some(record.offset) {
                            continue;
                        }
                        pending.advance(record.offset.saturating_add(1));
                        return Some(Event::Record(record));
                    }
                    // An error that affects only one batch, such as corruption, skips that batch, and the next call
                    // continues behind it. Any other fails the partition.
                    Some(Err(error)) => match records.failed_batch_end() {
                        Some(end) => return Some(Event::Skipped(skip(pending, end, &error))),
                        None => Some(AdminError::Invalid(error.to_string())),
                    },
                    None => {
                        // The offsets after the last record, such as transaction markers, count as read too.
                        pending.advance(records.next_offset());
                        None
                    }
                },
            };

            let (pending, _) = self.responses.pop()?;
            let partition = pending.partition.partition;
            if failure.is_none() && pending.ranges.is_empty() {
                return Some(Event::Finished(partition));
            }
            if let Some(error) = failure.or_else(|| self.requeue(pending).err()) {
                return Some(Event::Failed(partition, error));
            }
        }
    }

    /// Queues a partition for the next round, unless it has returned nothing too often.
    fn requeue(&mut self, mut pending: Pending) -> Result<(), AdminError> {
        let has_stalled = pending.position() == pending.fetched_at;
        self.last_round.has_stalled |= has_stalled;
        // Beside other partitions, a batch that is larger than the partition's share is not returned. So only an empty
        // response to a fetch of this partition alone counts against it.
        let was_alone = self.last_round.partitions == 1;
        pending.empty_responses = if has_stalled && was_alone { pending.empty_responses + 1 } else { 0 };
        if pending.empty_responses >= MAX_EMPTY_RESPONSES {
            let offset = pending.position().unwrap_or_default();
            return Err(AdminError::Invalid(format!("the leader returns no records at offset {offset}")));
        }
        self.queue.push_front(pending);
        Ok(())
    }

    /// Runs one round: fetches the first `width` partitions of the queue, which must not be empty.
    async fn fetch(&mut self) {
        // A stalled partition may need a larger share of the round's bytes, so fewer partitions get one. If the last
        // round was mostly empty, more do.
        if self.last_round.has_stalled {
            self.width = self.last_round.partitions.div_ceil(2);
        } else if self.last_round.bytes < ROUND_BYTES / 4 {
            self.width = MAX_PARTITIONS_PER_ROUND.min(self.width * 2);
        }

        let round: Vec<Pending> = self.queue.drain(..self.width.min(self.queue.len())).collect();
        if round.iter().any(|pending| pending.empty_responses > 0) {
            tokio::time::sleep(EMPTY_RESPONSE_BACKOFF).await;
        }

        self.last_round = Round { partitions: round.len(), ..Round::default() };
        let offsets: Vec<_> =
            round.iter().filter_map(|pending| Some((pending.partition.clone(), pending.position()?))).collect();
        let mut responses = self.admin.fetch_records(&offsets, ROUND_BYTES / round.len(), self.isolation).await;
        for mut pending in round {
            pending.fetched_at = pending.position();
            let mut response = responses.remove(&pending.partition).unwrap_or(Err(AdminError::Unanswered("fetch")));
            if let Ok(records) = &mut response {
                // A batch beyond these limits gives an error when it is read, which `next_buffered` reports as skipped.
                records.limit_decompression(MAX_DECOMPRESSED_BYTES);
                records.limit_headers(MAX_HEADERS);
                self.last_round.bytes += records.size();
                self.last_round.is_throttled |= !records.throttle_time().is_zero();
            }

            let is_out_of_range =
                response.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::OffsetOutOfRange));
            let may_skip = is_out_of_range && self.skips_deleted;
            // If the skip has used up the ranges, the partition goes to the responses, where it is reported as
            // finished.
            if may_skip && self.skip_deleted(&mut pending).await && !pending.ranges.is_empty() {
                self.queue.push_front(pending);
            } else {
                self.responses.push((pending, response));
            }
        }
    }

    /// Moves to the log start offset. Returns whether retention had deleted the records at the old position.
    async fn skip_deleted(&self, pending: &mut Pending) -> bool {
        let listed = self.admin.list_offsets([(pending.partition.clone(), OffsetSpec::Earliest)], self.isolation).await;
        // If the lookup fails, the offset 0 leaves the position as it is, so the fetch's error stands.
        pending.advance(listed.into_values().next().and_then(|listed| listed.ok()?.offset).unwrap_or(0));
        pending.position() != pending.fetched_at
    }
}

/// Moves past the batch that ends before `end`, and describes it.
fn skip(pending: &mut Pending, end: Offset, error: &ConsumerError) -> String {
    pending.advance(end);
    let (first, reason) = match error {
        ConsumerError::Corrupt { offset, reason, .. } => (*offset, reason.clone()),
        // Such an error does not have the batch's first offset, so only the last one is named.
        other => (end - 1, other.to_string()),
    };
    let partition = pending.partition.partition;
    let last = end - 1;
    format!("offsets {first} to {last} of partition {partition}: {reason}")
}

/// The bytes of a record's key, value and headers, and a few for the record itself.
pub fn size(record: &ConsumerRecord) -> usize {
    const OVERHEAD: usize = 8;
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
    let headers: usize = record.headers.iter().map(|header| header.key.len() + length(&header.value)).sum();
    OVERHEAD + length(&record.key) + length(&record.value) + headers
}
