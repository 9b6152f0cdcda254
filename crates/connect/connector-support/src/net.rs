//! TLS settings for the connections that connectors open to other systems.

use std::sync::Arc;

use connect_api::{ConfigError, FileAccess, Properties};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use security::jaas::LoginModule;
use tls::store::{self, MAX_STORE_BYTES};
use tls::{Choice, ClientTls, Identity, Roots, StoreKind};
use tokio::io::AsyncReadExt;
use vltava_client::config::kerberos_file;

/// How much of the server's certificate the client verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verify {
    /// Nothing. The connection is encrypted, but the server is not authenticated.
    Nothing,
    /// That a trusted CA has signed it.
    Ca,
    /// That a trusted CA has signed it, and that it names the host.
    Full,
}

/// A path, and the configuration key that errors about it name.
#[derive(Clone, Copy, Debug)]
pub struct ConfiguredFile<'a> {
    pub key: &'a str,
    pub path: &'a str,
}

/// The files of a TLS client.
#[derive(Clone, Copy, Default)]
pub struct TlsFiles<'a> {
    /// Trusted certificates as PEM, PKCS#12 or JKS. Without this file, the system trust store is used.
    pub roots: Option<ConfiguredFile<'a>>,
    /// The password of `roots`.
    pub roots_password: Option<&'a str>,
    /// The client's certificate chain as PEM. It may be missing if `private_key` contains the chain.
    pub certificate: Option<ConfiguredFile<'a>>,
    /// The client's key as PEM, DER, PKCS#12 or JKS.
    pub private_key: Option<ConfiguredFile<'a>>,
    /// The password of `private_key`.
    pub key_password: Option<&'a str>,
}

/// Reads the files and builds the settings for rustls. `mode_key` is the configuration key that chose `verify`.
pub async fn client_config(
    mode_key: &str,
    verify: Verify,
    tls: TlsFiles<'_>,
    files: &dyn FileAccess,
) -> Result<Arc<ClientConfig>, ConfigError> {
    let identity = identity(tls, files).await?;
    if verify == Verify::Nothing {
        return unverified(identity).map_err(|error| ConfigError::new(mode_key, error));
    }
    let roots = match tls.roots {
        Some(file) => roots(file, tls.roots_password, files).await?,
        None => system_roots(mode_key).await?,
    };
    // `Choice::all` enables all supported protocol versions and cipher suites.
    tls::client_config(ClientTls { identity, roots, checks_name: verify == Verify::Full, choice: Choice::all() })
        .map_err(|error| ConfigError::new(mode_key, error))
}

/// Checks that a connector may use the files and the login in a Kafka client's keys. `files` has the worker's rules for
/// them. It replaces the paths in `*.location` and `*.file` keys by their resolved form, which has no symbolic links.
/// `prefix` is what precedes these keys in the connector's configuration, and only serves the errors.
pub fn check_client_files(
    prefix: &str,
    properties: &mut Properties,
    files: &dyn FileAccess,
) -> Result<(), ConfigError> {
    // This denies a login with the worker's own credentials, unless the operator allows it.
    files.check_login(prefix, properties)?;
    for (key, value) in properties {
        let name = format!("{prefix}{key}");
        // `kerberos_file` returns the path if the key names a keytab or a ticket cache.
        if let Some(keytab) = kerberos_file(key, value) {
            // `resolve` fails for a file that the operator does not allow. Only that check matters here.
            files.resolve(&name, keytab)?;
        }
        if key.ends_with(".location") || key.ends_with(".file") {
            *value = files.resolve(&name, value)?.display().to_string();
        } else if key == "sasl.jaas.config" {
            for file in login_files(value) {
                files.resolve(&name, &file)?;
            }
        } else if key.ends_with(".url") && !value.trim().starts_with("http") {
            // A `file:` URL would bypass the check of paths.
            return Err(ConfigError::new(name, "a connector can use only an http or https URL"));
        }
    }
    Ok(())
}

/// The files that a login module's options name: stores for an identity provider, a keytab or a ticket cache.
pub fn login_files(text: &str) -> impl Iterator<Item = String> {
    // The client rejects a text that does not parse.
    let options = LoginModule::parse(text).into_iter().flatten().flat_map(|module| module.options);
    options.filter_map(|(name, file)| {
        let is_location = name.ends_with(".location") && !file.is_empty();
        kerberos_file(&name, &file).or(is_location.then_some(file.as_str())).map(str::to_owned)
    })
}

/// Reads trusted certificates from a PEM, PKCS#12 or JKS file.
pub async fn roots(
    file: ConfiguredFile<'_>,
    password: Option<&str>,
    files: &dyn FileAccess,
) -> Result<Roots, ConfigError> {
    let bytes = read(file, files).await?;
    let kind = if is_pem(&bytes) { StoreKind::Pem } else { StoreKind::Java };
    store::roots(&bytes, kind, password).map_err(|error| unusable(file, error))
}

/// Reads the client's private key and certificate chain. `None` if neither file is configured.
pub async fn identity(tls: TlsFiles<'_>, files: &dyn FileAccess) -> Result<Option<Identity>, ConfigError> {
    // One file may hold both, so each stands in for the other.
    let Some(key_file) = tls.private_key.or(tls.certificate) else { return Ok(None) };
    let key = read(key_file, files).await?;
    let chain = match tls.certificate {
        Some(file) => read(file, files).await?,
        None => key.clone(),
    };
    // The key is PEM, or DER beside a PEM chain, or else in a Java key store. `roots_of_pem` parses any certificates.
    let identity = if is_pem(&key) {
        store::identity_of_pem(&key, &chain, tls.key_password)
    } else if let Some(key) = PrivateKeyDer::try_from(key.clone()).ok().filter(|_| is_pem(&chain)) {
        store::roots_of_pem(&chain).map(|chain| Identity { chain, key })
    } else {
        // The key is decrypted with the store's password.
        let separate_key_password = None;
        store::identity(&key, StoreKind::Java, tls.key_password, separate_key_password)
    };
    identity.map(Some).map_err(|error| unusable(key_file, error))
}

async fn system_roots(mode_key: &str) -> Result<Roots, ConfigError> {
    tokio::task::spawn_blocking(http_client::system_roots).await.ok().flatten().ok_or_else(|| {
        ConfigError::new(mode_key, "the system trust store is empty; configure a file with the CA's certificate")
    })
}

async fn read(file: ConfiguredFile<'_>, files: &dyn FileAccess) -> Result<Vec<u8>, ConfigError> {
    let opened = tokio::fs::File::open(files.resolve(file.key, file.path)?).await;
    // The extra byte lets the parser notice a store that exceeds the limit.
    let mut limited = opened.map_err(|error| unusable(file, error))?.take(MAX_STORE_BYTES as u64 + 1);
    let mut bytes = Vec::new();
    limited.read_to_end(&mut bytes).await.map_err(|error| unusable(file, error))?;
    Ok(bytes)
}

fn is_pem(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, b"-----BEGIN ").is_some()
}

fn unusable(file: ConfiguredFile<'_>, error: impl std::fmt::Display) -> ConfigError {
    ConfigError::new(file.key, format!("cannot use {}: {error}", file.path))
}

/// The settings for `Verify::Nothing`. The client still presents its certificate, if it has one.
fn unverified(identity: Option<Identity>) -> Result<Arc<ClientConfig>, rustls::Error> {
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(Arc::new(match identity {
        Some(Identity { chain, key }) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    }))
}

/// Accepts any server. A signature by an unverified certificate proves nothing, so it checks no signatures either.
/// That also admits the X.509 version 1 certificates that many self-signed databases have.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
