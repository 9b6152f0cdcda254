//! The options of `IAMLoginModule`, and the tokens that MSK accepts. Both forms presign `kafka-cluster:Connect`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runtime::Clock;
use serde_json::{Map, Value};
use tokio::sync::OnceCell;

use crate::renewal::Cache;
use crate::signature::{ALGORITHM, Signer, encode};
use crate::sts::Role;
use crate::{Credentials, Environment, Error, sources};

/// The version of the `AWS_MSK_IAM` payload, which the broker's response must repeat.
const VERSION: &str = "2020_10_22";
const USER_AGENT: &str = concat!("vltava/", env!("CARGO_PKG_VERSION"));
/// A longer response of a broker is rejected before it is parsed.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;

/// The options of AWS's library. The last three have no effect here.
const OPTIONS: [&str; 14] = [
    "awsProfileName",
    "awsRoleArn",
    "awsRoleSessionName",
    "awsRoleExternalId",
    "awsRoleAccessKeyId",
    "awsRoleSecretAccessKey",
    "awsRoleSessionToken",
    "awsStsRegion",
    "awsShouldUseFips",
    "awsAddDefaultProviders",
    "awsMskRegionProvider",
    "awsDebugCreds",
    "awsMaxRetries",
    "awsMaxBackOffTimeMs",
];

type Options = BTreeMap<String, String>;

/// How the signature is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The mechanism `AWS_MSK_IAM`: JSON that is valid for one broker.
    Json,
    /// A token for OAUTHBEARER: a URL in base64, which is valid for the whole region.
    Bearer,
}

impl Form {
    /// The token for a broker.
    pub fn token(self, credentials: &Credentials, broker_host: &str, region: &str, now_ms: i64) -> String {
        let host = match self {
            Form::Json => broker_host.to_owned(),
            Form::Bearer => format!("kafka.{region}.amazonaws.com"),
        };

        let signer = Signer::new(credentials, "kafka-cluster", region, now_ms);
        // The signature covers these parameters, which must be sorted by name. It expires after 900 seconds.
        let mut parameters = vec![
            ("Action", "kafka-cluster:Connect".to_owned()),
            ("X-Amz-Algorithm", ALGORITHM.to_owned()),
            ("X-Amz-Credential", signer.credential()),
            ("X-Amz-Date", signer.date.clone()),
            ("X-Amz-Expires", "900".to_owned()),
        ];
        parameters.extend(credentials.token.clone().map(|token| ("X-Amz-Security-Token", token)));
        parameters.push(("X-Amz-SignedHeaders", "host".to_owned()));

        // The signed request is a GET with only the `host` header and an empty body. It is never sent as HTTP.
        let signature = signer.sign("GET", &encode(&parameters), &[("host", &host)], "");
        parameters.extend([("X-Amz-Signature", signature), ("User-Agent", USER_AGENT.to_owned())]);

        if self == Form::Bearer {
            return URL_SAFE_NO_PAD.encode(format!("https://{host}/?{}", encode(&parameters)));
        }

        // The JSON form has the same parameters as the URL, with lower-case names.
        parameters.extend([("version", VERSION.to_owned()), ("host", host)]);
        let fields = parameters.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), Value::String(value)));
        Value::Object(fields.collect::<Map<_, _>>()).to_string()
    }
}

/// Checks the broker's response to the mechanism `AWS_MSK_IAM`.
pub fn check_response(response: &[u8]) -> Result<(), Error> {
    if response.len() > MAX_RESPONSE_BYTES {
        return Err(Error::permanent(format!("the broker's response is larger than {MAX_RESPONSE_BYTES} bytes")));
    }
    match serde_json::from_slice::<Value>(response) {
        Ok(document) if document["version"] == VERSION => Ok(()),
        _ => Err(Error::permanent(format!("the broker's response is not AWS_MSK_IAM version {VERSION}"))),
    }
}

/// True if the options contain an access key, so that no credentials of this process are used.
pub fn has_own_keys(options: &Options) -> bool {
    own_keys(options).is_some()
}

fn option<'a>(options: &'a Options, name: &str) -> Option<&'a str> {
    options.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// Rejects an unknown option that starts with `aws` or `role`. Ignoring a misspelled role or profile would
/// authenticate the client as another identity.
fn check_names(options: &Options) -> Result<(), String> {
    let is_for_iam = |name: &str| ["aws", "role"].iter().any(|start| name.to_ascii_lowercase().starts_with(start));
    let unknown = options.keys().find(|name| is_for_iam(name) && !OPTIONS.contains(&name.as_str()));
    let Some(name) = unknown else { return Ok(()) };
    Err(match OPTIONS.iter().find(|known| known.eq_ignore_ascii_case(name)) {
        Some(known) => format!("the option {name} is unknown: use {known}"),
        None => format!("the option {name} is unknown: remove it, or use one of {}", OPTIONS.join(", ")),
    })
}

/// The access key in the options themselves. It serves only to assume a role, so this is `None` without `awsRoleArn`.
fn own_keys(options: &Options) -> Option<Credentials> {
    let get = |name| option(options, name);
    get("awsRoleArn")?;
    Some(Credentials::new(get("awsRoleAccessKeyId")?, get("awsRoleSecretAccessKey")?, get("awsRoleSessionToken")))
}

/// Makes the tokens of one client.
pub struct MskLogin {
    form: Form,
    own_keys: Option<Credentials>,
    profile: Option<String>,
    role: Option<Role>,
    /// The environment variables in which credentials and the region are looked up.
    environment: Environment,
    clock: Clock,
    cache: Cache,
    /// For brokers whose host name has no region.
    default_region: OnceCell<String>,
}

impl MskLogin {
    /// Reads the login module's options, and does no I/O. The error names the option to correct.
    pub fn new(form: Form, options: &Options, environment: Environment, clock: Clock) -> Result<MskLogin, String> {
        check_names(options)?;
        let get = |name| option(options, name).map(str::to_owned);
        // `aws-global` names the global STS endpoint, for which a `Role` has no region.
        let region = get("awsStsRegion").filter(|region| region != "aws-global");
        // The value must be exactly a region's name, because it becomes part of a host name to which this process sends
        // its credentials.
        if let Some(region) = region.as_deref().filter(|name| region_in(name).as_deref() != Some(name)) {
            return Err(format!("awsStsRegion is {region}: use a region, such as eu-central-1"));
        }
        if get("awsMskRegionProvider").is_some() {
            return Err("awsMskRegionProvider names a Java class: remove it, and set AWS_REGION".to_owned());
        }

        // With a role, the client exchanges its credentials for the role's at STS, AWS's Security Token Service.
        let role = get("awsRoleArn").map(|arn| Role {
            arn,
            session_name: get("awsRoleSessionName").unwrap_or_else(|| "aws-msk-iam-auth".to_owned()),
            external_id: get("awsRoleExternalId"),
            region,
            uses_fips: option(options, "awsShouldUseFips") == Some("true"),
        });

        let own_keys = own_keys(options);
        if own_keys.is_none() && get("awsRoleAccessKeyId").or(get("awsRoleSecretAccessKey")).is_some() {
            return Err("awsRoleAccessKeyId, awsRoleSecretAccessKey and awsRoleArn must be set together".to_owned());
        }

        let profile = get("awsProfileName");
        // In AWS's library, `false` turns off the default sources of credentials, such as the environment. Here the
        // option only requires that a role or a profile names the identity.
        if role.is_none() && profile.is_none() && get("awsAddDefaultProviders").is_some_and(|value| value != "true") {
            return Err("awsAddDefaultProviders=false needs awsRoleArn or awsProfileName".to_owned());
        }

        let default_region = OnceCell::new();
        Ok(MskLogin { form, own_keys, profile, role, environment, clock, cache: Cache::default(), default_region })
    }

    /// The form of its tokens.
    pub fn form(&self) -> Form {
        self.form
    }

    /// A new token for a broker. This renews the credentials if they are due.
    pub async fn token(&self, host: &str) -> Result<String, Error> {
        // The future `fetch()` is lazy, and the cache awaits it only for a renewal.
        let credentials = self.cache.get(&self.clock, self.fetch()).await?;
        let look_up_region = || sources::region(self.profile.as_deref(), &self.environment);
        let region = match region_in(host) {
            Some(region) => region,
            None => self.default_region.get_or_try_init(look_up_region).await?.clone(),
        };
        Ok(self.form.token(&credentials, host, &region, self.clock.now_ms()))
    }

    /// Takes a broker's error message. Returns true if a new connection may succeed.
    pub fn note_rejection(&self, message: &str) -> bool {
        let message = message.to_ascii_lowercase();
        // MSK reports these when the credentials have expired or are about to.
        let needs_new_credentials = ["session too short", "token included in the request is expired"];
        if needs_new_credentials.iter().any(|text| message.contains(text)) {
            self.cache.mark_stale();
            return true;
        }
        // The broker limits the rate of new connections, so a later one may succeed with the same credentials.
        message.contains("too many connects")
    }

    /// The identity whose IAM policy authorizes the client.
    pub fn identity(&self) -> String {
        match (&self.role, &self.profile) {
            (Some(role), _) => format!("the role {}", role.arn),
            (None, Some(profile)) => format!("the profile {profile}"),
            (None, None) => "the identity that `aws sts get-caller-identity` shows".to_owned(),
        }
    }

    /// Gets new credentials, bypassing the cache. With a role, the first credentials only sign the request to assume
    /// it.
    async fn fetch(&self) -> Result<Credentials, Error> {
        let credentials = match &self.own_keys {
            Some(keys) => keys.clone(),
            None => sources::credentials(self.profile.as_deref(), &self.environment).await?,
        };
        match &self.role {
            Some(role) => role.assume(&credentials, &self.environment, self.clock.now_ms()).await,
            None => Ok(credentials),
        }
    }
}

/// The last name of a region in a host name. AWS's library has a list of regions; this knows their form.
/// A region is `area-direction-number`, as in `eu-central-1`. One outside AWS's standard partition has a fourth word
/// after the area, as in `us-gov-west-1`.
fn region_in(host: &str) -> Option<String> {
    const AREAS: [&str; 11] = ["af", "ap", "ca", "cn", "eu", "eusc", "il", "me", "mx", "sa", "us"];
    const PARTITIONS: [&str; 6] = ["gov", "iso", "isob", "isoe", "isof", "de"];
    const DIRECTIONS: [&str; 9] =
        ["central", "north", "south", "east", "west", "northeast", "northwest", "southeast", "southwest"];
    host.rsplit('.').find_map(|label| {
        let words: Vec<&str> = label.split('-').collect();
        // A label may have other words around the region, so each word is tried as the region's first.
        (0..words.len()).rev().find_map(|start| {
            let length = if words.get(start + 1).is_some_and(|word| PARTITIONS.contains(word)) { 4 } else { 3 };
            let region @ [area, .., direction, number] = words.get(start..start + length)? else { return None };
            let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
            (AREAS.contains(area) && DIRECTIONS.contains(direction) && is_number).then(|| region.join("-"))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_is_found_in_the_host_name() {
        for (host, region) in [
            ("b-1.us-east-1.x.c2.kafka.eu-central-1.amazonaws.com", Some("eu-central-1")),
            ("boot-x.c1.kafka-serverless.us-gov-west-1.amazonaws.com", Some("us-gov-west-1")),
            ("kafka-ap-southeast-2-b1.example.com", Some("ap-southeast-2")),
            ("b-1.my-app-1.example.com", None),
        ] {
            assert_eq!(region_in(host).as_deref(), region, "{host}");
        }
    }

    #[test]
    fn options_cannot_choose_the_host_of_sts() {
        let login = |region: &str| {
            let options = [("awsStsRegion".to_owned(), region.to_owned())].into();
            MskLogin::new(Form::Json, &options, Environment::default(), Clock::manual(0)).map(drop)
        };
        assert_eq!((login("eu-west-1"), login("aws-global")), (Ok(()), Ok(())));
        for region in ["example.test/", "eu-west-1.example.test#", "s3", "eu-west-1.s3"] {
            assert!(login(region).is_err(), "{region}");
        }
    }
}
