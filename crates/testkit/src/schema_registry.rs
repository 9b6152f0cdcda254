//! `TestRegistry`: what the brokers of a [`TestCluster`](crate::TestCluster) see of a Schema Registry, without HTTP.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use batch::SchemaRef;
use broker::{SchemaRegistry, Subject};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The ids of each subject. A test can take it down, or delay its responses.
#[derive(Debug, Default)]
pub struct TestRegistry {
    versions: Mutex<BTreeSet<(String, i32)>>,
    is_down: AtomicBool,
    is_paused: AtomicBool,
    resumed: Notify,
    lookups: AtomicUsize,
}

impl TestRegistry {
    /// Adds an id to a subject.
    pub fn register(&self, subject: &str, id: i32) {
        self.versions.lock().insert((subject.to_owned(), id));
    }

    /// Removes it permanently.
    pub fn delete(&self, subject: &str, id: i32) {
        self.versions.lock().remove(&(subject.to_owned(), id));
    }

    /// While it is down, every lookup fails at once.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    /// While it is paused, lookups read their results but do not return them.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::SeqCst);
        self.resumed.notify_waiters();
    }

    /// The number of lookups that have started.
    pub fn lookups(&self) -> usize {
        self.lookups.load(Ordering::SeqCst)
    }
}

impl SchemaRegistry for TestRegistry {
    fn is_registered<'a>(
        &'a self,
        subject: &'a Subject,
        schema: SchemaRef,
    ) -> Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>> {
        Box::pin(async move {
            self.lookups.fetch_add(1, Ordering::SeqCst);
            if self.is_down.load(Ordering::SeqCst) {
                return Err("the connection is refused".to_owned());
            }
            let has = |id| self.versions.lock().contains(&(subject.to_string(), id));
            let is_registered = matches!(schema, SchemaRef::Id(id) if has(id));

            let resumed = self.resumed.notified();
            if self.is_paused.load(Ordering::SeqCst) {
                resumed.await;
            }
            Ok(is_registered)
        })
    }
}
