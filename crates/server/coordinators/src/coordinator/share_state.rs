//! The share coordinator in a host: its ledger, and its records in the batches of `__share_group_state`.
//!
//! A *host* is the runtime of one coordinator partition. The *ledger* is its replicated state machine, and `Soft` is
//! the state that exists only in memory. A *decision* is the handling of one command.

use std::sync::Arc;

use batch::{BatchBuilder, BatchError, Codec, Compression, Records};
use bytes::Bytes;
use groups::DeletedTopic;
use observe::Counter;
use shares::coordinator::{
    Answer, Command, CoordinatorOptions, Operation, ShareCoordinator, ShareKey, ShareState, ShareStateRecord, Soft,
};
use state_machine::limits::{self, Limit, Rejections};
use state_machine::{Now, Ticket};
use storage::Origin;
use types::{ErrorCode, Offset};

use super::host::Host;
use super::hosted::{Hosted, Terms};
use super::{ClusterTopics, ShareCoordinators};

impl Hosted for ShareCoordinator {
    type Options = CoordinatorOptions;
    type World = Arc<ClusterTopics>;
    /// The records that requests have written.
    type Counts = Counter;

    /// The name of its content, for log lines.
    const HOLDS: &'static str = "share partitions";
    const BATCH_LIMIT: &'static Limit = &limits::SHARE_RECORDS;
    /// A load first replays only this many records at the log's end, and checks with `is_complete_from` that they
    /// suffice.
    const REPLAY_TAIL: Offset = 4_096;

    fn start_batch(&mut self, base_offset: Offset) {
        ShareCoordinator::start_batch(self, base_offset);
    }

    fn is_complete_from(&self, offset: Offset) -> bool {
        ShareCoordinator::is_complete_from(self, offset)
    }

    /// Whether the command is accepted while the ISR is below `min.insync.replicas`. A summary only reads. A full read
    /// can write, because it fences earlier leaders.
    fn takes_below_min_isr(command: &Command) -> bool {
        matches!(command, Command::State(_, Operation::Summary))
    }

    /// The response of an unloaded coordinator.
    fn gone() -> Answer {
        Answer::State(Err(ErrorCode::NotCoordinator))
    }

    fn resume(
        &self,
        options: CoordinatorOptions,
        world: &Arc<ClusterTopics>,
        rejections: &Rejections,
        now: Now,
    ) -> Soft {
        // The share state counts against the same memory limit as the groups' committed offsets.
        let mut soft = ShareCoordinator::resume(self, options, world.clone(), world.usage().offset_total(), now);
        soft.rejections = rejections.clone();
        soft
    }

    /// No request waits in this ledger: it responds to each command in the same decision.
    fn abandon(_: &mut Soft, _: ErrorCode) -> Vec<(Ticket, Answer)> {
        Vec::new()
    }

    /// After a failed append, this coordinator has no work of its own to repeat.
    fn unfinished(_: &mut Soft) -> Option<Command> {
        None
    }

    fn set_options(soft: &mut Soft, options: CoordinatorOptions) {
        soft.options = options;
    }

    /// Applies the settings of `__share_group_state`, and returns the compression of the next batch.
    fn follow_topic(soft: &mut Soft, max_batch_bytes: usize, compression: Option<Compression>) -> Compression {
        soft.options.max_record_bytes = max_batch_bytes;
        compression.unwrap_or(Compression::new(Codec::from_id(soft.options.codec_id).unwrap_or_default()))
    }

    /// Builds one batch of a decision's records. `Terms` has the append's transactional parameters, which this topic
    /// does not need. The `Origin` selects the log's checks: a coordinator's batch skips that of sequence numbers.
    fn encode(
        records: &[ShareStateRecord],
        _: &Terms,
        compression: Compression,
        now_ms: i64,
    ) -> Result<(Bytes, Origin), String> {
        // The log assigns the base offset at the append.
        let mut builder = BatchBuilder::new(0).compression(compression);
        for record in records {
            let (key, value) = record.to_bytes().map_err(|error| error.to_string())?;
            builder.append(now_ms, Some(&key), value.as_deref(), &[]);
        }
        // The transaction version matters only for markers, which this topic does not have.
        Ok((builder.build().map_err(|error| error.to_string())?, Origin::Coordinator { transaction_version: 0 }))
    }

    /// An unreadable record is logged and skipped, so that the rest of the partition stays usable.
    fn decode(batch: &Bytes) -> Result<Vec<ShareStateRecord>, BatchError> {
        let mut decoded = Vec::new();
        for record in Records::new(batch)? {
            let record = record?;
            let offset = record.offset;
            match ShareStateRecord::from_bytes(record.key.unwrap_or_default(), record.value) {
                Ok(read) => decoded.push(read),
                Err(error) => tracing::warn!(offset, %error, "skipped an unreadable record in __share_group_state"),
            }
        }
        Ok(decoded)
    }

    /// A decision that writes only ShareUpdate records leaves `Soft` unchanged, so a failed append needs no rebuild.
    fn leaves_soft_alone(records: &[ShareStateRecord]) -> bool {
        records.iter().all(ShareStateRecord::is_update)
    }

    fn count(&self, soft: &mut Soft, writes: &Counter) {
        self.count_memory(soft);
        writes.add(soft.take_writes());
    }

    /// The only order, or side effect after a commit, is to prune. The records before the offset are redundant, because
    /// later snapshots replace them.
    fn carry_out(host: &Arc<Host<ShareCoordinator>>, order: Answer) {
        let (Answer::Prune(offset), partition) = (order, host.partition().clone()) else { return };
        if offset <= partition.log_start() {
            return;
        }
        tasks::spawn_blocking(move || {
            // The snapshots must be on disk before the records that they replace are deleted.
            let synced = partition.log().sync().map_err(|error| error.code());
            match synced.and_then(|_| partition.delete_records(offset)) {
                // After a change of the leader, the new coordinator prunes.
                Ok(_) | Err(ErrorCode::NotLeaderOrFollower) => {}
                Err(code) => tracing::warn!(%partition, %code, "cannot prune; the topic needs cleanup.policy=delete"),
            }
        });
    }
}

impl ShareCoordinators {
    /// Visits the stored state of each share partition whose coordinator is on this node and loaded.
    pub(crate) fn for_each_state(&self, mut visit: impl FnMut(&ShareKey, &ShareState)) {
        for host in self.all() {
            host.look(|ledger, _| ledger.states().for_each(|(key, state)| visit(key, state)));
        }
    }

    /// Removes the state of deleted topics.
    pub fn topics_deleted(&self, topics: &[DeletedTopic]) {
        for host in self.all() {
            // `tell` does not wait for a result. A coordinator that is loading runs the command afterwards.
            host.tell(Command::TopicsDeleted(topics.iter().map(|topic| topic.topic_id).collect()));
        }
    }
}
