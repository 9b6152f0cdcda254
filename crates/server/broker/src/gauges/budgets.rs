//! Memory that clients make the node take, and how much of it there may be.

use observe::Page;

use crate::node::Node;

pub(super) fn print(node: &Node, page: &mut Page) {
    node.memory.print(page);
    // A controller-only node has no coordinators.
    let (members, offsets, transactions) = node.broker.as_ref().map_or((0, 0, 0), |broker| {
        let groups = broker.groups.usage();
        (groups.member_bytes(), groups.offset_bytes(), broker.markers.remembered().get())
    });
    let fetched = node.broker.as_ref().map_or(0, |it| it.fetchers.memory_bytes());
    let counted = [
        ("metadata", node.cluster.image().entry_bytes(), "vltava.metadata.memory.bytes"),
        ("members", members, "vltava.group.memory.bytes"),
        ("offsets", offsets, "vltava.offset.memory.bytes"),
        ("transactions", transactions, "vltava.transaction.memory.bytes"),
        ("shares", node.broker.as_ref().map_or(0, |it| it.share_partitions.bytes()), "vltava.share.memory.bytes"),
        ("telemetry", node.broker.as_ref().map_or(0, |it| it.telemetry.bytes()), "vltava.telemetry.memory.bytes"),
        ("producers", node.memory.logs.producer_bytes(), "vltava.producer.memory.bytes"),
        ("indexes", node.memory.logs.index_bytes() + node.memory.logs.tail_bytes(), "vltava.index.memory.bytes"),
        ("replica_fetches", fetched, "vltava.replica.fetch.memory.bytes"),
        ("connections", node.memory.connections.used(), "vltava.connection.memory.bytes"),
        ("node", runtime::resident_bytes().unwrap_or(0) as usize, "vltava.memory.bytes"),
    ];
    for (kind, bytes, limit) in counted {
        page.gauge("vltava_memory_used_bytes", &[("for", kind)], bytes as f64);
        page.gauge("vltava_memory_limit_bytes", &[("for", kind)], node.settings.get_long(limit) as f64);
    }
}
