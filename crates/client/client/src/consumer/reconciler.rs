//! Membership of a group whose coordinator assigns (KIP-848): one task whose heartbeats say what the consumer wants and has, and
//! hear what it shall have.
//!
//! ```text
//!            Join                assignment                       Settled
//!   Away ───────────▶ heartbeats ─────────▶ the consumer gives up, ──────▶ the next heartbeat says so, and others get
//!    ▲                                      commits and takes              what was given up
//!    └──── left, fenced, or not polled for max.poll.interval.ms
//! ```
//!
//! Unlike a classic member this one goes on reading what it keeps, and the group waits for nobody. The consumer works on one
//! assignment at a time: a newer one waits until it has settled. One heartbeat is under way at a time, because only its answer
//! tells the epoch that the next one must name.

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

use super::membership::{LEAVE_TIMEOUT, Membership, Notice, Order, Wish};
use crate::classic_member::MIN_HEARTBEAT_TIMEOUT;
use crate::cluster::{CoordinatorKind, NoCoordinator, Purpose};
use crate::connection::{Reply, api_versions_request};
use crate::group::ConsumerGroupMetadata;
use crate::long_wait::LongWait;
use crate::together::Boxed;

/// Instead of a member's epoch: it joins, it leaves, or it is static and means to come back.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const GOES_AWAY: i32 = -2;
/// The first version with patterns that the coordinator resolves, and with ids that members make themselves (KIP-1082).
const PATTERNS_SINCE: i16 = 1;

/// Partitions by the ids of their topics.
type Partitions = BTreeMap<Uuid, Vec<i32>>;

/// The task.
pub(super) struct Reconciler {
    membership: Membership,
    /// What the coordinator is to know.
    statement: Statement,
    /// What it knows already; `None` where that is not certain.
    known: Option<Statement>,
    /// What this member shall have.
    target: Partitions,
    /// The names of those topics, as far as they are known.
    names: BTreeMap<Uuid, Arc<str>>,
    /// What the consumer is working on.
    offered: Option<Partitions>,
    /// How many assignments it was told, since the beginning.
    offers: u64,
    /// Attempts that have failed since the last answer.
    failures: u32,
    wait: LongWait,
}

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq)]
struct Statement {
    wish: Wish,
    held: Partitions,
    /// How many assignments were carried out.
    confirmed: u64,
}

/// A heartbeat that was answered or has failed.
struct Beat {
    said: Statement,
    sent: Instant,
    outcome: Result<ConsumerGroupHeartbeatResponse, NoCoordinator>,
}

impl Reconciler {
    pub(super) fn new(membership: Membership) -> Reconciler {
        Reconciler {
            membership,
            statement: Statement::default(),
            known: None,
            target: Partitions::new(),
            names: BTreeMap::new(),
            offered: None,
            offers: 0,
            failures: 0,
            wait: LongWait::default(),
        }
    }

    /// Runs until the consumer is dropped.
    pub(super) async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Order>) {
        while let Some(order) = orders.recv().await {
            match order {
                Order::Join(wish) => {
                    self.statement.wish = wish;
                    if self.stay(&mut orders).await.is_none() {
                        return;
                    }
                    self.forget_membership();
                }
                Order::Leave(done) => {
                    // Who asked and has stopped waiting does not need the answer.
                    let _ = done.send(());
                }
                // That was before the group went on without it.
                Order::Settled(_) => {}
            }
        }
    }

    /// Is a member until it leaves or is sent away; `None` where the consumer was dropped.
    async fn stay(&mut self, orders: &mut mpsc::UnboundedReceiver<Order>) -> Option<()> {
        let mut metadata = self.membership.cluster.metadata_changes();
        let mut beat: Option<Boxed<'static, Beat>> = None;
        let mut next = Instant::now();
        loop {
            tokio::select! {
                // A heartbeat is on its way before it is set free, and what is ordered together is said together.
                biased;
                ended = ended(&mut beat) => {
                    beat = None;
                    match self.hear(ended) {
                        Some(at) => next = at,
                        None => return Some(()),
                    }
                }
                order = orders.recv() => {
                    match order? {
                        Order::Join(wish) => self.statement.wish = wish,
                        Order::Settled(number) => self.settled(number),
                        Order::Leave(done) => {
                            self.leave().await;
                            // Who asked and has stopped waiting does not need the answer.
                            let _ = done.send(());
                            return Some(());
                        }
                    }
                    if beat.is_some() {
                        self.release_answer();
                    }
                    next = Instant::now();
                }
                changed = metadata.changed(), if self.misses_topics() => {
                    changed.ok()?;
                    self.offer();
                    if self.misses_topics() {
                        self.membership.cluster.refresh();
                    }
                }
                () = tokio::time::sleep_until(next), if beat.is_none() => {
                    if self.membership.is_neglected() {
                        self.leave().await;
                        let reason = "the consumer was not polled within `max.poll.interval.ms`";
                        self.membership.tell(Notice::Lost(reason.to_owned()));
                        return Some(());
                    }
                    beat = Some(self.beat());
                }
            }
        }
    }

    /// Sends a heartbeat that does not hold on to this task.
    fn beat(&self) -> Boxed<'static, Beat> {
        let (membership, said, known) = (self.membership.clone(), self.statement.clone(), self.known.clone());
        Box::pin(async move {
            let sent = Instant::now();
            let outcome = ask(&membership, &said, known.as_ref()).await;
            Beat { said, sent, outcome }
        })
    }

    /// A coordinator may hold an answer back until it has something to tell, but not from a connection on which more is asked. So
    /// any question sets it free.
    fn release_answer(&self) {
        let cluster = &self.membership.cluster;
        let node = cluster.known_coordinator(CoordinatorKind::Group, &self.membership.group);
        let broker = node.and_then(|node| cluster.broker(node, Purpose::Coordination).ok());
        let Some(connection) = broker.and_then(|broker| broker.ready()) else { return };
        let Ok(version) = connection.version::<ApiVersionsRequest>(i16::MAX) else { return };
        let (nobody, _) = oneshot::channel();
        let timeout = cluster.config().request_timeout;
        // Where it cannot be sent, the heartbeat fails as well.
        let _ = connection.try_send(version, &api_versions_request(), timeout, Reply::One(nobody));
    }

    /// When to send the next heartbeat after this one; `None` where this is no member any more.
    fn hear(&mut self, beat: Beat) -> Option<Instant> {
        let (code, message) = match beat.outcome {
            Ok(answer) => match ErrorCode::from_code(answer.error_code) {
                ErrorCode::None => {
                    self.wait.succeeded();
                    return Some(self.take(beat.said, beat.sent, answer));
                }
                code => (code, answer.error_message.map(String::from)),
            },
            Err(Ok(error)) if error.is_retriable() => return Some(self.try_again(&error)),
            Err(Ok(error)) => (error.code().unwrap_or(ErrorCode::UnknownServerError), Some(error.to_string())),
            Err(Err(refusal)) => refusal,
        };
        let is_member = self.membership.member().generation_id > JOINS;
        match code {
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound if is_member => {
                self.membership.tell(Notice::Lost(code.to_string()));
                None
            }
            // Nothing is lost by somebody who has not joined yet. A group that cannot be found then is one of another kind.
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => Some(self.try_again(&code)),
            // Somebody may give the right. The program hears from the metadata which topic it is.
            ErrorCode::TopicAuthorizationFailed => Some(self.try_again(&code)),
            code if code.is_retriable() => Some(self.try_again(&code)),
            code => {
                self.membership.tell(Notice::Failed(self.membership.refused(code, message)));
                None
            }
        }
    }

    /// What the coordinator has understood is not known: it is told everything again.
    fn try_again(&mut self, cause: &dyn std::fmt::Display) -> Instant {
        self.wait.failed("send heartbeats to the group", &format_args!("{}: {cause}", self.membership.group));
        self.known = None;
        self.failures += 1;
        self.membership.forget_coordinator();
        Instant::now() + self.membership.cluster.retry_pause(self.failures)
    }

    /// The coordinator has understood; perhaps it assigns something.
    fn take(&mut self, said: Statement, sent: Instant, answer: ConsumerGroupHeartbeatResponse) -> Instant {
        let has_told_held = said.tells_held(self.known.as_ref());
        self.failures = 0;
        {
            let mut member = self.membership.shared.member.lock();
            member.generation_id = answer.member_epoch;
            if let Some(id) = answer.member_id {
                member.member_id = id.into();
            }
        }
        let is_assigned = answer.assignment.is_some();
        if let Some(assignment) = answer.assignment {
            self.target = by_topic(assignment);
            self.names.retain(|id, _| self.target.contains_key(id));
        }
        self.offer();
        if self.misses_topics() {
            self.membership.cluster.refresh();
        }
        if is_assigned && self.offered.is_none() && !has_told_held {
            // There is nothing to do, but the coordinator waits for the word.
            self.statement.confirmed += 1;
        }
        // What has changed since is said at once. Otherwise the interval counts from the question, whose answer may have been held.
        let rest = Duration::from_millis(answer.heartbeat_interval_ms.max(0).unsigned_abs().into());
        let next = if said == self.statement { sent + rest } else { Instant::now() };
        self.known = Some(said);
        next
    }

    /// Are there topics in the assignment whose names are not known?
    fn misses_topics(&self) -> bool {
        self.names.len() < self.target.len()
    }

    /// Tells the consumer what it shall have, as far as the topics are known, unless it has that or is still at work.
    fn offer(&mut self) {
        if self.misses_topics() {
            for (name, topic) in &self.membership.cluster.metadata().topics {
                if self.target.contains_key(&topic.id) {
                    self.names.insert(topic.id, name.clone());
                }
            }
        }
        if self.offered.is_some() {
            return;
        }
        let mut offered = self.target.clone();
        offered.retain(|id, _| self.names.contains_key(id));
        if offered == self.statement.held {
            return;
        }
        let partitions = offered.iter().filter_map(|(id, numbers)| Some((self.names.get(id)?, numbers)));
        let partitions = partitions
            .flat_map(|(name, numbers)| numbers.iter().map(move |number| TopicPartition::new(name.clone(), *number)));
        self.offers += 1;
        self.membership.tell(Notice::Assigned { number: self.offers, partitions: partitions.collect() });
        self.offered = Some(offered);
    }

    /// The consumer has what it was told with this number. Where that was before it lost everything, it says nothing about what it was
    /// told since.
    fn settled(&mut self, number: u64) {
        let Some(held) = self.offered.take_if(|_| number == self.offers) else { return };
        self.statement.held = held;
        self.statement.confirmed += 1;
        self.offer();
    }

    /// A static member keeps its partitions for a while (KIP-345).
    async fn leave(&mut self) {
        let member = self.membership.member();
        if member.member_id.is_empty() {
            return;
        }
        let is_static = member.group_instance_id.is_some();
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: if is_static { GOES_AWAY } else { LEAVES },
            ..heartbeat_of(&member)
        };
        // Behind the heartbeat that may be under way: it would join again otherwise.
        let _ =
            tokio::time::timeout(LEAVE_TIMEOUT, self.membership.link().send(&request, i16::MAX, LEAVE_TIMEOUT)).await;
    }

    /// Is no member any more, and holds nothing. Its id stays its own.
    fn forget_membership(&mut self) {
        self.membership.shared.member.lock().generation_id = -1;
        self.membership.shared.departures.fetch_add(1, Ordering::SeqCst);
        self.known = None;
        self.statement.held.clear();
        self.target.clear();
        self.names.clear();
        self.offered = None;
        self.failures = 0;
    }
}

/// The outcome of the heartbeat that is under way, if there is one.
async fn ended(beat: &mut Option<Boxed<'static, Beat>>) -> Beat {
    match beat {
        Some(beat) => beat.await,
        None => std::future::pending().await,
    }
}

async fn ask(
    membership: &Membership,
    statement: &Statement,
    known: Option<&Statement>,
) -> Result<ConsumerGroupHeartbeatResponse, NoCoordinator> {
    let timeout = membership.cluster.config().request_timeout.max(MIN_HEARTBEAT_TIMEOUT);
    let connection = membership.link().connect(Purpose::Coordination).await?;
    let version = connection.version::<ConsumerGroupHeartbeatRequest>(i16::MAX).map_err(Ok)?;
    let member = {
        let mut member = membership.shared.member.lock();
        if member.member_id.is_empty() && version >= PATTERNS_SINCE {
            member.member_id = Uuid::from_random(membership.cluster.random().next_16()).to_string();
        }
        member.clone()
    };
    let request = statement.request(membership, &member, known, version);
    connection.ask_version(version, &request, timeout).await.map_err(Ok)
}

/// A heartbeat of this member that says nothing else.
fn heartbeat_of(member: &ConsumerGroupMetadata) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: (&member.group_id).into(),
        member_id: (&member.member_id).into(),
        member_epoch: member.generation_id.max(JOINS),
        instance_id: member.group_instance_id.as_ref().map(Into::into),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

impl Statement {
    /// Is the coordinator told what is held? It is where that has changed, and where an assignment is to be confirmed.
    fn tells_held(&self, known: Option<&Statement>) -> bool {
        known.is_none_or(|known| (&known.held, known.confirmed) != (&self.held, self.confirmed))
    }

    /// The heartbeat that says this to a coordinator that knows so much already.
    fn request(
        &self,
        membership: &Membership,
        member: &ConsumerGroupMetadata,
        known: Option<&Statement>,
        version: i16,
    ) -> ConsumerGroupHeartbeatRequest {
        let mut request = heartbeat_of(member);
        let (topics, pattern) = self.wish.in_version(version);
        let before = known.map(|known| known.wish.in_version(version));
        if before.is_none_or(|(before, _)| before != topics) {
            request.subscribed_topic_names = Some(topics.iter().map(Str::from).collect());
        }
        // The empty pattern takes back the one before, which the coordinator may know though that is not certain.
        if version >= PATTERNS_SINCE && before.is_none_or(|(_, before)| before != pattern) {
            request.subscribed_topic_regex = Some(pattern.unwrap_or_default().into());
        }
        if self.tells_held(known) {
            let held = self.held.iter();
            let owned =
                held.map(|(id, numbers)| Owned { topic_id: *id, partitions: numbers.clone(), ..Owned::default() });
            request.topic_partitions = Some(owned.collect());
        }
        if known.is_none() {
            let config = &membership.config;
            request.rebalance_timeout_ms = i32::try_from(config.max_poll_interval.as_millis()).unwrap_or(i32::MAX);
            request.rack_id = Some(config.client_rack.as_str()).filter(|rack| !rack.is_empty()).map(Str::from);
            request.server_assignor = config.group_remote_assignor.as_ref().map(Str::from);
        }
        request
    }
}

impl Wish {
    /// The names and the pattern that are sent in this version.
    fn in_version(&self, version: i16) -> (&[String], Option<&str>) {
        match &self.pattern {
            Some(pattern) if version >= PATTERNS_SINCE => (&[], Some(pattern.as_str())),
            _ => (&self.topics, None),
        }
    }
}

fn by_topic(assignment: Assignment) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in assignment.topic_partitions {
        partitions.entry(topic.topic_id).or_default().extend(topic.partitions);
    }
    partitions.retain(|_, numbers| !numbers.is_empty());
    partitions.values_mut().for_each(|numbers| numbers.sort_unstable());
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

    /// A member that nobody can hear, and what it tells its consumer.
    fn reconciler() -> (Reconciler, mpsc::UnboundedReceiver<Event>) {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1").in_group("g"));
        let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
        let (events, heard) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::new(&config, "g"));
        (Reconciler::new(Membership { cluster, config, group: "g".into(), shared, events }), heard)
    }

    #[tokio::test]
    async fn what_was_lost_is_not_taken_for_what_was_assigned_since() {
        let (mut reconciler, _heard) = reconciler();
        let topic = Uuid::from_bytes([7; 16]);
        let partitions = |numbers: &[i32]| Partitions::from([(topic, numbers.to_vec())]);
        for numbers in [&[0, 1][..], &[2]] {
            reconciler.forget_membership();
            reconciler.names.insert(topic, "t".into());
            reconciler.target = partitions(numbers);
            reconciler.offer();
        }
        reconciler.settled(1);
        assert_eq!(reconciler.statement.held, Partitions::new(), "it has not got what it was told last");
        reconciler.settled(2);
        assert_eq!(reconciler.statement.held, partitions(&[2]));
    }

    #[tokio::test]
    async fn a_group_that_is_not_found_is_joined_again_by_its_members_alone() {
        for (epoch, was_member) in [(-1, false), (3, true)] {
            let (mut reconciler, mut heard) = reconciler();
            reconciler.membership.shared.member.lock().generation_id = epoch;
            let error_code = ErrorCode::GroupIdNotFound.code();
            let answer = ConsumerGroupHeartbeatResponse { error_code, ..ConsumerGroupHeartbeatResponse::default() };
            let beat = Beat { said: Statement::default(), sent: Instant::now(), outcome: Ok(answer) };
            assert_eq!(reconciler.hear(beat), None);
            match heard.recv().await {
                Some(Event::Group(Notice::Lost(_))) => assert!(was_member),
                Some(Event::Group(Notice::Failed(error))) => assert!(!was_member && error.is_fatal(), "{error}"),
                other => panic!("{other:?}"),
            }
        }
    }
}
