//! The invariant of the leader's lease.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{LeaderEpoch, NodeId, Uuid};

use crate::node::Node;
use crate::simulation::history::violated;
use crate::tasks;

/// The time between two checks of a node.
const INTERVAL: Duration = Duration::from_millis(500);

/// The leader of each epoch, and when it was first seen to lead.
type Leaders = BTreeMap<LeaderEpoch, (NodeId, Duration)>;

#[derive(Default)]
pub(super) struct Leases {
    next_check: BTreeMap<NodeId, Duration>,
    leaders: BTreeMap<(Uuid, i32), Leaders>,
}

impl Leases {
    pub(super) fn check(&mut self, node: &Node) {
        let (now, next) = (node.clock.monotonic(), self.next_check.entry(node.id).or_default());
        if now < *next {
            return;
        }
        *next = now + INTERVAL;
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
        }
    }
}
