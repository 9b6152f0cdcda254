//! A record without effect. It advances the high watermark, which shows readers that the log is alive.

use internal_records::{MetadataRecord, NoOpRecord};

use super::draft::Draft;

pub(super) fn write(draft: &mut Draft<'_>) {
    draft.push(MetadataRecord::NoOp(NoOpRecord::default()));
}
