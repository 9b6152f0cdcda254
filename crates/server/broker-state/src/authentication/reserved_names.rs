//! `ReservedNames`: on a node with an identity, only a certificate from the cluster's CA may have a reserved name.
//!
//! The TLS handshake has proved that if the listener's trust store is `ca.pem` itself. On a listener that trusts other
//! CAs, a CA in `ca.pem` must have signed the certificate directly, because a connection keeps no chain.
//!
//! A node has an *identity* if `vltava.identity.dir` gives it a certificate from the cluster's CA. A name is *reserved*
//! if it has the part `O=vltava-system`, as those of the cluster's nodes and services do.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::{Listener, Settings};
use observe::RateLimitedLog;
use parking_lot::Mutex;
use runtime::Disk;
use tls::rustls::RootCertStore;
use tls::rustls::crypto::aws_lc_rs::default_provider;
use tls::rustls::pki_types::{CertificateDer, UnixTime};
use tls::rustls::server::WebPkiClientVerifier;
use tls::rustls::server::danger::ClientCertVerifier;

const IDENTITY_KEY: &str = "vltava.identity.dir";

/// Decides which of a listener's clients may have a reserved name.
pub struct ReservedNames {
    listener: String,
    ca_path: PathBuf,
    disk: Disk,
    /// `None` if the listener takes no principal from a certificate.
    verifier: Mutex<Option<Arc<dyn ClientCertVerifier>>>,
    /// It is never reset, because a listener keeps its former trust store if a reload fails.
    trusts_other_cas: AtomicBool,
}

impl fmt::Debug for ReservedNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReservedNames({})", self.ca_path.display())
    }
}

impl ReservedNames {
    /// `None` if the node has no identity, and so reserves no name.
    pub(super) fn of(settings: &Settings, listener: &Listener, disk: &Disk) -> Result<Option<ReservedNames>, String> {
        let Some(directory) = settings.explicit(IDENTITY_KEY).map(str::trim).filter(|path| !path.is_empty()) else {
            return Ok(None);
        };
        let names = ReservedNames {
            listener: listener.name.clone(),
            ca_path: Path::new(directory).join("ca.pem"),
            disk: disk.clone(),
            verifier: Mutex::new(None),
            trusts_other_cas: AtomicBool::new(false),
        };
        // Only a TLS listener without SASL takes its principals from certificates. Any other listener gets no verifier,
        // so `is_from_own_ca` is false for all of its clients.
        if listener.security_protocol.has_tls() && !listener.security_protocol.has_sasl() {
            *names.verifier.lock() = Some(names.read_ca()?);
            names.take_up(settings);
        }
        Ok(Some(names))
    }

    /// Notes the listener's trust store. It must be called before the listener uses these settings.
    pub(super) fn take_up(&self, settings: &Settings) {
        // `None` stands for no SASL mechanism: the keys have at most the listener's prefix.
        let location = settings.listener_value(&self.listener, None, "ssl.truststore.location");
        let inline = settings.listener_value(&self.listener, None, "ssl.truststore.certificates");
        let is_own_ca = location.text().is_some_and(|path| Path::new(path) == self.ca_path.as_path());
        if !is_own_ca || inline.text().is_some_and(|text| !text.is_empty()) {
            self.trusts_other_cas.store(true, Ordering::Release);
        }
    }

    /// Reads `ca.pem` again if the listener depends on that. Waits for the disk.
    pub fn reload(&self, now: Duration) {
        if !self.trusts_other_cas.load(Ordering::Acquire) || self.verifier.lock().is_none() {
            return;
        }
        match self.read_ca() {
            Ok(verifier) => *self.verifier.lock() = Some(verifier),
            Err(error) => {
                static LINE: RateLimitedLog = RateLimitedLog::new();
                // `left_out` is the number of lines that the rate limit has suppressed.
                LINE.log(now, |left_out| {
                    tracing::warn!(%error, left_out, "cannot reload the cluster's CA; keeping the current one");
                });
            }
        }
    }

    /// Whether a certificate that the listener's TLS handshake has accepted is from the cluster's CA.
    pub(super) fn is_from_own_ca(&self, certificate: &[u8]) -> bool {
        let Some(verifier) = self.verifier.lock().clone() else { return false };
        // If the listener trusts only `ca.pem`, its handshake is the proof. Otherwise the certificate is verified
        // without intermediates.
        !self.trusts_other_cas.load(Ordering::Acquire)
            || verifier.verify_client_cert(&CertificateDer::from(certificate), &[], UnixTime::now()).is_ok()
    }

    /// Builds a verifier that trusts only the CAs in `ca.pem`.
    fn read_ca(&self) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let failed = |error: &dyn fmt::Display| format!("{IDENTITY_KEY}: {}: {error}", self.ca_path.display());
        let pem = self.disk.read_at_most(&self.ca_path, tls::store::MAX_STORE_BYTES).map_err(|error| failed(&error))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(tls::store::roots_of_pem(&pem).map_err(|error| failed(&error))?);
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(default_provider()));
        builder.build().map_err(|error| failed(&error))
    }
}
