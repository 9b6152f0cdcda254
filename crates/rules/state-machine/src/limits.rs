//! The limits at which a node rejects, closes or drops work, and the record of what they have rejected.
//!
//! ```text
//!  the part that rejects ── note(&LIMIT) ─▶ Rejections ── take() ─▶ the node's survey ─▶ a condition with the key
//! ```
//!
//! The survey is a periodic task. It raises a *condition*, a named report for the operator, with the limit's key.
//!
//! Noting reads no clock and writes no log line, so a replicated state machine (`Ledger`) can do it in `decide`. It
//! never affects a decision.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use types::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

use self::Bound::{Fixed, InternalTopic, Node, OpenFiles, Topic};

/// The maximum number of groups or topics that are named for one limit. Further ones are named only when the rejections
/// of these have ended.
pub const MAX_SUBJECTS: usize = 20;

/// The keys of an internal topic that limit what a coordinator writes at once.
pub const BATCH_KEYS: &[&str] = &["max.message.bytes", "segment.bytes"];

/// One limit.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    /// What it rejects, as in the manual's table.
    pub rejects: &'static str,
    /// What sets its value.
    pub bound: Bound,
}

/// What sets the value of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bound {
    /// The smallest positive value of these keys of the node. A rejection's subject is a group, if it has one.
    Node(&'static [&'static str]),
    /// This key of the topic that is the rejection's subject.
    Topic(&'static str),
    /// The [`BATCH_KEYS`] of this internal topic. A rejection's subject is a group, if it has one.
    InternalTopic(&'static str),
    /// `ulimit -n`.
    OpenFiles,
    /// A constant. This is its name in the condition.
    Fixed(&'static str),
}

macro_rules! limits {
    ($($id:ident = $rejects:literal, $bound:expr;)*) => {
        $(#[doc = concat!("Rejects ", $rejects, ".")] pub static $id: Limit = Limit { rejects: $rejects, bound: $bound };)*
        /// All limits.
        pub static ALL: &[&Limit] = &[$(&$id),*];
    };
}

limits! {
    CONNECTION_MEMORY = "connections that use the most memory", Node(&["vltava.connection.memory.bytes"]);
    REQUEST_MEMORY = "connections with an incomplete request", Node(&["vltava.request.memory.bytes", "queued.max.request.bytes"]);
    LOGIN_MEMORY = "unauthenticated connections with an incomplete request", Node(&["vltava.unauthenticated.memory.bytes"]);
    RESPONSE_MEMORY = "connections with unread responses", Node(&["vltava.answer.memory.bytes"]);
    DESCRIPTORS = "connections without a free file descriptor", OpenFiles;

    REQUEST_SIZE = "large requests", Node(&["socket.request.max.bytes"]);
    LOGIN_SIZE = "large requests before authentication", Node(&["sasl.server.max.receive.size"]);
    WORK_MEMORY = "requests that need much memory", Node(&["vltava.work.memory.bytes"]);
    RESPONSE_SIZE = "large responses", Node(&["vltava.memory.bytes"]);
    REQUEST_ENTRIES = "requests with many list entries", Fixed("request-entries");
    FETCH_PARTITIONS = "fetches of many partitions", Fixed("fetch-partitions");
    TELEMETRY_SIZE = "large pushes of client metrics", Node(&["telemetry.max.bytes"]);
    TELEMETRY_MEMORY = "further client metrics", Node(&["vltava.telemetry.memory.bytes"]);

    BATCH_SIZE = "large batches", Topic("max.message.bytes");
    SEGMENT_SIZE = "batches that no segment can hold", Topic("segment.bytes");
    RECORD_SIZE = "large records in compressed batches", Topic("max.decompressed.message.bytes");
    COMPRESSION_RATIO = "batches with a high compression ratio", Fixed("compression-ratio");

    PARTITIONS = "new partitions", Node(&["vltava.max.partitions"]);
    METADATA_MEMORY = "new configurations, quotas, ACLs, users and tokens", Node(&["vltava.metadata.memory.bytes"]);

    GROUP_RECORDS = "large records of a group", InternalTopic(CONSUMER_OFFSETS);
    GROUPS_OF_PARTITION = "new groups of one coordinator", Node(&["vltava.max.groups"]);
    GROUPS_OF_NODE = "new groups of the broker", Node(&["vltava.max.groups.per.node"]);
    CLASSIC_MEMBERS = "new members of a classic group", Node(&["group.max.size", "vltava.max.group.members"]);
    CONSUMER_MEMBERS = "new members of a consumer group", Node(&["group.consumer.max.size", "vltava.max.group.members"]);
    STREAMS_MEMBERS = "new members of a streams group", Node(&["group.streams.max.size", "vltava.max.group.members"]);
    SHARE_MEMBERS = "new members of a share group", Node(&["group.share.max.size", "vltava.max.group.members"]);
    PENDING_MEMBERS = "further pending member ids", Fixed("pending-members");
    MEMBER_MEMORY = "further members, subscriptions and assignments", Node(&["vltava.group.memory.bytes"]);
    OFFSET_MEMORY = "new groups, offsets and share state", Node(&["vltava.offset.memory.bytes"]);
    OFFSET_METADATA = "long metadata of an offset", Node(&["offset.metadata.max.bytes"]);
    PENDING_DELETIONS = "further DeleteGroups requests", Fixed("pending-deletions");
    DELETED_TOPICS = "further deleted topics whose offsets wait for their removal", Fixed("deleted-topics");
    COORDINATOR_BACKLOG = "further work for a coordinator that is behind", Fixed("coordinator-backlog");

    SHARE_RECORDS = "large state of a share partition", InternalTopic(SHARE_GROUP_STATE);
    SHARE_MEMORY = "new share sessions and share partitions", Node(&["vltava.share.memory.bytes"]);

    TRANSACTION_RECORDS = "large records of a transaction", InternalTopic(TRANSACTION_STATE);
    TRANSACTIONAL_IDS = "new transactional ids of one coordinator", Node(&["vltava.max.transactional.ids"]);
    TRANSACTION_MEMORY = "new transactional ids and their partitions", Node(&["vltava.transaction.memory.bytes"]);
}

/// The rejections at one limit for one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The limit.
    pub limit: &'static Limit,
    /// A group or a topic, as [`Bound`] describes; empty for none.
    pub subject: String,
    /// How many there were.
    pub count: u64,
    /// The value at which the limit would have allowed all of them; zero if that is not known.
    pub needed: usize,
}

/// What has been rejected since the last [`Rejections::take`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<&'static Limit, Vec<Rejection>>>>);

impl Rejections {
    /// Notes a rejection that concerns no single group or topic.
    pub fn note(&self, limit: &'static Limit) {
        let no_subject = "";
        let needed_unknown = 0;
        self.note_for(limit, no_subject, needed_unknown);
    }

    /// Notes a rejection. `subject` is the group or topic that it concerns, or empty. `needed` is the value at which
    /// the limit would have allowed the work, or zero if that is unknown.
    /// Once a limit has `MAX_SUBJECTS` subjects, rejections for further ones are dropped until the next `take`.
    #[cold]
    pub fn note_for(&self, limit: &'static Limit, subject: &str, needed: usize) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let of_limit = all.entry(limit).or_default();

        if let Some(earlier) = of_limit.iter_mut().find(|rejection| rejection.subject == subject) {
            earlier.count += 1;
            earlier.needed = earlier.needed.max(needed);
        } else if of_limit.len() < MAX_SUBJECTS {
            of_limit.push(Rejection { limit, subject: subject.to_owned(), count: 1, needed });
        }
    }

    /// Removes and returns what has been noted.
    pub fn take(&self) -> Vec<Rejection> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *all).into_values().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_at_one_limit_is_bounded_and_hides_no_other_limit() {
        let rejections = Rejections::default();
        for number in 0..1_000 {
            rejections.note_for(&BATCH_SIZE, &format!("topic-{}", number % 100), number);
        }
        rejections.note(&REQUEST_SIZE);

        let taken = rejections.take();
        assert_eq!(taken.len(), MAX_SUBJECTS + 1);
        assert_eq!(taken[0], Rejection { limit: &BATCH_SIZE, subject: "topic-0".to_owned(), count: 10, needed: 900 });
        assert_eq!(taken[MAX_SUBJECTS].limit, &REQUEST_SIZE);
        assert_eq!(rejections.take(), []);
    }
}
