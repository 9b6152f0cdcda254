//! Builds the library's client for each provider. Keys override the provider's environment variables.

use std::str::FromStr;
use std::sync::Arc;

use config::{StoreConfig, StoreProvider};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::{ClientOptions, HeaderMap, HeaderValue, ObjectStore, RetryConfig};

use crate::error::{SET_CREDENTIALS, without_secrets};
use crate::renewal::tolerant;
use crate::{ErrorKind, Result, StoreError};

const NO_FEDERATION: &str = "Google's workload identity federation files are not supported; use a service account's key, \
                             GKE's workload identity, or a token in vltava.store.session.token";
/// S3's canned ACL. The library has no such option, but it signs and sends default headers.
const ACL: &str = "acl";

pub(crate) fn build(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>> {
    let retry = RetryConfig { max_retries: config.retries, retry_timeout: config.timeout, ..RetryConfig::default() };
    let mut client = ClientOptions::new().with_timeout(config.timeout);
    if let Some(acl) = config.options.get(ACL) {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-acl", HeaderValue::from_str(acl).map_err(|error| invalid(config, error))?);
        client = client.with_default_headers(headers);
    }
    if is_plain_http(config) {
        // The client would fail without a system trust store, which a minimal image lacks.
        client = client.with_allow_http(true).with_no_system_certificates(true);
    }
    let failed = |error: object_store::Error| {
        let is_federated = error.to_string().contains("external_account");
        let error = invalid(config, error);
        if is_federated { error.with_remedy(NO_FEDERATION) } else { error }
    };
    let (id, secret, token) = (&config.access_key_id, &config.secret_access_key, &config.session_token);
    match config.provider {
        StoreProvider::S3 => {
            let keys = [
                ("aws_endpoint_url_s3", &config.endpoint),
                ("region", &config.region),
                ("access_key_id", id),
                ("secret_access_key", secret),
                ("session_token", token),
            ];
            // Some compatible stores lack bulk deletion.
            let builder = AmazonS3Builder::new().with_client_options(client).with_disable_bulk_delete(true);
            let builder = configure(builder, AmazonS3Builder::with_config, config, "aws_", &keys)?;
            let is_anonymous = builder.get_config_value(&AmazonS3ConfigKey::SkipSignature).as_deref() == Some("true");
            let has_key = builder.get_config_value(&AmazonS3ConfigKey::AccessKeyId).is_some();
            if is_plain_http(config) && !has_key && !is_anonymous {
                return Err(invalid(config, "an http endpoint needs static keys").with_remedy(SET_CREDENTIALS));
            }
            let builder = builder.with_bucket_name(&config.bucket).with_retry(retry);
            let credentials = tolerant(builder.clone().build().map_err(failed)?.credentials());
            Ok(Arc::new(builder.with_credentials(credentials).build().map_err(failed)?))
        }
        StoreProvider::Azure => {
            let keys =
                [("endpoint", &config.endpoint), ("account_name", id), ("access_key", secret), ("sas_token", token)];
            let builder = MicrosoftAzureBuilder::new().with_client_options(client);
            let builder = configure(builder, MicrosoftAzureBuilder::with_config, config, "azure_", &keys)?;
            let builder = builder.with_container_name(&config.bucket).with_retry(retry);
            let credentials = tolerant(builder.clone().build().map_err(failed)?.credentials());
            Ok(Arc::new(builder.with_credentials(credentials).build().map_err(failed)?))
        }
        StoreProvider::Google => {
            let keys = [("base_url", &config.endpoint), ("service_account_key", secret), ("bearer_token", token)];
            let builder = GoogleCloudStorageBuilder::new().with_client_options(client);
            let builder = configure(builder, GoogleCloudStorageBuilder::with_config, config, "google_", &keys)?;
            let builder = builder.with_bucket_name(&config.bucket).with_retry(retry);
            let credentials = tolerant(builder.clone().build().map_err(failed)?.credentials());
            Ok(Arc::new(builder.with_credentials(credentials).build().map_err(failed)?))
        }
        StoreProvider::File => Ok(Arc::new(LocalFileSystem::new().with_fsync(true))),
        _ => Err(invalid(config, "the provider is not supported")),
    }
}

/// Applies the environment variables that begin with `prefix`, then `keys`, then the options.
fn configure<B, K: FromStr>(
    mut builder: B,
    set: fn(B, K, String) -> B,
    config: &StoreConfig,
    prefix: &str,
    keys: &[(&str, &Option<String>)],
) -> Result<B> {
    for (name, value) in std::env::vars_os().filter(|_| config.uses_environment) {
        let name = name.to_string_lossy().to_ascii_lowercase();
        if (name.starts_with(prefix) || name == "identity_endpoint")
            && let (Ok(key), Some(value)) = (name.parse(), value.to_str())
        {
            builder = set(builder, key, value.trim().to_owned());
        }
    }
    let keys = keys.iter().filter_map(|&(name, value)| Some((name, value.as_ref()?)));
    let options = config.options.iter().map(|(name, value)| (name.as_str(), value)).filter(|it| it.0 != ACL);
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
