//! Translates the `rsm.config.*` keys of Aiven's tiered storage plug-in, and rejects layouts that Vltava cannot read.

use super::{Pairs, SECRET, StoreConfig, StoreProvider, value};
use crate::error::ConfigError;
use crate::key::Scope;

/// The remote storage manager whose objects Vltava reads and writes.
pub const AIVEN_STORAGE_MANAGER: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const STORAGE_MANAGER: &str = "remote.log.storage.manager.class.name";
const METADATA_MANAGER: &str = "remote.log.metadata.manager.class.name";
const BACKEND: &str = "storage.backend.class";

/// The keys that have an effect. The others tune the plug-in's caches, threads and uploads.
const TRANSLATED: &[&str] = &[
    BACKEND,
    "key.prefix",
    "storage.root",
    "storage.s3.bucket.name",
    "storage.s3.region",
    "storage.s3.endpoint.url",
    "storage.s3.path.style.access.enabled",
    "storage.aws.access.key.id",
    "storage.aws.secret.access.key",
    "storage.aws.session.token",
    "storage.aws.certificate.check.enabled",
    "storage.gcs.bucket.name",
    "storage.gcs.endpoint.url",
    "storage.gcs.credentials.default",
    "storage.gcs.credentials.json",
    "storage.gcs.credentials.path",
    "storage.azure.container.name",
    "storage.azure.account.name",
    "storage.azure.account.key",
    "storage.azure.sas.token",
    "storage.azure.endpoint.url",
    "storage.azure.connection.string",
];

/// A node's keys, read as the plug-in's. The methods take names without the plug-in's prefix.
struct PlugIn<'a>(&'a Pairs);

impl PlugIn<'_> {
    /// The full name of one of the plug-in's keys.
    fn key(&self, name: &str) -> String {
        format!("{}{name}", value(self.0, "remote.log.storage.manager.impl.prefix").unwrap_or("rsm.config."))
    }

    fn get(&self, name: &str) -> Option<String> {
        value(self.0, &self.key(name)).map(str::to_owned)
    }

    fn is(&self, name: &str, expected: &str) -> bool {
        self.get(name).is_some_and(|text| text.eq_ignore_ascii_case(expected))
    }

    fn reject<T>(&self, name: &str, reason: &str) -> Result<T, ConfigError> {
        Err(unsupported(self.0, &self.key(name), reason))
    }

    /// A store with the plug-in's `key.prefix`. `bucket_key` names the key that has the bucket, container or directory.
    fn location(&self, provider: StoreProvider, bucket_key: &str) -> Result<StoreConfig, ConfigError> {
        let bucket =
            self.get(bucket_key).ok_or_else(|| super::invalid(&self.key(bucket_key), "", "set for this backend"))?;
        Ok(StoreConfig::new(provider, &bucket, &self.get("key.prefix").unwrap_or_default()))
    }

    /// Translates the keys of the S3 backend. The names in `store.options` are those of the `object_store` crate.
    fn s3(&self) -> Result<StoreConfig, ConfigError> {
        let mut store = self.location(StoreProvider::S3, "storage.s3.bucket.name")?;
        store.region = self.get("storage.s3.region");
        store.endpoint = self.get("storage.s3.endpoint.url");
        store.access_key_id = self.get("storage.aws.access.key.id");
        store.secret_access_key = self.get("storage.aws.secret.access.key");
        store.session_token = self.get("storage.aws.session.token");

        // Vltava does not read the plug-in's credentials file. So `SECRET` (`vltava.store.secret.access.key`) must be
        // set. The `vltava.store.*` keys override the plug-in's.
        if self.get("storage.aws.credentials.file").is_some() && value(self.0, SECRET).is_none() {
            let remedy = "set vltava.store.access.key.id and vltava.store.secret.access.key";
            return self.reject("storage.aws.credentials.file", remedy);
        }
        if self.is("storage.aws.certificate.check.enabled", "false") {
            store.options.insert("allow_invalid_certificates".to_owned(), "true".to_owned());
        }

        // Without path-style access, the bucket becomes part of the endpoint's host name. Like the AWS SDK, use a path
        // anyway if the host is an IP address, which is assumed unless it starts with a letter. An endpoint in
        // `vltava.store.endpoint` is used as it is.
        if self.is("storage.s3.path.style.access.enabled", "false")
            && let Some((scheme, host)) = store.endpoint.as_ref().and_then(|url| url.split_once("://"))
            && host.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && value(self.0, super::ENDPOINT).is_none()
        {
            store.endpoint = Some(format!("{scheme}://{}.{host}", store.bucket));
            store.options.insert("virtual_hosted_style_request".to_owned(), "true".to_owned());
        }
        Ok(store)
    }

    /// Translates the keys of the GCS backend. For Google, `secret_access_key` holds a service account's key as JSON.
    fn google(&self) -> Result<StoreConfig, ConfigError> {
        let mut store = self.location(StoreProvider::Google, "storage.gcs.bucket.name")?;
        store.endpoint = self.get("storage.gcs.endpoint.url");
        store.secret_access_key = self.get("storage.gcs.credentials.json");
        let path = self.get("storage.gcs.credentials.path");
        store.options.extend(path.map(|path| ("application_credentials".to_owned(), path)));
        Ok(store)
    }

    /// Translates the keys of the Azure backend. A separate key takes precedence over a field of the connection string.
    fn azure(&self) -> Result<StoreConfig, ConfigError> {
        let mut store = self.location(StoreProvider::Azure, "storage.azure.container.name")?;
        let connection = self.get("storage.azure.connection.string").unwrap_or_default();
        let field = |name: &str| {
            let mut fields = connection.split(';').filter_map(|field| field.trim().split_once('='));
            fields.find(|field| field.0.eq_ignore_ascii_case(name)).map(|field| field.1.to_owned())
        };
        let by_suffix = || Some(format!("https://{}.blob.{}", field("AccountName")?, field("EndpointSuffix")?));
        store.endpoint = self.get("storage.azure.endpoint.url").or(field("BlobEndpoint")).or_else(by_suffix);
        // The account's name is also the first label of a host such as `account.blob.core.windows.net`.
        let account_in_host =
            store.endpoint.as_ref().and_then(|url| Some(url.split_once("://")?.1.split_once(".blob.")?.0));
        // For Azure, these three fields hold the account's name, its key and a SAS token.
        store.access_key_id =
            self.get("storage.azure.account.name").or(field("AccountName")).or(account_in_host.map(str::to_owned));
        store.secret_access_key = self.get("storage.azure.account.key").or(field("AccountKey"));
        store.session_token = self.get("storage.azure.sas.token").or(field("SharedAccessSignature"));
        Ok(store)
    }
}

/// Whether the keys enable tiered storage and name a remote storage manager, which need not be Aiven's.
fn has_plug_in(pairs: &Pairs) -> bool {
    let is_enabled =
        value(pairs, "remote.log.storage.system.enable").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    is_enabled && value(pairs, STORAGE_MANAGER).is_some()
}

/// Rejects plug-ins whose objects or metadata Vltava cannot read.
pub(super) fn check_format(pairs: &Pairs) -> Result<(), ConfigError> {
    if !has_plug_in(pairs) {
        return Ok(());
    }
    let plug_in = PlugIn(pairs);
    // The key's default is Kafka's manager that stores the metadata in `__remote_log_metadata`.
    let topic_based = crate::find(Scope::Broker, METADATA_MANAGER).and_then(|key| key.default_text());
    let (key, cause) = if value(pairs, STORAGE_MANAGER) != Some(AIVEN_STORAGE_MANAGER) {
        (STORAGE_MANAGER.to_owned(), "Vltava reads only the objects of Aiven's plug-in")
    } else if value(pairs, METADATA_MANAGER).is_some_and(|class| Some(class) != topic_based) {
        (METADATA_MANAGER.to_owned(), "Vltava reads segment metadata only from __remote_log_metadata")
    } else if plug_in.is("encryption.enabled", "true") {
        (plug_in.key("encryption.enabled"), "Vltava cannot read segments that the plug-in has encrypted")
    } else if plug_in.is("segment.format", "iceberg") {
        (plug_in.key("segment.format"), "Vltava cannot read segments that are stored as tables")
    } else {
        return Ok(());
    };
    Err(unsupported(pairs, &key, &format!("{cause}; copy the tiered topics to a new cluster instead")))
}

/// The store that the plug-in's keys describe. `None` if no plug-in is configured.
pub(super) fn translate(pairs: &Pairs) -> Result<Option<StoreConfig>, ConfigError> {
    if !has_plug_in(pairs) {
        return Ok(None);
    }
    check_format(pairs)?;
    let plug_in = PlugIn(pairs);
    if plug_in.get("storage.proxy.host").is_some() {
        return plug_in.reject("storage.proxy.host", "Vltava has no SOCKS5 client; use HTTPS_PROXY");
    }
    let store = match plug_in.get(BACKEND).unwrap_or_default().strip_prefix("io.aiven.kafka.tieredstorage.storage.") {
        Some("s3.S3Storage") => plug_in.s3(),
        Some("gcs.GcsStorage") => plug_in.google(),
        Some("azure.AzureBlobStorage") => plug_in.azure(),
        Some("filesystem.FileSystemStorage") => plug_in.location(StoreProvider::File, "storage.root"),
        _ => plug_in.reject(BACKEND, "set vltava.store.url to the location of the plug-in's objects"),
    };
    store.map(Some)
}

/// Whether the translation uses this key, so that it needs no warning that it has no effect.
pub(super) fn reads(pairs: &Pairs, key: &str) -> bool {
    key.strip_prefix(&PlugIn(pairs).key("")).is_some_and(|name| TRANSLATED.contains(&name))
}

fn unsupported(pairs: &Pairs, key: &str, reason: &str) -> ConfigError {
    let value = value(pairs, key).unwrap_or_default().to_owned();
    ConfigError::Unsupported { key: key.to_owned(), value, reason: reason.to_owned() }
}
