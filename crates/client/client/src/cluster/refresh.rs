//! The task that refreshes the metadata, on demand and after `metadata.max.age.ms`.
//!
//! A failed request is retried on another node after a backoff. The client returns to its bootstrap addresses when all
//! known nodes have failed, when no response arrived for `metadata.recovery.rebootstrap.trigger.ms`, or when a broker
//! returns REBOOTSTRAP_REQUIRED (KIP-899, KIP-1102).
//!
//! An error that a retry is unlikely to cure, such as a rejected certificate, fails the callers that wait for metadata.
//! A consumer is not among them, so the task still repeats the request for it.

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

use super::{Broker, Interest, MetadataFailure, Shared};
use crate::config::RecoveryStrategy;
use crate::connection::{ConnectError, ConnectFailure, RequestError, ServerKind};
use crate::join_all::Boxed;
use crate::long_wait::LongWait;

/// The endpoint type for controllers in DescribeCluster.
const CONTROLLERS: i8 = 2;

/// The initial delay between two refreshes.
const MIN_REFRESH_DELAY: Duration = Duration::from_millis(10);

/// The delay before a request is repeated for a consumer after a non-retriable error.
const REJECTION_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Refreshes the metadata whenever a caller requests it or it is too old. Each refresh is retried until it succeeds or
/// fails with a final error, which the waiting callers receive through `last_failure`. Runs until it is aborted.
pub(super) async fn refresh_loop(shared: Arc<Shared>) {
    let config = shared.dialer.config.clone();
    let backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
    let mut progress = Progress::new();
    let mut refresh_delay = RefreshDelay::new(config.retry_backoff);
    // The start of the very first refresh, from which `bootstrap.connect.timeout.ms` counts.
    let mut first_attempt = None;
    // The start of the current series of authentication failures at the bootstrap addresses.
    let mut rejected_since: Option<Instant> = None;
    // Logs a warning once the refreshes have failed for a long time.
    let mut wait = LongWait::default();

    loop {
        // A success clears `last_failure`, so a failure that is still recorded here was final. A consumer does not wait
        // for metadata, and so would not request another attempt.
        let retries_for_consumer = shared.last_failure.borrow().is_some() && shared.has_lasting_interest();
        let age =
            tokio::time::sleep(if retries_for_consumer { REJECTION_RETRY_DELAY } else { config.metadata_max_age });
        let idle_since = Instant::now();
        tokio::select! {
            biased;
            () = shared.wanted.notified() => {}
            // The client connects only on first use, so the age does not count before the first response.
            () = age, if progress.has_responded || retries_for_consumer => {}
        }

        let idle = idle_since.elapsed();
        let mut failures = 0_u32;
        let first_attempt = *first_attempt.get_or_insert_with(Instant::now);
        // The loop yields whether the nodes or topics have changed. It yields false after a final failure.
        let has_changed = loop {
            // `metadata_broker` chooses among the known brokers, or among the bootstrap addresses if none is known.
            let broker = progress.untried(&shared).unwrap_or_else(|| shared.metadata_broker());
            match fetch_hedged(&shared, &broker).await {
                Ok(response) => {
                    progress.succeeded(&response);
                    wait.succeeded();
                    rejected_since = None;
                    break shared.apply_response(&response);
                }
                Err(error) => {
                    failures += 1;
                    tracing::debug!(%error, failures, "metadata refresh failed");
                    wait.failed("fetch the cluster's metadata", &error);
                    progress.failed(&broker, &error);
                    if progress.must_rebootstrap(&shared, &error) {
                        shared.rebootstrap();
                        progress.reset();
                    }

                    // The failure is final if every bootstrap address has rejected the client, or has stayed
                    // unreachable for `bootstrap.connect.timeout.ms`. A timeout of zero disables the second case.
                    let is_unreachable = progress.is_unreachable(&shared);
                    let limit = config.bootstrap_connect_timeout;
                    let gives_up = is_unreachable && !limit.is_zero() && first_attempt.elapsed() >= limit;
                    let final_error = progress.final_failure(&shared).or_else(|| gives_up.then(|| error.clone()));
                    let is_final = final_error.is_some();
                    // Only a bootstrap address has no node id. Any other kind of error there ends the series.
                    if broker.node().is_none() {
                        rejected_since =
                            error.is_authentication_failure().then(|| rejected_since.unwrap_or_else(Instant::now));
                    }

                    // `is_unreachable` lets a program report the cause while the retries continue. An authentication
                    // failure must also be `is_persistent` to count for the whole cluster, because a short one may
                    // come from a broker that lacks a new signing key or password.
                    shared.last_failure.send_replace(Some(MetadataFailure {
                        error: final_error.unwrap_or(error),
                        is_final,
                        is_unreachable,
                        is_persistent: rejected_since.is_some_and(|since| since.elapsed() >= config.request_timeout),
                    }));
                    if is_final {
                        // The next refresh tries all addresses again.
                        progress.reset();
                        break false;
                    }
                }
            }

            // The next attempt waits for a backoff, unless it goes to a bootstrap address that has not been tried yet.
            if progress.untried(&shared).is_none() {
                // The first pass over the bootstrap addresses counts as one failure, so the backoff starts short.
                let skipped = progress.tried.len().saturating_sub(1) as u32;
                let delay = backoff.delay(failures.saturating_sub(skipped), shared.random.next_u64());
                // Shorten the backoff so that one attempt is made when `bootstrap.connect.timeout.ms` expires.
                let left = config.bootstrap_connect_timeout.saturating_sub(first_attempt.elapsed());
                tokio::time::sleep(if left.is_zero() { delay } else { delay.min(left) }).await;
            }
        };

        // This delay limits the rate of refreshes. A request for one that arrives meanwhile stays pending in `wanted`.
        let next = refresh_delay.after_response(has_changed, idle, &shared.random);
        tokio::time::sleep(if failures == 0 { next } else { config.retry_backoff }).await;
    }
}

/// The delay between two refreshes. Refresh calls during the delay share the next request. A caller that waits for a
/// leader requests refreshes repeatedly, so the delay doubles with each unchanged response to limit the load on the
/// cluster.
struct RefreshDelay {
    backoff: Backoff,
    longest: Duration,
    unchanged: u32,
}

impl RefreshDelay {
    fn new(longest: Duration) -> RefreshDelay {
        RefreshDelay { backoff: Backoff::new(MIN_REFRESH_DELAY, longest), longest, unchanged: 0 }
    }

    /// Returns the next delay. `idle` is the time for which no refresh was requested. After a long idle time the
    /// refresh has a new cause, so the backoff restarts.
    fn after_response(&mut self, has_changed: bool, idle: Duration, random: &Random) -> Duration {
        self.unchanged = if has_changed || idle > self.longest { 0 } else { self.unchanged.saturating_add(1) };
        self.backoff.delay(self.unchanged, random.next_u64())
    }
}

/// The failed attempts since the last response.
struct Progress {
    /// Whether the cluster has ever responded.
    has_responded: bool,
    last_response: Instant,
    failed_nodes: BTreeSet<NodeId>,
    /// The bootstrap addresses that failed with a non-retriable error, each with its error.
    fatal_errors: Vec<(String, RequestError)>,
    /// The bootstrap addresses that have failed before the first response, each with the result of
    /// `is_unreachable_error`.
    tried: BTreeMap<String, bool>,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            has_responded: false,
            last_response: Instant::now(),
            failed_nodes: BTreeSet::new(),
            fatal_errors: Vec::new(),
            tried: BTreeMap::new(),
        }
    }

    /// Clears the failures after a response, and records that the cluster has responded.
    fn succeeded(&mut self, _: &MetadataResponse) {
        *self = Progress { has_responded: true, ..Progress::new() };
    }

    /// Clears the failures and restarts the rebootstrap timer, without counting as a response.
    fn reset(&mut self) {
        *self = Progress { has_responded: self.has_responded, ..Progress::new() };
    }

    /// Records a failed request, by node id or, for a bootstrap address, by address.
    fn failed(&mut self, broker: &Broker, error: &RequestError) {
        let address = broker.peer().address;
        match broker.node() {
            Some(node) => drop(self.failed_nodes.insert(node)),
            None => {
                if !self.has_responded {
                    self.tried.insert(address.clone(), is_unreachable_error(error));
                }
                // Only the latest error of an address counts, so a retriable one clears an earlier fatal one.
                self.fatal_errors.retain(|(known, _)| *known != address);
                if !error.is_retriable() {
                    self.fatal_errors.push((address, error.clone()));
                }
            }
        }
    }

    /// Returns an untried bootstrap address once another one has failed. The client tries it without a backoff.
    fn untried(&self, shared: &Shared) -> Option<Broker> {
        let is_untried = |broker: &&Broker| !self.tried.is_empty() && !self.tried.contains_key(&broker.peer().address);
        shared.bootstrap_nodes.lock().iter().find(is_untried).cloned()
    }

    /// Whether every bootstrap address has been tried and was unreachable, with no response so far.
    fn is_unreachable(&self, shared: &Shared) -> bool {
        shared.bootstrap.iter().all(|address| self.tried.get(address) == Some(&true))
    }

    /// Whether the client must discard the known nodes and return to its bootstrap addresses.
    fn must_rebootstrap(&self, shared: &Shared, error: &RequestError) -> bool {
        let metadata = shared.metadata.borrow();
        // Without known nodes, the client already uses the bootstrap addresses.
        if shared.dialer.config.metadata_recovery_strategy == RecoveryStrategy::None || metadata.nodes.is_empty() {
            return false;
        }
        *error == RequestError::Metadata(ErrorCode::RebootstrapRequired)
            || metadata.nodes.keys().all(|node| self.failed_nodes.contains(node))
            || self.last_response.elapsed() >= shared.dialer.config.metadata_rebootstrap_trigger
    }

    /// Returns an error if all bootstrap addresses have failed with non-retriable errors.
    fn final_failure(&self, shared: &Shared) -> Option<RequestError> {
        let all_failed = self.fatal_errors.len() >= shared.bootstrap.len();
        self.fatal_errors.first().filter(|_| all_failed).map(|(_, error)| error.clone())
    }
}

/// True if the port is closed, the host is unknown or has no route, or the listener closes new connections, as a
/// listener with a different security protocol does.
fn is_unreachable_error(error: &RequestError) -> bool {
    use ConnectFailure::{ClosedAtOnce, ClosedInTlsHandshake, Refused, UnknownHost, Unreachable};
    match error {
        RequestError::Connect(ConnectError { reason, .. }) => {
            matches!(reason, Refused | UnknownHost(_) | Unreachable(_) | ClosedAtOnce | ClosedInTlsHandshake)
        }
        // A SASL listener accepts the connection, and closes it on the first request after ApiVersions.
        other => other.suggests_sasl(),
    }
}

/// Requests metadata from `first`, and also from other nodes if `first` is slow to respond.
async fn fetch_hedged<'a>(shared: &'a Shared, first: &Broker) -> Result<MetadataResponse, RequestError> {
    let request = |broker: Broker| -> Boxed<'a, _> { Box::pin(async move { fetch_from(shared, &broker).await }) };
    shared.hedged(first, request).await
}

/// Requests metadata from one node, without retries.
async fn fetch_from(shared: &Shared, broker: &Broker) -> Result<MetadataResponse, RequestError> {
    let connection = broker.connection().await?;
    // Controllers do not support Metadata.
    if shared.dialer.kind == ServerKind::Controller {
        return describe_controllers(&connection).await;
    }

    let topics = shared.topics_to_request();
    // Version 0 has no null list, and its empty list means all topics. Brokers since 0.10 support version 1.
    let request = MetadataRequest {
        topics: topics
            .map(|names| names.into_iter().map(|name| Topic { name: Some(name.into()), ..Topic::default() }).collect()),
        allow_auto_topic_creation: shared.creates_topics,
        ..MetadataRequest::default()
    };

    let response = connection.request(&request).await?;
    match ErrorCode::from_code(response.error_code) {
        // A response without brokers would leave the client with no node to contact, so it counts as a retriable error.
        ErrorCode::None if response.brokers.is_empty() => Err(RequestError::Metadata(ErrorCode::BrokerNotAvailable)),
        ErrorCode::None => Ok(response),
        code => Err(RequestError::Metadata(code)),
    }
}

/// Gets the controllers' addresses and the active controller with DescribeCluster (KIP-919).
/// The result has the form of a Metadata response without topics, so that the caller handles both alike.
async fn describe_controllers(connection: &crate::connection::Connection) -> Result<MetadataResponse, RequestError> {
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..DescribeClusterRequest::default() };
    let response = connection.request(&request).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        code => return Err(RequestError::Metadata(code)),
    }

    let brokers = response.brokers.into_iter().map(|node| WireBroker {
        node_id: node.broker_id,
        host: node.host,
        port: node.port,
        rack: node.rack,
        ..WireBroker::default()
    });

    Ok(MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(response.cluster_id),
        controller_id: response.controller_id,
        ..MetadataResponse::default()
    })
}

impl Shared {
    /// The topics to request, or `None` for all topics. Removes the topics that have expired.
    pub(super) fn topics_to_request(&self) -> Option<Vec<Arc<str>>> {
        let now = Instant::now();
        match &mut *self.interest.lock() {
            Interest::All => None,
            Interest::Topics(topics) => {
                // Each topic has its expiry time. A consumer's topics have none.
                topics.retain(|_, until| until.is_none_or(|until| until > now));
                Some(topics.keys().cloned().collect())
            }
        }
    }

    /// Whether a consumer has a subscription or an assignment. The topics of other callers expire.
    fn has_lasting_interest(&self) -> bool {
        match &*self.interest.lock() {
            Interest::All => true,
            Interest::Topics(topics) => topics.values().any(Option::is_none),
        }
    }

    /// Publishes the metadata of a response. Returns true if the nodes or topics changed.
    fn apply_response(&self, response: &MetadataResponse) -> bool {
        let mut has_changed = false;
        self.metadata.send_modify(|known| {
            let updated = known.with_response(response);
            has_changed = updated.nodes != known.nodes || updated.topics != known.topics;
            // If this broker has returned an outdated leader, the flag sends the next request to a random broker.
            self.is_stale.fetch_or(updated.has_stale_leader(response), Ordering::Relaxed);
            // The failover checks need to know which nodes have lost a leadership.
            self.node_health.lock().observe(known, &updated, self.dialer.kind);
            *known = Arc::new(updated);
        });
        self.last_failure.send_replace(None);
        // Point the connection handles at the new addresses, and drop those of nodes that have left.
        self.update_addresses();
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refreshes_back_off_until_the_metadata_changes() {
        let mut refresh_delay = RefreshDelay::new(Duration::from_millis(100));
        let random = Random::seeded(1);
        let mut after =
            |has_changed, idle_ms| refresh_delay.after_response(has_changed, Duration::from_millis(idle_ms), &random);
        let short = Duration::from_millis(12);
        let long = Duration::from_millis(80);
        for (has_changed, idle_ms) in [(true, 0), (false, 101)] {
            assert!(after(has_changed, idle_ms) <= short);
            let delays: Vec<Duration> = (0..10).map(|_| after(false, 0)).collect();
            assert!(delays[0] <= short && delays[9] >= long, "{delays:?}");
        }
    }
}
