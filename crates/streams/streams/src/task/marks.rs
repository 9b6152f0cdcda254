//! Each commit records which topics it relies on, so that any instance can tell that one was recreated or truncated.
//!
//! A mark is a named number in the commit metadata, which Java and earlier versions ignore. The name is `#` and three
//! hexadecimal numbers: the topic's hash, the hash of its id, and the start offset. The number is the end offset.
//! A [`Position`] and an [`Origin`] are named numbers too, whose names start with `+` and `!`.
//! The number `@` repeats the offset that the positions belong to. `~` starts the name of a [`Stamp`], and `&` is the
//! least `min.compaction.lag.ms` of the task's changelogs.

use vltava_client::murmur2;

use super::metadata::CommitMetadata;
use crate::binary::Reader;
use crate::store::StoreId;

pub(crate) const COMPACTION_LAG: &str = "&";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TopicMark {
    /// Covers the cluster id too, because offsets can be mirrored to a cluster whose topics have other ids.
    pub topic: u32,
    id: u32,
    /// A changelog must have its records from this offset on.
    pub start: i64,
    /// A changelog ends at this offset or later.
    pub end: i64,
}

/// How a task uses a marked topic.
#[derive(Clone, Copy)]
pub(crate) enum TopicUse {
    Input(usize),
    Changelog(StoreId),
    RepartitionOutput,
    /// A source topic whose records reach the task's stores, perhaps through repartition topics.
    SourceOfState,
}

/// Where an exactly-once commit ends in a changelog: after `records` committed records from `offset` on. The end offset
/// itself is known only after the acknowledgements, and the commit does not wait for them before it sends its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub offset: i64,
    pub records: i64,
}

impl Position {
    pub const INPUT_OFFSET: &str = "@";

    /// The start of the name of a store's position: `+` and the hash of the store's name. The offset follows in
    /// hexadecimal.
    fn prefix(store: &str) -> String {
        format!("+{:08x}", murmur2(store.as_bytes()))
    }

    pub fn read(metadata: &str, store: &str) -> Option<Position> {
        let prefix = Position::prefix(store);
        CommitMetadata::entries(metadata).find_map(|(name, records)| {
            Some(Position { offset: i64::from_str_radix(name.strip_prefix(&prefix)?, 16).ok()?, records })
        })
    }

    /// Whether the positions in the metadata were saved with this input offset, which is assumed if it names none.
    /// Kafka Streams copies the named numbers that it finds into its own commits, where the positions are outdated.
    pub fn belongs_to(metadata: &str, input_offset: i64) -> bool {
        CommitMetadata::entries(metadata).all(|(name, saved)| name != Position::INPUT_OFFSET || saved == input_offset)
    }

    pub(super) fn entry(self, store: &str) -> (String, i64) {
        (format!("{}{:x}", Position::prefix(store), self.offset), self.records)
    }

    /// Returns the metadata with this position for the store.
    pub fn replace_in(self, metadata: &str, store: &str) -> String {
        CommitMetadata::replace(metadata, &Position::prefix(store), &self.entry(store))
    }
}

/// Names an exactly-once commit of a task, so that a rollback can tell which commit wrote a repartition record. Of the
/// records that the task sends to one partition together, the first has it as a header. It applies to the later records
/// of that producer too, so most records carry nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The hash of the task's first input topic, and its partition. A sub-topology's number can change.
    pub task: i64,
    /// It rises with each commit. It starts at the wall-clock time, so it also rises across a reset of the offsets.
    pub commit: i64,
}

impl Stamp {
    pub const HEADER: &str = "vltava.commit";
    /// The size of the header in a record.
    pub const BYTES: usize = 2 + Stamp::HEADER.len() + 16;

    /// A task's stamp before its first commit.
    pub(super) fn first(topic: &str, partition: i32) -> Stamp {
        // The upper half has 31 bits of the hash, so that the number is positive, and the lower half has the partition.
        Stamp { task: (i64::from(murmur2(topic.as_bytes()) >> 1) << 32) + i64::from(partition), commit: 0 }
    }

    pub fn to_bytes(self) -> Vec<u8> {
        [self.task.to_be_bytes(), self.commit.to_be_bytes()].concat()
    }

    pub fn parse(header: &[u8]) -> Option<Stamp> {
        let mut reader = Reader(header);
        Some(Stamp { task: reader.i64()?, commit: reader.i64()? })
    }

    pub fn read(metadata: &str) -> Option<Stamp> {
        CommitMetadata::entries(metadata).find_map(|(name, commit)| {
            Some(Stamp { task: i64::from_str_radix(name.strip_prefix('~')?, 16).ok()?, commit })
        })
    }

    pub(super) fn entry(self) -> (String, i64) {
        (format!("~{:x}", self.task), self.commit)
    }

    pub fn replace_in(self, metadata: &str) -> String {
        CommitMetadata::replace(metadata, "~", &self.entry())
    }
}

/// The cluster in which a commit was made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub cluster_id: String,
    /// `vltava.loss.id`, which changes with each restore and failover. It is empty before the first one.
    pub loss_id: String,
    /// It rises whenever the application moves to another cluster.
    pub moves: i64,
}

impl Origin {
    pub fn read(metadata: &str) -> Option<Origin> {
        CommitMetadata::entries(metadata).find_map(|(name, moves)| {
            let (loss_id, cluster_id) = name.strip_prefix('!')?.split_once(' ')?;
            Some(Origin { cluster_id: cluster_id.to_owned(), loss_id: loss_id.to_owned(), moves })
        })
    }

    pub fn entry(&self) -> (String, i64) {
        (format!("!{} {}", self.loss_id, self.cluster_id), self.moves)
    }

    /// What a local store saves. After a failback the cluster is the same again, but its changelogs are not.
    pub fn tag(&self) -> Vec<u8> {
        format!("{} {}", self.moves, self.cluster_id).into_bytes()
    }
}

impl TopicMark {
    pub fn new(cluster_id: &str, topic: &str, id: [u8; 16]) -> TopicMark {
        TopicMark { topic: murmur2(format!("{cluster_id}/{topic}").as_bytes()), id: murmur2(&id), start: 0, end: 0 }
    }

    pub fn has_id(&self, id: [u8; 16]) -> bool {
        self.id == murmur2(&id)
    }

    /// Returns the marks in the metadata of a committed offset. It skips the other named numbers, and malformed marks.
    pub fn read(metadata: &str) -> impl Iterator<Item = TopicMark> + use<> {
        CommitMetadata::entries(metadata).filter_map(|(name, end)| {
            let digits = name.strip_prefix('#')?;
            // The two hashes have 8 digits each, and the start offset takes the rest.
            let hash = |at: usize| u32::from_str_radix(digits.get(at..at + 8)?, 16).ok();
            Some(TopicMark {
                topic: hash(0)?,
                id: hash(8)?,
                start: i64::from_str_radix(digits.get(16..)?, 16).ok()?,
                end,
            })
        })
    }

    pub(super) fn entry(&self) -> (String, i64) {
        (format!("#{:08x}{:08x}{:x}", self.topic, self.id, self.start), self.end)
    }
}
