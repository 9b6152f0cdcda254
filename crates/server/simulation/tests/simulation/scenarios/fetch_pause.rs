//! How long a consumer's fetch waits. One that names many partitions is paused only while several of them receive
//! records, and a parked one gives way to FindCoordinator.

use super::*;

/// Writes a record to each of `active` partitions and fetches them, ten times. Returns the virtual time that this took.
fn run(max_pause_ms: &'static str, active: i32) -> Duration {
    // No fsync delays the records, so each fetch finds all of them.
    let settings = vec![("vltava.fetch.pause.max.ms", max_pause_ms), ("vltava.durability", "kafka")];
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

#[test]
fn only_find_coordinator_releases_a_parked_fetch() {
    const MAX_WAIT: Duration = Duration::from_secs(3);
    let mut world = cluster(&shape(1), &[A], &[]);
    let network = world.network.clone();
    let waits = world.complete(async move {
        let idle = FetchRequest { min_bytes: 1, max_wait_ms: 3_000, ..fetch_state::fetch(0, -1, &[(0, 0)].into()) };
        let lookup = wire::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
        let mut connection = Connection::open(&network, A, "client", Random::seeded(0)).unwrap();

        let began = tasks::now();
        let numbers = [connection.send(12, &idle), connection.send(4, &lookup)];
        assert_eq!(connection.receive::<FetchRequest>(numbers[0], 12).await.unwrap().error_code, 0);
        connection.receive::<wire::FindCoordinatorRequest>(numbers[1], 4).await.unwrap();
        let before_lookup = tasks::now() - began;

        let began = tasks::now();
        let number = connection.send(12, &idle);
        connection.send(12, &idle);
        connection.send(0, &wire::ApiVersionsRequest::default());
        connection.receive::<FetchRequest>(number, 12).await.unwrap();
        [before_lookup, tasks::now() - began]
    });
    assert!(waits[0] < MAX_WAIT / 3 && waits[1] >= MAX_WAIT, "{waits:?}");
}
