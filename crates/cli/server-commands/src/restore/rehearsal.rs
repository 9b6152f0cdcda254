//! `vltava restore --rehearse`: restores the backup into a temporary read-only node, and runs it until it is stopped.
//!
//! The node's configuration is built here. Only the keys in [`CARRIED`] come from the production file, so no key of
//! that file, known or not, can name a directory, a listener, a peer or a service for it.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use broker::{Server, ServerOptions};
use bucket_client::Store;
use config::shell_word;
use config::{Properties, Settings, StoreProvider};
use observe::Loggers;
use runtime::{Clock, Disk};
use terminal::config_file;
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};
use types::{NodeId, Uuid};

use super::{Restore, describe, refuse_loss};
use crate::service::StopSignals;

const DEFAULT_DIRECTORY: &str = "vltava-rehearsal";
const CLIENT_FILE: &str = "client.properties";
const USER: &str = "rehearsal";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const STORE_URL: &str = "vltava.store.url";
/// An unusual id, so that the dynamic configs of no production broker apply.
const NODE_ID: NodeId = 1_000_000;
/// The default is half of the machine's memory, which a production node on the same machine already uses.
const MEMORY: (&str, &str) = ("vltava.memory.bytes", "2147483648");

/// The prefixes of the keys that say how to reach the store, how long records and offsets are kept, and how large
/// records and the cluster's state may be.
const CARRIED: &[&str] = &[
    "config.providers",
    "vltava.store.",
    "remote.log.storage.",
    "rsm.config.",
    "log.cleanup.policy",
    "log.retention.",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "offsets.retention.",
    "offsets.topic.num.partitions",
    "offset.metadata.max.bytes",
    "group.",
    "message.max.bytes",
    "max.decompressed.message.bytes",
    "socket.request.max.bytes",
    "vltava.max.",
    "vltava.metadata.memory.bytes",
    "vltava.offset.memory.bytes",
];

/// Runs the rehearsal.
/// It restores into a new directory, serves until a signal arrives, and deletes the directory whatever the outcome.
pub(super) fn run(command: &Restore) -> Result<ExitCode, Failure> {
    // `.0` takes the file's keys, and drops the warnings about its lines.
    let production = match &command.config {
        Some(file) => pairs::with_warnings(file)?.0,
        None => Pairs::new(),
    };
    let path = resolved(command.dir.as_deref().unwrap_or(Path::new(DEFAULT_DIRECTORY)))?;
    let password = Uuid::from_random(runtime::random_bytes()).to_string();

    let mut overrides = config_file::arguments("--set", &command.set)?;
    overrides.extend(command.url.clone().map(|url| (STORE_URL.to_owned(), url)));
    let keys = node_properties(&production, &overrides, &path, &password)?;
    // The configuration's warnings are not shown.
    let (settings, _) = config_file::check(keys, &mut Vec::new())?;
    let store_config = settings.store().ok_or_else(|| {
        Failure::usage("there is no store to read: name its URL, or add -c with a file that has vltava.store.url")
    })?;
    let store = Store::open(&store_config)?;
    store.forbid_changes();

    // The directory is deleted at the end, so it must overlap neither production's logs nor a store on the local disk.
    let mut protected = log_directories(&production);
    if store_config.provider == StoreProvider::File {
        protected.push(PathBuf::from(&store_config.bucket));
    }
    check_separate(&path, &protected)?;

    let options = ServerOptions { loggers: Loggers::start("warn")?, ..ServerOptions::new(settings) };
    let no_busy_polling = Duration::ZERO;
    let runtime = runtime::serving_threads("vltava", options.settings.most_threads(), no_busy_polling)?;
    // The signals are caught before the directory exists, so that no signal leaves it behind.
    let mut signals = runtime.block_on(async { StopSignals::listen() })?;
    create_private(&path)?;
    terminal::note(&format!("the rehearsal keeps its files in {}", path.display()));

    let rehearsal = Rehearsal { command, store, path: &path, password };
    let result = runtime.block_on(rehearsal.restore_and_serve(options, &mut signals));
    runtime.shutdown_timeout(Duration::from_secs(2));

    match Disk::os().remove_dir_all(&path) {
        Ok(()) => terminal::note(&format!("the rehearsal has ended, and {} is deleted", path.display())),
        Err(error) => {
            terminal::warn(&format!("cannot delete {}, which holds production data: {error}", path.display()));
            return result.map(|_| ExitCode::FAILURE);
        }
    }
    result
}

struct Rehearsal<'a> {
    command: &'a Restore,
    store: Store,
    path: &'a Path,
    password: String,
}

impl Rehearsal<'_> {
    /// Restores the backup, starts the node, prints how to connect to it, and runs it until a signal or a fatal error.
    async fn restore_and_serve(&self, options: ServerOptions, signals: &mut StopSignals) -> Result<ExitCode, Failure> {
        let interrupted = || Failure::new("the rehearsal was stopped before its node was ready");

        let restored = tokio::select! {
            restored = self.restore(&options.settings) => restored?,
            () = signals.any() => return Err(interrupted()),
        };
        // The report lists what the bucket holds, and what cannot be restored. `true` words it for a rehearsal.
        let mut report = describe(&restored, true);
        // The restore formats nothing if objects are missing or corrupt, unless the user has accepted the loss.
        // `refuse_loss` records that as a failure, so `print` returns exit code 1.
        if !restored.is_formatted {
            refuse_loss(&mut report, &self.store);
            return Ok(report.print(self.command.json)?);
        }

        // On a task of its own, because the start blocks its thread at times.
        let server = tokio::select! {
            server = tokio::spawn(Server::start(options)) => server??,
            () = signals.any() => return Err(interrupted()),
        };

        let address = server.address().ok_or_else(|| Failure::new("the node has no listener for clients"))?;
        let client_file = self.path.join(CLIENT_FILE);
        let text = Properties::write(&client_properties(&address.to_string(), &self.password));
        Disk::os().write_replacing(&client_file, text.as_bytes())?;

        let client_file = client_file.display().to_string();
        report.line(format!("the read-only node runs on {address}. Read from it in another terminal:"));
        report.line(format!("  vltava topics list --command-config {}", shell_word(&client_file)));
        report.line("stop it with Ctrl-C or SIGTERM, which deletes its files");
        report.set("read_only", true);
        report.set("cluster_id", server.cluster_id());
        report.set("bootstrap_servers", address.to_string());
        report.set("command_config", client_file);
        let code = report.print(self.command.json)?;

        let failure = tokio::select! {
            biased;
            () = signals.any() => None,
            reason = server.failed() => Some(reason),
        };
        let stopped = server.stop().await;
        if let Some(reason) = failure {
            return Err(Failure::new(format!("the node stopped after a fatal error: {reason}")));
        }
        stopped.map_err(Failure::new)?;
        Ok(code)
    }

    /// Formats the node as the only voter of a new cluster, with all replicas.
    async fn restore(&self, settings: &Settings) -> Result<broker::Restored, Failure> {
        let mut restore = broker::Restore::default();
        restore.read_only = true;
        restore.accept_loss = self.command.accept_loss;
        restore.verify_bytes = self.command.verify_bytes();
        restore.brokers = vec![NODE_ID];
        restore.format = broker::Format {
            cluster_id: Uuid::from_random(runtime::random_bytes()).to_string(),
            standalone: true,
            ..broker::Format::default()
        };
        Ok(restore.run(&self.store, &Disk::os(), settings, &Clock::system()).await?)
    }
}

fn is_carried(key: &str) -> bool {
    CARRIED.iter().any(|prefix| key.starts_with(prefix))
}

/// The node's keys, from the production file and from `overrides`, which has those of `--set` and the store's URL. The
/// store is the object store with the backup. The listeners for clients and for the controller both need the password,
/// because other users of the machine can reach a loopback port.
fn node_properties(
    production: &[(String, String)],
    overrides: &[(String, String)],
    directory: &Path,
    password: &str,
) -> Result<Pairs, Failure> {
    let data = directory.join("data");
    // A comma would split the path in `log.dirs`, and a config provider's `${…}` would be replaced.
    let Some(data) = data.to_str().filter(|path| !path.contains(',') && !config::has_variable(path)) else {
        let directory = directory.display();
        return Err(Failure::usage(format!("{directory} cannot be a log directory; choose a plainer --dir")));
    };

    // Later values win: those of a node without a file, then production's carried keys, `--set`, and the fixed keys.
    let mut keys = Settings::zero_configuration_properties();
    // A node without a file has some special values, such as no initial rebalance delay. A carried key that the
    // production file does not set must have its normal default instead, as it has in production.
    keys.retain(|(key, _)| !is_carried(key));
    pairs::set(&mut keys, MEMORY.0, MEMORY.1);
    for (key, value) in production.iter().filter(|(key, _)| is_carried(key)) {
        pairs::set(&mut keys, key, value);
    }
    for (key, value) in overrides {
        if !is_carried(key) && key != MEMORY.0 {
            return Err(Failure::usage(format!(
                "--set {key}: a rehearsal takes only the keys of the store, of retention and of limits. To configure \
                 the node yourself, use --read-only in place of --rehearse"
            )));
        }
        pairs::set(&mut keys, key, value);
    }

    let node_id = NODE_ID.to_string();
    let super_user = format!("User:{USER}");
    // The node authenticates to itself with `username` and `password`, and `user_NAME` is the login that it accepts.
    let login =
        format!("{LOGIN_MODULE} required username=\"{USER}\" password=\"{password}\" user_{USER}=\"{password}\";");
    for (key, value) in [
        ("node.id", node_id.as_str()),
        ("log.dirs", data),
        ("listeners", "REHEARSAL://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("listener.security.protocol.map", "REHEARSAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
        ("inter.broker.listener.name", "REHEARSAL"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.rehearsal.plain.sasl.jaas.config", login.as_str()),
        ("listener.name.controller.plain.sasl.jaas.config", login.as_str()),
        // Without an authorizer, the restored ACLs could not be listed.
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", super_user.as_str()),
        // These two disable the metrics endpoint, and the file that reserves space for the case of a full disk.
        ("vltava.metrics.listener", ""),
        ("vltava.disk.reserve.bytes", "0"),
    ] {
        pairs::set(&mut keys, key, value);
    }
    Ok(keys)
}

fn client_properties(address: &str, password: &str) -> Pairs {
    let login = format!("{LOGIN_MODULE} required username=\"{USER}\" password=\"{password}\";");
    let keys = [
        ("bootstrap.servers", address),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", login.as_str()),
    ];
    keys.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The directories that the production file names.
fn log_directories(production: &[(String, String)]) -> Vec<PathBuf> {
    let lists = ["log.dirs", "log.dir", "metadata.log.dir"].into_iter().filter_map(|key| pairs::value(production, key));
    let names = lists.flat_map(|list| list.split(',')).map(str::trim).filter(|name| !name.is_empty());
    names.map(PathBuf::from).collect()
}

/// The absolute path without symbolic links, as far as it exists.
fn resolved(path: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(path)?;
    for ancestor in absolute.ancestors() {
        if let (Ok(mut real), Ok(rest)) = (ancestor.canonicalize(), absolute.strip_prefix(ancestor)) {
            real.extend(rest.components());
            return Ok(real);
        }
    }
    Ok(absolute)
}

/// Fails if the directory overlaps a protected one. A formatted log directory is protected too, because the file can
/// name it by a relative path or a variable.
fn check_separate(directory: &Path, protected: &[PathBuf]) -> Result<(), Failure> {
    let mut all = protected.iter().map(|path| resolved(path)).collect::<io::Result<Vec<_>>>()?;
    let formatted = directory.ancestors().filter(|ancestor| Disk::os().exists(&ancestor.join("meta.properties")));
    all.extend(formatted.map(Path::to_path_buf));

    match all.iter().find(|other| directory.starts_with(other) || other.starts_with(directory)) {
        Some(other) => Err(Failure::usage(format!(
            "the rehearsal's directory {} overlaps {}, which is a log directory or the store; choose another --dir",
            directory.display(),
            other.display()
        ))),
        None => Ok(()),
    }
}

/// The directory must be new, because it is deleted at the end. It holds credentials, so only its owner may enter it.
fn create_private(directory: &Path) -> Result<(), Failure> {
    std::fs::DirBuilder::new().mode(0o700).create(directory).map_err(|error| {
        let directory = directory.display();
        Failure::new(match error.kind() {
            io::ErrorKind::AlreadyExists => {
                format!("{directory} exists; choose another --dir, or delete it if a killed rehearsal has left it")
            }
            _ => format!("cannot create {directory}: {error}; choose another --dir"),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> Pairs {
        text.split_whitespace().filter_map(|it| it.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    #[test]
    fn no_key_that_names_a_directory_a_peer_or_a_service_is_carried() {
        let words = [".dir", "listener", "quorum", "ssl.", "sasl.", "authoriz", "users", "mirror", "node.id"];
        for key in config::keys(config::Scope::Broker).filter(|key| is_carried(key.name)) {
            assert!(!words.iter().any(|word| key.name.contains(word)), "{}", key.name);
        }
    }

    #[test]
    fn production_file_gives_the_store_and_the_retention_only() {
        let production = keys(
            "node.id=2 broker.id=2 process.roles=broker log.dirs=/live metadata.log.dir=/live-metadata \
             listeners=SSL://:9092 advertised.listeners=SSL://node-2.example:9092 ssl.keystore.location=/missing.pem \
             config.providers=file config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider \
             ssl.key.password=${file:/missing:password} controller.quorum.bootstrap.servers=node-1.example:9093 \
             vltava.connect.listener=:8083 vltava.tables.listener=:8181 vltava.metrics.listener=:9644 \
             vltava.store.url=file:///bucket log.retention.hours=-1",
        );
        let own = node_properties(&production, &[], Path::new("/rehearsal"), "secret").unwrap();
        let (settings, _) = config_file::check(own, &mut Vec::new()).unwrap();

        assert_eq!(settings.store().unwrap().url, "file:///bucket");
        assert_eq!(settings.retention_ms(), -1);
        assert_eq!(settings.log_dirs(), ["/rehearsal/data"]);
        assert_eq!(settings.metadata_log_dir(), "/rehearsal/data");
        assert!(!broker::names_other_controllers(&settings) && settings.is_controller());
        assert!(settings.listeners().all.iter().all(|it| it.host == "127.0.0.1" && it.security_protocol.has_sasl()));
        for service in ["connect", "tables", "metrics"] {
            assert_eq!(settings.get_str(&format!("vltava.{service}.listener")), "");
        }
    }

    #[test]
    fn flag_cannot_open_a_listener_or_name_a_log_directory() {
        let is_accepted = |set: &str| node_properties(&[], &keys(set), Path::new("/rehearsal"), "secret").is_ok();
        assert!(is_accepted("vltava.memory.bytes=4294967296 vltava.store.access.key.id=reader"));
        for set in ["listeners=PLAINTEXT://:9092", "metadata.log.dir=/live", "vltava.proxy.listener=:8082"] {
            assert!(!is_accepted(set), "{set}");
        }
    }

    #[test]
    fn directory_in_or_around_a_log_directory_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        Disk::os().create_dir_all(&root.join("live")).unwrap();
        Disk::os().create_dir_all(&root.join("unnamed")).unwrap();
        Disk::os().write_replacing(&root.join("unnamed/meta.properties"), b"").unwrap();
        std::os::unix::fs::symlink(root.join("live"), root.join("link")).unwrap();

        let protected = [root.join("live"), root.join("later/data")];
        let is_separate = |name: &str| check_separate(&resolved(&root.join(name)).unwrap(), &protected).is_ok();
        assert!(is_separate("rehearsal") && is_separate("live-rehearsal"));
        for name in ["live", "live/new", "link/new", "unnamed/../live/new", "unnamed/new", "later"] {
            assert!(!is_separate(name), "{name}");
        }
    }
}
