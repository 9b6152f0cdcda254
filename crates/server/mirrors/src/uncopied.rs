//! What a mirror selects but does not copy: topics that it cannot add, and patterns that match nothing.
//!
//! The coordinator stores both among the mirror's settings, so that a failover can name them without the source.

use std::collections::BTreeMap;

use metadata::ConfigResource;
use metadata::image::Configs;
use metadata::state::StateTopic;
use types::Str;
use wire::MirrorUpdate;

use super::patterns;
use super::settings::DEFAULT_SCHEMAS_TOPIC;
use super::source::SourceTopics;
use super::view::{View, setting};
use super::watch::{About, Problem};
use super::{Mirrors, Result};

/// Precedes a topic's name. The value is the cause.
const TOPIC_PREFIX: &str = "state.uncopied.";
/// The key of the number of such topics beyond the `MAX_TOPICS` that are stored by name.
const FURTHER_TOPICS: &str = "state.uncopied";
/// Precedes the key of a list of patterns. The value has those without a match.
const PATTERN_PREFIX: &str = "state.unmatched.";
const MAX_TOPICS: usize = conditions::MAX_PER_NAME;
const MAX_CAUSE_BYTES: usize = 500;
/// A switch names this many topics.
const MAX_NAMED: usize = 20;

pub(super) const EXISTS_EMPTY: &str = "an empty topic with its name exists here";

/// The cause for a topic that is in the way here, with its remedy. `obstacle` says how it differs from the source's.
pub(super) fn conflict(view: &View, name: &str, obstacle: &str) -> String {
    let configs = view.image.configs_of(&ConfigResource::topic(name)).cloned().unwrap_or_default();
    describe_conflict(&view.stored, name, &configs, obstacle)
}

/// The same for a topic that has no records here.
pub(super) fn empty_conflict(view: &View, name: &str) -> String {
    let configs = view.image.configs_of(&ConfigResource::topic(name)).cloned().unwrap_or_default();
    describe_empty_conflict(&view.stored, &view.name, name, &configs)
}

/// The cause and the remedy for a topic that exists here without records.
/// A copy would make the topic read-only for its service, which only a standby wants.
fn describe_empty_conflict(settings: &Configs, mirror: &str, name: &str, configs: &Configs) -> String {
    match service_state(settings, name, configs) {
        None => format!("{EXISTS_EMPTY}: run `vltava mirrors resume {mirror}`"),
        Some(state) => format!(
            "{name} is empty here, but is meant for {state}: add it to topics.exclude; only if this cluster is the \
             source's standby, resume the mirror, which makes the topic a read-only copy"
        ),
    }
}

/// Deleting a service's topic would destroy its state, so only the exclusion is offered for it.
fn describe_conflict(settings: &Configs, name: &str, configs: &Configs, obstacle: &str) -> String {
    match service_state(settings, name, configs) {
        None => format!("{obstacle}: delete it, or add it to topics.exclude"),
        Some(state) => format!("{obstacle}, and {name} holds {state}: add it to topics.exclude"),
    }
}

/// What a service of this cluster keeps in the topic.
fn service_state(settings: &Configs, name: &str, configs: &Configs) -> Option<&'static str> {
    let schemas_topic = settings.get("schemas.topic").map_or(DEFAULT_SCHEMAS_TOPIC, Str::as_str);
    let kind = if name == schemas_topic { Some(StateTopic::Schemas) } else { StateTopic::of(name, configs) };
    let state = match kind {
        Some(StateTopic::Schemas) => "the schemas of this cluster's Schema Registry",
        Some(StateTopic::ConnectConfigs) => "this cluster's connectors",
        Some(StateTopic::ConnectOffsets) => "the offsets of this cluster's connectors",
        None if name == "connect-status" => "the statuses of this cluster's connectors",
        _ => return None,
    };
    Some(state)
}

/// The topics with their causes.
pub(super) fn topics(view: &View) -> impl Iterator<Item = (&str, &Str)> {
    let stored = view.stored.iter().filter_map(|(key, cause)| Some((key.strip_prefix(TOPIC_PREFIX)?, cause)));
    // The stored list may name a topic that the mirror has added since.
    stored.filter(|(name, _)| !view.topics.contains_key(*name))
}

fn further_topics(view: &View) -> usize {
    view.stored.get(FURTHER_TOPICS).and_then(|count| count.parse().ok()).unwrap_or(0)
}

pub(super) fn count(view: &View) -> usize {
    topics(view).count() + further_topics(view)
}

/// The patterns with their keys. One that has been removed since the last round is left out.
pub(super) fn patterns(view: &View) -> impl Iterator<Item = (&str, &str)> {
    let lists = view.stored.iter().filter_map(|(key, list)| Some((key.strip_prefix(PATTERN_PREFIX)?, list)));
    let all = lists.flat_map(|(key, list)| patterns::split(list).map(move |pattern| (key, pattern)));
    all.filter(|(key, pattern)| {
        view.stored.get(*key).is_some_and(|list| patterns::split(list).any(|listed| listed == *pattern))
    })
}

pub(super) fn pattern_warning(key: &str, pattern: &str) -> Str {
    let advice = if pattern.contains('*') && !pattern.contains(".*") {
        "patterns are regular expressions, so write .* for any text"
    } else {
        "check its spelling, and that the mirror's principal has Describe there"
    };
    format!("the pattern `{pattern}` in {key} matches nothing at the source: {advice}").into()
}

pub(super) fn pattern_warnings(view: &View) -> impl Iterator<Item = Str> {
    patterns(view).map(|(key, pattern)| pattern_warning(key, pattern))
}

/// What a failover of these topics leaves at the source.
pub(super) fn topic_warnings(view: &View, includes: impl Fn(&str) -> bool) -> Vec<Str> {
    let mut selected = topics(view).filter(|(name, _)| includes(name));
    // The remedy that follows the colon no longer applies after a switch.
    let warning = |(name, cause): (&str, &Str)| {
        format!("no record of topic {name} has been copied: {}", cause.split(": ").next().unwrap_or_default()).into()
    };
    let mut warnings: Vec<Str> = selected.by_ref().take(MAX_NAMED).map(warning).collect();
    if let more @ 1.. = selected.count() + further_topics(view) {
        warnings.push(format!("no record of {more} more topics has been copied").into());
    }
    warnings
}

impl Mirrors {
    /// Stores which of the source's selected topics, `all`, the mirror lacks. `view` is the mirror as the metadata has
    /// it: its `topics` are those that it has added. `problems` are from the latest attempt to add the others, and are
    /// empty if none was made.
    pub(super) async fn store_uncopied(&self, view: &mut View, all: &SourceTopics, problems: &[Problem]) -> Result<()> {
        // A topic keeps its stored cause unless `problems` has a new one. The key names the topic, so the text need
        // not.
        let mut causes: BTreeMap<&str, &str> = topics(view).map(|(name, cause)| (name, cause.as_str())).collect();
        for problem in problems {
            if let About::Topic(name) = &problem.about {
                causes.insert(name, problem.text.strip_prefix(&format!("topic {name}: ")).unwrap_or(&problem.text));
            }
        }
        let mut missing = all.keys().filter(|name| !view.topics.contains_key(*name));
        let mut wanted = Configs::default();
        // The metadata gets only `MAX_TOPICS` names, and the number of the others.
        for name in missing.by_ref().take(MAX_TOPICS) {
            let cause = causes.get(name.as_str()).copied().unwrap_or("the mirror has not added it yet");
            let cause = &cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)];
            wanted.insert(format!("{TOPIC_PREFIX}{name}").into(), cause.into());
        }
        if let more @ 1.. = missing.count() {
            wanted.insert(FURTHER_TOPICS.into(), more.to_string().into());
        }
        // `FURTHER_TOPICS` is also the start of `TOPIC_PREFIX`, so this replaces both kinds of keys.
        self.replace_state(view, FURTHER_TOPICS, &wanted).await
    }

    /// Stores the patterns of one key that match nothing.
    /// `all` has the unmatched patterns of any key, each with its key.
    pub(super) async fn store_unmatched(&self, view: &mut View, key: &str, all: &[(&str, Str)]) -> Result<()> {
        let patterns: Vec<&str> =
            all.iter().filter(|(of_key, _)| *of_key == key).map(|(_, pattern)| pattern.as_str()).collect();
        let name = format!("{PATTERN_PREFIX}{key}");
        let wanted = (!patterns.is_empty()).then(|| (Str::from(name.as_str()), Str::from(patterns.join(","))));
        self.replace_state(view, &name, &wanted.into_iter().collect()).await
    }

    /// Replaces the keys with this prefix, if they differ.
    async fn replace_state(&self, view: &mut View, prefix: &str, wanted: &Configs) -> Result<()> {
        let gone = view.stored.keys().filter(|key| key.starts_with(prefix) && !wanted.contains_key(*key));
        let changed = wanted.iter().filter(|(key, value)| view.stored.get(*key) != Some(*value));
        let settings: Vec<_> =
            gone.map(|key| setting(key, None)).chain(changed.map(|(key, value)| setting(key, Some(value)))).collect();
        if settings.is_empty() {
            return Ok(());
        }
        self.update(view, MirrorUpdate { settings, ..MirrorUpdate::default() }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(key: &str, value: &str) -> Configs {
        [(Str::from(key), Str::from(value))].into_iter().collect()
    }

    #[test]
    fn only_the_exclusion_is_offered_for_the_topic_of_a_service() {
        let compacted = configs("cleanup.policy", "compact");
        let cause = |settings: &Configs, name: &str| describe_conflict(settings, name, &compacted, "it exists");
        let defaults = Configs::new();
        let renamed = configs("schemas.topic", "types");

        for name in ["_schemas", "types", "connect-configs", "connect-offsets", "connect-status"] {
            let cause = cause(&renamed, name);
            assert!(cause.contains(name) && cause.ends_with(": add it to topics.exclude"), "{cause}");
        }
        assert!(!describe_conflict(&defaults, "_schemas", &Configs::new(), "it exists").contains("delete"));
        assert_eq!(cause(&defaults, "types"), "it exists: delete it, or add it to topics.exclude");
    }

    #[test]
    fn copy_into_an_empty_topic_is_the_remedy_unless_a_service_uses_it() {
        let cause = |name: &str| describe_empty_conflict(&Configs::new(), "dr", name, &Configs::new());
        assert!(cause("orders").starts_with(EXISTS_EMPTY));
        let schemas = cause("_schemas");
        assert!(!schemas.starts_with(EXISTS_EMPTY) && schemas.contains("add it to topics.exclude"), "{schemas}");
    }
}
