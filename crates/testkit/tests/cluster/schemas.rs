//! Schema validation: what a leader accepts, in which order, and what it reports.

#![allow(clippy::unwrap_used, reason = "the helpers are test code")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchBuilder, Codec, Compression};
use testkit::{Client, ClusterBuilder, TestCluster, TestRegistry, eventually_eq, produce_request};
use types::ErrorCode::{self, InvalidConfig, InvalidRecord, NotEnoughReplicas};
use types::NodeId;
use vltava_client::{ConfigChange, ConfigResource, Execution, NewTopic};
use wire::ProduceRequest;
use wire::produce_response::PartitionResponse;

use crate::cluster::support::*;

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const OK: ErrorCode = ErrorCode::None;

/// A value in the wire format.
fn framed(id: u8, text: &str) -> String {
    format!("\0\0\0\0{}{text}", char::from(id))
}

/// A cluster with the validated topic `t`, whose subject has the ids 1 and 2.
async fn start(builder: ClusterBuilder, replicas: &[NodeId]) -> (TestCluster, Arc<TestRegistry>) {
    let registry = Arc::new(TestRegistry::default());
    registry.register("t-value", 1);
    registry.register("t-value", 2);
    let cluster = builder.schema_registry(registry.clone()).start().await;
    create(&cluster, "t", replicas, &[VALUES]).await;
    (cluster, registry)
}

fn request(values: &[String]) -> ProduceRequest {
    produce_request("t", 0, &Vec::from_iter(values.iter().map(String::as_str)))
}

fn request_of(builder: BatchBuilder) -> ProduceRequest {
    let mut request = produce_request("t", 0, &["replaced"]);
    request.topic_data[0].partition_data[0].records = Some(builder.build().unwrap().into());
    request
}

async fn result(client: &mut Client, correlation: i32) -> PartitionResponse {
    let response = client.receive::<ProduceRequest>(PRODUCE, correlation).await.unwrap();
    response.responses[0].partition_responses[0].clone()
}

/// Sends all requests before it reads a response.
async fn pipeline(client: &mut Client, requests: &[ProduceRequest]) -> Vec<ErrorCode> {
    let mut correlations = Vec::new();
    for request in requests {
        correlations.push(client.send(PRODUCE, request).await);
    }
    let mut codes = Vec::new();
    for correlation in correlations {
        codes.push(ErrorCode::from_code(result(client, correlation).await.error_code));
    }
    codes
}

/// The names of a node's conditions of schema validation.
fn conditions(cluster: &TestCluster, node: NodeId) -> Vec<String> {
    let page = cluster.server(node).metrics();
    let series = page.lines().filter(|line| line.starts_with("vltava_condition{") && !line.ends_with(" 0"));
    let names = series.filter_map(|line| line.split('"').find(|word| word.starts_with("schema-")));
    names.map(str::to_owned).collect()
}

async fn set(cluster: &TestCluster, topic: &str, (key, value): (&str, &str)) -> Result<(), String> {
    let resource = ConfigResource::topic(topic);
    let changes = [(resource.clone(), vec![ConfigChange::set(key, value)])];
    let results = admin(cluster).alter_configs(changes, Execution::Apply).await;
    cluster.await_metadata().await;
    results[&resource].clone().map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn batch_with_an_unregistered_schema_is_rejected_in_every_codec() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    registry.register("other-value", 3);
    let mut client = Client::connect(cluster.address(1)).await;

    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for (bad, reason) in [(framed(3, "x"), "has schema id 3"), ("plain".to_owned(), "has no schema id")] {
            let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
            for value in [Some(framed(1, "a")), Some(bad.clone()), None, Some(bad.clone())] {
                builder.append(0, Some(b"any key"), value.as_deref().map(str::as_bytes), &[]);
            }
            let correlation = client.send(PRODUCE, &request_of(builder)).await;
            let rejected = result(&mut client, correlation).await;

            assert_eq!(rejected.error_code, InvalidRecord.code());
            assert_eq!(Vec::from_iter(rejected.record_errors.iter().map(|error| error.batch_index)), [1, 3]);
            let message = rejected.error_message.unwrap();
            assert!(["record 1 ", reason, "subject t-value"].iter().all(|part| message.contains(part)), "{message}");
        }
    }
    assert_eq!(stored(&cluster, 1, "t"), [""; 0]);
    eventually_eq("the condition", async || conditions(&cluster, 1), ["schema-ids-rejected"]).await;
    assert!(cluster.server(1).metrics().contains("vltava_schema_rejected_batches_total{reason=\"invalid\"} 10"));

    // The remedy.
    set(&cluster, "t", (VALUES.0, "false")).await.unwrap();
    write(&cluster, 1, "t", &["plain"]).await;
    eventually_eq("the condition ends", async || conditions(&cluster, 1), [""; 0]).await;
}

#[tokio::test(start_paused = true)]
async fn keys_have_their_own_subject_and_null_passes() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    registry.register("t-key", 3);
    set(&cluster, "t", ("confluent.key.schema.validation", "true")).await.unwrap();

    for (key, value, expected) in
        [(Some(3), Some(1), OK), (None, None, OK), (Some(1), Some(1), InvalidRecord), (Some(3), Some(3), InvalidRecord)]
    {
        let [key, value] = [key, value].map(|id| id.map(|id| framed(id, "").into_bytes()));
        let mut builder = BatchBuilder::new(0);
        builder.append(0, key.as_deref(), value.as_deref(), &[]);
        assert_eq!(produce(&cluster, 1, &request_of(builder)).await, expected, "{key:?} {value:?}");
    }
}

/// Kafka Streams forwards the header of its input, and Confluent's serializer adds another one.
#[tokio::test(start_paused = true)]
async fn only_the_last_header_names_the_schema() {
    testkit::simulate();
    let (cluster, _) = start(brokers(1), &[1]).await;

    for (ids, expected) in [([3, 1], OK), ([1, 3], InvalidRecord)] {
        let ids = ids.map(|id| framed(id, ""));
        let headers = ids.each_ref().map(|id| (&b"__value_schema_id"[..], Some(id.as_bytes())));
        let mut builder = BatchBuilder::new(0);
        builder.append(0, None, Some(b"payload"), &headers);
        assert_eq!(produce(&cluster, 1, &request_of(builder)).await, expected, "{ids:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_share_a_lookup_and_keep_their_order() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    create(&cluster, "plain", &[1], &[]).await;
    write(&cluster, 1, "t", &[&framed(1, "known")]).await;
    registry.set_paused(true);

    // The first request also has a batch that needs no lookup.
    let mut first = request(&[framed(2, "a")]);
    first.topic_data.extend(produce_request("plain", 0, &["beside"]).topic_data);
    let mut client = Client::connect(cluster.address(1)).await;
    let mut other = Client::connect(cluster.address(1)).await;
    let waiting = [client.send(PRODUCE, &first).await, client.send(PRODUCE, &request(&[framed(1, "b")])).await];
    let sharing = other.send(PRODUCE, &request(&[framed(2, "shared")])).await;
    wait_for_stored(&cluster, 1, "plain", &["beside"]).await;
    write(&cluster, 1, "t", &[&framed(1, "meanwhile")]).await;

    registry.set_paused(false);
    for correlation in waiting {
        assert_eq!(result(&mut client, correlation).await.error_code, 0);
    }
    assert_eq!(result(&mut other, sharing).await.error_code, 0);
    let mut values = stored(&cluster, 1, "t");
    values.retain(|value| !value.ends_with("shared"));
    assert_eq!(values, [framed(1, "known"), framed(1, "meanwhile"), framed(2, "a"), framed(1, "b")]);
    assert_eq!(registry.lookups(), 2);
}

#[tokio::test(start_paused = true)]
async fn schema_passes_as_soon_as_it_is_registered() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    assert_eq!(produce(&cluster, 1, &request(&[framed(3, "early")])).await, InvalidRecord);
    registry.register("t-value", 3);
    write(&cluster, 1, "t", &[&framed(3, "at once")]).await;

    // The second producer registers its schema while the negative response to the first one is under way.
    registry.set_paused(true);
    let mut early = Client::connect(cluster.address(1)).await;
    early.send(PRODUCE, &request(&[framed(4, "early")])).await;
    eventually_eq("the lookup has started", async || registry.lookups(), 3).await;
    registry.register("t-value", 4);
    let mut client = Client::connect(cluster.address(1)).await;
    let correlation = client.send(PRODUCE, &request(&[framed(4, "valid")])).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    registry.set_paused(false);
    assert_eq!(result(&mut client, correlation).await.error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn lookups_of_random_ids_have_a_limited_rate() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    let mut client = Client::connect(cluster.address(1)).await;
    let garbage = request(&Vec::from_iter((10..100).map(|id| framed(id, ""))));

    let began = tokio::time::Instant::now();
    for _ in 0..800 {
        assert_eq!(pipeline(&mut client, std::slice::from_ref(&garbage)).await, [InvalidRecord]);
    }
    assert_eq!(registry.lookups(), 800);
    assert!(began.elapsed() >= Duration::from_secs(3));
}

/// At the limited rate, these lookups would outlast the request.
#[tokio::test(start_paused = true)]
async fn lookups_of_registered_ids_have_no_limited_rate() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    let mut builder = BatchBuilder::new(0);
    for id in 1..=2000_i32 {
        registry.register("t-value", id);
        builder.append(0, None, Some(&[&[0][..], &id.to_be_bytes()].concat()), &[]);
    }
    assert_eq!(produce(&cluster, 1, &request_of(builder)).await, OK);
}

#[tokio::test(start_paused = true)]
async fn unregistered_id_costs_one_lookup_for_all_partitions_of_a_request() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    let new = NewTopic::assigned("wide", BTreeMap::from_iter((0..4).map(|number| (number, vec![1]))));
    let created = admin(&cluster).create_topics([new.config(VALUES.0, VALUES.1)], Execution::Apply).await;
    assert!(created["wide"].is_ok());

    let mut wide = produce_request("wide", 0, &["replaced"]);
    wide.topic_data[0].partition_data.clear();
    for number in 0..4 {
        // The rejection of a value without an id needs no lookup, and shows that the broker leads the partition.
        assert_eq!(produce(&cluster, 1, &produce_request("wide", number, &["plain"])).await, InvalidRecord);
        let mut single = produce_request("wide", number, &[&framed(3, "x")]);
        wide.topic_data[0].partition_data.append(&mut single.topic_data[0].partition_data);
    }

    let response = Client::connect(cluster.address(1)).await.ask(PRODUCE, &wide).await;
    let codes = response.responses[0].partition_responses.iter().map(|result| result.error_code);
    assert_eq!(Vec::from_iter(codes), [InvalidRecord.code(); 4]);
    assert_eq!(registry.lookups(), 1);
}

#[tokio::test(start_paused = true)]
async fn further_unknown_ids_do_not_wait_again_in_a_long_outage() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    registry.set_down(true);
    assert_eq!(produce(&cluster, 1, &request(&[framed(1, "a")])).await, NotEnoughReplicas);

    let began = tokio::time::Instant::now();
    for id in 2..20 {
        assert_eq!(produce(&cluster, 1, &request(&[framed(id, "b")])).await, NotEnoughReplicas);
    }
    assert!(began.elapsed() < Duration::from_secs(1));

    // A response ends the outage, so the next one delays producers again instead of failing them.
    registry.set_down(false);
    assert_eq!(produce(&cluster, 1, &request(&[framed(20, "c")])).await, InvalidRecord);
    registry.register("t-value", 21);
    registry.set_down(true);
    let mut client = Client::connect(cluster.address(1)).await;
    let correlation = client.send(PRODUCE, &request(&[framed(21, "d")])).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    registry.set_down(false);
    assert_eq!(result(&mut client, correlation).await.error_code, 0);
}

/// A log accepts any sequence number from a new producer, unless it has rejected one in the last ten seconds.
#[tokio::test(start_paused = true)]
async fn slow_lookup_does_not_let_a_new_producer_overtake_its_failed_batch() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    let values = [framed(1, "first"), framed(2, "second")];
    let batches = [0, 1].map(|sequence| {
        let mut builder = BatchBuilder::new(0).producer(7, 0, sequence);
        builder.append(0, None, Some(values[sequence as usize].as_bytes()), &[]);
        request_of(builder)
    });
    let mut client = Client::connect(cluster.address(1)).await;
    registry.set_down(true);
    assert_eq!(pipeline(&mut client, &batches[..1]).await, [NotEnoughReplicas]);

    tokio::time::sleep(Duration::from_secs(9)).await;
    registry.set_down(false);
    registry.set_paused(true);
    let correlation = client.send(PRODUCE, &batches[1]).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    registry.set_paused(false);
    assert_eq!(result(&mut client, correlation).await.error_code, NotEnoughReplicas.code());

    eventually_eq("the retries pass", async || pipeline(&mut client, &batches).await, [OK, OK]).await;
    assert_eq!(stored(&cluster, 1, "t"), values);
}

#[tokio::test(start_paused = true)]
async fn short_outage_only_delays_producers() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    registry.set_down(true);
    let mut client = Client::connect(cluster.address(1)).await;
    let correlation = client.send(PRODUCE, &request(&[framed(1, "a")])).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    registry.set_down(false);
    assert_eq!(result(&mut client, correlation).await.error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn registry_that_hangs_stops_neither_known_ids_nor_replication() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(2), &[1, 2]).await;
    write(&cluster, 1, "t", &[&framed(1, "before")]).await;
    registry.set_paused(true);

    assert_eq!(produce(&cluster, 1, &request(&[framed(2, "unknown")])).await, NotEnoughReplicas);
    eventually_eq("the condition", async || conditions(&cluster, 1), ["schema-lookups-failing"]).await;
    write(&cluster, 1, "t", &[&framed(1, "known")]).await;
    wait_for_stored(&cluster, 2, "t", &[&framed(1, "before"), &framed(1, "known")]).await;
}

#[tokio::test(start_paused = true)]
async fn known_ids_pass_in_a_long_outage_and_a_deleted_one_stops_passing_after_it() {
    testkit::simulate();
    let (cluster, registry) = start(combined(1), &[1]).await;
    write(&cluster, 1, "t", &[&framed(1, "before")]).await;
    // From now on, each use of the id tries to refresh it.
    tokio::time::sleep(Duration::from_secs(300)).await;
    registry.set_down(true);
    write(&cluster, 1, "t", &[&framed(1, "known")]).await;
    assert_eq!(produce(&cluster, 1, &request(&[framed(2, "unknown")])).await, NotEnoughReplicas);
    write(&cluster, 1, "t", &[&framed(1, "still known")]).await;
    eventually_eq("the condition", async || conditions(&cluster, 1), ["schema-lookups-failing"]).await;

    registry.delete("t-value", 1);
    registry.set_down(false);
    eventually_eq("the condition ends", async || conditions(&cluster, 1), [""; 0]).await;
    let attempt = async || produce(&cluster, 1, &request(&[framed(1, "deleted")])).await;
    eventually_eq("the refresh notices the deletion", attempt, InvalidRecord).await;
}

#[tokio::test(start_paused = true)]
async fn unused_id_is_confirmed_again_before_it_passes_unless_the_registry_is_silent() {
    testkit::simulate();
    let (cluster, registry) = start(combined(1), &[1]).await;
    write(&cluster, 1, "t", &[&framed(1, "before"), &framed(2, "before")]).await;
    registry.delete("t-value", 1);
    tokio::time::sleep(Duration::from_secs(400)).await;
    assert_eq!(produce(&cluster, 1, &request(&[framed(1, "deleted")])).await, InvalidRecord);

    registry.set_paused(true);
    assert_eq!(produce(&cluster, 1, &request(&[framed(2, "known")])).await, OK);
}

#[tokio::test(start_paused = true)]
async fn idempotent_retries_after_a_long_outage_keep_their_order() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    write(&cluster, 1, "t", &[&framed(1, "known")]).await;
    let mut expected = vec![framed(1, "known")];

    for seed in types::test_size::seeds(0..6) {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        let new_id = 10 + seed as u8;
        registry.register("t-value", new_id.into());
        let values = (0..40).map(|index| {
            let id = if index == 7 || below(8) == 0 { new_id } else { 1 };
            framed(id, &format!("{seed}-{index}"))
        });
        let values: Vec<String> = values.collect();

        registry.set_down(true);
        let rounds_of_outage = 1 + below(4);
        let mut failed_rounds = 0;
        let mut client = Client::connect(cluster.address(1)).await;
        let mut unsent: VecDeque<usize> = (0..values.len()).collect();
        let mut failed: Vec<Vec<usize>> = Vec::new();
        while !unsent.is_empty() || !failed.is_empty() {
            let mut batches = std::mem::take(&mut failed);
            while batches.len() < 5 && !unsent.is_empty() {
                batches.push(unsent.drain(..unsent.len().min(1 + below(3))).collect());
            }
            let to_request = |batch: &Vec<usize>| {
                let mut builder = BatchBuilder::new(0).producer(seed as i64, 0, batch[0] as i32);
                for index in batch {
                    builder.append(0, None, Some(values[*index].as_bytes()), &[]);
                }
                request_of(builder)
            };
            let codes = pipeline(&mut client, &Vec::from_iter(batches.iter().map(to_request))).await;
            assert!(codes.iter().all(|code| [OK, NotEnoughReplicas].contains(code)), "seed {seed}: {codes:?}");

            failed.extend(batches.into_iter().zip(codes).filter(|(_, code)| *code != OK).map(|(batch, _)| batch));
            if !failed.is_empty() {
                failed_rounds += 1;
                registry.set_down(failed_rounds < rounds_of_outage);
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
        // One further round starts the lookup, and in the next one the first batch passes.
        assert!((rounds_of_outage..=rounds_of_outage + 2).contains(&failed_rounds), "seed {seed}: {failed_rounds}");
        expected.extend(values);
        assert_eq!(stored(&cluster, 1, "t"), expected, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn producer_without_retries_loses_no_batch_with_known_ids() {
    testkit::simulate();
    let (cluster, registry) = start(brokers(1), &[1]).await;
    write(&cluster, 1, "t", &[&framed(1, "known")]).await;
    registry.set_down(true);
    let mut client = Client::connect(cluster.address(1)).await;
    let batches = [request(&[framed(2, "given up")]), request(&[framed(1, "in flight")])];
    assert_eq!(pipeline(&mut client, &batches).await, [NotEnoughReplicas, OK]);
    assert_eq!(pipeline(&mut client, &[request(&[framed(1, "later")])]).await, [OK]);
}

#[tokio::test(start_paused = true)]
async fn broker_without_a_registry_blocks_the_keys_and_accepts_nothing_unchecked() {
    testkit::simulate();
    let (mut cluster, _) = start(brokers(2), &[2]).await;
    create(&cluster, "plain", &[1], &[]).await;
    cluster.stop(2).await;
    cluster.remove_schema_registry(2);
    cluster.start(&[2]).await;

    let error = set(&cluster, "plain", VALUES).await.unwrap_err();
    assert!(error.contains("broker 2 cannot validate") && error.contains("confluent.schema.registry.url"), "{error}");
    let new = NewTopic::with_defaults("new").config(VALUES.0, VALUES.1);
    let created = admin(&cluster).create_topics([new], Execution::Apply).await;
    assert_eq!(created["new"].as_ref().unwrap_err().code(), Some(InvalidConfig));
    assert_eq!(set(&cluster, "t", VALUES).await, Ok(()), "the topic has this value already");

    assert_eq!(produce(&cluster, 2, &request(&[framed(1, "a")])).await, NotEnoughReplicas);
    eventually_eq("the condition", async || conditions(&cluster, 1), ["schema-validation-missing"]).await;
    set(&cluster, "t", (VALUES.0, "false")).await.unwrap();
    eventually_eq("the condition ends", async || conditions(&cluster, 1), [""; 0]).await;
}

#[tokio::test(start_paused = true)]
async fn registrys_own_topic_is_exempt() {
    testkit::simulate();
    let (cluster, _) = start(brokers(1), &[1]).await;
    create(&cluster, "_schemas", &[1], &[VALUES]).await;
    write(&cluster, 1, "_schemas", &["{}"]).await;
}
