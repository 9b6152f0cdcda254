//! The store of connector and task configurations: the config topic, or memory for a standalone worker.

use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{ConsumerRecord, Result};
use tokio::sync::watch;

use super::config_state::{ConfigRecord, ConfigState};
use super::log::{Entry, LogSettings, TopicLog};

/// The state of the config topic, and the leader's writes to it.
pub(crate) struct ConfigStore {
    state: watch::Sender<ConfigState>,
    log: Option<TopicLog>,
    /// With it, the leader writes in transactions and fences its predecessor.
    transactional_id: Option<String>,
    is_claimed: AtomicBool,
}

impl ConfigStore {
    pub(crate) fn in_memory() -> ConfigStore {
        ConfigStore { state: watch::Sender::default(), log: None, transactional_id: None, is_claimed: false.into() }
    }

    pub(crate) async fn in_topic(settings: LogSettings, transactional_id: Option<String>) -> Result<ConfigStore> {
        let store = ConfigStore::in_memory();
        let state = store.state.clone();
        let apply = move |record: &ConsumerRecord| {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            match ConfigRecord::decode(&key, record.value.as_deref()) {
                Some(decoded) => state.send_modify(|state| state.apply(record.offset, decoded)),
                None if record.value.is_none() => {}
                None => tracing::warn!(%key, offset = record.offset, "skipping an unknown record of the config topic"),
            }
        };
        Ok(ConfigStore { log: Some(TopicLog::open(settings, Box::new(apply)).await?), transactional_id, ..store })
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
        match &self.log {
            Some(log) => log.read_to_end().await,
            None => Ok(()),
        }
    }

    /// Prepares a leader's writes.
    pub(crate) async fn claim(&self) -> Result<()> {
        if let (Some(log), Some(id)) = (&self.log, &self.transactional_id)
            && !self.is_claimed.load(Ordering::SeqCst)
        {
            log.claim(id).await?;
            self.is_claimed.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Makes the next [`ConfigStore::claim`] fence again, because another worker may have been the leader.
    pub(crate) fn forget_claim(&self) {
        self.is_claimed.store(false, Ordering::SeqCst);
    }

    /// Writes records, and returns when the state has them.
    pub(crate) async fn write(&self, records: Vec<ConfigRecord>) -> Result<()> {
        let Some(log) = &self.log else {
            self.state.send_modify(|state| records.into_iter().for_each(|record| state.apply(state.offset, record)));
            return Ok(());
        };
        let encoded = records.iter().map(ConfigRecord::encode);
        let entries: Vec<Entry> =
            encoded.map(|(key, value)| (key.into(), value.map(|it| it.to_string().into()))).collect();
        if self.transactional_id.is_some() {
            log.write_claimed(&entries).await.inspect_err(|_| self.forget_claim())?;
        } else {
            log.write(&entries).await?;
        }
        log.read_to_end().await
    }
}
