//! The one table of the cluster's state. A new internal topic or metadata record needs a row, and `restore`, `promote`
//! and `failover` print what it lists as lost.
//!
//! After a change, `UPDATE_DOCS=1 cargo test -p metadata --test metadata state` writes the manual's table.

use Fate::{Kept, Lost};

use super::StateTopic;

/// What happens to a kind of state in another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It continues in this way, or applications do not need it.
    Kept(&'static str),
    /// It is not carried, with this effect on applications.
    Lost(&'static str),
}

/// One kind of state.
#[derive(Debug)]
pub struct StateKind {
    /// Its description.
    pub name: &'static str,
    /// The types of metadata records that hold it.
    pub records: &'static [&'static str],
    /// The internal topics that hold it.
    pub internal_topics: &'static [&'static str],
    /// The ordinary topics that hold it.
    pub state_topics: &'static [StateTopic],
    /// Whether and when it reaches the bucket, which holds the cluster's backup in an object store.
    pub backup: &'static str,
    /// After `vltava restore`.
    pub restore: Fate,
    /// In a standby cluster that has mirrored the primary one, after `promote` or `failover`.
    pub mirror: Fate,
    /// After the failback from the standby cluster to the old primary one.
    pub failback: &'static str,
    /// When a topic that it refers to is deleted.
    pub topic_deletion: &'static str,
}

/// All kinds of state.
pub static KINDS: &[StateKind] = &[
    StateKind {
        name: "topics and their configs",
        records: &[
            "TopicRecord",
            "PartitionRecord",
            "PartitionChangeRecord",
            "RemoveTopicRecord",
            "ClearElrRecord",
            "ConfigRecord",
        ],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("same ids"),
        mirror: Kept("copied; the source's ids stay known"),
        failback: "copied back",
        topic_deletion: "removed",
    },
    StateKind {
        name: "consumer group offsets",
        records: &[],
        internal_topics: &["__consumer_offsets"],
        state_topics: &[],
        backup: "every 60 s",
        restore: Kept("at or before the true offset"),
        mirror: Kept("copied every 5 s"),
        failback: "the standby's",
        topic_deletion: "removed",
    },
    StateKind {
        name: "share groups",
        records: &[],
        internal_topics: &["__share_group_state"],
        state_topics: &[],
        backup: "start offsets, every 60 s",
        restore: Kept("at or before the true start offset, with new delivery counts"),
        mirror: Kept("start offsets, every 5 s"),
        failback: "the standby's",
        topic_deletion: "removed",
    },
    StateKind {
        name: "group configs",
        records: &["ConfigRecord"],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("kept"),
        mirror: Kept("copied"),
        failback: "the standby's",
        topic_deletion: "kept",
    },
    StateKind {
        name: "dead letters",
        records: &[],
        internal_topics: &[],
        state_topics: &[StateTopic::DeadLetters],
        backup: "diskless by default",
        restore: Kept("kept"),
        mirror: Kept("copied as a topic"),
        failback: "as a topic",
        topic_deletion: "stay, without their originals",
    },
    StateKind {
        name: "schemas",
        records: &[],
        internal_topics: &[],
        state_topics: &[StateTopic::Schemas],
        backup: "diskless by default",
        restore: Kept("same ids; new ones skip those that may be lost"),
        mirror: Kept("same ids; after a failover, new ones skip"),
        failback: "as a topic",
        topic_deletion: "kept",
    },
    StateKind {
        name: "Connect's connectors and offsets",
        records: &[],
        internal_topics: &[],
        state_topics: &[StateTopic::ConnectConfigs, StateTopic::ConnectOffsets],
        backup: "diskless by default",
        restore: Kept("kept"),
        mirror: Kept("copied as topics"),
        failback: "as topics",
        topic_deletion: "kept",
    },
    StateKind {
        name: "Streams state",
        records: &[],
        internal_topics: &[],
        state_topics: &[StateTopic::Changelog, StateTopic::Repartition],
        backup: "diskless by default",
        restore: Kept("never older than the input offsets"),
        mirror: Kept("the same; exact after `promote`"),
        failback: "as topics",
        topic_deletion: "kept",
    },
    StateKind {
        name: "Iceberg tables",
        records: &[],
        internal_topics: &[],
        state_topics: &[],
        backup: "in their own store, with their offsets",
        restore: Kept("continue; rows of lost records stay, with a warning"),
        mirror: Kept("continue after the switch from the same store; otherwise rebuilt"),
        failback: "continue",
        topic_deletion: "kept",
    },
    StateKind {
        name: "transactional ids",
        records: &["ProducerIdsRecord"],
        internal_topics: &["__transaction_state"],
        state_topics: &[],
        backup: "no",
        restore: Lost("open transactions are aborted; restart the producers"),
        mirror: Lost("restart the producers"),
        failback: "each cluster keeps its own",
        topic_deletion: "kept",
    },
    StateKind {
        name: "ACLs",
        records: &["AccessControlEntryRecord", "RemoveAccessControlEntryRecord"],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("kept"),
        mirror: Kept("copied with `--acls`"),
        failback: "with `--acls`",
        topic_deletion: "kept",
    },
    StateKind {
        name: "users and delegation tokens",
        records: &[
            "UserScramCredentialRecord",
            "RemoveUserScramCredentialRecord",
            "DelegationTokenRecord",
            "RemoveDelegationTokenRecord",
        ],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("kept"),
        mirror: Lost("clients cannot authenticate until you create them here"),
        failback: "each cluster keeps its own",
        topic_deletion: "kept",
    },
    StateKind {
        name: "quotas and broker configs",
        records: &["ClientQuotaRecord", "ConfigRecord", "FeatureLevelRecord"],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("kept"),
        mirror: Lost("those of this cluster apply"),
        failback: "each cluster keeps its own",
        topic_deletion: "kept",
    },
    StateKind {
        name: "mirrors",
        records: &["ConfigRecord"],
        internal_topics: &[],
        state_topics: &[],
        backup: "every 10 s",
        restore: Kept("kept"),
        mirror: Kept("each cluster has its own"),
        failback: "each cluster keeps its own",
        topic_deletion: "the topic's state is removed",
    },
    StateKind {
        name: "the list of remote segments",
        records: &[],
        internal_topics: &["__remote_log_metadata"],
        state_topics: &[],
        backup: "no",
        restore: Kept("rebuilt from the bucket"),
        mirror: Kept("each cluster has its own"),
        failback: "each cluster keeps its own",
        topic_deletion: "removed with the objects",
    },
    StateKind {
        name: "the history of changes",
        records: &[],
        internal_topics: &["__vltava_history"],
        state_topics: &[],
        backup: "no",
        restore: Kept("the new cluster starts its own"),
        mirror: Kept("each cluster has its own"),
        failback: "each cluster keeps its own",
        topic_deletion: "kept",
    },
    StateKind {
        name: "nodes and the quorum",
        records: &[
            "RegisterBrokerRecord",
            "UnregisterBrokerRecord",
            "FenceBrokerRecord",
            "UnfenceBrokerRecord",
            "BrokerRegistrationChangeRecord",
            "RegisterControllerRecord",
            "UnregisterControllerRecord",
            "NoOpRecord",
            "ZkMigrationStateRecord",
            "BeginTransactionRecord",
            "EndTransactionRecord",
            "AbortTransactionRecord",
        ],
        internal_topics: &["__cluster_metadata"],
        state_topics: &[],
        backup: "no",
        restore: Kept("the new nodes register"),
        mirror: Kept("each cluster has its own"),
        failback: "each cluster keeps its own",
        topic_deletion: "kept",
    },
];

impl StateKind {
    /// A line for each kind that is lost in this column.
    /// `column` selects a kind's fate in one situation, such as after a restore.
    pub fn losses(column: fn(&StateKind) -> Fate) -> Vec<String> {
        let lost = KINDS.iter().filter_map(|kind| match column(kind) {
            Lost(effect) => Some(format!("{}: {effect}", kind.name)),
            Kept(_) => None,
        });
        lost.collect()
    }
}

/// The table in Markdown.
pub fn manual() -> String {
    let cell = |fate| match fate {
        Kept(text) => text.to_owned(),
        Lost(effect) => format!("**not carried:** {effect}"),
    };
    let rows = KINDS.iter().map(|kind| {
        let StateKind { name, backup, failback, topic_deletion, .. } = kind;
        format!(
            "| {name} | {backup} | {} | {} | {failback} | {topic_deletion} |\n",
            cell(kind.restore),
            cell(kind.mirror)
        )
    });
    let header =
        "| State | Backup | Restore | Mirror | The way back | Deletion of a topic |\n|---|---|---|---|---|---|\n";
    header.to_owned() + &rows.collect::<String>()
}
