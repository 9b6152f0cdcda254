//! What the balancer remembers of each broker's disks, and the space that it lets the planner use.
//!
//! `RELIEVED_PERCENT`, `FULL_PERCENT` and `REPLACING_PERCENT` are 75, 80 and 85. Evictable segments are those that a
//! broker removes when it needs their space, so they count as free.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::NodeId;

use super::{Context, DiskReport, remaining};
use crate::plan::{self, Reason};
use crate::space::{Disk, FULL_PERCENT, RELIEVED_PERCENT, REPLACING_PERCENT, sum_of};

/// Limits how long a full disk waits for deletions that the balancer has not seen begin.
const MAX_UNSEEN_DELETE_DELAY: Duration = Duration::from_secs(300);
/// A broker moves replicas to its other directories when one is 80 % full. At this level, that has not sufficed.
const UNRELIEVED_DIRECTORY_PERCENT: u64 = 90;
/// A broker is *tight* if it is over half full, and this many percentage points fuller than the cluster. Such a broker
/// is the first to fill at its daily peak.
const TIGHT_MARGIN_PERCENT: u64 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct DiskHistory {
    /// The brokers whose last report may still include a replica that has left them. The value is the round in which
    /// their last such move was found to have ended, and `None` while one runs.
    deleting: BTreeMap<NodeId, Option<Duration>>,
    /// Since when each broker has reported that it is 80 % full.
    filling_since: BTreeMap<NodeId, Duration>,
    /// The brokers that have been 80 % full, and are not down to 75 % yet.
    full: BTreeSet<NodeId>,
    swings: BTreeMap<NodeId, Swing>,
}

/// The range of a broker's used space during the last one to two windows. A disk whose use rises and falls each day
/// must keep that much free. Otherwise it would be filled each night, and emptied again each day.
#[derive(Clone, Copy, Debug)]
struct Swing {
    total_bytes: u64,
    has_been_full: bool,
    is_window_complete: bool,
    window_began: Duration,
    /// In the previous and in the present window.
    least_used: [u64; 2],
    most_used: [u64; 2],
}

impl Swing {
    fn new(now: Duration, disk: Disk) -> Swing {
        let used = [disk.used_bytes(); 2];
        Swing {
            total_bytes: disk.total_bytes,
            has_been_full: false,
            is_window_complete: false,
            window_began: now,
            least_used: used,
            most_used: used,
        }
    }

    /// Records the used bytes. When a window (`vltava.balancer.window.ms`) ends, it becomes the previous one.
    fn observe(&mut self, context: &Context<'_>, used: u64) {
        if context.now >= self.window_began + context.settings.window {
            self.window_began = context.now;
            self.is_window_complete = true;
            self.least_used = [self.least_used[1], used];
            self.most_used = [self.most_used[1], used];
        }
        self.least_used[1] = self.least_used[1].min(used);
        self.most_used[1] = self.most_used[1].max(used);
    }

    /// The difference between the highest and the lowest use in both windows.
    fn bytes(&self) -> u64 {
        self.most_used[0].max(self.most_used[1]) - self.least_used[0].min(self.least_used[1])
    }
}

impl DiskHistory {
    /// Forgets the deletions that a report has confirmed, and the timers of brokers that are down or gone.
    /// Runs at the start of a round, before [`DiskHistory::note_deletions`] is called for the moves that still run.
    pub(super) fn observe(&mut self, context: &Context<'_>) {
        self.deleting.retain(|id, ended_at| {
            // `note_deletions` resets this to `None` in each round while the move runs, so the time stays only after
            // its end.
            let ended_at = *ended_at.get_or_insert(context.now);
            // The broker learns of the move's end a moment later than the controller. One round interval allows for
            // that.
            let is_after_deletion = |report: &DiskReport| {
                let reported_at = context.now.saturating_sub(report.age);
                reported_at.saturating_sub(ended_at + context.settings.round_interval()) > report.delete_delay
            };
            // `context.report` is `None` if the broker's last report is out of date, and that confirms nothing.
            context.brokers.contains_key(id) && !context.report(*id).is_some_and(is_after_deletion)
        });

        // A broker that has just started does not know yet which of its segments are evictable, so it looks too full.
        // Its timer therefore starts again after a restart.
        self.filling_since.retain(|id, _| context.is_active(*id) && context.report(*id).is_some());
        self.full.retain(|id| context.is_active(*id));
        self.swings.retain(|id, _| context.brokers.contains_key(id));
    }

    /// These brokers are about to delete a replica.
    pub(super) fn note_deletions(&mut self, brokers: impl Iterator<Item = NodeId>) {
        self.deleting.extend(brokers.map(|id| (id, None)));
    }

    /// A full broker whose replicas are leaving it, or are about to be deleted.
    pub(super) fn broker_being_relieved(&self) -> Option<NodeId> {
        self.full.iter().copied().find(|id| self.deleting.contains_key(id))
    }

    /// Sets the space that moves to this broker may use, and the bytes that must leave it.
    /// Replacements of lost and drained replicas may fill the disks to `REPLACING_PERCENT`. Moves that only even out
    /// the load stop at `RELIEVED_PERCENT`, and the space between the two is the reserve.
    pub(super) fn plan_space(&mut self, context: &mut Context<'_>, report: &DiskReport, planned: &mut plan::Broker) {
        let id = planned.id;
        // This is the sum of the broker's disks. A cordoned disk takes no new replicas, so it counts only if it makes
        // the sum fuller.
        let disk = report.disks.fullest_sum();
        self.judge(context, id, disk, report.delete_delay);
        // A single directory can be full although the broker as a whole is not.
        if disk.used_percent() < FULL_PERCENT {
            report_full_directory(context, id, report);
        }

        // `free_up_to` returns the bytes that the uncordoned disks can take until each is this full.
        let usable = report.disks.free_up_to(REPLACING_PERCENT);
        // `incoming_bytes` is what running copies have added since the report, or will add.
        planned.free_bytes = usable.saturating_sub(report.incoming_bytes);
        // A replica must fit on a single disk, so the disk with the most space limits its size.
        planned.disk_bytes = report.disks.most_free_up_to(REPLACING_PERCENT);

        let swing = self.observe_swing(context, id, report);
        // While any broker is critical, no swing is reserved: a peak that may never return must not keep this broker
        // from taking that one's replicas.
        let is_any_critical = fullest_percent(context) >= REPLACING_PERCENT;
        // A broker that has been full also reserves the range of its daily use, so that it does not fill again.
        let reserved_swing = if swing.has_been_full && !is_any_critical { swing.bytes() } else { 0 };
        // `spare` is the space for moves that only even out the load.
        let spare = report.disks.free_up_to(RELIEVED_PERCENT).saturating_sub(reserved_swing);
        planned.reserved_bytes = usable - spare;
        // `peak_bytes` is further space for the broker's daily peak. Unlike the reserve, it is not strict: moves that
        // even out the replica counts leave it free, and other moves do if they can.
        if is_tight(context, disk) {
            // A new controller does not know which brokers have been full, and must not refill them in its first night.
            // Until it has seen a whole window, it assumes that the peak needs all spare space.
            planned.peak_bytes = if swing.is_window_complete { swing.bytes() - reserved_swing } else { spare };
        }
        // A broker that has been full gets the unreserved part of its swing as `peak_bytes`, even if it is not tight.
        if swing.has_been_full {
            planned.peak_bytes = planned.peak_bytes.max(swing.bytes() - reserved_swing);
        }

        // A full broker takes only the replacements of lost and drained replicas, so all its space is reserved.
        // `excess_bytes` is how much the planner must move off it.
        if self.full.contains(&id) {
            planned.reserved_bytes = usable;
            // Until its files are deleted and reported, the disk looks as full as before the last move. No further
            // replica leaves it meanwhile, or too many would.
            match self.deleting.get(&id) {
                None => planned.excess_bytes = disk.used_above(RELIEVED_PERCENT),
                Some(Some(ended_at)) => report_deletion_wait(context, id, disk, *ended_at + report.delete_delay),
                // A move off the broker still runs, and the status shows it.
                Some(None) => {}
            }
        }
    }

    /// Decides whether the broker is full.
    /// It becomes full after a delay at `FULL_PERCENT`, and stays so until it is down to `RELIEVED_PERCENT`.
    /// `delete_delay` is how long the files of a replica that has left stay on its disk.
    fn judge(&mut self, context: &mut Context<'_>, id: NodeId, disk: Disk, delete_delay: Duration) {
        if disk.used_percent() < FULL_PERCENT {
            self.filling_since.remove(&id);
            if disk.used_above(RELIEVED_PERCENT) == 0 {
                self.full.remove(&id);
            }
            return;
        }

        // Another client or the previous controller may just have taken replicas off it. The delay lets their files be
        // deleted and a new report arrive.
        let unseen_deletions = delete_delay.min(MAX_UNSEEN_DELETE_DELAY) + context.settings.report_lifetime();
        let delay = context.settings.full_disk_delay().max(unseen_deletions);
        let since = *self.filling_since.entry(id).or_insert(context.now);
        let left = (since + delay).saturating_sub(context.now);
        if left.is_zero() {
            self.full.insert(id);
        } else if !self.full.contains(&id) {
            let text =
                format!("broker {id} is {} % full; replicas leave it in {}", disk.used_percent(), remaining(left));
            // This reports why the moves off this broker have not started yet.
            context.wait_at([id], Reason::Disk, text);
        }
    }

    /// Adds the report to the broker's swing, and returns that. The swing starts again if the size changes by over 5 %.
    fn observe_swing(&mut self, context: &Context<'_>, id: NodeId, report: &DiskReport) -> Swing {
        let disk = report.disks.sum();
        // The past says nothing about a disk that has been enlarged or replaced. Some file systems, such as ZFS, report
        // a size that varies a little.
        let is_resized = |swing: &Swing| swing.total_bytes.abs_diff(disk.total_bytes) > swing.total_bytes / 20;
        if self.swings.get(&id).is_some_and(is_resized) {
            self.swings.remove(&id);
        }

        let swing = self.swings.entry(id).or_insert_with(|| Swing::new(context.now, disk));
        swing.has_been_full |= self.full.contains(&id);
        swing.observe(context, disk.used_bytes());
        *swing
    }
}

/// Says that a full broker waits until `deleted_at`, when the files of the replicas that have left it are gone.
fn report_deletion_wait(context: &mut Context<'_>, id: NodeId, disk: Disk, deleted_at: Duration) {
    let left = deleted_at.saturating_sub(context.now);
    if left.is_zero() {
        return;
    }

    let percent = disk.used_percent();
    let text = format!("broker {id} is {percent} % full; its moved replicas are deleted within {}", remaining(left));
    // A wait that is long and leaves the disk full is reported as blocking, which calls for an operator.
    if left > context.settings.broker_timeout && percent >= FULL_PERCENT {
        let remedy = "no more leave it until then, so lower the largest file.delete.delay.ms of the topics, or \
                      log.segment.delete.delay.ms";
        // The empty list means that the wait concerns no particular partition.
        context.block_at([id], Reason::Disk, format!("{text}; {remedy}"), []);
    } else {
        context.wait_at([id], Reason::Disk, text);
    }
}

/// The balancer does not know which replicas a directory has, so only an operator can relieve it with other brokers.
fn report_full_directory(context: &mut Context<'_>, id: NodeId, report: &DiskReport) {
    let percent = report.disks.highest_used_percent();
    if percent >= UNRELIEVED_DIRECTORY_PERCENT {
        let text = format!(
            "a log directory of broker {id} is {percent} % full, and its other directories have not relieved it; \
             enlarge that disk, or move one of its replicas with `vltava partitions reassign`"
        );
        context.block_at([id], Reason::Disk, text, []);
    }
}

/// How full the fullest broker with a current report is.
fn fullest_percent(context: &Context<'_>) -> u64 {
    let reports = context.brokers.keys().filter_map(|id| context.report(*id));
    reports.map(|report| report.disks.fullest_sum().used_percent()).max().unwrap_or(0)
}

/// Whether a broker with this disk is tight, as `TIGHT_MARGIN_PERCENT` defines it.
fn is_tight(context: &Context<'_>, disk: Disk) -> bool {
    let reports = context.brokers.keys().filter_map(|id| context.report(*id));
    let cluster = sum_of(reports.map(|report| report.disks.sum()));
    disk.used_percent() > (cluster.used_percent() + TIGHT_MARGIN_PERCENT).max(50)
}
