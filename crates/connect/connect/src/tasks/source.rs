//! The loop of a source task: poll, send, and pass on what has been delivered and stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Delivered, Error, ErrorKind, Result, SourceBatch, SourceTask, Task};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use vltava_client::{Admin, AdminConfig, Producer, RecordMetadata};

use super::at_least_once::AtLeastOnce;
use super::control::{Control, until};
use super::errors::{Attempts, ErrorHandler};
use super::exactly_once::{self, ExactlyOnce};
use super::host::{Services, Start, StoredOffsets};
use super::output_topics::OutputTopics;
use super::sender::{Sender, max_bytes_in_flight};
use super::{Target, TaskState};
use crate::metrics::ClientKind;
use crate::offsets::topic_ids::TopicIds;
use crate::offsets::{Change, canonical};
use crate::stall::KAFKA_STALL_TIMEOUT;

/// How long a stopping task's `poll` may ignore the interruption before it is cancelled.
const POLL_STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a failed task may take to store its offsets, and again to stop.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// After a retriable error, a `poll` counts as a success once it has lasted twice as long as the failed one plus this
/// margin. It is then taken to be waiting for data.
const RECOVERY_MARGIN: Duration = Duration::from_secs(3);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(120);

/// Something that the loop passes on to the task, or that ends it. The limit on bytes in flight bounds their number.
pub(super) enum Notice {
    /// A ticket, which is the source's number for a batch, and where each record of that batch was written.
    Delivered(u64, Vec<Option<Delivered>>),
    /// A ticket, and the number of its records, for a batch whose positions in Kafka were not kept.
    DeliveredUntracked(u64, usize),
    /// The offsets of all batches up to this ticket are stored.
    Stored(u64),
    Failed(Error),
}

/// The offsets that wait to be stored: the latest of each source partition.
#[derive(Default)]
pub(super) struct PendingOffsets(BTreeMap<String, Change>);

impl PendingOffsets {
    pub fn add(&mut self, changes: Vec<Change>) {
        self.0.extend(changes.into_iter().map(|change| (canonical(&change.0), change)));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn take(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.0).into_values().collect()
    }
}

/// Where a record was written. `None` if the broker has reported no offset, as with `acks=0`.
pub(super) fn delivered(metadata: &RecordMetadata) -> Option<Delivered> {
    Some(Delivered { partition: metadata.partition.partition, offset: metadata.offset? })
}

/// What both delivery guarantees work with.
pub(super) struct Shared {
    pub producer: Producer,
    pub max_bytes_in_flight: usize,
    pub outputs: Arc<OutputTopics>,
    pub offsets: Arc<StoredOffsets>,
    pub errors: Arc<ErrorHandler>,
    pub control: Arc<Control>,
    pub notices: mpsc::UnboundedSender<Notice>,
}

impl Shared {
    pub fn notify(&self, notice: Notice) {
        // The send fails only if the loop has ended.
        let _ = self.notices.send(notice);
    }
}

enum Guarantee {
    AtLeastOnce(AtLeastOnce),
    ExactlyOnce(ExactlyOnce),
}

pub(super) struct Source {
    /// `None` after its `poll` was cancelled.
    task: Option<Box<dyn SourceTask>>,
    sender: Sender,
    guarantee: Guarantee,
    notices: mpsc::UnboundedReceiver<Notice>,
    /// The notice that has interrupted the last poll.
    first_notice: Option<Notice>,
    /// True while the loop wants the task's `poll` to return.
    interrupt: watch::Sender<bool>,
    outputs: Arc<OutputTopics>,
    errors: Arc<ErrorHandler>,
    control: Arc<Control>,
    /// Whether the plug-in's `poll` has failed. Its errors may be about another cluster.
    has_plugin_failed: bool,
    _id_comparison: AbortOnDropHandle<()>,
}

impl Source {
    /// Starts the producer, opens the connector's stored offsets, and then starts the plug-in's task. `start` has the
    /// task's configuration (`spec`), the worker's settings and stores (`environment`), and the `control` through which
    /// the worker pauses or stops the task.
    pub async fn start(start: Start) -> Result<Source> {
        let environment = &start.environment;
        let spec = &start.spec;
        let control = start.control.clone();
        let config = environment.settings.producer_config(spec, "connector-producer")?;
        let max_bytes_in_flight = max_bytes_in_flight(&config);
        // A task that waits for Kafka longer than this is reported as stalled. A record may first wait for `linger.ms`.
        let stall_timeout = KAFKA_STALL_TIMEOUT + config.linger;
        // This client finds the cause of a stall on connections of its own, where no Produce request is in the way.
        let prober = Admin::new(AdminConfig::new(config.client.clone())).map_err(Error::fatal)?;

        let producer = match environment.settings.exactly_once {
            true => exactly_once::producer(&start, config).await?,
            // The task skips each record that fails, so a valid one must not fail together with its batch.
            false if ErrorHandler::tolerates(&start) => {
                Producer::isolating_invalid_records(config).map_err(Error::fatal)?
            }
            false => Producer::new(config).map_err(Error::fatal)?,
        };
        // This includes the producer's traffic in the worker's metrics.
        environment.settings.clients.add(ClientKind::Producer, producer.admin().traffic());

        // With exactly-once, the new producer has fenced the previous one by now, so that one's open transaction cannot
        // keep the reader of the offsets waiting.
        let offsets = match environment.open_offsets(&spec.connector, &spec.properties).await {
            Ok(offsets) => offsets,
            Err(error) => return Err(super::denial::explain_offsets(error, &start, &producer.admin()).await),
        };
        // This is the id of the cluster's last restore or failover, if that may have lost records which the stored
        // offsets have passed. The plug-in gets it, so that it can read its source again.
        let loss_id = Box::pin(start.review_loss(&offsets)).await?;
        let offsets = Arc::new(StoredOffsets::new(offsets));

        // The dead letter queue uses the task's producer, so that it is part of the task's transactions.
        let errors = ErrorHandler::start(&start, Some(&producer)).await?;
        // `outputs` tracks the topics that the task writes to, and reports stalls. `sender` transforms and encodes the
        // records, and gives them to the producer.
        let plugin_repairs = start.connector.handles_lost_records(&start.context.config);
        let outputs =
            Arc::new(OutputTopics::new(producer.admin(), prober, control.clone(), stall_timeout, plugin_repairs));
        let sender = Sender::new(&start, producer.clone(), errors.clone(), outputs.clone())?;

        let (notifier, notices) = mpsc::unbounded_channel();
        let shared = Shared {
            producer,
            max_bytes_in_flight,
            outputs: outputs.clone(),
            offsets: offsets.clone(),
            errors: errors.clone(),
            control: control.clone(),
            notices: notifier,
        };
        let guarantee = match environment.settings.exactly_once {
            true => Guarantee::ExactlyOnce(ExactlyOnce::new(&start, shared)),
            false => Guarantee::AtLeastOnce(AtLeastOnce::new(environment.settings.commit_interval, shared)),
        };

        let (interrupt, interrupted) = watch::channel(false);
        let services = Services::Source { offsets, interrupt: interrupted, loss_id, outputs: outputs.clone() };
        let Task::Source(task) = start.task(errors.clone(), services).await? else {
            return Err(Error::fatal("the source connector started a sink task"));
        };

        let ids = TopicIds::of(&environment.offsets, &spec.connector);
        // The ids of the output topics are kept in the offset store. A changed id shows that a topic was deleted and
        // created again, and so lacks the source's earlier records. The comparison runs until the `Source` is dropped.
        let id_comparison = tokio::spawn(outputs.clone().keep_comparing_ids(ids));
        Ok(Source {
            task: Some(task),
            sender,
            guarantee,
            notices,
            first_notice: None,
            interrupt,
            outputs,
            errors,
            control,
            has_plugin_failed: false,
            _id_comparison: AbortOnDropHandle::new(id_comparison),
        })
    }

    /// Runs until the task fails or receives a request to stop.
    pub async fn run(mut self) -> Result<()> {
        let mut outcome = self.poll_and_send().await;
        match outcome {
            Ok(()) => outcome = self.commit().await,
            // Storing the offsets of the delivered records keeps the next start from writing them again.
            Err(_) => drop(tokio::time::timeout(CLEANUP_TIMEOUT, self.commit_delivered()).await),
        }
        if let Guarantee::ExactlyOnce(transactions) = &mut self.guarantee {
            let _ = tokio::time::timeout(CLEANUP_TIMEOUT, transactions.abort()).await;
        }
        // `active` counts the records that wait for their acknowledgement.
        self.control.metrics.active.set(0);
        if let Some(task) = &mut self.task {
            let _ = tokio::time::timeout(CLEANUP_TIMEOUT, task.stop()).await;
        }
        match outcome {
            // A denial that Kafka has sent to the worker's producer gets the missing ACL in its message.
            Err(error) if !self.has_plugin_failed => {
                let admin = self.sender.producer().admin();
                Err(Box::pin(super::denial::explain(error, "producer", &admin, &self.control.monitor)).await)
            }
            outcome => outcome,
        }
    }

    /// Polls the task and sends its batches, until it fails or is asked to stop.
    async fn poll_and_send(&mut self) -> Result<()> {
        let mut attempts = Attempts::default();
        let control = self.control.clone();
        let errors = self.errors.clone();
        // After a retriable error: how long the next poll must last without one to count as a success.
        let mut recovery_time = None;
        let interrupt = self.interrupt.clone();
        let outputs = self.outputs.clone();

        loop {
            self.pass_notices().await?;
            // The target is the state that the worker has requested for the task.
            let target = self.control.target();
            // A transaction that the connector ends would time out during a pause, so the pause waits for its end.
            let may_pause = !matches!(&self.guarantee, Guarantee::ExactlyOnce(exact) if exact.waits_for_connector());
            if target == Target::Stop || self.task.is_none() {
                return Ok(());
            } else if target.pauses() && may_pause {
                self.commit().await?;
                // A paused task waits for nothing, so it is neither stalled nor waiting for an offline input topic.
                attempts.stall.succeeded();
                control.monitor.set_offline_input(None);
                self.control.report_pause(target);
                if !self.control.changed(target).await.pauses() {
                    self.control.set_state(TaskState::Running);
                }
                continue;
            }

            let began = Instant::now();
            // An idle source that has reconnected returns nothing, so a poll that lasts long enough counts as a
            // success. `until(None)` never completes.
            let recovery = async {
                until(recovery_time.take().map(|time| began + time)).await;
                errors.call_succeeded(&mut attempts);
                std::future::pending().await
            };
            // `watch_poll` reports the task as stalled while a poll hangs.
            let polled = tokio::select! {
                biased;
                polled = self.poll(target) => polled,
                never = recovery => never,
                never = control.monitor.watch_poll(&interrupt) => match never {},
            };

            let batch = match polled {
                Err(error) if error.kind == ErrorKind::Retriable => {
                    recovery_time = Some((began.elapsed() * 2 + RECOVERY_MARGIN).min(MAX_RECOVERY_TIME));
                    let delay = self.errors.call_failed(&error, &mut attempts);
                    // The wait before the retry ends early at a pause or a stop.
                    let _ = tokio::time::timeout(delay, self.control.changed(target)).await;
                    // The empty batch still lets a transaction that is due commit.
                    SourceBatch::default()
                }
                outcome => {
                    self.has_plugin_failed |= outcome.is_err();
                    outcome.inspect(|_| self.errors.call_succeeded(&mut attempts))?
                }
            };

            if !batch.records.is_empty() {
                control.metrics.batch_times.record_since(began);
            }
            // `watch` reports the task as stalled while Kafka takes too long.
            outputs.watch(self.send(batch)).await?;
            // A busy source must not keep its thread from the producer and from other tasks.
            tokio::task::yield_now().await;
        }
    }

    /// Polls the task, and interrupts it when the loop has something else to do.
    async fn poll(&mut self, target: Target) -> Result<SourceBatch> {
        let Some(task) = &mut self.task else { return Ok(SourceBatch::default()) };
        // An open transaction with an interval must commit at this time, so the poll is interrupted then.
        let deadline = match &self.guarantee {
            Guarantee::ExactlyOnce(transactions) => transactions.deadline(),
            Guarantee::AtLeastOnce(_) => None,
        };
        let mut polling = task.poll();
        tokio::select! {
            biased;
            batch = &mut polling => return batch,
            Some(notice) = self.notices.recv() => self.first_notice = Some(notice),
            _ = self.control.changed(target) => {}
            () = until(deadline) => {}
        }

        // A cancelled `poll` could lose records, so the task is asked to return. Only after a request to stop is it
        // cancelled, and the task is then dropped.
        self.interrupt.send_replace(true);
        let outcome = tokio::select! {
            biased;
            batch = polling => Some(batch),
            () = async { self.control.stopped().await; tokio::time::sleep(POLL_STOP_TIMEOUT).await } => None,
        };
        self.interrupt.send_replace(false);
        outcome.unwrap_or_else(|| {
            self.task = None;
            Ok(SourceBatch::default())
        })
    }

    /// Gives a batch to the producer, and then to the part that stores its offsets.
    async fn send(&mut self, batch: SourceBatch) -> Result<()> {
        let is_empty = batch.records.is_empty() && batch.offsets.is_empty() && batch.ticket.is_none();
        match &mut self.guarantee {
            Guarantee::AtLeastOnce(_) if is_empty => Ok(()),
            Guarantee::AtLeastOnce(acknowledger) => {
                let sent = self.sender.send(batch).await?;
                acknowledger.add(sent).await;
                Ok(())
            }
            Guarantee::ExactlyOnce(transactions) => {
                // An empty batch begins no transaction, but it may end the open one.
                if !is_empty {
                    transactions.begin()?;
                }
                let sent = self.sender.send(batch).await?;
                transactions.add(sent).await
            }
        }
    }

    /// Waits for the records in flight and stores their offsets.
    async fn commit(&mut self) -> Result<()> {
        match &mut self.guarantee {
            Guarantee::AtLeastOnce(acknowledger) => acknowledger.flush().await,
            // Only the connector may end this transaction. If the task stops, `run` aborts it.
            Guarantee::ExactlyOnce(transactions) if transactions.waits_for_connector() => {}
            Guarantee::ExactlyOnce(transactions) => {
                self.outputs.watch(transactions.commit()).await?;
            }
        }
        self.pass_notices().await
    }

    /// After a failure, a transaction may hold a part of a batch, so it is not committed.
    async fn commit_delivered(&mut self) {
        if let Guarantee::AtLeastOnce(acknowledger) = &mut self.guarantee {
            acknowledger.flush().await;
        }
        // Without the notices, a source that acknowledges messages to its server would get them again after each
        // restart.
        // The failure that has ended the task is the one to report.
        let _ = self.pass_notices().await;
    }

    /// Passes the waiting notices to the task. It fails at a notice of a failure, or if the task fails for good.
    async fn pass_notices(&mut self) -> Result<()> {
        loop {
            let notice = match self.first_notice.take().map_or_else(|| self.notices.try_recv(), Ok) {
                Ok(notice) => notice,
                Err(mpsc::error::TryRecvError::Empty) => return Ok(()),
                Err(mpsc::error::TryRecvError::Disconnected) => {
                    return Err(Error::failed("the offset writer has ended"));
                }
            };
            let outcome = match (notice, &mut self.task) {
                (Notice::Failed(error), _) => return Err(error),
                (_, None) => Ok(()),
                (Notice::Delivered(ticket, records), Some(task)) => task.delivered(ticket, &records).await,
                (Notice::DeliveredUntracked(ticket, count), Some(task)) => {
                    task.delivered(ticket, &vec![None; count]).await
                }
                (Notice::Stored(ticket), Some(task)) => task.stored(ticket).await,
            };
            match outcome {
                Err(error) if error.kind == ErrorKind::Retriable => {
                    self.errors.warn(&error.message, "the task could not acknowledge a batch to its source");
                }
                outcome => outcome?,
            }
        }
    }
}
