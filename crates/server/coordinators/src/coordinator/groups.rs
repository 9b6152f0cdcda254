//! Adapts the group coordinator to its `Host`, the coordinator runtime, and encodes its records for the offsets topic.
//!
//! As in any partition, a transaction's offsets are in transactional batches, and a control batch ends it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use batch::{BatchBuilder, BatchError, BatchView, Compression, EndTransactionMarker, NO_SEQUENCE, Record, Records};
use bytes::Bytes;
use groups::{
    Answer, Command, GroupCoordinator, GroupOptions, GroupRecord, Producer, ShareAnswer, ShareCommand, Soft, Tally,
    Topics,
};
use observe::Counter;
use state_machine::limits::{self, Limit, Rejections};
use state_machine::{Now, Ticket};
use storage::Origin;
use types::ErrorCode;

use super::group_log::GroupLog;
use super::host::Host;
use super::hosted::{Hosted, Terms};
use super::topics::ClusterTopics;
use super::uncommitted::Part;

/// The parts of a group's state. The end of a transaction can change the offsets of any group.
const MEMBERS: &str = "members";
const OFFSETS: &str = "offsets";
const TRANSACTIONS: &str = "transactions";

impl Hosted for GroupCoordinator {
    type Options = GroupOptions;
    type World = Arc<ClusterTopics>;
    type Counts = GroupCounts;

    const HOLDS: &'static str = "groups";
    const BATCH_LIMIT: &'static Limit = &limits::GROUP_RECORDS;

    /// Every command is accepted while the ISR is below `min.insync.replicas`. One that writes fails at its append.
    fn takes_below_min_isr(_: &Command) -> bool {
        true
    }

    /// A response waits only for the uncommitted records of the parts that it reads. A transaction's end belongs to no
    /// single group, so its part has no name.
    fn writes(record: &GroupRecord) -> Option<Part> {
        match record {
            GroupRecord::OffsetCommit { key, .. } | GroupRecord::TransactionalOffsetCommit { key, .. } => {
                Some(Part::of(OFFSETS, &key.group))
            }
            GroupRecord::EndTransaction { .. } => Some(Part::of(TRANSACTIONS, "")),
            _ => record.group_id().map(|group| Part::of(MEMBERS, group)),
        }
    }

    /// Only heartbeats and offset fetches name their parts. With `None`, the other commands wait for the whole log.
    fn reads(command: &Command) -> Option<Vec<Part>> {
        let group = match command {
            Command::Heartbeat(heartbeat) => &heartbeat.group_id,
            Command::ConsumerHeartbeat(heartbeat) => &heartbeat.group_id,
            Command::StreamsHeartbeat(heartbeat) => &heartbeat.group_id,
            Command::Share(group_id, ShareCommand::Heartbeat(_)) => group_id,
            Command::FetchOffsets(fetch) => {
                let parts = fetch
                    .groups
                    .iter()
                    .flat_map(|group| [MEMBERS, OFFSETS].map(|kind| Part::of(kind, &group.group_id)));
                return Some(parts.chain([Part::of(TRANSACTIONS, "")]).collect());
            }
            _ => return None,
        };
        Some(vec![Part::of(MEMBERS, group)])
    }

    /// The response of a coordinator that has been unloaded.
    fn gone() -> Answer {
        Answer::Done(ErrorCode::NotCoordinator)
    }

    /// Builds the soft state, which a coordinator keeps only in memory, such as timers and waiting requests.
    fn resume(&self, options: GroupOptions, world: &Arc<ClusterTopics>, rejections: &Rejections, now: Now) -> Soft {
        let soft = GroupCoordinator::resume(self, options, now).with_topics(Topics::new(world.clone()));
        soft.with_usage(world.usage().clone()).with_rejections(rejections.clone())
    }

    /// Fails all waiting requests with `code`, because the partition has moved or its log has failed.
    fn abandon(soft: &mut Soft, code: ErrorCode) -> Vec<(Ticket, Answer)> {
        soft.abandon(code)
    }

    /// Returns the command to repeat after a failed append. A topic deletion is reported only once, and a new topic of
    /// the same name must not inherit the offsets.
    fn unfinished(soft: &mut Soft) -> Option<Command> {
        Some(soft.take_deleted_topics()).filter(|topics| !topics.is_empty()).map(Command::TopicsDeleted)
    }

    fn set_options(soft: &mut Soft, options: GroupOptions) {
        soft.set_options(options);
    }

    /// Applies the settings of the offsets topic, and returns the compression of the next batch.
    fn follow_topic(soft: &mut Soft, max_batch_bytes: usize, compression: Option<Compression>) -> Compression {
        soft.follow_topic(max_batch_bytes, compression)
    }

    fn encode(
        records: &[GroupRecord],
        terms: &Terms,
        compression: Compression,
        now_ms: i64,
    ) -> Result<(Bytes, Origin), String> {
        let origin = Origin::Coordinator { transaction_version: terms.transaction_version };
        Ok((encode(records, compression, now_ms)?, origin))
    }

    fn decode(batch: &Bytes) -> Result<Vec<GroupRecord>, BatchError> {
        decode(batch)
    }

    /// Whether a failed append of these records needs no rebuild of the soft state. A commit changes that state only by
    /// showing that its member is alive, which stays true. A record without a value is a deletion, not a commit.
    fn leaves_soft_alone(records: &[GroupRecord]) -> bool {
        records.iter().all(|record| {
            matches!(
                record,
                GroupRecord::OffsetCommit { value: Some(_), .. }
                    | GroupRecord::TransactionalOffsetCommit { .. }
                    | GroupRecord::EndTransaction { .. }
            )
        })
    }

    fn count(&self, soft: &mut Soft, counts: &GroupCounts) {
        // The memory limits apply to all coordinators of the node together, so each publishes its use.
        self.share_usage(soft);
        let tally = soft.take_tally();
        if tally != Tally::default() {
            counts.add(&tally);
        }
    }

    fn log_events(soft: &mut Soft, counts: &GroupCounts, now: Duration) {
        for event in soft.take_events().iter() {
            counts.log.event(event, now);
        }
    }

    /// Carries out an order, which is a side effect that follows the commit of its records. Only share groups have any:
    /// the persister calls the share coordinators to initialize or delete state.
    fn carry_out(host: &Arc<Host<GroupCoordinator>>, order: Answer) {
        let persister = host.world().persister.get().and_then(Weak::upgrade);
        if let (Answer::Share(ShareAnswer::Order(order)), Some(persister)) = (order, persister) {
            persister.accept(host.clone(), order);
        }
    }
}

/// The counts of the group coordinators' decisions since the node started.
#[derive(Debug, Default)]
pub struct GroupCounts {
    committed: Counter,
    expired: Counter,
    deleted: Counter,
    classic_rebalances: Counter,
    consumer_rebalances: Counter,
    streams_rebalances: Counter,
    share_rebalances: Counter,
    pub log: GroupLog,
}

impl GroupCounts {
    fn add(&self, tally: &Tally) {
        self.committed.add(tally.offsets_committed);
        self.expired.add(tally.offsets_expired);
        self.deleted.add(tally.offsets_deleted);
        self.classic_rebalances.add(tally.classic_rebalances);
        self.consumer_rebalances.add(tally.consumer_rebalances);
        self.streams_rebalances.add(tally.streams_rebalances);
        self.share_rebalances.add(tally.share_rebalances);
    }

    /// Every count with Kafka's name for it.
    pub fn named(&self) -> [(&'static str, u64); 7] {
        [
            ("offset_commit", self.committed.value()),
            ("offset_expiration", self.expired.value()),
            ("offset_deletion", self.deleted.value()),
            ("group_completed_rebalance", self.classic_rebalances.value()),
            ("consumer_group_rebalance", self.consumer_rebalances.value()),
            ("streams_group_rebalance", self.streams_rebalances.value()),
            ("share_group_rebalance", self.share_rebalances.value()),
        ]
    }
}

/// Builds one batch: a transaction marker, the offsets of one transaction, or records outside any transaction.
fn encode(records: &[GroupRecord], compression: Compression, now_ms: i64) -> Result<Bytes, String> {
    if let [GroupRecord::EndTransaction { producer, coordinator_epoch, committed }] = records {
        let marker = EndTransactionMarker { committed: *committed, coordinator_epoch: *coordinator_epoch };
        let builder = BatchBuilder::end_transaction(producer.id, producer.epoch, now_ms, marker);
        return builder.build().map_err(|error| error.to_string());
    }

    // The log assigns the base offset at the append.
    let mut builder = BatchBuilder::new(0).compression(compression);
    let producer = producer_of(records.first());
    // The batch has the id of the client's producer, so that its transaction marker commits or aborts these offsets. It
    // has no sequence number, because the coordinator writes it, not the producer.
    if let Some(producer) = producer {
        builder = builder.producer(producer.id, producer.epoch, NO_SEQUENCE).transactional();
    }

    for record in records {
        if producer_of(Some(record)) != producer {
            return Err("one batch belongs to one transaction, or to none".to_owned());
        }
        // `to_bytes` returns `None` for the end of a transaction. A value of `None` is a tombstone.
        let encoded = record.to_bytes().map_err(|error| error.to_string())?;
        let (key, value) = encoded.ok_or("the end of a transaction is a batch of its own")?;
        builder.append(now_ms, Some(&key), value.as_deref(), &[]);
    }

    builder.build().map_err(|error| error.to_string())
}

/// The producer whose transaction a record belongs to, if any.
fn producer_of(record: Option<&GroupRecord>) -> Option<Producer> {
    match record {
        Some(GroupRecord::TransactionalOffsetCommit { producer, .. }) => Some(*producer),
        _ => None,
    }
}

/// Decodes the records of one batch. An unreadable record is logged and skipped, because one corrupt record must not
/// make all groups of the partition unusable.
fn decode(batch: &Bytes) -> Result<Vec<GroupRecord>, BatchError> {
    let header = *BatchView::parse_stored(batch)?.header();
    let producer = Producer { id: header.producer_id(), epoch: header.producer_epoch() };
    let transaction = header.is_transactional().then_some(producer);
    let mut decoded = Vec::with_capacity(header.count().max(0) as usize);
    for record in Records::new(batch)? {
        let record = record?;
        let offset = record.offset;
        let read = if header.is_control() {
            control(&record, producer)
        } else {
            let key = record.key.unwrap_or_default();
            let read = GroupRecord::from_bytes(key, record.value, transaction);
            read.map(Some).map_err(|error| error.to_string())
        };
        match read {
            Ok(record) => decoded.extend(record),
            Err(error) => tracing::warn!(offset, %error, "skipped an unreadable record in __consumer_offsets"),
        }
    }
    Ok(decoded)
}

/// The end of a transaction; `None` for a control record that is no transaction marker.
fn control(record: &Record, producer: Producer) -> Result<Option<GroupRecord>, String> {
    let marker = EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref());
    Ok(marker.map_err(|error| error.to_string())?.map(|marker| GroupRecord::EndTransaction {
        producer,
        coordinator_epoch: marker.coordinator_epoch,
        committed: marker.committed,
    }))
}
