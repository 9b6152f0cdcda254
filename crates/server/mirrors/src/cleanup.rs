//! Configs arrive later than records. Retention and compaction must not apply outdated ones to newer records.
//!
//! So a mirror applies the source's retention limits only to records that the source has deleted, and releases records
//! for compaction only after it has read the source's configs again. A failover, which makes the copy writable without
//! the source, suspends both until the configs are confirmed.
//!
//! A `View` is a snapshot of the mirror's stored state, and a `Source` is the client for the source cluster.

use std::sync::Arc;

use metadata::image::Configs;
use metadata::image::mirror::{TopicState, key};
use metadata::{ClusterImage, ConfigResource};
use replica_manager::partition::Mirrored;
use storage::LogOptions;
use types::Str;
use wire::mirror_update::Topic as TopicUpdate;

use super::source::Source;
use super::sync::{Rounds, same_topics};
use super::view::{LocalTopic, MirrorState, View, names_of, of_topics, removal};
use super::watch::{About, Problem};
use super::{Mirrors, Result, Running, configs, unavailable};

const COMPACTION_KEYS: [&str; 3] = ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"];
/// A higher value keeps more records, and a negative one keeps all.
const LIMIT_KEYS: [&str; 4] = ["retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms"];

/// Removes the copied retention limits from a log's options, and leaves those that were set here. Returns the options
/// for the records that the source has deleted.
/// `None` means that `options` is unchanged and applies to all records.
pub fn defer_retention(image: &ClusterImage, topic: &str, options: &mut LogOptions) -> Option<Arc<LogOptions>> {
    // A stopped topic is writable and has ordinary retention, unless a failover has suspended its cleanup.
    let stored = image
        .mirrored_topic(topic)
        .filter(|stored| stored.state() != TopicState::Stopped || stored.is_cleanup_suspended())?;
    // A config counts as copied while it has the value that was last seen at the source.
    let is_copied = |name: &str| {
        image
            .config(&ConfigResource::topic(topic), name)
            .is_some_and(|value| value.as_str() == stored.copied_config(name))
    };
    // If the source's policy does not delete, only this cluster does. The source's log start offset then never moves,
    // so a deferred limit would never apply.
    if !stored.copied_config("cleanup.policy").contains("delete") {
        return None;
    }

    let complete = Arc::new(options.clone());
    if is_copied("retention.ms") {
        options.retention_ms = -1;
    }
    if is_copied("retention.bytes") {
        options.retention_bytes = -1;
    }
    Some(complete)
}

/// The topics that have failed over with configs that the source has not confirmed. Those of a rehearsal, which is a
/// trial failover, are left out, because their suspension must last until it ends.
pub(super) fn suspended(view: &View) -> Vec<LocalTopic> {
    view.topics
        .values()
        .filter(|topic| topic.stored.is_cleanup_suspended() && !super::rejoin::is_rehearsal(&topic.stored))
        .cloned()
        .collect()
}

pub(super) fn suspension_cause(topics: &[LocalTopic]) -> String {
    let first = topics.first().map_or("", |topic| topic.image.name.as_str());
    let more = if topics.len() > 1 { format!(" and {} more", topics.len() - 1) } else { String::new() };
    format!(
        "retention and compaction of topic {first}{more} are suspended, because the source may have changed their \
         configs before the failover"
    )
}

/// The cause and the remedy of a suspension; `None` if no topic is suspended.
pub(super) fn suspension_warning(view: &View) -> Option<Str> {
    let topics = Some(suspended(view)).filter(|topics| !topics.is_empty())?;
    // Without the flag, the command would switch the other topics too.
    let flag = if view.state() == MirrorState::Stopped { "" } else { " --topics TOPICS" };
    let command = format!("vltava mirrors failover {}{flag} --accept-retention", view.name);
    Some(format!("{}: check the configs, then run `{command}`", suspension_cause(&topics)).into())
}

impl Mirrors {
    /// Ends the suspension after a failover, if the source responds.
    pub(super) async fn confirm_cleanup(&self, source: &mut Source, view: &mut View) -> Result<()> {
        let topics = suspended(view);
        let mut updates = Vec::new();
        if topics.is_empty() {
            return Ok(());
        }

        let described = source.metadata(Some(&names_of(&topics))).await?;
        // `same_topics` leaves out a topic that the source has deleted or created again, whose configs prove nothing.
        let found = configs::read(source, &Vec::from_iter(same_topics(view, &described).into_keys())).await?;
        for topic in &topics {
            let Some(Ok(configs)) = found.get(&topic.image.name) else { continue };
            updates.extend(confirmation(source, view, topic, configs));
        }
        if updates.is_empty() { Ok(()) } else { self.update(view, of_topics(updates)).await }
    }
}

/// The update that ends a topic's suspension, given the source's `configs`; `None` if it stays suspended.
/// Takes only raised limits, because a source that is being retired may be emptied on purpose. Another cleanup policy
/// needs an operator.
fn confirmation(source: &Source, view: &View, topic: &LocalTopic, configs: &Configs) -> Option<TopicUpdate> {
    if configs.get("cleanup.policy")?.as_str() != topic.stored.copied_config("cleanup.policy") {
        return None;
    }

    // An update of this topic that changes nothing yet.
    let mut update = topic.update(Vec::new());
    let own = view.image.configs_of(&ConfigResource::topic(&topic.image.name));
    // `merge` adds the configs that have changed at the source, except those that an operator has changed here.
    configs::merge(&mut update, &source.settings, configs, Some((&topic.stored, &own.cloned().unwrap_or_default())));

    // How much a limit keeps. A negative one keeps everything.
    let kept = |value: &str| value.parse::<i64>().map_or(0, |limit| u64::try_from(limit).unwrap_or(u64::MAX));
    update.configs.retain(|config| {
        let is_raised =
            config.value.as_ref().is_some_and(|new| kept(new) > kept(topic.stored.copied_config(&config.name)));
        is_raised && LIMIT_KEYS.contains(&config.name.as_str())
    });
    Some(TopicUpdate { entries: vec![removal(key::CLEANUP_SUSPENDED)], ..update })
}

/// Applies retention and releases records for compaction on this broker, once in each `sync.interval.ms`.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>, mut source: Source) {
    let mut rounds = Rounds::new(source.settings.sync_interval);
    let mut has_problem = false;
    loop {
        // After a problem, the wait is a backoff that is shorter than the interval.
        rounds.wait(&mirrors, has_problem).await;
        // If the copy follows the source's log start offset, the fetcher has already deleted all that could expire.
        let expired = if source.settings.follows_log_start { Ok(()) } else { expire(&mirrors, &running.name) };
        let released = release(&mirrors, &running.name, &mut source).await;
        has_problem = expired.is_err() || released.is_err();
        // `About::Source` reports a problem as a failure to reach the source. Retention does not contact the source.
        running.set_local_problem("retention", expired.err().map(|error| Problem::new(About::Other, error)));
        running.set_local_problem("compaction", released.err().map(|error| Problem::new(About::Source, error)));
    }
}

/// Applies the copied retention limits to the partitions that this broker leads, and returns the last error.
/// One partition's error does not stop the others.
fn expire(mirrors: &Mirrors, name: &str) -> Result<()> {
    let topics = mirrors.view(name).topics.into_values();
    let topics = topics.filter_map(|topic| mirrors.parts.logs.partitions.topic_by_id(topic.image.id));
    let mut result = Ok(());
    for partition in topics.flat_map(|topic| topic.partitions()) {
        if let Err(error) = super::writes::expire(&partition, mirrors.parts.logs.clock.now_ms()) {
            result = Err(unavailable(format!("cannot apply the retention of {partition}: {error}")));
        }
    }
    result
}

/// Lets compaction reach more of this broker's copied records in the mirror `name`, by raising each replica's
/// `compactable_end`. That requires that the source still has the copied configs after those records were copied.
async fn release(mirrors: &Mirrors, name: &str, source: &mut Source) -> Result<()> {
    // The offsets to release are chosen first, so that the configs are read after those records were copied.
    let mut waiting = Vec::new();
    for topic in mirrors.view(name).topics_in(TopicState::Mirroring) {
        let replicas =
            mirrors.parts.logs.partitions.topic_by_id(topic.image.id).into_iter().flat_map(|local| local.partitions());
        let due = replicas
            .filter(|replica| replica.log().options().compact && replica.compactable_end() < replica.high_watermark());
        for partition in due {
            // `released` is the offset up to which compaction is already allowed. The cleaner's run on a local log ends
            // at a segment boundary, `first_uncleanable`, so releasing more would gain nothing. `None` means that the
            // local cleaner has nothing to work on, and all committed records are then released. After an error,
            // nothing further is released.
            let released = partition.compactable_end();
            let committed = partition.high_watermark();
            let end = match tasks::block_in_place(|| partition.log().cleanable_after(Some(released), mirrors.now_ms()))
            {
                Ok(Some(cleanable)) => cleanable.first_uncleanable,
                Ok(None) => committed,
                Err(_) => released,
            };
            if end > released {
                waiting.push((topic.clone(), end, partition));
            }
        }
    }

    let mut names: Vec<Str> = waiting.iter().map(|(topic, ..)| topic.image.name.clone()).collect();
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }

    // This request names no topic. It selects a responding broker of the source, from which the configs are read.
    source.metadata(Some(&[])).await?;
    let found = configs::read(source, &names).await?;
    // If a topic's configs cannot be read or differ from the copied ones, its records wait for a later round.
    for (topic, end, partition) in waiting {
        let Some(Ok(configs)) = found.get(&topic.image.name) else { continue };
        let copied = |name: &str| topic.stored.copied_config(name);
        if COMPACTION_KEYS.into_iter().all(|name| configs.get(name).map_or("", Str::as_str) == copied(name)) {
            Mirrored::of(&partition).with(|state| state.set_compactable_end(end));
        }
    }
    Ok(())
}
