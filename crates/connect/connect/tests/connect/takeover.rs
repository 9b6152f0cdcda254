//! Workers that start on existing internal topics.

use serde_json::{Value, json};
use testkit::{Client, TestBroker, committed_values};
use vltava_client::{Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};
use vltava_connect::Mode;

use crate::harness::{Api, broker, config, counter, output};

async fn fill(broker: &TestBroker, topic: &str, policy: &str, records: &[(&str, Value)]) {
    let producer = Producer::new(ProducerConfig::new(broker.address().to_string().as_str())).unwrap();
    let new = NewTopic::new(topic, 1, 1).config("cleanup.policy", policy);
    assert!(producer.admin().create_topics([new], Execution::Apply).await.values().all(Result::is_ok));
    for (key, value) in records {
        producer.send(ProducerRecord::to(topic).key(key).value(&value.to_string())).await.unwrap().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_continues_where_apaches_workers_stopped_and_after_its_own_restart() {
    let broker = broker().await;
    let java_task = counter(json!({"name": "c", "task.class": "test.CounterTask", "count": "9"}));
    let configs = [
        ("session-key", json!({"key": "c2VjcmV0", "algorithm": "HmacSHA256", "creation-timestamp": 1})),
        ("connector-c", json!({"properties": counter(json!({"name": "c"}))})),
        ("task-c-0", json!({"properties": java_task})),
        ("commit-c", json!({"tasks": 1})),
        ("connector-java", json!({"properties": {"name": "java", "connector.class": "com.example.Java"}})),
        ("target-state-idle", json!({"state": "PAUSED", "state.v2": "STOPPED"})),
        ("connector-idle", json!({"properties": counter(json!({"name": "idle"}))})),
        ("of-a-later-version", json!({})),
    ];
    fill(&broker, "connect-configs", "compact", &configs).await;
    fill(&broker, "connect-offsets", "compact", &[(r#"["c",{"task":0}]"#, json!({"next": 2}))]).await;
    let status = json!({"state": "RUNNING", "trace": null, "worker_id": "java:8083", "generation": 40});
    let topic = json!({"topic": {"name": "old", "connector": "c", "task": 0, "discoverTimestamp": 1}});
    fill(&broker, "connect-status", "compact", &[("status-task-c-0", status), ("status-topic-old:connector-c", topic)])
        .await;

    let api = Api::joined(broker.address(), &[]).await;
    api.until_offsets(1, 3).await;
    assert_eq!(api.until_tasks(1, "RUNNING").await["tasks"][0]["worker_id"], api.id());
    api.until("/connectors/c/topics", |body| body["c"]["topics"] == json!(["old", "out"])).await;
    api.until("/connectors/idle/status", |status| status["connector"]["state"] == "STOPPED").await;
    let java = api.until("/connectors/java/status", |status| status["connector"]["state"] == "FAILED").await;
    assert!(java["connector"]["trace"].as_str().unwrap().contains("com.example.Java"));
    api.worker.stop().await;

    // A stopping worker waits only briefly for the broker to append its last statuses.
    let last_status = async || {
        let statuses = committed_values(&mut Client::connect(broker.address()).await, "connect-status", 0).await;
        serde_json::from_str::<Value>(statuses.last().unwrap()).unwrap()
    };
    let last = testkit::wait_until("the last status is written", last_status, |it| it["state"] == "UNASSIGNED").await;
    assert!(last["trace"].is_null() && last["generation"].is_i64(), "{last}");

    let api = Api::joined(broker.address(), &[]).await;
    api.expect(200, "PATCH /connectors/c/config", json!({"count": 4})).await;
    api.until_offsets(1, 4).await;
    assert_eq!(output(&broker).await, ["0:2", "0:3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_fails_on_a_config_topic_with_retention() {
    let broker = broker().await;
    fill(&broker, "connect-configs", "delete", &[]).await;
    let api = Api::start(config(Mode::Distributed, broker.address(), &[])).await;
    assert!(api.worker.failed().await.to_string().contains("cleanup.policy"));
    api.worker.stop().await;
}
