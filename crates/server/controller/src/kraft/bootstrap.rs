//! Reads the records that formatting left for the first active controller.
//!
//! Vltava and Kafka up to 4.3 write them to `bootstrap.checkpoint`. Kafka 4.4 writes them to the snapshot at offset 0
//! (KIP-1170), also for a static quorum. In both places they take effect only when a controller appends them to the
//! log.

use std::path::Path;

use internal_records::MetadataRecord;
use metadata::MetadataVersion;
use metadata::controller::Bootstrap;
use metadata::features::METADATA_VERSION;
use metadata_files::checkpoint::{BOOTSTRAP, MetadataSnapshot};
use quorum::{ControlRecord, SnapshotId};
use runtime::Disk;
use types::CLUSTER_METADATA;

use super::inspect::check_level;

/// The bootstrap records in a metadata log directory. If it has none, the result is the latest metadata version with
/// its default feature levels.
pub fn read(disk: &Disk, directory: &Path) -> Result<Bootstrap, String> {
    let mut bootstrap = Bootstrap::of_version(MetadataVersion::LATEST);
    // An unreadable snapshot counts as empty here. It matters only while it is the latest one, and the check of the
    // directory at startup (`inspect`) rejects it then.
    let mut records = initial_snapshot(disk, directory).unwrap_or_default().records;
    let path = directory.join(BOOTSTRAP);
    if records.is_empty() {
        if !disk.exists(&path) {
            return Ok(bootstrap);
        }
        records = MetadataSnapshot::read(disk, &path).map_err(|error| error.to_string())?.records;
    }
    // The formatted features replace the defaults.
    bootstrap.features.clear();
    for record in records {
        match record {
            MetadataRecord::FeatureLevel(feature) if feature.name == METADATA_VERSION => {
                // This rejects a level that this version of Vltava does not support.
                check_level(directory, METADATA_VERSION, feature.feature_level)?;
                bootstrap.metadata_version = MetadataVersion::from_level(feature.feature_level).expect("checked above");
            }
            MetadataRecord::FeatureLevel(feature) => bootstrap.features.push((feature.name, feature.feature_level)),
            record => bootstrap.records.push(record),
        }
    }
    Ok(bootstrap)
}

/// Whether formatting may have listed the initial voters in this directory.
/// An unreadable snapshot counts as one that lists them.
pub fn may_list_voters(disk: &Disk, directory: &Path) -> bool {
    initial_snapshot(disk, directory)
        .is_none_or(|snapshot| snapshot.quorum.iter().any(|record| matches!(record, ControlRecord::Voters(_))))
}

/// The snapshot at offset 0: empty if there is none, and `None` if it cannot be read.
fn initial_snapshot(disk: &Disk, directory: &Path) -> Option<MetadataSnapshot> {
    let path = directory.join(format!("{CLUSTER_METADATA}-0")).join(SnapshotId::BOOTSTRAP.file_name());
    if disk.exists(&path) { MetadataSnapshot::read(disk, &path).ok() } else { Some(MetadataSnapshot::default()) }
}
