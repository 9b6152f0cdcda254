//! Certificate revocation lists (RFC 5280).

use std::collections::BTreeMap;
use std::fmt;

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use x509_parser::extensions::ParsedExtension;

use crate::{Authority, IssuerError, SECONDS_PER_DAY, parse, since_1970};

const BEGIN: &str = "-----BEGIN X509 CRL-----";
const END: &str = "-----END X509 CRL-----";

/// A certificate's serial number. It is displayed in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// The serial number of a certificate in DER.
    pub fn of(certificate: &[u8]) -> Option<Serial> {
        parse(certificate).map(|certificate| Serial(certificate.raw_serial().to_vec()))
    }

    /// Parses a serial number as it is displayed.
    pub fn from_hex(text: &str) -> Option<Serial> {
        let bytes = data_encoding::HEXUPPER.decode(text.as_bytes()).ok()?;
        (!bytes.is_empty()).then_some(Serial(bytes))
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&data_encoding::HEXUPPER.encode(&self.0))
    }
}

/// The certificates that one CA has revoked.
#[derive(Clone, Debug)]
pub struct RevocationList {
    pem: String,
    /// The CA's subject and key identifier. A CA and its successor often have the same subject.
    issuer: (Vec<u8>, Option<Vec<u8>>),
    /// When each certificate was revoked.
    revoked: BTreeMap<Serial, i64>,
}

impl RevocationList {
    /// All lists in a PEM file. Their signatures are not verified.
    pub fn parse_all(text: &str) -> Result<Vec<RevocationList>, IssuerError> {
        let list_at = |start: usize| {
            let length = text[start..].find(END)? + END.len();
            RevocationList::parse(&text[start..start + length])
        };
        text.match_indices(BEGIN).map(|(start, _)| list_at(start).ok_or(IssuerError::MalformedList)).collect()
    }

    /// Parses one PEM block. `None` if it is not a revocation list.
    fn parse(pem: &str) -> Option<RevocationList> {
        let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
        let (_, list) = x509_parser::parse_x509_crl(&block.contents).ok()?;
        let key_id = list.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0.to_vec()),
            _ => None,
        });
        let revoked = list
            .iter_revoked_certificates()
            .map(|entry| (Serial(entry.raw_serial().to_vec()), entry.revocation_date.timestamp()))
            .collect();
        Some(RevocationList { pem: pem.to_owned(), issuer: (list.issuer().as_raw().to_vec(), key_id), revoked })
    }

    /// The list's PEM block, without a final line feed.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Whether the certificate is revoked.
    pub fn contains(&self, serial: &Serial) -> bool {
        self.revoked.contains_key(serial)
    }

    /// Whether both lists are from the same CA.
    pub fn has_issuer_of(&self, other: &RevocationList) -> bool {
        self.issuer == other.issuer
    }

    /// Whether replacing `earlier` with this list would make a revoked certificate valid again.
    pub fn undoes(&self, earlier: &RevocationList) -> bool {
        self.has_issuer_of(earlier) && earlier.revoked.keys().any(|serial| !self.contains(serial))
    }
}

impl Authority {
    /// Signs a list with the entries of `earlier`, and with `added`, which are revoked at `now`, in seconds since 1970.
    ///
    /// The list is valid as long as the CA, because nothing would renew it in time.
    pub fn revoke(
        &self,
        earlier: Option<&RevocationList>,
        added: &[Serial],
        now: i64,
    ) -> Result<RevocationList, IssuerError> {
        let mut revoked = earlier.map(|list| list.revoked.clone()).unwrap_or_default();
        // A certificate that is already revoked keeps its original time.
        for serial in added {
            revoked.entry(serial.clone()).or_insert(now);
        }

        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        let entries = revoked.iter().map(|(serial, time)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(&serial.0),
            revocation_time: epoch + since_1970(*time),
            reason_code: None,
            invalidity_date: None,
        });
        // The list names its issuer by `key_id`, the subject key identifier of the CA's certificate. If that has none,
        // rcgen derives one from the CA's public key with SHA-256.
        let params = CertificateRevocationListParams {
            // The list is backdated by a day, because a verifier's clock may be behind.
            this_update: epoch + since_1970(now - SECONDS_PER_DAY),
            next_update: epoch + since_1970(self.expires()),
            // No entry is ever removed, so this number grows with each change.
            crl_number: SerialNumber::from(revoked.len() as u64 + 1),
            issuing_distribution_point: None,
            revoked_certs: entries.collect(),
            key_identifier_method: self.key_id.clone().map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
        };
        let pem = params.signed_by(&self.signer)?.pem()?;
        // `RevocationList::pem` has no final line feed.
        RevocationList::parse(pem.trim_end()).ok_or(IssuerError::MalformedList)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Purpose, Request};

    const NOW: i64 = 1_800_000_000;

    #[test]
    fn list_keeps_every_entry_and_tells_two_cas_of_one_name_apart() {
        let validity = NOW..NOW + SECONDS_PER_DAY;
        let (authority, _) = Authority::generate("ca", validity.clone()).unwrap();
        let (namesake, _) = Authority::generate("ca", validity.clone()).unwrap();
        let request = Request {
            common_name: "a",
            organization: Some("b"),
            hosts: Vec::new(),
            purpose: Purpose::Client,
            validity,
        };

        let mut list = authority.revoke(None, &[], NOW).unwrap();
        // Enough for some serial numbers to start with a zero byte, which DER drops.
        for _ in 0..400 {
            let certificate = authority.issue(&request).unwrap().certificate_der;
            assert_eq!(tls::subject(&certificate).unwrap(), "CN=a,O=b");
            let serial = Serial::of(&certificate).unwrap();
            let next = authority.revoke(Some(&list), std::slice::from_ref(&serial), NOW).unwrap();
            assert!(next.contains(&serial) && !list.contains(&serial));
            assert!(list.undoes(&next) && !next.undoes(&list));
            list = next;
        }

        let other = namesake.revoke(None, &[], NOW).unwrap();
        let both = RevocationList::parse_all(&format!("# two\n{}\n{}\n", list.pem(), other.pem())).unwrap();
        assert!(both[0].has_issuer_of(&list) && !both[1].has_issuer_of(&list) && !other.undoes(&list));
        assert!(RevocationList::parse_all(&list.pem()[..200]).is_err());
    }
}
