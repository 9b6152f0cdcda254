//! The balancer's driver. The crate `balancing` decides; this turns the metadata and the brokers' reports into its
//! input, and its decisions into a command for the controller.
//!
//! ```text
//!  brokers ── load, each minute ──▶ reports ─┐
//!                          metadata image ───┴─▶ round (a blocking thread) ─▶ Command::Balance ─▶ controller
//!  brokers ◀── status, on request ───────────────┘
//! ```

mod input;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use activity_reports::balancer::{Call, Moving, Status, Wait};
use activity_reports::load::Load;
use balancing::balancer::{Round, Settings};
use balancing::plan::{Move, Reason};
use config::key;
use controller_client::live_config;
use metadata::controller::{BALANCER_DRAIN, BALANCER_ENABLE, Balance, BalanceStep, drained_ids, has_balancer};
use metadata::{Answer, ClusterImage, Command};
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use runtime::Clock;
use types::{NodeId, TopicPartition};
use wire::fitness::Reports;

use crate::kraft::Kraft;

/// The pause after a round that a move's end has brought forward, and what each partition adds to it.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);

/// Called when a move starts, and with the cause when one is cancelled.
pub type Recorder<'a> = &'a (dyn Fn(&Move, Option<&'static str>) + Sync);

/// A broker's last load, and when it arrived.
type Report = (Duration, Arc<Load>);

/// The balancer of this node. Unless it is on and this node is the active controller, it only times outages.
#[derive(Debug)]
pub struct Balancer {
    file: Arc<config::Settings>,
    clock: Clock,
    cluster: MetadataCache,
    kraft: Kraft,
    reports: Mutex<BTreeMap<NodeId, Report>>,
    status: Mutex<Option<Status>>,
}

impl Balancer {
    pub fn new(file: &Arc<config::Settings>, clock: &Clock, cluster: &MetadataCache, kraft: &Kraft) -> Balancer {
        let (reports, status) = Default::default();
        Balancer {
            file: file.clone(),
            clock: clock.clone(),
            cluster: cluster.clone(),
            kraft: kraft.clone(),
            reports,
            status,
        }
    }

    pub fn is_enabled(&self, image: &ClusterImage) -> bool {
        live_config::is_on(image, &self.file, BALANCER_ENABLE)
    }

    pub fn settings(&self, image: &ClusterImage) -> Settings {
        let time = |key| tasks::millis(live_config::cluster_long(image, &self.file, key));
        Settings {
            is_enabled: self.is_enabled(image),
            broker_timeout: time(key!("vltava.balancer.broker.timeout.ms")),
            window: time(key!("vltava.balancer.window.ms")),
            draining: drained_ids(&live_config::cluster_value(image, &self.file, BALANCER_DRAIN).unwrap_or_default()),
        }
    }

    /// A voter that has no balancer, and would reject a broker's report.
    pub fn foreign_controller(&self, image: &ClusterImage) -> Option<NodeId> {
        let foreign = image.controllers().values().filter(|it| !has_balancer(&it.features));
        first_voter(foreign.map(|it| it.id), &self.kraft.status().voter_ids())
    }

    /// Responds to a broker. For a report, the status says only whether it was taken.
    pub fn respond(&self, call: Call) -> Status {
        let Some(load) = call.load else { return self.status() };
        let image = self.cluster.image();
        let is_enabled = self.is_enabled(&image) && image.is_active(call.broker);
        if is_enabled {
            self.reports.lock().insert(call.broker, (self.clock.monotonic(), Arc::new(load)));
        }
        Status { is_enabled, ..Status::default() }
    }

    /// The result of the last round. While it is off, rounds run as long as it has moves that it cannot cancel.
    pub fn status(&self) -> Status {
        let settings = self.settings(&self.cluster.image());
        match self.status.lock().clone() {
            Some(status) => Status { is_enabled: settings.is_enabled, draining: settings.draining, ..status },
            None if !settings.is_enabled => Status { draining: settings.draining, ..Status::default() },
            None => Status::unknown(settings.draining, "the balancer is starting".to_owned()),
        }
    }

    /// Runs on each controller. `unfit` returns the problems of all nodes.
    pub async fn run(self: Arc<Self>, unfit: &(dyn Fn() -> Reports + Sync), record: Recorder<'_>) {
        let mut machine = balancing::balancer::Balancer::default();
        let mut last_contact = self.clock.monotonic();
        let mut trusted_until = last_contact;
        loop {
            let (active, image) = (self.kraft.active().get(), Arc::clone(&self.cluster.image()));
            let (settings, now) = (self.settings(&image), self.clock.monotonic());
            let is_active = self.kraft.is_active_here();
            let has_changed = |image: &ClusterImage| self.settings(image) != settings;

            // A broker may have come and gone while this process was paused, or its metadata was stale.
            if now > std::mem::replace(&mut trusted_until, now + settings.report_lifetime()) {
                machine = Default::default();
            }
            if self.kraft.reaches_controller() {
                last_contact = now;
            }
            let is_current = trusts_image(now - last_contact, &settings);

            let has_work = settings.is_enabled || (is_active && has_own_moves(&image));
            if !has_work {
                // Turning it on must not delay healing. It polls only during an outage, to notice a pause.
                self.stand_by(&mut machine, &image, is_current);
                let down = down_brokers(&image);
                drop(image);
                tokio::select! {
                    biased;
                    () = self.cluster.wait_for(|image| self.is_enabled(image) || down_brokers(image) != down) => {}
                    () = tasks::sleep(settings.report_interval()), if !down.is_empty() => {}
                    _ = self.kraft.active().wait_for(|it| *it != active) => {}
                }
                continue;
            }

            let mut running = Vec::new();
            if is_active {
                running = self.round(&mut machine, &settings, image.clone(), unfit(), record).await;
            } else {
                self.stand_by(&mut machine, &image, is_current);
            }
            let pause = MIN_PAUSE + PAUSE_PER_PARTITION * image.partition_count() as u32;
            drop(image);
            tasks::sleep(pause.min(settings.round_interval())).await;

            let has_ended = |image: &ClusterImage| {
                running
                    .iter()
                    .any(|key| image.partition(&key.topic, key.partition).is_none_or(|it| !it.is_reassigning()))
            };
            tokio::select! {
                biased;
                () = tasks::sleep(settings.round_interval().saturating_sub(pause)) => {}
                () = self.cluster.wait_for(|image| has_ended(image) || has_changed(image)) => {}
                _ = self.kraft.active().wait_for(|it| *it != active) => {}
            }
        }
    }

    fn forget(&self) {
        self.reports.lock().clear();
        *self.status.lock() = None;
    }

    /// Unless the image is current, a broker may have returned unseen, so its outage is timed again later.
    fn stand_by(&self, machine: &mut balancing::balancer::Balancer, image: &ClusterImage, is_current: bool) {
        self.forget();
        machine.stand_by();
        let down = if is_current { down_brokers(image) } else { BTreeSet::new() };
        machine.observe_outages(self.clock.monotonic(), &down);
    }

    /// Returns the partitions that the balancer is moving.
    async fn round(
        &self,
        machine: &mut balancing::balancer::Balancer,
        settings: &Settings,
        image: Arc<ClusterImage>,
        unfit: Reports,
        record: Recorder<'_>,
    ) -> Vec<TopicPartition> {
        let reports = {
            let mut reports = self.reports.lock();
            reports.retain(|id, _| image.is_active(*id));
            reports.clone()
        };
        let (mut taken, now) = (std::mem::take(machine), self.clock.monotonic());
        let (planned_for, planned_with, file) = (image.clone(), settings.clone(), self.file.clone());
        let foreign_controller = self.foreign_controller(&image);
        let planned = tasks::blocking(move || {
            let cluster = input::cluster(&planned_for, &file, &reports, &unfit, foreign_controller, now);
            let round = taken.step(now, &planned_with, &cluster);
            (taken, round)
        });
        // A panic was reported when it happened. The timers start again.
        let Ok((taken, round)) = planned.await else { return Vec::new() };
        *machine = taken;

        let moves = self.submit(&image, &round, record).await;
        let keys = moves.iter().map(|it| it.key.clone()).collect();
        let waits = round.waits.into_iter().map(|it| Wait {
            reason: (it.reason != Reason::Requested).then(|| it.reason.name().to_owned()),
            brokers: it.brokers,
            text: it.text,
            ..Wait::default()
        });
        *self.status.lock() = Some(Status {
            is_enabled: true,
            is_known: true,
            is_resting: round.is_resting,
            moves: moves.into_iter().map(moving).collect(),
            queued: round.queued,
            waits: waits.collect(),
            ..Status::default()
        });
        keys
    }

    /// Returns the moves that run afterwards. A rejected change is planned again in the next round.
    async fn submit(&self, image: &ClusterImage, round: &Round, record: Recorder<'_>) -> Vec<Move> {
        let starts = round.starts.iter().map(|it| (&it.key, BalanceStep::Start(it.to.clone(), it.reason.code())));
        let cancels = round.cancels.iter().map(|(it, _)| (&it.key, BalanceStep::Cancel));
        let elections = round.elections.iter().map(|key| (key, BalanceStep::Elect));
        let changes = starts.chain(cancels).chain(elections).map(|(key, step)| {
            let topic = image.topic(&key.topic).expect("the round was planned from this image");
            let partition_epoch = topic.partitions.get(&key.partition).map_or(-1, |it| it.partition_epoch);
            Balance { topic_id: topic.id, partition: key.partition, partition_epoch, step }
        });
        let changes: Vec<Balance> = changes.collect();

        let mut running: BTreeMap<&TopicPartition, &Move> = round.running.iter().map(|it| (&it.key, it)).collect();
        if !changes.is_empty()
            && let Ok((Answer::Balance(results), offset)) =
                self.kraft.ask_controller(Command::Balance(changes), None).await
        {
            let decided = round.starts.iter().map(|it| (it, None));
            let decided = decided.chain(round.cancels.iter().map(|(it, cause)| (it, Some(*cause))));
            for ((it, cancelled), _) in decided.zip(results).filter(|(_, result)| result.is_ok()) {
                running.remove(&it.key);
                if cancelled.is_none() && it.added().next().is_some() {
                    running.insert(&it.key, it);
                }
                record(it, cancelled);
            }
            // The next round must see these moves, or it would plan their disk space and their slots again.
            self.cluster.reached(offset).await;
        }
        running.into_values().cloned().collect()
    }
}

/// A failover leaves a standby without contact for a moment, first to the old leader and then during the election.
/// One that has none for longer may be cut off from a leader, and miss a broker's return.
fn trusts_image(without_contact: Duration, settings: &Settings) -> bool {
    without_contact <= settings.report_interval()
}

/// A former voter stays registered, and only `metadata.version` 4.4 can unregister it. If the voters are not known,
/// each controller counts.
fn first_voter(mut controllers: impl Iterator<Item = NodeId>, voters: &[NodeId]) -> Option<NodeId> {
    controllers.find(|id| voters.is_empty() || voters.contains(id))
}

fn down_brokers(image: &ClusterImage) -> BTreeSet<NodeId> {
    image.brokers().values().filter(|it| !it.is_active()).map(|it| it.id).collect()
}

/// Whether a move of the balancer is in progress.
pub fn has_own_moves(image: &ClusterImage) -> bool {
    image.topics().flat_map(|topic| topic.partitions.values()).any(|it| it.balancer_reason.is_some())
}

fn moving(it: Move) -> Moving {
    let (topic, reason) = (it.key.topic.to_string(), it.reason.name().to_owned());
    Moving {
        topic,
        partition: it.key.partition,
        from: it.from,
        to: it.to,
        bytes: it.bytes,
        reason,
        ..Moving::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_without_a_leader_trusts_its_image_only_for_a_minute() {
        let time = Duration::from_secs;
        let settings =
            Settings { is_enabled: true, broker_timeout: time(1_800), window: time(86_400), draining: Vec::new() };
        assert!(trusts_image(time(60), &settings));
        assert!(!trusts_image(time(61), &settings));
    }

    #[test]
    fn controller_that_has_left_the_quorum_does_not_stop_the_balancer() {
        assert_eq!(first_voter([1, 2].into_iter(), &[4, 5, 6]), None);
        assert_eq!(first_voter([1, 2].into_iter(), &[2, 5, 6]), Some(2));
        assert_eq!(first_voter([1, 2].into_iter(), &[]), Some(1));
    }
}
