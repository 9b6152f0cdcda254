//! The gauges of listeners: their connections, traffic and authentications.

use std::time::Duration;

use broker_state::node::Node;
use observe::Page;

use super::rates::Rates;

const GROUP: &str = "kafka_server_socket_server_metrics";

/// Adds the metrics to `page`, the response to a scrape, under Kafka's names where Kafka has them.
pub(super) fn print(node: &Node, rates: &Rates, now: Duration, page: &mut Page) {
    let metrics = &node.metrics;
    // The connections by listener and by the clients' software.
    metrics.software.print(node.connections.open_by_listener(), page);
    metrics.logins.print(page);
    // `rates.print` prints the recent per-second rate of a counter, from the values that it has seen in earlier calls.
    for (name, count) in metrics.logins.named() {
        rates.print(&format!("{GROUP}_{name}_rate"), &[], now, count, page);
    }

    node.connections.print(now, page);
    for listener in &node.settings.listeners().all {
        let traffic = metrics.traffic(&listener.name);
        let labels = [("listener", listener.name.as_str())];
        for (name, bytes) in [("incoming", traffic.incoming), ("outgoing", traffic.outgoing)] {
            rates.print(&format!("{GROUP}_{name}_byte_rate"), &labels, now, bytes.value(), page);
        }
        // The acceptor hands no connections to processor threads, so it never blocks.
        page.gauge("kafka_network_acceptor_acceptorblocked_percent", &labels, 0.0);
    }

    // The connections that were closed because their SASL session had expired. Kafka has this count under two names.
    let expired = metrics.expired_sessions.value() as f64;
    page.gauge(&format!("{GROUP}_expired_connections_killed_count"), &[], expired);
    page.gauge("kafka_network_socketserver_expiredconnectionskilledcount", &[], expired);

    // Kafka's memory pool corresponds to the memory budget for received requests.
    let used = node.memory.requests.used();
    let limit = node.memory.requests.limit();
    page.gauge("kafka_network_socketserver_memorypoolused", &[], used as f64);
    page.gauge("kafka_network_socketserver_memorypoolavailable", &[], limit.saturating_sub(used) as f64);
}
