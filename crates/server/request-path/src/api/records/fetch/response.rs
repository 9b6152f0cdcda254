//! The parts of a Fetch response that are the same for consumers and followers.

use broker_state::node::Node;
use foldhash::HashMap;
use replica_manager::fetch_sessions::TopicRef;
use replica_manager::partition::{Partition, Read, ReadData, ReadError};
use runtime::FileSlice;
use types::{ErrorCode, LeaderEpoch, NO_NODE, NO_OFFSET, NodeId, Offset};
use wire::fetch_response::{AbortedTransaction, Partition as PartitionResponse, Response as TopicResponse};
use wire::{FetchResponse, Records};

/// Slices up to this size are copied: one write for the whole response costs less than one `sendfile` for each.
const MAX_COPIED_BYTES: u32 = 16 * 1024;

/// How many bytes of records one response may hold in memory. The rest is sent from the files.
pub(super) fn copy_budget(node: &Node) -> usize {
    // `small_limit` is one thread's share of the work memory.
    node.memory.work.small_limit().bytes() / 2
}

/// A response that rejects the whole request.
pub(super) fn error_response(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.code(), ..FetchResponse::default() }
}

/// The result of reading one partition.
pub(super) enum PartitionResult {
    Read(Read),
    Failed {
        code: ErrorCode,
        current_leader: Option<(NodeId, LeaderEpoch)>,
    },
    /// The reader's log is not a prefix of this one, in which `epoch` ends at `end_offset`.
    Diverging {
        epoch: LeaderEpoch,
        end_offset: Offset,
    },
}

impl PartitionResult {
    /// `partition` is the local replica, if there is one. An error that sends the reader elsewhere names its leader.
    pub(super) fn of(read: Result<Read, ReadError>, partition: Option<&Partition>) -> PartitionResult {
        match read {
            Ok(read) => PartitionResult::Read(read),
            Err(ReadError::Diverging { epoch, end_offset }) => PartitionResult::Diverging { epoch, end_offset },
            Err(ReadError::Refused(code)) => {
                let has_moved = matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
                let current_leader = partition.filter(|_| has_moved).map(Partition::current_leader);
                PartitionResult::Failed { code, current_leader }
            }
        }
    }

    pub(super) fn record_bytes(&self) -> usize {
        match self {
            PartitionResult::Read(read) => read.data.as_ref().map_or(0, |data| data.length() as usize),
            PartitionResult::Failed { .. } | PartitionResult::Diverging { .. } => 0,
        }
    }

    /// The partition's entry in the response. Records that are sent from their file are added to `slices`.
    #[inline(always)]
    pub(super) fn into_response(self, partition_index: i32, slices: &mut Slices) -> PartitionResponse {
        match self {
            // `records` fails if the segment cannot be read. `aborted` is set only for a `read_committed` consumer, and
            // `preferred_replica` only if the consumer should fetch from that follower.
            PartitionResult::Read(read) => match slices.records(read.data) {
                Ok(records) => PartitionResponse {
                    partition_index,
                    high_watermark: read.high_watermark,
                    last_stable_offset: read.last_stable_offset,
                    log_start_offset: read.log_start_offset,
                    aborted_transactions: read.aborted.map(aborted_transactions),
                    preferred_read_replica: read.preferred_replica.unwrap_or(NO_NODE),
                    records: Some(records),
                    ..PartitionResponse::default()
                },
                Err(code) => without_offsets(partition_index, code),
            },
            PartitionResult::Diverging { epoch, end_offset } => {
                let mut response = without_offsets(partition_index, ErrorCode::None);
                response.diverging_epoch.epoch = epoch;
                response.diverging_epoch.end_offset = end_offset;
                response
            }
            PartitionResult::Failed { code, current_leader } => {
                let mut response = without_offsets(partition_index, code);
                if let Some((leader_id, leader_epoch)) = current_leader {
                    response.current_leader.leader_id = leader_id;
                    response.current_leader.leader_epoch = leader_epoch;
                }
                response
            }
        }
    }
}

fn aborted_transactions(transactions: Vec<(i64, Offset)>) -> Vec<AbortedTransaction> {
    let entry = |(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset, ..Default::default() };
    transactions.into_iter().map(entry).collect()
}

/// The entry of a partition that has an error or has diverged.
fn without_offsets(partition_index: i32, code: ErrorCode) -> PartitionResponse {
    // As in Kafka, the list is empty if no partition was found to read, and otherwise null.
    let is_not_found = matches!(
        code,
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::TopicAuthorizationFailed
    );
    PartitionResponse {
        partition_index,
        aborted_transactions: is_not_found.then(Vec::new),
        error_code: code.code(),
        high_watermark: NO_OFFSET,
        last_stable_offset: NO_OFFSET,
        log_start_offset: NO_OFFSET,
        preferred_read_replica: NO_NODE,
        records: Some(Records::default()),
        ..PartitionResponse::default()
    }
}

/// The records of a response that are sent from their files.
pub(crate) struct Slices {
    /// In the order of the response's deferred records.
    pub(crate) deferred: Vec<FileSlice>,
    /// The bytes that may still be copied into the response.
    copy_budget: usize,
}

impl Slices {
    pub(crate) fn of(node: &Node) -> Slices {
        Slices { deferred: Vec::new(), copy_budget: copy_budget(node) }
    }

    /// Returns the records as bytes if they are in memory or small. Otherwise it defers them, so that they are sent
    /// from their file.
    pub(crate) fn records(&mut self, data: Option<ReadData>) -> Result<Records, ErrorCode> {
        let mut slice = match data {
            None => return Ok(Records::default()),
            Some(ReadData::Remote(bytes)) => return Ok(Records::Bytes(bytes)),
            Some(ReadData::Local(slice)) => slice,
        };

        if slice.length <= MAX_COPIED_BYTES && slice.length as usize <= self.copy_budget {
            // The bytes may be in memory already. Otherwise they are copied only from the page cache, so that this
            // thread never waits for the disk.
            let copied = if slice.bytes.is_some() { Ok(slice.bytes.take()) } else { slice.read_if_cached() };
            let copied = copied.map_err(|error| {
                tracing::error!(%error, "cannot read a segment");
                ErrorCode::KafkaStorageError
            })?;
            if let Some(copied) = copied {
                self.copy_budget -= copied.len();
                return Ok(Records::Bytes(copied));
            }
        }

        let records = Records::Deferred { index: self.deferred.len() as u32, length: slice.length };
        // The response is sent from the file, so the bytes in memory are released.
        self.deferred.push(FileSlice { bytes: None, ..slice });
        Ok(records)
    }
}

/// The topics of a response, in the order of their first partitions.
#[derive(Default)]
pub(super) struct ResponseTopics {
    topics: Vec<TopicResponse>,
    /// Most responses have one topic, and need no map.
    first: Option<TopicRef>,
    /// The index of each other topic in `topics`.
    later: HashMap<TopicRef, usize>,
    first_capacity: usize,
}

impl ResponseTopics {
    /// For at most this many partitions. The first topic gets space for all, because it usually has them.
    pub(super) fn for_partitions(count: usize) -> ResponseTopics {
        ResponseTopics { first_capacity: count, ..ResponseTopics::default() }
    }

    /// The list of a topic's partitions. It adds the topic if that is new.
    #[inline]
    pub(super) fn partitions_of(&mut self, topic: &TopicRef) -> &mut Vec<PartitionResponse> {
        let is_first = *self.first.get_or_insert_with(|| topic.clone()) == *topic;
        let index = if is_first { 0 } else { *self.later.entry(topic.clone()).or_insert(self.topics.len()) };

        if index == self.topics.len() {
            self.topics.push(topic.response());
            self.topics[index].partitions.reserve_exact(std::mem::take(&mut self.first_capacity));
        }
        &mut self.topics[index].partitions
    }

    /// The topics that have a partition.
    pub(super) fn finish(mut self) -> Vec<TopicResponse> {
        self.topics.retain(|topic| !topic.partitions.is_empty());
        self.topics
    }
}
