//! Hides the secrets in the records of Connect's config topic.
//!
//! The records are recognized by their form, because the topic can have any name, and can be a copy.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::Method;
use serde_json::Value;
use tokio::runtime::Handle;
use vltava_client::ConsumerRecord;

use super::secrets::{MASK, Masker};
use super::{CLASS_KEY, NAME_KEY, text};
use crate::frame::{Connect, Context};

const TASK_CLASS_KEY: &str = "task.class";
const SESSION_KEY: &[u8] = b"session-key";
/// Without a plug-in's definitions, any other key could be a secret.
const PUBLIC_KEYS: [&str; 6] = [CLASS_KEY, TASK_CLASS_KEY, NAME_KEY, "tasks.max", "topics", "topics.regex"];
/// The plug-ins that one request looks up, and the length of their names.
const MAX_CLASSES: usize = 64;
const MAX_CLASS_BYTES: usize = 256;
/// A larger value is not parsed, and is hidden as a whole if it has a configuration's keys.
const MAX_VALUE_BYTES: usize = 2 << 20;

/// Masks the records of one request.
#[derive(Clone)]
pub(crate) struct RecordMasker {
    worker: Option<Connect>,
    /// The console's runtime. The client's pooled connections must not belong to the runtime of a scan, which ends.
    runtime: Handle,
    /// The masker of each plug-in that was looked up. `None` if the lookup has failed.
    by_class: Arc<Mutex<HashMap<String, Option<Arc<Masker>>>>>,
}

impl RecordMasker {
    pub(crate) fn new(context: &Context) -> RecordMasker {
        RecordMasker { worker: context.connect().ok().flatten(), runtime: Handle::current(), by_class: Arc::default() }
    }

    /// A quick test that most records of other topics fail.
    pub(crate) fn may_have_secrets(record: &ConsumerRecord) -> bool {
        let has = |text: &[u8]| memchr::memmem::find(record.value.as_deref().unwrap_or_default(), text).is_some();
        match record.key.as_deref().unwrap_or_default() {
            SESSION_KEY => has(b"\"creation-timestamp\""),
            key if key.starts_with(b"connector-") || key.starts_with(b"task-") => {
                has(b"\"connector.class\"") || has(b"\"task.class\"")
            }
            _ => false,
        }
    }

    /// Masks a record that [may have secrets](Self::may_have_secrets). Returns whether it has changed.
    pub(crate) async fn mask(&self, record: &mut ConsumerRecord) -> bool {
        let bytes = record.value.as_deref().filter(|bytes| bytes.len() <= MAX_VALUE_BYTES);
        // The secrets cannot be found in a value that is too large or is not JSON, so all of it is hidden.
        let Some(stored) = bytes.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok()) else {
            record.value = Some(MASK.into());
            return true;
        };
        let mut masked = stored.clone();
        // The record `session-key` has the workers' signing key in this field.
        if let Some(key) = masked.get_mut("key") {
            *key = MASK.into();
        }
        // The record of a connector or a task has its configuration here. `masker.mask` replaces only the secrets in a
        // value.
        if let Some(Value::Object(properties)) = masked.get_mut("properties") {
            let masker = self.masker(text(&stored["properties"][CLASS_KEY])).await;
            // Without the plug-in's masker, every value that is not public is hidden.
            for (key, value) in properties.iter_mut().filter(|(key, _)| !PUBLIC_KEYS.contains(&key.as_str())) {
                *value = match (&masker, &*value) {
                    (_, Value::Null) => continue,
                    (Some(masker), Value::String(text)) => masker.mask(key, text).into(),
                    _ => MASK.into(),
                };
            }
        }
        let has_changed = masked != stored;
        if has_changed {
            record.value = Some(masked.to_string().into());
        }
        has_changed
    }

    /// The masker that knows a plug-in's password keys.
    /// `None` if the worker does not return the plug-in's definitions.
    async fn masker(&self, class: String) -> Option<Arc<Masker>> {
        if let Some(known) = self.by_class.lock().get(&class) {
            return known.clone();
        }
        // The class comes from a record, which any producer may have written. So the lookups are limited.
        let worker = self
            .worker
            .clone()
            .filter(|_| class.len() <= MAX_CLASS_BYTES && self.by_class.lock().len() < MAX_CLASSES)?;
        let name = class.clone();
        let lookup = self.runtime.spawn(async move {
            // The request to the Connect worker has no query string and no body.
            let definitions = worker.call(Method::GET, &["connector-plugins", &name, "config"], "", None).await.ok()?;
            Some(Arc::new(Masker::new(definitions.as_array()?)))
        });
        let masker = lookup.await.ok().flatten();
        self.by_class.lock().insert(class, masker.clone());
        masker
    }
}
