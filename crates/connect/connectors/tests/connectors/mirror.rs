//! MirrorMaker's connectors between two brokers. The test does the worker's part.

use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{CommittedOffset, Delivered, SourceTask, Task, TopicPartition, Value};
use testkit::TestBroker;
use vltava_client::{ConfigResource, DescribeConfigs, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};

async fn start(host: &Arc<TestHost>, name: &str, [source, target]: &[String; 2]) -> Box<dyn SourceTask> {
    let config = [
        ("source.cluster.alias", "A"),
        ("source.cluster.bootstrap.servers", source),
        ("target.cluster.bootstrap.servers", target),
        ("sync.group.offsets.enabled", "true"),
    ];
    match host.start(&*crate::connector(name), &config).await.unwrap() {
        Task::Source(task) => task,
        Task::Sink(_) => panic!("a sink"),
    }
}

/// Copies `count` records, stops the task, and returns their values.
async fn copy(host: &Arc<TestHost>, servers: &[String; 2], count: usize) -> Vec<String> {
    let mut task = start(host, "mirror-source", servers).await;
    let (producer, mut values) = (Producer::new(ProducerConfig::new(&*servers[1])).unwrap(), Vec::new());
    while values.len() < count {
        let (batch, mut delivered) = (task.poll().await.unwrap(), Vec::new());
        for record in &batch.records {
            let Value::Bytes(value) = &record.value.value else { panic!("{record:?}") };
            assert_eq!((record.timestamp_ms, &*record.headers[0].key), (Some(7), "h"));
            let sent =
                producer.send(ProducerRecord::to(&record.topic).partition(record.partition.unwrap()).value(value));
            delivered
                .push(Some(Delivered { partition: 1, offset: sent.await.unwrap().await.unwrap().offset.unwrap() }));
            values.push(String::from_utf8_lossy(value).into_owned());
        }
        if let Some(ticket) = batch.ticket {
            task.delivered(ticket, &delivered).await.unwrap();
        }
        host.store(&batch);
    }
    task.stop().await;
    values
}

async fn write(producer: &Producer, values: &[&str], commits: bool) {
    producer.begin_transaction().unwrap();
    for value in values {
        let record = ProducerRecord::to("orders").partition(1).timestamp_ms(7).headers(&[("h", None)]).value(value);
        producer.send(record).await.unwrap().await.unwrap();
    }
    if commits { producer.commit_transaction().await } else { producer.abort_transaction().await }.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_copied_and_offsets_are_translated_exactly() {
    let brokers = [TestBroker::in_memory().await, TestBroker::in_memory().await];
    let servers = [0, 1].map(|index| brokers[index].address().to_string());
    let (config, _) =
        ProducerConfig::from_properties([("bootstrap.servers", &*servers[0]), ("transactional.id", "t")]).unwrap();
    let producer = Producer::new(config).unwrap();
    let (source, target) = (producer.admin(), Producer::new(ProducerConfig::new(&*servers[1])).unwrap().admin());
    let topic = NewTopic::new("orders", 2, 1).config("retention.ms", "-1").config("min.insync.replicas", "1");
    assert!(source.create_topics([topic], Execution::Apply).await["orders"].is_ok());
    producer.init_transactions().await.unwrap();
    // With their markers, the transactions take the offsets 0 to 3, 4 to 5, and 6 to 8.
    write(&producer, &["a", "b", "c"], true).await;
    let host = Arc::default();
    assert_eq!(copy(&host, &servers, 3).await, ["a", "b", "c"]);
    let syncs = ConfigResource::topic("mm2-offset-syncs.target.internal");
    let policy = async || {
        let configs = source.describe_configs([syncs.clone()], DescribeConfigs::default()).await;
        configs.into_values().flatten().flatten().find(|it| it.name == "cleanup.policy").unwrap().value.unwrap()
    };
    assert_eq!(policy().await, "compact");
    let expiring = vec![vltava_client::ConfigChange::set("cleanup.policy", "compact,delete")];
    source.alter_configs(vec![(syncs.clone(), expiring)], Execution::Apply).await;
    testkit::wait_until("the syncs can expire", async || policy().await, |it| *it != "compact").await;
    write(&producer, &["aborted"], false).await;
    write(&producer, &["d", "e"], true).await;
    assert_eq!(copy(&host, &servers, 2).await, ["d", "e"]);
    testkit::eventually_eq("the task has repaired the policy", async || policy().await, "compact").await;

    let configs = target.describe_configs([ConfigResource::topic("A.orders")], DescribeConfigs::default()).await;
    let own =
        configs.into_values().flatten().flatten().filter(|it| it.source == vltava_client::ConfigSource::DynamicTopic);
    assert_eq!(Vec::from_iter(own.map(|it| it.name)), ["retention.ms"]);

    let expected = [(2, 2), (3, 3), (5, 3), (7, 4), (9, 5)];
    for (upstream, _) in expected {
        let offsets = [(TopicPartition::new("orders", 1), CommittedOffset::new(upstream))];
        source.alter_group_offsets(&format!("at-{upstream}"), offsets).await.unwrap();
    }
    let checkpoints = start(&host, "mirror-checkpoint", &servers).await.poll().await.unwrap().records;
    assert_eq!((checkpoints.len(), &*checkpoints[0].topic), (5, "A.checkpoints.internal"));
    for (upstream, downstream) in expected {
        let offsets = target.list_group_offsets(&format!("at-{upstream}"), None).await.unwrap();
        assert_eq!(offsets[&TopicPartition::new("A.orders", 1)].clone().unwrap().unwrap().offset, downstream);
    }
    let heartbeats = start(&host, "mirror-heartbeat", &servers).await.poll().await.unwrap().records;
    assert_eq!(heartbeats[0].key.value, Value::Bytes(b"\0\x01A\0\x06target"[..].into()));

    write(&producer, &["deleted", "f"], true).await;
    source.delete_records([(TopicPartition::new("orders", 1), 10)]).await;
    assert_eq!(copy(&host, &servers, 1).await, ["f"]);
    assert!(host.skipped()[0].starts_with("orders-1 at offset 8"));

    // The new topic is longer than the stored offset, so only its id shows that it is another one.
    assert!(!host.warnings().messages().contains_key("orders (recreated)"));
    source.delete_topics(["orders"]).await;
    assert!(source.create_topics([NewTopic::new("orders", 2, 1)], Execution::Apply).await["orders"].is_ok());
    let producer = Producer::new(ProducerConfig::new(&*servers[0])).unwrap();
    let values = Vec::from_iter((0..20).map(|number| number.to_string()));
    for value in &values {
        let record = ProducerRecord::to("orders").partition(1).timestamp_ms(7).headers(&[("h", None)]).value(value);
        producer.send(record).await.unwrap().await.unwrap();
    }
    assert_eq!(copy(&host, &servers, 1).await[0], "0");
    assert!(host.warnings().messages().contains_key("orders (recreated)"));

    // An empty new topic is reported once, although no record stores its id.
    source.delete_topics(["orders"]).await;
    assert!(source.create_topics([NewTopic::new("orders", 2, 1)], Execution::Apply).await["orders"].is_ok());
    host.store(&start(&host, "mirror-source", &servers).await.poll().await.unwrap());
    host.warnings().withdraw("orders (recreated)");
    let producer = Producer::new(ProducerConfig::new(&*servers[0])).unwrap();
    let record = ProducerRecord::to("orders").partition(1).timestamp_ms(7).headers(&[("h", None)]).value("new");
    producer.send(record).await.unwrap().await.unwrap();
    assert_eq!(copy(&host, &servers, 1).await, ["new"]);
    assert!(!host.warnings().messages().contains_key("orders (recreated)"));

    assert!(!host.warnings().messages().contains_key("A.orders (deleted)"));
    target.delete_topics(["A.orders"]).await;
    start(&host, "mirror-source", &servers).await;
    assert!(host.warnings().messages().contains_key("A.orders (deleted)"));
}
