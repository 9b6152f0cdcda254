//! `Hosted`: the interface between a host and the ledger that it runs.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchError, Compression};
use bytes::Bytes;
use observe::Summary;
use state_machine::limits::{Limit, Rejections};
use state_machine::{Ledger, Now, Ticket};
use storage::{Origin, VerificationGuard};
use types::{ErrorCode, Offset};

use super::host::Host;
use super::uncommitted::Part;

/// A ledger: the replicated state machine of one partition of an internal topic. Its soft state is the part that
/// exists only in memory.
pub trait Hosted:
    Ledger<Record: Debug + Send, Command: Clone + Debug + Send, Answer: Debug + Send, Soft: Debug + Send>
    + Debug
    + Default
    + Send
    + Sized
    + 'static
{
    /// Its settings.
    type Options: Clone + Debug + Send + Sync;
    /// Its view of the node, which is also used to carry out its orders.
    type World: Clone + Debug + Send + Sync;
    /// The counts of its decisions.
    type Counts: Debug + Default + Send + Sync;

    /// The name of its content, for log lines.
    const HOLDS: &'static str;
    /// The limit on the size of its batches.
    const BATCH_LIMIT: &'static Limit;
    /// The number of records at the log's end that a load tries first; see [`Hosted::is_complete_from`].
    const REPLAY_TAIL: Offset = Offset::MAX;

    /// Called before the records of a batch are applied.
    fn start_batch(&mut self, _base_offset: Offset) {}

    /// Whether a replay from this offset, after the log start offset, has rebuilt the whole state.
    fn is_complete_from(&self, _offset: Offset) -> bool {
        false
    }

    /// Whether it accepts this command while its ISR is below `min.insync.replicas`. A write fails then.
    fn takes_below_min_isr(command: &Self::Command) -> bool;

    /// The part of the state that a record changes; `None` for any.
    fn writes(_record: &Self::Record) -> Option<Part> {
        None
    }

    /// The parts of the state that the response to a command depends on, its own writes included; `None` for all.
    fn reads(_command: &Self::Command) -> Option<Vec<Part>> {
        None
    }

    /// The response of an unloaded coordinator.
    fn gone() -> Self::Answer;

    /// The soft state of a ledger that starts now.
    fn resume(&self, options: Self::Options, world: &Self::World, rejections: &Rejections, now: Now) -> Self::Soft;

    /// Fails all waiting requests, because the partition moves away or its log failed.
    fn abandon(soft: &mut Self::Soft, code: ErrorCode) -> Vec<(Ticket, Self::Answer)>;

    /// After a failed append, returns a command that repeats the work of the last decision which no caller would
    /// request again.
    fn unfinished(soft: &mut Self::Soft) -> Option<Self::Command>;

    /// Changes the settings.
    fn set_options(soft: &mut Self::Soft, options: Self::Options);

    /// Applies the topic's own settings, and returns the compression of the next batch.
    fn follow_topic(soft: &mut Self::Soft, max_batch_bytes: usize, compression: Option<Compression>) -> Compression;

    /// One batch with these records, to be appended by the leader.
    fn encode(
        records: &[Self::Record],
        terms: &Terms,
        compression: Compression,
        now_ms: i64,
    ) -> Result<(Bytes, Origin), String>;

    /// The records of one batch of the log, in their order.
    fn decode(batch: &Bytes) -> Result<Vec<Self::Record>, BatchError>;

    /// Whether the decision with these records left the soft state unchanged. Then a failed append needs no rebuild.
    fn leaves_soft_alone(records: &[Self::Record]) -> bool;

    /// Counts the decisions since the last call, and the ledger's memory.
    fn count(&self, soft: &mut Self::Soft, counts: &Self::Counts);

    /// Logs the events of the decisions since the last call.
    fn log_events(_soft: &mut Self::Soft, _counts: &Self::Counts, _now: Duration) {}

    /// Carries out an order: a side effect that the ledger requests once its records are committed. See
    /// `state_machine::DRIVER`.
    fn carry_out(host: &Arc<Host<Self>>, order: Self::Answer);
}

/// The metrics of all coordinators of one kind.
#[derive(Debug, Default)]
pub struct Counted<C> {
    /// Microseconds that it took to read a log.
    pub loads: Summary,
    pub decisions: C,
    pub rejections: Rejections,
}

/// The parameters of a command that apply to the log's append, not to the ledger.
#[derive(Clone, Copy, Debug, Default)]
pub struct Terms {
    /// For the first batch of a transaction: proof that it is open.
    pub guard: Option<VerificationGuard>,
    /// The version of transactions that a marker belongs to.
    pub transaction_version: i16,
}
