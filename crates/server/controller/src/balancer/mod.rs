//! The balancer's driver. The crate `balancing` decides; this turns the metadata and the brokers' reports into its
//! input, and its decisions into a command for the controller.
//!
//! ```text
//!  brokers ── load, each minute ──▶ reports ─┐
//!                          metadata image ───┴─▶ round (a blocking thread) ─▶ Command::Balance ─▶ controller
//!  brokers ◀── status, on request ───────────────┘
//! ```
//!
//! A *move* is a reassignment of one partition, and a *round* plans and submits one set of moves. A node's *file* is
//! its configuration file. *Healing* moves the replicas of a broker whose outage has lasted too long, so every
//! controller times the outages, also as a standby.

mod input;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use activity_reports::balancer::{Call, Status, Wait};
use activity_reports::load::Load;
use balancing::balancer::{Round, Settings};
use balancing::plan::Move;
use config::key;
use controller_client::live_config;
use metadata::controller::{BALANCER_DRAIN, BALANCER_ENABLE, Balance, BalanceStep, drained_ids, has_balancer};
use metadata::image::FeatureRange;
use metadata::{Answer, ClusterImage, Command, ConfigResource, private_features};
use observe::Page;
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use runtime::Clock;
use types::{NodeId, TopicPartition};
use wire::fitness::Reports;

pub use self::input::disk_of;
use self::status::Progress;
use crate::kraft::Kraft;

/// The pause after a round that a move's end has brought forward, and what each partition adds to it.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(50);

/// A controller registers this feature if its own file turns the balancer on.
const ENABLED_IN_FILE: &str = "vltava.balancer.enabled";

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
    /// On a broker, the obstacle that a controller has named in its response to the last report, and when that came.
    relayed_obstacle: Mutex<Option<(Duration, String)>>,
    progress: Mutex<Progress>,
    started_moves: AtomicU64,
    cancelled_moves: AtomicU64,
}

impl Balancer {
    pub fn new(file: &Arc<config::Settings>, clock: &Clock, cluster: &MetadataCache, kraft: &Kraft) -> Balancer {
        Balancer {
            file: file.clone(),
            clock: clock.clone(),
            cluster: cluster.clone(),
            kraft: kraft.clone(),
            reports: Mutex::default(),
            status: Mutex::default(),
            relayed_obstacle: Mutex::default(),
            progress: Mutex::default(),
            started_moves: AtomicU64::new(0),
            cancelled_moves: AtomicU64::new(0),
        }
    }

    /// Whether this node would run the balancer as the active controller.
    pub fn is_enabled(&self, image: &ClusterImage) -> bool {
        live_config::is_on(image, &self.file, BALANCER_ENABLE)
    }

    /// Whether the active controller may be running the balancer. A broker must then report, whatever its own file says.
    pub fn may_be_enabled(&self, image: &ClusterImage) -> bool {
        if self.is_enabled(image) {
            return true;
        }
        let is_enabled_in = |features: &[FeatureRange]| features.iter().any(|feature| feature.name == ENABLED_IN_FILE);
        let mut enabling =
            image.controllers().values().filter(|controller| is_enabled_in(&controller.features)).peekable();
        // A value that is stored in the cluster overrides all files.
        enabling.peek().is_some()
            && image.config(&ConfigResource::cluster(), BALANCER_ENABLE).is_none()
            && first_voter(enabling.map(|controller| controller.id), &self.kraft.status().voter_ids()).is_some()
    }

    /// The entry for this controller's registration, from which the brokers learn what its file says.
    pub fn file_feature(&self) -> Option<FeatureRange> {
        self.file.get_bool(BALANCER_ENABLE).then(|| private_features::range(ENABLED_IN_FILE))
    }

    pub fn settings(&self, image: &ClusterImage) -> Settings {
        let time = |key| tasks::millis(live_config::cluster_long(image, &self.file, key));
        Settings {
            is_enabled: self.is_enabled(image),
            broker_timeout: time(key!("vltava.balancer.broker.timeout.ms")),
            window: time(key!("vltava.balancer.window.ms")),
            bytes_per_second: live_config::cluster_long(image, &self.file, key!("vltava.balancer.bytes.per.second")),
            draining: drained_ids(&live_config::cluster_value(image, &self.file, BALANCER_DRAIN).unwrap_or_default()),
        }
    }

    /// A voter that has no balancer, and would reject a broker's report.
    pub fn foreign_controller(&self, image: &ClusterImage) -> Option<NodeId> {
        let foreign = image.controllers().values().filter(|controller| !has_balancer(&controller.features));
        first_voter(foreign.map(|controller| controller.id), &self.kraft.status().voter_ids())
    }

    /// Responds to a broker. For a report, the status says only whether it was taken, when the next one is due, and any
    /// obstacle that the broker must show.
    pub fn respond(&self, call: Call) -> Status {
        let image = self.cluster.image();
        // A call without a load requests the status.
        let Some(load) = call.load else {
            let status = self.status();
            // The last round may have missed a reassignment that has started since.
            let other_reassignments = status.is_enabled.then(|| count_other_reassignments(&image));
            return Status { other_reassignments, ..status };
        };
        // The report of a fenced broker is dropped. The status then says that the balancer is off, so the broker
        // retries soon.
        let is_enabled = self.is_enabled(&image) && image.is_active(call.broker);
        if is_enabled {
            self.reports.lock().insert(call.broker, (self.clock.monotonic(), Arc::new(load)));
        }
        let report_interval_ms = Some(self.settings(&image).report_interval().as_millis() as u64);
        // Clients cannot read the conditions of a node that is only a controller, so the brokers raise this one too.
        let obstacle = if self.file.is_broker() { None } else { self.own_obstacle() };
        let waits = obstacle.map(|text| Wait { text, is_blocking: true, ..Wait::default() });
        Status { is_enabled, report_interval_ms, waits: Vec::from_iter(waits), ..Status::default() }
    }

    /// Takes the obstacle, if any, from the controller's response to this broker's report.
    pub fn note_response(&self, response: &Status) {
        let obstacle = response.waits.first().map(|wait| (self.clock.monotonic(), wait.text.clone()));
        *self.relayed_obstacle.lock() = obstacle;
    }

    /// The result of the last round. With the balancer off, rounds still run while it has moves that it cannot cancel.
    pub fn status(&self) -> Status {
        let settings = self.settings(&self.cluster.image());
        match self.status.lock().clone() {
            Some(status) => Status { is_enabled: settings.is_enabled, draining: settings.draining, ..status },
            None if !settings.is_enabled => Status { draining: settings.draining, ..Status::default() },
            None => Status::unknown(settings.draining, "the balancer is starting".to_owned()),
        }
    }

    /// What has kept the balancer from acting for five minutes, if it runs here or on a node that is only a controller.
    pub fn obstacle(&self) -> Option<String> {
        // No further response comes after the balancer is turned off, so the last one expires.
        let relayed = self.relayed_obstacle.lock().clone().filter(|(received_at, _)| {
            let image = self.cluster.image();
            self.may_be_enabled(&image)
                && self.clock.monotonic() < *received_at + self.settings(&image).report_lifetime()
        });
        self.own_obstacle().or(relayed.map(|(_, text)| text))
    }

    fn own_obstacle(&self) -> Option<String> {
        let status = self.status.lock();
        let blocking =
            status.as_ref().filter(|status| status.is_blocked)?.waits.iter().find(|wait| wait.is_blocking)?;
        Some(blocking.text.clone())
    }

    /// Prints the metrics of a controller. The gauges are zero unless it is the active one.
    pub fn print(&self, page: &mut Page) {
        let is_running = self.kraft.is_active_here() && self.is_enabled(&self.cluster.image());
        let status = self.status.lock();
        let idle = Status::default();
        let status = status.as_ref().unwrap_or(&idle);
        let remaining_bytes =
            status.moves.iter().map(|moving| moving.bytes.saturating_sub(moving.copied_bytes.unwrap_or(0)));

        page.gauge("vltava_balancer_enabled", &[], f64::from(u8::from(is_running)));
        page.gauge("vltava_balancer_blocked", &[], f64::from(u8::from(status.is_blocked)));
        page.gauge("vltava_balancer_running_moves", &[], status.moves.len() as f64);
        page.gauge("vltava_balancer_queued_moves", &[], status.queued as f64);
        page.gauge("vltava_balancer_remaining_bytes", &[], remaining_bytes.fold(0, u64::saturating_add) as f64);
        page.counter("vltava_balancer_started_moves_total", &[], self.started_moves.load(Ordering::Relaxed));
        page.counter("vltava_balancer_cancelled_moves_total", &[], self.cancelled_moves.load(Ordering::Relaxed));
    }

    /// Runs on each controller, and never returns. `unfit` returns the problems that the nodes report, such as a hung
    /// disk. `record` is called for each move that starts or is cancelled.
    pub async fn run(self: Arc<Self>, unfit: &(dyn Fn() -> Reports + Sync), record: Recorder<'_>) {
        // The machine makes the decisions, and has the timers of the outages.
        let mut machine = balancing::balancer::Balancer::default();
        let mut last_contact = self.clock.monotonic();
        let mut trusted_until = last_contact;
        loop {
            // This says where the active controller is. A change ends the waits below.
            let active = self.kraft.active().get();
            let image = Arc::clone(&self.cluster.image());
            let settings = self.settings(&image);
            let now = self.clock.monotonic();
            let is_active = self.kraft.is_active_here();
            let has_changed = |image: &ClusterImage| self.settings(image) != settings;

            // A broker may have come and gone while this process was paused, or its metadata was stale. So all timers
            // start again if two iterations are further apart than `report_lifetime`, which is three report intervals.
            if now > std::mem::replace(&mut trusted_until, now + settings.report_lifetime()) {
                machine = Default::default();
            }
            if self.kraft.reaches_controller() {
                last_contact = now;
            }
            let is_current = trusts_image(now - last_contact, &settings);

            // With the balancer off, rounds continue until its own moves have been cancelled or have ended.
            let has_work = settings.is_enabled || (is_active && has_own_moves(&image));
            if !has_work {
                // Outages are timed while the balancer is off, so that turning it on does not delay healing. During an
                // outage, the loop wakes at each report interval, so that a long wait is not taken for a pause of this
                // process. Otherwise it has no timer to lose, and waits for a change.
                self.stand_by(&mut machine, &image, is_current);
                let down = down_brokers(&image);
                // A long wait must not keep the old image in memory.
                drop(image);
                tokio::select! {
                    biased;
                    () = self.cluster.wait_for(|image| self.is_enabled(image) || down_brokers(image) != down) => {}
                    () = tasks::sleep(settings.report_interval()), if !down.is_empty() => {}
                    _ = self.kraft.active().wait_for(|now| *now != active) => {}
                }
                continue;
            }

            let mut running = Vec::new();
            if is_active {
                running = self.round(&mut machine, &settings, image.clone(), unfit(), record).await;
            } else {
                self.stand_by(&mut machine, &image, is_current);
            }
            // The end of a move brings the next round forward, but only after this pause, which grows with the cost of
            // a round.
            let pause = MIN_PAUSE + PAUSE_PER_PARTITION * image.partition_count() as u32;
            drop(image);
            tasks::sleep(pause.min(settings.round_interval())).await;

            let has_ended = |image: &ClusterImage| {
                running.iter().any(|key| {
                    image.partition(&key.topic, key.partition).is_none_or(|partition| !partition.is_reassigning())
                })
            };
            tokio::select! {
                biased;
                () = tasks::sleep(settings.round_interval().saturating_sub(pause)) => {}
                () = self.cluster.wait_for(|image| has_ended(image) || has_changed(image)) => {}
                _ = self.kraft.active().wait_for(|now| *now != active) => {}
            }
        }
    }

    fn forget(&self) {
        self.reports.lock().clear();
        *self.status.lock() = None;
        *self.progress.lock() = Progress::default();
    }

    /// Drops the state of the rounds, and only times the outages. Unless the image is current, a broker may have
    /// returned unseen, so its outage is timed again later.
    fn stand_by(&self, machine: &mut balancing::balancer::Balancer, image: &ClusterImage, is_current: bool) {
        self.forget();
        machine.stand_by();
        let down = if is_current { down_brokers(image) } else { BTreeSet::new() };
        machine.observe_outages(self.clock.monotonic(), &down);
    }

    /// Plans one round on a blocking thread, submits its changes, and updates the status. Returns the partitions that
    /// the balancer is moving.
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

        // The machine moves to the blocking thread, and comes back with the result.
        let mut taken = std::mem::take(machine);
        let now = self.clock.monotonic();
        let planned_for = image.clone();
        let planned_with = settings.clone();
        let file = self.file.clone();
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
        let keys = moves.iter().map(|moving| moving.key.clone()).collect();
        // The brokers' reports show how far each move has copied its new replicas.
        let mut progress = self.progress.lock();
        progress.observe(&moves, &self.reports.lock());
        *self.status.lock() = Some(status::of_round(round, moves, &progress));
        keys
    }

    /// Sends the round's changes to the controller. Returns the moves that run afterwards. A rejected change is planned
    /// again in the next round.
    async fn submit(&self, image: &ClusterImage, round: &Round, record: Recorder<'_>) -> Vec<Move> {
        let starts =
            round.starts.iter().map(|start| (&start.key, BalanceStep::Start(start.to.clone(), start.reason.code())));
        let cancels = round.cancels.iter().map(|(moving, _)| (&moving.key, BalanceStep::Cancel));
        let elections = round.elections.iter().map(|key| (key, BalanceStep::Elect));
        let changes = starts.chain(cancels).chain(elections).map(|(key, step)| {
            let topic = image.topic(&key.topic).expect("the round was planned from this image");
            // The epoch lets the controller reject a change whose partition has changed since the planning.
            let partition_epoch =
                topic.partitions.get(&key.partition).map_or(-1, |partition| partition.partition_epoch);
            Balance { topic_id: topic.id, partition: key.partition, partition_epoch, step }
        });
        let changes: Vec<Balance> = changes.collect();

        let mut running: BTreeMap<&TopicPartition, &Move> =
            round.running.iter().map(|moving| (&moving.key, moving)).collect();
        // The command comes from no client's request, so it holds no part of the memory budget for requests.
        let no_memory_permit = None;
        if !changes.is_empty()
            && let Ok((Answer::Balance(results), offset)) =
                self.kraft.ask_controller(Command::Balance(changes), no_memory_permit).await
        {
            // The results are in the order of the changes. Those of the elections come last, and `zip` drops them.
            let decided = round.starts.iter().map(|start| (start, None));
            let decided = decided.chain(round.cancels.iter().map(|(moving, cause)| (moving, Some(*cause))));
            for ((decision, cancelled), _) in decided.zip(results).filter(|(_, result)| result.is_ok()) {
                running.remove(&decision.key);
                // A move that adds no replica has nothing to copy, so it does not keep running.
                if cancelled.is_none() && decision.added().next().is_some() {
                    running.insert(&decision.key, decision);
                }
                let counter = if cancelled.is_some() { &self.cancelled_moves } else { &self.started_moves };
                counter.fetch_add(1, Ordering::Relaxed);
                record(decision, cancelled);
            }
            // This waits until this node's metadata has the changes. The next round must see these moves, or it would
            // plan their disk space and their slots again.
            self.cluster.reached(offset).await;
        }
        running.into_values().cloned().collect()
    }
}

/// Whether a controller's metadata is recent enough to time outages. A failover leaves a standby without contact for a
/// moment, first to the old leader and then during the election. One that has none for longer may be cut off from a
/// leader, and miss a broker's return.
fn trusts_image(without_contact: Duration, settings: &Settings) -> bool {
    without_contact <= settings.report_interval()
}

/// The first of these controllers that is a voter. A former voter stays registered, and only `metadata.version` 4.4 can
/// unregister it. If the voters are not known, each controller counts.
fn first_voter(mut controllers: impl Iterator<Item = NodeId>, voters: &[NodeId]) -> Option<NodeId> {
    controllers.find(|id| voters.is_empty() || voters.contains(id))
}

fn down_brokers(image: &ClusterImage) -> BTreeSet<NodeId> {
    image.brokers().values().filter(|broker| !broker.is_active()).map(|broker| broker.id).collect()
}

/// Whether a move of the balancer is in progress.
pub fn has_own_moves(image: &ClusterImage) -> bool {
    image.topics().flat_map(|topic| topic.partitions.values()).any(|partition| partition.balancer_reason.is_some())
}

fn count_other_reassignments(image: &ClusterImage) -> usize {
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    partitions.filter(|partition| partition.is_reassigning() && partition.balancer_reason.is_none()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_without_a_leader_trusts_its_image_only_for_a_minute() {
        let time = Duration::from_secs;
        let settings = Settings {
            is_enabled: true,
            broker_timeout: time(1_800),
            window: time(86_400),
            bytes_per_second: 1,
            draining: Vec::new(),
        };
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
