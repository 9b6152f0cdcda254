//! PEM: certificates and private keys as text (RFC 7468). Kafka takes them from files or from configuration values
//! (KIP-651).

use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::pem::{PemObject, SectionKind, from_buf};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{Identity, MAX_CERTIFICATES, Roots, StoreError, effort, pem_blocks, pkcs12};
use crate::der::{EXPLICIT, OBJECT_IDENTIFIER, SEQUENCE, content};

const MALFORMED: StoreError = StoreError::Malformed("PEM");
/// The label of an encrypted private key.
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
/// The object identifiers of extended key usages, in DER without tag and length.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0];

/// Parses a private key and its certificate chain. Both arguments may be the same text.
pub fn identity_of_pem(key: &[u8], chain: &[u8], password: Option<&str>) -> Result<Identity, StoreError> {
    let chain = roots_of_pem(chain)?;
    if chain.is_empty() {
        return Err(StoreError::NoKey);
    }
    Ok(Identity { chain, key: private_key(key, password)? })
}

/// Parses all certificates in a PEM text.
pub fn roots_of_pem(text: &[u8]) -> Result<Roots, StoreError> {
    let mut roots = Vec::new();
    // `normalized` keeps the blocks whose label ends with this word, and rewrites them in the strict form that the
    // parser needs.
    for certificate in CertificateDer::pem_slice_iter(pem_blocks::normalized(text, "CERTIFICATE")?.as_bytes()) {
        roots.extend(without_trust_settings(certificate.map_err(|_| MALFORMED)?));
        if roots.len() > MAX_CERTIFICATES {
            return Err(StoreError::TooLarge);
        }
    }
    Ok(roots)
}

/// OpenSSL's `TRUSTED CERTIFICATE` has trust settings after the certificate, and Kafka ignores them. This returns `None`
/// if they reject every use in TLS, because system bundles list distrusted CAs in that way.
fn without_trust_settings(der: CertificateDer<'static>) -> Option<CertificateDer<'static>> {
    // Without bytes after the certificate's SEQUENCE, there are no settings.
    let Some((_, settings @ [_, ..])) = content(&der, SEQUENCE) else { return Some(der) };
    let rejected = rejected_usages(settings).unwrap_or_default();
    let is_distrusted =
        rejected.contains(&ANY_USAGE) || (rejected.contains(&SERVER_AUTH) && rejected.contains(&CLIENT_AUTH));
    (!is_distrusted).then(|| der[..der.len() - settings.len()].to_vec().into())
}

/// The settings start with an optional list of trusted usages. The rejected ones follow, with the tag `[0]`.
fn rejected_usages(settings: &[u8]) -> Option<Vec<&[u8]>> {
    let (fields, _) = content(settings, SEQUENCE)?;
    // Skip the trusted usages, if they are there.
    let (mut list, _) = content(content(fields, SEQUENCE).map_or(fields, |(_, rest)| rest), EXPLICIT)?;
    let mut usages = Vec::new();
    while let Some((usage, rest)) = content(list, OBJECT_IDENTIFIER) {
        usages.push(usage);
        list = rest;
    }
    Some(usages)
}

/// Parses the first private key in a PEM text. An encrypted key takes precedence over one that is not.
pub fn private_key(text: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, StoreError> {
    let text = pem_blocks::normalized(text, "PRIVATE KEY")?;
    let text = text.as_bytes();
    if let Some(encrypted) = encrypted_key(text) {
        return decrypt_key(&encrypted, password.ok_or(StoreError::NoPassword)?);
    }
    match PrivateKeyDer::from_pem_slice(text) {
        Ok(key) => Ok(key),
        Err(rustls::pki_types::pem::Error::NoItemsFound) => Err(StoreError::NoKey),
        Err(_) => Err(MALFORMED),
    }
}

/// Decrypts a PKCS#8 private key. `protected` is its `EncryptedPrivateKeyInfo` in DER. The error `Protection` means
/// that this structure is corrupt, or that its encryption scheme is not supported.
pub(super) fn decrypt_key(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    // `protects` recognizes the older schemes of PKCS#12, such as PBE-SHA1-3DES, which need another library. Of the
    // other schemes, only PBES2 is supported.
    if pkcs12::protects(protected) {
        return pkcs12::decrypt_key(protected, password);
    }
    let key = EncryptedPrivateKeyInfoRef::try_from(protected).map_err(|_| StoreError::Protection)?;
    if key.encryption_algorithm.pbes2().is_none() {
        return Err(StoreError::Protection);
    }
    // The key's header sets the cost of deriving the cipher key from the password. Without a limit on it, decryption
    // could take hours or all memory.
    if !effort::is_key_within_limits(&key.encryption_algorithm) {
        return Err(StoreError::Effort);
    }
    let key = key.decrypt(password).map_err(|_| StoreError::Password)?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

/// The DER bytes of the first encrypted key.
fn encrypted_key(text: &[u8]) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(text).ok()?;
    let (_, rest) = text.split_once(&format!("-----BEGIN {ENCRYPTED}-----"))?;
    let (body, _) = rest.split_once(&format!("-----END {ENCRYPTED}-----"))?;
    // The PEM parser does not know this label, so substitute one that it knows.
    let relabelled = format!("-----BEGIN PRIVATE KEY-----{body}-----END PRIVATE KEY-----");
    match from_buf(&mut relabelled.as_bytes()) {
        Ok(Some((SectionKind::PrivateKey, bytes))) => Some(bytes),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> (String, String) {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate =
            rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        (key.serialize_pem(), certificate.pem())
    }

    #[test]
    fn key_and_chain_are_read_from_one_text_or_two() {
        let (key, chain) = pair();
        let both = format!("{chain}\n{key}");
        let identity = identity_of_pem(both.as_bytes(), both.as_bytes(), None).unwrap();
        assert_eq!(identity.chain, identity_of_pem(key.as_bytes(), chain.as_bytes(), None).unwrap().chain);
        assert!(!format!("{identity:?}").contains("PRIVATE"));
    }

    #[test]
    fn missing_and_malformed_blocks_have_different_errors() {
        let (key, chain) = pair();
        let refused = |key: &str, chain: &str| identity_of_pem(key.as_bytes(), chain.as_bytes(), None).unwrap_err();
        assert_eq!(refused(&key, ""), StoreError::NoKey);
        assert_eq!(refused("", &chain), StoreError::NoKey);
        assert_eq!(refused("-----BEGIN PRIVATE KEY-----\n!!\n-----END PRIVATE KEY-----", &chain), MALFORMED);
    }

    /// Written by `openssl pkcs8 -topk8 -v2 aes-256-cbc -passout pass:secret` for a P-256 key.
    const PROTECTED: &str = include_str!("../../tests/data/protected-key.pem");

    /// The same key, with `-v1 PBE-SHA1-3DES`, which every Java version can read.
    const PROTECTED_FOR_JAVA: &str = include_str!("../../tests/data/protected-key-3des.pem");

    #[test]
    fn encrypted_key_requires_its_password() {
        let (_, chain) = pair();
        let open = |key: &str, password| identity_of_pem(key.as_bytes(), chain.as_bytes(), password).map(|it| it.key);
        assert_eq!(open(PROTECTED, Some("secret")).unwrap(), open(PROTECTED_FOR_JAVA, Some("secret")).unwrap());
        for key in [PROTECTED, PROTECTED_FOR_JAVA] {
            assert_eq!(open(key, Some("other")), Err(StoreError::Password));
            assert_eq!(open(key, None), Err(StoreError::NoPassword));
        }
    }

    #[test]
    fn a_key_store_may_have_a_byte_order_mark_indentation_or_one_line() {
        let both = format!("{}{PROTECTED}", pair().1);
        let open =
            |text: &str| identity_of_pem(text.as_bytes(), text.as_bytes(), Some("secret")).map(|it| (it.chain, it.key));
        for form in [format!("\u{feff}{both}"), format!("  {}", both.replace('\n', "\r\n  ")), both.replace('\n', " ")]
        {
            assert_eq!(open(&form).unwrap(), open(&both).unwrap());
        }
    }

    /// One CA three times, written by `openssl x509 -trustout`: with `-addtrust serverAuth -addreject emailProtection`,
    /// with `-addreject serverAuth -addreject clientAuth`, and with `-addreject anyExtendedKeyUsage`.
    const WITH_TRUST_SETTINGS: &str = include_str!("../../tests/data/trust-settings.pem");

    #[test]
    fn a_trusted_certificate_counts_unless_it_is_rejected_for_tls() {
        assert_eq!(WITH_TRUST_SETTINGS.matches("BEGIN TRUSTED CERTIFICATE").count(), 3);
        let roots = roots_of_pem(WITH_TRUST_SETTINGS.as_bytes()).unwrap();
        assert_eq!(rustls::RootCertStore::empty().add_parsable_certificates(roots), (1, 0));
    }
}
