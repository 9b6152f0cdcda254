//! The gauges of the memory that clients make the node use, and of its limits.

use broker_state::node::Node;
use observe::Page;

pub(super) fn print(node: &Node, page: &mut Page) {
    // The memory accounts print their own gauges. `memory_use` adds the state without an account, each as a label, its
    // bytes and the key of its limit.
    node.memory.print(page);
    let resident = ("node", runtime::resident_bytes().unwrap_or(0) as usize, "vltava.memory.bytes");
    for (kind, bytes, limit) in node.memory_use().into_iter().chain([resident]) {
        page.gauge("vltava_memory_used_bytes", &[("for", kind)], bytes as f64);
        page.gauge("vltava_memory_limit_bytes", &[("for", kind)], node.settings.get_long(limit) as f64);
    }
}
