//! Transactions, the client's half (KIP-98, KIP-360, KIP-447, KIP-890): what the producer may do now, and the talks with the
//! coordinator.
//!
//! ```text
//!  Uninitialized ─init─▶ Ready ─begin─▶ Open ─commit─▶ Ending ──▶ Ready
//!                          ▲             ├─abort──▶ Aborting ──▶ Ready
//!                          │             ▼ something failed
//!                          └──abort── Abortable            any: fenced, refused ──▶ Fatal
//! ```
//!
//! With `transaction.version` 2 a partition joins the transaction with the first batch for it, and each transaction ends with a new
//! epoch. Before that the coordinator is told of each partition first, and the epoch is bumped by this client after an abort.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use types::{ErrorCode, Str, TopicPartition};
use wire::add_partitions_to_txn_request::V3AndBelowTopic;
use wire::txn_offset_commit_request::{Partition as OffsetPartition, Topic as OffsetTopic};
use wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, Request,
    TxnOffsetCommitRequest,
};

use super::error::TransactionError;
use super::identity::Identity;
use crate::cluster::{Cluster, CoordinatorKind, Purpose};
use crate::group::{CommittedOffset, ConsumerGroupMetadata};

/// The feature that says which protocol the cluster speaks, and the level from which on partitions join by themselves.
const FEATURE: &str = "transaction.version";
const IMPLICIT_SINCE: i16 = 2;
/// The versions of EndTxn and TxnOffsetCommit before that level, and of AddPartitionsToTxn that clients use.
const END_EXPLICIT: i16 = 4;
const OFFSETS_EXPLICIT: i16 = 4;
/// The last version of TxnOffsetCommit with topic names.
const OFFSETS_BY_NAME: i16 = 5;
const ADD_PARTITIONS: i16 = 3;
/// The version of Produce up to which partitions are told of first.
pub(super) const PRODUCE_EXPLICIT: i16 = 11;

/// What the producer does.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Uninitialized,
    Ready,
    Open,
    Ending,
    Aborting,
    Abortable(String),
    Fatal(ErrorCode, Option<String>),
}

#[derive(Debug)]
struct State {
    phase: Phase,
    identity: Identity,
    /// Does the coordinator know of the transaction, so that it must be ended?
    begun: bool,
    /// Counts transactions: what the sender knows of an earlier one does not hold any more.
    number: u64,
    /// Must the epoch be bumped with the abort?
    bump: bool,
    implicit: bool,
}

/// The transactions of one producer.
#[derive(Debug)]
pub(super) struct Transactions {
    id: Str,
    timeout: Duration,
    patience: Duration,
    cluster: Cluster,
    state: Mutex<State>,
}

/// How an answer's code is taken.
enum Verdict {
    Done,
    Again { find_coordinator: bool, code: ErrorCode },
    Failed(TransactionError),
}

/// What the sender may do with a partition's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    Send,
    /// The coordinator has to be told first.
    TellFirst,
    Wait,
}

impl Transactions {
    pub(super) fn new(id: &str, timeout: Duration, patience: Duration, cluster: Cluster) -> Transactions {
        let state = State {
            phase: Phase::Uninitialized,
            identity: Identity::NONE,
            begun: false,
            number: 0,
            bump: false,
            implicit: false,
        };
        Transactions { id: id.into(), timeout, patience, cluster, state: Mutex::new(state) }
    }

    /// The transactional id.
    pub(super) fn id(&self) -> &Str {
        &self.id
    }

    pub(super) fn identity(&self) -> Identity {
        self.state.lock().identity
    }

    /// Do partitions join by themselves?
    pub(super) fn is_implicit(&self) -> bool {
        self.state.lock().implicit
    }

    /// May a record be sent? The number of the transaction that it belongs to.
    pub(super) fn check_send(&self) -> Result<u64, TransactionError> {
        let state = self.state.lock();
        match &state.phase {
            Phase::Open => Ok(state.number),
            phase => Err(phase.refuse("send")),
        }
    }

    /// May the batches of a partition be sent, which is in the transaction or not yet?
    pub(super) fn permission(&self, in_transaction: bool, number: u64) -> Permission {
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Open | Phase::Ending) || state.number != number {
            return Permission::Wait;
        }
        if state.implicit {
            state.begun = true;
        }
        if in_transaction || state.implicit { Permission::Send } else { Permission::TellFirst }
    }

    /// A batch failed: the transaction has to be aborted.
    pub(super) fn failed(&self, code: Option<ErrorCode>, reason: &str) {
        use ErrorCode::{
            ClusterAuthorizationFailed, ProducerFenced, TransactionalIdAuthorizationFailed, UnsupportedVersion,
        };
        let mut state = self.state.lock();
        let fatal = code.filter(|code| {
            matches!(
                code,
                ProducerFenced | TransactionalIdAuthorizationFailed | ClusterAuthorizationFailed | UnsupportedVersion
            )
        });
        match (&state.phase, fatal) {
            (Phase::Fatal(..), _) => {}
            (_, Some(code)) => state.phase = Phase::Fatal(code, None),
            _ => {
                state.bump = true;
                state.phase = Phase::Abortable(reason.to_owned());
            }
        }
    }

    /// Why nothing can be sent, if something has failed.
    pub(super) fn failure(&self) -> Option<TransactionError> {
        match &self.state.lock().phase {
            Phase::Abortable(reason) => Some(TransactionError::Abortable(reason.clone())),
            Phase::Fatal(code, message) => Some(TransactionError::Fatal { code: *code, message: message.clone() }),
            _ => None,
        }
    }

    /// Makes this the only producer with its transactional id: older ones are fenced, what they left open is ended.
    pub(super) async fn init(&self) -> Result<(Identity, u64), TransactionError> {
        const CALL: &str = "init_transactions";
        match &self.state.lock().phase {
            Phase::Uninitialized => {}
            phase => return Err(phase.refuse(CALL)),
        }
        let identity = self.init_producer_id(CALL, Identity::NONE).await?;
        let mut state = self.state.lock();
        state.identity = identity;
        state.phase = Phase::Ready;
        state.number += 1;
        Ok((identity, state.number))
    }

    async fn init_producer_id(&self, call: &'static str, old: Identity) -> Result<Identity, TransactionError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            producer_id: old.id,
            producer_epoch: old.epoch,
            ..InitProducerIdRequest::default()
        };
        let answer = self.ask(call, || (request.clone(), i16::MAX), |answer| answer.error_code).await?;
        Ok(Identity { id: answer.producer_id, epoch: answer.producer_epoch })
    }

    /// Begins a transaction.
    pub(super) fn begin(&self) -> Result<(), TransactionError> {
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Ready => {
                state.phase = Phase::Open;
                state.begun = false;
                Ok(())
            }
            phase => Err(phase.refuse("begin_transaction")),
        }
    }

    /// From now on nothing joins the transaction; what is in it is still sent if it is to be committed.
    pub(super) fn begin_end(&self, commit: bool) -> Result<(), TransactionError> {
        let call = if commit { "commit_transaction" } else { "abort_transaction" };
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Open => {}
            // A commit that had run out of time is made again. It may have succeeded, so that nothing else is possible.
            Phase::Ending if commit => {}
            Phase::Aborting | Phase::Abortable(_) if !commit => {}
            phase => return Err(phase.refuse(call)),
        }
        if commit {
            state.phase = Phase::Ending;
        } else if state.phase == Phase::Open {
            // Batches that waited to be sent again leave a gap in the sequences, which only a new epoch closes.
            state.bump |= state.begun && !state.implicit;
            state.phase = Phase::Aborting;
        }
        Ok(())
    }

    /// Ends the transaction. The identity for the next one, and its number.
    pub(super) async fn end(&self, committed: bool) -> Result<(Identity, u64), TransactionError> {
        let call = if committed { "commit_transaction" } else { "abort_transaction" };
        let (identity, begun, bump, implicit) = {
            let state = self.state.lock();
            (state.identity, state.begun, state.bump, state.implicit)
        };
        let mut next = identity;
        // An abort after a failure goes to the coordinator even if nothing is known to have joined (KIP-890).
        if begun || (implicit && !committed && bump) {
            let request = EndTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                committed,
                ..EndTxnRequest::default()
            };
            let at_most = if implicit { i16::MAX } else { END_EXPLICIT };
            let answer = self.ask(call, || (request.clone(), at_most), |answer| answer.error_code).await?;
            if answer.producer_id >= 0 {
                next = Identity { id: answer.producer_id, epoch: answer.producer_epoch };
            }
        }
        if !committed && bump && !implicit {
            // It has ended: a second EndTxn could come with an epoch that is over.
            self.state.lock().begun = false;
            next = self.init_producer_id(call, identity).await?;
        }
        let mut state = self.state.lock();
        state.identity = next;
        state.phase = Phase::Ready;
        state.begun = false;
        state.bump = false;
        state.number += 1;
        Ok((next, state.number))
    }

    /// Tells the coordinator of partitions that join.
    pub(super) async fn add_partitions(&self, partitions: &[TopicPartition]) -> Result<(), TransactionError> {
        let identity = self.identity();
        let mut topics: Vec<V3AndBelowTopic> = Vec::new();
        for partition in partitions {
            match topics.iter_mut().find(|topic| *topic.name == *partition.topic) {
                Some(topic) => topic.partitions.push(partition.partition),
                None => topics.push(V3AndBelowTopic {
                    name: (&partition.topic).into(),
                    partitions: vec![partition.partition],
                    ..V3AndBelowTopic::default()
                }),
            }
        }
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: identity.id,
            v3_and_below_producer_epoch: identity.epoch,
            v3_and_below_topics: topics,
            ..AddPartitionsToTxnRequest::default()
        };
        self.state.lock().begun = true;
        let worst = |answer: &wire::AddPartitionsToTxnResponse| {
            let results = answer.results_by_topic_v3_and_below.iter();
            let mut codes = results.flat_map(|topic| &topic.results_by_partition).map(|it| it.partition_error_code);
            // OPERATION_NOT_ATTEMPTED stands beside the code that is to blame.
            codes.find(|code| ![0, ErrorCode::OperationNotAttempted.code()].contains(code)).unwrap_or(0)
        };
        self.ask("send", || (request.clone(), ADD_PARTITIONS), worst).await.map(drop)
    }

    /// Makes offsets of a group part of the transaction.
    pub(super) async fn send_offsets(
        &self,
        offsets: &[(TopicPartition, CommittedOffset)],
        group: &ConsumerGroupMetadata,
    ) -> Result<(), TransactionError> {
        const CALL: &str = "send_offsets_to_transaction";
        let (identity, implicit) = {
            let mut state = self.state.lock();
            match &state.phase {
                Phase::Open => {}
                phase => return Err(phase.refuse(CALL)),
            }
            state.begun = true;
            (state.identity, state.implicit)
        };
        if !implicit {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                group_id: (&group.group_id).into(),
                ..AddOffsetsToTxnRequest::default()
            };
            self.ask(CALL, || (request.clone(), i16::MAX), |answer| answer.error_code).await?;
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: (&group.group_id).into(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            generation_id: group.generation_id,
            member_id: (&group.member_id).into(),
            group_instance_id: group.group_instance_id.as_ref().map(Into::into),
            topics: offset_topics(offsets),
            ..TxnOffsetCommitRequest::default()
        };
        let at_most = if implicit { OFFSETS_BY_NAME } else { OFFSETS_EXPLICIT };
        let worst = |answer: &wire::TxnOffsetCommitResponse| {
            let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
            codes.find(|code| *code != 0).unwrap_or(0)
        };
        let place = (CoordinatorKind::Group, group.group_id.as_str());
        self.ask_at(CALL, place, || (request.clone(), at_most), worst).await.map(drop)
    }

    async fn ask<R: Request>(
        &self,
        call: &'static str,
        build: impl Fn() -> (R, i16),
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, TransactionError> {
        self.ask_at(call, (CoordinatorKind::Transaction, self.id.as_str()), build, code).await
    }

    /// Asks a coordinator until it answers, refuses for good, or the time of the call is over.
    async fn ask_at<R: Request>(
        &self,
        call: &'static str,
        (kind, key): (CoordinatorKind, &str),
        build: impl Fn() -> (R, i16),
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, TransactionError> {
        let deadline = Instant::now() + self.patience;
        let mut failures = 0;
        loop {
            let last = match self.attempt(kind, key, deadline, &build).await {
                Err(Ok(error)) if !error.is_retriable() => {
                    let code = error.code().unwrap_or(ErrorCode::UnknownServerError);
                    return Err(self.fail(TransactionError::Fatal { code, message: Some(error.to_string()) }));
                }
                Err(Ok(error)) => {
                    self.cluster.forget_coordinator(kind, key);
                    error.to_string()
                }
                Err(Err((code, message))) if !code.is_retriable() => {
                    return Err(self.fail(TransactionError::Fatal { code, message }));
                }
                Err(Err((code, _))) => code.to_string(),
                Ok(answer) => match judge(ErrorCode::from_code(code(&answer)), call) {
                    Verdict::Done => return Ok(answer),
                    Verdict::Failed(error) => return Err(self.fail(error)),
                    Verdict::Again { find_coordinator, code } => {
                        if find_coordinator {
                            self.cluster.forget_coordinator(kind, key);
                        }
                        code.to_string()
                    }
                },
            };
            failures += 1;
            let next = Instant::now() + self.cluster.retry_pause(failures);
            if next >= deadline {
                return Err(TransactionError::TimedOut { call, after: self.patience, last });
            }
            tokio::time::sleep_until(next).await;
        }
    }

    async fn attempt<R: Request>(
        &self,
        kind: CoordinatorKind,
        key: &str,
        deadline: Instant,
        build: &impl Fn() -> (R, i16),
    ) -> Result<R::Response, crate::cluster::NoCoordinator> {
        let node = self.cluster.coordinator(kind, key, deadline).await?;
        let broker = self.cluster.broker(node, Purpose::Data).map_err(Ok)?;
        let connection = self.cluster.connect(&broker, deadline).await.map_err(Ok)?;
        if kind == CoordinatorKind::Transaction {
            let level = connection.versions().features().finalized.get(FEATURE).copied().unwrap_or(0);
            let mut state = self.state.lock();
            // The protocol does not change in the middle of a transaction.
            if !matches!(state.phase, Phase::Open | Phase::Ending | Phase::Aborting) {
                state.implicit = level >= IMPLICIT_SINCE;
            }
        }
        let (request, at_most) = build();
        let version = connection.version::<R>(at_most).map_err(Ok)?;
        let timeout = self.cluster.config().request_timeout;
        connection.ask_version(version, &request, timeout).await.map_err(Ok)
    }

    /// Remembers a failure.
    fn fail(&self, error: TransactionError) -> TransactionError {
        let mut state = self.state.lock();
        match &error {
            TransactionError::Fatal { code, message } => state.phase = Phase::Fatal(*code, message.clone()),
            TransactionError::Abortable(reason) => {
                state.bump = true;
                state.phase = Phase::Abortable(reason.clone());
            }
            TransactionError::WrongState { .. } | TransactionError::TimedOut { .. } => {}
        }
        error
    }
}

impl Phase {
    fn refuse(&self, call: &'static str) -> TransactionError {
        let state = match self {
            Phase::Abortable(reason) => return TransactionError::Abortable(reason.clone()),
            Phase::Fatal(code, message) => return TransactionError::Fatal { code: *code, message: message.clone() },
            Phase::Uninitialized => "init_transactions has not been called",
            Phase::Ready => "no transaction is open",
            Phase::Open => "a transaction is open",
            Phase::Ending => "a transaction is being committed: call commit_transaction again",
            Phase::Aborting => "a transaction is being aborted: call abort_transaction again",
        };
        TransactionError::WrongState { call, state }
    }
}

fn judge(code: ErrorCode, call: &'static str) -> Verdict {
    use ErrorCode::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedInstanceId,
        GroupAuthorizationFailed, IllegalGeneration, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState,
        NotCoordinator, OperationNotAttempted, ProducerFenced, TopicAuthorizationFailed, TransactionAbortable,
        TransactionalIdAuthorizationFailed, UnknownMemberId, UnknownProducerId, UnsupportedVersion,
    };
    let fatal = |code| Verdict::Failed(TransactionError::Fatal { code, message: None });
    match code {
        ErrorCode::None => Verdict::Done,
        NotCoordinator | CoordinatorNotAvailable => Verdict::Again { find_coordinator: true, code },
        CoordinatorLoadInProgress | ConcurrentTransactions => Verdict::Again { find_coordinator: false, code },
        // The old name of being fenced.
        ProducerFenced | InvalidProducerEpoch => fatal(ProducerFenced),
        TransactionalIdAuthorizationFailed | InvalidTxnState | InvalidProducerIdMapping | UnsupportedVersion => {
            fatal(code)
        }
        _ if code.is_retriable() => Verdict::Again { find_coordinator: false, code },
        TransactionAbortable
        | TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | FencedInstanceId
        | UnknownMemberId
        | IllegalGeneration
        | OperationNotAttempted
        | UnknownProducerId => Verdict::Failed(TransactionError::Abortable(format!("{call}: {code}"))),
        _ => fatal(code),
    }
}

fn offset_topics(offsets: &[(TopicPartition, CommittedOffset)]) -> Vec<OffsetTopic> {
    let mut topics: Vec<OffsetTopic> = Vec::new();
    for (partition, committed) in offsets {
        let offset = OffsetPartition {
            partition_index: partition.partition,
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
            committed_metadata: Some((&committed.metadata).into()),
            ..OffsetPartition::default()
        };
        match topics.iter_mut().find(|topic| *topic.name == *partition.topic) {
            Some(topic) => topic.partitions.push(offset),
            None => topics.push(OffsetTopic {
                name: (&partition.topic).into(),
                partitions: vec![offset],
                ..OffsetTopic::default()
            }),
        }
    }
    topics
}
