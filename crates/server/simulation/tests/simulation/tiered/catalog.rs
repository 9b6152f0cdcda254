//! Requests for `__remote_log_metadata`, and the loss of its records.

use batch::BatchBuilder;
use remote_storage::remote::CATALOG_TOPIC;
use tiering::State;
use types::ErrorCode;
use wire::{CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest};
use wire::{create_partitions_request, create_topics_request, delete_records_request, metadata_request};

use super::scenarios::{committed, drain, put};
use super::{TIERED, configure, segment_objects, with_store};
use crate::clients::{admin, code, operator, produce};
use crate::connection::Connection;
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use crate::world::World;

fn send<R: wire::Request + Send + Sync + 'static>(world: &mut World, id: &str, version: i16, request: R) -> R::Response
where
    R::Response: Send + 'static,
{
    let mut connection = Connection::open(&world.network, B, id, runtime::Random::seeded(0)).unwrap();
    world.complete(async move { connection.ask(version, &request).await.ok().unwrap() })
}

/// A tiered topic on A, and a catalog that a client has created on B and C with these settings.
fn start(configs: &'static [(&str, &str)]) -> World {
    let mut world = cluster(&with_store(shape(1)), &[A], &[]);
    let mut client = world.client("admin");
    world.complete(async move {
        admin::create(&mut client, CATALOG_TOPIC, 1, configs).await;
        assert!(admin::reassign(&mut client, &(CATALOG_TOPIC.to_owned(), 0), vec![B, C]).await);
    });
    world.run_for(1_000);
    let mut client = world.client("admin");
    world.complete(async move { admin::elect_preferred_leaders(&mut client).await });
    configure(&mut world, Some(TOPIC), TIERED);
    world.settle();
    world
}

fn write(world: &mut World) {
    for (key, value) in [("one", "old"), ("one", "new"), ("two", "only")] {
        put(world, key, Some(value));
        drain(world);
    }
}

#[test]
fn clients_cannot_change_the_catalog_of_a_tiered_topic() {
    let world = &mut start(&[]);
    write(world);
    let image = world.machine(B).node().unwrap().cluster.image().clone();
    let stored = |key| image.config(&metadata::ConfigResource::topic(CATALOG_TOPIC), key).unwrap().as_str();
    assert_eq!(["cleanup.policy", "retention.ms", "retention.bytes"].map(stored), ["delete", "-1", "-1"]);
    for set in [
        ("cleanup.policy", "compact"),
        ("retention.ms", "1"),
        ("retention.bytes", "1"),
        ("unclean.leader.election.enable", "true"),
        ("segment.ms", "5000"),
    ] {
        let mut client = world.client("admin");
        let is_set = world.complete(async move { operator::configure(&mut client, Some(CATALOG_TOPIC), &[set]).await });
        assert_eq!(is_set, set.0 == "segment.ms", "{set:?}");
    }

    let more = create_partitions_request::Topic { name: CATALOG_TOPIC.into(), count: 2, ..Default::default() };
    let response = send(world, "admin", 3, CreatePartitionsRequest { topics: vec![more], ..Default::default() });
    assert_eq!(code(response.results[0].error_code), ErrorCode::InvalidTopicException);
    let partitions = vec![delete_records_request::Partition { offset: -1, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: CATALOG_TOPIC.into(), partitions, ..Default::default() }];
    let response = send(world, "admin", 2, DeleteRecordsRequest { topics, ..Default::default() });
    assert_eq!(code(response.topics[0].partitions[0].error_code), ErrorCode::InvalidTopicException);
    for (id, expected) in
        [("app", ErrorCode::InvalidTopicException), ("__remote_log_metadata_client_1_producer", ErrorCode::None)]
    {
        let mut batch = BatchBuilder::new(0);
        batch.append(world.clock.now_ms(), None, None, &[]);
        let response = send(world, id, 11, produce(&(CATALOG_TOPIC.to_owned(), 0), batch.build().unwrap(), None));
        assert_eq!(code(response.responses[0].partition_responses[0].error_code), expected);
    }

    let by_name = |name: &str| DeleteTopicsRequest { topic_names: vec![name.into()], ..Default::default() };
    let mut by_id = DeleteTopicsRequest { topics: vec![Default::default()], ..Default::default() };
    (by_id.topics[0].name, by_id.topics[0].topic_id) = (None, image.topic_id(CATALOG_TOPIC).unwrap());
    for (version, request) in [(5, by_name(CATALOG_TOPIC)), (6, by_id)] {
        assert_eq!(code(send(world, "admin", version, request).responses[0].error_code), ErrorCode::PolicyViolation);
    }
    assert_eq!(world.values(), ["old", "new", "only"]);
    for name in [TOPIC, CATALOG_TOPIC] {
        assert_eq!(send(world, "admin", 5, by_name(name)).responses[0].error_code, 0);
        world.settle();
    }
}

#[test]
fn catalog_is_neither_auto_created_nor_created_compacted() {
    let mut shape = with_store(shape(1));
    shape.settings.push(("auto.create.topics.enable", "true"));
    let world = &mut cluster(&shape, &[A], &[]);
    let topics = Some(vec![metadata_request::Topic { name: Some(CATALOG_TOPIC.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    assert_eq!(code(send(world, "app", 12, request).topics[0].error_code), ErrorCode::UnknownTopicOrPartition);
    let (name, value) = ("cleanup.policy".into(), Some("compact".into()));
    let topic = create_topics_request::Topic {
        name: CATALOG_TOPIC.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![create_topics_request::Config { name, value, ..Default::default() }],
        ..Default::default()
    };
    let response = send(world, "admin", 5, CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    assert_eq!(code(response.topics[0].error_code), ErrorCode::InvalidConfig);
}

#[test]
fn stored_retention_and_cluster_limits_do_not_apply_to_the_catalog() {
    let world = &mut start(&[("retention.ms", "1")]);
    configure(world, None, &[("message.max.bytes", "100")]);
    write(world);
    world.machine(B).maintain();
    let catalog = world.machine(B).node().unwrap().broker().partitions.topic(CATALOG_TOPIC).unwrap();
    assert_eq!(catalog.partition(0).unwrap().log_start(), 0);
}

#[test]
fn compacted_segment_survives_an_unclean_election_of_the_catalog() {
    for (knows_copy, restarts) in [(true, false), (false, false), (true, true)] {
        let world = &mut start(&[]);
        write(world);
        let compact = |world: &mut World| configure(world, Some(TOPIC), &[("cleanup.policy", "compact")]);
        if knows_copy {
            world.bucket.set_faults(bucket_client::Faults::latency());
            compact(world);
            let is_copying = |world: &World| {
                let remote = world.machine(A).node().unwrap().broker().remote.clone().unwrap();
                let key = world.replica(A).unwrap().key();
                let found =
                    remote.catalog.with(key, |all| all.all().any(|it| all.state(it.id) == Some(State::Copying)));
                found.unwrap().unwrap()
            };
            assert!((0..WAIT_MS).any(|_| world.run_until(0, is_copying)));
        }
        let catalog = world.machine(C).node().unwrap().broker().partitions.topic(CATALOG_TOPIC).unwrap();
        let end = catalog.partition(0).unwrap().log_end();
        drop(catalog);
        world.kill(C);
        compact(world);
        world.wait_for("no compaction", WAIT_MS, |it| segment_objects(it).len() == 3);
        world.stop(B);
        if restarts {
            world.stop(A);
        }
        world.invariants.forget_records(CATALOG_TOPIC, end);
        world.restart(C);
        world.force_elections();
        if restarts {
            world.restart(A);
        }
        world.run_for(20_000);
        assert_eq!(segment_objects(world).len(), 3, "T1: {knows_copy} {restarts}");
        assert_eq!(world.values(), ["new", "only"]);
    }
}

/// The catalog loses a whole compaction before the old segments are deleted, so the new ones stay in the store.
#[test]
fn segment_that_the_catalog_has_lost_revives_no_key_in_a_restore() {
    let (world, keys) = (&mut start(&[]), ["a", "b", "c", "d", "e", "f", "deleted", "g"]);
    for key in keys {
        put(world, key, Some("value"));
        drain(world);
    }
    let catalog = world.machine(C).node().unwrap().broker().partitions.topic(CATALOG_TOPIC).unwrap();
    let end = catalog.partition(0).unwrap().log_end();
    drop(catalog);
    world.kill(C);
    world.bucket.set_faults(bucket_client::Faults::latency());
    let old = segment_objects(world);
    // Each segment is replaced on its own, which takes one generation each.
    configure(world, Some(TOPIC), &[("cleanup.policy", "compact"), ("internal.segment.bytes", "100")]);
    // The last upload waits for the catalog.
    assert!((0..WAIT_MS / 5).any(|_| world.run_until(0, |it| segment_objects(it).len() > 2 * old.len() - 3)));
    world.kill(B);
    world.run_for(2_000);
    world.invariants.forget_records(CATALOG_TOPIC, end);
    let eager =
        &[("internal.segment.bytes", "10000"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "1")];
    configure(world, Some(TOPIC), eager);
    world.restart(C);
    world.force_elections();
    world.restart(B);
    for (key, value) in [("deleted", None), ("a", Some("second")), ("a", Some("third"))] {
        put(world, key, value);
        drain(world);
        world.run_for(6_000);
    }
    let expected = committed(world);
    assert!(expected.iter().all(|it| it.0 != "deleted"), "{expected:?}");
    let mut restored = world.restored_as(&world.shape, "second", false);
    restored.settle();
    assert_eq!(committed(&mut restored), expected, "T5");
}
