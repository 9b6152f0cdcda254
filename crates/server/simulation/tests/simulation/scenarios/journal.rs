//! Leaders, followers and coordinators that acknowledge after a round of the journal, and what an outage loses.

use types::CONSUMER_OFFSETS;
use wire::{OffsetCommitRequest, offset_commit_request};

use super::*;
use crate::clients::{Client, committer};

const PARTITIONS: i32 = 9;
const ROUNDS: i64 = 12;
/// Long enough for a survey, and for a checkpoint of the high watermarks.
const SURVEY_MS: u64 = 6_000;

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
    let mut written = 0;
    for round in 1..=ROUNDS {
        let committed = world.begin(commit(world.client("member"), round));
        // The commit first looks for its coordinator, so the writes continue until it is done.
        while written < 4 * round as usize || committed.lock().is_none() {
            written += 1;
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
            assert_eq!(found.len(), written, "partition {number}");
        }
        loop {
            match committer::fetch(&mut client, "g", TOPIC, 0).await {
                Some(offset) => return assert_eq!(offset, ROUNDS),
                None => client.back_off().await,
            }
        }
    });
    world.run_for(SURVEY_MS);
    assert_eq!(brokers.iter().flat_map(|id| world.conditions(*id)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn only_replica_and_its_coordinator_share_the_journal() {
    acknowledged_writes_survive_a_power_cut_of_all_brokers(&Shape { breaks: 0, ..Shape::single(1) });
}

#[test]
fn synced_leaders_and_followers_share_the_journal() {
    acknowledged_writes_survive_a_power_cut_of_all_brokers(&Shape { is_synced: true, ..shape(2) });
}

/// Cuts a broker's power, and leaves only the first record of its log, whatever else had reached the disk.
fn lose_unflushed_records(world: &mut World, broker: NodeId) {
    world.lose_power(broker);
    let disk = world.machine(broker).simulated.disk();
    let segment = Path::new(LOG_DIR).join(format!("{TOPIC}-0/00000000000000000000.log"));
    disk.write_durably(&segment, &disk.read(&segment).unwrap()[..batch("kept").len()]).unwrap();
}

fn losses(world: &World) -> Vec<String> {
    let all = world.nodes().flat_map(|node| node.conditions.list().conditions);
    all.filter(|it| it.name == "records-lost").map(|it| it.cause).collect()
}

#[test]
fn loss_is_reported_only_if_no_replica_has_the_records() {
    for losers in [&[A][..], &[A, B], &[A, B, C]] {
        let settings = vec![("log.flush.offset.checkpoint.interval.ms", "3600000")];
        let mut world = cluster(&Shape { settings, ..shape(2) }, &[A, B, C], &[]);
        world.write(A, "kept");
        for id in [A, B, C] {
            world.replica(id).unwrap().log().sync().unwrap();
        }
        ["second", "third"].into_iter().for_each(|value| world.write(A, value));
        world.run_for(SURVEY_MS);

        losers.iter().for_each(|id| lose_unflushed_records(&mut world, *id));
        if losers.len() == 3 {
            world.invariants.forget_records(TOPIC, 1);
        }
        losers.iter().for_each(|id| world.plan_start(*id, 0));
        world.wait_for("the ISR stays small", WAIT_MS, |world| {
            [A, B, C].iter().all(|id| world.machine(*id).is_serving() && world.replica(*id).unwrap().is_in_isr())
        });
        world.run_for(SURVEY_MS);
        if losers.len() < 3 {
            assert_eq!(losses(&world), [""; 0]);
            assert!(world.nodes().filter_map(|it| it.directories.at(0)).all(|it| it.losses().is_empty()));
            continue;
        }

        // Neither new records at those offsets nor a restart ends the report.
        let leader = world.registration().leader;
        (0..3).for_each(|_| world.write(leader, "new"));
        world.stop(B);
        world.restart(B);
        world.run_for(SURVEY_MS);
        let losses = losses(&world);
        assert_eq!(losses.len(), 3);
        assert!(losses.iter().all(|it| it.starts_with("t-0 came back without the offsets 1 to 2;")), "{losses:?}");
    }
}
