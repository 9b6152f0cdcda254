//! `Certificate`: the certificate that the servers present to TLS clients, and a client configuration that trusts it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tls::rustls::ClientConfig;
use tls::{Choice, ClientTls, client_config};

use crate::failure::{Failure, Within};
use crate::raw::stream::HOST;

/// For a fair comparison, every server encrypts in the same way. Both would also negotiate this by default.
const PROTOCOL: &str = "TLSv1.3";
const CIPHER: &str = "TLS_AES_256_GCM_SHA384";

/// A self-signed certificate and its key.
#[derive(Clone)]
pub struct Certificate {
    store: PathBuf,
    client: Arc<ClientConfig>,
}

impl Certificate {
    /// A new one, in a PEM store in this directory.
    pub fn create(directory: &Path) -> Result<Certificate, Failure> {
        let signed = rcgen::generate_simple_self_signed(vec![HOST.to_owned(), "127.0.0.1".to_owned()])?;
        let store = directory.join("server.pem");
        fs::write(&store, signed.signing_key.serialize_pem() + &signed.cert.pem()).within(store.display())?;
        let client = client_config(ClientTls {
            identity: None,
            roots: vec![signed.cert.der().clone()],
            checks_name: true,
            choice: Choice::read(&[PROTOCOL.to_owned()], &[CIPHER.to_owned()])?,
        })?;
        let certificate = Certificate { store, client };
        fs::write(certificate.trust_store(), signed.cert.pem()).within(directory.display())?;
        Ok(certificate)
    }

    /// The settings that make a server present it.
    pub fn settings(&self) -> String {
        format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", self.store.display())
    }

    /// A PEM file with the certificate alone.
    pub fn trust_store(&self) -> PathBuf {
        self.store.with_extension("crt")
    }

    /// The configuration of a client that trusts it.
    pub fn client(&self) -> Arc<ClientConfig> {
        self.client.clone()
    }
}
