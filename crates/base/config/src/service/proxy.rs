//! The keys of the REST proxy, with Confluent's names. It also has the [HTTP keys](super::http).

use super::Fallback::{Derived, Is, Unset};
use super::{Ignored, Row, Table, rows};

/// The proxy's own keys.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[CONFLUENT_ONLY] };

const ROWS: &[Row] = rows! {
    "listeners" = Is("http://localhost:8082");
        "`http://` and `https://` URLs."
    "advertised.listeners" = Derived("`host.name`, or the request's host");
        "The URL in responses."
    "host.name" = Unset;
        "This proxy's host in URLs."
    "bootstrap.servers" = Is("localhost:9092");
        "The brokers."
    "client.*" = Unset;
        "Keys of all Kafka clients."
    "producer.*" = Derived("`linger.ms=1`, `batch.size=65536`, `max.block.ms=5000`");
        "Producer keys."
    "consumer.request.timeout.ms" = Is("1000");
        "How long a read waits by default."
    "consumer.request.max.bytes" = Is("67108864");
        "The most bytes of one read."
    "consumer.instance.timeout.ms" = Is("300000");
        "An unused instance ends after this time."
    "consumer.*" = Derived("`fetch.max.bytes`: 1 MiB, or 1/64 of `memory.bytes` if that is less");
        "Consumer keys."
    "read.cursor.required" = Is("false");
        "Rejects reads, and commits without offsets, that have no `cursor`."
    "redeliver.after.reset" = Is("true");
        "Whether a response is delivered again if its connection was reset. `false` can lose records."
    "schema.registry.url" = Is("http://localhost:8081");
        "The Schema Registry."
    "schema.registry.*" = Derived("the caller's credentials");
        "Keys of its client."
    "api.v2.enable" = Is("true");
        "Serves API v2, queues and events."
    "api.v3.enable" = Is("true");
        "Serves API v3."
    "api.endpoints.allowlist" = Unset;
        "The only endpoints to serve."
    "api.endpoints.blocklist" = Unset;
        "Endpoints not to serve."
    "api.v3.produce.batch.maximum.entries" = Is("10");
        "The most records of `records:batch`."
    "memory.bytes" = Is("67108864");
        "The budget for requests, responses and fetched records. Readers may fill half of it."
    "instances.max" = Is("1000");
        "The most consumer instances."
    "event.streams.max" = Is("256");
        "The most event streams."
    "queues.max" = Is("256");
        "The most share group members."
    "queue.jobs.max" = Is("10000");
        "The most locked jobs of one member."
    "queue.idle.timeout.ms" = Is("10000");
        "An unused member leaves its group after this time."
    "callers.max" = Is("256");
        "The most credentials with cached clients."
    "callers.idle.timeout.ms" = Is("300000");
        "Unused clients are closed after this time."
    "peer.group.id" = Is("vltava-proxy");
        "The group in which proxies find each other. An empty value disables forwarding."
    "peer.url" = Derived("the first listener, with `host.name`");
        "Where other proxies reach this one."
    "peer.secret" = Unset;
        "Shared by the proxies. With authentication, forwarding needs it."
};

const CONFLUENT_ONLY: Ignored = Ignored {
    reason: "Ignored without a warning",
    names: &["admin.*", "consumer.threads", "debug", "id", "producer.threads", "simpleconsumer.*", "zookeeper.connect"],
};
