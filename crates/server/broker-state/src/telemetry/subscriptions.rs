//! Subscriptions: the keys of a CLIENT_METRICS config resource, their validation, and the clients that they match.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use config::{Kind, Resolved, Source, SourcedValue};
use metadata::image::{ConfigResourceType, Configs};
use metadata::{ClusterImage, ConfigResource, Refusal};
use regex::bytes::{Regex, RegexBuilder};
use types::{ErrorCode, Str, Uuid};

const DEFAULT_INTERVAL_MS: i32 = 300_000;
const INTERVALS_MS: RangeInclusive<i32> = 100..=3_600_000;
/// The size limit of a compiled pattern, and of its cache.
const MAX_PATTERN_BYTES: usize = 64 * 1024;
/// The maximum number of subscriptions that take effect. They are taken in the order of their names.
const MAX_SUBSCRIPTIONS: usize = 1_000;
const ALL_METRICS: &str = "*";

/// The name, the type and the description of each key.
const KEYS: [(&str, Kind, &str); 3] = [
    ("metrics", Kind::List, "Prefixes of the metric names that clients push, or * for all."),
    ("interval.ms", Kind::Int, "The time between two pushes of a client, in milliseconds."),
    ("match", Kind::List, "Pairs of selector=pattern. A client must match all of them."),
];

const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// The sender of a request.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    pub instance_id: Uuid,
    pub principal: String,
    pub client_id: String,
    pub software_name: String,
    pub software_version: String,
    pub address: String,
    pub port: u16,
}

/// One config resource.
#[derive(Debug)]
pub struct Subscription {
    prefixes: Vec<Str>,
    interval_ms: i32,
    /// By index in [`SELECTORS`]. As in Kafka, the last pattern of a selector counts.
    patterns: BTreeMap<usize, Regex>,
}

impl Subscription {
    /// Validates and parses the configs of one subscription, which selects the metrics that clients push (KIP-714).
    /// Fails with the error code that Kafka's controller returns: INVALID_CONFIG for a value that cannot be parsed, and
    /// INVALID_REQUEST otherwise.
    pub fn parse(name: &str, configs: &Configs) -> Result<Subscription, Refusal> {
        let invalid = |message: String| Refusal::new(ErrorCode::InvalidRequest, message);
        if name.is_empty() {
            return Err(invalid("a client metrics subscription needs a name".to_owned()));
        }
        if let Some(key) = configs.keys().find(|key| KEYS.iter().all(|(name, ..)| *name != key.as_str())) {
            return Err(invalid(format!("unknown client metrics key {key}: use metrics, interval.ms or match")));
        }

        let expected = || format!("interval.ms must be from {} to {}", INTERVALS_MS.start(), INTERVALS_MS.end());
        let interval_ms = match configs.get("interval.ms").map(|text| text.trim().parse::<i32>()) {
            None => DEFAULT_INTERVAL_MS,
            Some(Ok(number)) if INTERVALS_MS.contains(&number) => number,
            Some(Ok(_)) => return Err(invalid(expected())),
            Some(Err(_)) => return Err(Refusal::new(ErrorCode::InvalidConfig, expected())),
        };

        let mut patterns = BTreeMap::new();
        for pair in items(configs, "match") {
            let (selector, pattern) = parse_match(pair)
                .map_err(|reason| Refusal::new(ErrorCode::InvalidConfig, format!("invalid match {pair}: {reason}")))?;
            patterns.insert(selector, pattern);
        }
        let prefixes = items(configs, "metrics").into_iter().map(Str::from).collect();
        Ok(Subscription { prefixes, interval_ms, patterns })
    }

    /// Whether values can be appended to this key and subtracted from it.
    pub fn is_list(key: &str) -> bool {
        KEYS.iter().any(|(name, kind, ..)| *name == key && *kind == Kind::List)
    }

    /// Every key with its value, for DescribeConfigs.
    /// `set` has the keys that the subscription sets.
    pub fn describe(set: &BTreeMap<String, String>) -> Vec<Resolved> {
        let resolved = KEYS.into_iter().map(|(name, kind, words)| {
            let explicit = set.get(name);
            let source = if explicit.is_some() { Source::ClientMetrics } else { Source::Default };
            // The only integer key is `interval.ms`. The lists are empty by default.
            let default = if kind == Kind::Int { DEFAULT_INTERVAL_MS.to_string() } else { String::new() };
            let synonym =
                explicit.map(|value| SourcedValue { name: name.to_owned(), value: Some(value.clone()), source });
            let value = Some(explicit.cloned().unwrap_or(default));
            let synonyms = synonym.into_iter().collect();
            Resolved { name: name.to_owned(), value, source, synonyms, read_only: false, sensitive: false, kind, words }
        });
        resolved.collect()
    }

    /// Whether the cluster has any subscription.
    pub fn exists_in(image: &ClusterImage) -> bool {
        resources(image).next().is_some()
    }
}

fn items<'a>(configs: &'a Configs, key: &str) -> Vec<&'a str> {
    configs.get(key).map_or("", Str::as_str).split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Parses `selector=pattern` into the selector's index in `SELECTORS` and a pattern that must match the whole value.
fn parse_match(pair: &str) -> Result<(usize, Regex), String> {
    // Kafka rejects a second `=`, and its brokers must be able to read what this controller stores.
    let parts = pair.split_once('=').filter(|(_, pattern)| !pattern.is_empty() && !pattern.contains('='));
    let (selector, pattern) = parts.ok_or("write selector=pattern")?;
    let index = SELECTORS.iter().position(|known| *known == selector.trim());
    let index = index.ok_or_else(|| format!("the selectors are {}", SELECTORS.join(", ")))?;

    let compile = |text: &str| {
        let mut builder = RegexBuilder::new(text);
        builder.unicode(false).size_limit(MAX_PATTERN_BYTES).dfa_size_limit(MAX_PATTERN_BYTES);
        builder.build().map_err(|error| error.to_string())
    };
    // The pattern is compiled alone first, because an invalid one such as `a)(b` would be valid between parentheses.
    compile(pattern.trim())?;
    Ok((index, compile(&format!("^(?:{})$", pattern.trim()))?))
}

/// The CLIENT_METRICS resources of an image. Configs are sorted by kind and name, so they are adjacent.
fn resources(image: &ClusterImage) -> impl Iterator<Item = (&ConfigResource, &Arc<Configs>)> {
    let first = ConfigResource { kind: ConfigResourceType::CLIENT_METRICS, name: Str::EMPTY };
    image.configs().iter_from(&first).take_while(|(resource, _)| resource.kind == ConfigResourceType::CLIENT_METRICS)
}

/// The subscriptions of one metadata image.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    sources: Vec<Arc<Configs>>,
    parsed: Vec<Subscription>,
}

/// The union of the subscriptions that match a client.
#[derive(Debug)]
pub(super) struct Requested {
    /// Every broker computes the same id, so a client can push to any of them.
    pub(super) id: i32,
    pub(super) prefixes: BTreeSet<Str>,
    pub(super) interval: Duration,
}

impl Requested {
    pub(super) fn includes(&self, metric: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix.as_str() == ALL_METRICS || metric.starts_with(prefix.as_str()))
    }
}

impl Subscriptions {
    /// Parses the subscriptions of an image, and skips the invalid ones with a warning.
    pub(super) fn of(image: &ClusterImage) -> Subscriptions {
        let sources: Vec<Arc<Configs>> = resources(image).map(|(_, configs)| configs.clone()).collect();
        if sources.len() > MAX_SUBSCRIPTIONS {
            tracing::warn!("only the first {MAX_SUBSCRIPTIONS} client metrics subscriptions take effect; delete some");
        }
        let mut parsed = Vec::new();
        for (resource, configs) in resources(image).take(MAX_SUBSCRIPTIONS) {
            match Subscription::parse(&resource.name, configs) {
                Ok(subscription) => parsed.push(subscription),
                // Kafka's controller accepts patterns with look-around and backreferences, which cannot be compiled
                // here.
                Err(error) => {
                    let subscription = &resource.name;
                    let error = error.message;
                    tracing::warn!(%subscription, %error, "ignoring a client metrics subscription; alter or delete it");
                }
            }
        }
        Subscriptions { sources, parsed }
    }

    /// Whether these are the image's subscriptions. Images share unchanged configs, so comparing pointers is enough.
    pub(super) fn is_of(&self, image: &ClusterImage) -> bool {
        resources(image).map(|(_, configs)| Arc::as_ptr(configs)).eq(self.sources.iter().map(Arc::as_ptr))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// What a client must push: the metrics of all subscriptions that match it, at their shortest interval.
    /// The interval is never longer than `DEFAULT_INTERVAL_MS`.
    pub(super) fn requested_from(&self, sender: &Sender) -> Requested {
        let id = sender.instance_id.to_string();
        let port = sender.port.to_string();
        // In the order of `SELECTORS`.
        let values = [&id, &sender.client_id, &sender.software_name, &sender.software_version, &sender.address, &port];

        let mut prefixes = BTreeSet::<Str>::new();
        let mut interval_ms = DEFAULT_INTERVAL_MS;
        for subscription in &self.parsed {
            if subscription.patterns.iter().all(|(index, pattern)| pattern.is_match(values[*index].as_bytes())) {
                prefixes.extend(subscription.prefixes.iter().cloned());
                interval_ms = interval_ms.min(subscription.interval_ms);
            }
        }
        if prefixes.contains(ALL_METRICS) {
            prefixes.retain(|prefix| prefix.as_str() == ALL_METRICS);
        }

        // The id changes with the metrics or the interval, which makes the client request its subscription again.
        let mut hasher = DefaultHasher::new();
        (&prefixes, interval_ms, sender.instance_id).hash(&mut hasher);
        Requested { id: hasher.finish() as i32, prefixes, interval: Duration::from_millis(interval_ms as u64) }
    }
}
