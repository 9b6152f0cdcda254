//! What a node raises about itself.

use super::cluster::FREE_SPACE;
use super::store::USES_BUCKET;
use crate::Kind;

const LEADS: &str = "no other replica can lead its partitions";

kinds! {
    /// A read, a write or an fsync does not return, so the node [is unfit](../explanation/failover.md#unfit-nodes).
    HUNG_DISK = Kind::error("hung-disk")
        .affects_clients_if(LEADS)
        .problem("a disk of node {node} hangs")
        .remedy(
            "check the volume and the kernel log, and replace a broken disk; the node returns by itself when the disk \
             responds, which `vltava cluster health --wait 300` waits for",
        );

    /// A disk is full, so the broker rejects writes to it and
    /// [hands its partitions to other replicas](../explanation/failover.md#unfit-nodes) where it can.
    FULL_DISK = Kind::error("full-disk")
        .affects_clients_if(LEADS)
        .problem("a disk of broker {node} is full and rejects writes")
        .remedy(FREE_SPACE);

    /// A broker does not apply committed metadata, so it [is unfit](../explanation/failover.md#unfit-nodes).
    STALE_METADATA = Kind::error("stale-metadata")
        .affects_clients_if(LEADS)
        .problem("broker {node} has stale metadata")
        .remedy(stops_node!(
            "check the node's log, its metadata disk and its progress in `vltava quorum describe`, or restart it"
        ));

    /// A broker's writes to the object store fail or hang, so it [is unfit](../explanation/failover.md#unfit-nodes).
    DENIED_STORE = Kind::error("denied-store")
        .affects_clients_if(USES_BUCKET)
        .problem("broker {node} cannot write to the object store")
        .remedy(
            "restore the store's service, or correct the node's credentials or its network; `vltava store check {file}` \
             on the node tests them",
        );

    /// An fsync of a voter's metadata log has taken 2 s or more within the last 15 s. The controller
    /// [stays](../explanation/failover.md#slow-fsyncs), but metadata changes and failovers wait for the disk.
    SLOW_METADATA_FSYNC = Kind::warning("slow-metadata-fsync")
        .affects_clients_if("they change metadata, or a broker fails")
        .problem("fsyncs of the metadata log are slow on node {node}")
        .remedy(
            "reduce the load on that disk, or give metadata.log.dir a disk of its own; `vltava quorum describe` shows \
             which voters lag",
        );

    /// A broker's heartbeats or ISR changes fail. Leaders cannot change their ISRs, and the broker may be fenced.
    CONTROLLER_FAILING = Kind::error("controller-failing")
        .problem("requests of {reporter} to the controller fail")
        .remedy(
            "start the controllers that are down, and check with `vltava quorum describe`; or correct the broker's \
             network, its credentials or its ClusterAction permission",
        )
        .after_seconds(5);

    /// Another controller runs and reaches the active one, but its own controller listener does not respond. So it
    /// cannot be asked for its vote, and cannot lead. The active controller tests this once a minute.
    CONTROLLER_UNREACHABLE = Kind::warning("controller-unreachable")
        .problem("the active controller cannot reach controller {node} at {address}")
        .remedy(
            "open that port to the other nodes, or correct that controller's address; `vltava quorum describe` shows the \
             voters",
        )
        .private_cause()
        .after_seconds(15);

    /// Two nodes have metadata logs with [different histories](node-failures.md#a-node-has-the-wrong-metadata-log), and
    /// ignore each other. If the active controller has the wrong one, topics and users are missing.
    UNRELATED_LOG = Kind::error("unrelated-log")
        .never_clears_by_itself()
        .affects_clients_if("the active controller has the wrong log")
        .problem("the metadata logs of {reporter} and node {node} have different histories")
        .remedy(
            "delete nothing; compare the logs with `vltava log dump --records {path}` on both nodes, and replace the \
             wrong one as docs/reference/node-failures.md describes",
        );

    /// The [balancer](../explanation/balancer.md#when-it-cannot-act) has been unable to act for five minutes, for a
    /// reason that is unlikely to end by itself.
    BALANCER_BLOCKED = Kind::warning("balancer-blocked")
        .problem("the balancer cannot move replicas")
        .remedy("remove the obstacle that `vltava cluster balancer` names");

    /// A broker runs although it has been unregistered. It leads no partitions, and only its log and metrics show this.
    BROKER_UNREGISTERED = Kind::error("broker-unregistered")
        .never_clears_by_itself()
        .problem("{reporter} has been unregistered and leads no partitions")
        .remedy("stop it; to register it again, start it with `vltava serve {file}`");

    /// Clients wait for a coordinator whose topic cannot be created, because it needs more brokers than the cluster has.
    INTERNAL_TOPIC_MISSING = Kind::error("internal-topic-missing")
        .with_stopgap()
        .affects_clients()
        .problem("{key} cannot be created, so its coordinators do not run")
        .remedy("start the missing brokers, or create it with fewer replicas: `vltava topics create {key} {flags...}`")
        .after_seconds(5);

    /// A node cannot create or write `__vltava_history`. It keeps the changes in memory, and marks a gap if they exceed its limit.
    HISTORY_STALLED = Kind::warning("history-stalled")
        .problem("{reporter} cannot write the history of changes")
        .remedy("correct the cause, or turn the history off: `vltava configs alter --broker-defaults --set vltava.history.enable=false`")
        .after_seconds(60);

    /// A node has used 7/8 of a [limit](limits.md#limits-that-reject) on its state, or has rejected work at a limit
    /// within the last minute.
    LIMIT_REACHED = Kind::warning("limit-reached")
        .affects_clients_if("the limit is reached")
        .problem("{reporter} is at or near {key}")
        .remedy(stops_node!(
            "delete what is not needed, make the clients use less, or raise the limit on every node, because \
             clients, leaders and coordinators move; restart them one at a time, this one with `vltava serve {file} {flags...}`"
        ));

    /// A broker has rejected a producer's batch at a [limit](limits.md#limits-that-reject) of its topic within the last minute.
    BATCH_TOO_LARGE = Kind::warning("batch-too-large")
        .affects_clients()
        .problem("{reporter} rejects batches of {topic} at {key}")
        .remedy("make the producer send smaller ones, or run `vltava configs alter --topic {topic} {flags...}`");

    /// A node has rejected work at a [limit](limits.md#limits-that-reject) without a key within the last minute.
    FIXED_LIMIT_REACHED = Kind::warning("fixed-limit-reached")
        .affects_clients()
        .problem("{reporter} rejects work at the fixed limit {key}")
        .remedy("make the clients send less at once; `vltava cluster conditions --name fixed-limit-reached` counts the rejections");

    /// A node has closed new connections at a [connection limit](limits.md#connections) within the last 10 s.
    CONNECTIONS_REJECTED = Kind::warning("connections-rejected")
        .affects_clients()
        .problem("{reporter} rejects connections at {key}")
        .remedy("stop clients that leak connections, or run `vltava configs alter --broker {node} --set {key}={limit}`");

    /// A node uses 3/4 of its [open file limit](limits.md#open-files), so producers to further partitions wait, or
    /// has closed new connections for that limit within the last minute.
    OPEN_FILES_LOW = Kind::warning("open-files-low")
        .affects_clients_if("no descriptor is left")
        .problem("{reporter} is running out of file descriptors")
        .remedy(stops_node!(
            "restart the node with a higher limit (ulimit -n), as with `prlimit --nofile={limit} vltava serve {file}`"
        ))
        .after_seconds(5);

    /// The certificate of a listener or of a client, in a node or a service, or a CA that has signed it, has expired or expires within 30 days.
    CERTIFICATE_EXPIRING = Kind::warning("certificate-expiring")
        .affects_clients_if("it has expired")
        .problem("{certificate} {end}")
        .remedy(
            "replace the certificate's file, after the CA if that expires; the process loads both within 10 s, which \
             `vltava cluster conditions --name certificate-expiring` shows",
        )
        .also_in_services()
        .private_cause();

    /// A listener accepts no TLS connection, because the trust store that a dynamic config names [cannot be loaded](security.md#rotating-certificates).
    LISTENER_CLOSED = Kind::error("listener-closed")
        .affects_clients()
        .problem("the listener {key} of {reporter} accepts no connections")
        .remedy(
            "put the listener's key store and trust store in place; the node loads them within 10 s, which \
             `vltava cluster conditions --name listener-closed` shows",
        )
        .private_cause();

    /// A file with [revocation lists](security.md#revocation-lists) cannot be reloaded, or a list in it has expired. The loaded lists stay in force.
    REVOCATION_LIST_STALE = Kind::warning("revocation-list-stale")
        .problem("{reporter} may accept certificates that have been revoked")
        .remedy(
            "replace the file with the current lists of its CAs; the process loads it within 5 s, which \
             `vltava cluster conditions --name revocation-list-stale` shows",
        )
        .also_in_services()
        .private_cause();

    /// An ACL denies a group something, but a broker ignores groups.
    GROUP_DENIALS_IGNORED = Kind::warning("group-denials-ignored")
        .problem("broker {key} ignores the ACLs that deny groups")
        .remedy("set vltava.acl.groups.claim on it to a claim that the tokens have, or deny the groups' users by name; `vltava acls list` shows the ACLs");

    /// A client has authenticated with a password that a [rotation](security.md#passwords) has replaced. It is still
    /// connected, or has authenticated within the last ten minutes.
    OLD_PASSWORD_IN_USE = Kind::warning("old-password-in-use")
        .affects_clients_if("they authenticate after the old password has ended")
        .problem("clients of user {key} still use its old password, which {end}")
        .remedy(
            "restart these clients with the new password; `vltava cluster conditions --name old-password-in-use` names \
             those that remain",
        )
        .lingers_minutes(10);

    /// Within the last five minutes, a node has closed a client's connection because of an
    /// [unsupported API version or a malformed request](clients.md#rejected-clients).
    INCOMPATIBLE_CLIENT = Kind::warning("incompatible-client")
        .affects_clients()
        .problem("requests of client {key} are rejected")
        .remedy("upgrade the client's library or correct its Kafka version setting; `vltava clients` has advice for each client")
        .lingers_minutes(5);

    /// A SCRAM user has a [reserved name](security.md#reserved-names). A node that runs Apache Kafka or has no identity
    /// gives it the permissions of the node or the service with that name.
    RESERVED_USER_NAME = Kind::warning("reserved-user-name")
        .problem("the SCRAM user {key} has a name that is reserved for certificates")
        .remedy("delete its password with `vltava users delete {key}`, and keep the ACLs, which belong to the certificate")
        .never_clears_by_itself();

    /// A node cannot load the keys that verify OAuth tokens. It keeps the keys it has, and disconnects clients whose tokens need newer ones.
    TOKEN_KEYS_FAILING = Kind::warning("token-keys-failing")
        .affects_clients_if("their tokens need newer keys")
        .problem("{reporter} cannot load the token signing keys of listener {key}")
        .remedy("make the JWKS endpoint return its keys; the log has its URL, and so does `vltava configs describe --broker {node} --all` unless it is a Strimzi option")
        .private_cause()
        .after_seconds(3);
}
