//! The keys of the web console. In a node they have the prefix `vltava.console.`.

use super::Fallback::{Derived, Is, Unset};
use super::{Row, Table, rows};

/// The console's keys. It also accepts the keys of the Kafka client.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[] };

const ROWS: &[Row] = rows! {
    "listeners" = Derived("from `vltava.console.listener`");
        "`http://` and `https://` URLs."
    "read.only" = Is("false");
        "Rejects every change, whatever the ACLs allow."
    "path.prefix" = Unset;
        "The path under which a proxy forwards the console, such as `/kafka`."
    "http.allowed.hosts" = Unset;
        "Further names that `Host` may have, or `*`."
    "listeners.https.*" = Unset;
        "The key store of an `https` listener, with Kafka's `ssl.*` keys after this prefix."
    "registry.url" = Derived("this node's registry");
        "One URL of the Schema Registry."
    "tables.url" = Derived("this node's service");
        "One URL of the table service."
    "connect.url" = Derived("this node's worker");
        "The URLs of the workers of one Connect cluster."
    "connect.NAME.url" = Unset;
        "A further Connect cluster, as a tab of the Connect page."
    "cluster.NAME.url" = Unset;
        "The console of another Kafka cluster, as a link in the navigation."
    "internal.topics" = Unset;
        "Further topics to treat as internal, up to 50."
    "masking.*" = Unset;
        "The rules for [masking](#masking)."
    "oidc.issuer.url" = Unset;
        "The identity provider for [single sign-on](#single-sign-on)."
    "oidc.client.id" = Unset;
        "The console's client id at the identity provider."
    "oidc.client.secret" = Unset;
        "Its secret. A public client has none."
    "oidc.redirect.url" = Unset;
        "The console's public URL, followed by `/login/callback`."
    "oidc.scopes" = Unset;
        "Scopes besides `openid`."
    "oidc.token" = Is("access");
        "`id` passes the ID token to the brokers, for providers whose access tokens are not JWTs."
    "oidc.ssl.truststore.*" = Derived("the system's CAs");
        "The CAs of the identity provider."
    "bootstrap.servers" = Derived("a listener of this node");
        "Where sessions connect."
    "security.protocol" = Derived("that listener's");
        "With PLAINTEXT or SSL, there is no login."
    "sasl.enabled.mechanisms" = Derived("those of that listener");
        "The mechanisms of the login. With `bootstrap.servers`, the default is both SCRAM mechanisms and PLAIN."
    "ssl.*" = Derived("those of that listener, or the system's CAs");
        "Kafka's TLS keys. `ssl.truststore.*` has the CAs of the brokers, the registry and Connect."
    "http.authentication" = Is("auto");
        "`required` shows no data without a login, even on a listener without SASL. `none` accepts that the console is open."
    "session.idle.timeout.ms" = Is("3600000");
        "A session ends after this time without a request. Automatic refreshes do not count."
    "page.timeout.ms" = Is("3000");
        "How long a page waits for one response of the cluster."
    "http.max.connections" = Is("1024");
        "The maximum number of connections. At the limit, the longest idle one is closed."
    "http.max.request.bytes" = Is("8388608");
        "The maximum size of a request body."
    "http.idle.timeout.ms" = Is("60000");
        "The timeout for idle and slow clients."
};
