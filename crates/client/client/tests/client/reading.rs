//! Reads partitions with raw Fetch requests, so that producer tests do not depend on this crate's consumer.

use bytes::Bytes;
use testkit::Client;
use wire::FetchRequest;
use wire::fetch_request::{Partition, Topic};

/// Fetches all records of a partition. Isolation level 1 does not filter out aborted records: the response only lists
/// the aborted transactions.
pub(crate) async fn read(servers: &str, topic: &str, partition: i32, isolation_level: i8) -> Vec<batch::Record> {
    let mut client = Client::connect(servers.parse().expect("an address")).await;
    let mut records: Vec<batch::Record> = Vec::new();
    loop {
        let next = records.last().map_or(0, |record| record.offset + 1);
        let requested = Partition {
            partition,
            fetch_offset: next,
            partition_max_bytes: 1 << 20,
            current_leader_epoch: -1,
            ..Partition::default()
        };
        let request = FetchRequest {
            max_bytes: 1 << 20,
            session_epoch: -1,
            isolation_level,
            topics: vec![Topic { topic: topic.into(), partitions: vec![requested], ..Topic::default() }],
            ..FetchRequest::default()
        };
        let response = client.ask(11, &request).await;
        let found = response.responses.into_iter().flat_map(|topic| topic.partitions).next().expect("one partition");
        assert_eq!(found.error_code, 0);
        let bytes = found.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_else(Bytes::new);
        let fetched = testkit::records_of(&bytes);
        let before = records.len();
        records.extend(fetched.into_iter().filter(|record| record.offset >= next));
        if records.len() == before {
            return records;
        }
    }
}

/// The values of a partition as text.
pub(crate) async fn values(servers: &str, topic: &str, partition: i32) -> Vec<String> {
    let records = read(servers, topic, partition, 0).await;
    let text =
        |record: &batch::Record| String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
    records.iter().map(text).collect()
}
