//! The log that the scripted broker serves to consumers. A leader change can truncate it and append other records.

use batch::BatchBuilder;
use vltava_client::ErrorCode;
use wire::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, fetch_response, list_offsets_response, offset_for_leader_epoch_response,
};

/// The ListOffsets timestamp that requests the end offset.
const LATEST: i64 = -1;

/// The leader's log of partition 0.
pub(crate) struct Log {
    /// The leader epoch and value of each record, indexed by offset.
    records: Vec<(i32, String)>,
    epoch: i32,
    /// The number of upcoming fetches to reject.
    fetches_to_reject: usize,
    /// Whether the last fetch returned no records.
    was_fetch_empty: bool,
    /// The leader epoch in the last ListOffsets request.
    pub(crate) list_offsets_epoch: Option<i32>,
}

/// The default log has one record and rejects the first fetch.
impl Default for Log {
    fn default() -> Log {
        Log { fetches_to_reject: 1, ..Log::new(0, &["v"]) }
    }
}

impl Log {
    /// Creates a log with all records in the given leader epoch.
    pub(crate) fn new(epoch: i32, values: &[&str]) -> Log {
        let records = values.iter().map(|value| (epoch, (*value).to_owned())).collect();
        Log { records, epoch, fetches_to_reject: 0, was_fetch_empty: false, list_offsets_epoch: None }
    }

    /// Starts a new leader epoch. The new leader keeps the first `kept` records and appends `writes`.
    pub(crate) fn change_leader(&mut self, kept: usize, writes: &[&str]) {
        let epoch = self.epoch + 1;
        self.epoch = epoch;
        self.records.truncate(kept);
        self.records.extend(writes.iter().map(|value| (epoch, (*value).to_owned())));
    }

    /// The leader's epoch.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns whether the last fetch was empty, and clears the flag. The broker delays empty responses.
    pub(crate) fn was_fetch_empty(&mut self) -> bool {
        std::mem::take(&mut self.was_fetch_empty)
    }

    pub(crate) fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        let requested = &request.topics[0].partitions[0];
        let (code, records) = match self.read(requested.current_leader_epoch, requested.fetch_offset as usize) {
            Ok(records) => (ErrorCode::None, records),
            Err(code) => (code, Vec::new()),
        };
        self.was_fetch_empty = records.is_empty();
        let partition = fetch_response::Partition {
            error_code: code.code(),
            high_watermark: self.records.len() as i64,
            records: Some(wire::Records::Bytes(records.into())),
            ..Default::default()
        };
        let topic = fetch_response::Response { topic: "t".into(), partitions: vec![partition], ..Default::default() };
        FetchResponse { responses: vec![topic], ..FetchResponse::default() }
    }

    /// Returns one batch per record, starting at `offset`.
    fn read(&mut self, leader_epoch: i32, offset: usize) -> Result<Vec<u8>, ErrorCode> {
        if self.fetches_to_reject > 0 || leader_epoch < self.epoch {
            self.fetches_to_reject = self.fetches_to_reject.saturating_sub(1);
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if offset > self.records.len() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let batches = self.records.iter().enumerate().skip(offset).map(|(offset, (epoch, value))| {
            let mut builder = BatchBuilder::new(offset as i64).leader_epoch(*epoch);
            builder.append(1, None, Some(value.as_bytes()), &[]);
            builder.build().expect("a batch")
        });
        Ok(batches.flatten().collect())
    }

    pub(crate) fn list_offsets(&mut self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let is_end = request.topics[0].partitions[0].timestamp == LATEST;
        let offset = if is_end { self.records.len() as i64 } else { 0 };
        self.list_offsets_epoch = Some(request.topics[0].partitions[0].current_leader_epoch);
        let partition = list_offsets_response::Partition { offset, ..Default::default() };
        let topic =
            list_offsets_response::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        ListOffsetsResponse { topics: vec![topic], ..ListOffsetsResponse::default() }
    }

    /// Returns the latest epoch up to the requested one, with its end offset.
    pub(crate) fn end_of_epoch(&self, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let requested = request.topics[0].partitions[0].leader_epoch;
        let end = self.records.iter().take_while(|(epoch, _)| *epoch <= requested).count();
        let mut partition = offset_for_leader_epoch_response::Partition::default();
        if let Some((epoch, _)) = self.records[..end].last() {
            partition.leader_epoch = *epoch;
            partition.end_offset = end as i64;
        }
        let topic = offset_for_leader_epoch_response::Topic {
            topic: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        OffsetForLeaderEpochResponse { topics: vec![topic], ..OffsetForLeaderEpochResponse::default() }
    }
}
