//! Finds the records that an earlier redrive has sent, where its progress does not show them.
//!
//! Each sent record has a *mark*, a header with the group and the offset of its original. A transaction would not do
//! instead, because share groups read uncommitted records by default, and so would get an aborted round too.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use types::{Offset, TimestampMs, TopicPartition};
use vltava_client::AclOperation::Read;
use vltava_client::{Admin, ConsumerRecord, Header, IsolationLevel};

use crate::Error;
use crate::reader::Reader;

const MARK: &str = "vltava.redrive";
/// How far a broker's clock may be behind that of a redrive, in a topic with `LogAppendTime`. This is also the default
/// of `message.timestamp.after.max.ms`.
const MAX_CLOCK_SKEW_MS: TimestampMs = 3_600_000;

/// Marks a record whose offset is that of the original. This replaces the mark of a record that has failed again.
pub(crate) fn mark(record: &mut ConsumerRecord, group: &str) {
    record.headers.retain(|header| header.key != MARK);
    record.headers.push(Header { key: MARK.into(), value: Some(format!("{group}:{}", record.offset).into()) });
}

/// Identifies a marked record. The key and the value are a part of that, because a recreated topic reuses offsets.
fn identity(record: &ConsumerRecord) -> Option<u64> {
    let mark = record.headers.iter().rfind(|header| header.key == MARK)?;
    let mut hasher = DefaultHasher::new();
    (&mark.value, &record.key, &record.value).hash(&mut hasher);
    Some(hasher.finish())
}

/// The marked records that a run has found.
pub(crate) struct Marks {
    reader: Reader,
    /// The offset from which a partition has been read to its end, and the identities in that range.
    found: BTreeMap<TopicPartition, (Offset, BTreeSet<u64>)>,
    /// The first offset that a partition has got since a time.
    starts: BTreeMap<(TopicPartition, TimestampMs), Offset>,
}

impl Marks {
    pub(crate) fn new(admin: &Admin) -> Marks {
        // An open transaction of another producer must not hide the records behind it.
        let reader = Reader::new(admin, IsolationLevel::ReadUncommitted);
        Marks { reader, found: BTreeMap::new(), starts: BTreeMap::new() }
    }

    /// Whether a redrive has sent this marked record at `since_ms` or later. It cannot be before the offset `first`.
    pub(crate) async fn contain(
        &mut self,
        target: &TopicPartition,
        record: &ConsumerRecord,
        first: Offset,
        since_ms: TimestampMs,
    ) -> Result<bool, Error> {
        let failed = |error| Error::of_topic(target, error, Read, &target.topic);
        let key = (target.clone(), since_ms);
        if !self.starts.contains_key(&key) {
            let start = self.reader.offset_at(target, (since_ms - MAX_CLOCK_SKEW_MS).max(0)).await.map_err(failed)?;
            self.starts.insert(key.clone(), start);
        }
        let start = self.starts[&key].max(first);

        if !self.found.contains_key(target) {
            let end = self.reader.offsets(target).await.map_err(failed)?.end;
            self.found.insert(target.clone(), (end, BTreeSet::new()));
        }
        let (read_from, identities) = self.found.get_mut(target).expect("it was just inserted");
        let mut next = start;
        while let Some(stored) = self.reader.first(target, next..*read_from).await? {
            identities.extend(identity(&stored));
            next = stored.offset + 1;
        }
        *read_from = start.min(*read_from);
        Ok(identity(record).is_some_and(|wanted| identities.contains(&wanted)))
    }
}
