//! Stores written by Java's keytool, intact and corrupted.

use tls::StoreError;
use tls::store::{StoreKind::Java, identity, roots};

const KEYS_P12: &[u8] = include_bytes!("data/keys.p12");
const KEYS_JKS: &[u8] = include_bytes!("data/keys.jks");
const TRUST_P12: &[u8] = include_bytes!("data/trust.p12");
const TRUST_JKS: &[u8] = include_bytes!("data/trust.jks");

#[test]
fn keys_open_with_their_passwords_only() {
    for (store, key_password) in [(KEYS_P12, None), (KEYS_JKS, Some("key-secret"))] {
        let identity = identity(store, Java, Some("store-secret"), key_password).unwrap();
        assert_eq!(identity.chain.len(), 1);
        assert_eq!(tls::subject(&identity.chain[0]).as_deref(), Some("CN=broker,O=Example"));
    }
    let refused = |store, password, key| identity(store, Java, password, key).map(|_| ()).unwrap_err();
    assert_eq!(refused(KEYS_P12, Some("x"), None), StoreError::Password);
    assert_eq!(refused(KEYS_JKS, Some("x"), Some("key-secret")), StoreError::Password);
    assert_eq!(refused(KEYS_JKS, Some("store-secret"), Some("x")), StoreError::Password);
    assert_eq!(refused(TRUST_P12, Some("store-secret"), None), StoreError::NoKey);
    assert_eq!(refused(TRUST_JKS, Some("store-secret"), None), StoreError::NoKey);
}

#[test]
fn trusted_certificates_are_read() {
    let from_p12 = roots(TRUST_P12, Java, Some("store-secret")).unwrap();
    assert_eq!(from_p12, roots(TRUST_JKS, Java, Some("store-secret")).unwrap());
    assert_eq!(from_p12, roots(TRUST_JKS, Java, None).unwrap(), "certificates are not secret");
    assert_eq!(from_p12.len(), 1);
}

#[test]
fn a_key_store_is_a_trust_store_of_its_own_certificate() {
    for store in [KEYS_P12, KEYS_JKS] {
        let own = identity(store, Java, Some("store-secret"), Some("key-secret")).unwrap().chain;
        assert_eq!(roots(store, Java, Some("store-secret")), Ok(own));
    }
}

#[test]
fn a_store_need_not_be_protected() {
    assert_eq!(identity(include_bytes!("data/open.p12"), Java, None, None).unwrap().chain.len(), 1);
}

/// Truncating a store or changing a byte gives an error or the same result, and never a panic.
#[test]
fn corrupt_stores_are_rejected() {
    for store in [KEYS_P12, KEYS_JKS, TRUST_P12, TRUST_JKS] {
        for length in (0..store.len()).step_by(7) {
            assert!(identity(&store[..length], Java, Some("store-secret"), Some("key-secret")).is_err());
            assert!(roots(&store[..length], Java, Some("store-secret")).is_err());
        }
    }
    // Without a password the digest is not verified, so the parser itself must handle corrupt input.
    for index in (0..TRUST_JKS.len()).step_by(3) {
        let mut corrupt = TRUST_JKS.to_vec();
        corrupt[index] ^= 0x41;
        let _ = roots(&corrupt, Java, None);
        assert!(roots(&corrupt, Java, Some("store-secret")).is_err(), "byte {index}");
    }
}
