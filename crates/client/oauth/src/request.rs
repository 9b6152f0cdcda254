//! `TokenRequest`: what a client posts to a token endpoint (RFC 6749 §4, RFC 7523).

use crate::field::Unavailable;
use crate::tokens::in_form;
use crate::{ClientCredentials, Field};

pub(crate) const CLIENT_CREDENTIALS: &str = "client_credentials";
pub(crate) const JWT_CLIENT_ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
const JWT_BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// The fields of a request, and the credentials of its Authorization header.
#[derive(Clone, Debug)]
pub struct TokenRequest {
    pub(crate) client: Option<ClientCredentials>,
    fields: Vec<(&'static str, Field)>,
}

/// One request with its values filled in.
pub(crate) struct Form {
    pub(crate) authorization: Option<String>,
    pub(crate) body: String,
    /// The values that an error must not show.
    pub(crate) secrets: Vec<String>,
    /// Whether a field is an assertion, which decides the remedy that an error suggests.
    pub(crate) has_assertion: bool,
}

impl TokenRequest {
    pub(crate) fn new(grant_type: &str) -> TokenRequest {
        TokenRequest { client: None, fields: Vec::new() }.text("grant_type", Some(grant_type))
    }

    /// The grant `client_credentials`, with a client secret.
    pub(crate) fn with_secret(client: &ClientCredentials) -> TokenRequest {
        let request = TokenRequest::new(CLIENT_CREDENTIALS).text("scope", client.scope.as_deref());
        TokenRequest { client: Some(client.clone()), ..request }
    }

    /// The grant `client_credentials`, with an assertion in place of a client secret (RFC 7523 §2.2).
    pub fn with_client_assertion(assertion: Field, client_id: Option<&str>, scope: Option<&str>) -> TokenRequest {
        TokenRequest::new(CLIENT_CREDENTIALS)
            .text("client_assertion_type", Some(JWT_CLIENT_ASSERTION))
            .field("client_assertion", assertion)
            .text("client_id", client_id)
            .text("scope", scope)
    }

    /// The grant `jwt-bearer` (RFC 7523 §2.1).
    pub fn jwt_bearer(assertion: Field, scope: Option<&str>) -> TokenRequest {
        TokenRequest::new(JWT_BEARER_GRANT).field("assertion", assertion).text("scope", scope)
    }

    pub(crate) fn field(mut self, name: &'static str, field: Field) -> TokenRequest {
        self.fields.push((name, field));
        self
    }

    /// Adds a field that is not a secret, if it has a value.
    pub(crate) fn text(mut self, name: &'static str, value: Option<&str>) -> TokenRequest {
        self.fields.extend(value.map(|value| (name, Field::Text(value.to_owned()))));
        self
    }

    /// Fills in the values for one attempt. A field is a fixed value, a token that is read from a file on each attempt,
    /// or an assertion, which is a JWT that is signed at `now_ms`. This fails if a field cannot get its value.
    pub(crate) async fn form(&self, now_ms: i64) -> Result<Form, Unavailable> {
        // The identity provider's error could quote the client secret as it is, or as in the Basic header. `basic` is
        // the Base64 of `id:secret`.
        let mut secrets: Vec<String> =
            self.client.iter().flat_map(|client| [client.basic(), client.secret.clone()]).collect();
        let mut pairs = Vec::new();
        for (name, field) in &self.fields {
            let value = field.value(now_ms).await?;
            // `in_form` applies the encoding of `application/x-www-form-urlencoded`.
            pairs.push(format!("{name}={}", in_form(&value)));
            // Only `Text` is public. All other fields hold credentials.
            if !matches!(field, Field::Text(_)) {
                secrets.push(value);
            }
        }
        Ok(Form {
            authorization: self.client.as_ref().map(|client| format!("Basic {}", client.basic())),
            body: pairs.join("&"),
            secrets,
            has_assertion: self.fields.iter().any(|(name, _)| name.ends_with("assertion")),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use runtime::Disk;

    use super::*;

    #[tokio::test]
    async fn assertion_file_is_read_for_each_request() {
        let disk = Disk::memory();
        disk.create_dir_all(Path::new("/")).unwrap();
        let path = Path::new("/token");
        let request = TokenRequest::jwt_bearer(Field::JwtFile(disk.clone(), path.into()), None);
        assert!(request.form(0).await.is_err_and(|missing| !missing.is_final));
        for signature in ["AAAA", "BBBB"] {
            let jwt = format!("eyJhbGciOiJSUzI1NiJ9.e30.{signature}");
            disk.write_replacing(path, format!("{jwt}\n").as_bytes()).unwrap();
            assert!(request.form(0).await.unwrap().body.ends_with(&format!("&assertion={jwt}")));
        }
    }
}
