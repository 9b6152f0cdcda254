//! `Process`: the start and the controlled shutdown of an assembled node. Production and the simulation share this
//! code, and differ only in their `Listeners`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use broker_state::node::{Broker, Node};
use log_upkeep::moves;
use replica_manager::partition::Diskless;
use replica_manager::peers::Role;
use tasks::{BoxFuture, TaskGroup};
use tokio::sync::oneshot;

use super::assemble::Assembled;
use super::{StartError, background, history, membership, quorum_wait, run_record, usage_handover, voter_list};
use crate::api::records::pending_fsyncs;

/// Before a handover, followers get this long to fetch the leader's last records.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(50);
/// A diskless partition gets this much more, for an upload and a download.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// Produce requests wait at most this long for the new leaders.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// After a handover the broker keeps serving for this long, so that clients get leader hints instead of a disconnect.
const LINGER: Duration = Duration::from_millis(250);
/// How long a stop waits for each of its other steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// The listeners of a node, by role.
pub trait Listeners: Send + Sync + std::fmt::Debug {
    /// Starts to serve.
    fn open(&mut self, node: &Arc<Node>, role: Role);

    /// Stops accepting connections and requests, and returns when the connections have ended.
    fn close(&mut self, role: Role) -> BoxFuture<'_, ()>;
}

/// A node that runs.
#[derive(Debug)]
pub struct Process {
    /// The node.
    pub node: Arc<Node>,
    /// Coordinators, fetchers and all periodic work.
    pub(crate) background: TaskGroup,
    heartbeats: TaskGroup,
    /// Complete when the driver and the publisher have ended.
    loops: [oneshot::Receiver<()>; 2],
    /// The broker epoch of the last clean shutdown, or -1.
    clean_broker_epoch: i64,
}

impl Process {
    /// Joins the cluster, and returns when the node serves. After an error or a cancellation, which gives `None`, the
    /// node has been stopped.
    pub async fn start(
        assembled: Assembled,
        addresses: &[(String, SocketAddr)],
        listeners: &mut dyn Listeners,
        cancelled: BoxFuture<'_, ()>,
    ) -> Result<Option<Process>, StartError> {
        let Assembled { node, driver, publisher, background, isr_changes, clean_broker_epoch } = assembled;
        let spawned = |result: std::io::Result<_>| result.map_err(|error| StartError::Metadata(error.to_string()));
        // The driver runs the quorum, and the publisher applies the committed metadata to this node.
        let loops = [spawned(driver.spawn())?, spawned(publisher.spawn())?];

        background::start_services(&node, &background, isr_changes);
        // The quorum needs the controller listeners before anything else can happen.
        listeners.open(&node, Role::Controller);
        let process = Process { node, background, heartbeats: TaskGroup::default(), loops, clean_broker_epoch };

        // `quorum_wait::watch` returns only if the node cannot join its quorum.
        let joined = tokio::select! {
            biased;
            reason = process.node.failure() => Some(Err(StartError::Metadata(reason))),
            joined = process.join(addresses) => Some(joined.map_err(StartError::Metadata)),
            reason = quorum_wait::watch(&process.node) => Some(Err(StartError::Configuration(reason))),
            () = cancelled => None,
        };

        if let Some(Ok(())) = joined {
            listeners.open(&process.node, Role::Broker);
            background::start_periodic_work(&process.node, &process.background);
            process.background.spawn(quorum_wait::warn_without_quorum(process.node.clone()));
            return Ok(Some(process));
        }

        if let Err(error) = process.stop(listeners).await {
            tracing::warn!(%error, "cannot close the logs after an incomplete start");
        }
        joined.transpose().map(|_| None)
    }

    /// Waits for the metadata, and registers this node in each of its roles. A broker is unfenced when this returns.
    /// `addresses` has the name and the bound address of each listener.
    async fn join(&self, addresses: &[(String, SocketAddr)]) -> Result<(), String> {
        let node = &self.node;
        // The node waits for the first metadata record, because it would otherwise hold its registration while it
        // catches up.
        node.cluster.reached(0).await;
        // A controller fails here if its `controller.quorum.voters` differs from the active controller's voters.
        voter_list::check(node).await?;
        if node.settings.is_controller() {
            membership::register_controller(node).await?;
        }

        // The file `vltava-boot` identifies the machine's current boot, which lets the next start distinguish
        // corruption from a torn write. A broker writes it in `keep_recorded`, below. `blocking` fails only if the work
        // panics, and the start continues then.
        if node.broker.is_none() {
            let worker = node.clone();
            let _ = self.background.blocking(move || run_record::record_boot(&worker)).await;
        }
        if node.broker.is_some() {
            // `topic_users` tracks the writers and readers of each topic in a file. The next process trusts that file
            // only if it has the incarnation id of the last registration, so the id is written before this one.
            let worker = node.clone();
            let _ =
                self.background.blocking(move || worker.activity.topic_users.begin_run(worker.incarnation_id)).await;

            let registration = membership::registration(node, addresses, self.clean_broker_epoch);
            membership::register_broker(node, &registration).await?;

            // This task keeps the file `vltava-run` current, from which the next process learns how complete its logs
            // are.
            self.background.spawn(run_record::keep_recorded(node.clone(), self.background.clone()));
            self.heartbeats.spawn(membership::send_heartbeats(node.clone(), registration));
            let epoch = node.cluster.broker_epoch();
            node.cluster
                .wait_for(|image| image.broker(node.id).is_some_and(|broker| broker.epoch == epoch && !broker.fenced))
                .await;

            // After a kill, the first consumers would otherwise find a log that ends before its acknowledged records.
            pending_fsyncs::wait_at_startup(&node.broker().partitions.all()).await;

            // The periodic survey of the disks has not run yet. But a client may already plan replica moves, for which
            // it must know which log directories share a file system.
            let worker = node.clone();
            let _ = self.background.blocking(move || crate::survey::measure_disks(&worker)).await;
        }

        // The node queues administrative changes in memory for the history topic, so a crash can lose some. This
        // prepares a file from which the next process marks such a crash as a gap in that history.
        history::prepare(node, &self.background).await;
        Ok(())
    }

    /// Stops cleanly. An error means that a log could not be closed; the next start recovers it.
    pub async fn stop(self, listeners: &mut dyn Listeners) -> Result<(), String> {
        if let Some(broker) = &self.node.broker {
            self.stop_broker(broker, listeners).await;
        }
        self.stop_background().await;
        // The quorum comes last, because the controlled shutdown needs it.
        self.node.kraft.shut_down();
        for ended in self.loops {
            // The sender is only ever dropped.
            let _ = ended.await;
        }
        listeners.close(Role::Controller).await;

        // A broker that never registered has changed no log, so its last clean shutdown still counts.
        let epoch =
            Some(self.node.cluster.broker_epoch()).filter(|&epoch| epoch >= 0).unwrap_or(self.clean_broker_epoch);
        let reports = &self.node.directories.log_reports;
        // With -1, the next start counts as unclean. That is necessary while a replica is electable although it may
        // have lost records, or may be a restored disk snapshot.
        let epoch = if reports.has_doubtful_replica() || reports.has_unverified_replica() { -1 } else { epoch };
        let node = self.node;
        tasks::blocking(move || close_logs(&node, epoch)).await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Flushes what the broker has pending, gives up its leaderships, and closes its listeners.
    async fn stop_broker(&self, broker: &Broker, listeners: &mut dyn Listeners) {
        let node = &*self.node;
        let has_successors =
            node.cluster.image().brokers().values().any(|broker| broker.id != node.id && broker.is_active());
        // The only broker finishes its requests first, because no other could take them.
        if !has_successors {
            listeners.close(Role::Broker).await;
        }

        history::flush(node).await;
        // These are the moves of replicas between this broker's log directories.
        broker.moves.stop().await;
        // The WAL is the diskless topics' log in the object store. The flush brings the bucket up to date.
        if let Some(wal) = broker.wal.as_ref().filter(|_| node.cluster.image().is_active(node.id)) {
            wal.flush().await;
        }

        // Only a broker that has registered has anything to tell the controller.
        if node.cluster.broker_epoch() >= 0 {
            // The controller should know the log directory of every replica after a clean shutdown.
            tasks::timeout(HANDOVER_TIMEOUT, moves::report_now(&broker.moves)).await;
            self.heartbeats.stop().await;
            match has_successors {
                // No leadership can move, but the fencing lets the next process register at once.
                false => membership::controlled_shutdown(node).await,
                true if node.settings.get_bool("controlled.shutdown.enable") => hand_over(node, broker).await,
                // Without a controlled shutdown, the controller has to detect that this broker has gone.
                true => {}
            }
        }

        listeners.close(Role::Broker).await;
        // The other brokers learn when each topic was last used here.
        usage_handover::send(node).await;
    }

    async fn stop_background(&self) {
        if tasks::timeout(STEP_TIMEOUT, self.background.stop()).await.is_none() {
            tracing::warn!("background tasks did not stop in time");
        }
    }
}

/// Moves this broker's leaderships to other brokers while it still serves. Produce requests that arrive meanwhile wait,
/// and are then rejected with the new leader's address.
async fn hand_over(node: &Node, broker: &Broker) {
    // The partitions that this broker leads and that have a possible successor. `replicas` is `None` on a follower.
    let led: Vec<_> = broker
        .partitions
        .all()
        .into_iter()
        .filter(|partition| partition.replicas().is_some_and(|replicas| replicas.in_sync > 1))
        .collect();

    broker.handing_over.set(true);
    // With Produce requests held back, the followers can fetch the last records.
    let deadline = tasks::now() + CATCH_UP_TIMEOUT;
    for partition in &led {
        let deadline = if Diskless::of(partition).is_on() { deadline + UPLOAD_TIMEOUT } else { deadline };
        partition.wait_until(deadline, || (partition.high_watermark() >= partition.log_end()).then_some(())).await;
    }

    // The waiting requests continue once this broker is no longer active, and so knows the new leaders.
    let release = async {
        tasks::timeout(HANDOVER_TIMEOUT, node.cluster.wait_for(|image| !image.is_active(node.id))).await;
        broker.handing_over.set(false);
        if !led.is_empty() {
            tasks::sleep(LINGER).await;
        }
    };
    tokio::join!(biased; membership::controlled_shutdown(node), release);
}

/// Saves the node's in-memory records, closes all logs, and marks each directory as clean with `broker_epoch`.
fn close_logs(node: &Node, broker_epoch: i64) -> Result<(), String> {
    history::close(node);
    // A broker that never registered has no current metadata, and its usage tracker would forget topics.
    if node.cluster.broker_epoch() >= 0 {
        // The call adds the latest uses to the tracker. Its result is only the lock on it.
        drop(node.activity.current_users(&node.cluster, node.clock.now_ms()));
        node.activity.topic_users.close();
    }

    // No reader is left, so the files of deleted logs need not wait for their delay.
    node.directories.remove_waiting();
    let threads = node.settings.get_int("num.recovery.threads.per.data.dir").max(1) as usize;
    let grouped = node.directories.grouped(&node.all_partitions());
    // Closing a directory removes `vltava-run`. `record_stop` then writes the fenced brokers for which an election need
    // not wait, so that the next process knows them.
    let closed = grouped.iter().map(|(directory, logs)| {
        let closed = directory.close(logs, broker_epoch, threads);
        closed
            .map(|()| run_record::record_stop(node, directory, broker_epoch))
            .map_err(|error| format!("{}: {error}", directory.path().display()))
    });
    // All directories are closed before the first failure is reported.
    closed.collect::<Vec<_>>().into_iter().collect()
}
