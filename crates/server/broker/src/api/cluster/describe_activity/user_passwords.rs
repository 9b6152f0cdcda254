//! Compares passwords with the stored SCRAM credentials, so that `vltava apply` sets only those that differ, and so
//! that a rotation learns the salt and sees when each broker has the new password.
//!
//! The response has nothing against which a guess can be tested offline: SCRAM sends the salt to any client.
//!
//! Authorization: Alter on the cluster, which also allows replacing the credentials.

use metadata::ClusterImage;
use metadata::image::ScramKey;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, TimestampMs};
use wire::{DescribeActivityRequest, DescribeActivityResponse, PasswordReport, password_query, password_report};

/// The approximate memory that the response can take. A query has at most 1,000 credentials, and a salt at most 1 KiB.
/// The report is in memory twice while it is encoded.
pub(super) fn response_bytes(request: &DescribeActivityRequest) -> usize {
    if request.has_password_query() { 2 << 20 } else { 0 }
}

/// Handles a request of Vltava's own API DescribeActivity that carries a password query. The query and the report are
/// encoded in tagged fields.
pub(super) fn handle(context: &Context, request: &DescribeActivityRequest) -> DescribeActivityResponse {
    let rejected = |code: ErrorCode| DescribeActivityResponse { error_code: code.code(), ..Default::default() };
    // `would_allow` checks the ACLs without logging a denial, because `vltava apply --dry-run` often has a principal
    // that may only read.
    if !context.would_allow(Operation::Alter, Resource::CLUSTER) {
        return rejected(ErrorCode::ClusterAuthorizationFailed);
    }
    let Ok(query) = request.password_query() else { return rejected(ErrorCode::InvalidRequest) };

    let image = context.node.cluster.image();
    let now_ms = context.node.clock.now_ms();
    let credentials = query
        .credentials
        .into_iter()
        // The results keep the order of the query, so a missing credential gets an empty one.
        .map(|credential| compare(&image, credential, now_ms).unwrap_or_default())
        .collect();
    let mut response = DescribeActivityResponse::default();
    response.set_password_report(&PasswordReport { credentials, ..PasswordReport::default() });
    response
}

/// Compares one queried credential with the stored one; `None` if the user has none for that mechanism. The query has a
/// check value, which identifies a credential without revealing its keys.
fn compare(
    image: &ClusterImage,
    queried: password_query::Credential,
    now_ms: TimestampMs,
) -> Option<password_report::Credential> {
    let stored = image.scram_credentials().get(&ScramKey { user: queried.name, mechanism: queried.mechanism })?;
    let mut report = password_report::Credential {
        salt: stored.0.salt.clone(),
        iterations: stored.0.iterations,
        is_equal: stored.current().has_check_value(&queried.check_value),
        ..password_report::Credential::default()
    };
    // During a rotation, the old password stays valid until this time.
    report.set_old_password_end_ms(stored.valid_old(now_ms).map(|old| old.end_ms));
    Some(report)
}
