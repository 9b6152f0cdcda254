//! Why some keys have no effect, one sentence part each: it stands in warnings and in the documentation.

use crate::key::Acted::{self, Inert, NotYet};

pub(crate) const ASSERTIONS: Acted = NotYet("nodes authenticate to an identity provider with a client secret only");
pub(crate) const DIRECTORY_HANDLING: Acted =
    NotYet("a broker does not cordon log directories, and reports a failed one without a time limit");
pub(crate) const FOLLOWER_READS: Acted = NotYet("consumers fetch from leaders only");
pub(crate) const THROTTLES: Acted = NotYet("replication is not throttled");
pub(crate) const GROWING: Acted = NotYet("segments grow as they are written");
pub(crate) const KERBEROS: Acted = NotYet("Kerberos (GSSAPI) is not among the mechanisms served");
pub(crate) const PLAIN_OFFSETS: Acted = NotYet("offsets are written without compression");
pub(crate) const SHARE: Acted = NotYet("share groups are not served yet");
pub(crate) const STREAMS: Acted = NotYet("streams groups are not served yet");
pub(crate) const TELEMETRY: Acted = NotYet("clients cannot push metrics yet");
pub(crate) const TIERED: Acted = NotYet("remote storage is not there yet");

pub(crate) const CHOSEN: Acted =
    Inert("any certificate that fits its key is taken up, and the newest protocol that both sides speak");
pub(crate) const NO_IDLE_RECORDS: Acted = Inert("an idle controller writes nothing to the metadata log");
pub(crate) const ONE_ELECTION_INTERVAL: Acted =
    Inert("leader.imbalance.check.interval.seconds sets the interval of all periodic elections");
pub(crate) const ONE_TIMEOUT: Acted =
    Inert("request.timeout.ms and socket.connection.setup.timeout.ms limit the requests between nodes");
pub(crate) const WAITS_FOR_QUORUM: Acted =
    Inert("a node waits for its quorum without a limit, and logs whom it waits for");
pub(crate) const COMMIT_NOW: Acted = Inert("records are written at once, in groups that form while the disk is busy");
pub(crate) const DEADLINES: Acted = Inert("each transaction is aborted when its own time is over");
pub(crate) const WAITS: Acted =
    Inert("a request waits until the transaction before it is complete, and is not tried again");
pub(crate) const EVENTS: Acted = Inert("waiting requests are woken by events and leave nothing behind to clear away");
pub(crate) const BY_SIZE: Acted = Inert("snapshots of the metadata log, and what they let go, follow its size alone");
pub(crate) const EVEN: Acted = Inert("moves between directories keep an even pace");
pub(crate) const FIXED: Acted = Inert("one figure serves every node");
pub(crate) const WITH_RECOVERY_POINTS: Acted =
    Inert("log starts are written together with recovery points, every `log.flush.offset.checkpoint.interval.ms`");
pub(crate) const JVM: Acted = Inert("it belongs to the Java virtual machine, and there is none here");
pub(crate) const LOADED: Acted = Inert("the access rules are loaded before the first listener answers");
pub(crate) const METRICS: Acted = Inert("metrics are served as Prometheus text on `vltava.metrics.listener`");
pub(crate) const NO_QUEUE: Acted =
    Inert("requests do not queue for threads; `vltava.request.memory.bytes` bounds what is received");
pub(crate) const SLOW_EVENTS: Acted = Inert("slow controller events are not logged one by one");
pub(crate) const THREADS: Acted = Inert("one thread a processor does all the work; there are no pools to size");
pub(crate) const UNBOUNDED: Acted = Inert("starting has no time limit");
pub(crate) const UNSTABLE: Acted = Inert("only finished versions are offered");
