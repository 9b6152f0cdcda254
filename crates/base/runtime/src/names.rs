//! Names of hosts: whether this machine finds an address for one.

use std::io;
use std::time::Duration;

/// What is known of a host's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostName {
    /// It has an address, or is one.
    Known,
    /// It has none.
    Unknown,
    /// No name server has said either.
    Unanswered,
}

/// How the C libraries (glibc, musl, macOS) say that there is no such name. The standard library passes on their words and not their number.
const NO_SUCH_NAME: [&str; 4] = ["not known", "No address associated", "does not resolve", "no usable address"];

/// Asks for the addresses of a host, and waits so long at the most.
pub async fn look_up(host: &str, patience: Duration) -> HostName {
    // Whoever is asked: RFC 6761, section 6.4.
    if host.trim_end_matches('.').ends_with(".invalid") {
        return HostName::Unknown;
    }
    match tokio::time::timeout(patience, tokio::net::lookup_host((host, 0))).await {
        Ok(Ok(_)) => HostName::Known,
        Ok(Err(error)) => meaning(&error),
        Err(_) => HostName::Unanswered,
    }
}

fn meaning(error: &io::Error) -> HostName {
    let words = error.to_string();
    if NO_SUCH_NAME.iter().any(|part| words.contains(part)) { HostName::Unknown } else { HostName::Unanswered }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_that_there_is_not_is_told_from_a_name_server_that_is_not_there() {
        let failed = |words| meaning(&io::Error::other(format!("failed to lookup address information: {words}")));
        assert_eq!(failed("Name or service not known"), HostName::Unknown);
        assert_eq!(failed("Temporary failure in name resolution"), HostName::Unanswered);
        assert_eq!(look_up("localhost", Duration::from_secs(60)).await, HostName::Known);
    }
}
