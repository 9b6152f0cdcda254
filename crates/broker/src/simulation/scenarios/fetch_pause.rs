//! A consumer that names many partitions in each fetch is paused only while several of them receive records.

use super::*;
use crate::tasks;

/// Writes a record to each of `active` partitions and fetches them, ten times. Returns the virtual time that this took.
fn run(max_pause_ms: &'static str, active: i32) -> Duration {
    let settings = vec![("vltava.fetch.pause.max.ms", max_pause_ms)];
    let mut world = World::new(&Shape { settings, breaks: 0, ..Shape::single(1) });
    world.outages.is_directed = true;
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, TOPIC, 400, &[]).await });
    world.settle();
    let network = world.network.clone();
    world.complete(async move {
        let (mut connection, began) =
            (Connection::open(&network, 1, "client", Random::seeded(0)).unwrap(), tasks::now());
        for round in 0..10 {
            for number in 0..active {
                let request =
                    wire::ProduceRequest { acks: 1, ..produce(&(TOPIC.to_owned(), number), batch("record"), None) };
                connection.ask(11, &request).await.unwrap();
            }
            let offsets = (0..400).map(|number| (number, if number < active { round } else { 0 })).collect();
            let request = FetchRequest { min_bytes: 1, max_wait_ms: 500, ..fetch_state::fetch(0, -1, &offsets) };
            let response = connection.ask(12, &request).await.unwrap();
            let with_records =
                response.responses[0].partitions.iter().filter(|it| it.records != Some(Default::default()));
            assert_eq!(with_records.count(), active as usize);
        }
        tasks::now() - began
    })
}

#[test]
fn only_a_consumer_with_several_active_partitions_is_paused() {
    assert_eq!(run("10", 1), run("0", 1));
    assert!(run("10", 2) > run("0", 2));
}
