//! Protects `__remote_log_metadata` from clients. Apache Kafka treats it as an ordinary topic, and its brokers create
//! and write it as clients. Unlike Vltava's, they cannot rebuild it from the store.
//!
//! The topic lists the segments in the object store, so it must not lose records.

use std::collections::BTreeMap;

use config::Settings;
use controller_client::live_config::is_enabled;
use metadata::image::Configs;
use metadata::{ClusterImage, Refusal};
pub use storage::CATALOG_TOPIC;
use types::{ErrorCode, Str};

/// Kafka's own tools use this client id where they may write to internal topics.
pub const ADMIN_CLIENT_ID: &str = "__admin_client";
/// The client ids of Vltava's and Apache Kafka's brokers start like this.
const BROKER_CLIENT_IDS: [&str; 2] = ["vltava-node-", "__remote_log_metadata_client"];

/// Other values lose records of the topic.
const REQUIRED: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("unclean.leader.election.enable", "false"),
];
/// Values that replace the limits meant for clients, which must not reject the brokers' batches.
const LIFTED: [(&str, &str); 4] = [
    ("max.message.bytes", "1048588"),
    ("max.decompressed.message.bytes", "1048588"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

/// Whether a client with this id may produce to the topic. This only prevents mistakes: it takes ACLs to stop a client
/// that uses a broker's client id.
pub fn may_produce(client_id: &str) -> bool {
    client_id == ADMIN_CLIENT_ID || BROKER_CLIENT_IDS.iter().any(|id| client_id.starts_with(id))
}

/// Why this client may not delete the topic. An operator must be able to replace one that is beyond repair.
pub fn why_needed(image: &ClusterImage, client_id: &str) -> Option<String> {
    // The topic is needed as long as any topic has remote storage.
    let tiered_topic = image.topics().find(|topic| is_enabled(image, &topic.name, "remote.storage.enable"));
    tiered_topic.filter(|_| client_id != ADMIN_CLIENT_ID).map(|_| {
        format!(
            "{CATALOG_TOPIC} lists the remote segments of tiered and diskless topics; delete those topics first. If it \
             is corrupt and all brokers run Vltava, delete it with client.id={ADMIN_CLIENT_ID} to have it rebuilt"
        )
    })
}

/// Whether the operator has chosen this key's value, by limiting the topic's retention in the node's config file.
fn is_chosen(key: &str, settings: &Settings) -> bool {
    key == "retention.ms" && settings.remote_log_topic().retention_ms >= 0
}

/// Rejects a new value that differs from `REQUIRED`. Returns the required entries that `new` lacks, for the caller to
/// store, so that no cluster default applies. `present` are the topic's configs before the change, and are empty when
/// it is created. `new` are those after it.
pub fn check_configs(present: &Configs, new: &Configs, settings: &Settings) -> Result<Vec<(Str, Str)>, Refusal> {
    let mut implied = Vec::new();
    for (key, required) in REQUIRED {
        // A broker creates the topic with the retention in its own file, so any retention is accepted at the creation.
        let is_free = is_chosen(key, settings) || key == "retention.ms" && present.is_empty();
        let name = Str::from(key);
        match new.get(&name) {
            None => implied.push((name, required.into())),
            Some(value) if is_free || value.trim().eq_ignore_ascii_case(required) => {}
            // A harmful value that is already stored must not block other changes.
            Some(value) if present.get(&name) == Some(value) => {}
            Some(_) => {
                let message = format!("{CATALOG_TOPIC} needs {key}={required}, because it lists the remote segments");
                return Err(Refusal::new(ErrorCode::InvalidConfig, message));
            }
        }
    }
    Ok(implied)
}

/// Replaces the values that another release's controller has stored, or left to the cluster's defaults.
/// `set` has the topic's configs as this broker applies them.
pub fn override_configs(set: &mut BTreeMap<String, String>, settings: &Settings) {
    for (key, value) in REQUIRED.into_iter().chain(LIFTED) {
        // The controller decides about elections, and followers must agree with it, so that key keeps its stored value.
        // A retention that the operator has chosen stays too.
        if key != "unclean.leader.election.enable" && !(is_chosen(key, settings) && set.contains_key(key)) {
            set.insert(key.to_owned(), value.to_owned());
        }
    }
}
