//! Reads the committed records of a topic from given offsets up to the end offsets at its start.

use std::collections::BTreeMap;
use std::time::Duration;

use terminal::exit::Failure;
use terminal::output::counted;
use terminal::waiting;
use tokio::time::Instant;
use types::{Offset, TopicPartition};
use vltava_client::{ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, OffsetSpec};

const POLL: Duration = Duration::from_millis(50);
/// The maximum number of records that one call of `next` returns. The copy commits after each call.
const MAX_POLL_RECORDS: usize = 10_000;
const STALL_TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) struct Reader {
    consumer: Consumer,
    /// The position and the end of each partition that has unread offsets.
    unread: BTreeMap<TopicPartition, (Offset, Offset)>,
    /// The time that polls have taken since a position last moved.
    stalled: Duration,
    /// True if the log start offset has passed offsets that were to be read.
    pub(super) has_skipped: bool,
}

impl Reader {
    /// Starts each partition at its offset in `starts`, or at its log start offset if that is higher.
    pub(crate) async fn new(client: ClientConfig, starts: BTreeMap<TopicPartition, Offset>) -> Result<Reader, Failure> {
        let mut consumer = Consumer::new(ConsumerConfig {
            isolation_level: IsolationLevel::ReadCommitted,
            offset_reset: OffsetReset::Earliest,
            auto_commit: false,
            allow_auto_create_topics: false,
            max_poll_records: MAX_POLL_RECORDS,
            fetch_max_wait: POLL,
            ..ConsumerConfig::new(client)
        })?;
        let log_starts = consumer.beginning_offsets(starts.keys().cloned()).await?;
        let mut unread = BTreeMap::new();
        // The end is the high watermark, and not the last stable offset. An open transaction hides the later records
        // too, so the copy waits until it has ended.
        let specs = starts.keys().map(|partition| (partition.clone(), OffsetSpec::Latest));
        for (partition, listed) in consumer.admin().list_offsets(specs, IsolationLevel::ReadUncommitted).await {
            let end = listed.map_err(|error| Failure::from(error).about(&partition))?.offset.unwrap_or(0);
            let start = starts[&partition].max(log_starts[&partition]);
            if start < end {
                unread.insert(partition, (start, end));
            }
        }

        consumer.assign(unread.keys().cloned())?;
        unread.iter().try_for_each(|(partition, (start, _))| consumer.seek(partition, *start))?;
        Ok(Reader { consumer, unread, stalled: Duration::ZERO, has_skipped: false })
    }

    /// The end offsets of the partitions that have unread offsets.
    pub(crate) fn ends(&self) -> impl Iterator<Item = (TopicPartition, Offset)> {
        self.unread.iter().map(|(partition, (_, end))| (partition.clone(), *end))
    }

    /// The number of offsets that are still to be read.
    pub(super) fn remaining(&self) -> i64 {
        self.unread.values().map(|(position, end)| end - position).sum()
    }

    /// The next records, which may be none. `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ConsumerRecord>>, Failure> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        let began = Instant::now();
        let polled = self.consumer.poll(POLL).await?;
        // Records that were written after the reader's start are left out.
        let is_wanted =
            |record: &&ConsumerRecord| self.unread.get(&record.partition).is_some_and(|(_, end)| record.offset < *end);
        let records: Vec<ConsumerRecord> = polled.iter().filter(is_wanted).cloned().collect();
        // The consumer skips offsets that retention has deleted before it fetched them.
        for (partition, offset, count) in self.consumer.take_skipped() {
            self.has_skipped = true;
            let count = counted(count, "offset");
            terminal::warn(&format!("{count} of {partition} from {offset} were deleted before they were read"));
        }

        let before = self.remaining();
        // The positions decide when a partition is finished, because its last offsets may have no record to deliver,
        // such as those of transaction markers and aborted records.
        for (partition, position) in self.consumer.positions() {
            self.unread.entry(partition).and_modify(|(at, _)| *at = position.offset);
        }
        let finished = self.unread.extract_if(.., |_, (position, end)| position >= end);
        let finished: Vec<TopicPartition> = finished.map(|(partition, _)| partition).collect();
        // A finished partition is paused, so that the consumer does not fetch the records after its end.
        self.consumer.pause(&finished)?;
        self.stalled = if self.remaining() < before { Duration::ZERO } else { self.stalled + began.elapsed() };
        self.check_stall().map(|()| Some(records))
    }

    /// Reports a read that makes no progress, and fails once that has lasted for `STALL_TIMEOUT`.
    fn check_stall(&self) -> Result<(), Failure> {
        let Some(partition) = self.unread.keys().next() else { return Ok(()) };
        if self.stalled > STALL_TIMEOUT {
            return Err(Failure::new(format!(
                "cannot read {partition}; check that it has a leader and no open transaction, and try again"
            )));
        }
        if self.stalled > waiting::SILENCE {
            waiting::report_silence(&format!("no records arrive from {partition}, where a transaction may be open"));
        }
        Ok(())
    }
}
