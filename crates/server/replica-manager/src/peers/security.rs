//! The client configuration with which a node connects to the others: the TLS and SASL settings of the inter-broker
//! listener, or of the first controller listener.

use config::{Settings, Value, key};
use vltava_client::{AdminConfig, ClientConfig};

use super::{Role, client_id};

const TLS_KEYS: &[&str] = &[
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
    "ssl.truststore.certificates",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
    "ssl.endpoint.identification.algorithm",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
];

const SASL_KEYS: &[&str] = &[
    "sasl.jaas.config",
    "sasl.kerberos.service.name",
    "sasl.login.callback.handler.class",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.aud",
    "sasl.oauthbearer.assertion.claim.exp.seconds",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.jti.include",
    "sasl.oauthbearer.assertion.claim.nbf.seconds",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.assertion.template.file",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
];

/// The name of the listener over which nodes of this role are reached.
pub(super) fn listener(settings: &Settings, role: Role) -> &str {
    let listeners = settings.listeners();
    match role {
        Role::Broker => &listeners.inter_broker_name,
        Role::Controller => listeners.controller_names.first().map_or("", String::as_str),
    }
}

/// The key that chooses the SASL mechanism.
pub(super) fn mechanism_key(role: Role) -> &'static str {
    match role {
        Role::Broker => key!("sasl.mechanism.inter.broker.protocol"),
        Role::Controller => key!("sasl.mechanism.controller.protocol"),
    }
}

/// The configuration for connections to nodes of this role. The error names the key to correct.
pub fn client_config(settings: &Settings, role: Role) -> Result<ClientConfig, String> {
    let name = listener(settings, role);
    let protocol = settings
        .listeners()
        .protocol_of(name)
        .ok_or_else(|| format!("listener {name} has no security protocol: add it to listener.security.protocol.map"))?;
    let mut pairs = vec![
        // The configuration needs one address, but every connection names its own.
        ("bootstrap.servers", "localhost:9092".to_owned()),
        ("client.id", client_id(settings.node_id())),
        ("security.protocol", protocol.to_string()),
        // With -1, the operating system sizes a socket buffer. `explicit` gives only a value from the file, so the
        // key's default does not override that.
        ("send.buffer.bytes", "-1".to_owned()),
        (
            "receive.buffer.bytes",
            settings.explicit(key!("replica.socket.receive.buffer.bytes")).unwrap_or("-1").to_owned(),
        ),
    ];

    // A key with the listener's value as text, if it has one. The prefix `listener.name.NAME.MECHANISM.` takes
    // precedence, then `listener.name.NAME.`, and then the plain key.
    let value = |mechanism, key: &'static str| match settings.listener_value(name, mechanism, key) {
        Value::Text(text) => Some((key, text)),
        Value::Int(number) => Some((key, number.to_string())),
        Value::Bool(flag) => Some((key, flag.to_string())),
        Value::Double(number) => Some((key, number.to_string())),
        Value::List(items) if !items.is_empty() => Some((key, items.join(","))),
        _ => None,
    };

    if protocol.has_tls() {
        pairs.extend(TLS_KEYS.iter().filter_map(|key| value(None, key)));
    }
    if protocol.has_sasl() {
        let key = mechanism_key(role);
        let mechanism = settings.get_str(key);
        if mechanism == "GSSAPI" && value(Some(mechanism), "sasl.jaas.config").is_none() {
            return Err(format!(
                "listener {name} uses SASL and {key} is GSSAPI (the default), but the listener has no keytab: set \
                 listener.name.{}.gssapi.sasl.jaas.config, or choose PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
                name.to_lowercase()
            ));
        }
        pairs.push(("sasl.mechanism", mechanism.to_owned()));
        pairs.extend(SASL_KEYS.iter().filter_map(|key| value(Some(mechanism), key)));
    }

    // `AdminConfig` serves only to parse the common client settings. The second part of the result has warnings about
    // the keys that a client ignores.
    let (config, _) = AdminConfig::from_properties(pairs)
        .map_err(|error| format!("the settings of listener {name} do not allow connections to other nodes: {error}"))?;
    Ok(config.client)
}
