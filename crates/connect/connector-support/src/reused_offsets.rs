//! What a sink that names its output by offsets does when a name has other content, as after its topic was recreated.

use std::fmt::Display;

use connect_api::{Config, Error, Key, KeyType};

const KEY: &str = "behavior.on.reused.offset";

pub fn key() -> Key {
    let doc = "Whether a record may replace other content that is named after its topic, partition and offset.";
    Key::new(KEY, KeyType::String, doc).one_of(&["fail", "overwrite"]).default("fail")
}

pub fn overwrites(config: &Config) -> bool {
    config.text(KEY) == "overwrite"
}

/// `existing` is the conflicting document or object. `remedy` keeps both it and the new records.
pub fn failure(existing: impl Display, remedy: &str) -> Error {
    Error::fatal(format!(
        "{existing} exists and is not known to have the same records, as after a restore or a failover of the cluster, \
         or after the topic was recreated or the sink's offsets were reset. To keep both, {remedy}. To replace it, set \
         `{KEY}=overwrite`, although it may have the only copy of records that the topic has lost"
    ))
}
