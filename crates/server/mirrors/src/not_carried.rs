//! Names the applications' state that a mirror does not carry: as conditions beforehand, and in the notes of a switch.
//!
//! A switch ends the copying and makes the mirrored topics writable. A topic is omitted if a copied group's application
//! keeps state in it, but the mirror does not select it.

use std::collections::BTreeMap;
use std::sync::Arc;

use conditions::Condition;
use conditions::table::state::{GROUP_CONFIGS_NOT_MIRRORED, STATE_NOT_MIRRORED};
use config::Scope;
use metadata::ConfigResource;
use metadata::state::StateTopic;
use types::Str;

use super::Mirrors;
use super::group_state::{CONFIG_ERROR, LACKS_OFFSETS, OMITTED_TOPICS, REJECTED_KEY};
use super::patterns::Patterns;
use super::view::{LocalTopic, MirrorState, View};

/// Keeps the conditions of one mirror raised at its coordinator.
pub(super) async fn watch(mirrors: Arc<Mirrors>, name: Str) {
    let raiser = mirrors.parts.logs.conditions.raiser();
    loop {
        // This completes at the next image. It is created first, so that no change during the check is missed.
        let changed = mirrors.next_image();
        let image = mirrors.image();
        let has_groups = mirrors.is_coordinator(&image) && image.mirrored_groups(&name).next().is_some();
        let view = has_groups.then(|| View::of(image, &name)).filter(|view| view.state() != MirrorState::Stopped);
        // `set` also clears all other conditions, so an empty list clears everything.
        raiser.set(view.map(|view| conditions(&view)).unwrap_or_default());
        changed.await;
    }
}

/// The omitted topics, each with a group that needs it.
fn omitted(view: &View) -> BTreeMap<&str, &str> {
    let mut topics = BTreeMap::new();
    for (id, stored) in view.image.mirrored_groups(&view.name) {
        topics.extend(stored.get(OMITTED_TOPICS).into_iter().flat_map(|list| list.split(',')).map(|name| (name, id)));
    }
    // The stored lists may name a topic that the mirror has added since.
    topics.retain(|name, _| !view.topics.contains_key(*name));
    topics
}

/// What an application suffers without this topic. A name that shows no known kind is that of a dead letter topic.
fn effect(topic: &str) -> &'static str {
    StateTopic::named(topic).unwrap_or(StateTopic::DeadLetters).effect_of_loss()
}

/// One condition for each omitted topic, and one for each group whose configs are not copied. `with` fills a
/// placeholder in the condition's remedy.
fn conditions(view: &View) -> Vec<Condition> {
    // An operator who has excluded a topic explicitly gets no condition for it.
    let excluded = view.stored.get("topics.exclude").and_then(|list| Patterns::parse("topics.exclude", list).ok());
    let mut topics = omitted(view);
    topics.retain(|name, _| excluded.as_ref().is_none_or(|patterns| !patterns.matches(name)));

    let mut all = Vec::new();
    for (name, id) in topics {
        let pattern = super::patterns::literal(name);
        let cause = format!("group {id} needs it, so after a switch {}", effect(name));
        all.push(STATE_NOT_MIRRORED.because(cause).mirror(&view.name).topic(name).with("pattern", pattern));
    }

    for (id, stored) in view.image.mirrored_groups(&view.name) {
        let Some(error) = stored.get(CONFIG_ERROR) else { continue };
        // The remedy shows an example of a config to set here: the rejected key with its default, if there is one.
        let setting = match stored.get(REJECTED_KEY).and_then(|name| config::find(Scope::Group, name)) {
            Some(key) => format!("{}={}", key.name, key.default_text().unwrap_or_default()),
            None => "share.auto.offset.reset=earliest".to_owned(),
        };
        all.push(GROUP_CONFIGS_NOT_MIRRORED.because(error).mirror(&view.name).group(id).with("setting", setting));
    }
    all
}

/// The notes for a switch of these topics: warnings in the response to the operator who requests it. `view` is the
/// mirror in this cluster's metadata. `is_planned` is true for a promotion, which waits until the copy is complete, and
/// false for a failover.
pub(super) fn notes(view: &View, topics: &[LocalTopic], is_planned: bool) -> Vec<Str> {
    let mut notes = Vec::new();
    for (name, id) in omitted(view) {
        notes.push(format!("not carried: topic {name} of group {id}: {}", effect(name)));
    }

    // `stored` is the mirror's state for a group. It has `CONFIG_ERROR` with the reason why the group's configs are not
    // copied, and `LACKS_OFFSETS` while the start offsets of a share group cannot be copied.
    for (id, stored) in view.image.mirrored_groups(&view.name) {
        let note = |error| format!("not carried: configs of group {id}, so this cluster's apply: {error}");
        notes.extend(stored.get(CONFIG_ERROR).map(note));
        if !is_planned && stored.contains_key(LACKS_OFFSETS) {
            notes.push(format!(
                "not carried: the start offsets of share group {id}, which may skip its backlog or repeat all records: \
                 check them with `vltava groups describe`, and set them with `vltava groups reset-offsets`"
            ));
        }
    }

    // A failover can lose the newest records, which harms some kinds of state topics in particular. These are the
    // topics in which an application keeps its state, and `StateTopic::of` recognizes them by name and configs.
    for name in topics.iter().map(|topic| &topic.image.name).filter(|_| !is_planned) {
        let configs = view.image.configs_of(&ConfigResource::topic(name)).cloned().unwrap_or_default();
        let effect = match StateTopic::of(name, &configs) {
            Some(StateTopic::Schemas) => "a schema that was not copied yet is lost, and new schemas skip its id",
            Some(StateTopic::Changelog) => {
                "the Streams state can be newer than the group's offsets, so input is applied twice; with exactly-once, \
                 Vltava's library rolls the state back and repeats the results, or stops and prints \
                 `vltava kafka-streams-application-reset`"
            }
            Some(StateTopic::ConnectOffsets) => {
                "source connectors can repeat records, or skip those that were not copied yet"
            }
            _ => continue,
        };
        notes.push(format!("{name}: {effect}"));
    }
    notes.into_iter().map(Str::from).collect()
}
