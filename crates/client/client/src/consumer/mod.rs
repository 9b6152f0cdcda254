//! The consumer: reads partitions, alone or as a member of a group.
//!
//! ```text
//!      app ──poll──▶ Consumer ──▶ fetcher.rs ──▶ brokers          (records)
//!                       │  ▲
//!                       │  └── events: responses, assignments, offsets that were looked up
//!                       ├──▶ classic.rs or reconciler.rs: a task   (the group)
//!                       └──▶ commits.rs, commit.rs: a task         (offsets)
//! ```
//!
//! Slow work runs in a task or on a connection and reports its result as an event. A poll therefore never blocks and is
//! cancel safe, and the assignment changes only while the application polls.
//!
//! | topic | file |
//! |---|---|
//! | the poll loop | `polling.rs` |
//! | errors and their queue | `error.rs`, `pending_errors.rs` |
//! | initial positions | `position.rs`, `lookup.rs` |
//! | log truncation | `truncation.rs` |
//! | seeking, committing, end offsets | `offsets.rs` |
//! | fetch requests and responses | `fetcher.rs`, `fetched.rs` |
//! | the classic group protocol | `classic.rs`, `join.rs` |
//! | client-side assignors | `assignor/` |
//! | the consumer group protocol (KIP-848) | `reconciler.rs` |
//! | revoking and assigning partitions | `rebalance.rs` |

mod assignor;
mod classic;
mod commit;
mod commits;
mod error;
mod fetched;
mod fetcher;
mod join;
mod listener;
mod lookup;
mod membership;
mod memory;
mod offsets;
mod pending_errors;
mod polling;
mod position;
mod protocol;
mod rebalance;
mod reconciler;
mod records;
mod session;
mod stream;
mod truncation;

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use regex::Regex;
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep};
use types::{NodeId, TopicPartition};

pub use commits::PendingCommit;
pub use error::{CommitError, ConsumerError};
pub(crate) use fetched::Fetched;
pub use listener::RebalanceListener;
pub use records::{ConsumerRecord, ConsumerRecords, Header, TimestampType};
pub use stream::RecordStream;

use crate::admin::{Admin, Each, EpochEnd, ListedOffset};
use crate::cluster::{Cluster, Interest};
use crate::config::{AdminConfig, ConfigError, ConsumerConfig, GroupProtocol};
use crate::connection::{ConnectError, Connection, Outcome, ServerKind};
use crate::group::ConsumerGroupMetadata;
use classic::ClassicTask;
use commit::{Committer, Offsets};
use commits::Commits;
use fetcher::{Fetcher, PartitionStates};
use membership::{Command, Membership, Notice};
use pending_errors::PendingErrors;
use position::{PartitionState, Position};
use rebalance::Phase;
use reconciler::Reconciler;
use truncation::Validation;

/// The timer's duration when nothing is scheduled.
const IDLE_SLEEP: Duration = Duration::from_hours(1);
/// The timeout of `close`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A result that a background task sends to the consumer.
#[derive(Debug)]
enum Event {
    /// The assignment may change.
    Group(Notice),
    /// A connection attempt has finished.
    Connected(NodeId, Result<Connection, ConnectError>),
    /// An error to report to the application.
    Failed(ConsumerError),
    /// The result of a committed offset lookup, with the requested partitions and their serial numbers.
    Committed(Vec<(TopicPartition, u64)>, Result<Offsets, CommitError>),
    /// The result of a ListOffsets lookup for a position reset.
    Listed(Vec<(TopicPartition, u64)>, Each<TopicPartition, ListedOffset>),
    /// The result of OffsetsForLeaderEpoch requests.
    EpochEnds(Vec<Validation>, Each<TopicPartition, Option<EpochEnd>>),
    /// An automatic commit has finished.
    AutoCommitted(Offsets, Result<(), CommitError>),
}

/// The subscription or manual assignment.
#[derive(Debug)]
enum Subscribed {
    Nothing,
    /// The application assigns the partitions.
    Assigned,
    Topics(BTreeSet<String>),
    Pattern {
        regex: Regex,
        /// The original pattern, if the group coordinator may resolve it.
        for_coordinator: Option<String>,
        /// The matching topics; `None` until the pattern is first matched against metadata.
        matched: Option<BTreeSet<String>>,
    },
}

/// Reads records from topics, like Java's `KafkaConsumer`.
///
/// Call [`subscribe`](Self::subscribe) to join a consumer group or [`assign`](Self::assign) to choose the partitions,
/// then call [`poll`](Self::poll) in a loop. One task owns and polls the consumer. Keys and values are bytes: there are
/// no deserializers.
///
/// Call [`close`](Self::close) at the end. A consumer that is dropped without `close` does not commit or leave its
/// group, so its partitions are reassigned only after the session timeout.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use vltava_client::{Consumer, ConsumerConfig, OffsetReset};
///
/// let config = ConsumerConfig::new("localhost:9092").in_group("readers").offset_reset(OffsetReset::Earliest);
/// let mut consumer = Consumer::new(config)?;
/// consumer.subscribe(["orders"])?;
/// loop {
///     for record in consumer.poll(Duration::from_secs(1)).await? {
///         println!("{} {}: {:?}", record.partition, record.offset, record.value);
///     }
/// }
/// # }
/// ```
pub struct Consumer {
    config: Arc<ConsumerConfig>,
    /// The connections to the brokers and the cached metadata. Its clones share both.
    cluster: Cluster,
    admin: Admin,
    group: Option<Group>,
    subscribed: Subscribed,
    /// The position and the fetch state of each assigned partition.
    states: PartitionStates,
    fetcher: Fetcher,
    /// The fetch responses, each with the tag of its request.
    responses: mpsc::UnboundedReceiver<(u64, Outcome)>,
    events: mpsc::UnboundedReceiver<Event>,
    /// The sending side of `events`, which is cloned for background tasks.
    sender: mpsc::UnboundedSender<Event>,
    /// The metadata has changed.
    metadata_changed: mpsc::Receiver<()>,
    listener: Option<Box<dyn RebalanceListener>>,
    /// The consumer's phase in a rebalance.
    phase: Phase,
    /// Group notices for the next poll to handle.
    notices: VecDeque<Notice>,
    /// The subscription or the metadata changed during a rebalance, so another rebalance is needed.
    rejoin: bool,
    /// The fatal group error, which every poll returns until the next subscription.
    failed: Option<ConsumerError>,
    pending_errors: PendingErrors,
    /// The last serial number issued. Each seek, assigned partition and revocation gets a new one, by which the results
    /// of earlier requests are recognized as stale.
    serial: u64,
    /// The version of the metadata that the subscription was last checked against. 0 forces a check.
    metadata_seen: u64,
    next_auto_commit: Instant,
    is_auto_commit_pending: bool,
    /// The number of records returned since the whole poll loop last ran. It limits the fast path of streams.
    returned_records: usize,
    /// The size of the last non-empty poll, used to preallocate the next.
    last_poll_size: usize,
    /// Wakes a poll for the next retry or automatic commit.
    timer: Pin<Box<Sleep>>,
    /// The task that feeds `metadata_changed`.
    watcher: AbortHandle,
}

/// The consumer's group.
struct Group {
    shared: Arc<membership::Shared>,
    /// Sends commands to the membership task.
    commands: mpsc::UnboundedSender<Command>,
    committer: Committer,
    /// The queue that runs the commits in order.
    commits: Commits,
    /// The membership task.
    task: AbortHandle,
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.watcher.abort();
        if let Some(group) = &self.group {
            group.task.abort();
        }
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer")
            .field("group", &self.config.group_id)
            .field("subscribed", &self.subscribed)
            .field("assignment", &self.states.keys())
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// Creates a consumer. It connects on first use. Call this within a tokio runtime.
    ///
    /// Returns an error if the configuration is invalid.
    pub fn new(config: ConsumerConfig) -> Result<Consumer, ConfigError> {
        config.check()?;
        let config = Arc::new(config);
        let servers = &config.client.bootstrap_servers;
        let cluster = Cluster::new(&config.client, servers, ServerKind::Broker, config.allow_auto_create_topics);

        let admin_config = AdminConfig::new(config.client.clone()).api_timeout(config.api_timeout);
        let admin = Admin::with_cluster(cluster.clone(), admin_config);

        let (response_sender, responses) = mpsc::unbounded_channel();
        let (sender, events) = mpsc::unbounded_channel();
        // With `group.id`, this starts the group's background tasks. The member joins only when the consumer
        // subscribes.
        let group = config.group_id.as_ref().map(|id| Group::new(&config, &cluster, id, &sender));
        // At most one notification is queued, however often the metadata changes between polls.
        let (changed, metadata_changed) = mpsc::channel(1);
        let watcher = tokio::spawn(watch(&cluster, changed)).abort_handle();

        Ok(Consumer {
            fetcher: Fetcher::new(cluster.clone(), config.clone(), response_sender, sender.clone()),
            next_auto_commit: Instant::now() + config.auto_commit_interval,
            is_auto_commit_pending: false,
            config,
            cluster,
            admin,
            group,
            subscribed: Subscribed::Nothing,
            states: PartitionStates::new(),
            responses,
            events,
            sender,
            metadata_changed,
            listener: None,
            phase: Phase::Stable,
            notices: VecDeque::new(),
            rejoin: false,
            failed: None,
            pending_errors: PendingErrors::default(),
            serial: 0,
            metadata_seen: 0,
            returned_records: 0,
            last_poll_size: 0,
            timer: Box::pin(tokio::time::sleep(IDLE_SLEEP)),
            watcher,
        })
    }

    /// Sets the listener that is called when partitions are assigned, revoked or lost. In Java, the listener is an
    /// argument of `subscribe`.
    pub fn on_rebalance(&mut self, listener: impl RebalanceListener + 'static) {
        self.listener = Some(Box::new(listener));
    }

    /// Subscribes to topics as a member of the group, replacing the previous subscription or manual assignment.
    /// Partitions are assigned during later polls.
    ///
    /// Fails with [`ConsumerError::WrongUse`] if `group.id` is not set.
    pub fn subscribe<T: Into<String>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<(), ConsumerError> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        // The interest is the set of topics whose metadata the client keeps. `None` means that a topic never expires
        // from it.
        let interest = topics.iter().map(|topic| (Arc::from(topic.as_str()), None)).collect();
        self.subscribe_to(Subscribed::Topics(topics), Interest::Topics(interest))
    }

    /// Subscribes to all topics whose whole name matches the regular expression, including topics created later.
    ///
    /// Fails with [`ConsumerError::WrongUse`] if the pattern is invalid or `group.id` is not set.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<(), ConsumerError> {
        // Validate the pattern alone first: unbalanced parentheses in it must not pair with those added here.
        let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let regex =
            regex.map_err(|error| ConsumerError::WrongUse(format!("the subscription pattern is invalid: {error}")))?;
        // The coordinator does not exclude internal topics, so the client resolves a pattern that matches one.
        let internal =
            [types::CONSUMER_OFFSETS, types::TRANSACTION_STATE, types::SHARE_GROUP_STATE, types::CHANGE_HISTORY];
        let matches_internal =
            self.config.exclude_internal_topics && internal.iter().any(|topic| regex.is_match(topic));
        let for_coordinator = (!matches_internal).then(|| pattern.to_owned());
        self.subscribe_to(Subscribed::Pattern { regex, for_coordinator, matched: None }, Interest::All)
    }

    /// Replaces the subscription, and the set of topics whose metadata the client keeps.
    fn subscribe_to(&mut self, subscribed: Subscribed, interest: Interest) -> Result<(), ConsumerError> {
        if self.group.is_none() {
            let text = "subscribing requires `group.id`; use `assign` to read partitions without a group";
            return Err(ConsumerError::WrongUse(text.to_owned()));
        }
        // Manually assigned partitions are dropped at once. Partitions from the group are revoked by the rebalance.
        if matches!(self.subscribed, Subscribed::Assigned) {
            self.states.clear();
        }

        self.subscribed = subscribed;
        self.failed = None;
        // Make the next poll check the subscription against the metadata, even if that has not changed.
        self.metadata_seen = 0;
        self.cluster.set_interest(interest);
        // A pattern starts its rebalance later, once a poll has matched it against the metadata.
        if matches!(self.subscribed, Subscribed::Topics(_)) {
            self.rebalance();
        }
        Ok(())
    }

    /// Assigns partitions manually, without group membership, replacing the previous assignment. If `group.id` is set,
    /// the consumer still reads and commits that group's offsets.
    ///
    /// Fails with [`ConsumerError::WrongUse`] if the consumer has a subscription.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        if self.is_subscribed() {
            let text = "cannot assign partitions to a consumer that has a subscription: unsubscribe first";
            return Err(ConsumerError::WrongUse(text.to_owned()));
        }

        let partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        self.subscribed = Subscribed::Assigned;
        // Make the next poll check for partitions to fetch.
        self.fetcher.due = true;
        // A partition that stays assigned keeps its position.
        self.states.retain(|partition, _| partitions.contains(partition));
        // The client keeps the metadata of these topics. `None` means that a topic never expires from that set.
        let topics = partitions.iter().map(|partition| (partition.topic.clone(), None)).collect();
        self.cluster.set_interest(Interest::Topics(topics));
        for partition in partitions {
            self.serial += 1;
            let serial = self.serial;
            // For an `Unknown` position, a poll looks up the committed offset.
            self.states.entry(partition).or_insert_with(|| PartitionState::new(Position::Unknown, serial));
        }
        Ok(())
    }

    /// Clears the subscription or manual assignment and leaves the group. With `enable.auto.commit`, it commits the
    /// positions first.
    ///
    /// If that commit fails, the consumer is still unsubscribed and the error is returned.
    pub async fn unsubscribe(&mut self) -> Result<(), ConsumerError> {
        let was_member = self.is_subscribed();
        let committed = self.revoke_all().await;
        self.subscribed = Subscribed::Nothing;
        if was_member {
            self.leave_group().await;
            // Discard the queued group notices: they belong to the membership that has just ended. `handle_event` moves
            // them from `events` to `notices`, and applies the other events.
            while let Ok(event) = self.events.try_recv() {
                self.handle_event(event);
            }
            self.notices.clear();
        }
        Ok(committed?)
    }

    /// Returns the partitions that are currently assigned.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.states.keys().cloned().collect()
    }

    /// Returns the subscribed topics. For a pattern, these are the topics that currently match.
    pub fn subscription(&self) -> BTreeSet<String> {
        match &self.subscribed {
            Subscribed::Nothing | Subscribed::Assigned => BTreeSet::new(),
            Subscribed::Topics(topics) => topics.clone(),
            Subscribed::Pattern { matched, .. } => matched.clone().unwrap_or_default(),
        }
    }

    /// Returns the group metadata that a transactional producer needs to commit this consumer's offsets, or `None` if
    /// `group.id` is not set.
    pub fn group_metadata(&self) -> Option<ConsumerGroupMetadata> {
        self.group.as_ref().map(|group| group.shared.member.lock().clone())
    }

    /// Returns the state of an assigned partition for a change, such as a seek or a pause. The change may affect what
    /// can be fetched, so the next poll checks that again.
    fn partition_state(&mut self, partition: &TopicPartition) -> Result<&mut PartitionState, ConsumerError> {
        self.fetcher.due = true;
        let text = || ConsumerError::WrongUse(format!("{partition} is not assigned to this consumer"));
        self.states.get_mut(partition).ok_or_else(text)
    }

    /// Stops returning records from these partitions until [`resume`](Self::resume). They stay assigned.
    ///
    /// Fails at the first partition that is not assigned.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.partition_state(partition).map(|state| state.paused = true))
    }

    /// Resumes paused partitions. Fails at the first partition that is not assigned.
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.partition_state(partition).map(|state| state.paused = false))
    }

    /// The partitions that are paused.
    pub fn paused(&self) -> BTreeSet<TopicPartition> {
        self.states.iter().filter(|(_, state)| state.paused).map(|(partition, _)| partition.clone()).collect()
    }

    /// Returns an admin client that shares this consumer's connections. Use it in place of Java's `listTopics` and
    /// `partitionsFor`, or to read the offsets of other groups.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Commits the positions if `enable.auto.commit` is set, revokes the partitions and leaves the group.
    ///
    /// Fails with [`ConsumerError::TimedOut`] after 30 seconds.
    pub async fn close(mut self) -> Result<(), ConsumerError> {
        let closed = tokio::time::timeout(CLOSE_TIMEOUT, self.unsubscribe()).await;
        closed.unwrap_or(Err(ConsumerError::TimedOut { call: "close", after: CLOSE_TIMEOUT }))
    }
}

impl Group {
    /// Starts the membership task for the configured protocol, and the commit queue. The member joins only when the
    /// consumer subscribes.
    fn new(config: &Arc<ConsumerConfig>, cluster: &Cluster, id: &str, events: &mpsc::UnboundedSender<Event>) -> Group {
        let shared = Arc::new(membership::Shared::new(config, id));
        let protocol = config.group_protocol;
        let committer = Committer {
            cluster: cluster.clone(),
            member: shared.member.clone(),
            ended_memberships: shared.ended_memberships.clone(),
            protocol,
        };

        let (commands, received) = mpsc::unbounded_channel();
        let membership = Membership {
            cluster: cluster.clone(),
            config: config.clone(),
            group: id.into(),
            shared: shared.clone(),
            events: events.clone(),
        };

        let task = match protocol {
            GroupProtocol::Classic => tokio::spawn(ClassicTask::new(membership).run(received)),
            GroupProtocol::Consumer => tokio::spawn(Reconciler::new(membership).run(received)),
        };

        let commits = Commits::start(committer.clone());
        let task = task.abort_handle();
        Group { shared, commands, commits, committer, task }
    }
}

/// Wakes the consumer when the metadata changes or the cluster rejects its credentials.
fn watch(cluster: &Cluster, changed: mpsc::Sender<()>) -> impl Future<Output = ()> + use<> {
    // The first metadata can arrive before the task runs. A consumer without a group has no other reason to wake up.
    let mut changes = cluster.metadata_changes();
    let rejected = changed.clone();
    // A full channel already wakes the consumer.
    let rejections = cluster.on_authentication_failure(move || _ = rejected.try_send(()));
    let changes = async move {
        // The loop ends when the cluster or the consumer has been dropped.
        while changes.changed().await.is_ok() && !matches!(changed.try_send(()), Err(TrySendError::Closed(()))) {}
    };
    async move {
        tokio::select! {
            biased;
            () = changes => {}
            () = rejections => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Metadata;

    #[tokio::test]
    async fn metadata_that_arrives_before_the_watcher_runs_wakes_the_consumer() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = silent.local_addr().expect("its address").to_string();
        let consumer = Consumer::new(ConsumerConfig::new(address)).expect("a valid configuration");
        consumer.cluster.update_metadata(Metadata::default());
        tokio::task::yield_now().await;
        assert_eq!(consumer.metadata_changed.len(), 1);
    }

    #[tokio::test]
    async fn metadata_notifications_do_not_accumulate_between_polls() {
        let consumer = Consumer::new(ConsumerConfig::new("127.0.0.1:1")).expect("a valid configuration");
        for _ in 0..10 {
            consumer.cluster.update_metadata(Metadata::default());
            tokio::task::yield_now().await;
        }
        assert_eq!((consumer.metadata_changed.len(), consumer.events.len()), (1, 0));
    }
}
