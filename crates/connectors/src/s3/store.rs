//! The client of the bucket.

use std::error::Error as _;
use std::time::Duration;

use connect_api::{Config, ConfigError, Error, Result};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::{ClientConfigKey, ClientOptions, ObjectStore, PutOptions, PutPayload, RetryConfig, TagSet};
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName};

/// The limit on one upload.
const UPLOAD_TIMEOUT: &str = "15 min";
/// The limit on the request that checks a configuration.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A finished object.
pub(super) struct Object {
    pub name: String,
    pub content: PutPayload,
    pub first_offset: i64,
    pub last_offset: i64,
    pub records: usize,
}

pub(super) struct Store {
    client: AmazonS3,
    writes_tags: bool,
}

impl Store {
    pub(super) fn new(config: &Config) -> Result<Store, ConfigError> {
        let client = client(config, config.count("s3.part.retries"))?;
        Ok(Store { client, writes_tags: config.flag("s3.object.tagging") })
    }

    /// Finds a wrong address, bucket or key by listing an unused prefix. The sink needs no permission to list.
    pub(super) async fn check(config: &Config) -> Result<(), ConfigError> {
        let client = client(config, 0)?;
        if config.get("store.url").or(config.get("aws.access.key.id")).is_none() {
            return Ok(());
        }
        let prefix = Path::from("vltava-configuration-check");
        let reason = match tokio::time::timeout(CHECK_TIMEOUT, client.list_with_delimiter(Some(&prefix))).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => describe(&error),
            Err(_) => format!("no response within {CHECK_TIMEOUT:?}"),
        };
        let known = [
            ("NoSuchBucket", "s3.bucket.name", "the bucket does not exist; create it first"),
            ("InvalidAccessKeyId", "aws.access.key.id", "the store does not know this access key"),
            ("SignatureDoesNotMatch", "aws.secret.access.key", "the secret key does not match the access key"),
            ("AuthorizationHeaderMalformed", "s3.region", "the bucket is in another region"),
        ];
        match known.iter().find(|(code, ..)| reason.contains(code)) {
            Some((_, key, message)) => Err(ConfigError::new(*key, message)),
            None if reason.contains("AccessDenied") => Ok(()),
            None => {
                let key = if config.get("store.url").is_some() { "store.url" } else { "s3.region" };
                Err(ConfigError::new(key, format!("cannot reach the bucket: {reason}")))
            }
        }
    }

    pub(super) async fn upload(&self, object: &Object) -> Result<()> {
        let mut tags = TagSet::default();
        if self.writes_tags {
            tags.push("startOffset", &object.first_offset.to_string());
            tags.push("endOffset", &object.last_offset.to_string());
            tags.push("recordCount", &object.records.to_string());
        }
        let path = Path::parse(&object.name).map_err(Error::failed)?;
        let options = PutOptions { tags, ..PutOptions::default() };
        let Err(error) = self.client.put_opts(&path, object.content.clone(), options).await else { return Ok(()) };
        let reason = describe(&error);
        let is_passing = matches!(error, object_store::Error::Generic { .. }) && !reason.contains("400 Bad Request");
        let message = format!("cannot upload {}: {reason}", object.name);
        Err(if is_passing { Error::retriable(message) } else { Error::failed(message) })
    }
}

/// The message with the innermost cause, which the library leaves out for connection errors.
fn describe(error: &object_store::Error) -> String {
    let text = error.to_string();
    let cause = std::iter::successors(error.source(), |cause| (*cause).source()).last().map(ToString::to_string);
    match cause.filter(|cause| !text.contains(cause)) {
        Some(cause) => format!("{text}: {cause}"),
        None => text,
    }
}

fn client(config: &Config, max_retries: usize) -> Result<AmazonS3, ConfigError> {
    let bucket = host_part(config, "s3.bucket.name")?;
    let is_virtual = !config.flag("s3.path.style.access.enabled");
    let mut builder = with_encryption(with_acl(with_credentials(config)?, config)?, config)?
        .with_bucket_name(bucket)
        .with_region(host_part(config, "s3.region")?)
        .with_virtual_hosted_style_request(is_virtual)
        .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), UPLOAD_TIMEOUT)
        .with_retry(RetryConfig { max_retries, ..RetryConfig::default() });
    if let Some(mut url) = url(config, "store.url")? {
        if is_virtual {
            let host = format!("{bucket}.{}", url.host_str().unwrap_or_default());
            let invalid = |_| ConfigError::new("s3.path.style.access.enabled", "set it to true for this store.url");
            url.set_host(Some(&host)).map_err(invalid)?;
        }
        builder = builder.with_endpoint(url.as_str().trim_end_matches('/'));
        if url.scheme() == "http" {
            // The client would fail without a system trust store, which a minimal image lacks.
            let no_roots = AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates);
            builder = builder.with_allow_http(true).with_config(no_roots, "true");
        }
    }
    if config.flag("s3.send.digest") {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if let Some(proxy) = url(config, "s3.proxy.url")? {
        builder = builder.with_proxy_url(proxy);
    }
    builder.build().map_err(|error| ConfigError::new("s3.bucket.name", describe(&error)))
}

/// The worker's own cloud credentials are used only for AWS, and never for a store that a configuration names.
fn with_credentials(config: &Config) -> Result<AmazonS3Builder, ConfigError> {
    match (config.get("aws.access.key.id"), config.get("aws.secret.access.key")) {
        (Some(id), Some(secret)) => {
            let builder = AmazonS3Builder::new().with_access_key_id(header_value("aws.access.key.id", id)?);
            let builder = builder.with_secret_access_key(secret);
            Ok(match config.get("aws.session.token") {
                Some(token) => builder.with_token(header_value("aws.session.token", token)?),
                None => builder,
            })
        }
        (Some(_), None) => Err(ConfigError::new("aws.secret.access.key", "aws.access.key.id needs this key")),
        (None, Some(_)) => Err(ConfigError::new("aws.access.key.id", "aws.secret.access.key needs this key")),
        (None, None) if config.get("store.url").is_some() => Ok(AmazonS3Builder::new().with_skip_signature(true)),
        (None, None) if config.get("s3.proxy.url").is_some() => Err(ConfigError::new(
            "s3.proxy.url",
            "the worker's own credentials are not sent through this proxy; set aws.access.key.id, or HTTPS_PROXY",
        )),
        (None, None) => Ok(AmazonS3Builder::from_env()),
    }
}

/// The library has no option for ACLs, but it signs and sends default headers. `private` is S3's default.
fn with_acl(builder: AmazonS3Builder, config: &Config) -> Result<AmazonS3Builder, ConfigError> {
    let Some(acl) = config.get("s3.acl.canned").filter(|acl| *acl != "private") else { return Ok(builder) };
    let acl = acl.parse().map_err(|error| ConfigError::new("s3.acl.canned", error))?;
    let headers = HeaderMap::from_iter([(HeaderName::from_static("x-amz-acl"), acl)]);
    let mut options = ClientOptions::new().with_default_headers(headers);
    // These options replace the builder's, so they need those that it has read from variables such as AWS_PROXY_URL.
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if let Ok(key @ AmazonS3ConfigKey::Client(option)) = name.to_ascii_lowercase().parse()
            && let Some(value) = builder.get_config_value(&key)
        {
            options = options.with_config(option, value);
        }
    }
    Ok(builder.with_client_options(options))
}

fn with_encryption(builder: AmazonS3Builder, config: &Config) -> Result<AmazonS3Builder, ConfigError> {
    match (config.text("s3.ssea.name"), config.get("s3.sse.kms.key.id"), config.get("s3.sse.customer.key")) {
        ("", None, None) => Ok(builder),
        ("aws:kms", Some(key), None) => Ok(builder.with_sse_kms_encryption(key)),
        ("AES256", None, Some(key)) => Ok(builder.with_ssec_encryption(key)),
        (algorithm, None, None) => {
            let key = "aws_server_side_encryption".parse().map_err(|error| ConfigError::new("s3.ssea.name", error))?;
            Ok(builder.with_config(key, algorithm))
        }
        _ => Err(ConfigError::new(
            "s3.ssea.name",
            "use `aws:kms` with s3.sse.kms.key.id, or `AES256` with s3.sse.customer.key",
        )),
    }
}

fn header_value<'a>(key: &str, value: &'a str) -> Result<&'a str, ConfigError> {
    let is_valid = value.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then_some(value)
        .ok_or_else(|| ConfigError::new(key, "use only printable ASCII characters, without blanks"))
}

fn host_part<'a>(config: &'a Config, key: &str) -> Result<&'a str, ConfigError> {
    let name = config.text(key);
    let is_valid = name.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_valid.then_some(name).ok_or_else(|| ConfigError::new(key, "use only letters, digits, `-`, `.` and `_`"))
}

fn url(config: &Config, key: &str) -> Result<Option<Url>, ConfigError> {
    let Some(text) = config.get(key) else { return Ok(None) };
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https") && url.password().or(url.query()).or(url.fragment()).is_none()
    };
    let url = url.ok().filter(is_plain);
    url.map(Some).ok_or_else(|| ConfigError::new(key, "use an http or https URL without a password or a query"))
}
