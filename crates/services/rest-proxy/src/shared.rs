//! What all requests and tasks of a proxy share.

use std::sync::{Arc, OnceLock};

use activity::reporter::Reporter;
use http_server::{Access, Listener};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::callers::Callers;
use crate::config::ProxyConfig;
use crate::consume::Instances;
use crate::monitor::Monitor;
use crate::peers::Peers;
use crate::queues::Queues;

pub(crate) struct Shared {
    pub(crate) config: ProxyConfig,
    /// The first listener, on which the proxy's own URL is based.
    pub(crate) listener: Listener,
    /// Authenticates callers, and supplies the ACLs for their requests.
    pub(crate) access: Arc<dyn Access>,
    /// The proxy's counters, and the problems that it reports.
    pub(crate) monitor: Arc<Monitor>,
    /// The memory budget for request bodies, records and unsent responses.
    pub(crate) budget: Arc<Budget>,
    /// The cached Kafka clients of each caller.
    pub(crate) callers: Callers,
    /// Reports the changes that the proxy denies. It starts with the first.
    pub(crate) reporter: OnceLock<Reporter>,
    /// Finds the other proxies, and forwards requests to them.
    pub(crate) peers: Peers,
    /// The consumer instances of API v2.
    pub(crate) instances: Instances,
    /// The members of share groups that serve callers as queues.
    pub(crate) queues: Queues,
    /// One permit for each event stream that may still start.
    pub(crate) event_streams: Arc<Semaphore>,
    /// Asks streams, instances and queues to finish.
    pub(crate) stopping: CancellationToken,
    /// Aborts all tasks.
    pub(crate) ended: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl Shared {
    /// `listeners` is not empty, because the server is bound.
    pub(crate) fn new(config: ProxyConfig, listeners: &[Listener], access: Arc<dyn Access>) -> Shared {
        let listener = listeners[0].clone();
        // Other proxies reach this one under this URL. The monitor names this proxy by it in its reports.
        let url = config.peer_url(&listener);
        let ended = CancellationToken::new();
        let monitor = Arc::new(Monitor::new(&url, &config, ended.clone()));
        Shared {
            listener,
            access,
            budget: Arc::new(Budget::new(config.memory_bytes, monitor.clone())),
            monitor,
            callers: Callers::default(),
            reporter: OnceLock::new(),
            peers: Peers::new(url, &config),
            instances: Instances::default(),
            queues: Queues::default(),
            event_streams: Arc::new(Semaphore::new(config.max_event_streams)),
            // As a child token, `stopping` is also cancelled with `ended`, but not the reverse.
            stopping: ended.child_token(),
            ended,
            tasks: TaskTracker::new(),
            config,
        }
    }

    /// Starts a task for which a stop waits.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.ended.clone().run_until_cancelled_owned(Box::pin(task)));
    }
}
