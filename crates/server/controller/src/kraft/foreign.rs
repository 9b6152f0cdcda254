//! What a sole voter does when the leader of another quorum with the same cluster id contacts it. The usual cause is
//! `format --standalone` on a node that was meant to join that quorum.
//!
//! The node stops and leaves a marker file that prevents further starts. A sole voter raises its epoch at every start,
//! so a supervisor that restarts it would soon give it a higher epoch than the other quorum has, and depose its leader.

use std::path::Path;

use quorum::Alarm;
use runtime::Disk;
use types::NodeId;

use super::Kraft;
use super::log::MetadataLog;

/// The marker file in the directory of the metadata log. It contains the cause.
const MARKER_FILE: &str = "vltava-foreign-quorum";

/// How to make the node a member of the other quorum.
pub(super) const REMEDY: &str = "The two metadata logs cannot be merged. If this node was formatted with --standalone by \
    mistake, empty its log directories and format them with --no-initial-controllers";

/// What to do about two nodes with different committed records.
const UNRELATED_REMEDY: &str = "One of the nodes was formatted with --standalone by mistake, or a majority \
    of the voters lost metadata. Stop the nodes that have the wrong log, move their __cluster_metadata-0 out of the log \
    directory, and start them while the others run";

impl MetadataLog {
    /// Writes the marker file, and returns the message with which the node stops.
    /// `alarm` is the quorum's report of the foreign leader.
    pub(super) fn mark_foreign_quorum(&self, alarm: &Alarm) -> String {
        let cause = alarm.to_string();
        match self.write_file(MARKER_FILE, cause.as_bytes()).map_err(String::from) {
            Ok(()) => foreign_quorum_message(&self.path, &cause),
            // Without the marker nothing prevents a restart, so the message must.
            Err(error) => format!("{cause}. {REMEDY}. Do not restart it before that: {error}"),
        }
    }
}

/// Notes a peer with an unrelated log, for the condition `unrelated-log`. A node raises no condition before it has
/// joined its quorum, so the beginning of each mismatch is logged too.
pub(super) fn report_unrelated(kraft: &Kraft, peer: NodeId, alarm: &Alarm) {
    if kraft.note_mismatch(peer, alarm.to_string()) {
        tracing::error!(target: "quorum", "{alarm}; this node keeps its own log. {UNRELATED_REMEDY}");
    }
}

/// Fails if an earlier run left the marker file.
pub(super) fn check_no_foreign_quorum(disk: &Disk, directory: &Path) -> Result<(), String> {
    let path = directory.join(MARKER_FILE);
    if !disk.exists(&path) {
        return Ok(());
    }
    let cause = disk.read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Err(foreign_quorum_message(directory, String::from_utf8_lossy(&cause).trim()))
}

fn foreign_quorum_message(directory: &Path, cause: &str) -> String {
    let path = directory.join(MARKER_FILE);
    format!("{cause}. {REMEDY}. To keep this node's quorum instead, stop the other one and delete {}", path.display())
}
