//! The keys of the HTTP sink: Aiven's names, with Confluent's as aliases.

use connect_api::{Config, ConfigError, Key, KeyType};

pub(super) const CONFLUENT: &str = "io.confluent.connect.http.HttpSinkConnector";
/// The records in a request if batching is on and no size is set.
pub(super) const BATCH_SIZE: i64 = 500;

/// Keys of Aiven's and Confluent's connectors that would change the requests or their route, with the values that are
/// supported. An empty list supports no value.
pub(super) const UNSUPPORTED: &[(&str, &[&str])] = &[
    ("batch.key.pattern", &[]),
    ("http.proxy.host", &[]),
    ("oauth2.grant.type", &["client_credentials"]),
    ("regex.patterns", &[]),
];

/// The sink's keys. `default_under` sets the default for a configuration whose `connector.class` is that class.
/// `untrimmed` keeps the white space around a value, and `ignored` accepts a key that has no effect, with this
/// explanation.
pub(super) fn keys() -> Vec<Key> {
    let text = |name, doc| Key::new(name, KeyType::String, doc);
    let secret = |name, doc| Key::new(name, KeyType::Password, doc);
    let number = |name, doc, range| Key::new(name, KeyType::Long, doc).within(range);
    // The sink turns a backslash and `n` in the `batch.*` texts into a line break. `is_batched` and `is_array` decide
    // what an unset `batching.enabled` or `batch.json.as.array` means.
    vec![
        text("http.url", "The URL. Its path and query may contain `${topic}` and `${key}`.")
            .alias("http.api.url")
            .required(),
        text("request.method", "The method.").one_of(&["POST", "PUT", "PATCH"]).default("POST"),
        text("http.authorization.type", "How requests are authenticated.")
            .alias("auth.type")
            .one_of(&["none", "static", "basic", "oauth2"])
            .default("none"),
        secret("http.headers.authorization", "With `static`: the Authorization header."),
        text("connection.user", "With `basic`: the user."),
        secret("connection.password", "With `basic`: the password."),
        text("oauth2.access.token.url", "With `oauth2`: the token endpoint.").alias("oauth2.token.url"),
        text("oauth2.client.id", "With `oauth2`: the client id."),
        secret("oauth2.client.secret", "With `oauth2`: the client secret."),
        text("oauth2.client.scope", "With `oauth2`: the scope."),
        text("oauth2.client.authorization.mode", "With `oauth2`: whether the secret is in a header or in the form.")
            .alias("oauth2.client.auth.mode")
            .one_of(&["header", "url"])
            .default("header"),
        text("oauth2.response.token.property", "With `oauth2`: the field that has the token.")
            .alias("oauth2.token.property")
            .default("access_token"),
        text("http.headers.content.type", "The Content-Type header."),
        secret("http.headers.additional", "More headers, as `name:value` with commas between them."),
        secret("headers", "More headers, as `name:value` with `header.separator` between them."),
        text("header.separator", "The text between the entries of `headers`.").default("|"),
        text("https.ssl.truststore.location", "The trusted certificates. By default the system's are used."),
        secret("https.ssl.truststore.password", "The password of the trust store."),
        text("https.ssl.keystore.location", "The client's key and certificate."),
        secret("https.ssl.keystore.password", "The password of the key store.").alias("https.ssl.key.password"),
        Key::new("batching.enabled", KeyType::Boolean, "Whether a request has several records."),
        number("batch.max.size", "The most records in a request. With batching, the default is 500.", 1..=1_000_000),
        text("batch.prefix", "The text before the first record of a batch.").untrimmed(),
        text("batch.separator", "The text between the records of a batch.")
            .default("\\n")
            .default_under(CONFLUENT, ",")
            .untrimmed(),
        text("batch.suffix", "The text after the last record of a batch.")
            .default("\\n")
            .default_under(CONFLUENT, "")
            .untrimmed(),
        Key::new(
            "batch.json.as.array",
            KeyType::Boolean,
            "Whether a batch is a JSON array. True for the format `json`.",
        ),
        text("request.body.format", "With `json`, strings and bytes become JSON strings.")
            .one_of(&["string", "json"])
            .default("string"),
        text("behavior.on.error", "Whether a record that the server rejects is an error, or is skipped and logged.")
            .one_of(&["fail", "log", "ignore"])
            .default("fail"),
        text("reporter.error.topic.name", "Not supported.")
            .ignored("set `errors.tolerance=all` and `errors.deadletterqueue.topic.name` instead"),
        number("http.max.in.flight.requests", "Concurrent requests of a task. Each key keeps its order.", 1..=256)
            .default("1"),
        number("max.retries", "Retries after a server error, before the task fails.", 0..=i32::MAX.into())
            .default("1")
            .default_under(CONFLUENT, "10"),
        number("retry.backoff.ms", "The time before a retry, unless Retry-After sets it.", 0..=86_400_000)
            .default("3000"),
        number("http.timeout", "The time for one request, in seconds.", 1..=86_400).default("30"),
        text("behavior.on.null.values", "Whether a tombstone is an error.")
            .one_of(&["fail", "ignore", "log"])
            .default("fail")
            .default_under(CONFLUENT, "ignore"),
        text("decimal.format", "How decimals are written in JSON.").one_of(&["BASE64", "NUMERIC"]).default("BASE64"),
        connector_support::inexact::key(&["http-sink"]),
    ]
}

/// Whether a body has a prefix, separators and a suffix. Confluent's connector has no switch, and frames single records.
pub(super) fn is_batched(config: &Config) -> bool {
    let is_confluent = config.text("connector.class").trim() == CONFLUENT;
    config.get("batching.enabled").map_or(is_confluent || config.count("batch.max.size") > 1, |value| value == "true")
}

/// Whether a body is a JSON array of its records.
pub(super) fn is_array(config: &Config) -> bool {
    let is_json = config.text("request.body.format") == "json";
    let is_wanted = config.get("batch.json.as.array").map_or(is_json, |value| value == "true");
    is_wanted
        && is_batched(config)
        // Confluent's class counts as batched even for single records. A single string is still sent without an array.
        && (is_json || config.flag("batching.enabled") || config.count("batch.max.size") > 1)
}

/// A warning for each key that has no effect, or only a limited one. The worker shows those that the user has set.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let login = config.text("http.authorization.type");
    let check = |key: Key| {
        let condition = match key.name.as_str() {
            // Confluent's connector also skips records during an outage.
            "behavior.on.error" => "the server rejects a record with a 4xx status; an outage still fails the task",
            "http.headers.authorization" if login != "static" => "`http.authorization.type` is `static`",
            "connection.user" | "connection.password" if login != "basic" => "`http.authorization.type` is `basic`",
            name if name.starts_with("oauth2.") && login != "oauth2" => "`http.authorization.type` is `oauth2`",
            // These values turn the feature off, so they agree with a sink that does not batch.
            name @ ("batch.max.size" | "batch.json.as.array") if matches!(config.text(name), "1" | "false") => {
                return None;
            }
            name if name.starts_with("batch.") && !is_batched(config) => "`batching.enabled` is true",
            "batch.prefix" | "batch.separator" | "batch.suffix" if is_array(config) => "`batch.json.as.array` is false",
            _ => return None,
        };
        Some(ConfigError::new(key.name, format!("this key has no effect unless {condition}")))
    };
    keys().into_iter().filter_map(check).collect()
}
