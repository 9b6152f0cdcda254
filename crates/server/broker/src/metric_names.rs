//! The node's metrics page under `vltava.metrics.naming`.
//!
//! The code names each metric as Strimzi's rules for the JMX exporter do. Confluent's names come in addition, so that
//! Vltava's own dashboard and alert rules work with both.

use broker_state::node::Node;
use config::key;
use observe::Alias;

/// The first rule that matches applies, and adds a name whose labels are in lower case. `same_name` changes only the
/// labels. A metric that matches no rule has the same name and labels in both namings.
const CONFLUENT: &[Alias] = &[
    Alias::new(
        "kafka_server_socket_server_metrics_connections_software",
        "kafka_server_socketservermetrics_connections",
    )
    .renaming(&[("clientSoftwareName", "client_software_name"), ("clientSoftwareVersion", "client_software_version")]),
    Alias::new("kafka_server_socket_server_metrics_*", "kafka_server_socketservermetrics_*"),
    Alias::new("kafka_server_raftmetrics_*", "kafka_server_raft_metrics_*"),
    // These totals are not meters, and Confluent's rules do not export them.
    Alias::same_name("kafka_server_raftchannelmetrics_*"),
    Alias::same_name("kafka_server_share_coordinator_metrics_*"),
    // Meters.
    Alias::new("kafka_controller_*_total", "kafka_controller_*persec"),
    Alias::new("kafka_network_*_total", "kafka_network_*persec"),
    Alias::new("kafka_server_*_total", "kafka_server_*persec"),
    Alias::new("kafka_server_addpartitionstotxnmanager_*_count", "kafka_server_addpartitionstotxnmanager_*"),
    Alias::new("kafka_utils_throttler_*_count", "kafka_utils_throttler_*"),
    // Fractions.
    Alias::new(
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_oneminuterate",
    ),
    Alias::new("kafka_network_*_percent", "kafka_network_*percent"),
    Alias::new("kafka_log_log_*_percent", "kafka_log_log_*percent"),
    // Labels such as `clientId` and `logDirectory`.
    Alias::same_name("kafka_server_*"),
    Alias::same_name("kafka_log_logmanager_*"),
    Alias::same_name("kafka_log_logcleanermanager_*"),
];

/// The node's metrics in Prometheus' text format.
pub(crate) fn print(node: &Node) -> String {
    let is_confluent = node.settings.get_str(key!("vltava.metrics.naming")) == "confluent";
    node.metrics.registry.print_with(if is_confluent { CONFLUENT } else { &[] })
}
