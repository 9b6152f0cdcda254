//! The consumer: reads partitions, alone or as a member of a group.
//!
//! ```text
//!  program ──poll──▶ Consumer ──▶ fetcher.rs ──▶ brokers          (records)
//!                       │  ▲
//!                       │  └── events: answers, assignments, offsets that were looked up
//!                       ├──▶ classic.rs or reconciler.rs: a task   (the group)
//!                       └──▶ commits.rs, commit.rs: a task         (offsets)
//! ```
//!
//! Everything that takes time runs in a task or on a connection and comes back as an event, so that polling never blocks, may be
//! given up at any moment, and changes of the assignment happen only while the program polls.
//!
//! | question | file |
//! |---|---|
//! | what happens in a poll? | `polling.rs` |
//! | what is said of what went wrong? | `error.rs`, `untold.rs` |
//! | where does reading begin? | `position.rs`, `lookup.rs` |
//! | what if a new leader lacks what was read? | `truncation.rs` |
//! | seeking, committing, ends of partitions | `offsets.rs` |
//! | what becomes of an answer? | `fetcher.rs`, `fetched.rs` |
//! | how does a member of a classic group join? | `classic.rs`, `join.rs` |
//! | who gets which partition there? | `assignor/` |
//! | how does one follow a coordinator that assigns (KIP-848)? | `reconciler.rs` |
//! | what happens when partitions change hands? | `rebalance.rs` |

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
mod polling;
mod position;
mod protocol;
mod rebalance;
mod reconciler;
mod records;
mod session;
mod stream;
mod truncation;
mod untold;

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
use fetcher::{Fetcher, Readings};
use membership::{Membership, Notice, Order};
use position::{Position, Reading};
use rebalance::Phase;
use reconciler::Reconciler;
use truncation::Doubt;
use untold::Untold;

/// Longest sleep without anything being due.
const LONG: Duration = Duration::from_hours(1);
/// How long closing may take.
const CLOSE_PATIENCE: Duration = Duration::from_secs(30);

/// What comes back to the consumer.
#[derive(Debug)]
enum Event {
    /// The assignment may change.
    Group(Notice),
    /// A connection was made, or not.
    Connected(NodeId, Result<Connection, ConnectError>),
    /// The program has to know.
    Failed(ConsumerError),
    /// Committed offsets were looked up, for these partitions with these serial numbers.
    Committed(Vec<(TopicPartition, u64)>, Result<Offsets, CommitError>),
    /// The ends of logs were looked up.
    Listed(Vec<(TopicPartition, u64)>, Each<TopicPartition, ListedOffset>),
    /// Leaders were asked where epochs ended.
    EpochEnds(Vec<Doubt>, Each<TopicPartition, Option<EpochEnd>>),
    /// Offsets were committed by themselves.
    AutoCommitted(Offsets, Result<(), CommitError>),
}

/// What is read.
#[derive(Debug)]
enum Subscribed {
    Nothing,
    /// The program says which partitions.
    Assigned,
    Topics(BTreeSet<String>),
    Pattern {
        regex: Regex,
        /// The pattern as it was given, where the coordinator of a group may look for the topics itself.
        for_coordinator: Option<String>,
        /// `None` before the first look at the topics.
        matched: Option<BTreeSet<String>>,
    },
}

/// Reads records. Not to be shared: whoever polls owns it.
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
    cluster: Cluster,
    admin: Admin,
    group: Option<Group>,
    subscribed: Subscribed,
    readings: Readings,
    fetcher: Fetcher,
    answers: mpsc::UnboundedReceiver<(u64, Outcome)>,
    events: mpsc::UnboundedReceiver<Event>,
    sender: mpsc::UnboundedSender<Event>,
    /// The metadata has changed.
    news: mpsc::Receiver<()>,
    listener: Option<Box<dyn RebalanceListener>>,
    phase: Phase,
    /// What the next poll does about the assignment.
    notices: VecDeque<Notice>,
    /// Something has changed while the group was dividing: it has to do so once more.
    rejoin: bool,
    /// The group does not take this member.
    failed: Option<ConsumerError>,
    untold: Untold,
    serial: u64,
    metadata_seen: u64,
    next_auto_commit: Instant,
    is_auto_commit_pending: bool,
    handed_out: usize,
    /// How many records were handed out the last time.
    usual: usize,
    timer: Pin<Box<Sleep>>,
    watcher: AbortHandle,
}

/// The consumer's group.
struct Group {
    shared: Arc<membership::Shared>,
    orders: mpsc::UnboundedSender<Order>,
    committer: Committer,
    commits: Commits,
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
            .field("assignment", &self.readings.keys())
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// A consumer for the cluster of this configuration. Connects with the first poll. Must be made within a tokio runtime.
    pub fn new(config: ConsumerConfig) -> Result<Consumer, ConfigError> {
        config.check()?;
        let config = Arc::new(config);
        let servers = &config.client.bootstrap_servers;
        let cluster = Cluster::new(&config.client, servers, ServerKind::Broker, config.allow_auto_create_topics);
        let admin_config = AdminConfig::new(config.client.clone()).api_timeout(config.api_timeout);
        let admin = Admin::over(cluster.clone(), admin_config);
        let (answered, answers) = mpsc::unbounded_channel();
        let (sender, events) = mpsc::unbounded_channel();
        let group = config.group_id.as_ref().map(|id| Group::new(&config, &cluster, id, &sender));
        // One word waits, however often that happens while nobody polls.
        let (changed, news) = mpsc::channel(1);
        let watcher = tokio::spawn(watch(&cluster, changed)).abort_handle();
        Ok(Consumer {
            fetcher: Fetcher::new(cluster.clone(), config.clone(), answered, sender.clone()),
            next_auto_commit: Instant::now() + config.auto_commit_interval,
            is_auto_commit_pending: false,
            config,
            cluster,
            admin,
            group,
            subscribed: Subscribed::Nothing,
            readings: Readings::new(),
            answers,
            events,
            sender,
            news,
            listener: None,
            phase: Phase::Settled,
            notices: VecDeque::new(),
            rejoin: false,
            failed: None,
            untold: Untold::default(),
            serial: 0,
            metadata_seen: 0,
            handed_out: 0,
            usual: 0,
            timer: Box::pin(tokio::time::sleep(LONG)),
            watcher,
        })
    }

    /// Who hears of partitions that come and go.
    pub fn on_rebalance(&mut self, listener: impl RebalanceListener + 'static) {
        self.listener = Some(Box::new(listener));
    }

    /// Reads these topics as a member of the group; takes the place of what was read before. Partitions come with the next polls.
    pub fn subscribe<T: Into<String>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<(), ConsumerError> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        let interest = topics.iter().map(|topic| (Arc::from(topic.as_str()), None)).collect();
        self.subscribe_to(Subscribed::Topics(topics), Interest::Topics(interest))
    }

    /// Reads all topics whose names match the pattern as a whole, also those that come later.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<(), ConsumerError> {
        // Checked alone first: what is put around it must not close a group that it has left open.
        let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let regex =
            regex.map_err(|error| ConsumerError::WrongUse(format!("the subscription pattern is invalid: {error}")))?;
        // A coordinator leaves nothing out.
        let internal =
            [types::CONSUMER_OFFSETS, types::TRANSACTION_STATE, types::SHARE_GROUP_STATE, types::CHANGE_HISTORY];
        let finds_too_much = self.config.exclude_internal_topics && internal.iter().any(|topic| regex.is_match(topic));
        let for_coordinator = (!finds_too_much).then(|| pattern.to_owned());
        self.subscribe_to(Subscribed::Pattern { regex, for_coordinator, matched: None }, Interest::All)
    }

    fn subscribe_to(&mut self, subscribed: Subscribed, interest: Interest) -> Result<(), ConsumerError> {
        if self.group.is_none() {
            let text = "subscribing requires `group.id`; use `assign` to read partitions without a group";
            return Err(ConsumerError::WrongUse(text.to_owned()));
        }
        if matches!(self.subscribed, Subscribed::Assigned) {
            self.readings.clear();
        }
        self.subscribed = subscribed;
        self.failed = None;
        self.metadata_seen = 0;
        self.cluster.set_interest(interest);
        if matches!(self.subscribed, Subscribed::Topics(_)) {
            self.rebalance();
        }
        Ok(())
    }

    /// Reads exactly these partitions, without sharing them. Where a group is configured, its offsets are used.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<(), ConsumerError> {
        if self.is_subscribed() {
            let text = "cannot assign partitions to a consumer that has a subscription: unsubscribe first";
            return Err(ConsumerError::WrongUse(text.to_owned()));
        }
        let partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        self.subscribed = Subscribed::Assigned;
        self.fetcher.due = true;
        self.readings.retain(|partition, _| partitions.contains(partition));
        let topics = partitions.iter().map(|partition| (partition.topic.clone(), None)).collect();
        self.cluster.set_interest(Interest::Topics(topics));
        for partition in partitions {
            self.serial += 1;
            let serial = self.serial;
            self.readings.entry(partition).or_insert_with(|| Reading::new(Position::Unknown, serial));
        }
        Ok(())
    }

    /// Reads nothing any more; leaves the group.
    pub async fn unsubscribe(&mut self) -> Result<(), ConsumerError> {
        let was_member = self.is_subscribed();
        let committed = self.give_up_all().await;
        self.subscribed = Subscribed::Nothing;
        if was_member {
            self.leave_group().await;
            // What the group has told until now is about a membership that is over: nothing is read, so it is passed over.
            while let Ok(event) = self.events.try_recv() {
                self.happened(event);
            }
            self.notices.clear();
        }
        Ok(committed?)
    }

    /// The partitions that are read now.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.readings.keys().cloned().collect()
    }

    /// The topics that are subscribed to: for a pattern, those that match it now.
    pub fn subscription(&self) -> BTreeSet<String> {
        match &self.subscribed {
            Subscribed::Nothing | Subscribed::Assigned => BTreeSet::new(),
            Subscribed::Topics(topics) => topics.clone(),
            Subscribed::Pattern { matched, .. } => matched.clone().unwrap_or_default(),
        }
    }

    /// Who this consumer is in its group, for transactions that contain its offsets.
    pub fn group_metadata(&self) -> Option<ConsumerGroupMetadata> {
        self.group.as_ref().map(|group| group.shared.member.lock().clone())
    }

    fn reading(&mut self, partition: &TopicPartition) -> Result<&mut Reading, ConsumerError> {
        self.fetcher.due = true;
        let text = || ConsumerError::WrongUse(format!("{partition} is not assigned to this consumer"));
        self.readings.get_mut(partition).ok_or_else(text)
    }

    /// Hands out nothing of these partitions until they are resumed. They stay assigned.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.reading(partition).map(|reading| reading.paused = true))
    }

    /// Goes on with these partitions.
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.reading(partition).map(|reading| reading.paused = false))
    }

    /// The partitions that are paused.
    pub fn paused(&self) -> BTreeSet<TopicPartition> {
        self.readings.iter().filter(|(_, reading)| reading.paused).map(|(partition, _)| partition.clone()).collect()
    }

    /// An admin that shares this consumer's connections: topics, partitions, offsets of other groups.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Commits if that happens by itself, gives its partitions up, leaves the group.
    pub async fn close(mut self) -> Result<(), ConsumerError> {
        let closed = tokio::time::timeout(CLOSE_PATIENCE, self.unsubscribe()).await;
        closed.unwrap_or(Err(ConsumerError::TimedOut { call: "close", after: CLOSE_PATIENCE }))
    }
}

impl Group {
    fn new(config: &Arc<ConsumerConfig>, cluster: &Cluster, id: &str, events: &mpsc::UnboundedSender<Event>) -> Group {
        let shared = Arc::new(membership::Shared::new(config, id));
        let protocol = config.group_protocol;
        let committer = Committer {
            cluster: cluster.clone(),
            member: shared.member.clone(),
            departures: shared.departures.clone(),
            protocol,
        };
        let (orders, received) = mpsc::unbounded_channel();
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
        let (commits, task) = (Commits::start(committer.clone()), task.abort_handle());
        Group { shared, orders, commits, committer, task }
    }
}

/// Tells the consumer of each change of the metadata, and of a login that the cluster rejects.
fn watch(cluster: &Cluster, changed: mpsc::Sender<()>) -> impl Future<Output = ()> + use<> {
    // The first metadata can arrive before the task runs. A consumer without a group has no other reason to wake up.
    let mut changes = cluster.metadata_changes();
    let rejected = changed.clone();
    // A full channel already wakes the consumer.
    let rejections = cluster.on_rejected_login(move || _ = rejected.try_send(()));
    let changes = async move {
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
        consumer.cluster.learn(Metadata::default());
        tokio::task::yield_now().await;
        assert_eq!(consumer.news.len(), 1);
    }

    #[tokio::test]
    async fn changes_of_the_metadata_do_not_pile_up_while_nobody_polls() {
        let consumer = Consumer::new(ConsumerConfig::new("127.0.0.1:1")).expect("a valid configuration");
        for _ in 0..10 {
            consumer.cluster.learn(Metadata::default());
            tokio::task::yield_now().await;
        }
        assert_eq!((consumer.news.len(), consumer.events.len()), (1, 0));
    }
}
