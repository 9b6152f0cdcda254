//! This worker's membership in the workers' group (Kafka's `WorkerCoordinator`).
//!
//! Two loops run side by side. One joins, applies the assignment and waits for a reason to join again. The other sends
//! heartbeats on a connection of its own, so it also notices a lost coordinator while a JoinGroup request is delayed.
//! When the session has expired, the worker aborts all its jobs, because other workers now run them.

mod assignor;
mod protocol;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conditions::table::services::{TASK_STALLED, WORKER_STALLED};
use conditions::{Condition, Raiser};
use parking_lot::Mutex;
use runtime::Random;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use types::Backoff;
use vltava_client::{ClassicMember, CoordinatorLink, ErrorCode, MemberError};
use wire::JoinGroupResponse;

use crate::herder::{Health, Herder, Leader};
use crate::job::Job;
use crate::metrics::ClientKind;
use crate::stall::{self, KAFKA_STALL_TIMEOUT};
use assignor::Assignor;
use protocol::{Assignment, Metadata};

const PROTOCOL_TYPE: &str = "connect";
const PROTOCOL: &str = "sessioned";
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The wait after a failed join or heartbeat.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Why a rebalance has failed.
#[derive(Debug, thiserror::Error)]
enum GroupError {
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error("a member sent malformed data; only workers may use this `group.id`")]
    Malformed,
    #[error(transparent)]
    Store(#[from] connect_api::Error),
}

/// A member of the group.
pub(crate) struct Member {
    /// The worker's core, which owns the stores and runs the jobs: the connectors and tasks that are assigned to it.
    herder: Arc<Herder>,
    group: ClassicMember,
    assignor: Mutex<Assignor>,
    /// The generation that this member is in, and the last time at which the coordinator confirmed its session.
    session: watch::Sender<Option<(i32, Instant)>>,
    /// A generation that the coordinator has ended.
    ended: watch::Sender<Option<i32>>,
    /// Holds a condition (a problem that the cluster's health reports) from a lost session or a failed join until the
    /// next assignment.
    raiser: Raiser,
    /// On the leader, holds a condition for each task that waits for a lost worker.
    unassigned: Raiser,
}

impl Member {
    pub(crate) fn new(herder: Arc<Herder>) -> Result<Member, vltava_client::ConfigError> {
        let link = CoordinatorLink::new(herder.config.client.clone(), herder.config.group())?;
        // This makes the worker's metrics include the traffic to the coordinator.
        herder.config.tasks.clients.add(ClientKind::Member, link.traffic());
        Ok(Member {
            group: link.classic_member(
                PROTOCOL_TYPE,
                herder.config.session_timeout(),
                herder.config.rebalance_timeout(),
            ),
            assignor: Mutex::new(Assignor::new(herder.config.max_rebalance_delay())),
            session: watch::Sender::new(None),
            ended: watch::Sender::new(None),
            raiser: herder.environment.conditions.raiser(),
            unassigned: herder.environment.conditions.raiser(),
            herder,
        })
    }

    /// Stays in the group until the future is dropped.
    pub(crate) async fn run(&self) -> Infallible {
        loop {
            let reason = tokio::select! {
                reason = self.send_heartbeats() => reason,
                reason = self.follow_rebalances() => reason,
            };
            tracing::warn!(reason, "lost the workers' group; aborting all connectors and tasks");
            self.raiser.raise(self.stalled(&format!("it has lost its group: {reason}")));
            self.herder.health.send_replace(Health::Unhealthy(format!("the worker has lost its group: {reason}")));
            self.session.send_replace(None);
            self.herder.leader.send_replace(Leader::Unknown);
            self.resign();
            self.herder.jobs.abort_all().await;
        }
    }

    /// Stops all jobs and leaves the group, which makes the other workers take over at once.
    pub(crate) async fn leave(&self) {
        self.herder.leader.send_replace(Leader::Unknown);
        let jobs = self.herder.jobs.owned();
        // Heartbeats keep the session while the jobs commit. If it is lost, other workers run them, so they are
        // aborted.
        tokio::select! {
            () = self.herder.jobs.stop(&jobs) => {}
            _ = self.send_heartbeats() => self.herder.jobs.abort_all().await,
        }
        // If LeaveGroup fails, the other workers take over after the session timeout.
        let _ = timeout(LEAVE_TIMEOUT, self.group.leave("the worker is stopping")).await;
    }

    fn stalled(&self, cause: &str) -> Condition {
        WORKER_STALLED.because(cause).group(self.herder.config.group())
    }

    /// Clears the state that is valid only while this worker remains the leader.
    fn resign(&self) {
        // The claim is the transactional producer with which a leader fences other writers of the config topic.
        self.herder.configs.forget_claim();
        self.unassigned.clear();
        *self.assignor.lock() = Assignor::new(self.herder.config.max_rebalance_delay());
    }

    /// Sends heartbeats until the session has expired or the coordinator has removed this member. Returns the reason.
    async fn send_heartbeats(&self) -> String {
        let config = &self.herder.config;
        let mut problem = "the coordinator does not respond".to_owned();
        let mut delay = config.heartbeat_interval();

        loop {
            // The wait ends at the session's expiry at the latest, so that the jobs are aborted in time.
            let elapsed = self.session.borrow().map_or(Duration::ZERO, |(_, confirmed)| confirmed.elapsed());
            sleep(delay.min(config.session_timeout().saturating_sub(elapsed))).await;
            delay = config.heartbeat_interval();

            // There is no session before the first join.
            let Some((generation, confirmed)) = *self.session.borrow() else { continue };
            let sent = Instant::now();
            let expiry = confirmed + config.session_timeout();
            match timeout_at(expiry, self.group.heartbeat()).await {
                Ok(Ok(())) => {
                    self.confirm(sent);
                    // The session counts from the request, so a delayed response must not postpone the next request.
                    delay = delay.saturating_sub(sent.elapsed());
                }
                // The generation has ended, but the coordinator still knows this member, so the session continues.
                // `ended` makes `stay` return and the worker join again. `IllegalGeneration` also arrives while the
                // response to this worker's own JoinGroup is under way.
                Ok(Err(MemberError::Rebalance | MemberError::Lost(ErrorCode::IllegalGeneration))) => {
                    self.ended.send_replace(Some(generation));
                    self.confirm(sent);
                }
                Ok(Err(error @ MemberError::Lost(_))) => return error.to_string(),
                // The heartbeat is retried soon. `problem` becomes the reason if the session expires first.
                Ok(Err(error)) => {
                    problem = error.to_string();
                    delay = delay.min(RETRY_DELAY);
                }
                // The session has expired during the request. The check below ends the loop, unless a join has renewed
                // it.
                Err(_) => {}
            }

            if self.session.borrow().is_some_and(|(_, confirmed)| confirmed.elapsed() >= config.session_timeout()) {
                return problem;
            }
        }
    }

    /// Extends the session, because the coordinator has accepted a heartbeat that was sent `at` this time.
    fn confirm(&self, at: Instant) {
        self.session.send_modify(|session| session.iter_mut().for_each(|(_, last)| *last = at.max(*last)));
    }

    /// Returns the reason when the coordinator has removed this member.
    async fn follow_rebalances(&self) -> String {
        let mut backoff = Backoff::constant(RETRY_DELAY);
        loop {
            self.herder.leader.send_replace(Leader::Unknown);
            self.herder.environment.metrics.begin_rebalance();
            let stall_timeout = self.herder.config.rebalance_timeout() + KAFKA_STALL_TIMEOUT;
            let is_slow = || self.stalled("the rebalance of its group does not end");
            // `stall::watch` holds the condition `is_slow` while the rebalance takes longer than `stall_timeout`.
            match stall::watch(&self.herder.environment.conditions, stall_timeout, is_slow, self.rebalance()).await {
                Ok((generation, assignment)) => self.stay(generation, &assignment).await,
                // Another rebalance has begun, so the worker joins again at once.
                Err(GroupError::Member(MemberError::Rebalance | MemberError::Lost(ErrorCode::IllegalGeneration))) => {}
                Err(error @ GroupError::Member(MemberError::Lost(_))) => return error.to_string(),
                Err(error) => {
                    let reason = format!("cannot join the group `{}`: {error}", self.herder.config.group());
                    // A retry does not help after a rejection, so that condition is announced without a grace period.
                    match error {
                        GroupError::Member(MemberError::Rejected(_)) => self.raiser.raise_now(self.stalled(&reason)),
                        _ => self.raiser.raise(self.stalled(&reason)),
                    }
                    // `report` records the reason, and logs it only if it is new.
                    self.herder.health.send_if_modified(|health| health.report(reason));
                    sleep(backoff.next_delay(Random::system().next_u64())).await;
                }
            }
        }
    }

    /// Joins the group, and starts and stops jobs as assigned. Returns the generation and the assignment.
    async fn rebalance(&self) -> Result<(i32, Assignment), GroupError> {
        let herder = &self.herder;
        let config_offset = herder.configs.read(|state| state.offset);
        let metadata = Metadata { url: herder.url.clone(), config_offset, owned: herder.jobs.owned() };
        let joined = self.group.join(vec![(PROTOCOL, metadata.encode())]).await?;

        let generation = joined.generation_id;
        let is_leader = joined.leader == joined.member_id;
        let previous = self.session.send_replace(Some((generation, Instant::now())));
        self.ended.send_replace(None);
        // In a generation that this worker has missed, another worker may have been the leader.
        if !is_leader || previous.is_none_or(|(previous, _)| previous + 1 != generation) {
            self.resign();
        }

        let assignments = if is_leader { self.assign(&joined).await? } else { Vec::new() };
        let bytes = self.group.sync(&joined, assignments).await?;
        let assignment = Assignment::decode(&bytes).ok_or(GroupError::Malformed)?;
        // The assigned jobs must be in this worker's copy of the config topic before they start.
        if herder.configs.read(|state| state.offset) < assignment.config_offset {
            herder.configs.refresh().await?;
        }

        let added = assignment.added.len();
        let revoked = assignment.revoked.len();
        tracing::info!(generation, leader = assignment.leader_url, added, revoked, "joined the workers' group");
        let leader = if is_leader { Leader::Here } else { Leader::At(assignment.leader_url.clone()) };
        // This marks the worker as healthy, and publishes the generation and the leader.
        herder.complete_rebalance(generation, leader);
        self.raiser.clear();
        herder.jobs.start(herder, &assignment.added);
        herder.jobs.stop(&assignment.revoked).await;
        Ok((generation, assignment))
    }

    /// The leader's part of a rebalance.
    async fn assign(&self, joined: &JoinGroupResponse) -> Result<Vec<(String, Bytes)>, GroupError> {
        let herder = &self.herder;
        let members: Option<Vec<Metadata>> =
            joined.members.iter().map(|member| Metadata::decode(&member.metadata)).collect();
        let members = members.ok_or(GroupError::Malformed)?;
        // The claim comes first: it aborts the open transaction of a former leader, for which the read would wait.
        herder.configs.claim().await?;
        herder.configs.refresh().await?;
        // Workers sign their requests to the leader with the session key, so it must exist before any job starts.
        herder.renew_session_key().await?;

        let (jobs, offset) = herder.configs.read(|state| (state.jobs(), state.offset));
        // A member can be ahead only by records that compaction has removed.
        let config_offset = members.iter().map(|member| member.config_offset).fold(offset, i64::max);
        let round = self.assignor.lock().assign(herder.clock.monotonic(), &members, &jobs);
        self.report_unassigned(&jobs);
        // The delay is rounded up, so that the wait has ended at the next round. 0 means that no job waits.
        let delay_ms = round.delay.map_or(0, |delay| i32::try_from(delay.as_millis() + 1).unwrap_or(i32::MAX));
        let assignments = joined.members.iter().zip(round.changes).map(|(member, change)| {
            let assignment = Assignment {
                is_config_mismatch: false,
                leader: joined.leader.as_str().to_owned(),
                leader_url: herder.url.clone(),
                config_offset,
                added: change.added,
                revoked: change.revoked,
                delay_ms,
            };
            (member.member_id.as_str().to_owned(), assignment.encode())
        });
        Ok(assignments.collect())
    }

    /// Raises a condition for each task that waits for a lost worker. No worker runs these tasks, so none would report
    /// them.
    fn report_unassigned(&self, jobs: &BTreeSet<Job>) {
        let mut conditions = Vec::new();
        for (url, job) in self.assignor.lock().waiting() {
            // A job without a task number is a connector. A task that is not in `jobs` has been deleted while it
            // waited.
            let Some(task) = job.task.filter(|_| jobs.contains(job)) else { continue };
            let cause = format!("it waits for the lost worker {url}, for up to scheduled.rebalance.max.delay.ms");
            conditions.push(TASK_STALLED.because(cause).connector(&job.connector).task(task as i32));
        }
        self.unassigned.set(conditions);
    }

    /// Returns when there is a reason to join again.
    async fn stay(&self, generation: i32, assignment: &Assignment) {
        // After a revocation, the next round gives the stopped jobs to other workers. A mismatch means that the leader
        // could not read the config topic as far as a member has.
        if assignment.is_config_mismatch || !assignment.revoked.is_empty() {
            return;
        }
        let mut configs = self.herder.configs.subscribe();
        let mut ended = self.ended.subscribe();
        // Only the leader starts the round in which the jobs of a lost worker are assigned again.
        let is_delayed = assignment.delay_ms > 0 && *self.herder.leader.borrow() == Leader::Here;
        let delay = if is_delayed { Duration::from_millis(assignment.delay_ms as u64) } else { Duration::MAX };
        let event = async {
            // The reasons: the set of jobs has changed, the coordinator has begun a rebalance, or the herder requests
            // one.
            tokio::select! {
                _ = configs.wait_for(|state| state.jobs_offset > assignment.config_offset) => {}
                _ = ended.wait_for(|ended| *ended == Some(generation)) => {}
                () = self.herder.rejoin.notified() => {}
            }
        };
        let _ = timeout(delay, event).await;
    }
}
