//! AWS Signature Version 4, for requests to the path `/`.

use aws_lc_rs::{digest, hmac};
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Signature Version 4 percent-encodes every character except letters, digits and these four.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// An access key. It has no `Debug`.
#[derive(Clone)]
pub struct Credentials {
    pub(crate) key_id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
    /// In milliseconds since the epoch.
    pub(crate) expires_ms: Option<i64>,
}

impl Credentials {
    /// Credentials without a known expiry.
    pub fn new(key_id: &str, secret: &str, token: Option<&str>) -> Credentials {
        let token = token.map(|token| token.trim().to_owned());
        Credentials { key_id: key_id.trim().to_owned(), secret: secret.trim().to_owned(), token, expires_ms: None }
    }

    /// Temporary credentials from the fields of a response.
    /// `field` looks a field up by its name. `token_field` names the session token, which differs between services.
    /// Returns `None` if a key is missing or the expiry is malformed.
    pub(crate) fn temporary<'a>(field: impl Fn(&str) -> Option<&'a str>, token_field: &str) -> Option<Credentials> {
        let expires_ms =
            field("Expiration").map(str::parse::<Timestamp>).transpose().ok()?.map(|time| time.as_millisecond());
        Some(Credentials {
            expires_ms,
            ..Credentials::new(field("AccessKeyId")?, field("SecretAccessKey")?, field(token_field))
        })
    }
}

/// Signs for one service, region and second.
pub(crate) struct Signer<'a> {
    credentials: &'a Credentials,
    /// The value of `X-Amz-Date`.
    pub(crate) date: String,
    /// The credential scope: `date/region/service/aws4_request`.
    scope: String,
}

impl<'a> Signer<'a> {
    pub(crate) fn new(credentials: &'a Credentials, service: &str, region: &str, now_ms: i64) -> Signer<'a> {
        let now = Timestamp::from_millisecond(now_ms).unwrap_or_default();
        let scope = format!("{}/{region}/{service}/aws4_request", now.strftime("%Y%m%d"));
        Signer { credentials, date: now.strftime("%Y%m%dT%H%M%SZ").to_string(), scope }
    }

    /// The value of `X-Amz-Credential`.
    pub(crate) fn credential(&self) -> String {
        format!("{}/{}", self.credentials.key_id, self.scope)
    }

    /// Returns the signature of a request in hex. The query's parameters and the lower-case headers must be sorted by
    /// name.
    pub(crate) fn sign(&self, method: &str, query: &str, headers: &[(&str, &str)], body: &str) -> String {
        let header_lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let canonical_request =
            format!("{method}\n/\n{query}\n{header_lines}\n{}\n{}", header_names(headers), sha256(body));
        let string_to_sign = format!("{ALGORITHM}\n{}\n{}\n{}", self.date, self.scope, sha256(&canonical_request));

        // An HMAC of each part of the scope in turn derives the signing key. One more HMAC signs the string, so `key`
        // ends as the signature.
        let mut key = format!("AWS4{}", self.credentials.secret).into_bytes();
        for part in self.scope.split('/').chain([string_to_sign.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        }
        hex(&key)
    }
}

/// The value of `SignedHeaders`.
pub(crate) fn header_names(headers: &[(&str, &str)]) -> String {
    headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";")
}

/// A query string or a form, in the encoding that signatures require.
pub(crate) fn encode(parameters: &[(&str, impl AsRef<str>)]) -> String {
    let pairs =
        parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value.as_ref(), ENCODED)));
    pairs.collect::<Vec<_>>().join("&")
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}
