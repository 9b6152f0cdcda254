//! Helpers for the transaction tests.

use testkit::{Client, TestBroker, Trouble, committed_values};
use types::ErrorCode;
use wire::create_topics_request::Topic as NewTopic;
use wire::list_offsets_request::{Partition, Topic};
use wire::{CreateTopicsRequest, ListOffsetsRequest};

/// A broker with a topic "t" of this many partitions.
pub async fn broker_with_topic(partitions: i32) -> (TestBroker, Client) {
    let broker = TestBroker::in_memory_with(&[("auto.create.topics.enable", "false")]).await;
    let mut client = Client::connect(broker.address()).await;
    create(&mut client, "t", partitions).await;
    (broker, client)
}

pub async fn create(client: &mut Client, name: &str, partitions: i32) {
    let topic =
        NewTopic { name: name.into(), num_partitions: partitions, replication_factor: 1, ..NewTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };
    assert_eq!(client.ask(7, &request).await.topics[0].error_code, 0);
}

pub fn refused(code: ErrorCode) -> Result<(), Trouble> {
    Err(Trouble::Refused(code))
}

/// Repeats a request until its result is the expected one, because markers are written after the EndTxn response.
pub async fn eventually<T: PartialEq + std::fmt::Debug>(wanted: T, ask: impl AsyncFnMut() -> T) {
    testkit::wait_until(&format!("the response is {wanted:?}"), ask, |response| *response == wanted).await;
}

/// Waits until a `read_committed` consumer sees exactly these values.
pub async fn eventually_committed(client: &mut Client, partition: i32, wanted: &[&str]) {
    let wanted: Vec<String> = wanted.iter().map(|value| (*value).to_owned()).collect();
    eventually(wanted, async || committed_values(client, "t", partition).await).await;
}

/// The partition's end offset for this isolation level.
pub async fn end_of(client: &mut Client, partition: i32, isolation_level: i8) -> i64 {
    let asked = Partition { partition_index: partition, timestamp: -1, ..Partition::default() };
    let topic = Topic { name: "t".into(), partitions: vec![asked], ..Topic::default() };
    let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics: vec![topic], ..Default::default() };
    let answer = client.ask(5, &request).await;
    let told = &answer.topics[0].partitions[0];
    assert_eq!(told.error_code, 0);
    told.offset
}
