//! Google's workload identity federation: credential files of the type `external_account` (AIP-4117).
//!
//! ```text
//!  a file or a URL ─▶ subject token ─▶ token_url ─▶ access token ─▶ optionally, a service account's token
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::client::HttpClient;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use runtime::Disk;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::http::{self, Failure};

/// Starts the text of every error.
pub(crate) const FAILED: &str = "workload identity federation failed";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const DEFAULT_TOKEN_URL: &str = "https://sts.googleapis.com/v1/token";
/// Below the home directory. `gcloud` writes it.
const DEFAULT_FILE: &str = ".config/gcloud/application_default_credentials.json";
const MAX_FILE_BYTES: usize = 1 << 20;
const DEFAULT_LIFETIME_SECONDS: u64 = 3_600;
/// A token is renewed this long before it expires, as those of the `object_store` library are.
const MARGIN: Duration = Duration::from_secs(300);

/// The credential file that the library would use, if it is of this type.
/// The library is `object_store`. `uses_environment` allows the default file in the home directory. A file that
/// cannot be read or parsed gives `None`, which leaves the credentials to the library.
pub(crate) fn find(builder: &GoogleCloudStorageBuilder, uses_environment: bool) -> Option<Value> {
    let value = |key| builder.get_config_value(&key);
    // A configured bearer token takes precedence over any file.
    if value(GoogleConfigKey::BearerToken).is_some() {
        return None;
    }
    let read_file = || {
        let named = value(GoogleConfigKey::ServiceAccount).or_else(|| value(GoogleConfigKey::ApplicationCredentials));
        let default = || Some(Path::new(&std::env::var_os("HOME").filter(|_| uses_environment)?).join(DEFAULT_FILE));
        read(&named.map(PathBuf::from).or_else(default)?).ok()
    };
    // `ServiceAccountKey` holds a file's content, and the keys above hold its path.
    let text = value(GoogleConfigKey::ServiceAccountKey).or_else(read_file)?;
    serde_json::from_str(&text).ok().filter(|file: &Value| file["type"] == "external_account")
}

fn read(path: &Path) -> Result<String, Failure> {
    Ok(String::from_utf8(Disk::os().read_bounded(path, MAX_FILE_BYTES)?)?)
}

/// A text field of a JSON document.
fn field(document: &Value, name: &str) -> Result<String, Failure> {
    Ok(document[name].as_str().ok_or_else(|| format!("`{name}` is missing"))?.to_owned())
}

pub(crate) struct Federation {
    file: Value,
    client: HttpClient,
    /// The token, and when to renew it.
    token: Mutex<Option<(Instant, Arc<GcpCredential>)>>,
}

impl Federation {
    /// Fails if the credential file lacks a required field or has an unsupported source.
    pub(crate) fn new(file: Value, client: HttpClient) -> Result<Federation, Failure> {
        // The values are read again for each exchange. These calls only check that they exist.
        field(&file, "audience")?;
        field(&file, "subject_token_type")?;
        let source = &file["credential_source"];
        // `environment_id` marks an AWS source. Its `url` returns keys, which are no subject token.
        if !source["environment_id"].is_null() || !(source["file"].is_string() || source["url"].is_string()) {
            return Err("the federation file's credential_source must be a file or a URL with an OIDC or SAML token; for \
                        AWS, a program or a certificate, have an agent write such a file, or use a service account's key"
                .into());
        }
        Ok(Federation { file, client, token: Mutex::default() })
    }

    /// Reads the subject token, which another identity provider has issued to this workload. It is read for each
    /// renewal, because its issuer replaces it.
    async fn subject_token(&self) -> Result<String, Failure> {
        let source = &self.file["credential_source"];
        let text = if let Some(path) = source["file"].as_str() {
            read(Path::new(path))?
        } else {
            let headers = source["headers"].as_object().into_iter().flatten();
            let headers: Vec<_> = headers.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect();
            let no_body = None;
            http::send(&self.client, http::request(&field(source, "url")?, &headers, no_body)?).await?
        };

        // The source has either the token itself, or a JSON document with the token in a field that the file names.
        if source["format"]["type"] != "json" {
            return Ok(text.trim().to_owned());
        }
        field(&serde_json::from_str(&text)?, &field(&source["format"], "subject_token_field_name")?)
    }

    /// The body of an OAuth 2.0 token exchange (RFC 8693).
    fn exchange_form(&self, subject_token: &str) -> Result<String, Failure> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange")
            .append_pair("requested_token_type", "urn:ietf:params:oauth:token-type:access_token")
            .append_pair("audience", &field(&self.file, "audience")?)
            .append_pair("scope", SCOPE)
            .append_pair("subject_token_type", &field(&self.file, "subject_token_type")?)
            .append_pair("subject_token", subject_token);
        if let Some(project) = self.file["workforce_pool_user_project"].as_str() {
            form.append_pair("options", &json!({ "userProject": project }).to_string());
        }
        Ok(form.finish())
    }

    /// Returns an access token and its lifetime in seconds.
    async fn exchange(&self, subject_token: &str) -> Result<(String, u64), Failure> {
        let url = self.file["token_url"].as_str().unwrap_or(DEFAULT_TOKEN_URL);
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let request = http::request(url, &headers, Some(self.exchange_form(subject_token)?))?;
        let response: Value = serde_json::from_str(&http::send(&self.client, request).await?)?;
        Ok((field(&response, "access_token")?, response["expires_in"].as_u64().unwrap_or(DEFAULT_LIFETIME_SECONDS)))
    }

    /// Exchanges the federated access token for a service account's. Returns that token and its requested lifetime in
    /// seconds.
    async fn impersonate(&self, url: &str, token: &str) -> Result<(String, u64), Failure> {
        let seconds = self.file["service_account_impersonation"]["token_lifetime_seconds"].as_u64();
        let seconds = seconds.unwrap_or(DEFAULT_LIFETIME_SECONDS);
        let bearer = format!("Bearer {token}");
        let headers = [("content-type", "application/json"), ("authorization", bearer.as_str())];
        let body = json!({ "scope": [SCOPE], "lifetime": format!("{seconds}s") }).to_string();
        let request = http::request(url, &headers, Some(body))?;
        let response: Value = serde_json::from_str(&http::send(&self.client, request).await?)?;
        Ok((field(&response, "accessToken")?, seconds))
    }

    /// Returns a new access token and its lifetime in seconds. An error starts with the file's field for the failed
    /// step.
    async fn renew(&self) -> Result<(String, u64), String> {
        let subject_token = self.subject_token().await.map_err(|error| format!("credential_source: {error}"))?;
        let token = self.exchange(&subject_token).await.map_err(|error| format!("token_url: {error}"))?;
        let Some(url) = self.file["service_account_impersonation_url"].as_str() else { return Ok(token) };
        self.impersonate(url, &token.0).await.map_err(|error| format!("service_account_impersonation_url: {error}"))
    }
}

/// Shows no credential.
impl std::fmt::Debug for Federation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Federation").finish_non_exhaustive()
    }
}

impl CredentialProvider for Federation {
    type Credential = GcpCredential;

    // The signature that `async_trait` gives the library's method.
    fn get_credential<'s, 'f>(&'s self) -> BoxFuture<'f, object_store::Result<Arc<GcpCredential>>>
    where
        's: 'f,
        Self: 'f,
    {
        Box::pin(async move {
            // The lock is held during a renewal, so that concurrent requests share it.
            let mut token = self.token.lock().await;
            let began = Instant::now();
            if let Some((_, credential)) = token.as_ref().filter(|(renew_at, _)| began < *renew_at) {
                return Ok(credential.clone());
            }

            let failed =
                |cause| object_store::Error::Generic { store: "GCS", source: format!("{FAILED}: {cause}").into() };
            let (bearer, seconds) = self.renew().await.map_err(failed)?;
            // The cap keeps an absurd lifetime from overflowing the `Instant`.
            let lifetime = Duration::from_secs(seconds.min(u32::MAX.into()));
            let credential = Arc::new(GcpCredential { bearer });
            // The lifetime counts from before the request, which errs toward an early renewal. A token that lives less
            // than twice the margin is used for half of its lifetime, because the margin could leave no time at all.
            *token = Some((began + lifetime.saturating_sub(MARGIN).max(lifetime / 2), credential.clone()));
            Ok(credential)
        })
    }
}
