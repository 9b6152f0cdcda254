//! The state and the lag of a mirror's topics, from the metadata and the brokers' reports. A mirror copies topics from
//! another cluster, the source, to this one.

use metadata::image::mirror::{TopicState, key};
use types::{NO_OFFSET, Offset, Str};
use wire::mirror_response::{Mirror, Partition, Setting, Topic};

use super::gather::Gathered;
use super::view::{LocalTopic, MirrorState, PAUSED, View};
use super::{Key, cleanup, holes, settings};

/// Describes a mirror for `vltava mirrors describe`. `status` has the merged reports of the brokers.
pub(super) fn describe(view: &View, status: &Gathered) -> Mirror {
    // The mirror stores its state under config keys too. Those are not shown as settings.
    let shown = settings::without_state(&view.stored).into_iter();
    // The time since the group offsets were copied is -1 if that has not happened yet.
    let (sync_age_ms, group_count) = status.synced.unwrap_or((-1, 0));
    // `errors` are from brokers that have not reported, and `problems` are those that the others have reported.
    let problems = status.errors.iter().map(|error| &error.message).chain(&status.problems);
    // `settings::shown` masks the secrets. `suspension_warning` reports the topics whose cleanup is suspended, because
    // they have failed over with configs that the source has not confirmed.
    let mut mirror = Mirror {
        name: view.name.clone(),
        state: view.state_name().into(),
        source_cluster_id: view.stored.get(key::SOURCE_CLUSTER).cloned().unwrap_or_default(),
        settings: shown
            .map(|(name, value)| Setting { value: settings::shown(&name, &value).into(), name, ..Setting::default() })
            .collect(),
        problems: cleanup::suspension_warning(view).into_iter().chain(problems.cloned()).collect(),
        sync_age_ms,
        group_count,
        topics: view.topics.values().map(|topic| describe_topic(topic, view.state(), status)).collect(),
        ..Mirror::default()
    };
    // The client learns whether every broker is recent enough to report the mirror's problems as conditions.
    mirror.set_raises_conditions(!status.lacks_conditions);
    mirror
}

/// By partition, the offset from which the source may have other records than the copy, or -1. See
/// [`key::DIVERGED_AT`]. It is empty if no partition has diverged.
pub(super) fn divergence(topic: &LocalTopic, status: &Gathered) -> Vec<Offset> {
    // A failed leader reports the offset of its divergence in `committed_end`.
    let found = |key: Key| {
        status.leaders.get(&key).filter(|leader| leader.has_failed).map_or(NO_OFFSET, |leader| leader.committed_end)
    };
    let found: Vec<Offset> = topic.keys().into_iter().map(found).collect();
    // The leaders' reports count until the failure has been stored in the topic's state.
    let is_new = topic.stored.state() == TopicState::Mirroring && found.iter().any(|offset| *offset >= 0);
    if is_new { found } else { topic.stored.offsets(key::DIVERGED_AT) }
}

/// Describes one topic. `mirror_state` matters only if it is `Paused`, so `Active` shows the topic's own state. An
/// offset or a lag that is not known is -1.
pub(super) fn describe_topic(topic: &LocalTopic, mirror_state: MirrorState, status: &Gathered) -> Topic {
    // `stored` is the topic's mirror state in the metadata. A key is the topic's name and a partition's number.
    // `leaders` has the report of each partition's leader in this cluster, if there is one.
    let stored = &topic.stored;
    let keys = topic.keys();
    let leaders: Vec<_> = keys.iter().map(|key| status.leaders.get(key)).collect();
    // A stopped topic has been switched: it is writable, and is not copied any more. The switch has stored, by
    // partition, where the copied records end, the source's end offset, and the number of transactions it aborted.
    let is_stopped = stored.state() == TopicState::Stopped;
    let [common_ends, source_ends, aborted] =
        [key::COMMON_ENDS, key::SOURCE_ENDS, key::ABORTED].map(|key| stored.offsets(key));
    let at = |values: &[Offset], index: usize| values.get(index).copied().unwrap_or(NO_OFFSET);

    // Partitions that were added after the switch were never mirrored. The source's end offset is the highest that a
    // broker has reported or that the switch has stored.
    let partitions =
        keys.iter().enumerate().take(if is_stopped { common_ends.len() } else { keys.len() }).map(|(index, key)| {
            Partition {
                partition_index: key.1,
                end_offset: if is_stopped {
                    at(&common_ends, index)
                } else {
                    leaders[index].map_or(NO_OFFSET, |leader| leader.high_watermark)
                },
                source_end_offset: status
                    .source_ends
                    .get(key)
                    .copied()
                    .unwrap_or(NO_OFFSET)
                    .max(at(&source_ends, index)),
                aborted_transactions: at(&aborted, index).max(0),
                ..Partition::default()
            }
        });
    let partitions: Vec<_> = partitions.collect();

    let diverged = divergence(topic, status);
    // A partition's lag in records, or `None` if either offset is unknown.
    let lag = |partition: &Partition| {
        // After a divergence, the copy's records from that offset on do not count.
        let common = Some(at(&diverged, partition.partition_index as usize))
            .filter(|at| *at >= 0)
            .unwrap_or(partition.end_offset);
        (common.min(partition.source_end_offset) >= 0).then(|| (partition.source_end_offset - common).max(0))
    };
    // The largest lag in time, or `None` if that of any partition is unknown.
    let lag_ms = leaders.iter().try_fold(0, |largest, leader| {
        let lag_ms = leader.as_ref()?.lag_ms;
        (lag_ms >= 0).then(|| lag_ms.max(largest))
    });

    // The error of a failed partition takes precedence over a transient one.
    let troubled =
        leaders.iter().flatten().filter(|leader| !leader.error.is_empty()).min_by_key(|leader| !leader.has_failed);
    let error = troubled.map(|leader| Str::from(format!("partition {}: {}", leader.partition, leader.error)));
    let (state, error) = match stored.state() {
        TopicState::Mirroring if troubled.is_some_and(|leader| leader.has_failed) => (TopicState::Failed.name(), error),
        TopicState::Mirroring if mirror_state == MirrorState::Paused => (PAUSED, None),
        TopicState::Mirroring if error.is_some() => ("stalled", error),
        TopicState::Mirroring if leaders.contains(&None) => {
            ("stalled", Some("a partition has no leader: run `vltava cluster health`".into()))
        }
        state => (state.name(), Some(stored.text(key::ERROR).into())),
    };

    let mut described = Topic {
        name: topic.image.name.clone(),
        state: Str::from_static(state),
        error: error.unwrap_or_default(),
        source_topic_id: stored.source_topic_id(),
        lag_records: partitions
            .iter()
            .try_fold(0, |sum: i64, partition| Some(sum.saturating_add(lag(partition)?)))
            .unwrap_or(-1),
        // A topic that is not mirroring shows the lag that was stored at its switch, or -1 before the switch.
        lag_ms: lag_ms.filter(|_| stored.state() == TopicState::Mirroring).unwrap_or(stored.number(key::LAG_MS)),
        // For a stopped topic, `COMPLETE_MS` is the time of the switch.
        stopped_at_ms: if is_stopped { stored.number(key::COMPLETE_MS) } else { -1 },
        partitions,
        ..Topic::default()
    };
    // These are the offsets that the source has deleted before they were copied.
    if let count @ 1.. = stored.number(holes::SKIPPED) {
        described.set_skipped_offsets(count.to_string());
    }
    described
}
