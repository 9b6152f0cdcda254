//! Raises `state-not-backed-up` for Connect's config and offset topics whose names do not show what they are.
//!
//! The controller sees only names and configs. A leader recognizes the records, as it does for `connector-unserved`.

use std::collections::BTreeMap;

use broker_state::activity::ConnectorTopics;
use broker_state::node::Node;
use conditions::Condition;
use conditions::table::state::STATE_NOT_BACKED_UP;
use metadata::image::ConfigResourceType;
use metadata::state::StateTopic;
use types::Uuid;

/// The most partitions that one survey reads.
const MAX_READS: usize = 64;

/// What the compacted topics without a backup hold. A topic is absent until one of its records has decided that.
#[derive(Default)]
pub(super) struct UnnamedState(BTreeMap<Uuid, Option<StateTopic>>);

impl UnnamedState {
    /// One condition for each such topic of which this broker leads a partition. Waits for the disk.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        let Some(broker) = &node.broker else { return Vec::new() };
        if !node.settings.has_store() || !node.settings.get_bool("vltava.backup.enable") {
            return Vec::new();
        }

        let image = node.cluster.image();
        let earlier = std::mem::take(&mut self.0);
        let mut reads = 0;
        let mut found = Vec::new();
        for (resource, configs) in image.configs().iter() {
            let name = resource.name.as_str();
            // A candidate is a compacted topic that its name and configs do not mark as state, and about whose backup
            // the operator has not decided.
            let is_candidate = resource.kind == ConfigResourceType::TOPIC
                && configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
                && !types::is_internal(name)
                && StateTopic::of(name, configs).is_none()
                && StateTopic::is_unprotected(&image, name, configs);
            let Some(topic) = broker.partitions.topic(name).filter(|_| is_candidate) else { continue };

            // Most partitions of an offset topic are empty, so the first one with records is read.
            let partitions = topic.partitions();
            let mut filled = partitions
                .iter()
                .filter(|partition| partition.is_leader() && partition.high_watermark() > partition.local_start());
            let Some(partition) = filled.next() else { continue };
            // `None` is undecided, and `Some(None)` a topic that holds no state of Connect. A decided topic is not read
            // again.
            let mut holds = earlier.get(&partition.topic_id()).copied();
            if holds.is_none() && reads < MAX_READS {
                reads += 1;
                holds = ConnectorTopics::recognize(partition);
            }

            self.0.extend(holds.map(|holds| (partition.topic_id(), holds)));
            found.extend(holds.flatten().map(|kind| STATE_NOT_BACKED_UP.because(kind.risk()).topic(name)));
        }
        found
    }
}
