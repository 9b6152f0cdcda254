//! The checks that precede the first write of a start, so that a node that rejects a directory leaves it unchanged.

use std::path::Path;

use config::Settings;
use controller::kraft;
use metadata::controller::Bootstrap;
use runtime::Disk;
use storage::{DirectoryError, LogDirectory};

use super::StartError;
use super::identity::Identity;

/// Checks that each of the node's directories is formatted for this cluster and node id, and checks the metadata log.
/// Returns the bootstrap records, with which formatting has set up a new cluster's metadata.
pub(super) fn check(disk: &Disk, settings: &Settings, identity: &Identity) -> Result<Bootstrap, StartError> {
    for path in &identity.paths {
        // The node may start without a directory that has failed, as on a broken disk. Any other error stops the start.
        if let Err(error) = LogDirectory::check_owner(disk, path, &identity.cluster_id, settings.node_id())
            && !error.is_failure()
        {
            return Err(error.into());
        }
    }
    let metadata = Path::new(settings.metadata_log_dir());
    // `kraft::inspect` checks the metadata and returns the bootstrap records. `LogDirectory::inspect` runs only to
    // explain its failure.
    kraft::inspect(disk, metadata).map_err(|reason| match LogDirectory::inspect(disk, metadata, settings.node_id()) {
        // Another process was writing the files, so its lock is the real cause.
        Err(error @ DirectoryError::Locked(_)) => error.into(),
        _ => StartError::Metadata(reason),
    })
}

#[cfg(test)]
mod tests;
