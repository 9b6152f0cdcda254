//! The gauges of the memory that clients make the node use, and of its limits.

use broker_state::node::Node;
use observe::Page;

pub(super) fn print(node: &Node, page: &mut Page) {
    // A memory account limits the bytes that are in use at once for one purpose, and prints its own gauges.
    // `memory_use` lists the other state, such as committed offsets, each as a label, its bytes and the configuration
    // key of its limit.
    node.memory.print(page);
    // The label `node` is the process's resident memory, or 0 if that is unknown.
    let resident = ("node", runtime::resident_bytes().unwrap_or(0) as usize, "vltava.memory.bytes");
    for (kind, bytes, limit) in node.memory_use().into_iter().chain([resident]) {
        page.gauge("vltava_memory_used_bytes", &[("for", kind)], bytes as f64);
        page.gauge("vltava_memory_limit_bytes", &[("for", kind)], node.settings.get_long(limit) as f64);
    }
}
