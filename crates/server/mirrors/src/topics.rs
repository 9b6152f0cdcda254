//! Decides which topics and partitions to create, and keeps the local leader epochs above the source's.
//!
//! Batches keep the source's leader epochs. Clients ignore metadata with a lower epoch than they have seen in a batch,
//! and followers do not append batches from a higher one.

use metadata::image::Configs;
use metadata::image::mirror::{TopicState, key};
use metadata::{ConfigResource, Refusal};
use types::{LeaderEpoch, Str};
use wire::metadata_response::Topic as SourceTopic;
use wire::mirror_update::Topic as TopicUpdate;

use super::copy::{Stop, check_identity};
use super::source::{self, Source, SourceTopics};
use super::view::{LocalTopic, View, entry};
use super::watch::Problem;
use super::{Result, configs, invalid, switched, tombstones, unavailable};

/// The local epochs are raised this far above the source's, when half of that distance is left.
const EPOCH_MARGIN: LeaderEpoch = 1_000;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) updates: Vec<TopicUpdate>,
    /// Selected topics that exist here outside any mirror, as they would be created.
    pub(super) conflicts: Vec<TopicUpdate>,
    pub(super) notes: Vec<Str>,
    pub(super) problems: Vec<Problem>,
}

impl Plan {
    /// Adds a problem that an operator must correct.
    pub(super) fn add_problem(&mut self, topic: &Str, problem: &str) {
        self.add_error(topic, &invalid(problem));
    }

    pub(super) fn add_error(&mut self, topic: &Str, error: &Refusal) {
        self.problems.push(Problem::of_topic(topic, error));
    }
}

/// The source's topics that the mirror has or selects.
/// It also notes in `source` whether that has the topic `_vltava_owners`, and which patterns match nothing.
pub(super) async fn list(source: &mut Source, view: &View) -> Result<SourceTopics> {
    // `None` requests all topics.
    let mut topics = source.metadata(None).await?;
    source.has_owners = topics.contains_key(super::passwords::OWNERS_TOPIC);
    // A pattern has done its job if the source has deleted the topic since, so the mirror's topics count as matches.
    let names = topics.keys().filter(|name| !name.starts_with("__")).chain(view.topics.keys());
    // An exclusion may also be meant for a topic of this cluster, so those names are passed too.
    source.unmatched = source.settings.unmatched_topics(&names.collect::<Vec<_>>(), view.image.topic_names());
    // A topic that this mirror has switched belongs to this cluster, and is not added again.
    topics.retain(|name, topic| {
        view.topics.contains_key(name)
            || (!topic.is_internal && source.settings.selects_topic(name) && !switched::contains(view, name))
    });
    Ok(topics)
}

/// Decides the updates that make the mirror's topics follow the source's `topics`. `view` is a snapshot of this
/// cluster's metadata and of the mirror's state in it. The source's configs are read for new topics, and with
/// `all_configs` also for those that are being copied.
pub(super) async fn plan(
    source: &mut Source,
    view: &View,
    topics: &SourceTopics,
    all_configs: bool,
    now_ms: impl Fn() -> i64,
) -> Result<Plan> {
    // `view.topics` has the topics that the mirror has already, each with the state that it has `stored` for it.
    let is_due = |name: &&Str| {
        view.topics.get(*name).is_none_or(|topic| all_configs && topic.stored.state() == TopicState::Mirroring)
    };
    let names: Vec<Str> = topics.keys().filter(is_due).cloned().collect();

    // `configs::read` collects its warnings in `source`, so those of earlier reads are dropped.
    source.config_warnings.clear();
    let mut described = configs::read(source, &names).await?;
    let mut plan = Plan { notes: configs::take_warnings(source), ..Plan::default() };

    for (name, topic) in topics {
        // The result is `Ok(None)` for a topic whose configs were not read.
        let configs = described.remove(name).transpose();
        if let Some(local) = view.topics.get(name) {
            // Without its configs, a mirrored topic still follows the source's partitions and leader epochs.
            let configs = configs.inspect_err(|error| plan.add_error(name, error)).unwrap_or_default();
            plan.updates.extend(follow(source, view, local, topic, configs.as_ref(), now_ms()));
            continue;
        }

        // The topic is new. `check` turns the error in its metadata into a message, which names this ACL for a denial.
        let configs = source::check(topic.error_code, "Read on the topic").and(configs);
        let configs =
            configs.and_then(|configs| configs.ok_or_else(|| unavailable("the source did not return its configs")));
        match (configs, view.image.read_only_topic(name)) {
            // Another mirror already copies into a topic with this name.
            (_, Some(other)) => {
                plan.add_problem(name, &format!("mirror {} has it; add it to topics.exclude", other.mirror()))
            }
            (Err(error), _) => plan.add_error(name, &error),
            (Ok(configs), None) => {
                // A name that is taken here is a conflict, which the caller turns into a problem or an update.
                let list = if view.image.topic(name).is_some() { &mut plan.conflicts } else { &mut plan.updates };
                list.push(add(source, view, name, topic, &configs, now_ms()));
            }
        }
    }
    Ok(plan)
}

fn highest_epoch(topic: &SourceTopic) -> LeaderEpoch {
    topic.partitions.iter().map(|partition| partition.leader_epoch).fold(0, LeaderEpoch::max)
}

/// The update that adds a source's topic to the mirror, and creates it unless it exists here.
fn add(source: &Source, view: &View, name: &Str, topic: &SourceTopic, configs: &Configs, now_ms: i64) -> TopicUpdate {
    let local = view.image.topic(name);
    let epochs = local.iter().flat_map(|topic| topic.partitions.values()).map(|partition| partition.leader_epoch);
    // An existing topic is first rewound: truncated to the records that the source has too.
    let state = if local.is_some() { TopicState::Rewinding } else { TopicState::Mirroring };
    // Local leaders get at least `FIRST_LOCAL_EPOCH`. `COMPLETE_MS` is the time up to which the copy has missed no
    // tombstone or transaction marker.
    let entries = vec![
        entry(key::MIRROR, &view.name),
        entry(key::SOURCE_CLUSTER, &source.cluster_id),
        entry(key::SOURCE_TOPIC, topic.topic_id),
        entry(key::FIRST_LOCAL_EPOCH, epochs.fold(highest_epoch(topic), LeaderEpoch::max).saturating_add(EPOCH_MARGIN)),
        entry(key::COMPLETE_MS, now_ms),
        entry(key::STATE, state.name()),
    ];
    // By default, as many replicas as the source has, but at least three, as far as there are brokers.
    let at_source = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0);
    let replication_factor = match source.settings.replication_factor {
        -1 => at_source.max(3).min(view.image.brokers().len()) as i16,
        factor => factor,
    };

    let mut update = TopicUpdate {
        name: name.detached(),
        // A zero id shows the controller that the topic does not exist here.
        topic_id: view.image.topic_id(name).unwrap_or_default(),
        partition_count: topic.partitions.len() as i32,
        replication_factor,
        entries,
        ..TopicUpdate::default()
    };
    // The topic has no earlier copy of its configs, so all are taken.
    configs::merge(&mut update, &source.settings, configs, None);
    update
}

/// The update for a mirrored topic whose partitions, leader epochs or configs have changed at the source, if any. The
/// topic fails if the source has created it again.
fn follow(
    source: &Source,
    view: &View,
    local: &LocalTopic,
    topic: &SourceTopic,
    configs: Option<&Configs>,
    now_ms: i64,
) -> Option<TopicUpdate> {
    // This checks that the source still has the topic with the id that was copied so far.
    match check_identity(Some(topic), local.stored.source_topic_id()) {
        _ if local.stored.state() != TopicState::Mirroring => return None,
        Err(Stop::Fail(reason)) => return Some(local.fail(&reason, now_ms)),
        // The partitions' leaders get the same error from the source, and report it.
        Err(Stop::Retry(_) | Stop::Blocked(_)) => return None,
        Ok(_) => {}
    }

    // The update starts without entries, which are the changes to the topic's stored state.
    let mut update = TopicUpdate { partition_count: topic.partitions.len() as i32, ..local.update(Vec::new()) };
    let first_local = local.stored.first_local_epoch();
    if highest_epoch(topic).saturating_add(EPOCH_MARGIN / 2) > first_local {
        update.entries.push(entry(key::FIRST_LOCAL_EPOCH, highest_epoch(topic).saturating_add(EPOCH_MARGIN)));
    }
    if let Some(configs) = configs {
        // A change of the source's `delete.retention.ms` is recorded, because the earlier value still counts for a
        // while.
        update.entries.extend(tombstones::observe(&local.stored, configs, now_ms));
        let own = view.image.configs_of(&ConfigResource::topic(&local.image.name)).cloned().unwrap_or_default();
        configs::merge(&mut update, &source.settings, configs, Some((&local.stored, &own)));
    }

    // Even an update without entries makes the controller add the missing partitions, and raise their leader epochs.
    let partitions = &local.image.partitions;
    let is_behind = topic.partitions.len() > partitions.len()
        || partitions.values().any(|partition| partition.leader_epoch < first_local);
    (is_behind || !update.entries.is_empty()).then_some(update)
}
