//! Handles the producer's commands and the results of the tasks that the sender spawned.
//!
//! A window holds a partition's batches that are in flight or await a retry, and refers to its queue of unsent ones.

use std::collections::VecDeque;
use std::fmt::Display;

use types::{NodeId, TopicPartition};

use super::{Command, Event, Link, Sender};
use crate::connection::ConnectError;
use crate::long_wait;
use crate::producer::delivery::BatchOutcome;
use crate::producer::error::SendError;
use crate::producer::identity::InitProducerIdError;
use crate::producer::window::BatchState;

impl Sender {
    /// Applies the result of a spawned task: a connection attempt, InitProducerId or AddPartitionsToTxn. The identity
    /// that InitProducerId returns is the producer id and epoch. The sender sets an `is_…` flag while such a request is
    /// in flight, so that it does not start a second one.
    pub(super) fn handle_event(&mut self, event: Event) {
        match event {
            Event::Connected(node, outcome) => {
                let link = match outcome {
                    Ok(connection) => Link::Up(connection),
                    Err(error) => {
                        tracing::debug!(node, %error, "cannot reach a partition leader");
                        self.record_connect_error(node, &error);
                        self.report("connect to a partition leader", &error);
                        // The partitions may have moved to another leader, so this requests fresh metadata.
                        self.shared.cluster.refresh();
                        Link::Down
                    }
                };
                if let Some(leader) = self.leaders.get_mut(&node) {
                    leader.link = link;
                }
            }
            Event::Identity(Ok(identity)) => {
                self.is_requesting_identity = false;
                self.identity = Some(identity);
            }
            // The sender still has no identity, so its loop requests one again.
            Event::Identity(Err(error)) if error.is_retriable() => {
                self.is_requesting_identity = false;
                match &error {
                    InitProducerIdError::Request(error) => self.report("get a producer id", error),
                    InitProducerIdError::Rejected(code) => self.report("get a producer id", code),
                }
            }
            // No batch can be sent without a producer id.
            Event::Identity(Err(error)) => {
                self.is_requesting_identity = false;
                self.fail_waiting(&|partition| match &error {
                    InitProducerIdError::Request(error) => SendError::Request { partition, error: error.clone() },
                    InitProducerIdError::Rejected(code) => SendError::Refused { partition, code: *code, message: None },
                });
            }
            // `window_ids` are the partitions that AddPartitionsToTxn was to add, as indices into `windows`. Their
            // batches may be sent once `in_transaction` is set. A failure fails the transaction, and with it all
            // waiting batches.
            Event::Added(window_ids, outcome) => {
                self.is_adding_partitions = false;
                match outcome {
                    Ok(()) => window_ids.iter().for_each(|&window_id| self.windows[window_id].in_transaction = true),
                    Err(error) => {
                        if let Some(transactions) = &self.shared.transactions {
                            transactions.failed(error.code(), &error.to_string());
                        }
                        self.fail_waiting(&|_| error.clone().into());
                    }
                }
            }
        }
    }

    /// Reports a failure if the oldest batch has been waiting for a long time.
    /// The report goes to a command-line tool's user. `operation` follows "cannot" in the message.
    fn report(&self, operation: &str, cause: &dyn Display) {
        if let Some(oldest) = self.windows.iter().filter_map(|window| window.oldest()).min() {
            long_wait::report(oldest, operation, cause);
        }
    }

    /// Stores a connection error, so that a batch that times out can report it.
    fn record_connect_error(&mut self, node: NodeId, error: &ConnectError) {
        let Some(leader) = self.leaders.get(&node) else { return };
        // `active` has the windows with batches to send to this leader.
        for &window_id in &leader.active {
            let window = &mut self.windows[window_id];
            let partition = window.queue.partition.clone();
            if let Some(front) = window.batches.front_mut() {
                front.last_error = Some(SendError::Request { partition, error: error.clone().into() });
            }
        }
    }

    pub(super) fn handle_command(&mut self, command: Command) {
        match command {
            // The producer sends this after `init_transactions` and after each transaction, with the number of the next
            // one. So the state of the previous transaction is discarded: the partitions that await an epoch bump, and
            // the marks of those with a failed batch that the broker may have written (`unresolved`).
            Command::Identity(identity, number) => {
                self.identity = Some(identity);
                self.transaction = number;
                self.aborting = false;
                self.pending_bumps.clear();
                for window in &mut self.windows {
                    window.in_transaction = false;
                    window.unresolved = false;
                }
            }
            Command::Abort(done) => {
                // No batch is retried until the next identity arrives, and the partitions that wait to be added to
                // the transaction are not added.
                self.aborting = true;
                self.pending_adds.clear();
                // `fail_waiting` visits only windows, so partitions that have just got their first records need one
                // first.
                self.register_newly_active();
                self.fail_waiting(&|_| SendError::Aborted);
                // The caller may have stopped waiting.
                let _ = done.send(());
            }
        }
    }

    /// Fails every batch that has not been sent or waits to be sent again.
    /// Batches in flight stay until their responses arrive. `error` builds the error for a partition.
    pub(super) fn fail_waiting(&mut self, error: &dyn Fn(TopicPartition) -> SendError) {
        for window in &mut self.windows {
            let partition = window.queue.partition.clone();
            while let Some(open) = window.queue.take() {
                self.shared.accumulator.complete(open.serial, BatchOutcome::Failed(error(partition.clone())));
            }
            let batches = std::mem::take(&mut window.batches).into_iter();
            let (retrying, sent): (VecDeque<_>, VecDeque<_>) =
                batches.partition(|batch| matches!(batch.state, BatchState::Retry(_)));
            window.batches = sent;
            for batch in retrying {
                self.shared.accumulator.complete(batch.serial, BatchOutcome::Failed(error(partition.clone())));
            }
        }
    }
}
