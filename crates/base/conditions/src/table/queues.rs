//! What the coordinators and the share partitions raise.

use crate::Kind;

kinds! {
    /// A share group's [dead letter topic](../how-to/queues.md#when-dead-letters-cannot-be-written) does not exist. Its letters wait.
    DEAD_LETTER_TOPIC_MISSING = Kind::error("dead-letter-topic-missing")
        .affects_clients()
        .problem("dead letters of group {group} cannot be written to {target}")
        .remedy("run `vltava topics create {target} --config errors.deadletterqueue.group.enable=true`");

    /// A setting of a dead letter topic rejects even a letter without a copy. The letters wait.
    DEAD_LETTERS_REJECTED = Kind::error("dead-letters-rejected")
        .affects_clients()
        .problem("{target} rejects the dead letters of group {group}")
        .remedy("run `vltava configs alter --topic {target} --set {setting}`");

    /// A share group has dead letters to write, but names no topic that can take them. The letters wait.
    DEAD_LETTER_TOPIC_UNUSABLE = Kind::error("dead-letter-topic-unusable")
        .affects_clients()
        .problem("group {group} has dead letters but no usable topic for them")
        .remedy(
            "name another topic with `vltava configs alter --group {group} --set errors.deadletterqueue.topic.name={other}`, \
             and create it with \
             `vltava topics create {other} --if-not-exists --config errors.deadletterqueue.group.enable=true`",
        );

    /// A record cannot be read for its dead letter. The letters from that record on wait.
    DEAD_LETTER_COPY_FAILING = Kind::error("dead-letter-copy-failing")
        .with_stopgap()
        .affects_clients()
        .problem("records of {topic} cannot be read for the dead letters of group {group}")
        .remedy(
            "repair the log or the object store, or write the letters without copies: \
             `vltava configs alter --group {group} --set errors.deadletterqueue.copy.record.enable=false`",
        )
        .after_seconds(8);

    /// Writes to a dead letter topic fail or hang, as when it has no leader or too small an ISR. The letters wait.
    DEAD_LETTERS_FAILING = Kind::error("dead-letters-failing")
        .affects_clients()
        .problem("dead letters of group {group} cannot be written to {target}")
        .remedy(
            "start the replicas that `vltava topics describe {target}` lacks, and with ACLs give the brokers Write; after \
             NOT_ENOUGH_REPLICAS, `vltava configs alter --topic {target} --set min.insync.replicas=1` accepts fewer",
        )
        .after_seconds(5);

    /// Within the last five minutes, a share group has failed a dead letter that came from its own dead letter topic.
    DEAD_LETTER_LOOP = Kind::warning("dead-letter-loop")
        .lingers_minutes(5)
        .problem("dead letters that fail in group {group} would return to {target}")
        .cause("they stay in the topic that the group has read them from, and get no further letter")
        .remedy(
            "name another topic with `vltava configs alter --group {group} --set errors.deadletterqueue.topic.name={other}`, \
             and create it with \
             `vltava topics create {other} --if-not-exists --config errors.deadletterqueue.group.enable=true`",
        );

    /// A share group has a dead letter topic, but the cluster's `share.version` is 1. Failed records get no letter.
    DEAD_LETTERS_DISABLED = Kind::warning("dead-letters-disabled")
        .problem("group {group} gets no dead letters")
        .cause("share.version is below 2")
        .remedy("run `vltava features upgrade share.version=2`");

    /// Retention or DeleteRecords has [removed records](../how-to/queues.md#deleted-records) before a share group had finished them.
    SHARE_RECORDS_DELETED = Kind::error("share-records-deleted")
        .affects_clients()
        .never_clears_by_itself()
        .problem("records of {topic} were deleted before group {group} had processed them")
        .remedy(
            "produce them again if they are needed, raise the topic's retention or add workers, and dismiss this and the \
             group's earlier losses with `vltava configs alter --group {group} --set vltava.share.deleted.records.dismissed.ms={time}`; \
             if the group is no longer used, delete it",
        );

    /// A share group without a dead letter topic has [skipped records](../how-to/queues.md#skipped-records) after their last attempt.
    SHARE_RECORDS_SKIPPED = Kind::error("share-records-skipped")
        .affects_clients()
        .never_clears_by_itself()
        .problem("group {group} has skipped records of {topic} that failed in every attempt")
        .remedy(
            "produce them again if they are needed, give the group a dead letter topic, and dismiss this and the group's \
             earlier losses with `vltava configs alter --group {group} --set vltava.share.deleted.records.dismissed.ms={time}`",
        );

    /// A share partition's window is full, and has not moved for longer than a lock lasts.
    SHARE_WINDOW_BLOCKED = Kind::warning("share-window-blocked")
        .affects_clients()
        .problem("group {group} gets no new records of {topic}")
        .remedy("finish or stop the worker that holds the first record, or run `vltava configs alter --group {group} --set {setting}`");

    /// The state of a share partition cannot be created, read or written, so it is not assigned or delivers nothing.
    SHARE_STATE_FAILING = Kind::error("share-state-failing")
        .affects_clients()
        .problem("the share state of group {group} is not available")
        .remedy(
            "start the replicas that `vltava topics describe __share_group_state` lacks; after POLICY_VIOLATION, raise \
             vltava.offset.memory.bytes; after INVALID_REQUEST, restart the group's consumers",
        );

    /// `__share_group_state` is compacted. The share coordinators need all its updates, and delete old ones themselves.
    SHARE_STATE_COMPACTED = Kind::warning("share-state-compacted")
        .problem("{topic} has the wrong cleanup.policy")
        .cause("compaction can remove acknowledgements, and without the policy delete the topic is not pruned")
        .remedy("run `vltava configs alter --topic {topic} --set cleanup.policy=delete`");

    /// A group's assignment does not fit into memory or into one batch. Its members keep the partitions that they have.
    GROUP_UNASSIGNED = Kind::error("group-unassigned")
        .affects_clients()
        .problem("partitions of group {group} cannot be assigned")
        .cause("the assignment exceeds vltava.group.memory.bytes, or max.message.bytes of __consumer_offsets")
        .remedy(stops_node!(
            "delete unused groups, or raise the limit on every broker, because coordinators move; restart them one at a \
             time, this one with `vltava serve {file} {flags...}`"
        ))
        .after_seconds(3);

    /// Within the last minute, the records of a group, a share partition or a transaction [did not fit](limits.md#internal-topics)
    /// into one batch of their internal topic. Its requests fail.
    STATE_TOO_LARGE = Kind::error("state-too-large")
        .affects_clients()
        .problem("coordinators reject records that exceed {key} of {topic}")
        .remedy("run `vltava configs alter --topic {topic} {flags...}`");

    /// A group, transaction or share coordinator cannot load or write its partition, so it rejects requests.
    COORDINATOR_FAILING = Kind::error("coordinator-failing")
        .with_stopgap()
        .affects_clients()
        .problem("coordinators of {topic} on {reporter} reject requests")
        .remedy(
            "start the replicas that `vltava topics describe {topic}` lacks, and repair a corrupt log or a full disk; to \
             write with fewer replicas, run `vltava configs alter --topic {topic} --set min.insync.replicas=1`",
        );

    /// Transactions cannot end, because their markers cannot be written to a partition. Their producers wait.
    TRANSACTION_MARKERS_FAILING = Kind::error("transaction-markers-failing")
        .with_stopgap()
        .affects_clients()
        .problem("transactions wait for their markers in {topic}")
        .remedy(
            "start the replicas that `vltava topics describe {topic}` lacks, or correct the network between the brokers; the \
             coordinator keeps trying",
        );
}
