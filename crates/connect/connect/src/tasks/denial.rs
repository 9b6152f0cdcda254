//! Tells the operator which grant a denied task needs: in the task's error, and in the cause of its condition.
//!
//! A *grant* is the advice with the command that adds the missing ACL. A *condition* is a problem that is shown in the
//! cluster's health.

use activity::denial::Denial;
use connect_api::Error;
use vltava_client::{AclOperation, AclResourceType, Admin, ErrorCode};

use super::host::Start;
use super::monitor::Monitor;

/// Adds the grant to an error that reports a denial. `admin` has the credentials of `client`, the task's `producer` or
/// `consumer`, whose principal is seldom that of the connector's owner.
pub(super) async fn explain(error: Error, client: &str, admin: &Admin, monitor: &Monitor) -> Error {
    match Denial::in_error(&error.message) {
        Some(denial) => with_grant(error, &denial, client, admin, monitor).await,
        None => error,
    }
}

/// The same for a failure to look up or create a topic that the task is about to write. The grant includes Write, so
/// that the task is not denied a second time.
pub(super) async fn explain_creation(
    error: Error,
    topic: &str,
    client: &str,
    admin: &Admin,
    monitor: &Monitor,
) -> Error {
    if !error.message.contains(ErrorCode::TopicAuthorizationFailed.name()) {
        return error;
    }
    let operations = vec![AclOperation::Create, AclOperation::Write];
    let denial = Denial { kind: AclResourceType::Topic, name: topic.to_owned(), operations };
    with_grant(error, &denial, client, admin, monitor).await
}

/// The same for a denial to read or change the configuration of a topic. `admin` is that of the task's producer.
pub(super) async fn explain_configs(error: Error, topic: &str, admin: &Admin, monitor: &Monitor) -> Error {
    // AlterConfigs implies DescribeConfigs.
    let denial = Denial::new(AclOperation::AlterConfigs, AclResourceType::Topic, topic);
    with_grant(error, &denial, "producer", admin, monitor).await
}

/// The same for a failure to open a source's own offsets topic. `admin` is that of its producer.
pub(super) async fn explain_offsets(error: Error, start: &Start, admin: &Admin) -> Error {
    let is_denied = error.message.contains(ErrorCode::TopicAuthorizationFailed.name());
    let Some(topic) = start.spec.properties.get("offsets.storage.topic").filter(|_| is_denied) else { return error };
    let operations = vec![AclOperation::Create, AclOperation::Read, AclOperation::Write];
    let denial = Denial { kind: AclResourceType::Topic, name: topic.trim().to_owned(), operations };
    with_grant(error, &denial, "producer", admin, &start.control.monitor).await
}

/// The same for a failure to start the producer with this transactional id.
pub(super) async fn explain_transactions(error: Error, id: &str, admin: &Admin, monitor: &Monitor) -> Error {
    if !error.message.contains(ErrorCode::TransactionalIdAuthorizationFailed.name()) {
        return error;
    }
    let denial = Denial::new(AclOperation::Write, AclResourceType::TransactionalId, id);
    with_grant(error, &denial, "producer", admin, monitor).await
}

/// Adds the grant to an error in which the Schema Registry has denied a converter. The registry names the principal.
/// The monitor keeps the grant for the condition, the problem that the task's failure raises in the cluster's health.
pub(super) fn explain_registry(mut error: Error, monitor: &Monitor) -> Error {
    let Some((principal, denial)) = Denial::in_service_error(&error.message) else { return error };
    let grant = grant(&denial, Some(&principal));
    error.message = format!("{}; {grant}", error.message);
    *monitor.missing_grant.lock() = Some(grant);
    error
}

/// The advice with the command that grants the denied operations to `principal`.
fn grant(denial: &Denial, principal: Option<&str>) -> String {
    format!("grant {denial} with `{}`", denial.grant(principal))
}

/// Appends the grant to `error`, and leaves it in `monitor` for the condition that the task's failure raises.
/// `client` is `producer`, `consumer` or `admin`: the task's client that was denied, whose credentials `admin` has.
async fn with_grant(mut error: Error, denial: &Denial, client: &str, admin: &Admin, monitor: &Monitor) -> Error {
    // The brokers report which principal the client has. Apache Kafka does not, and the command then leaves the
    // principal for the operator to fill in.
    let principal = Box::pin(activity::principal(admin)).await;
    let grant = grant(denial, principal.as_deref());
    // A source and its dead letter queue share a producer, and both explain its errors. So the message may have the
    // grant already.
    if !error.message.contains(&grant) {
        error.message =
            format!("{}; {grant}, or give the connector other credentials with `{client}.override.*`", error.message);
    }
    *monitor.missing_grant.lock() = Some(grant);
    error
}
