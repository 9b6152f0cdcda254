//! Gets a role's credentials from the Security Token Service.

use reqwest::{RequestBuilder, Url};

use crate::environment::{client_for, read_token, send};
use crate::signature::{ALGORITHM, Signer, encode, header_names};
use crate::{Credentials, Environment, Error};

const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";
/// Characters of an error's message that are shown.
const MAX_MESSAGE_CHARS: usize = 400;

/// A role to assume.
pub(crate) struct Role {
    pub(crate) arn: String,
    /// It is part of the principal, which must not change when a connection re-authenticates.
    pub(crate) session_name: String,
    pub(crate) external_id: Option<String>,
    /// `None` is the global endpoint.
    pub(crate) region: Option<String>,
    pub(crate) uses_fips: bool,
}

impl Role {
    /// Calls AssumeRole, and returns the role's temporary credentials. The request is signed with `credentials` at the
    /// time `now_ms`, by AWS Signature Version 4. `environment` has the variables that can override the endpoint.
    pub(crate) async fn assume(
        &self,
        credentials: &Credentials,
        environment: &Environment,
        now_ms: i64,
    ) -> Result<Credentials, Error> {
        let url = self.endpoint(environment)?;
        let body = self.form("AssumeRole", self.external_id.as_deref().map(|id| ("ExternalId", id)));

        // Requests to the global endpoint are signed for us-east-1.
        let signer = Signer::new(credentials, "sts", self.region.as_deref().unwrap_or("us-east-1"), now_ms);
        // The signature requires the headers in the order of their names.
        let mut headers = vec![("content-type", FORM), ("host", url.authority()), ("x-amz-date", &signer.date)];
        // Only temporary credentials have a session token, and it is signed too.
        headers.extend(credentials.token.as_deref().map(|token| ("x-amz-security-token", token)));
        let no_query = "";
        let authorization = format!(
            "{ALGORITHM} Credential={}, SignedHeaders={}, Signature={}",
            signer.credential(),
            header_names(&headers),
            signer.sign("POST", no_query, &headers, &body)
        );

        let request = client_for(url.as_str()).await?.post(url.clone()).header("authorization", authorization);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.call(request.body(body), credentials.token.as_deref()).await
    }

    /// AssumeRoleWithWebIdentity, with the token in a file.
    /// The token authenticates the request, so it is not signed.
    pub(crate) async fn assume_with_token(&self, path: &str, environment: &Environment) -> Result<Credentials, Error> {
        let url = self.endpoint(environment)?;
        let token = read_token(path).await?;
        let body = self.form("AssumeRoleWithWebIdentity", Some(("WebIdentityToken", &token)));
        let request = client_for(url.as_str()).await?.post(url).header("content-type", FORM).body(body);
        self.call(request, Some(&token)).await
    }

    /// The URL of STS. Only the environment can name a host outside AWS, because the options are less trusted: they may
    /// come from the user who creates a mirror, which copies topics from another cluster.
    fn endpoint(&self, environment: &Environment) -> Result<Url, Error> {
        let service = if self.uses_fips { "sts-fips" } else { "sts" };
        let usual = match self.region.as_deref() {
            None if self.uses_fips => "https://sts-fips.us-east-1.amazonaws.com".to_owned(),
            None => "https://sts.amazonaws.com".to_owned(),
            // The usual endpoints of GovCloud are its FIPS endpoints.
            Some(region) if region.starts_with("us-gov-") => format!("https://sts.{region}.amazonaws.com"),
            Some(region) if region.starts_with("cn-") => format!("https://{service}.{region}.amazonaws.com.cn"),
            Some(region) => format!("https://{service}.{region}.amazonaws.com"),
        };
        let url = environment.get("AWS_ENDPOINT_URL_STS").or_else(|| environment.get("AWS_ENDPOINT_URL"));
        Url::parse(url.unwrap_or(&usual)).map_err(|error| {
            Error::permanent(format!("the URL of AWS STS is invalid ({error}): check AWS_ENDPOINT_URL_STS"))
        })
    }

    /// The form-encoded body of a request. `extra` is one further parameter of this action.
    fn form(&self, action: &str, extra: Option<(&str, &str)>) -> String {
        let mut form = vec![("Action", action), ("Version", "2011-06-15")];
        form.extend([("RoleArn", self.arn.as_str()), ("RoleSessionName", &self.session_name)]);
        form.extend(extra);
        encode(&form)
    }

    /// Sends a request to STS, and parses the credentials or the error. `secret` is a token in the request, which STS
    /// may repeat in an error and which is masked there.
    async fn call(&self, request: RequestBuilder, secret: Option<&str>) -> Result<Credentials, Error> {
        let (status, body) = send("AWS STS", request).await?;
        if status.is_success() {
            // The second argument is the name of the element that has the session token.
            return Credentials::temporary(|name| element(&body, name), "SessionToken")
                .ok_or_else(|| Error::retriable("the response of AWS STS has no credentials"));
        }

        let body = secret.map_or_else(|| body.clone(), |secret| body.replace(secret, "[hidden]"));
        let code = element(&body, "Code").unwrap_or_default();
        // Further lines repeat the request.
        let line = element(&body, "Message").and_then(|message| message.lines().next()).unwrap_or_default();
        let cause = if code.is_empty() && line.is_empty() { String::new() } else { format!(", {code}: {line}") };
        let cause: String = cause.chars().filter(|character| !character.is_control()).take(MAX_MESSAGE_CHARS).collect();

        // A retry can succeed after `ExpiredToken` because it gets the token again. `IDPCommunicationError` means that
        // STS could not reach the identity provider.
        let is_transient =
            ["Throttling", "ExpiredToken", "IDPCommunicationError"].iter().any(|prefix| code.starts_with(prefix));
        Err(Error {
            message: format!("AWS STS did not grant the role {} (HTTP {}{cause})", self.arn, status.as_u16()),
            is_retriable: is_transient || status.is_server_error() || status.as_u16() == 429,
        })
    }
}

/// The text of the first element with this name. Keys and tokens have no characters that XML escapes.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}
