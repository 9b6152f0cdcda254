//! The broker's load. It needs Describe on the cluster, and each replica needs Describe on its topic.

use request_path::request::Context;
use security::{Operation, Resource};
use traffic::load::{Load, LoadQuery, ReplicaLoad};
use types::SharedSort;

const MAX_REPLICAS: usize = 50_000;
/// About the memory of one replica, in the report and as JSON.
pub(super) const REPLICA_BYTES: usize = 512;

pub(super) fn report(context: &Context, query: &LoadQuery) -> Option<Load> {
    if !context.would_allow(Operation::Describe, Resource::CLUSTER) {
        return None;
    }
    let weight = |it: &ReplicaLoad| match query.for_plan {
        true => it.written.bytes + it.served.bytes,
        false => it.rates[0] + it.rates[1],
    };

    let mut load = context.node.load(&mut |topic, replica| {
        query.limit > 0 && weight(replica) > 0.0 && context.would_allow(Operation::Describe, Resource::topic(topic))
    });
    load.replicas.shared_sort_by(|a, b| weight(b).total_cmp(&weight(a)));
    load.replicas.truncate(query.limit.min(MAX_REPLICAS));
    Some(load)
}
