//! The store of connector and task configurations: the config topic, or memory for a standalone worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{ConsumerRecord, Error, Result};
use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use super::config_state::{ConfigRecord, ConfigState};
use super::log::{Entry, LogSettings, TopicLog};

/// A write that runs on a task of its own, so that cancelling its caller cannot leave a transaction half done.
type Write = AbortOnDropHandle<Result<()>>;

/// The state of the config topic, and the leader's writes to it.
pub(crate) struct ConfigStore {
    state: watch::Sender<ConfigState>,
    topic: Option<Arc<Topic>>,
    /// The write whose outcome no caller has seen yet. Writes run one at a time, so the lock is asynchronous.
    write: Mutex<Option<Write>>,
}

struct Topic {
    log: TopicLog,
    /// With it, the leader writes in transactions and fences its predecessor.
    transactional_id: Option<String>,
    /// This worker has initialized a producer with that id, and no write has failed since.
    is_claimed: AtomicBool,
}

impl Topic {
    /// The transactional id, if the leader must still initialize its producer before it can write.
    fn missing_claim(&self) -> Option<&str> {
        self.transactional_id.as_deref().filter(|_| !self.is_claimed.load(Ordering::SeqCst))
    }

    /// Writes the entries and reads them back, so that the state has them.
    async fn write(self: Arc<Topic>, entries: Vec<Entry>) -> Result<()> {
        if self.transactional_id.is_some() {
            // `write_claimed` writes in one transaction. It drops its producer after an error, so a new claim is
            // needed.
            self.log.write_claimed(&entries).await.inspect_err(|_| self.is_claimed.store(false, Ordering::SeqCst))?;
        } else {
            self.log.write(&entries).await?;
        }
        self.log.read_to_end().await
    }
}

impl ConfigStore {
    pub(crate) fn in_memory() -> ConfigStore {
        ConfigStore { state: watch::Sender::default(), topic: None, write: Mutex::default() }
    }

    /// Opens the config topic and reads its committed records, which `apply` keeps receiving in the background. With a
    /// `transactional_id`, the leader of the Connect cluster writes in transactions.
    pub(crate) async fn in_topic(settings: LogSettings, transactional_id: Option<String>) -> Result<ConfigStore> {
        let store = ConfigStore::in_memory();
        let state = store.state.clone();
        let apply = move |record: &ConsumerRecord| {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            match ConfigRecord::decode(&key, record.value.as_deref()) {
                Some(decoded) => state.send_modify(|state| state.apply(record.offset, decoded)),
                // `decode` returns `None` for an unknown or malformed record. That includes the tombstone of anything
                // but a connector or its target state, which is ignored without a warning.
                None if record.value.is_none() => {}
                None => tracing::warn!(%key, offset = record.offset, "skipping an unknown record of the config topic"),
            }
        };
        let log = TopicLog::open(settings, Box::new(apply)).await?;
        Ok(ConfigStore { topic: Some(Arc::new(Topic { log, transactional_id, is_claimed: false.into() })), ..store })
    }

    /// Reads the current state. `read` must not call this store.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&ConfigState) -> T) -> T {
        read(&self.state.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<ConfigState> {
        self.state.subscribe()
    }

    /// Reads the topic to its end.
    pub(crate) async fn refresh(&self) -> Result<()> {
        match &self.topic {
            Some(topic) => topic.log.read_to_end().await,
            None => Ok(()),
        }
    }

    /// Prepares a leader's writes.
    /// With a transactional id, this fences the previous leader, unless this worker has the claim already.
    pub(crate) async fn claim(&self) -> Result<()> {
        if let Some(topic) = &self.topic
            && let Some(id) = topic.missing_claim()
        {
            topic.log.claim(id).await?;
            topic.is_claimed.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Makes the next [`ConfigStore::claim`] fence again, because another worker may have been the leader.
    pub(crate) fn forget_claim(&self) {
        if let Some(topic) = &self.topic {
            topic.is_claimed.store(false, Ordering::SeqCst);
        }
    }

    pub(crate) fn needs_claim(&self) -> bool {
        self.topic.as_ref().is_some_and(|topic| topic.missing_claim().is_some())
    }

    /// Waits for the write of a cancelled caller, so that the state has its records.
    pub(crate) async fn finish_write(&self) {
        finish_abandoned(&mut *self.write.lock().await).await;
    }

    /// Writes records, and returns when the state has them. A write that has begun continues if this is cancelled.
    pub(crate) async fn write(&self, records: Vec<ConfigRecord>) -> Result<()> {
        let Some(topic) = &self.topic else {
            // A standalone worker has no topic, so each record gets the state's next offset.
            self.state.send_modify(|state| records.into_iter().for_each(|record| state.apply(state.offset, record)));
            return Ok(());
        };
        let encoded = records.iter().map(ConfigRecord::encode);
        let entries: Vec<Entry> =
            encoded.map(|(key, value)| (key.into(), value.map(|json| json.to_string().into()))).collect();
        let mut write = self.write.lock().await;
        finish_abandoned(&mut write).await;
        *write = Some(AbortOnDropHandle::new(tokio::spawn(topic.clone().write(entries))));
        finish(&mut write).await
    }
}

/// Waits for the write, if there is one. It is safe to cancel.
async fn finish(write: &mut Option<Write>) -> Result<()> {
    let Some(running) = write else { return Ok(()) };
    let outcome = running.await;
    *write = None;
    outcome.map_err(Error::failed)?
}

async fn finish_abandoned(write: &mut Option<Write>) {
    if let Err(error) = finish(write).await {
        tracing::warn!(%error, "the write of a cancelled request to the config topic has failed");
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Properties;
    use futures_util::FutureExt;
    use testkit::TestBroker;
    use vltava_client::NewTopic;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn cancelled_write_completes_and_keeps_the_claim() {
        let broker = TestBroker::in_memory_with(&[]).await;
        let client = Properties::from([("bootstrap.servers".to_owned(), broker.address().to_string())]);
        let settings = LogSettings {
            topic: NewTopic::new("configs", 1, 1),
            key_prefix: "config.storage",
            single_partition: true,
            producer: client.clone(),
            consumer: client,
            conditions: crate::stall::new_conditions("http://worker"),
            clients: Default::default(),
        };
        let store = ConfigStore::in_topic(settings, Some("leader".to_owned())).await.unwrap();
        store.claim().await.unwrap();
        let connector = |name: &str| vec![ConfigRecord::Connector(name.to_owned(), Some(Properties::new()))];
        // One poll begins the write, and then the future is dropped.
        let _ = store.write(connector("a")).now_or_never();
        store.finish_write().await;
        assert!(store.read(|state| state.connectors.contains_key("a")));
        store.write(connector("b")).await.unwrap();
    }
}
