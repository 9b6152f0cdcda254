//! The single, fenced writer.
//!
//! All registries of a topic share one transactional id. A registry becomes the writer by initializing a producer with
//! it, which fences the previous writer and aborts its open transaction. It then announces itself in a NOOP record and
//! reads up to that record. From there on its state is the latest for as long as its transactions commit.
//!
//! There is no election and no heartbeat. A registry forwards a write to the announced writer, and takes over if that
//! one does not respond. The announcement is only a hint: safety rests on the fencing alone.

use std::sync::Arc;
use std::time::Duration;

use activity::history;
use http_server::access::Origin;
use http_server::{Caller, HttpError};
use serde_json::Value;
use types::Backoff;
use vltava_client::{ErrorCode, Producer, ProducerConfig, ProducerRecord, SendError, TransactionError};

use super::reader::{CLUSTER_HEADER, REQUEST_TIMEOUT, Snapshot, WRITER_HEADER};
use super::{Store, store_failed, topic};
use crate::changes;
use crate::decide::{self, Command, Decision};
use crate::error::{Code, Result};
use crate::records::{Change, Key, Record, to_json};
use crate::state::State;

/// The time for a write, including its wait for earlier writes and a change of the writer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The bounds of the random pause after an attempt that met another writer.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

enum Failure {
    /// Another registry has become the writer.
    Fenced,
    Other(HttpError),
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Failure {
        Failure::Other(error)
    }
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Failure {
        SendError::from(error).into()
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Failure {
        use ErrorCode::*;
        match error.code() {
            // The coordinator also forgets a producer that has been idle for `transactional.id.expiration.ms`.
            Some(
                ProducerFenced
                | InvalidProducerEpoch
                | InvalidTxnState
                | InvalidProducerIdMapping
                | TransactionAbortable,
            ) => Failure::Fenced,
            Some(MessageTooLarge) => {
                Code::TooLarge.with(format!("The record is too large for the topic: {error}")).into()
            }
            Some(RequestTimedOut) => timed_out(&error).into(),
            _ => store_failed(error).into(),
        }
    }
}

fn timed_out(cause: &dyn std::fmt::Display) -> HttpError {
    Code::TimedOut.with(format!("The write timed out and may or may not have been applied: {cause}"))
}

impl Store {
    /// Carries out a command that `caller` is authorized for, here or at the writer.
    pub(crate) async fn write(&self, caller: &Caller, origin: &Origin, command: Command) -> Result<Value> {
        let attempts = self.write_with_retries(caller, origin, Arc::new(command));
        let outcome =
            tokio::time::timeout(WRITE_TIMEOUT, attempts).await.unwrap_or_else(|error| Err(timed_out(&error)));
        // `written` gives the outcome to the monitor of the topic's health. `attempt` and `write_here` report the
        // successes, because a command that writes nothing says nothing about the topic.
        if outcome.is_err() {
            self.monitor.written(&outcome);
        }
        outcome
    }

    /// Carries out a command that another registry has forwarded. It never makes this one the writer.
    pub(crate) async fn write_forwarded(&self, origin: &Origin, command: Command) -> Result<Value> {
        let command = Arc::new(command);
        // `None`: there is no earlier decision to reuse. Without a producer, `write_here` fails with `Fenced`.
        let attempt = async { self.write_here(&mut *self.producer.lock().await, origin, &command, None).await };
        match tokio::time::timeout(WRITE_TIMEOUT, attempt).await.map_err(|error| timed_out(&error))? {
            Ok(response) => Ok(response),
            Err(Failure::Fenced) => Err(Code::NotTheWriter.with("This registry is not the writer.")),
            Err(Failure::Other(error)) => Err(error),
        }
    }

    /// Repeats `attempt` while it meets another writer. The caller's timeout ends the loop.
    async fn write_with_retries(&self, caller: &Caller, origin: &Origin, command: Arc<Command>) -> Result<Value> {
        let backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut failures = 0;
        loop {
            match self.attempt(caller, origin, &command).await {
                Ok(response) => return Ok(response),
                Err(Failure::Other(error)) => return Err(error),
                Err(Failure::Fenced) => failures += 1,
            }
            // Two registries that retry at nearly the same time fence each other again, so all of the delay is random.
            let [fraction] = runtime::random_bytes();
            tokio::time::sleep(backoff.exact_delay(failures) * u32::from(fraction) / u32::from(u8::MAX)).await;
        }
    }

    /// One attempt: forwards the command to the announced writer, or else becomes the writer and commits it. `Fenced`
    /// makes the caller try again.
    /// `caller` is the authenticated client, and `origin` is its user, address and client name for the change history.
    async fn attempt(
        &self,
        caller: &Caller,
        origin: &Origin,
        command: &Arc<Command>,
    ) -> std::result::Result<Value, Failure> {
        // The snapshot has the state from the topic's records, and the writer and the cluster of the last announcement.
        // A command that fails or writes nothing on this state needs neither the writer nor a write to the topic.
        let Snapshot { state, writer, writer_cluster, .. } = self.reader.latest().await?;
        let decision = self.decide(&state, command).await?;
        if decision.records.is_empty() {
            return Ok(decision.response);
        }

        let own_cluster = self.own_cluster().await?;
        // A mirrored topic has the announcements of another cluster's writer, which must never get this cluster's
        // writes. Earlier versions announce no cluster. Taking over from them is safe wherever they run, so only a
        // registry that is not eligible to be the writer forwards to them.
        let is_local = writer_cluster.map_or(!self.config.is_writer_eligible, |id| *id == *own_cluster);
        let other_writer = writer.as_ref().filter(|writer| is_local && **writer != self.instance);
        let forwarding_error = match other_writer {
            // The inner result is the writer's response. After the outer error there is none, and this registry takes
            // over if it is eligible.
            Some(other_writer) => match self.forward(other_writer, caller, origin, command).await {
                Ok(outcome) => {
                    self.monitor.written(&outcome);
                    return Ok(outcome?);
                }
                Err(error) => Some(error),
            },
            None => None,
        };

        // The lock admits one write at a time. The topic is read again, because the forwarding and the wait for the
        // lock take time.
        let mut producer = self.producer.lock().await;
        let latest = self.reader.latest().await?;
        // Another registry has announced itself meanwhile. Try again with that one, instead of fencing it.
        if latest.writer != writer && latest.writer.as_ref() != Some(&self.instance) {
            return Err(Failure::Fenced);
        }

        // This registry is the writer only if it has a producer and the last announcement is its own.
        if producer.is_none() || latest.writer.as_ref() != Some(&self.instance) {
            if !self.config.is_writer_eligible {
                let unknown =
                    || Code::NoWriter.with("No registry is the writer, and leader.eligibility is false here.");
                return Err(forwarding_error.unwrap_or_else(unknown).into());
            }
            // Drop the old producer first, so that a takeover that fails leaves none.
            *producer = None;
            *producer = Some(self.take_over(latest.has_topic).await?);
            let reason = forwarding_error.map_or_else(|| "no other writer is known".to_owned(), |error| error.message);
            tracing::info!(topic = self.config.topic, reason, "became the Schema Registry's writer");
        }

        self.write_here(&mut producer, origin, command, Some((state, decision))).await
    }

    /// The cluster's id. It is empty if the brokers do not have DescribeCluster.
    async fn own_cluster(&self) -> Result<&str> {
        if let Some(id) = self.cluster_id.get() {
            return Ok(id);
        }
        // `false` leaves out fenced brokers. Only the id is needed.
        let id = match self.admin()?.describe_cluster(false).await {
            Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => String::new(),
            described => described.map_err(store_failed)?.cluster_id,
        };
        Ok(self.cluster_id.get_or_init(|| id).as_str())
    }

    /// The records that a command writes on this state, and its response. It does no I/O, and runs off the async
    /// threads.
    async fn decide(&self, state: &Arc<State>, command: &Arc<Command>) -> Result<Decision> {
        let state = state.clone();
        let defaults = self.config.defaults;
        let command = command.clone();
        self.compute(move || decide::decide(&state, defaults, &command)).await
    }

    /// Decides on the latest state and commits. `earlier` is reused if the state has not changed since.
    /// `slot` has the producer while this registry is the writer.
    async fn write_here(
        &self,
        slot: &mut Option<Producer>,
        origin: &Origin,
        command: &Arc<Command>,
        earlier: Option<(Arc<State>, Decision)>,
    ) -> std::result::Result<Value, Failure> {
        if slot.is_none() {
            return Err(Failure::Fenced);
        }

        let Snapshot { state, has_topic, .. } = self.reader.latest().await?;
        // A broker with stale metadata can report that the topic is missing. The empty state would give out id 1 again.
        if !has_topic {
            return Err(Failure::Fenced);
        }

        let mut decision = match earlier {
            Some((earlier_state, decision)) if Arc::ptr_eq(&earlier_state, &state) => decision,
            _ => self.decide(&state, command).await?,
        };

        // Before a registration assigns an id, skip the ids that a restore or a failover may have lost. The decision is
        // then made again, with the raised ids.
        if matches!(**command, Command::Register { .. }) && !decision.records.is_empty() {
            let skip = self.skip_lost_ids(&state).await?;
            if !skip.is_empty() {
                // As below, the slot stays empty if the commit fails. These records have no headers and no entry in the
                // change history.
                let producer = slot.take().ok_or(Failure::Fenced)?;
                let snapshot = self.commit(&producer, &skip, &[], None).await?;
                *slot = Some(producer);
                decision = self.decide(&snapshot.state, command).await?;
            }
        }

        if !decision.records.is_empty() {
            // If the commit fails or is cancelled, its outcome is unknown. The slot then stays empty, and the next
            // write takes over again, which completes or aborts the transaction.
            let producer = slot.take().ok_or(Failure::Fenced)?;
            let change = changes::made(origin, &state, command, &decision.records);
            self.commit(&producer, &decision.records, &[], change).await?;
            self.monitor.written(&Ok(()));
            *slot = Some(producer);
        }
        Ok(decision.response)
    }

    /// Becomes the writer: creates the topic if it is missing, fences the previous writer and announces itself.
    async fn take_over(&self, mut has_topic: bool) -> std::result::Result<Producer, Failure> {
        if !has_topic {
            topic::create(self.admin()?, &self.config).await?;
        }
        // The reader validates the topic before anything is written to it.
        while !has_topic {
            tokio::time::sleep(MIN_BACKOFF).await;
            has_topic = self.reader.latest().await?.has_topic;
        }

        let config = ProducerConfig::new(self.config.client.clone())
            .transactional_id(self.config.transactional_id.clone())
            .transaction_timeout(WRITE_TIMEOUT)
            .max_block(2 * REQUEST_TIMEOUT);
        let producer = Producer::new(config).map_err(store_failed)?;
        producer.init_transactions().await?;

        let announcement = [Record::new(Key::Noop, Change::Tombstone)];
        let instance = to_json(&self.instance);
        let cluster = self.own_cluster().await?.as_bytes();
        let headers = [(WRITER_HEADER, Some(&instance[..])), (CLUSTER_HEADER, Some(cluster))];
        let snapshot = self.commit(&producer, &announcement, &headers, None).await?;

        // The repairs delete the records of deleted keys that another registry has left in the topic.
        let repairs = self.compute(move || Ok(decide::repairs(&snapshot.state))).await?;
        if !repairs.is_empty() {
            self.commit(&producer, &repairs, &[], None).await?;
        }
        Ok(producer)
    }

    /// Writes records in one transaction, and returns when the reader has applied them. Every other registry that
    /// catches up afterwards finds them too, because the last stable offset has passed them.
    ///
    /// Only the registry that commits a `change` reports it, so a forwarded request is reported once.
    async fn commit(
        &self,
        producer: &Producer,
        records: &[Record],
        headers: &[(&str, Option<&[u8]>)],
        change: Option<history::Change>,
    ) -> std::result::Result<Snapshot, Failure> {
        producer.begin_transaction()?;
        let mut deliveries = Vec::new();
        for (key, value) in records.iter().map(Record::encode) {
            let record = ProducerRecord::to(&self.config.topic).partition(0).key(&key).headers(headers);
            deliveries.push(producer.send(ProducerRecord { value: value.as_deref(), ..record }).await?);
        }

        producer.flush().await;
        let mut last = None;
        for delivery in deliveries {
            last = delivery.await?.offset;
        }
        // A broker may omit the offset of a batch that it had already. Taking over again aborts the transaction.
        let last = last.ok_or(Failure::Fenced)?;

        // The entry in the change history is begun before the commit, and marked as done after it.
        let pending = change.map(|change| self.reporter.begin(change));
        producer.commit_transaction().await?;
        if let Some(pending) = pending {
            pending.done();
        }
        Ok(self.reader.read_up_to(Some(last + 1)).await?)
    }
}
