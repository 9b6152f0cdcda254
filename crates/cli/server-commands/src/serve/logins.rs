//! The logins and requests of a node that `vltava serve --check` tries. An *attempt* is one of them, as a future that
//! has not started, with its name in the report. A *service* is an HTTP server inside the node, such as Kafka Connect
//! or the Schema Registry.

use broker::Preview;
use config::Settings;
use http_server::access::{Service, log_in};
use vltava_client::raw::RawDialer;
use vltava_client::{ConnectFailure, SecurityProtocol};

use super::{roles, services};
use crate::service::attempts::{Attempts, SOFTWARE_NAME, Verdict};
use crate::service::store_access::Writes;
use crate::service::{Configured, exposure};

/// Collects the attempts for the node, its services and its object stores. `preview` has the security settings and the
/// client configurations that a start would use. `is_running` says that another process has the node's ports or
/// directories, usually the node itself.
pub(super) fn attempts(settings: &Settings, preview: &Preview, services: &[Configured], is_running: bool) -> Attempts {
    let mut attempts = Attempts::default();
    add_listeners(&mut attempts, preview);
    add_controllers(&mut attempts, settings, preview);
    add_brokers(&mut attempts, settings, preview, is_running);

    for Configured { http, expansion, .. } in
        services.iter().filter(|service| service.http.service() != Service::Console)
    {
        let is_secured =
            http.requires_authentication() || http.cluster().security_protocol != SecurityProtocol::Plaintext;
        // Brokers that the operator has chosen for a service can be tried at any time. Its own node can be tried only
        // while it runs.
        if services::has_own_servers(settings, http) {
            attempts.add_login(http, http.cluster().bootstrap_servers.clone());
            // A service is open by accident if it admits anyone on the network although the brokers restrict their
            // clients. `in_node` returns that problem if the node's own settings show it. Otherwise `add_exposure` adds
            // a query for the settings of the chosen brokers. The prefix of the service's keys is for its message.
            if exposure::in_node(http, settings).is_none() {
                attempts.add_exposure(http, exposure::prefix_in_node(http));
            }
        } else if is_running && expansion.has_login() {
            // `expansion` is what the service inherits from the node's TLS identity (`vltava.identity.dir`). Here that
            // includes a client certificate and the address to connect to.
            attempts.add_login(http, http.cluster().bootstrap_servers.clone());
        } else if is_running && is_secured {
            // The service has only a placeholder address during a check, so this uses the node's first listener for
            // clients.
            let listeners = settings.listeners();
            let first = listeners.all.iter().find(|listener| !listeners.is_controller(&listener.name));
            if let Some(address) = first.and_then(|first| own_address(settings, &first.name)) {
                attempts.add_login(http, vec![address]);
            }
        }
    }
    add_stores(&mut attempts, settings, preview, services);
    attempts
}

/// Adds the node's object store and those of its services. None gets a trial write while the node's store belongs to
/// another cluster.
fn add_stores(attempts: &mut Attempts, settings: &Settings, preview: &Preview, services: &[Configured]) {
    let own = settings.store();
    // If the node's store cannot be opened, `add_store_that` reports that below.
    let writes = match own.as_ref().and_then(|config| bucket_client::Store::open(config).ok()) {
        Some(store) => Writes::IfOwner { store, cluster_id: preview.cluster_id.clone() },
        None => Writes::Always,
    };
    if let Some(own) = &own {
        // A node that is only a controller writes nothing to the store.
        attempts.add_store_that(own, if settings.is_broker() { writes.clone() } else { Writes::Never });
    }
    for store in services.iter().filter_map(|service| service.store.as_ref()) {
        attempts.add_store_that(store, writes.clone());
    }
}

/// Adds attempts at what the listeners need to verify their clients: an identity provider's keys, and Kerberos.
fn add_listeners(attempts: &mut Attempts, preview: &Preview) {
    for security in preview.security.iter() {
        if let Some(keys) = security.bearer().and_then(|bearer| bearer.keys()) {
            attempts.add(format!("the token keys of {} at {}", security.listener(), keys.source()), async move {
                keys.try_read()
                    .await
                    .map_or_else(|error| Verdict::failure(error.message, error.is_retriable), |()| Verdict::Passed)
            });
        }
        if let Some(acceptor) = security.acceptor() {
            attempts.add(format!("a Kerberos ticket for {}", security.listener()), async move {
                let result = acceptor.verify_own_ticket().await;
                result.map_or_else(|error| Verdict::failure(error.message, error.is_retriable), |()| Verdict::Passed)
            });
        }
    }
}

/// Adds the node's login at the other controllers. Without TLS or SASL, there is no login that one could reject.
fn add_controllers(attempts: &mut Attempts, settings: &Settings, preview: &Preview) {
    let client =
        preview.to_controllers.clone().filter(|controller| controller.security_protocol != SecurityProtocol::Plaintext);
    // `roles::quorum` is `None` for a node that names no other controller.
    let Some(client) = client.filter(|_| roles::quorum(settings).is_some()) else { return };
    // A static voter has the form `id@host:port`, and a bootstrap server only `host:port`.
    let own = format!("{}@", settings.node_id());
    let others = roles::controllers(settings).iter().filter(|controller| !controller.starts_with(&own));
    let servers = Vec::from_iter(others.map(|other| other.rsplit('@').next().unwrap_or(other).to_owned()));
    if servers.is_empty() {
        return;
    }

    let dialer = RawDialer::for_controllers(client, SOFTWARE_NAME);
    let subject = format!("the node's login at the controllers {}", servers.join(","));
    attempts.add(subject, async move { Verdict::of_login(log_in(&dialer, &servers).await) });
}

/// Adds a login at the node's own inter-broker listener, because the node knows no broker but itself. If the node is
/// down, the login still gets its token or its ticket, which comes before the connection.
fn add_brokers(attempts: &mut Attempts, settings: &Settings, preview: &Preview, is_running: bool) {
    let Some(client) = preview.to_brokers.clone().filter(|_| settings.is_broker()) else { return };
    let name = &settings.listeners().inter_broker_name;
    let Some(address) = own_address(settings, name) else { return };
    let has_sasl = matches!(client.security_protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl);
    // These mechanisms need an identity provider or a KDC, which can be tried while the node is down.
    let has_issuer = has_sasl && matches!(client.sasl_mechanism.as_str(), "OAUTHBEARER" | "GSSAPI");
    let can_log_in = is_running && client.security_protocol != SecurityProtocol::Plaintext;
    if !has_issuer && !can_log_in {
        return;
    }

    let dialer = RawDialer::for_brokers(client, SOFTWARE_NAME);
    attempts.add(format!("the node's credentials for {name}"), async move {
        match log_in(&dialer, &[address]).await {
            // The login got as far as connecting, so the token or the ticket was issued.
            Err(error) if !is_running && error.reason == ConnectFailure::Refused => Verdict::Passed,
            result => Verdict::of_login(result),
        }
    });
}

/// Where others reach a listener of this node. `None` if the system chooses the port.
fn own_address(settings: &Settings, name: &str) -> Option<String> {
    let listeners = settings.listeners();
    let listener = listeners
        .advertised
        .iter()
        .chain(&listeners.all)
        .find(|listener| listener.name == name)
        .filter(|listener| listener.port != 0)?;
    Some(match listener.host.as_str() {
        // A listener on all interfaces is reached under the machine's name.
        "" | "0.0.0.0" | "::" => format!("{}:{}", runtime::host_name()?, listener.port),
        host if host.contains(':') => format!("[{host}]:{}", listener.port),
        host => format!("{host}:{}", listener.port),
    })
}
