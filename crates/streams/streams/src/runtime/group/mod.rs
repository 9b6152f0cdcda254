//! Group membership. Each stream thread is one member, whose heartbeats run in a tokio task of their own.
//!
//! The thread sees one interface for both protocols: the member publishes a [`Grant`], and the thread acknowledges it
//! when it has committed and dropped the tasks that the grant lacks.

mod classic;
mod streams;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use streams_plan::Assignment;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use types::Backoff;
use vltava_client::watch;
use vltava_client::{ClassicMember, CommittedOffset, ConsumerGroupMetadata, ErrorCode, LongWait, TopicPartition};
use wire::offset_commit_request::{Partition, Topic};
use wire::{OffsetCommitRequest, OffsetCommitResponse, Request};

use super::clients::{CoordinatorLink, jitter};
use super::error::Fault;
use super::instance::Instance;
use super::{GroupProtocol, StreamsError};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(1);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The operation in the log line about a long wait.
const REACH_COORDINATOR: &str = "reach the group coordinator";
/// The last version of OffsetCommit that names topics. Streams groups need at least this one.
const OFFSET_COMMIT_VERSION: i16 = 9;
/// How often a commit is sent again with a newer member epoch.
const STALE_EPOCH_RETRIES: usize = 10;

/// The tasks of a member.
#[derive(Clone, Default)]
pub(super) struct Grant {
    /// Rises with each change that the thread must apply.
    pub version: u64,
    /// Rises when other members may have had the tasks in between. Uncommitted work is then void.
    pub session: u64,
    pub tasks: Assignment,
    /// A classic group is rebalancing. The thread must commit, and then do nothing until the next grant.
    pub is_suspended: bool,
    /// Whether the group has given the member its assignment.
    pub is_settled: bool,
    member_id: String,
    instance_id: Option<String>,
    /// The member epoch or the generation.
    epoch: i32,
    error: Option<StreamsError>,
}

/// The thread's side of a membership.
pub(super) struct Membership {
    instance: Arc<Instance>,
    link: CoordinatorLink,
    grants: watch::Receiver<Grant>,
    acknowledged: watch::Sender<u64>,
    leave: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Membership {
    /// Starts the member. One member of an instance has `configures_group` set.
    /// That member sets the group's number of standby replicas.
    pub fn join(instance: Arc<Instance>, id: String, configures_group: bool) -> Result<Membership, Fault> {
        // `instance.id` is the application id, which is also the group id.
        let link = CoordinatorLink::new(instance.config.consumer.client.clone(), instance.id.clone())?;
        let (publisher, grants) = watch::channel(Grant::default());
        let (acknowledged, acknowledgements) = watch::channel(0);
        let (leave, must_leave) = oneshot::channel();
        let member = Member {
            id,
            classic: None,
            configures_group,
            instance: instance.clone(),
            link: link.clone(),
            grant: publisher,
            acknowledged: acknowledgements,
        };
        Ok(Membership { instance, link, grants, acknowledged, leave, task: tokio::spawn(member.run(must_leave)) })
    }

    /// Returns the current grant, unless it has this version.
    /// Fails if the member has ended with an error.
    pub fn grant_after(&mut self, version: u64) -> Result<Option<Grant>, Fault> {
        if self.task.is_finished() {
            return Err(StreamsError::System("the group member has panicked".to_owned()).into());
        }
        let grant = self.grants.borrow_and_update();
        grant.error.clone().map_or(Ok(()), Err)?;
        Ok((grant.version != version).then(|| grant.clone()))
    }

    /// Waits for a change since the last call of [`Membership::grant_after`].
    pub async fn changed(&mut self) {
        // `grant_after` reports a member that has ended.
        let _ = self.grants.changed().await;
    }

    /// Tells the member that the thread has applied the grant with this version.
    pub fn acknowledge(&self, version: u64) {
        self.acknowledged.send_replace(version);
    }

    /// Makes the member send its next heartbeat at once. The notification wakes it, and the version stays the same.
    pub fn heartbeat_now(&self) {
        self.acknowledged.send_modify(|_| {});
    }

    /// Returns the id and the epoch with which work of `session` is committed.
    /// Fails if the grant has a later session, because other members may then have had the tasks.
    /// After that `Fault::Retry`, the thread drops its uncommitted work and starts again from the last commit.
    pub fn identity(&self, session: u64) -> Result<ConsumerGroupMetadata, Fault> {
        let grant = self.grants.borrow();
        if grant.session != session {
            return Err(Fault::Retry("the group has removed the member".to_owned()));
        }
        Ok(ConsumerGroupMetadata {
            group_id: self.instance.id.clone(),
            generation_id: grant.epoch,
            member_id: grant.member_id.clone(),
            group_instance_id: grant.instance_id.clone(),
        })
    }

    /// Commits offsets outside a transaction.
    pub async fn commit(&self, session: u64, offsets: &[(TopicPartition, CommittedOffset)]) -> Result<(), Fault> {
        if offsets.is_empty() {
            return Ok(());
        }

        let config = &self.instance.config.consumer;
        let first_error = |response: &OffsetCommitResponse| {
            let mut codes =
                response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or(0)
        };

        let mut retries = 0..STALE_EPOCH_RETRIES;
        loop {
            let request = commit_request(self.identity(session)?, offsets);
            let sent = send(&self.link, &request, OFFSET_COMMIT_VERSION, config.client.request_timeout, first_error);
            let sent = tokio::time::timeout(config.api_timeout, sent).await;
            // The outer error is the timeout, and the inner one that of `send`. The first element is the response's
            // error code.
            match sent.map_err(|_| Fault::Retry("the offset commit timed out".to_owned()))??.0 {
                ErrorCode::None => return Ok(()),
                // The member's epoch is out of date. A heartbeat fetches the new one for the next attempt.
                ErrorCode::StaleMemberEpoch if retries.next().is_some() => self.heartbeat_now(),
                // `of_cluster` makes a code that only an operator can fix fatal, and any other a retry.
                code => return Err(Fault::of_cluster(Some(code), &format!("the offset commit failed with {code}"))),
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Makes the member leave the group, and waits at most `LEAVE_TIMEOUT` for that.
    /// If the request fails, the session timeout removes the member.
    pub async fn leave(self) {
        let _ = self.leave.send(());
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.task).await;
    }
}

fn commit_request(member: ConsumerGroupMetadata, offsets: &[(TopicPartition, CommittedOffset)]) -> OffsetCommitRequest {
    let mut topics = BTreeMap::<&str, Vec<Partition>>::new();
    for (partition, committed) in offsets {
        topics.entry(&*partition.topic).or_default().push(Partition {
            partition_index: partition.partition,
            committed_offset: committed.offset,
            committed_metadata: Some((&committed.metadata).into()),
            ..Partition::default()
        });
    }
    let topics =
        topics.into_iter().map(|(name, partitions)| Topic { name: name.into(), partitions, ..Topic::default() });
    OffsetCommitRequest {
        group_id: member.group_id.into(),
        generation_id_or_member_epoch: member.generation_id,
        member_id: member.member_id.into(),
        group_instance_id: member.group_instance_id.map(Into::into),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

/// Sends a request until a coordinator that is ready responds. `code` reads the error code of a response.
async fn send<R: Request>(
    link: &CoordinatorLink,
    request: &R,
    max_version: i16,
    timeout: Duration,
    code: fn(&R::Response) -> i16,
) -> Result<(ErrorCode, R::Response), Fault> {
    let mut unused_retries = 0;
    send_counted(link, request, max_version, timeout, code, &mut unused_retries).await
}

/// Like `send`, and adds the number of retries to `retries`. The coordinator may have applied an earlier attempt whose
/// response was lost, so after a retry a heartbeat's response may lack the new assignment.
///
/// `timeout` limits one attempt, and the number of attempts has no limit. `max_version` is the highest version of the
/// API to use. An error code that does not concern the coordinator's availability is returned with its response.
async fn send_counted<R: Request>(
    link: &CoordinatorLink,
    request: &R,
    max_version: i16,
    timeout: Duration,
    code: fn(&R::Response) -> i16,
    retries: &mut u64,
) -> Result<(ErrorCode, R::Response), Fault> {
    let mut backoff = Backoff::new(RETRY_BACKOFF / 4, MAX_RETRY_BACKOFF);
    // `wait` counts the failures in a row, and logs them if they last.
    let mut wait = LongWait::default();
    loop {
        let cause = match link.send(request, max_version, timeout).await.map_err(Fault::from) {
            Ok(response) => match ErrorCode::from_code(code(&response)) {
                code @ (ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => {
                    // The next attempt looks for the coordinator again.
                    link.forget();
                    code.to_string()
                }
                code @ (ErrorCode::CoordinatorLoadInProgress | ErrorCode::RequestTimedOut) => code.to_string(),
                code => {
                    wait.succeeded();
                    return Ok((code, response));
                }
            },
            // A lost connection and other retriable errors of the request itself arrive here.
            Err(Fault::Retry(reason)) => reason,
            Err(fault) => return Err(fault),
        };
        tracing::debug!(cause, "cannot reach the group coordinator");
        wait.failed(REACH_COORDINATOR, &cause);
        *retries += 1;
        tokio::time::sleep(backoff.next_delay(jitter())).await;
    }
}

/// The heartbeat task's side of a membership.
struct Member {
    /// The member id in a streams group, and the instance id in a classic group.
    id: String,
    /// Set once the member uses the classic protocol.
    classic: Option<ClassicMember>,
    configures_group: bool,
    instance: Arc<Instance>,
    link: CoordinatorLink,
    grant: watch::Sender<Grant>,
    acknowledged: watch::Receiver<u64>,
}

impl Member {
    /// Keeps the membership until the thread ends it. The member leaves the group only on a request through
    /// `must_leave`. If that sender is dropped, as in an abort, the member stays until its session times out.
    async fn run(mut self, must_leave: oneshot::Receiver<()>) {
        let serve = async {
            if let Err(fault) = self.serve().await {
                self.grant.send_modify(|grant| grant.error = Some(fault.into_error()));
            }
            // A member that has failed must still leave on request, so this future never finishes.
            std::future::pending().await
        };
        let leaves: bool = tokio::select! {
            biased;
            leaves = serve => leaves,
            request = must_leave => request.is_ok(),
        };
        if leaves {
            let left = match &self.classic {
                Some(group) => classic::leave(group).await,
                None => streams::leave(&self).await,
            };
            left.unwrap_or_else(|fault| tracing::warn!(error = %fault.into_error(), "cannot leave the group"));
        }
    }

    /// Uses a streams group if the configuration and the brokers allow it, and otherwise a classic group. It returns
    /// only with an error.
    async fn serve(&mut self) -> Result<(), Fault> {
        if self.instance.config.group_protocol != GroupProtocol::Classic {
            // This returns `Ok` only if the member cannot use a streams group.
            let reason = streams::run(self).await?;
            if self.instance.config.group_protocol == GroupProtocol::Streams {
                return Err(Fault::rejected(&format!(
                    "cannot join a streams group: {reason}; set `group.protocol=auto`"
                )));
            }
            tracing::info!(reason, "cannot join a streams group; joining a classic group");
        }
        classic::run(self).await
    }

    /// Publishes the member's tasks, and ends a suspension. The thread is notified only of a change. `is_settled` says
    /// whether the group has computed its assignment.
    fn assign(&self, mut tasks: Assignment, is_settled: bool) {
        // The tasks come from the network, and their numbers are used as indexes, so invalid ones are dropped.
        let count = self.instance.subtopologies.len();
        tasks.active.retain(|task| task.subtopology < count && task.partition >= 0);
        tasks.standby.retain(|task| task.subtopology < count && task.partition >= 0 && !tasks.active.contains(task));
        self.grant.send_if_modified(|grant| {
            let has_changed = grant.tasks != tasks || grant.is_settled != is_settled || grant.is_suspended;
            grant.tasks = tasks;
            grant.is_settled = is_settled;
            grant.is_suspended = false;
            grant.version += u64::from(has_changed);
            has_changed
        });
    }

    /// Takes all tasks away without a commit, and waits until the thread has dropped them.
    async fn lose(&mut self, code: ErrorCode) {
        tracing::warn!(%code, "the group has removed the member; joining again");
        self.grant.send_modify(|grant| {
            *grant = Grant { version: grant.version + 1, session: grant.session + 1, ..Grant::default() };
        });
        while !self.is_acknowledged() {
            self.wait(MAX_RETRY_BACKOFF).await;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }

    /// Whether the thread has applied the current grant.
    fn is_acknowledged(&mut self) -> bool {
        *self.acknowledged.borrow_and_update() == self.grant.borrow().version
    }

    /// Sleeps until the next heartbeat is due, or until the thread acknowledges a grant.
    async fn wait(&mut self, interval: Duration) {
        tokio::select! {
            biased;
            Ok(()) = self.acknowledged.changed() => {}
            () = tokio::time::sleep(interval) => {}
        }
    }

    fn rejected(&self, code: ErrorCode, detail: &str) -> Fault {
        Fault::rejected(&format!("group {} rejected the member with {code}. {detail}", self.instance.id).trim_end())
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        millis(self.instance.config.consumer.max_poll_interval)
    }
}

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
