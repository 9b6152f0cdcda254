//! Membership in the consumer group protocol (KIP-848): one task sends heartbeats with the subscription and the owned
//! partitions, and receives the target assignment.
//!
//! ```text
//!            Join                assignment                       Applied
//!   Idle ───────────▶ heartbeats ─────────▶ the consumer revokes, ───────▶ the next heartbeat acknowledges, and
//!    ▲                                      commits and assigns            others get the revoked partitions
//!    └──── left, fenced, or not polled for max.poll.interval.ms
//! ```
//!
//! The member keeps consuming the partitions that it retains, and there is no group-wide barrier. The consumer applies
//! one assignment at a time, so a newer one waits. Only one heartbeat is in flight, because its response has the epoch
//! for the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use types::{ErrorCode, Str, TopicPartition, Uuid};
use wire::consumer_group_heartbeat_request::TopicPartition as Owned;
use wire::consumer_group_heartbeat_response::Assignment;
use wire::{ApiVersionsRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::membership::{Command, JoinSpec, LEAVE_TIMEOUT, Membership, Notice};
use crate::classic_member::MIN_HEARTBEAT_TIMEOUT;
use crate::cluster::{CoordinatorKind, NoCoordinator, Purpose};
use crate::connection::{ResponseTarget, api_versions_request};
use crate::group::ConsumerGroupMetadata;
use crate::join_all::Boxed;
use crate::long_wait::LongWait;

/// Special member epochs: join, leave, and the temporary leave of a static member.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;
/// The first version that supports server-side regular expressions and client-generated member ids (KIP-1082).
const PATTERNS_SINCE: i16 = 1;

/// Partition indexes by topic id.
type Partitions = BTreeMap<Uuid, Vec<i32>>;

/// The membership task of the consumer protocol.
pub(super) struct Reconciler {
    /// The state that is shared with the consumer, and the channel for notices to it.
    membership: Membership,
    /// The state to report to the coordinator.
    state: MemberState,
    /// The state that the coordinator has acknowledged, or `None` if that is uncertain.
    known: Option<MemberState>,
    /// The target assignment.
    target: Partitions,
    /// The known names of the topics in the target assignment.
    names: BTreeMap<Uuid, Arc<str>>,
    /// The assignment that the consumer is applying.
    applying: Option<Partitions>,
    /// The number of assignments passed to the consumer so far.
    assignment_number: u64,
    /// The number of failed heartbeats since the last success.
    failures: u32,
    /// Logs a warning once the heartbeats have failed for a long time.
    wait: LongWait,
}

/// The state that a member reports in its heartbeats.
#[derive(Clone, Debug, Default, PartialEq)]
struct MemberState {
    /// The subscription.
    spec: JoinSpec,
    owned: Partitions,
    /// The number of acknowledged assignments.
    /// An increment makes the next heartbeat list the owned partitions, even if they have not changed.
    confirmed: u64,
}

/// A completed or failed heartbeat.
struct Heartbeat {
    /// The state that the heartbeat was built from.
    reported: MemberState,
    sent: Instant,
    /// In the error, `Ok` has a request error, and `Err` has the code and message of a rejected coordinator lookup.
    outcome: Result<ConsumerGroupHeartbeatResponse, NoCoordinator>,
}

impl Reconciler {
    pub(super) fn new(membership: Membership) -> Reconciler {
        Reconciler {
            membership,
            state: MemberState::default(),
            known: None,
            target: Partitions::new(),
            names: BTreeMap::new(),
            applying: None,
            assignment_number: 0,
            failures: 0,
            wait: LongWait::default(),
        }
    }

    /// Runs until the consumer is dropped.
    pub(super) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        while let Some(command) = commands.recv().await {
            match command {
                Command::Join(spec) => {
                    self.state.spec = spec;
                    if self.heartbeat_loop(&mut commands).await.is_none() {
                        return;
                    }
                    self.reset_membership();
                }
                Command::Leave(done) => {
                    // The consumer is not a member, so there is nothing to leave.
                    // The caller may have stopped waiting.
                    let _ = done.send(());
                }
                // This acknowledges an assignment of a membership that has ended.
                Command::Applied(_) => {}
            }
        }
    }

    /// Sends heartbeats until the member leaves or is removed. Returns `None` if a channel has closed, which means that
    /// the consumer was dropped.
    async fn heartbeat_loop(&mut self, commands: &mut mpsc::UnboundedReceiver<Command>) -> Option<()> {
        let mut metadata = self.membership.cluster.metadata_changes();
        let mut heartbeat: Option<Boxed<'static, Heartbeat>> = None;
        let mut next_heartbeat = Instant::now();

        loop {
            tokio::select! {
                // The order matters. A new heartbeat is polled first, so it is sent before the request of
                // `complete_delayed_heartbeat`. Commands come before the timer, so that queued ones share one
                // heartbeat.
                biased;
                completed = wait_for_heartbeat(&mut heartbeat) => {
                    heartbeat = None;
                    match self.handle_heartbeat(completed) {
                        Some(at) => next_heartbeat = at,
                        None => return Some(()),
                    }
                }
                command = commands.recv() => {
                    match command? {
                        Command::Join(spec) => self.state.spec = spec,
                        Command::Applied(number) => self.handle_applied(number),
                        Command::Leave(done) => {
                            self.leave().await;
                            // The caller may have stopped waiting.
                            let _ = done.send(());
                            return Some(());
                        }
                    }
                    // The command has changed the state to report. Vltava's coordinator may be delaying the response to
                    // the heartbeat in flight, which would hold up the next one.
                    if heartbeat.is_some() {
                        self.complete_delayed_heartbeat();
                    }
                    next_heartbeat = Instant::now();
                }
                // The assignment has only topic ids, so new metadata may supply the missing names.
                changed = metadata.changed(), if self.has_unresolved_topics() => {
                    changed.ok()?;
                    self.publish_assignment();
                    if self.has_unresolved_topics() {
                        self.membership.cluster.refresh();
                    }
                }
                () = tokio::time::sleep_until(next_heartbeat), if heartbeat.is_none() => {
                    if self.membership.poll_interval_exceeded() {
                        self.leave().await;
                        let reason = "the consumer was not polled within `max.poll.interval.ms`";
                        self.membership.notify(Notice::Lost(reason.to_owned()));
                        return Some(());
                    }
                    heartbeat = Some(self.start_heartbeat());
                }
            }
        }
    }

    /// Returns a future that sends a heartbeat and does not borrow this task.
    fn start_heartbeat(&self) -> Boxed<'static, Heartbeat> {
        let membership = self.membership.clone();
        let reported = self.state.clone();
        let known = self.known.clone();
        Box::pin(async move {
            let sent = Instant::now();
            let outcome = send_heartbeat(&membership, &reported, known.as_ref()).await;
            Heartbeat { reported, sent, outcome }
        })
    }

    /// Makes the coordinator complete a delayed heartbeat. It does so when another request arrives on the connection,
    /// so this sends ApiVersions.
    fn complete_delayed_heartbeat(&self) {
        let cluster = &self.membership.cluster;
        let node = cluster.cached_coordinator(CoordinatorKind::Group, &self.membership.group);
        let broker = node.and_then(|node| cluster.broker(node, Purpose::Coordination).ok());
        let Some(connection) = broker.and_then(|broker| broker.ready()) else { return };
        let Ok(version) = connection.version::<ApiVersionsRequest>(i16::MAX) else { return };
        // The response does not matter, so its receiver is dropped at once.
        let (ignored, _) = oneshot::channel();
        let timeout = cluster.config().request_timeout;
        // If this cannot be sent, the heartbeat fails too.
        let _ = connection.try_send(version, &api_versions_request(), timeout, ResponseTarget::One(ignored));
    }

    /// Handles a heartbeat's result. Returns the time of the next one, or `None` if the membership has ended.
    fn handle_heartbeat(&mut self, heartbeat: Heartbeat) -> Option<Instant> {
        let (code, message) = match heartbeat.outcome {
            Ok(response) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => {
                    self.wait.succeeded();
                    return Some(self.handle_success(heartbeat.reported, heartbeat.sent, response));
                }
                code => (code, response.error_message.map(String::from)),
            },
            // The request got no response. After a non-retriable request error or a rejected lookup, the code below
            // decides.
            Err(Ok(error)) if error.is_retriable() => return Some(self.schedule_retry(&error)),
            Err(Ok(error)) => (error.code().unwrap_or(ErrorCode::UnknownServerError), Some(error.to_string())),
            Err(Err(rejection)) => rejection,
        };

        // `generation_id` holds the member epoch in this protocol, which is positive once the member has joined.
        let is_member = self.membership.member().generation_id > JOIN_EPOCH;
        match code {
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound if is_member => {
                self.membership.notify(Notice::Lost(code.to_string()));
                None
            }
            // A consumer that has not joined yet has no partitions to lose. For it, GROUP_ID_NOT_FOUND means that the
            // group has another type.
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => Some(self.schedule_retry(&code)),
            // The ACL may be granted later. The application learns the topic from the metadata error.
            ErrorCode::TopicAuthorizationFailed => Some(self.schedule_retry(&code)),
            code if code.is_retriable() => Some(self.schedule_retry(&code)),
            code => {
                self.membership.notify(Notice::Failed(self.membership.group_error(code, message)));
                None
            }
        }
    }

    /// Returns the time of the retry, and drops the cached coordinator, so that the retry looks it up again. The
    /// coordinator's view is unknown, so the next heartbeat sends the full state.
    fn schedule_retry(&mut self, cause: &dyn std::fmt::Display) -> Instant {
        self.wait.failed("send heartbeats to the group", &format_args!("{}: {cause}", self.membership.group));
        self.known = None;
        self.failures += 1;
        self.membership.invalidate_coordinator();
        Instant::now() + self.membership.cluster.retry_backoff(self.failures)
    }

    /// Handles a successful response, which may have an assignment. Returns the time of the next heartbeat.
    /// `reported` is the state that the heartbeat has sent, and `sent` is its start time.
    fn handle_success(
        &mut self,
        reported: MemberState,
        sent: Instant,
        response: ConsumerGroupHeartbeatResponse,
    ) -> Instant {
        let has_reported_owned = reported.reports_owned(self.known.as_ref());
        self.failures = 0;
        // The committer reads the epoch and the id from here. The block releases the lock before the assignment is
        // handled.
        {
            let mut member = self.membership.shared.member.lock();
            member.generation_id = response.member_epoch;
            if let Some(id) = response.member_id {
                member.member_id = id.into();
            }
        }

        // The response has an assignment only if the coordinator has one to announce. Otherwise the target stays.
        let is_assigned = response.assignment.is_some();
        if let Some(assignment) = response.assignment {
            self.target = by_topic(assignment);
            self.names.retain(|id, _| self.target.contains_key(id));
        }
        self.publish_assignment();
        if self.has_unresolved_topics() {
            self.membership.cluster.refresh();
        }

        if is_assigned && self.applying.is_none() && !has_reported_owned {
            // The assignment changes nothing, but the coordinator waits for its acknowledgement.
            self.state.confirmed += 1;
        }
        // Report a change at once. Otherwise the interval counts from the request, because the response may have been
        // delayed.
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(0).unsigned_abs().into());
        let next = if reported == self.state { sent + interval } else { Instant::now() };
        self.known = Some(reported);
        next
    }

    /// Whether the assignment has topic ids whose names are unknown.
    fn has_unresolved_topics(&self) -> bool {
        self.names.len() < self.target.len()
    }

    /// Passes the target assignment to the consumer, limited to the topics with known names. Does nothing if the
    /// consumer already has that assignment or is still applying an earlier one.
    fn publish_assignment(&mut self) {
        if self.has_unresolved_topics() {
            for (name, topic) in &self.membership.cluster.metadata().topics {
                if self.target.contains_key(&topic.id) {
                    self.names.insert(topic.id, name.clone());
                }
            }
        }

        if self.applying.is_some() {
            return;
        }
        let mut applying = self.target.clone();
        applying.retain(|id, _| self.names.contains_key(id));
        if applying == self.state.owned {
            return;
        }

        let partitions = applying.iter().filter_map(|(id, numbers)| Some((self.names.get(id)?, numbers)));
        let partitions = partitions
            .flat_map(|(name, numbers)| numbers.iter().map(move |number| TopicPartition::new(name.clone(), *number)));
        self.assignment_number += 1;
        self.membership.notify(Notice::Assigned { number: self.assignment_number, partitions: partitions.collect() });
        self.applying = Some(applying);
    }

    /// Records that the consumer has applied the assignment with this number. A number from an earlier membership is
    /// ignored.
    fn handle_applied(&mut self, number: u64) {
        let Some(owned) = self.applying.take_if(|_| number == self.assignment_number) else { return };
        self.state.owned = owned;
        self.state.confirmed += 1;
        self.publish_assignment();
    }

    /// Leaves the group. A static member keeps its partitions until its session expires (KIP-345).
    async fn leave(&mut self) {
        let member = self.membership.member();
        // Without a member id, the request could not name the member.
        if member.member_id.is_empty() {
            return;
        }
        let is_static = member.group_instance_id.is_some();
        let request = ConsumerGroupHeartbeatRequest {
            // A static member leaves only temporarily, so that it can return to its partitions after a restart.
            member_epoch: if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH },
            ..base_request(&member)
        };
        // Use the same connection as the heartbeat in flight, which could otherwise arrive later and rejoin.
        // If the request fails, the coordinator removes the member at the session timeout. `i16::MAX` sets no limit on
        // the version.
        let _ =
            tokio::time::timeout(LEAVE_TIMEOUT, self.membership.link().send(&request, i16::MAX, LEAVE_TIMEOUT)).await;
    }

    /// Clears the membership state and the owned partitions. The member id is kept.
    fn reset_membership(&mut self) {
        // -1 means that the consumer is not a member.
        self.membership.shared.member.lock().generation_id = -1;
        // The new count makes the queued commits of the ended membership fail.
        self.membership.shared.ended_memberships.fetch_add(1, Ordering::SeqCst);
        self.known = None;
        self.state.owned.clear();
        self.target.clear();
        self.names.clear();
        self.applying = None;
        self.failures = 0;
    }
}

/// Waits for the heartbeat in flight. Never completes if there is none.
async fn wait_for_heartbeat(heartbeat: &mut Option<Boxed<'static, Heartbeat>>) -> Heartbeat {
    match heartbeat {
        Some(heartbeat) => heartbeat.await,
        None => std::future::pending().await,
    }
}

/// Sends one heartbeat with the fields of `state` that differ from `known`, the state that the coordinator has.
/// `map_err(Ok)` wraps a request error as a `NoCoordinator`.
async fn send_heartbeat(
    membership: &Membership,
    state: &MemberState,
    known: Option<&MemberState>,
) -> Result<ConsumerGroupHeartbeatResponse, NoCoordinator> {
    // Vltava's coordinator may delay the response, so a short `request.timeout.ms` does not apply.
    let timeout = membership.cluster.config().request_timeout.max(MIN_HEARTBEAT_TIMEOUT);
    let connection = membership.link().connect(Purpose::Coordination).await?;
    let version = connection.version::<ConsumerGroupHeartbeatRequest>(i16::MAX).map_err(Ok)?;
    let member = {
        let mut member = membership.shared.member.lock();
        // In version 0, the coordinator generates the member id.
        if member.member_id.is_empty() && version >= PATTERNS_SINCE {
            member.member_id = Uuid::from_random(membership.cluster.random().next_16()).to_string();
        }
        member.clone()
    };
    let request = state.request(membership, &member, known, version);
    connection.request_version(version, &request, timeout).await.map_err(Ok)
}

/// A heartbeat with only the member's identity and epoch.
fn base_request(member: &ConsumerGroupMetadata) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: (&member.group_id).into(),
        member_id: (&member.member_id).into(),
        // A consumer that is not a member has -1, which in a heartbeat would mean that it leaves.
        member_epoch: member.generation_id.max(JOIN_EPOCH),
        instance_id: member.group_instance_id.as_ref().map(Into::into),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

impl MemberState {
    /// Whether the heartbeat lists the owned partitions: if they have changed, or to acknowledge an assignment.
    fn reports_owned(&self, known: Option<&MemberState>) -> bool {
        known.is_none_or(|known| (&known.owned, known.confirmed) != (&self.owned, self.confirmed))
    }

    /// Builds a heartbeat with the fields that differ from `known`.
    fn request(
        &self,
        membership: &Membership,
        member: &ConsumerGroupMetadata,
        known: Option<&MemberState>,
        version: i16,
    ) -> ConsumerGroupHeartbeatRequest {
        let mut request = base_request(member);
        let (topics, pattern) = self.spec.for_version(version);
        let before = known.map(|known| known.spec.for_version(version));
        if before.is_none_or(|(before, _)| before != topics) {
            request.subscribed_topic_names = Some(topics.iter().map(Str::from).collect());
        }

        // An empty pattern clears the previous one, which the coordinator may still have.
        if version >= PATTERNS_SINCE && before.is_none_or(|(_, before)| before != pattern) {
            request.subscribed_topic_regex = Some(pattern.unwrap_or_default().into());
        }
        if self.reports_owned(known) {
            let topics = self.owned.iter();
            let owned =
                topics.map(|(id, numbers)| Owned { topic_id: *id, partitions: numbers.clone(), ..Owned::default() });
            request.topic_partitions = Some(owned.collect());
        }

        // These settings never change, so only a heartbeat with the full state has them.
        if known.is_none() {
            let config = &membership.config;
            request.rebalance_timeout_ms = i32::try_from(config.max_poll_interval.as_millis()).unwrap_or(i32::MAX);
            request.rack_id = Some(config.client_rack.as_str()).filter(|rack| !rack.is_empty()).map(Str::from);
            request.server_assignor = config.group_remote_assignor.as_ref().map(Str::from);
        }
        request
    }
}

impl JoinSpec {
    /// The names and the pattern that are sent in this version.
    fn for_version(&self, version: i16) -> (&[String], Option<&str>) {
        match &self.pattern {
            Some(pattern) if version >= PATTERNS_SINCE => (&[], Some(pattern.as_str())),
            // Version 0 has no patterns, so it gets the topics that the client has matched itself.
            _ => (&self.topics, None),
        }
    }
}

/// Normalizes an assignment, so that equal assignments compare equal: the partitions are sorted, and topics without
/// partitions are dropped.
fn by_topic(assignment: Assignment) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in assignment.topic_partitions {
        partitions.entry(topic.topic_id).or_default().extend(topic.partitions);
    }
    partitions.retain(|_, numbers| !numbers.is_empty());
    for numbers in partitions.values_mut() {
        numbers.sort_unstable();
    }
    partitions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;
    use crate::config::ConsumerConfig;
    use crate::connection::ServerKind;
    use crate::consumer::Event;
    use crate::consumer::membership::Shared;

    /// A reconciler without a broker, and the receiver of its events.
    fn reconciler() -> (Reconciler, mpsc::UnboundedReceiver<Event>) {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1").in_group("g"));
        let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
        let (events, received) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::new(&config, "g"));
        (Reconciler::new(Membership { cluster, config, group: "g".into(), shared, events }), received)
    }

    #[tokio::test]
    async fn acknowledgement_from_a_lost_membership_is_ignored() {
        let (mut reconciler, _received) = reconciler();
        let topic = Uuid::from_bytes([7; 16]);
        let partitions = |numbers: &[i32]| Partitions::from([(topic, numbers.to_vec())]);
        for numbers in [&[0, 1][..], &[2]] {
            reconciler.reset_membership();
            reconciler.names.insert(topic, "t".into());
            reconciler.target = partitions(numbers);
            reconciler.publish_assignment();
        }
        reconciler.handle_applied(1);
        assert_eq!(reconciler.state.owned, Partitions::new(), "the latest assignment is not applied yet");
        reconciler.handle_applied(2);
        assert_eq!(reconciler.state.owned, partitions(&[2]));
    }

    #[tokio::test]
    async fn group_id_not_found_causes_a_rejoin_only_for_members() {
        for (epoch, was_member) in [(-1, false), (3, true)] {
            let (mut reconciler, mut received) = reconciler();
            reconciler.membership.shared.member.lock().generation_id = epoch;
            let error_code = ErrorCode::GroupIdNotFound.code();
            let response = ConsumerGroupHeartbeatResponse { error_code, ..ConsumerGroupHeartbeatResponse::default() };
            let heartbeat = Heartbeat { reported: MemberState::default(), sent: Instant::now(), outcome: Ok(response) };
            assert_eq!(reconciler.handle_heartbeat(heartbeat), None);
            match received.recv().await {
                Some(Event::Group(Notice::Lost(_))) => assert!(was_member),
                Some(Event::Group(Notice::Failed(error))) => assert!(!was_member && error.is_fatal(), "{error}"),
                other => panic!("{other:?}"),
            }
        }
    }
}
