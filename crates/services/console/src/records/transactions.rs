//! Finds the records that a `read_committed` consumer does not get. Fetch lists the aborted transactions only at that
//! isolation level, so the offsets around each shown record are fetched again.

use std::ops::Range;

use types::{Offset, TopicPartition};
use vltava_client::{ConsumerRecord, IsolationLevel, OffsetSpec};

use super::reader::{EMPTY_RESPONSE_BACKOFF, MAX_DECOMPRESSED_BYTES, MAX_EMPTY_RESPONSES, MAX_HEADERS};
use super::source::Source;

const FETCH_BYTES: usize = 128 << 10;

/// `aborted`, `pending` (at or after the last stable offset) or `unknown`. `None` for a committed or a plain record.
pub(super) type Mark = Option<&'static str>;

/// What is known about some offsets of one partition.
#[derive(Default)]
pub(super) struct Transactions {
    partition: i32,
    offsets: Range<Offset>,
    /// In ascending order.
    aborted: Vec<Offset>,
    /// The mark of the other offsets.
    others: Mark,
}

impl Transactions {
    /// Returns the record's mark. It fetches only if the record lies outside the offsets that are known.
    pub(super) async fn mark(&mut self, source: &Source, record: &ConsumerRecord) -> Mark {
        // At this level, the reader returns only committed and plain records.
        if source.isolation == IsolationLevel::ReadCommitted {
            return None;
        }
        if self.partition != record.partition.partition || !self.offsets.contains(&record.offset) {
            let partition = record.partition.partition;
            let offsets = record.offset..Offset::MAX;
            // This state stays if `load` fails, so the later records of the partition are `unknown` without another
            // attempt.
            *self = Transactions { partition, offsets, aborted: Vec::new(), others: Some("unknown") };
            // Boxed because this future is large, and an export marks every record.
            Box::pin(self.load(source, &record.partition)).await;
        }
        if self.aborted.binary_search(&record.offset).is_ok() { Some("aborted") } else { self.others }
    }

    /// Finds the aborted records from the start of `offsets` on, as far as one response reaches.
    /// Changes nothing if a request fails.
    async fn load(&mut self, source: &Source, partition: &TopicPartition) -> Option<()> {
        let start = self.offsets.start;
        let (committed, mut end) = read(source, partition, start, IsolationLevel::ReadCommitted).await?;
        // A `read_committed` fetch cannot pass the last stable offset.
        if end == start {
            self.others = Some("pending");
            return Some(());
        }
        // A record that is missing could also have been compacted since it was read. So it counts as aborted only if a
        // `read_uncommitted` fetch still returns it.
        if (committed.len() as Offset) < end - start {
            let (all, all_end) = read(source, partition, start, IsolationLevel::ReadUncommitted).await?;
            self.aborted = all.into_iter().filter(|offset| committed.binary_search(offset).is_err()).collect();
            end = end.min(all_end);
        }
        self.offsets.end = end;
        self.others = None;
        Some(())
    }
}

/// Fetches once from `start`, and returns the offsets of the response's records, and the offset after them. That is
/// `start` only at the end of the log, which for `ReadCommitted` is the last stable offset. Returns `None` if a request
/// fails, or if the responses stay empty.
async fn read(
    source: &Source,
    partition: &TopicPartition,
    start: Offset,
    isolation: IsolationLevel,
) -> Option<(Vec<Offset>, Offset)> {
    for _ in 0..MAX_EMPTY_RESPONSES {
        let mut fetched = source.admin.fetch_records(&[(partition.clone(), start)], FETCH_BYTES, isolation).await;
        let mut records = fetched.remove(partition)?.ok()?;
        // The iteration fails at a batch that exceeds these limits or is corrupt. The result then ends before it.
        records.limit_decompression(MAX_DECOMPRESSED_BYTES);
        records.limit_headers(MAX_HEADERS);
        let offsets = records.by_ref().map_while(|record| Some(record.ok()?.offset)).collect();
        if records.next_offset() > start {
            return Some((offsets, records.next_offset()));
        }
        // A throttled response is empty too, so the log's end decides whether to try again.
        let mut ends = source.admin.list_offsets(vec![(partition.clone(), OffsetSpec::Latest)], isolation).await;
        if ends.remove(partition)?.ok()?.offset? <= start {
            return Some((offsets, start));
        }
        tokio::time::sleep(EMPTY_RESPONSE_BACKOFF).await;
    }
    None
}
