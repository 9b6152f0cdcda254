//! PKCS#12 (RFC 7292): the format that Java's keytool writes today.

use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{Entries, Identity, MAX_CERTIFICATES, StoreError, effort};

const MALFORMED: StoreError = StoreError::Malformed("PKCS#12");
/// Certificates of a chain are looked for so many times at the most.
const LONGEST_CHAIN: usize = 16;

pub(super) fn read(bytes: &[u8], password: Option<&str>) -> Result<Entries, StoreError> {
    use p12_keystore::error::Error;
    if !effort::of_store_is_small(bytes) {
        return Err(StoreError::Effort);
    }
    // What the password hides cannot be looked at before, and a scrypt of no cost makes the library panic.
    let opened = std::panic::catch_unwind(|| Pkcs12Archive::from_pkcs12(bytes, password.unwrap_or("")));
    let archive = opened.map_err(|_| MALFORMED)?.map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) => StoreError::Password,
        _ => MALFORMED,
    })?;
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
    let trusted = archive.certs.iter().filter(|bag| bag.trusted || archive.keys.is_empty());
    entries.trusted = trusted.map(certificate).collect();
    Ok(entries)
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
