//! Keeps a node from being called safe to stop when the check could not see everything.

use types::NodeId;
use vltava_client::Admin;

use crate::Style;
use crate::finding::Finding;

/// An error if the [recording](Admin::recording) client of the check has failed to read something. A broker that has
/// not reported may be unable to take over, and may know of partitions that ACLs hide.
pub fn finding(admin: &Admin, id: NodeId, style: Style) -> Option<Finding> {
    // A node that hangs must not block the restart that would repair it.
    let sentences = admin.unknowns().without_broker(id).sentences(&[], style.error);
    if sentences.is_empty() {
        return None;
    }
    let finding = Finding::error("unchecked", "the check could not see the whole cluster").cause(sentences.join("; "));
    Some(finding.remedy("repeat the check; if it fails again, run it on a host that reaches every broker"))
}
