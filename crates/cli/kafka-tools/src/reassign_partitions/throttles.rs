//! Replication throttles (KIP-73): they are set with a plan, and removed when it is complete.

use std::collections::{BTreeMap, BTreeSet};

use client_commands::partitions::reassign::Plan;
use terminal::exit::Failure;
use terminal::output::list;
use types::TopicPartition;
use vltava_client::{Admin, AdminError, ConfigChange, ConfigResource, Execution, Reassignment, RequestError};

use super::{Directories, ReassignPartitions};
use crate::printed::{Printed, message};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The sources and the destinations of a partition's move.
#[derive(Default)]
struct Route {
    sources: BTreeSet<i32>,
    destinations: BTreeSet<i32>,
}

/// Sets the throttles for replication between brokers and for moves between log directories. A negative rate, which is
/// the flags' default, leaves that throttle unchanged.
///
/// `moving` has the reassignments in progress, `plan` the new replicas, and `current` the present replicas of the
/// plan's partitions. `directories` has the replicas that move to another log directory.
pub(super) async fn set(
    tool: &ReassignPartitions,
    admin: &Admin,
    moving: &BTreeMap<TopicPartition, Reassignment>,
    plan: &Plan,
    current: &Plan,
    directories: &Directories,
    printed: &mut Printed,
) -> Result<(), Failure> {
    if tool.throttle >= 0 {
        // A throttle has two parts: each topic lists its throttled replicas, and each broker has the rate. Setting a
        // topic's list replaces it, so the routes include the moves that are already in progress.
        let routes = routes(moving, plan, current);
        alter(admin, topic_changes(&routes)).await?;
        let brokers: BTreeSet<i32> =
            routes.values().flat_map(|route| route.sources.iter().chain(&route.destinations)).copied().collect();
        let rate = tool.throttle.to_string();
        let changes = || vec![ConfigChange::set(LEADER_RATE, &rate), ConfigChange::set(FOLLOWER_RATE, &rate)];
        alter(admin, brokers.into_iter().map(|id| (ConfigResource::broker(id), changes())).collect()).await?;
        printed.line(format!("The inter-broker throttle limit was set to {rate} B/s"));
    }
    if tool.replica_alter_log_dirs_throttle >= 0 {
        let brokers: BTreeSet<i32> = directories.keys().map(|replica| replica.broker).collect();
        let rate = tool.replica_alter_log_dirs_throttle.to_string();
        let changes = || vec![ConfigChange::set(DIRECTORY_RATE, &rate)];
        alter(admin, brokers.into_iter().map(|id| (ConfigResource::broker(id), changes())).collect()).await?;
        printed.line(format!("The replica-alter-dir throttle limit was set to {rate} B/s"));
    }
    Ok(())
}

/// The routes of the plan, and of the other reassignments in progress.
fn routes(
    moving: &BTreeMap<TopicPartition, Reassignment>,
    plan: &Plan,
    current: &Plan,
) -> BTreeMap<TopicPartition, Route> {
    let mut routes: BTreeMap<TopicPartition, Route> = BTreeMap::new();
    for (key, running) in moving {
        let sources = running.replicas.iter().filter(|id| !running.adding.contains(id)).copied().collect();
        routes.insert(key.clone(), Route { sources, destinations: running.adding.iter().copied().collect() });
    }
    for (key, target) in plan {
        let route = routes.entry(key.clone()).or_default();
        // A partition that is already moving keeps its sources, because its current replicas include those being added.
        if route.sources.is_empty() {
            route.sources = current.get(key).into_iter().flatten().copied().collect();
        }
        route.destinations = target.iter().filter(|id| !route.sources.contains(id)).copied().collect();
    }
    routes
}

/// The throttled replicas of each topic, as `PARTITION:BROKER` pairs. The sources are throttled as leaders, and the
/// destinations as followers.
fn topic_changes(routes: &BTreeMap<TopicPartition, Route>) -> Vec<(ConfigResource, Vec<ConfigChange>)> {
    let topics: BTreeSet<&str> = routes.keys().map(|key| &*key.topic).collect();
    let changes = topics.into_iter().map(|topic| {
        let of_topic = || routes.range(TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX));
        let pairs = |nodes: fn(&Route) -> &BTreeSet<i32>| {
            let pairs = of_topic()
                .flat_map(|(key, route)| nodes(route).iter().map(move |node| format!("{}:{node}", key.partition)));
            pairs.collect::<BTreeSet<String>>().into_iter().collect::<Vec<_>>().join(",")
        };
        let changes = vec![
            ConfigChange::set(LEADER_REPLICAS, pairs(|route| &route.sources)),
            ConfigChange::set(FOLLOWER_REPLICAS, pairs(|route| &route.destinations)),
        ];
        (ConfigResource::topic(topic), changes)
    });
    changes.collect()
}

/// Removes the throttles of the brokers and of the plan's topics. The brokers of an earlier plan are unknown, so this
/// covers all brokers.
pub(super) async fn clear(admin: &Admin, plan: &Plan, printed: &mut Printed) -> Result<(), Failure> {
    let mut brokers: BTreeSet<i32> = admin.nodes().await?.into_iter().map(|node| node.id).collect();
    // The plan's brokers are added, because one that is down is not among the nodes.
    brokers.extend(plan.values().flatten());
    let ids: Vec<i32> = brokers.iter().copied().collect();
    let plural = if brokers.len() == 1 { "" } else { "s" };
    printed.line(format!("Clearing broker-level throttles on broker{plural} {}", list(&ids)));
    let changes = || [LEADER_RATE, FOLLOWER_RATE, DIRECTORY_RATE].map(ConfigChange::delete).to_vec();
    alter(admin, brokers.into_iter().map(|id| (ConfigResource::broker(id), changes())).collect()).await?;

    let topics: BTreeSet<&str> = plan.keys().map(|key| &*key.topic).collect();
    let plural = if topics.len() == 1 { "" } else { "s" };
    let names: Vec<&str> = topics.iter().copied().collect();
    printed.line(format!("Clearing topic-level throttles on topic{plural} {}", names.join(",")));
    let changes = || [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(ConfigChange::delete).to_vec();
    alter(admin, topics.into_iter().map(|topic| (ConfigResource::topic(topic), changes())).collect()).await
}

/// Skips brokers that are down, with a warning: a broker changes only its own configuration.
async fn alter(admin: &Admin, changes: Vec<(ConfigResource, Vec<ConfigChange>)>) -> Result<(), Failure> {
    for outcome in admin.alter_configs(changes, Execution::Apply).await.into_values() {
        match outcome {
            Ok(()) => {}
            Err(AdminError::Request(RequestError::UnknownNode(id))) => terminal::warn(&format!(
                "broker {id} is down, so its throttle is unchanged: if it returns, run --verify again after the move"
            )),
            Err(error) => return Err(Failure::new(format!("Error: {}", message(&error)))),
        }
    }
    Ok(())
}
