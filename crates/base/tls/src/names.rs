//! Selects protocols and cipher suites by the names that Java and Kafka's configuration use.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// A list of names that contains no supported one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamesError {
    /// None of the protocols is supported.
    #[error("none of the protocols {0} is supported: use TLSv1.3 or TLSv1.2")]
    Protocols(String),
    /// None of the cipher suites is supported.
    #[error("none of the cipher suites {0} is supported: use suites with AES-GCM or ChaCha20 and forward secrecy")]
    Ciphers(String),
}

/// The enabled protocols and cipher suites.
#[derive(Clone, Debug)]
pub struct Choice {
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    /// The configured names that were skipped because they are not supported.
    pub passed_over: Vec<String>,
}

impl Choice {
    /// Parses `ssl.enabled.protocols` and `ssl.cipher.suites`. An empty list of suites enables rustls's defaults.
    /// Unsupported names are skipped, provided that a supported one remains.
    pub fn read(protocols: &[String], ciphers: &[String]) -> Result<Choice, NamesError> {
        let mut passed_over = Vec::new();
        let mut versions = Vec::new();
        for name in protocols {
            match name.as_str() {
                "TLSv1.3" => versions.push(&TLS13),
                "TLSv1.2" => versions.push(&TLS12),
                other => passed_over.push(other.to_owned()),
            }
        }
        if versions.is_empty() {
            return Err(NamesError::Protocols(protocols.join(",")));
        }

        let mut provider = aws_lc_rs::default_provider();
        if !ciphers.is_empty() {
            // The provider's suites are replaced by the named ones, in the configured order.
            let known = provider.cipher_suites.clone();
            let named = |name: &String| known.iter().copied().find(|suite| suite_name(suite) == *name);
            provider.cipher_suites = ciphers.iter().filter_map(named).collect();
            passed_over.extend(ciphers.iter().filter(|name| named(name).is_none()).cloned());
        }

        // A suite belongs to one protocol version; a version without a suite cannot be offered.
        let offered = |version: &&'static SupportedProtocolVersion| {
            provider.cipher_suites.iter().any(|suite| suite.version() == *version)
        };
        versions.retain(|version| offered(version));
        if versions.is_empty() {
            return Err(NamesError::Ciphers(ciphers.join(",")));
        }
        Ok(Choice { provider: Arc::new(provider), versions, passed_over })
    }

    /// All supported protocols and cipher suites.
    pub fn all() -> Choice {
        let provider = Arc::new(aws_lc_rs::default_provider());
        Choice { provider, versions: vec![&TLS13, &TLS12], passed_over: Vec::new() }
    }
}

/// The IANA name of a suite. rustls uses different names for the TLS 1.3 suites.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    let name = format!("{:?}", suite.suite());
    match name.strip_prefix("TLS13_") {
        Some(rest) => format!("TLS_{rest}"),
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn javas_names_choose_suites_and_protocols() {
        let both = names(&["TLSv1.2", "TLSv1.3"]);
        let choice = Choice::read(&both, &names(&["TLS_AES_256_GCM_SHA384"])).unwrap();
        assert_eq!(choice.provider.cipher_suites.len(), 1);
        assert_eq!(choice.versions, [&TLS13], "no suite of TLS 1.2 is left");
        let old = names(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_RSA_WITH_AES_128_CBC_SHA"]);
        let choice = Choice::read(&both, &old).unwrap();
        assert_eq!((choice.versions, choice.passed_over), (vec![&TLS12], names(&["TLS_RSA_WITH_AES_128_CBC_SHA"])));
        let all = Choice::read(&both, &[]).unwrap();
        assert_eq!(all.versions.len(), 2);
    }

    #[test]
    fn list_without_a_supported_name_is_rejected() {
        assert!(matches!(Choice::read(&names(&["TLSv1.1"]), &[]), Err(NamesError::Protocols(_))));
        let ciphers = names(&["TLS_RSA_WITH_AES_128_CBC_SHA"]);
        assert!(matches!(Choice::read(&names(&["TLSv1.3"]), &ciphers), Err(NamesError::Ciphers(_))));
    }
}
