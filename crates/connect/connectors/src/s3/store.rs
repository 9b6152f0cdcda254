//! The client of the bucket.

use std::time::Duration;

use bucket_client::{ErrorKind, StoreConfig, StoreError, StoreProvider};
use bytes::Bytes;
use connect_api::{Config, ConfigError, Error, Result};
use reqwest::Url;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

/// The limit on one upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The limit on the request that checks a configuration.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A finished object.
pub(super) struct Object {
    pub name: String,
    pub content: Vec<Bytes>,
    pub first_offset: i64,
    pub last_offset: i64,
    pub records: usize,
}

/// What the bucket has under an upload's name.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Existing {
    Nothing,
    Same,
    Other,
    /// The sink may not read the object. Without `s3:ListBucket`, a missing object looks the same.
    Unreadable,
}

pub(super) struct Store {
    client: bucket_client::Store,
    writes_tags: bool,
    /// The empty object with which [`Store::has_conditional_writes`] tests the store. `None` for AWS.
    probe: Option<String>,
    has_conditional_writes: OnceCell<bool>,
}

impl Store {
    pub(super) fn new(config: &Config) -> Result<Store, ConfigError> {
        let client = client(config, config.count("s3.part.retries"), UPLOAD_TIMEOUT)?;
        // Hive, Spark and Athena skip a name with a leading underscore.
        let probe = format!("{}/_vltava-write-check", config.text("topics.dir").trim_matches('/'));
        Ok(Store {
            client,
            writes_tags: config.flag("s3.object.tagging"),
            probe: config.get("store.url").map(|_| probe),
            has_conditional_writes: OnceCell::new(),
        })
    }

    /// Finds a wrong address, bucket or key by listing an unused prefix. The sink needs no permission to list.
    pub(super) async fn check(config: &Config) -> Result<(), ConfigError> {
        let retries = 0;
        let client = client(config, retries, CHECK_TIMEOUT)?;
        // With the worker's own AWS credentials, no request is sent.
        if config.get("store.url").or(config.get("aws.access.key.id")).is_none() {
            return Ok(());
        }

        let Err(error) = client.list_directories("vltava-configuration-check").await else { return Ok(()) };
        // Each entry has an error code of S3, the key that is at fault, and the message.
        let known = [
            ("NoSuchBucket", "s3.bucket.name", "the bucket does not exist; create it first"),
            ("InvalidAccessKeyId", "aws.access.key.id", "the store does not know this access key"),
            ("SignatureDoesNotMatch", "aws.secret.access.key", "the secret key does not match the access key"),
            ("AuthorizationHeaderMalformed", "s3.region", "the bucket is in another region"),
        ];
        match known.iter().find(|(code, ..)| error.code() == *code) {
            Some((_, key, message)) => Err(ConfigError::new(*key, message)),
            // The bucket was reached, and only the permission to list is missing.
            None if error.code() == "AccessDenied" => Ok(()),
            None => {
                let key = if config.get("store.url").is_some() { "store.url" } else { "s3.region" };
                Err(ConfigError::new(key, format!("cannot reach the bucket: {}", error.problem())))
            }
        }
    }

    pub(super) async fn put(&self, object: &Object) -> Result<()> {
        self.client.put_tagged(key(&object.name), object.content.clone(), &self.tags(object)).await.map_err(failure)
    }

    /// Writes with `If-None-Match`. Returns false if an object has the name.
    pub(super) async fn create(&self, object: &Object) -> Result<bool> {
        match self.client.create_tagged(key(&object.name), object.content.clone(), &self.tags(object)).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            outcome => outcome.map(|()| true).map_err(failure),
        }
    }

    fn tags(&self, object: &Object) -> Vec<(&'static str, String)> {
        if !self.writes_tags {
            return Vec::new();
        }
        vec![
            ("startOffset", object.first_offset.to_string()),
            ("endOffset", object.last_offset.to_string()),
            ("recordCount", object.records.to_string()),
        ]
    }

    /// Whether the store honors `If-None-Match`. Some stores reject it, and some ignore it. AWS supports it, and any
    /// other store is tested once.
    pub(super) async fn has_conditional_writes(&self) -> Result<bool> {
        let Some(name) = self.probe.as_deref().map(key) else { return Ok(true) };
        // The first write makes sure that the empty object exists, so the conditional write must fail with
        // `AlreadyExists`.
        let test = async || {
            self.client.put_tagged(name, Vec::new(), &[]).await.map_err(failure)?;
            match self.client.create_tagged(name, Vec::new(), &[]).await {
                // An outage says nothing about support, so its error is returned and a later call tests again.
                Err(error) if error.kind() == ErrorKind::Unavailable && error.code() != "NotImplemented" => {
                    Err(failure(error))
                }
                outcome => Ok(outcome.is_err_and(|error| error.kind() == ErrorKind::AlreadyExists)),
            }
        };
        self.has_conditional_writes.get_or_try_init(test).await.copied()
    }

    /// Compares the object with the one that the bucket has under its name.
    pub(super) async fn existing(&self, Object { name, content, .. }: &Object) -> Result<Existing> {
        let length: usize = content.iter().map(Bytes::len).sum();
        match self.client.get(key(name), length as u64).await {
            Ok(stored) if stored.iter().eq(content.iter().flatten()) => Ok(Existing::Same),
            Ok(_) => Ok(Existing::Other),
            Err(error) => match error.kind() {
                ErrorKind::NotFound => Ok(Existing::Nothing),
                // `get` reports an object that exceeds the given length as corrupt. A longer object has other content.
                ErrorKind::Corrupt => Ok(Existing::Other),
                ErrorKind::Unavailable => Err(failure(error)),
                _ => Ok(Existing::Unreadable),
            },
        }
    }
}

/// The S3 key for an object's name, which has no leading `/`.
fn key(name: &str) -> &str {
    name.strip_prefix('/').unwrap_or(name)
}

/// Converts the client's error, which is retriable if the store is unavailable. Its remedy would name a broker's
/// configuration keys instead of the connector's, so only the problem is reported.
#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn failure(error: StoreError) -> Error {
    match error.kind() {
        ErrorKind::Unavailable => Error::retriable(error.problem()),
        _ => Error::failed(error.problem()),
    }
}

/// Builds the client of the configured bucket. `retries` and `timeout` apply to each request.
fn client(config: &Config, retries: usize, timeout: Duration) -> Result<bucket_client::Store, ConfigError> {
    let no_prefix = "";
    let mut store = StoreConfig::new(StoreProvider::S3, host_part(config, "s3.bucket.name")?, no_prefix);
    store.retries = retries;
    store.timeout = timeout;
    set_credentials(&mut store, config)?;
    store.region = Some(host_part(config, "s3.region")?.to_owned());

    // Virtual-hosted addressing has the bucket in the host name instead of the path.
    let is_virtual = !config.flag("s3.path.style.access.enabled");
    if let Some(mut url) = url(config, "store.url")? {
        if is_virtual {
            let host = format!("{}.{}", store.bucket, url.host_str().unwrap_or_default());
            // An IP address cannot take the bucket's name in front of it.
            let invalid = |_| ConfigError::new("s3.path.style.access.enabled", "set it to true for this store.url");
            url.set_host(Some(&host)).map_err(invalid)?;
        }
        store.endpoint = Some(url.as_str().trim_end_matches('/').to_owned());
    }

    let proxy = url(config, "s3.proxy.url")?;
    // `private` is S3's default, so it is not sent.
    let acl = config.get("s3.acl.canned").filter(|acl| *acl != "private");
    // These are options of the `object_store` crate. Those without a value are left out.
    let options = [
        ("virtual_hosted_style_request", Some(if is_virtual { "true" } else { "false" })),
        ("checksum_algorithm", config.flag("s3.send.digest").then_some("sha256")),
        ("proxy_url", proxy.as_ref().map(Url::as_str)),
        ("acl", acl.map(|acl| header_value("s3.acl.canned", acl)).transpose()?),
        ("server_side_encryption", encryption(config)?),
        ("sse_kms_key_id", config.get("s3.sse.kms.key.id")),
        ("sse_customer_key_base64", config.get("s3.sse.customer.key")),
    ];
    store.options.extend(options.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));

    // On the worker's threads, so that large objects do not delay the uploads of a broker in the same process.
    bucket_client::Store::open_on(&store, Handle::current())
        .map_err(|error| ConfigError::new("s3.bucket.name", error.problem()))
}

/// The worker's own cloud credentials are used only for AWS, and never for a store that a configuration names.
fn set_credentials(store: &mut StoreConfig, config: &Config) -> Result<(), ConfigError> {
    store.uses_environment = false;
    match (config.get("aws.access.key.id"), config.get("aws.secret.access.key")) {
        (Some(id), Some(secret)) => {
            store.access_key_id = Some(header_value("aws.access.key.id", id)?.to_owned());
            store.secret_access_key = Some(secret.to_owned());
            if let Some(token) = config.get("aws.session.token") {
                store.session_token = Some(header_value("aws.session.token", token)?.to_owned());
            }
        }
        (Some(_), None) => return Err(ConfigError::new("aws.secret.access.key", "aws.access.key.id needs this key")),
        (None, Some(_)) => return Err(ConfigError::new("aws.access.key.id", "aws.secret.access.key needs this key")),
        // Without keys, requests to a `store.url` are anonymous.
        (None, None) if config.get("store.url").is_some() => {
            store.options.insert("skip_signature".to_owned(), "true".to_owned());
        }
        (None, None) if config.get("s3.proxy.url").is_some() => {
            return Err(ConfigError::new(
                "s3.proxy.url",
                "the worker's own credentials are not sent through this proxy; set aws.access.key.id, or HTTPS_PROXY",
            ));
        }
        (None, None) => store.uses_environment = true,
    }
    Ok(())
}

/// The client's name for the configured server-side encryption, or `None` without encryption.
fn encryption(config: &Config) -> Result<Option<&str>, ConfigError> {
    match (config.text("s3.ssea.name"), config.get("s3.sse.kms.key.id"), config.get("s3.sse.customer.key")) {
        ("", None, None) => Ok(None),
        ("AES256", None, Some(_)) => Ok(Some("sse-c")),
        (algorithm @ "aws:kms", Some(_), None) | (algorithm, None, None) => Ok(Some(algorithm)),
        _ => Err(ConfigError::new(
            "s3.ssea.name",
            "use `aws:kms` with s3.sse.kms.key.id, or `AES256` with s3.sse.customer.key",
        )),
    }
}

/// Checks the value of `key`, which is sent in an HTTP header.
fn header_value<'a>(key: &str, value: &'a str) -> Result<&'a str, ConfigError> {
    let is_valid = value.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then_some(value)
        .ok_or_else(|| ConfigError::new(key, "use only printable ASCII characters, without blanks"))
}

/// The value of `key`, checked because it becomes part of a host name.
fn host_part<'a>(config: &'a Config, key: &str) -> Result<&'a str, ConfigError> {
    let name = config.text(key);
    let is_valid = name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_valid.then_some(name).ok_or_else(|| ConfigError::new(key, "use only letters, digits, `-`, `.` and `_`"))
}

/// The URL in `key`, if that is set. Its default scheme is https.
fn url(config: &Config, key: &str) -> Result<Option<Url>, ConfigError> {
    let Some(text) = config.get(key) else { return Ok(None) };
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https") && url.password().or(url.query()).or(url.fragment()).is_none()
    };
    let url = url.ok().filter(is_plain);
    url.map(Some).ok_or_else(|| ConfigError::new(key, "use an http or https URL without a password or a query"))
}
