//! The keys of the registry's converters, which are Confluent's.

use std::time::Duration;

use connect_api::{Config, ConfigError, Key, KeyType, Role};
use formats::client::{Client, ClientOptions};
use formats::schema::SchemaType;
use formats::values::Options;
use formats::{EncoderOptions, Selection, SubjectStrategy};

const URL: &str = "schema.registry.url";
/// The other keys that the registry's client reads.
pub(super) const OF_CLIENT: &[&str] = &[
    "schema.registry.ssl.*",
    "schema.registry.basic.auth.user.info",
    "schema.registry.bearer.auth.token",
    "http.read.timeout.ms",
    "schema.registry.http.read.timeout.ms",
    "max.retries",
    "schema.registry.max.retries",
];

/// The keys that all formats share, followed by those of `format`.
/// The default -1 means no expiry for `latest.cache.ttl.sec`, and no fixed schema for `use.schema.id`.
pub(super) fn keys(format: SchemaType) -> Vec<Key> {
    let flag = |name, default, doc| Key::new(name, KeyType::Boolean, doc).default(default);
    let mut keys = vec![
        Key::new(URL, KeyType::List, "The URLs of the Schema Registry.").required(),
        flag("auto.register.schemas", "true", "Whether schemas are registered, instead of looked up."),
        flag("normalize.schemas", "false", "Whether the registry normalizes schemas."),
        flag("use.latest.version", "false", "Without registration, write with the subject's latest version."),
        flag("latest.compatibility.strict", "true", "Whether the latest version must read the record's schema."),
        Key::new("latest.cache.ttl.sec", KeyType::Int, "How long the latest version is cached.").default("-1"),
        Key::new("use.schema.id", KeyType::Int, "Without registration, write with this schema.").default("-1"),
        flag("id.compatibility.strict", "true", "Whether that schema must read the record's schema."),
        flag("ignore.default.for.nullables", "false", "Whether a null stays a null although its schema has a default."),
        Key::new("basic.auth.credentials.source", KeyType::String, "Where the password is.")
            .one_of(&["URL", "USER_INFO"]),
        Key::new("basic.auth.user.info", KeyType::Password, "USER:PASSWORD for the registry."),
        Key::new("bearer.auth.token", KeyType::Password, "A token for the registry."),
    ];
    for part in ["key", "value"] {
        let key = |name: &str, doc| Key::new(&format!("{part}.{name}"), KeyType::Class, doc);
        keys.push(key("subject.name.strategy", "TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy."));
        keys.push(key("schema.id.serializer", "PrefixSchemaIdSerializer, or HeaderSchemaIdSerializer for a GUID."));
    }
    let scrub = flag("scrub.invalid.names", "false", "Whether invalid characters in names are replaced.");
    keys.extend(match format {
        SchemaType::Avro => vec![
            scrub,
            flag("connect.meta.data", "true", "Whether Connect's names, versions and parameters are in the schema."),
            flag("enhanced.avro.schema.support", "false", "Whether a string that was an enum is written as one."),
            flag("avro.bytes.length.prefix", "false", "Whether a payload whose whole schema is `bytes` has a length."),
        ],
        SchemaType::Protobuf => vec![
            scrub,
            flag("optional.for.nullables", "false", "Whether optional fields have the label `optional`."),
            flag("wrapper.for.nullables", "false", "Whether optional fields have Google's wrapper types."),
            flag("enhanced.protobuf.schema.support", "false", "Whether the names of read schemas have the package."),
        ],
        SchemaType::Json => vec![
            Key::new("decimal.format", KeyType::String, "How decimals are written.").one_of(&["BASE64", "NUMERIC"]),
            flag("object.additional.properties", "true", "Whether objects allow other properties."),
            flag("json.fail.invalid.schema", "false", "Whether payloads are validated."),
        ],
    });
    keys
}

/// How schemas and values are converted. The keys of the other formats count as off.
pub(super) fn options(config: &Config) -> Options {
    let mut options = Options::default();
    options.ignores_defaults = config.flag("ignore.default.for.nullables");
    options.scrubs_names = config.flag("scrub.invalid.names");
    options.has_metadata = config.flag("connect.meta.data");
    options.is_enhanced =
        config.flag("enhanced.avro.schema.support") || config.flag("enhanced.protobuf.schema.support");
    options.prefixes_bytes = config.flag("avro.bytes.length.prefix");
    options.uses_optional = config.flag("optional.for.nullables");
    options.uses_wrappers = config.flag("wrapper.for.nullables");
    options.numeric_decimals = config.text("decimal.format") == "NUMERIC";
    options.is_open = config.flag("object.additional.properties");
    options.validates = config.flag("json.fail.invalid.schema");
    options
}

/// Creates the registry's client, which reads the key stores that the keys name. Their paths are trimmed, because the
/// worker has checked a connector's paths in that form.
pub(super) fn client(config: &Config) -> Result<Client, ConfigError> {
    let properties = config.properties().iter();
    let properties =
        properties.map(|(key, value)| (&**key, if key.ends_with(".location") { value.trim() } else { value }));
    // A validation error must name a key, so all errors of the client get that of the URL.
    ClientOptions::from_properties(properties).and_then(Client::new).map_err(|error| ConfigError::new(URL, error))
}

/// Which subject and schema records are written with, and where the schema's id goes. `role` says whether the converter
/// handles keys, values or headers.
pub(super) fn encoder_options(config: &Config, role: Role) -> Result<EncoderOptions, ConfigError> {
    let mut options = EncoderOptions::default();
    options.is_key = role == Role::Key;
    let [strategy, serializer] = ["subject.name.strategy", "schema.id.serializer"]
        .map(|name| format!("{}.{name}", if options.is_key { "key" } else { "value" }));
    // A class is matched without its package.
    let class = |key| config.text(key).rsplit('.').next().unwrap_or_default();
    let unknown = |key| ConfigError::new(key, format!("the class `{}` is not supported", class(key)));
    options.subject = match class(&strategy) {
        "" | "TopicNameStrategy" => SubjectStrategy::Topic,
        "RecordNameStrategy" => SubjectStrategy::Record,
        "TopicRecordNameStrategy" => SubjectStrategy::TopicRecord,
        _ => return Err(unknown(&strategy)),
    };
    options.guid_in_header = match class(&serializer) {
        "" | "PrefixSchemaIdSerializer" => false,
        // The converter of a header cannot put the id into a further header.
        "HeaderSchemaIdSerializer" if role != Role::Header => true,
        _ => return Err(unknown(&serializer)),
    };
    // The first setting that applies wins. `use.schema.id` is off with its default of -1.
    options.selection = match config.integer("use.schema.id").and_then(|id| i32::try_from(id).ok()) {
        _ if config.flag("auto.register.schemas") => Selection::AutoRegister,
        Some(id @ 0..) => Selection::Id(id),
        _ if config.flag("use.latest.version") => Selection::Latest,
        _ => Selection::Lookup,
    };
    options.normalize = config.flag("normalize.schemas");
    let seconds = config.count("latest.cache.ttl.sec");
    // Without a positive time, the latest version is cached for ever.
    options.latest_lifetime = (seconds > 0).then(|| Duration::from_secs(seconds as u64));
    Ok(options)
}
