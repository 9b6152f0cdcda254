//! The retry loop of all admin calls. It runs in rounds until each key has a result or the call times out.
//!
//! ```text
//!  keys ──locate──▶ broker of each ──build──▶ one request per broker, all at once ──read──▶ outcome of each
//!    ▲                                                                                        │ retriable error
//!    └───────────────────────── back off, locate again ◀──────────────────────────────────────┘
//! ```
//!
//! A [`Route`] selects the node for a key: a partition leader, a coordinator, the controller, or any broker.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use types::{ErrorCode, Str, TopicPartition};
use wire::Request;

use super::error::AdminError;
use super::unknowns::Part;
use super::{Admin, Each};
use crate::cluster::{Broker, CoordinatorKind, Metadata, Purpose, error_of};
use crate::connection::{Connection, RequestError, ServerKind};
use crate::join_all::{Boxed, join_all};
use crate::long_wait;

/// The number of retries for an unknown topic. A topic that was just created may not be in a broker's metadata yet.
const MISSING_TOPIC_ROUNDS: u32 = 4;
/// How long the client keeps the metadata of a topic that a call has used.
const METADATA_TTL: Duration = Duration::from_mins(1);

/// A value, or the error code and message from a response.
pub(crate) type KeyResult<V> = Result<V, (ErrorCode, Option<String>)>;

/// The settings of one admin call.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    /// The method's name, for error messages.
    pub(super) name: &'static str,
    /// The highest request version to use.
    pub(super) at_most: i16,
    /// The maximum number of keys in one request.
    pub(super) keys_per_request: usize,
    /// Returns whether an error code is retried.
    pub(super) retries: fn(ErrorCode) -> bool,
}

impl Call {
    /// A call without limits on the request version or on the number of keys in a request.
    pub(crate) const fn new(name: &'static str, retries: fn(ErrorCode) -> bool) -> Call {
        Call { name, at_most: i16::MAX, keys_per_request: usize::MAX, retries }
    }

    pub(crate) const fn at_most(mut self, version: i16) -> Call {
        self.at_most = version;
        self
    }

    pub(super) const fn keys_per_request(mut self, keys: usize) -> Call {
        self.keys_per_request = keys;
        self
    }
}

/// Whether the error is caused by a controller change or by the controller mutation quota.
pub(super) fn is_controller_retry(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotController | ErrorCode::ThrottlingQuotaExceeded)
}

/// Whether the error is caused by a coordinator change.
pub(super) fn is_coordinator_change(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(code, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
}

/// Whether the error is retriable.
pub(crate) fn is_retriable(code: ErrorCode) -> bool {
    code.is_retriable()
}

/// Selects the node that receives the request for a key.
#[derive(Clone, Copy)]
pub(crate) enum Route<K> {
    /// Any broker.
    Any,
    /// The controller. A broker forwards the request to it.
    Controller,
    /// The node with this id, or any broker for `None`.
    Node(fn(&K) -> Option<i32>),
    /// The leader of this partition.
    Leader(fn(&K) -> TopicPartition),
    /// The coordinator of this group or transactional id.
    Coordinator(CoordinatorKind, fn(&K) -> String),
}

/// The broker for a key, or the error of the lookup.
pub(crate) type Destination = Result<Broker, Failure>;

/// An error, classified by whether the call retries it.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Retriable(AdminError),
    Fatal(AdminError),
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let retriable = error.is_retriable();
        let error = AdminError::Request(error);
        if retriable { Failure::Retriable(error) } else { Failure::Fatal(error) }
    }
}

/// A [`Route`] applied to the keys of a call. The vectors have one entry per key.
enum Targets {
    Any,
    Controller,
    Node(Vec<Option<i32>>),
    Leader(Vec<TopicPartition>),
    Coordinator(CoordinatorKind, Vec<String>),
}

impl Targets {
    /// What the key with this index is about, for a message.
    fn name(&self, index: usize) -> Option<String> {
        match self {
            Targets::Any | Targets::Controller => None,
            Targets::Node(nodes) => nodes[index].map(|id| format!("broker {id}")),
            Targets::Leader(partitions) => Some(partitions[index].to_string()),
            Targets::Coordinator(_, names) => Some(names[index].clone()),
        }
    }
}

impl<K> Route<K> {
    /// Evaluates the route for each key, so that the retry loop does not depend on the key type.
    fn targets(&self, keys: &[K]) -> Targets {
        match *self {
            Route::Any => Targets::Any,
            Route::Controller => Targets::Controller,
            Route::Node(node) => Targets::Node(keys.iter().map(node).collect()),
            Route::Leader(partition) => Targets::Leader(keys.iter().map(partition).collect()),
            Route::Coordinator(kind, name) => Targets::Coordinator(kind, keys.iter().map(name).collect()),
        }
    }
}

/// The status of each key of a request, or `None` if the response omits the key.
type Statuses = Vec<Option<KeyResult<()>>>;

/// Sends one request for the keys with these ascending indices, with a timeout, and stores the successful results.
///
/// This is the only part of a call that depends on its types. The retry loop works on indices and is compiled once.
type Exchange<'a> = dyn Fn(Connection, Vec<usize>, Duration) -> Boxed<'a, Result<Statuses, Failure>> + Sync + 'a;

/// Keys that failed, by index.
type Failures<E> = Vec<(usize, E)>;

impl Admin {
    /// Runs a call for all keys. `build` creates the request from the keys of one broker and the request version.
    /// `read` extracts the result of each key from the response.
    pub(crate) async fn rounds<K, V, R>(
        &self,
        call: Call,
        route: Route<K>,
        keys: impl IntoIterator<Item = K>,
        build: impl Fn(&[K], i16) -> Result<R, AdminError> + Sync,
        read: impl Fn(&[K], R::Response) -> Vec<(K, KeyResult<V>)> + Sync,
    ) -> Each<K, V>
    where
        K: Clone + Ord + Send + Sync,
        V: Send,
        R: Request,
    {
        // `store` finds a key by binary search, so the keys must be sorted.
        let keys = sorted(keys.into_iter().collect());
        // The requests of one round run concurrently, and each adds its successful results here.
        let done: Mutex<Each<K, V>> = Mutex::new(BTreeMap::new());
        let failures = {
            // The closure below is `move`, and must capture only references to these values.
            let keys = &keys;
            let done = &done;
            let build = &build;
            let read = &read;
            let exchange = move |connection: Connection, indices: Vec<usize>, timeout| -> Boxed<'_, _> {
                Box::pin(async move {
                    let keys = select(keys, &indices);
                    let version = connection.version::<R>(call.at_most)?;
                    let request = build(&keys, version).map_err(Failure::Fatal)?;
                    let response = connection.request_version(version, &request, timeout).await?;
                    let results = read(&keys, response);
                    Ok(store(&keys, results, &mut done.lock()))
                })
            };
            self.retry(call, route.targets(keys), keys.len(), &exchange).await
        };
        with_failures(done.into_inner(), &keys, failures)
    }

    /// Runs rounds until each of `count` keys has succeeded or has failed permanently, and returns the failed keys.
    /// `exchange` stores the results of the others. The future is boxed so that it is compiled in this crate, not in
    /// each crate that calls it.
    fn retry<'a>(
        &'a self,
        call: Call,
        targets: Targets,
        count: usize,
        exchange: &'a Exchange<'a>,
    ) -> Boxed<'a, Failures<AdminError>> {
        let all_rounds = Box::pin(async move {
            let start = Instant::now();
            let deadline = start + self.timeout();
            let mut failed = Vec::new();
            // In this loop, a key is its index in the call's sorted keys.
            let mut pending: Vec<usize> = (0..count).collect();
            let mut completed_rounds = 0;
            // The keys that failed with a retriable error in the last round, each with that error.
            let mut retried = Vec::new();

            while !pending.is_empty() {
                let destinations = self.destinations(&targets, &pending, completed_rounds, deadline).await;
                let (groups, mut unrouted) = group(pending, destinations, call.keys_per_request);
                // At the deadline, a lookup fails with a mere timeout. The key's error from the previous round says
                // more.
                if Instant::now() >= deadline {
                    restore_causes(&mut unrouted, &retried);
                }

                let attempts = groups.into_iter().map(|(broker, keys)| -> Boxed<'_, Failures<Failure>> {
                    Box::pin(self.attempt(call, broker, keys, deadline, exchange))
                });
                let round_failures = join_all(attempts.collect()).await;

                retried.clear();
                for (key, failure) in unrouted.into_iter().chain(round_failures.into_iter().flatten()) {
                    match failure {
                        Failure::Fatal(error) => failed.push((key, error)),
                        Failure::Retriable(error) => retried.push((key, error)),
                    }
                }

                // The call ends if the backoff would outlast the deadline, or if `retries` is used up. The remaining
                // keys then fail as timed out, each with its last error as the cause.
                completed_rounds += 1;
                let next = Instant::now() + self.cluster().retry_backoff(completed_rounds);
                if next >= deadline || completed_rounds as usize > self.config().retries {
                    failed.extend(retried.into_iter().map(|(key, last)| (key, self.timed_out(call.name, last))));
                    break;
                }

                pending = sorted(retried.iter().map(|(key, _)| *key).collect());
                if let Some((_, cause)) = retried.first() {
                    // A command-line tool shows this cause to its user once the call has waited for some seconds.
                    long_wait::report(start, "complete a request", &format_args!("{}: {cause}", call.name));
                    tokio::time::sleep_until(next).await;
                }
            }

            self.record_failures(call, &targets, &failed);
            failed
        });
        // This informs a command-line tool's user once if the whole call is slow, even if nothing has failed yet.
        Box::pin(long_wait::report_if_slow(call.name, all_rounds))
    }

    /// Adds the failures to the client's `Unknowns`, the list from which a command or a page reports what it could not
    /// read. A `Part` names the data that a call reads. A call that changes the cluster has none, and is not recorded.
    fn record_failures(&self, call: Call, targets: &Targets, failures: &[(usize, AdminError)]) {
        let Some(part) = Part::of_call(call.name) else { return };
        for (index, error) in failures {
            let name = targets.name(*index);
            self.record(part, name.as_ref().map(|name| name as &dyn Display), error);
        }
    }

    fn timed_out(&self, call: &'static str, last: AdminError) -> AdminError {
        AdminError::TimedOut { call, after: self.timeout(), last: Some(Box::new(last)) }
    }

    /// Sends one request to one broker, and returns the keys that failed.
    async fn attempt(
        &self,
        call: Call,
        broker: Broker,
        keys: Vec<usize>,
        deadline: Instant,
        exchange: &Exchange<'_>,
    ) -> Failures<Failure> {
        let exchanged = async {
            let connection = self.cluster().connect(&broker, deadline).await?;
            let remaining = deadline.saturating_duration_since(Instant::now());
            exchange(connection, keys.clone(), remaining.min(self.cluster().config().request_timeout)).await
        };
        // If the whole request fails, each of its keys fails with that error.
        let statuses = match exchanged.await {
            Ok(statuses) => statuses,
            Err(failure) => return keys.into_iter().map(|key| (key, failure.clone())).collect(),
        };

        let failures = keys.into_iter().zip(statuses).filter_map(|(key, status)| {
            let failure = match status {
                // The response omits this key.
                None => Failure::Fatal(AdminError::Unanswered(call.name)),
                Some(Ok(())) => return None,
                Some(Err((code, message))) => {
                    let error = AdminError::Refused { code, message };
                    if (call.retries)(code) { Failure::Retriable(error) } else { Failure::Fatal(error) }
                }
            };
            Some((key, failure))
        });
        failures.collect()
    }

    /// Finds the broker for each entry of `keys`. `rounds` is the number of rounds that have already run. After a
    /// failed round, it refreshes the metadata and the coordinators first.
    async fn destinations(
        &self,
        targets: &Targets,
        keys: &[usize],
        rounds: u32,
        deadline: Instant,
    ) -> Vec<Destination> {
        let cluster = self.cluster();
        // This route must add its topics to the metadata requests before it waits for metadata.
        if let Targets::Leader(partitions) = targets {
            return self.route_to_leaders(&select(partitions, keys), rounds, deadline).await;
        }

        let metadata = match self.metadata(rounds, deadline).await {
            Ok(metadata) => metadata,
            Err(error) => return vec![Err(metadata_failure(error)); keys.len()],
        };

        match targets {
            Targets::Any => vec![self.any_node(deadline).await; keys.len()],
            Targets::Controller => {
                // `Purpose::Data` selects a node's connection for ordinary requests.
                let controller = cluster.broker(metadata.controller, Purpose::Data);
                // If the controller is not among the known nodes, the least-loaded node is tried instead.
                let first = controller.unwrap_or_else(|_| cluster.any_broker());
                let destination = match cluster.kind() {
                    // The client is connected to the controllers, and a standby controller does not forward requests.
                    ServerKind::Controller => Ok(first),
                    // Every broker forwards the request to the controller, so another one may replace a silent `first`.
                    ServerKind::Broker => cluster.responsive_broker(first, deadline).await.map_err(Failure::from),
                };
                vec![destination; keys.len()]
            }
            Targets::Node(nodes) => {
                // Only the first round uses cached metadata, which may lack a node that has just started.
                if rounds == 0 && nodes.iter().flatten().any(|id| !metadata.nodes.contains_key(id)) {
                    self.discover_nodes(deadline).await;
                }
                self.route_to_nodes(&select(nodes, keys), deadline).await
            }
            Targets::Coordinator(kind, names) => {
                // One batched FindCoordinator request fills the cache for the lookups below. Later rounds drop the
                // cached coordinators, so they would gain nothing from it.
                if rounds == 0 {
                    cluster.prefetch_coordinators(*kind, names, deadline).await;
                }
                let found = keys.iter().map(|&key| -> Boxed<'_, Destination> {
                    Box::pin(self.coordinator(*kind, &names[key], rounds, deadline))
                });
                join_all(found.collect()).await
            }
            // Unreachable: this case has returned above.
            Targets::Leader(_) => Vec::new(),
        }
    }

    /// Returns any broker. With `bootstrap.controllers`, prefers the active controller, because a standby controller
    /// does not forward requests (KIP-919).
    async fn any_node(&self, deadline: Instant) -> Destination {
        let cluster = self.cluster();
        let active = (cluster.kind() == ServerKind::Controller).then(|| cluster.metadata().controller);
        match active.and_then(|id| cluster.broker(id, Purpose::Data).ok()) {
            Some(active) => Ok(active),
            // Start with a broker that is likely to work, and switch to another one if it does not respond.
            None => Ok(cluster.responsive_broker(cluster.working_broker(), deadline).await?),
        }
    }

    /// Refreshes the metadata to find nodes that have started since it was cached. Requests to known nodes do not
    /// depend on the refresh, so it uses at most half of the remaining time, and its errors are ignored.
    async fn discover_nodes(&self, deadline: Instant) {
        let now = Instant::now();
        let halfway = now + deadline.saturating_duration_since(now) / 2;
        let _ = self.cluster().fresh_metadata(halfway).await;
    }

    /// Finds the broker for each node id. Keys without a node id all go to the same broker.
    async fn route_to_nodes(&self, nodes: &[Option<i32>], deadline: Instant) -> Vec<Destination> {
        let any = if nodes.contains(&None) { Some(self.any_node(deadline).await) } else { None };
        // `any` is set whenever a key has no node id, so no key is filtered out.
        nodes.iter().filter_map(|node| node.map(|id| self.route_to_node(id)).or_else(|| any.clone())).collect()
    }

    fn route_to_node(&self, node: i32) -> Destination {
        // A node that is missing from fresh metadata is down or does not exist, so the call does not wait for it.
        self.cluster().broker(node, Purpose::Data).map_err(|error| Failure::Fatal(error.into()))
    }

    /// Finds the leader of each partition.
    async fn route_to_leaders(&self, keys: &[TopicPartition], rounds: u32, deadline: Instant) -> Vec<Destination> {
        let cluster = self.cluster();
        // The client requests metadata only for the topics that it has registered.
        cluster.want_topics(keys.iter().map(|key| &key.topic), Some(METADATA_TTL));
        let known = self.metadata(rounds, deadline).await;
        let complete = |metadata: &Metadata| keys.iter().all(|key| metadata.topic(&key.topic).is_some());
        let metadata = match known {
            Ok(metadata) if complete(&metadata) => Ok(metadata),
            // The snapshot is older than the registration of some topics, so wait for the next one.
            Ok(metadata) => cluster.metadata_after(metadata.version, deadline).await,
            Err(error) => Err(error),
        };
        match metadata {
            Err(error) => vec![Err(metadata_failure(error)); keys.len()],
            Ok(metadata) => keys.iter().map(|key| self.leader(&metadata, key, rounds)).collect(),
        }
    }

    /// Returns the partition's leader, or the error code that explains why the metadata has none. `rounds` is the
    /// number of rounds that have already run.
    fn leader(&self, metadata: &Metadata, key: &TopicPartition, rounds: u32) -> Destination {
        let topic = metadata.topic(&key.topic);
        let code = match topic {
            None => ErrorCode::UnknownTopicOrPartition,
            Some(topic) if topic.error != ErrorCode::None => topic.error,
            Some(_) => match metadata.leader(&key.topic, key.partition) {
                Some((leader, _)) => return Ok(self.cluster().broker(leader, Purpose::Data)?),
                None => metadata
                    .partition(&key.topic, key.partition)
                    .map_or(ErrorCode::UnknownTopicOrPartition, |_| ErrorCode::LeaderNotAvailable),
            },
        };
        // An unknown topic is retriable for Kafka, but a topic that does not exist must not use up the whole timeout.
        let missing = matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId);
        let is_retried = code.is_retriable() && !(missing && rounds >= MISSING_TOPIC_ROUNDS);
        let error = AdminError::refused(code);
        Err(if is_retried { Failure::Retriable(error) } else { Failure::Fatal(error) })
    }

    /// Finds the coordinator of the group or transactional id `key`.
    async fn coordinator(&self, kind: CoordinatorKind, key: &str, rounds: u32, deadline: Instant) -> Destination {
        // The previous attempt failed, possibly because the coordinator has moved.
        if rounds > 0 {
            self.cluster().invalidate_coordinator(kind, key);
        }
        match self.cluster().coordinator(kind, key, deadline).await {
            Ok(node) => Ok(self.cluster().broker(node, Purpose::Data)?),
            // The lookup got no usable response.
            Err(Ok(error)) => Err(error.into()),
            // A broker rejected FindCoordinator.
            Err(Err((code, message))) => {
                let error = AdminError::Refused { code, message };
                Err(if code.is_retriable() { Failure::Retriable(error) } else { Failure::Fatal(error) })
            }
        }
    }

    /// Returns cached metadata in the first round, and fresh metadata in later rounds.
    async fn metadata(&self, rounds: u32, deadline: Instant) -> Result<std::sync::Arc<Metadata>, RequestError> {
        match rounds {
            0 => self.cluster().known_metadata(deadline).await,
            _ => self.cluster().fresh_metadata(deadline).await,
        }
    }
}

/// A lookup that hits the deadline hides the reason why the call failed. Replaces its timeout error with the broker's
/// error from the previous round.
fn restore_causes(unrouted: &mut [(usize, Failure)], previous: &[(usize, AdminError)]) {
    let causes: BTreeMap<usize, &AdminError> = previous.iter().map(|(key, cause)| (*key, cause)).collect();
    for (key, failure) in unrouted {
        let (Failure::Retriable(error) | Failure::Fatal(error)) = &*failure;
        if error.code() == Some(ErrorCode::RequestTimedOut)
            && let Some(cause @ AdminError::Refused { .. }) = causes.get(key).copied()
        {
            *failure = Failure::Retriable(cause.clone());
        }
    }
}

/// Makes a metadata error fatal, because the lookup has already retried until the deadline.
fn metadata_failure(error: RequestError) -> Failure {
    Failure::Fatal(error.into())
}

/// Groups the keys by broker, with at most `max_keys` in a group. Also returns the keys whose lookup failed.
fn group(
    keys: Vec<usize>,
    destinations: Vec<Destination>,
    max_keys: usize,
) -> (Vec<(Broker, Vec<usize>)>, Failures<Failure>) {
    let mut groups: Vec<(Broker, Vec<usize>)> = Vec::new();
    let mut unrouted = Vec::new();
    for (key, destination) in keys.into_iter().zip(destinations) {
        match destination {
            Err(failure) => unrouted.push((key, failure)),
            Ok(broker) => {
                // Only a broker's last group can have space left, because a new group starts when it is full.
                match groups.iter_mut().rfind(|(known, _)| known.is(&broker)).filter(|(_, keys)| keys.len() < max_keys)
                {
                    Some((_, keys)) => keys.push(key),
                    None => groups.push((broker, vec![key])),
                }
            }
        }
    }
    (groups, unrouted)
}

/// Sorts the keys and removes duplicates.
fn sorted<K: Ord>(mut keys: Vec<K>) -> Vec<K> {
    keys.sort();
    keys.dedup();
    keys
}

/// Returns the keys at these indices.
fn select<K: Clone>(keys: &[K], indices: &[usize]) -> Vec<K> {
    indices.iter().map(|&index| keys[index].clone()).collect()
}

/// Moves the successful results for the sorted `keys` into `done`. Results for other keys are ignored. If the response
/// has a key twice, the last result wins.
fn store<K: Clone + Ord, V>(keys: &[K], results: Vec<(K, KeyResult<V>)>, done: &mut Each<K, V>) -> Statuses {
    let mut statuses: Statuses = vec![None; keys.len()];
    // The results are visited in reverse, so the first one that is seen for a key is the last in the response.
    for (key, result) in results.into_iter().rev() {
        if let Ok(index) = keys.binary_search(&key)
            && statuses[index].is_none()
        {
            // A value moves into `done`, and the status keeps only the success or the error.
            statuses[index] = Some(result.map(|value| drop(done.insert(keys[index].clone(), Ok(value)))));
        }
    }
    statuses
}

/// Adds the errors to the successful results.
fn with_failures<K: Clone + Ord, V>(mut done: Each<K, V>, keys: &[K], failures: Failures<AdminError>) -> Each<K, V> {
    for (index, error) in failures {
        done.insert(keys[index].clone(), Err(error));
    }
    done
}

/// Groups partitions by topic.
pub(crate) fn by_topic<'a>(keys: impl IntoIterator<Item = &'a TopicPartition>) -> BTreeMap<Str, Vec<i32>> {
    let mut topics: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
    for key in keys {
        topics.entry(Str::from(&key.topic)).or_default().push(key.partition);
    }
    topics
}

/// Returns `value` if the error code is 0, and otherwise the code and message.
pub(crate) fn key_result<V>(code: i16, message: Option<&Str>, value: V) -> KeyResult<V> {
    match error_of(code, message) {
        None => Ok(value),
        Some(rejection) => Err(rejection),
    }
}

/// Builds a partition key from the fields of a response.
pub(crate) fn key(topic: &Str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic.as_str(), partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_takes_the_last_result_of_each_requested_key() {
        let rejected = (ErrorCode::NotController, None);
        let results =
            vec![(3, Ok("first")), (9, Ok("other")), (1, Ok("first")), (1, Err(rejected.clone())), (3, Ok("last"))];
        let mut done = BTreeMap::new();
        let statuses = store(&[1, 2, 3], results, &mut done);
        assert_eq!(statuses, [Some(Err(rejected)), None, Some(Ok(()))]);
        assert_eq!(done, BTreeMap::from([(3, Ok("last"))]));
    }
}
