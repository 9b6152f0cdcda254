//! The keys of the S3 sink, and the settings that they give.

use connect_api::KeyType::{Boolean, Class, Int, List, Long, Password, String as Text};
use connect_api::{Config, ConfigError, Key};

use super::format::Format;
use super::partitioner::Partitioner;

const AVRO_FORMAT: &str = "io.confluent.connect.s3.format.avro.AvroFormat";
const ENHANCED_AVRO: &str = "enhanced.avro.schema.support";
/// The schedule of a configuration without any rotation key.
const DEFAULT_SCHEDULE_MS: i64 = 60_000;
/// S3 accepts up to 5 GiB in one request, and a file is never larger than the budget.
const MAX_BUDGET_BYTES: i64 = 4 << 30;

/// Keys of Confluent's sink that would change the results, with the values that are supported.
pub(super) const UNSUPPORTED: &[(&str, &[&str])] = &[
    (ENHANCED_AVRO, &["false"]),
    ("hive.integration", &["false"]),
    ("s3.object.tagging.key.value.pairs", &[]),
    ("s3.schema.partition.affix.type", &["NONE"]),
    ("s3.proxy.user", &[]),
    ("storage.class", &["io.confluent.connect.s3.storage.S3Storage"]),
    (
        "s3.credentials.provider.class",
        &[
            "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
            "com.amazonaws.auth.EnvironmentVariableCredentialsProvider",
            "com.amazonaws.auth.WebIdentityTokenCredentialsProvider",
            "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider",
            "software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider",
            "software.amazon.awssdk.auth.credentials.WebIdentityTokenFileCredentialsProvider",
        ],
    ),
];

pub(super) fn keys() -> Vec<Key> {
    let mode = connector_support::inexact::key(&crate::features::S3_SINK_NAMES[1..]);
    [store_keys(), format_keys(), layout_keys(), rotation_keys(), vec![mode]].concat()
}

fn store_keys() -> Vec<Key> {
    vec![
        Key::new("s3.bucket.name", Text, "The bucket, which must exist.").required(),
        Key::new("s3.region", Text, "The bucket's region.").default("us-west-2"),
        Key::new("store.url", Text, "The URL of a store other than AWS, such as `http://localhost:9000`."),
        Key::new("s3.path.style.access.enabled", Boolean, "Whether the bucket is in the URL's path.").default("true"),
        Key::new("s3.proxy.url", Text, "The URL of an HTTP proxy."),
        Key::new("aws.access.key.id", Text, "The access key."),
        Key::new("aws.secret.access.key", Password, "The secret key."),
        Key::new("aws.session.token", Password, "The token of temporary credentials."),
        Key::new("s3.ssea.name", Text, "The algorithm of server-side encryption.").one_of(&["", "AES256", "aws:kms"]),
        Key::new("s3.sse.kms.key.id", Text, "The KMS key for `aws:kms`."),
        Key::new("s3.sse.customer.key", Password, "The customer's key for `AES256` (SSE-C), in base64."),
        Key::new("s3.acl.canned", Text, "The canned ACL of new objects.").one_of(&[
            "private",
            "public-read",
            "public-read-write",
            "authenticated-read",
            "aws-exec-read",
            "bucket-owner-read",
            "bucket-owner-full-control",
            "log-delivery-write",
        ]),
        Key::new("s3.object.tagging", Boolean, "Whether to tag objects with their offsets and record count.")
            .default("false"),
        Key::new("s3.send.digest", Boolean, "Whether uploads have a SHA-256 checksum, which Object Lock requires.")
            .default("false"),
        Key::new("s3.part.size", Text, "Not used.").ignored("each object is uploaded in one request"),
        Key::new("s3.part.retries", Int, "Retries of a request before the task backs off.")
            .within(0..=1000)
            .default("3"),
    ]
}

/// The keys for the content of objects. `Key::new` takes a name, a type and the help text. Values are trimmed unless
/// the key is `untrimmed`, which a separator needs because it may be white space.
fn format_keys() -> Vec<Key> {
    vec![
        Key::new(
            "format.class",
            Class,
            "The format of values: JsonFormat, AvroFormat, ParquetFormat or ByteArrayFormat.",
        )
        .required(),
        Key::new("s3.compression.type", Text, "The compression of JSON and ByteArray objects.")
            .one_of(&["none", "gzip"])
            .default("none"),
        Key::new("s3.compression.level", Int, "The level of gzip; -1 is its default.").within(-1..=9).default("-1"),
        Key::new("avro.codec", Text, "The compression of Avro blocks.")
            .one_of(&["null", "deflate", "snappy"])
            .default("null"),
        Key::new("parquet.codec", Text, "The compression of Parquet pages.")
            .one_of(&["none", "uncompressed", "snappy", "gzip", "zstd"])
            .default("snappy"),
        Key::new("json.decimal.format", Text, "How JSON objects contain decimals.")
            .one_of(&["BASE64", "NUMERIC"])
            .default("BASE64"),
        Key::new("format.bytearray.extension", Text, "The extension of ByteArray objects.").default(".bin"),
        Key::new(
            "format.bytearray.separator",
            Text,
            "The text after each ByteArray record, with escapes such as `\\n`.",
        )
        .default("\\n")
        .untrimmed(),
        Key::new("schema.compatibility", Text, "Which versions of a schema share an object.")
            .one_of(&["NONE", "BACKWARD", "FORWARD", "FULL"])
            .default("NONE"),
        Key::new("behavior.on.null.values", Text, "What happens to tombstones. `write` stores their keys.")
            .one_of(&["fail", "ignore", "write"])
            .default("fail"),
        Key::new("store.kafka.keys", Boolean, "Whether to write the keys to objects of their own.").default("false"),
        Key::new("keys.format.class", Class, "The format of keys.").default(AVRO_FORMAT),
        Key::new("store.kafka.headers", Boolean, "Whether to write the headers to objects of their own.")
            .default("false"),
        Key::new("headers.format.class", Class, "The format of headers.").default(AVRO_FORMAT),
    ]
}

fn layout_keys() -> Vec<Key> {
    vec![
        Key::new("topics.dir", Text, "The prefix of all objects.").default("topics"),
        Key::new("directory.delim", Text, "The delimiter of directories.").default("/"),
        Key::new("file.delim", Text, "The delimiter of topic, partition and offset in a name.").default("+"),
        Key::new("filename.offset.zero.pad.width", Int, "The least number of digits of the offset in a name.")
            .within(0..=40)
            .default("10"),
        Key::new("tombstone.encoded.partition", Text, "The directory of tombstones.").default("tombstone"),
        Key::new(
            "partitioner.class",
            Class,
            "Chooses the directory: the default, field, time-based, daily or hourly one.",
        )
        .default("io.confluent.connect.storage.partitioner.DefaultPartitioner"),
        Key::new("partition.field.name", List, "The fields of the FieldPartitioner."),
        Key::new("path.format", Text, "The directory of the TimeBasedPartitioner, as a date pattern."),
        Key::new("partition.duration.ms", Long, "The time that a directory of the TimeBasedPartitioner covers."),
        Key::new("locale", Text, "The language of month and day names, which must be English."),
        Key::new("timezone", Text, "The time zone of directories and of the schedule.").default("UTC"),
        Key::new("timestamp.extractor", Text, "The time of a record: Wallclock, Record or RecordField.")
            .default("Wallclock"),
        Key::new("timestamp.field", Text, "The field of the RecordField extractor.").default("timestamp"),
    ]
}

fn rotation_keys() -> Vec<Key> {
    vec![
        Key::new("flush.size", Int, "Uploads when a partition has buffered this many records.")
            .within(1..=i32::MAX.into()),
        Key::new(
            "rotate.interval.ms",
            Long,
            "Uploads before a record that is this much later than the first buffered one.",
        ),
        Key::new("rotate.schedule.interval.ms", Long, "Uploads at each multiple of this time after midnight."),
        Key::new("rotate.size.bytes", Long, "Uploads when a file has this many bytes before compression."),
        Key::new("buffer.memory.bytes", Long, "The memory budget that the connector's tasks on one worker share.")
            .within(1..=MAX_BUDGET_BYTES)
            .default("67108864"),
        connector_support::reused_offsets::key(),
    ]
}

/// An error for each key of `UNSUPPORTED` that has another value than the supported ones.
pub(super) fn unsupported(config: &Config) -> Vec<ConfigError> {
    let mut errors = crate::features::unsupported_keys(config, UNSUPPORTED);
    // `ENHANCED_AVRO` changes only the typed formats, which are Avro and Parquet.
    if Settings::new(config).is_ok_and(|settings| !settings.outputs.iter().any(|(_, format)| format.is_typed())) {
        errors.retain(|error| error.key != ENHANCED_AVRO);
    }
    errors
}

/// The keys of formats and partitioners that the configuration does not use.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let mentions = |key: &str, part: &str| config.text(key).to_lowercase().contains(part);
    let has_keys = config.flag("store.kafka.keys");
    let has_headers = config.flag("store.kafka.headers");
    let formats = [("format.class", true), ("keys.format.class", has_keys), ("headers.format.class", has_headers)];
    let writes = |format| formats.iter().any(|(key, is_used)| *is_used && mentions(key, format));
    let is_time_based = mentions("partitioner.class", "time");
    // Each rule has a key, whether that takes effect, and the key whose value decides this.
    let rules = [
        ("avro.codec", writes("avro"), "format.class"),
        ("parquet.codec", writes("parquet"), "format.class"),
        ("json.decimal.format", writes("json"), "format.class"),
        ("format.bytearray.extension", writes("byte"), "format.class"),
        ("format.bytearray.separator", writes("byte"), "format.class"),
        ("s3.compression.type", writes("json") || writes("byte"), "format.class"),
        ("keys.format.class", has_keys, "store.kafka.keys"),
        ("headers.format.class", has_headers, "store.kafka.headers"),
        ("partition.field.name", mentions("partitioner.class", "field"), "partitioner.class"),
        ("path.format", is_time_based, "partitioner.class"),
        ("partition.duration.ms", is_time_based, "partitioner.class"),
        ("timestamp.field", mentions("timestamp.extractor", "field"), "timestamp.extractor"),
    ];

    let unused = rules.into_iter().filter(|(_, is_used, _)| !is_used);
    unused.map(|(key, _, cause)| ConfigError::new(key, format!("this key has no effect with this `{cause}`"))).collect()
}

/// The part of a record that an object contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Values,
    Keys,
    Headers,
}

pub(super) struct Settings {
    /// A file is a set of records that are uploaded together. It becomes one object for each of these outputs.
    pub outputs: Vec<(Content, Format)>,
    pub partitioner: Partitioner,
    pub compatibility: Compatibility,
    pub tombstones: Tombstones,
    pub rotation: Rotation,
    pub file_delimiter: String,
    pub offset_digits: usize,
}

/// Which records with another version of a file's schema are written to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compatibility {
    None,
    Older,
    Newer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tombstones {
    Reject,
    Skip,
    Write,
}

pub(super) struct Rotation {
    pub records: Option<i64>,
    pub interval_ms: Option<i64>,
    pub schedule_ms: Option<i64>,
    pub bytes: Option<i64>,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Result<Settings, ConfigError> {
        let mut outputs = vec![(Content::Values, Format::new(config, "format.class")?)];
        if config.flag("store.kafka.keys") {
            outputs.push((Content::Keys, Format::new(config, "keys.format.class")?));
        }
        if config.flag("store.kafka.headers") {
            let format = Format::new(config, "headers.format.class")?;
            // The headers of a record are a list, which ByteArrayFormat cannot write.
            if matches!(format, Format::Bytes { .. }) {
                return Err(ConfigError::new("headers.format.class", "use JsonFormat, AvroFormat or ParquetFormat"));
            }
            outputs.push((Content::Headers, format));
        }

        let tombstones = match config.text("behavior.on.null.values") {
            "ignore" => Tombstones::Skip,
            // A tombstone has no value, so only the object with the keys can store it.
            "write" if config.flag("store.kafka.keys") => Tombstones::Write,
            "write" => return Err(ConfigError::new("behavior.on.null.values", "`write` needs store.kafka.keys=true")),
            _ => Tombstones::Reject,
        };
        // A backward compatible schema can hold the records of older versions, and a forward compatible one those of
        // newer versions.
        let compatibility = match config.text("schema.compatibility") {
            "BACKWARD" | "FULL" => Compatibility::Older,
            "FORWARD" => Compatibility::Newer,
            _ => Compatibility::None,
        };

        Ok(Settings {
            outputs,
            partitioner: Partitioner::new(config)?,
            compatibility,
            tombstones,
            rotation: Rotation::new(config),
            file_delimiter: name_part(config, "file.delim")?,
            offset_digits: config.count("filename.offset.zero.pad.width"),
        })
    }
}

impl Rotation {
    /// Reads the limits at which buffered records are uploaded. A value of 0 or less turns a limit off.
    fn new(config: &Config) -> Rotation {
        let positive = |key| config.integer(key).filter(|number| *number > 0);
        let records = positive("flush.size");
        let bytes = positive("rotate.size.bytes");
        let interval_ms = positive("rotate.interval.ms");
        // Without any limit, only the memory budget would cause an upload, so a default schedule applies.
        let fallback = records.or(bytes).or(interval_ms).is_none().then_some(DEFAULT_SCHEDULE_MS);
        Rotation { records, interval_ms, schedule_ms: positive("rotate.schedule.interval.ms").or(fallback), bytes }
    }
}

/// The value of a key that becomes part of an object's name, after the last directory.
pub(super) fn name_part(config: &Config, key: &str) -> Result<String, ConfigError> {
    match config.text(key) {
        // S3 limits the length of a name, and a `/` would start another directory.
        text if text.len() > 16 || text.contains(|letter: char| letter == '/' || letter.is_control()) => {
            Err(ConfigError::new(key, "use at most 16 characters, without `/` and control characters"))
        }
        text => Ok(text.to_owned()),
    }
}
