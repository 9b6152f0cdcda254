//! Records the clients' requests and responses, and checks that they are consistent.
//!
//! | name | what must hold |
//! |---|---|
//! | P1 | a record that was acknowledged is there |
//! | P3 | neither the high watermark nor the last stable offset goes back within a leader epoch |
//! | P4 | no consumer reads beyond the high watermark, or with `read_committed` beyond the last stable offset |
//! | P10 | compaction keeps the last record of every key, also a tombstone that a consumer may not have read yet |
//! | X1 | a record of an idempotent producer is there once |
//! | X2 | the records of a producer are in the order in which it sent them, and without a fault none is rejected as out of order |
//! | X3 | of a transaction everything is visible or nothing, in all partitions and in the offsets of groups |
//! | X4 | no `read_committed` consumer sees a record of an uncommitted transaction |
//! | X5 | a fenced producer writes nothing |
//! | X6 | no transaction stays open past its timeout |
//! | X7 | the last stable offset never passes the high watermark, and reaches it when all is quiet |
//! | X8 | a coordinator knows what its log says, and nothing else |
//! | X9 | a producer id with its epoch is given to one producer only |
//! | X10 | a record is never appended after the end of its transaction |
//! | G1 | a partition has one owner in a group |
//! | G2 | an offset that was committed is returned until another one replaces it |
//! | G3 | a former member of a group commits nothing |
//! | G4 | a rebalance comes to an end |
//! | G5 | one member at a time holds an instance id |
//! | G6 | in a share group no record is lost, locked by two members, delivered after its acceptance, or counted past the limit |

mod groups;
mod logs;
mod shares;
mod transactions;

pub(super) use groups::Member;
pub(super) use shares::Delivery;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinators::coordinator::partition_of;
use parking_lot::Mutex;
use runtime::Clock;
use types::{CONSUMER_OFFSETS, ErrorCode, LeaderEpoch, NodeId, Offset};

use super::clients::Target;
use super::shape::INTERNAL_PARTITIONS;

/// A partition: its topic's name and its number.
pub(super) type NamedPartition = (String, i32);

/// The history that all clients write.
pub(super) type SharedHistory = Arc<Mutex<History>>;

/// The outcome of a record, as far as its producer knows.
#[derive(Clone, Debug)]
pub(super) struct Written {
    place: NamedPartition,
    /// The number of its transaction.
    transaction: Option<u64>,
    acknowledged: bool,
    /// When it was first sent, its producer had been fenced already.
    is_late: bool,
}

/// All observations of the clients.
pub(super) struct History {
    clock: Clock,
    trace: Vec<String>,
    /// A logical clock, which orders events that have the same virtual time.
    moment: u64,
    /// A fault has been injected.
    has_faults: bool,
    /// A fetch can be empty while its records are downloaded.
    pub(super) has_store: bool,
    /// Notes are printed as they are made.
    echoes: bool,
    /// The newest leader of each partition that has taken up its role, and its epoch.
    leaders: BTreeMap<NamedPartition, (NodeId, LeaderEpoch)>,
    /// How often each situation has occurred.
    seen: BTreeMap<&'static str, u64>,
    /// By value: each is written once.
    records: BTreeMap<String, Written>,
    transactions: transactions::Transactions,
    logs: logs::Logs,
    groups: groups::Groups,
    shared: shares::SharedRecords,
    /// Records before these offsets may have been deleted.
    deleted: BTreeMap<NamedPartition, Offset>,
}

/// Reports a violated check by unwinding to the code that runs the script.
pub(super) fn violated(what: String) -> ! {
    eprintln!("{what}");
    std::panic::resume_unwind(Box::new(what))
}

impl History {
    pub(super) fn new(clock: Clock, echoes: bool) -> History {
        History {
            clock,
            trace: Vec::new(),
            moment: 0,
            has_faults: false,
            has_store: false,
            echoes,
            leaders: BTreeMap::new(),
            seen: BTreeMap::new(),
            records: BTreeMap::new(),
            transactions: transactions::Transactions::default(),
            logs: logs::Logs::default(),
            groups: groups::Groups::default(),
            shared: BTreeMap::new(),
            deleted: BTreeMap::new(),
        }
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    /// The monotonic time.
    pub(super) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    pub(super) fn note(&mut self, who: &str, what: impl AsRef<str>) {
        let ms = self.clock.monotonic().as_micros() as f64 / 1000.0;
        let line = format!("{ms:>12.3} {who}: {}", what.as_ref());
        if self.echoes {
            eprintln!("{line}");
        }
        self.trace.push(line);
    }

    pub(super) fn trace(&self) -> &[String] {
        &self.trace
    }

    /// Returns the next logical time.
    pub(super) fn tick(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    /// A fault is injected.
    pub(super) fn fault(&mut self) {
        self.has_faults = true;
    }

    pub(super) fn has_faults(&self) -> bool {
        self.has_faults
    }

    /// A broker has taken up the leadership of a partition.
    pub(super) fn leads(&mut self, place: NamedPartition, broker: NodeId, epoch: LeaderEpoch) {
        self.note("world", format!("broker {broker} leads {}-{} in epoch {epoch}", place.0, place.1));
        let newest = self.leaders.entry(place).or_insert((broker, epoch));
        if newest.1 < epoch {
            *newest = (broker, epoch);
        }
    }

    /// The newest coordinator of a group, and its epoch.
    pub(super) fn coordinator_of(&self, target: &Target) -> Option<(NodeId, LeaderEpoch)> {
        let Target::Group(group) = target else { return None };
        self.leaders.get(&(CONSUMER_OFFSETS.to_owned(), partition_of(group, INTERNAL_PARTITIONS))).copied()
    }

    /// A broker rejected a producer's oldest batch in flight.
    pub(super) fn rejected(&self, who: &str, code: ErrorCode) {
        if code == ErrorCode::OutOfOrderSequenceNumber && !self.has_faults {
            violated(format!("X2: {who} got {code} without any fault"));
        }
    }

    /// Counts a situation that must occur in some runs, or the runs would not test it.
    pub(super) fn sometimes(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    pub(super) fn seen(&self) -> &BTreeMap<&'static str, u64> {
        &self.seen
    }

    /// These records will be sent, perhaps more than once.
    pub(super) fn attempted(&mut self, values: &[String], place: &NamedPartition, transaction: Option<u64>) {
        let is_late = transaction.is_some_and(|number| self.is_fenced(number));
        for value in values {
            let written = Written { place: place.clone(), transaction, acknowledged: false, is_late };
            self.records.insert(value.clone(), written);
            if let Some(number) = transaction {
                self.transaction_has(number, value);
            }
        }
    }

    /// Records that the broker has acknowledged these values, starting at this offset.
    pub(super) fn acknowledged(&mut self, who: &str, values: &[String], offset: Option<Offset>) {
        self.note(who, format!("{values:?} at {offset:?}"));
        for value in values {
            let Some(written) = self.records.get_mut(value) else { continue };
            written.acknowledged = true;
            if written.is_late {
                violated(format!("X5: {value} was taken from a producer that had been fenced"));
            }
        }
    }

    /// Records before this offset may be gone from now on.
    pub(super) fn deletes(&mut self, place: &NamedPartition, before: Offset) {
        let deleted = self.deleted.entry(place.clone()).or_default();
        *deleted = (*deleted).max(before);
    }
}
