//! PKCS#12 (RFC 7292): the default format of Java's keytool. A store wraps each key and each certificate in a "bag",
//! with its attributes. A key and its leaf certificate have the same attribute "local key id".

use std::collections::HashSet;

use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use pkcs8::ObjectIdentifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{Entries, Identity, MAX_CERTIFICATES, StoreError, effort};
use crate::der::{EXPLICIT, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, content, tlv};

const MALFORMED: StoreError = StoreError::Malformed("PKCS#12");
/// The maximum number of certificates in a chain.
const MAX_CHAIN_LENGTH: usize = 16;

/// The OIDs of unencrypted data and of an encrypted key.
const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const PROTECTED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
/// The OID prefix of the encryption schemes that PKCS#12 defines.
const PKCS12_SCHEMES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1");

/// Parses a store into its first key with its chain, and its trusted certificates. A missing password counts as empty.
pub(super) fn read(bytes: &[u8], password: Option<&str>) -> Result<Entries, StoreError> {
    let archive = open(bytes, password.unwrap_or(""))?;
    if archive.certs.len().max(archive.keys.len()) > MAX_CERTIFICATES {
        return Err(StoreError::TooLarge);
    }

    let mut entries = Entries::default();
    // Read only the first key that has a certificate. Callers need no other, and building a chain searches all
    // certificates.
    let first = archive.keys.iter().find_map(|key| Some((key, leaf_certificate(key, &archive.certs)?)));
    if let Some((key, own)) = first {
        let key = PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into();
        entries.keys.push(Identity { chain: chain_of(own, &archive.certs), key });
    }

    // `bag.trusted` is Java's mark for a trusted certificate. OpenSSL does not set it, so all certificates of a store
    // without keys are trusted. As in Java, the leaf certificate of a key is trusted too.
    let key_ids: HashSet<&[u8]> =
        archive.keys.iter().filter_map(|key| Some(key.local_key_id.as_ref()?.as_ref())).collect();
    let is_of_key = |bag: &CertificateBag| bag.local_key_id.as_deref().is_some_and(|id| key_ids.contains(id));
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || archive.keys.is_empty() || is_of_key(bag));
    entries.trusted = trusted.map(certificate).collect();
    Ok(entries)
}

/// Decrypts a store, unless its key derivation would take too much time or memory.
fn open(bytes: &[u8], password: &str) -> Result<Pkcs12Archive, StoreError> {
    use p12_keystore::error::Error;
    if !effort::is_store_within_limits(bytes) {
        return Err(StoreError::Effort);
    }
    // Encrypted parts cannot be checked in advance, and an scrypt cost of 0 makes the library panic.
    let opened = std::panic::catch_unwind(|| Pkcs12Archive::from_pkcs12(bytes, password));
    opened.map_err(|_| MALFORMED)?.map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => StoreError::Password,
        Error::UnsupportedEncryptionScheme => StoreError::Protection,
        _ => MALFORMED,
    })
}

/// Whether this PKCS#8 key is encrypted with a PKCS#12 scheme, such as PBE-SHA1-3DES.
pub(super) fn protects(key: &[u8]) -> bool {
    let algorithm = content(key, SEQUENCE).and_then(|(parts, _)| content(parts, SEQUENCE));
    let name = algorithm.and_then(|(algorithm, _)| content(algorithm, OBJECT_IDENTIFIER));
    name.is_some_and(|(name, _)| name.starts_with(PKCS12_SCHEMES.as_bytes()))
}

/// Decrypts such a key. The library supports these schemes only inside a store, so this wraps the key in one.
pub(super) fn decrypt_key(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    // `named` encodes a value with the OID of its type, and `list_of` encodes unencrypted data with one item. A store
    // is the version 3 and a list of contents, each of which is a list of bags.
    let named = |name: ObjectIdentifier, value: &[u8]| {
        tlv(SEQUENCE, &[&tlv(OBJECT_IDENTIFIER, &[name.as_bytes()]), &tlv(EXPLICIT, &[value])])
    };
    let list_of = |one: &[u8]| named(DATA, &tlv(OCTET_STRING, &[&tlv(SEQUENCE, &[one])]));
    let store = tlv(SEQUENCE, &[&[INTEGER, 1, 3], &list_of(&list_of(&named(PROTECTED_KEY, key)))]);
    // This store has no MAC, so malformed plaintext is the sign of a wrong password.
    let archive =
        open(&store, password).map_err(|error| if error == MALFORMED { StoreError::Password } else { error })?;
    let key = archive.keys.first().ok_or(StoreError::NoKey)?;
    Ok(PrivatePkcs8KeyDer::from(key.key.as_der().to_vec()).into())
}

/// The certificate that has the key's local key id.
fn leaf_certificate<'a>(key: &PrivateKeyBag, all: &'a [CertificateBag]) -> Option<&'a CertificateBag> {
    let own_id: &[u8] = key.local_key_id.as_ref()?.as_ref();
    all.iter().find(|bag| bag.local_key_id.as_deref() == Some(own_id))
}

/// The leaf certificate and those of its issuers that the store contains.
fn chain_of(own: &CertificateBag, all: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![certificate(own)];
    let mut last = own;
    // A self-signed certificate ends the chain. The length limit also ends a cycle.
    while chain.len() < MAX_CHAIN_LENGTH && last.cert.subject() != last.cert.issuer() {
        let Some(issuer) = all.iter().find(|bag| bag.cert.subject() == last.cert.issuer()) else { break };
        chain.push(certificate(issuer));
        last = issuer;
    }
    chain
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    CertificateDer::from(bag.cert.as_der().to_vec())
}
