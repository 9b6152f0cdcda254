//! `Command` and `Answer`: the coordinator's requests and responses.
//!
//! Each command has its own file. This one lists them, and defines the error response of each.

use types::{ErrorCode, Str};

use crate::{
    AddPartitions, EndTransaction, InitProducerId, ListTransactions, ListedTransaction, MarkerOrder, MarkersWritten,
    Producer, Transaction, VerifiedPartition, VerifyPartitions,
};

/// A request to the coordinator of one partition of the transaction topic.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// InitProducerId (22) with a transactional id.
    InitProducerId(InitProducerId),
    /// AddPartitionsToTxn (24), AddOffsetsToTxn (25), and the implicit additions of Produce and TxnOffsetCommit.
    AddPartitions(AddPartitions),
    /// AddPartitionsToTxn (24) with `VerifyOnly`: are these partitions part of the transaction?
    VerifyPartitions(VerifyPartitions),
    /// EndTxn (26).
    End(EndTransaction),
    /// The markers that were ordered are in the logs of all partitions.
    MarkersWritten(MarkersWritten),
    /// The driver skipped a marker order for this id because another was in progress. Repeats it if it is still needed.
    /// An order is a side effect that the driver, which does the I/O, runs once the decision's records are committed.
    OrderMarkers(Str),
    /// DescribeTransactions (65), for one transactional id.
    Describe(Str),
    /// ListTransactions (66).
    List(ListTransactions),
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// To `Command::InitProducerId` and `Command::End`: the producer id and epoch to use from now on.
    Producer(Result<Producer, ErrorCode>),
    /// To the same commands, if they need a new producer id. The driver must repeat the command with one.
    NeedsProducerId,
    /// To `Command::VerifyPartitions`, ordered by topic and partition.
    Verified(Vec<VerifiedPartition>),
    /// To `Command::Describe`.
    Described(Result<Box<Transaction>, ErrorCode>),
    /// To `Command::List`, in the order of the ids.
    Listed(Result<Vec<ListedTransaction>, ErrorCode>),
    /// An order to the driver: write these markers, and report that with `Command::MarkersWritten`.
    WriteMarkers(MarkerOrder),
    /// To the commands that return only an error code.
    Done(ErrorCode),
}

impl Answer {
    /// The error response of the same type, for a failure of the log or the driver with this `code`.
    pub(crate) fn refused(self, code: ErrorCode) -> Answer {
        let error = client_error(code);
        match self {
            Answer::Producer(_) | Answer::NeedsProducerId => Answer::Producer(Err(error)),
            Answer::Verified(partitions) => Answer::Verified(
                partitions.into_iter().map(|partition| VerifiedPartition { error, ..partition }).collect(),
            ),
            Answer::Described(_) => Answer::Described(Err(error)),
            Answer::Listed(_) => Answer::Listed(Err(error)),
            // An order has no client to receive an error, so it stays as it is. Either the PrepareCommit or
            // PrepareAbort record that calls for its markers is lost too, or the coordinator that next loads the log
            // orders them again.
            order @ Answer::WriteMarkers(_) => order,
            Answer::Done(_) => Answer::Done(error),
        }
    }
}

impl Command {
    /// The error response to a command that is rejected with `code` before it is decided.
    pub(crate) fn refused(self, code: ErrorCode) -> Answer {
        // Only the type of this response matters: `Answer::refused` fills in the error.
        let placeholder = match self {
            Command::InitProducerId(_) | Command::End(_) => Answer::NeedsProducerId,
            Command::VerifyPartitions(verify) => verify.response_with(ErrorCode::None),
            Command::Describe(_) => Answer::Described(Err(ErrorCode::None)),
            Command::List(_) => Answer::Listed(Err(ErrorCode::None)),
            Command::AddPartitions(_) | Command::MarkersWritten(_) | Command::OrderMarkers(_) => {
                Answer::Done(ErrorCode::None)
            }
        };
        placeholder.refused(code)
    }
}

/// Maps an error of the transaction topic's log to a coordinator error, because clients do not know about the log.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        // MESSAGE_TOO_LARGE would make a producer split its own batch, although the coordinator's record is what is too
        // large.
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::PolicyViolation,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_errors_become_coordinator_errors() {
        let told = Answer::Done(ErrorCode::None).refused(ErrorCode::NotEnoughReplicas);
        assert_eq!(told, Answer::Done(ErrorCode::CoordinatorNotAvailable));
        let told = Answer::NeedsProducerId.refused(ErrorCode::KafkaStorageError);
        assert_eq!(told, Answer::Producer(Err(ErrorCode::NotCoordinator)));
    }
}
