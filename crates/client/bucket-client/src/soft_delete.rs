//! Reads whether a Google bucket or an Azure account keeps deleted objects. No request for an object shows that.
//! Such objects still cost money, so the store's `cost_warnings` reports these settings.

use object_store::ClientOptions;
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider};
use object_store::gcp::GcpCredentialProvider;
use serde_json::Value;

use crate::StoreConfig;
use crate::http::{self, Failure};

/// Where the settings are.
#[derive(Clone)]
pub(crate) enum Settings {
    Google { url: String, credentials: GcpCredentialProvider },
    Azure { url: String, account: String, credentials: AzureCredentialProvider },
}

/// The data that the bucket keeps after a deletion.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Kept {
    pub(crate) deleted_objects: bool,
    pub(crate) versions: bool,
}

impl Settings {
    /// Requests the settings from the provider. That needs a permission that nodes often lack.
    pub(crate) async fn read(&self, config: &StoreConfig, options: &ClientOptions) -> Result<Kept, Failure> {
        let client = http::connect(config, options)?;
        // A request without a body is a GET.
        let no_body = None;
        match self {
            Settings::Google { url, credentials } => {
                let url = format!("{url}/storage/v1/b/{}?fields=softDeletePolicy,versioning", config.bucket);
                let bearer = format!("Bearer {}", credentials.get_credential().await?.bearer);
                let request = http::request(&url, &[("authorization", &bearer)], no_body)?;
                let bucket: Value = serde_json::from_str(&http::send(&client, request).await?)?;
                // Google encodes the number as a string. A retention of 0, or none, means that soft delete is off.
                let seconds = bucket["softDeletePolicy"]["retentionDurationSeconds"].as_str().unwrap_or("0");
                Ok(Kept { deleted_objects: seconds != "0", versions: bucket["versioning"]["enabled"] == true })
            }
            Settings::Azure { url, account, credentials } => {
                let mut request = http::request(&format!("{url}/?restype=service&comp=properties"), &[], no_body)?;
                let credential = credentials.get_credential().await?;
                AzureAuthorizer::new(&credential, account).try_authorize(&mut request)?;
                let properties = http::send(&client, request).await?;
                // The response is XML with several `Enabled` elements, so only the text inside this policy is searched.
                let rest = properties.split_once("<DeleteRetentionPolicy>").unwrap_or_default().1;
                let policy = rest.split_once("</DeleteRetentionPolicy>").unwrap_or_default().0;
                // Versioning is not read here. On Azure, `cost_warnings` detects it by the version id of a write.
                Ok(Kept { deleted_objects: policy.contains("<Enabled>true"), versions: false })
            }
        }
    }
}
