//! Every kind of offset lookup after DeleteRecords and after compaction, with both isolation levels.

use testkit::{TransactionalProducer, Versions, eventually_eq};
use wire::{OffsetForLeaderEpochRequest, offset_for_leader_epoch_request as epochs};

use super::*;

/// Offset, timestamp and leader epoch.
type Found = (i64, i64, i32);
const NOTHING: Found = (-1, -1, -1);

/// A broker with the one partition `t-0`.
struct Partition {
    broker: TestBroker,
    client: Client,
}

impl Partition {
    async fn new(configs: &[(&str, &str)]) -> Partition {
        let broker = TestBroker::in_memory_with(&[("log.retention.ms", "-1"), ("log.cleaner.backoff.ms", "20")]).await;
        let mut client = Client::connect(broker.address()).await;
        let config = |&(name, value): &(&str, &str)| topics::Config {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let configs = configs.iter().map(config).collect();
        let topic =
            topics::Topic { name: "t".into(), num_partitions: 1, replication_factor: 1, configs, ..Default::default() };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        assert_eq!(client.ask(5, &request).await.topics[0].error_code, 0);
        Partition { broker, client }
    }

    /// Restarts the broker, and returns the new leader epoch.
    async fn restart(self) -> (Partition, i32) {
        let broker = self.broker.restart().await;
        let mut partition = Partition { client: Client::connect(broker.address()).await, broker };
        let epoch = partition.find(LATEST).await.2;
        (partition, epoch)
    }

    /// Appends one batch of keys and timestamps, with 600 bytes in each record.
    async fn append(&mut self, records: &[(&str, i64)]) {
        let mut builder = BatchBuilder::new(0);
        for (key, timestamp) in records {
            builder.append(*timestamp, Some(key.as_bytes()), Some(&[0; 600]), &[]);
        }
        let mut request = produce_request("t", 0, &["value"]);
        request.topic_data[0].partition_data[0].records = Some(builder.build().expect("a batch").into());
        assert_eq!(self.client.ask(9, &request).await.responses[0].partition_responses[0].error_code, 0);
    }

    async fn delete_before(&mut self, offset: i64) {
        let partition = deleted::Partition { offset, ..Default::default() };
        let topic = deleted::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        assert_eq!(self.client.ask(2, &request).await.topics[0].partitions[0].error_code, 0);
    }

    async fn find_as(&mut self, replica_id: i32, isolation_level: i8, timestamp: i64) -> Found {
        let partition = asked::Partition { timestamp, ..Default::default() };
        let topics = vec![asked::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() }];
        let request = ListOffsetsRequest { replica_id, isolation_level, topics, ..Default::default() };
        let found = self.client.ask(11, &request).await.topics.remove(0).partitions.remove(0);
        assert_eq!(found.error_code, 0);
        (found.offset, found.timestamp, found.leader_epoch)
    }

    /// A lookup whose result is the same for both isolation levels.
    async fn find(&mut self, timestamp: i64) -> Found {
        let found = self.find_as(-1, 0, timestamp).await;
        assert_eq!(self.find_as(-1, 1, timestamp).await, found, "read_committed, timestamp {timestamp}");
        found
    }

    async fn assert_ends(&mut self, (start, start_epoch): (i64, i32), (end, end_epoch): (i64, i32)) {
        assert_eq!(self.find(EARLIEST).await, (start, -1, start_epoch));
        assert_eq!(self.find(EARLIEST_LOCAL).await, (start, -1, start_epoch));
        assert_eq!(self.find(LATEST).await, (end, -1, end_epoch));
        assert_eq!(self.find(LATEST_TIERED).await, NOTHING);
        assert_eq!(self.find(EARLIEST_PENDING_UPLOAD).await, NOTHING);
    }

    /// OffsetForLeaderEpoch: the epoch and its end offset.
    async fn end_of(&mut self, leader_epoch: i32) -> (i32, i64) {
        let partition = epochs::Partition { leader_epoch, ..Default::default() };
        let topics = vec![epochs::Topic { topic: "t".into(), partitions: vec![partition], ..Default::default() }];
        let response = self.client.ask(4, &OffsetForLeaderEpochRequest { topics, ..Default::default() }).await;
        let found = &response.topics[0].partitions[0];
        assert_eq!(found.error_code, 0);
        (found.leader_epoch, found.end_offset)
    }
}

#[tokio::test(start_paused = true)]
async fn lookups_after_delete_records() {
    testkit::simulate();
    let mut partition = Partition::new(&[]).await;
    partition.assert_ends((0, 0), (0, 0)).await;
    partition.append(&[("a", TIME + 90), ("b", TIME + 30), ("c", TIME + 10)]).await;
    let (mut partition, second) = partition.restart().await;
    partition.append(&[("d", TIME + 20), ("e", TIME + 5)]).await;
    assert_eq!(partition.find(MAX_TIMESTAMP).await, (0, TIME + 90, 0));

    partition.delete_before(1).await;
    partition.assert_ends((1, 0), (5, second)).await;
    assert_eq!(partition.find(0).await, (1, TIME + 30, 0));
    assert_eq!(partition.find(TIME + 31).await, NOTHING);
    assert_eq!(partition.find(MAX_TIMESTAMP).await, (1, TIME + 30, 0));
    assert_eq!((partition.end_of(0).await, partition.end_of(second).await), ((0, 3), (second, 5)));

    partition.delete_before(4).await;
    partition.assert_ends((4, second), (5, second)).await;
    assert_eq!(partition.find(MAX_TIMESTAMP).await, (4, TIME + 5, second));
    assert_eq!(partition.end_of(0).await, (0, 4));

    // The newest epochs have no records, and then the whole log has none.
    let (mut partition, third) = partition.restart().await.0.restart().await;
    partition.assert_ends((4, second), (5, third)).await;
    assert_eq!(partition.end_of(third - 1).await, (second, 5));
    partition.delete_before(5).await;
    partition.assert_ends((5, third), (5, third)).await;
    assert_eq!((partition.find(0).await, partition.find(MAX_TIMESTAMP).await), (NOTHING, NOTHING));
    for epoch in 0..=third {
        assert_eq!(partition.end_of(epoch).await, (epoch, 5));
    }
    assert_eq!(partition.end_of(third + 1).await, (-1, -1));
}

#[tokio::test(start_paused = true)]
async fn lookups_after_compaction() {
    testkit::simulate();
    let configs =
        [("cleanup.policy", "compact"), ("internal.segment.bytes", "1024"), ("min.cleanable.dirty.ratio", "0")];
    let mut partition = Partition::new(&configs).await;
    partition.append(&[("a", TIME + 90)]).await;
    let (mut partition, second) = partition.restart().await;
    for record in [("b", TIME + 10), ("a", TIME + 30), ("b", TIME + 20), ("c", TIME + 5)] {
        partition.append(&[record]).await;
    }
    eventually_eq("the first two records are compacted", async || partition.find_as(-1, 0, 0).await.0, 2).await;
    for _ in 0..2 {
        let epoch = partition.find(LATEST).await.2;
        partition.assert_ends((0, 0), (5, epoch)).await;
        assert_eq!(partition.find(TIME + 10).await, (2, TIME + 30, second));
        assert_eq!(partition.find(TIME + 31).await, NOTHING);
        assert_eq!(partition.find(MAX_TIMESTAMP).await, (2, TIME + 30, second));
        assert_eq!((partition.end_of(0).await, partition.end_of(second).await), ((0, 1), (second, 5)));
        partition = partition.restart().await.0;
    }
}

#[tokio::test(start_paused = true)]
async fn open_transaction_limits_only_read_committed_consumers() {
    testkit::simulate();
    let mut partition = Partition::new(&[]).await;
    partition.append(&[("a", TIME)]).await;
    let mut producer = TransactionalProducer::start(partition.broker.address(), "x", Versions::TWO).await;
    producer.send("t", 0, &["1", "2", "3"]).await.expect("an open transaction");
    for (start, first_unstable) in [(0, 1), (2, 2)] {
        partition.delete_before(start).await;
        assert_eq!(partition.find(EARLIEST).await.0, start);
        for (timestamp, uncommitted, committed) in
            [(LATEST, 4, first_unstable), (TIME + 1, first_unstable, -1), (MAX_TIMESTAMP, first_unstable, -1)]
        {
            assert_eq!(partition.find_as(-1, 0, timestamp).await.0, uncommitted);
            assert_eq!(partition.find_as(-1, 1, timestamp).await.0, committed);
            assert_eq!(partition.find_as(2, 1, timestamp).await.0, uncommitted, "a replica has no isolation level");
        }
    }
}
