//! The results of a restore: what the bucket holds, or why the node was not restored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bucket_client::StoreError;
use metadata_files::format::FormatError;
use types::{NodeId, Offset, TimestampMs};

/// What the bucket holds.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Restored {
    /// When the metadata was uploaded.
    pub metadata_ms: TimestampMs,
    /// The partitions of all but the internal topics. Only the first node of a restore reads them.
    pub partitions: Vec<RestoredPartition>,
    /// The number of committed group offsets.
    pub group_offsets: usize,
    /// The number of start offsets of share groups.
    pub share_offsets: usize,
    /// The state that does not return, each with its effect on applications.
    pub not_carried: Vec<String>,
    /// The source connectors, whose topics may lack the last records before their offsets. Only the first node of a
    /// restore reads them.
    pub source_connectors: BTreeSet<String>,
    /// The brokers that hold replicas in the new cluster.
    pub brokers: BTreeSet<NodeId>,
    /// What is corrupt or missing, beside the gaps.
    pub unreadable: Vec<String>,
    /// The remote segments whose content was not checked, because of [`super::Restore::verify_bytes`].
    pub unverified_segments: usize,
    /// For each old broker, the time of its last receipt, if known. The loss of a later upload can go unnoticed.
    pub verified_until_ms: BTreeMap<NodeId, Option<TimestampMs>>,
    /// The node's directories were formatted.
    pub is_formatted: bool,
    /// The restored cluster already runs, so the node only joins it.
    pub joins: bool,
    /// The replication factor of each topic in the new cluster, the internal ones included.
    pub replication_factors: BTreeMap<String, usize>,
    /// The topics that get fewer replicas than they had, with their old and their new replication factor.
    pub fewer_replicas: BTreeMap<String, (usize, usize)>,
}

/// What the bucket holds of one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RestoredPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `diskless`, `tiered`, or `classic`, which has no records in the bucket.
    pub kind: &'static str,
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// Committed records that cannot be restored.
    pub gaps: Vec<Range<Offset>>,
}

impl Restored {
    /// Does the bucket lack records that it should have?
    pub fn has_loss(&self) -> bool {
        !self.unreadable.is_empty() || self.partitions.iter().any(|partition| !partition.gaps.is_empty())
    }
}

/// Why a node was not restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// A request has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directories cannot be formatted.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The bucket has no backup.
    #[error("{0} holds no backup; use the vltava.store.url of a cluster that ran with vltava.backup.enable=true")]
    NoBackup(String),
    /// The id is that of the bucket's last cluster.
    #[error(
        "cluster {0} has already run on this bucket; choose a new cluster id, or use `vltava format` to add a node to that cluster"
    )]
    UsedClusterId(String),
    /// The bucket's owner still runs.
    #[error(
        "cluster {0} is running on this bucket, and a restore would stop its diskless topics and its backup; rehearse with \
         --read-only, stop that cluster, or add --take-over"
    )]
    Running(String),
    /// Two clusters have continued the same logs, and only one can be restored.
    #[error("{0}")]
    Diverged(String),
    /// Two restores ran at once.
    #[error("a restore with cluster id {0} has taken the bucket over; use one cluster id on all nodes")]
    Overtaken(String),
    /// The backup's records cannot be used.
    #[error("the backup cannot be used: {0}; restore with the release of Vltava that wrote it")]
    Invalid(String),
}
