//! Builds Produce requests and reads the records of Fetch responses.

use std::collections::BTreeSet;

use batch::{BatchBuilder, Batches, EndTransactionMarker, Record, Records};
use bytes::Bytes;
use wire::produce_request::{PartitionData, TopicData};
use wire::{FetchRequest, ProduceRequest, fetch_request};

use crate::Client;

/// A request that appends these values to one partition, with `acks` −1.
pub fn produce_request(topic: &str, partition: i32, values: &[&str]) -> ProduceRequest {
    let mut builder = BatchBuilder::new(0);
    for value in values {
        builder.append(1_700_000_000_000, None, Some(value.as_bytes()), &[]);
    }
    let records = builder.build().expect("a batch of a few records");
    let data = PartitionData { index: partition, records: Some(records.into()), ..PartitionData::default() };
    let topic = TopicData { name: topic.into(), partition_data: vec![data], ..TopicData::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..ProduceRequest::default() }
}

/// All records of some batches.
pub fn records_of(batches: &Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    let mut position = 0;
    for batch in Batches::new(batches) {
        let batch = batch.expect("whole batches");
        batch.check_crc().expect("an intact batch");
        let size = batch.bytes().len();
        let of_batch = Records::new(&batches.slice(position..position + size)).expect("readable records");
        records.extend(of_batch.map(|record| record.expect("a readable record")));
        position += size;
    }
    records
}

/// The values of all records as text.
pub fn values_of(batches: &Bytes) -> Vec<String> {
    let records = records_of(batches).into_iter();
    records.map(|record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()).collect()
}

/// The values that a `read_committed` consumer sees in a partition, from the start to the last stable offset. Fetches
/// in version 11, and skips the aborted transactions that the response lists.
pub async fn committed_values(client: &mut Client, topic: &str, partition: i32) -> Vec<String> {
    let mut values = Vec::new();
    let mut offset = 0;
    loop {
        let wanted = fetch_request::Partition {
            partition,
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let asked = fetch_request::Topic { topic: topic.into(), partitions: vec![wanted], ..Default::default() };
        let request = FetchRequest {
            max_bytes: 1 << 20,
            isolation_level: 1,
            session_epoch: -1,
            topics: vec![asked],
            ..FetchRequest::default()
        };
        let answer = client.ask(11, &request).await;
        let told = &answer.responses[0].partitions[0];
        assert_eq!(told.error_code, 0, "{topic}-{partition} at {offset}");
        let batches = told.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
        let aborted = told.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id));
        let mut aborted: BTreeSet<(i64, i64)> = aborted.collect();
        let mut aborting = BTreeSet::new();
        let mut position = 0;
        let before = offset;
        for batch in Batches::new(&batches) {
            let batch = batch.expect("whole batches");
            let size = batch.bytes().len();
            let (producer, last) = (batch.producer_id(), batch.last_offset());
            while let Some(&(first, id)) = aborted.first().filter(|(first, _)| *first <= last) {
                aborted.remove(&(first, id));
                aborting.insert(id);
            }
            let records = Records::new(&batches.slice(position..position + size)).expect("readable records");
            position += size;
            for record in records.map(|record| record.expect("a readable record")) {
                if batch.is_control() {
                    let marker = EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref());
                    if marker.expect("a marker").is_some_and(|marker| !marker.committed) {
                        aborting.remove(&producer);
                    }
                } else if record.offset >= before && !(batch.is_transactional() && aborting.contains(&producer)) {
                    values.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
                }
            }
            offset = last + 1;
        }
        if offset == before {
            return values;
        }
    }
}
