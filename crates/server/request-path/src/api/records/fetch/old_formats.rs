//! Fetch (1), versions 0–3, which Kafka 4 has removed: a consumer's fetch whose records are converted to record format
//! 0, or from version 2 on to format 1. Jaeger's ingester sends version 1 by default.
//!
//! Behaviour: a partition's first message is sent whole, even if it exceeds the requested size. These versions are not
//! advertised, because librdkafka would derive other features from the range. A replica id is ignored.
//! Authorization: Read on each topic.
//!
//! The records are read into memory, so one blocking thread converts for all connections, within a budget for each
//! response.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchError, DecompressionLimit, HEADER_LENGTH, Header};
use broker_state::node::Node;
use bytes::Bytes;
use foldhash::HashMap;
use observe::RateLimitedLog;
use runtime::{FileSlice, Random};
use types::{ErrorCode, NO_NODE, Offset, Str};
use wire::fetch_response::Partition;
use wire::{FetchRequest, FetchResponse, Records};

use super::message_set::MessageSet;
use super::response::copy_budget;
use super::{close_connection, consumer, exceeds_partition_limit};
use crate::request::{Context, Outcome};

const FORMAT_1_SINCE: i16 = 2;
/// From this version on, the consumer varies the order of its partitions itself (KIP-74).
const ORDERED_SINCE: i16 = 3;
/// The limit on the reads of one request. Each further read starts behind batches that have yielded no message.
const MAX_READS: usize = 100;

/// What the consumer wants of one partition.
struct Wanted {
    offset: Offset,
    max_bytes: usize,
}

/// The conversion of one request's records.
struct Conversion {
    node: Arc<Node>,
    /// The record format of the response: 0 or 1.
    magic: u8,
    max_bytes: usize,
    wanted: HashMap<(Str, i32), Wanted>,
}

/// Runs an ordinary consumer's fetch, and converts its records to messages of the old format. Transaction markers and
/// emptied batches yield no message, so it fetches again behind those, up to `MAX_READS` times.
pub(crate) async fn handle(context: Context, mut request: FetchRequest) -> Outcome<FetchResponse> {
    // A request that names far more partitions than the cluster has is rejected by closing its connection.
    if exceeds_partition_limit(&context, request.topics.iter().map(|topic| topic.partitions.len()).sum()) {
        return close_connection(&context);
    }
    // The fetch is a consumer's, whatever its replica id.
    request.replica_id = NO_NODE;

    // The request has been translated to a newer version, and `sent_version` is the client's own.
    if context.sent_version() < ORDERED_SINCE {
        rotate(&mut request.topics, &context.node.random);
        for topic in &mut request.topics {
            rotate(&mut topic.partitions, &context.node.random);
        }
    }

    let mut conversion = Conversion::new(&context, &request);
    // The consumer's quota is charged for what is read, so no more is read than can be converted.
    request.max_bytes = conversion.max_bytes as i32;

    let mut reads = 0;
    loop {
        conversion.set_offsets(&mut request);
        reads += 1;
        // `Throttle` wraps the outcome of a client that has exceeded its quota. `and_pause` wraps the final outcome
        // again.
        let (outcome, throttle) = match consumer::handle(&context, request.clone()).await {
            Outcome::Throttle(outcome, throttle) => (*outcome, throttle),
            outcome => (outcome, Duration::ZERO),
        };
        // Only a response with records needs a conversion. `slices` are the parts of files that it refers to.
        let (mut response, slices) = match outcome {
            Outcome::RespondWith(response, slices) if has_records(&response) => (response, slices),
            outcome => return outcome.and_pause(throttle),
        };

        let thread = context.node.memory.work.reserve_blocking_thread().await;
        let converted = tasks::blocking(move || {
            // The right to use the blocking thread is held until the conversion ends.
            let _thread = thread;
            let must_read_again = conversion.convert(&mut response, &slices);
            (conversion, response, must_read_again)
        });
        match converted.await {
            // The read has to continue behind skipped batches. This response is dropped, and the other partitions are
            // read again at their old offsets.
            Ok((advanced, _, true)) if reads < MAX_READS => conversion = advanced,
            Ok((_, response, _)) => return Outcome::Respond(response).and_pause(throttle),
            // The conversion has panicked, or the node is stopping.
            Err(_) => return Outcome::Close,
        }
    }
}

/// Makes each request start at a random item. The budget goes to the first partitions, and only the first with records
/// can exceed its requested size. In a fixed order, a busy partition could therefore stop the others.
fn rotate<T>(items: &mut [T], random: &Random) {
    let first = random.next_u64() as usize % items.len().max(1);
    items.rotate_left(first);
}

fn has_records(response: &FetchResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.records.as_ref().is_some_and(|records| !records.is_empty()))
}

/// Why a partition's records cannot be converted.
enum Failure {
    Read(io::Error),
    Batch(BatchError),
}

impl Conversion {
    fn new(context: &Context, request: &FetchRequest) -> Conversion {
        let mut wanted = HashMap::default();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let max_bytes = partition.partition_max_bytes.max(0) as usize;
                let key = (topic.topic.clone(), partition.partition);
                wanted.insert(key, Wanted { offset: partition.fetch_offset, max_bytes });
            }
        }
        Conversion {
            node: context.node.clone(),
            magic: u8::from(context.sent_version() >= FORMAT_1_SINCE),
            // `copy_budget` is how many bytes of records one response may hold in memory.
            max_bytes: copy_budget(&context.node).min(request.max_bytes.max(1) as usize),
            wanted,
        }
    }

    /// Sets the request's fetch offsets to where the conversion continues.
    fn set_offsets(&self, request: &mut FetchRequest) {
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                partition.fetch_offset = self.wanted[&(topic.topic.clone(), partition.partition)].offset;
            }
        }
    }

    /// Replaces the response's batches with messages, and returns whether the request must be read again.
    ///
    /// A consumer advances only by the messages that it gets. If it got none for a read that has found only transaction
    /// markers or emptied batches, it would repeat that read forever. So the broker continues behind them.
    fn convert(&mut self, response: &mut FetchResponse, slices: &[FileSlice]) -> bool {
        let mut partitions: Vec<(&Str, &mut Partition)> = Vec::new();
        for topic in &mut response.responses {
            partitions.extend(topic.partitions.iter_mut().map(|partition| (&topic.topic, partition)));
        }

        let mut total_bytes = 0;
        let mut has_skipped = false;
        let mut has_records_behind_skip = false;
        for (topic, partition) in partitions {
            // The batches are taken out first, so that a partition beyond the budget is sent without records.
            let stored = partition.records.replace(Records::default()).filter(|records| !records.is_empty());
            let Some(stored) = stored.filter(|_| total_bytes < self.max_bytes) else { continue };
            let Some(wanted) = self.wanted.get_mut(&(topic.clone(), partition.partition_index)) else { continue };

            let max_bytes = wanted.max_bytes.min(self.max_bytes - total_bytes);
            let converted = read(stored, slices, max_bytes)
                .and_then(|batches| to_messages(&self.node, &batches, wanted.offset, self.magic, max_bytes));
            match converted {
                // The batches have yielded no message.
                Ok(set) if set.bytes.is_empty() && set.next_offset > wanted.offset => {
                    wanted.offset = set.next_offset;
                    has_skipped = true;
                    has_records_behind_skip |= set.next_offset < partition.high_watermark;
                }
                Ok(set) => {
                    total_bytes += set.bytes.len();
                    partition.records = Some(Records::Bytes(set.bytes.into()));
                }
                Err(failure) => {
                    partition.error_code = report(&self.node, topic, partition.partition_index, &failure).code();
                }
            }
        }
        // Read again if records follow the skipped batches, or if the response would be empty. At the end of the log,
        // that read waits for new records, so that the consumer does not spin.
        has_records_behind_skip || (has_skipped && total_bytes == 0)
    }
}

/// Reads about `max_bytes`, and at least the first batch.
fn read(records: Records, slices: &[FileSlice], max_bytes: usize) -> Result<Bytes, Failure> {
    let slice = match records {
        Records::Bytes(bytes) => return Ok(bytes),
        // A deferred slice is a part of a file, which an ordinary response would send without reading it.
        Records::Deferred { index, .. } => &slices[index as usize],
    };
    let read_start = |length: usize| {
        let length = length.min(slice.length as usize) as u32;
        let start = FileSlice { file: slice.file.clone(), position: slice.position, length, bytes: None };
        start.read().map_err(Failure::Read)
    };

    let first = Header::parse_stored(&read_start(HEADER_LENGTH)?).map_err(Failure::Batch)?;
    read_start(first.size().max(max_bytes))
}

/// A batch that decompresses to more than a thread's memory is converted as large work.
/// Large work has a higher limit, and runs on one thread at a time.
fn to_messages(
    node: &Node,
    batches: &[u8],
    offset: Offset,
    magic: u8,
    max_bytes: usize,
) -> Result<MessageSet, Failure> {
    let work = &node.memory.work;
    let convert = |bytes| MessageSet::convert(batches, offset, magic, max_bytes, DecompressionLimit::bytes(bytes));
    convert(work.small_limit().decompressed_bytes())
        .or_else(|_| work.run_large(|| convert(work.large_limit().decompressed_bytes())))
        .map_err(Failure::Batch)
}

/// Logs the failure, and returns the partition's error.
fn report(node: &Node, topic: &str, partition: i32, failure: &Failure) -> ErrorCode {
    let (error, code) = match failure {
        // These versions do not know KAFKA_STORAGE_ERROR, so Kafka sends this code too.
        Failure::Read(error) => (error.to_string(), ErrorCode::NotLeaderOrFollower),
        Failure::Batch(error) => (error.to_string(), ErrorCode::CorruptMessage),
    };
    static LINE: RateLimitedLog = RateLimitedLog::new();
    LINE.log(node.clock.monotonic(), |left_out| {
        tracing::error!(topic, partition, error, left_out, "cannot convert records for a Fetch version below 4");
    });
    code
}
