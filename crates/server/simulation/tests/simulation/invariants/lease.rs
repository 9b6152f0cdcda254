//! The invariants of the leader's leases.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use broker_state::node::Node;
use types::{LeaderEpoch, NodeId, Uuid};

use crate::history::violated;
use crate::machine::Machine;

/// The time between two checks of a node.
const INTERVAL: Duration = Duration::from_millis(500);
/// A leader acknowledges on its own for at most this time after it has lost the cluster.
const MAX_LOSS: Duration = Duration::from_millis(250);

/// The leader of each epoch, and when it was first seen to lead.
type Leaders = BTreeMap<LeaderEpoch, (NodeId, Duration)>;

/// What is known about one node.
#[derive(Default)]
struct Seen {
    next_check: Duration,
    last_run: Duration,
    /// The last period of at least `MAX_LOSS` in which it did not run.
    pause: Range<Duration>,
    /// Since when each of its links is cut, by sender and receiver.
    cuts: BTreeMap<(NodeId, NodeId), Duration>,
}

impl Seen {
    /// Whether no request to any other node can have had a response for more than `MAX_LOSS`. A cut of the responses
    /// prolongs a cut of the requests. The other order does not add up, because a request can get out before the second
    /// cut, and its response arrive after the first.
    fn is_cut_off(&mut self, machines: &[Machine], id: NodeId, now: Duration) -> bool {
        let mut is_cut_off = true;
        for other in machines.iter().filter(|it| it.id != id) {
            let mut is_cut_from_other = false;
            for link @ (from, to) in [(id, other.id), (other.id, id)] {
                if other.network.cut_until(from, to) > now {
                    let since = self.cuts.get(&(id, other.id)).copied().unwrap_or(now);
                    is_cut_from_other |= now > *self.cuts.entry(link).or_insert(since) + MAX_LOSS;
                } else {
                    self.cuts.remove(&link);
                }
            }
            is_cut_off &= is_cut_from_other;
        }
        is_cut_off
    }
}

#[derive(Default)]
pub(super) struct Leases {
    nodes: BTreeMap<NodeId, Seen>,
    leaders: BTreeMap<(Uuid, i32), Leaders>,
}

impl Leases {
    /// `now` is the true time, which the node's clock need not show.
    pub(super) fn check(&mut self, machines: &[Machine], node: &Node, has_new_image: bool, now: Duration) {
        let seen = self.nodes.entry(node.id).or_default();
        let acks = &node.detector.lease.acks;
        let acknowledges_alone = acks.is_enabled() && acks.holds(node.clock.monotonic());
        if now >= seen.last_run + MAX_LOSS {
            seen.pause = seen.last_run..now;
        }
        seen.last_run = now;
        let is_cut_off = seen.is_cut_off(machines, node.id, now);
        let is_only_voter = || node.kraft.is_active_here() && node.kraft.status().report().voters <= 1;
        if acknowledges_alone && is_cut_off && !is_only_voter() {
            violated(format!("P13: node {} is cut off and keeps its lease", node.id));
        }
        if now < seen.next_check && !has_new_image && now > seen.pause.end + INTERVAL {
            return;
        }
        seen.next_check = now + INTERVAL;
        let setting = |key| tasks::millis(node.settings.get_int(key));
        let limit = setting("broker.session.timeout.ms") + 2 * setting("replica.fetch.wait.max.ms");
        for partition in node.all_partitions().into_iter().filter(|it| it.is_leader()) {
            let leaders = self.leaders.entry((partition.topic_id(), partition.number())).or_default();
            let (id, epoch) = partition.current_leader();
            leaders.entry(epoch).or_insert((id, now));
            let Some((_, &(successor, since))) = leaders.range(epoch..).find(|(_, it)| it.0 != id) else { continue };
            if now > since + limit && partition.term_to_append(None, false).is_ok() {
                violated(format!("P12: broker {id} takes writes to {partition} long after {successor} replaced it"));
            }
            if acknowledges_alone && (now > since + MAX_LOSS || seen.pause.contains(&since)) {
                violated(format!("P13: broker {id} acknowledges writes to {partition} after {successor} replaced it"));
            }
        }
    }
}
