//! `DiskUse`: the space in a log directory that a broker can free by itself, and the remedy that follows from it.
//! A broker's conditions and the checks of `cluster health` both take their texts from here.

use config::units::format_size;
use serde::{Deserialize, Serialize};

use crate::table::cluster::FREE_SPACE;

const WITHOUT_STORE: &str = "enlarge the disk, or lower retention.bytes or retention.ms of the largest topics in \
     `vltava topics list --long`, which deletes their oldest records";
const ENABLE_EVICTION: &str = "let the broker evict the segments that the object store has, which loses nothing: \
     `vltava configs alter --broker-defaults --set vltava.disk.eviction.enable=true`; or enlarge the disk";
const AWAIT_UPLOADS: &str = "the object store works, and the broker frees the disk as its uploads finish, so wait with \
     `vltava cluster health --wait 300`; if this lasts, limit the producers' rate with a quota, or enlarge the disk";
const TIER_TOPICS: &str = "the object store works, but little on this disk is tiered: set remote.storage.enable=true on \
     the largest topics in `vltava topics list --long`, which loses nothing; or remove other programs' files, or \
     enlarge the disk";
const REMOVE_OTHER_FILES: &str = "the partitions take little of this disk, as `vltava logdirs describe` shows, so no \
     setting of a topic frees it: find and remove other programs' files on this file system, or enlarge the disk";

/// Whether a broker can evict segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Eviction {
    /// The broker has no object store, or only reads it.
    NoStore,
    /// `vltava.disk.eviction.enable` is false.
    Disabled,
    /// The object store works.
    Working,
    /// The object store fails, or a later version has reported a state that this one does not know.
    #[default]
    #[serde(other)]
    Failing,
}

/// What a broker knows about the space in one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskUse {
    /// The log directory.
    pub path: String,
    /// The size of its file system.
    pub total_bytes: u64,
    /// Equal for the broker's directories on one file system. Earlier versions do not report it.
    pub file_system_id: Option<u64>,
    /// Whether the broker can evict segments.
    pub eviction: Eviction,
    /// The closed segments that the object store has too.
    pub stored_bytes: u64,
    /// The closed segments that await their upload.
    pub uploading_bytes: u64,
    /// The active segments of tiered topics.
    pub active_bytes: u64,
    /// The deleted files that unread responses keep open.
    pub deleted_bytes: u64,
    /// The used space that is not in the broker's partitions. It includes the metadata log and reserved blocks.
    pub other_bytes: u64,
}

impl DiskUse {
    /// The space that eviction can free now. It counts as free.
    pub fn evictable_bytes(&self) -> u64 {
        if self.eviction == Eviction::Working { self.stored_bytes } else { 0 }
    }

    /// Adds the figures to `cause`, the text that explains a condition (a problem that a broker reports).
    /// Eviction deletes the local copy of a segment that the object store has.
    pub fn explain(&self, cause: &str) -> String {
        let mut cause = cause.to_owned();
        // Some of each disk is always outside the partitions, so only a large fraction is worth naming.
        if self.other_bytes > self.total_bytes / 4 {
            cause += &format!("; {} of the disk are not in the broker's partitions", format_size(self.other_bytes));
        }

        let deleted = format!("{} are deleted but still open for unread responses", format_size(self.deleted_bytes));
        let state = match self.eviction {
            // Without eviction, the figures of the tiered topics are left out.
            Eviction::NoStore | Eviction::Disabled if self.deleted_bytes == 0 => return cause,
            Eviction::NoStore | Eviction::Disabled => return format!("{cause}; {deleted}"),
            Eviction::Working => "are evictable",
            Eviction::Failing => "are evictable when the object store works again",
        };
        let [stored, uploading, active] = [self.stored_bytes, self.uploading_bytes, self.active_bytes].map(format_size);
        format!(
            "{cause}; of the tiered topics, {stored} {state}, {uploading} await their upload, and {active} are in \
             active segments; {deleted}"
        )
    }

    /// What frees the disk. While the object store works, that never deletes a record.
    pub fn remedy(&self) -> &'static str {
        // The space that the broker frees by itself in time, as segments roll and upload and responses are read.
        let parts = [self.stored_bytes, self.uploading_bytes, self.active_bytes, self.deleted_bytes];
        let freeable_bytes = parts.into_iter().fold(0, u64::saturating_add);
        match self.eviction {
            // Even without any partition, the disk would stay close to `disk-low`, the condition of a nearly full disk.
            _ if self.other_bytes > self.total_bytes - self.total_bytes / 8 => REMOVE_OTHER_FILES,
            Eviction::NoStore => WITHOUT_STORE,
            // This remedy starts with repairing the object store.
            Eviction::Failing => FREE_SPACE,
            Eviction::Disabled => ENABLE_EVICTION,
            // A free tenth of the disk ends the condition `disk-low`, so waiting is enough.
            Eviction::Working if freeable_bytes >= self.total_bytes / 10 => AWAIT_UPLOADS,
            Eviction::Working => TIER_TOPICS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_remedy_deletes_records_while_the_store_works() {
        let remedy = |eviction, active_bytes| {
            DiskUse { eviction, total_bytes: 1_000, active_bytes, ..DiskUse::default() }.remedy()
        };
        for text in [remedy(Eviction::Working, 0), remedy(Eviction::Working, 900), remedy(Eviction::Disabled, 0)] {
            assert!(!text.contains("retention") && !text.contains("delete"), "{text}");
        }
        assert_eq!([99, 100].map(|bytes| remedy(Eviction::Working, bytes)), [TIER_TOPICS, AWAIT_UPLOADS]);
        assert!(remedy(Eviction::NoStore, 0).contains("retention.bytes"));
    }

    #[test]
    fn disk_that_other_files_have_filled_is_not_blamed_on_topics() {
        for eviction in [Eviction::NoStore, Eviction::Disabled, Eviction::Working, Eviction::Failing] {
            let disk = |other_bytes| DiskUse { eviction, total_bytes: 1_000, other_bytes, ..DiskUse::default() };
            assert_eq!(disk(900).remedy(), REMOVE_OTHER_FILES);
            assert!(disk(900).explain("it is full").starts_with("it is full; 900 B of the disk are not in"));
            assert_ne!(disk(100).remedy(), REMOVE_OTHER_FILES);
            assert!(!disk(100).explain("it is full").contains("not in"));
        }
    }
}
