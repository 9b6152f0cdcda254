//! Until when a certificate is valid, in words for those who must replace it.

use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

/// The end of a certificate (DER), in seconds since 1970; nothing if it cannot be read.
pub fn valid_until(certificate: &[u8]) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// Is a certificate valid at this time?
pub(crate) fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), Error> {
    let moment = |it: ASN1Time| UnixTime::since_unix_epoch(Duration::from_secs(it.timestamp().max(0).unsigned_abs()));
    let (not_before, not_after) = (moment(certificate.validity().not_before), moment(certificate.validity().not_after));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before }.into())
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after }.into())
    } else {
        Ok(())
    }
}

/// The day of a moment in seconds since 1970, as `2026-01-31` (UTC).
pub fn day(seconds: i64) -> String {
    match ASN1Time::from_timestamp(seconds) {
        Ok(time) => time.to_datetime().date().to_string(),
        // Beyond the year 9999.
        Err(_) => format!("{seconds} (seconds since 1970)"),
    }
}

/// Why a handshake failed. What rustls says of a certificate that has expired holds seconds since 1970 only.
pub fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
            format!("the certificate expired on {}", day(i64::try_from(not_after.as_secs()).unwrap_or(i64::MAX)))
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the certificate presented to the peer has expired".to_owned()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_certificate_is_a_day() {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(2020, 2, 29);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(day(valid_until(certificate.der()).unwrap()), "2020-02-29");
        assert_eq!(valid_until(b"no certificate"), None);
        assert!(day(i64::MAX).starts_with("9223372036854775807"));
    }
}
