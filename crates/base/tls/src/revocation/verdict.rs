//! Decides whether a chain is revoked: whether a revocation list (CRL) has its first certificate, or a CA above it.
//!
//! webpki's own check is not used. It skips CAs that are in the trust store, and knows neither certificates that are
//! trusted themselves nor those of X.509 version 1.

use std::sync::Arc;

use x509_parser::certificate::X509Certificate;

use super::list::List;
use super::signed::{Signed, authority_key_id};
use crate::Roots;

/// Signatures are compared only in a chain of up to this length, because the work is quadratic.
const MAX_CHAIN: usize = 16;

struct Certificate<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        Some(Certificate { der, parsed: x509_parser::parse_x509_certificate(der).ok()?.1 })
    }

    fn is_issued_by(&self, issuer: &Certificate<'_>) -> bool {
        self.parsed.issuer().as_raw() == issuer.parsed.subject().as_raw()
            && Signed::of(self.der).is_some_and(|signed| signed.is_signed_by(&issuer.parsed))
    }

    fn describe(&self) -> String {
        format!("{} (serial {})", self.parsed.subject(), self.parsed.raw_serial_as_string())
    }
}

/// The lists in force, and the trusted certificates.
pub(super) struct Judge<'a> {
    lists: Vec<&'a List>,
    trusted: Vec<Certificate<'a>>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(files: &'a [Arc<Vec<List>>], trusted: &'a Roots) -> Judge<'a> {
        Judge {
            lists: files.iter().flat_map(|lists| lists.iter()).collect(),
            trusted: trusted.iter().filter_map(|der| Certificate::parse(der)).collect(),
        }
    }

    /// The subject and the serial number of the revoked certificate, if there is one. `chain` has DER certificates,
    /// and starts with the peer's own. A certificate that cannot be parsed counts as revoked.
    pub(super) fn revoked(&self, chain: &[&[u8]]) -> Option<String> {
        let (own, intermediates) = chain.split_first()?;
        let Some(own) = Certificate::parse(own) else {
            // Its serial number is unknown, so a list may have it.
            return Some("a certificate that cannot be parsed".to_owned());
        };
        let presented: Vec<Certificate<'_>> = intermediates.iter().filter_map(|der| Certificate::parse(der)).collect();
        if presented.len() < intermediates.len() {
            return Some("a CA whose certificate cannot be parsed".to_owned());
        }
        let known: Vec<&Certificate<'_>> = presented.iter().chain(&self.trusted).collect();

        // A list names a certificate if it has its issuer's name and its serial number. Most peers pass here, without
        // the verification of any signature.
        let is_named = |certificate: &&Certificate<'_>| self.lists.iter().any(|list| list.names(&certificate.parsed));
        let named = std::iter::once(&own).chain(known.iter().copied()).find(is_named)?;
        // A chain over the limit is not searched, so any named certificate rejects the peer, even a trusted CA that is
        // not above it.
        if chain.len() > MAX_CHAIN {
            return Some(named.describe());
        }

        // The peer chooses what it presents, so every path to a root counts. This is a breadth-first search over the
        // issuers, in which `reached` is both the queue and the set of visited certificates.
        let mut reached = vec![&own];
        let mut next = 0;
        while let Some(&certificate) = reached.get(next) {
            let issuers: Vec<&Certificate<'_>> =
                known.iter().copied().filter(|issuer| certificate.is_issued_by(issuer)).collect();
            if self.lists.iter().any(|list| revokes(list, certificate, &issuers)) {
                return Some(certificate.describe());
            }
            for issuer in issuers {
                if reached.iter().all(|seen| seen.der != issuer.der) {
                    reached.push(issuer);
                }
            }
            next += 1;
        }
        None
    }
}

/// Whether `list` revokes the certificate. `issuers` are the known CAs that have signed that certificate.
///
/// A serial number is unique only for one CA, and a new CA often has the name of the old one. So an entry counts unless
/// the list is known to be from another CA than the certificate.
fn revokes(list: &List, certificate: &Certificate<'_>, issuers: &[&Certificate<'_>]) -> bool {
    let key_id = authority_key_id(certificate.parsed.extensions());
    let has_same_key_id = key_id.is_some() && key_id == list.key_id.as_deref();
    list.names(&certificate.parsed)
        && (has_same_key_id || issuers.is_empty() || issuers.iter().any(|issuer| list.is_signed_by(&issuer.parsed)))
}
