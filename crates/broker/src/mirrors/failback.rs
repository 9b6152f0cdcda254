//! Adds existing topics to a mirror: empty ones, and those from which the source's topics were mirrored earlier. The
//! source has recorded where its copy ended. The records after that offset are truncated here, if the request allows it.

use std::collections::BTreeMap;

use metadata::ConfigResource;
use metadata::image::mirror::{TopicState, key};
use types::{ErrorCode, Offset, Str};
use wire::mirror_response::{Mirror, Topic as Described};
use wire::mirror_update::Topic as TopicUpdate;
use wire::mirrors::Tagged;
use wire::{DescribeActivityRequest, MirrorRequest, MirrorResponse};

use super::describe::describe_topic;
use super::gather::{Gathered, task};
use super::local::STATUS;
use super::source::Source;
use super::topics::Plan;
use super::view::{LocalTopic, View, entry, offset_entries};
use super::{Key, Mirrors, Result};

impl Mirrors {
    /// The stopped topics that were mirrored from this cluster id.
    pub(super) fn origins(&self, cluster_id: &str) -> Mirror {
        let image = self.image();
        let stopped = image
            .mirrored_topics()
            .filter(|(_, it)| it.state() == TopicState::Stopped && it.text(key::SOURCE_CLUSTER) == cluster_id);
        let topics = stopped.map(|(topic, stored)| {
            describe_topic(&LocalTopic { image: topic.clone(), stored }, "", &Gathered::default())
        });
        Mirror { topics: topics.collect(), ..Mirror::default() }
    }

    /// Turns the plan's conflicts into updates or problems. Returns the number of offsets to truncate, by topic.
    pub(super) async fn adopt(
        &self,
        source: &mut Source,
        view: &View,
        plan: &mut Plan,
        source_ends: &BTreeMap<Key, Offset>,
        truncates: bool,
    ) -> Result<BTreeMap<Str, i64>> {
        let names = plan.conflicts.iter().map(|it| it.name.clone()).collect();
        // This also shows that every broker supports mirrors.
        let status = self.gather(view, &task(view, STATUS, names)).await.complete()?;
        let origins = if plan.conflicts.is_empty() { Vec::new() } else { self.read_origins(source).await? };
        let mut truncated = BTreeMap::new();
        for mut update in std::mem::take(&mut plan.conflicts) {
            let origin = origins.iter().find(|it| it.name == update.name && it.source_topic_id == update.topic_id);
            let mut copied = origin.iter().flat_map(|it| &it.partitions);
            if copied.any(|it| source_ends.get(&(update.name.clone(), it.partition_index)) < Some(&it.end_offset)) {
                plan.add_problem(
                    &update.name,
                    "the source does not serve all that it had copied: run `vltava cluster health` there",
                );
                continue;
            }
            match self.rewind(view, &mut update, origin, &status, truncates) {
                Ok(count) => {
                    truncated.insert(update.name.clone(), count);
                    plan.updates.push(update);
                }
                Err(problem) => plan.add_problem(&update.name, &problem),
            }
        }
        Ok(truncated)
    }

    async fn read_origins(&self, source: &mut Source) -> Result<Vec<Described>> {
        let request =
            MirrorRequest { action: "origins".into(), name: self.parts.cluster_id.clone(), ..Default::default() };
        let request = DescribeActivityRequest { unknown_tags: request.to_tags(), ..Default::default() };
        match source.ask(&source.any.clone(), &request).await {
            Ok(response) => {
                let mirrors = MirrorResponse::from_tags(&response.unknown_tags).unwrap_or_default().mirrors;
                Ok(mirrors.into_iter().flat_map(|it| it.topics).collect())
            }
            Err(error) if error.code == ErrorCode::UnsupportedVersion => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn rewind(
        &self,
        view: &View,
        update: &mut TopicUpdate,
        origin: Option<&Described>,
        status: &Gathered,
        truncates: bool,
    ) -> std::result::Result<i64, String> {
        const REMEDY: &str = "delete it, or add it to topics.exclude";
        let count = view.image.topic(&update.name).map_or(0, |it| it.partitions.len());
        if count as i32 > update.partition_count {
            return Err(format!("it exists here with more partitions than at the source: {REMEDY}"));
        }
        let common_end = |number| {
            origin
                .and_then(|it| it.partitions.get(number))
                .map_or(0, |it: &wire::mirror_response::Partition| it.end_offset.max(0))
        };
        let (ends, mut excess): (Vec<Offset>, i64) = ((0..count).map(common_end).collect(), 0);
        for (number, end) in (0..).zip(&ends) {
            let leader = status.leaders.get(&(update.name.clone(), number));
            excess +=
                (leader.ok_or_else(|| format!("partition {number} has no leader here"))?.log_end_offset - end).max(0);
        }
        let (logs, set) =
            (&self.parts.logs, crate::live_config::set_for(&view.image, &ConfigResource::topic(&update.name)));
        let live = crate::live_config::LiveConfig::of(&view.image, logs.node);
        let options = config::TopicOptions::resolve(&set, |name| live.layers(&logs.settings).value(name));
        let removes = match excess {
            _ if set.get("diskless.enable").is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) => {
                return Err(format!("it exists here as a diskless topic: {REMEDY}"));
            }
            0 => "nothing",
            _ if origin.is_none() => return Err(format!("it exists here with other records: {REMEDY}")),
            _ if options.remote_storage_enable => {
                return Err(format!(
                    "it has {excess} records that the source lacks, and a tiered topic cannot be truncated: save them, then {REMEDY}"
                ));
            }
            _ if !truncates => {
                return Err(format!("it has {excess} records that the source lacks: --truncate saves and removes them"));
            }
            // Compaction may have removed older values in favour of the truncated ones.
            _ if options.cleanup_policy.compact => "all",
            _ => "tail",
        };
        update
            .entries
            .splice(0..0, offset_entries(key::COMMON_ENDS, &ends).into_iter().chain([entry(key::REMOVES, removes)]));
        update.entries.extend(origin.map(|it| entry(key::COMPLETE_MS, it.stopped_at_ms)));
        Ok(excess)
    }
}
