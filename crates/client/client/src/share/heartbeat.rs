//! Membership in a share group. Unlike in KIP-848, there is no revocation: a new assignment applies at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use types::{Backoff, ErrorCode, Str};
use wire::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::{Assignment, LEAVE_TIMEOUT, Member, Topics};
use crate::cluster::error_of;
use crate::consumer::ConsumerError;
use crate::coordinator_link::{CoordinatorError, CoordinatorLink};
use crate::long_wait::LongWait;
use crate::watch;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The first heartbeat interval after a subscription change. The coordinator assigns a partition only after
/// initializing its share state, so heartbeats start fast and then back off to the group's interval.
const FIRST_INTERVAL: Duration = Duration::from_millis(25);
/// How often a member that has left checks whether the application polls again.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// The state of the heartbeat task.
struct Heartbeats {
    member: Arc<Member>,
    link: CoordinatorLink,
    assignment: watch::Sender<Assignment>,
    epoch: i32,
    /// The subscription that the coordinator has confirmed.
    confirmed: Option<Topics>,
    /// Heartbeats since the subscription was confirmed.
    successes: u32,
    failures: u32,
    /// Logs a series of failures once it has lasted long.
    wait: LongWait,
}

/// Runs until the consumer drops the sender of `topics`, and then leaves the group.
pub(super) async fn run(
    member: Arc<Member>,
    mut topics: watch::Receiver<Topics>,
    assignment: watch::Sender<Assignment>,
) {
    let link = CoordinatorLink { cluster: member.cluster.clone(), group: member.group_id.as_str().into() };
    let mut task = Heartbeats {
        member,
        link,
        assignment,
        epoch: JOIN_EPOCH,
        confirmed: None,
        successes: 0,
        failures: 0,
        wait: LongWait::default(),
    };
    loop {
        let subscription = topics.borrow_and_update().clone();
        // A member that has not polled within `max.poll.interval.ms` leaves, and joins again after its next poll.
        let is_stalled = task.member.last_poll.lock().elapsed() > task.member.config.max_poll_interval;
        let delay = if subscription.is_empty() || is_stalled {
            task.leave().await;
            IDLE_INTERVAL
        } else {
            task.heartbeat(subscription).await
        };
        // A new subscription ends the delay early. `Ok(Err(_))` means that the consumer has dropped the sender.
        if matches!(timeout(delay, topics.changed()).await, Ok(Err(_))) {
            return task.leave().await;
        }
    }
}

impl Heartbeats {
    /// Sends one heartbeat, and returns the time until the next.
    async fn heartbeat(&mut self, topics: Topics) -> Duration {
        // The topics are sent only if the coordinator has not confirmed them. `take` leaves them unconfirmed if this
        // heartbeat fails, so the next one sends them again, which makes the coordinator repeat the assignment.
        let sends_topics = self.confirmed.take().as_ref() != Some(&topics);
        let response = match self.send(self.epoch, sends_topics.then_some(&topics)).await {
            Ok(response) => response,
            Err(error) => {
                // A fenced member has lost its membership, and joins again. A missing group counts only if the member
                // was in it.
                let is_fenced = match error.code() {
                    Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => true,
                    Some(ErrorCode::GroupIdNotFound) => self.epoch != JOIN_EPOCH,
                    _ => false,
                };
                self.wait.failed("send heartbeats to the share group", &error);
                if is_fenced {
                    self.reset();
                } else if !is_retriable(&error) {
                    // The consumer's polls return this error until a heartbeat succeeds.
                    self.assignment.send_modify(|assignment| *assignment = Err(error));
                }
                self.failures = self.failures.saturating_add(1);
                return self.member.cluster.retry_backoff(self.failures);
            }
        };

        self.wait.succeeded();
        // A response has an assignment only if it has changed or the topics were sent. A stored error is cleared in any
        // case, and then no assignment means no partitions.
        if response.assignment.is_some() || self.assignment.borrow().is_err() {
            let assigned = response.assignment.unwrap_or_default().topic_partitions.into_iter();
            let assigned = assigned.map(|topic| (topic.topic_id, topic.partitions)).collect();
            self.assignment.send_modify(|assignment| *assignment = Ok(assigned));
        }

        self.epoch = response.member_epoch;
        self.confirmed = Some(topics);
        self.failures = 0;
        self.successes = if sends_topics { 1 } else { self.successes.saturating_add(1) };
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64).max(FIRST_INTERVAL);
        // The delay doubles with each success, from `FIRST_INTERVAL` to the group's interval. The random number adds
        // jitter.
        Backoff::new(FIRST_INTERVAL, interval).delay(self.successes, self.member.cluster.random().next_u64())
    }

    /// Gives up the assignment and leaves the group, if the member has joined.
    async fn leave(&mut self) {
        if self.epoch == JOIN_EPOCH {
            return;
        }
        self.reset();
        let attempts = async {
            // A heartbeat that leaves has no topics.
            while self.send(LEAVE_EPOCH, None).await.is_err_and(|error| is_retriable(&error)) {
                sleep(self.member.cluster.retry_backoff(1)).await;
            }
        };
        // If leaving fails, the coordinator removes the member at the session timeout.
        let _ = timeout(LEAVE_TIMEOUT, attempts).await;
    }

    /// Drops the assignment, and makes the next heartbeat join the group again.
    fn reset(&mut self) {
        self.epoch = JOIN_EPOCH;
        self.confirmed = None;
        self.assignment.send_modify(|assignment| *assignment = Ok(BTreeMap::new()));
    }

    /// Sends a heartbeat, and turns an error code into an error. `topics` is `None` if the subscription is unchanged.
    async fn send(&self, epoch: i32, topics: Option<&Topics>) -> Result<ShareGroupHeartbeatResponse, ConsumerError> {
        let rack = &self.member.config.client_rack;
        let request = ShareGroupHeartbeatRequest {
            group_id: self.member.group_id.clone(),
            member_id: self.member.id.clone(),
            member_epoch: epoch,
            // Like the topics, the rack is omitted while it is unchanged.
            rack_id: (topics.is_some() && !rack.is_empty()).then(|| rack.into()),
            subscribed_topic_names: topics.map(|topics| topics.iter().map(Str::from).collect()),
            ..Default::default()
        };
        // `i16::MAX` allows the newest version that the coordinator supports.
        let (code, message) = match self.link.send(&request, i16::MAX, self.link.request_timeout()).await {
            Ok(response) => match error_of(response.error_code, response.error_message.as_ref()) {
                Some(error) => error,
                None => return Ok(response),
            },
            Err(CoordinatorError::Request(error)) => return Err(error.into()),
            // A broker has rejected the lookup of the coordinator.
            Err(CoordinatorError::NotFound { code, message, .. }) => (code, message),
        };
        if matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) {
            // The next request looks the coordinator up again.
            self.link.forget();
        }
        let remedy = "share groups are off: upgrade the feature `share.version` to 1 or more";
        let message = if code == ErrorCode::UnsupportedVersion { Some(remedy.to_owned()) } else { message };
        Err(self.member.group_error(code, message))
    }
}

/// Returns true for errors that the consumer retries without reporting them.
pub(super) fn is_retriable(error: &ConsumerError) -> bool {
    match error {
        ConsumerError::Request(error) => error.is_retriable(),
        other => other.code().is_some_and(|code| {
            // This differs from the protocol's own classification in two codes: FENCED_STATE_EPOCH is retried, and
            // CORRUPT_MESSAGE is reported.
            code == ErrorCode::FencedStateEpoch || (code != ErrorCode::CorruptMessage && code.is_retriable())
        }),
    }
}
