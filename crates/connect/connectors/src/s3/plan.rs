//! The plan of an upload, which makes delivery exactly once under any rotation rule.
//!
//! Before a task uploads a window, it commits the window's first offset with the plan as the metadata. After the upload
//! it commits the window's end. A task that finds a plan ignores the rotation rules until the plan's end and uses the
//! plan's clock. So it builds the same objects again, and uploads those that are missing. A fenced task cannot commit a
//! plan, and therefore uploads nothing that its successor would not.
//!
//! A window holds the records of one Kafka partition that are uploaded together. It has a file for each directory, and
//! a further one if the schema changes.

use connect_api::CommittedOffset;

const PREFIX: &str = "s3-plan-1 ";
/// Brokers accept 4096 bytes of metadata by default.
const MAX_METADATA_BYTES: usize = 4000;
/// The number of files that fit into the metadata, if the window spans fewer than a billion offsets.
pub(super) const MAX_FILES: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub start: i64,
    /// The offset after the last record.
    pub end: i64,
    /// The wall-clock time at the window's first record. A replay uses it for all records.
    pub clock_ms: i64,
    /// The hash of each file's directory, and the offset in its name. Compaction may remove the record at that offset
    /// before a replay. The metadata has only as many entries as fit.
    pub files: Vec<(u32, i64)>,
}

impl Plan {
    /// Reads the plan in the metadata of a committed offset, or returns `None` if that has no valid plan.
    /// `to_commit` describes the format.
    pub(super) fn parse(committed: &CommittedOffset) -> Option<Plan> {
        let start = committed.offset;
        let mut words = committed.metadata.strip_prefix(PREFIX)?.split(' ');
        let end = words.next()?.parse().ok()?;
        let clock_ms = words.next()?.parse().ok()?;
        // A tool that changes the offset may keep the metadata.
        // So the metadata repeats the start, and a plan for another offset is ignored.
        if words.next()?.parse() != Ok(start) {
            return None;
        }

        let file = |word: &str| {
            let (hash, distance) = word.split_once('+')?;
            Some((u32::from_str_radix(hash, 16).ok()?, start.checked_add(distance.parse().ok()?)?))
        };
        Some(Plan { start, end, clock_ms, files: words.map(file).collect::<Option<_>>()? })
    }

    /// The plan's start as an offset, with the metadata `PREFIX END CLOCK START` and a word `HASH+DISTANCE` for each
    /// file. The distance counts from the start.
    pub(super) fn to_commit(&self) -> CommittedOffset {
        let mut metadata = format!("{PREFIX}{} {} {}", self.end, self.clock_ms, self.start);
        for (hash, offset) in &self.files {
            if metadata.len() > MAX_METADATA_BYTES {
                break;
            }
            metadata += &format!(" {hash:x}+{}", offset - self.start);
        }
        CommittedOffset { metadata, ..CommittedOffset::new(self.start) }
    }

    /// The offset in the name of the directory's file whose first record is now at `offset`.
    pub(super) fn name_offset(&self, directory: &str, offset: i64) -> i64 {
        let wanted = hash(directory);
        // If compaction has removed the file's first records, the name keeps the planned offset. A file that the plan
        // lacks is named after `offset`.
        let planned = self.files.iter().rfind(|(hash, first)| *hash == wanted && *first <= offset);
        planned.map_or(offset, |(_, first)| *first)
    }
}

/// FNV-1a. Plans store it, so it must not change.
pub(super) fn hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_fits_the_metadata_and_belongs_to_its_offset() {
        let files = (0..2000).map(|number| (hash(&number.to_string()), 70 + number)).collect();
        let plan = Plan { start: 70, end: 9000, clock_ms: 5, files };
        let committed = plan.to_commit();
        assert!(committed.metadata.len() <= 4096);
        let parsed = Plan::parse(&committed).unwrap();
        assert_eq!((parsed.end, parsed.clock_ms, parsed.name_offset("3", 500)), (9000, 5, 73));
        assert_eq!(Plan::parse(&CommittedOffset { offset: 0, ..committed }), None);
    }
}
