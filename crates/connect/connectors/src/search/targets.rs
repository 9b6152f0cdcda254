//! Notices that the name of an index has come to mean another index, or several.

use std::collections::{BTreeMap, HashSet};

use connect_api::{Config, Result, Text, TopicPartition};
use connector_support::inexact;
use connector_support::stamps::Stamps;
use reqwest::Method;

use super::document::Operation;
use super::keys;
use super::server::Server;

/// The size at which `Targets::checked` is cleared.
const MAX_CHECKED: usize = 4096;

pub(super) struct Targets {
    config: Config,
    /// Whether the sink writes to data streams.
    is_stream: bool,
    /// The last index of each topic and the indices' UUIDs, which the task keeps in the metadata of its committed
    /// offsets.
    pub stamps: Stamps,
    /// The indices that this task has checked.
    checked: HashSet<Text>,
    /// The indices that were written since the last flush, and whether by keys.
    written: BTreeMap<Text, bool>,
    /// The last operation's partition and index, until the next flush.
    last: Option<(TopicPartition, Text)>,
}

impl Targets {
    pub(super) fn new(config: &Config) -> Targets {
        Targets {
            config: config.clone(),
            is_stream: keys::is_data_stream(config),
            stamps: Stamps::default(),
            checked: HashSet::new(),
            written: BTreeMap::new(),
            last: None,
        }
    }

    /// Notes the index of an operation, which writes or deletes one document. Call it before the operation is sent.
    /// It reports a topic whose keys go to several indices.
    pub(super) async fn note(&mut self, server: &Server, operation: &Operation<'_>) -> Result<()> {
        // `origin` is where the record was consumed, before any transform.
        let partition = &operation.record.origin.partition;
        let index = &operation.index;
        // A data stream is expected to roll over to new indices, and an operation like the previous one adds nothing.
        if self.is_stream || self.last.as_ref().is_some_and(|last| last.0 == *partition && last.1 == *index) {
            return Ok(());
        }

        // `target` is the index of the topic's previous record. `has_key` means that the document's id is the record's
        // key.
        if let Some(former) =
            self.stamps.target(&partition.topic).filter(|target| operation.has_key && **target != **index)
        {
            let message = format_args!(
                "records with keys go to {former} and to {index}, and an update or a delete reaches only one of them; \
                 route each key to one index, or set `key.ignore=true` if the records are events"
            );
            // An index that is taken from the content, such as a tenant's, is usually the same for all records of a key.
            let report = if self.config.routes_by_content() { inexact::report_risk } else { inexact::report };
            report(&self.config, &format!("{} (several indices)", partition.topic), message)?;
        }

        // A new index is checked before its first write. `check_written` checks it again before offsets are committed.
        if !self.checked.contains(index) {
            self.check(server, index, operation.has_key).await?;
        }
        self.stamps.set_target(&partition.topic, index);
        *self.written.entry(index.clone()).or_default() |= operation.has_key;
        self.last = Some((partition.clone(), index.clone()));
        Ok(())
    }

    /// Call it before offsets are committed. An index may have been replaced or rolled over during the writes.
    pub(super) async fn check_written(&mut self, server: &Server) -> Result<()> {
        self.last = None;
        for (index, has_keys) in std::mem::take(&mut self.written) {
            self.check(server, &index, has_keys).await?;
        }
        Ok(())
    }

    /// Reports an index that has been replaced. With `has_keys`, which says that its documents' ids are keys, it also
    /// reports an alias of several indices.
    async fn check(&mut self, server: &Server, index: &Text, has_keys: bool) -> Result<()> {
        let response = server.call(Method::GET, &[index, "_settings", "index.uuid"], Vec::new()).await?;
        if self.checked.len() >= MAX_CHECKED {
            self.checked.clear();
        }
        self.checked.insert(index.clone());
        // The user may lack `view_index_metadata`.
        let Some(found) = response.body.as_object().filter(|_| response.is_success()) else { return Ok(()) };
        if has_keys && found.len() > 1 {
            let message = "the alias has several indices, and an update or a delete reaches only its write index, so older \
                documents stay; use one index, or set `key.ignore=true` if the records are events";
            inexact::report(&self.config, &format!("{index} (alias)"), message)?;
        }
        // `set_id` records the UUID, and reports one that differs from the known one. The response lists the indices
        // behind an alias under their own names, so an alias has no UUID here.
        self.stamps.set_id(&self.config, index, response.body[&**index]["settings"]["index"]["uuid"].as_str())
    }
}
