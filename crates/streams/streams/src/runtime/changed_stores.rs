//! Compares the stores of the topology with the definitions that the group's commits have saved.
//!
//! A store's definition lists its aspects, such as its operator, windows and codecs. A commit's metadata also has a
//! mark for each internal topic that it relies on, with the topic's start and end offsets.

use std::collections::BTreeSet;

use super::StreamsError;
use super::error::Fault;
use super::instance::Instance;
use super::lost_state::{Commits, reset_command};
use crate::task::CommitMetadata;
use crate::topology::{Definition, TopicId, TopicKind};

/// The metadata of a commit has 3072 bytes before Base64. This leaves space for the other entries.
const MAX_DEFINITION_BYTES: usize = 2800;
/// A store's mark, its position and its stream time.
const STORE_OVERHEAD_BYTES: usize = 110;

/// Runs before the instance joins its group. Only all commits together show that a store was renamed.
/// Fails if a store has changed, seems to be renamed, or lacks earlier input, unless `state.changed.action` accepts it.
/// `commits` has the group's committed offset and metadata for each input partition.
pub(super) fn check_application(instance: &Instance, commits: &Commits) -> Result<(), Fault> {
    warn_of_size(instance);
    let metadata = last_metadata(instance, commits);
    let current: Vec<_> = instance.plan.subtopologies.iter().flat_map(|subtopology| &subtopology.definitions).collect();
    // The mark of a store's changelog, even if the commit was made in another cluster.
    let mark =
        |metadata: &str, store: &str| instance.any_saved_mark(metadata, &format!("{}-{store}-changelog", instance.id));

    // A store whose changelog ends at 0 has no rows yet. `of_empty_store` keeps only its layout, such as key-value or
    // windowed, which must stay the same because it decides the changelog's configuration.
    let mut empty = BTreeSet::new();
    let mut saved = BTreeSet::new();
    for &text in &metadata {
        for definition in Definition::read(text) {
            match mark(text, &definition.store).is_some_and(|mark| mark.end == 0) {
                true => empty.insert(definition.of_empty_store()),
                false => saved.insert(definition),
            };
        }
    }

    let old_names: BTreeSet<&str> = saved.iter().map(|definition| definition.store.as_str()).collect();
    let new_names: BTreeSet<&str> = current.iter().map(|definition| definition.store.as_str()).collect();
    // A commit by version 0.1 of this library, or one without space for a definition, still has the store's mark.
    // A store with a mark is therefore not new.
    let is_new = |store: &&str| !old_names.contains(*store) && metadata.iter().all(|text| mark(text, store).is_none());
    let removed = Vec::from_iter(old_names.difference(&new_names).copied()).join(", ");
    let added = Vec::from_iter(new_names.iter().copied().filter(is_new)).join(", ");

    let mut problems = changes(&(&saved | &empty), &current);
    match (removed.is_empty(), added.is_empty()) {
        // One store is gone and another is new, which looks like a rename that would lose the state.
        (false, false) => problems.push(format!("store {removed} is gone, and store {added} would start empty")),
        (false, true) => tracing::warn!("store {removed} is no longer used; delete its changelog if it is not needed"),
        (true, _) => {
            for store in instance.plan.stores.iter().filter(|store| is_new(&store.name.as_str())) {
                if store.changelog.is_some_and(|changelog| has_missed_input(instance, commits, changelog)) {
                    problems
                        .push(format!("store {} is new, and lacks the input that was already processed", store.name));
                }
            }
        }
    }

    if instance.config.accepts_changed_stores {
        for problem in problems.iter() {
            tracing::warn!("{problem}; continuing as `state.changed.action` allows");
        }
    }
    for warning in doubts(&saved, &current) {
        tracing::warn!("{warning}. Its rows stay as they are; `{}` computes them again", reset_command(instance));
    }
    decide(instance, &problems)
}

/// Runs before a task opens, because an instance with another topology may have committed since the start.
pub(super) fn check_task(instance: &Instance, subtopology: usize, saved: &BTreeSet<Definition>) -> Result<(), Fault> {
    let current: Vec<_> = instance.plan.subtopologies[subtopology].definitions.iter().collect();
    decide(instance, &changes(saved, &current))
}

/// Whether a task has processed records that would now reach an internal topic, before the topology had that topic.
/// The commits of other programs have no marks, and prove nothing.
fn has_missed_input(instance: &Instance, commits: &Commits, topic: TopicId) -> bool {
    let plan = &instance.plan;
    let has_mark = |metadata: &str, id: TopicId| instance.any_saved_mark(metadata, &plan.topics[id.0].name).is_some();
    plan.inputs_of(topic).any(|input| {
        let mut own = commits.iter().filter(|(partition, _)| *partition.topic == *plan.topics[input.0].name);
        let was_read_without_it = own.any(|(_, commit)| {
            let metadata = commit.metadata.as_str();
            commit.offset > 0
                && has_mark(metadata, input)
                && !has_mark(metadata, topic)
                && !CommitMetadata::may_lack_marks(metadata)
        });
        was_read_without_it
            || (plan.topics[input.0].kind != TopicKind::External && has_missed_input(instance, commits, input))
    })
}

/// Follows the commits from the source topics through the repartition topics that they have marked. The group also
/// keeps the offsets of topics that are no longer used.
/// Returns the metadata of the commits that were reached.
fn last_metadata<'a>(instance: &Instance, commits: &'a Commits) -> Vec<&'a str> {
    let sources = instance.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics);
    let mut pending: Vec<&str> = sources.map(String::as_str).collect();
    let mut unseen: BTreeSet<&str> = commits.keys().map(|input| &*input.topic).collect();
    let mut found = Vec::new();
    while let Some(topic) = pending.pop() {
        unseen.remove(topic);
        for (_, commit) in commits.iter().filter(|(input, _)| &*input.topic == topic) {
            found.push(commit.metadata.as_str());
            // A topic that this commit has marked is in use, so its commits are followed too.
            pending.extend(unseen.extract_if(.., |name| instance.any_saved_mark(&commit.metadata, name).is_some()));
        }
    }
    found
}

/// Pairs each saved definition with the current one of its store.
fn pairs<'a>(saved: &'a BTreeSet<Definition>, current: &[&'a Definition]) -> Vec<(&'a Definition, &'a Definition)> {
    let with_current = |old: &'a Definition| Some((old, *current.iter().find(|new| new.store == old.store)?));
    saved.iter().filter_map(with_current).collect()
}

/// Describes the differences that make a store's rows invalid.
fn changes(saved: &BTreeSet<Definition>, current: &[&Definition]) -> Vec<String> {
    let mut found = BTreeSet::new();
    for (old, new) in pairs(saved, current) {
        for (aspect, value) in new.aspects.iter().filter(|(aspect, _)| *aspect != Definition::INTERPRETER) {
            let change = match old.aspects.get(aspect) {
                Some(earlier) if earlier == value => continue,
                Some(_) if aspect == Definition::FUNCTION && !old.has_interpreter_of(new) => continue,
                Some(_) if aspect == Definition::FUNCTION => "with another function".to_owned(),
                Some(earlier) => format!("with {aspect} `{earlier}`, but now has `{value}`"),
                None if old.has_only_layout() => continue,
                None => format!("without {aspect}"),
            };
            found.insert(format!("store {} was built {change}", new.store));
        }
    }
    found.into_iter().collect()
}

/// Describes the functions that differ, but cannot be compared because another interpreter has compiled them.
fn doubts(saved: &BTreeSet<Definition>, current: &[&Definition]) -> BTreeSet<String> {
    let is_doubtful = |(old, new): &(&Definition, &Definition)| {
        let functions = old.aspects.get(Definition::FUNCTION).zip(new.aspects.get(Definition::FUNCTION));
        functions.is_some_and(|(earlier, now)| earlier != now) && !old.has_interpreter_of(new)
    };
    let doubtful = pairs(saved, current).into_iter().filter(is_doubtful);
    doubtful.map(|(old, _)| format!("store {} was built with another function or interpreter", old.store)).collect()
}

/// Stops the instance if there are problems, unless `state.changed.action` accepts them.
fn decide(instance: &Instance, problems: &[String]) -> Result<(), Fault> {
    if problems.is_empty() || instance.config.accepts_changed_stores {
        return Ok(());
    }
    // A reset does not reach stores on disk that have no changelog, so the remedy must also name their directory.
    let is_local =
        instance.plan.stores.iter().any(|store| store.changelog.is_none() && !store.in_memory && !store.is_global);
    let local = if is_local { ", delete their `state.dir`" } else { "" };
    Err(Fault::Fatal(StreamsError::ChangedStore(format!(
        "{}. To keep the state, undo the change. To compute it again from the input, use a new application id, or stop \
         all instances{local} and run `{}`. To continue with the stores as they are, run once with \
         `state.changed.action=accept`; a store with a new name then starts empty. On Apache Kafka, a streams group \
         keeps its first topology, so also set `group.protocol=classic` unless the application id is new",
        problems.join("; "),
        reset_command(instance)
    ))))
}

/// Warns if the definitions of a sub-topology's stores may not fit into the metadata of a commit.
fn warn_of_size(instance: &Instance) {
    for (index, subtopology) in instance.plan.subtopologies.iter().enumerate() {
        // The first part of `entry` is the definition's text, as the metadata stores it.
        let bytes: usize =
            subtopology.definitions.iter().map(|definition| definition.entry().0.len() + STORE_OVERHEAD_BYTES).sum();
        if bytes > MAX_DEFINITION_BYTES {
            tracing::warn!(
                subtopology = index,
                "a commit cannot describe so many stores, so a change of the last ones may go unnoticed; move some \
                 behind a `repartition`"
            );
        }
    }
}
