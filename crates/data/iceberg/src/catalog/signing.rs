//! AWS Signature Version 4 for the REST catalogs of Glue and S3 Tables.

use bucket_client::StoreConfig;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;

use crate::{Error, Result};

/// Signs requests with the credentials of an S3 store.
pub struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

impl Signer {
    /// `store` supplies the credentials. Without static keys in it, they come from the environment's variables and then
    /// from the machine's IAM role, as for the store itself. `service` and `region` are those in the signature's scope,
    /// such as `glue`. Without `region`, the store's applies.
    pub fn new(store: &StoreConfig, service: &str, region: Option<&str>) -> Result<Signer> {
        let mut builder = AmazonS3Builder::from_env();
        if let (Some(id), Some(secret)) = (&store.access_key_id, &store.secret_access_key) {
            // Static keys are not fetched over HTTPS, so the system's certificates need not be loaded.
            let options = ClientOptions::new().with_no_system_certificates(true);
            builder = AmazonS3Builder::new().with_client_options(options);
            builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            // This adds the session token if there is one.
            builder = store.session_token.iter().fold(builder, AmazonS3Builder::with_token);
        }
        let region = region.or(store.region.as_deref()).unwrap_or("us-east-1").to_owned();
        // The client is built only for its provider of credentials, and the builder requires a bucket's name.
        let client = builder.with_bucket_name("unused").with_region(&region).build().map_err(failed)?;
        Ok(Signer { credentials: client.credentials().clone(), service: service.to_owned(), region })
    }

    /// Adds the headers of the signature to a request with this body.
    pub(super) async fn sign(&self, request: &mut reqwest::Request, body: &[u8]) -> Result<()> {
        let credential = self.credentials.get_credential().await.map_err(failed)?;
        // The authorizer takes `object_store`'s type of request, so it signs a copy, whose headers are then copied
        // back.
        let mut copy = HttpRequest::new(body.to_vec().into());
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.url().as_str().parse().map_err(failed)?;
        *copy.headers_mut() = request.headers().clone();
        // `None` means that the body has no precomputed digest, so the authorizer hashes it.
        AwsAuthorizer::new(&credential, &self.service, &self.region).try_authorize(&mut copy, None).map_err(failed)?;
        *request.headers_mut() = copy.headers().clone();
        Ok(())
    }
}

fn failed(cause: impl std::fmt::Display) -> Error {
    Error::Catalog(format!("cannot sign a request to the catalog: {cause}"))
}
