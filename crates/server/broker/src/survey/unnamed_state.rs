//! Raises `state-not-backed-up` for Connect's config and offset topics whose names do not show what they are.
//!
//! The controller sees only names and configs. A leader recognizes the records, as it does for `connector-unserved`.
//!
//! A *condition* is a named problem that a node reports to the operator. The *survey* is the periodic task that
//! collects them. Only a diskless topic, whose records are in the object store, is part of the backup.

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
    /// One condition for each of Connect's config and offset topics that has no backup, and of which this broker leads
    /// a partition with records. Waits for the disk.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        // A node that is only a controller has no partitions.
        let Some(broker) = &node.broker else { return Vec::new() };
        // A cluster without an object store or without backups cannot be restored, so no topic is singled out.
        if !node.settings.has_store() || !node.settings.get_bool("vltava.backup.enable") {
            return Vec::new();
        }

        let image = node.cluster.image();
        // The map is rebuilt, which drops the topics that are deleted or no longer candidates.
        let earlier = std::mem::take(&mut self.0);
        let mut reads = 0;
        let mut found = Vec::new();
        for (resource, configs) in image.configs().iter() {
            let name = resource.name.as_str();
            // A candidate is a compacted topic that `StateTopic::of` cannot recognize by its name and configs.
            // `is_unprotected` means that the topic does not set `diskless.enable`, whose `false` accepts the loss, and
            // that it is not being mirrored from another cluster.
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
            // `Some(None)` is a topic that holds no state of Connect. A decided topic is not read again. `None` is
            // undecided, also if the read fails or finds no value that decides it, so a later survey tries again.
            let mut holds = earlier.get(&partition.topic_id()).copied();
            if holds.is_none() && reads < MAX_READS {
                reads += 1;
                holds = ConnectorTopics::recognize(partition);
            }

            self.0.extend(holds.map(|holds| (partition.topic_id(), holds)));
            // `risk` is the text that says what a restore without this topic would cause.
            found.extend(holds.flatten().map(|kind| STATE_NOT_BACKED_UP.because(kind.risk()).topic(name)));
        }
        found
    }
}
