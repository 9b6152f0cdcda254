//! Connects to the hosts' TLS listeners, to see that they are up and which certificate they present.
//!
//! A *part* is the node or the Connect worker of a host. `SERVICES` is the broker's listener for clients with a
//! certificate.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use issuer::Serial;
use terminal::exit::Failure;
use tls::rustls::pki_types::ServerName;
use tls::rustls::{ClientConfig, ClientConnection};
use tls::{Choice, ClientTls};

use super::files;
use super::host::{Host, Part, SERVICES};
use super::site::{ADMIN_CERTIFICATE, Site, TRUST};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The `HOST:PORT` of a part's listeners. The workstation need not reach those for replication and the quorum, which
/// reload the same file as `SERVICES` does.
pub(super) fn addresses(host: &Host, part: Part) -> Result<Vec<String>, Failure> {
    let urls = match part {
        Part::Node => ["registry", "tables", "proxy", "console"].map(|service| host.service_url(service)).to_vec(),
        Part::Connect => vec![host.worker_url()],
    };
    let mut addresses: Vec<String> = urls.into_iter().flatten().map(|url| url.replacen("https://", "", 1)).collect();
    if part == Part::Node && host.has_role("broker") {
        addresses.push(host.address(SERVICES)?);
    }
    Ok(addresses)
}

/// A TLS client with the administrator's certificate.
pub(super) struct Probe(Arc<ClientConfig>);

impl Probe {
    pub(super) fn new(site: &Site) -> Result<Probe, Failure> {
        let own = files::read(&site.private(ADMIN_CERTIFICATE))?;
        // `Choice::all` enables every supported protocol version and cipher suite.
        Ok(Probe(tls::client_config(ClientTls {
            // The two `None` are the passwords of the store and of the key. `admin.pem` is not encrypted.
            identity: Some(tls::store::identity(&own, tls::StoreKind::Pem, None, None)?),
            roots: tls::store::roots_of_pem(&files::read(&site.private(TRUST))?)?,
            checks_name: true,
            choice: Choice::all(),
        })?))
    }

    /// The certificate that a listener presents.
    pub(super) fn certificate(&self, address: &str) -> Result<Serial, String> {
        self.handshake(address).map_err(|error| format!("{address} does not respond: {error}"))
    }

    /// Succeeds if the host's worker has joined its group. It listens some seconds before that.
    /// A host without a worker passes.
    pub(super) async fn require_joined_worker(&self, host: &Host) -> Result<(), Failure> {
        let Some(url) = host.worker_url() else { return Ok(()) };
        let client = http_client::Builder::new(Some(self.0.clone())).timeout(TIMEOUT).build()?;
        match client.get(format!("{url}/health")).send().await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(_) => Err(Failure::new(format!("the worker {url} has not joined its group"))),
            Err(error) => Err(Failure::new(http_client::Error::from(error)).about(url)),
        }
    }

    /// Makes a TLS handshake with `HOST:PORT`, and returns the serial number of the server's certificate.
    fn handshake(&self, address: &str) -> io::Result<Serial> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut connection = ClientConnection::new(self.0.clone(), name).map_err(io::Error::other)?;

        // The addresses of the name are tried in their order, until one accepts.
        let mut connected = Err(io::Error::other("its name has no address"));
        for candidate in address.to_socket_addrs()? {
            connected = connected.or_else(|_| TcpStream::connect_timeout(&candidate, TIMEOUT));
        }
        let mut socket = connected?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        // This blocks until the handshake is complete. It fails if the certificate is not trusted, or is not valid for
        // `host`.
        connection.complete_io(&mut socket)?;

        let presented = connection.peer_certificates().filter(|_| !connection.is_handshaking());
        let serial = presented.and_then(|chain| Serial::of(chain.first()?));
        // Without `close_notify`, the server would log a truncated connection. A failure to send it does not affect the
        // result.
        connection.send_close_notify();
        let _ = connection.write_tls(&mut socket);
        serial.ok_or_else(|| io::Error::other("the TLS handshake did not complete"))
    }
}
