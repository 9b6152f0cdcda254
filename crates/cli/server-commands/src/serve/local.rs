//! The flags of a node without a file, and the keys that they stand for.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use broker::StartError;
use clap::Args;
use config::Settings;
use runtime::Disk;
use storage::{DirectoryError, LogDirectory};
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};

use super::ports::{self, Ports};
use super::{bridge, services};

/// The name of the listener for clients in containers.
pub(super) const CONTAINERS: &str = "CONTAINERS";

/// A temporary node's files are never read after a crash, and one partition is enough for a test's groups.
const TEMPORARY_KEYS: [(&str, &str); 5] = [
    ("vltava.durability", "kafka"),
    ("vltava.disk.reserve.bytes", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

/// The flags that replace a configuration file.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "A node without a file")]
pub(super) struct Local {
    /// The port for clients [default: 9092]. All other ports move by the same distance.
    #[arg(long, value_parser = ports::parse, conflicts_with_all = ["file", "from_env"])]
    port: Option<u16>,
    /// A node for tests: it takes free ports and a directory of its own, and prints its addresses as one line of JSON.
    /// It stops when its parent process ends, and then deletes its data.
    #[arg(long, conflicts_with_all = ["file", "from_env", "check"])]
    pub(super) temporary: bool,
    /// The name under which containers reach this machine, such as host.docker.internal. This opens a port for them,
    /// and the services, without authentication: on the container bridge, or on NAME if it is an address of this machine.
    #[arg(long, value_name = "NAME", value_parser = host_name, conflicts_with_all = ["file", "from_env"])]
    pub(super) container_host: Option<String>,
}

impl Local {
    /// Rejects keys of `--set` that contradict a flag.
    pub(super) fn check(&self, set: &Pairs) -> Result<(), Failure> {
        let listeners = ["listeners", "advertised.listeners"].as_slice();
        let directories = ["log.dirs", "log.dir", "metadata.log.dir"].as_slice();
        let flags = [
            ("--port", self.port.is_some(), listeners),
            ("--container-host", self.container_host.is_some(), listeners),
            ("--temporary", self.temporary, directories),
        ];
        for (flag, is_given, keys) in flags {
            if is_given && let Some(key) = keys.iter().find(|key| pairs::value(set, key).is_some()) {
                return Err(Failure::usage(format!("{flag} chooses `{key}` itself; remove the flag or --set {key}")));
            }
        }
        Ok(())
    }

    /// The keys of the flags, with those of `--set` on top. `directory` is that of a temporary node.
    pub(super) fn keys(&self, set: &Pairs, directory: Option<&Path>) -> Pairs {
        let mut keys = self.listeners();
        // A node without a file records administrative changes, for `vltava cluster history`.
        pairs::set(&mut keys, "vltava.history.enable", "true");
        if let Some(directory) = directory {
            pairs::set(&mut keys, "log.dirs", &directory.display().to_string());
            for (key, value) in TEMPORARY_KEYS.iter() {
                pairs::set(&mut keys, key, value);
            }
        }

        for (key, value) in set.iter() {
            pairs::set(&mut keys, key, value);
        }
        // The node is still its own controller, so it gets a controller listener on a free port.
        if let Some(listeners) = pairs::value(set, "listeners").filter(|listeners| lacks_controller(listeners, set)) {
            pairs::set(&mut keys, "listeners", &format!("{listeners},CONTROLLER://localhost:0"));
        }
        keys
    }

    /// The keys for the listeners of clients, the controller and metrics and, with `--container-host`, of containers.
    fn listeners(&self) -> Pairs {
        let ports = self.ports();
        let own = format!("PLAINTEXT://localhost:{},CONTROLLER://localhost:{}", ports.client(), ports.controller());
        let mut keys = Pairs::new();
        pairs::set(&mut keys, "listeners", &own);
        pairs::set(&mut keys, "vltava.metrics.listener", &format!("localhost:{}", ports.metrics()));

        if let Some(host) = &self.container_host {
            let bound = bridge::address(host);
            // Metrics have only one listener, and this machine reaches the bridge too.
            pairs::set(&mut keys, "vltava.metrics.listener", &format!("{bound}:{}", ports.metrics()));
            let port = ports.containers();
            let protocols = format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{CONTAINERS}:PLAINTEXT");
            pairs::set(&mut keys, "listeners", &format!("{own},{CONTAINERS}://{bound}:{port}"));
            pairs::set(&mut keys, "advertised.listeners", &format!("{own},{CONTAINERS}://{host}:{port}"));
            pairs::set(&mut keys, "listener.security.protocol.map", &protocols);
            // Usually only the containers can resolve the name.
            pairs::set(&mut keys, "vltava.advertised.listeners.verify", "false");
        }
        keys
    }

    /// The keys that turn on the services which these settings do not mention.
    pub(super) fn service_keys(&self, settings: &Settings) -> Pairs {
        let mut keys = Pairs::new();
        let bridge = self.container_host.as_deref().map(bridge::address).filter(|bound| !bound.is_loopback());
        for (name, port) in services::on_by_default(settings) {
            // `port` is the service's default. `instead_of` shifts it as `--port` says, or returns 0 for a free one.
            let port = self.ports().instead_of(port);
            let address = match bridge {
                Some(bridge) => format!("http://localhost:{port},http://{bridge}:{port}"),
                None => format!("localhost:{port}"),
            };
            keys.push((format!("vltava.{name}.listener"), address));

            // The service must accept the host name under which containers reach it.
            let allowed = format!("vltava.{name}.http.allowed.hosts");
            if let Some(host) = self.container_host.as_ref().filter(|_| settings.explicit(&allowed).is_none()) {
                keys.push((allowed, host.clone()));
            }
        }
        keys
    }

    fn ports(&self) -> Ports {
        match self.port {
            Some(port) => Ports::From(port),
            None if self.temporary => Ports::Free,
            None => Ports::From(ports::CLIENT),
        }
    }
}

/// True if `--set listeners` names only listeners for clients, and no other key says anything about controllers.
fn lacks_controller(listeners: &str, set: &Pairs) -> bool {
    let is_about_controllers = |key: &str| key == "process.roles" || key.starts_with("controller.");
    listeners.contains("://")
        && !listeners.to_ascii_uppercase().contains("CONTROLLER://")
        && !set.iter().any(|(key, _)| is_about_controllers(key))
}

/// Reads the value of `--container-host`.
fn host_name(text: &str) -> Result<String, String> {
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    // A DNS name has at most 253 characters.
    if text.is_empty() || text.len() > 253 || !text.bytes().all(is_name) {
        return Err("expected a host name or an IPv4 address, without a port, such as host.docker.internal".to_owned());
    }

    let is_own_address = text.parse::<IpAddr>().is_ok_and(|address| address.is_loopback() || address.is_unspecified());
    if is_own_address || text.eq_ignore_ascii_case("localhost") {
        return Err("in a container, that is the container itself; use a name such as host.docker.internal".to_owned());
    }
    Ok(text.to_owned())
}

/// Turns a failed start into a message whose remedy names the flags. `has_own_listeners` means `--set listeners`,
/// which cannot be combined with `--port`.
pub(super) fn explain(error: StartError, settings: &Settings, has_own_listeners: bool) -> Failure {
    let directory = settings.metadata_log_dir();
    // The directory is inspected only to learn whether a running node has locked it.
    let found = LogDirectory::inspect(&Disk::os(), Path::new(directory), settings.node_id());
    if matches!(found, Err(DirectoryError::Locked(_))) {
        let running = format!(
            "a node is already running with the data in {directory}: use it, or stop it first. For a second node, run \
             `vltava serve --port 19092` in another folder, or `vltava serve --temporary`"
        );
        // A listener's error is omitted: the running node probably has the ports too, and free ones would not help.
        let cause = (!matches!(error, StartError::Listener(_))).then(|| error.to_string());
        return Failure::all(cause.into_iter().chain([running]));
    }

    match &error {
        StartError::Listener(listener) if !has_own_listeners && listener.source.kind() == ErrorKind::AddrInUse => {
            Failure::new(format!("{listener}; stop the process that uses it, or move all ports with --port"))
        }
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs_of(text: &str) -> Pairs {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn no_flag_gives_the_usual_ports() {
        let keys = Local::default().keys(&Pairs::new(), None);
        let usual = Settings::zero_configuration();
        assert_eq!(pairs::value(&keys, "listeners"), usual.explicit("listeners"));
        assert_eq!(pairs::value(&keys, "vltava.metrics.listener"), Some(usual.get_str("vltava.metrics.listener")));
    }

    #[test]
    fn controller_listener_is_added_only_if_nothing_mentions_one() {
        let listeners =
            |set: &str| pairs::value(&Local::default().keys(&pairs_of(set), None), "listeners").map(str::to_owned);
        assert_eq!(listeners("listeners=A://:1").unwrap(), "A://:1,CONTROLLER://localhost:0");
        assert_eq!(listeners("listeners=A://:1,controller://:2").unwrap(), "A://:1,controller://:2");
        assert_eq!(listeners("listeners=A://:1 process.roles=broker").unwrap(), "A://:1");
        assert_eq!(listeners("listeners=A://:1,B://:2 controller.listener.names=B").unwrap(), "A://:1,B://:2");
    }
}
