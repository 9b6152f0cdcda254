//! Coalescing saves rounds of replication for a streaming producer, and changes nothing for one that waits.

use wire::ProduceRequest;

use super::*;
use crate::tasks;

const RECORDS: usize = 300;
const PARTITIONS: i32 = 8;

/// Sends the records, and returns the number of a follower's fetches and the virtual time until the last response.
fn run(seed: u64, limit_ms: &'static str, waits: bool) -> (u64, Duration) {
    let mut world = World::new(&Shape { seed, settings: vec![("vltava.coalescing.ms", limit_ms)], ..shape(2) });
    world.outages.is_directed = true;
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, TOPIC, 3 * PARTITIONS, &[]).await });
    world.settle();
    let mut led = world.machine(A).node().unwrap().broker().partitions.topic(TOPIC).unwrap().partitions();
    led.retain(|partition| partition.is_leader());
    let places: Vec<Place> = led.iter().map(|partition| (TOPIC.to_owned(), partition.number())).collect();
    let fetches = |world: &World| world.machine(B).node().unwrap().metrics.replication.fetches.value();
    let (before, network) = (fetches(&world), world.network.clone());
    let took = world.complete(async move {
        let mut connection = Connection::open(&network, A, "producer", Random::seeded(0)).unwrap();
        let (began, mut sent) = (tasks::now(), Vec::new());
        for (index, place) in places.iter().cycle().take(RECORDS).enumerate() {
            sent.push(connection.send_now(11, &produce(place, batch("record"), None)));
            if !waits && index + 1 < RECORDS {
                tasks::sleep(Duration::from_micros(if index < 20 { 450 } else { 2_000 })).await;
                continue;
            }
            for number in sent.drain(..) {
                let response = connection.receive::<ProduceRequest>(number, 11).await.unwrap();
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            }
        }
        tasks::now() - began
    });
    assert_eq!(led.iter().map(|partition| partition.high_watermark()).sum::<i64>(), RECORDS as i64);
    (fetches(&world) - before, took)
}

#[test]
fn a_streaming_producer_needs_fewer_fetches_and_its_last_record_is_not_left_waiting() {
    for seed in 1..4 {
        let (plain, coalesced) = (run(seed, "0", false), run(seed, "5", false));
        assert!(3 * coalesced.0 < 2 * plain.0, "seed {seed}: {coalesced:?} against {plain:?}");
        assert!(coalesced.1 < plain.1 + Duration::from_millis(100), "seed {seed}: {coalesced:?} against {plain:?}");
    }
}

#[test]
fn a_producer_that_waits_for_each_record_is_not_delayed() {
    assert_eq!(run(1, "100", true), run(1, "0", true));
}
