//! Producer state when memory is short.

use std::ops::Range;
use std::time::Duration;

use batch::BatchBuilder;
use storage::ProducerPressure;
use types::{ErrorCode, NodeId};
use wire::{DescribeActivityRequest, ProduceRequest};

use crate::clients::{admin, code, produce};
use crate::connection::Connection;
use crate::scenarios::{A, B, TOPIC, cluster, shape};
use crate::shape::Shape;
use crate::world::World;
use broker::parts::forget_silent;

/// A topic has high pressure with a table of 4,096 slots, and is full with one of 8,192.
/// The periodic check of the expiration is too rare to run.
const SETTINGS: [(&str, &str); 2] =
    [("vltava.producer.memory.bytes", "1400000"), ("producer.id.expiration.ms", "1000")];

/// Sends the first batch of each of these producers in one request. Returns the error code of the last one.
fn first_batches(world: &mut World, broker: NodeId, topic: &str, ids: Range<i64>) -> ErrorCode {
    let requests = ids.map(|id| {
        let mut builder = BatchBuilder::new(0).producer(id, 0, 0);
        builder.append(1_780_000_000_000, None, None, &[]);
        produce(&(topic.to_owned(), 0), builder.build().unwrap(), None)
    });
    let merge = |mut all: ProduceRequest, mut next: ProduceRequest| {
        all.topic_data[0].partition_data.append(&mut next.topic_data[0].partition_data);
        all
    };
    let response = ask(world, broker, 11, requests.reduce(merge).unwrap());
    code(response.responses[0].partition_responses.last().unwrap().error_code)
}

fn ask<R>(world: &mut World, broker: NodeId, version: i16, request: R) -> R::Response
where
    R: wire::Request + Send + Sync + 'static,
    R::Response: Send + 'static,
{
    let mut connection = Connection::open(&world.network, broker, "client", runtime::Random::seeded(0)).unwrap();
    world.complete(async move { connection.ask(version, &request).await.unwrap() })
}

/// The kind and the topic of each alert.
fn alerts(world: &mut World, broker: NodeId) -> Vec<String> {
    let mut request = DescribeActivityRequest { include_status: true, ..Default::default() };
    request.set_wants_log_alerts(true);
    let status = ask(world, broker, 0, request).status;
    let alerts = if status.has_log_alerts() { status.log_alerts().unwrap() } else { Default::default() };
    alerts.alerts.iter().map(|it| format!("{} {}", it.kind, it.partitions[0].topic)).collect()
}

/// Runs the early expiration on one broker, twice: the first run notes which producers are idle.
fn expire(world: &World, broker: NodeId) {
    let machine = world.machine(broker);
    let node = machine.node().unwrap();
    for _ in 0..2 {
        machine.clock.advance(Duration::from_secs(1));
        forget_silent(&node.memory.logs, || node.all_partitions());
    }
}

#[test]
fn follower_keeps_idle_producers_until_its_memory_limit() {
    let mut world = cluster(&Shape { settings: SETTINGS.to_vec(), ..shape(2) }, &[A, B], &[]);
    let rounds = [(0..2_000, ProducerPressure::High, 2_000), (2_000..4_000, ProducerPressure::Full, 0)];
    for (ids, pressure, left) in rounds {
        assert_eq!(first_batches(&mut world, A, TOPIC, ids), ErrorCode::None);
        assert_eq!(world.replica(B).unwrap().log().options().memory.producer_pressure(), pressure);
        [A, B].into_iter().for_each(|broker| expire(&world, broker));
        assert_eq!([A, B].map(|broker| world.replica(broker).unwrap().log().producer_count()), [0, left]);
    }
}

#[test]
fn step_of_the_wall_clock_makes_no_producer_idle() {
    let mut world = cluster(&shape(1), &[A], &[]);
    first_batches(&mut world, A, TOPIC, 0..1);
    let (clock, replica) = (&world.machine(A).clock, world.replica(A).unwrap());
    for _ in 0..2 {
        clock.set(clock.now_ms() + 30 * 86_400_000);
        replica.log().expire_producers();
    }
    assert_eq!(replica.log().producer_count(), 1);
}

#[test]
fn flood_affects_and_reports_only_its_topic_until_the_producers_expire() {
    let mut world = World::new(&Shape { settings: SETTINGS.to_vec(), breaks: 0, ..Shape::single(1) });
    world.outages.is_directed = true;
    world.settle();
    for topic in [TOPIC, "quiet"] {
        let mut client = world.client("admin");
        world.complete(async move { admin::create(&mut client, topic, 1, &[]).await });
    }
    world.settle();
    first_batches(&mut world, 1, TOPIC, 0..4_000);
    assert_eq!(first_batches(&mut world, 1, TOPIC, 4_000..4_001), ErrorCode::KafkaStorageError);
    assert_eq!(first_batches(&mut world, 1, "quiet", 5_000..5_100), ErrorCode::None);
    assert_eq!(alerts(&mut world, 1), ["producers-rejected t"]);

    expire(&world, 1);
    assert!(alerts(&mut world, 1).is_empty());
    let quiet = world.machine(1).node().unwrap().broker().partitions.topic("quiet").unwrap().partition(0).unwrap();
    assert_eq!(quiet.log().producer_count(), 100, "its producers do not expire early");
    assert_eq!(first_batches(&mut world, 1, TOPIC, 4_000..4_001), ErrorCode::None);
}
