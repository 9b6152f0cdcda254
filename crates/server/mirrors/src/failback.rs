//! Adds existing topics to a mirror: empty ones, and those from which the source's topics were mirrored earlier. The
//! source has recorded where its copy ended. The records after that offset are truncated here, if the request allows
//! it.
//!
//! A *switch* ends the copying of a topic and makes it writable, after which the mirror calls it *stopped*. It also
//! writes markers that abort the transactions that are open in the copy.
//!
//! The second case above is a *failback*: the source is a former standby, which has taken over the topics with a
//! switch. Its description of such a topic is the topic's *origin*. In a *rejoin*, this cluster has switched the topic,
//! and copies it again from the same source.

use std::collections::BTreeMap;

use metadata::ConfigResource;
use metadata::image::mirror::{Removes, TopicState, key};
use types::{ErrorCode, Offset, Str};
use wire::mirror_response::{Mirror, Topic as Described};
use wire::mirror_update::Topic as TopicUpdate;
use wire::{DescribeActivityRequest, MirrorRequest};

use super::action::Action;
use super::describe::describe_topic;
use super::gather::{Gathered, task};
use super::local::STATUS;
use super::rejoin::{self, FormerCopy};
use super::source::{EARLIEST, Source, SourceTopics};
use super::topics::Plan;
use super::uncopied::conflict;
use super::view::{LocalTopic, MirrorState, View, entry, offset_entries};
use super::{Key, Mirrors, Result};

/// Whether the source has taken over one of the mirror's topics from this cluster, whose id is `cluster_id`.
pub(super) async fn is_failback(source: &mut Source, view: &View, cluster_id: &Str) -> Result<bool> {
    Ok(!returning_topics(source, view, cluster_id).await?.is_empty())
}

/// The mirror's topics that the source has taken over from this cluster, in order.
pub(super) async fn returning_topics(source: &mut Source, view: &View, cluster_id: &Str) -> Result<Vec<Str>> {
    let mut origins = read_origins(source, cluster_id).await?;
    // The topic here must be the very one from which the source copied, and not a later one with its name.
    origins.retain(|origin| {
        view.image.topic_id(&origin.name) == Some(origin.source_topic_id)
            && (view.topics.contains_key(&origin.name) || source.settings.selects_topic(&origin.name))
    });
    let mut names: Vec<Str> = origins.into_iter().map(|origin| origin.name).collect();
    names.sort();
    Ok(names)
}

/// Requests the topics that the source has taken over from the cluster `cluster_id`.
async fn read_origins(source: &mut Source, cluster_id: &Str) -> Result<Vec<Described>> {
    let origins = MirrorRequest { action: "origins".into(), name: cluster_id.clone(), ..Default::default() };
    // Vltava's own API DescribeActivity carries the request. A source without it is not Vltava, and has no origins.
    let mut request = DescribeActivityRequest::default();
    request.set_mirror_request(&origins);
    // `source.any` is the broker that sent the last metadata.
    match source.ask(&source.any.clone(), &request).await {
        Ok(response) => {
            let mirrors = response.mirror_response().unwrap_or_default().mirrors;
            Ok(mirrors.into_iter().flat_map(|mirror| mirror.topics).collect())
        }
        Err(error) if error.code == ErrorCode::UnsupportedVersion => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

impl Mirrors {
    /// The stopped topics that were mirrored from this cluster id.
    pub(super) fn origins(&self, cluster_id: &str) -> Mirror {
        let image = self.image();
        let stopped = image.mirrored_topics().filter(|(_, stored)| {
            stored.state() == TopicState::Stopped && stored.text(key::SOURCE_CLUSTER) == cluster_id
        });
        // A stopped topic is described from its stored state alone, so the other two arguments have no effect.
        let topics = stopped.map(|(topic, stored)| {
            describe_topic(&LocalTopic { image: topic.clone(), stored }, MirrorState::Active, &Gathered::default())
        });
        Mirror { topics: topics.collect(), ..Mirror::default() }
    }

    /// Turns the plan's conflicts into updates or problems. Returns the number of offsets to truncate, by topic.
    ///
    /// `plan` collects the metadata updates for the operator's `request`, and the problems and notes to report. A
    /// conflict is a selected topic that already exists here outside any mirror. `view` is the mirror in this cluster's
    /// metadata. `topics` and `source_ends` are the source's topics and their end offsets.
    pub(super) async fn adopt(
        &self,
        source: &mut Source,
        view: &View,
        plan: &mut Plan,
        topics: &SourceTopics,
        source_ends: &BTreeMap<Key, Offset>,
        request: &MirrorRequest,
    ) -> Result<BTreeMap<Str, i64>> {
        let truncates = request.truncate;
        // A routine `alter` or `resume` must not undo a switch.
        let may_rejoin = truncates || matches!(Action::of(request), Some(Action::Create | Action::Rejoin));
        let names = plan.conflicts.iter().map(|conflict| conflict.name.clone()).collect();
        // The brokers report the offsets of these topics. `complete` fails unless all have responded, so it also shows
        // that every broker supports mirrors.
        let status = self.gather(view, &task(view, STATUS, names)).await.complete()?;
        let origins =
            if plan.conflicts.is_empty() { Vec::new() } else { read_origins(source, &self.parts.cluster_id).await? };
        // These are the source's log start offsets.
        let starts =
            if plan.conflicts.is_empty() { BTreeMap::new() } else { source.offsets_at(topics, EARLIEST).await };

        let mut truncated = BTreeMap::new();
        for mut update in std::mem::take(&mut plan.conflicts) {
            // The origin says where the copy between the two topics ended. Either the source has recorded it (a
            // failback), or this cluster has (a rejoin).
            let origin =
                origins.iter().find(|origin| origin.name == update.name && origin.source_topic_id == update.topic_id);
            // `former` is set for a rejoin. If both clusters have recorded a switch, the later one counts.
            let former = FormerCopy::find(view, &update.name, (source, topics), &status, &starts)
                .filter(|former| may_rejoin && origin.is_none_or(|origin| former.is_later_than(origin)));
            // A stopped topic is described from its stored state alone, so the other two arguments have no effect.
            let own_origin =
                former.as_ref().map(|former| describe_topic(&former.topic, MirrorState::Active, &Gathered::default()));
            let origin = own_origin.as_ref().or(origin);

            // The common end is where that copy ended, and the source must have all records up to it. An end offset
            // that is unknown compares as lower.
            let mut copied = origin.iter().flat_map(|origin| &origin.partitions);
            if copied.any(|partition| {
                source_ends.get(&(update.name.clone(), partition.partition_index)) < Some(&partition.end_offset)
            }) {
                plan.add_problem(
                    &update.name,
                    "the source does not serve all that it had copied: run `vltava cluster health` there",
                );
                continue;
            }

            let name = update.name.clone();
            // With `log.start.follow`, the mirror deletes the records here that the source has deleted.
            let follows = source.settings.follows_log_start;
            // In a rejoin, the result counts the records written since the switch, without the switch's own markers.
            if let Some(former) = &former {
                match self.rewind(view, &mut update, origin, Some(former), &status, truncates) {
                    Ok(_) => {
                        // `rewind` has set the entry `REMOVES` to `all` if the replicas must remove their whole logs.
                        // For a tiered topic, that value has a prefix.
                        let removes = update.entries.iter().find(|entry| entry.name == key::REMOVES);
                        let removes = removes.and_then(|entry| entry.value.as_ref());
                        if removes.is_some_and(|value| value.ends_with(Removes::All.as_str())) {
                            let cause = "compaction or a deletion here has removed copied records";
                            plan.notes.push(format!("{name} is copied again from its start, because {cause}").into());
                        }
                        // This keeps the earlier copy's state, such as its gaps, and the configs changed here.
                        former.carry_over(view, &mut update, |name| source.settings.excluded_configs.matches(name));
                        truncated.insert(name, former.written);
                        plan.updates.push(update);
                    }
                    Err(problem) => plan.add_problem(&name, &problem),
                }
                continue;
            }

            // The records before the source's log start offsets, which this cluster would delete to follow it.
            let partitions = || origin.iter().flat_map(|origin| &origin.partitions);
            let only_here = partitions().filter(|_| follows).filter_map(|partition| {
                let key = (name.clone(), partition.partition_index);
                let start = starts.get(&key).map_or(partition.end_offset, |start| partition.end_offset.min(*start));
                Some((start - status.leaders.get(&key)?.log_start_offset).max(0))
            });
            let only_here: i64 = only_here.sum();

            // What remains is a failback, or a topic without an origin, which may join only if it is empty.
            // `check_history` rejects a failback in which the source's retention would delete records that are kept
            // here.
            let checked =
                origin.map_or(Ok(()), |_| check_history(&self.options_of(view, &name), &update, follows, only_here));
            match checked.and_then(|()| self.rewind(view, &mut update, origin, None, &status, truncates)) {
                Ok(count) => {
                    if only_here > 0 {
                        let note = format!(
                            "the source has deleted {only_here} old records of {name}; they are deleted here too, unless log.start.follow=false"
                        );
                        plan.notes.push(note.into());
                    }
                    if count > 0 && partitions().any(|partition| partition.aborted_transactions > 0) {
                        let note = format!(
                            "the failover aborted transactions in {name} that may have committed here; their records are saved, and then aborted here too"
                        );
                        plan.notes.push(note.into());
                    }
                    truncated.insert(update.name.clone(), count);
                    plan.updates.push(update);
                }
                Err(problem) => plan.add_problem(&update.name, &problem),
            }
        }
        Ok(truncated)
    }

    /// A topic's effective configs in this cluster, including the brokers' defaults.
    fn options_of(&self, view: &View, topic: &str) -> config::TopicOptions {
        let logs = &self.parts.logs;
        let set = controller_client::live_config::set_for(&view.image, &ConfigResource::topic(topic));
        let live = controller_client::live_config::LiveConfig::of(&view.image, logs.node);
        config::TopicOptions::resolve(&set, |name| live.layers(&logs.settings).value(name))
    }

    /// Adds to `update` where each partition is truncated. Returns the number of offsets that the source lacks.
    /// `origin` describes the earlier copy between the two topics, if there was one, and `former` is set for a rejoin.
    /// `truncates` is the operator's `--truncate`. The error is a problem for the operator.
    fn rewind(
        &self,
        view: &View,
        update: &mut TopicUpdate,
        origin: Option<&Described>,
        former: Option<&FormerCopy>,
        status: &Gathered,
        truncates: bool,
    ) -> std::result::Result<i64, String> {
        let count = view.image.topic(&update.name).map_or(0, |topic| topic.partitions.len());
        if count as i32 > update.partition_count {
            return Err(conflict(view, &update.name, "it exists here with more partitions than at the source"));
        }

        // The common end is where the records end that both clusters have. Without an origin, they share none.
        let common_end = |number| {
            origin
                .and_then(|origin| origin.partitions.get(number))
                .map_or(0, |partition: &wire::mirror_response::Partition| partition.end_offset.max(0))
        };
        let ends: Vec<Offset> = (0..count).map(common_end).collect();
        let mut excess = 0;
        for (number, end) in (0..).zip(&ends) {
            let leader = status.leaders.get(&(update.name.clone(), number));
            let leader = leader.ok_or_else(|| {
                format!("partition {number} has no leader here: run the command again when it has one")
            })?;
            // The commit of an open transaction would succeed, although its records were truncated.
            if origin.is_some() && leader.last_stable_offset < leader.high_watermark {
                return Err(format!(
                    "partition {number} has an open transaction here: stop its producer, and wait for transaction.timeout.ms"
                ));
            }
            excess += (leader.log_end_offset - end).max(0);
        }

        let options = self.options_of(view, &update.name);
        // `lacks_conditions` shows that a broker runs an earlier version, which would upload the mirrored batches to
        // the write-ahead log in the object store.
        if status.lacks_conditions
            && controller_client::live_config::is_enabled(&view.image, &update.name, "diskless.enable")
        {
            return Err("it exists here as a diskless topic: upgrade all nodes to this Vltava".to_owned());
        }

        // What the replicas remove: nothing, the records after the common end, or their whole logs.
        let removes = match excess {
            0 => Removes::Nothing,
            _ if origin.is_none() => return Err(conflict(view, &update.name, "it exists here with other records")),
            // Removing only the markers of a switch does not need `--truncate`.
            _ if !truncates && former.is_none_or(|former| former.written > 0) => {
                let count = former.map_or(excess, |former| former.written);
                // A rehearsal is a switch for a test, whose writes need not be saved.
                let is_rehearsal = former.is_some_and(|former| rejoin::is_rehearsal(&former.topic.stored));
                let effect = if is_rehearsal { "discards" } else { "saves and removes" };
                return Err(format!("it has {count} records that the source lacks: --truncate {effect} them"));
            }
            // A former copy that has lost none of its copied records needs only the source's newer ones.
            _ if former.is_some_and(|former| former.is_intact(options.cleanup_policy.compact)) => Removes::Tail,
            // Compaction may have removed older values in favour of the truncated ones.
            _ if options.cleanup_policy.compact || former.is_some() => Removes::All,
            _ => Removes::Tail,
        };

        // The replicas of a tiered topic must first download the records, in order to save them.
        let first_step = if options.remote_storage_enable && excess > 0 { key::AFTER_DOWNLOAD } else { "" };
        let removes = format!("{first_step}{}", removes.as_str());
        // These entries go first, because the topic's new state must not become visible without them.
        update
            .entries
            .splice(0..0, offset_entries(key::COMMON_ENDS, &ends).into_iter().chain([entry(key::REMOVES, removes)]));
        // `COMPLETE_MS` is the time up to which the copy has missed no tombstone. The two topics were equal up to the
        // switch, so that is its time.
        update.entries.extend(origin.map(|origin| entry(key::COMPLETE_MS, origin.stopped_at_ms)));
        Ok(excess)
    }
}

/// Rejects a source that keeps less than this cluster. `only_here` counts the records before its log start offsets.
/// `own` are the topic's configs here, and the entries of `update` have those of the source.
fn check_history(
    own: &config::TopicOptions,
    update: &TopicUpdate,
    follows_log_start: bool,
    only_here: i64,
) -> std::result::Result<(), String> {
    let policy = &own.cleanup_policy;
    for entry in &update.entries {
        let Some((name, value)) = entry.name.strip_prefix(key::COPIED_PREFIX).zip(entry.value.as_ref()) else {
            continue;
        };
        // A negative limit keeps everything.
        let is_below =
            |own: i64| policy.delete && value.parse().is_ok_and(|limit: i64| limit >= 0 && (own < 0 || limit < own));
        let keeps_less = match name {
            "retention.ms" => is_below(own.retention_ms),
            "retention.bytes" => is_below(own.retention_bytes),
            "cleanup.policy" => {
                (value.contains("delete") && !policy.delete) || (value.contains("compact") && !policy.compact)
            }
            _ => false,
        };
        // The source's value deletes records here if the copy follows its log start offset, or takes that config.
        if keeps_less && (follows_log_start || update.configs.iter().any(|config| config.name == name)) {
            return Err(format!(
                "the source's {name}={value} would delete records here: keep them with log.start.follow=false and \
                 topic.properties.exclude={name}, or set the same value here first"
            ));
        }
    }

    // This cluster keeps the topic's records for ever, so their deletion needs the operator's decision.
    if only_here > 0 && policy.delete && own.retention_ms < 0 && own.retention_bytes < 0 {
        return Err(format!(
            "it has {only_here} old records that the source has deleted: keep them with log.start.follow=false, or \
             delete them here first"
        ));
    }
    Ok(())
}
