//! The log that readers find at the scripted broker. Each new leader may lack the last records of the one before it, and have others.

use batch::BatchBuilder;
use vltava_client::ErrorCode;
use wire::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, fetch_response, list_offsets_response, offset_for_leader_epoch_response,
};

/// In ListOffsets, the end of a log.
const LATEST: i64 = -1;

/// Partition 0 as its leader has it.
pub(crate) struct Log {
    /// Epoch and value of each record; its place is its offset.
    records: Vec<(i32, String)>,
    epoch: i32,
    /// So many fetches are refused first.
    refused: usize,
    /// The last fetch has found nothing.
    is_read: bool,
    /// The leader epoch in the last ListOffsets request.
    pub(crate) listed_in: Option<i32>,
}

/// One record, which is there for those who ask twice.
impl Default for Log {
    fn default() -> Log {
        Log { refused: 1, ..Log::new(0, &["v"]) }
    }
}

impl Log {
    /// What the leader of this epoch has written.
    pub(crate) fn new(epoch: i32, values: &[&str]) -> Log {
        let records = values.iter().map(|value| (epoch, (*value).to_owned())).collect();
        Log { records, epoch, refused: 0, is_read: false, listed_in: None }
    }

    /// A new leader has the first so many records, and writes these behind them.
    pub(crate) fn change_leader(&mut self, has: usize, writes: &[&str]) {
        let epoch = self.epoch + 1;
        self.epoch = epoch;
        self.records.truncate(has);
        self.records.extend(writes.iter().map(|value| (epoch, (*value).to_owned())));
    }

    /// The leader's epoch.
    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Has the last fetch found nothing? Its answer is held for a moment then.
    pub(crate) fn is_read(&mut self) -> bool {
        std::mem::take(&mut self.is_read)
    }

    pub(crate) fn fetch(&mut self, request: &FetchRequest) -> FetchResponse {
        let asked = &request.topics[0].partitions[0];
        let (code, records) = match self.read(asked.current_leader_epoch, asked.fetch_offset as usize) {
            Ok(records) => (ErrorCode::None, records),
            Err(code) => (code, Vec::new()),
        };
        self.is_read = records.is_empty();
        let partition = fetch_response::Partition {
            error_code: code.code(),
            high_watermark: self.records.len() as i64,
            records: Some(wire::Records::Bytes(records.into())),
            ..Default::default()
        };
        let topic = fetch_response::Response { topic: "t".into(), partitions: vec![partition], ..Default::default() };
        FetchResponse { responses: vec![topic], ..FetchResponse::default() }
    }

    /// The batches from an offset on, one for each record.
    fn read(&mut self, leader_epoch: i32, offset: usize) -> Result<Vec<u8>, ErrorCode> {
        if self.refused > 0 || leader_epoch < self.epoch {
            self.refused = self.refused.saturating_sub(1);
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
        self.listed_in = Some(request.topics[0].partitions[0].current_leader_epoch);
        let partition = list_offsets_response::Partition { offset, ..Default::default() };
        let topic =
            list_offsets_response::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        ListOffsetsResponse { topics: vec![topic], ..ListOffsetsResponse::default() }
    }

    /// The last epoch up to that which is asked for, and the offset after its last record.
    pub(crate) fn end_of_epoch(&self, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let asked = request.topics[0].partitions[0].leader_epoch;
        let end = self.records.iter().take_while(|(epoch, _)| *epoch <= asked).count();
        let mut partition = offset_for_leader_epoch_response::Partition::default();
        if let Some((epoch, _)) = self.records[..end].last() {
            (partition.leader_epoch, partition.end_offset) = (*epoch, end as i64);
        }
        let topic = offset_for_leader_epoch_response::Topic {
            topic: "t".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        OffsetForLeaderEpochResponse { topics: vec![topic], ..OffsetForLeaderEpochResponse::default() }
    }
}
