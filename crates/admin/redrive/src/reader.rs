//! Reads single records by offset. Rising offsets of one partition are served from the same fetch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::{ErrorCode, TopicPartition, Uuid};
use vltava_client::{AclOperation, Admin, AdminError, ConsumerRecord, FetchedRecords, IsolationLevel, OffsetSpec};

use crate::Error;

const FETCH_BYTES: usize = 256 * 1024;
const MAX_CACHED_PARTITIONS: usize = 64;
/// The pause after a response without records, which a quota or an open transaction causes.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Reader {
    admin: Admin,
    isolation: IsolationLevel,
    fetched: BTreeMap<TopicPartition, FetchedRecords>,
    /// The topic ids that were looked up since the last fetch.
    topic_ids: BTreeMap<String, Uuid>,
}

impl Reader {
    pub(crate) fn new(admin: &Admin, isolation: IsolationLevel) -> Reader {
        Reader { admin: admin.clone(), isolation, fetched: BTreeMap::new(), topic_ids: BTreeMap::new() }
    }

    /// The id of a topic, looked up after the last fetch, so that a topic that is recreated during a run is noticed.
    pub(crate) async fn topic_id(&mut self, topic: &str) -> Result<Uuid, AdminError> {
        if let Some(id) = self.topic_ids.get(topic) {
            return Ok(*id);
        }
        let described = self.admin.describe_topics([topic]).await.remove(topic).transpose()?;
        let id = described.ok_or(AdminError::Unanswered("describe_topics"))?.id;
        self.topic_ids.insert(topic.to_owned(), id);
        Ok(id)
    }

    /// The offsets that a partition has.
    pub(crate) async fn offsets(&self, partition: &TopicPartition) -> Result<Range<i64>, AdminError> {
        Ok(self.list(partition, OffsetSpec::Earliest).await?..self.list(partition, OffsetSpec::Latest).await?)
    }

    /// The first offset with this timestamp or a later one. `i64::MAX` if there is none.
    pub(crate) async fn offset_at(&self, partition: &TopicPartition, time_ms: i64) -> Result<i64, AdminError> {
        let wanted = [(partition.clone(), OffsetSpec::Timestamp(time_ms))];
        let listed = self.admin.list_offsets(wanted, IsolationLevel::ReadUncommitted).await.remove(partition);
        Ok(listed.ok_or(AdminError::Unanswered("list_offsets"))??.offset.unwrap_or(i64::MAX))
    }

    async fn list(&self, partition: &TopicPartition, spec: OffsetSpec) -> Result<i64, AdminError> {
        let mut listed = self.admin.list_offsets([(partition.clone(), spec)], IsolationLevel::ReadUncommitted).await;
        listed
            .remove(partition)
            .transpose()?
            .and_then(|listed| listed.offset)
            .ok_or(AdminError::Unanswered("list_offsets"))
    }

    /// The first record in the range that its isolation level shows. `None` only if the log shows that there is
    /// none. If fetches return nothing within the admin client's timeout, it fails with `Unreadable`.
    pub(crate) async fn first(
        &mut self,
        partition: &TopicPartition,
        mut range: Range<i64>,
    ) -> Result<Option<ConsumerRecord>, Error> {
        let deadline = Instant::now() + self.admin.timeout();
        while !range.is_empty() {
            // A cached response is an iterator, and `next_offset` is its position. It cannot go back, so an earlier
            // offset needs another fetch.
            if let Some(records) =
                self.fetched.get_mut(partition).filter(|records| records.next_offset() <= range.start)
            {
                for record in records.by_ref() {
                    let record = record?;
                    if record.offset >= range.start {
                        return Ok((record.offset < range.end).then_some(record));
                    }
                }
                // The cached response is used up, so the next fetch starts after it.
                range.start = range.start.max(records.next_offset());
                self.fetched.remove(partition);
            } else if Instant::now() >= deadline {
                return Err(Error::Unreadable(partition.clone(), range.start));
            } else {
                match self.fetch(partition, &mut range).await {
                    // A deleted topic has no record.
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => break,
                    // `of_topic` turns an authorization error into one that names the missing ACL.
                    result => result
                        .map_err(|error| Error::of_topic(partition, error, AclOperation::Read, &partition.topic))?,
                }
            }
        }
        Ok(None)
    }

    /// Fetches from the start of the range. If there are no records, it narrows the range to what the log has.
    async fn fetch(&mut self, partition: &TopicPartition, range: &mut Range<i64>) -> Result<(), AdminError> {
        // The topic may have been created again, so its id must be looked up after this fetch.
        self.topic_ids.clear();
        let wanted = [(partition.clone(), range.start)];
        match self.admin.fetch_records(&wanted, FETCH_BYTES, self.isolation).await.remove(partition) {
            Some(Ok(records)) if records.size() > 0 => {
                if self.fetched.len() >= MAX_CACHED_PARTITIONS {
                    self.fetched.clear();
                }
                self.fetched.insert(partition.clone(), records);
            }
            Some(Err(error)) if error.code() != Some(ErrorCode::OffsetOutOfRange) => return Err(error),
            // The response is empty or missing, or the offset is out of range.
            _ => {
                let stored = self.offsets(partition).await?;
                *range = range.start.max(stored.start)..range.end.min(stored.end);
                // The log has these offsets, so a quota or an open transaction has held the records back.
                if range.start < range.end {
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
        Ok(())
    }
}
