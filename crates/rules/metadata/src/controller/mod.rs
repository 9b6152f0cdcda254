//! The controller, which decides the next records of the metadata log.
//!
//! ```text
//!  command ──▶ decide ──▶ Draft: a clone of the image on which the command's records are tried out, one after the other
//!                             │
//!                             ├──▶ records ──▶ the log ──▶ apply, here and on every node
//!                             └──▶ response, sent when the records are committed
//! ```
//!
//! Each command has its own file and is a function of the draft, and of the sessions if it depends on time. It pushes
//! records and returns its response. A pushed record changes the draft's image at once, so the second entry of a
//! request sees the effect of the first. To reject an entry, a command rolls the draft back to a mark.
//!
//! Limits: `ControllerOptions::max_partitions` and `max_entry_bytes`, `MAX_PARTITIONS_PER_REQUEST`, `MAX_BROKERS`,
//! `MAX_CONFIG_VALUE_LENGTH`, `MAX_ASSIGNMENTS`, `MAX_ACLS_PER_REQUEST`, `MAX_QUOTA_CHANGES_PER_REQUEST`,
//! `MAX_DELEGATION_TOKENS`.

mod acls;
mod allocate_producer_ids;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod assign_replicas_to_dirs;
mod backup_all;
mod balance;
mod best_log;
mod bootstrap;
mod broker_heartbeat;
mod client_quotas;
mod command;
mod config_rules;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_topics;
mod draft;
mod elect_leaders;
mod elections;
mod fencing;
mod fitness;
mod hints;
mod incremental_alter_configs;
mod min_in_sync;
mod mirrors;
mod no_op;
mod options;
mod partition_change;
mod placement;
mod random;
mod reachability;
mod reassignment;
mod rebuilt;
mod register_broker;
mod register_controller;
mod repaired;
mod scram_credentials;
mod soft;
mod store_claim;
mod unregister_broker;
mod unregister_controller;
mod update_features;

use std::sync::Arc;
use std::time::Duration;

use internal_records::MetadataRecord;
use state_machine::{Decision, Ledger, Now, Ticket};
use types::ErrorCode;

pub use acls::{CreateAcls, DeleteAcls, MAX_ACLS_PER_REQUEST};
pub use allocate_producer_ids::{
    AllocateProducerIds, PRODUCER_ID_BLOCK_LENGTH, PRODUCER_ID_RANGE_LENGTH, ProducerIdBlock,
};
pub use alter_configs::{AlterConfigs, AlterConfigsResult, MAX_CONFIG_VALUE_LENGTH, ResourceConfigs};
pub use alter_partition::{
    AlterPartition, AlterPartitionTopic, AlteredPartition, AlteredTopic, IsrMember, NewPartitionState, PartitionState,
};
pub use alter_partition_reassignments::{
    AlterPartitionReassignments, PartitionReassignment, ReassignedPartition, ReassignedTopic, TopicReassignment,
};
pub use assign_replicas_to_dirs::{
    AssignReplicasToDirs, AssignedDirectory, AssignedTopic, DirectoryAssignment, MAX_ASSIGNMENTS, TopicAssignment,
};
pub use balance::{BALANCER_DRAIN, BALANCER_ENABLE, Balance, BalanceStep, balancer_feature, drained_ids, has_balancer};
pub use best_log::{Completeness, LogReport, Missing, ReportedLog};
pub use bootstrap::{Activate, Activated, Bootstrap};
pub use broker_heartbeat::{BrokerHeartbeat, HeartbeatReply};
pub use client_quotas::{AlterClientQuotas, AlteredQuotas, MAX_QUOTA_CHANGES_PER_REQUEST, QuotaChanges};
pub use command::{Answer, Command};
pub use config_rules::{AnyConfig, ConfigRules, EffectiveConfig};
pub use create_partitions::{CreatePartitions, CreatePartitionsResult, MorePartitions};
pub use create_topics::{
    CreateTopics, CreateTopicsResult, CreatedTopic, MAX_PARTITIONS_PER_REQUEST, NewTopic, ReplicaAssignment,
};
pub use delegation_tokens::{ChangeDelegationToken, CreateDelegationToken, MAX_DELEGATION_TOKENS, TokenTimes};
pub use delete_topics::{DeleteTopics, DeleteTopicsResult, PROTECTION, TopicSelector};
pub use elect_leaders::{ElectLeaders, ElectedPartition, ElectedTopic, ElectionType};
pub use fencing::FenceBroker;
pub use fitness::FitnessReports;
pub use incremental_alter_configs::{ConfigChange, ConfigOperation, IncrementalAlterConfigs, ResourceChanges};
pub use options::ControllerOptions;
pub use reachability::BrokenLinks;
pub use reassignment::{OngoingReassignment, TopicPartitions, list_partition_reassignments};
pub use rebuilt::RESTORED_EPOCH_STEP;
pub use register_broker::{MAX_BROKERS, RegisterBroker};
pub use register_controller::RegisterController;
pub use repaired::records_after_repair;
pub use scram_credentials::{AlterScramCredentials, AlteredScramUser, NewScramCredential, scram_record};
pub use soft::Soft;
pub use update_features::{FeatureUpdate, UpdateFeatures, UpgradeType};

use crate::Refusal;
use crate::image::{ClusterImage, InvalidRecord};
use draft::Draft;

/// The ledger of the cluster's metadata: a replicated state machine that is rebuilt from the metadata log.
#[derive(Clone, Default)]
pub struct Controller {
    image: ClusterImage,
    options: Arc<ControllerOptions>,
    fault: Option<InvalidRecord>,
}

impl Controller {
    /// A controller with an empty log.
    pub fn new(options: ControllerOptions) -> Controller {
        Controller::from_image(options, ClusterImage::new())
    }

    /// A controller that starts from a snapshot.
    pub fn from_image(options: ControllerOptions, image: ClusterImage) -> Controller {
        Controller { image, options: Arc::new(options), fault: None }
    }

    /// The image of all records so far, including those of an open metadata transaction.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }

    /// Replaces the image with an equal one, to share its memory.
    pub fn share_image(&mut self, image: &ClusterImage) {
        self.image = image.clone();
    }

    /// The controller's settings.
    pub fn options(&self) -> &ControllerOptions {
        &self.options
    }

    /// The first record that contradicted the records before it. A node that sees one must stop: its log is corrupt, or
    /// was written by a version that it does not support.
    pub fn fault(&self) -> Option<&InvalidRecord> {
        self.fault.as_ref()
    }

    /// Starts a decision on the current image, with what the controller knows only in memory.
    /// That is the brokers that are only suspected to be down, the logs reported for elections, the broken network
    /// links and the nodes' own problems.
    fn draft(&self, soft: &Soft) -> Draft<'_> {
        let mut draft = Draft::new(&self.image, &self.options, soft.hints.suspects());
        draft.reports = soft.reports.clone();
        draft.broken_links = soft.hints.broken_links.clone();
        draft.fitness = soft.hints.fitness.clone();
        draft
    }
}

impl Ledger for Controller {
    type Record = MetadataRecord;
    type Command = Command;
    type Answer = Answer;
    type Soft = Soft;

    /// Runs a command on a draft, and returns its records with the response, which is sent once they are committed.
    /// `soft` is the state that is only in memory, such as the brokers' sessions. `ticket` identifies the request.
    fn decide(&self, soft: &mut Soft, now: Now, ticket: Ticket, command: Command) -> Decision<MetadataRecord, Answer> {
        let mut draft = self.draft(soft);
        let answer = command::execute(&mut draft, soft, now, command);

        // `check_growth` fails if the records would grow the configs, quotas, ACLs, credentials and tokens beyond
        // `vltava.metadata.memory.bytes`. The bootstrap records, which `Activate` writes, are exempt.
        if !matches!(answer, Answer::Activate(_))
            && let Err(refusal) = draft.check_growth(&self.image)
        {
            // No record is written, and each item of the request that had succeeded gets the error.
            return Decision::write(Vec::new(), ticket, answer.refused(&refusal));
        }
        Decision::write(draft.into_records(), ticket, answer)
    }

    fn apply(&mut self, record: &MetadataRecord) {
        // `apply` cannot return an error, so the first one is kept for the node to find with `fault`.
        if let Err(fault) = self.image.apply(record) {
            self.fault.get_or_insert(fault);
        }
    }

    fn deadline(&self, soft: &Soft) -> Option<Duration> {
        soft.deadline(&self.image, &self.options)
    }

    /// Runs the periodic work. Each step checks for itself whether it is due.
    fn expire(&self, soft: &mut Soft, now: Now) -> Decision<MetadataRecord, Answer> {
        let mut draft = self.draft(soft);
        // A suspect is a broker that was fenced on a hint that it is down. This holds the elections that have waited
        // for its session to expire.
        hints::release_expired_suspects(&mut draft, soft, now);
        fencing::fence_one_stale_broker(&mut draft, soft, now);
        elections::run_periodic_elections(&mut draft, soft, now);
        delegation_tokens::remove_expired(&mut draft, soft, now);
        // This applies `vltava.backup.all.topics` to the topics that it has not reached yet.
        backup_all::add_existing_topics(&mut draft, soft, now);
        Decision { records: draft.into_records(), answers: Vec::new() }
    }

    fn refuse(answer: Answer, code: ErrorCode) -> Answer {
        answer.refused(&Refusal::not_written(code))
    }
}
