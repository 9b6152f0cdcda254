//! The findings that a check could not see everything.

use conditions::table::cluster::UNCHECKED;
use types::{ErrorCode, NodeId};
use vltava_client::{Admin, AdminError};

use crate::Style;
use crate::finding::Finding;

const REMEDY: &str = "repeat the check; if it fails again, run it on a host that reaches every broker";

/// An error for the check whether the node `id` is safe to stop, if that check has failed to read something. `admin` is
/// the check's client, and records its failed reads in `unknowns`. A broker that has not responded may be unable to
/// take over the node's partitions, and may know of partitions that ACLs hide from the caller.
pub fn finding(admin: &Admin, id: NodeId, style: Style) -> Option<Finding> {
    // `sentences` describes each failed read, and calls `style.error` to word its error. It would omit the failures
    // that the lines in `already_reported` name.
    let already_reported: &[&str] = &[];
    // A node that hangs must not block the restart that would repair it, so its own failures do not count.
    let sentences = admin.unknowns().without_broker(id).sentences(already_reported, style.error);
    if sentences.is_empty() {
        return None;
    }
    let finding =
        Finding::error(UNCHECKED.name, "the check could not see the whole cluster").cause(sentences.join("; "));
    Some(finding.remedy(REMEDY))
}

/// A warning that a running broker has not reported its conditions.
pub(crate) fn conditions_of(id: NodeId, error: &AdminError, style: Style) -> Option<Finding> {
    // Apache Kafka has no conditions, and the permission to read them is optional.
    if matches!(error.code(), Some(ErrorCode::UnsupportedVersion | ErrorCode::ClusterAuthorizationFailed)) {
        return None;
    }
    let finding = Finding::warning(UNCHECKED.name, format!("the conditions of broker {id} could not be read"));
    Some(finding.cause((style.error)(error)).remedy(REMEDY).nodes([id]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apache_kafka_and_a_missing_permission_are_no_finding() {
        let style = Style { error: AdminError::to_string, size: |bytes| bytes.to_string(), progress: |_, _, _| {} };
        let is_reported = |code| conditions_of(2, &AdminError::Refused { code, message: None }, style).is_some();
        assert!(is_reported(ErrorCode::UnknownServerError));
        assert!(!is_reported(ErrorCode::UnsupportedVersion));
        assert!(!is_reported(ErrorCode::ClusterAuthorizationFailed));
    }
}
