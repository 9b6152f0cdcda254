//! Errors with a cause and a remedy.
//!
//! A store's error response can repeat the request's session token, so only its status and error code are kept.

use std::io;

use config::{StoreConfig, StoreProvider};

use crate::monitor::Operation;

/// The longest error code that is taken from a response.
const MAX_CODE_BYTES: usize = 64;

/// How a caller should react to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The bucket exists, but the object does not.
    NotFound,
    /// A conditional write found the object.
    AlreadyExists,
    /// The credentials are wrong or expired, or lack a permission.
    Denied,
    /// The bucket, region, endpoint or an option is wrong.
    Misconfigured,
    /// A retry may succeed.
    Unavailable,
    /// The object does not have the expected size or content.
    Corrupt,
}

/// A failed request. Its text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}{}", self.remedy().map(|remedy| format!("; {remedy}")).unwrap_or_default())]
pub struct StoreError {
    kind: ErrorKind,
    problem: String,
    code: String,
    remedy: Option<&'static str>,
}

impl StoreError {
    /// An error without a separate remedy.
    pub fn new(kind: ErrorKind, problem: impl Into<String>) -> StoreError {
        StoreError { kind, problem: problem.into(), code: String::new(), remedy: None }
    }

    /// Adds what the operator should do.
    pub fn with_remedy(self, remedy: &'static str) -> StoreError {
        StoreError { remedy: Some(remedy).filter(|remedy| !remedy.is_empty()), ..self }
    }

    /// How a caller should react.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the kind is [`ErrorKind::NotFound`].
    pub fn is_not_found(&self) -> bool {
        self.kind == ErrorKind::NotFound
    }

    /// What failed and why.
    pub fn problem(&self) -> &str {
        &self.problem
    }

    /// The store's error code, such as `NoSuchBucket`. It is empty if there is none.
    pub fn code(&self) -> &str {
        &self.code
    }

    /// What the operator should do, in terms of the node's keys.
    pub fn remedy(&self) -> Option<&str> {
        self.remedy
    }
}

pub(crate) const CHECK_NETWORK: &str = "check vltava.store.endpoint, the network and the store's status";
pub(crate) const SET_CREDENTIALS: &str = "set vltava.store.access.key.id and vltava.store.secret.access.key";
const CHECK_REGION: &str = "set vltava.store.region to the bucket's region";
const RESTORE_OBJECT: &str = "the object was truncated or replaced; restore it from a copy of the bucket";

/// Fails if an object of `size` bytes ends before `end` or exceeds `max_bytes`.
pub(crate) fn check_size(name: &str, size: u64, end: u64, max_bytes: u64) -> Result<(), StoreError> {
    let expected = match size {
        _ if size < end => format!("at least {end}"),
        _ if size > max_bytes => format!("at most {max_bytes}"),
        _ => return Ok(()),
    };
    let problem = format!("the object {name} has {size} bytes instead of {expected}");
    Err(StoreError::new(ErrorKind::Corrupt, problem).with_remedy(RESTORE_OBJECT))
}

/// Masks each configured secret in the text.
pub(crate) fn without_secrets(config: &StoreConfig, text: String) -> String {
    config.secrets().fold(text, |text, secret| text.replace(secret, config::secrets::MASK))
}

/// Classifies an error of the `object_store` library, which exposes a response's status and body only as text.
/// `what` describes the failed request and starts the error's text.
pub(crate) fn explain(
    config: &StoreConfig,
    operation: Operation,
    what: &str,
    error: &object_store::Error,
) -> StoreError {
    let text = error.to_string();
    let mut root_cause: &(dyn std::error::Error + 'static) = error;
    while let Some(source) = root_cause.source() {
        root_cause = source;
    }

    let after = |marker: &str| text.split_once(marker).map(|(_, rest)| rest);
    // Azure deletes in batches, whose parts have a status of their own after "(code: ". A part's 404 is left out, so
    // that it counts as a missing object below.
    let status = after("status code: ").or_else(|| after("(code: ").filter(|rest| !rest.starts_with("404")));
    let status: Option<u16> = status.and_then(|rest| rest.get(..3)?.parse().ok());
    // The XML body of an error response has the store's error code, such as `NoSuchKey`, in this element.
    let code = after("<Code>").unwrap_or_default().chars().take_while(char::is_ascii_alphanumeric);
    let code: String = code.take(MAX_CODE_BYTES).collect();

    let cause = match status {
        Some(status) => format!("HTTP {status} {code}").trim_end().to_owned(),
        None if !code.is_empty() => code.clone(),
        None => without_secrets(config, root_cause.to_string()),
    };

    // These are paths of the cloud's token services. An error with one of them occurred while fetching credentials.
    let token_paths = ["/latest/api/token", "/latest/meta-data/", "/computeMetadata/", "/oauth2/"];
    // The first arm that matches decides, from the most specific evidence to the least. An empty remedy means none.
    let (kind, remedy) = match (by_code(&code), error) {
        (Some(known), _) => known,
        // Google's workload identity federation, which exchanges another issuer's token for Google's, has failed.
        _ if text.contains(crate::federation::FAILED) => (
            ErrorKind::Unavailable,
            "check that step of the federation file, the subject token's expiry, and the pool's permissions",
        ),
        _ if token_paths.iter().any(|path| text.contains(path)) => (
            ErrorKind::Unavailable,
            "the cloud provided no credentials; give this machine a role, or set vltava.store.access.key.id and \
             vltava.store.secret.access.key",
        ),
        // The requested range starts beyond the end of the object, which is therefore shorter than expected. A server
        // reports that with HTTP 416, and the library's own range check with this text.
        _ if status == Some(416) || cause.contains("but object was only") => (ErrorKind::Corrupt, RESTORE_OBJECT),
        // The library reports every 409 as `AlreadyExists`. Without a known code, a 409 only shows a conflict with a
        // concurrent request, so `by_status` makes it retriable.
        (_, object_store::Error::AlreadyExists { .. }) if status != Some(409) => (ErrorKind::AlreadyExists, ""),
        // A 404 without a code may come from a proxy, so it does not prove that an object is missing. Only an error
        // without a status counts here, such as that of a store in a local directory or of a part of Azure's batch.
        (_, object_store::Error::NotFound { .. })
            if matches!(operation, Operation::Get | Operation::Delete) && status.is_none() =>
        {
            (ErrorKind::NotFound, "")
        }
        // Only a directory's listing fails at such a name. That of a bucket leaves it out.
        (_, object_store::Error::InvalidPath { .. }) => (ErrorKind::Misconfigured, "rename or delete that file"),
        _ if config.provider == StoreProvider::File => by_io_error(root_cause.downcast_ref().map(io::Error::kind)),
        _ => by_status(status, &cause),
    };
    StoreError { kind, problem: format!("{what}: {cause}"), code, remedy: None }.with_remedy(remedy)
}

/// The kind and the remedy for an error code in a store's response. `None` if the code is unknown.
fn by_code(code: &str) -> Option<(ErrorKind, &'static str)> {
    use ErrorKind::{AlreadyExists, Denied, Misconfigured, NotFound, Unavailable};
    Some(match code {
        "NoSuchKey" | "BlobNotFound" => (NotFound, ""),
        "BlobAlreadyExists" => (AlreadyExists, ""),
        "NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName" => {
            (Misconfigured, "create the bucket, or correct vltava.store.url")
        }
        "InvalidAccessKeyId" => (Denied, "correct vltava.store.access.key.id"),
        "SignatureDoesNotMatch" | "AuthenticationFailed" => (Denied, "correct vltava.store.secret.access.key"),
        "AuthorizationFailure" => (Denied, "check vltava.store.secret.access.key and the account's network rules"),
        "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired" => {
            (Denied, "renew vltava.store.session.token, or use a role, whose credentials are renewed automatically")
        }
        "RequestTimeTooSkewed" => (Denied, "correct this machine's clock"),
        "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
            (Misconfigured, CHECK_REGION)
        }
        "InvalidObjectState" | "BlobArchived" => {
            (Misconfigured, "restore the object from its archive class, and remove the bucket's lifecycle rule")
        }
        "RequestTimeout" | "IncompleteBody" | "NoSuchUpload" => (Unavailable, CHECK_NETWORK),
        _ => return None,
    })
}

/// The kind and the remedy for an HTTP status, or for the error's text if there was no status.
fn by_status(status: Option<u16>, cause: &str) -> (ErrorKind, &'static str) {
    use ErrorKind::{Denied, Misconfigured, Unavailable};
    match status {
        Some(401 | 403) => (Denied, "allow these credentials to read, write, list and delete objects below the URL"),
        // Timeouts, conflicts, throttling and server errors are transient. 501, Not Implemented, is not.
        Some(408 | 409 | 429 | 500 | 502..) => (Unavailable, "check the store's status, free space and rate limits"),
        Some(_) => (Misconfigured, "check vltava.store.url, vltava.store.endpoint and the store's options"),
        None if cause.contains("configured region") => (Misconfigured, CHECK_REGION),
        None if cause.contains("certificate") => {
            (Unavailable, "add the store's CA to the system trust store, or name its PEM file in SSL_CERT_FILE")
        }
        None => (Unavailable, CHECK_NETWORK),
    }
}

/// The kind and the remedy for a failure of a store that is a directory.
fn by_io_error(kind: Option<io::ErrorKind>) -> (ErrorKind, &'static str) {
    match kind {
        Some(io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) => {
            (ErrorKind::Denied, "allow this user to read and write the directory")
        }
        Some(io::ErrorKind::NotADirectory) => (ErrorKind::Misconfigured, "vltava.store.url must name a directory"),
        _ => (ErrorKind::Unavailable, "check that the directory is mounted and has free space"),
    }
}
