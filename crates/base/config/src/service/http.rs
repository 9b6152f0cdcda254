//! The HTTP keys that all services share.

use super::Fallback::{Derived, Is, Unset};
use super::{Row, Table, rows};

/// The keys of an HTTP API and its access control.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[] };

const ROWS: &[Row] = rows! {
    "listeners" = Derived("the service's");
        "`http://` and `https://` URLs."
    "ssl.*" = Unset;
        "Kafka's keys for stores, protocols, `ssl.client.auth` and `ssl.principal.mapping.rules`. The stores are \
         reloaded when their files change."
    "vltava.ssl.crl.location" = Unset;
        "A PEM file with certificate revocation lists, for all TLS listeners and clients of the process."
    "listeners.https.*" = Unset;
        "The prefix for `ssl.*` keys of the `https` listeners."
    "listener.name.https.ssl.*" = Unset;
        "Confluent's form of that prefix. Such a key overrides the other two forms."
    "http.peer.ssl.*" = Derived("the keys of the `https` listeners");
        "The stores with which an instance forwards requests to another."
    "vltava.identity.dir" = Derived("in a node, the node's");
        "The directory with the service's certificate: see [Identities](#identities)."
    "http.authentication" = Is("auto");
        "`required`, `none` or `auto`: see [Security](#security)."
    "authentication.method" = Unset;
        "Confluent's key. With `http.authentication=auto`, any value but `NONE` requires authentication."
    "http.authentication.bootstrap.servers" = Derived("that of the service's own connection");
        "The SASL listener that verifies callers."
    "http.authentication.security.protocol" = Derived("that of the service's own connection");
        "The protocol of that listener."
    "http.authentication.sasl.mechanism" = Derived("that of the service's own connection");
        "The mechanism that verifies a password."
    "http.authentication.cache.ms" = Is("30000");
        "How long a verified password or token is remembered."
    "http.authorization.refresh.ms" = Is("2000");
        "The age at which a request reloads the ACLs."
    "super.users" = Unset;
        "Used if the broker does not show its own value, as with Apache Kafka."
    "allow.everyone.if.no.acl.found" = Is("false");
        "Used if the broker does not show its own value."
    "sasl.oauthbearer.sub.claim.name" = Derived("the broker's");
        "The claim that names a token's principal."
    "http.allowed.hosts" = Unset;
        "Names besides `localhost` that an unauthenticated listener accepts in `Host`, where it checks that header."
    "access.control.allow.origin" = Unset;
        "The origins of web pages that may call the service. Requests from others get 403."
    "access.control.allow.methods" = Is("GET,POST,PUT,PATCH,DELETE");
        "The methods that pages of those origins may use."
    "access.control.allow.headers" = Is("Authorization,Content-Type,Content-Encoding,Last-Event-ID");
        "The headers that they may send."
    "compression.enable" = Is("true");
        "Compresses responses with gzip for clients that request it."
    "http.max.connections" = Is("1024");
        "The maximum number of connections. At the limit, the longest idle one is closed."
    "http.max.request.bytes" = Is("8388608");
        "The maximum size of a request body, after decompression."
    "http.idle.timeout.ms" = Is("60000");
        "The timeout for idle and slow clients."
};
