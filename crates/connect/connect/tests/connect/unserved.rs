//! A broker reports the connectors that no worker runs. A consumer stands for the worker, so that time can be virtual.

use std::time::Duration;

use conditions::Subject;
use testkit::TestBroker;
use tokio::time::{sleep, timeout};
use vltava_client::{Consumer, ConsumerConfig, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};

/// Longer than the broker's timeout, with its sample and survey intervals.
const LONG: Duration = Duration::from_secs(90);

#[tokio::test(start_paused = true)]
async fn started_connectors_are_reported_while_no_worker_fetches_their_topic() {
    testkit::simulate();
    let broker = TestBroker::in_memory().await;
    let producer = Producer::new(ProducerConfig::new(broker.address().to_string())).unwrap();
    let admin = producer.admin();
    let topic = NewTopic::new("any-name", 1, 1).config("cleanup.policy", "compact");
    admin.create_topics([topic], Execution::Apply).await;
    let config = Some(r#"{"properties":{"topic":"out"}}"#);
    for (key, value) in [
        ("target-state-stopped", Some(r#"{"state":"PAUSED","state.v2":"STOPPED"}"#)),
        ("connector-stopped", config),
        ("connector-deleted", config),
        ("connector-deleted", None),
        ("connector-started", config),
        ("target-state-started", Some(r#"{"state":"STARTED"}"#)),
    ] {
        let record = ProducerRecord { value: value.map(str::as_bytes), ..ProducerRecord::to("any-name").key(key) };
        producer.send(record).await.unwrap().await.unwrap();
    }

    let unserved = async || {
        let all = health::conditions::read(&admin, &Subject::default()).await;
        let own = all.into_iter().filter(|active| active.name == "connector-unserved");
        Vec::from_iter(own.filter_map(|active| active.subject.connector))
    };
    let warns_of_copy = async || {
        let all = health::conditions::read(&admin, &Subject::default()).await;
        all.iter().any(|active| active.remedy.contains("start no worker on a copy"))
    };
    let fetch_as = async |client_id: &str| {
        let address = broker.address().to_string();
        let keys = [("bootstrap.servers", address.as_str()), ("client.id", client_id), ("fetch.max.wait.ms", "2000")];
        let mut consumer = Consumer::new(ConsumerConfig::from_properties(keys).unwrap().0).unwrap();
        consumer.assign([connect_api::TopicPartition::new("any-name", 0)]).unwrap();
        let polling = async { while consumer.poll(LONG).await.is_ok() {} };
        timeout(LONG, polling).await.unwrap_err();
    };

    fetch_as("vltava-mirror-standby").await;
    assert_eq!(unserved().await, ["started"]);
    assert!(warns_of_copy().await);
    fetch_as("connect-cluster-configs").await;
    assert_eq!(unserved().await, [""; 0]);
    sleep(LONG).await;
    assert_eq!(unserved().await, ["started"]);
    assert!(!warns_of_copy().await, "a worker has read the topic");
}
