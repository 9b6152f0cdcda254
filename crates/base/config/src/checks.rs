//! The rules between keys of one file. The rules about listeners are in `listeners.rs`.

use types::NodeId;

use crate::error::ConfigError;
use crate::settings::Settings;
use crate::value::list;

/// Adds an error for every rule that the settings break.
pub(crate) fn check(settings: &Settings, errors: &mut Vec<ConfigError>) {
    check_node(settings, errors);
    check_quorum(settings, errors);
    check_directories(settings, errors);
    check_limits(settings, errors);
    check_replication(settings, errors);
    check_groups(settings, errors);
    check_backup(settings, errors);
    crate::memory::check(settings, errors);
}

/// Without this rule, the key would promise a backup that nothing writes.
fn check_backup(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let key = "vltava.backup.all.topics";
    let has_backup = !settings.get_str("vltava.store.url").is_empty() && settings.get_bool("vltava.backup.enable");
    if settings.get_bool(key) && !has_backup {
        let reason = "it needs vltava.store.url and vltava.backup.enable=true on every broker and controller";
        errors.push(ConfigError::conflict(key, "true", reason));
    }
}

/// Checks the node's roles, and that `broker.id`, the legacy name of `node.id`, agrees with it.
fn check_node(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let roles = settings.get_list("process.roles");
    // The key's own check admits only `broker` and `controller`, so more than two roles include a duplicate.
    if roles.is_empty() || (roles.len() > 1 && roles.iter().all(|role| *role == roles[0])) || roles.len() > 2 {
        let reason = "specify `broker`, `controller` or both, without duplicates";
        errors.push(ConfigError::conflict("process.roles", roles.join(","), reason));
    }
    // `explicit` returns a value only if the file sets the key, so the default of -1 is not compared.
    if let Some(broker_id) = settings.explicit("broker.id")
        && settings.get_int("broker.id") != settings.node_id()
    {
        let reason = format!("node.id is {}; set both to the same value, or set only node.id", settings.node_id());
        errors.push(ConfigError::conflict("broker.id", broker_id, reason));
    }
}

/// Checks that the node can find the controllers, and that a static voter list agrees with the node's role.
fn check_quorum(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let key = "controller.quorum.voters";
    let text = settings.get_list(key).join(",");
    let voters = settings.quorum_voters();
    let node_id = settings.node_id();

    let mut ids: Vec<NodeId> = voters.iter().map(|voter| voter.id).collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.len() < voters.len() {
        errors.push(ConfigError::conflict(key, text.as_str(), "it contains a duplicate id"));
    }

    // Without static voters the quorum is dynamic. A controller can be its only member, so it needs no addresses.
    if voters.is_empty() {
        let bootstrap = settings.get_list("controller.quorum.bootstrap.servers");
        if !settings.is_controller() && bootstrap.is_empty() {
            let remedy = "a node without the controller role needs the addresses of the controllers".to_owned();
            errors.push(ConfigError::Missing { key: "controller.quorum.bootstrap.servers", remedy });
        }
        return;
    }

    if settings.is_controller() && !ids.contains(&node_id) {
        let reason = format!("this node is a controller, but its id {node_id} is not in the list");
        errors.push(ConfigError::conflict(key, text.as_str(), reason));
    }
    if !settings.is_controller() && ids.contains(&node_id) {
        let reason = format!("this node is not a controller, but its id {node_id} is in the list");
        errors.push(ConfigError::conflict(key, text.as_str(), reason));
    }
}

/// Checks the log directories and the default retention time.
fn check_directories(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let key = if settings.explicit("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
    let directories = settings.get_list(key);
    let text = directories.join(",");
    if directories.iter().any(String::is_empty) || directories.is_empty() {
        errors.push(ConfigError::conflict(key, text.as_str(), "a directory name must not be empty"));
    }
    let is_duplicate = |(index, directory): (usize, &String)| directories[..index].contains(directory);
    if directories.iter().enumerate().any(is_duplicate) {
        errors.push(ConfigError::conflict(key, text.as_str(), "it contains a duplicate directory"));
    }

    // `retention_ms` is `log.retention.ms`, or else the key in minutes or hours.
    if settings.retention_ms() == 0 {
        let reason = "the retention time must be at least 1 ms, or -1 for no limit";
        errors.push(ConfigError::conflict("log.retention.ms", "0", reason));
    }
}

/// Checks that the largest request fits in the request memory, and that the per-address connection limits are usable.
/// The request memory is `queued.max.request.bytes` if that is positive, and otherwise `vltava.request.memory.bytes`.
fn check_limits(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let queued = settings.get_long("queued.max.request.bytes");
    let request = settings.get_long("socket.request.max.bytes");
    // Zero or a negative value turns this limit off.
    if queued > 0 && queued < request {
        let reason = format!("it is less than the maximum request size of {request} bytes (socket.request.max.bytes)");
        errors.push(ConfigError::conflict("queued.max.request.bytes", queued.to_string(), reason));
    }

    let memory = settings.get_long("vltava.request.memory.bytes");
    // A default that is too small is no error, because `Settings::request_memory_bytes` raises it to one request.
    if memory < request && settings.explicit("vltava.request.memory.bytes").is_some() {
        let reason = format!("it is less than the maximum request size of {request} bytes (socket.request.max.bytes)");
        errors.push(ConfigError::conflict("vltava.request.memory.bytes", memory.to_string(), reason));
    }

    let overrides = settings.get_str("max.connections.per.ip.overrides");
    // `list` splits the text at commas. An entry is split at its last colon, because an IPv6 address has colons too.
    for entry in list(overrides) {
        let count = entry.rsplit_once(':').filter(|(address, _)| !address.is_empty()).map(|(_, count)| count.trim());
        let is_readable = count.is_some_and(|count| count.parse::<u32>().is_ok());
        if !is_readable {
            let allowed = "a list of `address:count`".to_owned();
            errors.push(ConfigError::Invalid {
                key: "max.connections.per.ip.overrides".to_owned(),
                value: entry,
                allowed,
            });
        }
    }

    if settings.get_int("max.connections.per.ip") == 0 && overrides.is_empty() {
        let reason = "0 rejects all connections unless max.connections.per.ip.overrides allows some addresses";
        errors.push(ConfigError::conflict("max.connections.per.ip", "0", reason));
    }
}

fn check_replication(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let wait = settings.get_int("replica.fetch.wait.max.ms");
    let lag = settings.get_long("replica.lag.time.max.ms");
    if i64::from(wait) > lag {
        let reason =
            format!("a follower that waits this long would drop out of the ISR after {lag} (replica.lag.time.max.ms)");
        errors.push(ConfigError::conflict("replica.fetch.wait.max.ms", wait.to_string(), reason));
    }
}

/// Checks that the classic protocol is enabled, and that the consumer protocol's default timings are within their
/// bounds and consistent with each other.
fn check_groups(settings: &Settings, errors: &mut Vec<ConfigError>) {
    let key = "group.coordinator.rebalance.protocols";
    let protocols = settings.get_list(key);
    if !protocols.iter().any(|protocol| protocol == "classic") {
        errors.push(ConfigError::conflict(key, protocols.join(","), "it must include `classic`"));
    }

    // Each entry is a key, the key of its minimum, and the key of its maximum.
    let bounds = [
        (
            "group.consumer.session.timeout.ms",
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        ),
        (
            "group.consumer.heartbeat.interval.ms",
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        ),
    ];
    for (key, min_key, max_key) in bounds {
        let value = settings.get_int(key);
        if value < settings.get_int(min_key) || value > settings.get_int(max_key) {
            let reason = format!("it must be between {min_key} and {max_key}");
            errors.push(ConfigError::conflict(key, value.to_string(), reason));
        }
    }

    let heartbeat = settings.get_int("group.consumer.heartbeat.interval.ms");
    if heartbeat >= settings.get_int("group.consumer.session.timeout.ms") {
        let key = "group.consumer.heartbeat.interval.ms";
        let reason = "it must be less than group.consumer.session.timeout.ms";
        errors.push(ConfigError::conflict(key, heartbeat.to_string(), reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected_keys(changes: &[(&str, &str)]) -> Vec<String> {
        let mut pairs = Settings::zero_configuration_properties();
        pairs.extend(changes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        match Settings::from_properties(&pairs) {
            Ok(_) => Vec::new(),
            Err(errors) => errors.iter().map(|error| error.key().to_owned()).collect(),
        }
    }

    /// The settings of Apache Kafka's sample file for a combined node.
    #[test]
    fn kafkas_sample_file_for_a_combined_node_is_accepted() {
        let file = [
            ("controller.quorum.bootstrap.servers", "localhost:9093"),
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("inter.broker.listener.name", "PLAINTEXT"),
            ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
            ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL"),
            ("num.network.threads", "3"),
            ("socket.send.buffer.bytes", "102400"),
            ("log.dirs", "/tmp/kraft-combined-logs"),
            ("log.retention.hours", "168"),
            ("log.segment.bytes", "1073741824"),
        ];
        assert!(rejected_keys(&file).is_empty(), "{:?}", rejected_keys(&file));
    }

    #[test]
    fn roles_are_named_once_each() {
        assert_eq!(
            rejected_keys(&[("process.roles", "broker,broker")]).first().map(String::as_str),
            Some("process.roles")
        );
        assert!(rejected_keys(&[("process.roles", "controller,broker")]).is_empty());
    }

    #[test]
    fn a_controller_is_one_of_the_voters() {
        assert!(rejected_keys(&[("controller.quorum.voters", "1@localhost:9093")]).is_empty());
        assert_eq!(rejected_keys(&[("controller.quorum.voters", "2@localhost:9093")]), ["controller.quorum.voters"]);
        let twice = "1@localhost:9093,1@localhost:9094";
        assert_eq!(rejected_keys(&[("controller.quorum.voters", twice)]), ["controller.quorum.voters"]);
    }

    #[test]
    fn broker_needs_the_addresses_of_the_controllers() {
        let broker = [("process.roles", "broker"), ("listeners", "PLAINTEXT://localhost:9092")];
        assert_eq!(rejected_keys(&broker), ["controller.quorum.bootstrap.servers"]);
        let with = |key, value| rejected_keys(&[broker[0], broker[1], (key, value)]);
        assert!(with("controller.quorum.bootstrap.servers", "localhost:9093").is_empty());
        assert!(with("controller.quorum.voters", "2@localhost:9093").is_empty());
        assert_eq!(with("controller.quorum.voters", "1@localhost:9093"), ["controller.quorum.voters"]);
    }

    #[test]
    fn directories_are_named_once_each() {
        assert!(rejected_keys(&[("log.dirs", "/a,/b")]).is_empty());
        assert_eq!(rejected_keys(&[("log.dirs", "/a,/b,/a")]), ["log.dirs"]);
        assert_eq!(rejected_keys(&[("log.dirs", "/a,,/b")]), ["log.dirs"]);
    }

    #[test]
    fn the_largest_request_fits_the_budget() {
        assert_eq!(rejected_keys(&[("queued.max.request.bytes", "1000")]), ["queued.max.request.bytes"]);
        assert_eq!(rejected_keys(&[("vltava.request.memory.bytes", "2000000")]), ["vltava.request.memory.bytes"]);
        assert!(
            rejected_keys(&[("queued.max.request.bytes", "1000"), ("socket.request.max.bytes", "1000")]).is_empty()
        );
    }

    #[test]
    fn connection_limits_of_addresses_are_read() {
        assert!(rejected_keys(&[("max.connections.per.ip.overrides", "127.0.0.1:10, ::1:5")]).is_empty());
        let key = "max.connections.per.ip.overrides";
        assert_eq!(rejected_keys(&[(key, "127.0.0.1")]), [key]);
        assert_eq!(rejected_keys(&[("max.connections.per.ip", "0")]), ["max.connections.per.ip"]);
    }

    #[test]
    fn other_rules_between_keys_hold() {
        assert_eq!(rejected_keys(&[("log.retention.ms", "0")]), ["log.retention.ms"]);
        assert_eq!(rejected_keys(&[("replica.fetch.wait.max.ms", "60000")]), ["replica.fetch.wait.max.ms"]);
        let key = "group.coordinator.rebalance.protocols";
        assert_eq!(rejected_keys(&[(key, "consumer")]), [key]);
        assert_eq!(rejected_keys(&[("broker.id", "5")]), ["broker.id"]);
    }
}
