//! Leaders, followers and coordinators that acknowledge after a round of the journal.

use types::CONSUMER_OFFSETS;
use wire::{OffsetCommitRequest, offset_commit_request};

use super::*;
use crate::clients::{Client, committer};

const PARTITIONS: i32 = 9;
const ROUNDS: i64 = 12;

async fn commit(mut client: Client, committed_offset: i64) {
    let partitions = vec![offset_commit_request::Partition { committed_offset, ..Default::default() }];
    let topics = vec![offset_commit_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    let request =
        OffsetCommitRequest { group_id: "g".into(), generation_id_or_member_epoch: -1, topics, ..Default::default() };
    while !client.ask(9, &request).await.is_ok_and(|it| it.topics[0].partitions[0].error_code == 0) {
        client.back_off().await;
    }
}

/// Sends a record for every partition to a broker. The result is the number of those that it acknowledges.
fn write_to_all(world: &World, broker: NodeId, value: &str) -> impl Future<Output = usize> + use<> {
    let mut request = produce(&place(), batch(value), None);
    for number in 1..PARTITIONS {
        let mut other = produce(&(TOPIC.to_owned(), number), batch(value), None);
        request.topic_data[0].partition_data.append(&mut other.topic_data[0].partition_data);
    }
    let network = world.network.clone();
    async move {
        let mut connection = Connection::open(&network, broker, "producer", Random::seeded(0)).unwrap();
        let response = connection.ask(11, &request).await.unwrap();
        response.responses[0].partition_responses.iter().filter(|it| it.error_code == 0).count()
    }
}

fn uses_journal(world: &World, broker: NodeId, topic: &str, number: i32) -> bool {
    let disk = world.machine(broker).simulated.disk();
    let files = disk.list(&Path::new(LOG_DIR).join(format!("{topic}-{number}"))).unwrap_or_default();
    disk.exists(&Path::new(LOG_DIR).join("vltava-journal-0")) && files.iter().any(|it| it.name.contains(".journal-"))
}

fn acknowledged_writes_survive_a_power_cut_of_all_brokers(shape: &Shape) {
    let mut world = World::new(shape);
    world.outages.is_directed = true;
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move {
        admin::create(&mut client, TOPIC, PARTITIONS, &[]).await;
        admin::find_coordinator(&mut client, 0).await;
    });
    world.settle();
    let brokers = &shape.brokers;
    for round in 1..=ROUNDS {
        let committed = world.begin(commit(world.client("member"), round));
        // The commit first looks for its coordinator, so the writes must last for a while to meet it.
        for _ in 0..4 {
            let writes: Vec<_> = brokers.iter().map(|id| world.begin(write_to_all(&world, *id, "value"))).collect();
            assert_eq!(writes.iter().map(|it| world.finish(it)).sum::<usize>(), PARTITIONS as usize);
        }
        world.finish(&committed);
    }
    for &broker in brokers {
        assert!((0..PARTITIONS).all(|number| uses_journal(&world, broker, TOPIC, number)), "broker {broker}");
    }
    // In a cluster, the rounds of a broker are too far apart for a commit to meet one.
    if let [broker] = brokers[..] {
        assert!((0..2).any(|number| uses_journal(&world, broker, CONSUMER_OFFSETS, number)));
    }

    brokers.iter().for_each(|id| world.lose_power(*id));
    brokers.iter().for_each(|id| world.restart(*id));
    world.settle();
    let mut client = world.client("reader");
    world.complete(async move {
        for number in 0..PARTITIONS {
            let found = reader::read_all(&mut client, &(TOPIC.to_owned(), number), false).await;
            assert_eq!(found.len(), 4 * ROUNDS as usize, "partition {number}");
        }
        loop {
            match committer::fetch(&mut client, "g", TOPIC, 0).await {
                Some(offset) => return assert_eq!(offset, ROUNDS),
                None => client.back_off().await,
            }
        }
    });
    assert!(brokers.iter().all(|id| !world.conditions(*id).iter().any(|name| name == "corrupt-journal")));
}

#[test]
fn only_replica_and_its_coordinator_share_the_journal() {
    acknowledged_writes_survive_a_power_cut_of_all_brokers(&Shape { breaks: 0, ..Shape::single(1) });
}

#[test]
fn synced_leaders_and_followers_share_the_journal() {
    acknowledged_writes_survive_a_power_cut_of_all_brokers(&Shape { is_synced: true, ..shape(2) });
}
