//! Notices that the group's offsets come from another cluster, as after a restore or through a mirror.
//!
//! The topics and the offsets are copied at different moments, so records that were committed after the copy of the
//! offsets would be written again. `rollback` removes their effects if it can. Otherwise this file checks that the
//! repartition topics fit the offsets, and each task checks its changelogs when it opens (`lost_state.rs`).

use std::collections::BTreeSet;
use std::ops::Range;

use tokio::time::Instant;
use vltava_client::{
    CommittedOffset, ConfigResource, DescribeConfigs, ErrorCode, IsolationLevel, OffsetReset, TopicPartition, murmur2,
};

use super::LostState;
use super::clients::{Admin, Consumer, SupervisorAdmin};
use super::error::Fault;
use super::hosted::POSITION_TICK;
use super::instance::Instance;
use super::lost_state::{Commits, stop, stop_unless_accepted};
use super::rollback::{self, Outcome};
use super::tasks::reader_config;
use super::topics;
use crate::task::{Origin, TopicMark};
use crate::topology::TopicKind;

/// A read-only topic configuration that changes with each restore and each failover of the cluster.
const LOSS_ID: &str = "vltava.loss.id";

/// Sets the instance's origin, and returns the group's committed offsets, or none for an application without state. The
/// origin is what each commit saves about its cluster: the cluster id, the loss id, and a number that rises with each
/// move to another cluster. If the last commits are from another cluster, this also rolls the internal topics back to
/// those offsets, or checks them. `describer` is a second client, for the requests that the tests' simulated cluster
/// does not support.
pub(super) async fn check(
    instance: &Instance,
    admin: &Admin,
    describer: &SupervisorAdmin,
    cluster_id: String,
) -> Result<Commits, Fault> {
    // An application without state of its own has nothing that could disagree with its offsets. A global store is
    // filled from its topic, without the group's offsets.
    if instance.plan.stores.iter().all(|store| store.is_global) && internal_topics(instance).next().is_none() {
        instance.origin.get_or_init(|| Origin { cluster_id, ..Origin::default() });
        return Ok(Commits::new());
    }

    let commits = group_offsets(instance, describer).await?;
    let loss_id = loss_id(instance, describer).await;
    // `own` has the commits for the topics that this topology reads. The group may have offsets in others too.
    let inputs: BTreeSet<&str> = instance.subtopologies.iter().flat_map(topics::inputs).map(String::as_str).collect();
    let own = || commits.iter().filter(|(input, _)| inputs.contains(&*input.topic));
    let origins: Vec<Origin> = own().filter_map(|(_, commit)| Origin::read(&commit.metadata)).collect();

    // A local store saves the cluster id and `moves`, and counts as diverged if either changes. A trial failover and a
    // later real one lead to the same cluster, but have different loss ids. So a move adds 1 plus the loss id's hash,
    // which keeps their stores apart.
    let step = 1 + loss_id.as_ref().map_or(0, |id| i64::from(murmur2(id.as_bytes())));
    let moves = origins
        .iter()
        .map(|origin| origin.moves.saturating_add(if origin.cluster_id == cluster_id { 0 } else { step }))
        .max();

    // One commit in this cluster shows that an instance has passed these checks after the move, so they are not
    // repeated.
    let has_moved = !origins.is_empty() && origins.iter().all(|origin| origin.cluster_id != cluster_id);
    // An unchanged loss id means that the move has lost nothing, so the offsets fit the topics.
    let is_exact = loss_id.as_ref().is_some_and(|id| origins.iter().all(|origin| origin.loss_id == *id));
    let origin = Origin { cluster_id, loss_id: loss_id.unwrap_or_default(), moves: moves.unwrap_or(0) };
    instance.origin.get_or_init(|| origin);

    // A commit's metadata has a mark for each topic in use, under a hash of the topic's name and the cluster id. So a
    // commit with marks, but none for its own input, is from another cluster. Without an origin, which earlier versions
    // did not save, that cluster is unknown and nothing can be checked.
    let is_unverifiable = |(input, commit): (&TopicPartition, &CommittedOffset)| {
        TopicMark::read(&commit.metadata).next().is_some()
            && instance.any_saved_mark(&commit.metadata, &input.topic).is_none()
    };
    if origins.is_empty() && own().any(is_unverifiable) {
        tracing::warn!(
            "an earlier version committed the offsets in another cluster, so the state cannot be compared with them; \
             after a restore or a failover, reset the application if its state must be exact"
        );
    }

    if has_moved {
        // The repartition topics are checked here unless a rollback has made them fit.
        if is_exact || !roll_back(instance).await? {
            check_repartition_topics(instance, admin, describer, &commits, is_exact).await?;
        }
        if !is_exact {
            tracing::warn!(
                former_cluster = origins[0].cluster_id,
                "the offsets were restored or mirrored from another cluster. Results after them are written again, and \
                 without exactly-once processing the stores may count those records twice"
            );
        }
    }
    Ok(commits)
}

/// Returns whether the internal topics are now known to fit the offsets.
/// It is false if the other checks must decide, or if the rollback is impossible and `state.lost.action`
/// allows continuing.
async fn roll_back(instance: &Instance) -> Result<bool, Fault> {
    match rollback::run(instance).await? {
        Outcome::Done => Ok(true),
        Outcome::Unknown => Ok(false),
        Outcome::Impossible(cause) => {
            let problem =
                format!("the offsets come from another cluster, and the state cannot return to them: {cause}");
            stop_unless_accepted(instance, &problem).map(|()| false)
        }
    }
}

fn internal_topics(instance: &Instance) -> impl Iterator<Item = &str> {
    instance.plan.topics.iter().filter(|topic| topic.kind != TopicKind::External).map(|topic| &*topic.name)
}

/// All committed offsets of the application's group. Partitions with an error are left out, and a new group has none.
async fn group_offsets(instance: &Instance, admin: &SupervisorAdmin) -> Result<Commits, Fault> {
    let all_partitions = None;
    match admin.list_group_offsets(&instance.id, all_partitions).await {
        Ok(listed) => Ok(listed.into_iter().filter_map(|(input, commit)| Some((input, commit.ok()??))).collect()),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Commits::new()),
        Err(error) => Err(Fault::rejected(&format!("cannot read the offsets of group {}: {error}", instance.id))),
    }
}

/// Returns `None` if no internal topic can be described.
/// The id is empty if no topic has one, as before the first restore or failover.
async fn loss_id(instance: &Instance, admin: &SupervisorAdmin) -> Option<String> {
    let resources: Vec<_> = internal_topics(instance).map(ConfigResource::topic).collect();
    let described = admin.describe_configs(resources, DescribeConfigs::default()).await;
    let values =
        described.into_values().flatten().map(|entries| entries.into_iter().find(|entry| entry.name == LOSS_ID));
    // The empty id sorts first, so `max` prefers a topic that has one.
    values.map(|entry| entry.and_then(|entry| entry.value).unwrap_or_default()).max()
}

/// Checks that the repartition topics fit offsets from another cluster. A problem stops the instance, unless
/// `state.lost.action` allows it. `is_exact` means that the switch to this cluster has lost nothing, as after the
/// `promote` of a mirror.
async fn check_repartition_topics(
    instance: &Instance,
    admin: &Admin,
    describer: &SupervisorAdmin,
    commits: &Commits,
    is_exact: bool,
) -> Result<(), Fault> {
    let read = instance.subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
    let names: BTreeSet<String> = read.map(|topic| topic.name.clone()).collect();
    // The filter selects the topics for which `look_up` waits a moment if they are missing.
    let found = topics::look_up(admin, names.clone(), |_| true).await?;

    // A missing topic is a problem only if a commit has a mark for it, which shows that the topic was in use.
    let was_written =
        |name: &str| commits.values().any(|commit| instance.any_saved_mark(&commit.metadata, name).is_some());
    let missing = names.iter().filter(|name| !found.contains_key(*name) && was_written(name));
    let mut problems: Vec<_> = missing.map(|name| format!("repartition topic {name} is missing")).collect();

    let mut partitions = Vec::new();
    for (name, topic) in &found {
        partitions.extend((0..topic.partitions).map(|number| TopicPartition::new(name.as_str(), number)));
    }

    // `rewound` collects the offsets that are beyond the end of their topic, lowered to that end. With exactly-once, a
    // single unread record is a problem too, because its writer may send it again.
    let mut rewound = Vec::new();
    for (partition, range) in topics::ranges(admin, partitions).await? {
        let offset = commits.get(&partition).map_or(range.start, |commit| commit.offset);
        if offset > range.end {
            problems.push(format!("repartition topic {partition} ends at {}, before the offset {offset}", range.end));
            let commit = CommittedOffset { offset: range.end, ..commits[&partition].clone() };
            rewound.push((partition, commit));
        } else if !is_exact
            && instance.config.is_exactly_once()
            && committed_records(instance, &partition, offset.max(range.start)..range.end, 1).await?.0 > 0
        {
            problems.push(format!("repartition topic {partition} has records that may be newer than the offsets"));
        }
    }

    let Some(problem) = problems.first() else { return Ok(()) };
    if instance.config.lost_state == LostState::Stop {
        // The records may be those of an instance that has started at the same time. A new commit in this cluster
        // shows that, and that instance has passed the checks.
        let is_here = |commit: &CommittedOffset| {
            Origin::read(&commit.metadata).is_some() && instance.moved_from(&commit.metadata).is_none()
        };
        let latest = group_offsets(instance, describer).await?;
        if latest.iter().any(|(input, commit)| is_here(commit) && commits.get(input) != Some(commit)) {
            return Ok(());
        }
        return Err(stop(instance, &format!("the offsets come from another cluster, and {problem}")));
    }
    tracing::warn!("{problem}; continuing as `state.lost.action` allows");
    // Otherwise the tasks would skip the new records up to their former offsets.
    if !rewound.is_empty() {
        describer.alter_group_offsets(&instance.id, rewound).await?.into_values().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// Counts the committed records in a range, up to `limit` or a little more. Also returns the offset of the last one.
/// Records behind an open transaction are not counted.
pub(super) async fn committed_records(
    instance: &Instance,
    partition: &TopicPartition,
    range: Range<i64>,
    limit: i64,
) -> Result<(i64, Option<i64>), Fault> {
    if range.is_empty() {
        return Ok((0, None));
    }

    let config = reader_config(instance).isolation_level(IsolationLevel::ReadCommitted);
    let mut consumer = Consumer::new(config.offset_reset(OffsetReset::Earliest))?;
    // The last stable offset, so that a zombie's open transaction does not block the thread.
    let stable = consumer.end_offsets(vec![partition.clone()]).await?;
    let end = stable.get(partition).map_or(range.end, |stable| range.end.min(*stable));
    consumer.assign([partition.clone()])?;
    consumer.seek(partition, range.start)?;

    let deadline = Instant::now() + instance.config.task_timeout;
    let mut count = 0;
    let mut last = None;
    while count < limit && consumer.positions().get(partition).map_or(range.start, |position| position.offset) < end {
        if Instant::now() >= deadline {
            return Err(Fault::Retry(format!("cannot read {partition} within `task.timeout.ms`")));
        }
        for record in consumer.poll(POSITION_TICK).await?.iter().filter(|record| record.offset < end) {
            count += 1;
            last = Some(record.offset);
        }
    }
    Ok((count, last))
}
