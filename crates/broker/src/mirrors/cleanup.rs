//! Configs arrive later than records. Retention and compaction must not apply outdated ones to newer records.

use std::sync::Arc;

use metadata::image::mirror::{TopicState, key, settings_resource};
use metadata::{ClusterImage, ConfigResource};
use storage::LogOptions;
use types::Str;

use super::source::Source;
use super::{Mirrors, Result, configs};
use crate::tasks;

const COMPACTION_KEYS: [&str; 3] = ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"];

/// A copy that follows the source's log start offset needs no retention of its own. Limits that were set here apply.
pub(crate) fn defer_retention(image: &ClusterImage, topic: &str, options: &mut LogOptions) {
    let Some(stored) = image.read_only_topic(topic) else { return };
    let follows = image.config(&settings_resource(stored.mirror()), "log.start.follow");
    let is_copied = |name: &str| {
        let copied = stored.text(&format!("{}{name}", key::COPIED_PREFIX));
        image.config(&ConfigResource::topic(topic), name).is_some_and(|it| it.as_str() == copied)
    };
    if follows.is_none_or(|it| it.trim().eq_ignore_ascii_case("true")) && is_copied("cleanup.policy") {
        if is_copied("retention.ms") {
            options.retention_ms = -1;
        }
        if is_copied("retention.bytes") {
            options.retention_bytes = -1;
        }
    }
}

/// Releases this broker's copied records for compaction, when the source has shown the same configs after them.
pub(super) async fn run(mirrors: Arc<Mirrors>, name: Str, mut source: Source) {
    loop {
        tasks::sleep(source.settings.sync_interval).await;
        // The coordinator reports a source that does not respond.
        let _ = release(&mirrors, &name, &mut source).await;
    }
}

async fn release(mirrors: &Mirrors, name: &str, source: &mut Source) -> Result<()> {
    let mut waiting = Vec::new();
    for topic in mirrors.view(name).topics_in(TopicState::Mirroring) {
        let replicas =
            mirrors.parts.logs.partitions.topic_by_id(topic.image.id).into_iter().flat_map(|it| it.partitions());
        let due = replicas.filter(|it| it.log().options().compact && it.compactable_end() < it.high_watermark());
        for partition in due {
            // A local run ends at a segment boundary. A tiered log has no local runs.
            let (released, committed) = (partition.compactable_end(), partition.high_watermark());
            let cleanable = tasks::block_in_place(|| partition.log().cleanable(Some(released), mirrors.now_ms()));
            let end = cleanable.map_or(released, |it| it.map_or(committed, |it| it.first_uncleanable));
            waiting.extend((end > released).then(|| (topic.clone(), end, partition)));
        }
    }
    let mut names: Vec<Str> = waiting.iter().map(|it| it.0.image.name.clone()).collect();
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }
    source.metadata(Some(&[])).await?;
    let found = configs::read(source, &names).await?;
    for (topic, end, partition) in waiting {
        let Some(Ok(configs)) = found.get(&topic.image.name) else { continue };
        let copied = |name: &str| topic.stored.text(&format!("{}{name}", key::COPIED_PREFIX));
        if COMPACTION_KEYS.into_iter().all(|name| configs.get(name).map_or("", Str::as_str) == copied(name)) {
            partition.set_compactable_end(end);
        }
    }
    Ok(())
}
