//! The keys of tiered and diskless topics: their values, the defaults of a diskless topic, and the rules between them.
//!
//! A tiered topic copies its closed segments to the object store. A diskless topic also replicates through the store.
//! The copy lag is the age, or the number of newer bytes, at which a closed segment is copied. A local retention of -2
//! means the total retention, and a retention of -1 means no limit.

use std::collections::BTreeMap;

use crate::error::ConfigError;
use crate::key::Scope;
use crate::layered::Layered;
use crate::settings::Settings;
use crate::topic_options::TopicOptions;

pub(crate) const DISKLESS: &str = "diskless.enable";
pub(crate) const DIRECT: &str = "vltava.diskless.direct";
const REMOTE: &str = "remote.storage.enable";

const DISKLESS_SEGMENT_BYTES: i64 = 128 << 20;
const DISKLESS_SEGMENT_MS: i64 = 3_600_000;
const DISKLESS_LOCAL_RETENTION_MS: i64 = 300_000;

/// The keys of each unit: the total retention, the local retention and the copy lag.
const LIMITS: [[&str; 3]; 2] = [
    ["retention.ms", "local.retention.ms", "remote.copy.lag.ms"],
    ["retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes"],
];

type Overrides = BTreeMap<String, String>;

/// When the records of a diskless topic go directly from the leader to its followers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DirectMode {
    /// A record is committed only when it is in the store.
    #[default]
    Never,
    /// When that is cheaper, or the store is slow.
    Auto,
    /// The store is a continuous backup.
    Always,
}

/// What a tiered or diskless topic has besides its [`TopicOptions`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteOptions {
    /// `diskless.enable`.
    pub diskless: bool,
    /// `vltava.diskless.direct`.
    pub direct: DirectMode,
    /// The effective `remote.copy.lag.ms`. A negative value means that age does not count.
    pub copy_lag_ms: i64,
    /// The effective `remote.copy.lag.bytes`. A negative value means that size does not count.
    pub copy_lag_bytes: i64,
}

impl RemoteOptions {
    /// Takes the arguments of [`TopicOptions::resolve`].
    pub fn resolve(overrides: &Overrides, broker_value: impl Fn(&str) -> Option<String>) -> RemoteOptions {
        // `Layered` reads the topic's override, then the broker key that it falls back to, then the default.
        let topic = Layered { scope: Scope::Topic, overrides, broker_value };
        let diskless = topic.boolean(DISKLESS);
        let [copy_lag_ms, copy_lag_bytes] = LIMITS.map(|keys| match keys.map(|key| topic.long(key)) {
            // A diskless topic copies its segments at once, and the lag has no meaning for a topic that is not tiered.
            _ if diskless || !topic.boolean(REMOTE) => 0,
            // A lag of -1 means the local retention, which in turn may be the total retention.
            [total, -2, -1] => total,
            [_, local, -1] => local,
            [_, _, lag] => lag,
        });
        let direct = match topic.text(DIRECT).as_str() {
            "auto" => DirectMode::Auto,
            "always" => DirectMode::Always,
            _ => DirectMode::Never,
        };
        RemoteOptions { diskless, direct, copy_lag_ms, copy_lag_bytes }
    }

    /// Whether a closed segment may be copied (KIP-1241), given the age of its newest record and the bytes after it.
    pub fn is_due<B: TryInto<i64>>(&self, age_ms: i64, newer_bytes: B) -> bool {
        // A timestamp in the future must not keep a segment on the disk.
        let is_old = self.copy_lag_ms >= 0 && !(0..self.copy_lag_ms).contains(&age_ms);
        // The range excludes a negative lag, with which the size does not count.
        is_old || (0..=newer_bytes.try_into().unwrap_or(i64::MAX)).contains(&self.copy_lag_bytes)
    }
}

fn is_true(overrides: &Overrides, key: &str) -> bool {
    overrides.get(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// The value of a key that a diskless topic does not set, if that differs from the inherited one.
pub(crate) fn diskless_default(
    name: &str,
    overrides: &Overrides,
    broker_value: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    if !is_true(overrides, DISKLESS) || overrides.contains_key(name) {
        return None;
    }
    // Without overrides, `Layered` returns the broker's value, or else the key's default.
    let inherited = || Layered { scope: Scope::Topic, overrides: &BTreeMap::new(), broker_value }.long(name);
    let at_most = |limit: i64| (inherited() > limit).then(|| limit.to_string());
    match name {
        REMOTE => Some("true".to_owned()),
        "segment.bytes" => at_most(DISKLESS_SEGMENT_BYTES),
        "segment.ms" => at_most(DISKLESS_SEGMENT_MS),
        "local.retention.ms" if inherited() == -2 => {
            let total = Layered { scope: Scope::Topic, overrides, broker_value }.long("retention.ms");
            // The default must not exceed a finite total retention, which `check` would reject. In that case -2 stays.
            (!(0..=DISKLESS_LOCAL_RETENTION_MS).contains(&total)).then(|| DISKLESS_LOCAL_RETENTION_MS.to_string())
        }
        _ => None,
    }
}

/// The rules between the keys of one topic.
/// `options` are its resolved values, and `broker_value` returns the value of a broker key on this node.
pub(crate) fn check(
    overrides: &Overrides,
    options: &TopicOptions,
    broker_value: &dyn Fn(&str) -> Option<String>,
) -> Result<(), ConfigError> {
    // A diskless topic is a tiered one whose segments must be copied.
    if is_true(overrides, DISKLESS) && (!options.remote_storage_enable || options.remote_log_copy_disable) {
        let reason = "a diskless topic needs remote.storage.enable=true and remote.log.copy.disable=false";
        return Err(ConfigError::conflict(DISKLESS, "true", reason));
    }
    if !options.remote_storage_enable {
        return Ok(());
    }

    let topic = Layered { scope: Scope::Topic, overrides, broker_value };
    for keys @ [total_key, local_key, lag_key] in LIMITS {
        let [total, local, lag] = keys.map(|key| topic.long(key));
        let local = if local == -2 { total } else { local };
        // A diskless topic copies its segments at once, so the broker's default lag cannot conflict with its retention.
        let has_lag = overrides.contains_key(lag_key) || !is_true(overrides, DISKLESS);
        // A negative retention is unlimited. So it exceeds any finite total, and no lag exceeds it. Without copying,
        // local segments expire by the total retention, so another local one would have no effect. A negative lag never
        // conflicts: -1 stands for the local retention.
        let (key, value, reason) = if total >= 0 && !(0..=total).contains(&local) {
            (local_key, local, format!("local retention must not exceed {total_key}, which is {total}"))
        } else if options.remote_log_copy_disable && local != total {
            (local_key, local, format!("with remote.log.copy.disable=true it must be -2 or equal {total_key}"))
        } else if has_lag && (0..lag).contains(&local) {
            (lag_key, lag, format!("it must not exceed {local_key}, which is {local}"))
        } else {
            continue;
        };
        return Err(ConfigError::conflict(key, value.to_string(), reason));
    }
    Ok(())
}

/// Whether a topic's own settings may change from `before`, which is empty for a new topic, to `after`.
///
/// Returns the values to store with them. A diskless topic stores `remote.storage.enable=true`, so that it keeps its
/// remote segments when `diskless.enable` is removed, and on Apache Kafka.
pub fn validate_topic_change(
    topic: &str,
    before: &Overrides,
    after: &Overrides,
    settings: &Settings,
) -> Result<Vec<(&'static str, &'static str)>, ConfigError> {
    // These rules apply only when the change turns the topic into a tiered or diskless one.
    if let Some(key) = [DISKLESS, REMOTE].into_iter().find(|key| is_true(after, key) && !is_true(before, key)) {
        // In Apache Kafka, a controller has only the key that enables tiered storage, and the brokers have the plug-in.
        // So a controller with that key assumes that the brokers have a store.
        let brokers_have_store = !settings.is_broker() && settings.get_bool("remote.log.storage.system.enable");
        if !settings.has_store() && !brokers_have_store {
            let reason = "the cluster has no object store; set vltava.store.url on every broker and controller";
            return Err(ConfigError::conflict(key, "true", reason));
        }
        if types::is_internal(topic) || topic == "__remote_log_metadata" {
            return Err(ConfigError::conflict(key, "true", "internal topics stay on local disks"));
        }
    }

    let is_remote = |overrides| is_true(overrides, REMOTE) || is_true(overrides, DISKLESS);
    if is_remote(before) && !is_remote(after) && !is_true(after, "remote.log.delete.on.disable") {
        let reason = "this would delete the topic's remote segments. To keep them, set remote.storage.enable=true and \
                      remote.log.copy.disable=true. To delete them, also set remote.log.delete.on.disable=true";
        return Err(ConfigError::conflict(REMOTE, "false", reason));
    }

    Ok(Vec::from_iter((is_true(after, DISKLESS) && !after.contains_key(REMOTE)).then_some((REMOTE, "true"))))
}
