//! The properties files that `setup` generates. They contain no secret.

use config::{Properties, Settings};
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use types::NodeId;

use super::files::{self, Files};
use super::host::{self, CLIENT, Host, Part, SERVICES};
use super::site::Site;

pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const STORE_URL: &str = "vltava.store.url";
const TABLES_STORE_URL: &str = "vltava.tables.store.url";
pub(super) const CONSOLE_CONNECT_URL: &str = "vltava.console.connect.url";
/// Further hosts are only brokers.
const MAX_VOTERS: usize = 5;
const REPLICATION_FACTOR: usize = 3;
/// The config provider through which the properties refer to the files with secrets.
const SECRETS_PROVIDER: &str = "secrets";
const HEADER: &str = "# Edit this file on the workstation, and run `vltava setup deploy`.\n";

/// Parses this file's own templates, which have `key=value` on each line and no escapes.
fn parse(text: &str) -> Pairs {
    let pairs = text.lines().filter_map(|line| line.trim().split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The content of a properties file, with Java's escapes.
pub(super) fn text(properties: &Pairs) -> Vec<u8> {
    let mut text = HEADER.to_owned();
    for (key, value) in properties {
        // The key and the value are escaped separately. A pair with an empty value gives `key=`, and one with an empty
        // key gives `=value`.
        text += Properties::write(&[(key.clone(), String::new())]).trim_end_matches('\n');
        // Java's escapes of `:` and `=` are optional in a value, and would make addresses hard to read.
        let escaped = Properties::write(&[(String::new(), value.clone())]);
        text += &escaped["=".len()..].replace("\\:", ":").replace("\\=", "=");
    }
    text.into_bytes()
}

/// Sets a key. An existing one keeps its place in the file.
pub(super) fn set(properties: &mut Pairs, key: &str, value: &str) {
    match properties.iter_mut().find(|(name, _)| name == key) {
        Some((_, own)) => value.clone_into(own),
        None => properties.push((key.to_owned(), value.to_owned())),
    }
}

/// An even number of voters tolerates no more failures than the odd number below it.
fn voter_count(nodes: usize) -> usize {
    let count = nodes.min(MAX_VOTERS);
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

pub(super) fn worker_url(host: &str) -> String {
    format!("https://{host}:8083")
}

/// The properties of the node `hosts[index]` of a new cluster.
/// `workers` are the hosts of the Connect workers, and `settings` are the keys that the user has given.
pub(super) fn node(hosts: &[String], index: usize, workers: &[String], settings: &Pairs) -> Pairs {
    let host = &hosts[index];
    let id = index + 1;
    let voters = &hosts[..voter_count(hosts.len())];
    let quorum: Vec<String> = voters.iter().zip(1..).map(|(voter, id)| format!("{id}@{voter}:9093")).collect();
    let quorum = quorum.join(",");
    let factor = hosts.len().min(REPLICATION_FACTOR);
    let min_isr = factor.saturating_sub(1).max(1);
    // `setup deploy` installs the node's certificates and keys in this directory on the host.
    let directory = Part::Node.installed_directory();
    // Each node's web console tries the workers in this order, so the list is rotated for each node.
    let order = workers.iter().cycle().skip(index).take(workers.len());
    let workers = Vec::from_iter(order.map(|worker| worker_url(worker))).join(",");

    // The listener `CLIENT` is for applications, with passwords. `SERVICES` is for the administrator and for the
    // services, such as the Schema Registry and the REST proxy, whose certificates are in `vltava.identity.dir`.
    let mut properties = parse(&format!(
        "node.id={id}
         process.roles=broker,controller
         controller.listener.names=CONTROLLER
         {VOTERS}={quorum}
         log.dirs=/var/lib/vltava
         default.replication.factor={factor}
         min.insync.replicas={min_isr}
         auto.create.topics.enable=false
         listeners={CLIENT}://{host}:9092,INTERNAL://{host}:9094,{SERVICES}://{host}:9095,CONTROLLER://{host}:9093
         listener.security.protocol.map={CLIENT}:SASL_SSL,INTERNAL:SSL,{SERVICES}:SSL,CONTROLLER:SSL
         inter.broker.listener.name=INTERNAL
         ssl.keystore.type=PEM
         ssl.keystore.location={directory}/node.pem
         ssl.truststore.type=PEM
         ssl.truststore.location={directory}/ca.pem
         listener.name.internal.ssl.client.auth=required
         listener.name.services.ssl.client.auth=required
         listener.name.controller.ssl.client.auth=required
         sasl.enabled.mechanisms=SCRAM-SHA-512
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:admin;User:CN=admin,O=vltava-system;User:CN=node,O=vltava-system
         vltava.identity.dir={directory}
         vltava.metrics.listener={host}:9644
         vltava.history.enable=true
         vltava.balancer.enable=true
         vltava.registry.listener=https://{host}:8081
         vltava.proxy.listener=https://{host}:8082
         vltava.console.listener=https://{host}:9080
         {CONSOLE_CONNECT_URL}={workers}"
    ));
    let value = |key: &str| pairs::value(settings, key).filter(|value| !value.is_empty());
    let has_no_backup = value("vltava.backup.enable").is_some_and(|value| value.eq_ignore_ascii_case("false"));
    if value(STORE_URL).is_some() && !has_no_backup {
        set(&mut properties, "vltava.backup.all.topics", "true");
    }
    // The table service needs a location, and shares the backup's store only if that is a directory.
    let is_directory = value(STORE_URL).is_some_and(|url| url.starts_with("file:"));
    if is_directory || value(TABLES_STORE_URL).or(value("vltava.tables.catalog.uri")).is_some() {
        set(&mut properties, "vltava.tables.listener", &format!("https://{host}:8181"));
    }
    // The internal topics default to three replicas, which a smaller cluster does not have.
    if factor < REPLICATION_FACTOR {
        properties.extend(parse(&format!(
            "offsets.topic.replication.factor={factor}
             transaction.state.log.replication.factor={factor}
             transaction.state.log.min.isr={min_isr}
             share.coordinator.state.topic.replication.factor={factor}
             share.coordinator.state.topic.min.isr={min_isr}"
        )));
    }
    // The template is that of a voter.
    if index >= voters.len() {
        remove_controller_role(&mut properties);
    }
    properties
}

/// The properties of a worker. They name the addresses in those of the nodes.
pub(super) fn worker(host: &str, nodes: &[Host]) -> Result<Pairs, Failure> {
    let directory = Part::Connect.installed_directory();
    let services = host::bootstrap_servers(nodes, SERVICES)?;
    let clients = host::bootstrap_servers(nodes, CLIENT)?;
    let url = worker_url(host);
    let factor = nodes.iter().filter(|node| node.has_role("broker")).count().min(REPLICATION_FACTOR);

    let mut properties = parse(&format!(
        "vltava.identity.dir={directory}
         bootstrap.servers={services}
         http.authentication.bootstrap.servers={clients}
         listeners={url}
         group.id=vltava-connect
         exactly.once.source.support=enabled
         config.storage.replication.factor={factor}
         offset.storage.replication.factor={factor}
         status.storage.replication.factor={factor}"
    ));
    let registries: Vec<String> = nodes.iter().filter_map(|node| node.service_url("registry")).collect();
    if !registries.is_empty() {
        set(&mut properties, "schema.registry.url", &registries.join(","));
    }
    Ok(properties)
}

/// Makes a node's properties those of another broker.
pub(super) fn make_broker(properties: &mut Pairs, id: NodeId) {
    set(properties, "node.id", &id.to_string());
    // `broker.id` is another name for `node.id`, and would still have the old value.
    properties.retain(|(key, _)| key != "broker.id");
    remove_controller_role(properties);
}

/// Makes a node a broker only, and removes its controller listeners.
fn remove_controller_role(properties: &mut Pairs) {
    set(properties, "process.roles", "broker");
    let controllers: Vec<String> =
        host::list(properties, "controller.listener.names").iter().map(|name| format!("{name}://")).collect();
    for key in ["listeners", "advertised.listeners"] {
        let mut listeners = host::list(properties, key);
        listeners.retain(|listener| !controllers.iter().any(|prefix| listener.starts_with(prefix)));
        let kept = listeners.join(",");
        // A key that is not set stays unset.
        if !kept.is_empty() {
            set(properties, key, &kept);
        }
    }
}

/// Replaces a host's name in the addresses on which a process listens, and that it advertises.
pub(super) fn move_listeners(properties: &mut Pairs, from: &str, to: &str) {
    for (key, value) in properties {
        if key.ends_with("advertised.host.name") && value == from {
            *value = to.to_owned();
        } else if key.ends_with("listener") || key.ends_with("listeners") {
            let moved: Vec<String> = value.split(',').map(|entry| with_host(entry.trim(), from, to)).collect();
            *value = moved.join(",");
        }
    }
}

/// Replaces the host in `[SCHEME://]HOST:PORT` if it is `from`.
fn with_host(address: &str, from: &str, to: &str) -> String {
    let (scheme, rest) = address.split_at(address.find("://").map_or(0, |start| start + "://".len()));
    match rest.rsplit_once(':') {
        Some((host, port)) if host == from => format!("{scheme}{to}:{port}"),
        _ => address.to_owned(),
    }
}

/// Applies `--set` to a node's properties. A secret goes into a file of its own, to which the key then refers.
/// Returns those files.
pub(super) fn apply(properties: &mut Pairs, settings: &Pairs) -> Result<Files, Failure> {
    let masker = config::secrets::Masker::default();
    let directory = Part::Node.installed_directory();
    let mut secrets = Files::new();
    for (key, value) in settings {
        // The masker finds the secrets in a setting. A `${…}` variable only refers to one.
        if config::has_variable(value) || masker.find(key, value).is_empty() {
            set(properties, key, value);
            continue;
        }
        let file = format!("{key}.secret");
        if !files::is_plain_name(&file) {
            return Err(Failure::usage(format!("--set: `{key}` is not a configuration key")));
        }
        set(properties, key, &format!("${{{SECRETS_PROVIDER}:{directory}:{file}}}"));
        secrets.insert(file, value.clone().into_bytes());
    }

    // The config provider that resolves those references is declared once.
    let mut providers = host::list(properties, "config.providers");
    if !secrets.is_empty() && !providers.contains(&SECRETS_PROVIDER) {
        providers.push(SECRETS_PROVIDER);
        let providers = providers.join(",");
        set(properties, "config.providers", &providers);
        let class = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
        set(properties, &format!("config.providers.{SECRETS_PROVIDER}.class"), class);
    }
    Ok(secrets)
}

/// Fails unless an existing host's node has these settings already, because no command overwrites its files.
pub(super) fn require_applied(site: &Site, host: &Host, settings: &Pairs) -> Result<(), Failure> {
    let Some(present) = host.parts.get(&Part::Node) else { return Ok(()) };
    let mut wanted = present.clone();
    let secrets = apply(&mut wanted, settings)?;

    // The values are not printed, because they may be secrets.
    let mut differences = Vec::new();
    let file = host.path(Part::Node, Part::Node.properties_file());
    for (key, _) in settings.iter().filter(|(key, _)| pairs::value(present, key) != pairs::value(&wanted, key)) {
        differences.push(format!("{} does not have this value of {key}", file.display()));
    }
    for (name, content) in secrets {
        let file = host.path(Part::Node, &name);
        if files::read_if_present(&file)?.is_some_and(|present| present != content) {
            differences.push(format!("{} has another secret", file.display()));
        }
    }

    if differences.is_empty() {
        return Ok(());
    }
    differences.push(format!(
        "nothing was written, because existing files are never overwritten; edit them for each host that needs the \
         change, and run `vltava setup deploy {}`",
        site.argument()
    ));
    Err(Failure::all(differences))
}

/// Rejects what no node would start with, and returns the warnings about the keys of `--set`. Variables can be resolved
/// only on the host, so an error about a value that has one is ignored.
pub(super) fn validate(properties: &Pairs, settings: &Pairs) -> Result<Vec<String>, Failure> {
    match Settings::from_properties(properties) {
        Ok((_, warnings)) => {
            // `is_about_providers` matches `config.providers` and the keys below it.
            let is_set_by_user = |key: &str| pairs::value(settings, key).is_some() && !config::is_about_providers(key);
            Ok(warnings.iter().filter(|warning| is_set_by_user(warning.key())).map(ToString::to_string).collect())
        }
        Err(mut errors) => {
            errors.retain(|error| !pairs::value(properties, error.key()).is_some_and(config::has_variable));
            if errors.is_empty() { Ok(Vec::new()) } else { Err(Failure::all(errors)) }
        }
    }
}

/// Whether a node gets its access to the object store from its machine. A connector on that machine could use it too.
pub(super) fn uses_cloud_role(node: &Pairs) -> bool {
    let value = |key: &str| pairs::value(node, key).filter(|value| !value.is_empty());
    let is_in_cloud = value(STORE_URL).is_some_and(|url| !url.starts_with("file:"));
    is_in_cloud && value("vltava.store.secret.access.key").or(value("vltava.store.session.token")).is_none()
}

/// The failure for a host whose worker would get the cloud role of its node. `move_workers` is one remedy.
pub(super) fn shared_cloud_role(move_workers: &str) -> Failure {
    Failure::new(format!(
        "the store has no keys, so the node would use a cloud role, with which any connector on its host could read the \
         backup; {move_workers}, set vltava.store.access.key.id and vltava.store.secret.access.key, or accept that with \
         --share-cloud-role"
    ))
}
