//! What needs a topic even while it has no traffic: groups, connectors, its table, its mirror, and services with state in it.
//!
//! Each broker reports the groups that it coordinates and the connectors in the status partitions that it leads.
//!
//! Authorization: the name of a group needs Describe on it, that of a connector on the group `connect-NAME`, and that of a
//! mirror on the cluster. Without that, the caller learns only that one of this kind exists.

use std::collections::{BTreeMap, BTreeSet};

use broker_state::activity::{is_status_topic, shortened};
use broker_state::node::Node;
use metadata::state::StateTopic;
use metadata::{ClusterImage, ConfigResource};
use request_path::request::Context;
use security::{Operation, Resource};
use traffic::usage::{Dependent, UsageQuery};
use types::{CONSUMER_OFFSETS, Str, Uuid};

/// About the memory of the dependents in one report. A report that would exceed it is incomplete.
pub(super) const MAX_BYTES: usize = 8 << 20;
/// About the memory of one dependent without its name.
const DEPENDENT_BYTES: usize = 80;

/// The groups and connectors, before the caller's ACLs apply.
#[derive(Default)]
pub(super) struct Found {
    pub(super) of_topics: BTreeMap<String, Vec<Dependent>>,
    pub(super) is_complete: bool,
}

struct Search<'a> {
    node: &'a Node,
    image: &'a ClusterImage,
    wanted: Option<BTreeSet<String>>,
    found: Found,
    bytes: usize,
}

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
    fn add(&mut self, topic: &str, kind: &str, name: &str, members: usize) {
        if self.wanted.as_ref().is_some_and(|wanted| !wanted.contains(topic)) {
            return;
        }
        self.bytes += DEPENDENT_BYTES + name.len();
        if self.bytes > MAX_BYTES {
            self.found.is_complete = false;
            return;
        }
        let dependent = Dependent { kind: kind.to_owned(), name: Some(name.to_owned()), members };
        self.found.of_topics.entry(topic.to_owned()).or_default().push(dependent);
    }

    fn add_groups(&mut self) {
        let Some(offsets) = self.image.topic(CONSUMER_OFFSETS) else { return };
        let coordinators = &self.node.broker().groups;
        self.found.is_complete &= offsets.partitions.values().all(|it| it.has_leader()) && !coordinators.is_loading();

        let mut ids = Vec::new();
        coordinators.for_each_group_id(&mut |id| ids.push(id.clone()));
        for id in ids {
            let read = coordinators.look_at(&id, offsets.partitions.len(), |ledger, soft| {
                let mut topic_ids: BTreeSet<Uuid> =
                    ledger.assigned_partitions(soft, &id).iter().map(|it| it.0).collect();
                topic_ids.extend(ledger.share_group(&id).iter().flat_map(|it| it.initialized().iter()).map(|it| *it.0));

                let mut topics: BTreeSet<Str> = ledger.committed_offsets(soft, &id).map(|it| it.0.clone()).collect();
                topics.extend(topic_ids.into_iter().filter_map(|it| Some(self.image.topic_by_id(it)?.name.clone())));
                Some((topics, ledger.overview(soft, &id)?.1))
            });
            let (topics, members) = read.unwrap_or_default();
            topics.iter().for_each(|topic| self.add(topic, Dependent::GROUP, &id, members));
        }
    }

    fn add_connectors(&mut self) {
        let (node, image) = (self.node, self.image);
        let is_compacted = |name: &Str| {
            image.config(&ConfigResource::topic(name), "cleanup.policy").is_some_and(|it| it.contains("compact"))
        };

        let mut led = Vec::new();
        for topic in image.topics().filter(|it| is_status_topic(&it.name) && is_compacted(&it.name)) {
            let local = node.broker().partitions.topic_by_id(topic.id);
            for (number, state) in topic.partitions.iter().filter(|(_, it)| !it.has_leader() || it.leader == node.id) {
                let partition = local.as_ref().and_then(|it| it.partition(*number));
                let readable = partition.filter(|it| state.has_leader() && it.is_leader() && it.knows_high_watermark());
                self.found.is_complete &= readable.is_some();
                led.extend(readable);
            }
        }

        let mut add = |topic: &str, connector: &str| self.add(topic, Dependent::CONNECTOR, connector, 0);
        let is_complete = node.activity.connector_topics.for_each(&led, node.clock.now_ms(), &mut add);
        self.found.is_complete &= is_complete;
    }
}

/// A topic's dependents as the caller may see them: those that were `found`, and those that the metadata shows.
pub(super) fn visible(context: &Context, image: &ClusterImage, topic: &Str, found: Vec<Dependent>) -> Vec<Dependent> {
    let mut visible = BTreeSet::new();
    for dependent in found.into_iter().chain(of_metadata(image, topic)) {
        let name = dependent.name.as_deref().unwrap_or_default();
        let may_describe = |resource| context.would_allow(Operation::Describe, resource);
        let connector_group = format!("connect-{name}");
        let is_visible = match dependent.kind.as_str() {
            Dependent::GROUP => may_describe(Resource::group(name)),
            Dependent::CONNECTOR => may_describe(Resource::group(&connector_group)) || context.is_administrator(),
            Dependent::MIRROR => may_describe(Resource::CLUSTER),
            _ => true,
        };

        // Hidden ones of the same kind become one.
        let members = if is_visible { dependent.members } else { dependent.members.min(1) };
        let name = is_visible.then(|| shortened(name).to_owned());
        visible.insert(Dependent { kind: dependent.kind, name, members });
    }
    visible.into_iter().collect()
}

fn of_metadata(image: &ClusterImage, topic: &Str) -> Vec<Dependent> {
    let configs = image.configs_of(&ConfigResource::topic(topic));
    let table = configs.and_then(|it| it.get("vltava.table.enable"));
    let has_table = table.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    let state = StateTopic::named(topic).or_else(|| StateTopic::of(topic, configs?));

    let named = |kind: &str, name: &str| Dependent { kind: kind.to_owned(), name: Some(name.to_owned()), members: 0 };
    let mut dependents = Vec::new();
    dependents.extend(has_table.then(|| named(Dependent::TABLE, topic)));
    dependents.extend(image.read_only_topic(topic).map(|it| named(Dependent::MIRROR, it.mirror())));
    dependents.extend((state.is_some() || topic.starts_with('_')).then(|| named(Dependent::STATE, topic)));
    dependents
}
