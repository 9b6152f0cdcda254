//! The reasons why some keys have no effect. Each is a clause that appears in warnings and in the documentation.

use crate::key::Acted::{self, Inert, NotYet};

pub(crate) const DIRECTORY_HANDLING: Acted = NotYet("brokers report a failed log directory without a timeout");
pub(crate) const GROWING: Acted = NotYet("segments are not preallocated");
pub(crate) const BUILT_IN_ASSIGNOR: Acted =
    NotYet("share groups always use the `simple` assignor, and streams groups `sticky`");
pub(crate) const TASK_PLACEMENT: Acted = NotYet("streams groups have no warm-up tasks");

pub(crate) const REMOTE_CACHE: Acted = Inert("remote indexes are cached in memory, within `vltava.store.cache.bytes`");
pub(crate) const REMOTE_WAIT: Acted =
    Inert("a fetch waits for its own `fetch.max.wait.ms`, and the download continues");
pub(crate) const INTER_BROKER: Acted = Inert("brokers reach `__remote_log_metadata` through the inter-broker listener");
pub(crate) const CHOSEN: Acted = Inert(
    "any certificate that matches its private key is accepted, and the newest TLS version that both sides support is used",
);
pub(crate) const NO_IDLE_RECORDS: Acted = Inert("an idle controller writes nothing to the metadata log");
pub(crate) const ONE_ELECTION_INTERVAL: Acted =
    Inert("leader.imbalance.check.interval.seconds sets the interval of all periodic elections");
pub(crate) const ONE_TIMEOUT: Acted =
    Inert("request.timeout.ms and socket.connection.setup.timeout.ms apply to all requests between nodes");
pub(crate) const WAITS_FOR_QUORUM: Acted =
    Inert("a node waits for its quorum without a timeout, and logs which nodes it is waiting for");
pub(crate) const COMMIT_NOW: Acted = Inert("records are written immediately, and batched only while the disk is busy");
pub(crate) const WAITS: Acted = Inert("a request waits until the previous transaction completes, and is not retried");
pub(crate) const EVENTS: Acted = Inert("delayed operations are completed by events and leave nothing to purge");
pub(crate) const BY_SIZE: Acted = Inert("snapshots and retention of the metadata log depend only on its size");
pub(crate) const EVEN: Acted =
    Inert("moves between log directories are throttled at a constant rate, without sample windows");
pub(crate) const FIXED: Acted = Inert("Vltava uses a fixed value");
pub(crate) const WITH_RECOVERY_POINTS: Acted = Inert(
    "log start offsets are checkpointed together with recovery points, every `log.flush.offset.checkpoint.interval.ms`",
);
pub(crate) const JVM: Acted = Inert("it applies to the JVM, and Vltava does not run Java code");
pub(crate) const KERBEROS: Acted = Inert("the Kerberos library renews tickets from the keytab");
pub(crate) const LOADED: Acted = Inert("ACLs are loaded before any listener accepts requests");
pub(crate) const METRICS: Acted = Inert("metrics are exposed in Prometheus format on `vltava.metrics.listener`");
pub(crate) const NO_QUEUE: Acted =
    Inert("there is no request queue; `vltava.request.memory.bytes` limits the memory for received requests");
pub(crate) const SLOW_EVENTS: Acted = Inert("slow controller events are not logged individually");
pub(crate) const THREADS: Acted = Inert("Vltava runs one thread per CPU core and has no thread pools to size");
pub(crate) const UNBOUNDED: Acted = Inert("startup has no timeout");
pub(crate) const UNSTABLE: Acted = Inert("only stable versions are supported");
