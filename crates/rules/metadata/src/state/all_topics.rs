//! `vltava.backup.all.topics`: which topics it puts into the backup, and with which configs.
//!
//! The configs are stored with each topic. So removing the setting changes no topic and deletes nothing, and a node
//! that does not know the setting treats the topics as all other nodes do.
//!
//! The backup is the cluster's copy in an object store. A topic gets there by being *diskless* (`diskless.enable`),
//! which makes its leaders upload its records continuously. Despite the name, the brokers' disks can keep them too.

use types::Str;

use super::topics::{DISKLESS, is_true};
use crate::image::Configs;

/// The cluster-wide key.
pub const KEY: &str = "vltava.backup.all.topics";

const DIRECT: &str = "vltava.diskless.direct";
const REMOTE: &str = "remote.storage.enable";
const LOCAL_RETENTION_MS: &str = "local.retention.ms";
const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
/// As a local retention, this value stands for the retention of the whole log.
const WHOLE_LOG: &str = "-2";

/// Whether the topic could be in the backup, and its own configs neither put it there nor keep it out.
pub fn is_undecided(name: &str, configs: &Configs) -> bool {
    let is_internal = types::is_internal(name) || name == "__remote_log_metadata";
    let declines_tiering = configs.contains_key(REMOTE) && !is_true(configs, REMOTE);
    // Any value of `diskless.enable` is a decision, even `false`.
    let has_decided = configs.contains_key(DISKLESS) || declines_tiering || is_true(configs, "remote.log.copy.disable");
    !is_internal && !has_decided
}

/// The configs that put an undecided topic into the backup. Producers do not wait for the store, and the disks keep
/// what they kept before.
///
/// `brokers_limit_local_time` says whether the brokers have a `log.local.retention.ms` of their own.
pub fn added_configs(name: &str, configs: &Configs, brokers_limit_local_time: bool) -> Vec<(Str, Str)> {
    if !is_undecided(name, configs) {
        return Vec::new();
    }

    // With `always`, the followers fetch directly from the leader, ahead of the upload. So the leader acknowledges a
    // write without waiting for the store.
    let mut added = vec![(DISKLESS, "true"), (DIRECT, "always")];
    if !is_true(configs, REMOTE) {
        // The brokers' local retention has not applied to a classic topic, which is neither tiered nor diskless. So its
        // disks keep the whole log.
        added.extend([(LOCAL_RETENTION_MS, WHOLE_LOG), (LOCAL_RETENTION_BYTES, WHOLE_LOG)]);
    } else if !brokers_limit_local_time {
        // A diskless topic's default is five minutes, which would shorten what this tiered topic keeps on the disks.
        added.push((LOCAL_RETENTION_MS, WHOLE_LOG));
    }
    // The topic's own values win.
    added.retain(|(key, _)| !configs.contains_key(*key));
    added.into_iter().map(|(key, value)| (Str::from_static(key), Str::from_static(value))).collect()
}

/// The configs that keep a topic in the backup when a change omits them, as a replacement of all its configs does.
/// `present` are its configs before the change, and `configs` those after it.
pub fn kept_configs(name: &str, present: &Configs, configs: &Configs) -> Vec<(Str, Str)> {
    if !is_true(present, DISKLESS) || !is_undecided(name, configs) {
        return Vec::new();
    }

    // The mode stays as it is, because it decides what an acknowledgement promises.
    let is_kept = |key: &str, value: &str| match key {
        DISKLESS | DIRECT => true,
        LOCAL_RETENTION_MS | LOCAL_RETENTION_BYTES => value == WHOLE_LOG,
        _ => false,
    };
    let mut kept = present.clone();
    kept.retain(|key, value| is_kept(key.as_str(), value.as_str()) && !configs.contains_key(key));
    kept.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(text: &str) -> Configs {
        text.split_whitespace().filter_map(|it| it.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    fn added(name: &str, own: &str, brokers_limit_local_time: bool) -> Configs {
        added_configs(name, &configs(own), brokers_limit_local_time).into_iter().collect()
    }

    #[test]
    fn disks_keep_what_they_kept_before() {
        let uploads = "diskless.enable=true vltava.diskless.direct=always";
        let whole_log = configs(&format!("{uploads} local.retention.ms=-2 local.retention.bytes=-2"));
        assert_eq!(added("orders", "", true), whole_log);
        assert_eq!(added("orders", "cleanup.policy=compact", false), whole_log);

        let tiered = "remote.storage.enable=true";
        assert_eq!(added("orders", tiered, true), configs(uploads));
        assert_eq!(added("orders", tiered, false), configs(&format!("{uploads} local.retention.ms=-2")));
        assert_eq!(added("orders", &format!("{tiered} local.retention.ms=5"), false), configs(uploads));
    }

    #[test]
    fn internal_topics_and_decisions_of_the_operator_stay() {
        for name in ["__consumer_offsets", "__transaction_state", "__share_group_state", "__remote_log_metadata"] {
            assert!(added(name, "", false).is_empty(), "{name}");
        }
        for own in [
            "diskless.enable=false",
            "diskless.enable=true",
            "remote.storage.enable=false",
            "remote.storage.enable=true remote.log.copy.disable=true",
        ] {
            assert!(added("orders", own, false).is_empty(), "{own}");
        }
    }

    #[test]
    fn replacement_of_all_configs_keeps_the_backup_and_its_mode() {
        let kept = |present: &str, new: &str| -> Configs {
            kept_configs("orders", &configs(present), &configs(new)).into_iter().collect()
        };
        let backup = "diskless.enable=true vltava.diskless.direct=always local.retention.ms=-2";
        assert_eq!(kept(&format!("{backup} segment.ms=1"), "retention.ms=5"), configs(backup));
        assert_eq!(kept("diskless.enable=true local.retention.ms=9", ""), configs("diskless.enable=true"));
        assert!(kept(backup, "diskless.enable=false").is_empty());
        assert!(kept("segment.ms=1", "").is_empty());
    }
}
