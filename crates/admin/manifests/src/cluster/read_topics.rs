//! Reads topics into a snapshot. Data that needs a permission on the cluster is read only if a plan depends on it.
//!
//! A *watched key* is a topic key, such as `retention.ms`, whose inherited value a plan needs to tell whether a change
//! is risky. An *override* is a value that is set on the topic itself.

use std::collections::BTreeMap;
use std::time::Duration;

use health::mirrors::State;
use health::snapshot::is_deleted;
use types::TopicPartition;
use vltava_client::{
    AdminError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigs, Each, IsolationLevel, OffsetSpec,
    Reassignment, TopicDescription,
};

use super::{BATCH, Cluster};
use crate::snapshot::{
    CLEANUP_POLICY, COMPACTION_LAG_MS, FORMER_IDS, MAX_MESSAGE_BYTES, MIN_ISR, RETENTION_BYTES, RETENTION_MS, Setting,
    TIMESTAMP_TYPE, TOMBSTONE_RETENTION_MS, TopicState, WATCHED_KEYS,
};
use crate::{Kind, ObjectId, Request, Snapshot, Spec};

/// Limits how long an offline partition delays a run. Its topic then counts as used.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

/// Each watched key, a broker key that it inherits from, and the factor between them. The first with a value counts.
const BROKER_KEYS: [(&str, &str, i64); 10] = [
    (RETENTION_MS, "log.retention.ms", 1),
    (RETENTION_MS, "log.retention.minutes", 60_000),
    (RETENTION_MS, "log.retention.hours", 3_600_000),
    (RETENTION_BYTES, "log.retention.bytes", 1),
    (CLEANUP_POLICY, "log.cleanup.policy", 1),
    (MIN_ISR, MIN_ISR, 1),
    (TOMBSTONE_RETENTION_MS, "log.cleaner.delete.retention.ms", 1),
    (COMPACTION_LAG_MS, "log.cleaner.min.compaction.lag.ms", 1),
    (MAX_MESSAGE_BYTES, "message.max.bytes", 1),
    (TIMESTAMP_TYPE, "log.message.timestamp.type", 1),
];

impl Cluster {
    /// Reads the partitions and the configurations.
    pub(super) async fn read_topics(&self, names: &[String], snapshot: &mut Snapshot) {
        for (name, described) in self.admin.describe_topics(names.to_vec()).await {
            match described {
                Ok(topic) => {
                    // The replicas are counted without reassignments here. `read_reassignments` corrects that where it
                    // matters. `is_moving` marks a change of the replication factor that an earlier run has not
                    // finished.
                    let state = TopicState {
                        id: topic.id,
                        partitions: topic.partitions.len() as i32,
                        replicas: replica_counts(&topic, &BTreeMap::new()),
                        is_moving: self.owners.is_moving(&name),
                        ..TopicState::default()
                    };
                    snapshot.topics.insert(name, state);
                }
                Err(error) => self.note_failure(&name, &error, "cannot describe it", snapshot),
            }
        }

        // With two requests in flight, the broker builds one response while the client decodes the other.
        let resources: Vec<ConfigResource> = snapshot.topics.keys().map(ConfigResource::topic).collect();
        // Up to one batch of topics goes into the first half alone.
        let (first, second) = resources.split_at(resources.len().min(BATCH.max(resources.len() / 2)));
        let (first, second) = tokio::join!(self.read_settings(first), self.read_settings(second));
        for (name, settings) in first.into_iter().chain(second) {
            match (settings, snapshot.topics.get_mut(&name)) {
                (Ok(settings), Some(state)) => state.settings = settings,
                (Ok(_), None) => {}
                (Err(error), _) => self.note_failure(&name, &error, "cannot read its configuration", snapshot),
            }
        }
    }

    async fn read_settings(&self, resources: &[ConfigResource]) -> Vec<(String, Result<Vec<Setting>, AdminError>)> {
        let mut all = Vec::new();
        for batch in resources.chunks(BATCH) {
            for (resource, entries) in self.describe_configs(batch.to_vec()).await {
                all.push((resource.name, entries.map(settings)));
            }
        }
        all
    }

    pub(super) async fn describe_configs(
        &self,
        resources: Vec<ConfigResource>,
    ) -> Each<ConfigResource, Vec<ConfigEntry>> {
        self.admin.describe_configs(resources, DescribeConfigs::default()).await
    }

    /// The configuration of one broker.
    pub(super) async fn broker_config(&self) -> Result<Vec<ConfigEntry>, AdminError> {
        let unanswered = || AdminError::Unanswered("describe_configs");
        let broker = self.admin.nodes().await?.first().ok_or_else(unanswered)?.id;
        self.describe_configs(vec![ConfigResource::broker(broker)]).await.into_values().next().ok_or_else(unanswered)?
    }

    /// Records that a topic's state is unknown. A topic that does not exist is only left out, so that a plan creates
    /// it.
    fn note_failure(&self, name: &str, error: &AdminError, operation: &str, snapshot: &mut Snapshot) {
        snapshot.topics.remove(name);
        if !is_deleted(error) {
            snapshot.failures.insert(ObjectId::new(Kind::Topic, name), self.problem(error).during(operation));
        }
    }

    /// Reads the mirrors, the reassignments and the brokers' defaults, where a topic needs them, and finds the unused
    /// topics. `read_topics` must have run. `note_failure` records each topic for which a read fails.
    pub(super) async fn read_topic_details(&self, request: &Request, snapshot: &mut Snapshot) {
        self.read_mirrors(snapshot).await;
        self.read_unused(request, snapshot).await;

        // The topics whose replication factor seems to differ from the one in their document (their manifest). A
        // reassignment in progress may be the cause, so their replicas are counted again below.
        let mut resized = Vec::new();
        // The topics whose document omits the override of a watched key, so that they would inherit that key.
        let mut inheriting = Vec::new();
        // Those among them that would inherit `min.insync.replicas` and also lose replicas.
        let mut shrinking = Vec::new();
        // A request that only adds changes no replicas and removes no override.
        for document in request.documents.iter().filter(|_| !request.add_only) {
            let (Spec::Topic(desired), Some(state)) = (&document.spec, snapshot.topics.get(&document.id.name)) else {
                continue;
            };
            // `state.replicas` is the lowest and the highest replication factor among the topic's partitions.
            if desired.replicas.is_some_and(|count| (count, count) != state.replicas) {
                resized.push(document.id.name.clone());
            }
            let is_removed = |setting: &Setting| setting.is_override && !desired.config.contains_key(&setting.key);
            if state.settings.iter().any(|setting| is_removed(setting) && WATCHED_KEYS.contains(&setting.key.as_str()))
            {
                inheriting.push(document.id.name.clone());
            }
            let loses_replicas = desired.replicas.is_some_and(|replicas| replicas < state.replicas.1);
            if loses_replicas && state.setting(MIN_ISR).is_some_and(is_removed) {
                shrinking.push(document.id.name.clone());
            }
        }

        if let Err(error) = self.read_reassignments(&resized, snapshot).await {
            for name in resized.iter() {
                self.note_failure(name, &error, "cannot list reassignments", snapshot);
            }
        }
        if inheriting.is_empty() {
            return;
        }
        match self.read_defaults().await {
            Ok(defaults) => snapshot.topic_defaults = defaults,
            Err(error) => {
                // The caller may lack DescribeConfigs on the cluster for good. The plan then continues and marks each
                // removal of a watched key as a risk. Only the shrinking topics fail, because the plan cannot check
                // their new replication factor against the inherited `min.insync.replicas`.
                let blocked = if self.problem(&error).is_denial() { shrinking } else { inheriting };
                for name in &blocked {
                    self.note_failure(
                        name,
                        &error,
                        "cannot read the brokers' defaults that it would inherit",
                        snapshot,
                    );
                }
            }
        }
    }

    /// Finds the topics without any record among those whose adoption sets a watched key that they inherit.
    /// An adoption is an owner's first run for an existing topic. It may change such a key only if no record is at
    /// stake.
    async fn read_unused(&self, request: &Request, snapshot: &mut Snapshot) {
        let mut partitions = Vec::new();
        for document in
            request.documents.iter().filter(|document| request.owner.is_some() && snapshot.is_adoption(&document.id))
        {
            let name = document.id.name.as_str();
            let (Spec::Topic(desired), Some(state)) = (&document.spec, snapshot.topics.get(name)) else { continue };
            // `state.settings` has no inherited keys but the watched ones, apart from the read-only `FORMER_IDS`.
            if state.settings.iter().any(|setting| !setting.is_override && desired.config.contains_key(&setting.key)) {
                partitions
                    .extend((0..state.partitions).map(|index| (TopicPartition::new(name, index), OffsetSpec::Latest)));
            }
        }
        if partitions.is_empty() {
            return;
        }

        let mut is_unused: BTreeMap<String, bool> = BTreeMap::new();
        let admin = self.admin.within(OFFSETS_TIMEOUT);
        for (partition, listed) in admin.list_offsets(partitions, IsolationLevel::ReadUncommitted).await {
            // With a log end offset of 0, the partition has never had a record.
            let is_empty = listed.is_ok_and(|listed| listed.offset == Some(0));
            *is_unused.entry(partition.topic.to_string()).or_insert(true) &= is_empty;
        }
        for (name, state) in &mut snapshot.topics {
            state.is_unused = is_unused.get(name) == Some(&true);
        }
    }

    /// Records for each topic the mirror that still copies it. A plan leaves such a topic alone.
    async fn read_mirrors(&self, snapshot: &mut Snapshot) {
        // Only a mirror's copy has the entry `FORMER_IDS`, which lists the ids that it had in other clusters.
        let copies = snapshot.topics.iter().filter(|(_, state)| state.setting(FORMER_IDS).is_some());
        let copies: Vec<String> = copies.map(|(name, _)| name.clone()).collect();
        if copies.is_empty() {
            return;
        }
        match health::mirrors::describe(&self.admin).await {
            Err(error) => {
                let operation = "it came through a mirror, and whether that still copies it is unknown";
                for copy in copies.iter() {
                    self.note_failure(copy, &error, operation, snapshot);
                }
            }
            Ok(mirrors) => {
                for mirror in &mirrors {
                    for topic in mirror.topics.iter().filter(|topic| State::named(&topic.state) != State::Stopped) {
                        let Some(state) = snapshot.topics.get_mut(topic.name.as_str()) else { continue };
                        state.mirror = Some(mirror.name.to_string());
                    }
                }
            }
        }
    }

    /// A partition that is being reassigned has additional replicas. They do not count.
    /// So this counts the replicas of these topics again, as they will be after the reassignments.
    pub(super) async fn read_reassignments(&self, names: &[String], snapshot: &mut Snapshot) -> Result<(), AdminError> {
        if names.is_empty() {
            return Ok(());
        }
        // `None` lists the reassignments of all partitions.
        let reassignments = self.admin.list_partition_reassignments(None).await?;
        for (name, described) in self.admin.describe_topics(names.to_vec()).await {
            if let (Ok(topic), Some(state)) = (described, snapshot.topics.get_mut(&name)) {
                state.replicas = replica_counts(&topic, &reassignments);
            }
        }
        Ok(())
    }

    /// The value that a topic inherits for each watched key.
    async fn read_defaults(&self) -> Result<BTreeMap<String, String>, AdminError> {
        let entries = self.broker_config().await?;
        let mut defaults = BTreeMap::new();
        // In reverse order, the first broker key with a value overwrites the others.
        for (key, broker_key, factor) in BROKER_KEYS.into_iter().rev() {
            let value = entries.iter().find(|entry| entry.name == broker_key).and_then(|entry| entry.value.clone());
            let Some(value) = value else { continue };
            // -1 means no limit in every unit, so it must not be scaled. A value that is no number stays as it is.
            let scaled = value.parse::<i64>().map(|number| number.saturating_mul(factor).max(-1).to_string());
            defaults.insert(key.to_owned(), scaled.unwrap_or(value));
        }
        Ok(defaults)
    }
}

/// The lowest and the highest replication factor among a topic's partitions, once these reassignments are complete.
fn replica_counts(topic: &TopicDescription, reassignments: &BTreeMap<TopicPartition, Reassignment>) -> (i16, i16) {
    let mut counts = (i16::MAX, 0);
    for partition in &topic.partitions {
        let count = match reassignments.get(&TopicPartition::new(topic.name.as_str(), partition.partition)) {
            Some(reassignment) => reassignment.replicas.len().saturating_sub(reassignment.removing.len()),
            None => partition.replicas.len(),
        };
        counts = (counts.0.min(count as i16), counts.1.max(count as i16));
    }
    counts
}

/// Keeps the few entries that a plan reads.
fn settings(entries: Vec<ConfigEntry>) -> Vec<Setting> {
    let mut settings = Vec::new();
    for entry in entries {
        // A read-only entry, such as `FORMER_IDS`, is one that the broker derives. The user has not set it.
        let is_override = entry.source == ConfigSource::DynamicTopic && !entry.is_read_only;
        let is_needed = is_override || entry.name == FORMER_IDS || WATCHED_KEYS.contains(&entry.name.as_str());
        if let Some(value) = entry.value.filter(|_| is_needed) {
            settings.push(Setting { key: entry.name, value, kind: entry.kind, is_override });
        }
    }
    settings
}
