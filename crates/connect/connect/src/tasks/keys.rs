//! The keys that all connectors have, and the checks of those that the worker acts on.

use std::sync::Arc;

use connect_api::{
    Config, ConfigError, Connector, ConnectorType, Error, FileAccess, Importance, Key, KeyType, Pattern, Properties,
};

use super::pipeline::Pipeline;
use super::settings::with_prefix;
use super::topics::Group;
use super::{Client, TaskSettings};
use crate::files::named_files;
use crate::plugins::Plugins;

const QUEUE_KEY: &str = "errors.deadletterqueue.topic.name";
/// The limit on `tasks.max`. Each task has a configuration in the config topic and clients of its own.
const MAX_TASKS: i64 = 10_000;
const MAX_TOPIC_NAME_LENGTH: usize = 249;

/// The keys that all connectors of this type have, in the order in which Apache's worker lists them.
pub(crate) fn common_keys(direction: ConnectorType) -> Vec<Key> {
    use KeyType::{Boolean, Class, Int, List, Long, Short, String};
    // The importance is only a hint for tools that show the keys.
    let low = |name, kind, doc| Key::new(name, kind, doc).importance(Importance::Low);
    let mut keys = vec![
        Key::new("name", String, "The connector's name, which is unique among the workers.").required(),
        Key::new("connector.class", String, "The connector's class or its short name.").required(),
        Key::new("tasks.max", Int, "The most tasks to run.")
            .default("1")
            .within(1..=MAX_TASKS)
            .importance(Importance::High),
        low("tasks.max.enforce", Boolean, "Whether more tasks than `tasks.max` are an error.").default("true"),
        low("key.converter", Class, "The converter of keys, instead of the worker's."),
        low("value.converter", Class, "The converter of values, instead of the worker's."),
        low("header.converter", Class, "The converter of headers, instead of the worker's."),
        low("config.action.reload", String, "What to do when a config provider's value changes.")
            .one_of(&["none", "restart"])
            .default("restart"),
        low("transforms", List, "The aliases of the transforms, in the order in which they apply.").default(""),
        low("predicates", List, "The aliases of the predicates that transforms use.").default(""),
        Key::new("errors.retry.timeout", Long, "Milliseconds for which a record is retried; -1 means no limit.")
            .default("0")
            .within(-1..=i64::MAX),
        Key::new("errors.retry.delay.max.ms", Long, "The longest wait between retries.")
            .default("60000")
            .within(0..=i64::MAX),
        Key::new("errors.tolerance", String, "`none` fails the task at a bad record, and `all` skips the record.")
            .one_of(&["none", "all"])
            .default("none"),
        Key::new("errors.log.enable", Boolean, "Whether each bad record is logged, without a limit per minute.")
            .default("false"),
        Key::new("errors.log.include.messages", Boolean, "Whether that log line has the key and the value.")
            .default("false"),
    ];
    match direction {
        ConnectorType::Sink => keys.extend([
            Key::new("topics", List, "The topics to read.").default("").importance(Importance::High),
            Key::new("topics.regex", String, "A pattern of the topics to read.")
                .default("")
                .importance(Importance::High),
        ]),
        ConnectorType::Source => keys.extend([
            low("topic.creation.groups", List, "The aliases of the topic creation groups.").default(""),
            Key::new(
                "exactly.once.support",
                String,
                "With `required`, the connector is rejected without exactly-once.",
            )
            .one_of(&["requested", "required"])
            .default("requested"),
            Key::new("transaction.boundary", String, "When an exactly-once task commits.")
                .one_of(&["poll", "interval", "connector"])
                .default("poll"),
            low("transaction.boundary.interval.ms", Long, "The length of a transaction with the boundary `interval`.")
                .within(0..=i32::MAX.into()),
            low(
                "offsets.storage.topic",
                String,
                "A topic for this connector's offsets, in the cluster that it writes to.",
            ),
        ]),
    }
    // Unlike in Apache's worker, a source can have a dead letter queue too.
    keys.extend([
        Key::new(QUEUE_KEY, String, "The topic that gets the records which `errors.tolerance=all` skips.").default(""),
        Key::new("errors.deadletterqueue.topic.replication.factor", Short, "Its replicas, if the worker creates it.")
            .default("3")
            .within(-1..=i16::MAX.into()),
        Key::new(
            "errors.deadletterqueue.context.headers.enable",
            Boolean,
            "Whether its records have the error in headers.",
        )
        .default("false"),
    ]);
    keys
}

/// The connector that `connector.class` names.
pub(crate) fn find_connector(plugins: &Plugins, properties: &Properties) -> Result<Arc<dyn Connector>, ConfigError> {
    let class = properties.get("connector.class").map_or("", String::as_str);
    plugins.connector(class).map_err(|message| ConfigError::new("connector.class", message))
}

/// Errors of a configuration as one error, which a restart cannot resolve.
pub(crate) fn joined(errors: Vec<ConfigError>) -> Error {
    Error::fatal(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
}

/// Checks a connector's resolved properties for the errors that the definitions of [`common_keys`] cannot find.
pub(crate) fn check_pipeline(
    settings: &TaskSettings,
    plugins: &Plugins,
    files: &dyn FileAccess,
    connector: &dyn Connector,
    properties: &Properties,
) -> Vec<ConfigError> {
    // Parsing without definitions only gives access to the raw values.
    let config = Config::parse(&[], properties).unwrap_or_default();
    // A converter reads its files when it is made, so none is made if a file is not allowed. `check_overrides` reports
    // that.
    let may_convert = check_converter_files(files, properties).is_empty();
    let mut errors =
        may_convert.then(|| Pipeline::new(settings, plugins, properties).err()).flatten().unwrap_or_default();
    errors.extend(check_overrides(settings, files, properties));
    for key in [QUEUE_KEY, "offsets.storage.topic"] {
        errors.extend(
            config.get(key).map(str::trim).filter(|topic| !topic.is_empty()).and_then(|topic| check_topic(key, topic)),
        );
    }
    match connector.connector_type() {
        ConnectorType::Sink => errors.extend(check_subscription(&config).err()),
        ConnectorType::Source => {
            // These are the topic creation groups of `topic.creation.groups`.
            errors.extend(Group::parse_all(properties).err().unwrap_or_default());
            errors.extend(check_exactly_once(settings, connector, properties));
        }
    }
    errors
}

/// Applies the worker's rules for files to the trust and key stores of a connector's converters.
fn check_converter_files(files: &dyn FileAccess, properties: &Properties) -> Vec<ConfigError> {
    let is_of_converter = |key: &str| {
        ["key.", "value.", "header."]
            .iter()
            .any(|role| key.strip_prefix(role).is_some_and(|rest| rest.starts_with("converter.")))
    };
    let own = properties.iter().filter(|(key, _)| is_of_converter(key));
    own.flat_map(|(key, value)| check_files(files, key, value)).collect()
}

/// An error for each file that this key names and that connectors may not use.
fn check_files(files: &dyn FileAccess, key: &str, value: &str) -> Vec<ConfigError> {
    named_files(key, value).iter().filter_map(|file| files.resolve(key, file).err()).collect()
}

/// The error for `key` if `topic` is not a valid topic name.
pub(super) fn check_topic(key: &str, topic: &str) -> Option<ConfigError> {
    let is_legal = topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (!is_legal || topic.len() > MAX_TOPIC_NAME_LENGTH || topic == "." || topic == "..").then(|| {
        ConfigError::new(key, format!("`{topic}` is not a topic name; use up to 249 letters, digits, `.`, `_` and `-`"))
    })
}

/// Checks that a sink has either `topics` or `topics.regex`, and does not read its own dead letter queue.
fn check_subscription(config: &Config) -> Result<(), ConfigError> {
    let topics = config.list("topics");
    let pattern = config.text("topics.regex").trim();
    let queue = config.text(QUEUE_KEY).trim();
    let reads_queue = match (topics.is_empty(), pattern.is_empty()) {
        (true, true) => return Err(ConfigError::new("topics", "a sink needs `topics` or `topics.regex`")),
        (false, false) => return Err(ConfigError::new("topics", "set either `topics` or `topics.regex`, not both")),
        (false, true) => topics.contains(&queue),
        (true, false) => {
            let pattern = Pattern::new(pattern).map_err(|why| ConfigError::new("topics.regex", why))?;
            // `matches` fails only if the pattern exceeds the limit on backtracking.
            !queue.is_empty() && pattern.matches(queue).unwrap_or(false)
        }
    };
    if reads_queue {
        return Err(ConfigError::new(QUEUE_KEY, "the sink would read its own dead letter queue; choose another topic"));
    }
    topics.iter().find_map(|topic| check_topic("topics", topic)).map_or(Ok(()), Err)
}

/// Checks that the worker and the connector support the guarantee and the transaction boundary that a source requests.
fn check_exactly_once(settings: &TaskSettings, connector: &dyn Connector, properties: &Properties) -> Vec<ConfigError> {
    // The errors of the connector's own keys are reported elsewhere. `config` also keeps the values of all other keys.
    let Ok(config) = Config::parse(&connector.description().keys, properties) else { return Vec::new() };
    let is = |key: &str, value: &str| config.text(key).trim().eq_ignore_ascii_case(value);
    let mut errors = Vec::new();
    let mut reject = |key: &str, message: &str| errors.push(ConfigError::new(key, message));
    if is("exactly.once.support", "required") && !settings.exactly_once {
        reject("exactly.once.support", "this needs distributed workers with `exactly.once.source.support=enabled`");
    } else if is("exactly.once.support", "required") && !connector.supports_exactly_once(&config) {
        reject(
            "exactly.once.support",
            "with this configuration, the connector cannot deliver exactly once; use `requested`",
        );
    }
    if is("transaction.boundary", "connector") && !connector.defines_transactions(&config) {
        reject("transaction.boundary", "the connector does not define transactions; use `poll` or `interval`");
    }
    errors
}

/// Checks where a client with overrides would use the worker's credentials.
fn check_login(
    settings: &TaskSettings,
    files: &dyn FileAccess,
    client: Client,
    properties: &Properties,
) -> Result<(), ConfigError> {
    files.check_login(&format!("{}override.", client.prefix()), &settings.client_properties(client, properties))?;
    settings.check_inherited_secret(client, properties)
}

/// Checks only the files and the logins that the overrides would use. Unlike `check_overrides`, it ignores the
/// overrides that the policy forbids.
pub(crate) fn check_credentials(
    settings: &TaskSettings,
    files: &dyn FileAccess,
    properties: &Properties,
) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for client in Client::ALL {
        let prefix = format!("{}override.", client.prefix());
        let overrides = settings.overrides(client, properties);
        errors.extend(overrides.iter().flat_map(|(name, value)| check_files(files, &format!("{prefix}{name}"), value)));
        if !overrides.is_empty() {
            errors.extend(check_login(settings, files, client, properties).err());
        }
    }
    errors
}

/// Checks the keys `{producer,consumer,admin}.override.*` against the policy, the allowed files and the clients.
pub(super) fn check_overrides(
    settings: &TaskSettings,
    files: &dyn FileAccess,
    properties: &Properties,
) -> Vec<ConfigError> {
    let mut errors = check_converter_files(files, properties);
    for client in Client::ALL {
        let prefix = format!("{}override.", client.prefix());
        let overrides = with_prefix(properties, &prefix);
        let known_errors = errors.len();
        for (name, value) in &overrides {
            let key = format!("{prefix}{name}");
            if let Err(message) = settings.check_override(name) {
                errors.push(ConfigError::new(key, message));
            } else {
                errors.extend(check_files(files, &key, value));
            }
        }
        if !overrides.is_empty() {
            errors.extend(check_login(settings, files, client, properties).err());
        }
        // The check of a client may read its files, so it runs only if the overrides have passed.
        if !overrides.is_empty() && errors.len() == known_errors {
            errors.extend(settings.check_client(client, properties, &prefix).err());
        }
    }
    errors
}
