//! Commits and fetches the group's offsets (OffsetCommit and OffsetFetch).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use types::{ErrorCode, Str, TopicPartition, Uuid};
use wire::offset_commit_request::{Partition as CommitPartition, Topic as CommitTopic};
use wire::offset_fetch_request::{Group, GroupTopic, OffsetFetchRequestTopic};
use wire::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};

use super::error::CommitError;
use crate::cluster::{Cluster, CoordinatorKind, NoCoordinator, Purpose};
use crate::config::GroupProtocol;
use crate::connection::{Connection, RequestError};
use crate::group::{CommittedOffset, ConsumerGroupMetadata, commit_parts};

/// The last versions of both requests that identify topics by name; later ones use topic ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;
/// The first OffsetFetch versions with `require_stable` and with several groups.
const STABLE_SINCE: i16 = 7;
const GROUPS_SINCE: i16 = 8;

/// Offsets by partition.
pub(super) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
/// The topic id for each offset, if known.
pub(super) type TopicIds = BTreeMap<TopicPartition, Uuid>;

/// Commits and looks up offsets of one group. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Committer {
    pub(super) cluster: Cluster,
    /// The member's current id and generation. The generation is negative while the consumer is not a member.
    pub(super) member: Arc<Mutex<ConsumerGroupMetadata>>,
    /// How often the membership has ended. It is counted only in the consumer protocol.
    pub(super) ended_memberships: Arc<AtomicI32>,
    pub(super) protocol: GroupProtocol,
}

/// The number of attempts for an unknown topic, which may just have been created on another broker. It is low because a
/// rebalance waits for the commits of revoked partitions, and a deleted topic must not use up the timeout.
const MISSING_TOPIC_ATTEMPTS: u32 = 4;

/// Why an attempt failed.
enum AttemptError {
    Retriable(String),
    /// The broker does not know a topic.
    UnknownTopic(ErrorCode),
    Fatal(CommitError),
}

/// The retry state of one operation.
struct Retries {
    timeout: Duration,
    deadline: Instant,
    failures: u32,
}

impl Retries {
    fn new(timeout: Duration) -> Retries {
        Retries { timeout, deadline: Instant::now() + timeout, failures: 0 }
    }

    /// Waits for the retry backoff, or returns an error if no attempt is left.
    async fn back_off(&mut self, cluster: &Cluster, failed: AttemptError) -> Result<(), CommitError> {
        self.failures += 1;
        let last = match failed {
            AttemptError::Fatal(error) => return Err(error),
            AttemptError::UnknownTopic(code) if self.failures >= MISSING_TOPIC_ATTEMPTS => {
                return Err(CommitError::Refused(code));
            }
            AttemptError::UnknownTopic(code) => code.to_string(),
            AttemptError::Retriable(last) => last,
        };

        let next = Instant::now() + cluster.retry_backoff(self.failures);
        if next >= self.deadline {
            return Err(CommitError::TimedOut { after: self.timeout, last });
        }
        tokio::time::sleep_until(next).await;
        Ok(())
    }
}

impl Committer {
    /// Returns a number that changes whenever this member's partitions may have been assigned to another member.
    /// Returns `None` if the consumer is not a member. In the consumer protocol, a member keeps its partitions across
    /// epochs.
    pub(super) fn ownership_epoch(&self) -> Option<i32> {
        let member = self.member.lock();
        (member.generation_id >= 0).then(|| match self.protocol {
            GroupProtocol::Classic => member.generation_id,
            GroupProtocol::Consumer => self.ended_memberships.load(Ordering::SeqCst),
        })
    }

    /// Commits the offsets, retrying retriable errors until the timeout. `ownership_epoch` is the value of
    /// [`Self::ownership_epoch`] when the commit was requested.
    /// `ids` has the id of the topic that each offset belongs to.
    pub(super) async fn commit(
        &self,
        (offsets, ids): (&Offsets, &TopicIds),
        ownership_epoch: Option<i32>,
        timeout: Duration,
    ) -> Result<(), CommitError> {
        let mut retries = Retries::new(timeout);
        // `offsets` does not change, so the condition only skips an empty commit.
        while !offsets.is_empty() {
            // A member that has rejoined may have other partitions now, and must not overwrite the new owners' offsets.
            // A consumer that was not a member has no partitions to lose, so its commit is not checked. In the consumer
            // protocol, that holds only if it has never been one.
            let was_member = ownership_epoch.is_some() || self.ended_memberships.load(Ordering::SeqCst) > 0;
            if was_member && self.ownership_epoch() != ownership_epoch {
                // The error is the one that a coordinator returns to an outdated member in each protocol.
                return Err(CommitError::Fenced(match self.protocol {
                    GroupProtocol::Classic => ErrorCode::IllegalGeneration,
                    GroupProtocol::Consumer => ErrorCode::StaleMemberEpoch,
                }));
            }
            match self.commit_once(offsets, ids, retries.deadline).await {
                Ok(()) => break,
                Err(failed) => retries.back_off(&self.cluster, failed).await?,
            }
        }
        Ok(())
    }

    /// Fetches the committed offsets. Partitions without one are omitted.
    pub(super) async fn committed(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Offsets, CommitError> {
        let mut retries = Retries::new(timeout);
        loop {
            match self.fetch_once(partitions, retries.deadline).await {
                Ok(offsets) => return Ok(offsets),
                Err(failed) => retries.back_off(&self.cluster, failed).await?,
            }
        }
    }

    /// Finds the group's coordinator and connects to it.
    async fn coordinator(&self, group: &str, deadline: Instant) -> Result<Connection, AttemptError> {
        // In a `NoCoordinator` error, `Ok` has a request error, and `Err` has the code with which a broker rejected the
        // lookup. `Purpose::Data` is the connection for ordinary requests, on which no join can delay a commit.
        let connected = async {
            let node = self.cluster.coordinator(CoordinatorKind::Group, group, deadline).await?;
            let broker = self.cluster.broker(node, Purpose::Data).map_err(Ok)?;
            self.cluster.connect(&broker, deadline).await.map_err(Ok)
        };
        connected.await.map_err(|error: NoCoordinator| match error {
            Ok(error) => self.request_failed(group, error),
            Err((code, _)) if code.is_retriable() => AttemptError::Retriable(code.to_string()),
            Err((code, _)) => AttemptError::Fatal(CommitError::Refused(code)),
        })
    }

    /// Classifies a request error. After a retriable one the coordinator may have moved, so the retry looks it up
    /// again.
    fn request_failed(&self, group: &str, error: RequestError) -> AttemptError {
        if !error.is_retriable() {
            return AttemptError::Fatal(error.into());
        }
        self.cluster.invalidate_coordinator(CoordinatorKind::Group, group);
        AttemptError::Retriable(error.to_string())
    }

    /// Makes one attempt to commit all offsets.
    async fn commit_once(&self, offsets: &Offsets, ids: &TopicIds, deadline: Instant) -> Result<(), AttemptError> {
        let member = self.member.lock().clone();
        let connection = self.coordinator(&member.group_id, deadline).await?;
        let offsets: Vec<_> = offsets.iter().collect();
        // The coordinator writes one request as one batch, so `commit_parts` splits a large commit by its size.
        for part in commit_parts(&member.group_id, &offsets, |(key, committed)| (*key, committed.metadata.len())) {
            self.commit_part(&connection, &member, commit_topics(part, ids)).await?;
        }
        Ok(())
    }

    /// Sends one OffsetCommit request, and fails with the first error of any partition.
    async fn commit_part(
        &self,
        connection: &Connection,
        member: &ConsumerGroupMetadata,
        topics: Vec<CommitTopic>,
    ) -> Result<(), AttemptError> {
        // A commit by name would also apply to a topic that has been recreated since the records were read.
        // So ids are used if all are known. A zero id is unknown, and forces a version with names.
        let max_version = if topics.iter().any(|topic| topic.topic_id.is_zero()) {
            LAST_VERSION_WITH_TOPIC_NAMES
        } else {
            LAST_VERSION_WITH_TOPIC_NAMES + 1
        };
        let request = OffsetCommitRequest {
            group_id: (&member.group_id).into(),
            generation_id_or_member_epoch: member.generation_id,
            member_id: (&member.member_id).into(),
            group_instance_id: member.group_instance_id.as_ref().map(Into::into),
            topics,
            ..OffsetCommitRequest::default()
        };

        let exchange = async {
            let version = connection.version::<OffsetCommitRequest>(max_version)?;
            connection.request_version(version, &request, self.cluster.config().request_timeout).await
        };
        let response = exchange.await.map_err(|error| self.request_failed(&member.group_id, error))?;
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
        for code in codes.map(ErrorCode::from_code) {
            self.check_code(&member.group_id, code)?;
        }
        Ok(())
    }

    /// Classifies an error code of OffsetCommit or OffsetFetch, and discards a cached coordinator that may have moved.
    fn check_code(&self, group: &str, code: ErrorCode) -> Result<(), AttemptError> {
        use ErrorCode::{
            CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedInstanceId, IllegalGeneration, NotCoordinator,
            RebalanceInProgress, RequestTimedOut, StaleMemberEpoch, UnknownMemberId, UnknownTopicOrPartition,
            UnstableOffsetCommit,
        };
        match code {
            ErrorCode::None => Ok(()),
            NotCoordinator | CoordinatorNotAvailable | RequestTimedOut => {
                self.cluster.invalidate_coordinator(CoordinatorKind::Group, group);
                Err(AttemptError::Retriable(code.to_string()))
            }
            // UNSTABLE_OFFSET_COMMIT means that an open transaction has a pending offset for the partition.
            CoordinatorLoadInProgress | UnstableOffsetCommit => Err(AttemptError::Retriable(code.to_string())),
            // The caller knows its topics by name, so an unknown id is reported like an unknown name.
            UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
                Err(AttemptError::UnknownTopic(UnknownTopicOrPartition))
            }
            // The retry uses the new epoch, which a heartbeat has returned or will return soon.
            StaleMemberEpoch if self.member.lock().generation_id >= 0 => Err(AttemptError::Retriable(code.to_string())),
            RebalanceInProgress => Err(AttemptError::Fatal(CommitError::Rebalancing)),
            UnknownMemberId | IllegalGeneration | FencedInstanceId | StaleMemberEpoch => {
                Err(AttemptError::Fatal(CommitError::Fenced(code)))
            }
            code => Err(AttemptError::Fatal(CommitError::Refused(code))),
        }
    }

    /// Makes one attempt to fetch the committed offsets.
    async fn fetch_once(&self, partitions: &[TopicPartition], deadline: Instant) -> Result<Offsets, AttemptError> {
        let member = self.member.lock().clone();
        let group = &member.group_id;
        let connection = self.coordinator(group, deadline).await?;
        // In the consumer protocol, a member sends its id and epoch, and the coordinator rejects a stale epoch.
        let as_member = self.protocol == GroupProtocol::Consumer && member.generation_id >= 0;
        let exchange = async {
            let version = connection.version::<OffsetFetchRequest>(LAST_VERSION_WITH_TOPIC_NAMES)?;
            let request = fetch_request(&member, as_member, partitions, version);
            connection.request_version(version, &request, self.cluster.config().request_timeout).await
        };

        let response = exchange.await.map_err(|error| self.request_failed(group, error))?;
        let (codes, offsets) = read_offsets(&response);
        for code in codes {
            // The group has removed this member. After the next heartbeat detects that, the retry is sent as a
            // non-member.
            if as_member && code == ErrorCode::UnknownMemberId {
                return Err(AttemptError::Retriable(code.to_string()));
            }
            self.check_code(group, code)?;
        }
        Ok(offsets)
    }
}

/// Groups the offsets by topic for OffsetCommit. An unknown topic id becomes zero, and an unknown epoch -1.
fn commit_topics(offsets: &[(&TopicPartition, &CommittedOffset)], ids: &TopicIds) -> Vec<CommitTopic> {
    let mut topics: BTreeMap<(Str, Uuid), Vec<CommitPartition>> = BTreeMap::new();
    for (partition, committed) in offsets {
        let id = ids.get(*partition).copied().unwrap_or(Uuid::ZERO);
        topics.entry((Str::from(&partition.topic), id)).or_default().push(CommitPartition {
            partition_index: partition.partition,
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
            committed_metadata: Some((&committed.metadata).into()),
            ..CommitPartition::default()
        });
    }
    let topic = |((name, topic_id), partitions)| CommitTopic { name, topic_id, partitions, ..CommitTopic::default() };
    topics.into_iter().map(topic).collect()
}

/// Builds OffsetFetch in the layout of this version. With `as_member`, the request has the member's id and epoch for
/// the coordinator to check.
fn fetch_request(
    member: &ConsumerGroupMetadata,
    as_member: bool,
    partitions: &[TopicPartition],
    version: i16,
) -> OffsetFetchRequest {
    let mut topics: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(Str::from(&partition.topic)).or_default().push(partition.partition);
    }

    // Offsets of an open transaction may still be aborted, so wait until it ends.
    let require_stable = version >= STABLE_SINCE;
    if version >= GROUPS_SINCE {
        let topics = topics.into_iter().map(|(name, partition_indexes)| GroupTopic {
            name,
            partition_indexes,
            ..GroupTopic::default()
        });

        let mut group =
            Group { group_id: (&member.group_id).into(), topics: Some(topics.collect()), ..Group::default() };
        if as_member {
            group.member_id = Some((&member.member_id).into());
            group.member_epoch = member.generation_id;
        }
        return OffsetFetchRequest { groups: vec![group], require_stable, ..OffsetFetchRequest::default() };
    }

    let topics = topics.into_iter().map(|(name, partition_indexes)| OffsetFetchRequestTopic {
        name,
        partition_indexes,
        ..OffsetFetchRequestTopic::default()
    });
    OffsetFetchRequest {
        group_id: (&member.group_id).into(),
        topics: Some(topics.collect()),
        require_stable,
        ..OffsetFetchRequest::default()
    }
}

/// Returns all error codes of a response, including NONE, and the committed offsets of the partitions without an error.
fn read_offsets(response: &OffsetFetchResponse) -> (Vec<ErrorCode>, Offsets) {
    let mut codes = vec![ErrorCode::from_code(response.error_code)];
    let mut offsets = Offsets::new();
    let mut add = |topic: &Str, partition, code, offset, epoch: i32, metadata: Option<&Str>| {
        codes.push(ErrorCode::from_code(code));
        // The offset is -1 for a partition without a committed offset.
        if code == 0 && offset >= 0 {
            let committed = CommittedOffset {
                offset,
                leader_epoch: Some(epoch).filter(|epoch| *epoch >= 0),
                metadata: metadata.map(|text| text.as_str().to_owned()).unwrap_or_default(),
            };
            offsets.insert(TopicPartition::new(topic.as_str(), partition), committed);
        }
    };

    // The versions before `GROUPS_SINCE` list the topics at the top level, and later ones under each group. Only one of
    // the two loops has anything to read.
    for topic in &response.topics {
        for partition in &topic.partitions {
            let offset = partition.committed_offset;
            let epoch = partition.committed_leader_epoch;
            add(
                &topic.name,
                partition.partition_index,
                partition.error_code,
                offset,
                epoch,
                partition.metadata.as_ref(),
            );
        }
    }

    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        for partition in &topic.partitions {
            let offset = partition.committed_offset;
            let epoch = partition.committed_leader_epoch;
            add(
                &topic.name,
                partition.partition_index,
                partition.error_code,
                offset,
                epoch,
                partition.metadata.as_ref(),
            );
        }
    }
    codes.extend(response.groups.iter().map(|group| ErrorCode::from_code(group.error_code)));
    (codes, offsets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClientConfig;
    use crate::connection::ServerKind;

    #[tokio::test]
    async fn commit_requested_before_a_rejoin_is_fenced() {
        let config = ClientConfig::new("127.0.0.1:1");
        for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
            let cluster = Cluster::new(&config, &config.bootstrap_servers, ServerKind::Broker, false);
            let member =
                Arc::new(Mutex::new(ConsumerGroupMetadata { generation_id: 3, ..ConsumerGroupMetadata::new("g") }));
            let committer = Committer { cluster, member, ended_memberships: Arc::default(), protocol };
            let offsets = Offsets::from([(TopicPartition::new("t", 0), CommittedOffset::new(7))]);
            let ownership_epoch = committer.ownership_epoch();
            // There is no broker, so a commit that is not fenced fails with another error.
            let is_fenced = async || {
                matches!(
                    committer.commit((&offsets, &TopicIds::new()), ownership_epoch, Duration::ZERO).await,
                    Err(CommitError::Fenced(_))
                )
            };
            assert!(!is_fenced().await);
            committer.member.lock().generation_id = 4;
            assert_eq!(is_fenced().await, protocol == GroupProtocol::Classic);
            committer.ended_memberships.fetch_add(1, Ordering::SeqCst);
            assert!(is_fenced().await);
            let requested_while_fenced = committer.commit((&offsets, &TopicIds::new()), None, Duration::ZERO).await;
            assert!(matches!(requested_while_fenced, Err(CommitError::Fenced(_))));
        }
    }
}
