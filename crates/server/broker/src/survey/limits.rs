//! The limits at which the node rejects work until an operator acts. Limits at which work only waits or caches shrink
//! raise nothing.

use std::time::Duration;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::nodes::{CONNECTIONS_REJECTED, LIMIT_REACHED, OPEN_FILES_LOW};
use config::{Kind, Scope, Settings, Valid};
use runtime::Descriptors;

/// The kinds of state that stay until someone deletes them. Producers have conditions of their own.
const LASTING_STATE: [&str; 5] = ["metadata", "members", "offsets", "transactions", "shares"];
const BUDGET: &str = "vltava.memory.bytes";
/// How long a rejected connection is reported.
const REJECTION_LASTS: Duration = Duration::from_secs(10);

/// The conditions for the limits that are reached or near: of memory, counts, connections and open files.
pub(super) fn conditions(node: &Node) -> Vec<Condition> {
    // Each entry has a kind of state, its bytes in use, and the key of its limit.
    let memory = node.memory_use().into_iter().filter(|(kind, ..)| LASTING_STATE.contains(kind));
    let counts = [
        (node.cluster.image().partition_count(), "vltava.max.partitions"),
        (node.memory.logs.segments(), "vltava.max.segments"),
        (node.broker.as_ref().map_or(0, |broker| broker.groups.usage().groups()), "vltava.max.groups.per.node"),
    ];
    let all = memory.map(|(_, used, key)| (used, key)).chain(counts);
    all.filter_map(|(used, key)| near_limit(node, used, key)).chain(connections(node)).chain(open_files()).collect()
}

/// The condition for the limit in `key`, if `used` is near it. `with` fills a placeholder in the condition's remedy.
fn near_limit(node: &Node, used: usize, key: &'static str) -> Option<Condition> {
    let limit = node.settings.get_long(key);
    // Some kinds reject new state at 7/8, and what is in use stays a little below that. So the condition starts at 6/7.
    if (used as i64) < limit - limit / 7 {
        return None;
    }
    // Nothing has been rejected, so no needed value is known, and the flags propose twice the limit.
    let unknown_need = 0;
    let flags = restart_flags(&node.settings, key, unknown_need);
    Some(LIMIT_REACHED.because(format_args!("{used} of {limit} are in use")).key(key).with("flags", flags))
}

/// The flags of `vltava serve` that raise a key. The memory budget caps some keys at a fixed fraction of it, so the
/// flags raise the budget too if the new value would exceed that cap.
/// `needed` is the value that the rejected work would have needed, or 0 if that is unknown.
pub(super) fn restart_flags(settings: &Settings, key: &str, needed: i64) -> String {
    let higher = higher_value(Scope::Broker, key, settings.get_long(key), needed);
    let flag = format!("--set {key}={higher}");
    // `in_force` is the cap if the value exceeds it, and otherwise `None`. For the budget's own key, it is the current
    // budget, which is no cap.
    match settings.in_force(key, &higher.to_string()) {
        Some(in_force) if in_force < higher && key != BUDGET => {
            // The cap is proportional to the budget, which must grow by `higher / in_force`, rounded up.
            let factor = higher.saturating_add(in_force - 1) / in_force;
            format!("{flag} --set {BUDGET}={}", settings.get_long(BUDGET).saturating_mul(factor))
        }
        _ => flag,
    }
}

/// Twice the present or the needed value, as far as the key allows.
pub(super) fn higher_value(scope: Scope, key: &str, value: i64, needed: i64) -> i64 {
    let max = config::find(scope, key).map_or(i64::MAX, |key| match (&key.valid, &key.kind) {
        (Valid::Between(_, max), _) => *max,
        (_, Kind::Int) => i32::MAX.into(),
        _ => i64::MAX,
    });
    value.max(needed).max(1).saturating_mul(2).min(max)
}

/// The condition for a connection that was recently rejected at a limit.
fn connections(node: &Node) -> Option<Condition> {
    let last = node
        .connections
        .last_rejection()
        .filter(|rejection| node.clock.monotonic() < rejection.at + REJECTION_LASTS)?;
    let prefix = last.listener.map(|name| format!("listener.name.{}.", name.to_lowercase())).unwrap_or_default();
    let cause = format!("the limit is {}, and the last client was {}", last.limit, last.address);
    // The limit that the remedy proposes.
    let higher = last.limit.saturating_mul(2).clamp(100, i32::MAX as usize);
    Some(CONNECTIONS_REJECTED.because(cause).key(prefix + last.key).with("limit", higher))
}

fn open_files() -> Option<Condition> {
    // `Few` means that three quarters of the file descriptors are in use.
    let limit = (Descriptors::now() >= Descriptors::Few).then(runtime::open_file_limit)?;
    let cause = format!("3/4 of the open file limit of {limit} is in use");
    // The remedy proposes four times the limit.
    Some(OPEN_FILES_LOW.because(cause).with("limit", limit.saturating_mul(4)))
}
