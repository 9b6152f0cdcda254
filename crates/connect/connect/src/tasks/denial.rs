//! Tells the operator which grant a denied task needs: in the task's error, and in the cause of its condition.

use activity::denial::Denial;
use connect_api::Error;
use vltava_client::Admin;

use super::monitor::Monitor;

/// Adds the grant to an error that reports a denial. `admin` has the credentials of `client`, the task's `producer` or
/// `consumer`, whose principal is seldom that of the connector's owner.
pub(super) async fn explain(mut error: Error, client: &str, admin: &Admin, monitor: &Monitor) -> Error {
    let Some(denial) = Denial::in_error(&error.message) else { return error };
    let principal = activity::principal(admin).await;
    let grant = format!("grant {denial} with `{}`", denial.grant(principal.as_deref()));
    error.message =
        format!("{}; {grant}, or give the connector other credentials with `{client}.override.*`", error.message);
    *monitor.missing_grant.lock() = Some(grant);
    error
}
