//! The coordinators' options, from the broker's settings. The limit on a batch is not among them: each coordinator's
//! runtime takes it from its own topic before it handles a request or a timeout.

use std::sync::Arc;

use batch::Codec;
use config::Settings;
use controller_client::live_config::{LiveConfig, set_for};
use groups::{Assignor, ConsumerOptions, GroupOptions, MigrationPolicy, ShareOptions, StreamsOptions};
use metadata::{ClusterImage, ConfigResource};
use shares::coordinator::CoordinatorOptions;
use transactions::TransactionOptions;
use types::Str;

/// Members that start together should share the first generation. A member that already has its partitions learns of
/// the others only seconds later, at its first heartbeat.
const MIN_INITIAL_DELAY_MS: i32 = 3;

/// The settings of group coordinators, with the overrides that individual groups have in the metadata `image`.
pub fn group_options(settings: &Settings, live: &LiveConfig, image: &ClusterImage) -> GroupOptions {
    // `None` gives the values for groups without configs of their own. `live` has the broker's dynamic configs, and
    // `set_for` gives those of a group.
    let defaults = live.group_options(settings, None);
    let of_group =
        |name: &Str| live.group_options(settings, Some(&set_for(image, &ConfigResource::group(name.clone()))));
    // Each `_of_group` map below has an entry only for the groups that have configs.
    let configured: Vec<_> = image.configured_groups().map(|name| (name, of_group(name))).collect();
    GroupOptions {
        min_session_timeout_ms: settings.get_int("group.min.session.timeout.ms"),
        max_session_timeout_ms: settings.get_int("group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: settings.get_int("group.initial.rebalance.delay.ms").max(MIN_INITIAL_DELAY_MS),
        max_group_size: settings.get_int("group.max.size").min(settings.get_int("vltava.max.group.members")) as usize,
        consumer: consumer_options(settings, &defaults),
        consumer_of_group: Arc::new(
            configured.iter().map(|(name, own)| (Str::clone(name), consumer_options(settings, own))).collect(),
        ),
        streams: streams_options(settings, &defaults),
        streams_of_group: Arc::new(
            configured.iter().map(|(name, own)| (Str::clone(name), streams_options(settings, own))).collect(),
        ),
        share: share_options(settings, &defaults),
        share_of_group: Arc::new(
            configured.iter().map(|(name, own)| (Str::clone(name), share_options(settings, own))).collect(),
        ),
        // This is the longest time for which the coordinator may delay the response to a heartbeat.
        heartbeat_hold_ms: defaults.vltava_heartbeat_hold_ms,
        heartbeat_hold_ms_of_group: Arc::new(
            configured.iter().map(|(name, own)| (Str::clone(name), own.vltava_heartbeat_hold_ms)).collect(),
        ),
        offset_metadata_max_bytes: settings.get_int("offset.metadata.max.bytes") as usize,
        offsets_retention_ms: i64::from(settings.get_int("offsets.retention.minutes")) * 60_000,
        retention_check_interval_ms: settings.get_long("offsets.retention.check.interval.ms"),
        codec: Codec::from_id(settings.get_int("offsets.topic.compression.codec") as u8).unwrap_or_default(),
        // The first limit is for one partition of the offsets topic, and the second for all coordinators of this node.
        max_groups: settings.get_int("vltava.max.groups") as usize,
        max_groups_of_node: settings.get_int("vltava.max.groups.per.node") as usize,
        max_member_bytes: settings.get_long("vltava.group.memory.bytes") as usize,
        max_offset_bytes: settings.get_long("vltava.offset.memory.bytes") as usize,
        // The coordinator's runtime fills in the batch limit and the compression of the offsets topic.
        ..GroupOptions::default()
    }
}

/// Takes one group's own settings from the image.
pub(super) fn update_group(
    options: &mut GroupOptions,
    name: &Str,
    settings: &Settings,
    live: &LiveConfig,
    image: &ClusterImage,
) {
    let consumers = Arc::make_mut(&mut options.consumer_of_group);
    let streams = Arc::make_mut(&mut options.streams_of_group);
    let shares = Arc::make_mut(&mut options.share_of_group);
    let holds = Arc::make_mut(&mut options.heartbeat_hold_ms_of_group);
    let set = set_for(image, &ConfigResource::group(name.clone()));
    // A group without configs uses the broker's values.
    if set.is_empty() {
        consumers.remove(name);
        streams.remove(name);
        shares.remove(name);
        holds.remove(name);
        return;
    }

    let own = live.group_options(settings, Some(&set));
    consumers.insert(name.clone(), consumer_options(settings, &own));
    streams.insert(name.clone(), streams_options(settings, &own));
    shares.insert(name.clone(), share_options(settings, &own));
    holds.insert(name.clone(), own.vltava_heartbeat_hold_ms);
}

/// The settings of a group of the consumer protocol: the broker's, with the group's overrides.
fn consumer_options(settings: &Settings, own: &config::GroupOptions) -> ConsumerOptions {
    // A group's value is limited to the broker's `min` and `max` keys. `clamp` panics if they cross, so the minimum
    // wins.
    let within = |value: i32, key: &str| {
        let bound = |end: &str| settings.get_int(&format!("group.consumer.{end}.{key}"));
        value.clamp(bound("min"), bound("max").max(bound("min")))
    };
    let assignors = settings.get_list("group.consumer.assignors");
    ConsumerOptions {
        session_timeout_ms: within(own.consumer_session_timeout_ms, "session.timeout.ms"),
        heartbeat_interval_ms: within(own.consumer_heartbeat_interval_ms, "heartbeat.interval.ms"),
        assignment_interval_ms: within(own.consumer_assignment_interval_ms, "assignment.interval.ms"),
        max_group_size: settings.get_int("group.consumer.max.size").min(settings.get_int("vltava.max.group.members"))
            as usize,
        assignors: assignors.iter().filter_map(|name| Assignor::named(name)).collect(),
        migration: MigrationPolicy::named(settings.get_str("group.consumer.migration.policy"))
            .unwrap_or(MigrationPolicy::Bidirectional),
        regex_refresh_interval_ms: settings.get_int("group.consumer.regex.refresh.interval.ms"),
    }
}

/// The settings of a streams group, within the broker's bounds.
fn streams_options(settings: &Settings, own: &config::GroupOptions) -> StreamsOptions {
    // The minimum wins if the bounds cross, because `clamp` would panic.
    let within = |value: i32, key: &str| {
        let bound = |end: &str| settings.get_int(&format!("group.streams.{end}.{key}"));
        value.clamp(bound("min"), bound("max").max(bound("min")))
    };
    let max_size = settings.get_int("group.streams.max.size").min(settings.get_int("vltava.max.group.members"));
    let standbys = own.streams_num_standby_replicas.min(settings.get_int("group.streams.max.standby.replicas"));
    StreamsOptions {
        session_timeout_ms: within(own.streams_session_timeout_ms, "session.timeout.ms"),
        heartbeat_interval_ms: within(own.streams_heartbeat_interval_ms, "heartbeat.interval.ms"),
        assignment_interval_ms: within(own.streams_assignment_interval_ms, "assignment.interval.ms"),
        initial_rebalance_delay_ms: own.streams_initial_rebalance_delay_ms,
        standby_replicas: standbys as usize,
        max_group_size: max_size as usize,
    }
}

/// The settings of a share group, within the broker's bounds.
fn share_options(settings: &Settings, own: &config::GroupOptions) -> ShareOptions {
    // The minimum wins if the bounds cross, because `clamp` would panic.
    let within = |value: i32, key: &str| {
        let bound = |end: &str| settings.get_int(&format!("group.share.{end}.{key}"));
        value.clamp(bound("min"), bound("max").max(bound("min")))
    };
    let mut options = ShareOptions::default();
    options.session_timeout_ms = within(own.share_session_timeout_ms, "session.timeout.ms");
    options.heartbeat_interval_ms = within(own.share_heartbeat_interval_ms, "heartbeat.interval.ms");
    options.assignment_interval_ms = within(own.share_assignment_interval_ms, "assignment.interval.ms");
    options.max_retry_backoff_ms = settings.get_int("group.share.initialize.retry.interval.ms");
    options.max_group_size =
        settings.get_int("group.share.max.size").min(settings.get_int("vltava.max.group.members")) as usize;
    options
}

/// The settings of share coordinators.
pub fn share_coordinator_options(settings: &Settings) -> CoordinatorOptions {
    let mut options = CoordinatorOptions::default();
    options.updates_per_snapshot = settings.get_int("share.coordinator.snapshot.update.records.per.snapshot") as usize;
    options.cold_snapshot_interval_ms = settings.get_long("share.coordinator.cold.partition.snapshot.interval.ms");
    options.prune_interval_ms = settings.get_long("share.coordinator.state.topic.prune.interval.ms");
    options.codec_id = settings.get_int("share.coordinator.state.topic.compression.codec") as u8;
    // Share state counts against the memory limit for committed offsets.
    options.max_bytes = settings.get_long("vltava.offset.memory.bytes") as usize;
    options
}

/// The settings of transaction coordinators, at this level of `transaction.version`.
pub fn transaction_options(settings: &Settings, transaction_version: i16) -> TransactionOptions {
    TransactionOptions {
        max_timeout_ms: settings.get_int("transaction.max.timeout.ms"),
        abort_interval_ms: settings.get_int("transaction.abort.timed.out.transaction.cleanup.interval.ms").into(),
        id_expiration_ms: settings.get_int("transactional.id.expiration.ms").into(),
        expiration_check_interval_ms: settings
            .get_int("transaction.remove.expired.transaction.cleanup.interval.ms")
            .into(),
        transaction_version,
        max_transactional_ids: settings.get_int("vltava.max.transactional.ids") as usize,
        max_bytes: settings.get_long("vltava.transaction.memory.bytes") as usize,
        // `hold_ms` is how long a request waits for the previous transaction to complete.
        hold_ms: settings.get_int("add.partitions.to.txn.retry.backoff.max.ms").into(),
        ..TransactionOptions::default()
    }
}
