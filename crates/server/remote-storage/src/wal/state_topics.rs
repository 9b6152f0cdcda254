//! Names the state and the topics that the backup lacks: as a condition beforehand, and in the report of a restore.
//!
//! A condition is a problem that the brokers report to operators. A *state topic* holds the state of an application,
//! such as a Streams changelog or Connect's offsets. Only a *diskless* topic has its newest records in the backup.

use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::finding::some_of;
use conditions::table::state::{STATE_NOT_BACKED_UP, TOPIC_NOT_BACKED_UP};
use controller_client::live_config::is_enabled;
use metadata::image::Configs;
use metadata::state::{StateKind, StateTopic, all_topics};
use metadata::{ClusterImage, ConfigResource};
use types::Str;

use super::{Wal, first_active_broker};

/// The pause between two looks at all topics, while the metadata keeps changing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most topics that raise `topic-not-backed-up`. Its cause has their whole number.
const MAX_NAMED_TOPICS: usize = 20;

impl Wal {
    /// Keeps the conditions current while the backup is enabled. Only one broker raises them.
    pub(super) async fn watch_state_topics(self: Arc<Self>) {
        let cluster = &self.logs.cluster;
        let raiser = self.logs.conditions.raiser();
        while self.logs.settings.get_bool("vltava.backup.enable") {
            let offset = cluster.published_offset();
            let mut found = Vec::new();
            if first_active_broker(&cluster.image()) == Some(self.logs.node) {
                found = unprotected(&cluster.image());
                found.extend(forgotten(&cluster.image(), self.logs.settings.explicit(all_topics::KEY)));
            }
            raiser.set(found);
            tasks::sleep(CHECK_INTERVAL).await;
            cluster.reached(offset + 1).await;
        }
    }
}

/// A condition for each state topic about whose backup the operator has not decided.
/// It covers the topics that their names and configs identify. Leaders report those that only their records do.
fn unprotected(image: &ClusterImage) -> Vec<Condition> {
    let topics = StateTopic::all(image).filter(|(name, _, configs)| StateTopic::is_unprotected(image, name, configs));
    topics.map(|(name, kind, _)| STATE_NOT_BACKED_UP.because(kind.risk()).topic(name)).collect()
}

/// The ordinary topics without any records in the store, although `vltava.backup.all.topics` is on. Without that
/// setting, a mix of diskless and classic topics is normal. `in_file` is this node's own value of it.
fn forgotten(image: &ClusterImage, in_file: Option<&str>) -> Vec<Condition> {
    let setting = image.config(&ConfigResource::cluster(), all_topics::KEY).map(|value| value.as_str()).or(in_file);
    if !setting.is_some_and(|setting| setting.trim().eq_ignore_ascii_case("true")) {
        return Vec::new();
    }

    let no_configs = Configs::new();
    let mut names = Vec::new();
    for name in image.topic_names() {
        let configs = image.configs_of(&ConfigResource::topic(name)).map_or(&no_configs, |configs| &**configs);
        // A state topic becomes diskless by itself, and has its own condition.
        if StateTopic::of(name, configs).is_some() {
            continue;
        }
        // Undecided means that the topic's own configs neither put it into the backup nor keep it out.
        if all_topics::is_undecided(name, configs) && !is_enabled(image, name, "remote.storage.enable") {
            names.push(name);
        }
    }

    let cause = match names.len() {
        1 => "its records are not uploaded".to_owned(),
        count => format!("the records of {count} topics are not uploaded"),
    };
    names.into_iter().take(MAX_NAMED_TOPICS).map(|name| TOPIC_NOT_BACKED_UP.because(&cause).topic(name)).collect()
}

/// The lines of a restore's report: what does not come back, with the effect on applications. A restore rebuilds a
/// cluster from its backup in the object store, whose metadata is `image`.
/// `share_offsets` is the number of share groups' start offsets in the backup.
pub(super) fn not_carried(image: &ClusterImage, share_offsets: usize) -> Vec<String> {
    // The kinds of state that every restore loses.
    let mut lines = StateKind::losses(|kind| kind.restore);
    // The cluster had share groups, but the backup has none of their offsets. Either an earlier release has written
    // it, or the groups are newer than it.
    if share_offsets == 0 && image.topic(types::SHARE_GROUP_STATE).is_some() {
        lines.push(
            "share groups: they skip their backlog if share.auto.offset.reset is latest; before their members start, run \
             `vltava groups reset-offsets GROUP --share --topic TOPIC --to-earliest --execute`"
                .to_owned(),
        );
    }

    // Of a state topic that is not diskless, the backup has only the uploaded segments if it is tiered, and otherwise
    // nothing. A diskless one comes back, but need not match the offsets or the topics that belong to it.
    for (name, kind, _) in StateTopic::all(image) {
        if !is_enabled(image, name, "diskless.enable") {
            let is_tiered = is_enabled(image, name, "remote.storage.enable");
            let part = if is_tiered { "the newest records" } else { "the records" };
            lines.push(format!("{part} of {name}: {}", kind.effect_of_loss()));
        } else if kind == StateTopic::Changelog {
            lines.push(format!(
                "the latest offsets that belong to {name}: the Streams application applies the input since the last \
                 backup of its offsets to that state again; with exactly-once, Vltava's library rolls the state back \
                 and repeats the results, or stops and prints `vltava kafka-streams-application-reset`"
            ));
        } else if kind == StateTopic::ConnectOffsets {
            lines.push(format!(
                "what source connectors wrote last, or to topics that are not diskless: they continue at their offsets in \
                 {name}"
            ));
        }
    }

    // A mirror's read-only copy uploads only its closed segments, even with `diskless.enable`.
    let is_backed_up_copy =
        |name: &&Str| image.read_only_topic(name).is_some() && is_enabled(image, name, "diskless.enable");
    let copies: Vec<&Str> = image.topic_names().filter(is_backed_up_copy).collect();
    if !copies.is_empty() {
        lines.push(format!(
            "up to the last hour of the mirrored topics {}: the backup has only their closed segments, and the rest is \
             only at their source",
            some_of(&copies)
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use internal_records::{ConfigRecord, MetadataRecord, TopicRecord};
    use types::Uuid;

    use super::*;

    fn set(image: &mut ClusterImage, resource: ConfigResource, key: &str, value: &str) {
        let record = ConfigRecord {
            resource_type: resource.kind.0,
            resource_name: resource.name,
            name: key.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        image.apply(&MetadataRecord::Config(record)).expect("the record fits the image");
    }

    #[test]
    fn topic_is_reported_only_with_the_setting_and_until_the_operator_decides() {
        let mut image = ClusterImage::default();
        for (number, name) in [(1, "orders"), (2, "later"), (3, "scrap"), (4, "__consumer_offsets")] {
            let topic_id = Uuid::from_random([number; 16]);
            let record = TopicRecord { name: name.into(), topic_id, ..Default::default() };
            image.apply(&MetadataRecord::Topic(record)).unwrap();
        }
        assert_eq!(forgotten(&image, None).len(), 0);
        assert_eq!(forgotten(&image, Some("true")).len(), 3);

        set(&mut image, ConfigResource::topic("orders"), "diskless.enable", "true");
        assert_eq!(forgotten(&image, None).len(), 0);
        set(&mut image, ConfigResource::cluster(), all_topics::KEY, "true");
        assert_eq!(forgotten(&image, None).len(), 2);
        set(&mut image, ConfigResource::topic("scrap"), "diskless.enable", "false");
        assert_eq!(forgotten(&image, None).len(), 1);
        set(&mut image, ConfigResource::cluster(), all_topics::KEY, "false");
        assert_eq!(forgotten(&image, Some("true")).len(), 0);
    }
}
