//! Reads ranges of offsets, and hides Connect's secrets and masked fields, so no page, filter or export gets them.

use std::ops::Range;

pub(crate) use record_filter::reader::size;
pub(super) use record_filter::reader::{
    EMPTY_RESPONSE_BACKOFF, Event, MAX_DECOMPRESSED_BYTES, MAX_EMPTY_RESPONSES, MAX_HEADERS,
};
use types::Offset;
use vltava_client::ConsumerRecord;

use super::mask_scope::Masker;
use crate::connect::RecordMasker;

/// All that one user must not see in one topic.
pub(super) struct Masks {
    pub(super) secrets: RecordMasker,
    pub(super) fields: Option<Masker>,
}

impl Masks {
    /// Returns whether the record has changed.
    pub(super) async fn apply(&mut self, record: &mut ConsumerRecord) -> bool {
        // The futures are boxed to keep this one small, because it is created for every record.
        let mut has_changed = RecordMasker::may_have_secrets(record) && Box::pin(self.secrets.mask(record)).await;
        if let Some(fields) = &mut self.fields {
            has_changed |= Box::pin(fields.apply(record)).await;
        }
        has_changed
    }
}

pub(super) struct Reader {
    ranges: record_filter::reader::Reader,
    masks: Masks,
    /// Whether a secret was hidden in any record so far.
    pub(super) has_masked: bool,
}

impl Reader {
    pub(super) fn new(ranges: record_filter::reader::Reader, masks: Masks) -> Reader {
        Reader { ranges, masks, has_masked: false }
    }

    /// Queues ascending ranges of a partition that is not being read already. Empty ranges are ignored.
    pub(super) fn add(&mut self, partition: i32, ranges: &[Range<Offset>]) {
        self.ranges.add(partition, ranges);
    }

    /// Returns `None` when every partition has finished or failed. A skipped batch has a whole sentence.
    pub(super) async fn next(&mut self) -> Option<Event> {
        let mut event = self.ranges.next().await?;
        match &mut event {
            Event::Record(record) => self.has_masked |= self.masks.apply(record).await,
            Event::Skipped(text) => *text = format!("The console cannot read {text}. Use vltava consume."),
            Event::Finished(_) | Event::Failed(..) | Event::Progress => {}
        }
        Some(event)
    }
}
