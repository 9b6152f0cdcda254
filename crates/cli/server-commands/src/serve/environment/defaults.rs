//! The values that Kafka's images use for keys which the environment leaves out.

use config::{Settings, Warning};

use super::Keys;

/// The usual replication factor of the internal topics.
const FULL_REPLICATION: usize = 3;
/// The controller listener that a single node gets if it has none.
const ADDED_LISTENER: &str = ",CONTROLLER://localhost:9093";

/// Defaults that depend on which keys the operator has chosen.
/// `chosen` has the keys of the file, the variables and `--set`. The caller lets them override the result.
/// `is_bitnami` means that the variables were written for Bitnami's Kafka image, whose defaults then apply.
pub(super) fn for_keys(chosen: &Keys, is_bitnami: bool) -> Keys {
    let mut keys = Keys::new();
    let mut set = |key: &str, value: &str| drop(keys.insert(key.to_owned(), value.to_owned()));
    let has = |key: &str| chosen.contains_key(key);

    // `log.dirs` overrides this key.
    set("log.dir", "./vltava-data");
    if is_bitnami {
        set("controller.listener.names", "CONTROLLER");
        set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        set("ssl.client.auth", "required");
    }

    // Without `listeners`, the node binds the advertised ports on all interfaces.
    let derived = chosen.get("advertised.listeners").map(|advertised| on_all_interfaces(advertised));
    // A configuration for ZooKeeper must not become a single node. It gets no roles, so that the later validation
    // rejects it and explains the change to KRaft.
    if has("process.roles") || has("zookeeper.connect") {
        if let Some(listeners) = &derived {
            set("listeners", listeners);
        }
        return keys;
    }

    // Without roles, the node is a single one that is both broker and controller.
    set("process.roles", "broker,controller");
    set("controller.listener.names", "CONTROLLER");
    set("node.id", chosen.get("broker.id").map_or("1", String::as_str));
    set("group.initial.rebalance.delay.ms", "0");
    let listeners = derived.as_deref().unwrap_or("PLAINTEXT://:9092");
    let controller = if listeners.contains("CONTROLLER://") { "" } else { ADDED_LISTENER };
    set("listeners", &format!("{listeners}{controller}"));
    // This address fits only the default listener. If the operator has chosen `advertised.listeners`, that overrides
    // it.
    if !has("listeners") {
        set("advertised.listeners", "PLAINTEXT://localhost:9092");
    }
    keys
}

/// Adds the controller listener of [`for_keys`] to the operator's protocol map, which cannot be expected to have it.
/// A listener that the operator has chosen never gets a protocol here.
pub(super) fn map_added_listener(chosen: &Keys, keys: &mut Keys) {
    // The operator's own keys must not name the listener, even if they happen to end like the added one.
    let is_chosen = |key: &str| chosen.get(key).is_some_and(|value| value.contains("CONTROLLER://"));
    let is_added = keys.get("listeners").is_some_and(|key| key.ends_with(ADDED_LISTENER));
    if !is_added || is_chosen("listeners") || is_chosen("advertised.listeners") {
        return;
    }

    let Some(map) = keys.get_mut("listener.security.protocol.map") else { return };
    let is_mapped = map
        .split(',')
        .filter_map(|entry| entry.split_once(':'))
        .any(|(name, _)| name.trim().eq_ignore_ascii_case("CONTROLLER"));
    if !is_mapped {
        map.push_str(",CONTROLLER:PLAINTEXT");
    }
}

/// The same listeners without their hosts.
fn on_all_interfaces(advertised: &str) -> String {
    let bound = advertised.split(',').map(|listener| {
        let parts = listener.split_once("://").zip(listener.rsplit_once(':'));
        parts.map_or(listener.to_owned(), |((name, _), (_, port))| format!("{name}://0.0.0.0:{port}"))
    });
    bound.collect::<Vec<_>>().join(",")
}

/// Replication settings of the internal topics for fewer than three brokers. With Kafka's defaults, consumer groups
/// and transactions would never work there.
pub(super) fn for_internal_topics(settings: &Settings, is_bitnami: bool, warnings: &mut Vec<Warning>) -> Keys {
    let lists = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    let controllers = lists.iter().map(|key| settings.get_list(key).len()).fold(1, usize::max);
    // The number of brokers is an estimate. In a cluster of combined nodes it is the number of controllers.
    let brokers = match (settings.is_broker(), settings.is_controller()) {
        (true, true) => controllers,
        // A broker cannot tell how many others there are. Bitnami's image assumes that there are none.
        (true, false) if is_bitnami => 1,
        _ => FULL_REPLICATION,
    };
    if brokers >= FULL_REPLICATION {
        return Keys::new();
    }

    let factors = ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"];
    // On a single node the estimate is certain, so it needs no warning.
    if let Some(key) = factors.iter().find(|key| settings.explicit(key).is_none() && !settings.is_single_node()) {
        let advice = format!("not set, so this node uses {brokers}; set it to 3 in a cluster of three or more brokers");
        warnings.push(Warning::Doubtful { key: (*key).to_owned(), advice });
    }

    let mut keys: Keys = factors.map(|key| (key.to_owned(), brokers.to_string())).into();
    keys.insert("transaction.state.log.min.isr".to_owned(), "1".to_owned());
    // An environment from before share groups has no value for their topic, but shows the size of the cluster.
    let replicas = settings.explicit(factors[0]).map_or(brokers, |_| settings.get_int(factors[0]) as usize);
    if replicas < FULL_REPLICATION {
        keys.insert("share.coordinator.state.topic.replication.factor".to_owned(), replicas.to_string());
        keys.insert("share.coordinator.state.topic.min.isr".to_owned(), "1".to_owned());
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_listeners_are_the_advertised_ones_on_all_interfaces() {
        let mut chosen = Keys::from([("advertised.listeners".to_owned(), "A://kafka:1,B://[::1]:2".to_owned())]);
        assert_eq!(for_keys(&chosen, false)["listeners"], "A://0.0.0.0:1,B://0.0.0.0:2,CONTROLLER://localhost:9093");
        chosen.insert("process.roles".to_owned(), "broker".to_owned());
        assert_eq!(for_keys(&chosen, false)["listeners"], "A://0.0.0.0:1,B://0.0.0.0:2");
    }

    #[test]
    fn protocol_map_gets_the_controller_listener_only_if_that_was_added() {
        const MAP: &str = "listener.security.protocol.map";
        let map = |advertised: &str, map: &str| {
            let pairs = [("advertised.listeners", advertised), (MAP, map)];
            let chosen: Keys = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let mut keys = for_keys(&chosen, false);
            keys.extend(chosen.clone());
            map_added_listener(&chosen, &mut keys);
            keys[MAP].clone()
        };
        assert_eq!(map("A://kafka:1", "A:SSL"), "A:SSL,CONTROLLER:PLAINTEXT");
        assert_eq!(map("A://kafka:1", "A:SSL, controller:SSL"), "A:SSL, controller:SSL");
        assert_eq!(map("A://kafka:1,CONTROLLER://kafka:2", "A:SSL"), "A:SSL");
    }

    #[test]
    fn empty_environment_gives_node_1_on_localhost_9092() {
        let pairs: Vec<_> = for_keys(&Keys::new(), false).into_iter().collect();
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let advertised = &settings.listeners().advertised[0];
        assert_eq!((settings.node_id(), advertised.host.as_str(), advertised.port), (1, "localhost", 9092));
        assert_eq!(for_internal_topics(&settings, false, &mut Vec::new())["offsets.topic.replication.factor"], "1");
        assert_eq!(
            for_internal_topics(&settings, false, &mut Vec::new())["share.coordinator.state.topic.replication.factor"],
            "1"
        );
    }
}
