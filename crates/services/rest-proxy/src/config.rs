//! The proxy's settings, under Confluent's keys.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use ::config::service::proxy::KEYS;
use aws_lc_rs::hmac;
use formats::client::ClientOptions;
use http_server::access::{HttpSettings, Service, is_http_key};
use http_server::{ConfigError, Credentials, Listener, Properties};
use vltava_client::{AdminConfig, ClientConfig, ConsumerConfig, KeyWarning, ProducerConfig, ShareConsumerConfig};

use crate::format::Format;
use crate::routes::ROUTES;

const MIN_MEMORY_BYTES: usize = 128 << 10;

/// The settings of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyConfig {
    pub(crate) http: HttpSettings,
    pub(crate) client: ClientConfig,
    pub(crate) producer: ProducerConfig,
    pub(crate) consumer: ConsumerConfig,
    registry: ClientOptions,
    has_registry_url: bool,
    pub(crate) advertised_url: Option<String>,
    pub(crate) host_name: Option<String>,
    pub(crate) read_timeout: Duration,
    pub(crate) max_read_bytes: usize,
    pub(crate) instance_timeout: Duration,
    pub(crate) requires_cursor: bool,
    pub(crate) redelivers_after_reset: bool,
    pub(crate) endpoints: Endpoints,
    pub(crate) max_batch_entries: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) max_instances: usize,
    pub(crate) max_event_streams: usize,
    pub(crate) max_queues: usize,
    pub(crate) max_jobs: usize,
    pub(crate) queue_timeout: Duration,
    pub(crate) max_callers: usize,
    pub(crate) caller_timeout: Duration,
    pub(crate) peer_group: String,
    pub(crate) peer_secret: Option<hmac::Key>,
    peer_url: Option<String>,
}

impl ProxyConfig {
    /// Reads Confluent's keys; of several with one name, the last counts. Also returns a warning for each key that is
    /// ignored.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ProxyConfig, Vec<String>), ConfigError> {
        let owned = pairs.into_iter().map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().trim().to_owned()));
        read(&owned.collect())
    }

    /// The listeners, and who may call them.
    pub fn http(&self) -> &HttpSettings {
        &self.http
    }

    /// Whether callers must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.http.requires_authentication()
    }

    /// The warning for a proxy that would not work beside a second one.
    pub fn peer_warning(&self) -> Option<String> {
        let text = "without `peer.secret`, other proxies cannot serve this one's consumers and jobs. Give all proxies \
                    the same secret, or set `peer.group.id` to nothing if this is the only one";
        let lacks_secret = self.requires_authentication() && self.peer_secret.is_none();
        (lacks_secret && !self.peer_group.is_empty()).then(|| text.to_owned())
    }

    /// The settings of a caller's registry client. The default URL gets no credentials, because any local user can
    /// listen there.
    pub(crate) fn registry_for(&self, caller: Credentials) -> ClientOptions {
        let mut options = self.registry.clone();
        // Credentials from the configuration take precedence over the caller's.
        options.credentials = options.credentials.or(match caller {
            _ if !self.has_registry_url => None,
            Credentials::Basic { user, password } => Some(formats::client::Credentials::Basic { user, password }),
            Credentials::Bearer(token) => Some(formats::client::Credentials::Bearer(token)),
            Credentials::Anonymous | Credentials::Certificate(_) => None,
        });
        options
    }

    /// The URL under which other proxies reach this one.
    pub(crate) fn peer_url(&self, listener: &Listener) -> String {
        self.peer_url.clone().unwrap_or_else(|| listener.advertised(self.host_name.as_deref()).url())
    }

    /// The settings of a share group member, from those of a consumer.
    pub(crate) fn share_consumer(consumer: ConsumerConfig, group: &str) -> ShareConsumerConfig {
        let mut config = ShareConsumerConfig::new(consumer.client, group);
        // The broker then locks no more records than a request wants, instead of whole batches.
        config.acquire_mode = vltava_client::AcquireMode::RecordLimit;
        // Acknowledgements wait for the fetch in flight, so a fetch must be short.
        config.fetch_max_wait = consumer.fetch_max_wait.clamp(Duration::from_millis(10), Duration::from_millis(100));
        config.fetch_max_bytes = consumer.fetch_max_bytes;
        config.check_crcs = consumer.check_crcs;
        config.client_rack = consumer.client_rack;
        config.allow_auto_create_topics = consumer.allow_auto_create_topics;
        config
    }
}

/// Which endpoints are served. Their names are Confluent's, such as `api.v3.topics.delete`.
#[derive(Clone, Debug)]
pub(crate) struct Endpoints {
    has_v2: bool,
    has_v3: bool,
    allowed: BTreeSet<String>,
    blocked: BTreeSet<String>,
}

impl Endpoints {
    /// Whether an allowlist or a blocklist is configured.
    pub(crate) fn has_lists(&self) -> bool {
        !self.allowed.is_empty() || !self.blocked.is_empty()
    }

    /// Whether the API, v2 or v3, of the endpoint with this name is enabled.
    pub(crate) fn has_api_of(&self, name: &str) -> bool {
        if name.starts_with("api.v3.") { self.has_v3 } else { self.has_v2 }
    }

    /// Whether the lists permit an endpoint. The blocklist takes precedence, and an empty allowlist permits all.
    pub(crate) fn lists_allow(&self, name: &str) -> bool {
        let family = family_of(name);
        let is_in = |list: &BTreeSet<String>| list.contains(name) || list.contains(&family);
        // A list that was written to block reads for Confluent's proxy does not name these endpoints, so blocking any
        // way to read blocks them too.
        let is_new_way_to_read =
            matches!(name.strip_prefix("api.v2.consumers."), Some("receive" | "events" | "consume-string"));
        let blocks_reading =
            |name: &String| name == "api.v2.consumers.create" || name.starts_with("api.v2.consumers.consume-");
        let is_blocked = is_in(&self.blocked) || (is_new_way_to_read && self.blocked.iter().any(blocks_reading));
        !is_blocked && (self.allowed.is_empty() || is_in(&self.allowed))
    }

    /// A warning for each entry that matches nothing. It is no error, because Confluent has further endpoints.
    fn warnings(&self) -> Vec<String> {
        // `FORMAT` in a route's name stands for each embedded format. `Format::V2` lacks `String`, which has no v2
        // media type.
        let formats = Format::V2.into_iter().chain([Format::String]);
        let known: BTreeSet<String> = formats
            .flat_map(|format| ROUTES.iter().map(move |route| route.name.replace("FORMAT", format.endpoint())))
            .flat_map(|name| [family_of(&name), name])
            .collect();
        let mut warnings = Vec::new();
        for (key, list) in [("api.endpoints.allowlist", &self.allowed), ("api.endpoints.blocklist", &self.blocked)] {
            for entry in list.difference(&known) {
                warnings.push(format!("`{entry}` in `{key}` matches no endpoint, so correct or remove it"));
            }
        }
        warnings
    }
}

/// The pattern that covers an endpoint and its neighbors, such as `api.v3.topics.*`.
fn family_of(name: &str) -> String {
    match name {
        // This name has one more part than the others, and its pattern does not follow from it.
        "api.v3.partitions.list.offsets" => "api.v3.partition-offsets.*".to_owned(),
        _ => format!("{}.*", name.rsplit_once('.').map_or(name, |(family, _)| family)),
    }
}

/// Builds the settings, and returns them with the warnings. Each key leaves `keys.unread` when it is read, so those
/// that remain are unknown.
fn read(properties: &Properties) -> Result<(ProxyConfig, Vec<String>), ConfigError> {
    let mut keys = Keys { unread: properties.clone(), warnings: Vec::new() };
    if keys.unread.remove("producer.transactional.id").is_some_and(|id| !id.is_empty()) {
        let text =
            "`producer.transactional.id` is not supported, so remove it: all requests of a caller share one producer";
        return Err(ConfigError(text.to_owned()));
    }
    // `KEYS` is the table of the proxy's keys, with their defaults and the keys that need no warning. `HttpSettings`
    // reads the HTTP keys from `properties`.
    keys.unread.retain(|key, _| !KEYS.ignores(key) && !is_http_key(key));
    for key in ["client.acks", "producer.acks"] {
        if keys.unread.remove(key).is_some_and(|acks| acks != "-1" && !acks.eq_ignore_ascii_case("all")) {
            keys.warnings.push(format!("`{key}` is ignored, so remove it: the proxy always writes with acks=all"));
        }
    }

    // The three `consumer.` keys are the proxy's own, so they must be taken before the rest with that prefix goes to
    // the Kafka consumer. The second argument of `number` is the minimum.
    let read_timeout = keys.duration("consumer.request.timeout.ms")?;
    let max_read_bytes = keys.number("consumer.request.max.bytes", 1)?;
    let instance_timeout = keys.duration("consumer.instance.timeout.ms")?;
    let memory_bytes = keys.number("memory.bytes", MIN_MEMORY_BYTES)?;

    // These settings apply to all Kafka clients.
    let mut common = Properties::from([("client.id".to_owned(), "rest-proxy".to_owned())]);
    common.extend(keys.text("bootstrap.servers").map(|servers| ("bootstrap.servers".to_owned(), servers)));
    common.extend(keys.unread.remove_entry("client.id"));
    common.extend(keys.with_prefix("client."));
    let client = keys.client("client.", &common, &[], AdminConfig::from_properties)?.client;

    // `memory.bytes` is the proxy's memory budget, and the producer may buffer as much as all of it.
    let buffer = memory_bytes.min(i32::MAX as usize).to_string();
    let defaults = [("linger.ms", "1"), ("batch.size", "65536"), ("max.block.ms", "5000"), ("buffer.memory", &buffer)];
    let producer = keys.client("producer.", &common, &defaults, ProducerConfig::from_properties)?;

    // All readers share the budget, and a few Fetch responses must fit into the part of one.
    let fetch_bytes = (memory_bytes / 64).min(1 << 20).to_string();
    // `group.id` is a placeholder: each consumer gets its own group, or none.
    // A mistyped name in a subscription must not create a topic.
    let defaults =
        [("fetch.max.bytes", fetch_bytes.as_str()), ("group.id", "unused"), ("allow.auto.create.topics", "false")];
    let mut consumer = keys.client("consumer.", &common, &defaults, ConsumerConfig::from_properties)?;
    // Instances with one static id would fence each other.
    consumer.group_instance_id = None;

    let default_listener = KEYS.row("listeners").default_text().unwrap_or_default();
    let mut http = HttpSettings::from_properties(Service::Proxy, properties, default_listener, &client)?;
    // The configuration check tests the service's login to the cluster. If these clients have connection settings of
    // their own, it tests theirs too.
    http.include_client(properties, "producer.", &producer.client);
    http.include_client(properties, "consumer.", &consumer.client);

    let mut config = ProxyConfig {
        http,
        client,
        producer,
        consumer,
        registry: keys.registry()?,
        has_registry_url: properties.get("schema.registry.url").is_some_and(|url| !url.is_empty()),
        advertised_url: keys.list("advertised.listeners").first().map(|url| url.trim_end_matches('/').to_owned()),
        host_name: keys.text("host.name"),
        read_timeout,
        max_read_bytes,
        instance_timeout,
        requires_cursor: keys.flag("read.cursor.required")?,
        redelivers_after_reset: keys.flag("redeliver.after.reset")?,
        endpoints: Endpoints {
            has_v2: keys.flag("api.v2.enable")?,
            has_v3: keys.flag("api.v3.enable")?,
            allowed: keys.list("api.endpoints.allowlist").into_iter().collect(),
            blocked: keys.list("api.endpoints.blocklist").into_iter().collect(),
        },
        max_batch_entries: keys.number("api.v3.produce.batch.maximum.entries", 1)?,
        memory_bytes,
        max_instances: keys.number("instances.max", 1)?,
        max_event_streams: keys.number("event.streams.max", 1)?,
        max_queues: keys.number("queues.max", 1)?,
        max_jobs: keys.number("queue.jobs.max", 1)?,
        queue_timeout: keys.duration("queue.idle.timeout.ms")?,
        max_callers: keys.number("callers.max", 1)?,
        caller_timeout: keys.duration("callers.idle.timeout.ms")?,
        // An empty value disables the forwarding of requests to other proxies, so it must be taken before `text`
        // replaces it with the default.
        peer_group: keys.unread.remove("peer.group.id").or_else(|| keys.text("peer.group.id")).unwrap_or_default(),
        peer_secret: keys.text("peer.secret").map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())),
        peer_url: keys.peer_url()?,
    };

    let advertised_host = config.advertised_url.as_deref().and_then(|url| reqwest::Url::parse(url).ok());
    let advertised_host = advertised_host.and_then(|url| url.host_str().map(str::to_owned));
    // The server must not check the `Host` header, because a load balancer on this machine may send any name. The
    // proxy's `dispatch` checks it for the requests of browsers.
    config.http.server.leaves_host_to_service = true;
    config.http.server.allowed_hosts.extend(advertised_host.into_iter().chain(config.host_name.clone()));

    keys.warnings.extend(config.endpoints.warnings());
    let unknown = keys.unread.keys().map(|key| format!("the key `{key}` is unknown or not supported, and is ignored"));
    Ok((config, keys.warnings.iter().cloned().chain(unknown).collect()))
}

/// The keys that have not been read yet, and the warnings so far.
struct Keys {
    unread: Properties,
    warnings: Vec<String>,
}

impl Keys {
    /// Takes a key's value, or else the default of its row.
    fn text(&mut self, name: &str) -> Option<String> {
        let value = self.unread.remove(name).filter(|value| !value.is_empty());
        value.or_else(|| KEYS.row(name).default_text().map(str::to_owned))
    }

    /// Takes a key and parses its value. `expected` describes a valid value for the error.
    fn value<T: FromStr>(&mut self, name: &str, expected: &str) -> Result<T, ConfigError> {
        let text = self.text(name).unwrap_or_default();
        text.parse().map_err(|_| ConfigError(format!("`{name}` cannot be `{text}`: expected {expected}")))
    }

    /// Takes a number that must be at least `min`. One above 2^40 is lowered to that.
    fn number(&mut self, name: &str, min: usize) -> Result<usize, ConfigError> {
        let number = self.value::<u64>(name, "a number")?.min(1 << 40) as usize;
        if number < min { Err(ConfigError(format!("`{name}` must be at least {min}"))) } else { Ok(number) }
    }

    fn duration(&mut self, name: &str) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.number(name, 1)? as u64))
    }

    fn flag(&mut self, name: &str) -> Result<bool, ConfigError> {
        // An absent key becomes an empty value, which selects the default.
        self.unread.entry(name.to_owned()).or_default().make_ascii_lowercase();
        self.value(name, "true or false")
    }

    fn list(&mut self, name: &str) -> Vec<String> {
        let text = self.text(name).unwrap_or_default();
        text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
    }

    /// Takes all keys with the prefix, and returns them without it.
    fn with_prefix(&mut self, prefix: &str) -> Properties {
        let taken = self.unread.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(key, value)| (key[prefix.len()..].to_owned(), value)).collect()
    }

    /// Reads the settings of one kind of client: `defaults`, then `common`, then the keys with the prefix.
    fn client<T>(
        &mut self,
        prefix: &str,
        common: &Properties,
        defaults: &[(&str, &str)],
        parse: impl FnOnce(Properties) -> Result<(T, Vec<KeyWarning>), vltava_client::ConfigError>,
    ) -> Result<T, ConfigError> {
        let own = self.with_prefix(prefix);
        let mut pairs: Properties = defaults.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        pairs.extend(common.clone());
        pairs.extend(own.clone());
        let (config, warnings) = parse(pairs).map_err(|error| ConfigError(format!("`{prefix}*`: {error}")))?;
        for warning in warnings {
            let KeyWarning::Unknown { key, .. } = &warning else { continue };
            // A common key may be meant for another kind of client. So it gets one warning, under `client.`, and only
            // if no client knows it.
            if own.contains_key(key) || (prefix == "client." && !vltava_client::config::is_known_key(key)) {
                self.warnings.push(format!("`{prefix}*`: {warning}"));
            }
        }
        Ok(config)
    }

    /// Takes the keys of the Schema Registry client.
    fn registry(&mut self) -> Result<ClientOptions, ConfigError> {
        let mut pairs = Properties::new();
        pairs.extend(self.text("schema.registry.url").map(|url| ("schema.registry.url".to_owned(), url)));
        let prefixes = ["schema.registry.", "basic.auth.", "bearer.auth."];
        pairs.extend(self.unread.extract_if(.., |key, _| prefixes.iter().any(|prefix| key.starts_with(prefix))));
        let options = ClientOptions::from_properties(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        options.map_err(|error| ConfigError(error.to_string()))
    }

    fn peer_url(&mut self) -> Result<Option<String>, ConfigError> {
        let listener = self.text("peer.url").map(|url| Listener::parse(&url)).transpose();
        Ok(listener.map_err(|error| ConfigError(format!("`peer.url`: {error}")))?.map(|listener| listener.url()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confluent_file_is_read_unchanged() {
        let (config, warnings) = ProxyConfig::from_properties([
            ("id", "kafka-rest-test-server"),
            ("listeners", "http://0.0.0.0:8082"),
            ("host.name", "proxy-1"),
            ("bootstrap.servers", "PLAINTEXT://kafka:9092"),
            ("client.request.timeout.ms", "7000"),
            ("producer.compression.type", "lz4"),
            ("consumer.request.timeout.ms", "250"),
            ("consumer.max.poll.records", "9"),
            ("schema.registry.basic.auth.user.info", "a:b"),
            ("rate.limit.enable", "false"),
            ("api.v3.enable", "FALSE"),
            ("producer.lingr.ms", "3"),
        ])
        .unwrap();
        assert_eq!(config.peer_url(&config.http.server.listeners[0]), "http://proxy-1:8082");
        assert_eq!((config.read_timeout.as_millis(), config.consumer.client.request_timeout.as_secs()), (250, 7));
        assert_eq!(config.consumer.max_poll_records, 9);
        assert!(config.registry.credentials.is_some() && !config.endpoints.has_v3);
        assert!(config.producer.idempotence && config.producer.acks == vltava_client::Acks::All);
        assert_eq!(warnings, ["`producer.*`: the key `lingr.ms` is unknown: did you mean `linger.ms`?"]);
    }

    #[test]
    fn callers_credentials_go_only_to_a_configured_registry() {
        for (url, is_sent) in [("", false), ("http://localhost:8081", true)] {
            let (config, _) = ProxyConfig::from_properties([("schema.registry.url", url)]).unwrap();
            assert_eq!(config.registry_for(Credentials::Bearer("token".to_owned())).credentials.is_some(), is_sent);
        }
    }

    #[test]
    fn list_that_blocks_confluents_formats_also_blocks_strings() {
        let blocked = ("api.endpoints.blocklist", "api.v2.consumers.consume-binary");
        let endpoints = ProxyConfig::from_properties([blocked]).unwrap().0.endpoints;
        assert!(!endpoints.lists_allow("api.v2.consumers.consume-string"));
        assert!(endpoints.lists_allow("api.v2.consumers.consume-avro"));
    }

    #[test]
    fn misspelt_endpoint_gets_a_warning() {
        let entries = "api.v3.topics.delet,api.v3.topics.delete,api.v3.acls.*,api.v2.produce-to-topic.json-schema";
        for key in ["api.endpoints.allowlist", "api.endpoints.blocklist"] {
            let expected = format!("`api.v3.topics.delet` in `{key}` matches no endpoint, so correct or remove it");
            assert_eq!(ProxyConfig::from_properties([(key, entries)]).unwrap().1, [expected]);
        }
    }

    #[test]
    fn missing_peer_secret_gets_a_warning() {
        let keys = [("http.authentication.security.protocol", "SASL_PLAINTEXT"), ("http.authentication", "required")];
        let warns =
            |more| ProxyConfig::from_properties(keys.into_iter().chain([more])).unwrap().0.peer_warning().is_some();
        assert!(warns(("peer.secret", "")));
        assert!(![("peer.secret", "s"), ("peer.group.id", ""), ("http.authentication", "none")].into_iter().any(warns));
    }

    #[test]
    fn every_row_is_read() {
        assert_eq!(ProxyConfig::from_properties(KEYS.defaults()).unwrap().1, [""; 0]);
    }

    #[test]
    fn restriction_that_is_not_implemented_stops_the_start() {
        for key in ["authentication.roles", "kafka.rest.resource.extension.class", "producer.transactional.id"] {
            assert!(ProxyConfig::from_properties([(key, "true")]).unwrap_err().0.contains(key));
        }
        assert!(ProxyConfig::from_properties([("authentication.method", "BASIC")]).is_err());
    }
}
