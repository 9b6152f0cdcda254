//! Services inside a node. Each is a client of the node and has its own threads, so that it cannot stall or stop the broker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use broker::Server;
use conditions::Raiser;
use conditions::table::services::SERVICE_STOPPED;
use config::{SecurityProtocol, Settings};
use terminal::exit::Failure;
use tokio::sync::oneshot;

use crate::service::Service;

/// The key that turns on the Schema Registry.
pub(crate) const REGISTRY_KEY: &str = "vltava.registry.listener";
/// Where a node without a configuration file and a development cluster serve the registry.
pub(crate) const REGISTRY_PORT: u16 = 8081;
/// The key that turns on the console.
pub(crate) const CONSOLE_KEY: &str = "vltava.console.listener";
/// Where a node without a configuration file serves the console.
pub(crate) const CONSOLE_PORT: u16 = 9080;
/// Where a node without a configuration file serves the REST proxy.
const PROXY_PORT: u16 = 8082;

/// How long a node waits for a service to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// The most threads that run the tasks of one service.
const MAX_THREADS: usize = 4;

/// Runs a service until `Service::stop` completes.
pub(crate) type Run = fn(Service) -> Pin<Box<dyn Future<Output = Result<(), Failure>>>>;

/// The services of this build. `vltava.NAME.listener` turns one on. The console follows those whose URLs it needs.
const SERVICES: &[(&str, Run)] = &[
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

/// The services that a node without a configuration file turns on, as `KEY=VALUE`.
pub(super) fn default_listeners(settings: &Settings) -> Vec<String> {
    let listeners = settings.listeners();
    let first = listeners.all.iter().find(|listener| !listeners.is_controller(&listener.name));
    // With a secured listener, the registry and the proxy would need credentials.
    let is_plaintext = first.is_some_and(|listener| listener.security_protocol == SecurityProtocol::Plaintext);
    let services = [
        (is_built("registry") && is_plaintext, REGISTRY_KEY, REGISTRY_PORT),
        (is_built("console") && settings.is_broker(), CONSOLE_KEY, CONSOLE_PORT),
        (is_built("proxy") && is_plaintext, "vltava.proxy.listener", PROXY_PORT),
    ];
    let unset = services.into_iter().filter(|(is_on, key, _)| *is_on && settings.explicit(key).is_none());
    unset.map(|(_, key, port)| format!("{key}=localhost:{port}")).collect()
}

/// The services that run.
pub(super) struct Services {
    /// The name and the URL of each.
    pub(super) addresses: Vec<(&'static str, String)>,
    stops: Vec<oneshot::Sender<()>>,
    ends: Vec<oneshot::Receiver<()>>,
    /// Holds a condition for each service that has failed.
    raiser: Arc<Raiser>,
}

impl Services {
    /// Starts the services that are turned on. One that fails is reported, and the node runs without it.
    ///
    /// `is_requested` says whether the operator has set a listener's key.
    pub(super) fn start(
        server: &Server,
        settings: &Settings,
        file: Option<&Path>,
        is_requested: impl Fn(&str) -> bool,
    ) -> Services {
        let raiser = Arc::new(server.conditions().raiser());
        let mut services = Services { addresses: Vec::new(), stops: Vec::new(), ends: Vec::new(), raiser };
        let mut started = Vec::new();
        for (name, run) in SERVICES {
            let Some(properties) = properties(name, server, settings) else { continue };
            let ((listening, address), (stop, stopped), (end, ended)) =
                (mpsc::channel(), oneshot::channel(), oneshot::channel());
            let service = Service {
                properties,
                node: settings.clone(),
                addresses: server.addresses().to_vec(),
                started: started.clone(),
                file: file.map(Into::into),
                listening,
                stop: stopped,
            };
            let (raiser, is_requested) = (services.raiser.clone(), is_requested(&format!("vltava.{name}.listener")));
            let thread = runtime::spawn_thread(name, move || {
                let outcome = catch_unwind(AssertUnwindSafe(|| run_on_own_threads(name, *run, service)));
                if let Err(failure) = outcome.unwrap_or_else(|_| Err(Failure::new("it has panicked; see the log"))) {
                    report(&raiser, name, &failure.to_string(), is_requested);
                }
                drop::<oneshot::Sender<()>>(end);
            });
            if let Err(error) = thread {
                report(&services.raiser, name, &error.to_string(), is_requested);
            }
            if let Ok(listening) = address.recv_timeout(STOP_TIMEOUT) {
                services.addresses.push((*name, listening.urls.clone()));
                started.push((*name, listening));
            }
            services.stops.push(stop);
            services.ends.push(ended);
        }
        services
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

/// A default port that is taken is routine: a second node on one machine finds it so.
fn report(raiser: &Raiser, name: &str, cause: &str, is_requested: bool) {
    let in_use = std::io::Error::from(rustix::io::Errno::ADDRINUSE).to_string();
    if !is_requested && cause.contains(&in_use) {
        terminal::warn(&format!("the node runs without its {name} service: {cause}"));
    } else {
        raiser.raise_now(SERVICE_STOPPED.because(cause).key(name));
    }
}

fn run_on_own_threads(name: &str, run: Run, service: Service) -> Result<(), Failure> {
    let runtime = runtime::serving_threads(name, MAX_THREADS, Duration::ZERO)?;
    let result = runtime.block_on(run(service));
    runtime.shutdown_background();
    result
}

/// The properties of a service, if it is turned on.
fn properties(name: &str, server: &Server, settings: &Settings) -> Option<Vec<(String, String)>> {
    let listener = Some(settings.get_str(&format!("vltava.{name}.listener"))).filter(|it| !it.is_empty())?;
    let url = if listener.contains("://") { listener.to_owned() } else { format!("http://{listener}") };
    let mut own = settings.with_prefix(&format!("vltava.{name}."));
    own.retain(|(key, _)| key != "listener");
    let mut pairs = vec![("listeners".to_owned(), url)];
    if let Some((address, protocol)) = own_listener(server, settings)
        && !own.iter().any(|(key, _)| matches!(key.as_str(), "bootstrap.servers" | "kafkastore.bootstrap.servers"))
    {
        pairs.push(("bootstrap.servers".to_owned(), address));
        pairs.push(("security.protocol".to_owned(), protocol.to_string()));
    }
    pairs.extend(own);
    Some(pairs)
}

/// The node's first listener for clients.
fn own_listener(server: &Server, settings: &Settings) -> Option<(String, SecurityProtocol)> {
    let address = server.address()?;
    let (name, _) = server.addresses().iter().find(|(_, it)| *it == address)?;
    let protocol = settings.listeners().protocol_of(name)?;
    Some((server.advertised_address().unwrap_or_else(|| address.to_string()), protocol))
}
