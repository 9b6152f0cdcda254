//! The producer writes each record to the log once, in order and unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use testkit::TestBroker;
use vltava_client::{
    Acks, ClientConfig, CompressionType, ErrorCode, Execution, Partitioner, Producer, ProducerConfig, ProducerRecord,
    SendError,
};

use crate::fixture::{Fixture, eventually, eventually_eq, unique};
use crate::reading::{read, values};
use crate::unreliable::Proxy;

fn config(fixture: &Fixture) -> ProducerConfig {
    ProducerConfig::new(fixture.servers.as_str())
}

fn producer(config: ProducerConfig) -> Producer {
    Producer::new(config).expect("a valid configuration")
}

/// Sends a record until it is written. A producer with short timeouts can fail while the machine is busy.
async fn write_eventually(producer: &Producer, topic: &str, value: &str) {
    eventually("the record is written", async || match producer.send(ProducerRecord::to(topic).value(value)).await {
        Ok(delivery) => delivery.await.is_ok(),
        Err(_) => false,
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn records_round_trip_with_every_codec() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let codecs = [
        CompressionType::None,
        CompressionType::Gzip,
        CompressionType::Snappy,
        CompressionType::Lz4,
        CompressionType::Zstd,
    ];
    let mut expected = Vec::new();
    for (index, codec) in codecs.into_iter().enumerate() {
        let producer = producer(config(&fixture).compression(codec));
        let long_value = "value ".repeat(200);
        let duplicate_headers = [("a", Some(&b"1"[..])), ("a", None), ("", Some(b""))];
        let time = 1_700_000_000_000 + index as i64;
        let records = [
            ProducerRecord::to(&topic).key("k").value(&long_value).headers(&duplicate_headers).timestamp_ms(time),
            ProducerRecord::to(&topic).key("").value("").timestamp_ms(time - 7),
            ProducerRecord::to(&topic).timestamp_ms(time + 7),
        ];
        for record in records {
            let delivered = producer.send(record).await.expect("accepted").await.expect("written");
            assert_eq!(delivered.offset, Some(expected.len() as i64));
            let headers: Vec<_> =
                record.headers.iter().map(|(key, value)| (key.to_string(), value.map(<[u8]>::to_vec))).collect();
            let owned = |field: Option<&[u8]>| field.map(<[u8]>::to_vec);
            expected.push((owned(record.key), owned(record.value), headers, record.timestamp_ms));
        }
        producer.close().await;
    }
    let found = read(&fixture.servers, &topic, 0, 0).await.into_iter().map(|record| {
        let headers = record.headers.iter().map(|header| {
            (String::from_utf8_lossy(&header.key).into_owned(), header.value.as_ref().map(|value| value.to_vec()))
        });
        let owned = |field: &Option<bytes::Bytes>| field.as_ref().map(|field| field.to_vec());
        (owned(&record.key), owned(&record.value), headers.collect::<Vec<_>>(), Some(record.timestamp))
    });
    let found: Vec<_> = found.collect();
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn many_small_batches_keep_their_order() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let producer = producer(config(&fixture).batch_size(200usize).linger(Duration::ZERO));
    let mut deliveries = Vec::new();
    for number in 0..5_000 {
        let value = number.to_string();
        deliveries.push(producer.send(ProducerRecord::to(&topic).value(&value)).await.expect("accepted"));
    }
    producer.flush().await;
    for (number, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.expect("written").offset, Some(number as i64));
    }
    let expected: Vec<String> = (0..5_000).map(|number| number.to_string()).collect();
    assert_eq!(values(&fixture.servers, &topic, 0).await, expected);
}

#[tokio::test(start_paused = true)]
async fn keyed_records_are_hashed_and_keyless_records_are_spread() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    let producer = producer(config(&fixture).batch_size(300usize));
    let mut by_key: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    let mut keyless_partitions = BTreeSet::new();
    let long = "value ".repeat(50);
    for number in 0..400 {
        let key = format!("key {}", number % 10);
        let keyed = producer.send(ProducerRecord::to(&topic).key(&key).value("x")).await.expect("accepted");
        let keyless = producer.send(ProducerRecord::to(&topic).value(&long)).await.expect("accepted");
        by_key.entry(key).or_default().insert(keyed.await.expect("written").partition.partition);
        keyless_partitions.insert(keyless.await.expect("written").partition.partition);
    }
    for (key, partitions) in by_key {
        assert_eq!(partitions, BTreeSet::from([vltava_client::partition_for_key(key.as_bytes(), 4)]));
    }
    assert_eq!(keyless_partitions.len(), 4);

    let chosen = producer.send(ProducerRecord::to(&topic).key("key 1").partition(2)).await.expect("accepted");
    assert_eq!(chosen.await.expect("written").partition.partition, 2);
}

#[tokio::test(start_paused = true)]
async fn round_robin_partitioner_cycles_through_partitions() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(3).await;
    let producer = producer(config(&fixture).partitioner(Partitioner::RoundRobin));
    let mut partitions = Vec::new();
    for _ in 0..6 {
        let delivery = producer.send(ProducerRecord::to(&topic).key("one key")).await.expect("accepted");
        partitions.push(delivery.await.expect("written").partition.partition);
    }
    assert_eq!(partitions, [0, 1, 2, 0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn records_are_written_with_acks_1_and_0() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    for (acks, offset) in [(Acks::Leader, Some(0)), (Acks::None, None)] {
        let producer = producer(config(&fixture).acks(acks).idempotence(false));
        let delivery = producer.send(ProducerRecord::to(&topic).value("x")).await.expect("accepted");
        assert_eq!(delivery.await.expect("sent").offset, offset);
    }
    eventually_eq(
        "the record sent with acks=0 is in the log",
        async || read(&fixture.servers, &topic, 0, 0).await.len(),
        2,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn invalid_sends_return_errors() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let producer = producer(config(&fixture).max_block(Duration::from_secs(1)).max_request_size(10_000usize));
    // On a busy machine, the first Metadata response takes longer than `max.block.ms`.
    eventually("the producer knows the topic", async || producer.send(ProducerRecord::to(&topic)).await.is_ok()).await;
    producer.flush().await;
    let large = vec![0; 10_001];
    let rejection = producer.send(ProducerRecord::to(&topic).value(&large)).await.expect_err("too large");
    assert!(matches!(rejection, SendError::TooLarge { limit: 10_000, key: "max.request.size", .. }), "{rejection}");

    let rejection = producer.send(ProducerRecord::to(&topic).partition(7)).await.expect_err("no such partition");
    assert!(matches!(rejection, SendError::NoPartition(_)), "{rejection}");

    let rejection = producer.send(ProducerRecord::to("not a name")).await.expect_err("an invalid topic name");
    assert_eq!(rejection.code(), Some(ErrorCode::InvalidTopicException), "{rejection}");

    let rejection = producer.send(ProducerRecord::to(&unique("missing"))).await.expect_err("no such topic");
    assert_eq!(rejection.code(), Some(ErrorCode::UnknownTopicOrPartition), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn record_above_max_request_size_is_rejected_although_it_fits_an_open_batch() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let lingering = config(&fixture).linger(Duration::from_secs(600)).delivery_timeout(Duration::from_secs(900));
    let producer = producer(lingering.batch_size(100_000usize).max_request_size(10_000usize));
    let first = producer.send(ProducerRecord::to(&topic).value("x")).await.expect("accepted");
    let large = vec![0; 10_001];
    let rejected = producer.send(ProducerRecord::to(&topic).value(&large)).await.expect_err("too large");
    assert!(matches!(rejected, SendError::TooLarge { limit: 10_000, key: "max.request.size", .. }), "{rejected}");
    producer.flush().await;
    first.await.expect("written");
}

#[tokio::test(start_paused = true)]
async fn batch_that_is_too_large_for_the_topic_is_split() {
    let fixture = Fixture::start().await;
    let topic = unique("topic");
    fixture.create(vltava_client::NewTopic::new(&topic, 1, 1).config("max.message.bytes", "1000")).await;
    let producer =
        producer(config(&fixture).linger(Duration::from_secs(60)).delivery_timeout(Duration::from_secs(100)));
    let mut deliveries = Vec::new();
    for number in 0..60 {
        let value = format!("{number:0100}");
        deliveries.push(producer.send(ProducerRecord::to(&topic).value(&value)).await.expect("accepted"));
    }
    producer.flush().await;
    for (number, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.expect("written").offset, Some(number as i64));
    }
    let found: Vec<usize> =
        values(&fixture.servers, &topic, 0).await.iter().map(|value| value.parse().expect("a number")).collect();
    assert_eq!(found, (0..60).collect::<Vec<_>>());

    let value = "x".repeat(2_000);
    let oversized = producer.send(ProducerRecord::to(&topic).value(&value)).await.expect("accepted");
    producer.flush().await;
    assert_eq!(oversized.await.expect_err("too large").code(), Some(ErrorCode::MessageTooLarge));

    let after = producer.send(ProducerRecord::to(&topic).value("after")).await.expect("accepted");
    producer.flush().await;
    assert_eq!(after.await.expect("a failed batch does not block the next one").offset, Some(60));
}

#[tokio::test(start_paused = true)]
async fn buffer_fills_and_records_expire_while_the_broker_is_unreachable() {
    testkit::simulate();
    let topic = unique("topic");
    let proxy = Proxy::to("127.0.0.1:1").await;
    let client = ClientConfig::new(&proxy.address()).request_timeout(Duration::from_millis(500));
    let config = ProducerConfig::new(client)
        .linger(Duration::ZERO)
        .delivery_timeout(Duration::from_millis(500))
        .max_block(Duration::from_millis(100))
        .buffer_memory(20_000usize);
    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let broker = TestBroker::in_memory_with(&[("advertised.listeners", &advertised)]).await;
    proxy.forward_to(&broker.address().to_string());
    let admin = vltava_client::Admin::new(vltava_client::AdminConfig::new(proxy.address())).expect("valid");
    let created = admin.create_topics([vltava_client::NewTopic::new(&topic, 1, 1)], Execution::Apply).await;
    assert!(created.values().all(Result::is_ok), "{created:?}");

    let producer = producer(config);
    write_eventually(&producer, &topic, "x").await;
    proxy.disconnect();
    let value = vec![b'x'; 8_000];
    let mut waiting = Vec::new();
    let rejection = loop {
        match producer.send(ProducerRecord::to(&topic).value(&value)).await {
            Ok(delivery) => waiting.push(delivery),
            Err(error) => break error,
        }
        assert!(waiting.len() < 10, "the records exceed the buffer of 20,000 bytes");
    };
    assert!(matches!(rejection, SendError::BufferFull(_)), "{rejection}");
    for delivery in waiting {
        let failed = delivery.await.expect_err("the broker is unreachable");
        assert_eq!(failed.code(), Some(ErrorCode::RequestTimedOut), "{failed}");
    }
    proxy.forward_to(&broker.address().to_string());
    write_eventually(&producer, &topic, "back").await;
}

#[tokio::test(start_paused = true)]
async fn no_record_is_lost_duplicated_or_reordered_when_connections_break() {
    testkit::simulate();
    let proxy = Proxy::to("127.0.0.1:1").await;
    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let broker = TestBroker::in_memory_with(&[("advertised.listeners", &advertised)]).await;
    let broker_address = broker.address().to_string();
    proxy.forward_to(&broker_address);
    let admin = vltava_client::Admin::new(vltava_client::AdminConfig::new(proxy.address())).expect("valid");
    let created = admin.create_topics([vltava_client::NewTopic::new("t", 2, 1)], Execution::Apply).await;
    assert!(created.values().all(Result::is_ok), "{created:?}");

    let client = ClientConfig::new(&proxy.address()).retry_backoff(Duration::from_millis(2));
    let producer = producer(ProducerConfig::new(client).batch_size(150usize).linger(Duration::ZERO));
    proxy.break_after(1_500);
    let mut deliveries = Vec::new();
    for number in 0..10_000 {
        let value = number.to_string();
        let record = ProducerRecord::to("t").partition(number % 2).value(&value);
        deliveries.push(producer.send(record).await.expect("accepted"));
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await.expect("written after retries");
    }
    assert!(proxy.broken() > 5, "only {} connections were broken", proxy.broken());
    for partition in 0..2 {
        let expected: Vec<String> =
            (0..10_000).filter(|number| number % 2 == partition).map(|number| number.to_string()).collect();
        assert_eq!(values(&broker_address, "t", partition).await, expected, "partition {partition}");
    }
}

/// CVE-2026-35554: Java's producer reused the buffer of an expired batch while that batch was still in flight, so
/// records were written to other topics.
#[tokio::test(start_paused = true)]
async fn expired_in_flight_batches_do_not_corrupt_other_batches() {
    testkit::simulate();
    const TOPICS: [&str; 2] = ["one", "two"];
    let proxy = Proxy::to("127.0.0.1:1").await;
    let advertised = format!("PLAINTEXT://{}", proxy.address());
    let broker = TestBroker::in_memory_with(&[("advertised.listeners", &advertised)]).await;
    let broker_address = broker.address().to_string();
    proxy.forward_to(&broker_address);
    let admin = vltava_client::Admin::new(vltava_client::AdminConfig::new(proxy.address())).expect("valid");
    let topics = TOPICS.map(|topic| vltava_client::NewTopic::new(topic, 1, 1));
    let created = admin.create_topics(topics, Execution::Apply).await;
    assert!(created.values().all(Result::is_ok), "{created:?}");

    let client = ClientConfig::new(&proxy.address()).request_timeout(Duration::from_millis(300));
    let config = ProducerConfig::new(client).linger(Duration::ZERO).delivery_timeout(Duration::from_millis(300));
    let producer = producer(config.batch_size(2_000usize));

    let value = |topic: &str, number: usize| format!("{topic} {number} ").repeat(1 + number % 40);
    let mut written = 0;
    let mut expired = 0;
    for round in 0..5 {
        write_eventually(&producer, "one", &value("one", 0)).await;
        let mut waiting = Vec::new();
        for number in 0..400 {
            let topic = TOPICS[number % 2];
            let value = value(topic, round * 400 + number);
            waiting.push(producer.send(ProducerRecord::to(topic).value(&value)).await.expect("accepted"));
            // By now the first record is written, unless the machine stalls, and the later ones are in flight.
            if number == 200 {
                written += usize::from(waiting.remove(0).await.is_ok());
                proxy.disconnect();
            }
        }
        for delivery in waiting {
            expired += usize::from(delivery.await.is_err());
        }
        proxy.forward_to(&broker_address);
    }
    assert!(written > 0 && expired > 0, "{written} first records were written, and {expired} others timed out");
    for topic in TOPICS {
        for found in values(&broker_address, topic, 0).await {
            let number = found.split(' ').nth(1).and_then(|number| number.parse().ok());
            assert_eq!(Some(found), number.map(|number| value(topic, number)), "in {topic}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn drop_fails_pending_records_and_close_flushes_them() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let slow = || config(&fixture).linger(Duration::from_secs(60)).delivery_timeout(Duration::from_secs(100));
    let dropped = producer(slow());
    let lost = dropped.send(ProducerRecord::to(&topic).value("lost")).await.expect("accepted");
    drop(dropped);
    assert_eq!(lost.await, Err(SendError::Closed));

    let closed = producer(slow());
    let kept = closed.send(ProducerRecord::to(&topic).value("kept")).await.expect("accepted");
    closed.close().await;
    assert_eq!(kept.await.expect("written").offset, Some(0));
}

#[tokio::test(start_paused = true)]
async fn send_all_keeps_the_order_across_batches_and_partitions() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let texts: Vec<String> = (0..300).map(|number| format!("value {number}")).collect();
    let records = texts.iter().zip(0..).map(|(text, number)| {
        ProducerRecord::to(&topic).partition(number / 200).value(text).timestamp_ms(1_700_000_000_000)
    });
    let producer = producer(config(&fixture).batch_size(500usize));
    let deliveries = producer.send_all(&records.collect::<Vec<_>>()).await.expect("accepted");
    assert_eq!(deliveries.written().await.expect("written").and_then(|last| last.offset), Some(99));
    assert_eq!(values(&fixture.servers, &topic, 0).await, texts[..200]);
    assert_eq!(values(&fixture.servers, &topic, 1).await, texts[200..]);
}

#[tokio::test(start_paused = true)]
async fn try_send_each_fills_open_batches_and_gives_each_record_its_position() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let texts: Vec<String> = (0..300).map(|number| format!("value {number}")).collect();
    let records = Vec::from_iter(texts.iter().enumerate().map(|(number, text)| {
        let record = ProducerRecord::to(&topic).value(text).timestamp_ms(1_700_000_000_000);
        match number / 100 {
            0 => record,
            1 => record.key(text),
            _ => record.partition(number as i32 / 7 % 2),
        }
    }));
    let producer = producer(config(&fixture).batch_size(500usize));
    let mut deliveries = Vec::new();
    let mut accepted_count = 0;
    while let Some(next) = records.get(deliveries.len()) {
        deliveries.push(producer.send(*next).await.expect("accepted"));
        accepted_count += producer.try_send_each(records[deliveries.len()..].iter().copied(), |it| deliveries.push(it));
    }
    assert!(accepted_count > 0);
    producer.flush().await;
    let stored = [values(&fixture.servers, &topic, 0).await, values(&fixture.servers, &topic, 1).await];
    assert_eq!(stored[0].len() + stored[1].len(), texts.len());
    for ((record, text), delivery) in records.iter().zip(&texts).zip(deliveries) {
        let written = delivery.await.expect("written");
        let partition = written.partition.partition;
        let expected = record.partition.or(record.key.map(|key| vltava_client::partition_for_key(key, 2)));
        assert_eq!(partition, expected.unwrap_or(partition));
        assert_eq!(&stored[partition as usize][written.offset.expect("acknowledged") as usize], text);
    }
}
