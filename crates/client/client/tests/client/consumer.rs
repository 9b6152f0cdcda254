//! The consumer with manual assignment: start positions, seeking, and isolation levels.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use testkit::TestBroker;
use vltava_client::{
    Admin, AdminConfig, CompressionType, Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, Execution,
    IsolationLevel, NewTopic, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

use crate::fixture::{Fixture, eventually_eq, unique};
use crate::scripted::ScriptedBroker;
use crate::unreliable::Proxy;

/// How long a test waits for records.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout of one poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);

fn config(fixture: &Fixture) -> ConsumerConfig {
    ConsumerConfig::new(fixture.servers.as_str()).offset_reset(OffsetReset::Earliest)
}

fn consumer(config: ConsumerConfig) -> Consumer {
    Consumer::new(config).expect("a valid configuration")
}

/// Produces the values to a partition.
pub(crate) async fn write(servers: &str, topic: &str, partition: i32, values: impl IntoIterator<Item = String>) {
    let config = ProducerConfig::new(servers).batch_size(1_000usize);
    let producer = Producer::new(config).expect("a valid configuration");
    let mut deliveries = Vec::new();
    for value in values {
        let record = ProducerRecord::to(topic).partition(partition).value(&value);
        deliveries.push(producer.send(record).await.expect("accepted"));
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await.expect("written");
    }
}

/// Polls until at least `count` records have arrived.
pub(crate) async fn poll_records(consumer: &mut Consumer, count: usize) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    let all = async {
        while records.len() < count {
            records.extend(consumer.poll(POLL_TIMEOUT).await.expect("polled"));
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, all).await.expect("the records arrive");
    records
}

pub(crate) fn value(record: &ConsumerRecord) -> String {
    String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned()
}

#[tokio::test(start_paused = true)]
async fn every_record_is_read_once_in_partition_order() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(3).await;
    for partition in 0..3 {
        write(&fixture.servers, &topic, partition, (0..1_000).map(|number| format!("{partition} {number}"))).await;
    }
    let mut consumer = consumer(config(&fixture).max_poll_records(70usize).max_partition_fetch_bytes(2_000usize));
    consumer.assign((0..3).map(|partition| TopicPartition::new(topic.as_str(), partition))).expect("no group");
    let mut found: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for record in poll_records(&mut consumer, 3_000).await {
        let values = found.entry(record.partition.partition).or_default();
        assert_eq!(record.offset, values.len() as i64);
        values.push(value(&record));
    }
    for partition in 0..3 {
        let expected: Vec<String> = (0..1_000).map(|number| format!("{partition} {number}")).collect();
        assert_eq!(found[&partition], expected);
    }
    assert!(consumer.poll(Duration::ZERO).await.expect("polled").is_empty());

    let first = TopicPartition::new(topic.as_str(), 0);
    assert_eq!(consumer.current_lag(&first), Some(0));
}

#[tokio::test(start_paused = true)]
async fn lag_is_known_after_an_idle_partition_is_reassigned() {
    let fixture = Fixture::start().await;
    let partition = TopicPartition::new(fixture.topic(1).await.as_str(), 0);
    let mut consumer = consumer(config(&fixture));
    for _ in 0..2 {
        consumer.assign([]).expect("no group");
        consumer.assign([partition.clone()]).expect("no group");
        let has_lag = async {
            while consumer.current_lag(&partition) != Some(0) {
                consumer.poll(Duration::from_millis(20)).await.expect("polled");
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, has_lag).await.expect("the lag is known");
    }
}

#[tokio::test(start_paused = true)]
async fn records_are_intact_with_every_codec() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    for codec in [
        CompressionType::None,
        CompressionType::Gzip,
        CompressionType::Snappy,
        CompressionType::Lz4,
        CompressionType::Zstd,
    ] {
        let producer = Producer::new(ProducerConfig::new(fixture.servers.as_str()).compression(codec));
        let producer = producer.expect("a valid configuration");
        let headers = [("h", Some(&b"1"[..])), ("h", None)];
        for number in 0..100 {
            let value = format!("{codec:?} {number}");
            let record =
                ProducerRecord::to(&topic).key("k").value(&value).headers(&headers).timestamp_ms(1_000 + number);
            drop(producer.send(record).await.expect("accepted"));
        }
        producer.close().await;
    }
    let mut consumer = consumer(config(&fixture));
    consumer.assign([TopicPartition::new(topic.as_str(), 0)]).expect("no group");
    let records = poll_records(&mut consumer, 500).await;
    assert_eq!(value(&records[150]), "Gzip 50");
    assert_eq!((records[150].timestamp_ms, records[150].key.as_deref()), (1_050, Some(&b"k"[..])));
    assert!(records.iter().all(|record| record.headers.len() == 2 && record.headers[1].value.is_none()));
}

#[tokio::test(start_paused = true)]
async fn position_is_reset_when_metadata_is_already_cached() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, ["old".to_owned()]).await;
    let config = config(&fixture).offset_reset(OffsetReset::Earliest).api_timeout(Duration::from_secs(10));
    let mut consumer = consumer(config);
    consumer.assign([partition.clone()]).expect("no group");
    // This loads the metadata before the first call of `position`.
    consumer.end_offsets([partition.clone()]).await.expect("the end offset is listed");
    assert_eq!(consumer.position(&partition).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn start_position_follows_auto_offset_reset() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, ["old".to_owned()]).await;
    let start_position = async |reset: OffsetReset| {
        let mut consumer = consumer(config(&fixture).offset_reset(reset));
        consumer.assign([partition.clone()]).expect("no group");
        consumer.position(&partition).await
    };
    assert_eq!(start_position(OffsetReset::Earliest).await, Ok(0));
    assert_eq!(start_position(OffsetReset::Latest).await, Ok(1));
    assert_eq!(start_position(OffsetReset::ByDuration(Duration::from_secs(3_600))).await, Ok(0));
    assert_eq!(start_position(OffsetReset::ByDuration(Duration::ZERO)).await, Ok(1));

    let no_offset = ConsumerError::NoOffset { partition: partition.clone() };
    assert_eq!(start_position(OffsetReset::None).await, Err(no_offset));
}

#[tokio::test(start_paused = true)]
async fn seek_clears_the_no_offset_error() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(3).await;
    let partitions = [0, 1, 2].map(|number| TopicPartition::new(topic.as_str(), number));
    for partition in 0..3 {
        write(&fixture.servers, &topic, partition, ["value".to_owned()]).await;
    }
    let mut consumer = consumer(config(&fixture).offset_reset(OffsetReset::None));
    consumer.assign(partitions.clone()).expect("no group");
    let first = consumer.poll(POLL_TIMEOUT).await.expect_err("there is no offset and no reset policy");
    assert!(first.partition().is_some_and(|partition| partitions.contains(partition)), "{first}");
    for partition in &partitions {
        consumer.seek(partition, 0).expect("assigned");
    }
    assert_eq!(poll_records(&mut consumer, 3).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn leaderless_partition_does_not_block_the_others() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    broker.add_leaderless_partition();
    let config = ConsumerConfig::new(broker.address.as_str()).offset_reset(OffsetReset::Earliest);
    let mut consumer = consumer(config);
    consumer.assign([0, 1].map(|number| TopicPartition::new("t", number))).expect("no group");
    assert_eq!(value(&poll_records(&mut consumer, 1).await[0]), "v");
}

#[tokio::test(start_paused = true)]
async fn dropped_consumer_closes_its_fetch_session() {
    testkit::simulate();
    const SESSIONS: &str = "kafka_server_fetchsessioncache_numincrementalfetchsessions";
    let broker = TestBroker::in_memory().await;
    let servers = broker.address().to_string();
    let admin = Admin::new(AdminConfig::new(servers.as_str())).expect("valid");
    let created = admin.create_topics([NewTopic::new("t", 1, 1)], Execution::Apply).await;
    assert!(created.values().all(Result::is_ok), "{created:?}");
    write(&servers, "t", 0, ["value".to_owned()]).await;
    let mut consumer = consumer(ConsumerConfig::new(servers.as_str()).offset_reset(OffsetReset::Earliest));
    consumer.assign([TopicPartition::new("t", 0)]).expect("no group");
    poll_records(&mut consumer, 1).await;
    assert_eq!(broker.metric(SESSIONS), Some(1.0));
    drop(consumer);
    eventually_eq("the fetch session is closed", async || broker.metric(SESSIONS), Some(0.0)).await;
}

#[tokio::test(start_paused = true)]
async fn out_of_range_offset_is_reset_or_reported() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, (0..10).map(|number| number.to_string())).await;
    let deleted = fixture.admin().delete_records([(partition.clone(), 5)]).await;
    assert_eq!(deleted[&partition], Ok(5));

    let mut resetting = consumer(config(&fixture));
    resetting.assign([partition.clone()]).expect("no group");
    resetting.seek(&partition, 2).expect("assigned");
    assert_eq!(value(&poll_records(&mut resetting, 5).await[0]), "5");

    let mut strict = consumer(config(&fixture).offset_reset(OffsetReset::None));
    strict.assign([partition.clone()]).expect("no group");
    strict.seek(&partition, 2).expect("assigned");
    let rejection = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            if let Err(error) = strict.poll(POLL_TIMEOUT).await {
                return error;
            }
        }
    });
    let rejection = rejection.await.expect("the error is reported");
    assert_eq!(rejection, ConsumerError::OffsetOutOfRange { partition, offset: 2 });
}

#[tokio::test(start_paused = true)]
async fn seeking_and_pausing_take_effect_at_once() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let [one, two] = [0, 1].map(|number| TopicPartition::new(topic.as_str(), number));
    for partition in 0..2 {
        write(&fixture.servers, &topic, partition, (0..100).map(|number| number.to_string())).await;
    }
    let mut consumer = consumer(config(&fixture).max_poll_records(10usize));
    assert!(matches!(consumer.poll(POLL_TIMEOUT).await, Err(ConsumerError::WrongUse(_))));
    consumer.assign([one.clone(), two.clone()]).expect("no group");
    poll_records(&mut consumer, 10).await;
    // The buffered records of a paused partition are not returned.
    consumer.pause(std::slice::from_ref(&one)).expect("assigned");
    let records = poll_records(&mut consumer, 50).await;
    assert!(records.iter().all(|record| record.partition == two));
    consumer.seek(&two, 90).expect("assigned");
    let records = poll_records(&mut consumer, 10).await;
    assert_eq!(records[0].offset, 90);
    consumer.resume(std::slice::from_ref(&one)).expect("assigned");
    let before = consumer.position(&one).await.expect("known");
    let records = poll_records(&mut consumer, 10).await;
    assert_eq!((&records[0].partition, records[0].offset), (&one, before));
    consumer.seek_to_end(std::slice::from_ref(&one)).expect("assigned");
    assert_eq!(consumer.position(&one).await, Ok(100));
    consumer.seek_to_beginning(std::slice::from_ref(&one)).expect("assigned");
    assert_eq!(poll_records(&mut consumer, 1).await[0].offset, 0);
    assert!(consumer.seek(&TopicPartition::new("other", 0), 1).is_err());
    assert_eq!(consumer.end_offsets([one.clone(), two.clone()]).await.expect("listed")[&two], 100);
    assert_eq!(consumer.beginning_offsets([one.clone()]).await.expect("listed")[&one], 0);

    let found = consumer.offsets_for_times([(one.clone(), 0), (two.clone(), i64::MAX)]).await.expect("listed");
    assert_eq!((found[&one].map(|it| it.offset), found[&two]), (Some(Some(0)), None));
}

#[tokio::test(start_paused = true)]
async fn stream_yields_records_in_order() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, (0..700).map(|number| number.to_string())).await;
    let mut consumer = consumer(config(&fixture));
    consumer.assign([partition.clone()]).expect("no group");
    let mut stream = consumer.stream();
    for number in 0..650 {
        assert_eq!(value(&stream.next().await.expect("a record")), number.to_string());
    }
    drop(stream);
    assert_eq!(
        consumer.position(&partition).await,
        Ok(650),
        "the position counts only the records that the stream yielded"
    );
}

#[tokio::test(start_paused = true)]
async fn cancelled_poll_loses_no_records() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    write(&fixture.servers, &topic, 0, (0..2_000).map(|number| number.to_string())).await;
    let mut consumer = consumer(config(&fixture).max_poll_records(20usize).max_partition_fetch_bytes(1_000usize));
    consumer.assign([TopicPartition::new(topic.as_str(), 0)]).expect("no group");
    let mut next = 0;
    let all = async {
        while next < 2_000 {
            // The short timeout cancels many of the polls that have to wait.
            let polled =
                tokio::time::timeout(Duration::from_micros(1 + next as u64 % 300), consumer.poll(POLL_TIMEOUT));
            for record in polled.await.unwrap_or(Ok(Default::default())).expect("polled") {
                assert_eq!(record.offset, next);
                next += 1;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, all).await.expect("the records arrive");
}

#[tokio::test(start_paused = true)]
async fn no_record_is_lost_or_duplicated_when_connections_break() {
    testkit::simulate();
    let proxy = Proxy::to("127.0.0.1:1").await;
    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let broker = TestBroker::in_memory_with(&[("advertised.listeners", &advertised)]).await;
    proxy.forward_to(&broker.address().to_string());
    let admin = Admin::new(AdminConfig::new(proxy.address())).expect("valid");
    let created = admin.create_topics([NewTopic::new("t", 2, 1)], Execution::Apply).await;
    assert!(created.values().all(Result::is_ok), "{created:?}");
    for partition in 0..2 {
        write(&proxy.address(), "t", partition, (0..3_000).map(|number| number.to_string())).await;
    }
    proxy.break_after(6_000);
    let config = ConsumerConfig::new(proxy.address()).offset_reset(OffsetReset::Earliest);
    let mut consumer = consumer(config.max_partition_fetch_bytes(1_500usize));
    consumer.assign([0, 1].map(|number| TopicPartition::new("t", number))).expect("no group");
    let mut next = [0, 0];
    for record in poll_records(&mut consumer, 6_000).await {
        let next = &mut next[record.partition.partition as usize];
        assert_eq!(record.offset, *next);
        *next += 1;
    }
    assert!(proxy.broken() > 5, "only {} connections were broken", proxy.broken());
}

#[tokio::test(start_paused = true)]
async fn committed_transactions_are_read_and_aborted_ones_are_not() {
    let fixture = Fixture::start().await;
    if !fixture.has_transactions().await {
        return;
    }
    let topic = fixture.topic(1).await;
    let config = ProducerConfig::new(fixture.servers.as_str()).transactional_id(unique("id"));
    let producer = Producer::new(config).expect("a valid configuration");
    producer.init_transactions().await.expect("the transactional id is unused");
    let mut expected = Vec::new();
    for round in 0..10 {
        producer.begin_transaction().expect("ready");
        for number in 0..3 {
            let value = format!("{round} {number}");
            drop(producer.send(ProducerRecord::to(&topic).value(&value)).await.expect("accepted"));
            if round % 2 == 0 {
                expected.push(value);
            }
        }
        producer.flush().await;
        match round % 2 {
            0 => producer.commit_transaction().await.expect("committed"),
            _ => producer.abort_transaction().await.expect("aborted"),
        }
    }
    let partition = TopicPartition::new(topic.as_str(), 0);
    for (isolation, count) in [(IsolationLevel::ReadCommitted, 15), (IsolationLevel::ReadUncommitted, 30)] {
        let mut consumer = consumer(self::config(&fixture).isolation_level(isolation));
        consumer.assign([partition.clone()]).expect("no group");
        let values: Vec<String> = poll_records(&mut consumer, count).await.iter().map(value).collect();
        if isolation == IsolationLevel::ReadCommitted {
            assert_eq!(values, expected);
        }
        eventually_eq(
            "the position advances past the last marker",
            async || {
                assert!(consumer.poll(Duration::from_millis(1)).await.expect("polled").is_empty());
                consumer.position(&partition).await
            },
            Ok(40),
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn manual_assignment_can_change_without_a_group() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    for partition in 0..2 {
        write(&fixture.servers, &topic, partition, (0..10).map(|number| number.to_string())).await;
    }
    let [one, two] = [0, 1].map(|number| TopicPartition::new(topic.as_str(), number));
    let mut consumer = consumer(config(&fixture));
    assert!(matches!(consumer.subscribe([topic.as_str()]), Err(ConsumerError::WrongUse(_))));
    consumer.assign([one.clone()]).expect("no group");
    poll_records(&mut consumer, 10).await;
    consumer.assign([one.clone(), two.clone()]).expect("no group");
    let records = poll_records(&mut consumer, 10).await;
    assert!(records.iter().all(|record| record.partition == two), "a partition that stays assigned keeps its position");
    assert_eq!(consumer.assignment(), BTreeSet::from([one, two]));
}

#[tokio::test(start_paused = true)]
async fn rejected_fetch_is_retried() {
    testkit::simulate();
    let broker = ScriptedBroker::start(&[]).await;
    // The backoff must end after the metadata refresh, because the refresh also wakes the consumer.
    let settings = [("bootstrap.servers", broker.address.as_str()), ("retry.backoff.ms", "300")];
    let (config, _) = ConsumerConfig::from_properties(settings).expect("a valid configuration");
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    let partition = TopicPartition::new("t", 0);
    consumer.assign([partition.clone()]).expect("no subscription");
    consumer.seek(&partition, 0).expect("the partition is assigned");
    assert_eq!(consumer.poll(Duration::from_secs(20)).await.expect("the retry succeeds").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_idle_partition_does_not_delay_a_busy_one() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    write(&fixture.servers, &topic, 0, (0..1_000).map(|number| number.to_string())).await;
    let mut config = config(&fixture).max_partition_fetch_bytes(1usize).fetch_max_wait(WAIT_TIMEOUT * 2);
    config.client.request_timeout = WAIT_TIMEOUT * 3;
    let mut consumer = consumer(config);
    let partitions = [0, 1].map(|number| TopicPartition::new(topic.as_str(), number));
    consumer.assign(partitions.clone()).expect("assigned");
    partitions.iter().for_each(|partition| consumer.seek(partition, 0).expect("a valid offset"));
    assert_eq!(poll_records(&mut consumer, 1_000).await.len(), 1_000);
}
