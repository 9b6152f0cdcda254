//! The brokers in a Metadata response: the active ones, and for librdkafka also those that have just left.
//!
//! librdkafka destroys its handle of a broker that a response omits. If it has not moved away from that broker yet, it
//! forgets the new leaders of the broker's partitions until its next scan. A transactional producer also keeps the
//! destroyed handle as its group coordinator, and waits for it without a timeout. While the broker is listed, the
//! client fails to connect and looks the coordinator up again.
//!
//! Only requests that name topics get the longer list. Tools request all topics or none, and see the active brokers.

use std::time::Duration;

use request_path::request::Context;
use wire::MetadataRequest;
use wire::metadata_response::Broker;

/// Three times librdkafka's `reconnect.backoff.max.ms`.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The brokers to list, each with its endpoint for the client's listener. One without that listener is left out.
pub(super) fn listed_brokers(context: &Context, request: &MetadataRequest) -> Vec<Broker> {
    let cluster = &context.node.cluster;
    let has_grace = request.topics.as_ref().is_some_and(|topics| !topics.is_empty()) && context.session.is_librdkafka();
    let image = cluster.image();
    // An active broker is unfenced and not in controlled shutdown. `left_within` tests when it stopped being active.
    let listed = image
        .brokers()
        .values()
        .filter(|broker| broker.is_active() || has_grace && cluster.left_within(broker.id, GRACE_PERIOD));
    let brokers = listed.filter_map(|broker| {
        let endpoint = broker.endpoint(context.session.listener())?;
        Some(Broker {
            node_id: broker.id,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: broker.rack.clone(),
            ..Broker::default()
        })
    });
    brokers.collect()
}
