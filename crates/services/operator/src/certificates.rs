//! Issues the certificates of TLS users with the clients CA.

use std::time::Duration;

use p12_keystore::{KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::ParsedExtension;

pub(crate) const SECONDS_PER_DAY: i64 = 86_400;
/// A certificate is valid from this long ago, because a broker's clock may be behind.
const CLOCK_SKEW_SECONDS: i64 = 300;
/// The end of the year 9999, which is the last time that a certificate can state.
const MAX_SECONDS: i64 = 253_402_300_799;
/// X.509's limit on a common name.
const MAX_NAME_LENGTH: usize = 64;
/// The password is random and is in the same Secret as the key store, so more rounds add no security.
const KEY_STORE_ROUNDS: u32 = 2048;

/// The CA that signs users' certificates.
pub(crate) struct ClientsCa {
    /// The text of `ca.crt`.
    pub(crate) pem: Vec<u8>,
    /// In seconds since 1970.
    pub(crate) expires: i64,
    issuer: Issuer<'static, KeyPair>,
    subject: Vec<u8>,
    has_key_id: bool,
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
        let key = tls::store::private_key(key_pem, None).map_err(|error| format!("ca.key: {error}"))?;
        let key = KeyPair::try_from(&key).map_err(|error| format!("ca.key: {error}"))?;
        let chain = tls::store::roots_of_pem(&pem).map_err(|error| format!("ca.crt: {error}"))?;
        let parsed = chain.iter().filter_map(|der| parse(der));
        let own = parsed.filter(|it| *it.public_key().subject_public_key.data == *key.public_key_raw());
        let own = own.max_by_key(|it| it.validity().not_after.timestamp());
        let own = own.ok_or("ca.crt has no certificate for the private key in ca.key")?;

        let key_id = own.iter_extensions().find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        let has_key_id = key_id.is_some();
        let mut params = CertificateParams::default();
        params.distinguished_name = subject_of(&own).ok_or(UNSUPPORTED_SUBJECT)?;
        params.key_identifier_method = KeyIdMethod::PreSpecified(key_id.unwrap_or_default());

        let expires = own.validity().not_after.timestamp();
        let subject = own.subject().as_raw().to_vec();
        Ok(ClientsCa { pem, expires, issuer: Issuer::new(params, key), subject, has_key_id })
    }

    /// A certificate for `CN=name`, also as a PKCS#12 store with this password. `now` is in seconds since 1970.
    pub(crate) fn issue(&self, name: &str, now: i64, days: i64, password: &str) -> Result<Issued, String> {
        if name.len() > MAX_NAME_LENGTH {
            return Err(format!("the name of a TLS user may have at most {MAX_NAME_LENGTH} characters"));
        }
        if self.expires <= now {
            return Err(format!("the clients CA expired on {}; renew its certificate", tls::day(self.expires)));
        }

        let time = |seconds: i64| {
            rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.clamp(0, MAX_SECONDS).unsigned_abs())
        };
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = time(now - CLOCK_SKEW_SECONDS);
        params.not_after = time(now.saturating_add(days.saturating_mul(SECONDS_PER_DAY)));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = self.has_key_id;

        let failed = |error: rcgen::Error| format!("cannot issue a certificate: {error}");
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        // Verifiers find the CA by these bytes.
        if parse(certificate.der()).is_none_or(|it| it.issuer().as_raw() != self.subject) {
            return Err(UNSUPPORTED_SUBJECT.to_owned());
        }

        let key_store = key_store(name, key.serialized_der(), certificate.der(), password);
        let key_store = key_store.map_err(|error| format!("cannot write user.p12: {error}"))?;
        Ok(Issued { key_pem: key.serialize_pem(), certificate_pem: certificate.pem(), key_store })
    }
}

const UNSUPPORTED_SUBJECT: &str = "the clients CA's subject repeats an attribute or has an unsupported encoding; \
     use another CA, or issue the certificates yourself with authentication.type tls-external";

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

fn subject_of(certificate: &X509Certificate<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for attribute in certificate.subject().iter_attributes() {
        let text = std::str::from_utf8(attribute.as_slice()).ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => DnValue::Utf8String(text.to_owned()),
        };
        let oid: Vec<u64> = attribute.attr_type().iter()?.collect();
        name.push(DnType::from_oid(&oid), value);
    }
    Some(name)
}

fn key_store(alias: &str, key: &[u8], certificate: &[u8], password: &str) -> p12_keystore::Result<Vec<u8>> {
    let chain = [p12_keystore::Certificate::from_der(certificate)?];
    let entry = PrivateKeyChain::new(alias, PrivateKey::from_der(key)?, chain);
    let mut store = KeyStore::new();
    store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(entry));
    store.writer(password).encryption_iterations(KEY_STORE_ROUNDS).mac_iterations(KEY_STORE_ROUNDS).write()
}

/// The end of a user's certificate in seconds since 1970. `None` if it cannot be read, or is for another user.
pub(crate) fn expiry(certificate_pem: &[u8], name: &str) -> Option<i64> {
    let chain = tls::store::roots_of_pem(certificate_pem).ok()?;
    let own = chain.first()?;
    tls::valid_until(own).filter(|_| tls::subject(own) == Some(format!("CN={name}")))
}
