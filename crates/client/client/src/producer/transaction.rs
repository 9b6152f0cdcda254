//! The client side of transactions (KIP-98, KIP-360, KIP-447, KIP-890): the state machine and the requests to the
//! coordinator.
//!
//! ```text
//!  Uninitialized ─init─▶ Ready ─begin─▶ Open ─commit─▶ Ending ──▶ Ready
//!                          ▲             ├─abort──▶ Aborting ──▶ Ready
//!                          │             ▼ something failed
//!                          └──abort── Abortable            any: fenced, rejected ─▶ Fatal
//! ```
//!
//! With `transaction.version` 2, a partition's first batch adds it to the transaction implicitly, and each transaction
//! ends with a new epoch. With earlier versions, the client first sends AddPartitionsToTxn, and bumps the epoch itself
//! after an abort.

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

/// The feature that selects the transaction protocol, and the first level that adds partitions implicitly.
const FEATURE: &str = "transaction.version";
const IMPLICIT_SINCE: i16 = 2;
/// The last versions of EndTxn and TxnOffsetCommit for the protocol that adds partitions explicitly.
const END_EXPLICIT: i16 = 4;
const OFFSETS_EXPLICIT: i16 = 4;
/// The last version of TxnOffsetCommit with topic names.
const OFFSETS_BY_NAME: i16 = 5;
/// The last version of AddPartitionsToTxn for clients.
const ADD_PARTITIONS: i16 = 3;
/// The last version of Produce that requires AddPartitionsToTxn first.
pub(super) const PRODUCE_EXPLICIT: i16 = 11;

/// The transactional state of the producer.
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
    /// The producer id and epoch.
    identity: Identity,
    /// Whether the coordinator may know of the transaction, so that EndTxn is required.
    is_started: bool,
    /// Counts transactions, so that the sender can detect state left from an earlier one.
    number: u64,
    /// Whether an abort must bump the epoch.
    bump: bool,
    /// Whether the coordinator supports `transaction.version` 2, in which partitions are added implicitly.
    implicit: bool,
}

/// The transactions of one producer.
#[derive(Debug)]
pub(super) struct Transactions {
    id: Str,
    timeout: Duration,
    max_block: Duration,
    cluster: Cluster,
    state: Mutex<State>,
}

/// How to handle the error code of a response.
enum ResponseAction {
    Done,
    Retry { find_coordinator: bool, code: ErrorCode },
    Failed(TransactionError),
}

/// What the sender may do with a partition's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    Send,
    /// AddPartitionsToTxn must succeed first.
    AddPartitionFirst,
    Wait,
}

impl Transactions {
    pub(super) fn new(id: &str, timeout: Duration, max_block: Duration, cluster: Cluster) -> Transactions {
        let state = State {
            phase: Phase::Uninitialized,
            identity: Identity::NONE,
            is_started: false,
            number: 0,
            bump: false,
            implicit: false,
        };
        Transactions { id: id.into(), timeout, max_block, cluster, state: Mutex::new(state) }
    }

    /// The transactional id.
    pub(super) fn id(&self) -> &Str {
        &self.id
    }

    pub(super) fn identity(&self) -> Identity {
        self.state.lock().identity
    }

    /// Whether Produce requests add partitions to the transaction implicitly.
    pub(super) fn is_implicit(&self) -> bool {
        self.state.lock().implicit
    }

    /// Returns the number of the open transaction, or an error if no record may be sent.
    pub(super) fn check_send(&self) -> Result<u64, TransactionError> {
        let state = self.state.lock();
        match &state.phase {
            Phase::Open => Ok(state.number),
            phase => Err(phase.error_for("send")),
        }
    }

    /// Decides whether a partition's batches may be sent. `in_transaction` is true if the partition has been added.
    /// `number` is the transaction that the sender knows of. It waits if that is not the current one.
    pub(super) fn permission(&self, in_transaction: bool, number: u64) -> Permission {
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Open | Phase::Ending) || state.number != number {
            return Permission::Wait;
        }
        // The Produce request itself starts the transaction at the coordinator.
        if state.implicit {
            state.is_started = true;
        }
        if in_transaction || state.implicit { Permission::Send } else { Permission::AddPartitionFirst }
    }

    /// Records a batch failure. The transaction must then be aborted, unless the error is fatal to the producer.
    pub(super) fn failed(&self, code: Option<ErrorCode>, reason: &str) {
        use ErrorCode::{
            ClusterAuthorizationFailed, ProducerFenced, TransactionalIdAuthorizationFailed, UnsupportedVersion,
        };
        let mut state = self.state.lock();

        // A new transaction would meet these errors again.
        let fatal = code.filter(|code| {
            matches!(
                code,
                ProducerFenced | TransactionalIdAuthorizationFailed | ClusterAuthorizationFailed | UnsupportedVersion
            )
        });

        match (&state.phase, fatal) {
            (Phase::Fatal(..), _) => {}
            (_, Some(code)) => state.phase = Phase::Fatal(code, None),
            // The failed batch leaves a gap in the sequence numbers, so the abort must bump the epoch.
            _ => {
                state.bump = true;
                state.phase = Phase::Abortable(reason.to_owned());
            }
        }
    }

    /// The error that prevents sending, if there is one.
    pub(super) fn failure(&self) -> Option<TransactionError> {
        match &self.state.lock().phase {
            Phase::Abortable(reason) => Some(TransactionError::Abortable(reason.clone())),
            Phase::Fatal(code, message) => Some(TransactionError::Fatal { code: *code, message: message.clone() }),
            _ => None,
        }
    }

    /// Gets a producer id and epoch. This fences older producers with the same transactional id and ends their open
    /// transaction.
    /// Returns the identity and the number of the first transaction.
    pub(super) async fn init(&self) -> Result<(Identity, u64), TransactionError> {
        const CALL: &str = "init_transactions";
        match &self.state.lock().phase {
            Phase::Uninitialized => {}
            phase => return Err(phase.error_for(CALL)),
        }
        let identity = self.init_producer_id(CALL, Identity::NONE).await?;
        let mut state = self.state.lock();
        state.identity = identity;
        state.phase = Phase::Ready;
        state.number += 1;
        Ok((identity, state.number))
    }

    /// Sends InitProducerId. With `Identity::NONE` as `old`, it initializes the producer. With the current identity, it
    /// bumps the epoch (KIP-360).
    async fn init_producer_id(&self, call: &'static str, old: Identity) -> Result<Identity, TransactionError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            producer_id: old.id,
            producer_epoch: old.epoch,
            ..InitProducerIdRequest::default()
        };
        let response =
            self.request_coordinator(call, || (request.clone(), i16::MAX), |response| response.error_code).await?;
        Ok(Identity { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// Begins a transaction.
    pub(super) fn begin(&self) -> Result<(), TransactionError> {
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Ready => {
                state.phase = Phase::Open;
                state.is_started = false;
                Ok(())
            }
            phase => Err(phase.error_for("begin_transaction")),
        }
    }

    /// Closes the transaction to new records. On a commit, its buffered records are still sent.
    pub(super) fn begin_end(&self, commit: bool) -> Result<(), TransactionError> {
        let call = if commit { "commit_transaction" } else { "abort_transaction" };
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Open => {}
            // This retries a commit that timed out. It may have succeeded, so an abort is not allowed.
            Phase::Ending if commit => {}
            Phase::Aborting | Phase::Abortable(_) if !commit => {}
            phase => return Err(phase.error_for(call)),
        }

        if commit {
            state.phase = Phase::Ending;
        } else if state.phase == Phase::Open {
            // Dropping the batches that await a retry leaves a gap in the sequence numbers, which requires a new epoch.
            state.bump |= state.is_started && !state.implicit;
            state.phase = Phase::Aborting;
        }
        Ok(())
    }

    /// Ends the transaction. Returns the identity and the number of the next one.
    pub(super) async fn end(&self, committed: bool) -> Result<(Identity, u64), TransactionError> {
        let call = if committed { "commit_transaction" } else { "abort_transaction" };
        let (identity, is_started, bump, implicit) = {
            let state = self.state.lock();
            (state.identity, state.is_started, state.bump, state.implicit)
        };

        let mut next = identity;
        // After a failure, the abort is sent to the coordinator even if no partition is known to have been added
        // (KIP-890).
        if is_started || (implicit && !committed && bump) {
            let request = EndTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                committed,
                ..EndTxnRequest::default()
            };
            let at_most = if implicit { i16::MAX } else { END_EXPLICIT };
            let response =
                self.request_coordinator(call, || (request.clone(), at_most), |response| response.error_code).await?;
            // With `transaction.version` 2, the response has the next transaction's id and epoch. Older versions leave
            // -1.
            if response.producer_id >= 0 {
                next = Identity { id: response.producer_id, epoch: response.producer_epoch };
            }
        }

        // With `transaction.version` 2, EndTxn has already bumped the epoch.
        if !committed && bump && !implicit {
            // The transaction has ended. A retried abort must not send EndTxn again, because its epoch could be stale.
            self.state.lock().is_started = false;
            next = self.init_producer_id(call, identity).await?;
        }

        let mut state = self.state.lock();
        state.identity = next;
        state.phase = Phase::Ready;
        state.is_started = false;
        state.bump = false;
        state.number += 1;
        Ok((next, state.number))
    }

    /// Adds partitions to the transaction with AddPartitionsToTxn.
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

        // The coordinator may add the partitions even if its response is lost.
        self.state.lock().is_started = true;
        let first_error = |response: &wire::AddPartitionsToTxnResponse| {
            let results = response.results_by_topic_v3_and_below.iter();
            let mut codes =
                results.flat_map(|topic| &topic.results_by_partition).map(|result| result.partition_error_code);
            // OPERATION_NOT_ATTEMPTED only means that another partition failed. Report that partition's code.
            codes.find(|code| ![0, ErrorCode::OperationNotAttempted.code()].contains(code)).unwrap_or(0)
        };
        // Errors name `send`, because that is the call that has caused this request.
        self.request_coordinator("send", || (request.clone(), ADD_PARTITIONS), first_error).await.map(drop)
    }

    /// Adds a group's offsets to the transaction.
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
                phase => return Err(phase.error_for(CALL)),
            }
            // The coordinator may learn of the transaction even if a response below is lost.
            state.is_started = true;
            (state.identity, state.implicit)
        };

        // The older protocol first adds the group's offsets partition to the transaction.
        if !implicit {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                group_id: (&group.group_id).into(),
                ..AddOffsetsToTxnRequest::default()
            };
            self.request_coordinator(CALL, || (request.clone(), i16::MAX), |response| response.error_code).await?;
        }

        // The group coordinator rejects a stale generation or member id, which fences a consumer that has lost its
        // partitions (KIP-447).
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

        // Version 5 adds the offsets partition implicitly, so the older protocol must not use it. Later versions name
        // topics by their ids, which `offsets` lacks.
        let at_most = if implicit { OFFSETS_BY_NAME } else { OFFSETS_EXPLICIT };
        let first_error = |response: &wire::TxnOffsetCommitResponse| {
            let mut codes =
                response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or(0)
        };

        // TxnOffsetCommit goes to the group coordinator, not to the transaction coordinator.
        let coordinator_key = (CoordinatorKind::Group, group.group_id.as_str());
        self.request_with_retries(CALL, coordinator_key, || (request.clone(), at_most), first_error).await.map(drop)
    }

    /// Like `request_with_retries`, for the transaction coordinator.
    async fn request_coordinator<R: Request>(
        &self,
        call: &'static str,
        build: impl Fn() -> (R, i16),
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, TransactionError> {
        self.request_with_retries(call, (CoordinatorKind::Transaction, self.id.as_str()), build, code).await
    }

    /// Retries a coordinator request until it succeeds, fails with a non-retriable error or exceeds `max.block.ms`.
    ///
    /// `call` names the producer's method in errors. `build` returns the request and its highest allowed version, where
    /// `i16::MAX` is no limit. `code` extracts a response's error code.
    async fn request_with_retries<R: Request>(
        &self,
        call: &'static str,
        (kind, key): (CoordinatorKind, &str),
        build: impl Fn() -> (R, i16),
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, TransactionError> {
        let deadline = Instant::now() + self.max_block;
        let mut failures = 0;
        loop {
            // `Err(Ok(..))` is a request without a response, and `Err(Err(..))` is an error code from FindCoordinator.
            let last_error = match self.attempt(kind, key, deadline, &build).await {
                Err(Ok(error)) if !error.is_retriable() => {
                    let code = error.code().unwrap_or(ErrorCode::UnknownServerError);
                    return Err(self.fail(TransactionError::Fatal { code, message: Some(error.to_string()) }));
                }
                Err(Ok(error)) => {
                    // The coordinator may have moved, so the next attempt looks it up again.
                    self.cluster.invalidate_coordinator(kind, key);
                    error.to_string()
                }
                Err(Err((code, message))) if !code.is_retriable() => {
                    return Err(self.fail(TransactionError::Fatal { code, message }));
                }
                Err(Err((code, _))) => code.to_string(),
                Ok(response) => match classify(ErrorCode::from_code(code(&response)), call) {
                    ResponseAction::Done => return Ok(response),
                    ResponseAction::Failed(error) => return Err(self.fail(error)),
                    ResponseAction::Retry { find_coordinator, code } => {
                        if find_coordinator {
                            self.cluster.invalidate_coordinator(kind, key);
                        }
                        code.to_string()
                    }
                },
            };

            failures += 1;
            let next = Instant::now() + self.cluster.retry_backoff(failures);
            if next >= deadline {
                return Err(TransactionError::TimedOut { call, after: self.max_block, last: last_error });
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Finds the coordinator and sends the request once. The error is itself a `Result`: `Ok` has a request error, and
    /// `Err` has the error code and message of FindCoordinator.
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
            // A cluster without the feature has level 0, the oldest protocol.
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
        connection.request_version(version, &request, timeout).await.map_err(Ok)
    }

    /// Applies an error to the state, and returns it.
    fn fail(&self, error: TransactionError) -> TransactionError {
        let mut state = self.state.lock();
        match &error {
            TransactionError::Fatal { code, message } => state.phase = Phase::Fatal(*code, message.clone()),
            TransactionError::Abortable(reason) => {
                state.bump = true;
                state.phase = Phase::Abortable(reason.clone());
            }
            // These leave the phase as it is, so that the call can be repeated.
            TransactionError::WrongState { .. } | TransactionError::TimedOut { .. } => {}
        }
        error
    }
}

impl Phase {
    /// The error for a call of the method `call` that this phase does not allow.
    fn error_for(&self, call: &'static str) -> TransactionError {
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

/// Decides what a coordinator's error code means for the method `call`.
fn classify(code: ErrorCode, call: &'static str) -> ResponseAction {
    use ErrorCode::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedInstanceId,
        GroupAuthorizationFailed, IllegalGeneration, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState,
        NotCoordinator, OperationNotAttempted, ProducerFenced, TopicAuthorizationFailed, TransactionAbortable,
        TransactionalIdAuthorizationFailed, UnknownMemberId, UnknownProducerId, UnsupportedVersion,
    };

    let fatal = |code| ResponseAction::Failed(TransactionError::Fatal { code, message: None });
    match code {
        ErrorCode::None => ResponseAction::Done,
        NotCoordinator | CoordinatorNotAvailable => ResponseAction::Retry { find_coordinator: true, code },
        CoordinatorLoadInProgress | ConcurrentTransactions => ResponseAction::Retry { find_coordinator: false, code },
        // Older versions report fencing as INVALID_PRODUCER_EPOCH.
        ProducerFenced | InvalidProducerEpoch => fatal(ProducerFenced),
        TransactionalIdAuthorizationFailed | InvalidTxnState | InvalidProducerIdMapping | UnsupportedVersion => {
            fatal(code)
        }
        _ if code.is_retriable() => ResponseAction::Retry { find_coordinator: false, code },
        // These fail only the current transaction. The producer can continue after an abort.
        TransactionAbortable
        | TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | FencedInstanceId
        | UnknownMemberId
        | IllegalGeneration
        | OperationNotAttempted
        | UnknownProducerId => ResponseAction::Failed(TransactionError::Abortable(format!("{call}: {code}"))),
        _ => fatal(code),
    }
}

/// Groups the offsets by topic for TxnOffsetCommit. An unknown leader epoch is sent as -1.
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
