//! `Draft`: the records of the current decision, and the image that results from them.
//!
//! A decision is the handling of one command or timer. The image is the cluster's metadata as a value that is cheap to
//! clone.

use internal_records::{
    BeginTransactionRecord, ConfigRecord, EndTransactionRecord, MetadataRecord, PartitionChangeRecord,
};
use types::{ErrorCode, NodeId, Offset, Str, Uuid};

use super::best_log::Reports;
use super::fitness::FitnessReports;
use super::hints::best_replicas;
use super::options::ControllerOptions;
use super::partition_change::PartitionChange;
use super::reachability::BrokenLinks;
use crate::Refusal;
use crate::features::ELIGIBLE_LEADER_REPLICAS_VERSION;
use crate::image::{BrokerRegistration, ClusterImage, ConfigResource, PartitionRegistration, Topic};

pub(super) const MIN_IN_SYNC_REPLICAS: &str = "min.insync.replicas";
pub(super) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";

/// A draft: the records that the current decision has produced so far, and a copy of the image with them applied.
pub(super) struct Draft<'c> {
    image: ClusterImage,
    records: Vec<MetadataRecord>,
    /// The pairs of brokers that cannot reach each other (`reachability.rs`).
    pub broken_links: BrokenLinks,
    /// The problems that the nodes report about themselves, such as a hung disk (`fitness.rs`).
    pub fitness: FitnessReports,
    options: &'c ControllerOptions,
    /// Brokers that may be alive although they are fenced (`hints.rs`).
    suspects: Vec<NodeId>,
    /// The logs of the partitions without a leader (`best_log.rs`).
    pub reports: Reports,
    /// Unfenced brokers that are probably down. No ISR shrinks to these alone.
    pub silent: Vec<NodeId>,
}

/// A point to which a draft can be rolled back.
pub(super) struct Mark {
    image: ClusterImage,
    length: usize,
}

impl Mark {
    /// The image at this point.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }
}

impl<'c> Draft<'c> {
    /// Starts a draft without records. `suspects` are the fenced brokers that may be alive, for which unclean elections
    /// wait. The public fields start empty, and callers fill them from the controller's in-memory state.
    pub fn new(image: &ClusterImage, options: &'c ControllerOptions, suspects: Vec<NodeId>) -> Draft<'c> {
        Draft {
            image: image.clone(),
            records: Vec::new(),
            broken_links: BrokenLinks::default(),
            fitness: FitnessReports::default(),
            options,
            suspects,
            reports: Reports::default(),
            silent: Vec::new(),
        }
    }

    pub fn set_suspects(&mut self, suspects: Vec<NodeId>) {
        self.suspects = suspects;
    }

    /// Must unclean elections of this partition wait, because a suspect may return with all its records?
    pub fn awaits_suspect(&self, partition: &PartitionRegistration) -> bool {
        // `best_replicas` are those that have the most of the partition's records.
        !self.suspects.is_empty() && best_replicas(partition).any(|replica| self.suspects.contains(&replica))
    }

    /// The image with everything pushed so far.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }

    pub fn options(&self) -> &'c ControllerOptions {
        self.options
    }

    /// Adds a record, and applies it to the draft's image. Panics if it contradicts the image, which is a bug in the
    /// controller.
    pub fn push(&mut self, record: MetadataRecord) {
        let applied = self.image.apply(&record);
        assert!(applied.is_ok(), "a record decided on this image contradicts it: {applied:?} for {record:?}");
        self.records.push(record);
    }

    pub fn mark(&self) -> Mark {
        Mark { image: self.image.clone(), length: self.records.len() }
    }

    /// Discards all records pushed since the mark.
    pub fn roll_back(&mut self, mark: Mark) {
        self.image = mark.image;
        self.records.truncate(mark.length);
    }

    /// Makes the records since the mark one metadata transaction, if the metadata version has them. A large decision
    /// takes several batches, and a failover can otherwise keep only the first ones.
    pub fn make_atomic(&mut self, mark: &Mark, name: &'static str) {
        if !mark.image.metadata_version().has_transactions() {
            return;
        }
        assert!(!self.image.in_transaction(), "metadata transactions do not nest");
        // A finished transaction leaves the same image as its records alone, so the two markers need not be applied.
        let begin = BeginTransactionRecord { name: Some(Str::from_static(name)), ..Default::default() };
        self.records.insert(mark.length, MetadataRecord::BeginTransaction(begin));
        self.records.push(MetadataRecord::EndTransaction(EndTransactionRecord::default()));
    }

    /// Fails if the pushed records grow the entries beyond their memory limit. Records that add no memory always pass.
    /// The entries are configs, quotas, ACLs, credentials and delegation tokens. `before` is the image without the
    /// records.
    pub fn check_growth(&self, before: &ClusterImage) -> Result<(), Refusal> {
        let bytes = self.image.entry_bytes();
        let limit = self.options.max_entry_bytes;
        if bytes <= limit.max(before.entry_bytes()) {
            return Ok(());
        }
        let message = format!(
            "Configurations, quotas, ACLs, credentials and delegation tokens would take {bytes} bytes; the cluster allows {limit} \
             (vltava.metadata.memory.bytes)."
        );
        Err(Refusal::new(ErrorCode::PolicyViolation, message))
    }

    pub fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    /// The offset of the last record pushed, if the first one gets this offset.
    pub fn last_offset(&self, next_offset: Offset) -> Offset {
        next_offset.saturating_add(self.records.len() as Offset).saturating_sub(1)
    }

    /// The broker's registration, if it has this epoch.
    pub fn broker_with_epoch(&self, broker: NodeId, epoch: i64) -> Result<&BrokerRegistration, Refusal> {
        match self.image.broker(broker) {
            None => Err(Refusal::new(ErrorCode::StaleBrokerEpoch, format!("Broker {broker} is not registered."))),
            Some(registered) if registered.epoch != epoch => Err(Refusal::new(
                ErrorCode::StaleBrokerEpoch,
                format!("Broker {broker} is registered with epoch {}, not {epoch}.", registered.epoch),
            )),
            Some(registered) => Ok(registered),
        }
    }

    /// Are eligible leader replicas kept?
    pub fn keeps_eligible_replicas(&self) -> bool {
        self.image.metadata_version().has_eligible_leader_replicas()
            && self.image.feature_level(ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
    }

    /// A topic's own value of a config, or else the cluster-wide one. `None` if the metadata has neither.
    pub fn topic_config(&self, topic: &str, name: &str) -> Option<&Str> {
        let own = self.image.config(&ConfigResource::topic(topic), name);
        own.or_else(|| self.image.config(&ConfigResource::cluster(), name))
    }

    /// A topic's `min.insync.replicas`, capped at the replicas of one partition, as its leader applies it.
    pub fn min_in_sync_replicas(&self, topic: &Topic, partition: &PartitionRegistration) -> usize {
        let set = self.topic_config(&topic.name, MIN_IN_SYNC_REPLICAS).and_then(|value| value.trim().parse().ok());
        let configured: i32 = set.unwrap_or(self.options.min_in_sync_replicas);
        // A value below 1 counts as 1.
        usize::try_from(configured).unwrap_or(1).max(1).min(partition.replicas.len())
    }

    /// Whether a replica outside the ISR may lead this topic's partitions when no other replica can.
    pub fn allows_unclean_election(&self, topic: &str) -> bool {
        let set = self.topic_config(topic, UNCLEAN_LEADER_ELECTION);
        set.map_or(self.options.unclean_leader_election, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// A change that starts from the partition's current state. The caller edits it, and `into_record` then holds the
    /// election. That may be unclean if the topic allows it and no suspect is awaited.
    pub fn change<'d>(
        &'d self,
        topic: &'d Topic,
        number: i32,
        partition: &'d PartitionRegistration,
    ) -> PartitionChange<'d> {
        PartitionChange::new(self, topic, number, partition)
    }

    /// Pushes the record, if there is one. Returns whether there was.
    pub fn push_partition_change(&mut self, change: Option<PartitionChangeRecord>) -> bool {
        let changed = change.is_some();
        if let Some(record) = change {
            self.push(MetadataRecord::PartitionChange(record));
        }
        changed
    }

    /// The partitions for which `wanted` holds, as topic id and number.
    pub fn partitions_where(&self, wanted: impl Fn(&PartitionRegistration) -> bool) -> Vec<(Uuid, i32)> {
        let mut found = Vec::new();
        for topic in self.image.topics() {
            for (number, partition) in topic.partitions.iter() {
                if wanted(partition) {
                    found.push((topic.id, *number));
                }
            }
        }
        found
    }

    /// Pushes the record that sets a config, or removes it if `value` is `None`.
    pub fn push_config(&mut self, resource: &ConfigResource, name: &Str, value: Option<Str>) {
        self.push(MetadataRecord::Config(ConfigRecord {
            resource_type: resource.kind.0,
            resource_name: resource.name.clone(),
            name: name.clone(),
            value,
            ..Default::default()
        }));
    }
}
