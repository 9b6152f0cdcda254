//! What `cluster health` finds in the state of the whole cluster. Its checks word the problem and the remedy for the case
//! at hand, so these rows serve the manual and the alerts.

use crate::Kind;
use crate::Source::Cluster;

kinds! {
    /// The controller quorum has no reachable leader, so nothing fails over.
    NO_QUORUM = Kind::error("no-quorum")
        .source(Cluster(Some("sum by (namespace, job) (kafka_controller_kafkacontroller_activecontrollercount{}) == 0")))
        .remedy("start the missing controllers, and check with `vltava quorum describe`");

    /// A voter does not fetch, or was last caught up more than 2 s ago. After a disk replacement, the cause is its new
    /// directory id.
    VOTER_BEHIND = Kind::error("voter-behind")
        .source(Cluster(None))
        .remedy("start the controller, and check with `vltava quorum describe`");

    /// A broker is fenced. This is a warning if it holds no replica.
    BROKER_DOWN = Kind::error("broker-down")
        .source(Cluster(Some("kafka_controller_kafkacontroller_fencedbrokercount{} > 0")))
        .remedy("start it; if it is lost for good, run `vltava cluster drain {node}`");

    /// The command cannot connect to an unfenced broker.
    BROKER_UNREACHABLE = Kind::error("broker-unreachable")
        .source(Cluster(None))
        .remedy("check that it runs, and compare its advertised.listeners with `vltava cluster describe`");

    /// Partitions have no leader, and cannot be read or written.
    OFFLINE = Kind::error("offline")
        .source(Cluster(Some("kafka_controller_kafkacontroller_offlinepartitionscount{} > 0")))
        .remedy("start their brokers; as a last resort, `vltava partitions elect --unclean --all` may lose records");

    /// Partitions are below `min.insync.replicas`, and reject `acks=all` writes.
    UNDER_MIN_ISR = Kind::error("under-min-isr")
        .source(Cluster(Some("kafka_server_replicamanager_underminisrpartitioncount{} > 0")))
        .remedy("start their brokers, and wait with `vltava cluster health --wait 300`");

    /// Replicas are outside the ISR.
    UNDER_REPLICATED = Kind::error("under-replicated")
        .source(Cluster(Some("kafka_server_replicamanager_underreplicatedpartitions{} > 0")))
        .remedy("start their brokers, and wait with `vltava cluster health --wait 300`");

    /// A log directory is [offline](../how-to/replace-a-disk.md#disk-failure).
    DISK_FAILED = Kind::error("disk-failed")
        .source(Cluster(Some("kafka_log_logmanager_offlinelogdirectorycount{} > 0")))
        .remedy("repair or replace the disk, restart the broker, and wait with `vltava cluster health --wait 300`");

    /// A log directory has less than 2% and less than 1 GiB free.
    DISK_FULL = Kind::error("disk-full")
        .source(Cluster(None))
        .remedy("enlarge the disk, lower retention.bytes or retention.ms, or run `vltava cluster rebalance`");

    /// A log directory has less than 10% free. The alert fires at [`vltava.disk.warn.bytes`](../how-to/replace-a-disk.md#disk-full).
    DISK_LOW = Kind::warning("disk-low")
        .source(Cluster(Some("vltava_log_directory_marks_passed{} > 0")))
        .remedy("enlarge the disk, lower retention.bytes or retention.ms, or run `vltava cluster rebalance`");

    /// Partitions have no more replicas than `min.insync.replicas`.
    NO_REDUNDANCY = Kind::warning("no-redundancy")
        .source(Cluster(None))
        .remedy("add replicas with `vltava partitions reassign {topic}:{partition}={nodes}`, or lower min.insync.replicas");

    /// Partitions use fewer racks than they could.
    SHARED_RACK = Kind::warning("shared-rack").source(Cluster(None)).remedy("run `vltava cluster rebalance`");

    /// The preferred leader is in sync and does not lead.
    NOT_PREFERRED_LEADER = Kind::warning("not-preferred-leader")
        .source(Cluster(None))
        .remedy("run `vltava partitions elect --all`, or wait for auto.leader.rebalance.enable");

    /// Replicas are moving.
    REASSIGNING = Kind::warning("reassigning")
        .source(Cluster(None))
        .remedy("wait, or cancel the moves with `vltava cluster rebalance --cancel`");

    /// A replication throttle remains although no replica is moving.
    THROTTLE_LEFT = Kind::warning("throttle-left")
        .source(Cluster(None))
        .remedy("run `vltava cluster rebalance --cancel` when all brokers run");

    /// A rebalance would move more than a tenth of the replicas.
    UNEVEN = Kind::warning("uneven").source(Cluster(None)).remedy("run `vltava cluster rebalance`");

    /// The principal may not describe all topics, so the check is incomplete.
    HIDDEN_PARTITIONS = Kind::warning("hidden-partitions")
        .source(Cluster(None))
        .remedy("run `vltava acls add --principal {principal} --operation describe --operation describe-configs --topic '*'`");

    /// A broker of a later version reports a condition that this version does not know.
    UNKNOWN = Kind::warning("log-alert").source(Cluster(None)).remedy("run `vltava cluster conditions`");
}
