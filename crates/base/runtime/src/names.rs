//! Checks whether a host name resolves.

use std::io;
use std::time::Duration;

/// The result of resolving a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostName {
    /// It resolves, or is an IP address.
    Known,
    /// It does not exist, or has no address.
    Unknown,
    /// The lookup timed out, or failed without a definite result.
    LookupFailed,
}

/// Fragments of the messages of glibc, musl and macOS for an unknown host. The standard library exposes only the text,
/// not the error code.
const NO_SUCH_NAME: [&str; 4] = ["not known", "No address associated", "does not resolve", "no usable address"];

/// Resolves a host name, waiting at most `timeout`.
pub async fn look_up(host: &str, timeout: Duration) -> HostName {
    // Names under `.invalid` never resolve (RFC 6761, section 6.4).
    if host.trim_end_matches('.').ends_with(".invalid") {
        return HostName::Unknown;
    }
    // Only the host is looked up, but the call needs a port.
    let any_port = 0;
    match tokio::time::timeout(timeout, tokio::net::lookup_host((host, any_port))).await {
        Ok(Ok(_)) => HostName::Known,
        Ok(Err(error)) => classify_error(&error),
        Err(_) => HostName::LookupFailed,
    }
}

fn classify_error(error: &io::Error) -> HostName {
    let message = error.to_string();
    if NO_SUCH_NAME.iter().any(|part| message.contains(part)) { HostName::Unknown } else { HostName::LookupFailed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unknown_host_is_distinguished_from_dns_failure() {
        let failed =
            |message| classify_error(&io::Error::other(format!("failed to lookup address information: {message}")));
        assert_eq!(failed("Name or service not known"), HostName::Unknown);
        assert_eq!(failed("Temporary failure in name resolution"), HostName::LookupFailed);
        assert_eq!(look_up("localhost", Duration::from_secs(60)).await, HostName::Known);
    }
}
