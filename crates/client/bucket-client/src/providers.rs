//! Builds the client of the library `object_store` for each provider. Keys override the provider's environment
//! variables.

use std::str::FromStr;
use std::sync::Arc;

use config::{StoreConfig, StoreProvider};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::list::PaginatedListStore;
use object_store::local::LocalFileSystem;
use object_store::{ClientOptions, HeaderMap, HeaderValue, ObjectStore, RetryConfig};

use crate::error::{SET_CREDENTIALS, without_secrets};
use crate::federation::{self, Federation};
use crate::listing::Connector;
use crate::renewal::tolerant;
use crate::soft_delete::Settings;
use crate::{ErrorKind, Result, StoreError, http};

const GOOGLE_URL: &str = "https://storage.googleapis.com";
/// S3's canned ACL. The library has no such option, but it signs and sends default headers.
const ACL: &str = "acl";

/// The library's client for one set of credentials.
pub(crate) struct Provider {
    pub(crate) config: StoreConfig,
    pub(crate) objects: Arc<dyn ObjectStore>,
    /// The same client, for listings by page. `None` for a directory.
    pub(crate) bucket: Option<Arc<dyn PaginatedListStore>>,
    pub(crate) options: ClientOptions,
    /// Where to read whether the bucket keeps deleted objects. `None` if the provider has no such settings.
    pub(crate) settings: Option<Settings>,
}

/// The values for `Provider::objects`, `Provider::bucket` and `Provider::settings`.
type Built = (Arc<dyn ObjectStore>, Option<Arc<dyn PaginatedListStore>>, Option<Settings>);

fn built(client: impl ObjectStore + PaginatedListStore, settings: Option<Settings>) -> Built {
    let client = Arc::new(client);
    (client.clone(), Some(client), settings)
}

/// Builds the client for the configured provider, without sending a request.
pub(crate) fn build(config: &StoreConfig) -> Result<Provider> {
    let retry = RetryConfig { max_retries: config.retries, retry_timeout: config.timeout, ..RetryConfig::default() };
    let mut client_options = ClientOptions::new().with_timeout(config.timeout);
    if let Some(acl) = config.options.get(ACL) {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-acl", HeaderValue::from_str(acl).map_err(|error| invalid(config, error))?);
        client_options = client_options.with_default_headers(headers);
    }
    if is_plain_http(config) {
        // The client would fail without a system trust store, which a minimal image lacks.
        client_options = client_options.with_allow_http(true).with_no_system_certificates(true);
    }

    let (objects, bucket, settings): Built = match config.provider {
        StoreProvider::S3 => s3(config, client_options.clone(), retry)?,
        StoreProvider::Azure => azure(config, client_options.clone(), retry)?,
        StoreProvider::Google => google(config, &client_options, retry)?,
        StoreProvider::File => (Arc::new(LocalFileSystem::new().with_fsync(true)), None, None),
        _ => return Err(invalid(config, "the provider is not supported")),
    };
    Ok(Provider { config: config.clone(), objects, bucket, options: client_options, settings })
}

fn s3(config: &StoreConfig, client: ClientOptions, retry: RetryConfig) -> Result<Built> {
    let failed = |error: object_store::Error| invalid(config, error);
    // The library's name of each option, with its configured value.
    let keys = [
        ("aws_endpoint_url_s3", &config.endpoint),
        ("region", &config.region),
        ("access_key_id", &config.access_key_id),
        ("secret_access_key", &config.secret_access_key),
        ("session_token", &config.session_token),
    ];
    // Some compatible stores lack bulk deletion.
    let builder = AmazonS3Builder::new().with_client_options(client).with_disable_bulk_delete(true);
    let builder = configure(builder, AmazonS3Builder::with_config, config, "aws_", &keys)?;

    let is_anonymous = builder.get_config_value(&AmazonS3ConfigKey::SkipSignature).as_deref() == Some("true");
    let has_key = builder.get_config_value(&AmazonS3ConfigKey::AccessKeyId).is_some();
    // Without a key, the library would use the credentials of this machine's role.
    if is_plain_http(config) && !has_key && !is_anonymous {
        return Err(invalid(config, "an http endpoint needs static keys").with_remedy(SET_CREDENTIALS));
    }

    let builder = builder.with_bucket_name(&config.bucket).with_retry(retry);
    // A first client is built only to get the source of credentials that the library chooses. `tolerant` wraps it, so
    // that a failed renewal falls back on the token that is still valid.
    let credentials = tolerant(builder.clone().build().map_err(failed)?.credentials());
    Ok(built(builder.with_credentials(credentials).with_http_connector(Connector).build().map_err(failed)?, None))
}

/// Builds the client for Azure, and says where the account's settings for deleted objects can be read.
fn azure(config: &StoreConfig, client: ClientOptions, retry: RetryConfig) -> Result<Built> {
    let failed = |error: object_store::Error| invalid(config, error);
    let keys = [
        ("endpoint", &config.endpoint),
        ("account_name", &config.access_key_id),
        ("access_key", &config.secret_access_key),
        ("sas_token", &config.session_token),
    ];
    let builder = MicrosoftAzureBuilder::new().with_client_options(client);
    let builder = configure(builder, MicrosoftAzureBuilder::with_config, config, "azure_", &keys)?;
    let builder = builder.with_container_name(&config.bucket).with_retry(retry);
    // As for S3, a first client only supplies the source of credentials for `tolerant`.
    let credentials = tolerant(builder.clone().build().map_err(failed)?.credentials());

    let value = |key| builder.get_config_value(&key);
    // The library chooses the URL of the emulator and of Microsoft Fabric itself, so their settings are not read.
    let is_special = [AzureConfigKey::UseEmulator, AzureConfigKey::UseFabricEndpoint]
        .into_iter()
        .any(|key| value(key).is_some_and(|text| text != "false"));
    let settings = value(AzureConfigKey::AccountName).filter(|_| !is_special).map(|account| {
        let url = value(AzureConfigKey::Endpoint).unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
        Settings::Azure { url, account, credentials: credentials.clone() }
    });
    Ok(built(builder.with_credentials(credentials).with_http_connector(Connector).build().map_err(failed)?, settings))
}

/// Builds the client for Google Cloud Storage. The returned `Settings` have the URL and the credentials with which to
/// read whether the bucket keeps deleted objects.
fn google(config: &StoreConfig, client: &ClientOptions, retry: RetryConfig) -> Result<Built> {
    let failed = |error: object_store::Error| invalid(config, error);
    // The library's name of each option, with its configured value.
    let keys = [
        ("base_url", &config.endpoint),
        ("service_account_key", &config.secret_access_key),
        ("bearer_token", &config.session_token),
    ];
    let unconfigured = GoogleCloudStorageBuilder::new().with_client_options(client.clone());
    let unconfigured = unconfigured.with_bucket_name(&config.bucket).with_retry(retry);
    let mut builder =
        configure(unconfigured.clone(), GoogleCloudStorageBuilder::with_config, config, "google_", &keys)?;
    // The bucket of the store's URL overrides one from the environment or the options.
    builder = builder.with_bucket_name(&config.bucket);

    // `find` returns the credential file if it is for workload identity federation, which exchanges another provider's
    // token for Google's. This crate implements that itself, in `Federation`, with its own HTTP client.
    let credentials: GcpCredentialProvider = match federation::find(&builder, config.uses_environment) {
        Some(file) => {
            // The library would fail to parse the file as a service account's key, so the builder is configured again
            // without it. The bucket is skipped too, so that it stays that of the URL.
            let set = |builder: GoogleCloudStorageBuilder, key: GoogleConfigKey, value: String| match key {
                GoogleConfigKey::ServiceAccount | GoogleConfigKey::ServiceAccountKey | GoogleConfigKey::Bucket => {
                    builder
                }
                _ => builder.with_config(key, value),
            };
            builder = configure(unconfigured, set, config, "google_", &keys)?;
            let client = http::connect(config, client).map_err(failed)?;
            Arc::new(Federation::new(file, client).map_err(|error| invalid(config, error))?)
        }
        // A first client is built only to get the source of credentials that the library chooses.
        None => builder.clone().build().map_err(failed)?.credentials().clone(),
    };

    // With `tolerant`, a failed or slow renewal falls back on the last token.
    let credentials = tolerant(&credentials);
    let url = builder.get_config_value(&GoogleConfigKey::BaseUrl).unwrap_or_else(|| GOOGLE_URL.to_owned());
    let settings = Settings::Google { url, credentials: credentials.clone() };
    Ok(built(
        builder.with_credentials(credentials).with_http_connector(Connector).build().map_err(failed)?,
        Some(settings),
    ))
}

/// Applies the environment variables that begin with `prefix`, then `keys`, then the options.
/// A later value overrides an earlier one. `set` is the builder's method that applies one option.
fn configure<B, K: FromStr>(
    mut builder: B,
    set: fn(B, K, String) -> B,
    config: &StoreConfig,
    prefix: &str,
    keys: &[(&str, &Option<String>)],
) -> Result<B> {
    for (name, value) in std::env::vars_os().filter(|_| config.uses_environment) {
        let name = name.to_string_lossy().to_ascii_lowercase();
        // Azure names its managed identity endpoint in `IDENTITY_ENDPOINT`, without the prefix. A variable that is no
        // option of the provider is skipped, whereas an unknown key or option is an error below.
        if (name.starts_with(prefix) || name == "identity_endpoint")
            && let (Ok(key), Some(value)) = (name.parse(), value.to_str())
        {
            builder = set(builder, key, value.trim().to_owned());
        }
    }

    let keys = keys.iter().filter_map(|&(name, value)| Some((name, value.as_ref()?)));
    let options = config.options.iter().map(|(name, value)| (name.as_str(), value)).filter(|(name, _)| *name != ACL);
    for (name, value) in keys.chain(options) {
        let key = name.parse().map_err(|_| invalid(config, format!("this provider has no option `{name}`")))?;
        builder = set(builder, key, value.clone());
    }
    Ok(builder)
}

fn is_plain_http(config: &StoreConfig) -> bool {
    config.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"))
}

pub(crate) fn invalid(config: &StoreConfig, cause: impl ToString) -> StoreError {
    let problem = format!("cannot use {}: {}", config.url, without_secrets(config, cause.to_string()));
    StoreError::new(ErrorKind::Misconfigured, problem).with_remedy("correct the vltava.store.* keys")
}
