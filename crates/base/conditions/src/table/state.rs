//! State that a restore or a switch of clusters would not bring back.

use crate::Kind;

kinds! {
    /// The cluster has a backup, but a topic with [a service's or an application's state](../explanation/cluster-state.md) is not in it.
    STATE_NOT_BACKED_UP = Kind::warning("state-not-backed-up")
        .problem("a restore would lose records of a topic that holds state")
        .remedy(
            "run `vltava configs alter --topic {topic} --set diskless.enable=true --set vltava.diskless.direct=always`, \
             or accept the loss by setting diskless.enable=false",
        );

    /// The cluster [backs up all topics](../how-to/back-up.md#choose-the-topics), but the controller could not add this one.
    TOPIC_NOT_BACKED_UP = Kind::warning("topic-not-backed-up")
        .problem("a restore would bring topics back empty")
        .remedy(
            "run `vltava configs alter --topic {topic} --set diskless.enable=true --set vltava.diskless.direct=always \
             --set local.retention.ms=-2 --set local.retention.bytes=-2`, or accept the loss by setting \
             diskless.enable=false",
        )
        .after_seconds(15);

    /// A mirror copies a group's offsets, but not [a topic that the group's application needs](../explanation/cluster-state.md#mirrors).
    STATE_NOT_MIRRORED = Kind::warning("state-not-mirrored")
        .problem("mirror {mirror} does not copy a topic that holds state")
        .remedy(
            "run `vltava mirrors alter {mirror} --config topics.include+={pattern}`, or accept the loss by adding the \
             topic to topics.exclude",
        );

    /// A mirror cannot copy [a group's configs](../explanation/cluster-state.md#mirrors), such as a queue's dead letter topic.
    GROUP_CONFIGS_NOT_MIRRORED = Kind::warning("group-configs-not-mirrored")
        .problem("mirror {mirror} cannot copy a group's configs")
        .remedy("correct this, or set them here, as in `vltava configs alter --group {group} --set {setting}`");
}
