//! `Port`: an open port, at every address under which its clients look for it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::{TcpListener, TcpStream};

use crate::socket::listen;

/// An open port.
///
/// `localhost` is 127.0.0.1 and ::1, and each client's system has its own idea of which comes first; some clients try no other. So a port of
/// that name is open at both.
#[derive(Debug)]
pub struct Port {
    first: TcpListener,
    other: Option<TcpListener>,
    /// The host was `0.0.0.0`, which is also what the port reports.
    is_ipv4_wildcard: bool,
}

impl Port {
    /// The host for all IPv4 addresses and no others. `0.0.0.0` accepts both families, as in Java.
    pub const IPV4_ONLY: &str = "::ffff:0.0.0.0";

    /// Opens a port of this host: an address, a name that has one, or nothing for every address of this machine. Port 0 is any free one.
    /// `backlog` connections may wait to be accepted.
    pub async fn open(host: &str, port: u16, backlog: u32) -> io::Result<Port> {
        let addresses: Vec<SocketAddr> = match host {
            Port::IPV4_ONLY => vec![(Ipv4Addr::UNSPECIFIED, port).into()],
            "" | "0.0.0.0" => vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()],
            host => {
                let mut found: Vec<_> = tokio::net::lookup_host((host, port)).await?.collect();
                // As Java's brokers do.
                found.sort_by_key(SocketAddr::is_ipv6);
                found
            }
        };
        let first = listen_at_first(&addresses, backlog)?;
        let other = match host.eq_ignore_ascii_case("localhost") {
            true => listen_beside(first.local_addr()?, port == 0, backlog)?,
            false => None,
        };
        Ok(Port { first, other, is_ipv4_wildcard: host == "0.0.0.0" })
    }

    /// Where it is open; where that is at two addresses, the first.
    pub fn address(&self) -> io::Result<SocketAddr> {
        let bound = self.first.local_addr()?;
        Ok(if self.is_ipv4_wildcard { (Ipv4Addr::UNSPECIFIED, bound.port()).into() } else { bound })
    }

    /// The next connection, and from where it comes. Who gives up waiting loses none.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let Some(other) = &self.other else { return self.first.accept().await };
        tokio::select! {
            accepted = self.first.accept() => accepted,
            accepted = other.accept() => accepted,
        }
    }

    /// Its sockets, for those who accept by themselves.
    pub fn into_sockets(self) -> impl Iterator<Item = TcpListener> {
        [Some(self.first), self.other].into_iter().flatten()
    }
}

/// Listens at the first address that this machine has. One where somebody else listens is not passed over: he would get some of the clients.
fn listen_at_first(addresses: &[SocketAddr], backlog: u32) -> io::Result<TcpListener> {
    let mut result = Err(io::Error::new(ErrorKind::NotFound, "the host name does not resolve"));
    for address in addresses {
        result = listen(*address, backlog);
        if result.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::AddrInUse) {
            break;
        }
    }
    result
}

/// Listens at ::1 beside 127.0.0.1, where this machine has it.
fn listen_beside(first: SocketAddr, is_any: bool, backlog: u32) -> io::Result<Option<TcpListener>> {
    if first.ip() != IpAddr::V4(Ipv4Addr::LOCALHOST) {
        return Ok(None);
    }
    match listen((Ipv6Addr::LOCALHOST, first.port()).into(), backlog) {
        Ok(other) => Ok(Some(other)),
        // Nobody has been told the number yet where any would do.
        Err(error) if error.kind() == ErrorKind::AddrInUse && !is_any => Err(error),
        Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOG: u32 = 16;

    /// Does this machine have ::1?
    fn has_ipv6() -> bool {
        std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
    }

    #[tokio::test]
    async fn localhost_is_open_at_both_its_addresses() {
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
    async fn a_port_that_somebody_has_at_one_of_them_is_taken() {
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        for address in loopback.into_iter().filter(|address| address.is_ipv4() || has_ipv6()) {
            let somebody = std::net::TcpListener::bind((address, 0)).unwrap();
            let taken = somebody.local_addr().unwrap().port();
            let refused = Port::open("localhost", taken, BACKLOG).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::AddrInUse, "{address}");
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
    async fn an_address_is_open_alone() {
        let port = Port::open("127.0.0.1", 0, BACKLOG).await.unwrap();
        assert_eq!(port.into_sockets().count(), 1);
    }
}
