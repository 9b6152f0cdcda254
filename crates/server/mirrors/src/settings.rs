//! The settings of a mirror: a client's keys for the source, and the keys that select what is copied.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use config::secrets::{MASK, Masker};
use metadata::image::Configs;
use metadata::image::mirror::key;
use security::jaas::LoginModule;
use types::Str;
use vltava_client::{AdminConfig, ClientConfig, KeyWarning};

use super::patterns::{Names, Patterns};
use super::{Result, invalid};

pub(super) const DEFAULT_SCHEMAS_TOPIC: &str = "_schemas";

pub(super) const ALLOWED_LOCATIONS: &str = "vltava.mirror.allowed.locations";
/// The principals whose ACLs may differ from the source's in a failback.
pub(super) const LOCAL_PRINCIPALS: &str = "local.principals";
/// The prefix of the keys in which the coordinator stores what it has found. They are no settings.
pub(super) const STATE_PREFIX: &str = "state.";

/// The mirror's own keys with their defaults. All others are the client's.
const KEYS: &[(&str, &str)] = &[
    ("topics.include", ".*"),
    ("topics.exclude", ""),
    ("groups.include", ".*"),
    ("groups.exclude", ""),
    ("topic.properties.exclude", ""),
    ("schemas.topic", DEFAULT_SCHEMAS_TOPIC),
    ("acls.sync", "false"),
    (LOCAL_PRINCIPALS, ""),
    ("replication.factor", "-1"),
    ("bytes.per.second", "0"),
    ("sync.interval.ms", "5000"),
    ("log.start.follow", "true"),
    ("compaction.gaps.allowed", "false"),
    (key::SOURCE_CLUSTER, ""),
];

/// The client's keys whose values are shown.
const PUBLIC: &[&str] = &["bootstrap.servers", "client.id", "security.protocol", "sasl.mechanism"];

#[derive(Clone)]
pub(super) struct MirrorSettings {
    pub(super) client: ClientConfig,
    pub(super) warnings: Vec<KeyWarning>,
    /// Empty until the source has been reached.
    pub(super) source_cluster: Str,
    /// Included and excluded names.
    topics: [Patterns; 2],
    groups: [Patterns; 2],
    /// The Schema Registry's topic, which is copied even if `topics.include` does not match it.
    schemas_topic: Str,
    /// Further topic configs that the mirror does not copy.
    pub(super) excluded_configs: Patterns,
    pub(super) copies_acls: bool,
    pub(super) local_principals: Patterns,
    /// -1 stands for the source's, but at least 3, and at most the number of brokers here.
    pub(super) replication_factor: i16,
    /// For each broker; 0 is unlimited.
    pub(super) bytes_per_second: i64,
    /// How often the mirror copies new topics, configs and group offsets.
    pub(super) sync_interval: Duration,
    /// Whether the records that the source deletes from the start of a log are deleted here too.
    pub(super) follows_log_start: bool,
    /// Whether a compacted topic is still copied when the mirror may have missed tombstones.
    pub(super) allows_compaction_gaps: bool,
}

impl MirrorSettings {
    /// Parses and validates the `stored` keys of the mirror `name`. `allowed` are the files and URLs that this broker
    /// lets a mirror use.
    pub(super) fn parse(name: &str, stored: &Configs, allowed: &[String]) -> Result<MirrorSettings> {
        let text = |key: &str| {
            let default = KEYS.iter().find(|(name, _)| *name == key).map_or("", |(_, default)| *default);
            stored.get(key).map_or(default, |value| value.trim())
        };
        let wrong =
            |key: &str, expected: &str| invalid(format!("{key} cannot be `{}`: expected {expected}", text(key)));
        let patterns = |key: &str| Patterns::parse(key, text(key));
        let flag = |key: &str| text(key).to_ascii_lowercase().parse::<bool>().map_err(|_| wrong(key, "true or false"));
        let number = |key: &str, range: RangeInclusive<i64>| {
            let expected = format!("a number from {} to {}", range.start(), range.end());
            text(key).parse::<i64>().ok().filter(|number| range.contains(number)).ok_or_else(|| wrong(key, &expected))
        };

        // The locations must be checked before any file is read. Only a configuration with TLS or SASL reads its files
        // when it is parsed, so the check parses it as plaintext.
        check_locations(&client_config(name, stored, Some(("security.protocol", "PLAINTEXT")))?.0, stored, allowed)?;
        let (client, warnings) = client_config(name, stored, None)?;
        Ok(MirrorSettings {
            client,
            warnings,
            source_cluster: text(key::SOURCE_CLUSTER).into(),
            topics: [patterns("topics.include")?, patterns("topics.exclude")?],
            groups: [patterns("groups.include")?, patterns("groups.exclude")?],
            schemas_topic: text("schemas.topic").into(),
            excluded_configs: patterns("topic.properties.exclude")?,
            copies_acls: flag("acls.sync")?,
            local_principals: patterns(LOCAL_PRINCIPALS)?,
            replication_factor: number("replication.factor", -1..=i16::MAX.into())? as i16,
            bytes_per_second: number("bytes.per.second", 0..=i64::MAX)?,
            sync_interval: tasks::millis(number("sync.interval.ms", 100..=600_000)?),
            follows_log_start: flag("log.start.follow")?,
            allows_compaction_gaps: flag("compaction.gaps.allowed")?,
        })
    }

    /// Names that start with two underscores belong to brokers and their vendors.
    pub(super) fn selects_topic(&self, name: &str) -> bool {
        (self.topics[0].matches(name) || self.schemas_topic == name) && !self.excludes_topic(name)
    }

    pub(super) fn excludes_topic(&self, name: &str) -> bool {
        self.topics[1].matches(name) || name.starts_with("__")
    }

    /// Names and prefixes that include all selected topics.
    pub(super) fn included_topics(&self) -> BTreeSet<Names> {
        let mut names = self.topics[0].names();
        names.extend((!self.schemas_topic.is_empty()).then(|| Names::One(self.schemas_topic.to_string())));
        names
    }

    /// The patterns for topics that match none of the source's names, with their keys. An exclusion may also be meant
    /// for one of this cluster's `own` topics.
    pub(super) fn unmatched_topics<'n>(
        &self,
        names: &[&'n Str],
        own: impl Iterator<Item = &'n Str>,
    ) -> Vec<(&'static str, Str)> {
        let [included, excluded] = &self.topics;
        let included = included.unmatched(names.iter().copied()).map(|pattern| ("topics.include", pattern));
        let excluded = excluded.unmatched(names.iter().copied().chain(own)).map(|pattern| ("topics.exclude", pattern));
        included.chain(excluded).collect()
    }

    /// The patterns of `groups.include` that match none of these ids, with that key.
    pub(super) fn unmatched_groups(&self, ids: &BTreeSet<Str>) -> Vec<(&'static str, Str)> {
        self.groups[0].unmatched(ids.iter()).map(|pattern| ("groups.include", pattern)).collect()
    }

    /// False if `groups.exclude` excludes every group.
    pub(super) fn copies_groups(&self) -> bool {
        !self.groups[1].has_wildcard()
    }

    pub(super) fn selects_group(&self, id: &str) -> bool {
        self.groups[0].matches(id) && !self.excludes_group(id)
    }

    pub(super) fn excludes_group(&self, id: &str) -> bool {
        self.groups[1].matches(id)
    }

    /// Names and prefixes that include all selected groups.
    pub(super) fn included_groups(&self) -> BTreeSet<Names> {
        self.groups[0].names()
    }
}

/// Parses the client's keys for the source. `last` is a key and a value that override the stored ones.
fn client_config(name: &str, stored: &Configs, last: Option<(&str, &str)>) -> Result<(ClientConfig, Vec<KeyWarning>)> {
    let client_id = format!("vltava-mirror-{name}");
    // A fixed socket buffer would limit the throughput over a long distance.
    let defaults = [("client.id", client_id.as_str()), ("receive.buffer.bytes", "-1")];
    let given = stored.iter().filter(|(key, _)| is_client_key(key)).map(|(key, value)| (key.as_str(), value.as_str()));
    let pairs = defaults.into_iter().filter(|(key, _)| !stored.contains_key(*key)).chain(given).chain(last);
    let (config, warnings) = AdminConfig::from_properties(pairs).map_err(|error| invalid(error.to_string()))?;
    if config.client.bootstrap_servers.is_empty() {
        return Err(invalid("`bootstrap.servers` of the source is not set"));
    }
    Ok((config.client, warnings))
}

/// A request must not make the broker read a file or call a URL that its operator has not listed (CVE-2025-27817).
fn check_locations(client: &ClientConfig, stored: &Configs, allowed: &[String]) -> Result<()> {
    // This checks the files and hosts of an OAUTHBEARER login.
    super::token_login::check(client, stored, allowed)?;
    let mut used = vec![
        ("ssl.truststore.location", client.ssl_truststore_location.clone()),
        ("ssl.keystore.location", client.ssl_keystore_location.clone()),
        ("ssl.certificate.location", client.ssl_certificate_location.clone()),
        ("ssl.key.location", client.ssl_key_location.clone()),
        ("sasl.oauthbearer.token.endpoint.url", client.sasl_token_endpoint.clone()),
    ];
    // The options of a JAAS login module can name further files.
    let modules =
        stored.get("sasl.jaas.config").into_iter().flat_map(|text| LoginModule::parse(text.trim()).unwrap_or_default());
    let files = modules.flat_map(|module| module.options).filter(|(name, _)| name.ends_with(".location"));
    used.extend(files.map(|(_, path)| ("a location in sasl.jaas.config", Some(path))));
    match used.iter().find(|(_, value)| value.as_ref().is_some_and(|value| !allowed.contains(value))) {
        Some((key, _)) => {
            Err(invalid(format!("{key} is not allowed: add its value to {ALLOWED_LOCATIONS} on every broker")))
        }
        None => Ok(()),
    }
}

/// Whether the mirror itself writes this key, so that it is no setting.
pub(super) fn is_state_key(name: &str) -> bool {
    name == key::STATE || name == key::VERSION || name.starts_with(STATE_PREFIX)
}

/// Whether the key configures the client for the source, which is true of any key that the mirror does not know.
pub(super) fn is_client_key(name: &str) -> bool {
    !is_state_key(name) && KEYS.iter().all(|(key, _)| *key != name) && list_change(name).is_none()
}

/// `topics.exclude+` adds patterns to a list, and `topics.exclude-` removes them. Returns the list's entry of `KEYS`
/// and whether the change adds, or `None` if the name is no such change.
fn list_change(name: &str) -> Option<(&'static (&'static str, &'static str), bool)> {
    let is_list = |key: &&str| key.ends_with(".include") || key.ends_with(".exclude") || *key == LOCAL_PRINCIPALS;
    let key = name.strip_suffix(['+', '-']).filter(is_list)?;
    Some((KEYS.iter().find(|(known, _)| *known == key)?, name.ends_with('+')))
}

/// Applies one setting of a request.
pub(super) fn apply(stored: &mut Configs, name: &Str, value: &Str) {
    let Some(((key, default), adds)) = list_change(name) else {
        stored.insert(name.detached(), value.detached());
        return;
    };
    let list = super::patterns::changed(stored.get(*key).map_or(*default, Str::as_str), value, adds);
    stored.insert((*key).into(), list.into());
}

/// Warnings about values that end in what looks like a comment.
pub(super) fn comment_warnings(stored: &Configs) -> impl Iterator<Item = Str> {
    let own = stored.iter().filter(|(name, _)| KEYS.iter().any(|(key, _)| *key == name.as_str()));
    own.filter(|(_, value)| value.contains(" #") || value.contains("\t#")).map(|(name, _)| {
        format!("{name}: the text after # is part of the value; a comment needs a line of its own").into()
    })
}

pub(super) fn without_state(stored: &Configs) -> Configs {
    stored.iter().filter(|(name, _)| !is_state_key(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// A value as responses show it.
/// A client's key may hold a secret, so it is masked unless it is known to be public.
pub fn shown(name: &str, value: &str) -> String {
    if is_client_key(name) && !PUBLIC.contains(&name) { MASK.to_owned() } else { Masker::default().mask(name, value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)], allowed: &[String]) -> Result<MirrorSettings> {
        let pairs = pairs.iter().chain(&[("bootstrap.servers", "source:9092")]);
        MirrorSettings::parse("m", &pairs.map(|(key, value)| (Str::from(*key), Str::from(*value))).collect(), allowed)
    }

    #[test]
    fn patterns_match_whole_names() {
        let settings =
            parse(&[("topics.include", "a{1,2}, orders.*|b,__.*"), ("topics.exclude", ".*-old")], &[]).unwrap();
        let names = ["aa", "aaa", "orders", "xorders", "orders-old", "b", "ab", "_schemas", "__consumer_offsets"];
        let selected: Vec<_> = names.into_iter().filter(|name| settings.selects_topic(name)).collect();
        assert_eq!(selected, ["aa", "orders", "b", "_schemas"]);
        assert!(parse(&[("topics.include", "*")], &[]).is_err());
    }

    #[test]
    fn files_and_urls_must_be_listed_by_the_broker() {
        let jaas = r#"x.LoginModule required ssl.keystore.location="/listed";"#;
        let keys =
            ["ssl.truststore.location", "ssl.ca.location", "ssl.key.location", "sasl.oauthbearer.token.endpoint.url"];
        for pair in keys.map(|key| (key, "/listed")).into_iter().chain([("sasl.jaas.config", jaas)]) {
            assert!(
                parse(&[pair, ("security.protocol", "SSL")], &[])
                    .is_err_and(|error| error.message.contains(ALLOWED_LOCATIONS)),
                "{pair:?}"
            );
            assert!(parse(&[pair], &["/listed".to_owned()]).is_ok(), "{pair:?}");
        }
    }
}
