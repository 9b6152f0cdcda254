//! `Port`: a listening TCP port, bound to every address that clients may use for its host.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::{TcpListener, TcpStream};

use crate::socket::listen;

/// A listening port.
///
/// `localhost` resolves to both 127.0.0.1 and ::1. The order depends on the client's system, and some clients try only
/// the first address, so `localhost` is bound to both.
#[derive(Debug)]
pub struct Port {
    first: TcpListener,
    other: Option<TcpListener>,
    /// The configured host is `0.0.0.0`, so [`Port::address`] reports that address too.
    is_ipv4_wildcard: bool,
}

impl Port {
    /// The host value that binds all IPv4 addresses but no IPv6 address. `0.0.0.0` accepts both families, as in Java.
    pub const IPV4_ONLY: &str = "::ffff:0.0.0.0";

    /// Binds a port. `host` is an IP address, a host name, or empty for all interfaces. Port 0 selects a free port.
    /// `backlog` is the length of the accept queue.
    pub async fn open(host: &str, port: u16, backlog: u32) -> io::Result<Port> {
        let addresses: Vec<SocketAddr> = match host {
            Port::IPV4_ONLY => vec![(Ipv4Addr::UNSPECIFIED, port).into()],
            // The IPv6 wildcard accepts both families. The IPv4 one is the fallback for a machine without IPv6.
            "" | "0.0.0.0" => vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()],
            host => {
                let mut found: Vec<_> = tokio::net::lookup_host((host, port)).await?.collect();
                // Prefer IPv4, as Kafka does.
                found.sort_by_key(SocketAddr::is_ipv6);
                found
            }
        };

        let first = listen_on_first_available(&addresses, backlog)?;
        let other = match host.eq_ignore_ascii_case("localhost") {
            true => listen_on_ipv6_loopback(first.local_addr()?, port == 0, backlog)?,
            false => None,
        };
        Ok(Port { first, other, is_ipv4_wildcard: host == "0.0.0.0" })
    }

    /// The bound address, or the first one if there are two.
    pub fn address(&self) -> io::Result<SocketAddr> {
        let bound = self.first.local_addr()?;
        Ok(if self.is_ipv4_wildcard { (Ipv4Addr::UNSPECIFIED, bound.port()).into() } else { bound })
    }

    /// Accepts a connection, and returns it with the peer's address. This is cancel safe.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let Some(other) = &self.other else { return self.first.accept().await };
        tokio::select! {
            accepted = self.first.accept() => accepted,
            accepted = other.accept() => accepted,
        }
    }

    /// Returns the sockets, for callers with their own accept loop.
    pub fn into_sockets(self) -> impl Iterator<Item = TcpListener> {
        [Some(self.first), self.other].into_iter().flatten()
    }
}

/// Binds the first address that is available on this machine. An address in use is an error, and is not skipped: the
/// other process would receive some of the clients.
fn listen_on_first_available(addresses: &[SocketAddr], backlog: u32) -> io::Result<TcpListener> {
    let mut result = Err(io::Error::new(ErrorKind::NotFound, "the host name does not resolve"));
    for address in addresses {
        result = listen(*address, backlog);
        // Any other error means that this address is not available here, so the next one is tried.
        if result.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::AddrInUse) {
            break;
        }
    }
    result
}

/// Binds ::1 in addition to 127.0.0.1, if this machine has that address.
/// `is_ephemeral` means that the system has chosen the port. `None` means that `first` remains the only socket.
fn listen_on_ipv6_loopback(first: SocketAddr, is_ephemeral: bool, backlog: u32) -> io::Result<Option<TcpListener>> {
    if first.ip() != IpAddr::V4(Ipv4Addr::LOCALHOST) {
        return Ok(None);
    }
    match listen((Ipv6Addr::LOCALHOST, first.port()).into(), backlog) {
        Ok(other) => Ok(Some(other)),
        // A conflict is ignored for an ephemeral port, which no client knows yet.
        Err(error) if error.kind() == ErrorKind::AddrInUse && !is_ephemeral => Err(error),
        // Any other error is taken to mean that the machine has no IPv6 loopback address.
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOG: u32 = 16;

    /// Returns true if this machine has the address ::1.
    fn has_ipv6() -> bool {
        std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
    }

    #[tokio::test]
    async fn localhost_binds_both_loopback_addresses() {
        let port = Port::open("localhost", 0, BACKLOG).await.unwrap();
        let number = port.address().unwrap().port();
        let mut addresses = vec![IpAddr::V4(Ipv4Addr::LOCALHOST)];
        addresses.extend(port.other.is_some().then_some(IpAddr::V6(Ipv6Addr::LOCALHOST)));
        assert!(addresses.len() == 2 || !has_ipv6());
        for address in addresses {
            let client = TcpStream::connect((address, number)).await.unwrap();
            let (_, peer) = port.accept().await.unwrap();
            assert_eq!(peer, client.local_addr().unwrap());
        }
    }

    #[tokio::test]
    async fn localhost_fails_if_either_address_is_in_use() {
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        for address in loopback.into_iter().filter(|address| address.is_ipv4() || has_ipv6()) {
            let other_listener = std::net::TcpListener::bind((address, 0)).unwrap();
            let taken = other_listener.local_addr().unwrap().port();
            let bind_error = Port::open("localhost", taken, BACKLOG).await.unwrap_err();
            assert_eq!(bind_error.kind(), ErrorKind::AddrInUse, "{address}");
        }
    }

    #[tokio::test]
    async fn every_wildcard_accepts_both_families() {
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        for host in ["", "0.0.0.0"] {
            let port = Port::open(host, 0, BACKLOG).await.unwrap();
            let bound = port.address().unwrap();
            assert!(host.is_empty() || bound.ip() == Ipv4Addr::UNSPECIFIED);
            for address in loopback.into_iter().filter(|address| address.is_ipv4() || has_ipv6()) {
                let _client = TcpStream::connect((address, bound.port())).await.unwrap();
                assert_eq!(port.accept().await.unwrap().1.ip().to_canonical(), address);
            }
        }
    }

    #[tokio::test]
    async fn ip_address_binds_one_socket() {
        let port = Port::open("127.0.0.1", 0, BACKLOG).await.unwrap();
        assert_eq!(port.into_sockets().count(), 1);
    }
}
