//! Services inside a node. Each is a client of the node and has its own threads, so that it cannot stall or stop the
//! broker.
//!
//! A condition is a named problem that the node reports to its operator. A `Raiser` raises conditions, which last until
//! it clears them or is dropped.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use broker::Server;
use conditions::table::services::SERVICE_STOPPED;
use conditions::{Conditions, Raiser};
use config::{SecurityProtocol, Settings};
use http_server::access::{HttpSettings, Service};
use terminal::exit::Failure;
use terminal::pairs::Pairs;
use tokio::sync::oneshot;
use types::Backoff;

use super::{identity, ports};
use crate::service::{Configured, Link, Listening, Setup, exposure};

/// The key that turns on the Schema Registry.
pub(crate) const REGISTRY_KEY: &str = "vltava.registry.listener";
/// The key that turns on the console.
pub(crate) const CONSOLE_KEY: &str = "vltava.console.listener";
/// The key that turns on the REST proxy.
pub(crate) const PROXY_KEY: &str = "vltava.proxy.listener";

/// How long a node waits for a service to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between the attempts to start a service.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// The most threads that run the tasks of one service.
const MAX_THREADS: usize = 4;

/// Takes the URLs of the node's Schema Registry when that listens.
pub(super) type OnRegistryStart = Arc<dyn Fn(String) + Send + Sync>;

/// Reads a service's keys.
type Configure = fn(Setup) -> Result<Configured, Failure>;

/// The services of this build. `vltava.NAME.listener` turns one on. They start in this order, so the
/// console comes after those whose URLs it needs.
const SERVICES: &[(&str, Configure)] = &[
    #[cfg(feature = "connect")]
    ("connect", crate::worker::serve::in_node),
    #[cfg(feature = "registry")]
    ("registry", crate::registry::in_node),
    #[cfg(feature = "tables")]
    ("tables", crate::tables::serve::in_node),
    #[cfg(feature = "console")]
    ("console", super::console::in_node),
    #[cfg(feature = "proxy")]
    ("proxy", crate::proxy::in_node),
];

/// Reads a service's keys, together with those that it inherits from the node's identity.
/// The identity is the certificates in `vltava.identity.dir`.
fn configure_with_identity(name: &str, configure: Configure, mut setup: Setup) -> Result<Configured, Failure> {
    let all = [Service::Connect, Service::Registry, Service::Tables, Service::Console, Service::Proxy];
    let service = all.into_iter().find(|service| service.name() == name).expect("each service has a name");
    let expansion = identity::add_to_service(service, &mut setup)?;
    Ok(Configured { expansion, ..configure(setup)? })
}

/// Whether this build has a service. Its Cargo feature has the same name.
pub(crate) fn is_built(name: &str) -> bool {
    SERVICES.iter().any(|(built, _)| *built == name)
}

/// Rejects the keys of services that this build lacks. An empty listener turns a service off, so it is accepted.
pub(crate) fn check_features(settings: &Settings) -> Result<(), Failure> {
    for name in ["connect", "registry", "console", "proxy", "tables"].into_iter().filter(|name| !is_built(name)) {
        let keys = settings.with_prefix(&format!("vltava.{name}."));
        if let Some((key, _)) = keys.iter().find(|(key, value)| key != "listener" || !value.is_empty()) {
            return Err(Failure::missing_feature(format!("the key vltava.{name}.{key}"), name));
        }
    }
    Ok(())
}

/// The services that a node without a configuration file turns on, with their default ports.
pub(super) fn on_by_default(settings: &Settings) -> Vec<(&'static str, u16)> {
    let listeners = settings.listeners();
    let first = listeners.all.iter().find(|listener| !listeners.is_controller(&listener.name));
    // `first` is the listener to which the services connect.
    // With a secured listener, the registry and the proxy would need credentials.
    let is_plaintext = first.is_some_and(|listener| listener.security_protocol == SecurityProtocol::Plaintext);
    let services = [
        ("registry", is_plaintext, REGISTRY_KEY, ports::REGISTRY),
        ("console", settings.is_broker(), CONSOLE_KEY, ports::CONSOLE),
        ("proxy", is_plaintext, PROXY_KEY, ports::PROXY),
    ];
    let on =
        services.into_iter().filter(|(name, fits, key, _)| is_built(name) && *fits && settings.explicit(key).is_none());
    on.map(|(name, .., port)| (name, port)).collect()
}

/// What the keys of a node's services show.
#[derive(Default)]
pub(super) struct Checked {
    /// The warnings that they would print at a start.
    pub(super) warnings: Vec<String>,
    /// The name of each that would not start, with the cause.
    pub(super) failures: Vec<(&'static str, String)>,
    pub(super) services: Vec<Configured>,
}

/// Reads the keys of every service that is turned on, in the order of a start, without starting any.
pub(super) fn check(settings: &Settings, file: Option<&Path>) -> Checked {
    // No port is bound, and no service connects while it reads its keys, so any address will do.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9092));
    let addresses = settings.listeners().all.iter().map(|listener| (listener.name.clone(), address)).collect();
    let node = Node { settings, file, addresses, advertised: None };
    let mut checked = Checked::default();
    let mut started = Vec::new();
    for (name, configure) in SERVICES {
        let Some(setup) = node.setup(name, &started) else { continue };
        // The first key is `listeners`. It stands in for the URLs that the running service would report.
        let urls = setup.properties[0].1.clone();
        match configure_with_identity(name, *configure, setup) {
            Ok(mut configured) => {
                checked.warnings.append(&mut configured.warnings);
                started.push((
                    *name,
                    Listening { urls, requires_authentication: configured.http.requires_authentication() },
                ));
                checked.services.push(configured);
            }
            Err(failure) => checked.failures.push((*name, failure.to_string())),
        }
    }
    checked
}

/// The services that could not bind their ports now, each with the cause. A node without a configuration file runs
/// without a service whose default port is taken, so those ports are not checked for it.
pub(super) fn port_failures(services: &[Configured], has_file: bool) -> Vec<(&'static str, String)> {
    let mut failures = Vec::new();
    // The sockets stay open, so that two services with one port are found.
    let mut sockets = Vec::new();
    for Configured { http, .. } in services {
        for listener in &http.server.listeners {
            if !has_file && [ports::REGISTRY, ports::CONSOLE, ports::PROXY].contains(&listener.port) {
                continue;
            }
            let host = if listener.host.is_empty() { "0.0.0.0" } else { &listener.host };
            match TcpListener::bind((host, listener.port)) {
                Ok(socket) => sockets.push(socket),
                Err(error) => {
                    failures.push((http.service().name(), format!("cannot listen on {}: {error}", listener.url())));
                }
            }
        }
    }
    failures
}

/// Whether the operator has chosen the brokers of a service. They may belong to another cluster.
pub(super) fn has_own_servers(settings: &Settings, http: &HttpSettings) -> bool {
    let keys = settings.with_prefix(&exposure::prefix_in_node(http));
    // `client.` is the prefix of the REST proxy's connection, as `kafkastore.` is the registry's.
    keys.iter().any(|(key, _)| is_servers_key(key) || key == "client.bootstrap.servers")
}

fn is_servers_key(key: &str) -> bool {
    matches!(key, "bootstrap.servers" | "kafkastore.bootstrap.servers")
}

/// The services that run.
pub(super) struct Services {
    /// The name and the URL of each.
    pub(super) addresses: Vec<(&'static str, String)>,
    /// Dropping a sender stops its service.
    stops: Vec<oneshot::Sender<()>>,
    /// Each completes when its service has ended.
    ends: Vec<oneshot::Receiver<()>>,
    /// Holds a condition for each service that has failed.
    raiser: Arc<Raiser>,
}

impl Services {
    /// Starts the services that are turned on. One that fails is reported, and the node runs without it.
    ///
    /// `file` is the node's configuration file, if it has one. `is_requested` says whether the operator has set a
    /// listener's key, as opposed to a default. `on_registry_start` gives the broker the URLs of the node's Schema
    /// Registry, in which it looks up schema ids for topics with schema validation.
    pub(super) fn start(
        server: &Server,
        settings: &Settings,
        file: Option<&Path>,
        is_requested: impl Fn(&str) -> bool,
        on_registry_start: Option<OnRegistryStart>,
    ) -> Services {
        let raiser = Arc::new(server.conditions().raiser());
        let mut services = Services { addresses: Vec::new(), stops: Vec::new(), ends: Vec::new(), raiser };
        let node =
            Node { settings, file, addresses: server.addresses().to_vec(), advertised: server.advertised_address() };

        let mut started = Vec::new();
        for (name, configure) in SERVICES {
            let Some(setup) = node.setup(name, &started) else { continue };
            let is_requested = is_requested(&format!("vltava.{name}.listener"));
            let on_start = on_registry_start.clone().filter(|_| *name == "registry");
            let raiser = services.raiser.clone();
            let launch = Launch { name, configure: *configure, setup, raiser, is_requested, on_start };
            let (attempt, address) = launch.attempt();
            services.stops.push(attempt.stop);
            services.ends.push(attempt.ended);
            // Later services need this one's URLs, so the start waits for them. `STOP_TIMEOUT` also limits this wait.
            match address.recv_timeout(STOP_TIMEOUT) {
                Ok(listening) => {
                    launch.note_start(&listening);
                    services.addresses.push((*name, listening.urls.clone()));
                    started.push((*name, listening));
                }
                // The service has failed. It is tried again only if the operator has asked for it.
                Err(mpsc::RecvTimeoutError::Disconnected) if is_requested => services.keep_trying(launch, server),
                // The service is slow. Later services start without its URLs, but `on_registry_start` still gets those
                // of the registry when they arrive.
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    tokio::task::spawn_blocking(move || address.recv().map(|listening| launch.note_start(&listening)));
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => {}
            }
        }

        // The Cargo profile `quick` leaves these parts unoptimized. Such a build prints a note that names those in use,
        // and any other build prints nothing.
        let mut unoptimized: Vec<&str> = started.iter().map(|(name, _)| *name).collect();
        unoptimized.extend(settings.store().map(|_| "object storage"));
        if settings.listeners().all.iter().any(|listener| listener.security_protocol.has_tls()) {
            unoptimized.push("TLS");
        }
        terminal::quick_build::note_unoptimized(&unoptimized);
        services
    }

    /// Tries to start a failed service again in the background. A port may be in use, or a server may be down, only for
    /// a while.
    fn keep_trying(&mut self, launch: Launch, server: &Server) {
        let (stop, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        let conditions = server.conditions().clone();
        // The function says whether the operator allows automatic repairs at the time of its call.
        let may_repair = server.repair_switch();
        tokio::spawn(async move {
            let mut running = None;
            tokio::select! {
                biased;
                _ = stopped => {}
                never = launch.repeat(&mut running, &conditions, may_repair) => match never {},
            }
            // The node is stopping, so the latest attempt is stopped and awaited.
            if let Some(Attempt { stop, ended }) = running {
                drop(stop);
                // The sender is dropped at the end, so both results mean the same.
                let _ = ended.await;
            }
            drop(end);
        });
        self.stops.push(stop);
        self.ends.push(ended);
    }

    /// Stops the services while the broker still serves them.
    pub(super) async fn stop(self) {
        drop(self.stops);
        for ended in self.ends {
            // The sender is dropped at the end, so both results mean the same.
            let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        }
    }
}

/// What starts one service.
struct Launch {
    name: &'static str,
    configure: Configure,
    setup: Setup,
    raiser: Arc<Raiser>,
    /// The operator has set the service's listener, as opposed to a default that turns it on.
    is_requested: bool,
    on_start: Option<OnRegistryStart>,
}

/// A service's thread. Dropping `stop` ends it.
struct Attempt {
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl Launch {
    /// Passes the URLs of a service that listens to `on_start`, which only the registry has.
    fn note_start(&self, listening: &Listening) {
        if let Some(on_start) = &self.on_start {
            on_start(identity::own_urls(&self.setup.node, &self.setup.addresses, &listening.urls));
        }
    }

    /// Starts the service on a thread of its own. The receiver gets the service's URLs, or is disconnected if the
    /// service does not start.
    fn attempt(&self) -> (Attempt, mpsc::Receiver<Listening>) {
        let (listening, address) = mpsc::channel();
        let (stop, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let link = Link { listening, stop: stopped };
        let Launch { name, configure, is_requested, .. } = *self;
        let setup = self.setup.clone();
        let raiser = self.raiser.clone();
        let thread = runtime::spawn_thread(name, move || {
            // A panic of the service is reported like any other failure.
            let outcome = catch_unwind(AssertUnwindSafe(|| run_on_own_threads(name, configure, setup, link)));
            if let Err(failure) = outcome.unwrap_or_else(|_| Err(Failure::new("it has panicked; see the log"))) {
                report(&raiser, name, &failure.to_string(), is_requested);
            }
            // This completes `Attempt::ended`.
            drop::<oneshot::Sender<()>>(end);
        });
        if let Err(error) = thread {
            report(&self.raiser, name, &error.to_string(), is_requested);
        }
        (Attempt { stop, ended }, address)
    }

    /// Tries until the service listens. One that ends after that is not started again, because it may have left work
    /// behind.
    /// It never returns, and leaves the latest attempt in `running`, so that the caller can stop it.
    async fn repeat(
        &self,
        running: &mut Option<Attempt>,
        conditions: &Conditions,
        may_repair: impl Fn() -> bool,
    ) -> Infallible {
        for failures in 1.. {
            tokio::time::sleep(RETRIES.exact_delay(failures)).await;
            if !may_repair() {
                continue;
            }
            let (attempt, address) = self.attempt();
            *running = Some(attempt);
            if let Ok(Ok(listening)) = tokio::task::spawn_blocking(move || address.recv()).await {
                self.note_start(&listening);
                break;
            }
        }

        // The service listens, so its condition ends, and the node logs and counts an automatic repair.
        self.raiser.clear_where(&SERVICE_STOPPED, |subject| subject.key.as_deref() == Some(self.name));
        conditions
            .repaired(&SERVICE_STOPPED, format_args!("the {} service has started at a further attempt", self.name));
        std::future::pending().await
    }
}

/// Reports that a service has failed, usually as a condition. A default port that is taken is routine and gets only a
/// warning: a second node on one machine finds it so.
fn report(raiser: &Raiser, name: &str, cause: &str, is_requested: bool) {
    let in_use = std::io::Error::from(rustix::io::Errno::ADDRINUSE).to_string();
    if !is_requested && cause.contains(&in_use) {
        terminal::warn(&format!("the node runs without its {name} service: {cause}; --port moves all ports"));
    } else {
        raiser.raise_now(SERVICE_STOPPED.because(cause).key(name));
    }
}

/// Configures a service and runs it on a runtime of its own, until the node stops it through `link` or it fails.
fn run_on_own_threads(name: &str, configure: Configure, setup: Setup, link: Link) -> Result<(), Failure> {
    let node = setup.node.clone();
    let configured = configure_with_identity(name, configure, setup)?;
    for warning in configured.warnings.iter() {
        terminal::warn(warning);
    }
    let no_busy_polling = Duration::ZERO;
    let runtime = runtime::serving_threads(name, MAX_THREADS, no_busy_polling)?;

    if let Some(problem) = exposure::in_node(&configured.http, &node) {
        return Err(Failure::new(problem));
    }
    let result = match has_own_servers(&node, &configured.http) {
        true => runtime.block_on(run_on_other_brokers(configured, link)),
        false => runtime.block_on((configured.run)(link)),
    };
    runtime.shutdown_background();
    result
}

/// Runs a service whose brokers may belong to another cluster. Only they can show whether it may be open.
async fn run_on_other_brokers(configured: Configured, mut link: Link) -> Result<(), Failure> {
    let Configured { http, run, .. } = configured;
    let prefix = exposure::prefix_in_node(&http);
    tokio::select! {
        biased;
        checked = exposure::require_harmless(&http, &prefix) => checked?,
        _ = &mut link.stop => return Ok(()),
    }

    let (stop, stopped) = oneshot::channel();
    let mut running = run(Link { listening: link.listening, stop: stopped });
    let outcome = tokio::select! {
        ended = &mut running => return ended,
        failure = exposure::until_harmful(&http, &prefix) => Err(failure),
        _ = link.stop => Ok(()),
    };
    drop(stop);
    outcome.and(running.await)
}

/// The information that services get about their node.
struct Node<'a> {
    settings: &'a Settings,
    file: Option<&'a Path>,
    addresses: Vec<(String, SocketAddr)>,
    /// The advertised address of its first listener for clients.
    advertised: Option<String>,
}

impl Node<'_> {
    /// `None` if the service is turned off.
    fn setup(&self, name: &str, started: &[(&'static str, Listening)]) -> Option<Setup> {
        Some(Setup {
            properties: self.properties(name)?,
            node: self.settings.clone(),
            addresses: self.addresses.clone(),
            started: started.to_vec(),
            file: self.file.map(Into::into),
        })
    }

    /// A service's keys. The first is `listeners`.
    /// `None` if the service is turned off.
    fn properties(&self, name: &str) -> Option<Pairs> {
        let listener =
            Some(self.settings.get_str(&format!("vltava.{name}.listener"))).filter(|listener| !listener.is_empty())?;
        let url = if listener.contains("://") { listener.to_owned() } else { format!("http://{listener}") };
        let mut own = self.settings.with_prefix(&format!("vltava.{name}."));
        own.retain(|(key, _)| key != "listener");
        let mut pairs = vec![("listeners".to_owned(), url)];
        // The service connects to this node, unless the operator has named brokers for it.
        if let Some((address, protocol)) = self.own_listener()
            && !own.iter().any(|(key, _)| is_servers_key(key))
        {
            pairs.push(("bootstrap.servers".to_owned(), address));
            pairs.push(("security.protocol".to_owned(), protocol.to_string()));
        }
        pairs.extend(own);
        Some(pairs)
    }

    /// The node's first listener for clients.
    fn own_listener(&self) -> Option<(String, SecurityProtocol)> {
        let listeners = self.settings.listeners();
        let (name, address) = self.addresses.iter().find(|(name, _)| !listeners.is_controller(name))?;
        Some((self.advertised.clone().unwrap_or_else(|| address.to_string()), listeners.protocol_of(name)?))
    }
}

#[cfg(test)]
#[cfg(all(feature = "connect", feature = "console", feature = "proxy", feature = "registry", feature = "tables"))]
mod tests {
    use super::*;

    /// The result of `check` for a node with all services and these further keys, which lack `vltava.`.
    fn checked(further: &[&str]) -> Checked {
        let mut keys: Vec<String> =
            SERVICES.iter().map(|(name, _)| format!("vltava.{name}.listener=localhost:1")).collect();
        keys.push("vltava.tables.store.url=file:///lake".to_owned());
        keys.extend(further.iter().map(|key| format!("vltava.{key}")));
        check(&terminal::config_file::load(None, &keys).unwrap().0, None)
    }

    #[test]
    fn check_reports_a_misspelled_key_of_each_service() {
        assert_eq!(checked(&[]).warnings, [""; 0]);
        for (service, key) in [
            ("connect", "goup.id"),
            ("console", "read.onyl"),
            ("proxy", "instance.max"),
            ("registry.kafkastore", "topik"),
            ("tables", "catalog.url"),
        ] {
            let warnings = checked(&[&format!("{service}.{key}=x")]).warnings;
            assert!(matches!(&warnings[..], [warning] if warning.contains(key)), "{key}: {warnings:?}");
        }
    }

    #[derive(Debug, PartialEq, Eq)]
    enum Protection {
        Closed,
        Open,
        OpenByAccident,
        Refused,
    }

    /// `keys` are the service's, separated by spaces. `CLIENT.` stands for the prefix of its own connection.
    fn protection(service: Service, keys: &str) -> Protection {
        let name = service.name();
        let mut all = vec!["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()];
        all.push("vltava.store.url=file:///lake".to_owned());
        let own = ["listener=0.0.0.0:1"].into_iter().chain(keys.split_whitespace());
        all.extend(own.map(|key| format!("vltava.{name}.{}", key.replace("CLIENT.", service.client_prefix()))));
        let (node, _) = terminal::config_file::load(None, &all).unwrap();

        match &check(&node, None).services[..] {
            [] => Protection::Refused,
            [first, ..] if first.http.requires_authentication() => Protection::Closed,
            [first, ..] if exposure::in_node(&first.http, &node).is_some() => Protection::OpenByAccident,
            _ => Protection::Open,
        }
    }

    #[test]
    fn all_services_have_the_same_access_rules() {
        const SASL: &str = "CLIENT.security.protocol=SASL_PLAINTEXT CLIENT.sasl.mechanism=PLAIN CLIENT.sasl.username=a \
                            CLIENT.sasl.password=b";
        const VERIFIER: &str = "http.authentication.security.protocol=SASL_PLAINTEXT";
        for service in [Service::Connect, Service::Registry, Service::Proxy, Service::Tables, Service::Console] {
            for (keys, expected) in [
                ("", Protection::OpenByAccident),
                ("http.authentication=auto", Protection::OpenByAccident),
                ("listeners=http://localhost:1,http://[::]:2", Protection::OpenByAccident),
                ("listener=localhost:1", Protection::Open),
                ("listener=[::1]:1", Protection::Open),
                ("http.authentication=NONE", Protection::Open),
                (SASL, Protection::Closed),
                (&format!("{VERIFIER} http.authentication=required"), Protection::Closed),
                (&format!("{VERIFIER} authentication.method=BASIC"), Protection::Closed),
                (&format!("{VERIFIER} listener.name.http.authentication.method=BASIC"), Protection::Closed),
                (&format!("{VERIFIER} rest.extension.classes=a.BasicAuthSecurityRestExtension"), Protection::Closed),
                (&format!("{SASL} authentication.method=BASIC authentication.roles=admin"), Protection::Refused),
                ("http.authentication=perhaps", Protection::Refused),
                ("resource.extension.classes=com.example.RequireApiKey", Protection::Refused),
                ("schema.registry.resource.extension.class=com.example.RequireApiKey", Protection::Refused),
                ("rest.extension.classes=com.example.RequireApiKey", Protection::Refused),
                ("listener.name.outside.ssl.client.authentication=REQUIRED", Protection::Refused),
                ("http.consumer.enabled=false", Protection::Refused),
            ] {
                assert_eq!(protection(service, keys), expected, "{service:?}: {keys}");
            }
        }
    }

    #[test]
    fn check_names_a_service_that_would_not_start() {
        for (service, keys) in [
            ("connect", &["connect.session.timeout.ms=soon"][..]),
            ("console", &["console.masking.c.topics=pay", "console.masking.c.field=key"]),
            ("tables", &["tables.namespace=a.b"]),
        ] {
            let failures = checked(keys).failures;
            assert!(matches!(&failures[..], [(name, _)] if *name == service), "{keys:?}: {failures:?}");
        }
    }
}
