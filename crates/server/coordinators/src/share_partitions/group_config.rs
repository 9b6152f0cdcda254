//! The settings of one share group, resolved again only when its metadata changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{IsolationLevel, OffsetReset};
use controller_client::live_config::{LiveConfig, set_for};
use metadata::features::SHARE_VERSION;
use metadata::{ClusterImage, ConfigResource};
use replica_manager::partition::Isolation;
use shares::partition::Options;
use types::{Offset, Str, TimestampMs};

use super::ShareParts;

/// The level of `share.version` that enables dead letters.
const DEAD_LETTERS_SINCE: i16 = 2;

#[derive(Clone, Debug)]
pub(super) struct GroupConfig {
    pub(super) options: Options,
    pub(super) isolation: Isolation,
    pub(super) reset: OffsetReset,
    pub(super) dead_letter_topic: Str,
    /// Whether a dead letter has a copy of the original record.
    pub(super) copies_records: bool,
    /// The metadata offset at which `source` was last compared.
    offset: Offset,
    /// The group's overrides, and the level of `share.version`.
    source: (Option<Arc<BTreeMap<Str, Str>>>, i16),
}

/// The time up to which an operator has dismissed the reports about a group's deleted records, or 0. These are
/// records that retention or DeleteRecords removed before the group finished them.
pub(super) fn dismissed_ms(image: &ClusterImage, group: &Str) -> TimestampMs {
    let value = image.config(&ConfigResource::group(group.clone()), "vltava.share.deleted.records.dismissed.ms");
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}

impl GroupConfig {
    /// Resolves the group's configs, with the broker's as defaults. `parts` has the broker's settings and metadata.
    pub(super) fn of(parts: &ShareParts, group: &Str) -> GroupConfig {
        // The offset is read first, so that `refresh` notices metadata that is published after `image` was taken.
        let offset = parts.cluster.published_offset();
        let image = parts.cluster.image();
        let settings = &parts.settings;
        let resource = ConfigResource::group(group.clone());
        let level = image.feature_level(SHARE_VERSION);
        // `set_for` returns the configs that are set on the group itself.
        let resolved =
            LiveConfig::of(&image, settings.node_id()).group_options(settings, Some(&set_for(&image, &resource)));

        // A group's value is limited to the broker's `min` and `max` keys.
        let within = |value: i32, key: &str| {
            let bound = |end: &str| settings.get_int(&format!("group.share.{end}.{key}"));
            value.min(bound("max")).max(bound("min"))
        };

        let mut options = Options::default();
        options.lock_ms = within(resolved.share_record_lock_duration_ms, "record.lock.duration.ms").into();
        options.delivery_limit = within(resolved.share_delivery_count_limit, "delivery.count.limit") as i16;
        options.max_locks = within(resolved.share_partition_max_record_locks, "partition.max.record.locks").into();
        options.allows_renewal = resolved.share_renew_acknowledge_enable;
        // The dead-letter topic receives the records that the group has given up on.
        options.has_dead_letters =
            level >= DEAD_LETTERS_SINCE && !resolved.errors_deadletterqueue_topic_name.is_empty();
        // Vltava's own settings delay the redelivery of a record, and its first delivery.
        options.backoff_ms = resolved.vltava_share_retry_backoff_ms;
        options.max_backoff_ms = resolved.vltava_share_retry_backoff_max_ms;
        options.delay_ms = resolved.vltava_share_delivery_delay_ms;

        GroupConfig {
            options,
            isolation: match resolved.share_isolation_level {
                IsolationLevel::ReadCommitted => Isolation::Committed,
                IsolationLevel::ReadUncommitted => Isolation::Uncommitted,
            },
            reset: resolved.share_auto_offset_reset,
            dead_letter_topic: resolved.errors_deadletterqueue_topic_name.into(),
            copies_records: resolved.errors_deadletterqueue_copy_record_enable,
            offset,
            source: (image.configs_of(&resource).cloned(), level),
        }
    }

    /// Returns true if the settings have changed.
    pub(super) fn refresh(&mut self, parts: &ShareParts, group: &Str) -> bool {
        let offset = parts.cluster.published_offset();
        // No new metadata has been published, so nothing can have changed.
        if std::mem::replace(&mut self.offset, offset) == offset {
            return false;
        }
        let image = parts.cluster.image();
        let overrides = image.configs_of(&ConfigResource::group(group.clone())).cloned();
        let has_changed = self.source != (overrides, image.feature_level(SHARE_VERSION));
        if has_changed {
            *self = GroupConfig::of(parts, group);
        }
        has_changed
    }
}
