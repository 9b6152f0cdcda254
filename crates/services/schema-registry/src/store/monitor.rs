//! The registry's conditions: it cannot read its topic, or its last write has failed.

use std::time::Duration;

use conditions::table::services::REGISTRY_FAILING;
use conditions::{Condition, Conditions, Owner, Raiser};
use runtime::{Clock, Random};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use vltava_client::{Admin, AdminConfig};

use crate::RegistryConfig;
use crate::error::{Code, Result};

/// Only requests write, and a trial write would fence the writer. So a failed write is reported for this long, unless a later
/// one succeeds.
const WRITE_FAILURE_LIFETIME: Duration = Duration::from_secs(60);

pub(crate) struct Monitor {
    pub(crate) conditions: Conditions,
    topic: String,
    /// The condition of the last write, if it has failed.
    last_write: watch::Sender<Option<Condition>>,
    _task: AbortOnDropHandle<()>,
}

impl Monitor {
    pub(super) fn start(url: &str, config: &RegistryConfig) -> Monitor {
        let conditions = Conditions::new(&format!("Schema Registry {url}"), Clock::system(), Random::system());
        let (last_write, writes) = watch::channel(None);
        let (admin, owner) = (Admin::new(AdminConfig::new(config.client.clone())), Owner::Topic(config.topic.clone()));
        let shared = conditions.clone();
        let task = tokio::spawn(async move {
            // The reader reports settings with which no client can be made.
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
        let of_store = [Code::StoreFailed, Code::TimedOut, Code::ForwardingFailed, Code::NoWriter].map(|it| it as u32);
        match outcome {
            Ok(_) => _ = self.last_write.send_if_modified(|last| last.take().is_some()),
            Err(error) if of_store.contains(&error.code) => {
                self.last_write.send_replace(Some(failing(&self.topic, "write", &error.message)));
            }
            Err(_) => {}
        }
    }
}

/// `operation` is `read` or `write`.
pub(super) fn failing(topic: &str, operation: &str, cause: &str) -> Condition {
    REGISTRY_FAILING.because(cause).topic(topic).key(operation)
}

async fn follow_writes(raiser: Raiser, mut writes: watch::Receiver<Option<Condition>>) {
    loop {
        let failure = match timeout(WRITE_FAILURE_LIFETIME, writes.changed()).await {
            Ok(Ok(())) => writes.borrow_and_update().clone(),
            Ok(Err(_)) => return,
            Err(_) => None,
        };
        match failure {
            Some(condition) => raiser.raise_now(condition),
            None => raiser.clear(),
        }
    }
}
