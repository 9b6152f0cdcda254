//! A broker skips the partitions of a fetch that have not changed. Whatever happens between two fetches, a session and a
//! used connection must show what a new connection shows.

use std::collections::BTreeMap;

use wire::{DeleteRecordsRequest, DeleteTopicsRequest, FetchResponse, Records, delete_records_request};

use super::*;

const PARTITIONS: i32 = 4;

/// By partition: the error code, the high watermark, the last stable offset, the log start offset and the records.
type View = BTreeMap<i32, (i16, [i64; 3], Option<Records>)>;

fn view(response: FetchResponse) -> View {
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
    partitions
        .map(|it| {
            (
                it.partition_index,
                (it.error_code, [it.high_watermark, it.last_stable_offset, it.log_start_offset], it.records),
            )
        })
        .collect()
}

pub(super) fn fetch(session_id: i32, session_epoch: i32, offsets: &BTreeMap<i32, i64>) -> FetchRequest {
    let partitions = offsets.iter().map(|(&partition, &fetch_offset)| fetch_request::Partition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topics =
        vec![fetch_request::Topic { topic: TOPIC.into(), partitions: partitions.collect(), ..Default::default() }];
    FetchRequest { session_id, session_epoch, topics, max_bytes: 1 << 20, ..Default::default() }
}

fn delete_records(partition_index: i32) -> DeleteRecordsRequest {
    let partitions = vec![delete_records_request::Partition { partition_index, offset: -1, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    DeleteRecordsRequest { topics, timeout_ms: 1_000, ..Default::default() }
}

fn run(seed: u64) {
    let mut world = World::new(&Shape { seed, ..shape(1) });
    world.outages.is_directed = true;
    world.settle();
    let (mut client, network, random) = (world.client("admin"), world.network.clone(), Random::seeded(seed));
    world.complete(async move {
        admin::create(&mut client, TOPIC, PARTITIONS, &[]).await;
        let open = || Connection::open(&network, A, "consumer", Random::seeded(0)).unwrap();
        let (mut in_session, mut without_session) = (open(), open());
        // The last partition does not exist, and keeps the session from becoming empty.
        let mut offsets: BTreeMap<i32, i64> = (0..=PARTITIONS).map(|partition| (partition, 0)).collect();
        let first = in_session.ask(12, &fetch(0, 0, &offsets)).await.unwrap();
        let (session_id, mut known) = (first.session_id, view(first));
        for epoch in 1..80 {
            let number = (random.next_u64() % PARTITIONS as u64) as i32;
            let (place, before, mut forgotten) = ((TOPIC.to_owned(), number), offsets.clone(), Vec::new());
            match random.next_u64() % 16 {
                0..=4 => drop(open().ask(11, &produce(&place, batch("record"), None)).await),
                5..=8 => offsets.iter_mut().for_each(|(it, offset)| *offset = known[it].1[0].max(0)),
                9 => drop(open().ask(2, &delete_records(number)).await),
                10 => forgotten.extend(offsets.remove(&number).map(|_| number)),
                11 | 12 => drop(offsets.insert(number, (random.next_u64() % 3) as i64)),
                13 | 14 => drop(admin::reassign(&mut client, &place, vec![[A, A, B][epoch as usize % 3]]).await),
                _ => {
                    let request = DeleteTopicsRequest {
                        topic_names: vec![TOPIC.into()],
                        timeout_ms: 1_000,
                        ..Default::default()
                    };
                    client.ask(5, &request).await.unwrap();
                    admin::create(&mut client, TOPIC, PARTITIONS, &[]).await;
                }
            }
            tasks::sleep(Duration::from_millis(600)).await;
            let changed = offsets.clone().into_iter().filter(|(it, offset)| before.get(it) != Some(offset)).collect();
            let forgotten =
                fetch_request::ForgottenTopicsData { topic: TOPIC.into(), partitions: forgotten, ..Default::default() };
            let incremental =
                FetchRequest { forgotten_topics_data: vec![forgotten], ..fetch(session_id, epoch, &changed) };
            known.retain(|it, _| offsets.contains_key(it));
            known.values_mut().for_each(|it| it.2 = Some(Records::default()));
            known.extend(view(in_session.ask(12, &incremental).await.unwrap()));
            let full = fetch(0, -1, &offsets);
            let expected = open().ask(12, &full).await.unwrap();
            assert_eq!(without_session.ask(12, &full).await.unwrap(), expected, "seed {seed}, fetch {epoch}");
            assert_eq!(known, view(expected), "seed {seed}, fetch {epoch}");
        }
    });
}

#[test]
fn kept_fetch_state_gives_the_results_of_a_new_connection() {
    types::test_size::seeds(0..3).for_each(run);
}
