//! Finds the topics that have a table, with their keys and the ends of their logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::table::tables::TABLE_WRITER_STALLED;
use types::{Backoff, ErrorCode, TopicPartition, Uuid};
use vltava_client::{
    Admin, AdminError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigs, IsolationLevel, OffsetSpec,
    RequestError, TopicDescription,
};
use wire::MirrorRequest;

use crate::config::Selection;
use crate::error::{Error, Result};
use crate::options::{Options, PREFIX};
use crate::progress::Progress;
use crate::{Shared, service_topics};

/// The pause between two listings of the topics. It grows with their number, because each listing describes all their
/// keys.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_TOPIC: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// A listing may be late by this much, and by one more pause. After that, the keys may have changed and changed back.
const MAX_LOOK_DELAY: Duration = Duration::from_secs(5);
const TOPICS_PER_REQUEST: usize = 100;
/// The topic's ids in the clusters from which it was mirrored.
const FORMER_IDS: &str = "vltava.former.topic.ids";

/// By name.
pub(crate) type Topics = BTreeMap<String, Arc<Topic>>;

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: Uuid,
    pub(crate) former_ids: Vec<String>,
    pub(crate) is_enabled: bool,
    /// It has `vltava.table.enable=false`, or the service has that default.
    pub(crate) is_turned_off: bool,
    /// Only the pattern `topics` enables it.
    pub(crate) is_matched: bool,
    /// It is matched, but its name is that of a service's topic. So it gets no new table.
    pub(crate) has_service_name: bool,
    pub(crate) options: Options,
    /// `delete.retention.ms`, if the topic is compacted.
    pub(crate) tombstone_retention_ms: Option<i64>,
    /// Since this time, the process has watched the topic's keys without a gap, and the retention of tombstones has
    /// never been shorter than it is at present.
    pub(crate) watched_ms: i64,
    /// By partition. `None` if the leader has not responded.
    pub(crate) logs: Vec<Option<Log>>,
    /// By partition. They are beyond the logs' ends while a transaction is open.
    pub(crate) high_watermarks: Vec<i64>,
    /// Why the first of the missing logs could not be described.
    pub(crate) log_failure: Option<String>,
    /// The logs were described after this time.
    pub(crate) described_ms: i64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Log {
    pub(crate) start: i64,
    /// The last stable offset.
    pub(crate) end: i64,
    pub(crate) leader_epoch: Option<i32>,
}

impl Topic {
    /// A mirror keeps the offsets, so a table continues from the topic's copy.
    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.id.to_string() == id || self.former_ids.iter().any(|former| former == id)
    }

    pub(crate) fn table_name(&self) -> String {
        self.options.table_name(&self.name)
    }

    /// By partition, the ends of the logs that are known.
    pub(crate) fn ends(&self) -> BTreeMap<i32, i64> {
        (0..).zip(&self.logs).filter_map(|(partition, log)| Some((partition, (*log)?.end))).collect()
    }

    /// The offsets that can be read now, and are not read yet. `None` if an end is unknown.
    pub(crate) fn lag(&self, progress: &Progress) -> Option<i64> {
        let position = |partition: usize| progress.positions.get(partition).map_or(0, |position| position.0);
        self.logs.iter().enumerate().map(|(partition, log)| Some(((*log)?.end - position(partition)).max(0))).sum()
    }

    /// The table's lag, for its description and for its metric: the offsets after the `committed` progress. A table
    /// without progress in this topic lacks all of its records. As in a group's lag, those behind an open transaction count.
    pub(crate) fn table_lag(&self, committed: Option<&Progress>) -> Option<i64> {
        let readable = match committed.filter(|progress| self.has_id(&progress.topic_id)) {
            Some(progress) => self.lag(progress),
            // The time in the initial progress does not affect the lag.
            None => self.lag(&Progress::initial(self, 0)),
        };
        let unstable = self.ends().into_values().zip(&self.high_watermarks).map(|(end, high)| (high - end).max(0));
        Some(readable? + unstable.sum::<i64>())
    }

    /// Continues the watch of the `previous` description, which is usually one `interval` older.
    /// The watch starts again for a recreated topic, after a late listing, and if tombstones are now kept for longer.
    /// In these cases, the present keys do not show which tombstones may have expired.
    pub(crate) fn follow(&mut self, previous: &Topic, interval: Duration) {
        let retention_ms = |topic: &Topic| topic.tombstone_retention_ms.unwrap_or(i64::MAX);
        let late_by_ms = self.described_ms - previous.described_ms - interval.as_millis() as i64;
        let is_late = late_by_ms > (interval + MAX_LOOK_DELAY).as_millis() as i64;
        let continues = self.id == previous.id && !is_late && retention_ms(previous) >= retention_ms(self);
        self.watched_ms = if continues { previous.watched_ms } else { self.described_ms };
    }

    /// A topic with its keys, but without its logs. `selection` is the service's pattern and its defaults.
    fn new(description: &TopicDescription, entries: &[ConfigEntry], selection: &Selection, now_ms: i64) -> Topic {
        let value =
            |name: &str| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
        let mut values = selection.defaults.clone();
        // Only the keys that are set on the topic itself override the service's defaults.
        for entry in entries.iter().filter(|entry| entry.source == ConfigSource::DynamicTopic) {
            values.extend(entry.name.strip_prefix(PREFIX).map(str::to_owned).zip(entry.value.clone()));
        }

        let is_compacted = value("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let retention_ms = value("delete.retention.ms").and_then(|text| text.parse().ok()).unwrap_or(i64::MAX);
        // `None` means that the key is not set, so the pattern decides.
        let is_enabled = values.get("enable").map(|flag| flag.trim().eq_ignore_ascii_case("true"));
        let is_matched = is_enabled.is_none() && selection.matches(&description.name);
        // A service's topic is one that a service of this node uses, or one with a name that is usual for such a topic.
        let is_of_service = selection.is_of_own_service(&description.name)
            || service_topics::has_usual_name(&description.name, is_compacted);
        Topic {
            name: description.name.clone(),
            id: description.id,
            former_ids: value(FORMER_IDS).unwrap_or_default().split_terminator(',').map(str::to_owned).collect(),
            is_enabled: is_enabled.unwrap_or(is_matched),
            is_turned_off: is_enabled == Some(false),
            is_matched,
            has_service_name: is_matched && is_of_service,
            options: Options::new(&values),
            tombstone_retention_ms: is_compacted.then_some(retention_ms),
            watched_ms: now_ms,
            logs: vec![None; description.partitions.len()],
            high_watermarks: Vec::new(),
            log_failure: None,
            described_ms: now_ms,
        }
    }
}

fn interval_for(topics: usize) -> Duration {
    (MIN_INTERVAL + INTERVAL_PER_TOPIC * topics as u32).min(MAX_INTERVAL)
}

fn is_unknown(error: &AdminError) -> bool {
    error.code() == Some(ErrorCode::UnknownTopicOrPartition)
}

fn unavailable(error: &AdminError) -> Error {
    let remedy = match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed) => {
            "; the table service's own principal needs Describe and DescribeConfigs on it, as from `vltava acls add \
             --service tables`"
        }
        _ => "",
    };
    Error::Unavailable(format!("cannot describe the topic: {error}{remedy}"))
}

impl Shared {
    /// Publishes the enabled topics until the process stops.
    pub(crate) async fn follow_topics(self: Arc<Self>) {
        let mut retry = self.conditions.retry(Backoff::new(MIN_INTERVAL, 5 * MIN_INTERVAL));
        loop {
            let pause = match self.admin.describe_all_topics().await {
                Ok(mut all) => {
                    all.retain(|topic| !topic.is_internal);
                    let interval = interval_for(all.len());
                    match self.publish(&all).await {
                        Some(cause) => {
                            // `passing` returns the back-off, and announces the condition only if the failure
                            // continues.
                            retry.passing(TABLE_WRITER_STALLED.because(cause).key("describe topics")).max(interval)
                        }
                        None => {
                            retry.succeeded();
                            interval
                        }
                    }
                }
                Err(error) => retry.passing(TABLE_WRITER_STALLED.because(error).key("list topics")),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Replaces the shared list of topics with the enabled ones among `all`, and returns the first failure. A topic
    /// that cannot be described keeps its last description.
    async fn publish(&self, all: &[TopicDescription]) -> Option<String> {
        let (mut topics, failures) = self.with_configs(all).await;
        topics.retain(|topic| topic.is_enabled);
        describe_logs(&self.admin, &mut topics).await;
        let mut topics: Topics = topics.into_iter().map(|topic| (topic.name.clone(), Arc::new(topic))).collect();
        let previous = self.topics.borrow().clone();
        let mut cause = None;
        for (name, error) in failures {
            // A principal may see topics that are unrelated to this service.
            // So a denial counts as a failure only for a topic that was enabled before, or that the pattern selects.
            let is_denied = error.code() == Some(ErrorCode::TopicAuthorizationFailed);
            let selection = &self.config.selection;
            let is_selected = selection.matches(&name) && !selection.is_of_own_service(&name);
            if !is_denied || previous.contains_key(&name) || is_selected {
                cause.get_or_insert_with(|| error.to_string());
            }
            topics.extend(previous.get(&name).map(|topic| (name, topic.clone())));
        }
        self.topics.send_replace(Arc::new(topics));
        cause
    }

    /// Reads the topics' keys. Returns the topics without their logs, and the failures by name. A topic that was
    /// deleted meanwhile is in neither.
    async fn with_configs(&self, descriptions: &[TopicDescription]) -> (Vec<Topic>, Vec<(String, AdminError)>) {
        let mut topics = Vec::new();
        let mut failures = Vec::new();
        for chunk in descriptions.chunks(TOPICS_PER_REQUEST) {
            let resources: Vec<ConfigResource> = chunk.iter().map(|topic| ConfigResource::topic(&topic.name)).collect();
            let mut configs = self.admin.describe_configs(resources, DescribeConfigs::default()).await;
            for topic in chunk {
                match configs.remove(&ConfigResource::topic(&topic.name)) {
                    Some(Ok(entries)) => {
                        topics.push(Topic::new(topic, &entries, &self.config.selection, self.lake.clock.now_ms()))
                    }
                    Some(Err(error)) if !is_unknown(&error) => failures.push((topic.name.clone(), error)),
                    _ => {}
                }
            }
        }

        let published = self.topics.borrow().clone();
        let interval = interval_for(descriptions.len());
        for topic in &mut topics {
            // A writer may have found that the topic holds a service's state. The pattern then no longer enables it.
            topic.is_enabled &= !(topic.is_matched && self.service_topics.lock().contains(&topic.id));
            if let Some(previous) = published.get(&topic.name) {
                topic.follow(previous, interval);
            }
        }
        (topics, failures)
    }

    /// Describes these topics now, whether they are enabled or not. Those that do not exist are left out.
    pub(crate) async fn describe(&self, names: Vec<String>) -> Result<Vec<Topic>> {
        let mut topics = self.describe_without_logs(names).await?;
        describe_logs(&self.admin, &mut topics).await;
        Ok(topics)
    }

    /// The same without a request to the leaders, so it also does not wait for one that is down.
    pub(crate) async fn describe_without_logs(&self, names: Vec<String>) -> Result<Vec<Topic>> {
        let mut descriptions = Vec::new();
        for described in self.admin.describe_topics(names).await.into_values() {
            match described {
                Ok(description) => descriptions.push(description),
                Err(error) if is_unknown(&error) || error.code() == Some(ErrorCode::InvalidTopicException) => {}
                Err(error) => return Err(unavailable(&error)),
            }
        }
        let (topics, failures) = self.with_configs(&descriptions).await;
        if let Some((_, error)) = failures.first() {
            return Err(unavailable(error));
        }
        Ok(topics)
    }

    /// Describes a topic with all its logs.
    /// Fails if a leader does not respond. `None` if the topic does not exist.
    pub(crate) async fn describe_whole(&self, name: &str) -> Result<Option<Topic>> {
        let topic = self.describe(vec![name.to_owned()]).await?.pop();
        match topic.as_ref().and_then(|topic| topic.log_failure.clone()) {
            Some(cause) => Err(Error::Unavailable(cause)),
            None => Ok(topic),
        }
    }

    /// Fails if the topic has been recreated, because the consumer may then have read records of both.
    pub(crate) async fn confirm(&self, topic: &Topic) -> Result<()> {
        match self.admin.describe_topics([topic.name.clone()]).await.remove(&topic.name) {
            Some(Ok(description)) if description.id != topic.id => Err(Error::Superseded),
            Some(Err(error)) if !is_unknown(&error) => Err(unavailable(&error)),
            // A deleted topic is no obstacle: the records that were read are all its own.
            _ => Ok(()),
        }
    }
}

/// Fills in each topic's `logs`, `high_watermarks` and `log_failure`. A partition whose leader fails any of the three
/// requests gets no log and a high watermark of 0.
///
/// Brokers recognize a running table service by its ListOffsets requests for the earliest offset with
/// `read_committed`. Without these, they report the problem `table-unserved`.
pub(crate) async fn describe_logs(admin: &Admin, topics: &mut [Topic]) {
    let partition = |topic: &Topic, index: usize| TopicPartition::new(topic.name.as_str(), index as i32);
    let all: Vec<TopicPartition> =
        topics.iter().flat_map(|topic| (0..topic.logs.len()).map(|index| partition(topic, index))).collect();
    let list = |spec, isolation| {
        let partitions: Vec<_> = all.iter().map(|partition| (partition.clone(), spec)).collect();
        admin.list_offsets(partitions, isolation)
    };
    // `biased` starts the requests in this order. If the high watermark were read after the last stable offset, a
    // record that arrives in between would seem to be behind an open transaction.
    let (highs, starts, ends) = tokio::join!(
        biased;
        list(OffsetSpec::Latest, IsolationLevel::ReadUncommitted),
        list(OffsetSpec::Earliest, IsolationLevel::ReadCommitted),
        list(OffsetSpec::Latest, IsolationLevel::ReadCommitted),
    );

    for topic in topics {
        let log = |index| {
            let partition = partition(topic, index);
            let start = starts.get(&partition)?.as_ref().ok()?;
            let end = ends.get(&partition)?.as_ref().ok()?;
            let high_watermark = highs.get(&partition)?.as_ref().ok()?.offset?;
            Some((Log { start: start.offset?, end: end.offset?, leader_epoch: end.leader_epoch }, high_watermark))
        };
        let described: Vec<Option<(Log, i64)>> = (0..topic.logs.len()).map(log).collect();
        let failure = described.iter().position(Option::is_none).map(|index| {
            let partition = partition(topic, index);
            let error =
                [&ends, &starts, &highs].into_iter().find_map(|offsets| offsets.get(&partition)?.as_ref().err());
            let reason = error.map(|error| format!(": {error}")).unwrap_or_default();
            format!("the leader of partition {index} does not return its offsets{reason}")
        });

        topic.logs = described.iter().map(|entry| entry.map(|(log, _)| log)).collect();
        topic.high_watermarks = described.iter().map(|entry| entry.map_or(0, |(_, high)| high)).collect();
        topic.log_failure = failure;
    }
}

/// Whether the topic is a mirror's copy, or part of a rehearsal. Its table then belongs to the other cluster.
pub(crate) async fn is_standby(admin: &Admin, topic: &str) -> Result<bool> {
    use ErrorCode::{
        ClusterAuthorizationFailed, InvalidRequest, PolicyViolation, ResourceNotFound, UnsupportedVersion,
    };
    // The action `owner` returns the mirror that writes this topic, if there is one.
    let request = MirrorRequest { action: "owner".into(), name: topic.into(), ..Default::default() };
    let outcome = match health::mirrors::request(admin, &request).await {
        // The client does not repeat this request, and the timeout of any other one closes the connection.
        Err(AdminError::Request(RequestError::Disconnected { .. })) => health::mirrors::request(admin, &request).await,
        outcome => outcome,
    };
    match outcome {
        Ok(response) => Ok(!response.mirrors.is_empty()),
        Err(error) => match error.code() {
            // Apache Kafka, and earlier versions of Vltava.
            Some(UnsupportedVersion | ClusterAuthorizationFailed | InvalidRequest | ResourceNotFound) => Ok(false),
            // Earlier versions need Write for this request. If Read is missing too, the first fetch reports that.
            Some(ErrorCode::TopicAuthorizationFailed) => Ok(false),
            // The whole cluster is the read-only rehearsal of a restore.
            Some(PolicyViolation) => Ok(true),
            _ => Err(Error::Unavailable(format!("cannot find out whether the topic is mirrored: {error}"))),
        },
    }
}

#[cfg(test)]
mod tests {
    use testkit::TestBroker;
    use vltava_client::AdminConfig;
    use wire::DescribeActivityRequest;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn mirror_check_outlasts_the_timeout_of_another_request() {
        testkit::simulate();
        let broker = TestBroker::in_memory().await;
        let admin = Admin::new(AdminConfig::new(broker.address().to_string())).unwrap();
        // The other request times out only if it meets one of the few slow frames of the simulated network.
        for round in 0..200 {
            let impatient = async {
                tokio::time::sleep(Duration::from_millis(round % 4)).await;
                admin
                    .within(Duration::from_micros(1))
                    .describe_activity(&[1], &DescribeActivityRequest::default())
                    .await
            };
            let (standby, _) = tokio::join!(is_standby(&admin, "orders"), impatient);
            assert!(matches!(standby, Ok(false)), "round {round}: {standby:?}");
        }
    }
}
