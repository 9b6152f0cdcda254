//! Each client once: its connections, API versions, rates, topics and rejected requests.
//!
//! Authorization: without Describe on the cluster, a caller gets only the clients of its own principal. Topics without
//! Describe are left out, together with their traffic.

use std::collections::BTreeMap;

use activity_reports::{Client, ClientQuery};
use broker_state::activity::{ClientName, Identity};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{NO_TIMESTAMP, SharedSort, Uuid};

const MAX_CLIENTS: usize = 20_000;
/// The limit on the bytes of the topic names in all rows. Further topics are left out.
const MAX_TOPIC_BYTES: usize = 4 << 20;
/// About the memory of one client while it is listed.
pub(super) const CLIENT_BYTES: usize = 2_048;

/// The principal to which a caller's view of clients is limited, if any.
pub(super) fn only_principal(context: &Context) -> Option<String> {
    // Unlike `allows`, `would_allow` does not count a denial as a rejected request.
    let may_see_all = context.would_allow(Operation::Describe, Resource::CLUSTER);
    (!may_see_all).then(|| context.principal().map(ToString::to_string).unwrap_or_default())
}

/// Returns the clients that the caller may see, the busiest first, and whether a limit of the broker has left any out.
pub(super) fn list(context: &Context, query: &ClientQuery) -> (Vec<Client>, bool) {
    let mut clients = connected(context);
    let omits_traffic = add_traffic(context, &mut clients);
    add_rejections(context, &mut clients);
    add_removed_versions(context, &mut clients);
    let only_principal = only_principal(context);

    let mut list = Vec::new();
    for (identity, client) in clients {
        let is_active = client.connections > 0 || client.bytes_per_second() > 0.0;
        let is_present = is_active || !client.rejected.is_empty() || !client.oldest_versions.is_empty();
        if is_present && only_principal.as_deref().is_none_or(|own| own == identity.principal.as_str()) {
            let Identity { client_id, principal, host } = identity;
            list.push(Client {
                client_id: client_id.to_string(),
                principal: principal.to_string(),
                host: host.to_string(),
                ..client
            });
        }
    }
    list.shared_sort_by(|a, b| b.bytes_per_second().total_cmp(&a.bytes_per_second()));

    let is_truncated = omits_traffic || list.len() > MAX_CLIENTS;
    list.truncate(query.limit.min(MAX_CLIENTS));
    (list, is_truncated)
}

/// Sums up the open connections by client id, principal and host.
fn connected(context: &Context) -> BTreeMap<Identity, Client> {
    let mut clients: BTreeMap<Identity, Client> = BTreeMap::new();
    context.node.activity.clients.for_each(&mut |connection, usage| {
        let identity =
            Identity { client_id: connection.client_id, principal: connection.principal, host: connection.host };
        clients.entry(identity).or_default().add(Client {
            software_name: connection.software_name.to_string(),
            software_version: connection.software_version.to_string(),
            is_node: connection.is_node,
            listeners: [connection.listener.to_string()].into(),
            brokers: [context.node.id].into(),
            connected_at_ms: Some(connection.connected_at_ms),
            connections: 1,
            requests: connection.requests,
            throttled_ms: connection.throttled_ms,
            // A connection that was never throttled has no such time.
            throttled_at_ms: Some(connection.throttled_at_ms).filter(|at_ms| *at_ms != NO_TIMESTAMP),
            oldest_versions: usage.oldest_versions(),
            ..Client::default()
        });
    });
    clients
}

/// Adds each client's recently rejected requests, also if it has no connection any more.
fn add_rejections(context: &Context, clients: &mut BTreeMap<Identity, Client>) {
    let recent = context.node.activity.rejected_requests.recent(context.node.clock.monotonic());
    for (ClientName { principal, client_id, host }, requests) in recent {
        clients.entry(Identity { client_id, principal, host }).or_default().rejected = requests;
    }
}

/// Adds the recent uses of API versions that Kafka 4 has removed. These clients stay listed after their connections
/// have closed.
fn add_removed_versions(context: &Context, clients: &mut BTreeMap<Identity, Client>) {
    let recent = context.node.activity.removed_versions.recent(context.node.clock.monotonic());
    for (ClientName { principal, client_id, host }, api, version) in recent {
        let client = clients.entry(Identity { client_id, principal, host }).or_default();
        let oldest = client.oldest_versions.entry(api).or_insert(version);
        *oldest = version.min(*oldest);
    }
}

/// Adds each client's rates, and the topics that it writes and reads. Returns whether a limit has left traffic or
/// topics out.
fn add_traffic(context: &Context, clients: &mut BTreeMap<Identity, Client>) -> bool {
    let image = context.node.cluster.image();
    // Many clients can use one topic, so each topic is authorized only once.
    let mut may_describe: BTreeMap<Uuid, bool> = BTreeMap::new();
    let mut topic_bytes = 0;

    let rates = &context.node.activity.client_rates;
    // `pair` is the traffic of one client in one topic. The same pair can be visited several times with parts of its
    // rates, so they are added up. `is_full` means that the broker tracks as many pairs as it can.
    let is_full = rates.for_each_current(context.node.clock.now_ms(), &mut |identity, topic_id, pair| {
        // A topic that has been deleted is not in the metadata image.
        let Some(name) = image.topic_by_id(topic_id).map(|topic| &topic.name) else { return };
        let is_allowed = || context.would_allow(Operation::Describe, Resource::topic(name));
        if !*may_describe.entry(topic_id).or_insert_with(is_allowed) {
            return;
        }

        let client = clients.entry(identity.clone()).or_default();
        for (sum, rate) in client.rates.iter_mut().zip(pair.rates) {
            *sum += rate;
        }
        topic_bytes += name.len();
        if topic_bytes <= MAX_TOPIC_BYTES {
            // `writes` and `reads` are sets of topic names. `produced_at_ms` is `None` unless the client has produced
            // to the topic.
            client.writes.extend(pair.produced_at_ms.map(|_| name.to_string()));
            client.reads.extend(pair.has_fetched.then(|| name.to_string()));
        }
    });
    is_full || topic_bytes > MAX_TOPIC_BYTES
}
