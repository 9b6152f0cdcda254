//! `Command` and `Answer`: what a coordinator can be asked, and what it says.
//!
//! Every command has its file; here they only stand in a row, together with what a request is told when its answer cannot
//! be given.

use types::{ErrorCode, Str};

use crate::{
    AddPartitions, EndTransaction, InitProducerId, ListTransactions, ListedTransaction, MarkerOrder, MarkersWritten,
    Producer, Transaction, VerifiedPartition, VerifyPartitions,
};

/// What can be asked of the transactions of one partition of the transaction topic.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// InitProducerId (22) with a transactional id.
    InitProducerId(InitProducerId),
    /// AddPartitionsToTxn (24), AddOffsetsToTxn (25), and what Produce and TxnOffsetCommit add by themselves.
    AddPartitions(AddPartitions),
    /// AddPartitionsToTxn (24) with `VerifyOnly`: are these partitions part of the transaction?
    VerifyPartitions(VerifyPartitions),
    /// EndTxn (26).
    End(EndTransaction),
    /// The markers that were ordered are in the logs of all partitions.
    MarkersWritten(MarkersWritten),
    /// An order for markers of this id was not taken, because another was in work: order them again if they are still wanted.
    OrderMarkers(Str),
    /// DescribeTransactions (65), one of them.
    Describe(Str),
    /// ListTransactions (66).
    List(ListTransactions),
}

/// What a command is answered.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// To `Command::InitProducerId` and `Command::End`: who may write from here on.
    Producer(Result<Producer, ErrorCode>),
    /// To the same, where the answer takes a new producer id: ask again with one.
    NeedsProducerId,
    /// To `Command::VerifyPartitions`, in the order of the question.
    Verified(Vec<VerifiedPartition>),
    /// To `Command::Describe`.
    Described(Result<Box<Transaction>, ErrorCode>),
    /// To `Command::List`, in the order of the ids.
    Listed(Result<Vec<ListedTransaction>, ErrorCode>),
    /// To the driver itself: write these markers, and say so with `Command::MarkersWritten`.
    WriteMarkers(MarkerOrder),
    /// To the commands that have nothing to tell.
    Done(ErrorCode),
}

impl Answer {
    /// The same answer, saying that it could not be given because of `code`, a reason of the log or of the driver.
    pub(crate) fn refused(self, code: ErrorCode) -> Answer {
        let told = told_code(code);
        match self {
            Answer::Producer(_) | Answer::NeedsProducerId => Answer::Producer(Err(told)),
            Answer::Verified(partitions) => Answer::Verified(
                partitions.into_iter().map(|partition| VerifiedPartition { error: told, ..partition }).collect(),
            ),
            Answer::Described(_) => Answer::Described(Err(told)),
            Answer::Listed(_) => Answer::Listed(Err(told)),
            // The transaction is not prepared after all, or the ledger that comes next orders them again.
            order @ Answer::WriteMarkers(_) => order,
            Answer::Done(_) => Answer::Done(told),
        }
    }
}

impl Command {
    /// The answer to a command that is not decided, because of `code`.
    pub(crate) fn refused(self, code: ErrorCode) -> Answer {
        let kind = match self {
            Command::InitProducerId(_) | Command::End(_) => Answer::NeedsProducerId,
            Command::VerifyPartitions(verify) => verify.answered(ErrorCode::None),
            Command::Describe(_) => Answer::Described(Err(ErrorCode::None)),
            Command::List(_) => Answer::Listed(Err(ErrorCode::None)),
            Command::AddPartitions(_) | Command::MarkersWritten(_) | Command::OrderMarkers(_) => {
                Answer::Done(ErrorCode::None)
            }
        };
        kind.refused(code)
    }
}

/// What clients are told when the log of the transaction topic fails with `code`: they know the coordinator, not the log.
fn told_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::PolicyViolation,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_hear_of_the_coordinator_and_never_of_its_log() {
        let told = Answer::Done(ErrorCode::None).refused(ErrorCode::NotEnoughReplicas);
        assert_eq!(told, Answer::Done(ErrorCode::CoordinatorNotAvailable));
        let told = Answer::NeedsProducerId.refused(ErrorCode::KafkaStorageError);
        assert_eq!(told, Answer::Producer(Err(ErrorCode::NotCoordinator)));
    }
}
