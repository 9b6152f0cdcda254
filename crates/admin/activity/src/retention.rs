//! What a lower retention will delete: records, bytes, and the records that groups have not read.
//!
//! The preview uses only offsets and sizes, so it works with Apache Kafka too. Records are counted as offsets, and bytes
//! follow from a partition's mean record size. Brokers delete whole segments, so the newest of these records go later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::{NodeId, Offset, TimestampMs, TopicPartition};
use vltava_client::{
    Admin, AdminError, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ConfigResourceKind, ConfigSource,
    DescribeConfigs, IsolationLevel, OffsetSpec, Unknowns,
};
use wire::DescribeActivityRequest;

use crate::readers;
use crate::topics::{self, Dependent};

/// A topic key, its dynamic broker key, and its default.
type Key = [&'static str; 3];
const TIME: Key = ["retention.ms", "log.retention.ms", "604800000"];
const SIZE: Key = ["retention.bytes", "log.retention.bytes", "-1"];
const CLEANUP: Key = ["cleanup.policy", "log.cleanup.policy", "delete"];

/// What a change of the retention settings would delete.
#[derive(Debug, Default)]
pub struct Preview {
    /// The topics that lose records, or may lose some, by name.
    pub topics: BTreeMap<String, Loss>,
    /// What is unknown, as sentences.
    pub notes: Vec<String>,
}

/// What one topic loses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// The records beyond the new retention.
    pub records: i64,
    /// The records that the topic has.
    pub of_records: i64,
    /// An estimate of their size in one replica. `None` if the caller may not read the sizes.
    pub bytes: Option<u64>,
    /// The number of them that each group has not read, by group id.
    pub unread: BTreeMap<String, i64>,
    /// Partitions that are missing from these numbers.
    pub unknown_partitions: usize,
}

impl Loss {
    /// A line about the topic, and one for each group. Clients choose the group ids, so the lines are untrusted text.
    pub fn lines(&self, size: fn(u64) -> String) -> Vec<String> {
        let bytes = self.bytes.map_or("of unknown size".to_owned(), |bytes| format!("{} per replica", size(bytes)));
        let mut lines = vec![format!("about {} of {} records will be deleted, {bytes}", self.records, self.of_records)];
        for (group, unread) in &self.unread {
            lines.push(format!("group '{group}' has not read {unread} of them"));
        }
        if self.unknown_partitions > 0 {
            lines.push(format!("more may go in {} of its partitions, which did not report", self.unknown_partitions));
        }
        lines
    }
}

/// The limits of a topic. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Limits {
    ms: Option<i64>,
    bytes: Option<i64>,
}

/// A topic whose retention shrinks.
struct Lowered {
    limits: Limits,
    /// The brokers' disks may have only the newest records.
    is_tiered: bool,
}

/// What these changes of topics or brokers would delete. Invalid changes delete nothing, because the cluster rejects them.
pub async fn preview(admin: &Admin, resources: &[ConfigResource], changes: &[ConfigChange], now_ms: i64) -> Preview {
    // The preview is shown before the user confirms the change, so it collects its own failed reads, instead of leaving
    // them to the end of the command.
    let unknowns = Unknowns::default();
    let mut preview = read_preview(&admin.recording(&unknowns), resources, changes, now_ms).await;

    // A note makes the command ask for confirmation. Without a loss or another note, only sizes can be missing, which
    // do not matter.
    if !preview.topics.is_empty() || !preview.notes.is_empty() {
        crate::add_unknowns(&mut preview.notes, &unknowns);
    }
    preview
}

/// Finds the topics whose retention shrinks, the offsets that each partition loses, and how many of those each group
/// has not read.
async fn read_preview(admin: &Admin, resources: &[ConfigResource], changes: &[ConfigChange], now_ms: i64) -> Preview {
    let mut preview = Preview::default();
    let mut lowered = BTreeMap::new();
    for resource in resources {
        // The note below reports a failure, so the client does not record it too.
        if let Err(error) = find_lowered(&admin.unrecorded(), resource, changes, &mut lowered).await {
            preview.notes.push(format!("the change may delete records: the present retention is unknown ({error})"));
        }
    }
    if lowered.is_empty() {
        return preview;
    }

    let mut deleted: BTreeMap<String, BTreeMap<i32, Range<Offset>>> = BTreeMap::new();
    let logs = read_logs(admin, &lowered, now_ms).await;
    // Every topic has a partition 0, so one without it could not be described.
    for name in lowered.keys().filter(|name| !logs.contains_key(&TopicPartition::new(name.as_str(), 0))) {
        preview.notes.push(format!("the change may delete records: the partitions of {name} are unknown"));
    }

    for (key, log) in logs {
        let name = key.topic.to_string();
        let limit_bytes = lowered.get(&name).and_then(|topic| topic.limits.bytes);
        // The sum of the bytes starts at 0, and becomes `None` at the first partition whose size is unknown.
        let loss = preview.topics.entry(name.clone()).or_insert(Loss { bytes: Some(0), ..Loss::default() });
        match log.and_then(|log| Some((log.new_start(limit_bytes)?, log))) {
            Some((new_start, log)) => {
                loss.records += new_start - log.start;
                loss.of_records += log.end - log.start;
                loss.bytes = loss.bytes.zip(log.bytes_before(new_start)).map(|(sum, bytes)| sum + bytes);
                deleted.entry(name).or_default().insert(key.partition, log.start..new_start);
            }
            None => loss.unknown_partitions += 1,
        }
    }

    preview.topics.retain(|_, loss| loss.records > 0 || loss.unknown_partitions > 0);
    if preview.topics.is_empty() {
        return preview;
    }

    let names: Vec<String> = preview.topics.keys().cloned().collect();
    let readers = readers::of_topics(admin, &names).await;
    preview.notes.extend(readers.note);
    preview.notes.extend(hidden_groups(admin, &names).await);

    for (name, groups) in readers.of_topics {
        let Some((loss, deleted)) = preview.topics.get_mut(&name).zip(deleted.get(&name)) else { continue };
        let counts = groups.into_iter().map(|(id, group)| (id, unread(deleted, &group.offsets)));
        loss.unread = counts.filter(|(_, count)| *count > 0).collect();
    }
    preview
}

/// A note for each topic with a group that the caller cannot see. Apache Kafka does not report that.
async fn hidden_groups(admin: &Admin, names: &[String]) -> Vec<String> {
    let mut usage = topics::reported(admin, names).await.unwrap_or_default();
    // The brokers report a group without its name to a caller that may not describe it.
    let is_hidden_group = |dependent: &Dependent| dependent.kind == Dependent::GROUP && dependent.name.is_none();
    usage.topics.retain(|name, topic| names.contains(name) && topic.dependents.iter().any(is_hidden_group));

    let note = |name| format!("a group that you may not describe reads {name}, and may not have read these records");
    usage.topics.keys().map(note).collect()
}

/// The number of deleted offsets from a group's own offsets on. A group has read nothing of a partition in which it has
/// no offset.
fn unread(deleted: &BTreeMap<i32, Range<Offset>>, offsets: &BTreeMap<i32, Option<Offset>>) -> i64 {
    let in_partition = |(partition, range): (&i32, &Range<Offset>)| {
        let next = offsets.get(partition).copied().flatten().unwrap_or(range.start);
        range.end - next.clamp(range.start, range.end)
    };
    deleted.iter().map(in_partition).sum()
}

/// Adds the topics whose retention the changes of this resource lower.
/// If a topic's configuration cannot be read, it continues with the others and returns the last such error.
async fn find_lowered(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    lowered: &mut BTreeMap<String, Lowered>,
) -> Result<(), AdminError> {
    let level = match resource.kind {
        ConfigResourceKind::Topic => ConfigSource::DynamicTopic,
        // The empty name stands for the defaults of all brokers.
        ConfigResourceKind::Broker if resource.name.is_empty() => ConfigSource::DynamicDefaultBroker,
        ConfigResourceKind::Broker => ConfigSource::DynamicBroker,
        _ => return Ok(()),
    };
    if [TIME, SIZE, CLEANUP].iter().all(|key| change_of(key, level, changes).is_none()) {
        return Ok(());
    }

    // Any topic may inherit a broker's setting.
    let topics: Vec<ConfigResource> = match level {
        ConfigSource::DynamicTopic => vec![resource.clone()],
        _ => admin.list_topics().await?.into_iter().map(|topic| ConfigResource::topic(topic.name)).collect(),
    };
    // The synonyms show which value a topic inherits after a key is deleted.
    let options = DescribeConfigs { synonyms: true, ..DescribeConfigs::default() };
    let mut result = Ok(());
    for (topic, entries) in admin.describe_configs(topics, options).await {
        let entries = match entries {
            Ok(entries) => entries,
            // A topic that does not exist has no records to lose.
            Err(error) if error.code() == Some(types::ErrorCode::UnknownTopicOrPartition) => continue,
            Err(error) => {
                result = Err(error);
                continue;
            }
        };
        let Some(limits) = lower_limits(&entries, level, changes) else { continue };
        let is_on =
            |entry: &ConfigEntry| entry.value.as_deref().is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let mut tiering =
            entries.iter().filter(|entry| ["remote.storage.enable", "diskless.enable"].contains(&&*entry.name));
        lowered.entry(topic.name).or_insert(Lowered { limits, is_tiered: tiering.any(is_on) });
    }
    result
}

/// The change that affects this setting, by its topic key or its broker key, as the level requires.
fn change_of<'a>(key: &Key, level: ConfigSource, changes: &'a [ConfigChange]) -> Option<&'a ConfigChange> {
    let name = if level == ConfigSource::DynamicTopic { key[0] } else { key[1] };
    changes.iter().find(|change| change.name == name)
}

/// The limits after the changes, if one of them is lower than before.
fn lower_limits(entries: &[ConfigEntry], level: ConfigSource, changes: &[ConfigChange]) -> Option<Limits> {
    // This gives the limits after a list of changes, or `None` if a value is no number.
    let limits = |changes: &[ConfigChange]| {
        let value = |key: &Key| value_after(entries, key, level, change_of(key, level, changes));
        // Without the policy `delete`, retention does not apply. A negative limit means unlimited too.
        if value(&CLEANUP).split(',').all(|policy| policy.trim() != "delete") {
            return Some(Limits::default());
        }
        let limit = |key: &Key| value(key).trim().parse::<i64>().ok().map(|limit| (limit >= 0).then_some(limit));
        Some(Limits { ms: limit(&TIME)?, bytes: limit(&SIZE)? })
    };
    let before = limits(&[])?;
    let after = limits(changes)?;

    let is_lower = |new: Option<i64>, old: Option<i64>| new.unwrap_or(i64::MAX) < old.unwrap_or(i64::MAX);
    (is_lower(after.ms, before.ms) || is_lower(after.bytes, before.bytes)).then_some(after)
}

/// A topic's value after a change at one level. The sources are numbered in the order of their precedence.
fn value_after(entries: &[ConfigEntry], key: &Key, level: ConfigSource, change: Option<&ConfigChange>) -> String {
    // `key` has the topic key, the broker key and the default.
    let Some(entry) = entries.iter().find(|entry| entry.name == key[0]) else { return key[2].to_owned() };
    let present = entry.value.clone().unwrap_or_default();
    // A value from a source with higher precedence than the changed level stays in effect.
    let Some(change) = change.filter(|_| entry.source as i8 >= level as i8) else { return present };

    let given = change.value.clone().unwrap_or_default();
    match change.operation {
        ConfigOperation::Set => given,
        ConfigOperation::Append => format!("{present},{given}"),
        ConfigOperation::Subtract => {
            let is_kept = |item: &&str| given.split(',').all(|removed| removed.trim() != item.trim());
            Vec::from_iter(present.split(',').filter(is_kept)).join(",")
        }
        ConfigOperation::Delete => {
            // The synonyms are listed by precedence, so the first from another level takes effect.
            let mut inherited = entry.synonyms.iter().filter(|synonym| synonym.source != level);
            let value = inherited.find_map(|entry| Some(in_base_unit(&entry.name, entry.value.as_deref()?)));
            value.unwrap_or_else(|| key[2].to_owned())
        }
    }
}

/// Converts the value of a broker key in hours or minutes to milliseconds. Other values stay as they are.
fn in_base_unit(key: &str, value: &str) -> String {
    let unit_ms = match key {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return value.to_owned(),
    };
    value.trim().parse::<i64>().map_or(String::new(), |count| count.saturating_mul(unit_ms).to_string())
}

/// One partition on its leader.
#[derive(Clone, Copy, Debug)]
struct Log {
    start: Offset,
    end: Offset,
    /// The first record within the new `retention.ms`, or the end.
    first_young: Offset,
    /// The mean size of a record.
    record_bytes: Option<f64>,
}

impl Log {
    /// The log start offset after both new limits have been applied. `None` if that depends on an unknown size.
    fn new_start(self, limit_bytes: Option<i64>) -> Option<Offset> {
        let by_size = match limit_bytes.filter(|_| self.start < self.end) {
            Some(limit) => self.end.saturating_sub((limit as f64 / self.record_bytes?) as i64),
            None => self.start,
        };
        Some(by_size.max(self.first_young).clamp(self.start, self.end))
    }

    /// An estimate of the size of the records before `offset`. `None` if there are some, and their size is unknown.
    fn bytes_before(self, offset: Offset) -> Option<u64> {
        if offset == self.start {
            return Some(0);
        }
        Some(((offset - self.start) as f64 * self.record_bytes?).round() as u64)
    }
}

/// Reads the offsets and the mean record size of each partition of the `lowered` topics. A topic that cannot be
/// described is left out. A partition is `None` if it has no leader, or if a required offset could not be listed.
async fn read_logs(
    admin: &Admin,
    lowered: &BTreeMap<String, Lowered>,
    now_ms: TimestampMs,
) -> BTreeMap<TopicPartition, Option<Log>> {
    let mut logs = BTreeMap::new();
    let mut leaders = BTreeMap::new();
    let names: Vec<String> = lowered.keys().cloned().collect();
    for topic in admin.describe_topics(names).await.into_values().flatten() {
        for partition in &topic.partitions {
            let key = TopicPartition::new(topic.name.as_str(), partition.partition);
            leaders.extend(partition.leader.map(|leader| (key.clone(), leader)));
            logs.insert(key, None);
        }
    }

    // This lists one kind of offset in all partitions that have a leader, except in topics for which `spec_of` gives
    // `None`.
    let list = |spec_of: &dyn Fn(&Lowered) -> Option<OffsetSpec>| {
        let specs = leaders.keys().filter_map(|key| Some((key.clone(), spec_of(lowered.get(&*key.topic)?)?)));
        // With ReadUncommitted, the latest offset is the high watermark, so the records of open transactions count too.
        admin.list_offsets(Vec::from_iter(specs), IsolationLevel::ReadUncommitted)
    };
    let requests = [
        list(&|_| Some(OffsetSpec::Earliest)),
        list(&|topic| topic.is_tiered.then_some(OffsetSpec::EarliestLocal)),
        list(&|topic| Some(OffsetSpec::Timestamp(now_ms.saturating_sub(topic.limits.ms?).max(0)))),
        list(&|_| Some(OffsetSpec::Latest)),
    ];
    let mut listed = Vec::new();
    for request in requests {
        listed.push(request.await);
    }
    let [starts, local_starts, young, ends] = &listed[..] else { return logs };
    let sizes = read_sizes(admin, &leaders).await;

    let read = |key: &TopicPartition| {
        let start = starts.get(key)?.as_ref().ok()?.offset?;
        let end = ends.get(key)?.as_ref().ok()?.offset?.max(start);
        // A lookup by time has no offset if every record is older than the new `retention.ms`, so all records expire.
        // A topic without a time limit was not queried, and none of its records expire.
        let first_young = match young.get(key) {
            Some(listed) => listed.as_ref().ok()?.offset.unwrap_or(end),
            None => start,
        };
        // The size covers only the leader's disk, so the mean is taken over the local records. It stays unknown if the
        // disk has none.
        let local_start = local_starts.get(key).and_then(|start| start.as_ref().ok()?.offset).unwrap_or(start);
        let size = sizes.get(key).filter(|size| **size > 0 && local_start < end);
        Some(Log { start, end, first_young, record_bytes: size.map(|size| *size as f64 / (end - local_start) as f64) })
    };
    for (key, log) in logs.iter_mut() {
        *log = read(key);
    }
    logs
}

/// The sizes of the leaders' logs. DescribeActivity comes first, because DescribeLogDirs needs Describe on the cluster.
async fn read_sizes(admin: &Admin, leaders: &BTreeMap<TopicPartition, NodeId>) -> BTreeMap<TopicPartition, i64> {
    let brokers = Vec::from_iter(BTreeSet::from_iter(leaders.values().copied()));
    let names: BTreeSet<&str> = leaders.keys().map(|key| &*key.topic).collect();
    let request = DescribeActivityRequest {
        include_topics: true,
        include_replicas: true,
        names: Some(names.into_iter().map(Into::into).collect()),
        limit: i32::MAX,
        ..DescribeActivityRequest::default()
    };

    let mut sizes = BTreeMap::new();
    let mut fallback_brokers = Vec::new();
    for (broker, response) in admin.describe_activity(&brokers, &request).await {
        if response.is_err() {
            fallback_brokers.push(broker);
        }
        for topic in response.iter().flat_map(|response| &response.topics) {
            let led = topic.replicas.iter().filter(|replica| replica.is_leader);
            sizes.extend(led.map(|load| (TopicPartition::new(topic.name.as_str(), load.partition), load.size_bytes)));
        }
    }

    // The brokers that have failed that request, such as those of Apache Kafka, are asked with DescribeLogDirs.
    let keys: Vec<TopicPartition> = leaders.keys().cloned().collect();
    for (broker, directories) in admin.describe_log_dirs_of(fallback_brokers, Some(&keys)).await {
        let replicas = directories
            .into_iter()
            .flat_map(|directory| directory.into_values().flatten())
            .flat_map(|directory| directory.replicas);
        let led = replicas.filter(|(key, replica)| !replica.is_future && leaders.get(key) == Some(&broker));
        sizes.extend(led.map(|(key, replica)| (key, replica.size)));
    }
    sizes
}

#[cfg(test)]
mod tests {
    use vltava_client::{ConfigSynonym, ConfigValueKind};

    use super::*;

    /// The first source is in effect.
    fn entry(name: &str, value: &str, sources: &[(&str, &str, ConfigSource)]) -> ConfigEntry {
        let synonym = |&(name, value, source): &(&str, &str, ConfigSource)| ConfigSynonym {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source: sources[0].2,
            is_sensitive: false,
            is_read_only: false,
            kind: ConfigValueKind::String,
            documentation: None,
            synonyms: sources.iter().map(synonym).collect(),
        }
    }

    #[test]
    fn a_retention_is_lowered_by_a_value_a_reset_a_policy_or_a_default_that_the_topic_inherits() {
        use ConfigSource::{DynamicDefaultBroker, DynamicTopic, StaticBroker};
        let hours = ("log.retention.hours", "2", StaticBroker);
        let forever = [entry("retention.ms", "-1", &[("retention.ms", "-1", DynamicTopic), hours])];
        let inherited = [entry("retention.ms", "7200000", &[hours])];
        let compacted = [entry("cleanup.policy", "compact", &[("cleanup.policy", "compact", DynamicTopic)])];

        for (entries, level, change, expected_ms) in [
            (&forever, DynamicTopic, ConfigChange::set("retention.ms", "5"), Some(5)),
            (&forever, DynamicTopic, ConfigChange::delete("retention.ms"), Some(7_200_000)),
            (&forever, DynamicTopic, ConfigChange::set("retention.ms", "soon"), None),
            (&forever, DynamicDefaultBroker, ConfigChange::set("log.retention.ms", "5"), None),
            (&inherited, DynamicDefaultBroker, ConfigChange::set("log.retention.ms", "5"), Some(5)),
            (&inherited, DynamicTopic, ConfigChange::set("retention.ms", "-1"), None),
            (&inherited, DynamicTopic, ConfigChange::delete("retention.ms"), None),
            (&inherited, DynamicTopic, ConfigChange::set("retention.bytes", "9"), Some(7_200_000)),
            (&inherited, DynamicTopic, ConfigChange::subtract("cleanup.policy", "delete"), None),
            (&compacted, DynamicTopic, ConfigChange::set("retention.ms", "5"), None),
            (&compacted, DynamicTopic, ConfigChange::append("cleanup.policy", "delete"), Some(604_800_000)),
        ] {
            // A broker reports every key, and the first entry of a key counts.
            let defaults =
                [TIME, SIZE, CLEANUP].map(|it| entry(it[0], it[2], &[(it[1], it[2], ConfigSource::Default)]));
            let entries = [&entries[..], &defaults].concat();
            let limits = lower_limits(&entries, level, std::slice::from_ref(&change));
            assert_eq!(limits.and_then(|limits| limits.ms), expected_ms, "{change:?}");
        }
    }

    #[test]
    fn the_counts_equal_those_of_deleting_record_by_record() {
        const RECORD_BYTES: i64 = 8;
        let mut seed = 1_u64;
        let mut below = |limit: i64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as i64 % limit
        };
        for _ in 0..2_000 {
            let start = below(20);
            let end = start + below(30);
            let log = Log { start, end, first_young: below(55), record_bytes: Some(RECORD_BYTES as f64) };
            let limit = Some(below(300)).filter(|_| below(2) == 0);
            let committed = Some(below(55)).filter(|_| below(4) > 0);

            let is_beyond = |offset: &i64| limit.is_some_and(|limit| (end - offset) * RECORD_BYTES > limit);
            let gone: Vec<i64> = (start..end).filter(|it| *it < log.first_young || is_beyond(it)).collect();
            let new_start = log.new_start(limit).unwrap();
            assert_eq!(log.bytes_before(new_start), Some(gone.len() as u64 * RECORD_BYTES as u64), "{log:?} {limit:?}");

            let missed = gone.iter().filter(|offset| committed.is_none_or(|next| **offset >= next)).count();
            assert_eq!(unread(&[(0, start..new_start)].into(), &[(0, committed)].into()), missed as i64);
        }
    }
}
