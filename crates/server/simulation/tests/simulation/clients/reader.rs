//! Reads a partition as a consumer does, and skips the aborted transactions that the responses list.

use std::collections::BTreeSet;

use batch::{Batches, EndTransactionMarker, Records};
use types::{ErrorCode, LeaderEpoch, Offset};
use wire::{FetchRequest, ListOffsetsRequest, fetch_request, list_offsets_request};

use super::{Client, code};
use crate::history::NamedPartition;

/// Fetch with topics by name.
const FETCH: i16 = 11;
/// The ListOffsets timestamp for the first offset.
const EARLIEST: i64 = -2;

/// A record, or the end of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) offset: Offset,
    pub(crate) producer: (i64, i16),
    pub(crate) what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
    Record { key: Option<String>, value: Option<String> },
    End { committed: bool },
}

/// The content of one Fetch response.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) found: Vec<Found>,
    /// Where the next page begins.
    pub(crate) next: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The fetch used `read_committed`.
    pub(crate) committed: bool,
}

/// Fetches once from an offset; `None` if the node cannot serve the fetch now.
pub(crate) async fn fetch(
    client: &mut Client,
    place: &NamedPartition,
    offset: Offset,
    committed: bool,
) -> Option<Page> {
    let leader_epoch = client.leader_epoch(place).await?;
    let wanted = fetch_request::Partition {
        current_leader_epoch: leader_epoch,
        partition: place.1,
        fetch_offset: offset,
        partition_max_bytes: 1 << 16,
        ..Default::default()
    };
    let asked = fetch_request::Topic { topic: place.0.as_str().into(), partitions: vec![wanted], ..Default::default() };
    let request = FetchRequest {
        max_bytes: 1 << 16,
        isolation_level: i8::from(committed),
        session_epoch: -1,
        topics: vec![asked],
        ..FetchRequest::default()
    };
    let answer = client.ask(FETCH, &request).await.ok()?;
    let told = answer.responses.first()?.partitions.first()?;
    if code(told.error_code) == ErrorCode::OffsetOutOfRange {
        // Deleted meanwhile, or never known to be written.
        let next = first_offset(client, place).await.filter(|&first| first > offset)?;
        return Some(Page { found: Vec::new(), next, high_watermark: -1, last_stable: -1, leader_epoch, committed });
    }
    code(told.error_code).is_none().then_some(())?;
    let batches = told.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
    let aborted = told.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id));
    let mut aborted: BTreeSet<(Offset, i64)> = aborted.collect();
    let mut aborting = BTreeSet::new();
    let (mut found, mut next, mut position) = (Vec::new(), offset, 0);
    for batch in Batches::new(&batches) {
        if client.expects_corruption && !batch.as_ref().is_ok_and(|it| it.crc_is_valid()) {
            return None;
        }
        let Ok(batch) = batch else { break };
        batch.check_crc().expect("an intact batch");
        let size = batch.bytes().len();
        let (producer, last) = ((batch.producer_id(), batch.producer_epoch()), batch.last_offset());
        while let Some(&(first, id)) = aborted.first().filter(|(first, _)| *first <= last) {
            aborted.remove(&(first, id));
            aborting.insert(id);
        }
        let records = Records::new(&batches.slice(position..position + size)).expect("readable records");
        position += size;
        for record in records.map(|record| record.expect("a readable record")) {
            let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
            let what = if batch.is_control() {
                let marker = EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref());
                let marker = marker.expect("a marker that can be read").expect("a marker");
                if !marker.committed {
                    aborting.remove(&producer.0);
                }
                What::End { committed: marker.committed }
            } else if committed && batch.is_transactional() && aborting.contains(&producer.0) {
                continue;
            } else {
                // A tombstone has no value, so its name is in a header.
                let name = || record.headers.first().and_then(|header| header.value.as_ref());
                let value = record.value.as_ref().or_else(name).map(text);
                What::Record { key: record.key.as_ref().map(text), value }
            };
            if record.offset >= offset {
                found.push(Found { offset: record.offset, producer, what });
            }
        }
        next = last + 1;
    }
    let (high_watermark, last_stable) = (told.high_watermark, told.last_stable_offset);
    if next == offset
        && offset < if committed { last_stable } else { high_watermark }
        && client.history.lock().has_store
    {
        return None;
    }
    Some(Page { found, next, high_watermark, last_stable, leader_epoch, committed })
}

async fn first_offset(client: &mut Client, place: &NamedPartition) -> Option<Offset> {
    let partition =
        list_offsets_request::Partition { partition_index: place.1, timestamp: EARLIEST, ..Default::default() };
    let topic = list_offsets_request::Topic {
        name: place.0.as_str().into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    let answer = client.ask(5, &request).await.ok()?;
    let told = answer.topics.first()?.partitions.first()?;
    code(told.error_code).is_none().then_some(told.offset)
}

/// Reads the whole partition.
pub(crate) async fn read_all(client: &mut Client, place: &NamedPartition, committed: bool) -> Vec<Found> {
    let (mut all, mut offset) = (Vec::new(), 0);
    loop {
        match fetch(client, place, offset, committed).await {
            None => client.back_off().await,
            Some(page) => {
                all.extend(page.found);
                if page.next == offset {
                    return all;
                }
                offset = page.next;
            }
        }
    }
}
