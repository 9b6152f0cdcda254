//! `Command` and `Answer`: the coordinator's requests and responses.
//!
//! Each command has its own file. This one lists them, and defines the error response of each.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::{
    CommitOffsets, CommittedTopic, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatAnswer, DeleteGroups,
    DeleteOffsets, DeleteOffsetsAnswer, DeletedGroup, DeletedTopic, DescribeConsumerGroups, DescribeGroups,
    DescribedGroup, FetchOffsets, FetchedGroup, Heartbeat, JoinAnswer, JoinGroup, LeaveAnswer, LeaveGroup, ListGroups,
    ListedGroup, Producer, ShareAnswer, ShareCommand, StreamsGroupDescription, StreamsHeartbeat,
    StreamsHeartbeatAnswer, SyncAnswer, SyncGroup,
};

/// A request to the coordinator of one partition of the offsets topic.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// JoinGroup (11).
    Join(JoinGroup),
    /// SyncGroup (14).
    Sync(SyncGroup),
    /// Heartbeat (12).
    Heartbeat(Heartbeat),
    /// Responds now to a held heartbeat, one whose response the coordinator is delaying, because another request waits
    /// behind it on its connection.
    ReleaseHeartbeat {
        /// The group of the heartbeat.
        group_id: Str,
        /// The member of the heartbeat.
        member_id: Str,
        /// Identifies the heartbeat's request. A newer heartbeat stays held.
        held: Ticket,
    },
    /// LeaveGroup (13).
    Leave(LeaveGroup),
    /// ConsumerGroupHeartbeat (68).
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// ConsumerGroupDescribe (69).
    DescribeConsumers(DescribeConsumerGroups),
    /// StreamsGroupHeartbeat (88).
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// StreamsGroupDescribe (89), for one group.
    DescribeStreams(Str),
    /// A request about the share group with this id.
    Share(Str, ShareCommand),
    /// DescribeGroups (15).
    Describe(DescribeGroups),
    /// ListGroups (16).
    List(ListGroups),
    /// DeleteGroups (42).
    DeleteGroups(DeleteGroups),
    /// OffsetCommit (8) and TxnOffsetCommit (28).
    CommitOffsets(CommitOffsets),
    /// OffsetFetch (9).
    FetchOffsets(FetchOffsets),
    /// OffsetDelete (47).
    DeleteOffsets(DeleteOffsets),
    /// These topics were created, extended or deleted. The groups that read them get new assignments.
    TopicsChanged(Vec<Str>),
    /// These topics were deleted, so their committed offsets are removed.
    TopicsDeleted(Vec<DeletedTopic>),
    /// WriteTxnMarkers (27) for this partition: commits or discards the offsets of a transaction.
    EndTransaction {
        /// The transaction's producer.
        producer: Producer,
        /// The epoch of the transaction coordinator that ends it.
        coordinator_epoch: i32,
        /// Commit or abort?
        committed: bool,
    },
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// To `Command::Join`.
    Join(JoinAnswer),
    /// To `Command::Sync`.
    Sync(SyncAnswer),
    /// To `Command::Heartbeat`.
    Heartbeat(ErrorCode),
    /// To `Command::ConsumerHeartbeat`.
    ConsumerHeartbeat(ConsumerHeartbeatAnswer),
    /// To `Command::DescribeConsumers`, in request order.
    DescribeConsumers(Vec<ConsumerGroupDescription>),
    /// To `Command::StreamsHeartbeat`.
    StreamsHeartbeat(Box<StreamsHeartbeatAnswer>),
    /// To `Command::DescribeStreams`: the group, or an error code and message.
    DescribeStreams(Result<StreamsGroupDescription, (ErrorCode, Option<Str>)>),
    /// To `Command::Share`.
    Share(ShareAnswer),
    /// To `Command::Leave`.
    Leave(LeaveAnswer),
    /// To `Command::Describe`, in request order.
    Describe(Vec<DescribedGroup>),
    /// To `Command::List`; an error code when the groups cannot be listed.
    List(Result<Vec<ListedGroup>, ErrorCode>),
    /// To `Command::DeleteGroups`, in request order.
    DeleteGroups(Vec<DeletedGroup>),
    /// To `Command::CommitOffsets`, in request order.
    CommitOffsets(Vec<CommittedTopic>),
    /// To `Command::FetchOffsets`, in request order.
    FetchOffsets(Vec<FetchedGroup>),
    /// To `Command::DeleteOffsets`.
    DeleteOffsets(DeleteOffsetsAnswer),
    /// To the commands that return only an error code.
    Done(ErrorCode),
}

impl Answer {
    /// Replaces this response, which has not been sent, with the error response of the same type. `code` is the
    /// failure, usually of the log or of the broker's code that runs the coordinator and appends its records.
    pub(crate) fn refused(self, code: ErrorCode) -> Answer {
        let reported = client_error(code);
        match self {
            // A transactional offset commit can complete heartbeats whose responses the coordinator was delaying. If
            // its append fails with an error of its producer, that does not concern those members, so their responses
            // stay as they are.
            held @ (Answer::Heartbeat(_) | Answer::ConsumerHeartbeat(_))
                if matches!(code, ErrorCode::InvalidProducerEpoch | ErrorCode::InvalidTxnState) =>
            {
                held
            }
            Answer::Join(answer) => Answer::Join(JoinAnswer::refused(reported, answer.member_id)),
            Answer::Sync(_) => Answer::Sync(SyncAnswer::refused(reported)),
            // A member of a group that is still loading is not at risk, because its session starts after the load.
            Answer::Heartbeat(_) if code == ErrorCode::CoordinatorLoadInProgress => Answer::Heartbeat(ErrorCode::None),
            Answer::Heartbeat(_) => Answer::Heartbeat(reported),
            Answer::ConsumerHeartbeat(_) => {
                Answer::ConsumerHeartbeat(ConsumerHeartbeatAnswer::refused(reported.into()))
            }
            Answer::DescribeConsumers(groups) => {
                let failed =
                    |group: ConsumerGroupDescription| ConsumerGroupDescription::failed(group.group_id, reported, None);
                Answer::DescribeConsumers(groups.into_iter().map(failed).collect())
            }
            Answer::StreamsHeartbeat(_) => {
                Answer::StreamsHeartbeat(Box::new(StreamsHeartbeatAnswer { error: reported, ..Default::default() }))
            }
            Answer::DescribeStreams(_) => Answer::DescribeStreams(Err((reported, None))),
            Answer::Share(_) => Answer::Share(ShareAnswer::Error(reported, None)),
            Answer::Leave(_) => Answer::Leave(LeaveAnswer { error: reported, members: Vec::new() }),
            Answer::Describe(groups) => Answer::Describe(
                groups.into_iter().map(|group| DescribedGroup::failed(group.group_id, reported)).collect(),
            ),
            Answer::List(_) => Answer::List(Err(reported)),
            Answer::DeleteGroups(groups) => Answer::DeleteGroups(
                groups.into_iter().map(|group| DeletedGroup { error: reported, ..group }).collect(),
            ),
            Answer::CommitOffsets(topics) => {
                Answer::CommitOffsets(topics.into_iter().map(|topic| topic.failed(reported)).collect())
            }
            Answer::FetchOffsets(groups) => Answer::FetchOffsets(
                groups.into_iter().map(|group| FetchedGroup::failed(group.group_id, fetch_code(code))).collect(),
            ),
            Answer::DeleteOffsets(_) => {
                Answer::DeleteOffsets(DeleteOffsetsAnswer { error: reported, topics: Vec::new() })
            }
            Answer::Done(_) => Answer::Done(reported),
        }
    }
}

/// Maps an error of the offsets topic's log to a coordinator error, because group clients do not know about the log.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::RecordListTooLarge => ErrorCode::MessageTooLarge,
        ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

/// Consumers before 3.9 cannot recover from COORDINATOR_NOT_AVAILABLE in an offset fetch.
/// They get NOT_COORDINATOR when that code would stand for an error of the log.
fn fetch_code(code: ErrorCode) -> ErrorCode {
    match client_error(code) {
        ErrorCode::CoordinatorNotAvailable if code != ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        reported => reported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_errors_become_coordinator_errors() {
        let reported = Answer::Heartbeat(ErrorCode::None).refused(ErrorCode::NotLeaderOrFollower);
        assert_eq!(reported, Answer::Heartbeat(ErrorCode::NotCoordinator));
        let reported = Answer::Done(ErrorCode::None).refused(ErrorCode::NotEnoughReplicas);
        assert_eq!(reported, Answer::Done(ErrorCode::CoordinatorNotAvailable));
    }

    #[test]
    fn producer_errors_do_not_reach_members() {
        let held = || Answer::Heartbeat(ErrorCode::None);
        assert_eq!(held().refused(ErrorCode::InvalidTxnState), held());
    }

    #[test]
    fn a_heartbeat_to_a_loading_group_succeeds() {
        let reported = Answer::Heartbeat(ErrorCode::None).refused(ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(reported, Answer::Heartbeat(ErrorCode::None));
    }

    #[test]
    fn an_offset_fetch_that_timed_out_looks_for_the_coordinator_again() {
        let answer = Answer::FetchOffsets(vec![FetchedGroup::failed(Str::from("g"), ErrorCode::None)]);
        let Answer::FetchOffsets(groups) = answer.refused(ErrorCode::RequestTimedOut) else { panic!("another kind") };
        assert_eq!(groups[0].error, ErrorCode::NotCoordinator);
    }
}
