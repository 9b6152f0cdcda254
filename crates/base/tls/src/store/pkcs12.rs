//! PKCS#12 (RFC 7292): the format that Java's keytool writes today.

use std::collections::HashSet;

use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use pkcs8::ObjectIdentifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{Entries, Identity, MAX_CERTIFICATES, StoreError, effort};
use crate::der::{EXPLICIT, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, content, tlv};

const MALFORMED: StoreError = StoreError::Malformed("PKCS#12");
/// Certificates of a chain are looked for so many times at the most.
const LONGEST_CHAIN: usize = 16;

/// What is not protected, and a key that is.
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const PROTECTED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
/// The protections that PKCS#12 has of its own are numbered below this.
const OWN_PROTECTIONS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1");

pub(super) fn read(bytes: &[u8], password: Option<&str>) -> Result<Entries, StoreError> {
    let archive = open(bytes, password.unwrap_or(""))?;
    if archive.certs.len().max(archive.keys.len()) > MAX_CERTIFICATES {
        return Err(StoreError::TooLarge);
    }
    let mut entries = Entries::default();
    // Nobody asks for a second key, and each chain is looked for among all certificates.
    let first = archive.keys.iter().find_map(|key| Some((key, own_certificate(key, &archive.certs)?)));
    if let Some((key, own)) = first {
        let key = PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into();
        entries.keys.push(Identity { chain: chain_of(own, &archive.certs), key });
    }
    // OpenSSL marks nothing as trusted: in a store without keys, every certificate is meant so.
    let keys: HashSet<&[u8]> =
        archive.keys.iter().filter_map(|key| Some(key.local_key_id.as_ref()?.as_ref())).collect();
    let is_of_key = |bag: &CertificateBag| bag.local_key_id.as_deref().is_some_and(|id| keys.contains(id));
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || archive.keys.is_empty() || is_of_key(bag));
    entries.trusted = trusted.map(certificate).collect();
    Ok(entries)
}

fn open(bytes: &[u8], password: &str) -> Result<Pkcs12Archive, StoreError> {
    use p12_keystore::error::Error;
    if !effort::of_store_is_small(bytes) {
        return Err(StoreError::Effort);
    }
    // What the password hides cannot be looked at before, and a scrypt of no cost makes the library panic.
    let opened = std::panic::catch_unwind(|| Pkcs12Archive::from_pkcs12(bytes, password));
    opened.map_err(|_| MALFORMED)?.map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => StoreError::Password,
        Error::UnsupportedEncryptionScheme => StoreError::Protection,
        _ => MALFORMED,
    })
}

/// Has this key (PKCS#8) one of the protections of PKCS#12, such as PBE-SHA1-3DES?
pub(super) fn protects(key: &[u8]) -> bool {
    let algorithm = content(key, SEQUENCE).and_then(|(parts, _)| content(parts, SEQUENCE));
    let name = algorithm.and_then(|(algorithm, _)| content(algorithm, OBJECT_IDENTIFIER));
    name.is_some_and(|(name, _)| name.starts_with(OWN_PROTECTIONS.as_bytes()))
}

/// The key in such a protection. The library undoes those in stores only, so it gets a store around it.
pub(super) fn unprotected(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let named = |name: ObjectIdentifier, value: &[u8]| {
        tlv(SEQUENCE, &[&tlv(OBJECT_IDENTIFIER, &[name.as_bytes()]), &tlv(EXPLICIT, &[value])])
    };
    let list_of = |one: &[u8]| named(DATA, &tlv(OCTET_STRING, &[&tlv(SEQUENCE, &[one])]));
    let store = tlv(SEQUENCE, &[&[INTEGER, 1, 3], &list_of(&list_of(&named(PROTECTED_KEY, key)))]);
    // Nothing but what comes out tells whether the password was right.
    let archive =
        open(&store, password).map_err(|error| if error == MALFORMED { StoreError::Password } else { error })?;
    let key = archive.keys.first().ok_or(StoreError::NoKey)?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}

fn own_certificate<'a>(key: &PrivateKeyBag, all: &'a [CertificateBag]) -> Option<&'a CertificateBag> {
    let own_id: &[u8] = key.local_key_id.as_ref()?.as_ref();
    all.iter().find(|bag| bag.local_key_id.as_deref() == Some(own_id))
}

/// The certificate and those that signed it, as far as the store has them.
fn chain_of(own: &CertificateBag, all: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![certificate(own)];
    let mut last = own;
    while chain.len() < LONGEST_CHAIN && last.cert.subject() != last.cert.issuer() {
        let Some(issuer) = all.iter().find(|bag| bag.cert.subject() == last.cert.issuer()) else { break };
        chain.push(certificate(issuer));
        last = issuer;
    }
    chain
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    CertificateDer::from(bag.cert.as_der().to_vec())
}
