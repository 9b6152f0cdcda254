//! Stops an application whose stores would get input that does not continue what they have read.
//!
//! Deleting a topic deletes its committed offsets, and a reset of offsets replaces their metadata. The task that reads
//! the topic then looks new. So the evidence is in the commits of the tasks with the stores, which may be behind a
//! repartition topic.

use std::collections::BTreeSet;

use super::error::Fault;
use super::instance::Instance;
use super::lost_state::{Commits, stop_unless_accepted};
use super::topics::Topics;
use crate::task::TopicMark;
use crate::topology::Plan;

/// The source topics whose records reach a changelog of this sub-topology.
pub(super) fn sources_of_state(plan: &Plan, subtopology: usize) -> BTreeSet<&str> {
    let changelogs = plan.subtopologies[subtopology].stores.iter().filter_map(|store| plan.stores[store.0].changelog);
    changelogs.flat_map(|changelog| plan.sources_of(changelog)).collect()
}

/// Fails if a task's stores were built from an earlier topic with the name of a source topic. `saved` returns a topic's
/// mark in the task's last commit.
pub(super) fn check_recreated(
    instance: &Instance,
    subtopology: usize,
    topics: &Topics,
    saved: impl Fn(&str) -> Option<TopicMark>,
) -> Result<(), Fault> {
    for source in sources_of_state(&instance.plan, subtopology) {
        if saved(source).is_some_and(|mark| !mark.has_id(topics[source].id)) {
            let problem = format!("input topic {source} was recreated, and the stores still have its former records");
            stop_unless_accepted(instance, &problem)?;
        }
    }
    Ok(())
}

/// Fails if another program has set the offsets of a source topic, and a store has kept its rows.
///
/// This runs only at the start, and needs all partitions to be reset. After a reset of the whole application, one task
/// may fill a store before another has made its first commit.
pub(super) fn check_reset_offsets(instance: &Instance, commits: &Commits) -> Result<(), Fault> {
    // At-least-once processing allows input to count twice.
    if !instance.config.is_exactly_once() {
        return Ok(());
    }
    let is_reset = |source: &&str| {
        let mut own = commits.iter().filter(|(input, _)| &*input.topic == *source).peekable();
        own.peek().is_some() && own.all(|(_, commit)| commit.metadata.is_empty())
    };

    let plan = &instance.plan;
    for store in &plan.stores {
        let Some(changelog) = store.changelog else { continue };
        let Some(source) = plan.sources_of(changelog).into_iter().find(is_reset) else { continue };
        let name = &plan.topics[changelog.0].name;
        // The group keeps the offsets of former inputs, which a reset of the application leaves alone.
        let own = commits.iter().filter(|(input, _)| plan.topics.iter().any(|topic| *topic.name == *input.topic));
        let mut marks = own.filter_map(|(_, commit)| instance.any_saved_mark(&commit.metadata, name));
        if marks.any(|mark| mark.end > 0) {
            let problem = format!(
                "the offsets of input topic {source} were reset, but store {} has kept its rows, so input that is read \
                 again would count twice",
                store.name
            );
            stop_unless_accepted(instance, &problem)?;
        }
    }
    Ok(())
}
