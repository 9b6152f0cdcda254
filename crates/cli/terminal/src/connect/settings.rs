//! Merges the client settings of a command. A later source overrides an earlier one:
//!
//! ```text
//! profile ─▶ VLTAVA_* variables ─▶ --command-config ─▶ -X ─▶ -b and the other flags
//! ```
//!
//! The current profile applies only if nothing else names a cluster, so its credentials never go to another one.
//!
//! A profile is a saved file of client settings, and the current profile is the one that applies by default.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use security::jaas::LoginModule;
use vltava_client::KeyWarning;
use vltava_client::config::{is_known_key, known_keys, with_java_names};

use crate::connect::Connect;
use crate::exit::Failure;
use crate::origins::Origins;
use crate::pairs::{Pairs, default, properties, resolved, set, value};
use crate::profiles::{self, Store};
use crate::service_keys::split;
pub use crate::service_keys::{URL_KEY, is_service_key};
use crate::{parse, screen};

const SERVERS: &str = "bootstrap.servers";
const CONTROLLERS: &str = "bootstrap.controllers";
const API_TIMEOUT: &str = "default.api.timeout.ms";
const DEFAULT_PORT: u16 = 9092;
/// How long a command tries to connect to a closed port, unless the user has set a timeout.
const CONNECT_TIMEOUT_MS: &str = "500";

/// The merged settings of a command.
pub struct Settings {
    /// The keys of Kafka's client.
    pub pairs: Pairs,
    /// The keys of the Schema Registry's client, which are not in `pairs`.
    pub registry: Pairs,
    /// `connect.url` and `tables.url`, which are not in `pairs` either.
    pub(crate) services: Pairs,
    /// The URLs that may get the Kafka login.
    pub(crate) origins: Origins,
    /// `--timeout-ms` or `VLTAVA_TIMEOUT_MS`.
    pub timeout_ms: Option<u64>,
    /// True if the user has set a timeout. The command then waits that long for a cluster that is not ready.
    pub is_patient: bool,
    /// The keys from the profile and the environment. They serve all commands, so some do not apply to this one.
    shared_keys: BTreeSet<String>,
}

/// What the `VLTAVA_*` variables set.
#[derive(Debug, Default, PartialEq)]
struct Environment {
    pairs: Pairs,
    profile: Option<String>,
    command_config: Option<PathBuf>,
    timeout_ms: Option<u64>,
}

impl Environment {
    fn of_process() -> Result<Environment, Failure> {
        let variables = std::env::vars_os().map(|(name, value)| (name.into_string(), value.into_string()));
        Environment::of(variables.filter_map(|(name, value)| Some((name.ok()?, value.ok()?))).collect())
    }

    /// A variable that is empty counts as not set. One that is no client key may belong to something else.
    fn of(mut variables: Pairs) -> Result<Environment, Failure> {
        // Several variables can set one key, so they are sorted to make the winner independent of the environment's
        // order.
        variables.sort();
        let mut environment = Environment::default();
        for (variable, value) in variables.into_iter().filter(|(_, value)| !value.is_empty()) {
            let Some(name) = variable.strip_prefix("VLTAVA_") else { continue };
            let wrong = |reason: String| Failure::usage(reason).about(&variable);
            match name.to_ascii_lowercase().replace('_', ".").as_str() {
                "profile" => environment.profile = Some(profiles::name(&value).map_err(wrong)?),
                "command.config" => environment.command_config = Some(value.into()),
                // The parser warns of a bare number below 100, which was probably meant in seconds.
                "timeout.ms" => environment.timeout_ms = Some(parse::millis_from::<100>(&value).map_err(wrong)?),
                "brokers" | "bootstrap.server" => environment.pairs.push((SERVERS.to_owned(), value)),
                "bootstrap.controller" => environment.pairs.push((CONTROLLERS.to_owned(), value)),
                key if is_registry_key(key) => environment.pairs.push((key.to_owned(), value)),
                // `plain` converts a value with a unit, such as `7d`, to the number that the key takes.
                key if is_known_key(key) => environment.pairs.push((key.to_owned(), config::units::plain(key, &value))),
                key => warn_of_misspelling(&variable, key),
            }
        }
        Ok(environment)
    }
}

/// Warns if an unknown variable, whose name spells `key`, is close to a known one.
fn warn_of_misspelling(variable: &str, key: &str) {
    let names = known_keys().chain(["profile", "command.config", "timeout.ms", "brokers"]);
    // Short names of other variables are within a few edits of short keys by chance.
    let is_likely = |nearest: &&str| key.len() > "profile".len() || nearest.strip_suffix('s') == Some(key);
    if let Some(nearest) = config::nearest_of(names, key).filter(is_likely) {
        let nearest = nearest.to_ascii_uppercase().replace('.', "_");
        screen::warn(&format!("{variable} is ignored; did you mean VLTAVA_{nearest}?"));
    }
}

/// True for the keys that configure the registry's client, and not Kafka's.
pub fn is_registry_key(key: &str) -> bool {
    ["schema.registry.", "basic.auth.", "bearer.auth."].iter().any(|prefix| key.starts_with(prefix))
}

/// The user who authenticates with a password, in Java's syntax or in librdkafka's.
pub fn user_name(pairs: &Pairs) -> Option<String> {
    let Some(text) = value(pairs, "sasl.jaas.config") else { return value(pairs, "sasl.username").map(str::to_owned) };
    // The client reports a malformed value itself.
    let modules = LoginModule::parse(text).ok()?;
    let mut options: BTreeMap<String, String> = modules.into_iter().flat_map(|module| module.options).collect();
    // With `tokenauth`, the user name is the id of a delegation token.
    let is_token = options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    options.remove("username").filter(|_| !is_token)
}

/// Applies a further source. It also replaces the keys of earlier sources that exclude its own.
pub fn overlay(pairs: &mut Pairs, source: Pairs) {
    // This translates librdkafka's keys to the Java client's, so that both spellings replace each other.
    let source = with_java_names(source);
    // A password alone is for the same user, whose name would go away with `sasl.jaas.config`.
    if value(&source, "sasl.password").is_some()
        && value(pairs, "sasl.jaas.config").is_some()
        && let Some(user) = user_name(pairs)
    {
        set(pairs, "sasl.username", &user);
    }

    // A source that sets the first key of a pair removes the second one from the earlier sources.
    let alternatives = [
        (SERVERS, CONTROLLERS),
        (CONTROLLERS, SERVERS),
        ("sasl.username", "sasl.jaas.config"),
        ("sasl.password", "sasl.jaas.config"),
        ("ssl.truststore.location", "ssl.truststore.certificates"),
        ("ssl.keystore.location", "ssl.keystore.key"),
        ("ssl.keystore.location", "ssl.keystore.certificate.chain"),
        ("ssl.key.location", "ssl.keystore.location"),
        ("ssl.key.location", "ssl.keystore.key"),
        ("ssl.key.location", "ssl.keystore.certificate.chain"),
    ];
    for (_, replaced) in alternatives.into_iter().filter(|(key, _)| value(&source, key).is_some()) {
        pairs.retain(|(key, _)| key != replaced);
    }

    let keys: BTreeSet<&String> = source.iter().map(|(key, _)| key).collect();
    pairs.retain(|(key, _)| !keys.contains(key));
    // If the source repeats a key, only its last value is kept.
    let mut seen = BTreeSet::new();
    let last_of_each: Vec<_> = source.iter().rev().filter(|(key, _)| seen.insert(key)).cloned().collect();
    pairs.extend(last_of_each.into_iter().rev());
}

/// Adds Kafka's usual port to each address that has none, as kcat and rpk do.
fn with_ports(servers: &str) -> String {
    let addresses = servers.split(',').map(str::trim).filter(|address| !address.is_empty()).map(|address| {
        let host = address.split_once("://").map_or(address, |(_, host)| host);
        if host.ends_with(']') || !host.contains(':') {
            format!("{address}:{DEFAULT_PORT}")
        } else {
            address.to_owned()
        }
    });
    addresses.collect::<Vec<_>>().join(",")
}

impl Settings {
    /// The settings for these flags. `more` has the command's own keys, which override every other source.
    /// The commands that imitate Kafka's tools (`is_kafka_tool`) use neither profiles nor variables.
    pub fn of(flags: &Connect, more: &[(String, String)]) -> Result<Settings, Failure> {
        let environment = if flags.is_kafka_tool { Environment::default() } else { Environment::of_process()? };
        let file = flags.command_config.as_ref().or(environment.command_config.as_ref());
        let addresses = [(SERVERS, &flags.bootstrap_server), (CONTROLLERS, &flags.bootstrap_controller)];
        let addresses = addresses.into_iter().filter_map(|(key, flag)| Some((key.to_owned(), flag.clone()?)));
        // In rising precedence: the variables (index 0), the file (1), and `-X`, the address flags and `more` (from 2).
        // `resolved` replaces the variables of config providers in the file. `with_java_names` translates librdkafka's
        // keys to the Java client's.
        let sources = [
            environment.pairs.clone(),
            file.map(|file| resolved(properties(file)?)).transpose()?.unwrap_or_default(),
            flags.setting.clone(),
            addresses.collect(),
            more.to_vec(),
        ]
        .map(with_java_names);

        let names_cluster = sources.iter().flatten().any(|(key, _)| key == SERVERS || key == CONTROLLERS);
        let is_named = flags.profile.is_some() || environment.profile.is_some();
        let profile = match flags.profile.clone().or(environment.profile) {
            // The current profile's credentials must not go to another cluster, which an address or a file may name.
            None if flags.is_kafka_tool || names_cluster || file.is_some() => None,
            // `find` fails only if no directory for profiles is known, and then there is no current profile.
            None => Store::find().map_or(Ok(None), |store| store.current())?,
            named => named,
        };

        let saved = profile.as_ref().map(|name| resolved(Store::find()?.read(name)?)).transpose()?;
        let mut pairs = with_java_names(saved.unwrap_or_default());
        // `origins` are the URLs of the HTTP services that may get the Kafka login.
        let origins = Origins::of(&pairs, &sources[0], &sources[1], &sources[2..].concat());
        // The profile's credentials must not go to another registry. So its registry keys are dropped if a later
        // source has a URL in `schema.registry.url` that the profile lacks.
        let is_saved = |url: &str| split(value(&pairs, URL_KEY).unwrap_or_default()).any(|own| own == url);
        if !sources.iter().filter_map(|source| value(source, URL_KEY)).flat_map(split).all(is_saved) {
            pairs.retain(|(key, _)| !is_registry_key(key));
        }

        let shared_keys = pairs.iter().chain(&sources[0]).map(|(key, _)| key.clone()).collect();
        for source in sources {
            overlay(&mut pairs, source);
        }

        let timeout_ms = flags.timeout_ms.or(environment.timeout_ms);
        let is_patient =
            timeout_ms.is_some() || [API_TIMEOUT, "max.block.ms"].iter().any(|key| value(&pairs, key).is_some());
        // The keys of the HTTP services are split off, so that Kafka's client does not see them.
        let (registry, pairs): (Pairs, Pairs) =
            pairs.into_iter().partition(|(key, _)| !flags.is_kafka_tool && is_registry_key(key));
        let (services, pairs) = pairs.into_iter().partition(|(key, _)| !flags.is_kafka_tool && is_service_key(key));

        let mut settings = Settings { pairs, registry, services, origins, timeout_ms, is_patient, shared_keys };
        settings.add_defaults(flags.is_kafka_tool);
        // Before a destructive command, name the cluster if the user has not chosen the profile explicitly.
        if let Some(name) = profile.filter(|_| flags.is_destructive && !is_named) {
            let address = value(&settings.pairs, SERVERS).or(value(&settings.pairs, CONTROLLERS)).unwrap_or_default();
            // `visible` escapes control characters.
            screen::note(&screen::visible(&format!("using the current profile {name}: {address}")));
        }
        Ok(settings)
    }

    /// Adds the default address, ports, client id and connect timeout, and warns of a user name without SASL.
    fn add_defaults(&mut self, is_kafka_tool: bool) {
        let pairs = &mut self.pairs;
        if value(pairs, CONTROLLERS).is_none() {
            default(pairs, SERVERS, &format!("localhost:{DEFAULT_PORT}"));
        }
        if let Some(servers) = value(pairs, SERVERS).filter(|_| !is_kafka_tool).map(with_ports) {
            set(pairs, SERVERS, &servers);
        }
        default(pairs, "client.id", "vltava");
        if !self.is_patient {
            default(pairs, "bootstrap.connect.timeout.ms", CONNECT_TIMEOUT_MS);
        }
        let has_sasl =
            value(pairs, "security.protocol").is_some_and(|protocol| protocol.to_uppercase().starts_with("SASL_"));
        if value(pairs, "sasl.username").is_some() && !has_sasl {
            screen::warn("`sasl.username` has no effect unless `security.protocol` is SASL_SSL or SASL_PLAINTEXT");
        }
    }

    /// Prints the client's warnings, except for shared keys that belong to another kind of client.
    pub fn warn(&self, warnings: &[KeyWarning]) {
        for warning in warnings {
            if !matches!(warning, KeyWarning::Unknown { key, .. } if self.shared_keys.contains(key) && is_known_key(key))
            {
                screen::warn(&screen::visible(&warning.to_string()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Pairs {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn variables_set_flags_and_client_keys() {
        let variables = [
            ("VLTAVA_BROKERS", "a"),
            ("VLTAVA_SASL_MECHANISMS", "PLAIN"),
            ("VLTAVA_TIMEOUT_MS", "7"),
            ("VLTAVA_PROFILE", ""),
            ("VLTAVA_TAG", "1"),
            ("ACKS", "1"),
        ];
        let expected = pairs(&[(SERVERS, "a"), ("sasl.mechanisms", "PLAIN")]);
        let expected = Environment { pairs: expected, timeout_ms: Some(7), ..Environment::default() };
        assert_eq!(Environment::of(pairs(&variables)).expect("valid"), expected);
        assert!(Environment::of(pairs(&[("VLTAVA_PROFILE", "../other")])).is_err());
    }

    #[test]
    fn a_later_source_replaces_a_key_under_either_name() {
        let mut merged = pairs(&[(CONTROLLERS, "c:1"), ("sasl.jaas.config", "old"), ("linger.ms", "1")]);
        let source = [("metadata.broker.list", "b:1"), ("sasl.username", "alice"), ("queue.buffering.max.ms", "2")];
        overlay(&mut merged, pairs(&source));
        assert_eq!(merged, pairs(&[(SERVERS, "b:1"), ("sasl.username", "alice"), ("linger.ms", "2")]));
    }

    #[test]
    fn an_address_without_a_port_gets_9092() {
        assert_eq!(with_ports("a, b:1,[::1],SSL://c,"), "a:9092,b:1,[::1]:9092,SSL://c:9092");
    }

    #[test]
    fn a_later_client_certificate_replaces_one_in_another_form() {
        let inline = [("ssl.keystore.key", "key"), ("ssl.keystore.certificate.chain", "chain")];
        let store = [("ssl.keystore.location", "admin.p12")];
        let files = [("ssl.key.location", "alice.key"), ("ssl.certificate.location", "alice.crt")];
        for (earlier, later) in [(&inline[..], &store[..]), (&inline, &files), (&store, &files)] {
            let mut merged = pairs(earlier);
            overlay(&mut merged, pairs(later));
            assert_eq!(merged, pairs(later));
        }
    }
}
