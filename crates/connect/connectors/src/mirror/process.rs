//! Turns the `mm2.properties` of a dedicated MirrorMaker process into workers and connectors.

use std::path::PathBuf;

use connect_api::{ConfigError, Properties};
use connector_support::net::login_files;

const CONNECTORS: [&str; 3] = ["MirrorSourceConnector", "MirrorCheckpointConnector", "MirrorHeartbeatConnector"];
const BYTES: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";
/// Keys without a cluster's alias that apply to the clients of all clusters.
const CLIENT_PREFIXES: [&str; 5] = ["bootstrap.servers", "security.", "ssl.", "sasl.", "client."];
/// Keys without a cluster's alias that apply to all workers.
const WORKER_PREFIXES: [&str; 13] = [
    "config.providers",
    "config.storage.",
    "offset.storage.",
    "offset.flush.",
    "status.storage.",
    "exactly.once.source.support",
    "key.converter",
    "value.converter",
    "header.converter",
    "listeners",
    "rest.advertised.host.name",
    "http.",
    "vltava.",
];

/// The worker of one direction between two clusters. It keeps its state in the target cluster.
#[non_exhaustive]
pub struct MirrorWorker {
    /// The direction, such as `A->B`.
    pub name: String,
    /// The worker's properties.
    pub worker: Properties,
    /// The properties of its connectors.
    pub connectors: Vec<Properties>,
}

impl MirrorWorker {
    /// The trust and key stores that its connectors name.
    pub fn key_files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for (key, value) in self.connectors.iter().flatten() {
            if key.ends_with(".location") || (key.contains("sasl.") && key.ends_with(".file")) {
                files.push(value.trim().into());
            } else if key.ends_with("sasl.jaas.config") {
                // The options of a login module may name stores, a keytab or a ticket cache.
                files.extend(login_files(value).map(PathBuf::from));
            } else {
                files.extend(vltava_client::config::kerberos_file(key, value).map(PathBuf::from));
            }
        }
        files
    }
}

/// The workers for a file. With `targets`, only those that write to these clusters.
pub fn mirror_workers(file: &Properties, targets: &[String]) -> Result<Vec<MirrorWorker>, ConfigError> {
    let listed = file.get("clusters").map_or("", String::as_str).split(',');
    let clusters: Vec<&str> = listed.map(str::trim).filter(|alias| !alias.is_empty()).collect();
    if clusters.len() < 2 {
        return Err(ConfigError::new("clusters", "name at least two clusters, such as `clusters=A,B`"));
    }
    if let Some(unknown) = targets.iter().find(|target| !clusters.contains(&target.as_str())) {
        return Err(ConfigError::new("clusters", format!("it does not name the cluster `{unknown}`")));
    }
    if let Some(alias) = clusters.iter().find(|alias| !cluster(file, alias).contains_key("bootstrap.servers")) {
        return Err(ConfigError::new(format!("{alias}.bootstrap.servers"), "set it to the brokers of this cluster"));
    }

    let pairs = clusters.iter().flat_map(|source| clusters.iter().map(move |target| (*source, *target)));
    let pairs: Vec<(&str, &str)> = pairs.filter(|(source, target)| source != target).collect();
    // A flow's own key overrides the global one.
    let is_on = |(source, target): (&str, &str), key: &str, default: bool| {
        let value = file.get(&format!("{source}->{target}.{key}")).or(file.get(key));
        value.map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    };
    if !pairs.iter().any(|pair| is_on(*pair, "enabled", false)) {
        return Err(ConfigError::new(
            format!("{}->{}.enabled", clusters[0], clusters[1]),
            "no flow is enabled; set one to true",
        ));
    }
    // The index is taken before the filter, so a flow has the same port whichever targets are selected.
    let wanted = pairs.into_iter().enumerate().filter(|(_, pair)| {
        let is_here = targets.is_empty() || targets.iter().any(|target| target == pair.1);
        // A disabled flow still needs a worker to write its heartbeats.
        is_here && (is_on(*pair, "enabled", false) || is_on(*pair, "emit.heartbeats.enabled", true))
    });
    Ok(wanted.map(|(index, (source, target))| worker(file, &clusters, index, source, target)).collect())
}

/// The workers of one process cannot share a port, so each adds the index of its flow. Port 0 stays.
fn with_later_ports(listeners: &str, index: usize) -> String {
    let shifted = listeners.split(',').map(|listener| {
        let (start, port) = listener.trim().rsplit_once(':').unwrap_or_default();
        match port.parse::<u16>() {
            Ok(port @ 1..) => format!("{start}:{}", usize::from(port) + index),
            _ => listener.to_owned(),
        }
    });
    shifted.collect::<Vec<_>>().join(",")
}

/// The worker and the connectors of one flow, which is the replication from `source` to `target`. `index` is the flow's
/// position among all pairs of clusters.
fn worker(file: &Properties, clusters: &[&str], index: usize, source: &str, target: &str) -> MirrorWorker {
    let name = format!("{source}->{target}");
    let flow = under(file, &format!("{name}."));
    // Each later layer overrides the earlier ones: defaults, global keys, the target cluster's keys, the flow's keys.
    let mut worker = owned([
        ("group.id", &format!("{source}-mm2")),
        ("config.storage.topic", &format!("mm2-configs.{source}.internal")),
        ("offset.storage.topic", &format!("mm2-offsets.{source}.internal")),
        ("status.storage.topic", &format!("mm2-status.{source}.internal")),
        ("listeners", "http://localhost:0"),
        ("key.converter", BYTES),
        ("value.converter", BYTES),
        ("header.converter", BYTES),
    ]);
    worker.extend(beginning_with(file, &WORKER_PREFIXES));
    worker.extend(cluster(file, target));
    // The ports are shifted before the flow's keys are applied, so that a flow's own `listeners` keep their ports.
    worker.entry("listeners".to_owned()).and_modify(|listeners| *listeners = with_later_ports(listeners, index));
    worker.extend(beginning_with(&flow, &WORKER_PREFIXES));
    // A worker's producers, consumers and admins do not inherit its security keys, so each gets a prefixed copy. The
    // slice skips `bootstrap.servers`.
    for (key, value) in beginning_with(&worker, &CLIENT_PREFIXES[1..]) {
        for client in ["producer", "consumer", "admin"] {
            worker.entry(format!("{client}.{key}")).or_insert_with(|| value.clone());
        }
    }

    // The connectors' keys have layers too: defaults, global keys, both clusters' keys, the flow's keys.
    let is_shared = |key: &str| {
        let is_of_cluster = clusters.iter().any(|alias| key.starts_with(&format!("{alias}.")));
        let is_of_worker = CLIENT_PREFIXES.iter().chain(&WORKER_PREFIXES).any(|prefix| key.starts_with(prefix));
        !is_of_cluster && !is_of_worker && !key.contains("->") && key != "clusters"
    };
    // A connector is enabled by default, but a flow copies records only if the file enables it.
    let mut shared = owned([("enabled", "false"), ("source.cluster.alias", source), ("target.cluster.alias", target)]);
    // Vltava's connectors have some defaults of their own, which apply only under their short names. These run under
    // Apache's class names, so those defaults are set explicitly.
    shared.extend(super::keys::own_defaults());
    let is_of_connector = |(key, _): &(String, String)| !WORKER_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    shared.extend(file.clone().into_iter().filter(|(key, _)| is_shared(key)));
    for (side, alias) in [("source", source), ("target", target)] {
        let own = cluster(file, alias).into_iter().filter(is_of_connector);
        shared.extend(own.map(|(key, value)| (format!("{side}.cluster.{key}"), value)));
    }
    shared.extend(flow.into_iter().filter(is_of_connector));

    // A connector may use the worker's AWS role or keytabs only with the brokers in this key. The same file configures
    // the worker and its connectors, so all of their brokers are allowed by default.
    let servers = shared.iter().filter(|(key, _)| key.ends_with("bootstrap.servers")).map(|(_, list)| list.as_str());
    worker.entry("vltava.allowed.login.servers".to_owned()).or_insert_with(|| servers.collect::<Vec<_>>().join(","));

    let connector = |class: &str| {
        let mut properties = shared.clone();
        properties
            .extend(owned([("name", class), ("connector.class", &format!("org.apache.kafka.connect.mirror.{class}"))]));
        properties
    };
    MirrorWorker { name, worker, connectors: CONNECTORS.map(connector).into() }
}

/// The client keys of one cluster.
fn cluster(file: &Properties, alias: &str) -> Properties {
    let mut properties = beginning_with(file, &CLIENT_PREFIXES);
    properties.extend(under(file, &format!("{alias}.")));
    properties
}

fn under(file: &Properties, prefix: &str) -> Properties {
    file.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

fn beginning_with(file: &Properties, prefixes: &[&str]) -> Properties {
    file.clone().into_iter().filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix))).collect()
}

fn owned<const N: usize>(pairs: [(&str, &str); N]) -> Properties {
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_direction_gets_a_worker_on_its_target() {
        let mut file = owned([
            ("clusters", "A, B"),
            ("A.bootstrap.servers", "a:9092"),
            ("B.bootstrap.servers", "b:9092"),
            ("B.security.protocol", "SSL"),
            ("listeners", "http://mirror-1:8083"),
            ("A.sasl.jaas.config", r#"Module required ssl.truststore.location="/keys/ca.pem";"#),
            ("topics", "all"),
            ("A->B.topics", "orders"),
            ("A->B.enabled", "true"),
        ]);
        let workers = mirror_workers(&file, &[]).unwrap();
        let [forth, back] = &workers[..] else { panic!("two workers") };
        assert_eq!(
            [&forth.worker["bootstrap.servers"], &forth.worker["producer.security.protocol"]],
            ["b:9092", "SSL"]
        );
        assert_eq!(
            [forth, back].map(|flow| &flow.worker["listeners"]),
            ["http://mirror-1:8083", "http://mirror-1:8084"]
        );
        assert!(forth.key_files().contains(&"/keys/ca.pem".into()));
        let keys = ["enabled", "topics", "source.cluster.bootstrap.servers"];
        assert_eq!(keys.map(|key| &forth.connectors[0][key]), ["true", "orders", "a:9092"]);
        assert_eq!(keys.map(|key| &back.connectors[0][key]), ["false", "all", "b:9092"]);
        assert_eq!(mirror_workers(&file, &["B".to_owned()]).unwrap().len(), 1);
        file.remove("A.bootstrap.servers");
        assert_eq!(mirror_workers(&file, &[]).err().unwrap().key, "A.bootstrap.servers");
    }
}
