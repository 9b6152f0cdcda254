//! Tells the operator which grant a denied task needs: in the task's error, and in the remedy of its condition.

use activity::denial::Denial;
use conditions::Condition;
use connect_api::Error;
use vltava_client::Admin;

use super::monitor::Monitor;

/// The permission whose absence has failed a task.
pub(super) struct MissingGrant {
    denial: Denial,
    /// That of the task's client, which is seldom the principal of the connector's owner.
    principal: Option<String>,
}

impl MissingGrant {
    /// Puts the grant into the remedy of the task's failure.
    pub fn add_to(&self, condition: Condition) -> Condition {
        let condition = condition
            .remedy(
                "grant it with `vltava acls add --principal {principal} --operation {operation} --{resource} {name}`, \
                 and run `vltava connect restart {connector} --only-failed --url {url}`",
            )
            .with("operation", self.denial.operation_flag())
            .with("resource", self.denial.resource_flag())
            .with("name", &self.denial.name);
        match &self.principal {
            Some(principal) => condition.with("principal", principal),
            None => condition,
        }
    }
}

/// Adds the grant to an error that reports a denial. `admin` has the credentials of `client`, the task's `producer` or
/// `consumer`.
pub(super) async fn explain(mut error: Error, client: &str, admin: &Admin, monitor: &Monitor) -> Error {
    let Some(denial) = Denial::in_error(&error.message) else { return error };
    let principal = activity::principal(admin).await;
    error.message = format!(
        "{}; grant {denial} with `{}`, or give the connector other credentials with `{client}.override.*`",
        error.message,
        denial.grant(principal.as_deref())
    );
    *monitor.missing_grant.lock() = Some(MissingGrant { denial, principal });
    error
}
