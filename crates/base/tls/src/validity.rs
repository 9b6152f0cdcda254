//! Certificate expiry dates, and readable messages about them for operators.

use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;

use crate::{Identity, Roots};

/// A certificate that expires within this many seconds is reported.
const WARNING_SECONDS: i64 = 30 * 86_400;

/// When peers start to reject a certificate: at its own expiry, or at the earlier one of a CA that has signed it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Expiry {
    /// The file or the key that holds the certificate.
    pub location: String,
    /// The time, in seconds since 1970.
    pub end: i64,
    /// The name of the CA, if that expires first.
    pub issuer: Option<String>,
}

impl Expiry {
    /// The expiry of an identity's certificate. `None` if that cannot be parsed.
    pub fn of(location: &str, identity: &Identity, trusted: &Roots) -> Option<Expiry> {
        let own = identity.chain.first()?;
        let own_end = valid_until(own)?;
        let known: Vec<&[u8]> = identity.chain.iter().chain(trusted).map(|der| &der[..]).collect();
        let earlier_issuer = first_expiring_issuer(own, &known).filter(|(_, end)| *end < own_end);
        let (issuer, end) = earlier_issuer.map_or((None, own_end), |(name, end)| (Some(name), end));
        Some(Expiry { location: location.to_owned(), end, issuer })
    }

    /// `expires on DAY` or `expired on DAY`, if the end is less than 30 days after `now`, in seconds since 1970.
    pub fn warning(&self, now: i64) -> Option<String> {
        let left = self.end.saturating_sub(now);
        let verb = if left < 0 { "expired" } else { "expires" };
        (left < WARNING_SECONDS).then(|| format!("{verb} on {}", day(self.end)))
    }

    /// Names the certificate that expires, as the subject of a sentence.
    pub fn subject(&self) -> String {
        let location = &self.location;
        match &self.issuer {
            Some(name) => format!("the CA {name}, which has signed the certificate in {location},"),
            None => format!("the certificate in {location}"),
        }
    }
}

/// The expiry time of a DER certificate, in seconds since 1970. `None` if it cannot be parsed.
pub fn valid_until(certificate: &[u8]) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// The name and expiry time, in seconds since 1970, of the CA that expires first among those above a certificate,
/// including the root. `known` has the certificates of the chain and of the trust store. All certificates are DER.
/// Returns `None` if the certificate cannot be parsed, is self-signed, or has an issuer that is not in `known`.
pub fn first_expiring_issuer(certificate: &[u8], known: &[&[u8]]) -> Option<(String, i64)> {
    let parse = |der| x509_parser::parse_x509_certificate(der).ok().map(|(_, parsed)| parsed);
    let end = |certificate: &X509Certificate<'_>| certificate.validity().not_after.timestamp();
    let own = parse(certificate)?;
    let known: Vec<X509Certificate<'_>> = known.iter().copied().filter_map(parse).collect();

    let mut issuers = Vec::new();
    let mut current = &own;
    // Follow the issuers up to a self-signed root, or to a certificate whose issuer is unknown. The limit on the length
    // ends a cycle of CAs that have signed each other.
    while issuers.len() < known.len() && !is_issuer_of(current, current) {
        // While a CA is renewed, both of its certificates are known, and clients accept the later one.
        let Some(issuer) =
            known.iter().filter(|candidate| is_issuer_of(candidate, current)).max_by_key(|candidate| end(candidate))
        else {
            break;
        };
        issuers.push(issuer);
        current = issuer;
    }
    issuers.into_iter().min_by_key(|issuer| end(issuer)).map(|issuer| (issuer.subject().to_string(), end(issuer)))
}

/// A new CA often has the name of the old one, so the key ids must match too where both certificates have them.
fn is_issuer_of(issuer: &X509Certificate<'_>, signed: &X509Certificate<'_>) -> bool {
    let own_key = issuer.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
        _ => None,
    });
    let signing_key = signed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref().map(|key| key.0),
        _ => None,
    });
    let has_other_key = own_key.zip(signing_key).is_some_and(|(own, signing)| own != signing);
    issuer.subject().as_raw() == signed.issuer().as_raw() && !has_other_key
}

/// Checks that `time` is within the certificate's validity period.
pub(crate) fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), Error> {
    let moment =
        |time: ASN1Time| UnixTime::since_unix_epoch(Duration::from_secs(time.timestamp().max(0).unsigned_abs()));
    let not_before = moment(certificate.validity().not_before);
    let not_after = moment(certificate.validity().not_after);
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before }.into())
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after }.into())
    } else {
        Ok(())
    }
}

/// Formats seconds since 1970 as a UTC date, such as `2026-01-31`.
pub fn day(seconds: i64) -> String {
    match ASN1Time::from_timestamp(seconds) {
        Ok(time) => time.to_datetime().date().to_string(),
        // Beyond the year 9999.
        Err(_) => format!("{seconds} (seconds since 1970)"),
    }
}

/// Describes a handshake failure. An expiry is shown as a date, where rustls would show seconds since 1970.
pub fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
            format!("the certificate expired on {}", day(i64::try_from(not_after.as_secs()).unwrap_or(i64::MAX)))
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the certificate presented to the peer has expired".to_owned()
        }
        Error::InvalidCertificate(CertificateError::Revoked) => {
            format!("the peer's certificate or its CA is revoked by a list in {}", crate::CRL_LOCATION)
        }
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            "the certificate presented to the peer is revoked: replace it".to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_formatted_as_a_date() {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2020, 2, 29);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(day(valid_until(certificate.der()).unwrap()), "2020-02-29");
        assert_eq!(valid_until(b"no certificate"), None);
        assert!(day(i64::MAX).starts_with("9223372036854775807"));
    }

    type Signer = rcgen::Issuer<'static, rcgen::KeyPair>;

    fn issue(name: &str, year: i32, signer: Option<&Signer>) -> (Vec<u8>, Signer) {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.use_authority_key_identifier_extension = true;
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = signer.map_or_else(|| params.self_signed(&key), |it| params.signed_by(&key, it));
        (certificate.expect("a certificate").der().to_vec(), rcgen::Issuer::new(params, key))
    }

    #[test]
    fn only_the_cas_that_have_signed_a_certificate_count() {
        let (root, root_signer) = issue("root", 2040, None);
        let (middle, middle_signer) = issue("middle", 2035, Some(&root_signer));
        let (own, _) = issue("node", 2031, Some(&middle_signer));
        let (unrelated, _) = issue("other", 2030, None);
        let (same_name, _) = issue("middle", 2050, Some(&root_signer));
        let first = |own: &[u8], known: &[&[u8]]| first_expiring_issuer(own, known).map(|(name, end)| (name, day(end)));

        let expected = Some(("CN=middle".to_owned(), "2035-01-01".to_owned()));
        assert_eq!(first(&own, &[&own, &unrelated, &same_name, &middle, &root]), expected);
        assert_eq!(first(&middle, &[&root]), Some(("CN=root".to_owned(), "2040-01-01".to_owned())));
        assert_eq!([first(&own, &[&unrelated]), first(&root, &[&root])], [None, None]);
    }
}
