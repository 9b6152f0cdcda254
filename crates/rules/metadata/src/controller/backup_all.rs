//! Applies `vltava.backup.all.topics`: to a new topic when it is created, and to existing topics on a timer.
//!
//! The backup is the cluster's copy in an object store. A topic gets there through configs that make it diskless, so
//! that the brokers upload its records as they arrive.

use std::time::Duration;

use state_machine::Now;
use types::Str;

use super::alter_configs;
use super::draft::Draft;
use super::options::ControllerOptions;
use super::soft::Soft;
use crate::image::{ClusterImage, ConfigResource, ConfigResourceType, Configs};
use crate::state::all_topics;

/// The interval between two checks of all topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the size of a batch of metadata records.
const MAX_TOPICS_AT_ONCE: usize = 200;

/// The value of a broker key for the whole cluster, or else in the controller's file.
pub(super) fn broker_value(image: &ClusterImage, options: &ControllerOptions, key: &str) -> Option<Str> {
    let dynamic = image.config(&ConfigResource::cluster(), key).cloned();
    dynamic.or_else(|| options.configs.default_value(ConfigResourceType::BROKER, key))
}

/// Whether the cluster writes a backup, and all topics are to be in it.
pub(super) fn is_on(image: &ClusterImage, options: &ControllerOptions) -> bool {
    options.configs.has_backup()
        && broker_value(image, options, all_topics::KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The configs that put this topic into the backup, if the setting is on.
pub(super) fn added_configs(draft: &Draft<'_>, name: &str, configs: &Configs) -> Vec<(Str, Str)> {
    if !is_on(draft.image(), draft.options()) {
        return Vec::new();
    }
    let local_retention = broker_value(draft.image(), draft.options(), "log.local.retention.ms");
    // The default, -2, stands for the topic's whole retention, so it is no local limit.
    let has_local_retention = local_retention.is_some_and(|value| value.trim() != "-2");
    all_topics::added_configs(name, configs, has_local_retention)
}

/// Puts existing topics into the backup, if the periodic check is due. `draft` collects the metadata records to write,
/// and its image has them applied. `soft` is the controller's in-memory state.
pub(super) fn add_existing_topics(draft: &mut Draft<'_>, soft: &mut Soft, now: Now) {
    if now.monotonic < soft.next_backup_check {
        return;
    }
    // The image in which the last check found nothing to change. It is taken out, so that it stays only if this check
    // confirms it.
    let checked = soft.backup_checked.take();
    if !is_on(draft.image(), draft.options()) {
        return;
    }
    soft.next_backup_check = now.monotonic + CHECK_INTERVAL;

    let before = draft.image().clone();
    if checked.is_some_and(|checked| checked.has_same_topics_and_configs(&before)) {
        soft.backup_checked = Some(Box::new(before));
        return;
    }

    let no_configs = Configs::new();
    let mut changed_topics = 0;
    for name in before.topic_names() {
        let resource = ConfigResource::topic(name);
        let configs = before.configs_of(&resource).map_or(&no_configs, |configs| &**configs);
        // An undecided topic is one whose own configs neither put it into the backup nor keep it out.
        if !all_topics::is_undecided(name, configs) {
            continue;
        }

        let changes = added_configs(draft, name, configs).into_iter().map(|(key, value)| (key, Some(value))).collect();
        // `roll_back` discards the records that the draft gets after this mark.
        let mark = draft.mark();
        // A topic whose configs conflict with the added ones is skipped. The brokers find it, and report the condition
        // `topic-not-backed-up` to the operator.
        if alter_configs::change(draft, &resource, changes).is_err() {
            draft.roll_back(mark);
            continue;
        }
        // This fails if the new configs exceed `vltava.metadata.memory.bytes`. Further topics would then fail too. The
        // changes of the earlier topics stay.
        if draft.check_growth(&before).is_err() {
            draft.roll_back(mark);
            return;
        }

        changed_topics += 1;
        if changed_topics == MAX_TOPICS_AT_ONCE {
            // The check is due again at once, and continues in another batch.
            soft.next_backup_check = now.monotonic;
            return;
        }
    }
    // Only an image without changes is remembered, because the records of changes may fail to commit.
    soft.backup_checked = (changed_topics == 0).then(|| Box::new(before));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use internal_records::{MetadataRecord, TopicRecord};
    use types::{ErrorCode, Uuid};

    use super::super::config_rules::{ConfigRules, EffectiveConfig};
    use super::*;
    use crate::Refusal;

    /// Has the setting on, and rejects and counts every change.
    #[derive(Default)]
    struct Rejecting(AtomicUsize);

    impl ConfigRules for Rejecting {
        fn check(&self, _: &ConfigResource, _: &Configs) -> Result<(), Refusal> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Err(Refusal::new(ErrorCode::InvalidConfig, "a conflict"))
        }

        fn has_backup(&self) -> bool {
            true
        }

        fn is_list(&self, _: ConfigResourceType, _: &str) -> bool {
            false
        }

        fn default_value(&self, _: ConfigResourceType, name: &str) -> Option<Str> {
            (name == all_topics::KEY).then(|| Str::from_static("true"))
        }

        fn effective_topic_configs(&self, _: &Configs, _: &ClusterImage) -> Vec<EffectiveConfig> {
            Vec::new()
        }
    }

    #[test]
    fn topics_are_checked_again_only_after_a_change() {
        let rules = Arc::new(Rejecting::default());
        let options = ControllerOptions { configs: rules.clone(), ..ControllerOptions::default() };
        let mut image = ClusterImage::default();
        let mut soft = Soft::default();
        let mut now = Now::default();

        for (number, name, expected_checks) in [(1, "orders", 1), (2, "later", 3)] {
            let topic_id = Uuid::from_random([number; 16]);
            let record = TopicRecord { name: name.into(), topic_id, ..Default::default() };
            image.apply(&MetadataRecord::Topic(record)).unwrap();
            for _ in 0..3 {
                now.monotonic += CHECK_INTERVAL;
                let mut draft = Draft::new(&image, &options, Vec::new());
                add_existing_topics(&mut draft, &mut soft, now);
                assert!(draft.into_records().is_empty());
                assert_eq!(rules.0.load(Ordering::Relaxed), expected_checks);
            }
        }
    }
}
