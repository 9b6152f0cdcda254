//! Finds the records that an earlier redrive has sent, where its progress does not show them.
//!
//! Each sent record has a *mark*, a header with the group and the offset of its original. A transaction would not do
//! instead, because share groups read uncommitted records by default, and so would get an aborted round too.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use types::{Offset, TimestampMs, TopicPartition};
use vltava_client::AclOperation::Read;
use vltava_client::{Admin, ClientConfig, ConsumerRecord, Header, IsolationLevel};

use crate::reader::Reader;
use crate::{Error, log_end};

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
    admin: Admin,
    client: ClientConfig,
    reader: Reader,
    /// The offset from which a partition has been read to its end, and the identities in that range.
    found: BTreeMap<TopicPartition, (Offset, BTreeSet<u64>)>,
    /// The first offset that a partition has got since a time.
    starts: BTreeMap<(TopicPartition, TimestampMs), Offset>,
}

impl Marks {
    pub(crate) fn new(admin: &Admin, client: ClientConfig) -> Marks {
        // An open transaction of another producer must not hide the records behind it.
        let reader = Reader::new(admin, IsolationLevel::ReadUncommitted);
        Marks { admin: admin.clone(), client, reader, found: BTreeMap::new(), starts: BTreeMap::new() }
    }

    /// Whether a redrive has sent this marked record at `since_ms` or later. It cannot be before the offset `first`.
    pub(crate) async fn contain(
        &mut self,
        target: &TopicPartition,
        record: &ConsumerRecord,
        first: Offset,
        since_ms: TimestampMs,
    ) -> Result<bool, Error> {
        // A search by time also ends at the high watermark, so this comes first.
        if !self.found.contains_key(target) {
            let end = log_end::committed(&self.admin, &self.client, &self.reader, target).await?;
            self.found.insert(target.clone(), (end, BTreeSet::new()));
        }

        let failed = |error| Error::of_topic(target, error, Read, &target.topic);
        let key = (target.clone(), since_ms);
        if !self.starts.contains_key(&key) {
            let start = self.reader.offset_at(target, (since_ms - MAX_CLOCK_SKEW_MS).max(0)).await.map_err(failed)?;
            self.starts.insert(key.clone(), start);
        }
        let start = self.starts[&key].max(first);

        let (read_from, identities) = self.found.get_mut(target).expect("it was inserted above");
        let mut next = start;
        while let Some(stored) = self.reader.first(target, next..*read_from).await? {
            identities.extend(identity(&stored));
            next = stored.offset + 1;
        }
        *read_from = start.min(*read_from);
        Ok(identity(record).is_some_and(|wanted| identities.contains(&wanted)))
    }
}
