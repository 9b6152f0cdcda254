//! The two sides of the comparison: clients that record when they succeed, and an operator who keeps checking health.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use conditions::{ClientImpact, Severity};
use health::Style;
use health::finding::Finding;
use runtime::Clock;
use tokio::task::spawn_local;
use tokio::time::sleep;
use types::NodeId;
use vltava_client::{
    Admin, AdminConfig, AdminError, ClientConfig, CommittedOffset, Consumer, ConsumerConfig, OffsetReset, Producer,
    ProducerConfig, ProducerRecord, TopicPartition,
};

pub(super) const TOPIC: &str = "orders";
const STYLE: Style = Style { error: AdminError::to_string, size: |bytes| bytes.to_string(), progress: |_, _, _| () };
/// The pause between a client's requests.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// With the default, a client would wait for a silent broker long after the cluster has replaced it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The default of the command line.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The result of one `cluster health`.
#[derive(Clone, Debug)]
pub(super) struct Verdict {
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) is_healthy: bool,
    /// An error says that clients are or may be affected, or the check could not run.
    pub(super) warns_of_outage: bool,
    /// The checks that say that clients are affected.
    pub(super) affecting: Vec<&'static str>,
    pub(super) text: String,
}

/// What the clients and the operator have seen. Clones share it.
#[derive(Clone)]
pub(super) struct Observers {
    servers: String,
    clock: Clock,
    /// The times at which each kind of request has succeeded, such as `writes to partition 0`.
    pub(super) successes: Rc<RefCell<BTreeMap<String, Vec<Duration>>>>,
    pub(super) verdicts: Rc<RefCell<Vec<Verdict>>>,
}

impl Observers {
    pub(super) fn new(servers: String, clock: Clock) -> Observers {
        Observers { servers, clock, successes: Rc::default(), verdicts: Rc::default() }
    }

    /// Each command of the operator has new connections.
    pub(super) fn admin(&self) -> Admin {
        let client = ClientConfig::new(&self.servers).client_id("operator");
        Admin::new(AdminConfig::new(client).api_timeout(COMMAND_TIMEOUT)).unwrap()
    }

    fn client(&self, name: &str) -> ClientConfig {
        ClientConfig::new(&self.servers)
            .client_id(name)
            .request_timeout(REQUEST_TIMEOUT)
            .connection_setup_timeout(REQUEST_TIMEOUT)
            .connection_setup_timeout_max(REQUEST_TIMEOUT)
    }

    /// Starts the clients and the checks. Returns the number of kinds of requests.
    pub(super) fn start(&self, partitions: i32) -> usize {
        let producer = Rc::new(Producer::new(ProducerConfig::new(self.client("writer"))).unwrap());
        for partition in 0..partitions {
            spawn_local(self.clone().write(producer.clone(), partition));
        }
        spawn_local(self.clone().read(partitions));
        spawn_local(self.clone().commit());

        let observers = self.clone();
        spawn_local(async move {
            loop {
                // A check that waits for a timeout does not delay the next one.
                spawn_local(observers.clone().check_health());
                sleep(CHECK_INTERVAL).await;
            }
        });
        2 * partitions as usize + 1
    }

    fn note_success(&self, requests: String) {
        self.successes.borrow_mut().entry(requests).or_default().push(self.clock.monotonic());
    }

    /// The kinds of requests that have not succeeded once between these times.
    pub(super) fn failing(&self, from: Duration, until: Duration) -> Vec<String> {
        let successes = self.successes.borrow();
        let failing = successes.iter().filter(|(_, times)| !times.iter().any(|time| (from..=until).contains(time)));
        failing.map(|(requests, _)| requests.clone()).collect()
    }

    async fn write(self, producer: Rc<Producer>, partition: i32) {
        loop {
            let record = ProducerRecord::to(TOPIC).partition(partition).value("value");
            if let Ok(delivery) = producer.send(record).await
                && delivery.await.is_ok()
            {
                self.note_success(format!("writes to partition {partition}"));
            }
            sleep(PAUSE).await;
        }
    }

    async fn read(self, partitions: i32) {
        let config = ConsumerConfig::new(self.client("reader")).offset_reset(OffsetReset::Earliest).auto_commit(false);
        let mut consumer = Consumer::new(config).unwrap();
        consumer.assign((0..partitions).map(|number| TopicPartition::new(TOPIC, number))).unwrap();
        loop {
            let Ok(records) = consumer.poll(PAUSE).await else {
                sleep(PAUSE).await;
                continue;
            };
            for record in &records {
                self.note_success(format!("reads of partition {}", record.partition.partition));
            }
        }
    }

    async fn commit(self) {
        let admin = Admin::new(AdminConfig::new(self.client("committer")).api_timeout(2 * REQUEST_TIMEOUT)).unwrap();
        loop {
            let offsets = [(TopicPartition::new(TOPIC, 0), CommittedOffset::new(0))];
            let committed = admin.alter_group_offsets("billing", offsets).await;
            if committed.is_ok_and(|results| results.values().all(Result::is_ok)) {
                self.note_success("offset commits".to_owned());
            }
            sleep(PAUSE).await;
        }
    }

    async fn check_health(self) {
        let began = self.clock.monotonic();
        let examined = health::checks::examine(&self.admin(), STYLE).await;
        let ended = self.clock.monotonic();
        let verdict = match examined {
            Ok((findings, _)) => judge(&findings, began, ended),
            Err(error) => {
                let text = format!("the check failed: {error:?}");
                Verdict { began, ended, is_healthy: false, warns_of_outage: true, affecting: Vec::new(), text }
            }
        };
        self.verdicts.borrow_mut().push(verdict);
    }

    /// Whether `cluster safe-to-stop` passes.
    pub(super) async fn passes_safe_to_stop(self, id: NodeId) -> bool {
        let examined = health::safe_to_stop::examine(&self.admin(), id, Severity::Error, STYLE).await;
        examined.is_ok_and(|findings| findings.iter().all(|finding| finding.severity != Severity::Error))
    }
}

fn judge(findings: &[Finding], began: Duration, ended: Duration) -> Verdict {
    let mut errors = health::problems::group(findings);
    errors.retain(|problem| problem.severity == Severity::Error);
    let affecting = findings.iter().filter(|finding| finding.clients == ClientImpact::Affected);
    let describe = |finding: &Finding| format!("{} ({})", finding.problem, finding.clients.name());
    Verdict {
        began,
        ended,
        is_healthy: errors.is_empty(),
        warns_of_outage: errors.iter().any(|problem| problem.clients != ClientImpact::Unaffected),
        affecting: affecting.map(|finding| finding.check).collect(),
        text: findings.iter().map(describe).collect::<Vec<_>>().join("; "),
    }
}
