//! The settings of Apache Kafka nodes that Vltava cannot follow: Java plug-ins and SASL mechanisms.

use std::collections::BTreeMap;

use security::strimzi;
use types::NodeId;
use vltava_client::ConfigEntry;

use super::kerberos;
use crate::cluster::findings::{Finding, Severity, some_of};

const KAFKA_PACKAGE: &str = "org.apache.kafka.";
const MECHANISMS: [&str; 5] = ["GSSAPI", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";

/// A key whose value names Java classes.
struct PlugIn {
    key: &'static str,
    /// Kafka's own classes, without their package, and the full names of others whose behaviour Vltava has built in.
    built_in: &'static [&'static str],
    severity: Severity,
    /// What would happen on Vltava. It continues the sentence "Vltava cannot load Java classes, so".
    effect: &'static str,
    remedy: &'static str,
}

const fn error(
    key: &'static str,
    built_in: &'static [&'static str],
    effect: &'static str,
    remedy: &'static str,
) -> PlugIn {
    PlugIn { key, built_in, severity: Severity::Error, effect, remedy }
}

const fn warning(
    key: &'static str,
    built_in: &'static [&'static str],
    effect: &'static str,
    remedy: &'static str,
) -> PlugIn {
    PlugIn { key, built_in, severity: Severity::Warning, effect, remedy }
}

const NO_START: &str = "the node would not start";
const POLICY_REMEDY: &str = "restrict these operations with ACLs, enforce the rule in your tooling, and remove the key";
const NO_LOGIN: &str = "the node could not authenticate to other nodes in this way";
const LOGIN_REMEDY: &str = "put the node's credentials into sasl.jaas.config or sasl.oauthbearer.*, and remove the key";
const NO_REPORTS: &str = "the reporter would receive no metrics";
const METRICS_REMEDY: &str = "scrape Vltava's Prometheus endpoint, vltava.metrics.listener";
const IGNORED: &str = "the key would be ignored";
const TLS_REMEDY: &str = "provide the key store and the trust store as PEM, PKCS12 or JKS files, and remove the key";

const PLUG_INS: &[PlugIn] = &[
    error(
        "authorizer.class.name",
        &["StandardAuthorizer"],
        NO_START,
        "express its rules as ACLs for StandardAuthorizer",
    ),
    error(
        "principal.builder.class",
        &["DefaultKafkaPrincipalBuilder", strimzi::PRINCIPAL_BUILDER],
        NO_START,
        "derive the same names with ssl.principal.mapping.rules or change the ACLs, and remove the key",
    ),
    error("create.topic.policy.class.name", &[], NO_START, POLICY_REMEDY),
    error("alter.config.policy.class.name", &[], NO_START, POLICY_REMEDY),
    error(
        SERVER_HANDLER,
        &[
            "PlainServerCallbackHandler",
            "ScramServerCallbackHandler",
            "SaslServerCallbackHandler",
            "OAuthBearerValidatorCallbackHandler",
            "OAuthBearerUnsecuredValidatorCallbackHandler",
            strimzi::VALIDATOR,
        ],
        NO_START,
        "move its users to SCRAM or to OAUTHBEARER with a JWKS endpoint, and remove the key",
    ),
    error(
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler", "OAuthBearerUnsecuredLoginCallbackHandler", strimzi::LOGIN],
        NO_LOGIN,
        LOGIN_REMEDY,
    ),
    error(
        "sasl.client.callback.handler.class",
        &["SaslClientCallbackHandler", "KerberosClientCallbackHandler", "OAuthBearerSaslClientCallbackHandler"],
        NO_LOGIN,
        LOGIN_REMEDY,
    ),
    error("sasl.login.class", &["DefaultLogin", "KerberosLogin", "OAuthBearerRefreshingLogin"], NO_LOGIN, LOGIN_REMEDY),
    error(
        "sasl.oauthbearer.jwt.retriever.class",
        &["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever", "JwtBearerJwtRetriever"],
        NO_LOGIN,
        LOGIN_REMEDY,
    ),
    error(
        "sasl.oauthbearer.jwt.validator.class",
        &["DefaultJwtValidator", "BrokerJwtValidator"],
        NO_START,
        "validate tokens with sasl.oauthbearer.jwks.endpoint.url and sasl.oauthbearer.expected.*, and remove the key",
    ),
    error("ssl.engine.factory.class", &["DefaultSslEngineFactory"], IGNORED, TLS_REMEDY),
    error("security.providers", &[], IGNORED, TLS_REMEDY),
    error(
        "client.quota.callback.class",
        &[],
        "its quotas would not be enforced",
        "set quotas by user and client id with `vltava quotas alter`, and remove the key",
    ),
    error(
        "group.consumer.assignors",
        &["UniformAssignor", "RangeAssignor"],
        "consumers that request this assignor would be rejected",
        "use uniform or range, or a client-side assignor with group.protocol=classic",
    ),
    error("group.share.assignors", &["SimpleAssignor"], IGNORED, "use the assignor simple"),
    error("group.streams.assignors", &["StickyTaskAssignor"], IGNORED, "use the assignor sticky"),
    error(
        "group.share.persister.class.name",
        &["DefaultStatePersister"],
        "share groups would lose their state",
        "remove the key, and reset the groups' offsets",
    ),
    error(
        "group.share.dlq.manager.class.name",
        &["DefaultShareGroupDLQManager"],
        IGNORED,
        "use dead-letter topics, and remove the key",
    ),
    warning(
        "group.streams.topology.description.plugin.class",
        &[],
        "no topology descriptions would be stored",
        "print Topology.describe() in the applications",
    ),
    warning(
        "replica.selector.class",
        &["RackAwareReplicaSelector"],
        "it would not choose the replica that a consumer reads from",
        "use org.apache.kafka.common.replica.RackAwareReplicaSelector, or remove the key",
    ),
    warning("metric.reporters", &["JmxReporter"], NO_REPORTS, METRICS_REMEDY),
    warning("kafka.metrics.reporters", &[], NO_REPORTS, METRICS_REMEDY),
];

/// One node's settings. A value is `None` if it is not set, or if Apache Kafka hides it.
type Settings<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// Checks each node. A finding that several nodes share appears once, with all their ids.
pub(super) fn findings<'a>(nodes: impl Iterator<Item = (NodeId, &'a [ConfigEntry])>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for (id, entries) in nodes {
        for finding in check(&entries.iter().map(|entry| (entry.name.as_str(), entry.value.as_deref())).collect()) {
            match merged.iter_mut().find(|known| known.problem == finding.problem) {
                Some(known) => known.nodes.push(id),
                None => merged.push(finding.nodes([id])),
            }
        }
    }
    for finding in merged.iter_mut() {
        finding.problem.push_str(&format!(" (nodes: {})", some_of(&finding.nodes)));
    }
    merged
}

/// Checks one node's plug-ins, SASL mechanisms and tiered storage.
fn check(settings: &Settings<'_>) -> Vec<Finding> {
    let mut found: Vec<Finding> = settings.iter().filter_map(|(key, value)| plug_in(key, *value)).collect();
    for listener in sasl_listeners(settings) {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        // A listener's own key overrides the general one, here and for `sasl.kerberos.principal.to.local.rules`.
        let enabled = value(settings, &format!("{prefix}.sasl.enabled.mechanisms"));
        for name in items(enabled.or(value(settings, "sasl.enabled.mechanisms"))) {
            if name == "GSSAPI" {
                let rules = value(settings, &format!("{prefix}.{}", kerberos::RULES_KEY));
                let rules: Vec<&str> = items(rules.or(value(settings, kerberos::RULES_KEY))).collect();
                // Kerberos always gives a finding: an error for rules that Vltava cannot apply, or else a warning that
                // the node needs the Kerberos library.
                found.push(kerberos::finding(listener, &rules));
            }
            // A key without a value may be hidden rather than unset, so only the presence of the handler's key counts.
            let handler = format!("{prefix}.oauthbearer.{SERVER_HANDLER}");
            found.extend(mechanism(listener, name, &handler, settings.contains_key(handler.as_str())));
        }
    }
    // Aiven's plug-in is a Java `RemoteStorageManager`. Vltava has tiered storage built in, and reads that plug-in's
    // keys.
    if value(settings, "remote.log.storage.system.enable") == Some("true") {
        let finding = Finding::warning("tiered-storage", "remote.log.storage.system.enable is true")
            .cause("Vltava translates only the keys of Aiven's plug-in, and Apache Kafka hides their values");
        found.push(finding.remedy("run `vltava store check server.properties` on each broker"));
    }
    found
}

fn value<'a>(settings: &Settings<'a>, key: &str) -> Option<&'a str> {
    settings.get(key).copied().flatten()
}

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// A finding if this key names a Java class whose behaviour Vltava does not have built in.
fn plug_in(key: &str, value: Option<&str>) -> Option<Finding> {
    if key.starts_with("config.providers.") && key.ends_with(".class") {
        return config_provider(key, value);
    }
    let applies = |name: &str| key == name || (key.starts_with("listener.name.") && key.ends_with(&format!(".{name}")));
    let plug_in = PLUG_INS.iter().find(|plug_in| applies(plug_in.key))?;
    // Kafka's own assignors may also be given by their short names.
    let is_assignor =
        |class: &str| key.ends_with(".assignors") && ["uniform", "range", "simple", "sticky"].contains(&class);
    let classes: Vec<&str> =
        items(value).filter(|class| !is_built_in(class, plug_in.built_in) && !is_assignor(class)).collect();
    let finding = Finding::new(plug_in.severity, "java-plug-in", format!("{key} names {}", classes.join(", ")))
        .cause(format!("Vltava cannot load Java classes, so {}", plug_in.effect))
        .remedy(plug_in.remedy);
    (!classes.is_empty()).then_some(finding)
}

/// Whether `names` has the class: by its simple name if it is one of Kafka's, or by its full name.
fn is_built_in(class: &str, names: &[&str]) -> bool {
    let is_kafkas =
        class.starts_with(KAFKA_PACKAGE) && class.rsplit('.').next().is_some_and(|name| names.contains(&name));
    is_kafkas || (class.contains('.') && names.contains(&class))
}

/// A finding for a config provider that is not one of Kafka's own, or whose class is unknown. Apache Kafka hides the
/// values of keys that it does not define, and the providers' keys are among them.
fn config_provider(key: &str, class: Option<&str>) -> Option<Finding> {
    let finding = match class {
        Some(class)
            if is_built_in(class, &["EnvVarConfigProvider", "FileConfigProvider", "DirectoryConfigProvider"]) =>
        {
            return None;
        }
        Some(class) => Finding::error("java-plug-in", format!("{key} names {class}")),
        None => Finding::warning("java-plug-in", format!("{key} is set, and the node hides its value")),
    };
    let cause = "Vltava has only Kafka's file, directory and environment providers, and does not start with another";
    Some(finding.cause(cause).remedy("use one of these; `vltava serve FILE --check` on the node checks it"))
}

/// The names of the listeners that use SASL. The default mechanism is GSSAPI, which matters only on these.
fn sasl_listeners<'a>(settings: &Settings<'a>) -> Vec<&'a str> {
    // A listener that is not in the map has its protocol as its name.
    let protocol = |name: &'a str| {
        let mut map = items(value(settings, "listener.security.protocol.map")).filter_map(|item| item.split_once(':'));
        map.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name))
            .map_or(name, |(_, protocol)| protocol.trim())
    };
    let names = items(value(settings, "listeners")).filter_map(|listener| Some(listener.split_once("://")?.0));
    names.filter(|name| protocol(name).to_ascii_uppercase().starts_with("SASL_")).collect()
}

/// An error if the listener could not keep using the SASL mechanism `name`. `has_handler` is true if `handler_key`, the
/// listener's OAUTHBEARER callback handler, is set.
fn mechanism(listener: &str, name: &str, handler_key: &str, has_handler: bool) -> Option<Finding> {
    if name == "OAUTHBEARER" && !has_handler {
        let finding =
            Finding::error("unsigned-tokens", format!("listener {listener} accepts unsigned OAUTHBEARER tokens"));
        let remedy = format!("use signed tokens, or set {handler_key} to Kafka's unsecured validator explicitly");
        return Some(finding.cause("without a callback handler, Vltava accepts only signed tokens").remedy(remedy));
    }
    let finding = Finding::error("sasl-mechanism", format!("listener {listener} uses the SASL mechanism {name}"));
    if name == "AWS_MSK_IAM" {
        let remedy = "copy the cluster with a mirror, which can use IAM, and give the clients SCRAM or OAUTHBEARER";
        return Some(finding.cause("only AWS can verify IAM credentials").remedy(remedy));
    }
    let remedy = format!("move its clients and nodes to one of these, and remove {name} from sasl.enabled.mechanisms");
    let finding =
        finding.cause(format!("Vltava supports only {}, so {NO_START}", MECHANISMS.join(", "))).remedy(remedy);
    (!MECHANISMS.contains(&name)).then_some(finding)
}

#[cfg(test)]
mod tests {
    use config::{Key, Scope};

    use super::*;

    /// The findings for Kafka's defaults with these changes.
    fn found(changes: &[(&'static str, &'static str)]) -> Vec<(Severity, &'static str)> {
        let mut settings: Settings<'_> =
            config::keys(Scope::Broker).map(|it| (it.name, Key::default_text(it))).collect();
        settings.extend(changes.iter().map(|(key, value)| (*key, Some(*value))));
        check(&settings).iter().map(|it| (it.severity, it.check)).collect()
    }

    #[test]
    fn defaults_and_built_in_classes_pass() {
        let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        let provider = ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider");
        assert!(found(&[authorizer, provider]).is_empty());
    }

    #[test]
    fn a_foreign_class_is_found_in_every_key_and_behind_a_listener_prefix() {
        for plug_in in PLUG_INS {
            assert!(config::find(Scope::Broker, plug_in.key).is_some(), "{}", plug_in.key);
            let class = "com.example.StandardAuthorizer";
            assert_eq!(found(&[(plug_in.key, class)]), [(plug_in.severity, "java-plug-in")]);
        }
        let prefixed = ("listener.name.ext.plain.sasl.server.callback.handler.class", "com.example.Ldap");
        assert_eq!(found(&[prefixed]), [(Severity::Error, "java-plug-in")]);
    }

    #[test]
    fn mechanisms_are_checked_for_each_sasl_listener() {
        let listeners = ("listeners", "INT://:1,EXT://:2");
        let map = ("listener.security.protocol.map", "INT:SSL,EXT:SASL_SSL");
        let with = |names| found(&[listeners, map, ("listener.name.ext.sasl.enabled.mechanisms", names)]);
        assert_eq!(found(&[listeners, map]), [(Severity::Warning, "kerberos")]);
        let rules = ("listener.name.ext.sasl.kerberos.principal.to.local.rules", "DEFAULT,RULE:[1:$1]s/(?<=a)b//");
        assert_eq!(found(&[listeners, map, rules]), [(Severity::Error, "kerberos")]);
        assert_eq!(with("AWS_MSK_IAM"), [(Severity::Error, "sasl-mechanism")]);
        assert!(with("PLAIN, SCRAM-SHA-512").is_empty());
        assert_eq!(
            with("OAUTHBEARER,OTHER"),
            [(Severity::Error, "unsigned-tokens"), (Severity::Error, "sasl-mechanism")]
        );
    }
}
