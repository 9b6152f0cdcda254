//! The phases that even out a cluster: disks, racks, counts and traffic.
//!
//! The balancer runs in rounds on the active controller. A move is the reassignment of one partition. A wait is a
//! message that tells the operator why some moves do not start.

use std::time::Duration;

use types::NodeId;

use super::waits::Blocked;
use super::{Balancer, Context, figures, remaining};
use crate::plan::disks::StaysFull;
use crate::plan::layout::Layout;
use crate::plan::{self, Reason, disks, leaders, replicas, traffic};

/// The traffic is uneven while a broker is this far above the mean.
const UNEVEN_PERCENT: u64 = 15;
/// While a broker is this far above the mean, the swapping phase waits for partitions to end their cooldown.
const UNFINISHED_PERCENT: u64 = 10;
/// A round's swaps are kept only if they reduce some broker's traffic by more than its traffic divided by this.
const MIN_RELIEF_DIVISOR: u64 = 50;

/// The progress of the phase that balances traffic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum TrafficPhase {
    #[default]
    Even,
    UnevenSince(Duration),
    /// It continues until no swap is left, although the traffic soon stops counting as uneven.
    Swapping,
    /// The traffic was still uneven when no swap was left.
    ExhaustedAt(Duration),
}

/// Explains to the operator why a broker stays full, and what would help.
fn full_disk_text(context: &Context<'_>, id: NodeId, obstacle: StaysFull) -> String {
    let rack = context.brokers.get(&id).and_then(|broker| broker.rack.as_deref());
    let add_broker = rack.map_or("add a broker".to_owned(), |rack| format!("add a broker in rack {rack}"));
    let cause = match obstacle {
        StaysFull::OtherFiles => {
            "its replicas are too small to free enough; look for other files on its disks, or enlarge them".to_owned()
        }
        StaysFull::Pinned => {
            "its other replicas cannot move: they are pinned or moving, or their partitions have a replica that is down"
                .to_owned()
        }
        StaysFull::NoTarget => {
            format!("every broker that may take its replicas has those partitions already; {add_broker}")
        }
        StaysFull::NoSpace => {
            format!("the others lack space for its replicas, now or at their recent peaks; {add_broker}")
        }
    };
    format!("broker {id} is nearly full, and {cause}")
}

impl Balancer {
    /// Runs the phases in order, until one finds work. Only the phase for full disks also runs in a round that starts
    /// or queues replacements. `brokers` and `partitions` describe the cluster as it will be after the running moves.
    /// `Context::admit` starts or queues a phase's moves, and `Context::is_idle` is true while this round has done
    /// neither.
    pub(super) fn even_out(
        &mut self,
        context: &mut Context<'_>,
        brokers: &[plan::Broker],
        partitions: &[plan::Partition],
    ) {
        // An earlier phase moves replicas off lost and drained brokers.
        let no_leaving_brokers = &[];
        // The layout is the planned assignment. Each planner function changes it, and labels its moves with `reason`.
        let mut layout = Layout::new(brokers, partitions, no_leaving_brokers);
        layout.reason = Reason::Disk;
        // The reserve is the disk space that only replacements of lost and drained replicas may use.
        layout.keeps_reserve = true;
        // `relieve` plans moves off the brokers whose disks are nearly full, and returns those that stay full.
        for (id, obstacle) in disks::relieve(&mut layout) {
            let text = full_disk_text(context, id, obstacle);
            // `block_at` reports a wait that needs an operator. It concerns the broker, and no partitions.
            context.block_at([id], Reason::Disk, text, []);
        }
        let reliefs = layout.moves();
        let has_reliefs = !reliefs.is_empty();
        let started_before = context.round.starts.len();
        context.admit(reliefs);
        if has_reliefs && context.round.starts.len() == started_before {
            context
                .wait(Reason::Disk, "the moves off a full disk wait until their targets end other copies".to_owned());
        }
        if !context.is_idle() {
            return;
        }

        // Only a full disk is urgent. The traffic's timer starts again after the postponement.
        if let Some(text) = self.reason_to_postpone(context) {
            self.traffic = TrafficPhase::Even;
            return context.wait(Reason::Replicas, text);
        }

        layout.reason = Reason::Racks;
        // This spreads each partition's replicas over more racks, and returns each partition (`key`) for which it
        // cannot, with the obstacle. One wait is reported for each kind of obstacle.
        let obstacles = replicas::spread_over_racks(&mut layout);
        context.wait_for_obstacles(
            obstacles.into_iter().map(|(obstacle, key)| Blocked::new(Reason::Racks, obstacle, key)),
        );
        context.admit(layout.moves());

        if context.is_idle() {
            layout.reason = Reason::Replicas;
            self.even_counts(context, &mut layout, replicas::even_out, Layout::count);
        }

        // Leaders depend on where the replicas end up, and traffic on both. So they wait for the balancer's own running
        // moves, except for those without a leader, which may never end.
        let is_copying = context
            .cluster
            .partitions
            .iter()
            .any(|partition| partition.leader.is_some() && partition.own_move().is_some());
        if !context.is_idle() || is_copying {
            return;
        }

        layout.reason = Reason::Leaders;
        let even_leaders = |layout: &mut Layout<'_>| leaders::even_out(layout, leaders::Scope::All);
        self.even_counts(context, &mut layout, even_leaders, |layout, broker| layout.brokers[broker].leaders);

        if context.is_idle() {
            // Neither count has a move left, so the next balancing needs a large difference again.
            self.is_evening_counts = false;
            note_lacking_space(context, &layout);
            layout.reason = Reason::Traffic;
            self.even_traffic(context, &mut layout);
        }
    }

    /// The reason to postpone the moves that are not urgent, or `None` if they may start.
    fn reason_to_postpone(&self, context: &Context<'_>) -> Option<String> {
        let cluster = context.cluster;
        let calm = context.settings.calm();
        // The next moves off the full broker would otherwise find their targets busy with other copies.
        if let Some(id) = self.disks.broker_being_relieved() {
            return Some(format!("balancing waits until the full disk of broker {id} is relieved"));
        }
        // `calm_since` is the time since which all replicas have been in sync.
        let Some(calm_since) = self.calm_since else {
            return Some("balancing waits until all replicas are in sync".to_owned());
        };
        if let Some(left) = (calm_since + calm).checked_sub(context.now).filter(|left| !left.is_zero()) {
            return Some(format!("balancing starts in {}, if all replicas stay in sync", remaining(left)));
        }
        if self.others_moved_at.is_some_and(|at| context.now < at + calm) {
            return Some("balancing waits for another client's reassignments".to_owned());
        }
        let mut active = cluster.brokers.iter().filter(|broker| broker.is_active);
        // A broker is unfit if its disk hangs or is full, or if its metadata is stale.
        let unready = active.find(|broker| broker.is_unfit || context.report(broker.id).is_none())?;
        Some(format!("balancing waits until broker {} is fit and reports its load", unready.id))
    }

    /// Plans with `even_out` to level what `count` measures: the replicas or the preferred leaders of a broker.
    /// A broker's *share* is what it has after the plan, so it reflects racks, disks and pinned topics.
    fn even_counts<'l>(
        &mut self,
        context: &mut Context<'_>,
        layout: &mut Layout<'l>,
        even_out: fn(&mut Layout<'_>),
        count: fn(&Layout<'l>, usize) -> u64,
    ) {
        // `available` has the indexes of the brokers that may give and receive replicas.
        let counts =
            |layout: &Layout<'l>| layout.available.iter().map(|&broker| count(layout, broker)).collect::<Vec<u64>>();
        let before = counts(layout);
        even_out(layout);

        let shares = counts(layout);
        // Only a large difference starts the balancing, but it then continues until the counts are even.
        self.is_evening_counts |= before.into_iter().zip(shares).any(|(count, share)| is_unbalanced(count, share));
        if self.is_evening_counts {
            context.admit(layout.moves());
        } else {
            // The differences are tolerated, so the planned moves are taken back.
            layout.reset();
        }
    }

    /// Advances `TrafficPhase`, swaps preferred leaders while it is `Swapping`, and otherwise reports uneven traffic.
    fn even_traffic(&mut self, context: &mut Context<'_>, layout: &mut Layout<'_>) {
        let now = context.now;
        let settings = context.settings;
        let delay = settings.uneven_traffic_delay();
        // This is `None` while the traffic is even, and otherwise a description of the busiest broker.
        let busiest = traffic::busiest_above(layout, UNEVEN_PERCENT).map(|broker| describe_traffic(layout, broker));
        self.traffic = match (self.traffic, &busiest) {
            (TrafficPhase::Swapping, _) => TrafficPhase::Swapping,
            (_, None) => TrafficPhase::Even,
            (TrafficPhase::Even, Some(_)) => TrafficPhase::UnevenSince(now),
            (TrafficPhase::UnevenSince(since) | TrafficPhase::ExhaustedAt(since), Some(_)) if now >= since + delay => {
                TrafficPhase::Swapping
            }
            (waiting, Some(_)) => waiting,
        };

        if matches!(self.traffic, TrafficPhase::Swapping) {
            swap_if_worthwhile(layout);
            context.admit(layout.moves());

            // Stopping just below the threshold would let any small change start it again.
            // `moved_at` has the partitions in their cooldown, the time after a move in which they stay in place.
            // They may offer further swaps when it ends.
            let continues = !self.moved_at.is_empty() && traffic::busiest_above(layout, UNFINISHED_PERCENT).is_some();
            if context.is_idle() && !continues {
                self.traffic = if busiest.is_some() { TrafficPhase::ExhaustedAt(now) } else { TrafficPhase::Even };
            }
        }

        let Some(busiest) = busiest.filter(|_| context.is_idle()) else { return };
        let outlook = match self.traffic {
            TrafficPhase::UnevenSince(since) => {
                format!("if that lasts, leaders are changed in {}", remaining((since + delay).saturating_sub(now)))
            }
            _ => "no change of leaders evens that out at present".to_owned(),
        };
        context.wait(Reason::Traffic, format!("{busiest}; {outlook}"));
    }
}

/// Whether a broker is far enough from its share to start balancing: by over 10 %, and by at least two. A difference of
/// one is unavoidable when the replicas do not divide evenly.
fn is_unbalanced(count: u64, share: u64) -> bool {
    let difference = count.abs_diff(share);
    difference >= 2 && 10 * difference > share
}

fn describe_traffic(layout: &Layout<'_>, broker: usize) -> String {
    let load = &layout.brokers[broker];
    let percent = figures::percent_of(load.traffic, traffic::mean(layout)).unwrap_or(100);
    format!("with replication, broker {} has {percent} % of the mean traffic", load.id)
}

/// Plans swaps of preferred leaders, and takes them back unless they relieve some broker noticeably.
/// Where one partition is too busy for any assignment, small swaps would follow the noise for ever.
fn swap_if_worthwhile(layout: &mut Layout<'_>) {
    let before: Vec<u64> = layout.brokers.iter().map(|broker| broker.traffic).collect();
    traffic::even_out(layout);

    let mut changes = before.into_iter().zip(layout.brokers.iter().map(|broker| broker.traffic));
    if !changes.any(|(before, after)| before.saturating_sub(after) > before / MIN_RELIEF_DIVISOR) {
        layout.reset();
    }
}

/// Reports the brokers that have at least two replicas fewer than another broker, and no space for more.
/// `spare_bytes` is a broker's free space above its reserve and its daily peak.
fn note_lacking_space(context: &mut Context<'_>, layout: &Layout<'_>) {
    let most = layout.available.iter().map(|&broker| layout.count(broker)).max().unwrap_or(0);
    for &broker in
        layout.available.iter().filter(|&&broker| layout.count(broker) + 1 < most && layout.spare_bytes(broker) == 0)
    {
        let id = layout.brokers[broker].id;
        let text =
            format!("broker {id} has fewer replicas, because its disks are nearly full, or may be at their daily peak");
        context.wait(Reason::Replicas, text);
    }
}
