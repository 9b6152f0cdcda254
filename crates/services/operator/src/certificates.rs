//! Issues the certificates of TLS users with the clients CA.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub(crate) use issuer::SECONDS_PER_DAY;
use issuer::{Authority, IssuerError, Purpose, Request, RevocationList, Serial};
use p12_keystore::{KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use tls::rustls::RootCertStore;
use tls::rustls::crypto::aws_lc_rs::default_provider;
use tls::rustls::pki_types::{CertificateDer, UnixTime};
use tls::rustls::server::WebPkiClientVerifier;

/// A certificate is valid from this long ago, because a broker's clock may be behind.
const CLOCK_SKEW_SECONDS: i64 = 300;
/// X.509's limit on a common name.
const MAX_NAME_LENGTH: usize = 64;
/// The password is random and is in the same Secret as the key store, so more rounds add no security.
const KEY_STORE_ROUNDS: u32 = 2048;
/// This many bytes at the end of a public key tell it from the other keys of the clients CA.
const KEY_ID_BYTES: usize = 24;

/// The CA that signs users' certificates.
pub(crate) struct ClientsCa {
    /// The text of `ca.crt`.
    pub(crate) pem: Vec<u8>,
    /// In seconds since 1970.
    pub(crate) expires: i64,
    authority: Authority,
}

/// A user's private key and certificate.
pub(crate) struct Issued {
    pub(crate) key_pem: String,
    pub(crate) certificate_pem: String,
    pub(crate) key_store: Vec<u8>,
}

impl ClientsCa {
    /// `pem` may be a chain. The issuer is the certificate that belongs to the key.
    pub(crate) fn new(pem: Vec<u8>, key_pem: &[u8]) -> Result<ClientsCa, String> {
        let authority = Authority::load(&pem, key_pem).map_err(explain)?;
        Ok(ClientsCa { pem, expires: authority.expires(), authority })
    }

    /// A new key and a certificate for `CN=name` that is valid for `days`, also as a PKCS#12 store with this password.
    /// `now` is in seconds since 1970.
    pub(crate) fn issue(&self, name: &str, now: i64, days: i64, password: &str) -> Result<Issued, String> {
        if name.len() > MAX_NAME_LENGTH {
            return Err(format!("the name of a TLS user may have at most {MAX_NAME_LENGTH} characters"));
        }
        if self.expires <= now {
            return Err(format!("the clients CA expired on {}; renew its certificate", tls::day(self.expires)));
        }

        // A broker takes a client's principal from the subject, so the certificate needs no host names.
        let request = Request {
            common_name: name,
            organization: None,
            hosts: Vec::new(),
            purpose: Purpose::Client,
            validity: now - CLOCK_SKEW_SECONDS..now.saturating_add(days.saturating_mul(SECONDS_PER_DAY)),
        };
        let issued = self.authority.issue(&request).map_err(explain)?;

        let key_store = key_store(name, &issued.key_der, &issued.certificate_der, password);
        let key_store = key_store.map_err(|error| format!("cannot write user.p12: {error}"))?;
        Ok(Issued { key_pem: issued.key_pem, certificate_pem: issued.certificate_pem, key_store })
    }

    /// Whether `ca.key` is the key with this id, from [`signer`].
    pub(crate) fn has_key(&self, id: &str) -> bool {
        key_id(&self.authority.certificate().into()).is_some_and(|own| own == id)
    }

    /// Whether `ca.crt` has a certificate for the key with this id.
    pub(crate) fn trusts_key(&self, id: &str) -> bool {
        let chain = tls::store::roots_of_pem(&self.pem).unwrap_or_default();
        chain.iter().filter_map(key_id).any(|trusted| trusted == id)
    }

    /// Signs a list of exactly these certificates.
    pub(crate) fn revocation_list(&self, revoked: &[Serial], now: i64) -> Result<RevocationList, String> {
        let no_earlier_list = None;
        self.authority.revoke(no_earlier_list, revoked, now).map_err(explain)
    }
}

/// The id of the key in `ca_pem` that has signed a user's certificate, which `expires` at that time.
pub(crate) fn signer(certificate: &CertificateDer<'_>, expires: i64, ca_pem: &[u8]) -> Option<String> {
    let while_valid = UnixTime::since_unix_epoch(Duration::from_secs(expires.try_into().ok()?));
    tls::store::roots_of_pem(ca_pem).ok()?.iter().find_map(|ca| {
        let verifier = WebPkiClientVerifier::builder_with_provider(store_of(ca)?.into(), Arc::new(default_provider()));
        verifier.build().ok()?.verify_client_cert(certificate, &[], while_valid).ok()?;
        key_id(ca)
    })
}

/// Unlike a subject key identifier, every CA has this id.
fn key_id(ca: &CertificateDer<'_>) -> Option<String> {
    let key = store_of(ca)?.roots.pop()?.subject_public_key_info;
    key.last_chunk::<KEY_ID_BYTES>().map(|end| STANDARD.encode(end))
}

fn store_of(ca: &CertificateDer<'_>) -> Option<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add(ca.clone()).ok().map(|()| store)
}

/// The error with the names of the Secret's entries.
fn explain(error: IssuerError) -> String {
    match error {
        IssuerError::Key(reason) => format!("ca.key: {reason}"),
        IssuerError::Chain(reason) => format!("ca.crt: {reason}"),
        IssuerError::KeyMismatch => "ca.crt has no certificate for the private key in ca.key".to_owned(),
        IssuerError::UnsupportedSubject => {
            "the clients CA's subject repeats an attribute or has an unsupported encoding; \
             use another CA, or issue the certificates yourself with authentication.type tls-external"
                .to_owned()
        }
        other => other.to_string(),
    }
}

/// A PKCS#12 store with one entry, from a private key and its certificate in DER.
fn key_store(alias: &str, key: &[u8], certificate: &[u8], password: &str) -> p12_keystore::Result<Vec<u8>> {
    let chain = [p12_keystore::Certificate::from_der(certificate)?];
    let entry = PrivateKeyChain::new(alias, PrivateKey::from_der(key)?, chain);
    let mut store = KeyStore::new();
    store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(entry));
    store.writer(password).encryption_iterations(KEY_STORE_ROUNDS).mac_iterations(KEY_STORE_ROUNDS).write()
}

/// The end of a user's certificate in seconds since 1970. `None` if it cannot be read, or is for another user.
pub(crate) fn expiry(certificate_pem: &[u8], name: &str) -> Option<i64> {
    // This only parses the PEM text. The user's own certificate is the first.
    let chain = tls::store::roots_of_pem(certificate_pem).ok()?;
    let own = chain.first()?;
    tls::valid_until(own).filter(|_| tls::subject(own) == Some(format!("CN={name}")))
}
