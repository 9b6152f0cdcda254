//! Readers see a record only after the fsync that `acks=all` would wait for (D13).

use wire::{DeleteRecordsRequest, ListOffsetsRequest, delete_records_request, list_offsets_request};

use super::*;

/// Shorter than the time after which a node with a hung disk steps aside.
const HANG_MS: u64 = 400;

impl World {
    /// What a consumer gets from one fetch.
    fn fetched(&mut self) -> usize {
        let request = fetch_state::fetch(0, -1, &[(0, 0)].into());
        let partition = self.ask_leader(12, request).responses.remove(0).partitions.remove(0);
        assert_eq!(code(partition.error_code), ErrorCode::None);
        let records = partition.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
        batch::Batches::new(&records).count()
    }

    fn ask_leader<R: wire::Request + Send + Sync + 'static>(&mut self, version: i16, request: R) -> R::Response
    where
        R::Response: Send,
    {
        let network = self.network.clone();
        self.complete(async move {
            Connection::open(&network, A, "client", Random::seeded(0)).unwrap().ask(version, &request).await.unwrap()
        })
    }

    fn send_with_acks(&mut self, acks: i16) {
        let (network, request) =
            (self.network.clone(), wire::ProduceRequest { acks, ..produce(&place(), batch("v"), None) });
        let end = self.replica(A).unwrap().log_end();
        self.begin(async move {
            let mut connection = Connection::open(&network, A, "producer", Random::seeded(0)).unwrap();
            // With `acks=0`, no response arrives.
            let _ = connection.ask(11, &request).await;
        });
        self.wait_for("the record is not appended", HANG_MS / 4, |world| world.replica(A).unwrap().log_end() > end);
    }
}

/// One case for each reason why `acks=all` waits for the leader's fsync.
fn worlds_that_fsync() -> [World; 4] {
    let mut last_in_isr = cluster(&shape(1), &[A, B], &[]);
    last_in_isr.stop(B);
    [
        cluster(&shape(1), &[A], &[]),
        last_in_isr,
        cluster(&Shape { is_synced: true, ..shape(2) }, &[A, B, C], &[]),
        cluster(&shape(2), &[A, B, C], &[("flush.messages", "1")]),
    ]
}

#[test]
fn consumer_gets_a_record_only_after_its_fsync_whatever_the_producer_waits_for() {
    for (case, mut world) in worlds_that_fsync().into_iter().enumerate() {
        for (before, acks) in [-1, 1, 0].into_iter().enumerate() {
            world.hang_disk(A, Blocked::DiskThreads, HANG_MS);
            world.send_with_acks(acks);
            world.run_for(HANG_MS / 4);
            assert_eq!(world.fetched(), before, "D13: case {case}, acks={acks}");

            world.run_for(2 * HANG_MS);
            assert_eq!(world.fetched(), before + 1, "case {case}, acks={acks}: no fsync has followed");
        }
    }
}

#[test]
fn consumer_waits_for_no_fsync_where_acks_all_does_not() {
    let as_kafka = Shape { settings: vec![("vltava.durability", "kafka")], ..shape(1) };
    for mut world in [cluster(&as_kafka, &[A], &[]), cluster(&shape(2), &[A, B], &[])] {
        world.write(A, "in memory");
        assert_eq!((world.fetched(), world.replica(A).unwrap().log().synced_offset()), (1, 0));
    }
}

#[test]
fn first_fetch_after_a_kill_gets_the_acknowledged_records() {
    let mut world = cluster(&shape(1), &[A], &[]);
    for count in 1..=5 {
        world.write(A, "acknowledged");
        world.kill(A);
        world.plan_start(A, 0);
        while !world.machine(A).is_serving() {
            world.run_for(1);
        }
        assert_eq!(world.replica(A).unwrap().high_watermark(), count);
    }
}

#[test]
fn latest_offset_and_deletion_include_a_record_that_was_acknowledged_with_acks_1() {
    let mut world = cluster(&shape(1), &[A], &[]);
    world.hang_disk(A, Blocked::DiskThreads, HANG_MS);
    world.send_with_acks(1);
    let partitions = vec![list_offsets_request::Partition { timestamp: -1, ..Default::default() }];
    let topics = vec![list_offsets_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    let latest = world.ask_leader(5, ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    assert_eq!(latest.topics[0].partitions[0].offset, 1);
    assert_eq!(world.replica(A).unwrap().log().synced_offset(), 1, "D13: the latest offset was not on disk");

    world.hang_disk(A, Blocked::DiskThreads, HANG_MS);
    world.send_with_acks(1);
    let partitions = vec![delete_records_request::Partition { offset: 2, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    let deleted = world.ask_leader(1, DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() });
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 2);
}

#[test]
fn deletion_waits_for_a_slow_fsync_as_long_as_its_request_allows() {
    let mut world = cluster(&shape(1), &[A], &[]);
    world.hang_disk(A, Blocked::DiskThreads, 1_800);
    world.send_with_acks(1);
    for (timeout_ms, expected) in [(0, ErrorCode::RequestTimedOut), (5_000, ErrorCode::None)] {
        let partitions = vec![delete_records_request::Partition { offset: 1, ..Default::default() }];
        let topics = vec![delete_records_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
        let deleted = world.ask_leader(1, DeleteRecordsRequest { topics, timeout_ms, ..Default::default() });
        assert_eq!(code(deleted.topics[0].partitions[0].error_code), expected);
    }
}

#[test]
fn acknowledged_record_is_visible_if_a_flush_rule_has_become_due_since_its_append() {
    let mut world = cluster(&shape(2), &[A, B, C], &[("flush.messages", "2")]);
    world.hang_disk(A, Blocked::DiskThreads, HANG_MS);
    world.network.cut(B, A, Duration::from_millis(HANG_MS / 4));
    let first = world.begin(world.send(A, "not due"));
    world.wait_for("the record is not appended", HANG_MS / 4, |world| world.replica(A).unwrap().log_end() > 0);
    world.send_with_acks(1);
    assert_eq!(world.finish(&first), Some(ErrorCode::None));
    assert!(world.replica(A).unwrap().high_watermark() > 0);
}
