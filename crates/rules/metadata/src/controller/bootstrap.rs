//! Activates the controller: bootstraps an empty log, and aborts a transaction that the previous controller left open.
//!
//! A log without a metadata version was never bootstrapped. The controller then writes the records that formatting
//! prepared. If the version supports metadata transactions, it wraps them in one, so that no node acts on a part of
//! them. Every registered broker gets a new session.

use internal_records::{AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, MetadataRecord};
use state_machine::Now;
use types::Str;

use super::draft::{Draft, MIN_IN_SYNC_REPLICAS};
use super::soft::Soft;
use crate::MetadataVersion;
use crate::features::{ELIGIBLE_LEADER_REPLICAS_VERSION, FEATURES, KRAFT_VERSION, METADATA_VERSION};
use crate::image::{ConfigResource, feature_record};

/// This node has become the active controller.
#[derive(Clone, Debug, PartialEq)]
pub struct Activate {
    /// What to write if the log was never bootstrapped.
    pub bootstrap: Bootstrap,
}

/// The initial metadata of a new cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Bootstrap {
    /// The metadata version to finalize.
    pub metadata_version: MetadataVersion,
    /// The levels of the other features, except `kraft.version`, which the quorum stores. Level 0 is not written.
    pub features: Vec<(Str, i16)>,
    /// Further records that formatting prepared: SCRAM credentials, or restored metadata.
    pub records: Vec<MetadataRecord>,
}

impl Bootstrap {
    /// The bootstrap metadata for this version, with its default feature levels.
    pub fn of_version(metadata_version: MetadataVersion) -> Bootstrap {
        let features = FEATURES.iter().filter(|feature| feature.name != KRAFT_VERSION);
        let levels = features.map(|feature| (Str::from_static(feature.name), feature.default_level(metadata_version)));
        Bootstrap { metadata_version, features: levels.filter(|(_, level)| *level > 0).collect(), records: Vec::new() }
    }
}

/// This node is the active controller now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Activated {
    /// Was the log bootstrapped just now?
    pub bootstrapped: bool,
    /// Was a predecessor's metadata transaction aborted?
    pub aborted_transaction: bool,
}

/// Handles `Command::Activate`. `draft` collects the records to write, and its image already includes them. `soft` is
/// the controller's in-memory state, which starts again with a session for each broker.
pub(super) fn activate(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, command: Activate) -> Activated {
    let aborted_transaction = draft.image().in_transaction();
    if aborted_transaction {
        let reason = Some(Str::from_static("Controller failover"));
        draft.push(MetadataRecord::AbortTransaction(AbortTransactionRecord { reason, ..Default::default() }));
    }

    let bootstrapped = draft.image().finalized_metadata_version().is_none();
    if bootstrapped {
        write_bootstrap(draft, command.bootstrap);
    }

    soft.start(draft.image(), draft.options(), now);
    Activated { bootstrapped, aborted_transaction }
}

/// Writes the first records of a new cluster. The metadata version comes first, because it decides how the others are
/// read.
fn write_bootstrap(draft: &mut Draft<'_>, bootstrap: Bootstrap) {
    let transactional = bootstrap.metadata_version.has_transactions();
    if transactional {
        let name = Some(Str::from_static("Bootstrap records"));
        draft.push(MetadataRecord::BeginTransaction(BeginTransactionRecord { name, ..Default::default() }));
    }

    draft.push(feature_record(&Str::from_static(METADATA_VERSION), bootstrap.metadata_version.level()));
    // Level 0 means that a feature is off, which needs no record. The metadata version has just been written.
    for (name, level) in bootstrap.features.iter().filter(|(name, level)| *level != 0 && *name != METADATA_VERSION) {
        draft.push(feature_record(name, *level));
    }
    for record in bootstrap.records {
        draft.push(record);
    }

    // Eligible leader replicas (KIP-966) need a cluster-wide `min.insync.replicas`, which is taken from this
    // controller's configuration file. The draft's image includes the records above, so a value from restored metadata
    // is found, and stays.
    let has_cluster_minimum = draft.image().config(&ConfigResource::cluster(), MIN_IN_SYNC_REPLICAS).is_some();
    if draft.image().feature_level(ELIGIBLE_LEADER_REPLICAS_VERSION) > 0 && !has_cluster_minimum {
        let value = Str::from(draft.options().min_in_sync_replicas.to_string());
        draft.push_config(&ConfigResource::cluster(), &Str::from_static(MIN_IN_SYNC_REPLICAS), Some(value));
    }

    if transactional {
        draft.push(MetadataRecord::EndTransaction(EndTransactionRecord::default()));
    }
}
