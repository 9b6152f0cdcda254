//! The registry's conditions: it cannot read its topic, or its last write has failed.

use std::time::Duration;

use conditions::table::services::REGISTRY_FAILING;
use conditions::{Condition, Conditions, Owner, Raiser};
use runtime::{Clock, Random};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use vltava_client::{Admin, AdminConfig, ErrorCode};

use crate::RegistryConfig;
use crate::error::{Code, Result};

/// How long a failed write is reported, unless a later one succeeds. The registry writes only for requests, and cannot
/// test for recovery with a write of its own, which would fence the writer.
const WRITE_FAILURE_LIFETIME: Duration = Duration::from_secs(60);
/// The same for a failure that may be permanent: a rejected write, or one that fails again after that time. It is
/// longer than the time for which the monitoring alert on this condition waits before it fires.
const LASTING_FAILURE_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Clone)]
struct FailedWrite {
    condition: Condition,
    cause: Cause,
}

#[derive(Clone, Copy)]
enum Cause {
    /// The registry lacks an ACL. It cannot report that to a broker before the ACL is back, so a long lifetime would
    /// alert only after the repair. The broker raises `service-denied` meanwhile.
    Denied,
    Rejected,
    /// A timeout, or a writer that cannot be reached.
    Unavailable,
}

pub(crate) struct Monitor {
    pub(crate) conditions: Conditions,
    topic: String,
    /// The last write, if it has failed.
    last_write: watch::Sender<Option<FailedWrite>>,
    _task: AbortOnDropHandle<()>,
}

impl Monitor {
    /// Starts the task that reports the registry's conditions, which are its current problems, to a broker.
    pub(super) fn start(url: &str, config: &RegistryConfig) -> Monitor {
        let conditions = Conditions::new(&format!("Schema Registry {url}"), Clock::system(), Random::system());
        let (last_write, writes) = watch::channel(None);
        let admin = Admin::new(AdminConfig::new(config.client.clone()));
        let owner = Owner::Topic(config.topic.clone());
        let shared = conditions.clone();
        let task = tokio::spawn(async move {
            // If no client can be made with these settings, the reader reports that, so the error is ignored here.
            let reporting = async {
                if let Ok(admin) = admin {
                    health::conditions::keep_reported(admin, shared.clone(), owner).await;
                }
            };
            tokio::join!(reporting, follow_writes(shared.raiser(), writes));
        });
        Monitor { conditions, topic: config.topic.clone(), last_write, _task: AbortOnDropHandle::new(task) }
    }

    /// Notes the outcome of a write. Errors of the request itself say nothing about the topic.
    pub(super) fn written<T>(&self, outcome: &Result<T>) {
        let of_store =
            [Code::StoreFailed, Code::TimedOut, Code::ForwardingFailed, Code::NoWriter].map(|code| code as u32);
        match outcome {
            // A success clears the last failure. The task is woken only if there was one.
            Ok(_) => _ = self.last_write.send_if_modified(|last| last.take().is_some()),
            Err(error) if of_store.contains(&error.code) => {
                let condition = failing(&self.topic, "write", &error.message);
                let cause = if error.message.contains(ErrorCode::TopicAuthorizationFailed.name()) {
                    Cause::Denied
                } else if error.code == Code::StoreFailed as u32 {
                    Cause::Rejected
                } else {
                    Cause::Unavailable
                };
                self.last_write.send_replace(Some(FailedWrite { condition, cause }));
            }
            Err(_) => {}
        }
    }
}

/// `operation` is `read` or `write`.
pub(super) fn failing(topic: &str, operation: &str, cause: &str) -> Condition {
    REGISTRY_FAILING.because(cause).topic(topic).key(operation)
}

/// Raises a condition for each failed write, and clears it after a successful write or at the end of its lifetime.
/// `raiser` holds the one condition, and `writes` has the last write if that has failed.
async fn follow_writes(raiser: Raiser, mut writes: watch::Receiver<Option<FailedWrite>>) {
    let mut lifetime = WRITE_FAILURE_LIFETIME;
    // The time of the first failure since the last successful write. It outlasts the condition, so that failures of
    // rare writes also count as lasting.
    let mut failing_since = None;
    loop {
        match timeout(lifetime, writes.changed()).await {
            Ok(Ok(())) => {}
            // The monitor was dropped.
            Ok(Err(_)) => return,
            // No write has followed within the lifetime.
            Err(_) => {
                raiser.clear();
                continue;
            }
        }

        let Some(FailedWrite { condition, cause }) = writes.borrow_and_update().clone() else {
            failing_since = None;
            raiser.clear();
            continue;
        };
        let has_lasted = failing_since.get_or_insert_with(Instant::now).elapsed() > WRITE_FAILURE_LIFETIME;
        lifetime = match cause {
            Cause::Rejected => LASTING_FAILURE_LIFETIME,
            Cause::Unavailable if has_lasted => LASTING_FAILURE_LIFETIME,
            Cause::Unavailable | Cause::Denied => WRITE_FAILURE_LIFETIME,
        };
        // `raise_now` reports the condition at once, without waiting to see whether it lasts.
        raiser.raise_now(condition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rejected_or_repeated_write_failure_outlasts_the_wait_of_its_alert() {
        let conditions = Conditions::new("a registry", Clock::system(), Random::seeded(0));
        let (last_write, writes) = watch::channel(None);
        let _task = AbortOnDropHandle::new(tokio::spawn(follow_writes(conditions.raiser(), writes)));
        let alerts = async |cause: Option<Cause>| {
            let condition = failing("_schemas", "write", "a cause");
            last_write.send_replace(cause.map(|cause| FailedWrite { condition, cause }));
            tokio::time::sleep(REGISTRY_FAILING.alert_wait() + WRITE_FAILURE_LIFETIME).await;
            conditions.count() == 1
        };

        assert!(!alerts(Some(Cause::Unavailable)).await, "a single timeout");
        assert!(alerts(Some(Cause::Unavailable)).await, "the next timeout");
        assert!(!alerts(None).await, "a successful write");
        assert!(alerts(Some(Cause::Rejected)).await, "a rejection");
        assert!(!alerts(Some(Cause::Denied)).await, "a denial");
    }
}
