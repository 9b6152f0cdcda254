//! Certificates for tests: a CA and the certificates that it signs.

use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use tls::rustls::ClientConfig;
use tls::{Choice, ClientTls, client_config, store};

/// The year 2100, in seconds since 1970.
const FAR_AWAY: u64 = 4_102_444_800;

/// A certificate authority (CA).
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Default for Authority {
    fn default() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority");
        let key = KeyPair::generate().expect("a key");
        Authority(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }
}

impl Authority {
    /// Its certificate, in PEM.
    pub fn certificate(&self) -> String {
        self.0.pem()
    }

    /// A private key and a certificate for a name, in PEM; `localhost` is also 127.0.0.1.
    pub fn issue(&self, name: &str) -> (String, String) {
        self.issue_until(name, FAR_AWAY)
    }

    /// The same with a certificate that expires at this time, in seconds since 1970.
    pub fn issue_until(&self, name: &str, end: u64) -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let mut names = vec![name.to_owned()];
        names.extend((name == "localhost").then(|| "127.0.0.1".to_owned()));
        let mut params = CertificateParams::new(names).expect("names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end);
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        (key.serialize_pem(), certificate.pem())
    }

    /// A revocation list with these certificates. Both are in PEM.
    pub fn revocation_list(&self, certificates: &[&str]) -> String {
        let start = rcgen::date_time_ymd(1970, 1, 1);
        let entry = |pem: &&str| {
            let chain = store::roots_of_pem(pem.as_bytes()).expect("PEM");
            let (_, certificate) = x509_parser::parse_x509_certificate(&chain[0]).expect("a certificate");
            let serial_number = SerialNumber::from_slice(certificate.raw_serial());
            RevokedCertParams { serial_number, revocation_time: start, reason_code: None, invalidity_date: None }
        };
        let params = CertificateRevocationListParams {
            this_update: start,
            next_update: start + Duration::from_secs(FAR_AWAY),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: certificates.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).and_then(|list| list.pem()).expect("a list")
    }

    /// A client that trusts this CA. It has a certificate for `name`, if one is given.
    pub fn client(&self, name: Option<&str>) -> Arc<ClientConfig> {
        self.client_with(name.map(|name| self.issue(name)))
    }

    /// The same with a private key and a certificate that the test has.
    pub fn client_with(&self, pair: Option<(String, String)>) -> Arc<ClientConfig> {
        let identity =
            pair.map(|(key, chain)| store::identity_of_pem(key.as_bytes(), chain.as_bytes(), None).expect("a pair"));
        let roots = store::roots_of_pem(self.certificate().as_bytes()).expect("a certificate");
        client_config(ClientTls { identity, roots, checks_name: true, choice: Choice::all() }).expect("they fit")
    }
}
