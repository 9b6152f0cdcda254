//! Opens a node's ports. That happens first, so a start that finds a port in use changes nothing.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use broker_state::authentication::ListenerSecurity;
use config::{Settings, key};
use net::{Limits, Listener, ListenerError, UnauthenticatedLimits};
use replica_manager::memory::Memory;
use runtime::{Disk, Port};
use types::TimestampMs;

use super::exposure;
use super::start::{ServerOptions, StartError};

/// Few clients scrape the metrics.
const METRICS_BACKLOG: u32 = 128;

/// Opens every port, or none.
pub(super) async fn open_listeners(settings: &Settings, memory: &Memory) -> Result<Vec<Listener>, ListenerError> {
    let limits = limits(settings, memory);
    let mut listeners = Vec::new();
    for listener in &settings.listeners().all {
        let host = host_to_bind(settings, &listener.host, listener.port);
        listeners.push(Listener::open(&listener.name, host, listener.port, limits.clone()).await?);
    }
    Ok(listeners)
}

/// The host that a listener binds. `0.0.0.0` covers IPv6 too, unless an IPv6 listener has the same port.
fn host_to_bind<'a>(settings: &Settings, host: &'a str, port: u16) -> &'a str {
    // With port 0, each listener gets a port of its own.
    let is_shared = port != 0
        && settings.listeners().all.iter().any(|listener| listener.port == port && listener.host.contains(':'));
    // `Port::IPV4_ONLY` is a special host that binds all IPv4 addresses and no IPv6 address.
    if is_shared && host == "0.0.0.0" { Port::IPV4_ONLY } else { host }
}

/// The remedy for a port that cannot be opened.
pub(super) fn remedy(error: &ListenerError) -> &'static str {
    match error.source.kind() {
        ErrorKind::AddrInUse => "choose another port in `listeners`, or stop the process that uses this one",
        ErrorKind::AddrNotAvailable => {
            "`listeners` needs an address of this machine, or an empty host for all interfaces: put other addresses \
             in `advertised.listeners`"
        }
        ErrorKind::PermissionDenied => {
            "choose a port above 1023 in `listeners`, or allow Vltava to bind privileged ports"
        }
        _ => {
            "`listeners` needs a host name that this machine can resolve, one of its addresses, or an empty host for \
             all interfaces"
        }
    }
}

/// The security settings of each listener, in the order of the listeners.
pub fn listener_security(settings: &Arc<Settings>, disk: &Disk) -> Result<Arc<[Arc<ListenerSecurity>]>, StartError> {
    let all = settings.listeners().all.iter();
    all.map(|listener| ListenerSecurity::of(settings, listener, disk).map(Arc::new).map_err(StartError::Configuration))
        .collect()
}

/// The warnings about certificates that have expired, or will soon.
pub(super) fn ending_certificates(listener_security: &[Arc<ListenerSecurity>], now_ms: TimestampMs) -> Vec<String> {
    listener_security
        .iter()
        .filter_map(|security| Some(security.encryption()?.ending(now_ms)?.describe(security.listener())))
        .collect()
}

/// The limits of a listener's connections. All listeners share the node's budgets in `memory`: for the requests of
/// unauthenticated connections, for other requests, for unsent responses, and for the connections themselves.
fn limits(settings: &Settings, memory: &Memory) -> Limits {
    let count = |name: &str| usize::try_from(settings.get_int(name)).unwrap_or(0).max(1);
    // `None` leaves the size to the operating system, which is what -1 means in Kafka.
    let buffer = |name: &str| usize::try_from(settings.get_int(name)).ok().filter(|&bytes| bytes > 0);
    let idle = settings.get_long(key!("connections.max.idle.ms"));
    Limits {
        frame_bytes: count(key!("socket.request.max.bytes")),
        unauthenticated: UnauthenticatedLimits {
            frame_bytes: count(key!("sasl.server.max.receive.size")),
            timeout: Duration::from_millis(count(key!("vltava.unauthenticated.timeout.ms")) as u64),
            budget: memory.unauthenticated.clone(),
        },
        // A connection reads no further request while it has this many requests in flight, or this many unsent response
        // bytes.
        pipeline: count(key!("vltava.connection.pipeline")),
        outbox_bytes: count(key!("vltava.connection.answer.bytes")),
        // A negative value turns the idle timeout off.
        idle: u64::try_from(idle).ok().map(Duration::from_millis),
        backlog: settings.get_int(key!("socket.listen.backlog.size")).max(1) as u32,
        // The kernel tunes its buffers automatically, and Kafka's default of 100 KiB would limit that. So only an
        // explicit size applies.
        send_buffer: settings
            .explicit(key!("socket.send.buffer.bytes"))
            .and_then(|_| buffer(key!("socket.send.buffer.bytes"))),
        receive_buffer: settings
            .explicit(key!("socket.receive.buffer.bytes"))
            .and_then(|_| buffer(key!("socket.receive.buffer.bytes"))),
        budget: memory.requests.clone(),
        responses: memory.responses.clone(),
        connections: memory.connections.clone(),
    }
}

/// Opens the metrics port. The default port is skipped with a warning if it is in use.
pub(super) async fn open_metrics(options: &ServerOptions, warnings: &mut Vec<String>) -> io::Result<Option<Port>> {
    let Some((host, port)) = options.settings.metrics_listener() else { return Ok(None) };
    match Port::open(&host, port, METRICS_BACKLOG).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && options.metrics_port_is_default => {
            warnings.push(format!(
                "the default metrics port {port} is in use, so this node serves no metrics or health checks; set \
                 vltava.metrics.listener to a free port"
            ));
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

/// The error for a metrics port that cannot be opened.
pub(super) fn metrics_error(settings: &Settings, source: &io::Error) -> StartError {
    let address = settings.get_str(key!("vltava.metrics.listener"));
    StartError::Configuration(format!(
        "vltava.metrics.listener cannot listen on {address}: {source}; choose another port, or leave it empty to \
             disable metrics"
    ))
}

/// Opens every listener for a check. A port that is in use is added to `in_use`, and its host is tried with any port.
pub(super) async fn try_listeners(
    settings: &Settings,
    in_use: &mut Vec<StartError>,
) -> Result<Vec<(Listener, SocketAddr)>, ListenerError> {
    let limits = limits(settings, &Memory::of(settings));
    let mut tried = Vec::new();
    for config::Listener { name, host, port, .. } in &settings.listeners().all {
        let host = host_to_bind(settings, host, *port);
        let listener = match Listener::open(name, host, *port, limits.clone()).await {
            Err(error) if error.source.kind() == ErrorKind::AddrInUse => {
                in_use.push(error.into());
                Listener::open(name, host, 0, limits.clone()).await?
            }
            opened => opened?,
        };
        // The address shows the configured port, also if another one was bound in its place.
        let mut address = listener.address();
        if *port != 0 {
            address.set_port(*port);
        }
        tried.push((listener, address));
    }
    Ok(tried)
}

/// Returns a warning for each insecure port that other machines can reach.
pub(super) fn exposures(settings: &Settings, addresses: &[(String, SocketAddr)]) -> Vec<String> {
    let all = settings.listeners().all.iter().zip(addresses);
    let reached = all.filter(|(_, (_, address))| !address.ip().to_canonical().is_loopback());
    let lines = reached.filter_map(|(listener, (name, address))| {
        let exposure = exposure::of(settings, listener)?;
        Some(format!("listener {name} on {address}: {exposure}; see docs/how-to/security.md"))
    });
    lines.collect()
}
