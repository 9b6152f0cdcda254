//! Starts the task that reports a process's expiring certificates and stale revocation lists.

use broker::Server;
use conditions::Owner;
use http_server::access::HttpSettings;

/// For the services and the clients in a node.
pub(crate) fn watch_in_node(server: &Server) {
    let conditions = server.conditions();
    // The node itself reports the certificates that its Kafka listeners present, so the filter identifies those.
    let is_of_listener = server.certificate_filter();
    let watch = health::certificates::watch(conditions.non_blocking_raiser(), conditions.reporter(), move |expiry| {
        is_of_listener(&expiry.location, expiry.end)
    });
    tokio::spawn(watch);
}

/// For a service in its own process. It reports in the name of `owner`, by default in that of its group.
pub(crate) fn watch_alone(http: &HttpSettings, owner: Option<Owner>) {
    // With `None`, the URL has the listener's own host, or else the machine's name.
    let url = http.server.listeners.first().map(|listener| listener.advertised(None).url()).unwrap_or_default();
    // A report replaces the previous one with the same reporter, so this name differs from the service's own.
    let reporter = format!("the {} process at {url}", http.service().name());
    let owner = owner.unwrap_or_else(|| Owner::Group(http.group().to_owned()));
    tokio::spawn(health::certificates::watch_own_process(reporter, Some((http.cluster().clone(), owner))));
}
