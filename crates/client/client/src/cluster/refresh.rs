//! The task that keeps a cluster's metadata fresh: on request, and when it has become old.
//!
//! A request that fails is tried again on another node after a pause. When every known node has failed, or nothing was
//! answered for `metadata.recovery.rebootstrap.trigger.ms`, or a broker says REBOOTSTRAP_REQUIRED, the client begins again with
//! its bootstrap addresses (KIP-899, KIP-1102).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use runtime::Random;
use tokio::time::Instant;
use types::{Backoff, ErrorCode, NodeId};
use wire::metadata_request::Topic;
use wire::metadata_response::{Broker as WireBroker, MetadataResponse};
use wire::{DescribeClusterRequest, MetadataRequest};

use super::{Broker, Interest, NoMetadata, Shared};
use crate::config::RecoveryStrategy;
use crate::connection::{ConnectError, ConnectFailure, RequestError, ServerKind};
use crate::long_wait::LongWait;
use crate::together::Boxed;

/// In DescribeCluster, the nodes that are asked for: controllers.
const CONTROLLERS: i8 = 2;

/// Between two answers there is so much time at least.
const LEAST_DISTANCE: Duration = Duration::from_millis(10);

/// Runs until it is aborted.
pub(super) async fn keep_fresh(shared: Arc<Shared>) {
    let config = shared.dialer.config.clone();
    let pauses = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    let (mut progress, mut distance) = (Progress::new(), Distance::new(config.retry_backoff));
    let mut first_attempt = None;
    let mut rejected_since: Option<Instant> = None;
    let mut wait = LongWait::default();
    loop {
        let age = tokio::time::sleep(config.metadata_max_age);
        let idle_since = Instant::now();
        tokio::select! {
            biased;
            () = shared.wanted.notified() => {}
            () = age, if progress.answered_once => {}
        }
        let idle = idle_since.elapsed();
        let mut failures = 0_u32;
        let first_attempt = *first_attempt.get_or_insert_with(Instant::now);
        let is_news = loop {
            let broker = progress.untried(&shared).unwrap_or_else(|| shared.metadata_broker());
            match ask_hedged(&shared, &broker).await {
                Ok(answer) => {
                    progress.answered(&answer);
                    wait.succeeded();
                    rejected_since = None;
                    break shared.take_answer(&answer);
                }
                Err(error) => {
                    failures += 1;
                    tracing::debug!(%error, failures, "metadata refresh failed");
                    wait.failed("fetch the cluster's metadata", &error);
                    progress.failed(&broker, &error);
                    if progress.must_rebootstrap(&shared, &error) {
                        shared.rebootstrap();
                        progress.begin_again();
                    }
                    let is_unreachable = progress.is_unreachable(&shared);
                    let limit = config.bootstrap_connect_timeout;
                    let gives_up = is_unreachable && !limit.is_zero() && first_attempt.elapsed() >= limit;
                    let last = progress.final_failure(&shared).or_else(|| gives_up.then(|| error.clone()));
                    let is_final = last.is_some();
                    if broker.node().is_none() {
                        rejected_since = error.is_rejected_login().then(|| rejected_since.unwrap_or_else(Instant::now));
                    }
                    shared.trouble.send_replace(Some(NoMetadata {
                        error: last.unwrap_or(error),
                        is_final,
                        is_unreachable,
                        is_lasting: rejected_since.is_some_and(|since| since.elapsed() >= config.request_timeout),
                    }));
                    if is_final {
                        progress.begin_again();
                        break false;
                    }
                }
            }
            if progress.untried(&shared).is_none() {
                // The first pass over the bootstrap addresses counts as one failure.
                let skipped = progress.tried.len().saturating_sub(1) as u32;
                let pause = pauses.delay(failures.saturating_sub(skipped), shared.random.next_u64());
                // One attempt falls on the end of `bootstrap.connect.timeout.ms`.
                let left = config.bootstrap_connect_timeout.saturating_sub(first_attempt.elapsed());
                tokio::time::sleep(if left.is_zero() { pause } else { pause.min(left) }).await;
            }
        };
        let next = distance.after_answer(is_news, idle, &shared.random);
        tokio::time::sleep(if failures == 0 { next } else { config.retry_backoff }).await;
    }
}

/// The pause between two answers: what is asked for meanwhile shares the next one. Whoever waits for a leader asks without end, and
/// must not make the cluster answer without end: the pause doubles with each answer that tells nothing new.
struct Distance {
    pauses: Backoff,
    longest: Duration,
    unchanged: u32,
}

impl Distance {
    fn new(longest: Duration) -> Distance {
        Distance { pauses: Backoff::new(LEAST_DISTANCE, longest), longest, unchanged: 0 }
    }

    /// `idle`: for so long nobody had asked. What is asked then has another reason.
    fn after_answer(&mut self, is_news: bool, idle: Duration, random: &Random) -> Duration {
        self.unchanged = if is_news || idle > self.longest { 0 } else { self.unchanged.saturating_add(1) };
        self.pauses.delay(self.unchanged, random.next_u64())
    }
}

/// What has been tried since the last answer.
struct Progress {
    answered_once: bool,
    last_answer: Instant,
    failed_nodes: BTreeSet<NodeId>,
    /// Addresses that turned out to be those of something else, and what was found there.
    wrong_addresses: Vec<(String, RequestError)>,
    /// The bootstrap addresses that have failed before the first response, and whether nothing is there to connect to.
    tried: BTreeMap<String, bool>,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            answered_once: false,
            last_answer: Instant::now(),
            failed_nodes: BTreeSet::new(),
            wrong_addresses: Vec::new(),
            tried: BTreeMap::new(),
        }
    }

    fn answered(&mut self, _: &MetadataResponse) {
        *self = Progress { answered_once: true, ..Progress::new() };
    }

    fn begin_again(&mut self) {
        *self = Progress { answered_once: self.answered_once, ..Progress::new() };
    }

    fn failed(&mut self, broker: &Broker, error: &RequestError) {
        let address = broker.peer().address;
        match broker.node() {
            Some(node) => drop(self.failed_nodes.insert(node)),
            None => {
                if !self.answered_once {
                    self.tried.insert(address.clone(), is_absent(error));
                }
                self.wrong_addresses.retain(|(known, _)| *known != address);
                if !error.is_retriable() {
                    self.wrong_addresses.push((address, error.clone()));
                }
            }
        }
    }

    /// After a first failure, a bootstrap address that has not been tried. It needs no backoff.
    fn untried(&self, shared: &Shared) -> Option<Broker> {
        let is_untried = |broker: &&Broker| !self.tried.is_empty() && !self.tried.contains_key(&broker.peer().address);
        shared.bootstrap_nodes.lock().iter().find(is_untried).cloned()
    }

    fn is_unreachable(&self, shared: &Shared) -> bool {
        shared.bootstrap.iter().all(|address| self.tried.get(address) == Some(&true))
    }

    fn must_rebootstrap(&self, shared: &Shared, error: &RequestError) -> bool {
        let metadata = shared.metadata.borrow();
        if shared.dialer.config.metadata_recovery_strategy == RecoveryStrategy::None || metadata.nodes.is_empty() {
            return false;
        }
        *error == RequestError::Metadata(ErrorCode::RebootstrapRequired)
            || metadata.nodes.keys().all(|node| self.failed_nodes.contains(node))
            || self.last_answer.elapsed() >= shared.dialer.config.metadata_rebootstrap_trigger
    }

    /// When every bootstrap address is that of something else, trying again will not help.
    fn final_failure(&self, shared: &Shared) -> Option<RequestError> {
        let all_wrong = self.wrong_addresses.len() >= shared.bootstrap.len();
        self.wrong_addresses.first().filter(|_| all_wrong).map(|(_, error)| error.clone())
    }
}

/// True if the port is closed, the host is unknown or has no route, or the listener closes new connections, as one with
/// another security protocol does.
fn is_absent(error: &RequestError) -> bool {
    use ConnectFailure::{ClosedAtOnce, ClosedInTlsHandshake, Refused, UnknownHost, Unreachable};
    match error {
        RequestError::Connect(ConnectError { reason, .. }) => {
            matches!(reason, Refused | UnknownHost(_) | Unreachable(_) | ClosedAtOnce | ClosedInTlsHandshake)
        }
        other => other.suggests_sasl(),
    }
}

/// One attempt on this node, and on others if it is silent.
async fn ask_hedged<'a>(shared: &'a Shared, first: &Broker) -> Result<MetadataResponse, RequestError> {
    let request = |broker: Broker| -> Boxed<'a, _> { Box::pin(async move { ask(shared, &broker).await }) };
    shared.hedged(first, request).await
}

/// One attempt on one node.
async fn ask(shared: &Shared, broker: &Broker) -> Result<MetadataResponse, RequestError> {
    let connection = broker.connection().await?;
    if shared.dialer.kind == ServerKind::Controller {
        return ask_controller(&connection).await;
    }
    let topics = shared.topics_to_ask_for();
    // In version 0 a null list is not known and the empty one means all; brokers since 0.10 have version 1.
    let request = MetadataRequest {
        topics: topics
            .map(|names| names.into_iter().map(|name| Topic { name: Some(name.into()), ..Topic::default() }).collect()),
        allow_auto_topic_creation: shared.creates_topics,
        ..MetadataRequest::default()
    };
    let answer = connection.ask(&request).await?;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None if answer.brokers.is_empty() => Err(RequestError::Metadata(ErrorCode::BrokerNotAvailable)),
        ErrorCode::None => Ok(answer),
        code => Err(RequestError::Metadata(code)),
    }
}

/// Controllers answer DescribeCluster with the controllers' addresses and the active one (KIP-919).
async fn ask_controller(connection: &crate::connection::Connection) -> Result<MetadataResponse, RequestError> {
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..DescribeClusterRequest::default() };
    let answer = connection.ask(&request).await?;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => {}
        code => return Err(RequestError::Metadata(code)),
    }
    let brokers = answer.brokers.into_iter().map(|node| WireBroker {
        node_id: node.broker_id,
        host: node.host,
        port: node.port,
        rack: node.rack,
        ..WireBroker::default()
    });
    Ok(MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(answer.cluster_id),
        controller_id: answer.controller_id,
        ..MetadataResponse::default()
    })
}

impl Shared {
    /// The topics of interest now; `None` is all. What has not been used for long is forgotten here.
    pub(super) fn topics_to_ask_for(&self) -> Option<Vec<Arc<str>>> {
        let now = Instant::now();
        match &mut *self.interest.lock() {
            Interest::All => None,
            Interest::Topics(topics) => {
                topics.retain(|_, until| until.is_none_or(|until| until > now));
                Some(topics.keys().cloned().collect())
            }
        }
    }

    /// Was anything in it new?
    fn take_answer(&self, answer: &MetadataResponse) -> bool {
        let mut is_news = false;
        self.metadata.send_modify(|known| {
            let told = known.of_answer(answer);
            is_news = told.nodes != known.nodes || told.topics != known.topics;
            self.is_stale.fetch_or(told.lacks_leader_of(answer), Ordering::Relaxed);
            self.suspicions.lock().observe(known, &told, self.dialer.kind);
            *known = Arc::new(told);
        });
        self.trouble.send_replace(None);
        self.take_addresses();
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_without_end_is_answered_less_often_until_there_is_news() {
        let (mut distance, random) = (Distance::new(Duration::from_millis(100)), Random::seeded(1));
        let mut after = |is_news, idle_ms| distance.after_answer(is_news, Duration::from_millis(idle_ms), &random);
        let (least, most) = (Duration::from_millis(12), Duration::from_millis(80));
        for (is_news, idle_ms) in [(true, 0), (false, 101)] {
            assert!(after(is_news, idle_ms) <= least);
            let pauses: Vec<Duration> = (0..10).map(|_| after(false, 0)).collect();
            assert!(pauses[0] <= least && pauses[9] >= most, "{pauses:?}");
        }
    }
}
