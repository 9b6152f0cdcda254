//! Keeps two redrives of one group from running at once, and commits the progress of the one that runs.
//!
//! A run is a static member of the progress group (KIP-848). The coordinator admits one member with that instance id,
//! removes it at the session timeout if the run is killed, and rejects the commits of a removed member.

use std::time::Duration;

use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};
use vltava_client::AclOperation::Read;
use vltava_client::AclResourceType::{Group, Topic};
use vltava_client::{
    ClientConfig, CommitError, CommittedOffset, Consumer, ConsumerConfig, CoordinatorLink, GroupProtocol,
};
use wire::ConsumerGroupHeartbeatRequest;

use crate::Error;

const INSTANCE_ID: &str = "redrive";
const JOIN_POLL: Duration = Duration::from_millis(10);
const LEAVE_EPOCH: i32 = -1;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Lock {
    /// It is not polled after it has joined, so it never rejoins once the coordinator has removed it.
    member: Consumer,
    client: ClientConfig,
    group: String,
    topic: String,
}

impl Lock {
    /// Joins the progress group as the reader of the dead letter topic.
    pub(crate) async fn take(client: ClientConfig, group: String, topic: &str, wait: Duration) -> Result<Lock, Error> {
        let mut config = ConsumerConfig::new(client.clone()).in_group(&group);
        config.group_protocol = GroupProtocol::Consumer;
        config.group_instance_id = Some(INSTANCE_ID.to_owned());
        config.max_poll_interval = Duration::from_millis(i32::MAX as u64);
        config.auto_commit = false;
        config.allow_auto_create_topics = false;
        config.api_timeout = wait;
        let mut lock = Lock { member: Consumer::new(config)?, client, group, topic: topic.to_owned() };
        match lock.join(Instant::now() + wait).await {
            Ok(()) => Ok(lock),
            Err(error) => {
                lock.release().await;
                Err(error)
            }
        }
    }

    async fn join(&mut self, deadline: Instant) -> Result<(), Error> {
        self.member.subscribe([&self.topic])?;
        while self.member.assignment().is_empty() {
            if Instant::now() >= deadline {
                return Err(self.failure(None, "the group has assigned no partition in time"));
            }
            // The poll that brings the assignment may also fail to fetch, which does not matter here.
            if let Err(error) = self.member.poll(JOIN_POLL).await
                && self.member.assignment().is_empty()
            {
                return Err(self.failure(error.code(), error));
            }
        }
        Ok(())
    }

    pub(crate) async fn commit(&mut self, partition: &TopicPartition, offset: CommittedOffset) -> Result<(), Error> {
        match self.member.commit_offsets([(partition.clone(), offset)]).await {
            Ok(()) => Ok(()),
            Err(CommitError::Fenced(code)) => {
                Err(self.failure(Some(code), "the session of this run has timed out; run it again"))
            }
            Err(error) => Err(self.failure(error.code(), error)),
        }
    }

    fn failure(&self, code: Option<ErrorCode>, cause: impl std::fmt::Display) -> Error {
        let action = format!("cannot store the progress in the group {}", self.group);
        let (code, kind, name) = match code {
            Some(ErrorCode::UnreleasedInstanceId) => return Error::Running,
            Some(ErrorCode::UnsupportedVersion) => return Error::NoConsumerProtocol,
            Some(code @ ErrorCode::GroupAuthorizationFailed) => (code, Group, &self.group),
            Some(code @ ErrorCode::TopicAuthorizationFailed) => (code, Topic, &self.topic),
            _ => return Error::Progress { text: format!("{action}: {cause}"), code },
        };
        Error::Denied { action, code, operation: Read, kind, name: name.clone() }
    }

    /// Leaves the group for good. `Consumer::close` would leave a static member in it until its session times out, and
    /// meanwhile nobody could reset the progress. That timeout also covers a failure here.
    pub(crate) async fn release(self) {
        let Some(member) = self.member.group_metadata().filter(|member| member.generation_id > 0) else { return };
        drop(self.member);
        let request = ConsumerGroupHeartbeatRequest {
            group_id: (&member.group_id).into(),
            member_id: (&member.member_id).into(),
            member_epoch: LEAVE_EPOCH,
            instance_id: Some(INSTANCE_ID.into()),
            ..Default::default()
        };
        if let Ok(link) = CoordinatorLink::new(self.client, self.group) {
            _ = tokio::time::timeout(LEAVE_TIMEOUT, link.send(&request, i16::MAX, LEAVE_TIMEOUT)).await;
        }
    }
}
