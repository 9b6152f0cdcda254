//! The credentials of this process, from the first source that is configured, in the order of AWS's library:
//! environment variables, a web identity token (EKS), a profile, the container's endpoint (ECS, EKS Pod Identity), and
//! the instance metadata service (EC2).
//!
//! A source that is configured and fails is an error. AWS's library would continue with another identity.

use reqwest::RequestBuilder;
use serde_json::Value;

use crate::environment::{client_for, read_token, send};
use crate::profile::Profile;
use crate::sts::Role;
use crate::{Credentials, Environment, Error};

/// The link-local address of the ECS agent's credentials endpoint.
const CONTAINER_HOST: &str = "http://169.254.170.2";
const METADATA_HOST: &str = "http://169.254.169.254";
const METADATA_SERVICE: &str = "the EC2 instance metadata service";
const REMEDY: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the instance, task or pod a role";

/// Gets credentials from the first configured source. `profile` is the login option `awsProfileName`. If it is set,
/// that profile is the only source.
pub(crate) async fn credentials(profile: Option<&str>, environment: &Environment) -> Result<Credentials, Error> {
    let get = |name| environment.get(name);
    if let Some(name) = profile {
        return Profile::read(profile, environment).await?.credentials()?.ok_or_else(|| {
            Error::permanent(format!(
                "~/.aws/credentials has no access key for the profile {name}: add one, or remove awsProfileName and {REMEDY}"
            ))
        });
    }

    if let Some((id, secret)) = get("AWS_ACCESS_KEY_ID").zip(get("AWS_SECRET_ACCESS_KEY")) {
        return Ok(Credentials::new(id, secret, get("AWS_SESSION_TOKEN")));
    }

    if let Some((arn, token_file)) = get("AWS_ROLE_ARN").zip(get("AWS_WEB_IDENTITY_TOKEN_FILE")) {
        let role = Role {
            arn: arn.to_owned(),
            session_name: get("AWS_ROLE_SESSION_NAME").unwrap_or("vltava").to_owned(),
            external_id: None,
            region: environment.region().map(str::to_owned),
            uses_fips: get("AWS_USE_FIPS_ENDPOINT") == Some("true"),
        };
        return role.assume_with_token(token_file, environment).await;
    }

    // Without a name, `Profile::read` uses `AWS_PROFILE` or the default profile.
    if let Some(credentials) = Profile::read(None, environment).await?.credentials()? {
        return Ok(credentials);
    }

    let relative = get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("{CONTAINER_HOST}{path}"));
    match relative.as_deref().or_else(|| get("AWS_CONTAINER_CREDENTIALS_FULL_URI")) {
        Some(url) => of_container(url, environment).await,
        // No variable configures the instance metadata service. It is the last source, so its failure means that there
        // are no credentials at all.
        None => of_instance(environment)
            .await
            .map_err(|error| Error { message: format!("there are no AWS credentials ({error}): {REMEDY}"), ..error }),
    }
}

/// The region of this process.
/// It comes from the environment, the profile or the instance metadata service, in this order.
pub(crate) async fn region(profile: Option<&str>, environment: &Environment) -> Result<String, Error> {
    if let Some(region) = environment.region() {
        return Ok(region.to_owned());
    }
    if let Some(region) = Profile::read(profile, environment).await?.get("region") {
        return Ok(region.to_owned());
    }
    metadata("placement/region", environment).await.map_err(|error| Error {
        message: format!("the broker's host name has no AWS region, and {error}: set AWS_REGION"),
        ..error
    })
}

/// Gets credentials from the endpoint of ECS or EKS Pod Identity, with an authorization token if the environment has
/// one.
async fn of_container(url: &str, environment: &Environment) -> Result<Credentials, Error> {
    const SERVICE: &str = "the container's credentials endpoint";
    let token = match environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        Some(path) => Some(read_token(path).await?),
        None => environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
    };
    let request = client_for(url).await?.get(url);
    let request = token.into_iter().fold(request, |request, token| request.header("authorization", token));
    parse(SERVICE, &body(SERVICE, request).await?)
}

/// Gets the credentials of the EC2 instance's role.
async fn of_instance(environment: &Environment) -> Result<Credentials, Error> {
    // This path lists the name of the role. An instance has at most one.
    let roles = metadata("iam/security-credentials/", environment).await?;
    let path = format!("iam/security-credentials/{}", roles.lines().next().unwrap_or_default());
    parse(METADATA_SERVICE, &metadata(&path, environment).await?)
}

/// Reads a value with IMDSv2.
async fn metadata(path: &str, environment: &Environment) -> Result<String, Error> {
    if environment.get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Error::permanent(format!("{METADATA_SERVICE} is disabled")));
    }
    let host = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(METADATA_HOST).trim_end_matches('/');
    let client = client_for(host).await?;

    // IMDSv2 requires a session token, which a PUT obtains. Each read gets its own, so a lifetime of 60 seconds is
    // enough.
    let request = client.put(format!("{host}/latest/api/token")).header("x-aws-ec2-metadata-token-ttl-seconds", "60");
    let token = body(METADATA_SERVICE, request.header("content-length", "0")).await?;
    let request = client.get(format!("{host}/latest/meta-data/{path}")).header("x-aws-ec2-metadata-token", token);
    body(METADATA_SERVICE, request).await
}

/// Sends the request, and returns the trimmed body of a successful response.
async fn body(service: &str, request: RequestBuilder) -> Result<String, Error> {
    match send(service, request).await? {
        (status, body) if status.is_success() => Ok(body.trim().to_owned()),
        // 403 and 404 mean that access is denied or that the value does not exist, which a retry does not change.
        (status, _) => Err(Error {
            message: format!("{service} returned HTTP status {}", status.as_u16()),
            is_retriable: !matches!(status.as_u16(), 403 | 404),
        }),
    }
}

fn parse(service: &str, body: &str) -> Result<Credentials, Error> {
    // Invalid JSON becomes null, which has no fields and so gives the error below.
    let document: Value = serde_json::from_str(body).unwrap_or_default();
    Credentials::temporary(|name| document[name].as_str(), "Token")
        .ok_or_else(|| Error::retriable(format!("the response of {service} has no credentials")))
}
