//! How `__remote_log_metadata` is created: Kafka's `rlmm.config.remote.log.metadata.topic.*` keys.

use super::{Pairs, invalid, value};
use crate::error::ConfigError;

/// Each key's name, minimum and maximum.
const KEYS: [(&str, i64, i64); 4] = [
    ("num.partitions", 1, i32::MAX as i64),
    ("replication.factor", 1, i16::MAX as i64),
    ("min.isr", 1, i16::MAX as i64),
    ("retention.ms", -1, i64::MAX),
];

/// The settings for creating `__remote_log_metadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteLogTopic {
    /// The number of partitions. It cannot change later.
    pub partitions: i32,
    /// By default that of `__consumer_offsets`, so that a single node needs no further key.
    pub replication_factor: i16,
    /// `min.insync.replicas`.
    pub min_isr: i32,
    /// `retention.ms`.
    pub retention_ms: i64,
}

impl RemoteLogTopic {
    /// Kafka's defaults, with this replication factor. `min_isr` never exceeds it, and records are kept forever.
    pub(crate) fn with_replicas(replication_factor: i16) -> RemoteLogTopic {
        RemoteLogTopic {
            partitions: 50,
            replication_factor,
            min_isr: replication_factor.min(2).into(),
            retention_ms: -1,
        }
    }

    /// Reads the keys from a node's configuration. `default_replicas` applies if no replication factor is set.
    pub(crate) fn from_pairs(pairs: &Pairs, default_replicas: i16) -> Result<RemoteLogTopic, ConfigError> {
        let [partitions, replicas, min_isr, retention_ms] = KEYS.map(|(name, min, max)| {
            let key = full_name(pairs, name);
            // `value` trims the text, and treats an empty one as not set.
            let Some(text) = value(pairs, &key) else { return Ok(None) };
            let number = text.parse::<i64>().ok().filter(|number| (min..=max).contains(number));
            number.map(Some).ok_or_else(|| invalid(&key, text, &format!("a number from {min} to {max}")))
        });
        // The default of `min_isr` depends on the replication factor. The bounds in `KEYS` make the casts lossless.
        let default = RemoteLogTopic::with_replicas(replicas?.map_or(default_replicas, |count| count as i16));
        Ok(RemoteLogTopic {
            partitions: partitions?.map_or(default.partitions, |count| count as i32),
            min_isr: min_isr?.map_or(default.min_isr, |count| count as i32),
            retention_ms: retention_ms?.unwrap_or(default.retention_ms),
            ..default
        })
    }
}

/// Whether `key` is one of the keys that `from_pairs` reads.
pub(super) fn reads(pairs: &Pairs, key: &str) -> bool {
    KEYS.iter().any(|(name, ..)| full_name(pairs, name) == key)
}

fn full_name(pairs: &Pairs, name: &str) -> String {
    let prefix = value(pairs, "remote.log.metadata.manager.impl.prefix").unwrap_or("rlmm.config.");
    format!("{prefix}remote.log.metadata.topic.{name}")
}
