//! Whether a partition accepts writes. Without a quorum the metadata keeps its dead leaders, so it alone does not say.

use types::NodeId;
use vltava_client::ConfigEntry;

/// Why writes with `acks=all` to a partition fail or wait, as a label, or `None` if nothing prevents them. `min_isr` is
/// its `min.insync.replicas`, and `unreachable` are the brokers that do not respond.
pub(crate) fn obstacle(
    leader: Option<NodeId>,
    isr: &[NodeId],
    min_isr: usize,
    unreachable: &[NodeId],
) -> Option<&'static str> {
    match leader {
        None => Some("Offline"),
        Some(leader) if unreachable.contains(&leader) => Some("Leader unreachable"),
        _ if isr.len() < min_isr => Some("Below min.insync.replicas"),
        // A write waits for every member of the ISR, until the controller has removed the unreachable one.
        _ if isr.iter().any(|id| unreachable.contains(id)) => Some("Waits for an unreachable replica"),
        _ => None,
    }
}

/// The value of a key in a topic's configuration.
pub(super) fn value<'a>(config: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    config.iter().find(|entry| entry.name == key)?.value.as_deref()
}

/// `min.insync.replicas` as brokers apply it. It counts as 1 for a user who may not read the configuration.
pub(super) fn min_isr(config: &[ConfigEntry], replicas: usize) -> usize {
    value(config, "min.insync.replicas").and_then(|count| count.parse().ok()).unwrap_or(1).min(replicas)
}
