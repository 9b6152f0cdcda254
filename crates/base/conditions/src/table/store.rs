//! What a broker raises about the object store.

use crate::Kind;
use crate::Source::Cluster;

pub(super) const USES_BUCKET: &str =
    "they read records that only the bucket has, query its tables, or wait for uploads";
const CHECK: &str =
    "remove the cause, and the broker continues by itself; `vltava store check {file}` on that node tests the store";

kinds! {
    /// A broker cannot use the [object store](../explanation/object-storage.md#failures).
    STORE_FAILING = Kind::error("store-failing")
        .affects_clients_if(USES_BUCKET)
        .problem("{reporter} cannot use the object store")
        .remedy(
            "restore the store's service, or correct the node's credentials or its network, before the disks fill; \
             `vltava store check {file}` on that node tests the store",
        )
        .private_cause()
        .after_seconds(3);

    /// A broker's `vltava.store.url` is not the one that [the cluster remembers](../explanation/object-storage.md#the-owner-of-a-store).
    STORE_WRONG_URL = Kind::error("store-wrong-url")
        .affects_clients_if(USES_BUCKET)
        .never_clears_by_itself()
        .problem("{reporter} is not configured with the cluster's object store, so it does not use any")
        .remedy(stops_node!(
            "correct the URL and restart the node, as with `vltava serve {file} --set vltava.store.url={url}`; if the \
             store was moved on purpose, run `vltava store claim {file} --cluster-id {cluster} --incarnation {incarnation}`"
        ))
        .private_cause();

    /// The store belongs to an unrelated cluster, or to an earlier one with the same id.
    STORE_FOREIGN = Kind::error("store-foreign")
        .affects_clients_if(USES_BUCKET)
        .never_clears_by_itself()
        .problem("the object store of {reporter} belongs to another cluster")
        .remedy(stops_node!(
            "restart each node with a prefix of this cluster's own, as with \
             `vltava serve {file} --set vltava.store.url={url}`; if this cluster replaces one that has lost its disks, \
             restore that one instead"
        ))
        .private_cause();

    /// A restore has [taken the store](../explanation/object-storage.md#the-owner-of-a-store) from this cluster.
    STORE_TAKEN = Kind::error("store-taken")
        .affects_clients_if(USES_BUCKET)
        .never_clears_by_itself()
        .problem("{reporter} has lost the object store to another owner")
        .remedy(
            "if this cluster was replaced, stop it; otherwise stop the other one and run `vltava store claim {file} \
             --set vltava.store.url={url} --cluster-id {cluster} --incarnation {incarnation}`",
        )
        .private_cause();

    /// The store [is empty](restore.md#after-the-loss-of-the-bucket), although the cluster has used it.
    STORE_LOST = Kind::error("store-lost")
        .affects_clients_if(USES_BUCKET)
        .problem("the object store of {reporter} lacks the cluster's objects")
        .remedy(
            "correct the endpoint, mount the directory or put the objects back; if they are lost, continue with what the \
             disks hold: `vltava store claim {file} --set vltava.store.url={url} --cluster-id {cluster} --incarnation \
             {incarnation} --accept-loss`",
        )
        .private_cause();

    /// Records are only in the store, and their object is missing or corrupt.
    STORE_OBJECT_MISSING = Kind::error("store-object-missing")
        .affects_clients_if(USES_BUCKET)
        .problem("{reporter} cannot read remote records")
        .remedy(
            "put a copy of the object back, or delete all records up to its end with \
             `vltava topics delete-records {topic}:{partition}={offset}`, which needs delete in cleanup.policy",
        )
        .private_cause();

    /// A restore or a rebuild has [lost records](restore.md#missing-or-corrupt-objects). The WAL objects after them are kept.
    STORE_RECORDS_LOST = Kind::warning("store-records-lost")
        .affects_clients()
        .never_clears_by_itself()
        .problem("partitions were rebuilt from an incomplete bucket")
        .cause("objects were missing or corrupt, and the later WAL objects stay in the bucket")
        .remedy(
            "produce again what is needed; `vltava store dismiss {file} --set vltava.store.url={url} --topic-id={id}` \
             then lets the brokers delete those objects",
        );

    /// The cluster has as many remote segments as a broker's [memory](limits.md) allows.
    STORE_SEGMENT_LIMIT = Kind::error("store-segment-limit")
        .problem("{reporter} copies no more segments, so its disks fill")
        .remedy(stops_node!(
            "lower the retention of tiered topics, or restart each broker with a higher limit: \
             `vltava serve {file} {flags...}`"
        ));

    /// A broker cannot create, read or write `__remote_log_metadata`.
    STORE_CATALOG_UNAVAILABLE = Kind::error("store-catalog-unavailable")
        .affects_clients_if(USES_BUCKET)
        .problem("{reporter} cannot use the list of remote segments")
        .remedy(
            "start the brokers that `vltava cluster describe --fenced` shows as fenced or unreachable, and correct the \
             ACLs; only while the controller quorum has a leader, and if its replicas are lost for good and all brokers run Vltava, \
             `vltava topics delete __remote_log_metadata -X client.id=__admin_client` has it rebuilt from the store",
        )
        .after_seconds(8);

    /// A replica's segments are not copied, compacted or deleted, so its disk fills.
    TIERING_STALLED = Kind::warning("tiering-stalled")
        .problem("tiered storage is behind on {reporter}")
        .remedy(CHECK)
        .private_cause()
        .after_seconds(8);

    /// A segment has a [gap that may be a loss](node-failures.md#an-upload-waits-at-a-gap), so it and the later ones are not uploaded.
    GAP_UNCONFIRMED = Kind::warning("gap-unconfirmed")
        .problem("{reporter} does not upload segments with a gap, so its disk fills")
        .remedy(
            "start all replicas of {topic}, and the upload continues by itself; if the records are gone for good, or \
             compaction has removed them, accept the gap on {reporter} with `touch {path}`",
        )
        .after_seconds(8);

    /// Records of a diskless topic in mode `never` have waited over 5 s for their upload, and `acks=all` waits with them.
    DISKLESS_BACKLOG = Kind::error("diskless-backlog")
        .with_stopgap()
        .affects_clients()
        .problem("writes to {topic} wait for the uploads of {reporter}")
        .remedy(
            "remove the cause, or acknowledge records before their upload: \
             `vltava configs alter --topic {topic} --set vltava.diskless.direct=always`",
        )
        .private_cause();

    /// Metadata, group offsets or records do not reach the bucket, so a restore would lose more than it should.
    BACKUP_BEHIND = Kind::warning("backup-behind")
        .problem("the backup of {reporter} is not written")
        .remedy(CHECK)
        .private_cause()
        .after_seconds(8);

    /// The bucket has [lost objects](restore.md#missing-or-corrupt-objects) whose records the disks still have, and the
    /// leader has not uploaded them again.
    BACKUP_INCOMPLETE = Kind::warning("backup-incomplete")
        .repair("The leader uploads the records again, unless the segment was compacted in the bucket.")
        .problem("the bucket lacks segments of {topic}, so a restore would lose records")
        .remedy(
            "correct what deletes objects, such as a lifecycle rule, and put copies of them back; `vltava restore {url} \
             --dry-run` names them; or upload the topic again, by stopping its tiering as in docs/how-to/object-storage.md \
             and turning it on again",
        )
        .private_cause()
        .after_seconds(15);

    /// An elected replica cannot recover its records from the bucket, so its partition is unavailable.
    REBUILD_STALLED = Kind::error("rebuild-stalled")
        .affects_clients()
        .problem("{reporter} cannot rebuild partitions from the bucket")
        .remedy(CHECK)
        .private_cause()
        .after_seconds(5);

    /// Objects that are no longer needed cannot be deleted, such as those of a deleted topic.
    STORE_CLEANUP_FAILING = Kind::warning("store-cleanup-failing")
        .problem("{reporter} cannot delete objects")
        .remedy(CHECK)
        .private_cause()
        .after_seconds(8);

    /// The brokers have different values of `vltava.store.url`.
    STORE_MISMATCH = Kind::error("store-mismatch")
        .affects_clients_if(USES_BUCKET)
        .source(Cluster(None))
        .remedy("set the same URL on all nodes, and test each with `vltava store check {file}`");
}
