//! Reports a service's changes to the brokers, which add them to the history.
//!
//! A change never waits for its report. Reports wait in memory, and a gap stands for those that exceed a limit.
//! A crash loses them, so each instance sends heartbeats to all brokers. They mark a gap if it times out.
//!
//! A *gap* is an entry of the history which marks that changes are or may be missing.

mod queue;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use activity_reports::ActivityQuery;
use activity_reports::changes::{Change, Heartbeat, outcome};
use parking_lot::Mutex;
use runtime::Clock;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;
use types::{Backoff, CHANGE_HISTORY, ErrorCode};
use vltava_client::{Admin, AdminConfig, AdminError, ClientConfig};
use wire::DescribeActivityRequest;

use self::queue::Queue;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping service tries to send its last reports.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it tries to leave. A broker that misses that marks a gap.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// How long the report of a login or a read is repeated, and how many of those may wait in one process.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(3_600);
static WAITING_ACCESSES: Semaphore = Semaphore::const_new(10_000);

/// Sends changes in the background. Dropping it discards those that still wait, as a crash would.
pub struct Reporter {
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
    heartbeats: AbortOnDropHandle<()>,
}

struct Shared {
    service: &'static str,
    instance: u64,
    client: ClientConfig,
    admin: OnceLock<Result<Admin, AdminError>>,
    queue: Mutex<Queue>,
    queued: Notify,
    /// Locked while a batch is under way, so that a flush does not send it again.
    sender: tokio::sync::Mutex<Sender>,
}

impl Reporter {
    /// Connects with `client`. `service` names the reporter in gaps and in the log.
    pub fn start(service: &'static str, client: ClientConfig) -> Reporter {
        // The random number tells this run of the service from others, in heartbeats and in the ids of changes.
        let instance = u64::from_be_bytes(runtime::random_bytes());
        let shared = Arc::new(Shared {
            service,
            instance,
            client,
            admin: OnceLock::new(),
            queue: Queue::new(service, instance).into(),
            queued: Notify::new(),
            sender: Sender::default().into(),
        });
        let task = AbortOnDropHandle::new(tokio::spawn(shared.clone().keep_sending()));
        let heartbeats = AbortOnDropHandle::new(tokio::spawn(shared.clone().send_heartbeats()));
        Reporter { shared, _task: task, heartbeats }
    }

    /// Reports a change that was made.
    pub fn done(&self, change: Change) {
        self.report(change, outcome::DONE);
    }

    /// Reports an attempt that the caller's ACLs did not allow.
    pub fn denied(&self, change: Change) {
        self.report(change, outcome::DENIED);
    }

    /// Call this before the write that makes a change.
    pub fn begin(&self, change: Change) -> Pending<'_> {
        Pending { reporter: self, change: Some(change) }
    }

    /// Tries briefly to send what waits. Call it when the service stops.
    pub async fn flush(&self) {
        self.heartbeats.abort();
        let send = async {
            // The instance announces its end only after all reports are accepted. Otherwise its heartbeats time out,
            // and the brokers mark a gap for the lost changes.
            if self.shared.send_all().await {
                // A broker only forgets an instance that leaves, so the sequence number does not matter.
                let last = Heartbeat { instance: self.shared.instance, sequence: 0, is_leaving: true };
                let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.shared.send_heartbeat(last)).await;
            }
        };
        // Whatever the outcome, the length of the queue shows what was not sent.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, send).await;

        let changes = self.shared.queue.lock().len();
        if changes > 0 {
            let service = self.shared.service;
            tracing::warn!(service, changes, "stopping with changes that the cluster's history has not accepted");
        }
    }

    /// Stamps the change with the time and the outcome, and queues it for the sending task.
    fn report(&self, mut change: Change, outcome: &str) {
        change.at_ms = Clock::system().now_ms();
        change.outcome = outcome.to_owned();
        // This cuts the texts that a client has chosen, so that the change fits into a batch.
        change.shorten();
        self.shared.queue.lock().push(change);
        self.shared.queued.notify_one();
    }
}

/// A change that is being written. If the write fails or is cancelled, dropping this reports it as unconfirmed.
#[must_use]
pub struct Pending<'a> {
    reporter: &'a Reporter,
    change: Option<Change>,
}

impl Pending<'_> {
    /// The change was made.
    pub fn done(mut self) {
        if let Some(change) = self.change.take() {
            self.reporter.done(change);
        }
    }

    /// Reports nothing.
    pub fn discard(mut self) {
        self.change = None;
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(change) = self.change.take() {
            self.reporter.report(change, outcome::UNCONFIRMED);
        }
    }
}

/// Reports one of the caller's own logins or reads, which needs no permission. It retries for up to an hour.
pub async fn report_access(admin: &Admin, change: Change) -> Result<(), AdminError> {
    // With an id, readers of the history skip the duplicate that a retry after a lost response causes.
    let id = format!("{:016x}", u64::from_be_bytes(runtime::random_bytes()));
    let json = serde_json::to_vec(&[Change { id, ..change }]).unwrap_or_default();
    let admin = admin.within(REQUEST_TIMEOUT);

    // Without a permit, too many reports wait already, so this one gets a single attempt.
    let permit = WAITING_ACCESSES.try_acquire();
    let deadline = tokio::time::Instant::now() + ACCESS_TIMEOUT;
    let mut backoff = RETRY;
    loop {
        let Err(error) = send(&admin, json.clone()).await else { return Ok(()) };
        // A broker of an earlier version denies it, so a retry would not help.
        if is_denied(&error) || permit.is_err() || tokio::time::Instant::now() >= deadline {
            return Err(error);
        }
        // The random number is the jitter of the delay.
        tokio::time::sleep(backoff.next_delay(u64::from_be_bytes(runtime::random_bytes()))).await;
    }
}

impl Shared {
    /// The admin client, which is built on first use. If that fails, every call returns the same error.
    fn admin(&self) -> Result<&Admin, AdminError> {
        let connect = || match Admin::new(AdminConfig::new(self.client.clone())) {
            Ok(admin) => Ok(admin.within(REQUEST_TIMEOUT)),
            Err(error) => Err(AdminError::Invalid(error.to_string())),
        };
        self.admin.get_or_init(connect).as_ref().map_err(Clone::clone)
    }

    async fn send_heartbeats(self: Arc<Shared>) {
        for sequence in 0.. {
            self.send_heartbeat(Heartbeat { instance: self.instance, sequence, is_leaving: false }).await;
            tokio::time::sleep(Duration::from_millis(Heartbeat::INTERVAL_MS as u64)).await;
        }
    }

    /// Sends it to all brokers and ignores their responses. A broker that misses it at worst marks a gap where nothing
    /// is missing.
    async fn send_heartbeat(&self, heartbeat: Heartbeat) {
        let query = ActivityQuery { heartbeat: Some(heartbeat), ..ActivityQuery::default() };
        if let Ok(admin) = self.admin() {
            // The closure accepts any report as a response.
            let _ = crate::ask_all(admin, &query, |_| true).await;
        }
    }

    async fn keep_sending(self: Arc<Shared>) {
        loop {
            self.queued.notified().await;
            let mut backoff = RETRY;
            while !self.send_all().await {
                // The random number is the jitter of the delay.
                tokio::time::sleep(backoff.next_delay(u64::from_be_bytes(runtime::random_bytes()))).await;
            }
        }
    }

    /// Returns whether the queue is empty. It stops at the first batch that no broker accepts.
    async fn send_all(&self) -> bool {
        let mut sender = self.sender.lock().await;
        loop {
            let Some((count, json)) = self.queue.lock().batch() else { return true };
            let Ok(admin) = self.admin() else { return false };
            if let Err(error) = send(admin, json).await {
                sender.warn_once(admin, self.service, &error).await;
                return false;
            }
            self.queue.lock().remove(count);
        }
    }
}

/// Sends `json`, an array of changes, to one broker after the other until one accepts it. It also succeeds if all run
/// Apache Kafka, which has no history.
async fn send(admin: &Admin, json: Vec<u8>) -> Result<(), AdminError> {
    // The changes travel in a field of DescribeActivity, Vltava's own API.
    let mut request = DescribeActivityRequest::default();
    request.set_changes_report(json);
    let is_unsupported = |error: &AdminError| error.code() == Some(ErrorCode::UnsupportedVersion);

    // Fenced brokers are not tried.
    let include_fenced = false;
    let brokers = match admin.describe_cluster(include_fenced).await {
        Ok(cluster) if cluster.nodes.is_empty() => return Err(AdminError::Unanswered("report_changes")),
        Ok(cluster) => cluster.nodes,
        // Vltava supports DescribeCluster, so this is Apache Kafka.
        Err(error) if is_unsupported(&error) => return Ok(()),
        Err(error) => return Err(error),
    };
    // One broker's acceptance is enough, and a denial would be the same on all. Otherwise the result is the last error
    // other than UNSUPPORTED_VERSION, which comes from Apache Kafka.
    let mut result = Ok(());
    for id in brokers.iter().map(|broker| broker.node.id) {
        // The result has an entry for each requested broker, so `None` does not occur.
        match admin.describe_activity(&[id], &request).await.remove(&id) {
            Some(Ok(_)) => return Ok(()),
            Some(Err(error)) if is_denied(&error) => return Err(error),
            Some(Err(error)) if !is_unsupported(&error) => result = Err(error),
            Some(Err(_)) | None => {}
        }
    }
    result
}

#[derive(Default)]
struct Sender {
    has_warned: bool,
}

impl Sender {
    /// Logs the command that grants the missing permission, at the first denial. Other errors are not logged, because
    /// the service itself logs that the cluster is unavailable.
    async fn warn_once(&mut self, admin: &Admin, service: &str, error: &AdminError) {
        if !is_denied(error) || self.has_warned {
            return;
        }
        let principal = crate::principal(admin).await.unwrap_or_else(|| "User:NAME".to_owned());
        self.has_warned = true;
        tracing::warn!(
            service,
            "the service may not report its changes to the cluster's history; grant the permission with \
             `vltava acls add --principal '{principal}' --operation write --topic {CHANGE_HISTORY}`"
        );
    }
}

fn is_denied(error: &AdminError) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}
