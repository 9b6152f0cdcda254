//! The metrics that the dashboards and alerts of Strimzi and Confluent query.

use serde_json::json;

use crate::harness::{Api, broker, counter};

const TASK: &str = r#"{connector="c",task="0"}"#;

fn number(page: &str, series: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// The first page on which these series have these values.
async fn page_with(api: &Api, wanted: &[(&str, f64)]) -> String {
    let has_all = |page: &str| wanted.iter().all(|(series, value)| number(page, series) == Some(*value));
    api.until("/metrics", |page| has_all(page.as_str().unwrap())).await.as_str().unwrap().to_owned()
}

fn assert_positive(page: &str, series: &[&str]) {
    for series in series {
        assert!(number(page, series) > Some(0.0), "{series} in\n{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_follow_a_connector_from_its_start_to_its_deletion() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[]).await;
    api.call("PUT /connectors/c/config", counter(json!({}))).await;
    api.until_offsets(1, 3).await;
    let running = [
        (r#"kafka_connect_connector_status{connector="c",status="running"}"#, 1.0),
        (r#"kafka_connect_connector_connector_class{connector="c",connector_class="test.CounterConnector"}"#, 1.0),
        (r#"kafka_connect_connector_connector_type{connector="c",connector_type="source"}"#, 1.0),
        (r#"kafka_connect_coordinator_assigned_connectors{clientid="connect-cluster-worker"}"#, 1.0),
        (r#"kafka_connect_coordinator_assigned_tasks{clientid="connect-cluster-worker"}"#, 1.0),
        ("kafka_connect_worker_rebalance_rebalancing", 0.0),
        (&format!("kafka_connect_source_task_source_record_write_total{TASK}"), 3.0),
    ];
    let page = page_with(&api, &running).await;
    assert_positive(
        &page,
        &[
            r#"kafka_producer_outgoing_byte_total{clientid="connector-producer-c-0"}"#,
            r#"kafka_producer_connection_count{clientid="connector-producer-c-0"}"#,
            r#"kafka_consumer_incoming_byte_total{clientid="connect-cluster-connect-configs"}"#,
            r#"kafka_admin_client_connection_count{clientid="connect-cluster-worker"}"#,
            r#"kafka_connect_response_total{clientid="connect-cluster-worker"}"#,
        ],
    );
    assert!(!page.contains("kafka_connect_connect_worker_metrics"), "{page}");

    api.call("PUT /connectors/c/config", counter(json!({"pin": "indivisible-pin"}))).await;
    let failed = [
        (r#"kafka_connect_connector_status{connector="c",status="failed"}"#, 1.0),
        ("kafka_connect_worker_connector_startup_failure_total", 1.0),
    ];
    page_with(&api, &failed).await;

    api.send(204, "DELETE /connectors/c").await;
    let is_gone = |page: &str| !page.contains("connector=\"c\"") && !page.contains("connector-producer-c-0");
    api.until("/metrics", |page| is_gone(page.as_str().unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn confluent_naming_adds_its_names_and_labels() {
    let broker = broker().await;
    let api = Api::joined(broker.address(), &[("vltava.metrics.naming", "confluent")]).await;
    api.call("PUT /connectors/c/config", counter(json!({}))).await;
    let wanted = [
        (r#"kafka_connect_connect_worker_metrics_connector_running_task_count{connector="c"}"#, 1.0),
        (r#"kafka_connect_connect_worker_metrics_connector_failed_task_count{connector="c"}"#, 0.0),
        (r#"kafka_connect_connect_worker_metrics_task_count{connector="aggregate"}"#, 1.0),
        (r#"kafka_connect_connector_metrics{connector="c",status="running"}"#, 1.0),
        (r#"kafka_connect_connector_metrics{connector="c",connector_type="source"}"#, 1.0),
        (&format!("kafka_connect_connector_task_metrics_batch_size_max{TASK}"), 1.0),
        (&format!("kafka_connect_connector_task_metrics_offset_commit_success_percentage{TASK}"), 1.0),
        (&format!("kafka_connect_connector_task_metrics_pause_ratio{TASK}"), 0.0),
        (&format!("kafka_connect_task_error_metrics_total_record_errors{TASK}"), 0.0),
        (&format!("kafka_connect_source_task_metrics_source_record_write_total{TASK}"), 3.0),
        (&format!("kafka_connect_source_task_metrics_source_record_write{TASK}"), 3.0),
        (&format!("kafka_connect_source_task_source_record_write_total{TASK}"), 3.0),
    ];
    let page = page_with(&api, &wanted).await;
    let version = env!("CARGO_PKG_VERSION");
    assert_positive(
        &page,
        &[
            &format!(r#"kafka_connect_app{{client_id="connect-cluster-worker",version="{version}"}}"#),
            r#"kafka_connect_connect_metrics_connection_count{client_id="connect-cluster-worker"}"#,
            "kafka_connect_connect_worker_rebalance_metrics_completed_rebalances",
        ],
    );
}

#[test]
fn alias_keeps_label_values_that_look_like_labels() {
    let registry = observe::Registry::default();
    registry.counter("a_total", &[("clientId", "x\\\",Y=\"z} 1\\"), ("User", "")]).add(3);
    let page = registry.print_with(&[observe::Alias::new("*_total", "*persec").adding("b=\"c\"")]);
    assert_eq!(number(&page, r#"apersec{clientid="x\\\",Y=\"z} 1\\",user="",b="c"}"#), Some(3.0), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn task_that_keeps_failing_stays_failed_during_its_restarts() {
    let broker = broker().await;
    let backoff = [("vltava.task.restart.backoff.ms", "1"), ("vltava.task.restart.backoff.max.ms", "1")];
    let api = Api::joined(broker.address(), &backoff).await;
    api.call("PUT /connectors/c/config", counter(json!({"pin": "lingering-pin"}))).await;
    let restarts = |page: &str| number(page, &format!("vltava_connect_task_restarts_total{TASK}")).unwrap_or(0.0);
    api.until("/metrics", |page| restarts(page.as_str().unwrap()) >= 2.0).await;

    let seen = restarts(&page_with(&api, &[]).await);
    api.until("/metrics", |page| {
        let page = page.as_str().unwrap();
        assert_eq!(number(page, r#"kafka_connect_worker_connector_failed_task_count{connector="c"}"#), Some(1.0));
        assert!(page.contains(r#"kafka_connect_connector_task_status{connector="c",task="0",status="failed"} 1"#));
        restarts(page) >= seen + 2.0
    })
    .await;
}
