//! `List`: one parsed revocation list. A list that cannot be understood completely is unusable, because ignoring a part
//! of it could admit a revoked certificate.

use std::collections::HashSet;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::X509Extension;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;

use super::signed::{Signed, authority_key_id, subject_key_id};
use crate::Roots;
use crate::der::{SEQUENCE, content, element};
use crate::store::pem_blocks;

const MALFORMED: &str = "it cannot be read as a revocation list";

/// The certificates that one CA has revoked.
pub(super) struct List {
    der: Vec<u8>,
    /// The CA's name in DER.
    issuer: Vec<u8>,
    pub(super) issuer_text: String,
    /// The id of the CA's key that has signed the list, if the list names it.
    pub(super) key_id: Option<Vec<u8>>,
    /// In seconds since 1970.
    pub(super) next_update: Option<i64>,
    serials: HashSet<Vec<u8>>,
}

/// Parses all lists in a PEM text. There must be at least one.
pub(super) fn parse_all(text: &[u8]) -> Result<Vec<List>, String> {
    const CONVERT: &str = "convert a DER file with `openssl crl -inform DER`";
    let blocks = pem_blocks::normalized(text, "X509 CRL").map_err(|error| format!("{error}; {CONVERT}"))?;

    let mut lists = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(blocks.as_bytes()) {
        lists.push(List::parse(&der.map_err(|_| MALFORMED)?)?);
    }
    if lists.is_empty() {
        return Err(format!("it contains no PEM block `X509 CRL`; {CONVERT}"));
    }
    Ok(lists)
}

/// Fails for a list that claims to be from a trusted CA, which has not signed it.
///
/// The list of another CA passes. That CA may be an intermediate which only peers present.
pub(super) fn verify_signatures(lists: &[List], trusted: &Roots) -> Result<(), String> {
    let trusted: Vec<X509Certificate<'_>> =
        trusted.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1)).collect();

    for list in lists {
        // The trusted CAs that have the name of the list's issuer.
        let mut namesakes = trusted.iter().filter(|ca| ca.subject().as_raw() == list.issuer);
        // A new CA often has the name of the old one.
        let has_other_key = |ca: &X509Certificate<'_>| {
            subject_key_id(ca.extensions()).zip(list.key_id.as_deref()).is_some_and(|(own, signing)| own != signing)
        };
        // The list claims to be from each of them whose key id does not contradict its own.
        let is_claimed = namesakes.clone().any(|ca| !has_other_key(ca));
        if is_claimed && !namesakes.any(|ca| list.is_signed_by(ca)) {
            let issuer = &list.issuer_text;
            return Err(format!("the list of {issuer} is not signed by the trusted CA of that name, or is corrupt"));
        }
    }
    Ok(())
}

impl List {
    /// Parses one list in DER. Its signature is verified separately, by `verify_signatures`.
    fn parse(der: &[u8]) -> Result<List, String> {
        let (_, parsed) = x509_parser::parse_x509_crl(der).map_err(|_| MALFORMED)?;
        // `Signed` splits the DER into the signed part (`message`), the algorithm and the signature.
        let signed = Signed::of(der).ok_or(MALFORMED)?;
        let entries = &parsed.tbs_cert_list.revoked_certificates;
        // The parser reports entries that it cannot read as an absent field. The list would then revoke nothing.
        if entries.is_empty() && has_entries(signed.message) {
            return Err(MALFORMED.to_owned());
        }

        let issuer_text = parsed.issuer().to_string();
        if !signed.has_supported_algorithm() {
            return Err(format!("the list of {issuer_text} is signed with an unsupported algorithm, such as SHA-1"));
        }

        // Extensions that are marked critical change the meaning of a list, for example to the changes since another
        // list (a delta) or to the certificates of other CAs (an indirect list). The issuing distribution point is
        // accepted: it narrows which certificates the list covers, and the entries are revoked in any case.
        let is_unknown = |extension: &&X509Extension<'_>| {
            extension.critical && extension.oid != OID_X509_EXT_ISSUER_DISTRIBUTION_POINT
        };
        let of_entries = entries.iter().flat_map(|entry| entry.extensions());
        if let Some(extension) = parsed.extensions().iter().chain(of_entries).find(is_unknown) {
            return Err(format!(
                "the list of {issuer_text} has the unsupported critical extension {}: use a complete list, not a delta \
                 or an indirect one",
                extension.oid
            ));
        }

        Ok(List {
            der: der.to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            issuer_text,
            key_id: authority_key_id(parsed.extensions()).map(<[u8]>::to_vec),
            next_update: parsed.next_update().map(|time| time.timestamp()),
            serials: entries.iter().map(|entry| entry.raw_serial().to_vec()).collect(),
        })
    }

    /// Whether the list has this certificate's issuer name and serial number.
    pub(super) fn names(&self, certificate: &X509Certificate<'_>) -> bool {
        certificate.issuer().as_raw() == self.issuer && self.serials.contains(certificate.raw_serial())
    }

    pub(super) fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        Signed::of(&self.der).is_some_and(|signed| signed.is_signed_by(issuer))
    }
}

/// Whether a TBSCertList has entries. They are its third sequence, after the algorithm and the issuer.
fn has_entries(message: &[u8]) -> bool {
    let Some((mut fields, _)) = content(message, SEQUENCE) else { return false };
    let mut sequences = Vec::new();
    while let Some((tag, field, rest)) = element(fields) {
        if tag == SEQUENCE {
            sequences.push(field);
        }
        fields = rest;
    }
    sequences.get(2).is_some_and(|entries| !entries.is_empty())
}
