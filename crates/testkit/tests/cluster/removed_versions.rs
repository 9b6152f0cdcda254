//! The API versions that Kafka 4 has removed. Requests and responses are written out field by field, in Kafka 3.9's
//! layouts. The controller is a separate node, so administrative requests are forwarded.
#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use batch::{BatchBuilder, Batches, Codec, Compression, Record, Records};
use bytes::Bytes;
use testkit::{Client, TestBroker, TransactionalProducer, Versions, eventually_eq, produce_request};
use types::{ErrorCode, Str};
use wire::{Api, ApiVersionsRequest, Reader, Sampler, Writer};

use super::support::{admin, brokers, create, produce, write};

/// The time of the records of `produce_request`.
const WRITTEN_AT: i64 = 1_700_000_000_000;
/// The length of an array with one element.
const ONE: i32 = 1;
const OK: i16 = 0;
const NULL: Option<Str> = None;

/// Encodes the values one after another. An array is its length, followed by its elements' fields.
macro_rules! fields {
    ($($value:expr),* $(,)?) => {{
        let mut writer = Writer::new();
        $(writer.put(&$value, 0).unwrap();)*
        writer.into_bytes().unwrap()
    }};
}

fn text(text: &str) -> Str {
    text.into()
}

/// Returns the response's body, or `None` if the connection is closed.
async fn try_exchange(client: &mut Client, api: Api, version: i16, body: &[u8]) -> Option<Bytes> {
    let header = fields![api.code(), version, 7_i32, text("old")];
    client.send_raw(&fields![Bytes::from([&header, body].concat())]).await;
    let frame = client.receive_raw().await?;
    assert_eq!(frame[..4], 7_i32.to_be_bytes());
    Some(frame.slice(4..))
}

async fn exchange(client: &mut Client, api: Api, version: i16, body: &[u8]) -> Bytes {
    try_exchange(client, api, version, body).await.unwrap_or_else(|| panic!("{api} v{version} closed the connection"))
}

/// The records that a Fetch request for partition 0 of `t` returns. They must have the version's format.
async fn fetch(client: &mut Client, version: i16, offset: i64, max_bytes: i32) -> Vec<Record> {
    let total_limit = if version == 3 { fields![i32::MAX] } else { Bytes::new() };
    let partitions = fields![ONE, text("t"), ONE, 0_i32, offset, max_bytes];
    let request = [fields![-1_i32, 0_i32, 1_i32], total_limit, partitions].concat();
    let mut response = Reader::new(exchange(client, Api::Fetch, version, &request).await);

    let throttle_time = if version >= 1 { fields![0_i32] } else { Bytes::new() };
    let start = [throttle_time, fields![ONE, text("t"), ONE, 0_i32, OK]].concat();
    assert_eq!(response.take(start.len()).unwrap(), start);
    let _high_watermark: i64 = response.get(0).unwrap();
    let messages: Bytes = response.get(0).unwrap();
    response.finish().unwrap();

    let mut records = Vec::new();
    for message in Batches::stored(&messages).map(Result::unwrap) {
        assert_eq!(message.magic(), i8::from(version >= 2));
        message.check_crc().unwrap();
        records.extend(Records::new(&messages.slice_ref(message.bytes())).unwrap().map(Result::unwrap));
    }
    assert!(records.len() <= 1 || messages.len() <= max_bytes as usize);
    records
}

#[tokio::test]
async fn topics_are_created_described_and_deleted() {
    let cluster = brokers(1).start().await;
    let mut client = Client::connect(cluster.address(1)).await;
    let topic =
        |name| fields![ONE, text(name), 1_i32, 1_i16, 0_i32, ONE, text("retention.ms"), text("5000"), 30_000_i32];

    assert_eq!(exchange(&mut client, Api::CreateTopics, 0, &topic("t")).await, fields![ONE, text("t"), OK]);
    let repeated = exchange(&mut client, Api::CreateTopics, 1, &[topic("t"), fields![false]].concat()).await;
    assert!(repeated.starts_with(&fields![ONE, text("t"), ErrorCode::TopicAlreadyExists.code()]), "{repeated:?}");
    assert!(String::from_utf8_lossy(&repeated).contains("already exists"), "{repeated:?}");
    let validated = exchange(&mut client, Api::CreateTopics, 1, &[topic("u"), fields![true]].concat()).await;
    assert!(validated.starts_with(&fields![ONE, text("u"), OK]), "{validated:?}");

    // The flags are read-only, default and sensitive.
    for (key, value, is_default) in [("retention.ms", "5000", false), ("cleanup.policy", "delete", true)] {
        let request = fields![ONE, 2_i8, text("t"), ONE, text(key)];
        let response = exchange(&mut client, Api::DescribeConfigs, 0, &request).await;
        assert!(response.starts_with(&fields![0_i32, ONE, OK]), "{response:?}");
        let resource = fields![2_i8, text("t"), ONE, text(key), text(value), false, is_default, false];
        assert!(response.ends_with(&resource), "{response:?}");
    }

    for (name, code) in [("t", OK), ("u", ErrorCode::UnknownTopicOrPartition.code())] {
        let response = exchange(&mut client, Api::DeleteTopics, 0, &fields![ONE, text(name), 30_000_i32]).await;
        assert_eq!(response, fields![ONE, text(name), code]);
    }
    let metrics = cluster.server(1).metrics();
    assert!(metrics.contains("requests_total{request=\"DeleteTopics\",version=\"0\"} 2"), "{metrics}");
}

#[tokio::test]
async fn offsets_are_committed_and_fetched() {
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    // This creates the offsets topic.
    admin(&cluster).describe_groups(vec!["g".to_owned()]).await;
    let commit_0 = fields![text("g"), ONE, text("t"), ONE, 0_i32, 5_i64, text("zero")];
    // A commit time of 0 would make the offset expire at once.
    let commit_1 = fields![text("g"), -1_i32, text(""), ONE, text("t"), ONE, 0_i32, 6_i64, 0_i64, text("one")];

    for (version, commit, offset, metadata) in [(0, commit_0, 5_i64, "zero"), (1, commit_1, 6, "one")] {
        let send = async || {
            exchange(&mut Client::connect(cluster.address(1)).await, Api::OffsetCommit, version, &commit).await
        };
        eventually_eq("the offset is committed", send, fields![ONE, text("t"), ONE, 0_i32, OK]).await;

        let mut client = Client::connect(cluster.address(1)).await;
        let fetched = exchange(&mut client, Api::OffsetFetch, 0, &fields![text("g"), ONE, text("t"), ONE, 0_i32]).await;
        assert_eq!(fetched, fields![ONE, text("t"), ONE, 0_i32, offset, text(metadata), OK]);
    }
}

#[tokio::test]
async fn list_offsets_returns_a_list_with_the_highest_offset_first() {
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[("retention.ms", "-1")]).await;
    write(&cluster, 1, "t", &["a", "b", "c"]).await;
    let mut client = Client::connect(cluster.address(1)).await;

    let cases: [(i32, i64, i32, ErrorCode, &[i64]); 9] = [
        (0, -1, 1, ErrorCode::None, &[3]),
        (0, -1, 10, ErrorCode::None, &[3, 0]),
        (0, -1, 0, ErrorCode::None, &[]),
        (0, -1, -1, ErrorCode::None, &[]),
        (0, -2, 10, ErrorCode::None, &[0]),
        (0, WRITTEN_AT, 10, ErrorCode::None, &[0]),
        (0, WRITTEN_AT + 1, 1, ErrorCode::None, &[3]),
        (0, -3, 1, ErrorCode::UnsupportedVersion, &[]),
        (1, -1, 1, ErrorCode::UnknownTopicOrPartition, &[]),
    ];
    for (partition, timestamp, max_offsets, code, offsets) in cases {
        let request = fields![-1_i32, ONE, text("t"), ONE, partition, timestamp, max_offsets];
        let expected = fields![ONE, text("t"), ONE, partition, code.code(), offsets.to_vec()];
        assert_eq!(exchange(&mut client, Api::ListOffsets, 0, &request).await, expected, "{timestamp} {max_offsets}");
    }
}

#[tokio::test]
async fn removed_versions_are_authorized() {
    let broker = TestBroker::secured_with(&[]).await;
    let mut client = Client::login(broker.sasl_address(), "alice").await;
    let denied = fields![ONE, text("t"), ONE, 0_i32, ErrorCode::TopicAuthorizationFailed.code()];

    let list = fields![-1_i32, ONE, text("t"), ONE, 0_i32, -1_i64, 1_i32];
    assert_eq!(exchange(&mut client, Api::ListOffsets, 0, &list).await, [&denied[..], &fields![0_i32]].concat());
    let fetch = fields![-1_i32, 0_i32, 1_i32, ONE, text("t"), ONE, 0_i32, 0_i64, 1_000_i32];
    assert!(exchange(&mut client, Api::Fetch, 0, &fetch).await.starts_with(&denied));
}

/// One rule: whatever the version and the size limit, a consumer gets each record once, in order and unchanged.
#[tokio::test]
async fn fetches_return_every_generated_record() {
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[("retention.ms", "-1")]).await;
    let mut sampler = Sampler::new(896);
    let mut written = Vec::new();

    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd].repeat(2) {
        let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
        for _ in 0..=sampler.value::<u16>(0) % 20 {
            let mut field = |copies: usize| {
                let bytes = sampler.value::<Bytes>(0).repeat(copies);
                sampler.value::<bool>(0).then(|| Bytes::from(bytes))
            };
            let key = field(1);
            // Large batches are sent from their file, and small ones from memory.
            let value = field(if written.len() % 7 == 0 { 5_000 } else { 1 });
            let timestamp = WRITTEN_AT + written.len() as i64;
            builder.append(timestamp, key.as_deref(), value.as_deref(), &[]);
            written.push((timestamp, key, value));
        }
        let mut request = produce_request("t", 0, &["replaced"]);
        request.topic_data[0].partition_data[0].records = Some(builder.build().unwrap().into());
        assert_eq!(produce(&cluster, 1, &request).await, ErrorCode::None);
    }

    let mut client = Client::connect(cluster.address(1)).await;
    for version in 0..=3 {
        for max_bytes in [1, 300, 1 << 20] {
            let mut next = 0;
            while next < written.len() {
                let records = fetch(&mut client, version, next as i64, max_bytes).await;
                assert!(!records.is_empty(), "version {version} stalls at {next}");
                for record in records {
                    let (timestamp, key, value) = &written[next];
                    assert_eq!((record.offset, &record.key, &record.value), (next as i64, key, value));
                    assert_eq!(record.timestamp, if version >= 2 { *timestamp } else { -1 });
                    next += 1;
                }
            }
            assert_eq!(fetch(&mut client, version, next as i64, max_bytes).await, []);
        }
    }
}

#[tokio::test]
async fn fetch_continues_behind_transaction_markers() {
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[("retention.ms", "-1")]).await;
    let mut producer = TransactionalProducer::start(cluster.address(1), "id", Versions::TWO).await;
    for value in ["first", "second"] {
        producer.send("t", 0, &[value]).await.unwrap();
        producer.end(true).await.unwrap();
    }

    // With a limit of one byte, a read at offset 1 finds only the marker.
    let mut client = Client::connect(cluster.address(1)).await;
    let records = fetch(&mut client, 1, 1, 1).await;
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.offset)), [2]);
    assert_eq!(fetch(&mut client, 1, 3, 1).await, []);
}

#[tokio::test]
async fn busy_partition_does_not_stop_one_whose_batch_exceeds_the_requested_size() {
    let cluster = brokers(1).start().await;
    for topic in ["busy", "t"] {
        create(&cluster, topic, &[1], &[("retention.ms", "-1")]).await;
        write(&cluster, 1, topic, &[&format!("value of {topic}")]).await;
    }
    let mut client = Client::connect(cluster.address(1)).await;
    let one_byte_of = |topic| fields![text(topic), ONE, 0_i32, 0_i64, 1_i32];
    let request = [fields![-1_i32, 0_i32, 1_i32, 2_i32], one_byte_of("busy"), one_byte_of("t")].concat();

    let has_record = async || {
        let response = exchange(&mut client, Api::Fetch, 2, &request).await;
        String::from_utf8_lossy(&response).contains("value of t")
    };
    eventually_eq("the second topic is served", has_record, true).await;
}

#[tokio::test]
async fn fetch_is_charged_only_for_the_records_that_it_returns() {
    // One response then converts at most 2 MiB.
    let cluster = brokers(1).set("vltava.work.memory.bytes", "16777216").start().await;
    create(&cluster, "t", &[1], &[("retention.ms", "-1")]).await;
    let value = "v".repeat(100_000);
    for _ in 0..30 {
        write(&cluster, 1, "t", &[&value]).await;
    }

    let mut client = Client::connect(cluster.address(1)).await;
    let returned = fetch(&mut client, 2, 0, i32::MAX).await.len();
    assert!((1..30).contains(&returned), "{returned}");
    let charged = cluster.metric(1, "kafka_server_brokertopicmetrics_bytesout_total").unwrap();
    assert_eq!(charged as usize / value.len(), returned);
}

/// librdkafka derives features from the ranges of Produce and Fetch. All clients choose by the highest versions.
#[tokio::test]
async fn each_advertised_removed_version_is_served_and_other_ranges_are_kafkas() {
    let broker = TestBroker::in_memory().await;
    for address in [broker.address(), broker.controller_address()] {
        for range in Client::connect(address).await.ask(2, &ApiVersionsRequest::default()).await.api_keys {
            let api = Api::from_code(range.api_key).unwrap();
            let first = *api.stable_versions().start();
            assert_eq!(range.max_version, *api.stable_versions().end(), "{api}");
            match api {
                Api::Produce => assert_eq!(range.min_version, 0),
                // Java's client 0.10.2 has only version 3.
                Api::Fetch if address == broker.address() => assert_eq!(range.min_version, 3),
                Api::Fetch => assert_eq!(range.min_version, first),
                _ => {
                    for version in range.min_version..first {
                        let mut client = Client::connect(address).await;
                        // Zeros are a request with empty strings and arrays.
                        exchange(&mut client, api, version, &[0; 32]).await;
                        assert_eq!(try_exchange(&mut client, api, version, &[0]).await, None, "{api} v{version}");
                    }
                }
            }
        }
    }
    let mut of_controller = Client::connect(broker.controller_address()).await;
    assert_eq!(try_exchange(&mut of_controller, Api::Fetch, 0, &[0; 32]).await, None);
}

#[tokio::test]
async fn acls_of_version_0_are_literal() {
    let broker = TestBroker::secured_with(&[]).await;
    let mut client = Client::login(broker.sasl_address(), "admin").await;
    // Topic `t`, the operation Read and the permission Allow.
    let resource = fields![2_i8, text("t")];
    let entry = fields![text("User:bob"), text("*"), 3_i8, 3_i8];
    let filter = fields![2_i8, text("t"), NULL, NULL, 1_i8, 1_i8];

    let creation = [fields![ONE], resource.clone(), entry.clone()].concat();
    assert!(exchange(&mut client, Api::CreateAcls, 0, &creation).await.starts_with(&fields![0_i32, ONE, OK]));
    let described = exchange(&mut client, Api::DescribeAcls, 0, &filter).await;
    assert!(described.ends_with(&[fields![ONE], resource.clone(), fields![ONE], entry.clone()].concat()));
    let deleted = exchange(&mut client, Api::DeleteAcls, 0, &[fields![ONE], filter].concat()).await;
    assert!(deleted.ends_with(&[resource, entry].concat()), "{deleted:?}");
}

#[tokio::test]
async fn end_of_a_leader_epoch_has_the_fields_of_its_version() {
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a", "b"]).await;
    let mut client = Client::connect(cluster.address(1)).await;

    let request = fields![ONE, text("t"), ONE, 0_i32, 0_i32];
    let without_epoch = fields![ONE, text("t"), ONE, OK, 0_i32, 2_i64];
    assert_eq!(exchange(&mut client, Api::OffsetForLeaderEpoch, 0, &request).await, without_epoch);
    let with_epoch = fields![ONE, text("t"), ONE, OK, 0_i32, 0_i32, 2_i64];
    assert_eq!(exchange(&mut client, Api::OffsetForLeaderEpoch, 1, &request).await, with_epoch);
}
