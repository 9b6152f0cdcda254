//! Notices that the name of an index has come to mean another index, or several.
//!
//! The metadata of each committed offset has the name and the UUID of its topic's last index. So a task also notices
//! what has changed while it was stopped.

use std::collections::{BTreeMap, HashMap, HashSet};

use connect_api::{CommittedOffset, Config, Result, SinkOffsets, Text, TopicPartition};
use connector_support::inexact;
use reqwest::Method;

use super::document::Operation;
use super::keys;
use super::server::Server;

const METADATA_PREFIX: &str = "index-1 ";
/// Full lists are emptied.
const MAX_KNOWN: usize = 4096;

pub(super) struct Targets {
    config: Config,
    is_stream: bool,
    /// The last index of each topic.
    indices: HashMap<String, Text>,
    /// The UUID of each index that is no alias.
    ids: HashMap<Text, String>,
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
            indices: HashMap::new(),
            ids: HashMap::new(),
            checked: HashSet::new(),
            written: BTreeMap::new(),
            last: None,
        }
    }

    pub(super) fn open(&mut self, partition: &TopicPartition, committed: &CommittedOffset) {
        let Some(stamp) = committed.metadata.strip_prefix(METADATA_PREFIX) else { return };
        let (index, id) = stamp.split_once(' ').unwrap_or((stamp, ""));
        let index = Text::from(index.to_owned());
        self.indices.entry(partition.topic.to_string()).or_insert_with(|| index.clone());
        if !id.is_empty() {
            self.ids.entry(index).or_insert_with(|| id.to_owned());
        }
    }

    /// Call it before an operation is sent.
    pub(super) async fn note(&mut self, server: &Server, operation: &Operation<'_>) -> Result<()> {
        let (partition, index) = (&operation.record.origin.partition, &operation.index);
        if self.is_stream || self.last.as_ref().is_some_and(|last| last.0 == *partition && last.1 == *index) {
            return Ok(());
        }
        if self.checked.len().max(self.indices.len()) >= MAX_KNOWN {
            *self = Targets::new(&self.config);
        }
        if let Some(former) = self.indices.get(&*partition.topic).filter(|it| operation.has_key && *it != index) {
            let message = format_args!(
                "records with keys go to {former} and to {index}, and an update or a delete reaches only one of them; \
                 route each key to one index, or set `key.ignore=true` if the records are events"
            );
            inexact::report_risk(&self.config, &format!("{} (several indices)", partition.topic), message)?;
        }
        if !self.checked.contains(index) {
            self.check(server, index, operation.has_key).await?;
        }
        self.indices.insert(partition.topic.to_string(), index.clone());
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

    async fn check(&mut self, server: &Server, index: &Text, has_keys: bool) -> Result<()> {
        let response = server.call(Method::GET, &[index, "_settings", "index.uuid"], Vec::new()).await?;
        self.checked.insert(index.clone());
        // The user may lack `view_index_metadata`.
        let Some(found) = response.body.as_object().filter(|_| response.is_success()) else { return Ok(()) };
        if has_keys && found.len() > 1 {
            let message = "the alias has several indices, and an update or a delete reaches only its write index, so older \
                documents stay; use one index, or set `key.ignore=true` if the records are events";
            inexact::report_risk(&self.config, &format!("{index} (alias)"), message)?;
        }
        let Some(id) = response.body[&**index]["settings"]["index"]["uuid"].as_str() else {
            self.ids.remove(index);
            return Ok(());
        };
        if self.ids.get(index).is_some_and(|known| known != id) {
            let subject = format!("{index} (replaced)");
            let message = "the index was deleted or restored, and may lack the records before the sink's offsets; to \
                write them again, stop the connector and reset its offsets";
            if inexact::is_strict(&self.config) {
                return Err(inexact::failure(subject, message));
            }
            self.config.warnings().copy_differs(&subject, None, message);
        }
        self.ids.insert(index.clone(), id.to_owned());
        Ok(())
    }

    /// Adds the metadata that [`Targets::open`] reads.
    pub(super) fn stamp(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        for (partition, offset) in &mut offsets {
            if let Some(index) = self.indices.get(&*partition.topic) {
                let id = self.ids.get(index).map_or("", String::as_str);
                offset.metadata = format!("{METADATA_PREFIX}{index} {id}");
            }
        }
        offsets
    }
}
