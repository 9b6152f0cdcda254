//! What `cluster health` finds in the state of the whole cluster. Its checks word the problem and the remedy for the case
//! at hand, so these rows serve the manual and the alerts.

use crate::Kind;
use crate::Source::Cluster;

/// What to do about a disk that is full or nearly full. A rebalance is no remedy where every broker has a replica of
/// each partition.
pub const FREE_SPACE: &str = "if the object store fails, repair that, which frees the disk and loses nothing; otherwise remove \
     other programs' files, or enlarge the disk; only without a working object store, lower retention.bytes or \
     retention.ms of the largest topics in `vltava topics list --long`, which deletes their oldest records";

kinds! {
    /// The controller quorum has no reachable leader, so nothing fails over.
    NO_QUORUM = Kind::error("no-quorum")
        .affects_clients()
        // The second part is for a cluster in which no node responds. `VltavaNodeDown` is enough for a single node.
        .source(Cluster(Some(
            "cluster:vltava_active_controllers:sum == 0\n\
             or (cluster:vltava_silent:count unless count by ($CLUSTER) (up{}) == 1)",
        )))
        .problem("cluster {cluster} has no active controller")
        .remedy("start the missing controllers, and check with `vltava quorum describe`");

    /// A voter does not fetch, or was last caught up more than 2 s ago. After a disk replacement, the cause is its new
    /// directory id.
    VOTER_BEHIND = Kind::error("voter-behind")
        .source(Cluster(None))
        .remedy("start the controller, and check with `vltava quorum describe`");

    /// The quorum has two voters, or has one although further controllers run. It then tolerates no failure.
    FEW_VOTERS = Kind::warning("few-voters")
        .source(Cluster(None))
        .remedy("run three controllers, and make each a voter with `vltava quorum add {file}` on its machine");

    /// A broker is fenced: it is stopped, keeps restarting, or is cut off from the controllers. `cluster health` only
    /// warns if it holds no replica.
    BROKER_DOWN = Kind::error("broker-down")
        // The alert of an unfit node, or of a lost quorum, says more.
        .source(Cluster(Some(
            "broker:vltava_down:max\n\
             unless on ($CLUSTER, broker) instance:vltava_unfit:info\n\
             $UNLESS_NO_QUORUM",
        )))
        .problem("broker {node}{address} of cluster {cluster} is down")
        .remedy(
            "start it; if its machine is lost for good, format a new one with node.id={node}, the same host name and the \
             cluster id that `vltava cluster describe` shows, and start that; if only its disk has failed, follow \
             docs/how-to/replace-a-disk.md",
        );

    /// Fewer brokers run than `cluster health --expect-brokers` names.
    TOO_FEW_BROKERS = Kind::error("too-few-brokers")
        .source(Cluster(None))
        .remedy("start the brokers that `vltava cluster describe` lacks, and read in their logs why they do not register");

    /// The command cannot connect to an unfenced broker.
    BROKER_UNREACHABLE = Kind::error("broker-unreachable")
        .affects_clients()
        .source(Cluster(None))
        .remedy("check that it runs, and compare its advertised.listeners with `vltava cluster describe`");

    /// Partitions have no leader, and cannot be read or written.
    OFFLINE = Kind::error("offline")
        .with_stopgap()
        .affects_clients()
        .source(Cluster(Some(
            "max by ($CLUSTER) (instance:vltava_offline_partitions:current\n  \
             $UNLESS_EFFECT) > 0",
        )))
        .problem("cluster {cluster} has partitions without a leader: {count}")
        .remedy(
            "start the brokers that `vltava cluster health` names; as a last resort, if another replica runs, \
             `vltava partitions elect --unclean {topic}:{partition}` elects it and may lose records",
        );

    /// Partitions are below `min.insync.replicas`, and reject `acks=all` writes.
    UNDER_MIN_ISR = Kind::error("under-min-isr")
        .affects_clients()
        .source(Cluster(Some(
            "sum by ($CLUSTER) (kafka_server_replicamanager_underminisrpartitioncount{}\n  \
             $UNLESS_EFFECT) > 0",
        )))
        .problem("cluster {cluster} has partitions that reject acks=all writes: {count}")
        .remedy("start their brokers, and wait with `vltava cluster health --wait 300`");

    /// Replicas are outside the ISR.
    UNDER_REPLICATED = Kind::error("under-replicated")
        .source(Cluster(Some(
            "cluster:vltava_under_replicated:unexplained > 0\n\
             unless cluster:vltava_only_awaits_brokers:count\n\
             unless cluster:vltava_only_awaits_logs:sum",
        )))
        .problem("cluster {cluster} has under-replicated partitions: {count}")
        .remedy(
            "start their brokers, or check the disks and the network of those that run, and wait with \
             `vltava cluster health --wait 300`",
        );

    /// A log directory is [offline](node-failures.md#disk-failure).
    DISK_FAILED = Kind::error("disk-failed")
        .source(Cluster(Some("kafka_log_logmanager_offlinelogdirectorycount{} > 0")))
        .problem("a log directory of node {instance} in cluster {cluster} is offline")
        .remedy(
            "repair or replace the disk, restart the broker, and wait with `vltava cluster health --wait 300`; stopping a \
             node can take partitions offline, so first run the check that `vltava cluster health` prints",
        );

    /// A log directory is almost out of space: less than 2% and less than 1 GiB are free. This measures only the space.
    /// Once the broker rejects writes, it raises `full-disk`.
    DISK_FULL = Kind::error("disk-full")
        .source(Cluster(None))
        .remedy(FREE_SPACE);

    /// A log directory has less than 10% free or evictable, or will be full within six hours at the present rate.
    DISK_LOW = Kind::warning("disk-low")
        .repair("A broker first [frees what it can](node-failures.md#a-disk-that-runs-short).")
        .source(Cluster(Some(
            "directory:vltava_low_space:info\n\
             $UNLESS_EFFECT",
        )))
        .problem("log directory {directory} of node {instance} in cluster {cluster} is low on space")
        .remedy(FREE_SPACE);

    /// Partitions have no more replicas than `min.insync.replicas`.
    NO_REDUNDANCY = Kind::warning("no-redundancy")
        .source(Cluster(None))
        .remedy("add replicas with `vltava partitions reassign {topic}:{partition}={nodes}`, or lower min.insync.replicas");

    /// Partitions use fewer racks than they could.
    SHARED_RACK = Kind::warning("shared-rack")
        .source(Cluster(None))
        .remedy("run `vltava cluster rebalance` when all brokers run");

    /// The preferred leader is in sync and does not lead.
    NOT_PREFERRED_LEADER = Kind::warning("not-preferred-leader")
        .source(Cluster(None))
        .remedy("run `vltava partitions elect --all`, or wait for auto.leader.rebalance.enable");

    /// Replicas are moving.
    REASSIGNING = Kind::warning("reassigning")
        .source(Cluster(None))
        .remedy("wait, or cancel all moves with `vltava cluster rebalance --cancel`");

    /// A replication throttle remains although no replica is moving.
    THROTTLE_LEFT = Kind::warning("throttle-left")
        .source(Cluster(None))
        .remedy("run `vltava cluster rebalance --cancel` when all brokers run");

    /// A rebalance would move more than a tenth of the replicas.
    UNEVEN = Kind::warning("uneven").source(Cluster(None)).remedy("run `vltava cluster rebalance` when all brokers run");

    /// A request to a running broker has failed, so the check is incomplete. For `cluster safe-to-stop` it is an error.
    UNCHECKED = Kind::warning("unchecked")
        .affects_clients_if("the broker has a fault that it could not report")
        .source(Cluster(None))
        .remedy("repeat `vltava cluster health`; if it fails again, run it on a host that reaches every broker");

    /// The principal may not describe all topics, so the check is incomplete.
    HIDDEN_PARTITIONS = Kind::warning("hidden-partitions")
        .affects_clients_if("a hidden partition has a fault")
        .source(Cluster(None))
        .remedy("run `vltava acls add --principal {principal} --operation describe --operation describe-configs --topic '*'`");

    /// A broker of a later version reports a condition that this version does not know.
    UNKNOWN = Kind::warning("log-alert")
        .affects_clients_if("the condition says so").source(Cluster(None)).remedy("run `vltava cluster conditions`");
}
