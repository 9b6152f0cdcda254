//! Finds the partition whose leader a task cannot use.
//!
//! Clients retry such a leader without an error, and continue with the other partitions. So the worker asks each leader
//! itself, with the settings of the task's own client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conditions::Condition;
use conditions::table::services::TASK_STALLED;
use connect_api::TopicPartition;
use futures_util::future::join_all;
use parking_lot::Mutex;
use vltava_client::{Admin, AdminError, IsolationLevel, OffsetSpec, TopicDescription};

use super::Target;
use super::control::Control;
use super::monitor::Monitor;

const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const UNREACHABLE_ADVICE: &str = "check that the broker runs, and for a firewall between it and the worker";

/// Returns a `TASK_STALLED` condition if a partition that the task needs has no leader, or its leader does not respond.
/// A condition is a problem that the cluster's health reports, and `monitor` builds those of this task. `is_wanted`
/// selects the needed partitions of `topics`. Only the first obstacle is returned.
pub(super) async fn find_obstacle(
    admin: &Admin,
    monitor: &Monitor,
    topics: &[&TopicDescription],
    is_wanted: impl Fn(&TopicPartition) -> bool,
) -> Option<Condition> {
    // The probe tests the broker and not the partition, so one partition for each leader is enough.
    let mut by_leader = BTreeMap::new();
    for topic in topics {
        for described in &topic.partitions {
            let partition = TopicPartition::new(topic.name.as_str(), described.partition);
            match described.leader {
                _ if !is_wanted(&partition) => {}
                Some(leader) => _ = by_leader.entry(leader).or_insert(partition),
                None => return Some(monitor.offline_condition(&topic.name)),
            }
        }
    }

    // `within` returns the same client with this timeout for each call.
    let admin = admin.within(CHECK_TIMEOUT);
    let mut probes = Vec::new();
    for partition in by_leader.values() {
        probes.push(is_silent(&admin, partition.clone()));
    }
    // The results are in the order of `by_leader`. If all leaders respond, there is no obstacle.
    let position = join_all(probes).await.into_iter().position(|is_silent| is_silent)?;
    let (leader, partition) = by_leader.into_iter().nth(position)?;
    let cause = format!("it gets no response from broker {leader}, which leads {partition}; {UNREACHABLE_ADVICE}");
    Some(monitor.condition(&TASK_STALLED, &cause))
}

/// Whether the partition's leader cannot be reached, or does not respond to ListOffsets in time.
async fn is_silent(admin: &Admin, partition: TopicPartition) -> bool {
    let listed = admin.list_offsets([(partition, OffsetSpec::Latest)], IsolationLevel::ReadUncommitted).await;
    // An error code shows that the leader responds, even if the retries after it have timed out.
    listed.into_values().any(|outcome| match outcome {
        Err(AdminError::TimedOut { last, .. }) => !matches!(last.as_deref(), Some(AdminError::Refused { .. })),
        Err(AdminError::Request(_)) => true,
        _ => false,
    })
}

/// Holds a condition while a sink cannot read one of its `partitions`, and never returns.
pub(super) async fn watch_sink(admin: Admin, control: Arc<Control>, partitions: Arc<Mutex<BTreeSet<TopicPartition>>>) {
    // The raiser keeps the condition that it was last given, and `None` clears it.
    let raiser = control.monitor.conditions.raiser();
    let mut had_obstacle = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A paused task needs no leader.
        let wanted = if control.target() == Target::Run { partitions.lock().clone() } else { BTreeSet::new() };
        let names = BTreeSet::from_iter(wanted.iter().map(|partition| partition.topic.to_string()));
        let described = admin.describe_topics(names).await;
        let topics = Vec::from_iter(described.values().flatten());
        let obstacle = find_obstacle(&admin, &control.monitor, &topics, |partition| wanted.contains(partition)).await;

        // A failover ends before the second check, so only an obstacle in two checks in a row is reported.
        let was_found_before = std::mem::replace(&mut had_obstacle, obstacle.is_some());
        raiser.set(obstacle.filter(|_| was_found_before));
    }
}
