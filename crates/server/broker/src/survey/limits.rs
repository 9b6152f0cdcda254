//! The limits at which the node rejects work until an operator acts. Limits at which work only waits or caches shrink
//! raise nothing.

use std::time::Duration;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::nodes::{CONNECTIONS_REJECTED, LIMIT_REACHED, OPEN_FILES_LOW};
use runtime::Descriptors;

/// The kinds of state that stay until someone deletes them. Producers have conditions of their own.
const LASTING_STATE: [&str; 5] = ["metadata", "members", "offsets", "transactions", "shares"];
const BUDGET: &str = "vltava.memory.bytes";
/// How long a rejected connection is reported.
const REJECTION_LASTS: Duration = Duration::from_secs(10);

pub(super) fn conditions(node: &Node) -> Vec<Condition> {
    let memory = node.memory_use().into_iter().filter(|(kind, ..)| LASTING_STATE.contains(kind));
    let counts = [
        (node.cluster.image().partition_count(), "vltava.max.partitions"),
        (node.memory.logs.segments(), "vltava.max.segments"),
        (node.broker.as_ref().map_or(0, |it| it.groups.usage().groups()), "vltava.max.groups.per.node"),
    ];
    let all = memory.map(|(_, used, key)| (used, key)).chain(counts);
    all.filter_map(|(used, key)| near_limit(node, used, key)).chain(connections(node)).chain(open_files()).collect()
}

fn near_limit(node: &Node, used: usize, key: &'static str) -> Option<Condition> {
    let limit = node.settings.get_long(key);
    // Some kinds reject new state at 7/8, and what is in use stays a little below that.
    if (used as i64) < limit - limit / 7 {
        return None;
    }
    let higher = limit.saturating_mul(2);
    let mut flags = format!("--set {key}={higher}");
    if node.settings.in_force(key, &higher.to_string()).is_some_and(|in_force| in_force < higher) {
        flags += &format!(" --set {BUDGET}={}", node.settings.get_long(BUDGET).saturating_mul(2));
    }
    Some(LIMIT_REACHED.because(format_args!("{used} of {limit} are in use")).key(key).with("flags", flags))
}

fn connections(node: &Node) -> Option<Condition> {
    let last = node.connections.last_rejection().filter(|it| node.clock.monotonic() < it.at + REJECTION_LASTS)?;
    let prefix = last.listener.map(|name| format!("listener.name.{}.", name.to_lowercase())).unwrap_or_default();
    let cause = format!("the limit is {}, and the last client was {}", last.limit, last.address);
    let higher = last.limit.saturating_mul(2).clamp(100, i32::MAX as usize);
    Some(CONNECTIONS_REJECTED.because(cause).key(prefix + last.key).with("limit", higher))
}

fn open_files() -> Option<Condition> {
    let limit = (Descriptors::now() >= Descriptors::Few).then(runtime::open_file_limit)?;
    let cause = format!("3/4 of the open file limit of {limit} is in use");
    Some(OPEN_FILES_LOW.because(cause).with("limit", limit.saturating_mul(4)))
}
