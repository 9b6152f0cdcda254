//! The names that Confluent's rules for the JMX exporter give the worker's metrics.

use observe::Alias;

const CLIENT_ID: &[(&str, &str)] = &[("clientid", "client_id")];

/// The rules of `vltava.metrics.naming=confluent`. The first that matches applies.
pub(crate) const CONFLUENT: &[Alias] = &[
    Alias::new("kafka_connect_worker_rebalance_*", "kafka_connect_connect_worker_rebalance_metrics_*"),
    Alias::new(
        "kafka_connect_worker_connector_*_task_count",
        "kafka_connect_connect_worker_metrics_connector_*_task_count",
    ),
    Alias::new("kafka_connect_worker_*", "kafka_connect_connect_worker_metrics_*").adding("connector=\"aggregate\""),
    Alias::same_name("kafka_connect_connector_task_status"),
    Alias::new("kafka_connect_connector_task_*", "kafka_connect_connector_task_metrics_*"),
    Alias::new("kafka_connect_connector_*", "kafka_connect_connector_metrics"),
    Alias::new("kafka_connect_source_task_*", "kafka_connect_source_task_metrics_*"),
    Alias::new("kafka_connect_sink_task_*", "kafka_connect_sink_task_metrics_*"),
    Alias::new("kafka_connect_task_error_*", "kafka_connect_task_error_metrics_*"),
    Alias::new("kafka_connect_coordinator_*", "kafka_connect_connect_coordinator_metrics_*").renaming(CLIENT_ID),
    Alias::same_name("kafka_connect_start_time_seconds"),
    Alias::new("kafka_connect_version_info", "kafka_connect_app_info").renaming(CLIENT_ID),
    Alias::new("vltava_connect_start_info", "kafka_connect_app_info").renaming(CLIENT_ID),
    Alias::new("kafka_connect_*", "kafka_connect_connect_metrics_*").renaming(CLIENT_ID),
    Alias::new("kafka_producer_*", "kafka_producer_producer_metrics_*")
        .renaming(CLIENT_ID)
        .adding("client_type=\"producer\""),
    Alias::new("kafka_consumer_*", "kafka_consumer_consumer_metrics_*")
        .renaming(CLIENT_ID)
        .adding("client_type=\"consumer\""),
];
