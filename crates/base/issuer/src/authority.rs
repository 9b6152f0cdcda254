//! A CA's key and certificate, and the certificates that it issues.

use std::ops::Range;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::ParsedExtension;

use crate::{IssuerError, parse, since_1970};

/// A CA that can sign.
pub struct Authority {
    pub(crate) signer: Issuer<'static, KeyPair>,
    /// The subject key identifier of its certificate.
    pub(crate) key_id: Option<Vec<u8>>,
    /// The subject of its certificate, in DER.
    subject: Vec<u8>,
    certificate: Vec<u8>,
    expires: i64,
    can_sign_all: bool,
    has_root: bool,
}

/// The side of a TLS connection that may present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// `clientAuth`.
    Client,
    /// `serverAuth`.
    Server,
    /// Both.
    ClientAndServer,
}

/// The contents of a new certificate.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The subject's `CN`.
    pub common_name: &'a str,
    /// The subject's `O`.
    pub organization: Option<&'a str>,
    /// Host names and IP addresses.
    pub hosts: Vec<String>,
    /// The extended key usage.
    pub purpose: Purpose,
    /// The validity period, in seconds since 1970.
    pub validity: Range<i64>,
}

/// A new private key with its certificate.
pub struct Issued {
    /// Unencrypted PKCS#8.
    pub key_pem: String,
    /// The same in DER.
    pub key_der: Vec<u8>,
    /// The certificate, without its chain.
    pub certificate_pem: String,
    /// The same in DER.
    pub certificate_der: Vec<u8>,
}

impl Issued {
    fn new(key: &KeyPair, certificate: &rcgen::Certificate) -> Issued {
        Issued {
            key_pem: key.serialize_pem(),
            key_der: key.serialize_der(),
            certificate_pem: certificate.pem(),
            certificate_der: certificate.der().to_vec(),
        }
    }
}

impl Authority {
    /// Creates a self-signed CA. Returns also its key and certificate.
    /// `validity` is in seconds since 1970.
    pub fn generate(name: &str, validity: Range<i64>) -> Result<(Authority, Issued), IssuerError> {
        // A CA's certificate has no organization and no host names.
        let mut params = params(name, None, Vec::new(), &validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let key = KeyPair::generate()?;
        let own = Issued::new(&key, &params.self_signed(&key)?);
        Ok((Authority::load(own.certificate_pem.as_bytes(), own.key_pem.as_bytes())?, own))
    }

    /// Loads a CA. Its certificate is the one in `chain_pem` that belongs to the key, and expires last.
    pub fn load(chain_pem: &[u8], key_pem: &[u8]) -> Result<Authority, IssuerError> {
        // `None` is the password: the key must not be encrypted.
        let key = tls::store::private_key(key_pem, None).map_err(|error| IssuerError::Key(error.to_string()))?;
        let key = KeyPair::try_from(&key).map_err(|error| IssuerError::Key(error.to_string()))?;
        // Despite its name, `roots_of_pem` returns every certificate in the text.
        let chain = tls::store::roots_of_pem(chain_pem).map_err(|error| IssuerError::Chain(error.to_string()))?;

        // Certificates that cannot be parsed as X.509 are skipped.
        let parsed: Vec<_> = chain.iter().filter_map(|der| Some((der, parse(der)?))).collect();
        let (der, own) = parsed
            .iter()
            .filter(|(_, certificate)| *certificate.public_key().subject_public_key.data == *key.public_key_raw())
            .max_by_key(|(_, certificate)| certificate.validity().not_after.timestamp())
            .ok_or(IssuerError::KeyMismatch)?;

        // rcgen takes the issuer's name and key identifier from these parameters. They must repeat those of the CA's
        // certificate, or verifiers would not connect new certificates to it.
        let key_id = own.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        let mut params = CertificateParams::default();
        params.distinguished_name = subject_of(own).ok_or(IssuerError::UnsupportedSubject)?;
        if let Some(id) = &key_id {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.clone());
        }

        // Without the extension, every usage is allowed.
        let has_usages = own
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign() && usage.value.crl_sign()));
        Ok(Authority {
            signer: Issuer::new(params, key),
            key_id,
            subject: own.subject().as_raw().to_vec(),
            certificate: der.to_vec(),
            expires: own.validity().not_after.timestamp(),
            can_sign_all: own.is_ca() && has_usages,
            // A certificate counts as self-signed if it names itself as its issuer. Its signature is not verified.
            has_root: parsed
                .iter()
                .any(|(_, certificate)| certificate.subject().as_raw() == certificate.issuer().as_raw()),
        })
    }

    /// The CA's own certificate in DER.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// When the CA's certificate expires, in seconds since 1970.
    pub fn expires(&self) -> i64 {
        self.expires
    }

    /// Whether its certificate allows it to sign both certificates and revocation lists.
    pub fn can_sign_all(&self) -> bool {
        self.can_sign_all
    }

    /// Whether the chain that it was loaded from has a self-signed certificate.
    pub fn has_root(&self) -> bool {
        self.has_root
    }

    /// Creates a key, and signs a certificate for it.
    pub fn issue(&self, request: &Request<'_>) -> Result<Issued, IssuerError> {
        let mut params = params(request.common_name, request.organization, request.hosts.clone(), &request.validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match request.purpose {
            Purpose::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Purpose::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Purpose::ClientAndServer => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = self.key_id.is_some();

        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.signer)?;
        // Verifiers find the CA by comparing these bytes with its subject. `subject_of` cannot reproduce every subject,
        // such as one that repeats an attribute, and the certificate would then be unusable.
        if parse(certificate.der()).is_none_or(|signed| signed.issuer().as_raw() != self.subject) {
            return Err(IssuerError::UnsupportedSubject);
        }
        Ok(Issued::new(&key, &certificate))
    }
}

/// The parameters that all certificates have: the subject, the alternative names (`hosts`) and the validity, which is
/// in seconds since 1970.
fn params(
    common_name: &str,
    organization: Option<&str>,
    hosts: Vec<String>,
    validity: &Range<i64>,
) -> Result<CertificateParams, IssuerError> {
    let mut params = CertificateParams::new(hosts)?;
    // Discard rcgen's default subject.
    params.distinguished_name = DistinguishedName::new();
    // RFC 2253 prints the attributes in reverse order, so this subject reads `CN=…,O=…`.
    if let Some(organization) = organization {
        params.distinguished_name.push(DnType::OrganizationName, organization);
    }
    params.distinguished_name.push(DnType::CommonName, common_name);

    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + since_1970(validity.start);
    params.not_after = epoch + since_1970(validity.end);
    Ok(params)
}

/// Copies a certificate's subject into rcgen's form. Each attribute keeps its string type where possible, so that it
/// encodes to the same bytes. `None` if an attribute cannot be represented.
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
