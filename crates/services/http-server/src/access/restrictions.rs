//! The keys with which Kafka Connect, Confluent's services and Strimzi's bridge restrict access.
//!
//! Each either works or stops the start, because a service that ignored one would serve callers whom its file excludes.
//! The originals accept many keys under a prefix too, so a key counts under any prefix.

use crate::{ConfigError, Properties};

use crate::access::Service;
use crate::access::settings::get;

/// With which values a key restricts access.
#[derive(Clone, Copy)]
enum Restricts {
    UnlessItIs(&'static str),
    /// A list of Java classes, of which some are known to restrict nothing.
    WithClasses,
    /// In the REST proxy, or beside `authentication.method`. The key names the users of a JAAS realm, or some of them.
    WithMethod,
    /// If it is on beside `access.control.allow.origin`. Without that key, no OPTIONS request is served anyway.
    WithOrigins,
}

use Restricts::{UnlessItIs, WithClasses, WithMethod, WithOrigins};

const NO_JAVA: &str = "Java classes cannot be loaded; see `http.authentication`";
const USE_QUOTAS: &str = "set quotas in the cluster";
const USE_ACLS: &str = "the cluster's ACLs decide what a caller may do";
const USE_ENDPOINTS: &str = "use `api.endpoints.blocklist`, or the cluster's ACLs";

/// The keys that are not implemented, each with what to use instead.
const UNSUPPORTED: [(&str, Restricts, &str); 23] = [
    ("authentication.realm", WithMethod, "callers authenticate as Kafka users; see `http.authentication`"),
    ("authentication.roles", WithMethod, USE_ACLS),
    ("resource.extension.class", WithClasses, NO_JAVA),
    ("resource.extension.classes", WithClasses, NO_JAVA),
    ("rest.extension.classes", WithClasses, NO_JAVA),
    ("rest.servlet.initializor.classes", WithClasses, NO_JAVA),
    ("websocket.servlet.initializor.classes", WithClasses, NO_JAVA),
    ("confluent.rest.auth.propagate.method", UnlessItIs("false"), "see `http.authentication`"),
    ("confluent.schema.registry.auth.mechanism", UnlessItIs("false"), "see `http.authentication`"),
    ("confluent.schema.registry.authorizer.class", WithClasses, USE_ACLS),
    ("rate.limit.enable", UnlessItIs("false"), USE_QUOTAS),
    ("api.v3.produce.rate.limit.enabled", UnlessItIs("false"), USE_QUOTAS),
    ("dos.filter.enabled", UnlessItIs("false"), USE_QUOTAS),
    ("dos.filter.tenant.enabled", UnlessItIs("false"), USE_QUOTAS),
    ("csrf.prevention.enable", UnlessItIs("false"), "`access.control.allow.origin` decides which pages may call"),
    ("sni.check.enabled", UnlessItIs("false"), "check the server name in a load balancer"),
    ("reject.invalid.sni.headers", UnlessItIs("false"), "check the server name in a load balancer"),
    ("reject.options.request", WithOrigins, "to reject OPTIONS, remove `access.control.allow.origin` instead"),
    ("ssl.spire.enabled", UnlessItIs("false"), "use `ssl.truststore.location` and `ssl.client.auth`"),
    ("http.consumer.enabled", UnlessItIs("true"), USE_ENDPOINTS),
    ("http.producer.enabled", UnlessItIs("true"), USE_ENDPOINTS),
    ("http.ssl.enable", UnlessItIs("false"), "use an https URL in `listeners`"),
    ("http.ssl.client.auth", UnlessItIs("none"), "use an https URL in `listeners`, and `ssl.client.auth`"),
];

/// Connect's extension for passwords. `http.authentication=auto` takes its place.
const BASIC_AUTH_CLASS: &str = "BasicAuthSecurityRestExtension";
/// The starts of the simple names of extensions that only add routes or features.
const HARMLESS_CLASSES: [&str; 3] = ["Debezium", "DekRegistryResourceExtension", "RuleSetResourceExtension"];
/// These keys belong to plug-ins and other systems, which have names of their own.
const FOREIGN_PREFIXES: [&str; 6] =
    ["catalog.", "config.providers.", "header.converter.", "key.converter.", "store.", "value.converter."];
const CLIENT_AUTH_KEYS: [&str; 2] = ["ssl.client.authentication", "ssl.client.auth"];
/// The further keys of a listener that exclude callers. They belong together, because a suite needs its protocol.
const LIMITING_TLS_KEYS: [&str; 2] = ["ssl.enabled.protocols", "ssl.cipher.suites"];
/// The prefixes under which `CLIENT_AUTH_KEYS` work.
const TLS_PREFIXES: [&str; 4] = ["", "listeners.https.", "listener.name.https.", "admin.listeners.https."];

/// Whether `key` is `name` itself or under a prefix, other than one of a plug-in or another system.
fn is_form_of(key: &str, name: &str) -> bool {
    let has_name = key.strip_suffix(name).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'));
    has_name && !FOREIGN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// The keys that are `name` under some prefix and have a value, with that value.
fn forms<'a>(properties: &'a Properties, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let trimmed = properties.iter().map(|(key, value)| (key.as_str(), value.trim()));
    trimmed.filter(move |(key, value)| is_form_of(key, name) && !value.is_empty())
}

/// Whether the key is in `UNSUPPORTED`, and is not to be reported as unknown when it restricts nothing. A list of
/// classes is still reported.
pub(crate) fn is_known(key: &str) -> bool {
    UNSUPPORTED.iter().any(|(name, restricts, _)| !matches!(restricts, WithClasses) && is_form_of(key, name))
}

fn has_method(properties: &Properties) -> bool {
    forms(properties, "authentication.method").any(|(_, method)| !method.eq_ignore_ascii_case("none"))
}

/// Whether the original would make its callers send a password or a token.
pub(crate) fn asks_for_credentials(properties: &Properties) -> bool {
    has_method(properties)
        || forms(properties, "rest.extension.classes").any(|(_, classes)| classes.contains(BASIC_AUTH_CLASS))
}

/// Fails for the first key in the service's configuration that would restrict access in the original program, but would
/// have no effect here.
pub(crate) fn check(service: Service, properties: &Properties) -> Result<(), ConfigError> {
    // Whether ignoring a class admits no further caller. `BASIC_AUTH_CLASS` is harmless because `http.authentication`
    // takes its place.
    let is_harmless = |key: &str, class: &str| {
        let name = class.trim().rsplit('.').next().unwrap_or_default();
        let is_replaced = name == BASIC_AUTH_CLASS && key.ends_with("rest.extension.classes");
        name.is_empty() || is_replaced || HARMLESS_CLASSES.iter().any(|start| name.starts_with(start))
    };

    for (name, restricts, remedy) in UNSUPPORTED {
        let mut restricting = forms(properties, name).filter(|(key, value)| match restricts {
            UnlessItIs(harmless_value) => !value.eq_ignore_ascii_case(harmless_value),
            WithClasses => !value.split(',').all(|class| is_harmless(key, class)),
            WithOrigins => {
                !value.eq_ignore_ascii_case("false") && get(properties, "access.control.allow.origin").is_some()
            }
            // The roles `*` and `**` admit every authenticated user, so they restrict nothing.
            WithMethod => (service == Service::Proxy || has_method(properties)) && !matches!(*value, "*" | "**"),
        });
        if let Some((key, _)) = restricting.next() {
            return Err(ConfigError(format!("`{key}` is not supported, so remove it: {remedy}")));
        }
    }

    // A key such as `listener.name.internal.ssl.client.auth` demands client certificates on a listener that this
    // service does not have, because only the prefixes in `TLS_PREFIXES` are read. Only the keys that start with
    // `listener` can name a listener.
    for name in CLIENT_AUTH_KEYS {
        for (key, value) in forms(properties, name).filter(|(key, _)| key.to_ascii_lowercase().starts_with("listener"))
        {
            let is_off = ["none", "false"].iter().any(|off| value.eq_ignore_ascii_case(off));
            if !is_off && !TLS_PREFIXES.contains(&&key[..key.len() - name.len()]) {
                return Err(ConfigError(format!("`{key}` names no listener of this service: use `{name}`")));
            }
        }
    }
    Ok(())
}

/// With a key that starts with `listeners.https.`, the listeners take no plain `ssl.*` keys. Those that exclude callers
/// must still apply, unless a key of their pair has that prefix too.
/// Returns the properties with these keys copied under that prefix. For Connect, it also drops the keys
/// `listener.name.https.*` that would override the worker's own.
pub(crate) fn with_tls_restrictions(service: Service, properties: &Properties) -> Properties {
    let prefixed = |name: &str| format!("listeners.https.{name}");
    let has_prefix = properties.keys().any(|key| key.starts_with("listeners.https."));

    let mut all = properties.clone();
    for names in [LIMITING_TLS_KEYS, CLIENT_AUTH_KEYS] {
        if has_prefix && names.iter().all(|name| get(properties, &prefixed(name)).is_none()) {
            all.extend(names.iter().filter_map(|name| Some((prefixed(name), properties.get(*name)?.clone()))));
        }
    }

    if service == Service::Connect {
        let prefix = if has_prefix { "listeners.https." } else { "" };
        let own = all.clone();
        all.retain(|key, value| {
            key.strip_prefix("listener.name.https.").is_none_or(|name| applies_in_connect(&own, prefix, name, value))
        });
    }
    all
}

/// Whether `listener.name.https.NAME` counts beside the worker's own keys, which start with `prefix`. Apache's worker
/// ignores it, so it may only fill a gap or ask for more certificates.
fn applies_in_connect(properties: &Properties, prefix: &str, name: &str, value: &str) -> bool {
    if CLIENT_AUTH_KEYS.contains(&name) {
        let own = CLIENT_AUTH_KEYS.iter().find_map(|name| get(properties, &format!("{prefix}{name}")));
        return strictness(value) > own.map_or(0, strictness);
    }

    // The keys of one store belong together.
    let store = ["ssl.keystore.", "ssl.truststore."].into_iter().find(|store| name.starts_with(store));
    let start = format!("{prefix}{}", store.unwrap_or(name));
    !properties.iter().any(|(key, value)| key.starts_with(&start) && !value.trim().is_empty())
}

/// The rank of a value of `ssl.client.auth`. An unknown one ranks with `required`, so that it is reported.
fn strictness(value: &str) -> u8 {
    match value.trim().to_ascii_lowercase().as_str() {
        "" | "none" | "false" => 0,
        "requested" => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(lines: &str) -> Properties {
        let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn checked(lines: &str) -> Result<(), ConfigError> {
        check(Service::Registry, &properties(lines))
    }

    #[test]
    fn override_cannot_weaken_client_authentication_in_connect() {
        for (own, name, value, applies) in [
            ("listeners.https.ssl.client.auth=required", "ssl.client.auth", "none", false),
            ("ssl.client.auth=required", "ssl.client.authentication", "REQUESTED", false),
            ("ssl.truststore.location=a", "ssl.truststore.certificates", "b", false),
            ("ssl.client.auth=requested", "ssl.client.auth", "required", true),
            ("ssl.keystore.location=a", "ssl.truststore.location", "b", true),
        ] {
            let key = format!("listener.name.https.{name}");
            let given = properties(&format!("{own} {key}={value}"));
            assert_eq!(with_tls_restrictions(Service::Connect, &given).contains_key(&key), applies, "{own} {key}");
            assert!(with_tls_restrictions(Service::Registry, &given).contains_key(&key));
        }
    }

    #[test]
    fn plain_restriction_applies_beside_the_prefix() {
        for service in [Service::Connect, Service::Registry, Service::Proxy, Service::Tables, Service::Console] {
            for name in LIMITING_TLS_KEYS.iter().chain(&CLIENT_AUTH_KEYS) {
                let key = format!("listeners.https.{name}");
                let value = |own: &str| with_tls_restrictions(service, &properties(&format!("{own} {name}=plain")));
                assert_eq!(value("listeners.https.ssl.keystore.location=a")[&key], "plain", "{service:?}");
                assert_eq!(value(&format!("{key}=own"))[&key], "own", "{service:?}");
            }
        }
    }

    #[test]
    fn plain_key_does_not_mix_with_the_listeners_own_protocols_suites_or_principals() {
        for lines in [
            "ssl.enabled.protocols=TLSv1.3 listeners.https.ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "ssl.cipher.suites=TLS_AES_128_GCM_SHA256 listeners.https.ssl.enabled.protocols=TLSv1.2",
            "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/ listeners.https.ssl.keystore.location=a",
        ] {
            let given = properties(lines);
            assert!(with_tls_restrictions(Service::Connect, &given) == given, "{lines}");
        }
    }

    #[test]
    fn every_restriction_stops_the_start_under_every_prefix() {
        for (name, restricts, _) in UNSUPPORTED {
            for prefix in ["", "kafka.rest.", "schema.registry.", "listener.name.https."] {
                let error =
                    checked(&format!("authentication.method=BASIC access.control.allow.origin=* {prefix}{name}=x"))
                        .unwrap_err();
                assert!(error.0.starts_with(&format!("`{prefix}{name}`")), "{error}");
            }
            let inert = if let UnlessItIs(inert) = restricts { inert } else { "" };
            assert_eq!(checked(&format!("{name}={}", inert.to_uppercase())), Ok(()));
        }
        assert!(checked("listener.name.external.ssl.client.authentication=REQUIRED").is_err());
    }

    #[test]
    fn key_that_restricts_nothing_is_accepted() {
        for lines in [
            "authentication.realm=Registry authentication.roles=admin",
            "authentication.method=BASIC authentication.roles=**",
            "rest.extension.classes=io.debezium.kcrestextension.DebeziumConnectRestExtension",
            "proxy.protocol.enabled=true",
            "reject.options.request=true",
            "value.converter.rate.limit.enable=true",
            "listener.name.external.ssl.client.auth=false",
        ] {
            assert_eq!(checked(lines), Ok(()), "{lines}");
        }
    }
}
