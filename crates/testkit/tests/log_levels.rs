//! Log levels are read and changed through the wire, as Kafka's tools do with `--entity-type broker-loggers`.

use testkit::{Client, TestBroker};
use types::ErrorCode;
use wire::describe_configs_request::Resource as Described;
use wire::incremental_alter_configs_request::{Config, Resource as Altered};
use wire::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

const BROKER_LOGGER: i8 = 8;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

async fn level(client: &mut Client, logger: &str) -> Option<String> {
    let resource = Described {
        resource_type: BROKER_LOGGER,
        resource_name: "1".into(),
        configuration_keys: Some(vec![logger.into()]),
        ..Described::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let answer = client.ask(4, &request).await;
    assert_eq!(answer.results[0].error_code, 0);
    answer.results[0].configs.first().and_then(|config| config.value.as_ref().map(ToString::to_string))
}

async fn alter(client: &mut Client, broker: &str, logger: &str, operation: i8, level: &str) -> ErrorCode {
    let config =
        Config { name: logger.into(), config_operation: operation, value: Some(level.into()), ..Config::default() };
    let resource = Altered {
        resource_type: BROKER_LOGGER,
        resource_name: broker.into(),
        configs: vec![config],
        ..Altered::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..IncrementalAlterConfigsRequest::default() };
    ErrorCode::from_code(client.ask(1, &request).await.responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn levels_are_changed_while_the_node_runs() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    assert_eq!(level(&mut client, "root").await.as_deref(), Some("INFO"));
    assert_eq!(alter(&mut client, "1", "storage", SET, "DEBUG").await, ErrorCode::None);
    assert_eq!(level(&mut client, "storage").await.as_deref(), Some("DEBUG"));
    assert_eq!(level(&mut client, "net").await.as_deref(), Some("INFO"));
    assert_eq!(alter(&mut client, "1", "storage", DELETE, "").await, ErrorCode::None);
    assert_eq!(level(&mut client, "storage").await.as_deref(), Some("INFO"));
    let audit = "kafka.authorizer.logger";
    assert_eq!(alter(&mut client, "1", audit, SET, "DEBUG").await, ErrorCode::None);
    assert_eq!(level(&mut client, audit).await.as_deref(), Some("DEBUG"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_changes_are_rejected_as_in_kafka() {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    for (node, logger, operation, value, expected) in [
        ("1", "storage", SET, "loud", ErrorCode::InvalidConfig),
        ("1", "nobody", SET, "INFO", ErrorCode::InvalidConfig),
        ("1", "root", DELETE, "", ErrorCode::InvalidRequest),
        ("1", "storage", APPEND, "INFO", ErrorCode::InvalidRequest),
        ("7", "storage", SET, "INFO", ErrorCode::InvalidRequest),
    ] {
        assert_eq!(alter(&mut client, node, logger, operation, value).await, expected, "{node} {logger} {value}");
    }
    assert_eq!(level(&mut client, "storage").await.as_deref(), Some("INFO"));
    assert_eq!(level(&mut client, "nobody").await, None);
}
