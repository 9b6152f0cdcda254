//! The dependents of a topic, which need it even while it has no traffic: groups, connectors, its table, its mirror,
//! and services with state in it.
//!
//! Each broker reports the groups that it coordinates and the connectors in those partitions of Connect that it
//! leads. Its part is complete if it has searched all such partitions that its metadata gives it.
//!
//! Authorization: the name of a group needs Describe on it, that of a connector on the group `connect-NAME`, and that
//! of a mirror on the cluster. Without that, the caller learns only that one of this kind exists.

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::usage::{Dependent, UsageQuery};
use broker_state::activity::shortened;
use broker_state::node::Node;
use metadata::image::Topic;
use metadata::state::StateTopic;
use metadata::{ClusterImage, ConfigResource};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{CONSUMER_OFFSETS, Str};

/// About the memory of the dependents in one report. Further ones lose their names, which leaves few for each topic.
pub(super) const MAX_BYTES: usize = 8 << 20;
/// About the memory of one dependent without its name.
const DEPENDENT_BYTES: usize = 80;

/// The groups and connectors, before the caller's ACLs apply.
#[derive(Default)]
pub(super) struct Found {
    pub(super) of_topics: BTreeMap<String, BTreeSet<Dependent>>,
    /// Whether every partition that this broker is responsible for was searched, and no partition lacks a leader.
    pub(super) is_complete: bool,
    /// The sum of the leader epochs, each plus one, of all partitions that any broker must search.
    pub(super) leader_epochs: i64,
    /// The ids of Connect's status topics in which connectors were found, each with whether a topic of one was found
    /// too.
    pub(super) status_topics: BTreeMap<String, bool>,
    pub(super) needs_tracking: bool,
}

struct Search<'a> {
    node: &'a Node,
    image: &'a ClusterImage,
    /// The topics whose dependents are requested; `None` means all.
    wanted: Option<BTreeSet<String>>,
    found: Found,
    /// The approximate memory of the dependents that were found so far.
    bytes: usize,
}

/// Searches this broker's coordinators and its partitions of Connect's topics. A failed search has an empty result that
/// is marked as incomplete.
pub(super) async fn find(context: &Context, query: &UsageQuery) -> Found {
    let node = context.node.clone();
    let wanted = query.topics.clone().map(BTreeSet::from_iter);
    let search = move || {
        let image = node.cluster.image();
        let found = Found { is_complete: true, ..Found::default() };
        let mut search = Search { node: &node, image: &image, wanted, found, bytes: 0 };
        search.add_groups();
        search.add_connectors();
        search.found
    };
    tasks::blocking(search).await.unwrap_or_default()
}

impl Search<'_> {
    fn is_wanted(&self, topic: &str) -> bool {
        self.wanted.as_ref().is_none_or(|wanted| wanted.contains(topic)) && self.image.topic(topic).is_some()
    }

    /// Adds a dependent of a wanted topic. Beyond `MAX_BYTES` it keeps only its kind and whether it has members, so
    /// that the set merges it with similar ones.
    fn add(&mut self, topic: &str, kind: &str, name: &str, members: usize) {
        if !self.is_wanted(topic) {
            return;
        }
        self.bytes += DEPENDENT_BYTES + name.len();
        let name = (self.bytes <= MAX_BYTES).then(|| name.to_owned());
        let members = if name.is_some() { members } else { members.min(1) };

        let dependent = Dependent { kind: kind.to_owned(), name, members };
        self.found.of_topics.entry(topic.to_owned()).or_default().insert(dependent);
    }

    /// The partitions of a topic that this broker must search. No broker can search one without a leader.
    fn own_partitions(&mut self, topic: &Topic) -> Vec<i32> {
        let mut own = Vec::new();
        for (number, state) in topic.partitions.iter() {
            self.found.is_complete &= state.has_leader();
            // The caller compares this sum between brokers. If it differs, a partition has moved, and neither broker
            // may have searched it.
            self.found.leader_epochs += i64::from(state.leader_epoch) + 1;
            if state.leader == self.node.id {
                own.push(*number);
            }
        }
        own
    }

    /// Adds each group that this broker coordinates to the topics that it reads or has offsets in.
    fn add_groups(&mut self) {
        let node = self.node;
        let image = self.image;
        let Some(offsets) = image.topic(CONSUMER_OFFSETS) else { return };
        let coordinators = &node.broker().groups;

        for number in self.own_partitions(offsets) {
            // `None` means that the partition's coordinator is not loaded on this broker.
            let ids = coordinators.group_ids(number);
            self.found.is_complete &= ids.is_some();

            // Each group takes the coordinator's lock again, so that commits and heartbeats do not wait for the scan.
            for id in ids.unwrap_or_default() {
                // `look_at` finds the group's coordinator by hashing the id over the partitions. It passes that
                // coordinator's replicated state, `ledger`, and its in-memory state, `soft`, or returns `None` if it
                // was unloaded meanwhile. A group that was deleted meanwhile has no overview.
                let read = coordinators.look_at(&id, offsets.partitions.len(), |ledger, soft| {
                    let members = ledger.overview(soft, &id).map_or(0, |(_, members)| members);
                    let is_wanted = |topic: &str| self.is_wanted(topic);
                    Some((
                        ledger.read_topics(soft, &id, &is_wanted),
                        ledger.members_topics(soft, &id, &is_wanted),
                        members,
                    ))
                });
                self.found.is_complete &= read.is_some();

                // `of_members` has the topics that members subscribe to or are assigned, and `topics` also those with
                // only committed offsets. In the latter, the group counts as having no members.
                let (topics, of_members, members) = read.unwrap_or_default();
                for topic in &topics {
                    self.add(topic, Dependent::GROUP, &id, if of_members.contains(topic) { members } else { 0 });
                }
            }
        }
    }

    /// Adds the connectors that are recorded in the partitions of Connect's topics which this broker leads.
    fn add_connectors(&mut self) {
        let node = self.node;
        let image = self.image;
        // Only compacted topics are searched, because a Connect worker does not start with another policy.
        let may_be_of_connect = |name: &Str| {
            let policy = image.config(&ConfigResource::topic(name), "cleanup.policy");
            policy.is_some_and(|policy| policy.trim() == "compact") && !types::is_internal(name)
        };

        let mut led = Vec::new();
        for topic in image.topics().filter(|topic| may_be_of_connect(&topic.name)) {
            let local = node.broker().partitions.topic_by_id(topic.id);
            for number in self.own_partitions(topic) {
                let partition =
                    local.as_ref().and_then(|local| local.partition(number)).filter(|partition| partition.is_leader());
                self.found.is_complete &= partition.is_some();
                led.extend(partition);
            }
        }

        // A connector has no members.
        let mut add = |topic: &str, connector: &str| self.add(topic, Dependent::CONNECTOR, connector, 0);
        let scanned = node.activity.connector_topics.for_each(&led, image, node.clock.now_ms(), &mut add);
        self.found.is_complete &= scanned.is_complete;
        // True if a connector may use topics that its configuration does not name.
        self.found.needs_tracking = scanned.needs_tracking;
        self.found.status_topics =
            scanned.status_topics.into_iter().map(|(id, partitions)| (id.to_string(), partitions)).collect();
    }
}

/// A topic's dependents as the caller may see them: those that were `found`, and those that the metadata shows.
pub(super) fn visible(
    context: &Context,
    image: &ClusterImage,
    topic: &Str,
    found: BTreeSet<Dependent>,
) -> Vec<Dependent> {
    let mut visible = BTreeSet::new();
    for dependent in found.into_iter().chain(of_metadata(image, topic)) {
        let name = dependent.name.as_deref().unwrap_or_default();
        let may_describe = |resource| context.would_allow(Operation::Describe, resource);
        let connector_group = format!("connect-{name}");
        let is_visible = match dependent.kind.as_str() {
            // The dependent has lost its name to the memory limit.
            _ if dependent.name.is_none() => false,
            Dependent::GROUP => may_describe(Resource::group(name)),
            // An administrator has Alter on the cluster, and so could grant itself the permission.
            Dependent::CONNECTOR => may_describe(Resource::group(&connector_group)) || context.is_administrator(),
            Dependent::MIRROR => may_describe(Resource::CLUSTER),
            // A table and a state carry only the topic's own name.
            _ => true,
        };

        // Hidden ones of the same kind become one.
        let members = if is_visible { dependent.members } else { dependent.members.min(1) };
        let name = is_visible.then(|| shortened(name).to_owned());
        visible.insert(Dependent { kind: dependent.kind, name, members });
    }
    visible.into_iter().collect()
}

/// The dependents that need no search: the topic's table, the mirror that copies it, and a service with state in it.
fn of_metadata(image: &ClusterImage, topic: &Str) -> Vec<Dependent> {
    let configs = image.configs_of(&ConfigResource::topic(topic));
    let table = configs.and_then(|configs| configs.get("vltava.table.enable"));
    let has_table = table.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    // The topic's name or its configs can show that it holds state.
    let state = StateTopic::named(topic).or_else(|| StateTopic::of(topic, configs?));

    let named = |kind: &str, name: &str| Dependent { kind: kind.to_owned(), name: Some(name.to_owned()), members: 0 };
    let mut dependents = Vec::new();
    if has_table {
        dependents.push(named(Dependent::TABLE, topic));
    }
    // A topic is read-only while a mirror copies it from another cluster.
    dependents.extend(image.read_only_topic(topic).map(|mirrored| named(Dependent::MIRROR, mirrored.mirror())));
    // A leading underscore also counts as a sign that a service reads the topic when it starts.
    if state.is_some() || topic.starts_with('_') {
        dependents.push(named(Dependent::STATE, topic));
    }
    dependents
}
